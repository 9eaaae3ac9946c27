//! Room for records: in the log's window, where a record waits until there is some, and on the log's disk, where writes are refused
//! before there is none (row R15).

use super::{Duty, LogDisk, Pipeline};
use crate::storage::Reserve;
use bytes::Bytes;
use zkfast_wire::{SessionId, Zxid};

/// Bytes of a record that ends a session, besides the paths in it; more than its header and digest take.
pub(super) const END_BYTES: usize = 512;

/// How long requests wait at most until it is known whether the disk has room. Then the helper hangs, and the segment in use grows.
const RESERVE_PATIENCE_MS: u64 = 2000;

/// What the last looks at the log's reserve have seen.
#[derive(Debug, Default)]
pub(super) struct ReserveWatch {
    /// No requests are taken, for it is not known.
    pub(super) is_awaited: bool,
    unknown_since_ms: Option<u64>,
    /// Earlier in this turn: then nothing may be left of the segment in use.
    was_short: bool,
}

impl ReserveWatch {
    /// Whether the request at hand is to be refused.
    fn note(&mut self, reserve: Reserve, now_ms: u64) -> bool {
        if reserve == Reserve::Unknown {
            self.is_awaited = now_ms < *self.unknown_since_ms.get_or_insert(now_ms) + RESERVE_PATIENCE_MS;
        } else {
            *self = Self { was_short: reserve == Reserve::Short, ..Self::default() };
        }
        self.was_short
    }
}

impl<F: LogDisk> Pipeline<F> {
    /// Lays a record into the window, or keeps it until there is room.
    pub(super) fn append(&mut self, zxid: Zxid, record: Bytes) {
        if self.unappended.is_empty() && self.log.room(record.len()) {
            self.log.append(zxid, &record);
        } else {
            self.unappended_bytes += record.len();
            self.unappended.push_back((zxid, record));
        }
    }

    pub(super) fn append_rest(&mut self) {
        while let Some((zxid, record)) = self.unappended.front() {
            if !self.log.room(record.len()) {
                return;
            }
            self.log.append(*zxid, record);
            self.unappended_bytes -= record.len();
            self.unappended.pop_front();
        }
    }

    /// Looks for room in the log for what comes of a request of `bytes`, before it is taken; whether there is none, so that
    /// it is to be refused. Where that is not known yet this one is taken, and the next ones stay in their lanes.
    #[must_use = "a second look may see something else"]
    pub(super) fn lacks_reserve(&mut self, bytes: usize) -> bool {
        let reserve = self.log.reserve(self.unappended_bytes + bytes + END_BYTES);
        let is_short = self.reserve.note(reserve, self.now_ms);
        self.tell_of_space(is_short);
        is_short
    }

    /// Before a turn takes requests.
    pub(super) fn look_for_reserve(&mut self) {
        if self.duty != Duty::Orders {
            self.reserve = ReserveWatch::default();
            return;
        }
        let reserve = self.log.reserve(self.unappended_bytes + END_BYTES);
        self.reserve.was_short = false;
        self.reserve.note(reserve, self.now_ms);
    }

    /// Whether there is room for the end of this session on a full disk: what is reserved of the segment in use serves for
    /// that alone, so that the locks of the dead are let go (row R15).
    pub(super) fn has_room_for_end(&self, session: SessionId) -> bool {
        // The record names what is deleted with the session.
        let paths: usize = self.tree.ephemerals_of(session).map(|path| 4 + path.len()).sum();
        self.unappended.is_empty() && self.log.has_reserve(END_BYTES + paths)
    }

    /// Whether the disk has no room for the next segment of the log, so that writes are refused while the segment in
    /// use still takes what is under way (row R15).
    pub(super) fn is_short_of_space(&mut self) -> bool {
        let is_low = self.log.space_is_low();
        self.tell_of_space(is_low);
        is_low
    }

    /// Says so when the log's disk has become full, or is so no more.
    fn tell_of_space(&mut self, is_low: bool) {
        if is_low != (self.counters.log_space_low.get() != 0) {
            self.counters.log_space_low.set(u64::from(is_low));
            let directory = self.options.dirs.logs.display();
            if is_low && self.duty == Duty::Forwards {
                log::warn!(
                    "the disk of {directory} is full: this server follows on for syncLimit, and ends if its leader has \
                     given it up by then. Free space there; zkCleanup.sh and autopurge.purgeInterval remove old snapshots and \
                     logs."
                );
            } else if is_low {
                log::warn!(
                    "the disk of {directory} is full: writes and new sessions are refused until there is room for \
                     the next segment of the log, reads go on. Free space there; zkCleanup.sh and \
                     autopurge.purgeInterval remove old snapshots and logs."
                );
            } else {
                log::warn!("there is room in {directory} again: writes are taken");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        cores::messages::{CloseReason, Delivery, Write},
        pipeline::{
            Duty, Pipeline,
            fixture::{Fixture, asker},
        },
    };
    use bytes::Bytes;
    use std::sync::Arc;
    use zkfast_wire::{OpCode, SessionId};

    /// R15. Danger: the log waits for the next segment and hears that there is no room; then there is some, of which
    /// nothing is reserved yet; and a second look accepts a record that the disk may not take.
    #[test]
    fn what_is_taken_goes_by_one_look_at_the_disk() {
        let check = |ask: fn(&mut Pipeline), is_refused: fn(&Delivery) -> bool| {
            let mut fixture = Fixture::new(1);
            let shared = fixture.use_up_the_log();
            fixture.pipeline.duty = Duty::Orders;
            shared.find_room_after(1);
            ask(&mut fixture.pipeline);
            assert!(!shared.space_is_low(), "there is room by now");
            assert_eq!(fixture.pipeline.counters.refused_for_space.get(), 1);
            assert!(fixture.pipeline.pending.is_empty());
            fixture.pipeline.answer_waiting();
            let deliveries = fixture.take_deliveries();
            assert!(deliveries.len() == 1 && is_refused(&deliveries[0]), "{deliveries:?}");
        };
        let is_failed = |delivery: &Delivery| matches!(delivery, Delivery::Failed { .. });
        check(|pipeline| pipeline.order_write(&write(OpCode::SetData)), is_failed);
        check(|pipeline| pipeline.order_write(&write(OpCode::CloseSession)), is_failed);
        check(
            |pipeline| pipeline.open_session(asker(1).connection, 4000),
            |delivery| matches!(delivery, Delivery::Close { reason: CloseReason::NoSpace, .. }),
        );
    }

    /// R15. Danger: the pipeline stands still while the helper looks for room; or it takes requests for which there may be none; or
    /// it never takes any again, because the helper hangs.
    #[test]
    fn requests_wait_for_the_next_segment_and_the_pipeline_does_not() {
        let mut fixture = Fixture::new(1);
        fixture.use_up_the_log();
        let pipeline = &mut fixture.pipeline;
        pipeline.duty = Duty::Orders;
        for (passes_ms, is_backed_up) in [(0, true), (super::RESERVE_PATIENCE_MS - 1, true), (1, false)] {
            pipeline.now_ms += passes_ms;
            pipeline.look_for_reserve();
            assert_eq!(pipeline.is_backed_up(), is_backed_up, "{passes_ms} ms later");
        }
    }

    fn write(op: OpCode) -> Write {
        Write { asker: asker(1), session: SessionId(1), op, body: Bytes::new(), identities: Arc::new([]) }
    }
}
