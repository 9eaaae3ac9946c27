//! Finds and signals the descendants of this process, including orphans. They are either daemons
//! (`daemons.rs`), which are spared, or the command's *work*.
//!
//! With `hidepid`, `/proc` omits even a user's own process if it has a file capability or forbids tracing.
//! `waitid` still tells whether a PID is a child of ours, so such children are found by trying PIDs. A hidden
//! process further down becomes our child when its parent is killed.

use super::{
    daemons::DaemonRule,
    processes::children_by_parent,
    recent_pids::{RecentPids, UPDATE_INTERVAL, all_pids},
};
use rustix::{
    io::Errno,
    process::{self, Pid, Signal, WaitId, WaitIdOptions},
};
use std::{fs, io, path::Path, time::Duration};
use zkfast_procfs::Mount;

pub(super) struct Descendants {
    /// Children from before an exec, such as the `tee` of a shell's redirection. They are not the command's.
    inherited: Vec<Pid>,
    /// The children that the last search has found.
    known: Vec<Pid>,
    /// The PIDs to try. Set only if `/proc` may hide processes.
    recent: Option<RecentPids>,
    /// `None` until the command has started, and in the front process. Every process then counts as work.
    rule: Option<DaemonRule>,
}

/// Both lists have parents before their children.
#[derive(Default)]
struct Survey {
    work: Vec<Pid>,
    daemons: Vec<Pid>,
}

impl Descendants {
    /// Makes this process the parent of all orphans below it.
    pub(super) fn adopt_orphans() -> io::Result<Self> {
        let own_id = std::process::id().to_string();
        if !fs::read_link("/proc/self").is_ok_and(|link| link == Path::new(&own_id)) {
            return Err(io::Error::other("/proc is not mounted for this PID namespace"));
        }
        process::set_child_subreaper(Some(process::getpid()))?;
        let may_be_hidden = Mount::read_all(Path::new("/")).ok().is_none_or(|mounts| {
            let at_proc = mounts.iter().filter(|mount| mount.point == Path::new("/proc"));
            at_proc.flat_map(|mount| &mount.options).any(|option| option.starts_with("hidepid="))
        });
        let recent = may_be_hidden.then(|| RecentPids::since(process::getpid()));
        let mut descendants = Self { inherited: Vec::new(), known: Vec::new(), recent, rule: None };
        descendants.survey();
        descendants.inherited = std::mem::take(&mut descendants.known);
        Ok(descendants)
    }

    /// Records the command, and exempts its daemons from now on.
    pub(super) fn set_command(&mut self, command: Pid, rule: DaemonRule) {
        self.known.push(command);
        self.rule = Some(rule);
        if let Some(recent) = &mut self.recent {
            *recent = RecentPids::since(command);
        }
    }

    /// Updates the recent PIDs, to keep the search for hidden processes short. Returns when to call again.
    pub(super) fn update_recent_pids(&mut self) -> Duration {
        let Some(recent) = &mut self.recent else { return Duration::MAX };
        recent.update();
        UPDATE_INTERVAL
    }

    /// Whether this process has children, and all of them are daemons.
    pub(super) fn are_all_daemons(&mut self) -> bool {
        let Some(rule) = &self.rule else { return false };
        // These two checks save the search for as long as ordinary background work runs.
        if rule.is_marker_open() || self.known.iter().any(|pid| is_child(*pid) && !rule.is_daemon(&[*pid])) {
            return false;
        }
        let survey = self.survey();
        survey.work.is_empty() && !survey.daemons.is_empty()
    }

    /// Fixes the set of daemons. Call this before terminating the command without [`Self::signal`].
    pub(super) fn freeze_daemons(&mut self) {
        let survey = self.survey();
        if let Some(rule) = &mut self.rule {
            rule.freeze_daemons(&survey.daemons);
        }
    }

    /// Signals all but the daemons. Parents are first, so that a script does not continue with its next line.
    /// Returns the result of each `kill`.
    pub(super) fn signal(&mut self, signal: Signal) -> Vec<Result<(), Errno>> {
        let survey = self.survey();
        if let Some(rule) = self.rule.as_mut().filter(|_| signal == Signal::TERM || signal == Signal::KILL) {
            rule.freeze_daemons(&survey.daemons);
        }
        survey.work.into_iter().map(|pid| process::kill_process(pid, signal)).collect()
    }

    /// Lists the descendants. A child that exits meanwhile stays a zombie, so work cannot escape by forking.
    fn survey(&mut self) -> Survey {
        let mut survey = Survey::default();
        if !can_wait_for(WaitId::All) {
            return survey;
        }
        let mut children = children_by_parent();
        let mut own = children.remove(&process::getpid()).unwrap_or_default();
        own.extend(self.known.iter().copied().filter(|pid| is_child(*pid)));
        if let Some(recent) = &self.recent {
            own.extend(recent.candidates().filter(|pid| is_child(*pid)));
        }
        if own.is_empty() {
            // The last resort, for a child that something else hides, such as a security module.
            own.extend(all_pids().filter(|pid| is_child(*pid)));
        }
        own.retain(|pid| !self.inherited.contains(pid));
        own.sort_unstable_by_key(|pid| pid.as_raw_pid());
        own.dedup();
        for child in &own {
            let (mut family, mut pending) = (Vec::new(), vec![*child]);
            while let Some(pid) = pending.pop() {
                family.push(pid);
                pending.extend(children.remove(&pid).unwrap_or_default());
            }
            if self.rule.as_ref().is_some_and(|rule| rule.is_daemon(&family)) {
                survey.daemons.extend(family);
            } else {
                survey.work.extend(family);
            }
        }
        self.known = own;
        // The marker pipe is open, but no work was found. If a daemon hides its descriptors, it may have the
        // marker, so all count as work. Otherwise the marker's holder has just lost its parent.
        if survey.work.is_empty()
            && self.rule.as_ref().is_some_and(DaemonRule::is_marker_open)
            && survey.daemons.iter().copied().any(hides_descriptors)
        {
            survey.work.append(&mut survey.daemons);
        }
        survey
    }
}

fn hides_descriptors(pid: Pid) -> bool {
    let Ok(links) = zkfast_procfs::descriptors(pid.as_raw_pid()) else { return true };
    let mut errors = links.filter_map(|link| fs::read_link(link).err());
    errors.any(|error| error.kind() == io::ErrorKind::PermissionDenied)
}

fn is_child(pid: Pid) -> bool {
    can_wait_for(WaitId::Pid(pid))
}

/// Whether `id` matches a child of this process. The call neither blocks nor reaps.
fn can_wait_for(id: WaitId<'_>) -> bool {
    process::waitid(id, WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT).is_ok()
}
