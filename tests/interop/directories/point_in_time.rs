//! A backup that follows an ensemble, and a new ensemble as it was a second before a mistake.

use super::tool::{Follower, admin_lines, zkfast};
use std::{
    fs,
    net::SocketAddr,
    process::Command,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
};
use support::{
    Client, Handshake, Kind, Refusal, SetOnDrop, await_that, client,
    cluster::{Cluster, Shape},
    proxy::Way,
    script, tree,
};
use zkfast_config::calendar::date_time;
use zkfast_wire::{Acl, OpCode};

/// Creates znodes below `/load` on whichever server answers, and notes those that were acknowledged.
fn write_until(
    stop: &AtomicBool,
    addresses: &[SocketAddr],
    writer: usize,
    acknowledged: &Mutex<Vec<String>>,
) {
    let mut count = 0;
    for address in addresses.iter().cycle().skip(writer).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let Some(Ok(mut client)) = Client::handshake_if_up(*address, &Handshake::new(8000)) else { continue };
        while !stop.load(Ordering::Relaxed) {
            count += 1;
            let path = format!("/load/{writer}-{count}");
            if client.try_create(&path) != Some(Ok(())) {
                break;
            }
            acknowledged.lock().expect("no panic").push(path);
            // Sleeps, so that the tree stays small enough to be read.
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
    }
}

/// Danger: the backup takes proposals from a leader's log that the next leader drops; loses transactions when it changes servers; or
/// is restored to another moment than was asked for.
#[test]
#[ignore = "slow"]
fn an_ensemble_is_restored_to_the_second_before_a_mistake() {
    let home = support::directory();
    let home = home.path();
    let mut cluster = Cluster::start(
        &[Kind::Zkfast; 3],
        Shape { proxied: true, lines: admin_lines(&[]), ..Shape::default() },
    );
    let (old, addresses) = (cluster.leader(), cluster.addresses());
    let mut holder = cluster.server(old).client(8000);
    for path in ["/load", "/app", "/app/a", "/app/b", "/clock"] {
        holder.create(path, b"precious", 0).expect("a znode");
    }
    let urls: Vec<String> = (0..3).map(|step| cluster.server((old + step) % 3).admin_url()).collect();
    let (stop, acknowledged) = (AtomicBool::new(false), Mutex::new(Vec::new()));
    let await_writes = || {
        let count = || acknowledged.lock().expect("no panic").len();
        let wanted = count() + 100;
        await_that("writes go on", || count() >= wanted);
    };

    let (follower, mut operator, until_ms, in_time) = std::thread::scope(|scope| {
        let _stop = SetOnDrop(&stop);
        for writer in 0..3 {
            let (stop, addresses, acknowledged) = (&stop, &addresses, &acknowledged);
            scope.spawn(move || write_until(stop, addresses, writer, acknowledged));
        }
        await_writes();
        let follower = Follower::start(home, &urls.join(","));
        await_writes();

        // The leader, which the backup follows, logs a proposal that nobody else gets.
        (0..3).filter(|other| *other != old).for_each(|other| cluster.set_way(old, other, Way::Hold));
        holder.submit(OpCode::Create, &client::create("/stray", None, &[Acl::OPEN], 0));
        holder.flush().expect("a connection");
        await_that("the proposal is in the log", || {
            zkfast(cluster.home(old), "log dump data --path /stray").out.contains("create")
        });
        cluster.await_modes("another leader", |modes| {
            (0..3).any(|index| index != old && modes[index].as_deref() == Some("leader"))
        });
        cluster.kill(old);
        cluster.await_all();
        await_writes();

        let mut operator = cluster.server(cluster.follower()).client(8000);
        operator.create("/lock", b"", 1).expect("a lock");
        let in_time = acknowledged.lock().expect("no panic").clone();
        let mut now_ms = || operator.set("/clock", b"", -1).expect("a write").mtime_ms;
        let begun_ms = now_ms();
        await_that("a second has passed", || now_ms() > begun_ms + 1200);
        let mistake_ms = now_ms();
        for path in ["/app/a", "/app/b", "/app"] {
            operator.delete(path, -1).expect("the mistake");
        }
        await_writes();
        (follower, operator, mistake_ms - 1000, in_time)
    });
    operator.sync("/");
    let mut expected = tree::read(&mut operator, "/load");
    assert!(acknowledged.into_inner().expect("no panic").iter().all(|path| expected.contains_key(path)));
    let all = expected.len();
    expected.retain(|path, node| path != "/load" && node.stat.ctime_ms <= until_ms);
    assert!(expected.len() + 100 < all && in_time.iter().all(|path| expected.contains_key(path)));
    let log = follower.stop();
    assert!(log.matches("following http").count() > 1 && !log.contains("snapshot"), "{log}");
    zkfast(home, "verify backup").expect(0, &["result: ok"]);
    let deletions = zkfast(home, "log dump backup --path /app --output json").json_lines();
    assert_eq!(deletions.iter().map(|line| line["op"].as_str()).collect::<Vec<_>>(), [Some("delete"); 3]);
    assert_eq!(zkfast(home, "log dump backup --path /stray").expect(0, &[]).out, "");
    drop(cluster);

    let until = format!("{}.{:03}Z", date_time(until_ms).replace(' ', "T"), until_ms % 1000);
    let ran =
        zkfast(home, &format!("restore backup --until {until} --out new --servers 1,2,3")).expect(0, &[]);
    assert_eq!(ran.err, "", "the digests match");
    let mut cluster = Cluster::new(&[Kind::Zkfast; 3], Shape::default());
    for index in 0..3 {
        let made = home.join(format!("new/{}", index + 1));
        assert_eq!(fs::read_to_string(made.join("myid")).expect("myid"), format!("{}\n", index + 1));
        fs::create_dir_all(cluster.home(index)).expect("a directory");
        fs::rename(made, cluster.data_dir(index)).expect("the same file system");
        cluster.launch(index);
    }
    cluster.await_all();
    for index in 0..3 {
        assert_eq!(
            operator.again(cluster.address(index)).err(),
            Some(Refusal::Expired),
            "its zxid is not above the server's"
        );
        let mut client = cluster.server(index).client(8000);
        let mut found = tree::read(&mut client, "/load");
        found.remove("/load");
        tree::assert_equal(&expected, &found, "a second before the mistake");
        assert_eq!(client.get("/app/b", false).expect("it is back").0.as_deref(), Some(&b"precious"[..]));
        assert_eq!([client.exists("/stray", false), client.exists("/lock", false)], [Err(-101); 2]);
        let members = client.get("/zookeeper/config", false).expect("the members").0.expect("data");
        assert!(
            script::text(&members).contains(&format!(":{}:", cluster.quorum_port(index))),
            "the new ones"
        );
        client.create(&format!("/after-{index}"), b"", 0).expect("a write");
    }
}

/// Danger: a member that serves reads without a leader gives a backup what only its own log has.
#[test]
#[ignore = "needs curl"]
fn a_member_without_a_leader_gives_no_backup() {
    let java_flags = vec!["-Dreadonlymode.enabled=true".to_owned()];
    let mut cluster =
        Cluster::new(&[Kind::Zkfast; 3], Shape { lines: admin_lines(&[]), java_flags, ..Shape::default() });
    cluster.launch(0);
    cluster.await_modes("read-only", |modes| modes[0].as_deref() == Some("read-only"));
    let url = cluster.server(0).admin_url();
    for (path, status) in
        [("commands/snapshot", "200"), ("backup/snapshot", "503"), ("backup/log?after=0", "503")]
    {
        let words = [
            "-qs",
            "--noproxy",
            "*",
            "-H@data/zkfast.login",
            "-o",
            "answer",
            "-w%{http_code}",
            &format!("{url}/{path}"),
        ];
        assert_eq!(
            script::transcript(Command::new("curl").args(words).current_dir(cluster.home(0))),
            status,
            "{path}"
        );
    }
}
