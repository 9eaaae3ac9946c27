//! Files that import each other: each of them can be understood only with the other. A file and those below it in the tree
//! of modules count as one.

use super::bare::bare;
use std::collections::{BTreeMap, BTreeSet};

/// A module: the folder of its crate, then its names.
type Module = Vec<String>;

/// The module that a file is; `None` for tests and programs, which nobody imports.
pub fn module(path: &str) -> Option<Module> {
    let folder = &path[..path.find("src/")? + "src/".len()];
    let is_test = path.contains("/tests/") || path.ends_with("/tests.rs") || path.ends_with("/main.rs");
    let names = path[folder.len()..].strip_suffix(".rs").filter(|_| !is_test)?;
    let names = names.strip_suffix("/mod").unwrap_or(names);
    let names = if names == "lib" { "" } else { names };
    Some(
        [folder]
            .into_iter()
            .chain(names.split('/'))
            .filter(|name| !name.is_empty())
            .map(str::to_owned)
            .collect(),
    )
}

fn is_word(char: char) -> bool {
    char.is_alphanumeric() || char == '_'
}

/// The paths that begin at `code`, groups in braces taken apart, and what follows them.
fn paths(code: &str) -> (Vec<Module>, &str) {
    let code = code.trim_start();
    if let Some(mut rest) = code.strip_prefix('{') {
        let mut found = Vec::new();
        loop {
            rest = rest.trim_start();
            match rest.chars().next() {
                None => return (found, rest),
                Some('}') => return (found, &rest[1..]),
                Some(char) if is_word(char) || char == '{' => {
                    let (more, behind) = paths(rest);
                    found.extend(more);
                    rest = behind;
                }
                Some(char) => rest = &rest[char.len_utf8()..],
            }
        }
    }
    let end = code.find(|char| !is_word(char)).unwrap_or(code.len());
    let (name, rest) = code.split_at(end);
    if name.is_empty() {
        return (vec![Vec::new()], rest);
    }
    let (below, rest) = match rest.trim_start().strip_prefix("::") {
        Some(behind) => paths(behind),
        None => (vec![Vec::new()], rest),
    };
    (below.into_iter().map(|path| [vec![name.to_owned()], path].concat()).collect(), rest)
}

/// The modules and items that a file names by a path from its crate, or from a module above or below it.
pub fn named(own: &Module, source: &str) -> Vec<Module> {
    let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code = bare(source);
    let mut found = Vec::new();
    for start in ["crate::", "super::", "self::"] {
        for (at, _) in code.match_indices(start) {
            if code[..at].ends_with(|char| is_word(char) || char == ':') {
                continue;
            }
            for path in paths(&code[at..]).0 {
                let climbs = path.iter().take_while(|name| *name == "super").count();
                let (mut from, rest) = match path[0].as_str() {
                    "crate" => (own[..1].to_vec(), &path[1..]),
                    "self" => (own.clone(), &path[1..]),
                    _ => (own[..own.len().saturating_sub(climbs).max(1)].to_vec(), &path[climbs..]),
                };
                from.extend_from_slice(rest);
                found.push(from);
            }
        }
    }
    found
}

/// What a file imports, by path.
fn graph(files: &[(String, String)]) -> BTreeMap<&str, BTreeSet<&str>> {
    let modules: BTreeMap<Module, &str> =
        files.iter().filter_map(|(path, _)| Some((module(path)?, path.as_str()))).collect();
    let mut graph: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (path, source) in files {
        let Some(own) = module(path) else { continue };
        for name in named(&own, source) {
            let owner = (1..=name.len()).rev().find(|length| modules.contains_key(&name[..*length]));
            let Some(other) = owner.map(|length| &name[..length]) else { continue };
            if !other.starts_with(&own) && !own.starts_with(other) {
                graph.entry(path).or_default().insert(modules[other]);
            }
        }
    }
    graph
}

/// Each import that leads back to the file where it stands.
pub fn cycles(files: &[(String, String)]) -> Vec<String> {
    let graph = graph(files);
    let reaches = |from: &str, to: &str| {
        let (mut seen, mut open) = (BTreeSet::new(), vec![from]);
        while let Some(at) = open.pop() {
            if at == to {
                return true;
            }
            if seen.insert(at) {
                open.extend(graph.get(at).into_iter().flatten());
            }
        }
        false
    };
    let imports = graph.iter().flat_map(|(from, all)| all.iter().map(move |to| (*from, *to)));
    imports.filter(|(from, to)| reaches(to, from)).map(|(from, to)| format!("{from} -> {to}")).collect()
}

#[test]
fn cycles_are_found_and_families_are_none() {
    let check = |files: &[(&str, &str)], expected: &[&str]| {
        let files: Vec<_> =
            files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect();
        assert_eq!(cycles(&files), expected);
    };
    check(
        &[
            ("src/clients/a.rs", "use super::{b::{B, C as D}, z};"),
            ("src/clients/b.rs", "use crate::clients::c::C;"),
            ("src/clients/c.rs", "fn f(a: super::a::A) {}"),
            ("src/clients/z.rs", "// super::a\n#[cfg(test)]\nmod tests { use super::super::a; }"),
        ],
        &[
            "src/clients/a.rs -> src/clients/b.rs",
            "src/clients/b.rs -> src/clients/c.rs",
            "src/clients/c.rs -> src/clients/a.rs",
        ],
    );
    check(&[("src/clients/mod.rs", "pub use self::a::A;"), ("src/clients/a.rs", "use super::B;")], &[]);
    check(&[("crates/tree/src/a.rs", "use crate::b::B;"), ("crates/wire/src/b.rs", "use crate::a::A;")], &[]);
    check(
        &[("crates/wire/src/a.rs", "use crate::b::B;"), ("crates/wire/src/b.rs", "use crate::a;")],
        &["crates/wire/src/a.rs -> crates/wire/src/b.rs", "crates/wire/src/b.rs -> crates/wire/src/a.rs"],
    );
}
