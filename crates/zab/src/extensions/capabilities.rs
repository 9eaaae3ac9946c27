//! The flags by which each end of a learner link announces zkfast's protocol extensions, and their encoding.
//!
//! Each end stores the other end's [`Capabilities`]. The exchange is complete before DIFF, TRUNC or SNAP. To add an extension,
//! define a flag here and set it in `Replica::leader_capabilities`, `Learner::own_capabilities` or `Observers::new`.
//!
//! Flags travel in a PING, [`PeerExtension::Flags`]: the learner's before ACKEPOCH, the leader's after it. Only zkfast
//! servers are sent that PING, and they ignore unknown flags. The [`LEGACY`] flags have the encodings that earlier releases read, and
//! the PING is omitted if there are no others. An earlier learner ignores it. An earlier leader reads it as `CLIENTS_WAIT`, which only
//! makes it prefer DIFF to SNAP.

use bytes::Bytes;
use std::ops::{BitOr, BitOrAssign};
use zkfast_wire::{
    Packet, Zxid,
    extension::PeerExtension,
    quorum::{PROTOCOL_VERSION, ZKFAST_PROTOCOL_VERSION},
};

/// A set of flags. It is empty for an Apache server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Capabilities(u64);

impl Capabilities {
    pub(crate) const NONE: Self = Self(0);
    /// Either end: a zkfast server, which accepts PINGs during the handshake.
    pub(crate) const ZKFAST: Self = Self(1);
    /// Leader: it logs session moves, and changes a learner's role on the open link. A master passes its leader's flag on.
    pub(crate) const RECORDS_MOVES: Self = Self(1 << 1);
    /// The leader's end of the link is a follower that relays for observers.
    pub(crate) const OBSERVER_MASTER: Self = Self(1 << 2);
    /// Learner: its clients wait for this epoch, and a snapshot would disconnect them.
    pub(crate) const CLIENTS_WAIT: Self = Self(1 << 3);
    /// Learner: it has `reconfigEnabled`.
    pub(crate) const RECONFIG: Self = Self(1 << 4);
    /// Leader: it accepts digest reports ([`crate::trust::repair`]).
    pub(crate) const COMPARES_DIGESTS: Self = Self(1 << 5);
    /// Leader: it sends heartbeats to the learners that subscribe ([`crate::extensions::silence`]).
    pub(crate) const HEARTBEATS: Self = Self(1 << 6);
    /// Leader: it takes ClickHouse Keeper's writes. A master passes its leader's flag on.
    pub(crate) const KEEPER_WRITES: Self = Self(1 << 7);
    /// Learner: it handles [`PeerExtension::SnapshotReceipt`] and [`PeerExtension::Braking`]. Leader: it
    /// slows its writes for a voter's snapshot.
    pub(crate) const FLOW_CONTROL: Self = Self(1 << 8);
    /// Learner: it sends a [`PeerExtension::DiskReport`] at UPTODATE and at each change. Leader: it accepts them.
    pub(crate) const DISK_REPORTS: Self = Self(1 << 9);

    /// Whether all of `flags` are set.
    pub(crate) const fn has(self, flags: Self) -> bool {
        self.0 & flags.0 == flags.0
    }

    /// These flags if `condition` holds, otherwise none.
    pub(crate) const fn when(self, condition: bool) -> Self {
        if condition { self } else { Self::NONE }
    }

    const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitOr for Capabilities {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        self.with(other)
    }
}

impl BitOrAssign for Capabilities {
    fn bitor_assign(&mut self, other: Self) {
        *self = self.with(other);
    }
}

// Encoding

/// The first five flags, which [`VERSIONS`] and [`LEARNER_PINGS`] encode. Do not extend these tables.
const LEGACY: Capabilities = Capabilities(0b1_1111);

/// The protocol versions in FOLLOWERINFO, OBSERVERINFO and LEADERINFO, most specific first. Each implies `ZKFAST`.
const VERSIONS: [(i32, Capabilities); 4] = [
    (0x1_7a69, Capabilities::OBSERVER_MASTER.with(Capabilities::RECORDS_MOVES)),
    (0x1_7a68, Capabilities::OBSERVER_MASTER),
    (0x1_7a67, Capabilities::RECORDS_MOVES),
    (ZKFAST_PROTOCOL_VERSION, Capabilities::NONE),
];

/// The zxids of a learner's empty PINGs before ACKEPOCH.
const LEARNER_PINGS: [(Zxid, Capabilities); 2] =
    [(Zxid(0), Capabilities::CLIENTS_WAIT), (Zxid(1), Capabilities::RECONFIG)];

impl Capabilities {
    /// The protocol version for this end's first packet.
    pub(crate) fn version(self) -> i32 {
        let found = VERSIONS.iter().find(|(_, flags)| self.has(Self::ZKFAST | *flags));
        found.map_or(PROTOCOL_VERSION, |(version, _)| *version)
    }

    /// The version in LEADERINFO. An Apache learner is sent Apache's.
    pub(crate) fn version_for(self, learner: Self) -> i32 {
        self.when(learner.has(Self::ZKFAST)).version()
    }

    pub(crate) fn from_version(version: i32) -> Self {
        let found = VERSIONS.iter().find(|(known, _)| *known == version);
        found.map_or(Self::NONE, |(_, flags)| Self::ZKFAST | *flags)
    }

    /// The packets that announce to `peer` the flags that the version does not carry.
    pub(crate) fn packets_for(self, peer: Self) -> impl Iterator<Item = Packet> {
        let own = self.when(peer.has(Self::ZKFAST));
        let legacy = LEARNER_PINGS.into_iter().filter(move |(_, flag)| own.has(*flag));
        legacy
            .map(|(zxid, _)| Packet::Ping { zxid, touched: None })
            .chain((!LEGACY.has(own)).then(|| PeerExtension::Flags(own.0).packet()))
    }

    /// The flags in a PING that the leader sends after ACKEPOCH.
    pub(crate) fn from_ping(zxid: Zxid, data: Option<&Bytes>) -> Self {
        if let Some(PeerExtension::Flags(bits)) = PeerExtension::decode(zxid, data) {
            Self(bits)
        } else {
            Self::NONE
        }
    }

    /// The flags in a PING that a learner sends before ACKEPOCH.
    pub(crate) fn from_learner_ping(zxid: Zxid, data: Option<&Bytes>) -> Self {
        let legacy = LEARNER_PINGS.iter().find(|(known, _)| *known == zxid);
        legacy.map_or_else(|| Self::from_ping(zxid, data), |(_, flag)| *flag)
    }
}

#[cfg(test)]
mod tests {
    use super::{Capabilities as Flags, *};

    const FUTURE: Flags = Flags(1 << 40);

    /// Danger: a rolling upgrade turns an extension off, or sends an Apache server a packet that it rejects.
    #[test]
    fn earlier_releases_and_apache_get_their_own_encodings() {
        for (flags, version) in [
            (Flags::NONE, 0x17a66),
            (Flags::RECORDS_MOVES, 0x17a67),
            (Flags::OBSERVER_MASTER, 0x17a68),
            (Flags::OBSERVER_MASTER | Flags::RECORDS_MOVES, 0x17a69),
        ] {
            let own = Flags::ZKFAST | flags;
            assert_eq!((own | FUTURE).version_for(Flags::ZKFAST), version);
            assert_eq!(Flags::from_version(version), own);
            assert_eq!(own.packets_for(Flags::ZKFAST).count(), 0);
            assert_eq!(own.version_for(Flags::from_version(0x10000)), 0x10000);
        }
        let learner = Flags::ZKFAST | Flags::CLIENTS_WAIT | Flags::RECONFIG;
        let pings = [0, 1].map(|zxid| Packet::Ping { zxid: Zxid(zxid), touched: None });
        assert!(learner.packets_for(Flags::ZKFAST).eq(pings));
        assert_eq!((learner | FUTURE).packets_for(Flags::NONE).count(), 0);
    }

    #[test]
    fn new_flag_arrives_in_either_direction() {
        let check = |own: Flags, decode: fn(Zxid, Option<&Bytes>) -> Flags| {
            let mut received = Flags::from_version(own.version());
            for packet in own.packets_for(Flags::ZKFAST) {
                let Packet::Ping { zxid, touched } = packet else { panic!("{packet:?}") };
                received |= decode(zxid, touched.as_ref());
            }
            assert_eq!(received, own);
        };
        check(Flags::ZKFAST | Flags::RECONFIG | FUTURE, Flags::from_learner_ping);
        check(Flags::ZKFAST | Flags::COMPARES_DIGESTS | FUTURE, Flags::from_ping);
    }

    #[test]
    fn other_pings_set_no_flags() {
        assert_eq!(Flags::from_ping(Zxid(1), None), Flags::NONE);
        for (zxid, length) in [(Zxid(i64::MAX - 1), 7), (Zxid(2), 8)] {
            assert_eq!(Flags::from_learner_ping(zxid, Some(&vec![0xff; length].into())), Flags::NONE);
        }
    }
}
