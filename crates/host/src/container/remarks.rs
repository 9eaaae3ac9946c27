//! The messages for the operator about a container's variables. They name variables and keys, and never
//! contain a password.

use std::fmt::Display;

/// Messages for the operator, in whole sentences.
#[derive(Clone, Debug, Default)]
pub struct Remarks {
    /// Decisions that need no action.
    pub notices: Vec<String>,
    /// Likely mistakes.
    pub warnings: Vec<String>,
    /// Reasons why the server must not start.
    pub refusals: Vec<String>,
}

impl Remarks {
    pub(super) fn append(&mut self, other: Self) {
        self.notices.extend(other.notices);
        self.warnings.extend(other.warnings);
        self.refusals.extend(other.refusals);
    }

    pub(super) fn warn(&mut self, text: String) {
        if !self.warnings.contains(&text) {
            self.warnings.push(text);
        }
    }

    /// Warns that `subject` has no effect.
    pub(super) fn ignore(&mut self, subject: impl Display, reason: impl Display) {
        self.warn(format!("{subject} is ignored: {reason}."));
    }

    pub(super) fn refuse(&mut self, text: String) {
        self.refusals.push(text);
    }

    /// Refuses the start, because two variables contradict each other.
    pub(super) fn refuse_conflict(&mut self, one: impl Display, other: impl Display, subject: &str) {
        self.refuse(format!("{one} and {other} disagree on {subject}. Remove the one that does not apply."));
    }
}
