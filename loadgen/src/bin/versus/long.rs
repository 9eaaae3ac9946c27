//! The rows that take minutes. `long-*` compare three servers at production size, and `growth-*` show the
//! cost of a write as zkfast's tree grows. A *side* is one of the two compared products.

use crate::{
    metered::{MeteredGroup, WriteCost},
    records,
    rows::{Compared, Goal, Lengths, NO_GOAL, Row, RowKind, RowLoad, settings_of},
    servers::Product,
    table::{self, Spread, verdict},
};
use loadgen::units::{show_count, three_digits};
use std::time::Duration;
use tempfile::TempDir;

/// The tree size in the arguments of a load that `--znodes` replaces.
const MILLION: &str = "--znodes 1M";
const SETS: RowLoad = RowLoad::Closed("set", 64, 16);

/// Loads that share a tree, which is filled once.
struct SharedTree {
    /// Appended to the arguments of each load.
    arguments: &'static str,
    /// The id without its suffix, the load, and the goal for the rate in plain text.
    loads: &'static [(&'static str, RowLoad, f64)],
}

const TREES: [SharedTree; 3] = [
    SharedTree {
        arguments: "",
        loads: &[
            ("long-small-set", SETS, 4.5),
            ("long-small-multi", RowLoad::Scenario("large-requests", "multi"), 2.8),
        ],
    },
    SharedTree {
        arguments: " --znodes 1M --value 400",
        loads: &[
            (SNAPSHOT_ROW, SETS, 4.0),
            ("long-large-mix", RowLoad::Closed("get=70,set=30", 1000, 1), 2.2),
        ],
    },
    SharedTree { arguments: "", loads: &[("long-production", RowLoad::Scenario("production", "mix"), 0.0)] },
];

/// The row in which snapshots must not take more bytes than the log.
const SNAPSHOT_ROW: &str = "long-large-set";

/// The rows of zkfast alone, with their tree sizes in tenths of `--znodes`.
pub const GROWTH: [(&str, u64); 3] = [("growth-100k", 1), ("growth-1m", 10), ("growth-10m", 100)];
/// The goal for the highest cost of a write among them, divided by the lowest.
const GROWTH_MAX: f64 = 3.5;

impl SharedTree {
    /// The rows of this tree, with their full ids. Plain text comes first, because servers do not switch back
    /// from TLS.
    fn rows(&self) -> impl Iterator<Item = (String, Row)> {
        [("plain", false), ("tls", true)].into_iter().flat_map(|(suffix, tls)| {
            self.loads.iter().map(move |&(id, load, rate)| {
                let goal = Goal { rate: if tls { 0.0 } else { rate }, ..NO_GOAL };
                (format!("{id}-{suffix}"), Row { id, servers: 3, tls, load, goal, kind: RowKind::Disk })
            })
        })
    }

    fn arguments(&self, row: &Row, znodes: u64) -> anyhow::Result<String> {
        Ok((row.load.arguments()? + self.arguments).replace(MILLION, &format!("--znodes {znodes}")))
    }
}

/// The ids of all rows of this module.
pub fn ids() -> impl Iterator<Item = String> {
    TREES.iter().flat_map(SharedTree::rows).map(|(id, _)| id).chain(GROWTH.map(|(id, _)| id.to_owned()))
}

/// The command line's choices for long measurements.
pub struct LongRun<'a> {
    pub products: &'a [Product; 2],
    /// Their names in the tables.
    pub names: [&'a str; 2],
    pub lengths: Lengths,
    /// The size of a large tree.
    pub znodes: u64,
    /// The longest total time for which a side is measured while it has not written a snapshot per server.
    pub until_snapshots: Duration,
    /// Whether a row is selected.
    pub wanted: &'a dyn Fn(&str) -> bool,
    /// Creates a directory for one side.
    pub scratch: &'a dyn Fn() -> anyhow::Result<TempDir>,
}

impl LongRun<'_> {
    /// Starts three servers for each side, with the tree of loadgen's `arguments`.
    pub fn start(&self, arguments: &str) -> anyhow::Result<[MeteredGroup; 2]> {
        let start = |at: usize| MeteredGroup::start(&self.products[at], (self.scratch)()?, 3, arguments);
        Ok([start(0)?, start(1)?])
    }

    /// Measures and prints the `long-` rows; `false` if a row fails or misses a goal.
    pub fn compare(&self) -> bool {
        let mut meets_goals = true;
        for tree in &TREES {
            let mut kept = None;
            for (id, row) in tree.rows().filter(|(id, _)| (self.wanted)(id)) {
                records::begin(&id);
                meets_goals &= self.compare_row(tree, row, &mut kept).unwrap_or_else(|error| {
                    records::report(&error);
                    false
                });
            }
        }
        meets_goals
    }

    /// Measures and prints one row. If that succeeds, its servers stay in `kept` for the next row.
    fn compare_row(
        &self,
        tree: &SharedTree,
        row: Row,
        kept: &mut Option<[MeteredGroup; 2]>,
    ) -> anyhow::Result<bool> {
        let arguments = tree.arguments(&row, self.znodes)?;
        let mut sides = kept.take().map_or_else(|| self.start(&arguments), Ok)?;
        if row.tls {
            sides.iter_mut().try_for_each(MeteredGroup::secure)?;
        }
        let warmups = [sides[0].warm(&arguments, self.lengths)?, sides[1].warm(&arguments, self.lengths)?];
        let (mut samples, mut costs) = ([Vec::new(), Vec::new()], [WriteCost::default(); 2]);
        for pair in 1..=self.lengths.pairs {
            for at in 0..2 {
                let sample = sides[at].measure(&arguments, pair, self.lengths.measure, &mut costs[at])?;
                samples[at].push(sample);
            }
        }
        // These measurements form no pairs, so they count only in the totals.
        for (side, cost) in sides.iter().zip(&mut costs) {
            let mut seed = self.lengths.pairs;
            while cost.awaits_snapshots(self.until_snapshots) {
                seed += 1;
                side.measure(&arguments, seed, self.lengths.measure, cost)?;
            }
        }
        let compared = Compared { samples, warmups };
        table::record(self.names, &compared);
        records::write(&records::Record::Overall { overall: costs.map(WriteCost::summary) });
        *kept = Some(sides);
        let znodes = show_count(settings_of(&arguments)?.plan.keys.count);
        let title = format!("{}, {znodes} znodes, {:?}", table::title(&row), self.lengths.measure);
        let goal = if matches!(self.products[0], Product::Zkfast { .. }) { NO_GOAL } else { row.goal };
        let (lines, mut meets_goals) = table::show_row(&title, &Row { goal, ..row }, self.names, &compared);
        let [[first_rate, first_cpu], [rate, cpu]] = costs.map(|cost| cost.overall());
        let [rate, cpu] = [rate / first_rate, first_cpu / cpu].map(three_digits);
        let overall = format!("| {title} | - all measurements | ops/s x {rate}, CPU / {cpu} |||||||||");
        println!("\n{}\n{lines}{overall}\n\n{}", table::LOAD_ROWS_HEADING, WriteCost::HEAD);
        costs.iter().zip(self.names).for_each(|(cost, name)| println!("{}", cost.show(&title, name)));
        if row.id == SNAPSHOT_ROW {
            let holds = !costs[1].has_enough_snapshots() || costs[1].snapshot_ratio() <= 1.0;
            println!("| {title} | goal | | | | <= 1, or too few snapshots to judge: {} | |", verdict(holds));
            meets_goals &= holds;
        }
        Ok(meets_goals)
    }

    /// Measures and prints the `growth-` rows; `false` if the goal is missed.
    pub fn growth(&self) -> anyhow::Result<bool> {
        let mut costs = Vec::new();
        for (id, tenths) in GROWTH.into_iter().filter(|(id, _)| (self.wanted)(id)) {
            records::begin(id);
            let znodes = self.znodes.saturating_mul(tenths).div_ceil(10);
            let arguments = format!("{} --depth 4 --znodes {znodes}", SETS.arguments()?);
            let side = MeteredGroup::start(&self.products[1], (self.scratch)()?, 1, &arguments)?;
            side.warm(&arguments, self.lengths)?;
            let mut cost = WriteCost::default();
            for pair in 1..=self.lengths.pairs {
                side.measure(&arguments, pair, self.lengths.measure, &mut cost)?;
            }
            if costs.is_empty() {
                println!("\n{}", WriteCost::HEAD);
            }
            let title = format!("{}, {} znodes", SETS.title(), show_count(znodes));
            println!("{}", cost.show(&title, self.names[1]));
            costs.push(cost);
        }
        if costs.len() < 2 {
            return Ok(true);
        }
        let [(cpu, cpu_holds), (disk, disk_holds)] = [0, 1].map(|at| {
            let spread = Spread::of(costs.iter().map(|cost| cost.per_write()[at]));
            let times = spread.most / spread.least;
            let holds = times <= GROWTH_MAX;
            (format!("{} <= {GROWTH_MAX}: {}", three_digits(times), verdict(holds)), holds)
        });
        println!("| highest / lowest | goal | {cpu} | {disk} | | | |");
        Ok(cpu_holds && disk_holds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::grows_tree;

    /// Danger: a row refills or enlarges a shared tree, ignores `--znodes`, or runs over the previous row's TLS.
    #[test]
    fn rows_of_a_tree_can_share_their_servers() {
        for (tree, expected) in TREES.iter().zip([(1000, 1, 100), (777, 1, 400), (777, 5, 1000)]) {
            assert!(tree.rows().is_sorted_by_key(|(_, row)| row.tls));
            for (id, row) in tree.rows() {
                let plan = settings_of(&tree.arguments(&row, 777).expect(&id)).expect(&id).plan;
                assert_eq!((plan.keys.count, plan.keys.depth, plan.values.most), expected, "{id}");
                assert!(!grows_tree(&plan.pace), "{id}");
            }
        }
    }
}
