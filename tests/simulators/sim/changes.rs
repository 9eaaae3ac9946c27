//! Stories of members that change. Each must end well, and badly once its precaution is left out.

use super::{
    checks::{Check, Violation},
    members::line,
    plan::Plan,
    rolling,
    scenarios::Story,
    schedule,
};
use zkfast_mutation::Mutation;
use zkfast_wire::Ensemble;

const SEEDS: u64 = 12;

fn voters(servers: &[usize]) -> Ensemble {
    let mut members: Vec<_> = servers.iter().map(|server| line(*server, 2888, false)).collect();
    members.sort_by_key(|member| member.id);
    Ensemble { members, ..Ensemble::default() }
}

/// The leader, and the other two of the first three.
fn first_three(story: &Story) -> (usize, Vec<usize>) {
    let leader = story.leader();
    (leader, (0..3).filter(|server| *server != leader).collect())
}

/// The leader logs a change, of which no other server hears.
fn propose_unseen(story: &mut Story, next: &[usize]) -> Result<(usize, Vec<usize>), Violation> {
    let (leader, others) = first_three(story);
    story.world.block(|from, to| from == leader || to == leader);
    assert!(story.world.propose(leader, voters(next))?, "the new voters follow");
    story.until("its own disk", |world| {
        world.servers[leader].disk.synced() == world.servers[leader].disk.entries().len()
    })?;
    Ok((leader, others))
}

/// Three grow to five. The other two of the three are cut off before they hear of it, and the leader is not.
fn two_of_three_are_cut_off(mut story: Story) -> Check {
    let (leader, others) = first_three(&story);
    story.world.block(|from, to| others.contains(&from) != others.contains(&to));
    assert!(story.world.propose(leader, voters(&[0, 1, 2, 3, 4]))?);
    story.ask(leader);
    story.another_leads(leader)?;
    story.end()
}

/// A leader dies with a change to five, of which two never run. The others go on, and it comes back.
fn a_leader_returns_with_an_unseen_change(mut story: Story) -> Check {
    let (leader, _) = propose_unseen(&mut story, &[0, 1, 2, 3, 4])?;
    [leader, 3, 4].into_iter().for_each(|server| story.world.kill(server));
    story.another_leads(leader)?;
    story.world.heal();
    story.world.start(leader)?;
    story.until("the old leader follows", |world| world.servers[leader].serving.is_some())?;
    story.end()
}

/// The same where all start again, and the change has no quorum.
fn a_change_without_a_quorum_is_dropped(mut story: Story) -> Check {
    let leader = story.leader();
    propose_unseen(&mut story, &[leader, 3, 4])?;
    (0..5).for_each(|server| story.world.kill(server));
    story.world.heal();
    story.world.start(leader)?;
    // In half of the runs it has looked for longer than an unfit member waits.
    story.pass(story.world.plan.seed % 2 * 5_000_000)?;
    (0..3).try_for_each(|server| story.world.start(server))?;
    story.until("a leader", |world| world.leader().is_some())?;
    story.end()
}

/// The leader dies while it promotes an observer. The followers have logged that, so the next leader needs the observer.
fn a_promoted_observer_completes_the_quorum(mut story: Story) -> Check {
    let (leader, others) = first_three(&story);
    let mut next = voters(&[0, 1, 2]);
    next.members.push(line(3, 2888, true));
    assert!(story.world.propose(leader, next)?);
    story.pass(100_000)?;
    story.world.block(|_, to| to == leader);
    assert!(story.world.propose(leader, voters(&[0, 1, 2, 3]))?);
    story.pass(10_000)?;
    story.world.kill(leader);
    story.until("a leader", |world| others.iter().any(|server| world.leader() == Some(*server)))?;
    story.end()
}

/// Without `reconfigEnabled`, one of three is restarted with five lines beside two new servers, out of sight of the other two.
fn a_rolling_restart_makes_no_second_majority(mut story: Story) -> Check {
    let (leader, others) = first_three(&story);
    let changed = [others[0], 3, 4];
    story.world.block(|from, to| changed.contains(&from) != changed.contains(&to));
    for server in changed {
        story.world.kill(server);
        story.world.servers[server].members.file = voters(&[0, 1, 2, 3, 4]);
    }
    [3, 4].into_iter().for_each(|server| story.world.wipe(server));
    changed.into_iter().try_for_each(|server| story.world.start(server))?;
    for _ in 0..2 {
        story.pass(3_000_000)?;
        changed.into_iter().chain([leader]).for_each(|server| story.ask(server));
        story.pass(100_000)?;
        story.world.heal();
    }
    story.until("all follow one leader", |world| world.servers.iter().all(|server| server.serving.is_some()))
}

/// Three grow to five. Two of the three have the new lines, and follow the third. Then one of them is cut off with the new servers.
fn a_leader_with_the_old_lines_keeps_the_transition_open(mut story: Story) -> Check {
    let (leader, others) = first_three(&story);
    story.world.checks.edited(voters(&[0, 1, 2, 3, 4]));
    for server in [3, 4, others[0], others[1]] {
        story.world.kill(server);
        story.world.servers[server].members.file = voters(&[0, 1, 2, 3, 4]);
        story.world.start(server)?;
        story.until("it follows", |world| world.servers[server].serving.is_some())?;
    }
    rolling::pass(&mut story.world, 1_000_000, |_| false)?;
    let side = [others[0], 3, 4];
    story.world.block(|from, to| side.contains(&from) != side.contains(&to));
    story.pass(3_000_000)?;
    side.into_iter().chain([leader]).for_each(|server| story.ask(server));
    story.pass(100_000)
}

/// Q9. Danger: two majorities, or a server that never comes back; or a story that cannot end badly.
#[test]
fn reconfig_scenarios_pass_only_with_their_safeguards() {
    type Tale = fn(Story) -> Check;
    let stories: [(Tale, bool, Mutation); 6] = [
        (two_of_three_are_cut_off, true, Mutation::OldQuorumIgnored),
        (a_leader_returns_with_an_unseen_change, true, Mutation::JoinNeedsBothQuorums),
        (a_change_without_a_quorum_is_dropped, true, Mutation::AbandonedChangeStands),
        (a_promoted_observer_completes_the_quorum, true, Mutation::PromotedObserverIgnored),
        (a_rolling_restart_makes_no_second_majority, false, Mutation::HandEditTrusted),
        (a_leader_with_the_old_lines_keeps_the_transition_open, false, Mutation::TransitionEndsEarly),
    ];
    for (story, reconfigs, precaution) in stories {
        let run = |seed, mutation| {
            let plan = Plan { reconfigs, spares: 2, mutation, ..Plan::quiet(seed, 3) };
            schedule::guarded(|| story(Story::start(plan)?)).err()
        };
        for seed in 0..SEEDS {
            assert!(run(seed, None).is_none(), "{precaution:?} taken, seed {seed}: {:?}", run(seed, None));
        }
        let violation = (0..SEEDS).find_map(|seed| run(seed, Some(precaution)));
        println!(
            "{precaution:?}: {}",
            violation.unwrap_or_else(|| panic!("{precaution:?} went unnoticed")).invariant
        );
    }
}
