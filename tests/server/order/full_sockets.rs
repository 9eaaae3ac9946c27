//! A connection whose socket is full for sending still has its requests and pings received.

use crate::busy_machine::{LONG_SESSION_MS, long_sessions};
use bytes::BufMut;
use socket2::{Domain, Socket, Type};
use std::{
    io::Read,
    net::TcpStream,
    sync::OnceLock,
    thread,
    time::{Duration, Instant},
};
use support::{Client, DEADLINE, Handshake, Kind, Server, Settings, client};
use zkfast_wire::{Decoder, OpCode, Xid};

/// Danger: the server stops receiving until the client reads, and the client, like kazoo, reads nothing until
/// its send returns. Both then wait until the session expires.
#[test]
fn client_that_reads_only_after_sending_gets_every_reply() {
    const COUNT: u8 = 100;
    let value = |byte: u8| vec![byte; 500_000];
    let set = |byte: u8| client::set("/large", Some(&value(byte)), -1);
    let server = Server::fresh(Kind::under_test(), &long_sessions(Settings::default()));
    let mut client = server.client(LONG_SESSION_MS);
    client.create("/large", &value(0), 0).expect("a node");
    let first = client.submit(OpCode::SetData, &set(1));
    let get = client::path_watch("/large", false);
    let gets = Vec::from_iter((0..COUNT).map(|_| client.submit(OpCode::GetData, &get)));
    let sets = Vec::from_iter((0..COUNT).map(|number| client.submit(OpCode::SetData, &set(2 + number))));
    client.flush().expect("the server receives requests while its replies are unread");
    client.reply(first).expect("a set");
    for xid in gets {
        let (data, stat) = client::data_and_stat(&client.reply(xid).expect("a get"));
        assert_eq!(stat.version, 1, "get {xid} must see the first set and no other");
        assert!(data == Some(value(1)), "get {xid} returns a wrong value");
    }
    for xid in sets {
        client.reply(xid).expect("a set");
    }
    assert!(client.get("/large", false).expect("a get").0 == Some(value(1 + COUNT)), "the last set counts");
    client.close();
}

/// A session with a small receive buffer. With loopback's large buffers and segments, TCP would hide from the
/// server that a slow client reads at all.
fn with_small_window(server: &Server, timeout_ms: i32) -> Client {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_recv_buffer_size(8 << 10).expect("a buffer size");
    socket.set_read_timeout(Some(DEADLINE)).expect("a read timeout");
    socket.set_tcp_nodelay(true).expect("TCP_NODELAY");
    socket.connect(&server.address.into()).expect("a connection");
    let mut client = Client::over(socket.into());
    client.submit_raw(&Handshake::new(timeout_ms).frame());
    client.flush().expect("an open connection");
    client.finish_handshake().expect("a session")
}

/// Takes exactly one frame from the socket, and returns its xid. [`Client`] would read ahead.
fn read_frame(mut stream: &TcpStream) -> std::io::Result<Xid> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut payload = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut payload)?;
    Ok(Xid(Decoder::new(&payload).i32("xid").expect("a reply header")))
}

/// Danger: a watcher falls behind, the server stops receiving its pings, and its session expires although it
/// keeps reading.
#[test]
fn slow_watcher_that_pings_keeps_its_session() {
    /// The events take 6 MB.
    const EVENTS: usize = 1_500;
    const PATH_BYTES: usize = 4_000;
    const SESSION_MS: i32 = 4_000;
    /// The time for which the watcher still reads slowly after the last write: 1.5 session timeouts.
    const SLOW_FOR: Duration = Duration::from_millis(SESSION_MS as u64 * 3 / 2);
    /// The pause after each event and its ping. The watcher then reads 16 kB/s.
    const PAUSE: Duration = Duration::from_millis(250);
    const PERSISTENT: i32 = 0;
    const EPHEMERAL: i32 = 1;

    let server = Server::fresh(Kind::under_test(), &long_sessions(Settings::default()));
    let watched = format!("/{}", "w".repeat(PATH_BYTES));
    let mut writer = server.client(LONG_SESSION_MS);
    writer.create(&watched, b"", 0).expect("a node");
    let mut watcher = with_small_window(&server, SESSION_MS);
    watcher.create("/alive", b"", EPHEMERAL).expect("a node");
    let mut add_watch = client::path_alone(&watched);
    add_watch.put_i32(PERSISTENT);
    watcher.call(OpCode::AddWatch, &add_watch).expect("a watch");

    let written_at = OnceLock::new();
    thread::scope(|scope| {
        scope.spawn(|| {
            let set = client::set(&watched, None, -1);
            (0..EVENTS / 100).for_each(|_| writer.call_all([(OpCode::SetData, &set); 100]));
            written_at.get_or_init(Instant::now);
        });
        let (mut events, mut ping_replies) = (0, 0);
        while ping_replies < EVENTS {
            match read_frame(watcher.stream()) {
                Ok(Xid::PING) => ping_replies += 1,
                Ok(Xid::NOTIFICATION) => {
                    events += 1;
                    watcher.submit_as(Xid::PING, OpCode::Ping.to_i32(), &[]);
                    watcher.flush().unwrap_or_else(|error| panic!("a ping after {events} events: {error}"));
                    if written_at.get().is_none_or(|at| at.elapsed() < SLOW_FOR) {
                        // The sleep makes this client a slow reader.
                        thread::sleep(PAUSE);
                    }
                }
                other => panic!("after {events} events the watcher received {other:?}"),
            }
        }
        assert_eq!(events, EVENTS, "each event comes once");
    });
    assert_eq!(watcher.exists("/alive", false).map(|stat| stat.ephemeral_owner), Ok(watcher.session));
    assert!(watcher.events.is_empty(), "each event comes once");
    watcher.close();
}
