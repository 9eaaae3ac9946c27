//! Whether a certificate is that of the host at the other end of its connection (A28; Apache's `ZKTrustManager`).

use super::HandshakeError;
use crate::identity::{hosts::is_named, x509::Certificate};
use std::net::{IpAddr, ToSocketAddrs};

/// It must name `address`, or a name among the hosts by which it was `called`. Where there is no such name and `looks_up` is set,
/// the name of the address counts: the resolver is asked then, which blocks.
pub(super) fn check(
    certificate: &[u8],
    address: IpAddr,
    called: &[String],
    looks_up: bool,
) -> Result<(), HandshakeError> {
    let certificate = Certificate::parse(certificate);
    let names = |host: &String| certificate.as_ref().is_some_and(|certificate| is_named(certificate, host));
    let address = address.to_canonical();
    let mut hosts = vec![address.to_string()];
    hosts.extend(called.iter().filter(|host| host.parse::<IpAddr>().is_err()).cloned());
    if looks_up && hosts.len() == 1 && !names(&hosts[0]) {
        hosts.extend(name_of(address));
    }
    if hosts.iter().any(names) { Ok(()) } else { Err(HandshakeError::OtherHost(hosts)) }
}

/// Whoever owns an address may call it anything, so the name must lead back to it.
fn name_of(address: IpAddr) -> Option<String> {
    let name = dns_lookup::lookup_addr(&address).ok()?;
    let mut addresses = (name.as_str(), 0).to_socket_addrs().ok()?;
    addresses.any(|found| found.ip().to_canonical() == address).then_some(name)
}
