//! Several writes as one atomic transaction.

use crate::{
    blocking::Client,
    error::ClientError,
    operations::{CreateMode, mismatched_reply},
};
use zkfast_wire::{
    Acl, MultiResult, Reply, Request,
    request::{PathVersion, SetDataRequest},
};

/// The operations of one [`Client::multi`], in order. A `version` of -1 matches any.
#[derive(Clone, Debug, Default)]
#[must_use]
#[non_exhaustive]
pub struct MultiWrite<'a>(Vec<Request<'a>>);

impl<'a> MultiWrite<'a> {
    /// A transaction without operations.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a node.
    pub fn create(self, path: &'a str, data: Option<&'a [u8]>, acl: &[Acl<'a>], mode: CreateMode) -> Self {
        self.then(mode.request(path, data, acl))
    }

    /// Replaces a node's data.
    pub fn set(self, path: &'a str, data: Option<&'a [u8]>, version: i32) -> Self {
        self.then(Request::SetData(SetDataRequest { path: path.into(), data, version }))
    }

    /// Deletes a node that has no children.
    pub fn delete(self, path: &'a str, version: i32) -> Self {
        self.then(Request::Delete(PathVersion { path: path.into(), version }))
    }

    /// Fails the transaction unless the node exists with this version.
    pub fn check(self, path: &'a str, version: i32) -> Self {
        self.then(Request::Check(PathVersion { path: path.into(), version }))
    }

    fn then(mut self, operation: Request<'a>) -> Self {
        self.0.push(operation);
        self
    }
}

/// Why a [`Client::multi`] failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}{error}", index.map(|index| format!("operation {index}: ")).unwrap_or_default())]
#[non_exhaustive]
pub struct MultiError {
    /// The operation that the server refused, counted from 0. `None` if the request failed as a whole.
    pub index: Option<usize>,
    /// The cause. After [`ClientError::Connection`], the transaction may or may not have been applied.
    pub error: ClientError,
}

impl From<ClientError> for MultiError {
    fn from(error: ClientError) -> Self {
        Self { index: None, error }
    }
}

impl From<MultiError> for ClientError {
    fn from(failure: MultiError) -> Self {
        failure.error
    }
}

impl Client {
    /// Applies all operations or none, and returns a result for each. No result is a [`MultiResult::Error`].
    ///
    /// # Errors
    /// [`ClientError::Refused`] with the index of the refused operation; otherwise as [`Client::wait`].
    pub fn multi(&mut self, operations: MultiWrite<'_>) -> Result<Vec<MultiResult<'static>>, MultiError> {
        let count = operations.0.len();
        let response = self.call(Request::Multi(operations.0))?;
        if let Some((index, code)) = response.failed_part()? {
            return Err(MultiError { index: Some(index), error: ClientError::Refused(code) });
        }
        let own_path = |path: &str| self.client_path(path).to_owned().into();
        let own_result = |result| match result {
            MultiResult::Created(path) => Ok(MultiResult::Created(own_path(&path))),
            MultiResult::CreatedStat(path, stat) => Ok(MultiResult::CreatedStat(own_path(&path), stat)),
            MultiResult::Deleted => Ok(MultiResult::Deleted),
            MultiResult::DataSet(stat) => Ok(MultiResult::DataSet(stat)),
            MultiResult::Checked => Ok(MultiResult::Checked),
            MultiResult::Data(..) | MultiResult::Children(_) | MultiResult::Error(_) => {
                Err(mismatched_reply().into())
            }
        };
        match response.reply()? {
            Reply::Multi(results) if results.len() == count => results.into_iter().map(own_result).collect(),
            _ => Err(mismatched_reply().into()),
        }
    }
}
