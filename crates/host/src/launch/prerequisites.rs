//! The checks before a server starts, each with an error message for the operator.
//!
//! They run on the main thread, before any other thread starts.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::Access;
use zkfast_config::{StartError, limits};
use zkfast_storage::{DataDirs, OnlyCopies, disk::has_prepared, preparer::is_full};

/// Whether a server with this many cores can start under a limit of `files`.
pub fn enough_files(files: u64, cores: usize) -> Result<(), StartError> {
    let needed = limits::FILES_RESERVED * 2 + limits::FILES_PER_CORE * cores as u64;
    if files < needed {
        return Err(StartError::new(
            format!("only {files} open files are allowed, and the server needs at least {needed}"),
            "Raise the limit (ulimit -n, or LimitNOFILE= of its service): each client needs one.",
        ));
    }
    Ok(())
}

/// The temporary file with which this process tests that it can write to `dir`.
pub(crate) fn test_file(dir: &Path) -> PathBuf {
    dir.join(format!(".zkfast-write-test-{}", std::process::id()))
}

/// Checks that a file can be created in `dir`. A missing directory is created if `create` is set. Returns how long writing the
/// file took.
pub fn data_dir_works(key: &str, dir: &Path, create: bool) -> Result<Duration, StartError> {
    try_data_dir(key, dir, create, |dir| {
        let (probe, begun) = (test_file(dir), Instant::now());
        let written = File::create(&probe).and_then(|mut file| {
            file.write_all(&[0; 4096])?;
            file.sync_all().map(|()| begun.elapsed())
        });
        // Remove the test file whatever the result. If that fails, the next start overwrites or reports it.
        let _ = fs::remove_file(&probe);
        // A server can start on a full disk if it has a preallocated log file.
        if written.as_ref().is_err_and(is_full) && has_prepared(dir) { Ok(Duration::ZERO) } else { written }
    })
}

/// Like [`data_dir_works`], but tests only the permissions. It is for a directory that another server uses.
pub(crate) fn data_dir_is_writable(key: &str, dir: &Path) -> Result<(), StartError> {
    try_data_dir(key, dir, false, |dir| Ok(rustix::fs::access(dir, Access::WRITE_OK | Access::EXEC_OK)?))
}

/// Calls `try_writing` with the directory that the server must be able to write to.
fn try_data_dir<T>(
    key: &str,
    dir: &Path,
    create: bool,
    try_writing: impl FnOnce(&Path) -> io::Result<T>,
) -> Result<T, StartError> {
    let shown = dir.display();
    let failed = |action: &str, failed_dir: &Path, error: io::Error| {
        let copies =
            if is_full(&error) { OnlyCopies::of(&DataDirs::new(dir, None)) } else { OnlyCopies::default() };
        StartError::data_directory(
            format!("cannot {action} {key} {}: {error}", failed_dir.display()),
            format!("{}{copies}", fix_for(&error)),
        )
    };
    match fs::metadata(dir) {
        Ok(metadata) if !metadata.is_dir() => {
            return Err(StartError::data_directory(
                format!("{key} {shown} is not a directory"),
                "Name a directory, or remove what is there.",
            ));
        }
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound && !create => {
            return Err(StartError::data_directory(
                format!("{key} {shown} does not exist, and datadir.autocreate is false"),
                "Create it, or remove datadir.autocreate=false.",
            ));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::create_dir_all(dir).map_err(|error| failed("create", dir, error))?
        }
        Err(error) => return Err(failed("access", dir, error)),
    }
    // In an existing installation only `version-2` has to be writable by the server.
    let inner = dir.join("version-2");
    let dir = if inner.is_dir() { inner.as_path() } else { dir };
    try_writing(dir).map_err(|error| failed("write to", dir, error))
}

fn fix_for(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "Give it to the user that runs the server (chown), or name another."
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            "Its file system is mounted read-only: remount it, or name another."
        }
        io::ErrorKind::StorageFull => {
            "Its file system is full: free space there (`zkfast cleanup` removes old snapshots)."
        }
        io::ErrorKind::QuotaExceeded => "The disk quota of this user is used up: free space, or raise it.",
        _ => "Check the path and the disk, or name another directory with --data-dir or in zoo.cfg.",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_directory_must_exist_or_be_created_and_be_writable() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let check = |path: &Path, create, word: &str| {
            let error = data_dir_works("dataDir", path, create).expect_err(word).to_string();
            assert!(error.contains(word) && error.contains(&path.display().to_string()), "{error}");
        };
        let deep = dir.path().join("a/b");
        check(&deep, false, "datadir.autocreate");
        data_dir_works("dataDir", &deep, true).expect("created");
        assert_eq!(fs::read_dir(&deep).expect("there").count(), 0, "the test file is gone");
        let file = dir.path().join("file");
        fs::write(&file, "").expect("file");
        check(&file, true, "is not a directory");
        check(&file.join("below"), true, "cannot access");
        check(Path::new("/proc/sys/zkfast"), true, "cannot create");
        check(Path::new("/proc/self"), true, "cannot write");
    }
}
