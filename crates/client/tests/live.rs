//! The blocking clients against a scripted server: what they send while idle, when dropped, and for a multi.

use std::{
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    sync::mpsc::{self, Receiver},
    thread,
    time::Duration,
};
use zkfast_client::{
    Acl, Client, ClientEvent, ClientOptions, ConnectResponse, CreateMode, ErrorCode, EventKind, LiveClient,
    MultiResult, MultiWrite, OpCode, Reply, SessionId, Zxid,
    wire::{ConnectRequest, Decoder, ReplyHeader, RequestHeader, frame, reply, watch::put_notification},
};

const PATIENCE: Duration = Duration::from_secs(30);
const GRANTED: ConnectResponse =
    ConnectResponse { timeout_ms: 300, session: SessionId(7), password: [3; 16], read_only: Some(false) };

/// The server's end of a connection.
struct Connection(TcpStream);

impl Connection {
    /// `None` once the client has closed the connection.
    fn frame(&mut self) -> Option<Vec<u8>> {
        let mut length = [0; 4];
        self.0.read_exact(&mut length).ok()?;
        let mut payload = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut payload).expect("a whole frame");
        Some(payload)
    }

    fn send(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = Vec::new();
        encode(&mut bytes);
        self.0.write_all(&bytes).expect("an open connection");
    }

    /// Replies to requests up to the first with this operation, whose reply gets `body`.
    fn serve_until(&mut self, op: OpCode, body: impl FnOnce(&mut Vec<u8>)) {
        loop {
            let payload = self.frame().unwrap_or_else(|| panic!("no {op:?}"));
            let request = RequestHeader::decode(&mut Decoder::new(&payload)).expect("a header");
            let header = ReplyHeader { xid: request.xid, zxid: Zxid(1), err: ErrorCode::OK };
            if request.op == op.to_i32() {
                return self.send(|out| reply::write(out, header, body));
            }
            self.send(|out| reply::write(out, header, |_| {}));
        }
    }
}

/// A client with the chroot `/app`, and its first `count` connections with the session that each has offered.
fn connect(count: usize) -> (Client, Receiver<(Connection, SessionId)>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let servers = format!("{}/app", listener.local_addr().expect("an address"));
    let (accepted, connections) = mpsc::channel();
    thread::spawn(move || {
        for socket in listener.incoming().take(count) {
            let mut connection = Connection(socket.expect("a connection"));
            connection.0.set_read_timeout(Some(PATIENCE)).expect("a timeout");
            let hello = connection.frame().expect("a handshake");
            let offered = ConnectRequest::decode(&mut Decoder::new(&hello)).expect("a handshake").session;
            connection.send(|out| frame::write(out, |out| GRANTED.encode(out)));
            accepted.send((connection, offered)).expect("a running test");
        }
    });
    let mut options = ClientOptions::default();
    (options.session.connect_timeout, options.session.reply_timeout) = (PATIENCE, Some(PATIENCE));
    (Client::connect(servers.parse().expect("an address"), options).expect("a session"), connections)
}

/// Danger: an idle program loses its session or its events, or a finished one leaves its ephemeral nodes behind.
#[test]
fn live_client_pings_reconnects_keeps_events_and_closes() {
    let (client, connections) = connect(2);
    let mut client = LiveClient::new(client).expect("a thread");
    let (mut first, _) = connections.recv().expect("a connection");
    first.send(|out| put_notification(out, Zxid(1), EventKind::NodeDeleted, "/app/lock"));
    (0..3).for_each(|_| first.serve_until(OpCode::Ping, |_| {}));
    drop(first);

    let (mut second, offered) = connections.recv_timeout(PATIENCE).expect("a reconnect without a call");
    assert_eq!(offered, GRANTED.session);
    let deleted = ClientEvent::Node { kind: EventKind::NodeDeleted, path: "/lock".into(), zxid: Zxid(1) };
    assert!(std::iter::from_fn(|| client.with(Client::take_event)).any(|event| event == deleted));

    let failing = thread::spawn(move || client.with(|_| panic!("a failed test must close its session too")));
    second.serve_until(OpCode::CloseSession, |_| {});
    let panic = failing.join().expect_err("a panic");
    assert_eq!(panic.downcast_ref::<&str>(), Some(&"a failed test must close its session too"));
}

/// Danger: programs that drop a client to simulate a crash, or to resume its session, lose that session.
#[test]
fn plain_client_sends_nothing_when_dropped() {
    let (client, connections) = connect(1);
    drop(client);
    assert_eq!(connections.recv().expect("a connection").0.frame(), None);
}

/// Danger: a failed multi looks like a success, because its reply header has no error code.
#[test]
fn multi_returns_client_paths_or_the_refused_operation() {
    let check = |results: Vec<MultiResult<'static>>| {
        let (mut client, connections) = connect(1);
        let (mut server, _) = connections.recv().expect("a connection");
        let operations =
            MultiWrite::new().create("/a", None, &[Acl::OPEN], CreateMode::Persistent).check("/b", 4);
        thread::scope(|scope| {
            scope.spawn(|| server.serve_until(OpCode::Multi, |out| Reply::Multi(results).encode(out)));
            client.multi(operations).map_err(|failure| (failure.index, failure.error.code()))
        })
    };
    let created = |path: &'static str| vec![MultiResult::Created(path.into()), MultiResult::Checked];
    assert_eq!(check(created("/app/a")), Ok(created("/a")));
    let refused = [ErrorCode::OK, ErrorCode::BAD_VERSION].map(MultiResult::Error);
    assert_eq!(check(refused.into()), Err((Some(1), Some(ErrorCode::BAD_VERSION))));
    assert_eq!(check(vec![MultiResult::Checked]), Err((None, None)), "a result is missing");
}
