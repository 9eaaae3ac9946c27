//! The session against scripted replies and a manual clock, and the texts that the client parses.
//!
//! The blocking front meets real servers in the tests of the shell.

use std::{
    io::{self, Read, Write},
    iter,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::net::UnixStream,
    },
    thread,
    time::{Duration, Instant},
};
use zkfast_client::{
    ChildNames, Client, ClientError, ClientEvent, ClientOptions, ClientSession, ClientState, ConnectString,
    ConnectionError, RemovedWatch, SessionOptions, path,
};
use zkfast_wire::{
    ConnectRequest, ConnectResponse, Decoder, ErrorCode, EventKind, OpCode, ReplyHeader, Request,
    RequestHeader, SessionId, Stat, Xid, Zxid, frame, reply,
    request::{AuthRequest, PathWatch},
    watch::{WatcherKind, put_notification},
};

const GRANTED: ConnectResponse =
    ConnectResponse { timeout_ms: 9000, session: SessionId(7), password: [3; 16], read_only: Some(false) };

/// A session, and the test as its server.
struct Script {
    session: ClientSession,
    now: Instant,
}

impl Script {
    fn connected(granted: ConnectResponse) -> Self {
        let now = Instant::now();
        let mut script = Self { session: ClientSession::new(SessionOptions::default(), now), now };
        script.handshake(granted).1.expect("a session");
        script
    }

    /// Returns the session and zxid that the client offered.
    fn handshake(&mut self, granted: ConnectResponse) -> ((SessionId, Zxid), Result<(), ConnectionError>) {
        self.session.connect(None, self.now);
        let frames = self.sent();
        let hello = ConnectRequest::decode(&mut Decoder::new(&frames[0])).expect("a handshake");
        let mut bytes = Vec::new();
        frame::write(&mut bytes, |out| granted.encode(out));
        ((hello.session, hello.last_zxid_seen), self.send(&bytes))
    }

    /// Byte by byte, so that every test also cuts every frame everywhere.
    fn send(&mut self, bytes: &[u8]) -> Result<(), ConnectionError> {
        bytes.chunks(1).try_for_each(|byte| self.session.receive(byte, self.now))
    }

    fn sent(&mut self) -> Vec<Vec<u8>> {
        let frames = frame::decoders(self.session.output(), usize::MAX);
        let frames = frames.map(|frame| frame.expect("a frame").rest().to_vec()).collect();
        self.session.sent(self.session.output().len());
        frames
    }

    fn reply(&mut self, xid: Xid, err: ErrorCode) -> Result<(), ConnectionError> {
        let mut bytes = Vec::new();
        reply::write(&mut bytes, ReplyHeader { xid, zxid: Zxid(40), err }, |_| {});
        self.send(&bytes)
    }

    fn call(&mut self, request: &Request<'_>, code: ErrorCode) {
        let pending = self.session.submit(request, self.now);
        let xid = decode(&self.sent()[0]).0;
        self.reply(xid, code).expect("in order");
        assert_eq!(pending.take().expect("complete").expect("a reply").code, code);
    }

    fn events(&mut self) -> Vec<ClientEvent> {
        iter::from_fn(|| self.session.next_event()).collect()
    }

    fn tick_after(&mut self, ms: u64) -> Result<Instant, ConnectionError> {
        self.now += Duration::from_millis(ms);
        self.session.tick(self.now)
    }
}

fn decode(frame: &[u8]) -> (Xid, Request<'_>) {
    let mut decoder = Decoder::new(frame);
    let header = RequestHeader::decode(&mut decoder).expect("a header");
    let op = OpCode::from_i32(header.op).expect("an operation");
    (header.xid, Request::decode(op, &mut decoder).expect("a request"))
}

fn watched(path: &str) -> PathWatch<'_> {
    PathWatch { path: path.into(), watch: true }
}

/// Danger: after a move to another server the session has lost its rights or its watches, or reads older state.
#[test]
fn a_new_connection_gets_the_session_its_credentials_and_its_watches() {
    let mut script = Script::connected(GRANTED);
    let auth = Request::Auth(AuthRequest { scheme: "digest".into(), auth: Some(b"a:b") });
    script.call(&auth, ErrorCode::OK);
    script.call(&Request::GetData(watched("/data")), ErrorCode::OK);
    script.call(&Request::GetData(watched("/missing")), ErrorCode::NO_NODE);
    script.call(&Request::Exists(watched("/there")), ErrorCode::OK);
    script.call(&Request::Exists(watched("/absent")), ErrorCode::NO_NODE);
    script.call(&Request::GetChildren2(watched("/fired")), ErrorCode::OK);
    script.call(&Request::GetData(watched("/fired")), ErrorCode::OK);
    script.call(&Request::AddWatch("/all".into(), 1), ErrorCode::OK);
    script.call(&Request::AddWatch("/removed".into(), 0), ErrorCode::OK);
    script.call(&Request::RemoveWatches("/removed".into(), WatcherKind::Any as i32), ErrorCode::OK);
    let mut event = Vec::new();
    put_notification(&mut event, Zxid(41), EventKind::NodeDataChanged, "/fired");
    script.send(&event).expect("an event");

    let lost = script.session.submit(&Request::WhoAmI, script.now);
    script.session.disconnect(&ConnectionError::Closed);
    assert_eq!(lost.take(), Some(Err(ClientError::Connection(ConnectionError::Closed))));
    assert_eq!(script.handshake(GRANTED), ((SessionId(7), Zxid(40)), Ok(())));
    let frames = script.sent();
    assert_eq!(frames.len(), 2, "the lost request is not sent again");
    assert_eq!(decode(&frames[0]), (Xid::AUTH, auth));
    let (_, Request::SetWatches(set)) = decode(&frames[1]) else { panic!("no setWatches") };
    let lists = [&set.data, &set.exist, &set.child, &set.persistent, &set.persistent_recursive];
    assert_eq!(lists.map(|paths| paths.join(" ")), ["/data /there", "/absent", "/fired", "", "/all"]);
    assert_eq!(
        script.events(),
        [
            ClientEvent::State(ClientState::Connected),
            ClientEvent::WatchRemoved(RemovedWatch::Persistent, "/removed".into()),
            ClientEvent::Node { kind: EventKind::NodeDataChanged, path: "/fired".into(), zxid: Zxid(41) },
            ClientEvent::State(ClientState::Disconnected),
            ClientEvent::State(ClientState::Connected),
        ]
    );
}

/// Danger: a session with many watches can never reconnect, because one request with all of them is too long (ZOOKEEPER-706).
#[test]
fn many_watches_are_set_again_in_several_requests() {
    let mut script = Script::connected(GRANTED);
    for index in 0..2000 {
        script.call(&Request::GetData(watched(&format!("/{index:01000}"))), ErrorCode::OK);
    }
    script.session.disconnect(&ConnectionError::Closed);
    script.handshake(GRANTED).1.expect("the session");
    let frames = script.sent();
    assert!(frames.iter().all(|frame| frame.len() < 200_000));
    let count = |frame: &Vec<u8>| match decode(frame).1 {
        Request::SetWatches(set) => set.data.len(),
        other => panic!("{other:?}"),
    };
    assert_eq!(frames.iter().map(count).sum::<usize>(), 2000);
}

/// Danger: an idle session expires; a dead server is noticed too late to move; a caller's own pause counts against the server.
#[test]
fn pings_keep_the_session_and_find_a_dead_server() {
    let mut script = Script::connected(GRANTED);
    script.tick_after(2999).expect("alive");
    assert!(script.sent().is_empty());
    script.tick_after(1).expect("alive");
    assert_eq!(decode(&script.sent()[0]), (Xid::PING, Request::Ping));
    script.reply(Xid::PING, ErrorCode::OK).expect("a ping's reply");

    script.tick_after(8000).expect("the server owed nothing during the pause");
    script.reply(Xid::PING, ErrorCode::OK).expect("a ping's reply");

    script.tick_after(3000).expect("alive");
    script.tick_after(2999).expect("alive");
    assert!(matches!(script.tick_after(1), Err(ConnectionError::Timeout { .. })));
}

/// Danger: an expired or refused session is retried for ever.
#[test]
fn expiry_and_refused_credentials_end_the_session() {
    let mut script = Script::connected(GRANTED);
    script.session.disconnect(&ConnectionError::Closed);
    let error = script.handshake(ConnectResponse::refused(None)).1.expect_err("expired");
    script.session.disconnect(&error);
    assert_eq!(script.session.state(), ClientState::Expired);
    assert_eq!(
        script.session.submit(&Request::WhoAmI, script.now).take(),
        Some(Err(ClientError::NotConnected))
    );

    let mut script = Script::connected(GRANTED);
    let error = script.reply(Xid::AUTH, ErrorCode::AUTH_FAILED).expect_err("refused");
    script.session.disconnect(&error);
    assert_eq!(script.session.state(), ClientState::AuthFailed);
}

/// Danger: a session that only a read-only server knows is offered to the quorum, which calls it expired.
#[test]
fn a_read_only_session_is_not_resumed() {
    let mut script = Script::connected(ConnectResponse { read_only: Some(true), ..GRANTED });
    assert_eq!(script.session.state(), ClientState::ConnectedReadOnly);
    script.session.disconnect(&ConnectionError::Closed);
    assert_eq!(script.handshake(GRANTED).0.0, SessionId(0));

    // Without local sessions such a server answers the handshake with a bare error.
    script.session.disconnect(&ConnectionError::Closed);
    script.session.connect(None, script.now);
    let code = ErrorCode::NOT_READ_ONLY;
    assert_eq!(script.reply(Xid(0), code), Err(ConnectionError::NoSession(code)));
}

/// Danger: a reply is handed to the wrong request, or a web server's greeting is awaited as a frame of a gigabyte.
#[test]
fn protocol_violation_closes_the_connection() {
    let mut script = Script::connected(GRANTED);
    let _pending = script.session.submit(&Request::WhoAmI, script.now);
    assert!(matches!(script.reply(Xid(99), ErrorCode::OK), Err(ConnectionError::Protocol(_))));
    script.session.disconnect(&ConnectionError::Closed);
    script.session.connect(None, script.now);
    assert!(matches!(script.send(b"HTTP/1.1 400"), Err(ConnectionError::Protocol(_))));
}

/// Danger: events that nobody takes fill the memory, or vanish without a trace.
#[test]
fn waiting_events_are_bounded_and_the_rest_is_counted() {
    let mut script = Script::connected(GRANTED);
    script.events();
    let mut bytes = Vec::new();
    for _ in 0..70_000 {
        put_notification(&mut bytes, Zxid(1), EventKind::NodeCreated, "/a");
    }
    script.session.receive(&bytes, script.now).expect("events");
    let events = script.events();
    assert_eq!((events.len(), events.last()), (65_537, Some(&ClientEvent::Dropped(70_000 - 65_536))));
}

/// A socket on which every other call is interrupted by a signal.
#[derive(Debug)]
struct Interrupted(UnixStream, [bool; 2]);

impl Interrupted {
    fn interrupt(&mut self, direction: usize) -> io::Result<()> {
        self.1[direction] ^= true;
        if self.1[direction] { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
    }
}

impl Read for Interrupted {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.interrupt(0).and_then(|()| self.0.read(buffer))
    }
}

impl Write for Interrupted {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.interrupt(1).and_then(|()| self.0.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl AsFd for Interrupted {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Danger: Ctrl-C, which a program handles in its own way, ends the connection with `Interrupted system call`.
#[test]
fn a_signal_interrupts_no_call() {
    let (own, mut server) = UnixStream::pair().expect("sockets");
    let mut bytes = Vec::new();
    frame::write(&mut bytes, |out| GRANTED.encode(out));
    server.write_all(&bytes).expect("free space");
    let client = Client::over(Interrupted(own, [false; 2]), "", ClientOptions::default()).expect("a session");
    assert_eq!(client.granted(), &GRANTED);
}

/// Opens a session, and answers each request with `names` after an event. Returns the number of requests.
fn serve_lists(mut socket: UnixStream, names: &[String], piece_bytes: usize) -> usize {
    let mut out = Vec::new();
    for count in 0.. {
        let mut length = [0; 4];
        if socket.read_exact(&mut length).is_err() {
            return count - 1;
        }
        let mut request = vec![0; u32::from_be_bytes(length) as usize];
        socket.read_exact(&mut request).expect("a request");
        if count == 0 {
            frame::write(&mut out, |out| GRANTED.encode(out));
        } else {
            put_notification(&mut out, Zxid(40), EventKind::NodeCreated, "/other");
            let header = ReplyHeader { xid: decode(&request).0, zxid: Zxid(40), err: ErrorCode::OK };
            reply::write(&mut out, header, |out| {
                reply::put_names(out, names.iter().map(String::as_str));
                out.extend([0; Stat::ENCODED_BYTES]);
            });
        }
        out.chunks(piece_bytes).for_each(|piece| socket.write_all(piece).expect("the client"));
        out.clear();
    }
    unreachable!()
}

/// Danger: a list that is read in pages loses or repeats a name at the edge of a page.
#[test]
fn pages_of_a_list_have_each_name_once_in_order() {
    // The order is scrambled, the lengths vary, and some names are prefixes of others.
    let names = Vec::from_iter((0..300).map(|number| (number * 7919 % 300).to_string()));
    let mut sorted = names.clone();
    sorted.sort();
    for (page_bytes, piece_bytes, lists) in [(1, 100_000, 300..301), (500, 7, 7..14), (100_000, 1, 1..2)] {
        let (own, other) = UnixStream::pair().expect("sockets");
        let listed = names.clone();
        let server = thread::spawn(move || serve_lists(other, &listed, piece_bytes));
        let mut client = Client::over(own, "", ClientOptions::default()).expect("a session");
        client.set_page_bytes(page_bytes);
        let (mut pages, _) = ChildNames::read(&mut client, "/q", false).expect("the first page");
        assert_eq!(Vec::from_iter(iter::from_fn(|| pages.next(&mut client).expect("a page"))), sorted);
        drop(client);
        let requests = server.join().expect("the server");
        assert!(lists.contains(&requests), "{requests} requests for pages of {page_bytes} bytes");
    }
}

#[test]
fn connect_strings_are_read_as_the_java_client_reads_them() {
    let read = |text: &str| {
        let parsed: ConnectString = text.parse().ok()?;
        let servers: Vec<_> = parsed.servers.iter().map(ToString::to_string).collect();
        Some(format!("{} {}", servers.join(" "), parsed.chroot))
    };
    assert_eq!(read("a").as_deref(), Some("a:2181 /"));
    assert_eq!(read("a:1, b:2,/app/x").as_deref(), Some("a:1 b:2 /app/x"));
    assert_eq!(read("[::1]:3,[::2],::3:4/").as_deref(), Some("[::1]:3 [::2]:2181 [::3]:4 /"));
    for wrong in ["", "/app", "a:port", "a:70000", ":1", "a/app/", "a//b"] {
        assert_eq!(read(wrong), None, "{wrong}");
    }
}

#[test]
fn paths_are_checked_and_moved() {
    let check = |text: &str, expected: &str| {
        let outcome = path::validate(text).map_or_else(|error| error.to_string(), |()| "valid".to_owned());
        assert!(outcome.ends_with(expected), "{text}: {outcome}");
    };
    check("/a/.b/.../ä b", "valid");
    check("a", "must start with / character");
    check("/ä//b", "empty node name specified @3");
    check("/a/../b", "relative paths not allowed @4");
    check("/a\0", "null character not allowed @2");
    check("/a/😀", "invalid character @3");
    for (root, inner, outer) in [("/", "/a", "/a"), ("/r", "/", "/r"), ("/r", "/a", "/r/a"), ("/", "/", "/")]
    {
        assert_eq!(path::under(root, inner), outer);
        assert_eq!(path::relative(root, outer), Some(inner));
    }
    assert_eq!(path::relative("/r", "/rest"), None);
    assert_eq!(
        [path::split("/"), path::split("/a"), path::split("/a/b")],
        [None, Some(("/", "a")), Some(("/a", "b"))]
    );
}
