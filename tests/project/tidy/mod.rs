//! The rules of this repository that the compiler does not know: the server's layers, the wall clock, sizes, names.
//!
//! Walks the whole repository, so a new file is under the rules from its first line. `rules` has the rules and their
//! tables, each with a small test below that shows it can fail.

mod bare;
mod cycles;
mod layers;
mod names;
mod package;
mod rules;

use rules::Finding;
use std::fs;
use std::path::{Path, PathBuf};

/// Folders that are not ours to judge: build output, tools, and bytes that other programs wrote.
const PASSED_OVER: &[&str] = &["target", ".git", ".venv", "zkfast-data", "golden", "__pycache__", "corpus"];

/// All text files of the repository with their paths from its root.
fn files() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut folders = vec![root.to_path_buf()];
    let mut files = Vec::new();
    while let Some(folder) = folders.pop() {
        let entries: Vec<PathBuf> = fs::read_dir(&folder)
            .expect("a folder of the repository")
            .flatten()
            .map(|entry| entry.path())
            .collect();
        for path in entries {
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if path.is_symlink() || PASSED_OVER.contains(&name) {
                continue;
            }
            if path.is_dir() {
                folders.push(path);
            } else if let Ok(text) = fs::read_to_string(&path) {
                let shown =
                    path.strip_prefix(root).expect("below the root").to_str().expect("UTF-8 path").to_owned();
                files.push((shown, text));
            }
        }
    }
    assert!(files.iter().any(|(path, _)| path == "src/lib.rs"), "the walk found the sources");
    files.sort();
    files
}

fn check(applies: impl Fn(&str) -> bool, rule: impl Fn(&str, &str) -> Vec<Finding>) {
    let mut report = String::new();
    for (path, text) in files().iter().filter(|(path, _)| applies(path)) {
        for (line, words) in rule(path, text) {
            report.push_str(&format!("{path}:{line}: {words}\n"));
        }
    }
    assert!(report.is_empty(), "\n{report}");
}

fn is_rust(path: &str) -> bool {
    path.ends_with(".rs")
}

/// The sources, for rules about several files at once.
fn sources() -> Vec<(String, String)> {
    files().into_iter().filter(|(path, _)| is_rust(path)).collect()
}

#[test]
fn no_two_files_import_each_other() {
    let cycles = cycles::cycles(&sources());
    assert!(cycles.is_empty(), "\n{}", cycles.join("\n"));
}

#[test]
fn one_name_is_one_type() {
    let shared = names::shared(&sources());
    assert!(shared.is_empty(), "\n{}", shared.join("\n"));
}

/// R16. Danger: a correction of the machine's clock expires sessions, or makes servers give up their leader.
#[test]
fn the_wall_clock_stays_in_its_modules() {
    check(is_rust, rules::wrong_clock);
}

#[test]
fn files_are_short_and_say_what_they_are() {
    check(is_rust, |_, source| rules::wrong_shape(source));
}

#[test]
fn nothing_ties_the_project_to_one_machine() {
    // The lock file names the registry of every crate; cargo writes it.
    check(|path| !path.ends_with("Cargo.lock"), |_, text| rules::wrong_text(text));
}

#[test]
fn tests_do_not_sleep() {
    check(|path| is_rust(path) || path.ends_with(".py"), rules::wrong_sleep);
}

#[test]
fn a_stray_wall_clock_is_found() {
    let check = |path: &str, source: &str, expected: usize| {
        let found = rules::wrong_clock(path, source);
        assert_eq!(found.len(), expected, "{path}: {source}: {found:?}");
    };
    check("src/peers/peer.rs", "use std::time::{Duration, SystemTime};", 1);
    check("src/peers/peer.rs", "let until = std::time::UNIX_EPOCH + LIMIT;", 1);
    check("src/pipeline/sessions/mod.rs", "let now_ms = self.wall_ms;", 1);
    check("src/pipeline/roles/expiry.rs", "let now_ms = calendar::wall_ms();", 1);
    check("crates/zab/src/node/mod.rs", "clock_gettime(ClockId::Realtime)", 1);
    check("crates/zab/src/node/mod.rs", "// wall_ms\nlet name = \"SystemTime\";", 0);
    check("src/pipeline/store/mod.rs", "let time_ms = self.wall_ms;", 0);
    check("crates/zab/src/node/mod.rs", "#[cfg(test)]\nmod tests {\nuse std::time::SystemTime;", 0);
    check("tests/library/links/votes.rs", "use std::time::SystemTime;", 0);
}

#[test]
fn shapes_places_and_sleeps_are_found() {
    assert_eq!(rules::wrong_shape("//! A file.\n").len(), 0);
    assert_eq!(rules::wrong_shape("use std::fs;\n").len(), 1);
    assert_eq!(rules::wrong_shape(&format!("//! Long.\n{}", "\n".repeat(rules::LINES_MAX))).len(), 1);
    assert_eq!(rules::wrong_text(&["cd /wo", "rk/place"].concat()).len(), 1);
    assert_eq!(rules::wrong_text("cd /var/lib/zookeeper").len(), 0);
    let sleep = "std::thread::sleep(PAUSE);";
    assert_eq!(rules::wrong_sleep("tests/crash.rs", sleep).len(), 1);
    assert_eq!(
        rules::wrong_sleep("tests/crash.rs", &format!("// Polled: it tells nobody.\n{sleep}")).len(),
        0
    );
    assert_eq!(rules::wrong_sleep("crates/storage/src/log/preparer.rs", sleep).len(), 0);
    assert_eq!(
        rules::wrong_sleep(
            "crates/storage/src/log/preparer.rs",
            &format!("#[cfg(test)]\nmod tests {{ {sleep} }}")
        )
        .len(),
        1
    );
    assert_eq!(rules::wrong_sleep("tests/script.py", "time.sleep(1)").len(), 1);
}
