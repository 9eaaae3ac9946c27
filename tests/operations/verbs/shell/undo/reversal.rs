//! The commands that the shell prints after it has overwritten or deleted znodes run as they are printed.

use super::{Bench, bench, contents, history, run, tool, typed, undo_of};
use crate::verbs::shell::past::undo_command;
use support::{
    Kind, Ran, Settings, await_that,
    cluster::{Cluster, Shape},
};

/// Runs a printed command in an empty directory, where no `zoo.cfg` is found.
fn run_elsewhere(command: &str) -> Ran {
    let directory = support::directory();
    Ran::of(typed(directory.path(), command).env("ZOOCFGDIR", directory.path()), "")
}

/// Danger: the values that a restore or an import has overwritten are hard to get back.
#[test]
fn overwriting_commands_print_their_undo() {
    let bench = bench(&[]);
    let items = "create -s \"/it's/q/n\" x\n".repeat(3);
    bench
        .script(&format!("create -p \"/it's/q\"\n{items}create \"/it's/a\" old\nexport \"/it's\" file"))
        .ok();
    tool(&bench, "backup saved --from data").ok();
    bench.run("set /it's/a wrong").ok();
    let forced = undo_of(&history(&bench, "/it's"), " set ").replace(r"'/it'\''s/a'", "/it's/a");
    bench.run("set /it's/a new").ok();
    bench.script("deleteall \"/it's/q\"\ncreate \"/it's/added\"\nsetAcl \"/it's\" world:anyone:cdra").ok();
    let mut client = bench.server.client(40_000);
    let newer = contents(&mut client, "/it's");
    let preview = bench.run("restore -n -delete /it's saved").expect(0, &[]);
    assert!(!preview.err.contains("zkfast undo"), "{preview:?}");
    for command in ["restore -delete /it's saved", "import -f /it's file", &format!("{forced} -force")] {
        let mut shell = bench.command(&command.split(' ').collect::<Vec<_>>());
        let ran = Ran::of(shell.env("ZKFAST_LOGIN", "carol:pw"), "").expect(0, &[]);
        assert_eq!(bench.run("get /it's/a").ok(), "old\n");
        run_elsewhere(undo_command(&ran.err)).ok();
        assert_eq!(contents(&mut client, "/it's"), newer, "{command}");
    }
}

/// Danger: the hint splits a path at a space.
#[test]
fn hint_for_a_missing_root_is_quoted() {
    let bench = bench(&[]);
    bench.script("create \"/it's gone\"\ndelete \"/it's gone\"").ok();
    std::os::unix::fs::symlink("data", bench.home.path().join("my data")).unwrap();
    let refused = bench.script("restore \"/it's gone\" 'my data'").expect(1, &["has no persistent node"]);
    let hint = refused.err.split_once("run: ").expect("a command").1;
    run(&bench, hint).expect(0, &["delete /it's gone"]);
}

/// Danger: the command works only where `zkfast start` would find the server's `zoo.cfg`.
#[test]
fn undo_of_a_deletion_runs_beside_local_servers() {
    let logs = support::directory();
    let separate =
        Bench::of(Kind::Zkfast, &Settings::with(&[&format!("dataLogDir={}", logs.path().display())]));
    let cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::default());
    for address in [separate.server.address, cluster.address(cluster.leader())] {
        let cli = |words: &str| run_elsewhere(&format!("zkfast cli -server {address} {words}"));
        cli("create -p /app/a precious").ok();
        let deleted = cli("find /app -name a -delete").expect(0, &[]);
        await_that("the member's log has the delete", || run_elsewhere(undo_command(&deleted.err)).code == 0);
        assert_eq!(cli("get /app/a").ok(), "precious\n");
    }
}
