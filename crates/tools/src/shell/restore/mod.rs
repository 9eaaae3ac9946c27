//! `restore`: brings one subtree of a backup or a data directory back into a running ensemble, as an ordinary client.
//!
//! It writes only the differences and keeps no state of its own, so a second run completes an interrupted one.

mod live;
mod plan;

use super::{
    error::{AtPath, CommandError, CommandResult},
    json::WriteTotals,
    output::counted,
    sequence, source_commands,
    state::Shell,
    syntax::Invocation,
    undo::{self, UndoOutcome, request::UndoRequest},
    writer::{
        self, SubtreeWriter,
        run::{apply, precheck, print_change, print_write},
    },
};
use crate::{
    backup::{salvage::Salvage, saved_state},
    files::{
        place,
        point::{self, HistoryPoint},
        replay::restorable_mode,
    },
};
use plan::{RestorePlan, is_system};
use std::path::Path;
use zkfast_client::path;
use zkfast_history::span::time_text;
use zkfast_host::text::{absolute_word, shell_word};
use zkfast_wire::Zxid;

pub(super) const OPTIONS_HELP: &str = "
 source              A backup, a snapshot, a data directory or its zoo.cfg; - for standard input
 -n                  Print the changes and write nothing
 -until point        The last zxid or time to include, such as 0x100000007 or 2026-03-01T14:05:00Z
 -before zxid        The first zxid to leave out
 -undo first[..last] Reverse the changes that the first zxid's session made in this range, and no others
 -by sessions        With -undo: the changes of these sessions instead, such as 0x1a,0x1c..0x2f
 -only kind          With -undo: only the transactions of one kind: create, delete, set, setAcl or multi
 -overwrite path     With -undo: discard the later changes of this node; may be repeated
 -force              With -undo: discard the later changes of all selected nodes
 -missing            Only create missing nodes, and list the existing ones that differ
 -delete             Also delete nodes that the source does not have, except ephemeral ones
 -from path          The subtree's path in the source, if it differs
 -counter-max n      Raise sequence counters up to this value
 -data-log-dir dir   The dataLogDir of a data directory
 -salvage            Use a source that is damaged or does not match its digests, and exit with 3
 -whole-log          No effect: the whole log of a data directory is always used";

/// The point in the source's history that `-until`, `-before` or `-undo` selects.
fn history_point(invocation: &Invocation) -> Result<Option<HistoryPoint>, &'static str> {
    let before = |text| point::zxid(text).map(|zxid| Some(HistoryPoint::Zxid(Zxid(zxid.0 - 1))));
    match ["until", "before", "undo"].map(|name| invocation.value(name)) {
        [None, None, None] => Ok(None),
        [Some(text), None, None] => point::parse(text).map(Some),
        [None, Some(text), None] => before(text),
        [None, None, Some(text)] => before(text.split_once("..").map_or(text, |(first, _)| first)),
        [.., None] => Err("use either -until or -before"),
        [.., Some(_)] => Err("use -undo without -until and -before"),
    }
}

pub(super) fn run(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let (root, source) = (invocation.path(), invocation.operand(1).unwrap_or_default());
    let until = history_point(invocation)
        .map_err(|hint| CommandError::invalid(format!("Invalid point in time: {hint}.")))?;
    let counter_max = sequence::counter_max_option(invocation)?.unwrap_or(sequence::COUNTER_MAX);
    let only_missing = invocation.has("missing");
    if only_missing && invocation.has("delete") {
        return Err(CommandError::invalid("Use either -missing or -delete."));
    }
    path::validate(root).at(root)?;
    let server_root = path::under(&shell.servers.chroot, root);
    let saved_root = invocation.value("from").unwrap_or(&server_root);
    path::validate(saved_root).at(saved_root)?;
    if is_system(&server_root) || is_system(saved_root) {
        return Err(CommandError::invalid("/zookeeper cannot be restored. Use setquota and reconfig."));
    }
    let log_dir = invocation.value("data-log-dir").map(Path::new);
    shell.require_unused_stdin(source)?;
    source_commands::connect_for_restore(shell, root, Path::new(source), log_dir)?;
    let file = place::file_or_standard_input(Path::new(if source == "/dev/stdin" { "-" } else { source }))?;
    // With -from, the destination has nothing to reverse, and gets the state before the changes.
    let request = UndoRequest::of_invocation(invocation, saved_root, &shell.servers.chroot, file)?;
    if let Some(request) = request {
        let is_copy = saved_root != server_root;
        let unused = if is_copy { &["by", "only", "overwrite", "force"][..] } else { &["delete", "salvage"] };
        if let Some(name) = unused.iter().find(|name| invocation.has(name)) {
            let others = if is_copy { "-undo and -from" } else { "-undo" };
            return Err(CommandError::invalid(format!("-{name} has no effect with {others}. Leave it out.")));
        }
        if !is_copy {
            return match undo::run(shell, &request)? {
                UndoOutcome::Complete => Ok(()),
                UndoOutcome::Incomplete => Err(CommandError::Partial),
            };
        }
    }
    let mut salvage = Salvage::new(invocation.has("salvage"), "add -salvage.");
    let (tree, time_ms) = saved_state::load(file, log_dir, until, &mut salvage)?;
    let (zxid, time) = (tree.last_applied(), time_ms.map(time_text));
    let state = time.as_ref().map_or(zxid.to_string(), |time| format!("{zxid} ({time})"));
    let top = tree.node(saved_root).filter(|top| restorable_mode(top.owner()).is_some()).ok_or_else(|| {
        let hint = dump_hint(source, log_dir, saved_root);
        CommandError::invalid(format!(
            "{source} has no persistent node {saved_root} at {state}. Choose another point with -before or \
             -until.{hint}"
        ))
    })?;

    // Sync, because a follower may lag.
    shell.client().sync(root).at(root)?;
    writer::require_parent(shell, root, "Nothing was restored; restore or create the parent first.")?;
    let mut plan = RestorePlan::new(shell, top, root, only_missing, counter_max)?;
    if invocation.has("delete") {
        plan.delete_added(shell)?;
    }
    shell.output.progress.end();
    let has_access = execute(shell, invocation, &plan, &format!("as of {state}"), (zxid, time))?;
    // The warnings have named the causes.
    let is_partial = salvage.has_loss || !plan.low_counters.is_empty() || plan.lacks_nodes() || !has_access;
    if is_partial { Err(CommandError::Partial) } else { Ok(()) }
}

/// The sentence with the command that lists the changes of `root`. Empty if the source cannot be read again.
fn dump_hint(source: &str, log_dir: Option<&Path>, root: &str) -> String {
    if matches!(source, "-" | "/dev/stdin") {
        return String::new();
    }
    let logs = absolute_word(log_dir.unwrap_or(source.as_ref()));
    format!(" To list the changes, run: zkfast log dump {logs} --path {}", shell_word(root))
}

/// Previews or applies the plan, and prints a summary. Returns false if a preview lacks a login.
fn execute(
    shell: &mut Shell,
    invocation: &Invocation,
    plan: &RestorePlan<'_>,
    state: &str,
    point: (Zxid, Option<String>),
) -> Result<bool, CommandError> {
    warn(shell, plan)?;
    let is_preview = invocation.has("n");
    let writes = Vec::from_iter(&plan.writes);
    if is_preview {
        plan.writes.iter().try_for_each(|node| print_write(shell, node))?;
        plan.deletions.iter().try_for_each(|path| print_change(shell, "delete", path, None))?;
        plan.kept.iter().try_for_each(|path| print_change(shell, "keep", path, None))?;
    }
    let has_access = precheck(shell, &writes, is_preview)?;
    let mut writer = SubtreeWriter::new(shell);
    writer.warn_of_steps(shell, writes.iter().find(|node| node.counter > 0).map(|node| &node.path))?;
    if !is_preview {
        apply(shell, &mut writer, &writes, &plan.deletions, Some(invocation.path()))?;
    }

    let totals = WriteTotals {
        deleted: plan.deletions.len(),
        kept: plan.kept.len(),
        conflicts: plan.conflicts.len(),
        unreadable: plan.unreadable.len(),
        ephemerals: plan.ephemerals,
        ..WriteTotals::of(writes.iter().map(|node| node.change))
    };
    totals.print(shell, invocation.path(), state, point, is_preview)?;
    plan.unreadable.first().map_or(Ok(has_access), |first| {
        Err(CommandError::invalid(format!(
            "Insufficient permission to compare {}, such as {first}. Log in with an identity that may read there, and run \
             the command again.",
            counted(plan.unreadable.len() as u64, "existing node")
        )))
    })
}

/// Warns of the nodes that the plan overwrites or leaves out, before anything is written.
fn warn(shell: &mut Shell, plan: &RestorePlan<'_>) -> CommandResult {
    for (path, counter) in &plan.low_counters {
        sequence::warn_above_limit(shell, path, *counter);
    }
    for path in &plan.overwritten {
        shell
            .output
            .note(&format!("Warning: {path} is newer than the source. Without -missing it is overwritten."));
    }
    for (path, difference) in &plan.conflicts {
        print_change(shell, "conflict", path, Some(difference))?;
    }
    if !plan.conflicts.is_empty() {
        shell.output.text_note(&format!(
            "Keeping {} with a conflict. To read the saved values, restore under another path with -from.",
            counted(plan.conflicts.len() as u64, "node")
        ));
    }
    Ok(())
}
