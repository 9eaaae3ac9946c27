//! The replicated state: znodes, sessions and ACLs. It has three operations.
//!
//! * [`Tree::prepare`] turns a request into a transaction. It validates the request against the applied state
//!   and the prepared changes, and always writes one record: a refusal is a record too (T27).
//! * [`Tree::apply`] alone changes the state. Leaders, followers and recovery apply the same bytes.
//! * [`Reader`] reads on any core at its own view, without a lock and without waiting for the writer.
//!
//! The crate uses no clock, randomness, file, socket or thread: times, session ids and zxids are arguments.
//! It knows no epochs, peers or connections, and no result depends on the order of a hash table.
//!
//! A write passes through the modules `draft`, `prepare`, `overlay` (prepared changes), and `plan` or
//! `apply`. Recovery uses `snapshot`, `load` and `replay`. The znodes are stored by `zkfast-mvcc`.
#![forbid(unsafe_code)]

pub mod acl;
mod acl_table;
pub mod apply;
mod close;
mod continuity;
mod digest;
mod draft;
mod ephemeral_limit;
mod load;
mod memory;
mod overlay;
pub mod owned;
pub mod path;
mod plan;
mod prepare;
pub mod quota;
pub mod read;
mod replay;
mod sequence_limit;
pub mod session;
pub mod sharded;
pub mod snapshot;
mod snapshot_index;
mod watch;
mod x500;
mod znodes;

pub use apply::{Answer, Applied, ApplyError, Change, ChangeKind, Changes, MultiAnswer};
pub use continuity::Contradiction;
pub use digest::{DIGEST_VERSION, DigestDifference, LoggedDigest};
pub use draft::Draft;
pub use ephemeral_limit::RefusedEphemerals;
pub use load::{NodeBatch, NodeDecoder, TreeLoader};
pub use memory::TreeCounts;
pub use prepare::{Prepared, WriteRequest};
pub use read::Reader;
pub use replay::ReplayBatch;
pub use session::{ExpiryQueue, Sessions};
pub use snapshot::{EphemeralParent, SnapshotDecodeError, SnapshotWriter};
pub use snapshot_index::SnapshotIndex;
pub use watch::PrefixHasher;
pub use zkfast_mvcc::{GrowthListener, HeapUsage, NodeRef, Pin, Release};
pub use zkfast_mvcc::{prefetch_bytes, prefetch_next_read, prefetch_next_write};

use acl::AclRules;
use acl_table::AclTable;
use digest::Digests;
use draft::{Drafter, Parts};
use overlay::Overlay;
use owned::{OwnedPaths, Owner};
use quota::Quotas;
use std::sync::{Arc, atomic};
use watch::Interest;
use zkfast_wire::{Ensemble, SessionId, Zxid};
use znodes::Znodes;

/// The configuration of the tree. Every server of an ensemble should have the same.
#[derive(Clone, Debug, Default)]
pub struct TreeConfig {
    /// Seed of the path hash: random per process, so that nobody can craft colliding paths.
    pub hash_seed: u64,
    /// `extendedTypesEnabled`: TTL nodes exist (T18).
    pub extended_types: bool,
    /// `skipACL=yes`: every permission check passes; lists are still fixed up (A17).
    pub skip_acl: bool,
    /// `reconfigEnabled`: without it a reconfig is refused with -123.
    pub reconfig_enabled: bool,
    /// `digest.enabled`: transactions carry the tree's digest, and received digests are compared (P34).
    pub has_digests: bool,
    /// `localSessionsEnabled`: a session that the tree does not know may write, because it may be local to
    /// another server. It may not create ephemerals (S15).
    pub local_sessions: bool,
    /// `enforceQuota`: hard limits refuse writes (T42). Without it, usage is only counted.
    pub enforces_quotas: bool,
    /// `maxSessionEphemerals`.
    pub session_ephemerals_max: Option<std::num::NonZeroU32>,
    /// The longest transaction to prepare, in bytes; 0 for no limit. Readers of the log refuse longer
    /// records: Apache does so above 2 MiB by default (J6).
    pub record_bytes_max: usize,
    /// Which ACL schemes exist.
    pub acl_rules: AclRules,
    /// An optional listener for the memory that the tree will use next.
    pub growth: Option<GrowthListener>,
}

impl TreeConfig {
    /// The most bytes that a list of paths or of ACL entries may take in a record: half of it (J6).
    fn list_bytes_max(&self) -> usize {
        if self.record_bytes_max == 0 { usize::MAX } else { self.record_bytes_max / 2 }
    }
}

/// The writer's side of the tree, which the pipeline owns.
pub struct Tree {
    config: TreeConfig,
    znodes: Znodes,
    acls: AclTable,
    owned: OwnedPaths,
    sessions: Sessions,
    overlay: Overlay,
    interest: Arc<Interest>,
    digests: Digests,
    quotas: Quotas,
    ephemeral_changes: ephemeral_limit::EphemeralChanges,
    /// Parents whose sequence counters are used up, with their refused creates.
    refused_sequentials: Vec<(String, u64)>,
    last_applied: Zxid,
    last_prepared: Zxid,
    /// Sum of the lengths of all paths and data (`approximate_data_size`).
    data_bytes: u64,
    drafter: Arc<Drafter>,
}

impl Tree {
    /// The tree of a new server: `/`, `/zookeeper`, `/zookeeper/quota` and `/zookeeper/config` (T2).
    pub fn new(config: TreeConfig) -> Self {
        let mut tree = Self::empty(config);
        tree.add_system_nodes();
        tree
    }

    /// Stores a membership in `/zookeeper/config` (T44) without a transaction, for example an ensemble's
    /// first one. Nothing else in the tree changes. Call it only while no reader reads.
    pub fn set_config(&mut self, text: &str, version: Zxid, time_ms: i64) {
        let key = self.znodes.key(path::CONFIG);
        let last = self.last_applied;
        let Some(mut node) = self.znodes.node_mut(key) else { return };
        let before = node.node().data_bytes() as u64;
        node.set_system_data(last, version, time_ms, text.as_bytes());
        self.data_bytes = self.data_bytes - before + text.len() as u64;
    }

    /// The membership in `/zookeeper/config`, unless there is none or a client has overwritten it. The
    /// server's own writes give that node the version -1.
    pub fn members(&self) -> Option<Ensemble> {
        let node = self.node(path::CONFIG).filter(|node| node.persisted().version == -1)?;
        Ensemble::parse(str::from_utf8(node.data()?).ok()?)
            .ok()
            .filter(|ensemble| !ensemble.members.is_empty())
    }

    /// Like [`Self::shows_members`], but also compares the TLS ports.
    pub fn shows_lines(&self, lines: &Ensemble) -> bool {
        self.shows_members(lines) && self.members().is_none_or(|shown| shown.to_string() == lines.to_string())
    }

    /// Whether `/zookeeper/config` holds this membership, or a client has overwritten it since. Ignores TLS
    /// ports.
    pub fn shows_members(&self, ensemble: &Ensemble) -> bool {
        let stat = self.node(path::CONFIG).map(|node| node.persisted());
        let is_overwritten =
            stat.is_some_and(|stat| stat.version != -1 && stat.mzxid.0 > ensemble.version.max(0));
        let text = |members: &Ensemble| members.without_secure_ports().to_string();
        is_overwritten || self.members().is_some_and(|shown| text(&shown) == text(ensemble))
    }

    /// A tree with a bare root.
    pub(crate) fn empty(config: TreeConfig) -> Self {
        let seed = config.hash_seed;
        let digests = Digests::new(config.has_digests);
        let znodes = Znodes::new(seed, config.growth.clone());
        Self {
            drafter: Arc::new(Drafter::new(&config)),
            config,
            digests,
            quotas: Quotas::default(),
            ephemeral_changes: Default::default(),
            refused_sequentials: Vec::new(),
            znodes,
            acls: AclTable::new(seed),
            owned: OwnedPaths::default(),
            sessions: Sessions::default(),
            overlay: Overlay::default(),
            interest: Interest::new(),
            last_applied: Zxid::ZERO,
            last_prepared: Zxid::ZERO,
            data_bytes: 0,
        }
    }

    /// A reader for one core, at the last applied transaction. It must [`publish`](Reader::publish) once a
    /// turn, because the versions that it might need are kept until then.
    pub fn reader(&mut self) -> Reader {
        Reader::new(self.znodes.new_reader(false, None), &self.interest, &self.drafter)
    }

    /// An idle reader for a client core, which may be [evicted](Self::evict).
    pub fn reader_of(&mut self, core: u16) -> Reader {
        let mut znodes = self.znodes.new_reader(false, Some(core));
        znodes.idle();
        Reader::new(znodes, &self.interest, &self.drafter)
    }

    /// Stops keeping old versions for a stalled core. Its [idle](Reader::idle) reader cannot be activated
    /// again. Returns false and changes nothing if the reader is active, because it may be reading.
    pub fn evict(&self, core: u16) -> bool {
        self.znodes.evict(core)
    }

    /// The oldest reclamation epoch (unrelated to Zab's) of the snapshots and of the readers that belong to
    /// no core; `None` if all are idle. No replaced version is freed until it advances.
    pub fn helpers_epoch(&self) -> Option<u64> {
        self.znodes.helpers_epoch()
    }

    /// The last applied transaction.
    pub fn last_applied(&self) -> Zxid {
        self.last_applied
    }

    /// Records that a loaded snapshot holds every transaction up to `zxid`. Panics if a later one is applied.
    pub fn set_last_applied(&mut self, zxid: Zxid) {
        assert!(zxid >= self.last_applied, "state never goes back");
        self.last_applied = zxid;
        self.last_prepared = self.last_prepared.max(zxid);
        self.digests.forget_prepared();
        self.znodes.finish(zxid);
    }

    /// The node after the last applied transaction.
    pub fn node(&self, path: &str) -> Option<NodeRef<'_>> {
        self.znodes.node(self.znodes.key(path))
    }

    /// Prefetches the memory that writes to these paths will access. Call it for a whole batch before
    /// preparing the first request. On a tree of a million znodes, it saves most of the cache misses
    /// (docs/internals/design-decisions.md, "Lists, counts and watches").
    pub fn prefetch<P: AsRef<[u8]>>(&self, paths: impl IntoIterator<Item = P>) {
        self.prefetch_hashes(paths.into_iter().map(|path| self.znodes.hash(path.as_ref())));
    }

    /// Like [`prefetch`](Self::prefetch), for drafts. A multi is prefetched later, when it is prepared.
    pub fn prefetch_drafts<'d>(&self, drafts: impl Iterator<Item = &'d Draft>) {
        self.prefetch_hashes(drafts.filter_map(|draft| match &draft.parts {
            Parts::One(part, _) => Some(part.hash),
            Parts::Multi(_) => None,
        }));
    }

    #[inline(always)]
    fn prefetch_hashes(&self, hashes: impl Iterator<Item = u64>) {
        self.znodes.prefetch_hashes(hashes.inspect(|hash| self.overlay.prefetch(*hash)));
    }

    /// The global sessions.
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// The paths of a session's ephemerals, in path order; getEphemerals (OP25) filters them by prefix.
    pub fn ephemerals_of(&self, session: SessionId) -> impl Iterator<Item = &str> {
        self.owned.ephemerals(session)
    }

    /// The sessions that own ephemerals, ordered by id. After a load, some of them may no longer exist (S8).
    pub fn ephemeral_owners(&self) -> Vec<SessionId> {
        self.owned.owners()
    }

    /// Number of ephemeral nodes (`zk_ephemerals_count`).
    pub fn ephemerals_count(&self) -> usize {
        self.owned.ephemeral_count
    }

    /// Number of nodes as Apache counts them, the root twice (`zk_znode_count`, T4): 5 when fresh.
    pub fn node_count(&self) -> usize {
        self.znodes.count() + 1
    }

    /// Bytes of all paths and all data (`zk_approximate_data_size`, T4): 44 when fresh.
    pub fn approximate_data_size(&self) -> u64 {
        self.data_bytes
    }

    /// Number of distinct ACLs, without the open one.
    pub fn acl_count(&self) -> usize {
        self.acls.lists().len()
    }

    /// Nodes with prepared, not yet applied changes.
    pub fn pending_count(&self) -> usize {
        self.overlay.len()
    }

    /// Old versions and deleted nodes that readers may still need.
    pub fn waiting_count(&self) -> usize {
        self.znodes.waiting()
    }

    /// The registered readers and snapshots, including those dropped since the writer last scanned them.
    pub fn reader_count(&self) -> usize {
        self.znodes.reader_count()
    }

    /// Frees old versions, deleted nodes and ACLs that no reader needs, in at most `steps_max` short steps.
    /// Returns the steps taken. After 0, nothing more can be freed until a reader advances.
    pub fn reclaim(&mut self, steps_max: usize) -> usize {
        let steps = self.znodes.reclaim(steps_max);
        steps + self.acls.sweep(steps_max - steps)
    }

    /// Frees every old version that no reader needs, without a time limit: after recovery, and in tests.
    pub fn settle(&mut self) {
        self.znodes.settle();
        self.znodes.release_memory(Release::Regions, usize::MAX);
    }

    /// The mask of the cores besides `known` that may watch one of the changes. Call it after the batch was
    /// pushed to every lane.
    pub fn interested_cores<'c>(&self, changes: impl IntoIterator<Item = &'c Change>, known: u64) -> u64 {
        self.interest.cores_besides(known, changes, |path| self.znodes.key(path).hash)
    }

    /// Checks up to `look_max` containers and TTL nodes, in path order, starting after the path `after`.
    /// Returns those that are due for deletion (T21, T22), and the `after` for the next call, or `None` at
    /// the end. The caller submits a deleteContainer for each. Each check costs a lookup, hence the limit.
    pub fn reapable(
        &self,
        now_ms: i64,
        never_used_ms: i64,
        after: &str,
        look_max: usize,
    ) -> (Vec<String>, Option<String>) {
        let mut due = Vec::new();
        let mut last = None;
        for path in self.owned.reapable_from(after).take(look_max) {
            if self.is_reapable(path, now_ms, never_used_ms) {
                due.push(path.to_owned());
            }
            last = Some(path);
        }
        let rest = last.filter(|last| self.owned.reapable_from(last).next().is_some());
        (due, rest.map(str::to_owned))
    }

    /// Whether the node is a childless container or TTL node that is due for deletion. A container is due if
    /// it once had a child, or was not changed for over `never_used_ms` (0 disables that). A TTL node is due
    /// if it was not set within its TTL. `now_ms` is the wall clock (R16).
    pub fn is_reapable(&self, path: &str, now_ms: i64, never_used_ms: i64) -> bool {
        let Some(node) = self.node(path) else { return false };
        let stat = node.persisted();
        let idle_ms = now_ms.saturating_sub(stat.mtime_ms);
        node.num_children() == 0
            && match node.owner() {
                Owner::Container => stat.cversion > 0 || (never_used_ms > 0 && idle_ms > never_used_ms),
                Owner::Ttl(ttl_ms) => ttl_ms > 0 && idle_ms > ttl_ms,
                Owner::Nobody | Owner::Session(_) => false,
            }
    }

    /// How many TTL nodes transactions have created and deleted in this tree.
    pub const fn ttl_changes(&self) -> [u64; 2] {
        [self.owned.ttls_created, self.owned.ttls_deleted]
    }

    /// Number of containers and TTL nodes.
    pub fn reapable_count(&self) -> usize {
        self.owned.reapable_count()
    }
}

#[cfg(test)]
const _: () = {
    const fn is_send<T: Send>() {}
    is_send::<Tree>();
    is_send::<Reader>();
};
