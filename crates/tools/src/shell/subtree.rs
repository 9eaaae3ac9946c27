//! Commands on whole subtrees: `ls -R`, `deleteall`, `tree` and `du`.

use super::{
    error::{AtPath, CommandError, CommandResult},
    json::JsonLine,
    signals,
    state::Shell,
    syntax::Invocation,
    undo_advice::UndoAdvice,
};
use std::io::{self, IsTerminal};
use zkfast_client::{ClientError, SubtreeDeletion, Visit, Walk, WalkOptions, WalkedNode, path};
use zkfast_wire::{ErrorCode, SessionId};

/// Deletions in one multi, as in zkCli.
pub(super) const DELETE_BATCH: i32 = 1000;
/// Bytes of paths in one multi of `deleteall`: half of what a server takes by default.
const DELETE_BYTES_MAX: usize = 512 << 10;
/// The memory for the paths that `deleteall` has listed. A larger subtree is listed twice.
const KEPT_BYTES_MAX: usize = 2 << 20;

/// `ls -R`. As zkCli does, prints all children of a node before it descends into the first.
pub(super) fn list(shell: &mut Shell, root: &str, watch: bool) -> CommandResult {
    shell.client().get(root, watch).at(root)?;
    shell.output.result(root, &JsonLine::Path { path: root })?;
    let mut walk = Walk::without_names(root, WalkOptions { watch, ..WalkOptions::default() });
    while let Some(visit) = shell.next_node(&mut walk)? {
        visit.node.as_ref().map_err(Clone::clone).at(&visit.path)?;
        let print = |shell: &mut Shell, name: String| {
            let path = path::child(&visit.path, &name);
            shell.output.result(&path, &JsonLine::Path { path: &path })
        };
        (0..).map_while(|index| walk.child_name(&visit, index)).try_for_each(|name| print(shell, name))?;
        let mut later_names = walk.later_child_names(&visit);
        while let Some(name) = shell.next_name(&mut later_names)? {
            print(shell, name)?;
        }
    }
    Ok(())
}

/// `deleteall`. At a terminal it also prints the undo command. Otherwise it prints nothing, because scripts
/// expect that of zkCli.
pub(super) fn delete_all(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let has_terminal = io::stdin().is_terminal() || io::stderr().is_terminal();
    let prints_undo = shell.has_editor || has_terminal && !shell.output.mimics_zk_cli;
    if !prints_undo {
        return delete_subtree(shell, invocation, &mut false);
    }
    signals::deferred(shell, |shell| {
        let (advice, mut may_have_deleted) = (UndoAdvice::begin(shell, invocation.path())?, false);
        let outcome = delete_subtree(shell, invocation, &mut may_have_deleted);
        if may_have_deleted {
            if outcome.is_err() {
                shell.output.note("The command has not finished, so a part of the subtree may remain.");
            }
            advice.print(shell);
        }
        outcome
    })
}

/// As zkCli does, deletes nothing unless it can list everything, and then deletes the deepest nodes first, in atomic batches.
///
/// Without `-b`, it first tries ClickHouse Keeper's recursive remove, which zkfast has too. If that is
/// refused, the batches find and report the cause.
fn delete_subtree(shell: &mut Shell, invocation: &Invocation, may_have_deleted: &mut bool) -> CommandResult {
    let batch_size = invocation.number::<i32>("b", "an int")?;
    if batch_size.is_none() {
        let outcome = shell.client().try_delete_subtree(invocation.path());
        *may_have_deleted = matches!(outcome, Ok(true) | Err(ClientError::Connection(_)));
        if outcome.at(invocation.path())? {
            return Ok(());
        }
    }
    let batch_size = batch_size.unwrap_or(DELETE_BATCH);
    let mut walk = Walk::without_names(invocation.path(), WalkOptions::default());
    let (mut nodes, mut bytes) = (Vec::new(), 0);
    while let Some(Visit { path, depth, node, .. }) = shell.next_node(&mut walk)? {
        node.at(&path)?;
        bytes += size_of::<(usize, String)>() + path.len();
        if bytes <= KEPT_BYTES_MAX {
            nodes.push((depth, path));
        }
    }
    drop(walk);
    shell.output.progress.end();
    if bytes > KEPT_BYTES_MAX {
        drop(nodes);
        let deletion =
            SubtreeDeletion::of_root(invocation.path(), batch_size.max(1) as usize, DELETE_BYTES_MAX);
        return run_deletion(shell, deletion, batch_size, may_have_deleted);
    }
    nodes.sort_by_key(|(depth, _)| *depth);
    delete_paths(shell, nodes.iter().rev().map(|(_, path)| path.as_str()), batch_size, may_have_deleted)
}

/// Deletes nodes in the given order, in atomic batches. Sets `may_have_deleted` unless it is certain that no
/// node was deleted.
pub(super) fn delete_paths<'a>(
    shell: &mut Shell,
    paths: impl Iterator<Item = &'a str>,
    batch_size: i32,
    may_have_deleted: &mut bool,
) -> CommandResult {
    let deletion =
        SubtreeDeletion::of_paths(paths.map(str::to_owned), batch_size.max(1) as usize, DELETE_BYTES_MAX);
    run_deletion(shell, deletion, batch_size, may_have_deleted)
}

fn run_deletion(
    shell: &mut Shell,
    mut deletion: SubtreeDeletion<'_>,
    batch_size: i32,
    may_have_deleted: &mut bool,
) -> CommandResult {
    let mut deleted = 0;
    loop {
        shell.check_interrupt()?;
        let Some(step) = deletion.step(&mut shell.client()) else { return Ok(()) };
        *may_have_deleted |= step.deleted > 0 || step.is_unconfirmed;
        if let Some((path, error)) = step.failure {
            if batch_size > 0 && error.code().is_some() {
                shell.output.note("Failed to delete some node(s) in the subtree!");
            }
            return Err(error).at(&path);
        }
        deleted += step.deleted as u64;
        shell.output.show_count(deleted, "deleted")?;
    }
}

/// Calls `each` for every node. A node that may not be read is reported, passed as `None`, and fails the command at the end.
pub(super) fn for_each_node(
    shell: &mut Shell,
    root: &str,
    options: WalkOptions,
    mut each: impl FnMut(&mut Shell, &Visit, Option<&WalkedNode>) -> CommandResult,
) -> CommandResult {
    let (mut walk, mut outcome) = (Walk::without_names(root, options), Ok(()));
    while let Some(visit) = shell.next_node(&mut walk)? {
        match &visit.node {
            Ok(node) => each(shell, &visit, Some(node))?,
            Err(ClientError::Refused(code @ ErrorCode::NO_AUTH)) if visit.depth > 0 => {
                each(shell, &visit, None)?;
                shell.output.error(&CommandError::refused(*code, &visit.path));
                outcome = Err(CommandError::Reported);
            }
            Err(error) => return Err(error.clone()).at(&visit.path),
        }
    }
    outcome
}

pub(super) fn name_of(path: &str) -> &str {
    path::split(path).map_or(path, |(_, name)| name)
}

/// The path of `tree` or `du`. A second operand is refused: it is probably a value without its option.
pub(super) fn single_path(invocation: &Invocation) -> Result<&str, CommandError> {
    invocation
        .operand(1)
        .map_or(Ok(invocation.path()), |word| Err(CommandError::UnexpectedWord(word.to_owned())))
}

pub(super) fn tree(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let depth_max = invocation.number("d", "an unsigned")?;
    // For each ancestor below the root, its column of the drawing: a vertical line if it has a later sibling.
    let mut rails: Vec<&str> = Vec::new();
    let options = WalkOptions { depth_max, ..WalkOptions::default() };
    for_each_node(shell, single_path(invocation)?, options, |shell, visit, node| {
        let mut line = visit.path.clone();
        if visit.depth > 0 {
            let (branch, rail) =
                if visit.is_last { ("└── ", "    ") } else { ("├── ", "│   ") };
            rails.truncate(visit.depth - 1);
            line = [&rails.concat(), branch, name_of(&visit.path)].concat();
            rails.push(rail);
        }
        match node.map(|node| node.stat) {
            Some(stat) if stat.ephemeral_owner != SessionId(0) => line += "  (ephemeral)",
            Some(stat) if stat.num_children > 0 && Some(visit.depth) == depth_max => {
                let noun = if stat.num_children == 1 { "child" } else { "children" };
                line += &format!("  ({} {noun})", stat.num_children);
            }
            _ => {}
        }
        let stat = node.map(|node| (&node.stat).into());
        shell.output.result(&line, &JsonLine::TreeNode { path: &visit.path, depth: visit.depth, stat })
    })
}

/// The totals of a subtree that `du` is still traversing.
struct Usage {
    path: String,
    bytes: u64,
    nodes: u64,
}

pub(super) fn du(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let depth_shown: usize = invocation.number("d", "an unsigned")?.unwrap_or(1);
    let mut open: Vec<Usage> = Vec::new();
    let print_finished = |shell: &mut Shell, open: &mut Vec<Usage>, depth: usize| {
        open.drain(depth.min(open.len())..).rev().try_for_each(|Usage { path, bytes, nodes }| {
            let line = format!("{bytes}\t{nodes}\t{path}");
            shell.output.result(&line, &JsonLine::Usage { path: &path, bytes, nodes })
        })
    };
    let outcome =
        for_each_node(shell, single_path(invocation)?, WalkOptions::default(), |shell, visit, node| {
            print_finished(shell, &mut open, visit.depth)?;
            if visit.depth <= depth_shown {
                open.push(Usage { path: visit.path.clone(), bytes: 0, nodes: 0 });
            }
            for usage in &mut open {
                usage.bytes += node.map_or(0, |node| u64::from(node.stat.data_length.unsigned_abs()));
                usage.nodes += 1;
            }
            Ok(())
        });
    if matches!(outcome, Ok(()) | Err(CommandError::Reported)) {
        print_finished(shell, &mut open, 0)?;
    }
    outcome
}
