//! Estimates the busiest paths and sessions from a random sample, because counting every request would cost
//! too much. A *pick* is a sampled request.
//!
//! An unsampled request costs one decrement. The intervals are random, so that a cyclic workload is not always sampled at the
//! same point of its cycle.

use super::mutex::locked;
use std::{
    collections::{HashMap, VecDeque},
    net::SocketAddr,
    sync::{
        Mutex,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use zkfast_wire::{Decoder, OpCode, SessionId, request::MultiHeader};

/// One in this many requests is picked, on average. A pick costs up to 1 µs, as much as a whole read.
pub const ONE_IN: u32 = 256;
/// Samples kept per core: enough to estimate a fraction of 10 % to within 1 percentage point.
const PICKS_MAX: usize = 1024;
/// Longer paths are truncated.
const PATH_BYTES_MAX: usize = 256;
/// Older picks do not count.
const WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of paths, and of sessions, that are reported.
const NAMED_MAX: usize = 10;
/// Subtrees are counted down to this depth.
const DEPTH_MAX: usize = 16;

/// Picks one in [`ONE_IN`] requests. It holds the number of requests to skip, and is used by one thread.
#[derive(Debug)]
pub struct Picker(AtomicU32);

impl Default for Picker {
    fn default() -> Self {
        Self(AtomicU32::new(random_gap()))
    }
}

#[cold]
fn random_gap() -> u32 {
    fastrand::u32(..2 * ONE_IN - 1)
}

impl Picker {
    /// Whether the current request is picked.
    #[inline]
    pub fn picks(&self) -> bool {
        let left = self.0.load(Relaxed).checked_sub(1);
        self.0.store(left.unwrap_or_else(random_gap), Relaxed);
        left.is_none()
    }
}

#[derive(Clone, Debug)]
struct PickedRequest {
    at: Instant,
    session: (SessionId, SocketAddr),
    is_write: bool,
    /// Empty if the request has no path.
    path: String,
}

/// The requests that one core picked last, oldest first.
#[derive(Debug, Default)]
pub struct PickedRequests(Mutex<VecDeque<PickedRequest>>);

impl PickedRequests {
    /// Records a request with the path in its `body`, or the first path of a multi. Never waits: the request
    /// is dropped if another thread holds the lock.
    #[cold]
    pub fn keep(&self, session: SessionId, peer: SocketAddr, op: Option<OpCode>, body: &[u8]) {
        // Credentials must not be mistaken for a path.
        let Some(op) = op.filter(|op| !matches!(op, OpCode::Auth | OpCode::Sasl)) else { return };
        let Ok(mut picks) = self.0.try_lock() else { return };
        let oldest = if picks.len() == PICKS_MAX { picks.pop_front() } else { None };
        let mut path = oldest.map(|pick| pick.path).unwrap_or_default();
        path.clear();
        let mut decoder = Decoder::new(body);
        if matches!(op, OpCode::Multi | OpCode::MultiRead) {
            // A truncated multi yields no path.
            let _ = MultiHeader::decode(&mut decoder);
        }
        if let Ok(Some(bytes @ [b'/', ..])) = decoder.buffer("path") {
            path.push_str(&String::from_utf8_lossy(&bytes[..bytes.len().min(PATH_BYTES_MAX)]));
        }
        picks.push_back(PickedRequest {
            at: Instant::now(),
            session: (session, peer),
            is_write: op.is_write(),
            path,
        });
    }
}

/// The sampled sessions and paths, each with its estimated reads and writes a second.
#[derive(Debug)]
pub struct Busiest {
    pub paths: Vec<(String, [f64; 2])>,
    /// By session and the address of its connection.
    pub sessions: Vec<((SessionId, SocketAddr), [f64; 2])>,
}

impl Busiest {
    /// The ten busiest paths and sessions, the busiest first.
    pub fn first_ten(self) -> Self {
        Self { paths: busiest(self.paths), sessions: busiest(self.sessions) }
    }

    /// The busiest parents, each with the requests for all znodes below it. A parent is left out if one
    /// child's subtree has over 75 % of its load.
    pub fn subtrees(&self) -> Vec<(String, [f64; 2])> {
        let (mut below, mut by_child) = (HashMap::<&str, [f64; 2]>::new(), HashMap::<_, f64>::new());
        for (path, [reads, writes]) in &self.paths {
            for (end, _) in path.match_indices('/').take(DEPTH_MAX) {
                let parent = &path[..end.max(1)];
                let sum = below.entry(parent).or_default();
                *sum = [sum[0] + reads, sum[1] + writes];
                *by_child.entry((parent, path[end + 1..].split('/').next())).or_default() += reads + writes;
            }
        }
        for ((parent, _), rate) in by_child {
            if below.get(parent).is_some_and(|[reads, writes]| rate > 0.75 * (reads + writes)) {
                below.remove(parent);
            }
        }
        busiest(below.into_iter().map(|(parent, rates)| (parent.to_owned(), rates)).collect())
    }

    /// Covers the minute before `now`, or the time since the server `started`, or as far back as a busy core's
    /// samples reach.
    pub fn of<'a>(cores: impl Iterator<Item = &'a PickedRequests>, started: Instant, now: Instant) -> Self {
        let (mut paths, mut sessions) = (HashMap::new(), HashMap::new());
        for core in cores {
            let picks = locked(&core.0).clone();
            let begin = if picks.len() == PICKS_MAX { picks[0].at } else { started };
            let window = now.duration_since(begin).clamp(Duration::from_millis(1), WINDOW);
            let rate = f64::from(ONE_IN) / window.as_secs_f64();
            for pick in picks.into_iter().filter(|pick| now.duration_since(pick.at) <= WINDOW) {
                let direction = usize::from(pick.is_write);
                sessions.entry(pick.session).or_insert([0.0; 2])[direction] += rate;
                if !pick.path.is_empty() {
                    paths.entry(pick.path).or_insert([0.0; 2])[direction] += rate;
                }
            }
        }
        Self { paths: Vec::from_iter(paths), sessions: Vec::from_iter(sessions) }
    }
}

/// The [`NAMED_MAX`] entries with the highest total rates, the highest first.
fn busiest<K>(mut rates: Vec<(K, [f64; 2])>) -> Vec<(K, [f64; 2])> {
    rates.sort_by(|(_, one), (_, other)| (other[0] + other[1]).total_cmp(&(one[0] + one[1])));
    rates.truncate(NAMED_MAX);
    rates
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: load that is spread over many znodes is hidden by a few znodes with less.
    #[test]
    fn spread_load_is_reported_for_its_subtree() {
        let jobs = (0..800).map(|job| (format!("/app/jobs/{job}/state"), [1.0, 0.0]));
        let config = (0..20).map(|key| (format!("/config/{key}"), [9.0, 1.0]));
        let subtrees = Busiest { paths: jobs.chain(config).collect(), sessions: Vec::new() }.subtrees();
        assert_eq!(subtrees, [("/app/jobs".to_owned(), [800.0, 0.0]), ("/config".to_owned(), [180.0, 20.0])]);
    }

    /// Danger: only the reads are sampled from a client that alternates between reads and writes.
    #[test]
    fn sampling_is_unbiased_for_cyclic_load() {
        fastrand::seed(7);
        let picker = Picker::default();
        let mut picked = [0; 4];
        (0..4000 * ONE_IN as usize).filter(|_| picker.picks()).for_each(|index| picked[index % 4] += 1);
        assert!(picked.iter().all(|count| (850..1150).contains(count)), "{picked:?}");
    }

    /// Danger: memory grows with the paths, a SASL token is shown as a path, or an hour-old load is reported.
    #[test]
    fn samples_are_bounded_and_expire() {
        let (started, picks) = (Instant::now(), PickedRequests::default());
        let mut body = Vec::new();
        zkfast_wire::jute::put_text(&mut body, &"/a".repeat(1000));
        let keep = |op| picks.keep(SessionId(1), ([127, 0, 0, 1], 1).into(), Some(op), &body);
        let after = |seconds| {
            Busiest::of([&picks].into_iter(), started, started + Duration::from_secs(seconds))
                .first_ten()
                .paths
        };
        [OpCode::GetData, OpCode::GetData, OpCode::SetData, OpCode::Sasl].into_iter().for_each(keep);
        assert_eq!(after(32), [("/a".repeat(128), [16.0, 8.0])]);
        assert_eq!(after(3600), []);
        (0..3 * PICKS_MAX).for_each(|_| keep(OpCode::Exists));
        assert_eq!(picks.0.lock().expect("not poisoned").len(), PICKS_MAX);
    }
}
