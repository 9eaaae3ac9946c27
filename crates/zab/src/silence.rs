//! Replacing a silent leader within `leaderTimeout`: the messages, and the clock that both ends of a link use.
//!
//! 1. The leader sends each follower ten [`Heartbeat`]s in a timeout (`leader/heartbeats.rs`).
//! 2. A follower *misses* its leader while one direction of their link is silent (`learner/watch.rs`). It keeps following, and
//!    reports that to the other voters.
//! 3. After the timeout, a follower that finds a quorum without the leader *deposes* it. All servers leave the epoch, and elect
//!    (`node/deposition.rs`).
//! 4. A server that is still cut off [`OUTAGE_MS`] later ends its role, so that its clients move to other servers.
//!
//! Safety does not depend on any of this. A deposition is an ordinary election, which any broken link may cause at any time.

use bytes::Bytes;
use zkfast_wire::{Epoch, Notification, Packet, ServerId, Zxid};

/// The zxid of the PINGs that carry a [`Heartbeat`] or a [`HeartbeatReply`]. It is above every real zxid.
pub(crate) const HEARTBEAT_ZXID: Zxid = Zxid(i64::MAX - 2);

/// Heartbeats, and reports of a follower that misses them, in one timeout.
pub(crate) const MESSAGES_PER_TIMEOUT: u64 = 10;

/// How long after the timeout a server waits for the network. With the default timeout, an outage of 3.5 s disconnects nobody, and
/// the clients of an isolated server are elsewhere within 5 s.
pub const OUTAGE_MS: u64 = 3000;

/// The most time that counts between two ticks: twice their longest interval.
const TICK_GAP_MS_MAX: u64 = 100;

/// Measures the time in which this server was running. A server that was stalled has read nothing, so that time says nothing
/// about its peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunningClock {
    ticked_ms: u64,
}

impl RunningClock {
    pub(crate) const fn new(now_ms: u64) -> Self {
        Self { ticked_ms: now_ms }
    }

    /// Whether `at_ms` lies in the interval that the next tick ends.
    pub(crate) const fn is_recent(&self, at_ms: u64) -> bool {
        at_ms >= self.ticked_ms
    }

    /// Returns the running time since the last tick, in milliseconds.
    pub(crate) fn tick(&mut self, now_ms: u64) -> u64 {
        let gap_ms = now_ms.saturating_sub(std::mem::replace(&mut self.ticked_ms, now_ms));
        if zkfast_mutation::Mutation::OwnStallCounted.is_on() { gap_ms } else { gap_ms.min(TICK_GAP_MS_MAX) }
    }
}

// On the learner link

/// From the leader to a follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Heartbeat {
    /// The leader's clock, which the follower echoes.
    pub(crate) sent_ms: u64,
    /// The timeout for this link until the next heartbeat. With 0 only syncLimit applies.
    pub(crate) timeout_ms: u64,
    /// For how long the leader has received nothing from this follower.
    pub(crate) unheard_ms: u64,
    /// The link's smoothed round trip; 0 if it is unknown.
    pub(crate) round_trip_ms: u64,
}

impl Heartbeat {
    pub(crate) fn packet(self) -> Packet {
        ping(&[self.sent_ms, self.timeout_ms, self.unheard_ms, self.round_trip_ms])
    }

    /// Data after the known fields is ignored.
    pub(crate) fn decode(data: Option<&Bytes>) -> Option<Self> {
        Some(Self {
            sent_ms: long(data, 0)?,
            timeout_ms: long(data, 1)?,
            unheard_ms: long(data, 2)?,
            round_trip_ms: long(data, 3).unwrap_or(0),
        })
    }
}

/// From a learner to the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HeartbeatReply {
    /// Once, after UPTODATE: this learner takes part.
    Subscribe,
    /// The answer to the heartbeat of `sent_ms`. `is_slow`: a quorum without the leader responds much faster (`learner/probes.rs`).
    Echo { sent_ms: u64, is_slow: bool },
}

impl HeartbeatReply {
    pub(crate) fn packet(self) -> Packet {
        match self {
            Self::Subscribe => ping(&[]),
            Self::Echo { sent_ms, is_slow: false } => ping(&[sent_ms]),
            Self::Echo { sent_ms, is_slow: true } => ping(&[sent_ms, 1]),
        }
    }

    pub(crate) fn decode(data: Option<&Bytes>) -> Self {
        long(data, 0)
            .map_or(Self::Subscribe, |sent_ms| Self::Echo { sent_ms, is_slow: long(data, 1) == Some(1) })
    }
}

fn ping(longs: &[u64]) -> Packet {
    let data = longs.iter().flat_map(|long| long.to_be_bytes()).collect();
    Packet::Ping { zxid: HEARTBEAT_ZXID, touched: Some(data) }
}

fn long(data: Option<&Bytes>, index: usize) -> Option<u64> {
    data?.get(8 * index..)?.first_chunk().map(|bytes| u64::from_be_bytes(*bytes))
}

// On the election link

/// A leader, and the epoch that it has established.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Leadership {
    pub(crate) leader: ServerId,
    pub(crate) epoch: Epoch,
}

/// An addition to a notification. It is a comment in the last line of the configuration, which other parsers skip.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Remark {
    /// The sender follows this leader, and misses it.
    Missed(Leadership),
    /// A quorum has missed this leader.
    Deposed(Leadership),
    /// A follower measures the round trip to another one. The value is its clock.
    Probe(u64),
    /// The reply, with the probe's value.
    Echo(u64),
}

impl Remark {
    /// `config` with this remark.
    pub(crate) fn append_to(self, config: &Bytes) -> Bytes {
        let line = match self {
            Self::Missed(Leadership { leader, epoch }) => format!("\n#missed {} {}", leader.0, epoch.0),
            Self::Deposed(Leadership { leader, epoch }) => format!("\n#deposed {} {}", leader.0, epoch.0),
            Self::Probe(sent_ms) => format!("\n#probe {sent_ms}"),
            Self::Echo(sent_ms) => format!("\n#echo {sent_ms}"),
        };
        [config, line.as_bytes()].concat().into()
    }

    /// Removes the remark from a notification, if it has one.
    pub(crate) fn take_from(notification: &mut Notification) -> Option<Self> {
        let config = notification.config.as_mut()?;
        let end = config.iter().rposition(|byte| *byte == b'\n')?;
        let mut words = str::from_utf8(&config[end + 1..]).ok()?.split(' ');
        let (kind, first) = (words.next()?, words.next()?);
        let mut leadership = || {
            Some(Leadership {
                leader: ServerId(first.parse().ok()?),
                epoch: Epoch(words.next()?.parse().ok()?),
            })
        };
        let remark = match kind {
            "#missed" => Self::Missed(leadership()?),
            "#deposed" => Self::Deposed(leadership()?),
            "#probe" => Self::Probe(first.parse().ok()?),
            "#echo" => Self::Echo(first.parse().ok()?),
            _ => return None,
        };
        config.truncate(end);
        Some(remark)
    }
}
