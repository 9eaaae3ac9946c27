//! The servers that a `zoo.cfg` describes, and the choice of a server by the commands whose source it is.

use super::{local_server, place::ToolInput};
use crate::{connection::ConnectionOptions, error::ToolError};
use std::{
    net::{SocketAddr, UdpSocket},
    path::Path,
};
use zkfast_client::{AddressPreference, ServerAddress};
use zkfast_config::{Config, ensemble::HostPort, zoo_cfg::is_wildcard};
use zkfast_host::{
    installation::{known_members, scripts},
    text::shell_word,
};
use zkfast_storage::DataDirs;

/// The server of a command that writes the data of `source` and has no `--server`. `None` leaves the choice
/// to `ZKFAST_SERVER` and the default.
///
/// A `zoo.cfg` comes between those two, if the command `may_switch` to its server. Otherwise they must name
/// the file's server or its ensemble: a leftover variable would send one ensemble's data to another. The
/// same holds for the directory of a running server.
pub(crate) fn server_for_source(
    source: &Path,
    log_dir: Option<&Path>,
    may_switch: bool,
) -> Result<Option<String>, ToolError> {
    // Looking at a pipe would consume it.
    if !source.is_file() && !source.is_dir() {
        return Ok(None);
    }
    match ToolInput::of(source, log_dir)? {
        ToolInput::File(_) => return Ok(None),
        ToolInput::Directories(dirs) if !source.is_file() => {
            let refusal = |cause| Err(ToolError::Usage(format!("{cause}\nNothing was changed.")));
            return other_server_of(source, &dirs).map_or(Ok(None), refusal);
        }
        ToolInput::Directories(_) => {}
    }
    let (config, implied) = (SourceConfig::read(source), ConnectionOptions::default());
    let own = config.as_ref().and_then(SourceConfig::client_address);
    let has_variable = implied.named_servers().is_some();
    if may_switch && !has_variable && own.is_some() {
        return Ok(own);
    }
    let servers = implied.servers()?.servers;
    if config.is_some_and(|config| servers.iter().all(|server| config.describes(server))) {
        return Ok(None);
    }
    let (text, file) = (implied.server_text(), source.display());
    let advice = |server: &str| format!("\nTo write to {server}, add: --server {}", shell_word(server));
    Err(ToolError::Usage(format!(
        "{} {text}, which is not a server of {file}.{}{}\nNothing was changed.",
        if has_variable { "ZKFAST_SERVER names" } else { "the default server is" },
        own.as_deref().map(advice).unwrap_or_default(),
        advice(&text)
    )))
}

/// The cause and the advice, if a command without `--server` would not write to the running server of `dirs`.
pub(super) fn other_server_of(source: &Path, dirs: &DataDirs) -> Option<String> {
    let implied = ConnectionOptions::default();
    let addresses = local_server::other_owner(dirs, &implied.servers().ok()?.servers)?;
    Some(format!(
        "{} belongs to a server that listens on {}, and not on {}. Name the server to write to with --server \
         HOST:PORT.",
        source.display(),
        Vec::from_iter(addresses.iter().map(ToString::to_string)).join(" and "),
        implied.server_text()
    ))
}

pub(crate) struct SourceConfig(Config);

impl SourceConfig {
    /// `None` if no server would start with this file.
    pub(crate) fn read(file: &Path) -> Option<Self> {
        Config::load(file, &scripts::server_flags(file), None).ok().map(Self)
    }

    /// The plain and the TLS port of the file's own server. A host of `None` stands for all of this host's.
    fn listeners(&self) -> impl Iterator<Item = (Option<&str>, u16)> {
        let Config { listen, tls, .. } = &self.0;
        [(&listen.host, listen.port), (&tls.host, tls.port)]
            .into_iter()
            .filter_map(|(host, port)| Some((host.as_deref().filter(|host| !is_wildcard(host)), port?)))
    }

    /// The address at which a command on this host reaches the file's own server.
    pub(super) fn client_address(&self) -> Option<String> {
        let (host, port) = self.listeners().next()?;
        Some(HostPort { host: host.unwrap_or("localhost").to_owned(), port }.to_string())
    }

    /// An address of the file's own server on which some process of this host listens.
    pub(crate) fn open_port(&self) -> Option<SocketAddr> {
        let is_own = |listener: &SocketAddr| {
            self.listeners().any(|(host, port)| {
                let server = host.map(|host| ServerAddress { host: host.to_owned(), port });
                listener.port() == port
                    && server.is_none_or(|server| local_server::is_reached_at(*listener, &server))
            })
        };
        zkfast_procfs::listening_sockets().into_values().find(is_own)
    }

    /// Whether `server` is the file's own server, or another member of its ensemble, under any name.
    fn describes(&self, server: &ServerAddress) -> bool {
        let resolve = |host: &str| AddressPreference::default().resolve(host, 0).unwrap_or_default();
        let addresses = resolve(&server.host);
        // Only an address of this host can be bound.
        let is_local = |address: &SocketAddr| UdpSocket::bind(address).is_ok();
        let is_at = |(host, port): (Option<&str>, u16)| {
            port == server.port
                && host.map_or_else(
                    || addresses.iter().any(is_local),
                    |host| host == server.host || resolve(host).iter().any(|own| addresses.contains(own)),
                )
        };
        let reconfigured = known_members::stored_if_newer(&self.0);
        let members = &reconfigured.as_ref().unwrap_or(&self.0.ensemble).members;
        self.listeners().any(is_at)
            || members.iter().any(|member| {
                let mut ports = Vec::from_iter(
                    member.client.iter().chain(&member.secure).map(|at| (Some(&*at.host), at.port)),
                );
                if ports.is_empty() {
                    // Members whose lines have no client port usually share the rest of zoo.cfg.
                    ports.extend(self.listeners().map(|(_, port)| (None, port)));
                }
                ports.into_iter().any(|(host, port)| match host.filter(|host| !is_wildcard(host)) {
                    Some(host) => is_at((Some(host), port)),
                    None => member.addresses.iter().any(|peer| is_at((Some(&peer.host), port))),
                })
            })
    }
}
