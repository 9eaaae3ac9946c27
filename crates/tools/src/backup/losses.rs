//! Checks whether a data directory still has every write that its server acknowledged. It runs the server's
//! own recovery code, read-only.
//!
//! The check ignores zoo.cfg: neither an invalid key nor a running server must make a backup fail.

use crate::files::{lenient_tree_config, output::Printer, place};
use std::path::PathBuf;
use zkfast_host::launch::{
    forecast,
    health::{self, HealthRules},
};
use zkfast_storage::{
    DataDirs, needed_log, proven,
    recovery::{
        Recovered, RecoveryOptions,
        plan::{RecoveryPlan, digest_finding},
        read_rules::{FileAccess, ReadRules},
    },
    replay::GapCause,
};
use zkfast_wire::Zxid;

/// The rules of an ensemble member, because they detect the most losses. Digests are off here, because
/// `note_recovered` compares them for every kind of server.
const AS_MEMBER: HealthRules = HealthRules {
    has_peers: true,
    repairs: true,
    is_durable: true,
    has_digests: false,
    has_local_sessions: false,
};

/// The result of a read-only recovery.
#[derive(Default)]
pub(super) struct FileAssessment {
    /// The snapshot that the server would load.
    pub(super) snapshot: Option<PathBuf>,
    /// The last transaction that the server would recover.
    pub(super) last: Zxid,
    /// A message for each sign that acknowledged writes are lost.
    pub(super) losses: Vec<String>,
    /// `--history` cannot include the oldest states, because their files are damaged or missing.
    pub(super) lacks_history: bool,
    /// A message for each fault that does not affect the latest state.
    pub(super) warnings: Vec<String>,
}

impl FileAssessment {
    /// If there is no snapshot, the caller must have checked that the logs begin with the empty tree.
    pub(super) fn of(dirs: &DataDirs, printer: &Printer) -> Self {
        let mut this = Self::default();
        this.note_lost_logs(dirs);
        // Read the committed zxid before the logs, so that those of a running server reach it.
        let committed = proven::read(&dirs.snapshots);
        printer.stage("recovering", None);
        let tree_bytes_max = forecast::tree_bytes_max(None);
        let rules = ReadRules { is_durable: true, access: FileAccess::Shared { tree_bytes_max } };
        // Only a server without other voters writes this marker, which names a log that it needs.
        let is_only_copy = needed_log::read(&dirs.snapshots) != Zxid::ZERO;
        let options = RecoveryOptions { trusts_empty: true, is_only_copy, ..RecoveryOptions::default() };
        match RecoveryPlan::read(dirs, &lenient_tree_config(), &options, rules) {
            Ok(plan) => {
                this.warnings.extend((!plan.has_tree()).then(|| forecast::too_large(tree_bytes_max)));
                this.note_recovered(dirs, &plan.into_recovered(), committed);
            }
            Err(error) => {
                this.losses.push(format!("{error}. If the server still runs, back it up without --from"))
            }
        }
        this
    }

    fn note_lost_logs(&mut self, dirs: &DataDirs) {
        let hint = "If the server has a dataLogDir, name it with --data-log-dir";
        if let Some(log) = needed_log::find_lost(dirs) {
            let log = log.display();
            self.losses.push(format!(
                "{log} is missing or empty, and no snapshot has its acknowledged writes. {hint}"
            ));
        } else if place::lacks_all_logs(dirs) && !needed_log::is_none_needed(&dirs.snapshots) {
            self.losses.push(format!(
                "there is no log in {}, so the writes after the newest snapshot are missing. {hint}",
                dirs.logs.display()
            ));
        }
    }

    fn note_recovered(&mut self, dirs: &DataDirs, recovered: &Recovered, committed: Zxid) {
        let Recovered { tree, last, snapshot, skipped, replayed, .. } = recovered;
        (self.snapshot, self.last) = (snapshot.as_ref().map(|used| used.path.clone()), *last);
        self.warnings.extend(skipped.iter().map(|file| {
            let (path, reason) = (file.path.display(), &file.reason);
            format!("{path} is passed over, because {reason}. An older snapshot and the logs have its data")
        }));
        self.losses.extend(digest_finding(tree, &dirs.logs).map(|finding| finding.to_string()));
        // A gap between zxids is harmless only if a digest after it has matched.
        let (compared, _) = tree.digest_comparison();
        let gaps = replayed.gaps.iter().filter(|gap| matches!(gap.cause, GapCause::Unknown { .. }));
        self.losses.extend(gaps.filter(|gap| compared < gap.found).map(|gap| {
            let (after, found, path) = (gap.after, gap.found, gap.path.display());
            format!("a log may be missing before {path}: there is no transaction between {after} and {found}")
        }));
        // A standalone server stores `ALL` as its committed zxid. The rules for members do not apply to it.
        if committed != proven::ALL {
            match health::judge((recovered, None), dirs, AS_MEMBER, committed).map(|verdict| verdict.cause) {
                Ok(None) => {}
                Ok(Some(cause)) => self.losses.push(format!(
                    "this member may lack acknowledged writes, because {cause}. Back up another member"
                )),
                Err(error) => self.losses.push(error.into_parts().0),
            }
        }
    }
}
