//! Limits stop the client that causes the trouble, and no other. `ZKFAST_SCENES=full` gives the loads their full size.

use super::{beside_a_good_client, progress};
use crate::{
    busy_machine::{anonymous_peak_kib, metric},
    memory::SHORTAGE,
};
use std::{
    fs,
    time::{Duration, Instant},
};
use support::{
    Client, Incoming, Kind, Server, Settings, await_that, client,
    cluster::{Cluster, Shape},
};
use zkfast_wire::{Acl, Id, OpCode, Xid};

const QUOTA_EXCEEDED: i32 = -125;
const NO_NODE: i32 = -101;
const TIMEOUT_MS: i32 = 600_000;
const DISCONNECTS: &str = "zk_ip:127.0.0.1_client_memory_disconnects";

fn size(small: usize, full: usize) -> usize {
    if support::is_full_size() { full } else { small }
}

fn lines(line: &str) -> Vec<String> {
    vec![line.to_owned(), "minSessionTimeout=1000".to_owned(), format!("maxSessionTimeout={TIMEOUT_MS}")]
}

/// Apache has none of these limits, so the server is always zkfast.
fn start(cores: u32, line: &str) -> Server {
    let settings = Settings { cores, lines: lines(line), has_default_files: true, ..Settings::default() };
    Server::fresh(Kind::Zkfast, &settings)
}

/// Sends the requests at once, and returns their error codes.
fn codes(client: &mut Client, op: OpCode, bodies: impl Iterator<Item = Vec<u8>>) -> Vec<i32> {
    let xids: Vec<i32> = bodies.map(|body| client.submit(op, &body)).collect();
    client.flush().expect("an open connection");
    xids.into_iter().map(|xid| client.reply(xid).err().unwrap_or(0)).collect()
}

/// Asks for `count` watches on paths of `path_bytes`. Returns how many were set before the connection was closed.
pub fn leak(client: &mut Client, count: usize, path_bytes: usize) -> usize {
    let watch = |number: usize| client::path_watch(&format!("/{number:0path_bytes$}"), true);
    let is_set = |number: &usize| {
        if number.is_multiple_of(100) {
            (*number..number + 100).for_each(|number| _ = client.submit(OpCode::Exists, &watch(number)));
            // The next read shows whether the connection is closed.
            let _ = client.flush();
        }
        client
            .next()
            .inspect(|reply| assert!(matches!(reply, Incoming::Reply { err: NO_NODE, .. }), "{reply:?}"))
            .is_some()
    };
    (0..count).take_while(is_set).count()
}

fn check_watch_fires(watcher: &mut Client, writer: &mut Client) {
    assert_eq!(watcher.exists("/watched", true).err(), Some(NO_NODE));
    writer.create("/watched", b"", 0).expect("writes go on");
    assert_eq!(watcher.event().1, "/watched");
}

/// Danger: leaked watches take the server beyond its memory limit, a listing does by copying them, or their memory is never freed.
#[test]
#[ignore = "slow"]
fn watch_leak_is_disconnected_within_the_memory_limit() {
    for (fitting, path_bytes) in [(65_000, 1030), (700_000, 24)] {
        let server = start(3, "memoryLimit=128m");
        let [mut leaker, mut other, mut neighbour] = [(); 3].map(|()| server.client(TIMEOUT_MS));
        assert_eq!(leak(&mut leaker, fitting, path_bytes), fitting);
        // The same paths, on both cores.
        assert_eq!([&mut other, &mut neighbour].map(|client| leak(client, 100, path_bytes)), [100; 2]);
        let before_kib = anonymous_peak_kib(&server);
        let summary = format!("3 connections watching {fitting} paths\nTotal watches:{}\n", fitting + 200);
        assert_eq!(server.four_letter("wchs"), Some(summary));
        assert!(anonymous_peak_kib(&server) < before_kib + (24 << 10), "wchs copies the paths");
        assert!(server.four_letter("wchp").expect("a listing").contains("\nTruncated: "));
        beside_a_good_client(&server, |_| assert!(leak(&mut leaker, 3 * fitting, path_bytes) < 2 * fitting));
        server.await_log(&["Closing", &leaker.session.to_string(), SHORTAGE, "memoryLimit"]);
        await_that("the memory of the watches is back", || server.resident_kib() < 56 << 10);
        let path = format!("/{:0path_bytes$}", 7);
        other.create(&path, b"", 0).expect("writes go on");
        assert!(other.event().1 == path && neighbour.event().1 == path);
        assert!(anonymous_peak_kib(&server) < 128 << 10, "{} KiB", anonymous_peak_kib(&server));
        assert_eq!(metric(&server, DISCONNECTS), 1);
    }
}

/// Danger: a leak on one member makes the leader refuse everybody's writes.
#[test]
fn watch_leak_on_an_observer_stops_no_write() {
    let shape = Shape { observers: 1, lines: lines("memoryLimit=64m"), ..Shape::default() };
    let cluster = Cluster::start(&[Kind::Zkfast; 3], shape);
    let observer = cluster.server(2);
    assert_eq!(observer.mode().as_deref(), Some("observer"));
    let mut leaker = observer.client(TIMEOUT_MS);
    assert!(leak(&mut leaker, 10_000, 8000) < 6000);
    assert!(anonymous_peak_kib(observer) < 64 << 10, "{} KiB", anonymous_peak_kib(observer));
    let mut leaker = leaker.again(observer.address).expect("its session stays");
    check_watch_fires(
        &mut observer.client(TIMEOUT_MS),
        &mut cluster.server(cluster.leader()).client(TIMEOUT_MS),
    );
    leaker.create("/own", b"", 0).expect("its writes go on too");
}

/// Bytes in the send queues of the server's client sockets, closed ones included, as the kernel reports them.
fn unsent_bytes(server: &Server) -> usize {
    let port = format!(":{:04X}", server.address.port());
    let table = fs::read_to_string("/proc/net/tcp").expect("the kernel's sockets");
    let queue = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (unsent, _) = fields[4].split_once(':').filter(|_| fields[1].ends_with(&port))?;
        usize::from_str_radix(unsent, 16).ok()
    };
    table.lines().skip(1).filter_map(queue).sum()
}

/// Danger: clients that do not read fill the kernel's socket buffers, which a cgroup counts; or clients that read are closed.
#[test]
fn socket_buffers_of_clients_that_do_not_read_are_bounded() {
    let server = start(3, "memoryLimit=64m");
    let mut reader = server.client(TIMEOUT_MS);
    // Too short to wait for the memory of replies.
    reader.create("/value", &[7; 15_000], 0).expect("a node");
    let get = client::path_watch("/value", false);
    let mut deaf: Vec<Client> = (0..size(300, 2000)).map(|_| server.client(TIMEOUT_MS)).collect();
    beside_a_good_client(&server, |answers| {
        for client in &mut deaf {
            (0..40).for_each(|_| _ = client.submit(OpCode::GetData, &get));
            client.flush().expect("small requests fit into the sockets");
        }
        // At full size some are closed, which also ends the wait.
        deaf.iter().for_each(|client| _ = support::uninterrupted(|| client.stream().peek(&mut [0])));
        // Each round takes at least one turn, in which the server can fill the other sockets further.
        for _ in 0..20 {
            assert_eq!(codes(&mut reader, OpCode::GetData, std::iter::repeat_n(get.clone(), 100)), [0; 100]);
        }
        let unsent = unsent_bytes(&server);
        assert!((1..48 << 20).contains(&unsent), "{unsent} bytes");
        progress(answers, "clients that do not read");
    });
    reader.close();
}

/// Danger: a count of all znodes stops its core, which is evicted with all its clients.
#[test]
fn count_of_all_znodes_does_not_stop_other_clients() {
    let server = start(2, "memoryLimit=0");
    let (mut client, count) = (server.client(TIMEOUT_MS), size(40_000, 10_000_000));
    let create = |path: String| (OpCode::Create, client::create(&path, None, &[Acl::OPEN], 0));
    client.call(OpCode::Multi, &client::multi(&[create("/all".into())])).expect("a multi");
    for parent in 0..count / 1000 {
        let children = (1..1000).map(|child| format!("/all/{parent}/{child}"));
        let parts: Vec<_> = [format!("/all/{parent}")].into_iter().chain(children).map(create).collect();
        client.call(OpCode::Multi, &client::multi(&parts)).expect("a multi");
    }
    beside_a_good_client(&server, |answers| {
        for _ in 0..3 {
            let number =
                client.call(OpCode::GetAllChildrenNumber, &client::path_alone("/all")).expect("a count");
            assert_eq!(number, (count as u32).to_be_bytes());
            progress(answers, "a count");
        }
    });
    assert!(!server.log_text().contains("has not run"), "{}", server.log_text());
}

/// Danger: a client gets its rate once for each connection or core, other clients share its delay, or it loses its session.
#[test]
fn client_above_its_request_rate_is_delayed_and_keeps_its_session() {
    const RATE: usize = 100;
    let server = start(3, &format!("maxClientRequestsPerSecond={RATE}"));
    let [mut first, mut second] = [(); 2].map(|()| server.client_as("noisy:secret", 6000));
    let mut other = server.client_as("quiet:secret", TIMEOUT_MS);
    first.create("/lock", b"", 1).expect("an ephemeral");
    let (exists, begun) = (client::path_watch("/lock", false), Instant::now());
    // The backlog lasts longer than the sessions' timeout, and the ping waits after it.
    let asked = [&mut first, &mut second].map(|client| {
        let xids: Vec<i32> = (0..4 * RATE).map(|_| client.submit(OpCode::Exists, &exists)).collect();
        client.submit_as(Xid::PING, OpCode::Ping.to_i32(), &[]);
        client.flush().expect("an open connection");
        xids
    });
    assert_eq!(codes(&mut other, OpCode::Exists, std::iter::repeat_n(exists, RATE)), [0; RATE]);
    for (client, xids) in [&mut first, &mut second].into_iter().zip(asked) {
        xids.into_iter()
            .chain([Xid::PING.0])
            .for_each(|xid| _ = client.reply(xid).expect("it is delayed only"));
    }
    assert!(begun.elapsed() >= Duration::from_millis(6900), "{:?}", begun.elapsed());
    other.exists("/lock", false).expect("the session is alive");
    assert!(metric(&server, "zk_digest:noisy_client_requests_delayed") > 0);
    assert_eq!(metric(&server, "zk_digest:quiet_client_requests_delayed"), 0);
}

/// Danger: many connections of one client wait so long for their turns that each gives the server up.
#[test]
fn delay_is_shorter_than_the_session_timeout() {
    let server = start(2, "maxClientRequestsPerSecond=1");
    let mut clients: Vec<Client> = (0..60).map(|_| server.client(6000)).collect();
    let xids: Vec<i32> = (clients.iter_mut())
        .map(|client| {
            let xid = client.submit(OpCode::Exists, &client::path_watch("/", false));
            client.flush().expect("an open connection");
            xid
        })
        .collect();
    for (client, xid) in clients.iter_mut().zip(xids) {
        client.reply(xid).expect("it is delayed only");
    }
}

/// Danger: pipelined creates or a multi exceed the limit on ephemerals, or deletes and failed multis are counted wrongly.
#[test]
fn limit_on_ephemerals_is_exact() {
    let server = start(2, "maxSessionEphemerals=3");
    let (mut leaker, mut other) = (server.client_as("leaker:secret", TIMEOUT_MS), server.client(TIMEOUT_MS));
    let create = |path| (OpCode::Create, client::create(path, None, &[Acl::OPEN], 1));
    let delete = |path| (OpCode::Delete, client::path_version(path, -1));
    let too_many = leaker.submit(OpCode::Multi, &client::multi(&["/a", "/b", "/c", "/d"].map(create)));
    let requests = [
        create("/a"),
        create("/b"),
        create("/c"),
        create("/d"),
        create("/a"),
        delete("/a"),
        create("/d"),
        create("/e"),
    ];
    let xids = requests.map(|(op, body)| leaker.submit(op, &body));
    leaker.flush().expect("an open connection");
    let errors = client::multi_errors(&leaker.reply(too_many).expect("a multi"));
    assert_eq!(errors, Some(vec![0, 0, 0, QUOTA_EXCEEDED]));
    let codes = xids.map(|xid| leaker.reply(xid).err().unwrap_or(0));
    assert_eq!(codes, [0, 0, 0, QUOTA_EXCEEDED, -110, 0, 0, QUOTA_EXCEEDED]);
    leaker.create("/persistent", b"", 0).expect("only ephemerals count");
    other.create("/e", b"", 1).expect("each session has its own count");
    other.delete("/b", -1).expect("any client may delete an ephemeral");
    leaker.create("/f", b"", 1).expect("it has two");
    server.await_log(&["maxSessionEphemerals", &leaker.session.to_string(), "digest:leaker"]);
    assert!(metric(&server, "zk_digest:leaker_client_ephemerals_refused") > 0);
}

/// Connections that each request 10 private copies of `/large`, of 900 kB, and read nothing.
fn non_readers(server: &Server, count: usize) -> Vec<Client> {
    server.client(TIMEOUT_MS).create("/large", &vec![7; 900_000], 0).expect("a node");
    let batch = client::multi(&[(OpCode::GetData, client::path_watch("/large", false))]);
    let mut clients: Vec<Client> = (0..count).map(|_| server.client(TIMEOUT_MS)).collect();
    for client in &mut clients {
        (0..10).for_each(|_| _ = client.submit(OpCode::MultiRead, &batch));
        client.flush().expect("small requests fit into the sockets");
    }
    server.await_log(&[SHORTAGE]);
    clients
}

/// Danger: the metrics do not name a client that is closed for its unread replies.
#[test]
fn stalled_reader_counts_as_memory_disconnect() {
    let server = start(2, "memoryLimit=64m");
    let _stalled = non_readers(&server, 50);
    let mut writer = server.client(TIMEOUT_MS);
    await_that("a client is closed for the tree", || {
        // Shorter than the unread replies, so that the writer is not the largest holder.
        assert!((0..200).any(|_| writer.create("/fill-", &[7; 200_000], 2) == Err(QUOTA_EXCEEDED)));
        metric(&server, DISCONNECTS) > 0
    });
    server.await_log(&["Closing 127.0.0.1:", SHORTAGE]);
}

/// Danger: a client that reads waits until each client that does not read has been served and has timed out.
#[test]
fn reader_overtakes_clients_that_do_not_read() {
    let server = start(2, "memoryLimit=64m");
    let mut reader = server.client(9000);
    reader.create("/medium", &[7; 20_000], 0).expect("a node");
    let _stalled = non_readers(&server, 50);
    reader.ping();
    for path in ["/medium"; 50].into_iter().chain(["/large"; 2]) {
        reader.get(path, false).expect("a value");
    }
    let closed = server.log_text().matches("is among the largest").count();
    assert!(closed < 20, "the reads waited for {closed} stalled connections");
}

/// Creates znodes until the tree is full.
fn fill(client: &mut Client) {
    let value = vec![7; 900_000];
    let refusal = (0..200).find_map(|number| client.create(&format!("/fill{number}"), &value, 0).err());
    assert_eq!(refusal, Some(QUOTA_EXCEEDED));
}

/// Danger: `dump` copies all ephemerals and exceeds the memory limit, or omits some without a notice.
#[test]
#[ignore = "slow"]
fn dump_is_truncated_at_its_memory_budget() {
    let server = start(2, "memoryLimit=64m");
    let mut client = server.client(TIMEOUT_MS);
    let create = |number| client::create(&format!("/{number:04000}"), None, &[Acl::OPEN], 1);
    assert_eq!(codes(&mut client, OpCode::Create, (0..1500).map(create)), [0; 1500]);
    let dump = server.four_letter("dump").expect("a dump");
    assert!(dump.matches("\t/0").count() == 1500 && !dump.contains("Truncated"));
    fill(&mut client);
    let dump = server.four_letter("dump").expect("a dump");
    let omitted = 1500 - dump.matches("\t/0").count();
    assert!(dump.contains(&format!("\nTruncated: {omitted} ephemeral")), "{omitted} are omitted");
}

/// Danger: a growing tree takes the memory of connections, or no client can connect to delete znodes.
#[test]
#[ignore = "slow"]
fn tree_gives_way_to_many_connections() {
    const IDLE: usize = 5260;
    super::raise_own_file_limit();
    let server = start(3, "memoryLimit=64m\nforceSync=no");
    let mut oldest = server.client(TIMEOUT_MS);
    // There is memory for about 4,700 beside the tree's whole share of 20 MiB.
    let _idle: Vec<Client> = (0..IDLE).map(|_| server.client(TIMEOUT_MS)).collect();
    await_that("the tree's limit falls", || metric(&server, "zk_memory_tree_limit_bytes") < 19 << 20);
    while oldest.create("/fill", &[7; 3000], 2).is_ok() {}
    server.client(TIMEOUT_MS).delete("/fill0000000001", -1).expect("a new client can free memory");
    assert_eq!(metric(&server, "zk_connection_drop_count"), 0);
    assert!(anonymous_peak_kib(&server) < 64 << 10, "{} KiB", anonymous_peak_kib(&server));
}

/// Danger: a create counts as harmless because its znode exists, although a delete of that znode is in flight.
#[test]
fn full_tree_refuses_create_after_pipelined_delete() {
    let server = start(2, "memoryLimit=64m");
    let mut client = server.client(TIMEOUT_MS);
    let paths = ["/a", "/b", "/c", "/d"];
    paths.iter().for_each(|path| _ = client.create(path, b"", 0).expect("a node"));
    fill(&mut client);
    let name = "u".repeat(10_000) + ":hash";
    let acl = [Acl { id: Id::new("digest", &name), ..Acl::OPEN }];
    for path in paths {
        let delete = client.submit(OpCode::Delete, &client::path_version(path, -1));
        let create = client.submit(OpCode::Create, &client::create(path, None, &acl, 0));
        client.flush().expect("an open connection");
        assert_eq!([delete, create].map(|xid| client.reply(xid).err()), [None, Some(QUOTA_EXCEEDED)]);
    }
}

/// Danger: QUOTAEXCEEDED hides the errors that recipes rely on, or a multi that only seems to fail grows a full tree.
#[test]
fn full_tree_reports_existing_and_missing_znodes() {
    const NODE_EXISTS: i32 = -110;
    let cluster =
        Cluster::start(&[Kind::Zkfast; 3], Shape { lines: lines("memoryLimit=64m"), ..Shape::default() });
    let mut clients = [0, 1, 2].map(|index| cluster.server(index).client(TIMEOUT_MS));
    clients[0].create("/a", b"", 0).expect("a node");
    fill(&mut clients[0]);
    let create = |path, flags| (OpCode::Create, client::create(path, Some(b"longer"), &[Acl::OPEN], flags));
    let set = |path| (OpCode::SetData, client::set(path, Some(b"longer"), -1));
    for client in &mut clients {
        assert_eq!(client.create("/a", b"longer", 0).err(), Some(NODE_EXISTS));
        assert_eq!(client.set("/b", b"longer", -1).err(), Some(NO_NODE));
        for (parts, expected) in [
            ([create("/b", 0), create("/a", 0)], Ok(Some(vec![0, NODE_EXISTS]))),
            ([create("/b", 0), set("/c")], Ok(Some(vec![0, NO_NODE]))),
            ([create("/b", 0), set("/b")], Err(QUOTA_EXCEEDED)),
            ([create("/a/s", 2), set("/a/s0000000000")], Err(QUOTA_EXCEEDED)),
            ([(OpCode::Delete, client::path_version("/a", -1)), create("/a", 0)], Err(QUOTA_EXCEEDED)),
        ] {
            let reply = client.call(OpCode::Multi, &client::multi(&parts));
            assert_eq!(reply.map(|body| client::multi_errors(&body)), expected);
        }
    }
}
