//! Data stays intact when features overlap. Every value carries a checksum of itself and its path.

mod snapshots;
mod soak;

use socket2::{Domain, Socket, Type};
use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
};
use support::{DEADLINE, await_within, client};
use zkfast_tree::{SnapshotDecodeError, TreeConfig, snapshot};
use zkfast_wire::{Acl, OpCode};

const BACKUP: &str = "GET /backup/snapshot";

/// Large enough that malloc returns each freed value to the kernel.
const LARGE_BYTES: usize = 500_000;

/// Large values that make a backup exceed the socket buffers, so that a slow download keeps its view pinned.
const LARGE_COUNT: usize = 20;

fn checksum(path: &str, content: &[u8]) -> [u8; 4] {
    (crc32fast::hash(path.as_bytes()) ^ crc32fast::hash(content)).to_be_bytes()
}

fn value(path: &str, bytes: usize) -> Vec<u8> {
    let content = vec![bytes as u8 | 1; bytes];
    [&checksum(path, &content)[..], &content].concat()
}

fn check_value(path: &str, data: Option<&[u8]>) {
    let is_intact = data
        .and_then(<[u8]>::split_first_chunk)
        .is_some_and(|(sum, content)| *sum == checksum(path, content));
    assert!(is_intact || path == "/" || path.starts_with("/zookeeper"), "the value of {path} is corrupt");
}

fn create(path: &str, bytes: usize) -> (OpCode, Vec<u8>) {
    (OpCode::Create, client::create(path, Some(&value(path, bytes)), &[Acl::OPEN], 0))
}

fn delete(path: &str) -> (OpCode, Vec<u8>) {
    (OpCode::Delete, client::path_version(path, -1))
}

/// Repeats `attempt` until it succeeds.
fn retry<T, E: std::fmt::Debug>(what: &str, attempt: impl FnMut() -> Result<T, E>) -> T {
    await_within(3 * DEADLINE, what, attempt)
}

/// Sends a request to an AdminServer. Returns the connection at the start of the body if the status is 200.
fn request(port: u16, line: &str) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_recv_buffer_size(128 << 10)?;
    socket.set_read_timeout(Some(DEADLINE))?;
    socket.connect(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())?;
    let mut stream = TcpStream::from(socket);
    let login = support::http::local_login(stream.peer_addr()?);
    stream.write_all(format!("{line} HTTP/1.0\r\n{login}Content-Length: 0\r\n\r\n").as_bytes())?;
    let (mut head, mut byte) = (String::new(), [0]);
    while !head.ends_with("\r\n\r\n") {
        stream.read_exact(&mut byte)?;
        head.push(byte[0].into());
    }
    if head.split(' ').nth(1) == Some("200") { Ok(stream) } else { Err(io::Error::other(head)) }
}

/// Downloads the rest of a backup and checks all its values. Returns the number of znodes, or `None` if it was cut off.
fn finish_backup(mut download: TcpStream) -> Option<usize> {
    const FILE_HEADER_BYTES: usize = 16;
    let mut bytes = Vec::new();
    download.read_to_end(&mut bytes).ok()?;
    let loaded = snapshot::load(TreeConfig::default(), bytes.get(FILE_HEADER_BYTES..)?);
    assert!(!matches!(loaded, Err(SnapshotDecodeError::Misplaced { .. })), "{:?}", loaded.err());
    let (tree, _) = loaded.ok()?;
    let nodes = tree.node("/").expect("a root").descendants();
    Some(nodes.inspect(|node| check_value(node.path(), node.data())).count())
}
