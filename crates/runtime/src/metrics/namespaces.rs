//! Counts reads and writes by *namespace*, the first component of a path: Apache's `read_per_namespace` and
//! `write_per_namespace`.
//!
//! Clients choose the names, so only the first [`NAMES_MAX`] names in use get their own counters. All cores
//! share the table of names, which only grows. Each core has its own counters.
//!
//! Looking up a name would add 10 % to a plain read. So a core counts [`EXACT_PER_SECOND`] requests exactly,
//! and estimates the rest of that second from a sample.

use super::{
    atomics::{Counter, Gauge},
    sampling::{ONE_IN, Picker},
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Instant,
};

/// The most namespaces with their own counters. Each adds four series to Prometheus.
const NAMES_MAX: usize = 64;
/// A longer name is counted under [`OTHER`].
const NAME_BYTES_MAX: usize = 100;
/// The name under which all other namespaces are counted.
const OTHER: &str = "_other";
/// Enough slots to keep probe sequences short. The slot of [`OTHER`] follows them.
const SLOTS: usize = 2 * NAMES_MAX;
/// Counting these takes a core about 0.1 ms.
const EXACT_PER_SECOND: u64 = 2000;

/// The number of requests, and their bytes.
pub(super) type NamespaceTraffic = [u64; 2];

/// A hash table of the names, with open addressing.
#[derive(Debug)]
struct NamespaceTable {
    slots: [OnceLock<Box<[u8]>>; SLOTS],
    count: AtomicUsize,
}

impl NamespaceTable {
    /// The slot of `name`. A new name gets a free slot, or that of [`OTHER`] if the table is full.
    fn slot(&self, name: &[u8]) -> usize {
        let mut slot = name.iter().fold(0, |hash, byte| (hash * 31 + usize::from(*byte)) % SLOTS);
        loop {
            match self.slots[slot].get() {
                Some(known) if **known == *name => return slot,
                Some(_) => slot = (slot + 1) % SLOTS,
                None => {
                    let one_more = |count| (count < NAMES_MAX).then_some(count + 1);
                    if self.count.try_update(Relaxed, Relaxed, one_more).is_err() {
                        return SLOTS;
                    }
                    // Another core may have filled the slot meanwhile.
                    if self.slots[slot].set(name.into()).is_err() {
                        self.count.fetch_sub(1, Relaxed);
                    }
                }
            }
        }
    }
}

/// The counters of one core. Only that core may call `weight`, `note_read` and `note_write`.
#[derive(Debug)]
pub struct NamespaceCounters {
    /// How many more requests are counted exactly in this second.
    exact_left: Gauge,
    picker: Picker,
    /// When `exact_left` was last filled, in milliseconds after `started`.
    filled_ms: Gauge,
    started: Instant,
    names: Arc<NamespaceTable>,
    /// By slot: reads and writes, each as requests and bytes.
    counts: [[[Counter; 2]; 2]; SLOTS + 1],
}

impl Default for NamespaceCounters {
    fn default() -> Self {
        let slots = [const { OnceLock::new() }; SLOTS];
        Self::with_names(Arc::new(NamespaceTable { slots, count: AtomicUsize::new(0) }))
    }
}

impl NamespaceCounters {
    fn with_names(names: Arc<NamespaceTable>) -> Self {
        let (exact_left, picker, filled_ms) = <(Gauge, Picker, Gauge)>::default();
        exact_left.set(EXACT_PER_SECOND);
        let counts = std::array::from_fn(|_| Default::default());
        Self { exact_left, picker, filled_ms, started: Instant::now(), names, counts }
    }

    /// Counters for another core, with the same names.
    pub(super) fn sibling(&self) -> Self {
        Self::with_names(Arc::clone(&self.names))
    }

    /// The number of requests that the next request represents, or `None` if it is not to be counted.
    #[inline]
    pub fn sample_weight(&self) -> Option<u64> {
        (self.exact_left.get() > 0 || self.picker.picks())
            .then(|| self.take_weight(|| self.started.elapsed().as_millis() as u64))
    }

    #[cold]
    fn take_weight(&self, now_ms: impl FnOnce() -> u64) -> u64 {
        let left = self.exact_left.get();
        self.exact_left.set(left.saturating_sub(1));
        // The clock is read only when `exact_left` is used up. That is refilled at most once a second.
        if let Some(now_ms) = (left <= 1).then(now_ms).filter(|now_ms| *now_ms >= self.filled_ms.get() + 1000)
        {
            self.filled_ms.set(now_ms);
            self.exact_left.set(EXACT_PER_SECOND);
        }
        if left > 0 { 1 } else { ONE_IN.into() }
    }

    /// Counts `weight` reads of the existing node at `path`.
    pub fn note_read(&self, path: &[u8], bytes: usize, weight: u64) {
        self.note(0, path, bytes, weight);
    }

    /// Counts `weight` changes of the node at `path`.
    pub fn note_write(&self, path: &[u8], bytes: usize, weight: u64) {
        self.note(1, path, bytes, weight);
    }

    /// `direction` is 0 for a read and 1 for a write.
    fn note(&self, direction: usize, path: &[u8], bytes: usize, weight: u64) {
        // The root is in no namespace.
        let Some(name) = path.split(|byte| *byte == b'/').nth(1).filter(|name| !name.is_empty()) else {
            return;
        };
        let slot = if name.len() <= NAME_BYTES_MAX { self.names.slot(name) } else { SLOTS };
        let [requests, sum] = &self.counts[slot][direction];
        requests.add(weight);
        sum.add(weight * bytes as u64);
    }

    /// Adds this core's reads and writes to `all`.
    pub(super) fn add_to(&self, all: &mut BTreeMap<String, [NamespaceTraffic; 2]>) {
        for (slot, directions) in self.counts.iter().enumerate() {
            if directions.iter().all(|[requests, _]| requests.get() == 0) {
                continue;
            }
            let name = match self.names.slots.get(slot).map(OnceLock::get) {
                // Parsers of `mntr` split a line at white space.
                Some(Some(name)) => String::from_utf8_lossy(name).replace(char::is_whitespace, "_"),
                // The name is being added concurrently.
                Some(None) => continue,
                None => OTHER.to_owned(),
            };
            let sums = all.entry(name).or_default().as_flattened_mut();
            sums.iter_mut().zip(directions.as_flattened()).for_each(|(sum, counter)| *sum += counter.get());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn totals(cores: &[NamespaceCounters]) -> BTreeMap<String, [NamespaceTraffic; 2]> {
        let mut all = BTreeMap::new();
        cores.iter().for_each(|core| core.add_to(&mut all));
        all
    }

    /// Danger: names with a common prefix are counted together.
    #[test]
    fn namespace_is_the_first_path_component() {
        let first = NamespaceCounters::default();
        let cores = [first.sibling(), first];
        let mut expected = BTreeMap::<String, [NamespaceTraffic; 2]>::new();
        let names =
            (1..20).flat_map(|length| ["a".repeat(length), "a".repeat(length - 1) + ".", "ü".repeat(length)]);
        for (index, name) in names.enumerate() {
            for below in ["", "/0", "/a/long/way/down"] {
                let path = format!("/{name}{below}");
                cores[0].note_read(path.as_bytes(), index, 1);
                cores[1].note_write(path.as_bytes(), 1, 1);
            }
            expected.insert(name, [[3, 3 * index as u64], [3, 3]]);
        }
        ["", "/"].into_iter().for_each(|root| cores[0].note_read(root.as_bytes(), 1, 1));
        assert_eq!(totals(&cores), expected);
    }

    /// Danger: a lightly loaded server only estimates, or a busy one is inaccurate or pays for each request.
    #[test]
    fn counts_are_exact_until_a_core_is_busy() {
        fastrand::seed(7);
        let weights = |per_second: u64| {
            let core = NamespaceCounters::default();
            let counted = (0..10 * per_second).filter(|_| core.exact_left.get() > 0 || core.picker.picks());
            counted.map(|index| core.take_weight(|| index * 1000 / per_second)).collect::<Vec<_>>()
        };
        assert_eq!(weights(1900), [1; 19_000]);
        let busy = weights(200_000);
        assert!(busy.len() < 30_000 && busy.iter().sum::<u64>().abs_diff(2_000_000) < 50_000);
    }

    /// Danger: a client that creates a million nodes below the root creates as many series.
    #[test]
    fn names_are_bounded_and_nothing_is_lost() {
        let cores = [NamespaceCounters::default()];
        cores[0].note_write(format!("/{}", "x".repeat(NAME_BYTES_MAX + 1)).as_bytes(), 1, 1);
        (0..10_000).for_each(|index| cores[0].note_write(format!("/lock {index:010}").as_bytes(), 1, 1));
        let all = totals(&cores);
        assert_eq!((all.len(), all["lock_0000000000"][1]), (NAMES_MAX + 1, [1, 1]));
        assert_eq!(all[OTHER][1][0] as usize, 10_001 - NAMES_MAX);
    }
}
