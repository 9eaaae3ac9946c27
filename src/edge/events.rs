//! Events of watches: each change is told to those who watch for it and may read the node.

use super::core::{Core, TreeInterests};
use crate::config::limits;
use bytes::BufMut;
use zkfast_tree::{Change, ChangeKind};
use zkfast_wire::{Acl, EventKind, Perms, Zxid, watch};

impl Core {
    /// The events of one change: those of its own path, then those of the parent's children (W15).
    pub(super) fn fire_change(&mut self, change: &Change, zxid: Zxid) {
        let (own, changes_children) = match change.kind {
            ChangeKind::Created => (EventKind::NodeCreated, true),
            ChangeKind::Deleted => (EventKind::NodeDeleted, true),
            ChangeKind::DataChanged => (EventKind::NodeDataChanged, false),
        };
        self.fire(&change.path, own, zxid, change.acl.as_deref());
        if changes_children && let Some(parent) = parent_of(&change.path) {
            self.fire(parent, EventKind::NodeChildrenChanged, zxid, change.parent_acl.as_deref());
        }
    }

    /// One event to everybody who watches for it and may read the node (W10). It is encoded once.
    fn fire(&mut self, path: &str, kind: EventKind, zxid: Zxid, acl: Option<&[Acl<'static>]>) {
        let mut watchers = std::mem::take(&mut self.watchers);
        let mut interests = TreeInterests { reader: &self.reader, core: self.index };
        self.watches.fire(path, kind, &mut interests, &mut watchers);
        if !watchers.is_empty() {
            let mut event = std::mem::take(&mut self.event);
            event.clear();
            watch::put_notification(&mut event, zxid, kind, path);
            for slot in watchers.drain(..) {
                self.put_event(slot, kind, &event, acl);
            }
            self.event = event;
            self.note_watches();
        }
        self.watchers = watchers;
    }

    fn put_event(&mut self, slot: u32, kind: EventKind, event: &[u8], acl: Option<&[Acl<'static>]>) {
        let Some(connection) = self.connections.at(slot) else { return };
        if connection.is_ending() {
            return;
        }
        let may_read = acl.is_none_or(|acl| self.options.allows(acl, Perms::READ, &connection.identities));
        if !may_read {
            return;
        }
        if connection.output.unsent().len() + event.len() > limits::OUT_BUFFER_BYTES_MAX {
            log::warn!(
                "Closing {}: it has not read {} bytes of answers and events.",
                connection.name(),
                connection.output.unsent().len()
            );
            connection.kill();
            self.counters.connections_dropped.increment();
        } else {
            connection.output.lend(&mut self.spare);
            connection.output.tail().put_slice(event);
            connection.has_event = true;
            connection.figures.sent += 1;
            self.counters.packets_sent.increment();
            self.counters.watch_bytes.add(event.len() as u64);
            let fired = &self.counters.watches_fired;
            match kind {
                EventKind::NodeCreated => fired.created.increment(),
                EventKind::NodeDeleted => fired.deleted.increment(),
                EventKind::NodeDataChanged => fired.changed.increment(),
                EventKind::NodeChildrenChanged => fired.children.increment(),
            }
        }
        let id = connection.id;
        self.mark_notified(id);
    }
}

/// The parent in the sense of watches: that of "/x" is "/"; the root has none.
fn parent_of(path: &str) -> Option<&str> {
    match path.rfind('/')? {
        0 if path.len() == 1 => None,
        0 => Some("/"),
        end => Some(&path[..end]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_root_has_no_parent() {
        assert_eq!(parent_of("/"), None);
        assert_eq!(parent_of("/a"), Some("/"));
        assert_eq!(parent_of("/a/b"), Some("/a"));
    }
}
