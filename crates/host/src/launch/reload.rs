//! The local sockets over which `zkfast reload` and `zkfast check` reach the server on this machine.
//!
//! The request is a connection to a Unix socket, and the reply is one JSON object. A signal has no reply, and would end an older
//! server. The socket is abstract, because a socket file in `dataDir` makes some programs fail to copy that directory.

use crate::text::printable;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::{
            fs::MetadataExt,
            net::{SocketAddr, UnixStream},
        },
    },
    path::Path,
    time::Duration,
};
use zkfast_storage::{DataDirs, lock::LOCK_NAME};

/// The server may have to wait for a purge.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The reply of a service, which is `reload` or `check`.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum ServiceReply<T> {
    Failed { error: String },
    Done(T),
}

/// The result of a successful reload.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reloaded {
    /// The absolute path of the `zoo.cfg` that the server has read.
    pub file: String,
    pub applied: Vec<ChangedKey>,
    pub needs_restart: Vec<ChangedKey>,
    pub warnings: Vec<String>,
}

/// A key with its old and its new value. `None` is the default.
#[derive(Serialize, Deserialize)]
pub struct ChangedKey {
    pub key: String,
    pub old: Option<String>,
    pub new: Option<String>,
}

impl Reloaded {
    /// The result as text, with a line for each change and warning.
    pub fn text(&self) -> String {
        let value = |value: &Option<String>| printable(value.as_deref().unwrap_or("(default)"));
        let mut lines = Vec::from_iter(self.applied.is_empty().then(|| "No change was applied.".to_owned()));
        for (changes, label) in [(&self.applied, "Applied"), (&self.needs_restart, "Needs a restart")] {
            for ChangedKey { key, old, new } in changes {
                lines.push(format!("{label}: {}: {} -> {}", printable(key), value(old), value(new)));
            }
        }
        lines.extend(self.warnings.iter().map(|warning| format!("Warning: {}", printable(warning))));
        lines.join("\n")
    }
}

/// The socket for a `service` of the server that has this `dataDir`. A connection is the whole request, so
/// each service has a socket of its own.
pub fn address(data_dir: &Path, service: &str) -> io::Result<SocketAddr> {
    let directory = data_dir.metadata()?;
    SocketAddr::from_abstract_name(format!("zkfast-{service}-{}-{}", directory.dev(), directory.ino()))
}

/// Whether the other end belongs to `user` or to root. An abstract socket has no permissions.
pub fn is_trusted(socket: &UnixStream, user: u32) -> bool {
    // rustix's `socket_peercred` cannot represent a peer in another PID namespace.
    let peer = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let _context = runtime.enter();
        socket.set_nonblocking(true)?;
        let peer = tokio::net::UnixStream::from_std(socket.try_clone()?)?.peer_cred();
        socket.set_nonblocking(false).and(peer)
    };
    peer().is_ok_and(|peer| [0, user].contains(&peer.uid()))
}

/// Sends a request to a `service` of the server that has this `dataDir`, and returns its reply.
pub fn ask<T: DeserializeOwned>(data_dir: &Path, service: &str) -> Result<ServiceReply<T>, String> {
    let connect = || {
        let socket = UnixStream::connect_addr(&address(data_dir, service)?)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let owner = DataDirs::new(data_dir, None).snapshots.join(LOCK_NAME).metadata()?.uid();
        let is_server =
            is_trusted(&socket, owner) || is_trusted(&socket, rustix::process::geteuid().as_raw());
        is_server.then_some(socket).ok_or_else(|| io::Error::other("another user has its socket"))
    };
    let socket = connect().map_err(|error| {
        format!(
            "cannot reach a server with dataDir {data_dir:?}: {error}. Run this on its host or in its container, as its user or \
             root, and in its working directory if dataDir is relative. A changed dataDir, Apache and older releases need a restart"
        )
    })?;
    serde_json::from_reader(io::BufReader::new(socket))
        .map_err(|error| format!("the server has not replied: {error}. See its log"))
}
