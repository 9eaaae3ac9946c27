//! One schedule from its seed to its verdict.

use super::{
    checks::{Check, Violation},
    disk::Disk,
    liveness,
    plan::Plan,
    rolling,
    world::{What, World},
};
use std::panic::{AssertUnwindSafe, catch_unwind};
use zkfast_zab::Node;

/// How long a healed ensemble may take until it is one again: elections, dials and syncs, each with its own timeouts.
pub const HEALING_US: u64 = 30_000_000;

/// What a schedule that held did.
#[derive(Clone, Copy, Debug, Default)]
pub struct Figures {
    pub steps: u64,
    pub commits: u64,
    pub elections: u64,
    pub changes: u64,
    pub simulated_us: u64,
}

impl Figures {
    pub fn add(&mut self, other: Self) {
        self.steps += other.steps;
        self.commits += other.commits;
        self.elections += other.elections;
        self.changes += other.changes;
        self.simulated_us += other.simulated_us;
    }
}

/// Runs a schedule. A failed assertion of the protocol is a violation too.
pub fn run(plan: &Plan) -> Result<Figures, Violation> {
    guarded(|| {
        let mut world = World::new(plan.clone());
        live(&mut world).map(|()| figures(&world))
    })
}

/// Makes a failed assertion a violation.
pub fn guarded<T>(act: impl FnOnce() -> Result<T, Violation>) -> Result<T, Violation> {
    let outcome = catch_unwind(AssertUnwindSafe(act));
    outcome.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Err(Violation { invariant: "Assertion", story: text.unwrap_or_default() })
    })
}

/// The same with the last lines of what happened.
pub fn retell(plan: &Plan, lines: usize) -> String {
    let mut world = World::new(plan.clone());
    world.trace = Some(Vec::new());
    let outcome = catch_unwind(AssertUnwindSafe(|| live(&mut world)));
    let trace = world.trace.take().unwrap_or_default();
    let tail = &trace[trace.len().saturating_sub(lines)..];
    format!("{plan:#?}\n{}\n{outcome:?}", tail.join("\n"))
}

fn figures(world: &World) -> Figures {
    Figures {
        steps: world.steps,
        commits: world.checks.committed().len() as u64,
        elections: world.elections,
        changes: world.checks.changes() as u64,
        simulated_us: world.now_us,
    }
}

/// Faults and load; then everything heals, and the ensemble must become one again, take a write, and agree.
fn live(world: &mut World) -> Check {
    if world.plan.rolls {
        return rolling::live(world);
    }
    if !world.plan.ailments.is_empty() {
        return liveness::live(world);
    }
    let end_us = world.now_us + world.plan.active_us;
    if world.plan.leaves_down {
        if world.plan.reconfigs {
            begin_last_change(world, end_us)?;
        }
        world.run(end_us - 1, |_| false)?;
        leave_down(world);
    }
    world.run(end_us, |_| false)?;
    world.run(end_us + 1, |_| false)?;
    if world.checks.is_history_lost { go_on(world) } else { settle(world) }
}

/// Liveness where disks were lost: a quorum that has nothing to lose by one another serves, whoever else stays out. Whether there
/// is one is decided when the faults end: whatever the servers do from there on, they must not get stuck.
pub fn go_on(world: &mut World) -> Check {
    if !is_possible(world) {
        return Ok(());
    }
    let limit_us = world.now_us + HEALING_US * 4;
    let known = |world: &World, server: usize| world.servers[server].known.map_or(0, |(count, _)| count);
    while world.now_us < limit_us {
        world.run(limit_us, |world| world.leader().is_some())?;
        let Some(leader) = world.leader() else { break };
        let (whom, before) = (world.whom(leader), known(world, leader));
        world.after(0, whom, What::Client);
        let is_taken = |world: &World| known(world, leader) > before || world.leader() != Some(leader);
        world.run(world.now_us + 1_000_000, is_taken)?;
        if known(world, leader) > before {
            return Ok(());
        }
    }
    let servers = world.servers.iter().map(|server| {
        server.node.as_ref().map(|node| (node.role(), node.data().proven(), node.appended(), node.epoch()))
    });
    let servers: Vec<_> = servers.collect();
    world.violated("Progress", format!("nobody serves: {servers:?}"))
}

/// Whether there is a quorum whose best history, which is elected, has all that each of them knows to be committed: by what it was
/// told, and by what its log proves. (Where the best one lacks something, nobody but an operator can tell which history is wanted.)
/// Who could as well follow a better one outside of that quorum may go over to it, and is not counted on.
fn is_possible(world: &World) -> bool {
    // One that has found a divergence may not vote until an operator has chosen.
    let votes =
        |server: &usize| world.servers[*server].node.as_ref().is_some_and(|node| !node.data().has_diverged());
    let voters: Vec<usize> =
        (0..world.plan.voters).filter(votes).filter(|server| world.is_intact(*server)).collect();
    // What is on its way to a disk counts: it will be there before they elect anybody.
    let disks: Vec<Disk> = (0..world.plan.voters).map(|server| world.disk_to_be(server)).collect();
    let merit = |server: &usize| {
        let disk = &disks[*server];
        (disk.recovered().epochs().1, disk.last(), *server)
    };
    let may_follow = |server: &usize, best: &usize| {
        let (disk, state) = (&disks[*best], &world.servers[*server]);
        let proven = state.node.as_ref().and_then(|node| state.disk.place(node.data().proven()));
        merit(server) <= merit(best) && disk.keeps(state.known) && disk.keeps(proven)
    };
    voters.iter().any(|best| {
        let stays = |server: &&usize| {
            voters.iter().all(|rival| merit(rival) <= merit(best) || !may_follow(server, rival))
        };
        let followers = voters.iter().filter(|server| may_follow(server, best)).filter(stays);
        world.can_go_on(&followers.copied().collect::<Vec<_>>())
    })
}

/// Asks for a reconfig so shortly before `end_us` that it is often still pending when servers die for good.
fn begin_last_change(world: &mut World, end_us: u64) -> Check {
    let lead_us = world.rng.below(2 * (world.plan.latency_us_max + world.plan.flush_us_max));
    world.run(end_us - 2 - lead_us, |_| false)?;
    let Some(leader) = world.leader() else { return Ok(()) };
    let state = &world.servers[leader];
    let runs = state.paused_until_us <= world.now_us && !state.busy;
    let mut next = state.node.as_ref().and_then(Node::membership).expect("it leads").committed().clone();
    // A promotion is the change whose new voter is connected in another role.
    match next.members.iter_mut().find(|member| member.observer) {
        Some(observer) if runs && next.groups.is_empty() && world.rng.chance(70) => {
            observer.observer = false;
            world.propose(leader, next)?;
        }
        _ => world.after(0, world.whom(leader), What::Reconfig),
    }
    Ok(())
}

/// Kills as many voters as a quorum can do without, some seeds fewer, for good. A leader with a pending change is the first.
pub fn leave_down(world: &mut World) {
    let candidates =
        if world.plan.spares > 0 || world.plan.reconfigs { world.servers.len() } else { world.plan.voters };
    let mut first = world.leader().filter(|_| world.checks.undecided().next().is_some());
    for _ in 0..2 * candidates {
        let victim = first.take().unwrap_or_else(|| world.rng.below(candidates as u64) as usize);
        let left: Vec<usize> = (0..world.servers.len())
            .filter(|server| *server != victim && !world.down.contains(server) && world.is_intact(*server))
            .collect();
        if !world.down.contains(&victim) && world.can_go_on(&left) {
            world.down.push(victim);
        }
    }
    for server in world.down.clone() {
        world.kill(server);
    }
}

/// Liveness: an ensemble without faults elects, catches up, and commits.
pub fn settle(world: &mut World) -> Check {
    let limit_us = world.now_us + HEALING_US;
    let mut writes = 0;
    // Digests are compared with each write.
    let is_any_wrong =
        |world: &World| world.living_members().any(|server| world.servers[server].disk.wrong_after.is_some());
    while writes < 2 || is_any_wrong(world) {
        if writes >= 2 {
            world.run(world.now_us + 200_000, |_| false)?;
        }
        world.run(limit_us, World::is_settled)?;
        if !world.is_settled() || world.now_us >= limit_us {
            let roles: Vec<_> = world
                .servers
                .iter()
                .map(|server| {
                    server.node.as_ref().map(|node| {
                        (node.role(), node.committed(), node.appended(), node.data().health().condition)
                    })
                })
                .collect();
            return world.violated("Liveness", format!("not one ensemble in {HEALING_US} us: {roles:?}"));
        }
        let leader = world.leader().expect("a settled ensemble has one");
        let whom = world.whom(leader);
        let before = world.checks.committed().len();
        world.after(0, whom, What::Client);
        world.run(limit_us, |world| world.checks.committed().len() > before)?;
        writes += usize::from(world.checks.committed().len() > before);
    }
    let is_over = |world: &World| {
        world.is_settled() && world.living_members().all(|server| world.servers[server].clients.are_content())
    };
    // Where an epoch has room for two writes, a hundred that wait take fifty epochs.
    let mut before = None;
    while !is_over(world) && before != Some(world.checks.committed().len()) {
        before = Some(world.checks.committed().len());
        world.run(world.now_us + HEALING_US / 3, is_over)?;
    }
    world.check_answered()?;
    world.checks.converged(&world.disks(), world.living_members())?;
    world.check_members()
}
