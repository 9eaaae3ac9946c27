//! The entry point of the `zkfast` command. No other part of the server imports the tools.

use super::run_server;
use std::process::ExitCode;
use zkfast_config::StartError;
use zkfast_tools::arguments::CommandLine;

/// Runs the command that the command line names, or else the server.
pub fn run(line: &CommandLine) -> Result<ExitCode, StartError> {
    zkfast_tools::run(line, run_server)
}
