//! The servers that a `zoo.cfg` describes, for the commands that read their data through that file.

use std::{
    net::{SocketAddr, UdpSocket},
    path::Path,
};
use zkfast_client::{AddressPreference, ServerAddress};
use zkfast_config::{Config, ensemble::HostPort, zoo_cfg::is_wildcard};
use zkfast_host::installation::{known_members, scripts};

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
    pub(crate) fn client_address(&self) -> Option<String> {
        let (host, port) = self.listeners().next()?;
        Some(HostPort { host: host.unwrap_or("localhost").to_owned(), port }.to_string())
    }

    /// Whether `server` is the file's own server, or another member of its ensemble, under any name.
    pub(crate) fn describes(&self, server: &ServerAddress) -> bool {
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
