//! The inputs of the state machine.

use crate::effect::{EndReason, EpochFile, LinkId};
use bytes::Bytes;
use zkfast_wire::{
    Epoch, Notification, Packet, ServerId, SessionId, Zxid,
    extension::DiskState,
    quorum::{Batch, ForwardedRequest},
};

/// Something that happened. The driver (the pipeline core, or the simulator) delivers events one at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Time has passed. Delivered at least every [`Node::tick_every_ms`](crate::Node::tick_every_ms).
    Tick,
    /// It is time to renew the [lease](crate::Node::lease_ms).
    Heartbeat {
        /// The driver knows of all session touches up to this time, which is not after now.
        at_ms: u64,
    },

    // The server's own clients and disk.
    /// A transaction that this server, as leader or alone, has prepared under
    /// [`Node::next_zxid`](crate::Node::next_zxid).
    Submit {
        /// The last result of `next_zxid`.
        zxid: Zxid,
        /// `TxnHeader`, body and digest, encoded once; opaque here.
        record: Bytes,
    },
    /// On the leader, before a transaction is committed: applying it may block the driver for longer than
    /// `leaderTimeout`.
    LongWork {
        /// The transaction.
        zxid: Zxid,
    },
    /// The log reports that every record appended so far through `zxid` survives a loss of power.
    ///
    /// One event acknowledges a whole group commit. It may come late (`zxid` already known durable): then it is
    /// ignored.
    Durable {
        /// [`Node::epoch`](crate::Node::epoch) now. Only a standalone server checks it; a member goes by `zxid` alone.
        epoch: Epoch,
        /// The last record that the flush covered.
        zxid: Zxid,
    },
    /// The state of the disks has changed. With a full disk a member lets others stand for election. With a hung
    /// disk it abstains, and keeps only a role in which it already serves.
    Disk(DiskState),
    /// An epoch file is on disk: written, synced, renamed, directory synced.
    EpochSaved {
        /// Which file.
        file: EpochFile,
        /// Its content.
        epoch: Epoch,
    },
    /// The log ends at `zxid` now, all of it is durable, and the tree shows no later transaction.
    Truncated {
        /// The last record that is left.
        zxid: Zxid,
    },
    /// In place of [`Event::Truncated`]: the files are damaged. The member needs a snapshot.
    TruncateFailed,
    /// The snapshot that followed SNAP is on disk and is the tree now.
    Installed {
        /// Its zxid.
        zxid: Zxid,
    },
    /// At the start: the disk records a divergence ([`Effect::Refused`](crate::Effect::Refused)). The server does not vote.
    Diverged,
    /// The snapshot that followed SNAP was discarded: it contradicts this server's committed history or, after a divergence,
    /// cannot be shown to contain that history. Or, with a DIFF: the leader has another transaction under this zxid.
    Foreign {
        /// Its zxid.
        zxid: Zxid,
    },
    /// Right after [`Event::Installed`]: the snapshot has this configuration in `/zookeeper/config`.
    Members {
        /// The text (Q60).
        text: Bytes,
    },
    /// To send the records above `floor` is cheaper than to send a snapshot (`snapshotSizeFactor`, Q49). Before the first
    /// such event only the number of the missing records decides.
    Cheaper {
        /// A learner whose log ends before this zxid is sent a snapshot, unless it lacks at most `commitLogCount` records.
        floor: Zxid,
    },
    /// Records through `floor` are no longer in the log.
    Purged {
        /// The last record that is gone.
        floor: Zxid,
    },
    /// A result of the driver's checks of its data.
    Integrity(IntegrityEvent),
    /// An operator accepts that this member votes without what it has lost. Ignored unless the member is
    /// recovering, refuses candidates or has no leader.
    LossAccepted {
        /// The calendar time of the consent. Other voters compare it with the time of their last commit.
        consent_ms: i64,
    },
    /// This member's role ends for lack of memory. It keeps its tree.
    OutOfMemory,
    /// A fact for later decisions. It has no effects, so the driver may deliver it while it carries out
    /// others.
    Hint(Hint),

    // Learner links.
    /// A connection of the quorum port is up.
    Up {
        /// Its number.
        link: LinkId,
        /// The server that this server dialled; `None` where the other side did.
        dialled: Option<ServerId>,
    },
    /// Another server has connected to `observerMasterPort`.
    ObserverUp {
        /// The connection's number.
        link: LinkId,
    },
    /// A connection is gone, whichever side closed it. Nothing more comes from it.
    Down {
        /// Its number.
        link: LinkId,
    },
    /// The leader's quorum port could not be reached.
    DialFailed {
        /// The server that was dialled.
        leader: ServerId,
    },
    /// A packet of a learner link.
    Packet {
        /// Where it came from.
        link: LinkId,
        /// The packet.
        packet: Packet,
    },
    /// Consecutive packets of one type. A driver may offer them to [`Node::accept`](crate::Node::accept) first.
    Batch {
        /// Where they came from.
        link: LinkId,
        /// The packets.
        batch: Batch,
    },
    /// Before a tick: bytes have arrived on a learner link since the last tick, whether or not they have completed a packet.
    Receiving {
        /// The link.
        link: LinkId,
    },
    /// Before a tick: the driver has stopped reading its links since the last tick, because this server is behind.
    ReadsPaused,
    /// The data of a [`SendHistory`](crate::Effect::SendHistory) or [`SendSnapshot`](crate::Effect::SendSnapshot) has been
    /// written to the socket.
    Transferred {
        /// On which link.
        link: LinkId,
        /// The last transaction of it.
        through: Zxid,
    },

    // Election links.
    /// The election connection with this server is up.
    PeerUp {
        /// The other server.
        peer: ServerId,
    },
    /// The election connection with a peer has closed.
    PeerDown {
        /// The other server.
        peer: ServerId,
    },
    /// A message of the election port.
    Notification {
        /// The sender.
        from: ServerId,
        /// The message.
        notification: Notification,
    },

    // Plumbing between clients and the leader.
    /// On a learner: a client's write, sync, createSession or closeSession, for the leader.
    Forward {
        /// The request.
        request: Box<ForwardedRequest>,
    },
    /// On a learner: a client came back with this session; is it alive?
    Revalidate {
        /// The session.
        session: SessionId,
        /// The timeout it asks for.
        timeout_ms: i32,
    },
    /// On an observer master: send this to the leader, and the answer to the observer.
    Relay {
        /// The observer's link.
        link: LinkId,
        /// A REQUEST or a REVALIDATE.
        packet: Packet,
    },
    /// On the leader: the answer to [`RevalidateAsked`](crate::Effect::RevalidateAsked).
    RevalidateAnswer {
        /// The learner's link.
        link: LinkId,
        /// The session.
        session: SessionId,
        /// Whether it lives.
        valid: bool,
    },
    /// On the leader: step down, if the other voters are a quorum. For [`EndReason::DiskFull`] they must have
    /// space. A learner leaves its leader if the reason is [`EndReason::DiskHangs`].
    Resign {
        /// The reason for stepping down.
        because: EndReason,
    },
    /// On the leader: order nothing more, and step down when everything is committed. The others then elect their most up-to-date
    /// voter. Ignored unless they are a quorum without this leader.
    HandOver,
    /// On the leader: a sync of its own client waits for a [`PingRound`](crate::PingRound) to be confirmed.
    Confirm,
    /// On the leader: a learner's sync has come to the head of that learner's forwarded requests.
    Sync {
        /// The learner's link.
        link: LinkId,
    },
}

/// A result of the driver's checks of its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IntegrityEvent {
    /// The tree's digest was compared with that of transaction `zxid`. Deliver it with every tick, and when a
    /// difference appears.
    Compared {
        /// The last transaction that had a digest.
        zxid: Zxid,
        /// The last transaction before the digests differed, and the tree's digest minus that of `zxid`.
        difference: Option<(Zxid, i64)>,
    },
    /// The tree in memory is damaged. The role ends, so that the driver can rebuild the tree from its files.
    Damaged,
    /// The driver's files cannot replace the damaged tree.
    RebuildFailed,
    /// The tree has outgrown this learner's memory. The role ends, and the next one begins with a snapshot: a
    /// DIFF would pass through even larger states.
    TooLarge,
}

/// See [`Event::Hint`]. Safety depends on none of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hint {
    /// A learner that lacks this transaction is too many bytes behind for live traffic, and is first sent
    /// more history.
    NearFrom(Zxid),
    /// Whether this voter is short of memory. If so, it lets the others stand in its next election.
    ShortOfMemory(bool),
    /// This voter is short of memory, and pauses: for 5 ticks it joins no leader that the others have elected
    /// without it.
    StayOut,
    /// Before the role ends: this learner cannot store or load what its leader sends. It pauses, because the
    /// next attempt would probably fail too. A voter does so only while the others have a quorum.
    LocalFailure {
        /// The duration of the failed snapshot, or 0.
        transfer_ms: u64,
    },
    /// The cause of a pause may be gone.
    EndPause,
    /// The driver has seen that a quorum reports this leader as slow.
    SlowLeader,
}
