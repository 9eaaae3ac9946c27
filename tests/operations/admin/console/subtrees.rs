//! The sizes of subtrees, the order by size, and the deletion of a subtree.

use super::{
    super::{ask, browser::Browser, fresh, start},
    CONSOLE, WRITABLE, create_many, ensemble,
    history::run_printed,
    history_pages, own_acl, tree,
};
use serde_json::{Value, json};
use std::{net::SocketAddr, path::Path};
use support::{Client, Kind, Server, Settings, client, script};
use zkfast_wire::{Acl, ErrorCode, OpCode, Perms};

const ANN: &str = "Authorization: digest ann:secret\r\n";

/// Creates each znode with so many bytes of data.
fn plant(client: &mut Client, znodes: &[(&str, usize)]) {
    for (path, bytes) in znodes {
        client.create(path, &vec![0; *bytes], 0).expect(path);
    }
}

fn protect(client: &mut Client, path: &str, acl: &[Acl<'_>]) {
    client.call(OpCode::SetAcl, &client::set_acl(path, acl, -1)).expect(path);
}

/// Only the client's user may change the znode.
fn shared_acl() -> [Acl<'static>; 2] {
    [own_acl()[0].clone(), Acl { perms: Perms::READ, ..Acl::OPEN }]
}

fn names(page: &Value) -> Vec<&str> {
    let children = page["children"].as_array().unwrap_or_else(|| panic!("{page}"));
    children.iter().map(|child| child["name"].as_str().expect("a name")).collect()
}

/// The query that confirms the present state of `path`.
fn confirmed(address: SocketAddr, path: &str) -> String {
    let page = tree(address, "path=/&sort=znodes", ANN);
    format!("path={path}&through={}", page["counted_at"].as_str().expect("a zxid"))
}

fn delete_once(address: SocketAddr, query: &str, more: &str) -> (u16, Value) {
    let head = format!("HTTP/1.0\r\nHost: localhost\r\nContent-Length: 0\r\n{more}\r\n");
    let (status, _, body) = ask(address, &format!("POST /console/tree?do=deleteall&{query} {head}"));
    (status, serde_json::from_str(&body).expect("JSON"))
}

/// Repeats the request as the page does. Returns the last status and reply, with the totals of all replies.
fn delete_all(address: SocketAddr, query: &str, more: &str) -> (u16, Value) {
    let mut totals = [("deleted_znodes", 0), ("deleted_bytes", 0)];
    let mut earlier = String::new();
    loop {
        let (status, mut reply) = delete_once(address, &format!("{query}&earlier={earlier}"), more);
        earlier = reply["earlier"].as_str().unwrap_or_default().to_owned();
        for (name, total) in &mut totals {
            *total += reply[*name].as_u64().expect(name);
            reply[*name] = (*total).into();
        }
        if reply["remains"] != "more" {
            return (status, reply);
        }
    }
}

fn outcome((_, reply): (u16, Value)) -> Value {
    json!([reply["deleted_znodes"], reply["deleted_bytes"], reply["remains"], reply["error"]])
}

/// Danger: a subtree's size differs from `du`, or the order covers only the first page of names.
#[test]
fn sizes_agree_with_du_and_all_children_are_sorted() {
    let (server, address) = fresh(&WRITABLE);
    let mut client = server.client(600_000);
    plant(
        &mut client,
        &[("/app", 7), ("/app/z-heavy", 1), ("/app/z-heavy/a", 0), ("/app/z-heavy/a/b", 90_000)],
    );
    create_many(&mut client, "/app", 600);
    plant(&mut client, &[("/app/z-wide", 20), ("/app/z-wide-leaf", 300)]);
    create_many(&mut client, "/app/z-wide", 1500);
    let du =
        script::run(&mut support::zkfast(&["cli", "-server", &server.address.to_string(), "du", "/app"]))
            .ok();
    for (sort, first) in [
        ("bytes", ["z-heavy", "z-wide-leaf", "z-wide", "n000000"]),
        ("znodes", ["z-wide", "z-heavy", "n000000", "n000001"]),
        ("name&after=n000598", ["n000599", "z-heavy", "z-wide", "z-wide-leaf"]),
    ] {
        let page = tree(address, &format!("path=/app&sort={sort}"), "");
        assert_eq!(names(&page)[..4], first, "{sort}");
        assert!(names(&page).len() <= 500 && page["matching"] == 603, "{sort}");
        let rows = names(&page).into_iter().zip(page["children"].as_array().expect("children"));
        for (path, size) in
            rows.map(|(name, row)| (format!("/app/{name}"), row)).chain([("/app".into(), &page)])
        {
            let znodes = size["descendants"].as_u64().expect("a count") + 1;
            let line = format!("{}\t{znodes}\t{path}", size["subtree_bytes"]);
            assert!(du.lines().any(|printed| printed == line), "{sort}: {line}");
        }
    }
    assert_eq!(names(&tree(address, "path=/app&sort=bytes&find=WIDE", "")), ["z-wide-leaf", "z-wide"]);
    assert_eq!(tree(address, "path=/app&sort=age", "")["error"], "sort must be name, bytes or znodes.");
}

/// Danger: a total, the order or another user's cached page reveals the size of data that an ACL hides.
#[test]
fn sizes_leave_out_unreadable_data() {
    let (server, address) = fresh(&WRITABLE);
    let mut ann = server.client_as("ann:secret", 600_000);
    plant(&mut ann, &[("/a", 0), ("/a/own", 1000), ("/a/own/open", 100), ("/a/own/b", 0), ("/a/owner", 10)]);
    // Polls share a page for a multiple of the time that its count took.
    create_many(&mut ann, "/a/own/b", 5000);
    protect(&mut ann, "/a/own", &own_acl());
    for (sort, order) in
        [("name", ["own", "owner"]), ("bytes", ["owner", "own"]), ("znodes", ["owner", "own"])]
    {
        let query = format!("path=/a&sort={sort}&poll=true");
        let [own, other] = [ANN, ""].map(|login| tree(address, &query, login));
        let sizes = [&own, &other].map(|page| json!([page["subtree_bytes"], page["has_unreadable"]]));
        assert_eq!(sizes, [json!([1110, false]), json!([10, true])], "{sort}");
        assert_eq!((names(&own), names(&other)), (vec!["own", "owner"], order.to_vec()), "{sort}");
    }
}

/// Danger: the deletion of a subtree is a way round the rules for other changes, or removes system znodes.
#[test]
fn deletion_follows_the_rules_of_other_changes() {
    let (server, address) = fresh(&[]);
    plant(&mut server.client(10_000), &[("/app", 0)]);
    assert_eq!(delete_all(address, &confirmed(address, "/app"), CONSOLE).0, 403, "the console only reads");

    let home = support::directory();
    let lines = ["audit.enable=true", "enforce.auth.enabled=true", "enforce.auth.schemes=digest"];
    let (server, address) = start(home.path(), &[&WRITABLE[..], &lines].concat());
    let mut client = server.client_as("ann:secret", 600_000);
    plant(&mut client, &[("/app", 1), ("/app/a", 2), ("/zookeeper/quota/app", 0), ("/zookeepers", 0)]);
    protect(&mut client, "/app", &shared_acl());
    let [ann, eve] = ["ann", "eve"].map(|user| format!("{CONSOLE}Authorization: digest {user}:secret\r\n"));
    for (path, more, status, znodes) in [
        ("/app", CONSOLE, 401, 0),
        ("/app", ANN, 403, 0),
        ("/app", &eve, 403, 0),
        ("/", &ann, 400, 0),
        ("", &ann, 400, 0),
        ("/zookeeper", &ann, 400, 0),
        ("/zookeeper/quota", &ann, 400, 0),
        ("/zookeeper/quota/app", &ann, 400, 0),
        ("/app&through=", &ann, 400, 0),
        ("/zookeepers", &ann, 200, 1),
        ("/app", &ann, 200, 2),
    ] {
        let (answered, reply) = delete_all(address, &confirmed(address, path), more);
        assert_eq!((answered, &reply["deleted_znodes"]), (status, &json!(znodes)), "{path} {more}: {reply}");
    }
    assert_eq!(client.children("/", false).expect("the root").0, ["zookeeper"]);
    client.exists("/zookeeper/quota/app", false).expect("a system znode");
    support::await_that("its sessions are over", || {
        server.monitor("zk_global_sessions").as_deref() == Some("1")
    });
    server.stop();
    let audit = std::fs::read_to_string(home.path().join("data/zookeeper_audit.log")).expect("an audit log");
    assert!(audit.contains("ann\tip=127.0.0.1\toperation=delete\tznode=/app/a\tresult=success"), "{audit}");
}

/// Danger: a deletion removes znodes that nobody has confirmed, or misreports how far it got.
#[test]
fn partial_deletion_reports_what_is_gone() {
    let (server, address) = fresh(&[&WRITABLE[..], &["jute.maxbuffer=1024"]].concat());
    let mut ann = server.client_as("ann:secret", 600_000);
    plant(&mut ann, &[("/app", 1), ("/app/old", 0), ("/app/kept", 0), ("/app/kept/a", 5), ("/apple", 0)]);
    (0..200).for_each(|index| plant(&mut ann, &[(&format!("/app/old/{index}"), 10)]));
    let query = confirmed(address, "/app");
    let left = || tree(address, "path=/app", ANN)["descendants"].as_u64().expect("a count");

    protect(&mut ann, "/app/kept", &own_acl());
    let (status, reply) = delete_all(address, &query, CONSOLE);
    assert!(
        status == 403 && reply["error"].to_string().contains("/app/kept does not let you read"),
        "{reply}"
    );
    assert_eq!(reply["deleted_znodes"], 203 - left());

    protect(&mut ann, "/app/kept", &shared_acl());
    let (before, (status, reply)) = (left(), delete_all(address, &query, CONSOLE));
    assert!(status == 403 && reply["error"].to_string().contains("Cannot delete /app/kept/a"), "{reply}");
    let gone = before - left();
    assert!(gone > 0, "the ACL stops it midway");
    assert_eq!([&reply["deleted_znodes"], &reply["deleted_bytes"]], [gone, 10 * gone]);

    plant(&mut ann, &[("/app/kept/new", 0)]);
    let more = format!("{CONSOLE}{ANN}");
    assert_eq!(delete_all(address, &query, &more).1["remains"], "newer");
    assert_eq!((left(), ann.children("/app/kept", false).expect("a parent").0), (2, vec!["new".to_owned()]));
    assert_eq!(
        outcome(delete_all(address, &confirmed(address, "/app"), &more)),
        json!([3, 1, "nothing", null])
    );
    ann.exists("/apple", false).expect("a sibling");
}

/// Danger: a deletion fails, or counts too much, when another client deletes the same znodes.
#[test]
fn concurrent_deletions_count_each_znode_once() {
    let (server, address) = fresh(&WRITABLE);
    let mut client = server.client(600_000);
    plant(&mut client, &[("/queue", 0)]);
    create_many(&mut client, "/queue", 2000);
    let query = confirmed(address, "/queue");
    let replies = std::thread::scope(|scope| {
        let threads = [(); 2].map(|()| scope.spawn(|| delete_all(address, &query, CONSOLE).1));
        threads.map(|thread| thread.join().expect("a reply"))
    });
    assert!(replies.iter().all(|reply| reply["remains"] == "nothing"), "{replies:?}");
    assert_eq!(replies.iter().filter_map(|reply| reply["deleted_znodes"].as_u64()).sum::<u64>(), 2001);
}

/// Deletes `/jobs` in several requests, while another client finishes a job. The later requests have the
/// headers `later`. `undo_of` gets the first and the last reply.
fn delete_slowly_and_undo(later: &str, undo_of: impl Fn(SocketAddr, [Value; 2]) -> Value) {
    const JOBS: usize = 5000;
    // The limit makes the deletion take several requests.
    let home = support::directory();
    let (server, address) = start(home.path(), &[&WRITABLE[..], &["maxClientRequestsPerSecond=15"]].concat());
    let mut client = server.client(600_000);
    plant(&mut client, &[("/jobs", 0)]);
    create_many(&mut client, "/jobs", JOBS);
    let query = confirmed(address, "/jobs");
    let (_, first) = delete_once(address, &query, CONSOLE);
    let mut consumer = server.client(600_000);
    let done = consumer.children("/jobs", false).expect("the parent").0.remove(0);
    consumer.delete(&format!("/jobs/{done}"), -1).expect("a job");
    let mut reply = first.clone();
    while reply["remains"] == "more" {
        let earlier = reply["earlier"].as_str().expect("a text");
        reply = delete_once(address, &format!("{query}&earlier={earlier}"), later).1;
    }
    support::await_that("the deletion's sessions are over", || {
        server.monitor("zk_global_sessions").as_deref() == Some("2")
    });
    let names = children_after_undo(server, home.path(), &undo_of(address, [first, reply]), "/jobs");
    assert_eq!((names.len(), names.contains(&done)), (JOBS - 1, false));
}

/// Restarts the server without its limit on requests, and runs the `undo` command.
fn children_after_undo(server: Server, home: &Path, undo: &Value, parent: &str) -> Vec<String> {
    let port = server.address.port();
    server.stop();
    let server = Server::start_at(Kind::Zkfast, home, port, &Settings::with(&WRITABLE));
    run_printed(undo);
    server.client(600_000).children(parent, false).expect("the parent").0
}

/// Danger: the history offers to undo the whole deletion, and restores only its last request.
#[test]
fn undo_in_the_history_covers_all_requests_of_a_deletion() {
    delete_slowly_and_undo(CONSOLE, |address, _| {
        history_pages(address, "/jobs")[0]["changes"][0]["undo"]["command"].clone()
    });
}

/// Danger: another login gets the deletion's session, or the undo for several sessions revives the job of a
/// client that connected between them.
#[test]
fn undo_in_the_reply_covers_all_sessions_of_a_deletion_and_no_other() {
    delete_slowly_and_undo(&format!("{CONSOLE}{ANN}"), |_, [first, last]| {
        assert_ne!(first["earlier"], last["earlier"]);
        last["undo"].clone()
    });
}

/// Danger: a full tree cannot be sized or freed, because a list of children or a recursion is too large.
#[test]
fn wide_and_deep_subtrees_are_deleted_from_a_full_tree() {
    const DEPTH: usize = 1000;
    const ITEM_BYTES: usize = 10_000;
    let (server, address) = fresh(&[&WRITABLE[..], &["memoryLimit=64m"]].concat());
    let mut client = server.client(600_000);
    let create =
        |path: String, bytes| (OpCode::Create, client::create(&path, Some(&vec![0; bytes]), &[Acl::OPEN], 0));
    client.call_all((1..=DEPTH).map(|depth| create("/d".repeat(depth), 1)));
    plant(&mut client, &[("/wide", ITEM_BYTES)]);
    // The names together exceed jute.maxbuffer.
    for batch in 0.. {
        let parts =
            Vec::from_iter((0..20).map(|index| create(format!("/wide/{batch}-{index:01000}"), ITEM_BYTES)));
        let reply = client.call(OpCode::Multi, &client::multi(&parts));
        if !reply.is_ok_and(|body| client::multi_errors(&body).is_none()) {
            break;
        }
    }
    let grow = |client: &mut Client| client.create("/more", &[0; 500_000], 0).err();
    assert_eq!(grow(&mut client), Some(ErrorCode::QUOTA_EXCEEDED.0));
    let wide = client.exists("/wide", false).expect("the parent").num_children + 1;
    let page = tree(address, "path=/&sort=bytes", "");
    assert_eq!(names(&page)[..2], ["wide", "d"]);
    for (path, znodes, bytes) in [("/wide", wide as usize, ITEM_BYTES), ("/d", DEPTH, 1)] {
        let deleted = delete_all(address, &confirmed(address, path), CONSOLE);
        assert_eq!(outcome(deleted), json!([znodes, znodes * bytes, "nothing", null]), "{path}");
    }
    support::await_that("writes are accepted again", || grow(&mut client).is_none());
}

impl Browser {
    fn sort_children_by(&mut self, order: &str, first_row: &str) {
        self.choose("children-sort", order);
        self.until(&format!("children.innerText.startsWith({first_row:?})"));
    }

    fn begin_deletion(&mut self, path: &str) {
        self.go_to(path);
        self.ask_to_delete_any_size();
        self.tap("#subtree-do");
    }

    fn ask_to_delete_any_size(&mut self) {
        self.until("!browser.inert && document.getElementById('do-delete').innerText == 'Delete subtree'");
        self.tap("#do-delete");
    }

    fn ask_to_delete(&mut self, size: &str) {
        self.ask_to_delete_any_size();
        self.see(&format!("everything below it: {size}."));
    }
}

/// Danger: the page hides the largest subtree, deletes without naming its size, takes a name for HTML, or
/// cannot be used on a phone.
#[test]
#[ignore = "needs chromium"]
fn largest_subtree_is_found_and_deleted_on_a_phone() {
    const LEAK: &str = "/z<img src=x onerror=alert(1)>-with-a-name-that-is-wider-than-the-screen-of-a-phone";
    let cluster = ensemble();
    let mut client = cluster.server(cluster.leader()).client(600_000);
    create_many(&mut client, "", 600);
    create_many(&mut client, "/n000599", 100);
    plant(&mut client, &[(LEAK, 0)]);
    (0..39).for_each(|index| plant(&mut client, &[(&format!("{LEAK}/{index}"), 51_200)]));
    client.create(&format!("{LEAK}/lock"), &[0; 51_200], 1).expect("an ephemeral");
    let address = cluster.server(cluster.follower()).admin_address();
    let mut browser = Browser::open(&format!("http://{address}/#/tree"));
    browser.see("745 znodes");
    browser.use_phone();
    assert_eq!(browser.run("document.getElementById('do-delete').disabled"), true, "the root stays");
    browser.sort_children_by("bytes", &format!("{}\n41 znodes, 2.0 MiB", &LEAK[1..]));
    browser.see("The 500 largest are shown.");
    browser.look("sizes");
    browser.use_phone();
    browser.tap("#children a");
    browser.see("Children: 40");
    browser.ask_to_delete("41 znodes, 2.0 MiB");
    browser.see("Ephemeral znodes among them: 1.");
    assert_eq!(browser.text("subtree-title"), format!("Delete {LEAK}"));
    browser.look("delete-subtree");
    browser.use_phone();
    // The key must not confirm.
    browser.press("Enter");
    browser.until("!subtree.open");

    protect(&mut client, LEAK, &[Acl { perms: Perms(Perms::READ.0 | Perms::ADMIN.0), ..Acl::OPEN }]);
    browser.ask_to_delete("41 znodes, 2.0 MiB");
    browser.tap("#subtree-do");
    browser.see("Stopped after deleting 0 znodes, 0 B. The rest remains.");
    browser.see(&format!("Cannot delete {LEAK}/0"));
    browser.tap("#subtree-cancel");

    protect(&mut client, LEAK, &[Acl::OPEN]);
    browser.ask_to_delete("41 znodes, 2.0 MiB");
    browser.tap("#subtree-do");
    browser.see("Deleted 41 znodes, 2.0 MiB.");
    browser.tap("#subtree-cancel");
    browser.see("Children: 601");
    browser.sort_children_by("znodes", "n000599\n101 znodes, 0 B");
    client.sync("/");
    assert_eq!(client.exists(LEAK, false).err(), Some(ErrorCode::NO_NODE.0));
}

/// Danger: a long deletion shows no progress, cannot be stopped, or reports only its last request.
#[test]
#[ignore = "needs chromium"]
fn long_deletion_shows_progress_and_stops() {
    const CHILDREN: usize = 20_000;
    // The limit keeps the deletion from ending by itself.
    let home = support::directory();
    let (server, address) = start(home.path(), &[&WRITABLE[..], &["maxClientRequestsPerSecond=10"]].concat());
    let mut client = server.client(600_000);
    plant(&mut client, &[("/many", 0)]);
    create_many(&mut client, "/many", CHILDREN);
    let mut browser = Browser::open(&format!("http://{address}/#/tree?path=/many"));
    browser.see("Children: 20,000");
    browser.ask_to_delete("20,001 znodes, 0 B");
    browser.tap("#subtree-do");
    browser.see("so far");
    browser.press("Escape");
    browser.see("The rest remains.");
    let gone = CHILDREN - client.exists("/many", false).expect("the parent").num_children as usize;
    let report = browser.text("subtree-text").replace(',', "");
    assert_eq!(report, format!("Stopped after deleting {gone} znodes 0 B. The rest remains."));
    let undo = browser.text("subtree-command").into();
    assert_eq!(children_after_undo(server, home.path(), &undo, "/many").len(), CHILDREN);
}

/// Danger: after Stop and a second deletion, the last undo command restores only the second part. Or it also
/// restores an unrelated subtree, or a deletion that was complete.
#[test]
#[ignore = "needs chromium"]
fn one_undo_command_covers_a_stopped_deletion_and_the_next() {
    const CHILDREN: usize = 3000;
    for (first, second, reloads) in
        [("/a/many", "/a/many", false), ("/a/many", "/a", true), ("/a", "/a/many", false)]
    {
        // The limit makes the deletion take several requests.
        let home = support::directory();
        let (server, address) =
            start(home.path(), &[&WRITABLE[..], &["maxClientRequestsPerSecond=10"]].concat());
        let mut client = server.client(600_000);
        plant(&mut client, &[("/a", 0), ("/a/many", 0), ("/a/done", 0), ("/a/done/child", 0)]);
        create_many(&mut client, "/a/many", CHILDREN);
        let mut browser = Browser::open(&format!("http://{address}/#/tree"));
        browser.see("Children: 2");
        browser.begin_deletion("/a/done");
        browser.see("Deleted 2 znodes");
        browser.click("subtree-cancel");
        browser.begin_deletion(first);
        browser.click("subtree-cancel");
        browser.see("The rest remains.");
        assert!(!browser.text("subtree-undo").contains("unfinished"));
        browser.click("subtree-cancel");
        if reloads {
            browser.reload();
            browser.see("Children: ");
        }
        browser.begin_deletion(second);
        browser.see("Deleted ");
        browser.see("this deletion and the unfinished one");
        browser.look("second-deletion");
        let undo = browser.text("subtree-command");
        let root = if first == second { first } else { "/a" };
        assert!(undo.starts_with(&format!("zkfast undo {root} ")), "{undo}");
        assert_eq!(undo.split_once("--by ").expect("sessions").1.matches("0x").count(), 2, "{undo}");
        assert_eq!(children_after_undo(server, home.path(), &undo.into(), "/a/many").len(), CHILDREN);
    }
}
