//! `loadgen compare`: by how much two sets of runs differ, and whether that is more than noise. A *budget* is
//! a limit from `--fail-if`, on a measurement or on its change.
//!
//! With at least four runs on both sides, each run is a sample. With fewer, each block of 5 s is a sample.
//! Blocks of one run are not independent, and miss the variation between runs. So the output warns of them,
//! and budgets on changes use them only with `--by-blocks`. The test is the two-sided Mann-Whitney U test,
//! which assumes no distribution of latencies. Holm's method corrects the p-values for testing several
//! metrics. Counts of failures are not tested: any increase in the worst run counts.

use crate::{
    output::report::{Latency, Report, SCHEMA},
    units::{duration, rate, show_count, show_nanos, three_digits},
};
use anyhow::{Context, bail, ensure};
use std::{
    collections::{BTreeSet, HashSet},
    fmt::Write,
    path::{Path, PathBuf},
};

mod allowance;
mod ranks;

pub use allowance::why_failed;
pub(crate) use ranks::mann_whitney;

/// A difference with a lower p-value is significant.
pub(crate) const SIGNIFICANT: f64 = 0.05;
/// With this many runs on each side, the runs are the samples. With three, no difference can be significant.
const RUNS_ENOUGH: usize = 4;
/// The length of a sample if there are too few runs. Single seconds would be correlated with their
/// neighbours.
const BLOCK_SECONDS: u64 = 5;

/// A measurement that is compared. The percentiles and `Max` are of the response time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Metric {
    /// Successes a second.
    Rate,
    P50,
    P99,
    P999,
    Max,
    /// CPU time of the server per operation.
    Cpu,
    Errors,
    /// Established connections that were lost.
    Reconnects,
}

impl Metric {
    pub const ALL: [Self; 8] =
        [Self::Rate, Self::P50, Self::P99, Self::P999, Self::Max, Self::Cpu, Self::Errors, Self::Reconnects];

    /// The name in tables and budgets.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rate => "ops/s",
            Self::P50 => "p50",
            Self::P99 => "p99",
            Self::P999 => "p99.9",
            Self::Max => "max",
            Self::Cpu => "cpu",
            Self::Errors => "errors",
            Self::Reconnects => "reconnects",
        }
    }

    /// Whether the metric counts failures. Such a metric is not tested for significance.
    fn counts_failures(self) -> bool {
        matches!(self, Self::Errors | Self::Reconnects)
    }

    fn value_in(self, report: &Report) -> Option<f64> {
        match self {
            Self::Rate => Some(report.total.rate),
            Self::Cpu => report.server_cpu_ns_per_operation,
            Self::Errors => Some(report.total.failed as f64),
            Self::Reconnects => Some(report.losses.lost as f64),
            _ => self.latency_in(&report.total.response_ns),
        }
    }

    /// `None` if the metric is not a latency.
    fn latency_in(self, latency: &Latency) -> Option<f64> {
        match self {
            Self::P50 => Some(latency.p50 as f64),
            Self::P99 => Some(latency.p99 as f64),
            Self::P999 => Some(latency.p999 as f64),
            Self::Max => Some(latency.max as f64),
            Self::Rate | Self::Cpu | Self::Errors | Self::Reconnects => None,
        }
    }

    /// Whether an outage would have pushed this latency above `limit`, had the load kept sending. A closed
    /// loop sends nothing without a server, so its latencies omit the outage. Those of an open loop include
    /// it.
    fn hides_outage(self, report: &Report, limit: f64) -> bool {
        let tail = match self {
            Self::P50 => 0.5,
            Self::P99 => 0.01,
            Self::P999 => 0.001,
            Self::Max => 0.0,
            Self::Rate | Self::Cpu | Self::Errors | Self::Reconnects => return false,
        };
        let outage = report.losses.without_server_seconds;
        report.load.loop_kind == "closed" && outage > tail * report.seconds && outage * 1e9 > limit
    }

    /// The mean of each block of measured seconds. An incomplete last block is left out, and so are the
    /// latencies of a second in which no request ended.
    fn blocks(self, report: &Report) -> Vec<f64> {
        let (mut blocks, mut width, mut sum) = (Vec::new(), 0, 0.0);
        for second in report.whole_seconds() {
            let value = match self {
                Self::Rate => Some(second.succeeded as f64 / second.width as f64),
                Self::Errors => Some(second.failed as f64 / second.width as f64),
                _ => self.latency_in(&second.response_ns).filter(|_| second.has_requests()),
            };
            let Some(value) = value else { continue };
            width += second.width;
            sum += value * second.width as f64;
            if width >= BLOCK_SECONDS {
                blocks.push(sum / width as f64);
                (width, sum) = (0, 0.0);
            }
        }
        blocks
    }

    fn show(self, value: f64) -> String {
        match self {
            Self::Rate | Self::Errors | Self::Reconnects => show_count(value as u64),
            _ => show_nanos(value as u64),
        }
    }
}

/// What the limit of a [`Budget`] applies to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Basis {
    /// The measurement itself, as in `p99>5ms`.
    Absolute,
    /// The change between two sets of runs, as in `p99>+10%`.
    Change,
    /// The share of a run's requests, as in `errors>1%`.
    Share,
}

/// A limit on a change, such as `p99>+10%`, or on a measurement, such as `p99>5ms`.
#[derive(Clone, PartialEq, Debug)]
pub struct Budget {
    metric: Metric,
    is_upper_limit: bool,
    /// Relative (0.1 for 10%) or, without a percent sign, absolute: nanoseconds, operations a second, a count.
    limit: f64,
    basis: Basis,
    text: String,
}

impl Budget {
    fn limits_change(&self) -> bool {
        self.basis == Basis::Change
    }

    /// Whether `value`, a measurement of the run `report`, is beyond the limit.
    fn is_exceeded_in(&self, report: &Report, value: f64) -> bool {
        let whole = if self.basis == Basis::Share { report.total.requests().max(1) } else { 1 };
        self.is_exceeded_by(value / whole as f64)
    }

    fn is_exceeded_by(&self, value: f64) -> bool {
        if self.is_upper_limit { value > self.limit } else { value < self.limit }
    }
}

/// Reads `p99>+10%`, `ops/s<-5%`, `p99>5ms`, `errors>0` or `errors>1%`.
pub fn budget(text: &str) -> Result<Budget, String> {
    let wrong = || {
        let names = Metric::ALL.map(Metric::name).join(", ");
        format!(
            "`{text}` is not a budget; write what fails: a change such as p99>+10% or ops/s<-5%, or a limit such as p99>5ms, ops/s<40k, errors>10 or errors>1% (of {names})"
        )
    };
    let at = text.find(['<', '>']).ok_or_else(wrong)?;
    let metric =
        Metric::ALL.into_iter().find(|metric| metric.name() == text[..at].trim()).ok_or_else(wrong)?;
    let number = text[at + 1..].trim();
    let relative = number.ends_with('%');
    let plain = number.trim_end_matches('%').trim_start_matches('+').parse::<f64>();
    let has_unit = relative || matches!(metric, Metric::Rate | Metric::Errors | Metric::Reconnects);
    let limit = match (plain, metric) {
        (Ok(limit), _) if limit.is_finite() && has_unit => limit,
        (Ok(_), _) if !has_unit => {
            let sign = &text[at..=at];
            return Err(format!(
                "`{text}` needs a unit: write a time such as {0}{sign}5ms, or a change such as {0}{sign}+10%",
                metric.name()
            ));
        }
        (_, Metric::Rate) => rate(number).map_err(|_| wrong())?,
        (_, Metric::Errors | Metric::Reconnects) => return Err(wrong()),
        (_, _) => duration(number).map_err(|_| wrong())?.as_nanos() as f64,
    };
    let basis = match metric {
        _ if !relative => Basis::Absolute,
        Metric::Errors if !number.starts_with(['+', '-']) => Basis::Share,
        _ => Basis::Change,
    };
    Ok(Budget {
        metric,
        is_upper_limit: text.as_bytes()[at] == b'>',
        limit: if relative { limit / 100.0 } else { limit },
        basis,
        text: text.to_owned(),
    })
}

/// One compared metric.
#[derive(Clone, Debug)]
pub struct Comparison {
    pub(crate) metric: Metric,
    /// The median of the first set. For a count of failures it is the highest, which a median would hide.
    pub before: f64,
    /// The same of the second set.
    pub after: f64,
    /// Samples on each side: runs, or blocks of seconds where the runs are too few.
    pub samples: (usize, usize),
    /// The p-value. `None` with too few samples, or if the metric is not tested.
    pub(crate) p: Option<f64>,
}

impl Comparison {
    pub(crate) fn relative_change(&self) -> f64 {
        if self.before == 0.0 {
            if self.after == 0.0 { 0.0 } else { f64::INFINITY }
        } else {
            self.after / self.before - 1.0
        }
    }

    /// Whether there are enough samples for any difference to be significant, if `family` metrics are tested.
    fn can_be_significant(&self, family: usize) -> bool {
        least_p(self.samples.0, self.samples.1) * (family as f64) < SIGNIFICANT
    }
}

/// The probabilities of `lines` corrected by Holm's method: the least is multiplied by the number of tested metrics, the
/// next by one less, and so on, each at least as large as the one before.
pub(crate) fn holm(lines: &[&Comparison]) -> Vec<Option<f64>> {
    let mut order: Vec<(usize, f64)> =
        lines.iter().enumerate().filter_map(|(at, line)| Some((at, line.p?))).collect();
    order.sort_by(|a, b| a.1.total_cmp(&b.1));
    let (count, mut least) = (order.len(), 0.0_f64);
    let mut corrected = vec![None; lines.len()];
    for (rank, (at, p)) in order.into_iter().enumerate() {
        least = least.max((p * (count - rank) as f64).min(1.0));
        corrected[at] = Some(least);
    }
    corrected
}

/// The lowest p-value for samples of these sizes. It occurs when the two sides do not overlap.
fn least_p(n: usize, m: usize) -> f64 {
    if n < 3 || m < 3 {
        return 1.0;
    }
    // 2 / binomial(n + m, n)
    (1..=n).fold(2.0, |p, i| p * i as f64 / (m + i) as f64).min(1.0)
}

/// The fewest runs on each side with which a difference can be significant, if `family` metrics are tested.
fn runs_needed(family: usize) -> usize {
    (RUNS_ENOUGH..).find(|runs| least_p(*runs, *runs) * (family as f64) < SIGNIFICANT).unwrap_or(RUNS_ENOUGH)
}

/// Reads the runs of a comma-separated list of files.
fn read(files: &str) -> anyhow::Result<Vec<(PathBuf, Report)>> {
    files
        .split(',')
        .map(|file| {
            ensure!(
                !file.trim().is_empty(),
                "`{files}` names no file between two commas or at an end; write a1.json,a2.json"
            );
            let path = Path::new(file.trim());
            let report = read_one(path)?;
            Ok((path.canonicalize().unwrap_or_else(|_| path.to_owned()), report))
        })
        .collect()
}

/// Reads both sets of runs, each a comma-separated list of files. Fails if a file is not a report of this
/// schema, or is named twice, which would count one run as two samples.
pub(crate) fn read_both(before: &str, after: &str) -> anyhow::Result<(Vec<Report>, Vec<Report>)> {
    let (before, after) = (read(before)?, read(after)?);
    let mut seen = HashSet::new();
    for (path, _) in before.iter().chain(&after) {
        ensure!(seen.insert(path), "{} is named twice; each run counts once", path.display());
    }
    let reports = |set: Vec<(PathBuf, Report)>| set.into_iter().map(|(_, report)| report).collect();
    Ok((reports(before), reports(after)))
}

fn read_one(file: &Path) -> anyhow::Result<Report> {
    let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let value: serde_json::Value =
        serde_json::from_str(&text).with_context(|| format!("{} is not JSON", file.display()))?;
    let schema = value.get("schema").and_then(serde_json::Value::as_str).unwrap_or("none");
    if schema != SCHEMA {
        bail!(
            "{} has the schema `{schema}`; this version reads `{SCHEMA}`, written with --json",
            file.display()
        );
    }
    serde_json::from_value(value).with_context(|| format!("{} does not fit `{SCHEMA}`", file.display()))
}

/// Compares two sets of runs.
pub fn compare(before: &[Report], after: &[Report]) -> anyhow::Result<Vec<Comparison>> {
    ensure!(!before.is_empty() && !after.is_empty(), "there is nothing to compare");
    let runs_are_samples = before.len().min(after.len()) >= RUNS_ENOUGH;
    let compare_metric = |metric: Metric| {
        let values = |set: &[Report]| Vec::from_iter(set.iter().filter_map(|report| metric.value_in(report)));
        let blocks = |set: &[Report]| Vec::from_iter(set.iter().flat_map(|report| metric.blocks(report)));
        let [first, second] =
            [before, after].map(|set| if runs_are_samples { values(set) } else { blocks(set) });
        let summary = |set| match metric.counts_failures() {
            true => values(set).into_iter().reduce(f64::max),
            false => median(values(set)),
        };
        Some(Comparison {
            metric,
            before: summary(before)?,
            after: summary(after)?,
            samples: (first.len(), second.len()),
            p: if metric.counts_failures() { None } else { mann_whitney(&first, &second) },
        })
    };
    Ok(Metric::ALL.into_iter().filter_map(compare_metric).collect())
}

/// The settings in which the runs of both sets differ from each other.
pub(crate) fn load_differences(before: &[Report], after: &[Report]) -> Vec<String> {
    type Aspect = (&'static str, fn(&Report) -> String);
    let aspects: [Aspect; 14] = [
        ("security", |run| format!("{:?}", run.load.security)),
        ("loop", |run| run.load.loop_kind.clone()),
        ("mix", |run| format!("{:?}", run.load.mixes)),
        ("Poisson arrivals", |run| run.load.poisson.to_string()),
        ("connections", |run| run.load.connections.to_string()),
        ("in flight", |run| run.load.in_flight.to_string()),
        ("value bytes", |run| format!("{:?}", run.load.value_bytes)),
        ("znodes", |run| run.load.znodes.to_string()),
        ("keys", |run| run.load.keys.clone()),
        ("depth", |run| run.load.depth.to_string()),
        ("seconds of warm-up", |run| three_digits(run.load.warmup_seconds)),
        // The duration of a replay is a result.
        ("measured seconds", |run| {
            if run.load.is_replay() { "a whole replay".to_owned() } else { three_digits(run.seconds) }
        }),
        ("verification", |run| run.verification.is_some().to_string()),
        ("being interrupted", |run| run.interrupted.to_string()),
    ];
    let mut differences = Vec::new();
    for (name, value_of) in aspects {
        let seen: BTreeSet<String> = before.iter().chain(after).map(value_of).collect();
        if seen.len() > 1 {
            differences.push(format!("{name}: {}", seen.into_iter().collect::<Vec<_>>().join(" and ")));
        }
    }
    differences
}

pub(crate) fn table(lines: &[Comparison], runs: (usize, usize)) -> String {
    let mut out = String::new();
    let all: Vec<&Comparison> = lines.iter().collect();
    let corrected = holm(&all);
    let runs_are_samples = runs.0.min(runs.1) >= RUNS_ENOUGH;
    let tested = lines.iter().filter(|line| !line.metric.counts_failures()).count();
    let _ =
        writeln!(out, "{:<8}{:>14}{:>14}{:>10}  {:<8}{:<8}", "", "before", "after", "change", "p", "p Holm");
    for (line, corrected) in lines.iter().zip(&corrected) {
        let change = line.relative_change();
        let probability = |p: Option<f64>| p.map_or("-".to_owned(), three_digits);
        let _ = writeln!(
            out,
            "{:<8}{:>14}{:>14}{:>10}  {:<8}{:<8}{}",
            line.metric.name(),
            line.metric.show(line.before),
            line.metric.show(line.after),
            if change.is_finite() { format!("{:+.1}%", change * 100.0) } else { "new".to_owned() },
            probability(line.p),
            probability(*corrected),
            match corrected {
                Some(p) if *p < SIGNIFICANT && runs_are_samples => "significant",
                Some(p) if *p < SIGNIFICANT => "differs within these runs",
                _ => "",
            }
        );
    }
    if corrected.iter().flatten().count() > 1 {
        let _ = writeln!(
            out,
            "note: {tested} metrics were tested; \"p Holm\" is corrected for that, and below {SIGNIFICANT} significant."
        );
    }
    if !runs_are_samples {
        let _ = writeln!(
            out,
            "note: {} and {} runs: blocks of {BLOCK_SECONDS} s of the runs were taken as samples. They are not independent, \
             and what differs from run to run is not in them: two runs of one server may differ as much. Compare {} runs on \
             each side.",
            runs.0,
            runs.1,
            runs_needed(tested.max(1))
        );
    }
    for line in lines.iter().filter(|line| !line.metric.counts_failures()) {
        if !line.can_be_significant(tested.max(1)) {
            let _ = writeln!(
                out,
                "note: with {} and {} samples no difference of {}, however large, can be significant among {} metrics; \
                 compare {} runs with as many.",
                line.samples.0,
                line.samples.1,
                line.metric.name(),
                tested.max(1),
                runs_needed(tested.max(1))
            );
        }
    }
    out
}

/// The metrics that have a budget on their change. They are the family of tests that Holm's method corrects.
fn family<'a>(lines: &'a [Comparison], budgets: &[Budget]) -> Vec<&'a Comparison> {
    let limited = |line: &&Comparison| {
        budgets.iter().any(|budget| budget.limits_change() && budget.metric == line.metric)
    };
    lines.iter().filter(|line| !line.metric.counts_failures()).filter(limited).collect()
}

/// Fails if a budget on a change would be checked with blocks of seconds, unless `blocks_are_enough`. Blocks
/// show differences even between two runs of one server.
pub(crate) fn ensure_enough_runs(
    runs: (usize, usize),
    budgets: &[Budget],
    blocks_are_enough: bool,
) -> anyhow::Result<()> {
    let change = budgets.iter().find(|budget| budget.limits_change() && !budget.metric.counts_failures());
    if let Some(budget) = change {
        ensure!(
            blocks_are_enough || runs.0.min(runs.1) >= RUNS_ENOUGH,
            "`{}` cannot be judged by {} and {} runs: runs of one server differ from each other. Give at least {RUNS_ENOUGH} on \
             each side (a1.json,a2.json,...), or --by-blocks to judge by blocks of {BLOCK_SECONDS} s all the same",
            budget.text,
            runs.0,
            runs.1
        );
    }
    Ok(())
}

/// Fails if there are too few samples for any difference to be significant, because a budget could then never
/// fail.
pub(crate) fn ensure_enough_samples(lines: &[Comparison], budgets: &[Budget]) -> anyhow::Result<()> {
    let family = family(lines, budgets);
    for line in &family {
        let (n, m) = line.samples;
        ensure!(
            line.can_be_significant(family.len()),
            "a change of {} cannot be told from noise with {n} and {m} samples and {} budget(s) of changes; give at \
             least {runs} runs on each side (a1.json,a2.json,...){}",
            line.metric.name(),
            family.len(),
            if line.metric == Metric::Cpu { "" } else { ", or longer ones with --by-blocks" },
            runs = runs_needed(family.len()),
        );
    }
    Ok(())
}

/// Checks before a single run that it can evaluate these budgets. Fails if one compares two runs, or needs a
/// measurement that the run will lack.
pub(crate) fn ensure_budgets_fit_one_run(budgets: &[Budget], server_is_named: bool) -> anyhow::Result<()> {
    for budget in budgets {
        ensure!(
            !budget.limits_change(),
            "`{}` compares two runs; write a limit such as p99>5ms, or use loadgen compare",
            budget.text
        );
        ensure!(
            budget.metric != Metric::Cpu || server_is_named,
            "`{}` needs the server's CPU time; name its process with --pid",
            budget.text
        );
    }
    Ok(())
}

/// The budgets with absolute limits that a single run exceeds.
pub fn exceeded_by_run(report: &Report, budgets: &[Budget]) -> anyhow::Result<Vec<String>> {
    let mut failed = Vec::new();
    for budget in budgets {
        ensure!(!budget.limits_change(), "`{}` compares two runs; use loadgen compare", budget.text);
        let value = budget.metric.value_in(report).with_context(|| {
            format!("`{}`: this run has no such measurement; the server's CPU time needs --pid", budget.text)
        })?;
        if report.total.succeeded == 0 && !budget.metric.counts_failures() {
            failed.push(format!("{}: nothing was answered", budget.text));
        } else if budget.metric.hides_outage(report, budget.limit) && budget.is_upper_limit {
            let outage = report.losses.without_server_seconds;
            failed.push(format!("{}: there was no server for {outage:.1} s", budget.text));
        } else if budget.is_exceeded_in(report, value) {
            failed.push(format!("{}: it is {}", budget.text, budget.metric.show(value)));
        }
    }
    Ok(failed)
}

/// Describes the runs that have failed as a whole. No budget may pass with them, because a run without
/// replies has good latencies.
pub fn failed_runs(before: &[Report], after: &[Report], budgets: &[Budget]) -> Vec<String> {
    let describe = |name: &str, set: &[Report]| {
        let why = |report: &Report| match why_failed(report, budgets) {
            None if report.total.succeeded == 0 => Some("nothing was answered".to_owned()),
            why => why,
        };
        let each = set.iter().enumerate();
        each.filter_map(|(at, report)| Some(format!("run {} {name}: {}", at + 1, why(report)?)))
            .collect::<Vec<String>>()
    };
    [describe("before", before), describe("after", after)].concat()
}

/// The budgets that are exceeded. A change must also be significant after Holm's correction, unless it has no
/// p-value. Absolute limits and counts of failures need no significance.
pub(crate) fn exceeded(lines: &[Comparison], budgets: &[Budget]) -> Vec<String> {
    let family = family(lines, budgets);
    let corrected = holm(&family);
    let mut failed = Vec::new();
    // `failed_runs` checks a share in each run.
    for budget in budgets.iter().filter(|budget| budget.basis != Basis::Share) {
        let Some(line) = lines.iter().find(|line| line.metric == budget.metric) else {
            failed.push(format!("{}: the runs do not have this measurement", budget.text));
            continue;
        };
        let value = if budget.limits_change() { line.relative_change() } else { line.after };
        let p = family
            .iter()
            .zip(&corrected)
            .find(|(other, _)| budget.limits_change() && other.metric == line.metric)
            .and_then(|(_, p)| *p);
        if budget.is_exceeded_by(value) && p.is_none_or(|p| p < SIGNIFICANT) {
            failed.push(format!(
                "{}: {} to {}{}",
                budget.text,
                line.metric.show(line.before),
                line.metric.show(line.after),
                p.map_or(String::new(), |p| format!(" (p {})", three_digits(p)))
            ));
        }
    }
    failed
}

/// The middle value, or the mean of the two middle values. `None` if there are none.
pub fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let upper = *values.get(values.len() / 2)?;
    Some(if values.len() % 2 == 1 { upper } else { f64::midpoint(values[values.len() / 2 - 1], upper) })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checked against scipy.stats.mannwhitneyu (exact without ties, asymptotic with continuity otherwise).
    #[test]
    fn mann_whitney_test_matches_scipy() {
        let near = |got: Option<f64>, expected: f64| {
            let got = got.unwrap();
            assert!((got - expected).abs() < 1e-4, "{got} where {expected} is due");
        };
        near(mann_whitney(&[1.0, 2.0, 3.0], &[4.0, 5.0, 6.0]), 0.1);
        near(mann_whitney(&[1.0, 2.0, 3.0, 4.0, 5.0], &[6.0, 7.0, 8.0, 9.0, 10.0]), 2.0 / 252.0);
        near(mann_whitney(&[1.0, 3.0, 5.0, 7.0], &[2.0, 4.0, 6.0, 8.0]), 0.685_714);
        near(mann_whitney(&[1.0, 1.0, 2.0], &[1.0, 1.0, 2.0]), 1.0);
        assert_eq!(mann_whitney(&[1.0, 2.0], &[3.0, 4.0]), None, "two samples prove nothing");
    }

    /// A budget that no difference can exceed guards nothing.
    #[test]
    fn required_run_count_allows_significance() {
        let apart = |runs: usize| {
            let before: Vec<f64> = (0..runs).map(|run| run as f64).collect();
            let after: Vec<f64> = before.iter().map(|value| value + 100.0).collect();
            mann_whitney(&before, &after).unwrap()
        };
        assert!(apart(RUNS_ENOUGH) < SIGNIFICANT);
        assert!(apart(RUNS_ENOUGH - 1) > SIGNIFICANT);
    }

    /// Holm (1979), checked against statsmodels' multipletests(method="holm").
    #[test]
    fn several_metrics_are_corrected_for() {
        let line = |p| Comparison { metric: Metric::P99, before: 1.0, after: 2.0, samples: (9, 9), p };
        let lines = [Some(0.01), Some(0.04), None, Some(0.03)].map(line);
        let corrected = holm(&lines.iter().collect::<Vec<_>>());
        let expected = [Some(0.03), Some(0.06), None, Some(0.06)];
        for (got, expected) in corrected.iter().zip(expected) {
            assert!((got.unwrap_or(9.0) - expected.unwrap_or(9.0)).abs() < 1e-12, "{corrected:?}");
        }
        // One of two budgets alone would fail; together with the other it is within chance.
        let two = [
            Comparison { metric: Metric::P50, ..line(Some(0.03)) },
            Comparison { metric: Metric::P99, ..line(Some(0.6)) },
        ];
        let budgets = ["p50>+10%", "p99>+10%"].map(|text| budget(text).unwrap());
        assert_eq!(exceeded(&two, &budgets[..1]).len(), 1);
        assert_eq!(exceeded(&two, &budgets).len(), 0);
    }

    /// A check that cannot fail must say so instead of passing.
    #[test]
    fn a_budget_that_nothing_can_exceed_is_refused() {
        let line = |metric, n| Comparison { metric, before: 1.0, after: 9.0, samples: (n, n), p: None };
        let budgets = ["p50>+10%", "p99>+10%", "errors>+0%"].map(|text| budget(text).unwrap());
        let lines = |n| [line(Metric::P50, n), line(Metric::P99, n), line(Metric::Errors, n)];
        let words = ensure_enough_samples(&lines(3), &budgets[..1]).unwrap_err().to_string();
        assert!(words.contains("3 and 3 samples") && words.contains("at least 4 runs"), "{words}");
        assert!(ensure_enough_samples(&lines(4), &budgets[..1]).is_ok());
        let words = ensure_enough_samples(&lines(4), &budgets[..2]).unwrap_err().to_string();
        assert!(words.contains("at least 5 runs"), "two metrics need more: {words}");
        assert!(ensure_enough_samples(&lines(1), &budgets[2..]).is_ok(), "failures need no test");
        assert!((least_p(4, 4) - 2.0 / 70.0).abs() < 1e-12 && (least_p(3, 3) - 0.1).abs() < 1e-12);
        assert!(table(&lines(3), (3, 3)).contains("can be significant"), "{}", table(&lines(3), (3, 3)));
    }

    fn report() -> Report {
        use clap::Parser;
        let line = crate::args::Invocation::try_parse_from(["loadgen", "--writes", "1k/s", "--seed", "1"]);
        Report::new(&line.unwrap().run.settings().unwrap(), &crate::run::Outcome::default())
    }

    /// Danger: the README's example has too few runs to find any difference.
    #[test]
    fn the_example_of_the_readme_has_runs_enough_for_all_metrics() {
        let readme = include_str!("../../README.md");
        let line = readme.split("loadgen compare ").nth(1).unwrap();
        let needed = runs_needed(Metric::ALL.len() - 2);
        assert_eq!(needed, 5);
        for side in line.split(' ').take(2) {
            assert!(side.split(',').count() >= needed, "{side}: {needed} are needed");
        }
        assert!(least_p(needed, needed) * 6.0 < SIGNIFICANT && least_p(4, 4) * 6.0 > SIGNIFICANT);
    }

    #[test]
    fn seconds_are_no_samples_but_their_blocks_are() {
        let mut one = report();
        one.seconds = 12.0;
        let second = crate::output::report::SecondResult {
            second: 0,
            width: 1,
            warmup: false,
            succeeded: 0,
            failed: 0,
            in_flight: 0,
            response_ns: one.schedule_lag_ns.clone(),
        };
        one.timeline = (0..12)
            .map(|at| crate::output::report::SecondResult { second: at, succeeded: at, ..second.clone() })
            .collect();
        assert_eq!(Metric::Rate.blocks(&one), [2.0, 7.0]);
        let budgets = [budget("p99>+10%").unwrap()];
        let words = ensure_enough_runs((1, 1), &budgets, false).unwrap_err().to_string();
        assert!(words.contains("--by-blocks") && words.contains("1 and 1 runs"), "{words}");
        assert!(
            ensure_enough_runs((1, 1), &budgets, true).is_ok()
                && ensure_enough_runs((4, 4), &budgets, false).is_ok()
        );
        assert!(ensure_enough_runs((1, 1), &[budget("errors>+0%").unwrap()], false).is_ok());
        let lines = compare(&[one.clone()], &[one]).unwrap();
        assert!(table(&lines, (1, 1)).contains("not independent"), "{}", table(&lines, (1, 1)));
    }

    /// Danger: one of the runs had another load.
    #[test]
    fn every_run_of_both_sides_must_be_alike() {
        let like = || vec![report(), report()];
        assert_eq!(load_differences(&like(), &like()), Vec::<String>::new());
        let changes: [fn(&mut Report); 5] = [
            |run| run.load.depth = 3,
            |run| run.load.poisson = true,
            |run| run.seconds = 99.0,
            |run| {
                run.verification =
                    Some(crate::workload::verify::Findings { checks: 1, violations: Default::default() })
            },
            |run| run.interrupted = true,
        ];
        for change in changes {
            let mut set = like();
            change(&mut set[1]);
            assert_eq!(load_differences(&set, &like()).len(), 1);
            assert_eq!(load_differences(&like(), &set).len(), 1);
        }
    }

    #[test]
    fn a_list_of_files_names_each_once_and_none_that_is_empty() {
        let words = read_both("a.json,,b.json", "c.json").unwrap_err().to_string();
        assert!(words.contains("a.json") && !words.contains("names no"), "the first is read first: {words}");
        assert!(read_both("", "c.json").unwrap_err().to_string().contains("names no file"));
        let file = std::env::temp_dir().join(format!("loadgen-compare-{}.json", std::process::id()));
        std::fs::write(&file, serde_json::to_string(&report()).unwrap()).unwrap();
        let name = file.to_str().unwrap();
        let words = read_both(name, name).unwrap_err().to_string();
        std::fs::remove_file(&file).unwrap();
        assert!(words.contains("is named twice"), "{words}");
    }

    /// Danger: the median hides the failures of a minority of the runs.
    #[test]
    fn failures_of_the_worst_run_are_compared() {
        let mut after = vec![report(); 5];
        after[3].total.failed = 1;
        let lines = compare(&vec![report(); 5], &after).unwrap();
        assert_eq!(exceeded(&lines, &[budget("errors>+0%").unwrap()]), ["errors>+0%: 0 to 1"]);
    }

    /// Danger: many more failures count as noise, because there are few runs.
    #[test]
    fn failures_need_no_significance() {
        let errors = |p| Comparison { metric: Metric::Errors, before: 0.0, after: 3.0, samples: (3, 3), p };
        assert_eq!(exceeded(&[errors(Some(1.0))], &[budget("errors>+0%").unwrap()]).len(), 1);
        assert_eq!(exceeded(&[errors(None)], &[budget("errors>0").unwrap()]).len(), 1);
    }

    #[test]
    fn budgets_read_as_written_and_fail_only_beyond_noise() {
        let line = |p| Comparison { metric: Metric::P99, before: 100.0, after: 120.0, samples: (9, 9), p };
        let ten = budget("p99>+10%").unwrap();
        assert_eq!(exceeded(&[line(Some(0.01))], std::slice::from_ref(&ten)).len(), 1);
        assert_eq!(exceeded(&[line(Some(0.5))], std::slice::from_ref(&ten)).len(), 0, "within noise");
        assert_eq!(exceeded(&[line(None)], &[ten]).len(), 1, "no proof of innocence");
        assert_eq!(exceeded(&[line(Some(0.01))], &[budget("p99>+30%").unwrap()]).len(), 0);
        assert_eq!(exceeded(&[], &[budget("ops/s<-5%").unwrap()]).len(), 1);
        assert!(budget("p98>+10%").unwrap_err().contains("p99.9"));
        assert!(budget("p99").is_err());
        for (text, limit) in [("p99>5ms", 5e6), ("max>2s", 2e9), ("p50>700us", 7e5), ("ops/s<40k", 4e4)] {
            assert_eq!(
                budget(text).map(|budget| (budget.limit, budget.limits_change())),
                Ok((limit, false)),
                "{text}"
            );
        }
        assert!(budget("p99>5").unwrap_err().contains("needs a unit"));
        for wrong in ["p99>fast", "p99>5", "cpu<0", "errors>5ms", "ops/s<5ms", "p99>nan"] {
            assert!(budget(wrong).is_err(), "{wrong}");
        }
        assert!(ensure_budgets_fit_one_run(&[budget("p99>5ms").unwrap()], false).is_ok());
        assert!(ensure_budgets_fit_one_run(&[budget("p99>+10%").unwrap()], true).is_err());
        assert!(ensure_budgets_fit_one_run(&[budget("cpu>9us").unwrap()], false).is_err());
    }
}
