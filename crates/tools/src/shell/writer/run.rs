//! Prints, checks and carries out the list of writes that `restore` or `undo` has planned.

use super::{
    SubtreeWriter, WINDOW_NODES,
    target::{NodeChange, TargetNode, difference},
};
use crate::{
    shell::{
        error::{AtPath, CommandError, CommandResult},
        identity::ShellIdentity,
        json::{JsonLine, WriteTotals},
        output::counted,
        state::Shell,
        subtree, undo_advice,
    },
    text::json::AsText,
};
use zkfast_client::CreateMode;
use zkfast_wire::{Acl, ErrorCode, Zxid};

impl WriteTotals {
    pub(crate) fn of(changes: impl Iterator<Item = NodeChange>) -> Self {
        let mut totals = Self::default();
        for change in changes {
            match change {
                NodeChange::NONE => {}
                NodeChange::Create(_) => totals.created += 1,
                NodeChange::Update { .. } | NodeChange::FinalizeAcl { .. } => totals.changed += 1,
                NodeChange::Delete => totals.deleted += 1,
            }
        }
        totals
    }

    /// Prints the summary. `state` describes the point in the history that `zxid` and `time` name.
    pub(crate) fn print(
        &self,
        shell: &mut Shell,
        root: &str,
        state: &str,
        (zxid, time): (Zxid, Option<String>),
        is_preview: bool,
    ) -> CommandResult {
        let verb = if is_preview { "Would restore" } else { "Restored" };
        let Self { created, changed, deleted, kept, .. } = *self;
        let ephemerals = counted(self.ephemerals, "ephemeral node");
        shell.output.text_note(&format!(
            "{verb} {root} {state}: {created} created, {changed} changed, {deleted} deleted, {kept} newer \
             kept; left out {ephemerals}."
        ));
        let zxid = AsText(zxid);
        shell.output.json(&JsonLine::Restored { path: root, zxid, time, preview: is_preview, totals: self })
    }
}

pub(crate) fn print_change(
    shell: &mut Shell,
    change: &str,
    path: &str,
    detail: Option<&str>,
) -> CommandResult {
    shell.check_interrupt()?;
    let suffix = detail.map(|detail| format!(" ({detail})")).unwrap_or_default();
    let line = format!("{change:7} {path}{suffix}");
    shell.output.result(&line, &JsonLine::Change { change, path, detail })
}

pub(crate) fn print_write(shell: &mut Shell, node: &TargetNode<'_>) -> CommandResult {
    let mut print = |change: &str, detail: Option<&str>| print_change(shell, change, &node.path, detail);
    match node.change {
        NodeChange::Create(CreateMode::Container) => print("create", Some("container")),
        NodeChange::Create(CreateMode::Ttl(ms)) => print("create", Some(&format!("ttl {ms} ms"))),
        NodeChange::Create(_) => print("create", None),
        NodeChange::NONE => Ok(()),
        NodeChange::Update { data, acl } => print("change", difference(data, acl)),
        NodeChange::FinalizeAcl { data } => print("change", difference(data, true)),
        NodeChange::Delete => print("delete", None),
    }?;
    if node.counter > 0 {
        print("counter", Some(&node.counter.to_string()))?;
    }
    Ok(())
}

/// Fails if the writes need a login or a feature that is missing. A preview only warns of the login, and
/// returns false.
pub(crate) fn precheck(
    shell: &mut Shell,
    writes: &[&TargetNode<'_>],
    is_preview: bool,
) -> Result<bool, CommandError> {
    let identity = ShellIdentity::of(shell);
    let access = writes.iter().try_for_each(|node| node.plan_writes(shell, &identity).map(drop));
    if !is_preview {
        return access.and_then(|()| require_ttl_support(shell, writes)).map(|()| true);
    }
    if let Err(error) = &access {
        shell.output.note(&format!("Warning: without -n, the command would fail. {error}"));
    }
    Ok(access.is_ok())
}

/// Fails if TTL nodes are to be created, and the server has them disabled. The probe has a TTL of 0, so it
/// creates nothing. A server checks for the feature before it checks the value (`PrepRequestProcessor`).
fn require_ttl_support(shell: &Shell, writes: &[&TargetNode<'_>]) -> CommandResult {
    let count =
        writes.iter().filter(|node| matches!(node.change, NodeChange::Create(CreateMode::Ttl(_)))).count();
    let probe = CreateMode::Ttl(0).request("/", None, &[Acl::OPEN]);
    if count > 0 && shell.client().call(probe).at("")?.code == ErrorCode::UNIMPLEMENTED {
        return Err(CommandError::invalid(format!(
            "Cannot create {}. Nothing was restored; set extendedTypesEnabled=true on the servers.",
            counted(count as u64, "TTL node")
        )));
    }
    Ok(())
}

/// Carries out `writes`. The `deletions` come last, because the server removes an empty container. With
/// `undo_root`, it then prints the command that reverses all of this.
pub(crate) fn apply(
    shell: &mut Shell,
    writer: &mut SubtreeWriter,
    writes: &[&TargetNode<'_>],
    deletions: &[String],
    undo_root: Option<&str>,
) -> CommandResult {
    let has_effect = !writes.is_empty() || !deletions.is_empty();
    undo_advice::follow_writes(shell, undo_root.filter(|_| has_effect), |shell| {
        let deletions = deletions.iter().map(String::as_str);
        let outcome = write_all(shell, writer, writes)
            .and_then(|()| subtree::delete_paths(shell, deletions, subtree::DELETE_BATCH, &mut false));
        if let Err(error) = &outcome {
            // The next run may need the temporary ACL entries.
            if matches!(error, CommandError::Interrupted) {
                writer.suspend(shell);
            }
            shell.output.note(
                "The restore is incomplete. Run the same command again to complete it. Remove the cause \
                 first, and use the same login.",
            );
        }
        writer.warn_of_temporary_entries(shell);
        outcome
    })
}

fn write_all(shell: &mut Shell, writer: &mut SubtreeWriter, writes: &[&TargetNode<'_>]) -> CommandResult {
    for batch in writes.chunks(WINDOW_NODES) {
        writer.write_unless_replaced(shell, batch)?;
    }
    writer.finish(shell)
}
