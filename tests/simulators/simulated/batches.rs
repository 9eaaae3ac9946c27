//! Makes batches of the packets that a simulated link delivers together, with the decoder of the real links.

use std::mem::discriminant;
use zkfast_wire::{Packet, quorum::Batch};

/// The batch with which these packets begin, if any.
pub fn leading_batch<'a>(packets: impl Iterator<Item = &'a Packet>) -> Option<Batch> {
    let (mut packets, mut bytes) = (packets.peekable(), Vec::new());
    let kind = discriminant(*packets.peek().filter(|packet| !packet.is_heartbeat())?);
    packets.take_while(|packet| discriminant(*packet) == kind).for_each(|packet| packet.encode(&mut bytes));
    Batch::decode(&bytes.into(), usize::MAX).map(|(batch, _)| batch)
}
