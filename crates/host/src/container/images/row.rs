//! The rows of the tables that describe the variables of the replaced images:
//!
//! - `key("ZOO_TICK_TIME", "tickTime").or("2000")` is a variable that sets a key, with the image's default.
//! - `constant(KEY, VALUE)` is a default that no variable changes.
//! - `variable(NAME, MEANING)` is any other variable.
//! - `.with(FEATURE)` makes a row apply only while the variable `FEATURE` is on.

/// One variable of an image with its default, or a default that has no variable.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VariableRow {
    pub(crate) name: Option<&'static str>,
    pub(crate) meaning: Meaning,
    /// The value of the key, if no variable sets it.
    pub(crate) default: Option<&'static str>,
    /// The row applies only while this variable is on.
    pub(crate) feature: Option<&'static str>,
}

/// How an image interprets a variable. Whether a key restricts access is recorded in `access.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// The value of this key of `zoo.cfg`.
    Key(&'static str),
    /// `yes` or `no`, which sets this key to `true` or `false`.
    Switch(&'static str),
    /// `yes` or `no`. `yes` adds these lines, and enables the rows that name this variable as their feature.
    Feature(&'static [&'static str]),
    /// Values separated by `;`, for the keys with this prefix and the numbers from 1.
    Numbered(&'static str),
    /// The row's name is a prefix. The rest of the variable's name is the key, with `_` for `.`.
    KeyInName,
    /// Lines of `zoo.cfg`, separated by spaces.
    Lines,
    Flags,
    Servers,
    /// The content of `myid`.
    ServerId,
    LogLevel,
    /// A SASL user, password or switch, which `logins.rs` reads.
    Login,
    /// The variable needs no translation, because it is read elsewhere or concerns only Java's logging.
    Untranslated,
    /// The variable has no effect, for this reason.
    Ignored(&'static str),
}

pub(super) const fn variable(name: &'static str, meaning: Meaning) -> VariableRow {
    VariableRow { name: Some(name), meaning, default: None, feature: None }
}

pub(super) const fn key(name: &'static str, key: &'static str) -> VariableRow {
    variable(name, Meaning::Key(key))
}

pub(super) const fn constant(key: &'static str, value: &'static str) -> VariableRow {
    VariableRow { name: None, meaning: Meaning::Key(key), default: Some(value), feature: None }
}

impl VariableRow {
    pub(super) const fn or(self, default: &'static str) -> Self {
        Self { default: Some(default), ..self }
    }

    pub(super) const fn with(self, feature: &'static str) -> Self {
        Self { feature: Some(feature), ..self }
    }

    /// The key and its default, if the row has both.
    pub(crate) fn default_line(&self) -> Option<(&'static str, &'static str)> {
        let (Meaning::Key(key) | Meaning::Switch(key)) = self.meaning else { return None };
        Some((key, self.default?))
    }
}
