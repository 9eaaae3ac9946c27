//! `zkfast backup`: writes a backup from a running server (`follow.rs`) or from its files (`copy.rs`).
//!
//! A backup is written as `NAME.partial`, and renamed when it is complete. A backup for standard output is
//! first completed in a temporary file, for three reasons: its header has its length, a failed download can
//! be repeated, and a slow reader does not stall the server.

use super::{
    arguments::BackupArguments,
    copy::{CopyOptions, copy_files},
    follow::{self, Position},
    replacement,
    salvage::{Salvage, exit_code},
};
use crate::{
    admin::remote::Remote,
    error::ToolError,
    files::{
        output::Printer,
        place::{self, ToolInput},
    },
    text::json::compact,
};
use serde::Serialize;
use std::{
    io::{self, IsTerminal, Write},
    path::Path,
    process::ExitCode,
};
use zkfast_config::{calendar, version};
use zkfast_history::span::time_text;
use zkfast_host::admin::routes;
use zkfast_storage::backup_file::{BackupFault, BackupReader, BackupWriter};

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
    let is_resumed = exists && arguments.from.is_none();
    if !is_piped && !is_resumed && !arguments.force {
        refuse_foreign_partial(path)?;
    }
    let mut printer = Printer::new(arguments.format);
    let (writer, last, has_loss) = match &arguments.from {
        Some(from) => {
            let data_log_dir = arguments.data_log_dir.as_deref();
            let dirs = match ToolInput::of(from, data_log_dir)? {
                ToolInput::Directories(dirs) => dirs,
                other => return Err(other.wrong_kind(from, "a data directory")),
            };
            let source = std::path::absolute(&dirs.snapshots).map_err(ToolError::at(from))?;
            let options = CopyOptions { from, data_log_dir, history: arguments.history, until: None };
            let mut salvage = Salvage::of_process(arguments.salvage);
            let copy = |writer: &mut _| copy_files(&dirs, &options, &mut salvage, writer, &printer);
            let (writer, last) = create(path, &source.to_string_lossy(), &printer, copy)?;
            (writer, last, salvage.has_loss)
        }
        None => {
            let mut remote = Remote::new(&arguments.connection)?;
            let (mut writer, mut position) = if exists && !arguments.force {
                printer.stage("verifying", Some(place::file_bytes(path)));
                let (writer, span) = BackupWriter::resume(path, |offset| printer.bar.set_position(offset))?;
                (writer, Position { last: span.last, checksum: span.last_checksum, offset: None })
            } else {
                let source = arguments.connection.admin_addresses();
                create(path, &source, &printer, |writer| {
                    follow::first_snapshot(&mut remote, writer, &printer)
                })?
            };
            let has_gap = if arguments.follow {
                printer.end_bar();
                follow::follow(&mut remote, &mut writer, &mut position, &printer)?
            } else {
                confirm(&remote, &printer);
                false
            };
            (writer, position.last, has_gap)
        }
    };
    let name = if is_piped { "to standard output".into() } else { path.to_string_lossy() };
    let text = format!("Wrote {name}: {} bytes, through {last}.", writer.length());
    let json =
        BackupJson { file: path.display().to_string(), bytes: writer.length(), last: last.to_string() };
    if is_piped {
        printer.end_bar();
        let _ = writeln!(io::stderr(), "{}", if arguments.format.is_json() { compact(&json) } else { text });
    } else {
        printer.result(&text, &json)?;
    }
    Ok(exit_code(has_loss))
}

/// A new backup deletes `NAME.partial`. Other programs, such as rclone, use that suffix too.
fn refuse_foreign_partial(path: &Path) -> Result<(), ToolError> {
    let partial = path.with_added_extension("partial");
    let is_foreign = partial.is_file()
        && BackupReader::open(&partial)
            .is_err_and(|error| matches!(error.fault, BackupFault::Foreign | BackupFault::Gzipped));
    if is_foreign {
        return Err(ToolError::Failed(format!(
            "{} exists, and zkfast did not write it: choose another name, or delete it with --force",
            partial.display()
        )));
    }
    Ok(())
}

/// Confirms the stored backup to its server. A complete download does not prove that the file was written.
fn confirm(remote: &Remote, printer: &Printer) {
    if let Err((_, error)) = remote.query(&format!("{}?stored=true", routes::LOG_PATH)) {
        printer.note(format_args!(
            "warning: the backup is complete, but last_backup_timestamp_seconds may not show it: {error}"
        ));
    }
}

#[derive(Serialize)]
struct BackupJson {
    file: String,
    bytes: u64,
    last: String,
}

/// The first item of a backup.
#[derive(Serialize)]
struct Description<'a> {
    program: String,
    source: &'a str,
    created: String,
}

/// Creates a new backup at `path`. `fill` writes and commits its contents.
fn create<T>(
    path: &Path,
    source: &str,
    printer: &Printer,
    fill: impl FnOnce(&mut BackupWriter) -> Result<T, ToolError>,
) -> Result<(BackupWriter, T), ToolError> {
    let program = format!("zkfast {}", version::full());
    let description = compact(&Description { program, source, created: time_text(calendar::wall_ms()) });
    if path == Path::new("-") {
        let (mut file, label) = place::temporary_file()?;
        let handle = file.try_clone().map_err(ToolError::at(&label))?;
        let mut writer = BackupWriter::create_unnamed(handle, &label, &description)?;
        let filled = fill(&mut writer)?;
        printer.stage("writing to standard output", None);
        // The writer does not move the file's position.
        io::copy(&mut file, &mut io::stdout())
            .and_then(|_| io::stdout().flush())
            .map_err(ToolError::Output)?;
        return Ok((writer, filled));
    }
    let _lock_on_old_backup = BackupWriter::exclude_writers(path)?;
    let partial = path.with_added_extension("partial");
    let mut writer = BackupWriter::create(&partial, &description)?;
    let finished = fill(&mut writer).and_then(|filled| {
        printer.stage("comparing with the old backup", None);
        replacement::check(path, &partial)?;
        writer.rename(path)?;
        Ok(filled)
    });
    match finished {
        Ok(filled) => Ok((writer, filled)),
        Err(error) => {
            writer.discard();
            Err(error)
        }
    }
}
