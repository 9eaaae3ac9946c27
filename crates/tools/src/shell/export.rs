//! The shell's `export`: writes a subtree as lines of JSON. The file has a header, the nodes with parents
//! before their children, and a trailer with their count, which shows `import` that the file is complete.
//! docs/reference/shell.md, "Export and import", describes the format. With `-snapshot`, the command writes a
//! snapshot file instead.

use super::{
    error::{AtPath, CommandError, CommandResult},
    identity::login_hint,
    json::JsonLine,
    output::counted,
    sequence,
    snapshot::SnapshotBuilder,
    state::Shell,
    syntax::Invocation,
};
use crate::inherited_acl::open_if_empty;
use crate::text::json::compact;
use std::{
    fs::File,
    io::{self, BufWriter, Seek, Write},
    path::Path,
};
use tempfile::NamedTempFile;
use zkfast_client::{Walk, WalkOptions, WalkedNode, path};
use zkfast_host::admin::export_format::ExportLine;
use zkfast_wire::{SessionId, Zxid};

/// From this sequence counter on, more than half of the numbers are used.
const COUNTER_HIGH: i32 = 1 << 30;

pub(super) const KEEPER_WARNING: &str = "Warning: these nodes seem to come from ClickHouse Keeper. 'import' loses the versions \
    that replicated tables need, and may lower their sequence counters. To migrate ClickHouse, see docs/clickhouse-keeper-migration.md.";

/// The number of exported nodes, and of the ephemeral nodes that were left out.
type NodeCounts = (u64, u64);

pub(super) fn run(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let root = invocation.path();
    let (file, is_snapshot) = (invocation.operand(1).filter(|file| *file != "-"), invocation.has("snapshot"));
    if is_snapshot && (root != "/" || file.is_none()) {
        return Err(CommandError::invalid(
            "A snapshot needs the whole tree and a file: export -snapshot / FILE",
        ));
    }
    let (nodes, ephemerals) = match file.map(Path::new) {
        None => write_lines(shell, root, |shell, line| shell.output.line(&compact(&line)))?,
        Some(file) => {
            let counts = write_file(file, invocation.has("f"), |out| match is_snapshot {
                true => write_snapshot(shell, |bytes| out.write_all(bytes).map_err(unwritable(file))),
                false => write_lines(shell, root, |_, line| {
                    writeln!(out, "{}", compact(&line)).map_err(unwritable(file))
                }),
            })?;
            shell.output.json(&JsonLine::Exported { path: root, nodes: counts.0, ephemerals: counts.1 })?;
            counts
        }
    };
    let (nodes, ephemerals) = (counted(nodes, "node"), counted(ephemerals, "ephemeral node"));
    shell.output.text_note(&format!("Exported {nodes} of {root}; left out {ephemerals}."));
    Ok(())
}

fn unwritable(file: &Path) -> impl Fn(io::Error) -> CommandError + Copy {
    move |error| CommandError::invalid(format!("Cannot write {}: {error}", file.display()))
}

/// Creates `file` atomically. Only its owner may read it, because it holds all data and password digests.
fn write_file(
    file: &Path,
    may_replace: bool,
    fill: impl FnOnce(&mut BufWriter<File>) -> Result<NodeCounts, CommandError>,
) -> Result<NodeCounts, CommandError> {
    let failed = unwritable(file);
    match file.symlink_metadata() {
        Ok(found) if !found.is_file() => {
            let advice = "Name a regular file, or none for standard output.";
            return Err(CommandError::invalid(format!("{} is not a regular file. {advice}", file.display())));
        }
        Ok(_) if !may_replace => {
            return Err(CommandError::invalid(format!(
                "{} exists. 'export -f' replaces it.",
                file.display()
            )));
        }
        _ => {}
    }
    let directory = file.parent().filter(|directory| *directory != Path::new("")).unwrap_or(Path::new("."));
    // Write to an unnamed file first, so that Ctrl-C or a kill leaves no hidden copy of the data.
    let mut out = BufWriter::new(tempfile::tempfile_in(directory).map_err(failed)?);
    let counts = fill(&mut out)?;
    let mut nameless = out.into_inner().map_err(|error| failed(error.into_error()))?;
    let mut written = NamedTempFile::with_prefix_in(".zkfast-export-", directory).map_err(failed)?;
    nameless.rewind().and_then(|()| io::copy(&mut nameless, written.as_file_mut())).map_err(failed)?;
    written.as_file().sync_all().map_err(failed)?;
    let renamed = if may_replace { written.persist(file) } else { written.persist_noclobber(file) };
    renamed.map_err(|error| failed(error.error))?;
    zkfast_config::file_system::sync_names(directory).map_err(failed)?;
    Ok(counts)
}

fn write_lines(
    shell: &mut Shell,
    root: &str,
    mut put: impl FnMut(&mut Shell, ExportLine<'_>) -> CommandResult,
) -> Result<NodeCounts, CommandError> {
    // Nothing is written until the root has been read.
    let (mut header, mut is_keeper) = (Some(ExportLine::header(root)), false);
    let (nodes, ephemerals) = read_nodes(shell, root, |shell, path, node| {
        header.take().map_or(Ok(()), |header| put(shell, header))?;
        // Only ClickHouse Keeper has empty ACLs.
        is_keeper |= node.acl.is_empty();
        let counter = sequence::counter_of(&node.stat);
        put(shell, ExportLine::node(path, node.data.as_deref(), counter, &open_if_empty(node.acl)))
    })?;
    header.map_or(Ok(()), |header| put(shell, header))?;
    put(shell, ExportLine::Trailer { nodes, ephemerals })?;
    if is_keeper {
        shell.output.note(KEEPER_WARNING);
    }
    Ok((nodes, ephemerals))
}

fn write_snapshot(
    shell: &mut Shell,
    put: impl FnOnce(&[u8]) -> CommandResult,
) -> Result<NodeCounts, CommandError> {
    let mut snapshot = SnapshotBuilder::default();
    let counts = read_nodes(shell, "/", |shell, path, node| {
        if !(0..COUNTER_HIGH).contains(&node.stat.cversion) {
            shell.output.note(&format!(
                "Warning: sequential children of {path} will be numbered from {}. Numbers after {} are negative. If an \
                 application creates such children, recreate this node.",
                node.stat.cversion,
                i32::MAX
            ));
        }
        snapshot.add(path, WalkedNode { acl: open_if_empty(node.acl), ..node });
        Ok(())
    })?;
    put(&snapshot.finish())?;
    Ok(counts)
}

/// Passes each node to `put`, with its path relative to `root`.
fn read_nodes(
    shell: &mut Shell,
    root: &str,
    mut put: impl FnMut(&mut Shell, &str, WalkedNode) -> CommandResult,
) -> Result<NodeCounts, CommandError> {
    // Sync, because a follower may lag. A read-only server refuses the sync; export its state anyway.
    shell
        .client()
        .sync(root)
        .or_else(|error| if error.code().is_some() { Ok(()) } else { Err(error) })
        .at(root)?;
    let mut walk = Walk::without_names(root, WalkOptions { data: true, acl: true, ..WalkOptions::default() });
    let (mut nodes, mut ephemerals) = (0, 0);
    while let Some(visit) = shell.next_node(&mut walk)? {
        // Quotas, members and feature flags belong to the ensemble, not to its data. A `/keeper` that a client created has a zxid.
        let is_built_in = visit.node.as_ref().is_ok_and(|node| node.stat.czxid == Zxid::ZERO);
        let is_system = visit.path == "/zookeeper" || (visit.path == "/keeper" && is_built_in);
        if is_system && visit.depth == 1 && shell.servers.chroot == "/" {
            walk.skip_children(&visit);
            continue;
        }
        let node = visit.node.at(&visit.path)?;
        if node.stat.ephemeral_owner != SessionId(0) {
            ephemerals += 1;
            continue;
        }
        // A server shows `user:x` to a client without the admin permission (ZOOKEEPER-1392).
        if node.acl.iter().any(|entry| entry.id.scheme == "digest" && entry.id.id.ends_with(":x")) {
            return Err(CommandError::invalid(format!(
                "The server hides the password digests in the ACL of {}, so an import would lock its users out. Log in \
                 with an identity that has the admin permission there. {}",
                visit.path,
                login_hint(shell)
            )));
        }
        let relative = path::relative(root, &visit.path).unwrap_or("/");
        put(shell, relative, node)?;
        nodes += 1;
    }
    Ok((nodes, ephemerals))
}
