//! Rates and latencies of the last minutes, for the charts: a sample every two seconds, even with no console open, so that a
//! console opened during an incident shows how it began.

use crate::metrics::{
    histogram::Reading,
    mutex::locked,
    snapshot::{StatusSnapshot, Totals},
};
use serde_json::{Value, json};
use std::{
    collections::VecDeque,
    sync::Mutex,
    time::{Duration, Instant},
};

/// How far two samples are apart.
pub const SAMPLE_EVERY: Duration = Duration::from_secs(2);

/// Ten minutes.
const SAMPLES_MAX: usize = 300;

/// The activity between two samples.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Sample {
    /// Reads answered, a second.
    pub reads: f64,
    /// Writes answered, a second.
    pub writes: f64,
    /// The p99 of reads, microseconds; `None` if there was none.
    pub read_us: Option<u64>,
    /// The same of writes.
    pub write_us: Option<u64>,
    /// The same of flushes of the log.
    pub flush_us: Option<u64>,
    /// Requests in the server at its end.
    pub outstanding: u64,
}

/// The last samples, oldest first.
#[derive(Debug, Default)]
pub struct Recording(Mutex<Recorder>);

#[derive(Debug, Default)]
struct Recorder {
    samples: VecDeque<(Instant, Sample)>,
    last: Option<(Instant, Totals)>,
}

impl Recording {
    /// Adds a sample. `totals` are of the whole run, whatever `srst` says.
    pub fn note(&self, now: Instant, totals: Totals, status: &StatusSnapshot) {
        let mut recorder = locked(&self.0);
        if let Some((then, before)) = &recorder.last {
            let between = totals.since(before);
            let seconds = now.duration_since(*then).as_secs_f64().max(0.001);
            let us = |reading: &Reading| (reading.count() > 0).then(|| reading.quantile(0.99) / 1000);
            let sample = Sample {
                reads: between.read_latency.count() as f64 / seconds,
                writes: between.update_latency.count() as f64 / seconds,
                read_us: us(&between.read_latency),
                write_us: us(&between.update_latency),
                flush_us: us(&between.flush_latency),
                outstanding: status.outstanding,
            };
            if recorder.samples.len() == SAMPLES_MAX {
                recorder.samples.pop_front();
            }
            recorder.samples.push_back((now, sample));
        }
        recorder.last = Some((now, totals));
    }

    /// All of them as the page wants them, and the newest.
    pub fn read(&self) -> (Value, Sample) {
        let recorder = locked(&self.0);
        let column = |value: fn(&Sample) -> Value| {
            recorder.samples.iter().map(|(_, sample)| value(sample)).collect::<Value>()
        };
        let told = json!({
            "every_ms": SAMPLE_EVERY.as_millis() as u64,
            "age_ms": recorder.samples.iter().map(|(at, _)| at.elapsed().as_millis() as u64).collect::<Value>(),
            "reads": column(|sample| (sample.reads.round() as u64).into()),
            "writes": column(|sample| (sample.writes.round() as u64).into()),
            "read_us": column(|sample| sample.read_us.into()),
            "write_us": column(|sample| sample.write_us.into()),
            "flush_us": column(|sample| sample.flush_us.into()),
            "outstanding": column(|sample| sample.outstanding.into()),
        });
        (told, recorder.samples.back().map(|(_, sample)| *sample).unwrap_or_default())
    }
}
