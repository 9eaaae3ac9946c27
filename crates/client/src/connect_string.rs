//! The connect string: `host:port,host:port/chroot`.

use crate::path;
use std::{fmt, str::FromStr};

const DEFAULT_PORT: u16 = 2181;

/// One server. Its name is resolved again for each connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerAddress {
    /// A name or an address, without brackets.
    pub host: String,
    /// The client port.
    pub port: u16,
}

/// The servers of an ensemble, and the subtree that the client sees as its root.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConnectString {
    /// The servers, of which there is at least one.
    pub servers: Vec<ServerAddress>,
    /// `/`, or a path such as `/app`.
    pub chroot: String,
}

/// The error for a malformed connect string.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("'{text}' is not a list of servers: {reason}. Write host:port[,host:port...][/chroot].")]
pub struct InvalidConnectString {
    text: String,
    reason: String,
}

impl FromStr for ConnectString {
    type Err = InvalidConnectString;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = |reason: String| InvalidConnectString { text: text.to_owned(), reason };
        let (servers, chroot) = text.find('/').map_or((text, "/"), |at| text.split_at(at));
        path::validate(chroot).map_err(|error| invalid(error.to_string()))?;
        let names = servers.split(',').map(str::trim).filter(|name| !name.is_empty());
        let servers: Vec<_> = names.map(parse_server).collect::<Result<_, _>>().map_err(invalid)?;
        if servers.is_empty() {
            return Err(invalid("it names none".to_owned()));
        }
        Ok(Self { servers, chroot: chroot.to_owned() })
    }
}

/// Parses `host`, `host:port` or `[IPv6 address]:port`.
fn parse_server(name: &str) -> Result<ServerAddress, String> {
    let (host, port) = match name.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, rest)) => (host, rest.strip_prefix(':').unwrap_or(rest)),
        None => name.rsplit_once(':').unwrap_or((name, "")),
    };
    let port = match port {
        "" => DEFAULT_PORT,
        port => port.parse().map_err(|_| format!("'{port}' is not a port"))?,
    };
    if host.is_empty() {
        return Err(format!("'{name}' has no host"));
    }
    Ok(ServerAddress { host: host.to_owned(), port })
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}
