//! Settings for writing the transaction log (specific to zkfast) and snapshots.

use crate::sources::settings::Settings;

/// The largest `txnLogWritesInFlight` of earlier releases.
#[doc(hidden)]
pub const WRITES_IN_FLIGHT_MAX: usize = 8;

/// The method used to write the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogWay {
    /// Asynchronous writes through io_uring.
    Ring,
    /// Blocking writes on dedicated threads.
    Threads,
}

/// The operator's overrides; `None` selects a value that suits the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogWriteKeys {
    /// `txnLogWriter`.
    pub way: Option<LogWay>,
    /// Has no effect: the log has 1 write in flight.
    #[doc(hidden)]
    pub in_flight: Option<usize>,
}

impl LogWriteKeys {
    pub(crate) fn read(set: &mut Settings) -> Self {
        let way = match set.text("txnLogWriter").map(str::to_ascii_lowercase).as_deref() {
            None | Some("auto") => None,
            Some("io_uring") => Some(LogWay::Ring),
            Some("threads") => Some(LogWay::Threads),
            Some(other) => {
                let notice = format!(
                    "txnLogWriter={other} is none of auto, io_uring and threads; auto is used instead."
                );
                set.warnings.push(notice);
                None
            }
        };
        Self { way, in_flight: None }
    }
}

/// `snapshot.compression.method`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SnapshotMethod {
    /// Not compressed.
    #[default]
    Plain,
    /// `gz`
    Gzip,
    /// `snappy`
    Snappy,
}

impl SnapshotMethod {
    pub(crate) fn read(set: &mut Settings) -> Self {
        match set.text("snapshot.compression.method").map(str::to_ascii_lowercase).as_deref() {
            None | Some("") => Self::Plain,
            Some("gz") => Self::Gzip,
            Some("snappy") => Self::Snappy,
            Some(other) => {
                set.warnings.push(format!(
                    "snapshot.compression.method={other} is neither gz nor snappy; snapshots are not compressed."
                ));
                Self::Plain
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{JavaFlags, ZooCfg};

    /// Danger: a misspelt way is passed over in silence, or the obsolete `txnLogWritesInFlight` is rejected.
    #[test]
    fn write_method_is_forced_or_invalid_value_warns() {
        let check = |lines: &str, way, warnings| {
            let text = format!("dataDir=/d\nclientPort=1\n{lines}");
            let cfg = ZooCfg::parse(None, text.as_bytes(), &JavaFlags::default(), None).expect("good");
            assert_eq!(
                (cfg.log_writes, cfg.warnings.len()),
                (LogWriteKeys { way, in_flight: None }, warnings),
                "{lines}"
            );
        };
        check("", None, 0);
        check("txnLogWriter=auto\ntxnLogWritesInFlight=0", None, 0);
        check("txnLogWriter=IO_URING\ntxnLogWritesInFlight=4", Some(LogWay::Ring), 0);
        check("txnLogWriter=threads", Some(LogWay::Threads), 0);
        check("txnLogWriter=aio\ntxnLogWritesInFlight=64", None, 1);
    }
}
