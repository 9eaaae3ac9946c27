//! The outputs of the state machine. The driver carries them out in order, and makes no protocol decisions.

use bytes::Bytes;
use zkfast_wire::{
    Ensemble, Epoch, Notification, Packet, ServerId, SessionId, Zxid, ensemble::Member,
    quorum::ForwardedRequest,
};

/// One call of the driver: its time, and the list that collects its effects.
pub(crate) struct Step<'a> {
    /// The driver's monotonic clock. It does not advance during a step.
    pub(crate) now_ms: u64,
    pub(crate) effects: &'a mut Vec<Effect>,
}

/// A connection of the quorum port, numbered by the driver; a number is never used twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LinkId(pub u64);

/// The two epochs that persist across restarts (Q71).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EpochFile {
    /// `acceptedEpoch`: no leader of an older epoch will be followed.
    Accepted,
    /// `currentEpoch`: the log holds the history that this epoch began with.
    Current,
}

/// The role in which a server serves clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Service {
    /// It orders writes itself.
    Leading,
    /// It forwards writes to the leader, and votes.
    Following,
    /// It forwards writes, without a vote.
    Observing,
}

/// Why a server closed a link or left a role. Each has one line in the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, thiserror::Error)]
pub enum EndReason {
    /// The server has just started.
    #[error("started")]
    Started,
    /// The connection broke.
    #[error("the link is down")]
    LinkDown,
    /// Nothing was received within the timeout of this phase.
    #[error("nothing received in time (initLimit while syncing, then syncLimit)")]
    Silent,
    /// A proposal was not acknowledged within syncLimit.
    #[error("a proposal is unacknowledged for longer than syncLimit")]
    Lagging,
    /// The leader could not be reached.
    #[error("the leader cannot be reached")]
    Unreachable,
    /// The other side sent a packet that is not expected in this phase.
    #[error("a packet that is not expected in this phase")]
    OutOfPhase,
    /// A transaction, or a commit, does not follow on the last one.
    #[error("a gap in the sequence of zxids")]
    Gap,
    /// The leader's epoch is older than one already accepted.
    #[error("the leader's epoch is older than one already accepted")]
    OldEpoch,
    /// An accepted epoch is the last one that fits into a zxid, or is invalid: no leader can follow on it.
    #[error("acceptedEpoch leaves no epoch for another leader")]
    EpochsUsedUp,
    /// The follower has a history that this prospective leader lacks (Q47).
    #[error("the follower is ahead of the leader")]
    FollowerAhead,
    /// The follower runs a newer configuration than the leader (Q47).
    #[error("the follower's configuration is newer than the leader's")]
    ConfigAhead,
    /// TRUNC names a transaction that this log does not hold.
    #[error("asked to truncate the log at a transaction that it does not hold")]
    CutOutsideHistory,
    /// The known membership has changed, which may change whether this server counts votes.
    #[error("the ensemble's membership differs from the one this server knew")]
    OtherMembers,
    /// Too few voters came, or acknowledged, within initLimit.
    #[error("no quorum within initLimit")]
    NoQuorum,
    /// Voters that had elected this server vote for another one, and too few are left.
    #[error("its voters now vote for another server")]
    Outvoted,
    /// The server that this one was about to follow is no longer a candidate in that election.
    #[error("its leader now votes for another server")]
    Withdrawn,
    /// Too few voters have sent anything within syncLimit.
    #[error("a quorum of followers is lost")]
    QuorumLost,
    /// TRUNC names a transaction below the oldest snapshot: the next attempt asks for a snapshot.
    #[error("asked to truncate the log below its oldest snapshot")]
    CutBelowSnapshot,
    /// The leader's disk has no free space for the log, and the others' may have (ZOOKEEPER-2247).
    #[error("this leader's disk is full")]
    DiskFull,
    /// The disk has not completed a write for syncLimit, or no more unwritten records fit (ZOOKEEPER-2247).
    #[error("this server's disk hangs")]
    DiskHangs,
    /// Following the leader would discard transactions known to be committed: see [`Effect::Refused`].
    #[error("the leader's history lacks what this server knows to be committed")]
    CommittedAtStake,
    /// The counter of the epoch is used up (ZOOKEEPER-1277).
    #[error("the zxid counter of this epoch is used up")]
    Rollover,
    /// The server does not lead, or not any more.
    #[error("not the leader")]
    NotLeading,
    /// The same server came in on another link.
    #[error("superseded by a newer link of the same server")]
    Superseded,
    /// Another server introduced itself with this server's number.
    #[error("another server has this server's myid")]
    SameServer,
    /// The history that a learner waits for was purged.
    #[error("the history that the learner needs was purged")]
    HistoryGone,
    /// More observers are brought up to date than the configuration allows at once (Q78).
    #[error("too many observers are brought up to date at once; it will come back")]
    TooManyTransfers,
    /// There are more links, or a learner has more pending requests, than the limit allows.
    #[error("too many")]
    TooMany,
    /// See [`Event::OutOfMemory`](crate::Event::OutOfMemory).
    #[error("this server is short of memory")]
    OutOfMemory,
    /// Zxids cannot show that the leader continues this server's history, so the next attempt asks for a snapshot.
    #[error("asking for a snapshot, to check the leader's data against this server's")]
    NeedsSnapshot,
    /// The leader was asked to hand over, and all that it ordered is committed.
    #[error("this leader hands over to another server")]
    HandedOver,
    /// A reconfig is committed that changes the leader, or this server's role.
    #[error("a reconfig has changed the leader or this server's role")]
    Reconfigured,
    /// The server has logged a reconfig whose new voters are missing, and the others can go on without it.
    #[error("a reconfig that only some servers have logged finds no quorum of its new voters")]
    ChangeWithoutQuorum,
    /// An observer is connected to a voter that follows no leader, or to a server that does not vote.
    #[error("this server is no observer master now")]
    NoMaster,
    /// An observer is ahead of its master.
    #[error("the observer master is behind its observer")]
    MasterBehind,
    /// An observer forwarded a write of a session that has moved to another server, and the leader cannot be made to reject it.
    #[error("it has sent a write of a session that has moved to another server")]
    SessionMoved,
    /// A quorum of voters has missed the leader for `leaderTimeout`.
    #[error("a quorum of voters had no contact with the leader for leaderTimeout")]
    Deposed,
}

/// The persistent part of the membership: see [`Effect::StoreMembers`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredMembers {
    /// The committed configuration.
    pub committed: Ensemble,
    /// The pending one.
    pub pending: Option<Ensemble>,
    /// Whether the log or a snapshot has the pending one. If not, it must be stored too, and given back at the next start.
    pub is_logged: bool,
}

/// A finding about the servers' `server` lines, which the driver logs for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum MembersNotice {
    /// The `lines` of `server` allow a second majority, so this server does not help to elect it.
    Conflict { server: ServerId, lines: Ensemble },
    /// `server` was recovered or restored as an ensemble of these `lines`, without this server.
    Foreign { server: ServerId, lines: Ensemble },
    /// This server leads only with a quorum of its `former` lines too.
    TransitionBegan { former: Ensemble },
    /// Only this server's own lines count again.
    TransitionEnded,
    /// This empty server waits up to `limit_ms` for `server`, a connected voter that has sent nothing.
    SilentVoter { server: ServerId, limit_ms: u64 },
    /// This server leads a new ensemble that has had no contact with the voter `server`.
    FormedWithout { server: ServerId },
    /// `server` leads by these `lines`, beside this server's leader.
    OtherLeader { server: ServerId, lines: Ensemble },
}

impl From<MembersNotice> for Effect {
    fn from(notice: MembersNotice) -> Self {
        Self::MembersNotice(Box::new(notice))
    }
}

/// An action for the driver. The enum is exhaustive, so an unhandled effect is a compile error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    // The disk and the tree.
    /// Append this record to the log; answer with [`Event::Durable`](crate::Event::Durable) once a flush covered it.
    /// Keep it at hand until it is applied.
    Append {
        /// Its place in the order, always above everything appended before.
        zxid: Zxid,
        /// The bytes to log.
        record: Bytes,
    },
    /// Every transaction through this one is committed: apply, in order, what is not applied yet.
    Commit {
        /// The last committed transaction; everything appended through it is committed with it.
        through: Zxid,
    },
    /// Apply transactions as recovery does, before any client is served. They belong to the history that this server shares with
    /// its leader, or starts to lead with. Unlike a commit, a later [`Effect::Truncate`] may undo this.
    Replay {
        /// The last transaction to apply.
        through: Zxid,
    },
    /// Cut the log after `zxid`. Wait for a flush in flight first and drop its completion. If the tree has applied
    /// more, rebuild it from snapshot and log; no snapshot above `zxid` may survive (ZOOKEEPER-1549). The next event is
    /// [`Event::Truncated`](crate::Event::Truncated): every other waits, or the server would stand for what it is
    /// cutting off. If it cannot be done, end the process (ZOOKEEPER-3701).
    Truncate {
        /// The last record to keep.
        zxid: Zxid,
    },
    /// A snapshot follows raw on this link. Read it beside the tree that is there, writing it to a temporary snapshot
    /// file; if the link ends before the signature, drop it. When it is complete, let every other event wait, and:
    /// sync the temporary file; cut the log after `zxid`; rename the snapshot and sync the directory; delete snapshots
    /// above `zxid`; let it be the tree; deliver [`Event::Installed`](crate::Event::Installed). A crash in between leaves the old state or a prefix
    /// of it, never a mixture (ZOOKEEPER-2872, 3642).
    Install {
        /// Where the snapshot comes from.
        link: LinkId,
        /// Its zxid.
        zxid: Zxid,
    },
    /// Write an epoch file: temporary file, sync, rename, sync of the directory. Answer with
    /// [`Event::EpochSaved`](crate::Event::EpochSaved).
    SaveEpoch {
        /// Which file.
        file: EpochFile,
        /// The new content.
        epoch: Epoch,
    },

    // Learner links.
    /// Connect to this server's quorum port, resolving its name again; answer with Up or DialFailed.
    Dial {
        /// The server to dial.
        leader: ServerId,
    },
    /// The same with this server's `observerMasterPort`.
    DialMaster {
        /// The follower to dial.
        master: ServerId,
    },
    /// Close this link and discard its queued packets. An `Event::Down` may still follow.
    Close {
        /// The link.
        link: LinkId,
        /// For the log line.
        because: EndReason,
    },
    /// Queue this packet on a link.
    Send {
        /// The link.
        link: LinkId,
        /// The packet.
        packet: Packet,
    },
    /// Queue an ACK for each zxid of this run.
    SendAcks {
        /// The leader's link.
        link: LinkId,
        /// The first, of one epoch with `last`.
        first: Zxid,
        /// The last.
        last: Zxid,
    },
    /// Queue a COMMIT for each zxid of this run.
    SendCommits {
        /// A follower's link.
        link: LinkId,
        /// The first, of one epoch with `last`.
        first: Zxid,
        /// The last.
        last: Zxid,
    },
    /// Queue an INFORM with its record for each zxid of this run.
    SendInforms {
        /// An observer's link.
        link: LinkId,
        /// The first, of one epoch with `last`.
        first: Zxid,
        /// The last.
        last: Zxid,
    },
    /// Queue, for each record above `after` and not above `through`: a PROPOSAL and, up to `committed`, its COMMIT.
    /// Records not at hand are read from the log while the link drains; what is queued after them waits. Answer with
    /// [`Event::Transferred`](crate::Event::Transferred) when the last one was handed to the socket.
    SendHistory {
        /// A learner's link.
        link: LinkId,
        /// The learner's last transaction.
        after: Zxid,
        /// The last record to send.
        through: Zxid,
        /// The last one to commit.
        committed: Zxid,
    },
    /// Queue SNAP and a snapshot of the tree, which shows exactly `zxid` at this moment, and the signature. Answer with
    /// [`Event::Transferred`](crate::Event::Transferred).
    SendSnapshot {
        /// A learner's link.
        link: LinkId,
        /// The last transaction applied to the tree.
        zxid: Zxid,
    },

    // Election links.
    /// Queue this for a peer's election connection, in place of what may be queued there (Q16); dial if there is
    /// none.
    Notify {
        /// The recipient.
        to: ServerId,
        /// The notification.
        notification: Notification,
    },

    // Roles.
    /// Serve clients. Everything that must be visible to them was committed before.
    Serve {
        /// The role.
        service: Service,
        /// In which epoch.
        epoch: Epoch,
    },
    /// Stop serving clients. Discard unanswered requests, and transactions that are prepared but not committed.
    StopServing,
    /// In place of [`Effect::StopServing`] when the counter of the epoch is used up (S25), and at other leader changes with
    /// [`Extensions::keeps_connections`](crate::Extensions::keeps_connections). Clients keep their connections, and their
    /// requests wait. What is replayed from here on shows which of them were ordered; with [`Effect::Serve`] the rest is sent
    /// again, in its order. Before that, the clients are disconnected after all by an [`Effect::Install`], by an
    /// [`Effect::Truncate`] of what was applied, and by a `StopServing`, which comes if the same epoch goes on.
    Suspend,
    /// This server stays out: to follow this leader it would have to discard committed history, which happens only after
    /// others have lost theirs. Its data stays as it is, and an operator must be alerted. It tries again now and then.
    /// The driver records the divergence durably, for as long as [`Node::data`](crate::Node::data) shows it.
    Refused {
        /// The refused leader.
        leader: ServerId,
        /// The known end of that leader's history: the start of its epoch, or the zxid to which it would truncate.
        theirs: Zxid,
        /// Through which transaction this server's history is committed.
        proven: Zxid,
    },
    /// The server looks for a leader now.
    Look {
        /// The reason why the previous role ended.
        because: EndReason,
    },

    // Plumbing between clients and the leader.
    /// On a learner: send a PING with all sessions touched since the last one, in answer to the leader's or unasked.
    AnswerPing {
        /// The leader's link.
        link: LinkId,
        /// To be echoed.
        zxid: Zxid,
    },
    /// On the leader: the sessions that a learner's PING touches, see [`zkfast_wire::quorum::touches`].
    Touched {
        /// The learner's link.
        link: LinkId,
        /// The payload.
        data: Bytes,
    },
    /// On the leader: prepare and submit this. A sync comes back as [`Event::Sync`](crate::Event::Sync) when the
    /// requests before it on this link are submitted.
    Request {
        /// The learner's link; it owns the request.
        link: LinkId,
        /// The request of that learner's client.
        request: Box<ForwardedRequest>,
    },
    /// On the leader: is this session alive? If so it now belongs to this link (S12).
    RevalidateAsked {
        /// The learner's link.
        link: LinkId,
        /// The session.
        session: SessionId,
        /// The timeout it asks for.
        timeout_ms: i32,
    },
    /// On a learner: the leader's answer about a session.
    Revalidated {
        /// The session.
        session: SessionId,
        /// Whether it lives.
        valid: bool,
    },
    /// On a learner: its oldest pending sync is complete.
    SyncDone,

    // Members.
    /// Store this durably before the next effect, and give it back at the next start ([`MembersOnDisk`](crate::MembersOnDisk)). With
    /// `reconfigEnabled`, write the configuration files too (Q66).
    StoreMembers(Box<StoredMembers>),
    /// From now on these are the servers to dial and to notify. If this server is among them, it listens where its line says.
    Connect {
        /// By rising id.
        members: Vec<Member>,
    },
    /// Log this for the operator.
    MembersNotice(Box<MembersNotice>),
    /// This server's file has other members than the ensemble, so that it would count votes wrongly: it takes no part in
    /// elections until it is started with the same lines as the others. An operator must be alerted.
    Uncounted,
    /// Without `reconfigEnabled`: the leader's configuration text, as last seen (Q39, Q55).
    ConfigSeen {
        /// The text (Q60).
        text: Bytes,
    },
}
