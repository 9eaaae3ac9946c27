//! `zkfast reload`: asks the server on this machine to reread its configuration, and prints its reply.

use super::daemon::Daemon;
use crate::{
    error::ToolError,
    files::{EXIT_CODE_WARNINGS, output::Printer},
    text::format::FormatOption,
};
use std::{path::Path, process::ExitCode};
use zkfast_host::{
    launch::reload::{self, Reloaded, ServiceReply},
    text::printable,
};

/// Exit code 3 if the named file is not fully in effect afterwards.
pub(crate) fn run(server: &Daemon, format: FormatOption) -> Result<ExitCode, ToolError> {
    let mut printer = Printer::new(format);
    printer.stage("waiting for the server", None);
    let reply: Reloaded = match reload::ask(&server.data_dir, "reload").map_err(ToolError::Failed)? {
        ServiceReply::Done(reply) => reply,
        ServiceReply::Failed { error } => {
            return Err(ToolError::Failed(format!("nothing was changed: {}", printable(&error))));
        }
    };
    let reloaded = Path::new(&reply.file);
    let is_other_file = reloaded.canonicalize().ok() != server.config.canonicalize().ok();
    if is_other_file {
        printer.note(format_args!(
            "warning: the server has reread the file that it was started with, which is {reloaded:?}"
        ));
    }
    printer.result(&reply.text(), &reply)?;
    let is_partial = is_other_file || !reply.needs_restart.is_empty();
    Ok(if is_partial { ExitCode::from(EXIT_CODE_WARNINGS) } else { ExitCode::SUCCESS })
}
