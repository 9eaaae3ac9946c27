//! The operator's means against a noisy client: `zkfast sessions`, the console's button, `shed_connections`, and the count of
//! quota errors.

use super::{LINES, ask, browser::Browser, fresh, get, start};
use serde_json::{Value, json};
use std::{
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Instant,
};
use support::{
    Client, DEADLINE, Kind, Ran, Refusal, Server, await_that, client,
    cluster::{Cluster, Shape},
    http, script,
};
use zkfast_wire::OpCode;

pub(super) const SUPER_DIGEST: &str =
    "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=";
const AS_SUPER: &str = "digest super:test";
/// Stands for the server's local login.
const LOCAL: &str = "local";
const EPHEMERAL: i32 = 1;
const NO_NODE: i32 = -101;
const TIMEOUT_MS: i32 = 120_000;

/// The exit code, standard output and standard error of `zkfast sessions`.
fn sessions(server: SocketAddr, login: &str, words: &str) -> Ran {
    let mut command = Command::new(support::program());
    command.arg("sessions").args(words.split(' ')).args(["--server", &server.to_string()]);
    Ran::of(command.env("ZKFAST_DIGEST", login), "")
}

fn listed(server: SocketAddr, options: &str, expected_code: i32) -> Value {
    sessions(server, "", &format!("list --json {options}")).expect(expected_code, &[]).json()
}

fn request(address: SocketAddr, line: &str, proof: &str, body: &str) -> (u16, Value) {
    let (method, command) = line.split_once(' ').expect("a method");
    let proof = match proof {
        "" => String::new(),
        LOCAL => http::local_login(address),
        _ => format!("Authorization: {proof}\r\n"),
    };
    let head = format!("Host: test\r\nConnection: close\r\n{proof}Content-Length: {}", body.len());
    let (status, _, reply) =
        ask(address, &format!("{method} /commands/{command} HTTP/1.1\r\n{head}\r\n\r\n{body}"));
    (status, serde_json::from_str(&reply).unwrap_or_else(|_| panic!("no JSON: {reply}")))
}

fn ensemble(kinds: &[Kind], more: &[&str]) -> Cluster {
    let lines = LINES
        .iter()
        .chain(more)
        .chain(&["maxSessionTimeout=120000"])
        .map(|line| (*line).to_owned())
        .collect();
    Cluster::start(
        kinds,
        Shape { lines, lists_client_ports: true, sync_limit_ticks: Some(100), ..Shape::default() },
    )
}

fn lock_holder(server: &Server, path: &str) -> Client {
    let mut client = server.client(TIMEOUT_MS);
    client.create(path, b"", EPHEMERAL).expect("a lock");
    client
}

/// Closes a session through `asked`, and checks that its lock, its connection and the session itself are gone.
fn close_and_check(cluster: &Cluster, asked: usize, owner: usize) {
    let mut victim = lock_holder(cluster.server(owner), "/lock");
    let mut waiter = cluster.server(owner).client(TIMEOUT_MS);
    waiter.exists("/lock", true).expect("the lock");
    let Ran { code, out, err: errors } =
        sessions(cluster.address(asked), "", &format!("close {}", victim.session));
    assert_eq!((code, out), (0, format!("Closed session {}.\n", victim.session)), "{errors}");
    assert_eq!(waiter.event().1, "/lock");
    assert_eq!(waiter.exists("/lock", false).err(), Some(NO_NODE));
    assert!(victim.next().is_none(), "its connection is closed");
    assert!(matches!(victim.again(cluster.address(owner)), Err(Refusal::Expired)));
    waiter.close();
}

fn await_audit_line(home: &Path, fields: &str) {
    await_that(fields, || {
        std::fs::read_to_string(home.join("audit.log")).is_ok_and(|log| log.contains(fields))
    });
}

fn audit_lines(home: &Path) -> String {
    format!("audit.enable=true\nauditlog.file={}", home.join("audit.log").display())
}

/// Danger: the list has only the asked member's clients, puts the wrong one first, or shows a password's hash.
#[test]
fn one_member_s_address_lists_and_closes_the_sessions_of_all() {
    let cluster = ensemble(&[Kind::Zkfast; 3], &[]);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let other = 3 - leader - follower;
    let mut watcher = cluster.server(other).client_as("ann\x1b[2J:secret", TIMEOUT_MS);
    (0..5).for_each(|index| _ = watcher.exists(&format!("/none{index}"), true));
    let mut gone = lock_holder(cluster.server(follower), "/a");
    gone.create("/b", b"", EPHEMERAL).expect("another lock");
    let gone_id = gone.session.to_string();
    drop(gone);
    let mut busy = lock_holder(cluster.server(leader), "/c");
    let (busy_id, is_over) = (busy.session.to_string(), AtomicBool::new(false));
    let by_rate = std::thread::scope(|scope| {
        scope.spawn(|| {
            (0..1_000_000).take_while(|_| !is_over.load(Relaxed)).for_each(|_| _ = busy.exists("/", false))
        });
        let by_rate = sessions(cluster.address(follower), "", "list");
        is_over.store(true, Relaxed);
        by_rate
    });
    let rows: Vec<Vec<&str>> = by_rate.out.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!((by_rate.code, rows.len(), rows[1][0]), (0, 4, &*busy_id), "{by_rate:?}");
    assert!(rows[1][3].parse::<u64>().expect("a rate") > 0 && !by_rate.out.contains('\x1b'), "{by_rate:?}");
    assert_eq!(rows[3], [&*gone_id, "-", "-", "-", "-", "-", "2", "-"]);

    let by_watches = listed(cluster.address(follower), "--sort watches --limit 1", 0);
    let row = json!({
        "session": watcher.session.to_string(),
        "server": other + 1,
        "address": watcher.stream().local_addr().expect("an address").to_string(),
        "identities": ["digest:ann\x1b[2J"],
        "requests_per_second": 0,
        "bytes_per_second": 0,
        "watches": 5,
        "ephemerals": 0,
        "timeout_ms": TIMEOUT_MS,
    });
    assert_eq!(by_watches, json!({ "sessions": [row], "is_cut": true, "missing_servers": [] }));

    let Ran { code, out, .. } =
        sessions(cluster.address(other), "", &format!("close --json {gone_id} {gone_id}"));
    let closed: Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!((code, &closed["closed"]), (1, &json!([gone_id])), "{out}");
    assert!(
        closed["failed"][0]["errors"][0].as_str().is_some_and(|text| text.contains("there is no session"))
    );
    assert_eq!(watcher.exists("/a", false).err(), Some(NO_NODE));
    for (asked, owner) in [(follower, other), (follower, leader), (follower, follower), (leader, follower)] {
        close_and_check(&cluster, asked, owner);
    }
}

/// Danger: closing relies on a packet that only zkfast's leader knows, or an Apache member makes the list fail.
#[test]
#[ignore = "needs java"]
fn sessions_are_listed_and_closed_under_an_apache_leader() {
    let mut cluster = ensemble(&[Kind::Zkfast, Kind::Zkfast, Kind::Apache], &[]);
    for _ in 0..20 {
        let leader = cluster.leader();
        if leader == 2 {
            break;
        }
        cluster.stop(leader);
        cluster.leader();
        cluster.join(leader);
    }
    assert_eq!(cluster.leader(), 2);
    let holder = lock_holder(cluster.server(2), "/held");
    let list = listed(cluster.address(0), "--sort ephemerals", 3);
    let first = &list["sessions"][0];
    assert_eq!((&first["session"], &first["ephemerals"]), (&json!(holder.session.to_string()), &json!(1)));
    assert_eq!(list["missing_servers"], json!([3]));
    for (asked, owner) in [(0, 2), (0, 1), (2, 0)] {
        close_and_check(&cluster, asked, owner);
    }
}

/// Danger: a client that reconnects at once takes its session back before each close.
#[test]
fn session_of_a_client_that_reconnects_at_once_is_closed() {
    let cluster = ensemble(&[Kind::Zkfast; 3], &[]);
    for member in [cluster.leader(), cluster.follower()] {
        let mut victim = lock_holder(cluster.server(member), "/lock");
        let (ticket, address, is_over) = (victim.ticket(), cluster.address(member), AtomicBool::new(false));
        std::thread::scope(|scope| {
            let noisy = scope.spawn(|| {
                let deadline = Instant::now() + DEADLINE;
                while Instant::now() < deadline && !is_over.load(Relaxed) {
                    if victim.try_create("/lock").is_none() {
                        match Client::handshake(address, &ticket) {
                            Ok(again) => victim = again,
                            Err(Refusal::Expired) => return,
                            Err(Refusal::Closed) => {}
                        }
                    }
                }
            });
            let Ran { code, err: errors, .. } = sessions(address, "", &format!("close {}", ticket.session));
            is_over.store(true, Relaxed);
            assert_eq!(code, 0, "{errors}");
            noisy.join().expect("the client");
        });
        assert!(matches!(Client::handshake(address, &ticket), Err(Refusal::Expired)));
    }
}

/// Danger: a session that only one member has is reported as unknown.
#[test]
fn local_session_is_closed_through_another_member() {
    let cluster = ensemble(&[Kind::Zkfast; 3], &["localSessionsEnabled=true"]);
    let mut local = cluster.server(cluster.follower()).client(TIMEOUT_MS);
    sessions(cluster.address(cluster.leader()), "", &format!("close {}", local.session)).ok();
    assert!(local.next().is_none());
    assert!(matches!(local.again(cluster.address(cluster.follower())), Err(Refusal::Expired)));
}

/// Danger: a stranger acts, an act leaves no trace, or the server's own guards keep the operator out.
#[test]
fn acting_needs_an_administrator_and_is_audited() {
    let home = support::directory();
    let guards =
        "maxCnxns=1\nenforce.auth.enabled=true\nenforce.auth.schemes=digest\nmaxSessionTimeout=120000";
    let (server, address) = start(home.path(), &[SUPER_DIGEST, guards, &audit_lines(home.path())]);
    let mut victim = None;
    await_that("the only connection is free", || {
        victim =
            Client::handshake_if_up(server.address, &client::Handshake::new(TIMEOUT_MS)).and_then(Result::ok);
        victim.is_some()
    });
    let mut victim = victim.expect("awaited");
    assert_eq!(victim.auth("digest", b"ann:secret"), 0);
    let (id, all) = (victim.session, r#"{"percentage":100}"#);
    for line in ["GET sessions", &format!("POST close_session?session={id}"), "POST shed_connections"] {
        assert_eq!(request(address, line, "", all).0, 401, "{line}");
        assert_eq!(request(address, line, "digest eve:guess", all).0, 403, "{line}");
    }
    for (line, status) in [
        (&*format!("GET close_session?session={id}"), 405),
        ("POST close_session", 400),
        ("POST close_session?session=0", 400),
        ("POST close_session?session=0x7", 404),
        ("GET sessions?sort=size", 400),
        ("GET sessions?sort=opened", 400),
        ("GET sessions?addresses=session", 400),
        ("GET sessions?limit=10001", 400),
    ] {
        assert_eq!(request(address, line, AS_SUPER, "").0, status, "{line}");
    }
    sessions(address, "super:test", "close nonsense").fails(2, "write a session id such as");
    sessions(address, "", "list --sort opened").fails(2, "--by-address");
    victim.ping();
    assert_eq!(request(address, &format!("POST close_session?session={id}"), AS_SUPER, "").0, 200);
    assert!(victim.next().is_none());
    for (user, result) in [("eve", "failure"), ("super", "success")] {
        let fields =
            format!("session={id}\tuser={user}\tip=127.0.0.1\toperation=close_session\tresult={result}\n");
        await_audit_line(home.path(), &fields);
    }
    await_audit_line(home.path(), "user=eve\tip=127.0.0.1\toperation=shed_connections\tresult=failure\n");
}

/// A session from the address 127.0.0.`host`.
fn client_from(host: u8, server: SocketAddr) -> Client {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).expect("a socket");
    socket.bind(&SocketAddr::from((Ipv4Addr::new(127, 0, 0, host), 0)).into()).expect("a source address");
    socket.connect(&server.into()).expect("a connection");
    let mut client = Client::over(socket.into());
    client.timeout(DEADLINE);
    client.submit_raw(&client::Handshake::new(TIMEOUT_MS).frame());
    client.flush().expect("a handshake");
    client.finish_handshake().expect("a session")
}

/// Calls `look` with the session of 127.0.0.3, which reads a large value. Meanwhile 127.0.0.2 sends many
/// small requests, 127.0.0.4 opens a session for each request, and 127.0.0.5 is idle after much traffic.
fn with_noisy_clients(servers: [SocketAddr; 2], look: impl FnOnce(&str)) {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Relaxed);
        }
    }
    let mut idle = client_from(5, servers[0]);
    idle.create("/large", &vec![0; 500_000], 0).expect("a node");
    let (mut chatty, mut heavy) = (client_from(2, servers[0]), client_from(3, servers[0]));
    let (heavy_id, is_over) = (heavy.session.to_string(), AtomicBool::new(false));
    let rounds = || (0_usize..).take_while(|_| !is_over.load(Relaxed));
    let small = (OpCode::Exists, client::path_watch("/", false));
    std::thread::scope(|scope| {
        let _stop = Stop(&is_over);
        scope.spawn(|| rounds().for_each(|_| chatty.call_all(vec![small.clone(); 50])));
        scope.spawn(|| rounds().for_each(|_| drop(heavy.get("/large", false).expect("the value"))));
        scope.spawn(|| rounds().for_each(|round| client_from(4, servers[round % 2]).close()));
        look(&heavy_id);
    });
}

/// Danger: a client with few large replies, or with many short sessions, is not first in any list.
#[test]
fn noisy_clients_are_first_by_bytes_and_by_address() {
    let cluster = ensemble(&[Kind::Zkfast; 3], &["forceSync=no"]);
    with_noisy_clients([cluster.address(0), cluster.address(1)], |heavy| {
        support::await_ok("each client is first in its column", || {
            let list = |options| listed(cluster.address(2), options, 0);
            let first = |options| list(options)["addresses"][0]["address"].take();
            let addresses =
                ["--by-address --sort rate", "--by-address --sort bytes", "--by-address --limit 1"]
                    .map(first);
            let found = json!([list("--sort bytes --limit 1")["sessions"][0]["session"], addresses]);
            if found == json!([heavy, ["127.0.0.2", "127.0.0.3", "127.0.0.4"]]) { Ok(()) } else { Err(found) }
        });
        let out = sessions(cluster.address(2), "", "list --by-address --filter 127.0.0.5").ok();
        let words =
            "ADDRESS CONNECTIONS OPENED/S REQUESTS/S BYTES/S WATCHES EPHEMERALS 127.0.0.5 1 0 0 0 0 0";
        assert_eq!(Vec::from_iter(out.split_whitespace()).join(" "), words);
    });
}

/// Danger: an ended connection counts with no bytes or with those of its whole life, or a resumed session
/// counts as new.
#[test]
fn ended_connections_count_with_their_load_during_the_listing() {
    const VALUE_BYTES: u64 = 100_000;
    let (server, address) = fresh(&["maxSessionTimeout=120000", "maxClientCnxns=0"]);
    let mut holder = server.client(TIMEOUT_MS);
    holder.create("/large", &vec![0; VALUE_BYTES as usize], 0).expect("a node");
    let read = |mut client: Client| (client.get("/large", false).expect("the value"), client).1;
    let mut old = Vec::from_iter((0..300).map(|_| read(client_from(2, server.address))));
    let rows = std::thread::scope(|scope| {
        let listing = scope.spawn(|| request(address, "GET sessions?addresses=address", LOCAL, "").1);
        // Each step waits for the server, so the old connections end throughout the listing.
        while !listing.is_finished() {
            drop(old.pop());
            read(client_from(3, server.address)).close();
            holder = holder.again(server.address).expect("the session");
        }
        listing.join().expect("a listing")["addresses"].take()
    });
    let value = |host: u8, name: &str| {
        let mut rows = rows.as_array().expect("rows").iter();
        rows.find(|row| row["address"] == format!("127.0.0.{host}"))
            .map_or(0, |row| row[name].as_u64().expect(name))
    };
    assert_eq!(
        [value(1, "opened_per_second"), value(2, "opened_per_second"), value(2, "bytes_per_second")],
        [0; 3]
    );
    let (opened, values) = (value(3, "opened_per_second"), value(3, "bytes_per_second") / VALUE_BYTES);
    assert!(opened > 0 && opened.abs_diff(values) <= 2 + opened / 100, "{rows}");
}

/// Danger: the page ranks otherwise than the command, or its lists stand still.
#[test]
#[ignore = "needs chromium"]
fn console_ranks_noisy_clients_and_follows_them() {
    let (server, address) = fresh(&["maxSessionTimeout=120000", "forceSync=no"]);
    let mut browser = Browser::open_as_administrator(address, "#/clients");
    browser.see("Refreshes every few seconds");
    with_noisy_clients([server.address; 2], |heavy| {
        browser.until("addresses.innerText.startsWith('127.0.0.4')");
        browser.choose("addresses-sort", "bytes");
        browser.choose("sessions-sort", "bytes");
        browser.until(&format!(
            "addresses.innerText.startsWith('127.0.0.3') && sessions.innerText.startsWith('{heavy}')"
        ));
        browser.look("noisy");
    });
    browser.until("addresses.rows.length == 0 && connections.rows.length == 0");
}

/// Danger: the sessions after the first piece of the scan are missing.
#[test]
fn listing_covers_more_sessions_than_one_piece() {
    const COUNT: usize = 1100;
    let lines = ["maxClientCnxns=0", "maxSessionTimeout=120000", "forceSync=no"];
    let (server, address) = fresh(&lines);
    (1..COUNT).for_each(|_| drop(server.client(TIMEOUT_MS)));
    let last = lock_holder(&server, "/last").session;
    let (_, list) = request(address, "GET sessions?sort=ephemerals&limit=10000", LOCAL, "");
    assert_eq!((list["sessions"].as_array().map(Vec::len), &list["is_cut"]), (Some(COUNT), &json!(false)));
    assert_eq!(list["sessions"][0]["session"], last.to_string());
    for filter in [last.to_string(), last.0.to_string()] {
        let list = listed(address, &format!("--sort session --limit 1 --filter {filter}"), 0);
        assert_eq!(
            (&list["sessions"][0]["session"], &list["is_cut"]),
            (&json!(last.to_string()), &json!(false))
        );
    }
}

/// Danger: shedding ends sessions, reports another number than it closed, or differs from Apache's fields.
#[test]
fn shedding_closes_a_share_of_the_connections_and_keeps_their_sessions() {
    let home = support::directory();
    let lines = ["maxClientCnxns=0", "maxSessionTimeout=120000", &audit_lines(home.path())];
    let (server, address) = start(home.path(), &lines);
    let holder = lock_holder(&server, "/lock");
    let ticket = holder.ticket();
    let mut clients: Vec<Client> = (1..60).map(|_| server.client(TIMEOUT_MS)).chain([holder]).collect();
    for (percentage, expected) in [(0, 60..=60), (50, 5..=55), (100, 0..=0)] {
        let (status, reply) = request(
            address,
            "POST shed_connections",
            LOCAL,
            &json!({ "percentage": percentage }).to_string(),
        );
        let before = clients.len();
        clients.retain_mut(|client| client.try_create("/lock").is_some());
        let fields = json!({
            "command": "shed_connections",
            "error": null,
            "connections_shed": before - clients.len(),
            "percentage_requested": percentage,
        });
        assert_eq!((status, reply), (200, fields));
        assert!(expected.contains(&clients.len()), "{} are left after {percentage} %", clients.len());
    }
    Client::handshake(server.address, &ticket)
        .expect("the session")
        .exists("/lock", false)
        .expect("its lock");
    let (status, reply) = request(address, "POST shed", LOCAL, r#"{"percentage":101}"#);
    assert_eq!((status, &reply["error"]), (400, &json!("Percentage must be between 0 and 100")));
    await_audit_line(home.path(), "operation=shed_connections\tresult=success\n");
}

/// Danger: a dashboard for Apache's metric stays empty.
#[test]
fn quota_errors_are_counted_by_namespace_under_apache_s_names() {
    let (server, address) = fresh(&["enforceQuota=true"]);
    let mut client = server.client(10_000);
    for path in ["/app", "/app/queue"] {
        client.create(path, b"", 0).expect("a node");
    }
    let words = ["cli", "--server", &server.address.to_string(), "setquota", "-N", "1", "/app/queue"];
    script::transcript(&mut support::zkfast(&words));
    let mut client = server.client(10_000);
    (0..3).for_each(|_| assert_eq!(client.create("/app/queue/item", b"", 0).err(), Some(-125)));
    await_that("mntr and Prometheus have the errors", || {
        server.monitor("zk_app_quota_exceeded_error_per_namespace").as_deref() == Some("3")
            && get(address, "/metrics").2.contains("\nquota_exceeded_error_per_namespace{key=\"app\"} 3\n")
    });
}

/// Danger: the button closes without asking, or a client's name is taken for HTML.
#[test]
#[ignore = "needs chromium"]
fn console_closes_a_session_after_a_confirmation() {
    let (server, address) = fresh(&["admin.console.writable=true", "maxSessionTimeout=120000"]);
    let mut victim = lock_holder(&server, "/lock");
    assert_eq!(victim.auth("digest", b"<b>ann</b>:secret"), 0);
    let mut browser = Browser::open_as_administrator(address, "#/clients");
    browser.see("digest:<b>ann</b>");
    browser.look("sessions");
    browser.click(&format!("close-{}", victim.session));
    browser.see("Its ephemeral znodes (1)");
    browser.look("close-session");
    victim.ping();
    browser.click("closer-do");
    assert!(victim.next().is_none());
    await_that("the row is gone", || browser.run("document.getElementById('sessions').rows.length") == 0);
    assert_eq!(server.client(10_000).exists("/lock", false).err(), Some(NO_NODE));
}
