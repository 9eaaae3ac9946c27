//! The transaction log: its format, its append side and its readers.

mod batch_lengths;
pub(crate) mod boundary;
pub mod failure;
pub(crate) mod gauges;
pub mod history;
pub(crate) mod log_config;
pub(crate) mod log_cursor;
pub(crate) mod log_index;
pub mod log_scan;
pub mod preparer;
pub mod records;
pub mod segment;
pub mod tail;
pub mod txnlog;
mod unused;
pub mod window;
