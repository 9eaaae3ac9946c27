//! The connection and expiry deadline of each session.
//!
//! This table is not replicated. The sessions themselves are replicated state in the tree.
//!
//! A session has **left** a connection once it is resumed on another one. Requests that still arrive over the
//! old connection are dropped.

pub(super) mod fanout;
pub(super) mod local_sessions;
pub(super) mod requests;
pub(super) mod served_clients;

use super::options::PipelineOptions;
use crate::runtime::{reply_address::ConnectionId, session_scan::SessionReservation, submission::Touched};
use hashbrown::{HashMap, HashSet};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Weak,
};
use zkfast_mutation::Mutation;
use zkfast_tree::{
    Tree,
    session::{self, ExpiryQueue},
};
use zkfast_wire::SessionId;

/// A tick that is later than this shows a pause of the process. It is twice the pipeline's longest sleep.
const LATE_MS: u64 = 100;

/// The number of ended sessions that are remembered. Refusing an older session costs an ensemble one transaction.
const ENDED_KEPT: usize = 4096;

#[derive(Debug)]
pub(super) struct SessionTable {
    connections: HashMap<SessionId, ConnectionId>,
    /// The sessions that were resumed on another server while their connection here is open, and when.
    moved: BTreeMap<SessionId, u64>,
    /// The timeouts of connections that resumed their sessions, milliseconds. The tree's may be longer.
    resumed_timeouts: BTreeMap<SessionId, i32>,
    /// Connections whose sessions were resumed on another connection, until their cores have closed them. Their
    /// remaining requests are dropped.
    left: HashSet<ConnectionId>,
    expiry: ExpiryQueue,
    /// Sessions that reached their deadline while their learner was silent, and when each got its grace period.
    in_grace: HashMap<SessionId, u64>,
    /// The sessions whose close is proposed but not applied yet. No touch revives them.
    closing: HashSet<SessionId>,
    /// The last sessions whose end was applied here, oldest first.
    ended: VecDeque<SessionId>,
    /// Sessions that an operator is closing.
    reservations: Vec<Weak<SessionReservation>>,
    next_id: SessionId,
    tick_ms: i64,
    /// The time of the last check for expired sessions, in milliseconds of the server's clock.
    expiry_checked_ms: u64,
    /// The last check postponed expiry, because the process had been paused.
    was_postponed: bool,
    /// Set while the sessions with a deadline up to this time are closed, a few in each turn.
    expire_until_ms: Option<u64>,
}

impl SessionTable {
    /// An empty table. Row S1 defines the first session id.
    pub(super) fn new(options: &PipelineOptions, start_ms: i64) -> Self {
        Self::empty(session::first_id(options.server_id, start_ms), options.tick_ms.into())
    }

    fn empty(next_id: SessionId, tick_ms: i64) -> Self {
        Self {
            connections: HashMap::new(),
            moved: BTreeMap::new(),
            resumed_timeouts: BTreeMap::new(),
            left: HashSet::new(),
            expiry: ExpiryQueue::new(tick_ms),
            in_grace: HashMap::new(),
            closing: HashSet::new(),
            ended: VecDeque::new(),
            reservations: Vec::new(),
            next_id,
            tick_ms,
            expiry_checked_ms: 0,
            was_postponed: false,
            expire_until_ms: None,
        }
    }

    /// Forgets all connections and deadlines, because this server's role has ended.
    pub(super) fn clear(&mut self) {
        let old = std::mem::replace(self, Self::empty(self.next_id, self.tick_ms));
        (self.ended, self.reservations) = (old.ended, old.reservations);
    }

    /// Forgets all deadlines but keeps the connections, for a suspension.
    pub(super) fn forget_deadlines(&mut self) {
        self.expiry = ExpiryQueue::new(self.tick_ms);
        self.in_grace.clear();
        self.closing.clear();
        self.expire_until_ms = None;
    }

    /// Gives every session of a recovered tree its full timeout from now (S8).
    pub(super) fn track_all(&mut self, tree: &Tree, now_ms: u64) {
        self.expiry_checked_ms = now_ms;
        for (session, timeout_ms) in tree.sessions().iter() {
            self.expiry.touch(session, timeout_ms, now_ms.cast_signed());
        }
    }

    /// Allocates an unused session id. The counter alone is only probably unique across reboots (S1).
    pub(super) fn new_id(&mut self, tree: &Tree) -> SessionId {
        loop {
            let id = self.next_id;
            self.next_id = SessionId(id.0.wrapping_add(1));
            // 0 means "none" and the smallest value marks containers.
            if id.0 != 0 && id.0 != i64::MIN && tree.sessions().timeout_ms(id).is_none() {
                return id;
            }
        }
    }

    /// Attaches a resumed session, without a deadline. Any previous connection must be
    /// [detached](Self::leave).
    pub(super) fn attach_resumed(&mut self, session: SessionId, connection: ConnectionId, timeout_ms: i32) {
        self.attach(session, connection);
        self.resumed_timeouts.insert(session, timeout_ms);
    }

    /// Attaches a new or local session, without a deadline.
    pub(super) fn attach(&mut self, session: SessionId, connection: ConnectionId) {
        self.moved.remove(&session);
        let earlier = self.connections.insert(session, connection);
        assert!(earlier.is_none_or(|earlier| earlier == connection), "a session leaves one connection first");
    }

    /// Detaches the connection of a session that has moved, and returns it to be closed.
    pub(super) fn leave(&mut self, session: SessionId) -> Option<ConnectionId> {
        let earlier = self.forget(session)?;
        self.left.insert(earlier);
        Some(earlier)
    }

    /// Forgets the connections of a client core that was evicted, and has closed them all.
    pub(super) fn forget_core(&mut self, core: usize) {
        let is_there = |connection: &ConnectionId| usize::from(connection.core) == core;
        self.left.retain(|connection| !is_there(connection));
        self.connections.retain(|_, connection| !is_there(connection));
        self.moved.retain(|session, _| self.connections.contains_key(session));
        self.resumed_timeouts.retain(|session, _| self.connections.contains_key(session));
    }

    /// Whether this connection's session was resumed on another connection, which is rare.
    pub(super) fn has_left(&self, connection: ConnectionId) -> bool {
        !self.left.is_empty() && self.left.contains(&connection)
    }

    /// Forgets a left connection that its core has closed. No more requests arrive over it.
    pub(super) fn note_closed(&mut self, connection: ConnectionId) {
        self.left.remove(&connection);
    }

    pub(super) fn connection(&self, session: SessionId) -> Option<ConnectionId> {
        self.connections.get(&session).copied()
    }

    /// Renews a session's deadline from the time of a touch.
    pub(super) fn track(&mut self, session: SessionId, timeout_ms: i32, now_ms: u64) {
        // Saves the hashing, because the map is nearly always empty.
        if !self.in_grace.is_empty() {
            self.in_grace.remove(&session);
        }
        self.expiry.touch(session, timeout_ms, now_ms.cast_signed());
    }

    /// Gives an overdue session a grace period, because its learner is silent.
    pub(super) fn grant_grace(&mut self, session: SessionId, grace_ms: i32, now_ms: u64) {
        self.in_grace.entry(session).or_insert(now_ms);
        self.expiry.touch(session, grace_ms, now_ms.cast_signed());
    }

    /// The start of the session's grace period, unless it was touched since.
    pub(super) fn grace_since_ms(&self, session: SessionId) -> Option<u64> {
        self.in_grace.get(&session).copied()
    }

    /// Records a move to another server that a learner has seen in the log.
    pub(super) fn note_elsewhere(&mut self, session: SessionId, now_ms: u64) {
        if self.connections.contains_key(&session) {
            self.moved.insert(session, now_ms);
        }
    }

    /// Whether the session has a connection here, and has moved to another server. That is rare.
    #[inline]
    pub(super) fn has_moved(&self, session: SessionId) -> bool {
        !self.moved.is_empty() && self.moved.contains_key(&session)
    }

    /// Cancels a move to another server, because the log records a later move to this one.
    pub(super) fn moved_here(&mut self, session: SessionId) {
        self.moved.remove(&session);
    }

    /// Detaches the connections of sessions that have moved to other servers, and returns them to be closed.
    pub(super) fn leave_moved(&mut self) -> Vec<ConnectionId> {
        let moved = std::mem::take(&mut self.moved).into_keys();
        moved.filter_map(|session| self.leave(session)).collect()
    }

    /// The sessions that were resumed on their connections here, each with the timeout of that connection, milliseconds.
    pub(super) fn resumed_timeouts(&self) -> Vec<(SessionId, i32)> {
        self.resumed_timeouts.iter().map(|(session, timeout_ms)| (*session, *timeout_ms)).collect()
    }

    /// Whether the touch came over this server's connection after the session had moved to another server.
    pub(super) fn is_after_move(&self, touch: &Touched) -> bool {
        self.is_current(touch)
            && self.moved.get(&touch.session).is_some_and(|moved_ms| touch.at_ms > *moved_ms)
    }

    /// Detaches the session, and returns the connection that it had here.
    pub(super) fn forget(&mut self, session: SessionId) -> Option<ConnectionId> {
        self.moved.remove(&session);
        self.resumed_timeouts.remove(&session);
        self.connections.remove(&session)
    }

    /// Forgets a closed connection, unless the session has moved to another one meanwhile.
    pub(super) fn disconnect(&mut self, session: SessionId, connection: ConnectionId) {
        if self.connections.get(&session) == Some(&connection) {
            self.forget(session);
        }
    }

    /// Records that the session's close is proposed, so that it cannot expire a second time.
    pub(super) fn begin_close(&mut self, session: SessionId) {
        self.expiry.remove(session);
        self.in_grace.remove(&session);
        self.closing.insert(session);
    }

    /// Removes a session whose close is applied.
    pub(super) fn finish_close(&mut self, session: SessionId) {
        self.expiry.remove(session);
        self.in_grace.remove(&session);
        self.closing.remove(&session);
        if self.ended.len() == ENDED_KEPT {
            self.ended.pop_front();
        }
        self.ended.push_back(session);
        self.forget(session);
    }

    /// Whether the touch came over the session's current connection, as far as this server knows.
    pub(super) fn is_current(&self, touch: &Touched) -> bool {
        match self.connections.get(&touch.session) {
            Some(current) => *current == touch.connection,
            None => !self.has_left(touch.connection),
        }
    }

    /// Reserves a session for an operator who is closing it, so that its client cannot resume it.
    pub(super) fn reserve(&mut self, reservation: Weak<SessionReservation>) {
        self.reservations.retain(|earlier| earlier.strong_count() > 0);
        self.reservations.push(reservation);
    }

    /// The password of the session's oldest reservation, if an operator is closing the session.
    pub(super) fn reserved_password(&self, session: SessionId) -> Option<[u8; 16]> {
        let mut live = self.reservations.iter().filter_map(Weak::upgrade);
        live.find(|reservation| reservation.session == session).map(|reservation| reservation.password)
    }

    /// Whether the session exists, and its close is not proposed.
    pub(super) fn is_alive(&self, session: SessionId, tree: &Tree) -> bool {
        tree.sessions().contains(session) && !self.closing.contains(&session)
    }

    /// Whether the session is among the last [`ENDED_KEPT`] whose close this server has applied.
    pub(super) fn has_ended(&self, session: SessionId) -> bool {
        self.ended.contains(&session)
    }

    // Expiry

    /// Marks the overdue sessions, which the following turns close. Called once a tick.
    pub(super) fn begin_expiry(&mut self, now_ms: u64) {
        let since_ms = now_ms - std::mem::replace(&mut self.expiry_checked_ms, now_ms);
        // The cores report touches a few times a tick, and may not have since then.
        let tick_ms = self.tick_ms.cast_unsigned();
        let is_late = since_ms > tick_ms + (tick_ms / 4).max(LATE_MS);
        let was_postponed = std::mem::replace(&mut self.was_postponed, is_late);
        if is_late && (!was_postponed || Mutation::ExpiryPutOff.is_on()) {
            // The whole process was paused (SIGSTOP, a suspended machine), so pings may be unread in the
            // sockets. Read them first, and decide at the next tick. Expiry is postponed only once, or a
            // server that is paused repeatedly would keep the locks of dead clients for ever.
            return;
        }
        self.was_postponed = false;
        self.expire_until_ms = Some(now_ms);
    }

    pub(super) const fn is_expiring(&self) -> bool {
        self.expire_until_ms.is_some()
    }

    /// Takes the next session whose deadline has passed, and removes that deadline.
    pub(super) fn pop_expired(&mut self) -> Option<SessionId> {
        let session = self.expiry.pop_expired(self.expire_until_ms?.cast_signed(), 1).pop();
        if session.is_none() {
            self.expire_until_ms = None;
        }
        session
    }

    /// Sessions by their deadlines, milliseconds of the server's clock.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = (i64, Vec<SessionId>)> {
        self.expiry.buckets()
    }

    pub(super) fn check(&self) {
        assert!(self.moved.keys().all(|session| self.connections.contains_key(session)));
        assert!(self.ended.len() <= ENDED_KEPT);
    }
}
