//! The size and the free space of a directory's file system.
//!
//! A container is charged for its files on a tmpfs, and is killed long before the tmpfs is full. So the space
//! there ends with the container's memory. Other programs in the container reduce the space for history. They
//! fail a write only if the server has [`FILE_BYTES_MIN`] of files, and more would make the kernel kill a
//! process.

use crate::DataDirs;
use std::{collections::BTreeMap, fs, io, os::unix::fs::MetadataExt, path::Path, sync::OnceLock};
use zkfast_config::ContainerMemory;

/// The directories of the server that owns this process, and with it the container's memory.
static OWN_DIRS: OnceLock<DataDirs> = OnceLock::new();

/// The server may have so many bytes of files, whatever other programs take: the logs and snapshots of a
/// small tree.
const FILE_BYTES_MIN: u64 = 32 << 20;

/// The size of a tmpfs counts as this part of the container's memory limit.
const TMPFS_PERCENT: u64 = 85;

/// Writes cannot go on without a reservation of up to so many bytes. A larger one only saves time.
pub(crate) const NEEDED_BYTES_MAX: u64 = 8 << 20;

/// How full the container may be, in percent. A snapshot may go further than the log, which it lets the purge
/// remove.
const LOG_PERCENT: u64 = 96;
const SNAPSHOT_PERCENT: u64 = 99;

/// Sizes in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// What a user other than root may take.
    pub free_bytes: u64,
    /// 0 if the file system has no limit.
    pub total_bytes: u64,
}

impl Space {
    /// Blocks while the disk hangs.
    ///
    /// # Errors
    /// Those of statvfs(3).
    pub fn of(directory: &Path) -> io::Result<Self> {
        let found = rustix::fs::statvfs(directory)?;
        Ok(Self::of_disk(&found).within(Self::of_container(directory, history_bytes)))
    }

    pub(crate) fn of_disk(found: &rustix::fs::StatVfs) -> Self {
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

    /// The space that the log may use.
    pub(crate) fn within_container(self, directory: &Path) -> Self {
        self.within(Self::of_container(directory, writable_bytes::<LOG_PERCENT>))
    }

    fn within(self, container: Option<Self>) -> Self {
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
    let beside_own = total_bytes.saturating_sub(ContainerMemory::process_bytes() + file_bytes);
    let before_kill = (container.limit_bytes / 100 * PERCENT).saturating_sub(container.used_bytes);
    beside_own.min(before_kill.max(FILE_BYTES_MIN.saturating_sub(file_bytes)))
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

/// The same if it has none left for the snapshot at `path`.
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
