//! Reads the container's directories and mounts, to find its volumes and its data. Nothing here writes.

use rustix::fs::Access;
use std::{
    fs, io,
    path::{Path, PathBuf},
};
use zkfast_procfs::Mount;

pub(super) struct ContainerFiles {
    root: PathBuf,
    /// Each mount point, and whether its files outlast the container.
    mounts: Vec<(PathBuf, bool)>,
}

impl ContainerFiles {
    /// `root` is `/`, except in tests.
    pub(super) fn below(root: &Path) -> Self {
        let table = Mount::read_all(root).unwrap_or_default();
        let mounts = table.iter().map(|mount| (mount.point.clone(), outlasts_container(mount))).collect();
        Self { root: root.to_owned(), mounts }
    }

    fn locate(&self, path: &str) -> PathBuf {
        path.strip_prefix('/').map_or_else(|| path.into(), |below| self.root.join(below))
    }

    pub(super) fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        fs::read(self.locate(path))
    }

    /// The directory entry itself, even if it is a symbolic link.
    pub(super) fn entry(&self, path: &str) -> Option<fs::Metadata> {
        fs::symlink_metadata(self.locate(path)).ok()
    }

    pub(super) fn is_dir(&self, path: &str) -> bool {
        self.locate(path).is_dir()
    }

    /// Whether this user can write to the directory, or create it.
    pub(super) fn is_writable(&self, path: &str) -> bool {
        let path = self.locate(path);
        let existing = path.ancestors().find(|dir| dir.exists());
        existing.is_some_and(|dir| rustix::fs::access(dir, Access::WRITE_OK).is_ok())
    }

    pub(super) fn is_mount_point(&self, path: &str) -> bool {
        self.mounts.iter().any(|(point, _)| point == Path::new(path))
    }

    /// Whether a volume is mounted at or below a directory that is empty in the image.
    pub(super) fn has_volume(&self, path: &str) -> bool {
        let has_entries = fs::read_dir(self.locate(path)).is_ok_and(|mut entries| entries.next().is_some());
        has_entries || self.is_mount_point(path)
    }

    /// Whether `path` is on a mount whose files outlast the container.
    pub(super) fn is_persistent(&self, path: &str) -> bool {
        let above = self.mounts.iter().filter(|(point, _)| Path::new(path).starts_with(point));
        above.max_by_key(|(point, _)| point.as_os_str().len()).is_some_and(|mount| mount.1)
    }

    pub(super) fn has_snapshots(&self, dir: &str) -> bool {
        self.has_files(dir, "snapshot.")
    }

    pub(super) fn has_logs(&self, dir: &str) -> bool {
        self.has_files(dir, "log.")
    }

    /// Whether `dir` has snapshots or logs. A persistent directory that this user cannot read counts as
    /// having some.
    pub(super) fn has_data(&self, dir: &str) -> bool {
        let listing = fs::read_dir(self.locate(dir).join("version-2"));
        let is_hidden = listing.is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied);
        self.has_snapshots(dir) || self.has_logs(dir) || is_hidden && self.is_persistent(dir)
    }

    fn has_files(&self, dir: &str, prefix: &str) -> bool {
        let mut entries = fs::read_dir(self.locate(dir).join("version-2")).into_iter().flatten().flatten();
        entries.any(|entry| entry.file_name().to_string_lossy().starts_with(prefix))
    }
}

/// The root, a tmpfs and an anonymous volume end with the container.
fn outlasts_container(mount: &Mount) -> bool {
    let source = mount.root.to_string_lossy();
    let name = source.trim_end_matches("/_data").rsplit('/').next().unwrap_or_default();
    // Docker names an anonymous volume with 64 hexadecimal digits.
    let has_random_name = name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_anonymous = source.contains("/volumes/") && has_random_name;
    mount.point != Path::new("/") && mount.kind != "tmpfs" && !is_anonymous
}
