//! The layout and file names of a data directory (rows P1-P4).
//!
//! Only exact names count: `log.<hex>`, `snapshot.<hex>` with `.gz` or `.snappy`. Anything else in the
//! directory (a copy made by an operator, a half-written snapshot, a prepared segment) is left alone;
//! `recovery/misnamed.rs` decides when such a file prevents startup.

use crate::private;
use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use zkfast_wire::Zxid;

pub use zkfast_config::file_system::sync_names;

/// The folder in which a restore writes.
pub(crate) const RESTORING: &str = "restoring";

/// The two directories of one server. They may be the same.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DataDirs {
    /// `dataDir/version-2`: snapshots and epoch files.
    pub snapshots: PathBuf,
    /// `dataLogDir/version-2`: logs.
    pub logs: PathBuf,
}

/// A file whose name carries a zxid.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct NamedFile {
    /// The first transaction of a log, or the last transaction of a snapshot.
    pub zxid: Zxid,
    /// The file's path.
    pub path: PathBuf,
}

/// Why the directories cannot be used.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum DirsError {
    /// A directory is missing and may not be made.
    #[error("{} does not exist and zookeeper.datadir.autocreate is false: create it, or correct dataDir or dataLogDir", .0.display())]
    Missing(PathBuf),
    /// A directory cannot be made, read or written.
    #[error("cannot {action} {}: {source}; check dataDir and dataLogDir, their owner and their mode", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    /// Logs among the snapshots or snapshots among the logs, with two directories configured (P1).
    #[error(
        "{} holds {what} although dataDir and dataLogDir differ: one of them is probably set wrong; move its {what} to the other version-2 directory or correct zoo.cfg",
        path.display()
    )]
    Mixed { path: PathBuf, what: &'static str },
}

impl DataDirs {
    /// The `version-2` directories below `dataDir` and `dataLogDir` (`dataDir` if unset).
    ///
    /// `dataDir` or `dataLogDir` may name a `version-2` directory by mistake. If that directory has data, and
    /// no `version-2` below it has any, it is used as it is. Apache would serve an empty tree beside the
    /// data.
    pub fn new(data_dir: &Path, data_log_dir: Option<&Path>) -> Self {
        let data_log_dir = data_log_dir.unwrap_or(data_dir);
        let is_version_2 = |dir: &Path| dir.ends_with("version-2");
        let has_files =
            |dir: &Path, zxid: fn(&str) -> Option<Zxid>| list(dir, zxid).is_ok_and(|files| !files.is_empty());
        let has_snapshots = |dir: &Path| has_files(dir, snapshot_zxid) || dir.join(RESTORING).is_dir();
        let has_data_below = |dir: &Path| {
            let below = dir.join("version-2");
            is_version_2(dir) && (has_snapshots(&below) || has_files(&below, log_zxid))
        };
        // Decide once for both directories, or old logs could be replayed onto a new snapshot.
        let is_data_here = (is_version_2(data_dir) && has_snapshots(data_dir)
            || is_version_2(data_log_dir) && has_files(data_log_dir, log_zxid))
            && !has_data_below(data_dir)
            && !has_data_below(data_log_dir);
        let resolve = |dir: &Path| {
            if is_data_here && is_version_2(dir) { dir.to_owned() } else { dir.join("version-2") }
        };
        Self { snapshots: resolve(data_dir), logs: resolve(data_log_dir) }
    }

    /// Creates missing directories if `may_create` (P4), and refuses swapped directories (P1).
    pub fn prepare(&self, may_create: bool) -> Result<(), DirsError> {
        self.refuse_dangling_link()?;
        for path in [&self.snapshots, &self.logs] {
            let io_error = |action| move |source| DirsError::Io { action, path: path.clone(), source };
            if !path.try_exists().map_err(io_error("look for"))? {
                if !may_create {
                    return Err(DirsError::Missing(path.clone()));
                }
                private::create_dir_all(path).map_err(io_error("create"))?;
                // The new directories must survive a crash, like the files that they will hold.
                for parent in path.ancestors().skip(1).take(2).filter(|parent| !parent.as_os_str().is_empty())
                {
                    sync_names(parent).map_err(io_error("sync the parent of"))?;
                }
            }
        }
        self.refuse_mix_up()
    }

    /// Fails where [`prepare`](Self::prepare) would, but creates no directory.
    pub fn check(&self, may_create: bool) -> Result<(), DirsError> {
        self.refuse_dangling_link()?;
        if may_create { self.refuse_mix_up() } else { self.prepare(false) }
    }

    /// A dangling symbolic link looks like a missing directory, but no directory can be created in its place.
    fn refuse_dangling_link(&self) -> Result<(), DirsError> {
        let mut paths = self.distinct().flat_map(Path::ancestors);
        let Some(link) = paths.find(|path| path.is_symlink() && is_missing(path)) else { return Ok(()) };
        let source = io::Error::new(
            io::ErrorKind::NotFound,
            "its target is missing, perhaps on a disk that is not mounted",
        );
        Err(DirsError::Io { action: "follow the link", path: link.to_owned(), source })
    }

    fn refuse_mix_up(&self) -> Result<(), DirsError> {
        if !self.is_one() {
            let refuse =
                |path: &PathBuf, what, found: io::Result<Vec<NamedFile>>| match empty_if_missing(found) {
                    Ok(files) if files.is_empty() => Ok(()),
                    Ok(_) => Err(DirsError::Mixed { path: path.clone(), what }),
                    Err(source) => Err(DirsError::Io { action: "read", path: path.clone(), source }),
                };
            refuse(&self.snapshots, "logs", list(&self.snapshots, log_zxid))?;
            refuse(&self.logs, "snapshots", list(&self.logs, snapshot_zxid))?;
        }
        Ok(())
    }

    /// Whether both paths lead to the same directory, even through a link or a volume that is mounted twice.
    pub fn is_one(&self) -> bool {
        self.snapshots == self.logs
            || identity(&self.snapshots).is_some_and(|one| identity(&self.logs) == Some(one))
    }

    /// The snapshot directory, then the log directory if it is another one.
    pub fn distinct(&self) -> impl Iterator<Item = &Path> {
        [&*self.snapshots, &self.logs].into_iter().take(if self.is_one() { 1 } else { 2 })
    }

    /// The file `initialize` beside the logs' `version-2`: with it, the operator confirms that an empty disk
    /// is expected (P4).
    pub fn initialize_file(&self) -> PathBuf {
        self.logs.with_file_name("initialize")
    }

    /// All logs, oldest first.
    pub fn logs(&self) -> io::Result<Vec<NamedFile>> {
        logs_in(&self.logs)
    }

    /// All files named as snapshots, oldest first.
    pub fn snapshots(&self) -> io::Result<Vec<NamedFile>> {
        list(&self.snapshots, snapshot_zxid)
    }

    /// The snapshots, and then the logs. A directory that cannot be read has none.
    pub fn files(&self) -> impl Iterator<Item = NamedFile> + use<> {
        self.snapshots().into_iter().chain(self.logs()).flatten()
    }
}

/// All logs in a directory, oldest first.
pub fn logs_in(directory: &Path) -> io::Result<Vec<NamedFile>> {
    list(directory, log_zxid)
}

/// Copies a file, durably. [`fs::copy`] fails where `chmod` is refused.
pub(crate) fn copy_file(source: &Path, target: &Path) -> io::Result<()> {
    let mut source = fs::File::open(source)?;
    let mut file = create_like(&source.metadata()?, target)?;
    io::copy(&mut source, &mut file)?;
    file.sync_all()
}

/// Gives a file a second name, or copies it on a file system without hard links. An existing `target` stays.
pub(crate) fn link_or_copy(source: &Path, target: &Path) -> io::Result<()> {
    match fs::hard_link(source, target) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => copy_file(source, target),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Adds the file's name to an error, and the fix if permission was denied.
pub(crate) fn add_path(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {}", path.display(), with_fix(error)))
}

/// Adds the fix to an error if permission was denied.
pub(crate) fn with_fix(error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return error;
    }
    io::Error::new(error.kind(), format!("{error}; give it to the user that runs the server (chown)"))
}

/// The device and the inode, which tell whether two paths lead to one file.
pub(crate) fn identity(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

/// Removes a file from `directory` if it exists; durable on return.
pub(crate) fn remove_durably(directory: &Path, name: &str) -> io::Result<()> {
    match fs::remove_file(directory.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_names(directory)),
    }
}

/// Whether `path` is known not to exist.
pub fn is_missing(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}

/// The listing of a directory, which is empty if the directory does not exist yet.
pub(crate) fn empty_if_missing<T>(listed: io::Result<Vec<T>>) -> io::Result<Vec<T>> {
    match listed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed,
    }
}

/// Recreates a deleted `version-2`, durably. A missing parent is an error: its volume may be unmounted.
pub(crate) fn create_if_missing(directory: &Path) -> io::Result<()> {
    match private::create_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created.and_then(|()| sync_names(&directory.join(".."))),
    }
}

/// Index of the log in `logs` (oldest first) in which to start reading for `wanted` (P15): the newest whose name is
/// not above it, or else the oldest.
pub fn first_log_for(logs: &[NamedFile], wanted: Zxid) -> usize {
    logs.partition_point(|log| log.zxid <= wanted).saturating_sub(1)
}

/// The index of the log that holds the transaction after `zxid`.
pub fn first_log_after(logs: &[NamedFile], zxid: Zxid) -> usize {
    first_log_for(logs, Zxid(zxid.0.saturating_add(1)))
}

/// Parses a zxid as file names have it: hexadecimal digits without `0x`.
pub(crate) fn hex(text: &str) -> Option<Zxid> {
    let is_plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    // Parsed as unsigned, as Java prints negative longs.
    is_plain.then(|| u64::from_str_radix(text, 16).ok().map(|number| Zxid(number as i64)))?
}

/// The zxid in a name such as `log.1f`; `None` for any other name.
pub fn log_zxid(name: &str) -> Option<Zxid> {
    hex(name.strip_prefix("log.")?)
}

/// The zxid in a name such as `snapshot.1f` or `snapshot.1f.gz`; `None` for any other name.
pub fn snapshot_zxid(name: &str) -> Option<Zxid> {
    let rest = name.strip_prefix("snapshot.")?;
    hex(rest.strip_suffix(".gz").or_else(|| rest.strip_suffix(".snappy")).unwrap_or(rest))
}

/// The entries of `directory` for whose name `zxid` returns a value, oldest first.
pub(crate) fn list(directory: &Path, zxid: impl Fn(&str) -> Option<Zxid>) -> io::Result<Vec<NamedFile>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if let Some(zxid) = entry.file_name().to_str().and_then(&zxid) {
            files.push(NamedFile { zxid, path: entry.path() });
        }
    }
    files.sort();
    Ok(files)
}

/// Makes `directory/NAME-N` for the lowest N that is free: a folder for files that a tool replaces. No server reads it.
pub(crate) fn create_aside(directory: &Path, name: &str) -> io::Result<PathBuf> {
    for number in 1..=u32::MAX {
        let folder = directory.join(format!("{name}-{number}"));
        match private::create_dir(&folder) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            outcome => return outcome.map(|()| folder),
        }
    }
    Err(io::ErrorKind::AlreadyExists.into())
}

/// Gives a file that a tool has created to the owner of `model`. The server must be able to use the files
/// that root has restored or repaired.
pub fn give_to_owner_of(model: &fs::Metadata, path: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() || fs::symlink_metadata(path)?.uid() == model.uid() {
        return Ok(());
    }
    std::os::unix::fs::lchown(path, Some(model.uid()), Some(model.gid()))
}

/// Creates an empty file, and first removes any file of that name. An old file may belong to another user,
/// such as root, and would keep its mode, its links and its readers.
pub fn create_anew(path: &Path) -> io::Result<fs::File> {
    let _ = fs::remove_file(path);
    private::create_new(&mut fs::File::options(), path, private::FILE_MODE)
}

/// Like [`create_anew`], with a mode that is at least as private as that of `original`.
pub(crate) fn create_like(original: &fs::Metadata, path: &Path) -> io::Result<fs::File> {
    let _ = fs::remove_file(path);
    private::create_new(&mut fs::File::options(), path, private::mode_like(original))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exact_names_count() {
        for (name, log, snapshot) in [
            ("log.1", Some(1), None),
            ("log.2000000ab", Some(0x2_0000_00ab), None),
            ("log.", None, None),
            ("log.+1", None, None),
            ("log.1.bak", None, None),
            ("prepared-1", None, None),
            ("snapshot.0", None, Some(0)),
            ("snapshot.1f.gz", None, Some(0x1f)),
            ("snapshot.1f.snappy", None, Some(0x1f)),
            ("snapshot.1f.tmp", None, None),
            ("writing-snapshot.1f", None, None),
        ] {
            assert_eq!(log_zxid(name), log.map(Zxid), "{name}");
            assert_eq!(snapshot_zxid(name), snapshot.map(Zxid), "{name}");
        }
    }

    #[test]
    fn reading_starts_in_the_newest_log_not_above_the_wanted_zxid() {
        let log = |zxid| NamedFile { zxid: Zxid(zxid), path: PathBuf::new() };
        let logs = [log(5), log(10), log(20)];
        for (wanted, index) in [(1, 0), (5, 0), (9, 0), (10, 1), (19, 1), (20, 2), (99, 2)] {
            assert_eq!(first_log_for(&logs, Zxid(wanted)), index, "wanted {wanted}");
        }
        assert_eq!(first_log_for(&[], Zxid(3)), 0);
    }

    /// P1: with separate directories a mix-up means that one of them is wrong.
    #[test]
    fn logs_among_snapshots_are_refused_only_with_two_directories() {
        let root = tempfile::tempdir().unwrap();
        let one = DataDirs::new(&root.path().join("one"), None);
        one.prepare(true).unwrap();
        fs::write(one.logs.join("log.1"), b"").unwrap();
        one.prepare(true).unwrap();
        let two = DataDirs::new(&root.path().join("one"), Some(&root.path().join("two")));
        assert!(matches!(two.prepare(true), Err(DirsError::Mixed { what: "logs", .. })));
        let swapped = DataDirs::new(&root.path().join("two"), Some(&root.path().join("one")));
        swapped.prepare(true).unwrap();
        fs::write(swapped.logs.join("snapshot.3"), b"").unwrap();
        assert!(matches!(swapped.prepare(true), Err(DirsError::Mixed { what: "snapshots", .. })));
        // One directory under two names is no mix-up.
        std::os::unix::fs::symlink(root.path().join("one"), root.path().join("link")).unwrap();
        let linked = DataDirs::new(&root.path().join("one"), Some(&root.path().join("link")));
        linked.prepare(true).unwrap();
        assert!(linked.is_one() && !swapped.is_one());
        let absent = DataDirs::new(&root.path().join("three"), None);
        assert!(matches!(absent.prepare(false), Err(DirsError::Missing(_))));
    }
}
