//! The `zoo.cfg`, the ports and the members of a new ensemble.

use zkfast_config::{Member, PeerAddress};
use zkfast_wire::{Ensemble, ensemble::HostPort};

use super::{arguments::Ports, servers::Server};
use crate::installation::config_text::ConfigText;

const REMOTE_PORTS: Ports = Ports { client: 2181, quorum: 2888, election: 3888, admin: 8080 };

/// Ports that do not conflict with a standalone server on the default ports.
const LOCAL_PORTS: Ports = Ports { client: 2191, quorum: 2881, election: 3881, admin: 8081 };

/// The settings of the usual installation guide, except for `dataDir` and the members.
pub(super) fn template(server: &Server, ports: Option<Ports>) -> ConfigText {
    let mut text = ConfigText(b"tickTime=2000\ninitLimit=10\nsyncLimit=5\n".to_vec());
    let ports = ports_of(server, ports);
    if server.ssh.is_some() {
        text.set("clientPort", &ports.client.to_string());
    }
    text.set("admin.serverPort", &ports.admin.to_string());
    text
}

/// The ports of one server of a new ensemble. Server N on this machine adds N - 1 to each.
pub(super) fn ports_of(server: &Server, chosen: Option<Ports>) -> Ports {
    if server.ssh.is_some() {
        return chosen.unwrap_or(REMOTE_PORTS);
    }
    let Ports { client, quorum, election, admin } = chosen.unwrap_or(LOCAL_PORTS);
    let [client, quorum, election, admin] =
        [client, quorum, election, admin].map(|port| port.saturating_add(server.id.0 as u16 - 1));
    Ports { client, quorum, election, admin }
}

/// The members of a new ensemble.
pub(super) fn new_members(servers: &[Server], chosen: Option<Ports>) -> Ensemble {
    let member = |server: &Server| {
        let (host, ports) = (server.host.clone(), ports_of(server, chosen));
        let client = server.ssh.is_none().then(|| HostPort { host: host.clone(), port: ports.client });
        let address = PeerAddress { host, quorum_port: ports.quorum, election_port: ports.election };
        Member { id: server.id, addresses: vec![address], observer: server.is_observer, client, secure: None }
    };
    servers.iter().map(member).collect()
}
