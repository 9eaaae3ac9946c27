//! Backups of the members of an ensemble, from their files and through their AdminServers.

use super::{data_file, follow_advice, restored_count, run, shell, write};
use clap::Parser;
use loadgen::{args::Invocation, measure::timeline::Second, output::report::Report, run::Watcher};
use std::{
    collections::BTreeMap,
    fs,
    sync::{Arc, atomic::AtomicBool, mpsc},
    time::Duration,
};
use support::{
    Client, DEADLINE, Kind, Process, Server, SetOnDrop, Settings, await_that,
    cluster::{Cluster, LONG_SESSION_MS, Shape},
    proxy::Way,
};

fn with_admin_servers() -> Shape {
    Shape::with(&["admin.enableServer=true", "admin.serverPort=0"])
}

/// Danger: the backup ends at `committedZxid`, which is up to 5 s old; or a member that has lost writes is
/// backed up.
#[test]
fn backup_of_a_killed_member_has_all_its_writes_or_is_refused() {
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::default());
    let leader = cluster.leader();
    // The leader's own disk is then part of each quorum.
    cluster.kill(cluster.follower());
    write(&mut cluster.server(leader).client(LONG_SESSION_MS), 20);
    cluster.kill(leader);
    let home = cluster.home(leader);
    run(home, "zkfast backup b --from data").expect(0, &[]);
    assert_eq!(restored_count(home, "b"), 20);

    for (name, text, words) in [
        ("committedZxid", "0x900000001", "was committed through 0x900000001"),
        ("memberState", "incomplete 9 900000001", "memberState records an earlier fault"),
    ] {
        fs::write(data_file(home, name), text).expect("a file");
        run(home, "zkfast verify data").expect(3, &[name]);
        let refusal = run(home, &format!("zkfast backup {name} --from data")).expect(1, &[words]);
        follow_advice(home, &refusal).expect(3, &[words]);
        assert_eq!(restored_count(home, name), 20);
        fs::remove_file(data_file(home, name)).expect("a file");
    }
}

/// Danger: the backup lacks the writes that have not yet reached its member.
#[test]
fn backup_through_a_lagging_member_has_the_write_before_it() {
    let cluster =
        Cluster::start(&[Kind::Zkfast; 4], Shape { proxied: true, observers: 1, ..with_admin_servers() });
    let (leader, home) = (cluster.leader(), support::directory());
    let (home, mut client) = (home.path(), cluster.server(leader).client(LONG_SESSION_MS));
    let mut count = 0;
    for member in [(leader + 1) % 3, 3, leader] {
        let set_link = |way| {
            (0..4)
                .filter(|other| *other != member && member != leader)
                .for_each(|other| cluster.set_way(other, member, way))
        };
        set_link(Way::Delay(Duration::from_millis(500)));
        let backup = format!("zkfast backup {member} --server {}", cluster.server(member).admin_url());
        write(&mut client, 1);
        run(home, &backup).expect(0, &[]);
        assert_eq!(restored_count(home, &member.to_string()), count + 1);

        write(&mut client, 1);
        let address = cluster.server(member).admin_address();
        let request =
            format!("GET /commands/snapshot HTTP/1.0\r\n{}\r\n", support::http::local_login(address));
        let snapshot = support::http::exchange(address, &request, b"").body;
        fs::write(home.join(format!("download-{member}")), snapshot).expect("a file");
        assert_eq!(restored_count(home, &format!("download-{member}")), count + 2);

        let (log, words) = (home.join(format!("{member}.log")), backup.replacen("zkfast", "exec \"$0\"", 1));
        let mut follow =
            Process::logged(shell(home, &format!("{words} --follow")).arg(support::program()), &log);
        await_that("the backup follows", || {
            fs::read_to_string(&log).is_ok_and(|text| text.contains("following"))
        });
        write(&mut client, 1);
        assert_eq!(follow.stop().code(), Some(0));
        count += 3;
        assert_eq!(restored_count(home, &member.to_string()), count);
        set_link(Way::Pass);
    }
}

/// Reports each second of a load.
struct Seconds(mpsc::Sender<()>);

impl Watcher for Seconds {
    fn second(&mut self, _second: &Second) {
        let _ = self.0.send(());
    }
    fn step(&mut self, _text: &str) {}
}

/// Danger: under load, a follower is behind the writes that clients have been told of.
///
/// `ZKFAST_BACKUP_WRITES` sets the rate, such as `50k/s`, and `ZKFAST_TEST_CORES` the cores of each server.
#[test]
#[ignore = "slow"]
fn backup_through_a_follower_under_load_has_every_earlier_write() {
    let rate = support::variable::<String>("ZKFAST_BACKUP_WRITES").unwrap_or("2k/s".to_owned());
    let cluster = Cluster::start(&[Kind::Zkfast; 3], with_admin_servers());
    let hosts = Vec::from_iter(cluster.addresses().iter().map(ToString::to_string)).join(",");
    let line = format!("loadgen --hosts {hosts} --writes {rate} -c 30 -d 120s --warmup 0s");
    let settings = Invocation::parse_from(line.split(' ')).run.settings().expect("settings");
    let (mut client, url) = (
        cluster.server(cluster.leader()).client(LONG_SESSION_MS),
        cluster.server(cluster.follower()).admin_url(),
    );
    let (stop, (sender, seconds)) = (Arc::new(AtomicBool::new(false)), mpsc::channel());
    let (outcome, rounds) = std::thread::scope(|scope| {
        let load = scope.spawn(|| loadgen::run::run(&settings, Arc::clone(&stop), &mut Seconds(sender)));
        let stopper = SetOnDrop(&stop);
        let rounds = [1, 2, 3, 4, 5].map(|round| {
            seconds.try_iter().for_each(drop);
            seconds.recv_timeout(DEADLINE).expect("a second of load");
            let (home, before) = (support::directory(), versions(&mut client));
            // All that was acknowledged so far has a lower zxid than this write.
            write(&mut client, 1);
            run(home.path(), &format!("zkfast backup b --server {url}")).expect(0, &[]);
            (round, home, before)
        });
        drop(stopper);
        (load.join().expect("no panic").expect("a run"), rounds)
    });
    let report = Report::new(&settings, &outcome);
    println!("{}", report.table());
    assert!(report.failures.is_empty() && report.total.succeeded > 0);

    for (round, home, before) in rounds {
        run(home.path(), "zkfast verify b; zkfast restore b --data-dir data").expect(0, &[]);
        let server = Server::start(Kind::Zkfast, home.path(), &Settings::default());
        let mut client = server.client(LONG_SESSION_MS);
        assert_eq!(client.children("/app", false).expect("/app").0.len(), round);
        let restored = versions(&mut client);
        assert!(before.values().any(|version| *version > 0));
        for (key, version) in &before {
            assert!(restored[key] >= *version, "{key} in round {round}");
        }
    }
}

/// The version of each of the load's keys. Each is read once, because the load may be changing it.
fn versions(client: &mut Client) -> BTreeMap<String, i32> {
    let keys = client.children("/loadgen/keys", false).expect("the keys").0;
    let with_version = |key: String| {
        let stat = client.exists(&format!("/loadgen/keys/{key}"), false).expect("a key");
        (key, stat.version)
    };
    keys.into_iter().map(with_version).collect()
}
