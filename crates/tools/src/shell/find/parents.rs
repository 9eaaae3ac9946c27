//! Decides whether `find -delete` may delete a *former parent*: a node that has had children. They may be
//! gone already, or the command itself deletes them.
//!
//! Such a node may be the parent of a lock that is free for a moment, and kazoo does not create that parent again.
//! So the command first waits for 5 s, in which a lock in use gets a new child. That proves nothing if the
//! tree is full, because the server then refuses those creates. In that case the former parents wait for
//! another walk.

use crate::shell::{
    error::{AtPath, CommandError},
    sequence::counter_of,
    state::Shell,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, HashSet},
    hash::BuildHasher,
    io::{self, IsTerminal},
    thread,
    time::Duration,
};
use zkfast_client::{ClientError, CreateMode, DeleteTarget};
use zkfast_wire::{Acl, ErrorCode, Request, Stat, Zxid, request::PathVersion};

/// The seconds for which the server must accept creates while the locks are observed.
const OBSERVATION_SECONDS: usize = 5;

/// How often in a second that wait checks for Ctrl-C.
const CHECKS_PER_SECOND: u32 = 10;

/// A multi creates and deletes this node, to see whether creates are accepted. No application watches its
/// parent.
const PROBE: &str = "/zookeeper/zkfast-probe";

/// A former parent counts as *leaked*, that is, abandoned by its application, if this many others were
/// created after its last use.
const NEWER_PARENTS: usize = 1000;

/// The memory for the waiting nodes that have been unused the longest.
const OLDEST_BYTES_MAX: usize = 2 << 20;

/// The hashes of [`EmptiedParents`] that fit into 2.3 MiB. Further parents count as used, and stay.
const EMPTIED_PARENTS_MAX: usize = 200_000;

/// A node that has passed the tests, with its stat at that time.
pub(super) struct MatchedNode {
    pub(super) path: String,
    pub(super) stat: Stat,
}

impl MatchedNode {
    pub(super) fn is_former_parent(&self) -> bool {
        self.stat.cversion != 0 || self.stat.num_children != 0
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.path.len()
    }
}

impl DeleteTarget for MatchedNode {
    fn path(&self) -> &str {
        &self.path
    }

    fn version(&self) -> i32 {
        self.stat.version
    }
}

/// Whether the server accepts creates, as [`probe_tree_room`] finds it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TreeRoom {
    Free,
    Full,
    /// The probe was refused for another reason, such as an ACL. The tree may be full.
    Unknown(ErrorCode),
}

impl TreeRoom {
    /// Why `count` former parents stay, and what to do.
    pub(super) fn explain(self, count: u64) -> String {
        let nodes = "Nodes that may be the parents of locks stay";
        match self {
            Self::Free | Self::Full => format!(
                "{nodes} while the tree is full: {count}. Stop the application that fills it, make room, and \
                 run the command again."
            ),
            Self::Unknown(code) => format!(
                "{nodes}, because the tree may be full: {count}. The test for that cannot create {PROBE} \
                 ({code}). Run the command with a login that may create and delete that node."
            ),
        }
    }
}

/// Waits while the locks can show that they are in use. Returns as soon as the server refuses a create.
pub(super) fn observe_locks(shell: &mut Shell) -> Result<TreeRoom, CommandError> {
    if io::stderr().is_terminal() {
        shell.output.note(&format!("Waiting up to {OBSERVATION_SECONDS} s to see which locks are in use."));
    }
    for _ in 0..OBSERVATION_SECONDS {
        let room = probe_tree_room(shell)?;
        if room != TreeRoom::Free {
            return Ok(room);
        }
        for _ in 0..CHECKS_PER_SECOND {
            shell.check_interrupt()?;
            thread::sleep(Duration::from_secs(1) / CHECKS_PER_SECOND);
        }
    }
    probe_tree_room(shell)
}

pub(super) fn probe_tree_room(shell: &Shell) -> Result<TreeRoom, CommandError> {
    let create = CreateMode::Persistent.request(PROBE, None, &[Acl::OPEN]);
    let delete = Request::Delete(PathVersion { path: PROBE.into(), version: -1 });
    let mut client = shell.client();
    let pending = client.submit_verbatim(&Request::Multi(vec![create, delete]));
    let code = match client.wait(pending).at(PROBE)?.failed_part() {
        Ok(failed) => failed.map(|(_, code)| code),
        Err(ClientError::Refused(code)) => Some(code),
        Err(error) => return Err(error).at(PROBE),
    };
    Ok(match code {
        // A server without /zookeeper is ClickHouse Keeper.
        None | Some(ErrorCode::NO_NODE) => TreeRoom::Free,
        Some(ErrorCode::QUOTA_EXCEEDED) => TreeRoom::Full,
        Some(code) => TreeRoom::Unknown(code),
    })
}

/// The former parents that one walk has left because the tree was or may have been full.
#[derive(Default)]
pub(super) struct WaitingParents {
    pub(super) count: u64,
    /// The longest unused nodes, by pzxid and a serial number, because one multi may have used several.
    oldest: BTreeMap<(Zxid, u64), MatchedNode>,
    oldest_bytes: usize,
    /// The czxids of the [`NEWER_PARENTS`] newest nodes.
    newest: BinaryHeap<Reverse<Zxid>>,
}

impl WaitingParents {
    pub(super) fn add(&mut self, parent: MatchedNode) {
        self.count += 1;
        self.newest.push(Reverse(parent.stat.czxid));
        if self.newest.len() > NEWER_PARENTS {
            self.newest.pop();
        }
        self.oldest_bytes += parent.bytes();
        self.oldest.insert((parent.stat.pzxid, self.count), parent);
        while self.oldest_bytes > OLDEST_BYTES_MAX
            && let Some((_, dropped)) = self.oldest.pop_last()
        {
            self.oldest_bytes -= dropped.bytes();
        }
    }

    /// Removes the leaked nodes. Deleting them makes room in a tree that only former parents fill.
    pub(super) fn take_leaked(&mut self) -> Vec<MatchedNode> {
        let used_before = self.newest.peek().filter(|_| self.newest.len() == NEWER_PARENTS);
        let has_leaked = |parent: &MatchedNode| used_before.is_some_and(|zxid| parent.stat.pzxid < zxid.0);
        let leaked = Vec::from_iter(std::mem::take(&mut self.oldest).into_values().take_while(has_leaked));
        self.count -= leaked.len() as u64;
        leaked
    }
}

/// The idle parents that wait for another walk while the command deletes their children. Those deletes change
/// a parent's pzxid, so that it would look used. They do not change its counter.
#[derive(Default)]
pub(super) struct EmptiedParents {
    /// A hash of each parent's path, czxid and counter takes far less memory than the path.
    hashes: HashSet<u64>,
}

impl EmptiedParents {
    pub(super) fn add(&mut self, parent: &MatchedNode) {
        if parent.stat.num_children > 0 && self.hashes.len() < EMPTIED_PARENTS_MAX {
            self.hashes.insert(self.hash(&parent.path, &parent.stat));
        }
    }

    /// Whether the node was added, and has got no child since.
    pub(super) fn is_unused(&self, path: &str, stat: &Stat) -> bool {
        self.hashes.contains(&self.hash(path, stat))
    }

    fn hash(&self, path: &str, stat: &Stat) -> u64 {
        self.hashes.hasher().hash_one((path, stat.czxid.0, counter_of(stat)))
    }
}
