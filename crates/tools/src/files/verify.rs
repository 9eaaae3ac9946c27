//! `zkfast verify`: reads all of a data directory, a log, a snapshot or a backup, and changes nothing.
//!
//! For a directory, the server's own recovery code rebuilds the tree and predicts whether the server would
//! start. That prediction is the *forecast*.

use super::{
    arguments::VerifyArguments,
    backup_span::{self, span_text},
    lenient_tree_config,
    log::{gap, undecodable},
    output::{JsonFields, Printer, put, severity},
    place::{self, ToolInput},
};
use crate::{error::ToolError, text::json::AsText};
use serde::Serialize;
use serde_json::Value;
use std::{convert::Infallible, io, path::Path, process::ExitCode};
use zkfast_config::{Config, StartError};
use zkfast_history::span::time_text;
use zkfast_host::{
    installation::scripts,
    launch::forecast::{self, RecoveredState, StartForecast},
    text::escaped,
};
use zkfast_storage::{
    DataDirs,
    backup_file::{BackupError, BackupReader, BackupSpan},
    data_dirs::NamedFile,
    epochs::{self, EpochFile},
    lock::has_writer,
    log_scan::{self, Finding, LogEvent, ScanOptions},
    member_state,
    misnamed::{self, FileKind},
    needed_log, proven,
    recovery::plan::{digest_finding, snapshot_fits},
    snapshot::{InvalidSnapshot, SnapshotFile},
    snapshot_scan::SnapshotFacts,
};
use zkfast_wire::{Txn, Zxid};
use zkfast_zab::Health;

struct Verifier {
    printer: Printer,
    findings: Vec<Finding>,
    /// The summary of the contents, as text lines and as JSON fields.
    lines: Vec<String>,
    fields: JsonFields,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SpanJson {
    from: AsText<Zxid>,
    from_time: String,
    through: AsText<Zxid>,
    through_time: String,
    znodes: u64,
    transactions: u64,
}

#[derive(Serialize)]
struct FindingJson<'a> {
    severity: &'static str,
    file: String,
    offset: Option<u64>,
    message: &'a str,
}

pub(crate) fn run(arguments: &VerifyArguments) -> Result<ExitCode, ToolError> {
    let kinds = [FileKind::Log, FileKind::Snapshot, FileKind::Backup];
    let path = place::file_or_piped(&arguments.source, &kinds, "a log, a snapshot or a backup")?;
    let input = ToolInput::of(path, arguments.data_log_dir.as_deref())?;
    let printer = Printer::new(arguments.format);
    let mut verifier =
        Verifier { printer, findings: Vec::new(), lines: Vec::new(), fields: JsonFields::new() };
    verifier.printer.stage("verifying", Some(place::file_bytes(path)));
    match input {
        ToolInput::Directories(dirs) => {
            let server = (!path.is_dir()).then(|| read_server(path, &dirs, arguments.data_log_dir.is_some()));
            let read = || verifier.verify_dirs(&dirs, server.as_ref());
            forecast::read_steadily(&dirs, read, |outcome| matches!(outcome, Ok(true)))?;
        }
        ToolInput::File(FileKind::Log) => verifier.verify_logs(&[log_scan::alone(path)], Zxid(i64::MAX)),
        ToolInput::File(FileKind::Backup) => verifier.verify_backup(path),
        ToolInput::File(FileKind::Snapshot) => verifier.verify_single_snapshot(path),
    }
    verifier.finish()
}

/// The settings of a server, and the directories that it uses; or why they cannot be read.
type ServerSettings = Result<(Config, DataDirs), StartError>;

/// Reads the zoo.cfg at `config`, which has led to `found`. `has_log_dir` is true if an option names the
/// logs.
fn read_server(config: &Path, found: &DataDirs, has_log_dir: bool) -> ServerSettings {
    let cfg = Config::load(config, &scripts::server_flags(config), None)?;
    let mut dirs = DataDirs::new(&cfg.data_dir, Some(&cfg.data_log_dir));
    if has_log_dir {
        dirs.logs.clone_from(&found.logs);
    }
    Ok((cfg, dirs))
}

impl Verifier {
    /// Verifies a server's directories, and returns whether they have a fault. It is called again if a
    /// running server changes the files meanwhile, so it first discards earlier results.
    fn verify_dirs(&mut self, dirs: &DataDirs, server: Option<&ServerSettings>) -> Result<bool, ToolError> {
        (self.lines, self.fields) = (Vec::new(), JsonFields::new());
        // Read the committed zxid before the logs, so that they reach it.
        let committed = proven::read(&dirs.snapshots);
        self.printer.stage("recovering", None);
        let mut forecast = forecast_of(dirs, server);
        let (snapshots, logs) = place::snapshots_and_logs(dirs)?;
        self.findings = misnamed::find(dirs).map_err(ToolError::at(&dirs.snapshots))?;
        self.findings.extend(lost_log(dirs));
        if snapshots.is_empty() && logs.is_empty() && self.findings.is_empty() && !forecast.has_fault() {
            return Err(ToolError::Usage(format!(
                "there is neither a snapshot nor a log in {}",
                dirs.snapshots.display()
            )));
        }
        if let Err(error) = dirs.prepare(false) {
            self.findings.push(Finding::damage(&dirs.snapshots, error));
        }
        for file in [EpochFile::Accepted, EpochFile::Current] {
            if let Err(error) = epochs::read(&dirs.snapshots, file) {
                self.findings.push(Finding::damage(&dirs.snapshots, error));
            }
        }
        if proven::is_damaged(&dirs.snapshots) {
            let message = "is damaged or unreadable, so a lost end of the log would go unnoticed";
            self.findings.push(Finding::warning(&dirs.snapshots.join(proven::NAME), message));
        }
        self.printer.stage("verifying", Some(place::total_bytes(snapshots.iter().chain(&logs))));
        let valid: Vec<&NamedFile> =
            snapshots.iter().filter(|file| self.verify_snapshot(&file.path).is_some()).collect();
        self.lines.push(format!("snapshots: {} of {} are whole", valid.len(), snapshots.len()));
        put(&mut self.fields, "snapshots", snapshots.len());
        // Without a snapshot, the logs must begin at zxid 0 if a tree was recovered. Otherwise their start is
        // not checked.
        let without_snapshot = if forecast.state.is_some() { Zxid::ZERO } else { Zxid(i64::MAX) };
        self.verify_logs(&logs, valid.last().map_or(without_snapshot, |newest| newest.zxid));
        if server.is_none() {
            self.findings.extend(unread_logs(dirs).into_iter().chain(earlier_fault(dirs)));
        }
        if logs.is_empty() {
            self.lines.push("If the server has a dataLogDir, name it with --data-log-dir.".to_owned());
        } else if snapshots.is_empty() && server.is_none() {
            self.lines.push("If this is a dataLogDir, name the dataDir and --data-log-dir.".to_owned());
        }
        for finding in std::mem::take(&mut forecast.findings) {
            if self.findings.iter().all(|known| known.path != finding.path) {
                self.findings.push(finding);
            }
        }
        if let Some(RecoveredState { last, counts, .. }) = &forecast.state {
            self.findings.extend(missing_end(dirs, committed, *last));
            if let Some((znodes, sessions)) = counts {
                self.report_state(*last, *znodes, *sessions);
            }
        }
        let has_fault = forecast.has_fault() || !self.findings.is_empty();
        self.report_start(&forecast, &dirs.snapshots, server);
        Ok(has_fault)
    }

    /// Reports whether a server starts on the data in `directory`.
    fn report_start(&mut self, forecast: &StartForecast, directory: &Path, server: Option<&ServerSettings>) {
        if let Some(refusal) = &forecast.refusal {
            self.findings.push(Finding::damage(directory, refusal));
            self.lines.extend(forecast.advice_while_running(directory).map(str::to_owned));
        }
        if let Some(cause) = &forecast.recovering {
            let message = format!("this member starts as recovering: {cause}");
            self.findings.push(Finding::warning(directory, message));
        }
        if let Some(reason) = &forecast.unchecked {
            self.findings.push(Finding::warning(directory, reason));
        }
        if let Some(Err(error)) = server {
            let message = format!("the server's settings were not applied: {error}");
            self.findings.push(Finding::warning(directory, message));
        }
        let (outcome, remark) = match server {
            None => ("unknown", ". Name the server's zoo.cfg to check the data against its settings"),
            Some(Err(_)) => ("unknown", ""),
            Some(Ok(_)) if forecast.refusal.is_some() => ("fails", ""),
            Some(Ok(_)) if forecast.unchecked.is_some() => ("unknown", ""),
            Some(Ok(_)) if forecast.recovering.is_some() => ("recovering", ""),
            Some(Ok(_)) => ("succeeds", ""),
        };
        self.lines.push(format!("start: {outcome}{remark}"));
        put(&mut self.fields, "start", outcome);
    }

    fn verify_single_snapshot(&mut self, path: &Path) {
        let Some(facts) = self.verify_snapshot(path) else { return };
        self.report_state(place::named_zxid(path).unwrap_or(facts.newest), facts.znodes, facts.sessions);
        let bytes_max = forecast::tree_bytes_max(None);
        if !snapshot_fits(path, facts.bytes, bytes_max) {
            return self.findings.push(Finding::warning(path, forecast::too_large(bytes_max)));
        }
        let loaded = SnapshotFile::open_nameless(path).and_then(|file| match place::named_zxid(path) {
            Some(zxid) => file.load(lenient_tree_config(), zxid),
            None => file.load_nameless(lenient_tree_config()),
        });
        // A file with neither a zxid in its name nor a digest cannot be loaded, and has nothing to compare.
        if let Ok(mut tree) = loaded {
            tree.settle_digest();
            self.findings.extend(digest_finding(&tree, path));
        }
    }

    fn verify_snapshot(&mut self, path: &Path) -> Option<SnapshotFacts> {
        let checked = self.printer.check_snapshot(path);
        let Err(reason) = &checked else { return checked.ok() };
        // It is no damage if a running server has purged the file, or is still writing it. Apache writes a
        // snapshot under its final name.
        let is_gone = matches!(reason, InvalidSnapshot::Io(error) if error.kind() == io::ErrorKind::NotFound);
        let is_purged = is_gone && !path.is_symlink();
        if !is_purged && !has_writer(path) {
            self.findings.push(Finding::damage(path, format!("not a whole snapshot: {reason}")));
        }
        None
    }

    /// Decodes every record. The logs must continue the snapshot at `base`.
    fn verify_logs(&mut self, logs: &[NamedFile], base: Zxid) {
        let (mut count, mut range) = (0_u64, None);
        let options = ScanOptions::thorough(base);
        let Ok(_) = log_scan::scan::<Infallible>(logs, options, &self.printer.progress_callback(), |event| {
            let finding = match event {
                LogEvent::Finding(finding) => Some(finding),
                LogEvent::Record(record, path) => {
                    count += 1;
                    range = Some((range.map_or(record.zxid, |(first, _)| first), record.zxid));
                    Txn::decode_record(record.transaction).err().map(|error| undecodable(path, record, error))
                }
            };
            self.findings.extend(finding);
            Ok(())
        });
        let zxids = range.map_or(String::new(), |(first, last)| format!(", {first} to {last}"));
        self.lines.push(format!("logs: {} with {count} transactions{zxids}", logs.len()));
        put(&mut self.fields, "logs", logs.len());
        put(&mut self.fields, "transactions", count);
    }

    fn report_state(&mut self, zxid: Zxid, znodes: u64, sessions: u64) {
        self.lines.push(format!("state: zxid {zxid}, {znodes} znodes, {sessions} sessions"));
        put(&mut self.fields, "last", zxid.to_string());
        put(&mut self.fields, "znodes", znodes);
        put(&mut self.fields, "sessions", sessions);
    }

    fn verify_backup(&mut self, path: &Path) {
        let damage = |error: BackupError| Finding::damage(path, error.fault);
        let index = match BackupReader::open(path) {
            Ok(mut reader) => reader.index(|offset| self.printer.bar.set_position(offset)),
            Err(error) => return self.findings.push(damage(error)),
        };
        let description: Value = serde_json::from_str(&index.description).unwrap_or_default();
        if let [Some(source), Some(program)] = ["source", "program"].map(|name| description[name].as_str()) {
            self.lines.push(format!("backup of {}, by {}", escaped(source), escaped(program)));
        }
        self.lines.extend(index.spans.iter().map(|span| format!("restores {}", span_text(span))));
        self.findings
            .extend(index.spans.array_windows().map(|[span, next]| gap(path, span.last, next.base.zxid)));
        put(&mut self.fields, "description", description);
        put(&mut self.fields, "last", index.spans.last().map(|span| span.last.to_string()));
        put(&mut self.fields, "current", index.spans.last().map(|span| time_text(span.end_ms)));
        let spans = index.spans.iter().map(|span| SpanJson {
            from: AsText(span.base.exact_from),
            from_time: time_text(span.base.time_ms),
            through: AsText(span.last),
            through_time: time_text(span.end_ms),
            znodes: span.base.znodes,
            transactions: span.transactions,
        });
        put(&mut self.fields, "spans", Vec::from_iter(spans));
        match index.damage {
            Some(error) => self.findings.push(damage(error)),
            None => index.spans.iter().for_each(|span| self.replay_span(path, span)),
        }
    }

    /// Finds the faults for which `restore` would refuse the end of `span`.
    fn replay_span(&mut self, path: &Path, span: &BackupSpan) {
        let bytes_max = forecast::tree_bytes_max(None);
        self.findings.extend(match backup_span::load(path, span, None, bytes_max, &self.printer) {
            Ok(Some((tree, _))) => {
                digest_finding(&tree, path).map(|finding| Finding { is_damage: true, ..finding })
            }
            Ok(None) => Some(Finding::warning(path, forecast::too_large(bytes_max))),
            Err(ToolError::Failed(error) | ToolError::Usage(error)) => {
                Some(Finding::damage(path, format!("cannot be restored: {error}")))
            }
            Err(ToolError::Output(error)) => Some(Finding::damage(path, error)),
        });
    }

    fn finish(mut self) -> Result<ExitCode, ToolError> {
        for finding in &self.findings {
            self.printer.count(finding);
            self.lines.push(format!("{}: {finding}", severity(finding)));
        }
        let result = match (self.printer.has_damage, self.findings.is_empty()) {
            (true, _) => "damaged",
            (false, false) => "warnings",
            (false, true) => "ok",
        };
        self.lines.push(format!("result: {result}"));
        let findings = self.findings.iter().map(|finding| FindingJson {
            severity: severity(finding),
            file: finding.path.display().to_string(),
            offset: finding.offset,
            message: &finding.message,
        });
        put(&mut self.fields, "findings", Vec::from_iter(findings));
        put(&mut self.fields, "result", result);
        self.printer.result(&self.lines.join("\n"), &self.fields)?;
        self.printer.finish()
    }
}

/// Predicts a start on `dirs`. If the server's settings recover no state, tries without them.
fn forecast_of(dirs: &DataDirs, server: Option<&ServerSettings>) -> StartForecast {
    let Some(Ok((cfg, used))) = server else {
        return StartForecast::of_files(dirs, &lenient_tree_config(), None);
    };
    let mut forecast = StartForecast::of_server(cfg, used, &mut |_| {});
    if forecast.state.is_none() {
        forecast.state =
            StartForecast::of_files(dirs, &lenient_tree_config(), cfg.memory_limit.bytes()).state;
    }
    forecast
}

/// The log that a standalone server would refuse to start without.
fn lost_log(dirs: &DataDirs) -> Option<Finding> {
    let log = needed_log::find_lost_anywhere(dirs)?;
    Some(Finding::damage(&log, "this log is missing or empty, and no snapshot has its acknowledged writes"))
}

/// A warning if the server's logs seem to be in a directory that the user did not name.
fn unread_logs(dirs: &DataDirs) -> Option<Finding> {
    let is_elsewhere = needed_log::find_lost(dirs).is_some() || place::lacks_all_logs(dirs);
    (is_elsewhere && lost_log(dirs).is_none())
        .then(|| Finding::warning(&dirs.logs, "the server's logs are not here, and were not checked"))
}

/// The fault that a member has recorded. With a zoo.cfg, the forecast reports it.
fn earlier_fault(dirs: &DataDirs) -> Option<Finding> {
    let health = Health::parse(&member_state::read(&dirs.snapshots)?);
    let message = "this member is recovering, so its files may lack acknowledged writes";
    health
        .is_none_or(|health| health.condition.is_recovering())
        .then(|| Finding::warning(&dirs.snapshots.join(member_state::NAME), message))
}

/// A warning if the logs end before `committed`, which comes from the file `committedZxid`. On a member,
/// nothing else shows that the newest log is gone. It is no proof of damage: a follower may have been killed
/// before it had logged all that it knew to be committed.
fn missing_end(dirs: &DataDirs, committed: Zxid, last: Zxid) -> Option<Finding> {
    // A zxid with counter 0 is the start of an epoch and no transaction, so `is_beyond` ignores it.
    proven::is_beyond(committed, last).then(|| {
        let message = format!(
            "{committed} was committed, and the logs end with {last}. The newest log may be gone or cut"
        );
        Finding::warning(&dirs.snapshots.join(proven::NAME), message)
    })
}
