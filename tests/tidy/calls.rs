//! Directions within `pipeline`. Its files share one type, so they meet by calls and not by imports.

use crate::bare::bare;

/// Parts of the pipeline, and who alone may call them; as `src/ARCHITECTURE.md` has it. Nobody may call one that is not listed.
const CALLERS: &[(&str, &[&str])] = &[
    ("turn", &[]),
    ("reaper", &["turn"]),
    ("expiry", &["turn", "submissions", "roles"]),
    ("history", &["turn", "effects", "peers", "roles"]),
    ("apply", &["effects", "roles"]),
    ("order", &["submissions", "sessions", "expiry", "reaper", "roles"]),
    ("readers", &["turn"]),
    ("figures", &["turn"]),
    ("submissions", &["turn", "expiry", "roles", "ports"]),
    ("sessions", &["submissions", "expiry", "order", "roles"]),
    ("effects", &["turn", "order", "peers", "roles", "history"]),
    ("peers", &["turn", "effects", "roles", "history"]),
    ("ports", &["turn", "submissions"]),
    ("answers", &["turn", "submissions", "sessions", "order", "roles", "apply", "ports"]),
    ("space", &["turn", "expiry", "reaper", "sessions", "order", "roles", "effects", "history"]),
    (
        "roles",
        &[
            "turn",
            "submissions",
            "sessions",
            "order",
            "peers",
            "effects",
            "history",
            "apply",
            "answers",
            "ports",
        ],
    ),
];

/// The file or folder of `pipeline`, and the methods of the pipeline there, without spaces.
fn part<'a>(path: &'a str, source: &str) -> Option<(&'a str, String)> {
    let name = path.strip_prefix("src/pipeline/")?.split(['/', '.']).next()?;
    let code = bare(source);
    let blocks = code.split("Pipeline<F> {").skip(1).filter_map(|rest| rest.split("\n}").next());
    Some((name, blocks.flat_map(str::split_whitespace).collect()))
}

/// Calls against the directions. Whatever changes nothing may be asked by anybody.
fn wrong_calls(files: &[(String, String)]) -> Vec<String> {
    let parts: Vec<_> = files.iter().filter_map(|(path, source)| part(path, source)).collect();
    let mut wrong = Vec::new();
    for (owner, code) in &parts {
        let allowed = CALLERS.iter().find(|(name, _)| name == owner).map_or(&[][..], |(_, allowed)| allowed);
        for (at, _) in code.match_indices("(&mutself") {
            let Some((_, method)) = code[..at].rsplit_once("fn") else { continue };
            let call = format!("self.{method}(");
            let others = parts.iter().filter(|(name, _)| name != owner && !allowed.contains(name));
            wrong.extend(
                others
                    .filter(|(_, code)| code.contains(&call))
                    .map(|(name, _)| format!("{name} calls {method} of {owner}")),
            );
        }
    }
    wrong
}

#[test]
fn calls_within_the_pipeline_run_as_drawn() {
    let mut files = crate::sources();
    assert_eq!(wrong_calls(&files), [""; 0]);
    files.push(("src/pipeline/roles/new.rs".into(), "impl Pipeline<F> { fn f() { self.tick(); }\n}".into()));
    assert_eq!(wrong_calls(&files), ["roles calls tick of turn"]);
    files.pop();
    files.push(("src/pipeline/new.rs".into(), "impl Pipeline<F> { fn f() { self.push_batch(); }\n}".into()));
    assert_eq!(wrong_calls(&files), ["new calls push_batch of answers"]);
}
