//! `loadgen find-max`: finds the highest rate at which a latency objective holds, by bisection. That rate is
//! the *knee*. A *step* is one run at one rate.

use crate::{
    measure::{
        clock::{Nanos, SECOND},
        timeline::Second,
    },
    output::report::Report,
    run::{self, Settings, Watcher},
    units::{show_count, show_nanos, three_digits},
    workload::mix::Pace,
};
use std::{
    fmt::Write,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// The latency objective: the response time at `quantile`, such as 0.99, must not exceed `limit`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Objective {
    pub(crate) quantile: f64,
    pub(crate) limit: Nanos,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Search {
    /// First rate tried, operations a second.
    pub(crate) from: f64,
    /// The highest rate that is tried.
    pub(crate) most: f64,
    /// Stop when the bounds are this close, such as 0.05 for 5%.
    pub(crate) precision: f64,
}

const STEPS_MAX: usize = 40;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The objective held, and all that was due was answered without a failure.
    Holds,
    /// The objective was missed, or a request failed.
    Misses,
    /// Like `Misses`, but the generator was busy or late, so the server may not be the cause.
    GeneratorLimits,
    /// The step was interrupted, and proves nothing.
    Interrupted,
}

impl Verdict {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Holds => "holds",
            Self::Misses => "misses",
            Self::GeneratorLimits => "misses (the generator was the limit)",
            Self::Interrupted => "interrupted",
        }
    }
}

/// One tried rate.
#[derive(Debug)]
pub struct Step {
    /// Wanted operations a second.
    pub rate: f64,
    /// Response time at the objective's quantile.
    pub(crate) at_quantile: Nanos,
    pub verdict: Verdict,
    pub report: Report,
    /// The failures that overload does not excuse, such as a violation. Each fails the whole search.
    pub(crate) faults: Vec<String>,
}

/// Runs the search, and returns its steps by rising rate. After a miss it tries no rate below `least`.
pub(crate) fn bisect(
    objective: Objective,
    search: Search,
    least: f64,
    stop: &AtomicBool,
    watcher: &mut dyn Watcher,
    mut try_rate: impl FnMut(f64, &mut dyn Watcher) -> anyhow::Result<Step>,
) -> anyhow::Result<Vec<Step>> {
    let mut steps: Vec<Step> = Vec::new();
    let (mut highest_held, mut lowest_missed): (f64, Option<f64>) = (0.0, None);
    let mut rate = search.from.min(search.most);
    let mut repeated = None;
    while steps.len() < STEPS_MAX && !stop.load(Ordering::Relaxed) {
        let step = try_rate(rate, &mut SecondsOnly(watcher))?;
        let must_repeat = step.verdict == Verdict::GeneratorLimits && repeated != Some(rate);
        watcher.step(&format!(
            "{:>12}/s  p{} {:>8}  {}",
            show_count(rate as u64),
            objective.quantile * 100.0,
            show_nanos(step.at_quantile),
            step.verdict.name()
        ));
        let verdict = step.verdict;
        steps.push(step);
        if must_repeat {
            // Another process may have taken the generator's CPU, so try this rate once more.
            repeated = Some(rate);
            continue;
        }
        match verdict {
            Verdict::Holds => highest_held = rate,
            Verdict::Misses | Verdict::GeneratorLimits => lowest_missed = Some(rate),
            Verdict::Interrupted => break,
        }
        rate = match lowest_missed {
            None if highest_held >= search.most => break,
            None => (highest_held * 2.0).min(search.most),
            Some(lowest_missed) if highest_held == 0.0 && (lowest_missed < 1.0 || lowest_missed <= least) => {
                break;
            }
            Some(lowest_missed) if highest_held == 0.0 => (lowest_missed / 4.0).max(least),
            Some(lowest_missed) if lowest_missed / highest_held <= 1.0 + search.precision => break,
            Some(lowest_missed) => f64::midpoint(highest_held, lowest_missed),
        };
    }
    steps.sort_by(|a, b| a.rate.total_cmp(&b.rate));
    Ok(steps)
}

/// The fewest samples for which the quantile differs from the maximum.
fn samples_needed(quantile: f64) -> u64 {
    (1.0 / (1.0 - quantile)).round() as u64
}

/// The duration of a step: as requested, or up to 60 s if the quantile needs more samples.
fn step_duration(asked: Nanos, quantile: f64, rate: f64) -> Nanos {
    let needed = 1.2 * samples_needed(quantile) as f64 / rate * SECOND as f64;
    asked.max((needed as Nanos).min(60 * SECOND))
}

/// The step above the knee, if only the generator has made it miss.
pub(crate) fn bounded_by_generator(steps: &[Step]) -> Option<&Step> {
    let knee = steps.iter().rposition(|step| step.verdict == Verdict::Holds)?;
    let next = steps.get(knee + 1)?;
    let mut tries = steps[knee + 1..].iter().filter(|step| step.rate == next.rate);
    tries.all(|step| step.verdict == Verdict::GeneratorLimits).then_some(next)
}

/// Runs one step of a generated load. The streams keep their proportions.
pub(crate) fn try_rate(
    settings: &Settings,
    objective: Objective,
    rate: f64,
    stop: &Arc<AtomicBool>,
    watcher: &mut dyn Watcher,
) -> anyhow::Result<Step> {
    let mut settings = settings.clone();
    if let Pace::Open { streams, .. } = &mut Arc::make_mut(&mut settings.plan).pace {
        let sum: f64 = streams.iter().map(|stream| stream.rate).sum();
        streams.iter_mut().for_each(|stream| stream.rate = stream.rate / sum * rate);
    }
    settings.phases.duration = step_duration(settings.phases.duration, objective.quantile, rate);
    let outcome = run::run(&settings, stop.clone(), watcher)?;
    Ok(judge_step(objective, rate, &outcome, Report::new(&settings, &outcome)))
}

pub(crate) fn judge_step(objective: Objective, rate: f64, outcome: &run::Outcome, report: Report) -> Step {
    let at_quantile = outcome.measured.response_at(objective.quantile);
    let mut faults = outcome.errors.clone();
    faults.extend(report.losses.server_gone.then(|| "The server was gone at the end.".to_owned()));
    let violations = report.verification.iter().flat_map(|found| found.violations.keys());
    faults.extend(violations.map(|kind| format!("--verify has found that {kind}.")));
    let verdict =
        if faults.is_empty() { verdict(&report, at_quantile, objective.limit) } else { Verdict::Misses };
    Step { rate, at_quantile, verdict, report, faults }
}

/// A step holds if every request that was due has succeeded, and the objective is met. The count is not
/// compared with rate x time, because Poisson arrivals scatter around that.
fn verdict(report: &Report, at_quantile: Nanos, limit: Nanos) -> Verdict {
    let answered = report.total.succeeded > 0 && report.total.failed == 0;
    if report.interrupted {
        Verdict::Interrupted
    } else if answered && at_quantile <= limit {
        Verdict::Holds
    } else if report.generator_was_the_limit() {
        Verdict::GeneratorLimits
    } else {
        Verdict::Misses
    }
}

/// Forwards the lines of each second, and drops the progress messages.
struct SecondsOnly<'a>(&'a mut dyn Watcher);

impl Watcher for SecondsOnly<'_> {
    fn second(&mut self, second: &Second) {
        self.0.second(second);
    }
}

/// The steps as a table, followed by the knee and any caveats.
pub(crate) fn show(steps: &[Step], objective: Objective) -> String {
    let mut out = String::new();
    let name = format!("p{}", objective.quantile * 100.0);
    let _ =
        writeln!(out, "{:>12}  {:>12}  {:>9}  {:>9}  {:>9}  ", "rate/s", "answered/s", "p50", name, "max");
    let knee = steps.iter().rposition(|step| step.verdict == Verdict::Holds);
    for (index, step) in steps.iter().enumerate() {
        let _ = writeln!(
            out,
            "{:>12}  {:>12}  {:>9}  {:>9}  {:>9}  {}{}",
            show_count(step.rate as u64),
            show_count(step.report.total.rate as u64),
            show_nanos(step.report.total.response_ns.p50),
            show_nanos(step.at_quantile),
            show_nanos(step.report.total.response_ns.max),
            step.verdict.name(),
            if Some(index) == knee { "  <- knee" } else { "" }
        );
    }
    let limit = show_nanos(objective.limit);
    let _ = match knee {
        Some(at) => {
            let kind = match bounded_by_generator(steps) {
                Some(_) => "lower bound, set by the generator, of the highest rate",
                None => "highest rate",
            };
            writeln!(out, "{kind} with {name} <= {limit}: {}/s", show_count(steps[at].rate as u64))
        }
        None => writeln!(out, "no rate was found at which {name} <= {limit} holds"),
    };
    if steps.iter().any(|step| step.verdict == Verdict::Interrupted) {
        let _ = writeln!(
            out,
            "note: the search was interrupted after {} of its rates: the knee may be higher.",
            steps.iter().filter(|step| step.verdict != Verdict::Interrupted).count()
        );
    }
    let needed = samples_needed(objective.quantile);
    let few = |step: &&Step| step.report.total.requests() < needed && step.verdict != Verdict::Interrupted;
    if let Some(step) = steps.iter().find(few) {
        let _ = writeln!(
            out,
            "note: at {}/s there were {} answers; {name} of fewer than {} is the largest of them. {}.",
            three_digits(step.rate),
            show_count(step.report.total.requests()),
            show_count(needed),
            if step.report.load.is_replay() { "Replay a longer period" } else { "Measure longer (-d)" }
        );
    }
    let above = &steps[knee.map_or(0, |at| at + 1)..];
    if let Some((step, failures)) =
        above.iter().find_map(|step| Some((step, step.report.describe_failures()?)))
    {
        let remarks = step.report.remarks.join(" ");
        let _ = writeln!(out, "note: at {}/s, {failures}. {remarks}", show_count(step.rate as u64));
    }
    for step in steps.iter().filter(|step| !step.faults.is_empty()) {
        let _ = writeln!(out, "FAILED at {}/s: {}", show_count(step.rate as u64), step.faults.join(" "));
    }
    if let Some(step) = above.iter().find(|step| step.verdict == Verdict::GeneratorLimits) {
        let _ = writeln!(
            out,
            "note: at {}/s the generator was the limit, not the server; the server may hold more. {}",
            show_count(step.rate as u64),
            step.report.remarks.join(" ")
        );
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Invocation;
    use clap::Parser;

    fn report() -> Report {
        let line = Invocation::try_parse_from(["loadgen", "--writes", "1k/s", "--poisson"]).unwrap();
        let settings = line.run.settings().unwrap();
        let mut report = Report::new(&settings, &run::Outcome::default());
        report.total.succeeded = 940;
        report
    }

    /// Danger: the server is blamed for the generator's limit, or for a Poisson stream that sent less than
    /// its mean.
    #[test]
    fn step_verdict_separates_server_and_generator_limits() {
        let (fast, limit) = (1_000_000, 5_000_000);
        assert_eq!(verdict(&report(), fast, limit), Verdict::Holds, "940 were due, and came, at 1,000/s");
        assert_eq!(verdict(&report(), 9_000_000, limit), Verdict::Misses);
        let mut failed = report();
        failed.total.failed = 1;
        assert_eq!(verdict(&failed, fast, limit), Verdict::Misses);
        for busy in [
            Report { client_utilisation: 0.9, ..report() },
            Report {
                schedule_lag_ns: crate::output::report::Latency {
                    p99: 9_000_000,
                    ..report().schedule_lag_ns
                },
                ..report()
            },
        ] {
            assert_eq!(verdict(&busy, 9_000_000, limit), Verdict::GeneratorLimits);
            assert_eq!(verdict(&busy, fast, limit), Verdict::Holds, "what holds, holds");
        }
        let cut = Report { interrupted: true, ..report() };
        assert_eq!(verdict(&cut, fast, limit), Verdict::Interrupted, "half a step proves nothing");
    }

    /// Danger: a user quotes the knee of a search that was ended, or that the generator ended.
    #[test]
    fn the_table_says_what_limits_the_answer() {
        let step =
            |rate, verdict| Step { rate, at_quantile: 1, verdict, report: report(), faults: Vec::new() };
        let objective = Objective { quantile: 0.99, limit: 5_000_000 };
        let text = show(&[step(1e3, Verdict::Holds), step(2e3, Verdict::GeneratorLimits)], objective);
        assert!(
            text.contains("1,000/s") && text.contains("at 2,000/s the generator was the limit"),
            "{text}"
        );
        let text = show(&[step(1e3, Verdict::Holds), step(2e3, Verdict::Interrupted)], objective);
        assert!(text.contains("interrupted after 1 of its rates") && text.contains("<- knee"), "{text}");
        assert!(!show(&[step(1e3, Verdict::Misses)], objective).contains("note"));
    }

    /// Danger: the generator's limit is reported as the server's.
    #[test]
    fn a_generator_that_ends_the_search_makes_a_lower_bound() {
        let step =
            |rate, verdict| Step { rate, at_quantile: 1, verdict, report: report(), faults: Vec::new() };
        let objective = Objective { quantile: 0.99, limit: 5_000_000 };
        let (holds, limits) = (Verdict::Holds, Verdict::GeneratorLimits);
        let twice = [step(1e3, holds), step(2e3, limits), step(2e3, limits), step(4e3, Verdict::Misses)];
        assert!(bounded_by_generator(&twice).is_some());
        assert!(show(&twice, objective).contains("lower bound, set by the generator"));
        let once = [step(1e3, holds), step(2e3, limits), step(2e3, Verdict::Misses)];
        assert!(bounded_by_generator(&once).is_none());
        assert!(bounded_by_generator(&[step(2e3, limits), step(2e3, holds)]).is_none());
    }

    /// Danger: a lost write, or a verification that could not be done, only lowers the rate that is found.
    #[test]
    fn violation_or_missing_server_fails_the_search() {
        let objective = Objective { quantile: 0.99, limit: 5_000_000 };
        let mut violated = report();
        violated.verification.get_or_insert_default().add_violation("a set is lost", String::new);
        let mut gone = report();
        gone.losses.server_gone = true;
        let unread = run::Outcome { errors: vec!["Cannot read back.".to_owned()], ..run::Outcome::default() };
        let plain = run::Outcome::default();
        assert_eq!(judge_step(objective, 1e3, &plain, report()).verdict, Verdict::Holds);
        for (outcome, report, words) in [
            (&plain, violated, "a set is lost"),
            (&plain, gone, "was gone"),
            (&unread, report(), "read back"),
        ] {
            let step = judge_step(objective, 1e3, outcome, report);
            assert_eq!(step.verdict, Verdict::Misses);
            let text = show(&[step], objective);
            assert!(text.contains("FAILED at 1,000/s") && text.contains(words), "{text}");
        }
    }

    /// Danger: a p99 of ten answers.
    #[test]
    fn quantile_with_too_few_samples_is_flagged() {
        assert_eq!(step_duration(2 * SECOND, 0.99, 1e3), 2 * SECOND);
        assert_eq!(step_duration(2 * SECOND, 0.99, 10.0), 12 * SECOND);
        assert_eq!(step_duration(2 * SECOND, 0.999, 0.1), 60 * SECOND);
        let mut few = report();
        few.total.succeeded = 99;
        let step =
            Step { rate: 1.5, at_quantile: 1, verdict: Verdict::Holds, report: few, faults: Vec::new() };
        let text = show(&[step], Objective { quantile: 0.99, limit: 5_000_000 });
        assert!(text.contains("at 1.50/s there were 99 answers"), "{text}");
    }
}
