//! Everything that uses a socket: the thread that accepts connections, and a core's event loop ([`turn`]).

pub(super) mod accept;
pub(super) mod busy_poll;
pub(super) mod inbox;
#[allow(unsafe_code)]
mod kernel_buffers;
pub(super) mod linger;
pub(super) mod listener;
mod receive_budget;
pub(super) mod socket;
pub(super) mod turn;
