//! The size and the free space of a directory's file system.
//!
//! Files on a tmpfs count against a container's memory limit, so the container is killed long before the
//! tmpfs is full. The space on a tmpfs is therefore limited by the container's memory. Memory that other
//! programs use reduces the space for *history*: old snapshots and logs that recovery does not need. It makes
//! a write fail only if the server already has [`FILE_BYTES_MIN`] of files, and more would make the kernel
//! kill a process.

use crate::DataDirs;
use std::{collections::BTreeMap, fs, io, os::unix::fs::MetadataExt, path::Path, sync::OnceLock};
use zkfast_config::ContainerMemory;

/// The directories of this process's server. Their tmpfs files count as its own part of the container's
/// memory.
static OWN_DIRS: OnceLock<DataDirs> = OnceLock::new();

/// The server may always have this many bytes of files, whatever other programs use: the logs and snapshots
/// of a small tree.
const FILE_BYTES_MIN: u64 = 32 << 20;

/// The size of a tmpfs counts as this part of the container's memory limit.
const TMPFS_PERCENT: u64 = 85;

/// The log needs a reservation of up to this size to accept writes. A larger one is only an optimization.
pub(crate) const NEEDED_BYTES_MAX: u64 = 8 << 20;

/// The share of the container's memory that may be in use after a write, in percent. A snapshot may use more
/// than the log, because it lets the purge remove logs.
const LOG_PERCENT: u64 = 96;
const SNAPSHOT_PERCENT: u64 = 99;

/// Sizes in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// The bytes available to a user other than root.
    pub free_bytes: u64,
    /// 0 if the file system has no limit.
    pub total_bytes: u64,
}

impl Space {
    /// The space of the file system that holds `directory`. Blocks while the disk hangs.
    pub fn of(directory: &Path) -> io::Result<Self> {
        let found = rustix::fs::statvfs(directory)?;
        Ok(Self::of_disk(&found).capped_by(Self::of_container(directory, history_bytes)))
    }

    fn of_disk(found: &rustix::fs::StatVfs) -> Self {
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Self { free_bytes: bytes(found.f_bavail), total_bytes: bytes(found.f_blocks) }
    }

    /// From now on, the files in both of these directories count as this process's own.
    pub fn claim(dirs: &DataDirs) {
        OWN_DIRS.get_or_init(|| dirs.clone());
    }

    /// The part of the container's tmpfs files that is in the [claimed](Self::claim) directories.
    pub fn own_tmpfs_bytes(container: ContainerMemory) -> u64 {
        let Some(dirs) = OWN_DIRS.get() else { return container.tmpfs_bytes };
        let mut files = BTreeMap::new();
        for directory in [&dirs.snapshots, &dirs.logs].into_iter().filter(|directory| is_in_memory(directory))
        {
            add_files(directory, &mut files);
        }
        // An earlier container may still be charged for some of them.
        files.values().sum::<u64>().min(container.tmpfs_bytes)
    }

    /// The space that the log may use in `directory`, whose file system has reported `found`.
    pub(crate) fn for_log(directory: &Path, found: &rustix::fs::StatVfs) -> Self {
        Self::of_disk(found).capped_by(Self::of_container(directory, writable_bytes::<LOG_PERCENT>))
    }

    fn capped_by(self, container: Option<Self>) -> Self {
        match container {
            None => self,
            Some(container) if self.total_bytes == 0 => container,
            Some(container) => Self {
                free_bytes: self.free_bytes.min(container.free_bytes),
                total_bytes: self.total_bytes.min(container.total_bytes),
            },
        }
    }

    /// `None` unless the directory is on a tmpfs, and the process in a container.
    fn of_container(directory: &Path, free_bytes: fn(ContainerMemory, u64) -> u64) -> Option<Self> {
        let container = is_in_memory(directory).then(ContainerMemory::read)??;
        let total_bytes = container.limit_bytes / 100 * TMPFS_PERCENT;
        Some(Self { free_bytes: free_bytes(container, total_bytes), total_bytes })
    }
}

/// The part of `total_bytes` that nothing in the container uses.
const fn history_bytes(container: ContainerMemory, total_bytes: u64) -> u64 {
    total_bytes.saturating_sub(container.used_bytes)
}

/// The part of `total_bytes` that writes may still use.
fn writable_bytes<const PERCENT: u64>(container: ContainerMemory, total_bytes: u64) -> u64 {
    let file_bytes = Space::own_tmpfs_bytes(container);
    let own_limit = total_bytes.saturating_sub(ContainerMemory::process_bytes() + file_bytes);
    let container_limit = (container.limit_bytes / 100 * PERCENT).saturating_sub(container.used_bytes);
    own_limit.min(container_limit.max(FILE_BYTES_MIN.saturating_sub(file_bytes)))
}

/// Adds the allocated bytes of each file below `directory`, by device and inode, because files may be linked.
fn add_files(directory: &Path, files: &mut BTreeMap<(u64, u64), u64>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        match entry.metadata() {
            Ok(found) if found.is_dir() => add_files(&entry.path(), files),
            Ok(found) => _ = files.insert((found.dev(), found.ino()), found.blocks() * 512),
            Err(_) => {}
        }
    }
}

pub(crate) fn file_system(directory: &Path) -> u32 {
    rustix::fs::statfs(directory).map_or(0, |found| found.f_type as u32)
}

/// Whether `directory` is on a tmpfs, which has nothing to flush.
pub(crate) fn is_in_memory(directory: &Path) -> bool {
    file_system(directory) == libc::TMPFS_MAGIC as u32
}

/// Fails as on a full disk, if the container has no memory for a log file of `bytes` in `directory`.
pub(crate) fn require_log_memory(directory: &Path, bytes: u64) -> io::Result<()> {
    let free_bytes = if bytes <= NEEDED_BYTES_MAX { writable_bytes::<LOG_PERCENT> } else { history_bytes };
    require(Space::of_container(directory, free_bytes), bytes)
}

/// Fails as on a full disk, if the container has no memory left for the snapshot at `path`.
pub(crate) fn require_snapshot_memory(path: &Path) -> io::Result<()> {
    require(Space::of_container(path, writable_bytes::<SNAPSHOT_PERCENT>), 1)
}

fn require(space: Option<Space>, bytes: u64) -> io::Result<()> {
    match space {
        Some(space) if space.free_bytes < bytes => {
            Err(io::Error::new(io::ErrorKind::StorageFull, "the container has no memory left for its tmpfs"))
        }
        Some(_) | None => Ok(()),
    }
}
