//! `zkfast reload`: asks the server on this machine to reread its configuration, and prints its reply.

use super::daemon::Daemon;
use crate::{error::ToolError, files::output::Printer, text::format::FormatOption};
use std::{path::Path, process::ExitCode};
use zkfast_host::{
    launch::reload::{self, Reloaded, ServiceReply},
    text::printable,
};

pub(crate) fn run(server: &Daemon, format: FormatOption) -> Result<ExitCode, ToolError> {
    let reply: Reloaded = match reload::ask(&server.data_dir, "reload").map_err(ToolError::Failed)? {
        ServiceReply::Done(reply) => reply,
        ServiceReply::Failed { error } => {
            return Err(ToolError::Failed(format!("nothing was changed: {}", printable(&error))));
        }
    };
    let mut printer = Printer::new(format);
    let reloaded = Path::new(&reply.file);
    if reloaded.canonicalize().ok() != server.config.canonicalize().ok() {
        printer.note(format_args!(
            "warning: the server has reread the file that it was started with, which is {reloaded:?}"
        ));
    }
    printer.result(&reply.text(), &reply)?;
    Ok(ExitCode::SUCCESS)
}
