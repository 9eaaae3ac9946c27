//! The watches of one client core, kept in step with the tree's interest masks and with the metric that counts them.

use super::watches::{Interests, Modes, WatchTable};
use crate::{cores::messages::ConnectionId, status::CoreCounters};
use std::sync::Arc;
use zkfast_tree::Reader;
use zkfast_wire::{EventKind, Zxid, watch};

/// Owns the core's [`WatchTable`].
#[derive(Debug)]
pub(super) struct WatchRegistry {
    core: u16,
    counters: Arc<CoreCounters>,
    table: WatchTable,
    /// The slots of the connections that watch for the last event.
    watchers: Vec<u32>,
    /// That event, encoded.
    event: Vec<u8>,
}

impl WatchRegistry {
    pub(super) fn new(core: u16, counters: Arc<CoreCounters>) -> Self {
        Self { core, counters, table: WatchTable::default(), watchers: Vec::new(), event: Vec::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    pub(super) fn add(&mut self, reader: &Reader, id: ConnectionId, path: &str, modes: Modes) {
        self.table.add(id.slot, path, modes, &mut TreeInterests { reader, core: self.core });
        self.publish_count();
    }

    /// Returns whether there was such a watch.
    pub(super) fn remove(&mut self, reader: &Reader, id: ConnectionId, path: &str, modes: Modes) -> bool {
        let had = self.table.remove(id.slot, path, modes, &mut TreeInterests { reader, core: self.core });
        self.publish_count();
        had
    }

    pub(super) fn remove_connection(&mut self, reader: &Reader, id: ConnectionId) {
        self.table.remove_connection(id.slot, &mut TreeInterests { reader, core: self.core });
        self.publish_count();
    }

    pub(super) fn contains(&self, id: ConnectionId, path: &str, modes: Modes) -> bool {
        self.table.contains(id.slot, path, modes)
    }

    /// The paths that the `wch*` commands list for a connection (W25).
    pub(super) fn data_paths(&self, id: ConnectionId) -> impl Iterator<Item = &str> {
        let listed = self.table.of_connection(id.slot).filter(|(_, modes)| modes.any(Modes::DATA_TABLE));
        listed.map(|(path, _)| path)
    }

    /// Triggers the watches for one event. Returns the slots of their connections and the encoded event, if there are any.
    pub(super) fn fire(
        &mut self,
        reader: &Reader,
        path: &str,
        kind: EventKind,
        zxid: Zxid,
    ) -> Option<(&[u32], &[u8])> {
        self.watchers.clear();
        self.table.fire(path, kind, &mut TreeInterests { reader, core: self.core }, &mut self.watchers);
        if self.watchers.is_empty() {
            return None;
        }
        self.publish_count();
        self.event.clear();
        watch::put_notification(&mut self.event, zxid, kind, path);
        Some((&self.watchers, &self.event))
    }

    fn publish_count(&self) {
        self.counters.watches.set(self.table.total() as u64);
    }
}

/// The tree's masks of which core watches what.
struct TreeInterests<'a> {
    reader: &'a Reader,
    core: u16,
}

impl Interests for TreeInterests<'_> {
    fn watch(&mut self, path: &str, recursive: bool) {
        let core = u32::from(self.core);
        if recursive {
            self.reader.set_recursive_interest(path, core);
        } else {
            self.reader.set_interest(path, core);
        }
    }

    fn unwatch(&mut self, path: &str, recursive: bool) {
        let core = u32::from(self.core);
        if recursive {
            self.reader.clear_recursive_interest(path, core);
        } else {
            self.reader.clear_interest(path, core);
        }
    }
}
