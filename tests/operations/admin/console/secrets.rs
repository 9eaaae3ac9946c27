//! No HTTP route shows what an ACL hides, or has hidden. The routes come from the table of callers, so a
//! new route is visited too.

use super::{
    super::{callers, details::repeat, fresh, start},
    CONSOLE, get_json, history_pages_as, own_acl, tree,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;
use std::{fs, net::SocketAddr};
use support::{Client, client, http};
use zkfast_storage::DataDirs;
use zkfast_wire::{Acl, Id, OpCode, Perms};

const SECRET: &str = "the-planted-value";
const SECRET_NAME: &str = "the-planted-name";
const LOGIN: &str = "ann:the-planted-password";
const OWNER: &str = "Authorization: digest ann:the-planted-password\r\n";
const STRANGER: &str = "Authorization: ip\r\n";
const TRUSTS_ROOT: &str = "admin.trustRootAcl=true";

/// Makes an administrator of every caller, under [`TRUSTS_ROOT`]. Unlike a super user, they obey ACLs.
fn name_this_address(owner: &mut Client) {
    let acl = [Acl::OPEN, Acl { perms: Perms::ALL, id: Id::new("ip", "127.0.0.1") }];
    owner.call(OpCode::SetAcl, &client::set_acl("/", &acl, -1)).expect("an ACL");
}

/// The life of each znode, and what its history shows to a stranger: `+` for each visible change and `-` for
/// each hidden one. Every step that is not named `scrub` or `refill` writes the secret, if it writes data.
const STORIES: [(&str, &str, &str); 11] = [
    ("/own", "create-own set", "--"),
    ("/own/gone", "create-open delete", "--"),
    ("/protected", "create-open protect", "--"),
    ("/opened", "create-own set scrub open scrub", "---++"),
    ("/scrubbed", "create-open protect scrub open", "---+"),
    ("/gone", "create-own delete", "--"),
    ("/protected-gone", "create-open scrub protect delete", "----"),
    ("/refilled", "create-own delete refill", "--+"),
    ("/protected-refilled", "create-open scrub protect delete refill", "----+"),
    ("/reused", "create-open delete create-own", "---"),
    ("/public", "refill share scrub delete refill", "+++++"),
];

fn play(owner: &mut Client, path: &str, steps: &str) {
    let (secret, public) = (Some(SECRET.as_bytes()), Some(&b"public"[..]));
    let shared = [own_acl()[0].clone(), Acl { perms: Perms::READ, ..Acl::OPEN }];
    for step in steps.split(' ') {
        let (op, request) = match step {
            "create-own" => (OpCode::Create, client::create(path, secret, &own_acl(), 0)),
            "create-open" => (OpCode::Create, client::create(path, secret, &[Acl::OPEN], 0)),
            "refill" => (OpCode::Create, client::create(path, public, &[Acl::OPEN], 0)),
            "set" => (OpCode::SetData, client::set(path, secret, -1)),
            "scrub" => (OpCode::SetData, client::set(path, public, -1)),
            "protect" => (OpCode::SetAcl, client::set_acl(path, &own_acl(), -1)),
            "share" => (OpCode::SetAcl, client::set_acl(path, &shared, -1)),
            "open" => (OpCode::SetAcl, client::set_acl(path, &[Acl::OPEN], -1)),
            "delete" => (OpCode::Delete, client::path_version(path, -1)),
            other => panic!("{other} is no step"),
        };
        owner.call(op, &request).expect(step);
    }
}

/// The changes on one page, oldest first.
fn changes(address: SocketAddr, query: &str, login: &str) -> Vec<Value> {
    let (status, page) = get_json(address, &format!("/console/history?{query}"), login);
    assert_eq!(status, 200, "{page}");
    page["changes"].as_array().expect("changes").iter().rev().cloned().collect()
}

fn signs(changes: &[Value]) -> String {
    changes.iter().map(|change| if change["hidden"].is_null() { '+' } else { '-' }).collect()
}

/// Danger: a new ACL, a delete or the choice of a page uncovers an old value; or its owner cannot see it.
#[test]
fn old_values_need_the_acls_of_their_time_and_of_today() {
    let (server, address) = fresh(&[TRUSTS_ROOT]);
    let mut owner = server.client_as(LOGIN, 30_000);
    name_this_address(&mut owner);
    for (path, steps, expected) in STORIES {
        play(&mut owner, path, steps);
        let all = changes(address, &format!("path={path}"), OWNER);
        assert_eq!(signs(&all), "+".repeat(expected.len()), "{path}");
        for (index, change) in all.iter().enumerate() {
            let query = format!("path={path}&through={}", change["zxid"].as_str().expect("a zxid"));
            let seen = changes(address, &query, STRANGER);
            assert_eq!(signs(&seen), expected[..=index], "{query}");
            let last = &seen[index];
            if last["hidden"].is_null() {
                assert_eq!([&last["data"], &last["acl"]], [&change["data"], &change["acl"]], "{query}");
            } else {
                assert_eq!(last["hidden"], "denied", "{query}");
                let parts = [&last["data"], &last["version"], &last["acl"], &last["undo"]["count"]];
                assert!(parts.iter().all(|part| part.is_null()), "{last}");
                assert_eq!(last["undo"]["command"], change["undo"]["command"], "{query}");
            }
        }
    }
}

/// Danger: an ACL in a lost log counts as open, or a snapshot's value is shown regardless of its ACL.
#[test]
fn old_value_is_hidden_if_its_acl_is_no_longer_known() {
    let home = support::directory();
    // Each start begins a log, and has a snapshot of the state before it.
    for [gone, opened, public] in [["create-open", "create-own", "refill"], ["protect", "set", "open"]] {
        let (server, _) = start(home.path(), &[]);
        let mut owner = server.client_as(LOGIN, 30_000);
        for (path, steps) in [("/gone", gone), ("/opened", opened), ("/public", public)] {
            play(&mut owner, path, steps);
        }
        server.stop();
    }
    let (server, address) = start(home.path(), &[TRUSTS_ROOT]);
    let mut owner = server.client_as(LOGIN, 30_000);
    name_this_address(&mut owner);
    for (path, steps) in [("/gone", "set delete"), ("/opened", "scrub open"), ("/public", "scrub")] {
        play(&mut owner, path, steps);
    }
    let reasons = |path: &str| {
        let seen = changes(address, &format!("path={path}"), STRANGER);
        Vec::from_iter(seen.iter().map(|change| change["hidden"].as_str().unwrap_or("shown").to_owned()))
    };
    let base = |path| history_pages_as(STRANGER, address, path).pop().expect("a page")["base"].take();
    let dirs = DataDirs::new(&home.path().join("data"), None);
    let logs = dirs.logs().expect("logs");
    assert_eq!(logs.len(), 3);
    assert_eq!(reasons("/gone"), ["denied"; 4]);

    fs::remove_file(&logs[1].path).expect("a lost log");
    // A page ends at the hole. The snapshot after it has the ACL, but nothing has the one before it.
    let pages = history_pages_as(STRANGER, address, "/gone");
    let changes = pages.iter().flat_map(|page| page["changes"].as_array().expect("changes"));
    assert_eq!(Vec::from_iter(changes.map(|change| &change["hidden"])), ["denied", "denied", "unknown"]);

    fs::remove_file(&logs[0].path).expect("a purge");
    assert_eq!(reasons("/gone"), ["denied"; 2]);
    assert_eq!(reasons("/public"), ["shown"]);
    assert_eq!(base("/public")["data"], STANDARD.encode("public"));
    assert_eq!(base("/opened"), serde_json::json!({ "hidden": "denied" }));

    for snapshot in dirs.snapshots().expect("snapshots") {
        fs::remove_file(snapshot.path).expect("a lost snapshot");
    }
    assert_eq!(reasons("/public"), ["unknown"]);
}

/// A request without a body.
fn visit(address: SocketAddr, method: &str, target: &str, login: &str) -> http::Response {
    let lines = format!("Host: localhost\r\nContent-Length: 0\r\n{CONSOLE}{login}");
    http::exchange(address, &format!("{method} {target} HTTP/1.0\r\n{lines}\r\n"), b"")
}

/// Danger: some route shows a value, a child's name or a password's hash to a visitor who may not read it,
/// or lets a cache keep its answer for the next visitor.
#[test]
fn no_route_shows_a_secret_to_a_stranger() {
    /// An administrator may have these, whatever the other ACLs are.
    const BACKUPS: [&str; 4] = ["/backup/log", "/backup/snapshot", "/commands/snap", "/commands/snapshot"];
    let (server, address) = fresh(&["admin.console.writable=true", "maxSessionTimeout=600000", TRUSTS_ROOT]);
    let mut owner = server.client_as(LOGIN, 600_000);
    name_this_address(&mut owner);
    for (path, steps, _) in STORIES {
        play(&mut owner, path, steps);
    }
    let named = format!("/own/{SECRET_NAME}");
    play(&mut owner, "/shared", "refill share");
    play(&mut owner, "/multi", "create-own");
    let parts = [
        (OpCode::SetData, client::set("/multi", Some(SECRET.as_bytes()), -1)),
        (OpCode::Delete, client::path_version("/multi", -1)),
        (OpCode::Create, client::create("/multi", None, &[Acl::OPEN], 0)),
        (OpCode::Create, client::create(&named, None, &[Acl::OPEN], 0)),
        (OpCode::SetData, client::set("/public", None, -1)),
    ];
    owner.call(OpCode::Multi, &client::multi(&parts)).expect("a multi");
    repeat(&mut owner, OpCode::GetData, &client::path_watch(&named, false), 1000, || ());

    // The owner finds each secret, in the form that is searched for below.
    let acl = tree(address, "path=/shared", OWNER)["acl"].take();
    let hash = acl[0]["id"].as_str().and_then(|id| id.strip_prefix("ann:")).expect("a digest");
    let encoded = STANDARD.encode(SECRET);
    assert!(hash.len() > 20, "{hash}");
    assert!(visit(address, "GET", "/console/history?path=/multi", OWNER).text().contains(&encoded));
    assert!(visit(address, "GET", "/console/busiest", OWNER).text().contains(&named));
    let busiest = get_json(address, "/console/busiest", "").1;
    let paths = busiest["paths"].as_array().expect("paths");
    assert!(paths.iter().any(|row| row["path"] == "/own" && row["is_below"] == true), "{busiest}");

    let (commands, routes): (Vec<_>, Vec<_>) =
        callers::routes().into_iter().partition(|route| route.starts_with("/commands/"));
    let mut targets = Vec::from_iter(commands.iter().map(|command| format!("{command}?path=/own")));
    let paths = STORIES.iter().map(|(path, ..)| *path).chain(["/shared", "/multi"]);
    let mut queries = Vec::from_iter(paths.map(|path| format!("path={path}")));
    queries.extend(["path=/&find=planted&deep=true&after=0", "path=/own&do=set&version=9"].map(String::from));
    for route in routes.iter().map(String::as_str).chain(["/console", "/console/"]) {
        targets.extend(queries.iter().map(|query| format!("{route}?{query}")));
    }
    assert!(targets.iter().any(|target| target == "/console/history?path=/own"), "{targets:?}");

    let eve = "Authorization: digest eve:guess\r\n";
    let issued: Value =
        serde_json::from_slice(&visit(address, "POST", "/console/login", eve).body).expect("JSON");
    let ticket = format!("X-Console-Ticket: {}\r\n", issued["ticket"].as_str().expect("a ticket"));
    for is_administrator in [true, false] {
        if !is_administrator {
            play(&mut owner, "/", "share");
        }
        let is_backup =
            |target: &str| target.split_once('?').is_some_and(|(route, _)| BACKUPS.contains(&route));
        for target in targets.iter().filter(|target| !(is_administrator && is_backup(target))) {
            let method = if target.contains("&do=") { "POST" } else { "GET" };
            for login in ["", STRANGER, eve, ticket.as_str()] {
                let response = visit(address, method, target, login);
                assert_eq!(response.header("cache-control"), Some("no-store"), "{method} {target}");
                let text = String::from_utf8_lossy(&response.body).into_owned();
                for secret in [SECRET, encoded.as_str(), SECRET_NAME, LOGIN, hash] {
                    assert!(
                        !text.contains(secret),
                        "{method} {target} with {login:?} shows {secret}: {text}"
                    );
                }
            }
        }
    }
}
