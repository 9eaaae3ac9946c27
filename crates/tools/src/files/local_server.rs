//! Finds the data directories of a server on this host from its address, and its addresses from them.
//!
//! The listening process keeps its log open, and zkfast also a lock file in each directory. Only its user and
//! root can see that, and only they could read the data.

use std::{
    collections::HashMap,
    fs,
    net::{SocketAddr, ToSocketAddrs, UdpSocket},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use zkfast_client::ServerAddress;
use zkfast_procfs::{descriptors, listening_sockets, pids};
use zkfast_storage::{DataDirs, lock::LOCK_NAME};

/// A process that listens on TCP ports.
struct ListeningProcess {
    addresses: Vec<SocketAddr>,
    /// The path of each open file, and its link in `/proc`.
    files: Vec<(PathBuf, PathBuf)>,
}

fn listening_processes() -> impl Iterator<Item = ListeningProcess> {
    let name = |(inode, address)| (PathBuf::from(format!("socket:[{inode}]")), address);
    let sockets = HashMap::<_, _>::from_iter(listening_sockets().into_iter().map(name));
    pids().filter_map(move |pid| {
        let links = descriptors(pid).ok()?.filter_map(|link| Some((fs::read_link(&link).ok()?, link)));
        let files = Vec::from_iter(links);
        let addresses = Vec::from_iter(files.iter().filter_map(|(file, _)| sockets.get(file).copied()));
        (!addresses.is_empty()).then_some(ListeningProcess { addresses, files })
    })
}

/// The directories of one of `servers`. `None` if no zkfast runs there, or this user cannot see its files.
pub(crate) fn directories(servers: &[ServerAddress]) -> Option<DataDirs> {
    // Most servers are on other hosts, and reading every process takes long.
    if !is_any_reached(&Vec::from_iter(listening_sockets().into_values()), servers) {
        return None;
    }
    let mut reached = listening_processes().filter(|process| is_any_reached(&process.addresses, servers));
    reached.find_map(|process| locked_directories(&process.files))
}

/// The addresses on which the server of `dirs` listens, if it runs on this host and is none of `servers`.
/// Nothing tells its client port from its other ports.
pub(super) fn other_owner(dirs: &DataDirs, servers: &[ServerAddress]) -> Option<Vec<SocketAddr>> {
    let own = Vec::from_iter(dirs.distinct().filter_map(|dir| dir.canonicalize().ok()));
    let is_own = |(file, link): &(PathBuf, PathBuf)| {
        own.iter().any(|dir| file.parent() == Some(dir)) && is_same_file(file, link)
    };
    let owner = listening_processes().find(|process| process.files.iter().any(is_own))?;
    (!is_any_reached(&owner.addresses, servers)).then_some(owner.addresses)
}

fn is_any_reached(listeners: &[SocketAddr], servers: &[ServerAddress]) -> bool {
    listeners.iter().any(|listener| servers.iter().any(|server| is_reached_at(*listener, server)))
}

/// In a container, the path of an open file may name another file.
fn is_same_file(file: &Path, link: &Path) -> bool {
    let identity = |file: &Path| fs::metadata(file).ok().map(|found| (found.dev(), found.ino()));
    identity(file).is_some_and(|own| identity(link) == Some(own))
}

pub(super) fn is_reached_at(listener: SocketAddr, server: &ServerAddress) -> bool {
    // Only an address of this host can be bound.
    let is_accepted = |address: SocketAddr| {
        address.ip().to_canonical() == listener.ip()
            || listener.ip().is_unspecified() && UdpSocket::bind((address.ip(), 0)).is_ok()
    };
    listener.port() == server.port
        && (&*server.host, server.port).to_socket_addrs().is_ok_and(|mut all| all.any(is_accepted))
}

fn locked_directories(files: &[(PathBuf, PathBuf)]) -> Option<DataDirs> {
    let locks = files.iter().filter(|(file, link)| file.ends_with(LOCK_NAME) && is_same_file(file, link));
    let locked = Vec::from_iter(locks.filter_map(|(file, _)| file.parent()));
    let with_snapshots = |snapshots: &&Path| {
        let logs = locked.iter().find(|other| *other != snapshots).unwrap_or(snapshots);
        let dirs = DataDirs { snapshots: snapshots.to_path_buf(), logs: logs.to_path_buf() };
        dirs.snapshots().is_ok_and(|found| !found.is_empty()).then_some(dirs)
    };
    locked.iter().find_map(with_snapshots)
}
