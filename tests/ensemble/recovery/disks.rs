//! Disks that are full, or that hang, under an ensemble (ZOOKEEPER-2247). A follower whose disk is full follows on, and writes
//! when there is room; a leader hands over.

use crate::{LONG_SESSION_MS, UNREACHED_TICKS, recovery::catch_up::same_state};
use std::{
    process::Stdio,
    time::{Duration, Instant},
};
use support::{
    DEADLINE, Kind, Process, await_that,
    cluster::{Cluster, Shape},
    process,
    session::{Failure, Session},
    small_disk::{Medium, SmallDisk},
};
use zkfast_wire::ErrorCode;

/// Some segments of the log, each of 8 MiB.
const DISK_MEBIBYTES: u32 = 48;
const VALUE_BYTES: usize = 64 << 10;

fn launch_on(cluster: &mut Cluster, index: usize, disk: &SmallDisk) {
    cluster.launch_behind(index, disk.launcher(), &disk.file("myid"));
}

/// Writes nodes through one session, one after the other.
struct Writer {
    session: Session,
    acknowledged: Vec<String>,
    tried: usize,
}

impl Writer {
    fn new(cluster: &Cluster, servers: &[usize]) -> Self {
        let addresses = servers.iter().map(|index| cluster.address(*index)).collect();
        let session = Session::new(addresses, LONG_SESSION_MS, DEADLINE / 2);
        Self { session, acknowledged: Vec::new(), tried: 0 }
    }

    fn write(&mut self) -> Result<(), Failure> {
        assert!(self.session.connect(DEADLINE), "somebody takes the session");
        self.tried += 1;
        let path = format!("/node-{}", self.tried);
        let outcome = self.session.create(&path, &vec![b'v'; VALUE_BYTES], 0);
        if outcome.is_ok() {
            self.acknowledged.push(path);
        } else if let Err(Failure::Refused(code)) = outcome {
            assert_eq!(code, ErrorCode::SYSTEM_ERROR.0, "what a full disk is answered with");
        }
        outcome
    }

    /// Writes until `is_over` says so of the last outcome.
    fn write_until(&mut self, what: &str, mut is_over: impl FnMut(Result<(), Failure>) -> bool) {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let outcome = self.write();
            if is_over(outcome) {
                return;
            }
            assert!(Instant::now() < deadline, "{what}: not in time, {} writes", self.acknowledged.len());
        }
    }

    fn check(mut self, cluster: &Cluster) {
        let mut client = cluster.server(cluster.leader()).client(LONG_SESSION_MS);
        for path in &self.acknowledged {
            client.exists(path, false).unwrap_or_else(|code| panic!("{path} was acknowledged: {code}"));
        }
        client.close();
        self.session.connect(DEADLINE);
        self.session.close(DEADLINE);
    }
}

/// Danger: one full disk, the leader's, stops the writes of all.
#[test]
#[ignore = "needs namespaces"]
fn zookeeper_2247_a_leader_whose_disk_is_full_hands_over() {
    let mut cluster = Cluster::new(&[Kind::Zkfast; 3], Shape::default());
    let Some(disk) = SmallDisk::mount(cluster.home(2), Medium::Tmpfs, DISK_MEBIBYTES, "rw") else { return };
    // The one with the larger number leads.
    launch_on(&mut cluster, 2, &disk);
    cluster.launch(0);
    cluster.await_modes("a leader with a small disk", |modes| modes[2].as_deref() == Some("leader"));
    cluster.join(1);
    let mut writer = Writer::new(&cluster, &[0, 1]);
    writer.write().expect("there is room");
    disk.fill("filler", DISK_MEBIBYTES as usize * (1 << 20));
    let mut refused = 0;
    writer.write_until("another leader", |outcome| {
        refused += usize::from(matches!(outcome, Err(Failure::Refused(_))));
        outcome.is_ok()
            && [0, 1].iter().any(|index| cluster.server(*index).mode().as_deref() == Some("leader"))
    });
    for _ in 0..20 {
        writer.write().expect("the new leader has room");
    }
    println!("{} writes, {refused} refused", writer.acknowledged.len());
    cluster.server(2).await_log(&["the disk of", "is full"]);
    cluster.server(2).await_log(&["stepped down", "disk is full"]);
    std::fs::remove_file(disk.file("filler")).expect("room again");
    // It ended when what it was to log did not fit, or it may just go on.
    cluster.kill(2);
    launch_on(&mut cluster, 2, &disk);
    cluster.await_all();
    same_state(&cluster);
    writer.check(&cluster);
}

/// R15. Danger: a follower ends because its disk is full, and its clients lose their server, though the others have room.
#[test]
#[ignore = "needs namespaces"]
fn a_follower_on_a_full_disk_follows_on_and_writes_when_there_is_room() {
    /// More than the log has reserved, and less than a follower keeps in memory.
    const WRITTEN_BYTES: usize = 26 << 20;
    // So long a leader waits for what a follower has not written.
    let shape = Shape { sync_limit_ticks: Some(UNREACHED_TICKS), ..Shape::default() };
    let mut cluster = Cluster::new(&[Kind::Zkfast; 3], shape);
    let Some(disk) = SmallDisk::mount(cluster.home(0), Medium::Tmpfs, DISK_MEBIBYTES, "rw") else { return };
    launch_on(&mut cluster, 0, &disk);
    cluster.join_all([1, 2]);
    assert_ne!(cluster.leader(), 0, "one with a larger number leads");
    let mut client = cluster.server(0).client(LONG_SESSION_MS);
    disk.fill("filler", DISK_MEBIBYTES as usize * (1 << 20));
    let mut writer = Writer::new(&cluster, &[1, 2]);
    for _ in 0..WRITTEN_BYTES / VALUE_BYTES {
        writer.write().expect("the others have room");
        client.ping();
    }
    assert_eq!(cluster.mode(0).as_deref(), Some("follower"));
    same_state(&cluster);
    assert_eq!(cluster.server(0).monitor("zk_log_space_low").as_deref(), Some("1"));
    std::fs::remove_file(disk.file("filler")).expect("room again");
    await_that("the room is used", || cluster.server(0).monitor("zk_log_space_low").as_deref() == Some("0"));
    client.exists("/node-1", false).expect("the same session");
    cluster.kill(0);
    launch_on(&mut cluster, 0, &disk);
    cluster.await_all();
    same_state(&cluster);
    writer.check(&cluster);
}

/// Danger: where all disks are full the leadership goes round and round, and nobody serves reads.
#[test]
#[ignore = "needs namespaces"]
fn where_all_disks_are_full_somebody_leads_and_reads_go_on() {
    let mut cluster = Cluster::new(&[Kind::Zkfast; 3], Shape::default());
    let mut disks = Vec::new();
    for index in 0..3 {
        let Some(disk) = SmallDisk::mount(cluster.home(index), Medium::Tmpfs, DISK_MEBIBYTES, "rw") else {
            return;
        };
        launch_on(&mut cluster, index, &disk);
        disks.push(disk);
    }
    cluster.await_all();
    let mut writer = Writer::new(&cluster, &[0, 1, 2]);
    writer.write().expect("there is room");
    for disk in &disks {
        disk.fill("filler", DISK_MEBIBYTES as usize * (1 << 20));
    }
    // Refused again and again by one and the same leader, and nothing else happens meanwhile.
    let mut in_a_row = (0, None);
    writer.write_until("a leader that stays", |outcome| {
        let leaders = cluster.leaders();
        let same = outcome == Err(Failure::Refused(ErrorCode::SYSTEM_ERROR.0))
            && in_a_row.1 == Some(leaders.clone());
        in_a_row = (if same { in_a_row.0 + 1 } else { 0 }, Some(leaders));
        if outcome.is_err() {
            // Polled: twenty looks, for longer than a server keeps out after it gave up.
            std::thread::sleep(Duration::from_millis(150));
        }
        in_a_row.0 == 20
    });
    let mut gave_up = 0;
    for index in 0..3 {
        let count =
            cluster.server(index).monitor("zk_leadership_given_up_count").expect("a server that serves");
        gave_up += count.parse::<u32>().expect("a number");
        assert_eq!(cluster.server(index).monitor("zk_log_space_low").as_deref(), Some("1"));
    }
    assert!(gave_up <= 3, "{gave_up} times for one shortage");
    writer.session.get("/node-1", false).expect("reads go on");
    for disk in &disks {
        std::fs::remove_file(disk.file("filler")).expect("room again");
    }
    writer.write_until("room", |outcome| outcome.is_ok());
    writer.check(&cluster);
}

/// Makes every write of a process to its files take long, until it is dropped.
struct Hang(Process);

impl Hang {
    fn of(pid: u32) -> Option<Self> {
        let delays = "inject=pwrite64,pwritev,pwritev2,fdatasync:delay_enter=20000000";
        let calls = "trace=pwrite64,pwritev,pwritev2,fdatasync";
        let spawned = support::tools::command("strace")
            .args(["-qq", "-f", "-p", &pid.to_string(), "-e", calls, "-e", delays])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map(Process);
        let mut tracer =
            spawned.inspect_err(|error| support::skip::because(format!("strace: {error}"))).ok()?;
        let traced = |pid: u32| {
            let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
            !status.contains("TracerPid:\t0\n")
        };
        await_that("strace attaches", || traced(pid) || tracer.status().is_some());
        if !traced(pid) {
            support::skip::because("this machine does not let strace look at another process");
            return None;
        }
        Some(Self(tracer))
    }
}

impl Drop for Hang {
    fn drop(&mut self) {
        // It lets go of the process.
        self.0.signal("TERM");
        process::wait(&mut self.0.0, Duration::from_secs(2));
    }
}

/// Danger: the leader's disk hangs while a thread writes a long batch; the pipeline goes on pinging, so it leads on, and
/// nobody's writes are answered.
#[test]
#[ignore = "needs strace"]
fn zookeeper_2247_a_leader_whose_disk_hangs_hands_over() {
    // strace can delay only this writer. `gray_failures` freezes a file system under any writer.
    let shape = Shape { lines: vec!["txnLogWriter=threads".to_owned()], ..Shape::default() };
    let cluster = Cluster::start(&[Kind::Zkfast; 3], shape.with_short_timeouts());
    let old = cluster.leader();
    let others: Vec<usize> = (0..3).filter(|index| *index != old).collect();
    let mut clients: Vec<_> = (0..4).map(|_| cluster.server(old).client(LONG_SESSION_MS)).collect();
    let Some(hang) = Hang::of(cluster.server(old).pid()) else { return };
    let begun = Instant::now();
    // Long batches: whatever is written of them is on its way for longer than syncLimit.
    let data = vec![b'd'; 20_000];
    for (number, client) in clients.iter_mut().enumerate() {
        for index in 0..60 {
            let path = format!("/hung-{number}-{index}");
            let body = support::client::create(&path, Some(&data), &[zkfast_wire::Acl::OPEN], 0);
            client.submit(zkfast_wire::OpCode::Create, &body);
        }
        client.flush().expect("a connection");
    }
    let mut writer = Writer::new(&cluster, &others);
    let leads = |index: &usize| cluster.server(*index).mode().as_deref() == Some("leader");
    writer.write_until("another leader", |outcome| outcome.is_ok() && others.iter().any(leads));
    println!("another one led {:.2?} after the leader's disk began to hang", begun.elapsed());
    writer.write().expect("it has a disk that works");
    drop(clients);
    drop(hang);
    cluster.await_all();
    same_state(&cluster);
    writer.check(&cluster);
}
