//! `zkfast cli`: the commands, output and exit codes of Apache's `zkCli.sh` (rows O117-O119), and some more.
//!
//! The shell runs one command from its arguments, lines from a pipe, or a line editor at a terminal. Commands
//! run on the main thread. A second thread keeps the session alive, and prints watch events between commands.
//! docs/reference/shell.md lists the differences from zkCli.

mod acl;
mod commands;
mod confirmation;
mod editor;
mod error;
mod export;
mod find;
mod identity;
mod import;
mod json;
mod members;
mod nodes;
mod options;
mod output;
mod progress;
mod queued;
mod quota;
mod restore;
mod script;
mod sequence;
mod signals;
mod snapshot;
mod source_commands;
mod state;
mod subtree;
mod syntax;
mod transaction;
mod undo;
mod undo_advice;
mod watches;
mod writer;

pub(crate) use commands::overview;
pub(crate) use options::HELP;
pub(crate) use source_commands::run_undo;

use error::CommandError;
use options::{OnError, ShellOptions};
use state::{SharedShell, Shell};
use std::{
    ffi::OsString,
    io::{self, IsTerminal},
    process::ExitCode,
};
use zkfast_config::StartError;
use zkfast_host::installation::scripts::Script;

pub(crate) fn has_command(word: &str) -> bool {
    commands::find(word).is_some()
}

/// Whether the program was called as `zkCli.sh`. It then accepts malformed input as Apache's shell does.
fn is_zk_cli() -> bool {
    Script::of_process() == Some(Script::Cli)
}

/// Runs the shell. `is_verb` recognizes zkfast's other commands.
pub(crate) fn run(words: &[OsString], is_verb: fn(&str) -> bool) -> Result<ExitCode, StartError> {
    // Java replaces bytes that are not UTF-8.
    let replaced: Vec<OsString> =
        words.iter().map(|word| word.to_string_lossy().into_owned().into()).collect();
    let words = if is_zk_cli() { &replaced } else { words };
    let Some(options) = ShellOptions::parse(words)? else {
        println!("{HELP}\n\nCommands:\n{}", overview());
        return Ok(ExitCode::SUCCESS);
    };
    let shared = SharedShell::new(Shell::new(&options)?);
    let has_command = !options.command.is_empty();
    let is_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();

    let mut shell = shared.lock();
    shell.is_verb = is_verb;
    let greeted = greet(&mut shell, has_command, is_terminal);
    shell.end_command(greeted);
    if (options.waits_for_connection || options.on_error == Some(OnError::Stop)) && shell.exit_code != 0 {
        // As zkCli does: no command runs without a connection.
    } else if has_command {
        shared.keep_alive(|_| {});
        shell.runs_one_command = true;
        let outcome = commands::execute(&mut shell, &options.command);
        shell.end_command(outcome);
    } else {
        shell.has_editor = is_terminal;
        drop(shell);
        if is_terminal {
            editor::run(&shared)?
        } else {
            script::run(&shared, options.on_error)
        }
        shell = shared.lock();
    }
    shell.finish();
    Ok(ExitCode::from(shell.exit_code))
}

/// Prints the banner, and connects if zkCli would connect before the first command.
fn greet(shell: &mut Shell, has_command: bool, is_terminal: bool) -> Result<(), CommandError> {
    if shell.output.mimics_zk_cli {
        shell.output.text(&format!("Connecting to {}", shell.server_text))?;
        if !has_command {
            shell.output.text("Welcome to ZooKeeper!")?;
        }
        if !has_command && !is_terminal {
            let state = if script::shows_prompts(shell) { "enabled" } else { "disabled" };
            shell.output.text(&format!("JLine support is {state}"))?;
        }
    } else if !has_command && is_terminal {
        shell.output.text("Type 'help' for the commands. Tab completes commands and paths.")?;
    }
    // In all other cases, the shell connects at the first command that needs a server.
    if shell.waits_for_connection || (!has_command && (is_terminal || shell.output.mimics_zk_cli)) {
        shell.connect("")?;
    }
    Ok(())
}
