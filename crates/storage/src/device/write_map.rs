//! A writable mapping of a file, whose accesses fail instead of raising SIGBUS.
//!
//! The kernel raises SIGBUS if a page needs space on a full disk, cannot be read, or was truncated. The
//! handler then replaces the mapping by anonymous memory, where the access ends without effect.
//!
//! This module may use `unsafe`. Other processes can change a mapped file, so no reference into it is made.
//!
//! A *flush mark* is the 32-byte trailer of a batch in the log. `mapped.rs` explains why it is stored in one
//! instruction.

use crate::log::segment::MARK_BYTES;
use memmap2::{Advice, MmapOptions, MmapRaw};
use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous};
use std::{
    ffi::{c_int, c_void},
    fs::File,
    io, mem,
    ops::Range,
    ptr,
    sync::{
        OnceLock,
        atomic::{AtomicPtr, AtomicUsize, Ordering, compiler_fence},
    },
};

type SignalHandler = extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void);

thread_local! {
    /// The start and the length of the mapping that this thread is accessing. A fault sets the length to 0.
    static ACCESSED: (AtomicPtr<u8>, AtomicUsize) =
        const { (AtomicPtr::new(ptr::null_mut()), AtomicUsize::new(0)) };
}

/// The previous action, which handles every SIGBUS outside the accessed mapping.
static PREVIOUS: OnceLock<libc::sigaction> = OnceLock::new();

/// Installs the handler, and unblocks SIGBUS for this thread and those that it starts.
///
/// # Errors
/// If the processor cannot store a flush mark in one instruction.
pub(super) fn enable() -> io::Result<()> {
    if !has_wide_stores() {
        return Err(io::Error::other("the processor has no 32-byte stores"));
    }
    // SAFETY: zeros are a valid action and an empty set. The handler makes only async-signal-safe calls.
    unsafe {
        PREVIOUS.get_or_init(|| {
            let [mut action, mut previous]: [libc::sigaction; 2] = mem::zeroed();
            action.sa_sigaction = on_bus_error as SignalHandler as usize;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            libc::sigaction(libc::SIGBUS, &action, &mut previous);
            previous
        });
        let mut signals = mem::zeroed();
        libc::sigaddset(&mut signals, libc::SIGBUS);
        libc::pthread_sigmask(libc::SIG_UNBLOCK, &signals, ptr::null_mut());
    }
    Ok(())
}

extern "C" fn on_bus_error(signal: c_int, info: *mut libc::siginfo_t, context: *mut c_void) {
    let (start, bytes) =
        ACCESSED.with(|(start, bytes)| (start.load(Ordering::Relaxed), bytes.load(Ordering::Relaxed)));
    // SAFETY: the kernel passes a valid `info`.
    let address = unsafe { (*info).si_addr() }.addr();
    if address.wrapping_sub(start.addr()) < bytes {
        let (access, flags) = (ProtFlags::READ | ProtFlags::WRITE, MapFlags::PRIVATE | MapFlags::FIXED);
        // SAFETY: the interrupted code borrows this mapping exclusively, and has only raw pointers into it.
        if unsafe { mmap_anonymous(start.cast(), bytes, access, flags) }.is_ok() {
            return ACCESSED.with(|(_, bytes)| bytes.store(0, Ordering::Relaxed));
        }
    }
    let Some(previous) = PREVIOUS.get() else { return };
    let is_function = ![libc::SIG_DFL, libc::SIG_IGN].contains(&previous.sa_sigaction);
    // SAFETY: the action was installed before, and with SA_SIGINFO its function has this type.
    unsafe {
        if is_function && previous.sa_flags & libc::SA_SIGINFO != 0 {
            mem::transmute::<usize, SignalHandler>(previous.sa_sigaction)(signal, info, context);
        } else {
            // The instruction faults again, with this action.
            libc::sigaction(signal, previous, ptr::null_mut());
        }
    }
}

/// A step of a copy, with its position in the source.
#[derive(Clone, Debug)]
pub(super) enum CopyStep {
    /// Bytes that may be stored in any order.
    Bytes(Range<usize>),
    /// A record's length field, in one instruction.
    Length(usize),
    /// The place of a flush mark, in one instruction.
    Mark(usize),
}

impl CopyStep {
    pub(super) fn range(&self) -> Range<usize> {
        match self {
            Self::Bytes(range) => range.clone(),
            Self::Length(at) => *at..at + size_of::<u32>(),
            Self::Mark(at) => *at..at + MARK_BYTES,
        }
    }
}

/// A shared mapping of a part of a file. After one access has failed, all fail.
#[derive(Debug)]
pub(super) struct WriteMap(Option<MmapRaw>);

impl WriteMap {
    /// Maps `range`, which begins at a page. With `populates`, the pages are faulted in now. That locks all
    /// mappings of the process, so use it only where it cannot wait for a disk.
    pub(super) fn new(file: &File, range: Range<u64>, populates: bool) -> io::Result<Self> {
        assert!(PREVIOUS.get().is_some(), "`enable` has succeeded");
        assert!(range.start.is_multiple_of(rustix::param::page_size() as u64));
        let bytes = (range.end - range.start) as usize;
        let map = MmapOptions::new().offset(range.start).len(bytes).map_raw(file)?;
        map.advise(Advice::Random)?;
        if populates {
            // Only a hint. On a tmpfs, these pages are writable too.
            let _ = map.advise(Advice::PopulateRead);
        }
        Ok(Self(Some(map)))
    }

    /// The bytes of a mark at the position `at`.
    pub(super) fn load(&mut self, at: usize) -> Option<[u8; MARK_BYTES]> {
        // SAFETY: `access` has checked the bounds, and any bytes are valid.
        self.access(at, MARK_BYTES, |start| unsafe { start.cast::<[u8; MARK_BYTES]>().read_volatile() })
    }

    /// Copies these parts of `source`, one after another. The source begins at the position `at`.
    pub(super) fn store(&mut self, at: usize, source: &[u8], stores: &[CopyStep]) -> Option<()> {
        self.access(at, source.len(), |start| {
            for store in stores {
                let range = store.range();
                let from = source[range.clone()].as_ptr();
                // SAFETY: the range lies in `source`, for all of which `access` has checked the bounds.
                // `enable` has checked the processor.
                unsafe {
                    let to = start.add(range.start);
                    match store {
                        CopyStep::Bytes(_) => to.copy_from_nonoverlapping(from, range.len()),
                        CopyStep::Length(_) => {
                            to.cast::<u32>().write_unaligned(ptr::read_unaligned(from.cast()))
                        }
                        CopyStep::Mark(_) => store_mark(from, to),
                    }
                }
                compiler_fence(Ordering::SeqCst);
            }
        })
    }

    /// Calls `act` with the address of `bytes` bytes at the position `at`. `None` if it has raised SIGBUS.
    fn access<T>(&mut self, at: usize, bytes: usize, act: impl FnOnce(*mut u8) -> T) -> Option<T> {
        let map = self.0.as_ref()?;
        assert!(at <= map.len() && bytes <= map.len() - at);
        let outcome = ACCESSED.with(|(start, length)| {
            start.store(map.as_mut_ptr(), Ordering::Relaxed);
            length.store(map.len(), Ordering::Relaxed);
            compiler_fence(Ordering::SeqCst);
            let value = act(map.as_mut_ptr().wrapping_add(at));
            compiler_fence(Ordering::SeqCst);
            (length.swap(0, Ordering::Relaxed) > 0).then_some(value)
        });
        self.0.take_if(|_| outcome.is_none());
        outcome
    }
}

fn has_wide_stores() -> bool {
    cfg_select! {
        target_arch = "x86_64" => is_x86_feature_detected!("avx"),
        _ => cfg!(target_arch = "aarch64"),
    }
}

/// Copies [`MARK_BYTES`] bytes with one store, which a compiler would be free to split.
///
/// # Safety
/// Both pointers are valid for so many bytes, and [`has_wide_stores`] holds.
unsafe fn store_mark(from: *const u8, to: *mut u8) {
    const _: () = assert!(MARK_BYTES == 32);
    // SAFETY: guaranteed by the caller. Each changed register is declared.
    unsafe {
        cfg_select! {
            target_arch = "x86_64" => {
                std::arch::asm!(
                    "vmovdqu ymm0, [rsi]", "vmovdqu [rdi], ymm0", "vzeroupper",
                    in("rsi") from, in("rdi") to, clobber_abi("C"), options(nostack),
                )
            }
            target_arch = "aarch64" => {
                std::arch::asm!(
                    "ldp q0, q1, [x0]", "stp q0, q1, [x1]",
                    in("x0") from, in("x1") to, clobber_abi("C"), options(nostack),
                )
            }
            _ => to.copy_from_nonoverlapping(from, MARK_BYTES),
        }
    }
}
