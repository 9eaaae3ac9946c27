//! `zkfast backup`: writes a backup from a running server or from files. `follow` keeps it current.
//!
//! It is written as `NAME.partial`, and gets its name when it is complete. A backup for standard output is completed in a temporary
//! file first: its header has its length, a failed download can be repeated, and a slow reader does not hold up the server.

use super::{
    arguments::BackupArguments,
    follow::{self, Position},
};
use crate::{
    admin::{remote::Remote, routes},
    error::ToolError,
    files::{
        output::Printer,
        place::{self, ToolInput},
        point::time_text,
        tree_config,
        verify::{lost_log, missing_end},
    },
};
use hyper::StatusCode;
use serde_json::json;
use std::{
    io::{self, IsTerminal, Write},
    path::Path,
    process::ExitCode,
};
use zkfast_config::{calendar, version};
use zkfast_storage::{
    DataDirs,
    backup_file::{BackupBase, BackupWriter},
    data_dirs::{NamedFile, first_log_after},
    history,
    log_scan::{self, LogEvent},
    misnamed, proven,
    records::Record,
    snapshot::{InvalidSnapshot, sealed},
};
use zkfast_tree::Tree;
use zkfast_wire::{Epoch, TxnHeader, Zxid};

pub(crate) fn run(arguments: &BackupArguments) -> Result<ExitCode, ToolError> {
    let path = &*arguments.backup;
    let is_piped = path == Path::new("-");
    if is_piped && arguments.follow {
        return Err(ToolError::Usage("--follow cannot write to standard output: name a file".to_owned()));
    }
    if is_piped && io::stdout().is_terminal() {
        return Err(ToolError::Usage(
            "standard output is a terminal: redirect it, or name a file".to_owned(),
        ));
    }
    let exists = !is_piped && path.symlink_metadata().is_ok();
    if exists && !path.is_file() {
        return Err(ToolError::Usage(format!(
            "{} is not a regular file: name the file to write",
            path.display()
        )));
    }
    if exists && !arguments.force && !arguments.follow {
        return Err(ToolError::Failed(format!(
            "{} exists: choose another name, or replace it with --force",
            path.display()
        )));
    }
    let mut printer = Printer::new(arguments.format);
    let (writer, last) = match &arguments.from {
        Some(from) => {
            let data_log_dir = arguments.data_log_dir.as_deref();
            let dirs = match ToolInput::of(from, data_log_dir)? {
                ToolInput::Directories(dirs) => dirs,
                other => return Err(other.refuse(from, "a data directory")),
            };
            let source = std::path::absolute(&dirs.snapshots).map_err(ToolError::at(from))?;
            let BackupArguments { history, whole_log, .. } = *arguments;
            let options = CopyOptions { from, data_log_dir, history, whole_log, until: None };
            create(path, &source.to_string_lossy(), |writer| copy_files(&dirs, &options, writer, &printer))?
        }
        None => {
            let mut remote = Remote::new(&arguments.connection)?;
            let (mut writer, mut position) = if exists && !arguments.force {
                printer.stage("verifying", Some(place::file_bytes(path)));
                let (writer, span) = BackupWriter::resume(path, |offset| printer.bar.set_position(offset))?;
                (writer, Position { last: span.last, checksum: span.last_checksum, offset: None })
            } else {
                let source = arguments.connection.admin_text();
                create(path, &source, |writer| follow::first_snapshot(&mut remote, writer, &printer))?
            };
            if arguments.follow {
                printer.end_bar();
                follow::follow(&mut remote, &mut writer, &mut position, &printer)?;
            } else {
                confirm(&remote, &printer);
            }
            (writer, position.last)
        }
    };
    let name = if is_piped { "to standard output".into() } else { path.to_string_lossy() };
    let text = format!("Wrote {name}: {} bytes, through {last}.", writer.length());
    let fields = json!({"file": path.to_string_lossy(), "bytes": writer.length(), "last": last.to_string()});
    if is_piped {
        printer.end_bar();
        let _ =
            writeln!(io::stderr(), "{}", if arguments.format.is_json() { fields.to_string() } else { text });
    } else {
        printer.result(&text, &fields)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Reports the stored backup to its server, which cannot tell from a complete download that the file was written.
fn confirm(remote: &Remote, printer: &Printer) {
    match remote.query(&format!("{}?stored=true", routes::LOG_PATH)) {
        // An older server rejects the request, and has counted the download.
        Ok(_) | Err((Some(StatusCode::BAD_REQUEST), _)) => {}
        Err((_, error)) => printer.note(format_args!(
            "warning: the backup is complete, but last_backup_timestamp_seconds may not show it: {error}"
        )),
    }
}

/// Makes a new backup at `path`, which `fill` writes and commits.
fn create<T>(
    path: &Path,
    source: &str,
    fill: impl FnOnce(&mut BackupWriter) -> Result<T, ToolError>,
) -> Result<(BackupWriter, T), ToolError> {
    let program = format!("zkfast {}", *version::FULL);
    let description =
        json!({"program": program, "source": source, "created": time_text(calendar::wall_ms())});
    if path == Path::new("-") {
        let (mut file, label) = place::temporary_file()?;
        let handle = file.try_clone().map_err(ToolError::at(&label))?;
        let mut writer = BackupWriter::create_unnamed(handle, &label, &description.to_string())?;
        let filled = fill(&mut writer)?;
        // The writer does not move the file's position.
        io::copy(&mut file, &mut io::stdout())
            .and_then(|_| io::stdout().flush())
            .map_err(ToolError::Output)?;
        return Ok((writer, filled));
    }
    let _replaced = BackupWriter::exclude_writers(path)?;
    let mut writer = BackupWriter::create(&path.with_added_extension("partial"), &description.to_string())?;
    match fill(&mut writer).and_then(|filled| Ok(writer.rename(path).map(|()| filled)?)) {
        Ok(filled) => Ok((writer, filled)),
        Err(error) => {
            writer.discard();
            Err(error)
        }
    }
}

/// `--from` and the options that go with it.
pub(super) struct CopyOptions<'a> {
    pub(super) from: &'a Path,
    pub(super) data_log_dir: Option<&'a Path>,
    pub(super) history: bool,
    pub(super) whole_log: bool,
    /// Only the state at this zxid is needed.
    pub(super) until: Option<Zxid>,
}

/// Copies a snapshot and the committed transactions after it. Returns the last of them.
pub(super) fn copy_files(
    dirs: &DataDirs,
    arguments: &CopyOptions<'_>,
    writer: &mut BackupWriter,
    printer: &Printer,
) -> Result<Zxid, ToolError> {
    misnamed::check(dirs).map_err(ToolError::Failed)?;
    // Read the committed zxid before listing the logs, so that the listed logs reach it.
    let stored = proven::read(&dirs.snapshots);
    let (snapshots, logs) = place::files(dirs)?;
    // One snapshot alone may be a directory that was just restored, or one whose logs are elsewhere. Only a zoo.cfg tells which.
    let is_configured = arguments.from.is_file();
    if logs.is_empty() && snapshots.len() > usize::from(is_configured) && arguments.data_log_dir.is_none() {
        let directory = dirs.logs.display();
        return Err(ToolError::Usage(format!(
            "there is no log in {directory}: name the server's dataLogDir with --data-log-dir. If it has no logs, name this \
             directory there"
        )));
    }
    if logs.is_empty() {
        printer.note(format_args!(
            "warning: there is no log in {}, so only a snapshot is taken",
            dirs.logs.display()
        ));
    }
    // A server that runs alone has epoch 0, or has stored that all is committed.
    let is_epoch_0 = snapshots.iter().chain(&logs).all(|file| file.zxid.epoch() == Epoch(0));
    let committed = match stored {
        _ if arguments.whole_log || is_epoch_0 => proven::ALL,
        Zxid::ZERO => return Err(unproven(dirs)),
        _ => stored,
    };
    let initial = NamedFile { zxid: Zxid::ZERO, path: dirs.snapshots.join("snapshot.0") };
    let nearest = arguments.until.and_then(|until| {
        let file = snapshots.iter().rfind(|file| file.zxid <= until.min(committed))?;
        (printer.check_snapshot(&file.path).ok()?.newest <= until).then_some((file, until))
    });
    let snapshot = if snapshots.is_empty() && !logs.is_empty() {
        place::check_without_snapshot(dirs, arguments.from).map_err(ToolError::Failed)?;
        &initial
    } else if let Some((file, _)) = nearest {
        file
    } else {
        choose_snapshot(dirs, &snapshots, committed, arguments.history, printer)?
    };
    let logs = &logs[first_log_after(&logs, snapshot.zxid)..];
    let end = nearest.map_or(proven::ALL, |(_, until)| until);

    printer.stage("copying", Some(place::bytes(logs.iter().chain([snapshot]))));
    let facts = match snapshots.is_empty() {
        true => writer.put_snapshot(&initial_snapshot()[..])?,
        false => writer
            .put_snapshot(printer.open_snapshot(&snapshot.path).map_err(ToolError::at(&snapshot.path))?)?,
    };
    let facts = facts.map_err(|reason| damaged(snapshot, &reason))?;
    let exact_from = facts.newest.max(snapshot.zxid);
    let time_ms = time_of_state(logs, exact_from).unwrap_or_else(calendar::wall_ms);
    writer.put_base(BackupBase { zxid: snapshot.zxid, exact_from, time_ms, znodes: facts.znodes })?;

    let (mut last, mut left_out) = (snapshot.zxid, 0_u64);
    let base = snapshot.zxid;
    let skipped = log_scan::scan_skipping(logs, base, Some(base), &printer.on_read(), |event| {
        match event {
            _ if last > end => return Err(None),
            LogEvent::Record(Record { zxid, .. }, _) if zxid > committed => left_out += 1,
            LogEvent::Record(record, _) if record.zxid > last => {
                last = record.zxid;
                writer.put_transaction(record.transaction).map_err(ToolError::from)?;
            }
            LogEvent::Record(..) => {}
            LogEvent::Finding(finding) if finding.is_damage => {
                return Err(Some(ToolError::Failed(finding.to_string())));
            }
            LogEvent::Finding(finding) => printer.note(format_args!("warning: {finding}")),
        }
        Ok(())
    });
    let skipped = skipped.or_else(|failure| failure.map_or(Ok(Vec::new()), Err))?;
    skipped.iter().for_each(|finding| printer.note(format_args!("warning: {finding}")));
    // An unused dataLogDir, named in place of the dataDir, must not yield an empty backup.
    if snapshots.is_empty() && last == Zxid::ZERO {
        return Err(no_snapshot(dirs));
    }
    if last < exact_from {
        return Err(ToolError::Failed(format!(
            "{} has parts of transactions through {exact_from}, and the committed log ends with {last}",
            snapshot.path.display()
        )));
    }
    if left_out > 0 {
        printer.note(format_args!(
            "warning: {left_out} transactions after {last} are left out, because the files do not say that they were committed. \
             They may have been acknowledged to clients; --whole-log takes them"
        ));
    }
    let missing = missing_end(dirs, stored, last).or_else(|| lost_log(dirs));
    if let Some(finding) = missing.filter(|_| left_out == 0 && last <= end) {
        printer.note(format_args!("warning: {finding}"));
    }
    writer.commit(None)?;
    Ok(last)
}

/// The snapshot to begin with: a whole one of a committed state, from which the logs lead to the newest snapshot.
fn choose_snapshot<'a>(
    dirs: &DataDirs,
    snapshots: &'a [NamedFile],
    committed: Zxid,
    wants_oldest: bool,
    printer: &Printer,
) -> Result<&'a NamedFile, ToolError> {
    let newest = snapshots.last().ok_or_else(|| no_snapshot(dirs))?;
    printer.stage("choosing a snapshot", None);
    let check = |file: &NamedFile| printer.check_snapshot(&file.path);
    // Apache leaves half a snapshot if it is killed while it writes one.
    let damage = check(newest).err();
    if damage.is_none() && newest.zxid <= committed && !wants_oldest {
        return Ok(newest);
    }
    let history = history::before(dirs, newest.zxid, u64::MAX).map_err(ToolError::at(&dirs.logs))?;
    let oldest = history.map_or(newest.zxid, |(oldest, _)| oldest);
    let mut usable =
        snapshots.iter().filter(|file| (oldest..=committed).contains(&file.zxid) && check(file).is_ok());
    match (if wants_oldest { usable.next() } else { usable.next_back() }, damage) {
        (Some(older), Some(reason)) => {
            let (newest, older_path) = (newest.path.display(), older.path.display());
            printer.note(format_args!("warning: {newest} is passed over, because {reason}. The logs after {older_path} have all of it"));
            Ok(older)
        }
        (Some(file), None) => Ok(file),
        (None, Some(reason)) => Err(damaged(newest, &reason)),
        (None, None) => Err(unproven(dirs)),
    }
}

/// The snapshot of the empty tree, which a server writes when it starts without a snapshot.
fn initial_snapshot() -> Vec<u8> {
    let mut tree = Tree::new(tree_config());
    let (mut writer, mut body) = (tree.snapshot(), Vec::new());
    while writer.next_chunk(&mut body) {}
    sealed(body)
}

fn no_snapshot(dirs: &DataDirs) -> ToolError {
    ToolError::Failed(format!("there is no snapshot in {}", dirs.snapshots.display()))
}

fn damaged(snapshot: &NamedFile, reason: &InvalidSnapshot) -> ToolError {
    ToolError::Failed(format!(
        "{} is a damaged snapshot: {reason}. Move it away to use the one before, and lose what the logs do not have",
        snapshot.path.display()
    ))
}

fn unproven(dirs: &DataDirs) -> ToolError {
    ToolError::Failed(format!(
        "the files in {} do not say which transactions were committed: the log of a member can end in proposals that its ensemble \
         dropped. Back up a running server, or take the log as it is with --whole-log",
        dirs.snapshots.display()
    ))
}

/// A time at which the server had the state at `zxid`, if the logs have that transaction or a later one.
fn time_of_state(logs: &[NamedFile], zxid: Zxid) -> Option<i64> {
    let found = log_scan::scan_skipping(logs, zxid, Some(zxid), &|_| {}, |event| match event {
        LogEvent::Record(record, _) if record.zxid >= zxid => {
            Err(TxnHeader::time_of(record.transaction).map(|time_ms| time_ms - i64::from(record.zxid > zxid)))
        }
        LogEvent::Record(..) | LogEvent::Finding(_) => Ok(()),
    });
    found.err().flatten()
}
