//! The parsers of the files in `/proc`, as in proc(5). Names of processes and paths can contain any bytes.
//!
//! This crate has no dependencies, so the test runner and the tests' helpers use it without waiting for the
//! server to compile.
#![forbid(unsafe_code)]

mod cgroup;
mod fields;
mod mount;
mod net;
mod stat;
mod statm;

pub use cgroup::Cgroup;
pub use fields::Fields;
pub use mount::Mount;
pub use net::listening_sockets;
pub use stat::ProcessStat;
pub use statm::Statm;

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, Read},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

/// Reads a file of the kernel. U+FFFD replaces invalid UTF-8.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    // Such a file has no size, so `fs::read` would read it in many small pieces.
    let mut bytes = Vec::with_capacity(4096);
    File::open(path)?.take(u64::MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The IDs of the processes that this one can see.
pub fn pids() -> impl Iterator<Item = i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// The ID of the process or thread that was created last.
pub fn newest_pid() -> Option<i32> {
    read_text("/proc/loadavg").ok()?.split_whitespace().last()?.parse().ok()
}

/// The seconds since the boot.
pub fn uptime_seconds() -> Option<f64> {
    read_text("/proc/uptime").ok()?.split(' ').next()?.parse().ok()
}

/// The value of a sysctl such as `kernel/pid_max`.
pub fn sysctl(name: &str) -> Option<String> {
    Some(read_text(format!("/proc/sys/{name}")).ok()?.trim().to_owned())
}

/// The name of a process's command, which the kernel cuts to 15 bytes.
pub fn command_name(pid: i32) -> Option<String> {
    Some(read_text(format!("/proc/{pid}/comm")).ok()?.trim_end().to_owned())
}

/// The NUL-terminated strings in a process's `file`, which is `cmdline` or `environ`.
pub fn words(pid: i32, file: &str) -> io::Result<Vec<OsString>> {
    let bytes = fs::read(format!("/proc/{pid}/{file}"))?;
    let words = bytes.split_inclusive(|byte| *byte == 0).map(|word| word.strip_suffix(&[0]).unwrap_or(word));
    Ok(words.map(|word| OsStr::from_bytes(word).into()).collect())
}

/// The links to the open files of a process.
pub fn descriptors(pid: i32) -> io::Result<impl Iterator<Item = PathBuf>> {
    Ok(fs::read_dir(format!("/proc/{pid}/fd"))?.flatten().map(|entry| entry.path()))
}
