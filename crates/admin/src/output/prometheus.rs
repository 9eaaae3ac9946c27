//! The metrics as Prometheus reads them (text format 0.0.4, row O105): Apache's names, without the `zk_` of `mntr`.
//!
//! Prometheus' linter rejects some of these names, because counters should end in `_total`, but existing dashboards and alerts
//! depend on them. New deployments can opt into names and units that follow Prometheus conventions.
//! [`MetricNames`] lists the choices.

use super::catalog::{Measure, Metric, QUANTILES, Value, meaning};
use std::{borrow::Cow, collections::BTreeMap, fmt::Write};

/// The HTTP content type.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The names on the page, which the query parameter `names` selects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MetricNames {
    /// Those of Apache up to 3.9.
    Apache,
    /// The same, and each counter again with `_total`, which Apache 3.10 appends. The names without it stay,
    /// because the rules and the dashboard in `monitoring/` use them.
    Apache310,
    /// Those of Prometheus's conventions.
    Conventional,
}

impl MetricNames {
    /// Reads the value of `names`. The error lists the valid values.
    pub(crate) fn parse(value: Option<&str>) -> Result<Self, &'static str> {
        match value {
            None => Ok(Self::Apache),
            Some("apache-3.10") => Ok(Self::Apache310),
            Some("prometheus") => Ok(Self::Conventional),
            Some(_) => {
                Err("names must be apache-3.10 or prometheus. Leave it out for the names of Apache 3.9.\n")
            }
        }
    }
}

/// Renders the page. Text metrics, such as the role, become the labels of `server_info`.
pub fn page(metrics: &[Metric], names: MetricNames) -> String {
    let mut out = String::with_capacity(16_384);
    let mut info_labels = Vec::new();
    // Samples with the same name must be adjacent.
    let mut by_name: BTreeMap<&str, Vec<&Metric>> = BTreeMap::new();
    for metric in metrics {
        match &metric.measure {
            Measure::Gauge(Value::Text(text)) => info_labels.push((metric.name.as_str(), text.as_str())),
            // Skip the copies in microseconds: on this page, milliseconds have decimals.
            Measure::Summary(summary) if summary.is_finer() => {}
            _ => by_name.entry(&metric.name).or_default().push(metric),
        }
    }
    head(&mut out, "server_info", "version, role and state of this server", "gauge");
    sample(&mut out, "server_info", &info_labels, 1.0);
    for (name, metrics) in by_name {
        let kind = match &metrics[0].measure {
            Measure::Gauge(_) => "gauge",
            Measure::Counter(_) => "counter",
            Measure::Summary(summary) if summary.buckets.is_empty() => "summary",
            Measure::Summary(_) => "histogram",
        };
        let meaning = meaning(name).unwrap_or(name);
        let (name, meaning, divisor) = match names {
            MetricNames::Conventional => conventional(name, meaning, kind),
            MetricNames::Apache | MetricNames::Apache310 => (name.into(), meaning.into(), 1.0),
        };
        let has_alias = names == MetricNames::Apache310 && kind == "counter" && !name.ends_with("_total");
        let alias = has_alias.then(|| format!("{name}_total"));
        for name in std::iter::once(&*name).chain(alias.as_deref()) {
            head(&mut out, name, &meaning, kind);
            for metric in &metrics {
                put_metric(&mut out, name, divisor, metric);
            }
        }
    }
    out
}

/// The name and description by Prometheus conventions, and the divisor for values: durations are in seconds.
fn conventional<'a>(name: &str, meaning: &str, kind: &str) -> (Cow<'a, str>, Cow<'a, str>, f64) {
    let name = name.replace("op_count_total", "ops").replace("op_count_", "op_");
    let stem = ["_count", "_ms", "_us"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(&name);
    let units = [("milliseconds", 1e3), ("microseconds", 1e6)];
    let (unit, meaning, divisor) = match units.into_iter().find(|(word, _)| meaning.ends_with(word)) {
        Some((word, per_second)) => ("_seconds", meaning.replace(word, "seconds"), per_second),
        None => ("", meaning.to_owned(), 1.0),
    };
    // The flush time exists as a histogram and as a summary, which need different names.
    let form = if kind == "histogram" { "_distribution" } else { "" };
    let end = if kind == "counter" { "_total" } else { "" };
    (format!("zookeeper_{stem}{form}{unit}{end}").into(), meaning.into(), divisor)
}

// Writing to a String cannot fail; `let _ =` says so.

fn head(out: &mut String, name: &str, meaning: &str, kind: &str) {
    let _ = write!(out, "# HELP {name} {meaning}\n# TYPE {name} {kind}\n");
}

fn put_metric(out: &mut String, name: &str, divisor: f64, metric: &Metric) {
    let labels: Vec<(&str, &str)> = metric.key.iter().map(|key| ("key", key.as_str())).collect();
    match &metric.measure {
        Measure::Gauge(Value::Text(_)) => {}
        Measure::Gauge(Value::Integer(number)) => sample(out, name, &labels, *number as f64 / divisor),
        Measure::Gauge(Value::Double(number)) => sample(out, name, &labels, number / divisor),
        Measure::Counter(count) => sample(out, name, &labels, *count as f64 / divisor),
        Measure::Summary(summary) => {
            let mut part = |name: &str, label: &str, text: &str, value| {
                sample(out, name, &[&labels[..], &[(label, text)]].concat(), value);
            };
            if summary.buckets.is_empty() {
                for ((_, below), value) in QUANTILES.iter().zip(summary.quantiles.iter().flatten()) {
                    part(name, "quantile", &below.to_string(), value / divisor);
                }
            } else {
                let name = format!("{name}_bucket");
                for (bound, count) in &summary.buckets {
                    part(&name, "le", &(bound / divisor).to_string(), *count as f64);
                }
                part(&name, "le", "+Inf", summary.count as f64);
            }
            sample(out, &format!("{name}_sum"), &labels, summary.sum / divisor);
            sample(out, &format!("{name}_count"), &labels, summary.count as f64);
        }
    }
}

fn sample(out: &mut String, name: &str, labels: &[(&str, &str)], value: f64) {
    out.push_str(name);
    for (index, (label, text)) in labels.iter().enumerate() {
        out.push(if index == 0 { '{' } else { ',' });
        out.extend([label, "=\""]);
        for char in text.chars() {
            match char {
                '\\' | '"' => out.extend(['\\', char]),
                '\n' => out.push_str(r"\n"),
                _ => out.push(char),
            }
        }
        out.push('"');
    }
    if !labels.is_empty() {
        out.push('}');
    }
    let _ = writeln!(out, " {value}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::snapshot::{DiskSpace, LeaderStatus, LearnerStatus, QuorumStatus, StatusSnapshot};
    use crate::output::catalog;
    use zkfast_tree::quota::NamespaceQuota;

    fn full_status() -> StatusSnapshot {
        let learners =
            [1, 3].map(|id| LearnerStatus { server: zkfast_wire::ServerId(id), ..LearnerStatus::default() });
        let quorum = QuorumStatus {
            observed: Some(zkfast_wire::ServerId(2)),
            leader: Some(LeaderStatus::default()),
            learners: learners.into(),
            ..QuorumStatus::default()
        };
        let quota = |namespace: &str| {
            (namespace.to_owned(), NamespaceQuota { limit: Some((9, -1)), usage: Some((3, 70)) })
        };
        let mut status = StatusSnapshot {
            quorum: Some(quorum),
            quotas: [quota("a"), quota("b\"\\\n")].into(),
            ..StatusSnapshot::default()
        };
        status.totals.quota_refusals = [("a".to_owned(), 4)].into();
        status.totals.namespaces.insert("a".to_owned(), [[1, 2], [3, 4]]);
        status.disks.push(DiskSpace { directory: "log", free_bytes: 1, total_bytes: 2 });
        status.cores.push(Default::default());
        status.certificate_days.insert("client_CN_a".to_owned(), 1.5);
        status.core_cpu_ms.insert("pipeline".to_owned(), 10);
        let gets = crate::metrics::Histogram::default();
        [2047, 2048].into_iter().for_each(|ns| gets.record(ns));
        status.totals.operation_latencies[0] = gets.read();
        status
    }

    /// O105. Danger: a metric has no description, or a description remains for a removed metric.
    #[test]
    fn each_metric_has_a_description() {
        for metric in catalog::all(&full_status()) {
            let is_exported = match &metric.measure {
                Measure::Gauge(Value::Text(_)) => false,
                Measure::Summary(summary) => !summary.is_finer(),
                _ => true,
            };
            assert!(!is_exported || meaning(&metric.name).is_some(), "{}", metric.name);
        }
    }

    /// O105. Danger: samples of one name stand apart, or a user's text ends a label: Prometheus refuses the whole page.
    #[test]
    fn a_page_is_well_formed() {
        let page = page(&catalog::all(&full_status()), MetricNames::Apache310);
        assert!(page.contains("\nquota_bytes_usage_per_namespace{key=\"a\"} 70\n"), "{page}");
        assert!(page.contains("{key=\"b\\\"\\\\\\n\"} 70\n"), "{page}");
        assert!(page.contains("\nlearner_handler_qp_time_ms{key=\"3\",quantile=\"0.99\"} 0\n"), "{page}");
        assert!(page.contains("\nack_latency_count{key=\"1\"} 0\n"), "{page}");
        for (bound, count) in [("1.023", 0), ("2.047", 1), ("4.095", 2), ("+Inf", 2)] {
            assert!(page.contains(&format!("_us_bucket{{key=\"get\",le=\"{bound}\"}} {count}\n")), "{page}");
        }
        let mut seen = std::collections::BTreeSet::new();
        let mut name = "";
        for line in page.lines() {
            if let Some(rest) = line.strip_prefix("# HELP ") {
                name = rest.split(' ').next().expect("a name");
                assert!(seen.insert(name), "{name} twice");
            } else if !line.starts_with('#') {
                assert!(line.starts_with(name), "{line} below {name}");
            }
        }
        assert!(seen.len() > 80);
    }
}
