//! `snapshot diff` as the check of a copy, as in docs/clickhouse-keeper-migration.md.

use support::{Kind, Ran, Server, Settings};

/// Danger: a copy passes although its versions and sequence counters start again at 0.
#[test]
fn snapshot_diff_passes_only_a_copy_with_its_versions_and_counters() {
    let home = support::directory();
    let start = |name| Server::start(Kind::Zkfast, &home.path().join(name), &Settings::default());
    let zkfast = |words: &str| {
        Ran::of(support::zkfast(&Vec::from_iter(words.split(' '))).current_dir(home.path()), "")
    };
    let cli = |server: &Server, words: &str| zkfast(&format!("cli -server {} {words}", server.address)).ok();
    ["old", "reset"].into_iter().for_each(|name| std::fs::create_dir(home.path().join(name)).unwrap());
    let (old, reset) = (start("old"), start("reset"));
    for words in ["create /metadata x", "create /blocks", "create /log", "create /log/entry"] {
        cli(&old, words);
        cli(&reset, words);
    }
    for words in ["set /metadata x", "create /blocks/first", "delete /blocks/first"] {
        cli(&old, words);
    }
    cli(&old, "export -snapshot / old.snapshot");
    zkfast("restore old.snapshot --data-dir exact/data").ok();
    cli(&start("exact"), "export -snapshot / exact.snapshot");
    cli(&reset, "export -snapshot / reset.snapshot");
    assert_eq!(zkfast("snapshot diff old.snapshot exact.snapshot").ok(), "");
    let differences = zkfast("snapshot diff old.snapshot reset.snapshot").expect(1, &[]).out;
    assert_eq!(differences, "changed /blocks (lower counter)\nchanged /metadata (version)\n");
}
