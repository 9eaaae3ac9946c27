//! `check` and `verify` predict the start: on damaged and unusual directories, beside a running server, and
//! with too little memory. `ZKFAST_DIRECTORY_SEEDS` sets the number of random directories.

use serde_json::Value;
use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};
use support::{Dice, Kind, Process, Ran, Server, Settings, client, damage::Damage, script, server};
use tempfile::TempDir;
use zkfast_storage::{
    DataDirs,
    purge::{PurgeMark, purge},
    records::Records,
};
use zkfast_wire::{Acl, OpCode};

const EXTENDED: &str = "extendedTypesEnabled=true";

/// The mode of a create with a TTL.
const WITH_TTL: i32 = 5;

/// The directory of a killed server, with 3 snapshots and 3 logs. In the last log `/lease` gets a TTL, and a
/// child if `has_child`.
fn written(has_child: bool) -> TempDir {
    let home = support::directory();
    for life in 0..3 {
        let server =
            Server::start(Kind::Zkfast, home.path(), &Settings::with(&[EXTENDED, "preAllocSize=64"]));
        let mut session = server.client(10_000);
        let create = client::create("/n", Some(&[b'v'; 500]), &[Acl::OPEN], 2);
        session.call_all((0..30).map(|_| (OpCode::Create, &create)));
        if life < 2 {
            session.close();
            assert!(server.stop().success());
            continue;
        }
        let lease = client::create("/lease", None, &[Acl::OPEN], WITH_TTL);
        session
            .call(OpCode::CreateTtl, &[lease, 3_600_000_i64.to_be_bytes().to_vec()].concat())
            .expect("a TTL");
        session.create(if has_child { "/lease/holder" } else { "/holder" }, b"", 0).expect("a znode");
        server.kill();
    }
    home
}

fn dirs(home: &Path) -> DataDirs {
    DataDirs::new(&home.join("data"), None)
}

/// The regular files below `directory`.
pub(super) fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path()) {
        if path.is_dir() {
            all.extend(contents(&path));
        } else if path.is_file() {
            all.insert(path.clone(), fs::read(path).expect("a file"));
        }
    }
    all
}

/// A new home with the files of the `version-2` directory `source`.
fn copy_of(source: &Path) -> TempDir {
    let home = support::directory();
    let target = dirs(home.path()).snapshots;
    fs::create_dir_all(&target).expect("a directory");
    for (path, bytes) in contents(source) {
        fs::write(target.join(path.file_name().expect("a name")), bytes).expect("a file");
    }
    home
}

pub(super) fn tool(verb: &str, config: &Path) -> Ran {
    script::run(support::zkfast(&[verb, "--json"]).arg(config))
}

/// The findings of `check` about the data, with their severities.
fn data_findings(check: &Ran) -> Vec<(String, String)> {
    let report = check.json();
    let text = |finding: &Value, name: &str| finding[name].as_str().expect(name).to_owned();
    let all = report["findings"].as_array().expect("findings").iter();
    all.filter(|finding| finding["topic"] == "data")
        .map(|finding| (text(finding, "severity"), text(finding, "message")))
        .collect()
}

/// The reports of `check` and `verify`.
pub(super) struct Prediction {
    pub(super) check: Ran,
    pub(super) verify: Ran,
}

impl Prediction {
    /// Starts the server of `config`, and asserts that it does as predicted. Returns the outcome in the words
    /// of `verify`, and the server's log.
    pub(super) fn assert_start(&self, config: &Path, port: u16, story: &str) -> (&'static str, String) {
        let Self { check, verify } = self;
        let log = config.with_added_extension("log");
        let mut server = Server::launch_from(Kind::Zkfast, config, log, port, &Settings::default());
        let has_started =
            |log: &str| log.contains(" - serving on ") || log.contains("looking for a leader; clients on ");
        support::await_that(story, || has_started(&server.log_text()) || !server.is_running());
        let log = server.log_text();
        let outcome = match (has_started(&log), log.contains("This server is recovering")) {
            (false, _) => "fails",
            (true, true) => "recovering",
            (true, false) => "succeeds",
        };
        let all = format!("{story}\n{}\n{}\n{log}", check.text(), verify.text());
        let errors =
            Vec::from_iter(data_findings(check).into_iter().filter(|(severity, _)| severity == "error"));
        assert_eq!((check.code, errors.len()), if outcome == "fails" { (1, 1) } else { (0, 0) }, "{all}");
        // The server gives the same reason.
        for (_, message) in errors {
            assert!(log.contains(message.trim_end_matches('.')), "{all}");
        }
        if verify.code == 2 {
            assert!(outcome == "succeeds" && verify.err.contains("neither a snapshot nor a log"), "{all}");
        } else {
            assert_eq!(verify.json()["start"], outcome, "{all}");
            assert!(outcome != "fails" || verify.code == 1, "{all}");
            assert!(outcome == "succeeds" || verify.code != 0, "{all}");
        }
        (outcome, log)
    }
}

/// Runs both tools and then the server, and asserts that they agree.
fn assert_predicted(home: &Path, lines: Vec<String>, story: &str) -> (&'static str, String) {
    let port = server::free_port();
    let config = server::write_config(home, port, &Settings { lines, ..Settings::default() });
    let before = contents(home);
    let prediction = Prediction { check: tool("check", &config), verify: tool("verify", &config) };
    assert!(contents(home) == before, "{story}: a tool has changed a file");
    prediction.assert_start(&config, port, story)
}

/// The lines of member 1 of `count`. The others do not run.
fn member_lines(home: &Path, count: usize) -> Vec<String> {
    fs::write(home.join("data/myid"), "1").expect("myid");
    let line = |id| format!("server.{id}=127.0.0.1:{}:{}", server::free_port(), server::free_port());
    let fixed = ["standaloneEnabled=false", "initLimit=10", "syncLimit=5"].map(String::from);
    (1..=count).map(line).chain(fixed).collect()
}

/// Danger: Apache had `extendedTypesEnabled` only as a Java flag. The tools pass, and the start fails when
/// Apache is already stopped.
#[test]
fn ttl_znode_with_a_child_fails_both_tools_without_extended_types() {
    let source = written(true);
    for members in [0, 3] {
        let home = copy_of(&dirs(source.path()).snapshots);
        let mut lines = if members > 0 { member_lines(home.path(), members) } else { Vec::new() };
        let (outcome, log) = assert_predicted(home.path(), lines.clone(), "without the key");
        assert!(outcome == "fails" && log.contains("/lease has children"), "{log}");
        lines.push(EXTENDED.to_owned());
        assert_eq!(assert_predicted(home.path(), lines, "with the key").0, "succeeds");
    }
    let config = server::write_config(source.path(), server::free_port(), &Settings::default());
    tool("verify", &config).expect(1, &["/lease has children", EXTENDED, "\"znodes\""]);
    tool("verify", &source.path().join("data")).expect(0, &["\"start\":\"unknown\""]);
}

/// Danger: a member that would fetch its data fails the check, or one that must not fetch it passes.
#[test]
fn damaged_log_stops_only_a_server_that_cannot_be_refilled() {
    let source = written(false);
    for (members, line, expected) in [
        (3, "autoRepair=true", "recovering"),
        (3, "autoRepair=false", "fails"),
        (1, "autoRepair=true", "fails"),
    ] {
        let home = copy_of(&dirs(source.path()).snapshots);
        let newest = dirs(home.path()).logs().expect("logs").pop().expect("a log").path;
        Damage::FlippedBit.apply(&newest, 1000);
        let lines = [member_lines(home.path(), members), vec![line.to_owned()]].concat();
        let (outcome, log) = assert_predicted(home.path(), lines, line);
        assert!(outcome == expected && log.contains("is damaged at byte"), "{members}, {line}: {log}");
    }
}

/// Danger: a link to a disk that is not mounted passes for a directory that the start will create.
#[test]
fn dangling_link_fails_check_and_the_start() {
    for link in ["data", "data/version-2"] {
        let home = support::directory();
        let config = server::write_config(home.path(), server::free_port(), &Settings::default());
        let link = home.path().join(link);
        let _ = fs::remove_dir(&link);
        std::os::unix::fs::symlink("unmounted/disk", &link).expect("a link");
        let shown = link.display().to_string();
        tool("check", &config).expect(1, &[&format!("cannot follow the link {shown}:")]);
        script::run(support::zkfast(&["start-foreground"]).arg(&config)).expect(3, &[&shown]);
    }
}

/// Danger: `check` is silent, and `zkfast start` cannot write its own files when Apache is already stopped.
#[test]
fn unwritable_file_of_a_background_start_is_reported() {
    let home = support::directory();
    let config = server::write_config(home.path(), server::free_port(), &Settings::default());
    assert!(!tool("check", &config).text().contains("would fail"));
    for variable in ["ZOO_LOG_DIR", "ZOOPIDFILE"] {
        // Not even root may write there.
        let run = |verb| script::run(support::zkfast(&[verb]).arg(&config).env(variable, "/proc/sys/zkfast"));
        run("check").expect(0, &["zkfast start would fail", variable]);
        run("start").expect(1, &["cannot write /proc/sys/zkfast"]);
    }
}

pub(super) fn pick<'a, T>(dice: &mut Dice, choices: &'a [T]) -> &'a T {
    &choices[dice.below(choices.len())]
}

/// Makes one random change to the `version-2` directory `directory`, and describes it.
fn disturb(dice: &mut Dice, directory: &Path) -> String {
    let dirs = DataDirs { snapshots: directory.to_owned(), logs: directory.to_owned() };
    let mut files = if dice.one_in(3) { dirs.snapshots() } else { dirs.logs() }.expect("a listing");
    files.retain(|file| file.path.is_file());
    // A start depends most on the newest files.
    let chosen = if files.is_empty() || dice.one_in(2) { files.last() } else { Some(pick(dice, &files)) };
    let Some(path) = chosen.map(|file| &file.path) else { return "nothing".to_owned() };
    let (name, bytes) =
        (path.file_name().expect("a name").display().to_string(), fs::read(path).expect("a file"));
    let write = |name: &str, content: &[u8]| {
        fs::write(directory.join(name), content).expect("a file");
        format!("{} bytes written to {name}", content.len())
    };
    match dice.below(10) {
        0..=4 => {
            let damage =
                *pick(dice, &[Damage::FlippedBit, Damage::ZeroedPage, Damage::Truncated, Damage::Missing]);
            let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
            let end = if bytes.len() > 16 && bytes.starts_with(b"ZKLG") {
                Records::new(&bytes).last()
            } else {
                None
            };
            let end = end.map_or(used, |record| record.end - 1);
            let anywhere = dice.below(end + 1);
            let offset = *pick(dice, &[0, end, anywhere, anywhere]);
            damage.apply(path, offset as u64);
            format!("{damage:?} at {offset} of {name}")
        }
        5 => {
            files.iter().for_each(|file| fs::remove_file(&file.path).expect("a removal"));
            format!("all files like {name} removed")
        }
        6 => {
            let names = [
                format!("{name}.bak"),
                name.replacen('.', ".0x", 1),
                "log.fff".into(),
                "snapshot.fff".into(),
            ];
            let length = *pick(dice, &[0, bytes.len() / 2, bytes.len()]);
            write(pick(dice, &names).as_str(), &bytes[..length])
        }
        7 => {
            let name = *pick(dice, &["restoring", "log.ffe", "snapshot.ffe", "lost+found"]);
            fs::create_dir_all(directory.join(name)).expect("a directory");
            format!("directory {name}")
        }
        _ => {
            let name =
                *pick(dice, &["currentEpoch", "acceptedEpoch", "committedZxid", "neededLog", "memberState"]);
            let text = *pick(dice, &["", "seven", "0", "3", "0x5", "0xffff"]);
            format!("{}: {text:?}", write(name, text.as_bytes()))
        }
    }
}

/// Random settings. With a `dataLogDir`, the logs may or may not be moved there.
fn configure(dice: &mut Dice, home: &Path) -> Vec<String> {
    let members = *pick(dice, &[0, 0, 1, 3, 3]);
    let mut lines = if members > 0 { member_lines(home, members) } else { Vec::new() };
    for (line, one_in) in [
        (EXTENDED, 2),
        ("forceSync=no", 3),
        ("snapshot.trust.empty=true", 3),
        ("autoRepair=false", 4),
        ("digest.enabled=false", 6),
        ("db.autocreate=false", 6),
    ] {
        lines.extend(dice.one_in(one_in).then(|| line.to_owned()));
    }
    if dice.one_in(4) {
        let (logs, is_moved) = (home.join("logs"), !dice.one_in(4));
        fs::create_dir(&logs).expect("a directory");
        for log in dirs(home).logs().expect("logs").into_iter().filter(|_| is_moved) {
            fs::create_dir_all(logs.join("version-2")).expect("a directory");
            let target = logs.join("version-2").join(log.path.file_name().expect("a name"));
            fs::rename(&log.path, target).expect("a move");
        }
        lines.push(format!("dataLogDir={}", logs.display()));
    }
    lines
}

/// Danger: a tool passes data that stops the start, or fails for data on which the server starts.
#[test]
fn check_and_verify_pass_exactly_when_the_start_succeeds() {
    let own = [written(false), written(true)];
    let apache =
        ["plain", "snappy"].map(|name| script::test_file(&format!("golden/apache-3.9.5-{name}/version-2")));
    let sources = Vec::from_iter(own.iter().map(|home| dirs(home.path()).snapshots).chain(apache));
    let count: u64 = support::variable("ZKFAST_DIRECTORY_SEEDS").unwrap_or(16);
    let mut outcomes = BTreeMap::<_, u64>::new();
    for seed in (0..count).map(|index| Dice::seed().wrapping_add(index)) {
        let mut dice = Dice::new(seed);
        let source = pick(&mut dice, &sources);
        let home = copy_of(source);
        let directory = dirs(home.path()).snapshots;
        let changes = Vec::from_iter((0..=dice.below(3)).map(|_| disturb(&mut dice, &directory)));
        let lines = configure(&mut dice, home.path());
        let story = format!("ZKFAST_SEED={seed}: {} with {changes:?} and {lines:?}", source.display());
        *outcomes.entry(assert_predicted(home.path(), lines, &story).0).or_default() += 1;
    }
    println!("{outcomes:?}");
    assert!(count < 16 || outcomes.len() > 1, "the directories do not vary: {outcomes:?}");
}

/// Danger: a record that Apache is writing, or its unfinished snapshot, is reported as damage; or its open
/// log excuses real damage.
#[test]
fn files_that_another_process_is_writing_are_not_damaged() {
    let home = copy_of(&script::test_file("golden/apache-3.9.5-plain/version-2"));
    let config = server::write_config(home.path(), server::free_port(), &Settings::with(&[EXTENDED]));
    let [log, snapshot] = ["log.243", "snapshot.260"].map(|name| dirs(home.path()).logs.join(name));
    let bytes = fs::read(&log).expect("a log");
    let end = Records::new(&bytes).last().expect("a record").end;
    fs::write(&snapshot, b"ZKSN").expect("a file");
    let open = |path: &Path| File::options().write(true).open(path).expect("a file");
    open(&log).write_all_at(&[0; 10], end as u64 - 10).expect("a write");

    let mut writer =
        Process::spawn(Command::new("sleep").arg("600").stdout(open(&log)).stderr(open(&snapshot)));
    tool("verify", &config).expect(0, &["succeeds"]);
    let findings = data_findings(&tool("check", &config));
    assert!(matches!(&findings[..], [(severity, _)] if severity == "ok"), "{findings:?}");
    Damage::FlippedBit.apply(&log, 40);
    for verb in ["check", "verify"] {
        tool(verb, &config).expect(1, &["log.243 is damaged at byte 16"]);
    }
    Damage::FlippedBit.apply(&log, 40);
    writer.kill();
    tool("verify", &config).expect(1, &["snapshot.260", "log.243"]);
}

/// Runs both tools beside a server that writes, takes snapshots and is purged.
fn assert_no_false_alarm(kind: Kind) {
    let home = support::directory();
    let server = Server::start(kind, home.path(), &Settings { snap_count: 200, ..Settings::default() });
    let (config, dirs) = (server::config_path(home.path(), server.address.port()), dirs(home.path()));
    let (mut session, has_purged) = (server.client(10_000), AtomicBool::new(false));
    session.create("/n", b"", 0).expect("a znode");
    let reports = std::thread::scope(|scope| {
        let tools = scope.spawn(|| {
            support::await_that("a purge", || has_purged.load(Relaxed));
            [(); 3].map(|()| (tool("check", &config), tool("verify", &config)))
        });
        while !tools.is_finished() {
            for _ in 0..50 {
                session.set("/n", &[7; 100], -1).expect("a write");
            }
            let purged = purge(&dirs, 3, &PurgeMark::default()).unwrap_or_default();
            has_purged.fetch_or(!purged.removed.is_empty(), Relaxed);
        }
        tools.join().expect("the tools")
    });
    for (check, verify) in reports {
        let findings = data_findings(&check);
        assert!(matches!(&findings[..], [(severity, _)] if severity == "ok"), "{findings:?}");
        assert_eq!(verify.expect(0, &[]).json()["start"], "succeeds");
    }
}

#[test]
fn running_zkfast_causes_no_false_alarm() {
    assert_no_false_alarm(Kind::Zkfast);
}

#[test]
#[ignore = "needs java"]
fn running_apache_causes_no_false_alarm() {
    assert_no_false_alarm(Kind::Apache);
}

/// Danger: a second tree takes the memory of the server on that host, or a tool passes znodes that it has not
/// checked. The tree is first in the log, and then in a snapshot.
#[test]
#[ignore = "slow"]
fn tree_beyond_the_memory_limit_is_reported_as_not_checked() {
    let home = support::directory();
    let server = Server::start(Kind::Zkfast, home.path(), &Settings::default());
    let mut session = server.client(10_000);
    (0..70).for_each(|_| drop(session.create("/n", &vec![7; 1_000_000], 2).expect("a znode")));
    server.kill();
    let config = |line| server::write_config(home.path(), server::free_port(), &Settings::with(&[line]));
    let (small, large) = (config("memoryLimit=64m"), config("memoryLimit=256m"));
    for _ in 0..2 {
        assert_eq!(tool("verify", &large).expect(0, &["succeeds"]).json()["znodes"], 74);
        let report = tool("verify", &small).expect(3, &["were not checked"]).json();
        assert!(report["start"] == "unknown" && report["znodes"].is_null(), "{report}");
        let findings = data_findings(&tool("check", &small));
        assert!(
            findings.iter().any(|(severity, what)| severity == "unknown" && what.contains("not checked"))
        );
        assert!(Server::start(Kind::Zkfast, home.path(), &Settings::default()).stop().success());
    }
    let newest = dirs(home.path()).snapshots().expect("snapshots").pop().expect("a snapshot").path;
    Damage::FlippedBit.apply(&newest, 1000);
    let findings = data_findings(&tool("check", &small));
    assert!(findings.iter().any(|(_, what)| what.contains("its checksum is")), "{findings:?}");
}
