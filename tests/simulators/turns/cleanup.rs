//! A job that deletes any of a running server's files. The server gets some seconds to repair that. Then its helper files must be
//! back, and if it loses power it must recover all that was durable.
//!
//! No other fault begins during the repair: a crash then would rightly lose data.

use super::{store, world::World};
use std::{fs, path::PathBuf};

/// Time in service for one check that finds the damage, the snapshot, and a second check that recreates the helper files.
const REPAIR_MS: u64 = 6000;

struct Damage {
    server: usize,
    helper_files: Vec<PathBuf>,
    /// Since when the server has been serving without a break.
    since_ms: u64,
}

#[derive(Default)]
pub struct Cleanup {
    damage: Option<Damage>,
    pub runs: u64,
    /// Power losses after a repair.
    pub recoveries: u64,
}

impl Cleanup {
    pub fn is_repairing(&self, server: usize) -> bool {
        self.damage.as_ref().is_some_and(|damage| damage.server == server)
    }
}

/// Deletes each file of this server with a probability of 50 %.
pub fn delete_files(world: &mut World, server: usize) {
    let (directory, mut helper_files) = (world.dirs(server).logs.clone(), Vec::new());
    for name in store::all_names(&directory) {
        if name == "diverged"
            || name.starts_with("cut-")
            || name.starts_with("before-repair-")
            || name.starts_with("superseded-")
            || world.chance(2)
        {
            continue;
        }
        log::info!("a cleanup job deletes {name} of server {}", server + 1);
        store::mount(&directory).disk.forget(&name);
        // The newest logs may be on the simulated disk only.
        let _ = fs::remove_file(directory.join(&name));
        if !["log.", "snapshot.", "prepared-"].iter().any(|prefix| name.starts_with(prefix)) {
            helper_files.push(directory.join(name));
        }
    }
    world.cleanup.runs += 1;
    world.cleanup.damage = Some(Damage { server, helper_files, since_ms: world.now_ms });
}

/// Checks a repair whose time is up. Returns the server whose repair is still in progress.
pub fn await_repair(world: &mut World) -> Option<usize> {
    let mut damage = world.cleanup.damage.take()?;
    let server = damage.server;
    if !world.is_healthy(server) {
        damage.since_ms = world.now_ms;
    }
    if world.now_ms < damage.since_ms + REPAIR_MS {
        world.cleanup.damage = Some(damage);
        return Some(server);
    }
    for path in damage.helper_files {
        assert!(path.exists(), "{:?} is not recreated", path.file_name());
    }
    if !world.chance(3) {
        let durable = world.server(server).durable();
        world.halt(server);
        let last = store::recovered(world.dirs(server)).last;
        assert!(last >= durable, "recovered to {last}, and {durable} was durable");
        world.resume(server, false);
        world.cleanup.recoveries += 1;
    }
    None
}
