//! Distinguishes a daemon that the locked command has started, such as gpg-agent, from the command's other
//! processes. A daemon does not keep the lock held, and is not killed when the lock is lost.
//!
//! flock(1) holds its lock while any process has its descriptor open, but Python, Java and sudo close that in
//! every child. So here a daemon must also have lost its parent, left the command's process session
//! (setsid(2)), and closed the command's standard streams.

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

/// The *marker*: a pipe that the command inherits in place of flock's file. Polling it shows whether any
/// process still has it open, even where `/proc` hides descriptors.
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

/// The files and sessions that the processes of one command share. A daemon shares none of them.
pub(super) struct DaemonRule {
    marker: PipeWriter,
    /// The marker and the standard streams, as `/proc` names them. A `stat` could hang on a network mount.
    files: Vec<PathBuf>,
    /// The session in which the command starts, and the one that it would lead after `setsid`.
    sessions: [Option<i32>; 2],
    /// The sessions of the daemons, once [`Self::freeze_daemons`] has been called.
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

    /// Whether `family` is a daemon. It lists a child of this process, followed by that child's descendants.
    pub(super) fn is_daemon(&self, family: &[Pid]) -> bool {
        let Some(Ok(own)) = family.first().copied().map(session) else { return false };
        self.spared.as_ref().is_none_or(|spared| spared.contains(&own))
            && family.iter().all(|pid| self.has_left_session(*pid) && !self.has_shared_file(*pid))
    }

    /// Fixes the set of daemons. Otherwise a worker could become a daemon when its parent is killed.
    pub(super) fn freeze_daemons(&mut self, daemons: &[Pid]) {
        self.spared.get_or_insert_with(|| daemons.iter().filter_map(|pid| session(*pid).ok()).collect());
    }

    fn has_left_session(&self, pid: Pid) -> bool {
        match session(pid) {
            Ok(id) => !self.sessions.contains(&Some(id)),
            Err(error) => error == Errno::ESRCH,
        }
    }

    /// Whether `pid` has one of the command's files open. Agents that hold keys hide their descriptors; for
    /// them only the poll of the marker counts.
    fn has_shared_file(&self, pid: Pid) -> bool {
        open_files(pid).any(|file| self.files.contains(&file))
    }
}

/// An approximation of [`DaemonRule`] for the parent process of `guard`, which does not have the marker.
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
