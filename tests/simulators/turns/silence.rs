//! Silent leaders: how soon they are deposed, and what their clients see.

use super::{
    left_out,
    plan::{Fault, Plan},
    seeds,
    server::{SHIPPED_TICK_MS, Server, Shape},
    setting, tell, try_run,
    world::World,
};

/// The default.
const LEADER_TIMEOUT_MS: u64 = 1000;

/// Servers stand still or are cut off for up to twice `leaderTimeout`, which no lease here notices.
pub fn with_silent_leaders(plan: Plan) -> Plan {
    Plan {
        faults: vec![Fault::StoppedProcess, Fault::StalledPipeline, Fault::Partition],
        is_calm: false,
        timeout_ms: 10_000,
        moves_one_in: 200,
        fault_every_ms: 1500,
        fault_ms_max: 2500,
        active_ms: 8000,
        round_ms_max: 20,
        ..plan.with_leader_changes()
    }
}

/// Danger: a deposed leader that keeps its clients loses a write without closing its connection, or applies a later one without it.
#[test]
fn clients_see_consistent_results_when_leaders_are_deposed() {
    run_seeds(with_silent_leaders);
}

/// Danger: a process or thread that pauses for up to 3.5 s disconnects a client, repeats or loses a write, or shares a lock.
#[test]
fn short_pauses_disconnect_nobody() {
    run_seeds(|plan| {
        let (servers, observers) = [(3, 0), (3, 0), (4, 1), (5, 0), (1, 0)][plan.seed as usize % 5];
        Plan {
            shape: Shape { servers, observers, tick_ms: SHIPPED_TICK_MS, ..plan.shape },
            faults: Fault::PAUSES.to_vec(),
            timeout_ms: 30_000,
            holds_ms_max: 2000,
            acts_one_in: 64,
            fault_ms_max: 3500,
            active_ms: 15_000,
            round_ms_max: 20,
            ..plan.with_leader_changes()
        }
    });
}

/// Runs the servers until `is_done`, and returns how long that took in milliseconds.
fn run_until(world: &mut World, is_done: impl Fn(&World) -> bool) -> u64 {
    let began_ms = world.now_ms;
    while !is_done(world) {
        assert!(world.now_ms < began_ms + 30 * LEADER_TIMEOUT_MS, "the servers are stuck");
        world.go_on();
    }
    world.now_ms - began_ms
}

/// Danger: an idle follower sleeps through its ticks, and then takes an old heartbeat for a sign of life.
#[test]
fn an_idle_ensemble_replaces_a_frozen_leader_after_leader_timeout() {
    // One tick of each follower, and the election.
    const MARGIN_MS: u64 = 100;
    for seed in seeds(30) {
        let plan = Plan::from_seed(seed);
        let mut world = World::new(Plan {
            shape: Shape { servers: 3, cores: 1, tick_ms: SHIPPED_TICK_MS, ..plan.shape },
            faults: Vec::new(),
            lasting: None,
            disk_rounds: 1,
            round_ms_max: 1,
            latency_ms_max: 0,
            ..plan
        });
        run_until(&mut world, |world| (0..3).all(|server| world.is_healthy(server)));
        let freeze_ms = world.now_ms + 2000 + world.random.below(1000);
        run_until(&mut world, |world| world.now_ms >= freeze_ms);

        let frozen = world.leader().expect("all serve");
        world.stall_only(frozen, &[0, 1]);
        let leads = |world: &World, server| world.running(server).is_some_and(Server::leads);
        let took_ms =
            run_until(&mut world, |world| (0..3).any(|server| server != frozen && leads(world, server)));
        assert!(took_ms <= LEADER_TIMEOUT_MS + MARGIN_MS, "ZKFAST_TURNS_SEED={seed}: {took_ms} ms");
    }
}

pub fn run_seeds(focus: fn(Plan) -> Plan) {
    for seed in seeds(10) {
        let plan = Plan { left_out: left_out(), ..focus(Plan::from_seed(seed)) };
        if let Err(failure) = try_run(&plan) {
            if setting("ZKFAST_TURNS_SEED").is_some() {
                tell(plan.clone(), &failure);
            }
            panic!("ZKFAST_TURNS_SEED={seed}: {failure}: {plan:?}");
        }
    }
}
