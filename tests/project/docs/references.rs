//! References to the manual from outside it: in comments, messages, packages and alerts.

use super::page::{Page, anchor, files, root};
use std::fs;

/// The places outside the manual that may refer to it.
const PLACES: [&str; 10] = [
    "src",
    "crates",
    "tests",
    "benches",
    "loadgen",
    "examples",
    "packaging",
    "monitoring",
    "Cargo.toml",
    "ARCHITECTURE.md",
];

/// The references in `text` that lead to no page or to no section.
///
/// A section follows the page as an anchor, or after a comma in quotes. The quotes may be escaped, and the reference may
/// continue in the next line of a comment or string.
fn dead_references(text: &str) -> Vec<String> {
    let lines =
        text.lines().map(|line| line.trim().trim_start_matches(['/', '!', '#']).trim_matches([' ', '\\']));
    let text = lines.collect::<Vec<_>>().join(" ").replace("\\\"", "\"");
    let is_name = |char: char| char.is_ascii_alphanumeric() || "/-_".contains(char);
    let mut dead = Vec::new();
    for after in text.split("docs/").skip(1) {
        let Some((name, rest)) = after.split_once(".md").filter(|(name, _)| name.chars().all(is_name)) else {
            continue;
        };
        let section = match rest.strip_prefix('#') {
            Some(rest) => rest.split(|char| !is_name(char)).next(),
            None => rest.strip_prefix(", \"").and_then(|rest| rest.split('"').next()),
        };
        let path = format!("docs/{name}.md");
        let is_alive = root().join(&path).exists()
            && section.is_none_or(|section| Page::read(&path).anchors().contains(&anchor(section)));
        if !is_alive {
            dead.push(format!("{path} {}", section.unwrap_or_default()));
        }
    }
    dead
}

/// Danger: a message, a comment or an alert sends its reader to a page or section that has moved.
#[test]
fn references_to_the_manual_are_current() {
    let mut wrong = Vec::new();
    for path in PLACES.into_iter().flat_map(files).filter(|path| path != file!()) {
        let Ok(text) = fs::read_to_string(root().join(&path)) else { continue };
        wrong.extend(dead_references(&text).into_iter().map(|reference| format!("{path}: {reference}")));
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
fn dead_references_are_found_in_every_form() {
    for (text, dead) in [
        ("see docs/runbooks.md, \"Diverged\n    /// members\"", None),
        ("see docs/runbooks.md,\n    // \"Lost members\"", Some("docs/runbooks.md Lost members")),
        (r#""See docs/runbooks.md, \"Diverged members\".""#, None),
        (r#""See docs/runbooks.md, \"Lost members\".""#, Some("docs/runbooks.md Lost members")),
        ("url: docs/runbooks.md#data-differs", None),
        ("url: docs/runbooks.md#data-is-lost", Some("docs/runbooks.md data-is-lost")),
        ("docs/reference/nothing.md", Some("docs/reference/nothing.md ")),
    ] {
        assert_eq!(dead_references(text), dead.as_slice(), "{text}");
    }
}

/// Danger: a page is added, and no reader finds it.
#[test]
fn table_of_contents_lists_every_page() {
    let contents = Page::read("docs/README.md");
    let is_listed = |name: &str| contents.links().any(|(_, link)| link.strip_suffix(".md") == Some(name));
    let paths = files("docs");
    let names = paths.iter().filter_map(|path| path.strip_prefix("docs/")?.strip_suffix(".md"));
    let missing: Vec<_> = names.filter(|name| *name != "README" && !is_listed(name)).collect();
    assert!(missing.is_empty(), "docs/README.md lacks {missing:?}");
}
