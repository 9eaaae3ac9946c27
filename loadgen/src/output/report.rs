//! The report of a run: the values behind the table, the JSON and the charts.

use crate::{
    connection::client::{REQUEST_BYTES_USUAL, TOO_LARGE},
    measure::{
        clock::{MILLISECOND, Nanos},
        facts::{Machine, ServerFacts},
        record::{OperationRecord, histogram},
        timeline::Entry,
    },
    run::{Outcome, Settings},
    units::{show_count, show_nanos, three_digits},
    workload::{mix::Pace, operation::Operation, verify::Findings},
};
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fmt::{self, Write},
};

/// Name and version of the JSON's schema.
pub(crate) const SCHEMA: &str = "loadgen-run/1";

/// [`LoadFacts::keys`] of a replay.
pub(crate) const RECORDED: &str = "recorded";

/// The generator is the bottleneck if its threads are busy for more than this share of the time.
const UTILISATION_MOST: f64 = 0.8;
/// The generator is also the bottleneck if it sends requests later than this, at the 99th percentile.
const LAG_MOST: Nanos = 5 * MILLISECOND;

/// Latencies in nanoseconds.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Latency {
    pub(crate) min: Nanos,
    /// Arithmetic mean.
    pub mean: f64,
    /// Median.
    pub p50: Nanos,
    /// 90th percentile.
    pub p90: Nanos,
    /// 99th percentile.
    pub p99: Nanos,
    /// 99.9th percentile.
    pub p999: Nanos,
    pub(crate) p9999: Nanos,
    /// Largest.
    pub max: Nanos,
}

impl Latency {
    pub(crate) fn of(histogram: &Histogram<u64>) -> Self {
        let quantile = |q| histogram.value_at_quantile(q);
        Self {
            min: if histogram.is_empty() { 0 } else { histogram.min() },
            mean: histogram.mean(),
            p50: quantile(0.5),
            p90: quantile(0.9),
            p99: quantile(0.99),
            p999: quantile(0.999),
            p9999: quantile(0.9999),
            max: histogram.max(),
        }
    }
}

/// The results of one kind of operation, or of all together.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct OperationResult {
    /// Answered successfully.
    pub succeeded: u64,
    /// Answered with an error, or not at all.
    pub failed: u64,
    /// Successes a second whose answers came within the measured part.
    pub rate: f64,
    /// From the intended send to the reply or the failure; in a closed loop the same as `service_ns`.
    pub response_ns: Latency,
    /// From the actual send.
    pub service_ns: Latency,
    /// The points of the percentile charts: a quantile and its time.
    pub(crate) response_curve: Vec<(f64, Nanos)>,
    pub(crate) service_curve: Vec<(f64, Nanos)>,
}

impl OperationResult {
    /// The requests that have succeeded or failed.
    pub(crate) fn requests(&self) -> u64 {
        self.succeeded + self.failed
    }

    /// A row of the table of operations. `latency` is the response time or the service time.
    pub(crate) fn cells(&self, name: &str, latency: &Latency) -> Vec<String> {
        let counts = [self.succeeded, self.rate.round() as u64, self.failed].map(show_count);
        let times = [latency.p50, latency.p90, latency.p99, latency.p999, latency.p9999, latency.max];
        [name.to_owned()].into_iter().chain(counts).chain(times.map(show_nanos)).collect()
    }
}

/// A kind of failure.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Failure {
    /// The name of the operation.
    pub operation: String,
    /// The error code, or the reason why no reply came.
    pub name: String,
    /// The number of such failures.
    pub count: u64,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} x {}", self.operation, self.name, show_count(self.count))
    }
}

/// One second of the run. In a run of more than two hours, several seconds are merged.
pub type SecondResult = Entry<Latency>;

/// The connections that were lost after the warm-up, and the outages of the server.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Losses {
    /// Established connections that were lost, whether or not something was in flight on them.
    pub lost: u64,
    /// The lost connections by reason.
    pub reasons: BTreeMap<String, u64>,
    /// Seconds of the counted part without a connection to any server.
    pub without_server_seconds: f64,
    /// No server could be reached at the end.
    pub server_gone: bool,
}

/// A whole run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// [`SCHEMA`].
    pub(crate) schema: String,
    pub(crate) loadgen_version: String,
    /// The description of the load.
    pub load: LoadFacts,
    pub(crate) machine: Machine,
    /// `mntr` of the servers before the run.
    pub(crate) server_before: ServerFacts,
    /// `mntr` of the servers after it.
    pub server_after: ServerFacts,
    /// The length of the measured part.
    pub seconds: f64,
    /// All operations together.
    pub total: OperationResult,
    /// The results by the operation's name.
    pub operations: BTreeMap<String, OperationResult>,
    /// The kinds of failure, most frequent first.
    pub failures: Vec<Failure>,
    /// Connections that were lost.
    #[serde(default)]
    pub losses: Losses,
    /// Second by second.
    pub timeline: Vec<SecondResult>,
    /// CPU time of the server per operation in nanoseconds, if its process was named.
    pub server_cpu_ns_per_operation: Option<f64>,
    /// Resident memory of the server at the end, in bytes.
    pub(crate) server_resident_bytes: Option<u64>,
    /// CPU time of the generator per operation in nanoseconds.
    pub client_cpu_ns_per_operation: f64,
    /// CPU seconds of the generator per second and sending thread: above 0.8 it is the bottleneck.
    pub client_utilisation: f64,
    /// How late requests left for reasons of the generator.
    pub(crate) schedule_lag_ns: Latency,
    /// The result of `--verify`.
    pub verification: Option<Findings>,
    /// Ended early.
    pub interrupted: bool,
    /// Caveats that limit the meaning of the measurements.
    pub remarks: Vec<String>,
}

/// The description of the load.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LoadFacts {
    /// Connect string.
    pub hosts: String,
    /// The mechanisms in use: `TLS`, and `DIGEST-MD5` or `Kerberos`.
    #[serde(default)]
    pub security: Vec<String>,
    /// `open` or `closed`.
    pub(crate) loop_kind: String,
    /// Mixes, each with its rate in an open loop.
    pub(crate) mixes: Vec<(String, Option<f64>)>,
    pub(crate) poisson: bool,
    #[serde(default)]
    pub(crate) warmup_seconds: f64,
    pub(crate) connections: usize,
    /// The requests in flight on each connection: their number in a closed loop, and their limit in an open
    /// one.
    pub in_flight: usize,
    /// Smallest and largest value in bytes.
    pub value_bytes: (usize, usize),
    /// The number of znodes that are read and set.
    pub znodes: u64,
    /// How keys are chosen.
    pub keys: String,
    /// Levels of directories.
    pub depth: u32,
    /// Threads of the generator.
    pub cores: usize,
    pub(crate) seed: u64,
}

impl LoadFacts {
    pub(crate) fn is_replay(&self) -> bool {
        self.keys == RECORDED
    }

    pub(crate) fn is_open_loop(&self) -> bool {
        self.loop_kind == "open"
    }
}

impl Report {
    /// The report of a generated load.
    pub fn new(settings: &Settings, outcome: &Outcome) -> Self {
        Self::of(load_facts(settings), settings, outcome)
    }

    /// The report of a load that `settings` do not describe, such as a replay.
    pub(crate) fn of(load: LoadFacts, settings: &Settings, outcome: &Outcome) -> Self {
        let measured = &outcome.measured;
        let open_loop = load.is_open_loop();
        let seconds = measured.window.seconds().max(1e-9);
        let mut all = OperationRecord::default();
        let mut operations = BTreeMap::new();
        for (operation, record) in measured.seen() {
            all.add(record);
            operations.insert(operation.name().to_owned(), result(record, seconds, open_loop));
        }
        let total = result(&all, seconds, open_loop);
        // CPU time is divided by the replies within the window, not by the requests that were due in it.
        let handled = (all.counted_for_cpu as f64).max(1.0);
        let mut failures = Vec::new();
        for ((operation, name), &count) in &measured.errors {
            failures.push(Failure { operation: operation.name().to_owned(), name: name.clone(), count });
        }
        failures.sort_by_key(|failure| std::cmp::Reverse(failure.count));
        let spent = &outcome.spent;
        let elapsed = spent.elapsed.max(1) as f64;
        let mut report = Self {
            schema: SCHEMA.to_owned(),
            loadgen_version: env!("CARGO_PKG_VERSION").to_owned(),
            load,
            machine: Machine::here(),
            server_before: outcome.server_before.clone(),
            server_after: outcome.server_after.clone(),
            seconds,
            total,
            operations,
            failures,
            losses: Losses {
                lost: measured.losses.values().sum(),
                reasons: measured.losses.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect(),
                without_server_seconds: outcome.without_server as f64 * 1e-9,
                server_gone: outcome.server_gone,
            },
            timeline: outcome.timeline.entries().iter().map(second_result).collect(),
            server_cpu_ns_per_operation: spent.server_cpu.map(|cpu| cpu as f64 / handled),
            server_resident_bytes: spent.server_resident_bytes,
            client_cpu_ns_per_operation: spent.client_cpu as f64 / handled,
            client_utilisation: spent.client_cpu as f64 / elapsed / settings.cores as f64,
            schedule_lag_ns: Latency::of(&measured.lag),
            verification: outcome.findings.clone(),
            interrupted: outcome.interrupted,
            remarks: outcome.errors.iter().chain(&measured.notes).cloned().collect(),
        };
        report.add_remarks(settings, measured.warmup_failures);
        report
    }

    /// The complete seconds of the measured part.
    pub fn whole_seconds(&self) -> impl Iterator<Item = &SecondResult> {
        let first = self.timeline.iter().find(|second| !second.warmup).map_or(0, |second| second.second);
        let end = first + (self.seconds + 1e-6) as u64;
        self.timeline.iter().filter(move |second| !second.warmup && second.second + second.width <= end)
    }

    /// The end of a timeline entry, in seconds from the start of the warm-up. The warm-up's first second may
    /// be short.
    pub(crate) fn end_of(&self, second: &SecondResult) -> f64 {
        let warmup = self.load.warmup_seconds;
        (second.second + second.width) as f64 - (warmup.ceil() - warmup)
    }

    /// Whether nothing was found wrong (or nothing was checked).
    pub fn verified(&self) -> bool {
        self.verification.as_ref().is_none_or(|found| found.violations.is_empty())
    }

    /// Why the run as a whole has failed, whatever its measurements are.
    pub fn failure_reason(&self) -> Option<&'static str> {
        if self.losses.server_gone {
            Some("the server was gone at the end")
        } else if self.total.succeeded == 0 && self.total.failed > 0 {
            Some("nothing succeeded")
        } else if !self.verified() {
            Some("--verify has found violations")
        } else {
            None
        }
    }

    /// The number of failed requests and their causes, if there are any.
    pub(crate) fn describe_failures(&self) -> Option<String> {
        (self.total.failed > 0).then(|| {
            let [failed, all] = [self.total.failed, self.total.requests()].map(show_count);
            let causes = Vec::from_iter(self.failures.iter().map(Failure::to_string));
            format!("{failed} of {all} requests failed ({})", causes.join(", "))
        })
    }

    /// Whether the generator was so busy or late that the results show its limit instead of the server's.
    pub(crate) fn generator_was_the_limit(&self) -> bool {
        self.client_utilisation > UTILISATION_MOST || self.schedule_lag_ns.p99 > LAG_MOST
    }

    /// Adds the caveats, for example that the generator was the bottleneck.
    fn add_remarks(&mut self, settings: &Settings, warmup_failures: u64) {
        let mut remarks = Vec::new();
        if self.interrupted {
            let ended = if self.total.requests() == 0 {
                "The run was ended before its measured part: there are no results."
            } else {
                "The run was ended early."
            };
            remarks.push(ended.to_owned());
        }
        remarks.extend(self.losses.show(self.seconds));
        let plan = &settings.plan;
        let parts = if plan.pace.has(Operation::Multi) { plan.multi_parts } else { 1 };
        let (request_bytes, is_replay) = (self.load.value_bytes.1 * parts, self.load.is_replay());
        if self.total.failed > 0 && request_bytes > REQUEST_BYTES_USUAL && !is_replay {
            remarks.push(format!("Requests were up to {request_bytes} bytes long, {TOO_LARGE}."));
        }
        if self.client_utilisation > UTILISATION_MOST {
            let more_cores =
                if is_replay { String::new() } else { format!("--cores {} or ", settings.cores + 1) };
            remarks.push(format!(
                "The generator used {:.0}% of its {} thread(s): it was the bottleneck. Use {more_cores}another machine.",
                self.client_utilisation * 100.0,
                settings.cores,
            ));
        }
        if self.schedule_lag_ns.p99 > LAG_MOST {
            remarks.push(format!(
                "Requests left up to {} late (p99) because the generator was not scheduled in time.",
                show_nanos(self.schedule_lag_ns.p99)
            ));
        }
        match &settings.plan.pace {
            // A replay has no fixed rate, and no fixed number of requests in flight.
            _ if is_replay => {}
            // Compare with the requests that were due, because Poisson arrivals scatter around the nominal
            // rate. Allow for the requests that are still in flight at the end: one median service time, and
            // at most 5 %.
            Pace::Open { .. } => {
                let wanted = (self.total.requests() - warmup_failures) as f64 / self.seconds;
                let in_flight_share = (self.total.service_ns.p50 as f64 * 1e-9 / self.seconds).min(0.05);
                if self.total.rate < (0.99 - in_flight_share) * wanted {
                    remarks.push(format!(
                        "The server answered {}/s of the {}/s that were due.",
                        show_count(self.total.rate as u64),
                        show_count(wanted as u64)
                    ));
                }
            }
            // Little's law does not apply to a session or a watch cycle, because only a part of each is a
            // timed request.
            pace if pace.has(Operation::Session) || pace.has(Operation::Watch) => {}
            // The run has no latency to check: it ended during its warm-up, or got no reply.
            Pace::Closed { .. } if self.total.succeeded == 0 => {}
            Pace::Closed { in_flight, .. } => {
                let expected = (in_flight * settings.plan.connections) as f64;
                let seen = self.total.service_ns.mean * 1e-9 * self.total.rate;
                if self.total.failed == 0 && (seen / expected - 1.0).abs() > 0.05 {
                    remarks.push(format!(
                        "Latency x throughput is {} requests in flight where {expected} were: the measurements are inconsistent (Little's law).",
                        three_digits(seen)
                    ));
                }
            }
        }
        self.remarks.append(&mut remarks);
    }

    /// The measurements as a table for people.
    pub fn table(&self) -> String {
        let mut out = String::new();
        let columns = ["operation", "ops", "ops/s", "errors", "p50", "p90", "p99", "p99.9", "p99.99", "max"];
        let mut rows = vec![columns.map(str::to_owned).to_vec()];
        rows.extend(self.operations.iter().map(|(name, result)| result.cells(name, &result.response_ns)));
        if self.operations.len() > 1 {
            rows.push(self.total.cells("total", &self.total.response_ns));
        }
        if self.load.is_open_loop() {
            rows.push(self.total.cells("  service time", &self.total.service_ns));
        }
        let widths: Vec<usize> =
            (0..columns.len()).map(|at| rows.iter().map(|row| row[at].len()).max().unwrap_or(0)).collect();
        for row in &rows {
            for (at, cell) in row.iter().enumerate() {
                let width = widths[at];
                let _ = if at == 0 { write!(out, "{cell:<width$}") } else { write!(out, "  {cell:>width$}") };
            }
            out.push('\n');
        }
        for failure in &self.failures {
            let _ = writeln!(out, "error: {failure}");
        }
        if let Some(cpu) = self.server_cpu_ns_per_operation {
            let memory = self.server_resident_bytes.unwrap_or(0) as f64 / 1e6;
            let [cpu, memory] = [cpu / 1e3, memory].map(three_digits);
            let _ = writeln!(out, "server: {cpu} us CPU per operation, {memory} MB resident");
        }
        let _ = writeln!(
            out,
            "generator: {} us CPU per operation, {:.0}% of its threads",
            three_digits(self.client_cpu_ns_per_operation / 1e3),
            self.client_utilisation * 100.0
        );
        if let Some(found) = &self.verification {
            let (checks, kinds) = (show_count(found.checks), found.violations.len());
            let _ = writeln!(out, "verify: {checks} facts compared, {kinds} kinds of violation");
            for (kind, (count, examples)) in &found.violations {
                let (count, examples) = (show_count(*count), examples.join("; "));
                let _ = writeln!(out, "VIOLATION: {kind}: {count} times, such as {examples}");
            }
        }
        for remark in &self.remarks {
            let _ = writeln!(out, "note: {remark}");
        }
        out
    }
}

impl Losses {
    /// The remarks about lost connections and outages.
    fn show(&self, seconds: f64) -> Vec<String> {
        let mut out = Vec::new();
        if self.lost > 0 {
            let each = |(name, count): (&String, &u64)| format!("{name} x {}", show_count(*count));
            let reasons = self.reasons.iter().map(each).collect::<Vec<_>>().join(", ");
            out.push(format!("{} established connections were lost: {reasons}.", show_count(self.lost)));
        }
        if self.without_server_seconds > 0.0 {
            out.push(format!(
                "There was no server for {:.1} s of {seconds:.1} s.",
                self.without_server_seconds
            ));
        }
        if self.server_gone {
            out.push("No server could be reached at the end: the run has failed.".to_owned());
        }
        out
    }
}

fn result(record: &OperationRecord, seconds: f64, open_loop: bool) -> OperationResult {
    // A closed loop has no schedule, so its response times are its service times.
    let response = if open_loop { &record.response } else { &record.service };
    OperationResult {
        succeeded: record.succeeded,
        failed: record.failed,
        rate: record.counted_for_rate as f64 / seconds,
        response_ns: Latency::of(response),
        response_curve: curve(response),
        service_ns: Latency::of(&record.service),
        service_curve: curve(&record.service),
    }
}

/// The points of a percentile curve: ten for each further nine, as in 0.9, 0.99 and 0.999, as far as the
/// number of samples allows.
fn curve(histogram: &Histogram<u64>) -> Vec<(f64, Nanos)> {
    const STEPS_A_NINE: u32 = 10;
    let nines_most = (histogram.len().max(1) as f64).log10().min(6.0);
    (0..)
        .map(|step| f64::from(step) / f64::from(STEPS_A_NINE))
        .take_while(|nines| *nines <= nines_most)
        .map(|nines| 1.0 - 10_f64.powf(-nines))
        .map(|quantile| (quantile, histogram.value_at_quantile(quantile)))
        .collect()
}

fn second_result(entry: &Entry) -> SecondResult {
    let Entry { second, width, warmup, succeeded, failed, in_flight, .. } = *entry;
    let response_ns = Latency::of(&entry.response().unwrap_or_else(|_| histogram()));
    Entry { second, width, warmup, succeeded, failed, in_flight, response_ns }
}

pub(crate) fn load_facts(settings: &Settings) -> LoadFacts {
    let plan = &settings.plan;
    let (loop_kind, mixes, poisson, in_flight) = match &plan.pace {
        Pace::Open { streams, poisson, in_flight_limit } => {
            let mixes = streams.iter().map(|stream| (stream.mix.show(), Some(stream.rate))).collect();
            ("open", mixes, *poisson, *in_flight_limit)
        }
        Pace::Closed { mix, in_flight } => ("closed", vec![(mix.show(), None)], false, *in_flight),
    };
    LoadFacts {
        hosts: settings.hosts.connect_string(),
        security: settings.hosts.list[0].access.names(),
        loop_kind: loop_kind.to_owned(),
        mixes,
        poisson,
        warmup_seconds: settings.phases.warmup as f64 * 1e-9,
        connections: plan.connections,
        in_flight,
        value_bytes: (plan.values.least, plan.values.most),
        znodes: plan.keys.count,
        keys: plan.popularity.show(),
        depth: plan.keys.depth,
        cores: settings.cores,
        seed: plan.seed,
    }
}
