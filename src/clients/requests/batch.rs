//! Reserves memory for the reply to a batch read while the reply is built. A *batch read* is a multiRead, or
//! one of ClickHouse Keeper's lists.

use crate::clients::{connection::Connection, flow::bounds, memory::account::MemoryAccount};
use zkfast_wire::ErrorCode;

/// The longest reply. A core copies a reply in one turn, and a frame's length has 31 bits.
const REPLY_BYTES_MAX: usize = 1 << 30;

/// The children that one multiRead may list. Each costs a cache miss, so 1 GiB of names would stop the core for many seconds.
pub(crate) const NAMES_MAX: usize = 4 << 20;

/// The error of a read whose reply would not fit even if no other client held a buffer.
pub(crate) const TOO_LARGE: ErrorCode = ErrorCode::MARSHALLING_ERROR;

/// Fails with BadArguments if `amount` exceeds `multiRead.maxOps` or `multiRead.maxResponseBytes`, as in Apache.
pub(crate) fn require_within(limit: Option<usize>, amount: usize) -> Result<(), ErrorCode> {
    if limit.is_some_and(|limit| amount > limit) { Err(ErrorCode::BAD_ARGUMENTS) } else { Ok(()) }
}

/// The memory of one reply, in bytes.
pub(crate) struct ReplyBudget<'a> {
    memory: &'a MemoryAccount,
    connection: &'a Connection,
    /// The length of the reply so far.
    used: usize,
    /// The length for which the caller has allocated its buffer.
    planned: usize,
    charged: usize,
    /// The bytes to wait for, if the read has failed only because other connections hold the memory.
    pub(crate) wanted: Option<usize>,
}

impl<'a> ReplyBudget<'a> {
    pub(crate) fn new(memory: &'a MemoryAccount, connection: &'a Connection) -> Self {
        Self { memory, connection, used: 0, planned: bounds::large_message_bytes(), charged: 0, wanted: None }
    }

    /// Charges `bytes` more, which the caller then allocates at once.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), ErrorCode> {
        self.planned = self.used + bytes;
        self.charge(self.planned)
    }

    /// Counts `bytes` more. A buffer that grows is copied, so the earlier bytes count twice.
    pub(crate) fn take(&mut self, bytes: usize) -> Result<(), ErrorCode> {
        self.used += bytes;
        if self.used <= self.planned { Ok(()) } else { self.charge(2 * self.used - bytes) }
    }

    /// Raises the charge to `bytes`.
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), ErrorCode> {
        if bytes <= self.charged.max(bounds::large_message_bytes()) {
            return Ok(());
        }
        let bytes = bytes.next_multiple_of(bounds::large_message_bytes());
        if bytes > REPLY_BYTES_MAX || !self.memory.can_hold_reply(bytes) {
            return Err(TOO_LARGE);
        }
        if !self.memory.extend_reply(self.connection, self.charged, bytes) {
            if !self.memory.waits_in_vain(self.connection, bytes) {
                self.wanted = Some(bytes);
            } else {
                log::warn!(
                    "Failing a read of {} KiB by {} with MarshallingError: the server is short of memory. Read fewer znodes at \
                     once, or raise memoryLimit.",
                    bytes >> 10,
                    self.connection.name()
                );
            }
            return Err(TOO_LARGE);
        }
        self.charged = bytes;
        Ok(())
    }
}
