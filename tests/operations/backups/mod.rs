//! A backup that succeeds has every acknowledged write, and never takes the place of a better one.

mod copies;
mod damaged;
mod members;
mod pipes;
mod replacement;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use support::{Client, Kind, Ran, Server, Settings, script, tools};

/// A shell in `home`, whose `zkfast` is the program under test.
fn shell(home: &Path, line: &str) -> Command {
    let functions = format!("zkfast() {{ '{}' \"$@\"; }}", support::program());
    let mut command = tools::command("sh");
    command.args(["-ec", &format!("{functions}\n{line}")]).current_dir(home);
    command
}

fn run(home: &Path, line: &str) -> Ran {
    script::run(&mut shell(home, line))
}

/// Runs the command that a refusal has printed, in the same directory.
fn follow_advice(home: &Path, refusal: &Ran) -> Ran {
    let advice = refusal.err.rsplit_once("run: ").expect(&refusal.err).1;
    run(home, advice.lines().next().expect("a command"))
}

/// A standalone server with an AdminServer, on `home/data`. Its configuration is also `home/zoo.cfg`.
fn serve(home: &Path) -> Server {
    let settings = Settings::with(&["admin.enableServer=true", "admin.serverPort=0"]);
    let server = Server::start(Kind::Zkfast, home, &settings);
    fs::copy(support::server::config_path(home, server.address.port()), home.join("zoo.cfg"))
        .expect("a copy");
    server
}

/// Creates `count` children of `/app`, each with a flush of its own.
fn write(client: &mut Client, count: usize) {
    let _ = client.create("/app", b"", 0);
    for _ in 0..count {
        client.create("/app/n", &[b'v'; 200], 2).expect("a znode");
    }
}

/// The number of children of `/app` in the restore of the backup `name`.
fn restored_count(home: &Path, name: &str) -> usize {
    let line =
        format!("rm -rf restored; zkfast restore {name} --data-dir restored; zkfast snapshot dump restored");
    run(home, &line).expect(0, &[]).out.matches("/app/n").count()
}

fn data_file(home: &Path, name: &str) -> PathBuf {
    home.join("data/version-2").join(name)
}
