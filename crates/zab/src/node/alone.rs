//! The role of a standalone server. Its quorum is its own disk, so a transaction commits when it is durable.

use crate::{
    Effect,
    tail::{Run, Tail},
};
use bytes::Bytes;
use zkfast_wire::Zxid;

/// State of a standalone server.
#[derive(Clone, Debug)]
pub(crate) struct Alone {
    pub(super) tail: Tail,
    pub(super) committed: Zxid,
}

impl Alone {
    /// A server whose recovered history ends at `last`. All of it counts as committed: the server's own disk
    /// is the quorum.
    pub(crate) const fn new(last: Zxid) -> Self {
        Self { tail: Tail::recovered(last), committed: last }
    }

    pub(crate) fn submit(&mut self, zxid: Zxid, record: Bytes, effects: &mut Vec<Effect>) {
        self.append(Run::single(zxid));
        effects.push(Effect::Append { zxid, record });
    }

    pub(crate) fn append(&mut self, run: Run) {
        let last = self.tail.appended();
        assert!(last.next() == Some(run.first), "{} submitted where {last} was the last", run.first);
        self.tail.append_run(run);
    }

    pub(crate) fn durable(&mut self, zxid: Zxid, effects: &mut Vec<Effect>) {
        assert!(zxid <= self.tail.appended(), "{zxid} durable but only {} appended", self.tail.appended());
        if self.tail.flushed(zxid) {
            self.committed = zxid;
            effects.push(Effect::Commit { through: zxid });
        }
    }

    pub(crate) fn check(&self) {
        assert!(self.committed <= self.tail.durable());
        assert!(self.tail.durable() <= self.tail.appended());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Event, Node};
    use zkfast_wire::Epoch;

    fn zxid(counter: u32) -> Zxid {
        Zxid::new(Epoch(0), counter)
    }

    fn submit(node: &mut Node, effects: &mut Vec<Effect>) -> Zxid {
        let zxid = node.next_zxid().expect("a free zxid");
        node.step(0, Event::Submit { zxid, record: Bytes::from_static(b"record") }, effects);
        zxid
    }

    /// Danger: an answer leaves before its transaction is on disk.
    #[test]
    fn alone_commits_only_what_is_durable() {
        let mut node = Node::alone(zxid(41));
        let mut effects = Vec::new();
        for counter in 42..=44 {
            assert_eq!(submit(&mut node, &mut effects), zxid(counter));
        }
        assert_eq!(effects.len(), 3);
        assert!(effects.iter().all(|effect| matches!(effect, Effect::Append { .. })));
        assert_eq!(node.committed(), zxid(41));

        effects.clear();
        node.step(0, Event::Durable { epoch: Epoch(0), zxid: zxid(43) }, &mut effects);
        assert_eq!(effects, [Effect::Commit { through: zxid(43) }]);
        assert_eq!(node.committed(), zxid(43));

        // Late or repeated completions have no effect.
        effects.clear();
        node.step(0, Event::Durable { epoch: Epoch(0), zxid: zxid(42) }, &mut effects);
        assert_eq!(effects, []);
    }

    /// Danger: the counter wraps into the epoch and order is lost (ZOOKEEPER-1277).
    #[test]
    fn alone_stops_at_the_end_of_its_epoch() {
        let mut node = Node::alone(zxid(u32::MAX - 1));
        let mut effects = Vec::new();
        assert_eq!(submit(&mut node, &mut effects), zxid(u32::MAX));
        assert_eq!(node.next_zxid(), None);
    }

    #[test]
    #[should_panic(expected = "submitted where")]
    fn a_gap_in_the_order_stops_the_server() {
        let mut node = Node::alone(zxid(1));
        node.step(0, Event::Submit { zxid: zxid(3), record: Bytes::new() }, &mut Vec::new());
    }

    #[test]
    #[should_panic(expected = "durable but only")]
    fn a_log_that_confirms_the_future_stops_the_server() {
        let mut node = Node::alone(zxid(1));
        node.step(0, Event::Durable { epoch: Epoch(0), zxid: zxid(2) }, &mut Vec::new());
    }
}
