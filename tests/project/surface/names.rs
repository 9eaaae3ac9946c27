//! The lines of `surface.txt` as the code has them: from a table if it is public, and otherwise from its
//! source text.

use super::{
    files,
    source::{Sources, before, literals},
};
use std::{collections::BTreeSet, fmt::Display};
use zkfast_wire::{OpCode, keeper};

#[derive(Default)]
struct Surface(BTreeSet<String>);

pub fn all() -> BTreeSet<String> {
    let (sources, mut surface) = (Sources::read(), Surface::default());
    surface.add_protocols(&sources);
    surface.add("file", files::all(&sources));
    surface.0
}

impl Surface {
    fn add(&mut self, kind: &str, names: impl IntoIterator<Item = impl Display>) {
        self.0.extend(names.into_iter().map(|name| format!("{kind} {name}")));
    }

    /// Apache's operations and packets are listed too, because an extension could be added among them.
    fn add_protocols(&mut self, sources: &Sources) {
        self.add("protocol operation", OpCode::ALL.iter().map(|op| format!("{op:?} = {}", op.to_i32())));
        self.add("protocol keeper-feature", keeper::Features::NAMES);
        self.add("protocol keeper-number", keeper::OPERATION_NUMBERS);
        let operations = sources.variants("pub enum Extension {");
        self.add("protocol keeper-operation", operations.iter().filter(|name| *name != "None"));
        self.add("protocol packet", sources.variants("pub enum Packet {"));
        self.add("protocol extension-packet", sources.variants("pub enum PeerExtension {"));
        self.add("protocol election-remark", sources.variants("pub enum Remark {"));
        let announcement = &sources.file_with("const ACCEPTS_PROBES:").text;
        self.add("protocol election-announcement", literals(before(announcement, "fn append")));
        let lines = sources.file_with("struct Capabilities(").text.lines();
        let flags = lines.filter_map(|line| line.split_once("const ")?.1.split_once(": Self = "));
        let flags = flags.filter(|(name, _)| *name != "NONE");
        let flags =
            flags.map(|(name, bit)| format!("{name} = {}", before(bit.trim_start_matches("Self("), ");")));
        self.add("protocol capability", flags);
        // zkfast's own client operations are Apache's with a reserved path or ACL scheme.
        let files = sources.0.iter().filter(|file| file.path.starts_with("crates/wire/"));
        let values = files.flat_map(|file| file.text.split(": &str =").skip(1));
        let strings = values.flat_map(|rest| literals(before(rest, ";\n")));
        self.add("protocol string", strings.filter(|text| !text.contains(' ')));
    }
}
