//! One blocking call for each operation.
//!
//! Each fails with [`ClientError::Refused`] for the server's error code, and otherwise as [`Client::wait`] does. A `version` of -1
//! matches any. `watch` leaves a one-shot watch, whose event comes from [`Client::next_event`].

use crate::{
    blocking::Client,
    error::{ClientError, ConnectionError},
    session::Response,
};
use std::borrow::Cow;
use zkfast_wire::{
    Acl, ErrorCode, Id, MultiResult, OpCode, Reply, Request, Stat,
    request::{
        AuthRequest, CreateRequest, PathVersion, PathWatch, ReconfigRequest, SetAclRequest, SetDataRequest,
    },
    watch::{AddWatchMode, WatcherKind},
};

/// The kind of node to create. A time to live is in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CreateMode {
    /// Stays until it is deleted.
    Persistent,
    /// The same, with a sequence number appended to its name.
    PersistentSequential,
    /// Is deleted when the session ends.
    Ephemeral,
    /// The same, with a sequence number.
    EphemeralSequential,
    /// Is deleted after its last child.
    Container,
    /// Is deleted when it has no children and was not changed for this long.
    Ttl(i64),
    /// The same, with a sequence number.
    TtlSequential(i64),
}

impl CreateMode {
    /// The request that creates such a node.
    pub fn request<'a>(self, path: &'a str, data: Option<&'a [u8]>, acl: &[Acl<'a>]) -> Request<'a> {
        let (op, flags, ttl_ms) = match self {
            Self::Persistent => (OpCode::Create, 0, None),
            Self::Ephemeral => (OpCode::Create, 1, None),
            Self::PersistentSequential => (OpCode::Create, 2, None),
            Self::EphemeralSequential => (OpCode::Create, 3, None),
            Self::Container => (OpCode::CreateContainer, 4, None),
            Self::Ttl(ttl_ms) => (OpCode::CreateTtl, 5, Some(ttl_ms)),
            Self::TtlSequential(ttl_ms) => (OpCode::CreateTtl, 6, Some(ttl_ms)),
        };
        Request::Create(op, CreateRequest { path: path.into(), data, acl: Some(acl.to_vec()), flags, ttl_ms })
    }
}

pub(crate) fn mismatched_reply() -> ClientError {
    ClientError::Connection(ConnectionError::Protocol("the reply does not fit the request".to_owned()))
}

impl Response {
    /// Checks the reply's code, and ignores its body. For a multi, returns the error of the part that failed.
    pub fn done(&self) -> Result<(), ClientError> {
        self.failed_part()?.map_or(Ok(()), |(_, code)| Err(ClientError::Refused(code)))
    }

    /// The index and the code of the part that made a multi fail; `None` if none did, or this is no multi.
    pub fn failed_part(&self) -> Result<Option<(usize, ErrorCode)>, ClientError> {
        let Reply::Multi(results) = self.reply()? else { return Ok(None) };
        Ok(results.iter().enumerate().find_map(|(index, result)| match result {
            MultiResult::Error(code) if !code.is_ok() => Some((index, *code)),
            _ => None,
        }))
    }

    /// The reply to exists, setData or setACL.
    pub fn stat(&self) -> Result<Stat, ClientError> {
        let Reply::Stat(stat) = self.reply()? else { return Err(mismatched_reply()) };
        Ok(stat)
    }

    /// The reply to getData or reconfig. Null data differs from empty data.
    pub fn data(&self) -> Result<(Option<Vec<u8>>, Stat), ClientError> {
        let Reply::Data(data, stat) = self.reply()? else { return Err(mismatched_reply()) };
        Ok((data.map(<[u8]>::to_vec), stat))
    }

    /// The reply to getChildren2, sorted as Java sorts strings.
    pub fn children(&self) -> Result<(Vec<String>, Stat), ClientError> {
        let Reply::NamesStat(names, stat) = self.reply()? else { return Err(mismatched_reply()) };
        // A name has no character beyond U+FFFF, so the order of its bytes is that of its UTF-16 units.
        let mut names = Vec::from_iter(names.into_iter().map(Cow::into_owned));
        names.sort_unstable();
        Ok((names, stat))
    }

    /// The reply to getACL.
    pub fn acl(&self) -> Result<(Vec<Acl<'static>>, Stat), ClientError> {
        let Reply::Acl(acl, stat) = self.reply()? else { return Err(mismatched_reply()) };
        Ok((acl.into_iter().flatten().map(Acl::into_owned).collect(), stat))
    }
}

impl Client {
    /// Creates a node and returns its path, with the sequence number if it has one.
    pub fn create(
        &mut self,
        path: &str,
        data: Option<&[u8]>,
        acl: &[Acl<'_>],
        mode: CreateMode,
    ) -> Result<String, ClientError> {
        match self.call(mode.request(path, data, acl))?.reply()? {
            Reply::Path(Some(path)) | Reply::PathStat(path, _) => Ok(self.client_path(&path).to_owned()),
            _ => Err(mismatched_reply()),
        }
    }

    /// Deletes a node that has no children.
    pub fn delete(&mut self, path: &str, version: i32) -> Result<(), ClientError> {
        self.call(Request::Delete(PathVersion { path: path.into(), version }))?.done()
    }

    /// A node's stat; `None` if it does not exist.
    pub fn exists(&mut self, path: &str, watch: bool) -> Result<Option<Stat>, ClientError> {
        let response = self.call(Request::Exists(PathWatch { path: path.into(), watch }))?;
        (response.code != ErrorCode::NO_NODE).then(|| response.stat()).transpose()
    }

    /// A node's data.
    pub fn get(&mut self, path: &str, watch: bool) -> Result<(Option<Vec<u8>>, Stat), ClientError> {
        self.call(Request::GetData(PathWatch { path: path.into(), watch }))?.data()
    }

    /// Replaces a node's data.
    pub fn set(&mut self, path: &str, data: Option<&[u8]>, version: i32) -> Result<Stat, ClientError> {
        self.call(Request::SetData(SetDataRequest { path: path.into(), data, version }))?.stat()
    }

    /// The names of a node's children, sorted.
    pub fn children(&mut self, path: &str, watch: bool) -> Result<(Vec<String>, Stat), ClientError> {
        self.call(Request::GetChildren2(PathWatch { path: path.into(), watch }))?.children()
    }

    /// A node's ACL.
    pub fn acl(&mut self, path: &str) -> Result<(Vec<Acl<'static>>, Stat), ClientError> {
        self.call(Request::GetAcl(path.into()))?.acl()
    }

    /// Replaces a node's ACL. `version` is that of the ACL.
    pub fn set_acl(&mut self, path: &str, acl: &[Acl<'_>], version: i32) -> Result<Stat, ClientError> {
        self.call(Request::SetAcl(SetAclRequest { path: path.into(), acl: Some(acl.to_vec()), version }))?
            .stat()
    }

    /// Waits until the server has caught up with the leader.
    pub fn sync(&mut self, path: &str) -> Result<(), ClientError> {
        self.call(Request::Sync(Some(path.into())))?.done()
    }

    /// Adds an identity, such as `digest` and `user:password`, for the rest of the session. A refusal ends the session.
    pub fn add_auth(&mut self, scheme: &str, auth: Option<&[u8]>) -> Result<(), ClientError> {
        self.call(Request::Auth(AuthRequest { scheme: scheme.into(), auth }))?.done()
    }

    /// The identities that the server knows this connection by.
    pub fn who_am_i(&mut self) -> Result<Vec<Id<'static>>, ClientError> {
        let response = self.call(Request::WhoAmI)?;
        let Reply::ClientInfos(infos) = response.reply()? else { return Err(mismatched_reply()) };
        Ok(infos.iter().map(|info| Id::new(&info.scheme, &info.user).into_owned()).collect())
    }

    /// Sets a watch that stays after it has fired.
    pub fn add_watch(&mut self, path: &str, mode: AddWatchMode) -> Result<(), ClientError> {
        self.call(Request::AddWatch(path.into(), mode as i32))?.done()
    }

    /// Removes this session's watches of one kind from a path.
    pub fn remove_watches(&mut self, path: &str, kind: WatcherKind) -> Result<(), ClientError> {
        self.call(Request::RemoveWatches(path.into(), kind as i32))?.done()
    }

    /// This session's ephemeral nodes whose paths begin with `prefix`, in the server's order.
    pub fn ephemerals(&mut self, prefix: &str) -> Result<Vec<String>, ClientError> {
        let response = self.call(Request::GetEphemerals(Some(prefix.into())))?;
        let Reply::Names(paths) = response.reply()? else { return Err(mismatched_reply()) };
        Ok(paths.iter().map(|path| self.client_path(path).to_owned()).collect())
    }

    /// The number of nodes below a node, at any depth.
    pub fn descendant_count(&mut self, path: &str) -> Result<i32, ClientError> {
        let response = self.call(Request::GetAllChildrenNumber(path.into()))?;
        let Reply::Count(count) = response.reply()? else { return Err(mismatched_reply()) };
        Ok(count)
    }

    /// The members of the ensemble: the data of `/zookeeper/config`, whatever the chroot is.
    pub fn config(&mut self, watch: bool) -> Result<(Option<Vec<u8>>, Stat), ClientError> {
        let pending =
            self.submit_verbatim(&Request::GetData(PathWatch { path: "/zookeeper/config".into(), watch }));
        self.wait(pending)?.data()
    }

    /// Changes the members of the ensemble, and returns the new configuration.
    pub fn reconfig(&mut self, change: ReconfigRequest<'_>) -> Result<(Option<Vec<u8>>, Stat), ClientError> {
        self.call(Request::Reconfig(change))?.data()
    }
}
