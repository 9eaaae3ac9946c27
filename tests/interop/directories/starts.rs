//! What a server makes of the files in its directory: compressed snapshots, and files under wrong names.

use super::tool::{flip, golden, names, serve, zkfast};
use std::{fs, path::Path, process::Command};
use support::{Kind, Server, Settings, await_that, script, server, tree};

/// P28. Danger: the key is ignored; Apache cannot read what is written; the command `snapshot` sends a mixture of both forms.
#[test]
#[ignore = "needs curl, java"]
fn snapshots_are_compressed_as_the_key_says() {
    for method in ["gz", "snappy"] {
        let home = support::directory();
        let home = home.path();
        let (server, url) = serve(
            home,
            &[&format!("snapshot.compression.method={method}"), "snapCount=20", "historyRetention=0"],
        );
        let mut client = server.client(10_000);
        let first = home.join(format!("data/version-2/snapshot.0.{method}"));
        assert!(first.exists(), "{:?}", names(home, "snapshot."));
        (0..100)
            .for_each(|index| drop(client.create(&format!("/{index}"), &[b'x'; 1000], 0).expect("a znode")));
        // A snapshot is skipped while the previous one is written, so the writes go on.
        await_that("compressed snapshots count for the purge", || {
            client.set("/0", &[b'x'; 1000], -1).expect("a write");
            !first.exists()
        });
        let expected = tree::read(&mut client, "/");
        let curl = |words: &[&str]| {
            script::transcript(
                Command::new("curl")
                    .args(["-qsSf", "--noproxy", "*", "-H@data/zkfast.login"])
                    .args(words)
                    .current_dir(home),
            )
        };
        curl(&[&format!("{url}/commands/snapshot"), "-o", "sent"]);
        zkfast(home, "verify sent").expect(0, &["104 znodes"]);
        // A file of the directory, as an operator may upload it.
        let newest = format!("@data/version-2/{}", names(home, "snapshot.").pop().expect("a snapshot"));
        curl(&[&format!("{url}/commands/restore"), "--data-binary", &newest]);
        server.await_log(&["recovered from", &format!("snapshot.100000002.{method}")]);
        server.kill();
        for snapshot in names(home, "snapshot.") {
            let bytes = fs::metadata(home.join("data/version-2").join(&snapshot)).expect("a file").len();
            assert!(snapshot.ends_with(method) && bytes < 20_000, "{snapshot}: {bytes} bytes");
        }
        // Debian's Apache has no snappy on its class path.
        for kind in [Kind::Zkfast].into_iter().chain((method == "gz").then_some(Kind::Apache)) {
            let server = Server::start(kind, home, &Settings::default());
            tree::assert_equal(&expected, &tree::read(&mut server.client(10_000), "/"), method);
        }
    }
}

/// Danger: a server starts empty beside the only copy of the data, and its ensemble replicates that. Or one that has run for years
/// beside an operator's copy does not start any more.
#[test]
fn a_misnamed_file_stops_the_start_and_a_copy_does_not() {
    let source = support::directory();
    golden("apache-3.9.5-snappy", source.path());
    zkfast(source.path(), "backup backup --from data").expect(0, &[]);
    let (snapshot, log) = ("data/version-2/snapshot.22a.snappy", "data/version-2/log.22c");
    for (file, name, cure) in [
        (snapshot, "version-2/snapshot.0x22a.snappy", "rename it to snapshot.22a.snappy"),
        (snapshot, "version-2/Snapshot.22a", "zkfast restore"),
        (snapshot, "version-2/snapshot.22a.snappy.bak", "zkfast restore"),
        (snapshot, "version-2/backup", "zkfast restore"),
        (log, "version-2/log.0x22c", "Rename it to log.22c"),
        ("backup", "version-2/monday", "this is a backup"),
        (snapshot, "snapshot.22a.snappy", "Move the snapshots and logs there"),
        (snapshot, "version-2/version-2/snapshot.22a.snappy", "Move the snapshots and logs there"),
        (snapshot, "version-2/restoring/snapshot.22a.snappy", "a restore was interrupted"),
    ] {
        let home = support::directory();
        let path = home.path().join("data").join(name);
        fs::create_dir_all(path.with_file_name("")).expect("a directory");
        fs::copy(source.path().join(file), path).expect("a copy");
        let Err((status, log)) = Server::start_or_refuse(Kind::Zkfast, home.path(), &Settings::default())
        else {
            panic!("it starts beside {name}");
        };
        assert!(status.code() == Some(3) && log.contains(cure), "{name}: {status}\n{log}");
        zkfast(home.path(), "verify data").expect(1, &[cure]);
        configure(home.path(), "");
        zkfast(home.path(), "check zoo.cfg").expect(1, &[cure]);
    }
    let home = source.path();
    for (file, name) in [
        (log, "log.22c.fixed"),
        (snapshot, "snapshot.104.bak"),
        (snapshot, "snapshot.999.tmp"),
        ("expected.json", "log.txt"),
        (log, "old.log"),
        (snapshot, "sunday"),
        ("backup", "monday"),
    ] {
        fs::copy(home.join(file), home.join("data/version-2").join(name)).expect("a copy");
    }
    let (server, _) = serve(home, &["extendedTypesEnabled=true"]);
    assert!(server.client(10_000).exists("/golden", false).is_ok());
}

/// Danger: a server whose `dataDir` names `version-2` serves an empty tree beside its data, or does not start.
#[test]
fn a_data_dir_that_names_version_2_serves_the_data_there() {
    let home = support::directory();
    let inner = home.path().join("data/version-2");
    let start = |lines: &[String]| {
        Server::start(Kind::Zkfast, home.path(), &Settings { lines: lines.to_vec(), ..Settings::default() })
    };
    let mistake = [format!("dataDir={}", inner.display())];
    for (round, lines) in [&[][..], &mistake, &mistake, &[]].into_iter().enumerate() {
        let server = start(lines);
        let mut client = server.client(10_000);
        assert_eq!(client.children("/", false).expect("the root").0.len(), 1 + round);
        client.create(&format!("/{round}"), b"", 0).expect("a node");
        if !lines.is_empty() {
            server.await_log(&["names version-2 itself"]);
        }
        server.stop();
    }
    // Apache has run with the mistake, so the data that counts lies one level lower.
    let apaches = support::directory();
    golden("apache-3.9.5-snappy", apaches.path());
    fs::rename(apaches.path().join("data/version-2"), inner.join("version-2")).expect("Apache's data");
    let server = start(&mistake);
    assert!(server.client(10_000).exists("/golden", false).is_ok());
    server.await_log(&["that this server does not read"]);
}

/// Writes `zoo.cfg` for the directory `data`, with these further lines.
fn configure(home: &Path, lines: &str) -> Settings {
    let settings = Settings { lines: vec![lines.to_owned()], ..Settings::default() };
    fs::rename(server::write_config(home, server::free_port(), &settings), home.join("zoo.cfg"))
        .expect("zoo.cfg");
    settings
}

/// ZOOKEEPER-3056. Danger: data from ZooKeeper 3.4 passes `check` and does not start, or starts and cannot be backed up first.
#[test]
fn tools_and_server_agree_on_logs_without_a_snapshot() {
    let home = support::directory();
    let home = home.path();
    golden("apache-3.9.5-snappy", home);
    let state = |source| {
        let report = zkfast(home, &format!("verify {source} --json")).expect(0, &[]).json();
        (report["last"].clone(), report["znodes"].clone())
    };
    let expected = state("data");
    zkfast(home, "backup whole --from data").expect(0, &[]);
    for name in names(home, "snapshot.") {
        fs::remove_file(home.join("data/version-2").join(name)).expect("a snapshot");
    }
    let commands = ["check zoo.cfg", "verify zoo.cfg", "backup backup --force --from zoo.cfg"];
    Server::assert_refused(home, &configure(home, ""), 1, &["but no snapshot", "snapshot.trust.empty=true"]);
    for command in commands.iter().chain(&["verify data", "backup backup --from data"]) {
        zkfast(home, command).expect(1, &["snapshot.trust.empty=true"]);
    }

    fs::write(home.join("java.env"), "JVMFLAGS=-Dzookeeper.snapshot.trust.empty=true").expect("java.env");
    assert_eq!(state("zoo.cfg"), expected);
    fs::remove_file(home.join("java.env")).expect("java.env");
    let settings = configure(home, "snapshot.trust.empty=true\nextendedTypesEnabled=true");
    for command in commands {
        zkfast(home, command).expect(0, &[]);
    }
    assert!(names(home, "snapshot.").is_empty(), "the tools change nothing");
    zkfast(home, "restore whole --data-dir expected").expect(0, &[]);
    zkfast(home, "restore backup --data-dir found").expect(0, &[]);
    zkfast(home, "snapshot diff expected found --stat").expect(0, &[]);
    Server::start(Kind::Zkfast, home, &settings);
}

/// Danger: `check` passes files that stop the start, or fails for files that the start does not read.
#[test]
fn check_fails_for_exactly_the_damage_that_stops_the_start() {
    let member = format!(
        "standaloneEnabled=false\nserver.1=127.0.0.1:{}:{}",
        server::free_port(),
        server::free_port()
    );
    for (name, lines, starts) in [
        ("log.22c", "", false),
        ("log.1", "", true),
        ("currentEpoch", &*member, false),
        ("currentEpoch", "", true),
    ] {
        let home = support::directory();
        let home = home.path();
        golden("apache-3.9.5-snappy", home);
        fs::write(home.join("data/myid"), "1").expect("myid");
        let file = home.join("data/version-2").join(name);
        if file.exists() {
            flip(&file, 40)
        } else {
            fs::write(file, "none").expect("a file")
        }
        let settings =
            configure(home, &format!("extendedTypesEnabled=true\ninitLimit=10\nsyncLimit=5\n{lines}"));
        zkfast(home, "check zoo.cfg").expect(i32::from(!starts), &[if starts { "0 errors" } else { name }]);
        if starts {
            drop(Server::start(Kind::Zkfast, home, &settings));
        } else {
            Server::assert_refused(home, &settings, 1, &[name]);
        }
    }
}
