//! Lets a tool find a server's AdminServer through its client port. The client port replies to an HTTP
//! request with a header that has the AdminServer's address.
//!
//! The request is HTTP because a tool does not know whether it was given a client port or an AdminServer. Both reply to it.

use crate::keys::admin::Https;
use std::net::SocketAddr;

/// The URL path that the tools request. It needs no credentials.
pub const TARGET: &str = "/livez?admin-server";

/// The header's value is `none`, or `ADDRESS SCHEMES CALLER_PORT`. Readers ignore further words.
pub const HEADER: &str = "zkfast-admin-server";

/// The value of [`HEADER`].
pub struct AdminLocation {
    /// The address that the AdminServer is bound to.
    pub address: SocketAddr,
    pub https: Https,
    /// The source port of the request, as the server saw it. Behind a tunnel it differs from the caller's own.
    pub caller_port: u16,
}

/// Whether `bytes` begin a request for [`TARGET`].
pub fn is_request(bytes: &[u8]) -> bool {
    bytes.strip_prefix(b"GET ").is_some_and(|rest| rest.starts_with(TARGET.as_bytes()))
}

fn schemes(https: Https) -> &'static str {
    match https {
        Https::Off => "http",
        Https::Offered => "http,https",
        Https::Forced => "https",
    }
}

/// The header for `caller`, with its line end.
pub fn header_line(admin: Option<&(SocketAddr, Https)>, caller: SocketAddr) -> String {
    match admin {
        Some((address, https)) => format!("{HEADER}: {address} {} {}\r\n", schemes(*https), caller.port()),
        None => format!("{HEADER}: none\r\n"),
    }
}

/// Reads the header's value. `None` if the server has no AdminServer.
pub fn parse(value: &str) -> Option<AdminLocation> {
    let mut words = value.split(' ');
    let (address, named) = (words.next()?.parse().ok()?, words.next()?);
    let https =
        [Https::Off, Https::Offered, Https::Forced].into_iter().find(|https| schemes(*https) == named)?;
    Some(AdminLocation { address, https, caller_port: words.next()?.parse().ok()? })
}
