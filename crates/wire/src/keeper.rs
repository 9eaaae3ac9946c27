//! ClickHouse Keeper's additions to the client protocol: feature flags, operations 500 to 507, and its form of multiRead.
//!
//! Each of these operations is one of ZooKeeper's with a changed rule, so a [`KeeperOperation`] is a [`Request`] and an [`Extension`].
//! [`OpCode`] has only Apache's operations, so a [`KeeperRequest`] is encoded and decoded together with its
//! operation number.

use crate::{
    Acl, DecodeError, Decoder, ErrorCode, OpCode, Reply, Request, Stat, Xid, frame,
    jute::{self, Reason},
    request::{CreateRequest, MultiHeader, PathVersion, PathWatch},
};
use bytes::BufMut;
use std::{borrow::Cow, ops::RangeInclusive};

/// The node with a server's [`Features`]. A connection that has read it gets Keeper's form of multiRead.
pub const FEATURE_FLAGS_PATH: &str = "/keeper/feature_flags";

/// A client that has requested this path keeps ZooKeeper's errors, although it reads the feature flags. The
/// path does not exist, so the request is harmless on any other server.
pub const ZOOKEEPER_ERRORS_PATH: &str = "/keeper/zookeeper_errors";

/// The numbers of the operations in [`Extension`].
pub const OPERATION_NUMBERS: RangeInclusive<i32> = 500..=507;

/// The most parts in a multiRead, twice ClickHouse's default block. A decoded part takes far more memory than its encoding.
pub const READ_PARTS_MAX: usize = 1 << 17;

/// [`DecodeError::expected`] for a multiRead with more parts than that.
pub const FEWER_PARTS: &str = "fewer parts";

impl OpCode {
    /// The internal code of a request whose body is a [`KeeperRequest`], which begins with its own operation
    /// number. It is used inside a server and between zkfast servers. No client may send it, and no Apache
    /// server forwards it.
    pub const KEEPER: Self = Self::Error;
}

/// A set of Keeper's feature flags.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Features(u16);

impl Features {
    /// The names of the flags, by their number.
    pub const NAMES: [&str; 16] = [
        "filtered_list",
        "multi_read",
        "check_not_exists",
        "create_if_not_exists",
        "remove_recursive",
        "multi_watches",
        "check_stat",
        "persistent_watches",
        "create_with_stats",
        "try_remove",
        "list_with_stat_and_data",
        "get_children_recursive",
        "create_ttl",
        "create_container",
        "max_request_size",
        "list_with_options",
    ];
    /// No flag.
    pub const NONE: Self = Self(0);
    /// Operation 503.
    pub const REMOVE_RECURSIVE: Self = Self::of(&[4]);
    /// Operation 507.
    pub const LIST_RECURSIVE: Self = Self::of(&[11]);
    /// Apache's createTTL.
    pub const CREATE_TTL: Self = Self::of(&[12]);
    /// The flags that any leader can serve, apart from [`Self::CREATE_TTL`].
    pub const WITH_ANY_LEADER: Self = Self::of(&[0, 1, 5, 7, 8, 10, 11, 13, 14]);
    /// Operations 501 to 505, which the leader must know.
    pub const WRITES: Self = Self::of(&[2, 3, 4, 6, 9]);

    /// The flags with these numbers, each below 16.
    pub const fn of(numbers: &[usize]) -> Self {
        match numbers {
            [] => Self::NONE,
            [first, rest @ ..] => Self(0x8000 >> *first).with(Self::of(rest)),
        }
    }

    /// The flags of both sets.
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether all of `flags` are set.
    pub const fn has(self, flags: Self) -> bool {
        self.0 & flags.0 == flags.0
    }

    /// From the data of [`FEATURE_FLAGS_PATH`]. Missing bytes are zeros, and unknown flags are ignored.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self(u16::from_be_bytes([0, 1].map(|at| bytes.get(at).copied().unwrap_or(0))))
    }

    /// The data of [`FEATURE_FLAGS_PATH`].
    pub const fn to_bytes(self) -> [u8; 2] {
        self.0.to_be_bytes()
    }
}

/// The children that a list includes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Filter {
    /// Every child.
    All = 0,
    /// Those that no session owns.
    Persistent = 1,
    /// Those that a session owns.
    Ephemeral = 2,
}

impl Filter {
    fn decode(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        let (at, number) = (decoder.clone(), decoder.u8("a list filter")?);
        let filter = [Self::All, Self::Persistent, Self::Ephemeral].get(usize::from(number)).copied();
        filter.ok_or_else(|| at.error("a list filter", Reason::Value(number.into())))
    }
}

/// How a [`KeeperOperation`] differs from its [`Request`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Extension {
    /// The plain ZooKeeper operation.
    None,
    /// 500, a getChildren2 of some of the children.
    FilteredList(Filter),
    /// 501, a check that fails with NodeExists where the ordinary check succeeds.
    CheckNotExists,
    /// 502, a create that succeeds without effect if the node exists.
    CreateIfNotExists,
    /// 503, a delete of the whole subtree. It fails with NotEmpty if that has more than `limit` nodes, the top included.
    RemoveRecursive { limit: u32 },
    /// 504, a check that also compares the stat. A field of -1 matches any value.
    CheckStat(Stat),
    /// 505, a delete that succeeds without effect if the node is missing, has children or has another version.
    TryRemove,
    /// 506, a filtered getChildren2 that also returns the children's `stats` or `data`.
    ListWithData { filter: Filter, stats: bool, data: bool },
    /// 507, a getChildren that returns the full paths of the first `limit` descendants, breadth first.
    ListRecursive { limit: u32 },
}

/// One operation, alone or as a part of a multi or multiRead.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeeperOperation<'a> {
    /// The ZooKeeper request that `extension` modifies. Fields that the extension lacks are -1 or false.
    pub request: Request<'a>,
    /// The changed rule.
    pub extension: Extension,
}

impl<'a> From<Request<'a>> for KeeperOperation<'a> {
    fn from(request: Request<'a>) -> Self {
        Self { request, extension: Extension::None }
    }
}

impl<'a> KeeperOperation<'a> {
    /// Operation 502 for a persistent node.
    pub fn create_if_not_exists(path: &'a str, data: &'a [u8], acl: Vec<Acl<'a>>) -> Self {
        let create =
            CreateRequest { path: path.into(), data: Some(data), acl: Some(acl), flags: 0, ttl_ms: None };
        Self { request: Request::Create(OpCode::Create, create), extension: Extension::CreateIfNotExists }
    }

    /// Operation 503.
    pub fn remove_recursive(path: impl Into<Cow<'a, str>>, limit: u32) -> Self {
        let request = Request::Delete(PathVersion { path: path.into(), version: -1 });
        Self { request, extension: Extension::RemoveRecursive { limit } }
    }

    /// Operation 507.
    pub fn list_recursive(path: impl Into<Cow<'a, str>>, limit: u32) -> Self {
        let request = Request::GetChildren(PathWatch { path: path.into(), watch: false });
        Self { request, extension: Extension::ListRecursive { limit } }
    }

    /// The operation's number on the wire.
    pub fn number(&self) -> i32 {
        match self.extension {
            Extension::None => self.request.op().to_i32(),
            Extension::FilteredList(_) => 500,
            Extension::CheckNotExists => 501,
            Extension::CreateIfNotExists => 502,
            Extension::RemoveRecursive { .. } => 503,
            Extension::CheckStat(_) => 504,
            Extension::TryRemove => 505,
            Extension::ListWithData { .. } => 506,
            Extension::ListRecursive { .. } => 507,
        }
    }

    /// Reads the body of operation `number`, if `is_allowed` accepts the kind of its request.
    fn decode(
        number: i32,
        decoder: &mut Decoder<'a>,
        is_allowed: fn(OpCode) -> bool,
    ) -> Result<Self, DecodeError> {
        let op = plain_op(number).filter(|op| is_allowed(*op));
        let op = op.ok_or_else(|| decoder.error("an operation", Reason::Value(number.into())))?;
        if let 503 | 507 = number {
            let (path, limit) = (decoder.text("a path")?, decoder.i32("a limit of nodes")?.cast_unsigned());
            return Ok(if number == 503 {
                Self::remove_recursive(path, limit)
            } else {
                Self::list_recursive(path, limit)
            });
        }
        let request = Request::decode(op, decoder)?;
        let extension = match number {
            500 => Extension::FilteredList(Filter::decode(decoder)?),
            501 => Extension::CheckNotExists,
            502 => Extension::CreateIfNotExists,
            504 => Extension::CheckStat(Stat::decode(decoder)?),
            505 => Extension::TryRemove,
            506 => Extension::ListWithData {
                filter: Filter::decode(decoder)?,
                stats: decoder.bool("whether to list stats")?,
                data: decoder.bool("whether to list data")?,
            },
            _ => Extension::None,
        };
        Ok(Self { request, extension })
    }

    fn encode(&self, out: &mut Vec<u8>) {
        if let Extension::RemoveRecursive { limit } | Extension::ListRecursive { limit } = self.extension
            && let Request::Delete(PathVersion { path, .. }) | Request::GetChildren(PathWatch { path, .. }) =
                &self.request
        {
            jute::put_text(out, path);
            return out.put_u32(limit);
        }
        self.request.encode(out);
        match self.extension {
            Extension::FilteredList(filter) => out.put_u8(filter as u8),
            Extension::CheckStat(stat) => stat.encode(out),
            Extension::ListWithData { filter, stats, data } => {
                out.put_slice(&[filter as u8, stats.into(), data.into()])
            }
            _ => {}
        }
    }
}

/// The ZooKeeper operation that operation `number` is or extends.
pub const fn plain_op(number: i32) -> Option<OpCode> {
    match number {
        500 | 506 => Some(OpCode::GetChildren2),
        501 | 504 => Some(OpCode::Check),
        502 => Some(OpCode::Create),
        503 | 505 => Some(OpCode::Delete),
        507 => Some(OpCode::GetChildren),
        _ => OpCode::from_i32(number),
    }
}

const fn is_read_part(op: OpCode) -> bool {
    matches!(op, OpCode::Exists | OpCode::GetData | OpCode::GetChildren | OpCode::GetChildren2)
}

/// A request that may use Keeper's additions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeeperRequest<'a> {
    /// A single operation, of a kind that a multi or multiRead may contain.
    Alone(KeeperOperation<'a>),
    /// multi (14): Apache's parts, and 501 to 505.
    Multi(Vec<KeeperOperation<'a>>),
    /// multiRead (22): exists, getData, both getChildren, 500, 506 and 507. Their watches are set.
    MultiRead(Vec<KeeperOperation<'a>>),
}

impl<'a> KeeperRequest<'a> {
    /// Reads the operation number and the body: all of a frame after the xid.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let decoder = &mut Decoder::new(bytes);
        let number = decoder.i32("RequestHeader.type")?;
        let mut parts = |is_allowed, parts_max: usize| {
            let mut parts = Vec::new();
            while let MultiHeader { kind, done: false, .. } = MultiHeader::decode(decoder)? {
                if parts.len() == parts_max {
                    return Err(decoder.error(FEWER_PARTS, Reason::Length(parts_max as i32 + 1)));
                }
                parts.push(KeeperOperation::decode(kind, decoder, is_allowed)?);
            }
            Ok(parts)
        };
        match OpCode::from_i32(number) {
            Some(OpCode::Multi) => parts(OpCode::is_multi_part, usize::MAX).map(Self::Multi),
            Some(OpCode::MultiRead) => parts(is_read_part, READ_PARTS_MAX).map(Self::MultiRead),
            _ => KeeperOperation::decode(number, decoder, |op| op.is_multi_part() || is_read_part(op))
                .map(Self::Alone),
        }
    }

    /// The parts, or the only operation.
    pub fn operations(&self) -> &[KeeperOperation<'a>] {
        match self {
            Self::Alone(operation) => std::slice::from_ref(operation),
            Self::Multi(parts) | Self::MultiRead(parts) => parts,
        }
    }

    /// Writes the operation number and the body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Alone(operation) => {
                out.put_i32(operation.number());
                return operation.encode(out);
            }
            Self::Multi(_) => out.put_i32(OpCode::Multi.to_i32()),
            Self::MultiRead(_) => out.put_i32(OpCode::MultiRead.to_i32()),
        }
        for part in self.operations() {
            MultiHeader { kind: part.number(), done: false, err: -1 }.encode(out);
            part.encode(out);
        }
        MultiHeader::END.encode(out);
    }

    /// Writes a whole request frame.
    pub fn write(&self, xid: Xid, out: &mut Vec<u8>) {
        frame::write(out, |out| {
            out.put_i32(xid.0);
            self.encode(out);
        });
    }

    /// Reads the body of a reply whose header has no error: one result for each of [`Self::operations`].
    pub fn decode_reply<'r>(
        &self,
        decoder: &mut Decoder<'r>,
    ) -> Result<Vec<Result<KeeperReply<'r>, ErrorCode>>, DecodeError> {
        if let Self::Alone(operation) = self {
            return Ok(vec![Ok(KeeperReply::decode(operation.number(), decoder)?)]);
        }
        let mut results = Vec::new();
        while let MultiHeader { kind, done: false, err } = MultiHeader::decode(decoder)? {
            results.push(match (kind, err) {
                (-1, _) => Err(ErrorCode(decoder.i32("ErrorResponse.err")?)),
                (_, 0) => Ok(KeeperReply::decode(kind, decoder)?),
                _ => Err(ErrorCode(err)),
            });
        }
        Ok(results)
    }
}

/// The result of one [`KeeperOperation`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeeperReply<'a> {
    /// The reply of the operation's [`Request`]. That of a check is empty.
    Plain(Reply<'a>),
    /// The reply of operation 506.
    Listing {
        /// The children.
        names: Vec<Cow<'a, str>>,
        /// The parent's stat.
        stat: Stat,
        /// In the order of `names`; empty unless requested.
        stats: Vec<Stat>,
        /// In the order of `names`; empty unless requested.
        data: Vec<Option<&'a [u8]>>,
    },
}

impl<'a> KeeperReply<'a> {
    fn decode(number: i32, decoder: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        if number == 506 {
            let (names, stat) = (decoder.texts("the names of a list")?, Stat::decode(decoder)?);
            let count = decoder.count(Stat::ENCODED_BYTES, "the stats of a list")?.unwrap_or(0);
            let stats = (0..count).map(|_| Stat::decode(decoder)).collect::<Result<_, _>>()?;
            let count = decoder.count(4, "the data of a list")?.unwrap_or(0);
            let data = (0..count).map(|_| decoder.buffer("a child's data")).collect::<Result<_, _>>()?;
            return Ok(Self::Listing { names, stat, stats, data });
        }
        match plain_op(number) {
            Some(OpCode::Check) => Ok(Self::Plain(Reply::Empty)),
            Some(op) => Reply::decode(op, decoder).map(Self::Plain),
            None => Err(decoder.error("a reply type", Reason::Value(number.into()))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares with bytes in ClickHouse's layout, because the encoder and decoder could share a mistake.
    #[test]
    fn operations_have_keepers_layout() {
        const PATH: &[u8] = b"\0\0\0\x02/a";
        let check = |number: i32, rest: &[u8], extension| {
            let bytes = [&number.to_be_bytes(), PATH, rest].concat();
            let request = KeeperRequest::decode(&bytes).expect("a request");
            assert_eq!(request.operations()[0].extension, extension);
            let mut encoded = Vec::new();
            request.encode(&mut encoded);
            assert_eq!(encoded, bytes);
            assert!(KeeperRequest::decode(&bytes[..bytes.len() - 1]).is_err(), "{number}");
        };
        check(500, &[1, 2], Extension::FilteredList(Filter::Ephemeral));
        check(501, &[0, 0, 0, 7], Extension::CheckNotExists);
        check(502, &[&[0; 4], &Acl::OPEN_LIST_BYTES[..], &[0; 4]].concat(), Extension::CreateIfNotExists);
        check(503, &[0xff; 4], Extension::RemoveRecursive { limit: u32::MAX });
        check(504, &[0; 72], Extension::CheckStat(Stat::default()));
        check(505, &[0xff; 4], Extension::TryRemove);
        check(
            506,
            &[0, 1, 0, 1],
            Extension::ListWithData { filter: Filter::Persistent, stats: false, data: true },
        );
        check(507, &[0, 0, 1, 0], Extension::ListRecursive { limit: 256 });
    }

    #[test]
    fn reads_and_writes_do_not_mix() {
        let decodes = |request: KeeperRequest<'_>| {
            let mut bytes = Vec::new();
            request.encode(&mut bytes);
            KeeperRequest::decode(&bytes).is_ok_and(|decoded| decoded == request)
        };
        let (read, write) =
            (KeeperOperation::list_recursive("/a", 1), KeeperOperation::remove_recursive("/a", 1));
        assert!(decodes(KeeperRequest::Multi(vec![write.clone()])));
        assert!(decodes(KeeperRequest::MultiRead(vec![read.clone()])));
        assert!(!decodes(KeeperRequest::Multi(vec![write.clone(), read.clone()])));
        assert!(!decodes(KeeperRequest::MultiRead(vec![read, write])));
        assert!(!decodes(KeeperRequest::Alone(Request::CloseSession.into())));
    }

    #[test]
    fn flag_0_is_the_highest_bit() {
        assert_eq!(Features::of(&[0, 1, 6, 10]).to_bytes(), [0xc2, 0x20]);
        assert_eq!(Features::from_bytes(&[0x40]), Features::of(&[1]));
    }
}
