//! Which processes have a file open, according to `/proc`. That shows only the processes of this host and
//! container, and only those of this user unless it is root.

use crate::data_dirs::identity;
use std::{fs, os::unix::fs::MetadataExt, path::Path};
use zkfast_procfs::descriptors;

/// Whether the file was opened for writing. The mode of the link is the mode of access (proc_pid_fd(5)).
pub(super) fn is_for_writing(descriptor: &Path) -> bool {
    fs::symlink_metadata(descriptor).is_ok_and(|link| link.mode() & 0o200 != 0)
}

/// Whether `descriptor` leads to the file at `path`.
pub(super) fn leads_to(descriptor: &Path, path: &Path) -> bool {
    // The name comes first, because another process's file may lie on a file system that hangs.
    fs::read_link(descriptor).is_ok_and(|target| target.file_name() == path.file_name())
        && identity(path).is_some_and(|wanted| identity(descriptor) == Some(wanted))
}

/// Another process that has one of `paths` open for writing, and that path.
pub(super) fn find_writer<'a>(paths: &[&'a Path]) -> Option<(i32, &'a Path)> {
    let written_by = |process: i32| {
        let mut writing = descriptors(process).ok()?.filter(|descriptor| is_for_writing(descriptor));
        let path = writing.find_map(|descriptor| paths.iter().find(|path| leads_to(&descriptor, path)))?;
        Some((process, *path))
    };
    paths.first()?;
    zkfast_procfs::pids().filter(|process| *process != own_process()).find_map(written_by)
}

/// Whether another process has `path` open for writing. False too for a process that this one may not
/// inspect.
pub fn has_writer(path: &Path) -> bool {
    path.exists() && find_writer(&[path]).is_some()
}

pub(super) fn own_process() -> i32 {
    std::process::id().cast_signed()
}
