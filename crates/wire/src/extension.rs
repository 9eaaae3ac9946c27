//! zkfast's additions to Apache's protocol between servers. `crates/zab/PROTOCOL.md` explains their use.
//!
//! A [`PeerExtension`] is a PING with a zxid above every real one. A [`Remark`] is a comment at the end of a notification's
//! configuration, which other parsers skip. Decoders ignore data after the known fields.

use crate::{Epoch, Notification, Packet, ServerId, Zxid};
use bytes::Bytes;

const REPAIR: i64 = i64::MAX;
const FLAGS: i64 = i64::MAX - 1;
const HEARTBEAT: i64 = i64::MAX - 2;
const JOINT: i64 = i64::MAX - 3;
const SNAPSHOT_RECEIPT: i64 = i64::MAX - 4;
const BRAKING: i64 = i64::MAX - 5;
const DISK_REPORT: i64 = i64::MAX - 6;
const MEMORY: i64 = i64::MAX - 7;

/// The int after the long of a `REPAIR` message.
const REPORT: &[u8] = &2_i32.to_be_bytes();
const ORDER: &[u8] = &3_i32.to_be_bytes();

/// From the leader to a learner that has subscribed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    /// The leader's clock, which the follower echoes.
    pub sent_ms: u64,
    /// The timeout for this link until the next heartbeat. With 0 only syncLimit applies.
    pub timeout_ms: u64,
    /// For how long the leader has received nothing from this follower.
    pub unheard_ms: u64,
    /// The link's smoothed round trip; 0 if it is unknown.
    pub round_trip_ms: u64,
}

/// The state of a member's disks.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiskState {
    #[default]
    Working = 0,
    /// The log's disk has no space for another log file.
    Full = 1,
    /// A write to one of them has not completed for syncLimit.
    Hung = 2,
}

/// A message on the learner link between two zkfast servers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum PeerExtension {
    /// The sender's capabilities.
    Flags(u64),
    /// The transaction after which a DIFF begins. Its timestamp tells two histories with the same zxids apart.
    Joint {
        zxid: Zxid,
        time_ms: i64,
    },
    /// A learner's digest minus the leader's.
    DigestDelta(i64),
    /// The learner must repair itself.
    RepairOrder,
    /// The learner requests heartbeats.
    Subscribe,
    Heartbeat(Heartbeat),
    /// The reply to a heartbeat. `is_slow`: a quorum without the leader responds much faster.
    Echo {
        sent_ms: u64,
        is_slow: bool,
    },
    /// Follows a snapshot. The learner sends it back when it has installed that snapshot.
    SnapshotReceipt,
    /// The leader slows writes for a snapshot, so the learner should forward few at a time.
    Braking,
    /// The state of a learner's disks.
    DiskReport(DiskState),
    /// Before ACKEPOCH: the bytes of the largest tree that this learner accepts while others can serve, and
    /// of the largest that it can load at all.
    TreeLimit {
        accepted: u64,
        loadable: u64,
    },
    /// The other voters can serve without the follower, so it may leave if its memory is short.
    Excused,
    /// In place of a synchronisation: the leader's tree, of so many bytes, exceeds the follower's limit.
    Dismissed(u64),
}

impl PeerExtension {
    /// PINGs from this zxid on are extensions, even if this release cannot decode them.
    pub const FIRST_ZXID: Zxid = Zxid(MEMORY);

    pub fn packet(self) -> Packet {
        let (zxid, longs, rest): (_, &[u64], &[u8]) = match self {
            Self::Flags(flags) => (FLAGS, &[flags], &[]),
            Self::Joint { zxid, time_ms } => (JOINT, &[zxid.0 as u64, time_ms as u64], &[]),
            Self::DigestDelta(delta) => (REPAIR, &[delta as u64], REPORT),
            Self::RepairOrder => (REPAIR, &[0], ORDER),
            Self::Subscribe => (HEARTBEAT, &[], &[]),
            Self::Heartbeat(beat) => {
                (HEARTBEAT, &[beat.sent_ms, beat.timeout_ms, beat.unheard_ms, beat.round_trip_ms], &[])
            }
            Self::Echo { sent_ms, is_slow: false } => (HEARTBEAT, &[sent_ms], &[]),
            Self::Echo { sent_ms, is_slow: true } => (HEARTBEAT, &[sent_ms, 1], &[]),
            Self::SnapshotReceipt => (SNAPSHOT_RECEIPT, &[], &[]),
            Self::Braking => (BRAKING, &[], &[]),
            Self::DiskReport(disk) => (DISK_REPORT, &[disk as u64], &[]),
            Self::TreeLimit { accepted, loadable } => (MEMORY, &[0, accepted, loadable], &[]),
            Self::Excused => (MEMORY, &[1], &[]),
            Self::Dismissed(bytes) => (MEMORY, &[2, bytes], &[]),
        };
        let data = longs.iter().flat_map(|long| long.to_be_bytes()).chain(rest.iter().copied());
        Packet::Ping { zxid: Zxid(zxid), touched: Some(data.collect()) }
    }

    /// Whether `packet` is this message.
    #[doc(hidden)]
    #[inline]
    pub fn is(self, packet: &Packet) -> bool {
        matches!(packet, Packet::Ping { zxid, touched } if Self::decode(*zxid, touched.as_ref()) == Some(self))
    }

    /// Decodes the fields of a PING.
    pub fn decode(zxid: Zxid, data: Option<&Bytes>) -> Option<Self> {
        let data = data.map_or(&[][..], |data| data);
        let long = |index: usize| data.as_chunks().0.get(index).copied().map(u64::from_be_bytes);
        Some(match (zxid.0, long(0), long(1), long(2)) {
            (FLAGS, Some(flags), ..) => Self::Flags(flags),
            (JOINT, Some(zxid), Some(time_ms), _) => {
                Self::Joint { zxid: Zxid(zxid as i64), time_ms: time_ms as i64 }
            }
            (REPAIR, Some(delta), ..) if data[8..].starts_with(REPORT) => Self::DigestDelta(delta as i64),
            (REPAIR, Some(_), ..) if data[8..].starts_with(ORDER) => Self::RepairOrder,
            (HEARTBEAT, None, ..) => Self::Subscribe,
            (HEARTBEAT, Some(sent_ms), Some(timeout_ms), Some(unheard_ms)) => Self::Heartbeat(Heartbeat {
                sent_ms,
                timeout_ms,
                unheard_ms,
                round_trip_ms: long(3).unwrap_or(0),
            }),
            (HEARTBEAT, Some(sent_ms), slow, _) => Self::Echo { sent_ms, is_slow: slow == Some(1) },
            (SNAPSHOT_RECEIPT, ..) => Self::SnapshotReceipt,
            (BRAKING, ..) => Self::Braking,
            (DISK_REPORT, Some(0), ..) => Self::DiskReport(DiskState::Working),
            (DISK_REPORT, Some(1), ..) => Self::DiskReport(DiskState::Full),
            (DISK_REPORT, Some(2), ..) => Self::DiskReport(DiskState::Hung),
            (MEMORY, Some(0), Some(accepted), Some(loadable)) => Self::TreeLimit { accepted, loadable },
            (MEMORY, Some(1), ..) => Self::Excused,
            (MEMORY, Some(2), Some(bytes), _) => Self::Dismissed(bytes),
            _ => return None,
        })
    }
}

/// A leader, and the epoch that it has established.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leadership {
    pub leader: ServerId,
    pub epoch: Epoch,
}

/// An addition to a notification.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Remark {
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
    pub fn append_to(self, config: &Bytes) -> Bytes {
        let line = match self {
            Self::Missed(Leadership { leader, epoch }) => format!("\n#missed {} {}", leader.0, epoch.0),
            Self::Deposed(Leadership { leader, epoch }) => format!("\n#deposed {} {}", leader.0, epoch.0),
            Self::Probe(sent_ms) => format!("\n#probe {sent_ms}"),
            Self::Echo(sent_ms) => format!("\n#echo {sent_ms}"),
        };
        [config, line.as_bytes()].concat().into()
    }

    /// Removes the remark from a notification, if it has one.
    pub fn take_from(notification: &mut Notification) -> Option<Self> {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a rolling upgrade, in which released servers read other bytes.
    #[test]
    fn extensions_keep_their_released_bytes() {
        let beat = Heartbeat { sent_ms: 1, timeout_ms: 2, unheard_ms: 3, round_trip_ms: 4 };
        for (extension, below_max, ints) in [
            (PeerExtension::DigestDelta(-7), 0, &[-1, -7, 2][..]),
            (PeerExtension::RepairOrder, 0, &[0, 0, 3]),
            (PeerExtension::Flags(0x61), 1, &[0, 0x61]),
            (PeerExtension::Subscribe, 2, &[]),
            (PeerExtension::Heartbeat(beat), 2, &[0, 1, 0, 2, 0, 3, 0, 4]),
            (PeerExtension::Echo { sent_ms: 9, is_slow: false }, 2, &[0, 9]),
            (PeerExtension::Echo { sent_ms: 9, is_slow: true }, 2, &[0, 9, 0, 1]),
            (PeerExtension::Joint { zxid: Zxid::new(Epoch(5), 6), time_ms: 7 }, 3, &[5, 6, 0, 7]),
            (PeerExtension::SnapshotReceipt, 4, &[]),
            (PeerExtension::Braking, 5, &[]),
            (PeerExtension::DiskReport(DiskState::Full), 6, &[0, 1]),
            (PeerExtension::DiskReport(DiskState::Hung), 6, &[0, 2]),
            (PeerExtension::TreeLimit { accepted: 8, loadable: 9 }, 7, &[0, 0, 0, 8, 0, 9]),
            (PeerExtension::Excused, 7, &[0, 1]),
            (PeerExtension::Dismissed(9), 7, &[0, 2, 0, 9]),
        ] {
            let zxid = Zxid(i64::MAX - below_max);
            let data: Bytes = ints.iter().copied().flat_map(i32::to_be_bytes).collect();
            assert_eq!(PeerExtension::decode(zxid, Some(&data)), Some(extension));
            for length in 0..data.len() {
                assert_ne!(PeerExtension::decode(zxid, Some(&data.slice(..length))), Some(extension));
            }
            assert_eq!(extension.packet(), Packet::Ping { zxid, touched: Some(data) });
        }
    }
}
