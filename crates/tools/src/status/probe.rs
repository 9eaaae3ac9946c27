//! `zkfast status`: finds the client port as `zkServer.sh` does, sends `srvr`, and prints the server's mode.

use std::io::{self, IsTerminal};
use std::net::TcpStream;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use rustls::{ClientConfig, ClientConnection, pki_types::ServerName};
use zkfast_client::four_letter_command_over;

use super::cluster_status;
use crate::{
    spinner::with_spinner,
    text::{json, table},
};
use zkfast_config::{Config, ConfigError, JavaFlags, my_id, tls::TlsKeys, zoo_cfg::is_wildcard};
use zkfast_host::{
    admin::local_login::LocalLogin,
    installation::{lines::Lines, scripts::Script},
    launch::{address, arguments::Arguments},
    status::cluster::{self, State},
};

/// How long the server may take to accept, and to answer (`FourLetterWordMain`: 5 s each).
const TIMEOUT: Duration = Duration::from_secs(5);

/// The longest reply that is read. One to `srvr` has about 300 bytes.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// The client address in the configuration files.
#[derive(Debug, PartialEq, Eq)]
struct ClientPort {
    host: String,
    port: String,
    is_secure: bool,
}

/// A server on this machine.
pub struct LocalServer {
    pub lines: Lines,
    pub arguments: Arguments,
    /// The flags that may name a client's key store.
    pub client: JavaFlags,
    /// Needed only for a secure port.
    pub cfg: Result<Config, ConfigError>,
}

impl LocalServer {
    /// As [`find_port`]. But `zkServer.sh` stops at `clientPort`, although the server obeys its `server`
    /// line.
    fn client_port(&self) -> (Vec<&'static str>, Option<ClientPort>) {
        let (notes, mut found) = find_port(&self.lines, &self.arguments);
        if let (Some(found), Ok(cfg)) = (&mut found, &self.cfg)
            && !found.is_secure
            && self.arguments.client_port.is_none()
            && let Some(line) = cfg.server_id.and_then(|id| cfg.ensemble.member(id)?.client.as_ref())
        {
            found.port = line.port.to_string();
            if self.arguments.client_address.is_none() && !is_wildcard(&line.host) {
                found.host.clone_from(&line.host);
            }
        }
        (notes, found)
    }
}

/// The client certificate with which a TLS-only server is queried.
enum Identity {
    /// The server's own certificate, which is also used to recognise the server.
    AsServer(Box<TlsKeys>),
    /// The certificate configured in `CLIENT_JVMFLAGS`, or else that of `ssl.client.keyStore`.
    AsClient(Arc<ClientConfig>),
}

impl Identity {
    fn of(server: &LocalServer) -> Result<Self, ConfigError> {
        let mut keys = Config::standalone(Path::new("/"), 0, &server.client)?.member.tls.as_client;
        if keys.key_store.is_none() {
            let cfg = server.cfg.clone()?;
            keys = cfg.member.tls.as_client;
            if keys.key_store == cfg.tls.keys.key_store {
                return Ok(Self::AsServer(keys.into()));
            }
        }
        if keys.trust_store.is_none() {
            keys.trust_store = server.cfg.clone()?.member.tls.as_client.trust_store;
        }
        // The host is often a wildcard address or `localhost`, which no certificate need name.
        zkfast_tls::client_config(&TlsKeys { speaks_1_2: true, ..keys }, false).map(Self::AsClient)
    }

    fn send_srvr(&self, socket: TcpStream) -> io::Result<String> {
        let config = match self {
            Self::AsServer(keys) => zkfast_tls::own_server_config(keys).map_err(io::Error::other)?,
            Self::AsClient(config) => Arc::clone(config),
        };
        let tls = ClientConnection::new(config, ServerName::from(socket.peer_addr()?.ip()))
            .map_err(io::Error::other)?;
        let reply =
            srvr(socket, Some(tls)).map_err(|error| io::Error::other(zkfast_tls::io_reason(&error)))?;
        // A server that refuses its own certificate may close the connection without an alert.
        if reply.is_empty() && matches!(self, Self::AsServer(_)) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(reply)
    }

    fn advice(&self) -> &'static str {
        match self {
            Self::AsServer(_) => {
                "It was shown its own certificate. If it trusts only those of clients, name one in CLIENT_JVMFLAGS: \
                 -Dzookeeper.ssl.keyStore.location=FILE -Dzookeeper.ssl.trustStore.location=FILE."
            }
            Self::AsClient(_) => {
                "It must trust the key store of CLIENT_JVMFLAGS, and the trust store there must trust it. Its log has its reason."
            }
        }
    }
}

/// Prints the client port and the server's mode. Exit code 0 if the server reports a mode, else 1.
pub fn status(server: &LocalServer) -> ExitCode {
    let (notes, found) = server.client_port();
    for note in notes {
        println!("{note}");
    }
    let Some(found @ ClientPort { host, port, is_secure }) = &found else {
        println!("Unable to find either secure or unsecure client port in any configs. Terminating.");
        return ExitCode::FAILURE;
    };
    println!("Client port found: {port}. Client address: {host}. Client SSL: {is_secure}.");
    let problem = match contact(found, server).map(Option::unwrap_or_default) {
        Err(reason) => reason,
        Ok(answer) => match answer.lines().find(|line| line.contains("Mode")) {
            Some(mode) => {
                println!("{}", mode.trim());
                show_console(server);
                return ExitCode::SUCCESS;
            }
            None if cluster::parse(&answer) == State::NotServing => {
                show_console(server);
                eprintln!(
                    "The server runs but serves no clients. Its log says why; zkfast status --cluster shows the others."
                );
                "It is running, but has no quorum or is still starting.".to_owned()
            }
            None => "It is probably not running.".to_owned(),
        },
    };
    // Scripts look for Apache's first sentence.
    println!("Error contacting service. {problem}");
    ExitCode::FAILURE
}

/// Prints the web console's address with its password, only at a terminal: piped output may reach a log.
fn show_console(server: &LocalServer) {
    if io::stdout().is_terminal()
        && Script::of_process().is_none()
        && let Some(login) = data_dir(&server.lines, &server.arguments).and_then(LocalLogin::read)
    {
        println!("{}", login.console_line());
    }
}

/// As [`status`], but prints one JSON object.
pub(crate) fn status_json(server: &LocalServer) -> ExitCode {
    let state = match server.client_port().1.map(|port| (contact(&port, server), port)) {
        None => State::Down("its configuration names no client port".to_owned()),
        Some((Ok(Some(answer)), _)) => cluster::parse(&answer),
        Some((Ok(None), ClientPort { port, .. })) => {
            State::Down(format!("nothing replies on its client port {port}"))
        }
        Some((Err(reason), _)) => State::Unknown(reason),
    };
    table::print(&json::indented(&cluster_status::state_json(&state)));
    if state.serving().is_some() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The client port, and the messages that `zkServer.sh` prints while it looks for it.
fn find_port(lines: &Lines, arguments: &Arguments) -> (Vec<&'static str>, Option<ClientPort>) {
    let mut notes = Vec::new();
    let own_host = arguments.client_address.map(|address| address.to_string());
    let host = own_host.as_deref().or(lines.get("clientPortAddress")).unwrap_or("localhost").to_owned();
    let configured = lines.get("clientPort").filter(|port| is_number(port)).map(str::to_owned);
    if let Some(port) = arguments.client_port.map(|port| port.to_string()).or(configured) {
        return (notes, Some(ClientPort { host, port, is_secure: false }));
    }
    match data_dir(lines, arguments).and_then(|dir| my_id::read(dir).ok().flatten()) {
        None => notes
            .push("myid could not be determined, will not able to locate clientPort in the server configs."),
        Some(id) => {
            let key = format!("server.{id}");
            let mut client = client_part(lines, &key, &host);
            if client.is_none() {
                notes.push("Client port not found in static config file. Looking in dynamic config file.");
                let dynamic =
                    lines.get("dynamicConfigFile").and_then(|name| Lines::read(Path::new(name)).ok());
                client = dynamic.and_then(|dynamic| client_part(&dynamic, &key, &host));
            }
            if client.is_some() {
                return (notes, client);
            }
            notes.push("Client port not found in the server configs");
        }
    }
    notes.push("Client port not found. Looking for secureClientPort in the static config.");
    let secure = lines.get("secureClientPort").map(|port| ClientPort {
        host: lines.get("secureClientPortAddress").unwrap_or("localhost").to_owned(),
        port: port.to_owned(),
        is_secure: true,
    });
    (notes, secure)
}

fn data_dir<'a>(lines: &'a Lines, arguments: &'a Arguments) -> Option<&'a Path> {
    arguments.data_dir.as_deref().or(lines.get("dataDir").map(Path::new))
}

/// The first port for clients in a server line. `default_host` applies if the line names no host for it.
fn client_part(lines: &Lines, key: &str, default_host: &str) -> Option<ClientPort> {
    let mut parts = lines.get(key)?.split(';').skip(1).map(str::trim).zip([false, true]);
    let (client, is_secure) = parts.find(|(part, _)| !part.is_empty())?;
    let (host, port) = client.rsplit_once(':').map_or((None, client), |(host, port)| (Some(host), port));
    let host = host.map_or(default_host, |host| host.trim_matches(['[', ']']));
    Some(ClientPort { host: host.to_owned(), port: port.to_owned(), is_secure })
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The reply to `srvr`, or `None` if there is no reply. On a TLS port, it presents a client certificate.
/// Fails if there is no such certificate, or if the handshake fails.
fn contact(found: &ClientPort, server: &LocalServer) -> Result<Option<String>, String> {
    let identity = found.is_secure.then(|| Identity::of(server)).transpose();
    let identity = identity.map_err(|error| format!("No certificate to ask it with: {error}"))?;
    let Ok(port) = found.port.parse::<u16>() else { return Ok(None) };
    let mut failure = None;
    let query = |address| {
        let stream = TcpStream::connect_timeout(&address, TIMEOUT).ok()?;
        let Some(identity) = &identity else { return srvr(stream, None).ok() };
        let advice = identity.advice();
        let explain =
            |error| format!("A server listens on {address}, but TLS with it failed: {error}. {advice}");
        identity.send_srvr(stream).map_err(|error| failure = Some(explain(error))).ok()
    };
    // A name may stand for several addresses, of which the server listens on one.
    let answer = with_spinner("querying the server", || {
        address::look_up(&found.host, port).into_iter().flatten().map(address::reachable).find_map(query)
    });
    failure.filter(|_| answer.is_none()).map_or(Ok(answer), Err)
}

fn srvr(socket: TcpStream, tls: Option<ClientConnection>) -> io::Result<String> {
    four_letter_command_over(socket, tls, "srvr", TIMEOUT, ANSWER_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn found(text: &str, my_id: Option<&str>) -> (Vec<&'static str>, Option<ClientPort>) {
        let dir = tempfile::tempdir().expect("temporary directory");
        if let Some(id) = my_id {
            fs::write(dir.path().join("myid"), id).expect("myid");
        }
        let file = dir.path().join("zoo.cfg");
        let dynamic = dir.path().join("zoo.cfg.dynamic");
        fs::write(&dynamic, "server.7=a:1:2;[fe80::1]:2187\n").expect("dynamic file");
        let text = text.replace("DYNAMIC", &dynamic.display().to_string());
        fs::write(&file, format!("dataDir={}\n{text}", dir.path().display())).expect("zoo.cfg");
        find_port(&Lines::read(&file).expect("readable"), &Arguments::default())
    }

    #[test]
    fn the_port_is_found_where_zk_server_sh_finds_it() {
        let check = |text: &str, my_id: Option<&str>, host: &str, port: &str, notes: usize| {
            let (printed, found) = found(text, my_id);
            let expected = ClientPort { host: host.to_owned(), port: port.to_owned(), is_secure: false };
            assert_eq!((printed.len(), found), (notes, Some(expected)), "{text}: {printed:?}");
        };
        check("clientPort=2181\n", None, "localhost", "2181", 0);
        check("clientPort=2181\nclientPortAddress=10.0.0.1\n", None, "10.0.0.1", "2181", 0);
        check("server.1=a:1:2;2182\n", Some("1\n"), "localhost", "2182", 0);
        check("server.1=a:1:2;10.0.0.2:2182\n", Some("1"), "10.0.0.2", "2182", 0);
        check("server.1=a:1:2:observer;[::1]:2182\n", Some("1"), "::1", "2182", 0);
        check("dynamicConfigFile=DYNAMIC\n", Some("7"), "fe80::1", "2187", 1);
        let (printed, none) = found("server.1=a:1:2;2182\n", None);
        assert!(none.is_none() && printed[0].starts_with("myid could not be determined"), "{printed:?}");
        let (printed, none) = found("server.1=a:1:2\n", Some("1"));
        assert!(none.is_none() && printed.len() == 3, "{printed:?}");
        let (_, secure) = found("secureClientPort=2281\n", Some("1"));
        assert!(secure.is_some_and(|found| found.is_secure));
    }
}
