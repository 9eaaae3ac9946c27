//! Detects a silent leader on a learner, for `leaderTimeout` ([`crate::extensions::silence`]).
//!
//! A learner *misses* its leader while either direction of their link is silent. A follower reports that to
//! the other voters, and *deposes* the leader once a quorum misses it.

use super::probes::PeerProbes;
use crate::{
    deadlines::overdue,
    effect::{EndReason, Step},
    extensions::silence::{MESSAGES_PER_TIMEOUT, OUTAGE_MS, RunningClock},
    member::{Outcome, Replica},
};
use std::collections::BTreeMap;
use zkfast_mutation::Mutation;
use zkfast_wire::{
    Notification, ServerId, Zxid,
    extension::{Heartbeat, Leadership, Remark},
    vote::ServerState,
};

/// A voter's reports count only once the silence is this many times as long as it was at the first one. Otherwise:
///
/// 1. The whole network is down for 2 s. All followers miss the leader, and their reports are queued.
/// 2. The network returns, and the reports arrive.
/// 3. TCP has doubled its retransmission timer each time, so the healthy leader stays silent for up to 2 s more, and is deposed.
const BACKOFF_FACTOR: u64 = 3;

/// This long after the timeout, a learner also sends its reports to the leader. Until then the election link
/// stays free for a deposition.
const LEADER_REPORT_DELAY_MS: u64 = 500;

/// An unbroken run of notifications by which a voter shows that it misses this leader, or does not follow it.
#[derive(Clone, Copy, Debug)]
struct Absence {
    /// The length of this server's own silence at the first notification, and at the last.
    first_silent_ms: u64,
    last_silent_ms: u64,
    /// When the last notification arrived.
    at_ms: u64,
}

/// Measures the leader's silence, from its first heartbeat on.
#[derive(Clone, Debug)]
pub(crate) struct LeaderWatch {
    leadership: Leadership,
    /// The role in which the learner got its first heartbeat.
    pub(super) observes: bool,
    /// The leader's latest heartbeat.
    last_heartbeat: Heartbeat,
    clock: RunningClock,
    /// Part of a packet has arrived since the last tick.
    is_receiving: bool,
    /// The running time for which either direction of the link has been silent.
    silent_ms: u64,
    /// When the leader was last heard, the other voters that ran were a quorum. Otherwise this server's
    /// clients have nowhere to go.
    can_others_serve: bool,
    /// When this server last reported that it misses the leader.
    reported_ms: Option<u64>,
    /// When the leader last answered on the election link.
    answered_ms: Option<u64>,
    absent: BTreeMap<ServerId, Absence>,
    pub(crate) probes: PeerProbes,
}

impl LeaderWatch {
    pub(super) fn new(leadership: Leadership, observes: bool, first: Heartbeat, now_ms: u64) -> Self {
        Self {
            leadership,
            observes,
            last_heartbeat: first,
            clock: RunningClock::new(now_ms),
            is_receiving: false,
            silent_ms: 0,
            can_others_serve: true,
            reported_ms: None,
            answered_ms: None,
            absent: BTreeMap::new(),
            probes: PeerProbes::default(),
        }
    }

    pub(super) const fn note_heartbeat(&mut self, heartbeat: Heartbeat) {
        self.last_heartbeat = heartbeat;
    }

    pub(crate) const fn note_receiving(&mut self) {
        self.is_receiving = true;
    }

    /// This server has paused its reads, so the silence is not the leader's fault.
    pub(crate) const fn note_reads_paused(&mut self) {
        self.silent_ms = 0;
    }

    /// `received_ms` is the time of the leader's last packet.
    pub(super) fn tick(&mut self, member: &mut Replica, received_ms: u64, step: &mut Step) -> Outcome {
        let is_heard = std::mem::take(&mut self.is_receiving) || self.clock.is_recent(received_ms);
        self.silent_ms += self.clock.tick(step.now_ms);
        if is_heard || self.last_heartbeat.timeout_ms == 0 {
            // The leader's `unheard_ms` is only an upper bound, because it includes the time in which this
            // server was stalled.
            let unheard_ms =
                if Mutation::UnheardIgnored.is_on() { 0 } else { self.last_heartbeat.unheard_ms };
            self.silent_ms = self.silent_ms.min(unheard_ms);
        }
        let (silent_ms, timeout_ms) = (self.silent_ms, self.last_heartbeat.timeout_ms);
        for absence in self.absent.values_mut() {
            absence.first_silent_ms = absence.first_silent_ms.min(silent_ms);
            absence.last_silent_ms = absence.last_silent_ms.min(silent_ms);
        }
        // Reports begin early enough to count at the timeout, if only the leader has failed.
        if timeout_ms == 0 || silent_ms < timeout_ms / (BACKOFF_FACTOR + 1) {
            self.can_others_serve = member.can_others_serve(self.leadership.leader);
            return Ok(());
        }
        self.judge(member, step.now_ms)?;
        if self.reported_ms.is_none_or(|at_ms| overdue(step.now_ms, at_ms, timeout_ms / MESSAGES_PER_TIMEOUT))
        {
            self.reported_ms = Some(step.now_ms);
            if member.members.votes(member.config.server) {
                member.broadcast_remark(Remark::Missed(self.leadership), step.effects);
            }
            if overdue(silent_ms, timeout_ms, LEADER_REPORT_DELAY_MS) {
                member.send_remark(Remark::Missed(self.leadership), self.leadership.leader, step.effects);
            }
        }
        // After a long silence on both links, this server leaves without a quorum, so that its clients move
        // to the others.
        let is_cut_off = overdue(silent_ms, timeout_ms, OUTAGE_MS)
            && self.answered_ms.is_none_or(|at_ms| overdue(step.now_ms, at_ms, timeout_ms));
        if is_cut_off && self.can_others_serve { Err(EndReason::Unreachable) } else { Ok(()) }
    }

    /// The earliest time at which a tick can report the leader as missed.
    pub(super) fn missed_from_ms(&self) -> u64 {
        match self.last_heartbeat.timeout_ms {
            0 => u64::MAX,
            timeout_ms => {
                self.clock.ticked_ms() + (timeout_ms / (BACKOFF_FACTOR + 1)).saturating_sub(self.silent_ms)
            }
        }
    }

    /// Counts a voter's notification. `misses` is whether it reports that it misses this leader.
    pub(crate) fn note_vote(
        &mut self,
        member: &mut Replica,
        (from, notification): (ServerId, &Notification),
        misses: bool,
        now_ms: u64,
    ) -> Outcome {
        let has_left_leader = notification.state == ServerState::Looking
            || notification.leader != self.leadership.leader
            || notification.peer_epoch > self.leadership.epoch;
        if from == self.leadership.leader && !has_left_leader {
            self.answered_ms = Some(now_ms);
        }
        let first_silent_ms = self.absence(from, now_ms).map_or(self.silent_ms, |run| run.first_silent_ms);
        // A voter that abstains would not help to elect another leader.
        if misses || has_left_leader && notification.zxid != Zxid(-1) {
            self.absent
                .insert(from, Absence { first_silent_ms, last_silent_ms: self.silent_ms, at_ms: now_ms });
        } else {
            self.absent.remove(&from);
        }
        self.judge(member, now_ms)
    }

    /// The voter's current absence. A voter repeats its report while it applies, and each counts for half a
    /// timeout.
    fn absence(&self, voter: ServerId, now_ms: u64) -> Option<&Absence> {
        self.absent.get(&voter).filter(|run| !overdue(now_ms, run.at_ms, self.last_heartbeat.timeout_ms / 2))
    }

    /// After the timeout, deposes the leader if this server and the absent voters can elect another one.
    fn judge(&self, member: &mut Replica, now_ms: u64) -> Outcome {
        let (me, timeout_ms) = (member.config.server, self.last_heartbeat.timeout_ms);
        if timeout_ms == 0 || self.silent_ms < timeout_ms || !member.members.votes(me) {
            return Ok(());
        }
        let has_lasted =
            |run: &Absence| run.last_silent_ms >= BACKOFF_FACTOR * run.first_silent_ms.max(timeout_ms / 4);
        let is_absent = |voter| voter == me || self.absence(voter, now_ms).is_some_and(has_lasted);
        if !member.members.decides(is_absent) && !Mutation::LeaderMissedAlone.is_on() {
            return Ok(());
        }
        member.voting.note_deposed(self.leadership);
        Err(EndReason::Deposed)
    }
}
