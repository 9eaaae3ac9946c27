//! The listeners of a running server, shared by the accept thread and the threads that move or close them.
//!
//! Shutting a listener down wakes the accept thread, which then looks here for its successor. The lock is held from before that
//! until the successor is in place, so a listener that is found shut down here means that the server stops.

use crate::{clients::ClientPort, metrics::mutex::locked};
use rustix::net::{Shutdown, listen, shutdown, sockopt::socket_acceptconn};
use std::{
    io,
    net::{SocketAddr, TcpListener},
    sync::{Arc, Mutex},
};
use zkfast_config::limits;

#[derive(Debug)]
pub(crate) struct MovablePorts(Mutex<Vec<ClientPort>>);

impl MovablePorts {
    pub(crate) fn new(ports: Vec<ClientPort>) -> Self {
        Self(Mutex::new(ports))
    }

    pub(crate) fn current(&self) -> Vec<ClientPort> {
        locked(&self.0).clone()
    }

    /// The ports, unless they were closed.
    pub(crate) fn open(&self) -> Option<Vec<ClientPort>> {
        let ports = locked(&self.0);
        are_open(&ports).then(|| ports.clone())
    }

    /// New clients are refused from now on, and the accept thread ends.
    pub(crate) fn close(&self) {
        for port in locked(&self.0).iter() {
            let _ = shutdown(&port.listener, Shutdown::Both);
        }
    }

    /// Closes the listener at `address`, unless it is the only one. Returns whether it did.
    pub(crate) fn remove(&self, address: SocketAddr) -> bool {
        let mut ports = locked(&self.0);
        let at = ports.iter().position(|port| port.listener.local_addr().is_ok_and(|own| own == address));
        ports.len() > 1 && at.is_some_and(|at| shutdown(ports.remove(at).listener, Shutdown::Both).is_ok())
    }

    /// Puts what `bind` returns in the place of the listener at `old`. If the two addresses `overlap`, the old one has to stop
    /// listening first.
    ///
    /// # Errors
    /// That of `bind`. The old listener goes on then, with `backlog`.
    pub(crate) fn replace(
        &self,
        old: SocketAddr,
        backlog: i32,
        overlap: bool,
        bind: impl FnOnce() -> io::Result<TcpListener>,
    ) -> io::Result<()> {
        let mut ports = locked(&self.0);
        let is_open = are_open(&ports);
        let port =
            ports.iter_mut().find(|port| is_open && port.listener.local_addr().is_ok_and(|own| own == old));
        // The server stops.
        let Some(port) = port else { return Ok(()) };
        if overlap {
            shutdown(&port.listener, Shutdown::Both)?;
        }
        match bind().and_then(|new| prepare(&new).map(|()| new)) {
            Ok(new) => {
                let _ = shutdown(std::mem::replace(&mut port.listener, Arc::new(new)), Shutdown::Both);
                Ok(())
            }
            Err(error) => {
                if overlap && let Err(again) = listen(&port.listener, backlog) {
                    log::error!(
                        "Cannot listen on {old} again: {again}. This server accepts no new clients; restart it"
                    );
                }
                Err(error)
            }
        }
    }
}

pub(crate) fn are_open(ports: &[ClientPort]) -> bool {
    ports.iter().all(|port| socket_acceptconn(&port.listener).unwrap_or(false))
}

/// Sets the options that every listener for clients has.
pub(crate) fn prepare(listener: &TcpListener) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    // Accepted sockets inherit it. Where the kernel refuses, a client that does not read takes more of its memory.
    let _ = socket2::SockRef::from(listener).set_tcp_notsent_lowat(limits::SEND_BYTES_PER_TURN as u32);
    Ok(())
}
