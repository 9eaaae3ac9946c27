//! The pipeline's files: log writes and snapshots.

mod log_files;
pub(super) mod log_writer;
pub(super) mod needed_log;
pub(super) mod snapshots;
