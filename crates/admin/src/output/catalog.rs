//! All metrics, under Apache's names, so that dashboards go on working: the lines of `mntr` (row O81) and of
//! `/commands/monitor`, and the output of [`super::prometheus`].
//!
//! Most of what Apache measures inside its processors and thread pools has no counterpart here and no line
//! (`tests/ensemble/beside_apache/metrics` names each, with the reason). Durations are in milliseconds as
//! there; since most of ours are far below one, means keep four decimals and the `_us` lines at the end are
//! in microseconds.

mod table;

use crate::metrics::{counts::COUNTS, histogram::Reading, snapshot::StatusSnapshot};
use table::METRICS;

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
pub(crate) fn decimal(number: f64) -> String {
    let text = format!("{number:.4}");
    let shorter = text.trim_end_matches('0');
    if shorter.ends_with('.') { format!("{shorter}0") } else { shorter.to_owned() }
}

/// Nanoseconds as whole milliseconds, rounded.
pub(crate) fn total_ms(ns: u64) -> u64 {
    (ns + 500_000) / 1_000_000
}

/// Nanoseconds as milliseconds with decimals.
pub(crate) fn fractional_ms(ns: f64) -> f64 {
    ns / 1e6
}

/// The reported percentiles, each with the fraction of values below it.
pub(crate) const QUANTILES: [(&str, f64); 5] =
    [("p50", 0.5), ("p90", 0.9), ("p95", 0.95), ("p99", 0.99), ("p999", 0.999)];

/// One metric, or one key of a metric with keys.
#[derive(Clone, Debug, PartialEq)]
pub struct Metric {
    /// Apache's name, or zkfast's own if Apache lacks the metric.
    pub name: String,
    /// Distinguishes metrics with the same name: a server, a top-level path component, an operation, a stage or a core.
    pub key: Option<String>,
    pub(crate) measure: Measure,
}

/// The value of a metric.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Measure {
    /// A number that goes up and down, or a text.
    Gauge(Value),
    /// A number that only grows.
    Counter(u64),
    Summary(Summary),
}

/// The statistics of many observations, such as latencies.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Summary {
    pub(crate) count: u64,
    pub(crate) sum: f64,
    mean: f64,
    min: f64,
    max: f64,
    /// The values at [`QUANTILES`], if they are known.
    pub(crate) quantiles: Option<[f64; QUANTILES.len()]>,
    /// Upper bounds with cumulative counts. They are exported as a Prometheus histogram, from which percentiles can be computed
    /// over any time range and set of servers.
    pub(crate) buckets: Vec<(f64, u64)>,
    /// Selects the statistics that `mntr` prints.
    printed: Printed,
}

/// The lines of `mntr` for a summary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Printed {
    /// All statistics except percentiles.
    Plain,
    /// All statistics, as in Apache's advanced summary.
    Advanced,
    /// Only the lines that add precision to the same metric in milliseconds.
    Finer,
    /// Only the count and the sum.
    Counts,
}

impl Summary {
    /// The summary of a histogram, with its values divided by `unit`.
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

    /// A summary with only a count and a sum.
    fn counted(count: u64, sum: u64) -> Self {
        Self {
            count,
            sum: sum as f64,
            quantiles: None,
            ..Self::read(&Reading::default(), 1.0, Printed::Counts)
        }
    }

    /// Whether the same data is also reported in milliseconds under another name.
    pub(crate) fn is_finer(&self) -> bool {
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
            let shown = QUANTILES.iter().zip(quantiles).filter(|((prefix, _), _)| *prefix != "p90");
            lines.extend(shown.map(|((prefix, _), value)| (*prefix, whole(*value))));
        }
        lines
    }
}

impl Metric {
    /// The lines of `mntr`, without their `zk_` (O81). A metric's key precedes its name.
    fn lines(&self) -> Vec<(String, Value)> {
        let name = match &self.key {
            Some(key) => format!("{key}_{}", self.name),
            None => self.name.clone(),
        };
        match &self.measure {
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

/// All metrics that this server has in its current role.
pub fn all(status: &StatusSnapshot) -> Vec<Metric> {
    let rows = METRICS.iter().flat_map(|row| {
        let samples = (row.read)(status).unwrap_or_default().into_iter();
        samples.map(|(key, measure)| Metric { name: row.name.to_owned(), key, measure })
    });
    let counts = status.totals.counters().map(|(name, count)| {
        // Apache keeps watch events as summaries.
        let measure = match name.ends_with("_watch_count") {
            true => Measure::Summary(Summary::counted(count, count)),
            false => Measure::Counter(count),
        };
        Metric { name: name.to_owned(), key: None, measure }
    });
    rows.chain(counts).collect()
}

/// The description of the named metric.
pub(super) fn meaning(name: &str) -> Option<&'static str> {
    let listed = METRICS.iter().find(|row| row.name == name).map(|row| row.meaning);
    listed.or_else(|| COUNTS.iter().find(|count| count.name == name).map(|count| count.meaning))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::snapshot::StartStatus;
    use std::collections::BTreeSet;
    use zkfast_tree::quota::NamespaceQuota;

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
            let shown = lines.into_iter().filter(|(name, _)| of_start(name));
            shown.map(|(name, value)| format!("{name} {value}")).collect::<Vec<_>>()
        };
        let shown = text(Some(StartStatus { total_ms: 30, snapshot_ms: 20, records: 7 }));
        for line in [
            "avg_dbinittime 30.0",
            "cnt_dbinittime 1",
            "max_startup_snap_load_time 20",
            "sum_startup_txns_load_time 10",
            "avg_startup_txns_loaded 7.0",
            "cnt_startup_txns_loaded 1",
        ] {
            assert!(shown.iter().any(|found| found == line), "{line}: {shown:?}");
        }
        assert!(text(None).contains(&"cnt_dbinittime 0".to_owned()));
    }

    /// O105: the names that Apache's sets have: the key, then the set.
    #[test]
    fn quotas_have_a_line_for_each_namespace() {
        let quotas = [("a".to_owned(), NamespaceQuota { limit: Some((9, -1)), usage: Some((3, 70)) })].into();
        let mut status = StatusSnapshot { quotas, ..StatusSnapshot::default() };
        status.totals.quota_refusals = [("a".to_owned(), 4)].into();
        let lines = lines(&status);
        let shown = lines.into_iter().filter(|(name, _)| name.ends_with("_per_namespace"));
        assert_eq!(
            shown.map(|(name, value)| format!("{name} {value}")).collect::<Vec<_>>(),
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
