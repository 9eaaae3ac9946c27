//! The libraries that people use, unchanged: kazoo, and Apache's Java client with Netty.

use super::{Secured, hellos::HelloCounter};
use std::{fs, path::Path, process::Command};
use support::{
    Ran,
    authority::{Authority, CLIENT, SERVER, run},
    script, server,
};

/// A24. Danger: Patroni and the like (kazoo) cannot connect to a secured server.
#[test]
#[ignore = "needs kazoo, openssl"]
fn kazoo_speaks_tls() {
    let secured = Secured::start(&["ssl.enabledProtocols=TLSv1.2,TLSv1.3"]);
    secured.authority.issue("client", "/O=Example/CN=kazoo", CLIENT);
    let mut command = Command::new(script::python());
    command
        .arg(script::test_file("interop/tls/kazoo_tls.py"))
        .arg(secured.address.to_string())
        .current_dir(secured.home.path());
    assert_eq!(script::transcript(&mut command).trim_end(), "x509 CN=kazoo,O=Example");
}

/// O10, O106. Danger: a health check says that a secured server does not run.
#[test]
#[ignore = "needs openssl"]
fn status_works_with_a_tls_only_server() {
    let home = support::directory();
    let authority = Authority::new(home.path());
    authority.issue("server", "/CN=server", SERVER);
    let path = |name: &str| home.path().join(name).display().to_string();
    let port = server::free_port();
    let lines = [
        format!("dataDir={}", path("data")),
        format!("secureClientPort={port}"),
        "secureClientPortAddress=127.0.0.1".to_owned(),
        format!("ssl.keyStore.location={}", path("server.pem")),
        format!("ssl.trustStore.location={}", path("ca.pem")),
        "admin.enableServer=false".to_owned(),
    ];
    fs::write(path("zoo.cfg"), lines.join("\n")).expect("a configuration");
    let zkfast = |verb: &str| script::run(&mut support::zkfast(&[verb, &path("zoo.cfg")]));
    zkfast("status").expect(1, &["Error contacting service. It is probably not running."]);
    let [_, status, _] = ["start", "status", "stop"].map(zkfast).map(Ran::ok);
    let expected = format!(
        "Client port found: {port}. Client address: 127.0.0.1. Client SSL: true.\nMode: standalone\n"
    );
    assert!(status.contains(&expected), "{status}");
}

/// A24, O10. Danger: Kafka, HBase and the like (Java) cannot, with the stores that keytool makes, on either side.
/// Or each of their handshakes takes a second ClientHello.
#[test]
#[ignore = "needs java, openssl"]
fn the_java_client_speaks_tls() {
    let password = "-storepass secret1 -keypass secret1";
    let stores = |home: &Path| {
        // As ZooKeeper's guide makes them: each side signs for itself, and trusts the other's certificate.
        let make = |name: &str, kind: &str, subject: &str| {
            let make = format!(
                "keytool -genkeypair -alias {name} -keyalg RSA -keystore {name}.store -storetype {kind}"
            );
            run(home, &format!("{make} {password} -dname"), &[subject]);
            run(
                home,
                &format!(
                    "keytool -exportcert -alias {name} -keystore {name}.store -file {name}.cer {password}"
                ),
                &[],
            );
        };
        make("server", "JKS", "CN=localhost");
        make("client", "PKCS12", "CN=java,O=Example");
        let trust = format!("keytool -importcert -noprompt {password}");
        run(
            home,
            &format!("{trust} -alias client -file client.cer -keystore clients.trust -storetype PKCS12"),
            &[],
        );
        run(
            home,
            &format!("{trust} -alias server -file server.cer -keystore servers.trust -storetype JKS"),
            &[],
        );
    };
    let secured = Secured::start_with(
        &[
            "ssl.keyStore.location=HERE/server.store",
            "ssl.keyStore.password=secret1",
            "ssl.keyStore.type=JKS",
            "ssl.enabledProtocols=TLSv1.2,TLSv1.3",
            "ssl.trustStore.location=HERE/clients.trust",
            "ssl.trustStore.password=secret1",
            "ssl.trustStore.type=PKCS12",
        ],
        stores,
    );
    let classes = support::directory();
    script::compile(&script::test_file("interop/tls/JavaTls.java"), classes.path());
    for version in ["TLSv1.3", "TLSv1.2"] {
        let counter = HelloCounter::start(secured.address);
        let mut command = script::java("JavaTls", classes.path());
        command
            .arg(format!("localhost:{}", counter.address.port()))
            .arg(version)
            .current_dir(secured.home.path());
        assert_eq!(script::transcript(&mut command).trim_end(), "x509 CN=java,O=Example");
        assert_eq!(counter.count(), 1, "ClientHellos with {version}");
    }
    assert!(!secured.server.log_text().contains("secret1"));
}
