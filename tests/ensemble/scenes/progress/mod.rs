//! The memory limit destroys no work that comes straight back: a snapshot, a member's catch-up, a healthy
//! connection or its watches.
//!
//! These tests assert only what a user sees, and never a rule by which the server gets there.

mod full_disk;
mod many_cores;
mod many_watches;
mod slow_link;
mod slow_snapshot_disk;

use super::{
    MIB, TIMEOUT_LINE, metric,
    real_size::requests::{Closed, reply, send},
};
use support::{Client, Dice, Server, client};
use zkfast_wire::{Acl, OpCode};

const LIMIT_MIB: u64 = 128;

/// The lines of each server here. A stall of a busy machine must not count as a lack of progress.
fn lines(limit_mib: u64, more: &[&str]) -> Vec<String> {
    let ticks = crate::UNREACHED_TICKS;
    let own =
        [format!("memoryLimit={limit_mib}m"), format!("initLimit={ticks}"), format!("syncLimit={ticks}")];
    let fixed = [TIMEOUT_LINE, "forceSync=no", "historyRetention=0"];
    fixed.iter().chain(more).map(|line| (*line).to_owned()).chain(own).collect()
}

/// The znodes `/value-NUMBER`, whose values all have the same size.
struct Values {
    count: usize,
    value: Vec<u8>,
    dice: Dice,
}

impl Values {
    /// Creates `total_mib` of values.
    fn create(client: &mut Client, total_mib: u64, value_bytes: usize) -> Self {
        let this = Self::create_up_to(client, total_mib * MIB, value_bytes);
        assert_eq!(this.count, (total_mib * MIB) as usize / value_bytes, "the tree is full too early");
        this
    }

    /// Creates `total_bytes` of values, or less if the tree is full before.
    fn create_up_to(client: &mut Client, total_bytes: u64, value_bytes: usize) -> Self {
        let value = vec![7; value_bytes];
        let create = |number| {
            (number, (OpCode::Create, client::create(&Self::path(number), Some(&value), &[Acl::OPEN], 0)))
        };
        let numbers = send(client, (0..total_bytes as usize / value_bytes).map(create));
        let count = numbers.expect("an open connection").0.len();
        Self { count, value, dice: Dice::new(Dice::seed()) }
    }

    fn path(number: usize) -> String {
        format!("/value-{number}")
    }

    /// Rewrites about `bytes` of random values, each with a request of its own. No write adds data. Returns
    /// the first error code.
    fn rewrite(&mut self, client: &mut Client, bytes: u64) -> Result<(), i32> {
        let count = (bytes as usize).div_ceil(self.value.len());
        for _ in 0..count {
            let path = Self::path(self.dice.below(self.count));
            client.submit(OpCode::SetData, &client::set(&path, Some(&self.value), -1));
        }
        let replies = (0..count).map(|_| reply(client)).collect::<Result<Vec<_>, Closed>>();
        replies.expect("the writer is disconnected").into_iter().try_for_each(|reply| reply.map(drop))
    }
}

/// The snapshots that a server has finished, after asserting that none was cancelled.
#[track_caller]
fn finished_snapshots(server: &Server) -> u64 {
    assert_eq!(metric(server, "zk_snapshot_error_count"), 0, "a snapshot was cancelled, or has failed");
    metric(server, "zk_cnt_snapshottime")
}
