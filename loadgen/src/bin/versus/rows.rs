//! The short rows of the comparison. A *row* is one load, measured on two *sides*: Apache or another
//! baseline, and zkfast. Its goals are ratios between the two.
//!
//! The goals only detect a regression. They are about 60 % of the usual ratio on 2 shared CPUs, where ratios
//! vary by 33 % within an hour. The goals for the p99 are lower still.

use crate::{
    etcd,
    group::Group,
    replay, secure,
    servers::Product,
    table::Sample,
    warmup::{ROUND, WarmupEnd, warm, warm_by},
};
use anyhow::{Context, bail};
use clap::Parser;
use loadgen::{
    args::Invocation,
    measure::{clock::nanos, timeline::Second},
    output::report::{Failure, Report},
    run::{self, Settings, Watcher},
    scenario,
    workload::{
        keys::KeySpace,
        layout,
        mix::{Pace, Plan},
        operation::Operation,
    },
};
use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};
use tempfile::TempDir;

/// A load, and the ratios that zkfast must reach against the other side.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// For `--rows`.
    pub id: &'static str,
    /// The number of servers on each side.
    pub servers: usize,
    /// Whether clients speak TLS; in [`ROWS`] only with one server.
    pub tls: bool,
    pub load: RowLoad,
    pub goal: Goal,
    pub kind: RowKind,
}

/// The other side of a row, and the location of the data. Only [`Self::Disk`] rows run by default.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RowKind {
    /// Apache or its replacement, with the data in `--directory`.
    Disk,
    /// Like `Disk`, with the data in `--tmpfs`.
    Tmpfs,
    /// A server without a tree or a log.
    Limit,
    /// A server with a durable log, but without a tree.
    Floor,
    Etcd,
}

#[derive(Clone, Copy, Debug)]
pub enum RowLoad {
    /// A closed loop: the mix, the connections, and the requests in flight on each.
    Closed(&'static str, usize, usize),
    /// So many sets a second, in an open loop, and the most requests in flight on a connection.
    Sets(u32, usize),
    /// The run of a scenario: its name, and the run's label.
    Scenario(&'static str, &'static str),
    /// The log of this application.
    Replay(&'static str),
}

impl RowLoad {
    /// As loadgen's arguments.
    pub fn arguments(self) -> anyhow::Result<String> {
        Ok(match self {
            Self::Closed(mix, connections, in_flight) => {
                format!("--closed --mix {mix} -c {connections} --in-flight {in_flight}")
            }
            Self::Sets(rate, in_flight) => format!("--writes {rate}/s --in-flight {in_flight}"),
            Self::Scenario(name, label) => scenario::find(name)?
                .arguments_of(label)
                .with_context(|| format!("{name} has no run {label}"))?
                .to_owned(),
            Self::Replay(application) => bail!("the log of {application} is not a generated load"),
        })
    }

    pub fn title(self) -> String {
        match self {
            Self::Closed(mix, connections, in_flight) => format!("{mix} {connections} x {in_flight}"),
            Self::Sets(rate, _) => format!("{rate} sets a second"),
            Self::Scenario(name, label) => format!("{name}: {label}"),
            Self::Replay(application) => format!("the log of {application}"),
        }
    }
}

/// The goals of a row. A value of 0 means that there is no such goal.
#[derive(Clone, Copy, Debug)]
pub struct Goal {
    /// Ops/s at least this many times Apache's.
    pub rate: f64,
    /// p99 at most Apache's divided by this.
    pub p99: f64,
    /// CPU per operation at most Apache's divided by this.
    pub cpu: f64,
}

/// No goal at all, as beside an earlier build. Alternating runs are too noisy for that comparison; use
/// `benches/compare`.
pub const NO_GOAL: Goal = Goal { rate: 0.0, p99: 0.0, cpu: 0.0 };

/// A closed loop on a standalone server: its mix, connections and requests in flight, and the three
/// [`Goal`]s.
const fn closed(
    id: &'static str,
    mix: &'static str,
    connections: usize,
    in_flight: usize,
    rate: f64,
    p99: f64,
    cpu: f64,
) -> Row {
    Row { goal: Goal { rate, p99, cpu }, ..row(id, RowLoad::Closed(mix, connections, in_flight), rate) }
}

/// Any load on a standalone server, with a goal only for the rate.
const fn row(id: &'static str, load: RowLoad, rate: f64) -> Row {
    Row { id, servers: 1, tls: false, load, goal: Goal { rate, ..NO_GOAL }, kind: RowKind::Disk }
}

/// The same load on an ensemble.
const fn three(row: Row) -> Row {
    Row { servers: 3, ..row }
}

const fn tls(row: Row) -> Row {
    Row { tls: true, ..row }
}

/// The same load without a disk.
const fn tmpfs(row: Row) -> Row {
    Row { kind: RowKind::Tmpfs, ..row }
}

/// The same load against the server of `limit.rs`.
const fn beside_limit(row: Row) -> Row {
    Row { kind: RowKind::Limit, ..row }
}

/// The same load against the server of `floor.rs`.
const fn beside_floor(row: Row) -> Row {
    Row { kind: RowKind::Floor, ..row }
}

/// An open loop of so many sets a second, without a goal.
const fn open(id: &'static str, rate: u32) -> Row {
    row(id, RowLoad::Sets(rate, 100), 0.0)
}

/// The same load on three servers, beside etcd.
const fn beside_etcd(row: Row) -> Row {
    Row { kind: RowKind::Etcd, ..three(row) }
}

/// Every load row. Consecutive rows with the same [`ServerSetup`] share their servers. Among them a heavy load comes first, because
/// it warms Apache fastest, and a load that grows the tree comes last, because its servers are not reused.
pub const ROWS: &[Row] = &[
    closed("set-64x16", "set", 64, 16, 4.5, 1.2, 7.0),
    closed("set-64x1", "set", 64, 1, 1.4, 1.0, 2.0),
    closed("set-1x1", "set", 1, 1, 1.0, 0.7, 1.1),
    closed("set-512x1", "set", 512, 1, 1.5, 0.0, 2.0),
    open("open-1k", 1_000),
    open("open-10k", 10_000),
    open("open-50k", 50_000),
    closed("get-64x16", "get", 64, 16, 10.0, 4.0, 15.0),
    closed("get-64x1", "get", 64, 1, 1.6, 0.0, 2.3),
    closed("get-1x1", "get", 1, 1, 1.5, 0.0, 2.0),
    closed("mix-64x16", "get=70,set=30", 64, 16, 5.0, 0.0, 8.0),
    row("multi-64x4", RowLoad::Scenario("large-requests", "multi"), 2.8),
    row("list-16x4", RowLoad::Scenario("large-requests", "list"), 1.8),
    row("keeper", RowLoad::Scenario("keeper-production", "mix"), 0.0),
    row("clickhouse", RowLoad::Scenario("clickhouse-inserts", "mix"), 0.0),
    closed("create-64x16", "create", 64, 16, 3.7, 2.0, 6.0),
    row("value-1k-64x16", RowLoad::Scenario("large-requests", "1 KB"), 2.5),
    row("value-64k-16x2", RowLoad::Scenario("large-requests", "64 KB"), 0.0),
    row("ycsb-a", RowLoad::Scenario("ycsb", "A"), 0.0),
    row("ycsb-b", RowLoad::Scenario("ycsb", "B"), 0.0),
    row("ycsb-c", RowLoad::Scenario("ycsb", "C"), 0.0),
    row("ycsb-d", RowLoad::Scenario("ycsb", "D"), 0.0),
    // An operation is a connection, a session and its end; with TLS a full handshake too.
    closed("connect-16x1", "session", 16, 1, 0.0, 0.0, 0.0),
    tls(closed("tls-set-64x16", "set", 64, 16, 4.5, 0.0, 0.0)),
    tls(closed("tls-get-64x16", "get", 64, 16, 8.0, 0.0, 0.0)),
    tls(closed("tls-connect-16x1", "session", 16, 1, 0.0, 0.0, 0.0)),
    three(closed("three-set-64x16", "set", 64, 16, 4.5, 0.0, 6.5)),
    three(closed("three-set-64x1", "set", 64, 1, 2.2, 1.0, 0.0)),
    three(closed("three-set-1x1", "set", 1, 1, 1.0, 0.7, 0.0)),
    three(open("three-open-1k", 1_000)),
    three(open("three-open-5k", 5_000)),
    three(open("three-open-10k", 10_000)),
    three(open("three-open-50k", 50_000)),
    three(closed("three-get-64x16", "get", 64, 16, 8.0, 0.0, 0.0)),
    three(closed("three-mix-64x16", "get=70,set=30", 64, 16, 4.5, 0.0, 0.0)),
    three(row("three-multi-64x4", RowLoad::Scenario("large-requests", "multi"), 2.8)),
    three(row("three-keeper", RowLoad::Scenario("keeper-production", "mix"), 0.0)),
    three(closed("three-create-64x16", "create", 64, 16, 3.7, 0.0, 5.5)),
    three(row("replay-kafka", RowLoad::Replay("kafka"), 0.0)),
    three(row("replay-clickhouse", RowLoad::Replay("clickhouse"), 0.0)),
    three(row("replay-helix", RowLoad::Replay("helix"), 0.0)),
    tmpfs(closed("tmpfs-set-64x16", "set", 64, 16, 4.0, 0.0, 0.0)),
    tmpfs(closed("tmpfs-set-1x1", "set", 1, 1, 1.0, 0.0, 0.0)),
    // Exactly `loadgen --writes 50k/s`.
    tmpfs(row("tmpfs-open-50k", RowLoad::Sets(50_000, 1000), 0.0)),
    tmpfs(three(closed("tmpfs-three-set-64x16", "set", 64, 16, 4.0, 0.0, 0.0))),
    tmpfs(three(closed("tmpfs-three-set-1x1", "set", 1, 1, 1.0, 0.0, 0.0))),
    tmpfs(three(row("tmpfs-three-multi-64x4", RowLoad::Scenario("large-requests", "multi"), 2.5))),
    beside_limit(closed("limit-get-1000x1", "get", 1000, 1, 0.6, 0.0, 0.0)),
    beside_limit(closed("limit-mix-1000x1", "get=70,set=30", 1000, 1, 0.48, 0.0, 0.0)),
    beside_floor(open("floor-open-1k", 1_000)),
    beside_floor(open("floor-open-10k", 10_000)),
    beside_floor(open("floor-open-50k", 50_000)),
    beside_floor(three(open("floor-three-open-1k", 1_000))),
    beside_floor(three(open("floor-three-open-5k", 5_000))),
    beside_floor(three(open("floor-three-open-10k", 10_000))),
    beside_floor(three(open("floor-three-open-50k", 50_000))),
    beside_floor(three(closed("floor-three-mix-1000x1", "get=70,set=30", 1000, 1, 0.0, 0.0, 0.0))),
    beside_etcd(closed("etcd-put-64x16", "set", 64, 16, 0.0, 0.0, 16.0)),
    beside_etcd(closed("etcd-get-64x16", "get", 64, 16, 0.0, 0.0, 40.0)),
];

#[derive(Clone, Copy, Debug)]
pub struct Lengths {
    /// The number of measurements of each side.
    pub pairs: usize,
    /// The length of each measurement.
    pub measure: Duration,
    /// The shortest warm-up of Apache for each load.
    pub warmup_min: Duration,
    /// The longest warm-up, unless the minimum is longer.
    pub warmup_max: Duration,
}

/// The parent of the znodes that all loads of a group read and set.
pub const KEYS: &str = "/loadgen/keys";

/// The warm-up before each measurement, unless the measurement itself is shorter.
pub const WARMUP: Duration = Duration::from_millis(500);

/// The properties that rows must have in common to share their servers.
#[derive(Clone, Copy, Debug, PartialEq)]
struct ServerSetup {
    kind: RowKind,
    servers: usize,
    tls: bool,
    key_count: u64,
    /// Rows with large values write gigabytes of logs, which are deleted only with the servers.
    value_kb: usize,
}

/// The result of a load on both sides.
pub struct Compared<T> {
    /// The measurements, pair by pair.
    pub samples: [Vec<T>; 2],
    pub warmups: [WarmupEnd; 2],
}

pub struct Sides {
    groups: [Group; 2],
    setup: ServerSetup,
    /// Dropped after the servers.
    _directory: TempDir,
}

/// The counters of a group at the end of the warm-up, so that the cost of connecting is not measured.
struct WarmedUp<'a> {
    group: &'a Group,
    cpu: anyhow::Result<[u64; 3]>,
    switches: u64,
    flushes: u64,
}

impl<'a> WarmedUp<'a> {
    fn now(group: &'a Group) -> Self {
        Self {
            group,
            cpu: group.cpu_by_threads(),
            switches: group.context_switches(),
            flushes: group.disk_flushes(),
        }
    }
}

impl Watcher for WarmedUp<'_> {
    fn second(&mut self, second: &Second) {
        if second.warmup {
            *self = Self::now(self.group);
        }
    }
}

fn start(
    row: &Row,
    setup: ServerSetup,
    products: &[Product; 2],
    directory: TempDir,
) -> anyhow::Result<Sides> {
    let start = |product, name| match row.tls {
        true => secure::start(product, &directory.path().join(name)),
        false => Group::start(product, &directory.path().join(name), row.servers, ""),
    };
    let groups = [start(&products[0], "a")?, start(&products[1], "b")?];
    Ok(Sides { groups, setup, _directory: directory })
}

/// Loads both sides alternately. `kept` passes the servers from one row to the next, which reuses them if it
/// has the same [`ServerSetup`].
pub fn measure(
    row: &Row,
    products: &[Product; 2],
    directory: TempDir,
    lengths: Lengths,
    kept: &mut Option<Sides>,
) -> anyhow::Result<Compared<Sample>> {
    if let RowLoad::Replay(application) = row.load {
        *kept = None;
        return measure_replay(application, row.servers, products, directory.path(), lengths);
    }
    let arguments = row.load.arguments()?;
    let settings = settings_of(&arguments)?;
    let setup = ServerSetup {
        kind: row.kind,
        servers: row.servers,
        tls: row.tls,
        key_count: settings.plan.keys.count,
        value_kb: settings.plan.values.most / 1000,
    };
    let mut sides = match kept.take().filter(|sides| sides.setup == setup) {
        Some(sides) => sides,
        None => start(row, setup, products, directory)?,
    };
    let compared = warm_and_measure(&mut sides.groups, &arguments, lengths, |group, pair| {
        load(&settings, group, pair, WARMUP.min(lengths.measure), lengths.measure)
    })?;
    *kept = (!grows_tree(&settings.plan.pace)).then_some(sides);
    Ok(compared)
}

/// Warms both sides for loadgen's `arguments`. Then measures them alternately, each while the other is
/// suspended, and leaves both suspended. `measure` also gets the number of the pair.
pub fn warm_and_measure<T>(
    groups: &mut [Group; 2],
    arguments: &str,
    lengths: Lengths,
    measure: impl Fn(&Group, usize) -> anyhow::Result<T>,
) -> anyhow::Result<Compared<T>> {
    // The idle side keeps running: an ensemble that is suspended for longer than `syncLimit` loses its leader.
    groups.iter_mut().try_for_each(Group::resume)?;
    let warmups = [warm(&groups[0], arguments, lengths)?, warm(&groups[1], arguments, lengths)?];
    groups.iter().for_each(Group::pause);
    let mut samples = [Vec::new(), Vec::new()];
    for pair in 1..=lengths.pairs {
        for (group, samples) in groups.iter_mut().zip(&mut samples) {
            group.resume()?;
            samples.push(measure(group, pair)?);
            group.pause();
        }
    }
    Ok(Compared { samples, warmups })
}

/// Measures a `replay-*` row. The idle side keeps running, because an ensemble that is suspended for longer
/// than `syncLimit` loses its leader.
fn measure_replay(
    application: &str,
    servers: usize,
    products: &[Product; 2],
    directory: &Path,
    lengths: Lengths,
) -> anyhow::Result<Compared<Sample>> {
    let recording = replay::open(application, directory)?;
    let start = |product, name| Group::start(product, &directory.join(name), servers, "");
    let groups = [start(&products[0], "a")?, start(&products[1], "b")?];
    let warm = |group| warm_by(group, lengths, || replay::load(&recording, group, ROUND));
    let warmups = [warm(&groups[0])?, warm(&groups[1])?];
    let mut samples = [Vec::new(), Vec::new()];
    for _ in 0..lengths.pairs {
        for (group, samples) in groups.iter().zip(&mut samples) {
            samples.push(replay::load(&recording, group, lengths.measure)?);
        }
    }
    Ok(Compared { samples, warmups })
}

/// Whether a load creates znodes and deletes none.
pub fn grows_tree(pace: &Pace) -> bool {
    pace.has(Operation::Create) && !pace.has(Operation::Delete)
}

/// Parses loadgen's `arguments`.
pub fn settings_of(arguments: &str) -> anyhow::Result<Settings> {
    let words = ["loadgen", "--keep", "--drain", "20s"].into_iter().chain(arguments.split(' '));
    Invocation::try_parse_from(words)?.run.settings()
}

/// Creates the znodes of a load. The keys are shared by the loads of a group, and written again only if the size of values changes.
fn lay_out(settings: &Settings, group: &Group) -> anyhow::Result<()> {
    let mut plan = Plan::clone(&settings.plan);
    let uses_keys = [Operation::Set, Operation::Get, Operation::Exists, Operation::Multi]
        .into_iter()
        .any(|operation| plan.pace.has(operation));
    let keys = Some((plan.keys.count, plan.values));
    if uses_keys && group.keys.replace(keys) == keys {
        // An earlier load has created the same keys, so this one creates none.
        plan.keys.count = 0;
    }
    settings
        .in_session(|client| layout::prepare(client, &plan, settings.list_children, &AtomicBool::new(false)))
}

/// Deletes the znodes that a mix leaves behind, which would otherwise enlarge the snapshots of all later loads.
pub fn remove_leftovers(settings: &Settings) -> anyhow::Result<()> {
    if settings.plan.pace.has(Operation::Delete) || settings.plan.pace.has(Operation::Children) {
        settings.in_session(|client| client.delete_tree(&settings.plan.root))?;
    }
    Ok(())
}

/// One measurement. `pair` is its random seed. In an open loop, latencies count from when a request was due.
pub fn load(
    settings: &Settings,
    group: &Group,
    pair: usize,
    warmup: Duration,
    measure: Duration,
) -> anyhow::Result<Sample> {
    if let Product::Etcd { programs } = &group.product {
        return etcd::load(programs, settings, group, warmup, measure);
    }
    let settings = prepare(settings.clone(), group, pair, warmup, measure)?;
    let sample = run_prepared(&settings, group)?;
    remove_leftovers(&settings)?;
    Ok(sample)
}

/// Completes the settings for one measurement of `group`, and creates its znodes.
pub fn prepare(
    mut settings: Settings,
    group: &Group,
    pair: usize,
    warmup: Duration,
    measure: Duration,
) -> anyhow::Result<Settings> {
    let plan = Arc::make_mut(&mut settings.plan);
    // The znodes of a load may stay, so each load has a root of its own.
    plan.root = format!("/loadgen{}", group.loads.replace(group.loads.get() + 1));
    plan.keys = KeySpace { root: KEYS.to_owned(), ..plan.keys };
    plan.seed = pair as u64;
    (settings.hosts, settings.pids) = (Arc::new(group.hosts.clone()), group.pids());
    (settings.phases.warmup, settings.phases.duration) = (nanos(warmup), nanos(measure));
    lay_out(&settings, group)?;
    Ok(settings)
}

/// Runs the measurement that [`prepare`] returned.
pub fn run_prepared(settings: &Settings, group: &Group) -> anyhow::Result<Sample> {
    let is_open = matches!(settings.plan.pace, Pace::Open { .. });
    let (mut warmed_up, before_mb) = (WarmedUp::now(group), group.resident_mb()?);
    let outcome = run::run_laid_out(settings, Arc::default(), &mut warmed_up)?;
    let report = Report::new(settings, &outcome);
    // Timeouts in an open loop do not end the comparison: they show that the server cannot keep up.
    if report.failures.iter().any(|failure| !(is_open && failure.name.ends_with("in time"))) {
        let failures = show_failures(&report.failures, &report.losses.reasons);
        let (name, count) = (group.product.name(), report.total.failed);
        bail!("{name} failed {count} operations: {failures}; see {}", group.logs());
    }
    let latency = if is_open { &report.total.response_ns } else { &report.total.service_ns };
    let cpu_us = report.server_cpu_ns_per_operation.unwrap_or(0.0) / 1e3;
    let (before, after) = (warmed_up.cpu?, group.cpu_by_threads()?);
    let [pipeline, clients, all] = [0, 1, 2].map(|at| after[at].saturating_sub(before[at]));
    let writes = Operation::ALL.iter().filter(|operation| operation.is_write());
    let writes = writes.filter_map(|operation| report.operations.get(operation.name()));
    let per_operation = |count: u64| count as f64 / report.total.succeeded.max(1) as f64;
    Ok(Sample {
        switches: per_operation(group.context_switches().saturating_sub(warmed_up.switches)),
        flushes: per_operation(group.disk_flushes().saturating_sub(warmed_up.flushes)),
        rate: report.total.rate,
        cpu_us,
        cpu_ns: outcome.spent.server_cpu.unwrap_or(0),
        writes: writes.map(|result| result.succeeded).sum(),
        unanswered: report.total.failed,
        threads_us: [pipeline, clients, all.saturating_sub(pipeline + clients)]
            .map(|part| cpu_us * part as f64 / all.max(1) as f64),
        p50_ms: latency.p50 as f64 / 1e6,
        p99_ms: latency.p99 as f64 / 1e6,
        p999_ms: latency.p999 as f64 / 1e6,
        max_ms: latency.max as f64 / 1e6,
        resident_mb: [before_mb, group.resident_mb()?],
        client_cpu_us: report.client_cpu_ns_per_operation / 1e3,
    })
}

/// Every error code with its operation and count, then the reasons for lost connections.
pub fn show_failures(failures: &[Failure], losses: &BTreeMap<String, u64>) -> String {
    let failures =
        failures.iter().map(|Failure { operation, name, count }| format!("{name} ({count} x {operation})"));
    let losses = losses.iter().map(|(reason, count)| format!("{count} connections lost ({reason})"));
    failures.chain(losses).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_code_is_shown() {
        let failures = [("A", 9), ("B", 1)].map(|(name, count)| Failure {
            operation: "set".into(),
            name: name.into(),
            count,
        });
        let shown = show_failures(&failures, &[("reset".to_owned(), 2)].into());
        assert_eq!(shown, "A (9 x set), B (1 x set), 2 connections lost (reset)");
    }

    /// Danger: a row names a scenario that was renamed, which shows only ten minutes into a comparison.
    #[test]
    fn every_row_is_a_load_of_loadgen() {
        for row in ROWS.iter().filter(|row| !matches!(row.load, RowLoad::Replay(_))) {
            row.load.arguments().and_then(|arguments| settings_of(&arguments)).expect(row.id);
        }
    }
}
