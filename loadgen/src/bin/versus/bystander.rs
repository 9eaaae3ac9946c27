//! The row `bystander`: the latency of one client's writes while other clients saturate the server with
//! writes.

use crate::{
    group::Group,
    rows::{Compared, Lengths, WARMUP, load, settings_of, warm_and_measure},
    table::Spread,
};
use anyhow::ensure;
use loadgen::{
    connection::hosts::Hosts,
    run,
    workload::operation::{literal, put_set},
};
use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};
use zkfast_wire::{Decoder, OpCode, Stat};

/// The saturating clients, and the requests that each has in flight.
pub const LOADS: [(usize, usize); 2] = [(1, 5000), (50, 1000)];

const PAUSE_BETWEEN_WRITES: Duration = Duration::from_millis(2);

/// A write counts if more transactions than this came between it and the one before: the load was running.
const OTHER_WRITES_MIN: i64 = 10;

const PATH: &str = "/bystander";

#[derive(Clone, Copy, Debug)]
pub struct BystanderSample {
    /// The bystander's median write, milliseconds.
    pub median_ms: f64,
    /// Writes of the other clients in a second.
    pub rate: f64,
}

/// Measures both servers alternately, each while the other is suspended.
pub fn measure(
    groups: &mut [Group; 2],
    (clients, in_flight): (usize, usize),
    lengths: Lengths,
) -> anyhow::Result<Compared<BystanderSample>> {
    let arguments = format!("--closed --mix set -c {clients} --in-flight {in_flight}");
    let settings = settings_of(&arguments)?;
    warm_and_measure(groups, &arguments, lengths, |group, pair| {
        let (hosts, is_over) = (&group.hosts, AtomicBool::new(false));
        thread::scope(|scope| {
            let bystander = scope.spawn(|| write_until(hosts, &is_over));
            let sample = load(&settings, group, pair, WARMUP, lengths.measure);
            is_over.store(true, Relaxed);
            let median_ms = bystander.join().expect("the bystander does not panic");
            Ok(BystanderSample { rate: sample?.rate, median_ms: median_ms? })
        })
    })
}

/// Sets one znode again and again. Returns the median latency in milliseconds.
fn write_until(hosts: &Hosts, is_over: &AtomicBool) -> anyhow::Result<f64> {
    let mut client = run::connect_any(hosts, 30_000)?;
    client.ensure_node(PATH)?;
    let (mut latencies_ms, mut last_zxid) = (Vec::new(), i64::MAX);
    while !is_over.load(Relaxed) {
        let begun = Instant::now();
        let (code, reply) = client.call(OpCode::SetData, |out| put_set(out, literal(PATH), &[0; 100]))?;
        let latency = begun.elapsed();
        ensure!(code.is_ok(), "a set of the bystander failed with {code:?}");
        let zxid = Stat::decode(&mut Decoder::new(&reply))?.mzxid.0;
        if zxid - std::mem::replace(&mut last_zxid, zxid) > OTHER_WRITES_MIN {
            latencies_ms.push(latency.as_secs_f64() * 1e3);
        }
        thread::sleep(PAUSE_BETWEEN_WRITES);
    }
    client.close();
    ensure!(!latencies_ms.is_empty(), "no set of the bystander was answered during the load");
    Ok(Spread::of(latencies_ms).median)
}
