//! A bad delete: `zkfast history` names its client, and prints the command that undoes it.

use serde_json::Value;
use std::{
    path::Path,
    process::Command,
    sync::{Arc, Mutex},
    thread::{self, JoinHandle},
    time::Instant,
};
use support::{
    Client, Handshake, Kind, Server, Settings, await_that,
    cluster::{Cluster, Shape, pause_polling},
};

/// Runs a shell command that has `zkfast` on its PATH, and returns its standard output.
#[track_caller]
pub(super) fn zkfast(script: &str, code: i32) -> String {
    let script = format!("zkfast() {{ \"$0\" \"$@\"; }}; {script}");
    let output = Command::new("bash").args(["-c", &script, support::program()]).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// One client on each server, which creates znodes until this is dropped.
pub(super) struct Writers {
    acknowledged: Arc<Mutex<Vec<String>>>,
    threads: Vec<JoinHandle<usize>>,
}

impl Writers {
    pub(super) fn start(cluster: &Cluster) -> Self {
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        let start = |(index, address)| {
            let acknowledged = Arc::downgrade(&acknowledged);
            thread::spawn(move || {
                let (mut client, mut failures, begun) = (None, 0, Instant::now());
                for number in (0..1_000_000).take_while(|_| acknowledged.strong_count() > 0) {
                    let path = format!("/load-{index}-{number}");
                    client =
                        client.or_else(|| Client::handshake_if_up(address, &Handshake::new(30_000))?.ok());
                    if client.as_mut().and_then(|client| client.try_create(&path)) == Some(Ok(())) {
                        acknowledged.upgrade().inspect(|all| all.lock().unwrap().push(path));
                    } else {
                        (client, failures) = (None, failures + 1);
                        pause_polling(begun);
                    }
                }
                failures
            })
        };
        Self { threads: cluster.addresses().into_iter().enumerate().map(start).collect(), acknowledged }
    }

    pub(super) fn await_progress(&self) {
        let goal = self.acknowledged.lock().unwrap().len() + 20;
        await_that("more writes", || self.acknowledged.lock().unwrap().len() > goal);
    }

    /// The created paths, and the number of failed attempts.
    pub(super) fn finish(self) -> (Vec<String>, usize) {
        let paths = self.acknowledged.lock().unwrap().clone();
        drop(self.acknowledged);
        (paths, self.threads.into_iter().map(|thread| thread.join().unwrap()).sum())
    }
}

/// `history_code` is the exit code of `history`, which is 3 if a member lacks a period.
fn delete_is_undone(lines: &[&str], history_code: i32) {
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::with(lines));
    let writers = Writers::start(&cluster);
    let mut app = cluster.server(0).client(30_000);
    app.create("/it's a queue", b"", 0).unwrap();
    let items: Vec<_> = (0..40).map(|_| app.create("/it's a queue/", b"old", 2).unwrap().0).collect();
    let mut culprit = cluster.server(1).client(30_000);
    assert_eq!(
        [&b"bare-secret"[..], b"mal\x1b[2J\nlory:secret"].map(|login| culprit.auth("digest", login)),
        [0, 0]
    );
    items
        .iter()
        .map(String::as_str)
        .chain(["/it's a queue"])
        .for_each(|path| culprit.delete(path, -1).unwrap());
    let address = culprit.stream().local_addr().unwrap();
    culprit.close();
    app.create("/it's a queue", b"", 0).unwrap();
    let newer: Vec<_> = (0..3).map(|_| app.create("/it's a queue/", b"new", 2).unwrap().0).collect();
    for index in [0, 1, 2, 1, 1, 1] {
        cluster.stop(index);
        writers.await_progress();
        cluster.join(index);
    }

    let history = |index, more: &str| {
        zkfast(
            &format!("zkfast history \"/it's a queue\" {} {more}", cluster.zoo_cfg(index).display()),
            history_code,
        )
    };
    let (output, sessions) = (history(1, ""), cluster.data_dir(1).join("zkfast_sessions.log"));
    let line = format!("deleteall /it's a queue (41 znodes) by digest:mal_[2J_lory from {address}");
    assert!(
        output.contains(&line)
            && output.contains("Searched 0x100000001 (")
            && output.matches("--only delete").count() == 1,
        "{output}"
    );
    assert!(!std::fs::read_to_string(&sessions).unwrap().contains("secret"));
    assert!(history(2, "").contains("For the clients of server 2, run this there"));
    assert!(history(2, &format!("--sessions {}", sessions.display())).contains(&line));
    let undo = output
        .lines()
        .skip_while(|text| !text.contains(&line))
        .find_map(|line| line.strip_prefix("  undo: "))
        .unwrap();
    assert_eq!(zkfast(undo, 3).matches("conflict /").count(), 3);

    let mut app = cluster.server(1).client(30_000);
    let (paths, _) = writers.finish();
    assert!(app.create("/it's a queue/", b"", 2).unwrap().0 > items[39]);
    for item in &items {
        assert_eq!(
            app.get(item, false).unwrap().0.unwrap(),
            if newer.contains(item) { b"new" } else { b"old" }
        );
    }
    let names = std::collections::BTreeSet::from_iter(app.children("/", false).unwrap().0);
    assert!(paths.iter().all(|path| names.contains(&path[1..])));
}

/// Danger: the snapshots of a few restarts purge the delete.
#[test]
fn delete_is_undone_after_rolling_restarts_under_load() {
    delete_is_undone(&[], 0);
}

/// Danger: each restarted member gets the leader's snapshot, which replaces the logs that have the delete.
#[test]
fn delete_is_undone_after_members_have_received_snapshots() {
    delete_is_undone(&["forceSnapshotSync=true"], 3);
}

fn deletes(path: &str, source: &Path) -> Vec<String> {
    let reply: Value =
        serde_json::from_str(&zkfast(&format!("zkfast history {path} {} --json", source.display()), 0))
            .unwrap();
    let line = |row: &Value| {
        format!("{} {} {} {}", row["action"], row["path"], row["count"], row["undo"].is_string())
            .replace('"', "")
    };
    reply["changes"].as_array().unwrap().iter().map(line).filter(|line| line.starts_with("delete")).collect()
}

/// Danger: one line stands for deletes that no single restore can undo, or its command restores more than was deleted.
#[test]
fn deletes_are_grouped_by_what_one_command_restores() {
    let home = support::directory();
    let server = Server::start(Kind::Zkfast, home.path(), &Settings::default());
    let mut client = server.client(30_000);
    let steps = "+/a +/a/x +/a/y +/a/x/1 +/a/y/1 +/b -/a/x/1 -/a/y/1 -/a/x -/a/y -/a -/b +/q +/q/1 -/q/1 +/q/2 -/q/2 -/q e/lock -/lock";
    for (action, path) in steps.split(' ').map(|step| step.split_at(1)) {
        if action == "-" {
            client.delete(path, -1)
        } else {
            client.create(path, b"", (action == "e").into()).map(drop)
        }
        .unwrap();
    }
    let (data, backup) = (home.path().join("data"), home.path().join("backup"));
    zkfast(&format!("zkfast backup {} --from {} --history", backup.display(), data.display()), 0);
    for source in [&data, &backup] {
        let all = [
            "deleteall /a 5 true",
            "delete /b 1 true",
            "delete /q/1 1 true",
            "deleteall /q 2 true",
            "delete /lock 1 false",
        ];
        assert_eq!(deletes("/", source), all);
        assert_eq!(deletes("/a/y/1", source), all[..1]);
        assert!(
            zkfast(&format!("zkfast log dump {} --path /never 2>&1", source.display()), 0)
                .contains("searched 0x1 (")
        );
    }
}

/// Danger: writes during a recursive delete are lost, consumed items return, or a sequence number is issued again.
#[test]
fn undo_keeps_the_writes_between_the_deletes() {
    let home = support::directory();
    let server = Server::start(Kind::Zkfast, home.path(), &Settings::default());
    let (mut culprit, mut app) = (server.client(30_000), server.client(30_000));
    for path in ["/q", "/q/a", "/q/b", "/q/done"] {
        app.create(path, b"old", 0).unwrap();
    }
    for _ in 0..20 {
        let item = culprit.create("/q/", b"", 2).unwrap().0;
        culprit.delete(&item, -1).unwrap();
    }
    culprit.create("/q/c", b"", 0).unwrap();
    culprit.delete("/q/a", -1).unwrap();
    app.set("/q/b", b"new", -1).unwrap();
    app.create("/q/d", b"", 0).unwrap();
    let issued = app.create("/q/", b"", 2).unwrap().0;
    [&issued, "/q/done"].iter().for_each(|path| app.delete(path, -1).unwrap());
    ["/q/b", "/q/c", "/q/d", "/q"].iter().for_each(|path| culprit.delete(path, -1).unwrap());
    assert_eq!(deletes("/q", &home.path().join("data"))[..2], ["delete /q 20 true", "deleteall /q 5 true"]);

    std::fs::write(
        home.path().join("relative.cfg"),
        format!("dataDir=data\nclientPort={}\nclientPortAddress=127.0.0.1", server.address.port()),
    )
    .unwrap();
    let output = zkfast(&format!("cd {} && zkfast history /q ./relative.cfg", home.path().display()), 0);
    let undo = output.lines().skip_while(|line| !line.contains("deleteall")).nth(1).unwrap();
    zkfast(undo.strip_prefix("  undo: ").unwrap(), 0);
    let mut names = app.children("/q", false).unwrap().0;
    names.sort();
    assert_eq!(names, ["a", "b", "c", "d"]);
    assert_eq!(app.get("/q/b", false).unwrap().0.unwrap(), b"new");
    assert!(app.create("/q/", b"", 2).unwrap().0 > issued);
}
