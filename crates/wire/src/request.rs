//! Bodies of client requests (rows OP1-OP36), borrowed from the frame they arrived in.

use crate::{
    acl::Acl,
    frame,
    ids::{Xid, Zxid},
    jute::{self, DecodeError, Decoder, Reason},
    op::OpCode,
};
use bytes::BufMut;
use std::borrow::Cow;

/// The first 8 bytes of each request (C15).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestHeader {
    /// Chosen by the client, echoed in the reply.
    pub xid: Xid,
    /// Operation number; may be unknown.
    pub op: i32,
}

impl RequestHeader {
    /// Encoded size in bytes.
    pub const ENCODED_BYTES: usize = 8;

    /// Reads {xid, type}.
    pub fn decode(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        Ok(Self { xid: Xid(decoder.i32("RequestHeader.xid")?), op: decoder.i32("RequestHeader.type")? })
    }

    /// Writes {xid, type}.
    pub fn encode(&self, out: &mut impl BufMut) {
        out.put_i32(self.xid.0);
        out.put_i32(self.op);
    }
}

/// Path and version: delete and check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PathVersion<'a> {
    /// Node.
    pub path: Cow<'a, str>,
    /// Expected version; -1 means any.
    pub version: i32,
}

/// Path and watch flag: exists, getData, getChildren, getChildren2.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PathWatch<'a> {
    /// Node.
    pub path: Cow<'a, str>,
    /// Set a one-shot watch.
    pub watch: bool,
}

/// create, create2, createContainer and createTTL.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateRequest<'a> {
    /// Requested path; a sequence number may be added.
    pub path: Cow<'a, str>,
    /// Data; null stays null.
    pub data: Option<&'a [u8]>,
    /// Requested ACL; null and empty are refused later with INVALIDACL.
    pub acl: Option<Vec<Acl<'a>>>,
    /// Create mode (OP34).
    pub flags: i32,
    /// Time to live in milliseconds: createTTL only.
    pub ttl_ms: Option<i64>,
}

/// setData.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetDataRequest<'a> {
    /// Node.
    pub path: Cow<'a, str>,
    /// New data.
    pub data: Option<&'a [u8]>,
    /// Expected version; -1 means any.
    pub version: i32,
}

/// setACL.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetAclRequest<'a> {
    /// Node.
    pub path: Cow<'a, str>,
    /// New list; null and empty are refused later with INVALIDACL.
    pub acl: Option<Vec<Acl<'a>>>,
    /// Expected aversion; -1 means any.
    pub version: i32,
}

/// setWatches and setWatches2 (W20).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SetWatchesRequest<'a> {
    /// Last zxid that the client saw.
    pub relative_zxid: Zxid,
    /// One-shot data watches.
    pub data: Vec<Cow<'a, str>>,
    /// One-shot watches on absent nodes.
    pub exist: Vec<Cow<'a, str>>,
    /// One-shot child watches.
    pub child: Vec<Cow<'a, str>>,
    /// Persistent watches; setWatches2 only.
    pub persistent: Vec<Cow<'a, str>>,
    /// Persistent recursive watches; setWatches2 only.
    pub persistent_recursive: Vec<Cow<'a, str>>,
    /// Whether the request had a null at which Java throws an exception: a null list, or a null path in one
    /// of the first three lists. The lists above end there. Their watches are set, and the reply is -5.
    pub is_cut: bool,
}

/// auth.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuthRequest<'a> {
    /// `digest`, ...
    pub scheme: Cow<'a, str>,
    /// Credentials, such as `user:password`.
    pub auth: Option<&'a [u8]>,
}

/// reconfig.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReconfigRequest<'a> {
    /// Incremental: servers to add or change.
    pub joining: Option<Cow<'a, str>>,
    /// Incremental: ids to remove.
    pub leaving: Option<Cow<'a, str>>,
    /// The whole new membership.
    pub members: Option<Cow<'a, str>>,
    /// Expected config version; -1 means any.
    pub config_id: i64,
}

/// A request body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request<'a> {
    /// create (1), create2 (15), createContainer (19), createTTL (21); the code says which.
    Create(OpCode, CreateRequest<'a>),
    /// delete (2).
    Delete(PathVersion<'a>),
    /// check (13), inside a multi.
    Check(PathVersion<'a>),
    /// deleteContainer (20): internal, refused from clients.
    DeleteContainer(&'a [u8]),
    /// exists (3).
    Exists(PathWatch<'a>),
    /// getData (4).
    GetData(PathWatch<'a>),
    /// setData (5).
    SetData(SetDataRequest<'a>),
    /// getACL (6).
    GetAcl(Cow<'a, str>),
    /// setACL (7).
    SetAcl(SetAclRequest<'a>),
    /// getChildren (8).
    GetChildren(PathWatch<'a>),
    /// getChildren2 (12).
    GetChildren2(PathWatch<'a>),
    /// sync (9); the path is echoed, never checked.
    Sync(Option<Cow<'a, str>>),
    /// ping (11).
    Ping,
    /// multi (14): create family, delete, setData, check.
    Multi(Vec<Request<'a>>),
    /// multiRead (22): getData and getChildren.
    MultiRead(Vec<Request<'a>>),
    /// reconfig (16).
    Reconfig(ReconfigRequest<'a>),
    /// checkWatches (17): path and watcher type (OP35).
    CheckWatches(Cow<'a, str>, i32),
    /// removeWatches (18): path and watcher type.
    RemoveWatches(Cow<'a, str>, i32),
    /// auth (100).
    Auth(AuthRequest<'a>),
    /// setWatches (101), setWatches2 (105).
    SetWatches(SetWatchesRequest<'a>),
    /// sasl (102): a token.
    Sasl(Option<&'a [u8]>),
    /// getEphemerals (103): path prefix.
    GetEphemerals(Option<Cow<'a, str>>),
    /// getAllChildrenNumber (104).
    GetAllChildrenNumber(Cow<'a, str>),
    /// addWatch (106): path and mode (0 persistent, 1 persistent recursive).
    AddWatch(Cow<'a, str>, i32),
    /// whoAmI (107).
    WhoAmI,
    /// createSession (-10): timeout in milliseconds; internal.
    CreateSession(i32),
    /// closeSession (-11).
    CloseSession,
}

/// The header between the parts of a multi: {int type, bool done, int err}.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MultiHeader {
    /// Operation or result type; -1 at the end and for errors.
    pub kind: i32,
    /// No part follows.
    pub done: bool,
    /// Error of this part; -1 in requests and in the end mark.
    pub err: i32,
}

impl MultiHeader {
    /// Encoded size in bytes.
    pub const ENCODED_BYTES: usize = 9;
    /// The end mark.
    pub const END: Self = Self { kind: -1, done: true, err: -1 };

    /// Reads the three fields.
    #[inline]
    pub fn decode(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            kind: decoder.i32("MultiHeader.type")?,
            done: decoder.bool("MultiHeader.done")?,
            err: decoder.i32("MultiHeader.err")?,
        })
    }

    /// Writes the three fields.
    pub fn encode(&self, out: &mut impl BufMut) {
        out.put_i32(self.kind);
        jute::put_bool(out, self.done);
        out.put_i32(self.err);
    }
}

/// A pattern for every [`Request`] that does not change the tree. Match it in place of `_`, so that a new
/// write is a compile error.
#[macro_export]
macro_rules! not_a_write {
    () => {
        $crate::Request::Exists(_)
            | $crate::Request::GetData(_)
            | $crate::Request::GetAcl(_)
            | $crate::Request::GetChildren(_)
            | $crate::Request::GetChildren2(_)
            | $crate::Request::Sync(_)
            | $crate::Request::Ping
            | $crate::Request::MultiRead(_)
            | $crate::Request::CheckWatches(..)
            | $crate::Request::RemoveWatches(..)
            | $crate::Request::Auth(_)
            | $crate::Request::SetWatches(_)
            | $crate::Request::Sasl(_)
            | $crate::Request::GetEphemerals(_)
            | $crate::Request::GetAllChildrenNumber(_)
            | $crate::Request::AddWatch(..)
            | $crate::Request::WhoAmI
    };
}

/// A pattern for the writes that no client addresses to a znode: sessions, reconfig, and the removal of
/// containers.
#[macro_export]
macro_rules! system_write {
    () => {
        $crate::Request::CreateSession(_)
            | $crate::Request::CloseSession
            | $crate::Request::Reconfig(_)
            | $crate::Request::DeleteContainer(_)
    };
}

impl<'a> Request<'a> {
    /// Reads the body of an `op` request. Bytes after it are ignored, as in Java (J5).
    pub fn decode(op: OpCode, decoder: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        Ok(match op {
            OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => {
                let path = decoder.text("CreateRequest.path")?;
                let data = decoder.buffer("CreateRequest.data")?;
                let acl = Acl::decode_list(decoder)?;
                let flags = decoder.i32("CreateRequest.flags")?;
                let ttl_ms = match op {
                    OpCode::CreateTtl => Some(decoder.i64("CreateTTLRequest.ttl")?),
                    _ => None,
                };
                Self::Create(op, CreateRequest { path, data, acl, flags, ttl_ms })
            }
            OpCode::Delete => Self::Delete(PathVersion::decode(decoder)?),
            OpCode::Check => Self::Check(PathVersion::decode(decoder)?),
            OpCode::DeleteContainer => {
                Self::DeleteContainer(decoder.buffer("DeleteContainerRequest.path")?.unwrap_or_default())
            }
            OpCode::Exists => Self::Exists(PathWatch::decode(decoder)?),
            OpCode::GetData => Self::GetData(PathWatch::decode(decoder)?),
            OpCode::SetData => Self::SetData(SetDataRequest::decode(decoder)?),
            OpCode::GetAcl => Self::GetAcl(decoder.text("GetACLRequest.path")?),
            OpCode::SetAcl => Self::SetAcl(SetAclRequest {
                path: decoder.string("SetACLRequest.path")?.unwrap_or_default(),
                acl: Acl::decode_list(decoder)?,
                version: decoder.i32("SetACLRequest.version")?,
            }),
            OpCode::GetChildren => Self::GetChildren(PathWatch::decode(decoder)?),
            OpCode::GetChildren2 => Self::GetChildren2(PathWatch::decode(decoder)?),
            OpCode::Sync => Self::Sync(decoder.string("SyncRequest.path")?),
            OpCode::Ping => Self::Ping,
            OpCode::Multi => Self::Multi(decode_parts(decoder, OpCode::is_multi_part)?),
            OpCode::MultiRead => Self::MultiRead(decode_parts(decoder, OpCode::is_multi_read_part)?),
            OpCode::Reconfig => Self::Reconfig(ReconfigRequest {
                joining: decoder.string("ReconfigRequest.joiningServers")?,
                leaving: decoder.string("ReconfigRequest.leavingServers")?,
                members: decoder.string("ReconfigRequest.newMembers")?,
                config_id: decoder.i64("ReconfigRequest.curConfigId")?,
            }),
            OpCode::CheckWatches => Self::CheckWatches(watch_path(decoder)?, decoder.i32("watcher type")?),
            OpCode::RemoveWatches => Self::RemoveWatches(watch_path(decoder)?, decoder.i32("watcher type")?),
            OpCode::Auth => {
                decoder.i32("AuthPacket.type")?;
                Self::Auth(AuthRequest {
                    scheme: decoder.string("AuthPacket.scheme")?.unwrap_or_default(),
                    auth: decoder.buffer("AuthPacket.auth")?,
                })
            }
            OpCode::SetWatches | OpCode::SetWatches2 => {
                Self::SetWatches(SetWatchesRequest::decode(op, decoder)?)
            }
            OpCode::Sasl => Self::Sasl(decoder.buffer("GetSASLRequest.token")?),
            OpCode::GetEphemerals => Self::GetEphemerals(decoder.string("GetEphemeralsRequest.prefixPath")?),
            OpCode::GetAllChildrenNumber => {
                Self::GetAllChildrenNumber(decoder.text("GetAllChildrenNumberRequest.path")?)
            }
            OpCode::AddWatch => Self::AddWatch(watch_path(decoder)?, decoder.i32("AddWatchRequest.mode")?),
            OpCode::WhoAmI => Self::WhoAmI,
            OpCode::CreateSession => Self::CreateSession(decoder.i32("CreateSession.timeOut")?),
            OpCode::CloseSession => Self::CloseSession,
            OpCode::Error => return Err(decoder.error("a request type", Reason::Value(-1))),
        })
    }
}

impl Request<'_> {
    /// The operation's number.
    pub fn op(&self) -> OpCode {
        match self {
            Self::Create(op, _) => *op,
            Self::Delete(_) => OpCode::Delete,
            Self::Check(_) => OpCode::Check,
            Self::DeleteContainer(_) => OpCode::DeleteContainer,
            Self::Exists(_) => OpCode::Exists,
            Self::GetData(_) => OpCode::GetData,
            Self::SetData(_) => OpCode::SetData,
            Self::GetAcl(_) => OpCode::GetAcl,
            Self::SetAcl(_) => OpCode::SetAcl,
            Self::GetChildren(_) => OpCode::GetChildren,
            Self::GetChildren2(_) => OpCode::GetChildren2,
            Self::Sync(_) => OpCode::Sync,
            Self::Ping => OpCode::Ping,
            Self::Multi(_) => OpCode::Multi,
            Self::MultiRead(_) => OpCode::MultiRead,
            Self::Reconfig(_) => OpCode::Reconfig,
            Self::CheckWatches(..) => OpCode::CheckWatches,
            Self::RemoveWatches(..) => OpCode::RemoveWatches,
            Self::Auth(_) => OpCode::Auth,
            Self::SetWatches(request) => match request.has_persistent() {
                true => OpCode::SetWatches2,
                false => OpCode::SetWatches,
            },
            Self::Sasl(_) => OpCode::Sasl,
            Self::GetEphemerals(_) => OpCode::GetEphemerals,
            Self::GetAllChildrenNumber(_) => OpCode::GetAllChildrenNumber,
            Self::AddWatch(..) => OpCode::AddWatch,
            Self::WhoAmI => OpCode::WhoAmI,
            Self::CreateSession(_) => OpCode::CreateSession,
            Self::CloseSession => OpCode::CloseSession,
        }
    }

    /// Writes the body, without header and frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Create(_, create) => {
                jute::put_text(out, &create.path);
                jute::put_buffer(out, create.data);
                Acl::encode_nullable_list(create.acl.as_deref(), out);
                out.put_i32(create.flags);
                if let Some(ttl_ms) = create.ttl_ms {
                    out.put_i64(ttl_ms);
                }
            }
            Self::Delete(request) | Self::Check(request) => {
                jute::put_text(out, &request.path);
                out.put_i32(request.version);
            }
            Self::DeleteContainer(path) => jute::put_buffer(out, Some(path)),
            Self::Exists(request)
            | Self::GetData(request)
            | Self::GetChildren(request)
            | Self::GetChildren2(request) => {
                jute::put_text(out, &request.path);
                jute::put_bool(out, request.watch);
            }
            Self::SetData(request) => {
                jute::put_text(out, &request.path);
                jute::put_buffer(out, request.data);
                out.put_i32(request.version);
            }
            Self::GetAcl(path) | Self::GetAllChildrenNumber(path) => jute::put_text(out, path),
            Self::SetAcl(request) => {
                jute::put_text(out, &request.path);
                Acl::encode_nullable_list(request.acl.as_deref(), out);
                out.put_i32(request.version);
            }
            Self::Sync(path) | Self::GetEphemerals(path) => jute::put_string(out, path.as_deref()),
            Self::Ping | Self::WhoAmI | Self::CloseSession => {}
            Self::Multi(parts) | Self::MultiRead(parts) => {
                for part in parts {
                    MultiHeader { kind: part.op().to_i32(), done: false, err: -1 }.encode(out);
                    part.encode(out);
                }
                MultiHeader::END.encode(out);
            }
            Self::Reconfig(request) => {
                jute::put_string(out, request.joining.as_deref());
                jute::put_string(out, request.leaving.as_deref());
                jute::put_string(out, request.members.as_deref());
                out.put_i64(request.config_id);
            }
            Self::CheckWatches(path, value)
            | Self::RemoveWatches(path, value)
            | Self::AddWatch(path, value) => {
                jute::put_text(out, path);
                out.put_i32(*value);
            }
            Self::Auth(request) => {
                out.put_i32(0);
                jute::put_text(out, &request.scheme);
                jute::put_buffer(out, request.auth);
            }
            Self::SetWatches(request) => {
                out.put_i64(request.relative_zxid.0);
                jute::put_texts(out, &request.data);
                jute::put_texts(out, &request.exist);
                jute::put_texts(out, &request.child);
                if request.has_persistent() {
                    jute::put_texts(out, &request.persistent);
                    jute::put_texts(out, &request.persistent_recursive);
                }
            }
            Self::Sasl(token) => jute::put_buffer(out, *token),
            Self::CreateSession(timeout_ms) => out.put_i32(*timeout_ms),
        }
    }

    /// Writes a whole request frame.
    pub fn write(&self, xid: Xid, out: &mut Vec<u8>) {
        frame::write(out, |out| {
            RequestHeader { xid, op: self.op().to_i32() }.encode(out);
            self.encode(out);
        });
    }
}

impl<'a> SetWatchesRequest<'a> {
    /// The lists after a null are still read, so that a malformed one is an error, but they stay empty.
    fn decode(op: OpCode, decoder: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        let mut request =
            Self { relative_zxid: Zxid(decoder.i64("SetWatches.relativeZxid")?), ..Self::default() };
        for (list, expected) in [
            (&mut request.data, "SetWatches.dataWatches"),
            (&mut request.exist, "SetWatches.existWatches"),
            (&mut request.child, "SetWatches.childWatches"),
        ] {
            let (paths, found_null) = one_shot_paths(decoder, expected)?;
            if !request.is_cut {
                (*list, request.is_cut) = (paths, found_null);
            }
        }
        if op == OpCode::SetWatches {
            return Ok(request);
        }
        for (list, expected) in [
            (&mut request.persistent, "SetWatches2.persistentWatches"),
            (&mut request.persistent_recursive, "SetWatches2.persistentRecursiveWatches"),
        ] {
            match persistent_paths(decoder, expected)? {
                Some(paths) if !request.is_cut => *list = paths,
                _ => request.is_cut = true,
            }
        }
        Ok(request)
    }

    /// Whether only setWatches2 can carry this request; clients send setWatches otherwise (W21).
    fn has_persistent(&self) -> bool {
        !self.persistent.is_empty() || !self.persistent_recursive.is_empty()
    }
}

/// Reads the path of a watch. Java accepts null there, so null becomes a path that no node can have.
fn watch_path<'a>(decoder: &mut Decoder<'a>) -> Result<Cow<'a, str>, DecodeError> {
    Ok(decoder.string("a watched path")?.unwrap_or(Cow::Borrowed("\0")))
}

/// Reads a list of one-shot watches. Returns the paths before the first null, and whether the list is null or
/// contains one.
fn one_shot_paths<'a>(
    decoder: &mut Decoder<'a>,
    expected: &'static str,
) -> Result<(Vec<Cow<'a, str>>, bool), DecodeError> {
    let count = decoder.count(4, expected)?;
    let (mut paths, mut found_null) = (Vec::new(), count.is_none());
    for _ in 0..count.unwrap_or(0) {
        match decoder.string(expected)? {
            Some(path) if !found_null => paths.push(path),
            Some(_) => {}
            None => found_null = true,
        }
    }
    Ok((paths, found_null))
}

/// Reads a list of persistent watches; `None` if the list is null.
fn persistent_paths<'a>(
    decoder: &mut Decoder<'a>,
    expected: &'static str,
) -> Result<Option<Vec<Cow<'a, str>>>, DecodeError> {
    let Some(count) = decoder.count(4, expected)? else { return Ok(None) };
    (0..count).map(|_| watch_path(decoder)).collect::<Result<_, _>>().map(Some)
}

/// Reads the parts of a multi up to its end mark.
fn decode_parts<'a>(
    decoder: &mut Decoder<'a>,
    allowed: impl Fn(OpCode) -> bool,
) -> Result<Vec<Request<'a>>, DecodeError> {
    let mut parts = Vec::new();
    while let Some(kind) = next_part(decoder, &allowed)? {
        parts.push(Request::decode(kind, decoder)?);
    }
    Ok(parts)
}

/// Reads the header of a multi's next part, and returns its operation; `None` at the end.
#[inline(always)]
pub fn next_part(
    decoder: &mut Decoder<'_>,
    allowed: impl Fn(OpCode) -> bool,
) -> Result<Option<OpCode>, DecodeError> {
    let at = decoder.clone();
    let header = MultiHeader::decode(decoder)?;
    if header.done {
        return Ok(None);
    }
    let kind = OpCode::from_i32(header.kind)
        .filter(|kind| allowed(*kind))
        .ok_or_else(|| at.error("MultiHeader.type", Reason::Value(header.kind.into())))?;
    // Every part begins with its path, which Java reads before it validates any part.
    if decoder.clone().buffer("a part's path")?.is_none() {
        return Err(decoder.error("a part's path", Reason::Null));
    }
    Ok(Some(kind))
}

impl<'a> SetDataRequest<'a> {
    /// Reads {path, data, version}.
    #[inline(always)]
    pub fn decode(decoder: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        Ok(Self {
            // Java treats a null path here as empty (-8). In most other requests it throws (-5).
            path: decoder.string("SetDataRequest.path")?.unwrap_or_default(),
            data: decoder.buffer("SetDataRequest.data")?,
            version: decoder.i32("SetDataRequest.version")?,
        })
    }
}

impl<'a> PathVersion<'a> {
    fn decode(decoder: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        Ok(Self { path: decoder.text("path")?, version: decoder.i32("version")? })
    }
}

impl<'a> PathWatch<'a> {
    fn decode(decoder: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        Ok(Self { path: decoder.text("path")?, watch: decoder.bool("watch")? })
    }
}
