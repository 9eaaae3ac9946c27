//! Metrics, alert rules and dashboard, as Prometheus and Grafana read them.

use serde_json::Value;
use std::{
    collections::BTreeSet,
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::Stdio,
};

pub fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("monitoring").join(name)
}

/// What Debian's promtool says, and its exit code.
pub fn promtool(words: &[&str], input: &str) -> (String, Option<i32>) {
    let mut child = support::tools::command("promtool")
        .args(words)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("promtool, of Debian's package prometheus");
    child.stdin.take().expect("its input").write_all(input.as_bytes()).expect("an open pipe");
    let output = child.wait_with_output().expect("its end");
    let text = [output.stdout, output.stderr].concat();
    (String::from_utf8(text).expect("UTF-8"), output.status.code())
}

/// Names of metrics in an expression: what stands before a selector.
pub fn names(expression: &str) -> impl Iterator<Item = &str> {
    let is_word = |char: char| char.is_ascii_alphanumeric() || char == '_';
    expression.match_indices('{').filter_map(move |(end, _)| {
        let before = &expression[..end];
        let begin = before.rfind(|char| !is_word(char)).map_or(0, |at| at + 1);
        Some(&before[begin..])
            .filter(|name| !name.is_empty() && !name.starts_with(|char: char| char.is_numeric()))
    })
}

fn expressions(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            found.extend(fields.get("expr").and_then(Value::as_str).map(str::to_owned));
            fields.values().for_each(|value| expressions(value, found));
        }
        Value::Array(values) => values.iter().for_each(|value| expressions(value, found)),
        _ => {}
    }
}

/// The queries of the dashboard.
pub fn dashboard() -> Vec<String> {
    let text = fs::read_to_string(file("grafana.json")).expect("a dashboard");
    let mut found = Vec::new();
    expressions(&serde_json::from_str(&text).expect("JSON"), &mut found);
    found
}

/// `page` is what a leader with followers tells at `/metrics` (O105), `conventional` the same with `?names=prometheus`.
pub fn check(page: &str, conventional: &str) {
    assert_eq!(promtool(&["check", "metrics"], conventional), (String::new(), Some(0)));
    assert!(
        conventional.contains("\nzookeeper_fsynctime_distribution_seconds_bucket{le=\"17.1"),
        "{conventional}"
    );
    let (told, status) = promtool(&["check", "metrics"], page);
    // Apache's names, by which dashboards go.
    let disliked = [
        "should have \"_total\" suffix",
        "should not have \"_count\" suffix",
        "abbreviated units",
        "base unit",
    ];
    let wrong: Vec<&str> =
        told.lines().filter(|line| !disliked.iter().any(|dislike| line.contains(dislike))).collect();
    assert!(wrong.is_empty() && [Some(0), Some(3)].contains(&status), "{status:?} {wrong:#?}");

    let there: BTreeSet<&str> = page
        .lines()
        .filter_map(|line| line.split(['{', ' ']).next())
        .filter(|name| !name.starts_with('#'))
        .collect();
    let mut wanted = dashboard();
    let rules = fs::read_to_string(file("alerts.yml")).expect("rules");
    wanted.extend(rules.lines().filter_map(|line| line.trim().strip_prefix("expr: ").map(str::to_owned)));
    assert!(wanted.len() > 25);
    let missing: Vec<&str> = wanted
        .iter()
        .flat_map(|expression| names(expression))
        // Prometheus adds the first. The second needs TLS, and `alerts` fires its rule on a server that has that.
        .filter(|name| !["up", "certificate_expiry_days"].contains(name) && !there.contains(name))
        .collect();
    assert!(missing.is_empty(), "nobody tells {missing:?}");
}
