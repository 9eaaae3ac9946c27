//! Transactions: the records that the log stores, a leader proposes and every replica applies (rows P7, P17).
//!
//! `TxnHeader` (32 bytes), a body whose shape its type names, and optionally a [`TxnDigest`]. A transaction is encoded
//! once, by the server that proposes it; from then on log, peers and apply step read those same bytes.

use crate::{
    acl::Acl,
    error::ErrorCode,
    frame,
    ids::{SessionId, Zxid},
    jute::{self, DecodeError, Decoder, Reason},
    op::OpCode,
};
use bytes::{Buf, BufMut};
use std::borrow::Cow;

/// The first 32 bytes of each transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TxnHeader {
    /// The session of the request; 0 for the server's own.
    pub session: SessionId,
    /// The request's xid in that session.
    pub cxid: i32,
    /// Place in the total order.
    pub zxid: Zxid,
    /// Leader's wall clock, milliseconds since 1970 (T15).
    pub time_ms: i64,
    /// Shape of the body.
    pub kind: OpCode,
}

impl TxnHeader {
    /// Encoded size in bytes.
    pub const ENCODED_BYTES: usize = 32;

    /// Reads the five fields. An unknown type is an error: nobody may skip a transaction (P17).
    #[inline(always)]
    pub fn decode(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        let session = SessionId(decoder.i64("TxnHeader.clientId")?);
        let cxid = decoder.i32("TxnHeader.cxid")?;
        let zxid = Zxid(decoder.i64("TxnHeader.zxid")?);
        let time_ms = decoder.i64("TxnHeader.time")?;
        let kind = decode_kind(decoder, "TxnHeader.type")?;
        Ok(Self { session, cxid, zxid, time_ms, kind })
    }

    /// The time in a record's header; `None` if the record is too short.
    #[inline]
    pub fn time_of(record: &[u8]) -> Option<i64> {
        // After session, cxid and zxid.
        record.get(20..28).and_then(|bytes| bytes.try_into().ok()).map(i64::from_be_bytes)
    }

    /// The header with which a record begins, if it is valid.
    #[inline]
    pub fn leading(record: &[u8]) -> Option<Self> {
        let mut bytes = &record.first_chunk::<{ Self::ENCODED_BYTES }>()?[..];
        let (session, cxid, zxid) = (SessionId(bytes.get_i64()), bytes.get_i32(), Zxid(bytes.get_i64()));
        Some(Self { session, cxid, zxid, time_ms: bytes.get_i64(), kind: OpCode::from_i32(bytes.get_i32())? })
    }

    /// Writes the five fields.
    #[inline]
    pub fn encode(&self, out: &mut impl BufMut) {
        out.put_slice(&self.to_bytes());
    }

    /// The five fields in order.
    #[inline(always)]
    pub fn to_bytes(&self) -> [u8; Self::ENCODED_BYTES] {
        let mut bytes = [0; Self::ENCODED_BYTES];
        let mut cursor = &mut bytes[..];
        cursor.put_i64(self.session.0);
        cursor.put_i32(self.cxid);
        cursor.put_i64(self.zxid.0);
        cursor.put_i64(self.time_ms);
        cursor.put_i32(self.kind.to_i32());
        bytes
    }
}

#[inline(always)]
fn decode_kind(decoder: &mut Decoder<'_>, expected: &'static str) -> Result<OpCode, DecodeError> {
    let at = decoder.clone();
    let value = decoder.i32(expected)?;
    OpCode::from_i32(value).ok_or_else(|| at.error(expected, Reason::Value(value.into())))
}

/// Body of create and create2, container and TTL creations (P17).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateTxn<'a> {
    /// Final path, sequence number included.
    pub path: Cow<'a, str>,
    /// Data; null is kept as null (T5).
    pub data: Option<&'a [u8]>,
    /// The ACL after the leader has expanded `auth` entries (Apache's `fixupACL`).
    pub acl: Vec<Acl<'a>>,
    /// The parent's raw cversion after this creation; -1 in logs of ZooKeeper 3.3 and before, which means to
    /// increment it.
    pub parent_cversion: i32,
    /// The kind of creation, with its own fields.
    pub mode: CreateTxnMode,
}

/// The transaction types that create a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum CreateTxnMode {
    /// create (1). An ephemeral node is owned by the session in the header.
    Create { ephemeral: bool },
    /// create2 (15): a create whose reply has a stat.
    Create2 { ephemeral: bool },
    /// createContainer (19).
    Container,
    /// createTTL (21).
    Ttl { ttl_ms: i64 },
}

/// A transaction body.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Txn<'a> {
    /// create, create2, createContainer, createTTL.
    Create(CreateTxn<'a>),
    /// delete (2).
    Delete { path: Cow<'a, str> },
    /// deleteContainer (20): the server removes an empty container or an expired TTL node.
    DeleteContainer { path: Cow<'a, str> },
    /// setData (5).
    SetData(SetDataTxn<'a>),
    /// reconfig (16): setData of /zookeeper/config.
    Reconfig(SetDataTxn<'a>),
    /// setACL (7). `version` is the new aversion.
    SetAcl { path: Cow<'a, str>, acl: Vec<Acl<'a>>, version: i32 },
    /// check (13), only inside a multi; ignored on apply. `version` is the checked version + 1.
    Check { path: Cow<'a, str>, version: i32 },
    /// createSession (-10), with the negotiated timeout.
    CreateSession { timeout_ms: i32 },
    /// closeSession (-11).
    CloseSession {
        /// Ephemerals that the leader decided to remove; `None` in logs written before 3.6 or with
        /// `closeSessionTxn.enabled=false`.
        paths: Option<Vec<Cow<'a, str>>>,
    },
    /// multi (14). If any part is an error, nothing is applied (T34).
    Multi(Vec<Txn<'a>>),
    /// error (-1): a failed request, which only uses up a zxid.
    Error(ErrorCode),
}

/// The configuration text in the record of a reconfig (Q60). Any other record costs one comparison.
#[inline]
pub fn new_members(record: &[u8]) -> Option<&[u8]> {
    const RECONFIG: [u8; 4] = OpCode::Reconfig.to_i32().to_be_bytes();
    if record.get(TxnHeader::ENCODED_BYTES - RECONFIG.len()..TxnHeader::ENCODED_BYTES)? != RECONFIG {
        return None;
    }
    let Ok((_, Txn::Reconfig(change), _)) = Txn::decode_record(record) else { return None };
    change.data
}

/// Body of setData and reconfig.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetDataTxn<'a> {
    /// Node.
    pub path: Cow<'a, str>,
    /// The new data.
    pub data: Option<&'a [u8]>,
    /// The new version.
    pub version: i32,
}

/// Digest of the tree after a transaction (P33, P34): the last 12 bytes of a record, if present.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TxnDigest {
    /// The version of the digest's algorithm: 2.
    pub version: i32,
    /// The tree digest.
    pub digest: i64,
}

impl TxnDigest {
    /// The digest in the bytes that follow a record's body, if there is one.
    #[inline]
    pub fn leading(bytes: &[u8]) -> Option<Self> {
        let mut bytes = &bytes.first_chunk::<12>()?[..];
        Some(Self { version: bytes.get_i32(), digest: bytes.get_i64() })
    }

    /// Its encoding in a record.
    #[inline]
    pub fn to_bytes(self) -> [u8; 12] {
        let mut bytes = [0; 12];
        bytes[..4].copy_from_slice(&self.version.to_be_bytes());
        bytes[4..].copy_from_slice(&self.digest.to_be_bytes());
        bytes
    }
}

impl<'a> Txn<'a> {
    /// The type number that the header, or the multi around it, carries.
    pub fn kind(&self) -> OpCode {
        match self {
            Self::Create(create) => match create.mode {
                CreateTxnMode::Create { .. } => OpCode::Create,
                CreateTxnMode::Create2 { .. } => OpCode::Create2,
                CreateTxnMode::Container => OpCode::CreateContainer,
                CreateTxnMode::Ttl { .. } => OpCode::CreateTtl,
            },
            Self::Delete { .. } => OpCode::Delete,
            Self::DeleteContainer { .. } => OpCode::DeleteContainer,
            Self::SetData(_) => OpCode::SetData,
            Self::Reconfig(_) => OpCode::Reconfig,
            Self::SetAcl { .. } => OpCode::SetAcl,
            Self::Check { .. } => OpCode::Check,
            Self::CreateSession { .. } => OpCode::CreateSession,
            Self::CloseSession { .. } => OpCode::CloseSession,
            Self::Multi(_) => OpCode::Multi,
            Self::Error(_) => OpCode::Error,
        }
    }

    /// Reads header, body and digest of one transaction.
    ///
    /// Bytes after the digest are ignored, as Java ignores them (J5).
    pub fn decode_record(bytes: &'a [u8]) -> Result<(TxnHeader, Self, Option<TxnDigest>), DecodeError> {
        let mut decoder = Decoder::new(bytes);
        let header = TxnHeader::decode(&mut decoder)?;
        let body = Self::decode_body(header.kind, &mut decoder, true)?;
        Ok((header, body, TxnDigest::leading(decoder.rest())))
    }

    /// Returns the zxid of a record, or the error of [`decode_record`](Self::decode_record). For the usual transactions it only
    /// compares lengths: any bytes are a valid string or buffer.
    #[inline]
    pub fn validate_record(bytes: &'a [u8]) -> Result<Zxid, DecodeError> {
        let mut decoder = Decoder::new(bytes);
        let header = TxnHeader::decode(&mut decoder)?;
        if header.kind != OpCode::Multi {
            return validate_body(header.kind, decoder).map(|()| header.zxid);
        }
        for _ in 0..Self::part_count(&mut decoder)? {
            let (kind, body) = Self::next_part(&mut decoder)?;
            validate_body(kind, body)?;
        }
        Ok(header.zxid)
    }

    /// Reads the number of parts with which the body of a multi begins.
    pub fn part_count(decoder: &mut Decoder<'a>) -> Result<usize, DecodeError> {
        // Each part is an int type and a buffer: 8 bytes at least.
        Ok(decoder.count(8, "MultiTxn.txns")?.unwrap_or(0))
    }

    /// Reads the type of a multi's next part, and returns it with a decoder for that part's body.
    #[inline(always)]
    pub fn next_part(decoder: &mut Decoder<'a>) -> Result<(OpCode, Decoder<'a>), DecodeError> {
        Ok((decode_kind(decoder, "Txn.type")?, Decoder::new(decoder.buffer("Txn.data")?.unwrap_or_default())))
    }

    /// Reads a body of type `kind`. `multi_allowed` is false inside a multi, so that nesting cannot recurse.
    pub fn decode_body(
        kind: OpCode,
        decoder: &mut Decoder<'a>,
        multi_allowed: bool,
    ) -> Result<Self, DecodeError> {
        Ok(match kind {
            OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => {
                Self::Create(CreateTxn::decode(kind, decoder)?)
            }
            OpCode::Delete => Self::Delete { path: decoder.text("DeleteTxn.path")? },
            OpCode::DeleteContainer => Self::DeleteContainer { path: decoder.text("DeleteTxn.path")? },
            OpCode::SetData => Self::SetData(SetDataTxn::decode(decoder)?),
            OpCode::Reconfig => Self::Reconfig(SetDataTxn::decode(decoder)?),
            OpCode::SetAcl => Self::SetAcl {
                path: decoder.text("SetACLTxn.path")?,
                acl: Acl::decode_list(decoder)?.unwrap_or_default(),
                version: decoder.i32("SetACLTxn.version")?,
            },
            OpCode::Check => Self::Check {
                path: decoder.text("CheckVersionTxn.path")?,
                version: decoder.i32("CheckVersionTxn.version")?,
            },
            OpCode::CreateSession => {
                Self::CreateSession { timeout_ms: decoder.i32("CreateSessionTxn.timeOut")? }
            }
            // Before 3.6 there was no body: nothing left, or a digest of 12 bytes alone, means no list (P17).
            OpCode::CloseSession if decoder.remaining() < 4 => Self::CloseSession { paths: None },
            // 12 bytes that begin with 2 are a digest: as a list they would be two empty paths, which do not exist.
            OpCode::CloseSession if decoder.remaining() == 12 && decoder.clone().i32("")? == 2 => {
                Self::CloseSession { paths: None }
            }
            OpCode::CloseSession => {
                Self::CloseSession { paths: Some(decoder.texts("CloseSessionTxn.paths2Delete")?) }
            }
            OpCode::Multi if multi_allowed => {
                let count = Self::part_count(decoder)?;
                let mut parts = Vec::with_capacity(count);
                for _ in 0..count {
                    let (kind, mut body) = Self::next_part(decoder)?;
                    parts.push(Self::decode_body(kind, &mut body, false)?);
                }
                Self::Multi(parts)
            }
            OpCode::Error => Self::Error(ErrorCode(decoder.i32("ErrorTxn.err")?)),
            OpCode::Multi
            | OpCode::Exists
            | OpCode::GetData
            | OpCode::GetAcl
            | OpCode::GetChildren
            | OpCode::Sync
            | OpCode::Ping
            | OpCode::GetChildren2
            | OpCode::CheckWatches
            | OpCode::RemoveWatches
            | OpCode::MultiRead
            | OpCode::Auth
            | OpCode::SetWatches
            | OpCode::Sasl
            | OpCode::GetEphemerals
            | OpCode::GetAllChildrenNumber
            | OpCode::SetWatches2
            | OpCode::AddWatch
            | OpCode::WhoAmI => {
                return Err(decoder.error("a transaction type", Reason::Value(kind.to_i32().into())));
            }
        })
    }

    /// Writes header and body.
    pub fn encode_record(&self, header: &TxnHeader, out: &mut Vec<u8>) {
        debug_assert_eq!(header.kind, self.kind());
        header.encode(out);
        self.encode_body(out);
    }

    fn encode_body(&self, out: &mut Vec<u8>) {
        match self {
            Self::Create(create) => create.encode(out),
            Self::Delete { path } | Self::DeleteContainer { path } => jute::put_text(out, path),
            Self::SetData(set) | Self::Reconfig(set) => {
                jute::put_text(out, &set.path);
                jute::put_buffer(out, set.data);
                out.put_i32(set.version);
            }
            Self::SetAcl { path, acl, version } => {
                jute::put_text(out, path);
                Acl::encode_list(acl, out);
                out.put_i32(*version);
            }
            Self::Check { path, version } => {
                jute::put_text(out, path);
                out.put_i32(*version);
            }
            Self::CreateSession { timeout_ms } => out.put_i32(*timeout_ms),
            Self::CloseSession { paths: None } => {}
            Self::CloseSession { paths: Some(paths) } => jute::put_texts(out, paths),
            Self::Multi(parts) => {
                jute::put_count(out, parts.len());
                for part in parts {
                    out.put_i32(part.kind().to_i32());
                    // A jute buffer has the layout of a frame.
                    frame::write(out, |out| part.encode_body(out));
                }
            }
            Self::Error(code) => out.put_i32(code.0),
        }
    }
}

/// Validates a body that is not a multi. Common bodies are checked by their lengths alone, without field
/// names for errors. Any other body, or an invalid one, is decoded in full.
#[inline(always)]
fn validate_body(kind: OpCode, decoder: Decoder<'_>) -> Result<(), DecodeError> {
    let mut ahead = decoder.clone();
    let is_valid = matches!(ahead.buffer(""), Ok(Some(_)))
        && match kind {
            OpCode::SetData => ahead.buffer("").is_ok() && ahead.i32("").is_ok(),
            OpCode::Create | OpCode::Create2 => {
                ahead.buffer("").is_ok() && ahead.skip_if(Acl::OPEN_LIST_BYTES) && ahead.bool("").is_ok()
            }
            OpCode::Delete => true,
            OpCode::Check => ahead.i32("").is_ok(),
            _ => false,
        };
    if is_valid { Ok(()) } else { validate_by_decoding(kind, decoder) }
}

#[cold]
fn validate_by_decoding(kind: OpCode, mut decoder: Decoder<'_>) -> Result<(), DecodeError> {
    Txn::decode_body(kind, &mut decoder, false).map(drop)
}

impl<'a> CreateTxn<'a> {
    fn decode(kind: OpCode, decoder: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        let path = decoder.text("CreateTxn.path")?;
        let data = decoder.buffer("CreateTxn.data")?;
        let acl = Acl::decode_list(decoder)?.unwrap_or_default();
        let (mode, parent_cversion) = match kind {
            OpCode::CreateContainer => {
                (CreateTxnMode::Container, decoder.i32("CreateContainerTxn.parentCVersion")?)
            }
            OpCode::CreateTtl => {
                let parent_cversion = decoder.i32("CreateTTLTxn.parentCVersion")?;
                (CreateTxnMode::Ttl { ttl_ms: decoder.i64("CreateTTLTxn.ttl")? }, parent_cversion)
            }
            _ => {
                let ephemeral = decoder.bool("CreateTxn.ephemeral")?;
                // CreateTxnV0 of 3.3 and before ends here (P17).
                let parent_cversion =
                    if decoder.remaining() < 4 { -1 } else { decoder.i32("CreateTxn.parentCVersion")? };
                let mode = match kind {
                    OpCode::Create => CreateTxnMode::Create { ephemeral },
                    _ => CreateTxnMode::Create2 { ephemeral },
                };
                (mode, parent_cversion)
            }
        };
        Ok(Self { path, data, acl, parent_cversion, mode })
    }

    fn encode(&self, out: &mut Vec<u8>) {
        jute::put_text(out, &self.path);
        jute::put_buffer(out, self.data);
        Acl::encode_list(&self.acl, out);
        match self.mode {
            CreateTxnMode::Create { ephemeral } | CreateTxnMode::Create2 { ephemeral } => {
                jute::put_bool(out, ephemeral);
                out.put_i32(self.parent_cversion);
            }
            CreateTxnMode::Container => out.put_i32(self.parent_cversion),
            CreateTxnMode::Ttl { ttl_ms } => {
                out.put_i32(self.parent_cversion);
                out.put_i64(ttl_ms);
            }
        }
    }
}

impl<'a> SetDataTxn<'a> {
    /// Reads {path, data, version}.
    #[inline(always)]
    pub fn decode(decoder: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        Ok(Self {
            path: decoder.text("SetDataTxn.path")?,
            data: decoder.buffer("SetDataTxn.data")?,
            version: decoder.i32("SetDataTxn.version")?,
        })
    }
}
