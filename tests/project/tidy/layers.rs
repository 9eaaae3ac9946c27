//! The layers among the server's own modules. Cargo enforces those between crates.

use super::{
    bare::bare,
    cycles,
    rules::{Finding, is_word},
};

/// Each module of the server and of `zkfast-runtime`, and the modules that it may import. `src/lib.rs` gives
/// `zkfast-admin` the name `admin`, and its rendering of metrics the name `output`.
const LAYERS: &[(&str, &[&str])] = &[
    ("memory", &[]),
    ("metrics", &["memory"]),
    ("runtime", &["metrics", "memory"]),
    ("peers", &["runtime", "metrics"]),
    ("output", &["metrics"]),
    ("clients", &["output", "runtime", "metrics", "memory"]),
    ("pipeline", &["peers", "runtime", "metrics", "memory"]),
    ("admin", &["runtime", "metrics"]),
    ("startup", &["admin", "pipeline", "clients", "peers", "runtime", "metrics", "memory"]),
];

/// The places in `src/` that may import the tools: the command's entry point.
const TOOL_USERS: [&str; 2] = ["src/main.rs", "src/startup/command.rs"];

/// The parts of each event loop, lowest first: state lies below the logic that drives it. A part imports only
/// earlier parts. Types that are imported from the loop's root are listed too. A file that drives its
/// folder's state through the whole core has an entry of its own, such as `flow/retry`.
const PARTS: &[(&str, &str)] = &[
    (
        "clients",
        "flow connection memory AccessRules ConnectionLimits CoreConfig SharedCoreState context lanes replies watches \
         session commands core flow/rate_limit flow/retry memory/eviction requests ClientCore ClientPort net",
    ),
    (
        "pipeline",
        "fatal options pause pacing context disk memory replication store sessions owners roles peers readiness \
         Pipeline effects repairs member_events idle turn sleep standby setup",
    ),
];

fn wrong_parts(path: &str, source: &str) -> Vec<Finding> {
    let Some(own) = cycles::module(path).filter(|own| own.len() > 2 && own[0] == "src/") else {
        return Vec::new();
    };
    let Some((_, parts)) = PARTS.iter().find(|(name, _)| *name == own[1]) else { return Vec::new() };
    let position = |name: &str| parts.split(' ').position(|part| part == name);
    let rank =
        |module: &[String]| position(&module[2..module.len().min(4)].join("/")).or(position(&module[2]));
    let imports = cycles::named(&own, source).into_iter().filter(|name| name.len() > 2 && name[1] == own[1]);
    imports
        .filter(|name| rank(name).is_none() || rank(name) > rank(&own))
        .map(|name| (1, format!("{} is not below {} (PARTS in {})", name[2..].join("::"), own[2], file!())))
        .collect()
}

/// Imports against the layers.
fn wrong_imports(path: &str, source: &str) -> Vec<Finding> {
    let layer = |name: &str| LAYERS.iter().find(|(module, _)| *module == name);
    let below_src = path.trim_start_matches("crates/runtime/").strip_prefix("src/");
    let own = below_src.and_then(|rest| rest.split_once('/')).map(|(module, _)| module);
    let is_allowed = |name: &str| match own {
        Some(own) => layer(own).is_some_and(|(_, lower)| name == own || lower.contains(&name)),
        None => name == "internals" || name.starts_with(char::is_uppercase),
    };
    let root = if own.is_some() { "crate::" } else { "zkfast::" };
    let code = bare(source);
    let mut findings = Vec::new();
    if own.is_some() && ["zkfast_admin", "zkfast_runtime"].iter().any(|name| code.contains(name)) {
        findings
            .push((1, "import these crates by their names in src/lib.rs, which LAYERS checks".to_owned()));
    }
    for (at, _) in code.match_indices(root) {
        for name in names_after(&code[at + root.len()..]).into_iter().filter(|name| !is_allowed(name)) {
            let line = code[..at].matches('\n').count() + 1;
            findings.push((line, format!("{root}{name} is not allowed here (LAYERS in {})", file!())));
        }
    }
    findings
}

/// Uses of the tools in the server. Cargo cannot forbid them, because the package also has the command.
fn wrong_tools(path: &str, source: &str) -> Vec<Finding> {
    if !path.starts_with("src/") || TOOL_USERS.contains(&path) {
        return Vec::new();
    }
    let message = "the server may not import the tools: move the shared code to zkfast-host";
    let code = bare(source);
    let uses = code.lines().enumerate().filter(|(_, line)| line.contains("zkfast_tools"));
    uses.map(|(index, _)| (index + 1, message.to_owned())).collect()
}

/// The first names of a path that follows `::`: one, or those of a group in braces.
fn names_after(code: &str) -> Vec<String> {
    let code = code.trim_start();
    let first_name =
        |text: &str| text.trim_start().chars().take_while(|char| is_word(*char)).collect::<String>();
    let Some(group) = code.strip_prefix('{') else {
        return vec![first_name(code)];
    };
    let mut names = Vec::new();
    let (mut depth, mut start) = (0, 0);
    for (at, char) in group.char_indices() {
        match char {
            '{' => depth += 1,
            '}' if depth == 0 => {
                names.push(first_name(&group[start..at]));
                break;
            }
            '}' => depth -= 1,
            ',' if depth == 0 => {
                names.push(first_name(&group[start..at]));
                start = at + 1;
            }
            _ => {}
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

#[test]
fn imports_follow_the_layers() {
    super::check(super::is_rust, wrong_imports);
    super::check(super::is_rust, wrong_parts);
    super::check(super::is_rust, wrong_tools);
}

#[test]
fn upward_imports_and_private_paths_are_found() {
    for (path, source, expected) in [
        ("src/clients/a.rs", "use crate::{metrics::x, pipeline::{y, z}, peers};", 2),
        ("src/clients/a.rs", "use crate::runtime::lanes; // crate::pipeline", 0),
        ("src/pipeline/a.rs", "crate::storage::TxnLog::open();", 1),
        ("src/clients/connection/a.rs", "use crate::clients::{flow::b, session::c, Unlisted};", 2),
        ("src/clients/flow/a.rs", "use super::{b, retry::c};", 1),
        ("src/pipeline/disk/a.rs", "use super::{b, super::{context, Pipeline}};", 1),
        ("src/unlisted/a.rs", "use crate::metrics;", 1),
        ("tests/a.rs", "use zkfast::{EmbeddedServer, internals::Core, clients};", 1),
        ("crates/runtime/src/metrics/a.rs", "use crate::{memory, runtime};", 1),
        ("src/pipeline/a.rs", "use zkfast_admin::purge;", 1),
        ("src/peers/a.rs", "use zkfast_tools::shell;", 1),
        ("src/startup/mod.rs", "zkfast_tools::verbs::run(verb, serve)", 1),
        ("src/startup/command.rs", "use zkfast_tools::verbs;", 0),
    ] {
        let found = [wrong_imports, wrong_parts, wrong_tools].map(|rule| rule(path, source).len());
        assert_eq!(found.iter().sum::<usize>(), expected, "{path}: {source}");
    }
}
