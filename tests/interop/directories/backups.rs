//! `zkfast backup` and `zkfast restore` with one server.

use super::tool::{Follower, flip, golden, names, serve, zkfast, zxid};
use std::{fs, os::unix::fs::PermissionsExt, process::Command};
use support::{
    Client, Kind, Process, Refusal, Server, Settings,
    authority::{self, Authority},
    await_that, client, script, server, tree,
};
use zkfast_wire::{Acl, Id, OpCode, Perms};

/// Creates `count` znodes below `/app`, and returns the zxid of the last.
fn write(client: &mut Client, count: usize) -> i64 {
    let _ = client.create("/app", b"", 0);
    (0..count).map(|_| client.create("/app/n", &[7; 50], 2).expect("a znode").1.czxid.0).last().expect("some")
}

/// Danger: a restore overwrites data unasked; leaves a lock with two holders, or clients that refuse the server for good; or ends the
/// default purging, so that the disk fills.
#[test]
fn a_restored_server_has_the_tree_no_sessions_and_higher_zxids() {
    let home = support::directory();
    let home = home.path();
    let log_dir = format!("dataLogDir={}", home.join("logs").display());
    let (server, url) = serve(home, &[&log_dir]);
    let config = format!("zoo-{}.cfg", server.address.port());
    let mut client = server.client(10_000);
    write(&mut client, 50);
    client.create("/lock", b"", 1).expect("a lock");
    let expected = tree::read(&mut client, "/app");
    zkfast(home, &format!("backup backup --server {url}")).expect(0, &["Wrote backup"]);
    assert_eq!(fs::metadata(home.join("backup")).expect("a file").permissions().mode() & 0o777, 0o600);
    zkfast(home, &format!("backup backup --server {url}")).expect(1, &["exists", "--force"]);
    zkfast(home, &format!("backup of-files --from {config}")).expect(0, &["through 0x35"]);
    write(&mut client, 5);
    zkfast(home, &format!("restore backup --config {config} --force")).expect(1, &["is in use by zkfast"]);
    server.stop();
    zkfast(home, &format!("restore backup --config {config}")).expect(1, &["has data", "--force"]);

    // The second time clients have seen the epoch of the first.
    for (round, backup) in [(1, "backup"), (2, "of-files")] {
        let report = zkfast(home, &format!("restore {backup} --config {config} --force --output json"))
            .expect(0, &[])
            .json();
        assert_eq!((zxid(&report["restored"]), &report["sessionsClosed"]), (0x35, &1.into()));
        zkfast(home, &format!("verify data/version-2/before-restore-{round} --data-log-dir logs/version-2/before-restore-{round}")).expect(0, &[]);
        let (server, _) = serve(home, &[&log_dir, "snapCount=20", "historyRetention=0"]);
        assert_eq!(client.again(server.address).err(), Some(Refusal::Expired));
        client = server.client(10_000);
        tree::assert_equal(&expected, &tree::read(&mut client, "/app"), backup);
        assert_eq!(client.exists("/lock", false), Err(-101));
        let first = format!("snapshot.{:x}", zxid(&report["zxid"]));
        assert!(names(home, "snapshot.").contains(&first));
        await_that("the restored snapshot is purged", || {
            write(&mut client, 20) > 0 && !names(home, "snapshot.").contains(&first)
        });
        server.stop();
    }
}

/// Danger: `--follow` goes on writing to a file that nobody can read any more, and reports success.
#[test]
fn a_followed_backup_is_not_lost_silently() {
    let home = support::directory();
    let (home, file) = (home.path(), home.path().join("backup"));
    let (server, url) = serve(home, &[]);
    let mut client = server.client(10_000);
    let follower = Follower::start(home, &url);
    for source in [format!("--server {url}"), "--from data".to_owned()] {
        zkfast(home, &format!("backup backup --force {source}")).expect(1, &["being written by another"]);
    }
    fs::rename(&file, home.join("renamed")).expect("a file");
    let last = write(&mut client, 3);
    follower.stop();
    assert_eq!(zxid(&zkfast(home, "verify renamed --output json").expect(0, &[]).json()["last"]), last);

    let follower = Follower::start(home, &url);
    fs::remove_file(&file).expect("a file");
    assert!(follower.await_failure().contains("backup was deleted or overwritten"));

    let follower = Follower::start(home, &url);
    fs::write(&file, "").expect("emptied, as by logrotate");
    assert!(follower.await_failure().contains("backup was deleted or overwritten"));
}

/// Danger: half of a backup, or one with a flipped bit, is restored as if it were whole.
#[test]
fn an_interrupted_or_damaged_backup_is_refused_by_name() {
    let home = support::directory();
    let home = home.path();
    let (server, url) = serve(home, &[]);
    let mut client = server.client(10_000);
    let follower = Follower::start(home, &url);
    let early = write(&mut client, 20);
    follower.await_zxid(early);
    let early_bytes = fs::metadata(home.join("backup")).expect("a file").len() as usize;
    zkfast(home, &format!("backup backup --follow --server {url}")).expect(1, &["being written by another"]);
    let last = write(&mut client, 20);
    follower.stop();
    let whole = fs::read(home.join("backup")).expect("a file");
    let refuse = |bytes: &[u8], words: &str| {
        fs::write(home.join("bad"), bytes).expect("a file");
        zkfast(home, "verify bad").expect(1, &["bad", words]);
        zkfast(home, "restore bad --data-dir new").expect(1, &["bad", words]);
        assert!(!home.join("new").exists());
    };
    // Between two frames too.
    for length in [40, whole.len() / 2, early_bytes, whole.len() - 1] {
        refuse(&whole[..length], "truncated");
    }
    let saved =
        zkfast(home, "restore bad --data-dir saved --salvage --output json").expect(3, &["is lost"]).json();
    assert!((early..last).contains(&zxid(&saved["restored"])), "{saved}");
    for offset in (14..whole.len()).step_by(whole.len() / 25).chain([20, 30, 37, whole.len() - 1]) {
        let mut bytes = whole.clone();
        bytes[offset] ^= 1;
        refuse(&bytes, "damaged backup");
    }
    zkfast(home, &format!("backup bad --follow --server {url}")).expect(1, &["damaged backup"]);
    flip(&home.join("bad"), 3);
    zkfast(home, "restore bad --data-dir new").expect(1, &["bad is not a log, a snapshot, a backup"]);
    // What a writer that was killed had begun to append does not count.
    fs::write(home.join("torn"), [&whole[..], &whole[36..200]].concat()).expect("a file");
    assert_eq!(zxid(&zkfast(home, "verify torn --output json").expect(0, &[]).json()["last"]), last);

    // Killed while it waits for its first snapshot. The backup that it was to replace stays.
    server.freeze(true);
    let mut child =
        Process::spawn(&mut super::tool::command(home, &format!("backup backup --force --server {url}")));
    await_that("it has begun", || {
        fs::metadata(home.join("backup.partial")).is_ok_and(|file| file.len() > 36)
    });
    child.kill();
    server.freeze(false);
    refuse(&fs::read(home.join("backup.partial")).expect("a file"), "interrupted");
    assert!(fs::read(home.join("backup")).expect("a file") == whole);
    zkfast(home, &format!("backup backup --force --server {url}")).expect(0, &[]);
    assert!(!home.join("backup.partial").exists());
}

/// Danger: a purge or a restart ends the backup, or leaves a hole in it that a restore replays across.
#[test]
#[ignore = "needs java"]
fn a_backup_follows_through_purges_and_restarts_and_knows_its_gap() {
    let home = support::directory();
    let home = home.path();
    let port = format!("admin.serverPort={}", server::free_port());
    let lines = [&*port, "snapCount=60", "historyRetention=0"];
    let (mut server, url) = serve(home, &lines);
    let follower = Follower::start(home, &url);
    let mut before_gap = 0;
    for round in 0..12 {
        if round == 6 {
            server.stop();
            server = serve(home, &lines).0;
        }
        before_gap = write(&mut server.client(10_000), 25);
        follower.await_zxid(before_gap);
    }
    await_that("the first log is purged", || !names(home, "log.").contains(&"log.1".to_owned()));
    drop(follower);
    zkfast(home, "verify backup").expect(0, &["restores 0x0 "]);

    let mut client = server.client(10_000);
    let in_gap = write(&mut client, 10);
    let oldest = || i64::from_str_radix(&names(home, "log.")[0][4..], 16).expect("a zxid");
    await_that("what the backup needs is purged", || write(&mut client, 30) > 0 && oldest() > in_gap);
    let follower = Follower::start(home, &url);
    write(&mut client, 10);
    let expected = tree::read(&mut client, "/app");
    assert!(follower.stop_with(3).contains("goes on from a snapshot"));
    zkfast(home, "verify backup").expect(3, &[&format!("has no transactions between {before_gap:#x}")]);
    zkfast(home, &format!("restore backup --data-dir new --until {in_gap:#x}"))
        .expect(1, &["does not have the state"]);
    zkfast(home, "restore backup --data-dir new --until 2200-01-01T00:00:00Z")
        .expect(1, &["does not have the state"]);
    let report =
        zkfast(home, &format!("restore backup --data-dir early --before {before_gap:#x} --output json"))
            .expect(0, &[])
            .json();
    assert_eq!((zxid(&report["restored"]), &report["znodes"]), (before_gap - 1, &(5 + 12 * 25 - 1).into()));
    zkfast(home, "restore backup --data-dir last/data").expect(0, &[]);
    let apache = Server::start(Kind::Apache, &home.join("last"), &Settings::default());
    tree::assert_equal(&expected, &tree::read(&mut apache.client(10_000), "/app"), "restored for Apache");
}

/// Danger: a backup that is pointed at the wrong server gets that one's transactions on top of its own.
#[test]
fn a_backup_is_not_continued_with_another_history() {
    let (home, other_home) = (support::directory(), support::directory());
    let [(server, url), (other, other_url)] = [&home, &other_home].map(|home| serve(home.path(), &[]));
    let follower = Follower::start(home.path(), &url);
    write(&mut server.client(10_000), 10);
    follower.stop();
    write(&mut other.client(10_000), 20);
    let before = fs::read(home.path().join("backup")).expect("a file");
    zkfast(home.path(), &format!("backup backup --follow --server {other_url}"))
        .expect(1, &["another ensemble"]);
    assert!(fs::read(home.path().join("backup")).expect("a file") == before);
}

/// Danger: the backup routes give all data to anybody, or cannot be used where the AdminServer is protected.
#[test]
#[ignore = "needs openssl"]
fn a_backup_needs_an_administrator() {
    let home = support::directory();
    let home = home.path();
    let authority = Authority::new(home);
    authority.issue("server", "/CN=localhost", authority::SERVER);
    authority.issue("ann", "/CN=ann", authority::CLIENT);
    let stores = ["keyStore.location=server.pem", "trustStore.location=ca.pem"]
        .map(|key| format!("ssl.quorum.{}", key.replace('=', &format!("={}/", home.display()))));
    let x509 = "authProvider.1=org.apache.zookeeper.server.auth.X509AuthenticationProvider";
    let (server, secure) = serve(
        home,
        &[
            "admin.portUnification=true",
            "admin.needClientAuth=true",
            "admin.trustRootAcl=true",
            x509,
            &stores[0],
            &stores[1],
        ],
    );
    let plain = secure.replace("https", "http");
    zkfast(home, &format!("backup backup --server {plain}")).expect(0, &[]);
    fs::remove_file(home.join("data/zkfast.login")).expect("the local login");
    let acl = [super::READER, Acl { perms: Perms::ALL, id: Id::new("x509", "CN=ann") }];
    server.client(10_000).call(OpCode::SetAcl, &client::set_acl("/", &acl, -1)).expect("an ACL");
    // The first asks for a snapshot, the second for the log.
    for words in ["denied", "backup --follow"] {
        zkfast(home, &format!("backup {words} --server {plain}"))
            .expect(1, &["Not authorized", "--digest-file"]);
    }
    assert!(!home.join("denied").exists() && !home.join("denied.partial").exists());
    fs::write(home.join("digest"), "reader:secret\r\n").expect("a file");
    zkfast(home, &format!("backup by-digest --server {plain} --digest-file digest")).expect(0, &[]);
    zkfast(home, &format!("backup by-certificate --server {secure} --ca ca.pem --cert ann.pem"))
        .expect(0, &[]);
    Authority::named(home, "other");
    zkfast(home, &format!("backup denied --server {secure} --ca other.pem --cert ann.pem"))
        .expect(1, &["certificate"]);
    zkfast(home, &format!("backup denied --server {secure}")).expect(2, &["--ca"]);
    zkfast(home, &format!("backup found --server {} --digest-file digest", server.address)).expect(0, &[]);
    server.stop();
    let (_server, url) = serve(home, &["admin.snapshot.enabled=false"]);
    zkfast(home, &format!("backup backup --follow --server {url} --digest-file digest"))
        .expect(1, &["admin.snapshot.enabled"]);
}

/// Danger: acknowledged writes are left out, because the member has not recorded them as committed.
#[test]
fn backup_from_member_files_has_the_whole_log() {
    let home = support::directory();
    let home = home.path();
    golden("zkfast-0da30ee/member-killed.tar.gz", home);
    let proof = home.join("data/version-2/committedZxid");
    let last = zxid(&zkfast(home, "verify data --output json").json()["last"]);
    assert!(last > 0x1_0000_0110);
    // After its newest snapshot, before it, and unknown.
    for committed in ["0x100000110", "0x100000020", "0x0"] {
        fs::write(&proof, committed).expect("a file");
        zkfast(home, "backup backup --from data --force --history").expect(0, &[]);
        let restored = zkfast(home, &format!("restore backup --data-dir at{committed} --output json"))
            .expect(0, &[])
            .json();
        assert_eq!(zxid(&restored["restored"]), last);
    }

    // Hosts that restore one by one come to the same zxid only with the same state.
    let restore = |words: &str| {
        zxid(&zkfast(home, &format!("restore {words} --output json")).expect(0, &[]).json()["zxid"])
    };
    let first = restore("backup --data-dir a");
    assert_eq!(first, restore("backup --data-dir b"));
    assert_ne!(first, restore("backup --data-dir c --until 0x10000001f"));
    // A member whose clients have seen a later epoch than the backup knows of.
    fs::write(home.join("data/version-2/acceptedEpoch"), "2500").expect("a file");
    zkfast(home, "restore backup --data-dir data --force").expect(1, &["epoch 2500", "--epoch 4000"]);
    assert_eq!(restore("data/version-2/snapshot.10000010d --data-dir data --force --epoch 4000") >> 32, 4000);
}

/// Danger: the files of an Apache server that was killed during a snapshot cannot be backed up; or a backup lacks the newest
/// transactions, and nothing says so.
#[test]
fn incomplete_files_are_skipped_or_reported() {
    let (apache, member) = (support::directory(), support::directory());
    let home = apache.path();
    golden("apache-3.9.5-plain", home);
    let newest = fs::File::options().write(true).open(home.join("data/version-2/snapshot.242"));
    newest.and_then(|file| file.set_len(9000)).expect("half a snapshot");
    zkfast(home, "backup backup --from data").expect(0, &["snapshot.242 is passed over", "through 0x268"]);
    fs::remove_file(home.join("data/version-2/log.16f")).expect("a file");
    zkfast(home, "backup none --from data").expect(1, &["snapshot.242 is damaged"]);
    for log in names(home, "log.") {
        fs::remove_file(home.join("data/version-2").join(log)).expect("a file");
    }
    zkfast(home, "backup none --from data").expect(2, &["--data-log-dir"]);

    // A young server with a dataLogDir has only the snapshot of the empty tree in its dataDir.
    for snapshot in &names(home, "snapshot.")[1..] {
        fs::remove_file(home.join("data/version-2").join(snapshot)).expect("a file");
    }
    zkfast(home, "backup none --from data").expect(2, &["--data-log-dir"]);
    zkfast(home, "backup empty --from data --data-log-dir data").expect(0, &["through 0x0"]);

    zkfast(home, "backup - --follow").expect(2, &["standard output"]);
    script::transcript(Command::new("gzip").arg(home.join("backup")));
    zkfast(home, "restore backup.gz --data-dir new").expect(1, &["backup.gz is compressed with gzip"]);

    let home = member.path();
    golden("zkfast-0da30ee/member-killed.tar.gz", home);
    fs::write(home.join("data/version-2/committedZxid"), "0x100000110").expect("a file");
    fs::remove_file(home.join("data/version-2/log.10000010e")).expect("a file");
    let words = ["0x100000110 was committed, and the logs end with 0x10000010d"];
    zkfast(home, "verify data").expect(3, &words);
    zkfast(home, "backup backup --from data").expect(1, &["was committed through 0x100000110"]);
}
