//! Computes the time until which a session with timeout T cannot expire, on zkfast and on Apache. `zkfast
//! lock` ends its command before that time.
//!
//! A leader expires a session no earlier than T after its last touch, or after the leader's own start. A
//! reply alone proves no touch. Apache's cut-off followers answer pings, and its cut-off leaders answer
//! `sync` too. Even a committed write does not touch the session on Apache's leader: a follower reports
//! touches only in its replies to the leader's pings, which come every half tick, and so at least every T/4.
//!
//! A *round* is a `sync` and then another request. If that request is a write and commits, it proves a touch
//! by the following, on the same connection:
//! - The handshake, because the leader itself creates or revalidates the session.
//! - Each round that ended T/4 before this one began. The leader has pinged in between, the follower has
//!   received that ping before the reply to the `sync`, and its report has preceded the write on their link.
//!   A zkfast follower reports by itself, within 3/16 T (`src/runtime/lease.rs`).
//!
//! The commit also proves that no later leader had started. Every touch counts from the time of sending.

use rustix::time::{ClockId, clock_gettime};
use std::{collections::VecDeque, ops::Range, time::Duration};

/// The time since boot. Unlike `Instant`, it advances while the machine is suspended.
pub(super) fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// A guarantee that the session lives at least for `timeout` after `touched_at`, which is a time of [`now`].
#[derive(Clone, Copy)]
pub(super) struct SessionDeadline {
    touched_at: Duration,
    timeout: Duration,
}

impl SessionDeadline {
    /// Whether enough time is left to start a command.
    pub(super) fn leaves_time_to_start(self) -> bool {
        now() < self.touched_at + self.timeout / 2
    }

    /// When the command gets SIGTERM. The proven touch is normally at most 3/8 T old, so the command survives
    /// 0.4 T without a commit.
    pub(super) fn terminate_at(self) -> Duration {
        self.touched_at + self.timeout * 8 / 10
    }

    /// When the command gets SIGKILL. The last T/10 allows for scheduling delays, the exit of the processes,
    /// and clock drift.
    pub(super) fn kill_at(self) -> Duration {
        self.touched_at + self.timeout * 9 / 10
    }
}

#[derive(Default)]
pub(super) struct TouchLog {
    /// The shortest timeout that any server has granted.
    timeout: Duration,
    /// The newest touch that a commit has proven.
    proven: Duration,
    /// The newest touch that the next commit on this connection proves.
    reported: Duration,
    /// This connection's newer rounds, oldest first.
    rounds: VecDeque<Range<Duration>>,
}

impl TouchLog {
    pub(super) fn new() -> Self {
        Self { timeout: Duration::MAX, ..Self::default() }
    }

    /// The pause between two rounds.
    pub(super) fn interval(&self) -> Duration {
        self.timeout / 8
    }

    /// Forgets the unproven touches, which the previous server may never report.
    pub(super) fn record_handshake(&mut self, handshake_at: Duration, timeout: Duration) {
        self.timeout = self.timeout.min(timeout);
        self.reported = handshake_at;
        self.rounds.clear();
    }

    /// Records a round, from its first request to its last reply.
    pub(super) fn record_round(&mut self, round: Range<Duration>) {
        while let Some(old) = self.rounds.pop_front_if(|old| old.end + self.timeout / 4 <= round.start) {
            self.reported = old.start;
        }
        self.rounds.push_back(round);
    }

    /// Call this when the last round has ended with a committed write.
    pub(super) fn record_commit(&mut self) -> SessionDeadline {
        self.proven = self.proven.max(self.reported);
        SessionDeadline { touched_at: self.proven, timeout: self.timeout }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn commit_proves_only_touches_that_a_follower_has_reported() {
        let mut log = TouchLog::new();
        log.record_handshake(at(100), at(40));
        // The late reply at 130 proves no more than a prompt one.
        for (sent, answered, proven) in [(101, 102, 100), (107, 108, 100), (112, 130, 101), (140, 141, 112)] {
            log.record_round(at(sent)..at(answered));
            assert_eq!(log.record_commit().kill_at(), at(proven + 36), "the round from {sent}");
        }
    }

    #[test]
    fn reconnect_discards_unproven_touches_and_keeps_the_shorter_timeout() {
        let mut log = TouchLog::new();
        log.record_handshake(at(100), at(40));
        log.record_commit();
        log.record_round(at(101)..at(102));
        log.record_round(at(115)..at(116));
        log.record_handshake(Duration::ZERO, at(80));
        log.record_round(at(130)..at(131));
        assert_eq!(log.record_commit().kill_at(), at(136));
    }
}
