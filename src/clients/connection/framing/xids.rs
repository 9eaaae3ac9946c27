//! Replaces a connection's 64-bit xids with 32-bit ones, which are all that the log and the peers can carry.
//!
//! Requests are numbered afresh, because the lower half of a long xid may look like one of the reserved negative xids.

use std::collections::VecDeque;
use zkfast_config::limits;
use zkfast_wire::{OpCode, Xid};

/// Capacity that an empty queue may keep.
const IDLE_SLOTS_MAX: usize = 16;

/// The long xids of the requests whose replies are not translated yet.
#[derive(Debug, Default)]
pub(super) struct LongXids {
    /// Each short xid with the client's long one, oldest first.
    pending: VecDeque<(Xid, i64)>,
    /// The short xid that was assigned last.
    last: i32,
}

impl LongXids {
    pub(super) fn is_full(&self) -> bool {
        self.pending.len() >= limits::OUTSTANDING_PER_CONNECTION
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.pending.capacity() * size_of::<(Xid, i64)>()
    }

    /// The xid under which the server handles a request.
    pub(super) fn shorten(&mut self, long: i64, op: i32) -> Xid {
        // The reply to a ping has this xid, whatever the request had (C20).
        if op == OpCode::Ping.to_i32() {
            return Xid::PING;
        }
        if let Ok(reserved @ ..0) = i32::try_from(long) {
            return Xid(reserved);
        }
        self.last = self.last.checked_add(1).unwrap_or(1);
        self.pending.push_back((Xid(self.last), long));
        Xid(self.last)
    }

    /// The client's xid for a reply or an event.
    pub(super) fn restore(&mut self, short: Xid) -> i64 {
        if short.0 < 0 {
            return short.0.into();
        }
        // The entry is the oldest, unless a reply to authentication has overtaken others.
        let position = self.pending.iter().position(|(pending, _)| *pending == short);
        let entry = position.and_then(|position| self.pending.remove(position));
        if self.pending.is_empty() {
            self.pending.shrink_to(IDLE_SLOTS_MAX);
        }
        entry.map_or(short.0.into(), |(_, long)| long)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: after 2^31 requests, a short xid becomes negative and is taken for a ping or an event.
    #[test]
    fn short_xids_wrap_to_one() {
        let mut xids = LongXids { last: i32::MAX - 1, ..LongXids::default() };
        let shorts = [7 << 32, 8 << 32].map(|long| xids.shorten(long, OpCode::Exists.to_i32()));
        assert_eq!(shorts, [Xid(i32::MAX), Xid(1)]);
        assert_eq!(shorts.map(|short| xids.restore(short)), [7 << 32, 8 << 32]);
    }
}
