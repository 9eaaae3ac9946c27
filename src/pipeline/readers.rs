//! What becomes of a helper that stands still while it reads the tree: one that writes a snapshot or an image, or looks for HTTP.
//!
//! One that waits for a disk or a socket rests, and costs nothing. One that gets no CPU in the middle of a chunk may hold any
//! version, so none is freed. That goes well for [`KEPT_BYTES`], as with a client core. Then the pipeline waits for it, which also
//! leaves it a CPU.

use super::{LogDisk, Pipeline, ports::KEPT_BYTES};

/// Between two looks at the helpers, in bytes of memory that the transactions in between take.
const LOOK_BYTES: u64 = 8 << 20;

/// What the last look has seen. Bytes are [`Pipeline::applied_bytes`].
#[derive(Debug, Default)]
pub(super) struct HelperWatch {
    looked_at_bytes: u64,
    /// Where the slowest one stands, and since when.
    stands: Option<(u64, u64)>,
    pub(super) is_awaited: bool,
}

impl<F: LogDisk> Pipeline<F> {
    /// Once a turn.
    pub(super) fn look_at_helpers(&mut self) {
        let (watch, bytes) = (&mut self.helpers, self.applied_bytes);
        if !watch.is_awaited && bytes - watch.looked_at_bytes < LOOK_BYTES {
            return;
        }
        watch.looked_at_bytes = bytes;
        let before = watch.stands;
        let stands = |epoch| before.filter(|(before, _)| *before == epoch).unwrap_or((epoch, bytes));
        watch.stands = self.tree.helpers_epoch().map(stands);
        let is_awaited = watch.stands.is_some_and(|(_, since_bytes)| bytes - since_bytes >= KEPT_BYTES);
        match (std::mem::replace(&mut watch.is_awaited, is_awaited), is_awaited) {
            (false, true) => log::error!(
                "a thread that reads the tree for a snapshot, a learner or HTTP does not run, and {} MiB are kept for it: this \
                 server waits for it, and says nothing to anybody. Does it get a CPU (priorities, CPU sets, a debugger)?",
                KEPT_BYTES >> 20
            ),
            (true, false) => log::warn!("the thread that reads the tree runs again"),
            (false, false) | (true, true) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::fixture::Fixture;

    /// Danger: all that is written stays in memory for a thread that gets no CPU; or the server waits for one that waits for its disk.
    #[test]
    fn only_who_stands_still_while_reading_is_waited_for() {
        let mut fixture = Fixture::new(1);
        let pipeline = &mut fixture.pipeline;
        let check = |pipeline: &mut Pipeline, bytes, expected| {
            pipeline.applied_bytes += bytes;
            pipeline.look_at_helpers();
            assert_eq!(pipeline.is_backed_up(), expected, "at {} bytes", pipeline.applied_bytes);
        };
        let mut image = pipeline.tree.image();
        image.next_chunk(&mut Vec::new());
        check(pipeline, LOOK_BYTES, false);
        check(pipeline, 2 * KEPT_BYTES, false);
        let mut reader = pipeline.tree.reader();
        check(pipeline, LOOK_BYTES, false);
        check(pipeline, KEPT_BYTES - LOOK_BYTES, false);
        check(pipeline, LOOK_BYTES, true);
        check(pipeline, 0, true);
        reader.rest();
        check(pipeline, 0, false);
    }
}
