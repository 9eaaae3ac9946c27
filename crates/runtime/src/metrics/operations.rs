//! Request latencies by operation. Each request is counted once, under its operation. The reader adds up the
//! totals for reads and for writes.

use super::{
    atomics::Counter,
    histogram::{Histogram, Reading},
};
use zkfast_wire::OpCode;

/// The groups of operations that have their own metrics: first the reads, then the writes.
pub const OPERATIONS: [&str; 10] =
    ["get", "exists", "children", "ping", "other_read", "create", "set", "delete", "multi", "other_write"];

/// How many of [`OPERATIONS`] are reads.
pub(crate) const READS: usize = 5;

/// The index of the operation's group in [`OPERATIONS`].
#[inline]
const fn group(op: OpCode) -> u8 {
    match op {
        OpCode::GetData => 0,
        OpCode::Exists => 1,
        OpCode::GetChildren | OpCode::GetChildren2 => 2,
        OpCode::Ping => 3,
        OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => 5,
        OpCode::SetData => 6,
        OpCode::Delete => 7,
        OpCode::Multi => 8,
        _ if op.is_write() => 9,
        _ => 4,
    }
}

/// The index in [`OpCode::ALL`] for the low byte of each opcode. A table avoids a jump, which the CPU would
/// mispredict for mixed operations.
const POSITIONS: [u8; 256] = {
    let (mut positions, mut index) = ([0; 256], 0);
    while index < OpCode::ALL.len() {
        positions[OpCode::ALL[index] as u8 as usize] = index as u8;
        index += 1;
    }
    positions
};

/// The operation's index in [`OpCode::ALL`].
#[inline]
pub const fn position(op: OpCode) -> usize {
    POSITIONS[op as u8 as usize] as usize
}

/// Nanoseconds from reading a request to writing its reply. One thread records them, and any may read.
#[derive(Debug, Default)]
pub struct OperationLatencies {
    /// One for each operation code, so that `op_count_*` needs no second counter for a request.
    timed: [Histogram; OpCode::ALL.len()],
    /// Failed writes, by [`group`]. Apache's `FinalRequestProcessor` leaves them out of `op_count_*`.
    failed: [Histogram; OPERATIONS.len()],
    /// Requests that are counted without a latency.
    untimed: [Counter; OpCode::ALL.len()],
}

impl OperationLatencies {
    #[inline]
    pub fn record(&self, op: OpCode, latency_ns: u64) {
        self.timed[position(op)].record(latency_ns);
    }

    #[inline]
    pub fn record_failed(&self, op: OpCode, latency_ns: u64) {
        self.failed[usize::from(group(op))].record(latency_ns);
    }

    #[inline]
    pub fn record_untimed(&self, op: OpCode) {
        self.untimed[position(op)].increment();
    }

    /// The requests so far without failed writes, by [`position`].
    pub fn counts(&self) -> impl Iterator<Item = u64> {
        self.timed.iter().zip(&self.untimed).map(|(timed, untimed)| timed.read().count() + untimed.get())
    }

    /// The latencies so far, in the order of [`OPERATIONS`].
    pub fn read(&self) -> impl Iterator<Item = Reading> {
        let mut readings = self.failed.each_ref().map(Histogram::read);
        for (op, timed) in OpCode::ALL.iter().zip(&self.timed) {
            readings[usize::from(group(*op))].add(&timed.read());
        }
        readings.into_iter()
    }

    pub(crate) fn reset_extremes(&self) {
        self.timed.iter().chain(&self.failed).for_each(Histogram::reset_extremes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: two operations share a low byte, or a write counts as a read.
    #[test]
    fn each_operation_counts_once_as_read_or_write() {
        for op in OpCode::ALL {
            let latencies = OperationLatencies::default();
            latencies.record(*op, 1);
            let found = latencies.read().position(|reading| reading.count() == 1).expect("counted");
            assert_eq!((found, found >= READS), (group(*op).into(), op.is_write()), "{op:?}");
        }
    }
}
