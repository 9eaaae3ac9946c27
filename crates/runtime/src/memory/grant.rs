//! How much memory the tree, the buffers, the watches and the old versions may have: a pure function of the
//! [`MemoryFacts`]. The tests at the end are worked examples. All sizes are bytes.

use super::{Mark, facts::MemoryFacts};
use zkfast_config::MemoryBudget;
use zkfast_mutation::client_core::Limit;

/// A server with one client core, and without znodes and clients: code, stacks, lanes, and the log's buffers.
const BASE_BYTES: u64 = 12 << 20;

/// A smaller tree is not the cause of a full memory, so it may always grow.
const TREE_BYTES_MIN: u64 = 4 << 20;

/// Replaces "no limit", so that no sum overflows.
const UNLIMITED_BYTES: u64 = 1 << 50;

/// The limits that follow from the facts. A user of memory may already have more than its limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Grant {
    /// The size of the tree from which this server would refuse writes that add data. In an ensemble, the
    /// leader obeys the limit of a quorum.
    pub tree: u64,
    /// Input and output together. Beyond it, large messages wait.
    pub buffers: u64,
    /// The most that `buffers` can become by waiting. A reply that needs more is refused.
    pub buffers_max: u64,
    /// The output that was granted. More is an *overdraft*, for which slow clients are closed.
    pub output: u64,
    /// Watches and idle connections. Beyond it, a new watch closes the largest holder of watches.
    pub watches: u64,
    /// The additional memory that old versions may take.
    pub old_versions: u64,
}

/// Computes the limits. [`super`] defines the sum and the marks. [`MemoryBudget`] has the other sizes: the
/// pool is 1/20 of the limit and at least 4 MiB, the tree's share is 3/4 of a limit of about 2 GiB or more,
/// and a core takes 2.5 MiB.
pub fn grant(facts: &MemoryFacts) -> Grant {
    let budget = MemoryBudget::of(facts.budget.limit_bytes().unwrap_or(UNLIMITED_BYTES));
    let (limit, pool) = (budget.limit_bytes().unwrap_or(0), budget.pool_bytes() as u64);
    let room = |mark: Mark, bytes: u64| mark.of(limit).saturating_sub(bytes);
    let [input, output, watches] =
        [facts.clients.input, facts.clients.output, facts.clients.watches].map(|bytes| bytes as u64);
    let buffers = (input + output).max(pool);

    // A measurement lags behind the tree, and an embedded server has none.
    let base = BASE_BYTES + (MemoryBudget::CORE_BYTES * facts.client_cores.saturating_sub(1)) as u64;
    let server_min = base + facts.tree;
    let server = facts.server.max(server_min);

    // Buffers always have the pool, and may borrow more. Only their clients can free them, so they stop one
    // pool below `Mark::Borrow`. That gap is for the tree, the watches and a snapshot. `Limit::of` changes
    // the value only in simulators.
    let buffers_beside = |bytes: u64| {
        Limit::ClientMemoryBytes.of(room(Mark::Borrow, bytes.saturating_add(pool)).max(pool) as usize) as u64
    };

    // Files on a tmpfs close no connection, and neither does the tree's growth: output that was granted stays
    // granted until its client has read it.
    let output_room = buffers_beside(server + watches).checked_sub(input + output);
    let granted_output = output_room.map_or(facts.granted_output.min(output), |free| output + free);

    // Watches always have half a pool, and their limit is half a pool beyond the mark `Full`. The tree stops
    // at that mark, so its growth always leaves room for the watch of a lock.
    let watches_min = pool / 2;

    // Watches that do not fit beside the tree's share take the excess from that share.
    let beside_share = room(Mark::Full, base + budget.tree_bytes() + pool).max(watches_min);
    let beside_watches = budget.tree_bytes().saturating_sub(watches.saturating_sub(beside_share));
    let by_gauge = match (facts.is_full, facts.is_used_up) {
        (false, _) => u64::MAX,
        // A limit just below the tree's size refuses growth. Locks may exceed a limit by 1/32, so they fit.
        (true, false) => facts.tree / 64 * 63,
        (true, true) => 0,
    };
    let lowered = beside_watches.min(by_gauge).max(TREE_BYTES_MIN);

    let grant = Grant {
        tree: if lowered < budget.tree_bytes() { lowered } else { facts.budget.tree_bytes() },
        buffers: buffers_beside(server + facts.files + watches),
        buffers_max: buffers_beside(server_min + facts.lasting_watches),
        output: granted_output.max(buffers_beside(u64::MAX)),
        watches: room(Mark::Full, server + buffers) + watches_min,
        old_versions: room(Mark::Borrow, server + watches + buffers),
    };
    grant.check(facts);
    grant
}

impl Grant {
    /// Asserts the promises that hold for any facts.
    fn check(&self, facts: &MemoryFacts) {
        let Some(limit) = facts.budget.limit_bytes() else { return };
        let (share, pool) = (facts.budget.tree_bytes(), facts.budget.pool_bytes() as u64);
        let usable_pool = Limit::ClientMemoryBytes.of(pool as usize) as u64;
        assert!(self.tree <= share);
        assert!(self.tree >= share.min(TREE_BYTES_MIN));
        assert!(self.buffers >= usable_pool);
        assert!(self.buffers <= self.buffers_max);
        assert!(self.output >= usable_pool);
        assert!(self.watches >= pool / 2);

        // Memory is lent only below its mark.
        assert!(self.buffers <= pool || facts.server + facts.files + self.buffers <= Mark::Borrow.of(limit));
        assert!(self.watches <= pool / 2 || facts.server + self.watches + pool / 2 <= Mark::Full.of(limit));
        assert!(self.old_versions == 0 || facts.server + pool + self.old_versions <= Mark::Borrow.of(limit));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::facts::Charge;

    const MIB: u64 = 1 << 20;

    /// A limit of 2,000 MiB has a share of 1,500, a pool of 100, and marks at 1,700 and 1,800.
    fn facts([tree, server, files, watches, input, output, granted_output]: [u64; 7]) -> MemoryFacts {
        let [input, output, watches] = [input, output, watches].map(|mib| (mib * MIB) as usize);
        MemoryFacts {
            budget: MemoryBudget::of(2000 * MIB),
            client_cores: 1,
            tree: tree * MIB,
            server: server * MIB,
            files: files * MIB,
            clients: Charge { input, output, watches },
            lasting_watches: watches as u64,
            granted_output: granted_output * MIB,
            is_full: false,
            is_used_up: false,
        }
    }

    fn in_mib(facts: &MemoryFacts) -> [u64; 6] {
        let Grant { tree, buffers, buffers_max, output, watches, old_versions } = grant(facts);
        [tree, buffers, buffers_max, output, watches, old_versions].map(|bytes| bytes / MIB)
    }

    #[test]
    fn examples() {
        // Facts: tree, server, files, watches, input, output, granted output.
        // Grant: tree, buffers, buffers_max, output, watches, old versions.
        for (state, given, expected) in [
            ("empty and unmeasured", [0, 0, 0, 0, 0, 0, 0], [1500, 1588, 1588, 1588, 1738, 1588]),
            ("the tree has its share", [1500, 1550, 0, 0, 0, 0, 0], [1500, 100, 100, 100, 200, 50]),
            ("a slow snapshot", [1000, 1650, 0, 0, 0, 0, 0], [1500, 100, 588, 100, 100, 0]),
            ("watches borrow", [500, 550, 0, 688, 0, 0, 0], [1000, 362, 400, 362, 1200, 362]),
            ("buffers borrow", [500, 550, 0, 0, 100, 900, 0], [1500, 1050, 1088, 950, 300, 150]),
            ("the tree grew beside them", [700, 750, 0, 0, 100, 900, 950], [1500, 850, 888, 900, 100, 0]),
            ("events overdraw", [500, 550, 0, 0, 0, 1200, 1050], [1500, 1050, 1088, 1050, 100, 0]),
            ("files on a tmpfs", [500, 550, 1000, 0, 0, 0, 0], [1500, 100, 1088, 1050, 1200, 1050]),
        ] {
            assert_eq!(in_mib(&facts(given)), expected, "{state}");
        }
    }

    #[test]
    fn full_memory_stops_the_tree_and_at_last_its_locks() {
        let full = MemoryFacts { is_full: true, ..facts([640, 1750, 0, 0, 0, 0, 0]) };
        assert_eq!(in_mib(&full), [630, 100, 948, 100, 50, 0]);
        assert_eq!(grant(&MemoryFacts { is_used_up: true, ..full }).tree, TREE_BYTES_MIN);
    }

    /// Danger: an assertion ends the server; more load raises a limit; or the tree's growth leaves no room
    /// for a new watch.
    #[test]
    fn random_facts_keep_the_promises() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            let budget = MemoryBudget::of(random.u64(64..128) << random.u32(20..30));
            let (limit, pool) = (budget.limit_bytes().unwrap(), budget.pool_bytes() as u64);
            let mut before = facts([(); 7].map(|()| random.u64(..=limit / MIB) >> random.u32(..6)));
            (before.budget, before.client_cores) = (budget, random.usize(..16));
            let old = grant(&before);
            let new = grant(&MemoryFacts { server: before.server + random.u64(..limit), ..before });
            assert!(new.buffers <= old.buffers && new.watches <= old.watches, "{before:?}");
            assert_eq!((new.tree, new.buffers_max), (old.tree, old.buffers_max), "{before:?}");

            let clients = Charge { input: 0, output: 0, ..before.clients };
            let grown = grant(&MemoryFacts { tree: old.tree, server: 0, client_cores: 1, clients, ..before });
            if before.client_cores == 1 && old.tree > TREE_BYTES_MIN {
                assert!(grown.watches >= clients.watches as u64 + pool / 2, "{before:?}");
            }
            assert_eq!(grant(&MemoryFacts { budget: MemoryBudget::UNLIMITED, ..before }).tree, u64::MAX);
        }
    }
}
