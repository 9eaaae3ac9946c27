//! One session sends thousands of requests at once to Apache's server and to zkfast, and both must send the
//! same replies and events in the same order. The replies exceed 50 MB, and both servers run with their
//! shipped limits.
//!
//! The other streams have few requests outstanding, so no limit on buffers or time acts on them. Here the
//! requests are all well-formed, and no row of `exceptions` applies. `ZKFAST_SEED` selects another stream.

use super::{
    answer::{self, Kind, Line, Token},
    ledger::Ledger,
    operation::{Entry, Field, Operation, Place},
};
use std::{io::Write, net::SocketAddr, thread};
use support::{
    Client, Dice, Incoming, Kind as Whose, Server, Settings,
    authority::{self, Authority},
    cluster::{Cluster, LONG_SESSION_MS, Shape},
    server::free_port,
    tunnel::Tunnel,
};
use zkfast_wire::{Decoder, OpCode, jute};

/// Requests that are drawn one by one. Two runs of large reads come in addition.
const MIXED_REQUESTS: usize = 3_000;
const REPLY_BYTES_MIN: usize = 50_000_000;

/// The sizes of the values below `/large`, at first.
const LARGE_BYTES: [usize; 6] = [10_000, 20_000, 50_000, 100_000, 200_000, 500_000];
/// The children of `/wide`, at first. Their list takes 25 kB.
const WIDE_CHILDREN: usize = 120;

const EPHEMERAL: i32 = 1;
const SEQUENTIAL: i32 = 2;

fn path(rest: &str) -> Field {
    Field::Path(Place::Below(rest.to_owned()))
}

fn open_acl() -> Field {
    Field::Acl(Some(vec![Entry { perms: 31, scheme: Some("world"), id: Some("anyone") }]))
}

fn create(op: OpCode, rest: &str, data: Vec<u8>, flags: i32) -> Operation {
    Operation::new(op, vec![path(rest), Field::Data(Some(data)), open_acl(), Field::Int("flags", flags)])
}

fn read(op: OpCode, rest: &str, watch: bool) -> Operation {
    Operation::new(op, vec![path(rest), Field::Watch(watch)])
}

/// A multi or a multiRead.
fn batch(op: OpCode, parts: Vec<Operation>) -> Operation {
    let fields = parts.into_iter().flat_map(|part| [vec![Field::Part(part.code)], part.fields].concat());
    Operation::new(op, fields.chain([Field::End]).collect())
}

/// Draws the requests of a stream.
struct Generator(Dice);

impl Generator {
    fn stream(seed: u64) -> Vec<Operation> {
        let mut generator = Self(Dice::new(seed));
        let parents = ["", "/large", "/small", "/wide", "/owned"];
        let mut stream = Vec::from(parents.map(|parent| create(OpCode::Create, parent, Vec::new(), 0)));
        for (number, bytes) in LARGE_BYTES.into_iter().enumerate() {
            stream.push(create(OpCode::Create, &format!("/large/{number}"), generator.value(bytes), 0));
        }
        stream.extend((0..WIDE_CHILDREN).map(|_| Self::widen()));
        for _ in 0..2 {
            stream.extend((0..MIXED_REQUESTS / 2).map(|_| generator.request()));
            stream.extend(generator.run_of_large_reads());
        }
        stream.push(Operation::new(OpCode::CloseSession, vec![]));
        stream
    }

    /// 22 MB of replies between two writes of the znode that is read.
    fn run_of_large_reads(&mut self) -> Vec<Operation> {
        let (node, bytes) = (self.large(), self.pick(&[50_000, 100_000, 400_000]));
        let mut run = vec![self.set(&node, bytes, -1)];
        run.extend((0..22_000_000 / bytes).map(|_| read(OpCode::GetData, &node, self.0.one_in(10))));
        run.push(self.set(&node, bytes, -1));
        run
    }

    fn request(&mut self) -> Operation {
        let (node, watch) = (self.node(), self.0.one_in(3));
        match self.0.below(100) {
            0..3 => read(OpCode::GetData, &self.large(), watch),
            3..22 => read(OpCode::GetData, &node, watch),
            22..30 => read(OpCode::Exists, &node, watch),
            30..40 => {
                let op = self.pick(&[OpCode::GetChildren, OpCode::GetChildren2]);
                read(op, self.pick(&["/wide", "/small", &node]), watch)
            }
            40..44 => {
                Operation::new(self.pick(&[OpCode::GetAcl, OpCode::GetAllChildrenNumber]), vec![path(&node)])
            }
            44 => {
                let gets = [self.large(), self.small()].map(|node| read(OpCode::GetData, &node, false));
                batch(OpCode::MultiRead, [&gets[..], &[read(OpCode::GetChildren, &node, false)]].concat())
            }
            45..49 => Operation::new(OpCode::GetEphemerals, vec![path("/owned")]),
            49..52 => Operation::new(OpCode::Sync, vec![path(&node)]),
            52 => Operation::new(OpCode::WhoAmI, vec![]),
            53..55 => {
                let mode = Field::Int("kind", self.pick(&[0, 1]));
                Operation::new(OpCode::AddWatch, vec![path(self.pick(&["/small", &node])), mode])
            }
            55..59 => {
                let op = self.pick(&[OpCode::CheckWatches, OpCode::RemoveWatches]);
                Operation::new(op, vec![path(&node), Field::Int("kind", 3)])
            }
            59..61 => {
                let (node, bytes) = (self.large(), self.pick(&LARGE_BYTES));
                self.set(&node, bytes, -1)
            }
            61..63 => Self::widen(),
            63..65 => {
                Operation::new(OpCode::SetAcl, vec![path(&node), open_acl(), Field::Int("version", -1)])
            }
            // No watch is set below `/owned`, because the events of a session's end come in no order.
            65..68 => create(OpCode::Create2, &format!("/owned/{}", self.0.below(20)), Vec::new(), EPHEMERAL),
            68..70 => Self::delete(&format!("/owned/{}", self.0.below(20))),
            70..76 => {
                let check = Operation::new(OpCode::Check, vec![path("/small"), Field::Int("version", -1)]);
                batch(OpCode::Multi, vec![self.small_write(), check, self.small_write()])
            }
            _ => self.small_write(),
        }
    }

    /// About half of these fail, for a znode that exists, is missing or has another version.
    fn small_write(&mut self) -> Operation {
        let (node, bytes) = (self.small(), self.0.below(30));
        match self.0.below(5) {
            0 | 1 => create(self.pick(&[OpCode::Create, OpCode::Create2]), &node, self.value(bytes), 0),
            2 | 3 => {
                let version = self.pick(&[-1, -1, 0]);
                self.set(&node, bytes, version)
            }
            _ => Self::delete(&node),
        }
    }

    fn set(&mut self, node: &str, bytes: usize, version: i32) -> Operation {
        let data = Field::Data(Some(self.value(bytes)));
        Operation::new(OpCode::SetData, vec![path(node), data, Field::Int("version", version)])
    }

    fn delete(node: &str) -> Operation {
        Operation::new(OpCode::Delete, vec![path(node), Field::Int("version", -1)])
    }

    fn widen() -> Operation {
        create(OpCode::Create, &format!("/wide/{}", "w".repeat(200)), Vec::new(), SEQUENTIAL)
    }

    fn node(&mut self) -> String {
        match self.0.below(10) {
            0 => self.large(),
            1 => "/wide".to_owned(),
            _ => self.small(),
        }
    }

    fn large(&mut self) -> String {
        format!("/large/{}", self.0.below(LARGE_BYTES.len()))
    }

    fn small(&mut self) -> String {
        format!("/small/{}", self.0.below(12))
    }

    fn value(&mut self, bytes: usize) -> Vec<u8> {
        // The pattern's length is a prime, so that misplaced pieces of a reply differ.
        let mut pattern = [0; 251];
        self.0.fill(&mut pattern);
        let mut value = pattern.repeat(bytes / pattern.len() + 1);
        value.truncate(bytes);
        value
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.0.below(choices.len())]
    }
}

/// Sends the whole stream on a new session, and reads meanwhile. Returns all that arrives until the
/// connection ends.
fn exchange(address: SocketAddr, stream: &[Operation], root: &str) -> Vec<Incoming> {
    let mut client = Client::connect(address, LONG_SESSION_MS);
    for operation in stream {
        client.submit_code(operation.code, &operation.body(root, |_| 0));
    }
    let (requests, mut socket) = (client.take_submitted(), client.stream().try_clone().expect("a socket"));
    thread::scope(|scope| {
        // A failed send shows as missing replies.
        scope.spawn(move || socket.write_all(&requests).is_ok());
        std::iter::from_fn(|| client.next()).collect()
    })
}

fn line(incoming: &Incoming, stream: &[Operation]) -> Line {
    match incoming {
        Incoming::Event { zxid, kind, path } => Line {
            kind: Kind::Event { kind: *kind, path: path.clone() },
            tokens: vec![Token::Word(format!("event {kind} {path}")), Token::Zxid(zxid.0)],
        },
        Incoming::Reply { xid, zxid, err, body } => {
            let index = usize::try_from(xid - 1).expect("the xid of a request");
            let op = stream[index].op();
            let short = (op == Some(OpCode::GetData) && *err == 0).then(|| with_checksum_for_data(body));
            answer::reply(index, op, *xid, zxid.0, *err, short.as_ref().unwrap_or(body))
        }
    }
}

/// The reply to a getData, with a checksum in place of the data. The sum of `answer` takes seconds for 50 MB
/// in a test build.
fn with_checksum_for_data(body: &[u8]) -> Vec<u8> {
    let mut decoder = Decoder::new(body);
    let data = decoder.buffer("data").expect("data").expect("no value is null");
    let mut short = Vec::new();
    jute::put_text(&mut short, &format!("{} bytes, CRC {:08x}", data.len(), crc32fast::hash(data)));
    short.extend(decoder.rest());
    short
}

/// Plays the stream below `root` on Apache and zkfast at the same time, and returns the first difference.
fn compare(addresses: [SocketAddr; 2], root: &str) -> Result<(), String> {
    let seed = Dice::seed();
    let stream = &Generator::stream(seed);
    let [apache, zkfast] = thread::scope(|scope| {
        let sides = addresses.map(|address| scope.spawn(move || exchange(address, stream, root)));
        sides.map(|side| side.join().expect("an exchange"))
    });
    let bodies = Vec::from_iter(apache.iter().filter_map(|incoming| match incoming {
        Incoming::Reply { body, .. } => Some(body.len()),
        Incoming::Event { .. } => None,
    }));
    let (reply_bytes, events) = (bodies.iter().sum::<usize>(), apache.len() - bodies.len());
    println!(
        "{root}, seed {seed}: {} requests, {reply_bytes} bytes of replies, {events} events",
        stream.len()
    );
    assert_eq!(bodies.len(), stream.len(), "{root}, seed {seed}: Apache answers every request");
    assert!(reply_bytes > REPLY_BYTES_MIN, "seed {seed}: the replies are too small");
    assert!(events > 100, "seed {seed}: the stream does not test watches");

    let mut ledger = Ledger::default();
    let end = || Line::of(Kind::End, "the end of the connection");
    for at in 0..=apache.len() {
        let [left, right] =
            [&apache, &zkfast].map(|side| side.get(at).map_or_else(end, |it| line(it, stream)));
        if let Err(reason) = ledger.compare(&left, &right) {
            let request = match left.kind {
                Kind::Reply { index, .. } => stream[index].to_string(),
                _ => "none".to_owned(),
            };
            return Err(format!(
                "{root}, seed {seed}, frame {at}: {reason}\n  request: {request}\n  Apache: {left}\n  \
                 zkfast: {right}"
            ));
        }
    }
    Ok(())
}

fn sides() -> [Whose; 2] {
    [Whose::Apache, Whose::under_test()]
}

fn long_sessions() -> Settings {
    Settings::with(&[&format!("maxSessionTimeout={LONG_SESSION_MS}")])
}

/// Danger: a limit on buffers or time changes the order of a deep pipeline, or loses a reply or an event
/// (S18).
#[test]
#[ignore = "needs java"]
fn deep_pipeline_on_one_server_is_answered_as_by_apache() {
    let servers = sides().map(|kind| Server::fresh(kind, &long_sessions()));
    let addresses = servers.each_ref().map(|server| server.address);
    compare(addresses, "/standalone").unwrap_or_else(|difference| panic!("{difference}"));
}

/// Danger: the same on a learner, whose writes and syncs are answered by way of the leader.
#[test]
#[ignore = "needs java"]
fn deep_pipeline_on_a_follower_and_an_observer_is_answered_as_by_apache() {
    const OBSERVER: usize = 2;
    let clusters = sides().map(|kind| {
        let mut cluster = Cluster::new(&[kind; 3], Shape { observers: 1, ..Shape::default() });
        (0..3).for_each(|index| cluster.launch(index));
        cluster
    });
    clusters.iter().for_each(Cluster::await_all);
    // Servers 0 and 1 are the voters.
    let followers = clusters.each_ref().map(|cluster| cluster.address(1 - cluster.leader()));
    let observers = clusters.each_ref().map(|cluster| cluster.address(OBSERVER));
    let results = [compare(followers, "/follower"), compare(observers, "/observer")];
    let differences = Vec::from_iter(results.into_iter().filter_map(Result::err));
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Danger: the same over TLS, which has buffers of its own between the socket and the requests.
#[test]
#[ignore = "needs java, openssl"]
fn deep_pipeline_over_tls_is_answered_as_by_apache() {
    let home = support::directory();
    let authority = Authority::new(home.path());
    authority.issue("server", "/CN=localhost", authority::SERVER);
    let servers = sides().map(|kind| {
        let (port, mut settings) = (free_port(), long_sessions());
        settings.lines.extend([
            format!("secureClientPort={port}"),
            "secureClientPortAddress=127.0.0.1".to_owned(),
            "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory".to_owned(),
            format!("ssl.keyStore.location={}", authority.path("server.pem").display()),
            format!("ssl.trustStore.location={}", authority.path("ca.pem").display()),
            "ssl.clientAuth=none".to_owned(),
            // Java's AES-GCM is slow without the optimizing compiler, which the tests turn off.
            "ssl.ciphersuites=TLS_CHACHA20_POLY1305_SHA256".to_owned(),
        ]);
        let server = Server::fresh(kind, &settings);
        let secure = SocketAddr::new(server.address.ip(), port);
        // Apache opens this port after the plain one.
        support::await_ok("the TLS port is open", || std::net::TcpStream::connect(secure));
        (server, Tunnel::open(secure, &authority, None))
    });
    let addresses = servers.each_ref().map(|(_, tunnel)| tunnel.address);
    compare(addresses, "/tls").unwrap_or_else(|difference| panic!("{difference}"));
}
