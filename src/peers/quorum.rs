//! Learner connections (rows Q30-Q46, Q76): those that a leader or observer master accepts, and the one that
//! a learner dials.
//!
//! `zab` decides which packets are sent and when. This module only decodes and encodes them, within limits.

use super::{
    authentication::Opened,
    context::{LinkContext, SocketOwner},
    dial::{Dial, DialEvent, DialFailure, host_names},
    inbox::{Decoded, Garbage, Inbox},
    names::LookupResult,
    outbox::{Outbox, WriteError, WriteOutcome},
    poller::{Ready, Token, is_transient},
    purpose::DialOwner,
    snapshot::{FailedSnapshots, SnapshotEnd, SnapshotReader},
    stream::{self, Source},
};
use crate::metrics::{
    histogram::Histogram,
    links::{LinkFailureCounts, LinkMetrics, Traffic},
    mutex::locked,
    snapshot::LearnerStatus,
};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
    net::{SocketAddr, TcpStream},
    sync::Arc,
    time::{Duration, Instant},
};
use zkfast_config::{ensemble::HostPort, limits};
use zkfast_tls::{
    SharedStream,
    quorum::{port::Port, security::CallOptions},
};
use zkfast_wire::{
    Packet, ServerId, Zxid, quorum,
    quorum::{Batch, Direction},
};
use zkfast_zab::{Event, LinkId};

#[derive(Debug, thiserror::Error)]
enum LinkFailure {
    #[error("the other side closed it")]
    Ended,
    #[error("{0}")]
    Broken(io::Error),
    #[error("received bytes that are not a packet: {0}")]
    Garbage(Garbage),
    #[error(
        "{0} bytes are kept for packets of learners that are not whole yet, and most of them for this one"
    )]
    Crowded(usize),
    #[error(
        "{0} bytes wait to be sent to it, more than a link may hold: the other side reads too slowly. It reconnects and catches up; check its network and disk"
    )]
    Overflow(usize),
    #[error("the history or snapshot for it could not be read: {0}")]
    Transfer(io::Error),
    #[error("{0}")]
    Snapshot(String),
}

enum Incoming {
    Packets,
    /// SNAP was the last packet; the bytes after it are kept for the snapshot reader.
    SnapshotDue(Bytes),
    /// The snapshot reader is reading from the socket.
    SnapshotTaken,
}

struct Link {
    stream: Arc<SharedStream>,
    token: Token,
    address: SocketAddr,
    /// The server that this one dialled; `None` for an incoming connection.
    dialled: Option<ServerId>,
    claimed_id: Option<ServerId>,
    up_at: Instant,
    received_at: Instant,
    incoming: Incoming,
    inbox: Inbox,
    outbox: Outbox,
    wants_write: bool,
    /// Reading is paused by [`QuorumPort::pace_observers`].
    is_paused: bool,
    /// The link is in [`QuorumPort::dirty`].
    is_dirty: bool,
    /// The socket was readable since the last [`QuorumPort::take_receiving`].
    is_receiving: bool,
    average_read_bytes: usize,
    traffic: Traffic,
}

impl Link {
    fn server(&self) -> Option<ServerId> {
        self.dialled.or(self.claimed_id)
    }

    /// Whether the socket is registered with epoll.
    fn is_watched(&self) -> bool {
        matches!(self.incoming, Incoming::Packets)
    }
}

/// The limit on unsent bytes in the kernel's socket buffer. By default it buffers 4 MiB, which no heartbeat can overtake.
const UNSENT_BYTES_MAX: u32 = 512 << 10;

/// From this length on, copying a read takes longer than another system call.
const IN_PLACE_BYTES_MIN: usize = 8 << 10;

/// While more bytes than these wait for the leader, an observer master reads nothing from its observers.
const RELAYED_BYTES_MAX: usize = 1 << 20;

/// The queue time of one in this many packets is measured, as Apache's leader does (`LearnerHandler`,
/// markerPacketInterval).
const TIMED_ONE_IN: u64 = 1000;

/// The present state of a link's send queue.
#[derive(Clone, Copy, Debug)]
pub struct LinkQueue {
    pub(crate) link: LinkId,
    pub(crate) queued_bytes: usize,
    /// The bytes sent since the link came up.
    pub(crate) sent_bytes: u64,
}

/// Statistics of a learner's send queue (row O105).
#[derive(Default)]
struct QueueStats {
    /// Packets left in it, after each attempt to send.
    packets: Histogram,
    /// How long one in [`TIMED_ONE_IN`] packets waited, milliseconds.
    wait_ms: Histogram,
}

#[derive(Default)]
pub(super) struct QuorumPort {
    links: BTreeMap<LinkId, Link>,
    next_id: u64,
    dial: Option<(ServerId, Dial)>,
    dials_observer_master: bool,
    /// Links with something to write that was not tried yet.
    dirty: Vec<LinkId>,
    /// The learner that last forwarded a request, until it is sent a commit. Its link is flushed first, because a client is
    /// waiting there, which may not be true of the other learners.
    requester: Option<LinkId>,
    /// Links that wait for a thread to produce the next piece.
    starved: BTreeSet<LinkId>,
    failed_snapshots: FailedSnapshots,
    /// Links that overflowed while something was queued for them.
    overflowed: Vec<LinkId>,
    /// A send queue may exceed its usual limit up to this many bytes.
    pub(super) spare_bytes: usize,
    /// The last dialled link that was closed for an oversized packet, and the limit in bytes.
    pub(super) exceeded_limit: Option<(LinkId, usize)>,
    has_logged_refusal: bool,
    pub(super) failure_counts: LinkFailureCounts,
    /// Queue statistics of learners that have sent their server id; kept after their links close.
    queues: BTreeMap<ServerId, QueueStats>,
    /// A reused buffer for the transfers that one write completes.
    marks: Vec<Zxid>,
}

impl QuorumPort {
    // Connection setup

    /// Adds a connection that was accepted on a learner port and has passed any required authentication.
    pub(super) fn accepted(&mut self, port: Port, opened: Opened, context: &mut LinkContext) {
        opened.log_login();
        if self.links.len() >= context.options.links_max {
            self.failure_counts.refused += 1;
            if !std::mem::replace(&mut self.has_logged_refusal, true) {
                log::warn!("refusing learners: {} are connected already", self.links.len());
            }
            return;
        }
        self.has_logged_refusal = false;
        let address = opened.address;
        if let Err(error) = self.add_link(opened, None, port, context) {
            log::warn!("a learner at {address} cannot be served: {error}");
        }
    }

    /// Turns a connection into a link, and reports it to `zab`.
    fn add_link(
        &mut self,
        opened: Opened,
        dialled: Option<ServerId>,
        port: Port,
        context: &mut LinkContext,
    ) -> io::Result<()> {
        let Opened { stream, address, received, .. } = opened;
        if let Err(error) = set_socket_options(stream.socket(), context) {
            // The link works without these options, but is slower or takes longer to detect a dead peer.
            log::debug!("{address} refuses a socket option: {error}");
        }
        let id = LinkId(self.next_id);
        let token = context.watch(&stream, SocketOwner::Link(id))?;
        self.next_id += 1;
        let direction = if dialled.is_some() { Direction::ToLearner } else { Direction::ToLeader };
        let link = Link {
            stream,
            token,
            address,
            dialled,
            claimed_id: None,
            up_at: context.now,
            received_at: context.now,
            incoming: Incoming::Packets,
            inbox: Inbox::new(direction, context.options.packet_bytes_max),
            outbox: Outbox::default(),
            wants_write: false,
            is_paused: false,
            is_dirty: false,
            is_receiving: false,
            average_read_bytes: 0,
            traffic: Traffic { bytes_received: received.len() as u64, ..Traffic::default() },
        };
        self.links.insert(id, link);
        context.events.push(match port {
            Port::Observers => Event::ObserverUp { link: id },
            Port::Quorum | Port::Election => Event::Up { link: id, dialled },
        });
        self.feed(id, &received, context);
        Ok(())
    }

    /// Connects to a leader, or to a master at `observer_port`; an earlier dial is cancelled.
    pub(super) fn dial(
        &mut self,
        leader: ServerId,
        observer_port: Option<u16>,
        connect_limit: Duration,
        context: &mut LinkContext,
    ) {
        self.dials_observer_master = observer_port.is_some();
        if let Some((_, mut dial)) = self.dial.take() {
            dial.cancel(context);
        }
        let hosts = learner_addresses(leader, observer_port, context);
        let call_options = CallOptions { hosts: host_names(&hosts), ..CallOptions::default() };
        let dial = Dial::start(DialOwner::Learner, hosts, call_options, context);
        self.dial = Some((leader, dial.with_connect_limit(connect_limit)));
    }

    pub(super) fn dial_event(&mut self, event: DialEvent, context: &mut LinkContext) {
        let Some((leader, ref mut dial)) = self.dial else { return };
        let Some(opened) = dial.handle(event, context) else { return };
        dial.cancel(context);
        self.dial = None;
        let address = opened.address;
        if let Err(error) = self.add_link(opened, Some(leader), Port::Quorum, context) {
            self.dial_failed(leader, &DialFailure::Connect(address, error.to_string()), context);
        }
    }

    pub(super) fn name_found(&mut self, host: &str, found: &LookupResult) {
        if let Some((_, dial)) = &mut self.dial {
            dial.name_found(host, found);
        }
    }

    pub(super) fn advance(&mut self, context: &mut LinkContext) {
        let Some((leader, ref mut dial)) = self.dial else { return };
        if let Err(failure) = dial.progress(context) {
            self.dial_failed(leader, &failure, context);
        }
    }

    fn dial_failed(&mut self, leader: ServerId, failure: &DialFailure, context: &mut LinkContext) {
        self.dial = None;
        let role = if self.dials_observer_master { "an observer master" } else { "the elected leader" };
        log::info!("server {leader}, {role}, cannot be reached yet: {failure}");
        context.events.push(match failure {
            DialFailure::ConnectTimeout(_) => Event::DialTimedOut { leader },
            _ => Event::DialFailed { leader },
        });
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.dial.as_ref().map(|(_, dial)| dial.next_deadline())
    }

    // Bytes in

    pub(super) fn ready(&mut self, id: LinkId, ready: Ready, context: &mut LinkContext) {
        if ready.writable {
            self.mark_dirty(id);
        }
        let Some(link) = self.links.get_mut(&id).filter(|link| ready.readable && link.is_watched()) else {
            return;
        };
        link.is_receiving = true;
        let is_in_place = link.average_read_bytes >= IN_PLACE_BYTES_MIN && !link.stream.is_secure();
        let read = match is_in_place {
            true => link.inbox.read_in_place(link.stream.socket()),
            false => (&*link.stream).read(&mut context.scratch),
        };
        let read = match read {
            Ok(0) => return self.fail(id, &LinkFailure::Ended, context),
            Ok(read) => read,
            Err(error) if is_transient(&error) => return,
            Err(error) => return self.fail(id, &LinkFailure::Broken(error), context),
        };
        link.received_at = context.now;
        link.traffic.bytes_received += read as u64;
        link.average_read_bytes = (7 * link.average_read_bytes + read) / 8;
        let scratch = std::mem::take(&mut context.scratch);
        self.feed(id, if is_in_place { &[] } else { &scratch[..read] }, context);
        context.scratch = scratch;
    }

    fn feed(&mut self, id: LinkId, read: &[u8], context: &mut LinkContext) {
        let Some(link) = self.links.get_mut(&id) else { return };
        let (traffic, claimed_id, requester) = (&mut link.traffic, &mut link.claimed_id, &mut self.requester);
        let fed = link.inbox.feed(read, |decoded| {
            let packet = match decoded {
                Decoded::Packet(packet) => packet,
                Decoded::Batch(batch) => {
                    traffic.packets_received += batch.packet_count() as u64;
                    if matches!(batch, Batch::Requests(_)) {
                        *requester = Some(id);
                    }
                    context.events.push(Event::Batch { link: id, batch });
                    return true;
                }
            };
            traffic.packets_received += 1;
            let is_snap = matches!(packet, Packet::Snap { .. });
            match &packet {
                Packet::LearnerInfo(info) => *claimed_id = info.server,
                Packet::Request(_) => *requester = Some(id),
                _ => {}
            }
            context.events.push(Event::Packet { link: id, packet });
            !is_snap
        });
        match fed {
            Ok(None) if link.inbox.exceeds_joining_limit() => {
                if let Some((largest, all)) = self.largest_over_limit(context.options.kept_bytes_max) {
                    self.fail(largest, &LinkFailure::Crowded(all), context);
                }
            }
            Ok(None) => {}
            // Stop decoding packets: the following bytes are a snapshot.
            Ok(Some(trailing)) => {
                link.incoming = Incoming::SnapshotDue(trailing);
                link.wants_write = false;
                context.poller.remove(&*link.stream);
            }
            Err(garbage) => self.fail(id, &LinkFailure::Garbage(garbage), context),
        }
    }

    pub(super) fn take_receiving(&mut self) -> impl Iterator<Item = LinkId> {
        self.links.iter_mut().filter_map(|(id, link)| std::mem::take(&mut link.is_receiving).then_some(*id))
    }

    pub(super) fn allow_requests(&mut self, id: LinkId) {
        if let Some(link) = self.links.get_mut(&id) {
            link.inbox.allow_full_size();
        }
    }

    /// If incomplete packets use too much memory, returns the learner that uses the most and the total for all learners.
    fn largest_over_limit(&self, kept_bytes_max: usize) -> Option<(LinkId, usize)> {
        let learners = || self.links.iter().filter(|(_, link)| link.dialled.is_none());
        let all = learners().map(|(_, link)| link.inbox.partial_bytes()).sum();
        let (largest, _) = learners().max_by_key(|(_, link)| link.inbox.partial_bytes())?;
        (all > kept_bytes_max).then_some((*largest, all))
    }

    // Bytes out

    /// Queues packets on a link. Does nothing for a closed link, whose Down event is already pending.
    pub(super) fn put(
        &mut self,
        id: LinkId,
        count: u64,
        context: &LinkContext,
        put: impl FnOnce(&mut Outbox),
    ) {
        let Some(link) = self.links.get_mut(&id) else { return };
        put(&mut link.outbox);
        let before = link.traffic.packets_sent;
        link.traffic.packets_sent += count;
        if before / TIMED_ONE_IN != link.traffic.packets_sent / TIMED_ONE_IN && link.claimed_id.is_some() {
            link.outbox.put_sample(Instant::now());
        }
        if link.outbox.waiting_bytes() > context.options.queue_bytes_max && !self.overflowed.contains(&id) {
            self.overflowed.push(id);
        }
        if !link.is_dirty {
            self.mark_dirty(id);
        }
    }

    pub(super) fn stream(
        &mut self,
        id: LinkId,
        through: Zxid,
        source: Source,
        context: &LinkContext,
    ) -> io::Result<()> {
        let Some(link) = self.links.get_mut(&id) else { return Ok(()) };
        link.outbox.put_stream(stream::start(source, &context.helper_cpus, &context.waker)?);
        link.outbox.put_mark(through);
        self.mark_dirty(id);
        Ok(())
    }

    fn mark_dirty(&mut self, id: LinkId) {
        if let Some(link) = self.links.get_mut(&id)
            && !std::mem::replace(&mut link.is_dirty, true)
        {
            self.dirty.push(id);
        }
    }

    /// Handles a wake-up from a thread that has produced data for a link or aborted a transfer.
    pub(super) fn handle_wake_up(&mut self, context: &mut LinkContext) {
        for id in std::mem::take(&mut self.starved) {
            self.mark_dirty(id);
        }
        let failed_snapshots = std::mem::take(&mut *locked(&self.failed_snapshots));
        for (id, reason) in failed_snapshots {
            self.fail(id, &LinkFailure::Snapshot(reason), context);
        }
    }

    /// Writes what waits: one call for each link.
    #[inline]
    pub(super) fn flush(&mut self, context: &mut LinkContext) {
        if !self.dirty.is_empty() || !self.overflowed.is_empty() {
            self.flush_dirty(context);
        }
    }

    fn flush_dirty(&mut self, context: &mut LinkContext) {
        let mut dirty = std::mem::take(&mut self.dirty);
        if let Some(at) = dirty.iter().position(|id| Some(*id) == self.requester) {
            dirty.swap(0, at);
        }
        for id in dirty.drain(..) {
            self.flush_link(id, context);
        }
        // Links that could not be registered for write readiness stay dirty.
        dirty.append(&mut self.dirty);
        self.dirty = dirty;
        for id in std::mem::take(&mut self.overflowed) {
            // What the socket has just taken does not count.
            let waiting = self.links.get(&id).map_or(0, |link| link.outbox.waiting_bytes());
            if waiting > context.options.queue_bytes_max.max(self.spare_bytes) {
                self.fail(id, &LinkFailure::Overflow(waiting), context);
            }
        }
    }

    /// On an observer master, pauses reads from observers while the queue to the leader is long. Observers
    /// together may send more than that link carries. That link must not overflow, and this server's
    /// acknowledgements wait in it too.
    pub(super) fn pace_observers(&mut self, context: &mut LinkContext) {
        let is_long = |link: &Link| link.dialled.is_some() && link.outbox.waiting_bytes() > RELAYED_BYTES_MAX;
        let pauses = self.links.values().any(is_long);
        let mut broken = Vec::new();
        for (id, link) in
            self.links.iter_mut().filter(|(_, link)| link.dialled.is_none() && link.is_paused != pauses)
        {
            link.is_paused = pauses;
            if let Err(error) = context.poller.change(&*link.stream, link.token, !pauses, link.wants_write) {
                broken.push((*id, error));
            }
        }
        for (id, error) in broken {
            self.fail(id, &LinkFailure::Broken(error), context);
        }
    }

    /// Called after COMMITs were queued. A single COMMIT for the learner that forwarded the request is sent at once, so both
    /// servers apply it in parallel. Several COMMITs share a send with the proposals that follow in the same turn.
    pub(super) fn flush_single_commit(&mut self, id: LinkId, count: u64, context: &mut LinkContext) {
        if self.requester.take_if(|requester| *requester == id).is_some() && count == 1 {
            self.dirty.retain(|dirty| *dirty != id);
            self.flush_link(id, context);
        }
    }

    fn flush_link(&mut self, id: LinkId, context: &mut LinkContext) {
        let Some(link) = self.links.get_mut(&id) else { return };
        link.is_dirty = false;
        let outcome = link.outbox.write(&link.stream, &mut self.marks);
        context.events.extend(self.marks.drain(..).map(|through| Event::Transferred { link: id, through }));
        let (written, bytes) = match outcome {
            Ok(outcome) => outcome,
            Err(WriteError::Socket(error)) => return self.fail(id, &LinkFailure::Broken(error), context),
            Err(WriteError::Source(error)) => return self.fail(id, &LinkFailure::Transfer(error), context),
        };
        link.traffic.bytes_sent += bytes as u64;
        if let Some(server) = link.claimed_id {
            note_queue(&mut self.queues, server, &mut link.outbox);
        }
        let wants_write = match written {
            WriteOutcome::Partial => true,
            WriteOutcome::Starved => {
                self.starved.insert(id);
                false
            }
            // A busy link keeps its buffer, which would otherwise grow by copies for every send.
            WriteOutcome::Drained if link.average_read_bytes >= IN_PLACE_BYTES_MIN => false,
            WriteOutcome::Drained => {
                link.outbox.shrink();
                false
            }
        };
        // The TLS layer may still buffer the last bytes written.
        let wants_write = match link.stream.push() {
            Ok(is_held) => wants_write || is_held,
            Err(error) => return self.fail(id, &LinkFailure::Broken(error), context),
        };
        if !link.is_watched() {
            if wants_write {
                // No event will report that the socket is writable, so retry in the next turn.
                link.is_dirty = true;
                self.dirty.push(id);
            }
        } else if link.wants_write != wants_write {
            link.wants_write = wants_write;
            if let Err(error) = context.poller.change(&*link.stream, link.token, !link.is_paused, wants_write)
            {
                self.fail(id, &LinkFailure::Broken(error), context);
            }
        }
    }

    // Snapshots

    /// Hands the incoming side of a link to the reader of the snapshot that follows SNAP.
    pub(super) fn take_snapshot_reader(
        &mut self,
        id: LinkId,
        context: &LinkContext,
    ) -> Option<SnapshotReader> {
        let link = self.links.get_mut(&id)?;
        let Incoming::SnapshotDue(trailing) = &mut link.incoming else { return None };
        let (failed_snapshots, waker) = (Arc::clone(&self.failed_snapshots), context.waker.clone());
        let reader = SnapshotReader::of_bytes(id, std::mem::take(trailing), failed_snapshots, waker);
        link.incoming = Incoming::SnapshotTaken;
        Some(reader.followed_by(Arc::clone(&link.stream), context.options.snapshot_silence_limit))
    }

    pub(super) fn resume(&mut self, end: SnapshotEnd, context: &mut LinkContext) {
        let id = end.link();
        let trailing = end.release();
        let Some(link) = self.links.get_mut(&id) else { return };
        if let Err(error) = context.poller.add_again(&*link.stream, link.token) {
            return self.fail(id, &LinkFailure::Broken(error), context);
        }
        link.incoming = Incoming::Packets;
        self.mark_dirty(id);
        self.feed(id, &trailing, context);
    }

    // Connection teardown

    /// Closes a link at the request of the replication protocol; it produces no further events.
    pub(super) fn close(&mut self, id: LinkId, context: &mut LinkContext) {
        if let Some(link) = self.links.remove(&id) {
            // The thread that reads a snapshot holds the socket too; this ends it.
            link.stream.close();
            context.unwatch(&*link.stream, link.token);
            self.starved.remove(&id);
        }
    }

    fn fail(&mut self, id: LinkId, failure: &LinkFailure, context: &mut LinkContext) {
        let Some(link) = self.links.get(&id) else { return };
        let remote = link.server().map_or_else(|| "a server".to_owned(), |server| format!("server {server}"));
        let (address, kept) = (link.address, link.inbox.partial_bytes());
        if matches!(failure, LinkFailure::Garbage(garbage) if garbage.is_too_long()) && link.dialled.is_some()
        {
            self.exceeded_limit = Some((id, context.options.packet_bytes_max));
        }
        match failure {
            LinkFailure::Ended | LinkFailure::Broken(_) => {
                log::info!("learner connection with {remote} at {address} is down: {failure}")
            }
            LinkFailure::Garbage(_) | LinkFailure::Crowded(_) => {
                self.failure_counts.garbage += 1;
                log::error!(
                    "closing the learner connection with {remote} at {address}: {failure} ({kept} bytes buffered). No data is lost; if this repeats, check that it is a member with the same sslQuorum and jute.maxbuffer"
                );
            }
            LinkFailure::Overflow(_) => {
                self.failure_counts.overflows += 1;
                log::error!("closing the learner connection with {remote} at {address}: {failure}");
            }
            LinkFailure::Transfer(_) | LinkFailure::Snapshot(_) => {
                self.failure_counts.failed_transfers += 1;
                log::error!("closing the learner connection with {remote} at {address}: {failure}");
            }
        }
        self.close(id, context);
        context.events.push(Event::Down { link: id });
    }

    /// Closes all links at shutdown, which also ends their helper threads.
    pub(super) fn close_all(&mut self, context: &mut LinkContext) {
        while let Some(id) = self.links.keys().next().copied() {
            self.close(id, context);
        }
    }

    pub(super) fn queues(&self) -> impl Iterator<Item = LinkQueue> {
        self.links.iter().map(|(id, link)| LinkQueue {
            link: *id,
            queued_bytes: link.outbox.waiting_bytes(),
            sent_bytes: link.traffic.bytes_sent,
        })
    }

    pub(super) fn server_at(&self, id: LinkId) -> Option<ServerId> {
        self.links.get(&id)?.server()
    }

    /// When a server last sent something on a link that is still open.
    pub(super) fn received_at(&self, server: ServerId) -> Option<Instant> {
        self.links.values().filter(|link| link.server() == Some(server)).map(|link| link.received_at).max()
    }

    pub(super) fn learner_queues(&self) -> Vec<LearnerStatus> {
        let status = |(server, queue): (&ServerId, &QueueStats)| LearnerStatus {
            server: *server,
            queued_packets: queue.packets.read(),
            queue_ms: queue.wait_ms.read(),
            ..LearnerStatus::default()
        };
        self.queues.iter().map(status).collect()
    }

    pub(super) fn metrics(&self, now: Instant) -> Vec<LinkMetrics> {
        self.links
            .iter()
            .map(|(id, link)| LinkMetrics {
                link: id.0,
                server: link.server(),
                address: link.address,
                is_leader: link.dialled.is_some(),
                up_ms: now.saturating_duration_since(link.up_at).as_millis() as u64,
                traffic: link.traffic,
                queued_packets: link.outbox.waiting_packets(),
                queued_bytes: link.outbox.waiting_bytes() as u64,
                is_transferring: link.outbox.is_streaming(),
            })
            .collect()
    }
}

/// Where a learner dials `server`: at its quorum ports, or at `observer_port`.
pub(super) fn learner_addresses(
    server: ServerId,
    observer_port: Option<u16>,
    context: &LinkContext,
) -> Vec<HostPort> {
    let addresses = context.options.addresses.get(&server).into_iter().flatten();
    addresses
        .map(|address| HostPort {
            host: address.host.clone(),
            port: observer_port.unwrap_or(address.quorum_port),
        })
        .collect()
}

fn note_queue(queues: &mut BTreeMap<ServerId, QueueStats>, server: ServerId, outbox: &mut Outbox) {
    if queues.len() >= limits::LEARNERS_TIMED && !queues.contains_key(&server) {
        outbox.take_samples().for_each(drop);
        return;
    }
    let queue = queues.entry(server).or_default();
    queue.packets.record(outbox.waiting_packets());
    for queued in outbox.take_samples() {
        queue.wait_ms.record(queued.elapsed().as_millis() as u64);
    }
}

/// Sets the socket options of row Q76, and those that close the connection to a dead peer.
fn set_socket_options(stream: &TcpStream, context: &LinkContext) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = socket2::SockRef::from(stream);
    socket.set_keepalive(true)?;
    socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    socket.set_tcp_user_timeout(Some(context.options.unacknowledged_limit))?;
    // With few packets in flight, the first 6 retransmissions do not back off.
    socket.set_tcp_thin_linear_timeouts(true)
}

/// Queues one packet; records of its data go by reference.
pub(super) fn put_packet(packet: &Packet, outbox: &mut Outbox) {
    match packet {
        Packet::Proposal { zxid, record } => {
            outbox.put_records(1, quorum::proposal_head(*zxid, record.len()), record)
        }
        Packet::Inform { zxid, record } => {
            outbox.put_records(1, quorum::inform_head(*zxid, record.len()), record)
        }
        heartbeat if heartbeat.is_heartbeat() => {
            let mut bytes = Vec::new();
            heartbeat.encode(&mut bytes);
            outbox.put_heartbeat(&bytes);
        }
        Packet::UpToDate => {
            outbox.put(1, |out| packet.encode(out));
            // A learner answers no heartbeat before this packet, so heartbeats must not overtake it.
            outbox.fence();
        }
        other => outbox.put(1, |out| other.encode(out)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::{LinkOptions, PeerAddresses};
    use std::{net::TcpListener, time::Duration};
    use zkfast_zab::ProtocolKeys;

    /// Row Q76. Danger: a learner that lost its power is "connected" for a quarter of an hour, or its packets wait for
    /// each other.
    #[test]
    fn a_link_ends_when_its_other_side_is_gone() {
        for (tick_ms, expected) in [(100, Duration::from_secs(10)), (2000, Duration::from_secs(20))] {
            let options = LinkOptions::new(
                ServerId(1),
                PeerAddresses::new(),
                &ProtocolKeys { tick_ms, ..ProtocolKeys::default() },
            );
            let context = LinkContext::new(options).expect("an epoll");
            let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
            let stream = TcpStream::connect(listener.local_addr().expect("bound")).expect("a connection");
            set_socket_options(&stream, &context).expect("Linux has these");
            let socket = socket2::SockRef::from(&stream);
            assert_eq!(socket.tcp_user_timeout().expect("an option"), Some(expected));
            assert!(socket.keepalive().expect("an option"));
            assert!(stream.nodelay().expect("an option"));
        }
    }
}
