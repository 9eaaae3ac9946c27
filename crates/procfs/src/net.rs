//! The TCP sockets in `/proc/net/tcp` and `tcp6`, as in proc_pid_net(5).

use std::{
    collections::BTreeMap,
    fs::File,
    io::{BufRead, BufReader},
    net::{IpAddr, SocketAddr},
};

/// `TCP_LISTEN`, as `/proc/net/tcp` writes it.
const LISTENING: &str = "0A";

/// The listening TCP sockets of this network namespace, by inode.
pub fn listening_sockets() -> BTreeMap<u64, SocketAddr> {
    let files = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().flat_map(File::open);
    let lines = files.flat_map(|file| BufReader::new(file).lines().map_while(Result::ok));
    lines.filter_map(|line| listening_socket(&line)).collect()
}

/// Parses a line of `/proc/net/tcp` or `tcp6`. An address consists of 32-bit words in host byte order.
fn listening_socket(line: &str) -> Option<(u64, SocketAddr)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    // The columns are: number, local address, remote address, state, five others, inode.
    let [_, local, _, LISTENING, _, _, _, _, _, inode, ..] = fields[..] else { return None };
    let (host, port) = local.split_once(':')?;
    let mut bytes = Vec::<u8>::new();
    for start in (0..host.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(host.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(ipv4) => IpAddr::from(ipv4),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(&bytes[..]).ok()?),
    };
    Some((inode.parse().ok()?, SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?)))
}
