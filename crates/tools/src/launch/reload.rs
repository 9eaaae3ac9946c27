//! `zkfast reload`: asks the server on this machine to reread its configuration, and prints its reply.

use crate::{error::ToolError, files::output::Printer, text::format::FormatOption};
use std::{path::Path, process::ExitCode};
use zkfast_host::{launch::reload, text::printable};

pub(crate) fn run(config: &Path, data_dir: &Path, format: FormatOption) -> Result<ExitCode, ToolError> {
    let reply = reload::ask(data_dir, "reload").map_err(ToolError::Failed)?;
    if let Some(error) = reply["error"].as_str() {
        return Err(ToolError::Failed(format!("nothing was changed: {}", printable(error))));
    }
    let mut printer = Printer::new(format);
    let own = Path::new(reply["file"].as_str().unwrap_or_default());
    if own.canonicalize().ok() != config.canonicalize().ok() {
        printer.note(format_args!(
            "warning: the server has reread the file that it was started with, which is {own:?}"
        ));
    }
    printer.result(&reload::lines(&reply).join("\n"), &reply)?;
    Ok(ExitCode::SUCCESS)
}
