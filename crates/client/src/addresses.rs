//! Resolves a server's name, and orders its addresses as Java does.
//!
//! The system's resolver puts `::1` first for `localhost`, whereas Java puts `127.0.0.1` first. The choice
//! decides the client's own address, and so whether an ACL such as `ip:127.0.0.1` admits it.

use std::{
    io,
    net::{SocketAddr, ToSocketAddrs},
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
    /// The addresses of `host`, in the order in which to try them.
    ///
    /// # Errors
    /// Those of the system's resolver.
    pub fn resolve(self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let mut addresses: Vec<_> = (host, port).to_socket_addrs()?.collect();
        if self == Self::Ipv4Only && addresses.iter().any(SocketAddr::is_ipv4) {
            addresses.retain(SocketAddr::is_ipv4);
        }
        addresses.sort_by_key(|address| address.is_ipv6() != (self == Self::Ipv6First));
        Ok(addresses)
    }
}
