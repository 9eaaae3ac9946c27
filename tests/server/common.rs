//! Helpers that make a test's result independent of the machine and its load.

use support::skip;

/// Whether this machine allows io_uring. Without it the log falls back to threads, which is reported as a skipped part.
pub fn has_io_uring() -> bool {
    io_uring::IoUring::new(8).inspect_err(|error| skip::because(format!("no io_uring: {error}"))).is_ok()
}
