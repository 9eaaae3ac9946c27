//! A client with one end of a socket pair. It sends its script and its pings, and records what it receives.

use super::{
    plan::{ClientPlan, Plan, Reading},
    script::{Pause, Step, script},
};
use crate::simulated::disk::Random;
use std::{
    collections::VecDeque,
    io::{ErrorKind, Read, Write},
    os::{fd::OwnedFd, unix::net::UnixStream},
};
use support::{Handshake, keeper_framing::Options};
use zkfast_wire::{ConnectResponse, Decoder, OpCode, ReplyHeader, SessionId, Xid, Zxid, frame};

const CLOSED_WHILE_SENDING: &str = "was disconnected while its send was blocked";
const CLOSED_WHILE_READING: &str = "was disconnected although it kept reading";

/// A request that was queued for sending.
pub struct Sent {
    pub xid: Xid,
    /// Its frame after the xid.
    pub bytes: Vec<u8>,
    /// The newest zxid that any client had received by then.
    pub newest_seen: Zxid,
}

/// A reply or an event.
pub struct Packet {
    pub header: ReplyHeader,
    pub body: Vec<u8>,
}

/// What the clients of a run know in common.
pub struct Surroundings {
    pub now_ms: u64,
    pub newest_seen: Zxid,
    pub open_clients: usize,
}

pub struct Client {
    pub plan: ClientPlan,
    pub session: SessionId,
    pub sent: Vec<Sent>,
    pub received: Vec<Packet>,
    /// `None` after the end.
    socket: Option<UnixStream>,
    script: VecDeque<Step>,
    /// Frames that are not completely sent, and the bytes of the first that are.
    unsent: VecDeque<Vec<u8>>,
    sent_bytes: usize,
    /// The bytes that it has sent since it last had no request outstanding.
    pipelined_bytes: usize,
    /// Received bytes, and with compression the unpacked ones.
    input: Vec<u8>,
    unpacked: Vec<u8>,
    replies: usize,
    timeout_ms: u64,
    next_ping_ms: u64,
    early_bytes: usize,
}

impl Client {
    /// A client that has queued its handshake, and the server's end of its socket.
    pub fn new(plan: &Plan, own: &ClientPlan, random: &mut Random) -> (Self, OwnedFd) {
        let (socket, other) = UnixStream::pair().expect("free descriptors");
        for end in [&socket, &other] {
            end.set_nonblocking(true).expect("a socket");
            socket2::SockRef::from(end).set_send_buffer_size(own.socket_bytes).expect("a socket");
        }
        let mut handshake = Handshake::new(plan.timeout_ms).frame();
        if own.is_compressed {
            handshake[..8].copy_from_slice(&Options::COMPRESSED.handshake()[..8]);
        }
        let client = Self {
            plan: own.clone(),
            session: SessionId(0),
            sent: Vec::new(),
            received: Vec::new(),
            socket: Some(socket),
            script: script(own, plan.value_bytes_max, random).into(),
            unsent: VecDeque::from([handshake]),
            sent_bytes: 0,
            pipelined_bytes: 0,
            input: Vec::new(),
            unpacked: Vec::new(),
            replies: 0,
            timeout_ms: plan.timeout_ms as u64,
            next_ping_ms: u64::MAX,
            early_bytes: plan.early_bytes(),
        };
        (client, other.into())
    }

    pub fn is_open(&self) -> bool {
        self.socket.is_some()
    }

    /// Whether it has sent or received anything, as a number that only grows.
    pub fn progress(&self) -> usize {
        self.sent.len() + self.received.len()
    }

    /// Sends and receives for one round.
    pub fn step(&mut self, around: &mut Surroundings) {
        if !self.is_open() {
            return;
        }
        if self.session != SessionId(0) {
            self.queue_requests(around);
        }
        match self.plan.reading {
            Reading::Prompt => self.exchange(usize::MAX, around),
            Reading::Slow(bytes) => self.exchange(bytes, around),
            Reading::BetweenSends => {
                while self.send_frame() {
                    self.receive_packet(around);
                }
                if self.unsent.is_empty() {
                    self.receive(usize::MAX, around);
                }
            }
            Reading::AfterSending => {
                while self.send_frame() {}
                if self.unsent.is_empty() {
                    self.receive(usize::MAX, around);
                }
            }
        }
    }

    fn exchange(&mut self, most: usize, around: &mut Surroundings) {
        while self.send_frame() {}
        self.receive(most, around);
    }

    fn queue_requests(&mut self, around: &Surroundings) {
        if self.replies == self.sent.len() {
            self.pipelined_bytes = 0;
        }
        while let Some(step) = self.script.front_mut() {
            match &mut step.pause {
                Pause::Rounds(rounds @ 1..) => {
                    *rounds -= 1;
                    break;
                }
                Pause::AllReplies if self.replies < self.sent.len() => break,
                Pause::OtherClients if around.open_clients > 1 => break,
                _ => {}
            }
            let bytes = self.script.pop_front().expect("it has a first").bytes;
            let is_auth = bytes[..4] == OpCode::Auth.to_i32().to_be_bytes();
            self.queue(if is_auth { Xid::AUTH } else { Xid(1 + self.sent.len() as i32) }, bytes, around);
        }
        // As in the Java client, nothing follows closeSession.
        if around.now_ms >= self.next_ping_ms && !self.script.is_empty() {
            self.queue(Xid::PING, OpCode::Ping.to_i32().to_be_bytes().to_vec(), around);
        }
    }

    fn queue(&mut self, xid: Xid, bytes: Vec<u8>, around: &Surroundings) {
        let frame = support::client::frame(&[&xid.0.to_be_bytes(), &bytes[..]].concat());
        let frame = if self.plan.is_compressed { Options::COMPRESSED.pack(&frame, 1500) } else { frame };
        self.unsent.push_back(frame);
        self.sent.push(Sent { xid, bytes, newest_seen: around.newest_seen });
        self.next_ping_ms = around.now_ms + self.timeout_ms / 3;
    }

    /// Sends the rest of the oldest frame. Returns false if there is none, or the send would block.
    fn send_frame(&mut self) -> bool {
        let (Some(socket), Some(frame)) = (&mut self.socket, self.unsent.front()) else { return false };
        match socket.write(&frame[self.sent_bytes..]) {
            Ok(count) => {
                self.sent_bytes += count;
                self.pipelined_bytes += count;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
            Err(_) => {
                self.end();
                return false;
            }
        }
        if self.sent_bytes < frame.len() {
            return false;
        }
        self.unsent.pop_front();
        self.sent_bytes = 0;
        true
    }

    /// Reads until one more packet is complete, or nothing is left.
    fn receive_packet(&mut self, around: &mut Surroundings) {
        let count = self.received.len();
        while self.received.len() == count && self.receive(200, around) {}
    }

    /// Reads up to `most` bytes. Returns whether there were any.
    fn receive(&mut self, most: usize, around: &mut Surroundings) -> bool {
        let Some(socket) = &mut self.socket else { return false };
        let before = self.input.len();
        let outcome = socket.take(most as u64).read_to_end(&mut self.input);
        let count = self.input.len() - before;
        self.decode(around);
        match outcome {
            Ok(_) if count == most => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Ok(_) | Err(_) => self.end(),
        }
        count > 0
    }

    fn decode(&mut self, around: &mut Surroundings) {
        if self.session == SessionId(0) {
            let Some(payload) = take_frame(&mut self.input) else { return };
            self.session = ConnectResponse::decode(&mut Decoder::new(&payload)).expect("a handshake").session;
        }
        while self.plan.is_compressed
            && let Some(content) = support::keeper_framing::take_whole_block(&mut self.input)
        {
            self.unpacked.extend(content);
        }
        while let Some(payload) =
            take_frame(if self.plan.is_compressed { &mut self.unpacked } else { &mut self.input })
        {
            let mut decoder = Decoder::new(&payload);
            let header = ReplyHeader::decode(&mut decoder).expect("a header");
            self.replies += usize::from(header.xid != Xid::NOTIFICATION);
            around.newest_seen = around.newest_seen.max(header.zxid);
            self.received.push(Packet { header, body: decoder.rest().to_vec() });
        }
    }

    /// The server has closed the connection.
    fn end(&mut self) {
        self.socket = None;
        let (session, replies, requests) = (self.session, self.replies, self.sent.len() + self.script.len());
        let is_blocked = matches!(self.plan.reading, Reading::BetweenSends | Reading::AfterSending)
            && !self.unsent.is_empty();
        // Buffers that grow by doubling may take twice the bytes that they hold.
        let is_above_cap = is_blocked && self.pipelined_bytes >= self.early_bytes / 2;
        let how = if is_blocked { CLOSED_WHILE_SENDING } else { CLOSED_WHILE_READING };
        assert!(replies == requests || is_above_cap, "{session} {how}, with {replies} of {requests} replies");
    }
}

/// Removes the first frame from `bytes`, if it is complete, and returns its payload.
fn take_frame(bytes: &mut Vec<u8>) -> Option<Vec<u8>> {
    let payload = frame::cut(bytes, usize::MAX).expect("a length")?.to_vec();
    bytes.drain(..frame::LENGTH_BYTES + payload.len());
    Some(payload)
}
