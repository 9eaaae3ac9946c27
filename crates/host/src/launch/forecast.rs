//! Predicts what a start would do with a server's data, for `zkfast check` and `zkfast verify`. It runs the
//! start's own steps that read and decide, and has no rules of its own.
//!
//! It changes no file and takes no lock on the directories, so a server may be running on them.

use super::{
    directories::{self, NOT_STARTED},
    health::{self, HealthRules},
    lost_data,
};
use crate::installation::known_members;
use indicatif::HumanBytes;
use std::path::{Path, PathBuf};
use zkfast_config::{Config, StartError, available_memory};
use zkfast_storage::{
    DataDirs,
    data_dirs::is_missing,
    lock,
    log_scan::Finding,
    proven,
    recovery::{
        Recovered, RecoveryError, RecoveryOptions,
        plan::RecoveryPlan,
        read_rules::{FileAccess, ReadRules},
    },
    replay::Repair,
};
use zkfast_tree::{Tree, TreeConfig};
use zkfast_wire::Zxid;

/// A purge or a new file can make one pass over the files fail. A fault that this many passes in a row find
/// is real.
const READINGS_MAX: usize = 3;

/// The outcome of a start on the files as they are now.
#[derive(Default)]
pub struct StartForecast {
    /// Why the start fails.
    pub refusal: Option<StartError>,
    /// Whether a new snapshot would end the refusal, because its cause is a damaged or missing log.
    pub(crate) is_refused_for_logs: bool,
    /// Why a member starts as recovering.
    pub recovering: Option<String>,
    /// The faults that the start survives.
    pub findings: Vec<Finding>,
    /// Why the znodes were not checked.
    pub unchecked: Option<String>,
    /// `None` if the files lead to no state, or were refused before they were read.
    pub state: Option<RecoveredState>,
}

/// A summary of what the start recovers.
pub struct RecoveredState {
    pub snapshot: Option<PathBuf>,
    pub last: Zxid,
    /// The numbers of znodes and of sessions, if the tree was built.
    pub counts: Option<(u64, u64)>,
    /// The logs whose end the start cuts off.
    pub(crate) truncated_logs: Vec<PathBuf>,
}

impl StartForecast {
    /// For the server of `cfg`, on `dirs`. A member without a valid `myid` is judged as a standalone server.
    /// Calls `inspect` with the recovered tree, if it was built.
    pub fn of_server(cfg: &Config, dirs: &DataDirs, inspect: &mut dyn FnMut(&Tree)) -> Self {
        let mut forecast = Self::default();
        forecast.refusal = forecast.decide(cfg, dirs, inspect).err().map(|refusal| {
            let (what, fix) = refusal.into_parts();
            StartError::new(what, if fix == NOT_STARTED { "" } else { &fix })
        });
        forecast
    }

    /// The forecast for the snapshots and logs of a server whose settings are unknown. `limit` is its memory
    /// limit, if that is known.
    pub fn of_files(dirs: &DataDirs, tree: &TreeConfig, limit: Option<u64>) -> Self {
        let mut forecast = Self::default();
        let outcome = forecast.read(dirs, tree, &RecoveryOptions::default(), true, tree_bytes_max(limit));
        forecast.refusal = outcome.err().map(|error| StartError::new(error.to_string(), ""));
        forecast
    }

    pub fn has_fault(&self) -> bool {
        self.refusal.is_some() || self.recovering.is_some() || !self.findings.is_empty()
    }

    /// The advice that replaces the refusal's while zkfast still runs on `directory`. Apache takes no lock,
    /// and writes no snapshot when it stops.
    pub fn advice_while_running(&self, directory: &Path) -> Option<&'static str> {
        let holder = lock::last_holder(directory).filter(|_| self.is_refused_for_logs)?;
        lock::is_held_by(directory, holder).then_some(
            "The running server has this data in memory, and an orderly stop writes it to a snapshot. Do not kill \
             it: take a backup with zkfast backup, restart it, and check the disk.",
        )
    }

    /// The steps of `directories::claim`, and of the server's `data::open`, in their order.
    fn decide(
        &mut self,
        cfg: &Config,
        dirs: &DataDirs,
        inspect: &mut dyn FnMut(&Tree),
    ) -> Result<(), StartError> {
        lost_data::check_working_directory(cfg)?;
        dirs.check(cfg.storage.create_data_dir).map_err(directories::unusable)?;
        directories::check_names(dirs)?;
        known_members::check_standalone(cfg)?;
        lost_data::check_needed_log(cfg, dirs).inspect_err(|_| self.is_refused_for_logs = true)?;
        let has_role = cfg.server_id.is_some_and(|me| cfg.ensemble.member(me).is_some());
        let ensemble = if has_role { cfg.ensemble_settings() } else { None };
        let is_member = ensemble.is_some();
        // Read `committedZxid` before the logs, so that the logs of a running server reach that zxid.
        let committed = proven::read(&dirs.snapshots);

        let tree = directories::tree_config(cfg, is_member);
        let options =
            directories::recovery_options(cfg, is_member, directories::is_declared_new(&cfg.storage, dirs));
        let bytes_max = tree_bytes_max(cfg.memory_limit.bytes());
        let outcome = match existing(dirs) {
            Some(existing) => self.read(&existing, &tree, &options, cfg.storage.force_sync, bytes_max),
            None => Ok(health::empty_state(&tree)),
        };
        let is_refused_for_logs = matches!(outcome, Err(RecoveryError::Log(_) | RecoveryError::Lost(_)));
        let (recovered, damage) = health::accept_recovery(outcome, (cfg, is_member), dirs, &tree)
            .inspect_err(|_| self.is_refused_for_logs = is_refused_for_logs)?;
        if self.state.is_some() && self.unchecked.is_none() {
            inspect(&recovered.tree);
        }

        let Some(settings) = ensemble else { return Ok(()) };
        let logged = recovered.tree.members();
        let members = known_members::settle_with_log(cfg, &settings, &dirs.snapshots, logged.as_ref())?;
        let mut rules = HealthRules::of(cfg, &settings, &members.config.ensemble);
        rules.has_digests &= self.unchecked.is_none();
        let verdict = health::judge((&recovered, damage), dirs, rules, committed)
            .inspect_err(|_| self.is_refused_for_logs = is_refused_for_logs)?;
        self.recovering = verdict.cause;
        Ok(())
    }

    /// Runs the half of the recovery that only reads, and notes what it finds.
    fn read(
        &mut self,
        dirs: &DataDirs,
        tree: &TreeConfig,
        options: &RecoveryOptions,
        is_durable: bool,
        tree_bytes_max: u64,
    ) -> Result<Recovered, RecoveryError> {
        let rules = ReadRules { is_durable, access: FileAccess::Shared { tree_bytes_max } };
        let plan = RecoveryPlan::read(dirs, tree, options, rules)?;
        let has_tree = plan.has_tree();
        self.findings = plan.findings(dirs);
        self.unchecked = (!has_tree).then(|| too_large(tree_bytes_max));
        let recovered = plan.into_recovered();
        let truncated_logs = recovered.replayed.repairs.iter().filter_map(|repair| match repair {
            Repair::Cut { path, .. } | Repair::Trim { path, .. } => Some(path.clone()),
            Repair::Remove { .. } => None,
        });
        // The tree counts its root twice.
        let counts = (recovered.tree.node_count() as u64 - 1, recovered.tree.sessions().len() as u64);
        self.state = Some(RecoveredState {
            snapshot: recovered.snapshot.as_ref().map(|used| used.path.clone()),
            last: recovered.last,
            counts: has_tree.then_some(counts),
            truncated_logs: truncated_logs.collect(),
        });
        Ok(recovered)
    }
}

/// Replaces a missing directory of `dirs`, which a start would create, by the other one. That works because
/// the other one has no files of its kind. `None` if both are missing.
fn existing(dirs: &DataDirs) -> Option<DataDirs> {
    let either =
        |first: &PathBuf, second: &PathBuf| [first, second].into_iter().find(|dir| !is_missing(dir)).cloned();
    Some(DataDirs {
        snapshots: either(&dirs.snapshots, &dirs.logs)?,
        logs: either(&dirs.logs, &dirs.snapshots)?,
    })
}

/// The memory that a tool may take for a tree. Half of what is available stays for a server that runs beside
/// it. `limit` is the server's memory limit, which the tool obeys too.
pub fn tree_bytes_max(limit: Option<u64>) -> u64 {
    available_memory().map(|bytes| bytes / 2).into_iter().chain(limit).min().unwrap_or(u64::MAX)
}

/// The message for a tree that was not built, because it needs more than `bytes_max`.
pub fn too_large(bytes_max: u64) -> String {
    format!(
        "the znodes and their digests were not checked: building the tree needs more memory than this command \
         may take ({}: half of the available memory, and at most memoryLimit)",
        HumanBytes(bytes_max)
    )
}

/// Whether a server has its newest log open. A write through a mapping need not change the file's time.
fn is_log_open(dirs: &DataDirs) -> bool {
    let newest = dirs.logs().unwrap_or_default().pop().and_then(|log| std::fs::File::open(log.path).ok());
    newest.is_some_and(|file| lock::is_being_written(&file))
}

/// Calls `read`. Repeats it if its result `has_fault` and a server may have changed `dirs` meanwhile.
pub fn read_steadily<T>(dirs: &DataDirs, mut read: impl FnMut() -> T, has_fault: impl Fn(&T) -> bool) -> T {
    let listing = || {
        Vec::from_iter(dirs.files().map(|file| {
            let metadata = file.path.metadata().ok().map(|stat| (stat.len(), stat.modified().ok()));
            (file.path, metadata)
        }))
    };
    for _ in 1..READINGS_MAX {
        let before = listing();
        let result = read();
        if !has_fault(&result) || listing() == before && !is_log_open(dirs) {
            return result;
        }
    }
    read()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a purge during a reading is reported as damage; or real damage is read again and again.
    #[test]
    fn reading_is_repeated_only_after_a_fault_in_changing_files() {
        for (faults, changes, expected) in [(0, 9, 1), (9, 0, 1), (1, 9, 2), (9, 1, 2), (9, 9, READINGS_MAX)]
        {
            let home = tempfile::tempdir().unwrap();
            let dirs = DataDirs { snapshots: home.path().into(), logs: home.path().into() };
            let mut count = 0_usize;
            let read = || {
                count += 1;
                if count <= changes {
                    std::fs::write(home.path().join(format!("log.{count}")), "").unwrap();
                }
                count
            };
            assert_eq!(read_steadily(&dirs, read, |count| *count <= faults), expected, "{faults}, {changes}");
        }
    }

    /// Danger: a half-copied batch in a mapped log counts as damage, because the file's time is unchanged.
    #[test]
    fn reading_is_repeated_after_a_fault_in_an_open_log() {
        let home = tempfile::tempdir().unwrap();
        let dirs = DataDirs { snapshots: home.path().into(), logs: home.path().into() };
        let last_reading = || {
            let mut readings = 1..;
            read_steadily(&dirs, || readings.next().unwrap(), |reading| *reading == 1)
        };
        let log = std::fs::File::create(home.path().join("log.1")).unwrap();
        assert_eq!(last_reading(), 1);
        log.lock().unwrap();
        assert_eq!(last_reading(), 2);
    }
}
