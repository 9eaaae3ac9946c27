//! `zkfast snapshot dump`, `diff` and `summary` (O114-O116). None of them builds a tree.

use super::{
    arguments::{SnapshotDiffArguments, SnapshotDumpArguments, SnapshotSummaryArguments},
    history::client_address,
    output::{JsonFields, Printer, data_text, put, put_data},
    place::{self, ToolInput},
};
use crate::{error::ToolError, text::json::AsText};
use serde::Serialize;
use sha2::{Digest, Sha256};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
};
use zkfast_history::span::time_text;
use zkfast_host::{
    admin::export_format::acl_json,
    text::{absolute_word, acl_text, escaped, shell_word},
};
use zkfast_storage::{
    data_dirs::{NamedFile, first_log_after},
    log_scan::{self, LogEvent, ScanOptions},
    misnamed::FileKind,
    snapshot::InvalidSnapshot,
    snapshot_scan::{self, SnapshotEntry, SnapshotFacts, StoredNode},
};
use zkfast_tree::owned::Owner;
use zkfast_wire::{Acl, SessionId, StatPersisted, Zxid};

/// The snapshot that `path` stands for. If that may not be the server's current tree, a note goes to standard
/// error, so that the results and the exit code stay the same for scripts.
fn locate(path: &Path, printer: &Printer) -> Result<PathBuf, ToolError> {
    match ToolInput::of(path, None)? {
        ToolInput::File(FileKind::Snapshot) => Ok(path.to_owned()),
        ToolInput::Directories(dirs) => {
            let (mut snapshots, logs) = place::snapshots_and_logs(&dirs)?;
            let newest = snapshots.pop().ok_or_else(|| {
                ToolError::Usage(format!("there is no snapshot in {}", dirs.snapshots.display()))
            })?;
            if has_transaction_after(&logs, newest.zxid) {
                printer.note(outdated_text(&newest, path));
            } else if logs.is_empty() && path.is_dir() {
                printer.note(format_args!(
                    "{} has no log. If the server has a dataLogDir, name its zoo.cfg to check for later \
                     changes.",
                    path.display()
                ));
            }
            Ok(newest.path)
        }
        other => Err(other.wrong_kind(path, "a snapshot")),
    }
}

/// Stops at the first such transaction. Damage in the logs is left to `verify`.
fn has_transaction_after(logs: &[NamedFile], zxid: Zxid) -> bool {
    let logs = &logs[first_log_after(logs, zxid)..];
    let scanned = log_scan::scan(logs, ScanOptions::after(zxid), &|_| {}, |event| match event {
        LogEvent::Record(record, _) if record.zxid > zxid => Err(()),
        LogEvent::Record(..) | LogEvent::Finding(_) => Ok(()),
    });
    scanned.is_err()
}

/// The note that the log is newer than `snapshot`. `source` is the directory or zoo.cfg that the user named.
fn outdated_text(snapshot: &NamedFile, source: &Path) -> String {
    let mut lines = vec![format!(
        "the log is newer than {}, so the changes after {} are not included.",
        snapshot.path.display(),
        snapshot.zxid
    )];
    // Only a zoo.cfg names the server. The default address may belong to another one.
    if source.is_file()
        && let Some(server) = client_address(source)
    {
        let server = shell_word(&server);
        lines
            .push(format!("  To see the tree of the running server, run: zkfast cli --server {server} du /"));
    }
    lines.push(format!(
        "  To write the current tree, without ephemeral znodes, to a directory that this command reads, run: \
         zkfast backup - --from {} | zkfast restore - --data-dir current-tree",
        absolute_word(source)
    ));
    lines.join("\n")
}

enum ScanError {
    Invalid(InvalidSnapshot),
    Tool(ToolError),
}

impl From<InvalidSnapshot> for ScanError {
    fn from(reason: InvalidSnapshot) -> Self {
        Self::Invalid(reason)
    }
}

fn scan(
    path: &Path,
    printer: &mut Printer,
    mut visit: impl FnMut(&mut Printer, SnapshotEntry<'_>) -> Result<(), ToolError>,
) -> Result<SnapshotFacts, ToolError> {
    printer.stage("reading", Some(place::file_bytes(path)));
    let plain = printer.open_snapshot(path).map_err(ToolError::at(path))?;
    let scanned = snapshot_scan::scan(plain, |entry| visit(printer, entry).map_err(ScanError::Tool));
    scanned.map_err(|error| match error {
        ScanError::Invalid(why) => {
            ToolError::Failed(format!("{} is a damaged snapshot: {why}", path.display()))
        }
        ScanError::Tool(error) => error,
    })
}

fn owner(node: &StoredNode<'_>) -> Owner {
    Owner::decode(node.stat.ephemeral_owner, true)
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SessionJson {
    session: AsText<SessionId>,
    timeout_ms: i32,
}

pub(crate) fn dump(arguments: &SnapshotDumpArguments) -> Result<ExitCode, ToolError> {
    let mut printer = Printer::new(arguments.format);
    let path = locate(&arguments.snapshot, &printer)?;
    scan(&path, &mut printer, |printer, entry| match entry {
        SnapshotEntry::Session { .. } if arguments.subtree.path != "/" => Ok(()),
        SnapshotEntry::Session { session, timeout_ms } if printer.is_json => {
            printer.json(&SessionJson { session: AsText(session), timeout_ms })
        }
        SnapshotEntry::Session { session, timeout_ms } => {
            printer.line(format_args!("session {session} timeout {timeout_ms} ms"))
        }
        SnapshotEntry::Node(node) if !arguments.subtree.includes(node.path) => Ok(()),
        SnapshotEntry::Node(node) if printer.is_json => printer.json(&node_json(&node, arguments.data)),
        SnapshotEntry::Node(node) => printer.line(node_text(&node, arguments.data)),
    })?;
    printer.finish()
}

fn node_text(node: &StoredNode<'_>, with_data: bool) -> String {
    let StatPersisted { czxid, mzxid, pzxid, version, .. } = node.stat;
    let kind = match owner(node) {
        Owner::Nobody => String::new(),
        Owner::Session(session) => format!(" ephemeral {session}"),
        Owner::Container => " container".to_owned(),
        Owner::Ttl(ttl_ms) => format!(" ttl {ttl_ms} ms"),
    };
    format!(
        "{} {} version {version} czxid {czxid} mzxid {mzxid} pzxid {pzxid} mtime {} acl {}{kind}",
        escaped(node.path),
        data_text(node.data, with_data),
        time_text(node.stat.mtime_ms),
        acl_text(&node.acl),
    )
}

fn node_json(node: &StoredNode<'_>, with_data: bool) -> JsonFields {
    let (stat, mut fields) = (node.stat, JsonFields::new());
    put(&mut fields, "path", node.path);
    put_data(&mut fields, node.data, with_data);
    put(&mut fields, "acl", acl_json(&node.acl));
    for (name, zxid) in [("czxid", stat.czxid), ("mzxid", stat.mzxid), ("pzxid", stat.pzxid)] {
        put(&mut fields, name, zxid.to_string());
    }
    for (name, ms) in [("ctime", stat.ctime_ms), ("mtime", stat.mtime_ms)] {
        put(&mut fields, name, time_text(ms));
    }
    // The stored counter is not the cversion that clients see, which counts deletions too.
    for (name, count) in
        [("version", stat.version), ("aversion", stat.aversion), ("childrenCreated", stat.cversion)]
    {
        put(&mut fields, name, count);
    }
    match owner(node) {
        Owner::Nobody => {}
        Owner::Session(session) => put(&mut fields, "ephemeralOwner", session.to_string()),
        Owner::Container => put(&mut fields, "container", true),
        Owner::Ttl(ttl_ms) => put(&mut fields, "ttlMs", ttl_ms),
    }
    fields
}

#[derive(Serialize)]
struct ChangeJson<'a> {
    change: &'a str,
    path: &'a str,
    differs: &'a [&'a str],
}

/// The parts of a znode that `diff` compares. The data is kept as its SHA-256.
struct Fingerprint {
    data: Option<[u8; 32]>,
    acl: Arc<[Acl<'static>]>,
    stat: StatPersisted,
}

impl Fingerprint {
    fn of(node: StoredNode<'_>) -> Self {
        Self { data: node.data.map(|data| Sha256::digest(data).into()), acl: node.acl, stat: node.stat }
    }
}

/// Exits as diff(1) does: with 1 for a difference, and with 2 for any error.
pub(crate) fn diff(arguments: &SnapshotDiffArguments) -> Result<ExitCode, ToolError> {
    compare(arguments).map_err(|error| match error {
        ToolError::Failed(message) => ToolError::Usage(message),
        other => other,
    })
}

/// Holds the old snapshot's paths in memory, because servers write znodes in different orders.
fn compare(arguments: &SnapshotDiffArguments) -> Result<ExitCode, ToolError> {
    let mut printer = Printer::new(arguments.format);
    let (old_path, new_path) = (locate(&arguments.old, &printer)?, locate(&arguments.new, &printer)?);
    let mut for_each_node = |path, visit: &mut dyn FnMut(StoredNode<'_>)| {
        scan(path, &mut printer, |_, entry| {
            match entry {
                SnapshotEntry::Node(node) if arguments.subtree.includes(node.path) => visit(node),
                SnapshotEntry::Node(_) | SnapshotEntry::Session { .. } => {}
            }
            Ok(())
        })
    };
    let mut old: HashMap<Box<str>, Fingerprint> = HashMap::new();
    for_each_node(&old_path, &mut |node| drop(old.insert(node.path.into(), Fingerprint::of(node))))?;
    let mut changes: BTreeMap<Box<str>, (&str, Vec<&str>)> = BTreeMap::new();
    for_each_node(&new_path, &mut |node| {
        let path = node.path;
        let Some(old) = old.remove(path) else {
            return drop(changes.insert(path.into(), ("added", Vec::new())));
        };
        let new = Fingerprint::of(node);
        let parts = [
            ("data", old.data != new.data),
            ("acl", old.acl != new.acl),
            ("version", (old.stat.version, old.stat.aversion) != (new.stat.version, new.stat.aversion)),
            // A higher counter repeats no sequence number, and a copy may have one. That of the root also
            // depends on the server's own znodes.
            ("lower counter", new.stat.cversion.max(0) < old.stat.cversion && path != "/"),
            ("stat", arguments.stat && old.stat != new.stat),
        ];
        let parts: Vec<&str> =
            parts.into_iter().filter(|(_, differs)| *differs).map(|(part, _)| part).collect();
        if !parts.is_empty() {
            changes.insert(path.into(), ("changed", parts));
        }
    })?;
    changes.extend(old.into_keys().map(|path| (path, ("removed", Vec::new()))));
    printer.end_bar();
    for (path, (change, parts)) in &changes {
        match (printer.is_json, parts.is_empty()) {
            (true, _) => printer.json(&ChangeJson { change, path, differs: parts }),
            (false, true) => printer.line(format_args!("{change:7} {}", escaped(path))),
            (false, false) => {
                printer.line(format_args!("{change:7} {} ({})", escaped(path), parts.join(", ")))
            }
        }?;
    }
    let _ = printer.finish()?;
    Ok(ExitCode::from(u8::from(!changes.is_empty())))
}

#[derive(Clone, Copy, Default, Serialize)]
struct Totals {
    /// The size of paths and data, counted as in `zk_approximate_data_size`.
    bytes: u64,
    znodes: u64,
    ephemerals: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SummaryJson<'a> {
    file: String,
    zxid: AsText<Zxid>,
    znodes: u64,
    sessions: u64,
    plain_bytes: u64,
    largest: LargestZnode,
    subtrees: Vec<SubtreeJson<'a>>,
    subtrees_left_out: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LargestZnode {
    path: String,
    data_length: usize,
}

#[derive(Serialize)]
struct SubtreeJson<'a> {
    path: &'a str,
    #[serde(flatten)]
    totals: &'a Totals,
}

pub(crate) fn summary(arguments: &SnapshotSummaryArguments) -> Result<ExitCode, ToolError> {
    let mut printer = Printer::new(arguments.format);
    let (path, root) = (locate(&arguments.snapshot, &printer)?, &*arguments.subtree.path);
    let mut subtrees: HashMap<String, Totals> = HashMap::new();
    let mut largest = LargestZnode { path: root.to_owned(), data_length: 0 };
    let facts = scan(&path, &mut printer, |_, entry| {
        let SnapshotEntry::Node(node) = entry else { return Ok(()) };
        if !arguments.subtree.includes(node.path) {
            return Ok(());
        }
        let data_bytes = node.data.map_or(0, <[u8]>::len);
        if data_bytes > largest.data_length {
            largest = LargestZnode { path: node.path.to_owned(), data_length: data_bytes };
        }
        // The node counts for the root, for its ancestors down to --depth, and for itself within that depth.
        let ends = node
            .path
            .match_indices('/')
            .map(|(at, _)| at)
            .chain([node.path.len()])
            .filter(|end| *end > root.len());
        for subtree in std::iter::once(root).chain(ends.take(arguments.depth).map(|end| &node.path[..end])) {
            let totals = match subtrees.get_mut(subtree) {
                Some(totals) => totals,
                None => subtrees.entry(subtree.to_owned()).or_default(),
            };
            totals.znodes += 1;
            totals.ephemerals += u64::from(matches!(owner(&node), Owner::Session(_)));
            totals.bytes += (node.path.len() + data_bytes) as u64;
        }
        Ok(())
    })?;
    if subtrees.is_empty() {
        return Err(ToolError::Failed(format!("{} has no znode {root}", path.display())));
    }
    let mut rows: Vec<(String, Totals)> = subtrees.into_iter().collect();
    rows.sort_unstable_by(|one, other| {
        (Reverse(one.1.bytes), &one.0).cmp(&(Reverse(other.1.bytes), &other.0))
    });
    let left_out = if arguments.top == 0 { 0 } else { rows.len().saturating_sub(arguments.top) };
    rows.truncate(rows.len() - left_out);

    let zxid = place::named_zxid(&path).unwrap_or(facts.newest);
    let mut lines = vec![
        format!("{}: zxid {zxid}, {} znodes, {} sessions", path.display(), facts.znodes, facts.sessions),
        format!("largest znode: {}, {} bytes\n", escaped(&largest.path), largest.data_length),
        format!("{:>14} {:>10} {:>10}  subtree", "bytes", "znodes", "ephemerals"),
    ];
    lines.extend(rows.iter().map(|(path, row)| {
        format!("{:14} {:10} {:10}  {}", row.bytes, row.znodes, row.ephemerals, escaped(path))
    }));
    lines.extend((left_out > 0).then(|| format!("and {left_out} smaller ones; --top 0 prints all")));
    let json = SummaryJson {
        file: path.display().to_string(),
        zxid: AsText(zxid),
        znodes: facts.znodes,
        sessions: facts.sessions,
        plain_bytes: facts.bytes,
        largest,
        subtrees: rows.iter().map(|(path, totals)| SubtreeJson { path, totals }).collect(),
        subtrees_left_out: left_out,
    };
    printer.result(&lines.join("\n"), &json)?;
    Ok(ExitCode::SUCCESS)
}
