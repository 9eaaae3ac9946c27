//! Listeners and sockets: accepts connections, and decides when to poll and send.

pub(super) mod busy_poll;
pub(super) mod inbox;
#[allow(unsafe_code)]
mod kernel_buffers;
pub(super) mod linger;
pub(super) mod listener;
pub(super) mod socket;
