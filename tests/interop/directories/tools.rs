//! `zkfast log`, `snapshot` and `verify`.

use super::tool::{self, flip, golden, names, zkfast, zxid};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    io::{BufRead, BufReader, BufWriter, Write},
    path::Path,
    process::Stdio,
};
use support::{Kind, Server, Settings, process, script, variable};
use zkfast_storage::{
    records::Records,
    segment::{LOG_HEADER, RECORD_OVERHEAD_BYTES, put_record},
};
use zkfast_wire::{
    Acl, OpCode, SessionId, Txn, TxnHeader, Zxid,
    txn::{CreateTxn, CreateTxnMode},
};

const APACHE: &str = "apache-3.9.5-plain";
const OWN: &str = "zkfast-0da30ee/standalone-killed.tar.gz";

/// All data directories in `tests/golden`.
fn all_golden() -> Vec<String> {
    let mut all = Vec::new();
    for entry in fs::read_dir(script::test_file("golden")).expect("a directory").flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.path().join("version-2").exists() {
            all.push(name);
        } else if name.starts_with("zkfast-") {
            let archives = fs::read_dir(entry.path()).expect("a directory").flatten();
            all.extend(archives.map(|archive| format!("{name}/{}", archive.file_name().display())));
        }
    }
    assert!(all.len() >= 7, "{all:?}");
    all
}

/// O113, O114. Danger: the tools read only what this build writes, or print something else than the server showed.
#[test]
fn every_golden_directory_dumps_verifies_and_is_restored() {
    for name in all_golden() {
        let home = support::directory();
        let (home, expected) = (home.path(), golden(&name, home.path()));
        let report = zkfast(home, "verify data --output json").expect(0, &[]).json();
        assert_eq!((&report["result"], &report["znodes"]), (&json!("ok"), &json!(expected.len())), "{name}");
        let transactions = zkfast(home, "log dump data --output json").json_lines();
        assert_eq!(report["transactions"], transactions.len(), "{name}");
        assert_eq!(transactions.last().expect("some")["zxid"], report["last"], "{name}");
        assert_eq!(
            zkfast(home, "log dump data/version-2 -d").expect(0, &[]).out.lines().count(),
            transactions.len()
        );
        for snapshot in names(home, "snapshot.") {
            zkfast(home, &format!("snapshot dump data/version-2/{snapshot}"))
                .expect(0, &["/zookeeper/quota "]);
        }

        // The last state, which only snapshot and logs together have.
        zkfast(home, "backup backup --from data --whole-log --history").expect(0, &[]);
        zkfast(home, "restore backup --data-dir new").expect(0, &[]);
        let nodes = zkfast(home, "snapshot dump new --data --output json").json_lines();
        let lasting = expected.iter().filter(|(_, node)| node["ephemeralOwner"] == 0);
        assert_eq!(nodes.len(), lasting.count(), "{name}: neither sessions nor ephemerals are left");
        for node in nodes
            .iter()
            .filter(|node| node["path"].as_str().is_some_and(|path| !path.starts_with("/zookeeper")))
        {
            let shown = &expected[node["path"].as_str().expect("a path")];
            assert_eq!(
                (&node["data"], &node["version"]),
                (&shown["data"], &shown["version"]),
                "{name}: {node}"
            );
            assert_eq!(
                (zxid(&node["mzxid"]), &node["acl"][0]["id"]),
                (shown["mzxid"].as_i64().expect("a zxid"), &shown["acl"][0][2])
            );
        }
    }
}

/// Danger: `verify` passes a directory on which the server does not start, or in which a transaction has changed.
#[test]
fn a_flipped_byte_is_found_and_its_file_named() {
    for name in [APACHE, "apache-3.9.5-snappy", OWN] {
        let home = support::directory();
        let home = home.path();
        golden(name, home);
        for file in [names(home, "log."), names(home, "snapshot.")].concat() {
            let path = home.join("data/version-2").join(&file);
            let bytes = fs::read(&path).expect("a file");
            let end = if file.starts_with("log.") {
                Records::new(&bytes).last().expect("records").end
            } else {
                bytes.len()
            };
            for offset in [0, 20, 25, end / 3, end / 2, end - 1] {
                flip(&path, offset);
                let ran = zkfast(home, "verify data");
                // Apache's logs have no marks: damage at the very end looks like a torn write.
                let code = if name != OWN && offset == end - 1 && ran.code == 3 { 3 } else { 1 };
                assert!(
                    ran.code == code && ran.out.contains(&file),
                    "{name}, {file}, byte {offset}: {ran:?}"
                );
                flip(&path, offset);
            }
        }
    }
    let home = support::directory();
    let home = home.path();
    golden(OWN, home);
    flip(&home.join("data/version-2/log.1"), 5000);
    let dump = zkfast(home, "log dump data").expect(1, &["log.1, byte ", "log repair"]);
    assert!(dump.out.contains(" 0xdc session "), "the next log is printed all the same");
    fs::remove_file(home.join("data/version-2/log.1")).expect("a file");
    zkfast(home, "verify data").expect(0, &["result: ok"]);
    fs::remove_file(home.join("data/version-2/snapshot.db")).expect("a file");
    zkfast(home, "verify data").expect(1, &["after 0x0 through 0xdb are missing"]);
    zkfast(home, "verify nowhere").expect(2, &["nowhere"]);
    zkfast(home, "log dump data/version-2/snapshot.0").expect(2, &["is a snapshot"]);
}

/// O115, O116. Danger: differences or sizes are attributed to the wrong znode; users' data reaches the terminal as it is.
#[test]
fn snapshots_are_compared_and_summed_up() {
    let home = support::directory();
    let home = home.path();
    let server = Server::start(Kind::Zkfast, home, &Settings::default());
    let mut client = server.client(10_000);
    for (path, data) in
        [("/a", &b"one"[..]), ("/a/b", b"\x1b[2J\n"), ("/a/b/c", &[0xff; 1000]), ("/ab", b""), ("/gone", b"")]
    {
        client.create(path, data, 0).expect("a znode");
    }
    client.create("/a/lock", b"", 1).expect("a znode");
    server.stop();
    let old = format!("data/version-2/{}", names(home, "snapshot.").pop().expect("one"));
    let server = Server::start(Kind::Zkfast, home, &Settings::default());
    let mut client = server.client(10_000);
    client.set("/a", b"two", -1).expect("new data");
    client.set("/ab", b"", -1).expect("the same data");
    client.delete("/gone", -1).expect("a deletion");
    client.create("/new", b"", 0).expect("a znode");
    zkfast(home, "verify data").expect(0, &["result: ok"]);
    let dump = zkfast(home, "log dump data --data --path /a/b/")
        .expect(0, &[r#"create2 /a/b "\u{1b}[2J\n" acl world:anyone:cdrwa"#, "base64:////"]);
    assert_eq!(dump.out.lines().count(), 2, "{dump:?}");
    assert_eq!(zkfast(home, "log dump data --since 0x3 --until 0x5").expect(0, &[]).out.lines().count(), 3);
    server.stop();

    assert_eq!(
        zkfast(home, &format!("snapshot diff {old} data")).expect(1, &[]).out,
        "changed /a (data, version)\nchanged /ab (version)\nremoved /gone\nadded   /new\n"
    );
    let changes =
        zkfast(home, &format!("snapshot diff {old} data --stat --path /ab --output json")).expect(1, &[]);
    assert_eq!(changes.json(), json!({"change": "changed", "path": "/ab", "differs": ["version", "stat"]}));
    assert_eq!(changes.out.lines().count(), 1);
    assert_eq!(zkfast(home, "snapshot diff data data").expect(0, &[]).out, "");
    let summary =
        zkfast(home, "snapshot summary data --path /a --depth 1 --output json").expect(0, &[]).json();
    let row = |path, bytes, znodes, ephemerals| json!({"path": path, "bytes": bytes, "znodes": znodes, "ephemerals": ephemerals});
    assert_eq!(
        summary["subtrees"],
        json!([row("/a", 1027, 4, 1), row("/a/b", 1015, 2, 0), row("/a/lock", 7, 1, 1)])
    );
    zkfast(home, "snapshot summary data --top 2")
        .expect(0, &["largest znode: /a/b/c, 1000 bytes", "smaller ones"]);
    flip(&home.join(&old), 200);
    zkfast(home, &format!("snapshot diff {old} data")).expect(2, &["damaged snapshot"]);
    zkfast(home, &format!("snapshot dump {old}")).expect(1, &["damaged snapshot"]);
}

/// A directory whose server was killed after it had created `/n0` to `/n59` in three logs, and has no snapshot of them.
fn three_logs(kind: Kind, home: &Path) {
    for part in 0..3 {
        let server = Server::start(kind, home, &Settings::default());
        let mut client = server.client(10_000);
        (part * 20..part * 20 + 20)
            .for_each(|index| drop(client.create(&format!("/n{index}"), b"data", 0).expect("a znode")));
        server.kill();
    }
    // Apache writes one at each start.
    for snapshot in &names(home, "snapshot.")[1..] {
        fs::remove_file(home.join("data/version-2").join(snapshot)).expect("a file");
    }
}

/// The path of the second log, and where the creation of `znode` begins in it.
fn record_of(home: &Path, znode: &str) -> (String, usize) {
    let log = format!("data/version-2/{}", names(home, "log.")[1]);
    let bytes = fs::read(home.join(&log)).expect("a log");
    let is_it = |transaction| matches!(Txn::decode_record(transaction), Ok((_, Txn::Create(create), _)) if create.path == znode);
    let offset = Records::new(&bytes).find(|record| is_it(record.transaction)).expect("its record").offset;
    (log, offset)
}

/// The numbers of the znodes that a server of this kind finds.
fn found_by(kind: Kind, home: &Path) -> Vec<u32> {
    let server = Server::start(kind, home, &Settings::default());
    let (children, _) = server.client(10_000).children("/", false).expect("the root");
    server.kill();
    let mut numbers: Vec<u32> =
        children.iter().filter_map(|name| name.strip_prefix('n')?.parse().ok()).collect();
    numbers.sort_unstable();
    numbers
}

/// O113. Danger: a repair loses the original, or more than it says; or leaves a log that only one of the two servers reads.
#[test]
#[ignore = "needs java"]
fn a_repaired_log_opens_in_both_servers() {
    let original = support::directory();
    three_logs(Kind::Zkfast, original.path());
    // The znode, the byte of its record, the option, and the znodes that are gone then.
    for (znode, byte, option, gone) in [
        ("/n30", 10, "", 0..0),
        ("/n30", 40, " --skip", 30..31),
        ("/n39", 40, " --skip", 39..40),
        ("/n30", 40, " --cut", 30..60),
    ] {
        let home = support::directory();
        let home = home.path();
        script::transcript(
            std::process::Command::new("cp").arg("-r").arg(original.path().join("data")).arg(home),
        );
        let (log, offset) = record_of(home, znode);
        zkfast(home, &format!("log repair {log}")).expect(0, &["needs no repair"]);
        flip(&home.join(&log), offset + byte);
        let damaged = fs::read(home.join(&log)).expect("a log");
        Server::assert_refused(home, &Settings::default(), 1, &["log repair"]);
        if !option.is_empty() {
            zkfast(home, &format!("log repair {log}"))
                .expect(1, &["was not changed", &format!("at byte {offset}"), "1 later logs"]);
        }
        let report = zkfast(home, &format!("log repair {log}{option} --output json")).expect(0, &[]).json();
        assert_eq!(report["lost"].as_array().map(Vec::len), Some(usize::from(!gone.is_empty())), "{report}");
        let kept = Path::new(report["originals"].as_str().expect("a folder"))
            .join(Path::new(&log).file_name().expect("a name"));
        assert!(fs::read(kept).expect("the original") == damaged);
        // A skipped transaction shows in the digests of all later ones.
        zkfast(home, "verify data").expect(if option == " --skip" { 3 } else { 0 }, &[]);
        let expected: Vec<u32> = (0..60).filter(|number| !gone.contains(number)).collect();
        for kind in [Kind::Zkfast, Kind::Apache] {
            assert_eq!(found_by(kind, home), expected, "{kind:?} after {znode}{option}");
        }
    }
    let home = original.path();
    let _server = Server::start(Kind::Zkfast, home, &Settings::default());
    zkfast(home, &format!("log repair {}", record_of(home, "/n30").0)).expect(1, &["is in use by zkfast"]);
}

/// Danger: a cut takes logs away that a later snapshot makes good, and with them acknowledged writes.
#[test]
fn a_cut_before_the_newest_snapshot_costs_no_later_log() {
    let home = support::directory();
    let home = home.path();
    let expected = golden(APACHE, home);
    flip(&home.join("data/version-2/log.1"), 3000);
    // In a dataLogDir of their own.
    fs::create_dir(home.join("logs")).expect("a directory");
    for log in names(home, "log.") {
        fs::rename(home.join("data/version-2").join(&log), home.join("logs").join(log)).expect("a file");
    }
    zkfast(home, "log repair logs/log.1 --cut").expect(2, &["--data-dir"]);
    let report =
        zkfast(home, "log repair logs/log.1 --cut --data-dir data --output json").expect(0, &[]).json();
    assert_eq!(report["cutLogs"], 0);
    assert_eq!(
        zkfast(home, "verify data --data-log-dir logs --output json").json()["znodes"],
        expected.len()
    );
}

/// Runs a dump that prints `lines` lines at least, and returns its peak memory just before its end, in KiB.
fn peak_kib(home: &Path, words: &str, lines: usize) -> u64 {
    let mut child = tool::command(home, words).stdout(Stdio::piped()).spawn().expect("zkfast");
    let mut out = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    // What is left is more than the pipe holds, so the process is still there.
    assert_eq!(out.by_ref().take(lines - 5000).count(), lines - 5000);
    let peak = process::status_kib(child.id(), "VmHWM:");
    assert!(out.count() >= 5000 && child.wait().expect("its end").success());
    peak.expect("a peak")
}

/// Danger: the tools hold or map a whole file, and fail on the directory of a large server.
#[test]
#[ignore = "slow"]
fn dumps_take_memory_that_does_not_grow_with_the_files() {
    let znodes: usize = variable("ZKFAST_DUMPED_ZNODES").unwrap_or(100_000);
    let home = support::directory();
    let home = home.path();
    Server::start(Kind::Zkfast, home, &Settings::default()).kill();
    let mut log = BufWriter::new(File::create(home.join("data/version-2/log.1")).expect("a file"));
    log.write_all(&LOG_HEADER).expect("a header");
    for index in 1..=znodes {
        let (path, mode) = (format!("/{index}").into(), CreateTxnMode::Create { ephemeral: false });
        let txn = Txn::Create(CreateTxn {
            path,
            data: Some(&[b'x'; 600]),
            acl: vec![Acl::OPEN],
            parent_cversion: index as i32,
            mode,
        });
        let header = TxnHeader {
            session: SessionId(1),
            cxid: 1,
            zxid: Zxid(index as i64),
            time_ms: 1,
            kind: OpCode::Create,
        };
        let mut transaction = Vec::new();
        txn.encode_record(&header, &mut transaction);
        let mut record = vec![0; transaction.len() + RECORD_OVERHEAD_BYTES];
        put_record(&mut record, &transaction);
        log.write_all(&record).expect("a record");
    }
    log.flush().expect("a log");
    zkfast(home, "backup backup --from data").expect(0, &[]);
    fs::write(home.join("zoo.cfg"), "dataDir=new\nsnapshot.compression.method=snappy\n").expect("a file");
    let restored: Value = zkfast(home, "restore backup --config zoo.cfg --output json").expect(0, &[]).json();
    assert_eq!(restored["znodes"], znodes + 4);
    for words in ["log dump data", "log dump backup", "snapshot dump zoo.cfg"] {
        let peak = peak_kib(home, words, znodes);
        println!("{words}: {znodes} znodes, {peak} KiB");
        assert!(peak < 40 << 10, "{words}: {peak} KiB");
    }
}
