//! The *allowance*: how many requests of a run may fail. It is 0, unless `--fail-if` has an upper limit for
//! `errors`.

use super::{Budget, Metric};
use crate::output::report::Report;

/// Why a run has failed, whatever its latencies are. `None` if it has not.
pub fn why_failed(report: &Report, budgets: &[Budget]) -> Option<String> {
    report.failure_reason().map(str::to_owned).or_else(|| excess_failures(report, budgets))
}

fn excess_failures(report: &Report, budgets: &[Budget]) -> Option<String> {
    let failures = report.describe_failures()?;
    let is_allowance = |budget: &&Budget| budget.metric == Metric::Errors && budget.is_upper_limit;
    let mut stated = budgets.iter().filter(is_allowance).peekable();
    if stated.peek().is_none() {
        return Some(format!(
            "{failures}. By default no request may fail; allow some with --fail-if 'errors>N' or --fail-if 'errors>N%'"
        ));
    }
    // A limit on the change applies to the two sets of a comparison, not to one run.
    let failed = report.total.failed as f64;
    let exceeded = stated.find(|budget| !budget.limits_change() && budget.is_exceeded_in(report, failed))?;
    Some(format!("{failures}. To allow more, raise --fail-if '{}'", exceeded.text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{args::Invocation, output::compare::budget, run::Outcome};
    use clap::Parser;

    /// Danger: a limit on something else, or none at all, lets failed requests pass.
    #[test]
    fn failures_beyond_the_allowance_fail_the_run() {
        let settings = Invocation::parse_from(["loadgen", "--closed"]).run.settings().unwrap();
        for (failed, budgets, has_failed) in [
            (0, "", false),
            (1, "", true),
            (1, "p99>1s reconnects>5 errors<1", true),
            (10, "errors>10", false),
            (11, "errors>10", true),
            (10, "errors>1%", false),
            (11, "errors>1%", true),
            (11, "errors>100 errors>1%", true),
            (999, "errors>100%", false),
            (1000, "errors>100%", true),
            (11, "errors>+0%", false),
        ] {
            let mut report = Report::new(&settings, &Outcome::default());
            (report.total.succeeded, report.total.failed) = (1000 - failed, failed);
            let parsed = Vec::from_iter(budgets.split_whitespace().map(|text| budget(text).unwrap()));
            assert_eq!(why_failed(&report, &parsed).is_some(), has_failed, "{failed} with `{budgets}`");
        }
    }
}
