//! Connects the two commands that copy from a server's files to a running server: `zkfast undo`, and the
//! shell's `restore`. If their source is a `zoo.cfg`, that file has a part in the choice of the server.

use super::{
    error::{CommandError, CommandResult},
    options::ShellOptions,
    state::{SharedShell, Shell},
    undo::{self, UndoOutcome, request::UndoRequest},
};
use crate::{
    error::ToolError,
    files::{arguments::UndoArguments, place, source_config::server_for_source},
};
use std::{path::Path, process::ExitCode};
use zkfast_client::ConnectString;
use zkfast_storage::misnamed::FileKind;

/// The exit code of `zkfast undo` if it could not reverse all selected changes.
const INCOMPLETE: u8 = 3;

pub(crate) fn run_undo(arguments: &UndoArguments, source: &Path) -> Result<ExitCode, ToolError> {
    let source = place::file_or_piped(source, &[FileKind::Backup], "a backup")?;
    let mut connection = arguments.connection.clone();
    // As in the shell, the last --server wins, so that it can be appended to a printed command.
    connection.server = Vec::from_iter(match connection.server.pop() {
        Some(typed) => Some(typed),
        None => server_for_source(source, arguments.source.data_log_dir.as_deref(), true)?,
    });
    let request = UndoRequest::of_arguments(arguments, source)?;
    // The paths are those in the server's files, as `history` prints them, so a chroot does not apply.
    let is_json = arguments.format.is_json();
    let options = ShellOptions { connection, is_json, ignores_chroot: true, ..ShellOptions::default() };

    let shared = SharedShell::new(Shell::new(&options)?);
    let mut shell = shared.lock();
    shared.keep_alive(|_| {});
    shell.runs_one_command = true;
    let outcome = shell.connect(&arguments.path).and_then(|()| undo::run(&mut shell, &request));
    let is_incomplete = matches!(outcome, Ok(UndoOutcome::Incomplete));
    shell.end_command(outcome.map(drop));
    shell.finish();
    Ok(ExitCode::from(if is_incomplete && shell.exit_code == 0 { INCOMPLETE } else { shell.exit_code }))
}

/// Connects for a `restore` of `root` from `source`. A shell that runs further commands keeps its server.
pub(super) fn connect_for_restore(
    shell: &mut Shell,
    root: &str,
    source: &Path,
    log_dir: Option<&Path>,
) -> CommandResult {
    if !shell.is_server_typed
        && let Some(text) = server_for_source(source, log_dir, shell.runs_one_command)?
    {
        let servers =
            text.parse::<ConnectString>().map_err(|error| CommandError::invalid(error.to_string()))?;
        shell.replace_session(&text, servers)?;
    }
    shell.connect(root)
}
