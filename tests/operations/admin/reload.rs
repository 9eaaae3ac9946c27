//! `zkfast reload`.

use super::incident::{Writers, zkfast};
use std::{fs, path::Path};
use support::{
    Client, Handshake, Kind, Server, Settings, await_that,
    cluster::{Cluster, Shape},
    server::config_path,
};

const QUOTA_EXCEEDED: i32 = -125;

/// Appends `lines` to the file and reloads it. Takes them out again if the reload fails.
#[track_caller]
fn reload(config: &Path, lines: &str, code: i32) -> String {
    let before = fs::read_to_string(config).unwrap();
    fs::write(config, format!("{before}{lines}\n")).unwrap();
    let output = zkfast(&format!("zkfast reload {} 2>&1", config.display()), code);
    if code == 1 {
        fs::write(config, before).unwrap();
    }
    output
}

/// Danger: a setting is reported as applied, and some thread still has the old value.
#[test]
fn reloaded_settings_take_effect() {
    let home = support::directory();
    let server = Server::start(Kind::Zkfast, home.path(), &Settings::default());
    let (config, mut client) = (config_path(home.path(), server.address.port()), server.client(40_000));
    let output = reload(
        &config,
        "maxSessionEphemerals=1\nmaxSessionWatches=1\nsnapCount=777\nssl.keyStore.password=hunter2",
        3,
    );
    assert!(
        output.contains("Applied: maxSessionWatches: (default) -> 1") && !output.contains("hunter2"),
        "{output}"
    );
    assert_eq!(["/a", "/b"].map(|path| client.create(path, b"", 1).err()), [None, Some(QUOTA_EXCEEDED)]);
    assert_eq!(["/a", "/"].map(|path| client.get(path, true).err()), [None, Some(QUOTA_EXCEEDED)]);

    let output =
        reload(&config, "memoryLimit=64m\nrequest.warningthresholdms=1\nauditlog.file=a\\u001b[2J\\nb", 3);
    assert!(
        output.contains("Needs a restart: snapCount")
            && !output.contains(['\x1b'])
            && !output.contains("Watches"),
        "{output}"
    );
    assert_eq!((0..60).find_map(|_| client.create("/big", &[1; 500_000], 2).err()), Some(QUOTA_EXCEEDED));
    reload(&config, "memoryLimit=256m", 3);
    // The measured memory may have stopped the tree below its share. With 50 MB more, it is surely above.
    for _ in 0..100 {
        client.create("/big", &[1; 500_000], 2).expect("more memory");
    }
    assert!(reload(&config, "memoryLimit=64m", 1).contains("need a higher limit"));
    await_that("a slow request", || {
        client.set("/a", &[1; 500_000], -1).is_ok()
            && server.monitor("zk_request_threshold_exceed_count").unwrap() != "0"
    });

    for invalid in [
        "tickTime=soon",
        "maxClientCnxns=many",
        "maxClientCnxn=5",
        "logLevel=loud",
        "historyRetention=1y",
        "historyRetention=1M",
        "historyRetention=-1",
    ] {
        let output = reload(&config, &format!("4lw.commands.whitelist=conf\n{invalid}"), 1);
        assert!(output.contains("nothing was changed") && output.contains(invalid), "{output}");
        assert_eq!(server.four_letter("ruok").unwrap(), "imok");
    }
    reload(&config, "4lw.commands.whitelist=conf\nmaxClientCnxns=77\nmaxClientRequestsPerSecond=5", 3);
    assert!(server.four_letter("ruok").unwrap().contains("not in the whitelist"));
    assert!(server.four_letter("conf").unwrap().contains("maxClientCnxns=77"));
    await_that("a delay", || {
        client.exists("/", false).is_ok() && server.log_text().contains("Delaying requests")
    });
    reload(&config, "maxClientCnxns=1\nlogLevel=error", 3);
    assert!(
        Client::handshake_if_up(server.address, &Handshake::new(10_000)).is_none_or(|opened| opened.is_err())
    );
    client.ping();
    let log = support::server::log_path(home.path(), server.address.port());
    server.stop();
    assert!(!fs::read_to_string(log).unwrap().contains("Refusing 127."));
    assert!(reload(&config, "", 1).contains("cannot reach a server"));
}

/// Danger: the operator edits a copy of the file, and takes its settings for applied.
#[test]
fn reload_of_another_file_exits_with_3() {
    let home = support::directory();
    let server = Server::start(Kind::Zkfast, home.path(), &Settings::default());
    let copy = home.path().join("copy.cfg");
    fs::copy(config_path(home.path(), server.address.port()), &copy).unwrap();
    assert!(reload(&copy, "maxClientCnxns=5", 3).contains("the file that it was started with"));
}

/// Danger: default purging goes on after an operator has turned it off, or a new rule waits for a restart.
#[test]
fn purging_follows_a_reload() {
    let home = support::directory();
    let server = Server::start(Kind::Zkfast, home.path(), &Settings { snap_count: 4, ..Settings::default() });
    let (config, mut client) = (config_path(home.path(), server.address.port()), server.client(40_000));
    let count = || zkfast_storage::DataDirs::new(&home.path().join("data"), None).snapshots().unwrap().len();
    assert!(reload(&config, "autopurge.purgeInterval=24", 1).contains("Also set historyRetention"));
    for (keep, purge, left) in
        [("", "historyRetention=0", 3), ("autopurge.snapRetainCount=5", "autopurge.purgeInterval=50ms", 5)]
    {
        assert_eq!(reload(&config, keep, 0).contains("nothing is purged"), !keep.is_empty());
        await_that("snapshots are kept", || client.set("/", b"", -1).is_ok() && count() >= 8);
        reload(&config, purge, 0);
        await_that("they are purged", || count() == left);
    }
}

/// Danger: a start reads a month as a minute, or replaces an age that it cannot read by a shorter one.
#[test]
fn unclear_history_retention_keeps_the_history() {
    let (home, flags) = (support::directory(), zkfast_config::JavaFlags::default());
    let file = home.path().join("zoo.cfg");
    for (age, is_clear) in [("1M", false), ("2w", false), ("-1", false), ("1m", true), ("7D", true)] {
        fs::write(
            &file,
            format!("dataDir=/d\nclientPort=1\nautopurge.purgeInterval=1\nhistoryRetention={age}"),
        )
        .unwrap();
        let cfg = zkfast_config::Config::read(&file, &flags, None).unwrap();
        let warns = cfg.warnings.iter().any(|warning| warning.contains("history of any age is kept"));
        assert_eq!([warns, cfg.purging.history.as_secs() > 365 * 86_400], [!is_clear; 2], "{age}");
    }
}

/// Danger: a reload resets a budget in use, and so closes a connection or a link.
#[test]
fn reload_under_load_disconnects_nobody() {
    let cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::default());
    let writers = Writers::start(&cluster);
    for (round, mib) in [128_u64, 1024, 200].into_iter().enumerate() {
        for index in 0..3 {
            reload(
                &cluster.zoo_cfg(index),
                &format!("memoryLimit={mib}m\nmaxSessionWatches={round}\nglobalOutstandingLimit={mib}"),
                0,
            );
            await_that("the limit", || {
                cluster.server(index).monitor("zk_memory_limit_bytes") == Some((mib << 20).to_string())
            });
            writers.await_progress();
        }
    }
    assert_eq!(writers.finish().1, 0);
}
