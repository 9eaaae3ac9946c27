//! Passes the connections that must wait to the scheduler, and retries them at the end of each turn.

use super::{scheduler::NewWait, wait::Wait};
use crate::clients::{
    connection::{Connection, close::Disconnect},
    context::cached_clock::TimeSlice,
    core::Core,
};

/// The pieces of stored input that one retry handles, as many as a turn reads from a socket.
const PIECES_PER_RETRY: usize = 2;

impl Core {
    /// Makes the connection wait if `outcome` has a reason for that.
    #[inline(always)]
    pub(crate) fn park(&mut self, connection: &mut Connection, outcome: Result<(), Wait>) {
        if let Err(reason) = outcome.or_else(|wait| self.confirm_wait(connection, wait)) {
            let wait = self.new_wait(connection, reason);
            self.scheduler.park(connection.id, &mut connection.hold, wait);
        }
    }

    /// Returns the wait, unless the connection is resuming its session and must keep reading to answer pings.
    fn confirm_wait(&mut self, connection: &mut Connection, wait: Wait) -> Result<(), Wait> {
        if connection.outstanding.is_resuming() { self.pass_pings(connection, wait) } else { Err(wait) }
    }

    fn new_wait(&self, connection: &Connection, reason: Wait) -> NewWait {
        let state = connection.rate_limit.as_ref().filter(|_| reason == Wait::RateLimit);
        NewWait { reason, now_ns: self.context.clock.now_ns(), due_ns: state.and_then(|state| state.due_ns) }
    }

    /// Retries the waiting connections for one time slice.
    pub(crate) fn retry_waiting(&mut self) {
        self.context.memory.begin_retries();
        let mut slice = TimeSlice::default();
        for _ in 0..self.scheduler.begin_round() {
            let Some(id) = self.scheduler.pop() else { break };
            let Some(mut connection) = self.connections.borrow(id) else { continue };
            // A connection that waits for memory is never skipped, because each round records its need anew.
            if slice.is_over(&self.context.clock) && connection.hold.awaited_memory() == 0 {
                self.scheduler.skip(id);
            } else {
                self.retry(&mut connection);
            }
            self.replies.put_back(&mut self.connections, connection);
            self.update_charge(0);
        }
        self.context.memory.end_retries();
        self.scheduler.end_round();
    }

    fn retry(&mut self, connection: &mut Connection) {
        let now_ns = self.context.clock.now_ns();
        self.scheduler.begin_retry(&mut connection.hold, now_ns);
        let overload_ms = connection.hold.overload_ms(now_ns);
        if self.context.config.protection.drops_stale
            && overload_ms > u64::from(connection.timeout_ms.unsigned_abs())
        {
            let reason =
                Disconnect::StaleRequests { held_ms: overload_ms, timeout_ms: connection.timeout_ms };
            self.context.close(connection, reason);
        }
        let packets = |connection: &Connection| (connection.stats.received, connection.stats.sent);
        let before = packets(connection);
        let mut outcome = self.retry_requests(connection).or_else(|wait| self.confirm_wait(connection, wait));
        if connection.is_ending() {
            self.load.forget_input(&mut connection.hold);
            outcome = Ok(());
        }
        // Touch the session: the client has read all output, and its pings are behind a request that this
        // server delays.
        if matches!(outcome, Err(Wait::RequestMemory | Wait::ReplyMemory | Wait::WriteBytes))
            && connection.output.is_empty()
        {
            self.liveness.touch(connection, self.context.clock.now_ms());
        }
        let wait = outcome.err().map(|reason| self.new_wait(connection, reason));
        let was_served = packets(connection) != before;
        self.scheduler.end_retry(connection.id, &mut connection.hold, wait, was_served);
    }

    /// Continues with the connection's queue, its buffered input and its early input, in that order.
    fn retry_requests(&mut self, connection: &mut Connection) -> Result<(), Wait> {
        self.answer_queue(connection)?;
        self.consume_buffered(connection)?;
        for _ in 0..PIECES_PER_RETRY {
            let Some(piece) = self.load.pop_early_input(&mut connection.hold) else { return Ok(()) };
            connection.hold.restart_input_wait(self.context.clock.now_ns());
            self.replies.note_freed(piece.capacity());
            self.take_input(connection, &piece)?;
        }
        if connection.hold.early_bytes() > 0 { Err(Wait::EarlyInput) } else { Ok(()) }
    }
}
