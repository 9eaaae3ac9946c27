//! All metrics, under Apache's names, so that dashboards go on working: the lines of `mntr` (row O81) and of
//! `/commands/monitor`, and the output of [`super::prometheus`].
//!
//! Most of what Apache measures inside its processors and thread pools has no counterpart here and no line (`tests/ensemble/metrics`
//! names each, with the reason). Durations are in milliseconds as there; since most of ours are far below one, means keep four
//! decimals and the `_us` lines at the end are in microseconds.

use super::counters::{PipelineCounters, STAGES};
use super::histogram::Reading;
use super::operations::OPERATIONS;
use super::sampling::ONE_IN;
use super::snapshot::{Spans, StatusSnapshot, Totals, server_state};
use std::ops::RangeInclusive;
use zkfast_config::version;

/// Bounds of a histogram of nanoseconds, as powers of two: from a microsecond to 17 seconds.
const DURATIONS: RangeInclusive<u32> = 10..=34;
/// Bounds of the histogram of transactions per flush, as powers of two: up to 65,535.
const BATCHES: RangeInclusive<u32> = 1..=16;

/// One value of `mntr`.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A word or sentence.
    Text(String),
    /// A whole number.
    Integer(i64),
    /// Printed with at least one and at most four decimals.
    Double(f64),
}

impl std::fmt::Display for Value {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Integer(number) => number.fmt(f),
            Self::Double(number) => f.write_str(&decimal(*number)),
        }
    }
}

/// At most four decimals and at least one, as Apache prints means: `0.0`, `6.5714`.
pub fn decimal(number: f64) -> String {
    let text = format!("{number:.4}");
    let shorter = text.trim_end_matches('0');
    if shorter.ends_with('.') { format!("{shorter}0") } else { shorter.to_owned() }
}

/// Nanoseconds as whole milliseconds, rounded.
pub fn whole_ms(ns: u64) -> u64 {
    (ns + 500_000) / 1_000_000
}

/// Nanoseconds as milliseconds with decimals.
pub fn fractional_ms(ns: f64) -> f64 {
    ns / 1e6
}

/// The reported percentiles, each with the fraction of values below it.
pub const QUANTILES: [(&str, f64); 5] =
    [("p50", 0.5), ("p90", 0.9), ("p95", 0.95), ("p99", 0.99), ("p999", 0.999)];

/// One thing that is measured.
#[derive(Clone, Debug, PartialEq)]
pub struct Metric {
    /// Apache's name for it, or ours where it has none.
    pub name: String,
    /// Distinguishes metrics with the same name: a server, a top-level path component, an operation, a stage or a core.
    pub key: Option<String>,
    /// The value of a metric.
    pub measure: Measure,
}

/// The value of a metric.
#[derive(Clone, Debug, PartialEq)]
pub enum Measure {
    /// A word.
    Text(String),
    /// A number that goes up and down.
    Gauge(Value),
    /// A number that only grows.
    Counter(u64),
    /// Many values.
    Summary(Summary),
}

/// Many values, summed up.
#[derive(Clone, Debug, PartialEq)]
pub struct Summary {
    /// How many.
    pub count: u64,
    /// All together.
    pub sum: f64,
    /// Their mean.
    pub mean: f64,
    /// The least.
    pub min: f64,
    /// The greatest.
    pub max: f64,
    /// By [`QUANTILES`], where they are known.
    pub quantiles: Option<[f64; QUANTILES.len()]>,
    /// Upper bounds with cumulative counts. They are exported as a Prometheus histogram, from which percentiles can be computed
    /// over any time range and set of servers.
    pub buckets: Vec<(f64, u64)>,
    /// Which of these `mntr` prints.
    printed: Printed,
}

/// The lines of `mntr` for a summary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Printed {
    /// All but percentiles.
    Plain,
    /// All, as what Apache calls an advanced summary.
    Advanced,
    /// Only the lines that add precision to the same metric in milliseconds.
    Finer,
    /// How many there were.
    Counts,
}

impl Summary {
    /// Of the values of a histogram, in multiples of `unit`.
    fn read(reading: &Reading, unit: f64, printed: Printed) -> Self {
        Self {
            count: reading.count(),
            sum: reading.sum() as f64 / unit,
            mean: reading.mean() / unit,
            min: reading.min() as f64 / unit,
            max: reading.max() as f64 / unit,
            quantiles: Some(QUANTILES.map(|(_, part)| reading.quantile(part) as f64 / unit)),
            buckets: Vec::new(),
            printed,
        }
    }

    /// The same with a bucket below each of these powers of two.
    fn in_buckets(reading: &Reading, unit: f64, printed: Printed, exponents: RangeInclusive<u32>) -> Self {
        let buckets = reading.cumulative(exponents).map(|(bound, count)| (bound as f64 / unit, count));
        Self { buckets: buckets.collect(), ..Self::read(reading, unit, printed) }
    }

    /// A summary with only a count and a sum.
    fn counted(count: u64, sum: u64) -> Self {
        let (mean, min, max) = (0.0, 0.0, 0.0);
        Self {
            count,
            sum: sum as f64,
            mean,
            min,
            max,
            quantiles: None,
            buckets: Vec::new(),
            printed: Printed::Counts,
        }
    }

    /// Whether the same data is also reported in milliseconds under another name.
    pub fn is_finer(&self) -> bool {
        self.printed == Printed::Finer && self.buckets.is_empty()
    }

    /// The lines of `mntr`, each as a name prefix and a value.
    fn lines(&self) -> Vec<(&'static str, Value)> {
        let whole = |number: f64| Value::Integer(number.round() as i64);
        let mut lines = match self.printed {
            Printed::Counts => Vec::new(),
            Printed::Finer => vec![("avg", Value::Double(self.mean)), ("max", whole(self.max))],
            Printed::Plain | Printed::Advanced => {
                vec![("avg", Value::Double(self.mean)), ("min", whole(self.min)), ("max", whole(self.max))]
            }
        };
        if self.printed != Printed::Finer {
            lines.extend([("cnt", Value::Integer(self.count as i64)), ("sum", whole(self.sum))]);
        }
        if let (Printed::Advanced | Printed::Finer, Some(quantiles)) = (self.printed, &self.quantiles) {
            let told = QUANTILES.iter().zip(quantiles).filter(|((prefix, _), _)| *prefix != "p90");
            lines.extend(told.map(|((prefix, _), value)| (*prefix, whole(*value))));
        }
        lines
    }
}

impl Metric {
    /// The lines of `mntr`, without their `zk_` (O81): a set's key stands in front of its name.
    fn lines(&self) -> Vec<(String, Value)> {
        let name = match &self.key {
            Some(key) => format!("{key}_{}", self.name),
            None => self.name.clone(),
        };
        match &self.measure {
            Measure::Text(text) => vec![(name, Value::Text(text.clone()))],
            Measure::Gauge(value) => vec![(name, value.clone())],
            Measure::Counter(count) => vec![(name, Value::Integer(*count as i64))],
            Measure::Summary(summary) => summary
                .lines()
                .into_iter()
                .map(|(prefix, value)| (format!("{prefix}_{name}"), value))
                .collect(),
        }
    }
}

/// The keys of ZooKeeper 3.4 and 3.5, and those that replace its `followers`. They lead `mntr`, as in Apache, because Nagios checks
/// read only its first 2,048 bytes.
const CLASSIC_KEYS: &str = "version server_state peer_state avg_latency max_latency min_latency packets_received packets_sent \
    num_alive_connections outstanding_requests znode_count watch_count ephemerals_count approximate_data_size \
    open_file_descriptor_count max_file_descriptor_count learners synced_followers synced_non_voting_followers synced_observers \
    pending_syncs last_proposal_size max_proposal_size min_proposal_size";

/// All lines, without their `zk_`: the classic keys, then the other single gauges, then the rest.
pub fn lines(status: &StatusSnapshot) -> Vec<(String, Value)> {
    let mut metrics = all(status);
    metrics.sort_by_cached_key(|metric| {
        let is_classic = CLASSIC_KEYS.split(' ').any(|key| key == metric.name);
        let is_single_gauge = metric.key.is_none() && matches!(metric.measure, Measure::Gauge(_));
        (!is_classic, !is_classic && !is_single_gauge)
    });
    metrics.iter().flat_map(Metric::lines).collect()
}

/// Everything that is measured.
pub fn all(status: &StatusSnapshot) -> Vec<Metric> {
    let mut metrics = Metrics(Vec::with_capacity(128));
    metrics.text("version", &version::FULL);
    metrics.text("server_state", server_state(status.mode, status.quorum.as_ref()));
    if let Some(quorum) = &status.quorum {
        metrics.text("peer_state", &quorum.peer_state);
        if let Some(observed) = quorum.observed {
            metrics.integer("observer_master_id", observed.0);
        }
    }
    gauges(status, &mut metrics);
    let totals = &status.totals;
    for (name, count) in totals.counters() {
        // Apache keeps watch events as summaries: below.
        if !name.ends_with("_watch_count") {
            metrics.count(name, count);
        }
    }
    // Counters of things that cannot happen here.
    metrics.count("stale_requests", 0);
    for (name, count) in totals.counters().filter(|(name, _)| name.ends_with("_watch_count")) {
        metrics.summary(name, None, Summary::counted(count, count));
    }
    let start = status.start;
    metrics.once("dbinittime", start.map(|start| start.whole_ms));
    metrics.once("startup_snap_load_time", start.map(|start| start.snapshot_ms));
    metrics
        .once("startup_txns_load_time", start.map(|start| start.whole_ms.saturating_sub(start.snapshot_ms)));
    metrics.once("startup_txns_loaded", start.map(|start| start.records));
    let of_ns = |reading, printed| Summary::read(reading, 1e6, printed);
    metrics.summary("fsynctime", None, of_ns(&totals.flush_latency, Printed::Plain));
    metrics.summary("snapshottime", None, of_ns(&totals.snapshot_latency, Printed::Plain));
    metrics.summary(
        "sync_processor_batch_size",
        None,
        Summary::read(&totals.flush_records, 1.0, Printed::Plain),
    );
    metrics.summary("readlatency", None, of_ns(&totals.read_latency, Printed::Advanced));
    metrics.summary("updatelatency", None, of_ns(&totals.update_latency, Printed::Advanced));
    for (name, reading) in PipelineCounters::LATENCIES.into_iter().zip(&totals.transaction_latencies) {
        metrics.summary(name, None, Summary::read(reading, 1.0, Printed::Advanced));
    }
    for (name, reading) in
        [("readlatency_us", &totals.read_latency), ("updatelatency_us", &totals.update_latency)]
    {
        metrics.summary(name, None, Summary::read(reading, 1e3, Printed::Finer));
    }
    counterparts(totals, &mut metrics);
    details(status, &mut metrics);
    metrics.0
}

/// Apache's times of request processors, each with the one of [`STAGES`] that does that processor's work here.
const PROCESSOR_TIMES: [(&str, &str); 4] = [
    ("prep_processor_queue_time_ms", "queue"),
    ("prep_process_time", "prepare"),
    ("local_write_committed_time_ms", "apply"),
    ("write_final_proc_time_ms", "reply"),
];

/// Apache's metrics for its request processors and its tree, where a part of this server does the same work.
fn counterparts(totals: &Totals, metrics: &mut Metrics) {
    for (name, stage) in PROCESSOR_TIMES {
        let reading = &totals.stages[STAGES.iter().position(|own| *own == stage).expect("a stage")];
        // Dashboards draw the rate of the sum, so it is scaled from the sample to all writes.
        let sampled = Summary::read(reading, 1.0, Printed::Advanced);
        let (count, sum) = (sampled.count * u64::from(ONE_IN), sampled.sum * f64::from(ONE_IN));
        metrics.summary(name, None, Summary { count, sum, ..sampled });
    }
    for name in ["sync_process_time", "sync_processor_queue_flush_time_ms"] {
        metrics.summary(name, None, Summary::read(&totals.flush_latency, 1e6, Printed::Advanced));
    }
    metrics.count("sync_processor_request_queued", totals.flush_records.sum());
    for (namespace, sides) in &totals.namespaces {
        for (name, [count, bytes]) in ["read_per_namespace", "write_per_namespace"].into_iter().zip(*sides) {
            metrics.summary(name, Some(namespace.clone()), Summary::counted(count, bytes));
        }
    }
}

/// Metrics that Apache lacks: histograms, and numbers by operation, by stage and by core.
fn details(status: &StatusSnapshot, metrics: &mut Metrics) {
    let totals = &status.totals;
    let of_ns = |reading, printed| Summary::in_buckets(reading, 1e3, printed, DURATIONS);
    metrics.summary("fsynctime_us", None, of_ns(&totals.flush_latency, Printed::Finer));
    metrics.summary(
        "flush_transactions",
        None,
        Summary::in_buckets(&totals.flush_records, 1.0, Printed::Advanced, BATCHES),
    );
    // Most applications use few operations, and each is 28 series for Prometheus.
    for (name, reading) in OPERATIONS
        .into_iter()
        .zip(&totals.operation_latencies)
        .filter(|(name, reading)| reading.count() > 0 || ["get", "set"].contains(name))
    {
        metrics.summary("operation_latency_us", Some(name.to_owned()), of_ns(reading, Printed::Advanced));
    }
    for (name, reading) in STAGES.into_iter().zip(&totals.stages) {
        metrics.summary(
            "write_stage_time",
            Some(name.to_owned()),
            Summary::read(reading, 1.0, Printed::Plain),
        );
    }
    for ((how, client), count) in &totals.limited {
        metrics.count_of(how.metric(), client.clone(), *count);
    }
    for (name, bytes) in ["memory_watch_bytes", "memory_socket_bytes"].into_iter().zip(totals.client_bytes) {
        metrics.integer(name, bytes as i64);
    }
    metrics.integer("resident_bytes", status.resident_bytes as i64);
    metrics.integer("resident_bytes_per_znode", (status.resident_bytes / status.znodes.max(1)) as i64);
    for (index, core) in status.cores.iter().enumerate() {
        let key = || format!("client_{index}");
        metrics.gauge("core_connections", Some(key()), Value::Integer(core.connections as i64));
        metrics.gauge("core_outstanding_requests", Some(key()), Value::Integer(core.outstanding as i64));
        metrics.count_of("core_packets_received", key(), core.received);
    }
    for disk in &status.disks {
        for (name, bytes) in [("disk_free_bytes", disk.free_bytes), ("disk_total_bytes", disk.total_bytes)] {
            metrics.gauge(name, Some(disk.directory.to_owned()), Value::Integer(bytes as i64));
        }
    }
    for (key, days) in &status.certificate_days {
        metrics.gauge("certificate_expiry_days", Some(key.clone()), Value::Double(*days));
    }
    for (core, cpu_ms) in &status.core_cpu_ms {
        metrics.count_of("core_cpu_time", core.clone(), *cpu_ms);
    }
}

fn gauges(status: &StatusSnapshot, metrics: &mut Metrics) {
    let latency = status.totals.latency();
    metrics.gauge("avg_latency", None, Value::Double(fractional_ms(latency.mean())));
    metrics.integer("max_latency", whole_ms(latency.max()) as i64);
    metrics.integer("min_latency", whole_ms(latency.min()) as i64);
    metrics.integer("num_alive_connections", status.connections_open as i64);
    metrics.integer("outstanding_requests", status.outstanding as i64);
    metrics.integer("uptime", status.uptime_ms as i64);
    metrics.integer("znode_count", status.znodes as i64);
    metrics.integer("watch_count", status.watches_set as i64);
    metrics.integer("ephemerals_count", status.ephemerals as i64);
    metrics.integer("approximate_data_size", status.data_bytes as i64);
    metrics.integer("global_sessions", status.sessions as i64);
    metrics.integer("local_sessions", status.local_sessions as i64);
    metrics.integer("open_file_descriptor_count", status.files.0 as i64);
    metrics.integer("max_file_descriptor_count", status.files.1.min(i64::MAX as u64) as i64);
    metrics.integer("log_space_low", status.log_space_low as i64);
    metrics.integer("memory_low", status.memory.is_low.into());
    metrics.integer("memory_limit_bytes", status.memory.limit_bytes as i64);
    metrics.integer("memory_used_bytes", status.memory.used_bytes as i64);
    metrics.integer("memory_tree_limit_bytes", status.memory.tree_limit_bytes as i64);
    metrics.integer("memory_tree_bytes", status.memory.tree_bytes as i64);
    metrics.gauge("connection_drop_probability", None, Value::Double(0.0));
    let [last, min, max] = status.response_bytes;
    metrics.integer("last_client_response_size", last);
    metrics.integer("max_client_response_size", max);
    metrics.integer("min_client_response_size", min);
    metrics.integer("outstanding_tls_handshake", status.tls_handshakes as i64);
    for name in ["non_mtls_remote_conn_count", "non_mtls_local_conn_count"] {
        metrics.integer(name, 0);
    }
    for quota in &status.quotas {
        for (what, amount) in [("limit", quota.limit), ("usage", quota.usage)] {
            let Some((count, bytes)) = amount else { continue };
            let key = || Some(quota.namespace.clone());
            metrics.gauge(&format!("quota_count_{what}_per_namespace"), key(), Value::Integer(count));
            metrics.gauge(&format!("quota_bytes_{what}_per_namespace"), key(), Value::Integer(bytes));
        }
    }
    for (namespace, count) in &status.totals.quota_refusals {
        metrics.count_of("quota_exceeded_error_per_namespace", namespace.clone(), *count);
    }
    metrics.integer("data_differs", status.data_differs.into());
    let Some(quorum) = &status.quorum else { return };
    metrics.integer("quorum_size", quorum.quorum_size as i64);
    metrics.integer("synced_observers", quorum.synced_observers as i64);
    metrics.integer("diverged", status.has_diverged.into());
    metrics.count("leader_changes", status.leader_changes);
    metrics.count("looking_count", quorum.searches);
    metrics.count("diff_count", quorum.diffs_sent);
    metrics.count("snap_count", quorum.images_sent);
    metrics.count("revalidate_count", quorum.revalidations);
    metrics.count("quit_leading_due_to_disloyal_voter", 0);
    metrics.spans("election_time", &quorum.elections);
    metrics.spans("unavailable_time", &quorum.elections);
    metrics.spans("leader_unavailable_time", &quorum.elections_won);
    metrics.spans("follower_sync_time", &quorum.follower_syncs);
    metrics.spans("observer_sync_time", &quorum.observer_syncs);
    let plain = |reading| Summary::read(reading, 1.0, Printed::Plain);
    metrics.summary("inflight_diff_count", None, plain(&quorum.diffs_at_a_time));
    metrics.summary("inflight_snap_count", None, plain(&quorum.images_at_a_time));
    for learner in &quorum.learners {
        let key = || Some(learner.server.to_string());
        metrics.summary("learner_handler_qp_size", key(), plain(&learner.queued_packets));
        if let Some(behind) = learner.behind {
            metrics.gauge("learner_transactions_behind", key(), Value::Integer(behind as i64));
        }
        for (name, reading) in
            [("learner_handler_qp_time_ms", &learner.queue_ms), ("ack_latency", &learner.ack_ms)]
        {
            metrics.summary(name, key(), Summary::read(reading, 1.0, Printed::Advanced));
        }
    }
    let Some(leader) = &quorum.leader else { return };
    metrics.integer("learners", leader.learners as i64);
    metrics.integer("synced_followers", leader.synced_followers as i64);
    metrics.integer("synced_non_voting_followers", leader.synced_non_voting_followers as i64);
    metrics.integer("pending_syncs", leader.pending_syncs as i64);
    metrics.integer("leader_uptime", leader.leader_uptime_ms as i64);
    let [last, min, max] = status.record_bytes;
    metrics.integer("last_proposal_size", last);
    metrics.integer("max_proposal_size", max);
    metrics.integer("min_proposal_size", min);
}

struct Metrics(Vec<Metric>);

impl Metrics {
    fn text(&mut self, name: &str, text: &str) {
        self.0.push(Metric { name: name.to_owned(), key: None, measure: Measure::Text(text.to_owned()) });
    }

    fn gauge(&mut self, name: &str, key: Option<String>, value: Value) {
        self.0.push(Metric { name: name.to_owned(), key, measure: Measure::Gauge(value) });
    }

    fn integer(&mut self, name: &str, number: i64) {
        self.gauge(name, None, Value::Integer(number));
    }

    fn count(&mut self, name: &str, count: u64) {
        self.0.push(Metric { name: name.to_owned(), key: None, measure: Measure::Counter(count) });
    }

    fn count_of(&mut self, name: &str, key: String, count: u64) {
        self.0.push(Metric { name: name.to_owned(), key: Some(key), measure: Measure::Counter(count) });
    }

    fn summary(&mut self, name: &str, key: Option<String>, summary: Summary) {
        self.0.push(Metric { name: name.to_owned(), key, measure: Measure::Summary(summary) });
    }

    /// The summary of something that happens once.
    fn once(&mut self, name: &str, value: Option<u64>) {
        let (count, value) = (value.iter().len() as u64, value.unwrap_or_default());
        self.spans(name, &Spans { count, sum_ms: value, min_ms: value, max_ms: value });
    }

    fn spans(&mut self, name: &str, spans: &Spans) {
        let Spans { count, sum_ms, min_ms, max_ms } = *spans;
        let (sum, min, max) = (sum_ms as f64, min_ms as f64, max_ms as f64);
        let mean = sum / count.max(1) as f64;
        self.summary(
            name,
            None,
            Summary {
                count,
                sum,
                mean,
                min,
                max,
                quantiles: None,
                buckets: Vec::new(),
                printed: Printed::Plain,
            },
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::snapshot::{QuotaStatus, StartStatus};
    use std::collections::BTreeSet;

    #[test]
    fn means_are_printed_as_apache_prints_them() {
        let check = |number: f64, expected: &str| assert_eq!(decimal(number), expected);
        check(0.0, "0.0");
        check(6.571_428_6, "6.5714");
        check(10.25, "10.25");
        check(71.0, "71.0");
        check(1e7, "10000000.0");
        check(0.000_04, "0.0");
    }

    #[test]
    fn no_name_occurs_twice() {
        let lines = lines(&StatusSnapshot::default());
        let names: BTreeSet<&str> = lines.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names.len(), lines.len());
    }

    /// O105. Danger: the startup time is reported in the wrong unit, or as several samples.
    #[test]
    fn startup_time_is_reported_as_one_sample() {
        let text = |start| {
            let lines = lines(&StatusSnapshot { start, ..StatusSnapshot::default() });
            let of_start = |name: &str| name.contains("startup") || name.contains("dbinit");
            let told = lines.into_iter().filter(|(name, _)| of_start(name));
            told.map(|(name, value)| format!("{name} {value}")).collect::<Vec<_>>()
        };
        let told = text(Some(StartStatus { whole_ms: 30, snapshot_ms: 20, records: 7 }));
        for line in [
            "avg_dbinittime 30.0",
            "cnt_dbinittime 1",
            "max_startup_snap_load_time 20",
            "sum_startup_txns_load_time 10",
            "avg_startup_txns_loaded 7.0",
            "cnt_startup_txns_loaded 1",
        ] {
            assert!(told.iter().any(|found| found == line), "{line}: {told:?}");
        }
        assert!(text(None).contains(&"cnt_dbinittime 0".to_owned()));
    }

    /// O105: the names that Apache's sets have: the key, then the set.
    #[test]
    fn quotas_have_a_line_for_each_namespace() {
        let quotas = vec![QuotaStatus { namespace: "a".into(), limit: Some((9, -1)), usage: Some((3, 70)) }];
        let mut status = StatusSnapshot { quotas, ..StatusSnapshot::default() };
        status.totals.quota_refusals = [("a".to_owned(), 4)].into();
        let lines = lines(&status);
        let told = lines.into_iter().filter(|(name, _)| name.ends_with("_per_namespace"));
        assert_eq!(
            told.map(|(name, value)| format!("{name} {value}")).collect::<Vec<_>>(),
            [
                "a_quota_count_limit_per_namespace 9",
                "a_quota_bytes_limit_per_namespace -1",
                "a_quota_count_usage_per_namespace 3",
                "a_quota_bytes_usage_per_namespace 70",
                "a_quota_exceeded_error_per_namespace 4",
            ]
        );
    }

    /// The names that monitoring reads: the gauges and latencies that Apache 3.8.0 printed on an idle
    /// standalone server.
    #[test]
    fn the_names_that_dashboards_read_are_there() {
        let lines = lines(&StatusSnapshot::default());
        for name in "version server_state ephemerals_count num_alive_connections avg_latency outstanding_requests \
             znode_count global_sessions non_mtls_remote_conn_count last_client_response_size packets_sent \
             packets_received max_client_response_size connection_drop_probability watch_count auth_failed_count \
             min_latency max_file_descriptor_count approximate_data_size open_file_descriptor_count local_sessions \
             uptime max_latency outstanding_tls_handshake min_client_response_size non_mtls_local_conn_count \
             avg_fsynctime max_fsynctime cnt_fsynctime avg_snapshottime p99_updatelatency p999_readlatency \
             cnt_node_deleted_watch_count bytes_received_count response_bytes connection_rejected"
            .split_whitespace()
        {
            assert!(lines.iter().any(|(line, _)| line == name), "{name} is missing");
        }
    }
}
