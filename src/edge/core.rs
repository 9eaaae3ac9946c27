//! The state of one client core, without sockets: bytes of requests in, bytes of replies and events out.
//!
//! Lives on its core's thread alone. Promises, by the order in which it does things: a session's requests are
//! answered in their order; an event stands before any reply that shows what it tells of (W16), and behind the reply
//! that set its watch (W18); a reply shows the tree as of one transaction, never between two.
//!
//! The view changes only in [`Core::drain`]; between two drains everything that a connection reads is of one moment.

use super::{
    EdgeOptions, EdgeShared,
    audit::AuditNotes,
    census::RareLine,
    connection::{Connection, Connections, Phase},
    lists::Lists,
    outstanding::Outstanding,
    tickets::Tickets,
    uplink::{Load, Uplink},
    watches::{Interests, WatchTable},
};
use crate::{
    config::limits,
    cores::{
        lanes::{LaneReceiver, LaneSender},
        messages::{ConnectionId, Delivery, Submission, Touched},
    },
    status::CoreCounters,
};
use std::{
    collections::{HashMap, VecDeque},
    net::SocketAddr,
    sync::Arc,
};
use zkfast_tree::Reader;
use zkfast_wire::{Id, SessionId, Zxid, frame};

/// The state of a client core.
pub struct Core {
    pub(super) index: u16,
    pub(super) options: Arc<EdgeOptions>,
    pub(super) shared: Arc<EdgeShared>,
    pub(super) counters: Arc<CoreCounters>,
    pub(super) reader: Reader,
    pub(super) uplink: Uplink,
    pub(super) touches: LaneSender<Vec<Touched>>,
    pub(super) deliveries: LaneReceiver<Delivery>,
    pub(super) connections: Connections,
    pub(super) watches: WatchTable,
    pub(super) by_session: HashMap<SessionId, ConnectionId>,
    pub(super) load: Load,
    pub(super) held: VecDeque<ConnectionId>,
    pub(super) rearm: Vec<ConnectionId>,
    answered: Vec<ConnectionId>,
    /// Those that were sent events and nothing else.
    notified: VecDeque<ConnectionId>,
    /// Those whose sessions were heard of since the last sweep.
    pub(super) touched: Vec<ConnectionId>,
    /// The same of connections that have closed since, each of which the pipeline had to let in. [`Submission::Gone`] says it too, but
    /// may wait behind requests while sessions expire.
    pub(super) last_touches: Vec<Touched>,
    /// One of them must not wait for the next sweep.
    pub(super) has_late_touch: bool,
    pub(super) spare: Vec<Vec<u8>>,
    /// Slots of those who watch for an event: empty between two events.
    pub(super) watchers: Vec<u32>,
    pub(super) lists: Lists,
    /// `None` while nobody asks for an audit log.
    pub(super) audit: Option<AuditNotes>,
    pub(super) slow_line: RareLine,
    pub(super) stranger_line: RareLine,
    /// `None` unless clients log in with Kerberos.
    pub(super) tickets: Option<Tickets>,
    pub(super) event: Vec<u8>,
    /// Bytes of connections' buffers that were freed since the last sweep.
    pub(super) freed_bytes: usize,
    pub(super) now_ns: u64,
    /// Short reads that were answered since the clock was last looked at.
    pub(super) reads_since_look: u32,
    /// When the last sweep was, milliseconds of the server's clock.
    pub(super) swept_at_ms: u64,
    /// No connection counts as idle for longer than since then.
    pub(super) idle_from_ms: u64,
    /// Whether clients may have sessions here now: always, alone; in an ensemble, while this server has a role.
    pub(super) is_serving: bool,
    /// They may only read (S16).
    pub(super) is_read_only: bool,
    is_stopping: bool,
    /// The tree keeps nothing for this core's reader; it waits for another one.
    pub(super) is_forsaken: bool,
    /// Its lane lacked something at the last drain: clients of other cores may know more than its view shows.
    pub(super) is_behind: bool,
}

/// The tree, told what a core watches.
pub(super) struct TreeInterests<'a> {
    pub(super) reader: &'a Reader,
    pub(super) core: u16,
}

impl Core {
    /// The state of client core `index`.
    #[allow(clippy::too_many_arguments, reason = "each is a part that somebody else has made")]
    pub fn new(
        index: u16,
        options: Arc<EdgeOptions>,
        shared: Arc<EdgeShared>,
        counters: Arc<CoreCounters>,
        mut reader: Reader,
        submissions: LaneSender<Submission>,
        touches: LaneSender<Vec<Touched>>,
        deliveries: LaneReceiver<Delivery>,
    ) -> Self {
        assert!(reader.rouse(), "nobody is given up before the first turn");
        assert!(usize::from(index) < limits::CLIENT_CORES_MAX, "watch masks have a bit for each core");
        let is_serving = options.serves_from_start;
        let audit = options.audit.clone().map(AuditNotes::new);
        Self {
            index,
            options,
            shared,
            counters,
            reader,
            uplink: Uplink::new(submissions),
            touches,
            deliveries,
            connections: Connections::new(index),
            watches: WatchTable::default(),
            by_session: HashMap::new(),
            load: Load::default(),
            held: VecDeque::new(),
            rearm: Vec::new(),
            answered: Vec::new(),
            notified: VecDeque::new(),
            touched: Vec::new(),
            last_touches: Vec::new(),
            has_late_touch: false,
            spare: Vec::new(),
            watchers: Vec::new(),
            lists: Lists::default(),
            audit,
            slow_line: RareLine::default(),
            stranger_line: RareLine::default(),
            tickets: None,
            event: Vec::new(),
            freed_bytes: 0,
            now_ns: 0,
            reads_since_look: 0,
            swept_at_ms: 0,
            idle_from_ms: 0,
            is_serving,
            is_read_only: false,
            is_stopping: false,
            is_forsaken: false,
            is_behind: false,
        }
    }

    /// Looks at the clock: at the start of whatever happens.
    pub(super) fn look_at_clock(&mut self) {
        self.now_ns = self.options.clock.now_ns();
        self.reads_since_look = 0;
    }

    /// Milliseconds of the server's clock when it was last looked at.
    pub(super) fn now_ms(&self) -> u64 {
        self.now_ns / 1_000_000 + 1
    }

    /// The name of a connection of this core.
    pub fn id_of(&self, slot: u32, generation: u32) -> ConnectionId {
        ConnectionId { core: self.index, slot, generation }
    }

    /// A new connection. The caller has counted it against the limits.
    pub fn accepted(&mut self, peer: SocketAddr) -> ConnectionId {
        self.look_at_clock();
        let now_ms = self.now_ms();
        self.counters.connections.increment();
        self.connections.insert(|id| Connection::accepted(id, peer, now_ms))
    }

    /// A new connection speaks TLS, and has proved by its certificate who it is, if it has shown one.
    pub(super) fn secured(&mut self, id: ConnectionId, proved: Vec<Id<'static>>) {
        if let Some(connection) = self.connections.get(id) {
            connection.is_secure = true;
            connection.identities = connection.identities.iter().cloned().chain(proved).collect();
        }
    }

    /// Bytes came in.
    pub fn received(&mut self, id: ConnectionId, bytes: &[u8]) {
        let Some(mut connection) = self.connections.borrow(id) else { return };
        self.look_at_clock();
        self.counters.bytes_received.add(bytes.len() as u64);
        self.touch(&mut connection);
        if connection.input.is_empty() {
            let taken = self.take_in(&mut connection, bytes);
            if taken < bytes.len() && !connection.is_ending() {
                connection.input.extend_from_slice(&bytes[taken..]);
            }
        } else {
            connection.input.extend_from_slice(bytes);
            self.go_on(&mut connection);
        }
        self.put_back(connection);
    }

    /// Takes in what lies in the connection's input, as far as may be.
    pub(super) fn go_on(&mut self, connection: &mut Connection) {
        if connection.input.is_empty() {
            return;
        }
        let mut input = std::mem::take(&mut connection.input);
        let taken = self.take_in(connection, &input);
        if connection.is_ending() || taken == input.len() {
            return;
        }
        input.drain(..taken);
        if input.capacity() > limits::READ_CHUNK_BYTES && input.len() < input.capacity() / 4 {
            input.shrink_to(limits::READ_CHUNK_BYTES.max(input.len()));
        }
        connection.input = input;
    }

    /// The socket has ended or broken.
    pub fn hung_up(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get(id) else { return };
        // A four-letter word is answered although its sender has closed its half (O124).
        if !matches!(connection.phase, Phase::Finishing | Phase::Gathering) {
            // Held-back frames are whole; half a frame is the sign of a broken client or of something in between.
            let rest = &connection.input;
            if !connection.is_ending()
                && !rest.is_empty()
                && !matches!(frame::cut(rest, usize::MAX), Ok(Some(_)))
            {
                log::warn!(
                    "{} (session {}) ended in the middle of a frame, {} bytes of it had come; closed.",
                    connection.peer,
                    connection.session,
                    rest.len()
                );
            }
            connection.kill();
        }
        self.mark_dirty(id);
    }

    /// The connection's socket is closed: forget it.
    pub fn closed(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.remove(id) else { return };
        self.counters.connections.decrement();
        self.freed_bytes += connection.output.capacity() + connection.input.capacity();
        self.forget_outstanding(&connection.outstanding);
        let now_ms = self.now_ms();
        if let Some(audit) = &mut self.audit {
            audit.closed(id, now_ms);
        }
        if !self.watches.is_empty() {
            let mut interests = TreeInterests { reader: &self.reader, core: self.index };
            self.watches.remove_connection(id.slot, &mut interests);
            self.note_watches();
        }
        if self.by_session.get(&connection.session) == Some(&id) {
            self.by_session.remove(&connection.session);
            // The list of who was heard of finds it no more.
            let heard = connection.is_touched.then(|| connection.touched());
            if !connection.outstanding.ends_session() {
                self.last_touches.extend(heard.map(|heard| Touched { is_copy: true, ..heard }));
            }
            self.uplink.send(Submission::Gone { connection: id, session: connection.session, heard });
        }
    }

    /// Behind each change of the table of watches: mntr tells how many there are.
    pub(super) fn note_watches(&self) {
        self.counters.watches.set(self.watches.total() as u64);
    }

    pub(super) fn forget_outstanding(&mut self, outstanding: &Outstanding) {
        for waiting in outstanding.iter() {
            self.load.requests -= 1;
            self.load.bytes -= waiting.body_bytes as usize;
            self.give_back_large(waiting.body_bytes as usize);
        }
        self.counters.outstanding.set(self.load.requests as u64);
    }

    /// Ends [`Connections::borrow`], and remembers what must be sent or closed.
    pub(super) fn put_back(&mut self, mut connection: Box<Connection>) {
        let is_dirty = !connection.output.unsent().is_empty() || connection.is_ending();
        if is_dirty && !connection.is_dirty {
            connection.is_dirty = true;
            self.answered.push(connection.id);
        }
        connection.outstanding.shrink();
        self.connections.put_back(connection);
    }

    /// Has the connection looked at when the turn ends.
    pub fn mark_dirty(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get(id)
            && !connection.is_dirty
        {
            connection.is_dirty = true;
            self.answered.push(id);
        }
    }

    /// As [`Self::mark_dirty`], for a connection that was told of an event: it may wait for a later turn, so that an
    /// event with ten thousand watchers does not hold up everybody's answers.
    pub(super) fn mark_notified(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get(id)
            && !connection.is_dirty
        {
            connection.is_dirty = true;
            self.notified.push_back(id);
        }
    }

    /// Connections with something to send or to be closed; each is named once until it is dirty again. Whether some
    /// were left for the next turn.
    pub fn take_dirty(&mut self, out: &mut Vec<ConnectionId>) -> bool {
        let notified = self.notified.len().min(limits::TOLD_PER_TURN);
        for id in self.answered.drain(..).chain(self.notified.drain(..notified)) {
            if let Some(connection) = self.connections.get(id) {
                connection.is_dirty = false;
                out.push(id);
            }
        }
        !self.notified.is_empty()
    }

    /// What a connection has to send, and whether it shall be closed behind that. Nothing to send means now.
    pub fn output(&mut self, id: ConnectionId) -> Option<(&[u8], Phase)> {
        let connection = self.connections.get(id)?;
        let unsent = if connection.phase == Phase::Dead { &[] } else { connection.output.unsent() };
        Some((unsent, connection.phase))
    }

    /// The socket took `count` bytes.
    pub fn sent(&mut self, id: ConnectionId, count: usize) {
        self.counters.bytes_sent.add(count as u64);
        let now_ms = self.now_ms();
        if let Some(connection) = self.connections.get(id) {
            connection.last_io_ms = now_ms;
            connection.output.advance(count);
            connection.has_event &= !connection.output.unsent().is_empty();
            self.freed_bytes += connection.output.give_back(&mut self.spare);
        }
    }

    /// Whether the connection's socket should be read now.
    pub fn wants_input(&mut self, id: ConnectionId) -> bool {
        !self.is_stopping && self.connections.get(id).is_some_and(|connection| connection.wants_input())
    }

    /// Whether there is news from the pipeline.
    pub fn has_deliveries(&self) -> bool {
        !self.deliveries.is_empty() || self.is_behind && self.deliveries.is_whole()
    }

    /// Whether some input waits for room.
    pub fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Whether the pipeline has said that the server stops.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    pub(super) fn stop(&mut self) {
        self.is_stopping = true;
    }

    /// The end of a turn, before the sockets are written to: what waited for room goes on, and the pipeline is woken.
    pub fn end_turn(&mut self) {
        self.uplink.pump();
        if !self.held.is_empty() {
            self.look_at_clock();
            self.release_held();
        }
        // The last place in the lane is the sweep's.
        if self.has_late_touch && self.touches.room() > 1 {
            self.send_touches();
        }
        self.uplink.ring();
    }

    /// Tells the tree's writer what this core has seen: when nothing borrowed from the tree is held. Once a turn.
    pub fn publish(&mut self) {
        if self.reader.is_awake() {
            self.reader.publish();
        }
    }

    /// Before the core sleeps, for however long: the tree's writer need not wait for it.
    pub fn rest(&mut self) {
        if self.reader.is_awake() {
            self.reader.rest();
        }
    }

    /// After the core has slept.
    pub fn rouse(&mut self) {
        // One that was given up before waits for another reader.
        let is_news = !std::mem::replace(&mut self.is_forsaken, !self.reader.rouse());
        if self.is_forsaken && is_news {
            self.forsaken();
        }
    }

    /// The zxid that replies carry now.
    pub fn view(&self) -> Zxid {
        self.reader.view()
    }
}

impl Interests for TreeInterests<'_> {
    fn watch(&mut self, path: &str, recursive: bool) {
        let core = u32::from(self.core);
        if recursive {
            self.reader.set_recursive_interest(path, core);
        } else {
            self.reader.set_interest(path, core);
        }
    }

    fn unwatch(&mut self, path: &str, recursive: bool) {
        let core = u32::from(self.core);
        if recursive {
            self.reader.clear_recursive_interest(path, core);
        } else {
            self.reader.clear_interest(path, core);
        }
    }
}
