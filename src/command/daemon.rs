//! A server in the background: `start` and `stop`, the file with its process id, the file with its output.
//!
//! Files are where `zkServer.sh` has them: `$ZOOPIDFILE` or `dataDir/zookeeper_server.pid`, without a newline, so that
//! either program stops what the other has started. Output goes to `zookeeper-<user>-server-<host>.out` in
//! `$ZOO_LOG_DIR`, or in `dataDir` if that is not set.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};

use super::scripts::{Installation, Script};
use crate::{config::Environment, storage::lock};

/// `zkServer.sh` looks after a second whether the process still lives, and calls that started.
const START_WAIT: Duration = Duration::from_secs(1);

/// How long `stop` waits for the end of the process.
const STOP_WAIT_S: i64 = 20;

/// An output file that is larger than this at a start is set aside as `.1`: log lines are not thrown away, and not
/// kept for ever.
const OUTPUT_BYTES_MAX: u64 = 256 << 20;

/// What the child says on its standard output when it is up.
const STARTED: &[u8] = b"STARTED\n";

/// A server that is started and stopped in the background.
pub struct Daemon {
    config: PathBuf,
    options: Vec<OsString>,
    data_dir: PathBuf,
    log_dir: Option<PathBuf>,
    may_create: bool,
    pid_file: PathBuf,
    output: PathBuf,
}

impl Daemon {
    /// Of this configuration file; `options` are further words for its command line.
    pub fn new(
        config: PathBuf,
        options: Vec<OsString>,
        data_dir: PathBuf,
        log_dir: Option<PathBuf>,
        environment: &Environment,
    ) -> Self {
        let pid_file =
            environment.path("ZOOPIDFILE").unwrap_or_else(|| data_dir.join("zookeeper_server.pid"));
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let user = environment.get("USER").unwrap_or_default();
        let name = format!("zookeeper-{}-server-{host}.out", user.to_string_lossy());
        let output = environment.path("ZOO_LOG_DIR").unwrap_or_else(|| data_dir.clone()).join(name);
        let may_create = environment.get("ZOO_DATADIR_AUTOCREATE_DISABLE").is_none();
        Self { config, options, data_dir, log_dir, may_create, pid_file, output }
    }

    /// The command line of the background process, as a shell would read it.
    pub fn command_line(&self) -> String {
        let command = self.command();
        let words = std::iter::once(command.get_program()).chain(command.get_args());
        let quoted: Vec<String> = words.map(|word| format!("\"{}\"", word.to_string_lossy())).collect();
        format!("{} > \"{}\" 2>&1 < /dev/null", quoted.join(" "), self.output.display())
    }

    fn command(&self) -> Command {
        let program = std::env::current_exe().unwrap_or_else(|_| "zkfast".into());
        let mut command = Command::new(&program);
        // A copy of the program under the script's name takes nothing but verbs.
        if Script::named(&program).is_some() {
            command.arg("start-foreground");
        }
        if let Some(installation) = Installation::of_process() {
            command.env("ZOOBINDIR", installation.bin);
        }
        command.args(&self.options).arg("--config").arg(&self.config);
        command
    }

    /// Starts the server unless it runs. Exit code 1 if it runs or ends at once.
    pub fn start(&self) -> ExitCode {
        if !self.may_create {
            let txnlog = self.log_dir.as_deref().map(|dir| ("txnlog", dir));
            for (kind, dir) in [("data", self.data_dir.as_path())].into_iter().chain(txnlog) {
                if !dir.join("version-2").is_dir() {
                    let shown = dir.display();
                    println!(
                        "ZooKeeper {kind} directory is missing at {shown} fix the path or run initialize"
                    );
                    return ExitCode::FAILURE;
                }
            }
        }
        print!("Starting zookeeper ... ");
        flush();
        if let Some(pid) = self.running() {
            println!("already running as process {pid}.");
            return ExitCode::FAILURE;
        }
        match self.spawn() {
            Ok(true) => {
                println!("STARTED");
                ExitCode::SUCCESS
            }
            Ok(false) => {
                println!("FAILED TO START");
                eprintln!("zkfast: {}", self.last_words());
                ExitCode::FAILURE
            }
            Err(error) => {
                println!("SERVER DID NOT START");
                eprintln!("zkfast: {error}");
                ExitCode::FAILURE
            }
        }
    }

    /// Is the server up, or does it still live after a second?
    fn spawn(&self) -> io::Result<bool> {
        let named = |path: &Path, error: io::Error| {
            io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display()))
        };
        for path in [&self.pid_file, &self.output] {
            let dir = path.parent().unwrap_or(Path::new("."));
            fs::create_dir_all(dir).map_err(|error| named(dir, error))?;
        }
        let output = self.open_output().map_err(|error| named(&self.output, error))?;
        let mut child = self
            .command()
            .arg("--detached")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(output)
            .spawn()?;
        let write = || fs::write(&self.pid_file, child.id().to_string());
        // A file that root has left can be replaced where it cannot be written.
        if let Err(error) =
            write().or_else(|error| fs::remove_file(&self.pid_file).map_or(Err(error), |()| write()))
        {
            // Nobody could stop it by its verb.
            child.kill()?;
            child.wait()?;
            return Err(named(&self.pid_file, error));
        }
        let is_up = wait_until_up(&mut child)?;
        if !is_up {
            fs::remove_file(&self.pid_file).map_err(|error| named(&self.pid_file, error))?;
        }
        Ok(is_up)
    }

    fn open_output(&self) -> io::Result<File> {
        if fs::metadata(&self.output).is_ok_and(|facts| facts.len() > OUTPUT_BYTES_MAX) {
            let mut aside = self.output.clone().into_os_string();
            aside.push(".1");
            fs::rename(&self.output, aside)?;
        }
        OpenOptions::new().create(true).append(true).open(&self.output)
    }

    /// Why the server ended, for the process that started it.
    fn last_words(&self) -> String {
        let text = fs::read(&self.output).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let last = text.lines().rev().find_map(|line| line.strip_prefix("zkfast: "));
        let place = self.output.display();
        last.map_or_else(|| format!("see {place}"), |line| format!("{line} (from {place})"))
    }

    /// Stops the server and waits for its end. Always exit code 0, as scripts expect of `zkServer.sh stop`.
    pub fn stop(&self) -> ExitCode {
        print!("Stopping zookeeper ... ");
        flush();
        match (self.running(), fs::read_to_string(&self.pid_file)) {
            // One in the foreground has no file, and is left to the supervisor that watches over it.
            (Some(pid), text) if text.is_ok() || words_of(pid).contains(&"--detached".into()) => {
                if let Err(error) = terminate(pid) {
                    // Its file stays, for somebody who may.
                    println!("FAILED TO STOP");
                    eprintln!("zkfast: cannot stop process {pid}: {error}");
                    return ExitCode::SUCCESS;
                }
            }
            (_, Ok(text)) => eprintln!(
                "zkfast: nothing was stopped: '{}' in {} is no process of this server",
                text.trim(),
                self.pid_file.display()
            ),
            (_, Err(_)) => {
                println!("no zookeeper to stop (could not find file {})", self.pid_file.display());
                return ExitCode::SUCCESS;
            }
        }
        if let Err(error) = fs::remove_file(&self.pid_file)
            && error.kind() != io::ErrorKind::NotFound
        {
            eprintln!("zkfast: cannot remove {}: {error}", self.pid_file.display());
        }
        println!("STOPPED");
        ExitCode::SUCCESS
    }

    /// The process that serves this configuration. A number in a file may be that of any other process by now, after a
    /// restart of the machine or of a container.
    fn running(&self) -> Option<i32> {
        let text = fs::read_to_string(&self.pid_file).unwrap_or_default();
        let locked = self.data_dir.join("version-2");
        let told = [text.trim().parse().ok(), lock::last_holder(&locked)];
        told.into_iter().flatten().find(|pid| lock::is_held_by(&locked, *pid) || self.is_command_of(*pid))
    }

    /// Was this process started to serve this configuration? So a server is known that has not locked its directory: one
    /// of Apache's, one that begins, or another user's.
    fn is_command_of(&self, pid: i32) -> bool {
        let words = words_of(pid);
        let words: Vec<_> = words.iter().map(PathBuf::as_path).collect();
        // This very command, or what runs it: in a container the same numbers come again at each start.
        if ["start", "stop", "restart", "status"].iter().any(|verb| words.contains(&Path::new(verb))) {
            return false;
        }
        let own = std::env::current_exe().ok();
        let is_server = words.iter().any(|word| {
            let name = word.file_name();
            let is_own = name.is_some() && name == own.as_deref().and_then(Path::file_name);
            is_own || word.to_string_lossy().starts_with("org.apache.zookeeper.server.")
        });
        // Relative to where that process works, if we may know it.
        let place = fs::read_link(format!("/proc/{pid}/cwd")).unwrap_or_default();
        let config = self.config.canonicalize().ok();
        is_server
            && config.is_some()
            && words.iter().any(|word| place.join(word).canonicalize().ok() == config)
            && self.is_data_dir_of(&words, &place)
    }

    /// Whether the process that was started with these words, in this place, has the data directory of this server. Servers with
    /// one configuration file may have a directory each, where `dataDir` is a relative path.
    fn is_data_dir_of(&self, words: &[&Path], place: &Path) -> bool {
        let given = |words: &[&Path]| {
            let behind = |(at, word): (usize, &&Path)| match word.to_str()?.strip_prefix("--data-dir")? {
                "" => words.get(at + 1).map(|dir| dir.to_path_buf()),
                dir => dir.strip_prefix('=').map(PathBuf::from),
            };
            words.iter().enumerate().find_map(behind)
        };
        let own: Vec<&Path> = self.options.iter().map(Path::new).collect();
        let theirs = match (given(&own), given(words)) {
            (None, None) => self.data_dir.clone(),
            (Some(_), Some(theirs)) => theirs,
            _ => return false,
        };
        let is_known = theirs.is_absolute() || place.is_absolute();
        let own = self.data_dir.canonicalize().ok();
        is_known && own.is_some() && place.join(theirs).canonicalize().ok() == own
    }
}

/// A broken standard output is no reason to leave a server half started.
fn flush() {
    let _ = io::stdout().flush();
}

/// SIGTERM, and the end of the process, or a line that it is not there yet.
fn terminate(shown: i32) -> io::Result<()> {
    // 0 and below are groups of processes.
    let Some(pid) = Pid::from_raw(shown).filter(|_| shown > 0) else { return Ok(()) };
    let unless_gone =
        |error| if error == rustix::io::Errno::SRCH { Ok(()) } else { Err(io::Error::from(error)) };
    let Ok(process) = pidfd_open(pid, PidfdFlags::empty()) else {
        return kill_process(pid, Signal::TERM).or_else(unless_gone);
    };
    pidfd_send_signal(&process, Signal::TERM).or_else(unless_gone)?;
    let mut wanted = [PollFd::new(&process, PollFlags::IN)];
    let limit = Timespec { tv_sec: STOP_WAIT_S, tv_nsec: 0 };
    if poll(&mut wanted, Some(&limit)) == Ok(0) {
        eprintln!("zkfast: process {shown} is still busy with its end after {STOP_WAIT_S} s");
    }
    Ok(())
}

/// The command line of a process; empty if there is none.
fn words_of(pid: i32) -> Vec<PathBuf> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    line.split(|byte| *byte == 0).map(|word| OsStr::from_bytes(word).into()).collect()
}

/// True as soon as the child says that it is up, or if it still lives after [`START_WAIT`]; false if it ended.
fn wait_until_up(child: &mut Child) -> io::Result<bool> {
    let mut words = child.stdout.take().expect("its standard output is a pipe");
    let (tell, told) = mpsc::channel();
    // Ends with the child's word, with the child, or with this process, which is about to end.
    std::thread::spawn(move || {
        let mut heard = [0; STARTED.len()];
        let is_up = words.read_exact(&mut heard).is_ok() && heard == STARTED;
        let _ = tell.send(is_up);
    });
    match told.recv_timeout(START_WAIT) {
        Ok(true) => Ok(true),
        Ok(false) => {
            child.wait()?;
            Ok(false)
        }
        Err(_) => Ok(child.try_wait()?.is_none()),
    }
}

/// Leaves the session of the terminal, so that its end is not ours.
pub fn detach() {
    if let Err(error) = rustix::process::setsid() {
        eprintln!("zkfast: cannot leave the terminal's session: {error}");
    }
}

/// Tells the process that waits in [`Daemon::start`] that the server is up.
pub fn announce(is_detached: bool) {
    if is_detached {
        // Nobody may be waiting any more.
        let _ = io::stdout().write_all(STARTED).and_then(|()| io::stdout().flush());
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

    /// Danger: after a restart of the machine `stop` ends whichever process has the number now, and `start` refuses.
    #[test]
    fn a_number_that_another_process_has_now_is_no_running_server() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let config = dir.path().join("zoo.cfg");
        fs::write(&config, "").expect("zoo.cfg");
        let daemon = daemon(config, dir.path());
        let own = i32::try_from(std::process::id()).expect("a pid");
        for number in [own, 1, 0, -1, i32::MAX] {
            fs::write(&daemon.pid_file, number.to_string()).expect("a pid file");
            assert_eq!(daemon.running(), None, "{number}");
        }
        // The lock knows better than the file.
        let locked = dir.path().join("version-2");
        fs::create_dir(&locked).expect("a directory");
        let lock = lock::DirectoryLock::take(&locked).expect("a lock");
        assert_eq!(daemon.running(), Some(own));
        drop(lock);
        assert_eq!(daemon.running(), None);
    }

    #[test]
    fn a_command_line_is_printed_as_a_shell_reads_it() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let daemon = daemon("/etc/zoo.cfg".into(), dir.path());
        let text = daemon.command_line();
        assert!(text.contains("\"--cores\" \"2\" \"--config\" \"/etc/zoo.cfg\" > \""), "{text}");
        assert!(text.ends_with("2>&1 < /dev/null") && text.contains("-server-"), "{text}");
    }
}
