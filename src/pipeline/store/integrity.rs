//! Responds to wrong data, and reports it to the operator.
//!
//! | fault | found by | response |
//! |---|---|---|
//! | damaged memory | a snapshot writer, which recomputes the digest | rebuild the tree from this server's files |
//! | a different history | the digest in each transaction | `zab` decides which member fetches a snapshot |

use super::state::StateMachine;
use crate::pipeline::context::TurnContext;
use std::time::Instant;
use zkfast_tree::TreeConfig;
use zkfast_zab::{Node, Repair, Role};

/// Time between two checks while nothing changes.
const CHECK_INTERVAL_MS: u64 = 50;

/// The tree is rebuilt at most once in this time, because each rebuild disconnects this server's clients.
const REBUILD_INTERVAL_MS: u64 = 60_000;

/// The stages of the response to damaged memory.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum TreeDamage {
    #[default]
    Intact,
    /// The damage is logged. `autoRepair` is off, or the rebuild waits for its rate limit.
    Damaged,
    /// A leader hands over, and the log catches up with the tree.
    Draining,
    /// The discarded snapshot is taken again when the server has a role.
    Rebuilt,
}

#[derive(Default)]
pub(in crate::pipeline) struct Integrity {
    auto_repair: bool,
    pub(in crate::pipeline) tree_config: TreeConfig,
    damage: TreeDamage,
    next_check_ms: u64,
    next_rebuild_ms: u64,
    /// The results of the last check: whether the digests differ, the ordered repair, and the count of
    /// repairs.
    differs: bool,
    pending: Option<Repair>,
    repairs: u64,
}

/// A step of the response to damaged memory.
pub(in crate::pipeline) enum MemoryAction {
    /// Stop ordering writes.
    Drain,
    /// Load the tree from the files, then call [`Integrity::note_rebuild`].
    Rebuild,
    /// Retake the discarded snapshot.
    Snapshot,
}

impl Integrity {
    pub(in crate::pipeline) fn new(auto_repair: bool, tree_config: TreeConfig) -> Self {
        Self { auto_repair, tree_config, ..Self::default() }
    }

    /// Whether the interval has passed, or the result of the digest comparison has changed.
    #[inline]
    pub(in crate::pipeline) const fn is_due(&self, now_ms: u64, differs: bool) -> bool {
        now_ms >= self.next_check_ms || differs != self.differs
    }

    /// Schedules the next check. During a repair there is one in every turn.
    pub(in crate::pipeline) fn finish_check(&mut self, now_ms: u64, differs: bool) {
        self.differs = differs;
        // While digests differ, a repair can be ordered and completed within one interval.
        let is_busy = self.damage == TreeDamage::Draining || self.pending.is_some() || self.differs;
        self.next_check_ms = if is_busy { now_ms } else { now_ms + CHECK_INTERVAL_MS };
    }

    pub(in crate::pipeline) const fn note_rebuild(&mut self, is_rebuilt: bool, now_ms: u64) {
        self.next_rebuild_ms = now_ms + REBUILD_INTERVAL_MS;
        self.damage = if is_rebuilt { TreeDamage::Rebuilt } else { TreeDamage::Damaged };
    }

    /// Logs an error, and shows `event` on the console.
    fn report(context: &TurnContext, event: &str, consequence: &str) {
        log::error!("{event}. {consequence}");
        context.registry.events().push(Instant::now(), event.to_owned(), true);
    }

    /// Advances the response to damaged memory, and returns the step that the pipeline must take.
    pub(in crate::pipeline) fn next_action(
        &mut self,
        context: &TurnContext,
        state: &StateMachine,
        is_drained: bool,
        has_role: bool,
    ) -> Option<MemoryAction> {
        let action;
        (self.damage, action) = match (self.damage, state.tree().is_damaged()) {
            (TreeDamage::Intact | TreeDamage::Rebuilt, true) => {
                let consequence = match self.auto_repair {
                    true => {
                        "The snapshot that found it is discarded, and the tree will be rebuilt from the files. Test this machine's memory"
                    }
                    false => {
                        "No snapshot can be written, and autoRepair is off. Restart this server: its files are not affected"
                    }
                };
                Self::report(context, "This server's tree is damaged in memory", consequence);
                (TreeDamage::Damaged, None)
            }
            (TreeDamage::Damaged, true) if self.auto_repair && context.now_ms >= self.next_rebuild_ms => {
                (TreeDamage::Draining, Some(MemoryAction::Drain))
            }
            (TreeDamage::Draining, true) if is_drained => (TreeDamage::Draining, Some(MemoryAction::Rebuild)),
            (TreeDamage::Rebuilt, false) if has_role => (TreeDamage::Intact, Some(MemoryAction::Snapshot)),
            // The leader's snapshot has replaced the tree.
            (TreeDamage::Damaged | TreeDamage::Draining, false) => (TreeDamage::Intact, None),
            (unchanged, _) => (unchanged, None),
        };
        action
    }

    /// Updates the metrics, and reports a finished repair.
    pub(in crate::pipeline) fn publish(&mut self, context: &TurnContext, state: &StateMachine, node: &Node) {
        let (tree, counters) = (state.tree(), &context.counters);
        // No other server can clear a mismatch that a standalone server has found in its files.
        let differs = self.differs || node.role() == Role::Alone && tree.digest_mismatches().0 > 0;
        counters.data_differs.set((differs || tree.is_damaged() || node.data().awaits_repair()).into());
        if std::mem::replace(&mut self.repairs, counters.data_repairs.get()) != self.repairs {
            let event = "This server's data is repaired";
            log::info!("{event}: {} znodes at {}", tree.node_count(), tree.last_applied());
            context.registry.events().push(Instant::now(), event.to_owned(), false);
        }
    }

    /// Reports a repair that `zab` has newly requested.
    pub(in crate::pipeline) fn note_pending(&mut self, context: &TurnContext, pending: Option<Repair>) {
        let event = match (std::mem::replace(&mut self.pending, pending), pending) {
            (None, Some(Repair::Outvoted)) => "This server's data differs from the majority's",
            (None, Some(Repair::Suspected { .. })) => "This server's data differs from the leader's",
            (Some(_), _) | (None, None) => return,
        };
        Self::report(context, event, "It serves no clients until it has fetched a snapshot from the leader");
    }
}
