//! The disk operations that the log needs, and their implementation for a real disk.
//!
//! A *segment* is a preallocated log file. The log reaches the disk only through the traits [`Flusher`] and
//! [`Directory`], so the crash tests can substitute a simulated disk that loses unsynced data. Calls to the
//! real disk are dispatched statically.

use super::space::{Space, file_system, require_log_memory};
use crate::{
    data_dirs,
    log::{
        failure::{LogError, LogFailure},
        segment::{BLOCK_BYTES, LOG_HEADER},
        window::Half,
    },
    markers::lock::{is_at, lock_for_writing},
    private,
};
use memmap2::MmapMut;
use rustix::fs::{Advice, FallocateFlags, IFlags, RenameFlags};
use std::{
    fs::{File, OpenOptions},
    io,
    ops::Range,
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};
use zkfast_config::file_system::{is_unsupported, sync_open_directory};

/// One write to the log. It owns its buffer until it has completed.
#[derive(Debug)]
pub struct LogWrite<F = Arc<SegmentFile>> {
    /// The segment.
    pub file: F,
    /// The offset in the segment, a multiple of the block size.
    pub offset: u64,
    /// The buffer with the data.
    pub half: Half,
    /// The number of bytes to write from the start of the buffer, a multiple of the block size.
    pub length: usize,
}

impl<F> LogWrite<F> {
    /// The bytes to write.
    pub fn bytes(&self) -> &[u8] {
        &self.half.memory()[..self.length]
    }
}

/// A completed write, and how many of its bytes were written.
pub type EndedWrite<F = Arc<SegmentFile>> = (LogWrite<F>, io::Result<usize>);

/// Performs the log's writes, one at a time. Used on the pipeline's thread.
pub trait Flusher: Send {
    /// An open segment.
    type File: Clone + Send + std::fmt::Debug;

    /// Starts a write while no other is in flight. It is durable when it has finished, unless
    /// `forceSync=no`.
    fn start(&mut self, write: LogWrite<Self::File>) -> Result<(), LogFailure>;

    /// Returns the write if it has finished. Makes no system call.
    fn finished(&mut self) -> Result<Option<EndedWrite<Self::File>>, LogFailure>;

    /// Arranges for the pipeline's eventfd to be signalled when the write finishes, or now if it has
    /// finished.
    fn wake_when_finished(&mut self);

    /// Waits until the write has finished.
    fn wait(&mut self) -> Result<(), LogFailure>;

    /// The clock that schedules the retries of a write.
    fn now(&self) -> std::time::Instant {
        std::time::Instant::now()
    }
}

/// Creates, renames and truncates segments in one directory. Used on the preparer's thread
/// (`log/preparer.rs`).
pub trait Directory: Send + 'static {
    /// An open segment.
    type File: Clone + Send + 'static;

    /// Creates an empty file.
    fn create(&mut self, name: &str) -> io::Result<Self::File>;
    /// Makes sure that the first `bytes` bytes of the file have space on the disk; they read as zeros.
    fn reserve(&mut self, file: &Self::File, bytes: u64) -> io::Result<()>;
    /// Bytes that the file system has left for this process; quotas are not seen.
    fn free_bytes(&self) -> io::Result<u64>;
    /// Whether reserved blocks can be overwritten without allocating space, unlike with copy-on-write.
    fn overwrites_in_place(&self) -> bool;
    /// Whether the first write to a block needs no extra flush, only the write of one more block (the inode).
    fn first_write_is_cheap(&self) -> bool {
        false
    }
    /// Writes the file header, durably.
    fn write_header(&mut self, file: &Self::File) -> io::Result<()>;
    /// Writes zeros; not durable before `sync`. Whole blocks, at most [`ZERO_CHUNK_BYTES`].
    fn write_zeros(&mut self, file: &Self::File, offset: u64, bytes: u64) -> io::Result<()>;
    /// Copies a range of whole blocks, as far as `source` has them; not durable before `sync`.
    fn copy(&mut self, _source: &Self::File, _target: &Self::File, _range: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Makes data and size of the file durable.
    fn sync(&mut self, file: &Self::File) -> io::Result<()>;
    /// Truncates the file to `bytes` bytes.
    fn trim(&mut self, file: &Self::File, bytes: u64) -> io::Result<()>;
    /// Renames a file. Fails if the target exists.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;
    /// Makes the names in the directory durable.
    fn sync_names(&mut self) -> io::Result<()>;
    /// Removes a file.
    fn remove(&mut self, name: &str) -> io::Result<()>;
}

/// The name prefix of a segment that is not in use yet. It is neither `log.` nor `snapshot.`, so other
/// readers of the directory ignore the file.
pub(crate) const PREPARED_PREFIX: &str = "prepared-";

/// Whether a segment with reserved space lies unused in `directory`: a log that is opened there gets that space.
pub fn has_prepared(directory: &Path) -> bool {
    std::fs::read_dir(directory).into_iter().flatten().flatten().any(|entry| {
        let mut header = [0; LOG_HEADER.len()];
        entry.file_name().to_string_lossy().starts_with(PREPARED_PREFIX)
            && File::open(entry.path()).and_then(|file| file.read_exact_at(&mut header, 0)).is_ok()
            && header == LOG_HEADER
    })
}

/// Zeros are written this many bytes at a time, so that a flush never queues behind more than a fraction of a
/// millisecond of them.
pub const ZERO_CHUNK_BYTES: u64 = 256 * 1024;

/// An open log segment. The file is opened twice, because O_DSYNC applies to a descriptor and zeros do not
/// need it.
#[derive(Debug)]
pub struct SegmentFile {
    /// For batches: O_DIRECT where the file system allows it, and O_DSYNC with [`Durability::Dsync`].
    pub batches: File,
    /// The way a batch is made durable.
    pub durability: Durability,
    /// For zeros, copying, trimming and sync.
    zeros: File,
}

/// The way a batch is made durable.
///
/// An O_DSYNC write is a single request if the device supports FUA or has no write-back cache. On any other
/// device, the kernel sends a flush after the write, from a worker that is bound to the interrupt's CPU. If
/// the pipeline keeps that CPU busy, the flush waits for the end of a time slice: 4 ms measured
/// (docs/internals/design-decisions.md, "Log writes"). Such a device gets a linked fsync instead, which runs
/// on any free CPU.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durability {
    /// `forceSync=no`: batches are not synced.
    None,
    /// The file is opened with O_DSYNC.
    Dsync,
    /// An fsync is linked to each write.
    Fsync,
}

/// The sysfs path of the block device under `directory`.
fn block_device(directory: &Path) -> Option<String> {
    let device = directory.metadata().ok()?.dev();
    Some(format!("/sys/dev/block/{}:{}", rustix::fs::major(device), rustix::fs::minor(device)))
}

/// Whether `directory` is known to be on ext4 without a journal.
fn lacks_journal(directory: &Path) -> bool {
    let task = || {
        let device = std::fs::read_link(block_device(directory)?).ok()?;
        std::fs::read_to_string(Path::new("/sys/fs/ext4").join(device.file_name()?).join("journal_task")).ok()
    };
    task().is_some_and(|task| task.trim() == "<none>")
}

/// Whether the device under `directory` makes a write durable in one request: it has FUA, or no cache to write back.
pub(crate) fn writes_through(directory: &Path) -> bool {
    let Some(block) = block_device(directory) else { return false };
    // A partition has no queue of its own; its disk, one level up, has.
    let read = |name: &str| {
        let own = std::fs::read_to_string(format!("{block}/queue/{name}"));
        own.or_else(|_| std::fs::read_to_string(format!("{block}/../queue/{name}"))).unwrap_or_default()
    };
    read("fua").trim() == "1" || read("write_cache").trim() == "write through"
}

pub(crate) fn copies_on_write(directory: &Path) -> bool {
    COPY_ON_WRITE.contains(&file_system(directory))
}

/// Values of `f_type` in statfs(2).
const BTRFS: u32 = 0x9123_683e;
const OVERLAYFS: u32 = 0x794c_7630;
const SMB: [u32; 2] = [0xff53_4d42, 0xfe53_4d42];

/// File systems that write each block to a new place: btrfs, bcachefs, ZFS and NILFS. Preallocated space
/// there covers only the first write.
const COPY_ON_WRITE: [u32; 4] = [BTRFS, 0xca45_1a4e, 0x2fc1_2fc1, 0x3434];

/// When btrfs splits an O_DIRECT write into preallocated space, it can log overlapping extents (seen on Linux
/// 7.3). After a power cut it then fails to mount. overlayfs hides whether it lies on btrfs.
fn is_direct_io_safe(directory: &Path) -> bool {
    ![BTRFS, OVERLAYFS].contains(&file_system(directory))
}

/// The real directory of logs.
#[derive(Debug)]
pub struct LogDirectory {
    path: PathBuf,
    handle: File,
    durability: Durability,
    /// Whether the files are opened with O_DIRECT.
    allows_direct_io: bool,
    /// Batches go through the page cache in any case.
    buffers_batches: bool,
    /// The file system uses copy-on-write, unless that is disabled for a file.
    copies_on_write: bool,
    /// Copy-on-write could not be disabled for the log's files.
    is_copy_on_write_forced: bool,
    /// The inode is written along with the data, and one flush of the disk cache covers both.
    first_write_is_cheap: bool,
    /// A lock makes reads and writes through other descriptors fail.
    has_mandatory_locks: bool,
    /// [`ZERO_CHUNK_BYTES`] of zeros, aligned as O_DIRECT requires.
    zero_chunk: MmapMut,
}

impl LogDirectory {
    /// Opens `path`, which must exist, and removes the unused segments of an earlier log.
    pub fn open(path: &Path, durability: Durability) -> Result<Self, LogError> {
        let io_error = |action| move |source| LogError::Io { action, path: path.to_owned(), source };
        let handle = File::open(path).map_err(io_error("open the log directory"))?;
        let zero_chunk = MmapMut::map_anon(ZERO_CHUNK_BYTES as usize).map_err(io_error("map memory"))?;
        let mut directory = Self {
            path: path.to_owned(),
            handle,
            durability,
            allows_direct_io: is_direct_io_safe(path),
            buffers_batches: false,
            copies_on_write: copies_on_write(path),
            is_copy_on_write_forced: false,
            first_write_is_cheap: lacks_journal(path) && !writes_through(path),
            has_mandatory_locks: SMB.contains(&file_system(path)),
            zero_chunk,
        };
        // Remove these first: on a full disk they occupy the only available space.
        directory.remove_prepared_segments().map_err(io_error("remove a prepared segment"))?;
        directory.allows_direct_io &= directory.probe_direct().map_err(io_error("create a file"))?;
        Ok(directory)
    }

    /// Makes all further segments write their batches through the page cache.
    pub(crate) const fn buffer_batches(&mut self) {
        self.buffers_batches = true;
    }

    /// Whether this file system supports O_DIRECT. tmpfs before Linux 6.6 and some overlays refuse it at
    /// open, others only at the first write.
    fn probe_direct(&mut self) -> io::Result<bool> {
        let name = "probe-direct";
        let _ = self.remove(name);
        let outcome = self.create(name).and_then(|file| self.write_header(&file));
        let _ = self.remove(name);
        match outcome {
            Ok(()) => Ok(true),
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Disables copy-on-write for a new file (`chattr +C`), which btrfs allows while the file is empty. This disables btrfs
    /// checksums too, but the log has its own. After a snapshot of the volume, btrfs still copies each shared block once.
    fn disable_copy_on_write(&mut self, file: &File) {
        let outcome = rustix::fs::ioctl_getflags(file)
            .and_then(|flags| rustix::fs::ioctl_setflags(file, flags | IFlags::NOCOW));
        self.is_copy_on_write_forced = outcome.is_err();
    }

    /// Opens the directory again if another program has deleted or moved it.
    fn follow_path(&mut self) -> io::Result<()> {
        if !is_at(&self.handle, &self.path) {
            data_dirs::create_if_missing(&self.path)?;
            self.handle = File::open(&self.path)?;
        }
        Ok(())
    }

    /// Bytes of the newest log file, 0 if there is none.
    pub(crate) fn last_log_bytes(&self) -> io::Result<u64> {
        match data_dirs::logs_in(&self.path)?.last() {
            Some(log) => Ok(std::fs::metadata(&log.path)?.len()),
            None => Ok(0),
        }
    }

    /// Removes the prepared segments of an earlier process. They were never renamed to `log.*`, so none of
    /// their records was reported durable.
    fn remove_prepared_segments(&mut self) -> io::Result<()> {
        for entry in std::fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            if let Some(name) = name.to_str().filter(|name| name.starts_with(PREPARED_PREFIX)) {
                self.remove(name)?;
            }
        }
        Ok(())
    }
}

const fn open_flags(is_direct: bool, is_synchronous: bool) -> i32 {
    // Use libc's flags: rustix's DSYNC is O_SYNC, which also syncs the file's timestamps with each write.
    let direct = if is_direct { libc::O_DIRECT } else { 0 };
    let sync = if is_synchronous { libc::O_DSYNC } else { 0 };
    direct | sync
}

impl Directory for LogDirectory {
    type File = Arc<SegmentFile>;

    fn create(&mut self, name: &str) -> io::Result<Self::File> {
        self.follow_path()?;
        let path = self.path.join(name);
        let flags =
            open_flags(self.allows_direct_io && !self.buffers_batches, self.durability == Durability::Dsync);
        let batches = private::create_new(
            OpenOptions::new().read(true).custom_flags(flags),
            &path,
            private::FILE_MODE,
        )?;
        lock_for_writing(&batches, self.has_mandatory_locks);
        let zeros = match OpenOptions::new()
            .read(true)
            .write(true)
            .custom_flags(open_flags(self.allows_direct_io, false))
            .open(&path)
        {
            // Another program has already deleted the file. Its rename will fail, and it is replaced then.
            Err(error) if error.kind() == io::ErrorKind::NotFound => batches.try_clone()?,
            opened => opened?,
        };
        if self.copies_on_write {
            self.disable_copy_on_write(&zeros);
        }
        Ok(Arc::new(SegmentFile { batches, durability: self.durability, zeros }))
    }

    fn reserve(&mut self, file: &Self::File, bytes: u64) -> io::Result<()> {
        // One block is enough to start a server.
        if bytes > BLOCK_BYTES as u64 {
            require_log_memory(&self.path, bytes)?;
        }
        match rustix::fs::fallocate(&file.zeros, FallocateFlags::empty(), 0, bytes) {
            Ok(()) => Ok(()),
            // NFS, FUSE and others have no fallocate: the zeros themselves reserve the space.
            Err(errno) if is_unsupported(&errno.into()) => {
                for offset in (0..bytes).step_by(ZERO_CHUNK_BYTES as usize) {
                    self.write_zeros(file, offset, ZERO_CHUNK_BYTES.min(bytes - offset))?;
                }
                Ok(())
            }
            Err(errno) => Err(errno.into()),
        }
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(Space::for_log(&self.path, &rustix::fs::fstatvfs(&self.handle)?).free_bytes)
    }

    fn overwrites_in_place(&self) -> bool {
        !self.is_copy_on_write_forced
    }

    fn first_write_is_cheap(&self) -> bool {
        self.first_write_is_cheap
    }

    fn write_header(&mut self, file: &Self::File) -> io::Result<()> {
        // The chunk of zeros serves as an aligned buffer for the header, and is zeroed again afterwards.
        self.zero_chunk[..LOG_HEADER.len()].copy_from_slice(&LOG_HEADER);
        let written = file.zeros.write_all_at(&self.zero_chunk[..BLOCK_BYTES], 0);
        self.zero_chunk[..LOG_HEADER.len()].fill(0);
        written?;
        self.sync(file)
    }

    fn write_zeros(&mut self, file: &Self::File, offset: u64, bytes: u64) -> io::Result<()> {
        assert!(offset.is_multiple_of(BLOCK_BYTES as u64) && bytes.is_multiple_of(BLOCK_BYTES as u64));
        file.zeros.write_all_at(&self.zero_chunk[..bytes as usize], offset)?;
        if !self.allows_direct_io {
            // This hint starts the writeback. Otherwise a whole segment of zeros would reach the disk at
            // once.
            let _ = rustix::fs::fadvise(&file.zeros, 0, None, Advice::DontNeed);
        }
        Ok(())
    }

    fn copy(&mut self, source: &Self::File, target: &Self::File, mut range: Range<u64>) -> io::Result<()> {
        // Aligned, as O_DIRECT requires.
        let mut buffer = MmapMut::map_anon(ZERO_CHUNK_BYTES as usize)?;
        range.end = range.end.min(source.zeros.metadata()?.len());
        for offset in range.clone().step_by(buffer.len()) {
            let chunk = &mut buffer[..ZERO_CHUNK_BYTES.min(range.end - offset) as usize];
            source.zeros.read_exact_at(chunk, offset)?;
            target.zeros.write_all_at(chunk, offset)?;
        }
        Ok(())
    }

    fn sync(&mut self, file: &Self::File) -> io::Result<()> {
        if self.durability != Durability::None { file.zeros.sync_data() } else { Ok(()) }
    }

    fn trim(&mut self, file: &Self::File, bytes: u64) -> io::Result<()> {
        file.zeros.set_len(bytes)?;
        self.sync(file)
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let (from, to) = (self.path.join(from), self.path.join(to));
        match rustix::fs::renameat_with(rustix::fs::CWD, &from, rustix::fs::CWD, &to, RenameFlags::NOREPLACE)
        {
            // NFS and others lack the flag, so check first. The directory's lock excludes other writers.
            Err(errno) if is_unsupported(&errno.into()) => {
                if to.try_exists()? {
                    return Err(io::ErrorKind::AlreadyExists.into());
                }
                std::fs::rename(from, to)
            }
            outcome => Ok(outcome?),
        }
    }

    fn sync_names(&mut self) -> io::Result<()> {
        if self.durability != Durability::None { sync_open_directory(&self.handle) } else { Ok(()) }
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        match std::fs::remove_file(self.path.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            outcome => outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::markers::lock::{await_last_writes, is_being_written};
    use std::os::fd::AsRawFd;

    /// The first byte of each lock that `file` holds. /proc/locks would not do: it skips a lock if another
    /// one is released between two reads.
    fn first_locked_bytes(file: &File) -> Vec<u64> {
        let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).unwrap();
        let locks = info.lines().filter(|line| line.starts_with("lock:"));
        locks.map(|line| line.split_whitespace().nth_back(1).unwrap().parse().unwrap()).collect()
    }

    /// Whether a thread was seen waiting for a lock on `path`.
    fn has_waiter(path: &Path) -> bool {
        let inode = format!(":{} ", path.metadata().unwrap().ino());
        let locks = std::fs::read_to_string("/proc/locks").unwrap();
        locks.lines().any(|line| line.contains("->") && line.contains(&inode))
    }

    /// Danger: on SMB, the writer's lock makes its zeros and all readers of the log fail; or without a lock,
    /// a start does not wait for a write in flight.
    #[test]
    fn mandatory_lock_covers_no_byte_of_the_log() {
        let home = tempfile::tempdir().unwrap();
        let (path, opened) = (home.path().join("log.1"), LogDirectory::open(home.path(), Durability::Dsync));
        let file = LogDirectory { has_mandatory_locks: true, ..opened.unwrap() }.create("log.1").unwrap();
        assert_eq!([&file.batches, &file.zeros].map(first_locked_bytes).concat(), [1 << 62]);
        let reader = File::open(&path).unwrap();
        assert!(is_being_written(&reader));
        std::thread::scope(|scope| {
            let start = scope.spawn(|| await_last_writes(home.path()));
            while !has_waiter(&path) {
                assert!(!start.is_finished(), "it has not waited");
                std::thread::yield_now();
            }
            drop(file);
        });
        assert!(!is_being_written(&reader));
    }
}
