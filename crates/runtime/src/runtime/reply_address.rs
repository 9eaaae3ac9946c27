//! The reply address of a request, valid on every core.

use zkfast_wire::Xid;

/// Identifies a connection by its slot in a client core's table and the slot's generation, so that a late reply cannot reach
/// another client.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ConnectionId {
    /// Index of the client core, from 0.
    pub core: u16,
    /// Slot in that core's connection table.
    pub slot: u32,
    /// Number of earlier uses of that slot (wrapping).
    pub generation: u32,
}

/// The connection that gets a reply, and the xid that the reply must carry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplyAddress {
    pub connection: ConnectionId,
    pub xid: Xid,
}
