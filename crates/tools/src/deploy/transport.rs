//! Runs a shell script on a server's host, over ssh or on this machine, with a time limit.
//!
//! The remote command is always [`BOOTSTRAP`]. The script and its variables are sent on standard input, so
//! the login shell never parses a user's text. All scripts for one host share one connection, because
//! firewalls limit how often ssh may connect.

use std::{
    collections::BTreeSet,
    fs::Permissions,
    io::{self, IsTerminal, Read, Write},
    os::{
        fd::AsFd,
        unix::{fs::PermissionsExt, process::CommandExt},
    },
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, Signal, kill_process_group},
};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use super::{arguments::EnsembleArguments, servers::Server};
use zkfast_config::StartError;
use zkfast_host::{
    parallel::in_parallel,
    text::{printable, shell_word},
};

/// Reads the script's length, then the script, and leaves the rest of standard input to it. A script that was cut off is not run.
const BOOTSTRAP: &str =
    r#"read -r n; s=$(dd bs=1 count=$n 2>/dev/null); case $s in *"exit 0") eval "$s";; esac; exit 1"#;

/// Separates a script's output from anything that a login script has printed before it.
const MARKER: &str = "-- zkfast ensemble --";

const NO_MESSAGE: &str = "it ended without a message";

/// The limit on a script's output. The longest valid output is a zoo.cfg.
const OUTPUT_BYTES_MAX: usize = 4 << 20;

/// How long ssh may take to connect, unless `--timeout` is shorter.
const CONNECT_SECONDS: u64 = 10;

/// How long a running script has to end after Ctrl-C.
const INTERRUPT_GRACE: Duration = Duration::from_secs(10);

/// Settings for interactive logins and tunnels that keep a script from running, each with its neutral value. An older ssh refuses
/// these options, so one is passed only if `ssh -G` prints it.
const NEUTRAL_SETTINGS: [(&str, &str); 4] = [
    ("remotecommand", "none"),
    ("sessiontype", "default"),
    ("stdinnull", "no"),
    ("forkafterauthentication", "no"),
];

pub(super) struct ShellJob<'a> {
    pub(super) script: &'a str,
    pub(super) variables: Vec<(&'static str, String)>,
    /// The script's standard input.
    pub(super) input: Box<dyn Read + 'a>,
    /// Whether the script runs to its end in spite of Ctrl-C.
    pub(super) must_finish: bool,
    /// The time that the script may take beyond `--timeout`.
    pub(super) extra_time: Duration,
}

impl<'a> ShellJob<'a> {
    pub(super) fn new(script: &'a str) -> Self {
        Self {
            script,
            variables: Vec::new(),
            input: Box::new(io::empty()),
            must_finish: false,
            extra_time: Duration::ZERO,
        }
    }

    /// Sets a shell variable for the script.
    pub(super) fn with(mut self, name: &'static str, value: impl ToString) -> Self {
        self.variables.push((name, value.to_string()));
        self
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    /// No connection, a lost one, or no reply in time.
    #[error("cannot be reached: {0}")]
    Unreachable(String),
    /// The script failed, with this message.
    #[error("{0}")]
    Failed(String),
    /// The user has pressed Ctrl-C.
    #[error("interrupted")]
    Interrupted,
}

/// Runs scripts on the hosts, over ssh or locally.
pub(super) struct Transport {
    ssh_config: Option<PathBuf>,
    pub(super) timeout: Duration,
    /// Names this run's staging directories.
    token: String,
    /// This program, which the servers on this machine run.
    pub(super) own_program: PathBuf,
    interrupted: Arc<AtomicBool>,
    /// Holds the sockets of the shared connections.
    sockets: Option<tempfile::TempDir>,
    /// The servers whose connection is shared.
    shared: Vec<Server>,
    /// The options for [`NEUTRAL_SETTINGS`].
    overrides: BTreeSet<String>,
}

impl Drop for Transport {
    fn drop(&mut self) {
        in_parallel(&self.shared, |server| self.ssh(server, &["-O", "exit"]).output());
    }
}

impl Transport {
    /// Also handles signals: the first Ctrl-C requests an orderly end, and the second ends the process.
    pub(super) fn new(arguments: &EnsembleArguments, servers: &[Server]) -> Result<Self, StartError> {
        let interrupted = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register_conditional_default(signal, Arc::clone(&interrupted))
                .map_err(StartError::signals)?;
        }
        // Under nohup SIGHUP stays ignored.
        for signal in [SIGINT, SIGTERM].into_iter().chain(io::stderr().is_terminal().then_some(SIGHUP)) {
            signal_hook::flag::register(signal, Arc::clone(&interrupted)).map_err(StartError::signals)?;
        }
        let own_program = std::env::current_exe().map_err(|error| {
            StartError::new(format!("cannot find this program's file: {error}"), "Mount /proc.")
        })?;
        // Socket paths have a low length limit, and ssh expands some characters in them.
        let is_usable = |dir: &tempfile::TempDir| {
            dir.path().to_str().is_some_and(|path| path.len() < 80 && shell_word(path) == path)
        };
        let private = || {
            tempfile::Builder::new()
                .prefix("zkfast-")
                .permissions(Permissions::from_mode(0o700))
                .tempdir()
                .ok()
        };
        let mut transport = Self {
            sockets: arguments.hosts.as_ref().and_then(|_| private()).filter(is_usable),
            shared: Vec::new(),
            overrides: BTreeSet::new(),
            ssh_config: arguments.ssh_config.clone(),
            timeout: Duration::from_secs(arguments.timeout.into()),
            token: format!("{:016x}", fastrand::u64(..)),
            own_program,
            interrupted,
        };
        for server in servers.iter().filter(|server| server.ssh.is_some()) {
            let Ok(output) = transport.ssh(server, &["-G"]).output() else { continue };
            let settings = String::from_utf8_lossy(&output.stdout);
            let has = |name: &str| settings.contains(&format!("\n{name} "));
            let known = NEUTRAL_SETTINGS.iter().filter(|(name, _)| has(name));
            transport.overrides.extend(known.map(|(name, value)| format!("-o{name}={value}")));
            // Keep the user's own ControlPath. It may be the only way to log in without a second factor.
            if transport.sockets.is_some() && !has("controlpath") {
                transport.shared.push(server.clone());
            }
        }
        Ok(transport)
    }

    pub(super) fn is_interrupted(&self) -> bool {
        self.interrupted.load(Relaxed)
    }

    /// Runs `prelude.sh` and the job's script on the host of `server`. Returns the script's standard output.
    pub(super) fn run(&self, server: &Server, job: ShellJob<'_>) -> Result<Vec<u8>, Failure> {
        let program =
            if server.ssh.is_none() { self.own_program.display().to_string() } else { String::new() };
        let common = [("dir", server.dir.clone()), ("program", program), ("token", self.token.clone())];
        let assign = |(name, value): &(&str, String)| format!("{name}={}\n", shell_word(value));
        let variables: String = common.iter().chain(&job.variables).map(assign).collect();
        let script = format!(
            "{variables}printf '\\n%s\\n' '{MARKER}'\n{}\n{}\nexit 0",
            include_str!("prelude.sh"),
            job.script
        );
        let input = io::Cursor::new(format!("{}\n{script}", script.len())).chain(job.input);

        let mut command = self.command(server);
        // In its own process group, the child does not receive the terminal's Ctrl-C.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(|error| {
            let fix = if server.ssh.is_some() { " Install OpenSSH's client." } else { "" };
            Failure::Failed(format!("cannot run {}: {error}.{fix}", command.get_program().display()))
        })?;
        let outcome = self.communicate(&mut child, input, self.timeout + job.extra_time, job.must_finish);
        if outcome.is_err() {
            let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
        }
        let code = child.wait().ok().and_then(|status| status.code());
        let (out, err) = outcome?;
        let marker = format!("\n{MARKER}\n");
        let start = memchr::memmem::find(&out, marker.as_bytes()).map(|at| at + marker.len());
        match (code, start) {
            (Some(0), Some(start)) => Ok(out[start..].to_vec()),
            // ssh exits with 255 for its own errors.
            (Some(255) | None, _) if server.ssh.is_some() => {
                Err(Failure::Unreachable(ssh_reason(server, &message(&err))))
            }
            (_, None) => {
                Err(Failure::Failed(format!("its user cannot run sh: {}", message(&[out, err].concat()))))
            }
            (_, Some(_)) => Err(Failure::Failed(message(&err))),
        }
    }

    fn command(&self, server: &Server) -> Command {
        if server.ssh.is_some() {
            let mut ssh = self.ssh(server, &["-T"]);
            ssh.arg(format!("sh -c '{BOOTSTRAP}'"));
            return ssh;
        }
        let mut shell = Command::new("sh");
        // These would give all servers one pid file and one log.
        shell.args(["-c", BOOTSTRAP]).env_remove("ZOOPIDFILE").env_remove("ZOO_LOG_DIR");
        // These files may belong to another ensemble, or be relative to this directory.
        shell.env_remove("ZKFAST_CA").env_remove("ZKFAST_CERT").env_remove("ZKFAST_CLIENT_CONFIGURATION");
        shell
    }

    /// The ssh command for `server`, with `flags` and without a remote command.
    fn ssh(&self, server: &Server, flags: &[&str]) -> Command {
        let mut ssh = Command::new("ssh");
        if let Some(file) = &self.ssh_config {
            ssh.arg("-F").arg(file);
        }
        ssh.arg(format!("-oConnectTimeout={}", self.timeout.as_secs().min(CONNECT_SECONDS)));
        ssh.args([
            "-oBatchMode=yes",
            "-oServerAliveInterval=5",
            "-oServerAliveCountMax=3",
            "-oClearAllForwardings=yes",
        ]);
        ssh.args(&self.overrides);
        // The ssh for a jump host does not inherit BatchMode. Its prompt on the terminal would suspend the whole background process
        // group, so prompts go to a program that declines them.
        if std::env::var_os("SSH_ASKPASS_REQUIRE").is_none_or(|mode| mode == "never") {
            ssh.env("SSH_ASKPASS_REQUIRE", "force").env("SSH_ASKPASS", "false");
        }
        if let Some(sockets) = self.sockets.as_ref().filter(|_| self.shared.contains(server)) {
            ssh.arg(format!("-oControlPath={}/{}", sockets.path().display(), server.id));
            // If this process is killed, the connection ends by itself.
            ssh.args(["-oControlMaster=auto", "-oControlPersist=60"]);
        }
        ssh.args(flags).arg("--").args(&server.ssh);
        ssh
    }

    /// Writes the child's input and collects stdout and stderr until it exits. The timeout restarts whenever the child accepts
    /// input, so a large transfer does not time out while it makes progress.
    fn communicate(
        &self,
        child: &mut Child,
        mut input: impl Read,
        limit: Duration,
        must_finish: bool,
    ) -> Result<(Vec<u8>, Vec<u8>), Failure> {
        let broken = |error: io::Error| Failure::Failed(format!("cannot talk to it: {error}"));
        let mut stdin = child.stdin.take();
        let (mut stdout, mut stderr) = (Output::new(child.stdout.take()), Output::new(child.stderr.take()));
        stdin
            .iter()
            .try_for_each(|pipe| rustix::io::ioctl_fionbio(pipe, true))
            .map_err(|error| broken(error.into()))?;
        let (mut pending, mut deadline) = (Vec::new(), Instant::now() + limit);
        loop {
            // Wait for the exit, because a master connection of ssh keeps the pipes open after it.
            let has_ended = child.try_wait().map_err(broken)?.is_some();
            stdout.read();
            stderr.read();
            if stdout.bytes.len() + stderr.bytes.len() > OUTPUT_BYTES_MAX {
                return Err(Failure::Failed(format!(
                    "its reply is longer than {} MiB",
                    OUTPUT_BYTES_MAX >> 20
                )));
            }
            if self.is_interrupted() && !must_finish {
                // Killing ssh does not stop a script that has started, which would then race with the rollback. Without
                // further input, the script ends by itself.
                (stdin, deadline) = (None, deadline.min(Instant::now() + INTERRUPT_GRACE));
                let has_started = memchr::memmem::find(&stdout.bytes, MARKER.as_bytes()).is_some();
                if has_ended || !has_started || Instant::now() > deadline {
                    return Err(Failure::Interrupted);
                }
            } else if has_ended {
                return Ok((stdout.bytes, stderr.bytes));
            } else if Instant::now() > deadline {
                return Err(Failure::Unreachable(format!(
                    "no reply within {} s (--timeout)",
                    limit.as_secs()
                )));
            }
            if let Some(pipe) = &mut stdin {
                if pending.is_empty() {
                    input.by_ref().take(64 << 10).read_to_end(&mut pending).map_err(broken)?;
                }
                match pipe.write(&pending) {
                    Ok(count @ 1..) => {
                        pending.drain(..count);
                        deadline = Instant::now() + limit;
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    // All is sent, or the child has ended and its output says why.
                    Ok(0) | Err(_) => stdin = None,
                }
            }
            let readable = [stdout.pipe.as_ref().map(AsFd::as_fd), stderr.pipe.as_ref().map(AsFd::as_fd)];
            let mut watched: Vec<_> =
                readable.iter().flatten().map(|pipe| PollFd::new(pipe, PollFlags::IN)).collect();
            watched.extend(stdin.as_ref().map(|pipe| PollFd::new(pipe, PollFlags::OUT)));
            let _ = poll(&mut watched, Some(&Timespec { tv_sec: 0, tv_nsec: 20_000_000 }));
        }
    }
}

/// One output of a child, read without blocking.
struct Output<Pipe> {
    /// `None` once it is closed.
    pipe: Option<Pipe>,
    bytes: Vec<u8>,
}

impl<Pipe: Read + AsFd> Output<Pipe> {
    fn new(pipe: Option<Pipe>) -> Self {
        Self { pipe: pipe.filter(|pipe| rustix::io::ioctl_fionbio(pipe, true).is_ok()), bytes: Vec::new() }
    }

    fn read(&mut self) {
        let Some(pipe) = &mut self.pipe else { return };
        let outcome = pipe.take(OUTPUT_BYTES_MAX as u64 + 1).read_to_end(&mut self.bytes);
        if !outcome.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            self.pipe = None;
        }
    }
}

/// zkfast's own message in what a host printed, or else the last line.
fn message(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let own = text.lines().rev().find_map(|line| line.strip_prefix("zkfast: "));
    let line = own.or_else(|| text.lines().rfind(|line| !line.trim().is_empty())).unwrap_or(NO_MESSAGE);
    printable(line.trim()).chars().take(2000).collect()
}

/// ssh's error message, with a hint for cases in which interactive ssh would have prompted.
fn ssh_reason(server: &Server, message: &str) -> String {
    let destination = server.ssh.as_deref().unwrap_or_default();
    let fix = match message {
        NO_MESSAGE => return "the connection was lost".to_owned(),
        _ if message.contains("Host key verification failed") => {
            format!(". Run ssh {destination} once, and check its host key")
        }
        _ if message.contains("Permission denied") => {
            format!(". No password is asked for: use ssh-copy-id {destination}, or ssh-add")
        }
        // ssh's name for the peer of a proxied connection. With a shared connection it discards the proxy's own message.
        _ if message.contains("UNKNOWN port 65535") => {
            format!(
                ". Its jump host or ProxyCommand failed. Run ssh {destination} once: it must log in without a prompt"
            )
        }
        _ => String::new(),
    };
    format!("{}{fix}", message.trim_end_matches('.'))
}
