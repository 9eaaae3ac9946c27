//! The writes that must survive, and the exceptions that docs/guarantees.md lists.
//!
//! Each write appends its number to the data of the root, so a state shows its whole history.

use crate::turns::{server::Server, store, world::World};
use std::collections::BTreeSet;
use zkfast_storage::{
    DataDirs,
    epochs::{self, EpochFile},
    recovery::{RecoveryOptions, recover},
};
use zkfast_tree::Tree;
use zkfast_wire::Zxid;
use zkfast_zab::RECOVERY_EPOCH_GAP;

/// The numbers of the writes in this tree.
pub fn history(tree: &Tree) -> Vec<u8> {
    tree.node("/").and_then(|root| root.data()).unwrap_or_default().to_vec()
}

/// The tree of a stopped server, unless its files are damaged.
pub fn load(dirs: &DataDirs) -> Option<Tree> {
    let options = RecoveryOptions { doubts_empty: true, ..store::recovery() };
    recover(dirs, &store::tree_config(), &options).ok().map(|recovered| recovered.tree)
}

pub fn epoch(dirs: &DataDirs, file: EpochFile) -> i64 {
    epochs::read(&dirs.snapshots, file).expect("epoch files are never torn").map_or(0, |epoch| epoch.0)
}

#[derive(Default)]
pub struct Promises {
    /// The history through the last acknowledged write, and that write's zxid.
    acknowledged: (Vec<u8>, Zxid),
    /// An operator has accepted a loss or restored a backup since then.
    has_consent: bool,
    /// The servers that have taken part in this history, and whose files nobody has changed since.
    pub intact: BTreeSet<usize>,
    /// The servers whose files surely show that write.
    pub copies: BTreeSet<usize>,
    /// The servers that have served, and have kept their disk since, if not their data.
    pub former_members: BTreeSet<usize>,
    /// The servers on new disks that have not found out yet.
    pub unaware: BTreeSet<usize>,
    /// The highest epoch that any server was seen to accept.
    pub highest_epoch: i64,
    /// A snapshot was falsified.
    pub has_wrong_tree: bool,
    /// That snapshot serves, so the digests of a server that returns will differ.
    pub has_wrong_leader: bool,
    are_void: bool,
}

impl Promises {
    /// Whether the run has reached a case without guarantees.
    pub const fn are_void(&self) -> bool {
        self.are_void
    }

    fn void(&mut self, case: &str) {
        if !std::mem::replace(&mut self.are_void, true) {
            log::info!("no guarantees: {case}");
        }
    }

    pub fn acknowledge(&mut self, history: Vec<u8>, zxid: Zxid) {
        let (before, before_zxid) = &self.acknowledged;
        if !self.are_void {
            assert!(
                self.has_consent || history.starts_with(before),
                "a write is lost: {history:?} after {before:?}"
            );
            assert!(zxid > *before_zxid, "zxids are used twice: {zxid} after {before_zxid}");
        }
        (self.acknowledged, self.has_consent) = ((history, zxid), false);
    }

    pub fn is_current(&self, tree: &Tree) -> bool {
        history(tree).starts_with(&self.acknowledged.0)
    }

    /// A loss was accepted, or a backup restored.
    pub fn consent(&mut self) {
        self.has_consent = true;
        self.intact.clear();
    }

    /// Called after a consent. Servers that know nothing of the last one choose the same new epoch again.
    pub fn check_second_consent(&mut self, world: &World, voters: usize) {
        let is_behind = |host: &usize| {
            epoch(world.dirs(*host), EpochFile::Current) + RECOVERY_EPOCH_GAP / 2 < self.highest_epoch
        };
        if (0..voters).filter(is_behind).count() > voters / 2 {
            self.void("a second new history, begun by servers that have missed the first");
        }
    }

    /// A stopped server has lost files.
    pub fn note_damage(&mut self, world: &World, host: usize) {
        self.intact.remove(&host);
        self.copies.remove(&host);
        if epoch(world.dirs(host), EpochFile::Accepted) == 0 && !self.former_members.contains(&host) {
            self.unaware.insert(host);
        }
        if self.copies.is_empty() {
            self.void("no copy of the last write may be left");
        }
    }

    /// Called after each round.
    pub fn watch(&mut self, world: &World, voters: usize) {
        // That damage leaves the empty tree under a later zxid.
        let is_wrong = |server: &Server| server.is_serving() && !server.tree().holds_data();
        if self.has_wrong_tree
            && (self.has_consent || self.are_void)
            && (0..voters).filter_map(|host| world.running(host)).any(is_wrong)
        {
            self.has_wrong_leader = true;
            self.void("a wrong tree leads, because it was the only one left");
        }
        self.unaware.retain(|host| *host < voters && !store::is_recovering(world.dirs(*host)));
        let has_promised = |host: &usize| epoch(world.dirs(*host), EpochFile::Accepted) > 0;
        if self.unaware.len() > voters / 2 && self.unaware.iter().any(has_promised) {
            self.void("a majority of servers on new disks has formed a new ensemble");
        }
        self.unaware.retain(|host| !has_promised(host));
    }
}
