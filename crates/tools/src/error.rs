//! The errors of the tools, and their exit codes.

use std::{fmt::Display, io, path::Path, process::ExitCode};
use zkfast_config::StartError;
use zkfast_storage::backup_file::BackupError;

/// Why a tool ends early. Each string is the complete message for the user.
#[derive(Debug)]
pub(crate) enum ToolError {
    /// The operation failed: exit code 1.
    Failed(String),
    /// The arguments or the input are unusable: exit code 2.
    Usage(String),
    /// A write to standard output failed.
    Output(io::Error),
}

impl ToolError {
    /// For `map_err` of a file operation: puts `path` in front of the error.
    pub(crate) fn at<E: Display>(path: &Path) -> impl FnOnce(E) -> Self {
        move |error| Self::Failed(format!("{}: {error}", path.display()))
    }
}

impl From<BackupError> for ToolError {
    fn from(error: BackupError) -> Self {
        Self::Failed(error.to_string())
    }
}

/// A tool gets a `StartError` only from invalid options or settings.
impl From<StartError> for ToolError {
    fn from(error: StartError) -> Self {
        Self::Usage(error.to_string())
    }
}

/// Converts a tool's result to the exit code or the error that `main` reports.
pub(crate) fn finish(outcome: Result<ExitCode, ToolError>) -> Result<ExitCode, StartError> {
    outcome.or_else(|error| match error {
        ToolError::Failed(message) => Err(StartError::new(message, "")),
        ToolError::Usage(message) => Err(StartError::configuration(message, "")),
        // 141 is a shell's code for SIGPIPE. After `| head`, print no message, but report no success either.
        ToolError::Output(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(ExitCode::from(141)),
        ToolError::Output(error) => Err(StartError::new(format!("cannot write the output: {error}"), "")),
    })
}
