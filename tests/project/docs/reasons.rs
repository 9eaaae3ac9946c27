//! The four tables of reasons in the metrics reference, which are generated from the reasons' doc comments.
//!
//! The enums are private, so their source is read. `ZKFAST_DOCS_WRITE=1` rewrites the tables.

use super::{generated::assert_text_is_current, page::text};

const PAGE: &str = "docs/reference/metrics.md";

/// One row of a macro's table: a doc comment, and then `Variant = VALUE, VALUE...;`.
struct Reason {
    /// The doc comment before "Fix:".
    cause: String,
    /// The doc comment after "Fix:".
    fix: String,
    /// The values on the variant's first line, without quotes.
    values: Vec<String>,
}

/// Removes citations of `tests/project/rows/rows.txt`, such as " (C12, C28)".
fn without_row_ids(doc: &str) -> String {
    let is_id = |id: &str| {
        id.strip_prefix(|char: char| char.is_ascii_uppercase())
            .is_some_and(|rest| rest.parse::<u32>().is_ok())
    };
    let mut parts = doc.split(" (");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once(')') {
            Some((ids, rest)) if ids.split(", ").all(is_id) => text += rest,
            _ => text.extend([" (", part]),
        }
    }
    text
}

/// The rows of the macro `name` in `source`.
fn reasons(source: &str, name: &str) -> Vec<Reason> {
    let (_, table) = source.split_once(&format!("\n{name}! {{\n")).expect("the table");
    let (mut found, mut doc) = (Vec::new(), String::new());
    for line in table.lines().take_while(|line| *line != "}") {
        // Lines that continue a row are indented further.
        let line = line.strip_prefix("    ").unwrap_or_default();
        if let Some(text) = line.strip_prefix("///") {
            doc += text;
        } else if line.starts_with(|char: char| char.is_ascii_uppercase()) {
            assert!(!doc.is_empty(), "{line} has no doc comment");
            // A doc comment's links start at the repository's root.
            let text = without_row_ids(doc.trim())
                .replace(&format!("]({PAGE}#"), "](#")
                .replace("](docs/reference/", "](")
                .replace("](docs/", "](../");
            let (cause, fix) = text.split_once(" Fix: ").unwrap_or((&text, "Nothing."));
            let (_, values) = line.split_once(" = ").expect("the values");
            let values = values.split(", ").map(|value| value.trim_matches(['"', ';']).to_owned()).collect();
            found.push(Reason { cause: cause.to_owned(), fix: fix.to_owned(), values });
            doc.clear();
        }
    }
    found
}

/// The cells of a reason whose first value is its key in a metric.
fn keyed_row(Reason { cause, fix, values }: &Reason) -> String {
    format!("`{}` | {cause} | {fix}", values[0])
}

/// The same, with a mark if the log level, the second value, is off by default.
fn disconnect_row(Reason { cause, fix, values }: &Reason) -> String {
    let mark = if ["Debug", "Trace"].contains(&values[1].as_str()) { "†" } else { "" };
    format!("`{}`{mark} | {cause} | {fix}", values[0])
}

/// The cells of a refusal, whose values are its error code and its metric, if it has one.
fn refusal_row(Reason { cause, fix, values }: &Reason) -> String {
    // The manual writes `QUOTA_EXCEEDED` as `QuotaExceeded`.
    let code: String =
        values[0].split('_').map(|word| word[..1].to_owned() + &word[1..].to_lowercase()).collect();
    let metric = values.get(1).map_or_else(|| "None".to_owned(), |name| format!("`{name}`"));
    format!("{cause} | `{code}` | {metric} | {fix}")
}

/// Replaces the table below the comment that names the macro `name` of the file `path`.
fn replace_table(page: &mut String, path: &str, name: &str, head: &str, row: fn(&Reason) -> String) {
    let notice = format!("<!-- Generated from `{name}!`. Do not edit. -->\n");
    let start = page.find(&notice).unwrap_or_else(|| panic!("{PAGE} lacks {notice}")) + notice.len();
    let end = start + page[start..].find("\n\n").expect("text after the table");
    let mut table = format!("| {head} |\n|{}", "---|".repeat(head.split('|').count()));
    table.extend(reasons(&text(path), name).iter().map(|reason| format!("\n| {} |", row(reason))));
    page.replace_range(start..end, &table);
}

/// Danger: an operator finds a key of a metric, or an error of a write, that the manual does not explain.
#[test]
fn list_of_reasons_is_current() {
    let page = &mut text(PAGE);
    let (pause, wait, close) =
        ("src/pipeline/pause.rs", "src/clients/flow/wait.rs", "src/clients/connection/close.rs");
    replace_table(page, pause, "pauses", "Key | Why writes pause | What to do", keyed_row);
    replace_table(page, pause, "refusals", "Reason | Error | Metric | What to do", refusal_row);
    replace_table(page, wait, "waits", "Key | Why the connection waits | What to do", keyed_row);
    replace_table(page, close, "disconnects", "Key | Why the connection ends | What to do", disconnect_row);
    assert_text_is_current(PAGE, page);
}

/// Danger: the table of refusals names a metric that the server does not have.
#[test]
fn metrics_of_refusals_exist() {
    let (source, metrics) = (text("src/pipeline/pause.rs"), text("docs/reference/all-metrics.md"));
    for name in reasons(&source, "refusals").iter().filter_map(|reason| reason.values.get(1)) {
        assert!(metrics.contains(&format!("| `{name}` |")), "{name}");
    }
}

#[test]
fn rows_of_a_macro_are_parsed() {
    let source = r#"
table! {
    // A heading.

    /// It is [full](docs/reference/limits.md#memory) (R3, C12), or
    /// slow (rarely). Fix: See [this](docs/runbooks.md).
    // A note for developers.
    #[expect(dead_code, reason = "unused")]
    Full { bytes: usize } = "full", Warn, [],
        "Closing = now";
    /// It stops.
    Stop = "stop";
}
"#;
    assert_eq!(
        Vec::from_iter(reasons(source, "table").iter().map(keyed_row)),
        [
            "`full` | It is [full](limits.md#memory), or slow (rarely). | See [this](../runbooks.md).",
            "`stop` | It stops. | Nothing.",
        ]
    );
}
