//! Writes replies and events into connections' output buffers, and knows which connections must be flushed.

use super::{
    connection::{Connection, Connections},
    lists::Lists,
};
use crate::{config::limits, cores::messages::ConnectionId, status::CoreCounters};
use std::{collections::VecDeque, sync::Arc};
use zkfast_tree::NodeRef;
use zkfast_wire::{Id, ReplyHeader, Stat, reply};

/// The output side of one client core.
#[derive(Debug)]
pub(super) struct ReplyWriter {
    counters: Arc<CoreCounters>,
    /// Empty buffers, for connections that have none.
    spare: Vec<Vec<u8>>,
    lists: Lists,
    /// Connections to flush in this turn.
    answered: Vec<ConnectionId>,
    /// Connections that have events and nothing else. They may wait for a later turn.
    notified: VecDeque<ConnectionId>,
    /// Bytes of connections' buffers that were freed since the last sweep.
    freed_bytes: usize,
}

impl ReplyWriter {
    pub(super) fn new(counters: Arc<CoreCounters>) -> Self {
        Self {
            counters,
            spare: Vec::new(),
            lists: Lists::default(),
            answered: Vec::new(),
            notified: VecDeque::new(),
            freed_bytes: 0,
        }
    }

    /// Writes one reply. `body` gets the connection's identities.
    pub(super) fn write(
        &mut self,
        connection: &mut Connection,
        header: ReplyHeader,
        body: impl FnOnce(&mut Vec<u8>, &[Id<'static>]),
    ) {
        connection.output.lend(&mut self.spare);
        let out = connection.output.tail();
        let before = out.len();
        reply::write(out, header, |out| body(out, &connection.identities));
        let reply_bytes = out.len() - before;
        self.count_packet(connection);
        self.counters.response_bytes.note(reply_bytes as u64);
    }

    /// Writes the reply to a getChildren, or with `stat` to a getChildren2.
    pub(super) fn write_children(
        &mut self,
        connection: &mut Connection,
        header: ReplyHeader,
        node: &NodeRef<'_>,
        stat: Option<Stat>,
    ) {
        let mut lists = std::mem::take(&mut self.lists);
        let mut was_cached = None;
        self.write(connection, header, |out, _| {
            was_cached = lists.put(out, node.path(), node);
            stat.inspect(|stat| stat.encode(out));
        });
        self.lists = lists;
        match was_cached {
            Some(true) => self.counters.list_cache_hits.increment(),
            Some(false) => self.counters.list_cache_misses.increment(),
            None => {}
        }
    }

    /// Writes a packet that is no reply, with its frame.
    pub(super) fn write_packet(&mut self, connection: &mut Connection, packet: impl FnOnce(&mut Vec<u8>)) {
        connection.output.lend(&mut self.spare);
        packet(connection.output.tail());
        self.count_packet(connection);
    }

    /// The same for a watch event.
    pub(super) fn write_event(&mut self, connection: &mut Connection, event: impl FnOnce(&mut Vec<u8>)) {
        self.write_packet(connection, event);
        connection.output.note_event();
    }

    fn count_packet(&self, connection: &mut Connection) {
        connection.stats.sent += 1;
        self.counters.packets_sent.increment();
    }

    /// The core reads another tree now, whose history may differ.
    pub(super) fn forget_lists(&mut self) {
        self.lists = Lists::default();
    }

    /// The connection is flushed when this turn ends.
    pub(super) fn mark_dirty(&mut self, connection: &mut Connection) {
        if connection.output.set_dirty() {
            self.answered.push(connection.id);
        }
    }

    /// As [`Self::mark_dirty`], after an event. The flush may wait for a later turn, so that an event with ten thousand watchers
    /// does not delay all replies.
    pub(super) fn mark_notified(&mut self, connection: &mut Connection) {
        if connection.output.set_dirty() {
            self.notified.push_back(connection.id);
        }
    }

    /// Appends the connections to flush in this turn to `out`. Returns whether some were left for the next turn.
    pub(super) fn take_dirty(&mut self, connections: &mut Connections, out: &mut Vec<ConnectionId>) -> bool {
        let notified = self.notified.len().min(limits::TOLD_PER_TURN);
        for id in self.answered.drain(..).chain(self.notified.drain(..notified)) {
            if let Some(connection) = connections.get(id) {
                connection.output.clear_dirty();
                out.push(id);
            }
        }
        !self.notified.is_empty()
    }

    /// The connection's socket took `count` bytes.
    pub(super) fn sent(&mut self, connection: &mut Connection, count: usize) {
        connection.output.advance(count);
        self.freed_bytes += connection.output.give_back(&mut self.spare);
    }

    /// The connection is closed, and its buffers are about to be freed.
    pub(super) fn closed(&mut self, connection: &Connection) {
        self.freed_bytes += connection.output.capacity() + connection.input.capacity();
    }

    /// Bytes of buffers that were freed since the last call.
    pub(super) fn take_freed_bytes(&mut self) -> usize {
        std::mem::take(&mut self.freed_bytes)
    }
}
