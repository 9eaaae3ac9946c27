//! The generator over TLS and with a login.

use super::{ALL, run_until, successes};
use clap::Parser;
use loadgen::{args::Invocation, output::report::Report};
use std::path::Path;
use support::{
    Kind, Server, Settings,
    authority::{self, Authority},
    kdc::Kdc,
};

/// A short run that checks what it is told; `HERE` stands for `home`.
fn load(home: &Path, port: u16, line: &str) -> Result<Report, String> {
    let line = format!(
        "loadgen --hosts 127.0.0.1:{port} --closed --verify -c 4 --znodes 8 -d 30s --seed 7 --warmup 0s {line}"
    );
    let line = line.replace("HERE", &home.display().to_string());
    let arguments = Invocation::try_parse_from(line.split_whitespace()).expect("a valid command line").run;
    let settings = arguments.settings().map_err(|error| format!("{error:#}"))?;
    let report = run_until(&settings, successes(100))?;
    assert!(
        report.failures.is_empty() && report.verified() && report.total.succeeded > 0,
        "{line}\n{}",
        report.table()
    );
    Ok(report)
}

fn refused(result: Result<Report, String>, words: &str) {
    let error = result.map(drop).expect_err(words);
    assert!(error.contains(words) && !error.contains("hidden"), "{error}");
}

/// Danger: records that come in pieces or wait for a full socket are lost; any server is trusted; an error names no cure.
#[test]
#[ignore = "needs openssl"]
fn every_operation_runs_over_tls() {
    let (home, port) = (support::directory(), support::server::free_port());
    let authority = Authority::new(home.path());
    authority.issue("server", "/CN=localhost", authority::SERVER);
    authority.issue("client", "/CN=client", "");
    Authority::named(home.path(), "other");
    let lines = vec![
        // No ping comes to push out what was forgotten in a buffer.
        "minSessionTimeout=120000\nmaxSessionTimeout=120000".to_owned(),
        format!("secureClientPort={port}\nsecureClientPortAddress=127.0.0.1"),
        format!("ssl.keyStore.location={}", authority.path("server.pem").display()),
        format!("ssl.trustStore.location={}", authority.path("ca.pem").display()),
    ];
    let server = Server::start(Kind::Zkfast, home.path(), &Settings { lines, ..Settings::default() });
    let secure = |line: &str| load(home.path(), port, &format!("--tls --tls-ca HERE/{line}"));
    let report =
        secure(&format!("ca.pem --tls-cert HERE/client.pem --in-flight 3 --mix {ALL}")).expect("a run");
    assert!(report.load.security == ["TLS"] && !report.server_after.mntr.is_empty());
    secure("ca.pem --tls-cert HERE/client.crt --tls-key HERE/client.key --mix get=1,set=1 --value 900k --in-flight 12").expect("a run");
    for (line, words) in [
        ("ca.pem", "trusts that of --tls-cert"),
        ("other.pem --tls-cert HERE/client.pem", "invalid peer certificate"),
        ("ca.pem --tls-cert HERE/client.pem --tls-name elsewhere", "not valid for name"),
        ("ca.pem --tls-cert HERE/client.crt", "no key can be read"),
        ("ca.pem --tls-cert HERE/server.crt --tls-key HERE/client.key", "is not that of --tls-cert"),
        ("ca.key", "has no certificate in PEM"),
    ] {
        refused(secure(line), words);
    }
    refused(load(home.path(), port, ""), "secure one with --tls");
    refused(load(home.path(), server.address.port(), "--tls --tls-ca HERE/ca.pem"), "its secure port");
}

/// A server that serves only who has logged in, with these `sections` in `jaas.conf`.
fn with_sasl(home: &Path, sections: &str, java_flags: Vec<String>) -> Server {
    let mut settings = Settings::with_sasl(home, sections, &["sessionRequireClientSASLAuth=true"]);
    settings.java_flags.extend(java_flags);
    Server::start(Kind::under_test(), home, &settings)
}

/// Danger: only the connection that lays out the nodes logs in, or a run goes on as nobody.
#[test]
fn every_connection_logs_in() {
    let home = support::directory();
    let sections = [
        ("Server", r#"user_ann="hidden""#),
        ("Client", r#"username="ann" password="hidden""#),
        ("Wrong", r#"username="ann" password="hidden too""#),
    ];
    let section = |(name, options)| {
        format!("{name} {{ org.apache.zookeeper.server.auth.DigestLoginModule required {options}; }};\n")
    };
    let server = with_sasl(home.path(), &sections.map(section).concat(), Vec::new());
    let run = |line: &str| load(home.path(), server.address.port(), line);
    let report = run(&format!("--jaas HERE/jaas.conf --mix {ALL}")).expect("a run");
    assert_eq!(report.load.security, ["DIGEST-MD5"]);
    refused(run(""), "log in with --jaas");
    refused(run("--jaas HERE/jaas.conf --jaas-section Wrong"), "cannot log in");
    refused(run("--jaas HERE/jaas.conf --jaas-section None"), "there is no section None");
}

/// Danger: the login of Kerberos, whose last word has no token, never ends.
#[test]
#[ignore = "needs kerberos"]
fn every_connection_shows_a_ticket() {
    // The library finds its KDC through the environment, so the generator's half is a process of its own.
    const PORT: &str = "KERBERISED_PORT";
    if let Ok(port) = std::env::var(PORT) {
        let run = |line: &str| {
            load(Path::new("."), port.parse().expect("a port"), &format!("--jaas jaas.conf {line}"))
        };
        let report = run("--sasl-service zookeeper/localhost --mix set=5,session=1").expect("a run");
        assert_eq!(report.load.security, ["Kerberos"]);
        return refused(run("--sasl-service nobody/localhost"), "cannot log in");
    }
    let (home, kdc) = (support::directory(), Kdc::start(&["zookeeper/localhost", "ann"]));
    let sections = kdc.section("Server", "zookeeper/localhost") + &kdc.section("Client", "ann");
    let server = with_sasl(home.path(), &sections, vec![kdc.java_flag()]);
    let mut half = std::process::Command::new(std::env::current_exe().expect("this program"));
    half.args(["--include-ignored", "every_connection_shows_a_ticket"]).current_dir(home.path());
    half.env("KRB5_CONFIG", kdc.config()).env(PORT, server.address.port().to_string());
    let told = support::script::transcript(&mut half);
    assert!(told.contains("ok. 1 passed"), "{told}");
}

/// Danger: handshakes are measured with P-384, which no client library offers first and which costs several times as much.
#[test]
#[ignore = "needs openssl"]
fn the_first_key_share_is_x25519() {
    let home = support::directory();
    Authority::new(home.path());
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("its number").port();
    let reader = std::thread::spawn(move || {
        let (mut stream, mut hello) = (listener.accept().expect("a client").0, vec![0; 4096]);
        let count = std::io::Read::read(&mut stream, &mut hello).expect("a ClientHello");
        hello[..count].to_vec()
    });
    refused(load(home.path(), port, "--tls --tls-ca HERE/ca.pem"), "no session over TLS");
    // The extension key_share with one entry: group 29, 32 bytes (RFC 8446, 4.2.8).
    let share = [0, 51, 0, 38, 0, 36, 0, 29, 0, 32];
    assert!(reader.join().expect("a thread").windows(share.len()).any(|bytes| bytes == share));
}
