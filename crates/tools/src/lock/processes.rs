//! Receives signals through a signalfd, and lists and reaps child processes, for `zkfast lock`.

use super::daemons::looks_like_daemon;
use crate::ignored_signals::IgnoredSignals;
use nix::{
    sys::{
        signal::{SigSet, Signal::*},
        signalfd::{SfdFlags, SignalFd},
    },
    unistd::{self, getpgid},
};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    process::{self, Pid, Signal, WaitOptions, WaitStatus},
};
use std::{collections::HashMap, io, iter, sync::Arc, time::Duration};
use zkfast_procfs::ProcessStat;

/// SIGKILL is repeated at this interval, for processes that were forked during the search.
pub(super) const KILL_INTERVAL: Duration = Duration::from_millis(50);

/// A signal that is meant for the command.
pub(super) struct ReceivedSignal {
    pub(super) signal: Signal,
    /// The PID of the sender; 0 for the kernel.
    pub(super) sender: i32,
}

/// Receives the signals that are forwarded to the command. SIGCHLD only ends a [`Self::wait`].
pub(super) struct SignalInbox(SignalFd);

impl SignalInbox {
    /// Call this before any thread starts. Ignored signals, as under `nohup`, stay ignored.
    pub(super) fn open() -> io::Result<Self> {
        let ignored = IgnoredSignals::read()?;
        let passed = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGALRM].into_iter();
        let mut signals: SigSet = passed.filter(|signal| !ignored.contains(*signal as i32)).collect();
        // Any handler replaces an inherited SIG_IGN, with which the kernel would discard exit codes.
        signal_hook::flag::register(SIGCHLD as i32, Arc::default())?;
        signals.add(SIGCHLD);
        signals.thread_block()?;
        Ok(Self(SignalFd::with_flags(&signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?))
    }

    /// Ends the current or the next [`Self::wait`] of this process.
    pub(super) fn wake() {
        let _ = process::kill_process(process::getpid(), Signal::CHILD);
    }

    /// Waits at most `limit` for signals. It may return early and without any.
    pub(super) fn wait(&self, limit: Duration) -> Vec<ReceivedSignal> {
        let _ = poll(&mut [PollFd::new(&self.0, PollFlags::IN)], Timespec::try_from(limit).ok().as_ref());
        let pending = iter::from_fn(|| self.0.read_signal().ok().flatten());
        let passed = pending.filter_map(|info| {
            let signal = Signal::from_named_raw(info.ssi_signo.cast_signed())?;
            (signal != Signal::CHILD).then_some(ReceivedSignal { signal, sender: info.ssi_pid.cast_signed() })
        });
        passed.collect()
    }
}

/// Signals the children of `parent` that have left our process group, except daemons. timeout(1) is an
/// example of a program that leaves it.
pub(super) fn signal_children_in_other_groups(parent: Pid, signal: Signal) {
    for child in children_by_parent().remove(&parent).unwrap_or_default() {
        let id = Some(unistd::Pid::from_raw(child.as_raw_pid()));
        if getpgid(id) != getpgid(None) && !looks_like_daemon(child, parent) {
            let _ = process::kill_process(child, signal);
        }
    }
}

/// Reads all of `/proc`, because not every kernel has the `children` files.
pub(super) fn children_by_parent() -> HashMap<Pid, Vec<Pid>> {
    let with_parent = |pid| {
        let parent = ProcessStat::read(format!("/proc/{pid}"))?.parent;
        Some((Pid::from_raw(pid)?, Pid::from_raw(parent.cast_signed())?))
    };
    let mut children = HashMap::<_, Vec<_>>::new();
    for (pid, parent) in zkfast_procfs::pids().filter_map(with_parent) {
        children.entry(parent).or_default().push(pid);
    }
    children
}

pub(super) struct Reaped {
    /// The status of the wanted child, if this call has reaped it.
    pub(super) status: Option<WaitStatus>,
    pub(super) has_children: bool,
}

/// Reaps all children that have ended.
pub(super) fn reap(wanted: Pid) -> Reaped {
    let mut status = None;
    loop {
        match process::wait(WaitOptions::NOHANG) {
            Ok(Some((pid, ended))) if pid == wanted => status = Some(ended),
            Ok(Some(_)) => {}
            other => return Reaped { status, has_children: other.err() != Some(Errno::CHILD) },
        }
    }
}

pub(super) fn is_child_of(parent: i32) -> bool {
    Pid::as_raw(process::getppid()) == parent
}
