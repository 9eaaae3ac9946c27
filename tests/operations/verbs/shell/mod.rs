//! `zkfast cli`, against running servers.

mod ages;
mod beside_apache;
mod bulk_deletions;
mod extras;
mod find_refusals;
mod full_tree;
mod keeper;
mod leaks;
mod misread;
mod parents;
mod past;
mod recovery;
mod restore;
mod round_trips;
mod scripts;
mod secured;
mod sessions;
mod terminal;
mod transfer;
mod undo;
mod walks;

use std::process::Command;
use support::{Kind, Ran, Server, Settings};
use tempfile::TempDir;

/// A server, and a directory in which the shell runs.
struct Bench {
    server: Server,
    home: TempDir,
}

impl Bench {
    fn new() -> Self {
        Self::of(Kind::under_test(), &Settings::default())
    }

    fn of(kind: Kind, settings: &Settings) -> Self {
        let home = support::directory();
        Self { server: Server::start(kind, home.path(), settings), home }
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = support::zkfast(&["cli", "-server", &self.server.address.to_string()]);
        command.args(words).current_dir(self.home.path());
        command
    }

    /// One command as arguments, split at spaces.
    fn run(&self, words: &str) -> Ran {
        Ran::of(&mut self.command(&words.split(' ').collect::<Vec<_>>()), "")
    }

    /// Commands on standard input.
    fn script(&self, lines: &str) -> Ran {
        Ran::of(&mut self.command(&[]), lines)
    }

    /// The same for a script that is meant to go on after errors.
    fn keep_going(&self, lines: &str) -> Ran {
        Ran::of(&mut self.command(&["--keep-going"]), lines)
    }
}
