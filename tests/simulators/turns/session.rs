//! One client's session, handled as a client library would. It pings, disconnects from a silent server, and
//! reconnects, possibly to another server.

use super::{model::Access, world::World};
use std::collections::VecDeque;
use zkfast_wire::{
    ConnectRequest, ConnectResponse, ErrorCode, OpCode, Reply, ReplyHeader, Request, SessionId, Stat,
    WatcherEvent, Xid, Zxid, frame,
};

/// Between two attempts to connect.
const PAUSE_MS: u64 = 50;

/// The time for a move's commit on healthy disks, or for the election that interrupts it.
const RESUMING_MS: u64 = 2000;

/// An event of a session. `A` is the context that the client stored with a request.
#[derive(Debug)]
pub enum Heard<A> {
    /// It is connected: a new session, or the one from before.
    Connected {
        is_new: bool,
    },
    /// It is not connected any more.
    Lost,
    /// It has ended; the next one will be another.
    Ended,
    Answer(A, Answer),
    /// Something that it watches has changed.
    Event,
}

/// The parts of a reply that the simulated clients check.
#[derive(Debug)]
pub struct Answer {
    pub code: ErrorCode,
    pub path: String,
    pub data: Vec<u8>,
    pub names: Vec<String>,
    pub stat: Option<Stat>,
}

struct Asked<A> {
    xid: Xid,
    op: OpCode,
    sent_ms: u64,
    what: A,
    access: Access,
}

pub struct Session<A> {
    timeout_ms: u64,
    wire: Option<usize>,
    is_opening: bool,
    /// Until then, or until the first answer, a leader change may end the connection on which it has resumed.
    resuming_until_ms: u64,
    id: SessionId,
    password: [u8; 16],
    pub last_zxid: Zxid,
    /// The only server to which it connects, if it has no choice.
    pub only_server: Option<usize>,
    xid: i32,
    asked: VecDeque<Asked<A>>,
    heard_ms: u64,
    said_ms: u64,
    connects_at_ms: u64,
    /// When the newest answered request was sent.
    proven_ms: u64,
    /// When the pings were sent that are not answered.
    pinged_ms: VecDeque<u64>,
    pub answers: u64,
    pub moves: u64,
    pub ends: u64,
}

impl<A> Session<A> {
    pub fn new(timeout_ms: u64) -> Self {
        Self {
            timeout_ms,
            wire: None,
            is_opening: false,
            resuming_until_ms: 0,
            id: SessionId(0),
            password: [0; 16],
            last_zxid: Zxid::ZERO,
            only_server: None,
            xid: 0,
            asked: VecDeque::new(),
            heard_ms: 0,
            said_ms: 0,
            connects_at_ms: 0,
            proven_ms: 0,
            pinged_ms: VecDeque::new(),
            answers: 0,
            moves: 0,
            ends: 0,
        }
    }

    /// Abandons the session without closing it, and starts a new one.
    pub fn die(&mut self) {
        let Self { answers, moves, ends, .. } = *self;
        *self = Self { answers, moves, ends, ..Self::new(self.timeout_ms) };
    }

    /// Whether the client's state is CONNECTED now.
    pub fn is_connected(&self, now_ms: u64) -> bool {
        self.wire.is_some() && !self.is_opening && !self.is_silent(now_ms)
    }

    /// As the Java client counts (`ClientCnxn`, readTimeout).
    fn is_silent(&self, now_ms: u64) -> bool {
        now_ms >= self.heard_ms + self.timeout_ms * 2 / 3
    }

    /// The unanswered requests.
    pub fn outstanding(&self) -> usize {
        self.asked.len()
    }

    /// The server to which it is connected.
    pub fn server(&self, world: &World) -> Option<usize> {
        self.wire.map(|wire| world.server_of(wire))
    }

    pub fn ask(&mut self, world: &mut World, request: &Request<'_>, asked: A) {
        self.xid += 1;
        let xid = Xid(self.xid);
        self.say(world, xid, request);
        self.asked.push_back(Asked {
            xid,
            op: request.op(),
            sent_ms: world.now_ms,
            what: asked,
            access: world.model.note(request),
        });
    }

    fn say(&mut self, world: &mut World, xid: Xid, request: &Request<'_>) {
        let mut bytes = Vec::new();
        request.write(xid, &mut bytes);
        // The connection may have been closed right after the reply that caused this request.
        let Some(wire) = self.wire else { return };
        world.send(wire, &bytes);
        self.said_ms = world.now_ms;
    }

    /// Pings and reconnects as a library would, then reads the server's replies.
    pub fn hear(&mut self, world: &mut World) -> Vec<Heard<A>> {
        let mut heard = Vec::new();
        let Some(wire) = self.wire else {
            if world.now_ms >= self.connects_at_ms {
                self.connect(world);
            }
            return heard;
        };
        let (bytes, is_closed) = world.receive(wire);
        let handshake_ms = self.timeout_ms / world.plan.shape.servers as u64;
        let is_impatient = self.is_opening && world.plan.has_short_handshakes;
        if self.is_silent(world.now_ms) || is_impatient && world.now_ms >= self.said_ms + handshake_ms {
            // Replies that arrive too late are ignored.
            self.leave(world, &mut heard);
            return heard;
        }
        for decoder in frame::decoders(&bytes, usize::MAX) {
            let mut decoder = decoder.expect("whole frames");
            self.heard_ms = world.now_ms;
            if self.is_opening {
                let response = ConnectResponse::decode(&mut decoder).expect("a response");
                heard.push(self.opened(world, &response));
                continue;
            }
            let header = ReplyHeader::decode(&mut decoder).expect("a header");
            if header.xid == Xid::NOTIFICATION {
                WatcherEvent::decode(&mut decoder).expect("an event");
                heard.push(Heard::Event);
                continue;
            }
            if header.xid == Xid::PING {
                let sent_ms = self.pinged_ms.pop_front().expect("a ping was sent");
                self.proven_ms = self.proven_ms.max(sent_ms);
                continue;
            }
            let Asked { xid, op, sent_ms, what, access } = self.asked.pop_front().expect("nothing was asked");
            assert_eq!(header.xid, xid, "{}: answered out of order", self.id);
            self.proven_ms = self.proven_ms.max(sent_ms);
            assert!(header.zxid >= self.last_zxid, "{}: {} after {}", self.id, header.zxid, self.last_zxid);
            self.last_zxid = header.zxid;
            world.check_shown(wire, header.zxid);
            (self.answers, self.resuming_until_ms) = (self.answers + 1, 0);
            let (path, data, names) = (String::new(), Vec::new(), Vec::new());
            let mut answer = Answer { code: header.err, path, data, names, stat: None };
            if header.err == ErrorCode::OK {
                answer.take(Reply::decode(op, &mut decoder).expect("a body"));
                match (&access, &answer.stat) {
                    (Access::Write(path, value), Some(stat)) => {
                        world.model.check(path, value, stat, stat.mzxid)
                    }
                    (Access::Read(path), Some(stat)) => {
                        world.model.check(path, &answer.data, stat, header.zxid)
                    }
                    (Access::List(path), _) => world.model.check_children(path, &answer.names),
                    _ => {}
                }
            }
            heard.push(Heard::Answer(what, answer));
        }
        if is_closed {
            let is_resuming = world.now_ms < self.resuming_until_ms;
            let is_excused = !world.plan.is_calm || self.is_opening || is_resuming || world.is_lost(wire);
            assert!(is_excused, "{}: a healthy client is disconnected", self.id);
            self.leave(world, &mut heard);
        } else if !self.is_opening && world.now_ms >= self.said_ms + self.timeout_ms / 3 {
            self.say(world, Xid::PING, &Request::Ping);
            self.pinged_ms.push_back(world.now_ms);
        }
        heard
    }

    /// On whichever server.
    fn connect(&mut self, world: &mut World) {
        self.connects_at_ms = world.now_ms + PAUSE_MS;
        let servers = world.plan.shape.servers as u64;
        let server = self.only_server.unwrap_or_else(|| world.random.below(servers) as usize);
        let Some(wire) = world.connect(server) else { return };
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.last_zxid,
            timeout_ms: self.timeout_ms as i32,
            session: self.id,
            password: &self.password,
            read_only: None,
        };
        let mut bytes = Vec::new();
        frame::write(&mut bytes, |out| request.encode(out));
        world.send(wire, &bytes);
        (self.wire, self.is_opening) = (Some(wire), true);
        (self.heard_ms, self.said_ms) = (world.now_ms, world.now_ms);
        self.asked.clear();
        self.pinged_ms.clear();
    }

    /// The connection breaks, and the client comes back at once.
    pub fn break_off(&mut self, world: &mut World) -> Vec<Heard<A>> {
        let mut heard = Vec::new();
        self.leave(world, &mut heard);
        self.connect(world);
        heard
    }

    fn leave(&mut self, world: &mut World, heard: &mut Vec<Heard<A>>) {
        let Some(wire) = self.wire.take() else { return };
        world.leave(wire);
        if !std::mem::replace(&mut self.is_opening, false) {
            heard.push(Heard::Lost);
        }
    }

    fn opened(&mut self, world: &World, response: &ConnectResponse) -> Heard<A> {
        if response.session == SessionId(0) {
            // S6. The leader has not received the server's latest touches yet, and may never receive them.
            let silent_ms = world.now_ms - self.proven_ms;
            let least_ms = self.timeout_ms.saturating_sub(world.reports_ms);
            assert!(silent_ms >= least_ms, "{}: ended {silent_ms} ms after it was heard of", self.id);
            self.ends += 1;
            (self.id, self.password) = (SessionId(0), [0; 16]);
            // The server closes the connection after its refusal.
            return Heard::Ended;
        }
        self.is_opening = false;
        self.proven_ms = self.proven_ms.max(self.said_ms);
        let is_new = self.id != response.session;
        self.moves += u64::from(!is_new);
        self.resuming_until_ms = if is_new { 0 } else { world.now_ms + RESUMING_MS };
        (self.id, self.password) = (response.session, response.password);
        Heard::Connected { is_new }
    }
}

impl Answer {
    fn take(&mut self, reply: Reply<'_>) {
        match reply {
            Reply::Path(path) => self.path = path.unwrap_or_default().into_owned(),
            Reply::Stat(stat) => self.stat = Some(stat),
            Reply::Data(data, stat) => {
                (self.data, self.stat) = (data.unwrap_or_default().to_vec(), Some(stat));
            }
            Reply::Names(names) => self.names = names.into_iter().map(|name| name.into_owned()).collect(),
            _ => {}
        }
    }
}
