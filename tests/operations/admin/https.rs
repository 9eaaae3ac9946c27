//! The AdminServer over TLS, as curl sees it.

use super::LINES;
use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    path::Path,
};
use support::{
    DEADLINE, Kind, Server, Settings,
    authority::{self, Authority},
    client, script,
};
use zkfast_wire::{Acl, Id, OpCode, Perms};

pub(super) fn start(home: &Path, lines: &[&str]) -> (Server, SocketAddr, Authority) {
    let authority = Authority::new(home);
    authority.issue("server", "/CN=localhost", authority::SERVER);
    let stores = format!(
        "ssl.quorum.keyStore.location={0}/server.pem\nssl.quorum.trustStore.location={0}/ca.pem",
        home.display()
    );
    let (server, address) = super::start(home, &[lines, &[&stores]].concat());
    (server, address, authority)
}

/// The status of the answer, 0 if there is none.
pub(super) fn curl(home: &Path, url: &str, more: &[&str]) -> u16 {
    let words = "-q -s --noproxy * --max-time 30 --cacert ca.pem -o answer -w %{http_code}".split(' ');
    let mut curl = support::tools::command("curl");
    script::run(curl.args(words).args(more).arg(url).current_dir(home)).out.parse().expect("a status")
}

/// O67, O102. Danger: plain text or a stranger is answered; any certificate gets the whole tree.
#[test]
#[ignore = "needs curl, openssl"]
fn client_certificate_identifies_the_caller() {
    let home = support::directory();
    let lines = [
        "admin.forceHttps=true",
        "admin.portUnification=true",
        "admin.needClientAuth=true",
        "admin.rateLimiterIntervalInMS=0",
        "admin.console.writable=true",
        "admin.trustRootAcl=true",
        "authProvider.1=org.apache.zookeeper.server.auth.X509AuthenticationProvider",
        "X509AuthenticationProvider.superUser=CN=root",
    ];
    let (server, address, authority) = start(home.path(), &lines);
    for name in ["ann", "eve", "root"] {
        authority.issue(name, &format!("/CN={name}"), authority::CLIENT);
    }
    Authority::named(home.path(), "other").issue_as("other", "stranger", "/CN=ann", authority::CLIENT);
    let acl = [Acl { perms: Perms::ALL, id: Id::new("x509", "CN=ann") }];
    server.client(10_000).call(OpCode::SetAcl, &client::set_acl("/", &acl, -1)).expect("an ACL");

    assert_eq!(curl(home.path(), &format!("http://{address}/livez"), &[]), 0);
    server.await_log(&["Unsuccessful handshake of 127.0.0.1:", "admin.forceHttps"]);
    let ask = |path: &str, more: &[&str]| curl(home.path(), &format!("https://{address}{path}"), more);
    assert_eq!(ask("/livez", &[]), 0);
    assert_eq!(ask("/commands/snapshot", &["-E", "ann.pem"]), 401);
    for (file, status) in [("stranger.pem", 0), ("eve.pem", 403), ("ann.pem", 200), ("root.pem", 200)] {
        assert_eq!(ask("/commands/snapshot", &["-E", file, "-H", "Authorization: x509"]), status, "{file}");
        let create = format!("/console/tree?do=create&path=/{file}");
        assert_eq!(ask(&create, &["-E", file, "-H", "X-Console: 1", "-d", ""]), status, "{file}");
    }
}

/// O67. Danger: probes lose their way during a change to TLS; half a handshake holds its place for ever.
#[test]
#[ignore = "needs curl, openssl"]
fn one_port_serves_http_and_https() {
    let home = support::directory();
    let (_server, address, _) = start(home.path(), &["admin.portUnification=true", "admin.idleTimeout=3000"]);
    let silent = [&[][..], &[22, 3, 1]].map(|bytes| {
        let mut stream = TcpStream::connect(address).expect("a connection");
        stream.write_all(bytes).and_then(|()| stream.set_read_timeout(Some(DEADLINE))).expect("a beginning");
        stream
    });
    for (scheme, version) in [("http", "1.3"), ("https", "1.2"), ("https", "1.3")] {
        assert_eq!(curl(home.path(), &format!("{scheme}://{address}/metrics"), &["--tls-max", version]), 200);
        assert_eq!(
            curl(home.path(), &format!("{scheme}://{address}/commands/snap"), &["-H", "Authorization: x509"]),
            401
        );
    }
    for mut stream in silent {
        stream.read_to_end(&mut Vec::new()).expect("its end");
    }
}

/// O67. Danger: without its store the AdminServer speaks plain text, or keeps the clients from their server.
#[test]
fn without_a_store_only_the_admin_server_is_missing() {
    for store in ["", "ssl.quorum.keyStore.location=/nowhere.jks"] {
        let (home, port) = (support::directory(), support::server::free_port());
        let lines = [LINES[0], &format!("admin.serverPort={port}"), "admin.forceHttps=true", store]
            .map(str::to_owned)
            .into();
        let server = Server::start(Kind::Zkfast, home.path(), &Settings { lines, ..Settings::default() });
        server.await_log(&["no AdminServer", "ssl.quorum.keyStore.location"]);
        server.await_log(&["serving on"]);
        assert!(TcpStream::connect(("127.0.0.1", port)).is_err());
        server.client(10_000).create("/a", b"", 0).expect("a node");
    }
}

/// Danger: a certificate that the client port refuses is the super user here; one that it accepts cannot connect, or a probe
/// that only the quorum's store trusts.
#[test]
#[ignore = "needs curl, openssl"]
fn identities_come_from_the_trust_store_of_clients() {
    let home = support::directory();
    let clients = Authority::named(home.path(), "clients");
    for name in ["root", "revoked"] {
        clients.issue_as("clients", name, "/CN=root", authority::CLIENT);
    }
    Authority::named(home.path(), "others").issue_as("others", "stranger", "/CN=root", authority::CLIENT);
    clients.revoke("clients", &["revoked"], "-crldays 1");
    let stores = format!(
        "ssl.trustStore.location={0}/clients.pem\nssl.crl=true\nssl.crl.location={0}/clients.crl",
        home.path().display()
    );
    let lines = [
        "admin.forceHttps=true",
        "admin.needClientAuth=true",
        "admin.rateLimiterIntervalInMS=0",
        "X509AuthenticationProvider.superUser=CN=root",
        &stores,
    ];
    let by_key = [("", [200, 200], [200, 401]), ("admin.acceptClientCertificates=false", [0, 0], [200, 401])];
    for (more, of_client, of_member) in by_key {
        let (_server, address, servers) = start(home.path(), &[&lines[..], &[more]].concat());
        servers.issue("member", "/CN=root", authority::CLIENT);
        let refused = [("revoked.pem", [0, 0]), ("stranger.pem", [0, 0])];
        for (file, expected) in
            [("root.pem", of_client), ("member.pem", of_member)].into_iter().chain(refused)
        {
            let found = ["/readyz", "/commands/snapshot"].map(|path| {
                curl(
                    home.path(),
                    &format!("https://{address}{path}"),
                    &["-E", file, "-H", "Authorization: x509"],
                )
            });
            assert_eq!(found, expected, "{file} {more}");
        }
    }
}

/// Danger: a client whose certificate is revoked gets in because its authority stands in the quorum's store too.
#[test]
#[ignore = "needs curl, openssl"]
fn the_quorums_store_does_not_undo_a_revocation() {
    let home = support::directory();
    let clients = Authority::named(home.path(), "clients");
    for name in ["good", "revoked"] {
        clients.issue_as("clients", name, "/CN=root", authority::CLIENT);
    }
    clients.revoke("clients", &["revoked"], "-crldays 1");
    Authority::new(home.path()).issue("server", "/CN=localhost", authority::SERVER);
    let stores = format!(
        "ssl.quorum.keyStore.location={0}/server.pem\nssl.quorum.trustStore.location={0}/clients.pem\n\
         ssl.trustStore.location={0}/clients.pem\nssl.crl=true\nssl.crl.location={0}/clients.crl",
        home.path().display()
    );
    let (_server, address) =
        super::start(home.path(), &["admin.forceHttps=true", "admin.needClientAuth=true", &stores]);
    let found = ["good.pem", "revoked.pem"]
        .map(|file| curl(home.path(), &format!("https://{address}/readyz"), &["-E", file]));
    assert_eq!(found, [200, 0]);
}

/// Danger: the AdminServer accepts a TLS version or a cipher suite that the operator has excluded.
#[test]
#[ignore = "needs curl, openssl"]
fn listed_tls_versions_and_suites_are_obeyed() {
    let offers = [
        &["--tls-max", "1.2"][..],
        &["--tlsv1.3", "--tls13-ciphers", "TLS_AES_128_GCM_SHA256"],
        &["--tlsv1.3", "--tls13-ciphers", "TLS_AES_256_GCM_SHA384"],
    ];
    for (line, expected) in [
        ("protocol=TLSv1.2", [200, 200, 200]),
        ("enabledProtocols=TLSv1.2", [200, 0, 0]),
        ("enabledProtocols=TLSv1.3", [0, 200, 200]),
        ("ciphersuites=TLS_AES_256_GCM_SHA384", [0, 0, 200]),
    ] {
        let (home, port) = (support::directory(), support::server::free_port());
        Authority::new(home.path()).issue("server", "/CN=localhost", authority::SERVER);
        let lines = vec![format!(
            "admin.enableServer=true\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={port}\nadmin.forceHttps=true\n\
             ssl.quorum.keyStore.location={0}/server.pem\nssl.quorum.trustStore.location={0}/ca.pem\nssl.quorum.{line}",
            home.path().display()
        )];
        let server =
            Server::start(Kind::under_test(), home.path(), &Settings { lines, ..Settings::default() });
        server.await_log(&["AdminServer", "/commands"]);
        let url = format!("https://127.0.0.1:{port}/commands/ruok");
        assert_eq!(offers.map(|offer| curl(home.path(), &url, offer)), expected, "{line}");
    }
}
