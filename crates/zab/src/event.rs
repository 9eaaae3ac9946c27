//! The inputs of the state machine.

pub use crate::effect::LinkId;
use crate::effect::{EpochFile, Trouble};
use bytes::Bytes;
use zkfast_wire::{
    Epoch, Notification, Packet, ServerId, SessionId, Zxid,
    extension::DiskState,
    quorum::{Batch, ForwardedRequest},
};

/// Something that happened. The driver (the pipeline core, or the simulator) delivers events one at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
    #[doc(hidden)]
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
    /// On the leader: step down, if the other voters are a quorum. For [`Trouble::DiskFull`] they must have space.
    /// A learner leaves its leader if the reason is [`Trouble::DiskHangs`].
    GiveUp {
        /// The reason for stepping down.
        because: Trouble,
    },
    /// On the leader: order nothing more, and step down when everything is committed. The others then elect their most up-to-date
    /// voter. Ignored unless [`Node::can_hand_over`](crate::Node::can_hand_over).
    HandOver,
    /// On the leader: a sync of its own client waits for [`Node::sync_round`](crate::Node::sync_round) to be confirmed.
    Confirm,
    /// On the leader: a learner's sync has come to the head of that learner's forwarded requests.
    Sync {
        /// The learner's link.
        link: LinkId,
    },
}
