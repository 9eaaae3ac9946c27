//! The log's current activity, which another thread can read while the pipeline hangs. Only the pipeline
//! writes it, so plain loads and stores suffice.

use super::segment::log_name;
use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed},
    },
    time::Instant,
};
use zkfast_wire::Zxid;

/// Written by the pipeline when a file begins, and when a write starts and ends; read by any thread.
#[derive(Debug, Default)]
pub struct LogGauges {
    /// The start of the first write, from which times count.
    origin: OnceLock<Instant>,
    /// The first transaction of the file in use, 0 before there is one.
    first: AtomicI64,
    reserved_bytes: AtomicU64,
    written_bytes: AtomicU64,
    durable: AtomicI64,
    /// Bytes of the write under way, 0 if there is none.
    flight_bytes: AtomicU64,
    /// When that write began, in nanoseconds since `origin`.
    flight_ns: AtomicU64,
    lacks_space: AtomicBool,
}

impl LogGauges {
    /// Records the start of a new file with `reserved_bytes` of preallocated space.
    pub(crate) fn begin_file(&self, first: Zxid, reserved_bytes: u64) {
        self.first.store(first.0, Relaxed);
        self.reserved_bytes.store(reserved_bytes, Relaxed);
    }

    /// Records the start of a write of `bytes`, whose records end at the file offset `end`.
    pub(crate) fn begin_write(&self, started: Instant, bytes: usize, end: u64) {
        let since = started.saturating_duration_since(*self.origin.get_or_init(|| started));
        self.flight_ns.store(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX), Relaxed);
        self.written_bytes.store(end, Relaxed);
        self.flight_bytes.store(bytes as u64, Relaxed);
    }

    /// Records that the write failed for lack of disk space and will be retried.
    pub(crate) fn note_no_space(&self) {
        self.lacks_space.store(true, Relaxed);
    }

    /// No write is under way.
    #[inline]
    pub(crate) fn end_write(&self) {
        self.flight_bytes.store(0, Relaxed);
        self.lacks_space.store(false, Relaxed);
    }

    /// Everything through `zxid` is durable.
    #[inline]
    pub(crate) fn note_durable(&self, zxid: Zxid) {
        self.durable.store(zxid.0, Relaxed);
    }

    /// Describes the current file and the write in flight, for the operator.
    pub fn describe(&self) -> String {
        const MEBIBYTE: f64 = (1 << 20) as f64;
        let file = match self.first.load(Relaxed) {
            0 => "nothing was written yet".to_owned(),
            first => format!(
                "{} has {:.1} of {:.1} MiB, durable through {}",
                log_name(Zxid(first)),
                self.written_bytes.load(Relaxed) as f64 / MEBIBYTE,
                self.reserved_bytes.load(Relaxed) as f64 / MEBIBYTE,
                Zxid(self.durable.load(Relaxed)),
            ),
        };
        let bytes = self.flight_bytes.load(Relaxed);
        if bytes == 0 {
            return format!("{file}; no write under way");
        }
        let now_ns = self.origin.get().map_or(0, |origin| origin.elapsed().as_nanos() as u64);
        let ms = now_ns.saturating_sub(self.flight_ns.load(Relaxed)) / 1_000_000;
        let why = if self.lacks_space.load(Relaxed) { ", for the disk is full" } else { "" };
        format!("{file}; a write of {bytes} bytes has been under way for {ms} ms{why}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: the disk hangs, but the description shows no write in flight.
    #[test]
    fn write_is_reported_while_in_progress() {
        let gauges = LogGauges::default();
        assert_eq!(gauges.describe(), "nothing was written yet; no write under way");
        gauges.begin_file(Zxid(0x1_0000_0001), 4 << 20);
        gauges.begin_write(Instant::now(), 8192, 1 << 20);
        let text = gauges.describe();
        assert!(text.contains("log.100000001 has 1.0 of 4.0 MiB"), "{text}");
        assert!(text.contains("a write of 8192 bytes has been under way for"), "{text}");
        gauges.note_no_space();
        assert!(gauges.describe().ends_with("for the disk is full"));
        gauges.end_write();
        gauges.note_durable(Zxid(0x1_0000_0002));
        let text = gauges.describe();
        assert!(text.contains("durable through") && text.ends_with("no write under way"), "{text}");
    }
}
