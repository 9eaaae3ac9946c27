//! Reads the text that people write: files with a byte-order mark, and durations such as `30m`. The server,
//! the tools and loadgen share it, so it has no dependencies.
#![forbid(unsafe_code)]

pub mod duration;
pub mod encoding;
