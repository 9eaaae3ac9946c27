//! Splits a connection's input into requests, and answers, submits or refuses each one.
//!
//! Requests are answered in order (C18), except for authentication. That is answered at once and applies from the next
//! packet on. Earlier requests keep the identities that they arrived with (C21, G16).

use super::{
    demand, keeper, prefetch,
    reads::{self, LocalReads},
};
use crate::{
    clients::{
        connection::{
            Connection, LoginStage, Phase,
            outstanding::{COST_MAX, Outcome, Waiting, WaitsFor, cost},
        },
        core::Core,
        flow::{rate_limit, throttle},
        reporting::{slow, traffic},
        session::{
            auth,
            handshake::{self, Protocol},
        },
        state::{cached_clock::TimeSlice, mode::ServingMode},
        workers::kerberos::VerifiedToken,
    },
    metrics::limited::Limited,
    runtime::messages::{ReplyAddress, Submission, Write},
};
use bytes::Bytes;
use std::{borrow::Cow, num::NonZeroU32, ops::Range};
use zkfast_config::limits;
use zkfast_tree::Answer;
use zkfast_wire::{Decoder, ErrorCode, OpCode, Request, RequestHeader, Xid, Zxid, frame};

/// Replies up to this length take about a microsecond.
const SHORT_REPLY_BYTES: usize = 1024;

/// Bytes read from one socket, of which parts must outlive the read buffer: bodies that go to the pipeline or wait.
///
/// Neighbouring bodies share one allocation; a block is small, because a single body keeps all of it alive.
struct Chunk<'a> {
    bytes: &'a [u8],
    block_start: usize,
    block: Bytes,
}

impl<'a> Chunk<'a> {
    const BLOCK_BYTES: usize = 16 << 10;

    fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, block_start: 0, block: Bytes::new() }
    }

    fn share(&mut self, range: Range<usize>) -> Bytes {
        if range.is_empty() {
            return Bytes::new();
        }
        let is_inside = range.start >= self.block_start && range.end <= self.block_start + self.block.len();
        if !is_inside {
            let end = range.end.max((range.start + Self::BLOCK_BYTES).min(self.bytes.len()));
            self.block_start = range.start;
            self.block = Bytes::copy_from_slice(&self.bytes[range.start..end]);
        }
        self.block.slice(range.start - self.block_start..range.end - self.block_start)
    }
}

impl Core {
    /// Handles as many requests from `bytes` as the limits allow. Returns the bytes consumed; the caller keeps the rest.
    pub(crate) fn consume(&mut self, connection: &mut Connection, bytes: &[u8]) -> usize {
        let mut chunk = Chunk::new(bytes);
        let (mut taken, mut fetched) = (0, 0);
        let until_ns = self.context.clock.now_ns() + limits::TIME_PER_CONNECTION_NS;
        if connection.oversized.is_some() {
            taken = self.continue_oversized(connection, bytes);
            if connection.oversized.is_some() {
                return taken;
            }
        }
        while taken < bytes.len() {
            let rest = &bytes[taken..];
            match connection.phase {
                Phase::Fresh => {
                    if !self.uplink.has_room() {
                        self.hold(connection);
                        break;
                    }
                    match self.begin_handshake(connection, rest) {
                        0 => {
                            throttle::await_rest(&self.context, &mut self.backpressure, connection, rest);
                            break;
                        }
                        consumed => taken += consumed,
                    }
                }
                Phase::Serving => {
                    if !self.may_take(connection, rest) {
                        self.hold(connection);
                        break;
                    }
                    // The clock is read after reads.
                    if self.context.clock.now_ns() > until_ns {
                        self.preempt(connection);
                        break;
                    }
                    match frame::cut(rest, self.context.config.frame_bytes_limit) {
                        Ok(None) => {
                            throttle::await_rest(&self.context, &mut self.backpressure, connection, rest);
                            break;
                        }
                        Ok(Some(payload)) => {
                            if let Some(rate) =
                                self.context.config.protection.client_limits.requests_per_second
                                && self.delays(connection, payload, rate)
                            {
                                break;
                            }
                            let start = taken + frame::LENGTH_BYTES;
                            let is_last = start + payload.len() == bytes.len();
                            if taken >= fetched && !is_last && connection.outstanding.is_empty() {
                                fetched = taken + prefetch::for_frames(&self.reader, rest);
                            }
                            taken = start + payload.len();
                            self.take_frame(connection, &mut chunk, start..taken);
                        }
                        Err(error) => match self.take_long_frame(connection, rest, error) {
                            0 => break,
                            consumed if connection.oversized.is_some() => return taken + consumed,
                            consumed => taken += consumed,
                        },
                    }
                }
                // C13: what comes after the ConnectRequest waits for its answer.
                Phase::Opening { .. } | Phase::Collecting => break,
                Phase::Finishing | Phase::Dead => return bytes.len(),
            }
        }
        taken
    }

    /// Whether one more request of `connection` may be taken in now. `bytes` begin with it.
    #[inline]
    fn may_take(&mut self, connection: &Connection, bytes: &[u8]) -> bool {
        if !self.uplink.has_room()
            || self.downlink.may_delay()
                && (self.downlink.is_lagging() || self.watches.is_behind(connection.id))
            || connection.output.len() >= self.context.memory.pause_bytes()
            || matches!(connection.login, LoginStage::Verifying)
        {
            return false;
        }
        // As with Apache's globalOutstandingLimit, a connection without outstanding requests may always send one (O40).
        let own = connection.outstanding.cost();
        let limit = self.context.config.outstanding_limit;
        (own == 0
            || own < COST_MAX
                && self.backpressure.requests() < limit
                && self.backpressure.share.admits(
                    connection.outstanding.len(),
                    connection.stats.last_latency_ns,
                    self.context.clock.now_ns(),
                    limit,
                ))
            && (self.backpressure.has_space(self.context.memory.is_low())
                || throttle::needs_no_space(connection, bytes))
    }

    /// Whether the request must wait because its client exceeds `rate`. If so, the connection is held until its turn.
    #[cold]
    pub(super) fn delays(&mut self, connection: &mut Connection, payload: &[u8], rate: NonZeroU32) -> bool {
        let op = RequestHeader::decode(&mut Decoder::new(payload))
            .ok()
            .and_then(|header| OpCode::from_i32(header.op));
        if !op.is_none_or(may_be_throttled) {
            return false;
        }
        let Some(due_ns) = rate_limit::delay_until(&self.context, connection, rate) else { return false };
        self.backpressure.delay(connection.id, &mut connection.hold, due_ns);
        true
    }

    /// Looks at the first bytes of a connection; returns how many were taken.
    fn begin_handshake(&mut self, connection: &mut Connection, bytes: &[u8]) -> usize {
        let Some(first) = bytes.first_chunk::<4>() else { return 0 };
        match Protocol::of(*first) {
            // The client may have seen a newer zxid on another core.
            Protocol::ZooKeeper if self.downlink.is_lagging() && self.mode.is_serving() => {
                self.hold(connection);
                0
            }
            Protocol::ZooKeeper => self.read_handshake(connection, bytes),
            Protocol::FourLetterCommand(word) => {
                self.commands().answer_command(connection, word, &bytes[word.len()..]);
                bytes.len()
            }
            Protocol::Http => {
                handshake::refuse_http(&self.context, connection, bytes);
                bytes.len()
            }
            Protocol::Tls => {
                handshake::refuse_tls(&self.context, connection);
                bytes.len()
            }
        }
    }

    fn take_frame(&mut self, connection: &mut Connection, chunk: &mut Chunk<'_>, range: Range<usize>) {
        self.context.counters.packets_received.increment();
        connection.stats.received += 1;
        let payload = &chunk.bytes[range.clone()];
        let Ok(header) = RequestHeader::decode(&mut Decoder::new(payload)) else {
            log::warn!("Closing {}: a frame of {} bytes has no header.", connection.name(), payload.len());
            self.context.counters.connections_dropped.increment();
            return connection.kill();
        };
        let body = &payload[RequestHeader::ENCODED_BYTES..];
        let body_range = range.start + RequestHeader::ENCODED_BYTES..range.end;
        let op = OpCode::from_i32(header.op);
        if !auth::permits(&self.context, connection, op) {
            return self.authenticator().refuse_unauthenticated(connection, header);
        }
        if self.context.counters.request_picker.picks() {
            self.context.counters.picked.keep(connection.session, connection.peer, op, body);
        }
        if self.context.config.protection.is_large(payload.len())
            && !throttle::has_room_for_large(&self.context, payload.len())
        {
            return throttle::refuse_large(&self.context, connection, payload.len());
        }
        if connection.hold.is_overdue() && op.is_some_and(may_be_throttled) {
            self.context.counters.throttled.increment();
            return self.refuse_in_turn(connection, header.xid, WaitsFor::Throttled);
        }
        // S16: closeSession is the only write that a read-only server accepts.
        if let Some(op) = op
            && self.mode == ServingMode::ReadOnly
            && (op == OpCode::Sync || op.is_write() && op != OpCode::CloseSession)
        {
            let refusal = Outcome::Write(op, Answer::Error(ErrorCode::NOT_READ_ONLY));
            return self.refuse_in_turn(connection, header.xid, WaitsFor::Answered(refusal));
        }
        match op {
            Some(OpCode::Auth) => {
                if self.authenticator().authenticate(connection, header.xid, body) {
                    self.local_reads().release_withheld(connection);
                }
            }
            Some(OpCode::Sasl) => {
                if let Some(verified) = self.authenticator().verify_token(connection, header.xid, body) {
                    self.continue_login(connection, verified);
                }
            }
            Some(OpCode::Multi | OpCode::MultiRead) | None
                if keeper::takes(&self.context, connection, header.op, &payload[size_of::<Xid>()..]) =>
            {
                let request = chunk.share(range.start + size_of::<Xid>()..range.end);
                self.take_keeper(connection, header, request);
            }
            Some(op) if op.is_write() => {
                self.submit_write(connection, header.xid, op, chunk.share(body_range))
            }
            Some(OpCode::Sync) => self.submit_sync(connection, header.xid, chunk.share(body_range)),
            Some(OpCode::GetEphemerals) => self.submit_ephemerals(connection, header.xid, body),
            Some(op) if op.is_local() => {
                if !self.answer_at_once(connection, op, header.xid, body) {
                    self.queue_read(connection, header.xid, op, chunk.share(body_range));
                }
            }
            // C25, G37: type 0, a check outside a multi, server-internal operations and unknown opcodes.
            _ => {
                log::warn!(
                    "{} asks for operation {}, which is not available to clients; refused.",
                    connection.name(),
                    header.op
                );
                self.refuse_in_turn(connection, header.xid, WaitsFor::Refusal);
            }
        }
    }

    /// Gives a request its place in the queue.
    fn enqueue(
        &mut self,
        connection: &mut Connection,
        xid: Xid,
        body_bytes: usize,
        cost: u32,
        waits_for: WaitsFor,
    ) {
        let body_bytes = u32::try_from(body_bytes).expect("jute.maxbuffer is below 4 GiB");
        let waiting = Waiting { xid, read_at_ns: self.context.clock.now_ns(), body_bytes, cost, waits_for };
        throttle::count(&self.context, &mut self.backpressure, &waiting);
        connection.outstanding.push(waiting);
    }

    /// Answers a read that has just arrived. Returns false if it must be queued.
    #[inline(always)]
    pub(crate) fn answer_at_once(
        &mut self,
        connection: &mut Connection,
        op: OpCode,
        xid: Xid,
        body: &[u8],
    ) -> bool {
        connection.outstanding.is_empty()
            && !demand::must_wait(&self.reader, &mut self.backpressure, &self.replies, op, body)
            && self.answer_local(connection, op, xid, body, self.context.clock.now_ns())
    }

    /// Queues a read that cannot be answered now. An expensive read must stay deferrable, so no write may follow it yet
    /// (S18).
    pub(crate) fn queue_read(&mut self, connection: &mut Connection, xid: Xid, op: OpCode, body: Bytes) {
        let is_plain = matches!(op, OpCode::GetData | OpCode::Exists) && !self.context.memory.is_low();
        let is_deferred = connection.outstanding.is_empty();
        let is_expensive = is_deferred || !is_plain && demand::of_read(&self.reader, op, &body).is_some();
        let cost = cost(if is_expensive { COST_MAX } else { body.len() });
        self.enqueue(connection, xid, body.len(), cost, WaitsFor::Local(op, body));
        if is_deferred {
            self.hold(connection);
        }
    }

    pub(crate) fn submit_write(&mut self, connection: &mut Connection, xid: Xid, op: OpCode, body: Bytes) {
        let work = match op {
            OpCode::Multi => body.len() * limits::MULTI_BYTE_COST,
            OpCode::KEEPER => keeper::work_bytes(&body),
            _ => body.len(),
        };
        // A learner sends the identities with each write.
        let work = match &*connection.identities {
            [_address] => work,
            identities => work + identities.iter().map(|id| id.id.len()).sum::<usize>(),
        };
        self.enqueue(connection, xid, body.len(), cost(work), WaitsFor::Write(op));
        if self.context.clock.now_ns() >= connection.next_record_ns && op != OpCode::CloseSession {
            self.context.record_writer(connection, self.reader.view());
        }
        if let Some(audit) = self.request_log.audit() {
            audit.note(connection, xid, op, &body);
        }
        self.uplink.send(Submission::Write(Write {
            asker: ReplyAddress { connection: connection.id, xid },
            session: connection.session,
            op,
            draft: self.reader.draft(op, &body, &connection.identities),
            body,
            identities: connection.identities.clone(),
        }));
    }

    fn submit_sync(&mut self, connection: &mut Connection, xid: Xid, body: Bytes) {
        match Request::decode(OpCode::Sync, &mut Decoder::new(&body)) {
            Ok(_) => {
                self.enqueue(connection, xid, body.len(), cost(body.len()), WaitsFor::Sync(body));
                let reply_to = ReplyAddress { connection: connection.id, xid };
                self.uplink.send(Submission::Sync { asker: reply_to, session: connection.session });
            }
            Err(_) => self.answer_in_turn(connection, xid, OpCode::Sync, body),
        }
    }

    fn submit_ephemerals(&mut self, connection: &mut Connection, xid: Xid, body: &[u8]) {
        let Ok(Request::GetEphemerals(prefix)) =
            Request::decode(OpCode::GetEphemerals, &mut Decoder::new(body))
        else {
            let body = Bytes::copy_from_slice(body);
            return self.answer_in_turn(connection, xid, OpCode::GetEphemerals, body);
        };
        // OP25: null, blank and "/" mean all.
        let prefix = match prefix.as_deref().map(str::trim) {
            None | Some("" | "/") => Box::default(),
            Some(_) => prefix.map(Cow::into_owned).unwrap_or_default().into_boxed_str(),
        };
        // The answer may be of any length, and cannot wait once the pipeline has made it.
        self.enqueue(connection, xid, body.len(), cost(COST_MAX), WaitsFor::Ephemerals);
        self.uplink.send(Submission::GetEphemerals {
            asker: ReplyAddress { connection: connection.id, xid },
            session: connection.session,
            prefix,
        });
    }

    /// An operation that this core answers itself, after what is outstanding.
    fn answer_in_turn(&mut self, connection: &mut Connection, xid: Xid, op: OpCode, body: Bytes) {
        self.enqueue(connection, xid, body.len(), cost(body.len()), WaitsFor::Local(op, body));
        self.advance(connection);
    }

    /// Refuses a request after what is outstanding. Its body is not kept.
    pub(crate) fn refuse_in_turn(&mut self, connection: &mut Connection, xid: Xid, refusal: WaitsFor) {
        self.enqueue(connection, xid, 0, cost(0), refusal);
        self.advance(connection);
    }

    /// Answers queued requests until one has to wait for the pipeline.
    ///
    /// Pauses when the client does not read its replies, because requests take less memory than replies. A read that
    /// precedes a write of its session has a higher limit: the write may be applied soon, and the read must not show it
    /// (S18).
    ///
    /// Also pauses at the end of the connection's time slice, unless a write of its session follows the reads.
    pub(crate) fn advance(&mut self, connection: &mut Connection) {
        let until_ns = self.context.clock.now_ns() + limits::TIME_PER_CONNECTION_NS;
        while let Some(head) = connection.outstanding.head() {
            if connection.is_ending() {
                return;
            }
            let read = match &head.waits_for {
                WaitsFor::Write(_) | WaitsFor::Sync(_) | WaitsFor::Ephemerals => return,
                WaitsFor::Local(op, body) => Some((*op, body)),
                WaitsFor::LocalAs(kept) => Some((kept.0, &kept.1)),
                WaitsFor::Refusal | WaitsFor::Throttled | WaitsFor::Answered(_) => None,
            };
            if self.watches.is_behind(connection.id) {
                return self.hold(connection);
            }
            if let Some((op, body)) = read {
                self.update_charge(connection.output.tail_bytes());
                let is_paused = connection.output.len() >= self.context.memory.pause_bytes();
                if is_paused
                    || demand::must_wait(&self.reader, &mut self.backpressure, &self.replies, op, body)
                {
                    if connection.output.len() >= limits::OUT_BUFFER_BYTES_MAX
                        || !connection.outstanding.has_write()
                    {
                        return self.hold(connection);
                    }
                    if is_paused && self.context.memory.is_overdrawn() {
                        return self.refuse_read(connection);
                    }
                }
            }
            if self.context.clock.now_ns() > until_ns && !connection.outstanding.has_write() {
                return self.preempt(connection);
            }
            prefetch::for_waiting(&self.reader, &mut connection.outstanding);
            let Some(waiting) = throttle::pop_waiting(&self.context, &mut self.backpressure, connection)
            else {
                return;
            };
            match waiting.waits_for {
                WaitsFor::Local(..) | WaitsFor::LocalAs(_) => {
                    if !self.answer_queued(connection, &waiting) && !self.defer_or_force(connection, waiting)
                    {
                        return;
                    }
                }
                WaitsFor::Answered(outcome) => {
                    self.answer_outcome(
                        connection,
                        self.reader.view(),
                        waiting.xid,
                        waiting.read_at_ns,
                        outcome,
                    );
                }
                WaitsFor::Throttled => {
                    let code = keeper::code_for(connection, ErrorCode::THROTTLED_OP);
                    self.replies.reply_code(connection, self.reader.view(), waiting.xid, code);
                }
                WaitsFor::Refusal => {
                    self.replies.reply_code(connection, Zxid(-1), waiting.xid, ErrorCode::UNIMPLEMENTED);
                    throttle::close_after_flush(&self.context, &mut self.backpressure, connection);
                }
                WaitsFor::Write(_) | WaitsFor::Sync(_) | WaitsFor::Ephemerals => {
                    unreachable!("excluded above")
                }
            }
        }
    }

    /// As [`Self::answer_local`], for a read that has left the queue.
    #[inline(always)]
    fn answer_queued(&mut self, connection: &mut Connection, read: &Waiting) -> bool {
        match &read.waits_for {
            WaitsFor::Local(op, body) => self.answer_local(connection, *op, read.xid, body, read.read_at_ns),
            WaitsFor::LocalAs(kept) => {
                let proved = std::mem::replace(&mut connection.identities, kept.2.clone());
                let is_answered = self.answer_local(connection, kept.0, read.xid, &kept.1, read.read_at_ns);
                connection.identities = proved;
                is_answered
            }
            _ => unreachable!("only reads are answered by the core"),
        }
    }

    /// Puts a read for which there is no memory back into the queue. If a write follows it, the read cannot wait, and is answered
    /// with a higher limit. Returns whether it was answered.
    #[cold]
    fn defer_or_force(&mut self, connection: &mut Connection, read: Waiting) -> bool {
        if !connection.outstanding.has_write() {
            throttle::count(&self.context, &mut self.backpressure, &read);
            connection.outstanding.push_front(Waiting { cost: cost(COST_MAX), ..read });
            self.hold(connection);
            return false;
        }
        connection.hold.is_before_write = true;
        let is_answered = self.answer_queued(connection, &read);
        connection.hold.is_before_write = false;
        if !is_answered {
            self.refuse_read(connection);
        }
        is_answered
    }

    /// A read can neither be answered nor wait. Its client sees a lost connection, which is better than a wrong order.
    #[cold]
    fn refuse_read(&mut self, connection: &mut Connection) {
        let client = self.context.counters.limited.add(Limited::Disconnected, &connection.identities, 1);
        log::warn!(
            "Closing {}, client {client}: the server is short of memory, and its large reads between two writes cannot wait. It can \
             reconnect with its session. Look for clients that read slowly, or raise memoryLimit.",
            connection.name()
        );
        throttle::close_after_flush(&self.context, &mut self.backpressure, connection);
    }

    /// Pauses the connection's input until the end of the turn.
    pub(crate) fn hold(&mut self, connection: &mut Connection) {
        self.backpressure.hold(connection.id, &mut connection.hold, self.context.clock.now_ns());
    }

    /// As [`Self::hold`], for a connection that has used up its time slice.
    pub(crate) fn preempt(&mut self, connection: &mut Connection) {
        self.backpressure.preempt(connection.id, &mut connection.hold, self.context.clock.now_ns());
    }

    /// Retries the held connections for one time slice, starting with the one that was served least recently.
    pub(crate) fn release_held(&mut self) {
        self.context.memory.begin_retries();
        let mut slice = TimeSlice::default();
        for _ in 0..self.backpressure.held_count() {
            let Some(id) = self.backpressure.pop_held() else { break };
            let Some(mut connection) = self.connections.borrow(id) else { continue };
            // The ledger counts a wait for memory again in each round.
            if slice.is_over(&self.context.clock) && connection.hold.wanted_bytes() == 0 {
                self.backpressure.postpone(id);
                self.replies.put_back(&mut self.connections, connection);
                continue;
            }
            let protection = &self.context.config.protection;
            let held_ms = connection.hold.release(self.context.clock.now_ns(), protection.throttled_wait_ms);
            if protection.drops_stale && held_ms > u64::from(connection.timeout_ms.unsigned_abs()) {
                throttle::drop_stale(&self.context, &mut connection, held_ms);
                self.replies.put_back(&mut self.connections, connection);
                continue;
            }
            let packets = |connection: &Connection| (connection.stats.received, connection.stats.sent);
            let before = packets(&connection);
            // Reads that waited after a write may have found the out-buffer full: nothing else answers them.
            self.advance(&mut connection);
            if !connection.hold.is_held() {
                self.consume_buffered(&mut connection);
            }
            // The client's pings wait after its held requests, and it takes their replies as proof that its session is alive.
            if connection.stats.received != before.0 && connection.phase == Phase::Serving {
                self.liveness.touch(&mut connection, self.context.clock.now_ms());
            }
            let was_served = packets(&connection) != before;
            self.backpressure.end_release(id, &mut connection.hold, was_served);
            self.replies.put_back(&mut self.connections, connection);
            self.update_charge(0);
        }
        self.context.memory.end_retries();
        self.backpressure.end_releases();
    }

    /// Handles the connection's buffered input, as far as the limits allow.
    pub(crate) fn consume_buffered(&mut self, connection: &mut Connection) {
        if connection.translator.is_some() {
            return self.consume_translated(connection, &[]);
        }
        let large_frame_bytes = connection.hold.large_frame_bytes();
        if connection.input.len() < large_frame_bytes.unwrap_or(1) {
            return;
        }
        let mut input = std::mem::take(&mut connection.input);
        let mut taken = 0;
        if let Some(bytes) = large_frame_bytes {
            taken = self.consume(connection, &input[..bytes]);
            if taken == 0 {
                connection.input = input;
                return;
            }
            self.backpressure.end_large_frame(&mut connection.hold);
            if self.context.memory.narrows_sockets() {
                // The allocator would keep this buffer, and the body's copy, while the ledger counts neither.
                self.replies.note_freed(2 * bytes);
            }
        }
        taken += self.consume(connection, &input[taken..]);
        if connection.is_ending() || taken == input.len() {
            return;
        }
        input.drain(..taken);
        if input.capacity() > limits::LARGE_MESSAGE_BYTES && input.len() < input.capacity() / 4 {
            input.shrink_to_fit();
        }
        connection.input = input;
    }

    /// Answers an operation of `reads` at this core's view. Returns false if it must wait for memory.
    pub(crate) fn answer_local(
        &mut self,
        connection: &mut Connection,
        mut op: OpCode,
        xid: Xid,
        mut body: &[u8],
        read_at_ns: u64,
    ) -> bool {
        let before = connection.output.len();
        if op != OpCode::GetData
            || !reads::serve_plain_get(&self.context, &self.reader, &mut self.replies, connection, xid, body)
        {
            if keeper::may_answer(op, body) && self.answer_keeper_read(connection, op, xid, body) {
                (op, body) = keeper::counted_as(op, body);
            } else {
                self.local_reads().answer(connection, op, xid, body);
            }
        }
        let reply_bytes = connection.output.len() - before;
        if reply_bytes == 0 {
            assert!(connection.hold.wanted_bytes() > 0, "{op:?} was not answered");
            return false;
        }
        traffic::count_read(&self.context.counters, op, body, reply_bytes);
        let is_short = matches!(op, OpCode::GetData | OpCode::Exists) && reply_bytes <= SHORT_REPLY_BYTES;
        let begun_ns = self.context.clock.now_ns();
        self.context.clock.refresh_after_read(is_short);
        if !is_short {
            connection.hold.end_memory_wait();
            self.backpressure.add_read_time(self.context.clock.now_ns() - begun_ns);
        }
        let latency_ns = self.context.note_answer(connection, self.reader.view(), op, xid, read_at_ns);
        self.context.counters.latencies.record(op, latency_ns);
        if latency_ns >= self.context.config.reporting.slow_request_ns {
            slow::log_read(&self.context, &mut self.request_log, connection, op, latency_ns, body);
        }
        true
    }

    #[inline]
    pub(crate) fn local_reads(&mut self) -> LocalReads<'_> {
        let Self { context, reader, watches, replies, .. } = self;
        LocalReads { context, reader, watches, replies }
    }

    /// Answers the Kerberos tokens that the worker has verified.
    pub(crate) fn take_verified_tokens(&mut self) {
        while let Some(verified) = self.workers.kerberos.as_ref().and_then(|kerberos| kerberos.take()) {
            let Some(mut connection) = self.connections.borrow(verified.connection) else { continue };
            self.context.clock.refresh();
            if !connection.is_ending() {
                self.continue_login(&mut connection, verified);
            }
            self.replies.put_back(&mut self.connections, connection);
        }
    }

    fn continue_login(&mut self, connection: &mut Connection, verified: VerifiedToken) {
        if self.authenticator().answer_token(connection, verified) {
            self.local_reads().release_withheld(connection);
        }
    }
}

/// Whether an operation may fail with ThrottledOp (R8). Session upkeep and authentication may not.
const fn may_be_throttled(op: OpCode) -> bool {
    !matches!(
        op,
        OpCode::Ping
            | OpCode::CreateSession
            | OpCode::CloseSession
            | OpCode::Auth
            | OpCode::Sasl
            | OpCode::SetWatches
            | OpCode::SetWatches2
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: one small write keeps a whole read buffer alive, or a body is cut at the wrong place.
    #[test]
    fn bodies_share_small_blocks() {
        let bytes: Vec<u8> = (0..100_000u32).map(|value| value as u8).collect();
        let mut chunk = Chunk::new(&bytes);
        for range in [3..9, 9..9, 9..200, 16_000..17_000, 20_000..90_000, 90_000..100_000, 5..7] {
            let body = chunk.share(range.clone());
            assert_eq!(body, &bytes[range.clone()], "{range:?}");
        }
    }
}
