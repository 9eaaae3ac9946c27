//! Election connections (rows Q11-Q18; ZooKeeper's `QuorumCnxManager`): one for each pair of servers.
//!
//! The connection that survives was opened by the server with the larger id (Q13). So the server with the
//! smaller id only *knocks*: it connects, sends its id and closes. The other server then dials back.
//!
//! At most one message is queued for each peer, the newest (Q16), because older votes are obsolete. Unlike in Apache, it is
//! not resent on reconnect: the protocol is notified of the connection and sends its current vote, which replaces any queued
//! message.

use super::{
    authentication::Opened,
    context::{LinkContext, SocketOwner},
    dial::{Dial, DialEvent, DialFailure, host_names, parse_address},
    names::LookupResult,
    peer::{Opener, Peer, PeerState},
    poller::{Ready, Token, is_transient},
    purpose::DialOwner,
};
use crate::metrics::links::{LinkFailureCounts, PeerMetrics};
use bytes::Bytes;
use std::{
    collections::BTreeMap,
    io::{Read, Write},
    net::IpAddr,
    time::{Duration, Instant},
};
use zkfast_config::{
    ensemble::{HostPort, PeerAddress},
    limits,
};
use zkfast_tls::quorum::security::CallOptions;
use zkfast_wire::{Notification, ServerId, extension, frame, vote::Greeting};
use zkfast_zab::Event;

/// A connection younger than this is not closed because its peer knocks: both have dialled at the same moment, and the
/// knock is older than the connection. A peer that really lost it knocks again.
const SIMULTANEOUS_DIAL_WINDOW: Duration = Duration::from_secs(1);

const GREETING_BYTES_MAX: usize = Greeting::HEAD_BYTES + Greeting::ADDRESS_BYTES_MAX;

/// An incoming connection that has not sent its server id yet.
struct Caller {
    opened: Opened,
    deadline: Instant,
}

#[derive(Default)]
pub(super) struct ElectionPort {
    peers: BTreeMap<ServerId, Peer>,
    callers: BTreeMap<Token, Caller>,
    /// Counter for observers that connected without a server id (Q14).
    last_anonymous_id: i64,
    /// The peers with something to write at the next flush.
    dirty: Vec<ServerId>,
    has_logged_own_id: bool,
    pub(super) announces_probes: bool,
    pub(super) failure_counts: LinkFailureCounts,
}

impl ElectionPort {
    /// Applies a new set of servers. Connections to remaining servers are kept; those to removed servers stay open until the peer
    /// closes them.
    pub(super) fn configure(&mut self, context: &LinkContext) {
        for peer in self.peers.values_mut() {
            peer.configured.clear();
        }
        for (&id, addresses) in &context.options.addresses {
            if id != context.options.me {
                let addresses = addresses.iter().map(election_address).collect();
                self.peers.entry(id).or_insert_with(|| Peer::new(id)).configured = addresses;
            }
        }
        self.peers.retain(|_, peer| !peer.configured.is_empty() || peer.is_up() || peer.dial.is_some());
    }

    // Requests from the protocol

    /// Queues a message for a peer in place of the one that waits, and connects if there is no connection.
    pub(super) fn notify(&mut self, to: ServerId, notification: &Notification, context: &mut LinkContext) {
        let mut message = Vec::with_capacity(
            4 + Notification::HEAD_BYTES + notification.config.as_ref().map_or(0, Bytes::len),
        );
        frame::write(&mut message, |out| {
            notification.encode(out);
            if self.announces_probes {
                extension::append_probe_announcement(notification, out);
            }
        });
        let length = message.len() - frame::LENGTH_BYTES;
        if length > Notification::MESSAGE_BYTES_MAX {
            log::error!("a vote of {length} bytes is longer than the election port takes: not sent");
            return;
        }
        let Some(peer) = self.peers.get_mut(&to) else {
            log::debug!("server {to} is unknown and has no connection: nothing to send it a vote by");
            return;
        };
        peer.queued = Some(message.into());
        if peer.is_up() {
            self.mark_dirty(to);
        } else {
            self.dial_if_down(to, context);
        }
    }

    pub(super) fn dial_if_down(&mut self, id: ServerId, context: &mut LinkContext) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.dial_soon(context.now);
            self.advance_peer(id, context);
        }
    }

    // Callers

    /// Adds an incoming election connection when no authentication is required.
    pub(super) fn accepted(&mut self, opened: Opened, context: &mut LinkContext) {
        if self.callers.len() >= limits::ELECTION_CALLERS_MAX
            && let Some(oldest) = self.callers.keys().next().copied()
        {
            self.failure_counts.refused += 1;
            self.close_caller(oldest, context);
        }
        match context.watch(&opened.stream, SocketOwner::ElectionCaller) {
            Ok(token) => {
                let deadline = context.now + context.options.greeting_limit;
                self.callers.insert(token, Caller { opened, deadline });
            }
            Err(error) => log::warn!(
                "dropping a peer connection from {}: {error}. A member reconnects; if this repeats, check ulimit -n and free memory",
                opened.address
            ),
        }
    }

    fn close_caller(&mut self, token: Token, context: &mut LinkContext) {
        if let Some(caller) = self.callers.remove(&token) {
            context.unwatch(&caller.opened.stream, token);
        }
    }

    pub(super) fn caller_ready(&mut self, token: Token, context: &mut LinkContext) {
        let Some(Caller { opened: caller, .. }) = self.callers.get_mut(&token) else { return };
        let read = match (&*caller.stream).read(&mut context.scratch[..GREETING_BYTES_MAX]) {
            Ok(0) => {
                log::debug!("{} connected to the election port and sent nothing", caller.address);
                return self.close_caller(token, context);
            }
            Ok(read) => read,
            Err(error) if is_transient(&error) => return,
            Err(error) => {
                log::debug!("{} called on the election port: {error}", caller.address);
                return self.close_caller(token, context);
            }
        };
        caller.received.extend_from_slice(&context.scratch[..read]);
        match Greeting::decode(&caller.received) {
            Ok(None) => {}
            Ok(Some((greeting, taken))) => {
                let mut caller = self.callers.remove(&token).expect("looked up above").opened;
                caller.received.drain(..taken);
                context.unwatch(&caller.stream, token);
                self.greeted(&greeting, caller, context);
            }
            Err(error) => {
                self.failure_counts.garbage += 1;
                log::warn!("{} on the election port is not a ZooKeeper server: {error}", caller.address);
                self.close_caller(token, context);
            }
        }
    }

    /// Handles a caller's greeting: keeps the connection if the caller has the larger id, and otherwise dials
    /// back (row Q13).
    pub(super) fn greeted(&mut self, greeting: &Greeting, caller: Opened, context: &mut LinkContext) {
        caller.log_login();
        let me = context.options.me;
        let id = greeting.server.unwrap_or_else(|| {
            self.last_anonymous_id -= 1;
            ServerId(self.last_anonymous_id)
        });
        if id == me {
            if !std::mem::replace(&mut self.has_logged_own_id, true) {
                log::warn!(
                    "{} calls itself server {me}, as this one does: two servers have the same myid",
                    caller.address
                );
            }
            return;
        }
        if !self.peers.contains_key(&id) && self.peers.len() >= limits::ELECTION_PEERS_MAX {
            self.failure_counts.refused += 1;
            return;
        }
        let peer = self.peers.entry(id).or_insert_with(|| Peer::new(id));
        peer.announced = greeting.addresses.iter().filter_map(|address| parse_address(address)).collect();
        // A server without an id counts as larger than all: it has Long.MAX_VALUE on the wire.
        if id > me || greeting.server.is_none() {
            return self.adopt(id, caller, Opener::Peer, Vec::new(), context);
        }
        drop(caller);
        if peer.connection_age(context.now).is_some_and(|age| age < SIMULTANEOUS_DIAL_WINDOW) {
            // That connection may be a proxy's, from just before the peer started, and about to end.
            return peer.reset_backoff();
        }
        // The peer dials only if it has no connection, so any existing connection on this side is dead.
        if peer.disconnect(context) {
            context.events.push(Event::PeerDown { peer: id });
        }
        self.dial_if_down(id, context);
    }

    // Connections

    /// Makes an established connection the one to keep for this peer. `first` is sent before any vote.
    fn adopt(
        &mut self,
        id: ServerId,
        mut opened: Opened,
        opener: Opener,
        first: Vec<u8>,
        context: &mut LinkContext,
    ) {
        let peer = self.peers.get_mut(&id).expect("only known peers are adopted");
        let (address, received) = (opened.address, std::mem::take(&mut opened.received));
        let token = match context.watch(&opened.stream, SocketOwner::Peer(id)) {
            Ok(token) => token,
            Err(error) => {
                log::warn!("the connection with server {id} at {address} cannot be used: {error}");
                return self.redial_or_forget(id, context);
            }
        };
        // The peer may have a new address, which a later dial needs even if the resolver fails by then.
        peer.configured.iter().for_each(|address| _ = context.lookups.resolve(&address.host));
        peer.connect(opened, token, opener, first, context);
        context.events.push(Event::PeerUp { peer: id });
        self.mark_dirty(id);
        self.decode_notifications(id, &received, context);
    }

    pub(super) fn peer_ready(&mut self, id: ServerId, ready: Ready, context: &mut LinkContext) {
        if ready.writable {
            self.mark_dirty(id);
        }
        let Some(peer) = self.peers.get_mut(&id).filter(|peer| ready.readable && peer.has_token(ready.token))
        else {
            return;
        };
        match peer.read(&mut context.scratch) {
            Ok(0) => self.fail(id, "the other side closed it", context),
            Ok(read) => {
                let scratch = std::mem::take(&mut context.scratch);
                self.decode_notifications(id, &scratch[..read], context);
                context.scratch = scratch;
            }
            Err(error) if is_transient(&error) => {}
            Err(error) => self.fail(id, &error.to_string(), context),
        }
    }

    fn decode_notifications(&mut self, id: ServerId, read: &[u8], context: &mut LinkContext) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let mut messages = Vec::new();
        let fed = peer.feed(read, |message| messages.push(message));
        for message in messages {
            peer.note_message(context.now);
            match Notification::decode(&message) {
                Ok(notification) => {
                    if extension::has_probe_announcement(&message, &notification) {
                        peer.note_announcement();
                    }
                    context.events.push(Event::Notification { from: id, notification });
                }
                // As in Apache: the message is dropped, the connection stays (Q19).
                Err(error) => log::warn!("a vote of server {id} cannot be read: {error}"),
            }
        }
        if let Err(length) = fed {
            self.failure_counts.garbage += 1;
            self.fail(id, &format!("a vote of {length} bytes is impossible"), context);
        }
    }

    fn mark_dirty(&mut self, id: ServerId) {
        if !self.dirty.contains(&id) {
            self.dirty.push(id);
        }
    }

    pub(super) const fn has_unsent(&self) -> bool {
        !self.dirty.is_empty()
    }

    pub(super) fn flush(&mut self, context: &mut LinkContext) {
        for id in std::mem::take(&mut self.dirty) {
            let Some(peer) = self.peers.get_mut(&id) else { continue };
            if let Err(error) = peer.flush(context) {
                self.fail(id, &error.to_string(), context);
            }
        }
    }

    fn fail(&mut self, id: ServerId, reason: &str, context: &mut LinkContext) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if let Some(state) = peer.state_after_loss(reason) {
            peer.disconnect(context);
            context.events.push(Event::PeerDown { peer: id });
            peer.set_state(state);
        }
        self.redial_or_forget(id, context);
    }

    /// Handles a peer without a connection and without a dial.
    fn redial_or_forget(&mut self, id: ServerId, context: &LinkContext) {
        let Some(peer) = self.peers.get_mut(&id).filter(|peer| !peer.is_up() && peer.dial.is_none()) else {
            return;
        };
        if peer.configured.is_empty() {
            // The peer was known only through its connection.
            self.peers.remove(&id);
        } else {
            peer.dial_again(context);
        }
    }

    // Dials

    pub(super) fn dial_event(&mut self, id: ServerId, event: DialEvent, context: &mut LinkContext) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let has_greeted = matches!(event, DialEvent::HandshakeEnded(_));
        if let Some(opened) = peer.dial.as_mut().and_then(|dial| dial.handle(event, context)) {
            let greeting = if has_greeted { Vec::new() } else { own_greeting(context) };
            self.dial_succeeded(id, opened, greeting, context);
        }
    }

    pub(super) fn name_found(&mut self, host: &str, found: &LookupResult) {
        for dial in self.peers.values_mut().filter_map(|peer| peer.dial.as_mut()) {
            dial.name_found(host, found);
        }
    }

    /// Advances dials, starts those that are due, and closes incoming connections that sent no greeting in time.
    pub(super) fn advance(&mut self, context: &mut LinkContext) {
        let now = context.now;
        let due = self.peers.values().filter(|peer| peer.needs_advance(context));
        for id in Vec::from_iter(due.map(|peer| peer.id)) {
            self.advance_peer(id, context);
        }
        for (token, caller) in self.callers.extract_if(.., |_, caller| now >= caller.deadline) {
            self.failure_counts.silent += 1;
            context.unwatch(&caller.opened.stream, token);
        }
    }

    fn advance_peer(&mut self, id: ServerId, context: &mut LinkContext) {
        let Some(peer) = self.peers.get_mut(&id).filter(|peer| peer.needs_advance(context)) else { return };
        if peer.dial.is_none() {
            // Verify the peer against its configured hosts, if any, rather than those that it announced itself.
            let hosts =
                host_names(if peer.configured.is_empty() { &peer.announced } else { &peer.configured });
            let call_options =
                CallOptions { hosts, greeting: own_greeting(context), is_knock: context.options.me < id };
            peer.start_dial(
                Dial::start(DialOwner::Peer(id), peer.addresses(), call_options, context),
                context.now,
            );
        }
        let Some(dial) = &mut peer.dial else { return };
        if let Err(failure) = dial.progress(context) {
            self.dial_failed(id, &failure, context);
        }
    }

    fn dial_failed(&mut self, id: ServerId, failure: &DialFailure, context: &mut LinkContext) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.dial = None;
        peer.set_state(PeerState::Unreachable(failure.to_string()));
        self.redial_or_forget(id, context);
    }

    /// `greeting` is empty if it was already sent during the handshake.
    fn dial_succeeded(&mut self, id: ServerId, opened: Opened, greeting: Vec<u8>, context: &mut LinkContext) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if let Some(mut dial) = peer.dial.take() {
            dial.cancel(context);
        }
        if peer.is_up() {
            // The peer connected first. A greeting now would make it close the established connection.
            return;
        }
        if context.options.me > id {
            return self.adopt(id, opened, Opener::ThisServer, greeting, context);
        }
        // Only a knock: the server with the larger id dials back.
        let address = opened.address;
        // A new socket accepts 2 KB without blocking; otherwise it is unusable.
        match (&*opened.stream).write_all(&greeting) {
            Ok(()) => peer.dial_again(context),
            Err(error) => self.dial_failed(id, &DialFailure::Connect(address, error.to_string()), context),
        }
    }

    pub(super) fn next_deadline(&self, context: &LinkContext) -> Option<Instant> {
        let peers = self.peers.values().filter_map(|peer| peer.next_deadline(context.is_reachable));
        peers.chain(self.callers.values().map(|caller| caller.deadline)).min()
    }

    /// A peer's connection and the address at its other end, if the peer has announced on it that it accepts probes.
    pub(super) fn announcing_connection(&self, id: ServerId) -> Option<(Token, IpAddr)> {
        self.peers.get(&id)?.announcing_connection()
    }

    /// When a peer last sent something on its present connection.
    pub(super) fn received_at(&self, id: ServerId) -> Option<Instant> {
        self.peers.get(&id)?.received_at()
    }

    /// The round trip time of a peer's present connection.
    pub(super) fn round_trip(&self, id: ServerId) -> Option<Duration> {
        self.peers.get(&id)?.round_trip()
    }

    pub(super) fn metrics(&self) -> Vec<PeerMetrics> {
        self.peers.values().map(Peer::metrics).collect()
    }
}

fn election_address(address: &PeerAddress) -> HostPort {
    HostPort { host: address.host.clone(), port: address.election_port }
}

/// This server's greeting (row Q11). It must be sent in one write, because Apache reads it with one read.
fn own_greeting(context: &LinkContext) -> Vec<u8> {
    let me = context.options.me;
    let addresses =
        context.options.addresses[&me].iter().map(|address| election_address(address).to_string());
    let mut bytes = Vec::new();
    Greeting { server: Some(me), addresses: addresses.collect() }.encode(&mut bytes);
    bytes
}
