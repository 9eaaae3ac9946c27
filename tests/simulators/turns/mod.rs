//! Whole servers without threads: their pipelines, client cores, logs, disks and clocks, the links between them and their clients'
//! connections take turns in an order that a seed decides. Clients pipeline, break off, come back on another core or another
//! server while what they sent before is still on its way, and hold locks; what they were told is held against the servers.
//!
//! `ZKFAST_TURNS_SEEDS=10000 cargo test --release -p simulators turns:: -- --include-ignored` for longer
//! runs. `ZKFAST_TURNS_SEED=n` repeats one seed; if it fails it is made as small as it can be, and told.
//! `ZKFAST_TURNS_LEFT_OUT=name` leaves a precaution of the servers out, by its name in
//! `crates/mutation/src/lib.rs`.
//!
//! To split a run, give each process a different first seed in `ZKFAST_TURNS_FROM`.
//!
//! Every read must match a model, and locks must be exclusive without any tolerance. A session must last for
//! its timeout after its last reply, minus the time that a touch needs to reach the leader
//! (`Plan::reports_ms`). Only `order` has slow readers.

mod backups;
mod cleanup;
mod damage;
mod last_copy;
mod late_resumption;
mod locker;
mod model;
mod mutations;
mod network;
mod operations;
mod operator;
mod order;
mod plan;
mod run;
mod server;
mod session;
mod silence;
mod slow_disks;
mod stale_writes;
mod store;
mod story;
mod subtrees;
mod world;
mod writer;

use plan::Plan;
use run::{Figures, run};
use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook},
    time::Instant,
};
use zkfast_mutation::Mutation;

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

/// The seed that somebody asks for, or a share of those of a run.
fn seeds(one_in: u64) -> Range<u64> {
    let from = setting("ZKFAST_TURNS_FROM").unwrap_or(0);
    match setting("ZKFAST_TURNS_SEED") {
        Some(seed) => seed..seed + 1,
        None => from..from + setting("ZKFAST_TURNS_SEEDS").unwrap_or(120) / one_in,
    }
}

/// The precaution that is to be left out, if somebody asks for that.
fn left_out() -> Option<Mutation> {
    let name = std::env::var("ZKFAST_TURNS_LEFT_OUT").ok()?;
    Some(Mutation::named(&name).unwrap_or_else(|| panic!("one of {:?}", Mutation::ALL)))
}

/// What came of a plan, or what went wrong.
fn try_run(plan: &Plan) -> Result<Figures, String> {
    caught(|| run(plan.clone()))
}

fn caught<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| match panic.downcast::<String>() {
        Ok(text) => *text,
        Err(panic) => panic.downcast::<&str>().map_or_else(|_| "a panic".to_owned(), |text| text.to_string()),
    })
}

/// Tells what goes wrong with a plan, with as little around it as can be.
fn tell(mut plan: Plan, trouble: &str) {
    // The same trouble has the same words, with other numbers.
    fn words(trouble: &str) -> impl Iterator<Item = &str> {
        trouble.split(' ').filter(|word| !word.contains(|char: char| char.is_ascii_digit()))
    }
    let fails_alike = |plan: &Plan| try_run(plan).is_err_and(|other| words(&other).eq(words(trouble)));
    let hook = take_hook();
    set_hook(Box::new(|_| {}));
    while let Some(smaller) = plan.smaller().into_iter().find(fails_alike) {
        plan = smaller;
    }
    set_hook(hook);
    story::tell();
    let told = try_run(&plan);
    println!("{plan:?}: {told:?}");
}

/// S18, S19, C12, W16. Danger: in some order of turns that no test with sockets comes to, answers overtake one another, a client
/// reads older state than another client was told of, what came over a connection that its client has left lands on newer
/// writes, two clients hold one lock, or somebody is never answered.
#[test]
fn clients_see_consistent_results_under_any_schedule() {
    let mut runs = 0;
    let (mut total, mut failed, begun) = (Figures::default(), Vec::<u64>::new(), Instant::now());
    for seed in seeds(1) {
        runs += 1;
        let plan = Plan { left_out: left_out(), ..Plan::from_seed(seed).mostly_with_changes() };
        match try_run(&plan) {
            Ok(figures) => total.add(figures),
            Err(trouble) => {
                println!("ZKFAST_TURNS_SEED={seed}: {trouble}: {plan:?}");
                failed.push(seed);
                if setting("ZKFAST_TURNS_SEED").is_some() {
                    tell(plan, &trouble);
                }
                if left_out().is_some() {
                    break;
                }
            }
        }
        if (seed + 1) % 5000 == 0 {
            println!(
                "through seed {seed} in {:.0} s, {} went wrong: {total:?}",
                begun.elapsed().as_secs_f64(),
                failed.len()
            );
        }
    }
    println!("{runs} runs in {:.1} s: {total:?}", begun.elapsed().as_secs_f64());
    assert_eq!(failed, Vec::<u64>::new(), "seeds that went wrong");
    let much = total.answers > 100 * runs
        && total.moves > runs
        && total.ends > 0
        && total.left_down > 0
        && total.holds > runs
        && total.changes > runs;
    let is_strained = total.refusals > 0 && total.with_full_lanes > 0;
    assert!(runs < 100 || much && is_strained, "nothing much happened");
}

/// Q59, S12, S23. Danger: a leader change disconnects a client, repeats its write, or lets an old one land late; or a deposed
/// leader answers a sync. Ordinary plans seldom come to these.
#[test]
fn clients_do_not_notice_leader_changes() {
    for seed in seeds(15) {
        for focus in [
            Plan::with_leader_changes,
            Plan::with_moves_at_leader_changes,
            Plan::with_deposed_leaders,
            |plan: Plan| plan.with_leader_changes().with_changes(),
        ] {
            let plan = Plan { left_out: left_out(), ..focus(Plan::from_seed(seed)) };
            if let Err(trouble) = try_run(&plan) {
                if setting("ZKFAST_TURNS_SEED").is_some() {
                    tell(plan.clone(), &trouble);
                }
                panic!("ZKFAST_TURNS_SEED={seed}: {trouble}: {plan:?}");
            }
        }
    }
}

/// Danger: a reconfig delays a new server's first lease, and the sessions that were just created there are
/// closed.
#[test]
fn new_sessions_do_not_depend_on_the_first_lease() {
    assert_eq!(try_run(&Plan::from_seed(35).with_leader_changes().with_changes()).err(), None);
}

/// Danger: backups, overlapping snapshots, observer masters and cleanup jobs each work alone, and damage data where they meet.
#[test]
fn data_stays_intact_with_all_features_at_once() {
    let (mut total, mut failed) = (Figures::default(), Vec::new());
    for seed in seeds(6) {
        let plan = Plan { left_out: left_out(), ..Plan::from_seed(seed).with_all_features() };
        match try_run(&plan) {
            Ok(figures) => total.add(figures),
            Err(trouble) => {
                failed.push(format!("ZKFAST_TURNS_SEED={seed}: {trouble}"));
                if setting("ZKFAST_TURNS_SEED").is_some() {
                    tell(plan, &trouble);
                }
            }
        }
    }
    println!("{total:?}");
    assert!(failed.is_empty(), "{failed:#?}");
    let counts = [total.overlapped_backups, total.backup_records, total.repairs, total.relayed];
    assert!(seeds(6).count() < 20 || counts.iter().all(|count| *count > 5), "a feature was hardly used");
}

/// Danger: damaged files cost an acknowledged write, give a lock a second holder, or keep their server out.
#[test]
#[ignore = "slow"]
fn damaged_servers_return_by_themselves() {
    let (mut total, mut failed) = (Figures::default(), Vec::new());
    // In the added seeds, a wrong snapshot ends with a failed transaction, which has no digest.
    for seed in seeds(3).chain([747_217_080, 747_217_081]) {
        let plan = Plan { left_out: left_out(), ..Plan::from_seed(seed).with_damage() };
        match try_run(&plan) {
            Ok(figures) => total.add(figures),
            Err(trouble) => {
                failed.push(format!("ZKFAST_TURNS_SEED={seed}: {trouble}"));
                if setting("ZKFAST_TURNS_SEED").is_some() {
                    tell(plan, &trouble);
                }
            }
        }
    }
    println!("{total:?}");
    assert!(failed.is_empty(), "{failed:#?}");
    assert!(seeds(3).count() < 20 || total.repairs > 20, "hardly any server was damaged");
}

/// Danger: a damaged server forms a quorum with a lagging one, or another history is taken for this one.
#[test]
fn damage_does_not_cost_the_last_intact_copy() {
    for seed in seeds(24) {
        for story in [damage::third_server_is_awaited, damage::equal_zxids_are_not_joined] {
            assert_eq!(caught(|| story(seed, left_out())), Ok(()), "ZKFAST_TURNS_SEED={seed}");
        }
    }
}

/// Danger: the only copy of the data is cut away, because the others that have begun anew are a quorum, in a later epoch.
#[test]
fn the_last_copy_of_the_data_stays() {
    for seed in seeds(10) {
        assert!(last_copy::survives(seed, left_out()), "ZKFAST_TURNS_SEED={seed}");
    }
}

/// Danger: what a long run has found is gone when its seed is played again: the order of a hash table or the machine's clock has a say.
#[test]
fn a_seed_plays_the_same_again() {
    for seed in seeds(10) {
        let plan = Plan { left_out: left_out(), ..Plan::from_seed(seed).mostly_with_changes() };
        let [first, again] = [(); 2].map(|()| story::overheard(|| drop(try_run(&plan))));
        assert!(!first.is_empty(), "ZKFAST_TURNS_SEED={seed}: nobody was heard");
        let differs = first.iter().zip(&again).find(|(first, again)| first != again);
        assert_eq!((differs, first.len()), (None, again.len()), "ZKFAST_TURNS_SEED={seed}");
        // A change that is not meant to change behaviour leaves these lines as they are.
        println!(
            "history of seed {seed}: {:016x}",
            BuildHasherDefault::<DefaultHasher>::new().hash_one(&first)
        );
    }
}
