//! The Markdown tables of a comparison, with the medians of each side and their ratios.

use crate::{
    records,
    rows::{Compared, Row, RowKind, RowLoad},
};
use loadgen::{
    output::compare::median,
    units::{show_count, three_digits},
};
use std::fmt::Write;

/// One measurement of one server.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct Sample {
    /// Operations a second.
    pub rate: f64,
    /// Server CPU per operation, microseconds.
    pub cpu_us: f64,
    /// Server CPU in total, nanoseconds.
    pub cpu_ns: u64,
    /// Successful writes; a multi is one.
    pub writes: u64,
    /// The requests of an open loop that were not sent or not answered in time. The latencies include them.
    pub unanswered: u64,
    /// `cpu_us` by thread: zkfast's pipeline, its client cores, and all other threads.
    pub threads_us: [f64; 3],
    /// Context switches of the servers' threads, per operation.
    pub switches: f64,
    /// Cache flushes of the disk, per operation.
    pub flushes: f64,
    /// The latencies, milliseconds.
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub p999_ms: f64,
    pub max_ms: f64,
    /// Generator CPU per operation, microseconds.
    pub client_cpu_us: f64,
    /// Resident memory of the servers before and after it, MB.
    pub resident_mb: [f64; 2],
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spread {
    pub median: f64,
    pub least: f64,
    pub most: f64,
}

impl Spread {
    /// Panics if there are no values.
    pub fn of(values: impl IntoIterator<Item = f64>) -> Self {
        let mut values: Vec<f64> = values.into_iter().collect();
        values.sort_by(f64::total_cmp);
        let (least, most) = (values[0], values[values.len() - 1]);
        Self { median: median(values).expect("there are values"), least, most }
    }

    /// Formats the spread as in `3.2 (2.9-3.4)`.
    pub fn show(&self) -> String {
        format!("{} ({}-{})", three_digits(self.median), three_digits(self.least), three_digits(self.most))
    }
}

pub const LOAD_ROWS_HEADING: &str = "\
| load (connections x in flight) | server | ops/s | CPU us/op | p50 ms | p99 ms | p99.9 ms | max ms | generator us/op | MB at start | MB at end |
|---|---|---|---|---|---|---|---|---|---|---|";

pub fn verdict(holds: bool) -> &'static str {
    if holds { "pass" } else { "**FAIL**" }
}

/// The servers, the transport and the load of a row.
pub fn title(row: &Row) -> String {
    let servers = if row.servers == 1 { String::new() } else { format!("{} servers, ", row.servers) };
    let tls = if row.tls { "TLS, " } else { "" };
    let tmpfs = if row.kind == RowKind::Tmpfs { "tmpfs, " } else { "" };
    format!("{tmpfs}{servers}{tls}{}", row.load.title())
}

/// Writes the measurements of a load to the file of `--json`.
pub fn record(names: [&str; 2], Compared { samples, warmups }: &Compared<Sample>) {
    records::write(&records::Record::Samples { names, samples, warmups: warmups.map(|end| end.to_string()) });
}

/// The lines of one row, with each side's medians and then the ratios; and whether the row meets its goals.
pub fn show_row(title: &str, row: &Row, names: [&str; 2], compared: &Compared<Sample>) -> (String, bool) {
    let Compared { samples, warmups } = compared;
    let mut out = String::new();
    for (name, samples) in names.iter().zip(samples) {
        let median = |field: fn(&Sample) -> f64| Spread::of(samples.iter().map(field)).median;
        let _ = writeln!(
            out,
            "| {title} | {name} | {} | {} | {} | {} | {} | {} | {} | {} | {} |",
            show_count(median(|s| s.rate) as u64),
            three_digits(median(|s| s.cpu_us)),
            three_digits(median(|s| s.p50_ms)),
            three_digits(median(|s| s.p99_ms)),
            three_digits(median(|s| s.p999_ms)),
            three_digits(median(|s| s.max_ms)),
            three_digits(median(|s| s.client_cpu_us)),
            three_digits(samples[0].resident_mb[0]),
            three_digits(samples[samples.len() - 1].resident_mb[1]),
        );
        if matches!(row.load, RowLoad::Sets(..)) {
            let [switches, flushes] = [median(|s| s.switches), median(|s| s.flushes)].map(three_digits);
            let _ =
                writeln!(out, "| {title} | - per write | | {switches} switches, {flushes} flushes ||||||||");
        }
        let threads = [0, 1, 2].map(|at| Spread::of(samples.iter().map(|s| s.threads_us[at])).median);
        // Apache has no such threads, nor has zkfast with one core.
        if threads[0] + threads[1] > 0.0 {
            let [pipeline, clients, others] = threads.map(three_digits);
            let _ = writeln!(
                out,
                "| {title} | - by thread | | pipeline {pipeline}, client cores {clients}, others {others} ||||||||"
            );
        }
    }
    let _ = writeln!(
        out,
        "| {title} | - warm-up | {} {}, {} {} |||||||||",
        names[0], warmups[0], names[1], warmups[1]
    );
    let pairs = || samples[0].iter().zip(&samples[1]);
    let ratio = |field: fn(&Sample) -> f64| Spread::of(pairs().map(|(a, b)| field(a) / field(b).max(1e-9)));
    let rate = Spread::of(pairs().map(|(a, b)| b.rate / a.rate.max(1e-9)));
    let (cpu, p99) = (ratio(|s| s.cpu_us), ratio(|s| s.p99_ms));
    let mut meets_goals = true;
    let mut results = Vec::new();
    let mut ratios =
        [("ops/s x", rate, row.goal.rate), ("p99 /", p99, row.goal.p99), ("CPU /", cpu, row.goal.cpu)];
    match row.kind {
        RowKind::Limit => results.push(format!("{:.0} % of the limit", 100.0 * rate.median)),
        RowKind::Floor => results.push(format!("{:.2} times the floor's CPU time", 1.0 / cpu.median)),
        // etcd's client takes more of the shared CPUs than loadgen, so the servers' CPU time is the fairer figure.
        RowKind::Etcd => ratios.rotate_right(1),
        RowKind::Disk | RowKind::Tmpfs => {}
    }
    for (label, spread, goal) in ratios {
        if goal > 0.0 {
            let holds = spread.median >= goal;
            meets_goals &= holds;
            results.push(format!("{label} {} >= {goal}: {}", spread.show(), verdict(holds)));
        } else {
            results.push(format!("{label} {}", spread.show()));
        }
    }
    if let RowLoad::Sets(due, _) = row.load {
        let holds = Spread::of(samples[1].iter().map(|s| s.rate)).median >= 0.95 * f64::from(due);
        meets_goals &= holds;
        results.push(format!("{} keeps up: {}", names[1], verdict(holds)));
    }
    // The first side may be overloaded, which is a result of the comparison.
    for (side, samples) in samples.iter().enumerate() {
        let unanswered: u64 = samples.iter().map(|s| s.unanswered).sum();
        if unanswered > 0 {
            let mark = if side == 1 { format!(": {}", verdict(false)) } else { String::new() };
            results.push(format!(
                "{} left {} requests unanswered{mark}",
                names[side],
                show_count(unanswered)
            ));
            meets_goals &= side == 0;
        }
    }
    let _ = writeln!(out, "| {title} | ratio | {} |||||||||", results.join(", "));
    (out, meets_goals)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_rows_lead_with_the_share_and_etcd_rows_with_cpu_time() {
        let samples = [(200.0, 9.0), (170.0, 1.0)]
            .map(|(rate, cpu_us)| vec![Sample { rate, cpu_us, ..Sample::default() }]);
        let compared =
            Compared { samples, warmups: [crate::warmup::WarmupEnd::Flat(std::time::Duration::ZERO); 2] };
        for (kind, expected) in
            [(RowKind::Limit, "| ratio | 85 % of the limit"), (RowKind::Etcd, "| ratio | CPU / 9.00")]
        {
            let (lines, _) = show_row("", &Row { kind, ..crate::rows::ROWS[0] }, ["a", "b"], &compared);
            assert!(lines.contains(expected), "{lines}");
        }
    }

    /// Danger: the medians hide a measurement in which a server stopped answering.
    #[test]
    fn unanswered_requests_are_shown_and_fail_the_second_side() {
        for (side, expected) in
            [(0, "a left 7 requests unanswered |"), (1, "b left 7 requests unanswered: **FAIL**")]
        {
            let mut samples = [(); 2].map(|()| vec![Sample::default(); 3]);
            samples[side][0].unanswered = 7;
            let compared =
                Compared { samples, warmups: [crate::warmup::WarmupEnd::Flat(std::time::Duration::ZERO); 2] };
            let row = Row { goal: crate::rows::NO_GOAL, ..crate::rows::ROWS[0] };
            let (lines, meets_goals) = show_row("", &row, ["a", "b"], &compared);
            assert!(lines.contains(expected) && meets_goals == (side == 0), "{lines}");
        }
    }

    #[test]
    fn median_is_the_middle_value() {
        assert_eq!(Spread::of([3.0, 1.0, 2.0]), Spread { median: 2.0, least: 1.0, most: 3.0 });
        assert_eq!(Spread::of([1.0, 2.0]).median, 1.5);
    }
}
