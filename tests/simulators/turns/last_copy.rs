//! Two of three servers lose their disks and start over; then the third comes back, the only one with the data.

use super::{
    model::Model,
    plan::Plan,
    server::{Shape, TICK_MS},
    world::World,
    writer::Writer,
};
use zkfast_mutation::Mutation;

/// Rounds of about 10 ms each: enough for an election and some writes.
pub const ROUNDS: usize = 800;

pub fn go_on(world: &mut World, writers: &mut [Writer], rounds: usize) {
    for _ in 0..rounds {
        world.go_on();
        for writer in &mut *writers {
            writer.hear(world);
            writer.act(world);
        }
    }
}

/// Whether the last copy survives, including its last write.
pub fn survives(seed: u64, left_out: Option<Mutation>) -> bool {
    let plan = Plan::from_seed(seed);
    let shape = Shape { servers: 3, tick_ms: TICK_MS, sends_snapshots: seed % 2 == 1, ..plan.shape };
    let shape = if shape.sends_snapshots { Shape { snapshot_every: 60, ..shape } } else { shape };
    let mut world =
        World::new(Plan { left_out, shape, lasting: None, timeout_ms: 4000, is_calm: false, ..plan });
    world.heal();
    go_on(&mut world, &mut [Writer::new(0, 4000)], 2 * ROUNDS);
    // What is committed is stored every few seconds.
    go_on(&mut world, &mut [], ROUNDS);
    (0..3).for_each(|index| world.halt(index));
    let written = world.stat(2, "/own0").expect("there was time to write");
    // They hold a few elections, and so reach later epochs than the third server.
    for number in 1..=3 {
        let is_first = number == 1;
        (0..2).for_each(|index| world.resume(index, is_first));
        world.told.forget();
        if is_first {
            world.model = Model::default();
        }
        go_on(&mut world, &mut [Writer::new(number, 4000)], ROUNDS);
        if !is_first && world.chance(2) {
            break;
        }
        (0..2).for_each(|index| world.halt(index));
    }
    (0..3).for_each(|index| world.resume(index, false));
    go_on(&mut world, &mut [], 2 * ROUNDS);
    world.halt(2);
    world.stat(2, "/own0") == Some(written)
}
