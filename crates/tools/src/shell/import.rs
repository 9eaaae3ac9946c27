//! `import`: creates a subtree from what `export` wrote.
//!
//! The file is checked to its end before the first write, also for ACLs that need a login.

use super::{
    acl,
    error::{AtPath, CommandError, CommandResult},
    export::KEEPER_WARNING,
    identity::ShellIdentity,
    json::JsonLine,
    output::counted,
    sequence, signals,
    state::Shell,
    syntax::Invocation,
    writer::{
        self, BATCH_BYTES, BATCH_NODES, SubtreeWriter,
        target::{NodeChange, TargetNode},
    },
};
use crate::inherited_acl::open_if_empty;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufRead, BufReader, Read, Seek},
};
use zkfast_client::{ClientError, CreateMode, path};
use zkfast_host::admin::export_format::{FORMAT, VERSION};
use zkfast_wire::{Acl, ErrorCode, Perms};

/// The longest line. A value of 1 MiB takes up to 6 MiB as JSON, and some servers allow larger ones.
const LINE_BYTES_MAX: u64 = 256 << 20;

/// The most JSON values in a line. Parsed, each takes up to 100 times its text. An ACL of 1 MiB has fewer.
const LINE_VALUES_MAX: usize = 250_000;

/// ClickHouse Keeper's virtual nodes. A server answers reads of these paths without storing a node.
const VIRTUAL_NODES: [&str; 4] =
    ["/keeper/api_version", "/keeper/availability_zone", "/keeper/feature_flags", "/keeper/max_request_size"];

/// Estimates the number of values in a JSON text, without parsing it.
fn count_values(text: &[u8]) -> usize {
    let (mut count, mut is_quoted, mut is_escaped) = (0, false, false);
    for byte in text {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_quoted = !is_quoted,
            b',' | b'[' | b'{' if !is_quoted => count += 1,
            _ => {}
        }
    }
    count
}

/// A node of the file. Its path is relative to the root of the export, which is `/`.
struct Entry {
    path: String,
    depth: usize,
    data: Option<Vec<u8>>,
    acl: Vec<Acl<'static>>,
}

/// Reads an export and checks its structure.
struct ExportReader<'a> {
    name: &'a str,
    input: BufReader<&'a File>,
    line_number: u64,
    nodes: u64,
    /// The last node and its ancestors, from the root.
    lineage: Vec<String>,
    /// The roots of the subtrees that [`Self::next_to_import`] has left out.
    skipped: Vec<String>,
}

impl<'a> ExportReader<'a> {
    fn open(name: &'a str, mut file: &'a File) -> Result<Self, CommandError> {
        file.rewind().map_err(|error| CommandError::unreadable(name, &error))?;
        let input = BufReader::new(file);
        let mut reader =
            Self { name, input, line_number: 0, nodes: 0, lineage: Vec::new(), skipped: Vec::new() };
        let fix = match reader.input.fill_buf().map_err(|error| CommandError::unreadable(name, &error))? {
            [] => Some("is empty"),
            [0x1f, 0x8b, ..] => Some("is compressed with gzip. Unpack it first"),
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Some("is in UTF-16. Save it as UTF-8"),
            _ => None,
        };
        if let Some(fix) = fix {
            return Err(CommandError::invalid(format!("{name} {fix}.")));
        }
        let header = reader.line().ok().flatten().filter(|header| header["format"] == FORMAT);
        match header.ok_or_else(|| CommandError::invalid(format!("{name} was not written by 'export'.")))? {
            header if header["version"] == VERSION => Ok(reader),
            header => {
                Err(reader.error(&format!("format version {} needs a newer zkfast", header["version"])))
            }
        }
    }

    /// An error about the current line.
    fn error(&self, problem: &str) -> CommandError {
        CommandError::invalid(format!("{}, line {}: {problem}.", self.name, self.line_number))
    }

    /// The next line that is not blank.
    fn line(&mut self) -> Result<Option<Value>, CommandError> {
        loop {
            let mut line = Vec::new();
            let read = self.input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
            if read.map_err(|error| CommandError::unreadable(self.name, &error))? == 0 {
                return Ok(None);
            }
            self.line_number += 1;
            let text = zkfast_text::encoding::without_mark(&line).trim_ascii();
            if line.len() as u64 == LINE_BYTES_MAX {
                return Err(self.error(&format!("the line is longer than {} MiB", LINE_BYTES_MAX >> 20)));
            }
            if text.len() > LINE_VALUES_MAX && count_values(text) > LINE_VALUES_MAX {
                return Err(self.error(&format!(
                    "the line has more than {LINE_VALUES_MAX} JSON values, so it is no znode"
                )));
            }
            if !text.is_empty() {
                return serde_json::from_slice(text)
                    .map(Some)
                    .map_err(|_| self.error("this is not a whole line of JSON"));
            }
        }
    }

    /// As [`Self::next`], without Keeper's system nodes. `root` is the destination on the server, with the chroot.
    fn next_to_import(&mut self, root: &str) -> Result<Option<Entry>, CommandError> {
        while let Some(entry) = self.next()? {
            let target = path::under(root, &entry.path);
            if self.skipped.last().is_some_and(|top| path::relative(top, &target).is_some()) {
                continue;
            }
            // Only Keeper has empty ACLs, and its clients cannot write to `/keeper`.
            let is_system =
                (target == "/keeper" && entry.acl.is_empty()) || VIRTUAL_NODES.contains(&&*target);
            if !is_system {
                return Ok(Some(entry));
            }
            self.skipped.push(target);
        }
        Ok(None)
    }

    /// The next node; `None` at the trailer, after which this must not be called again.
    fn next(&mut self) -> Result<Option<Entry>, CommandError> {
        let Some(line) = self.line()? else {
            return Err(self.error("the file ends before the line that counts its nodes"));
        };
        if let Some(count) = line.get("nodes") {
            if *count != self.nodes {
                return Err(self.error(&format!("\"nodes\" is {count}, but the file has {}", self.nodes)));
            }
            return self.line()?.map_or(Ok(None), |_| Err(self.error("this follows the end of the export")));
        }
        let path = line["path"].as_str().ok_or_else(|| self.error("\"path\" is missing"))?;
        path::validate(path).map_err(|error| self.error(&error.to_string()))?;
        let data = match (line.get("dataBase64"), line.get("data")) {
            (None, Some(Value::Null)) => Ok(None),
            (None, Some(Value::String(text))) => Ok(Some(text.clone().into_bytes())),
            (Some(Value::String(text)), None) => BASE64_STANDARD.decode(text).map(Some).map_err(drop),
            _ => Err(()),
        };
        let data =
            data.map_err(|()| self.error("a node needs either \"data\" or \"dataBase64\", as a string"))?;
        let acl =
            acl::from_json(&line["acl"]).ok_or_else(|| self.error("\"acl\" is missing or malformed"))?;
        let depth = match path::split(path) {
            None => (self.nodes == 0).then_some(0),
            Some((parent, _)) => {
                self.lineage.iter().rposition(|known| known == parent).map(|depth| depth + 1)
            }
        };
        let depth = depth
            .ok_or_else(|| self.error(&format!("{path} is not among the lines that follow its parent")))?;
        self.lineage.truncate(depth);
        self.lineage.push(path.to_owned());
        self.nodes += 1;
        Ok(Some(Entry { path: path.to_owned(), depth, data, acl }))
    }
}

/// Input that can be read only once, such as a pipe, is copied into a temporary file.
fn open(name: &str) -> io::Result<File> {
    let mut source: Box<dyn Read> = match name {
        "-" => Box::new(io::stdin()),
        _ => match File::open(name)? {
            file if file.metadata()?.is_file() => return Ok(file),
            file => Box::new(file),
        },
    };
    let mut copy = tempfile::tempfile()?;
    io::copy(&mut source, &mut copy)?;
    Ok(copy)
}

pub(super) fn run(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let (root, name) = (invocation.path(), invocation.operand(1).unwrap_or_default());
    path::validate(root).at(root)?;
    shell.require_unused_stdin(name)?;
    let counter_max = sequence::counter_max_option(invocation)?.unwrap_or(sequence::COUNTER_MAX);
    let file = open(name).map_err(|error| CommandError::unreadable(name, &error))?;
    let name = if name == "-" { "standard input" } else { name };
    let overwrites = invocation.has("f");

    let mut reader = ExportReader::open(name, &file)?;
    // The first pass validates the file. For each parent, it finds the sequence counter that follows the
    // numbers in its children's names.
    let (mut counters, mut above_limit) = (BTreeMap::new(), BTreeMap::new());
    let mut is_protected = false;
    let (destination, mut total, mut is_keeper) = (path::under(&shell.servers.chroot, root), 0_u64, false);
    while let Some(entry) = reader.next_to_import(&destination)? {
        shell.check_interrupt()?;
        total += 1;
        is_keeper |= entry.acl.is_empty();
        is_protected |= !entry.acl.is_empty() && entry.acl != [Acl::OPEN];
        if let Some((parent, child)) = path::split(&entry.path)
            && let Some(counter) = sequence::counter_after_name(child)
        {
            let table = if counter <= counter_max { &mut counters } else { &mut above_limit };
            let highest = table.entry(path::under(root, parent)).or_insert(0);
            *highest = counter.max(*highest);
        }
        // `/` always exists, so an import into `/` requires the first-level nodes to be new instead.
        if !overwrites && entry.depth == usize::from(root == "/") {
            let target = path::under(root, &entry.path);
            if shell.client().exists(&target, false).at(&target)?.is_some() {
                let advice = "Nothing was imported; 'import -f' overwrites existing nodes.";
                return Err(CommandError::invalid(format!("Node already exists: {target}\n{advice}")));
            }
        }
    }

    writer::require_parent(shell, root, "Nothing was imported; create the parent first.")?;
    for (parent, counter) in above_limit {
        sequence::warn_above_limit(shell, &parent, counter);
    }
    for path in &reader.skipped {
        shell
            .output
            .note(&format!("{path} is left out: it describes the ClickHouse Keeper that it came from."));
    }
    if is_keeper {
        shell.output.note(KEEPER_WARNING);
    }

    let (importer, identity) = (Importer { root, overwrites, counters }, ShellIdentity::of(shell));
    // Without a digest login, check before the first write that the ACLs allow the import.
    if is_protected && shell.session.digest_logins.is_empty() {
        importer.for_each_target(shell, ExportReader::open(name, &file)?, |node| {
            node.plan_writes(shell, &identity).map(drop)
        })?;
    }
    let mut writer = SubtreeWriter::new(shell);
    writer.warn_of_steps(shell, importer.counters.keys().next())?;
    signals::deferred(shell, |shell| {
        let written = importer
            .for_each_target(shell, ExportReader::open(name, &file)?, |node| writer.write(shell, node));
        written.and_then(|()| writer.finish(shell)).inspect_err(|_| {
            // No node may keep more permissions than the file gives it.
            writer.abandon(shell);
            let done = counted(writer.written_count, "node");
            shell.output.note(&format!(
                "The import stopped after {done} of {total}. 'import -f' completes it. Protected nodes need a login for that."
            ));
            writer.warn_of_temporary_entries(shell);
        })
    })?;
    let written = writer.written_count;
    shell.output.text_note(&format!("Imported {} into {root}.", counted(written, "node")));
    shell.output.json(&JsonLine::Imported { path: root, nodes: written })
}

/// A node that exists on the server. An unreadable one has the default values.
#[derive(Clone, Default)]
struct LiveNode {
    counter: u32,
    acl: Vec<Acl<'static>>,
}

struct Importer<'a> {
    root: &'a str,
    overwrites: bool,
    counters: BTreeMap<String, u32>,
}

impl Importer<'_> {
    /// Reads the file in batches, and calls `visit` with the write that each node needs.
    fn for_each_target(
        &self,
        shell: &Shell,
        mut reader: ExportReader<'_>,
        mut visit: impl FnMut(&TargetNode<'_>) -> CommandResult,
    ) -> CommandResult {
        let destination = path::under(&shell.servers.chroot, self.root);
        let mut next = reader.next_to_import(&destination)?;
        while next.is_some() {
            shell.check_interrupt()?;
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while let Some(entry) = next.take_if(|_| batch.len() < BATCH_NODES && bytes < BATCH_BYTES) {
                next = reader.next_to_import(&destination)?;
                bytes += entry.data.as_ref().map_or(0, Vec::len);
                let has_children = next.as_ref().is_some_and(|next| next.depth > entry.depth);
                let path = path::under(self.root, &entry.path);
                batch.push((Entry { path, acl: open_if_empty(entry.acl), ..entry }, has_children));
            }
            let existing = self.existing(shell, &batch)?;
            for ((Entry { path, data, acl, .. }, has_children), live) in batch.into_iter().zip(existing) {
                let change = match live.is_some() {
                    true => NodeChange::Update { data: true, acl: true },
                    false if path == "/" => NodeChange::NONE,
                    false => NodeChange::Create(CreateMode::Persistent),
                };
                // Raise the counter only if the server's node has not reached it.
                let reached = live.as_ref().map(|live| live.counter);
                let counter = self.counters.get(&path).copied().filter(|counter| Some(*counter) > reached);
                let mut node = TargetNode::new(path, data.as_deref(), &acl, change);
                node.counter = counter.unwrap_or(0);
                node.live_acl = live.map(|live| live.acl).unwrap_or_default();
                node.may_raise_in_steps = true;
                node.perms_for_children = if has_children { Perms::CREATE } else { Perms(0) };
                visit(&node)?;
            }
        }
        Ok(())
    }

    /// The server's node for each entry of `batch`. Without `-f`, all nodes are known to be new.
    fn existing(
        &self,
        shell: &Shell,
        batch: &[(Entry, bool)],
    ) -> Result<Vec<Option<LiveNode>>, CommandError> {
        if !self.overwrites {
            return Ok(vec![None; batch.len()]);
        }
        let paths = || batch.iter().map(|(entry, _)| entry.path.as_str());
        let replies = writer::read_acls(shell, paths()).into_iter().zip(paths());
        replies
            .map(|(reply, path)| match reply {
                Ok((acl, stat)) => Ok(Some(LiveNode { counter: sequence::counter_of(&stat), acl })),
                Err(ClientError::Refused(code)) => Ok((code != ErrorCode::NO_NODE).then(LiveNode::default)),
                Err(error) => Err(error).at(path),
            })
            .collect()
    }
}
