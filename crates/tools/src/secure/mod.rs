//! `zkfast secure`: certificates for the servers of a `zoo.cfg` and for a client, and the lines that put them to use.
//!
//! The command changes no configuration. A second run adds missing files, and missing names in server certificates. Servers and
//! clients have separate CAs, because a client whose certificate the quorum and election ports trust could join the ensemble.

mod authority;

use crate::{
    arguments::SecureArguments,
    files::EXIT_CODE_WARNINGS,
    installation::search::find_named_config,
    spinner::with_spinner,
    text::{json, table},
};
use authority::{Authority, Folder};
use rustls::pki_types::ServerName;
use serde::Serialize;
use std::{collections::BTreeSet, process::ExitCode};
use zkfast_config::{
    Config, StartError,
    ensemble::HostPort,
    zoo_cfg::{ip_literal, is_wildcard},
};
use zkfast_host::{installation::scripts, launch::address::look_up, text::shell_word};

/// TLS is offered this far above the plain port, as 2281 is above 2181.
const PORT_DISTANCE: u16 = 100;

const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// A server that gets a certificate.
struct TlsServer {
    /// The name of the certificate and of its file.
    name: String,
    /// The server's host names and addresses; the instructions for clients use the first.
    hosts: Vec<String>,
    /// The address on which the server accepts clients; `None` if it listens on all addresses.
    address: Option<String>,
    secure_port: u16,
    /// The hosts of its `server` line that do not resolve, so that `hosts` lacks their addresses.
    unresolved: Vec<String>,
}

#[derive(Serialize)]
struct SecureJson<'a> {
    servers: Vec<ServerJson<'a>>,
    ca: &'a str,
    cert: &'a str,
}

#[derive(Serialize)]
struct ServerJson<'a> {
    name: &'a str,
    hosts: &'a [String],
    port: u16,
    config: String,
}

/// Creates the files for the servers of a zoo.cfg, and prints how to use them. Exit code 3 if a certificate
/// lacks a name or an address.
pub(crate) fn run(arguments: &SecureArguments) -> Result<ExitCode, StartError> {
    let config = &find_named_config(arguments.config.as_deref(), arguments.config_file.as_deref())?;
    // The configuration may already enable TLS, and lack only the files that this command creates.
    let mut flags = scripts::server_flags(config);
    for store in ["keyStore", "trustStore", "quorum.keyStore", "quorum.trustStore"] {
        flags = flags.assuming(&format!("zookeeper.ssl.{store}.location"), "new.pem");
    }
    let cfg = &Config::read(config, &flags, None)?;
    let folder = Folder::open(&arguments.out.clone().unwrap_or_else(|| config.with_file_name("tls")))?;
    let (server_ca, client_ca) = (Authority::open(&folder, "ca")?, Authority::open(&folder, "ca-clients")?);
    // The client port trusts both CAs, because `zkfast status` logs in with the server's own certificate.
    folder.read_or_create("trusted.pem", false, || {
        Ok(server_ca.certificate.clone() + &client_ca.certificate)
    })?;
    let tls_servers = with_spinner("resolving the host names", || tls_servers(cfg, &arguments.name));
    let mut is_complete = true;
    for TlsServer { name, hosts, unresolved, .. } in &tls_servers {
        is_complete &= server_ca.certify(&folder, name, hosts, arguments.days)?;
        for host in unresolved {
            eprintln!(
                "{host} does not resolve here. Its peers refuse it unless its certificate names its address, or the reverse DNS name of \
                 that: run this again when it resolves, or add them with --name"
            );
            is_complete &= !arguments.name.is_empty();
        }
    }
    let client = format!("{}.pem", arguments.client);
    folder.read_or_create(&client, true, || client_ca.issue(&arguments.client, &[], arguments.days))?;
    let (ca, cert) = (folder.path("ca.pem"), folder.path(&client));
    let lines = |server: &TlsServer| server_lines(server, cfg, &folder);
    let text = if arguments.format.is_json() {
        let servers = tls_servers.iter().map(|server| ServerJson {
            name: &server.name,
            hosts: &server.hosts,
            port: server.secure_port,
            config: lines(server),
        });
        json::compact(&SecureJson { servers: servers.collect(), ca: &ca, cert: &cert }) + "\n"
    } else {
        tls_servers.iter().map(lines).collect::<String>() + &client_lines(&tls_servers, cfg, &ca, &cert)
    };
    // Ignore a closed pipe: running the command again prints the instructions again.
    table::print(&text);
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::from(EXIT_CODE_WARNINGS) })
}

fn tls_servers(cfg: &Config, more_names: &[String]) -> Vec<TlsServer> {
    let new_server = |name: String, own: Vec<String>, address: Option<&String>, port: Option<u16>| {
        let address = address.filter(|host| !is_wildcard(host)).cloned();
        let local = LOOPBACK_NAMES.map(str::to_owned);
        let all =
            address.iter().chain(&own).chain(more_names).chain(&local).filter(|host| !is_wildcard(host));
        let mut seen = BTreeSet::new();
        let hosts = all.map(|host| normalized_host(host)).filter(|host| seen.insert(host.clone())).collect();
        let derived_port = port.filter(|port| *port != 0).and_then(|port| port.checked_add(PORT_DISTANCE));
        let secure_port = cfg.tls.port.or(derived_port).unwrap_or(2281);
        TlsServer { name, hosts, address, secure_port, unresolved: Vec::new() }
    };
    let this_host = || rustix::system::uname().nodename().to_string_lossy().into_owned();
    if cfg.ensemble.members.is_empty() {
        return vec![new_server(
            "server".to_owned(),
            vec![this_host()],
            cfg.listen.host.as_ref(),
            cfg.listen.port,
        )];
    }
    let members = cfg.ensemble.members.iter().map(|member| {
        // In containers each server's own line says 0.0.0.0.
        let own = member
            .addresses
            .iter()
            .map(|at| if is_wildcard(&at.host) { this_host() } else { at.host.clone() });
        let client = member.client.as_ref();
        // The `clientPortAddress` of this zoo.cfg holds for all members only if it is a loopback address.
        let common =
            cfg.listen.host.as_ref().filter(|host| LOOPBACK_NAMES.contains(&&*normalized_host(host)));
        let (address, port) =
            (client.map(|at| &at.host).or(common), client.map(|at| at.port).or(cfg.listen.port));
        let own: Vec<String> = own.collect();
        let (mut peer_names, mut unresolved) = (Vec::new(), Vec::new());
        for host in &own {
            match addresses_and_reverse_names(host) {
                Some(names) => peer_names.extend(names),
                None => unresolved.push(host.clone()),
            }
        }
        let secure = member.secure.as_ref();
        let address = secure.map(|at| &at.host).or(address);
        let server = new_server(format!("server-{}", member.id), [own, peer_names].concat(), address, port);
        TlsServer { secure_port: secure.map_or(server.secure_port, |at| at.port), unresolved, ..server }
    });
    members.collect()
}

/// The further names that the certificate of `host` needs. A server that accepts a connection knows only the
/// peer's IP address, and looks for that address or its reverse DNS name in the certificate.
/// `None` if `host` does not resolve.
fn addresses_and_reverse_names(host: &str) -> Option<Vec<String>> {
    let addresses =
        look_up(&normalized_host(host), 0).ok()?.into_iter().map(|address| address.ip().to_string());
    let with_name = |address: String| [zkfast_sasl::canonical_host(&address), Some(address)];
    let names = addresses.flat_map(with_name).flatten();
    Some(names.filter(|name| ServerName::try_from(name.as_str()).is_ok()).collect())
}

/// A host without brackets, zone and the root's dot; an address in its shortest form.
fn normalized_host(host: &str) -> String {
    let host = host.split('%').next().unwrap_or_default().trim_matches(['[', ']', '.']);
    ip_literal(host).map_or_else(|| host.to_ascii_lowercase(), |address| address.to_string())
}

fn server_lines(server: &TlsServer, cfg: &Config, folder: &Folder) -> String {
    let TlsServer { name, hosts, address, secure_port, .. } = server;
    let [own, trusted, ca] =
        [&format!("{name}.pem"), "trusted.pem", "ca.pem"].map(|file| escape_property(&folder.path(file)));
    let address =
        match (address, &cfg.listen.host) {
        (Some(host), _) => format!("secureClientPortAddress={host}\n"),
        (None, Some(host)) if !is_wildcard(host) => "# On all addresses, unless you set secureClientPortAddress as its clientPortAddress; --name puts that into certificates.\n".to_owned(),
        (None, _) => String::new(),
    };
    let quorum_tls = if cfg.is_distributed() { "sslQuorum=true\nfips-mode=false\n" } else { "" };
    format!(
        "# {name} ({}): copy {name}.pem, trusted.pem and ca.pem to it, and add to its zoo.cfg:\n\
         secureClientPort={secure_port}\n{address}\
         ssl.enabledProtocols=TLSv1.2,TLSv1.3\n\
         ssl.keyStore.location={own}\n\
         ssl.trustStore.location={trusted}\n\
         ssl.quorum.keyStore.location={own}\n\
         ssl.quorum.trustStore.location={ca}\n{quorum_tls}\
         admin.forceHttps=true\n\n",
        hosts[0]
    )
}

fn client_lines(tls_servers: &[TlsServer], cfg: &Config, ca: &str, own: &str) -> String {
    let at = |TlsServer { hosts, secure_port, .. }: &TlsServer| {
        HostPort { host: hosts[0].clone(), port: *secure_port }.to_string()
    };
    let hosts = tls_servers.iter().map(at).collect::<Vec<_>>().join(",");
    let [ca_text, own_text] = [ca, own].map(serde_json::Value::from);
    let [ca_word, own_word, hosts_word] = [ca, own, &hosts].map(shell_word);
    let admin_port = cfg.admin.server.as_ref().map_or(8080, |address| address.port);
    format!(
        "# The plain port stays open until you remove clientPort and clientPortAddress, or what follows ';' in the server lines.\n\
         # To avoid downtime, follow docs/security.md, \"Secure a running ensemble\".\n\
         # No server needs ca.key or ca-clients.key: keep them safe, for they make certificates.\n\n\
         # zkfast cli, status, members, backup and handover:\n\
         export ZKFAST_SERVER={hosts_word} ZKFAST_CA={ca_word} ZKFAST_CERT={own_word}\n\n\
         # kazoo:\n\
         KazooClient(\"{hosts}\", use_ssl=True, check_hostname=True, ca={ca_text}, certfile={own_text}, keyfile={own_text})\n\n\
         # Java, for {hosts}:\n\
         -Dzookeeper.client.secure=true -Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty \
         -Dzookeeper.ssl.keyStore.location={own_word} -Dzookeeper.ssl.trustStore.location={ca_word}\n\n\
         # curl, on a server. With admin.needClientAuth=true in zoo.cfg the AdminServer asks for this certificate:\n\
         curl --cacert {ca_word} --cert {own_word} https://localhost:{admin_port}/readyz\n"
    )
}

/// Escapes `text` for use as a value in `zoo.cfg`, which is a Java properties file.
pub(crate) fn escape_property(text: &str) -> String {
    let escaped = text.encode_utf16().map(|unit| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') if byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    });
    escaped.collect()
}
