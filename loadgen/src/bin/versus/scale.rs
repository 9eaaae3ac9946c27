//! The rows `znodes` and `sessions`: the memory and time that a million znodes and thousands of sessions
//! take.

use crate::{
    servers::{Product, Server, free_port},
    table::Spread,
};
use anyhow::{Context, anyhow};
use loadgen::{
    connection::{client::Client, engine::Engine, link::Link},
    measure::{clock::Clock, process},
    scenario::fan_out::{Extent, FanOut, Rereads, Watched},
    units::ByteRange,
    workload::{
        keys::KeySpace,
        layout::{Values, create_all},
    },
};
use std::{
    path::Path,
    sync::{Arc, Mutex, atomic::AtomicBool},
    time::{Duration, Instant},
};

fn resident_mb(server: &Server) -> anyhow::Result<f64> {
    Ok(process::usage(server.pid())?.resident_bytes as f64 / 1e6)
}

/// After a restart, a server gets this time to free the memory that only its start needed.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// The results of the row `znodes`.
#[derive(Clone, Copy, Debug)]
pub struct Nodes {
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
pub fn nodes(product: &Product, directory: &Path, count: u64) -> anyhow::Result<Nodes> {
    let server = Server::start(product, directory, free_port()?, String::new())?;
    let empty_mb = resident_mb(&server)?;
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
    let loaded_mb = resident_mb(&server)?;
    // The restart's time is that until the first handshake, plus that of one read.
    let server = server.restart()?;
    let began = Instant::now();
    let mut client = Client::connect(&server.hosts.list[0], 30_000)?;
    client.get(&keys.path(count - 1))?.context("the last node is lost")?;
    let restart_s = (server.start_time + began.elapsed()).as_secs_f64();
    client.close();
    std::thread::sleep(SETTLE_TIME);
    let restarted_mb = resident_mb(&server)?;
    Ok(Nodes { empty_mb, load_s, loaded_mb, restart_s, restarted_mb })
}

/// The results of the row `sessions`.
#[derive(Clone, Copy, Debug)]
pub struct Sessions {
    /// Resident memory at the start and at the end, MB.
    pub resident_mb: [f64; 2],
    /// Resident memory per idle session, KB.
    pub idle_kb: f64,
    /// Sessions opened a second.
    pub connects_per_s: f64,
    /// From a set to the last event in milliseconds, if the sessions watch again only after the last event.
    pub events_alone: Spread,
    /// The same time if each session reads and watches again as soon as it gets its event.
    pub with_rereads: Spread,
}

/// Opens `count` sessions, measures their memory, and lets all of them watch one znode for some rounds. Then
/// repeats the rounds with sessions that watch again at once.
pub fn sessions(
    product: &Product,
    directory: &Path,
    count: usize,
    rounds: usize,
) -> anyhow::Result<Sessions> {
    let server = Server::start(product, directory, free_port()?, String::new())?;
    let mut client = Client::connect(&server.hosts.list[0], 30_000)?;
    client.ensure_node("/watched")?;
    client.close();
    process::raise_open_files_limit();
    let pid = server.pid();
    let before = process::usage(pid)?.resident_bytes;
    let when_connected = Arc::new(Mutex::new((0, Duration::ZERO)));
    let (began, slot) = (Instant::now(), when_connected.clone());
    let on_connected = Box::new(move || {
        let took = began.elapsed();
        let resident = process::usage(pid).map_or(0, |usage| usage.resident_bytes);
        *slot.lock().expect("nobody panics with it") = (resident, took);
    });
    let fan_out = |rereads, on_connected| -> anyhow::Result<Spread> {
        let links = (0..count).map(|index| Link::new(index, index as u64, 0)).collect();
        let (path, extent) = ("/watched".to_owned(), Extent::Rounds(rounds));
        let load = FanOut::new(path, Watched::Data, rereads, extent, on_connected, Arc::default());
        let hosts = Arc::new(server.hosts.clone());
        let load = Engine::new(Clock::start(), hosts, 40_000, links, load)?.run()?;
        match load.failure.or_else(|| load.missing.failure()) {
            Some(why) => Err(anyhow!("{}: {why}", product.name())),
            None => Ok(Spread::of(load.rounds.iter().map(|round| round.last_event as f64 / 1e6))),
        }
    };
    let events_alone = fan_out(Rereads::AfterLastEvent, on_connected)?;
    let with_rereads = fan_out(Rereads::AtOnce, Box::new(|| {}))?;
    let (resident, took) = *when_connected.lock().expect("nobody panics with it");
    Ok(Sessions {
        resident_mb: [before as f64 / 1e6, resident_mb(&server)?],
        idle_kb: (resident as f64 - before as f64) / 1e3 / count as f64,
        connects_per_s: count as f64 / took.as_secs_f64(),
        events_alone,
        with_rereads,
    })
}
