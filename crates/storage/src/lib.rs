//! zkfast's files: the transaction log (`txnlog`), snapshots, epoch files and backups, and the recovery from them.
//! Nothing is reported durable before its bytes and the name of its file are. A failed write is never retried, unless
//! the disk was full. zkfast reads Apache ZooKeeper's files, and Apache reads zkfast's. The log is appended to on the
//! pipeline core; all else runs on helper threads, before serving, or in the tools.
#![doc(hidden)]
#![deny(unsafe_code)]

pub mod backup_file;
mod compat;
pub mod compression;
pub mod cut_off;
pub mod data_dirs;
pub mod device;
pub mod disk;
pub mod diverged;
pub mod epochs;
pub mod failure;
pub mod gauges;
pub mod helper_files;
pub mod history;
pub mod lock;
mod log_batches;
mod log_config;
mod log_cursor;
mod log_index;
pub mod log_repair;
pub mod log_scan;
#[allow(unsafe_code)]
pub mod map;
pub mod member_lines;
pub mod member_state;
pub mod misnamed;
pub mod origin;
mod paced_removal;
pub mod preparer;
pub mod proven;
pub mod purge;
mod read_ahead;
pub mod rebuild;
pub mod records;
pub mod recovery;
pub mod replay;
pub mod restore;
#[allow(unsafe_code)]
#[doc(hidden)]
pub mod ring;
pub mod segment;
#[doc(hidden)]
pub mod session_log;
mod small_file;
pub mod snapshot;
pub mod snapshot_scan;
pub mod tail;
pub mod txnlog;
pub mod upkeep;
mod watched;
pub mod window;
mod writer;

pub use compat::ReleasedRing;
pub use data_dirs::DataDirs;
pub use device::{DueWrite, LogDevice};
pub use failure::{LogError, LogFailure};
pub use gauges::LogGauges;
pub use log_config::LogConfig;
pub use txnlog::{Flushed, Overlap, Reserve, TxnLog};
