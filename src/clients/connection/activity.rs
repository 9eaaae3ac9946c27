//! The activity timestamps of a connection, in milliseconds of the server's clock.

use zkfast_config::calendar;

#[derive(Debug)]
pub(crate) struct ConnectionActivity {
    pub(crate) has_unsent_touch: bool,
    pub(crate) last_packet_ms: u64,
    /// When the connection last sent, began to finish, or received with nothing left to send. Unsent output
    /// has not moved since. The idle time counts from here.
    pub(crate) last_io_ms: u64,
    pub(crate) accepted_ms: u64,
    /// The same moment in milliseconds since 1970, for `cons`.
    pub(crate) accepted_wall_ms: i64,
}

impl ConnectionActivity {
    pub(crate) fn new(now_ms: u64) -> Self {
        Self {
            has_unsent_touch: false,
            last_packet_ms: now_ms,
            last_io_ms: now_ms,
            accepted_ms: now_ms,
            accepted_wall_ms: calendar::wall_ms(),
        }
    }

    pub(crate) fn last_active_ms(&self) -> u64 {
        self.last_io_ms.max(self.last_packet_ms)
    }
}
