//! Finds Apache ZooKeeper's process in `/proc`, and reads its flags and its listening sockets.
//!
//! Only the process's own user and root may read its environment and its open files.

use std::{
    collections::BTreeMap,
    fs, io,
    net::SocketAddr,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use zkfast_config::{JavaFlags, JvmProcess};
use zkfast_procfs::{ProcessStat, descriptors, listening_sockets};

/// The tolerance for a process's start time. It exceeds the measuring error, and a JVM takes longer to read
/// its configuration.
const START_PRECISION: Duration = Duration::from_millis(50);

pub(super) struct ApacheProcess {
    pub(super) pid: i32,
    pub(super) flags: JavaFlags,
    /// The path at which its `zoo.cfg` can be opened.
    pub(super) config: PathBuf,
    pub(super) directory: PathBuf,
    pub(super) listeners: Vec<SocketAddr>,
    /// Its version, from the name of its jar.
    pub(super) version: Option<String>,
    /// The entries of its class path, as it sees them.
    class_path: Vec<PathBuf>,
    /// Whether Java's default charset is UTF-8. Apache hashes passwords and paths in that charset.
    pub(super) has_utf_8: bool,
}

impl ApacheProcess {
    /// Finds the JVM that has the PID `running`, or that listens on one of `addresses`. Without addresses, it
    /// finds the JVM that was started with the file `config`.
    pub(super) fn find(
        config: &Path,
        addresses: &[SocketAddr],
        running: Option<i32>,
    ) -> Result<Self, String> {
        let jvms = Vec::from_iter(JvmProcess::pids());
        let sockets = if jvms.is_empty() { BTreeMap::new() } else { listening_sockets() };
        let file_id = |file: &Path| fs::metadata(file).ok().map(|found| (found.dev(), found.ino()));
        for pid in jvms {
            let Ok((listeners, version)) = open_files(pid, &sockets) else { continue };
            if running == Some(pid) || listens_on(&listeners, addresses) {
                return Self::read(pid, listeners, version);
            }
            if addresses.is_empty()
                && let Ok(process) = Self::read(pid, listeners, version)
                && file_id(config).is_some_and(|own| file_id(&process.config) == Some(own))
            {
                return Ok(process);
            }
        }
        Err("only its own user or root can read its process, on its host or in its container".to_owned())
    }

    /// Whether its `zoo.cfg` may have changed since the process read it.
    pub(super) fn has_newer_config(&self) -> bool {
        let modified = fs::metadata(&self.config).and_then(|file| file.modified()).ok();
        modified
            .zip(start_time(self.pid))
            .is_none_or(|(modified, started)| modified > started + START_PRECISION)
    }

    /// The transaction logs that it has open although they are deleted: the descriptor in `/proc`, and the
    /// name.
    pub(super) fn removed_logs(&self) -> Vec<(PathBuf, String)> {
        let removed_log = |link: PathBuf| {
            let target = fs::read_link(&link).ok()?;
            let name = target.file_name()?.to_str()?.strip_suffix(" (deleted)")?;
            let is_log = name.starts_with("log.") && target.parent()?.ends_with("version-2");
            is_log.then(|| (link, name.to_owned()))
        };
        descriptors(self.pid).into_iter().flatten().filter_map(removed_log).collect()
    }

    /// Whether the name of a jar on its class path contains `word`.
    pub(super) fn has_jar(&self, word: &str) -> bool {
        let jars = |entry: &PathBuf| match entry.parent().filter(|_| entry.ends_with("*")) {
            Some(dir) => fs::read_dir(dir).into_iter().flatten().flatten().map(|jar| jar.path()).collect(),
            None => vec![entry.clone()],
        };
        let is_meant =
            |jar: &PathBuf| jar.file_name().is_some_and(|name| name.to_string_lossy().contains(word));
        self.class_path.iter().flat_map(jars).any(|jar| is_meant(&jar) && jar.exists())
    }

    fn read(pid: i32, listeners: Vec<SocketAddr>, version: Option<String>) -> Result<Self, String> {
        let jvm = JvmProcess::read(pid)?;
        let (variable, locate) = (|name: &str| jvm.variable(name), |file: &str| jvm.locate(file));
        let command = jvm.command()?;
        let Some([config]) = command.server_arguments() else {
            return Err(format!("process {pid} was not started with ZooKeeper's main class and a zoo.cfg"));
        };
        let (config, flags) = (locate(config), command.flags);
        let is_class_path =
            |[option, _]: &&[String; 2]| ["-cp", "-classpath", "--class-path"].contains(&&**option);
        let class_path = jvm.arguments.array_windows().rfind(is_class_path).map(|[_, value]| value.clone());
        let class_path = class_path.unwrap_or_else(|| variable("CLASSPATH")).split(':').map(locate).collect();
        let locale = ["LC_ALL", "LC_CTYPE", "LANG"].map(variable).into_iter().find(|name| !name.is_empty());
        let has_utf_8 = match flags.get("file.encoding") {
            // From Java 18 on, the default is UTF-8 (JEP 400).
            None if java_release(pid).is_some_and(|release| release >= 18) => true,
            None | Some("COMPAT") => is_utf_8(&locale.unwrap_or_default()),
            Some(charset) => is_utf_8(charset),
        };
        Ok(Self { pid, flags, config, directory: jvm.directory, listeners, version, class_path, has_utf_8 })
    }
}

fn is_utf_8(name: &str) -> bool {
    name.to_ascii_lowercase().replace('-', "").contains("utf8")
}

/// The JVM's major version, such as 17, from the JDK's file `release`. It is 1 for Java 8.
fn java_release(pid: i32) -> Option<u32> {
    let program = fs::read_link(format!("/proc/{pid}/exe")).ok()?;
    let home = program.parent()?.parent()?.display();
    let text = fs::read_to_string(format!("/proc/{pid}/root{home}/release")).ok()?;
    text.split_once("JAVA_VERSION=\"")?.1.split(['.', '"', '-']).next()?.parse().ok()
}

fn start_time(pid: i32) -> Option<SystemTime> {
    let started = ProcessStat::read(format!("/proc/{pid}"))?.started_after_boot;
    let now = SystemTime::now();
    let uptime = zkfast_procfs::uptime_seconds()?;
    now.checked_sub(Duration::try_from_secs_f64(uptime - started.as_secs_f64()).ok()?)
}

/// Whether one of `listeners` keeps another process from listening on one of `addresses`.
pub(super) fn listens_on(listeners: &[SocketAddr], addresses: &[SocketAddr]) -> bool {
    listeners.iter().any(|held| addresses.iter().any(|own| overlap(*held, *own)))
}

/// Whether two sockets with these addresses could accept the same connection.
pub(super) fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    one.port() == other.port()
        && (one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified())
}

/// Those of `sockets` that the process holds, and the version in the name of its first ZooKeeper jar.
fn open_files(
    pid: i32,
    sockets: &BTreeMap<u64, SocketAddr>,
) -> io::Result<(Vec<SocketAddr>, Option<String>)> {
    let (mut listeners, mut version) = (Vec::<SocketAddr>::new(), None);
    for target in descriptors(pid)?.flat_map(fs::read_link) {
        let name = target.file_name().unwrap_or_default().to_string_lossy();
        if let Some(inode) = name.strip_prefix("socket:[").and_then(|rest| rest.strip_suffix(']')) {
            listeners.extend(inode.parse::<u64>().ok().and_then(|inode| sockets.get(&inode).copied()));
        } else if let Some(rest) = name.strip_prefix("zookeeper-").and_then(|rest| rest.strip_suffix(".jar"))
            && rest.starts_with(|char: char| char.is_ascii_digit())
            && version.is_none()
        {
            version = Some(rest.to_owned());
        }
    }
    listeners.sort();
    listeners.dedup();
    Ok((listeners, version))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn listening_socket_of_a_process_is_found() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let pid = i32::try_from(std::process::id()).expect("a pid");
        let (listeners, _) = open_files(pid, &listening_sockets()).expect("readable");
        assert!(listeners.contains(&listener.local_addr().expect("an address")), "{listeners:?}");
    }
}
