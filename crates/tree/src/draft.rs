//! A *draft* is the part of preparing a write that needs neither the tree nor the order: decoding, validating
//! paths and ACLs, hashing paths, and the CRC of path and data.
//!
//! A client core drafts a write before it submits it, which saves time on the pipeline. The pipeline drafts
//! other writes itself, with the same code. Drafting refuses nothing: an error is stored in the draft, and
//! `prepare` returns it at the right place among its checks.

use crate::{
    TreeConfig, acl, digest,
    owned::TTL_MS_MAX,
    path,
    znodes::{Key, PathHasher},
};
use bytes::Bytes;
use bytestring::ByteString;
use std::{
    borrow::Cow,
    sync::atomic::{AtomicBool, Ordering},
};
use zkfast_wire::{
    Acl, Decoder, ErrorCode, Id, OpCode, Request, not_a_write,
    request::{CreateRequest, SetDataRequest, next_part},
    restoring, system_write,
};

/// Paths share a request's body up to this length. They outlive the write, so they would keep a longer body
/// in memory.
const SHARED_BODY_BYTES_MAX: usize = 16 << 10;

/// A draft may take twice the memory of its body, plus this much. Queues of writes count only their bodies.
const EXTRA_BYTES_MAX: usize = 2048;

/// The most parts of a multi whose znodes are prefetched before the first is prepared or applied.
pub(crate) const PARTS_PREFETCHED: usize = 64;

/// A create, delete, setData or multi, ready for [`Tree::prepare_draft`](crate::Tree::prepare_draft).
#[derive(Clone, Debug)]
pub struct Draft {
    /// The seed of its path hashes.
    pub(crate) hash_seed: u64,
    pub(crate) parts: Parts,
}

impl Draft {
    /// How many parts it has, if it is a multi; else 0.
    #[inline]
    pub fn multi_parts(&self) -> usize {
        match &self.parts {
            Parts::One(..) => 0,
            Parts::Multi(parts) => parts.len(),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Parts {
    One(Part, Span),
    Multi(Vec<(Part, Span)>),
}

/// Where a znode's data lies in a request's body or in a record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    start: u32,
    /// -1 for null.
    length: i32,
}

impl Span {
    /// The span of `data`, which begins at offset `start`.
    #[inline]
    pub(crate) fn new(start: usize, data: Option<&[u8]>) -> Self {
        // Both are bounded by the length of a frame, which is an i32.
        Self { start: start as u32, length: data.map_or(-1, |data| data.len() as i32) }
    }

    /// The span of `data`, which is a slice of `body`.
    fn within(body: &[u8], data: Option<&[u8]>) -> Self {
        Self::new(data.map_or(0, |data| data.as_ptr().addr() - body.as_ptr().addr()), data)
    }

    /// The data within `bytes`, the body or record to which the span refers.
    #[inline]
    pub(crate) fn of(self, bytes: &[u8]) -> Option<&[u8]> {
        let (start, length) = (self.start as usize, usize::try_from(self.length).ok()?);
        Some(&bytes[start..start + length])
    }
}

#[derive(Clone, Copy)]
pub(crate) struct PartData<'a> {
    pub(crate) data: Option<&'a [u8]>,
    /// The path and the data in their wire form, if available. They are copied into the record unchanged.
    pub(crate) encoded: Option<&'a [u8]>,
}

impl<'a> PartData<'a> {
    /// The data of a decoded request.
    pub(crate) fn of(request: &Request<'a>) -> Self {
        let data = match request {
            Request::Create(_, create) => create.data,
            Request::SetData(set) => set.data,
            Request::Delete(_)
            | Request::Check(_)
            | Request::SetAcl(_)
            | Request::Multi(_)
            | system_write!()
            | not_a_write!() => None,
        };
        Self { data, encoded: None }
    }

    /// The data of a part that was drafted from `body`, where the data follows the path.
    #[inline]
    pub(crate) fn in_body(body: &'a [u8], part: &Part, span: Span) -> Self {
        let (data, start) = (span.of(body), span.start as usize);
        let encoded =
            data.map(|data| &body[start - part.path.len() - 2 * size_of::<i32>()..start + data.len()]);
        Self { data, encoded }
    }
}

/// One operation on one znode.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) path: ByteString,
    pub(crate) hash: u64,
    pub(crate) kind: PartKind,
}

#[derive(Clone, Debug)]
pub(crate) enum PartKind {
    Create(Create),
    Delete {
        version: i32,
        parent: Parent,
    },
    SetData {
        version: i32,
        /// The CRC of the path and the new data.
        content_crc: u32,
    },
    Check {
        version: i32,
    },
    /// The operation fails in any state of the tree: with `error`, unless the check of its session fails
    /// first.
    Refused {
        needs: NeededSession,
        error: ErrorCode,
    },
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum NeededSession {
    None,
    /// A local or a global session.
    Any,
    /// A session replicated to the whole ensemble.
    Global,
}

#[derive(Clone, Debug)]
pub(crate) struct Create {
    /// The type of the transaction.
    pub(crate) op: OpCode,
    pub(crate) mode: DraftMode,
    /// Whether the path is valid, with its sequence number if it gets one.
    pub(crate) is_valid: bool,
    pub(crate) parent: Parent,
    /// The CRC of the path and the data. 0 for a sequential znode, whose path is not known yet.
    pub(crate) content_crc: u32,
    /// `None` for the open ACL without a TTL.
    pub(crate) options: Option<Box<CreateOptions>>,
}

#[derive(Clone, Debug)]
pub(crate) struct CreateOptions {
    /// The ACL after its fix-up.
    pub(crate) acl: Vec<Acl<'static>>,
    pub(crate) ttl_ms: i64,
    /// The minimum for the parent's sequence counter, which a restore sets ([`restoring::counter_entry`]).
    pub(crate) parent_counter: Option<i32>,
}

/// The parent of a part's znode. Packed, to keep a submission small.
#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed(4))]
pub(crate) struct Parent {
    hash: u64,
    /// The parent's path is a prefix of the child's, with this length.
    path_bytes: u32,
}

impl Parent {
    #[inline]
    pub(crate) fn key(self, child: &str) -> Key<'_> {
        Key { path: &child[..self.path_bytes as usize], hash: self.hash }
    }
}

/// Create modes (OP34).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DraftMode {
    pub(crate) sequential: bool,
    pub(crate) kind: ModeKind,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ModeKind {
    Persistent,
    Ephemeral,
    Container,
    Ttl,
}

impl DraftMode {
    fn from_flags(flags: i32) -> Option<Self> {
        let (sequential, kind) = match flags {
            0 => (false, ModeKind::Persistent),
            1 => (false, ModeKind::Ephemeral),
            2 => (true, ModeKind::Persistent),
            3 => (true, ModeKind::Ephemeral),
            4 => (false, ModeKind::Container),
            5 => (false, ModeKind::Ttl),
            6 => (true, ModeKind::Ttl),
            _ => return None,
        };
        Some(Self { sequential, kind })
    }

    pub(crate) fn needed_session(self) -> NeededSession {
        if self.kind == ModeKind::Ephemeral { NeededSession::Global } else { NeededSession::Any }
    }
}

impl Part {
    /// The type of its transaction.
    pub(crate) fn op(&self) -> OpCode {
        match &self.kind {
            PartKind::Create(create) => create.op,
            PartKind::Delete { .. } => OpCode::Delete,
            PartKind::SetData { .. } => OpCode::SetData,
            PartKind::Check { .. } => OpCode::Check,
            PartKind::Refused { .. } => OpCode::Error,
        }
    }

    /// The approximate memory of the part without its path, in bytes.
    fn memory_bytes(&self) -> usize {
        let acl = match &self.kind {
            PartKind::Create(Create { options: Some(options), .. }) => &options.acl[..],
            _ => &[],
        };
        let acl_bytes = acl.iter().map(|entry| size_of_val(entry) + acl::encoded_bytes(entry));
        size_of::<(Self, Span)>() + acl_bytes.sum::<usize>()
    }
}

struct DraftSource<'a> {
    body: &'a Bytes,
    decoder: Decoder<'a>,
    identities: &'a [Id<'static>],
    /// The memory that further parts may take.
    bytes_left: usize,
}

/// Drafts writes. The tree and its readers share one.
#[derive(Debug)]
pub(crate) struct Drafter {
    config: TreeConfig,
    hasher: PathHasher,
    /// Whether the tree prepares writes. A learner forwards them, and has no use for drafts.
    is_wanted: AtomicBool,
}

impl Drafter {
    pub(crate) fn new(config: &TreeConfig) -> Self {
        let hasher = PathHasher::new(config.hash_seed);
        Self { config: config.clone(), hasher, is_wanted: AtomicBool::new(false) }
    }

    pub(crate) fn set_wanted(&self, is_wanted: bool) {
        // Other cores read this cache line with each write.
        if self.is_wanted.load(Ordering::Relaxed) != is_wanted {
            self.is_wanted.store(is_wanted, Ordering::Relaxed);
        }
    }

    /// Drafts a request. [`Reader::draft`](crate::Reader::draft) lists the cases that return `None`.
    #[inline(always)]
    pub(crate) fn draft(&self, op: OpCode, body: &Bytes, identities: &[Id<'static>]) -> Option<Draft> {
        let mut source = DraftSource {
            body,
            decoder: Decoder::new(body),
            identities,
            bytes_left: 2 * body.len() + EXTRA_BYTES_MAX,
        };
        let parts = match op {
            _ if !self.is_wanted.load(Ordering::Relaxed) => return None,
            OpCode::Multi => Parts::Multi(self.draft_multi(&mut source)?),
            _ if op == OpCode::Check || !op.is_multi_part() => return None,
            _ => self.draft_next(op, false, &mut source, Parts::One)?,
        };
        Some(Draft { hash_seed: self.config.hash_seed, parts })
    }

    #[inline(never)]
    fn draft_multi(&self, source: &mut DraftSource<'_>) -> Option<Vec<(Part, Span)>> {
        let mut parts =
            Vec::with_capacity(source.body.len().min(EXTRA_BYTES_MAX) / size_of::<(Part, Span)>() + 1);
        while let Some(op) = next_part(&mut source.decoder, OpCode::is_multi_part).ok()? {
            self.draft_next(op, true, source, |part, span| parts.push((part, span)))?;
        }
        Some(parts)
    }

    /// Decodes and drafts one operation, and passes it to `take`.
    #[inline(always)]
    fn draft_next<T>(
        &self,
        op: OpCode,
        is_in_multi: bool,
        source: &mut DraftSource<'_>,
        take: impl FnOnce(Part, Span) -> T,
    ) -> Option<T> {
        let body = source.body;
        let shared = Some(body).filter(|body| body.len() <= SHARED_BODY_BYTES_MAX);
        // The frequent setData avoids building a `Request`, which is large.
        let (part, data) = if op == OpCode::SetData {
            let set = SetDataRequest::decode(&mut source.decoder).ok()?;
            let Cow::Borrowed(path) = set.path else { return None };
            (self.part_at(path, self.set_data(&set), shared), set.data)
        } else {
            let request = &Request::decode(op, &mut source.decoder).ok()?;
            if differs_from_body(request) {
                return None;
            }
            let op = if is_in_multi { op_in_multi(request)? } else { op };
            (self.part(op, request, source.identities, shared), PartData::of(request).data)
        };
        source.bytes_left = source.bytes_left.checked_sub(part.memory_bytes())?;
        Some(take(part, Span::within(body, data)))
    }

    /// Drafts a request that becomes a transaction of type `op`. A path that lies in `body` is not copied.
    #[inline]
    pub(crate) fn part(
        &self,
        op: OpCode,
        request: &Request<'_>,
        identities: &[Id<'static>],
        body: Option<&Bytes>,
    ) -> Part {
        let refused = |needs, error| PartKind::Refused { needs, error };
        let (path, kind): (&str, _) = match request {
            Request::Create(_, create) => match self.create(op, create, identities) {
                Ok(drafted) => (&create.path, PartKind::Create(drafted)),
                Err((needs, error)) => (&create.path, refused(needs, error)),
            },
            // The checks of row T29 that need no tree.
            Request::Delete(delete) => (
                &delete.path,
                match self.parent(&delete.path).filter(|_| !path::is_protected(&delete.path)) {
                    Some(parent) => PartKind::Delete { version: delete.version, parent },
                    None => refused(NeededSession::Any, ErrorCode::BAD_ARGUMENTS),
                },
            ),
            Request::SetData(set) => (&set.path, self.set_data(set)),
            Request::Check(check) => (&check.path, PartKind::Check { version: check.version }),
            Request::SetAcl(_) | Request::Multi(_) | system_write!() | not_a_write!() => {
                ("", refused(NeededSession::None, ErrorCode::UNIMPLEMENTED))
            }
        };
        self.part_at(path, kind, body)
    }

    #[inline(always)]
    fn set_data(&self, set: &SetDataRequest<'_>) -> PartKind {
        PartKind::SetData { version: set.version, content_crc: self.content_crc(&set.path, set.data) }
    }

    #[inline(always)]
    fn part_at(&self, path: &str, kind: PartKind, body: Option<&Bytes>) -> Part {
        let hash = self.hasher.hash(path.as_bytes());
        let path = if let Some(body) = body { zkfast_mvcc::share_text(body, path) } else { path.into() };
        Part { path, hash, kind }
    }

    /// Makes those checks of a create that need no tree (T28).
    fn create(
        &self,
        op: OpCode,
        create: &CreateRequest<'_>,
        identities: &[Id<'static>],
    ) -> Result<Create, (NeededSession, ErrorCode)> {
        let bad_arguments = (NeededSession::None, ErrorCode::BAD_ARGUMENTS);
        let mode = DraftMode::from_flags(create.flags).ok_or(bad_arguments)?;
        let ttl_ms = if op == OpCode::CreateTtl { create.ttl_ms.unwrap_or(-1) } else { -1 };
        match mode.kind {
            ModeKind::Ttl if !self.config.extended_types => {
                return Err((NeededSession::None, ErrorCode::UNIMPLEMENTED));
            }
            ModeKind::Ttl if (1..=TTL_MS_MAX).contains(&ttl_ms) => {}
            ModeKind::Ttl => return Err(bad_arguments),
            // Apache accepts createTTL with another mode and a negative ttl, and then cannot apply what it logged.
            _ if op == OpCode::CreateTtl => return Err(bad_arguments),
            ModeKind::Persistent | ModeKind::Ephemeral | ModeKind::Container => {}
        }
        let parent = self.parent(&create.path).ok_or((mode.needed_session(), ErrorCode::BAD_ARGUMENTS))?;
        let options = match create.acl.as_deref() {
            Some([only]) if *only == Acl::OPEN && ttl_ms < 0 => None,
            wanted => {
                let (wanted, parent_counter) = match wanted.and_then(restoring::split_counter) {
                    Some((acl, counter)) => (Some(acl), Some(counter)),
                    None => (wanted, None),
                };
                let fixed =
                    self.fix_up(wanted, identities).map_err(|error| (mode.needed_session(), error))?;
                Some(Box::new(CreateOptions {
                    acl: fixed.into_iter().map(Acl::into_owned).collect(),
                    ttl_ms,
                    parent_counter,
                }))
            }
        };
        let (is_valid, content_crc) = match mode.sequential {
            true => (path::is_valid(&[&create.path, "0"].concat()), 0),
            false => (path::is_valid(&create.path), self.content_crc(&create.path, create.data)),
        };
        Ok(Create { op, mode, is_valid, parent, content_crc, options })
    }

    /// Fixes up an ACL (A13). Its size is limited (J6), because each `auth` entry becomes as many entries as
    /// the client has identities.
    pub(crate) fn fix_up<'a>(
        &self,
        wanted: Option<&[Acl<'a>]>,
        identities: &[Id<'a>],
    ) -> Result<Vec<Acl<'a>>, ErrorCode> {
        let is_open = matches!(wanted, Some([only]) if *only == Acl::OPEN);
        let bytes_max = if is_open { usize::MAX } else { self.config.list_bytes_max() };
        acl::fix_up(&self.config.acl_rules, wanted, identities, bytes_max)
    }

    fn parent(&self, path: &str) -> Option<Parent> {
        let parent = path::parent(path)?;
        Some(Parent { hash: self.hasher.hash(parent.as_bytes()), path_bytes: parent.len() as u32 })
    }

    fn content_crc(&self, path: &str, data: Option<&[u8]>) -> u32 {
        if self.config.has_digests { digest::content_crc(path, data) } else { 0 }
    }
}

/// Whether decoding has changed the path of a request with data, because it was not UTF-8. Such a request
/// gets no draft, since a draft copies path and data from the body as one piece. A future request whose data
/// is not in its body must return `true` too.
fn differs_from_body(request: &Request<'_>) -> bool {
    let path = match request {
        Request::Create(_, create) => &create.path,
        Request::SetData(set) => &set.path,
        Request::Delete(_)
        | Request::Check(_)
        | Request::SetAcl(_)
        | Request::Multi(_)
        | system_write!()
        | not_a_write!() => return false,
    };
    matches!(path, Cow::Owned(_))
}

/// The transaction type of a part of a multi. For a create the flags decide rather than the operation (Java's
/// `MultiOperationRecord` and `Op.Create`). `None` if Java cannot decode it, which fails the whole request (OP34).
///
/// | operation | no TTL mode | TTL mode | unknown flags |
/// |---|---|---|---|
/// | create, create2, createContainer | itself, but a container with flags 4 | - | - |
/// | createTTL | create, or a container with flags 4; the ttl is dropped | createTTL | create, refused later |
pub(crate) fn op_in_multi(part: &Request<'_>) -> Option<OpCode> {
    let Request::Create(op, create) = part else { return Some(part.op()) };
    let mode = DraftMode::from_flags(create.flags).map(|mode| mode.kind);
    match (*op, mode) {
        (OpCode::CreateTtl, Some(ModeKind::Ttl)) => Some(*op),
        (OpCode::CreateTtl, Some(ModeKind::Container)) => Some(OpCode::CreateContainer),
        (OpCode::CreateTtl, _) => Some(OpCode::Create),
        (_, None | Some(ModeKind::Ttl)) => None,
        // Java's `CreateOptions` refuses a null ACL.
        (_, _) if create.acl.is_none() => None,
        (_, Some(ModeKind::Container)) => Some(OpCode::CreateContainer),
        (_, Some(ModeKind::Persistent | ModeKind::Ephemeral)) => Some(*op),
    }
}
