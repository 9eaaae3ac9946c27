//! Runs the verbs that work on files, as an operator does.

use serde_json::Value;
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};
use support::{Kind, Process, Ran, Server, Settings, await_that, script};

/// `zkfast WORDS` in the directory `home`.
pub fn command(home: &Path, words: &str) -> Command {
    let mut command = Command::new(support::program());
    command.args(words.split(' ')).current_dir(home).env_remove("ZKFAST_DIGEST");
    command
}

pub fn zkfast(home: &Path, words: &str) -> Ran {
    Ran::of(&mut command(home, words), "")
}

/// Copies a directory of `tests/golden` into `home` as `data`, and returns the znodes that its server showed.
pub fn golden(name: &str, home: &Path) -> serde_json::Map<String, Value> {
    let source = script::test_file("golden").join(name);
    if name.ends_with(".tar.gz") {
        script::transcript(
            Command::new("tar").arg("-xzf").arg(source).arg("--strip-components=1").current_dir(home),
        );
    } else {
        fs::create_dir(home.join("data")).expect("a directory");
        script::transcript(Command::new("cp").arg("-r").arg(source.join("version-2")).arg(home.join("data")));
        fs::copy(source.join("expected.json"), home.join("expected.json")).expect("a copy");
    }
    serde_json::from_slice(&fs::read(home.join("expected.json")).expect("a file")).expect("JSON")
}

/// The names in `home/data/version-2` that begin with `prefix`, oldest first.
pub fn names(home: &Path, prefix: &str) -> Vec<String> {
    let entries = fs::read_dir(home.join("data/version-2")).expect("a directory").flatten();
    let mut names: Vec<_> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.retain(|name| name.starts_with(prefix));
    names.sort_by_key(|name| (name.len(), name.clone()));
    names
}

pub fn flip(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).expect("a file");
    bytes[offset] ^= 0x10;
    fs::write(path, bytes).expect("a file");
}

/// A zxid as the tools print it.
pub fn zxid(value: &Value) -> i64 {
    let digits = value.as_str().and_then(|text| text.strip_prefix("0x"));
    digits
        .and_then(|digits| i64::from_str_radix(digits, 16).ok())
        .unwrap_or_else(|| panic!("{value} is no zxid"))
}

/// The lines that give a server an AdminServer on a port of the system's choice.
pub fn admin_lines(more: &[&str]) -> Vec<String> {
    Settings::with(&[&["admin.enableServer=true", "admin.serverPort=0"], more].concat()).lines
}

/// A server alone on `home/data`, and the URL of its AdminServer.
pub fn serve(home: &Path, more: &[&str]) -> (Server, String) {
    let server =
        Server::start(Kind::Zkfast, home, &Settings { lines: admin_lines(more), ..Settings::default() });
    let url = server.admin_url();
    (server, url)
}

/// A running `zkfast backup backup --follow`. Dropped, it is killed.
pub struct Follower {
    child: Process,
    home: PathBuf,
}

impl Follower {
    pub fn start(home: &Path, servers: &str) -> Self {
        File::create(home.join("follow.log")).expect("a file");
        let mut command = command(home, &format!("backup backup --follow --server {servers}"));
        let child = Process::logged(&mut command, &home.join("follow.log"));
        let this = Self { child, home: home.to_owned() };
        await_that("the backup follows", || this.log().contains("following http"));
        this
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.home.join("follow.log")).expect("a file")
    }

    /// Reads the backup while it is written, until it has this transaction.
    pub fn await_zxid(&self, wanted: i64) {
        await_that("the backup is current", || {
            let ran = zkfast(&self.home, "verify backup --output json");
            assert!(matches!(ran.code, 0 | 3), "neither intact nor with warnings: {ran:?}");
            zxid(&ran.json()["last"]) >= wanted
        });
    }

    /// Waits until it fails by itself, and returns what it said.
    pub fn await_failure(mut self) -> String {
        assert_eq!(self.child.ended().code(), Some(1));
        self.log()
    }

    /// SIGTERM, which it must take well.
    pub fn stop(self) -> String {
        self.stop_with(0)
    }

    pub fn stop_with(mut self, code: i32) -> String {
        assert_eq!(self.child.stop().code(), Some(code));
        self.log()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the backup said:\n{}", self.log());
        }
    }
}
