//! Handles the pipeline's deliveries in order (ARCHITECTURE.md, "The path of a write").
//!
//! For each committed transaction (a [`Step`]) that concerns it, the core advances its view, fires the
//! watches, writes the reply, and then answers the reads that were queued after that write. As a result:
//!
//! - A client that pipelines write, read, write reads the state after the first write, even if both are in one batch.
//! - An event precedes every reply that shows its change (W16), including the reply to the write itself (W17).
//! - A watch that is set between two transactions of a batch fires for the second (W18).
//!
//! Events that exceed the budget of a turn interrupt the lane, and continue in the next turn. Meanwhile the
//! core sends output and checks leases, but answers no request. A large transaction would take many such
//! turns, so `catch_up.rs` moves it to the backlog.

use super::{
    answers::{self, Completion},
    keeper,
};
use crate::{
    clients::{
        connection::{
            Connection, Phase,
            close::Disconnect,
            outstanding::{Outcome, WaitsFor},
        },
        context::{
            intake,
            mode::ServingMode,
            reporting::{slow, traffic},
        },
        core::Core,
        lanes::{backlog::BacklogEntry, downlink::BatchRest},
        watches::{audience::Recipients, events::EventFanout},
    },
    runtime::{
        delivery::{CloseReason, Delivery, Step, is_session_moved},
        reply_address::{ConnectionId, ReplyAddress},
        submission::Submission,
    },
};
use zkfast_config::limits;
use zkfast_mutation::Mutation;
use zkfast_tree::{Answer, Reader};
use zkfast_wire::{Decoder, ErrorCode, OpCode, Request, SessionId, Xid, Zxid, jute, reply};

impl Core {
    /// Handles the deliveries in the lane. Returns whether there were any.
    pub fn drain(&mut self) -> bool {
        // Checked before draining: if true, the lane holds every write that any client had seen when the last bytes arrived.
        let was_complete = self.downlink.lane.is_complete();
        let has_any = self.take_deliveries();
        self.downlink.note_drained(was_complete);
        // The pipeline may have deliveries that did not fit into the lane.
        if has_any && !self.downlink.lane.is_complete() {
            self.uplink.note_free_slots();
        }
        has_any
    }

    fn take_deliveries(&mut self) -> bool {
        if self.downlink.is_empty() {
            return false;
        }
        self.context.clock.refresh();
        if self.downlink.rest.is_some() {
            self.continue_batch();
        }
        // Bounded by the lane's capacity. Later deliveries wait for the next turn.
        for _ in 0..limits::COMMIT_LANE_SLOTS {
            if self.downlink.is_interrupted() {
                break;
            }
            let Some(delivery) = self.downlink.lane.pop() else { break };
            self.audit_delivery(&delivery);
            let view = self.reader.view();
            if !self.downlink.backlog.is_empty() && self.must_defer(&delivery) {
                self.downlink.backlog.entries.push_back(BacklogEntry::Delivery { view, delivery });
            } else {
                self.deliver(delivery, view);
            }
        }
        true
    }

    #[cold]
    fn continue_batch(&mut self) {
        if self.downlink.backlog.blocks_lane {
            return;
        }
        let Some(mut rest) = self.downlink.rest.take() else { return };
        if rest.is_set_aside {
            self.note_set_aside(&mut rest);
        }
        if rest.is_set_aside {
            self.downlink.rest = Some(rest);
        } else {
            self.deliver_batch(rest);
        }
    }

    /// Writes are audited in the order of the lane, even if their replies wait in the backlog.
    fn audit_delivery(&mut self, delivery: &Delivery) {
        let Some(audit) = &mut self.audit else { return };
        match delivery {
            Delivery::Failed { reply_to, code } => audit.answered(*reply_to, &Answer::Error(*code), None),
            Delivery::LocalClosed { reply_to, .. } => audit.answered(*reply_to, &Answer::SessionClosed, None),
            _ => {}
        }
    }

    /// As [`Self::audit_delivery`], for a transaction.
    fn audit_step(&mut self, step: &Step) {
        if let Some(audit) = &mut self.audit
            && let Some((reply_to, answer)) = &step.answer
            && reply_to.connection.core == self.connections.core
        {
            audit.answered(*reply_to, answer, Some(step));
        }
    }

    /// Handles one delivery, which arrived at `view`.
    #[inline(always)]
    pub(super) fn deliver(&mut self, delivery: Delivery, view: Zxid) {
        match delivery {
            Delivery::Batch(batch) => {
                self.load.fairness.note_commits(&batch.steps, self.context.clock.now_ns());
                self.deliver_batch(BatchRest::new(batch, 0, 0));
            }
            Delivery::Revalidated { connection, session, timeout_ms } => {
                self.revalidated(connection, session, timeout_ms);
            }
            Delivery::LocalOpened { connection, session, timeout_ms }
            | Delivery::Resumed { connection, session, timeout_ms } => {
                self.resumed(connection, session, timeout_ms);
            }
            Delivery::Refused { connection } => self.session_opener().refuse_resume(connection),
            Delivery::Synced { reply_to } => self.complete(reply_to, view, Completion::Synced),
            Delivery::Ephemerals { reply_to, paths } => {
                self.complete(reply_to, view, Completion::Ephemerals(paths));
            }
            Delivery::Failed { reply_to, code } => {
                self.complete(reply_to, view, Completion::Write(&Answer::Error(code), None));
            }
            Delivery::Close { connection, reason } => self.close_for_pipeline(connection, reason),
            Delivery::Serve(reader) => self.begin_serving(*reader, ServingMode::ReadWrite),
            Delivery::ServeReadOnly(reader) => self.begin_serving(*reader, ServingMode::ReadOnly),
            Delivery::NotReadOnly { connection } => self.session_opener().refuse_read_only(connection),
            Delivery::LocalClosed { reply_to, session } => {
                self.complete(reply_to, view, Completion::Write(&Answer::SessionClosed, None));
                // A learner closes a local session without its leader, so an earlier sync may still be
                // unanswered. The stored reply then closes the connection when it reaches the head of the
                // queue.
                if self.connections.get(reply_to.connection).is_none_or(|connection| connection.is_ending()) {
                    self.session_ended(session, Some(reply_to.connection));
                }
            }
            Delivery::StopServing => self.stop_serving(),
            Delivery::View(view) => self.reader.set_view(view),
            Delivery::Tree(reader) => self.take_reader(*reader),
            Delivery::StartOver => self.start_over(),
            Delivery::Gather(gather) => self.commands().add_rows(gather),
            Delivery::Gathered(gather) => self.commands().answer_gathered(gather),
            Delivery::Stop => self.mode.enter(ServingMode::Stopping),
        }
    }

    /// Starts to serve clients: this member has a role, or serves only reads because it has no quorum.
    fn begin_serving(&mut self, reader: Reader, mode: ServingMode) {
        assert!(self.watches.is_empty(), "watches went with their connections");
        self.mode.enter(mode);
        self.take_reader(reader);
    }

    /// Switches to a new reader, which may itself have been evicted already.
    fn take_reader(&mut self, reader: Reader) {
        self.reader = reader;
        // The new tree may have a different history.
        self.replies.forget_lists(&mut self.connections, Disconnect::RoleLost);
        self.mode.end_eviction();
        self.activate();
    }

    /// Disconnects all clients when this member loses its role (Q59), and confirms that to the pipeline.
    /// Unanswered requests are lost, as in Apache.
    fn stop_serving(&mut self) {
        self.drop_clients(Disconnect::RoleLost);
        self.uplink.send(Submission::StopAck);
    }

    /// Disconnects all clients after this core stalled and was evicted, because it has missed transactions.
    fn start_over(&mut self) {
        self.drop_clients(Disconnect::CoreStalled);
        self.uplink.send(Submission::StartedOver);
    }

    /// Starts over after the tree has evicted this core's reader. The core must not read the tree, so it
    /// discards the deliveries that need it.
    pub(crate) fn start_over_evicted(&mut self) {
        self.downlink.rest = None;
        while let Some(entry) = self.downlink.backlog.entries.pop_front() {
            if matches!(entry, BacklogEntry::Delivery { delivery: Delivery::Stop, .. }) {
                self.mode.enter(ServingMode::Stopping);
            }
        }
        self.end_backlog();
        while let Some(delivery) = self.downlink.lane.pop() {
            match delivery {
                Delivery::Gather(gather) => self.commands().add_rows(gather),
                Delivery::Gathered(gather) => self.commands().answer_gathered(gather),
                Delivery::Stop => self.mode.enter(ServingMode::Stopping),
                _ => {}
            }
        }
        self.start_over();
    }

    fn drop_clients(&mut self, reason: Disconnect<'_>) {
        self.mode.stop_serving();
        // Remove all watches now, including those of closing connections: they are registered in a tree that may be replaced
        // before the sockets close.
        self.watches.clear();
        for connection in self.connections.iter() {
            if matches!(connection.phase(), Phase::Opening { .. } | Phase::Serving) {
                self.replies.disconnect(connection, reason);
            }
        }
        self.replies.forget_lists(&mut self.connections, reason);
        self.reader.hold_view(None);
        self.connections.by_session.clear();
        self.liveness.forget_all_touches(&mut self.connections);
    }

    /// The first step from `first` on that may concern this core. With many cores, most steps concern others.
    #[inline(always)]
    fn next_own_step(&mut self, steps: &[Step], first: usize) -> Option<usize> {
        let (core, mut steps) = (self.index(), steps[first..].iter());
        let is_addressed = |step: &Step| {
            step.answer.as_ref().is_some_and(|(reply_to, _)| reply_to.connection.core == core)
                || step.closed_session.is_some()
        };
        let skipped = match self.watches.is_empty() {
            true => steps.position(is_addressed),
            false => steps
                .position(|step| is_addressed(step) || self.watches.may_fire(&self.reader, &step.changes)),
        };
        Some(first + skipped?)
    }

    fn deliver_batch(&mut self, BatchRest { batch, step: mut next, mut change, .. }: BatchRest) {
        // If `change` is not 0, the step `next` was interrupted after the events of that many changes.
        while let Some(index) = if change > 0 { Some(next) } else { self.next_own_step(&batch.steps, next) } {
            let step = &batch.steps[index];
            next = index + 1;
            self.reader.set_view(step.zxid);
            let fired = std::mem::take(&mut change);
            if !self.watches.is_empty()
                && !Mutation::EventsLast.is_on()
                && let work = self.watches.work_left()
                && let change = self.fire_watches(step, fired)
                && change < step.changes.len()
            {
                return self.interrupt(BatchRest::new(batch, index, change), work);
            }
            self.audit_step(step);
            if self.downlink.backlog.is_empty() {
                self.finish_step(step);
            } else {
                self.finish_or_defer(&batch, index);
                if self.downlink.backlog.blocks_lane {
                    return self.interrupt(BatchRest::new(batch, next, 0), 0);
                }
            }
            if Mutation::EventsLast.is_on() {
                self.fire_watches(step, 0);
            }
        }
        self.reader.set_view(batch.through());
    }

    /// Fires the changes from index `first` on. Returns the index at which it stopped.
    fn fire_watches(&mut self, step: &Step, first: usize) -> usize {
        let end = first + self.fanout(Recipients::Current).fire_changes(&step.changes[first..], step.zxid);
        if std::mem::take(&mut self.watches.has_skipped_events) {
            let round = self.watches.audience.round;
            self.downlink.backlog.push_copy(step.zxid, &step.changes[first..end], round);
        }
        end
    }

    pub(super) fn fanout(&mut self, recipients: Recipients) -> EventFanout<'_> {
        let Self { context, reader, connections, watches, replies, .. } = self;
        EventFanout { context, reader, connections, watches, replies, recipients }
    }

    /// Handles a transaction after its events: writes its reply, and closes the connection of a session that
    /// it ends.
    #[inline(always)]
    pub(super) fn finish_step(&mut self, step: &Step) {
        if let Some((reply_to, answer)) = &step.answer
            && reply_to.connection.core == self.index()
        {
            match (answer, step.opened_session) {
                (Answer::SessionCreated { timeout_ms }, Some(session)) => {
                    self.session_created(reply_to.connection, session, *timeout_ms);
                }
                _ => self.complete(*reply_to, step.zxid, Completion::Write(answer, Some(step))),
            }
        }
        if let Some(session) = step.closed_session {
            let closed_by = step.answer.as_ref().map(|(reply_to, _)| reply_to.connection);
            self.session_ended(session, closed_by);
        }
    }

    #[inline(never)]
    fn session_created(&mut self, id: ConnectionId, session: SessionId, timeout_ms: i32) {
        if let Some(connection) = self.connections.get(id) {
            connection.has_created_session = true;
        }
        self.session_established(id, session, timeout_ms);
    }

    pub(super) fn session_established(&mut self, id: ConnectionId, session: SessionId, timeout_ms: i32) {
        let Some(mut connection) = self.connections.borrow(id) else {
            // The client did not wait. The session lives until it expires, as in Apache.
            return self.uplink.send(Submission::Gone { connection: id, session, heard: None });
        };
        if self.session_opener().establish(&mut connection, session, timeout_ms) {
            self.scheduler.ready_for_input.push(id);
            let outcome = self.consume_buffered(&mut connection);
            self.park(&mut connection, outcome);
        }
        // Touch the session after a long handshake. The client's timeout starts with this answer, and it
        // could not ping while it waited.
        let now_ms = self.context.clock.now_ms();
        let waited_ms = now_ms.saturating_sub(connection.activity.last_packet_ms);
        if waited_ms > u64::from(timeout_ms.unsigned_abs()) / 4 {
            self.liveness.touch(&mut connection, now_ms);
        }
        self.replies.put_back(&mut self.connections, connection);
    }

    fn close_for_pipeline(&mut self, id: ConnectionId, reason: CloseReason) {
        if reason == CloseReason::SessionMoved {
            // The connection's last touch is out of date: the session may have another timeout on its new
            // connection.
            if let Some(connection) = self.connections.get(id) {
                self.liveness.forget_touch(connection);
            }
            // All its requests are in the lane by now, and its socket is not read again.
            self.uplink.send(Submission::Closed { connection: id });
        }
        let reason = match reason {
            CloseReason::SessionMoved => Disconnect::SessionMoved { detail: "came in on another connection" },
            CloseReason::ReadOnly => Disconnect::ReadOnlyResume,
            CloseReason::LocalExpired => Disconnect::LocalSessionExpired,
            CloseReason::Undecided => Disconnect::Undecided,
            CloseReason::NoSpace => Disconnect::DiskFull,
            CloseReason::PassedOver => return self.skipped_by_leader(id),
        };
        if let Some(connection) = self.connections.get(id) {
            self.replies.disconnect(connection, reason);
        }
    }

    /// Sends the earlier replies and closes, without answering the request that the leader skipped.
    fn skipped_by_leader(&mut self, id: ConnectionId) {
        let Some(mut connection) = self.connections.borrow(id) else { return };
        self.close_after_flush(&mut connection, Disconnect::SkippedByLeader);
        self.replies.put_back(&mut self.connections, connection);
    }

    /// Closes the connection of an ended session and removes its watches. After closeSession the output is sent first (C24).
    /// After an expiry it is discarded (R13).
    fn session_ended(&mut self, session: SessionId, closed_by: Option<ConnectionId>) {
        let Some(id) = self.connections.by_session.remove(&session) else { return };
        let Some(mut connection) = self.connections.borrow(id) else { return };
        intake::forget_outstanding(&self.context, &mut self.load, &mut connection);
        if closed_by == Some(id) {
            self.context.finish(&mut connection, Disconnect::CloseSession);
        } else {
            self.context.close(&mut connection, Disconnect::SessionEnded);
        }
        self.replies.put_back(&mut self.connections, connection);
        self.watches.remove_connection(&self.reader, id);
    }

    /// Writes the pipeline's answer if its request is at the head of the queue. Otherwise stores it in the queue.
    /// The reply carries `view`, up to which the connection has all of its events.
    fn complete(&mut self, reply_to: ReplyAddress, view: Zxid, completion: Completion<'_>) {
        let Some(mut connection) = self.connections.borrow(reply_to.connection) else { return };
        if connection.is_ending() {
            return self.replies.put_back(&mut self.connections, connection);
        }
        let position = connection.outstanding.find(reply_to.xid, |request| completion.is_answer_to(request));
        let position = position.expect("the pipeline answered what nobody asked");
        let transaction = if let Completion::Write(_, step) = completion { step } else { None };
        if let Some(step) = transaction {
            let body_bytes =
                || connection.outstanding.iter().nth(position).map_or(0, |write| write.body_bytes as usize);
            traffic::count_write(&self.context.counters, step, body_bytes);
        }
        if position == 0 {
            let head = intake::pop_request(&self.context, &mut self.load, &mut connection)
                .expect("found at the head");
            let request = (head.xid, head.read_at_ns);
            match (head.waits_for, completion) {
                (WaitsFor::Write(op), Completion::Write(answer, step)) => {
                    self.answer_write(&mut connection, view, op, request, answer, step);
                }
                (waits_for, completion) => {
                    self.answer_outcome(&mut connection, view, request, completion.into_outcome(waits_for));
                }
            }
            let outcome = self.answer_queue(&mut connection);
            self.park(&mut connection, outcome);
        } else if transaction.is_some() && connection.outstanding.has_read_before(position) {
            self.close_overtaken(&mut connection);
        } else {
            connection.outstanding.store_answer(position, |waits_for| completion.into_outcome(waits_for));
        }
        self.replies.put_back(&mut self.connections, connection);
    }

    /// The view has passed a write while an earlier read of its session is unanswered. The gate and the
    /// pipeline's order of answers rule that out. If they fail, a lost connection is better than a wrong
    /// answer or a stopped server.
    #[cold]
    fn close_overtaken(&mut self, connection: &mut Connection) {
        debug_assert!(false, "a write of {} completed before an earlier read", connection.name());
        self.close_after_flush(connection, Disconnect::OrderViolated);
    }

    /// Writes the reply for a request that has left the head of its queue.
    pub(crate) fn answer_outcome(
        &mut self,
        connection: &mut Connection,
        view: Zxid,
        (xid, read_at_ns): (Xid, u64),
        outcome: Outcome,
    ) {
        let op = match outcome {
            Outcome::Write(op, answer) => {
                return self.answer_write(connection, view, op, (xid, read_at_ns), &answer, None);
            }
            Outcome::Synced(body) => {
                // The path is echoed as it came, null included.
                let Ok(Request::Sync(path)) = Request::decode(OpCode::Sync, &mut Decoder::new(&body)) else {
                    unreachable!("decoded before it was sent");
                };
                self.replies.reply(connection, view, xid, ErrorCode::OK, |out| {
                    jute::put_buffer(out, path.as_deref().map(str::as_bytes));
                });
                OpCode::Sync
            }
            Outcome::Ephemerals(paths) => {
                self.replies.reply(connection, view, xid, ErrorCode::OK, |out| {
                    reply::put_names(out, paths.iter().map(AsRef::as_ref));
                });
                OpCode::GetEphemerals
            }
        };
        self.context.counters.latencies.record_untimed(op);
        self.context.note_answer(connection, view, op, xid, read_at_ns);
    }

    fn answer_write(
        &mut self,
        connection: &mut Connection,
        view: Zxid,
        mut op: OpCode,
        (xid, read_at_ns): (Xid, u64),
        answer: &Answer,
        step: Option<&Step>,
    ) {
        if is_session_moved(answer) {
            // A client that received SessionMoved would keep sending requests to this server (C28, E26,
            // ZOOKEEPER-710).
            let reason = Disconnect::SessionMoved { detail: "has moved to another server" };
            return self.close_after_flush(connection, reason);
        }
        let failure = connection.keeper.as_ref().and_then(|_| keeper::failure_for(connection, answer));
        let answer = failure.as_deref().unwrap_or(answer);
        let code = match answer {
            Answer::Error(code) => *code,
            _ => ErrorCode::OK,
        };
        if op == OpCode::Reconfig && code == ErrorCode::OK {
            answers::answer_reconfig(&self.reader, &mut self.replies, connection, xid);
        } else if op == OpCode::KEEPER {
            op = keeper::answer_write(&mut self.replies, connection, view, xid, answer);
        } else {
            self.replies.reply(connection, view, xid, code, |out| answers::put_answer(out, op, answer));
        }
        let latency_ns = self.context.note_answer(connection, view, op, xid, read_at_ns);
        match code {
            ErrorCode::OK => self.context.counters.latencies.record(op, latency_ns),
            _ => self.context.counters.latencies.record_failed(op, latency_ns),
        }
        if self.context.counters.write_picker.picks() {
            slow::count_stages(&self.context, read_at_ns, step);
        }
        if latency_ns >= self.context.config.reporting.slow_request_ns {
            slow::log_write(&self.context, &mut self.slow_warnings, connection, op, latency_ns, step);
        }
        if matches!(answer, Answer::SessionClosed) {
            // Requests after closeSession are neither executed nor answered (C26). The pipeline rejects such writes itself
            // (S6).
            self.close_after_flush(connection, Disconnect::CloseSession);
        }
    }
}
