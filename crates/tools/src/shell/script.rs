//! Runs the lines of a pipe or a file as they arrive.

use super::{
    commands,
    error::{CommandError, CommandResult},
    is_zk_cli,
    options::{NOT_UTF8, OnError},
    state::{SharedShell, Shell},
    syntax,
};
use crate::text::table;
use std::{
    env,
    io::{self, BufRead},
};
use zkfast_text::encoding;

/// The longest line of a script: many times the largest value that a server takes by default.
const LINE_BYTES_MAX: usize = 64 << 20;

/// Whether the shell prints a prompt and the command for each line, as zkCli does with JLine 2 on its class
/// path. JLine 3 omits the command and its line break, so that results follow the prompt. Scripts that remove
/// such a prompt also work without it.
pub(super) fn shows_prompts(shell: &Shell) -> bool {
    shell.output.mimics_zk_cli && env::var_os("ZKFAST_JLINE").is_none_or(|value| value != "false")
}

/// Without `on_error`, the shell stops at an error. As zkCli, it goes on and exits with the last command's
/// code.
pub(super) fn run(shared: &SharedShell, on_error: Option<OnError>) {
    // Ignore write errors: the next command detects a closed standard output.
    shared.keep_alive(|text| table::print(&text));
    let policy = on_error.or((!is_zk_cli()).then_some(OnError::Stop));
    let mut lines = Lines { input: io::stdin().lock(), follows_return: false };
    let mut first_failure = None;
    for number in 1_u64.. {
        let prompted = prompt(&mut shared.lock());
        let line = prompted.and_then(|()| lines.read());
        let mut shell = shared.lock();
        match line {
            Ok(Some(line)) => run_line(&mut shell, &line),
            Ok(None) => shell.has_quit = true,
            Err(error) => return shell.end_command(Err(error)),
        }
        if shell.has_quit {
            shell.exit_code = first_failure.filter(|_| shell.exit_code == 0).unwrap_or(shell.exit_code);
            return;
        }
        match policy.filter(|_| shell.exit_code != 0) {
            None => {}
            Some(OnError::KeepGoing) => first_failure = first_failure.or(Some(shell.exit_code)),
            Some(OnError::Stop) => {
                let advice = if on_error.is_none() { " With --keep-going, the rest would run." } else { "" };
                return shell.output.note(&format!("Stopped at line {number}.{advice}"));
            }
        }
    }
}

fn prompt(shell: &mut Shell) -> CommandResult {
    if !shows_prompts(shell) {
        return Ok(());
    }
    let prompt = shell.prompt();
    shell.output.partial_line(&prompt)?;
    shell.output.flush()
}

fn run_line(shell: &mut Shell, line: &[u8]) {
    let text = &*String::from_utf8_lossy(encoding::without_mark(line));
    if shows_prompts(shell) {
        // Unlike zkCli, keep passwords out of the output.
        let has_secret = syntax::words(text).first().is_some_and(|name| name == "addauth");
        if let Err(error) = shell.output.line(if has_secret { "addauth" } else { text }) {
            return shell.end_command(Err(error));
        }
    }
    if str::from_utf8(line).is_ok() || syntax::is_comment(text) || is_zk_cli() {
        commands::execute_line(shell, text);
    } else {
        shell.end_command(Err(CommandError::invalid(NOT_UTF8)));
    }
}

/// Splits at LF, CR and CRLF, as Java does. A line is complete at its CR, so a writer need not send more
/// first.
struct Lines<R> {
    input: R,
    follows_return: bool,
}

impl<R: BufRead> Lines<R> {
    /// The next line without its line break; `None` at the end of the input.
    fn read(&mut self) -> Result<Option<Vec<u8>>, CommandError> {
        let stopped = |cause| CommandError::Invalid(format!("{cause} The rest of the input was not run."));
        let mut line = Vec::new();
        while line.len() < LINE_BYTES_MAX {
            let bytes = match self.input.fill_buf() {
                Ok([]) => return Ok((!line.is_empty()).then_some(line)),
                Ok(bytes) => bytes,
                Err(error) => return Err(stopped(format!("Cannot read standard input: {error}."))),
            };
            let start = usize::from(std::mem::take(&mut self.follows_return) && bytes[0] == b'\n');
            let end = memchr::memchr2(b'\n', b'\r', &bytes[start..]).map(|length| start + length);
            line.extend_from_slice(&bytes[start..end.unwrap_or(bytes.len())]);
            self.follows_return = end.is_some_and(|end| bytes[end] == b'\r');
            let used = end.map_or(bytes.len(), |end| end + 1);
            self.input.consume(used);
            if end.is_some() {
                return Ok(Some(line));
            }
        }
        Err(stopped(format!("A line has {LINE_BYTES_MAX} bytes or more.")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a CRLF that arrives in two reads counts as two lines.
    #[test]
    fn lines_end_at_lf_cr_and_crlf_in_pieces_of_any_size() {
        for piece in 1..20 {
            let input = io::BufReader::with_capacity(piece, &b"a\rb\r\n\nc\n\rd"[..]);
            let mut lines = Lines { input, follows_return: false };
            let read = Vec::from_iter(std::iter::from_fn(|| lines.read().expect("no error")));
            assert_eq!(read, ["a", "b", "", "c", "", "d"].map(Vec::from));
        }
    }
}
