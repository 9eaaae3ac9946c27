//! The results of a scenario, as text and as JSON.

use crate::{
    output::report::{Latency, Report},
    units::{show_count, show_nanos, three_digits},
};
use hdrhistogram::Histogram;
use serde::Serialize;

const JSON_SCHEMA: &str = "loadgen-scenario/1";

/// The results of one scenario.
#[derive(Debug, Default, Serialize)]
pub struct ScenarioOutcome {
    schema: &'static str,
    scenario: &'static str,
    about: &'static str,
    sessions: usize,
    /// Single measurements, such as the number of locks a second.
    figures: Vec<Measurement>,
    latencies: Vec<Distribution>,
    /// The plain runs, each with its label.
    runs: Vec<(String, Report)>,
    failures: Vec<String>,
    pub(super) interrupted: bool,
}

#[derive(Debug, Serialize)]
struct Measurement {
    name: &'static str,
    value: f64,
    unit: &'static str,
}

#[derive(Debug, Serialize)]
struct Distribution {
    name: &'static str,
    count: u64,
    latency_ns: Latency,
}

impl ScenarioOutcome {
    /// `sessions` is 0 if each run has its own number.
    pub(super) fn new(scenario: &'static str, about: &'static str, sessions: usize) -> Self {
        Self { schema: JSON_SCHEMA, scenario, about, sessions, ..Self::default() }
    }

    pub(super) fn add_measurement(&mut self, name: &'static str, value: f64, unit: &'static str) {
        self.figures.push(Measurement { name, value, unit });
    }

    pub(super) fn add_latency(&mut self, name: &'static str, histogram: &Histogram<u64>) {
        self.latencies.push(Distribution {
            name,
            count: histogram.len(),
            latency_ns: Latency::of(histogram),
        });
    }

    /// Adds a plain run, and the `errors` of the steps after its load. Any failure fails the scenario.
    pub(super) fn add_run(&mut self, label: &str, (report, errors): (Report, Vec<String>)) {
        let reason = report.failure_reason().map(str::to_owned);
        let failures = report.failures.iter().map(ToString::to_string).chain(reason).chain(errors);
        self.failures.extend(failures.map(|failure| format!("{label}: {failure}")));
        self.runs.push((label.to_owned(), report));
    }

    pub(super) fn add_failures(&mut self, failures: impl IntoIterator<Item = String>) {
        self.failures.extend(failures);
    }

    /// Whether nothing failed.
    pub fn is_clean(&self) -> bool {
        self.failures.is_empty()
    }

    /// The results as text.
    pub fn show(&self) -> String {
        use std::fmt::Write;
        let mut out = format!("{}: {}\n", self.scenario, self.about);
        if self.sessions > 0 {
            let _ = writeln!(out, "{} sessions", show_count(self.sessions as u64));
        }
        if !self.runs.is_empty() {
            let _ = writeln!(
                out,
                "{:<14}{:>12}{:>10}{:>10}{:>10}{:>10}{:>9}",
                "", "ops/s", "p50", "p99", "p99.9", "max", "errors"
            );
        }
        for (label, report) in &self.runs {
            let latency = &report.total.response_ns;
            let _ = writeln!(
                out,
                "{label:<14}{:>12}{:>10}{:>10}{:>10}{:>10}{:>9}",
                show_count(report.total.rate as u64),
                show_nanos(latency.p50),
                show_nanos(latency.p99),
                show_nanos(latency.p999),
                show_nanos(latency.max),
                show_count(report.total.failed),
            );
        }
        for Distribution { name, count, latency_ns } in &self.latencies {
            let _ = writeln!(
                out,
                "{name}: {} times, p50 {}, p99 {}, p99.9 {}, max {}",
                show_count(*count),
                show_nanos(latency_ns.p50),
                show_nanos(latency_ns.p99),
                show_nanos(latency_ns.p999),
                show_nanos(latency_ns.max)
            );
        }
        for Measurement { name, value, unit } in &self.figures {
            let _ = writeln!(out, "{name}: {} {unit}", three_digits(*value));
        }
        for failure in &self.failures {
            let _ = writeln!(out, "FAILED: {failure}");
        }
        if self.interrupted {
            out.push_str("note: The scenario was ended early; these are the results so far.\n");
        }
        out
    }
}
