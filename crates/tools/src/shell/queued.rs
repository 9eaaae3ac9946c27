//! The operations that are queued between `multi` and `commit`.

use super::error::{CommandError, CommandResult};
use zkfast_client::CreateMode;
use zkfast_wire::{
    Acl, Request,
    request::{PathVersion, SetDataRequest},
};

/// The memory limit for queued commands: many times the largest request that a server accepts by default.
const BYTES_MAX: usize = 64 << 20;

pub(super) enum QueuedOperation {
    Create { data: Option<Vec<u8>>, acl: Vec<Acl<'static>>, mode: CreateMode },
    Set { data: Vec<u8>, version: i32, prints_stat: bool },
    Delete { version: i32 },
    Check { version: i32 },
}

impl QueuedOperation {
    pub(super) fn request<'a>(&'a self, path: &'a str) -> Request<'a> {
        match *self {
            Self::Create { ref data, ref acl, mode } => mode.request(path, data.as_deref(), acl),
            Self::Set { ref data, version, .. } => {
                Request::SetData(SetDataRequest { path: path.into(), data: Some(data), version })
            }
            Self::Delete { version } => Request::Delete(PathVersion { path: path.into(), version }),
            Self::Check { version } => Request::Check(PathVersion { path: path.into(), version }),
        }
    }

    fn heap_bytes(&self) -> usize {
        let entry_bytes = |entry: &Acl<'_>| size_of_val(entry) + entry.id.scheme.len() + entry.id.id.len();
        match self {
            Self::Create { data, acl, .. } => {
                data.iter().map(Vec::len).chain(acl.iter().map(entry_bytes)).sum()
            }
            Self::Set { data, .. } => data.len(),
            Self::Delete { .. } | Self::Check { .. } => 0,
        }
    }
}

#[derive(Default)]
pub(super) struct OpenTransaction {
    pub(super) operations: Vec<(String, QueuedOperation)>,
    bytes: usize,
    /// A command since `multi` has failed, so `commit` must send nothing.
    pub(super) has_failed: bool,
}

impl OpenTransaction {
    pub(super) fn push(&mut self, path: &str, operation: QueuedOperation) -> CommandResult {
        self.bytes += size_of::<(String, QueuedOperation)>() + path.len() + operation.heap_bytes();
        if self.bytes > BYTES_MAX {
            return Err(CommandError::invalid(format!("The transaction exceeds {} MiB.", BYTES_MAX >> 20)));
        }
        self.operations.push((path.to_owned(), operation));
        Ok(())
    }
}
