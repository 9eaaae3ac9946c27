//! One name, one type: whoever reads `Quorum` should not have to ask which.

use super::bare::bare;
use std::collections::BTreeMap;

/// Programs whose readers see their types side by side. The load generator knows the wire alone.
const PROGRAMS: &[&[&str]] = &[&["src/", "crates/"], &["loadgen/src/", "crates/wire/"]];

/// Names that two types may have, and why.
const SHARED: &[(&str, &str)] = &[
    ("Answer", "of the tree to a request; of the thread that prepares log files to the log, inside storage"),
    ("Config", "of a server; of its Zab node, in zab, which does not depend on config"),
    ("Request", "of a client; of the log to that thread"),
    ("Step", "of a client core through a batch; of that thread; of zab, from an event to its effects"),
    ("Owner", "of an ephemeral node; of a forwarded request"),
    ("Outcome", "of a write that a client core keeps; of an act of a role, inside zab"),
    ("EpochFile", "zab says which, storage writes it, and neither knows the other"),
    ("Repair", "of a torn log, in storage; of a member's data, in zab"),
    ("Run", "of zxids, by their ends: in the log, and in what zab knows of it"),
];

/// The types that other files can name, with their lines.
fn types(source: &str) -> Vec<(usize, String)> {
    let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let declared = |line: &str| {
        let behind = line.trim_start().strip_prefix("pub")?;
        let behind =
            behind.strip_prefix('(').and_then(|rest| rest.split_once(')')).map_or(behind, |(_, rest)| rest);
        let mut words =
            behind.split(|char: char| !char.is_alphanumeric() && char != '_').filter(|word| !word.is_empty());
        let is_type = ["struct", "enum", "trait", "type", "union"].contains(&words.next()?);
        is_type.then(|| words.next().unwrap_or_default().to_owned())
    };
    bare(source).lines().enumerate().filter_map(|(index, line)| Some((index + 1, declared(line)?))).collect()
}

/// Names that several types of one program have, each with the places.
pub fn shared(files: &[(String, String)]) -> Vec<String> {
    let mut found = Vec::new();
    for folders in PROGRAMS {
        let mut places: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (path, source) in files {
            let is_test = path.contains("/tests/") || path.ends_with("/tests.rs");
            if !is_test && folders.iter().any(|folder| path.starts_with(folder)) {
                for (line, name) in types(source) {
                    places.entry(name).or_default().push(format!("{path}:{line}"));
                }
            }
        }
        let several = places
            .into_iter()
            .filter(|(name, places)| places.len() > 1 && !SHARED.iter().any(|(shared, _)| shared == name));
        found.extend(several.map(|(name, places)| format!("{name}: {}", places.join(", "))));
    }
    found
}

#[test]
fn a_name_of_two_types_is_found() {
    let file = |path: &str, text: &str| (path.to_owned(), text.to_owned());
    let server = [
        file("src/a/b.rs", "pub(super) struct Door;\nstruct Own;\n// pub struct Not;"),
        file("crates/zab/c.rs", "    pub enum Door<T> {}\npub fn f() {}\npub(crate) struct Own;"),
        file("loadgen/src/d.rs", "pub struct Door;\npub type Frame = u8;"),
        file("crates/wire/e.rs", "pub struct Frame;"),
    ];
    assert_eq!(
        shared(&server),
        ["Door: src/a/b.rs:1, crates/zab/c.rs:1", "Frame: loadgen/src/d.rs:2, crates/wire/e.rs:1"]
    );
}
