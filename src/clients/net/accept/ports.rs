//! The listeners of a running server, shared by the accept thread and the threads that move or close them.
//!
//! A reconfig may move the client port. Shutting the old listener down wakes the accept thread, which then
//! looks here for the new one. The lock is held from before the shutdown until the new listener is in place.
//! So if the accept thread finds a closed listener here, the server is stopping.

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

    pub(crate) fn current_if_open(&self) -> Option<Vec<ClientPort>> {
        let ports = locked(&self.0);
        are_open(&ports).then(|| ports.clone())
    }

    /// Shuts all listeners down. New clients are refused, and the accept thread ends.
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

    /// Replaces the listener at `old` with the one that `bind` returns. If the two addresses `overlap`, the
    /// old listener is shut down first. If `bind` fails, the old listener is restored with `backlog`.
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
        // No open listener means that the server is stopping.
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
    // Accepted sockets inherit this option. Without it, a client that does not read uses more kernel memory.
    let _ = socket2::SockRef::from(listener).set_tcp_notsent_lowat(limits::SEND_BYTES_PER_TURN as u32);
    Ok(())
}
