//! `zkfast log dump` and `zkfast log repair`.

use super::{
    arguments::{LogDumpArguments, LogRepairArguments},
    coverage::{LogExtent, LogQuery},
    output::{JsonFields, Printer, data_text, put, put_data},
    place::{self, ToolInput},
    point::HistoryPoint,
};
use crate::{error::ToolError, text::json::AsText};
use serde::Serialize;
use std::{path::Path, process::ExitCode};
use zkfast_history::{
    logged_change::{has_failed, path_of},
    missing::{self, MissingPeriod},
    span::time_text,
};
use zkfast_host::{
    admin::export_format::acl_json,
    text::{acl_text, escaped},
};
use zkfast_storage::{
    backup_file::{BackupItem, BackupReader},
    data_dirs::{NamedFile, first_log_after},
    lock::{DirectoryLock, LOCK_NAME, await_vacancy},
    log_repair::{LogSurvey, LossPolicy, LostStretch},
    log_scan::{self, Finding, LogEvent, ScanOptions},
    misnamed::FileKind,
    records::Record,
};
use zkfast_wire::{
    Txn, TxnHeader, Zxid,
    txn::{CreateTxnMode, TxnDigest},
};

/// Prints transactions (O113).
pub(crate) fn dump(arguments: &LogDumpArguments) -> Result<ExitCode, ToolError> {
    let path = &*arguments.source;
    let (input, range) = (ToolInput::of(path, None)?, &arguments.range);
    range.require_order()?;
    let mut printer = Printer::new(arguments.format);
    let extent = read(&input, path, ReadStart::Since(range.since), &mut printer, |printer, decoded| {
        if range.includes(&decoded.0) { print_record(printer, arguments, decoded) } else { Ok(()) }
    })?;
    let has_range = range.since.or(range.until).is_some();
    // An empty result must not suggest that nothing ever happened.
    if arguments.subtree.path != "/" || has_range {
        printer.flush()?;
        let searched = extent.span.map(|span| format!("searched {span}"));
        printer.note(searched.unwrap_or("there are no transactions to search".to_owned()));
    }
    if has_range {
        let missing = LogQuery::new(range, &[]).missing_from_listing(&extent, input.is_directories());
        report_missing(path, &missing, &mut printer)?;
    }
    printer.finish()
}

/// Warns of each period, which makes the exit code 3.
pub(super) fn report_missing(
    source: &Path,
    periods: &[MissingPeriod],
    printer: &mut Printer,
) -> Result<(), ToolError> {
    periods.iter().try_for_each(|period| {
        let message = format!(
            "lacks {period}, so changes may be missing. Search another member, or a backup of that period"
        );
        printer.report(&Finding::warning(source, message))
    })
}

pub(super) type DecodedRecord<'a> = (TxnHeader, Txn<'a>, Option<TxnDigest>);

/// Where [`read`] begins.
#[derive(Clone, Copy)]
pub(super) enum ReadStart {
    /// It visits only the later transactions, and skips damage among the earlier ones.
    After(Zxid),
    /// It skips the logs that end before this point, and checks the others thoroughly.
    Since(Option<HistoryPoint>),
}

/// The index of the last log that begins before `since`. `None` if all are needed, and perhaps earlier ones.
pub(super) fn first_needed(logs: &[NamedFile], since: Option<HistoryPoint>) -> Option<usize> {
    let count = match since? {
        HistoryPoint::Zxid(since) => logs.partition_point(|log| log.zxid <= since),
        HistoryPoint::Time(since_ms) => {
            // If a leader's clock went back, the log before that step may have later times.
            let mut previous_ms = i64::MIN;
            let starts = logs.iter().map_while(log_scan::first_transaction);
            starts
                .take_while(|&(_, ms)| (std::mem::replace(&mut previous_ms, ms)..since_ms).contains(&ms))
                .count()
        }
    };
    count.checked_sub(1)
}

/// Calls `visit` for each transaction of `input`, and reports gaps and damage. `path` is the name of `input`.
pub(super) fn read(
    input: &ToolInput,
    path: &Path,
    start: ReadStart,
    printer: &mut Printer,
    mut visit: impl FnMut(&mut Printer, DecodedRecord<'_>) -> Result<(), ToolError>,
) -> Result<LogExtent, ToolError> {
    let after = if let ReadStart::After(after) = start { Some(after) } else { None };
    let mut decode = |printer: &mut Printer, extent: &mut LogExtent, record: Record<'_>, path: &Path| {
        let decoded = match Txn::decode_record(record.transaction) {
            Ok(decoded) => decoded,
            Err(error) => return printer.report(&undecodable(path, record, error)),
        };
        extent.add((decoded.0.zxid, decoded.0.time_ms));
        if Some(record.zxid) > after { visit(printer, decoded) } else { Ok(()) }
    };
    let (snapshots, logs, base) = match input {
        ToolInput::File(FileKind::Backup) => return read_backup(path, printer, decode),
        // A single log file is not checked for a gap before its first record.
        ToolInput::File(FileKind::Log) => (Vec::new(), vec![log_scan::alone(path)], Zxid(i64::MAX)),
        ToolInput::Directories(dirs) => {
            let (snapshots, logs) = place::snapshots_and_logs(dirs)?;
            let Some(oldest) = logs.first() else {
                let directory = dirs.logs.display();
                return Err(ToolError::Usage(format!(
                    "there is no log in {directory}. If the server has a dataLogDir, name that"
                )));
            };
            // A dataLogDir has no snapshots.
            let base = snapshots.last().map_or(oldest.zxid, |newest| newest.zxid);
            (snapshots, logs, base)
        }
        other => return Err(other.wrong_kind(path, "a log")),
    };
    let mut extent = LogExtent::default();
    let (first, options) = match start {
        ReadStart::After(after) => (first_log_after(&logs, after), ScanOptions::after(after)),
        ReadStart::Since(since) => match first_needed(&logs, since) {
            // The skipped logs are no gap.
            Some(first @ 1..) => (first, ScanOptions::thorough(base.max(logs[first].zxid))),
            Some(0) | None => {
                missing::before_logs(&snapshots, &logs).into_iter().for_each(|end| extent.skip(end));
                (0, ScanOptions::thorough(base))
            }
        },
    };
    let logs = &logs[first..];
    printer.stage("reading", Some(place::total_bytes(logs)));
    let mut follows_damage = false;
    log_scan::scan(logs, options, &printer.progress_callback(), |event| match event {
        LogEvent::Record(record, path) => {
            let is_damaged = std::mem::take(&mut follows_damage);
            // A jump alone proves no loss: an epoch may end anywhere, and Apache leaves some zxids unused.
            if let Some(last) = extent.span.map(|span| span.last.0).or(after)
                && record.zxid.0.saturating_sub(last.0) > 1
            {
                let is_lost = is_damaged
                    || logs.iter().any(|log| log.zxid == record.zxid && log_scan::may_follow_hole(log, last));
                if is_lost || missing::only_in_snapshot(&snapshots, last, record.zxid).is_some() {
                    extent
                        .skip((Zxid(record.zxid.0 - 1), TxnHeader::time_of(record.transaction).unwrap_or(0)));
                }
            }
            decode(printer, &mut extent, record, path)
        }
        LogEvent::Finding(finding) => {
            follows_damage |= finding.is_damage;
            printer.report(&finding)
        }
    })?;
    Ok(extent)
}

fn read_backup(
    path: &Path,
    printer: &mut Printer,
    mut visit: impl FnMut(&mut Printer, &mut LogExtent, Record<'_>, &Path) -> Result<(), ToolError>,
) -> Result<LogExtent, ToolError> {
    let mut reader = BackupReader::open(path)?;
    printer.stage("reading", Some(reader.length()));
    let mut extent = LogExtent::default();
    let extend = |end: Option<(Zxid, i64)>, idle_ms: i64| end.map(|(zxid, ms)| (zxid, ms.max(idle_ms)));
    while let Some(item) = reader.next_item()? {
        match item {
            BackupItem::Transaction(record) => visit(printer, &mut extent, record, path)?,
            BackupItem::Base { base, previous_end_ms } => {
                extent.end = extend(extent.end, previous_end_ms);
                if let Some((last, _)) = extent.end {
                    printer.report(&gap(path, last, base.zxid))?;
                }
                if base.zxid > Zxid::ZERO {
                    extent.skip((base.zxid, base.time_ms));
                }
            }
            BackupItem::Description(_) | BackupItem::SnapshotPiece(_) => {}
        }
        printer.bar.set_position(reader.offset());
    }
    extent.end = extend(extent.end, reader.complete_ms());
    Ok(extent)
}

/// The warning for missing transactions in a backup, between `last` and the next snapshot.
pub(super) fn gap(backup: &Path, last: Zxid, next: Zxid) -> Finding {
    Finding::warning(backup, format!("has no transactions between {last} and its snapshot of {next}"))
}

/// The finding for a record that has a valid checksum, but cannot be decoded.
pub(super) fn undecodable(path: &Path, record: Record<'_>, error: impl std::fmt::Display) -> Finding {
    Finding::damage(path, format!("transaction {} cannot be decoded: {error}", record.zxid)).at(record.offset)
}

fn print_record(
    printer: &mut Printer,
    arguments: &LogDumpArguments,
    (header, txn, digest): DecodedRecord<'_>,
) -> Result<(), ToolError> {
    if arguments.subtree.path != "/" && !touches(&txn, &|path| arguments.subtree.includes(path)) {
        return Ok(());
    }
    let time = time_text(header.time_ms);
    if !printer.is_json {
        let (zxid, session, cxid) = (header.zxid, header.session, header.cxid);
        return printer.line(format_args!(
            "{time} {zxid} session {session} cxid {cxid:#x} {}",
            txn_text(&txn, arguments.data)
        ));
    }
    let mut fields = JsonFields::new();
    put(&mut fields, "zxid", header.zxid.to_string());
    put(&mut fields, "time", time);
    put(&mut fields, "session", header.session.to_string());
    put(&mut fields, "cxid", header.cxid);
    put_txn(&mut fields, &txn, arguments.data);
    if let Some(digest) = digest {
        put(&mut fields, "digest", format!("{:#x}", digest.digest));
    }
    printer.json(&fields)
}

fn touches(txn: &Txn<'_>, is_wanted: &dyn Fn(&str) -> bool) -> bool {
    match txn {
        Txn::Multi(parts) => parts.iter().any(|part| touches(part, is_wanted)),
        Txn::CloseSession { paths } => paths.iter().flatten().any(|path| is_wanted(path)),
        _ => path_of(txn).is_some_and(is_wanted),
    }
}

/// The name of the transaction's type in Apache's tools.
fn operation(txn: &Txn<'_>) -> &'static str {
    match txn {
        Txn::Create(create) => match create.mode {
            CreateTxnMode::Create { .. } => "create",
            CreateTxnMode::Create2 { .. } => "create2",
            CreateTxnMode::Container => "createContainer",
            CreateTxnMode::Ttl { .. } => "createTTL",
        },
        Txn::Delete { .. } => "delete",
        Txn::DeleteContainer { .. } => "deleteContainer",
        Txn::SetData(_) => "setData",
        Txn::Reconfig(_) => "reconfig",
        Txn::SetAcl { .. } => "setACL",
        Txn::Check { .. } => "check",
        Txn::CreateSession { .. } => "createSession",
        Txn::CloseSession { .. } => "closeSession",
        Txn::Multi(_) => "multi",
        Txn::Error(_) => "error",
    }
}

fn txn_text(txn: &Txn<'_>, with_data: bool) -> String {
    let details = match txn {
        Txn::Create(create) => {
            let mode = match create.mode {
                CreateTxnMode::Create { ephemeral: true } | CreateTxnMode::Create2 { ephemeral: true } => {
                    " ephemeral".to_owned()
                }
                CreateTxnMode::Ttl { ttl_ms } => format!(" ttl {ttl_ms} ms"),
                _ => String::new(),
            };
            format!(" {} acl {}{mode}", data_text(create.data, with_data), acl_text(&create.acl))
        }
        Txn::SetData(set) | Txn::Reconfig(set) => {
            format!(" {} version {}", data_text(set.data, with_data), set.version)
        }
        Txn::SetAcl { acl, version, .. } => format!(" {} version {version}", acl_text(acl)),
        Txn::Delete { .. } | Txn::DeleteContainer { .. } | Txn::Check { .. } => String::new(),
        Txn::CreateSession { timeout_ms } => format!(" timeout {timeout_ms} ms"),
        Txn::CloseSession { paths } => {
            paths.iter().flatten().map(|path| format!(" {}", escaped(path))).collect()
        }
        Txn::Multi(parts) => {
            let list = parts.iter().map(|part| txn_text(part, with_data)).collect::<Vec<_>>().join("; ");
            format!("{} [{list}]", if has_failed(parts) { " failed" } else { "" })
        }
        Txn::Error(code) => format!(" {} {}", code.0, code.name()),
    };
    match path_of(txn) {
        Some(path) => format!("{} {}{details}", operation(txn), escaped(path)),
        None => format!("{}{details}", operation(txn)),
    }
}

fn put_txn(fields: &mut JsonFields, txn: &Txn<'_>, with_data: bool) {
    put(fields, "op", operation(txn));
    if let Some(path) = path_of(txn) {
        put(fields, "path", path);
    }
    match txn {
        Txn::Create(create) => {
            put_data(fields, create.data, with_data);
            put(fields, "acl", acl_json(&create.acl));
            match create.mode {
                CreateTxnMode::Create { ephemeral } | CreateTxnMode::Create2 { ephemeral } => {
                    put(fields, "ephemeral", ephemeral)
                }
                CreateTxnMode::Ttl { ttl_ms } => put(fields, "ttlMs", ttl_ms),
                CreateTxnMode::Container => {}
            }
        }
        Txn::SetData(set) | Txn::Reconfig(set) => {
            put_data(fields, set.data, with_data);
            put(fields, "version", set.version);
        }
        Txn::SetAcl { acl, version, .. } => {
            put(fields, "acl", acl_json(acl));
            put(fields, "version", *version);
        }
        Txn::Delete { .. } | Txn::DeleteContainer { .. } | Txn::Check { .. } => {}
        Txn::CreateSession { timeout_ms } => put(fields, "timeoutMs", *timeout_ms),
        Txn::CloseSession { paths } => put(fields, "paths", paths),
        Txn::Multi(parts) => {
            let part = |part| {
                let mut fields = JsonFields::new();
                put_txn(&mut fields, part, with_data);
                fields
            };
            put(fields, "failed", has_failed(parts));
            put(fields, "ops", Vec::from_iter(parts.iter().map(part)));
        }
        Txn::Error(code) => {
            put(fields, "code", code.0);
            put(fields, "error", code.name());
        }
    }
}

#[derive(Serialize)]
struct RepairJson {
    repaired: bool,
    #[serde(flatten)]
    details: Option<RepairDetails>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RepairDetails {
    transactions: u64,
    last: Option<String>,
    mended: usize,
    torn: bool,
    lost: Vec<LossJson>,
    cut_transactions: u64,
    cut_logs: usize,
    originals: String,
}

#[derive(Serialize)]
struct LossJson {
    offset: usize,
    after: AsText<Zxid>,
    through: Option<AsText<Zxid>>,
}

/// Repairs one log. It discards transactions only with `--cut` or `--skip`.
pub(crate) fn repair(arguments: &LogRepairArguments) -> Result<ExitCode, ToolError> {
    let path = &*arguments.log;
    match ToolInput::of(path, None)? {
        ToolInput::File(FileKind::Log) => {}
        other => return Err(other.wrong_kind(path, "one log")),
    }
    let directory = std::fs::canonicalize(path).map_err(ToolError::at(path))?.with_file_name("");
    let mut printer = Printer::new(arguments.format);
    printer.stage("waiting for the server to stop", None);
    await_vacancy([&*directory]).map_err(|error| ToolError::Failed(error.to_string()))?;
    let lock = directory.join(LOCK_NAME).exists().then(|| DirectoryLock::take(&directory));
    let _lock = lock.transpose().map_err(|error| ToolError::Failed(error.to_string()))?;
    printer.stage("reading", Some(place::file_bytes(path)));
    let survey = LogSurvey::of(path, &printer.progress_callback()).map_err(ToolError::at(path))?;
    let name = path.display();
    if !survey.is_log() {
        return Err(ToolError::Failed(format!(
            "{name} has neither the header nor a record of a transaction log"
        )));
    }
    if survey.is_whole() {
        printer
            .result(&format!("{name} needs no repair."), &RepairJson { repaired: false, details: None })?;
        return Ok(ExitCode::SUCCESS);
    }
    let lost: Vec<String> = survey.lost().map(loss_text).collect();
    let snapshot = match survey.cut_logs(Zxid::ZERO).is_empty() || arguments.skip {
        true => Zxid::ZERO,
        false => newest_snapshot(arguments.data_dir.as_deref(), &directory, &printer)?,
    };
    if !lost.is_empty() && !arguments.cut && !arguments.skip {
        let later = survey.kept(LossPolicy::Skip).0 - survey.kept(LossPolicy::Cut).0;
        return Err(ToolError::Failed(format!(
            "{name} has lost transactions, and was not changed:\n  {}\nA member of an ensemble gets them back from the others: move \
             its version-2 directories away and start it. Otherwise choose:\n  --cut   end the history there, and give up {later} \
             later transactions of this log and {} later logs\n  --skip  keep those; the state may be one that the server never had",
            lost.join("\n  "),
            survey.cut_logs(snapshot).len(),
        )));
    }
    printer.stage("writing", None);
    let policy = if arguments.skip { LossPolicy::Skip } else { LossPolicy::Cut };
    let repaired = survey.repair(policy, snapshot).map_err(ToolError::at(path))?;
    let dropped = survey.kept(LossPolicy::Skip).0 - repaired.kept;
    let last = repaired.last.map(|last| last.to_string());
    let mut lines = vec![match &last {
        Some(last) => format!("Repaired {name}: it has {} transactions, through {last}.", repaired.kept),
        None => format!("Removed {name}: no transaction of it is left."),
    }];
    lines.extend((survey.mended() > 0).then(|| format!("Mended without loss: {} records.", survey.mended())));
    lines.extend(survey.is_torn.then(|| "Cut off: an incomplete write at the end.".to_owned()));
    lines.extend(lost.iter().map(|loss| format!("Lost: {loss}.")));
    if dropped > 0 || repaired.later_logs_moved > 0 {
        lines.push(format!(
            "Cut off: {dropped} later transactions and {} later logs.",
            repaired.later_logs_moved
        ));
    }
    lines.push(format!("The originals are in {}.", repaired.originals.display()));
    let loss = |lost: &LostStretch| LossJson {
        offset: lost.offset,
        after: AsText(lost.after),
        through: lost.through.map(AsText),
    };
    let details = RepairDetails {
        transactions: repaired.kept,
        last,
        mended: survey.mended(),
        torn: survey.is_torn,
        lost: survey.lost().map(loss).collect(),
        cut_transactions: dropped,
        cut_logs: repaired.later_logs_moved,
        originals: repaired.originals.display().to_string(),
    };
    printer.result(&lines.join("\n"), &RepairJson { repaired: true, details: Some(details) })?;
    Ok(ExitCode::SUCCESS)
}

fn loss_text(lost: &LostStretch) -> String {
    let LostStretch { offset, after, .. } = lost;
    match lost.through {
        Some(through) if through.0 == after.0 + 1 => format!("transaction {through}, at byte {offset}"),
        Some(through) => format!("the transactions after {after} through {through}, at byte {offset}"),
        None => format!("whatever followed {after}, at byte {offset}"),
    }
}

/// The zxid of the newest valid snapshot in `data_dir`, or else in `log_dir`. 0 if there is none.
fn newest_snapshot(data_dir: Option<&Path>, log_dir: &Path, printer: &Printer) -> Result<Zxid, ToolError> {
    let directory = data_dir.unwrap_or(log_dir);
    let snapshots = match ToolInput::of(directory, None)? {
        ToolInput::Directories(dirs) => place::snapshots_and_logs(&dirs)?.0,
        other => return Err(other.wrong_kind(directory, "a data directory")),
    };
    if snapshots.is_empty() && data_dir.is_none() {
        return Err(ToolError::Usage(format!(
            "the log has lost transactions, and {} has no snapshots, which decide whether later logs can stay. Name the \
             server's dataDir with --data-dir",
            log_dir.display()
        )));
    }
    printer.stage("checking snapshots", None);
    let valid = snapshots.iter().rfind(|snapshot| printer.check_snapshot(&snapshot.path).is_ok());
    Ok(valid.map_or(Zxid::ZERO, |snapshot| snapshot.zxid))
}
