//! Asks the operator at the terminal before a command changes many nodes.

use super::{
    error::{CommandError, CommandResult},
    state::Shell,
};
use std::{
    fs::File,
    io::{self, BufRead, BufReader, IsTerminal, Read, Write},
    os::fd::AsFd,
};

const ANSWER_BYTES_MAX: u64 = 1024;

/// Fails unless the answer is `yes`. The error begins with `subject`. Standard input must be a terminal.
pub(super) fn ask(shell: &mut Shell, prompt: &str, subject: &str) -> CommandResult {
    shell.output.flush()?;
    // If standard error is redirected, prompt on the terminal. An invisible prompt would look like a hang.
    match File::options().write(true).open("/dev/tty") {
        Ok(mut terminal) if !io::stderr().is_terminal() => {
            writeln!(terminal, "{prompt}").map_err(CommandError::Output)?
        }
        Ok(_) | Err(_) => shell.output.note(prompt),
    }
    // Read from a duplicate of the descriptor, because the shell's command reader may hold the lock of
    // `Stdin`. A terminal returns one line for each read, so this consumes no later command.
    let mut answer = String::new();
    let read = io::stdin()
        .as_fd()
        .try_clone_to_owned()
        .and_then(|input| BufReader::new(File::from(input).take(ANSWER_BYTES_MAX)).read_line(&mut answer));
    match read {
        Ok(_) if answer.trim().eq_ignore_ascii_case("yes") => Ok(()),
        _ => Err(CommandError::invalid(format!("{subject} was not confirmed. Nothing was changed."))),
    }
}
