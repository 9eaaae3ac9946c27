//! `zkfast check` beside a running Apache. After its fixes, a switch keeps the data and the answers, and
//! Apache starts again. `access/switch.rs` does the same for the keys that restrict access.

mod cases;
mod probes;
mod random_settings;
mod releases;

use std::{fs, path::PathBuf, process::Command};
use support::{
    Kind, Ran, Server, Settings, script,
    server::{self, free_port},
    tools,
};

/// A host whose Apache reads `apache/zoo.cfg`.
struct Host {
    home: tempfile::TempDir,
    port: u16,
    apache: Settings,
    /// The file that zkfast is to start with.
    config: PathBuf,
}

/// A line of the report.
#[derive(Debug)]
struct Finding {
    severity: String,
    topic: String,
    message: String,
    cure: String,
}

impl Host {
    fn new() -> Self {
        let (home, port) = (support::directory(), free_port());
        let config = home.path().join("apache/zoo.cfg");
        fs::create_dir(home.path().join("apache")).expect("a directory");
        fs::rename(server::write_config(home.path(), port, &Settings::default()), &config).expect("zoo.cfg");
        Self { home, port, apache: Settings::default(), config }
    }

    /// Takes Apache from this folder of `target/tools/apache`, instead of the newest.
    fn with_release(mut self, folder: &str) -> Self {
        let jars = fs::read_dir(tools::require(&format!("apache/{folder}"))).expect("jars").flatten();
        let jars = Vec::from_iter(jars.map(|jar| jar.path().display().to_string())).join(":");
        self.apache.launcher =
            vec!["env".to_owned(), format!("_JAVA_OPTIONS=-Djava.class.path={jars}:{}", newest_jars())];
        self
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn append(&self, file: &str, line: &str) {
        let text = fs::read_to_string(self.path(file)).unwrap_or_default();
        fs::write(self.path(file), format!("{text}{line}\n")).expect("a file");
    }

    /// From now on, zkfast has a copy of Apache's file, in the folder `zkfast`.
    fn copy_config(&mut self) {
        fs::create_dir(self.path("zkfast")).expect("a directory");
        fs::copy(&self.config, self.path("zkfast/zoo.cfg")).expect("a copy");
        self.config = self.path("zkfast/zoo.cfg");
    }

    fn start(&self, kind: Kind) -> Server {
        let (config, settings) = match kind {
            Kind::Apache => (self.path("apache/zoo.cfg"), self.apache.clone()),
            Kind::Zkfast => (self.config.clone(), Settings::default()),
        };
        let mut server = Server::launch_from(kind, &config, self.path("log"), self.port, &settings);
        support::await_that("the server serves", || {
            assert!(server.is_running(), "{kind:?} does not start");
            server.mode().is_some()
        });
        server
    }

    fn check(&self) -> Ran {
        script::run(support::zkfast(&["check"]).arg(&self.config))
    }

    fn findings(&self) -> Vec<Finding> {
        let report = script::run(support::zkfast(&["check", "--json"]).arg(&self.config)).json();
        let finding = |found: &serde_json::Value| {
            let [severity, topic, message, cure] = ["severity", "topic", "message", "cure"]
                .map(|key| found[key].as_str().expect(key).to_owned());
            assert!(severity != "unknown" || !cure.is_empty(), "nothing to act on: {message}");
            Finding { severity, topic, message, cure }
        };
        report["findings"].as_array().expect("findings").iter().map(finding).collect()
    }

    /// The command in the fix of the finding that has these `words`.
    fn fix_of(&self, words: &str) -> Command {
        let findings = self.findings();
        let finding = findings.iter().find(|finding| finding.message.contains(words));
        finding.and_then(Finding::command).unwrap_or_else(|| panic!("no fix for {words}: {findings:#?}"))
    }
}

impl Finding {
    fn command(&self) -> Option<Command> {
        let mut shell = tools::command("/bin/sh");
        shell.args(["-c", self.cure.split_once("run: ")?.1]);
        Some(shell)
    }
}

/// Only the launcher expands a `*` in the class path.
fn newest_jars() -> String {
    let jars = fs::read_dir(tools::require("apache/lib")).expect("jars").flatten();
    Vec::from_iter(jars.map(|jar| jar.path().display().to_string())).join(":")
}
