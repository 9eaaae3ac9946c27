//! `--salvage`: the operator's consent to a backup or a restore of only a part of the data.

use crate::{
    error::ToolError,
    files::{WARNINGS, output::Printer},
};
use std::{fmt::Display, process::ExitCode};
use zkfast_host::text::shell_word;

/// Decides whether a command goes on after it has found a loss, and remembers that it has.
pub(crate) struct Salvage {
    /// The end of a refusal; `None` if the option was given.
    advice: Option<String>,
    has_loss: bool,
}

impl Salvage {
    /// For this process's own command line.
    pub(super) fn of_process(is_given: bool) -> Self {
        // The command ends its line, so that it can be copied.
        let how = format!("run: {} --salvage\nThat command exits with code {WARNINGS}.", own_command());
        Self::new(is_given, &how)
    }

    /// For a command of the shell.
    pub(crate) fn of_shell(is_given: bool) -> Self {
        Self::new(is_given, "add -salvage.")
    }

    fn new(is_given: bool, how: &str) -> Self {
        let advice = format!("Nothing was written. To use the remaining data anyway, {how}");
        Self { advice: (!is_given).then_some(advice), has_loss: false }
    }

    pub(super) fn is_given(&self) -> bool {
        self.advice.is_none()
    }

    /// Warns of `loss`, or fails without the option.
    pub(super) fn accept(&mut self, loss: impl Display, printer: &Printer) -> Result<(), ToolError> {
        if let Some(advice) = &self.advice {
            return Err(ToolError::Failed(format!("{loss}. {advice}")));
        }
        printer.note(format_args!("warning: {loss}"));
        self.note_loss();
        Ok(())
    }

    /// The result is only a part, and the caller has warned of that.
    pub(super) fn note_loss(&mut self) {
        self.has_loss = true;
    }

    pub(crate) fn has_loss(&self) -> bool {
        self.has_loss
    }

    pub(super) fn exit_code(&self) -> ExitCode {
        if self.has_loss { ExitCode::from(WARNINGS) } else { ExitCode::SUCCESS }
    }
}

/// The command line of this process, for a shell in the same working directory.
pub(super) fn own_command() -> String {
    let words = std::env::args_os().skip(1).map(|word| shell_word(&word.to_string_lossy()));
    format!("zkfast {}", Vec::from_iter(words).join(" "))
}
