//! File operations that tolerate a file system without support for them. Apache uses none of these
//! operations, so it runs on FUSE mounts, SMB shares and VirtualBox's shared folders. zkfast must run there
//! too.

use rustix::io::Errno;
use std::{
    fs::{File, Permissions},
    io,
    path::Path,
};

/// Whether `error` means that the file system lacks the operation. File systems disagree on the code.
pub fn is_unsupported(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS))
}

/// Calls fsync on a directory, so that its entries are durable, if the file system supports that.
pub fn sync_names(directory: &Path) -> io::Result<()> {
    sync_open_directory(&File::open(directory)?)
}

/// Like [`sync_names`], for a directory that is open. PostgreSQL's `fsync_fname_ext` ignores EINVAL too.
pub fn sync_open_directory(directory: &File) -> io::Result<()> {
    directory.sync_all().or_else(|error| if is_unsupported(&error) { Ok(()) } else { Err(error) })
}

/// Sets the mode of a file that this process has created, unless the file system decides the modes. Such a
/// file system may also refuse with EPERM or EACCES, which a file's creator does not get elsewhere.
pub fn set_mode(file: &File, mode: Permissions) -> io::Result<()> {
    match file.set_permissions(mode) {
        Err(error) if is_unsupported(&error) || error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        outcome => outcome,
    }
}
