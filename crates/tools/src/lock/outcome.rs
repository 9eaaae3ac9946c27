//! The exit codes and messages of `zkfast lock`. The codes from 124 on are those of timeout(1).

use rustix::process::WaitStatus;
use std::io::{self, Write};
use zkfast_host::text::printable;

pub(super) const LOST: u8 = 123;
pub(super) const FAILED: u8 = 125;
pub(super) const CANNOT_RUN: u8 = 126;
pub(super) const NOT_FOUND: u8 = 127;

pub(super) fn code_of_signal(number: i32) -> u8 {
    u8::try_from(128 + number).unwrap_or(FAILED)
}

pub(super) fn code_of_status(status: WaitStatus) -> u8 {
    let code = status.exit_status().and_then(|code| u8::try_from(code).ok());
    code.or(status.terminating_signal().map(code_of_signal)).unwrap_or(FAILED)
}

/// Prints a line on stderr, which may be closed. A full pipe blocks the caller.
pub(super) fn report(message: impl AsRef<str>) {
    let line = format!("zkfast: {}\n", printable(message.as_ref()));
    let _ = io::stderr().write_all(line.as_bytes());
}
