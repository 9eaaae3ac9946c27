//! A **finding** is the result of one check: its severity, topic, message and suggested fix.

use serde::Serialize;
use zkfast_config::StartError;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Nothing to do.
    Ok,
    /// The check could not determine the result.
    Unknown,
    /// The server runs, but with a risk.
    Warning,
    /// The server does not start, or cannot do its job.
    Error,
}

impl Severity {
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Diagnosis {
    pub severity: Severity,
    /// What was examined, such as `myid`.
    pub topic: &'static str,
    /// What was found and what it means, without a full stop.
    #[serde(rename = "message")]
    pub what: String,
    /// What to do, in whole sentences. Empty if all is well, or if `what` says it.
    #[serde(rename = "cure")]
    pub fix: String,
}

impl Diagnosis {
    /// Something that the check cannot observe. `fix` says how the operator can.
    pub(super) fn unknown(topic: &'static str, what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { severity: Severity::Unknown, ..Self::warning(topic, what, fix) }
    }

    pub(super) fn ok(topic: &'static str, what: impl Into<String>) -> Self {
        Self { severity: Severity::Ok, ..Self::warning(topic, what, "") }
    }

    pub(super) fn warning(topic: &'static str, what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, topic, what: what.into(), fix: fix.into() }
    }

    pub(super) fn error(topic: &'static str, what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { severity: Severity::Error, ..Self::warning(topic, what, fix) }
    }

    /// A finding for an error that would prevent startup.
    pub(super) fn refusal(topic: &'static str, error: impl Into<StartError>) -> Self {
        let (what, fix) = error.into().into_parts();
        Self::error(topic, what, fix)
    }
}
