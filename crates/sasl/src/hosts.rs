//! DNS lookups for the host names in principals and certificates.

use std::net::{IpAddr, ToSocketAddrs};

/// The name of the first address of `host`, IPv4 before IPv6, if that name resolves to the address again
/// (Java's `InetAddress.getCanonicalHostName`). Blocks during the lookups.
pub fn canonical_host(host: &str) -> Option<String> {
    name_of(addresses(host).min_by_key(IpAddr::is_ipv6)?)
}

/// The forward-confirmed reverse DNS name: the owner of an address can publish any name, so it must resolve back to the address.
pub fn name_of(address: IpAddr) -> Option<String> {
    dns_lookup::lookup_addr(&address).ok().filter(|name| addresses(name).any(|found| found == address))
}

/// The addresses of `host`; none if the lookup fails.
pub fn addresses(host: &str) -> impl Iterator<Item = IpAddr> {
    (host, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip().to_canonical())
}
