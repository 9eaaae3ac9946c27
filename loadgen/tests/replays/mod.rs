//! `loadgen replay` as a process, on logs that the tests write. `tests/interop/directories/replay.rs` has
//! real servers.

mod sample_log;

use crate::fake::{Fake, Manner};
use clap::Parser;
use loadgen::{
    args::Invocation,
    output::{live::Live, report::Report},
    replay::Recording,
};
use sample_log::{ROUND, source};
use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    sync::{Arc, atomic::AtomicBool},
    thread,
    time::Duration,
};

fn command(home: &Path, words: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
    command.args(words.split(' ')).current_dir(home);
    command
}

/// Asserts the exit code, and that the output has each of `texts`.
#[track_caller]
pub fn check(home: &Path, words: &str, code: i32, texts: &[&str]) -> String {
    let ended = command(home, words).output().unwrap();
    let text = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
    assert_eq!(ended.status.code(), Some(code), "{words}: {text}");
    assert!(texts.iter().all(|wanted| text.contains(wanted)), "{words}: {text}");
    text
}

pub fn report(home: &Path, name: &str) -> Report {
    serde_json::from_slice(&fs::read(home.join(name)).unwrap()).unwrap()
}

/// Danger: a user reads "40 times my busiest hour" of another pace or another hour.
#[test]
fn speed_and_period_are_those_asked_for() {
    let (home, fake) = (source([0, 1_000_000, 1_010_000, 1_020_000, 3_600_000]), Fake::start(Manner::Honest));
    let (home, hosts) = (home.path(), format!("--hosts {}", fake.address));
    let busiest = "300 transactions of 20.0 s (0x65 to 0x190)";
    check(home, &format!("replay data {hosts} --busiest 1m --speed 40 --json a --html page"), 0, &[busiest]);
    let paced = report(home, "a");
    assert_eq!((paced.total.succeeded, paced.total.failed), (3 * ROUND, 0));
    // A busy machine can only delay a write. `src/replay/sender/tests.rs` checks when each one is due.
    assert!(paced.seconds >= 20.0 / 40.0, "{}", paced.seconds);
    let page = fs::read_to_string(home.join("page")).unwrap();
    assert!(page.contains(&format!("{busiest} at 40.0 times the recorded pace")), "{page}");

    check(home, &format!("replay data {hosts} --speed max --json b"), 0, &["500 transactions"]);
    let fastest = report(home, "b");
    assert_eq!((fastest.total.succeeded, fastest.total.failed), (5 * ROUND, 0));
    check(home, "compare a b", 0, &["p99", "the loads differ in mix"]);
    let mut unanswered = fastest;
    unanswered.total.succeeded = 0;
    fs::write(home.join("c"), serde_json::to_vec(&unanswered).unwrap()).unwrap();
    check(home, "compare a c", 1, &["nothing to compare"]);

    // No server reaches the second rate, although each answer comes in time.
    for rate in [3000.0, 1e7] {
        let search =
            format!("find-max --replay data {hosts} --busiest 1m --p50 20s --from {rate} --most {rate}");
        let text = check(home, &format!("{search} --json steps"), 0, &[busiest]);
        let steps: Vec<Report> = serde_json::from_slice(&fs::read(home.join("steps")).unwrap()).unwrap();
        let claim = text.split_once("the server holds ").unwrap().1.split_once(" times").unwrap().0;
        let reached = 20.0 / steps[0].seconds;
        assert!(
            reached <= rate / 15.0 && (claim.parse::<f64>().unwrap() / reached - 1.0).abs() < 0.02,
            "{text}"
        );
        assert_eq!(text.contains("replay a longer log"), steps[0].seconds < 5.0, "{text}");
    }
}

/// Danger: writes that wait for a lost one hang, or a server that loses writes passes.
#[test]
fn lost_writes_are_reported() {
    let home = source([0; 5]);
    let words =
        |manner| format!("replay data --hosts {} --speed max -c 1 --keep", Fake::start(manner).address);
    check(home.path(), &words(Manner::WrongNumbers), 1, &["protocol error"]);
    let allowed = format!("{} --fail-if errors>100%", words(Manner::WrongNumbers));
    check(home.path(), &allowed, 0, &["protocol error"]);
    let examples = "\"\": expected (length, version, children, ephemeral) (200, 1, 0, false)";
    check(home.path(), &format!("{} --verify", words(Manner::ForgetsSets)), 1, &["VIOLATION", examples]);
}

/// Danger: the writes that a frozen server never answers are missing from the latencies.
#[test]
fn stalled_writes_count_with_their_wait() {
    let (home, fake) = (source([0; 5]), Fake::start(Manner::Honest));
    fake.at_set(50, |fake| fake.stall(true));
    let words = ["loadgen", "--hosts", &fake.address, "--keep", "--session-timeout", "3s"];
    let settings = Invocation::parse_from(words).run.replay_settings().unwrap();
    let stop = Arc::<AtomicBool>::default();
    let recording = Recording::open(&home.path().join("data"), None, None, &stop, &mut Live::Quiet).unwrap();
    let (_, report) = recording.run(&settings, Some(1.0), &stop, &mut Live::Quiet).unwrap();
    assert!(report.total.failed > 0 && report.total.response_ns.p90 >= 1_000_000_000, "{:?}", report.total);
}

/// Danger: half of a log is replayed as if it were all, or the user is not told what to name.
#[test]
fn unusable_sources_are_refused_before_anything_is_sent() {
    let (home, fake) = (source([0, 1]), Fake::start(Manner::Honest));
    let (home, log) = (home.path(), home.path().join("logs/log.1"));
    let refused =
        |words: &str, reason| check(home, &format!("{words} --hosts {}", fake.address), 2, &[reason]);
    fs::create_dir(home.join("logs")).unwrap();
    fs::rename(home.join("data/version-2/log.1"), &log).unwrap();
    refused("replay absent", "cannot read absent");
    refused("replay data", "has no transaction log; name the server's dataLogDir with --data-log-dir");
    refused("replay logs", "has no usable snapshot");
    refused("replay logs/log.1", "is not a zkfast backup");
    refused("replay data --speed 0", "is not a speed");
    refused("find-max --p99 1s --replay data -d 1s", "cannot be used with");
    refused("find-max --p99 1s --busiest 1h", "--replay");
    let mut bytes = fs::read(&log).unwrap();
    bytes[5000] ^= 1;
    fs::write(&log, &bytes).unwrap();
    refused("replay data --data-log-dir logs", "damaged after");
    fs::write(&log, &bytes[..16]).unwrap();
    refused("replay data --data-log-dir logs", "nothing to replay");
    assert_eq!(fake.requests.load(std::sync::atomic::Ordering::Relaxed), 0);
}

/// Danger: a replay on a production host writes to that host's server. The source does not exist, so a
/// program that lacks the refusal sends nothing either.
#[test]
fn replay_without_hosts_is_refused() {
    let home = tempfile::tempdir().unwrap();
    for words in ["replay absent", "find-max --p99 1s --replay absent"] {
        check(home.path(), words, 2, &["a replay needs --hosts", "Nothing was sent"]);
    }
}

/// Danger: a log is missing, and the report reads like that of the whole history.
#[test]
fn possible_gap_between_logs_is_reported() {
    let (home, fake) = (source([0, 1, 2]), Fake::start(Manner::Honest));
    let files = home.path().join("data/version-2");
    let bytes = fs::read(files.join("log.1")).unwrap();
    let (header, records) = bytes.split_at(16);
    let rounds = Vec::from_iter(records.chunks(records.len() / 3));
    fs::write(files.join("log.1"), [header, rounds[0]].concat()).unwrap();
    fs::write(files.join("log.c9"), [header, rounds[2]].concat()).unwrap();
    let words = format!("replay data --hosts {} --speed max -q", fake.address);
    check(home.path(), &words, 3, &["there is no transaction between 0x64 and 0xc9"]);
}

/// Danger: the log, its paths or its sessions pile up in memory. `ZKFAST_REPLAY_MEGABYTES` is the size of the
/// smaller log.
#[test]
fn memory_does_not_grow_with_the_log() {
    let megabytes: u64 = std::env::var("ZKFAST_REPLAY_MEGABYTES").map_or(5, |text| text.parse().unwrap());
    let [small_kib, large_kib] = [megabytes, 10 * megabytes].map(|megabytes| {
        // A round takes a little over 18 KB.
        let (rounds, fake) = (megabytes * 56, Fake::start(Manner::Honest));
        let home = source(0..rounds as i64);
        assert!(
            fs::metadata(home.path().join("data/version-2/log.1")).unwrap().len() > megabytes * 1_000_000
        );
        let words = format!("replay data --hosts {} --speed max --json run -q", fake.address);
        let (mut child, mut peak_kib) =
            (command(home.path(), &words).stdout(Stdio::null()).spawn().unwrap(), 0);
        while child.try_wait().unwrap().is_none() {
            let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
            let line =
                status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
            peak_kib = line.map_or(peak_kib, |kib| kib.parse().unwrap());
            // Polled: the kernel drops the peak when the process exits.
            thread::sleep(Duration::from_millis(5));
        }
        assert!(child.wait().unwrap().success());
        let total = report(home.path(), "run").total;
        assert_eq!((total.succeeded, total.failed), (rounds * ROUND, 0));
        peak_kib
    });
    println!("peak memory: {small_kib} KiB for {megabytes} MB of log, {large_kib} KiB for 10 times as much");
    assert!(small_kib > 0_u64 && large_kib < small_kib + 4096);
}
