//! Caps the receive buffers of a core's sockets, so that they fit into memory if all clients send at once.
//!
//! A few sockets that receive much are exempt from a small cap. It would limit a large write to a few kB in each
//! round trip, or on the loopback device in each 200 ms.

use super::socket::Socket;
use crate::runtime::messages::ConnectionId;
use std::collections::VecDeque;

/// The receive buffer of an exempt socket, which is Linux's default.
const WIDE_BYTES: usize = 128 << 10;

/// The exempt sockets of one core.
const WIDE_SOCKETS_MAX: usize = 8;

/// A read of so many bytes shows that the client has more to send than the smallest cap allows.
const LONG_READ_BYTES: usize = 8 << 10;

#[derive(Debug)]
pub(crate) struct InputCaps {
    bytes: usize,
    /// The exempt sockets, those first that have been so longest.
    wide: VecDeque<ConnectionId>,
}

impl InputCaps {
    pub(crate) const fn new(bytes: usize) -> Self {
        Self { bytes, wide: VecDeque::new() }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets the cap, which [`Self::apply`] then passes to each socket.
    pub(crate) const fn set(&mut self, bytes: usize) {
        self.bytes = bytes;
    }

    pub(crate) fn apply(&self, socket: &mut Socket) {
        let is_exempt = self.bytes < WIDE_BYTES && self.wide.contains(&socket.id);
        socket.cap_input(if is_exempt { WIDE_BYTES } else { self.bytes });
    }

    /// Whether a read of `count` bytes calls for [`Self::exempt`].
    #[inline]
    pub(crate) fn hinders(&self, id: ConnectionId, count: usize) -> bool {
        count >= LONG_READ_BYTES && self.bytes < WIDE_BYTES && !self.wide.contains(&id)
    }

    /// Exempts `socket`, if necessary in the place of one that `is_done` with its request. The next
    /// review caps that one again.
    pub(crate) fn exempt(&mut self, socket: &mut Socket, is_done: impl FnMut(&ConnectionId) -> bool) {
        if self.wide.len() >= WIDE_SOCKETS_MAX {
            let Some(at) = self.wide.iter().position(is_done) else { return };
            self.wide.remove(at);
        }
        self.wide.push_back(socket.id);
        self.apply(socket);
    }
}
