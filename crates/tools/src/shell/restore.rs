//! `restore`: brings one subtree of a backup or a data directory back into a running ensemble, as an ordinary client.
//!
//! It writes only the differences and keeps no state of its own, so a second run completes an interrupted one.

use super::{
    error::{AtPath, CommandError, CommandResult},
    output::counted,
    restore_plan::{RestorePlan, RestoreRules, create_mode, difference, is_system},
    sequence, signals,
    state::Shell,
    subtree,
    syntax::Invocation,
    undo,
    writer::{self, BATCH_NODES, NodeChange, SubtreeWriter},
};
use crate::{
    backup::saved_state,
    error::ToolError,
    files::{
        place,
        point::{self, HistoryPoint, time_text},
    },
};
use serde_json::json;
use std::{collections::BTreeSet, path::Path};
use zkfast_client::{CreateMode, path};
use zkfast_wire::{Acl, ErrorCode, Zxid};

pub(super) const OPTIONS_HELP: &str = "
 source              A backup, a snapshot, a data directory or its zoo.cfg; - for standard input
 -n                  Print the changes and write nothing
 -until point        The last zxid or time to include, such as 0x100000007 or 2026-03-01T14:05:00Z
 -before zxid        The first zxid to leave out
 -undo first[..last] Reverse the changes that the first zxid's session made in this range, and no others
 -by sessions        With -undo: the changes of these sessions instead, such as 0x1a,0x1c..0x2f
 -only kind          With -undo: only the transactions of one kind: create, delete, set, setAcl or multi
 -force              With -undo: also overwrite later changes of the same nodes, such as another undo
 -missing            Only create missing nodes, and list the existing ones that differ
 -delete             Also delete nodes that the source does not have, except ephemeral ones
 -from path          The subtree's path in the source, if it differs
 -counter-max n      Raise sequence counters up to this value
 -data-log-dir dir   The dataLogDir of a data directory
 -whole-log          Also use transactions that a data directory does not mark as committed";

/// Progress is reported after this many batches of nodes.
const REPORT_BATCHES: usize = 40;

/// The point to load.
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
    let counter_max = sequence::limit(invocation)?;
    let rules = RestoreRules { only_missing: invocation.has("missing"), counter_max };
    if rules.only_missing && invocation.has("delete") {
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
    shell.check_input(source)?;
    let failed = |error| match error {
        ToolError::Failed(message) | ToolError::Usage(message) => CommandError::Invalid(message),
        ToolError::Output(error) => CommandError::Output(error),
    };
    let file = place::file_or_standard_input(Path::new(if source == "/dev/stdin" { "-" } else { source }))
        .map_err(failed)?;
    // Under another path there is nothing to reverse, so that path gets a copy of the state before the accident.
    if let Some(accident) = undo::accident(invocation, saved_root)?.filter(|_| saved_root == server_root) {
        shell.client().sync(root).at(root)?;
        let (last, live) = (*accident.zxids.end(), shell.client().last_zxid());
        let inverse = accident.invert(file, log_dir, live, invocation.has("force")).map_err(failed)?;
        shell.client().sync(root).at(root)?;
        let plan = undo::plan(shell, &inverse, rules)?;
        let state = format!("without {}", invocation.value("undo").unwrap_or_default());
        return execute(shell, invocation, plan, &state, (last, Some(time_text(inverse.time_ms))));
    }
    let (tree, time_ms) =
        saved_state::load(file, log_dir, until, invocation.has("whole-log")).map_err(failed)?;
    let (zxid, time) = (tree.last_applied(), time_ms.map(time_text));
    let state = time.as_ref().map_or(zxid.to_string(), |time| format!("{zxid} ({time})"));
    let top = tree.node(saved_root).filter(|top| create_mode(*top).is_some()).ok_or_else(|| {
        CommandError::invalid(format!(
            "{source} has no persistent node {saved_root} at {state}. Choose another point with -before or -until; \
             'zkfast log dump {source} --path {saved_root}' lists the changes."
        ))
    })?;

    // A follower may lag.
    shell.client().sync(root).at(root)?;
    writer::require_parent(shell, root, "Nothing was restored; restore or create the parent first.")?;
    let mut plan = RestorePlan::new(shell, top, root, rules)?;
    if invocation.has("delete") {
        plan.delete_added(shell)?;
    }
    execute(shell, invocation, plan, &format!("as of {state}"), (zxid, time))
}

/// Previews or applies the plan, and prints a summary.
fn execute(
    shell: &mut Shell,
    invocation: &Invocation,
    mut plan: RestorePlan<'_>,
    state: &str,
    (zxid, time): (Zxid, Option<String>),
) -> CommandResult {
    let root = invocation.path();
    warn(shell, &plan, invocation.has("undo"))?;
    let is_preview = invocation.has("n");
    let access = plan.writes.iter().try_for_each(|node| node.extra_entries(shell, &plan.identity).map(drop));
    if is_preview {
        preview(shell, &plan)?;
        if let Err(CommandError::Invalid(message)) = access {
            shell.output.note(&format!("Warning: without -n, the command would fail. {message}"));
        }
    } else {
        access?;
        require_ttl_support(shell, &plan)?;
        signals::deferred(shell, |shell| apply(shell, &mut plan, invocation.has("undo")))?;
    }

    let created = plan.count(|change| matches!(change, NodeChange::Create(_)));
    let removed = plan.count(|change| change == NodeChange::Delete);
    let changed = plan.count(|change| change != NodeChange::NONE) - created - removed;
    let deleted = plan.deletions.len() + removed;
    let kept = plan.kept.len() + if invocation.has("undo") { plan.conflicts.len() } else { 0 };
    shell.output.text_note(&format!(
        "{} {root} {state}: {created} created, {changed} changed, {deleted} deleted, {kept} newer kept; left out {}.",
        if is_preview { "Would restore" } else { "Restored" },
        counted(plan.ephemerals, "ephemeral node"),
    ));
    shell.output.json(|| {
        json!({
            "path": root, "zxid": zxid.to_string(), "time": time, "preview": is_preview, "created": created, "changed": changed,
            "deleted": deleted, "kept": kept, "ephemerals": plan.ephemerals, "unreadable": plan.unreadable.len(),
            "conflicts": plan.conflicts.len(),
        })
    })?;
    plan.unreadable.first().map_or(Ok(()), |first| {
        Err(CommandError::invalid(format!(
            "Insufficient permission to compare {}, such as {first}. Log in with an identity that may read there, and run \
             the command again.",
            counted(plan.unreadable.len() as u64, "existing node")
        )))
    })
}

fn print_change(shell: &mut Shell, change: &str, path: &str, detail: Option<&str>) -> CommandResult {
    shell.check_interrupt()?;
    let suffix = detail.map(|detail| format!(" ({detail})")).unwrap_or_default();
    let line = format!("{change:7} {path}{suffix}");
    shell.output.result(&line, || json!({ "change": change, "path": path, "detail": detail }))
}

/// Says what the plan overwrites or leaves out, before anything is written.
fn warn(shell: &mut Shell, plan: &RestorePlan<'_>, is_undo: bool) -> CommandResult {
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
        let advice = match is_undo {
            true => "'zkfast history --diff' shows the later changes. To overwrite them, add -force",
            false => "To read the saved values, restore under another path with -from",
        };
        shell.output.text_note(&format!(
            "Keeping {} with a conflict. {advice}.",
            counted(plan.conflicts.len() as u64, "node")
        ));
    }
    Ok(())
}

fn preview(shell: &mut Shell, plan: &RestorePlan<'_>) -> CommandResult {
    let mut print =
        |change: &str, path: &str, detail: Option<&str>| print_change(shell, change, path, detail);
    for node in &plan.writes {
        let path = &node.path;
        match node.change {
            NodeChange::Create(CreateMode::Container) => print("create", path, Some("container")),
            NodeChange::Create(CreateMode::Ttl(ms)) => print("create", path, Some(&format!("ttl {ms} ms"))),
            NodeChange::Create(_) => print("create", path, None),
            NodeChange::Update { data: false, acl: false } => Ok(()),
            NodeChange::Update { data, acl } => print("change", path, difference(data, acl)),
            NodeChange::Finish { data } => print("change", path, difference(data, true)),
            NodeChange::Delete => print("delete", path, None),
        }?;
        if node.counter > 0 {
            print("counter", path, Some(&node.counter.to_string()))?;
        }
    }
    plan.deletions.iter().try_for_each(|path| print("delete", path, None))?;
    plan.kept.iter().try_for_each(|path| print("keep", path, None))
}

/// A TTL of 0 creates nothing, and a server checks for the feature before it checks the value (`PrepRequestProcessor`).
fn require_ttl_support(shell: &Shell, plan: &RestorePlan<'_>) -> CommandResult {
    let count = plan.count(|change| matches!(change, NodeChange::Create(CreateMode::Ttl(_))));
    let probe = CreateMode::Ttl(0).request("/", None, &[Acl::OPEN]);
    if count > 0 && shell.client().call(probe).at("")?.code == ErrorCode::UNIMPLEMENTED {
        return Err(CommandError::invalid(format!(
            "Cannot create {}. Nothing was restored; set extendedTypesEnabled=true on the servers.",
            counted(count as u64, "TTL node")
        )));
    }
    Ok(())
}

/// With `keeps_newer`, a node that another client changes meanwhile moves from the plan's writes to its conflicts.
fn apply(shell: &mut Shell, plan: &mut RestorePlan<'_>, keeps_newer: bool) -> CommandResult {
    let (mut writer, mut conflicts, all) = (SubtreeWriter::new(shell), BTreeSet::new(), plan.writes.len());
    writer.conflicts = keeps_newer.then(BTreeSet::new);
    let written = plan.writes.chunks_mut(BATCH_NODES).enumerate().try_for_each(|(index, batch)| {
        if index > 0 && index.is_multiple_of(REPORT_BATCHES) {
            shell.output.text_note(&format!("Writing node {} of {all}.", index * BATCH_NODES));
        }
        undo::cancel_outdated(shell, batch, &mut conflicts)?;
        batch.iter().try_for_each(|node| writer.write(shell, node))
    });
    // Deletions come last, because the server removes a container that becomes empty.
    let outcome = written.and_then(|()| writer.finish(shell)).and_then(|()| {
        subtree::delete_paths(shell, plan.deletions.iter().map(String::as_str), subtree::DELETE_BATCH)
    });
    if let Err(error) = &outcome {
        // The next run may need the extra ACL entries.
        if matches!(error, CommandError::Interrupted) {
            writer.suspend(shell);
        }
        shell.output.note("The restore is incomplete. Run the same command again to complete it. Remove the cause first, and use the same login.");
        writer.warn_of_extra_entries(shell);
    }
    conflicts.extend(outcome.map(|()| writer.conflicts.unwrap_or_default())?);
    plan.writes.retain(|node| !conflicts.contains(&node.path));
    for path in conflicts {
        print_change(shell, "conflict", &path, Some("changed meanwhile"))?;
        plan.conflicts.push((path, "changed meanwhile"));
    }
    Ok(())
}
