//! A server that `zkfast start` or `zkServer.sh start` puts in the background, for the tests of those commands.

use crate::{Kind, Ran, Settings, script, server, tools};
use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
};

/// A configuration, and the process that its pid file names, ended with the test.
pub struct Daemon {
    /// The working directory of the commands. It contains `data`.
    pub home: tempfile::TempDir,
    pub config: PathBuf,
    pub port: u16,
    /// `ZOO_LOG_DIR`.
    log_dir: Option<PathBuf>,
}

impl Daemon {
    /// With the default [`Settings`], and its output in `home/logs`.
    pub fn standalone() -> Self {
        let (home, port) = (crate::directory(), server::free_port());
        let config = server::write_config(home.path(), port, &Settings::default());
        Self { log_dir: Some(home.path().join("logs")), home, config, port }
    }

    /// One of several servers that share `parent/zoo.cfg`, which has `dataDir=data`.
    pub fn below(parent: &Path, port: u16) -> Self {
        let home = tempfile::tempdir_in(parent).expect("a directory");
        fs::create_dir(home.path().join("data")).expect("a data directory");
        Self { home, config: "../zoo.cfg".into(), port, log_dir: None }
    }

    pub fn pid_file(&self) -> PathBuf {
        self.home.path().join("data/zookeeper_server.pid")
    }

    pub fn pid(&self) -> Option<u32> {
        fs::read_to_string(self.pid_file()).ok().map(|text| text.parse().expect("a number and nothing else"))
    }

    pub fn verb(&self, kind: Kind, verb: &str) -> Ran {
        let mut command = if kind == Kind::Apache { tools::zk_server() } else { crate::zkfast(&[]) };
        command.envs(self.log_dir.iter().map(|dir| ("ZOO_LOG_DIR", dir)));
        script::run(command.arg(verb).arg(&self.config).current_dir(self.home.path()))
    }

    /// What the server wrote in the background.
    pub fn output(&self) -> String {
        let dir = self.log_dir.clone().unwrap_or_else(|| self.home.path().join("data"));
        let files = fs::read_dir(dir).into_iter().flatten().flatten().map(|file| file.path());
        files
            .filter(|path| path.extension().is_some_and(|end| end == "out"))
            .flat_map(fs::read_to_string)
            .collect()
    }

    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if let Some(pid) = self.pid().filter(|pid| is_running(*pid)) {
            let _ = Command::new("sh").args(["-c", &format!("kill -9 {pid}")]).status();
        }
        if std::thread::panicking() {
            eprintln!("--- the server on port {} ---\n{}", self.port, self.output());
        }
    }
}

pub fn is_running(pid: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    !status.is_empty() && !status.contains("State:\tZ")
}
