//! Orders a session's revalidation after its earlier writes on the way through an Apache server (S12).
//!
//! Apache queues a learner's requests, but handles its revalidations at once (`LearnerHandler.run`). It checks
//! a session's owner only when a request leaves that queue. So:
//!
//! 1. A client sends writes to this server, which is frozen. The client moves to another server, completes a
//!    newer write there, and returns.
//! 2. This server forwards the old writes, and then the revalidation.
//! 3. The revalidation overtakes them, and makes this server the owner. The old writes overwrite the newer
//!    one.
//!
//! A sync takes the same queue as the writes. So a revalidation is held until a sync that follows the session's
//! last write is complete. Waiting for a transaction with that write's xid would not do, because the client may
//! have reused the xid on another server. A sync is slow, since it waits for the disks. So one is sent ahead of
//! need after the writes of each tick, and a session that has not written since then is revalidated at once.

use std::collections::BTreeMap;
use zkfast_wire::SessionId;
use zkfast_zab::Event;

/// The size of the table of writers. Sessions that share an entry can only cause a needless wait, and the ids
/// of one server's sessions are consecutive.
const ENTRIES: usize = 8192;

/// The revalidations that wait for a sync. A learner's syncs are numbered from 1. Nothing is held if the
/// leader or observer master is zkfast.
#[derive(Debug, Default)]
pub(super) struct HeldRevalidations {
    /// Indexed by [`entry_of`]: the first sync after the session's last write, or 0.
    awaited_syncs: Vec<u64>,
    /// The largest value in `awaited_syncs`.
    last_awaited: u64,
    /// By the sync that releases them, oldest first.
    held: BTreeMap<u64, Vec<Event>>,
}

fn entry_of(session: SessionId) -> usize {
    session.0.cast_unsigned() as usize % ENTRIES
}

impl HeldRevalidations {
    /// Records that a write of the session goes to the leader after `syncs_sent` syncs.
    pub(super) fn note_write(&mut self, session: SessionId, syncs_sent: u64) {
        self.awaited_syncs.resize(ENTRIES, 0);
        self.last_awaited = syncs_sent + 1;
        self.awaited_syncs[entry_of(session)] = self.last_awaited;
    }

    /// Whether a write was sent after the last sync.
    pub(super) const fn has_write_after(&self, syncs_sent: u64) -> bool {
        self.last_awaited > syncs_sent
    }

    /// The sync that must be complete before the session is revalidated, or 0.
    pub(super) fn awaited_sync(&self, session: SessionId) -> u64 {
        self.awaited_syncs.get(entry_of(session)).copied().unwrap_or(0)
    }

    pub(super) fn hold(&mut self, sync: u64, revalidation: Event) {
        self.held.entry(sync).or_default().push(revalidation);
    }

    pub(super) fn release(&mut self, sync: u64) -> Vec<Event> {
        self.held.remove(&sync).unwrap_or_default()
    }
}
