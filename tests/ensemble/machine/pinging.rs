//! A client that only keeps its session, as client libraries do it: a ping every third of its timeout, and if nothing is
//! heard for two thirds of it, the next server.

use std::{
    net::{SocketAddr, TcpStream},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};
use support::{Client, Handshake, Incoming, Refusal};
use zkfast_wire::{OpCode, Xid};

/// A session whose connection may go from server to server.
pub struct Pinging {
    addresses: Vec<SocketAddr>,
    next: usize,
    timeout: Duration,
    ticket: Handshake,
    client: Option<Client>,
    /// When the server last said something.
    heard: Instant,
    /// So far.
    pub connections: usize,
}

impl Pinging {
    /// A new session with the first of `addresses`, which owns the ephemeral node `path`.
    pub fn new(addresses: Vec<SocketAddr>, timeout: Duration, path: &str) -> Self {
        let mut client = Client::connect(addresses[0], timeout.as_millis() as i32);
        assert_eq!(client.timeout_ms, timeout.as_millis() as i32, "what was asked for is granted");
        client.create(path, b"", 1).expect("an ephemeral");
        let ticket = client.ticket();
        Self {
            addresses,
            next: 0,
            timeout,
            ticket,
            client: Some(client),
            heard: Instant::now(),
            connections: 1,
        }
    }

    /// Whether the session began with this server.
    pub fn begins_with(&self, address: SocketAddr) -> bool {
        self.addresses[0] == address
    }

    /// Keeps the session until `is_over`; the refusal if it expired.
    pub fn live(&mut self, is_over: &AtomicBool) -> Result<(), Refusal> {
        while !is_over.load(Ordering::Relaxed) {
            if self.client.is_none() {
                self.connect()?;
            }
            if self.ping() {
                // A sleep between pings, as libraries have it.
                thread::sleep(self.timeout / 3);
            } else {
                self.client = None;
            }
        }
        Ok(())
    }

    fn ping(&mut self) -> bool {
        let Some(client) = &mut self.client else { return false };
        client.submit_as(Xid::PING, OpCode::Ping.to_i32(), &[]);
        let limit = (self.timeout * 2 / 3).saturating_sub(self.heard.elapsed());
        client.timeout(limit.max(Duration::from_millis(1)));
        let is_answered =
            client.flush().is_ok() && matches!(client.try_next(), Ok(Some(Incoming::Reply { .. })));
        if is_answered {
            self.heard = Instant::now();
        }
        is_answered
    }

    /// The next server that takes the session, each with a third of the timeout to answer.
    fn connect(&mut self) -> Result<(), Refusal> {
        self.next = (self.next + 1) % self.addresses.len();
        let timeout = self.timeout / 3;
        let Ok(stream) = TcpStream::connect_timeout(&self.addresses[self.next], timeout) else {
            return Ok(());
        };
        stream.set_nodelay(true).expect("TCP_NODELAY");
        stream.set_read_timeout(Some(timeout)).expect("a read timeout");
        let mut client = Client::over(stream);
        client.submit_raw(&self.ticket.frame());
        if client.flush().is_err() {
            return Ok(());
        }
        match client.finish_handshake() {
            Ok(client) => {
                self.heard = Instant::now();
                self.connections += 1;
                self.client = Some(client);
                Ok(())
            }
            Err(Refusal::Closed) => Ok(()),
            Err(Refusal::Expired) => Err(Refusal::Expired),
        }
    }
}
