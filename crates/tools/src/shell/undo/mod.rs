//! `zkfast undo` and the shell's `restore -undo`. They reverse an *accident*: the transactions that the
//! operator has selected. `files/undo.rs` computes each znode's target state from the *source*, a server's
//! files or a backup. This module compares that with the server, prints the plan, and carries out exactly
//! that plan.

mod plan;
mod planner;
pub(super) mod request;

use super::{
    confirmation,
    error::{AtPath, CommandError, CommandResult},
    identity::ShellIdentity,
    json::{JsonLine, WriteTotals},
    output::counted,
    state::Shell,
    writer::{SubtreeWriter, run, target::NodeChange},
};
use crate::{
    files::undo::{self, AccidentInverse},
    text::json::AsText,
};
use plan::{PlanDetail, UndoConflict, UndoPlan};
use planner::UndoPlanner;
use request::{UndoMode, UndoRequest};
use std::collections::BTreeMap;
use zkfast_client::path;
use zkfast_history::{clients::KnownClients, selection::range_text, span::time_text};
use zkfast_host::text::{absolute_word, shell_word};
use zkfast_wire::ErrorCode;

/// The sessions that the text output names. A script may have used thousands.
const AUTHORS_MAX: usize = 20;

/// Whether all of the accident is reversed; for a preview, whether it would be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UndoOutcome {
    Complete,
    Incomplete,
}

/// The planned writes that the server has refused, by path.
type RefusedWrites = BTreeMap<String, ErrorCode>;

pub(super) fn run(shell: &mut Shell, request: &UndoRequest<'_>) -> Result<UndoOutcome, CommandError> {
    let inverse = invert(shell, request)?;
    let first = *request.accident.zxids.start();
    if shell.client().last_zxid() < first {
        let server = &shell.server_text;
        if !shell.is_server_typed {
            return Err(CommandError::invalid(format!(
                "{server} has not reached {first}, so the source may belong to another server. Nothing was \
                 changed.\nTo write to it all the same, add: --server {}",
                shell_word(server)
            )));
        }
        let warning =
            format!("Warning: {server} has not reached {first}. Check that it is the right server.");
        shell.output.note(&warning);
    }
    let writer = SubtreeWriter::new(shell);
    let identity = ShellIdentity::of(shell);
    let (extensions, counter_max) = (&writer.window.extensions, request.counter_max);
    let plan = UndoPlanner { shell, identity, extensions, counter_max }.plan(&inverse)?;
    shell.output.progress.end();

    if let Some(clients) = &request.clients {
        print_authors(shell, &inverse, clients)?;
    }
    plan.print(shell, request.detail)?;
    print_temporary_access(shell, &plan, request.detail);
    let is_preview = request.mode == UndoMode::Preview;
    let has_access = run::precheck(shell, &plan.writes(), is_preview)?;
    let mut refused = RefusedWrites::new();
    if request.mode == UndoMode::Confirm && !plan.writes().is_empty() {
        confirm(shell, &totals(&plan, &refused))?;
        refused = deleted_meanwhile(shell, request, &plan)?;
    }
    if !is_preview {
        refused = carry_out(shell, request.root, &plan, writer, refused)?;
    }

    advise(shell, request, &plan, &refused);
    let zxids = &request.accident.zxids;
    let state = format!("without {}", range_text(zxids));
    let point = (*zxids.end(), Some(time_text(inverse.time_ms)));
    let totals = totals(&plan, &refused);
    totals.print(shell, request.root, &state, point, is_preview)?;
    if let Some((path, code)) = refused.iter().find(|(_, code)| **code == ErrorCode::QUOTA_EXCEEDED) {
        return Err(CommandError::refused(*code, path));
    }
    let has_low_counter = plan.entries.iter().any(|entry| entry.counter_above_limit.is_some());
    let is_complete = totals.conflicts == 0 && !has_low_counter && has_access;
    Ok(if is_complete { UndoOutcome::Complete } else { UndoOutcome::Incomplete })
}

/// Names the znodes that get a temporary ACL entry.
fn print_temporary_access(shell: &mut Shell, plan: &UndoPlan<'_>, detail: PlanDetail) {
    let identity = ShellIdentity::of(shell);
    for write in plan.writes() {
        let Ok((_, entries)) = write.plan_writes(shell, &identity) else { return };
        if !entries.is_empty() && detail >= PlanDetail::Writes {
            shell
                .output
                .text_note(&format!("This login gets access to {} while it is restored.", write.path));
        }
    }
}

/// Computes the target states. The second sync ensures that the server is not behind the source.
fn invert(shell: &Shell, request: &UndoRequest<'_>) -> Result<AccidentInverse, CommandError> {
    let UndoRequest { root, source, log_dir, .. } = *request;
    shell.client().sync(root).at(root)?;
    let live = shell.client().last_zxid();
    let inverse = undo::invert(request.accident.clone(), source, log_dir, live, &request.overwrites)?;
    shell.client().sync(root).at(root)?;
    Ok(inverse)
}

fn print_authors(shell: &mut Shell, inverse: &AccidentInverse, clients: &KnownClients) -> CommandResult {
    let listed = if shell.output.is_json { usize::MAX } else { AUTHORS_MAX };
    for (&session, author) in inverse.authors.iter().take(listed) {
        let client = clients.during(session, author.span);
        let who = KnownClients::describe(client, session, 0);
        let changes = counted(author.change_count, "change");
        let json = JsonLine::Author {
            session: AsText(session),
            count: author.change_count,
            user: client.map(|client| &*client.user),
            address: client.map(|client| &*client.address),
            first_time: time_text(author.span.first.1),
            last_time: time_text(author.span.last.1),
        };
        shell.output.result(&format!("Reversing {changes} by {who}: {}", author.span), &json)?;
    }
    match inverse.authors.len().saturating_sub(listed) {
        0 => Ok(()),
        more => {
            let sessions = counted(more as u64, "more session");
            shell.output.text(&format!("Reversing the changes of {sessions}, which --json lists."))
        }
    }
}

fn confirm(shell: &mut Shell, totals: &WriteTotals) -> CommandResult {
    let WriteTotals { created, changed, deleted, conflicts, .. } = totals;
    let prompt = format!(
        "Plan for {}: {created} to create, {changed} to change, {deleted} to delete, {conflicts} to leave.\n\
         Type 'yes' to carry it out:",
        shell.server_text
    );
    confirmation::ask(shell, &prompt, "The plan")
}

/// The planned creates of znodes that a client has created and deleted while the operator read the plan. Only
/// the source shows that, so no check on the server would stop them.
fn deleted_meanwhile(
    shell: &Shell,
    request: &UndoRequest<'_>,
    plan: &UndoPlan<'_>,
) -> Result<RefusedWrites, CommandError> {
    let mut creates = plan.writes();
    creates.retain(|write| matches!(write.change, NodeChange::Create(_)));
    if !creates.is_empty() {
        let newer = invert(shell, request)?;
        creates.retain(|write| {
            let found = newer.nodes.get(&*path::under(&shell.servers.chroot, &write.path));
            found.is_some_and(|(_, inverse)| inverse.target.is_none())
        });
    }
    Ok(creates.into_iter().map(|write| (write.path.clone(), ErrorCode::BAD_VERSION)).collect())
}

/// Leaves out the `outdated` writes, and returns them with those that the server refuses.
fn carry_out(
    shell: &mut Shell,
    root: &str,
    plan: &UndoPlan<'_>,
    mut writer: SubtreeWriter,
    outdated: RefusedWrites,
) -> Result<RefusedWrites, CommandError> {
    shell.output.flush()?;
    let mut writes = plan.writes();
    writes.retain(|write| !outdated.contains_key(&write.path));
    writer.window.refused = Some(outdated);
    // Only an undo that discards later changes destroys values that the operator may want back.
    let undo_root = plan.entries.iter().any(|entry| entry.overwrites).then_some(root);
    run::apply(shell, &mut writer, &writes, &[], undo_root)?;
    let refused = writer.window.refused.unwrap_or_default();
    for (path, code) in &refused {
        let reason = if *code == ErrorCode::QUOTA_EXCEEDED { "quota" } else { "changed meanwhile" };
        run::print_change(shell, "conflict", path, Some(reason))?;
    }
    Ok(refused)
}

fn totals(plan: &UndoPlan<'_>, refused: &RefusedWrites) -> WriteTotals {
    let done = plan.writes().into_iter().filter(|write| !refused.contains_key(&write.path));
    let conflicts = refused.len() + plan.conflicts().filter(|(path, _)| !refused.contains_key(*path)).count();
    let totals = WriteTotals::of(done.map(|write| write.change));
    let over_quota = refused.values().filter(|code| **code == ErrorCode::QUOTA_EXCEEDED).count();
    WriteTotals { kept: conflicts - over_quota, conflicts, ephemerals: plan.ephemerals, ..totals }
}

/// Prints the next steps. Only the operator can judge a later change, so no printed command overwrites one.
fn advise(shell: &mut Shell, request: &UndoRequest<'_>, plan: &UndoPlan<'_>, refused: &RefusedWrites) {
    if let Some((first, conflict)) = plan.conflicts().next() {
        let count = counted(plan.conflicts().count() as u64, "node");
        shell.output.text_note(&format!("Keeping {count} with a conflict."));
        let cause = match (conflict, path::split(first)) {
            (UndoConflict::NoParent, Some((parent, _))) => parent,
            _ => first,
        };
        if let Some(command) = history_command(request, &path::under(&shell.servers.chroot, cause)) {
            shell.output.text_note(&format!("To see the changes of {cause}: {command}"));
        }
    }
    let is_later_change = |(_, conflict)| {
        matches!(
            conflict,
            UndoConflict::Changed { .. } | UndoConflict::Deleted | UndoConflict::ExposesLaterData
        )
    };
    if plan.conflicts().any(is_later_change) {
        shell.output.text_note("To discard the later changes of one znode, add --overwrite ZNODE.");
    }
    if !refused.is_empty() {
        let count = counted(refused.len() as u64, "node");
        shell.output.text_note(&format!(
            "The server refused the writes of {count}. Run the same command again for a new plan."
        ));
    }
    if refused.values().any(|code| *code == ErrorCode::QUOTA_EXCEEDED) {
        shell.output.text_note(
            "A hard quota is reached, or the tree fills the servers' memory. If a second run is refused too, \
             raise the quota or memoryLimit, or delete other nodes.",
        );
    }
}

/// `None` if the source cannot be read again.
fn history_command(request: &UndoRequest<'_>, path: &str) -> Option<String> {
    if request.source.as_os_str() == "/dev/stdin" {
        return None;
    }
    let (path, source) = (shell_word(path), absolute_word(request.source));
    let mut command =
        format!("zkfast history {path} {source} --since {} --diff", request.accident.zxids.start());
    command.extend(request.log_dir.map(|dir| format!(" --data-log-dir {}", absolute_word(dir))));
    Some(command)
}
