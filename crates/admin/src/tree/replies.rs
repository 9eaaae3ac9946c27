//! The reply to `/console/tree`: the `Znode` of `replies.d.ts`. Fields that an ACL hides are left out.

use super::sizes::SubtreeSize;
use serde::Serialize;
use zkfast_tree::{NodeRef, acl, owned::Owner};
use zkfast_wire::Acl;

#[derive(Serialize)]
pub(super) struct ZnodeReply {
    pub(super) path: String,
    pub(super) may_read: bool,
    #[serde(flatten)]
    pub(super) readable: Option<ReadableFields>,
    #[serde(flatten)]
    pub(super) metadata: Option<ZnodeMetadata>,
}

/// The fields that need the read permission.
#[derive(Serialize)]
pub(super) struct ReadableFields {
    #[serde(flatten)]
    pub(super) listing: ChildListing,
    #[serde(flatten)]
    pub(super) size: SizeFields,
    /// The ephemeral znodes in the subtree.
    pub(super) ephemerals: usize,
    /// The zxid at which the sizes were counted, such as `0x1f`.
    pub(super) counted_at: String,
    /// Like an HTTP ETag, this text changes with the data. The caller sends it back in the parameter `known`.
    pub(super) data_tag: String,
    /// In Base64, or null. It is left out if the caller's `known` equals `data_tag`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) data: Option<Option<String>>,
}

#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum ChildListing {
    /// `found` has the paths of the descendants whose names contain the search text. `is_cut` is true if the
    /// search stopped at a limit.
    Search { found: Vec<String>, is_cut: bool },
    /// `matching` counts the children on all pages whose names contain the filter text. `is_cut` is true if
    /// this page is not the last, or is incomplete.
    Page { children: Vec<ChildRow>, matching: usize, is_cut: bool },
}

#[derive(Serialize)]
pub(super) struct ChildRow {
    pub(super) name: String,
    #[serde(flatten)]
    pub(super) readable: Option<ReadableChild>,
}

#[derive(Serialize)]
pub(super) struct ReadableChild {
    /// The `numChildren` and the `dataLength` of its stat.
    children: i32,
    bytes: i32,
    is_ephemeral: bool,
    kind: &'static str,
    #[serde(flatten)]
    size: SizeFields,
}

impl ReadableChild {
    pub(super) fn of(child: NodeRef<'_>, size: Option<SubtreeSize>) -> Self {
        let stat = child.stat();
        Self {
            children: stat.num_children,
            bytes: stat.data_length,
            is_ephemeral: stat.ephemeral_owner.0 != 0,
            kind: kind(child),
            size: SizeFields::of(child, size),
        }
    }
}

#[derive(Serialize)]
pub(super) struct SizeFields {
    descendants: usize,
    /// The count is incomplete, so `descendants` and `subtree_bytes` are lower bounds.
    has_more_descendants: bool,
    subtree_bytes: u64,
    has_unreadable: bool,
}

impl SizeFields {
    /// `size` may be older than `node`, or missing, so the node's own children and data are the minimum.
    pub(super) fn of(node: NodeRef<'_>, size: Option<SubtreeSize>) -> Self {
        let children = node.num_children() as usize;
        let uncounted = SubtreeSize { is_cut: children > 0, ..SubtreeSize::default() };
        let size = size.filter(|_| children > 0).unwrap_or(uncounted);
        Self {
            descendants: size.znodes.saturating_sub(1).max(children),
            has_more_descendants: size.is_cut,
            subtree_bytes: size.bytes.max(node.data_bytes() as u64),
            has_unreadable: size.has_unreadable,
        }
    }
}

/// The fields that `exists` and `getACL` would return. They need the read or the admin permission.
#[derive(Serialize)]
pub(super) struct ZnodeMetadata {
    stat: ZnodeStat,
    acl: Vec<AclEntry>,
}

#[derive(Serialize)]
struct AclEntry {
    scheme: String,
    id: String,
    perms: i32,
}

/// Zxids and session ids are strings, because JavaScript's numbers cannot hold them.
#[derive(Serialize)]
struct ZnodeStat {
    czxid: String,
    mzxid: String,
    pzxid: String,
    ctime: i64,
    mtime: i64,
    version: i32,
    cversion: i32,
    aversion: i32,
    ephemeral_owner: String,
    data_length: i32,
    num_children: i32,
    kind: &'static str,
    ttl_ms: Option<i64>,
}

impl ZnodeMetadata {
    /// Only a caller with the admin permission sees the hashes of passwords.
    pub(super) fn of(node: NodeRef<'_>, is_admin: bool) -> Self {
        let entries = node.acl().iter().map(|entry| {
            let Acl { id, perms } = if is_admin { entry.clone() } else { acl::masked(entry) };
            AclEntry { scheme: id.scheme.into_owned(), id: id.id.into_owned(), perms: perms.0 }
        });
        let stat = node.stat();
        let stat = ZnodeStat {
            czxid: stat.czxid.to_string(),
            mzxid: stat.mzxid.to_string(),
            pzxid: stat.pzxid.to_string(),
            ctime: stat.ctime_ms,
            mtime: stat.mtime_ms,
            version: stat.version,
            cversion: stat.cversion,
            aversion: stat.aversion,
            ephemeral_owner: stat.ephemeral_owner.to_string(),
            data_length: stat.data_length,
            num_children: stat.num_children,
            kind: kind(node),
            ttl_ms: if let Owner::Ttl(ms) = node.owner() { Some(ms) } else { None },
        };
        Self { stat, acl: entries.collect() }
    }
}

fn kind(node: NodeRef<'_>) -> &'static str {
    match node.owner() {
        Owner::Nobody => "persistent",
        Owner::Session(_) => "ephemeral",
        Owner::Container => "container",
        Owner::Ttl(_) => "TTL",
    }
}

/// Whether the console may change znodes (`admin.console.writable`), and the size of its largest request
/// (`jute.maxbuffer`).
#[derive(Serialize)]
pub(super) struct EditLimits {
    pub(super) is_writable: bool,
    pub(super) bytes_max: usize,
}
