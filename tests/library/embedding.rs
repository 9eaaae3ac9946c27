//! Servers inside the test's own process, whose allocator is not mimalloc.

use std::{
    env, fs,
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::Command,
};
use support::{
    authority::{Authority, SERVER},
    await_ok,
    server::{four_letter, free_port},
};
use zkfast::EmbeddedServer;
use zkfast_client::{Client, ClientOptions, CreateMode};
use zkfast_wire::Acl;

fn connect(server: &EmbeddedServer) -> Client {
    await_ok("the server is ready", || {
        Client::connect(server.address().to_string().parse().unwrap(), ClientOptions::default())
    })
}

fn create(server: &EmbeddedServer, path: &str) {
    connect(server).create(path, None, &[Acl::OPEN], CreateMode::Persistent).unwrap();
}

fn exists(server: &EmbeddedServer, path: &str) -> bool {
    await_ok("the server is ready", || connect(server).exists(path, false)).is_some()
}

/// Writes the files of three members with these quorum ports.
fn ensemble(home: &Path, ports: [u16; 3]) -> [PathBuf; 3] {
    let lines =
        [1, 2, 3].map(|id| format!("server.{id}=127.0.0.1:{}:{}\n", ports[id - 1], free_port())).concat();
    let keys =
        "initLimit=10\nsyncLimit=10\nclientPort=0\nclientPortAddress=127.0.0.1\nadmin.enableServer=false";
    ["1", "2", "3"].map(|id| {
        let (data, file) = (home.join(id), home.join(format!("{id}.cfg")));
        fs::create_dir(&data).unwrap();
        fs::write(data.join("myid"), id).unwrap();
        fs::write(&file, format!("dataDir={}\n{keys}\n{lines}", data.display())).unwrap();
        file
    })
}

#[test]
fn restart_keeps_data_and_address_and_drop_deletes_the_data() {
    let (mut server, other) = (EmbeddedServer::temporary().unwrap(), EmbeddedServer::temporary().unwrap());
    let (address, data) = (server.address(), server.data_dir().to_owned());
    assert!(address.ip().is_loopback());
    create(&server, "/kept");
    server.stop().unwrap();
    server.stop().unwrap();
    assert!(TcpStream::connect(address).is_err());
    assert!(!exists(&other, "/kept"));
    server.restart().unwrap();
    assert_eq!(server.address(), address);
    assert!(exists(&server, "/kept") && data.exists());
    drop(server);
    assert!(!data.exists());
}

#[test]
fn failed_start_returns_an_error_and_releases_the_directory() {
    let home = support::directory();
    let data = home.path().join("d\\ä =ta");
    let data_key = ("dataDir", data.to_str().unwrap());
    let refusal = |key| EmbeddedServer::temporary_with(&[data_key, key]).unwrap_err().to_string();
    assert!(refusal(("tikTime", "1")).contains("Did you mean tickTime?"));
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    assert!(refusal(("tickTime", "soon")).contains("tickTime"));
    assert!(refusal(("clientPort", &port)).contains("is taken"));
    let server = EmbeddedServer::temporary_with(&[data_key]).unwrap();
    assert!(refusal(("tickTime", "500")).contains("is in use"));
    drop(server);
    assert!(data.join("version-2").exists(), "the caller's directory is kept");
}

#[test]
fn taken_quorum_port_does_not_end_the_process() {
    let (home, taken) = (support::directory(), TcpListener::bind("127.0.0.1:0").unwrap());
    let [file, ..] = ensemble(home.path(), [taken.local_addr().unwrap().port(), free_port(), free_port()]);
    let error = EmbeddedServer::from_file(file).unwrap_err().to_string();
    assert!(error.contains("ports of server.1"), "{error}");
}

#[test]
fn only_a_configured_memory_limit_applies() {
    for (keys, bytes) in [(&[][..], 0), (&[("memoryLimit", "256m")], 256 << 20)] {
        let server = EmbeddedServer::temporary_with(keys).unwrap();
        let metrics =
            await_ok("the server is ready", || four_letter(server.address(), "mntr").ok_or("no response"));
        assert!(metrics.contains(&format!("zk_memory_limit_bytes\t{bytes}\n")), "{metrics}");
    }
}

/// The names of this process's threads, its open files, its signal handlers and its limits.
fn process_state() -> Vec<String> {
    let entries = |folder| fs::read_dir(folder).unwrap().flatten().map(|entry| entry.path());
    let threads = entries("/proc/self/task").flat_map(|task| fs::read_to_string(task.join("comm")));
    let files = entries("/proc/self/fd").flat_map(fs::read_link).map(|file| file.display().to_string());
    let mut state: Vec<_> = threads.chain(files).collect();
    let status = fs::read_to_string("/proc/self/status").unwrap();
    // The last 8 digits are the standard signals. The C library handles a later one once there are threads.
    state.extend(
        status
            .lines()
            .filter(|line| line.starts_with("SigCgt"))
            .map(|line| line[line.len() - 8..].to_owned()),
    );
    state.push(fs::read_to_string("/proc/self/limits").unwrap());
    state
}

/// Restores a snapshot into a server with TLS, an audit log and an AdminServer.
fn restore_over_http(home: &Path, admin_port: u16) {
    let authority = Authority::new(home);
    authority.issue("server", "/CN=localhost", SERVER);
    let port = admin_port.to_string();
    let server = EmbeddedServer::temporary_with(&[
        ("admin.enableServer", "true"),
        ("admin.serverAddress", "127.0.0.1"),
        ("admin.serverPort", &port),
        ("DigestAuthenticationProvider.superDigest", "super:D/InIHSb7yEEbrWz8b9l71RjZJU="),
        ("audit.enable", "true"),
        ("client.portUnification", "true"),
        ("ssl.clientAuth", "none"),
        ("ssl.keyStore.location", authority.path("server.pem").to_str().unwrap()),
    ])
    .unwrap();
    let call = |command: &str, arguments: [&str; 2]| {
        let mut curl = Command::new("curl");
        curl.current_dir(home)
            .args(["-fsS", "--noproxy", "127.0.0.1", "-H", "Authorization: digest super:test"])
            .args(arguments);
        assert!(curl.arg(format!("http://127.0.0.1:{port}/commands/{command}")).status().unwrap().success());
    };
    create(&server, "/before");
    call("snapshot", ["-o", "taken"]);
    create(&server, "/after");
    call("restore", ["--data-binary", "@taken"]);
    assert!(exists(&server, "/before") && !exists(&server, "/after"));
}

fn restart_each_member(files: [PathBuf; 3]) {
    let mut members = files.map(|file| EmbeddedServer::from_file(file).unwrap());
    members.iter().for_each(|member| connect(member).close());
    create(&members[0], "/replicated");
    for member in &mut members {
        member.restart().unwrap();
        assert!(exists(member, "/replicated"));
    }
}

#[test]
#[ignore = "needs curl, openssl"]
fn restore_and_ensemble_leave_the_process_unchanged() {
    const ALONE: &str = "ZKFAST_TEST_ALONE";
    // Other tests have threads and files too, so this one runs again in a process of its own.
    if env::var_os(ALONE).is_none() {
        let name = "embedding::restore_and_ensemble_leave_the_process_unchanged";
        let output = Command::new(env::current_exe().unwrap())
            .args(["--include-ignored", "--exact", name])
            .env(ALONE, "1")
            .output()
            .unwrap();
        return assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
    }
    let home = support::directory();
    // Each free port is reserved by a socket that stays open.
    let (admin_port, files) = (free_port(), ensemble(home.path(), [(); 3].map(|()| free_port())));
    let before = process_state();
    restore_over_http(home.path(), admin_port);
    restart_each_member(files);
    await_ok("the server is ready", || {
        let after = process_state();
        if after == before { Ok(()) } else { Err((&before, after)) }
    });
    assert_eq!(log::max_level(), log::LevelFilter::Off, "no logger was installed");
}
