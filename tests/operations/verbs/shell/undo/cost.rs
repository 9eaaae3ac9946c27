//! The memory that `history` takes, the bytes that it reads, and the progress of a slow input.

use crate::verbs::shell::{past::PastLog, terminal::Terminal};
use std::{fs, path::Path, process::Command};
use support::{Ran, await_that};
use zkfast_config::calendar::wall_ms;
use zkfast_wire::{OpCode, Txn};

const MINUTE_MS: i64 = 60_000;

/// Runs zkfast with `words` as the last arguments of `wrapper`. Returns the number that the wrapper prints
/// last, and the whole output.
fn measured(home: &Path, wrapper: [&str; 3], words: &str) -> (u64, String) {
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).arg(support::program()).args(words.split(' ')).current_dir(home);
    let output = Ran::of(&mut command, "").ok();
    (output.split_whitespace().last().and_then(|number| number.parse().ok()).expect(&output), output)
}

/// Danger: `history` keeps something for each parent, and a server's pod runs out of memory.
#[test]
#[ignore = "needs python"]
fn locks_with_a_parent_each_take_little_memory() {
    const PEAK_KIB: &str = "import resource, subprocess, sys; subprocess.check_call(sys.argv[1:]); \
                            print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)";
    let (home, mut log) = (support::directory(), PastLog::default());
    ["/app", "/app/config", "/app/locks"].into_iter().for_each(|path| log.create(path, None));
    for index in 0..60_000 {
        let parent = format!("/app/locks/{index}");
        log.time_ms += 1;
        log.create(&parent, None);
        log.use_lock(&parent);
    }
    log.set("/app/config", b"bad", 1);
    log.write(home.path());
    let peak_kib = |words: &str| measured(home.path(), ["python3", "-c", PEAK_KIB], words);
    // Most of this is the program itself, which is large in a debug build.
    let (idle_kib, _) = peak_kib("version");
    for path in ["/app/config", "/app"] {
        let (kib, output) = peak_kib(&format!("history {path} data"));
        println!("history {path}: {kib} KiB, and {idle_kib} KiB without work");
        assert!(output.contains("set /app/config") && kib < idle_kib + (12 << 10), "{output}");
    }
}

/// 20 logs of 250 KB, which begin `minutes_ago`. Each deletes its `/app/N` 10 minutes later.
fn twenty_logs(home: &Path, minutes_ago: impl Fn(i64) -> i64) {
    let mut log = PastLog::default();
    for index in 0..20 {
        log.time_ms = wall_ms() - minutes_ago(index) * MINUTE_MS;
        log.set("/filler", &[0; 250_000], 1);
        log.time_ms += 10 * MINUTE_MS;
        log.push(OpCode::Delete, &Txn::Delete { path: format!("/app/{index}").into() });
        log.roll(home);
    }
}

/// Danger: a question about the last minutes reads all logs of a busy day.
#[test]
fn since_reads_only_the_logs_of_its_period() {
    // The counters of a process include those of the children that it has waited for.
    let bytes_read = ["bash", "-c", "\"$0\" \"$@\" && grep rchar /proc/$$/io"];
    let home = support::directory();
    twenty_logs(home.path(), |index| 20 * (20 - index));
    let log_bytes = fs::metadata(home.path().join("data/version-2/log.1")).unwrap().len();
    for command in ["history /app data", "log dump data --path /app"] {
        for since in ["15m", "0x28"] {
            let (bytes, output) = measured(home.path(), bytes_read, &format!("{command} --since {since}"));
            println!("{command} --since {since}: {bytes} bytes, and a log has {log_bytes}");
            assert!(output.contains("delete /app/19") && bytes < 2 * log_bytes, "{output}");
        }
        let (_, output) = measured(home.path(), bytes_read, &format!("{command} --since 35m"));
        assert!(output.contains("delete /app/18") && !output.contains("/app/17"), "{output}");
    }
}

/// Danger: a new leader's clock is behind, and the logs with the recent changes are skipped.
#[test]
fn since_reads_the_log_before_a_clock_went_back() {
    let home = support::directory();
    twenty_logs(home.path(), |index| 20 * (10 - index % 10));
    let mut history = support::zkfast(&["history", "/app", "data", "--since", "15m"]);
    Ran::of(history.current_dir(home.path()), "").expect(0, &["delete /app/9 ", "delete /app/19 "]);
}

/// Danger: a command is silent for as long as a download feeds its pipe.
#[test]
#[ignore = "needs tmux"]
fn slow_pipe_shows_progress_at_a_terminal() {
    let (home, mut log) = (support::directory(), PastLog::default());
    log.create("/a", None);
    log.write(home.path());
    let (terminal, log) = (Terminal(home.path().join("tmux")), home.path().join("data/version-2/log.1"));
    let script = format!(
        "(cat {}; read line) | {} verify -; echo ended $?; read line",
        log.display(),
        support::program()
    );
    terminal.tmux(&["new-session", "-d", "sh", "-c", &script]);
    await_that("the progress", || terminal.tmux(&["capture-pane", "-p"]).contains("reading standard input"));
    terminal.keys(&["Enter"]);
    terminal.shows("ended 0");
}
