//! The errors of the transaction log.
//!
//! [`LogError`] occurs while opening: the operator can act, so each gives the problem, its cause and a fix.
//! [`LogFailure`] occurs while running: the process ends, because the state of the disk is no longer known (ATC'20,
//! "Can Applications Recover from fsync Failures?": after a failed write the cache may look fine while the medium is
//! not).

use std::{io, path::PathBuf, sync::Arc};

/// Why a log could not be opened.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum LogError {
    /// There is no file descriptor for the log's copy of the pipeline's eventfd.
    #[error(
        "cannot open the log: {source}; raise the limit on open files (ulimit -n, or LimitNOFILE= of its service)"
    )]
    Wake { source: io::Error },
    /// `txnLogWriter` requires io_uring, which is unavailable.
    #[error(
        "txnLogWriter=io_uring, but there is no ring to be had: {source}; remove that setting, and threads write the log"
    )]
    Ring { source: io::Error },
    /// There is no space for the first segment.
    #[error(
        "no space for a log segment of {bytes} bytes in {}: {source}; free space there (zkCleanup.sh removes old \
         snapshots and logs)",
        path.display()
    )]
    NoSpace { path: PathBuf, bytes: u64, source: io::Error },
    /// The limit on the size of a file is below a segment.
    #[error(
        "a log segment of {bytes} bytes is not allowed in {}: {source}; raise the limit on file sizes (ulimit -f, \
         LimitFSIZE= of its service) or set a smaller preAllocSize",
        path.display()
    )]
    TooLarge { path: PathBuf, bytes: u64, source: io::Error },
    /// A file operation failed.
    #[error("cannot {action} in {}: {source}; check that the directory exists and is writable", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    /// The helper thread could not be started.
    #[error("cannot start the log's helper thread: {source}; check the limit on processes and threads")]
    Helper { source: io::Error },
}

/// Why the log can no longer be trusted. Fatal: the process must end and nothing more may be acknowledged.
#[derive(Clone, Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum LogFailure {
    /// A write failed.
    #[error("writing {length} bytes at {offset} of {file} failed: {source}")]
    Write { file: String, offset: u64, length: usize, source: Arc<io::Error> },
    /// A write ended early.
    #[error("only {written} of {length} bytes were written at {offset} of {file}")]
    Short { file: String, offset: u64, length: usize, written: usize },
    /// An io_uring system call failed.
    #[error("the log's io_uring ring failed to {action}: {source}")]
    Ring { action: &'static str, source: Arc<io::Error> },
    /// The helper thread could not create, rename or truncate a segment (a preallocated log file).
    #[error("cannot {action} {file}: {source}")]
    Segment { action: &'static str, file: String, source: Arc<io::Error> },
    /// The helper thread is gone.
    #[error("the log's helper thread ended")]
    HelperGone,
}
