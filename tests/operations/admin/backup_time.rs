//! `last_backup_timestamp_seconds` shows only backups that were stored.

use super::{fresh, incident::zkfast, start};
use std::{
    io::{self, Write},
    net::TcpStream,
};
use support::{Process, Server, await_that};

/// Makes writes to files fail beyond 16 KiB, as on a full volume.
const SMALL_FILES: &str = "trap '' XFSZ; ulimit -f 16";

fn has_backup(server: &Server) -> bool {
    server.monitor("zk_last_backup_timestamp_seconds").expect("a metric") != "0"
}

/// Exceeds [`SMALL_FILES`], and fits into the socket's buffers.
fn grow(server: &Server) {
    let data: Vec<u8> =
        (0..8000_u32).flat_map(|number| number.wrapping_mul(2_654_435_761).to_be_bytes()).collect();
    server.client(10_000).set("/", &data, -1).expect("a write");
}

/// Danger: every backup fails after its download, and no alert fires.
#[test]
fn snapshot_counts_only_when_stored() {
    for target in ["taken", "- > taken"] {
        let home = support::directory();
        let (server, address) = start(home.path(), &[]);
        grow(&server);
        let backup = format!("cd {}; zkfast backup --server http://{address}", home.path().display());
        zkfast(&format!("{SMALL_FILES}; {backup} {target}"), 1);
        zkfast(&format!("{backup} - > /dev/full"), 1);
        assert!(!has_backup(&server));
        zkfast(&format!("{backup} {target}"), 0);
        assert!(has_backup(&server));
    }
}

/// Danger: a supervisor restarts `--follow` on a full volume, and each attempt counts as a backup.
#[test]
fn transactions_count_only_when_stored() {
    let home = support::directory();
    let file = home.path().join("taken").display().to_string();
    let (server, address) = start(home.path(), &[]);
    zkfast(&format!("zkfast backup {file} --server http://{address}"), 0);
    server.kill();
    let (server, address) = start(home.path(), &[]);
    grow(&server);
    let url = format!("http://{address}");
    let follow = ["backup", &file, "--follow", "--server", &url];
    zkfast(&format!("{SMALL_FILES}; zkfast {}", follow.join(" ")), 1);
    assert!(!has_backup(&server));
    let mut tool = Process::spawn(&mut support::zkfast(&follow));
    await_that("the backup counts", || has_backup(&server));
    assert!(tool.stop().success());
}

/// Danger: the server is upgraded before the tool, and good backups raise an alert.
#[test]
fn download_by_an_older_tool_counts() {
    let (server, address) = fresh(&[]);
    let mut stream = TcpStream::connect(address).expect("an AdminServer");
    write!(stream, "GET /backup/snapshot HTTP/1.0\r\n{}\r\n", support::http::local_login(address))
        .expect("a request");
    io::copy(&mut stream, &mut io::sink()).expect("a snapshot");
    await_that("the backup counts", || has_backup(&server));
}
