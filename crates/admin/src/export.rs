//! A subtree as a file for `zkfast cli import`, read at one moment.
//!
//! The file is built in memory, so that a slow browser does not keep old versions of the tree alive, and any
//! error is known before the first byte is sent. So its size is limited, and one export runs at a time.

use super::{
    content::{Answer, HttpError, body_holding, stream},
    guard::{Denial, HttpCall},
    tree::{Visitor, visitor},
};
use crate::runtime::memory;
use hyper::StatusCode;
use std::sync::Arc;
use zkfast_client::path;
use zkfast_host::admin::export_format::ExportLine;
use zkfast_wire::{Perms, SessionId};

/// The largest export. [`size_limit`] also keeps it below a 16th of the memory limit.
const BYTES_MAX: usize = 32 << 20;
/// No node has a shorter line.
const LINE_BYTES_MIN: usize = 64;

const BUSY: Denial = (StatusCode::TOO_MANY_REQUESTS, "Another export is under way. Try again in a moment.");

/// `/console/export?path=/a`.
pub(crate) async fn answer(call: HttpCall<'_>) -> Result<Answer, HttpError> {
    let HttpCall { service, query, .. } = call;
    let mut visitor = visitor(call).await?;
    let permit = Arc::clone(&service.export_permit).try_acquire_owned().map_err(|_| BUSY)?;
    let root = query.get("path").filter(|path| !path.is_empty()).unwrap_or("/").to_owned();
    let memory = service.setup.registry.memory_facts();
    let bytes_max = size_limit(memory.pipeline.limit.get(), memory.taken_bytes());
    let exported = tokio::task::spawn_blocking(move || {
        // Another thread has freed the previous export's file. This call lets the allocator reuse it.
        memory::note_handed_over(bytes_max);
        let file = export_lines(&mut visitor, &root, bytes_max);
        // An idle thread would keep the pending paths, and the buffer of a refused export.
        memory::give_back();
        Ok(stream(body_holding(file?, permit)))
    });
    exported.await.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?
}

/// The size of the largest export, bytes. The list of pending paths can take more memory than the export itself.
fn size_limit(limit_bytes: u64, used_bytes: u64) -> usize {
    if limit_bytes == 0 {
        return BYTES_MAX;
    }
    let mib = (limit_bytes / 16).min(limit_bytes.saturating_sub(used_bytes) / 8) >> 20;
    BYTES_MAX.min((mib.max(1) << 20) as usize)
}

fn export_lines(visitor: &mut Visitor, root: &str, bytes_max: usize) -> Result<Vec<u8>, HttpError> {
    // Untouched pages take no memory, and a buffer that grows would exist twice.
    let mut file = Vec::with_capacity(2 * bytes_max);
    put_line(&mut file, &ExportLine::header(root));
    let (mut pending, mut nodes, mut ephemerals) = (vec![root.to_owned()], 0, 0);
    let mut pending_bytes = root.len();
    while let Some(path) = pending.pop() {
        pending_bytes -= path.len();
        visitor.keep_reader_active()?;
        let node = visitor.existing(&path)?;
        if node.stat().ephemeral_owner != SessionId(0) {
            ephemerals += 1;
            continue;
        }
        let has_digests = node.acl().iter().any(|entry| entry.id.scheme == "digest");
        let forbidden = |action: &str| {
            let message = format!("The ACL of {path} does not let you {action}. Log in, perhaps.");
            HttpError(StatusCode::FORBIDDEN, message)
        };
        if !visitor.may(node, Perms::READ) {
            return Err(forbidden("read it"));
        }
        if has_digests && !visitor.may(node, Perms::ADMIN) {
            return Err(forbidden("see its password digests, which an import needs"));
        }
        let relative_path = path::relative(root, &path).unwrap_or("/");
        let counter = node.persisted().cversion.max(0).cast_unsigned();
        put_line(&mut file, &ExportLine::node(relative_path, node.data(), counter, node.acl()));
        nodes += 1;
        let is_too_large = |pending: &[String], pending_bytes: usize| {
            file.len() + pending_bytes.max(pending.len() * LINE_BYTES_MIN) > bytes_max
        };
        let (base, first) = (if node.is_root() { "" } else { &path }, pending.len());
        // Quotas and members belong to the ensemble, not to its data.
        for name in node.children().filter(|name| !(node.is_root() && *name == "zookeeper")) {
            if is_too_large(&pending, pending_bytes) {
                break;
            }
            pending_bytes += base.len() + 1 + name.len();
            pending.push(format!("{base}/{name}"));
        }
        if is_too_large(&pending, pending_bytes) {
            let message = format!(
                "The console exports up to {} MiB. Use 'zkfast cli export' for this subtree.",
                bytes_max >> 20
            );
            return Err(HttpError(StatusCode::PAYLOAD_TOO_LARGE, message));
        }
        pending[first..].sort_unstable_by(|one, other| other.cmp(one));
    }
    put_line(&mut file, &ExportLine::Trailer { nodes, ephemerals });
    Ok(file)
}

fn put_line(file: &mut Vec<u8>, line: &ExportLine<'_>) {
    serde_json::to_writer(&mut *file, line).expect("all keys are strings");
    file.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: an export beside a full tree takes the process past its memory limit.
    #[test]
    fn size_limit_shrinks_with_free_memory() {
        let mib = [30, 220, 300].map(|used_mib| size_limit(256 << 20, used_mib << 20) >> 20);
        assert_eq!((mib, size_limit(0, 0)), ([16, 4, 1], BYTES_MAX));
    }
}
