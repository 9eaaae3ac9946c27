//! What the server does by itself: containers and TTL nodes go, quotas are counted and enforced, as Apache does it.

mod copies;
mod deleted_files;
mod disk_use;
mod lost_data;
mod lost_log;
mod memory_use;

use crate::busy_machine::{LONG_SESSION_MS, long_sessions};
use support::{Client, Kind, Server, Settings, client, script};
use zkfast_wire::{Acl, OpCode};

const CONTAINER: i32 = 4;
const TTL: i32 = 5;
const NO_NODE: i32 = -101;
const QUOTA_EXCEEDED: i32 = -125;

fn settings(lines: &[&str]) -> Settings {
    long_sessions(Settings {
        tick_ms: 100,
        java_flags: vec!["-Dznode.container.checkIntervalMs=100".to_owned()],
        ..Settings::with(lines)
    })
}

/// Waits for the event of a node's deletion.
fn until_deleted(client: &mut Client, path: &str) {
    const DELETED: i32 = 2;
    if client.exists(path, true).is_ok() {
        assert_eq!(client.event(), (DELETED, path.to_owned()));
    }
}

/// T17, T21-T23: Danger: parents that recipes leave behind pile up for ever, or one goes that is still in use.
#[test]
fn containers_and_ttl_nodes_are_deleted_when_due() {
    let home = support::directory();
    let server = Server::start(Kind::under_test(), home.path(), &settings(&["extendedTypesEnabled=true"]));
    let mut client = server.client(LONG_SESSION_MS);
    for name in ["/used", "/busy", "/new"] {
        let container = client::create(name, Some(b""), &[Acl::OPEN], CONTAINER);
        client.call(OpCode::CreateContainer, &container).expect("createContainer");
    }
    client.create("/busy/child", b"", 0).expect("create");
    client.create("/used/child", b"", 0).expect("create");
    client.delete("/used/child", -1).expect("delete");
    let ttl = |name, ttl_ms: i64| {
        [client::create(name, Some(b""), &[Acl::OPEN], TTL), ttl_ms.to_be_bytes().into()].concat()
    };
    // In one transaction, so that the parent cannot expire before it has its child.
    let child = client::create("/parent/child", Some(b""), &[Acl::OPEN], 0);
    let family = client::multi(&[(OpCode::CreateTtl, ttl("/parent", 200)), (OpCode::Create, child)]);
    assert_eq!(client::multi_errors(&client.call(OpCode::Multi, &family).expect("a multi")), None);
    for (name, ttl_ms) in [("/short", 200), ("/long", 600_000)] {
        client.call(OpCode::CreateTtl, &ttl(name, ttl_ms)).expect("createTTL");
    }
    // The default interval of 60 s would exceed the deadline for these events.
    until_deleted(&mut client, "/used");
    until_deleted(&mut client, "/short");
    for name in ["/busy", "/new", "/parent", "/long"] {
        assert!(client.exists(name, false).is_ok(), "{name} is in use");
    }
    client.delete("/parent/child", -1).expect("delete");
    client.delete("/busy/child", -1).expect("delete");
    until_deleted(&mut client, "/parent");
    until_deleted(&mut client, "/busy");
    // The deletions are in the log: the next server finds them done.
    server.kill();
    let server = Server::start(Kind::under_test(), home.path(), &settings(&["extendedTypesEnabled=true"]));
    let mut client = server.client(LONG_SESSION_MS);
    for name in ["/used", "/short", "/parent", "/busy"] {
        assert_eq!(client.exists(name, false).map(|_| ()), Err(NO_NODE), "{name}");
    }
    assert!(client.exists("/new", false).is_ok() && client.exists("/long", false).is_ok());
}

/// T21: a container that never had a child goes only where the operator says so.
#[test]
fn unused_container_is_deleted_only_when_configured() {
    let mut settings = settings(&[]);
    settings.java_flags.push("-Dznode.container.maxNeverUsedIntervalMs=200".to_owned());
    let server = Server::fresh(Kind::under_test(), &settings);
    let mut client = server.client(LONG_SESSION_MS);
    let container = client::create("/new", Some(b""), &[Acl::OPEN], CONTAINER);
    client.call(OpCode::CreateContainer, &container).expect("createContainer");
    until_deleted(&mut client, "/new");
}

/// What zkCli prints of a quota, without its log and prompts.
fn shell(server: &Server, commands: &[&str]) -> Vec<String> {
    let mut input = commands.join("\n");
    input.push_str("\nquit\n");
    let mut words = script::java_words(&["org.apache.zookeeper.ZooKeeperMain", "-server"]);
    words.push(server.address.to_string());
    let text = script::run_with_input(&mut script::command(&words), &input).text();
    let is_told = |line: &&str| {
        ["Output ", "absolute path is", "count=", "quota for ", "Quota", "Exception"]
            .iter()
            .any(|start| line.contains(start))
            && !line.contains("[main")
            // Of its connection, which the server may close before the shell does.
            && !["EndOfStreamException", "java.io.", "java.net.", "java.nio."].iter().any(|of| line.contains(of))
    };
    text.lines().filter(is_told).map(str::to_owned).collect()
}

/// T39-T43 as the shell of Apache ZooKeeper shows them.
#[test]
#[ignore = "needs java"]
fn the_shells_quotas_are_counted_and_enforced() {
    let story = |kind: Kind| {
        let server = Server::fresh(kind, &settings(&["enforceQuota=true"]));
        let mut client = server.client(LONG_SESSION_MS);
        client.create("/a", b"12345", 0).expect("create");
        client.create("/a/b", b"123", 0).expect("create");
        let mut told = shell(
            &server,
            &[
                "setquota -N 4 /a",
                "setquota -B 100 /a",
                "listquota /a",
                "setquota -n 3 /a/b",
                "listquota /none",
            ],
        );
        client.create("/a/c", b"1", 1).expect("create");
        client.create("/a/d", b"1", 0).expect("create");
        told.push(format!("{:?}", client.create("/a/e", b"", 0).map(|_| ())));
        assert_eq!(client.create("/a/e", b"", 0).map(|_| ()), Err(QUOTA_EXCEEDED));
        told.push(format!("{:?}", client.set("/a/b", &[0; 96], -1).map(|_| ())));
        client.set("/a/b", &[0; 93], -1).expect("within the limit");
        client.delete("/a/d", -1).expect("delete");
        let stats = client.get("/zookeeper/quota/a/zookeeper_stats", false).expect("stats");
        told.push(format!("{:?} {}", stats.0.map(|text| script::text(&text)), stats.1.version));
        told.extend(shell(
            &server,
            &["listquota /a", "delquota -N /a", "listquota /a", "delquota /a", "listquota /a"],
        ));
        client.create("/a/e", b"", 0).expect("no limit any more");
        told
    };
    let told = story(Kind::under_test());
    assert!(told.iter().any(|line| line.contains("Err(-125)")), "{told:#?}");
    assert_eq!(told, story(Kind::Apache));
}
