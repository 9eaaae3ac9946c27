//! The event loop of one sending thread (a *core*). It serves the sockets of the core's connections (its
//! *links*), and calls a [`Load`], which decides what to send.
//!
//! A core has one epoll set and one read buffer. A wake-up costs one `recv` and one `send` per link, however
//! many requests they carry. The sends of several links are batched, so that a sleeping server is woken once
//! for all of them. The loop uses plain epoll instead of glommio, because the generator shares the machine
//! with the server that it measures. docs/internals/design-decisions.md, "Load generator", has the reasons.

use crate::{
    connection::{
        hosts::Hosts,
        link::{InFlight, Link, Phase, Session},
        reply::RawReply,
    },
    measure::clock::{Clock, MILLISECOND, Nanos, SECOND},
    workload::operation::Operation,
};
use anyhow::Context;
use rustix::{
    event::{PollFd, PollFlags, Timespec, epoll, poll},
    io::Errno,
    net::{AddressFamily, SocketFlags, SocketType, ipproto, sockopt},
};
use std::{
    borrow::Cow, collections::VecDeque, io::ErrorKind, os::fd::OwnedFd, sync::Arc, thread, time::Duration,
};
use zkfast_wire::{
    SessionId, Xid, Zxid, frame, handshake::ConnectResponse, jute::Decoder, watch::WatcherEvent,
};

/// Largest frame accepted: the children of a node with some million of them.
const FRAME_BYTES_LIMIT: usize = 256 << 20;
/// First size of the read buffer; a quarter of a megabyte holds 3,000 replies of a set.
const READ_BYTES: usize = 256 << 10;
/// The most handshakes at a time on a core: below the accept backlog of 50 that a Java server has.
const CONNECTING_LIMIT: usize = 32;
/// How often idle links are looked at for pings, timeouts and reconnects.
const SCAN_EVERY: Nanos = 100 * MILLISECOND;
const RECONNECT_PAUSE_MIN: Nanos = 50 * MILLISECOND;
const RECONNECT_PAUSE_MAX: Nanos = 2 * SECOND;
/// The most links whose new requests are collected before they are sent. Each further link would delay the
/// first by about 1 us.
const SENDS_TOGETHER: usize = 16;
/// Below this a sleep costs more than it saves: poll without waiting.
const SPIN_BELOW: Nanos = 3_000;

/// Why a connection ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The server has closed it, or a socket call has failed.
    Closed,
    /// The server has violated the ZooKeeper protocol.
    Protocol(String),
    /// The session has expired.
    Expired,
    /// Nothing was received for two thirds of the session timeout.
    Silent,
}

impl Loss {
    /// The name under which the report counts this loss.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Closed => "connection lost",
            Self::Protocol(_) => "protocol error",
            Self::Expired => "session expired",
            Self::Silent => "connection silent",
        }
    }

    /// The name, with the details of a protocol error.
    pub(crate) fn description(&self) -> Cow<'static, str> {
        match self {
            Self::Protocol(what) => format!("protocol error: {what}").into(),
            _ => self.name().into(),
        }
    }
}

/// When the engine must call [`Load::turn`] again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Turn {
    /// At this time, or earlier if a socket is ready.
    Until(Nanos),
    /// At this time, without waking for input before it. A load uses this while so many messages are due that
    /// waking the generator for each would cost the server more than the message.
    Gather(Nanos),
    /// Never: the load has finished.
    Done,
}

/// Decides what is sent. Called on one core only, never concurrently.
pub trait Load {
    /// Sends what is due. Called at least once a turn.
    fn turn(&mut self, links: &mut Links, now: Nanos) -> Turn;
    /// A session is established on this link.
    fn ready(&mut self, link: &mut Link, now: Nanos);
    /// A request was answered. `link.session.last_zxid` is still that of the reply before.
    fn reply(&mut self, link: &mut Link, request: InFlight, reply: &RawReply<'_>, now: Nanos);
    /// A watch fired.
    fn event(&mut self, _link: &mut Link, _zxid: Zxid, _event: &WatcherEvent<'_>, _now: Nanos) {}
    /// The connection is lost. `link.in_flight` still has its unanswered requests. The engine reconnects
    /// unless the load sets the phase to `Idle`.
    fn lost(&mut self, link: &mut Link, was_ready: bool, why: &Loss, now: Nanos);
}

/// The links of one core, and which of them have something to send.
#[derive(Debug, Default)]
pub struct Links {
    pub(crate) all: Vec<Link>,
    /// The indexes of the links with requests that were added since their last flush.
    dirty: Vec<usize>,
    to_connect: VecDeque<usize>,
}

impl Links {
    /// The link to write requests to; it is flushed at the end of the turn.
    pub(crate) fn for_writing(&mut self, index: usize) -> &mut Link {
        let link = &mut self.all[index];
        if !link.dirty {
            link.dirty = true;
            self.dirty.push(index);
        }
        link
    }

    /// Requests a connection. It is opened when fewer than `connecting_limit` handshakes are in progress.
    pub fn connect(&mut self, index: usize) {
        assert_eq!(self.all[index].phase, Phase::Idle, "only an idle link can be connected");
        self.all[index].phase = Phase::Waiting { until: Nanos::MAX };
        self.to_connect.push_back(index);
    }

    /// Requests connections for the idle ones among the first `count` links.
    pub(crate) fn connect_idle(&mut self, count: usize) {
        for index in 0..count {
            if self.all[index].phase == Phase::Idle {
                self.connect(index);
            }
        }
    }

    /// Closes every session, and stops the links that have none from reconnecting.
    pub fn close_all(&mut self, now: Nanos) {
        for index in 0..self.all.len() {
            if self.all[index].is_ready() {
                self.for_writing(index).close_session(now, now, now);
            } else {
                self.all[index].phase = Phase::Idle;
            }
        }
    }

    pub(crate) fn has_no_session(&self) -> bool {
        self.all.iter().all(|link| !link.is_ready())
    }

    /// Drops all sockets without closing their sessions, which the links can resume.
    pub(crate) fn cut_all(&mut self) {
        for link in &mut self.all {
            assert!(link.is_ready(), "only an established connection can be cut");
            link.drop_connection();
            link.phase = Phase::Idle;
        }
    }
}

/// Waits for events for at most `wait`. With `is_exact`, it waits in `poll`, which counts nanoseconds; epoll
/// counts whole milliseconds before Linux 5.11. rustix has a feature for newer kernels, but Cargo would
/// enable it for a server in the same build, which would then differ from the one that users build.
fn wait_for_events(
    epoll: &OwnedFd,
    events: &mut Vec<epoll::Event>,
    wait: Nanos,
    is_exact: bool,
) -> rustix::io::Result<()> {
    let wait = if wait < SPIN_BELOW { 0 } else { wait };
    let mut limit =
        Timespec { tv_sec: (wait / SECOND).cast_signed(), tv_nsec: (wait % SECOND).cast_signed() };
    if is_exact && wait > 0 {
        poll(&mut [PollFd::new(epoll, PollFlags::IN)], Some(&limit))?;
        limit = Timespec { tv_sec: 0, tv_nsec: 0 };
    }
    epoll::wait(epoll, rustix::buffer::spare_capacity(events), Some(&limit)).map(drop)
}

/// One core's loop.
pub struct Engine<L> {
    epoll: OwnedFd,
    clock: Clock,
    hosts: Arc<Hosts>,
    timeout_ms: i32,
    links: Links,
    load: L,
    buffer: Vec<u8>,
    /// The links that are in a TCP or session handshake.
    connecting: usize,
    pub(crate) connecting_limit: usize,
    next_scan: Nanos,
}

impl<L: Load> Engine<L> {
    /// An engine with `links`, all idle.
    pub fn new(
        clock: Clock,
        hosts: Arc<Hosts>,
        timeout_ms: i32,
        links: Vec<Link>,
        load: L,
    ) -> anyhow::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).context("cannot create an epoll instance")?;
        Ok(Self {
            epoll,
            clock,
            hosts,
            timeout_ms,
            links: Links { all: links, ..Links::default() },
            load,
            buffer: vec![0; READ_BYTES],
            connecting: 0,
            connecting_limit: CONNECTING_LIMIT,
            next_scan: 0,
        })
    }

    /// Runs until the load is done, and gives it back.
    pub fn run(mut self) -> anyhow::Result<L> {
        let mut events: Vec<epoll::Event> = Vec::with_capacity(1024);
        loop {
            let now = self.clock.now();
            if now >= self.next_scan {
                self.scan(now);
                self.next_scan = now + SCAN_EVERY;
            }
            let (until, are_reads_paused) = match self.load.turn(&mut self.links, now) {
                Turn::Until(until) => (until, false),
                Turn::Gather(until) => (until, true),
                Turn::Done => return Ok(self.load),
            };
            self.open_requested(now)?;
            self.flush_dirty();
            let mut wait = until.min(self.next_scan).saturating_sub(self.clock.now());
            if are_reads_paused {
                thread::sleep(Duration::from_nanos(wait));
                wait = 0;
            }
            events.clear();
            match wait_for_events(&self.epoll, &mut events, wait, until < self.next_scan) {
                Ok(()) | Err(Errno::INTR) => {}
                Err(error) => return Err(error).context("epoll_wait failed"),
            }
            for event in &events {
                let (flags, data) = (event.flags, event.data.u64());
                let (generation, index) = ((data >> 32) as u32, (data & u64::from(u32::MAX)) as usize);
                if self.links.all[index].generation == generation {
                    self.handle_epoll_event(index, flags);
                }
                if self.links.dirty.len() >= SENDS_TOGETHER {
                    self.flush_dirty();
                }
            }
            self.flush_dirty();
            if let Some(Link { claim: Some(claim), .. }) = self.links.all.first() {
                claim.ensure_not_refused()?;
            }
        }
    }

    /// Opens connections that were asked for, a bounded number at once.
    fn open_requested(&mut self, now: Nanos) -> anyhow::Result<()> {
        while self.connecting < self.connecting_limit {
            let Some(index) = self.links.to_connect.pop_front() else { break };
            let link = &mut self.links.all[index];
            let host = &self.hosts.list[link.host % self.hosts.list.len()];
            let address = host.address;
            let socket = socket(&address).context(
                "cannot open another socket; raise the limit of open files (ulimit -n) or use fewer --connections",
            )?;
            let connecting = rustix::net::connect(&socket, &address);
            link.open(host.access.transport(socket.into())?, self.timeout_ms, now);
            self.connecting += 1;
            if connecting.is_err_and(|error| error != Errno::INPROGRESS) {
                self.lose(index, &Loss::Closed);
                continue;
            }
            let stream = link.stream.as_ref().expect("just opened");
            link.wants_writable = true;
            let flags = epoll::EventFlags::IN | epoll::EventFlags::OUT;
            epoll::add(&self.epoll, stream.socket(), event_data(link), flags).context("epoll_ctl failed")?;
        }
        Ok(())
    }

    fn flush_dirty(&mut self) {
        while let Some(index) = self.links.dirty.pop() {
            self.flush(index);
        }
    }

    fn flush(&mut self, index: usize) {
        let link = &mut self.links.all[index];
        if matches!(link.phase, Phase::Connecting) {
            return;
        }
        match link.flush() {
            // Poll the socket for space exactly while there are unsent bytes.
            Ok(all_sent) if link.wants_writable == all_sent => {
                link.wants_writable = !all_sent;
                let mut flags = epoll::EventFlags::IN;
                flags.set(epoll::EventFlags::OUT, !all_sent);
                if let Some(stream) = &link.stream {
                    // The descriptor was added when the link was opened; a failure shows at its next use.
                    let _ = epoll::modify(&self.epoll, stream.socket(), event_data(link), flags);
                }
            }
            Ok(_) => {}
            Err(_) => self.lose(index, &Loss::Closed),
        }
    }

    fn handle_epoll_event(&mut self, index: usize, flags: epoll::EventFlags) {
        let link = &mut self.links.all[index];
        if link.phase == Phase::Connecting {
            let Some(stream) = &link.stream else { return };
            if sockopt::socket_error(stream.socket()).flatten().is_err() {
                return self.lose(index, &Loss::Closed);
            }
            link.phase = Phase::Handshaking;
            self.flush(index);
        } else if flags.contains(epoll::EventFlags::OUT) {
            self.flush(index);
        }
        if flags.intersects(epoll::EventFlags::IN | epoll::EventFlags::HUP | epoll::EventFlags::ERR) {
            self.receive(index);
        }
    }

    fn receive(&mut self, index: usize) {
        let link = &mut self.links.all[index];
        let filled = match link.read(&mut self.buffer).map_err(|error| error.kind()) {
            Ok(filled) => filled,
            Err(ErrorKind::WouldBlock | ErrorKind::Interrupted | ErrorKind::NotConnected) => return,
            Err(_) => return self.lose(index, &Loss::Closed),
        };
        let now = self.clock.now();
        link.last_heard = now;
        let (handshaking, was_dirty) = (link.phase == Phase::Handshaking, link.dirty);
        let outcome = take_frames(link, &mut self.load, &self.hosts, &self.buffer[..filled], now);
        if handshaking && link.phase != Phase::Handshaking {
            self.connecting -= 1;
        }
        match outcome {
            Err(why) => self.lose(index, &why),
            Ok(()) if link.phase == Phase::Idle => link.drop_connection(),
            // The load has queued new requests while it handled the replies.
            Ok(()) if link.dirty && !was_dirty => self.links.dirty.push(index),
            Ok(()) => {}
        }
    }

    /// Reports a lost connection to the load, drops the socket and schedules a reconnect.
    fn lose(&mut self, index: usize, why: &Loss) {
        let now = self.clock.now();
        let link = &mut self.links.all[index];
        if matches!(link.phase, Phase::Connecting | Phase::Handshaking) {
            self.connecting -= 1;
        }
        let was_ready = link.is_ready();
        let wait = (RECONNECT_PAUSE_MIN << link.failed_connects.min(8)).min(RECONNECT_PAUSE_MAX);
        link.failed_connects = link.failed_connects.saturating_add(1);
        link.host += 1;
        link.phase = Phase::Waiting { until: now + wait };
        if *why == Loss::Expired {
            link.session = Session::default();
        }
        link.in_flight.retain(|request| request.operation != Operation::Claim);
        self.load.lost(link, was_ready, why, now);
        link.drop_connection();
    }

    /// Sends pings, detects silent servers, and starts the reconnects that are due.
    fn scan(&mut self, now: Nanos) {
        for index in 0..self.links.all.len() {
            let link = &mut self.links.all[index];
            match link.phase {
                Phase::Waiting { until } if now >= until => {
                    link.phase = Phase::Waiting { until: Nanos::MAX };
                    self.links.to_connect.push_back(index);
                }
                Phase::Ready => {
                    let timeout = link.session.timeout_ms.unsigned_abs() as Nanos * MILLISECOND;
                    // Like ZooKeeper's clients, keep a third of the timeout for finding another server.
                    if now.saturating_sub(link.last_heard) > timeout / 3 * 2 {
                        self.lose(index, &Loss::Silent);
                    } else if now.saturating_sub(link.last_sent) > timeout / 3 {
                        self.links.for_writing(index).keep_alive(now);
                    }
                }
                Phase::Connecting | Phase::Handshaking => {
                    // Like ZooKeeper's clients, try every server of the connect string within one session
                    // timeout.
                    let timeout = self.timeout_ms.unsigned_abs() as Nanos * MILLISECOND;
                    if now.saturating_sub(link.last_sent) > timeout / self.hosts.list.len() as Nanos {
                        self.lose(index, &Loss::Silent);
                    }
                }
                Phase::Waiting { .. } | Phase::Idle => {}
            }
        }
    }
}

/// Identifies a link in an epoll event. The generation reveals late events of its previous socket.
fn event_data(link: &Link) -> epoll::EventData {
    epoll::EventData::new_u64(u64::from(link.generation) << 32 | link.index as u64)
}

/// Cuts and handles each whole frame of `bytes`, and keeps what is left over in the link.
fn take_frames<L: Load>(
    link: &mut Link,
    load: &mut L,
    hosts: &Hosts,
    bytes: &[u8],
    now: Nanos,
) -> Result<(), Loss> {
    let mut at = 0;
    while let Some(payload) = frame::cut(&bytes[at..], FRAME_BYTES_LIMIT).map_err(protocol)? {
        at += frame::LENGTH_BYTES + payload.len();
        match link.phase {
            Phase::Handshaking => {
                if let Some(token) = take_handshake_reply(link, hosts, payload)? {
                    link.send_token(&token);
                    continue;
                }
                link.login = None;
                link.phase = Phase::Ready;
                link.failed_connects = 0;
                link.make_claim(now);
                load.ready(link, now);
            }
            Phase::Ready => take_reply(link, load, payload, now)?,
            Phase::Idle | Phase::Connecting | Phase::Waiting { .. } => return Ok(()),
        }
    }
    link.partial.extend_from_slice(&bytes[at..]);
    Ok(())
}

/// Handles the ConnectResponse, or the next SASL reply. Returns the SASL token to send, or `None` if the link
/// is ready.
#[cold]
fn take_handshake_reply(link: &mut Link, hosts: &Hosts, payload: &[u8]) -> Result<Option<Vec<u8>>, Loss> {
    let refused = |error| Loss::Protocol(format!("no SASL login: {error}"));
    if let Some(login) = &mut link.login {
        let reply = RawReply::decode(payload).map_err(protocol)?;
        return login.step(reply.code, reply.body).map_err(refused);
    }
    let granted = ConnectResponse::decode(&mut Decoder::new(payload)).map_err(protocol)?;
    if granted.timeout_ms <= 0 || granted.session == SessionId(0) {
        return Err(Loss::Expired);
    }
    link.session.id = granted.session;
    link.session.password = granted.password;
    link.session.timeout_ms = granted.timeout_ms;
    let (login, token) = hosts.list[link.host % hosts.list.len()].access.login().map_err(refused)?.unzip();
    link.login = login;
    Ok(token)
}

fn take_reply<L: Load>(link: &mut Link, load: &mut L, payload: &[u8], now: Nanos) -> Result<(), Loss> {
    let reply = RawReply::decode(payload).map_err(protocol)?;
    if reply.xid == Xid::NOTIFICATION {
        let event = WatcherEvent::decode(&mut Decoder::new(reply.body)).map_err(protocol)?;
        load.event(link, reply.zxid, &event, now);
        return Ok(());
    }
    // A ping of the load is in `in_flight`, but one of `Link::keep_alive` is not.
    let keep_alive = reply.xid == Xid::PING && link.in_flight.front().is_none_or(|due| due.xid != Xid::PING);
    if !keep_alive {
        // The expected request stays in flight, so it counts as lost with the connection's other requests.
        if let Some(due) = link.in_flight.front().filter(|due| due.xid != reply.xid) {
            let (xid, due) = (reply.xid.0, due.xid.0);
            return Err(Loss::Protocol(format!("a reply to request {xid} where one to {due} was due")));
        }
        match link.in_flight.pop_front() {
            Some(request) if request.operation == Operation::Claim => {
                if let Some(claim) = &mut link.claim {
                    claim.answered(reply.code);
                }
            }
            Some(request) => load.reply(link, request, &reply, now),
            None => {
                return Err(protocol(format!("a reply to request {}, which was never sent", reply.xid.0)));
            }
        }
    }
    link.session.last_zxid = link.session.last_zxid.max(reply.zxid);
    Ok(())
}

fn protocol(error: impl std::fmt::Display) -> Loss {
    Loss::Protocol(error.to_string())
}

fn socket(address: &std::net::SocketAddr) -> std::io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(family, SocketType::STREAM, flags, Some(ipproto::TCP))?;
    sockopt::set_tcp_nodelay(&socket, true)?;
    if address.ip().is_loopback() {
        // Loopback has no congestion, so a pacing algorithm (BBR) only costs timers. Every kernel offers Reno
        // to every user. If the call still fails, the default works too.
        let _ = sockopt::set_tcp_congestion(&socket, "reno");
    }
    Ok(socket)
}
