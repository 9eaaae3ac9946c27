//! The keys that choose how the transaction log is written (specific to zkfast) and how snapshots are
//! compressed. `row.rs` explains the syntax of `rows!`.

use super::parse::one_of;
use super::row::{EITHER, rows};

rows! {
    LOG_WRITER: Option<LogWay> = EITHER "txnLogWriter",
        one_of(WRITERS, "none of auto, io_uring, mmap and threads; auto is used instead.");
    COMPRESSION: SnapshotMethod = EITHER "snapshot.compression.method",
        one_of(METHODS, "neither gz nor snappy; snapshots are not compressed.");
}

const WRITERS: &[(&str, Option<LogWay>)] = &[
    ("auto", None),
    ("io_uring", Some(LogWay::Ring)),
    ("mmap", Some(LogWay::Mapped)),
    ("threads", Some(LogWay::Threads)),
];
const METHODS: &[(&str, SnapshotMethod)] =
    &[("", SnapshotMethod::Plain), ("gz", SnapshotMethod::Gzip), ("snappy", SnapshotMethod::Snappy)];

/// The method used to write the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogWay {
    /// Asynchronous writes through io_uring.
    Ring,
    /// Blocking writes on dedicated threads.
    Threads,
    /// Copies into a memory map of the file.
    Mapped,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SnapshotMethod {
    #[default]
    Plain,
    Gzip,
    Snappy,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, JavaFlags};

    /// Danger: a misspelt writer causes no warning, or the obsolete `txnLogWritesInFlight` is rejected.
    #[test]
    fn write_method_is_forced_or_invalid_value_warns() {
        let check = |lines: &str, way, warnings| {
            let text = format!("dataDir=/d\nclientPort=1\n{lines}");
            let cfg = Config::parse(None, text.as_bytes(), &JavaFlags::default(), None).expect("good");
            assert_eq!((cfg.storage.log_way, cfg.warnings.len()), (way, warnings), "{lines}");
        };
        check("", None, 0);
        check("txnLogWriter=auto\ntxnLogWritesInFlight=0", None, 0);
        check("txnLogWriter=IO_URING\ntxnLogWritesInFlight=4", Some(LogWay::Ring), 0);
        check("txnLogWriter=threads", Some(LogWay::Threads), 0);
        check("txnLogWriter=mmap", Some(LogWay::Mapped), 0);
        check("txnLogWriter=aio\ntxnLogWritesInFlight=64", None, 1);
    }
}
