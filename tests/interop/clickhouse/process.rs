//! A ClickHouse process that executes the test's SQL.

use std::{net::SocketAddr, process::Command};
use support::{DEADLINE, Piped, script};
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
    python: Piped,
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
        let mut python = Command::new(script::python());
        python.arg(script::test_file("interop/clickhouse/run_sql.py"));
        python.args(["data", "config.xml"].map(|name| home.path().join(name)));
        Self { python: Piped::start(&mut python), _home: home }
    }

    /// The rows as tab-separated text, or ClickHouse's error message.
    pub fn try_query(&mut self, sql: &str) -> Result<String, String> {
        self.python.send(sql);
        let line = self.python.lines.recv_timeout(2 * DEADLINE).unwrap_or_else(|error| {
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
