//! The tests that `find` refuses because it would misread them, and the znodes in use that `-delete` keeps.

use super::{Bench, past::PastLog};
use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};
use support::SetOnDrop;
use zkfast_config::calendar::wall_ms;

const SESSION_MS: i32 = 600_000;
const EPHEMERAL_SEQUENTIAL: i32 = 3;

/// Danger: a test that means something else than the user expects deletes znodes, and exits with 0.
#[test]
fn misleading_tests_are_refused_and_their_replacements_work() {
    let bench = Bench::new();
    bench
        .script("create -p /t/keep/a x\ncreate /t/keep1 x\ncreate /t/keep[1]\ncreate /t/a*\ncreate /t/ab")
        .ok();
    let tree = bench.run("find /t").ok();
    let refuses = |words: &str, error| bench.script(&format!("find /t {words}")).fails(1, error);
    for (tests, error) in [
        ("! -name keep[0-9]", r"Use ? for any one character, or \[ and \]"),
        (r"-path /t/keep\[1]", "Sets of characters"),
        (r"! -name keep\d", r"Write \\ for a backslash"),
        ("-data ''", "Use -size 0"),
        ("! -name ''", "No name is empty"),
        ("! -name keep/a", "Use -path"),
        ("! -path ''", "No path is empty"),
        ("! -path keep/*", "Begin it with / or with */"),
        ("-path ./keep", "Begin it with / or with */"),
        ("! -path /t/keep/", "ends with a slash"),
        ("! -path /t//*", "two slashes"),
    ] {
        refuses(tests, error);
        refuses(&format!("{tests} -delete"), error);
    }
    refuses("-empty -delete", "Use -leaf for nodes without children, or -leaf -size 0");
    refuses("-delete ! -empty", "Use -leaf");
    refuses("! -path /keep/* -delete", "Begin it with /t or with */");
    refuses("! -path /tt* -delete", "excludes no node in /t");
    assert_eq!(bench.run("find /t").ok(), tree);

    for (tests, expected) in [
        ("-name keep?", "/t/keep1"),
        (r"-name keep\[?\]", "/t/keep[1]"),
        (r"-name a\*", "/t/a*"),
        ("-path *e*/?", "/t/keep/a"),
        ("-leaf -size 0 ! -path */ab ! -path /t/a? -delete", "/t/keep[1]"),
        ("-leaf ! -path /t/keep/* ! -path /*b -delete", "/t/a* /t/keep1"),
    ] {
        let found = bench.run(&format!("find /t {tests}")).ok();
        assert_eq!(Vec::from_iter(found.lines()).join(" "), expected, "{tests}");
    }
}

/// Danger: a znode that was created long ago, and is still written, is taken for a leak.
#[test]
fn each_test_for_old_znodes_keeps_one_that_was_just_written() {
    let tests = ["-cmin +1", "-ctime +0", "-ctime 2", "! -cmin -1", "! -ctime 0", "-mmin +1"];
    let mut log = PastLog::default();
    log.time_ms = wall_ms() - 60 * 3_600_000;
    for number in 0..tests.len() {
        ["", "/leaked", "/written"].iter().for_each(|name| log.create(&format!("/{number}{name}"), None));
    }
    let bench = log.start();
    for (number, test) in tests.iter().enumerate() {
        bench.run(&format!("set /{number}/written new")).ok();
        let deleted = bench.run(&format!("find /{number} -mindepth 1 {test} -delete")).ok();
        assert_eq!(deleted, format!("/{number}/leaked\n"), "{test}");
    }
}

/// Danger: a parent is deleted together with its leaked children, before its lock can show that it is in use.
#[test]
fn parent_that_find_has_emptied_stays_while_a_lock_uses_it() {
    let bench = PastLog::default().start();
    bench.script("create -p /app/lock/leaked\ncreate -p /app/unused/leaked").ok();
    let mut app = bench.server.client(SESSION_MS);
    let is_over = AtomicBool::new(false);
    let ran = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                assert!(app.is_silent_for(Duration::from_secs(1)));
                let (lock, _) =
                    app.create("/app/lock/", b"", EPHEMERAL_SEQUENTIAL).expect("its parent stays");
                app.delete(&lock, -1).expect("the lock");
            }
        });
        let _end = SetOnDrop(&is_over);
        bench.run("find /app -mindepth 1 -type persistent -delete")
    });
    assert_eq!(ran.ok(), "/app/lock/leaked\n/app/unused/leaked\n/app/unused\n");
}
