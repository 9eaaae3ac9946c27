//! Whether a certificate is that of the host at the other end of its connection (A28; Apache's `ZKTrustManager`).

use crate::{
    identity::{
        hosts::is_named,
        pkix::{Defect, Rejection, TlsRole},
        x509::Certificate,
    },
    trust,
};
use std::net::IpAddr;
use zkfast_sasl::hosts::{addresses, name_of};

/// The host that a certificate must name.
#[derive(Debug)]
pub(crate) struct HostCheck {
    pub(crate) address: IpAddr,
    /// The host names that were dialled; the certificate may match these too.
    pub(crate) called: Vec<String>,
    /// Also accept the address's reverse DNS name, if no name was dialled. The lookup blocks.
    pub(crate) looks_up: bool,
    /// The prefix of the configuration keys.
    pub(crate) prefix: &'static str,
    pub(crate) members: MemberHosts,
}

/// Hosts of `server` lines that a certificate may name in place of the peer's address.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberHosts {
    pub(crate) hosts: Vec<String>,
    /// The host need not resolve to the peer's address, which NAT or a proxy may have replaced.
    pub(crate) at_any_address: bool,
}

/// Whether the certificate names one of `hosts`, or else one of their addresses. The lookups block.
pub(crate) fn names_any(certificate: &Certificate<'_>, hosts: &[String]) -> bool {
    let resolved = hosts.iter().flat_map(|host| addresses(host)).map(|address| address.to_string());
    hosts.iter().cloned().chain(resolved).any(|host| is_named(certificate, &host))
}

impl HostCheck {
    /// Checks that the certificate names the peer. The error lists the hosts that would have been accepted.
    pub(crate) fn find(&self, certificate: &[u8]) -> Result<(), Vec<String>> {
        let certificate = Certificate::parse(certificate);
        let names =
            |host: &String| certificate.as_ref().is_some_and(|certificate| is_named(certificate, host));
        let address = self.address.to_canonical();
        let mut hosts = vec![address.to_string()];
        hosts.extend(self.called.iter().filter(|host| host.parse::<IpAddr>().is_err()).cloned());
        let members = &self.members.hosts;
        let is_at_address = |host: &String| names(host) && addresses(host).any(|found| found == address);
        let is_member = || match self.members.at_any_address {
            true => certificate.as_ref().is_some_and(|certificate| names_any(certificate, members)),
            false => self.looks_up && members.iter().any(is_at_address),
        };
        if hosts.iter().any(names) || is_member() {
            return Ok(());
        }
        if self.looks_up && hosts.len() == 1 {
            hosts.extend(name_of(address));
        }
        if hosts.iter().any(names) { Ok(()) } else { Err(hosts) }
    }

    /// Like `find`, but the error is a rejection with a message.
    pub(crate) fn check(&self, certificate: &[u8], role: TlsRole) -> Result<(), Rejection> {
        let Err(hosts) = self.find(certificate) else { return Ok(()) };
        let key = if role == TlsRole::Client { "clientHostnameVerification" } else { "hostnameVerification" };
        let rest = format!("{}, or set {}{key}=false", not_named(&hosts), self.prefix);
        Err(Rejection::of(&trust::parse(certificate)?, Defect::Host, &rest))
    }
}

/// The error message, with a fix, for a certificate that names none of `hosts`.
pub(crate) fn not_named(hosts: &[String]) -> String {
    format!(
        "does not name {}: add that to its subjectAltName (zkfast secure --name HOST)",
        hosts.join(" or ")
    )
}
