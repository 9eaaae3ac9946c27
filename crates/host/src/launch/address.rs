//! Resolves the configured client host to a listen address, as Java does (row O9), and to the address
//! at which a tool on this machine reaches that listener.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, TcpListener, ToSocketAddrs},
};

use rustix::net::{AddressFamily, SocketType, netdevice::name_to_index, socket};

use socket2::{Domain, Protocol, Socket, Type};
use zkfast_client::AddressPreference;
use zkfast_config::{Config, HttpAddress, StartError, keys::server::ListenKeys, limits, zoo_cfg};

/// The listen address of the plain client `port`. Fails if its host does not resolve, or if
/// `clientPortAddress` and the server line name different addresses.
pub fn of(keys: &ListenKeys, port: u16) -> Result<SocketAddr, StartError> {
    resolve_with(keys, port, look_up)
}

fn resolve_with(
    keys: &ListenKeys,
    port: u16,
    look_up: impl Fn(&str, u16) -> Result<Vec<SocketAddr>, String>,
) -> Result<SocketAddr, StartError> {
    let Some(host) = keys.host.as_deref().filter(|host| !zoo_cfg::is_wildcard(host)) else {
        return Ok(wildcard(keys, port));
    };
    let fix = "Write an address of this machine, or a name that it can resolve, as clientPortAddress.";
    let refused = |what: String| StartError::new(what, fix);
    let mut found = look_up(host, port).map_err(refused)?;
    let Some(other) = &keys.alternate_host else { return Ok(preferred(keys, &found)) };
    // If a name has IPv4 and IPv6 addresses, use the one that both settings share, regardless of Java's preference.
    let others = look_up(other, port).map_err(refused)?;
    found.retain(|address| others.contains(address));
    if found.is_empty() {
        return Err(StartError::configuration(
            format!(
                "clientPortAddress is {other}, but this server's line says that clients connect to {host}"
            ),
            "Remove clientPort and clientPortAddress, or make them equal.",
        ));
    }
    Ok(preferred(keys, &found))
}

/// The listen address of the TLS client `port`.
pub(crate) fn of_secure(cfg: &Config, port: u16) -> Result<SocketAddr, StartError> {
    let Some(host) = &cfg.tls.host else { return Ok(wildcard(&cfg.listen, port)) };
    let fix = "Write an address of this machine, or a name that it can resolve, as secureClientPortAddress.";
    named(&cfg.listen, host, port).map_err(|what| StartError::new(what, fix))
}

/// The listen address of an HTTP endpoint.
pub(crate) fn of_http(keys: &ListenKeys, wanted: &HttpAddress) -> Result<SocketAddr, String> {
    named(keys, wanted.host.as_deref().unwrap_or("127.0.0.1"), wanted.port)
}

/// The address to listen on for `host`, or the reason why it does not resolve.
pub fn named(keys: &ListenKeys, host: &str, port: u16) -> Result<SocketAddr, String> {
    if zoo_cfg::is_wildcard(host) {
        Ok(wildcard(keys, port))
    } else {
        Ok(preferred(keys, &look_up(host, port)?))
    }
}

/// The wildcard address. As in Java, it includes IPv6 if the machine has IPv6 addresses.
fn wildcard(keys: &ListenKeys, port: u16) -> SocketAddr {
    let has_ipv6 = !keys.ipv4_only && TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
    let any = if has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { IpAddr::V4(Ipv4Addr::UNSPECIFIED) };
    SocketAddr::new(any, port)
}

/// The first address in Java's order.
fn preferred(keys: &ListenKeys, found: &[SocketAddr]) -> SocketAddr {
    let preference = AddressPreference::of(false, keys.prefers_ipv6);
    *found.iter().min_by_key(|address| preference.rank(address.ip())).expect("a lookup returns an address")
}

/// The address at which this machine reaches a listener on `bound`. A wildcard listener always accepts IPv4,
/// but IPv6 only where that is enabled.
pub fn reachable(bound: SocketAddr) -> SocketAddr {
    if bound.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, bound.port()).into() } else { bound }
}

/// All addresses of `host`, which may be in brackets, or the reason why it has none. The list is never empty.
/// As in Java, an IPv4-mapped address such as `::ffff:10.0.0.1` is that IPv4 address.
pub fn look_up(host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    let found = match (zoo_cfg::ip_literal(host), with_zone(host, port)) {
        (Some(address), _) => Ok(vec![SocketAddr::new(address, port)]),
        (None, Some(zoned)) => zoned.map(|address| vec![address.into()]),
        (None, None) => (host, port).to_socket_addrs().map(|found| found.map(unmapped).collect()),
    };
    match found {
        Ok(found) if found.is_empty() => Err(format!("{host} resolves to no address")),
        Ok(found) => Ok(found),
        Err(error) => Err(format!("cannot resolve the address {host}: {error}")),
    }
}

fn unmapped(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Parses a link-local address with a zone, such as `fe80::1%eth0` or `fe80::1%2`; `None` if `host` has another form.
fn with_zone(host: &str, port: u16) -> Option<io::Result<SocketAddrV6>> {
    let (address, zone) = host.trim_matches(['[', ']']).split_once('%')?;
    let address: Ipv6Addr = address.parse().ok()?;
    let index = zone.parse().or_else(|_| {
        let any = socket(AddressFamily::INET, SocketType::DGRAM, None)?;
        name_to_index(any, zone)
    });
    let index =
        index.map_err(|error| io::Error::other(format!("there is no network interface {zone} ({error})")));
    Some(index.map(|index| SocketAddrV6::new(address, port, 0, index)))
}

/// Opens a listening socket. `backlog` is the length of the accept queue; a value below 1 selects this server's default.
pub fn listen(address: SocketAddr, backlog: i32) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // Connections of the previous server process may linger in the kernel. SO_REUSEADDR does not let two servers listen on one
    // port.
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // The IPv6 wildcard address accepts IPv4 too, regardless of net.ipv6.bindv6only.
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    socket.bind(&address.into())?;
    socket.listen(self::backlog(backlog))?;
    Ok(socket.into())
}

/// The `configured` backlog if it is positive, and otherwise [`limits::LISTEN_BACKLOG`].
pub fn backlog(configured: i32) -> i32 {
    if configured > 0 { configured } else { limits::LISTEN_BACKLOG }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;
    use zkfast_config::JavaFlags;

    fn address(host: Option<&str>, alternate: Option<&str>, flags: &str) -> Result<SocketAddr, String> {
        let flags = JavaFlags::parse(flags, "");
        let mut cfg = Config::standalone(Path::new("/d"), 0, &flags).expect("defaults");
        cfg.listen.host = host.map(str::to_owned);
        cfg.listen.alternate_host = alternate.map(str::to_owned);
        of(&cfg.listen, 2181).map_err(|error| error.to_string())
    }

    /// O9. Danger: a server listens on another address than Apache would, or fails to start.
    #[test]
    fn hosts_are_read_as_java_reads_them() {
        let all = address(None, None, "").expect("all addresses");
        for any in ["0.0.0.0", "::", "[::]", "0:0:0:0:0:0:0:0"] {
            assert_eq!(address(Some(any), None, ""), Ok(all), "{any}");
        }
        assert!(all.ip().is_unspecified());
        let ipv4 = address(None, None, "-Djava.net.preferIPv4Stack=true");
        assert_eq!(ipv4, Ok("0.0.0.0:2181".parse().expect("address")));
        let check = |host: &str, expected: &str| {
            assert_eq!(address(Some(host), None, ""), Ok(expected.parse().expect("address")), "{host}");
        };
        check("127.0.0.1", "127.0.0.1:2181");
        check("[::1]", "[::1]:2181");
        check("::1", "[::1]:2181");
        check("localhost", "127.0.0.1:2181");
        // Every Linux has this interface, and it is the first.
        check("fe80::1%lo", "[fe80::1%1]:2181");
        check("[fe80::1%1]", "[fe80::1%1]:2181");
        let error = address(Some("fe80::1%nowhere"), None, "").expect_err("no such interface");
        assert!(error.contains("no network interface nowhere"), "{error}");
    }

    /// Danger: `clientPortAddress=::1` is refused beside a name of both families, or the server listens on the other one.
    #[test]
    fn dual_stack_name_resolves_to_the_configured_address() {
        let resolver = |host: &str, port| match host {
            "both" => Ok([look_up("127.0.0.1", port)?, look_up("::1", port)?].concat()),
            _ => look_up(host, port),
        };
        let mut cfg = Config::standalone(Path::new("/d"), 0, &JavaFlags::default()).expect("defaults");
        for (own, expected) in [("::1", Some("[::1]:1")), ("127.0.0.1", Some("127.0.0.1:1")), ("::2", None)] {
            (cfg.listen.host, cfg.listen.alternate_host) = (Some("both".to_owned()), Some(own.to_owned()));
            assert_eq!(
                resolve_with(&cfg.listen, 1, resolver).ok().map(|address| address.to_string()).as_deref(),
                expected
            );
        }
    }

    #[test]
    fn two_spellings_of_one_address_do_not_conflict() {
        assert!(address(Some("127.0.0.1"), Some("localhost"), "").is_ok());
        assert!(address(Some("localhost"), Some("127.0.0.1"), "").is_ok());
        let error = address(Some("127.0.0.1"), Some("fe80::1%lo"), "").expect_err("two addresses");
        assert!(error.contains("127.0.0.1") && error.contains("fe80::1%lo"), "{error}");
    }
}
