//! A memory limit for one server: a cgroup of the test's own where one can be made, else the key.

use crate::Process;
use std::{
    fs,
    io::Read,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

/// It lies below the test's own cgroup, or beside it with cgroup v2. Drop it after its server.
pub struct Container {
    group: Option<Group>,
    remover: Option<Child>,
    pub limit_bytes: u64,
}

struct Group {
    path: PathBuf,
    files: &'static Files,
}

/// The names that differ between the two versions of cgroups.
struct Files {
    limit: &'static str,
    /// A 0 in this file turns swapping off.
    swap: &'static str,
    /// Has the counter `oom_kill`.
    events: &'static str,
    /// The row of `memory.stat` that counts anonymous memory.
    anonymous: &'static str,
}

const V1: Files = Files {
    limit: "memory.limit_in_bytes",
    swap: "memory.swappiness",
    events: "memory.oom_control",
    anonymous: "rss",
};
const V2: Files =
    Files { limit: "memory.max", swap: "memory.swap.max", events: "memory.events", anonymous: "anon" };

impl Group {
    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path.join(file)).unwrap_or_default()
    }

    fn counter(&self, file: &str, name: &str) -> u64 {
        let parse = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok();
        self.read(file).lines().find_map(parse).unwrap_or_else(|| panic!("{file} has no row {name}"))
    }
}

impl Container {
    pub fn new(limit_mib: u64) -> Self {
        crate::skip::uses("root");
        let limit_bytes = limit_mib << 20;
        let group = make_group(limit_bytes).inspect_err(|why| {
            crate::skip::because(format!(
                "no memory cgroup can be made ({why}): judging by memoryLimit and the peak size"
            ));
        });
        let group = group.ok();
        Self { remover: group.as_ref().map(|group| spawn_remover(&group.path)), group, limit_bytes }
    }

    /// A container that is a cgroup, as the methods for resizing and measuring need. If no cgroup can be
    /// created, the test ends and is reported as not run.
    pub fn require_cgroup(limit_mib: u64) -> Self {
        let container = Self::new(limit_mib);
        if container.group.is_none() {
            crate::skip::stop("the test needs a memory cgroup");
        }
        container
    }

    fn group(&self) -> &Group {
        self.group.as_ref().expect("a container from require_cgroup")
    }

    /// Changes the limit while the processes run, as `docker update` and Kubernetes' resize of a pod do.
    pub fn resize(&mut self, limit_mib: u64) {
        self.limit_bytes = limit_mib << 20;
        let file = self.group().path.join(self.group().files.limit);
        // cgroup v1 returns EBUSY until it has reclaimed enough of the page cache.
        crate::await_ok("the kernel accepts the limit", || fs::write(&file, self.limit_bytes.to_string()));
    }

    /// The anonymous memory of all its processes.
    pub fn anonymous_bytes(&self) -> u64 {
        self.group().counter("memory.stat", self.group().files.anonymous)
    }

    /// The number of its processes that the kernel has killed for lack of memory.
    pub fn kill_count(&self) -> u64 {
        self.group().counter(self.group().files.events, "oom_kill")
    }

    /// Starts a program in the container that holds `bytes` of memory until it is dropped.
    pub fn start_neighbour(&self, bytes: u64) -> Process {
        let words = self.launcher();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args(["dd", "if=/dev/zero", "count=1", &format!("bs={bytes}")]);
        let mut neighbour = Process::spawn(command.stdout(Stdio::piped()));
        // dd fills its buffer before it writes the first byte, and then blocks on the pipe.
        neighbour.0.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("dd has its memory");
        neighbour
    }

    /// Words in front of the server's command. In a cgroup the server must find its limit by itself.
    pub fn launcher(&self) -> Vec<String> {
        let Some(group) = &self.group else {
            return vec!["env".to_owned(), format!("JVMFLAGS=-Dzookeeper.memoryLimit={}", self.limit_bytes)];
        };
        let script = r#"echo $$ > "$0/cgroup.procs" && exec "$@""#;
        ["/bin/sh", "-c", script, group.path.to_str().expect("UTF-8")].map(String::from).to_vec()
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let Some(group) = &self.group else { return };
        if std::thread::panicking() {
            let rows = group.read(group.files.events) + &group.read("memory.stat");
            let rows = rows.lines().filter(|row| !row.ends_with(" 0") && !row.starts_with("total_"));
            eprintln!(
                "--- the cgroup of {} bytes ---\n{}",
                self.limit_bytes,
                Vec::from_iter(rows).join(", ")
            );
        }
        // `wait` closes the shell's input.
        if self.remover.as_mut().is_some_and(|shell| !shell.wait().is_ok_and(|status| status.success())) {
            eprintln!("a cgroup is left: {:?}", group.path);
        }
    }
}

/// Starts a shell that removes the cgroup at the end of its input, and therefore also if the test's process group is killed.
fn spawn_remover(group: &Path) -> Child {
    let script = r#"trap '' HUP INT TERM; cat
        for round in $(seq 100); do rmdir "$0" && exit 0; kill -9 $(cat "$0/cgroup.procs"); sleep 0.1; done; exit 1"#;
    Command::new("/bin/sh")
        .args(["-c", script])
        .arg(group)
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("a shell")
}

/// The nearest cgroup whose children can have a memory limit. In v2, a cgroup that contains processes cannot
/// limit its children, unless it is the root.
fn parent_in_v2(own: &str) -> Result<PathBuf, String> {
    let limits_children = |group: &PathBuf| {
        fs::read_to_string(group.join("cgroup.subtree_control")).is_ok_and(|names| names.contains("memory"))
    };
    let mut groups = Path::new(own).ancestors().map(|group| Path::new("/sys/fs/cgroup").join(group));
    groups.find(limits_children).ok_or_else(|| "no cgroup enables the memory controller".to_owned())
}

fn make_group(limit_bytes: u64) -> Result<Group, String> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let memberships = fs::read_to_string("/proc/self/cgroup").map_err(|error| error.to_string())?;
    let own = |mark: &str| memberships.lines().find_map(|line| Some(line.split_once(mark)?.1));
    let (parent, files) = match (own(":memory:/"), own("0::/")) {
        (Some(own), _) => (Path::new("/sys/fs/cgroup/memory").join(own), &V1),
        (None, Some(own)) => (parent_in_v2(own)?, &V2),
        (None, None) => return Err("this process is in none".to_owned()),
    };
    let group =
        parent.join(format!("zkfast-test-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed)));
    fs::create_dir(&group).map_err(|error| error.to_string())?;
    if let Err(error) = fs::write(group.join(files.limit), limit_bytes.to_string()) {
        let _ = fs::remove_dir(&group);
        return Err(format!("{}: {error}", files.limit));
    }
    // A kernel without swap lacks the file.
    let _ = fs::write(group.join(files.swap), "0");
    Ok(Group { path: group, files })
}
