//! The tree follows other clients without disturbing its user, and a login survives a reload.

use super::{
    super::{browser::Browser, fresh},
    CONSOLE, create_many, get_json, open_on_follower, own_acl,
};
use serde_json::json;
use std::time::{Duration, Instant};
use support::{await_that, client, script, skip};
use zkfast_wire::{Acl, OpCode};

/// Danger: the list is stale, or a refresh moves the rows or the selection.
#[test]
#[ignore = "needs chromium"]
fn tree_of_a_follower_follows_changes_among_a_hundred_thousand_children() {
    let (cluster, mut browser) = open_on_follower("/many");
    browser.see("There is no such node");
    let mut client = cluster.server(cluster.leader()).client(600_000);
    client.create("/many", b"selected, first", 0).expect("a node");
    create_many(&mut client, "/many", 100_000);
    browser.see("Children: 100,000");
    browser.click("more");
    browser.see("n000999");
    browser.run("row = document.querySelector('[title=n000800] a'); row.focus()");
    let place = "[Math.round(row.getBoundingClientRect().top / 4), row.isConnected, `${getSelection()}`]";
    browser.run("getSelection().setBaseAndExtent(data.firstChild, 0, data.firstChild, 8)");
    let before = browser.run(place);
    assert_eq!(before[2], "selected");

    client.delete("/many/n000760", -1).expect("a delete");
    client.set("/many/n000800", &[0; 777], -1).expect("a write");
    client.set("/many", b"selected, second", -1).expect("a write");
    client.create("/many/n000801<img src=x onerror=alert(1)>", b"", 0).expect("a node");
    let changed = Instant::now();
    for words in ["n000801<img src=x", "777 B", "selected, second"] {
        browser.see(words);
    }
    if skip::measures("the console follows a change within 2 s") {
        assert!(changed.elapsed() < Duration::from_secs(2), "{:?}", changed.elapsed());
    }
    assert!(!browser.text("children").contains("n000760"));
    assert_eq!(browser.run(place), before);

    client.set("/many", b"replaced", -1).expect("a write");
    browser.see("Clear your selection");
    assert_eq!(browser.run(place), before);
    browser.run("getSelection().removeAllRanges()");
    browser.see("replaced");
    browser.look("live");
    client.delete("/many/n000000", -1).expect("a delete");
    browser.run("children.scrollTop = 0");
    await_that("rows are updated when they are visible", || browser.text("children").starts_with("n000001"));

    let address = cluster.server(cluster.follower()).admin_address();
    let tag = get_json(address, "/console/tree?path=/many", "").1["data_tag"].take();
    let poll = format!("/console/tree?path=/many&poll=true&known={}", tag.as_str().expect("a tag"));
    assert_eq!(get_json(address, &poll, "").1.get("data"), None, "a poll does not repeat the value");
}

/// Danger: a conflict loses what was typed, or overwrites a value that the user has not seen.
#[test]
#[ignore = "needs chromium"]
fn conflict_shows_both_values_and_keeps_the_typed_text() {
    let (cluster, mut browser) = open_on_follower("/limit");
    let mut client = cluster.server(cluster.leader()).client(600_000);
    client.create("/limit", b"rate=10", 0).expect("a node");
    browser.see("rate=10");
    browser.click("do-set");
    browser.fill("new-data", "rate=20");
    // The new znode has the same version.
    client.delete("/limit", -1).expect("a delete");
    client.create("/limit", b"rate=<b>30</b>", 0).expect("a node");
    browser.see("rate=<b>30</b>");
    browser.click("edit-do");
    browser.see("- rate=<b>30</b>\n+ rate=20");
    browser.look("conflict");
    assert_eq!(client.get("/limit", false).expect("the node").1.version, 0);
    client.set("/limit", b"rate=40", -1).expect("a write");
    browser.click("edit-do");
    browser.see("- rate=40\n+ rate=20");
    browser.save();
    assert_eq!(client.get("/limit", false).expect("the node").0, Some("rate=20".into()));

    browser.click("do-set");
    browser.fill("new-data", "rate=50");
    client.delete("/limit", -1).expect("a delete");
    browser.click("edit-do");
    browser.see("Another client has deleted the znode");
    browser.save();
    assert_eq!(client.get("/limit", false).expect("the node").0, Some("rate=50".into()));
}

/// Danger: the browser stores a password, or a ticket outlives its login.
#[test]
#[ignore = "needs chromium"]
fn login_survives_a_reload_without_a_stored_password() {
    let (server, address) = fresh(&["admin.console.writable=true"]);
    let mut client = server.client_as("ann:sécret words", 10_000);
    client.call(OpCode::Create, &client::create("/own", Some(b"hidden"), &own_acl(), 0)).expect("a node");
    let mut browser = Browser::open(&format!("http://{address}/#/tree?path=/own"));
    browser.see("does not let you read");
    browser.log_in("ann", "sécret words");
    browser.see("hidden");
    browser.run("addEventListener('pagehide', () => localStorage.seen = Object.values(sessionStorage))");
    browser.reload();
    browser.see("hidden");
    assert_eq!(browser.run("Object.keys(JSON.parse(localStorage.seen))"), json!(["user", "ticket", "left"]));
    assert_eq!(browser.run("Object.keys({ ...sessionStorage, ...localStorage }) + document.cookie"), "seen");
    browser.click("do-set");
    browser.fill("new-data", "edited");
    browser.save();

    let ticket = browser.run("JSON.parse(localStorage.seen).ticket");
    let header = format!("{CONSOLE}X-Console-Ticket: {}\r\n", ticket.as_str().expect("a ticket"));
    let status = |path| get_json(address, path, &header).0;
    assert_eq!(["/console/tree?path=/own", "/console/history?path=/own"].map(status), [200, 403]);
    browser.log_out();
    browser.see("does not let you read");
    await_that("the ticket is revoked", || status("/console/tree?path=/own") == 410);
    let stale = format!("{{ user: 'ann', ticket: {ticket}, left: Date.now() }}");
    browser.run(&format!("sessionStorage['zkfast-login'] = JSON.stringify({stale})"));
    browser.reload();
    browser.see("does not let you read");
    assert_eq!(browser.text("login"), "Log in");
}

#[test]
#[ignore = "needs chromium"]
fn logged_url_opens_pasted_paths_and_names_their_types() {
    let (server, address) = fresh(&["extendedTypesEnabled=true", "maxSessionTimeout=600000"]);
    let mut client = server.client(600_000);
    let create = |path, flags| client::create(path, None, &[Acl::OPEN], flags);
    client.call(OpCode::CreateContainer, &create("/box", 4)).expect("a container");
    let with_ttl = [create("/box/a b", 5), 600_000_i64.to_be_bytes().into()].concat();
    client.call(OpCode::CreateTtl, &with_ttl).expect("a TTL node");
    client.create("/lock", b"", 1).expect("an ephemeral");
    server.await_log(&[&format!("web console: http://{address}/")]);
    let mut browser = Browser::open(&format!("http://{address}/#/tree"));
    browser.see("container, 2 znodes");
    for (pasted, words) in [
        (" /box/ ", "container: deleted after"),
        ("'/box/a b'", "TTL of 600,000 ms"),
        ("/lock", "ephemeral: deleted when session 0x"),
    ] {
        browser.go_to(pasted);
        browser.see(words);
    }
}

/// Danger: planned maintenance looks like a failure.
#[test]
fn handover_is_not_shown_as_a_lost_leader() {
    let cluster = super::ensemble();
    let leader = cluster.leader();
    let url = cluster.server(leader).admin_url();
    script::run(&mut support::zkfast(&["handover", "--admin-server", &url])).ok();
    let text = format!("Server {} handed over the leadership", leader + 1);
    for index in 0..3 {
        support::await_ok("the handover is listed", || {
            let events =
                get_json(cluster.server(index).admin_address(), "/console/status", "").1["events"].take();
            let mut all = events.as_array().into_iter().flatten();
            if all.any(|event| event["text"] == text && event["is_bad"] == false) {
                Ok(())
            } else {
                Err(events)
            }
        });
    }
}
