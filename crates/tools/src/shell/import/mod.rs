//! `import`: creates a subtree from what `export` wrote.
//!
//! The file is checked to its end before the first write, also for ACLs that need a login.

mod counters;
mod lines;
mod reader;

use super::{
    error::{AtPath, CommandError, CommandResult},
    export::KEEPER_WARNING,
    identity::ShellIdentity,
    json::JsonLine,
    output::counted,
    sequence,
    state::Shell,
    syntax::Invocation,
    undo_advice,
    writer::{
        self, SubtreeWriter, WINDOW_BYTES, WINDOW_NODES,
        extensions::LeaderExtensions,
        target::{NodeChange, TargetNode},
    },
};
use counters::ImportCounters;
use lines::ExportFile;
use reader::{ExportReader, ExportedNode};
use std::mem;
use zkfast_client::{ClientError, CreateMode, path};
use zkfast_wire::{Acl, ErrorCode, Perms};

pub(super) fn run(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let (root, name) = (invocation.path(), invocation.operand(1).unwrap_or_default());
    path::validate(root).at(root)?;
    shell.require_unused_stdin(name)?;
    let counters = ImportCounters::new(sequence::counter_max_option(invocation)?);
    let (file, overwrites) = (ExportFile::open(name)?, invocation.has("f"));
    let mut importer = Importer { file, root, overwrites, counters };
    let mut writer = SubtreeWriter::new(shell);

    let ExportSummary { total, is_protected, is_keeper, skipped } =
        importer.validate(shell, &writer.window.extensions)?;
    writer::require_parent(shell, root, "Nothing was imported; create the parent first.")?;
    for (parent, counter) in &importer.counters.too_low {
        sequence::warn_above_limit(shell, parent, *counter);
    }
    for path in skipped {
        shell
            .output
            .note(&format!("{path} is left out: it describes the ClickHouse Keeper that it came from."));
    }
    if is_keeper {
        shell.output.note(KEEPER_WARNING);
    }
    // Without a digest login, check before the first write that the ACLs allow the import.
    if is_protected && shell.session.digest_logins.is_empty() {
        let identity = ShellIdentity::of(shell);
        shell.output.progress.end();
        importer.for_each_target(shell, |shell, node| {
            shell.output.count_node()?;
            node.plan_writes(shell, &identity).map(drop)
        })?;
    }
    writer.warn_of_steps(shell, importer.counters.example.as_ref())?;
    undo_advice::follow_writes(shell, overwrites.then_some(root), |shell| {
        let written = importer.for_each_target(shell, |shell, node| writer.write(shell, node));
        written.and_then(|()| writer.finish(shell)).inspect_err(|_| {
            // No node may keep more permissions than the file gives it.
            writer.abandon(shell);
            let done = counted(writer.window.written_count, "node");
            shell.output.note(&format!(
                "The import stopped after {done} of {total}. 'import -f' completes it. Protected nodes need a login for that."
            ));
            writer.warn_of_temporary_entries(shell);
        })
    })?;
    let written = writer.window.written_count;
    shell.output.text_note(&format!("Imported {} into {root}.", counted(written, "node")));
    shell.output.json(&JsonLine::Imported { path: root, nodes: written })?;
    // The warnings have named the counters.
    if importer.counters.too_low.is_empty() { Ok(()) } else { Err(CommandError::Partial) }
}

/// The findings of the first pass.
#[derive(Default)]
struct ExportSummary {
    total: u64,
    /// Some node has another ACL than the open one.
    is_protected: bool,
    is_keeper: bool,
    /// Keeper's system nodes.
    skipped: Vec<String>,
}

/// A node that exists on the server. An unreadable one has the default values.
#[derive(Default)]
struct LiveNode {
    counter: u32,
    acl: Vec<Acl<'static>>,
}

struct Importer<'a> {
    file: ExportFile<'a>,
    root: &'a str,
    overwrites: bool,
    counters: ImportCounters,
}

impl Importer<'_> {
    /// The first pass. It validates the file, and decides the counters.
    fn validate(
        &mut self,
        shell: &mut Shell,
        extensions: &LeaderExtensions,
    ) -> Result<ExportSummary, CommandError> {
        let mut reader = ExportReader::open(self.file.lines()?, self.root, &shell.servers.chroot)?;
        let (mut summary, mut tops) = (ExportSummary::default(), Vec::new());
        // `/` always exists, so an import into `/` requires the first-level nodes to be new instead.
        let top_depth = (!self.overwrites).then_some(usize::from(self.root == "/"));
        while let Some(node) = reader.next()? {
            shell.check_interrupt()?;
            shell.output.count_node()?;
            summary.is_keeper |= node.acl.is_empty();
            summary.is_protected |= !node.acl.is_empty() && *node.acl != [Acl::OPEN];
            if Some(node.depth) == top_depth {
                tops.push(node.path.clone());
                if tops.len() == WINDOW_NODES || node.depth == 0 {
                    require_new(shell, &mem::take(&mut tops))?;
                }
            }
            self.counters.close_from(node.depth, shell, extensions)?;
            self.counters.add(summary.total, node);
            summary.total += 1;
        }
        require_new(shell, &tops)?;
        self.counters.close_from(0, shell, extensions)?;
        Ok(ExportSummary { skipped: reader.skipped, ..summary })
    }

    /// Reads the file in batches, and calls `visit` with the write that each node needs.
    fn for_each_target(
        &mut self,
        shell: &mut Shell,
        mut visit: impl FnMut(&mut Shell, &TargetNode<'_>) -> CommandResult,
    ) -> CommandResult {
        let mut reader = ExportReader::open(self.file.lines()?, self.root, &shell.servers.chroot)?;
        let mut counters = self.counters.raised.iter().peekable();
        let (mut next, mut node_index) = (reader.next()?, 0);
        let (mut batch, open_acl) = (Vec::new(), [Acl::OPEN]);
        // Only `-f` reads from the server. Otherwise a node is written while it is in the processor's cache.
        let batch_nodes = if self.overwrites { WINDOW_NODES } else { 1 };
        while next.is_some() {
            shell.check_interrupt()?;
            let mut bytes = 0;
            while let Some(node) = next.take_if(|_| batch.len() < batch_nodes && bytes < WINDOW_BYTES) {
                next = reader.next()?;
                bytes += node.path.len() + node.data.as_ref().map_or(0, Vec::len);
                let has_children = next.as_ref().is_some_and(|next| next.depth > node.depth);
                batch.push((node, has_children));
            }
            let paths = batch.iter().map(|(node, _)| &*node.path);
            let mut existing =
                if self.overwrites { read_live(shell, paths)? } else { Vec::new() }.into_iter();
            for (ExportedNode { path, data, acl, .. }, has_children) in batch.drain(..) {
                let live = existing.next().flatten();
                let change = match live.is_some() {
                    true => NodeChange::Update { data: true, acl: true },
                    false if path == "/" => NodeChange::NONE,
                    false => NodeChange::Create(CreateMode::Persistent),
                };
                let counter =
                    counters.next_if(|(index, _)| **index == node_index).map(|(_, counter)| *counter);
                node_index += 1;
                // An empty ACL of Keeper is open.
                let acl = if acl.is_empty() { &open_acl } else { &*acl };
                let mut node = TargetNode::new(path, data.as_deref(), acl, change);
                // Raise the counter only if the server's node has not reached it.
                let reached = live.as_ref().map(|live| live.counter);
                node.counter = counter.filter(|counter| Some(*counter) > reached).unwrap_or(0);
                node.live_acl = live.map(|live| live.acl).unwrap_or_default();
                node.may_raise_in_steps = node.counter <= self.counters.limit();
                node.perms_for_children = if has_children { Perms::CREATE } else { Perms(0) };
                visit(shell, &node)?;
            }
        }
        Ok(())
    }
}

/// The server's node for each path.
fn read_live<'p>(
    shell: &Shell,
    paths: impl Iterator<Item = &'p str> + Clone,
) -> Result<Vec<Option<LiveNode>>, CommandError> {
    let replies = writer::read_acls(shell, paths.clone()).into_iter().zip(paths);
    replies
        .map(|(reply, path)| match reply {
            Ok((acl, stat)) => Ok(Some(LiveNode { counter: sequence::counter_of(&stat), acl })),
            Err(ClientError::Refused(code)) => Ok((code != ErrorCode::NO_NODE).then(LiveNode::default)),
            Err(error) => Err(error).at(path),
        })
        .collect()
}

fn require_new(shell: &Shell, paths: &[String]) -> CommandResult {
    let live = read_live(shell, paths.iter().map(String::as_str))?;
    paths.iter().zip(live).find(|(_, live)| live.is_some()).map_or(Ok(()), |(path, _)| {
        let advice = "Nothing was imported; 'import -f' overwrites existing nodes.";
        Err(CommandError::invalid(format!("Node already exists: {path}\n{advice}")))
    })
}
