//! The measurements of each second of a run, in bounded memory.
//!
//! A histogram takes 250 KB, and its encoding a few KB, so each second is encoded when it ends. Above
//! `ENTRIES_LIMIT` entries, neighbours are merged and each entry covers twice as many seconds. No sample is
//! lost.

use anyhow::anyhow;
use hdrhistogram::{
    Histogram,
    serialization::{Deserializer, Serializer, V2DeflateSerializer},
};
use serde::{Deserialize, Serialize};
use std::time::SystemTime;

/// Entries of a timeline: two hours of seconds, some 20 MB.
pub(crate) const ENTRIES_LIMIT: usize = 7_200;

/// One second of the whole run.
#[derive(Clone, Debug)]
pub struct Second {
    /// The number of the second, from the start of the warm-up.
    pub index: u64,
    /// The response times of the requests that succeeded or failed in this second.
    pub response: Histogram<u64>,
    /// The successful requests.
    pub succeeded: u64,
    /// The failed requests.
    pub failed: u64,
    /// In flight at its end.
    pub in_flight: u64,
    /// Whether it belongs to the warm-up.
    pub warmup: bool,
}

/// One second of the run, or several that were merged. `Times` is the form of its response times. A timeline
/// has them in HdrHistogram's format V2, deflated, and a report has their percentiles.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry<Times = Vec<u8>> {
    /// The number of its first second, from the start of the warm-up.
    pub second: u64,
    /// The number of seconds that it covers.
    #[serde(default = "one")]
    pub width: u64,
    /// Whether it belongs to the warm-up.
    pub warmup: bool,
    /// Answered successfully.
    pub succeeded: u64,
    /// Answered with an error, or not at all.
    pub failed: u64,
    /// In flight at its end.
    pub in_flight: u64,
    /// The response times of the requests that succeeded or failed.
    pub response_ns: Times,
}

fn one() -> u64 {
    1
}

impl<Times> Entry<Times> {
    /// Whether a request has ended in it. Otherwise it has no response times.
    pub(crate) fn has_requests(&self) -> bool {
        self.succeeded + self.failed > 0
    }
}

impl Entry {
    /// Decodes the response times, which are in nanoseconds.
    pub fn response(&self) -> anyhow::Result<Histogram<u64>> {
        Deserializer::new()
            .deserialize(&mut self.response_ns.as_slice())
            .map_err(|error| anyhow!("a histogram does not decode: {error:?}"))
    }
}

/// The entries of a run, oldest first.
#[derive(Clone, Debug)]
pub struct Timeline {
    /// When the load began.
    pub(crate) began: SystemTime,
    entries: Vec<Entry>,
    limit: usize,
    width: u64,
    /// The first second after the warm-up. Merged entries are aligned with it, so that none mixes warm-up and
    /// measurement.
    first_counted: u64,
}

impl Default for Timeline {
    fn default() -> Self {
        Self::new(0)
    }
}

impl Timeline {
    /// An empty timeline that begins now. `first_counted` is the first second after the warm-up.
    pub fn new(first_counted: u64) -> Self {
        Self { began: SystemTime::now(), entries: Vec::new(), limit: ENTRIES_LIMIT, width: 1, first_counted }
    }

    /// The entries so far.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Adds the next second.
    pub fn push(&mut self, second: &Second) -> anyhow::Result<()> {
        let entry = Entry {
            second: second.index,
            width: 1,
            warmup: second.warmup,
            succeeded: second.succeeded,
            failed: second.failed,
            in_flight: second.in_flight,
            response_ns: encode(&second.response)?,
        };
        self.append(entry)?;
        while self.entries.len() > self.limit {
            self.width *= 2;
            for entry in std::mem::take(&mut self.entries) {
                self.append(entry)?;
            }
        }
        Ok(())
    }

    /// Appends an entry, or merges it into the last one if both fall into the same interval of `width`
    /// seconds.
    fn append(&mut self, entry: Entry) -> anyhow::Result<()> {
        let interval_of = |entry: &Entry| {
            let from = if entry.warmup { 0 } else { self.first_counted };
            (entry.warmup, entry.second.saturating_sub(from) / self.width)
        };
        match self.entries.last_mut() {
            Some(last) if interval_of(last) == interval_of(&entry) => {
                let mut response = last.response()?;
                response.add(&entry.response()?).map_err(|error| anyhow!("{error:?}"))?;
                last.response_ns = encode(&response)?;
                last.width = entry.second + entry.width - last.second;
                last.succeeded += entry.succeeded;
                last.failed += entry.failed;
                last.in_flight = entry.in_flight;
            }
            _ => self.entries.push(entry),
        }
        Ok(())
    }
}

fn encode(histogram: &Histogram<u64>) -> anyhow::Result<Vec<u8>> {
    let mut out = Vec::new();
    V2DeflateSerializer::new()
        .serialize(histogram, &mut out)
        .map_err(|error| anyhow!("a histogram cannot be encoded: {error:?}"))?;
    out.shrink_to_fit();
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::record::histogram;

    fn counted(timeline: &Timeline) -> Histogram<u64> {
        let mut all = histogram();
        for entry in timeline.entries().iter().filter(|entry| !entry.warmup) {
            all.add(entry.response().unwrap()).unwrap();
        }
        all
    }

    fn second(index: u64, warmup: bool, random: &mut fastrand::Rng) -> Second {
        let mut response = histogram();
        (0..50).for_each(|_| response.saturating_record(random.u64(100_000..50_000_000)));
        Second { index, response, succeeded: 50, failed: index % 3, in_flight: index, warmup }
    }

    /// Danger: hours of seconds fill the memory, or a run loses answers when they are put together.
    #[test]
    fn a_long_run_has_fewer_entries_and_all_its_answers() {
        let mut random = fastrand::Rng::with_seed(5);
        let mut timeline = Timeline { limit: 16, ..Timeline::new(3) };
        let mut total = histogram();
        for index in 0..203 {
            let second = second(index, index < 3, &mut random);
            if index >= 3 {
                total.add(&second.response).unwrap();
            }
            timeline.push(&second).unwrap();
            assert!(timeline.entries().len() <= 16, "{}", timeline.entries().len());
        }
        assert_eq!(counted(&timeline), total, "nothing is lost, to the last digit");
        let entries = timeline.entries();
        assert_eq!(entries.iter().map(|entry| entry.width).sum::<u64>(), 203);
        assert_eq!(
            entries.iter().map(|entry| entry.failed).sum::<u64>(),
            (0..203).map(|i| i % 3).sum::<u64>()
        );
        assert_eq!(entries.last().unwrap().in_flight, 202, "at the end");
        assert!(entries.windows(2).all(|pair| pair[0].second + pair[0].width == pair[1].second));
        assert_eq!(entries.iter().filter(|entry| entry.warmup).map(|entry| entry.width).sum::<u64>(), 3);
        assert_eq!(entries.iter().find(|entry| !entry.warmup).unwrap().second, 3, "the warm-up stays apart");
    }

    /// A busy second takes only a few KB.
    #[test]
    fn an_entry_is_small() {
        let mut random = fastrand::Rng::with_seed(6);
        let mut response = histogram();
        for _ in 0..50_000 {
            response.saturating_record((200_000.0 * (1.0 - random.f64()).powf(-0.7)) as u64);
        }
        let mut timeline = Timeline::new(0);
        timeline
            .push(&Second {
                index: 0,
                response: response.clone(),
                succeeded: 0,
                failed: 0,
                in_flight: 0,
                warmup: false,
            })
            .unwrap();
        let entry = &timeline.entries()[0];
        assert!(entry.response_ns.len() < 6_000, "{} bytes", entry.response_ns.len());
        assert_eq!(entry.response().unwrap(), response);
    }
}
