//! Events of watches: each change is sent to the connections that watch for it and may read the node.

use super::core::Core;
use crate::config::limits;
use bytes::BufMut;
use zkfast_tree::{Change, ChangeKind};
use zkfast_wire::{Acl, EventKind, Perms, Zxid};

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

    /// One event to each connection that watches for it and may read the node (W10). It is encoded once.
    fn fire(&mut self, path: &str, kind: EventKind, zxid: Zxid, acl: Option<&[Acl<'static>]>) {
        let Some((watchers, event)) = self.watches.fire(&self.reader, path, kind, zxid) else { return };
        for slot in watchers {
            let Some(connection) = self.connections.at(*slot) else { continue };
            let may_read = |acl| self.config.access.allows(acl, Perms::READ, &connection.identities);
            if connection.is_ending() || !acl.is_none_or(may_read) {
                continue;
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
                self.replies.write_event(connection, |out| out.put_slice(event));
                self.counters.watch_bytes.add(event.len() as u64);
                let fired = &self.counters.watches_fired;
                match kind {
                    EventKind::NodeCreated => fired.created.increment(),
                    EventKind::NodeDeleted => fired.deleted.increment(),
                    EventKind::NodeDataChanged => fired.changed.increment(),
                    EventKind::NodeChildrenChanged => fired.children.increment(),
                }
            }
            self.replies.mark_notified(connection);
        }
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
