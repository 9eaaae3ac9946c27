//! Decides whether a member starts as intact or as recovering. This file collects the facts about the
//! member's files, and `zab` judges them. A recovering member is **refilled**: a leader's snapshot replaces
//! its data.
//!
//! Nothing here changes a file, so the tools run it too. Damaged files stay in place until the refill, so an
//! operator can still repair or restore them.
//!
//! A **marker** is a small file beside the snapshots, such as `currentEpoch` or `committedZxid`.

use super::{
    directories::{has_other_voters, refused},
    lost_data::refused_recovery,
};
use crate::installation::known_members;
use std::{io, path::Path, time::Duration};
use zkfast_config::{Config, EnsembleSettings, StartError};
use zkfast_storage::{
    DataDirs,
    epochs::{self, EpochError, EpochFile},
    member_mark, member_state, proven, rebuild,
    recovery::{Recovered, RecoveryError},
    replay::{ReplayError, Replayed},
};
use zkfast_tree::{Tree, TreeConfig};
use zkfast_wire::{Ensemble, Epoch, Zxid};
use zkfast_zab::{Condition, FileFindings, Health, RecoveredHistory, Tail};

/// The settings that the decision depends on.
#[derive(Clone, Copy, Debug)]
pub struct HealthRules {
    /// Another voter exists, from which this member can be refilled.
    pub has_peers: bool,
    /// `autoRepair`: a refill may replace damaged files.
    pub repairs: bool,
    /// `forceSync`. Without it, a log that has lost its end is expected.
    pub is_durable: bool,
    pub has_digests: bool,
    pub has_local_sessions: bool,
}

impl HealthRules {
    /// For the member of `settings`, which starts with the members `ensemble`.
    pub fn of(cfg: &Config, settings: &EnsembleSettings, ensemble: &Ensemble) -> Self {
        Self {
            has_peers: ensemble.voters().any(|voter| voter.id != settings.me),
            repairs: cfg.storage.auto_repair,
            is_durable: cfg.storage.force_sync,
            has_digests: cfg.storage.digest_enabled,
            has_local_sessions: settings.keys.local_sessions,
        }
    }

    /// Whether a leader's snapshot may replace damaged files.
    const fn may_refill(self) -> bool {
        self.has_peers && self.repairs
    }
}

/// Whether the error comes from the storage medium, and not from the server's permissions or resources.
fn is_medium_error(error: &io::Error) -> bool {
    use io::ErrorKind::{OutOfMemory, PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    !matches!(error.kind(), OutOfMemory | PermissionDenied | QuotaExceeded | ReadOnlyFilesystem | StorageFull)
}

/// Decides whether a start goes on after its recovery. A member with peers and damaged files goes on with an
/// empty state, and the damage is returned for [`judge`].
pub fn accept_recovery(
    outcome: Result<Recovered, RecoveryError>,
    (cfg, is_member): (&Config, bool),
    dirs: &DataDirs,
    tree: &TreeConfig,
) -> Result<(Recovered, Option<RecoveryError>), StartError> {
    // The data may have more voters than the configuration files.
    let has_peers = || has_other_voters(cfg) || known_members::stored_if_newer(cfg).is_some();
    if is_member && has_peers() {
        return or_empty(outcome, tree).map_err(refused);
    }
    outcome.map(|recovered| (recovered, None)).map_err(|error| refused_recovery(cfg, dirs, error))
}

/// Replaces a recovery that has failed on damaged files by an empty state, and returns the damage with it.
///
/// # Errors
/// Any other failure, which a leader's snapshot would not fix.
pub fn or_empty(
    outcome: Result<Recovered, RecoveryError>,
    tree: &TreeConfig,
) -> Result<(Recovered, Option<RecoveryError>), RecoveryError> {
    match outcome {
        Ok(recovered) => Ok((recovered, None)),
        Err(error) if is_damage(&error) => Ok((empty_state(tree), Some(error))),
        Err(error) => Err(error),
    }
}

fn is_damage(error: &RecoveryError) -> bool {
    match error {
        RecoveryError::Io { source, .. } | RecoveryError::Log(ReplayError::Io { source, .. }) => {
            is_medium_error(source)
        }
        RecoveryError::TtlNodes(_) | RecoveryError::FirstSnapshot(_) => false,
        _ => true,
    }
}

/// The result of a recovery that has loaded nothing.
pub(super) fn empty_state(tree: &TreeConfig) -> Recovered {
    Recovered {
        tree: Tree::new(tree.clone()),
        last: Zxid::ZERO,
        snapshot: None,
        floor: Zxid::ZERO,
        history: Vec::new(),
        skipped: Vec::new(),
        replayed: Replayed::default(),
        elapsed: Duration::ZERO,
    }
}

/// The refusal of a member that must not replace its files by itself.
fn refused_member(damage: &RecoveryError) -> StartError {
    match damage {
        RecoveryError::Lost(trace) => StartError::data_directory(
            trace.to_string(),
            "Restore the files, or set autoRepair=true so that this member fetches the leader's data.",
        ),
        other => refused(other),
    }
}

/// The damage, without the advice for a server that cannot start.
fn describe(damage: &RecoveryError) -> String {
    match damage {
        RecoveryError::Log(ReplayError::Damaged { path, offset, ending, .. }) => {
            format!("{} is damaged at byte {offset} ({ending})", path.display())
        }
        RecoveryError::Log(ReplayError::NotALog { path, .. }) | RecoveryError::SnapshotLost { path, .. } => {
            format!("{} is damaged", path.display())
        }
        RecoveryError::Log(ReplayError::Missing { path, .. }) => {
            format!("transactions before {} are missing", path.display())
        }
        RecoveryError::NoValidSnapshot { path, newest, reason, .. } => {
            format!("no snapshot is valid; the newest is {} ({reason})", path.join(newest).display())
        }
        RecoveryError::NoSnapshot { path } => {
            format!(
                "the logs in {} have no snapshot (data from ZooKeeper 3.4 needs snapshot.trust.empty=true)",
                path.display()
            )
        }
        other => other.to_string(),
    }
}

/// How far a member's files can be trusted.
pub struct MemberVerdict {
    /// The history and the epochs for Zab (P31, Q71), without the members.
    pub history: RecoveredHistory,
    pub health: Health,
    /// Why the member is recovering, if it is.
    pub cause: Option<String>,
}

/// Judges a member's files. `stored_committed` is the zxid in its marker `committedZxid`.
///
/// # Errors
/// Damage that this member must not repair from its peers.
pub fn judge(
    (recovered, damage): (&Recovered, Option<RecoveryError>),
    dirs: &DataDirs,
    rules: HealthRules,
    stored_committed: Zxid,
) -> Result<MemberVerdict, StartError> {
    let (tail, last) = (tail_of(recovered), recovered.last);
    let (repairs, has_no_data_files) = (rules.may_refill(), recovered.is_empty());
    let findings = FileFindings { repairs, has_no_data_files, ..FileFindings::default() };
    let mut examination = Examination { recovered, dirs, rules, findings, cause: None };
    examination.note_damage(damage)?;
    let accepted_epoch = examination.read_epoch(EpochFile::Accepted)?;
    let current_epoch = examination.read_epoch(EpochFile::Current)?;
    examination.note_committed(stored_committed);
    examination.read_member_state();
    examination.read_member_mark();
    examination.compare_digests();

    // A standalone server's whole history is committed. Ensembles begin with epoch 1, so a history that ends
    // in epoch 0 is standalone; Apache leaves no other sign of that.
    let committed = if last.epoch() == Epoch(0) { last } else { stored_committed.min(last) };
    let history = RecoveredHistory { tail, accepted_epoch, current_epoch, committed, members: None };
    Ok(examination.conclude(history))
}

fn tail_of(recovered: &Recovered) -> Tail {
    let zxids = recovered.history.iter().flat_map(|(first, last)| (first.0..=last.0).map(Zxid));
    let tail = Tail::with_records(recovered.floor, zxids);
    assert!(tail.appended() == recovered.last, "{} recovered, {} told", recovered.last, tail.appended());
    tail
}

/// The facts found so far. Collecting them changes no file.
struct Examination<'a> {
    recovered: &'a Recovered,
    dirs: &'a DataDirs,
    rules: HealthRules,
    findings: FileFindings,
    /// The first damage that was found, for the server's log.
    cause: Option<String>,
}

impl Examination<'_> {
    fn note_damage(&mut self, damage: Option<RecoveryError>) -> Result<(), StartError> {
        let Some(damage) = damage else { return Ok(()) };
        if !self.rules.may_refill() {
            return Err(refused_member(&damage));
        }
        self.cause = Some(describe(&damage));
        self.findings.trace = Some(member_state::last_trace(self.dirs));
        Ok(())
    }

    /// A damaged file counts as missing, if a refill can replace it.
    fn read_epoch(&mut self, file: EpochFile) -> Result<Option<Epoch>, StartError> {
        let error = match epochs::read(&self.dirs.snapshots, file) {
            Ok(epoch) => return Ok(epoch),
            Err(error) => error,
        };
        let (path, is_damage) = match &error {
            EpochError::Io { path, source, .. } => (path, is_medium_error(source)),
            EpochError::NotANumber { path, .. } => (path, true),
        };
        if !is_damage || !self.rules.may_refill() {
            return Err(refused(error));
        }
        self.note_damaged_marker(path);
        Ok(None)
    }

    fn note_damaged_marker(&mut self, path: &Path) {
        self.findings.has_damaged_marker = true;
        self.cause.get_or_insert(format!("{} is damaged or unreadable", path.display()));
    }

    /// Notes the zxid in the marker `committedZxid` (module `proven`), if the log must reach it. Without
    /// `forceSync`, a log may end earlier, but must not be gone.
    fn note_committed(&mut self, stored: Zxid) {
        if stored == Zxid::ZERO && self.rules.may_refill() && proven::is_damaged(&self.dirs.snapshots) {
            self.note_damaged_marker(&self.dirs.snapshots.join(proven::NAME));
        }
        if stored != proven::ALL && (self.rules.is_durable || self.recovered.last == Zxid::ZERO) {
            self.findings.committed = stored;
        }
    }

    /// Reads the health that this member stored in an earlier run.
    fn read_member_state(&mut self) {
        let directory = &self.dirs.snapshots;
        let Some(text) = member_state::read(directory) else { return };
        let health = Health::parse(&text).unwrap_or(Health::new(Condition::Incomplete, self.recovered.last));
        self.findings.stored = health.with_consent(member_state::consent_ms(directory).or(health.consent_ms));
    }

    /// Notes whether this member has ever joined an ensemble. With the file `initialize`, the operator
    /// declares that an empty member is new, whatever it was before.
    fn read_member_mark(&mut self) {
        if !self.dirs.initialize_file().exists() {
            self.findings.has_joined = member_mark::exists(&self.dirs.snapshots);
        } else if self.recovered.last.max(self.findings.stored.last) == Zxid::ZERO {
            self.findings.stored = Health::INTACT.with_consent(self.findings.stored.consent_ms);
        }
    }

    fn compare_digests(&mut self) {
        if !self.rules.may_refill() || !self.rules.has_digests {
            return;
        }
        let Recovered { tree, snapshot, last, .. } = self.recovered;
        let loaded = snapshot.as_ref().map_or(Zxid::ZERO, |used| used.zxid);
        // Without later records, a mismatch is with the digest in the snapshot itself.
        self.findings.is_snapshot_wrong = rebuild::contradicts_log(self.dirs, tree, loaded)
            || *last == loaded && tree.digest_mismatches().0 > 0;
        self.findings.differs_after = tree.digest_comparison().1.map(|difference| difference.after);
    }

    /// Lets `zab` judge the facts.
    fn conclude(self, mut history: RecoveredHistory) -> MemberVerdict {
        let (health, reason) =
            if self.rules.has_peers { self.findings.judge(&mut history) } else { (Health::INTACT, None) };
        let reason = reason.map(|reason| format!("{reason} (data in {})", self.dirs.logs.display()));
        let cause = self.cause.or(reason);
        assert_eq!(cause.is_some(), health.condition.is_recovering(), "damage always leads to a refill");
        MemberVerdict { history, health, cause }
    }
}
