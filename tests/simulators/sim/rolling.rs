//! Rolling changes of the `server` lines without reconfig: the ensemble grows by two voters and shrinks again, under faults.
//!
//! Half of the seeds follow Kubernetes, which waits until each restarted server serves. The others take the steps in any order and
//! do not wait. In the end a minority of the last lines dies for good, so a transition that never ends is noticed.

use super::{
    checks::Check,
    members::line,
    rng::Rng,
    schedule::{self, HEALING_US},
    world::{TICK_MS, World},
};
use zkfast_wire::Ensemble;
use zkfast_zab::Event;

/// What an operator does to one server.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Starts or restarts it with the new lines.
    Update(usize),
    Remove(usize),
}

fn lines(count: usize) -> Ensemble {
    Ensemble { members: (0..count).map(|server| line(server, 2888, false)).collect(), ..Ensemble::default() }
}

/// A StatefulSet is scaled first, and then updated from the highest ordinal down.
fn steps(from: usize, to: usize) -> Vec<Step> {
    let scaling = (from..to).map(Step::Update).chain((to..from).rev().map(Step::Remove));
    scaling.chain((0..from.min(to)).rev().map(Step::Update)).collect()
}

/// Runs for `span_us`, or until `done`. Servers renew their leases meanwhile, because a lease ends a transition.
pub fn pass(world: &mut World, span_us: u64, done: impl Fn(&World) -> bool) -> Check {
    let end_us = world.now_us + span_us;
    while world.now_us < end_us && !done(world) {
        world.run(end_us.min(world.now_us + TICK_MS * 500), &done)?;
        for server in 0..world.servers.len() {
            let state = &world.servers[server];
            if state.serving.is_some() && state.paused_until_us <= world.now_us && !state.busy {
                world.step(server, Event::Heartbeat { at_ms: world.clock_ms(server) })?;
            }
        }
    }
    Ok(())
}

fn roll(world: &mut World, dice: &mut Rng, (from, to): (usize, usize), is_patient: bool) -> Check {
    let mut steps = steps(from, to);
    for index in (1..steps.len()).filter(|_| !is_patient) {
        steps.swap(index, dice.below(index as u64 + 1) as usize);
    }
    world.checks.edited(lines(to));
    for step in steps {
        let (Step::Update(server) | Step::Remove(server)) = step;
        world.note(server, || format!("{step:?} for {to} voters"));
        world.down.push(server);
        if world.is_up(server) {
            world.kill(server);
        }
        pass(world, dice.below(200_000), |_| false)?;
        if let Step::Update(_) = step {
            world.down.retain(|down| *down != server);
            world.servers[server].members.file = lines(to);
            world.start(server)?;
            let is_ready = |world: &World| !is_patient || world.servers[server].serving.is_some();
            pass(world, world.plan.active_us + HEALING_US, is_ready)?;
            if !is_ready(world) {
                return world
                    .violated("Liveness", format!("{step:?} from {from} to {to} voters is never ready"));
            }
        }
        let pause_us = *dice.pick(&[1_000, 100_000, 600_000]);
        pass(world, dice.below(pause_us), |_| false)?;
    }
    Ok(())
}

pub fn live(world: &mut World) -> Check {
    let mut dice = Rng::new(world.plan.seed.rotate_left(24));
    let (mut sizes, is_patient) = ((world.plan.voters, world.servers.len()), dice.chance(50));
    world.down.extend(sizes.0..sizes.1);
    pass(world, HEALING_US, |world| !world.checks.committed().is_empty() || !world.faults_on)?;
    for _ in 0..dice.between(1, 4) {
        roll(world, &mut dice, sizes, is_patient)?;
        sizes = (sizes.1, sizes.0);
    }
    pass(world, HEALING_US, |world| !world.faults_on)?;
    schedule::settle(world)?;
    pass(world, 5 * TICK_MS * 1000, |_| false)?;
    schedule::leave_down(world);
    schedule::settle(world)
}
