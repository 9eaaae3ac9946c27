//! Servers that are gone or answer nonsense, and outputs that cannot be written: a run must not look good then.

use crate::{
    fake::{Fake, Manner},
    load, longest_wait, scenario_with,
};
use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};
use loadgen::output::{
    compare::{self, budget},
    report::Report,
};
use std::{
    fs::{self, File, OpenOptions},
    process::{Command, Stdio},
    thread,
};

fn failed(report: &Report, name: &str) -> u64 {
    report.failures.iter().filter(|failure| failure.name == name).map(|failure| failure.count).sum()
}

fn is_over(report: &Report, text: &str) -> bool {
    !compare::exceeded_by_run(report, &[budget(text).unwrap()]).unwrap().is_empty()
}

/// Danger: a closed loop asks nothing of a server that is dead, and the figures of the time before look good.
#[test]
fn a_closed_loop_without_a_server_has_failed() {
    let fake = Fake::start(Manner::Honest);
    let line = "--closed --mix set -c 4 --znodes 10 -d 4s --warmup 0s --drain 200ms --keep";
    fake.at_set(20, Fake::shut);
    let report = load(line, &fake.address);
    assert_eq!(failed(&report, "connection lost"), 4, "what was in flight: {:?}", report.failures);
    assert!(report.total.succeeded > 0 && report.losses.lost == 4, "{:?}", report.losses);
    let without = report.losses.without_server_seconds;
    assert!((0.5..4.0).contains(&without), "{without}");
    assert!(report.losses.server_gone && report.failure_reason().is_some());
    assert!(is_over(&report, "p99>100ms") && is_over(&report, "errors>0"), "{:?}", report.total);
    assert!(!is_over(&report, "p99>10s"));
    assert_eq!(failed(&report, "no connection"), 4, "{:?}", report.failures);
    assert!(report.total.response_ns.max as f64 >= without * 1e9, "{:?}", report.total.response_ns);
    let remarks = report.remarks.join(" ");
    assert!(remarks.contains("no server for") && remarks.contains("has failed"), "{remarks}");
    // Such a run is no better than another, whatever the figures say.
    assert_eq!(compare::failed_runs(std::slice::from_ref(&report), &[], &[]).len(), 1);
}

/// Danger: a server that dies in the warm-up leaves nothing to count, not even an error.
#[test]
fn a_server_that_dies_in_the_warmup_is_seen() {
    let fake = Fake::start(Manner::Honest);
    let line = "--closed --mix set --in-flight 3 -c 4 --znodes 10 -d 1s --warmup 4s --drain 200ms --keep";
    fake.at_set(20, Fake::shut);
    let report = load(line, &fake.address);
    assert_eq!((report.total.succeeded, failed(&report, "no connection")), (0, 12), "{:?}", report.failures);
    assert!((0.99..=1.01).contains(&report.losses.without_server_seconds), "{:?}", report.losses);
    assert!(is_over(&report, "errors>0") && report.failure_reason().is_some());
    assert_eq!(compare::failed_runs(&[], &[report], &[]).len(), 1);
}

/// The same of one that stands still: its connections stay, and what was sent in the warm-up is never answered.
#[test]
fn a_server_that_stands_still_from_the_warmup_on_is_seen() {
    let fake = Fake::start(Manner::Honest);
    let line = "--closed --mix set --in-flight 3 -c 4 --znodes 10 -d 500ms --warmup 4s --drain 200ms --keep";
    fake.at_set(20, |fake| fake.stall(true));
    let report = load(line, &fake.address);
    assert_eq!((report.total.succeeded, failed(&report, "not answered in time")), (0, 12));
    assert_eq!(report.failure_reason(), Some("nothing succeeded"));
}

/// A healthy server, and one that stops answering at its 5th set. Returns their connect string.
fn one_of_two_freezes() -> String {
    let fakes = [Manner::Honest; 2].map(Fake::start);
    // Both need the znodes, because the generator creates them on only one.
    for fake in &fakes {
        load("--writes 100/s -c 1 --znodes 10 -d 10ms --warmup 0s --keep", &fake.address);
    }
    fakes[1].at_set(5, |fake| fake.stall(true));
    format!("{},{}", fakes[0].address, fakes[1].address)
}

/// Danger: the answers of the healthy server are all that the outputs and the exit code show.
#[test]
fn frozen_server_shows_in_every_output_and_fails_the_run() {
    let runs = [
        ("", 1, "allow some with --fail-if 'errors>N'"),
        ("--fail-if errors>10", 1, "raise --fail-if 'errors>10'"),
        ("--fail-if errors>100% --fail-if p99>1s", 1, "over budget: p99>1s"),
        ("--fail-if errors>100%", 0, "set not answered in time x"),
    ];
    let runs = runs.map(|(budgets, code, words)| {
        thread::spawn(move || {
            let home = tempfile::tempdir().unwrap();
            let check =
                |line: &str, code, words| crate::replays::check(home.path(), line.trim(), code, &[words]);
            let load =
                "--writes 200/s -c 2 --znodes 10 -d 1s --warmup 0s --drain 2s --keep --json a --hlog log";
            check(&format!("--hosts {} {load} {budgets}", one_of_two_freezes()), code, words);
            let report = crate::replays::report(home.path(), "a");
            assert_eq!(report.total.succeeded + report.total.failed, 200, "rate x time");
            let drain_ns = 2_000_000_000;
            assert!(report.total.response_ns.p90 >= drain_ns && report.total.service_ns.p90 >= drain_ns);
            let last = report.timeline.last().unwrap();
            assert!(last.failed == report.total.failed && last.response_ns.max >= drain_ns, "{last:?}");
            let log = fs::read(home.path().join("log")).unwrap();
            let has_wait = |entry| matches!(entry, Ok(LogEntry::Interval(second)) if second.max() >= 2_000.0);
            assert!(IntervalLogIterator::new(&log).any(has_wait));
            fs::copy(home.path().join("a"), home.path().join("b")).unwrap();
            check(&format!("compare a b {budgets}"), code, if code == 0 { "errors" } else { words });
        })
    });
    runs.into_iter().for_each(|run| run.join().unwrap());
}

/// Danger: requests of the warm-up fill the frozen server's connections, so that no measured request fails.
#[test]
fn open_loop_counts_the_warmup_requests_that_stay_unanswered() {
    let line = "--writes 200/s -c 2 --in-flight 3 --znodes 10 -d 500ms --warmup 3s --drain 2s --keep";
    let report = load(line, &one_of_two_freezes());
    assert!(failed(&report, "not answered in time") >= 3, "{:?}", report.failures);
    assert!(report.total.response_ns.max > 2_500_000_000, "{:?}", report.total.response_ns);
}

/// Danger: a `session` operation has no request in flight during its handshake, and is counted nowhere.
#[test]
fn unanswered_handshakes_are_failures() {
    let fake = Fake::start(Manner::Honest);
    fake.at_set(20, |fake| fake.stall(true));
    let line = "--rate 200/s --mix set=1,session=1 -c 4 --znodes 10 -d 1s --warmup 0s --drain 200ms --keep";
    let report = load(line, &fake.address);
    assert_eq!(report.total.succeeded + report.total.failed, 200, "rate x time: {:?}", report.failures);
}

/// Danger: a lock scenario ends before its connections time out, and reports only the holds before the
/// freeze.
#[test]
fn lock_scenario_with_unanswered_requests_fails() {
    let fake = Fake::start(Manner::IgnoresBusyConnections);
    let outcome = scenario_with("lock -c 4 -d 3s", &fake.address);
    let shown = outcome.show();
    assert!(!outcome.is_clean() && shown.contains("were not answered in time"), "{shown}");
    assert!(longest_wait(&outcome) >= 5_000_000_000, "{shown}");
}

/// Danger: a server in `--hosts` is down, and the report reads like that of all servers.
#[test]
fn server_that_is_down_from_the_start_is_noted() {
    let [up, down] = [Manner::Honest; 2].map(Fake::start);
    down.shut();
    let hosts = format!("{},{}", up.address, down.address);
    let report = load("--writes 100/s -c 2 --znodes 2 -d 100ms --warmup 0s", &hosts);
    assert!(
        report.remarks.iter().any(|remark| remark.contains("attempts to connect")),
        "{:?}",
        report.remarks
    );
}

/// Danger: the request whose reply bears another's number is counted nowhere and stays in flight for ever.
#[test]
fn a_reply_to_another_request_loses_none() {
    let fake = Fake::start(Manner::WrongNumbers);
    let report = load(
        "--verify --writes 1k/s -c 4 --in-flight 10 --znodes 10 -d 2s --warmup 0s --drain 60s",
        &fake.address,
    );
    let lost = failed(&report, "protocol error");
    assert!(lost >= 10, "{:?}", report.failures);
    assert_eq!(report.total.succeeded + report.total.failed, 2_000, "rate x time: {:?}", report.failures);
    assert_eq!(report.timeline.last().map(|second| second.in_flight), Some(0));
    assert!(report.timeline.len() < 30, "nothing is waited for at the end: {}", report.timeline.len());
    assert!(report.losses.reasons["protocol error"] >= 10, "{:?}", report.losses);
    assert!(
        report.remarks.iter().any(|remark| remark.contains("a reply to request")),
        "{:?}",
        report.remarks
    );
    // The sets were done, and may have been: they are in doubt.
    assert!(report.verified(), "{:?}", report.verification);
}

/// Danger: a reply of nonsense is a success, unless somebody asks for `--verify`.
#[test]
fn a_reply_that_does_not_decode_has_failed() {
    let fake = Fake::start(Manner::ShortAnswers);
    let report = load("--writes 1k/s -c 4 --znodes 10 -d 1s --warmup 0s --keep", &fake.address);
    assert_eq!(failed(&report, "a reply does not decode"), 20, "{:?}", report.failures);
    assert_eq!(report.total.succeeded, 980);
}

/// Danger: what a server does not take fills the memory. It waits in the schedule instead, and is counted.
#[test]
fn send_buffer_is_bounded_when_the_server_does_not_read() {
    let fake = Fake::start(Manner::Honest);
    let line = "--writes 500/s --value 900k -c 2 --znodes 2 -d 4s --warmup 0s --drain 200ms --keep";
    fake.at_set(20, |fake| fake.stall(true));
    let report = load(line, &fake.address);
    let (unanswered, unsent) = (failed(&report, "not answered in time"), failed(&report, "not sent in time"));
    assert_eq!(report.total.succeeded + unanswered + unsent, 2_000, "rate x time");
    assert!((1..300).contains(&unanswered), "128 MiB and what the sockets hold: {unanswered}");
    assert!(unsent > 500, "{unsent}");
}

/// Danger: a run of a few milliseconds is over before anybody looks at the clocks: no CPU time of anything.
#[test]
fn a_short_run_has_its_cpu_time() {
    let fake = Fake::start(Manner::Honest);
    for line in ["--writes 1k/s -d 10ms", "--writes 10k/s -d 1ms", "--writes 200/s -d 100ms"] {
        let pid = std::process::id();
        let report = load(&format!("{line} --pid {pid} -c 1 --znodes 2 --warmup 0s --keep"), &fake.address);
        assert!(report.client_cpu_ns_per_operation > 0.0 && report.client_utilisation > 0.0, "{line}");
        assert!(report.server_cpu_ns_per_operation.is_some(), "{line}");
    }
}

/// Danger: `| head`, or a full disk, and the report files of a long run are lost in a panic.
#[test]
fn failed_output_does_not_affect_other_outputs() {
    let fake = Fake::start(Manner::Honest);
    let home = tempfile::tempdir().unwrap();
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let full = || OpenOptions::new().write(true).open("/dev/full").unwrap();
    let closed: Stdio = writer.into();
    for (name, stdout, expected) in [("closed", closed, 0), ("full", full().into(), 2)] {
        let json = home.path().join(name);
        let output = Command::new(env!("CARGO_BIN_EXE_loadgen"))
            .args(["--hosts", &fake.address, "--writes", "100/s", "-d", "300ms", "--warmup", "0s", "--quiet"])
            .args(["--znodes", "2", "-c", "1", "--seed", "7"])
            .arg("--json")
            .arg(&json)
            .stdout(stdout)
            .stderr(Stdio::piped())
            .output()
            .unwrap();
        let words = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(expected), "{name}: {words}");
        assert!(!words.contains("panicked"), "{name}: {words}");
        assert_eq!(words.contains("standard output"), expected == 2, "{name}: {words}");
        let report: Report = serde_json::from_reader(File::open(&json).unwrap()).unwrap();
        assert!(report.total.succeeded > 0, "{name}");
    }
}
