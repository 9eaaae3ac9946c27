//! The rules of this repository, each a function from one file to what is wrong with it.

use super::bare::bare;

/// One thing that is wrong: line (from 1) and words.
pub type Finding = (usize, String);

/// Where the wall clock may be read, and what for (R16): whoever sets it must not expire sessions, end a wait or decide an
/// election. Whatever lasts is measured with a clock that only goes forward.
pub const WALL_CLOCK_MODULES: &[(&str, &str)] = &[
    ("crates/config/src/calendar.rs", "reads it"),
    ("build.rs", "the date in the version"),
    ("crates/runtime/src/runtime/clock.rs", "gives it to the cores"),
    ("src/pipeline/context.rs", "reads it once a turn"),
    ("src/pipeline/setup.rs", "starts the reaper"),
    ("src/pipeline/turn.rs", "runs the reaper"),
    ("src/pipeline/store/reaper.rs", "a TTL counts from mtime"),
    ("src/pipeline/roles/submissions.rs", "the dates in `dump`"),
    ("src/pipeline/roles/apply.rs", "how old a transaction is by its header, for `mntr`"),
    ("src/pipeline/peers/latency.rs", "how old a transaction is by its header, for `mntr`"),
    ("src/pipeline/store/mod.rs", "ctime and mtime of transactions"),
    ("src/pipeline/store/keeper.rs", "ctime and mtime of ClickHouse Keeper's writes"),
    ("src/pipeline/store/state.rs", "times of the node that holds the configuration"),
    ("src/clients/connection/activity.rs", "since when a connection stands, for `cons`"),
    ("crates/tools/src/shell/find/conditions.rs", "the age of a znode"),
    ("crates/tls/src/credentials.rs", "whether a certificate is valid"),
    ("crates/tls/src/own_keys.rs", "whether a certificate is valid"),
    ("crates/tools/src/secure/authority.rs", "from when a certificate is valid"),
    ("src/startup/serve/data.rs", "times of the node that holds the configuration"),
    ("crates/host/src/check/apache_process.rs", "whether a file is newer than a process"),
    ("src/startup/logger.rs", "dates of lines"),
    ("crates/admin/src/audit.rs", "dates of lines"),
    ("src/clients/context/reporting/session_log.rs", "dates of lines"),
    ("crates/runtime/src/metrics/registry.rs", "when a backup was taken"),
    ("crates/admin/src/feed.rs", "until when a backup is current"),
    ("crates/tools/src/backup/copy.rs", "the time of a state that no log dates"),
    ("crates/tools/src/backup/create.rs", "when a backup was taken"),
    ("crates/tools/src/files/point.rs", "the time that `--since 1h` stands for"),
    ("crates/admin/src/lib.rs", "the date of the last snapshot's file"),
    ("crates/admin/src/commands.rs", "since when an observer is linked, as a date"),
];

/// Lines that a file may have.
pub const LINES_MAX: usize = 800;

pub fn is_word(char: char) -> bool {
    char.is_alphanumeric() || char == '_'
}

/// The wall clock outside its modules and outside tests.
pub fn wrong_clock(path: &str, source: &str) -> Vec<Finding> {
    const NAMES: &[&str] =
        &["SystemTime", "UNIX_EPOCH", "CLOCK_REALTIME", "Realtime", "RealtimeCoarse", "wall_ms"];
    let is_product = (path.starts_with("src/") || path.starts_with("crates/")) && !path.contains("/tests/");
    if !is_product || WALL_CLOCK_MODULES.iter().any(|(name, _)| *name == path) {
        return Vec::new();
    }
    let found = |line: &str| line.split(|char| !is_word(char)).any(|word| NAMES.contains(&word));
    let code = source.split_once("#[cfg(test)]\nmod tests {").map_or(source, |(code, _)| code);
    bare(code)
        .lines()
        .enumerate()
        .filter(|(_, line)| found(line))
        .map(|(index, _)| (index + 1, "the wall clock outside its modules (WALL_CLOCK_MODULES)".to_owned()))
        .collect()
}

/// A file that is too long, or does not say at its head what it is.
pub fn wrong_shape(source: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    let lines = source.lines().count();
    if lines > LINES_MAX {
        findings.push((lines, format!("{lines} lines, more than {LINES_MAX}: split it by phase or noun")));
    }
    if !source.starts_with("//!") {
        findings.push((1, "the first line must say what this file is: //! ...".to_owned()));
    }
    findings
}

/// Text that would tie the project to one machine or one registry.
pub fn wrong_text(source: &str) -> Vec<Finding> {
    // Put together here, so that this file does not contain them.
    let places = [
        ["crates", ".io"].concat(),
        ["pypi", ".org"].concat(),
        ["files.python", "hosted.org"].concat(),
        ["deb.debian", ".org"].concat(),
        ["repo1.maven", ".org"].concat(),
        ["/ro", "ot/"].concat(),
        ["/ho", "me/"].concat(),
        ["/wo", "rk/"].concat(),
    ];
    let mut findings = Vec::new();
    for (index, line) in source.lines().enumerate() {
        for place in places.iter().filter(|place| line.contains(place.as_str())) {
            findings
                .push((index + 1, format!("'{place}': a host or a path that other machines do not have")));
        }
    }
    findings
}

/// Sleeping in a test, unless a comment above says that something is polled which tells nobody when it is done, or why
/// the time itself is what the test is about.
pub fn wrong_sleep(path: &str, source: &str) -> Vec<Finding> {
    let is_python = path.ends_with(".py");
    let code = if is_python { source.to_owned() } else { bare(source) };
    let lines: Vec<&str> = source.lines().collect();
    let whole_file = path.starts_with("tests/") || path.contains("/tests/") || path.ends_with("/tests.rs");
    let mut in_tests = whole_file;
    let mut findings = Vec::new();
    for (index, line) in code.lines().enumerate() {
        in_tests |= line.contains("#[cfg(test)]");
        let sleeps = line.contains("thread::sleep(") || (is_python && line.contains("time.sleep("));
        if in_tests && sleeps {
            let comments = lines[index.saturating_sub(4)..index].iter().map(|line| line.trim());
            let above: String = comments.filter(|line| line.starts_with(['/', '#'])).collect();
            if !["poll", "sleep"].iter().any(|word| above.to_lowercase().contains(word)) {
                findings.push((
                    index + 1,
                    "a test sleeps: await the event, or say in a comment what is polled or why it sleeps"
                        .to_owned(),
                ));
            }
        }
    }
    findings
}
