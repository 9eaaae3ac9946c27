//! The modes of files and directories with data or secrets. Others get no permission, and the umask decides
//! for the group. A mode is set at the creation: a reader could open the file before a later `chmod`.
//!
//! `myid`, the PID file and `dataDir` itself hold no data, and `zkfast status` needs them under any user.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown, lchown},
    path::Path,
};

/// The mode of a new file, before the umask applies.
pub const FILE_MODE: u32 = 0o660;
/// The mode of a new directory, before the umask applies.
pub const DIRECTORY_MODE: u32 = 0o770;

const OTHERS: u32 = 0o007;

/// Opens a file for appending. An existing file keeps its mode, which its operator may have chosen.
pub fn append(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).mode(FILE_MODE).open(path)
}

/// The mode for a copy or a successor of `original`. It is at least as private.
pub fn mode_like(original: &fs::Metadata) -> u32 {
    original.mode() & FILE_MODE | 0o600
}

/// Creates a file in a data directory. `mode` is [`FILE_MODE`] or [`mode_like`].
pub(crate) fn create_new(options: &mut OpenOptions, path: &Path, mode: u32) -> io::Result<File> {
    let file = options.write(true).create_new(true).mode(mode).open(path)?;
    if let Some(owner) = rightful_owner(path) {
        let _ = fchown(&file, Some(owner.uid()), Some(owner.gid()));
    }
    Ok(file)
}

/// Fails if the directory exists, or its parent is missing.
pub(crate) fn create_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(DIRECTORY_MODE).create(path)?;
    if let Some(owner) = rightful_owner(path) {
        let _ = lchown(path, Some(owner.uid()), Some(owner.gid()));
    }
    Ok(())
}

/// As [`fs::create_dir_all`]. Only the last directory is private.
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    create_dir(path).or_else(|error| if path.is_dir() { Ok(()) } else { Err(error) })
}

/// The metadata of the directory of `path`, if root is writing into another user's directory. The new file
/// must go to that user, whose next server, perhaps Apache, could not read root's private files. If `chown`
/// is refused, root keeps the file.
fn rightful_owner(path: &Path) -> Option<fs::Metadata> {
    let directory = path.parent().filter(|_| rustix::process::geteuid().is_root())?;
    fs::metadata(directory).ok().filter(|directory| directory.uid() != 0)
}

/// Removes all permissions for others from a file or directory. Returns whether the mode has changed. It
/// stays if this process cannot change it, as on a file system without `chmod`.
pub fn close_to_others(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| {
        let closed = Permissions::from_mode(found.mode() & !OTHERS);
        found.mode() & OTHERS != 0 && fs::set_permissions(path, closed).is_ok()
    })
}
