//! A subtree as a file for `zkfast cli import`, read at one moment.
//!
//! It is made in memory, so that a slow browser does not keep old versions of the tree alive, and a refusal comes before the first
//! byte. Hence a limit on its size, and one export at a time.

use super::{
    content::{Answer, Content, json, stream, whole_with},
    guard::HttpCall,
    reply::refusal,
    tree::{Visitor, visitor},
};
use crate::runtime::memory;
use hyper::StatusCode;
use std::sync::Arc;
use zkfast_client::path;
use zkfast_host::admin::export_format::ExportLine;
use zkfast_wire::{Perms, SessionId};

/// And no more than a 16th of the memory limit.
const BYTES_MAX: usize = 32 << 20;
/// No node has a shorter line.
const LINE_BYTES_MIN: usize = 64;

/// `/console/export?path=/a`.
pub(crate) async fn answer(call: HttpCall<'_>) -> Answer {
    match export_file(call).await {
        Ok(file) => stream(file),
        Err((status, words)) => json(status, &refusal("export", words)),
    }
}

async fn export_file(call: HttpCall<'_>) -> Result<Content, (StatusCode, String)> {
    let HttpCall { service, query, .. } = call;
    let mut visitor = visitor(call).await?;
    let turn = Arc::clone(&service.export_turn).try_acquire_owned().map_err(|_| {
        (StatusCode::TOO_MANY_REQUESTS, "Another export is under way. Try again in a moment.".to_owned())
    })?;
    let root = query.get("path").filter(|path| !path.is_empty()).unwrap_or("/").to_owned();
    let memory = service.setup.registry.memory_facts();
    let bytes_max = size_limit(memory.pipeline.limit.get(), memory.taken_bytes());
    let made = tokio::task::spawn_blocking(move || {
        // Frees the last file, if this thread made it.
        memory::note_handed_over(bytes_max);
        let file = lines(&mut visitor, &root, bytes_max);
        // An idle thread would keep the pending paths, and the buffer of a refused export.
        memory::give_back();
        Ok(whole_with(file?, turn))
    });
    made.await.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?
}

/// The size of the largest export, bytes. The list of pending paths can take more memory than the export itself.
fn size_limit(limit_bytes: u64, used_bytes: u64) -> usize {
    if limit_bytes == 0 {
        return BYTES_MAX;
    }
    let mib = (limit_bytes / 16).min(limit_bytes.saturating_sub(used_bytes) / 8) >> 20;
    BYTES_MAX.min((mib.max(1) << 20) as usize)
}

fn lines(visitor: &mut Visitor, root: &str, bytes_max: usize) -> Result<Vec<u8>, (StatusCode, String)> {
    // Untouched pages take no memory, and a buffer that grows would exist twice.
    let mut file = Vec::with_capacity(2 * bytes_max);
    put(&mut file, &ExportLine::header(root));
    let (mut pending, mut nodes, mut ephemerals) = (vec![root.to_owned()], 0, 0);
    let mut pending_bytes = root.len();
    while let Some(path) = pending.pop() {
        pending_bytes -= path.len();
        visitor.proceed().map_err(|(status, words)| (status, words.to_owned()))?;
        let node =
            visitor.reader.node(&path).ok_or((StatusCode::NOT_FOUND, "There is no such node.".to_owned()))?;
        if node.stat().ephemeral_owner != SessionId(0) {
            ephemerals += 1;
            continue;
        }
        let has_digests = node.acl().iter().any(|entry| entry.id.scheme == "digest");
        let forbidden = |action: &str| {
            (StatusCode::FORBIDDEN, format!("The ACL of {path} does not let you {action}. Log in, perhaps."))
        };
        if !visitor.may(node, Perms::READ) {
            return Err(forbidden("read it"));
        }
        if has_digests && !visitor.may(node, Perms::ADMIN) {
            return Err(forbidden("see its password digests, which an import needs"));
        }
        put(
            &mut file,
            &ExportLine::node(path::relative(root, &path).unwrap_or("/"), node.data(), node.acl()),
        );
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
            let words = format!(
                "The console exports up to {} MiB. Use 'zkfast cli export' for this subtree.",
                bytes_max >> 20
            );
            return Err((StatusCode::PAYLOAD_TOO_LARGE, words));
        }
        pending[first..].sort_unstable_by(|one, other| other.cmp(one));
    }
    put(&mut file, &ExportLine::Trailer { nodes, ephemerals });
    Ok(file)
}

fn put(file: &mut Vec<u8>, line: &ExportLine<'_>) {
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
