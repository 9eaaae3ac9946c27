//! Prints failures as they happen, and at the end the slowest tests and everything that did not run.

use crate::{
    Options,
    execution::{Outcome, TestResult},
};
use std::{
    cmp::Reverse,
    collections::BTreeSet,
    time::{Duration, Instant},
};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(20);
const SLOWEST_SHOWN: usize = 10;

pub struct Summary<'a> {
    options: &'a Options,
    total: usize,
    results: Vec<TestResult>,
    last_progress: Instant,
}

impl<'a> Summary<'a> {
    pub fn new(total: usize, options: &'a Options) -> Self {
        println!("running {total} tests, {} at a time", options.jobs);
        Self { options, total, results: Vec::new(), last_progress: Instant::now() }
    }

    pub fn add(&mut self, mut result: TestResult) {
        let output = std::mem::take(&mut result.output);
        if is_failure(&result) || self.options.show_output {
            println!("\n---- {} ({:.1?})\n{output}", headline(&result), result.elapsed);
        }
        self.results.push(result);
        if self.last_progress.elapsed() >= PROGRESS_INTERVAL {
            self.last_progress = Instant::now();
            println!("{} of {} tests have finished", self.results.len(), self.total);
        }
    }

    /// Returns whether the run has passed.
    pub fn finish(mut self) -> anyhow::Result<bool> {
        self.results.sort_by_key(|result| Reverse(result.elapsed));
        let line = |TestResult { elapsed, cpu, name, .. }: &TestResult| {
            format!("{:7.1} {:7.1}  {name}\n", elapsed.as_secs_f64(), cpu.as_secs_f64())
        };
        let lines = self.results.iter().map(line);
        print!(
            "\nThe slowest tests (elapsed and CPU seconds):\n{}",
            String::from_iter(lines.clone().take(SLOWEST_SHOWN))
        );
        if let Some(path) = &self.options.times {
            std::fs::write(path, String::from_iter(lines))?;
        }

        self.results.sort_by(|one, other| one.name.cmp(&other.name));
        self.list("Not run; tests/run --long runs these tests and checks", |result| &result.deferred);
        self.list(
            "Not run, wholly or in part, because this machine cannot (mounts and cgroups need root)",
            |result| &result.missing,
        );
        println!();
        let failed = self.results.iter().filter(|result| is_failure(result));
        failed.clone().for_each(|result| println!("{}", headline(result)));
        let count = |outcome| self.results.iter().filter(|result| result.outcome == outcome).count();
        let (passed, failed) = (count(Outcome::Passed), failed.count());
        let skipped = count(Outcome::Skipped) + count(Outcome::LongOnly);
        println!("{passed} passed, {failed} failed, {skipped} skipped");
        let unfinished = self.total - passed - failed - skipped;
        if unfinished > 0 {
            println!("The run was interrupted: {unfinished} tests did not finish.");
        }
        let is_incomplete = self.options.require_all && count(Outcome::Skipped) > 0;
        if is_incomplete {
            println!("The run fails, because the machine must be able to run every test in CI.");
        }
        Ok(failed == 0 && unfinished == 0 && !is_incomplete)
    }

    fn list(&self, title: &str, reasons: fn(&TestResult) -> &BTreeSet<String>) {
        if self.results.iter().any(|result| !reasons(result).is_empty()) {
            println!("\n{title}:");
        }
        for result in &self.results {
            reasons(result).iter().for_each(|reason| println!("  {}: {reason}", result.name));
        }
    }
}

fn is_failure(result: &TestResult) -> bool {
    matches!(result.outcome, Outcome::Failed | Outcome::TimedOut)
}

fn headline(result: &TestResult) -> String {
    let outcome = match result.outcome {
        Outcome::Passed => "passed",
        Outcome::Failed => "FAILED",
        Outcome::TimedOut => "TIMED OUT",
        Outcome::Interrupted => "interrupted",
        Outcome::Skipped | Outcome::LongOnly => "skipped",
    };
    format!("{outcome} {}", result.name)
}
