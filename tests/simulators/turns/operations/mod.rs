//! An operator restarts, wipes, clones and restores servers, runs one standalone, edits server lines, reconfigures, turns on
//! read-only mode and accepts losses: in any order, while machines, disks and networks fail.
//!
//! [`steps`] has the operator's steps, [`site`] runs the ensemble and its client, and [`promises`] knows which writes must survive.
//! Each run ends with an operator who follows the servers' [`advice`], also where no guarantee is left.
//!
//! A run checks that:
//!
//! - An acknowledged write is lost only with consent given after it, and acknowledged zxids only rise.
//! - An intact, connected quorum serves within 7 s, at the shipped timeouts.
//! - A restart neither begins nor ends a recovery, and a recovering member serves no client.
//! - An operator who follows the messages gets a serving ensemble, and is never asked to repeat a step.

mod advice;
mod promises;
mod site;
mod steps;

use super::{caught, left_out, plan::Plan, seeds, setting, store::FileDamage, story};
use site::Site;
use steps::Step::{self, *};

/// Returns the number of steps to which the guarantees applied.
fn play(plan: &Plan, voters: usize, steps: &[Step]) -> Result<usize, String> {
    caught(|| {
        let mut site = Site::new(plan.clone(), voters);
        let mut covered = 0;
        for step in [Check].iter().chain(steps).chain(&[Check, StartAll { gap_ms: 2000 }, FollowAdvice]) {
            log::info!("operator: {step:?}");
            // A mistake on several hosts is completed.
            if site.promises.are_void() && !matches!(step, RunStandalone { .. } | Damage(..)) {
                break;
            }
            site.must_serve_anyway = matches!(step, RunStandalone { .. });
            step.take(&mut site);
            covered += usize::from(!site.promises.are_void());
        }
        site.must_serve_anyway = true;
        let gap_ms = site.world.random.below(2) * 1000;
        StartAll { gap_ms }.take(&mut site);
        advice::follow_until_served(&mut site);
        covered
    })
}

/// Removes the faults and steps without which the run fails in the same way.
fn shrink(plan: &mut Plan, voters: usize, steps: &mut Vec<Step>, error: &str) {
    let fails_alike = |plan: &Plan, steps: &[Step]| {
        play(plan, voters, steps).is_err_and(|other| other.split(':').next() == error.split(':').next())
    };
    if fails_alike(&Plan { faults: Vec::new(), ..plan.clone() }, steps) {
        plan.faults.clear();
    }
    for _ in 0..2 {
        for index in (0..steps.len()).rev() {
            if fails_alike(plan, &[&steps[..index], &steps[index + 1..]].concat()) {
                steps.remove(index);
            }
        }
    }
}

/// Danger: two rules about lost data each hold alone, and lose a write or stop the service where they meet.
#[test]
#[ignore = "slow"]
fn guarantees_survive_an_operator() {
    let (mut failed, mut planned, mut covered) = (Vec::new(), 0, 0);
    for seed in seeds(1) {
        let plan = &mut Plan { left_out: left_out(), ..Plan::from_seed(seed).with_operator() };
        let (voters, mut steps) = steps::draw(plan);
        planned += steps.len() + 4;
        match play(plan, voters, &steps) {
            Ok(count) => covered += count,
            Err(error) => {
                failed.push(seed);
                if setting("ZKFAST_TURNS_SEED").is_some() {
                    shrink(plan, voters, &mut steps, &error);
                    story::tell();
                    println!("{:?}", play(plan, voters, &steps));
                    println!("{voters} voters, {:?}, {:?}: {steps:?}", plan.shape, plan.faults);
                }
                println!("ZKFAST_TURNS_SEED={seed}: {error}");
            }
        }
    }
    println!("the guarantees applied to {covered} of {planned} steps");
    assert_eq!(failed, Vec::<u64>::new(), "seeds that went wrong");
    assert!(planned < 1000 || covered > planned * 2 / 3, "most runs end in a case that has no guarantee");
}

/// Checks a story to all of which the guarantees apply.
fn check_story(voters: usize, steps: &[&[Step]]) {
    let steps = steps.concat();
    check_schedules(voters, &steps, steps.len() + 4);
}

/// Plays the steps with several schedules and without other faults. Servers are numbered from 0.
fn check_schedules(voters: usize, steps: &[Step], covered_min: usize) {
    setting("ZKFAST_TURNS_SEED").into_iter().for_each(|_| story::tell());
    for seed in seeds(20) {
        let mut plan =
            Plan { left_out: left_out(), faults: Vec::new(), ..Plan::from_seed(seed).with_operator() };
        plan.shape.first_members = None;
        let covered = play(&plan, voters, steps).map(|covered| covered.min(covered_min));
        assert_eq!(covered, Ok(covered_min), "ZKFAST_TURNS_SEED={seed}");
    }
}

/// Server 2 runs alone, and lacks the last epoch.
const LAGGING: &[Step] = &[Kill(2), Kill(1), Start(1), Check, Write, Write, Stop(0), Stop(1), Start(2)];

#[test]
fn writes_after_an_accepted_loss_survive_the_old_history() {
    check_story(3, &[LAGGING, &[Wipe(1), Start(1), FollowAdvice, StopAll]]);
}

#[test]
fn host_that_ran_standalone_does_not_elect_a_lagging_member() {
    for writes in [false, true] {
        check_story(3, &[LAGGING, &[RunStandalone { host: 1, writes }, Start(1), Wait, Write]]);
    }
}

#[test]
fn recorded_loss_survives_a_restart() {
    let losses = &[ReplaceDisk(1), ReplaceDisk(2)];
    check_story(3, &[losses, &[Start(1), Wait, StopAll, Start(1), Start(2), Wait, Write]]);
}

/// Danger: the majority serves an empty tree, and then locks out the server that has the data.
#[test]
fn wiped_majority_waits_for_the_last_copy() {
    for second in [Wipe(2), ReplaceDisk(2)] {
        check_story(3, &[&[StopAll, Wipe(1), second, Start(1), Start(2), Wait, Write]]);
    }
}

#[test]
fn member_that_missed_a_restore_does_not_delay_the_others() {
    check_story(3, &[&[Write, RestoreBackup { except: Some(0) }, StartAll { gap_ms: 2000 }]]);
}

#[test]
fn five_servers_without_volumes_become_three() {
    check_story(5, &[&[Resize { voters: 3, keeps_disks: false }]]);
}

/// Danger: two unchanged servers elect a leader, and are no quorum for those that have four lines.
#[test]
fn three_servers_become_four() {
    check_story(3, &[&[Resize { voters: 4, keeps_disks: true }]]);
}

#[test]
fn stopped_empty_server_keeps_its_consent() {
    check_story(3, &[LAGGING, &[Wipe(1), Start(1), FollowAdviceStopped]]);
}

#[test]
fn kill_during_a_hung_stop_is_no_damage() {
    check_story(3, &[&[StopWithHungDisk(0), Stop(1), Start(0)]]);
}

#[test]
fn one_consent_ends_the_wait_after_a_scripted_restore() {
    for consent in [FollowAdvice, FollowAdviceStopped] {
        check_story(3, &[&[Write, RestoreByScript, StartAll { gap_ms: 0 }, Wait, Write, consent]]);
    }
}

#[test]
fn old_consent_does_not_cover_later_writes() {
    let damage = |host| Damage(host, FileDamage::ShortLog);
    let consent = &[Stop(0), damage(0), AcceptLoss(0), Wait, Write, Write];
    check_story(3, &[consent, &[StopAll, damage(1), Start(0), Start(1), Wait, Write]]);
    check_story(3, &[&[Stop(0), AcceptLoss(0), Check, RestoreByScript, StartAll { gap_ms: 0 }, Wait, Write]]);
}

#[test]
fn empty_server_leaves_read_only_mode_when_it_meets_data() {
    check_story(3, &[&[StopAll, ReplaceDisk(0), EnableReadOnly(0), Start(0), Wait, Start(1), Wait]]);
}

#[test]
fn advice_unites_hosts_that_ran_standalone() {
    for voters in [3, 5] {
        check_schedules(
            voters,
            &Vec::from_iter((0..voters).map(|host| RunStandalone { host, writes: true })),
            1,
        );
    }
}

#[test]
fn advice_ends_the_wait_when_all_servers_are_damaged() {
    for kind in FileDamage::ALL {
        check_schedules(3, &[0, 1, 2].map(|host| Damage(host, kind)), 1);
    }
}
