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
    writer::{self, NodeChange, SubtreeWriter},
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
use std::path::Path;
use zkfast_client::{CreateMode, path};
use zkfast_wire::{Acl, ErrorCode, Zxid};

pub(super) const OPTIONS_HELP: &str = "
 source              A backup, a snapshot, a data directory or its zoo.cfg; - for standard input
 -n                  Print the changes and write nothing
 -until point        The last zxid or time to include, such as 0x100000007 or 2026-03-01T14:05:00Z
 -before zxid        The first zxid to leave out
 -undo first[..last] The state after these zxids, without the deletes of the first one's session
 -missing            Only create missing nodes, and list the existing ones that differ
 -delete             Also delete nodes that the source does not have, except ephemeral ones
 -from path          The subtree's path in the source, if it differs
 -counter-max n      Raise sequence counters up to this value
 -data-log-dir dir   The dataLogDir of a data directory
 -whole-log          Also use transactions that a data directory does not mark as committed";

/// The point to load, and the last zxid of `-undo`.
fn history_point(invocation: &Invocation) -> Result<(Option<HistoryPoint>, Option<Zxid>), &'static str> {
    let before = |text| point::zxid(text).map(|zxid| Some(HistoryPoint::Zxid(Zxid(zxid.0 - 1))));
    match ["until", "before", "undo"].map(|name| invocation.value(name)) {
        [None, None, None] => Ok((None, None)),
        [Some(text), None, None] => Ok((Some(point::parse(text)?), None)),
        [None, Some(text), None] => Ok((before(text)?, None)),
        [None, None, Some(text)] => {
            let (first, last) = text.split_once("..").unwrap_or((text, text));
            Ok((before(first)?, Some(point::zxid(last)?)))
        }
        [.., None] => Err("use either -until or -before"),
        [.., Some(_)] => Err("use -undo without -until and -before"),
    }
}

pub(super) fn run(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let (root, source) = (invocation.path(), invocation.operand(1).unwrap_or_default());
    let (until, undone_through) = history_point(invocation)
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
    let loaded = place::file_or_standard_input(Path::new(if source == "/dev/stdin" { "-" } else { source }))
        .and_then(|file| {
            saved_state::load(file, log_dir, until, undone_through, invocation.has("whole-log"))
        });
    let (tree, time_ms) = loaded.map_err(|error| match error {
        ToolError::Failed(message) | ToolError::Usage(message) => CommandError::Invalid(message),
        ToolError::Output(error) => CommandError::Output(error),
    })?;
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
    warn(shell, &plan)?;
    let is_preview = invocation.has("n");
    if is_preview {
        preview(shell, &plan)?;
    } else {
        require_ttl_support(shell, &plan)?;
        signals::deferred(shell, |shell| apply(shell, &plan))?;
    }

    let created = plan.writes.iter().filter(|node| matches!(node.change, NodeChange::Create(_))).count();
    let changed = plan.writes.iter().filter(|node| node.change != NodeChange::NONE).count() - created;
    let (deleted, kept) = (plan.deletions.len(), plan.kept.len());
    shell.output.text_note(&format!(
        "{} {root} as of {state}: {created} created, {changed} changed, {deleted} deleted, {kept} newer kept; left out {}.",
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
    let count = plan
        .writes
        .iter()
        .filter(|node| matches!(node.change, NodeChange::Create(CreateMode::Ttl(_))))
        .count();
    let probe = CreateMode::Ttl(0).request("/", None, &[Acl::OPEN]);
    if count > 0 && shell.client().call(probe).at("")?.code == ErrorCode::UNIMPLEMENTED {
        return Err(CommandError::invalid(format!(
            "Cannot create {}. Nothing was restored; set extendedTypesEnabled=true on the servers.",
            counted(count as u64, "TTL node")
        )));
    }
    Ok(())
}

fn apply(shell: &mut Shell, plan: &RestorePlan<'_>) -> CommandResult {
    let mut writer = SubtreeWriter::default();
    let written = plan.writes.iter().try_for_each(|node| writer.write(shell, node));
    // Deletions come last, because the server removes a container that becomes empty.
    let outcome = written.and_then(|()| writer.finish(shell)).and_then(|()| {
        subtree::delete_paths(shell, plan.deletions.iter().map(String::as_str), subtree::DELETE_BATCH)
    });
    if let Err(error) = &outcome {
        // The next run may need the extra ACL entries. After an error they stay only if they name this session's identities.
        if matches!(error, CommandError::Interrupted) {
            writer.suspend(shell);
        } else if !shell.session.is_authenticated {
            writer.abandon(shell);
        }
        shell.output.note("The restore is incomplete. Run the same command again to complete it.");
        writer.warn_of_extra_entries(shell);
    }
    outcome
}
