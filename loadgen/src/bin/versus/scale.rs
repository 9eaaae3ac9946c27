//! The rows `znodes` and `sessions`: the memory and time that a million znodes and thousands of sessions
//! take.

use crate::{group::Group, servers::Product, table::Spread};
use anyhow::{Context, anyhow};
use loadgen::{
    connection::{client::Client, engine::Engine, link::Link},
    measure::clock::Clock,
    scenario::fan_out::{Extent, FanOut, Rereads, Watched},
    units::ByteRange,
    workload::{
        keys::KeySpace,
        layout::{Values, create_all},
    },
};
use std::{
    cell::Cell,
    path::Path,
    sync::{Arc, atomic::AtomicBool},
    time::{Duration, Instant},
};

/// After a restart, a server gets this time to free the memory that only its start needed.
const SETTLE_TIME: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
pub struct ZnodesResult {
    /// Resident memory of the empty server, MB.
    pub empty_mb: f64,
    /// Loading them through one pipelined connection, seconds.
    pub load_s: f64,
    /// Resident memory when they are loaded, MB.
    pub loaded_mb: f64,
    /// From the start of the process to the first read, seconds.
    pub restart_s: f64,
    /// Resident memory some seconds after the restart, MB.
    pub restarted_mb: f64,
}

/// Loads `count` nodes of 24-byte paths and 100-byte values, then restarts the server.
pub fn nodes(product: &Product, directory: &Path, count: u64) -> anyhow::Result<ZnodesResult> {
    let mut server = Group::start(product, directory, 1, "")?;
    let empty_mb = server.resident_mb()?;
    let keys = KeySpace { root: "/loadgen/keys".to_owned(), count, depth: 1 };
    let mut client = Client::connect(&server.hosts.list[0], 30_000)?;
    for path in keys.directories() {
        client.ensure_node(&path)?;
    }
    let values = Values::new(ByteRange { least: 100, most: 100 }, 0);
    let began = Instant::now();
    create_all(&mut client, count, |key, out| keys.put(key, out), &values, &AtomicBool::new(false))?;
    let load_s = began.elapsed().as_secs_f64();
    client.close();
    let loaded_mb = server.resident_mb()?;
    // The restart's time is that until the first handshake, plus that of one read.
    let start_time = server.stop_and_start(0)?;
    let began = Instant::now();
    let mut client = Client::connect(&server.hosts.list[0], 30_000)?;
    client.get(&keys.path(count - 1))?.context("the last node is lost")?;
    let restart_s = (start_time + began.elapsed()).as_secs_f64();
    client.close();
    std::thread::sleep(SETTLE_TIME);
    let restarted_mb = server.resident_mb()?;
    Ok(ZnodesResult { empty_mb, load_s, loaded_mb, restart_s, restarted_mb })
}

#[derive(Clone, Copy, Debug)]
pub struct SessionsResult {
    /// Resident memory at the start and at the end, MB.
    pub resident_mb: [f64; 2],
    /// Resident memory per idle session, KB.
    pub idle_kb: f64,
    pub connects_per_s: f64,
    /// From a set to the last event in milliseconds, if the sessions watch again only after the last event.
    pub events_alone: Spread,
    /// The same time if each session reads and watches again as soon as it gets its event.
    pub with_rereads: Spread,
}

/// Opens `count` sessions, measures their memory, and lets all of them watch one znode for 15 rounds. Then
/// repeats the rounds with sessions that watch again at once.
pub fn sessions(product: &Product, directory: &Path, count: usize) -> anyhow::Result<SessionsResult> {
    let server = Group::start(product, directory, 1, "")?;
    let mut client = Client::connect(&server.hosts.list[0], 30_000)?;
    client.ensure_node("/watched")?;
    client.close();
    let (before_mb, began) = (server.resident_mb()?, Instant::now());
    let when_connected = Cell::new((Duration::ZERO, 0.0));
    let on_connected = || when_connected.set((began.elapsed(), server.resident_mb().unwrap_or(0.0)));
    let fan_out = |rereads, on_connected: &dyn Fn()| -> anyhow::Result<Spread> {
        let (path, extent) = ("/watched".to_owned(), Extent::Rounds(15));
        let load = FanOut::new(path, Watched::Data, rereads, extent, on_connected, Arc::default());
        let hosts = Arc::new(server.hosts.clone());
        let load = Engine::new(Clock::start(), hosts, 40_000, Link::numbered(0..count), load)?.run()?;
        match load.failure.or_else(|| load.missing.failure()) {
            Some(why) => Err(anyhow!("{}: {why}", product.name())),
            None => Ok(Spread::of(load.rounds.iter().map(|round| round.last_event as f64 / 1e6))),
        }
    };
    let events_alone = fan_out(Rereads::AfterLastEvent, &on_connected)?;
    let with_rereads = fan_out(Rereads::AtOnce, &|| {})?;
    let (took, connected_mb) = when_connected.get();
    Ok(SessionsResult {
        resident_mb: [before_mb, server.resident_mb()?],
        idle_kb: (connected_mb - before_mb) * 1e3 / count as f64,
        connects_per_s: count as f64 / took.as_secs_f64(),
        events_alone,
        with_rereads,
    })
}
