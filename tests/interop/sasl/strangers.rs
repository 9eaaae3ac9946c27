//! What those who have not logged in can do to a server that requires it.

use super::USERS;
use std::{fs, process::Command};
use support::{
    Kind, Server, Settings, script,
    server::{self, free_port},
};

fn closed(home: &tempfile::TempDir, more: &[&str]) -> Server {
    let lines = [&["sessionRequireClientSASLAuth=true"], more].concat();
    Server::start(Kind::Zkfast, home.path(), &Settings::with_sasl(home.path(), USERS, &lines))
}

/// Danger: auth packets, which need no login, fill the memory or the log.
#[test]
fn auth_packets_cost_little() {
    let home = support::directory();
    let server = closed(&home, &[]);
    assert_eq!(server.client(30_000).auth(&"x".repeat(900_000), b""), -115);
    server.await_log(&["authentication failed"]);
    assert!(server.log_text().len() < 100_000);
    for (width, most) in [(3, 255), (30_000, 2)] {
        let mut client = server.client(30_000);
        let taken =
            (0..300).take_while(|user| client.auth("digest", format!("{user:width$}:").as_bytes()) == 0);
        assert_eq!(taken.count(), most);
    }
}

/// Danger: all data is to be had over HTTP, with any password.
#[test]
#[ignore = "needs curl"]
fn only_an_administrator_takes_a_snapshot() {
    let (home, port) = (support::directory(), free_port());
    let digest = "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=";
    let server = closed(&home, &["admin.enableServer=true", &format!("admin.serverPort={port}"), digest]);
    server.await_log(&["AdminServer: "]);
    for (user, status) in [("any:body", "403"), ("super:test", "200")] {
        let mut curl = Command::new("curl");
        curl.args([
            "--noproxy",
            "*",
            "-so/dev/null",
            "-w%{http_code}",
            &format!("-HAuthorization: digest {user}"),
        ]);
        assert_eq!(script::transcript(curl.arg(format!("127.0.0.1:{port}/commands/snapshot"))), status);
    }
}

/// Danger: a slip in a key or its value leaves a protection off.
#[test]
fn mistyped_protection_fails_the_start_and_check_and_reload() {
    let home = support::directory();
    let mut server = closed(&home, &["enforce.auth.schemes=x509", "admin.enableServer=no"]);
    server.await_log(&["without enforce.auth.enabled"]);
    server.await_log(&["is read as admin.enableServer=false"]);
    let file = server::config_path(home.path(), server.address.port());
    let good = fs::read_to_string(&file).expect("zoo.cfg");
    for line in [
        "sessionRequireClientSASLAuth=yes",
        "enforce.auth.enabled=true # required",
        "clientPortAdress=127.0.0.2",
    ] {
        let lines = good.lines().filter(|line| !line.starts_with("clientPortAddress="));
        let lines = Vec::from_iter(lines.chain([line]));
        fs::write(&file, lines.join("\n")).expect("zoo.cfg");
        let place = format!("{}:{}: {line}", file.display(), lines.len());
        for verb in ["start-foreground", "check", "reload"] {
            let ran = script::run(support::zkfast(&[verb]).arg(&file));
            assert!(ran.code != 0 && ran.text().contains(&place), "{verb}: {ran:?}");
        }
    }
    assert!(server.is_running());
}
