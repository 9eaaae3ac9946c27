//! Warnings about a configuration, and the error that refuses one: its location, the problem and a suggested fix.

use std::path::{Path, PathBuf};

/// A configuration that the server refuses to start with (rows O4, O5).
///
/// Displayed as `FILE:LINE: what is wrong. What to do.`, so that an editor can jump to it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", legible(&format!("{}. {}", self.located(), self.fix)))]
pub struct ConfigError {
    /// The file, if the value came from one.
    pub file: Option<PathBuf>,
    /// Line in that file, counted from 1.
    pub line: Option<usize>,
    /// The problem, naming key and value.
    pub what: String,
    pub fix: String,
}

/// Escapes NUL and the invisible characters outside ASCII as `\uXXXX`, as in `zoo.cfg`. A UTF-8 path often has
/// such characters after it was read as ISO 8859-1.
pub fn legible(text: &str) -> String {
    const SOFT_HYPHEN: char = '\u{ad}';
    let mut shown = String::with_capacity(text.len());
    for char in text.chars() {
        let is_invisible = char.is_control() || char.is_whitespace() || char == SOFT_HYPHEN;
        if is_invisible && !char.is_ascii() || char == '\0' {
            shown += &format!("\\u{:04x}", u32::from(char));
        } else {
            shown.push(char);
        }
    }
    shown
}

/// A likely typing mistake in the configuration, with its warning.
#[derive(Clone, Debug)]
pub enum Typo {
    /// A key that resembles a known key.
    Key(String),
    /// A value with unintended extra text.
    Value(String),
}

/// A mistake that does not stop the start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigWarning {
    /// The key that it is about, as the operator wrote it.
    pub key: Option<String>,
    pub(crate) kind: WarningKind,
    pub text: String,
}

/// The cause of a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WarningKind {
    /// The key is set twice, and the last value counts.
    Repeat,
    /// The key is unknown, and resembles this one.
    Misspelt(&'static str),
    /// The value includes a comment, quotes or a semicolon.
    StrayText,
    /// The value is replaced, has no effect or is risky.
    Value,
}

impl WarningKind {
    /// Creates a warning of this kind about `key`.
    pub(crate) fn about<'k>(self, key: impl Into<Option<&'k str>>, text: impl Into<String>) -> ConfigWarning {
        ConfigWarning { key: key.into().map(str::to_owned), kind: self, text: text.into() }
    }
}

impl ConfigWarning {
    pub(crate) fn typo(&self) -> Option<Typo> {
        match self.kind {
            WarningKind::Misspelt(_) => Some(Typo::Key(self.text.clone())),
            WarningKind::StrayText => Some(Typo::Value(self.text.clone())),
            WarningKind::Repeat | WarningKind::Value => None,
        }
    }
}

impl ConfigError {
    /// An error that is not about one line of a file.
    pub fn new(what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { file: None, line: None, what: what.into(), fix: fix.into() }
    }

    /// Attaches `file` and, if known, a line to the error. An existing location is kept.
    pub fn at(mut self, file: Option<&Path>, line: Option<usize>) -> Self {
        if self.file.is_none() {
            self.file = file.map(Path::to_path_buf);
            self.line = self.line.or(line);
        }
        self
    }

    /// Adds the `typos`, which may explain the error. When startup fails, the operator would not see them otherwise.
    pub(crate) fn with_typos(mut self, typos: &[Typo]) -> Self {
        self.fix.extend(typos.iter().flat_map(|(Typo::Key(text) | Typo::Value(text))| [" Note: ", text]));
        self
    }

    /// The location and the problem, without the fix.
    pub(crate) fn located(&self) -> String {
        match (&self.file, self.line) {
            (Some(file), Some(line)) => format!("{}:{line}: {}", file.display(), self.what),
            (Some(file), None) => format!("{}: {}", file.display(), self.what),
            (None, _) => self.what.clone(),
        }
    }
}
