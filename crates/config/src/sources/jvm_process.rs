//! A JVM on this host, as `/proc` shows it. Only its own user and root may read its environment and its
//! files.

use super::jvm_command::JvmCommand;
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// The main classes of Apache's server. The first starts a member or a standalone server, and the second only
/// a standalone server.
const SERVER_CLASSES: [&str; 2] =
    ["org.apache.zookeeper.server.quorum.QuorumPeerMain", "org.apache.zookeeper.server.ZooKeeperServerMain"];

/// What a running JVM was started with.
pub struct JvmProcess {
    pub pid: i32,
    /// Its command line, beginning with the program.
    pub arguments: Vec<String>,
    pub directory: PathBuf,
    /// Each as `NAME=value`.
    variables: Vec<String>,
}

impl JvmProcess {
    /// The PIDs of all JVMs that this process can see.
    pub fn pids() -> impl Iterator<Item = i32> {
        zkfast_procfs::pids().filter(|pid| Self::is_jvm(*pid))
    }

    pub fn is_jvm(pid: i32) -> bool {
        zkfast_procfs::command_name(pid).is_some_and(|program| program == "java")
    }

    pub fn read(pid: i32) -> Result<Self, String> {
        let words = |part: &str| -> io::Result<Vec<String>> {
            Ok(zkfast_procfs::words(pid, part)?.iter().map(|word| word.to_string_lossy().into()).collect())
        };
        let read = || -> io::Result<Self> {
            let (arguments, variables) = (words("cmdline")?, words("environ")?);
            Ok(Self { pid, arguments, variables, directory: fs::read_link(format!("/proc/{pid}/cwd"))? })
        };
        read().map_err(|error| format!("cannot read process {pid}: {error}"))
    }

    /// Empty if the variable is not set.
    pub fn variable(&self, name: &str) -> String {
        let value = self.variables.iter().find_map(|entry| entry.strip_prefix(name)?.strip_prefix('='));
        value.unwrap_or_default().to_owned()
    }

    /// The path at which this process can open the JVM's `file`. The JVM may have mounts of its own, as with
    /// systemd's `PrivateTmp`.
    pub fn locate(&self, file: impl AsRef<Path>) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{}", self.pid, self.directory.join(file).display()))
    }

    /// Its flags and its main class. Fails if one of its option files cannot be read.
    pub fn command(&self) -> Result<JvmCommand, String> {
        let arguments = self.arguments.get(1..).unwrap_or_default();
        JvmCommand::read(arguments, &|name| self.variable(name), &|file| self.locate(file))
    }
}

impl JvmCommand {
    /// The arguments of Apache's server, if that is the program: a `zoo.cfg`, or a port, `dataDir` and more.
    pub fn server_arguments(&self) -> Option<&[String]> {
        let (class, arguments) = self.program.split_first()?;
        SERVER_CLASSES.contains(&class.as_str()).then_some(arguments)
    }
}
