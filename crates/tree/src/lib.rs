//! The replicated state: znodes, sessions and ACLs. It has three operations.
//!
//! * [`Tree::prepare`] turns a request into a transaction: it checks the request against the applied state with what is
//!   under way on top, and writes one record, always (a refusal is a record too, T27).
//! * [`Tree::apply`] is the only place where state changes. Leaders, followers and recovery apply the same bytes.
//! * [`Reader`] reads, on any core, at a view of its own, without a lock and without waiting for the writer.
//!
//! Pure: no clock, no randomness, no file, no socket, no thread. Time, session ids and zxids come in as arguments. The
//! crate does not deal with epochs, peers or connections. Nothing depends on the order of a hash table.
//!
//! Modules: `path` names; `acl` lists and checks; `session` ids, passwords, deadlines; `owned` nodes that are deleted
//! automatically; `draft` work done ahead of `prepare`; `overlay` prepared changes; `plan` how they are applied; `prepare`,
//! `apply`, `read`; `watch` which core to wake; `snapshot` snapshots; `load` and `replay` recovery; `digest`;
//! `continuity` whether one tree can be a later state of another; `quota` subtree usage; `znodes` the version store (`zkfast-mvcc`).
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
pub use zkfast_mvcc::{
    Block, HeapUsage, Pin, Release, prefetch_bytes, prefetch_next_read, prefetch_next_write,
};
pub use zkfast_mvcc::{GrowthListener, NodeRef};

use acl::AclRules;
use acl_table::AclTable;
use digest::Digests;
use draft::{Drafter, Parts};
use overlay::Overlay;
use owned::{Owned, Owner};
use quota::Quotas;
use std::sync::{Arc, atomic};
use watch::{Interest, InterestBooks};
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
    /// `digest.enabled`: transactions carry the tree's digest, and those that come are compared (P34).
    pub has_digests: bool,
    /// `localSessionsEnabled`: whoever names a session that the database does not know may write, but make no ephemerals
    /// (S15): another server of the ensemble vouches for it.
    pub local_sessions: bool,
    /// `enforceQuota`: hard limits refuse (T42); without it they are only counted against.
    pub enforces_quotas: bool,
    /// `maxSessionEphemerals`.
    pub session_ephemerals_max: Option<std::num::NonZeroU32>,
    /// Bytes of the longest transaction to be made; 0 for any. Who reads the log refuses longer ones: with Apache's
    /// defaults above 2 MiB (J6).
    pub record_bytes_max: usize,
    /// Which ACL schemes exist.
    pub acl_rules: AclRules,
    /// An optional listener for the memory that the tree will use next.
    pub growth: Option<GrowthListener>,
}

/// The writer's half: owned by the pipeline core.
pub struct Tree {
    config: TreeConfig,
    znodes: Znodes,
    acls: AclTable,
    owned: Owned,
    sessions: Sessions,
    overlay: Overlay,
    interest: Arc<Interest>,
    digests: Digests,
    quotas: Quotas,
    ephemeral_changes: ephemeral_limit::EphemeralChanges,
    /// See [`Tree::take_refused_sequentials`].
    refused_sequentials: Vec<(String, u64)>,
    last_applied: Zxid,
    last_prepared: Zxid,
    /// Sum of the lengths of all paths and data (`approximate_data_size`).
    data_bytes: u64,
    drafter: Arc<Drafter>,
}

impl Tree {
    /// The tree of an empty disk: `/`, `/zookeeper`, its `quota` and `config` (T2).
    pub fn new(config: TreeConfig) -> Self {
        let mut tree = Self::empty(config);
        tree.add_system_nodes();
        tree
    }

    /// Puts a configuration into `/zookeeper/config` (T44) that no transaction in this history has made, such as an ensemble's
    /// first one. Nothing else of the tree changes. To be called while nobody reads.
    pub fn set_config(&mut self, text: &str, version: Zxid, time_ms: i64) {
        let key = self.znodes.key(path::CONFIG);
        let last = self.last_applied;
        let Some(mut node) = self.znodes.node_mut(key) else { return };
        let before = node.node().data_bytes() as u64;
        node.set_system_data(last, version, time_ms, text.as_bytes());
        self.data_bytes = self.data_bytes - before + text.len() as u64;
    }

    /// The configuration in `/zookeeper/config`, unless there is none or a client has overwritten it.
    pub fn members(&self) -> Option<Ensemble> {
        let node = self.node(path::CONFIG).filter(|node| node.persisted().version == -1)?;
        Ensemble::parse(str::from_utf8(node.data()?).ok()?)
            .ok()
            .filter(|ensemble| !ensemble.members.is_empty())
    }

    /// As [`Self::shows_members`], and compares the TLS ports too.
    pub fn shows_lines(&self, lines: &Ensemble) -> bool {
        self.shows_members(lines) && self.members().is_none_or(|shown| shown.to_string() == lines.to_string())
    }

    /// Whether `/zookeeper/config` has this configuration, or what a client has written over it since.
    /// TLS ports are ignored.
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
            owned: Owned::default(),
            sessions: Sessions::default(),
            overlay: Overlay::default(),
            interest: Interest::new(),
            last_applied: Zxid::ZERO,
            last_prepared: Zxid::ZERO,
            data_bytes: 0,
        }
    }

    /// A reader for one core, at the last applied transaction. It must [`publish`](Reader::publish) once a turn: until
    /// it does, the versions that it might need are kept.
    pub fn reader(&mut self) -> Reader {
        Reader::new(
            self.znodes.reading(false, None),
            InterestBooks::new(self.interest.clone()),
            self.drafter.clone(),
        )
    }

    /// The same for a client core that may be [evicted](Self::evict).
    pub fn reader_of(&mut self, core: u16) -> Reader {
        let mut reading = self.znodes.reading(false, Some(core));
        reading.idle();
        Reader::new(reading, InterestBooks::new(self.interest.clone()), self.drafter.clone())
    }

    /// Stops keeping old versions for a stalled core. Its [idle](Reader::idle) reader cannot be activated
    /// again. Returns false and changes nothing if the reader is active, because it may be reading.
    pub fn evict(&self, core: u16) -> bool {
        self.znodes.evict(core)
    }

    /// The oldest epoch of the snapshots and of the readers that belong to no core; `None` if all are idle.
    /// No replaced version is freed until this epoch advances.
    pub fn helpers_epoch(&self) -> Option<u64> {
        self.znodes.helpers_epoch()
    }

    /// The last applied transaction.
    pub fn last_applied(&self) -> Zxid {
        self.last_applied
    }

    /// A loaded snapshot holds every transaction up to `zxid`: the next one applied is younger.
    ///
    /// # Panics
    /// If something younger is applied already.
    pub fn set_last_applied(&mut self, zxid: Zxid) {
        assert!(zxid >= self.last_applied, "state never goes back");
        self.last_applied = zxid;
        self.last_prepared = self.last_prepared.max(zxid);
        self.digests.forget_prepared();
        self.znodes.finish(zxid);
    }

    /// The node as the last applied transaction left it: for the core that owns the writer.
    pub fn node(&self, path: &str) -> Option<NodeRef<'_>> {
        self.znodes.node(self.znodes.key(path))
    }

    /// Fetches into the caches what preparing or applying writes to these paths will touch. To be called with the paths
    /// of a batch before its first request is prepared; on a tree of a million znodes it takes most of the waiting for
    /// memory out of each (docs/internals/design-decisions.md, "Lists, counts and watches"). Has no other effect.
    pub fn prefetch<P: AsRef<[u8]>>(&self, paths: impl IntoIterator<Item = P>) {
        self.prefetch_hashes(paths.into_iter().map(|path| self.znodes.hash(path.as_ref())));
    }

    /// The same for drafts. The znodes of a multi are fetched when it is prepared.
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

    /// The sessions of the database.
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// The paths of a session's ephemerals, in path order; getEphemerals (OP25) filters them by prefix.
    pub fn ephemerals_of(&self, session: SessionId) -> impl Iterator<Item = &str> {
        self.owned.of(session)
    }

    /// Sessions that own ephemerals, ordered by id; some may not exist any more after a load (S8).
    pub fn ephemeral_owners(&self) -> Vec<SessionId> {
        self.owned.owners()
    }

    /// Number of ephemeral nodes (`zk_ephemerals_count`).
    pub fn ephemerals_count(&self) -> usize {
        self.owned.ephemeral_count()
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
        self.acls.len()
    }

    /// Nodes with prepared, not yet applied changes.
    pub fn pending_count(&self) -> usize {
        self.overlay.len()
    }

    /// Old versions and deleted nodes that readers may still need.
    pub fn waiting_count(&self) -> usize {
        self.znodes.waiting()
    }

    /// Registered readers and snapshots, including those dropped since the writer last looked.
    pub fn reader_count(&self) -> usize {
        self.znodes.reader_count()
    }

    /// For an idle writer: frees old versions, deleted nodes and ACLs that no reader needs, in at most `steps_max` short steps.
    /// Returns how many it took; after 0, nothing more can be freed until a reader moves on.
    pub fn reclaim(&mut self, steps_max: usize) -> usize {
        let steps = self.znodes.reclaim(steps_max);
        steps + self.acls.sweep(steps_max - steps)
    }

    /// Frees at once every old version that no reader needs. Takes as long as it takes: for the end of recovery, measurements and tests.
    pub fn settle(&mut self) {
        self.znodes.settle();
        self.znodes.release_memory(Release::Regions, usize::MAX);
    }

    /// Cores besides `known` that may have a watch on something that changed: OR of their bits. To be called after the batch was pushed to every lane.
    pub fn interested_cores<'c>(&self, changes: impl IntoIterator<Item = &'c Change>, known: u64) -> u64 {
        self.interest.cores_besides(known, changes, |path| self.znodes.key(path).hash)
    }

    /// Looks at up to `look_max` containers and TTL nodes behind `after` in path order (empty: from the start) and
    /// returns those that may go now (T21, T22), with the path to go on after: `None` when all have been looked at. The
    /// caller posts a deleteContainer for each. Each look costs a look-up, so a round over many is made in parts.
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

    /// Whether the node is a container or a TTL node that may go now: it has no children, and a container had one
    /// before, or was not touched for longer than `never_used_ms` (0 spares those that never had a child); a TTL node
    /// was not set for longer than its time. Time is the wall clock in milliseconds (R16).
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
