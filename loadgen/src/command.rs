//! Runs the command line and writes its results. The exit code is 0 on success, 1 if too many requests, a
//! check or a budget have failed, 2 if the run could not be done, and 3 if a replay has lacked a part of its
//! log.

use crate::{
    args::{Command, CompareArgs, Invocation, ReplayArgs, RunArgs, ScenarioArgs, SearchArgs, SourceArgs},
    find_max::{self, Objective, Search, Step, Verdict},
    measure::clock::{SECOND, nanos},
    output::{
        compare,
        hdr_log::interval_log,
        live::{Live, print_note},
        page::page,
        report::Report,
    },
    replay::Recording,
    run::{self, Outcome},
    scenario,
    units::three_digits,
};
use anyhow::{Context, ensure};
use serde::Serialize;
use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{Arc, atomic::AtomicBool},
};

/// A server can absorb a replay that is shorter than this in its queues.
const BURST_SECONDS: f64 = 5.0;
/// As for zkfast's commands that did only a part.
const EXIT_CODE_PARTIAL: u8 = 3;
/// The shell's convention: 128 + SIGINT.
const EXIT_CODE_INTERRUPTED: i32 = 130;

/// Runs the command line. An error message includes a hint for correcting it.
pub fn invoke(line: Invocation) -> anyhow::Result<ExitCode> {
    let has_passed = match line.command {
        None => run_once(&line.run)?,
        Some(Command::FindMax(arguments)) => return find_max_rate(*arguments),
        Some(Command::Scenario(arguments)) => run_scenario(&arguments)?,
        Some(Command::Replay(arguments)) => return replay(&arguments),
        Some(Command::Compare(arguments)) => compare_runs(&arguments)?,
    };
    Ok(exit_code(has_passed, false))
}

fn exit_code(has_passed: bool, is_partial: bool) -> ExitCode {
    match (has_passed, is_partial) {
        (false, _) => ExitCode::FAILURE,
        (true, true) => ExitCode::from(EXIT_CODE_PARTIAL),
        (true, false) => ExitCode::SUCCESS,
    }
}

/// Set by the first Ctrl-C, which ends the run with the results so far; the second ends the process.
fn stop_on_signals() -> anyhow::Result<Arc<AtomicBool>> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        signal_hook::flag::register_conditional_shutdown(signal, EXIT_CODE_INTERRUPTED, stop.clone())?;
        signal_hook::flag::register(signal, stop.clone())?;
    }
    Ok(stop)
}

/// Checks before the run that its output files can be written.
fn check_outputs<'a>(paths: impl IntoIterator<Item = &'a Option<PathBuf>>) -> anyhow::Result<()> {
    for path in paths.into_iter().flatten().filter(|path| path.as_os_str() != "-") {
        let opened = fs::OpenOptions::new().create(true).append(true).open(path);
        opened.with_context(|| {
            format!("cannot write {}; name a file in a directory that exists", path.display())
        })?;
    }
    Ok(())
}

fn run_once(arguments: &RunArgs) -> anyhow::Result<bool> {
    let settings = arguments.settings()?;
    check_outputs([&arguments.json, &arguments.html, &arguments.hlog])?;
    compare::ensure_budgets_fit_one_run(&arguments.fail_if, !arguments.pid.is_empty())?;
    let seconds = (settings.phases.warmup + settings.phases.duration).div_ceil(SECOND);
    let mut live = Live::new(arguments.quiet, seconds);
    let outcome = run::run(&settings, stop_on_signals()?, &mut live)?;
    live.clear_bar();
    conclude(arguments, &outcome, &Report::new(&settings, &outcome))
}

fn replay(arguments: &ReplayArgs) -> anyhow::Result<ExitCode> {
    let (run, speed, stop) = (arguments.run(), arguments.speed.0, stop_on_signals()?);
    let settings = run.replay_settings()?;
    check_outputs([&run.json, &run.html])?;
    compare::ensure_budgets_fit_one_run(&run.fail_if, !run.pid.is_empty())?;
    let recording = open_recording(&arguments.replay, &arguments.source, &settings, run.quiet, &stop)?;
    let mut live = Live::new(run.quiet, speed.map_or(0, |speed| (recording.seconds() / speed).ceil() as u64));
    let (outcome, report) = recording.run(&settings, speed, &stop, &mut live)?;
    live.clear_bar();
    let has_passed = conclude(&run, &outcome, &report)?;
    Ok(exit_code(has_passed, recording.has_gaps() || outcome.interrupted))
}

fn open_recording(
    path: &Path,
    source: &SourceArgs,
    settings: &run::Settings,
    quiet: bool,
    stop: &AtomicBool,
) -> anyhow::Result<Recording> {
    let mut live = Live::new(quiet, 0);
    let recording = Recording::open(path, source.data_log_dir.as_deref(), source.busiest, stop, &mut live)?;
    recording.refuse_own_server(settings)?;
    Ok(recording)
}

/// Writes the results of a run, and returns whether all is well.
fn conclude(arguments: &RunArgs, outcome: &Outcome, report: &Report) -> anyhow::Result<bool> {
    let to_stdout = arguments.json.as_deref().is_some_and(|path| path.as_os_str() == "-");
    // An output that fails does not prevent the others. Standard output comes last, because it may be closed.
    let mut written = Vec::new();
    if let Some(path) = &arguments.html {
        written.push(write_file(path, page(report).as_bytes()));
    }
    if let Some(path) = &arguments.hlog {
        written.push(interval_log(&outcome.timeline).and_then(|bytes| write_file(path, &bytes)));
    }
    if let Some(path) = &arguments.json {
        written.push(write_json(path, report));
    }
    if !to_stdout {
        written.push(print(report.table().trim_end()));
    }
    let failed = compare::exceeded_by_run(report, &arguments.fail_if)?;
    for budget in &failed {
        print_note(&format!("loadgen: over budget: {budget}"));
    }
    let why_failed = compare::why_failed(report, &arguments.fail_if);
    for why in why_failed.iter().chain(&outcome.errors) {
        print_note(&format!("loadgen: the run has failed: {why}"));
    }
    written.into_iter().collect::<anyhow::Result<()>>()?;
    Ok(why_failed.is_none() && failed.is_empty() && outcome.errors.is_empty())
}

fn find_max_rate(mut arguments: SearchArgs) -> anyhow::Result<ExitCode> {
    ensure!(!arguments.run.closed, "find-max looks for a rate; a closed loop has none");
    let (quantile, limit) = match (arguments.p50, arguments.p99, arguments.p999) {
        (Some(limit), _, _) => (0.5, limit),
        (_, _, Some(limit)) => (0.999, limit),
        (_, limit, _) => (0.99, limit.context("say what must hold, such as --p99 5ms")?),
    };
    ensure!(
        (0.1..=100.0).contains(&arguments.precision),
        "--precision lies between 0.1 and 100 (percent), such as --precision 5"
    );
    ensure!(arguments.from <= arguments.most, "--from is not above --most, the highest rate that is tried");
    let (run, replay, source) = (&mut arguments.run, arguments.replay, arguments.source);
    match (run.rate, &run.mix, run.writes, run.reads) {
        _ if replay.is_some() => {}
        (None, None, None, None) => run.writes = Some(1.0),
        (None, Some(_), _, _) => run.rate = Some(1.0),
        _ => {}
    }
    let again = if replay.is_some() { "replay with the --speed" } else { "once more at the rate" };
    for (given, name) in [
        (run.html.is_some(), "--html"),
        (run.hlog.is_some(), "--hlog"),
        (!run.fail_if.is_empty(), "--fail-if"),
    ] {
        ensure!(!given, "find-max has no {name}; run loadgen {again} that it finds");
    }
    // All steps of the search reuse the znodes.
    let keeps_nodes = std::mem::replace(&mut run.keep, true);
    let settings = if replay.is_some() { run.replay_settings()? } else { run.settings()? };
    check_outputs([&arguments.run.json])?;
    let objective = Objective { quantile, limit: nanos(limit) };
    let search =
        Search { from: arguments.from, most: arguments.most, precision: arguments.precision / 100.0 };
    let mut live = Live::new(arguments.run.quiet, 0);
    let stop = stop_on_signals()?;
    let recording = replay
        .map(|path| open_recording(&path, &source, &settings, arguments.run.quiet, &stop))
        .transpose()?;
    let steps = match &recording {
        None => find_max::bisect(objective, search, 0.0, &stop, &mut live, |rate, watcher| {
            find_max::try_rate(&settings, objective, rate, &stop, watcher)
        })?,
        Some(recording) => {
            // A step below the recorded pace would take longer than the log did.
            let least = recording.rate();
            let search = Search { from: search.from.max(least), ..search };
            find_max::bisect(objective, search, least, &stop, &mut live, |rate, watcher| {
                let (outcome, report) = recording.run(&settings, Some(rate / least), &stop, watcher)?;
                Ok(judge_replay(recording, find_max::judge_step(objective, rate, &outcome, report)))
            })?
        }
    };
    if let Some(path) = &arguments.run.json {
        let reports: Vec<&Report> = steps.iter().map(|step| &step.report).collect();
        write_json(path, &reports)?;
    }
    let highest_held = steps.iter().rfind(|step| step.verdict == Verdict::Holds);
    let mut text = find_max::show(&steps, objective);
    if let Some((recording, highest_held)) = recording.as_ref().zip(highest_held) {
        let speed = three_digits(highest_held.rate / recording.rate());
        text += &format!("the server holds {speed} times the recorded pace of {}", recording.description());
        if highest_held.report.seconds < BURST_SECONDS {
            let seconds = three_digits(highest_held.report.seconds);
            text += &format!(
                "\nnote: at that pace the replay took only {seconds} s. The server may not sustain it; replay a longer log."
            );
        }
    }
    let printed = print(text.trim_end());
    if !keeps_nodes {
        run::remove_znodes(&settings)?;
    }
    printed?;
    let is_sound = steps.iter().all(|step| step.faults.is_empty());
    let has_passed = is_sound && highest_held.is_some() && find_max::bounded_by_generator(&steps).is_none();
    Ok(exit_code(has_passed, recording.as_ref().is_some_and(Recording::has_gaps)))
}

/// A server can absorb a short log in its queues and meet the objective at any rate. So a step that holds
/// counts only with the rate that it has reached. A failed write is never the generator's fault.
fn judge_replay(recording: &Recording, mut step: Step) -> Step {
    let reached = recording.rate() * recording.seconds() / step.report.seconds;
    match step.verdict {
        Verdict::Holds if reached < 0.99 * step.rate => step.rate = reached,
        Verdict::GeneratorLimits if step.report.total.failed > 0 => step.verdict = Verdict::Misses,
        _ => {}
    }
    step
}

fn run_scenario(arguments: &ScenarioArgs) -> anyhow::Result<bool> {
    let Some(name) = &arguments.name else {
        for scenario in scenario::SCENARIOS {
            print(&format!("{:<26}{}", scenario.name, scenario.about))?;
        }
        return Ok(true);
    };
    let scenario = scenario::find(name)?;
    check_outputs([&arguments.json])?;
    let mut live = Live::new(arguments.quiet, 0);
    let outcome = scenario::run(scenario, arguments, &stop_on_signals()?, &mut live)?;
    if let Some(path) = &arguments.json {
        write_json(path, &outcome)?;
    }
    if arguments.json.as_deref().is_none_or(|path| path.as_os_str() != "-") {
        print(outcome.show().trim_end())?;
    }
    Ok(outcome.is_clean())
}

fn compare_runs(arguments: &CompareArgs) -> anyhow::Result<bool> {
    let (before, after) = compare::read_both(&arguments.before, &arguments.after)?;
    let lines = compare::compare(&before, &after)?;
    print(compare::table(&lines, (before.len(), after.len())).trim_end())?;
    for difference in compare::load_differences(&before, &after) {
        print(&format!("note: the loads differ in {difference}"))?;
    }
    let failed_runs = compare::failed_runs(&before, &after, &arguments.fail_if);
    for run in &failed_runs {
        print_note(&format!("loadgen: nothing to compare: {run}"));
    }
    if !failed_runs.is_empty() {
        return Ok(false);
    }
    compare::ensure_enough_runs((before.len(), after.len()), &arguments.fail_if, arguments.by_blocks)?;
    compare::ensure_enough_samples(&lines, &arguments.fail_if)?;
    let failed = compare::exceeded(&lines, &arguments.fail_if);
    for budget in &failed {
        print_note(&format!("loadgen: over budget: {budget}"));
    }
    Ok(failed.is_empty())
}

/// Prints a line on standard output. A closed pipe, as with `| head`, does not fail the run. A full disk does.
fn print(text: &str) -> anyhow::Result<()> {
    let mut stdout = std::io::stdout().lock();
    match writeln!(stdout, "{text}").and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(error).context("cannot write the results to standard output")
        }
        _ => Ok(()),
    }
}

fn write_json(path: &Path, value: &impl Serialize) -> anyhow::Result<()> {
    let text = serde_json::to_string_pretty(value)?;
    if path.as_os_str() == "-" {
        return print(&text);
    }
    write_file(path, text.as_bytes())
}

fn write_file(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    fs::write(path, bytes).with_context(|| format!("cannot write {}", path.display()))
}
