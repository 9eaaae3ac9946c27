//! Resolves the configured client host to a listen address, as Java does (row O9).

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, TcpListener, ToSocketAddrs},
};

use rustix::net::{AddressFamily, SocketType, netdevice::name_to_index, socket};

use socket2::{Domain, Protocol, Socket, Type};
use zkfast_client::AddressPreference;
use zkfast_config::{Config, StartError, keys::server::ListenKeys, limits, zoo_cfg};

/// The address on which clients connect, at `port`.
///
/// # Errors
/// A name that stands for no address, or two hosts that must be one and are not.
pub fn of(keys: &ListenKeys, port: u16) -> Result<SocketAddr, StartError> {
    by_names(keys, port, look_up)
}

fn by_names(
    keys: &ListenKeys,
    port: u16,
    look_up: impl Fn(&str, u16) -> Result<Vec<SocketAddr>, String>,
) -> Result<SocketAddr, StartError> {
    let Some(host) = keys.host.as_deref().filter(|host| !zoo_cfg::is_any(host)) else {
        return Ok(any(keys, port));
    };
    let refused = |what: String| {
        StartError::new(
            what,
            "Write an address of this machine, or a name that it can resolve, as clientPortAddress.",
        )
    };
    let mut found = look_up(host, port).map_err(refused)?;
    let Some(other) = &keys.host_too else { return Ok(preferred(keys, &found)) };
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

/// The address on which `cfg` has clients speak TLS, at `port`.
///
/// # Errors
/// A name that stands for no address.
pub(crate) fn of_secure(cfg: &Config, port: u16) -> Result<SocketAddr, StartError> {
    let Some(host) = &cfg.tls.host else { return Ok(any(&cfg.listen, port)) };
    let fix = "Write an address of this machine, or a name that it can resolve, as secureClientPortAddress.";
    named(&cfg.listen, host, port).map_err(|what| StartError::new(what, fix))
}

/// The address to listen on for `host`.
///
/// # Errors
/// Says why it stands for none.
pub fn named(keys: &ListenKeys, host: &str, port: u16) -> Result<SocketAddr, String> {
    if zoo_cfg::is_any(host) { Ok(any(keys, port)) } else { Ok(preferred(keys, &look_up(host, port)?)) }
}

/// The wildcard address. As in Java, it includes IPv6 if the machine has IPv6 addresses.
fn any(keys: &ListenKeys, port: u16) -> SocketAddr {
    let has_ipv6 = !keys.ipv4_only && TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
    let any = if has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { IpAddr::V4(Ipv4Addr::UNSPECIFIED) };
    SocketAddr::new(any, port)
}

/// The first address in Java's order.
fn preferred(keys: &ListenKeys, found: &[SocketAddr]) -> SocketAddr {
    let preference = AddressPreference::of(false, keys.prefers_ipv6);
    *found.iter().min_by_key(|address| preference.rank(address.ip())).expect("a lookup returns an address")
}

/// Every address that `host` stands for, one at least.
fn look_up(host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    let found = match (zoo_cfg::literal(host), with_zone(host, port)) {
        (Some(address), _) => Ok(vec![SocketAddr::new(address, port)]),
        (None, Some(zoned)) => zoned.map(|address| vec![address.into()]),
        (None, None) => (host, port).to_socket_addrs().map(Iterator::collect),
    };
    match found {
        Ok(found) if found.is_empty() => Err(format!("{host} resolves to no address")),
        Ok(found) => Ok(found),
        Err(error) => Err(format!("cannot resolve the address {host}: {error}")),
    }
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
///
/// # Errors
/// The port is taken, or the address is not of this machine.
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

/// Java's default of 50 loses connections in a reconnect storm; the kernel caps this at net.core.somaxconn.
pub fn backlog(configured: i32) -> i32 {
    if configured > 0 { configured } else { limits::LISTEN_BACKLOG }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;
    use zkfast_config::JavaFlags;

    fn address(host: Option<&str>, too: Option<&str>, flags: &str) -> Result<SocketAddr, String> {
        let flags = JavaFlags::parse(flags, "");
        let mut cfg = Config::standalone(Path::new("/d"), 0, &flags).expect("defaults");
        cfg.listen.host = host.map(str::to_owned);
        cfg.listen.host_too = too.map(str::to_owned);
        of(&cfg.listen, 2181).map_err(|error| error.to_string())
    }

    /// O9. Danger: a server listens where its clients do not look, or not at all.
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
        let book = |host: &str, port| match host {
            "both" => Ok([look_up("127.0.0.1", port)?, look_up("::1", port)?].concat()),
            _ => look_up(host, port),
        };
        let mut cfg = Config::standalone(Path::new("/d"), 0, &JavaFlags::default()).expect("defaults");
        for (own, expected) in [("::1", Some("[::1]:1")), ("127.0.0.1", Some("127.0.0.1:1")), ("::2", None)] {
            (cfg.listen.host, cfg.listen.host_too) = (Some("both".to_owned()), Some(own.to_owned()));
            assert_eq!(
                by_names(&cfg.listen, 1, book).ok().map(|address| address.to_string()).as_deref(),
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
