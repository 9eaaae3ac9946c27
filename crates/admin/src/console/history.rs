//! Rates, latencies, and the reasons for pauses and disconnects in the last minutes. A sample is taken every
//! two seconds, even with no console open, so that a console opened during an incident shows how it began.

use crate::metrics::{
    histogram::Reading,
    snapshot::{StatusSnapshot, Totals},
};
use serde::Serialize;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

/// The interval between two samples.
pub(crate) const SAMPLE_EVERY: Duration = Duration::from_secs(2);

/// Ten minutes.
const SAMPLES_MAX: usize = 300;

/// The activity between two samples.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Sample {
    /// Reads per second.
    pub(crate) reads: f64,
    /// Writes per second.
    pub(crate) writes: f64,
    /// The p99 of reads, microseconds; `None` if there was none.
    pub(crate) read_us: Option<u64>,
    /// The p99 of writes, microseconds.
    pub(crate) write_us: Option<u64>,
    /// The p99 of log flushes, microseconds.
    pub(crate) flush_us: Option<u64>,
    /// The outstanding requests at the time of the sample.
    pub(crate) outstanding: u64,
}

/// The `Samples` of `replies.d.ts`. Each column is oldest first.
#[derive(Serialize)]
pub(super) struct SampleColumns {
    every_ms: u64,
    age_ms: Vec<u64>,
    reads: Vec<u64>,
    writes: Vec<u64>,
    read_us: Vec<Option<u64>>,
    write_us: Vec<Option<u64>>,
    flush_us: Vec<Option<u64>>,
    outstanding: Vec<u64>,
    write_pause_ms: Vec<ReasonSum>,
    client_disconnects: Vec<ReasonSum>,
}

#[derive(Serialize)]
struct ReasonSum {
    reason: &'static str,
    sum: u64,
    age_ms: u64,
}

/// The recent growth of a metric whose keys are reasons: the time of a sample, a reason, and its growth.
/// Oldest first.
#[derive(Debug, Default)]
struct RecentReasons(VecDeque<(Instant, &'static str, u64)>);

impl RecentReasons {
    /// Adds the growth of the sample at `now`, and forgets the samples before `oldest`.
    fn note(&mut self, now: Instant, growth: &BTreeMap<&'static str, u64>, oldest: Instant) {
        self.0.drain(..self.0.partition_point(|(at, ..)| *at < oldest));
        let grown = growth.iter().filter(|(_, amount)| **amount > 0);
        self.0.extend(grown.map(|(reason, amount)| (now, *reason, *amount)));
    }

    /// The sum of each reason, and the time since it last grew. The largest sum is first.
    fn rows(&self, now: Instant) -> Vec<ReasonSum> {
        let mut sums = BTreeMap::new();
        for &(at, reason, amount) in &self.0 {
            let row = sums.entry(reason).or_insert(ReasonSum { reason, sum: 0, age_ms: 0 });
            (row.sum, row.age_ms) = (row.sum + amount, now.duration_since(at).as_millis() as u64);
        }
        let mut rows = Vec::from_iter(sums.into_values());
        rows.sort_by_key(|row| Reverse(row.sum));
        rows
    }
}

/// The last samples, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Recording {
    samples: VecDeque<(Instant, Sample)>,
    write_pauses: RecentReasons,
    disconnects: RecentReasons,
    /// The time and the totals of the last sample.
    last: Option<(Instant, Totals)>,
}

impl Recording {
    /// Adds a sample. `totals` count from the server's start, and `srst` does not reset them.
    pub(crate) fn note(&mut self, now: Instant, totals: Totals, status: &StatusSnapshot) {
        if let Some((then, before)) = &self.last {
            let between = totals.since(before);
            let seconds = now.duration_since(*then).as_secs_f64().max(0.001);
            let p99_us = |reading: &Reading| (reading.count() > 0).then(|| reading.quantile(0.99) / 1000);
            let sample = Sample {
                reads: between.read_latency.count() as f64 / seconds,
                writes: between.update_latency.count() as f64 / seconds,
                read_us: p99_us(&between.read_latency),
                write_us: p99_us(&between.update_latency),
                flush_us: p99_us(&between.flush_latency),
                outstanding: status.outstanding,
            };
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples.push_back((now, sample));
            let (oldest, _) = self.samples[0];
            self.write_pauses.note(now, &between.write_pauses, oldest);
            self.disconnects.note(now, &between.disconnects, oldest);
        }
        self.last = Some((now, totals));
    }

    /// All samples, and the newest.
    pub(super) fn read(&self) -> (SampleColumns, Sample) {
        let samples = || self.samples.iter().map(|(_, sample)| sample);
        let columns = SampleColumns {
            every_ms: SAMPLE_EVERY.as_millis() as u64,
            age_ms: self.samples.iter().map(|(at, _)| at.elapsed().as_millis() as u64).collect(),
            reads: samples().map(|sample| sample.reads.round() as u64).collect(),
            writes: samples().map(|sample| sample.writes.round() as u64).collect(),
            read_us: samples().map(|sample| sample.read_us).collect(),
            write_us: samples().map(|sample| sample.write_us).collect(),
            flush_us: samples().map(|sample| sample.flush_us).collect(),
            outstanding: samples().map(|sample| sample.outstanding).collect(),
            write_pause_ms: self.write_pauses.rows(Instant::now()),
            client_disconnects: self.disconnects.rows(Instant::now()),
        };
        (columns, samples().next_back().copied().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Danger: the console shows a pause of last week, or hides the main reason below a rare one.
    #[test]
    fn reasons_are_summed_over_the_kept_samples() {
        let (mut reasons, begun) = (RecentReasons::default(), Instant::now());
        let at = |seconds| begun + Duration::from_secs(seconds);
        reasons.note(at(0), &[("a", 900), ("old", 5)].into(), at(0));
        reasons.note(at(2), &[("a", 1), ("b", 2)].into(), at(0));
        reasons.note(at(4), &[("a", 0), ("b", 3), ("never", 0)].into(), at(2));
        let expected = json!([
            { "reason": "b", "sum": 5, "age_ms": 1000 },
            { "reason": "a", "sum": 1, "age_ms": 3000 },
        ]);
        assert_eq!(json!(reasons.rows(at(5))), expected);
    }
}
