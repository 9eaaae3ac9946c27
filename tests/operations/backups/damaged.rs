//! `backup --from`, `verify` and the restores, on files that have lost acknowledged writes.

use super::{data_file, follow_advice, restored_count, run, serve, write};
use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::Path,
};
use support::{Client, Kind, Server, Settings, client, damage::Damage, script};
use zkfast_storage::records::Records;
use zkfast_wire::OpCode;

/// The offset of the record with this index.
fn record_offset(log: &Path, index: usize) -> u64 {
    Records::new(&fs::read(log).expect("a log")).nth(index).expect("a record").offset as u64
}

/// Danger: the tools take damage in the open log for a write in progress, and the next crash is a surprise.
#[test]
fn damage_in_the_log_of_a_running_server_is_reported() {
    // The session and /app come first. The last record is in the last flush.
    for (damage, index, kept) in [
        (Damage::FlippedBit, 12, Some(10)),
        (Damage::FlippedBit, 51, Some(49)),
        (Damage::ZeroedPage, 20, None),
    ] {
        let home = support::directory();
        let (home, server) = (home.path(), serve(home.path()));
        let mut client = server.client(60_000);
        write(&mut client, 50);
        let log = data_file(home, "log.1");
        damage.apply(&log, record_offset(&log, index) + 100);

        run(home, "zkfast verify zoo.cfg").expect(1, &["start: fails", "log.1 is damaged"]);
        assert!(run(home, "zkfast check zoo.cfg").out.contains("log.1 is damaged"));
        run(home, "zkfast log dump data").expect(1, &["damaged after"]);
        let refusal = run(home, "zkfast backup part --from zoo.cfg").expect(1, &["log.1 is damaged"]);
        assert!(!home.join("part").exists());
        follow_advice(home, &refusal).expect(3, &["Wrote part"]);
        assert!(kept.is_none_or(|kept| restored_count(home, "part") == kept));
        run(home, &format!("zkfast backup whole --server {}", server.admin_url())).expect(0, &[]);
        assert_eq!(restored_count(home, "whole"), 50);
        server.kill();
        Server::assert_refused(home, &Settings::default(), 1, &["log.1 is damaged"]);
    }
}

/// Danger: bytes that a start cuts off as a torn write are reported as damage.
#[test]
fn unfinished_write_in_the_log_of_a_running_server_is_no_damage() {
    let home = support::directory();
    let (home, server) = (home.path(), serve(home.path()));
    let mut client = server.client(60_000);
    write(&mut client, 50);
    let log = File::options().write(true).open(data_file(home, "log.1")).expect("a log");
    log.write_all_at(&[7; 512], 8 * 4096).expect("a sector of a later flush");
    drop(log);
    run(home, "zkfast verify zoo.cfg").expect(0, &["start: succeeds"]);
    run(home, "zkfast backup b --from zoo.cfg").expect(0, &[]);
    assert_eq!(restored_count(home, "b"), 50);
    server.kill();
    assert_eq!(serve(home).client(10_000).children("/app", false).expect("/app").0.len(), 50);
}

/// Danger: a record that is being appended, a new log or a purge fails a backup, or shortens it.
#[test]
fn backup_of_the_files_of_a_busy_server_has_every_earlier_write() {
    let home = support::directory();
    let home = home.path();
    let settings = Settings { snap_count: 2000, ..Settings::with(&["historyRetention=0"]) };
    let server = Server::start(Kind::Zkfast, home, &settings);
    let (mut writer, mut marker) = (server.client(60_000), server.client(60_000));
    writer.create("/n", b"", 0).expect("a znode");
    std::thread::scope(|scope| {
        let backups = scope.spawn(|| {
            for round in 1..=10 {
                write(&mut marker, 1);
                run(home, "zkfast backup b --force --from data").expect(0, &[]);
                assert_eq!(restored_count(home, "b"), round);
            }
        });
        while !backups.is_finished() {
            writer.call_all((0..20).map(|_| (OpCode::SetData, client::set("/n", Some(&[7; 1000]), -1))));
        }
    });
}

fn children(client: &mut Client) -> usize {
    client.children("/golden", false).map_or(0, |(names, _)| names.len())
}

/// Danger: a log of Apache's is gone, the digests prove it, and the rest is backed up and restored as the
/// whole.
#[test]
fn tree_that_contradicts_its_digests_takes_salvage() {
    let home = support::directory();
    let home = home.path();
    let golden = script::test_file("golden/apache-3.9.5-plain");
    run(home, &format!("cp -r '{}' data; cd data/version-2; rm snapshot.242 log.16f", golden.display())).ok();
    let refusal = run(home, "zkfast backup part --from data").expect(1, &["Nothing was written"]);
    assert!(!home.join("part").exists());
    follow_advice(home, &refusal).expect(3, &["through 0x268"]);

    let words = ["digests do not match"];
    run(home, "zkfast verify part").expect(1, &words);
    let refusal = run(home, "zkfast restore part --data-dir new").expect(1, &words);
    assert!(!home.join("new").exists());
    follow_advice(home, &refusal).expect(3, &["Restored the state of 0x268"]);
    run(home, "zkfast restore part --data-dir early --until 0x16e").expect(0, &["state of 0x16e"]);

    let server = Server::fresh(Kind::Zkfast, &Settings::with(&["extendedTypesEnabled=true"]));
    let restore = format!("ZKFAST_LOGIN=carol:pw zkfast cli --server {} restore /golden", server.address);
    for source in ["part", "data"] {
        run(home, &format!("{restore} {source}")).expect(1, &["add -salvage"]);
    }
    let mut client = server.client(10_000);
    assert_eq!(children(&mut client), 0);
    run(home, &format!("{restore} part -salvage")).expect(3, &words);
    assert!(children(&mut client) > 0);
}

/// Danger: a directory whose newest data is gone yields a backup of an older state.
#[test]
fn backup_of_a_directory_that_has_lost_files_is_refused() {
    let original = support::directory();
    for is_killed in [false, true] {
        let server = serve(original.path());
        write(&mut server.client(60_000), 10);
        if is_killed { server.kill() } else { assert!(server.stop().success()) }
    }
    for (loss, words) in [
        ("rm log.d", "log.d is missing or empty"),
        ("rm log.*", "log.d is missing or empty"),
        (": > log.d", "log.d is missing or empty"),
        (": > log.d; truncate -s 64K log.d", "log.d is missing or empty"),
        ("rm log.* neededLog", "there is no log in"),
        ("rm log.1; truncate -s 100 snapshot.c", "transactions are missing"),
        ("rm snapshot.*", "but no snapshot"),
        ("rm log.* snapshot.*", "no usable snapshot"),
    ] {
        let home = support::directory();
        let home = home.path();
        run(home, &format!("cp -r '{}/data' .; cd data/version-2; {loss}", original.path().display())).ok();
        run(home, "zkfast backup b --from data --data-log-dir data").expect(1, &[words]);
        assert!(!home.join("b").exists() && run(home, "zkfast verify data").code != 0, "{loss}");
    }
    let home = original.path();
    run(home, "truncate -s 100 data/version-2/snapshot.c; zkfast backup b --from data")
        .expect(0, &["snapshot.c is passed over"]);
    assert_eq!(restored_count(home, "b"), 20);
}
