//! The runbook's way out for a server whose disk is full of its own logs.

use super::Values;
use crate::scenes::{MIB, TIMEOUT_LINE, TIMEOUT_MS};
use std::{fs, os::unix::fs::symlink, path::Path};
use support::{
    Client, Ran, Settings, await_ok,
    daemon::is_running,
    script, server,
    small_disk::{Medium, SmallDisk},
};
use zkfast_wire::ErrorCode;

const DISK_MIB: u32 = 64;
const TREE_MIB: u64 = 20;
const EPHEMERAL: i32 = 1;

/// The block of commands with the mark `on a full disk`.
fn printed_commands() -> String {
    let page = fs::read_to_string(support::repository().join("docs/runbooks.md")).expect("the page");
    let (_, rest) = page.split_once("<!-- on a full disk -->\n```sh\n").expect("a marked block");
    rest.split_once("```").expect("the end of the block").0.to_owned()
}

/// A shell in the directory of `zoo.cfg`. Dropping it kills the server that the shell has started.
struct Operator<'a> {
    home: &'a Path,
    disk: &'a SmallDisk,
}

impl Operator<'_> {
    fn run(&self, commands: &str) -> Ran {
        let mut shell = script::command(&self.disk.launcher());
        shell.args(["/bin/sh", "-ec", &format!("cd \"$0\"; PATH=$0/bin:$PATH\n{commands}")]).arg(self.home);
        shell.env("data", self.home.join("data")).env("spare", self.home.join("spare"));
        script::run(&mut shell)
    }
}

impl Drop for Operator<'_> {
    fn drop(&mut self) {
        let pid = fs::read_to_string(self.disk.file("zookeeper_server.pid")).ok();
        if let Some(pid) = pid.and_then(|text| text.parse().ok()).filter(|pid| is_running(*pid)) {
            self.run(&format!("kill -9 {pid}"));
        }
    }
}

/// Danger: no snapshot fits, so no log can be purged, and the operator deletes logs that have acknowledged
/// writes.
#[test]
#[ignore = "needs namespaces"]
fn runbook_frees_a_disk_that_is_full_of_logs() {
    let (home, port) = (support::directory(), server::free_port());
    let (home, address) = (home.path(), ([127, 0, 0, 1], port).into());
    let Some(disk) = SmallDisk::mount(home, Medium::Tmpfs, DISK_MIB, "rw") else { return };
    // Without purging the logs leave no room for a snapshot.
    let lines =
        [TIMEOUT_LINE, "autopurge.purgeInterval=0", "txnLogSizeLimitInKb=8192", "snapSizeLimitInKb=0"];
    let config = server::write_config(home, port, &Settings::with(&lines));
    fs::rename(config, home.join("zoo.cfg")).expect("zoo.cfg");
    fs::create_dir(home.join("bin")).expect("a directory");
    symlink(support::program(), home.join("bin/zkfast")).expect("a link");
    let operator = Operator { home, disk: &disk };
    operator.run("zkfast start zoo.cfg").ok();

    let mut client = Client::connect(address, TIMEOUT_MS);
    client.create("/lock", b"", EPHEMERAL).expect("a lock");
    let mut values = Values::create(&mut client, TREE_MIB, 50_000);
    let refusal = (0..DISK_MIB).find_map(|_| values.rewrite(&mut client, MIB).err());
    assert_eq!(refusal, Some(ErrorCode::SYSTEM_ERROR.0), "the disk is full");
    // Neither of the usual steps helps.
    operator.run("zkfast cleanup -n 3 zoo.cfg; zkfast restart zoo.cfg").ok();
    client = await_ok("the session is resumed", || client.again(address));
    let refusal = (0..TREE_MIB).find_map(|_| values.rewrite(&mut client, MIB).err());
    assert_eq!(refusal, Some(ErrorCode::SYSTEM_ERROR.0), "the disk is still full");
    let count = values.count;
    let read_all = |client: &mut Client| {
        let paths = (0..count).map(Values::path).chain(["/lock".to_owned()]);
        Vec::from_iter(paths.map(|path| client.exists(&path, false).expect("a znode")))
    };
    let stats = read_all(&mut client);

    operator.run(&printed_commands()).ok();
    // The server no longer needs the other disk.
    fs::remove_dir_all(home.join("spare")).expect("the moved logs");
    operator.run("zkfast restart zoo.cfg").ok();
    client = await_ok("the session is resumed", || client.again(address));
    assert!(read_all(&mut client) == stats, "a znode differs");
    (0..5).for_each(|_| values.rewrite(&mut client, MIB).expect("room for writes"));
    operator.run("zkfast verify zoo.cfg").ok();
}
