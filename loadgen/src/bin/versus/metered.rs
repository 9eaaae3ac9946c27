//! The servers of one compared product (a *side*) in a long measurement, and the CPU and disk cost of their
//! writes.
//!
//! They are never suspended, because an ensemble that stops for 20 s loses its leader. Instead each load ends with a wait until the
//! servers are idle. A snapshot in progress thus counts for the load that caused it, and does not disturb the other side.

use crate::{
    files::FileMeter,
    group::Group,
    rows::{self, Lengths},
    secure,
    servers::Product,
    table::Sample,
    warmup::{self, WarmupEnd},
};
use anyhow::{Context, ensure};
use loadgen::{
    connection::reply::RawReply,
    run::{self, Settings},
    units::three_digits,
    workload::{
        keys::KeySpace,
        layout::Values,
        operation::{Mode, literal, put_create, put_multi_part},
    },
};
use serde::Serialize;
use std::{
    fs, thread,
    time::{Duration, Instant},
};
use tempfile::TempDir;
use zkfast_wire::{OpCode, Xid, Zxid, request::MultiHeader};

/// Servers are idle if they stay below both of the following limits for this long.
const IDLE_PERIOD: Duration = Duration::from_secs(1);
/// 10 % of one CPU.
const IDLE_CPU_NS: u64 = 100_000_000;
/// Enough for log messages, and far less than a snapshot.
const IDLE_DISK_BYTES: u64 = 1 << 20;
/// Enough for a snapshot of several GB.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The fewest snapshots per server for judging their cost. With fewer, one more would add over 33 % to their
/// bytes.
const SNAPSHOTS_MIN: f64 = 3.0;
/// Longer timeouts: members that share CPUs need more time to load a large tree and to collect garbage.
const LIMITS: &str = "initLimit=60\nsyncLimit=15\n";

/// Apache creates znodes several times as fast in multis. These are the bounds of one multi, and the multis in flight.
const FILL_PARTS_MAX: usize = 100;
const FILL_BYTES_MAX: usize = 100_000;
const FILL_IN_FLIGHT: usize = 50;

/// Sums over measurements and over all servers of a side.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteCost {
    seconds: f64,
    operations: f64,
    writes: u64,
    cpu_ns: u64,
    disk_bytes: u64,
    snapshot_bytes: u64,
    log_bytes: u64,
    snapshots: u64,
    servers: usize,
}

/// A [`WriteCost`] in the file of `--json`.
#[derive(Serialize)]
pub struct CostSummary {
    rate: f64,
    cpu_us: f64,
    seconds: f64,
    snapshots: f64,
    snapshot_ratio: f64,
}

impl WriteCost {
    /// Heading of the lines of [`Self::show`].
    pub const HEAD: &str = "\
| load | server | CPU us/write | disk bytes/write | log bytes/write | snapshot bytes/log byte | snapshots/server |
|---|---|---|---|---|---|---|";

    /// CPU microseconds, disk bytes and log bytes.
    pub fn per_write(&self) -> [f64; 3] {
        [self.cpu_ns / 1000, self.disk_bytes, self.log_bytes].map(|sum| sum as f64 / self.writes as f64)
    }

    /// Operations a second, and CPU microseconds per operation. Unlike a median, they include rare snapshots.
    pub fn overall(&self) -> [f64; 2] {
        [self.operations / self.seconds, self.cpu_ns as f64 / 1e3 / self.operations]
    }

    /// Whether another measurement is needed to include a snapshot per server, and is allowed.
    pub fn awaits_snapshots(&self, limit: Duration) -> bool {
        self.snapshots_per_server() < 1.0 && self.seconds < limit.as_secs_f64()
    }

    pub fn summary(self) -> CostSummary {
        let [rate, cpu_us] = self.overall();
        let (snapshots, snapshot_ratio) = (self.snapshots_per_server(), self.snapshot_ratio());
        CostSummary { rate, cpu_us, seconds: self.seconds, snapshots, snapshot_ratio }
    }

    /// Snapshot bytes per log byte.
    pub fn snapshot_ratio(&self) -> f64 {
        self.snapshot_bytes as f64 / self.log_bytes as f64
    }

    /// Whether the measurements were long enough to show the cost of snapshots.
    pub fn has_enough_snapshots(&self) -> bool {
        self.snapshots_per_server() >= SNAPSHOTS_MIN
    }

    fn snapshots_per_server(&self) -> f64 {
        self.snapshots as f64 / self.servers as f64
    }

    /// One line of the table.
    pub fn show(&self, title: &str, name: &str) -> String {
        format!(
            "| {title} | {name} | {} | {} | {:.1}{} |",
            self.per_write().map(three_digits).join(" | "),
            three_digits(self.snapshot_ratio()),
            self.snapshots_per_server(),
            if self.has_enough_snapshots() { "" } else { " **TOO FEW** (raise --seconds)" }
        )
    }
}

/// Running servers with a filled tree. All methods fail if a server does, and return when the servers are idle.
pub struct MeteredGroup {
    group: Group,
    files: FileMeter,
    is_secure: bool,
    /// Dropped after the servers.
    directory: TempDir,
}

impl MeteredGroup {
    /// Starts `count` servers and creates the znodes for loadgen's `arguments`.
    pub fn start(
        product: &Product,
        directory: TempDir,
        count: usize,
        arguments: &str,
    ) -> anyhow::Result<Self> {
        let (settings, mut product) = (rows::settings_of(arguments)?, product.clone());
        let (znodes, values) = (settings.plan.keys.count, settings.plan.values);
        if let Product::Apache { heap_mb, .. } = &mut product {
            // Twice the tree at 600 bytes of overhead per znode, and room for requests in flight.
            *heap_mb =
                Some(1500 + 2 * znodes * (600 + values.least.midpoint(values.most) as u64) / 1_000_000);
        }
        let group = Group::start(&product, directory.path(), count, LIMITS)?;
        let files = FileMeter::start(group.data_directories(), matches!(product, Product::Apache { .. }));
        let side = Self { group, files, is_secure: false, directory };
        fill(&settings, &side.group)?;
        side.wait_until_idle()?;
        Ok(side)
    }

    /// Switches to TLS, unless that is done. It takes a restart, because Apache needs Netty for TLS and uses NIO otherwise.
    pub fn secure(&mut self) -> anyhow::Result<()> {
        if !std::mem::replace(&mut self.is_secure, true) {
            secure::restart(&mut self.group, self.directory.path())?;
        }
        self.wait_until_idle()
    }

    pub fn warm(&self, arguments: &str, lengths: Lengths) -> anyhow::Result<WarmupEnd> {
        let end = warmup::warm(&self.group, arguments, lengths)?;
        self.wait_until_idle().map(|()| end)
    }

    /// One measurement of rate and latency only, after the usual warm-up.
    pub fn load(&self, arguments: &str, pair: usize, length: Duration) -> anyhow::Result<Sample> {
        let sample =
            rows::load(&rows::settings_of(arguments)?, &self.group, pair, rows::WARMUP.min(length), length);
        self.wait_until_idle().and(sample)
    }

    /// One measurement, which is added to `cost`. It has no warm-up, whose bytes would count too.
    pub fn measure(
        &self,
        arguments: &str,
        pair: usize,
        length: Duration,
        cost: &mut WriteCost,
    ) -> anyhow::Result<Sample> {
        let settings =
            rows::prepare(rows::settings_of(arguments)?, &self.group, pair, Duration::ZERO, length)?;
        let (files_before, (_, disk_before)) = (self.files.totals()?, self.usage()?);
        let sample = rows::run_prepared(&settings, &self.group)?;
        let (cpu_at_end, _) = self.usage()?;
        self.wait_until_idle()?;
        let (files, (cpu, disk)) = (self.files.totals()?, self.usage()?);
        rows::remove_leftovers(&settings)?;
        cost.seconds += length.as_secs_f64();
        cost.operations += sample.rate * length.as_secs_f64();
        cost.writes += sample.writes;
        cost.cpu_ns += sample.cpu_ns + cpu - cpu_at_end;
        cost.disk_bytes += disk - disk_before;
        cost.snapshot_bytes += files.snapshot_bytes - files_before.snapshot_bytes;
        cost.log_bytes += files.log_bytes - files_before.log_bytes;
        cost.snapshots += files.snapshots - files_before.snapshots;
        cost.servers = self.group.pids().len();
        Ok(sample)
    }

    /// CPU nanoseconds so far, and bytes written to storage (`write_bytes` in proc_pid_io(5)).
    fn usage(&self) -> anyhow::Result<(u64, u64)> {
        let written = |pid: u32| {
            let io = zkfast_procfs::Fields::read(format!("/proc/{pid}/io")).unwrap_or_default();
            io.number("write_bytes").with_context(|| format!("cannot read write_bytes from /proc/{pid}/io"))
        };
        Ok((self.group.cpu()?, self.group.pids().into_iter().map(written).sum::<anyhow::Result<_>>()?))
    }

    fn wait_until_idle(&self) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            let (cpu_before, disk_before) = self.usage()?;
            thread::sleep(IDLE_PERIOD);
            let (cpu, disk) = self.usage()?;
            if cpu - cpu_before < IDLE_CPU_NS && disk - disk_before < IDLE_DISK_BYTES {
                // Apache does not flush its snapshots, so the kernel would write them during the other side's measurement.
                return Ok(rustix::fs::syncfs(fs::File::open(self.directory.path())?)?);
            }
            let name = self.group.product.name();
            ensure!(began.elapsed() < IDLE_TIMEOUT, "{name} is still busy {IDLE_TIMEOUT:?} after a load");
        }
    }
}

/// Creates the keys of a load in an empty tree.
fn fill(settings: &Settings, group: &Group) -> anyhow::Result<()> {
    let plan = &settings.plan;
    let keys = KeySpace { root: rows::KEYS.to_owned(), ..plan.keys };
    let (directories, values) = (keys.directories(), Values::new(plan.values, 0));
    let directories = directories.into_iter().map(|path| (path, &[][..]));
    let mut znodes =
        directories.chain((0..keys.count).map(|key| (keys.path(key), values.of(key)))).peekable();
    let parts = (FILL_BYTES_MAX / plan.values.most.max(1)).clamp(1, FILL_PARTS_MAX);
    let mut client = run::connect_any(&group.hosts, settings.timeout_ms)?;
    while znodes.peek().is_some() {
        let batch: Vec<_> = znodes.by_ref().take(parts * FILL_IN_FLIGHT).collect();
        let mut codes = Vec::new();
        client.pipeline(batch.chunks(parts), OpCode::Multi, put_creates, |_, code, body| {
            codes.push(RawReply { xid: Xid(0), zxid: Zxid(0), code, body }.multi_code())
        })?;
        for code in codes {
            let code = code?;
            ensure!(code.is_ok(), "{} refuses to create the znodes: {code}", group.product.name());
        }
    }
    client.close();
    group.keys.set(Some((keys.count, plan.values)));
    Ok(())
}

fn put_creates(znodes: &[(String, &[u8])], out: &mut Vec<u8>) {
    for (path, value) in znodes {
        put_multi_part(out, OpCode::Create, |out| put_create(out, literal(path), value, Mode::Persistent));
    }
    MultiHeader::END.encode(out);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a wrong unit, or a run that looks cheap because it ended before its snapshots.
    #[test]
    fn cost_is_per_write_and_needs_snapshots_on_each_server() {
        let cost = WriteCost {
            seconds: 4.0,
            operations: 20.0,
            writes: 10,
            cpu_ns: 50_000,
            disk_bytes: 9000,
            snapshot_bytes: 6000,
            log_bytes: 2000,
            snapshots: 9,
            servers: 3,
        };
        assert_eq!(cost.show("set", "a"), "| set | a | 5.00 | 900 | 200 | 3.00 | 3.0 |");
        assert!(WriteCost { snapshots: 8, ..cost }.show("set", "a").contains("TOO FEW"));
        assert_eq!(cost.overall(), [5.0, 2.5]);
    }

    #[test]
    fn measurements_continue_until_a_snapshot_per_server_or_the_limit() {
        let awaits = |(snapshots, limit)| {
            let cost = WriteCost { seconds: 60.0, snapshots, servers: 3, ..WriteCost::default() };
            cost.awaits_snapshots(Duration::from_secs(limit))
        };
        assert_eq!([(2, 61), (3, 61), (2, 60), (0, 0)].map(awaits), [true, false, false, false]);
    }
}
