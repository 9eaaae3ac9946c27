//! The invariants that hold after every step. They judge by the modelled disks, not by what a server believes.

use super::{disk::Write, server::Server};
use zkfast_wire::Epoch;
use zkfast_zab::Role;

/// Why a run ends early.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Finding {
    /// A leader serves without an acknowledged write that some server has intact.
    LeaderLacksWrite,
    /// A server has discarded the last intact copy of an acknowledged write.
    LastCopyReplaced,
    TwoLeadersInEpoch,
    /// The faults have ended, and the servers do not all serve equal data.
    NoReturnToService,
    /// Servers exchange messages without end while no time passes.
    MessageLoop,
    Panic,
    /// A known limit: two servers on new disks that have received no vote from the third form a new ensemble.
    SecondEnsemble,
    /// A known limit: a wrong tree that first differs at the first transaction of an epoch is taken for the sound one.
    WrongTreeDissents,
    /// A known limit: a wrong tree that no log contradicts replaces the last sound one.
    HiddenFlawSpreads,
}

pub type Check = Result<(), Finding>;

/// The promises that the ensemble has made to its clients.
#[derive(Clone, Default, Hash, Debug)]
pub struct Promises {
    /// The writes that a leader has committed and that have an intact copy, each with that leader's epoch.
    acknowledged: Vec<(Write, Epoch)>,
    /// A bit for the id of each write that was ever committed.
    committed_ids: u64,
}

impl Promises {
    /// A fault has struck. It may have destroyed the last copy of a write.
    pub fn note_fault(&mut self, servers: &[Server]) {
        self.acknowledged.retain(|(write, _)| has_copy(servers, write));
    }

    /// An operator's consent gives up the writes that `leader` lacks.
    pub fn note_accepted_loss(&mut self, leader: &Server) {
        self.acknowledged.retain(|(write, _)| leader.disk.has_intact(write));
    }

    pub const fn committed_ids(&self) -> u64 {
        self.committed_ids
    }

    /// `elected_after` has, for each server, the [`Self::committed_ids`] at its last election.
    pub fn check(&mut self, servers: &[Server], elected_after: &[u64]) -> Check {
        for (leader, earlier_ids) in servers.iter().zip(elected_after) {
            let Some(node) = leader.node.as_ref() else { continue };
            if !matches!(node.role(), Role::Leading { established: true, .. }) {
                continue;
            }
            for write in leader.disk.data.through(node.committed()) {
                if self.committed_ids & 1 << write.id == 0 && has_copy(servers, write) {
                    self.acknowledged.push((*write, node.epoch()));
                }
                self.committed_ids |= 1 << write.id;
            }
            for (write, epoch) in &self.acknowledged {
                // A leader that was replaced takes a moment to notice, and lacks its successor's writes.
                let is_due = *epoch <= node.epoch() || earlier_ids & 1 << write.id != 0;
                // Nothing can keep a server from leading while no digest shows that its tree is wrong.
                if is_due && (leader.disk.contradicts_log || !leader.disk.data.writes.contains(write)) {
                    return Err(Finding::LeaderLacksWrite);
                }
            }
        }
        let are_kept = self.acknowledged.iter().all(|(write, _)| has_copy(servers, write));
        if are_kept { Ok(()) } else { Err(Finding::LastCopyReplaced) }
    }
}

fn has_copy(servers: &[Server], write: &Write) -> bool {
    servers.iter().any(|server| server.disk.has_intact(write))
}
