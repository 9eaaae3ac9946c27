//! Disks whose flushes take seconds, and clients with the Java client's timeouts.
//!
//! Flush times are drawn up to `syncLimit`, for one disk and for all. The clients must move to another server
//! and keep their sessions.

use super::{
    caught, left_out,
    plan::{Fault, Plan},
    seeds,
    server::{SHIPPED_TICK_MS, Shape},
    session::{Heard, Session},
    setting,
    silence::run_seeds,
    story,
    world::World,
};
use zkfast_wire::{
    Request,
    request::{PathVersion, PathWatch},
};

const TIMEOUT_MS: u64 = 10_000;

/// A few attempts, of which some go to the server that is down. It is shorter than most flushes here.
const MOVE_MS_MAX: u64 = 1500;

/// Three servers with the sample configuration. A flush may take up to its syncLimit.
fn with_slow_flushes(plan: Plan) -> Plan {
    Plan {
        shape: Shape { servers: 3, tick_ms: SHIPPED_TICK_MS, ..plan.shape },
        faults: vec![Fault::SlowFlushes, Fault::SlowFlushesEverywhere],
        lasting: None,
        is_calm: false,
        has_short_handshakes: true,
        timeout_ms: TIMEOUT_MS,
        writers: 2,
        lockers: 3,
        acts_one_in: 64,
        disk_rounds: 1,
        moves_one_in: 100,
        holds_ms_max: 20_000,
        fault_every_ms: 8000,
        fault_ms_max: 10_000,
        active_ms: 40_000,
        round_ms_max: 80,
        latency_ms_max: plan.latency_ms_max.min(5),
        ..plan
    }
}

/// Danger: a client that has its handshake before its move is committed shares a lock, misses its own write,
/// or has an old write land late.
#[test]
fn clients_see_consistent_results_when_flushes_are_slow() {
    run_seeds(|plan| {
        let other = [Fault::Crash, Fault::Reset, Fault::Handover, Fault::StalledPipeline, Fault::Throttle];
        let fault = other[plan.seed as usize % other.len()];
        with_slow_flushes(plan).with_fault(fault)
    });
}

/// A client that reads once on each connection. It may write after that.
struct Mover {
    session: Session<()>,
    writes: bool,
    /// Since when it has no connection.
    lost_ms: Option<u64>,
    has_read: bool,
}

impl Mover {
    fn take_turn(&mut self, world: &mut World) {
        for heard in self.session.hear(world) {
            match heard {
                Heard::Connected { .. } => {
                    self.lost_ms = None;
                    let exists = PathWatch { path: "/".into(), watch: false };
                    self.session.ask(world, &Request::Exists(exists), ());
                    if self.writes {
                        let delete = PathVersion { path: "/missing".into(), version: -1 };
                        self.session.ask(world, &Request::Delete(delete), ());
                    }
                }
                Heard::Lost => {
                    assert_eq!(self.session.moves, 0, "a client has left the server that it had moved to");
                    (self.lost_ms, self.has_read) = (Some(world.now_ms), false);
                }
                Heard::Answer(..) => self.has_read = true,
                Heard::Ended | Heard::Event => panic!("{heard:?}"),
            }
        }
        let lost_for_ms = self.lost_ms.map_or(0, |since_ms| world.now_ms - since_ms);
        assert!(lost_for_ms <= MOVE_MS_MAX, "a client has had no connection for {lost_for_ms} ms");
    }
}

/// The disks become slow, and a follower dies with its clients on it.
fn move_on_slow_disks(seed: u64) {
    let plan = Plan { left_out: left_out(), round_ms_max: 40, ..with_slow_flushes(Plan::from_seed(seed)) };
    let mut world = World::new(plan);
    let mut movers: Vec<Mover> = Vec::new();
    let run_until = |world: &mut World, movers: &mut [Mover], is_done: &dyn Fn(&World, &[Mover]) -> bool| {
        let limit_ms = world.now_ms + 6 * TIMEOUT_MS;
        while !is_done(world, movers) {
            assert!(world.now_ms < limit_ms, "a request is never answered");
            world.go_on();
            movers.iter_mut().for_each(|mover| mover.take_turn(world));
        }
    };
    run_until(&mut world, &mut movers, &|world, _| (0..3).all(|server| world.is_healthy(server)));
    let follower = (world.leader().expect("all serve") + 1) % 3;
    for writes in [false, false, true, true] {
        let mut session = Session::new(TIMEOUT_MS);
        session.only_server = Some(follower);
        movers.push(Mover { session, writes, lost_ms: None, has_read: false });
    }
    let is_idle = |mover: &Mover| mover.has_read && mover.session.outstanding() == 0;
    run_until(&mut world, &mut movers, &|_, movers| movers.iter().all(is_idle));

    // The acknowledgement of a flush is due within syncLimit, and the servers need some turns for it.
    let flush_ms = 1 + world.random.below(world.plan.fault_ms_max - 500);
    // The leader's disk, the other follower's, or all.
    let slow = [1, 2].map(|offset| (follower + offset) % 3);
    let slow = [&slow[..1], &slow[1..], &slow[..]][seed as usize % 3];
    slow.iter().for_each(|server| world.slow_flushes(*server, flush_ms));
    world.halt(follower);
    movers.iter_mut().for_each(|mover| mover.session.only_server = None);
    let until_ms = world.now_ms + 3 * TIMEOUT_MS;
    run_until(&mut world, &mut movers, &|world, movers| {
        world.now_ms >= until_ms && movers.iter().all(|mover| mover.session.moves > 0 && is_idle(mover))
    });
}

/// Danger: each resumption waits for a flush, longer than its client waits for a handshake. The client stays
/// disconnected for ever, and its attempts keep its session and its locks alive.
#[test]
fn clients_move_and_keep_their_sessions_when_flushes_are_slow() {
    if setting("ZKFAST_TURNS_SEED").is_some() {
        story::tell();
    }
    for seed in seeds(4) {
        assert_eq!(caught(|| move_on_slow_disks(seed)), Ok(()), "ZKFAST_TURNS_SEED={seed}");
    }
}
