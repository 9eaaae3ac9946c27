//! Damage to the files of a stopped server: as one fault among others, and in the stories in which it could cost data.

use super::{
    last_copy::{ROUNDS, go_on},
    model::Model,
    plan::Plan,
    server::{Shape, TICK_MS},
    store::{self, FileDamage},
    world::World,
    writer::Writer,
};
use zkfast_mutation::Mutation;

fn quiet_world(seed: u64, left_out: Option<Mutation>) -> World {
    let plan = Plan::from_seed(seed);
    let shape = Shape { servers: 3, tick_ms: TICK_MS, snapshot_every: u64::MAX / 8, ..plan.shape };
    let mut world = World::new(Plan {
        left_out,
        shape,
        lasting: None,
        timeout_ms: 4000,
        is_calm: false,
        value_bytes: 1,
        ..plan
    });
    world.heal();
    world
}

/// Writes `/own<number>`, waits until the commits are stored, and halts all servers.
fn write_and_halt(world: &mut World, number: usize, rounds: usize) {
    go_on(world, &mut [Writer::new(number, 4000)], rounds);
    go_on(world, &mut [], ROUNDS);
    (0..3).for_each(|index| world.halt(index));
}

/// The first server lags, the second is damaged, and the third, which alone has everything, returns last.
pub fn third_server_is_awaited(seed: u64, left_out: Option<Mutation>) {
    let mut world = quiet_world(seed, left_out);
    write_and_halt(&mut world, 0, ROUNDS);
    (1..3).for_each(|index| world.resume(index, false));
    write_and_halt(&mut world, 1, ROUNDS);
    let written = world.stat(2, "/own1").expect("there was time to write");
    world.damage(1, FileDamage::ALL[seed as usize % FileDamage::ALL.len()]);
    (0..2).for_each(|index| world.resume(index, false));
    go_on(&mut world, &mut [], ROUNDS);
    assert!(!world.is_healthy(0) && !world.is_healthy(1), "a leader serves without the third server's data");
    world.resume(2, false);
    go_on(&mut world, &mut [], ROUNDS);
    assert!((0..3).all(|index| world.is_healthy(index)), "a server has not returned");
    for index in 0..3 {
        world.halt(index);
        assert_eq!(world.stat(index, "/own1"), Some(written));
    }
}

/// Two servers start over, and pass the third one's last zxid in the same epoch.
pub fn equal_zxids_are_not_joined(seed: u64, left_out: Option<Mutation>) {
    let mut world = quiet_world(seed, left_out);
    write_and_halt(&mut world, 0, ROUNDS / 4);
    let state = |world: &World| store::recovered(world.dirs(2)).tree.digest();
    let before = state(&world);
    (0..2).for_each(|index| world.resume(index, true));
    world.told.forget();
    world.model = Model::default();
    go_on(&mut world, &mut [Writer::new(1, 4000)], ROUNDS / 2);
    world.resume(2, false);
    go_on(&mut world, &mut [], ROUNDS);
    world.halt(2);
    assert!(state(&world) == before, "the last copy was changed");
}
