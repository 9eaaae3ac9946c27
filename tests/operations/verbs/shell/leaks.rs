//! Finding and removing leaked znodes: `find -delete`, and walks of a wide tree.

use super::Bench;
use std::{
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};
use support::{Client, Container, Kind, Ran, SetOnDrop, Settings, client};
use zkfast_wire::{Acl, ErrorCode, OpCode};

const SESSION_MS: i32 = 120_000;
const EPHEMERAL_SEQUENTIAL: i32 = 3;

/// Creates `parent` with `count` children, whose names are `prefix` and 10 digits.
pub(super) fn leak(client: &mut Client, parent: &str, prefix: &str, count: usize) {
    client.create(parent, b"", 0).expect("the parent");
    let create = (OpCode::Create, client::create(&format!("{parent}/{prefix}"), None, &[Acl::OPEN], 2));
    for first in (0..count).step_by(1000) {
        let parts = vec![create.clone(); (count - first).min(1000)];
        client.call(OpCode::Multi, &client::multi(&parts)).expect("the children");
    }
}

fn removes_only_unused_matches(kind: Kind) {
    // The application's session sends no pings while the commands run.
    let bench = Bench::of(kind, &Settings::with(&[&format!("maxSessionTimeout={SESSION_MS}")]));
    let mut app = bench.server.client(SESSION_MS);
    leak(&mut app, "/app", "leak-", 200);
    let tree = "create /app/config\ncreate -p /app/leak-tree/leak-a/leak-b\ncreate -p /app/leak-parent/kept\n\
                create -p /app/leak-lock/x\ndelete /app/leak-lock/x\ncreate /app/leak-held\ncreate /app/leak-busy\n";
    bench.script(tree).ok();
    app.create("/app/leak-held/leak-holder", b"", 1).expect("a lock");
    assert_eq!(bench.run("find /app -ctime +0").ok() + &bench.run("find /app -mmin +30").ok(), "");
    assert_eq!(bench.run("find /app -name leak-?? -mindepth 2 -cmin -30").ok(), "");
    assert_eq!(bench.run("find /app -name leak-? -leaf -mtime 0").ok(), "/app/leak-tree/leak-a/leak-b\n");
    assert_eq!(bench.run("find /app -name leak-? -name *b").ok(), "/app/leak-tree/leak-a/leak-b\n");
    bench.run("find -delete").fails(1, "name the path");

    // The lock is free for most of the time, so the walk finds its parent empty.
    let take_lock = |app: &mut Client| {
        let (lock, _) = app.create("/app/leak-busy/", b"", EPHEMERAL_SEQUENTIAL).expect("its parent stays");
        app.delete(&lock, -1).expect("the lock");
    };
    take_lock(&mut app);
    let is_over = AtomicBool::new(false);
    let ran = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                assert!(app.is_silent_for(Duration::from_millis(500)));
                take_lock(&mut app);
            }
        });
        let _end = SetOnDrop(&is_over);
        bench.run("find /app -name leak-* -delete")
    });
    let deleted = ran.expect(0, &["Deleted 204 nodes", ": 4."]).out;
    assert_eq!(deleted.lines().count(), 204);
    assert!(
        deleted.ends_with(
            "/app/leak-lock\n/app/leak-tree/leak-a/leak-b\n/app/leak-tree/leak-a\n/app/leak-tree\n"
        )
    );
    let left = "/app/config /app/leak-busy /app/leak-held /app/leak-held/leak-holder /app/leak-parent /app/leak-parent/kept";
    assert_eq!(Vec::from_iter(bench.run("find /app -mindepth 1").ok().lines()).join(" "), left);

    bench.script("create /q\nsetquota -n 5 /q").ok();
    assert_eq!(bench.run("find /zookeeper -delete").ok(), "");
}

/// Danger: the clean-up takes a lock, the parent of a lock between two holders, or a quota.
#[test]
fn find_deletes_only_matches_that_are_not_in_use() {
    removes_only_unused_matches(Kind::under_test());
}

/// The same on Apache.
#[test]
#[ignore = "needs java"]
fn find_deletes_on_apache_too() {
    removes_only_unused_matches(Kind::Apache);
}

/// Fills the tree with former parents or with plain znodes, between calls of `meanwhile`. Returns their
/// number.
fn fill(app: &mut Client, are_parents: bool, meanwhile: impl Fn(&mut Client)) -> usize {
    let leak = |number: usize| {
        let (path, data) = (format!("/app/leak-{number}"), [7; 1000]);
        let child = format!("{path}/x");
        let parts = [
            (OpCode::Create, client::create(&path, Some(&data), &[Acl::OPEN], 0)),
            (OpCode::Create, client::create(&child, None, &[Acl::OPEN], 0)),
            (OpCode::Delete, client::path_version(&child, -1)),
        ];
        parts.into_iter().take(if are_parents { 3 } else { 1 })
    };
    let is_created = |first: &usize| {
        meanwhile(app);
        let parts = Vec::from_iter((*first..first + 100).flat_map(leak));
        let _ = app.call(OpCode::Multi, &client::multi(&parts));
        app.get(&format!("/app/leak-{first}"), false).is_ok()
    };
    100 * (0..100_000).step_by(100).take_while(is_created).count()
}

fn spares_lock_on_full_tree(are_parents: bool) {
    let lines = format!("maxSessionTimeout={SESSION_MS}\nforceSync=no\nmemoryLimit=64m");
    let bench = Bench::of(Kind::Zkfast, &Settings::with(&[&lines]));
    let mut app = bench.server.client(SESSION_MS);
    bench.script("create -p /app/lock/x\ndelete /app/lock/x").ok();
    let take_lock = |app: &mut Client| {
        let (lock, _) = app.create("/app/lock/", b"", EPHEMERAL_SEQUENTIAL)?;
        app.delete(&lock, -1)
    };
    let leaked = fill(&mut app, are_parents, |app| _ = take_lock(app));
    // A full tree has some room for locks, which these use up.
    assert!((0..5000).any(|_| app.create("/held-", &[7; 1000], EPHEMERAL_SEQUENTIAL).is_err()));
    assert_eq!(take_lock(&mut app), Err(ErrorCode::QUOTA_EXCEEDED.0));
    bench.run("find /app/lock -delete").expect(1, &["Deleted 0 nodes", "while the tree is full: 1."]);

    let is_over = AtomicBool::new(false);
    let ran = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                assert!(app.is_silent_for(Duration::from_millis(200)));
                assert_ne!(take_lock(&mut app), Err(ErrorCode::NO_NODE.0));
            }
        });
        let _end = SetOnDrop(&is_over);
        bench.run("find /app -mindepth 1 -leaf -delete")
    });
    assert_eq!(ran.ok().lines().count(), leaked);
    assert_eq!(bench.run("ls /app").ok(), "[lock]\n");
}

/// Danger: a full tree refuses the creates of a lock, so that its parent looks unused and is deleted.
#[test]
fn find_spares_a_lock_that_a_full_tree_blocks() {
    spares_lock_on_full_tree(false);
}

/// Danger: that caution leaves no way out of a tree that the parents of old locks have filled.
#[test]
fn find_frees_a_tree_that_former_parents_fill() {
    spares_lock_on_full_tree(true);
}

/// Danger: a parent waits while the tree is full, and then looks used because its children were deleted.
#[test]
fn find_deletes_the_parents_that_it_empties_on_a_full_tree() {
    let lines = format!("maxSessionTimeout={SESSION_MS}\nforceSync=no\nmemoryLimit=64m");
    let bench = Bench::of(Kind::Zkfast, &Settings::with(&[&lines]));
    bench.script("create -p /app/a/b/c").ok();
    let mut app = bench.server.client(SESSION_MS);
    let leaked = fill(&mut app, false, |_| {});
    assert!((0..5000).any(|_| app.create("/held-", &[7; 1000], EPHEMERAL_SEQUENTIAL).is_err()));
    let deleted = bench.run("find /app -type persistent -delete").ok();
    assert_eq!(deleted.lines().count(), leaked + 4);
    assert!(deleted.ends_with("/app/a/b\n/app/a\n/app\n"));
}

/// Danger: a znode is deleted although its data or children have changed since the test, or takes its
/// batch with it.
#[test]
fn find_spares_a_node_that_changes_after_its_test() {
    let bench = Bench::new();
    // The former parent makes the command wait between its tests and its deletes.
    bench
        .script(
            "create -p /app/a/x\ndelete /app/a/x\ncreate /app/b\ncreate /app/c\ncreate /app/d\ncreate /app/e",
        )
        .ok();
    let mut app = bench.server.client(SESSION_MS);
    let lists = || bench.server.monitor("zk_cnt_app_read_per_namespace").unwrap_or_default();
    let before = lists();
    let ran = thread::scope(|scope| {
        let command = scope.spawn(|| bench.run("find /app -leaf -delete"));
        // One read finds the start, and one lists the children with their stats.
        support::await_that("the tests", || lists().parse().unwrap_or(0) >= before.parse().unwrap_or(0) + 2);
        app.set("/app/b", b"new", -1).expect("the znode");
        app.create("/app/c/new", b"", 0).expect("its parent");
        app.create("/app/e/first-holder", b"", 0).expect("its parent");
        app.delete("/app/e/first-holder", -1).expect("the lock");
        command.join().expect("the command")
    });
    assert_eq!(ran.ok(), "/app/a\n/app/d\n");
}

/// Danger: an ACL refuses the probe, so that a full tree is taken for a free one and a blocked lock for a
/// leak.
#[test]
fn find_spares_lock_parents_if_the_probe_is_refused() {
    let bench = Bench::new();
    let login = "addauth digest carol:pw\n";
    let tree = "create -p /app/lock/x\ndelete /app/lock/x\ncreate /app/job\n";
    bench.script(&format!("{login}{tree}setAcl /zookeeper auth::cdrwa,world:anyone:r")).ok();
    let command = "find /app -mindepth 1 -leaf -delete";
    assert_eq!(bench.run(command).expect(1, &["the tree may be full: 1.", "login"]).out, "/app/job\n");
    assert_eq!(bench.script(&format!("{login}{command}")).ok(), "/app/lock\n");
}

/// Danger: a test selects other znodes than in find(1), or a word that is not supported is ignored.
#[test]
fn find_negates_and_tests_paths_and_sizes() {
    let bench = Bench::new();
    let large = "x".repeat(513);
    let tree =
        format!("create -p /t/locks/a/b\ncreate /t/[a] ''\ncreate /t/counter 1234\ncreate /t/large {large}");
    bench.script(&tree).ok();
    for (tests, expected) in [
        ("-path /t/lo*", "/t/locks /t/locks/a /t/locks/a/b"),
        ("! -path /t/locks* -leaf", "/t/[a] /t/counter /t/large"),
        ("! -empty ! -name t", "/t/locks /t/locks/a"),
        (r"! ! -name \[a\]", "/t/[a]"),
        ("-leaf -size 0", "/t/[a] /t/locks/a/b"),
        ("-size +0 ! -data 23", "/t/large"),
        ("-size 1", "/t/counter"),
        ("-size +3c -size -513c", "/t/counter"),
        ("-size 1k", "/t/counter /t/large"),
    ] {
        let found = bench.run(&format!("find /t {tests}")).ok();
        assert_eq!(Vec::from_iter(found.lines()).join(" "), expected, "{tests}");
    }
    for (words, error) in [
        ("( -leaf ) -delete", "Unsupported argument: ("),
        ("-name a b -delete", "Unsupported argument: b"),
        ("-leaf -o -name a -delete", "option: -o"),
        ("-type f -delete", "not 'f'"),
        ("-size 1kb -delete", "not '1kb'"),
        ("! -delete -name a", "'!' must"),
        ("-delete !", "'!' must"),
    ] {
        bench.run(&format!("find /t {words}")).fails(1, error);
    }
    bench.script("create /t/secret x digest:carol:x:cdrwa").ok();
    assert_eq!(bench.run("find /t -name secret ! -data y").expect(1, &["permission"]).out, "");
}

/// Danger: the undo of a large clean-up fills the container, and the kernel kills a process in it.
#[test]
#[ignore = "needs root"]
fn undo_that_does_not_fit_into_the_container_is_refused() {
    let container = Container::require_cgroup(48);
    let bench = Bench::of(Kind::Zkfast, &Settings::with(&["forceSync=no"]));
    let mut app = bench.server.client(SESSION_MS);
    leak(&mut app, "/jobs", "job-", 60_000);
    let (launcher, server) = (container.launcher(), bench.server.address);
    let words = format!("undo /jobs data --by {} --since 1h --yes --server {server}", app.session);
    let mut command = Command::new(&launcher[0]);
    command.args(&launcher[1..]).arg(support::program()).args(words.split(' '));
    Ran::of(command.current_dir(bench.home.path()), "").expect(1, &["MiB of memory", "Nothing was changed"]);
    assert_eq!(container.kill_count(), 0);
}

/// The peak of the shell's memory in KiB, and its output.
fn with_peak_kib(bench: &Bench, words: &str) -> (u64, String) {
    let script = "import resource, subprocess, sys; subprocess.check_call(sys.argv[1:]); \
                  print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss, file=sys.stderr)";
    let shell = bench.command(&Vec::from_iter(words.split(' ')));
    let mut command = Command::new("python3");
    let ran = Ran::of(command.args(["-c", script]).arg(shell.get_program()).args(shell.get_args()), "");
    (ran.err.lines().last().and_then(|peak| peak.parse().ok()).expect(&ran.err), ran.out)
}

/// Danger: a tool that runs in the server's container takes so much memory that the server is killed.
#[test]
#[ignore = "needs python"]
fn walks_need_little_more_memory_than_the_widest_list() {
    const ITEMS: usize = 100_000;
    const NAMES_KIB: u64 = ITEMS as u64 * (4 + 90) / 1024;
    // The reads and the deletes in flight, whatever the size of the tree.
    const WINDOW_KIB: u64 = 4 << 10;
    support::skip::uses("python");
    let bench = Bench::of(Kind::Zkfast, &Settings::with(&["forceSync=no"]));
    let mut app = bench.server.client(SESSION_MS);
    app.create("/queues", b"", 0).expect("a znode");
    for queue in ["/queues/a", "/queues/b", "/queues/c"] {
        leak(&mut app, queue, &"x".repeat(80), ITEMS);
    }
    app.close();
    let (idle_kib, _) = with_peak_kib(&bench, "du /zookeeper");
    for (words, output) in [("du -d 0 /queues", "0\t300004\t/queues\n"), ("deleteall /queues", "")] {
        let (peak_kib, printed) = with_peak_kib(&bench, words);
        assert_eq!(printed, output);
        println!("{words}: {} KiB more than for a small tree", peak_kib.saturating_sub(idle_kib));
        assert!(
            peak_kib < idle_kib + 5 * NAMES_KIB / 2 + WINDOW_KIB,
            "{words}: {peak_kib} KiB, and {idle_kib} for a small tree"
        );
    }
    assert_eq!(bench.run("ls /").ok(), "[zookeeper]\n");
}

/// Danger: a window of requests for large values holds the data of the whole tree.
#[test]
#[ignore = "needs python"]
fn walk_reads_ahead_in_bounded_memory() {
    support::skip::uses("python");
    for has_extensions in [true, false] {
        let bench = super::round_trips::bench_with_extensions(has_extensions);
        let mut app = bench.server.client(SESSION_MS);
        app.create("/large", b"", 0).expect("a znode");
        for number in 0..200 {
            app.create(&format!("/large/{number}"), &vec![7; 500_000], 0).expect("a znode");
        }
        let (idle_kib, _) = with_peak_kib(&bench, "du /zookeeper");
        let (peak_kib, printed) = with_peak_kib(&bench, "find /large -data \u{7} -name 199");
        assert_eq!(printed, "/large/199\n");
        assert!(peak_kib < idle_kib + (32 << 10), "{peak_kib} KiB, and {idle_kib} for a small tree");
    }
}
