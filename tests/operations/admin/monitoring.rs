//! Metrics, alert rules and dashboard, as Prometheus and Grafana read them.

use serde_json::{Value, json};
use std::{collections::BTreeSet, fs};
use support::{
    Ran,
    prometheus::{dashboard, file, select},
};

/// The labels of two ensembles in one job: the chart in two namespaces, twice in one namespace, and in two clusters.
pub const ENSEMBLES: [[&str; 2]; 3] = [
    [r#"job="zookeeper",namespace="a",ensemble="zk""#, r#"job="zookeeper",namespace="b",ensemble="zk""#],
    [r#"job="zookeeper",namespace="zk",ensemble="a""#, r#"job="zookeeper",namespace="zk",ensemble="b""#],
    [r#"job="zookeeper",cluster="a""#, r#"job="zookeeper",cluster="b""#],
];

/// What Debian's promtool says, and its exit code.
pub fn promtool(words: &[&str], input: &str) -> (String, i32) {
    let ran = Ran::of(support::tools::command("promtool").args(words), input);
    (ran.text(), ran.code)
}

/// Runs promtool's `checks` on the alert rules and on `input`, whose series have a sample every 15 s.
pub fn test_queries(input: &[Value], checks: &[Value]) -> Result<(), String> {
    let test = json!({
        "rule_files": [file("alerts.yml")],
        "evaluation_interval": "15s",
        "tests": [{ "interval": "15s", "input_series": input, "promql_expr_test": checks }],
    });
    let home = support::directory();
    let path = home.path().join("test.yml");
    fs::write(&path, test.to_string()).expect("a file");
    match promtool(&["test", "rules", path.to_str().expect("UTF-8")], "") {
        (_, 0) => Ok(()),
        (output, _) => Err(format!("{output}{input:?}")),
    }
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

/// `page` is what a leader with followers tells at `/metrics` (O105), `conventional` the same with `?names=prometheus`.
pub fn check(page: &str, conventional: &str) {
    assert_eq!(promtool(&["check", "metrics"], conventional), (String::new(), 0));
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
    assert!(wrong.is_empty() && [0, 3].contains(&status), "{status:?} {wrong:#?}");

    let there: BTreeSet<&str> = page
        .lines()
        .filter_map(|line| line.split(['{', ' ']).next())
        .filter(|name| !name.starts_with('#'))
        .collect();
    let mut wanted = dashboard();
    let rules = fs::read_to_string(file("alerts.yml")).expect("rules");
    wanted.extend(rules.lines().filter(|line| line.contains("{job=")).map(str::to_owned));
    assert!(wanted.len() > 25);
    let missing: Vec<&str> = wanted
        .iter()
        .flat_map(|expression| names(expression))
        // Prometheus adds the first. The second needs TLS, and `alerts` fires its rule on a server that has that.
        // It does the same for the metrics that need a quota.
        .filter(|name| !name.starts_with("quota_"))
        .filter(|name| !["up", "certificate_expiry_days"].contains(name) && !there.contains(name))
        .collect();
    assert!(missing.is_empty(), "nobody tells {missing:?}");
}

/// Danger: a panel adds up two ensembles, omits the one without a leader, or ignores the selection.
/// Or it stays empty with Prometheus's default of one scrape a minute, which these series have.
#[test]
#[ignore = "needs prometheus"]
fn each_panel_separates_two_ensembles() {
    let queries = dashboard();
    let metrics: BTreeSet<&str> = queries.iter().flat_map(|query| names(query)).collect();
    let check = |query: &String, pattern, count| {
        let query = format!("count({})", select(query, pattern));
        json!({ "expr": query, "eval_time": "4m30s", "exp_samples": [{ "labels": "{}", "value": count }] })
    };
    let checks: Vec<_> =
        queries.iter().flat_map(|query| [check(query, ".*", 2), check(query, "a|zk|", 1)]).collect();
    for ensembles in ENSEMBLES {
        let mut input = Vec::new();
        for (labels, state) in ensembles.into_iter().zip(["looking", "leader"]) {
            input.extend(metrics.iter().map(|name| {
                let series = format!(r#"{name}{{{labels},instance="0",le="+Inf",server_state="{state}"}}"#);
                json!({ "series": series, "values": "1 _ _ _ 2 _ _ _ 3 _ _ _ 4 _ _ _ 5 _ _ _ 6" })
            }));
        }
        test_queries(&input, &checks).unwrap();
    }
}
