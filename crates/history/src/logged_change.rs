//! Splits a logged transaction into its changes of single znodes.

use zkfast_client::CreateMode;
use zkfast_wire::{Txn, TxnHeader, txn::CreateTxnMode};

/// What one transaction did to one znode.
pub struct LoggedChange<'a> {
    pub header: &'a TxnHeader,
    /// The action of all parts of the transaction, or `multi` if they differ.
    pub kind: &'static str,
    pub action: &'static str,
    pub path: &'a str,
    /// The transaction, or the operation of a multi, that made the change.
    pub part: &'a Txn<'a>,
}

impl<'a> LoggedChange<'a> {
    pub fn all(header: &'a TxnHeader, txn: &'a Txn<'a>) -> Vec<Self> {
        let change = |action, path| Self { header, kind: action, action, path, part: txn };
        let action = match txn {
            Txn::Multi(parts) if !has_failed(parts) => {
                let mut all = Vec::from_iter(parts.iter().flat_map(|part| Self::all(header, part)));
                if all.iter().any(|part| part.action != all[0].action) {
                    all.iter_mut().for_each(|part| part.kind = "multi");
                }
                return all;
            }
            Txn::CloseSession { paths } => {
                return paths.iter().flatten().map(|path| change("closeSession", &**path)).collect();
            }
            Txn::Create(_) => "create",
            Txn::Delete { .. } => "delete",
            Txn::DeleteContainer { .. } => "deleteContainer",
            Txn::SetData(_) | Txn::Reconfig(_) => "set",
            Txn::SetAcl { .. } => "setAcl",
            Txn::Multi(_) | Txn::Check { .. } | Txn::CreateSession { .. } | Txn::Error(_) => {
                return Vec::new();
            }
        };
        vec![change(action, path_of(txn).unwrap_or_default())]
    }
}

/// The znode of a transaction that has one.
pub fn path_of<'a>(txn: &'a Txn<'_>) -> Option<&'a str> {
    match txn {
        Txn::Create(create) => Some(&create.path),
        Txn::SetData(set) | Txn::Reconfig(set) => Some(&set.path),
        Txn::Delete { path }
        | Txn::DeleteContainer { path }
        | Txn::SetAcl { path, .. }
        | Txn::Check { path, .. } => Some(path),
        Txn::CreateSession { .. } | Txn::CloseSession { .. } | Txn::Multi(_) | Txn::Error(_) => None,
    }
}

/// Whether a multi failed. A failed multi changed nothing, whatever its other operations contain.
pub fn has_failed(parts: &[Txn<'_>]) -> bool {
    parts.iter().any(|part| matches!(part, Txn::Error(_)))
}

/// The mode with which a client would create the same znode; `None` for an ephemeral one.
pub fn persistent_mode(mode: CreateTxnMode) -> Option<CreateMode> {
    match mode {
        CreateTxnMode::Create { ephemeral } | CreateTxnMode::Create2 { ephemeral } => {
            (!ephemeral).then_some(CreateMode::Persistent)
        }
        CreateTxnMode::Container => Some(CreateMode::Container),
        CreateTxnMode::Ttl { ttl_ms } => Some(CreateMode::Ttl(ttl_ms)),
    }
}
