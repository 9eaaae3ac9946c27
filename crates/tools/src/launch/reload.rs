//! `zkfast reload`: asks the server on this machine to reread its configuration, and prints its reply.

use crate::{error::ToolError, files::output::Printer, text::format::FormatOption};
use std::{path::Path, process::ExitCode};
use zkfast_host::{
    launch::reload::{self, Reloaded, ServiceReply},
    text::printable,
};

pub(crate) fn run(config: &Path, data_dir: &Path, format: FormatOption) -> Result<ExitCode, ToolError> {
    let reply: Reloaded = match reload::ask(data_dir, "reload").map_err(ToolError::Failed)? {
        ServiceReply::Done(reply) => reply,
        ServiceReply::Failed { error } => {
            return Err(ToolError::Failed(format!("nothing was changed: {}", printable(&error))));
        }
    };
    let mut printer = Printer::new(format);
    let own = Path::new(&reply.file);
    if own.canonicalize().ok() != config.canonicalize().ok() {
        printer.note(format_args!(
            "warning: the server has reread the file that it was started with, which is {own:?}"
        ));
    }
    printer.result(&reply.text(), &reply)?;
    Ok(ExitCode::SUCCESS)
}
