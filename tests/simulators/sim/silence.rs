//! A silent leader is replaced within `leaderTimeout`, and no other leader is. Each story must fail without its precaution.

use super::{
    checks::Check,
    plan::Plan,
    scenarios::Story,
    schedule,
    world::{SYNC_LIMIT_TICKS, TICK_MS, World},
};
use zkfast_mutation::Mutation;
use zkfast_zab::LEADER_TIMEOUT_MS_MIN;

/// Longer than `leaderTimeout`, a tick and an election, and shorter than syncLimit less a heartbeat's interval.
const FAULT_US: u64 = 395_000;
const _: () = assert!(FAULT_US < (SYNC_LIMIT_TICKS - 1) * TICK_MS * 1000);

/// Runs a story with three and five voters, with an observer that learns from the leader or from a follower.
fn check(mutation: Option<(Mutation, &str)>, story: impl Fn(Story) -> Check) {
    let run = |seed: u64, mutation| {
        let plan = Plan {
            mutation,
            observers: 1,
            masters: seed % 4 >= 2,
            leader_timeout_ms: LEADER_TIMEOUT_MS_MIN,
            ..Plan::quiet(seed, [3, 5][seed as usize % 2])
        };
        schedule::guarded(|| {
            let mut begun = Story::start(plan)?;
            begun.pass(300_000 + seed * 1_000)?;
            story(begun)
        })
    };
    for seed in 0..40 {
        if let Err(violation) = run(seed, None) {
            panic!("seed {seed}: {}: {}", violation.invariant, violation.story);
        }
    }
    if let Some((mutation, invariant)) = mutation {
        let caught = (0..40).find_map(|seed| run(seed, Some(mutation)).err());
        assert_eq!(caught.map(|violation| violation.invariant), Some(invariant), "{mutation:?}");
    }
}

fn drops(world: &World) -> Vec<u32> {
    world.servers.iter().map(|server| server.clients.drops).collect()
}

/// After the fault all other servers must serve in a new epoch within [`FAULT_US`], with their clients.
fn is_replaced(mut story: Story, fault: impl Fn(&mut World, usize)) -> Check {
    let (old, epoch, before) =
        (story.leader(), story.world.checks.committed_last().epoch(), drops(&story.world));
    fault(&mut story.world, old);
    story.pass(FAULT_US)?;
    for (index, server) in story.world.servers.iter().enumerate().filter(|(index, _)| *index != old) {
        let has_moved_on =
            server.serving.is_some() && server.node.as_ref().is_some_and(|node| node.epoch() > epoch);
        if !has_moved_on || server.clients.drops != before[index] {
            return story
                .world
                .violated("SilentLeaderIsReplaced", format!("server {index}, after leader {old}"));
        }
    }
    story.end()
}

/// The fault, which is given the followers, must cause no election.
fn is_kept(mut story: Story, fault: impl Fn(&mut World, usize, &[usize])) -> Check {
    let (leader, before) = (story.leader(), story.world.elections);
    let followers: Vec<_> = (0..story.world.plan.voters).filter(|server| *server != leader).collect();
    fault(&mut story.world, leader, &followers);
    story.pass(FAULT_US)?;
    story.world.heal();
    story.pass(FAULT_US)?;
    if story.world.elections != before {
        return story.world.violated("NoNeedlessElection", format!("{:?}", story.world.troubles));
    }
    story.end()
}

#[test]
fn a_leader_that_is_cut_off_or_unheard_is_replaced() {
    check(None, |story| is_replaced(story, |world, old| world.block(|from, to| from == old || to == old)));
    check(None, |story| is_replaced(story, |world, old| world.block(|from, _| from == old)));
}

#[test]
fn a_leader_that_receives_nothing_is_replaced() {
    check(Some((Mutation::UnheardIgnored, "SilentLeaderIsReplaced")), |story| {
        is_replaced(story, |world, old| world.block(|_, to| to == old))
    });
}

/// Danger: a stall of the leader costs its clients their connections, or keeps it out for syncLimit.
#[test]
fn a_leader_that_was_stalled_rejoins_with_its_clients() {
    check(None, |mut story| {
        let (old, before) = (story.leader(), drops(&story.world));
        story.ask(old);
        story.world.pause(old, FAULT_US);
        story.pass(FAULT_US + 100_000)?;
        if !story.world.is_healthy() || story.world.leader() == Some(old) || drops(&story.world) != before {
            return story.world.violated("DeposedLeaderRejoins", format!("{:?}", story.world.troubles));
        }
        story.end()
    });
}

#[test]
fn bad_links_of_a_minority_depose_nobody() {
    check(Some((Mutation::LeaderMissedAlone, "NoNeedlessElection")), |story| {
        is_kept(story, |world, leader, followers| {
            let minority = &followers[..followers.len() / 2];
            world.block(|from, to| from == leader && minority.contains(&to));
        })
    });
}

#[test]
fn a_stall_of_all_servers_deposes_nobody() {
    check(None, |story| {
        is_kept(story, |world, _, _| {
            (0..world.servers.len()).for_each(|server| world.pause(server, FAULT_US))
        })
    });
}

#[test]
fn stalled_followers_do_not_blame_the_leader() {
    check(None, |story| {
        is_kept(story, |world, _, followers| {
            followers.iter().for_each(|server| world.pause(*server, FAULT_US))
        })
    });
}
