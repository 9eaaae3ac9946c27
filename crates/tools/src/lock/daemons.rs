//! Tells a daemon, such as gpg-agent, from the command's work. A daemon neither keeps the lock nor is killed.
//!
//! flock(1) looks only at its descriptor, which Python, Java and sudo close in every child. Here a daemon
//! must also have lost its parent, left the command's session, and closed the command's standard streams.

use nix::{errno::Errno, unistd};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::{FdFlags, fcntl_setfd},
    process::Pid,
};
use std::{
    fs,
    io::{self, PipeReader, PipeWriter},
    os::fd::AsRawFd,
    path::{Path, PathBuf},
};

/// A pipe that the command inherits in place of flock's file. It works where `/proc` shows no descriptors.
pub(super) struct MarkerPipe {
    inherited: PipeReader,
    kept: PipeWriter,
}

impl MarkerPipe {
    /// Call this before any other file is opened, so that the descriptor has the same number as flock's.
    pub(super) fn open() -> io::Result<Self> {
        let (inherited, kept) = io::pipe()?;
        fcntl_setfd(&inherited, FdFlags::empty())?;
        Ok(Self { inherited, kept })
    }
}

/// What the processes of one command have in common.
pub(super) struct DaemonRule {
    marker: PipeWriter,
    /// The marker and the standard streams, as `/proc` names them. A `stat` could hang on a network mount.
    files: Vec<PathBuf>,
    /// The session in which the command starts, and the one that it would lead after `setsid`.
    sessions: [Option<i32>; 2],
    /// The sessions of the daemons, once their list is closed.
    spared: Option<Vec<i32>>,
}

impl DaemonRule {
    /// Call this after `command` has started, and before this process leaves its session.
    pub(super) fn new(marker: MarkerPipe, command: Pid) -> Self {
        drop(marker.inherited);
        let numbers = [0, 1, 2, marker.kept.as_raw_fd()].into_iter();
        let files = numbers.filter_map(|number| fs::read_link(format!("/proc/self/fd/{number}")).ok());
        Self {
            marker: marker.kept,
            files: files.filter(|file| file != Path::new("/dev/null")).collect(),
            sessions: [session(rustix::process::getpid()).ok(), Some(command.as_raw_pid())],
            spared: None,
        }
    }

    /// Whether any process still has the marker, so that flock would keep its lock.
    pub(super) fn is_marker_open(&self) -> bool {
        let mut ends = [PollFd::new(&self.marker, PollFlags::empty())];
        let _ = poll(&mut ends, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }));
        !ends[0].revents().contains(PollFlags::ERR)
    }

    /// `family` is a child of this process, followed by its descendants.
    pub(super) fn is_daemon(&self, family: &[Pid]) -> bool {
        let Some(Ok(own)) = family.first().copied().map(session) else { return false };
        self.spared.as_ref().is_none_or(|spared| spared.contains(&own))
            && family.iter().all(|pid| self.has_left_session(*pid) && !self.shows_shared_file(*pid))
    }

    /// From now on, only `daemons` are daemons. A worker must not become one because its parent is killed.
    pub(super) fn close_list(&mut self, daemons: &[Pid]) {
        self.spared.get_or_insert_with(|| daemons.iter().filter_map(|pid| session(*pid).ok()).collect());
    }

    fn has_left_session(&self, pid: Pid) -> bool {
        match session(pid) {
            Ok(id) => !self.sessions.contains(&Some(id)),
            Err(error) => error == Errno::ESRCH,
        }
    }

    /// Agents that hold keys forbid this look at their descriptors. Then only the marker counts.
    fn shows_shared_file(&self, pid: Pid) -> bool {
        open_files(pid).any(|file| self.files.contains(&file))
    }
}

/// The rule for a child of `guard`, as far as the process that has started the guard can apply it.
pub(super) fn looks_like_daemon(child: Pid, guard: Pid) -> bool {
    let shared = Vec::from_iter(open_files(guard).filter(|file| file != Path::new("/dev/null")));
    session(child) != session(rustix::process::getpid())
        && !open_files(child).any(|file| shared.contains(&file))
}

fn open_files(pid: Pid) -> impl Iterator<Item = PathBuf> {
    zkfast_procfs::descriptors(pid.as_raw_pid()).into_iter().flatten().flat_map(fs::read_link)
}

/// 0 if the session's leader is outside this PID namespace, which rustix's `getsid` cannot return.
fn session(pid: Pid) -> Result<i32, Errno> {
    unistd::getsid(Some(unistd::Pid::from_raw(pid.as_raw_pid()))).map(unistd::Pid::as_raw)
}
