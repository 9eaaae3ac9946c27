//! The recipes that applications are built of, as the clients' own libraries have them, with several sessions that
//! contend: kazoo's and Curator's.
//!
//! Danger of all: a watch that comes late or not at all, a sequence number given twice, an ephemeral that outlives its
//! session. Then two hold a lock, nobody leads, or an entry is lost (D1-D3, X10).

use std::{
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};
use support::{Kind, Server, Settings, client, script};
use zkfast_wire::OpCode;

fn with_kazoo(story: &str) {
    let server = Server::under_test(&[]);
    play(&server, story);
}

fn play(server: &Server, story: &str) {
    let mut command = Command::new(script::python());
    command
        .arg(script::test_file("interop/recipes/kazoo_recipes.py"))
        .arg(server.address.to_string())
        .arg(story);
    assert_eq!(script::transcript(&mut command), format!("ok {story}\n"));
}

#[test]
#[ignore = "needs kazoo"]
fn kazoos_lock_has_one_holder() {
    with_kazoo("lock");
}

/// T7. Danger: at the end of the counter every contender holds the lock, as on Apache, or retries for ever.
#[test]
#[ignore = "needs kazoo"]
fn kazoos_lock_fails_when_the_counter_is_used_up() {
    play(&Server::fresh(Kind::Zkfast, &Settings::default()), "last_number");
}

/// Writes that are not waited for, on a node of its own, until `is_over`. They keep a request waiting for longer than kazoo
/// does before it asks again.
fn write_much(server: &Server, path: &str, is_over: &AtomicBool) {
    let mut client = server.client(10_000);
    client.create(path, b"", 0).expect("a node");
    let body = client::set(path, Some(&[b'v'; 100]), -1);
    while !is_over.load(Ordering::Relaxed) {
        client.call_all(std::iter::repeat_n((OpCode::SetData, &body), 4_000));
    }
}

/// S18. Danger: the connection breaks while a lock is asked for. The library asks whether it has its node, is told no, and makes
/// another one; then the first one comes, nobody knows of it, and the lock is stuck for as long as the session lives.
#[test]
#[ignore = "needs kazoo"]
fn kazoos_lock_is_not_stuck_behind_its_own_lost_request() {
    // Client cores between which the session may go.
    let settings = Settings { cores: 4, ..Settings::default() };
    let server = Server::fresh(Kind::under_test(), &settings);
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        for index in 0..8 {
            let (server, is_over) = (&server, &is_over);
            scope.spawn(move || write_much(server, &format!("/busy-{index}"), is_over));
        }
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| play(&server, "cut")));
        is_over.store(true, Ordering::Relaxed);
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}

#[test]
#[ignore = "needs kazoo"]
fn kazoos_election_has_one_leader_at_a_time() {
    with_kazoo("election");
}

#[test]
#[ignore = "needs kazoo"]
fn kazoos_queues_lose_and_double_nothing() {
    with_kazoo("queue");
}

#[test]
#[ignore = "needs kazoo"]
fn kazoos_counter_loses_no_increment() {
    with_kazoo("counter");
}

#[test]
#[ignore = "needs kazoo"]
fn kazoos_party_lists_its_members() {
    with_kazoo("party");
}

#[test]
#[ignore = "needs kazoo"]
fn kazoos_double_barrier_lets_in_and_out_together() {
    with_kazoo("barrier");
}

#[test]
#[ignore = "needs kazoo"]
fn kazoos_tree_caches_come_to_the_same_tree() {
    with_kazoo("cache");
}

/// Danger: a leak of persistent znodes stops every lock.
#[test]
#[ignore = "needs java, kazoo"]
fn locks_work_on_a_full_tree() {
    let server = Server::fresh(Kind::Zkfast, &Settings::with(&["memoryLimit=64m"]));
    let mut leaker = server.client(10_000);
    // kazoo's parents are persistent, and Curator's are containers.
    leaker.create("/lock", b"", 0).expect("a parent");
    assert!((0..1000).any(|_| leaker.create("/leak-", &[7; 100_000], 2).is_err()), "the tree fills up");
    play(&server, "lock");

    let classes = support::directory();
    script::compile(&script::test_file("interop/recipes/CuratorRecipes.java"), classes.path());
    let mut command = script::java("CuratorRecipes", classes.path());
    assert_eq!(script::transcript(command.args([&server.address.to_string(), "locks"])), "ok\n");
    assert!(server.client(10_000).create("/leak-", b"", 2).is_err(), "the tree is still full");
}

/// InterProcessMutex, SharedCount, PathChildrenCache, CuratorCache and LeaderLatch.
#[test]
#[ignore = "needs java"]
fn curators_recipes_keep_their_promises() {
    let classes = support::directory();
    script::compile(&script::test_file("interop/recipes/CuratorRecipes.java"), classes.path());
    let server = Server::under_test(&[]);
    let mut command = script::java("CuratorRecipes", classes.path());
    assert_eq!(script::transcript(command.arg(server.address.to_string())), "ok\n");
}
