//! `snapshot` and `restore`: a state leaves one server and is that of another.

use super::{LINES, ask};
use std::{
    fs,
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Instant,
};
use support::{
    Client, DEADLINE, Kind, Server, Settings, await_that, client,
    cluster::{Cluster, Shape},
    http, tree,
};
use zkfast_wire::{Acl, Id, OpCode, Perms};

/// Who may do everything in these tests, and as the AdminServer wants to hear it.
const OWNER: &str = "Authorization: digest ann:secret\r\n";

const OWNER_IS_SUPER: &str = "DigestAuthenticationProvider.superDigest=ann:7RJfAeIvrl4zdj6sS2fXrQHDvHM=";

fn exchange(address: SocketAddr, head: &str, body: &[u8]) -> http::Response {
    let length = if body.is_empty() { String::new() } else { format!("Content-Length: {}\r\n", body.len()) };
    http::exchange(address, &format!("{head}{length}Host: a\r\nConnection: close\r\n\r\n"), body)
}

fn snapshot(address: SocketAddr, more: &str) -> http::Response {
    exchange(address, &format!("GET /commands/snapshot HTTP/1.1\r\n{more}"), b"")
}

fn restore(address: SocketAddr, more: &str, body: &[u8]) -> http::Response {
    exchange(address, &format!("POST /commands/restore HTTP/1.1\r\n{more}"), body)
}

/// Nodes, a lock, and a root that only its owner may have.
fn fill(client: &mut Client) {
    assert_eq!(client.auth("digest", b"ann:secret"), 0);
    client.create("/app", b"data", 0).expect("a node");
    for index in 0..100 {
        client.create(&format!("/app/{index}"), &[index; 100], 0).expect("a node");
    }
    client.set("/app/7", b"other", -1).expect("other data");
    client.create("/app/lock", b"", 1).expect("a lock");
    let owner = Acl { perms: Perms::ALL, id: Id::new("auth", "") };
    let reader = Acl { perms: Perms::READ.or(Perms::CREATE), id: Id::new("world", "anyone") };
    client.call(OpCode::SetAcl, &client::set_acl("/", &[owner, reader], -1)).expect("an ACL");
}

fn settings(port: u16) -> Settings {
    Settings::with(&["admin.enableServer=true", &format!("admin.serverPort={port}"), OWNER_IS_SUPER])
}

/// O102, O103. Danger: a backup that cannot be restored; one that everybody can read; a lock with two holders, or clients that stay
/// away for good, since the server knows less than they have seen.
#[test]
fn snapshot_restores_state_on_another_server() {
    let (home, other_home) = (support::directory(), support::directory());
    let server = Server::start(Kind::Zkfast, home.path(), &settings(0));
    let address = server.admin_address();
    let mut client = server.client(10_000);
    fill(&mut client);
    for (more, status) in
        [("", 401), ("Authorization: digest eve:x\r\n", 403), ("Authorization: none\r\n", 401)]
    {
        assert_eq!(
            (snapshot(address, more).status, restore(address, more, b"x").status),
            (status, status),
            "{more}"
        );
    }
    let taken = snapshot(address, OWNER);
    assert_eq!((taken.status, taken.header("content-type")), (200, Some("application/octet-stream")));
    assert_eq!(taken.header("snapshot_size"), Some(taken.body.len().to_string().as_str()));
    let zxid = taken.header("last_zxid").and_then(|text| text.strip_prefix("0x")).expect("hexadecimal");
    let zxid = i64::from_str_radix(zxid, 16).expect("a number");
    let mut expected = tree::read(&mut client, "/");

    // The other server has a history of its own, and clients that have seen it.
    let port = support::server::free_port();
    let mut other = Server::start(Kind::Zkfast, other_home.path(), &settings(port));
    let other_address = SocketAddr::from(([127, 0, 0, 1], port));
    let mut witness = other.client(60_000);
    for index in 0..300 {
        witness.create(&format!("/old-{index}"), b"", 0).expect("a node");
    }
    let seen = witness.last_zxid;
    assert!(seen.0 > zxid);
    let mut broken = taken.body.clone();
    broken[500] ^= 1;
    assert_eq!(restore(other_address, OWNER, &broken).status, 500);
    assert_eq!(
        restore(other_address, OWNER, &taken.body[..700]).status,
        500,
        "a refusal starts no rate limit"
    );
    assert_eq!(other.monitor("zk_restore_error_count").as_deref(), Some("2"));
    assert!(witness.exists("/old-1", false).is_ok(), "nothing has changed");
    let at = other.address.port();
    let answer = restore(other_address, OWNER, &taken.body);
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert!(answer.text().contains(&format!("\"last_zxid\": {zxid}")), "{}", answer.text());
    // It starts again in the same process.
    await_that("it serves again", || {
        assert!(other.is_running());
        other.mode().is_some()
    });
    assert_eq!(witness.again(other.address).err(), Some(support::Refusal::Expired));
    await_that("its AdminServer is back", || TcpStream::connect(other_address).is_ok());
    let again = restore(other_address, OWNER, b"x");
    let wait: u32 = again.header("retry-after").and_then(|text| text.parse().ok()).expect("seconds");
    assert!(again.status == 429 && (200..=300).contains(&wait), "{}", again.head);
    assert!(
        again.text().contains(&format!("{wait} s")) && again.text().contains("admin.rateLimiterIntervalInMS")
    );
    assert_eq!(other.monitor("zk_restore_rate_limited_count").as_deref(), Some("1"));
    let mut client = other.client_as("ann:secret", 10_000);
    let mut found = tree::read(&mut client, "/");
    assert!(!found.contains_key("/app/lock"), "its holder's session is gone");
    // So its parent has one child less.
    for path in ["/app", "/app/lock"] {
        expected.remove(path);
        found.remove(path);
    }
    tree::assert_equal(&found, &expected, "the restored tree");
    client.create("/after", b"", 0).expect("a node");
    assert!(client.last_zxid > seen, "clients have seen {seen}");
    client.close();
    // It is what the next start finds, too.
    other.kill();
    let other = Server::start_at(Kind::Zkfast, other_home.path(), at, &settings(port));
    assert!(other.client(10_000).exists("/app/7", false).is_ok());
}

/// O103. Danger: one member has another history than the others; or the way that the docs say leads nowhere.
#[test]
fn an_ensemble_is_restored_by_hand() {
    let server = Server::fresh(Kind::Zkfast, &settings(0));
    let mut client = server.client(10_000);
    fill(&mut client);
    client.delete("/app/lock", -1).expect("no lock");
    let taken = snapshot(server.admin_address(), OWNER);
    let zxid = taken.header("last_zxid").and_then(|text| text.strip_prefix("0x")).expect("hexadecimal");
    let mut cluster = Cluster::new(&[Kind::Zkfast; 3], Shape::with(&[LINES[0], LINES[1], OWNER_IS_SUPER]));
    for index in 0..3 {
        let version = cluster.data_dir(index).join("version-2");
        fs::create_dir_all(&version).expect("a directory");
        fs::write(version.join(format!("snapshot.{zxid}")), &taken.body).expect("a snapshot");
        cluster.launch(index);
    }
    cluster.await_all();
    for index in 0..3 {
        assert_eq!(
            cluster.server(index).client(10_000).get("/app/7", false).expect("a node").0,
            Some(b"other".to_vec())
        );
    }
    let refused = restore(cluster.server(0).admin_address(), OWNER, &taken.body);
    assert_eq!(refused.status, 503, "{}", refused.text());
    let (status, _, text) = ask(
        cluster.server(0).admin_address(),
        "GET /commands/snap?streaming=false HTTP/1.1\r\nAuthorization: digest ann:secret\r\nHost: a\r\nConnection: close\r\n\r\n",
    );
    assert!(status == 200 && text.contains("\"command\": \"snapshot\""), "{text}");
}

/// O105. Danger: backups are refused night after night, and no number says so.
#[test]
fn snapshots_that_fail_or_are_refused_are_counted() {
    let home = support::directory();
    let lines = [
        "admin.rateLimiterIntervalInMS=2000000000",
        OWNER_IS_SUPER,
        &format!("dataLogDir={}/log", home.path().display()),
    ];
    let (server, address) = super::start(home.path(), &lines);
    fs::rename(home.path().join("data/version-2"), home.path().join("away")).expect("no place for snapshots");
    // A file in its place keeps the server from recreating the directory.
    fs::write(home.path().join("data/version-2"), "").expect("a file");
    assert_eq!([OWNER; 3].map(|more| snapshot(address, more).status), [500, 429, 429]);
    for (name, count) in [("zk_snapshot_error_count", "1"), ("zk_snapshot_rate_limited_count", "2")] {
        assert_eq!(server.monitor(name).as_deref(), Some(count), "{name}");
    }
}

/// Danger: downloads that nobody reads take the threads of all others; another site's page has a browser fetch the data.
#[test]
fn stalled_downloads_do_not_block_and_cross_site_ones_fail() {
    let (home, port) = (support::directory(), support::server::free_port());
    let mut settings = settings(port);
    settings.lines.extend(["admin.rateLimiterIntervalInMS=0", "admin.idleTimeout=600000"].map(str::to_owned));
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    server.await_log(&["AdminServer: "]);
    let (address, mut client) = (SocketAddr::from(([127, 0, 0, 1], port)), server.client(30_000));
    for index in 0..16 {
        client.create(&format!("/{index}"), &vec![1; 1_000_000], 0).expect("a node");
    }
    let (mut stuck, until) = (Vec::new(), Instant::now() + DEADLINE);
    // One more than there are threads. Those that come too soon behind another one are refused.
    while stuck.len() < 5 {
        assert!(Instant::now() < until, "only {} downloads begin", stuck.len());
        let (mut stream, mut status) = (client::dial(address), [0; 12]);
        write!(stream, "GET /commands/snapshot HTTP/1.1\r\nHost: a\r\n{OWNER}\r\n").expect("a request");
        stream.read_exact(&mut status).expect("an answer");
        stuck.extend(status.ends_with(b"200").then_some(stream));
    }
    let of_browser = format!("{OWNER}Accept-Language: en\r\n");
    assert_eq!([snapshot(address, &of_browser).status, restore(address, &of_browser, b"").status], [403; 2]);
}

/// Danger: the client hangs up before the answer. The server goes on with its old state, the restored one lies on its disk, and the
/// next start loses every write that was acknowledged since.
#[test]
fn an_abandoned_restore_is_finished_or_changes_nothing() {
    let (home, port) = (support::directory(), support::server::free_port());
    let mut settings = settings(port);
    settings.lines.push("audit.enable=true".to_owned());
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    server.await_log(&["AdminServer: "]);
    let (address, mut client) = (SocketAddr::from(([127, 0, 0, 1], port)), server.client(30_000));
    fill(&mut client);
    for index in 0..30 {
        client.create(&format!("/{index}"), &vec![1; 1_000_000], 0).expect("a node");
    }
    let taken = snapshot(address, OWNER).body;
    assert_eq!(snapshot(address, "Authorization: digest eve:x\r\n").status, 403);
    let upload = |bytes: &[u8]| {
        let mut stream = client::dial(address);
        let head = format!(
            "POST /commands/restore HTTP/1.1\r\nHost: a\r\n{OWNER}Content-Length: {}\r\n\r\n",
            taken.len()
        );
        stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(bytes)).expect("an upload");
        stream
    };
    let has_file = |is_wanted: &dyn Fn(&str) -> bool| {
        let files = fs::read_dir(home.path().join("data/version-2")).expect("a directory");
        files.flatten().any(|file| is_wanted(&file.file_name().to_string_lossy()))
    };
    let half = upload(&taken[..taken.len() / 2]);
    assert_eq!(restore(address, OWNER, b"x").status, 429, "one at a time");
    drop(half);
    await_that("half an upload has failed", || {
        server.monitor("zk_restore_error_count").as_deref() == Some("1")
    });
    assert!(!has_file(&|name| name.contains("upload")));

    let whole = upload(&taken);
    let deadline = Instant::now() + DEADLINE;
    while !has_file(&|name| name.contains("snapshot.10000000")) {
        assert!(Instant::now() < deadline, "nothing is restored");
    }
    drop(whole);
    await_that("the server has the restored state", || {
        server.four_letter("srvr").is_some_and(|text| text.contains("Zxid: 0x10000000"))
    });
    server.client(10_000).create("/after", b"", 0).expect("a node");
    for deed in ["Wrote snapshot", "Restored snapshot"] {
        server.await_log(&[deed, "ann from 127.0.0.1"]);
    }
    let log = server.log_text();
    server.stop();
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    assert!(server.client(10_000).exists("/after", false).is_ok());

    let audit = fs::read_to_string(home.path().join("data/zookeeper_audit.log")).expect("an audit log");
    for (user, operation, result) in [
        ("ann", "snapshot", "success"),
        ("eve", "snapshot", "failure"),
        ("ann", "restore", "failure"),
        ("ann", "restore", "success"),
    ] {
        let line = format!("user={user}\tip=127.0.0.1\toperation={operation}\tresult={result}\n");
        assert!(audit.contains(&line), "{line}");
    }
    assert!(!audit.contains("secret") && !log.contains("secret"));
}

/// O103. Danger: the signal is lost, and the supervisor has to kill the server.
#[test]
fn sigterm_during_the_restart_after_a_restore_stops_the_server() {
    for delays_restart in [true, false] {
        let mut server = Server::fresh(Kind::Zkfast, &settings(0));
        let address = server.admin_address();
        let taken = snapshot(address, OWNER);
        // The restart waits 1 s for an open connection. Without one the signal arrives around the exec.
        let _idle = delays_restart.then(|| TcpStream::connect(address).expect("a connection"));
        assert_eq!(restore(address, OWNER, &taken.body).status, 200);
        server.signal("TERM");
        assert!(server.ended().success(), "{}", server.log_text());
    }
}
