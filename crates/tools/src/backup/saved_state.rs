//! Loads one state of a backup, a snapshot or a data directory into memory, for the shell's `restore`.

use super::{
    copy::{CopyOptions, copy_files},
    restore::{SavedState, check_digest, load_backup, load_snapshot},
    salvage::Salvage,
};
use crate::{
    error::ToolError,
    files::{
        output::Printer,
        place::ToolInput,
        point::{HistoryPoint, TimeCrossings},
    },
    text::format::FormatOption,
};
use std::{convert::Infallible, env, fs::Permissions, os::unix::fs::PermissionsExt, path::Path};
use zkfast_storage::{
    DataDirs,
    backup_file::BackupWriter,
    log_scan::{self, LogEvent, ScanOptions},
    misnamed::FileKind,
};
use zkfast_tree::Tree;
use zkfast_wire::{TxnHeader, Zxid};

/// The tree at `until`, or else the newest, and its time if that is known. `source` is only read.
pub(crate) fn load(
    source: &Path,
    data_log_dir: Option<&Path>,
    until: Option<HistoryPoint>,
    salvage: &mut Salvage,
) -> Result<(Tree, Option<i64>), ToolError> {
    let printer = Printer::new(FormatOption::default());
    let input = ToolInput::of(source, data_log_dir)?;
    let SavedState { mut tree, time_ms, .. } = match &input {
        ToolInput::File(FileKind::Backup) => load_backup(source, until, salvage, &printer)?,
        ToolInput::File(FileKind::Snapshot) if until.is_none() => load_snapshot(source, &printer)?,
        // Go through a temporary backup, so that `backup --from` decides whether the files are complete.
        ToolInput::Directories(dirs) => {
            let private = Permissions::from_mode(0o700);
            let directory = tempfile::Builder::new().prefix("zkfast-restore-").permissions(private).tempdir();
            let directory = directory.map_err(ToolError::at(&env::temp_dir()))?;
            let backup = directory.path().join("backup");
            // A member sets its old files aside when it receives a snapshot. They may have the wanted state.
            let superseded = dirs.superseded();
            let parts = superseded.iter().map(|(_, part)| part).chain([dirs]);
            printer.stage("searching the logs", None);
            let zxid = until.map(|until| zxid_at(until, parts, source)).transpose()?.flatten();
            let older =
                superseded.iter().find(|(end, _)| zxid.is_some_and(|zxid| zxid < *end)).map(|(_, part)| part);
            let options = CopyOptions { from: source, data_log_dir, history: until.is_some(), until: zxid };
            let dirs = older.unwrap_or(dirs);
            copy_files(dirs, &options, salvage, &mut BackupWriter::create(&backup, "{}")?, &printer)?;
            let until = zxid.map(HistoryPoint::Zxid).or(until);
            load_backup(&backup, until, salvage, &printer).map_err(|error| match error {
                // Name the user's path instead of the temporary one.
                ToolError::Failed(text) => {
                    ToolError::Failed(text.replace(&*backup.to_string_lossy(), &source.to_string_lossy()))
                }
                other => other,
            })?
        }
        _ => return Err(input.wrong_kind(source, "a backup or a data directory")),
    };
    check_digest(&mut tree, source, salvage, &printer)?;
    Ok((tree, time_ms))
}

/// The zxid of the state at `point`. For a time, one of `parts` must have transactions before and after it.
fn zxid_at<'a>(
    point: HistoryPoint,
    parts: impl Iterator<Item = &'a DataDirs>,
    source: &Path,
) -> Result<Option<Zxid>, ToolError> {
    if let HistoryPoint::Zxid(zxid) = point {
        return Ok(Some(zxid));
    }
    let (mut crossings, mut found) = (TimeCrossings::just_after(point), None);
    for logs in parts.filter_map(|part| part.logs().ok()) {
        let mut last_before_point = None;
        let options = ScanOptions::thorough(Zxid::ZERO);
        let Ok(_) = log_scan::scan::<Infallible>(&logs, options, &|_| {}, |event| {
            let previous = last_before_point.take();
            if let LogEvent::Record(record, _) = event
                && let Some(time_ms) = TxnHeader::time_of(record.transaction)
            {
                crossings.iter_mut().for_each(|crossings| crossings.add(record.zxid, time_ms));
                match point.compare(record.zxid, time_ms).is_lt() {
                    true => found = found.or(previous),
                    false => last_before_point = Some(record.zxid),
                }
            }
            Ok(())
        });
    }
    crossings.iter().try_for_each(|crossings| crossings.require_unambiguous(source))?;
    Ok(found)
}
