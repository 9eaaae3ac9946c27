//! `zkfast start`, `stop` and `restart`: runs a server in the background, with a PID file and an output file.
//!
//! The PID file is that of `zkServer.sh`, so either program can stop what the other has started. It is
//! `$ZOOPIDFILE` or `dataDir/zookeeper_server.pid`, and has no newline. Output goes to
//! `zookeeper-<user>-server-<host>.out` in `$ZOO_LOG_DIR`, or in `dataDir` if that is not set.

use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::supervisor;
use crate::{
    files::{EXIT_CODE_WARNINGS, source_config::SourceConfig},
    spinner::with_spinner,
    text::table,
};
use zkfast_config::Environment;
use zkfast_host::{
    check::DaemonFacts,
    installation::scripts::{Installation, MAIN_CLASS, Script},
    launch::detached::{OUTPUT_BYTES_MAX, STARTED},
};
use zkfast_storage::{DataDirs, lock};

/// How long `start` waits for a server to load its data. After that it prints STILL STARTING and returns.
pub(crate) const LOAD_WAIT: Duration = Duration::from_secs(120);

/// How long `start` then waits for the quorum and election ports. By default the server exits sooner if a port is in use, but it
/// retries a host name that does not resolve indefinitely.
const PORTS_WAIT: Duration = Duration::from_secs(10);

/// How long `stop` waits for the end of the process.
pub(crate) const STOP_WAIT: Duration = Duration::from_secs(20);

/// How much of what a server has logged during its start is searched for warnings, and how many of them are shown.
const START_LOG_BYTES_MAX: u64 = 1 << 20;
const WARNINGS_SHOWN_MAX: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    Started,
    /// The process is running, but has not reached this state in time.
    StillWaitingTo(&'static str),
    Ended(ExitStatus),
}

/// A server that is started and stopped in the background.
pub struct Daemon {
    pub(crate) config: PathBuf,
    options: Vec<OsString>,
    pub(crate) data_dir: PathBuf,
    data_log_dir: Option<PathBuf>,
    may_create_data_dir: bool,
    pid_file: PathBuf,
    output_file: PathBuf,
}

impl Daemon {
    /// The daemon for this configuration file; `options` are extra arguments for its command line.
    pub fn new(
        config: PathBuf,
        options: Vec<OsString>,
        data_dir: PathBuf,
        data_log_dir: Option<PathBuf>,
        environment: &Environment,
    ) -> Self {
        let pid_file =
            environment.path("ZOOPIDFILE").unwrap_or_else(|| data_dir.join("zookeeper_server.pid"));
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let user = environment.get("USER").unwrap_or_default();
        let name = format!("zookeeper-{}-server-{host}.out", user.to_string_lossy());
        let output_file = environment.path("ZOO_LOG_DIR").unwrap_or_else(|| data_dir.clone()).join(name);
        let may_create_data_dir = environment.get("ZOO_DATADIR_AUTOCREATE_DISABLE").is_none();
        Self { config, options, data_dir, data_log_dir, may_create_data_dir, pid_file, output_file }
    }

    /// For `zkfast check`.
    pub(crate) fn facts(self) -> DaemonFacts {
        DaemonFacts { running: self.running_pid(), output: self.output_file, pid_file: self.pid_file }
    }

    /// The command line of the background process, as a shell would read it.
    pub(crate) fn command_line(&self) -> String {
        let command = self.command();
        let words = std::iter::once(command.get_program()).chain(command.get_args());
        let quoted: Vec<String> = words.map(|word| format!("\"{}\"", word.to_string_lossy())).collect();
        format!("{} > \"{}\" 2>&1 < /dev/null", quoted.join(" "), self.output_file.display())
    }

    fn command(&self) -> Command {
        let program = std::env::current_exe().unwrap_or_else(|_| "zkfast".into());
        let mut command = Command::new(&program);
        if is_apache_script() {
            command.arg(MAIN_CLASS);
        }
        // A binary that is named zkServer.sh requires a verb.
        if Script::named(&program).is_some() {
            command.arg("start-foreground");
        }
        if let Some(installation) = Installation::of_process() {
            command.env("ZOOBINDIR", installation.bin);
        }
        command.args(&self.options).arg("--config").arg(&self.config);
        command
    }

    /// Starts the server. Exit code 1 if it is running already, or exits before it has opened its ports.
    /// Exit code 3 if it has not opened them in time.
    pub fn start(&self) -> ExitCode {
        if !self.may_create_data_dir {
            let txnlog = self.data_log_dir.as_deref().map(|dir| ("txnlog", dir));
            for (kind, dir) in [("data", self.data_dir.as_path())].into_iter().chain(txnlog) {
                if !DataDirs::new(dir, None).snapshots.is_dir() {
                    let shown = dir.display();
                    println!(
                        "ZooKeeper {kind} directory is missing at {shown} fix the path or run initialize"
                    );
                    return ExitCode::FAILURE;
                }
            }
        }
        let report = |result: &str| table::print(&format!("Starting zookeeper ... {result}\n"));
        if let Some(pid) = self.running_pid() {
            report(&format!("already running as process {pid}."));
            return ExitCode::FAILURE;
        }
        match with_spinner("starting the server", || self.spawn()) {
            Ok((Outcome::Ended(status), logged)) => {
                report("FAILED TO START");
                show_warnings(&logged);
                let last = logged
                    .lines()
                    .rev()
                    .find_map(|line| line.strip_prefix("zkfast: ").or(message(line, "ERROR")));
                let reason = last.map_or_else(|| format!("the server ended with {status}"), str::to_owned);
                eprintln!("zkfast: {reason} (from {})", self.output_file.display());
                ExitCode::FAILURE
            }
            Ok((outcome, logged)) => {
                if let Outcome::StillWaitingTo(goal) = outcome {
                    report("STILL STARTING");
                    eprintln!(
                        "zkfast: the server runs, but has yet to {goal}. It goes on trying; zkfast status tells when it serves."
                    );
                } else {
                    report("STARTED");
                }
                show_warnings(&logged);
                eprintln!(
                    "Logging to {}",
                    std::path::absolute(&self.output_file).as_ref().unwrap_or(&self.output_file).display()
                );
                if outcome == Outcome::Started { ExitCode::SUCCESS } else { strict(EXIT_CODE_WARNINGS) }
            }
            Err(error) => {
                report("SERVER DID NOT START");
                eprintln!("zkfast: {error}");
                ExitCode::FAILURE
            }
        }
    }

    /// Spawns the server and waits for it. Returns the result, and what the server has logged meanwhile.
    fn spawn(&self) -> io::Result<(Outcome, String)> {
        // The PID file and the output are usually in `dataDir`, so Apache must not be using it.
        lock::await_vacancy(DataDirs::new(&self.data_dir, self.data_log_dir.as_deref()).distinct())
            .map_err(io::Error::other)?;
        let named = |path: &Path, error: io::Error| {
            io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display()))
        };
        for path in [&self.pid_file, &self.output_file] {
            let dir = path.parent().unwrap_or(Path::new("."));
            fs::create_dir_all(dir).map_err(|error| named(dir, error))?;
        }
        let output = self.open_output().map_err(|error| named(&self.output_file, error))?;
        let logged_before = output.metadata()?.len();
        let first = File::open(&self.output_file);
        let mut child = self
            .command()
            .arg("--detached")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(output)
            .spawn()?;
        let write = || fs::write(&self.pid_file, child.id().to_string());
        // If root has left a PID file that this user cannot write, replace it.
        if let Err(error) =
            write().or_else(|error| fs::remove_file(&self.pid_file).map_or(Err(error), |()| write()))
        {
            // Without a PID file, `stop` could not stop the server.
            child.kill()?;
            child.wait()?;
            return Err(named(&self.pid_file, error));
        }
        let outcome = wait_until_up(&mut child)?;
        // If two starts run concurrently, the PID file may belong to the other one by now.
        let is_own = || fs::read_to_string(&self.pid_file).is_ok_and(|text| text == child.id().to_string());
        if matches!(outcome, Outcome::Ended(_)) && is_own() {
            fs::remove_file(&self.pid_file).map_err(|error| named(&self.pid_file, error))?;
        }
        let logged = first.and_then(|first| self.logged_since(&first, logged_before));
        Ok((outcome, logged.unwrap_or_default()))
    }

    fn open_output(&self) -> io::Result<File> {
        if fs::metadata(&self.output_file).is_ok_and(|facts| facts.len() > OUTPUT_BYTES_MAX) {
            fs::rename(&self.output_file, self.output_file.with_added_extension("1"))?;
        }
        zkfast_storage::private::append(&self.output_file)
    }

    /// The output after `offset` in the file `first`, and in the next file if the log was rotated meanwhile.
    fn logged_since(&self, first: &File, offset: u64) -> io::Result<String> {
        let mut logged = read_end(first, offset)?;
        if let Ok(current) = File::open(&self.output_file)
            && current.metadata()?.ino() != first.metadata()?.ino()
        {
            logged += &read_end(&current, 0)?;
        }
        Ok(logged)
    }

    /// Whether this process was started by other means than `start`.
    fn is_in_foreground(&self, pid: i32) -> bool {
        let is_recorded = fs::read_to_string(&self.pid_file).is_ok_and(|text| text.trim().parse() == Ok(pid));
        !is_recorded && !command_line_of(pid).contains(&"--detached".into())
    }

    /// Stops and starts the server. A server in the foreground is left running, with exit code 1: its replacement would run outside
    /// its supervisor, perhaps as another user.
    pub(crate) fn restart(&self) -> ExitCode {
        if let Some(pid) = self.running_pid().filter(|pid| self.is_in_foreground(*pid)) {
            eprintln!("zkfast: nothing was restarted: {}", supervisor::advice(pid, "restart"));
            return ExitCode::FAILURE;
        }
        // If the server runs on, the start fails.
        let _ = self.stop();
        self.start()
    }

    /// Stops the server and waits for its end. Exit code 1 if the server runs on, or may do so.
    pub fn stop(&self) -> ExitCode {
        let report = |result: &str| table::print(&format!("Stopping zookeeper ... {result}\n"));
        let recorded = fs::read_to_string(&self.pid_file);
        let reason = if recorded.is_ok() { "stale file" } else { "could not find file" };
        let not_found = format!("no zookeeper to stop ({reason} {})", self.pid_file.display());
        let refuse = |cause: String| {
            report(if is_apache_script() { &not_found } else { "FAILED TO STOP" });
            eprintln!("zkfast: nothing was stopped: {cause}");
            strict(1)
        };
        match self.running_pid() {
            // A server in the foreground is left to its supervisor.
            Some(pid) if self.is_in_foreground(pid) => return refuse(supervisor::advice(pid, "stop")),
            Some(pid) => {
                if let Err(error) = with_spinner("stopping the server", || terminate(pid)) {
                    // Keep the PID file for the next attempt.
                    report("FAILED TO STOP");
                    eprintln!("zkfast: cannot stop process {pid}: {error}");
                    return strict(1);
                }
            }
            None => {
                if let Err(cause) = self.ensure_unused() {
                    return refuse(cause);
                }
                let Ok(text) = recorded else {
                    report(&not_found);
                    return ExitCode::SUCCESS;
                };
                eprintln!(
                    "zkfast: nothing was stopped: '{}' in {} is no process of this server",
                    text.trim(),
                    self.pid_file.display()
                );
            }
        }
        if let Err(error) = fs::remove_file(&self.pid_file)
            && error.kind() != io::ErrorKind::NotFound
        {
            eprintln!("zkfast: cannot remove {}: {error}", self.pid_file.display());
        }
        report("STOPPED");
        ExitCode::SUCCESS
    }

    /// Fails if a server that [`Self::running_pid`] cannot find uses the data, or may do so: an Apache
    /// without a PID file, or a server of another user, container or host.
    fn ensure_unused(&self) -> Result<(), String> {
        let dirs = DataDirs::new(&self.data_dir, self.data_log_dir.as_deref());
        if let Some(occupant) = lock::Occupant::find(&Vec::from_iter(dirs.distinct())) {
            return Err(format!("{}. Use its service manager or terminal to stop it.", occupant.describe()));
        }
        lock::refuse_other_host(&dirs.snapshots).map_err(|error| error.to_string())?;
        let problem =
            match File::open(dirs.snapshots.join(lock::LOCK_NAME)).map(|file| file.try_lock_shared()) {
                Ok(Err(TryLockError::WouldBlock)) => "is in use by a process of another user or container",
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    "is not readable, so its server may be running"
                }
                _ => return self.ensure_port_is_closed(),
            };
        Err(format!(
            "{} {problem}. Run this command where the server runs, as its user or as root.",
            dirs.snapshots.display()
        ))
    }

    /// The server may have been started with another `dataDir`, or with a relative one in another directory.
    fn ensure_port_is_closed(&self) -> Result<(), String> {
        let has_own_port = self.options.iter().any(|word| word.to_string_lossy().starts_with("--client-"));
        let config = SourceConfig::read(&self.config).filter(|_| !has_own_port);
        config.and_then(|config| config.open_port()).map_or(Ok(()), |address| {
            Err(format!(
                "no server uses {}, but one listens on {address}. Run this command in the directory in which that \
                 was started, and with the dataDir that it was started with.",
                self.data_dir.display()
            ))
        })
    }

    /// The PID of the server for this configuration. After a restart of the machine or container, the PID in the file may belong
    /// to an unrelated process.
    pub(crate) fn running_pid(&self) -> Option<i32> {
        let text = fs::read_to_string(&self.pid_file).unwrap_or_default();
        let locked = DataDirs::new(&self.data_dir, self.data_log_dir.as_deref()).snapshots;
        let candidates = [text.trim().parse().ok(), lock::last_holder(&locked)];
        candidates
            .into_iter()
            .flatten()
            .find(|pid| lock::is_held_by(&locked, *pid) || self.is_command_of(*pid))
    }

    /// Whether process `pid` was started to serve this configuration. This identifies a server without its directory lock: an
    /// Apache server, one that is still starting, or another user's.
    fn is_command_of(&self, pid: i32) -> bool {
        let words = command_line_of(pid);
        let words: Vec<_> = words.iter().map(PathBuf::as_path).collect();
        // Exclude this command itself and its wrappers: a container reuses the same PIDs at each start.
        if ["start", "stop", "restart", "status", "check"].iter().any(|verb| words.contains(&Path::new(verb)))
        {
            return false;
        }
        let own = std::env::current_exe().ok();
        let is_server = words.iter().any(|word| {
            let name = word.file_name();
            let is_own = name.is_some() && name == own.as_deref().and_then(Path::file_name);
            is_own || word.to_string_lossy().starts_with("org.apache.zookeeper.server.")
        });
        // Paths are relative to that process's working directory, if it is readable.
        let cwd = fs::read_link(format!("/proc/{pid}/cwd")).unwrap_or_default();
        let config = self.config.canonicalize().ok();
        is_server
            && config.is_some()
            && words.iter().any(|word| cwd.join(word).canonicalize().ok() == config)
            && self.is_data_dir_of(&words, &cwd)
    }

    /// Whether the process with these arguments and this working directory uses this server's data directory. Servers that share
    /// a configuration file can have different directories if `dataDir` is relative.
    fn is_data_dir_of(&self, words: &[&Path], cwd: &Path) -> bool {
        let data_dir_option = |words: &[&Path]| {
            let value_at = |(at, word): (usize, &&Path)| match word.to_str()?.strip_prefix("--data-dir")? {
                "" => words.get(at + 1).map(|dir| dir.to_path_buf()),
                dir => dir.strip_prefix('=').map(PathBuf::from),
            };
            words.iter().enumerate().find_map(value_at)
        };
        let own: Vec<&Path> = self.options.iter().map(Path::new).collect();
        let theirs = match (data_dir_option(&own), data_dir_option(words)) {
            (None, None) => self.data_dir.clone(),
            (Some(_), Some(theirs)) => theirs,
            _ => return false,
        };
        let is_known = theirs.is_absolute() || cwd.is_absolute();
        let own = self.data_dir.canonicalize().ok();
        is_known && own.is_some() && cwd.join(theirs).canonicalize().ok() == own
    }
}

/// Whether the program runs as `zkServer.sh`, whose callers expect Apache's messages and exit codes.
fn is_apache_script() -> bool {
    Script::of_process() == Some(Script::Server)
}

/// The exit `code` for a result that Apache's `zkServer.sh` ends with 0.
fn strict(code: u8) -> ExitCode {
    if is_apache_script() { ExitCode::SUCCESS } else { ExitCode::from(code) }
}

/// The end of an output file, from `offset` at the earliest, unless logrotate has truncated the file.
fn read_end(mut file: &File, offset: u64) -> io::Result<String> {
    let length = file.metadata()?.len();
    let offset = if offset > length { 0 } else { offset };
    file.seek(SeekFrom::Start(offset.max(length.saturating_sub(START_LOG_BYTES_MAX))))?;
    let mut bytes = Vec::new();
    file.take(START_LOG_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy_owned(bytes))
}

/// Sends SIGTERM and waits for the process to exit. Fails if it has not exited in time.
fn terminate(raw_pid: i32) -> io::Result<()> {
    // PIDs of 0 and below address process groups.
    let Some(pid) = Pid::from_raw(raw_pid).filter(|_| raw_pid > 0) else { return Ok(()) };
    match kill_process(pid, Signal::TERM) {
        Err(rustix::io::Errno::SRCH) => return Ok(()),
        Err(rustix::io::Errno::PERM) => {
            return Err(io::Error::other(
                "it belongs to another user. Run this command as that user or as root.",
            ));
        }
        sent => sent?,
    }
    // Polls, because some containers deny `pidfd_open`.
    let deadline = Instant::now() + STOP_WAIT;
    while !has_exited(raw_pid) {
        if Instant::now() > deadline {
            return Err(io::Error::other(format!(
                "it has not ended {} s after SIGTERM, and may still be writing a snapshot. To end it without \
                 losing an acknowledged write, run: kill -9 {raw_pid}",
                STOP_WAIT.as_secs()
            )));
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

/// A zombie keeps its ports and locks until its last thread has ended.
fn has_exited(pid: i32) -> bool {
    let Ok(status) = zkfast_procfs::Fields::read(format!("/proc/{pid}/status")) else { return true };
    status.text("State").is_some_and(|state| state.starts_with('Z')) && status.number("Threads") == Some(1)
}

/// The command line of a process; empty if there is none.
fn command_line_of(pid: i32) -> Vec<PathBuf> {
    zkfast_procfs::words(pid, "cmdline").into_iter().flatten().map(PathBuf::from).collect()
}

/// Waits until the child prints that it has opened all its ports, or exits.
fn wait_until_up(child: &mut Child) -> io::Result<Outcome> {
    let stdout = child.stdout.take().expect("its standard output is a pipe");
    let (sender, lines) = mpsc::channel();
    // The thread needs no join. It ends with the child's output, or with this short-lived process.
    std::thread::spawn(move || {
        BufReader::new(stdout).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    let (mut limit, mut goal) = (LOAD_WAIT, "load its data");
    loop {
        match lines.recv_timeout(limit) {
            Ok(line) if line == STARTED => return Ok(Outcome::Started),
            // Any other line reports that the data is loaded.
            Ok(_) => (limit, goal) = (PORTS_WAIT, "open its ports for the other servers"),
            Err(RecvTimeoutError::Disconnected) => return child.wait().map(Outcome::Ended),
            Err(RecvTimeoutError::Timeout) => {
                return Ok(child.try_wait()?.map_or(Outcome::StillWaitingTo(goal), Outcome::Ended));
            }
        }
    }
}

/// The message of a log line, if the line has this `level`.
fn message<'a>(line: &'a str, level: &str) -> Option<&'a str> {
    let (_, rest) = line.split_once("] - ")?;
    Some(rest.strip_prefix(level)?.split_once("] - ")?.1)
}

/// Repeats the warnings of a start on the terminal.
fn show_warnings(logged: &str) {
    for warning in logged.lines().filter_map(|line| message(line, "WARN")).take(WARNINGS_SHOWN_MAX) {
        eprintln!("Warning: {warning}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn daemon(config: PathBuf, data_dir: &Path) -> Daemon {
        Daemon::new(
            config,
            vec!["--cores".into(), "2".into()],
            data_dir.into(),
            None,
            &Environment::default(),
        )
    }

    /// Danger: after a reboot `stop` kills an unrelated process that has reused the PID, and `start` refuses.
    #[test]
    fn reused_pid_is_not_a_running_server() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let config = dir.path().join("zoo.cfg");
        fs::write(&config, "").expect("zoo.cfg");
        let daemon = daemon(config, dir.path());
        let own = i32::try_from(std::process::id()).expect("a pid");
        for number in [own, 1, 0, -1, i32::MAX] {
            fs::write(&daemon.pid_file, number.to_string()).expect("a pid file");
            assert_eq!(daemon.running_pid(), None, "{number}");
        }
        // The directory lock takes precedence over the PID file.
        let locked = dir.path().join("version-2");
        fs::create_dir(&locked).expect("a directory");
        let lock = lock::DirectoryLock::take(&locked).expect("a lock");
        assert_eq!(daemon.running_pid(), Some(own));
        drop(lock);
        assert_eq!(daemon.running_pid(), None);
    }

    #[test]
    fn printed_command_line_is_quoted_for_a_shell() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let daemon = daemon("/etc/zoo.cfg".into(), dir.path());
        let text = daemon.command_line();
        assert!(text.contains("\"--cores\" \"2\" \"--config\" \"/etc/zoo.cfg\" > \""), "{text}");
        assert!(text.ends_with("2>&1 < /dev/null") && text.contains("-server-"), "{text}");
    }
}
