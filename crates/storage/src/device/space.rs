//! The size and the free space of a directory's file system.
//!
//! A container is charged for its files on a tmpfs, and is killed long before the tmpfs is full. So the space
//! there ends with the container's memory.

use std::{io, path::Path};
use zkfast_config::{ContainerMemory, MemoryBudget};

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
        Ok(Self::of_disk(&found).within_container(directory))
    }

    pub(crate) fn of_disk(found: &rustix::fs::StatVfs) -> Self {
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Self { free_bytes: bytes(found.f_bavail), total_bytes: bytes(found.f_blocks) }
    }

    pub(crate) fn within_container(self, directory: &Path) -> Self {
        match Self::of_container(directory) {
            None => self,
            Some(container) if self.total_bytes == 0 => container,
            Some(container) => Self {
                free_bytes: self.free_bytes.min(container.free_bytes),
                total_bytes: self.total_bytes.min(container.total_bytes),
            },
        }
    }

    /// `None` unless the directory is on a tmpfs, and the process in a container.
    fn of_container(directory: &Path) -> Option<Self> {
        let container = is_in_memory(directory).then(ContainerMemory::read)??;
        let total_bytes = MemoryBudget::of(container.limit_bytes).resident_full_bytes();
        Some(Self { free_bytes: total_bytes.saturating_sub(container.used_bytes), total_bytes })
    }
}

pub(crate) fn file_system(directory: &Path) -> u32 {
    rustix::fs::statfs(directory).map_or(0, |found| found.f_type as u32)
}

/// Whether `directory` is on a tmpfs, which has nothing to flush.
pub(crate) fn is_in_memory(directory: &Path) -> bool {
    file_system(directory) == libc::TMPFS_MAGIC as u32
}

/// Fails as on a full disk, if `bytes` more in `directory` would take memory that the container lacks.
pub(crate) fn require_memory(directory: &Path, bytes: u64) -> io::Result<()> {
    match Space::of_container(directory) {
        Some(space) if space.free_bytes < bytes => {
            Err(io::Error::new(io::ErrorKind::StorageFull, "the container has no memory left for its tmpfs"))
        }
        Some(_) | None => Ok(()),
    }
}
