//! The leader's heartbeats, which give each follower its timeout ([`crate::silence`]).

use crate::{
    deadlines::overdue,
    effect::Effect,
    event::LinkId,
    learner_links::LearnerLinks,
    member::Replica,
    progress::Stage,
    silence::{Heartbeat, HeartbeatReply, MESSAGES_PER_TIMEOUT, RunningClock},
};
use std::collections::BTreeMap;
use zkfast_wire::Zxid;

/// A link's timeout is `leaderTimeout` plus so many round trips: enough for TCP to send a lost segment again twice.
const ROUND_TRIPS: u64 = 4;

/// The weight of a new sample in the smoothed round trip is 1 in 8, as in TCP (RFC 6298).
const SMOOTHING: u64 = 8;

/// A learner that has subscribed.
#[derive(Clone, Debug, Default)]
struct Subscriber {
    /// The smoothed round trip in milliseconds, times [`SMOOTHING`]. `None` before the first echo.
    scaled_round_trip: Option<u64>,
    /// When the last sample was taken.
    sampled_ms: u64,
    unheard_ms: u64,
}

#[derive(Clone, Debug)]
pub(super) struct LeaderHeartbeats {
    subscribers: BTreeMap<LinkId, Subscriber>,
    clock: RunningClock,
    sent_ms: u64,
    /// The timeout is off until this transaction is applied.
    long_work: Option<Zxid>,
}

impl LeaderHeartbeats {
    pub(super) const fn new(now_ms: u64) -> Self {
        Self {
            subscribers: BTreeMap::new(),
            clock: RunningClock::new(now_ms),
            sent_ms: now_ms,
            long_work: None,
        }
    }

    /// Until the round trip is measured, each reply is answered at once. So the timeout applies soon after UPTODATE.
    pub(super) fn receive(
        &mut self,
        member: &Replica,
        links: &LearnerLinks,
        (link, reply): (LinkId, HeartbeatReply),
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        let Subscriber { scaled_round_trip: scaled, sampled_ms, .. } =
            self.subscribers.entry(link).or_default();
        let is_new = scaled.is_none();
        // A follower that was stalled echoes all queued heartbeats late. So there is one sample in a round trip, of bounded effect.
        if let HeartbeatReply::Echo(sent_ms) = reply
            && sent_ms >= *sampled_ms
        {
            *sampled_ms = now_ms;
            let limit_ms = scaled.unwrap_or(0) / SMOOTHING + member.extensions.leader_timeout_ms;
            let sample_ms = now_ms.saturating_sub(sent_ms).min(limit_ms).min(member.deadlines.sync);
            *scaled = Some(scaled.map_or(sample_ms * SMOOTHING, |last| last - last / SMOOTHING + sample_ms));
        }
        if is_new {
            self.send(member, links, |to| to == link || reply != HeartbeatReply::Subscribe, now_ms, effects);
        }
    }

    /// Part of a packet has arrived.
    pub(super) fn note_receiving(&mut self, link: LinkId) {
        if let Some(subscriber) = self.subscribers.get_mut(&link) {
            subscriber.unheard_ms = 0;
        }
    }

    /// See [`Event::LongWork`](crate::Event::LongWork). The heartbeat precedes the proposal, and so the work.
    pub(super) fn announce_long_work(
        &mut self,
        member: &Replica,
        links: &LearnerLinks,
        zxid: Zxid,
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        self.long_work = Some(zxid);
        self.send(member, links, |_| true, now_ms, effects);
    }

    pub(super) fn tick(
        &mut self,
        member: &Replica,
        links: &LearnerLinks,
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        let last = self.clock;
        let ran_ms = self.clock.tick(now_ms);
        self.subscribers.retain(|link, subscriber| {
            let Some(progress) = links.get(*link) else { return false };
            subscriber.unheard_ms =
                if last.is_recent(progress.received_ms()) { 0 } else { subscriber.unheard_ms + ran_ms };
            true
        });
        // A driver applies what is committed before it delivers a tick.
        self.long_work.take_if(|zxid| *zxid <= member.history.committed());
        if overdue(now_ms, self.sent_ms, member.extensions.leader_timeout_ms / MESSAGES_PER_TIMEOUT) {
            self.sent_ms = now_ms;
            self.send(member, links, |_| true, now_ms, effects);
        }
    }

    /// A learner that has not subscribed turns the timeout off for all. It would stay with a deposed leader for syncLimit, and an
    /// Apache server would answer its clients while the next leader expires their sessions.
    fn send(
        &self,
        member: &Replica,
        links: &LearnerLinks,
        is_due: impl Fn(LinkId) -> bool,
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        let mut serving = links.iter().filter(|(_, progress)| progress.stage == Stage::Active);
        let is_on = self.long_work.is_none() && serving.all(|(link, _)| self.subscribers.contains_key(link));
        for (&link, subscriber) in &self.subscribers {
            if is_due(link) && links.get(link).is_some_and(|progress| progress.is_follower()) {
                let timeout_ms = subscriber.scaled_round_trip.filter(|_| is_on).map_or(0, |scaled| {
                    member.extensions.leader_timeout_ms + ROUND_TRIPS * (scaled / SMOOTHING)
                });
                let heartbeat = Heartbeat { sent_ms: now_ms, timeout_ms, unheard_ms: subscriber.unheard_ms };
                effects.push(Effect::Send { link, packet: heartbeat.packet() });
            }
        }
    }
}
