//! Finds the largest znode, the longest list of children and the highest sequence counter, for the alerts on their limits.
//!
//! The pipeline walks the tree in small steps, so writes are not slowed. Each step also measures the three
//! record holders again, so a gauge falls as soon as its znode shrinks.

use super::used_up_counters::remedy;
use crate::metrics::PipelineCounters;
use zkfast_tree::{NodeRef, Tree};
use zkfast_wire::Zxid;

/// A step takes about 20 microseconds. With 20 steps a second, a million znodes take 7 minutes.
const ZNODES_PER_STEP: usize = 128;

/// The size of a list is estimated from this many names.
const SAMPLED_NAMES: usize = 16;

/// The least time between two warnings about the same limit.
const WARNING_PAUSE_MS: u64 = 600_000;

/// The units and limits of the results of [`measure`].
const LIMITS: [(&str, &str); 3] = [
    ("bytes of data", "jute.maxbuffer"),
    ("bytes in its list of children", "jute.maxbuffer"),
    ("as its sequence counter", "the end of that counter"),
];

/// The index of the sequence counter in [`LIMITS`].
const COUNTER: usize = 2;

/// The size of a znode's data, the estimated size of its list of children, and its sequence counter.
fn measure(node: NodeRef<'_>) -> [u64; 3] {
    let children = node.num_children().unsigned_abs() as usize;
    let sample: usize = node.children().take(children.min(SAMPLED_NAMES)).map(|name| 4 + name.len()).sum();
    let list_bytes = sample * children / children.clamp(1, SAMPLED_NAMES);
    [node.data_bytes() as u64, list_bytes as u64, node.persisted().cversion.cast_unsigned().into()]
}

/// The state of the walk. Each array has one entry for each of the [`LIMITS`].
#[derive(Debug, Default)]
pub(in crate::pipeline) struct Extremes {
    paths: [String; 3],
    next_warning_ms: [u64; 3],
    /// The path at which the walk continues.
    next: Option<String>,
    /// The tree's zxid when the last walk began. An unchanged tree is not walked again.
    walked: Option<Zxid>,
}

impl Extremes {
    /// Visits the next znodes, and updates the gauges.
    pub(in crate::pipeline) fn step(&mut self, tree: &Tree, counters: &PipelineCounters, now_ms: u64) {
        let Some(root) = tree.node("/") else { return };
        let mut next = match self.next.take() {
            // After a delete, the rest of that znode's siblings wait for the next walk.
            Some(path) => tree.node(&path).or_else(|| {
                path.rmatch_indices('/')
                    .find_map(|(end, _)| tree.node(&path[..end]))?
                    .next_after_subtree(root)
            }),
            None if self.walked.replace(tree.last_applied()) != self.walked => Some(root),
            None => return,
        };
        let mut values =
            [0, 1, 2].map(|kind| tree.node(&self.paths[kind]).map_or(0, |node| measure(node)[kind]));
        for _ in 0..ZNODES_PER_STEP {
            let Some(node) = next else { break };
            for (kind, value) in measure(node).into_iter().enumerate() {
                if value > values[kind] {
                    values[kind] = value;
                    self.paths[kind] = if node.is_root() { "/" } else { node.path() }.to_owned();
                }
            }
            next = node.next_in_walk(root);
        }
        self.next = next.map(|node| node.path().to_owned());
        let frame_bytes = counters.frame_bytes_limit.get();
        for (kind, limit) in [frame_bytes, frame_bytes, i32::MAX as u64].into_iter().enumerate() {
            let (path, value, (unit, name)) = (&self.paths[kind], values[kind], LIMITS[kind]);
            counters.extremes[kind].set(value);
            // Warn above 80 % of the limit.
            if limit > 0 && value * 5 > limit * 4 && now_ms >= self.next_warning_ms[kind] {
                self.next_warning_ms[kind] = now_ms + WARNING_PAUSE_MS;
                let advice = match kind {
                    COUNTER => {
                        format!("A zkfast leader refuses sequential creates at that end. {}", remedy(path))
                    }
                    _ => "Requests for it fail beyond that. Check the application that writes it".to_owned(),
                };
                log::warn!(
                    "A znode is close to a limit: {path} has {value} {unit}, and {name} is {limit}. {advice}"
                );
            }
        }
    }
}
