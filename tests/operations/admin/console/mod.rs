//! The console: what it is told, and the page in a real browser.

mod clients;
mod dialogs;
mod history;
mod live;
mod load;
mod logins;
mod secrets;
mod subtrees;
mod values;

use super::{
    LINES, ask,
    browser::{Browser, local_password},
    details::{repeat, while_writes_pause},
    fresh, start,
};
use serde_json::{Value, json};
use std::net::SocketAddr;
use support::{
    Client, Kind, await_that, client,
    cluster::{Cluster, Shape},
    http, script,
};
use zkfast_wire::{Acl, OpCode, Perms};

/// A writable console, and sessions that outlast a slow browser.
const WRITABLE: [&str; 2] = ["admin.console.writable=true", "maxSessionTimeout=600000"];

fn tree(address: SocketAddr, query: &str, more: &str) -> Value {
    get_json(address, &format!("/console/tree?{query}"), more).1
}

/// The status and the body of a GET with `more` header lines.
fn get_json(address: SocketAddr, path: &str, more: &str) -> (u16, Value) {
    let head = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{more}\r\n");
    let (status, _, body) = ask(address, &head);
    (status, serde_json::from_str(&body).expect("JSON"))
}

/// The whole history of a znode, the newest page first.
fn history_pages(address: SocketAddr, path: &str) -> Vec<Value> {
    history_pages_as(&http::local_login(address), address, path)
}

fn history_pages_as(login: &str, address: SocketAddr, path: &str) -> Vec<Value> {
    let page = |more: &str| {
        let (status, page) = get_json(address, &format!("/console/history?path={path}{more}"), login);
        assert_eq!(status, 200, "{page}");
        page
    };
    let next = |last: &Value| Some(page(&format!("&through={}", last["next"].as_str()?)));
    std::iter::successors(Some(page("")), next).take(100).collect()
}

/// All permissions for the client's user.
fn own_acl() -> [Acl<'static>; 1] {
    [Acl { perms: Perms::ALL, id: zkfast_wire::Id::new("auth", "") }]
}

/// Three members with writable consoles.
fn ensemble() -> Cluster {
    let lines = [LINES, WRITABLE].concat();
    Cluster::start(
        &[Kind::Zkfast; 3],
        Shape { sync_limit_ticks: Some(100), lists_client_ports: true, ..Shape::with(&lines) },
    )
}

fn open_on_follower(path: &str) -> (Cluster, Browser) {
    let cluster = ensemble();
    let address = cluster.server(cluster.follower()).admin_address();
    let mut browser = Browser::open(&format!("http://{address}/#/tree?path={path}"));
    browser.see("Show history");
    (cluster, browser)
}

/// The steps that a user of the console takes.
impl Browser {
    fn go_to(&mut self, path: &str) {
        self.fill("wanted", path);
        self.press("Enter");
        self.until("!browser.inert");
    }

    fn submit_login(&mut self, user: &str, password: &str) {
        self.click("login");
        self.fill("user", user);
        self.fill("password", password);
        self.press("Enter");
    }

    fn log_in(&mut self, user: &str, password: &str) {
        self.submit_login(user, password);
        self.until(&format!("login.innerText == {user:?} && !dialog.open"));
    }

    fn log_out(&mut self) {
        self.click("login");
        self.click("login-out");
    }

    /// Pastes the local login into the dialog.
    fn log_in_locally(&mut self, text: &str) {
        self.click("login");
        self.fill("local-login", text);
        self.press("Enter");
        self.until("standing.innerText == 'administrator' && !dialog.open");
    }

    fn save(&mut self) {
        self.click("edit-do");
        self.until("!editor.open");
    }

    /// Searches until the history has these words. A follower can apply a change before its log has it.
    fn see_history(&mut self, words: &str) {
        await_that(words, || {
            self.click("history-show");
            self.until("!document.querySelector('#history-show:disabled, details[open] > div:empty')");
            self.text("history").contains(words)
        });
    }
}

fn create_many(client: &mut Client, parent: &str, count: usize) {
    for begin in (0..count).step_by(1000) {
        let make =
            |index| (OpCode::Create, client::create(&format!("{parent}/n{index:06}"), None, &[Acl::OPEN], 0));
        let parts: Vec<_> = (begin..(begin + 1000).min(count)).map(make).collect();
        client.call(OpCode::Multi, &client::multi(&parts)).expect("nodes");
    }
}

/// Danger: a page of the tree lacks nodes or takes for ever; or it shows what an ACL hides.
#[test]
fn a_hundred_thousand_children_are_browsed_and_secrets_stay() {
    const CHILDREN: usize = 100_000;
    let (server, address) = fresh(&[]);
    let mut client = server.client(30_000);
    client.create("/many", b"", 0).expect("a node");
    create_many(&mut client, "/many", CHILDREN);
    let (mut seen, mut after) = (0, String::new());
    loop {
        let page = tree(address, &format!("path=/many&after={after}"), "");
        let children = page["children"].as_array().unwrap_or_else(|| panic!("{page}"));
        assert!(children.len() <= 500 && page["matching"] == CHILDREN);
        let name = children.last().expect("a child")["name"].as_str().expect("a name");
        seen += children.len();
        assert_eq!(name, format!("n{:06}", seen - 1), "in their order");
        after = name.to_owned();
        // The first pages and the last one.
        if seen == 1500 {
            after = format!("n{:06}", CHILDREN - 101);
            seen = CHILDREN - 100;
        }
        if page["is_cut"] == false {
            break;
        }
    }
    assert_eq!(seen, CHILDREN);
    let found = tree(address, "path=/&find=N012345&deep=true", "");
    assert_eq!(found["found"], json!(["/many/n012345"]));
    let filtered = tree(address, "path=/many&find=99", "");
    assert!(filtered["matching"].as_u64() > Some(1000) && filtered["is_cut"] == true);

    client.auth("digest", b"ann:secret");
    let own = [Acl { perms: Perms::ALL, id: zkfast_wire::Id::new("auth", "") }];
    client.call(OpCode::Create, &client::create("/own", Some(b"hidden"), &own, 0)).expect("a node");
    let hidden = tree(address, "path=/own", "");
    assert!(hidden["may_read"] == false && hidden["data"].is_null() && hidden["acl"].is_null(), "{hidden}");
    let shown = tree(address, "path=/own", "Authorization: digest ann:secret\r\n");
    assert_eq!(shown["data"], "aGlkZGVu", "{shown}");
    assert_eq!(tree(address, "path=/none", "")["error"], "There is no such node.");
    let rebound = "GET /console/tree?path=/ HTTP/1.1\r\nHost: evil.example\r\nConnection: close\r\n\r\n";
    assert_eq!(ask(address, rebound).0, 403);
    assert!(
        shown["is_writable"] == false && edit(address, "do=create&path=/new", CONSOLE) == 403,
        "it only reads"
    );
}

const CONSOLE: &str = "X-Console: 1\r\n";

/// The status of a change whose data are `new`.
fn edit(address: SocketAddr, query: &str, more: &str) -> u16 {
    edit_to("new", address, query, more)
}

fn edit_to(body: &str, address: SocketAddr, query: &str, more: &str) -> u16 {
    let head = format!("HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {}", body.len());
    ask(address, &format!("POST /console/tree?{query} {head}\r\n{more}\r\n{body}")).0
}

/// Danger: a slip in the editor locks everybody out, stores a password in an ACL, or overwrites another change.
#[test]
fn acls_are_edited_with_care() {
    let (server, address) = fresh(&["admin.console.writable=true"]);
    server.client(10_000).create("/app", b"", 0).expect("a node");
    let ann = format!("{CONSOLE}Authorization: digest ann:secret\r\n");
    for (scheme, id, perms, query, more, status) in [
        ("digest", "ann:secret", 31, "version=0&force=true", ann.as_str(), 400),
        ("ip", "nonsense", 31, "version=0&force=true", &ann, 400),
        ("world", "anyone", 64, "version=0", &ann, 400),
        ("world", "anyone", 1, "version=0", &ann, 428),
        ("auth", "", 31, "version=0", CONSOLE, 400),
        ("auth", "", 31, "version=0", &ann, 200),
        ("world", "anyone", 31, "version=1", CONSOLE, 403),
        ("world", "anyone", 31, "version=0", &ann, 409),
        ("world", "anyone", 1, "version=1&force=true", &ann, 200),
    ] {
        let acl = json!([{ "scheme": scheme, "id": id, "perms": perms }]).to_string();
        assert_eq!(
            edit_to(&acl, address, &format!("do=acl&path=/app&{query}"), more),
            status,
            "{acl} {query}"
        );
    }
    assert_eq!(
        tree(address, "path=/app", "")["acl"],
        json!([{ "scheme": "world", "id": "anyone", "perms": 1 }])
    );
    ["[]", "{", ""]
        .into_iter()
        .for_each(|acl| assert_eq!(edit_to(acl, address, "do=acl&path=/&version=0", &ann), 400));
}

/// Danger: an export that the shell cannot import, that shows what an ACL hides or lacks it silently, or that fills the memory.
#[test]
fn an_export_is_the_shell_s_or_is_refused() {
    let (server, address) = fresh(&[]);
    let mut client = server.client(10_000);
    for (path, data, flags) in [
        ("/app", &b"a\n\""[..], 0),
        ("/app/b", b"\xff", 0),
        ("/app/a", b"", 0),
        ("/app/a/c", b"", 0),
        ("/app/lock", b"", 1),
    ] {
        client.create(path, data, flags).expect("a node");
    }
    let export = |path: &str, more: &str| {
        let (status, _, body) = ask(
            address,
            &format!("GET /console/export?path={path} HTTP/1.0\r\nHost: localhost\r\n{more}\r\n"),
        );
        (status, body)
    };
    for path in ["/", "/app"] {
        let mut shell = support::zkfast(&["cli", "-server", &server.address.to_string(), "export", path]);
        assert_eq!(export(path, ""), (200, script::transcript(&mut shell)));
    }
    let root = tree(address, "path=/", "");
    assert_eq!([&root["descendants"], &root["children"][0]["descendants"]], [8, 4]);
    assert_eq!(export("/none", "").0, 404);

    client.auth("digest", b"ann:secret");
    let own = Acl { perms: Perms::ALL, id: zkfast_wire::Id::new("auth", "") };
    for (path, acl) in [
        ("/app/b/own", vec![own.clone()]),
        ("/app/a/shared", vec![own, Acl { perms: Perms::READ, ..Acl::OPEN }]),
    ] {
        client.call(OpCode::Create, &client::create(path, Some(b"hidden"), &acl, 0)).expect("a node");
        let (status, refusal) = export("/app", "");
        assert!(status == 403 && refusal.contains(path) && !refusal.contains("hidden"), "{refusal}");
    }
    assert!(
        export("/app", "Authorization: digest ann:secret\r\n")
            .1
            .ends_with("{\"nodes\":6,\"ephemerals\":1}\n")
    );
    // JSON takes six bytes for each of these.
    (0..6).for_each(|index| {
        drop(client.create(&format!("/app/b/{index}"), &[1; 1_000_000], 0).expect("a node"))
    });
    let (status, refusal) = export("/app/b", "Authorization: digest ann:secret\r\n");
    assert!(status == 413 && refusal.contains("zkfast cli export"), "{status}");
}

/// Danger: a follower stays green while a member is dead, or a member without a leader calls itself a follower.
#[test]
#[ignore = "needs chromium"]
fn a_follower_shows_the_ensemble_in_a_browser() {
    let lines = LINES.iter().chain(&["memoryLimit=2g"]).map(|line| (*line).to_owned()).collect();
    let shape = Shape { lines, lists_client_ports: true, sync_limit_ticks: Some(100), ..Shape::default() };
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], shape);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let other = 3 - leader - follower;
    cluster.server(follower).await_log(&["looking for a leader; clients on"]);
    let mut browser = Browser::open(&format!("http://{}/", cluster.server(follower).admin_address()));
    let states = |browser: &mut Browser| {
        browser.run("[...document.querySelectorAll('#members .badge')].map((it) => it.innerText)")
    };
    browser.see("Failure tolerance 1");
    browser.see("of 2.0 GiB");
    await_that("each member has its version and its free disk", || {
        browser.run("[...document.querySelectorAll('#members li')].filter((it) => /zkfast \\d[^]*Free disk/.test(it.innerText)).length") == 3
    });
    repeat(
        &mut cluster.server(follower).client(10_000),
        OpCode::SetData,
        &client::set("/", None, -1),
        500,
        || (),
    );

    cluster.kill(other);
    browser.see(&format!("Server {} does not answer", other + 1));
    for words in [
        "Failure tolerance 0",
        "2 of 3 serving",
        "follower, ",
        &format!("Server {} is down: connection refused", other + 1),
    ] {
        browser.see(words);
    }
    assert_eq!(
        [leader, follower, other].map(|index| states(&mut browser)[index].take()),
        ["leader", "follower", "down"]
    );
    browser.look("member-down");
    await_that("a chart shows the time under the pointer", || {
        browser.point_at(".u-over");
        browser.run("/^at \\d\\d:\\d\\d:\\d\\d$/.test(document.querySelector('figure time').innerText)")
            == true
    });

    cluster.kill(leader);
    for words in ["No quorum", "looking, 3 problems", &format!("Lost the leader, server {}", leader + 1)] {
        browser.see(words);
    }
    assert_eq!(browser.run("document.getElementById('verdict').className"), "critical");
    browser.look("no-quorum");

    [leader, other].into_iter().for_each(|index| cluster.launch(index));
    browser.see("Failure tolerance 1");
    browser.see(" joined");
    cluster.kill(follower);
    browser.see("out of date");
}

/// Danger: writes stand still or clients are disconnected, and the console does not say why.
#[test]
#[ignore = "needs chromium"]
fn overview_shows_the_reasons_for_pauses_and_disconnects() {
    let lines = LINES.iter().chain(&["maxSessionTimeout=30000"]).map(|line| (*line).to_owned()).collect();
    let shape = Shape { lines, sync_limit_ticks: Some(100), ..Shape::default() };
    let cluster = Cluster::start(&[Kind::Zkfast; 3], shape);
    let mut browser = Browser::open(&format!("http://{}/", cluster.server(cluster.leader()).admin_address()));
    browser.until("document.getElementById('pauses')?.innerText.trim() == 'None'");
    while_writes_pause(&cluster, || {
        browser.until(
            r"/^large_session_close\t[\d.]+ m?s\tnow$/m.test(document.getElementById('pauses').innerText)",
        );
    });
    browser.until(r"/^close_session\t1\t/m.test(document.getElementById('disconnects').innerText)");
    browser.look("reasons");
}

/// Danger: the console is a way round ACLs, enforced logins or the audit log; or another site's page writes through a browser.
#[test]
fn console_has_only_client_permissions() {
    let home = support::directory();
    let lines = [
        "admin.console.writable=true",
        "audit.enable=true",
        "enforce.auth.enabled=true",
        "enforce.auth.schemes=digest",
    ];
    let (server, address) = start(home.path(), &lines);
    let mut client = server.client(10_000);
    client.auth("digest", b"ann:secret");
    let own = [Acl { perms: Perms::ALL, id: zkfast_wire::Id::new("auth", "") }];
    client.call(OpCode::Create, &client::create("/own", None, &own, 0)).expect("a node");
    assert!(tree(address, "path=/", "")["error"].is_string());
    let [ann, eve] = ["ann", "eve"].map(|user| format!("{CONSOLE}Authorization: digest {user}:secret\r\n"));
    for (query, more, status) in [
        ("do=create&path=/own/a", CONSOLE, 401),
        ("do=create&path=/own/a", &ann[CONSOLE.len()..], 403),
        ("do=create&path=/own/a", &eve, 403),
        ("do=create&path=/own/a", &ann, 200),
        ("do=create&path=/none/a", &ann, 404),
        ("do=create&path=bare", &ann, 400),
        ("do=set&path=/own/a&version=0", &eve, 403),
        ("do=set&path=/own", &ann, 400),
        ("do=set&path=/own&version=0", &ann, 200),
        ("do=set&path=/own&version=0", &ann, 409),
        ("do=delete&path=/own&version=1", &ann, 409),
        ("do=delete&path=/own/a&version=0", &ann, 200),
    ] {
        assert_eq!(edit(address, query, more), status, "{query} {more}");
    }
    assert_eq!(client.get("/own", false).expect("the node").0, Some(b"new".to_vec()));
    await_that("its sessions are over", || server.monitor("zk_global_sessions").as_deref() == Some("1"));
    server.stop();
    let audit = std::fs::read_to_string(home.path().join("data/zookeeper_audit.log")).expect("an audit log");
    assert!(audit.contains("ann\tip=127.0.0.1\toperation=delete\tznode=/own/a\tresult=success"), "{audit}");
}

/// Danger: a node's name runs as a script in the browser of an operator; a key, a button or a view does nothing.
#[test]
#[ignore = "needs chromium"]
fn console_navigation_works_in_a_browser() {
    const SCRIPT: &str = "/<script>alert(1)</script>";
    let lines = LINES.iter().chain(&["admin.console.writable=true"]).map(|line| (*line).to_owned()).collect();
    let shape = Shape { lines, sync_limit_ticks: Some(100), ..Shape::default() };
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], shape);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut client = cluster.server(leader).client(30_000);
    for path in ["/<script>alert(1)<", SCRIPT, "/many"] {
        client.create(path, br#"{"<b>":"<img src=x onerror=alert(2)>"}"#, 0).expect("a node");
    }
    create_many(&mut client, "/many", 100_000);
    let mut browser = Browser::open(&format!("http://{}/", cluster.server(leader).admin_address()));
    browser.see("3 of 3 serving");
    browser.see("Requests a second");

    let mut client = cluster.server(leader).client(30_000);
    repeat(&mut client, OpCode::GetData, &client::path_watch(SCRIPT, false), 1000, || ());
    browser.press("3");
    browser.see(SCRIPT);
    browser.see("The list of sessions needs an administrator");
    browser.look("clients");
    browser.press("2");
    browser.see("100,001 znodes");
    for shown in ["Children: 1", "Children: 0"] {
        browser.press("ArrowDown");
        browser.press("Enter");
        browser.see(shown);
    }
    browser.see(SCRIPT);
    browser.see("<img src=x onerror=alert(2)>");
    browser.look("script");

    browser.run("location.hash = '#/tree?path=/many'");
    browser.see("n000499");
    browser.click("more");
    browser.see("n000999");
    browser.look("children");
    browser.press("/");
    browser.write("99999");
    browser.press("Enter");
    browser.see("Children: 1 of 100,000");

    browser.click("do-create");
    browser.write("99999 & more");
    browser.look("editor");
    browser.press("Enter");
    browser.see("Children: 2 of 100,001");
    browser.run("document.querySelector('#children a').click()");
    browser.see("(empty)");
    browser.click("do-set");
    browser.write("größer");
    browser.click("edit-do");
    browser.see("1 of data");
    let (data, _) = cluster.server(leader).client(10_000).get("/many/99999 & more", false).expect("the node");
    assert_eq!(data, Some("größer".into()));
    let downloads = support::directory();
    browser.download_to(downloads.path());
    browser.click("export");
    await_that("the export is saved", || {
        std::fs::read_to_string(downloads.path().join("99999 & more.jsonl"))
            .is_ok_and(|text| text.contains("größer"))
    });
    browser.click("do-acl");
    browser.run("document.querySelector('#entries label:last-child input').click()");
    browser.click("add-entry");
    browser.write("10.0.0.0/8");
    browser.click("edit-do");
    browser.see("you could not change it again");
    browser.look("acl");
    browser.click("edit-do");
    browser.see("1 of ACL");
    browser.see("ip:10.0.0.0/8");
    browser.click("do-delete");
    browser.click("edit-do");
    browser.see("Children: 100,000");

    let own = [Acl { perms: Perms::ALL, id: zkfast_wire::Id::new("ip", "10.0.0.1") }];
    let mut client = cluster.server(leader).client(10_000);
    client.call(OpCode::Create, &client::create("/own", None, &own, 0)).expect("a node");
    browser.run("location.hash = '#/tree?path=/'");
    browser.see("not readable");
    browser.run("location.hash = '#/tree?path=/own'");
    browser.see("The ACL does not let you read this");

    assert_eq!(edit(cluster.server(follower).admin_address(), "do=create&path=/forwarded", CONSOLE), 200);
    cluster.kill(follower);
    browser.run("location.hash = '#/'");
    browser.see("not connected");
    browser.look("overview");
}
