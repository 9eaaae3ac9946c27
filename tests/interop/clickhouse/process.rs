//! A ClickHouse process that executes the test's SQL.

use std::{
    io::{BufRead, BufReader, Write},
    net::SocketAddr,
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver},
};
use support::{DEADLINE, script};
use tempfile::TempDir;

/// The configuration of a ClickHouse, beyond what all tests need.
#[derive(Clone, Copy, Default)]
pub struct Config<'a> {
    /// XML inside each `<node>`.
    pub node: &'a str,
    /// XML inside `<zookeeper>`.
    pub zookeeper: &'a str,
    /// XML at the top level.
    pub top: &'a str,
}

pub const TRANSACTIONS: &str = "<allow_experimental_transactions>1</allow_experimental_transactions>";

pub struct ClickHouse {
    child: Child,
    answers: Receiver<String>,
    _home: TempDir,
}

impl ClickHouse {
    pub fn start(servers: &[SocketAddr], Config { node, zookeeper, top }: Config<'_>) -> Self {
        let home = support::directory();
        let node = |at: &SocketAddr| {
            format!("<node><host>{}</host><port>{}</port>{node}</node>", at.ip(), at.port())
        };
        let nodes: String = servers.iter().map(node).collect();
        let config = format!(
            "<clickhouse><zookeeper>{nodes}{zookeeper}</zookeeper>\
             <keeper_map_path_prefix>/maps</keeper_map_path_prefix>{top}</clickhouse>"
        );
        std::fs::write(home.path().join("config.xml"), config).expect("a file");
        support::tools::require_python_package("chdb_core");
        let mut child = Command::new(script::python())
            .arg(script::test_file("interop/clickhouse/run_sql.py"))
            .args(["data", "config.xml"].map(|name| home.path().join(name)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("Python starts");
        let lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        let (sender, answers) = mpsc::channel();
        std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Self { child, answers, _home: home }
    }

    /// The rows as tab-separated text, or ClickHouse's error message.
    pub fn try_query(&mut self, sql: &str) -> Result<String, String> {
        writeln!(self.child.stdin.as_mut().expect("a pipe"), "{sql}").expect("ClickHouse runs");
        let line = self.answers.recv_timeout(2 * DEADLINE).unwrap_or_else(|error| {
            panic!("no answer to {sql}: {error}. `tests/run --install` installs chdb-core.")
        });
        let answer: serde_json::Value = serde_json::from_str(&line).expect("JSON");
        answer["rows"].as_str().map(str::to_owned).ok_or_else(|| answer["error"].to_string())
    }

    #[track_caller]
    pub fn assert_one_session(&mut self) {
        let sessions = self.query("SELECT value FROM system.events WHERE event = 'ZooKeeperInit'");
        assert_eq!(sessions, "1", "ClickHouse has lost a session");
    }

    #[track_caller]
    pub fn query(&mut self, sql: &str) -> String {
        self.try_query(sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }
}

impl Drop for ClickHouse {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
