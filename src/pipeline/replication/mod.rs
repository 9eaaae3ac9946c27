//! The Zab state machine with its queues: events in, effects out. The effect loop (`effects`) carries the effects out.

pub(super) mod admission;
pub(super) mod handover;
pub(super) mod reconfig;

use super::context::TurnContext;
use crate::runtime::stage_times::Milestone;
use std::collections::VecDeque;
use zkfast_wire::{
    Epoch, Zxid,
    quorum::{Batch, Proposals},
};
use zkfast_zab::{Effect, Event, Hint, LinkId, Node};

/// The time for `zab`. A standalone server has no timeouts there, so it saves reading the clock.
fn now_ms(context: &TurnContext) -> u64 {
    if context.is_member { context.clock.now_ms() } else { context.now_ms }
}

/// Owns the order of transactions.
pub(super) struct Replication {
    node: Node,
    /// The effects that are not carried out yet, oldest first.
    effects: Vec<Effect>,
    /// Events that effects have caused. They are delivered before any other event.
    queued: VecDeque<Event>,
    /// A commit that is deferred until the current events are delivered, or an effect needs the tree.
    deferred_commit: Option<Zxid>,
    /// The last transaction whose ordering was noted for the log of slow requests.
    traced: Zxid,
}

impl Replication {
    /// `effects` are the node's initial effects.
    pub(super) fn new(node: Node, effects: Vec<Effect>) -> Self {
        let traced = node.appended();
        Self { node, effects, queued: VecDeque::new(), deferred_commit: None, traced }
    }

    pub(super) const fn node(&self) -> &Node {
        &self.node
    }

    /// Delivers an event now. Its effects wait for the effect loop.
    pub(super) fn deliver(&mut self, context: &TurnContext, event: Event) {
        self.node.step(now_ms(context), event, &mut self.effects);
    }

    /// On a leader: proposes a batch of prepared writes, and calls `send` for each follower's link.
    pub(super) fn propose(&mut self, context: &TurnContext, batch: &Proposals, send: impl FnMut(LinkId)) {
        assert!(self.effects.is_empty(), "a batch must not overtake an effect");
        self.node.propose(now_ms(context), batch, send);
    }

    /// The fast path for a received batch. If this returns false, the caller must deliver it as an event.
    pub(super) fn accept(&mut self, context: &TurnContext, link: LinkId, batch: &Batch) -> bool {
        self.effects.is_empty() && self.node.accept(now_ms(context), link, batch)
    }

    /// Delivers a tick that the pipeline has slept through.
    pub(super) fn tick_at(&mut self, tick_ms: u64) {
        self.node.step(tick_ms, Event::Tick, &mut self.effects);
    }

    /// Delivers a hint now. It has no effects.
    pub(super) fn hint(&mut self, context: &TurnContext, hint: Hint) {
        self.deliver(context, Event::Hint(hint));
    }

    /// Queues an event for delivery after the current effects.
    pub(super) fn queue(&mut self, event: Event) {
        self.queued.push_back(event);
    }

    pub(super) fn queue_first(&mut self, event: Event) {
        self.queued.push_front(event);
    }

    pub(super) fn next_queued(&mut self) -> Option<Event> {
        self.queued.pop_front()
    }

    pub(super) fn has_effects(&self) -> bool {
        !self.effects.is_empty()
    }

    /// Whether an effect, an event or a commit waits for the effect loop.
    pub(super) fn has_work(&self) -> bool {
        self.has_effects() || !self.queued.is_empty() || self.deferred_commit.is_some()
    }

    pub(super) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Takes back the emptied list of [`take_effects`](Self::take_effects), to reuse its allocation.
    pub(super) fn reuse(&mut self, emptied: Vec<Effect>) {
        if self.effects.is_empty() {
            self.effects = emptied;
        }
    }

    /// Begins the next epoch on a standalone server that has used up its zxids and has nothing in flight.
    /// Apache's server does the same (ZOOKEEPER-1277).
    pub(super) fn begin_next_epoch(&mut self) {
        let epoch = self.node.committed().epoch();
        self.node = Node::alone(Zxid::new(Epoch(epoch.0 + 1), 0));
    }

    /// Records stage timestamps for the transactions that this turn ordered or received.
    pub(super) fn trace_ordered(&mut self, context: &TurnContext, is_leader: bool) {
        let Some(stage_times) = &context.options.stage_times else { return };
        let through = self.node.appended();
        if std::mem::replace(&mut self.traced, through) == through {
            return;
        }
        if is_leader {
            stage_times.note(Milestone::Taken, through, context.now_ms);
            stage_times.note(Milestone::Ordered, through, context.clock.now_ms());
        } else {
            stage_times.note(Milestone::Proposed, through, context.now_ms);
        }
    }

    pub(super) const fn defer_commit(&mut self, through: Zxid) {
        self.deferred_commit = Some(through);
    }

    pub(super) const fn take_commit(&mut self) -> Option<Zxid> {
        self.deferred_commit.take()
    }

    pub(super) fn check(&self) {
        self.node.check();
        assert!(self.effects.is_empty(), "every effect is carried out in its turn");
    }
}
