//! Facts about this process and its machine, read from /proc for each `envi`, `mntr` or `conf`.
//!
//! Each call opens a few files of /proc or one directory. That takes tens of microseconds, and no disk I/O.

use std::fs;
use std::path::Path;

use zkfast_config::version;
use zkfast_procfs::{Fields, ProcessStat};

/// Java's value for a property that is not set, as in its own `java.compiler`.
const NOT_APPLICABLE: &str = "<NA>";

/// The lines of `envi` after its title, in Apache's order (row O80). kazoo reads `zookeeper.version` here.
pub fn entries() -> Vec<(&'static str, String)> {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let memory = Fields::read("/proc/meminfo").unwrap_or_default();
    let megabytes = |name: &str| format!("{}MB", memory.bytes(name).unwrap_or(0) >> 20);
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        other => other,
    };
    vec![
        ("zookeeper.version", version::full().to_owned()),
        ("host.name", kernel("hostname")),
        ("java.version", NOT_APPLICABLE.to_owned()),
        ("java.vendor", NOT_APPLICABLE.to_owned()),
        ("java.home", NOT_APPLICABLE.to_owned()),
        ("java.class.path", NOT_APPLICABLE.to_owned()),
        ("java.library.path", NOT_APPLICABLE.to_owned()),
        ("java.io.tmpdir", std::env::temp_dir().display().to_string()),
        ("java.compiler", NOT_APPLICABLE.to_owned()),
        ("os.name", "Linux".to_owned()),
        ("os.arch", architecture.to_owned()),
        ("os.version", kernel("osrelease")),
        ("user.name", user_name()),
        ("user.home", variable("HOME")),
        ("user.dir", std::env::current_dir().map_or(String::new(), |dir| dir.display().to_string())),
        ("os.memory.free", megabytes("MemAvailable")),
        ("os.memory.max", megabytes("MemTotal")),
        ("os.memory.total", megabytes("MemTotal")),
        // Apache 3.10 has renamed the three keys above.
        ("jvm.memory.free", megabytes("MemAvailable")),
        ("jvm.memory.max", megabytes("MemTotal")),
        ("jvm.memory.total", megabytes("MemTotal")),
    ]
}

/// The value of the sysctl `kernel.NAME`; empty if it cannot be read.
pub fn kernel(name: &str) -> String {
    zkfast_procfs::sysctl(&format!("kernel/{name}")).unwrap_or_default()
}

/// The name of the account that runs the server. It is `$USER`, which services and containers often lack, or
/// else the entry in /etc/passwd, or else `?` as in Java.
pub fn user_name() -> String {
    let user = rustix::process::geteuid().as_raw();
    let accounts = || fs::read_to_string("/etc/passwd").unwrap_or_default();
    std::env::var("USER").unwrap_or_else(|_| name_of(user, &accounts()).unwrap_or("?").to_owned())
}

/// The name of a user in the text of /etc/passwd.
fn name_of(user: u32, accounts: &str) -> Option<&str> {
    accounts.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(user)).then_some(name)
    })
}

/// The number of open file descriptors. Since Linux 6.2 it is the size of the directory.
pub fn open_files() -> u64 {
    match fs::metadata("/proc/self/fd").map(|directory| directory.len()) {
        Ok(count) if count > 0 => count,
        _ => fs::read_dir("/proc/self/fd").map_or(0, |entries| entries.count() as u64),
    }
}

/// Memory of this process, bytes; 0 if it cannot be read.
pub(crate) fn resident_bytes() -> u64 {
    Fields::read("/proc/self/status").unwrap_or_default().bytes("VmRSS").unwrap_or(0)
}

/// The name and CPU time in milliseconds of each thread except the main one, which has the program's name.
pub(crate) fn thread_cpu_ms() -> Vec<(String, u64)> {
    let threads = ProcessStat::of_threads("/proc/self");
    let others = threads.iter().filter(|thread| thread.id != std::process::id());
    others.map(|thread| (thread.name.clone(), thread.cpu_time().as_millis() as u64)).collect()
}

/// The soft limit on open file descriptors, `u64::MAX` if there is none.
pub fn max_files() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Bytes of all files below `dir`, as `ZooKeeperServer.getDirSize` counts them: the length that each file has, not the
/// space that it takes. 0 if the directory cannot be read.
pub fn directory_bytes(dir: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(dir) else { return 0 };
    entries
        .flatten()
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => directory_bytes(&entry.path()),
            Ok(metadata) => metadata.len(),
            Err(_) => 0,
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_environment_is_reported() {
        let entries = entries();
        assert_eq!(entries.len(), 21);
        for name in ["zookeeper.version", "host.name", "os.name", "os.arch", "os.version", "os.memory.max"] {
            let value = &entries.iter().find(|(entry, _)| *entry == name).expect(name).1;
            assert!(!value.is_empty() && value != "0MB", "{name}");
        }
        assert!(open_files() >= 3 && max_files() >= open_files());
    }

    #[test]
    fn a_user_has_the_name_of_its_account() {
        let accounts =
            "root:x:0:0:root:/root:/bin/sh\nbroken\nzookeeper:x:117:125::/var/lib/zookeeper:/bin/false\n";
        assert_eq!(name_of(0, accounts), Some("root"));
        assert_eq!(name_of(117, accounts), Some("zookeeper"));
        assert_eq!(name_of(125, accounts), None, "a group");
        assert!(!user_name().is_empty());
    }

    #[test]
    fn directory_bytes_sums_the_lengths_of_all_files() {
        let dir = tempfile::tempdir().expect("temporary directory");
        fs::create_dir(dir.path().join("version-2")).expect("directory");
        fs::write(dir.path().join("version-2/log.1"), [0; 700]).expect("file");
        fs::write(dir.path().join("myid"), "1\n").expect("file");
        assert_eq!(directory_bytes(dir.path()), 702);
        assert_eq!(directory_bytes(&dir.path().join("absent")), 0);
    }
}
