//! The tree's digest, which is equal for equal trees (rows P33, P34; Java's `DigestCalculator`, version 2,
//! and `AdHash`).
//!
//! It is the sum of a CRC-32 of each node's path, data and stat. Each node stores its CRC, so a change
//! subtracts the old one and adds the new one. CRC-32 is linear: if only the stat changes, as a parent's does
//! with each child, the new CRC is the old one combined with the CRC of the stat's *difference*.
//!
//! There are two sums: after the last applied transaction, and after the last prepared one. A leader writes
//! the second into each transaction, and each server compares it with its first after applying.
//!
//! Apache hashes a path in Java's default charset. Before Java 18 that is ASCII under `LC_ALL=C`, with `?`
//! for every other character. Such a digest matches too. Its offset from ours is computed by one walk at the
//! first mismatch, and kept up to date from then on.

use crate::{
    Tree, path,
    znodes::{ChildCounters, NodeRef, Znodes, subtree},
};
use crc32fast::Hasher;
use std::{
    collections::VecDeque,
    sync::{
        Arc, LazyLock, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};
use zkfast_wire::{StatPersisted, Zxid, txn::TxnDigest};

/// The `digestVersion` of this digest, on disk and on the wire.
pub const DIGEST_VERSION: i32 = 2;
/// The digest is recorded for the command `hash` at this interval of zxids (Java's `DIGEST_LOG_INTERVAL`).
const LOG_INTERVAL: i64 = 128;
/// The most digests that are recorded (Java's `DIGEST_LOG_LIMIT`): 24 kB.
const LOG_MAX: usize = 1024;
const STAT_BYTES: usize = StatPersisted::ENCODED_BYTES;
/// Path, data and stat are copied together up to this length, so that one call hashes them: three short calls cost twice as much.
const COPIED_BYTES_MAX: usize = 256;

/// A new hasher detects the CPU's features, and a clone does not.
static HASHER: LazyLock<Hasher> = LazyLock::new(Hasher::new);

/// Nodes below `/zookeeper` are left out of the digest, because Apache's quota statistics differ between
/// servers.
#[inline]
fn is_hashed(path: &str) -> bool {
    !path.starts_with("/zookeeper/")
}

/// A stat as Apache hashes it. Unlike in a snapshot, `pzxid` comes third.
#[inline(always)]
fn stat_bytes(stat: &StatPersisted) -> [u8; STAT_BYTES] {
    let mut bytes = [0; STAT_BYTES];
    bytes[0..8].copy_from_slice(&stat.czxid.0.to_be_bytes());
    bytes[8..16].copy_from_slice(&stat.mzxid.0.to_be_bytes());
    bytes[16..24].copy_from_slice(&stat.pzxid.0.to_be_bytes());
    bytes[24..32].copy_from_slice(&stat.ctime_ms.to_be_bytes());
    bytes[32..40].copy_from_slice(&stat.mtime_ms.to_be_bytes());
    bytes[40..44].copy_from_slice(&stat.version.to_be_bytes());
    bytes[44..48].copy_from_slice(&stat.cversion.to_be_bytes());
    bytes[48..52].copy_from_slice(&stat.aversion.to_be_bytes());
    bytes[52..60].copy_from_slice(&stat.ephemeral_owner.to_be_bytes());
    bytes
}

/// The CRC that a node contributes to the digest.
#[inline(always)]
pub(crate) fn node_crc(path: &str, data: Option<&[u8]>, stat: &StatPersisted) -> u32 {
    if is_hashed(path) { crc_of(path, data, stat) } else { 0 }
}

#[inline(always)]
fn crc_of(path: &str, data: Option<&[u8]>, stat: &StatPersisted) -> u32 {
    let (path, data) = (if path == path::ROOT { b"" } else { path.as_bytes() }, data.unwrap_or_default());
    let (mut crc, content_bytes) = (HASHER.clone(), path.len() + data.len());
    if let Some(start) = (COPIED_BYTES_MAX - STAT_BYTES).checked_sub(content_bytes) {
        let mut bytes = [0; COPIED_BYTES_MAX];
        bytes[COPIED_BYTES_MAX - STAT_BYTES..].copy_from_slice(&stat_bytes(stat));
        bytes[start..][..path.len()].copy_from_slice(path);
        bytes[start + path.len()..][..data.len()].copy_from_slice(data);
        crc.update(&bytes[start..]);
    } else {
        crc.update(path);
        crc.update(data);
        crc.update(&stat_bytes(stat));
    }
    crc.finalize()
}

/// The CRC of a node with a stat of zeros. It is most of the work, and does not depend on the order of
/// writes.
pub(crate) fn content_crc(path: &str, data: Option<&[u8]>) -> u32 {
    crc_of(path, data, &StatPersisted::default())
}

/// Computes the bits by which a node's CRC changes with its stat.
#[derive(Debug)]
struct StatHasher(Hasher);

impl Default for StatHasher {
    fn default() -> Self {
        // crc32fast inverts the register before and after hashing. A difference needs neither inversion.
        Self(Hasher::new_with_initial(u32::MAX))
    }
}

impl StatHasher {
    /// The change from a stat of zeros to this stat.
    #[inline(always)]
    fn of(&self, stat: &StatPersisted) -> u32 {
        // Leading zeros do not change a register of 0, and multiples of 16 bytes hash fastest.
        let mut bytes = [0; 64];
        bytes[64 - STAT_BYTES..].copy_from_slice(&stat_bytes(stat));
        let mut hasher = self.0.clone();
        hasher.update(&bytes);
        !hasher.finalize()
    }

    #[inline(always)]
    fn between(&self, before: &StatPersisted, after: &StatPersisted) -> u32 {
        self.of(&StatPersisted {
            czxid: Zxid(before.czxid.0 ^ after.czxid.0),
            mzxid: Zxid(before.mzxid.0 ^ after.mzxid.0),
            pzxid: Zxid(before.pzxid.0 ^ after.pzxid.0),
            ctime_ms: before.ctime_ms ^ after.ctime_ms,
            mtime_ms: before.mtime_ms ^ after.mtime_ms,
            version: before.version ^ after.version,
            cversion: before.cversion ^ after.cversion,
            aversion: before.aversion ^ after.aversion,
            ephemeral_owner: before.ephemeral_owner ^ after.ephemeral_owner,
        })
    }
}

/// The CRC that `prepare` has computed for a change of a node. It is valid only if the node's CRC is
/// `before`. Otherwise the CRC is recomputed, so that the difference shows as a mismatch.
#[derive(Clone, Copy)]
pub(crate) struct PlannedCrc {
    pub(crate) before: u32,
    pub(crate) after: u32,
    /// The counters that go with `after`.
    pub(crate) counters: ChildCounters,
}

/// Recomputes a node's CRC from its contents, without using the stored one.
pub(crate) fn recompute_crc(node: &NodeRef<'_>) -> u64 {
    node_crc(node.path(), node.data(), &node.persisted()).into()
}

/// By how much a node's CRC changes if its path is hashed as ASCII.
#[cold]
fn ascii_offset_of(node: &NodeRef<'_>) -> i64 {
    let path = node.path();
    if path.is_ascii() || !is_hashed(path) {
        return 0;
    }
    let ascii = path.replace(|character: char| !character.is_ascii(), "?");
    // The CRC is linear, so only the length of the data and the stat matters.
    let mut change =
        Hasher::new_with_initial(crc32fast::hash(path.as_bytes()) ^ crc32fast::hash(ascii.as_bytes()));
    change.combine(&Hasher::new_with_initial_len(0, (node.data_bytes() + STAT_BYTES) as u64));
    i64::from(node.crc() ^ change.finalize()) - i64::from(node.crc())
}

fn all_nodes(znodes: &Znodes) -> impl Iterator<Item = NodeRef<'_>> {
    let root = znodes.node(znodes.key(path::ROOT)).expect("there is always a root");
    subtree(Some(root))
}

/// The tree's digest after one transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LoggedDigest {
    /// The transaction.
    pub zxid: Zxid,
    /// The digest, of [`DIGEST_VERSION`].
    pub digest: i64,
}

/// The running digest does not match the digest in the last applied transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DigestDifference {
    /// The last transaction before the digests began to differ.
    pub after: Zxid,
    /// This tree's digest minus the transaction's. Never 0, and equal on servers with equal trees.
    pub delta: i64,
}

/// The two sums, and the results of comparing them. Only the writer uses it.
#[derive(Debug, Default)]
pub(crate) struct Digests {
    /// `digest.enabled`.
    pub(crate) is_enabled: bool,
    applied: u64,
    /// The sum after the last prepared transaction.
    pub(crate) prepared: u64,
    /// The sum of [`ascii_offset_of`] over the applied nodes. Unset until a digest differs from `applied`.
    ascii_offset: OnceLock<i64>,
    /// A loaded snapshot may be fuzzy up to this transaction (P30), after which it has this digest (P25).
    expected: Option<LoggedDigest>,
    /// After this transaction, the tree did not have the snapshot's digest. The snapshot is damaged, or was
    /// one transaction ahead of its digest. The next transaction from another server shows which.
    suspect: Option<Zxid>,
    /// The tree was loaded from a snapshot that may already contain any number of the next transactions.
    is_fuzzy: bool,
    /// The last transaction whose digest was compared, or else that of the loaded snapshot.
    last_compared: Zxid,
    /// The number of compared digests, without those of transactions that were prepared here.
    comparisons: u64,
    difference: Option<DigestDifference>,
    /// Set by a snapshot writer whose recomputed digest is not the running one.
    pub(crate) is_damaged: Arc<AtomicBool>,
    mismatches: u64,
    last_mismatch: Option<Zxid>,
    log: VecDeque<LoggedDigest>,
    stat_hasher: StatHasher,
}

impl Digests {
    pub(crate) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, ..Self::default() }
    }

    /// The CRC that a node with these contents will have.
    pub(crate) fn crc(&self, path: &str, data: Option<&[u8]>, stat: &StatPersisted) -> u32 {
        if self.is_enabled { node_crc(path, data, stat) } else { 0 }
    }

    /// Like `crc`, but from the node's [`content_crc`].
    #[inline(always)]
    pub(crate) fn crc_of_content(&self, path: &str, content_crc: u32, stat: &StatPersisted) -> u32 {
        if self.is_enabled && is_hashed(path) { content_crc ^ self.stat_hasher.of(stat) } else { 0 }
    }

    /// The new CRC of a node whose stat changes, and whose CRC was `crc`.
    #[inline(always)]
    pub(crate) fn crc_of_stat(
        &self,
        path: &str,
        crc: u32,
        before: &StatPersisted,
        after: &StatPersisted,
    ) -> u32 {
        if self.is_enabled && is_hashed(path) { crc ^ self.stat_hasher.between(before, after) } else { 0 }
    }

    /// The CRC of a missing node is 0.
    pub(crate) fn replace_prepared_crc(&mut self, before: u32, after: u32) {
        self.prepared = self.prepared.wrapping_sub(before.into()).wrapping_add(after.into());
    }

    pub(crate) fn replace_applied_crc(&mut self, before: u32, after: u32) {
        self.applied = self.applied.wrapping_sub(before.into()).wrapping_add(after.into());
    }

    /// Maintains `ascii_offset`. Call it with -1 before a node changes or is deleted, and with 1 once the
    /// node has its new CRC.
    #[inline(always)]
    pub(crate) fn update_ascii_offset(&mut self, node: &NodeRef<'_>, sign: i64) {
        if let Some(offset) = self.ascii_offset.get_mut() {
            *offset += sign * ascii_offset_of(node);
        }
    }

    /// Gives a node whose stat changes its new CRC.
    #[inline(always)]
    pub(crate) fn apply_stat(&mut self, node: &NodeRef<'_>, crc: u32) {
        self.update_ascii_offset(node, -1);
        self.replace_applied_crc(node.crc(), crc);
        node.set_crc(crc);
        self.update_ascii_offset(node, 1);
    }

    /// Whether `digest` is that of the applied nodes, with their paths in UTF-8 or in ASCII.
    #[inline(always)]
    fn matches(&self, digest: i64, znodes: &Znodes) -> bool {
        let walk = || all_nodes(znodes).map(|node| ascii_offset_of(&node)).sum();
        let offset = digest.wrapping_sub(self.applied as i64);
        offset == 0 || offset == *self.ascii_offset.get_or_init(walk)
    }

    /// Updates the CRC of `parent`, whose counters are about to become `counters`.
    #[inline(always)]
    pub(crate) fn apply_counters(
        &mut self,
        parent: &NodeRef<'_>,
        counters: ChildCounters,
        planned: Option<PlannedCrc>,
    ) {
        if !self.is_enabled {
            return;
        }
        let ChildCounters { cversion, pzxid } = counters;
        let crc = match planned {
            Some(planned) if planned.before == parent.crc() && planned.counters == counters => planned.after,
            _ => {
                let before = parent.persisted();
                self.crc_of_stat(
                    parent.path(),
                    parent.crc(),
                    &before,
                    &StatPersisted { cversion, pzxid, ..before },
                )
            }
        };
        self.apply_stat(parent, crc);
    }

    /// Updates the CRC of a node that has just been created, or has new data.
    #[inline(always)]
    pub(crate) fn apply_data(
        &mut self,
        node: &NodeRef<'_>,
        planned: Option<PlannedCrc>,
        content_crc: Option<u32>,
    ) {
        if !self.is_enabled {
            return;
        }
        let crc = match (planned, content_crc) {
            (Some(planned), _) if planned.before == node.crc() => planned.after,
            (_, Some(content_crc)) => self.crc_of_content(node.path(), content_crc, &node.persisted()),
            _ => node_crc(node.path(), node.data(), &node.persisted()),
        };
        self.replace_applied_crc(node.crc(), crc);
        node.set_crc(crc);
        self.update_ascii_offset(node, 1);
    }

    /// Call this when no prepared transaction remains unapplied.
    pub(crate) fn forget_prepared(&mut self) {
        self.prepared = self.applied;
    }

    /// Compares the sum with the `digest` in the transaction just applied (P34). A transaction that was
    /// prepared here proves nothing about other servers.
    #[inline]
    pub(crate) fn check(
        &mut self,
        zxid: Zxid,
        digest: Option<TxnDigest>,
        is_prepared_here: bool,
        znodes: &Znodes,
    ) {
        if !self.is_enabled {
            return;
        }
        if is_prepared_here {
            self.count_suspect();
        }
        let digest = digest.filter(|digest| digest.version == DIGEST_VERSION);
        if let Some(expected) = self.expected {
            // Within a fuzzy snapshot's range, the tree is ahead of its transactions and cannot be compared.
            if zxid < expected.zxid {
                return;
            }
            self.expected = None;
            if zxid == expected.zxid && !self.matches(expected.digest, znodes) {
                self.suspect = Some(zxid);
            }
        }
        if zxid.0 % LOG_INTERVAL == 0 {
            if self.log.len() == LOG_MAX {
                self.log.pop_front();
            }
            self.log.push_back(LoggedDigest { zxid, digest: self.applied as i64 });
        }
        // The suspect transaction carries the snapshot's own digest, so it proves nothing new.
        let Some(digest) = digest.filter(|_| self.suspect != Some(zxid)) else { return };
        match self.matches(digest.digest, znodes) {
            true => (self.suspect, self.difference) = (None, None),
            false => self.note_mismatch(zxid, (self.applied as i64).wrapping_sub(digest.digest)),
        }
        self.last_compared = zxid;
        self.comparisons += u64::from(!is_prepared_here);
    }

    #[cold]
    fn note_mismatch(&mut self, zxid: Zxid, delta: i64) {
        let after = self.difference.map_or(self.last_compared, |earlier| earlier.after);
        self.difference = Some(DigestDifference { after, delta });
        if self.is_fuzzy {
            self.suspect = Some(zxid);
        } else {
            self.count_suspect();
            self.mismatches += 1;
            self.last_mismatch = Some(zxid);
        }
    }

    /// Counts a suspected mismatch, because no later transaction can explain it.
    fn count_suspect(&mut self) {
        self.is_fuzzy = false;
        if let Some(zxid) = self.suspect.take() {
            self.mismatches += 1;
            self.last_mismatch = Some(zxid);
        }
    }
}

impl Tree {
    /// The digest of the tree after the last applied transaction. With digests disabled it is computed by a
    /// walk, at about 0.1 µs per node.
    pub fn digest(&self) -> i64 {
        if self.digests.is_enabled { self.digests.applied as i64 } else { self.recounted_digest() }
    }

    /// Computes the digest by a walk over all nodes, to test the running sum. A snapshot does that too.
    pub fn recounted_digest(&self) -> i64 {
        all_nodes(&self.znodes).map(|node| recompute_crc(&node)).fold(0, u64::wrapping_add) as i64
    }

    /// Whether another server with an equal tree can have this digest. Use it in place of a comparison with [`Tree::digest`].
    pub fn has_digest(&self, digest: i64) -> bool {
        if self.digests.is_enabled {
            self.digests.matches(digest, &self.znodes)
        } else {
            digest == self.digest()
        }
    }

    /// The number of transactions and snapshots whose digest differed from the tree's
    /// (`digest_mismatches_count`, P34), and the last of them. The tree stays in use, as in Apache. The
    /// caller logs the mismatch.
    pub fn digest_mismatches(&self) -> (u64, Option<Zxid>) {
        (self.digests.mismatches, self.digests.last_mismatch)
    }

    /// The number of transactions whose digest was compared with this tree's, unless this tree prepared them.
    #[inline]
    pub const fn digests_compared(&self) -> u64 {
        self.digests.comparisons
    }

    /// The digests for the command `hash` (P34), oldest first: after every 128th transaction, at most 1024.
    pub fn digest_log(&self) -> impl Iterator<Item = LoggedDigest> {
        self.digests.log.iter().copied()
    }

    /// Sets the digest from a loaded snapshot (P25), which the tree must have after transaction `zxid`. For a
    /// fuzzy snapshot, `zxid` may be later than the snapshot's own. Call this after
    /// [`Tree::set_last_applied`].
    ///
    /// A difference counts only once a later transaction from another server confirms it, or
    /// [`Tree::settle_digest`] is called. The reason is that Apache changes the nodes first and records the
    /// digest afterwards. A snapshot that ends between the two has a digest that lags by one transaction.
    /// Replaying that transaction changes nothing, and the tree is correct after it. (Apache itself then
    /// counts one or two mismatches.)
    pub fn expect_digest(&mut self, zxid: Zxid, version: i32, digest: i64) {
        self.digests.last_compared = self.last_applied;
        // Ignore a digest that is older than the snapshot, or that of a tree without transactions. Apache may
        // write either.
        let is_ignored = zxid < self.last_applied || zxid <= Zxid::ZERO;
        if is_ignored || version != DIGEST_VERSION || !self.digests.is_enabled {
            return;
        }
        if zxid > self.last_applied {
            self.digests.expected = Some(LoggedDigest { zxid, digest });
        } else if !self.has_digest(digest) {
            self.digests.suspect = Some(zxid);
        }
    }

    /// For a snapshot without a digest, such as a leader's. Apache writes it while transactions are applied, so it may contain
    /// parts of the next ones. Until [`Tree::settle_digest`], a mismatch is forgotten if a later digest matches.
    pub fn expect_fuzzy(&mut self) {
        (self.digests.is_fuzzy, self.digests.last_compared) = (true, self.last_applied);
    }

    /// The last transaction whose digest was compared with this tree's, and the difference if there was one.
    #[inline]
    pub fn digest_comparison(&self) -> (Zxid, Option<DigestDifference>) {
        (self.digests.last_compared, self.digests.difference.filter(|_| !self.digests.is_fuzzy))
    }

    /// Whether a snapshot of this tree has found znodes that do not match the running digest: damaged memory.
    #[inline]
    pub fn is_damaged(&self) -> bool {
        self.digests.is_damaged.load(Ordering::Relaxed)
    }

    /// Counts a difference from [`Tree::expect_digest`] as a mismatch. Call this when no transaction is left
    /// that could explain it.
    pub fn settle_digest(&mut self) {
        self.digests.count_suspect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// P33: the shortcut for a changed stat must give what the whole hash gives, or replicas would seem to differ.
    #[test]
    fn incremental_digest_equals_full_rehash() {
        let mut stat = StatPersisted {
            czxid: Zxid(0x1_0000_0007),
            mzxid: Zxid(0x1_0000_0008),
            ctime_ms: 1_700_000_000_000,
            mtime_ms: 1_700_000_000_001,
            pzxid: Zxid(0x1_0000_0007),
            ..StatPersisted::default()
        };
        let data = vec![7; COPIED_BYTES_MAX + 1];
        for data in [None, Some(&data[..0]), Some(&data[..100]), Some(&data[..])] {
            for path in ["/", "/a", "/some/longer/path-0000000001", "/zookeeper"] {
                for step in 0..9 {
                    let before = stat;
                    match step {
                        0 => stat.czxid.0 += 1,
                        1 => stat.mzxid.0 = -5,
                        2 => stat.pzxid.0 <<= 3,
                        3 => stat.ctime_ms += 77,
                        4 => stat.mtime_ms -= 1,
                        5 => stat.version = stat.version.wrapping_sub(9),
                        6 => stat.cversion += 1,
                        7 => stat.aversion -= 3,
                        _ => stat.ephemeral_owner = i64::MIN + step,
                    }
                    let crc = node_crc(path, data, &before);
                    let expected = node_crc(path, data, &stat);
                    let stats = StatHasher::default();
                    assert_eq!(crc ^ stats.between(&before, &stat), expected, "{path} step {step}");
                    assert_eq!(content_crc(path, data) ^ stats.of(&stat), expected, "{path} step {step}");
                }
            }
        }
        assert_eq!(node_crc("/zookeeper/quota", None, &stat), 0);
    }
}
