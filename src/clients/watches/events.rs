//! Sends watch events to the connections that watch a changed node and may read it.
//!
//! A *run* is a series of consecutive events with the same watchers and the same ACL. It is encoded once, and
//! written to each watcher in one step.

use super::{audience::Recipients, registry::WatchRegistry};
use crate::clients::{connection::Connections, context::CoreContext, replies::ReplyWriter};
use zkfast_tree::{Change, ChangeKind, Reader};
use zkfast_wire::{Acl, EventKind, Perms, Zxid};

/// The ACL that decides which clients may get an event. `None` for all clients.
type EventAcl<'a> = Option<&'a [Acl<'static>]>;

/// The properties shared by the events of the current run.
struct RunScope<'a> {
    zxid: Zxid,
    acl: EventAcl<'a>,
    /// If set, the run's watchers are exactly those that watch the children of this path recursively.
    parent: Option<&'a str>,
}

/// The parts of a client core that turn changes into events.
pub(crate) struct EventFanout<'a> {
    pub(crate) context: &'a CoreContext,
    pub(crate) reader: &'a Reader,
    pub(crate) connections: &'a mut Connections,
    pub(crate) watches: &'a mut WatchRegistry,
    pub(crate) replies: &'a mut ReplyWriter,
    pub(crate) recipients: Recipients,
}

impl EventFanout<'_> {
    /// Fires the events of one transaction. For each change, the node's own event precedes its parent's (W15). Returns the number
    /// of changes that fit into this turn.
    pub(crate) fn fire_changes(&mut self, changes: &[Change], zxid: Zxid) -> usize {
        let mut scope = RunScope { zxid, acl: None, parent: None };
        let mut count = 0;
        while self.watches.work_left() > 0
            && let Some(change) = changes.get(count)
        {
            count += 1;
            let (own, parent) = events_of(change);
            self.fire(&change.path, own, change.acl.as_deref(), &mut scope);
            if let Some(parent) = parent {
                self.fire(parent, EventKind::NodeChildrenChanged, change.parent_acl.as_deref(), &mut scope);
            }
        }
        self.deliver_run(scope.acl);
        count
    }

    /// As [`Self::fire_changes`], but only notes the watched paths, without visiting their watchers.
    pub(crate) fn note_changes(&mut self, changes: &[Change]) -> usize {
        let mut last_parent = None;
        let mut count = 0;
        while self.watches.work_left() > 0
            && let Some(change) = changes.get(count)
        {
            count += 1;
            let (own, parent) = events_of(change);
            self.watches.note_triggered(&change.path, own);
            if parent != last_parent
                && let Some(parent) = parent
            {
                self.watches.note_triggered(parent, EventKind::NodeChildrenChanged);
            }
            last_parent = parent;
        }
        count
    }

    /// Adds one event to the present run, or to a new one. It is encoded once.
    fn fire<'a>(&mut self, path: &'a str, kind: EventKind, acl: EventAcl<'a>, scope: &mut RunScope<'a>) {
        // Equal ACLs usually share one allocation. If they do not, the runs are only shorter.
        let may_join = self.watches.has_open_run() && acl.map(<[_]>::as_ptr) == scope.acl.map(<[_]>::as_ptr);
        // Siblings without watches of their own have the same watchers, which need not be found again for each of a million.
        let is_plain_child = may_join
            && kind != EventKind::NodeChildrenChanged
            && self.watches.table().find_path(path).is_none();
        let parent = is_plain_child.then(|| parent_of(path)).flatten();
        // Unless the event is a sibling of the run's last one, its watchers must be found.
        if parent.is_none() || parent != scope.parent {
            if !self.watches.fire(self.reader, path, kind, self.recipients) {
                return;
            }
            if !may_join || !self.watches.has_watchers_of_run() {
                self.deliver_run(scope.acl);
                self.watches.begin_run();
            }
            (scope.acl, scope.parent) = (acl, parent);
        }
        self.watches.add_to_run(path, kind, scope.zxid);
    }

    /// Writes the run to each of its watchers that may read the nodes (W10).
    fn deliver_run(&mut self, acl: EventAcl<'_>) {
        self.watches.end_run(|run| {
            let events = (&run.encoded[..], run.counts.iter().sum());
            let (mut shared, mut receivers) = (None, 0);
            for slot in &run.watchers {
                let Some(connection) = self.connections.at(*slot) else { continue };
                let may_read =
                    |acl| self.context.config.access.allows(acl, Perms::READ, &connection.identities);
                if !connection.is_ending() && acl.is_none_or(may_read) {
                    self.replies.write_events(connection, events, &run.watchers, &mut shared);
                    // The backlog schedules its own flushes.
                    if matches!(self.recipients, Recipients::Current) {
                        self.replies.mark_dirty_lazily(connection);
                    }
                    receivers += 1;
                }
            }
            self.context.counters.watch_bytes.add(receivers * run.encoded.len() as u64);
            let fired = &self.context.counters.watches_fired;
            for (counter, count) in
                [&fired.created, &fired.deleted, &fired.changed, &fired.children].into_iter().zip(run.counts)
            {
                counter.add(receivers * count);
            }
        });
    }
}

/// The event on the changed node, and the parent whose children have changed.
#[inline]
fn events_of(change: &Change) -> (EventKind, Option<&str>) {
    match change.kind {
        ChangeKind::Created => (EventKind::NodeCreated, parent_of(&change.path)),
        ChangeKind::Deleted => (EventKind::NodeDeleted, parent_of(&change.path)),
        ChangeKind::DataChanged => (EventKind::NodeDataChanged, None),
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
