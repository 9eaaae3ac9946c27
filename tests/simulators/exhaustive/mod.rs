//! An exhaustive check of three real [`Node`](zkfast_zab::Node)s within small bounds.
//!
//! The driver, the disks and the network are models. The search tries every short sequence of actions:
//! writes, crashes, starts, handovers, partitions, delayed messages, damaged files, wrong trees and
//! `accept-loss`. An action comes when the ensemble is at rest, except that one may come after any step of a
//! server. Each test prints its bounds and counts. `ZKFAST_EXHAUSTIVE=long` raises the bounds.
//!
//! It checks `zab`'s assertions, and these invariants:
//!
//! - While a server has an acknowledged write intact, no leader serves without it, unless an operator has
//!   accepted the loss.
//! - The last intact copy of such a write is never replaced.
//! - An epoch has one leader, unless a majority has lost files.
//! - When the faults end, an intact majority brings every running server back to service with equal data.
//!   Otherwise `accept-loss` leads to a leader, if any tree is usable. An empty server of an ensemble that
//!   has run is not intact. Neither is a suspect one that alone has the newest writes.
//!
//! The search is not a proof. Between actions, messages arrive in the order of sending, and the servers share
//! one clock. States at rest are merged if their files, roles, health and kinds of waiting packets are equal,
//! even if timers or votes differ. Epoch files and snapshots are written atomically.
//!
//! A run that meets a known exception to the guarantees ends there, and is counted. `safety` lists those
//! cases.

mod disk;
mod liveness;
mod network;
mod safety;
mod search;
mod server;
mod world;

use disk::Damage::{
    self, DataDeleted, HiddenWrongTree, ShortLog, UnreadableEpoch, UnreadableLog, Wiped, WrongTree,
};
use network::{Id, SERVERS, others};
use safety::Finding::{self, *};
use search::{Bounds, Scope};
use world::Action::{self, *};
use zkfast_mutation::Mutation;

/// Server 2 leads, and all have one write.
const HEALTHY: &[Action] = &[Start(1), Start(2), Start(3), Write(2)];

/// Server 1 is stopped, and lacks the second write.
const LAGGING: &[Action] = &[Start(1), Start(2), Start(3), Write(2), Crash(1), Write(2)];

/// The damage that a server detects at its start.
const DETECTED: &[Damage] = &[Wiped, ShortLog, UnreadableLog, UnreadableEpoch, WrongTree];

/// The known limits of a scope in which followers apply writes wrongly.
const REPAIR_LIMITS: &[Finding] = &[SecondEnsemble, WrongTreeDissents];

/// Writes, crashes, starts and delays, and these actions and kinds of damage, for each server.
fn actions(kinds: &[fn(Id) -> Action], damage: &[Damage]) -> Vec<Action> {
    let mut actions = vec![Delay, Heal];
    for id in SERVERS {
        actions.extend([Write(id), Crash(id), Start(id)]);
        actions.extend(kinds.iter().map(|kind| kind(id)));
        actions.extend(damage.iter().map(|damage| StartWith(id, *damage)));
    }
    actions
}

fn with_partitions(mut actions: Vec<Action>) -> Vec<Action> {
    for id in SERVERS {
        actions.push(Isolate(id));
        actions.extend(others(id).map(|other| Stall(id, other)));
        actions.extend(others(id).filter(|other| *other > id).map(|other| Cut(id, other)));
    }
    actions
}

fn scope(name: &'static str, opening: &[Action], actions: Vec<Action>) -> Scope {
    Scope { name, opening: opening.to_vec(), actions, votes_empty: true, excluded: &[SecondEnsemble] }
}

/// Server 3 leads with a wrong tree, and no digest has shown that yet.
fn hidden_flaw() -> Scope {
    let opening = [HEALTHY, &[StartWith(3, HiddenWrongTree), HandOver(2)]].concat();
    let excluded = &[SecondEnsemble, WrongTreeDissents, HiddenFlawSpreads];
    Scope { excluded, ..scope("hidden wrong tree", &opening, actions(&[HandOver], &[Wiped])) }
}

/// Searches with each pair of [`Bounds`]: those in `long` if `ZKFAST_EXHAUSTIVE` is `long`.
fn check(scope: &Scope, default: &[(usize, usize)], long: &[(usize, usize)]) {
    Mutation::choose(None);
    let is_long = std::env::var("ZKFAST_EXHAUSTIVE").is_ok_and(|size| size == "long");
    for &(actions, early) in if is_long { long } else { default } {
        if let Err(counterexample) = scope.search(Bounds { actions, early }) {
            scope.explain(&counterexample);
            panic!("{counterexample}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn all_faults_keep_the_invariants() {
    let actions = with_partitions(actions(&[HandOver, Misapply, AcceptLoss], DETECTED));
    check(
        &Scope { excluded: REPAIR_LIMITS, ..scope("all faults", HEALTHY, actions) },
        &[(2, 1)],
        &[(2, 1), (3, 0)],
    );
}

#[test]
fn partitions_keep_the_invariants() {
    let actions = with_partitions(actions(&[HandOver], &[]));
    check(&Scope { excluded: &[], ..scope("partitions", HEALTHY, actions) }, &[(3, 0)], &[(3, 1), (4, 0)]);
}

#[test]
fn damaged_files_keep_the_invariants() {
    check(
        &scope("damaged files", LAGGING, actions(&[AcceptLoss], DETECTED)),
        &[(2, 1), (3, 0)],
        &[(3, 1), (4, 0)],
    );
}

#[test]
fn wiped_disks_keep_the_invariants() {
    check(&scope("wiped disks", LAGGING, actions(&[Isolate], &[Wiped])), &[(4, 0)], &[(4, 1)]);
}

#[test]
fn only_empty_votes_allow_a_second_ensemble() {
    let scope = Scope { excluded: &[], ..scope("empty votes", LAGGING, actions(&[Isolate], &[Wiped])) };
    check(
        &Scope { name: "no empty votes", votes_empty: false, ..scope.clone() },
        &[(3, 0)],
        &[(3, 1), (5, 0)],
    );
    let outcome = scope.search(Bounds { actions: 3, early: 0 });
    assert_eq!(outcome.map_err(|counterexample| counterexample.finding), Err(SecondEnsemble));
}

/// Danger: a majority loses `version-2`, and serves an empty tree while the last copy is down.
#[test]
fn members_that_keep_their_marker_form_no_second_ensemble() {
    let actions = actions(&[Isolate], &[DataDeleted]);
    check(&Scope { excluded: &[], ..scope("deleted data", HEALTHY, actions) }, &[(3, 0)], &[(3, 1), (5, 0)]);
}

#[test]
fn first_start_keeps_the_invariants() {
    check(&scope("first start", &[Start(1)], actions(&[], &[Wiped])), &[(3, 1)], &[(3, 2), (5, 1)]);
}

#[test]
fn repairs_keep_the_invariants() {
    let actions = actions(&[HandOver, Misapply], &[Wiped, WrongTree]);
    check(
        &Scope { excluded: REPAIR_LIMITS, ..scope("repairs", HEALTHY, actions) },
        &[(3, 0)],
        &[(3, 1), (5, 0)],
    );
}

#[test]
fn hidden_wrong_tree_keeps_the_invariants() {
    check(&hidden_flaw(), &[(4, 0)], &[(3, 1), (5, 0)]);
}

/// Danger: the bounds or the exclusions hide the losses that the voting rule prevents.
#[test]
fn mutations_are_found() {
    let repair = Scope { excluded: REPAIR_LIMITS, ..scope("repair", HEALTHY, actions(&[Misapply], &[])) };
    let damaged = |damage| scope("one kind of damage", LAGGING, actions(&[], &[damage]));
    for (mutation, scope, (actions, early), expected) in [
        (Mutation::WrongTreeTrusted, damaged(WrongTree), (2, 0), LeaderLacksWrite),
        (Mutation::CopyOutvotes, hidden_flaw(), (2, 0), LastCopyReplaced),
        (Mutation::WrongMemberStands, repair, (2, 1), LeaderLacksWrite),
        (Mutation::ShortLogTrusted, damaged(ShortLog), (3, 0), LeaderLacksWrite),
        (Mutation::EmptyMemberVotes, damaged(Wiped), (3, 0), LeaderLacksWrite),
    ] {
        for (mutation, expected) in [(None, Ok(())), (Some(mutation), Err(expected))] {
            Mutation::choose(mutation);
            print!("mutation {mutation:?}, ");
            let outcome = scope.search(Bounds { actions, early });
            assert_eq!(outcome.map_err(|counterexample| counterexample.finding), expected, "{mutation:?}");
        }
    }
}

/// Danger: the model's timeouts end an epoch by syncLimit, so that the search never covers `leaderTimeout`.
#[test]
fn isolated_leader_is_replaced_before_it_steps_down() {
    Mutation::choose(None);
    let mut world = scope("isolation", HEALTHY, Vec::new()).first_state();
    world.act(Isolate(2));
    let isolated_ms = world.now_ms;
    while !world.server(3).leads() {
        assert!(matches!(world.advance(), Ok(Some(_))));
    }
    let (elapsed_ms, sync_limit_ms) = (world.now_ms - isolated_ms, server::INIT_LIMIT_MS * 3 / 4);
    assert!(elapsed_ms < sync_limit_ms, "{elapsed_ms} ms");
    assert!(world.server(2).leads());
}
