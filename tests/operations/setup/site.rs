//! Three hosts, zoo1 to zoo3, and an operator's machine, each with a shell.

use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
};
use support::{Ran, network::Network, script};

/// The operator's machine, where a host's number is asked for.
pub const OPERATOR: usize = 0;

/// What every machine's /etc/hosts has at first.
pub const HOSTS: &str = "127.0.0.1 localhost\n10.99.0.1 zoo1\n10.99.0.2 zoo2\n10.99.0.3 zoo3\n";

/// The `zoo.cfg` of the usual installation guide.
pub const STOCK: &str = "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir=$PWD/data\nclientPort=2181\n\
                         server.1=zoo1:2888:3888\nserver.2=zoo2:2888:3888\nserver.3=zoo3:2888:3888\n";

/// `await COMMAND` repeats it until it succeeds, for about 30 s at most.
const FUNCTIONS: &str = r#"set -e
await() { for try in $(seq 600); do if "$@" > /dev/null 2>&1; then return; fi; sleep 0.05; done; "$@"; }
"#;

/// The last table of servers in a command's output.
pub trait ServerTable {
    /// The column ROLE.
    fn roles(&self) -> Vec<&str>;
    /// Asserts one leader and two followers, and returns the leader's id.
    fn leader(&self) -> usize;
}

impl ServerTable for Ran {
    fn roles(&self) -> Vec<&str> {
        let table = self.out.rsplit("ZNODES\n").next().unwrap_or_default();
        table
            .lines()
            .map_while(|line| line.split("  ").filter(|cell| !cell.is_empty()).nth(2).map(str::trim))
            .collect()
    }

    #[track_caller]
    fn leader(&self) -> usize {
        let mut roles = self.roles();
        let leader = roles.iter().position(|role| *role == "leader");
        roles.sort_unstable();
        assert_eq!(roles, ["follower", "follower", "leader"], "{}{}", self.out, self.err);
        leader.expect("a leader") + 1
    }
}

/// Every machine sees a directory of its own at the same path, and works there.
pub struct Site {
    // First, so that the servers end before their files go.
    pub network: Network,
    root: tempfile::TempDir,
}

impl Site {
    /// `None`, and the test is skipped, on a machine that does not allow it.
    pub fn new() -> Option<Self> {
        let skip = |why: &String| {
            support::skip::because(format!("this machine does not let the test make hosts: {why}"))
        };
        let site = Self { network: Network::new().inspect_err(skip).ok()?, root: support::directory() };
        fs::set_permissions(site.root(), fs::Permissions::from_mode(0o755)).expect("a mode");
        for dir in ["bin", "own", "0", "1", "2", "3"] {
            fs::create_dir(site.root().join(dir)).expect("a directory");
        }
        symlink(support::program(), site.root().join("bin/zkfast")).expect("a link");
        for host in 0..=3 {
            fs::write(site.root().join(format!("hosts{host}")), HOSTS).expect("a file");
            site.ok(host, &format!("cd ..; mount --bind hosts{host} /etc/hosts; mount --bind {host} own"));
        }
        Some(site)
    }

    pub fn root(&self) -> &Path {
        self.root.path()
    }

    /// Where the test finds what `host` has in its working directory.
    pub fn files(&self, host: usize) -> PathBuf {
        self.root().join(host.to_string())
    }

    /// Runs a script on host 1, 2 or 3, or on the [`OPERATOR`]'s machine.
    pub fn run(&self, host: usize, script: &str) -> Ran {
        let namespace = if host == OPERATOR { &self.network.hub } else { &self.network.hosts[host - 1] };
        let mut shell = namespace.command("sh", &self.root().join("own"));
        let path = format!("{}:{}", self.root().join("bin").display(), support::tools::search_path());
        let begun = std::time::Instant::now();
        let output = script::run(
            shell.arg("-c").arg(format!("{FUNCTIONS}{script}")).env("PATH", path).env_remove("SSH_AUTH_SOCK"),
        );
        println!(
            "{:5.1} s on {host}: {}",
            begun.elapsed().as_secs_f64(),
            script.trim().lines().next().unwrap_or_default()
        );
        output
    }

    /// The same for a script that must succeed.
    #[track_caller]
    pub fn ok(&self, host: usize, script: &str) -> Ran {
        self.run(host, script).expect(0, &[])
    }

    /// Gives `host` this `zoo.cfg`, and a data directory with nothing but its `myid`.
    pub fn configure(&self, host: usize, config: &str) {
        self.ok(
            host,
            &format!("rm -rf data; mkdir data; echo {host} > data/myid; cat > zoo.cfg <<END\n{config}END"),
        );
    }
}
