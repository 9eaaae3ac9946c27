//! The state of one client core, without sockets: bytes of requests in, bytes of replies and events out.
//!
//! A core lives on one thread. It answers a session's requests in order. An event precedes any reply that shows its change
//! (W16), and follows the reply that set its watch (W18). A reply never shows a partly applied transaction.
//!
//! The view changes only in [`Core::drain`], so all reads between two drains see the same tree.

use super::{
    CoreConfig, SharedCoreState,
    commands::{four_letter::CommandRunner, listings::Listings, operator},
    connection::{Connection, Connections, LoginStage, Phase, close::Disconnect},
    context::{
        CoreContext,
        cached_clock::CachedClock,
        intake,
        mode::ServingMode,
        reporting::{audit::AuditNotes, log_throttle::LogThrottle},
    },
    flow::{gate, load::Load, scheduler::Scheduler},
    lanes::{downlink::Downlink, liveness::Liveness, uplink::Uplink},
    memory::account::MemoryAccount,
    replies::{ReplyWriter, keeper_output},
    session::{
        auth::ClientAuthenticator, departure, handshake::SessionOpener, kerberos::KerberosWorker, sweep,
    },
    watches::registry::WatchRegistry,
};
use crate::{
    memory::facts::Charge,
    runtime::{
        delivery::Delivery,
        lanes::{LaneReceiver, LaneSender},
        reply_address::ConnectionId,
        submission::{Submission, Touched},
    },
};
use std::{io::IoSlice, net::SocketAddr, sync::Arc};
use zkfast_config::limits;
use zkfast_tree::Reader;
use zkfast_wire::{Id, SessionId, frame};

/// The state of a client core. Each field owns one part, and the methods of `Core` connect them.
pub struct Core {
    pub(super) context: CoreContext,
    pub(super) mode: ServingMode,
    pub(super) reader: Reader,
    pub(super) uplink: Uplink,
    pub(super) downlink: Downlink,
    pub(super) connections: Connections,
    pub(super) liveness: Liveness,
    pub(super) load: Load,
    pub(super) scheduler: Scheduler,
    pub(super) watches: WatchRegistry,
    pub(super) replies: ReplyWriter,
    /// `None` without an audit log.
    pub(super) audit: Option<AuditNotes>,
    /// Limits the warnings about slow requests.
    pub(super) slow_warnings: LogThrottle,
    /// `None` unless clients log in with Kerberos, and the core runs in its event loop.
    pub(super) kerberos: Option<KerberosWorker>,
    pub(super) listings: Listings,
    /// The memory that the last review has measured: the connections' fixed costs and buffers, and the
    /// backlog.
    pub(super) measured: Charge,
}

/// The parts from which a [`Core`] is built.
pub struct CoreSetup {
    /// The core's index, from 0.
    pub index: u16,
    /// The core's own copy of the configuration.
    pub config: CoreConfig,
    /// The state that all client cores share.
    pub shared: Arc<SharedCoreState>,
    /// The core's view of the tree.
    pub reader: Reader,
    /// The lane for requests to the pipeline.
    pub submissions: LaneSender<Submission>,
    /// The lane for session touches to the pipeline.
    pub touches: LaneSender<Vec<Touched>>,
    /// The lane from the pipeline.
    pub deliveries: LaneReceiver<Delivery>,
}

impl Core {
    /// Creates a core without connections.
    pub fn new(setup: CoreSetup) -> Self {
        let CoreSetup { index, config, shared, mut reader, submissions, touches, deliveries } = setup;
        let counters = shared.registry.core(index.into());
        assert!(reader.activate(), "no core is evicted before the first turn");
        assert!(usize::from(index) < limits::CLIENT_CORES_MAX, "watch masks have a bit for each core");
        counters.disconnects.set_names(Disconnect::NAMES);
        let (ledger, budget) = (Arc::clone(&shared.ledger), config.buffers.budget);
        let memory = MemoryAccount::new(ledger, index, budget, config.clock, Arc::clone(&counters));
        Self {
            mode: if config.serves_from_start { ServingMode::ReadWrite } else { ServingMode::NotServing },
            reader,
            uplink: Uplink::new(submissions),
            downlink: Downlink::new(deliveries),
            connections: Connections::new(index),
            liveness: Liveness::new(touches),
            load: Load::new(config.buffers.request_bytes_min, config.buffers.request_bytes),
            scheduler: Scheduler::new(Arc::clone(&counters)),
            watches: WatchRegistry::new(
                index,
                Arc::clone(&counters),
                config.protection.client_limits.watches,
            ),
            replies: ReplyWriter::new(Arc::clone(&counters), config.buffers.output_bytes),
            audit: config.reporting.audit.clone().map(AuditNotes::new),
            slow_warnings: LogThrottle::default(),
            kerberos: None,
            listings: Listings::default(),
            measured: Charge::default(),
            context: CoreContext { clock: CachedClock::new(config.clock), config, shared, counters, memory },
        }
    }

    #[cold]
    pub(super) fn reload(&mut self, cfg: &zkfast_config::Config) {
        let CoreContext { config, memory, .. } = &mut self.context;
        config.reload(cfg);
        memory.set_budget(config.buffers.budget);
        self.load.request_bytes_min = config.buffers.request_bytes_min;
        self.load.write_bytes_max = config.buffers.request_bytes;
        self.watches.set_limit(config.protection.client_limits.watches);
        self.replies.set_output_bytes(config.buffers.output_bytes);
        for connection in self.connections.iter() {
            if matches!(&connection.login, LoginStage::Begun(login) if login.is_revoked()) {
                self.replies.disconnect(connection, Disconnect::UserRemoved);
            }
        }
    }

    pub(super) fn session_opener(&mut self) -> SessionOpener<'_> {
        let Self { context, mode, reader, uplink, connections, replies, .. } = self;
        SessionOpener { context, mode: *mode, reader, uplink, connections, replies }
    }

    pub(super) fn authenticator(&mut self) -> ClientAuthenticator<'_> {
        let Self { context, load, replies, kerberos, .. } = self;
        ClientAuthenticator { context, load, replies, kerberos: kerberos.as_ref() }
    }

    pub(super) fn commands(&mut self) -> CommandRunner<'_> {
        let Self { context, reader, uplink, connections, watches, replies, listings, .. } = self;
        CommandRunner { context, reader, uplink, connections, watches, replies, listings }
    }

    pub(super) fn index(&self) -> u16 {
        self.connections.core
    }

    /// Adds a new connection. The caller has counted it against the limits.
    pub fn accepted(&mut self, peer: SocketAddr) -> ConnectionId {
        self.context.clock.refresh();
        let now_ms = self.context.clock.now_ms();
        self.context.counters.connections.increment();
        self.context.memory.note_accepted();
        let id = self.connections.insert(|id| Connection::accepted(id, peer, now_ms));
        self.watches.audience.reset(id.slot);
        id
    }

    /// Marks a new connection as secure, and adds the identities from its certificate.
    pub(super) fn secured(&mut self, id: ConnectionId, identities: Vec<Id<'static>>) {
        if let Some(connection) = self.connections.get(id) {
            connection.is_secure = true;
            connection.identities = connection.identities.iter().cloned().chain(identities).collect();
        }
    }

    /// Handles bytes from the connection's socket.
    pub fn received(&mut self, id: ConnectionId, bytes: &[u8]) {
        let Some(mut connection) = self.connections.borrow(id) else { return };
        self.context.clock.refresh();
        self.context.counters.bytes_received.add(bytes.len() as u64);
        self.context.memory.note_traffic(bytes.len());
        connection.traffic_bytes += bytes.len() as u64;
        if !connection.is_ending() {
            self.take_received(&mut connection, bytes);
        }
        self.replies.put_back(&mut self.connections, connection);
        self.update_charge(0);
    }

    #[inline(always)]
    fn take_received(&mut self, connection: &mut Connection, bytes: &[u8]) {
        let now_ms = self.context.clock.now_ms();
        self.liveness.touch(connection, now_ms);
        if connection.output.is_empty() {
            connection.activity.last_io_ms = now_ms;
        }
        if connection.hold.is_waiting() {
            self.load.push_early_input(&mut connection.hold, bytes);
        } else {
            let outcome = self.take_input(connection, bytes);
            self.park(connection, outcome);
        }
    }

    /// Handles the end of input, or a socket error.
    pub fn hung_up(&mut self, id: ConnectionId) {
        if self.postpone_hang_up(id) {
            return;
        }
        let Some(connection) = self.connections.get(id) else { return };
        // A four-letter command is answered although its sender has closed its half (O124).
        if !matches!(connection.phase(), Phase::Finishing | Phase::Collecting) {
            // Input that begins with a complete frame was only waiting, so the client did not stop within a
            // frame.
            let rest = &connection.input;
            let is_partial = !rest.is_empty() && !matches!(frame::cut(rest, usize::MAX), Ok(Some(_)));
            let reason = if is_partial {
                Disconnect::PartialFrame { bytes: rest.len() }
            } else {
                Disconnect::ClientClosed
            };
            self.context.close(connection, reason);
        }
        self.mark_dirty(id);
    }

    pub(super) fn close_if_open(&mut self, id: ConnectionId, reason: Disconnect<'_>) {
        if let Some(connection) = self.connections.get(id).filter(|connection| !connection.is_ending()) {
            self.context.close(connection, reason);
        }
    }

    /// Drops the outstanding requests, and closes the connection after its output is sent.
    #[track_caller]
    pub(super) fn close_after_flush(&mut self, connection: &mut Connection, reason: Disconnect<'_>) {
        intake::close_after_flush(&self.context, &mut self.load, connection, reason);
    }

    /// Removes a connection whose socket is closed. Unless the core has closed it, the client has.
    pub fn closed(&mut self, id: ConnectionId) {
        self.close_if_open(id, Disconnect::ClientClosed);
        let Some(mut connection) = self.connections.remove(id) else { return };
        self.context.counters.connections.decrement();
        self.context.memory.note_closed();
        if let Some(ended) = self.listings.ended_connections.upgrade() {
            ended.push(operator::row(&connection, 0));
        }
        if connection.hold.early_bytes() > 0 {
            self.warn_if_input_was_stopped(&connection);
        }
        self.replies.discard_output(&mut connection);
        self.replies.note_freed(connection.input.capacity());
        self.replies.note_freed(connection.hold.early_bytes());
        self.load.forget_input(&mut connection.hold);
        self.scheduler.forget_closed(id, &mut connection.hold);
        let now_ms = self.context.clock.now_ms();
        if let Some(audit) = &mut self.audit {
            audit.closed(id, now_ms);
        }
        // If watches are left, `end_turn` frees the slot once it has removed them.
        if self.watches.close(&self.reader, id) {
            self.connections.free_slot(id.slot);
        }
        if self.compact_watches() {
            self.context.memory.set_freeing(true);
        }
        departure::record(&self.context, &connection);
        if self.connections.unbind_if(connection.session, id) {
            let touch = self.liveness.note_closed(&connection);
            self.uplink.send(Submission::Gone { connection: id, session: connection.session, heard: touch });
        }
        // Last, because `note_closed` looks for a closeSession in the queue.
        intake::forget_outstanding(&self.context, &mut self.load, &mut connection);
    }

    /// Explains the end of a connection whose client may have been blocked in a send.
    #[cold]
    fn warn_if_input_was_stopped(&self, connection: &Connection) {
        let early_bytes = connection.hold.early_bytes();
        if !connection.output.is_empty() && !gate::may_receive(early_bytes, self.context.memory.spare_bytes())
        {
            log::warn!(
                "{} ended with {} KiB of requests that were not executed. The server had stopped receiving, because \
                 the client sent that much without reading its replies. Make the client read while it sends, or send \
                 fewer requests at once.",
                connection.name(),
                early_bytes >> 10
            );
        }
    }

    /// Lists the connection as *dirty*, so that it is flushed when the turn ends.
    pub fn mark_dirty(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get(id) {
            self.replies.mark_dirty(connection);
        }
    }

    /// Appends the connections to flush or close to `out`, each once. Returns whether some were left for the next turn.
    pub fn take_dirty(&mut self, out: &mut Vec<ConnectionId>) -> bool {
        self.replies.take_dirty(&mut self.connections, out)
    }

    /// The next bytes to send, and the phase, which shows whether to close the socket after them. Long output is returned in
    /// pieces, and the connection is dirty again after each.
    pub fn output(&mut self, id: ConnectionId) -> Option<(&[u8], Phase)> {
        let connection = self.connections.get(id)?;
        Some(match connection.phase() {
            Phase::Dead => (&[], Phase::Dead),
            _ if connection.translator.is_some() => keeper_output::output(&mut self.replies, connection)?,
            Phase::Finishing => {
                let piece = self.replies.next_to_send(connection);
                // Only the last piece has the phase `Finishing`, after which the socket is closed.
                (piece, if piece.len() < connection.output.len() { Phase::Serving } else { Phase::Finishing })
            }
            phase => (self.replies.next_to_send(connection), phase),
        })
    }

    /// As [`Self::output`] without a copy, for a connection that stays open. Returns the number of `slices`
    /// that it has filled, or `None` if the bytes must be copied together.
    pub(super) fn output_in_place<'a>(
        &'a mut self,
        id: ConnectionId,
        slices: &mut [IoSlice<'a>],
    ) -> Option<usize> {
        let connection = self.connections.get(id).filter(|connection| connection.sends_in_place())?;
        if connection.phase() != Phase::Serving {
            return None;
        }
        connection.output.front_in_place(self.replies.blocks(), slices)
    }

    /// Whether [`Self::output`] has bytes for the connection, without preparing them.
    pub(super) fn has_unsent(&mut self, id: ConnectionId) -> bool {
        self.connections
            .get(id)
            .is_some_and(|connection| !connection.is_dead() && !connection.output.is_empty())
    }

    /// Records that the socket has accepted `count` bytes of output.
    pub fn sent(&mut self, id: ConnectionId, count: usize) {
        self.context.counters.bytes_sent.add(count as u64);
        self.context.memory.note_traffic(count);
        let now_ms = self.context.clock.now_ms();
        if let Some(connection) = self.connections.get(id) {
            connection.activity.last_io_ms = now_ms;
            connection.traffic_bytes += count as u64;
            let count = match connection.translator {
                None => count,
                Some(_) => keeper_output::sent(&mut self.replies, connection, count),
            };
            self.replies.sent(connection, count);
            // The pings of a waiting connection may be unread, and its client takes any output as proof that
            // its session is alive.
            if count > 0 && connection.hold.is_waiting() && connection.phase() == Phase::Serving {
                self.liveness.touch(connection, now_ms);
            }
        }
    }

    /// Whether the connection's socket should be read now.
    pub fn wants_input(&mut self, id: ConnectionId) -> bool {
        !self.is_stopping() && self.connections.get(id).is_some_and(|connection| connection.wants_input())
    }

    pub(super) fn is_waiting(&mut self, id: ConnectionId) -> bool {
        self.connections.get(id).is_some_and(|connection| connection.hold.is_waiting())
    }

    /// Whether to read a socket that is full for sending, although its connection does not [want
    /// input](Self::wants_input).
    pub(super) fn takes_early_input(&mut self, id: ConnectionId) -> bool {
        let spare_bytes = self.context.memory.spare_bytes();
        !self.is_stopping()
            && self.connections.get(id).is_some_and(|connection| match connection.phase() {
                Phase::Serving => gate::may_receive(connection.hold.early_bytes(), spare_bytes),
                // The input is discarded.
                Phase::Finishing => connection.session != SessionId(0),
                Phase::Fresh | Phase::Opening { .. } | Phase::Collecting | Phase::Dead => false,
            })
    }

    /// Whether [`Self::drain`] has work to do, or [`Self::end_turn`] has a backlog to deliver.
    pub fn has_deliveries(&self) -> bool {
        self.downlink.has_work()
    }

    /// Whether a connection waits for a retry.
    pub fn has_retries_due(&self) -> bool {
        self.scheduler.queued_count() > 0
    }

    /// Whether the pipeline has delivered `Stop`.
    pub(crate) fn is_stopping(&self) -> bool {
        self.mode == ServingMode::Stopping
    }

    /// Retries waiting connections, continues long work and wakes the pipeline. Call before flushing the
    /// sockets.
    pub fn end_turn(&mut self) {
        if !self.downlink.backlog.is_empty() {
            self.catch_up();
        }
        self.uplink.flush_overflow();
        self.update_charge(0);
        if self.scheduler.next_due_ns().is_some() {
            self.context.clock.refresh();
            self.scheduler.queue_due_timers(self.context.clock.now_ns());
        }
        // A queued read must not show a transaction before all of its events are written.
        if (self.has_retries_due() || self.context.memory.has_waiters()) && !self.downlink.is_interrupted() {
            self.context.clock.refresh();
            self.retry_waiting();
        }
        self.scheduler.end_turn();
        if self.replies.list_view().is_some() {
            self.replies.continue_lists(&self.context.memory, &mut self.reader, &mut self.connections);
        }
        if self.watches.is_freeing() {
            let is_listing = self.listings.is_collecting();
            self.watches.continue_freeing(&self.reader, is_listing, |slot| self.connections.free_slot(slot));
            if !self.watches.is_freeing() {
                self.context.memory.request_review();
            }
        }
        self.watches.end_turn();
        if self.listings.is_active() {
            self.context.clock.refresh();
            self.commands().continue_listings();
        }
        self.liveness.send_late_touches(&mut self.connections);
        self.uplink.wake_pipeline();
    }

    /// Whether long work was left for the next turn, which therefore must not wait.
    pub(super) fn has_work_left(&self) -> bool {
        self.replies.has_lazily_dirty()
            || self.replies.has_list_work()
            || self.scheduler.awaits_turn()
            || self.watches.is_freeing()
            || self.listings.is_collecting()
    }

    /// Asserts between two turns that the counts agree with the connections. It visits all of them.
    pub(super) fn check(&mut self) {
        let connections = Vec::from_iter(self.connections.iter().map(|connection| &*connection));
        self.scheduler.check(connections.iter().map(|connection| (connection.id, &connection.hold)));
        let bytes: usize = connections.iter().map(|connection| connection.request_bytes()).sum();
        assert_eq!(bytes, self.load.input_bytes() + self.load.reserved_bytes());
    }

    /// Publishes this core's view, so that the tree can free older versions. Call once per turn, with no node borrowed.
    pub fn publish(&mut self) {
        if self.reader.is_active() {
            self.reader.publish();
        }
    }

    /// Marks the reader as idle, so that the tree's writer does not wait for it. Call before sleeping.
    pub fn idle(&mut self) {
        if self.reader.is_active() {
            self.reader.idle();
        }
    }

    /// Activates the reader after a sleep. If it was evicted meanwhile, the core disconnects its clients.
    pub fn activate(&mut self) {
        if !self.reader.activate() && self.mode != ServingMode::Evicted {
            self.mode.enter(ServingMode::Evicted);
            self.start_over_evicted();
        }
    }

    /// The interval at which to call [`Self::sweep`].
    pub fn sweep_interval_ms(&self) -> u64 {
        self.context.lease().sweep_interval_ms(self.context.config.tick_ms)
    }

    /// Touches sessions, and closes idle connections. Call every [`Self::sweep_interval_ms`].
    pub fn sweep(&mut self) {
        self.context.clock.refresh();
        self.sweep_at_cached_time();
    }

    pub(super) fn sweep_at_cached_time(&mut self) {
        self.liveness.send_touches(&mut self.connections);
        let now_ms = self.context.clock.now_ms();
        let idle_from_ms = self.liveness.begin_sweep(now_ms);
        sweep::close_idle(&self.context, &mut self.connections, &mut self.replies, idle_from_ms);
        let CoreContext { shared, config, memory, counters, .. } = &self.context;
        let refusal = shared.refusal_reason(config.connection_limits, memory.lacks_connection_room());
        counters.readiness.report(refusal);
        if let Some(audit) = &mut self.audit {
            audit.sweep(now_ms);
        }
        self.uplink.flush_overflow();
    }

    /// Appends to `out` the connections that have stopped waiting, so that their sockets are read again.
    pub fn take_ready_for_input(&mut self, out: &mut Vec<ConnectionId>) {
        out.append(&mut self.scheduler.ready_for_input);
    }
}
