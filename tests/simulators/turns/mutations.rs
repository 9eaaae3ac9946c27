//! Tests the simulator: with any one safeguard disabled, some seed must fail.
//!
//! The search starts at a seed that is known to fail, and wraps around at 10,000. If a change of the servers
//! moves the seeds, the test only takes longer, and prints the new seeds. `ZKFAST_TURNS_FROM=0` searches from
//! the beginning, and a value of 10,000 or more is ignored. `ZKFAST_TURNS_LEFT_OUT=name` selects one
//! safeguard.

use super::{
    caught, damage, last_copy, late_resumption,
    plan::{Lasting, Plan},
    setting, stale_writes, try_run,
};
use zkfast_mutation::Mutation;

const SEEDS: u64 = 10_000;

/// Safeguards by name, each with a seed that fails without it.
const KNOWN: &[(&str, u64)] = &[
    ("LeftConnectionObeyed", 43),
    ("DiskAwaited", 28),
    ("ExpiryPutOff", 59),
    ("CoreAwaited", 267),
    ("WelcomedEarly", 1),
    ("DeadlinesForgotten", 1),
    ("MovedSessionObeyed", 1),
    ("EventsLast", 0),
    ("AckBeforeFlush", 1),
    ("DiffWithGap", 1),
    ("OutstandingForgotten", 22),
    ("CommitBeyondLeader", 1),
    ("CommitWithoutQuorum", 1),
    ("ZxidNotCompared", 1024),
    ("CurrentEpochNotSaved", 1),
    ("AcceptedEpochNotSaved", 1),
    ("LeaderCountsItselfEarly", 2),
    ("LaneOvertaken", 1115),
];

/// Adapts a plan to a situation that ordinary plans rarely reach.
type Focus = fn(Plan) -> Plan;

/// Safeguards that need such a plan.
const FOCUSED: &[(&str, Focus, u64)] = &[
    ("LeaseWithoutQuorum", |plan| plan.with_resets(3), 1747),
    ("LeaseWithoutReceipt", Plan::with_slow_links, 396),
    ("HeartbeatsByTick", Plan::calm, 1),
    ("LeaseIgnored", |plan| plan.with_resets(5), 126),
    ("OverflowUnbounded", |plan| plan.busy_despite(Lasting::StalledCore), 1),
    ("SnapshotPins", |plan| plan.busy_despite(Lasting::HangingSnapshots), 1),
    ("BehindUnnoticed", |plan| Plan { lasting: None, ..plan }.with_full_lanes(), 339),
    ("ExpiryReportedEarly", Plan::with_lasting_resets, 1385),
    ("UnknownReportedExpired", Plan::with_lasting_resets, 923),
    ("ReplayedUnclaimed", Plan::with_leader_changes, 1),
    ("MovedConnectionKept", Plan::with_moves_at_leader_changes, 671),
    ("SyncUnconfirmed", Plan::with_deposed_leaders, 102),
    ("TouchesUnawaited", Plan::with_stalls, 1164),
];

/// Safeguards that keep the last copy of the data.
const OF_LAST_COPY: &[(&str, u64)] =
    &[("ForeignSnapshotAccepted", 31), ("CommittedTruncated", 2), ("ProvenForgotten", 0)];

/// Safeguards that keep a damaged server from voting.
const OF_DAMAGE: &[(&str, u64)] =
    &[("ShortLogTrusted", 0), ("WrongTreeTrusted", 1), ("WrongMemberStands", 1), ("EmptyMemberVotes", 2)];
const OF_JOINING: &[(&str, u64)] = &[("EqualZxidsTrusted", 0)];

/// Safeguards for a late resumption.
const OF_RESUMING: &[(&str, u64)] = &[("OnlyOwnerTouches", 0)];

/// A fixed sequence of faults. The seed decides only the order of turns.
type Scenario = fn(u64, Option<Mutation>);

/// Safeguards that random faults do not reach, each with a scenario that loses a write without it.
const DIRECTED: &[(&str, Scenario)] = &[
    ("LostLearnerObeyed", stale_writes::queued_for_a_lost_learner),
    ("FormerRoleObeyed", stale_writes::submitted_in_a_former_role),
];

/// Danger: a safeguard can be disabled, and no test checks that the simulator detects it.
#[test]
fn each_mutation_is_listed() {
    for name in Mutation::OF_SERVER.iter().map(|mutation| format!("{mutation:?}")) {
        let is_known = KNOWN
            .iter()
            .chain(OF_LAST_COPY)
            .chain(OF_DAMAGE)
            .chain(OF_JOINING)
            .chain(OF_RESUMING)
            .any(|(known, _)| *known == name)
            || FOCUSED.iter().any(|(known, ..)| *known == name);
        assert!(is_known || DIRECTED.iter().any(|(known, _)| *known == name), "{name}");
    }
}

fn find_each(known: &[(&str, u64)], failure: impl Fn(u64, Option<Mutation>) -> Option<String>) {
    for (name, known) in known {
        let left_out = Some(Mutation::named(name).expect("a precaution"));
        if super::left_out().is_some_and(|chosen| Some(chosen) != left_out) {
            continue;
        }
        let from = setting("ZKFAST_TURNS_FROM").filter(|from| *from < SEEDS).unwrap_or(*known);
        let found = (from..SEEDS).chain(0..from).find_map(|seed| Some((seed, failure(seed, left_out)?)));
        let (seed, told) = found.unwrap_or_else(|| panic!("no seed notices {name}"));
        println!("{name} is found by seed {seed}: {told}");
        assert_eq!(failure(seed, None), None, "seed {seed} goes wrong with all precautions, too");
    }
}

/// Danger: the simulator passes because it sees nothing.
#[test]
fn each_disabled_safeguard_is_detected() {
    find_each(KNOWN, |seed, left_out| try_run(&Plan { left_out, ..Plan::from_seed(seed) }).err());
}

#[test]
fn each_disabled_safeguard_for_rare_faults_is_detected() {
    for (name, focus, known) in FOCUSED {
        find_each(&[(name, *known)], |seed, left_out| {
            try_run(&Plan { left_out, ..focus(Plan::from_seed(seed)) }).err()
        });
    }
}

/// The same where servers start over.
#[test]
fn discarding_the_last_copy_is_detected() {
    find_each(OF_LAST_COPY, |seed, left_out| match caught(|| last_copy::survives(seed, left_out)) {
        Ok(survives) => (!survives).then(|| "the last copy is gone".to_owned()),
        Err(failure) => Some(failure),
    });
}

#[test]
fn trusting_a_damaged_or_foreign_server_is_detected() {
    find_each(OF_DAMAGE, |seed, left_out| caught(|| damage::third_server_is_awaited(seed, left_out)).err());
    find_each(OF_JOINING, |seed, left_out| {
        caught(|| damage::equal_zxids_are_not_joined(seed, left_out)).err()
    });
}

#[test]
fn ignoring_the_pings_of_a_moved_session_is_detected() {
    find_each(OF_RESUMING, |seed, left_out| {
        caught(|| late_resumption::keeps_the_session(seed, left_out)).err()
    });
}

/// Q45. Danger: a write from a closed connection overwrites one that was sent after the close.
#[test]
fn applying_a_stale_write_is_detected() {
    for (name, scenario) in DIRECTED {
        for seed in super::seeds(30) {
            assert_eq!(caught(|| scenario(seed, None)), Ok(()), "the scenario for {name}, seed {seed}");
            let outcome = caught(|| scenario(seed, Mutation::named(name)));
            let is_detected = outcome.as_ref().is_err_and(|error| error.contains(stale_writes::OVERWRITTEN));
            assert!(is_detected, "{name}, seed {seed}: {outcome:?}");
        }
    }
}
