//! Writes and loads a snapshot's body: sessions, ACL map, nodes and end mark (rows P20-P23, P30, P32, S8).
//!
//! A [`SnapshotWriter`] runs on a helper thread. It is a reader pinned at one zxid, so the snapshot is exact,
//! and writes continue. Loading also accepts Apache's *fuzzy* snapshots, which contain parts of later
//! transactions. In this file, a *list* is an ACL.

use crate::{
    NodeBatch, Tree, TreeConfig, TreeLoader,
    acl::{AclList, OPEN_ID},
    digest::{self, recompute_crc},
    path,
    znodes::{NodeRef, ZnodeReader},
};
use bytes::BufMut;
use hashbrown::HashSet;
use std::{
    borrow::Cow,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use zkfast_mvcc::Owner;
use zkfast_wire::{Acl, DecodeError, Decoder, SessionId, StatPersisted, Zxid, jute};

/// A chunk ends after the node that makes it this long.
const CHUNK_BYTES: usize = 256 * 1024;
/// The nodes that one chunk visits while the ACLs in use are collected.
const CHUNK_NODES: usize = 16 * 1024;
/// Up to this many ACLs are all referenced at once when the snapshot begins, which takes about 40 µs. With
/// more, the snapshot's thread walks the nodes to find those in use.
const LISTS_AT_ONCE: usize = 4096;

/// Writes one snapshot, chunk by chunk. `Send`: to be moved to a helper thread.
pub struct SnapshotWriter {
    znodes: ZnodeReader,
    stage: Stage,
    node_count: usize,
    progress_bytes: u64,
    /// The estimated memory of the tree, which is larger than its snapshot.
    tree_bytes: u64,
    /// The sum of the CRCs of the nodes written so far.
    digest: u64,
    running_digest: Option<i64>,
    /// Shared with the tree, and set if the two digests differ.
    is_damaged: Arc<AtomicBool>,
}

/// The next section of the snapshot.
enum Stage {
    Sessions {
        sessions: Vec<(SessionId, i32)>,
        written: usize,
        /// `None` if there are more than [`LISTS_AT_ONCE`].
        lists: Option<Vec<Arc<AclList>>>,
    },
    Lists {
        lists: Vec<Arc<AclList>>,
        written: usize,
    },
    /// Two walks over the nodes, currently at the path `at`. The first collects the ids of the ACLs in use
    /// into `unwritten`, because their count precedes them. The second, with `is_counted`, writes them.
    Collecting {
        at: String,
        unwritten: HashSet<i64>,
        is_counted: bool,
    },
    Nodes {
        at: String,
    },
    Done,
    Cancelled,
}

impl SnapshotWriter {
    /// The last transaction whose effects are in the snapshot.
    pub fn zxid(&self) -> Zxid {
        self.znodes.view()
    }

    /// Nodes written so far, the root counted once.
    pub fn node_count(&self) -> usize {
        self.node_count
    }

    /// The digest of the tree at this zxid (P33) once the last chunk is written, with [`DIGEST_VERSION`].
    ///
    /// [`DIGEST_VERSION`]: Self::DIGEST_VERSION
    pub fn digest(&self) -> Option<i64> {
        matches!(self.stage, Stage::Done).then_some(self.digest as i64)
    }

    /// False if the snapshot was cancelled, or is complete and its digest differs from the tree's running
    /// one.
    pub fn digest_agrees(&self) -> bool {
        !self.is_cancelled()
            && self.digest().zip(self.running_digest).is_none_or(|(counted, running)| counted == running)
    }

    /// Declares that the server can do without this snapshot, so it is cancelled instead of slowing writes.
    pub fn make_optional(&self) {
        self.znodes.make_optional();
    }

    /// Whether writes wait for this snapshot, so that it must not pause.
    pub fn is_hurried(&self) -> bool {
        self.znodes.is_hurried()
    }

    /// Whether the snapshot has ended early, because the tree's writer has cancelled its [pin](Tree::pins).
    pub fn is_cancelled(&self) -> bool {
        matches!(self.stage, Stage::Cancelled)
    }

    /// `digestVersion` of [`digest`](Self::digest) (P25).
    pub const DIGEST_VERSION: i32 = digest::DIGEST_VERSION;

    /// Appends the next chunk of about 256 KiB to `out`, or possibly nothing. Returns false after the last
    /// chunk, and if the snapshot [is cancelled](Self::is_cancelled).
    ///
    /// Between two calls the snapshot retains only the versions at its view, however slowly the chunk is
    /// written.
    pub fn next_chunk(&mut self, out: &mut Vec<u8>) -> bool {
        if self.znodes.is_cancelled() || !self.znodes.activate() {
            if !matches!(self.stage, Stage::Done) {
                self.stage = Stage::Cancelled;
            }
            return false;
        }
        let before = out.len();
        self.stage = match std::mem::replace(&mut self.stage, Stage::Done) {
            Stage::Sessions { sessions, written, lists } => put_sessions(sessions, written, lists, out),
            Stage::Lists { lists, written } => put_lists(lists, written, out),
            Stage::Collecting { at, unwritten, is_counted } => self.collect(&at, unwritten, is_counted, out),
            Stage::Nodes { at } => self.put_nodes(&at, out),
            over @ (Stage::Done | Stage::Cancelled) => over,
        };
        // A chunk that only collects ACLs is progress too.
        self.progress_bytes += (out.len() - before).max(CHUNK_NODES) as u64;
        self.znodes.set_progress(self.progress_bytes as f32 / self.tree_bytes as f32);
        self.znodes.idle();
        !matches!(self.stage, Stage::Done)
    }

    fn node(&self, path: &str) -> NodeRef<'_> {
        self.znodes.node(self.znodes.key(path)).expect("a node at the image's zxid stays while it is written")
    }

    /// Continues a walk of [`Stage::Collecting`] for one chunk.
    fn collect(&self, at: &str, mut unwritten: HashSet<i64>, is_counted: bool, out: &mut Vec<u8>) -> Stage {
        let (root, end) = (self.znodes.root(), out.len() + CHUNK_BYTES);
        let mut node = self.node(at);
        for _ in 0..CHUNK_NODES {
            match node.acl_list() {
                Some(list) if !is_counted => _ = unwritten.insert(list.id),
                Some(list) if unwritten.remove(&list.id) => put_list(list, out),
                Some(_) | None => {}
            }
            node = match node.next_in_walk(root) {
                Some(next) => next,
                None if is_counted => return Stage::Nodes { at: path::ROOT.to_owned() },
                None => {
                    jute::put_count(out, unwritten.len());
                    return Stage::Collecting { at: path::ROOT.to_owned(), unwritten, is_counted: true };
                }
            };
            if out.len() >= end {
                break;
            }
        }
        Stage::Collecting { at: node.path().to_owned(), unwritten, is_counted }
    }

    fn put_nodes(&mut self, at: &str, out: &mut Vec<u8>) -> Stage {
        let end = out.len() + CHUNK_BYTES;
        let (mut count, mut sum) = (0, 0_u64);
        let root = self.znodes.root();
        let mut node = self.node(at);
        let mut prefetched = 0;
        let stage = loop {
            if count >= prefetched {
                prefetched = count + node.prefetch_siblings();
            }
            put_node(&node, out);
            count += 1;
            sum = sum.wrapping_add(recompute_crc(&node));
            // The root must stay readable, because each chunk looks it up.
            if !node.is_root() {
                self.znodes.pass(node);
            }
            match node.next_in_walk(root) {
                Some(next) => node = next,
                None => {
                    jute::put_text(out, path::ROOT);
                    break Stage::Done;
                }
            }
            if out.len() >= end {
                break Stage::Nodes { at: node.path().to_owned() };
            }
        };
        self.node_count += count;
        self.digest = self.digest.wrapping_add(sum);
        if matches!(stage, Stage::Done)
            && self.running_digest.is_some_and(|running| running != self.digest as i64)
        {
            self.is_damaged.store(true, Ordering::Relaxed);
        }
        stage
    }
}

fn put_sessions(
    sessions: Vec<(SessionId, i32)>,
    mut written: usize,
    lists: Option<Vec<Arc<AclList>>>,
    out: &mut Vec<u8>,
) -> Stage {
    let end = out.len() + CHUNK_BYTES;
    if written == 0 {
        jute::put_count(out, sessions.len());
    }
    while written < sessions.len() && out.len() < end {
        let (session, timeout_ms) = sessions[written];
        out.put_i64(session.0);
        out.put_i32(timeout_ms);
        written += 1;
    }
    match lists {
        _ if written < sessions.len() => Stage::Sessions { sessions, written, lists },
        Some(lists) => Stage::Lists { lists, written: 0 },
        None => Stage::Collecting { at: path::ROOT.to_owned(), unwritten: HashSet::new(), is_counted: false },
    }
}

fn put_lists(lists: Vec<Arc<AclList>>, mut written: usize, out: &mut Vec<u8>) -> Stage {
    let end = out.len() + CHUNK_BYTES;
    if written == 0 {
        jute::put_count(out, lists.len());
    }
    while written < lists.len() && out.len() < end {
        put_list(&lists[written], out);
        written += 1;
    }
    if written < lists.len() {
        return Stage::Lists { lists, written };
    }
    Stage::Nodes { at: path::ROOT.to_owned() }
}

fn put_list(list: &AclList, out: &mut Vec<u8>) {
    out.put_i64(list.id);
    Acl::encode_list(&list.entries, out);
}

fn put_node(node: &NodeRef<'_>, out: &mut Vec<u8>) {
    jute::put_text(out, if node.is_root() { "" } else { node.path() });
    jute::put_buffer(out, node.data());
    out.put_i64(node.acl_list().map_or(OPEN_ID, |list| list.id));
    out.put_slice(&node.persisted().to_bytes());
}

impl Tree {
    /// Begins a snapshot at the last applied transaction. This copies the sessions; the nodes are read later.
    pub fn snapshot(&mut self) -> SnapshotWriter {
        let lists = (self.acls.lists().len() <= LISTS_AT_ONCE).then(|| self.acls.lists().to_vec());
        let sessions = self.sessions.iter().collect();
        let stage = Stage::Sessions { sessions, written: 0, lists };
        let running_digest = self.config.has_digests.then(|| self.digest());
        let mut znodes = self.znodes.new_reader(true, None);
        znodes.idle();
        let is_damaged = Arc::clone(&self.digests.is_damaged);
        let tree_bytes = self.memory_bytes();
        SnapshotWriter {
            znodes,
            stage,
            node_count: 0,
            progress_bytes: 0,
            tree_bytes,
            digest: 0,
            running_digest,
            is_damaged,
        }
    }

    /// Deletes the ephemerals whose session does not exist (S8), and returns their number. Call it once,
    /// after loading the snapshot and the log and before any read. TTL nodes are kept, also without
    /// `extendedTypesEnabled`.
    ///
    /// Fails if such a node has children, and so cannot be an ephemeral. Others may be deleted by then.
    pub fn remove_dead_ephemerals(&mut self) -> Result<usize, EphemeralParent> {
        let mut removed = 0;
        for session in self.ephemeral_owners() {
            if self.sessions.contains(session) {
                continue;
            }
            let paths: Vec<String> = self.ephemerals_of(session).map(str::to_owned).collect();
            for path in paths {
                if self.node(&path).is_some_and(|node| node.num_children() > 0) {
                    return Err(EphemeralParent { path, owner: session });
                }
                if !encodes_ttl(session) {
                    removed += usize::from(self.delete_node(self.last_applied, &path).is_some());
                }
            }
        }
        Ok(removed)
    }

    /// The paths of the TTL nodes that cannot expire because `extendedTypesEnabled` is off.
    pub fn disabled_ttl_nodes(&self) -> impl Iterator<Item = &str> {
        let owners = self.ephemeral_owners().into_iter();
        owners
            .filter(|owner| encodes_ttl(*owner) && !self.sessions.contains(*owner))
            .flat_map(|owner| self.ephemerals_of(owner))
    }
}

/// Whether an owner is the stored form of a TTL. Without `extendedTypesEnabled` Apache takes it for an expired session, and deletes
/// its znodes at the start.
fn encodes_ttl(owner: SessionId) -> bool {
    matches!(Owner::decode(owner.0, true), Owner::Ttl(_))
}

/// A node that looks like an ephemeral of an ended session, but has children. It is a TTL node (T18), whose
/// owner cannot be distinguished from a session id without `extendedTypesEnabled`. Apache deletes such a
/// node, and loses its children with the next snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{path} belongs to session {owner:?}, which is gone, and has children: a TTL node needs extendedTypesEnabled=true"
)]
pub struct EphemeralParent {
    /// The node.
    pub path: String,
    /// Its owner.
    pub owner: SessionId,
}

/// Why a snapshot cannot be loaded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotDecodeError {
    /// The bytes end early, or a field is invalid.
    #[error("the snapshot cannot be decoded: {0}")]
    Decode(#[from] DecodeError),
    /// A node came before its parent, or twice.
    #[error("node {path:?} at byte {offset} has no parent or came before")]
    Misplaced {
        /// The node.
        path: String,
        /// The node's byte offset.
        offset: usize,
    },
}

pub(crate) fn misplaced_node(path: &str, offset: usize) -> SnapshotDecodeError {
    SnapshotDecodeError::Misplaced { path: path.to_owned(), offset }
}

/// A node as a snapshot holds it.
pub(crate) struct SnapshotNode<'a> {
    /// The node's byte offset.
    pub(crate) offset: usize,
    pub(crate) path: Cow<'a, str>,
    pub(crate) data: Option<&'a [u8]>,
    pub(crate) acl_id: i64,
    pub(crate) stat: StatPersisted,
}

impl<'a> SnapshotNode<'a> {
    /// `None` at the end mark (P23).
    #[inline(always)]
    pub(crate) fn decode(decoder: &mut Decoder<'a>) -> Result<Option<Self>, DecodeError> {
        let offset = decoder.offset();
        let path = match decoder.text("image.node.path")? {
            path if path == path::ROOT => return Ok(None),
            path if path.is_empty() => Cow::Borrowed(path::ROOT),
            path => path,
        };
        let data = decoder.buffer("image.node.data")?;
        let acl_id = decoder.i64("image.node.acl")?;
        Ok(Some(Self { offset, path, data, acl_id, stat: StatPersisted::decode(decoder)? }))
    }
}

/// The number of sessions, of ACLs or of an ACL's entries, each of which takes at least 12 bytes.
///
/// Java reads a count below -1 as 0. No server writes one, and learners and the tools treat it as damage.
pub(crate) fn decode_count(decoder: &mut Decoder<'_>, expected: &'static str) -> Result<usize, DecodeError> {
    match decoder.clone().i32(expected)? {
        count @ ..-1 => Err(decoder.error(expected, jute::Reason::Length(count))),
        _ => Ok(decoder.count(12, expected)?.unwrap_or(0)),
    }
}

/// The entries of one ACL in the ACL map.
pub(crate) fn decode_acl<'a>(decoder: &mut Decoder<'a>) -> Result<Vec<Acl<'a>>, DecodeError> {
    (0..decode_count(decoder, "image.acls.list")?).map(|_| Acl::decode(decoder)).collect()
}

/// A decoder at the first node, after the sessions and the ACL map.
pub(crate) fn skip_to_nodes(bytes: &[u8]) -> Result<Decoder<'_>, DecodeError> {
    let mut decoder = Decoder::new(bytes);
    for _ in 0..decode_count(&mut decoder, "image.sessions")? {
        decoder.i64("image.sessions.id")?;
        decoder.i32("image.sessions.timeout")?;
    }
    for _ in 0..decode_count(&mut decoder, "image.acls")? {
        decoder.i64("image.acls.id")?;
        decode_acl(&mut decoder)?;
    }
    Ok(decoder)
}

/// Builds a tree from a snapshot. Also returns the number of bytes consumed, which the checksum follows
/// (P24). Invalid bytes cause an error, and never a panic.
///
/// The caller then sets the snapshot's zxid with [`Tree::set_last_applied`], replays the log, and calls
/// [`Tree::remove_dead_ephemerals`].
pub fn load(config: TreeConfig, bytes: &[u8]) -> Result<(Tree, usize), SnapshotDecodeError> {
    let (mut loader, mut nodes) = TreeLoader::begin(config, bytes)?;
    let mut batch = NodeBatch::default();
    while nodes.fill(&mut batch)? {
        loader.add(&batch)?;
    }
    loader.finish(&nodes)
}
