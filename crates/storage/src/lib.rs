//! zkfast's files: the transaction log (`txnlog`), snapshots, epoch files and backups, and the recovery from
//! them.
//!
//! Data is reported durable only when its bytes and its file's name are durable. A failed write is never
//! retried, unless the disk was full. zkfast reads Apache ZooKeeper's files, and Apache reads zkfast's. The
//! pipeline appends to the log. Everything else runs on helper threads, at startup, or in the tools.
#![deny(unsafe_code)]

mod backup;
pub mod data_dirs;
pub mod device;
mod log;
mod markers;
pub mod private;
mod read_ahead;
pub mod recovery;
mod retention;
pub mod session_log;
pub mod snapshot;

pub use data_dirs::DataDirs;
pub use device::space::Space;
pub use device::{DueWrite, LogDevice};
pub use log::failure::{LogError, LogFailure};
pub use log::gauges::LogGauges;
pub use log::log_config::LogConfig;
pub use log::txnlog::{Flushed, Reserve, TxnLog};

// Other crates use these modules without their folders.
pub use backup::{backup_file, restore};
pub use device::{disk, map, ring};
pub use log::{failure, history, log_scan, preparer, records, segment, tail, txnlog, window};
pub use markers::{
    diverged, epochs, helper_files, lock, member_lines, member_mark, member_state, needed_log, origin, proven,
};
pub use recovery::{cut_off, log_repair, misnamed, rebuild, replay, upkeep};
pub use retention::{only_copies::OnlyCopies, purge};
pub use snapshot::{compression, snapshot_scan};
