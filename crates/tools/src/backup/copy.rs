//! `zkfast backup --from`: copies a snapshot and the whole log after it from a server's files.
//!
//! The log of a member can end in proposals that were never committed. They do no harm, because a client has
//! to expect that an unanswered write took effect. Without them, the backup could lack acknowledged writes.

use super::{losses::FileAssessment, salvage::Salvage};
use crate::{
    error::ToolError,
    files::{lenient_tree_config, output::Printer, place},
};
use std::path::Path;
use zkfast_config::calendar;
use zkfast_host::launch::forecast;
use zkfast_storage::{
    DataDirs,
    backup_file::{BackupBase, BackupWriter},
    data_dirs::{NamedFile, first_log_after},
    history,
    log_scan::{self, LogEvent, ScanOptions},
    misnamed,
    records::Record,
    snapshot::sealed,
};
use zkfast_tree::Tree;
use zkfast_wire::{TxnHeader, Zxid};

/// `--from` and the options that go with it.
pub(super) struct CopyOptions<'a> {
    pub(super) from: &'a Path,
    pub(super) data_log_dir: Option<&'a Path>,
    /// Start at the oldest usable snapshot, not at the newest.
    pub(super) history: bool,
    /// Only the state at this zxid is needed.
    pub(super) until: Option<Zxid>,
}

/// Copies a snapshot and the transactions after it, and commits the backup. Returns the last copied zxid.
pub(super) fn copy_files(
    dirs: &DataDirs,
    options: &CopyOptions<'_>,
    salvage: &mut Salvage,
    writer: &mut BackupWriter,
    printer: &Printer,
) -> Result<Zxid, ToolError> {
    let copy = || {
        writer.roll_back()?;
        let mut copy = FileCopy { dirs, printer, writer, assessment: FileAssessment::default() };
        let last = copy.run(options, salvage.is_given())?;
        Ok::<_, ToolError>((last, copy.assessment))
    };
    // `read_steadily` repeats a faulty copy if a running server has changed the files meanwhile.
    let (last, assessment) = forecast::read_steadily(dirs, copy, |outcome| {
        !outcome.as_ref().is_ok_and(|(_, assessment)| assessment.losses.is_empty())
    })?;
    assessment.losses.iter().try_for_each(|loss| salvage.accept_loss(loss, printer))?;
    assessment.warnings.iter().for_each(|warning| printer.note(format_args!("warning: {warning}")));
    salvage.has_loss |= assessment.lacks_history && options.until.is_none();
    writer.commit(None)?;
    Ok(last)
}

/// One attempt to copy the files, which a running server may still extend or purge.
struct FileCopy<'a> {
    dirs: &'a DataDirs,
    printer: &'a Printer,
    writer: &'a mut BackupWriter,
    assessment: FileAssessment,
}

/// Why the logs were not read to their end.
enum CopyStop {
    PastEnd,
    Damage(String),
    Failed(ToolError),
}

impl FileCopy<'_> {
    /// Returns the last copied zxid. If acknowledged writes are lost, it copies only with `may_salvage`.
    fn run(&mut self, options: &CopyOptions<'_>, may_salvage: bool) -> Result<Zxid, ToolError> {
        let snapshots = list_snapshots(self.dirs, options)?;
        // For an earlier state, skip the assessment: damage in later files does not matter. The caller
        // compares the digests of that state.
        let nearest =
            options.until.and_then(|until| Some((self.snapshot_through(&snapshots, until)?, until)));
        let (snapshot, end) = if let Some((snapshot, until)) = nearest {
            (Some(snapshot), until)
        } else {
            self.assessment = FileAssessment::of(self.dirs, self.printer);
            if !may_salvage && !self.assessment.losses.is_empty() {
                return Ok(Zxid::ZERO);
            }
            (self.choose_snapshot(options.history)?, Zxid(i64::MAX))
        };
        let base = snapshot.as_ref().map_or(Zxid::ZERO, |snapshot| snapshot.zxid);
        let logs = place::snapshots_and_logs(self.dirs)?.1;
        let logs = &logs[first_log_after(&logs, base)..];
        let exact_from = self.copy_snapshot(snapshot.as_ref(), logs)?;
        let last = self.copy_transactions(logs, base, end)?;

        // An unused dataLogDir, named in place of the dataDir, must not yield an empty backup.
        if snapshot.is_none() && last == Zxid::ZERO {
            return Err(no_snapshot(self.dirs));
        }
        if last < exact_from {
            return Err(ToolError::Failed(format!(
                "the snapshot at {base} in {} has parts of transactions through {exact_from}, and the logs end \
                 with {last}",
                self.dirs.snapshots.display()
            )));
        }
        if last < self.assessment.last {
            let (logs, expected) = (self.dirs.logs.display(), self.assessment.last);
            self.assessment
                .losses
                .push(format!("the logs in {logs} could be copied through {last}, not {expected}"));
        }
        Ok(last)
    }

    /// The newest snapshot at or before `until`, if it is valid and has no part of a later transaction.
    fn snapshot_through(&self, snapshots: &[NamedFile], until: Zxid) -> Option<NamedFile> {
        let file = snapshots.iter().rfind(|file| file.zxid <= until)?;
        let facts = self.printer.check_snapshot(&file.path).ok()?;
        (facts.newest <= until).then(|| file.clone())
    }

    /// The snapshot that the server would load. With `wants_oldest`, the oldest snapshot from which the logs
    /// reach that one without a gap. `None` stands for the empty tree, if there are only logs.
    fn choose_snapshot(&mut self, wants_oldest: bool) -> Result<Option<NamedFile>, ToolError> {
        let Self { dirs, printer, assessment, .. } = self;
        let snapshots = place::snapshots_and_logs(dirs)?.0;
        let Some(first) = snapshots.first() else { return Ok(None) };
        printer.stage("choosing a snapshot", None);
        let is_valid = |file: &&NamedFile| printer.check_snapshot(&file.path).is_ok();
        let loaded = snapshots.iter().find(|file| assessment.snapshot.as_ref() == Some(&file.path));
        let newest = loaded.or_else(|| snapshots.iter().rfind(is_valid)).ok_or_else(|| no_snapshot(dirs))?;
        if !wants_oldest {
            return Ok(Some(newest.clone()));
        }
        let history =
            history::find_older_history(dirs, newest.zxid, u64::MAX).map_err(ToolError::at(&dirs.logs))?;
        let reached = history.map_or(newest.zxid, |(oldest, _)| oldest)..newest.zxid;
        let oldest =
            snapshots.iter().filter(|file| reached.contains(&file.zxid)).find(is_valid).unwrap_or(newest);
        if first.zxid < oldest.zxid {
            assessment.lacks_history = true;
            assessment.warnings.push(format!(
                "the history starts at {}, not at {}, because an older file is damaged or transactions are \
                 missing. Earlier states cannot be restored",
                oldest.zxid,
                first.path.display()
            ));
        }
        Ok(Some(oldest.clone()))
    }

    /// Returns the first zxid that can be restored. A fuzzy snapshot has parts of later transactions.
    fn copy_snapshot(&mut self, snapshot: Option<&NamedFile>, logs: &[NamedFile]) -> Result<Zxid, ToolError> {
        let Self { printer, writer, .. } = self;
        printer.stage("copying", Some(place::total_bytes(logs.iter().chain(snapshot))));
        let (zxid, facts) = if let Some(NamedFile { zxid, path }) = snapshot {
            let file = printer.open_snapshot(path).map_err(ToolError::at(path))?;
            (*zxid, writer.put_snapshot(file)?.map_err(ToolError::at(path))?)
        } else {
            (Zxid::ZERO, writer.put_snapshot(&initial_snapshot()[..])?.expect("a sealed snapshot"))
        };
        let exact_from = facts.newest.max(zxid);
        let time_ms = time_of_state(logs, exact_from).unwrap_or_else(calendar::wall_ms);
        writer.put_base(BackupBase { zxid, exact_from, time_ms, znodes: facts.znodes })?;
        Ok(exact_from)
    }

    /// Copies the transactions after `base`, until one has reached `end` or the logs are damaged.
    fn copy_transactions(&mut self, logs: &[NamedFile], base: Zxid, end: Zxid) -> Result<Zxid, ToolError> {
        let Self { printer, writer, assessment, .. } = self;
        let mut last = base;
        let options = ScanOptions { checks_ends: true, ..ScanOptions::after(base) };
        let scanned = log_scan::scan(logs, options, &printer.progress_callback(), |event| {
            match event {
                _ if last >= end => return Err(CopyStop::PastEnd),
                LogEvent::Record(Record { zxid, transaction, .. }, _) if zxid > last => {
                    last = zxid;
                    writer.put_transaction(transaction).map_err(|error| CopyStop::Failed(error.into()))?;
                }
                LogEvent::Record(..) => {}
                LogEvent::Finding(finding) if finding.is_damage => {
                    return Err(CopyStop::Damage(finding.to_string()));
                }
                LogEvent::Finding(finding) => assessment.warnings.push(finding.to_string()),
            }
            Ok(())
        });
        match scanned {
            Ok(skipped) => assessment.warnings.extend(skipped.iter().map(ToString::to_string)),
            Err(CopyStop::PastEnd) => {}
            Err(CopyStop::Damage(loss)) => assessment.losses.push(loss),
            Err(CopyStop::Failed(error)) => return Err(error),
        }
        Ok(last)
    }
}

/// Fails if the directories have no data, or if a part of it seems to be elsewhere.
fn list_snapshots(dirs: &DataDirs, options: &CopyOptions<'_>) -> Result<Vec<NamedFile>, ToolError> {
    misnamed::check(dirs).map_err(ToolError::Failed)?;
    let (snapshots, logs) = place::snapshots_and_logs(dirs)?;
    // A snapshot alone may be a directory that was just restored, or one whose logs are elsewhere.
    let is_log_dir_known = options.from.is_file() || options.data_log_dir.is_some();
    match (snapshots.is_empty(), logs.is_empty()) {
        (true, true) => return Err(no_snapshot(dirs)),
        (true, false) => place::check_without_snapshot(dirs, options.from).map_err(ToolError::Failed)?,
        (false, true) if !is_log_dir_known => {
            return Err(ToolError::Usage(format!(
                "there is no log in {}: name the server's dataLogDir with --data-log-dir. If it has no logs, \
                 name this directory there",
                dirs.logs.display()
            )));
        }
        (false, _) => {}
    }
    Ok(snapshots)
}

/// The snapshot of the empty tree, which a server writes when it starts without a snapshot.
fn initial_snapshot() -> Vec<u8> {
    let mut tree = Tree::new(lenient_tree_config());
    let (mut writer, mut body) = (tree.snapshot(), Vec::new());
    while writer.next_chunk(&mut body) {}
    sealed(body)
}

fn no_snapshot(dirs: &DataDirs) -> ToolError {
    ToolError::Failed(format!("there is no usable snapshot in {}", dirs.snapshots.display()))
}

/// A time at which the server had the state at `zxid`: that of the transaction itself, or else 1 ms before
/// the next one. `None` if the logs have neither.
fn time_of_state(logs: &[NamedFile], zxid: Zxid) -> Option<i64> {
    let options = ScanOptions { checks_ends: true, ..ScanOptions::after(zxid) };
    let scanned = log_scan::scan(logs, options, &|_| {}, |event| match event {
        LogEvent::Record(record, _) if record.zxid >= zxid => {
            Err(TxnHeader::time_of(record.transaction).map(|time_ms| time_ms - i64::from(record.zxid > zxid)))
        }
        LogEvent::Record(..) | LogEvent::Finding(_) => Ok(()),
    });
    // The visitor's error ends the scan, and carries the time.
    scanned.err().flatten()
}
