//! The activity timestamps of a connection, in milliseconds of the server's clock.

use zkfast_config::calendar;

/// The timestamps of one connection.
#[derive(Debug)]
pub(crate) struct ConnectionActivity {
    /// It is in the core's list of sessions to touch.
    is_touched: bool,
    last_packet_ms: u64,
    last_io_ms: u64,
    accepted_ms: u64,
    accepted_wall_ms: i64,
}

impl ConnectionActivity {
    /// Of a connection that is accepted now.
    pub(crate) fn new(now_ms: u64) -> Self {
        Self {
            is_touched: false,
            last_packet_ms: now_ms,
            last_io_ms: now_ms,
            accepted_ms: now_ms,
            accepted_wall_ms: calendar::wall_ms(),
        }
    }

    /// A packet came. Returns when the one before it did.
    pub(crate) fn note_packet(&mut self, now_ms: u64) -> u64 {
        std::mem::replace(&mut self.last_packet_ms, now_ms)
    }

    /// Its idle time counts from `now_ms`.
    pub(crate) fn note_io(&mut self, now_ms: u64) {
        self.last_io_ms = now_ms;
    }

    pub(crate) fn is_touched(&self) -> bool {
        self.is_touched
    }

    pub(crate) fn set_touched(&mut self, is_touched: bool) {
        self.is_touched = is_touched;
    }

    pub(crate) fn last_packet_ms(&self) -> u64 {
        self.last_packet_ms
    }

    /// When it last sent, began to finish, or received with nothing left to send. Unsent output has not moved
    /// since.
    pub(crate) fn last_io_ms(&self) -> u64 {
        self.last_io_ms
    }

    /// When it last received or sent anything.
    pub(crate) fn last_active_ms(&self) -> u64 {
        self.last_io_ms.max(self.last_packet_ms)
    }

    pub(crate) fn accepted_ms(&self) -> u64 {
        self.accepted_ms
    }

    /// When it was accepted, milliseconds since 1970.
    pub(crate) fn accepted_wall_ms(&self) -> i64 {
        self.accepted_wall_ms
    }
}
