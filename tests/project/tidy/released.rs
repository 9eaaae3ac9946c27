//! A program that was written against a release keeps compiling: each name in `released.txt` resolves, and each pattern in
//! `released_patterns.txt` is exhaustive. `record_release.py` adds a release to both lists.
//!
//! The names are compiled when the test runs, against the libraries that cargo built for it. A generic method cannot be
//! named without its types, so the errors that ask for types are ignored: they show that the method exists.

use std::{collections::BTreeSet, env, fs, path::PathBuf, process::Command};

const RELEASED: &str = include_str!("released.txt");
const PATTERNS: &str = include_str!("released_patterns.txt");
const NEEDS_TYPES: [&str; 3] = ["E0282", "E0283", "E0284"];

/// Names that must be reported, to prove that the check can fail.
const MISSING: [(&str, &str); 3] = [
    ("item", "zkfast::storage::NoSuchItem"),
    ("method", "zkfast::storage::TxnLog::no_such_method"),
    ("method", "zkfast_wire::OpCode::no_such_method"),
];

fn entries(folder: PathBuf) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The libraries that cargo has built. Each has a folder of its own.
fn libraries() -> Vec<PathBuf> {
    let builds = entries(support::profile_directory().join("build")).flat_map(entries);
    let files = builds.flat_map(|build| entries(build.join("out")));
    files.filter(|file| file.extension().is_some_and(|end| end == "rlib" || end == "so")).collect()
}

/// The argument for `--extern`. Of several builds the newest is taken: none is newer than cargo's own and has older sources.
fn library(libraries: &[PathBuf], name: &str) -> String {
    let prefix = format!("lib{name}-");
    let builds = libraries.iter().filter(|file| {
        file.file_name().and_then(|file| file.to_str()).is_some_and(|file| file.starts_with(&prefix))
    });
    let newest = builds.max_by_key(|file| file.metadata().and_then(|found| found.modified()).ok());
    format!("{name}={}", newest.expect("cargo has built the library").with_extension("rmeta").display())
}

/// Those of the names, each a kind and a path, that the compiler does not find.
fn unresolved<'a>(names: &[(&str, &'a str)]) -> BTreeSet<&'a str> {
    let scratch = tempfile::tempdir().expect("a temporary folder");
    let line = |(index, (kind, path)): (usize, &(&str, &str))| match *kind {
        "item" => format!("mod m{index} {{ use {path} as _; }}\n"),
        "method" => format!("fn f{index}() {{ let _ = {path}; }}\n"),
        "pattern" => {
            let (of, pattern) = path.split_once(' ').expect("a type and a pattern");
            let name = of.split('<').next().unwrap_or(of);
            format!("fn f{index}(value: &{of}) {{ use {name} as T; match value {{ {pattern} => {{}} }} }}\n")
        }
        _ => panic!("released.txt: '{kind}' is neither 'item' nor 'method'"),
    };
    let source: String = names.iter().enumerate().map(line).collect();
    let file = scratch.path().join("names.rs");
    fs::write(&file, source).expect("the source is written");

    let libraries = libraries();
    let mut rustc = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    rustc.args([
        "--edition=2024",
        "--crate-type=lib",
        "--emit=metadata",
        "--error-format=json",
        "-Awarnings",
    ]);
    rustc.arg("--out-dir").arg(scratch.path()).arg(file);
    for folder in libraries.iter().filter_map(|library| library.parent()) {
        rustc.arg(format!("-Ldependency={}", folder.display()));
    }
    for name in names.iter().filter_map(|(_, path)| path.split("::").next()).collect::<BTreeSet<_>>() {
        rustc.arg("--extern").arg(library(&libraries, name));
    }
    let output = rustc.output().expect("rustc runs");
    let name_of = |line: &str| {
        let error: serde_json::Value = serde_json::from_str(line).unwrap_or_else(|_| panic!("rustc: {line}"));
        let spans = error["spans"].as_array()?;
        let number = spans.iter().find(|span| span["is_primary"] == true)?["line_start"].as_u64()?;
        let needs_types = NEEDS_TYPES.iter().any(|code| error["code"]["code"] == *code);
        (!needs_types).then(|| names[number as usize - 1].1)
    };
    String::from_utf8_lossy(&output.stderr).lines().filter_map(name_of).collect()
}

#[test]
fn released_names_resolve() {
    let listed = RELEASED.lines().filter(|line| !line.starts_with('#'));
    let names: Vec<_> =
        listed.map(|line| line.split_once(' ').expect("a kind and a path")).chain(MISSING).collect();
    let mut lost = unresolved(&names);
    for (_, path) in MISSING {
        assert!(lost.remove(path), "{path} was not reported: the check does not work");
    }
    assert!(lost.is_empty(), "keep these in the crate's compat module: {lost:#?}");
}

/// Danger: a new field breaks users' struct literals, and a new variant breaks their matches.
#[test]
fn released_types_keep_their_fields_and_variants() {
    let incomplete = [
        "zkfast_wire::OpCode T::Create",
        "zkfast_wire::Stat T { czxid: _ }",
        "zkfast_config::HttpAddress T { host: _, port: _ }",
    ];
    // The simulators' build adds a field to `zkfast_zab::Config`.
    let extra = if cfg!(feature = "mutations") { ", mutation: _" } else { "" };
    let patterns = PATTERNS.replace("join_records_max: _ }", &format!("join_records_max: _{extra} }}"));
    let listed = patterns.lines().filter(|line| !line.starts_with('#'));
    let mut changed = unresolved(&listed.chain(incomplete).map(|line| ("pattern", line)).collect::<Vec<_>>());
    let is_reported = incomplete.map(|line| changed.remove(line));
    assert!(changed.is_empty(), "put the new data into a new type: {changed:#?}");
    assert_eq!(is_reported, [true; 3], "the check does not work");
}
