//! For each key that restricts access, Apache and zkfast refuse the same client or peer, and admit a similar one.
//!
//! Apache is the control: a row that fails there is wrong about ZooKeeper. The probes are the functions of `probes.sh`.

mod switch;

use std::{fs, path::Path};
use support::{
    Kind, Server, Settings,
    authority::{Authority, CLIENT, SERVER},
    script,
    server::free_port,
    tools,
};

/// Lines of `zoo.cfg`, separated by spaces; a probe that must be refused; and one that must then be admitted.
type Row = [&'static str; 3];

const TLS: &str = "secureClientPort=$secure secureClientPortAddress=127.0.0.1 ssl.keyStore.location=server.pem \
                   ssl.trustStore.location=ca.pem";
#[rustfmt::skip]
const CERTIFICATES: &[Row] = &[
    ["ssl.trustStore.location=ca.pem", "tls foreign", "tls client"],
    ["ssl.server.trustStore.location=other.pem", "tls client", "tls foreign"],
    ["ssl.clientAuth=need", "tls ''", "tls client"],
    ["ssl.clientAuth=want", "tls foreign", "tls ''"],
    ["ssl.enabledProtocols=TLSv1.3", "tls client -tls1_2", "tls client -tls1_3"],
    ["ssl.ciphersuites=TLS_AES_256_GCM_SHA384", "tls client -ciphersuites TLS_AES_128_GCM_SHA256", "tls client"],
    // Apache admits no TLS client in the next two rows: it has no peer address in FIPS mode, and it reads no CRL file.
    ["ssl.clientHostnameVerification=true", "tls elsewhere", "$is_apache || tls server"],
    ["ssl.crl=true ssl.crl.location=ca.crl", "tls revoked", "$is_apache || tls client"],
    ["enforce.auth.enabled=true enforce.auth.schemes=x509", "plain", "x509 client plain"],
    ["X509AuthenticationProvider.superUser=CN=client", "cli setAcl / world:anyone:r; x509 server plain", "x509 client plain"],
];

const SASL: &str =
    "fips-mode=false authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
#[rustfmt::skip]
const LOGINS: &[Row] = &[
    ["sessionRequireClientSASLAuth=true", "plain || sasl Wrong plain", "sasl Alice plain"],
    ["enforce.auth.enabled=true enforce.auth.schemes=sasl", "plain 'addauth digest a:b'", "sasl Alice plain"],
    ["sasl.serverconfig=QuorumServer", "sasl Alice plain", "sasl QuorumLearner plain"],
    ["superUser=alice", "cli setAcl / world:anyone:r; plain", "sasl Alice plain"],
    ["DigestAuthenticationProvider.enabled=false", "plain 'addauth digest a:b'", "plain"],
    ["DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=",
        "cli setAcl / world:anyone:r; plain 'addauth digest super:wrong'", "plain 'addauth digest super:test'"],
    ["authProvider.2=org.apache.zookeeper.server.auth.EnsembleAuthenticationProvider ensembleAuthName=east",
        "plain 'addauth ensemble west'", "plain 'addauth ensemble east'"],
    ["4lw.commands.whitelist=ruok", "word conf", "word ruok"],
    ["enforceQuota=true", "cli create /q; cli setquota -N 1 /q; cli create /q/a", "plain"],
    ["clientPortAddress=127.0.0.1", ": < /dev/tcp/127.0.0.2/$plain", "plain"],
];

const ADMIN: &str = "admin.enableServer=true admin.serverAddress=127.0.0.1 admin.serverPort=$admin \
                     DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU= \
                     ssl.quorum.keyStore.location=server.pem ssl.quorum.trustStore.location=ca.pem";
#[rustfmt::skip]
const HTTP: &[Row] = &[
    ["admin.enableServer=False", "web http ruok", "plain"],
    ["admin.serverAddress=127.0.0.1", ": < /dev/tcp/127.0.0.2/$admin", "web http ruok"],
    ["admin.forceHttps=true", "web http ruok", "web https ruok"],
    ["admin.forceHttps=true admin.needClientAuth=true ssl.quorum.server.trustStore.location=other.pem",
        "web https ruok || web https ruok --cert foreign.pem", "web https ruok --cert client.pem"],
    ["admin.forceHttps=true ssl.quorum.enabledProtocols=TLSv1.3", "web https ruok --tls-max 1.2", "web https ruok"],
    ["admin.snapshot.enabled=false", "web http snapshot -H 'Authorization: digest super:test'", "web http ruok"],
    ["admin.restore.enabled=false",
        "curl -fs --noproxy '*' -H 'Authorization: digest super:test' 127.0.0.1:$admin/commands/snapshot > taken; \
         web http restore -H 'Authorization: digest super:test' -H 'Content-Type: application/octet-stream' --data-binary @taken", "test -s taken"],
    ["IPAuthenticationProvider.usexforwardedfor=true admin.trustRootAcl=true",
        "cli setAcl / ip:127.0.0.1:cdrwa; web http snapshot -H 'Authorization: ip' -H 'X-Forwarded-For: 127.0.0.1,127.0.0.9'",
        "web http snapshot -H 'Authorization: ip' -H 'X-Forwarded-For: 127.0.0.1'"],
];

/// The lines of both servers. The peer has the higher id and leads, so each server connects to the other.
const MEMBERS: &str = "initLimit=60 syncLimit=20 server.1=127.0.0.1:$quorum:$election server.2=127.0.0.1:$secure:$admin sslQuorum=true \
                       ssl.quorum.keyStore.location=server.pem ssl.quorum.trustStore.location=ca.pem";
#[rustfmt::skip]
const PEER_HOSTS: &[Row] = &[
    ["", "peer ssl.quorum.keyStore.location=elsewhere.pem", "peer"],
    ["", "peer ssl.quorum.client.keyStore.location=elsewhere.pem", "peer"],
    ["ssl.quorum.hostnameVerification=true ssl.quorum.keyStore.location=elsewhere.pem", "peer ssl.quorum.keyStore.location=elsewhere.pem", "peer"],
    ["ssl.quorum.clientHostnameVerification=true ssl.quorum.keyStore.location=elsewhere.pem",
        "peer ssl.quorum.client.keyStore.location=elsewhere.pem", "peer"],
    ["ssl.quorum.clientHostnameVerification=false",
        "peer ssl.quorum.keyStore.location=elsewhere.pem", "peer ssl.quorum.client.keyStore.location=elsewhere.pem"],
    ["fips-mode=false ssl.quorum.allowReverseDnsLookup=false", "peer ssl.quorum.keyStore.location=named.pem", "peer"],
];
#[rustfmt::skip]
const PEERS: &[Row] = &[
    ["sslQuorum=true", "peer sslQuorum=false portUnification=true", "peer"],
    ["ssl.quorum.trustStore.location=ca.pem", "peer ssl.quorum.keyStore.location=foreign.pem", "peer"],
    ["ssl.quorum.server.trustStore.location=other.pem", "peer", "peer ssl.quorum.client.keyStore.location=foreign.pem"],
    ["ssl.quorum.client.keyStore.location=foreign.pem", "peer", "peer ssl.quorum.server.trustStore.location=other.pem"],
    ["ssl.quorum.protocol=TLSv1.3 ssl.quorum.enabledProtocols=TLSv1.3", "peer ssl.quorum.enabledProtocols=TLSv1.2", "peer"],
    ["ssl.quorum.ciphersuites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
        "peer ssl.quorum.ciphersuites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "peer"],
    ["ssl.quorum.crl=true ssl.quorum.crl.location=ca.crl", "peer ssl.quorum.keyStore.location=revoked.pem", "$is_apache || peer"],
    ["fips-mode=false quorum.auth.enableSasl=true quorum.auth.learnerRequireSasl=true quorum.auth.serverRequireSasl=true",
        "peer quorum.auth.enableSasl=true", "peer quorum.auth.{enable,learnerRequire}Sasl=true"],
];

fn write_credentials(home: &Path) {
    let authority = Authority::new(home);
    Authority::named(home, "other").issue_as("other", "foreign", "/CN=foreign", SERVER);
    for (name, extensions) in [
        ("server", SERVER),
        ("revoked", SERVER),
        ("client", CLIENT),
        ("named", "subjectAltName=DNS:localhost"),
        ("elsewhere", "subjectAltName=DNS:elsewhere.invalid"),
    ] {
        authority.issue(name, &format!("/CN={name}"), extensions);
    }
    authority.revoke("ca", &["revoked"], "-crldays 1");
    let sections = [
        ("Server", "user_alice=right"),
        ("Alice", "username=alice password=right"),
        ("Wrong", "username=alice password=wrong"),
        ("QuorumServer", "user_member=right"),
        ("QuorumLearner", "username=member password=right"),
    ];
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    let jaas = sections.map(|(name, options)| format!("{name} {{ {module} required {options}; }};\n"));
    fs::write(home.join("jaas"), jaas.concat()).expect("a file");
}

/// Starts a server, and waits for all its ports: a probe must not fail merely because its port opens last.
fn start(kind: Kind, common: &str, home: &Path, port: u16, settings: &Settings) -> Server {
    let start = if common == MEMBERS { Server::launch } else { Server::start_at };
    let server = start(kind, home, port, settings);
    server.await_log(&[match kind {
        Kind::Apache if common == MEMBERS => "is accepting connections now",
        Kind::Apache => "Using checkIntervalMs",
        Kind::Zkfast => "started in",
    }]);
    server
}

/// Describes the probes of the row that had the wrong outcome. `start` takes a directory and a client port.
fn try_row(
    files: &Path,
    common: &str,
    [own, refused, admitted]: Row,
    start: impl FnOnce(&Path, u16, &Settings) -> Server,
) -> Vec<String> {
    let ports = ["plain", "secure", "admin", "quorum", "election", "second"].map(|name| (name, free_port()));
    let lines = |words: String| {
        ports.iter().fold(words.replace(' ', "\n"), |text, (name, port)| {
            text.replace(&format!("${name}"), &port.to_string())
        })
    };
    let peer = "clientPort=$second clientPortAddress=127.0.0.1 admin.enableServer=false tickTime=500 ssl.quorum.hostnameVerification=false";
    fs::write(files.join("peer.cfg"), lines(format!("{MEMBERS} {peer} "))).expect("a file");
    let (home, port) = (support::directory(), ports[0].1);
    let settings = Settings {
        id: Some(1),
        lines: vec![lines(format!("{common} {own}"))],
        java_flags: vec!["-Djava.security.auth.login.config=jaas".to_owned()],
        launcher: vec!["env".to_owned(), "-C".to_owned(), files.display().to_string()],
        ..Settings::default()
    };
    let server = start(home.path(), port, &settings);
    let kind = server.kind;
    let probe = |(text, expects): (&str, &str)| {
        let mut shell = tools::command("bash");
        shell.args(["-c", &format!(". \"$0\"; {text}")]).arg(script::test_file("interop/access/probes.sh"));
        shell.envs(ports.map(|(name, port)| (name, port.to_string()))).current_dir(files);
        shell
            .env("log", support::server::log_path(home.path(), port))
            .env("is_apache", (kind == Kind::Apache).to_string());
        let output = script::run(shell.envs([("program", support::program()), ("expects", expects)]));
        let is_right = matches!((expects, output.code), ("admission", 0) | ("refusal", 1..126));
        let printed = output.text();
        (!is_right).then(|| format!("{kind:?} with '{own}': no {expects} of '{text}':\n{printed}"))
    };
    [(refused, "refusal"), (admitted, "admission")].into_iter().filter_map(probe).collect()
}

fn try_rows(common: &str, rows: &[Row]) {
    let files = support::directory();
    write_credentials(files.path());
    let on_both = |row: &Row| {
        [Kind::Apache, Kind::Zkfast].map(|kind| {
            try_row(files.path(), common, *row, |home, port, settings| {
                start(kind, common, home, port, settings)
            })
        })
    };
    let wrong: Vec<_> = rows.iter().flat_map(on_both).flatten().collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Two tests for each table. A row starts a JVM, and a whole table could exceed the time limit on a busy machine.
macro_rules! tables {
    ($($name:ident: $common:expr, $rows:expr;)*) => {$(
        mod $name {
            use super::*;

            #[test]
            #[ignore = "needs curl, java, openssl"]
            fn first_half_is_refused_by_both() {
                try_rows($common, &$rows[..$rows.len() / 2]);
            }

            #[test]
            #[ignore = "needs curl, java, openssl"]
            fn second_half_is_refused_by_both() {
                try_rows($common, &$rows[$rows.len() / 2..]);
            }
        }
    )*};
}

tables! {
    certificates: TLS, CERTIFICATES;
    logins: SASL, LOGINS;
    http: ADMIN, HTTP;
    peer_hosts: MEMBERS, PEER_HOSTS;
    peers: MEMBERS, PEERS;
}

/// Danger: a new security switch is never compared with Apache.
#[test]
fn every_security_switch_has_a_row() {
    // The first refuses nobody, and the second is on by default. Apache's metrics provider is a separate
    // library, which the tests do not have.
    let exempt = ["audit.enable", "ssl.hostnameVerification", "metricsProvider.ssl.need.client.auth"];
    let rows = [CERTIFICATES, LOGINS, HTTP, PEER_HOSTS, PEERS].concat();
    for key in zkfast_config::keys::guard::protecting_switches().filter(|key| !exempt.contains(key)) {
        assert!(rows.iter().any(|[lines, ..]| lines.contains(&format!("{key}=true"))), "{key}");
    }
}
