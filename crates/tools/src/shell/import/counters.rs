//! Decides the sequence counter of each imported parent: the *saved* one in the file, and at least the one
//! that follows the numbers in its children's names.

use super::reader::ExportedNode;
use crate::shell::{
    error::CommandResult,
    sequence::{self, COUNTER_MAX},
    state::Shell,
    writer::extensions::LeaderExtensions,
};
use std::collections::BTreeMap;

/// At this counter, sequential creates fail. Only `-counter-max` imports it.
const COUNTER_USED_UP: u32 = i32::MAX.cast_unsigned();

/// A node whose children may still follow.
struct OpenParent {
    node_index: u64,
    path: String,
    saved: Option<u32>,
    children: u32,
    /// The highest counters that follow a child's name: within the limit, and above it.
    after_names: u32,
    after_names_above_limit: u32,
}

#[derive(Default)]
pub(super) struct ImportCounters {
    /// `-counter-max`, if it was given. 0 discards the saved counters.
    counter_max: Option<u32>,
    /// The latest node and its ancestors, from the root.
    lineage: Vec<OpenParent>,
    /// The counters to raise, by the index of the node.
    pub(super) raised: BTreeMap<u64, u32>,
    /// One of those nodes.
    pub(super) example: Option<String>,
    /// The parents whose counter stays too low, each with the counter that it needs.
    pub(super) too_low: Vec<(String, u32)>,
}

impl ImportCounters {
    pub(super) fn new(counter_max: Option<u32>) -> Self {
        Self { counter_max, ..Self::default() }
    }

    /// The limit for a counter that is raised in steps, or that is only guessed from a name.
    pub(super) fn limit(&self) -> u32 {
        self.counter_max.unwrap_or(COUNTER_MAX)
    }

    /// Adds the next node of the file, after [`Self::close_from`] its depth.
    pub(super) fn add(&mut self, node_index: u64, ExportedNode { path, counter, .. }: ExportedNode) {
        let limit = self.limit();
        if let Some(parent) = self.lineage.last_mut() {
            parent.children = parent.children.saturating_add(1);
            if let Some(counter) = sequence::counter_after_name(&path) {
                let highest = if counter <= limit {
                    &mut parent.after_names
                } else {
                    &mut parent.after_names_above_limit
                };
                *highest = counter.max(*highest);
            }
        }
        self.lineage.push(OpenParent {
            node_index,
            path,
            saved: counter.filter(|_| self.counter_max != Some(0)),
            children: 0,
            after_names: 0,
            after_names_above_limit: 0,
        });
    }

    /// Decides the counters of the nodes at `depth` and below, whose children have all been added.
    pub(super) fn close_from(
        &mut self,
        depth: usize,
        shell: &Shell,
        extensions: &LeaderExtensions,
    ) -> CommandResult {
        while self.lineage.len() > depth
            && let Some(parent) = self.lineage.pop()
        {
            // With a saved counter, a higher number in a name, such as a Unix time, is no sequence number.
            let wanted = match parent.saved {
                Some(saved) if saved > parent.children => saved,
                Some(_) => 0,
                None => parent.after_names_above_limit,
            };
            let has_no_limit = parent.saved.is_some() && self.counter_max.is_none();
            let is_allowed = wanted <= self.limit()
                || has_no_limit && wanted < COUNTER_USED_UP && extensions.are_present(shell)?;
            let counter = if is_allowed { wanted.max(parent.after_names) } else { parent.after_names };
            if counter > 0 {
                self.raised.insert(parent.node_index, counter);
                self.example.get_or_insert_with(|| parent.path.clone());
            }
            if !is_allowed {
                self.too_low.push((parent.path, wanted));
            }
        }
        Ok(())
    }
}
