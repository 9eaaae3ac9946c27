//! Slow requests are told of, and with the reason.

use super::LINES;
use std::{thread, time::Duration};
use support::{
    Kind, Server, Settings, await_that, client,
    cluster::{Cluster, Shape},
};
use zkfast_wire::{Acl, OpCode};

/// Danger: an operator is sent to look at the disk, and it was the network.
#[test]
fn slow_request_log_names_the_slow_stage() {
    let lines = LINES.iter().chain(&["request.warningthresholdms=200"]).map(|line| (*line).to_owned());
    let cluster = Cluster::start(&[Kind::Zkfast; 3], Shape { lines: lines.collect(), ..Shape::default() });
    let leader = cluster.leader();
    let followers: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    let mut client = cluster.server(leader).client(10_000);
    followers.iter().for_each(|index| cluster.server(*index).freeze(true));
    let xid = client.submit(OpCode::Create, &client::create("/slow", Some(b""), &[Acl::OPEN], 0));
    client.flush().expect("a request");
    // It sleeps, for this is how long the others are gone.
    thread::sleep(Duration::from_millis(400));
    followers.iter().for_each(|index| cluster.server(*index).freeze(false));
    client.reply(xid).expect("a node");
    let server = cluster.server(leader);
    server.await_log(&["slow request: Create of \"/slow\" by 127.0.0.1:", " ms: queue "]);
    let log = server.log_text();
    let line = log.lines().find(|line| line.contains("slow request")).expect("awaited");
    let spans = line.rsplit_once(" ms: ").expect("spans").1;
    let span = |name: &str| -> u64 {
        let mut words = spans.split([' ', ',']).skip_while(|word| *word != name);
        words.nth(1).and_then(|number| number.parse().ok()).unwrap_or_else(|| panic!("{name}: {line}"))
    };
    assert!(span("quorum") >= 150, "{line}");
    assert!(
        ["queue", "prepare", "disk", "apply", "reply"].map(span).iter().sum::<u64>() < span("quorum"),
        "{line}"
    );
    assert_eq!(server.monitor("zk_request_threshold_exceed_count").as_deref(), Some("1"));
}

/// Danger: an operator looks for the cause in the server, and it was a client that did not read.
#[test]
fn slow_request_log_and_metrics_name_the_reason_for_a_wait() {
    let server = Server::fresh(Kind::Zkfast, &Settings::with(&["request.warningthresholdms=200"]));
    let mut client = server.client(30_000);
    client.create("/large", &vec![7; 900_000], 0).expect("a node");
    let get = client::path_watch("/large", false);
    let gets = [(); 100].map(|()| client.submit(OpCode::GetData, &get));
    client.flush().expect("small requests fit into the sockets");
    let waits = |reason: &str| server.monitor(&format!("zk_{reason}_client_waits")).expect("a metric");
    await_that("the connection waits", || waits("unread_replies") != "0");
    // The sleep makes the gets slow. It also outlasts the limit of one such log line per second.
    thread::sleep(Duration::from_millis(1100));
    gets.into_iter().for_each(|xid| drop(client.reply(xid).expect("a get")));
    server.await_log(&[
        "slow request: GetData of \"/large\"",
        "it waited for its client to read earlier replies",
    ]);
    assert_eq!(waits("rate_limit"), "0");
}
