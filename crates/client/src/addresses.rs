//! Orders the addresses of a host name as Java does, for the client, the listeners and the links between
//! servers.
//!
//! The system's resolver puts `::1` first for `localhost`, whereas Java puts `127.0.0.1` first. The choice
//! decides the client's own address, and so whether an ACL such as `ip:127.0.0.1` admits it.

use std::{
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
};

/// Which addresses of a name are tried, if it has both IPv4 and IPv6 addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum AddressPreference {
    /// IPv4, and then IPv6: Java's default.
    #[default]
    Ipv4First,
    /// IPv6, and then IPv4, as with `-Djava.net.preferIPv6Addresses=true`.
    Ipv6First,
    /// No IPv6, as with `-Djava.net.preferIPv4Stack=true`.
    Ipv4Only,
}

impl AddressPreference {
    /// The preference for these values of `java.net.preferIPv4Stack` and `java.net.preferIPv6Addresses`.
    pub const fn of(is_ipv4_only: bool, prefers_ipv6: bool) -> Self {
        match (is_ipv4_only, prefers_ipv6) {
            (true, _) => Self::Ipv4Only,
            (false, true) => Self::Ipv6First,
            (false, false) => Self::Ipv4First,
        }
    }

    /// A sort key that puts the addresses of the preferred family first.
    pub fn rank(self, address: IpAddr) -> u8 {
        u8::from(address.is_ipv6() != (self == Self::Ipv6First))
    }

    /// The addresses of `host`, in the order in which to try them. Fails if the system's resolver does.
    pub fn resolve(self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let mut addresses: Vec<_> = (host, port).to_socket_addrs()?.collect();
        if self == Self::Ipv4Only && addresses.iter().any(SocketAddr::is_ipv4) {
            addresses.retain(SocketAddr::is_ipv4);
        }
        addresses.sort_by_key(|address| self.rank(address.ip()));
        Ok(addresses)
    }
}
