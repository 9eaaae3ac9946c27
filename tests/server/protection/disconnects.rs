//! The metric `client_disconnects`, and its table in the manual.

use socket2::{Domain, Socket, Type};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{Read, Write},
    net::SocketAddr,
};
use support::{Client, Handshake, Kind, Server, Settings, await_that, client};

/// The values of a metric by key.
fn by_key(server: &Server, metric: &str) -> BTreeMap<String, u64> {
    let (report, infix) = (server.four_letter("mntr").expect("a report"), format!("_{metric}\t"));
    let rows = report.lines().filter_map(|line| line.strip_prefix("zk_")?.split_once(&infix));
    rows.map(|(key, count)| (key.to_owned(), count.parse().expect("a count"))).collect()
}

/// Sends `bytes` over a new connection, and waits until the server closes it.
fn send(server: &Server, bytes: &[u8]) {
    let mut stream = client::dial(server.address);
    stream.write_all(bytes).expect("it is sent");
    let _ = stream.read_to_end(&mut Vec::new());
}

/// Danger: a close is not counted, is counted twice, or is counted under another reason.
#[test]
fn each_close_counts_once_under_its_reason() {
    let server = Server::fresh(Kind::Zkfast, &Settings::default());
    let counts = || {
        let mut counts = by_key(&server, "client_disconnects");
        // Each reading of the metric is such a connection.
        assert!(counts.remove("command_answered").is_some());
        counts
    };
    let mut expected = counts();
    let mut assert_counted = |reason: &str| {
        *expected.get_mut(reason).expect("a key") += 1;
        await_that(reason, || counts()[reason] >= expected[reason]);
        assert_eq!(counts(), expected, "after {reason}");
    };

    let first = server.client(10_000);
    let (second, ticket) = (first.again(server.address).expect("the session"), first.ticket());
    assert_counted("session_moved");
    second.close();
    assert_counted("close_session");
    assert!(Client::handshake(server.address, &ticket).is_err());
    assert_counted("unknown_session");
    drop(server.client(10_000));
    assert_counted("client_closed");
    assert_eq!(server.client(10_000).auth("unknown", b""), super::AUTH_FAILED);
    assert_counted("auth_failed");
    send(&server, b"GET / HTTP/1.1\r\n\r\n");
    assert_counted("http");
    send(&server, b"what");
    assert_counted("unknown_protocol");
    let mut oversized = server.client(10_000);
    assert!(oversized.try_create(&"/a".repeat(1 << 20)).is_none());
    assert_counted("oversized");
    let negative = server.client(10_000);
    negative.stream().write_all(&(-5_i32).to_be_bytes()).expect("it is sent");
    assert_counted("malformed");

    let metric = |name: &str| server.monitor(&format!("zk_{name}")).expect("a metric");
    let groups =
        ["connection_drop_count", "unsuccessful_handshake", "auth_failed_count", "connection_rejected"];
    assert_eq!(groups.map(metric), ["6", "2", "1", "0"]);
}

/// Danger: the accept thread has counters of its own, and the metric omits them.
#[test]
fn refused_connections_are_counted() {
    let server = Server::fresh(Kind::Zkfast, &Settings::with(&["maxClientCnxns=2"]));
    let (mut held, mut refusals) = (Vec::new(), 0);
    while held.len() < 2 || refusals == 0 {
        match Client::handshake(server.address, &Handshake::new(10_000)) {
            Ok(client) => held.push(client),
            Err(_) => refusals += 1,
        }
    }
    server.await_log(&["Refusing 127.0.0.1:", "the limit is maxClientCnxns"]);
    held.into_iter().for_each(Client::close);
    let mut report = String::new();
    await_that("a place is free", || {
        report = server.four_letter("mntr").unwrap_or_default();
        refusals += usize::from(report.is_empty());
        !report.is_empty()
    });
    for name in ["host_limit_client_disconnects", "connection_rejected"] {
        assert!(report.contains(&format!("zk_{name}\t{refusals}\n")), "{refusals} of {name}: {report}");
    }
}

/// Danger: one function logs all closes, and the logger sums up a flood together with other reasons.
#[test]
fn each_reason_has_its_own_summary_in_the_log() {
    let server = Server::fresh(Kind::Zkfast, &Settings::default());
    for _ in 0..51 {
        send(&server, b"GET / HTTP/1.1\r\n\r\n");
        send(&server, b"what");
    }
    server.await_log(&["Omitted 1 similar line", "sent HTTP"]);
    server.await_log(&["Omitted 1 similar line", "neither a ZooKeeper client"]);
}

/// Danger: an operator finds a key in a metric, and no advice for it.
#[test]
fn manual_explains_every_reason() {
    let server = Server::fresh(Kind::Zkfast, &Settings::default());
    let page = fs::read_to_string(support::repository().join("docs/reference/metrics.md")).expect("the page");
    for (metric, heading) in
        [("client_waits", "Why requests wait"), ("client_disconnects", "Why clients are disconnected")]
    {
        let section = page.split("\n## ").find(|section| section.starts_with(heading)).expect("the section");
        let cells = section.lines().filter_map(|line| Some(line.strip_prefix("| ")?.split_once(" | ")?.0));
        let listed: BTreeSet<_> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
        assert_eq!(listed, by_key(&server, metric).keys().map(String::as_str).collect(), "{heading}");
    }
}

/// Danger: the log lines about one limit suppress the first line about another.
#[test]
fn each_limit_that_refuses_a_connection_is_logged() {
    let server = Server::fresh(Kind::Zkfast, &Settings::with(&["maxClientCnxns=1", "maxCnxns=2"]));
    let connect_from = |host: u8| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        socket.bind(&SocketAddr::from(([127, 0, 0, host], 0)).into()).expect("a loopback address");
        // A refused connection may be reset before this call returns.
        let _ = socket.connect(&server.address.into());
        socket
    };
    let _sockets = [2, 2, 3, 4].map(connect_from);
    server.await_log(&["Refusing", "the limit is maxCnxns"]);
}
