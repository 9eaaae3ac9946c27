//! Deletes empty containers and expired TTL nodes (rows T21-T23; Java's `ContainerManager`).
//!
//! The reaper runs on a leader or standalone server, every `znode.container.checkIntervalMs`. To avoid delaying
//! requests, it checks a bounded number of candidates in each turn, and deletes at most
//! `znode.container.maxPerMinute`.

use crate::pipeline::options::ReapPolicy;
use std::collections::VecDeque;
use zkfast_tree::Tree;

/// The candidates that one turn checks. They take about 100 microseconds on a tree outside the CPU caches.
const CANDIDATES_PER_TURN: usize = 512;

/// After a time without turns, the deletions of this many milliseconds may be proposed at once.
const BURST_MS: i64 = 50;

/// The progress of the current *round*: one check of all containers and TTL nodes.
#[derive(Debug)]
pub(in crate::pipeline) struct Reaper {
    policy: ReapPolicy,
    /// Wall clock of the next round, milliseconds.
    next_round_ms: i64,
    /// Wall clock before which no further deletion is proposed, milliseconds.
    next_delete_ms: i64,
    /// During a round: the last candidate that was checked.
    cursor: Option<String>,
    /// The paths that are due for deletion and not proposed yet, at most [`CANDIDATES_PER_TURN`].
    due: VecDeque<String>,
}

impl Reaper {
    pub(in crate::pipeline) fn new(policy: ReapPolicy, wall_ms: i64) -> Self {
        Self {
            policy,
            next_round_ms: wall_ms.saturating_add(policy.interval_ms),
            next_delete_ms: wall_ms,
            cursor: None,
            due: VecDeque::new(),
        }
    }

    /// Begins a round if one is due. Returns whether a round is in progress.
    pub(in crate::pipeline) fn begin_round_if_due(&mut self, wall_ms: i64) -> bool {
        // A wall clock that was set back must not delay the next round by that time.
        self.next_round_ms = self.next_round_ms.min(wall_ms.saturating_add(self.policy.interval_ms));
        self.next_delete_ms = self.next_delete_ms.min(wall_ms.saturating_add(self.spacing_ms()));
        if !self.is_in_round() && wall_ms >= self.next_round_ms {
            self.next_round_ms = wall_ms.saturating_add(self.policy.interval_ms);
            self.cursor = Some(String::new());
        }
        self.is_in_round()
    }

    pub(in crate::pipeline) fn is_in_round(&self) -> bool {
        self.cursor.is_some() || !self.due.is_empty()
    }

    fn spacing_ms(&self) -> i64 {
        60_000 / self.policy.per_minute_max
    }

    /// The rate limit: returns whether a deletion may be proposed now, and counts it if so.
    pub(in crate::pipeline) fn may_delete(&mut self, wall_ms: i64) -> bool {
        if wall_ms < self.next_delete_ms {
            return false;
        }
        self.next_delete_ms = self.next_delete_ms.max(wall_ms - BURST_MS) + self.spacing_ms();
        true
    }

    /// Examines the next candidates of the round, unless some are still due.
    pub(in crate::pipeline) fn search(&mut self, tree: &Tree, wall_ms: i64) {
        if self.due.is_empty()
            && let Some(after) = self.cursor.take()
        {
            let (due, rest) = tree.reapable(wall_ms, self.policy.never_used_ms, &after, CANDIDATES_PER_TURN);
            self.due.extend(due);
            self.cursor = rest;
        }
    }

    pub(in crate::pipeline) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Whether the next turn can continue the search at once.
    pub(in crate::pipeline) fn is_searching(&self) -> bool {
        self.cursor.is_some() && self.due.is_empty()
    }

    /// Takes the next due path; `None` if its znode has changed since. `prepare` checks pending changes (T23).
    pub(in crate::pipeline) fn take_due(&mut self, tree: &Tree, wall_ms: i64) -> Option<String> {
        self.due.pop_front().filter(|path| tree.is_reapable(path, wall_ms, self.policy.never_used_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// T21: rounds keep their interval, deletions their spacing, and a clock that is set back stops neither.
    #[test]
    fn reaper_rounds_and_deletions_are_rate_limited() {
        let policy = ReapPolicy { interval_ms: 1_000, per_minute_max: 600, never_used_ms: 0 };
        let mut reaper = Reaper::new(policy, 10_000);
        assert!(!reaper.begin_round_if_due(10_999));
        assert!(reaper.begin_round_if_due(11_000));
        reaper.cursor = None;
        assert!(!reaper.begin_round_if_due(11_999));
        assert!(reaper.begin_round_if_due(12_000));
        let deleted = (12_000..13_000).filter(|now_ms| reaper.may_delete(*now_ms)).count();
        assert!((10..=11).contains(&deleted), "{deleted} in a second, 600 a minute");
        reaper.cursor = None;
        assert!(!reaper.begin_round_if_due(5_000), "set back by seven seconds");
        assert!(reaper.begin_round_if_due(6_000));
        assert!((6_000..6_101).any(|now_ms| reaper.may_delete(now_ms)));
    }
}
