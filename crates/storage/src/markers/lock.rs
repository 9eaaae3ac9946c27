//! One server per data directory.
//!
//! Two servers on one directory would write over each other's acknowledged records. An advisory lock
//! (`flock`) on `zkfast.lock` ends with the process, however that ends, so there is no stale lock to remove
//! by hand. The directory itself is locked too, in case another program deletes the file. Where `flock`
//! fails, the file's text decides (`holder`). Apache takes no lock and does not see this one, so `occupant`
//! looks for it first.

mod holder;
mod occupant;
mod open_files;

pub use holder::{is_held_by, last_holder};
pub use occupant::{Occupant, await_vacancy};
pub use open_files::has_writer;

use crate::{data_dirs::identity, device::map};
use holder::Holder;
use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Read},
    os::{
        fd::AsRawFd,
        unix::fs::{MetadataExt, PermissionsExt},
    },
    path::{Path, PathBuf},
};
use zkfast_config::file_system::is_unsupported;

/// Name of the lock file in the data directory.
pub const LOCK_NAME: &str = "zkfast.lock";

/// Held as long as the server may touch the directory.
#[derive(Debug)]
pub struct DirectoryLock {
    file: File,
    has_flock: bool,
    _directory: Option<File>,
}

const CHOWN: &str = "; give the directory and its files to the user that runs the server (chown)";

/// Why the directory cannot be locked.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum LockError {
    /// Another process holds the lock. `holder` is the first line of the lock file.
    #[error("{} is in use by {holder}: stop that server first, or give this one another data directory", path.display())]
    Held { path: PathBuf, holder: String },
    /// A process on another host holds the lock, or held it when it crashed.
    #[error(
        "{} is in use by {holder} on {host}, and its file system has no locks that would tell whether that server still runs: \
         stop it, or if it has crashed, remove the lock with `rm '{}'`",
        path.display(),
        path.join(LOCK_NAME).to_string_lossy().replace('\'', r"'\''")
    )]
    HeldElsewhere { path: PathBuf, holder: String, host: String },
    /// Apache or another program uses the directory without the lock.
    #[error(transparent)]
    Occupied(#[from] Occupant),
    /// A file operation failed.
    #[error("cannot lock {}: {source}{}", path.display(), if source.kind() == io::ErrorKind::PermissionDenied { CHOWN } else { "" })]
    Io { path: PathBuf, source: io::Error },
}

impl DirectoryLock {
    /// Takes the lock of `directory` and records this process in the lock file. An [`Occupant`] gets 10 s to
    /// exit.
    pub fn take(directory: &Path) -> Result<Self, LockError> {
        await_vacancy([directory])?;
        // While the file exists it alone decides: systemd-tmpfiles and others lock directories for a moment.
        let is_locked = |handle: File| matches!(handle.try_lock(), Err(TryLockError::WouldBlock));
        if !directory.join(LOCK_NAME).exists() && File::open(directory).is_ok_and(is_locked) {
            return Err(LockError::Held { path: directory.to_owned(), holder: "another process".to_owned() });
        }
        Self::take_again(directory)
    }

    /// Creates and locks the lock file. The server that holds the directory calls this again after the file
    /// was deleted.
    pub(crate) fn take_again(directory: &Path) -> Result<Self, LockError> {
        let path = directory.join(LOCK_NAME);
        let io_error = |source| LockError::Io { path: path.clone(), source };
        loop {
            // Do not truncate before locking: a second server reads the holder's description from this file.
            let opened = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
            let (mut file, is_read_only) = match opened {
                Ok(file) => (file, false),
                // Left by another user, root for example. Read access is enough for `flock`.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    (File::open(&path).map_err(|_| io_error(error))?, true)
                }
                Err(error) => return Err(io_error(error)),
            };
            let has_flock = match file.try_lock() {
                Ok(()) => true,
                Err(TryLockError::WouldBlock) => {
                    let mut holder = String::new();
                    let _ = (&file).take(200).read_to_string(&mut holder);
                    let holder = holder.lines().next().unwrap_or("another process").to_owned();
                    return Err(LockError::Held { path: directory.to_owned(), holder });
                }
                Err(error) if lacks_locks(&error) => false,
                Err(TryLockError::Error(source)) => return Err(io_error(source)),
            };
            if !is_at(&file, &path) {
                continue; // Another process has replaced the file since it was opened.
            }
            refuse_unlocked_holder(directory, has_flock)?;
            if is_read_only {
                // Replace the lock file while the old one is locked, so that no other server can take the lock in between.
                fs::remove_file(&path).map_err(io_error)?;
                let created = OpenOptions::new().read(true).write(true).create_new(true).open(&path);
                match created {
                    Ok(own) if !has_flock || own.try_lock().is_ok() => file = own,
                    Ok(_) => continue,
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
                    Err(error) => return Err(io_error(error)),
                }
            }
            // Readable by all, whatever the umask: another user's server must be able to see that it is free.
            let _ = file.set_permissions(fs::Permissions::from_mode(0o644));
            // On a full disk the lock still works; a second server just cannot report which process holds it.
            let _ = Holder::write(&file, has_flock);
            let handle = File::open(directory).ok().filter(|handle| handle.try_lock_shared().is_ok());
            return Ok(Self { file, has_flock, _directory: handle });
        }
    }
}

/// Whether `flock` has failed because the file system has no locks. NFS without a lock daemon returns ENOLCK.
fn lacks_locks(error: &TryLockError) -> bool {
    matches!(error, TryLockError::Error(error) if is_unsupported(error) || error.raw_os_error() == Some(libc::ENOLCK))
}

/// Refuses a directory that a server on another host has locked without `flock`. Changes nothing.
///
/// # Errors
/// [`LockError::HeldElsewhere`].
pub fn refuse_other_host(directory: &Path) -> Result<(), LockError> {
    let Some(recorded) = Holder::read(directory) else { return Ok(()) };
    let Some(host) = recorded.other_host(directory).map(str::to_owned) else { return Ok(()) };
    Err(LockError::HeldElsewhere { path: directory.to_owned(), holder: Holder::name(recorded.process), host })
}

/// Refuses a holder that `flock` does not show, because it fails for this process or has failed for the
/// holder.
fn refuse_unlocked_holder(directory: &Path, has_flock: bool) -> Result<(), LockError> {
    refuse_other_host(directory)?;
    let recorded = Holder::read(directory)
        .filter(|holder| !(has_flock && holder.has_flock()) && holder.is_alive(directory));
    // Of two servers that start at the same moment, neither is recorded yet. Both have opened the file.
    let path = directory.join(LOCK_NAME);
    let rival =
        || if has_flock { None } else { open_files::find_writer(&[&path]).map(|(process, _)| process) };
    match recorded.map(|holder| holder.process).or_else(rival) {
        Some(process) => Err(LockError::Held { path: directory.to_owned(), holder: Holder::name(process) }),
        None => Ok(()),
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        if !self.has_flock {
            // Without its second line, the file keeps no other host out.
            let _ = Holder::write(&self.file, true);
        }
        // Closing is not enough: a child that another thread has forked shares the lock until its exec.
        let _ = self.file.unlock();
    }
}

/// Whether `path` still names the open `file`.
pub(crate) fn is_at(file: &File, path: &Path) -> bool {
    file.metadata().is_ok_and(|open| identity(path) == Some((open.dev(), open.ino())))
}

/// Locks a new log for its writer, unless the file system has no locks.
///
/// On SMB, `flock` is a mandatory lock of all bytes: reads and writes through any other descriptor fail (see
/// flock(2)). So the lock covers only a byte that no file has, if locks `are_mandatory`. Elsewhere it is an
/// `flock`, which earlier releases see too.
pub(crate) fn lock_for_writing(log: &File, are_mandatory: bool) {
    let _ = if are_mandatory { map::lock_far_byte(log).is_ok() } else { log.try_lock().is_ok() };
}

/// Whether a zkfast server has this log open for writing, or a write to it in flight.
pub fn is_being_written(log: &File) -> bool {
    let is_written =
        || fs::read_link(format!("/proc/self/fd/{}", log.as_raw_fd())).is_ok_and(|path| has_writer(&path));
    has_writer_lock(log).unwrap_or_else(is_written)
}

/// Whether the log has the lock of [`lock_for_writing`]. `None` if the file system has no locks.
fn has_writer_lock(log: &File) -> Option<bool> {
    let is_flocked = match log.try_lock_shared() {
        Err(error) if lacks_locks(&error) => return None,
        outcome => matches!(outcome, Err(TryLockError::WouldBlock)),
    };
    // On SMB, a shared lock would keep a server from cutting the file.
    let _ = log.unlock();
    Some(is_flocked || map::is_far_byte_locked(log))
}

/// Waits until the writes that an earlier server has started in this directory of logs are over. Call it with
/// the directory locked, before the logs are read. A log that cannot be opened is skipped, because recovery
/// reports it.
///
/// The worked failure: 1. A server is killed while its disk hangs with record 8, written through io_uring.
/// The process ends at once. 2. The next server reads up to 7, and acknowledges another 8 in a new file. 3.
/// The old 8 arrives. 4. The following start applies the old 8, and skips the new one. So a segment is locked
/// by its writer, and the kernel keeps that lock for as long as a write is in flight.
pub fn await_last_writes(logs: &Path) {
    // A file may get its name while the last write to the one before is in flight.
    for log in crate::data_dirs::logs_in(logs).unwrap_or_default().iter().rev().take(2) {
        let Ok(file) = File::open(&log.path) else { continue };
        if has_writer_lock(&file) == Some(true) {
            log::warn!(
                "{} is locked: waiting until the disk has finished the writes of the server before",
                log.path.display()
            );
            for wait in [map::await_far_byte, File::lock_shared] {
                while wait(&file).is_err_and(|error| error.kind() == io::ErrorKind::Interrupted) {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_error_names_the_holder() {
        let directory = tempfile::tempdir().unwrap();
        let own = i32::try_from(std::process::id()).unwrap();
        assert!(last_holder(directory.path()).is_none() && !is_held_by(directory.path(), own));
        let first = DirectoryLock::take(directory.path()).unwrap();
        let error = DirectoryLock::take(directory.path()).unwrap_err().to_string();
        assert!(error.contains(&format!("zkfast, process {own}")), "{error}");
        assert!(last_holder(directory.path()) == Some(own) && is_held_by(directory.path(), own));
        assert!(!is_held_by(directory.path(), 1) || own == 1);
        let mode = fs::metadata(directory.path().join(LOCK_NAME)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o644, "another user may look, whatever the umask");
        drop(first);
        assert!(last_holder(directory.path()) == Some(own) && !is_held_by(directory.path(), own));
        DirectoryLock::take(directory.path()).unwrap();
    }
}
