//! Child processes that end with their test, also if it fails.

use crate::{DEADLINE, script};
use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    path::Path,
    process::{Child, Command, ExitStatus, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

/// A child that is killed when it is dropped.
pub struct Process(pub Child);

impl Process {
    pub fn spawn(command: &mut Command) -> Self {
        Self(command.spawn().unwrap_or_else(|error| panic!("cannot run {command:?}: {error}")))
    }

    /// Appends both outputs to `log`.
    pub fn logged(command: &mut Command, log: &Path) -> Self {
        let file = fs::File::options().create(true).append(true).open(log).expect("a log");
        Self::spawn(command.stdout(file.try_clone().expect("a second handle")).stderr(file))
    }

    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// Sends a signal by its name, such as `HUP`. The child must not have been waited for, so that the pid is still its own.
    pub fn signal(&self, name: &str) {
        let status = Command::new("/bin/sh").args(["-c", &format!("kill -{name} {}", self.id())]).status();
        assert!(status.is_ok_and(|status| status.success()), "SIG{name} to {}", self.id());
    }

    /// The exit status, if the process has ended.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().expect("the state of a child")
    }

    /// Waits for the process to end by itself.
    #[track_caller]
    pub fn ended(&mut self) -> ExitStatus {
        wait(&mut self.0, DEADLINE).expect("the process ends in time")
    }

    /// Sends SIGTERM, and waits.
    #[track_caller]
    pub fn stop(&mut self) -> ExitStatus {
        self.signal("TERM");
        self.ended()
    }

    /// Sends SIGKILL, and waits.
    pub fn kill(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A process with which the test exchanges lines.
pub struct Piped {
    pub process: Process,
    pub lines: mpsc::Receiver<String>,
}

impl Piped {
    /// Reads stdout, and also stderr if the command has a pipe for it.
    pub fn start(command: &mut Command) -> Self {
        let mut process = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let (sender, lines) = mpsc::channel();
        let forward = |output: Box<dyn Read + Send>| {
            let (sender, lines) = (sender.clone(), BufReader::new(output).lines());
            thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        };
        forward(Box::new(process.0.stdout.take().expect("a pipe")));
        if let Some(errors) = process.0.stderr.take() {
            forward(Box::new(errors));
        }
        Self { process, lines }
    }

    pub fn with_stderr(command: &mut Command) -> Self {
        Self::start(command.stderr(Stdio::piped()))
    }

    pub fn send(&mut self, line: &str) {
        writeln!(self.process.0.stdin.as_ref().expect("a pipe"), "{line}").expect("the program reads");
    }

    /// Waits for the next line without a time limit. Returns an empty line at the end of the output.
    pub fn line(&self) -> String {
        self.lines.recv().unwrap_or_default()
    }

    /// Skips lines up to the one that has `words`, and returns that.
    #[track_caller]
    pub fn expect(&self, words: &str) -> String {
        let mut skipped = Vec::new();
        while let Ok(line) = self.lines.recv_timeout(DEADLINE) {
            if line.contains(words) {
                return line;
            }
            skipped.push(line);
        }
        panic!("no line with {words:?} among {skipped:#?}");
    }

    /// Closes stdin, and waits. `None` if a signal has ended the process.
    pub fn exit_code(&mut self) -> Option<i32> {
        drop(self.process.0.stdin.take());
        self.process.ended().code()
    }
}

pub fn with_pipes(command: &mut Command) -> &mut Command {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped())
}

/// Starts a script that sets something up, prints the line `ready`, and holds it until stdin ends. An error is its stderr.
pub fn hold(command: &mut Command, ready: &str) -> Result<Child, String> {
    let mut child = with_pipes(command).spawn().map_err(|error| format!("{command:?}: {error}"))?;
    let mut line = String::new();
    let _ = BufReader::new(child.stdout.as_mut().expect("a pipe")).read_line(&mut line);
    if line.trim_end() == ready {
        return Ok(child);
    }
    Err(script::text(&child.wait_with_output().expect("the end of a process").stderr))
}

/// A size in `/proc/PID/status`, such as `VmRSS:`. `None` if the process has ended.
pub fn status_kib(pid: u32, key: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix(key)?.trim().strip_suffix(" kB")?.parse().ok())
}

/// Waits for the end of a child, at most `limit`.
pub fn wait(child: &mut Child, limit: Duration) -> Option<ExitStatus> {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(status) = child.try_wait().expect("the state of a child") {
            return Some(status);
        }
        if Instant::now() > deadline {
            return None;
        }
        // Polled: std has no wait with a limit, and a helper thread per wait would outlive the test.
        thread::sleep(Duration::from_millis(2));
    }
}
