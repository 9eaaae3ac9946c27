//! Finds the data directories of a zkfast server on this host, from its client address.
//!
//! The process that listens there keeps a lock file open in each directory. Only its user and root can see
//! that, and only they could read the data.

use std::{
    fs,
    net::{SocketAddr, ToSocketAddrs, UdpSocket},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use zkfast_client::ServerAddress;
use zkfast_procfs::{descriptors, listening_sockets, pids};
use zkfast_storage::{DataDirs, lock::LOCK_NAME};

/// The directories of one of `servers`. `None` if none runs on this host, or this user cannot see its files.
pub(super) fn directories(servers: &[ServerAddress]) -> Option<DataDirs> {
    let mut sockets = listening_sockets();
    sockets.retain(|_, listener| servers.iter().any(|server| is_reached_at(*listener, server)));
    let sockets = Vec::from_iter(sockets.keys().map(|inode| PathBuf::from(format!("socket:[{inode}]"))));
    if sockets.is_empty() {
        return None;
    }
    pids().find_map(|pid| {
        let links = descriptors(pid).ok()?.filter_map(|link| Some((fs::read_link(&link).ok()?, link)));
        let files = Vec::from_iter(links);
        files.iter().any(|(file, _)| sockets.contains(file)).then(|| locked_directories(&files))?
    })
}

fn is_reached_at(listener: SocketAddr, server: &ServerAddress) -> bool {
    // Only an address of this host can be bound.
    let is_accepted = |address: SocketAddr| {
        address.ip().to_canonical() == listener.ip()
            || listener.ip().is_unspecified() && UdpSocket::bind((address.ip(), 0)).is_ok()
    };
    listener.port() == server.port
        && (&*server.host, server.port).to_socket_addrs().is_ok_and(|mut all| all.any(is_accepted))
}

/// `files` has the path of each open file of a process, and its link in `/proc`.
fn locked_directories(files: &[(PathBuf, PathBuf)]) -> Option<DataDirs> {
    let identity = |file: &Path| fs::metadata(file).ok().map(|found| (found.dev(), found.ino()));
    // In a container, the same path may name another file.
    let is_lock = |file: &Path, link: &Path| {
        file.ends_with(LOCK_NAME) && identity(file).is_some_and(|own| identity(link) == Some(own))
    };
    let locks = files.iter().filter(|(file, link)| is_lock(file, link));
    let locked = Vec::from_iter(locks.filter_map(|(file, _)| file.parent()));
    let with_snapshots = |snapshots: &&Path| {
        let logs = locked.iter().find(|other| *other != snapshots).unwrap_or(snapshots);
        let dirs = DataDirs { snapshots: snapshots.to_path_buf(), logs: logs.to_path_buf() };
        dirs.snapshots().is_ok_and(|found| !found.is_empty()).then_some(dirs)
    };
    locked.iter().find_map(with_snapshots)
}
