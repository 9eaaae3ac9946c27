//! Finds a port that one server would have to bind twice. A leader, `zkfast members` and the start share this
//! rule.

use super::{Member, PeerAddress};
use crate::zoo_cfg::is_wildcard;

/// One listening socket of a server.
struct PortUse {
    purpose: &'static str,
    /// The host in canonical form; `None` for the wildcard address.
    host: Option<String>,
    port: u16,
}

impl PortUse {
    fn new(purpose: &'static str, host: &str, port: u16) -> Self {
        let address = PeerAddress { host: host.to_owned(), quorum_port: port, election_port: port };
        Self { purpose, host: (!is_wildcard(host)).then(|| address.canonical_host()), port }
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        // For port 0, the system chooses a free port.
        self.port == other.port
            && self.port != 0
            && match (&self.host, &other.host) {
                (Some(own), Some(theirs)) => own == theirs,
                // With `quorumListenOnAllIPs`, one socket serves that port of all the server's addresses.
                (None, None) => self.purpose != other.purpose,
                (None, Some(_)) | (Some(_), None) => true,
            }
    }
}

/// Describes two ports of `line` that have one number on one address. A wildcard includes every address.
/// Names are not resolved, so different names count as different addresses.
pub fn repeated_port(line: &Member) -> Option<String> {
    let mut listeners = Vec::new();
    for address in &line.addresses {
        listeners.push(PortUse::new("quorum", &address.host, address.quorum_port));
        listeners.push(PortUse::new("election", &address.host, address.election_port));
    }
    for (purpose, address) in [("client", &line.client), ("TLS", &line.secure)] {
        listeners.extend(address.as_ref().map(|address| PortUse::new(purpose, &address.host, address.port)));
    }
    listeners.iter().enumerate().find_map(|(index, second)| {
        let first = listeners[..index].iter().find(|first| first.conflicts_with(second))?;
        Some(format!(
            "uses port {} twice, as its {} port and its {} port",
            second.port, first.purpose, second.purpose
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::ServerId;

    /// Danger: a line is accepted with which its server cannot start, or one that works is refused.
    #[test]
    fn one_number_needs_different_addresses() {
        for (line, clash) in [
            ("a:1:2;3;4", None),
            ("a:1:2;b:1;c:1", None),
            ("10.0.0.1:1:2;10.0.0.2:2", None),
            ("a:1:2|b:1:2;3", None),
            ("a:1:2|a:4:5;3", None),
            ("[::]:1:2|[::]:1:4;3", None),
            ("a:1:2;0;0", None),
            ("a:1:2;1", Some((1, "quorum", "client"))),
            ("a:1:2;A:2", Some((2, "election", "client"))),
            ("a:1:2;;[::]:1", Some((1, "quorum", "TLS"))),
            ("a:1:2;3;3", Some((3, "client", "TLS"))),
            ("a:1:2;b:3;3", Some((3, "client", "TLS"))),
            ("0.0.0.0:1:2;b:2", Some((2, "election", "client"))),
            ("localhost:1:2;127.0.0.1:1", Some((1, "quorum", "client"))),
            ("[::1]:1:2;[0:0:0:0:0:0:0:1]:1", Some((1, "quorum", "client"))),
            ("a:1:2|a:2:4", Some((2, "election", "quorum"))),
        ] {
            let expected = clash.map(|(port, first, second)| {
                format!("uses port {port} twice, as its {first} port and its {second} port")
            });
            assert_eq!(repeated_port(&Member::parse(ServerId(1), line).unwrap()), expected, "{line}");
        }
    }
}
