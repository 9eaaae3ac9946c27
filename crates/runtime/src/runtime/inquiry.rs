//! Requests from threads that serve no clients, handled by any client core.

use super::{gather::Gather, read_handle::ReadHandleRequest};
use std::{net::SocketAddr, os::fd::OwnedFd, sync::Arc};

#[derive(Clone, Debug)]
pub enum Inquiry {
    /// The cores' data for a four-letter command.
    Rows(Arc<Gather>),
    /// Read access to the tree.
    Tree(Arc<ReadHandleRequest>),
    /// A client connection on behalf of an HTTP client.
    Connection(Arc<LocalConnection>),
}

/// A client connection whose other end is in this process: the AdminServer acts for an HTTP client.
#[derive(Debug)]
pub struct LocalConnection {
    /// The server's end, in non-blocking mode.
    pub socket: OwnedFd,
    pub peer: SocketAddr,
    /// The subject of the client's certificate.
    pub subject: Option<String>,
    /// Whether the connection has the *local login*, with which operators on this host act as the super user.
    /// ACLs, connection limits and `enforce.auth.schemes` do not apply then.
    pub is_operator: bool,
}
