//! A follower's watch over its leader: whether it misses the leader, and whether a quorum does ([`crate::silence`]).

use crate::{
    deadlines::overdue,
    effect::{Effect, Trouble},
    member::{Outcome, Replica},
    silence::{Heartbeat, Leadership, MESSAGES_PER_TIMEOUT, Remark, RunningClock},
};
use std::collections::BTreeMap;
use zkfast_mutation::Mutation;
use zkfast_wire::{Notification, ServerId, Zxid, vote::ServerState};

/// It exists from the first heartbeat on.
#[derive(Clone, Debug)]
pub(crate) struct LeaderWatch {
    leadership: Leadership,
    last: Heartbeat,
    clock: RunningClock,
    /// Part of a packet has arrived since the last tick.
    is_receiving: bool,
    /// The running time for which either direction of the link has been silent.
    silent_ms: u64,
    reported_ms: Option<u64>,
    /// The voters that do not follow this leader or miss it, and when each last showed that.
    absent: BTreeMap<ServerId, u64>,
}

impl LeaderWatch {
    pub(super) const fn new(leadership: Leadership, first: Heartbeat, now_ms: u64) -> Self {
        Self {
            leadership,
            last: first,
            clock: RunningClock::new(now_ms),
            is_receiving: false,
            silent_ms: 0,
            reported_ms: None,
            absent: BTreeMap::new(),
        }
    }

    pub(super) const fn note_heartbeat(&mut self, heartbeat: Heartbeat) {
        self.last = heartbeat;
    }

    pub(crate) const fn note_receiving(&mut self) {
        self.is_receiving = true;
    }

    /// This server does not read the link, so the silence is its own.
    pub(crate) const fn note_reads_paused(&mut self) {
        self.silent_ms = 0;
    }

    /// `received_ms` is the time of the leader's last packet.
    pub(super) fn tick(
        &mut self,
        member: &mut Replica,
        received_ms: u64,
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        let is_heard = std::mem::take(&mut self.is_receiving) || self.clock.is_recent(received_ms);
        self.silent_ms += self.clock.tick(now_ms);
        if is_heard || self.last.timeout_ms == 0 {
            // The leader's figure is only an upper bound, because it includes the time in which this server was stalled.
            let unheard_ms = if Mutation::UnheardIgnored.is_on() { 0 } else { self.last.unheard_ms };
            self.silent_ms = self.silent_ms.min(unheard_ms);
        }
        if !self.misses_leader() {
            return Ok(());
        }
        self.judge(member, now_ms)?;
        if self
            .reported_ms
            .is_none_or(|at_ms| overdue(now_ms, at_ms, self.last.timeout_ms / MESSAGES_PER_TIMEOUT))
        {
            self.reported_ms = Some(now_ms);
            self.report(member, effects);
        }
        Ok(())
    }

    const fn misses_leader(&self) -> bool {
        self.last.timeout_ms != 0 && self.silent_ms >= self.last.timeout_ms
    }

    fn report(&self, member: &Replica, effects: &mut Vec<Effect>) {
        let config = Some(Remark::Missed(self.leadership).append_to(member.members.vote_text()));
        let notification = Notification { config, ..member.settled_notification(ServerState::Following) };
        for to in member.members.voters() {
            if to != member.config.server && to != self.leadership.leader {
                effects.push(Effect::Notify { to, notification: notification.clone() });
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
        let is_elsewhere = notification.state == ServerState::Looking
            || notification.leader != self.leadership.leader
            || notification.peer_epoch > self.leadership.epoch;
        // A voter that abstains would not help to elect another leader.
        if misses || is_elsewhere && notification.zxid != Zxid(-1) {
            self.absent.insert(from, now_ms);
        } else {
            self.absent.remove(&from);
        }
        if self.misses_leader() { self.judge(member, now_ms) } else { Ok(()) }
    }

    /// Deposes the leader if this server and the absent voters can elect another one. A report is repeated for as long as it holds,
    /// and counts for half a timeout.
    fn judge(&self, member: &mut Replica, now_ms: u64) -> Outcome {
        let is_absent = |voter| {
            voter == member.config.server
                || self
                    .absent
                    .get(&voter)
                    .is_some_and(|at_ms| !overdue(now_ms, *at_ms, self.last.timeout_ms / 2))
        };
        if !member.members.decides(is_absent) && !Mutation::LeaderMissedAlone.is_on() {
            return Ok(());
        }
        member.voting.note_deposed(self.leadership);
        Err(Trouble::Deposed)
    }
}
