//! Prefaults the tree's memory, and returns free memory to the kernel.
//!
//! The first touch of fresh memory is a page fault, and the kernel clears a huge page in it: 0.1 ms on bare metal, 5 to 7
//! ms on a virtual machine whose host has to find the memory first. The pipeline would stall on it, every few thousand
//! creates. So the tree's heap maps its next region early, and a thread touches it. If the pipeline gets
//! there first, it takes the fault itself; nothing else depends on the thread.
//!
//! Buffers and large values come from mimalloc. Their memory is needed again soon, so mimalloc keeps it for
//! 4 s before the kernel gets it back. Otherwise the same pages are cleared again and again.
//!
//! `unsafe` here: calls of madvise, with addresses that may belong to anybody, and of the allocator.

use super::placement::Everywhere;
use crate::memory::gauge::address_space_limit;
use rustix::mm::{Advice, madvise};
use std::{
    cell::Cell,
    ffi::{c_long, c_void},
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
};
use zkfast_tree::GrowthListener;

/// Whether another program owns the process, and with it the allocator and the heap.
static IS_EMBEDDED: AtomicBool = AtomicBool::new(false);

/// From now on no allocator option is set, and the kernel gets no advice about the heap.
pub fn leave_to_host() {
    IS_EMBEDDED.store(true, Ordering::Relaxed);
}

/// Whether [`leave_to_host`] was called.
#[inline]
pub fn is_left_to_host() -> bool {
    IS_EMBEDDED.load(Ordering::Relaxed)
}

/// Starts the thread that prefaults memory, and returns the listener for the tree. The thread sleeps until
/// the tree grows. It ends at once if huge pages are disabled.
///
/// # Errors
/// If the thread cannot be created.
pub fn start_prefault_thread() -> io::Result<GrowthListener> {
    let newest = Arc::new(AtomicUsize::new(0));
    let shared = Arc::clone(&newest);
    let thread = Everywhere::like_this_thread().spawn("memory", move || work(&shared))?.thread().clone();
    Ok(GrowthListener::new(move |stretch| {
        newest.store(stretch, Ordering::Relaxed);
        thread.unpark();
    }))
}

fn work(newest: &AtomicUsize) {
    // Small pages fault quickly, and a server without huge pages has no memory to spare.
    if rustix::thread::transparent_huge_pages_are_disabled() == Ok(true) {
        return;
    }
    stay_small();
    loop {
        match newest.swap(0, Ordering::Relaxed) {
            0 => thread::park(),
            stretch => _ = touch(stretch),
        }
    }
}

/// Prefaults a stretch, and returns whether that worked. It fails for unmapped or read-only addresses, and
/// before Linux 5.14.
fn touch(stretch: usize) -> bool {
    let start: *mut c_void = std::ptr::without_provenance_mut(stretch * GrowthListener::STRETCH_BYTES);
    // SAFETY: this advice changes no byte and no mapping: it does what a write would do that leaves everything as it is,
    // and fails where that write would. So it is harmless whomever the addresses belong to, now or meanwhile.
    unsafe { madvise(start, GrowthListener::STRETCH_BYTES, Advice::LinuxPopulateWrite) }.is_ok()
}

/// For a thread that lives long and keeps little. The allocator gives each thread memory of its own, and the kernel a huge page
/// at its first touch: 2 MiB for a few hundred bytes. This takes that page apart, and Linux from 6.12 on keeps only the pieces
/// that are not all zeros.
pub fn stay_small() {
    const BYTES: usize = GrowthListener::STRETCH_BYTES;
    if is_left_to_host() {
        return;
    }
    let own = std::hint::black_box(Box::new(0_u8));
    let start: *mut c_void = std::ptr::without_provenance_mut((&raw const *own).addr() / BYTES * BYTES);
    // The first advice keeps the kernel from joining the pieces again; the second, being about a part of a huge page, splits it.
    // SAFETY: `start` is aligned and never dereferenced. Neither advice unmaps, discards or protects anything: they choose the size
    // of pages and which are reclaimed first, and a piece that is dropped was all zeros and reads as such. So every reference into
    // the range stays valid and sees the same bytes, whoever owns it. Where nothing is mapped the call fails.
    let _ = unsafe {
        madvise(start, BYTES, Advice::LinuxNoHugepage)
            .and_then(|()| madvise(start, BYTES / 2, Advice::LinuxCold))
    };
}

/// Returns the memory that this thread has freed to the kernel. The allocator does that by itself only while
/// the thread keeps allocating. Returning memory at every free would lower the rate of sets by 25 %
/// (docs/internals/design-decisions.md, "Memory").
pub fn give_back() {
    // SAFETY: it takes no pointer and works on the calling thread's own heap, which no other thread touches: pages without
    // a block that is given out go back to the kernel, and no block that is given out moves or ends.
    unsafe { libmimalloc_sys::mi_collect(true) }
}

/// Counts the calls of [`give_back_everywhere`]. Like the allocator, it belongs to the process.
static GIVE_BACK_ROUND: AtomicUsize = AtomicUsize::new(0);

/// Returns this thread's free memory, and requests the same from the other threads. Only the thread that
/// allocated a block can reuse or return it, even if another thread freed it.
pub fn give_back_everywhere() {
    GIVE_BACK_ROUND.fetch_add(1, Ordering::Relaxed);
    give_back_if_requested();
}

/// Serves the requests of [`give_back_everywhere`]. Each long-lived thread that allocates much calls this
/// periodically.
#[inline]
pub fn give_back_if_requested() {
    thread_local!(static DONE: Cell<usize> = const { Cell::new(0) });
    let round = GIVE_BACK_ROUND.load(Ordering::Relaxed);
    if DONE.replace(round) != round {
        give_back();
    }
}

/// Lets this thread use the large buffers again that it has allocated and other threads have freed. By
/// itself, the allocator does so only after up to 100 more.
pub fn reuse_freed() {
    // SAFETY: as in `give_back`.
    unsafe { libmimalloc_sys::mi_collect(false) }
}

/// Counts a buffer that this helper thread has allocated, and that another thread will free.
#[inline]
pub fn note_handed_over(bytes: usize) {
    thread_local!(static BYTES: Cell<usize> = const { Cell::new(0) });
    BYTES.set(BYTES.get() + bytes);
    if BYTES.get() >= 2 << 20 {
        BYTES.set(0);
        reuse_freed();
    }
}

/// Below this memory limit the server does without huge pages, bytes. Partly used ones cost tens of megabytes.
const HUGE_PAGES_LIMIT_BYTES_MIN: u64 = 1 << 30;

/// Whether a server with this memory limit does without huge pages.
pub fn is_small(limit_bytes: Option<u64>) -> bool {
    limit_bytes.is_some_and(|bytes| bytes < HUGE_PAGES_LIMIT_BYTES_MIN)
}

/// Suits the process to its memory limit, before it allocates much.
pub fn fit_into(limit_bytes: Option<u64>) {
    return_parts_of_huge_pages();
    // With larger base pages, as on some Arm kernels, a huge page has 32 or 512 MiB, and each thread would hold one.
    if is_small(limit_bytes) || rustix::param::page_size() > 4096 {
        // Where the kernel refuses, the limit is reached a little sooner.
        let _ = rustix::thread::disable_transparent_huge_pages(true);
    }
}

/// By default mimalloc returns only whole huge pages. A few blocks in use would then keep any amount of free
/// memory resident, also after [`give_back`].
fn return_parts_of_huge_pages() {
    const PART_KIB_MIN: c_long = 64;
    set_option(libmimalloc_sys::mi_option_arena_purge_min_size, PART_KIB_MIN);
}

fn set_option(option: libmimalloc_sys::mi_option_t, value: c_long) {
    // SAFETY: it stores one number of the allocator's and touches no memory that was given out; a thread that
    // allocates meanwhile reads the old number or the new one, and is right with either.
    unsafe { libmimalloc_sys::mi_option_set(option, value) }
}

/// Under `ulimit -v`, keeps both allocators from reserving addresses that the tree's heap needs. Call it
/// before the second thread starts.
pub fn spare_address_space() {
    if address_space_limit().is_none() {
        return;
    }
    set_option(libmimalloc_sys::mi_option_arena_reserve, 0);
    // glibc reserves 64 MiB for each thread, although only its own few allocations go there.
    #[cfg(target_env = "gnu")]
    // SAFETY: it stores one number of the allocator's, under the allocator's lock.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1)
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs::File, os::unix::fs::FileExt};

    /// Danger: memory in use is changed, or an address that belongs to nobody ends the process.
    #[test]
    fn prefaulting_preserves_memory_contents() {
        const BYTES: usize = GrowthListener::STRETCH_BYTES;
        let mut memory = vec![0_u8; 3 * BYTES];
        let stretch = memory.as_ptr().addr().div_ceil(BYTES);
        let at = stretch * BYTES - memory.as_ptr().addr();
        memory[at + 5000] = 7;
        // False on kernels before 5.14.
        touch(stretch);
        assert_eq!(memory.iter().map(|&byte| u32::from(byte)).sum::<u32>(), 7);
        assert_eq!(memory[at + 5000], 7);
        assert!(!touch(0), "nothing is mapped at the start of the address space");
    }

    /// Danger: a few buffers in use keep the server at its memory limit.
    #[test]
    fn free_blocks_between_used_ones_go_back_to_the_kernel() {
        const BYTES: usize = 256 << 10;
        let pagemap = File::open("/proc/self/pagemap").unwrap();
        let page_bytes = rustix::param::page_size();
        let is_resident = |address: usize| {
            let mut entry = [0; 8];
            pagemap.read_exact_at(&mut entry, (address / page_bytes * 8) as u64).unwrap();
            u64::from_ne_bytes(entry) >> 63 == 1
        };
        return_parts_of_huge_pages();
        // SAFETY: each write lies within its block, which is freed once and not accessed afterwards.
        unsafe {
            let blocks = [(); 32].map(|()| libmimalloc_sys::mi_malloc(BYTES));
            for block in blocks {
                assert!(!block.is_null());
                block.cast::<u8>().write_bytes(7, BYTES);
            }
            let (used, freed): (Vec<_>, Vec<_>) = blocks.as_chunks().0.iter().map(|&[a, b]| (a, b)).unzip();
            let count_resident =
                || freed.iter().filter(|block| is_resident(block.addr() + BYTES / 2)).count();
            assert_eq!(count_resident(), freed.len());
            freed.iter().for_each(|&block| libmimalloc_sys::mi_free(block));
            // A call returns nothing while the thread of another test is in one.
            let is_returned = (0..1000).any(|_| {
                give_back();
                thread::yield_now();
                count_resident() == 0
            });
            assert!(is_returned, "{} of {} are resident", count_resident(), freed.len());
            used.into_iter().for_each(|block| libmimalloc_sys::mi_free(block));
        }
    }

    #[test]
    fn prefault_listener_leaves_the_tree_unchanged() {
        let listener = start_prefault_thread().unwrap();
        let config = zkfast_tree::TreeConfig { growth: Some(listener), ..Default::default() };
        let tree = zkfast_tree::Tree::new(config);
        assert_eq!(tree.node_count(), 5, "as without a listener");
    }
}
