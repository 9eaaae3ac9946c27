//! The parsers of `/proc/PID/stat` and `/proc/PID/mountinfo`. Both files can contain any bytes.
//!
//! This crate has no dependencies, so the test runner and the tests' helpers use it without waiting for the
//! server to compile.
#![doc(hidden)]
#![forbid(unsafe_code)]

mod mount;
mod stat;

pub use mount::Mount;
pub use stat::ProcessStat;

/// The IDs of the processes that this one can see.
pub fn pids() -> impl Iterator<Item = i32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}
