//! The sockets between the servers of an ensemble, carrying Apache's own protocols: election connections
//! (rows Q11-Q18) and learner connections (rows Q30-Q46). They belong to the pipeline's thread, which sleeps
//! in their epoll instance.
//!
//! A turn of the pipeline is: [`sleep`](PeerLinks::sleep), [`receive`](PeerLinks::receive), give the events
//! to the protocol, carry its effects out ([`send`](PeerLinks::send), [`notify`](PeerLinks::notify), ...),
//! [`flush`](PeerLinks::flush). Nothing here waits for another server, for a name or for a file: sockets do
//! not block, names are looked up and files are read by threads of their own, and everything that takes time
//! has a deadline.
//!
//! Each queue is bounded: a learner's link is closed when its send queue is too long ([`limits`]); an
//! election connection holds one message. Input from peers is never trusted: an oversized or malformed packet
//! closes its link.
//!
//! | module | job |
//! |---|---|
//! | `peer_links` | the pipeline's interface, which [`Links`] implements |
//! | `context`, `options`, `poller` | the shared state, the settings, and epoll |
//! | `listener`, `callers` | listening sockets, and quorum connections before their first byte |
//! | `dial`, `purpose`, `names` | outgoing connections, and DNS lookups |
//! | `authentication` | the threads that run TLS and SASL handshakes |
//! | `election`, `peer`, `round_trip` | election connections, and their round trip times |
//! | `quorum`, `inbox`, `outbox` | learner connections, their decoding and their send queues |
//! | `stream`, `snapshot` | sending history and snapshots, and receiving snapshots |
//! | `probes` | tests whether the other voters' quorum ports are reachable |
//!
//! [`limits`]: zkfast_config::limits

mod authentication;
mod callers;
mod context;
mod dial;
mod election;
mod inbox;
mod listener;
mod names;
mod options;
mod outbox;
mod peer;
mod peer_links;
mod poller;
mod probes;
mod purpose;
mod quorum;
#[allow(unsafe_code)]
mod round_trip;
mod snapshot;
mod stream;

pub use names::Names;
pub(crate) use names::SystemNames;
pub use options::{LinkError, LinkOptions, PeerAddresses};
pub use peer_links::PeerLinks;
pub use poller::Waker;
pub use quorum::LinkQueue;
pub use snapshot::{FailedSnapshots, SnapshotEnd, SnapshotReader};
pub use stream::Source;

use crate::metrics::{
    LinkMetrics, MetricsRegistry,
    links::{LinkFailureCounts, PeerMetrics},
    snapshot::LearnerStatus,
};
use authentication::{FinishedHandshake, Opened};
use callers::QuorumCallers;
use context::{LinkContext, SocketOwner};
use dial::DialEvent;
use election::ElectionPort;
use listener::Listener;
use probes::Prober;
use purpose::DialOwner;
use quorum::{QuorumPort, put_packet};
use std::{
    collections::BTreeSet,
    io,
    os::fd::{AsFd, OwnedFd},
    sync::{Arc, mpsc::Sender},
    time::{Duration, Instant},
};
use zkfast_config::ensemble::{HostPort, Member, PeerAddress};
use zkfast_tls::quorum::port::Port;
use zkfast_wire::{Notification, Packet, ServerId, Zxid, quorum as wire};
use zkfast_zab::{CONNECT_ROUND_TRIPS, Event, LinkId};

/// Dials, listeners and lookups are advanced at their deadlines, after their events, and at least this often.
const ADVANCE_INTERVAL: Duration = Duration::from_millis(50);

/// Every connection between this server and the others.
pub struct Links {
    context: LinkContext,
    /// The eventfd by which other threads wake the pipeline. It stays in epoll for as long as it is open.
    _doorbell: OwnedFd,
    listeners: Vec<Listener>,
    election: ElectionPort,
    quorum: QuorumPort,
    callers: QuorumCallers,
    /// `None` unless probes are enabled.
    prober: Option<Prober>,
    /// The next deadline of a dial, a listener, a caller or a probe, as of the last advance.
    deadline: Option<Instant>,
    /// When they are advanced next. `None` after a change to any of them: then it is due now.
    advance_at: Option<Instant>,
    /// `observerMasterPort`.
    observer_port: Option<u16>,
    voters: Vec<ServerId>,
    leads: bool,
    /// Notified once, when all ports are bound.
    on_listening: Option<Sender<()>>,
}

impl Links {
    /// Binds the election port and the quorum port, and begins to accept. `doorbell` is an eventfd or a
    /// socket to which other threads write to wake the pipeline. Each write ends a sleep; nothing is read
    /// from it.
    ///
    /// Helper threads get the CPU affinity that the calling thread has now, so call this before pinning it.
    ///
    /// # Errors
    /// If this server is no member, or a port cannot be bound. A port that is in use is tried
    /// `bind_tries_max` times in all. This server's own name is looked up until it resolves.
    pub fn open(options: LinkOptions, doorbell: impl AsFd) -> Result<Self, LinkError> {
        let me = options.me;
        let Some(own) = options.addresses.get(&me).cloned() else {
            return Err(LinkError::NotAMember(me));
        };
        let doorbell = doorbell.as_fd().try_clone_to_owned().map_err(LinkError::Poll)?;
        let mut context = LinkContext::new(options).map_err(LinkError::Poll)?;
        context.watch(&doorbell, SocketOwner::Doorbell).map_err(LinkError::Poll)?;
        let listeners = Self::listen(&own, &mut context)?;
        let mut election = ElectionPort::default();
        election.configure(&context);
        Ok(Self {
            context,
            _doorbell: doorbell,
            listeners,
            election,
            quorum: QuorumPort::default(),
            callers: QuorumCallers::default(),
            prober: None,
            deadline: None,
            advance_at: None,
            observer_port: None,
            voters: Vec::new(),
            leads: false,
            on_listening: None,
        })
    }

    /// Probes the quorum ports of the other voters, and accepts their probes. The results go to `registry`. From now on, Up for a
    /// connection to the quorum port waits for its first byte.
    pub(crate) fn enable_probes(&mut self, tick: Duration, registry: Arc<MetricsRegistry>) {
        self.prober = Some(Prober::new(tick, registry));
        self.election.announces_probes = true;
    }

    /// Sends on `sender` as soon as all ports are bound, which may be now.
    pub(crate) fn notify_when_listening(&mut self, sender: Sender<()>) {
        self.on_listening = Some(sender);
        self.notify_if_listening();
    }

    fn notify_if_listening(&mut self) {
        let is_ready = |listener: &Listener| listener.is_bound() || listener.port == Port::Observers;
        if let Some(sender) = self.on_listening.take_if(|_| self.listeners.iter().all(is_ready)) {
            let _ = sender.send(());
        }
    }

    /// Sets the port on which observer masters are dialled, and the present `members`.
    pub(crate) fn set_observer_port(&mut self, port: Option<u16>, members: &[Member]) {
        self.observer_port = port;
        self.set_voters(members);
    }

    fn set_voters(&mut self, members: &[Member]) {
        self.voters = members.iter().filter(|member| !member.observer).map(|member| member.id).collect();
        self.listen_for_observers();
    }

    /// Opens or closes `observerMasterPort`. Voters listen on it, except for a leader with followers, one of
    /// which may be on the same host. A leader without followers does listen, because Apache's observers dial
    /// no other port. These listeners are the last of the list.
    fn listen_for_observers(&mut self) {
        self.advance_at = None;
        let Some(port) = self.observer_port else { return };
        let has_followers = self.leads && self.voters.len() > 1;
        if has_followers || !self.voters.contains(&self.context.options.me) {
            while let Some(listener) = self.listeners.pop_if(|listener| listener.port == Port::Observers) {
                listener.close(&mut self.context);
            }
        } else if !self.listeners.iter().any(|listener| listener.port == Port::Observers) {
            let options = &self.context.options;
            let hosts: BTreeSet<_> =
                options.addresses[&options.me].iter().map(|address| &address.host).collect();
            for host in hosts.into_iter().take(if options.listen_on_all { 1 } else { usize::MAX }) {
                let address = HostPort { host: host.clone(), port };
                let listener = Listener::new(self.listeners.len(), Port::Observers, address, &self.context);
                self.listeners.push(listener);
            }
        }
    }

    fn dial_at(&mut self, server: ServerId, observer_port: Option<u16>, connect_limit: Duration) {
        (self.context.now, self.advance_at) = (Instant::now(), None);
        let connect_limit =
            connect_limit + CONNECT_ROUND_TRIPS * self.election.round_trip(server).unwrap_or_default();
        self.quorum.dial(server, observer_port, connect_limit, &mut self.context);
        self.quorum.advance(&mut self.context);
    }

    fn listen(own: &[PeerAddress], context: &mut LinkContext) -> Result<Vec<Listener>, LinkError> {
        let mut listeners: Vec<Listener> = Vec::new();
        for address in own {
            for (port, number) in
                [(Port::Election, address.election_port), (Port::Quorum, address.quorum_port)]
            {
                // When listening on all addresses, one listener serves all configured addresses with that port.
                if context.options.listen_on_all
                    && listeners.iter().any(|listener| listener.is_at(port, number))
                {
                    continue;
                }
                let host = HostPort { host: address.host.clone(), port: number };
                listeners.push(Listener::open(listeners.len(), port, host, context)?);
            }
        }
        start_listening(&mut listeners, context)?;
        Ok(listeners)
    }

    fn next_deadline(&self) -> Option<Instant> {
        let listeners = self.listeners.iter().filter_map(Listener::next_deadline);
        let probes = self.prober.as_ref().and_then(Prober::next_deadline);
        let others = [
            self.election.next_deadline(&self.context),
            self.quorum.next_deadline(),
            self.callers.next_deadline(),
            probes,
        ];
        listeners.chain(others.into_iter().flatten()).min()
    }

    fn handle_ready(&mut self) -> Result<(), LinkError> {
        self.context.now = Instant::now();
        for index in 0..self.context.poller.ready.len() {
            let ready = self.context.poller.ready[index];
            let Some(owner) = self.context.owner_of(ready.token) else { continue };
            if !matches!(owner, SocketOwner::Doorbell | SocketOwner::Link(_)) {
                self.advance_at = None;
            }
            let context = &mut self.context;
            match owner {
                SocketOwner::Doorbell => {}
                SocketOwner::Waker => {
                    context.waker.reset();
                    self.quorum.handle_wake_up(context);
                    self.take_finished_handshakes();
                }
                SocketOwner::Listener(index) => self.accept(index),
                SocketOwner::ElectionCaller => self.election.caller_ready(ready.token, context),
                SocketOwner::QuorumCaller => {
                    if let Some(opened) = self.callers.ready(ready.token, context) {
                        self.quorum.accepted(Port::Quorum, opened, context);
                    }
                }
                SocketOwner::Peer(id) => self.election.peer_ready(id, ready, context),
                SocketOwner::Dial(owner) => self.dial_event(owner, DialEvent::Ready(ready.token)),
                SocketOwner::Link(id) => self.quorum.ready(id, ready, context),
            }
        }
        self.context.poller.ready.clear();
        if self.advance_at.is_some_and(|at| self.context.now < at) {
            return Ok(());
        }
        self.advance()
    }

    /// Advances lookups, dials, probes and listeners.
    #[cold]
    fn advance(&mut self) -> Result<(), LinkError> {
        for (host, found) in self.context.lookups.take_finished(|host| {
            self.context.options.addresses.values().flatten().any(|address| address.host == host)
        }) {
            self.election.name_found(&host, &found);
            self.quorum.name_found(&host, &found);
            self.prober.iter_mut().for_each(|prober| prober.name_found(&host, &found));
            for listener in &mut self.listeners {
                listener.name_found(&host, &found, &mut self.context)?;
            }
        }
        self.election.advance(&mut self.context);
        self.quorum.advance(&mut self.context);
        self.callers.close_overdue(&mut self.context);
        if let Some(prober) = &mut self.prober {
            prober.advance(&self.voters, (&self.election, &self.quorum), &mut self.context);
        }
        for listener in &mut self.listeners {
            listener.advance(&mut self.context)?;
        }
        start_listening(&mut self.listeners, &mut self.context)?;
        self.notify_if_listening();
        self.deadline = self.next_deadline();
        self.advance_at = self.deadline.into_iter().chain([self.context.now + ADVANCE_INTERVAL]).min();
        Ok(())
    }

    fn accept(&mut self, index: usize) {
        let Some(listener) = self.listeners.get_mut(index) else { return };
        let port = listener.port;
        let mut accepted = Vec::new();
        listener.accept(&mut self.context, |socket, address| {
            if let Err(error) = socket.set_nonblocking(true) {
                return log::warn!(target: "zkfast::links", "dropping a peer connection from {address}: {error}. A member reconnects; if this repeats, check ulimit -n and free memory");
            }
            accepted.push(Opened::new(socket, address));
        });
        for opened in accepted {
            let context = &mut self.context;
            if let (Port::Quorum, Some(prober)) = (port, &mut self.prober) {
                prober.note_caller(opened.address.ip(), context.now);
            }
            match port {
                _ if context.options.security.concerns_callers() => {
                    context.authenticator.start_incoming(port, opened, &context.options)
                }
                Port::Election => self.election.accepted(opened, context),
                Port::Quorum | Port::Observers => self.take_learner(port, opened),
            }
        }
    }

    /// Takes an authenticated connection to a port for learners. A silent one may be a probe.
    fn take_learner(&mut self, port: Port, opened: Opened) {
        if port == Port::Quorum && self.prober.is_some() && opened.received.is_empty() {
            self.callers.add(opened, &mut self.context);
        } else {
            self.quorum.accepted(port, opened, &mut self.context);
        }
    }

    fn take_finished_handshakes(&mut self) {
        while let Some(finished) = self.context.authenticator.take_finished() {
            let context = &mut self.context;
            match finished {
                FinishedHandshake::Voter(greeting, opened) => {
                    self.election.greeted(&greeting, opened, context)
                }
                FinishedHandshake::Learner(port, opened) => self.take_learner(port, opened),
                FinishedHandshake::Call(owner, outcome) => {
                    self.dial_event(owner, DialEvent::HandshakeEnded(outcome))
                }
            }
        }
    }

    fn dial_event(&mut self, owner: DialOwner, event: DialEvent) {
        match (owner, &mut self.prober) {
            (DialOwner::Peer(id), _) => self.election.dial_event(id, event, &mut self.context),
            (DialOwner::Learner, _) => self.quorum.dial_event(event, &mut self.context),
            (DialOwner::Probe(id), Some(prober)) => prober.dial_event(id, event, &mut self.context),
            (DialOwner::Probe(_), None) => {}
        }
    }

    /// Applies a new set of servers and addresses. Connections stay; listeners stay too, unless this server's
    /// own addresses have changed.
    ///
    /// # Errors
    /// If this server is not in the set. New ports that cannot be bound are tried for ever.
    pub fn set_config(&mut self, addresses: PeerAddresses) -> Result<(), LinkError> {
        let me = self.context.options.me;
        let Some(own) = addresses.get(&me).cloned() else {
            return Err(LinkError::NotAMember(me));
        };
        let has_new_addresses = self.context.options.addresses[&me] != own;
        self.context.options.addresses = addresses;
        self.election.configure(&self.context);
        self.advance_at = None;
        if has_new_addresses {
            // A running server must not exit because of a mistaken reconfig: it can still receive the correction as a learner.
            self.context.options.bind_tries_max = 0;
            for listener in self.listeners.drain(..) {
                listener.close(&mut self.context);
            }
            self.listeners = Self::listen(&own, &mut self.context)?;
        }
        Ok(())
    }

    /// The election connections, by server.
    pub fn peer_metrics(&self) -> Vec<PeerMetrics> {
        self.election.metrics()
    }

    /// The connections that this server has closed or refused, on all ports.
    pub fn failure_counts(&self) -> LinkFailureCounts {
        let (mut failure_counts, votes) = (self.quorum.failure_counts, self.election.failure_counts);
        failure_counts.garbage += votes.garbage;
        failure_counts.refused += votes.refused + self.context.authenticator.refused_count;
        failure_counts.silent += votes.silent;
        failure_counts
    }
}

impl PeerLinks for Links {
    fn set_budget(&mut self, budget: zkfast_config::MemoryBudget, frame_bytes_limit: u32) {
        self.context.options = self.context.options.clone().within(budget, frame_bytes_limit);
    }

    fn set_spare_bytes(&mut self, bytes: usize) {
        self.quorum.spare_bytes = bytes.min(zkfast_config::limits::LINK_QUEUE_BYTES);
    }

    fn sleep(&mut self, limit: Duration) -> Result<(), LinkError> {
        let mut limit = if self.context.events.is_empty() { limit } else { Duration::ZERO };
        if !limit.is_zero()
            && let Some(at) = if self.advance_at.is_some() { self.deadline } else { self.next_deadline() }
        {
            limit = limit.min(at.saturating_duration_since(Instant::now()));
        }
        self.context.poller.wait(limit).map_err(LinkError::Poll)
    }

    fn receive(&mut self, events: &mut Vec<Event>) -> Result<(), LinkError> {
        events.append(&mut self.context.events);
        // New events go straight into the caller's list, which saves a copy of each.
        std::mem::swap(events, &mut self.context.events);
        let outcome = self.handle_ready();
        std::mem::swap(events, &mut self.context.events);
        outcome
    }

    fn dial(&mut self, leader: ServerId, connect_limit: Duration) {
        self.dial_at(leader, None, connect_limit);
    }

    fn dial_master(&mut self, master: ServerId, connect_limit: Duration) {
        self.dial_at(master, self.observer_port, connect_limit);
    }

    fn set_leading(&mut self, leads: bool) {
        self.leads = leads;
        self.listen_for_observers();
    }

    fn set_members(&mut self, members: &[Member]) -> Result<(), LinkError> {
        self.context.now = Instant::now();
        let me = self.context.options.me;
        let mut addresses = PeerAddresses::from([(me, self.context.options.addresses[&me].clone())]);
        addresses.extend(members.iter().map(|member| (member.id, member.addresses.clone())));
        self.set_config(addresses)?;
        self.set_voters(members);
        // A member that was down during the change may know none of the present voters. It learns of them from their votes.
        let votes = self.voters.contains(&me);
        for member in members.iter().filter(|member| votes && member.id != me) {
            self.election.dial_if_down(member.id, &mut self.context);
        }
        Ok(())
    }

    fn close(&mut self, link: LinkId) {
        self.quorum.close(link, &mut self.context);
    }

    fn notify(&mut self, to: ServerId, notification: Notification) {
        (self.context.now, self.advance_at) = (Instant::now(), None);
        if to == self.context.options.me {
            self.context.events.push(Event::Notification { from: to, notification });
        } else {
            self.election.notify(to, &notification, &mut self.context);
        }
    }

    fn send(&mut self, link: LinkId, packet: &Packet) {
        if matches!(packet, Packet::UpToDate) {
            self.quorum.allow_requests(link);
        }
        self.quorum.put(link, 1, &self.context, |outbox| put_packet(packet, outbox));
    }

    fn send_proposals(&mut self, link: LinkId, batch: &wire::Proposals) {
        let count = batch.len() as u64;
        self.quorum.put(link, count, &self.context, |outbox| {
            outbox.put_records(count, batch.head(), batch.buffer())
        });
    }

    fn send_request(&mut self, link: LinkId, request: wire::BorrowedRequest<'_>) {
        self.quorum.put(link, 1, &self.context, |outbox| outbox.put(1, |out| request.encode(out)));
    }

    fn send_acks(&mut self, link: LinkId, first: Zxid, last: Zxid) {
        let count = (last.0 - first.0 + 1) as u64;
        self.quorum.put(link, count, &self.context, |outbox| {
            outbox.put(count, |out| wire::encode_acks(first, last, out));
        });
    }

    fn send_commits(&mut self, link: LinkId, first: Zxid, last: Zxid) {
        let count = (last.0 - first.0 + 1) as u64;
        self.quorum.put(link, count, &self.context, |outbox| {
            outbox.put(count, |out| wire::encode_commits(first, last, out));
        });
        self.quorum.flush_single_commit(link, count, &mut self.context);
    }

    fn stream(&mut self, link: LinkId, through: Zxid, source: Source) -> io::Result<()> {
        self.quorum.stream(link, through, source, &self.context)
    }

    fn mark_transferred(&mut self, link: LinkId, through: Zxid) {
        self.quorum.put(link, 0, &self.context, |outbox| outbox.put_mark(through));
    }

    fn take_snapshot_reader(&mut self, link: LinkId) -> Option<SnapshotReader> {
        self.quorum.take_snapshot_reader(link, &self.context)
    }

    fn resume(&mut self, end: SnapshotEnd) {
        self.quorum.resume(end, &mut self.context);
    }

    fn flush(&mut self) {
        if self.election.has_unsent() {
            self.election.flush(&mut self.context);
            self.advance_at = None;
        }
        self.quorum.flush(&mut self.context);
        if self.observer_port.is_some() {
            self.quorum.pace_observers(&mut self.context);
        }
    }

    fn waker(&self) -> Waker {
        self.context.waker.clone()
    }

    fn take_receiving(&mut self, note: impl FnMut(LinkId)) {
        self.quorum.take_receiving().for_each(note);
    }

    fn take_exceeded_limit(&mut self, link: LinkId) -> Option<usize> {
        self.quorum.exceeded_limit.take_if(|(closed, _)| *closed == link).map(|(_, bytes)| bytes)
    }

    fn queues_above(&self, bytes: usize) -> Vec<LinkQueue> {
        self.quorum.queues().filter(|queue| queue.queued_bytes > bytes).collect()
    }

    fn server_at(&self, link: LinkId) -> Option<ServerId> {
        self.quorum.server_at(link)
    }

    fn learner_queues(&self) -> Vec<LearnerStatus> {
        self.quorum.learner_queues()
    }

    fn link_metrics(&self) -> Vec<LinkMetrics> {
        self.quorum.metrics(Instant::now())
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        self.quorum.close_all(&mut self.context);
    }
}

/// Starts accepting connections if both ports are bound.
fn start_listening(listeners: &mut [Listener], context: &mut LinkContext) -> Result<(), LinkError> {
    if is_reachable(listeners) {
        for listener in listeners.iter_mut() {
            listener.start_listening(context)?;
        }
    }
    context.is_reachable = is_reachable(listeners);
    Ok(())
}

/// Whether each of the two ports is bound at one address at least.
fn is_reachable(listeners: &[Listener]) -> bool {
    [Port::Election, Port::Quorum]
        .iter()
        .all(|port| listeners.iter().any(|listener| listener.port == *port && listener.is_bound()))
}
