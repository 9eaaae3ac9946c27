//! Detects a leader that responds much more slowly than the other followers, because of its network or its CPU.
//!
//! While the round trip to the leader is long, a follower measures its round trips to the other voters on the election links. If all
//! links are slow, so are those, and the leader stays.

use crate::{deadlines::overdue, effect::Step, member::Replica};
use std::{collections::BTreeMap, ops::Range};
use zkfast_wire::{
    ServerId,
    extension::{Heartbeat, Remark},
};

/// A shorter round trip is not worth a leader change.
const SLOW_MS_MIN: u64 = 20;

/// A voter counts as faster if the round trip to the leader is this many times as long as that to the voter.
const SLOW_FACTOR: u64 = 4;

/// The voter must be faster in every probe for this many `leaderTimeout`s.
const SLOW_TIMEOUTS: u64 = 2;

#[derive(Clone, Debug, Default)]
pub(crate) struct PeerProbes {
    leader_round_trip_ms: u64,
    /// For each voter, the times of the first and the last echo in its current run of fast ones.
    faster: BTreeMap<ServerId, Range<u64>>,
}

impl PeerProbes {
    /// Sends the probes that are due. Returns whether the leader is slow.
    pub(super) fn note_heartbeat(&mut self, member: &Replica, heartbeat: Heartbeat, step: &mut Step) -> bool {
        // A timeout of 0 means that fast failover is off, for example because some learner is an Apache
        // server.
        if heartbeat.round_trip_ms < SLOW_MS_MIN || heartbeat.timeout_ms == 0 {
            return false;
        }
        self.leader_round_trip_ms = heartbeat.round_trip_ms;
        self.faster.retain(|_, run| !overdue(step.now_ms, run.end, heartbeat.timeout_ms));
        member.broadcast_remark(Remark::Probe(step.now_ms), step.effects);
        let is_long = |run: &Range<u64>| {
            overdue(run.end, run.start, SLOW_TIMEOUTS * member.config.extensions.leader_timeout_ms)
        };
        member
            .members
            .decides(|voter| voter == member.config.server || self.faster.get(&voter).is_some_and(is_long))
    }

    /// Records a voter's reply to the probe that was sent at `sent_ms`.
    pub(crate) fn note_echo(&mut self, from: ServerId, sent_ms: u64, now_ms: u64) {
        if overdue(now_ms, sent_ms, self.leader_round_trip_ms / SLOW_FACTOR) {
            self.faster.remove(&from);
        } else {
            self.faster.entry(from).or_insert(now_ms..now_ms).end = now_ms;
        }
    }
}
