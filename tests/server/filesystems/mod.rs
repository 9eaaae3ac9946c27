//! One server on each of the file systems that servers run on, while its disk runs full under writes: they are refused, reads
//! and pings go on, and when there is room again so do the writes. Nothing that was acknowledged is lost.
//!
//! The hard ones write each block to a new place: btrfs, and whatever shares its blocks with a snapshot or a copy. Room that
//! was reserved for the log is worth nothing there. Each disk is a file that only the test and its server see; that needs root,
//! and is skipped with a word why without it, or where the kernel does not know the file system.

mod deleted_directory;
mod lacking_operations;

use crate::busy_machine::{LONG_SESSION_MS, long_sessions, metric};
use std::{
    fs,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};
use support::{
    Client, DEADLINE, Incoming, Kind, Server, SetOnDrop, Settings, await_ok, await_that, client, script,
    small_disk::{Medium, SmallDisk},
};
use zkfast_wire::{Acl, ErrorCode, OpCode};

/// The least that mkfs.xfs makes a file system of.
const DISK_MEBIBYTES: u32 = 320;
/// What the server and its log have of it.
const LEFT_BYTES: u64 = 48 << 20;
const WRITERS: usize = 4;
/// Cores and `txnLogWriter`. By default, one core uses io_uring and two use threads.
const LOG_WRITERS: [(u32, &str); 3] = [(1, "auto"), (2, "auto"), (2, "mmap")];
const VALUE_BYTES: usize = 64 << 10;
/// A write without a reply for this long on a full disk is waiting for space.
const UNANSWERED: Duration = Duration::from_secs(2);

/// A disk with that little left, and a server on it.
struct Ground {
    home: tempfile::TempDir,
    disk: SmallDisk,
    settings: Settings,
}

impl Ground {
    fn new(medium: Medium, cores: u32, writer: &str) -> Option<Self> {
        let home = support::directory();
        let disk = SmallDisk::mount(home.path(), medium, DISK_MEBIBYTES, "rw")?;
        // With default purging the server would free space by itself.
        let unpurged = Settings::with(&["autopurge.purgeInterval=0", &format!("txnLogWriter={writer}")]);
        let settings = long_sessions(Settings { cores, launcher: disk.launcher(), ..unpurged });
        Some(Self { home, disk, settings })
    }

    fn start(&self) -> Server {
        Server::start(Kind::Zkfast, self.home.path(), &self.settings)
    }

    fn free_bytes(&self) -> u64 {
        let found = rustix::fs::statvfs(self.disk.file(".")).expect("a mounted disk");
        found.f_bavail * found.f_frsize
    }

    /// Takes all room but so many bytes, with one file.
    fn leave(&self, name: &str, bytes: u64) {
        let taken = self.free_bytes().saturating_sub(bytes);
        let file = fs::File::create(self.disk.file(name)).expect("a file");
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, taken).expect("free space");
    }

    /// Takes what is left, whatever the server does meanwhile.
    fn use_up(&self) {
        for index in 0..8 {
            self.disk.fill(&format!("rest-{index}"), usize::MAX);
        }
    }

    fn make_room(&self) {
        for entry in fs::read_dir(self.disk.file(".")).expect("the disk").flatten() {
            let name = entry.file_name().into_string().expect("a name of ours");
            if name.starts_with("rest-") || name == "filler" {
                fs::remove_file(entry.path()).expect("a file of ours");
            }
        }
    }

    /// Runs a command where the disk is seen, in its root.
    fn run(&self, script: &str) {
        let mut command = script::command(&self.disk.launcher());
        command.args(["/bin/sh", "-c", &format!("cd \"$0\" && {script}")]);
        script::transcript(command.arg(self.home.path().join("data")));
    }
}

/// One client that writes nodes of its own, one after the other.
struct Writer {
    client: Client,
    name: usize,
    tried: usize,
    acknowledged: Vec<String>,
}

impl Writer {
    fn new(server: &Server, name: usize) -> Self {
        Self { client: server.client(LONG_SESSION_MS), name, tried: 0, acknowledged: Vec::new() }
    }

    /// Writes one node; the code of a refusal.
    fn write(&mut self) -> Result<(), i32> {
        self.tried += 1;
        let path = format!("/node-{}-{}", self.name, self.tried);
        self.client.create(&path, &vec![b'v'; VALUE_BYTES], 0)?;
        self.acknowledged.push(path);
        Ok(())
    }

    /// Writes until the disk is full, and on while nothing changes about that.
    fn write_until_refused(&mut self) {
        let deadline = Instant::now() + DEADLINE;
        let mut refused = 0;
        while refused < 100 {
            match self.write() {
                Ok(()) => assert!(Instant::now() < deadline, "{} writes fit", self.acknowledged.len()),
                Err(code) => {
                    assert_eq!(code, ErrorCode::SYSTEM_ERROR.0);
                    refused += 1;
                }
            }
        }
    }

    fn write_when_there_is_room(&mut self) {
        let check = |code: &i32| assert_eq!(*code, ErrorCode::SYSTEM_ERROR.0);
        await_ok("writes are accepted", || self.write().inspect_err(check));
    }
}

/// Reads and pings until it is told to end, and once after that. Space is freed only later, so a read that waits for it fails.
fn read_on(mut client: Client, is_over: &AtomicBool) {
    let mut is_last = false;
    while !is_last {
        is_last = is_over.load(Ordering::Relaxed);
        client.get("/read", false).expect("reads go on");
        client.ping();
        // Sleeps: it shall not be the reason why the others are slow.
        thread::sleep(Duration::from_millis(5));
    }
}

fn all_are_there(server: &Server, writers: &[Writer]) {
    let mut client = server.client(LONG_SESSION_MS);
    for path in writers.iter().flat_map(|writer| &writer.acknowledged) {
        let stat =
            client.exists(path, false).unwrap_or_else(|code| panic!("{path} was acknowledged: {code}"));
        assert_eq!(stat.data_length, VALUE_BYTES as i32, "{path}");
    }
}

/// All of them at once.
fn write_until_refused(writers: &mut [Writer]) {
    thread::scope(|scope| {
        let ends: Vec<_> =
            writers.iter_mut().map(|writer| scope.spawn(|| writer.write_until_refused())).collect();
        ends.into_iter().for_each(|end| end.join().expect("a writer"));
    });
}

fn a_disk_runs_full(medium: Medium, by_others: bool) {
    for (cores, writer) in LOG_WRITERS {
        let Some(ground) = Ground::new(medium, cores, writer) else { return };
        ground.leave("filler", LEFT_BYTES);
        let mut server = ground.start();
        server.client(LONG_SESSION_MS).create("/read", b"value", 0).expect("there is room");
        let mut writers: Vec<Writer> = (0..WRITERS).map(|name| Writer::new(&server, name)).collect();
        let is_over = AtomicBool::new(false);
        let reader = server.client(LONG_SESSION_MS);
        thread::scope(|scope| {
            let reading = scope.spawn(|| read_on(reader, &is_over));
            let over = SetOnDrop(&is_over);
            if by_others {
                // They leave nothing, and the log has what was reserved for it.
                ground.use_up();
            }
            write_until_refused(&mut writers);
            ground.use_up();
            write_until_refused(&mut writers);
            drop(over);
            reading.join().expect("a reader")
        });
        let count: usize = writers.iter().map(|writer| writer.acknowledged.len()).sum();
        println!("{medium:?}, {cores} cores, {writer}: {count} writes fitted");
        assert!(server.is_running());
        assert_eq!(server.monitor("zk_log_space_low").as_deref(), Some("1"));
        ground.make_room();
        writers.iter_mut().for_each(Writer::write_when_there_is_room);
        server.kill();
        let server = ground.start();
        all_are_there(&server, &writers);
        assert!(server.stop().success());
        all_are_there(&ground.start(), &writers);
    }
}

/// R15. Danger: the server ends where it should refuse writes, and takes the reads along.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn on_a_full_ext4_reads_go_on_and_room_is_used_again() {
    a_disk_runs_full(Medium::Ext4, true);
}

/// The same on the default of some distributions.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn on_a_full_xfs_reads_go_on_and_room_is_used_again() {
    a_disk_runs_full(Medium::Xfs, true);
}

/// The same where what was reserved is written to another place, for which there is no room.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn on_a_full_btrfs_reads_go_on_and_room_is_used_again() {
    a_disk_runs_full(Medium::Btrfs, false);
}

/// The same when other programs fill the disk.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn on_btrfs_filled_by_others_reads_go_on_and_room_is_used_again() {
    a_disk_runs_full(Medium::Btrfs, true);
}

/// The log's blocks belong to a copy as well, so each overwrite needs a new one; and then there is none.
fn a_shared_log_finds_no_room(medium: Medium, share: &str) {
    for (cores, writer) in LOG_WRITERS {
        let Some(ground) = Ground::new(medium, cores, writer) else { return };
        let mut server = ground.start();
        let mut writers: Vec<Writer> = (0..WRITERS).map(|name| Writer::new(&server, name)).collect();
        writers.iter_mut().for_each(|writer| writer.write().expect("there is room"));
        let mut leaving = server.client(LONG_SESSION_MS);
        leaving.create("/read", b"value", 0).expect("there is room");
        ground.run(share);
        ground.leave("filler", LEFT_BYTES);
        ground.use_up();

        // One of them asks for what cannot be written. It waits, the others are refused.
        let mut waiting = None;
        for writer in &mut writers {
            let path = format!("/waiting-{}", writer.name);
            let body = client::create(&path, Some(&vec![b'v'; VALUE_BYTES]), &[Acl::OPEN], 0);
            writer.client.submit(OpCode::Create, &body);
            writer.client.flush().expect("an open connection");
            await_that("the write is answered or finds no space", || {
                !writer.client.is_silent_for(Duration::from_millis(1))
                    || metric(&server, "zk_log_space_low") == 1
            });
            if writer.client.is_silent_for(UNANSWERED) {
                waiting = Some((writer.name, path));
                break;
            }
            match writer.client.next() {
                Some(Incoming::Reply { err: 0, .. }) => writer.acknowledged.push(path),
                Some(Incoming::Reply { err, .. }) => assert_eq!(err, ErrorCode::SYSTEM_ERROR.0),
                other => panic!("{other:?} to a create"),
            }
        }
        println!("{medium:?}, {cores} cores, {writer}: {waiting:?} waits for room");
        assert!(server.is_running(), "{}", server.log_text());
        // These are answered before any space is freed.
        for writer in &mut writers {
            if waiting.as_ref().is_none_or(|(name, _)| *name != writer.name) {
                assert_eq!(writer.write(), Err(ErrorCode::SYSTEM_ERROR.0), "refused at once");
                writer.client.get("/read", false).expect("reads go on");
                writer.client.ping();
            }
        }
        let mut back = leaving.again(server.address).expect("a session comes back");
        back.get("/read", false).expect("reads go on");
        assert_eq!(server.monitor("zk_log_space_low").as_deref(), Some("1"));

        ground.make_room();
        if let Some((name, path)) = waiting {
            match writers[name].client.next() {
                Some(Incoming::Reply { err: 0, .. }) => writers[name].acknowledged.push(path),
                other => panic!("{other:?} to a write that waited for room"),
            }
        }
        writers.iter_mut().for_each(Writer::write_when_there_is_room);
        server.kill();
        let server = ground.start();
        all_are_there(&server, &writers);
        assert!(server.stop().success());
    }
}

/// R15. Danger: an operator takes a snapshot of the volume for a backup, the disk runs full, and the server ends.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn reads_continue_on_full_btrfs_after_a_snapshot() {
    a_shared_log_finds_no_room(Medium::Btrfs, "btrfs subvolume snapshot . snapshot");
}

/// The same with a copy that shares its blocks.
#[test]
#[ignore = "needs mkfs, namespaces, root"]
fn reads_continue_on_full_xfs_after_a_copy() {
    a_shared_log_finds_no_room(Medium::Xfs, "mkdir copy && cp --reflink=always version-2/log.* copy");
}

/// R15. Danger: a server that was killed on a full disk does not start again, or takes writes for which it has no room.
#[test]
#[ignore = "needs namespaces"]
fn a_server_starts_on_a_full_disk_and_serves_reads() {
    let home = support::directory();
    let Some(disk) = SmallDisk::mount(home.path(), Medium::Tmpfs, 40, "rw") else { return };
    let settings = Settings { launcher: disk.launcher(), ..Settings::with(&["maxSessionTimeout=60000"]) };
    let ground = Ground { home, disk, settings };
    let server = ground.start();
    let mut client = server.client(60_000);
    client.create("/before", b"", 0).expect("there is room");
    server.kill();
    // On a full disk there would be none.
    ground.run("rm -f version-2/prepared-*");
    ground.leave("filler", 64 << 10);

    let server = ground.start();
    let mut client = Client::handshake(server.address, &client.ticket()).expect("its session");
    client.exists("/before", false).expect("a read");
    assert_eq!(client.create("/after", b"", 0).map(drop), Err(ErrorCode::SYSTEM_ERROR.0));
    server.await_log(&["is full", "reads go on"]);
    // Room for one segment and no more.
    ground.run("truncate -s -8M filler");
    server.await_log(&["has free space again"]);
    client.create("/after", &vec![b'x'; 200_000], 0).expect("there is room");
    server.kill();
    // Not a byte is left, but for a segment that was made ahead.
    ground.make_room();
    ground.run("cp version-2/log.1 version-2/prepared-7");
    ground.use_up();
    let server = ground.start();
    for path in ["/before", "/after"] {
        Client::handshake(server.address, &client.ticket())
            .expect("its session")
            .exists(path, false)
            .expect("it was acknowledged");
    }
}
