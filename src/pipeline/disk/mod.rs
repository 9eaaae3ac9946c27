//! The pipeline's files: log writes, snapshots, and the check that the files still exist.

pub(super) mod file_watch;
mod log_files;
pub(super) mod log_writer;
pub(super) mod snapshots;
pub(super) mod standby;
