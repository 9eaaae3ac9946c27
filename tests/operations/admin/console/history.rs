//! The history of a znode: its changes, its old values, its commands, and who may see them.

use super::{
    super::{LINES, fresh, start},
    create_many, get_json, history_pages, open_on_follower, own_acl,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;
use std::fs;
use support::{
    Kind, await_that, client,
    cluster::{Cluster, Shape},
    http, script,
};
use zkfast_storage::DataDirs;
use zkfast_wire::{Acl, OpCode};

pub(super) fn run_printed(command: &Value) -> String {
    script::follow_advice(&format!("run: {}", command.as_str().expect("a command"))).ok()
}

/// Danger: the history misses another client's change, runs a value as a script, or prints a wrong command.
#[test]
#[ignore = "needs chromium"]
fn history_on_a_follower_restores_a_value_and_a_deleted_subtree() {
    const PATH: &str = "/services/checkout";
    let (cluster, mut browser) = open_on_follower(PATH);
    let follower = cluster.server(cluster.follower());
    let mut ann = follower.client_as("ann:secret", 600_000);
    let config = |pool| format!(r#"{{"database":"orders","poolSize":{pool},"timeoutMs":2500}}"#).into_bytes();
    let children = ["flags", "instances", "leader", "routes"].map(|name| format!("{PATH}/{name}"));
    for path in ["/services", PATH].into_iter().chain(children.iter().map(String::as_str)) {
        ann.create(path, &config(64), 0).expect("a node");
    }
    ann.set(PATH, &config(4), -1).expect("a write");
    browser.see("1 of data");
    browser.click("history-show");
    browser.see("History needs an administrator. Run \"zkfast status\"");
    browser.log_in_locally(&super::local_password(follower.admin_address()));
    browser.see_history("-   \"poolSize\": 64,\n+   \"poolSize\": 4,");
    browser.see_history("ann from 127.0.0.1");
    browser.see("This server has no older log");
    browser.see("Edit old value");
    browser.look("history");
    browser.run("document.querySelector('.load').click()");
    browser.save();
    assert_eq!(ann.get(PATH, false).expect("the node").0, Some(config(64)));
    browser.see("has newer changes");
    await_that("the console's own edit has its user", || {
        browser.see_history("+   \"poolSize\": 64,");
        browser.text("changes").contains("local:zkfast.login")
    });

    let mut other = cluster.server(cluster.leader()).client(600_000);
    other.set(PATH, b"<img src=x onerror=alert(1)>", -1).expect("a write");
    let acl = [own_acl()[0].clone(), Acl::OPEN];
    ann.call(OpCode::SetAcl, &client::set_acl(PATH, &acl, -1)).expect("an ACL");
    for path in children.iter().map(String::as_str).chain([PATH]) {
        other.delete(path, -1).expect("a delete");
    }
    browser.see("There is no such node");
    browser.see_history("To undo all 5 changes");
    browser.see("- <img src=x onerror=alert(1)>");
    browser.see("+ digest:ann:x:cdrwa");
    browser.see(&format!("try the console of server {}", cluster.leader() + 1));
    browser.look("deleted");
    assert!(
        run_printed(&browser.run("document.querySelector('#history-all code').innerText"))
            .contains("deleteall")
    );
    let undo = browser.run("document.querySelector('.command').innerText + ' --yes'");
    run_printed(&undo);
    browser.see("Children: 4");

    browser.log_out();
    assert_eq!(browser.text("changes"), "", "the next user does not see the old values");
}

/// Danger: old values reach a caller who may not take a backup.
#[test]
fn history_needs_the_permission_of_a_backup() {
    for (line, expected) in [
        ("audit.enable=true", [401, 403, 403, 200]),
        ("admin.trustRootAcl=true", [401, 403, 200, 200]),
        ("admin.snapshot.enabled=false", [401, 403, 403, 501]),
    ] {
        let (server, address) = fresh(&[line]);
        let request = client::set_acl("/", &own_acl(), -1);
        server.client_as("ann:secret", 10_000).call(OpCode::SetAcl, &request).expect("an ACL");
        let [eve, ann] = ["eve", "ann"].map(|user| format!("Authorization: digest {user}:secret\r\n"));
        let logins = ["", &eve, &ann, &http::local_login(address)];
        for path in ["/console/history?path=/", "/backup/log?stored=true"] {
            assert_eq!(logins.map(|login| get_json(address, path, login).0), expected, "{path} {line}");
        }
    }
}

/// Danger: a page is unbounded, changes are lost between pages or files, or damage passes for no change.
#[test]
fn pages_are_bounded_and_list_each_change_once() {
    let home = support::directory();
    let value = |number: u8| vec![number; if number < 115 { 1 } else { 900_000 }];
    for numbers in [0..60, 60..120] {
        let (server, _) = start(home.path(), &[]);
        let mut client = server.client(10_000);
        client.call_all(numbers.map(|number| (OpCode::SetData, client::set("/", Some(&value(number)), -1))));
        assert_eq!(client.set("/", b"refused", 999).err(), Some(-103), "a wrong version");
        server.stop();
    }
    let (_server, address) = start(home.path(), &[]);
    let changes = |page: &Value| page["changes"].as_array().expect("changes").clone();
    let pages = history_pages(address, "/");
    assert_eq!(Vec::from_iter(pages.iter().map(|page| changes(page).len())), [2, 2, 50, 50, 16]);
    let expected = (0..120).rev().map(|number| STANDARD.encode(value(number)));
    assert!(pages.iter().flat_map(changes).map(|mut change| change["data"].take()).eq(expected));
    assert_eq!(pages[0]["searched_from"]["zxid"], pages[0]["changes"][1]["zxid"]);

    assert!(pages.iter().all(|page| page["gap"].is_null()), "{pages:?}");

    let oldest = &DataDirs::new(&home.path().join("data"), None).logs().expect("logs")[0].path;
    fs::write(oldest, "not a log").expect("a file");
    let last = history_pages(address, "/").pop().expect("a page");
    assert!(last["gap"].as_str().is_some_and(|gap| gap.contains("damaged")), "{last}");
    fs::remove_file(oldest).expect("a purge");
    let last = history_pages(address, "/").pop().expect("a page");
    assert_eq!(last["base"]["data"], STANDARD.encode(value(59)), "a snapshot has the value before the logs");
    assert!(last["gap"].as_str().is_some_and(|gap| gap.contains("lack the transactions through")), "{last}");
    for query in ["path=bare", "path=/&through=7", "path=/&through=0x-1"] {
        assert_eq!(
            get_json(address, &format!("/console/history?{query}"), &http::local_login(address)).0,
            400
        );
    }
}

/// Danger: a member that was down hides the gap, and compares a value with one from before it.
#[test]
fn member_that_received_a_snapshot_reports_the_gap() {
    let lines = [&LINES[..], &["forceSnapshotSync=true"]].concat();
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::with(&lines));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.server(follower).client(10_000).create("/a", b"first", 0).expect("a node");
    cluster.stop(follower);
    cluster.server(leader).client(10_000).set("/a", b"missed", -1).expect("a write");
    cluster.join(follower);
    let before_any_log = history_pages(cluster.server(follower).admin_address(), "/a");
    assert!(before_any_log[0]["gap"].is_string(), "{before_any_log:?}");
    cluster.server(follower).client(10_000).set("/a", b"last", -1).expect("a write");
    let pages = || history_pages(cluster.server(follower).admin_address(), "/a");
    await_that("the log has the write", || pages()[0]["changes"][0]["data"] == STANDARD.encode("last"));
    let pages = pages();
    assert!(pages[0]["gap"].is_string(), "{pages:?}");
    assert_eq!(pages[0]["base"]["data"], STANDARD.encode("missed"));
    assert_eq!(pages[1]["changes"][0]["data"], STANDARD.encode("first"));
    run_printed(&pages[0]["changes"][0]["undo"]["command"]);
    assert_eq!(
        super::tree(cluster.server(follower).admin_address(), "path=/a", "")["data"],
        pages[0]["base"]["data"]
    );
}

/// Danger: a lost log between two others passes for a period without changes.
#[test]
fn lost_log_ends_a_page_with_its_period() {
    let home = support::directory();
    for value in ["first", "lost", "last"] {
        let (server, _) = start(home.path(), &[]);
        server.client(10_000).set("/", value.as_bytes(), -1).expect("a write");
        server.stop();
    }
    let (_server, address) = start(home.path(), &[]);
    let logs = DataDirs::new(&home.path().join("data"), None).logs().expect("logs");
    fs::remove_file(&logs[1].path).expect("a log");
    let pages = history_pages(address, "/");
    let period = format!("lack the transactions after {}", zkfast_wire::Zxid(logs[1].zxid.0 - 1));
    assert!(pages[0]["gap"].as_str().is_some_and(|gap| gap.contains(&period)), "{pages:?}");
    assert_eq!(pages[1]["changes"][0]["data"], STANDARD.encode("first"));
}

/// Danger: the command for a long recursive delete restores only its end.
#[test]
#[ignore = "slow"]
fn undo_command_covers_a_delete_that_spans_stretches_of_the_log() {
    // A stretch has 100,000 transactions. Another client writes most of them, because the server groups only
    // the deletes, and would exceed its time limit on a busy machine if there were that many.
    const CHILDREN: usize = 130;
    const WRITES_BETWEEN_DELETES: usize = 1000;
    let (server, address) = fresh(&[]);
    let (mut client, mut other) = (server.client(10_000), server.client(10_000));
    client.create("/it's", b"", 0).expect("a node");
    create_many(&mut client, "/it's", CHILDREN);
    for index in 0..CHILDREN {
        client.delete(&format!("/it's/n{index:06}"), -1).expect("a delete");
        other.call_all((0..WRITES_BETWEEN_DELETES).map(|_| (OpCode::SetData, client::set("/", None, -1))));
    }
    client.delete("/it's", -1).expect("a delete");
    let pages = history_pages(address, "/it's");
    let changes = Vec::from_iter(pages.iter().flat_map(|page| page["changes"].as_array().expect("changes")));
    assert_eq!(Vec::from_iter(changes.iter().map(|change| &change["action"])), ["delete", "create"]);
    let undo = &changes[0]["undo"];
    assert!(undo["command"].as_str().is_some_and(|command| command.starts_with("zkfast undo ")), "{undo}");
    assert_eq!(undo["count"], CHILDREN + 1);
}
