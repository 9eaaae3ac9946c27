//! Buffers for unsent replies and events, and the blocks and child lists that connections share.

pub(in crate::clients) mod blocks;
pub(in crate::clients) mod cache;
pub(in crate::clients) mod lists;
pub(in crate::clients) mod out_buffer;

/// The size of one write to a socket while memory is short. Smaller buffers count as a connection's fixed
/// cost.
pub(crate) const PIECE_BYTES: usize = 4 << 10;
