//! Accounts for the memory of connections: the kernel's socket buffers, TLS buffers, unhandled input and identities.
//!
//! Each byte that is sent or received is charged as if it stayed in a buffer. The sockets are measured when the charges
//! could exceed the budget, and at each sweep. Above the budget:
//!
//! 1. A socket is given [`PIECE_BYTES`] at a time, and only when it has sent the last piece. Clients that read are served,
//!    and clients that do not read take no more kernel memory.
//! 2. Receive buffers that the kernel has enlarged are reduced.
//! 3. Stalled connections are closed, largest first (`turn/buffers`).

use super::{context::CoreContext, kernel_buffers, progress::TransferProgress};
use socket2::SockRef;
use zkfast_config::limits;
use zkfast_tls::{Sent, Stream};

/// Less than this is part of a connection's fixed charge, and is not measured.
const MEASURED_BYTES_MIN: usize = 4 << 10;

/// Bytes of one write to a socket while memory is short.
const PIECE_BYTES: usize = 4 << 10;

/// The kernel's default receive buffer. It doubles the size that is set.
const RECEIVE_BYTES: usize = 128 << 10;

/// The memory of one connection.
#[derive(Debug, Default)]
pub(super) struct SocketUsage {
    /// The last measurement, and the traffic since.
    bytes: usize,
    progress: TransferProgress,
    /// Its `TCP_NOTSENT_LOWAT` is lowered.
    is_narrowed: bool,
}

impl SocketUsage {
    /// Measures the connection, unless it cannot hold much. `other_bytes` returns its memory outside the stream. Returns its
    /// bytes and for how many milliseconds it has been stalled.
    pub(super) fn measure(
        &mut self,
        stream: &Stream,
        is_short: bool,
        now_ms: u64,
        other_bytes: impl FnOnce() -> usize,
    ) -> Option<(usize, u64)> {
        if self.bytes < MEASURED_BYTES_MIN && !stream.has_input() {
            return None;
        }
        let kernel = kernel_buffers::of(stream);
        if is_short && kernel.is_some_and(|kernel| kernel.input > 2 * RECEIVE_BYTES) {
            // If this fails, the connection is closed when it stalls.
            let _ = SockRef::from(stream).set_recv_buffer_size(RECEIVE_BYTES / 2);
        }
        let guess = if stream.is_full() { limits::SEND_BYTES_PER_TURN } else { 0 };
        let bytes = kernel.map_or(guess, |kernel| kernel.input + kernel.output)
            + stream.buffered_bytes()
            + other_bytes();
        self.progress.add(std::mem::replace(&mut self.bytes, bytes).saturating_sub(bytes));
        if bytes < MEASURED_BYTES_MIN {
            self.progress = TransferProgress::default();
            return None;
        }
        Some((bytes, self.progress.stalled_ms(now_ms, bytes)))
    }

    /// Sets how much unsent output the socket takes before it counts as full.
    pub(super) fn set_narrowed(&mut self, stream: &Stream, is_narrowed: bool) {
        if std::mem::replace(&mut self.is_narrowed, is_narrowed) != is_narrowed {
            let bytes = if is_narrowed { PIECE_BYTES / 4 } else { limits::SEND_BYTES_PER_TURN };
            // In-process connections are not TCP.
            let _ = SockRef::from(stream).set_tcp_notsent_lowat(bytes as u32);
        }
    }
}

/// The memory of one client core's connections.
#[derive(Debug, Default)]
pub(super) struct SocketMemory {
    /// Bytes that may still be sent or received before the next measurement.
    credit_bytes: usize,
    is_short: bool,
}

impl SocketMemory {
    /// Whether the last measurement was above the budget.
    pub(super) fn is_short(&self) -> bool {
        self.is_short
    }

    pub(super) fn is_measurement_due(&self) -> bool {
        self.credit_bytes == 0
    }

    /// Charges bytes that were sent or received.
    #[inline]
    pub(super) fn charge(&mut self, usage: &mut SocketUsage, bytes: usize) {
        usage.bytes += bytes;
        self.credit_bytes = self.credit_bytes.saturating_sub(bytes);
    }

    /// As [`Stream::send`], within the budget.
    #[inline]
    pub(super) fn send(&mut self, usage: &mut SocketUsage, stream: &mut Stream, bytes: &[u8]) -> Sent {
        let sent = if self.is_short { send_in_pieces(usage, stream, bytes) } else { stream.send(bytes) };
        if let Sent::Bytes(count) = sent {
            self.charge(usage, count);
        }
        sent
    }

    /// Records a measurement of all connections, of which `allowance_bytes` are allowed.
    pub(super) fn settle(&mut self, context: &CoreContext, used_bytes: usize, allowance_bytes: usize) {
        context.counters.socket_memory_bytes.set(used_bytes as u64);
        self.is_short = used_bytes > allowance_bytes;
        // Other cores may use the free memory at the same time.
        let free_bytes = allowance_bytes.saturating_sub(used_bytes) / context.config.client_cores;
        self.credit_bytes = free_bytes.max(allowance_bytes / 8).max(limits::SEND_BYTES_PER_TURN);
    }
}

/// The bytes that this core's connections may hold beyond their fixed charges: an equal share, or what the others leave.
pub(super) fn allowance_bytes(context: &CoreContext) -> usize {
    let (buffers, cores) = (context.config.buffers, context.registry().cores());
    let budget = buffers.client_bytes(context.registry());
    let connections: u64 = cores.iter().map(|core| core.connections.get()).sum();
    let budget = budget.saturating_sub(connections as usize * buffers.connection_bytes).max(budget / 4);
    let all: u64 = cores.iter().map(|core| core.socket_memory_bytes.get()).sum();
    let others = all - context.counters.socket_memory_bytes.get();
    budget.saturating_sub(others as usize).max(budget / context.config.client_cores)
}

#[cold]
fn send_in_pieces(usage: &mut SocketUsage, stream: &mut Stream, bytes: &[u8]) -> Sent {
    usage.set_narrowed(stream, true);
    let mut taken = 0;
    // A write alone would not stop at the mark: the kernel appends to its last packet, up to 64 KiB.
    while stream.poll_writable() {
        match stream.send(&bytes[taken..bytes.len().min(taken + PIECE_BYTES)]) {
            Sent::Bytes(count) => taken += count,
            Sent::Broken => return Sent::Broken,
        }
        if taken == bytes.len() || stream.is_full() {
            break;
        }
    }
    Sent::Bytes(taken)
}
