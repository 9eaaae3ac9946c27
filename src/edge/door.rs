//! A port for clients: takes connections from the kernel, counts them, and refuses those that are too many (rows R3, R4, R6, C30).
//!
//! Who stands at it is said in `accept`.

use super::{EdgeOptions, EdgeShared, census::RareLine};
use crate::status::CoreCounters;
use rustix::{
    io::Errno,
    net::{SocketFlags, acceptfrom_with, sockopt::set_tcp_nodelay},
};
use std::{
    net::{IpAddr, SocketAddr, TcpListener},
    os::fd::OwnedFd,
    sync::Arc,
    time::Duration,
};

/// How long accepting rests after an error such as "too many open files" (R6), and while no core has room, milliseconds.
pub(super) const REST_MS: u64 = 10;

/// A connection that was let in, and is counted.
pub(super) struct Guest {
    pub(super) socket: OwnedFd,
    pub(super) peer: SocketAddr,
    pub(super) host: IpAddr,
}

/// What was found at a listener.
pub(super) enum AtDoor {
    Guest(Guest),
    /// Somebody who has gone again, or was refused; there may be others.
    Gone,
    Nobody,
    /// The kernel hands out no connection now; it is asked again after [`REST_MS`].
    Trouble,
}

/// Lets connections in. Of a server there is one, for its counters have one writer.
#[derive(Debug)]
pub struct Door {
    pub(super) options: Arc<EdgeOptions>,
    pub(super) shared: Arc<EdgeShared>,
    pub(super) counters: Arc<CoreCounters>,
    refusals: RareLine,
    errors: RareLine,
}

impl Door {
    /// `counters` are written by nobody else.
    pub fn new(options: Arc<EdgeOptions>, shared: Arc<EdgeShared>, counters: Arc<CoreCounters>) -> Self {
        Self { options, shared, counters, refusals: RareLine::default(), errors: RareLine::default() }
    }

    /// Whoever has waited longest at `listener`, which does not block.
    pub(super) fn open(&mut self, listener: &TcpListener, now_ms: u64) -> AtDoor {
        let (socket, address) = match acceptfrom_with(listener, SocketFlags::NONBLOCK | SocketFlags::CLOEXEC)
        {
            Ok(accepted) => accepted,
            // Nobody is left, or the listener was shut down.
            Err(Errno::AGAIN | Errno::INVAL) => return AtDoor::Nobody,
            Err(Errno::INTR | Errno::CONNABORTED) => return AtDoor::Gone,
            Err(error) => {
                if let Some(unsaid) = self.errors.may_say(now_ms) {
                    log::warn!("Accepting connections fails ({unsaid} more since the last line): {error}.");
                }
                return AtDoor::Trouble;
            }
        };
        let Some(Ok(peer)) = address.map(SocketAddr::try_from) else { return AtDoor::Gone };
        let host = peer.ip().to_canonical();
        if let Err(reason) = self.shared.enter(host, &self.options) {
            self.counters.connections_rejected.increment();
            if let Some(unsaid) = self.refusals.may_say(now_ms) {
                log::warn!("Refusing {peer} ({unsaid} more since the last line): {reason}.");
            }
            reset(socket);
            return AtDoor::Gone;
        }
        if let Err(error) = set_tcp_nodelay(&socket, true) {
            log::debug!("{peer}: TCP_NODELAY cannot be set: {error}.");
        }
        AtDoor::Guest(Guest { socket, peer, host })
    }
}

/// Closes with a reset (R3), so that the client's connect does not look like a success that was then lost.
fn reset(socket: OwnedFd) {
    // If it fails the connection closes in the ordinary way.
    let _ = socket2::SockRef::from(&socket).set_linger(Some(Duration::ZERO));
}

/// The door of a client core that lets its connections in itself, and must never wait at it. The listener is watched
/// edge-triggered.
pub(super) struct OwnDoor {
    door: Door,
    listener: Arc<TcpListener>,
    /// From when on it is worth opening, milliseconds of the server's clock; `None` until somebody knocks.
    pub(super) due_ms: Option<u64>,
}

impl OwnDoor {
    pub(super) fn new(door: Door, listener: Arc<TcpListener>) -> Self {
        Self { door, listener, due_ms: None }
    }

    /// The kernel says that somebody waits. That does not end a rest.
    pub(super) fn knocked(&mut self) {
        self.due_ms.get_or_insert(0);
    }

    /// As [`Door::open`]; nobody, without a system call, unless it is due.
    pub(super) fn open(&mut self, now_ms: u64) -> AtDoor {
        if self.due_ms.is_none_or(|due_ms| now_ms < due_ms) {
            return AtDoor::Nobody;
        }
        let found = self.door.open(&self.listener, now_ms);
        match found {
            AtDoor::Guest(_) | AtDoor::Gone => {}
            AtDoor::Nobody => self.due_ms = None,
            AtDoor::Trouble => self.due_ms = Some(now_ms + REST_MS),
        }
        found
    }
}
