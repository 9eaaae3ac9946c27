//! `zkfast cli`, against running servers.

mod beside_apache;
mod extras;
mod keeper;
mod recovery;
mod restore;
mod scripts;
mod secured;
mod sessions;
mod terminal;
mod transfer;
mod undo;

use serde_json::Value;
use std::{
    io::{BufRead, BufReader, Read, Write},
    process::{Child, Command, Stdio},
    sync::mpsc,
    thread,
};
use support::{DEADLINE, Kind, Server, Settings, script, server};
use tempfile::TempDir;

/// How a run of the shell ended.
#[derive(PartialEq, Eq, Debug)]
struct Ran {
    code: i32,
    out: String,
    err: String,
}

impl Ran {
    fn of(command: &mut Command, input: &str) -> Self {
        let output = script::run_with_input(command, input);
        let (out, err) = (script::text(&output.stdout), script::text(&output.stderr));
        Self { code: output.status.code().unwrap_or_else(|| panic!("{}: {err}", output.status)), out, err }
    }

    /// The standard output of a run that must have succeeded.
    #[track_caller]
    fn ok(self) -> String {
        assert_eq!(self.code, 0, "{self:?}");
        self.out
    }

    #[track_caller]
    fn json(self) -> Vec<Value> {
        self.ok().lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    }

    #[track_caller]
    fn fails(self, code: i32, words: &str) {
        assert!(self.code == code && self.err.contains(words), "not {code} with {words:?}: {self:?}");
    }
}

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
        let mut command = Command::new(support::program());
        command
            .args(["cli", "-server", &self.server.address.to_string()])
            .args(words)
            .current_dir(self.home.path());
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
}

/// A shell that goes on running, with the lines of both its outputs as they come.
struct Running {
    child: Child,
    lines: mpsc::Receiver<String>,
}

impl Running {
    fn start(command: &mut Command) -> Self {
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = piped.spawn().expect("the shell");
        let (sender, lines) = mpsc::channel();
        let outputs: [Box<dyn Read + Send>; 2] =
            [Box::new(child.stdout.take().expect("a pipe")), Box::new(child.stderr.take().expect("a pipe"))];
        for output in outputs {
            let sender = sender.clone();
            thread::spawn(move || {
                BufReader::new(output).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
            });
        }
        Self { child, lines }
    }

    fn send(&mut self, line: &str) {
        writeln!(self.child.stdin.as_ref().expect("a pipe"), "{line}").expect("the shell reads");
    }

    /// Skips lines up to the one that has `words`, and returns that.
    #[track_caller]
    fn expect(&self, words: &str) -> String {
        let mut skipped = Vec::new();
        while let Ok(line) = self.lines.recv_timeout(DEADLINE) {
            if line.contains(words) {
                return line;
            }
            skipped.push(line);
        }
        panic!("no line with {words:?} among {skipped:#?}");
    }

    fn exit_code(&mut self) -> Option<i32> {
        drop(self.child.stdin.take());
        server::wait(&mut self.child, DEADLINE).expect("the shell ends").code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
