//! Clients that lose their connection at any moment and take their session up again, on the same server or another, on
//! whatever core the kernel gives them.
//!
//! Each client remembers what it sent and what it was told. Of a session's writes a prefix happened, in its order, and
//! nothing of the rest comes later; a lock has one holder and is free again; a counter counts each increment once.
//!
//! ```text
//! tests/run moving::                            # a short run
//! ZKFAST_MOVING_SECONDS=120 tests/run moving::  # round after round, each with a new seed
//! ZKFAST_SEED=7 tests/run moving::              # the decisions of one seed again
//! ```
//!
//! The instants at which things meet are the machine's, so a seed may have to be played several times.

mod locks;
mod roamer;
mod worker;

use crate::LONG_SESSION_MS;
use std::{
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};
use support::{
    Client, Dice, Kind, Server, Settings,
    cluster::{Cluster, Shape},
    server, variable,
};
use worker::{Shared, Worker};

const CLIENTS: usize = 8;
/// Of each client in one round.
const STEPS: usize = 100;

/// From 2, one client core, to 7.
fn cores(dice: &mut Dice) -> u32 {
    2 + dice.below(6) as u32
}

/// Rounds with a seed each until the time is up; one at least.
fn repeat(round: impl Fn(u64)) {
    let time = Duration::from_secs(variable("ZKFAST_MOVING_SECONDS").unwrap_or(0));
    let begun = Instant::now();
    let first = Dice::seed();
    for seed in first.. {
        println!("ZKFAST_SEED={seed}");
        round(seed);
        if begun.elapsed() >= time {
            return;
        }
    }
}

/// S18, S10, C12. Danger: a client goes on as if its session were one line of requests, and on its server two cores have it.
#[test]
fn sessions_that_move_between_the_cores_of_one_server_keep_their_order() {
    repeat(|seed| {
        let mut dice = Dice::new(seed);
        let lines = vec![format!("maxSessionTimeout={LONG_SESSION_MS}")];
        let settings = Settings { cores: cores(&mut dice), lines, ..Settings::default() };
        let server = Server::fresh(Kind::under_test(), &settings);
        play(seed, &[server.address]);
    });
}

/// S18, S10, C28. Danger: the same, and what was asked at one server comes to the leader behind what was asked at the next one.
#[test]
fn sessions_that_move_between_servers_keep_their_order() {
    repeat(|seed| {
        let mut dice = Dice::new(seed);
        let mut cluster = Cluster::new(&[Kind::under_test(); 3], Shape::default().with_shipped_timeouts());
        for index in 0..3 {
            server::ask_for_cores(cores(&mut dice));
            cluster.launch(index);
        }
        cluster.await_all();
        play(seed, &cluster.addresses());
    });
}

/// One round: all clients at work, then what they left is checked.
fn play(seed: u64, addresses: &[SocketAddr]) {
    let mut setup = Client::connect(addresses[0], LONG_SESSION_MS);
    for path in [worker::COUNTER, worker::SEQUENCE, worker::HOMES, locks::PARENT] {
        setup.create(path, b"0", 0).expect("a fresh tree");
    }
    let shared = Shared::default();
    let workers: Vec<Worker> = thread::scope(|scope| {
        let lives: Vec<_> = (0..CLIENTS)
            .map(|index| {
                let shared = &shared;
                scope.spawn(move || {
                    let mut worker = Worker::new(index, seed, addresses);
                    for _ in 0..STEPS {
                        worker.step(shared);
                    }
                    worker
                })
            })
            .collect();
        lives.into_iter().map(|life| life.join().expect("a client")).collect()
    });
    let sum = |count: fn(&Worker) -> usize| workers.iter().map(count).sum::<usize>();
    println!(
        "{} connections, {} writes, {} increments, {} locks",
        sum(|worker| worker.roamer.connections),
        sum(|worker| worker.sent as usize),
        sum(|worker| worker.increments.len()),
        sum(|worker| worker.locks.taken),
    );
    let mut checkers: Vec<Client> =
        addresses.iter().map(|address| Client::connect(*address, LONG_SESSION_MS)).collect();
    for checker in &mut checkers {
        checker.sync("/");
        worker::check_counter(checker, &workers);
        worker::check_sequence(checker, &workers);
        let (left, _) = checker.children(locks::PARENT, false).expect("the parent");
        assert!(left.is_empty(), "locks that nobody holds: {left:?}");
    }
    for worker in workers {
        worker.leave();
    }
    for checker in &mut checkers {
        checker.sync("/");
        let (left, _) = checker.children(worker::HOMES, false).expect("the parent");
        assert!(left.is_empty(), "ephemerals of closed sessions: {left:?}");
    }
}
