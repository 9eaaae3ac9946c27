//! Backups of a full tree, and tools that read more than they should: neither may exceed a memory limit or stop the writes.

use super::{
    MIB, TIMEOUT_LINE, TIMEOUT_MS, compaction::fill_queue, elections, is_full, metric, pipeline, probe::Probe,
};
use std::{
    fs,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    process::Command,
};
use support::{
    Container, DEADLINE, Kind, Ran, Server, Settings, await_that, client,
    cluster::{Cluster, Shape},
    http::{SUPER_USER, admin_lines},
    script,
    server::{config_path, free_port},
};
use zkfast_wire::OpCode;

/// Runs `zkfast` in 1.5 GB of address space. Returns its exit code and all that it printed.
pub fn zkfast(home: &Path, words: &str) -> Ran {
    let mut command = Command::new("prlimit");
    command
        .args(["--as=1500000000", "--core=0", support::program()])
        .args(words.split(' '))
        .current_dir(home);
    script::run(&mut command)
}

/// Danger: the buffers of a backup pile up, and the kernel kills an idle server. `check` takes a compressed snapshot for a small tree.
#[test]
#[ignore = "needs root"]
fn backup_of_a_full_server_stays_within_the_limit() {
    let (home, container, port) =
        (support::directory(), Container::new(if is_full() { 256 } else { 128 }), free_port());
    let lines =
        vec![TIMEOUT_LINE.to_owned(), admin_lines(port), "snapshot.compression.method=snappy".to_owned()];
    let settings =
        Settings { has_default_files: true, lines, launcher: container.launcher(), ..Settings::default() };
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    fill_queue(&mut server.client(TIMEOUT_MS), "/full", 900_000);
    let probe = Probe::start(&server);
    zkfast(home.path(), &format!("backup all --server http://127.0.0.1:{port}")).expect(0, &["Wrote"]);
    let seen = probe.finish();
    println!("the backup took {} MiB", seen.grown_bytes() / MIB);
    assert!(
        seen.grown_bytes() < 16 * MIB && seen.peak_bytes < container.limit_bytes,
        "{} MiB",
        seen.peak_bytes / MIB
    );

    let config = config_path(home.path(), server.address.port());
    let tree_mib = metric(&server, "zk_memory_tree_bytes") / MIB;
    assert!(server.stop().success());
    fs::write(&config, fs::read_to_string(&config).expect("a file") + "\nmemoryLimit=64m\n").expect("a file");
    let report = zkfast(home.path(), &format!("check {}", config.display())).text();
    assert!(
        report.contains(&format!("the tree of the newest snapshot takes {tree_mib}.")),
        "{tree_mib} MiB: {report}"
    );
}

/// Danger: the versions that a follower keeps for a slow backup stop the ensemble's writes, or the backup looks complete.
#[test]
fn slow_backup_of_a_follower_is_cancelled() {
    const VALUE_BYTES: usize = 100_000;
    let ports = [(); 3].map(|()| free_port());
    let mut cluster = Cluster::new(&[Kind::Zkfast; 3], Shape::default());
    for (index, port) in ports.into_iter().enumerate() {
        cluster.set_lines(vec![
            TIMEOUT_LINE.to_owned(),
            "memoryLimit=96m".to_owned(),
            admin_lines(port),
            SUPER_USER.to_owned(),
        ]);
        cluster.launch(index);
    }
    cluster.await_all();
    let (follower, before) = (cluster.follower(), elections(&cluster));
    let mut client = cluster.server(follower).client(TIMEOUT_MS);
    let count = fill_queue(&mut client, "/full", VALUE_BYTES);

    // A proxy that passes the request on, and the answer only after the writes. It gets no local login.
    let (proxy, home) = (TcpListener::bind("127.0.0.1:0").expect("a port"), support::directory());
    fs::write(home.path().join("login"), "super:test").expect("a file");
    let words =
        format!("backup all --digest-file login --server http://{}", proxy.local_addr().expect("bound"));
    std::thread::scope(|scope| {
        let backup = scope.spawn(|| zkfast(home.path(), &words));
        let (mut tool, mut request) = (proxy.accept().expect("the tool").0, [0; 4096]);
        let mut server = TcpStream::connect(("127.0.0.1", ports[follower])).expect("an AdminServer");
        server.set_read_timeout(Some(DEADLINE)).expect("a timeout");
        let bytes = tool.read(&mut request).expect("a request");
        assert!(request[..bytes].starts_with(b"GET /livez"));
        tool.write_all(b"HTTP/1.1 200 OK\r\nzkfast-data-dir: Lw\r\nContent-Length: 0\r\n\r\n")
            .expect("a reply");
        let bytes = tool.read(&mut request).expect("a request");
        server.write_all(&request[..bytes]).expect("an open connection");
        cluster.server(follower).await_log(&["Sending a snapshot"]);

        let set =
            |number| (OpCode::SetData, client::set(&format!("/full/{number}"), Some(&[8; VALUE_BYTES]), -1));
        assert_eq!(pipeline(&mut client, 8, (0..count).map(set)), Ok(()));
        cluster.server(follower).await_log(&["cancelling a backup"]);
        let mut answer = server.try_clone().expect("a socket");
        scope.spawn(move || std::io::copy(&mut answer, &mut tool));
        backup.join().expect("no panic").expect(1, &["cancelled"]);
        let _ = server.shutdown(std::net::Shutdown::Both);
    });
    assert!(!home.path().join("all").exists() && !cluster.log_text(follower).contains("writes are slowed"));
    assert_eq!(elections(&cluster), before);
    await_that("a prompt backup succeeds", || {
        zkfast(home.path(), &format!("backup all --server http://127.0.0.1:{}", ports[follower])).code == 0
    });
}

/// A backup of one frame with valid checksums, which claims `length` bytes.
fn forged_backup(payload: &[u8], length: u32) -> Vec<u8> {
    let mut file = [&b"zkfast backup\n\0\x01"[..], &(49 + u64::from(length)).to_be_bytes(), &[0; 8]].concat();
    file.extend(crc32fast::hash(&file).to_be_bytes());
    let fields = [&b"D"[..], &length.to_be_bytes(), &crc32fast::hash(payload).to_be_bytes()].concat();
    let sum = crc32fast::hash(&[&36_u64.to_be_bytes()[..], &fields].concat());
    [file, fields, sum.to_be_bytes().to_vec(), payload.to_vec()].concat()
}

/// Danger: a tool allocates what a small file claims, or many times what a line holds, and aborts.
#[test]
fn tools_name_impossible_sizes() {
    let home = support::directory();
    let claims_4_gb = b"\xff\xff\xff\xff\x0f\0x";
    for (length, words) in [(7, "claims an impossible length"), (u32::MAX, "truncated")] {
        fs::write(home.path().join("forged"), forged_backup(claims_4_gb, length)).expect("a file");
        zkfast(home.path(), "verify forged").expect(1, &[words]);
        zkfast(home.path(), "restore forged --data-dir restored").expect(1, &[words]);
    }
    let server = Server::start(Kind::Zkfast, home.path(), &Settings::default());
    let cli = |words: &str| zkfast(home.path(), &format!("cli -server {} {words}", server.address));
    cli("export /zookeeper/quota small").expect(0, &[]);
    let small = fs::read_to_string(home.path().join("small")).expect("an export");
    let (header, numbers) = (small.lines().next().expect("a header"), "0,".repeat(40_000_000));
    fs::write(home.path().join("large"), format!("{header}\n{{\"path\":\"/\",\"acl\":[{numbers}0]}}\n"))
        .expect("a file");
    cli("import /new large").expect(1, &["line 2: the line has more than 250000 JSON values"]);
}
