//! Loads that must not cost a server its memory, its followers or its other clients.
//!
//! When tests measure, a scene also runs at a tenth of its size, and its cost must grow no faster than the size. The sizes are small,
//! unless `ZKFAST_SCENES=full` is set.

mod backups;
mod ballast;
mod bulk_writes;
mod compaction;
mod large_session;
mod memory_limit;
mod preload;
mod probe;
mod progress;
mod real_size;
mod short_member;
mod slow_snapshot;
mod snapshot_disk;
mod soak;
mod watcher;

use std::time::Duration;
use support::{Client, Server, cluster::Cluster, is_full_size as is_full};
use zkfast_wire::OpCode;

const MIB: u64 = 1 << 20;

/// What a write is refused with at the memory limit.
const QUOTA_EXCEEDED: i32 = -125;

/// The session timeout of clients that must keep their sessions, milliseconds, and the line that allows it.
const TIMEOUT_MS: i32 = crate::LONG_SESSION_MS;
const TIMEOUT_LINE: &str = "maxSessionTimeout=120000";

/// What a scene took.
#[derive(Clone, Copy)]
struct Cost {
    time: Duration,
    /// By how much the largest server grew at most.
    memory_bytes: u64,
}

/// Runs a scene at its size. When tests measure, compares its cost with a run at a tenth of that size.
fn grows_linearly(name: &str, small: usize, full: usize, scene: impl Fn(usize) -> Cost) {
    let size = if is_full() { full } else { small };
    let run = |size| {
        let cost = scene(size);
        println!("{name}, size {size}: {} ms, {} MiB", cost.time.as_millis(), cost.memory_bytes / MIB);
        cost
    };
    let whole = run(size);
    if !support::skip::measures(&format!("{name}: time and memory grow linearly")) {
        return;
    }
    let tenth = run(size / 10);
    // Quadratic growth would be a hundredfold. The rest is for a busy machine, and for buffers that the tenth does not fill.
    assert!(whole.time <= 30 * tenth.time + Duration::from_secs(2), "{name}: time grows too fast");
    assert!(whole.memory_bytes <= 15 * tenth.memory_bytes + 32 * MIB, "{name}: memory grows too fast");
}

/// Sends the requests with at most `window` in flight. Stops at the first error, and returns it.
fn pipeline(
    client: &mut Client,
    window: usize,
    requests: impl Iterator<Item = (OpCode, Vec<u8>)>,
) -> Result<(), i32> {
    let (mut requests, mut in_flight, mut outcome) =
        (requests.fuse(), std::collections::VecDeque::new(), Ok(()));
    loop {
        while outcome.is_ok()
            && in_flight.len() < window
            && let Some((op, body)) = requests.next()
        {
            in_flight.push_back(client.submit(op, &body));
        }
        client.flush().expect("an open connection");
        let Some(xid) = in_flight.pop_front() else { return outcome };
        outcome = outcome.and(client.reply(xid).map(drop));
    }
}

fn metric(server: &Server, name: &str) -> u64 {
    server.monitor(name).and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("no {name}"))
}

/// The reasons for which writes have paused, except those that any heavy load has.
fn unusual_pauses(server: &Server) -> Vec<String> {
    const LOAD: [&str; 5] =
        ["slow_disk", "log_preallocation", "slow_quorum", "slow_client_core", "compaction"];
    let metrics = server.four_letter("mntr").expect("the metrics");
    let pauses = metrics.lines().filter_map(|line| line.strip_prefix("zk_")?.split_once("_write_pause_ms\t"));
    let pauses = Vec::from_iter(pauses.filter(|(_, ms)| *ms != "0"));
    println!("writes have paused, in ms: {pauses:?}");
    pauses.iter().map(|(key, _)| *key).filter(|key| !LOAD.contains(key)).map(String::from).collect()
}

/// How often each server has looked for a leader. A follower that loses its link does, too.
fn elections(cluster: &Cluster) -> Vec<u64> {
    (0..cluster.size()).map(|index| metric(cluster.server(index), "zk_looking_count")).collect()
}
