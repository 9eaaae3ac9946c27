//! Every rule of `monitoring/alerts.yml`, evaluated by promtool on the metrics of real servers that have its fault.
//!
//! Each scenario scrapes its servers before and after a fault. The time series continue that step for a quarter of an hour, so the
//! rules keep their real `for` durations and no test waits for them. A new rule needs a row in [`SCENARIOS`].

use super::{
    LINES, ask,
    details::repeat,
    fresh, get,
    monitoring::{ENSEMBLES, names, test_queries},
    repair, start,
};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::{SocketAddr, TcpStream},
};
use support::{
    Client, Handshake, Kind, Server, Settings,
    authority::{self, Authority},
    await_that, client,
    cluster::{Cluster, Shape},
    prometheus::file,
    script,
    small_disk::{Medium, SmallDisk},
};
use zkfast_wire::OpCode;

/// Causes a fault and returns the scrapes around it; `None` if this machine cannot cause it.
type Scenario = fn() -> Option<Vec<Step>>;

/// The alerts that must fire, and no others.
const SCENARIOS: &[(&[&str], Scenario)] = &[
    (&[], healthy_after_an_election),
    (&["ZooKeeperFollowerMissing", "ZooKeeperServerDown"], follower_stopped),
    (&["ZooKeeperNoLeader", "ZooKeeperServerDown"], quorum_lost),
    (&["ZooKeeperFollowerBehind"], follower_frozen),
    (&["ZooKeeperFrequentLeaderChanges"], leader_changed),
    (&["ZooKeeperMemberCannotLead"], wrong_quorum_port),
    (&[], || disk_filled(0)),
    (&["ZooKeeperDiskSpaceLow"], || disk_filled(95)),
    (&["ZooKeeperDiskFull", "ZooKeeperDiskSpaceLow"], disk_full),
    (&["ZooKeeperMemoryNearLimit"], || memory_holds(16)),
    (&["ZooKeeperMemoryFull", "ZooKeeperMemoryNearLimit"], || memory_holds(20)),
    (
        &["ZooKeeperFollowerMissing", "ZooKeeperMemberOutOfMemory", "ZooKeeperMemoryNearLimit"],
        member_outgrown,
    ),
    (&["ZooKeeperSlowDisk"], slow_disk),
    (&["ZooKeeperSlowRequests"], slow_requests),
    (&["ZooKeeperSnapshotsFail"], snapshots_fail),
    (&["ZooKeeperDataDiffer"], data_differ),
    (&["ZooKeeperDataRepaired", "ZooKeeperSnapshotsFail"], data_repaired),
    (&["ZooKeeperFewFilesLeft"], few_files_left),
    (&[], || certificate_lasts(30)),
    (&["ZooKeeperCertificateExpires"], || certificate_lasts(13)),
    (&[], || znode_has(700_000)),
    (&["ZooKeeperZnodeNearLimit"], || znode_has(900_000)),
    (&["ZooKeeperChildListNearLimit"], long_list),
    (&["ZooKeeperSequenceNearOverflow"], high_sequence),
    (&[], || sessions_expire(0)),
    (&["ZooKeeperSessionsExpire"], || sessions_expire(1)),
    (&[], || quota_holds("count=10,bytes=-1", 7)),
    (&["ZooKeeperQuotaNearLimit"], || quota_holds("count=10,bytes=-1", 8)),
    (&["ZooKeeperQuotaNearLimit"], || quota_holds("count=-1,bytes=-1=;byteHardLimit=100", 9)),
    (&[], || backup_aged(24.0)),
    (&["ZooKeeperBackupOld"], || backup_aged(27.0)),
];

/// A busy test machine is no fault of the server.
const NOT_SLOW: [&str; 2] = ["fsync.warningthresholdms=60000", "request.warningthresholdms=60000"];

/// The `/metrics` of one server before and after a fault; `None` while it is down.
type Step = [Option<String>; 2];

fn scrape(address: SocketAddr) -> Option<String> {
    TcpStream::connect(address).ok().map(|_| get(address, "/metrics").2)
}

fn around(addresses: &[SocketAddr], fault: impl FnOnce()) -> Option<Vec<Step>> {
    let before: Vec<_> = addresses.iter().copied().map(scrape).collect();
    fault();
    Some(before.into_iter().zip(addresses).map(|(before, address)| [before, scrape(*address)]).collect())
}

fn samples(page: &str) -> BTreeMap<&str, f64> {
    let lines = page.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.rsplit_once(' '));
    lines.map(|(series, value)| (series, value.parse().expect("a number"))).collect()
}

fn await_sample(address: SocketAddr, name: &str, is_wanted: impl Fn(f64) -> bool) {
    await_that(name, || {
        let page = get(address, "/metrics").2;
        samples(&page).iter().any(|(series, value)| series.starts_with(name) && is_wanted(*value))
    });
}

/// Three voters and some observers, with the addresses of their AdminServers.
fn ensemble(observers: usize, sync_limit_ticks: u32) -> (Cluster, Vec<SocketAddr>) {
    let lines = LINES.iter().chain(&NOT_SLOW).map(|line| (*line).to_owned()).collect();
    let shape = Shape { lines, observers, sync_limit_ticks: Some(sync_limit_ticks), ..Shape::default() };
    let cluster = Cluster::start(&vec![Kind::Zkfast; 3 + observers], shape);
    let addresses = admin_addresses(&cluster);
    (cluster, addresses)
}

fn admin_addresses(cluster: &Cluster) -> Vec<SocketAddr> {
    let address = |index| {
        cluster.server(index).await_log(&["looking for a leader; clients on"]);
        cluster.server(index).admin_address()
    };
    (0..cluster.size()).map(address).collect()
}

fn write(server: &Server, times: usize) {
    repeat(&mut server.client(10_000), OpCode::SetData, &client::set("/", None, -1), times, || ());
}

fn healthy_after_an_election() -> Option<Vec<Step>> {
    let (mut cluster, _) = ensemble(1, 100);
    let first = cluster.leader();
    write(cluster.server(first), 10);
    cluster.stop(first);
    cluster.join(first);
    let addresses = admin_addresses(&cluster);
    await_sample(addresses[cluster.leader()], "synced_followers", |count| count == 2.0);
    around(&addresses, || (0..4).for_each(|index| write(cluster.server(index), 100)))
}

fn leader_changed() -> Option<Vec<Step>> {
    let (mut cluster, addresses) = ensemble(0, 100);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let changes = samples(&get(addresses[follower], "/metrics").2)["leader_changes"];
    around(&addresses[follower..=follower], || {
        cluster.stop(leader);
        cluster.join(leader);
        await_sample(addresses[follower], "leader_changes", |count| count > changes);
        await_sample(admin_addresses(&cluster)[cluster.leader()], "synced_followers", |count| count == 2.0);
    })
}

fn follower_stopped() -> Option<Vec<Step>> {
    let (mut cluster, addresses) = ensemble(0, 100);
    around(&addresses, || {
        let leader = cluster.leader();
        cluster.stop(cluster.follower());
        await_sample(addresses[leader], "synced_followers", |count| count == 1.0);
    })
}

fn quorum_lost() -> Option<Vec<Step>> {
    let (mut cluster, addresses) = ensemble(0, 5);
    around(&addresses, || {
        let leader = cluster.leader();
        (0..3).filter(|index| *index != leader).for_each(|index| cluster.stop(index));
        await_that("the leader has stepped down", || {
            get(addresses[leader], "/metrics").2.contains(r#"peer_state="leader election""#)
        });
    })
}

fn follower_frozen() -> Option<Vec<Step>> {
    let (cluster, addresses) = ensemble(0, 100);
    let leader = cluster.leader();
    around(&addresses[leader..=leader], || {
        cluster.server(cluster.follower()).freeze(true);
        (0..11).for_each(|_| write(cluster.server(leader), 1000));
        await_sample(addresses[leader], "learner_transactions_behind", |count| count > 10_000.0);
    })
}

/// Server 3 has another quorum port in its own line than in those of the others.
fn wrong_quorum_port() -> Option<Vec<Step>> {
    let (mut cluster, _) = ensemble(0, 100);
    cluster.stop(2);
    let leader = cluster.leader();
    let [right, wrong] =
        [cluster.quorum_port(2), support::server::free_port()].map(|port| format!(":{port}:"));
    let config = fs::read_to_string(cluster.zoo_cfg(2)).expect("zoo.cfg");
    fs::write(cluster.zoo_cfg(2), config.replace(&right, &wrong)).expect("zoo.cfg");
    cluster.relaunch(2);
    cluster.await_all();
    let addresses = admin_addresses(&cluster);
    await_sample(addresses[leader], "synced_followers", |count| count == 2.0);
    around(&addresses, || await_sample(addresses[leader], "cannot_lead", |value| value == 1.0))
}

/// The tree outgrows server 1.
fn member_outgrown() -> Option<Vec<Step>> {
    let (mut cluster, _) = ensemble(0, 100);
    cluster.stop(0);
    let config = fs::read_to_string(cluster.zoo_cfg(0)).expect("zoo.cfg");
    fs::write(cluster.zoo_cfg(0), config + "memoryLimit=64m\n").expect("zoo.cfg");
    cluster.relaunch(0);
    cluster.await_all();
    let addresses = admin_addresses(&cluster);
    around(&addresses, || {
        let mut client = cluster.server(1).client(10_000);
        (0..60).for_each(|_| _ = client.create("/", &[1; 512 << 10], 2).expect("the quorum has room"));
        await_sample(addresses[0], "cannot_lead", |value| value == 1.0);
        await_sample(addresses[cluster.leader()], "synced_followers", |count| count == 1.0);
    })
}

fn start_with(home: &std::path::Path, settings: Settings) -> (Server, SocketAddr) {
    let lines = LINES.iter().chain(&NOT_SLOW).map(|line| (*line).to_owned()).chain(settings.lines).collect();
    let server = Server::start(Kind::Zkfast, home, &Settings { lines, ..settings });
    let address = server.admin_address();
    (server, address)
}

fn disk_full() -> Option<Vec<Step>> {
    let home = support::directory();
    let disk = SmallDisk::mount(home.path(), Medium::Tmpfs, 40, "rw")?;
    // With default purging the server would free space by itself.
    let unpurged = Settings::with(&["autopurge.purgeInterval=0"]);
    let (server, address) = start_with(home.path(), Settings { launcher: disk.launcher(), ..unpurged });
    around(&[address], || {
        let mut client = server.client(10_000);
        assert!((0..2000).any(|_| client.set("/", &[1; 64 << 10], -1).is_err()), "the disk takes everything");
        // Writes are refused when the next log file does not fit, which may leave much of so small a disk free.
        disk.fill("other", 40 << 20);
        await_sample(address, "disk_free_bytes", |bytes| bytes < f64::from(4 << 20));
    })
}

/// Another program takes so many percent of the free space.
fn disk_filled(percent: u32) -> Option<Vec<Step>> {
    let home = support::directory();
    let disk = SmallDisk::mount(home.path(), Medium::Tmpfs, 100, "rw")?;
    let (_server, address) =
        start_with(home.path(), Settings { launcher: disk.launcher(), ..Settings::default() });
    let page = get(address, "/metrics").2;
    assert_eq!(samples(&page)[r#"disk_total_bytes{key="log"}"#], f64::from(100 << 20));
    let free = samples(&page)[r#"disk_free_bytes{key="data"}"#];
    let taken = free * f64::from(percent) / 100.0;
    around(&[address], || {
        disk.fill("other", taken as usize);
        await_sample(address, "disk_free_bytes", |bytes| bytes < free - taken + 8192.0);
    })
}

/// Under a limit of 64 MiB the tree may take 20.
fn memory_holds(data_mib: usize) -> Option<Vec<Step>> {
    let (server, address) = fresh(&[NOT_SLOW[0], NOT_SLOW[1], "memoryLimit=64m"]);
    around(&[address], || {
        let mut client = server.client(10_000);
        let created =
            (0..2 * data_mib).take_while(|_| client.create("/", &[1; 512 << 10], 2).is_ok()).count();
        await_sample(address, "memory_tree_bytes", |bytes| bytes > (created << 19) as f64);
    })
}

fn slow_disk() -> Option<Vec<Step>> {
    let (server, address) = fresh(&["fsync.warningthresholdms=0", NOT_SLOW[1]]);
    around(&[address], || {
        let mut client = server.client(10_000);
        await_that("a flush is slow", || {
            repeat(&mut client, OpCode::SetData, &client::set("/", Some(&[1; 500_000]), -1), 8, || ());
            server.monitor("zk_fsync_threshold_exceed_count").as_deref() != Some("0")
        });
    })
}

fn slow_requests() -> Option<Vec<Step>> {
    let (server, address) = fresh(&[NOT_SLOW[0], "request.warningthresholdms=1"]);
    around(&[address], || {
        await_that("a hundred requests are slow", || {
            write(&server, 1000);
            samples(&get(address, "/metrics").2)["request_threshold_exceed_count"] >= 100.0
        });
    })
}

pub(super) fn take_snapshot(address: SocketAddr) -> u16 {
    let login = support::http::local_login(address);
    ask(address, &format!("GET /commands/snapshot?streaming=false HTTP/1.0\r\n{login}\r\n")).0
}

fn snapshots_fail() -> Option<Vec<Step>> {
    let home = support::directory();
    let logs = format!("dataLogDir={}/log", home.path().display());
    let (_server, address) = start(home.path(), &[NOT_SLOW[0], &logs]);
    around(&[address], || {
        fs::rename(home.path().join("data/version-2"), home.path().join("away")).expect("a directory");
        // A file in its place keeps the server from recreating the directory.
        fs::write(home.path().join("data/version-2"), "").expect("a file");
        assert_eq!(take_snapshot(address), 500);
    })
}

fn data_repaired() -> Option<Vec<Step>> {
    let (server, address) = fresh(&NOT_SLOW);
    repair::create_victim(&server);
    around(&[address], || {
        repair::flip_in_memory(&server);
        assert_eq!(take_snapshot(address), 500);
        repair::await_repair(&server);
    })
}

/// A server replays its own log on the snapshot of another one.
fn data_differ() -> Option<Vec<Step>> {
    let homes = ["one", "other"].map(|data| {
        let home = support::directory();
        let (server, address) = start(home.path(), &[]);
        let mut client = server.client(10_000);
        client.create("/differs", data.as_bytes(), 0).expect("a node");
        assert_eq!(take_snapshot(address), 200);
        client.create("/later", b"", 0).expect("a node");
        server.kill();
        home
    });
    let [own, other] = homes.each_ref().map(|home| home.path().join("data/version-2/snapshot.2"));
    fs::copy(other, &own).expect("a snapshot");
    fs::remove_file(own.with_file_name("snapshot.0")).expect("the snapshot that would repair it");
    let (server, address) = start(homes[0].path(), &NOT_SLOW);
    write(&server, 1);
    around(&[address], || ())
}

/// The server keeps files for itself, so it refuses clients well before it reaches its limit.
fn certificate_lasts(days: u32) -> Option<Vec<Step>> {
    let home = support::directory();
    let authority = Authority::new(home.path());
    authority.issue("server", "/CN=localhost", "");
    authority::run(
        home.path(),
        &format!("openssl x509 -in server.crt -key server.key -days {days} -out server.crt"),
        &[],
    );
    authority.join("server");
    let tls = format!(
        "client.portUnification=true\nssl.clientAuth=none\nssl.keyStore.location={}",
        authority.path("server.pem").display()
    );
    let lines = LINES.iter().chain(&NOT_SLOW).map(|line| (*line).to_owned()).chain([tls]).collect();
    let server = Server::start(Kind::Zkfast, home.path(), &Settings { lines, ..Settings::default() });
    around(&[server.admin_address()], || ())
}

fn few_files_left() -> Option<Vec<Step>> {
    let home = support::directory();
    let (server, address) =
        start_with(home.path(), Settings { open_files_limit: Some(512), cores: 2, ..Settings::default() });
    let mut clients = Vec::new();
    around(&[address], || {
        let connect = |_| Client::handshake(server.address, &Handshake::new(10_000)).ok();
        clients.extend((0..512).map_while(connect));
        assert!(clients.len() < 512, "no client was refused");
    })
}

fn znode_has(bytes: usize) -> Option<Vec<Step>> {
    let (server, address) = fresh(&NOT_SLOW);
    around(&[address], || {
        for bytes in [1_000_000, bytes] {
            server.client(10_000).set("/", &vec![1; bytes], -1).expect("a write");
            await_sample(address, "largest_znode_bytes", |largest| largest == bytes as f64);
        }
    })
}

fn long_list() -> Option<Vec<Step>> {
    let (server, address) = fresh(&NOT_SLOW);
    around(&[address], || {
        let mut client = server.client(10_000);
        // The walk needs several steps to reach the second list.
        for (parent, name_bytes) in [("/short", 1), ("/long", 986)] {
            client.create(parent, b"", 0).expect("a node");
            let create = client::create(
                &format!("{parent}/{}", "n".repeat(name_bytes)),
                None,
                &[zkfast_wire::Acl::OPEN],
                2,
            );
            repeat(&mut client, OpCode::Create, &create, 900, || ());
        }
        await_sample(address, "largest_child_list_bytes", |bytes| bytes == 900_000.0);
        server.await_log(&["A znode is close to a limit: /long has"]);
    })
}

/// Two billion creates would take too long, so the counter is written into a snapshot.
fn high_sequence() -> Option<Vec<Step>> {
    let home = support::directory();
    start(home.path(), &["digest.enabled=false"]).0.stop();
    let file = home.path().join("data/version-2/snapshot.0");
    let bytes = fs::read(&file).expect("a snapshot");
    let mut body = bytes[16..bytes.len() - 13].to_vec();
    // After the path: empty data, the ACL's number, two zxids, two times and the version.
    let at = memchr::memmem::find(&body, b"/quota").expect("a system node") + 6 + 4 + 8 + 32 + 4;
    body[at..at + 4].copy_from_slice(&2_000_000_000_i32.to_be_bytes());
    fs::write(file, zkfast_storage::snapshot::sealed(body)).expect("a file");
    let (_server, address) = start(home.path(), &NOT_SLOW);
    around(&[address], || await_sample(address, "highest_sequence_number", |number| number == 2e9))
}

/// One client closes its session, and `count` others vanish.
fn sessions_expire(count: usize) -> Option<Vec<Step>> {
    let (server, address) = fresh(&NOT_SLOW);
    around(&[address], || {
        server.client(1000).close();
        (0..count).for_each(|_| drop(server.client(1000)));
        await_sample(address, "stale_sessions_expired", |expired| expired == count as f64);
    })
}

/// A tenant's znode has so many children of 10 bytes.
fn quota_holds(limits: &str, children: usize) -> Option<Vec<Step>> {
    let (server, address) = fresh(&NOT_SLOW);
    let mut client = server.client(30_000);
    for (path, data) in [
        ("/tenant", ""),
        ("/zookeeper/quota/tenant", ""),
        ("/zookeeper/quota/tenant/zookeeper_limits", limits),
        ("/zookeeper/quota/tenant/zookeeper_stats", "count=0,bytes=0"),
    ] {
        client.create(path, data.as_bytes(), 0).expect("a znode");
    }
    around(&[address], || {
        (0..children).for_each(|_| drop(client.create("/tenant/", &[0; 10], 2).expect("a child")));
        await_sample(address, "quota_count_usage_per_namespace", |count| count == (children + 1) as f64);
    })
}

/// promtool's clock starts at 0, so the timestamp is moved to that many hours before it.
fn backup_aged(hours: f64) -> Option<Vec<Step>> {
    const NAME: &str = "last_backup_timestamp_seconds";
    let home = support::directory();
    let (_server, address) = start(home.path(), &NOT_SLOW);
    let now = std::time::UNIX_EPOCH.elapsed().expect("a clock").as_secs() as f64;
    super::incident::zkfast(
        &format!("zkfast backup {}/taken --server http://{address}", home.path().display()),
        0,
    );
    await_sample(address, NAME, |time| time >= now);
    let page = scrape(address).expect("a server");
    Some(vec![[None, Some(format!("{page}{NAME} {}\n", samples(&page)[NAME] - now - hours * 3600.0))]])
}

/// The time series that `rules` read, for an ensemble with these labels. Other labels differ between its servers.
fn input_series(rules: &str, ensemble: &str, steps: &[Step]) -> Vec<Value> {
    let used: BTreeSet<&str> = names(rules).collect();
    let mut input = Vec::new();
    for (instance, [before, after]) in steps.iter().enumerate() {
        let target = format!(r#"{ensemble},instance="{instance}",pod="{instance}",zone="{instance}""#);
        let up = format!("{}x60", u8::from(after.is_some()));
        input.push(json!({ "series": format!("up{{{target}}}"), "values": up }));
        let (before, page) =
            (samples(before.as_deref().unwrap_or_default()), after.as_deref().unwrap_or_default());
        let all = samples(page);
        // A full disk of the test machine is no fault of the server.
        let has_own_disk =
            all.get(r#"disk_total_bytes{key="log"}"#).is_some_and(|bytes| *bytes <= f64::from(100 << 20));
        for (series, value) in
            all.into_iter().filter(|(series, _)| has_own_disk || !series.starts_with("disk_"))
        {
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            let is_counter = page.contains(&format!("# TYPE {name} counter\n"));
            let growth = if is_counter { value - before.get(series).unwrap_or(&0.0) } else { 0.0 };
            let series = format!("{name}{{{target},{labels}");
            input.extend(
                used.contains(name)
                    .then(|| json!({ "series": series, "values": format!("{value}+{growth}x60") })),
            );
        }
    }
    input
}

/// Has promtool compare the alerts that fire at the end with `expected`, for `steps` alone and beside a healthy ensemble.
fn evaluate(rules: &str, steps: &[Step], healthy: &[Step], expected: &[&str]) -> Result<(), String> {
    let query = r#"group by (alertname, job, cluster, namespace, ensemble) (ALERTS{alertstate="firing"})"#;
    let alone = ([r#"job="zookeeper""#, ""], &[][..]);
    let jobs = ([r#"job="zookeeper-a""#, r#"job="zookeeper""#], healthy);
    // Each layout is a run of promtool. Only these rules aggregate, and so depend on which label differs.
    let aggregates = expected.iter().any(|name| name.ends_with("NoLeader") || name.ends_with("BackupOld"));
    let layouts = [jobs, alone].into_iter().chain(ENSEMBLES.map(|labels| (labels, healthy)));
    for ([own, other], beside) in layouts.take(if aggregates { usize::MAX } else { 1 }) {
        let input = [input_series(rules, own, steps), input_series(rules, other, beside)].concat();
        let firing: Vec<_> = expected
            .iter()
            .map(|name| json!({ "labels": format!(r#"{{alertname="{name}",{own}}}"#), "value": 1 }))
            .collect();
        test_queries(&input, &[json!({ "expr": query, "eval_time": "15m", "exp_samples": firing })])?;
    }
    Ok(())
}

/// Danger: an alert that cannot fire, because the server never exports what its rule waits for; or one that fires when all is well.
/// A healthy ensemble in the same Prometheus must neither silence an alert nor share it.
#[test]
#[ignore = "needs namespaces, openssl, prometheus"]
fn each_alert_fires_on_its_fault_and_on_no_other() {
    let rules = fs::read_to_string(file("alerts.yml")).expect("rules");
    let shipped: BTreeSet<&str> =
        rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    let tested: BTreeSet<&str> = SCENARIOS.iter().flat_map(|(alerts, _)| alerts.iter().copied()).collect();
    assert_eq!(shipped, tested, "each rule needs a scenario");
    let healthy = backup_aged(1.0).expect("a server");
    let wrong: Vec<String> = SCENARIOS
        .iter()
        .filter_map(|(alerts, run)| evaluate(&rules, &run()?, &healthy, alerts).err())
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Danger: after an ensemble is removed, relabeled or rolled back, its old series raises an alert for 15
/// days.
#[test]
#[ignore = "needs prometheus"]
fn backup_alert_ends_when_no_zkfast_server_is_scraped() {
    let series = [
        ("up", "1x60"),
        (r#"server_info{server_state="leader"}"#, "1x30 stale"),
        ("last_backup_timestamp_seconds", "-100000+0x30 stale"),
    ];
    let input = series.map(|(series, values)| {
        let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
        json!({ "series": format!(r#"{name}{{job="zookeeper",{labels}"#), "values": values })
    });
    let checks = [("7m", "count(ALERTS)"), ("15m", "absent(ALERTS)")].map(|(time, query)| {
        json!({ "expr": query, "eval_time": time, "exp_samples": [{ "labels": "{}", "value": 1 }] })
    });
    test_queries(&input, &checks).unwrap();
}

/// Danger: Apache's standalone server counts as an ensemble without a leader, or its read-only member as a
/// server that has one.
#[test]
#[ignore = "needs prometheus"]
fn leader_alert_tells_apaches_standalone_mode_from_read_only_mode() {
    for (elections, query) in [("0x20", "absent(ALERTS)"), ("1x20", "count(ALERTS)")] {
        let input = [("znode_count", "5x20"), ("looking_count", elections)].map(
            |(name, values)| json!({ "series": format!(r#"{name}{{job="zookeeper"}}"#), "values": values }),
        );
        let check =
            json!({ "expr": query, "eval_time": "2m", "exp_samples": [{ "labels": "{}", "value": 1 }] });
        test_queries(&input, &[check]).unwrap();
    }
}

/// Danger: a diverged member looks like one that is down, so the operator restarts it and learns nothing.
#[test]
fn diverged_member_reports_its_divergence() {
    let (mut cluster, _) = ensemble(0, 100);
    (0..3).for_each(|index| cluster.stop(index));
    let record = cluster.data_dir(0).join("version-2/diverged");
    fs::write(&record, "").expect("a file");
    cluster.launch(0);
    cluster.server(0).await_log(&["looking for a leader; clients on"]);
    let address = cluster.server(0).admin_address();
    await_sample(address, "diverged", |value| value == 1.0);

    script::run(support::zkfast(&["status"]).arg(cluster.zoo_cfg(0))).fails(1, "runs but serves no clients");

    // The others do have its data.
    cluster.join_all(1..3);
    await_sample(address, "diverged", |value| value == 0.0);
    assert!(!record.exists());
}
