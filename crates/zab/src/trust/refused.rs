//! Leaders that this server refused because their history lacks what it knows to be committed.
//!
//! 1. A, B and C hold 1..9. A and B lose their disks, restart empty, and elect one another.
//! 2. C returns. To follow A or B it would have to truncate 1..9, of which it now has the only copy.
//! 3. So C refuses, and stays out. If it kept voting and dialling, or were elected, it would interrupt the
//!    service of A and B. But a refusal may have a transient cause, so C must retry.
//!
//! So each refused leader has a backoff that grows from 0 to 5 minutes. Votes for that leader are ignored meanwhile.

use std::collections::BTreeMap;
use zkfast_wire::ServerId;

/// Refusals of one leader that do not count as a divergence yet: it may have been deposed a moment ago.
pub(crate) const EXCUSED: u32 = 1;

/// The limit for the leader that this server followed last: about 30 s of retries. An Apache leader plans a
/// synchronisation from its applied transactions, which lag behind the commits that it has sent.
pub(crate) const EXCUSED_OF_OWN_LEADER: u32 = 6;

/// The backoff after the second consecutive refusal. It doubles each time, up to the maximum, because every attempt may cost the
/// leader a snapshot transfer.
const PAUSE_MS_MIN: u64 = 1000;
const PAUSE_MS_MAX: u64 = 300_000;

/// How often each leader was refused since this server last served, and until when votes for it are ignored.
#[derive(Clone, Debug, Default)]
pub(crate) struct RefusedLeaders {
    leaders: BTreeMap<ServerId, (u32, u64)>,
}

impl RefusedLeaders {
    /// Counts a refusal, and returns the number of refusals of this leader.
    pub(crate) fn refuse(&mut self, leader: ServerId, now_ms: u64) -> u32 {
        let (times, until_ms) = self.leaders.entry(leader).or_default();
        *times = times.saturating_add(1);
        if *times > 1 {
            *until_ms = now_ms + (PAUSE_MS_MIN << (*times - 2).min(16)).min(PAUSE_MS_MAX);
        }
        *times
    }

    /// Whether votes for `leader` are ignored.
    pub(crate) fn is_ignored(&self, leader: ServerId, now_ms: u64) -> bool {
        self.leaders.get(&leader).is_some_and(|(_, until_ms)| now_ms < *until_ms)
    }

    /// The leaders that were refused repeatedly.
    pub(crate) fn leaders(&self) -> Vec<ServerId> {
        self.leaders.iter().filter(|(_, (times, _))| *times > EXCUSED).map(|(leader, _)| *leader).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a leader refused for a transient reason is ignored for minutes; or a leader that can never be followed has to send
    /// a snapshot every second.
    #[test]
    fn pauses_grow_from_none_to_minutes() {
        let (mut refused, leader, mut now_ms) = (RefusedLeaders::default(), ServerId(2), 1000);
        let mut pauses = Vec::new();
        for times in 1..=12 {
            assert_eq!(refused.refuse(leader, now_ms), times);
            let pause_ms = (0..=300_000).find(|pause_ms| !refused.is_ignored(leader, now_ms + pause_ms));
            pauses.push(pause_ms.expect("it ends") / 1000);
            now_ms += 300_000;
        }
        assert_eq!(pauses, [0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert!(!refused.is_ignored(ServerId(3), now_ms));
        assert_eq!(refused.leaders(), [leader]);
    }
}
