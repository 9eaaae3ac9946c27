//! Who gets what from the AdminServer, and what others can learn or forge by way of its answers and the log.

use super::{LINES, ask, command, fresh};
use serde_json::Value;
use std::net::SocketAddr;
use support::{Incoming, Kind, Server, Settings, client};
use zkfast_wire::{Acl, Id, OpCode, Perms, jute};

/// What every browser sends, whatever a script wants.
const BROWSER: &str = "Accept-Language: en\r\n";

fn status(address: SocketAddr, path: &str, host: &str, headers: &str) -> u16 {
    ask(address, &format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{headers}\r\n")).0
}

/// Danger: by DNS rebinding a web page reads session ids or takes a snapshot; or the check turns probes and proxies away.
#[test]
fn a_web_page_cannot_use_the_operator_s_browser() {
    let (_server, address) = fresh(&["admin.allowedHosts=Proxy.example, *.zk.example"]);
    let page = format!("{BROWSER}Authorization: ip\r\nX-Forwarded-For: 10.0.0.1\r\n");
    for path in
        ["/console/tree", "/commands/cons", "/commands/srst", "/commands/snapshot", "/commands/restore"]
    {
        assert_eq!(status(address, path, "other.example:8080", &page), 403, "{path}");
    }
    // A recent page of numbers is no way round the check.
    (0..250).for_each(|_| assert_eq!(status(address, "/commands/ruok", "other.example", ""), 200));
    assert_eq!(status(address, "/commands/ruok", "other.example", BROWSER), 403);
    let through_https = format!("{BROWSER}Sec-Fetch-Site: none\r\n");
    for (host, headers) in [
        ("zk-0.zk-headless:8080", ""),
        ("other.example", "Accept-Language: *\r\nSec-Fetch-Mode: cors\r\n"),
        ("other.example", &through_https),
        ("localhost:8080", BROWSER),
        ("[::1]:8080", BROWSER),
        ("proxy.example.:80", BROWSER),
        ("one.zk.example", BROWSER),
    ] {
        for path in ["/commands/cons", "/metrics", "/readyz"] {
            assert_eq!(status(address, path, host, headers), 200, "{path} {host} {headers}");
        }
    }
    assert_eq!(status(address, "/console/tree", "proxy.example", BROWSER), 200);

    // A snapshot or a link on another site needs no rebinding.
    for source in [
        "Sec-Fetch-Site: cross-site\r\n",
        "Sec-Fetch-Site: same-site\r\n",
        "Referer: http://a.example/\r\n",
        "",
    ] {
        for name in ["stat_reset", "crst", "set_trace_mask?traceMask=1"] {
            let found =
                status(address, &format!("/commands/{name}"), "10.0.0.1:8080", &format!("{BROWSER}{source}"));
            assert_eq!(found, 403, "{name} {source}");
        }
    }
    assert_eq!(command(address, "get_trace_mask")["tracemask"], 306);
    for source in ["Sec-Fetch-Site: none\r\n", "Referer: http://10.0.0.1:8080/commands\r\n"] {
        assert_eq!(
            status(address, "/commands/stat_reset", "10.0.0.1:8080", &format!("{BROWSER}{source}")),
            200
        );
    }
}

/// Danger: behind a proxy everybody has the proxy's address and its rights; or without one anybody names the address that he likes.
#[test]
fn x_forwarded_for_counts_where_it_is_asked_for() {
    for is_used in [false, true] {
        let key = format!("IPAuthenticationProvider.usexforwardedfor={is_used}");
        let (server, address) = fresh(&[&key, "admin.trustRootAcl=true", "admin.rateLimiterIntervalInMS=0"]);
        let acl = ["127.0.0.1", "10.0.0.7"].map(|ip| Acl { perms: Perms::ALL, id: Id::new("ip", ip) });
        let mut client = server.client(10_000);
        client.call(OpCode::SetAcl, &client::set_acl("/", &acl, -1)).expect("an ACL");
        let snapshot = |forwarded: &str| {
            let headers = format!("Authorization: ip\r\nX-Forwarded-For: {forwarded}\r\n");
            status(address, "/commands/snapshot?streaming=false", "a", &headers)
        };
        // The last entry is the proxy's own; the client may have written the others.
        let found =
            ["10.0.0.7, 10.0.0.8", "10.0.0.7\r\nX-Forwarded-For: 10.0.0.8", "unknown", "10.0.0.8, 10.0.0.7"];
        assert_eq!(found.map(snapshot), if is_used { [403, 403, 400, 200] } else { [200; 4] });
        client.call(OpCode::SetAcl, &client::set_acl("/", &acl[1..], -1)).expect("an ACL");
        assert_eq!(snapshot("10.0.0.7:4711"), if is_used { 200 } else { 403 });
    }
}

/// Danger: the owner, size and time of change of a protected znode are shown to somebody to whom `exists` answers NoAuth.
#[test]
fn an_unreadable_znode_shows_no_stat_and_no_change() {
    let (server, address) = fresh(&[]);
    let mut owner = server.client(10_000);
    owner.auth("digest", b"ann:secret");
    let own = [Acl { perms: Perms::ALL, id: Id::new("auth", "") }];
    owner.call(OpCode::Create, &client::create("/own", Some(b"hidden"), &own, 0)).expect("a node");
    owner.create("/own/child", b"", 0).expect("a node");
    let tree = |path: &str| -> Value {
        let request = format!("GET /console/tree?path={path} HTTP/1.0\r\n\r\n");
        serde_json::from_str(&ask(address, &request).2).expect("JSON")
    };
    assert_eq!(tree("/own")["stat"], Value::Null);
    assert_eq!(tree("/")["children"][0], serde_json::json!({ "name": "own" }));
    assert_eq!(tree("/")["children"][1]["children"], 2);
}

/// Danger: SetWatches with a chosen zxid reveals when a protected znode changed. Or the C client, which sets its watches again
/// before it authenticates, misses a change for good.
#[test]
fn missed_changes_wait_for_the_right_to_read() {
    let (server, _) = fresh(&[]);
    let mut owner = server.client(10_000);
    owner.auth("digest", b"ann:secret");
    let own = [Acl { perms: Perms::ALL, id: Id::new("auth", "") }];
    owner.call(OpCode::Create, &client::create("/own", None, &own, 0)).expect("a node");
    let mut body = 0_i64.to_be_bytes().to_vec();
    for _ in ["data", "exist", "child"] {
        jute::put_count(&mut body, 1);
        body.extend(client::frame(b"/own"));
    }
    for (credentials, expected) in [("eve:x", &[][..]), ("ann:secret", &[1, 3, 4])] {
        let mut client = server.client(10_000);
        client.submit(OpCode::SetWatches, &body);
        client.flush().expect("a request");
        assert!(matches!(client.next(), Some(Incoming::Reply { err: 0, .. })), "an event before the reply");
        client.submit_auth("digest", credentials.as_bytes());
        let last = client.submit(OpCode::Exists, &client::path_watch("/", false));
        client.flush().expect("requests");
        let mut events = Vec::new();
        loop {
            match client.next().expect("a connection") {
                Incoming::Reply { xid, .. } if xid == last => break,
                Incoming::Reply { .. } => {}
                Incoming::Event { kind, .. } => events.push(kind),
            }
        }
        assert_eq!(events, expected, "{credentials}");
    }
}

/// Danger: a password under a misspelt key stands in the log, or in an answer of the AdminServer.
#[test]
fn a_misspelt_password_stays_secret() {
    let mistakes = [
        "ssl.keyStore.pasword=hunter2",
        "ssl.keyStore.pasword=hunter22",
        "ssl.trustStore.pwd=hunter2",
        "keystorePass=hunter2",
        "DigestAuthenticationProvider.superDigets=super:hunter2",
        "ssl.keyStore.passwordhunter2",
    ];
    let lines = LINES.iter().chain(&mistakes).map(|line| (*line).to_owned()).collect();
    let java_flags = vec!["-Dzookeeper.ssl.quorum.keyStore.psasword=hunter2".to_owned()];
    let server = Server::fresh(Kind::Zkfast, &Settings { lines, java_flags, ..Settings::default() });
    server.await_log(&["AdminServer: http"]);
    let log = server.log_text();
    assert!(log.contains("Did you mean ssl.keyStore.password?"), "{log}");
    let answers = ["icfg", "sysp"].map(|name| command(server.admin_address(), name).to_string());
    for text in answers.iter().chain([&log]) {
        assert!(!text.contains("hunter2"), "{text}");
    }
}

/// Danger: a client's text makes lines of its own in what operators and their scripts read.
#[test]
fn a_path_with_a_newline_forges_no_line() {
    let (server, _) = fresh(&[]);
    let mut client = server.client(10_000);
    assert_eq!(client.exists("/a\n0xforged\r\t\u{1b}[2J", true).err(), Some(-101));
    for word in ["wchc", "wchp"] {
        let text = server.four_letter(word).expect("an answer");
        assert!(
            text.trim_end().lines().count() == 2 && text.contains(r"/a\n0xforged\r\t\u{1b}[2J"),
            "{text}"
        );
    }
}
