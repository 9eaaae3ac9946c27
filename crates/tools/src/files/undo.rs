//! Computes the state that a tree would have without one session's deletes.
//!
//! The state before the first delete would not do: a recursive delete takes many transactions, and other clients write between them.

use super::{arguments::RangeOptions, log, output::Printer, place::ToolInput, point::HistoryPoint};
use crate::error::ToolError;
use std::path::Path;
use zkfast_tree::Tree;
use zkfast_wire::{Txn, Zxid};

/// Applies the transactions of `input` that follow the tree's state, through `last`. The first of them names the session.
pub(crate) fn apply_without_deletes(
    tree: &mut Tree,
    last: Zxid,
    (input, source): (&ToolInput, &Path),
    printer: &mut Printer,
) -> Result<(), ToolError> {
    let [since, until] = [Zxid(tree.last_applied().0 + 1), last].map(|zxid| Some(HistoryPoint::Zxid(zxid)));
    let (mut session, mut reached) = (None, None);
    log::read(input, source, &RangeOptions { since, until }, printer, |_, (mut header, txn, _)| {
        let is_own = *session.get_or_insert(header.session) == header.session;
        reached = Some(header.zxid);
        let parts = match txn {
            Txn::Multi(parts) if !log::has_failed(&parts) => parts,
            other => vec![other],
        };
        for part in parts {
            // Another client may have deleted a parent once it was empty.
            if let Txn::Delete { path } | Txn::DeleteContainer { path } = &part
                && (is_own || tree.node(path).is_some_and(|node| node.num_children() > 0))
            {
                continue;
            }
            let mut record = Vec::new();
            header.kind = part.kind();
            part.encode_record(&header, &mut record);
            tree.apply(&record.into()).map_err(ToolError::at(source))?;
        }
        Ok(())
    })?;
    let missing = || ToolError::Failed(format!("{} does not have transaction {last}", source.display()));
    (reached == Some(last)).then_some(()).ok_or_else(missing)
}
