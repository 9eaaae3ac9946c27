//! Replies and events until they are sent, and the blocks in which connections share them.

pub(super) mod blocks;
pub(super) mod cache;
pub(super) mod out_buffer;
pub(super) mod reply_writer;
