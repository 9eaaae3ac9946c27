//! `multi`, `check`, `commit` and `abort`: several commands as one atomic request.
//!
//! Any error between `multi` and `commit` fails the commit, so a script that continues after errors cannot apply a part.

use super::{
    error::{AtPath, CommandError, CommandResult},
    nodes,
    queued::{OpenTransaction, QueuedOperation},
    state::Shell,
    syntax::Invocation,
};
use zkfast_wire::{MultiResult, Reply, Request};

/// The commands that may follow `multi`.
pub(super) const ALLOWED: [&str; 10] =
    ["create", "set", "delete", "check", "commit", "abort", "help", "history", "quit", "exit"];

fn none_open() -> CommandError {
    CommandError::invalid("No transaction is open. 'multi' begins one.")
}

pub(super) fn begin(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    // Open the transaction even if the operands are invalid: the following commands must not run one by one.
    shell.transaction = Some(OpenTransaction::default());
    if invocation.operands.is_empty() { Ok(()) } else { Err(CommandError::Usage) }
}

pub(super) fn check(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let operation = QueuedOperation::Check { version: invocation.version()? };
    shell.transaction.as_mut().ok_or_else(none_open)?.push(invocation.path(), operation)
}

pub(super) fn abort(shell: &mut Shell, _: &Invocation) -> CommandResult {
    shell.transaction.take().map(drop).ok_or_else(none_open)
}

pub(super) fn commit(shell: &mut Shell, _: &Invocation) -> CommandResult {
    let OpenTransaction { operations, has_failed, .. } = shell.transaction.take().ok_or_else(none_open)?;
    if has_failed {
        return Err(CommandError::invalid("A command of the transaction failed. Nothing was changed."));
    }
    shell.connect("")?;
    let parts = operations.iter().map(|(path, operation)| operation.request(path)).collect();
    let response = shell.client().call(Request::Multi(parts)).at("")?;
    if let Some((index, code)) = response.failed_part().at("")? {
        shell.output.note(&format!("Command {} of the transaction failed. Nothing was changed.", index + 1));
        return Err(CommandError::refused(code, operations.get(index).map_or("", |(path, _)| path)));
    }
    let Reply::Multi(results) = response.reply().at("")? else { return Ok(()) };
    for ((path, operation), result) in operations.iter().zip(results) {
        match (operation, result) {
            (
                QueuedOperation::Create { mode, .. },
                MultiResult::Created(created) | MultiResult::CreatedStat(created, _),
            ) => {
                let created = shell.client().client_path(&created);
                nodes::report_created(shell, created, *mode)?;
            }
            (QueuedOperation::Set { prints_stat, .. }, MultiResult::DataSet(stat)) => {
                shell.output.node_stat(path, &stat, *prints_stat)?;
            }
            _ => {}
        }
    }
    Ok(())
}
