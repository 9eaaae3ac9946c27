//! A memory limit for one server: a cgroup of the test's own where one can be made, else the key.

use std::{
    fs,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

/// It lies below the test's own cgroup, or beside it with cgroup v2. Drop it after its server.
pub struct Container {
    group: Option<PathBuf>,
    remover: Option<Child>,
    pub limit_bytes: u64,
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
        Self { remover: group.as_deref().map(spawn_remover), group, limit_bytes }
    }

    /// Words in front of the server's command. In a cgroup the server must find its limit by itself.
    pub fn launcher(&self) -> Vec<String> {
        let Some(group) = &self.group else {
            return vec!["env".to_owned(), format!("JVMFLAGS=-Dzookeeper.memoryLimit={}", self.limit_bytes)];
        };
        let script = r#"echo $$ > "$0/cgroup.procs" && exec "$@""#;
        ["/bin/sh", "-c", script, group.to_str().expect("UTF-8")].map(String::from).to_vec()
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // `wait` closes the shell's input.
        if self.remover.as_mut().is_some_and(|shell| !shell.wait().is_ok_and(|status| status.success())) {
            eprintln!("a cgroup is left: {:?}", self.group);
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

fn make_group(limit_bytes: u64) -> Result<PathBuf, String> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let memberships = fs::read_to_string("/proc/self/cgroup").map_err(|error| error.to_string())?;
    let own = |mark: &str| memberships.lines().find_map(|line| Some(line.split_once(mark)?.1));
    let (parent, limit, no_swap) = match (own(":memory:/"), own("0::/")) {
        (Some(own), _) => {
            (Path::new("/sys/fs/cgroup/memory").join(own), "memory.limit_in_bytes", "memory.swappiness")
        }
        (None, Some(own)) => (parent_in_v2(own)?, "memory.max", "memory.swap.max"),
        (None, None) => return Err("this process is in none".to_owned()),
    };
    let group =
        parent.join(format!("zkfast-test-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed)));
    fs::create_dir(&group).map_err(|error| error.to_string())?;
    if let Err(error) = fs::write(group.join(limit), limit_bytes.to_string()) {
        let _ = fs::remove_dir(&group);
        return Err(format!("{limit}: {error}"));
    }
    // A kernel without swap lacks the file.
    let _ = fs::write(group.join(no_swap), "0");
    Ok(group)
}
