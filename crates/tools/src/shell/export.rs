//! `export`: a subtree as lines of JSON. A header, the nodes with parents before their children, and a trailer that counts them, by
//! which `import` knows that the file is complete. docs/reference/shell.md, "Export and import", describes the format.

use super::{
    error::{AtPath, CommandError, CommandResult},
    output::counted,
    state::Shell,
    syntax::Invocation,
};
use crate::export_format;
use serde_json::{Value, json};
use std::{
    fs::File,
    io::{self, BufWriter, Seek, Write},
    path::Path,
};
use tempfile::NamedTempFile;
use zkfast_client::{Walk, WalkOptions, path};
use zkfast_wire::SessionId;

pub(super) fn run(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let root = invocation.path();
    let (nodes, ephemerals) = match invocation.operand(1) {
        None | Some("-") => write(shell, root, |shell, line| shell.output.line(&line.to_string()))?,
        Some(file) => {
            let counts = write_file(shell, root, Path::new(file), invocation.has("f"))?;
            shell.output.json(|| json!({ "path": root, "nodes": counts.0, "ephemerals": counts.1 }))?;
            counts
        }
    };
    if !shell.output.is_json() {
        let (nodes, ephemerals) = (counted(nodes, "node"), counted(ephemerals, "ephemeral node"));
        shell.output.note(&format!("Exported {nodes} of {root}; left out {ephemerals}."));
    }
    Ok(())
}

/// The file appears when it is complete, readable by its owner alone: it holds all data and password digests.
fn write_file(
    shell: &mut Shell,
    root: &str,
    file: &Path,
    may_replace: bool,
) -> Result<(u64, u64), CommandError> {
    let failed =
        |error: io::Error| CommandError::invalid(format!("Cannot write {}: {error}", file.display()));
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
    // Without a name during the walk, so that Ctrl-C or a kill leaves no hidden copy of the data.
    let mut out = BufWriter::new(tempfile::tempfile_in(directory).map_err(failed)?);
    let counts = write(shell, root, |_, line| writeln!(out, "{line}").map_err(failed))?;
    let mut nameless = out.into_inner().map_err(|error| failed(error.into_error()))?;
    let mut written = NamedTempFile::with_prefix_in(".zkfast-export-", directory).map_err(failed)?;
    nameless.rewind().and_then(|()| io::copy(&mut nameless, written.as_file_mut())).map_err(failed)?;
    written.as_file().sync_all().map_err(failed)?;
    let renamed = if may_replace { written.persist(file) } else { written.persist_noclobber(file) };
    renamed.map_err(|error| failed(error.error))?;
    File::open(directory).and_then(|directory| directory.sync_all()).map_err(failed)?;
    Ok(counts)
}

/// Returns how many nodes were written, and how many ephemeral ones were left out.
fn write(
    shell: &mut Shell,
    root: &str,
    mut put: impl FnMut(&mut Shell, Value) -> CommandResult,
) -> Result<(u64, u64), CommandError> {
    // A follower may lag. A read-only server refuses to sync, and serves what it has.
    shell
        .client()
        .sync(root)
        .or_else(|error| if error.code().is_some() { Ok(()) } else { Err(error) })
        .at(root)?;
    let mut walk = Walk::new(root, WalkOptions { data: true, acl: true, ..WalkOptions::default() });
    let (mut nodes, mut ephemerals) = (0, 0);
    while let Some(visit) = shell.step(&mut walk)? {
        // Quotas and members belong to the ensemble, not to its data.
        if visit.path == "/zookeeper" && visit.depth == 1 && shell.servers.chroot == "/" {
            walk.skip_children(&visit);
            continue;
        }
        let node = visit.node.at(&visit.path)?;
        if visit.depth == 0 {
            put(shell, export_format::header(root))?;
        }
        if node.stat.ephemeral_owner != SessionId(0) {
            ephemerals += 1;
            continue;
        }
        // A server shows `user:x` to a client without the admin permission (ZOOKEEPER-1392).
        if node.acl.iter().any(|entry| entry.id.scheme == "digest" && entry.id.id.ends_with(":x")) {
            return Err(CommandError::invalid(format!(
                "The server hides the password digests in the ACL of {}, so an import would lock its users out. Use addauth \
                 with an identity that has the admin permission there.",
                visit.path
            )));
        }
        let relative = path::relative(root, &visit.path).unwrap_or("/");
        put(shell, export_format::node(relative, node.data.as_deref(), &node.acl))?;
        nodes += 1;
    }
    put(shell, export_format::trailer(nodes, ephemerals))?;
    Ok((nodes, ephemerals))
}
