//! The main thread of the *guard*, the process of `zkfast lock` that owns the session (see `mod.rs`). It
//! starts the command, and ends all its processes before the lock can pass to another client.
//!
//! While any of those processes runs, this thread blocks neither on the network nor on stderr.

use super::{
    arguments::LockArguments,
    contender::{self, GuardLink, HeldLock, LockNews, LockRequest},
    daemons::{DaemonRule, MarkerPipe},
    deadline::{SessionDeadline, now},
    descendants::Descendants,
    outcome::{self, FAILED, LOST, report},
    processes::{self, KILL_INTERVAL, SignalInbox},
};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal, setsid};
use std::{
    ffi::CString,
    io, process,
    sync::mpsc::{self, Receiver},
    thread,
    time::Duration,
};
use zkfast_host::launch::program::this_program;

/// The name in `ps`. It lacks "zkfast", so that killing by that name leaves the guard to clean up.
pub(super) const NAME: &str = "lock-guard";

/// The longest time between two reads of the clock. The timeout of `poll` stops during a suspend.
const CLOCK_POLL: Duration = Duration::from_millis(250);
/// From the command's exit to the message that its remaining processes still hold the lock.
const LEFTOVER_NOTICE: Duration = Duration::from_secs(5);
/// How long closing the session may take. After that, the session is left to expire.
const RELEASE_LIMIT: Duration = Duration::from_secs(5);

/// Returns the exit code. `front_pid` is the PID of the parent, the process that the user has started.
pub(super) fn run(arguments: &LockArguments, request: LockRequest, front_pid: i32) -> io::Result<u8> {
    rustix::thread::set_name(&CString::new(NAME)?)?;
    let marker = MarkerPipe::open()?;
    let descendants = Descendants::adopt_orphans()?;
    let inbox = SignalInbox::open()?;
    set_parent_process_death_signal(Some(Signal::CHILD))?;
    let (news_sender, news) = mpsc::channel();
    let (release, release_receiver) = mpsc::channel();
    let link = GuardLink { news: news_sender, release: release_receiver };
    thread::Builder::new().spawn(move || contender::run(&request, &link))?;
    let mut guard = CommandGuard { arguments, front_pid, descendants, inbox, news };
    let code = match guard.await_lock() {
        Ok(lock) => guard.start(&lock, marker).map(|command| guard.supervise(command, lock.deadline)),
        Err(code) => Ok(code),
    };
    drop(release);
    // The channel closes when the session has ended.
    while guard.news.recv_timeout(RELEASE_LIMIT).is_ok() {}
    code
}

struct CommandGuard<'a> {
    arguments: &'a LockArguments,
    front_pid: i32,
    descendants: Descendants,
    inbox: SignalInbox,
    news: Receiver<LockNews>,
}

impl CommandGuard<'_> {
    /// Waits until the lock is held. An error is the exit code.
    fn await_lock(&self) -> Result<HeldLock, u8> {
        let LockArguments { path, conflict_exit_code, .. } = self.arguments;
        while processes::is_child_of(self.front_pid) {
            match self.news.try_iter().last() {
                Some(LockNews::Held(lock)) if lock.deadline.leaves_time_to_start() => return Ok(lock),
                Some(LockNews::Held(_)) | None => {}
                Some(LockNews::Busy) => {
                    if *conflict_exit_code != 0 {
                        report(format!("another client holds the lock {path}. The command was not run."));
                    }
                    return Err(*conflict_exit_code);
                }
                Some(LockNews::Failed(cause)) => {
                    report(format!("cannot acquire the lock {path}: {cause}."));
                    return Err(FAILED);
                }
            }
            if let Some(received) = self.inbox.wait(Duration::MAX).first() {
                return Err(outcome::code_of_signal(received.signal.as_raw()));
            }
        }
        Err(FAILED)
    }

    fn start(&mut self, lock: &HeldLock, marker: MarkerPipe) -> io::Result<Pid> {
        let mut command = this_program();
        command.args(["lock", &self.arguments.path, &format!("--command-of={}", process::id()), "--"]);
        command.args(&self.arguments.command);
        command.env("ZKFAST_LOCK_TOKEN", lock.token.0.to_string());
        command.env("ZKFAST_LOCK_NODE", &lock.nodes[0]);
        let command = Pid::from_child(&command.spawn()?);
        self.descendants.set_command(command, DaemonRule::new(marker, command));
        // Leave the job, so that neither Ctrl-Z nor a SIGKILL of the job reaches the guard. This fails only
        // in the leader of a process group.
        let _ = setsid();
        // The job may have received these before the command existed.
        for received in self.inbox.wait(Duration::ZERO) {
            let _ = kill_process(command, received.signal);
        }
        Ok(command)
    }

    /// Returns the exit code once no process of the command is left, except for daemons.
    fn supervise(&mut self, command: Pid, mut deadline: SessionDeadline) -> u8 {
        let mut ending =
            CommandEnding { terminate_at: Duration::MAX, kill_at: Duration::MAX, ..Default::default() };
        let mut code = None;
        let mut loss = None;
        let mut has_forwarded_sigterm = false;
        let mut notice_at = None;
        loop {
            let reaped = processes::reap(command);
            for news in self.news.try_iter() {
                match news {
                    LockNews::Held(lock) => deadline = lock.deadline,
                    LockNews::Failed(cause) => {
                        // The next holder may already run, so there is no time for a cleanup.
                        loss.get_or_insert(cause);
                        ending.no_later_than(now(), now());
                    }
                    LockNews::Busy => {}
                }
            }
            if now() >= deadline.terminate_at() {
                loss.get_or_insert_with(|| "the servers have not confirmed the session in time".to_owned());
                ending.no_later_than(now(), deadline.kill_at());
            }
            // The front has died, so kill the command at once.
            if !processes::is_child_of(self.front_pid) {
                ending.no_later_than(now(), now());
            }
            if let Some(status) = reaped.status {
                code.get_or_insert(outcome::code_of_status(status));
                notice_at = Some(now() + LEFTOVER_NOTICE);
                // A wrapper script dies of SIGTERM without passing it on.
                if has_forwarded_sigterm {
                    self.descendants.signal(Signal::TERM);
                }
            }
            if !reaped.has_children || code.is_some() && self.descendants.are_all_daemons() {
                break;
            }
            if notice_at.take_if(|at| now() >= *at).is_some() {
                spawn_report("the command has exited. The lock is held until its background processes end.");
            }
            let mut wake_at = ending.send_due_signals(&mut self.descendants);
            if loss.is_none() {
                wake_at = wake_at.min(deadline.terminate_at());
            }
            let pause = self.descendants.update_recent_pids().min(CLOCK_POLL);
            for received in self.inbox.wait(wake_at.saturating_sub(now()).min(pause)) {
                match code {
                    // Any other sender has signalled all processes of the service, and so the command.
                    _ if received.sender != self.front_pid => {}
                    None => {
                        if received.signal == Signal::TERM && !has_forwarded_sigterm {
                            has_forwarded_sigterm = true;
                            self.descendants.freeze_daemons();
                        }
                        let _ = kill_process(command, received.signal);
                    }
                    Some(_) => {
                        self.descendants.signal(received.signal);
                    }
                }
            }
        }
        if let Some(cause) = loss {
            report(format!("lost the lock {}: {cause}. The command was ended.", self.arguments.path));
            return LOST;
        }
        code.unwrap_or(FAILED)
    }
}

/// Prints from another thread, because stderr may block.
fn spawn_report(message: &'static str) {
    let _ = thread::Builder::new().spawn(move || report(message));
}

/// When the command's processes get SIGTERM and SIGKILL. Neither is ever postponed.
#[derive(Default)]
struct CommandEnding {
    terminate_at: Duration,
    kill_at: Duration,
    has_sent_sigterm: bool,
    has_warned: bool,
}

impl CommandEnding {
    fn no_later_than(&mut self, terminate_at: Duration, kill_at: Duration) {
        self.terminate_at = self.terminate_at.min(terminate_at);
        self.kill_at = self.kill_at.min(kill_at);
    }

    /// Sends the signals whose time has come. Returns when to call again.
    fn send_due_signals(&mut self, descendants: &mut Descendants) -> Duration {
        if now() >= self.kill_at {
            if descendants.signal(Signal::KILL).contains(&Err(Errno::PERM)) && !self.has_warned {
                self.has_warned = true;
                let warning = "cannot kill a process of the command, because it belongs to another user. \
                               End it yourself: it may be running without the lock.";
                spawn_report(warning);
            }
            return now() + KILL_INTERVAL;
        }
        if now() >= self.terminate_at && !self.has_sent_sigterm {
            self.has_sent_sigterm = true;
            descendants.signal(Signal::TERM);
        }
        if self.has_sent_sigterm { self.kill_at } else { self.terminate_at }
    }
}
