//! The leader's heartbeats, by which learners detect a silent leader within `leaderTimeout`
//! ([`crate::extensions::silence`]).
//!
//! A zkfast learner *subscribes* after UPTODATE, and echoes each heartbeat. The leader measures the round
//! trip from the echoes, and sends each learner a timeout that allows for it.

use crate::{
    deadlines::overdue,
    effect::{Effect, LinkId, Step},
    extensions::silence::{MESSAGES_PER_TIMEOUT, OUTAGE_MS, RunningClock},
    member::Replica,
    sync::learner_links::LearnerLinks,
    sync::progress::Stage,
};
use std::collections::BTreeMap;
use zkfast_wire::{
    ServerId, Zxid,
    extension::{Heartbeat, PeerExtension},
};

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
    /// For how long the leader has received nothing from this learner.
    unheard_ms: u64,
    /// When the learner last showed on the election link that it follows this leader.
    notified_ms: Option<u64>,
    /// The learner's last echo reported this leader as slow.
    reports_slow: bool,
}

impl Subscriber {
    fn round_trip_ms(&self) -> u64 {
        self.scaled_round_trip.unwrap_or(0) / SMOOTHING
    }

    fn timeout_ms(&self, member: &Replica) -> u64 {
        member.config.extensions.leader_timeout_ms + ROUND_TRIPS * self.round_trip_ms()
    }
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

    /// Handles a subscription or an echo. Until the round trip is measured, the next heartbeat is sent at
    /// once, so the timeout applies soon after UPTODATE.
    pub(super) fn receive(
        &mut self,
        member: &Replica,
        links: &LearnerLinks,
        (link, reply): (LinkId, PeerExtension),
        step: &mut Step,
    ) {
        let Subscriber { scaled_round_trip: scaled, sampled_ms, reports_slow, .. } =
            self.subscribers.entry(link).or_default();
        let is_new = scaled.is_none();
        // A follower that was stalled echoes all queued heartbeats late. So only one sample is taken per
        // round trip, and its value is capped.
        if let PeerExtension::Echo { sent_ms, is_slow } = reply
            && sent_ms >= *sampled_ms
        {
            (*sampled_ms, *reports_slow) = (step.now_ms, is_slow);
            let limit_ms = scaled.unwrap_or(0) / SMOOTHING + member.config.extensions.leader_timeout_ms;
            let sample_ms = step.now_ms.saturating_sub(sent_ms).min(limit_ms).min(member.deadlines.sync);
            *scaled = Some(scaled.map_or(sample_ms * SMOOTHING, |last| last - last / SMOOTHING + sample_ms));
        }
        if is_new {
            self.send(member, links, |to| to == link || reply != PeerExtension::Subscribe, step);
        }
    }

    /// Part of a packet has arrived.
    pub(super) fn note_receiving(&mut self, link: LinkId) {
        if let Some(subscriber) = self.subscribers.get_mut(&link) {
            subscriber.unheard_ms = 0;
        }
    }

    pub(super) fn note_notification(&mut self, link: LinkId, now_ms: u64) {
        self.subscribers.entry(link).and_modify(|subscriber| subscriber.notified_ms = Some(now_ms));
    }

    fn subscriber(&self, links: &LearnerLinks, voter: ServerId) -> Option<&Subscriber> {
        self.subscribers.get(&links.link_of(voter)?)
    }

    /// Whether a quorum reports that it would be much faster without this leader.
    pub(super) fn is_slow(&self, member: &Replica, links: &LearnerLinks) -> bool {
        member
            .members
            .decides(|voter| self.subscriber(links, voter).is_some_and(|subscriber| subscriber.reports_slow))
    }

    /// Whether this leader has had no quorum for longer than a tolerated outage, on either kind of link, and
    /// its followers could serve without it. Otherwise its clients have nowhere to go.
    pub(super) fn is_cut_off(&self, member: &Replica, links: &LearnerLinks, now_ms: u64) -> bool {
        let is_lost = |subscriber: &Subscriber| {
            subscriber.unheard_ms >= subscriber.timeout_ms(member) + OUTAGE_MS
                && subscriber
                    .notified_ms
                    .is_none_or(|at_ms| overdue(now_ms, at_ms, subscriber.timeout_ms(member)))
        };
        let is_present = |voter| {
            voter == member.config.server
                || links.follower(voter).is_some() && !self.subscriber(links, voter).is_some_and(is_lost)
        };
        self.subscribers.values().any(is_lost)
            && self.is_on(links)
            && !member.members.decides(is_present)
            && member.members.decides(|voter| links.follower(voter).is_some())
    }

    /// Turns the timeout off until `zxid` is applied, which may take long. The heartbeat that announces this
    /// is sent before the commit, and so before the work begins.
    pub(super) fn announce_long_work(
        &mut self,
        member: &Replica,
        links: &LearnerLinks,
        zxid: Zxid,
        step: &mut Step,
    ) {
        self.long_work = Some(zxid);
        self.send(member, links, |_| true, step);
    }

    pub(super) fn tick(&mut self, member: &Replica, links: &LearnerLinks, step: &mut Step) {
        let last = self.clock;
        let ran_ms = self.clock.tick(step.now_ms);
        self.subscribers.retain(|link, subscriber| {
            let Some(progress) = links.get(*link) else { return false };
            subscriber.unheard_ms =
                if last.is_recent(progress.received_ms()) { 0 } else { subscriber.unheard_ms + ran_ms };
            true
        });
        // A driver applies what is committed before it delivers a tick.
        self.long_work.take_if(|zxid| *zxid <= member.history.committed());
        if step.now_ms >= self.next_ms(member) {
            self.sent_ms = step.now_ms;
            self.send(member, links, |_| true, step);
        }
    }

    /// When the next heartbeat is due.
    pub(super) const fn next_ms(&self, member: &Replica) -> u64 {
        self.sent_ms + member.config.extensions.leader_timeout_ms / MESSAGES_PER_TIMEOUT
    }

    /// Whether `leaderTimeout` applies. One learner that has not subscribed turns it off for all. That
    /// learner would stay with a deposed leader for syncLimit, and an Apache server would answer its clients
    /// while the next leader expires their sessions.
    pub(super) fn is_on(&self, links: &LearnerLinks) -> bool {
        let mut serving = links.iter().filter(|(_, progress)| progress.stage == Stage::Active);
        self.long_work.is_none() && serving.all(|(link, _)| self.subscribers.contains_key(link))
    }

    fn send(&self, member: &Replica, links: &LearnerLinks, is_due: impl Fn(LinkId) -> bool, step: &mut Step) {
        let is_on = self.is_on(links);
        for (&link, subscriber) in &self.subscribers {
            if is_due(link) && links.get(link).is_some() {
                let has_timeout = is_on && subscriber.scaled_round_trip.is_some();
                let heartbeat = Heartbeat {
                    sent_ms: step.now_ms,
                    timeout_ms: if has_timeout { subscriber.timeout_ms(member) } else { 0 },
                    unheard_ms: subscriber.unheard_ms,
                    round_trip_ms: subscriber.round_trip_ms(),
                };
                step.effects
                    .push(Effect::Send { link, packet: PeerExtension::Heartbeat(heartbeat).packet() });
            }
        }
    }
}
