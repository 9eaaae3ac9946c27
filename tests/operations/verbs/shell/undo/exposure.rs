//! `undo`, `restore` and `import -f` replace a value and an ACL, and show neither value to the wrong reader.
//! The log has every state of the znode, so no test has to race for one.

use super::{Bench, as_carol, bench, cut_after, relay::Relay, tool, typed, undo_as_carol, without_counters};
use serde_json::Value;
use std::{collections::BTreeMap, fs};
use support::{Kind, Settings, client};

const OPEN: &str = "world:anyone:cdrwa";
const CAROL: &str = "auth::cdrwa";
const WITH_A: &str = "auth::cdrwa,digest:a:hash:r";
const WITH_B: &str = "auth::cdrwa,digest:b:hash:r";

/// Asserts that only carol and the readers of its own ACL could ever read the value `saved` or `live`.
#[track_caller]
fn assert_never_exposed(bench: &Bench, path: &str, saved_acl: &str, live_acl: &str) {
    // The dump has the values in base64.
    let acl_by_value = BTreeMap::from([("c2F2ZWQ=", saved_acl), ("bGl2ZQ==", live_acl)]);
    let mut unseen = acl_by_value.clone();
    let log = tool(bench, &format!("log dump data --json --data --path {path}")).json_lines();
    let (mut data, mut acl) = (&Value::Null, &Value::Null);
    for txn in log.iter().flat_map(|txn| txn["ops"].as_array().into_iter().flatten().chain([txn])) {
        if txn["path"] == path {
            (data, acl) = (txn.get("data").unwrap_or(data), txn.get("acl").unwrap_or(acl));
        }
        let value = data.as_str().unwrap_or_default();
        let Some(own) = acl_by_value.get(value) else { continue };
        unseen.remove(value);
        for entry in acl.as_array().expect("an ACL") {
            let [id, perms] = ["id", "perms"].map(|name| entry[name].as_str().expect("a text"));
            let may_read = id.starts_with("carol:") || own.contains(id) || own.contains("anyone");
            assert!(may_read || !perms.contains(['r', 'a']), "{id} could read {data} of {path}: {log:?}");
        }
    }
    assert!(unseen.is_empty(), "{log:?}");
}

/// Creates `path` with the value `saved` and a child, and keeps it in an export and in a backup. An accident
/// then gives it the value `live`. Returns the export.
fn save_and_change(bench: &Bench, path: &str, saved_acl: &str, live_acl: &str) -> String {
    as_carol(
        bench,
        &format!(
            "create {path} none {CAROL}\ncreate {path}/child\nset {path} saved\nsetAcl {path} {saved_acl}\n\
             export -f {path} file"
        ),
    );
    let _ = fs::remove_file(bench.home.path().join("saved"));
    tool(bench, "backup saved --from data").ok();
    let set = format!("set {path} live\nsetAcl {path} {live_acl}");
    as_carol(bench, &format!("setAcl {path} {CAROL}\ndelete {path}/child\n{set}"));
    fs::read_to_string(bench.home.path().join("file")).expect("the export")
}

/// The command that undoes the last session which changed `path`.
fn undo_of_last_session(bench: &Bench, path: &str) -> String {
    let log = tool(bench, &format!("log dump data --json --path {path}")).json_lines();
    let session = log.last().expect("a change")["session"].as_str().expect("a session");
    let mut own = log.iter().filter(|txn| txn["session"] == session).filter_map(|txn| txn["zxid"].as_str());
    let first = own.next().expect("a zxid");
    format!("restore {path} data --undo {first}..{}", own.next_back().unwrap_or(first))
}

fn no_order_of_acls_exposes_a_value(kind: Kind) {
    let bench = Bench::of(kind, &Settings { tick_ms: 2000, ..Settings::default() });
    let pairs = [
        (OPEN, CAROL),
        (CAROL, OPEN),
        (WITH_A, WITH_B),
        // Carol may not write under one of the two.
        ("auth::ra,world:anyone:r", CAROL),
        (OPEN, "auth::ra"),
        ("auth::ra,digest:a:hash:r", WITH_B),
    ];
    for (number, (saved_acl, live_acl)) in pairs.into_iter().enumerate() {
        for verb in ["undo", "restore", "import"] {
            let path = format!("/{verb}-{number}");
            let export = save_and_change(&bench, &path, saved_acl, live_acl);
            let command = match verb {
                "undo" => undo_of_last_session(&bench, &path),
                "restore" => format!("restore {path} saved"),
                _ => format!("import -f {path} file"),
            };
            let ran = as_carol(&bench, &format!("{command}\nexport {path}"));
            assert_eq!(without_counters(&ran.out), without_counters(&export), "{ran:?}");
            assert!(!ran.err.contains("temporary"), "{ran:?}");
            assert_never_exposed(&bench, &path, saved_acl, live_acl);
        }
    }
}

/// Danger: the old value is readable under the new ACL for a moment, or the new value under the old ACL.
#[test]
fn replaced_values_are_never_exposed() {
    no_order_of_acls_exposes_a_value(Kind::Zkfast);
}

/// The same on Apache.
#[test]
#[ignore = "needs java"]
fn replaced_values_are_never_exposed_on_apache() {
    no_order_of_acls_exposes_a_value(Kind::Apache);
}

/// Danger: a command that stops between its writes leaves a value exposed, or cannot be completed.
#[test]
#[ignore = "slow"]
fn interrupted_replacement_exposes_nothing_and_is_completed() {
    let bench = bench(&[]);
    for (verb, saved_acl) in [("undo", WITH_A), ("undo", "auth::ra,digest:a:hash:r"), ("import", WITH_A)] {
        // Each of the writes has more bytes than a step.
        for bytes in (100..).step_by(30) {
            let path = format!("/{verb}-{}-{bytes}", saved_acl.len());
            let export = save_and_change(&bench, &path, saved_acl, WITH_B);
            let command = match verb {
                "undo" => undo_of_last_session(&bench, &path),
                _ => format!("import -f {path} file"),
            };
            let cut = cut_after(&bench, &format!("addauth digest carol:pw\n{command}"), bytes);
            let completed = as_carol(&bench, &format!("{command}\nexport {path}")).out;
            assert_eq!(without_counters(&completed), without_counters(&export), "{cut:?}");
            assert_never_exposed(&bench, &path, saved_acl, WITH_B);
            if cut.code == 0 {
                break;
            }
        }
    }
}

/// Danger: a restore cannot read the value, leaves it in place, and opens its ACL.
#[test]
fn unreadable_value_is_replaced_before_its_acl_opens() {
    let bench = bench(&[]);
    save_and_change(&bench, "/a", OPEN, "auth::a");
    bench.script("addauth digest carol:pw\nrestore /a saved").fails(1, "run the command again");
    assert_eq!(bench.run("get /a").ok(), "saved\n");
    assert_never_exposed(&bench, "/a", OPEN, CAROL);
}

/// Danger: an undo keeps a later secret, and publishes it with the old ACL.
#[test]
fn later_secret_keeps_its_acl() {
    let bench = bench(&[]);
    fs::write(bench.home.path().join("login"), "carol:pw").expect("a file");
    bench.run("create /a saved").ok();
    as_carol(&bench, &format!("setAcl /a {CAROL}\nset /a wrong"));
    let undo = undo_of_last_session(&bench, "/a");
    let relay = Relay::to(bench.server.address, 1 << 16);
    let line = undo.replace("restore", "zkfast undo").replace("--undo", "--zxid");
    let line = format!("{line} --yes --digest-file login --server {}", relay.address());
    let set = client::set("/a", Some(b"saved"), 1);
    let ran = relay.run(typed(bench.home.path(), &line), |piece| {
        if piece.windows(set.len()).any(|bytes| bytes == set) {
            as_carol(&bench, "set /a live");
        }
    });
    ran.expect(3, &["conflict /a (changed meanwhile)"]);
    undo_as_carol(&bench, &undo).expect(3, &["the old ACL would publish", "--overwrite"]);
    as_carol(&bench, &format!("{undo} --overwrite /a"));
    assert_eq!(bench.run("get /a").ok(), "saved\n");
    assert_never_exposed(&bench, "/a", OPEN, CAROL);
}
