//! `history`, `log dump` and `undo` on files that lack a part of the requested period.

use super::{Bench, bench, run, tool};
use crate::verbs::shell::past::PastLog;
use std::{fs, time::Duration};
use support::{Client, Handshake, Kind, Ran, Server, Settings};
use zkfast_config::calendar::wall_ms;
use zkfast_storage::DataDirs;

fn dirs(bench: &Bench) -> DataDirs {
    DataDirs::new(&bench.home.path().join("data"), None)
}

/// One session deletes 10 znodes, and the server starts a new snapshot and log after each `step` of them.
fn accident_across_restarts(step: usize) -> (Bench, Client) {
    let mut bench = bench(&[]);
    let mut culprit = bench.server.client(40_000);
    culprit.create("/a", b"", 0).unwrap();
    (0..10).for_each(|index| drop(culprit.create(&format!("/a/{index}"), b"", 0).unwrap()));
    for index in 0..10 {
        if index > 0 && index % step == 0 {
            let Bench { server, home } = bench;
            server.stop();
            let settings = Settings { tick_ms: 2000, ..Settings::default() };
            bench = Bench { server: Server::start(Kind::Zkfast, home.path(), &settings), home };
            let (session, password) = (culprit.session, culprit.password.clone());
            let handshake = Handshake { session, password, ..Handshake::new(40_000) };
            culprit = Client::handshake(bench.server.address, &handshake).unwrap();
        }
        culprit.delete(&format!("/a/{index}"), -1).unwrap();
    }
    (bench, culprit)
}

/// Removes the oldest log and snapshot.
fn purge(bench: &Bench) {
    for files in [dirs(bench).logs(), dirs(bench).snapshots()] {
        fs::remove_file(&files.unwrap()[0].path).unwrap();
    }
}

/// The option that a refusal offers for the `which` changes.
#[track_caller]
fn offered<'a>(refused: &'a Ran, which: &str) -> &'a str {
    let line = refused.err.lines().find(|line| line.contains(which)).expect(&refused.err);
    line.split_once("add: ").expect(line).1
}

/// Danger: an undo restores half of an accident, and reports success.
#[test]
fn logs_that_begin_inside_the_accident_are_refused() {
    let (bench, culprit) = accident_across_restarts(5);
    let undo = format!("zkfast undo /a data --by {} --only delete", culprit.session);
    // The files reach back to the first transaction, although that is not an hour ago.
    run(&bench, &format!("{undo} --since 1h -n")).expect(0, &["10 created"]);
    assert_eq!(run(&bench, "zkfast history /a data --since 1h").expect(0, &[]).err, "");
    purge(&bench);
    let period = "lacks the transactions through 0x11 (";
    for range in ["--since 0x2", "", "--until 0x20"] {
        run(&bench, &format!("{undo} {range}")).fails(1, period);
    }
    let refused = run(&bench, &format!("{undo} --since 1h")).expect(1, &[period, "Nothing was changed"]);
    assert_eq!(bench.run("ls /a").ok(), "[]\n");
    for command in ["history /a data", "history /other data", "log dump data"] {
        for range in ["--since 1h", "--since 0x11", "--until 0x5"] {
            tool(&bench, &format!("{command} {range}")).fails(3, period);
        }
        for range in ["", " --since 0x12", " --until 0x14"] {
            tool(&bench, &format!("{command}{range}")).ok();
        }
    }
    let missing = tool(&bench, "history /a data --since 1h --json").json()["missing"].take();
    assert_eq!((&missing[0]["throughZxid"], missing[0]["afterZxid"].is_null()), (&"0x11".into(), true));
    run(&bench, &format!("{undo} --since 1h {}", offered(&refused, "later"))).expect(0, &["5 created"]);
}

/// Danger: on a server that purges, the guard refuses each undo of a recent session, or after an idle period.
#[test]
fn purged_logs_do_not_matter_before_the_session_or_the_period() {
    let (bench, culprit) = accident_across_restarts(5);
    purge(&bench);
    let mut recent = bench.server.client(40_000);
    recent.create("/a/wrong", b"", 0).unwrap();
    tool(&bench, &format!("history /a data --since 1h --by {}", recent.session)).expect(0, &["/a/wrong"]);
    tool(&bench, &format!("history /a data --by {}", recent.session)).ok();
    tool(&bench, &format!("history /a data --by {}", culprit.session)).expect(3, &["lacks the transactions"]);
    run(&bench, &format!("zkfast undo /a data --by {}", recent.session)).expect(0, &["1 deleted"]);

    let snapshot = fs::File::open(&dirs(&bench).snapshots().unwrap()[0].path).unwrap();
    snapshot
        .set_modified(snapshot.metadata().unwrap().modified().unwrap() - Duration::from_hours(2))
        .unwrap();
    run(&bench, &format!("zkfast undo /a data --by {} --since 1h -n", culprit.session))
        .expect(0, &["5 created"]);
}

/// Danger: a gap in the middle goes unnoticed, because a later snapshot covers it.
#[test]
fn lost_log_inside_the_accident_is_refused() {
    let (bench, culprit) = accident_across_restarts(4);
    fs::remove_file(&dirs(&bench).logs().unwrap()[1].path).unwrap();
    let period = "lacks the transactions after 0x10 (";
    tool(&bench, "history /a data").expect(3, &[period, "through 0x14 ("]);
    let undo = format!("zkfast undo /a data --by {} --only delete", culprit.session);
    let refused = run(&bench, &undo).expect(1, &[period]);
    assert_eq!(offered(&refused, "earlier"), "--until 0x10");
    run(&bench, &format!("{undo} {}", offered(&refused, "later"))).expect(0, &["2 created"]);
}

/// Danger: a backup from the middle of an accident undoes only the start of it.
#[test]
fn source_that_ends_inside_the_accident_is_refused() {
    let bench = bench(&[]);
    bench.script("create /a\ncreate /a/x\ncreate /a/y").ok();
    let mut culprit = bench.server.client(40_000);
    culprit.delete("/a/x", -1).unwrap();
    tool(&bench, "backup saved --from data --history").ok();
    culprit.delete("/a/y", -1).unwrap();
    let undo = format!("zkfast undo /a saved --by {}", culprit.session);
    let refused = run(&bench, &undo).expect(1, &["saved ends with", "Nothing was changed"]);
    run(&bench, &format!("{undo} {}", offered(&refused, "this source"))).expect(0, &["1 created"]);
}

/// Danger: yesterday's file has "no change" for the last hour.
#[test]
fn file_that_ends_before_the_period_is_reported() {
    let (bench, mut log) = (bench(&[]), PastLog::default());
    log.time_ms = wall_ms() - 86_400_000;
    log.create("/a", None);
    log.write(&bench.home.path().join("old"));
    for range in ["--since 1h", "--until 1h", "--until 0x5"] {
        tool(&bench, &format!("history /a old/data/version-2/log.1 {range}"))
            .fails(3, "lacks the transactions after 0x1 (");
    }
    // A server's directory gets no transactions while the server is idle.
    tool(&bench, "history /a old/data --since 1h").expect(0, &["No change"]);
}
