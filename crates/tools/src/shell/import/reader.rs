//! Parses the lines of an export, as `export_format.rs` in `zkfast-host` has them, and checks their order.

use super::lines::{ExportLines, require_room_to_copy};
use crate::{
    shell::{acl, error::CommandError},
    text::json::compact,
};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Deserializer};
use std::{borrow::Cow, rc::Rc};
use zkfast_client::path;
use zkfast_host::admin::export_format::{FORMAT, VERSION, acl_json};
use zkfast_wire::{Acl, Id};

/// The longest line. A value of 1 MiB takes up to 6 MiB as JSON, and some servers allow larger ones.
const LINE_BYTES_MAX: usize = 256 << 20;
/// The longest header. It has a path, which fits into a request of 1 MiB.
const HEADER_BYTES_MAX: usize = 2 << 20;

/// The most JSON values in a line. Parsed, each takes many times its text. An ACL of 1 MiB has fewer.
const LINE_VALUES_MAX: usize = 250_000;

/// ClickHouse Keeper's virtual nodes. A server answers reads of these paths without storing a node.
const VIRTUAL_NODES: [&str; 4] =
    ["/keeper/api_version", "/keeper/availability_zone", "/keeper/feature_flags", "/keeper/max_request_size"];

#[derive(Deserialize)]
struct HeaderFields {
    format: String,
    version: u64,
}

/// A string that borrows from the line, unless it has an escape.
#[derive(Deserialize)]
#[serde(transparent)]
struct LineText<'a>(#[serde(borrow)] Cow<'a, str>);

/// The fields of a node or of the trailer.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LineFields<'a> {
    #[serde(borrow)]
    path: Option<LineText<'a>>,
    /// `Some(None)` is null.
    #[serde(borrow, default, deserialize_with = "present")]
    data: Option<Option<LineText<'a>>>,
    #[serde(borrow)]
    data_base64: Option<LineText<'a>>,
    counter: Option<u32>,
    acl: Option<Vec<AclFields>>,
    nodes: Option<u64>,
}

fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(field: D) -> Result<Option<T>, D::Error> {
    T::deserialize(field).map(Some)
}

#[derive(Deserialize)]
struct AclFields {
    scheme: String,
    id: String,
    perms: String,
}

impl AclFields {
    /// `None` if a letter is unknown.
    fn into_entry(self) -> Option<Acl<'static>> {
        let perms = acl::permissions(&self.perms).ok()?;
        let entry = Acl { perms, id: Id::new(&self.scheme, &self.id).into_owned() };
        // The constant is copied without an allocation.
        Some(if entry == Acl::OPEN { Acl::OPEN } else { entry })
    }
}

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

/// A node of the file.
pub(super) struct ExportedNode {
    /// Its destination, without the chroot.
    pub(super) path: String,
    /// Levels below the root of the export.
    pub(super) depth: usize,
    pub(super) data: Option<Vec<u8>>,
    /// Empty for a node of ClickHouse Keeper.
    pub(super) acl: Rc<[Acl<'static>]>,
    /// Its sequence counter. `None` if it never had a child, or zkfast 0.7.0 wrote the file.
    pub(super) counter: Option<u32>,
}

/// The ACL of the previous node. Most nodes repeat it, and parsing it would be most of the work for a line.
struct RepeatedAcl {
    acl: Rc<[Acl<'static>]>,
    /// The end of a line that has it, as `export` writes that: `,"acl":[...]}`.
    line_end: String,
}

pub(super) struct ExportReader<'a> {
    lines: ExportLines<'a>,
    root: &'a str,
    chroot: String,
    nodes: u64,
    /// The previous node's path in the file.
    last_path: String,
    /// The lengths of the paths from the root to that node.
    lineage: Vec<usize>,
    repeated: Option<RepeatedAcl>,
    /// The roots of the subtrees of Keeper's system nodes that were left out.
    pub(super) skipped: Vec<String>,
}

impl<'a> ExportReader<'a> {
    /// Reads the header. `root` is the destination below `chroot`.
    pub(super) fn open(
        mut lines: ExportLines<'a>,
        root: &'a str,
        chroot: &str,
    ) -> Result<Self, CommandError> {
        const FOREIGN: &str = "was not written by 'export'";
        let name = lines.name;
        let refusal = |problem: &str| CommandError::invalid(format!("{name} {problem}."));
        match lines.peek()? {
            [] => return Err(refusal("is empty")),
            [0x1f, 0x8b, ..] => return Err(refusal("is compressed with gzip. Unpack it first")),
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => return Err(refusal("is in UTF-16. Save it as UTF-8")),
            // The last is the start of a byte order mark.
            [b'{' | b' ' | b'\t' | b'\r' | b'\n' | 0xef, ..] => {}
            _ => return Err(refusal(FOREIGN)),
        }
        lines.advance(HEADER_BYTES_MAX).map_err(|_| refusal(FOREIGN))?;
        let header = serde_json::from_slice::<HeaderFields>(zkfast_text::encoding::without_mark(&lines.line));
        let header = header.ok().filter(|header| header.format == FORMAT).ok_or_else(|| refusal(FOREIGN))?;
        if header.version != VERSION {
            return Err(lines.error(&format!("format version {} needs a newer zkfast", header.version)));
        }
        Ok(Self {
            lines,
            root,
            chroot: chroot.to_owned(),
            nodes: 0,
            last_path: String::new(),
            lineage: Vec::new(),
            repeated: None,
            skipped: Vec::new(),
        })
    }

    /// The next node to import; `None` at the trailer, after which this must not be called again.
    pub(super) fn next(&mut self) -> Result<Option<ExportedNode>, CommandError> {
        loop {
            if !self.lines.advance(LINE_BYTES_MAX)? {
                return Err(self.lines.error("the file ends before the line that counts its nodes"));
            }
            match self.parse_line() {
                Err(problem) => return Err(self.lines.error(&problem)),
                Ok(None) if self.lines.advance(LINE_BYTES_MAX)? => {
                    return Err(self.lines.error("this follows the end of the export"));
                }
                Ok(Some(node)) if self.skips(&node) => {}
                Ok(node) => return Ok(node),
            }
        }
    }

    /// Whether the node is one of Keeper's system nodes, or below one.
    fn skips(&mut self, node: &ExportedNode) -> bool {
        if !self.chroot.starts_with("/keeper") && !node.path.starts_with("/keeper") {
            return false;
        }
        let target = path::under(&self.chroot, &node.path);
        if self.skipped.last().is_some_and(|top| path::relative(top, &target).is_some()) {
            return true;
        }
        // Only Keeper has empty ACLs, and its clients cannot write to `/keeper`.
        let is_system = (target == "/keeper" && node.acl.is_empty()) || VIRTUAL_NODES.contains(&&*target);
        self.skipped.extend(is_system.then_some(target));
        is_system
    }

    /// `None` for the trailer.
    fn parse_line(&mut self) -> Result<Option<ExportedNode>, String> {
        let line = &mut self.lines.line;
        if line.len() > LINE_VALUES_MAX && count_values(line) > LINE_VALUES_MAX {
            return Err(format!("the line has more than {LINE_VALUES_MAX} JSON values, so it is no znode"));
        }
        require_room_to_copy(line)?;
        let repeated = self.repeated.as_ref().filter(|last| line.ends_with(last.line_end.as_bytes()));
        if let Some(last) = repeated {
            line.truncate(line.len() - last.line_end.len());
            line.push(b'}');
        }
        let text = str::from_utf8(line).map_err(|_| "this is not UTF-8")?;
        let fields: LineFields<'_> = serde_json::from_str(text).map_err(|error| match error.is_data() {
            true => {
                format!("a field is repeated, missing or of the wrong type, at column {}", error.column())
            }
            false => "this is not a whole line of JSON".to_owned(),
        })?;
        match fields.nodes {
            Some(count) if count == self.nodes => return Ok(None),
            Some(count) => return Err(format!("\"nodes\" is {count}, but the file has {}", self.nodes)),
            None => {}
        }
        let LineText(path) = fields.path.ok_or("\"path\" is missing")?;
        if !self.lines.is_repeated {
            path::validate(&path).map_err(|error| error.to_string())?;
        }
        let data = match (fields.data_base64, fields.data) {
            (None, Some(text)) => Some(text.map(|LineText(text)| text.into_owned().into_bytes())),
            (Some(LineText(text)), None) => BASE64_STANDARD.decode(&*text).ok().map(Some),
            _ => None,
        };
        let data = data.ok_or("a node needs either \"data\" or \"dataBase64\", as a string")?;
        let acl = match (repeated, fields.acl) {
            (Some(last), None) => Some(Rc::clone(&last.acl)),
            (None, Some(entries)) => {
                let acl: Option<Rc<[_]>> = entries.into_iter().map(AclFields::into_entry).collect();
                self.repeated = acl.clone().map(|acl| {
                    let line_end = format!(",\"acl\":{}}}", compact(&acl_json(&acl)));
                    RepeatedAcl { acl, line_end }
                });
                acl
            }
            _ => None,
        };
        let acl = acl.ok_or("\"acl\" is missing or malformed")?;
        let depth = match path::split(&path) {
            None => (self.nodes == 0).then_some(0),
            Some((parent, _)) if !self.last_path.starts_with(parent) => None,
            Some((parent, _)) => self.lineage.binary_search(&parent.len()).ok().map(|depth| depth + 1),
        };
        let depth = depth.ok_or_else(|| format!("{path} is not among the lines that follow its parent"))?;
        self.lineage.truncate(depth);
        self.lineage.push(path.len());
        self.last_path.clear();
        self.last_path.push_str(&path);
        self.nodes += 1;
        let path = path::under(self.root, &path);
        Ok(Some(ExportedNode { path, depth, data, acl, counter: fields.counter }))
    }
}
