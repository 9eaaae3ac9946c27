//! The pipeline's interface to the other servers: packets and events, independent of the transport. Names
//! such as Up, Down and Transferred are variants of [`Event`].
//!
//! [`Links`](super::Links) carries them over sockets. The simulator of the whole server (`tests/simulators/turns`) has links of its own, which
//! delay and break as a seed decides. The choice is made when the server is built, so that no packet pays for it.

use super::{LinkError, LinkQueue, SnapshotEnd, SnapshotReader, Source, Waker};
use crate::metrics::{LinkMetrics, snapshot::LearnerStatus};
use std::{io, time::Duration};
use zkfast_wire::{
    Notification, Packet, ServerId, Zxid,
    ensemble::Member,
    quorum::{BorrowedRequest, Proposals},
};
use zkfast_zab::{Event, LinkId};

/// Every connection between this server and the others.
pub trait PeerLinks {
    /// Sizes the buffers for a new memory limit.
    fn set_budget(&mut self, budget: zkfast_config::MemoryBudget, frame_bytes_limit: u32);

    /// Lets a link's queue exceed its usual limit, up to `bytes`.
    fn set_spare_bytes(&mut self, bytes: usize);

    /// Sleeps until a socket is ready, another thread wakes the pipeline, a deadline of the links has come,
    /// or `limit` is over. A `limit` of zero only polls, and may leave new input to the next call. Call
    /// [`flush`](Self::flush) first.
    ///
    /// # Errors
    /// If the kernel refuses to wait: the process cannot go on.
    fn sleep(&mut self, limit: Duration) -> Result<(), LinkError>;

    /// Appends what has happened since the last call: Up, Down, DialFailed, DialTimedOut, Packet, Batch,
    /// Transferred, PeerUp, PeerDown, Notification. Reads a bounded part of each socket that the last
    /// [`sleep`](Self::sleep) found ready.
    ///
    /// # Errors
    /// If the last attempt to bind a port has failed.
    fn receive(&mut self, events: &mut Vec<Event>) -> Result<(), LinkError>;

    /// Connects to a server's quorum port, resolving its names again. Up, DialFailed or DialTimedOut follows,
    /// unless another dial is asked for before. The TCP connect to each address may take `connect_limit` plus
    /// [`CONNECT_ROUND_TRIPS`](zkfast_zab::CONNECT_ROUND_TRIPS) round trips.
    fn dial(&mut self, leader: ServerId, connect_limit: Duration);

    /// As [`dial`](Self::dial), to a follower's `observerMasterPort`.
    fn dial_master(&mut self, master: ServerId, connect_limit: Duration);

    /// Whether this server leads now. A leader stops listening on `observerMasterPort`.
    fn set_leading(&mut self, leads: bool);

    /// Replaces the set of servers and their addresses. This server listens at the addresses in its entry, or keeps its listeners
    /// if it has no entry.
    ///
    /// # Errors
    /// If its new ports cannot be bound.
    fn set_members(&mut self, members: &[Member]) -> Result<(), LinkError>;

    /// Closes a link, and discards its queue. No Down follows.
    fn close(&mut self, link: LinkId);

    /// Queues a message on a peer's election connection in place of the one that may wait there (row Q16),
    /// and dials if there is no connection. A message to this server itself is returned by the next
    /// [`receive`](Self::receive).
    fn notify(&mut self, to: ServerId, notification: Notification);

    /// Queues a packet. A record in it is not copied (rows Q31, Q37). On a link that has gone this does
    /// nothing: its Down is on the way. UPTODATE opens the link for forwarded client requests; before that a
    /// long packet of a learner closes it.
    fn send(&mut self, link: LinkId, packet: &Packet);

    /// Queues a PROPOSAL for each transaction.
    fn send_proposals(&mut self, link: LinkId, batch: &Proposals);

    /// Queues a REQUEST.
    fn send_request(&mut self, link: LinkId, request: BorrowedRequest<'_>);

    /// Queues an ACK for each zxid from `first` through `last`, which are of one epoch.
    fn send_acks(&mut self, link: LinkId, first: Zxid, last: Zxid);

    /// Queues a COMMIT for each zxid from `first` through `last`, which are of one epoch. This may flush the
    /// link at once.
    fn send_commits(&mut self, link: LinkId, first: Zxid, last: Zxid);

    /// Queues what `source` will produce on a thread of its own; what is queued later waits for its end. When the last
    /// byte was handed to the socket, Transferred with `through` follows. An error of the source closes the link.
    ///
    /// # Errors
    /// If no thread can be started; nothing is queued then.
    fn stream(&mut self, link: LinkId, through: Zxid, source: Source) -> io::Result<()>;

    /// Requests a Transferred event with `through` once the link's current queue is written to its socket. It
    /// is used for history that was already in memory.
    fn mark_transferred(&mut self, link: LinkId, through: Zxid);

    /// Hands over the snapshot that follows SNAP on a learner's link, for a thread to read. The links have
    /// stopped at SNAP and read nothing more from this socket until [`resume`](Self::resume); sending
    /// continues.
    ///
    /// `None` if the link has gone, or SNAP was not the last packet that came from it.
    fn take_snapshot_reader(&mut self, link: LinkId) -> Option<SnapshotReader>;

    /// Resumes reading packets after a snapshot. They are returned with the next [`receive`](Self::receive).
    fn resume(&mut self, end: SnapshotEnd);

    /// Writes what is queued: one call for each socket that has something.
    fn flush(&mut self);

    /// Lets any thread end the pipeline's sleep.
    fn waker(&self) -> Waker;

    /// Calls `note` with each learner link on which bytes have arrived since the last call.
    fn take_receiving(&mut self, note: impl FnMut(LinkId));

    /// If this server dialled `link`, and closed it because of a packet above its own limit: that limit in
    /// bytes.
    fn take_exceeded_limit(&mut self, link: LinkId) -> Option<usize>;

    /// The send queues that hold more than `bytes`.
    fn queues_above(&self, bytes: usize) -> Vec<LinkQueue>;

    /// The server at the other end of a link, if known.
    fn server_at(&self, link: LinkId) -> Option<ServerId>;

    /// Queue statistics of each learner since startup. The links do not track acknowledgements.
    fn learner_queues(&self) -> Vec<LearnerStatus>;

    /// Metrics of the learner connections.
    fn link_metrics(&self) -> Vec<LinkMetrics>;
}
