//! A link: one connection to a server, and the session on it.
//!
//! A link belongs to one sending thread. It writes requests into one output buffer, and keeps a small record
//! of each request in flight. Replies come in the order of the requests (row C18), so the oldest record
//! belongs to the next reply. The engine reads into a buffer that all links share, and a link stores only an
//! incomplete frame.

use crate::{
    connection::transport::Transport,
    measure::clock::Nanos,
    workload::{
        claim::Claim,
        operation::{Mode, Operation, literal, put_create},
    },
};
use bytes::BufMut;
use std::{
    collections::VecDeque,
    io::{self, Read, Write},
};
use zkfast_client::SaslLogin;
use zkfast_wire::{OpCode, SessionId, Xid, Zxid, frame, handshake::ConnectRequest};

/// A request that is not yet answered.
#[derive(Clone, Copy, Debug)]
pub struct InFlight {
    pub(crate) operation: Operation,
    /// A number that the load chooses, such as the index of the znode.
    pub(crate) key: u64,
    /// A second number for the load, such as the stamp of the value written.
    pub(crate) detail: u64,
    /// When the request was meant to be sent.
    pub(crate) intended: Nanos,
    /// When the request was written to the output buffer.
    pub(crate) sent: Nanos,
    pub(crate) xid: Xid,
}

/// A request to send: its opcode, and the fields of its [`InFlight`] record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestSpec {
    pub(crate) op: OpCode,
    pub(crate) operation: Operation,
    pub(crate) key: u64,
    pub(crate) detail: u64,
    pub(crate) intended: Nanos,
}

impl RequestSpec {
    /// A request that needs no `key` and no `detail`.
    pub(crate) const fn new(op: OpCode, operation: Operation, intended: Nanos) -> Self {
        Self { op, operation, key: 0, detail: 0, intended }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Phase {
    /// Not connected, and no connection is requested.
    #[default]
    Idle,
    /// The TCP handshake is in progress.
    Connecting,
    /// The TLS handshake, the ConnectRequest or the SASL login is in progress.
    Handshaking,
    /// Session established.
    Ready,
    /// The connection was lost, and is opened again at `until`.
    Waiting { until: Nanos },
}

/// The session that a link resumes after a lost connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Session {
    /// 0 before the first handshake.
    pub id: SessionId,
    pub password: [u8; 16],
    pub timeout_ms: i32,
    /// Highest zxid seen in a reply.
    pub last_zxid: Zxid,
}

/// One connection, with its session and its requests in flight.
#[derive(Debug, Default)]
pub struct Link {
    /// The link's index among those of its sending thread.
    pub index: usize,
    /// The link's number among those of all threads.
    pub number: u64,
    pub(crate) phase: Phase,
    pub(crate) session: Session,
    /// Requests not yet answered, oldest first.
    pub in_flight: VecDeque<InFlight>,
    /// Selects the current or the next server of the connect string, modulo their number.
    pub host: usize,
    /// Failed connection attempts since the last success.
    pub failed_connects: u32,
    /// Counts the link's sockets, so that a late epoll event of an older socket is ignored.
    pub generation: u32,
    /// When something was last sent, for pings.
    pub last_sent: Nanos,
    /// When something was last received.
    pub last_heard: Nanos,
    /// The ephemeral znode with which this session locks the run's root.
    pub claim: Option<Claim>,
    pub(crate) stream: Option<Transport>,
    pub(crate) login: Option<SaslLogin>,
    /// The start of an incomplete frame.
    pub(crate) partial: Vec<u8>,
    /// Whether requests were added since the last flush.
    pub(crate) dirty: bool,
    pub(crate) wants_writable: bool,
    out: Vec<u8>,
    out_sent: usize,
    last_xid: i32,
}

impl Link {
    /// The idle links of one sending thread. Their `numbers` spread them over the servers.
    pub fn numbered(numbers: impl Iterator<Item = usize>) -> Vec<Self> {
        let link = |(index, number)| Self { index, number: number as u64, host: number, ..Self::default() };
        numbers.enumerate().map(link).collect()
    }

    /// Whether requests may be sent.
    pub fn is_ready(&self) -> bool {
        self.phase == Phase::Ready
    }

    /// Bytes that wait for space in the socket.
    pub fn unsent(&self) -> usize {
        self.out.len() - self.out_sent
    }

    /// Appends one request to a link that is ready. `body` writes what follows the header.
    pub(crate) fn request(&mut self, now: Nanos, spec: RequestSpec, body: impl FnOnce(&mut Vec<u8>)) {
        assert!(self.is_ready(), "requests need a session");
        self.last_xid = self.last_xid.checked_add(1).unwrap_or(1);
        // The reply to a ping has the xid -2, whatever xid the request had (C20).
        let xid = if spec.op == OpCode::Ping { Xid::PING } else { Xid(self.last_xid) };
        self.frame(xid, spec.op, body);
        let RequestSpec { operation, key, detail, intended, .. } = spec;
        self.in_flight.push_back(InFlight { operation, key, detail, intended, sent: now, xid });
        self.last_sent = now;
    }

    /// Appends closeSession. Its response time counts from `intended`, and its service time from `began`. The
    /// server closes the connection after its reply.
    pub(crate) fn close_session(&mut self, intended: Nanos, began: Nanos, now: Nanos) {
        let spec = RequestSpec::new(OpCode::CloseSession, Operation::Session, intended);
        self.request(began, spec, |_| {});
        self.last_sent = now;
    }

    /// Creates the claim's znode, unless the current session has already requested it.
    pub(crate) fn make_claim(&mut self, now: Nanos) {
        let Some(claim) = &mut self.claim else { return };
        if claim.session == self.session.id {
            return;
        }
        claim.session = self.session.id;
        let (path, owner) = (claim.path.clone(), claim.owner.clone());
        let spec = RequestSpec::new(OpCode::Create, Operation::Claim, now);
        self.request(now, spec, |out| put_create(out, literal(&path), owner.as_bytes(), Mode::Ephemeral));
    }

    /// Appends a keep-alive ping; its reply is not waited for.
    pub(crate) fn keep_alive(&mut self, now: Nanos) {
        self.frame(Xid::PING, OpCode::Ping, |_| {});
        self.last_sent = now;
    }

    /// Appends a SASL token. No other request is in flight during the login.
    pub(crate) fn send_token(&mut self, token: &[u8]) {
        self.frame(Xid(0), OpCode::Sasl, |out| zkfast_wire::jute::put_buffer(out, Some(token)));
    }

    fn frame(&mut self, xid: Xid, op: OpCode, body: impl FnOnce(&mut Vec<u8>)) {
        frame::write(&mut self.out, |out| {
            out.put_i32(xid.0);
            out.put_i32(op.to_i32());
            body(out);
        });
        self.dirty = true;
    }

    /// Switches to a new socket, and queues the ConnectRequest.
    pub(crate) fn open(&mut self, stream: Transport, timeout_ms: i32, now: Nanos) {
        self.drop_connection();
        self.stream = Some(stream);
        self.phase = Phase::Connecting;
        self.generation = self.generation.wrapping_add(1);
        let Session { id, password, last_zxid, .. } = self.session;
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: last_zxid,
            timeout_ms,
            session: id,
            password: &password,
            read_only: Some(false),
        };
        frame::write(&mut self.out, |out| request.encode(out));
        self.last_sent = now;
        self.last_heard = now;
    }

    /// Drops the socket, the buffered bytes and the requests in flight.
    pub(crate) fn drop_connection(&mut self) {
        self.stream = None;
        self.login = None;
        self.partial.clear();
        self.out.clear();
        self.out_sent = 0;
        self.in_flight.clear();
        self.dirty = false;
        self.wants_writable = false;
    }

    /// Sends the output buffer. Returns `true` if all of it was sent, and `false` if the socket is full.
    pub(crate) fn flush(&mut self) -> io::Result<bool> {
        let Some(stream) = &mut self.stream else { return Ok(true) };
        self.dirty = false;
        while self.out_sent < self.out.len() {
            match stream.write(&self.out[self.out_sent..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(sent) => self.out_sent += sent,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    // Drop the sent bytes, or the buffer would grow for ever under a server that never
                    // catches up.
                    if self.out_sent > self.out.len() / 2 {
                        self.out.drain(..self.out_sent);
                        self.out_sent = 0;
                    }
                    return Ok(false);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.out.clear();
        self.out_sent = 0;
        match stream.flush() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            flushed => flushed.map(|()| true),
        }
    }

    /// Fills `buffer` with the incomplete frame of the last read, and one more read. Returns the number of
    /// bytes.
    ///
    /// The error is `UnexpectedEof` if the server has closed the connection, and `WouldBlock` if there is no
    /// input.
    pub(crate) fn read(&mut self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        let stream = self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let kept = self.partial.len();
        if buffer.len() < kept * 2 {
            buffer.resize(kept * 2, 0);
        }
        let read = stream.read(&mut buffer[kept..])?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        buffer[..kept].copy_from_slice(&self.partial);
        self.partial.clear();
        Ok(kept + read)
    }
}
