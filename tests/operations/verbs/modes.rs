//! The modes of the files that the server and the tools create.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};
use support::{Ran, script, server::free_port};

/// Ends the script's server however the script ends. `await` repeats a command until it succeeds.
const PRELUDE: &str = r#"set -e
PATH=$PWD:$PATH
trap 'zkfast stop zoo.cfg > /dev/null 2>&1' EXIT
await() { for try in $(seq 600); do if "$@" > /dev/null 2>&1; then return; fi; sleep 0.05; done; "$@"; }
"#;

/// A directory with the program and a `zoo.cfg`, which other users may enter.
fn site() -> tempfile::TempDir {
    let home = support::directory();
    let root = home.path().display();
    let config = format!(
        "dataDir={root}/data\ndataLogDir={root}/logs\nclientPort={}\nclientPortAddress=127.0.0.1\n\
         admin.enableServer=false\naudit.enable=true\n",
        free_port()
    );
    fs::write(home.path().join("zoo.cfg"), config).expect("a file");
    fs::copy(support::program(), home.path().join("zkfast")).expect("the program");
    for (name, mode) in [("", 0o755), ("zkfast", 0o755), ("zoo.cfg", 0o644)] {
        fs::set_permissions(home.path().join(name), fs::Permissions::from_mode(mode)).expect("a mode");
    }
    home
}

fn run(home: &Path, lines: &str) -> Ran {
    let server = "export ZKFAST_SERVER=127.0.0.1:$(sed -n 's/^clientPort=//p' zoo.cfg)";
    script::run(Command::new("sh").args(["-c", &format!("{PRELUDE}{server}\n{lines}")]).current_dir(home))
}

/// Danger: any local user reads protected values in a log, a snapshot or a copy of one.
#[test]
fn files_with_data_are_closed_to_others_and_the_umask_decides_for_the_group() {
    for (umask, file, directory) in [("000", "660", "770"), ("077", "600", "700")] {
        let home = site();
        let work = format!(
            "umask {umask}
             zkfast start zoo.cfg; zkfast cli create /a secret; await test -s data/zkfast_sessions.log
             zkfast cli export /a export; zkfast stop zoo.cfg
             zkfast backup backup --from zoo.cfg
             zkfast restore backup --config zoo.cfg --force; zkfast restore backup --out new --servers 1
             zkfast start zoo.cfg; zkfast cli set /a other"
        );
        run(home.path(), &work).ok();
        let listing = run(home.path(), "find data logs new backup export -printf '%m %y %p\\n'").ok();
        for part in
            ["/log.", "/snapshot.", "before-restore-1/", "audit", ".out", "sessions", "new/1/version-2"]
        {
            assert!(listing.contains(part), "{part}: {listing}");
        }
        for line in listing.lines() {
            let [mode, kind, path] = *Vec::from_iter(line.splitn(3, ' ')) else { panic!("{line}") };
            let expected = match path {
                "data" | "logs" | "new" | "new/1" | "new/1/myid" => continue,
                "backup" | "export" => "600",
                _ if path.ends_with("/zkfast.lock") => "644",
                _ if kind == "d" => directory,
                _ => file,
            };
            assert_eq!(mode, expected, "{path} under umask {umask}");
        }
    }
}

/// Danger: the files of Apache or of an earlier release stay readable, or other users lose `status`.
#[test]
#[ignore = "needs root"]
fn start_closes_old_files_and_other_users_keep_the_status() {
    if !support::skip::is_root_to("run commands as another user") {
        return;
    }
    let script = "umask 022
        stranger() { setpriv --reuid 4242 --regid 4242 --clear-groups \"$@\"; }
        zkfast start zoo.cfg; zkfast cli create /a secret; await test -s data/zkfast_sessions.log
        zkfast stop zoo.cfg; chmod -R o+rX data logs; stranger grep -rq secret logs
        zkfast start zoo.cfg
        if stranger grep -rqs secret logs || stranger test -r data/zkfast_sessions.log; then exit 9; fi
        stranger cat data/zookeeper_server.pid; stranger zkfast status zoo.cfg";
    run(site().path(), script).expect(0, &["Mode: standalone"]);
}

/// Danger: after one start with sudo, the directory's owner cannot read the new files, as for a rollback.
#[test]
#[ignore = "needs root"]
fn files_that_root_writes_belong_to_the_owner_of_the_directory() {
    if !support::skip::is_root_to("run commands as another user") {
        return;
    }
    let script = "umask 022
        owner() { setpriv --reuid 4242 --regid 4242 --clear-groups \"$@\"; }
        mkdir -p data/version-2 logs/version-2; chown -R 4242:4242 data logs
        zkfast start zoo.cfg; zkfast cli create /a secret; zkfast stop zoo.cfg
        find data/version-2 logs/version-2 -user root ! -name zkfast.lock >&2
        owner zkfast verify zoo.cfg; owner zkfast log dump zoo.cfg --data";
    let ran = run(site().path(), script).expect(0, &["secret"]);
    assert!(!ran.err.contains("version-2"), "{ran:?}");
}
