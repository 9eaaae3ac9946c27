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

/// The path of each open file of a process, and its link in `/proc`.
type OpenFiles = Vec<(PathBuf, PathBuf)>;

fn processes() -> impl Iterator<Item = OpenFiles> {
    let with_path = |link: PathBuf| Some((fs::read_link(&link).ok()?, link));
    pids().filter_map(move |pid| Some(descriptors(pid).ok()?.filter_map(with_path).collect()))
}

/// The listening addresses, by the path of their sockets among [`OpenFiles`].
fn listeners() -> HashMap<PathBuf, SocketAddr> {
    let name = |(inode, address)| (PathBuf::from(format!("socket:[{inode}]")), address);
    listening_sockets().into_iter().map(name).collect()
}

/// The directories of one of `servers`. `None` if no zkfast runs there, or this user cannot see its files.
pub(crate) fn directories(servers: &[ServerAddress]) -> Option<DataDirs> {
    let mut reached = listeners();
    reached.retain(|_, listener| servers.iter().any(|server| is_reached_at(*listener, server)));
    if reached.is_empty() {
        return None;
    }
    let mut listening = processes().filter(|files| files.iter().any(|(file, _)| reached.contains_key(file)));
    listening.find_map(|files| locked_directories(&files))
}

/// The addresses on which the server of `dirs` listens, if it runs on this host and is none of `servers`.
/// Nothing tells its client port from its other ports.
pub(super) fn other_owner(dirs: &DataDirs, servers: &[ServerAddress]) -> Option<Vec<SocketAddr>> {
    let own = Vec::from_iter(dirs.distinct().filter_map(|dir| dir.canonicalize().ok()));
    let is_own = |(file, link): &(PathBuf, PathBuf)| {
        let is_log = file.file_stem().is_some_and(|stem| stem == "log");
        (is_log || file.ends_with(LOCK_NAME))
            && own.iter().any(|dir| file.parent() == Some(dir))
            && is_same_file(file, link)
    };
    // A backup agent may have a log open too.
    let files = Vec::from_iter(processes().filter(|files| files.iter().any(is_own)).flatten());
    let listeners = (!files.is_empty()).then(listeners)?;
    let addresses = Vec::from_iter(files.iter().filter_map(|(file, _)| listeners.get(file).copied()));
    let is_reached = |listener: &SocketAddr| servers.iter().any(|server| is_reached_at(*listener, server));
    (!addresses.is_empty() && !addresses.iter().any(is_reached)).then_some(addresses)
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
