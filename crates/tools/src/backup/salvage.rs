//! `--salvage`: the operator's consent to a backup or a restore of only a part of the data.

use crate::{
    error::ToolError,
    files::{EXIT_CODE_WARNINGS, output::Printer},
};
use std::{fmt::Display, process::ExitCode};
use zkfast_host::text::shell_word;

/// Decides whether a command continues after it has found a loss, and records the loss for the exit code.
pub(crate) struct Salvage {
    /// The last sentences of the error for a loss. `None` if `--salvage` was given.
    advice: Option<String>,
    /// The result lacks a part of the data, and a warning was printed.
    pub(crate) has_loss: bool,
}

impl Salvage {
    /// For `zkfast backup` and `zkfast restore`. The advice repeats their command line with `--salvage`.
    pub(super) fn of_process(is_given: bool) -> Self {
        // The command ends its line, so that it can be copied.
        let how =
            format!("run: {} --salvage\nThat command exits with code {EXIT_CODE_WARNINGS}.", own_command());
        Self::new(is_given, &how)
    }

    /// `how` ends the sentence that tells the operator how to give the option.
    pub(crate) fn new(is_given: bool, how: &str) -> Self {
        let advice = format!("Nothing was written. To use the remaining data anyway, {how}");
        Self { advice: (!is_given).then_some(advice), has_loss: false }
    }

    pub(super) fn is_given(&self) -> bool {
        self.advice.is_none()
    }

    /// Warns of `loss`, or fails without the option.
    pub(super) fn accept_loss(&mut self, loss: impl Display, printer: &Printer) -> Result<(), ToolError> {
        if let Some(advice) = &self.advice {
            return Err(ToolError::Failed(format!("{loss}. {advice}")));
        }
        printer.note(format_args!("warning: {loss}"));
        self.has_loss = true;
        Ok(())
    }
}

/// The exit code of a backup or a restore that has succeeded, perhaps with only a part of the data.
pub(super) fn exit_code(has_loss: bool) -> ExitCode {
    if has_loss { ExitCode::from(EXIT_CODE_WARNINGS) } else { ExitCode::SUCCESS }
}

/// The command line of this process, for a shell in the same working directory.
pub(super) fn own_command() -> String {
    let words = std::env::args_os().skip(1).map(|word| shell_word(&word.to_string_lossy()));
    format!("zkfast {}", Vec::from_iter(words).join(" "))
}
