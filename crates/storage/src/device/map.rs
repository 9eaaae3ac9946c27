//! Read-only file maps, and the file leases and locks (fcntl(2)) that have no safe wrapper.
//!
//! This module may use `unsafe`. A map is a valid slice only while nobody truncates or changes its file. The
//! data directory's lock excludes other servers, and this server truncates a file only after dropping its
//! map.
//!
//! Touching a page that the disk cannot read raises SIGBUS, so every page is read before a map is returned.

use memmap2::{Advice, Mmap, MmapOptions};
use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous};
use std::{
    fs::File,
    io,
    ops::{Deref, Range},
    os::{fd::AsRawFd, unix::fs::FileExt},
    path::Path,
};

/// Replaces each byte of an unreadable block of a log. Zeros would look like the end of the log.
pub(crate) const UNREADABLE: u8 = 0xff;

/// A file as bytes.
#[derive(Debug)]
pub(crate) struct FileMap(Option<Mmap>);

impl FileMap {
    /// Maps the file at `path`, to be read once from front to back. Fails if a block is unreadable.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Self::of(&File::open(path)?)
    }

    /// Like [`Self::open`], for an open file that is no longer written.
    pub(crate) fn of(file: &File) -> io::Result<Self> {
        let map = Self::unchecked(file, usize::MAX)?;
        map.read_pages(file, 0, |_, error| Err(error)).map(|()| map)
    }

    /// Maps a log with [`UNREADABLE`] in place of its unreadable pages. Also returns whether all pages are readable.
    /// The map ends with `range`, or with the file. The pages before `range` are not read, and the caller
    /// must not touch them.
    pub(crate) fn with_gaps(file: &File, range: Range<usize>) -> io::Result<(Self, bool)> {
        let (map, mut is_readable) = (Self::unchecked(file, range.end)?, true);
        let (start, bytes) = (map.as_ptr().cast_mut(), rustix::param::page_size());
        map.read_pages(file, range.start, |offset, _| {
            is_readable = false;
            let (access, flags) = (ProtFlags::READ | ProtFlags::WRITE, MapFlags::PRIVATE | MapFlags::FIXED);
            // SAFETY: the page lies within the map, of which no slice exists. It is unmapped with the map.
            unsafe {
                let page = mmap_anonymous(start.add(offset).cast(), bytes, access, flags)?;
                page.cast::<u8>().write_bytes(UNREADABLE, bytes);
            }
            Ok(())
        })?;
        if let (Some(map), false) = (&map.0, is_readable) {
            // Readahead would join a good page and a bad one in one folio again.
            map.advise(Advice::Random)?;
        }
        Ok((map, is_readable))
    }

    /// Reads the pages from `from` on, and calls `on_error` with the offset of each unreadable one.
    fn read_pages(
        &self,
        file: &File,
        from: usize,
        mut on_error: impl FnMut(usize, io::Error) -> io::Result<()>,
    ) -> io::Result<()> {
        let from = from.min(self.len()) / rustix::param::page_size() * rustix::param::page_size();
        // This advice needs Linux 5.14, and reports neither the page nor the disk's error.
        if self
            .0
            .as_ref()
            .is_none_or(|map| map.advise_range(Advice::PopulateRead, from, map.len() - from).is_ok())
        {
            return Ok(());
        }
        let mut pages = (from..self.len()).step_by(rustix::param::page_size());
        pages.try_for_each(|offset| {
            read_at(file, &mut [0], offset).map(drop).or_else(|error| on_error(offset, error))
        })
    }

    fn unchecked(file: &File, bytes_max: usize) -> io::Result<Self> {
        let bytes = bytes_max.min(file.metadata()?.len() as usize);
        if bytes == 0 {
            // An empty file cannot be mapped.
            return Ok(Self(None));
        }
        // The map is private, because FUSE refuses a shared one on a mount without a page cache.
        // SAFETY: the data directory is locked by this process, and within it a file is cut or written only when no
        // map of it exists: recovery drops its maps before it repairs, finished logs and snapshots never change.
        let map = unsafe { MmapOptions::new().len(bytes).map_copy_read_only(file) }?;
        // Only a hint.
        let _ = map.advise(Advice::Sequential);
        Ok(Self(Some(map)))
    }
}

impl Deref for FileMap {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.0.as_deref().unwrap_or_default()
    }
}

/// Reads as `pread` does, but fails only if the page at `offset` itself is unreadable.
pub(crate) fn read_at(file: &File, buffer: &mut [u8], offset: usize) -> io::Result<usize> {
    file.read_at(buffer, offset as u64).or_else(|_| {
        // Readahead caches up to 2 MiB as one folio, and one bad block fails all of it.
        let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
        let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::Random);
        file.read_at(buffer, offset as u64)
    })
}

/// Takes a lease of this `kind` on the file, and releases it at once.
fn try_lease(file: &File, kind: libc::c_int) -> io::Result<()> {
    // The libc crate lacks this constant for glibc. It replaces SIGIO by SIGURG: if another process opens the
    // file during the lease, SIGIO would end this process.
    const F_SETSIG: libc::c_int = 10;
    [(F_SETSIG, libc::SIGURG), (libc::F_SETLEASE, kind), (libc::F_SETLEASE, libc::F_UNLCK)]
        .into_iter()
        .try_for_each(|(command, value)| {
            // SAFETY: the descriptor is open, and these commands take an integer.
            let outcome = unsafe { libc::fcntl(file.as_raw_fd(), command, value) };
            if outcome == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
        })
}

/// Whether no other descriptor or map of this file exists in any process. Only then does the kernel grant a write lease.
pub(crate) fn is_only_descriptor(file: &File) -> bool {
    try_lease(file, libc::F_WRLCK).is_ok()
}

/// Whether a process of any user or container has the file open for writing. Only then does the kernel refuse
/// a read lease. `None` for another user's file, and on file systems such as NFS, which refuse leases for
/// other reasons, or have writers that this kernel does not see.
pub(crate) fn is_open_for_writing(file: &File) -> Option<bool> {
    /// Values of `f_type` in statfs(2): ext4, XFS, btrfs, ZFS and tmpfs.
    const LOCAL: [u32; 5] = [0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0x0102_1994];
    rustix::fs::fstatfs(file).ok().filter(|found| LOCAL.contains(&(found.f_type as u32)))?;
    match try_lease(file, libc::F_RDLCK) {
        Ok(()) => Some(false),
        Err(error) => (error.kind() == io::ErrorKind::WouldBlock).then_some(true),
    }
}

/// The byte that [`lock_far_byte`] locks. No file is that long.
fn far_byte(kind: libc::c_int) -> libc::flock {
    // SAFETY: zeros are valid for all its fields, which differ between platforms.
    let zeroed: libc::flock = unsafe { std::mem::zeroed() };
    libc::flock { l_type: kind as libc::c_short, l_start: 1 << 62, l_len: 1, ..zeroed }
}

fn control_lock(file: &File, command: libc::c_int, lock: &mut libc::flock) -> io::Result<()> {
    // SAFETY: the descriptor is open, and the commands for locks take a pointer to this type.
    let outcome = unsafe { libc::fcntl(file.as_raw_fd(), command, std::ptr::from_mut(lock)) };
    if outcome == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Locks one byte far beyond the file's end. As with `flock`, the lock belongs to the open file description.
pub(crate) fn lock_far_byte(file: &File) -> io::Result<()> {
    control_lock(file, libc::F_OFD_SETLK, &mut far_byte(libc::F_WRLCK))
}

/// Whether another open file description holds the lock of [`lock_far_byte`].
pub(crate) fn is_far_byte_locked(file: &File) -> bool {
    let mut lock = far_byte(libc::F_RDLCK);
    control_lock(file, libc::F_OFD_GETLK, &mut lock).is_ok() && lock.l_type != libc::F_UNLCK as libc::c_short
}

/// Waits until the lock of [`lock_far_byte`] is free, and takes a shared lock.
pub(crate) fn await_far_byte(file: &File) -> io::Result<()> {
    control_lock(file, libc::F_OFD_SETLKW, &mut far_byte(libc::F_RDLCK))
}
