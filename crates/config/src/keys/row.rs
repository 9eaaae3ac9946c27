//! Defines the keys of `zoo.cfg`, and reads their values. Each key is one **row** of the macro `rows!`:
//!
//! ```text
//! CONNECTIONS_MAX: u32 = EITHER "maxCnxns", int(0, 0), reloads, listed;
//! ```
//!
//! 1. `CONNECTIONS_MAX: u32` declares a [`ConfigKey`], with which [`KeyReader::get`] returns a `u32`.
//! 2. `EITHER` is the scope: the key may be set in `zoo.cfg` (`FILE`), by a Java flag (`FLAG`), or by both.
//! 3. `int(0, 0)` is the parser, here with a default and a minimum. A parser is any function whose first two
//!    parameters are the [`KeyReader`] and the key's full name. The shared ones are in `parse.rs`.
//! 4. `reloads, listed` are options. Each is a method of [`KeyRow`].

use super::Way;
use crate::{
    error::{ConfigError, ConfigWarning, WarningKind},
    sources::settings::Settings,
};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    ops::Deref,
};

/// The prefixes under which a key exists, each with the sources that may set it.
pub(super) type KeyScope = &'static [(&'static str, Way)];

pub(super) const FILE: KeyScope = &[("", Way::File)];
pub(super) const EITHER: KeyScope = &[("", Way::Either)];
pub(super) const FLAG: KeyScope = &[("", Way::Flag)];

/// Defines a [`ConfigKey`] for each row, and the topic's `ROWS`.
macro_rules! rows {
    ($($id:ident: $type:ty = $scope:ident $name:literal, $parser:ident($($argument:expr),*) $(, $option:ident $($text:literal)?)*;)*) => {
        $(pub const $id: super::row::ConfigKey<$type> =
            super::row::ConfigKey { name: $name, parse: |reader, key| $parser(reader, key, $($argument),*) };)*
        pub(crate) const ROWS: &[super::row::KeyRow] =
            &[$(super::row::KeyRow::new($scope, $name, |reader, key| _ = ($id.parse)(reader, key))$(.$option($($text)?))*),*];
    };
}
pub(super) use rows;

/// A key whose value is a `T`.
pub struct ConfigKey<T> {
    /// Without the prefix of its scope.
    pub name: &'static str,
    pub(super) parse: fn(&KeyReader, &str) -> T,
}

/// How a key restricts access. `guard.rs` uses it to handle a mistyped setting of the key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Guard {
    /// A switch that protects if it has this value.
    Switch(bool),
    /// A listen address. Every address but the wildcard restricts access.
    Address,
    /// A list or a file that restricts what is allowed.
    Limit,
    /// A list that allows more than the default. The words of a trailing comment would become entries.
    Permit,
}

/// A row without the type of its value, so that all rows fit into one table.
pub(crate) struct KeyRow {
    scope: KeyScope,
    pub(crate) name: &'static str,
    pub(super) validate: fn(&KeyReader, &str),
    pub(super) guard: Option<Guard>,
    /// The guard applies to the keys of the row that end with this.
    pub(super) guarded_ending: &'static str,
    pub(super) spares_clients: bool,
    pub(super) needs_peers: bool,
    pub(super) needed_key: Option<&'static str>,
    pub(super) reloads: bool,
    pub(crate) is_listed: bool,
    pub(crate) default_text: Option<&'static str>,
}

impl KeyRow {
    pub(super) const fn new(scope: KeyScope, name: &'static str, validate: fn(&KeyReader, &str)) -> Self {
        Self {
            scope,
            name,
            validate,
            guard: None,
            guarded_ending: name,
            spares_clients: false,
            needs_peers: false,
            needed_key: None,
            reloads: false,
            is_listed: false,
            default_text: None,
        }
    }

    /// The key is a switch that restricts access if it has this `value`.
    pub(super) const fn protects_if(self, value: bool) -> Self {
        Self { guard: Some(Guard::Switch(value)), ..self }
    }

    /// The key is a listen address.
    pub(super) const fn binds(self) -> Self {
        Self { guard: Some(Guard::Address), ..self }
    }

    /// The key is a list or a file that restricts what is allowed.
    pub(super) const fn limits(self) -> Self {
        Self { guard: Some(Guard::Limit), ..self }
    }

    /// Like `limits`, but only for the row's keys with this ending.
    pub(super) const fn limits_as(self, guarded_ending: &'static str) -> Self {
        Self { guarded_ending, ..self.limits() }
    }

    /// The key is a list that allows more than the default.
    pub(super) const fn permits(self) -> Self {
        Self { guard: Some(Guard::Permit), ..self }
    }

    /// Turning this protection on cannot lock out a client of the client ports.
    pub(super) const fn spares_clients(self) -> Self {
        Self { spares_clients: true, ..self }
    }

    /// The port that the key protects is closed unless `key` is set.
    pub(super) const fn needs(self, key: &'static str) -> Self {
        Self { needed_key: Some(key), ..self }
    }

    /// The key protects nothing on a standalone server.
    pub(super) const fn needs_peers(self) -> Self {
        Self { needs_peers: true, ..self }
    }

    /// A change takes effect without a restart.
    pub(super) const fn reloads(self) -> Self {
        Self { reloads: true, ..self }
    }

    /// `zkfast check` shows the default even without `--all`.
    pub(super) const fn listed(self) -> Self {
        Self { is_listed: true, ..self }
    }

    /// Like `listed`, but shows `text` instead of the parser's default.
    pub(super) const fn listed_as(self, text: &'static str) -> Self {
        Self { default_text: Some(text), ..self.listed() }
    }

    pub(super) fn names(&self, way: Way) -> impl Iterator<Item = String> {
        self.scope.iter().filter(move |(_, own)| *own == way).map(|(prefix, _)| [prefix, self.name].concat())
    }
}

/// The warnings, errors and effective values that the parsers have recorded.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyReport {
    pub(crate) warnings: Vec<ConfigWarning>,
    /// The values in effect as text, with defaults and corrections.
    pub(crate) used: BTreeMap<String, String>,
    /// The first value that stops the start.
    pub(crate) refusal: Option<ConfigError>,
    evaluated: BTreeSet<String>,
}

/// Evaluates rows against the settings.
pub(crate) struct KeyReader<'a> {
    settings: &'a Settings,
    report: RefCell<KeyReport>,
}

impl Deref for KeyReader<'_> {
    type Target = Settings;

    fn deref(&self) -> &Settings {
        self.settings
    }
}

impl<'a> KeyReader<'a> {
    pub(crate) fn new(settings: &'a Settings) -> Self {
        Self { settings, report: RefCell::default() }
    }

    pub(crate) fn get<T>(&self, key: ConfigKey<T>) -> T {
        self.under("", key)
    }

    /// Whether `key` is set, even to an empty value.
    pub(crate) fn has<T>(&self, key: ConfigKey<T>) -> bool {
        self.text(key.name).is_some()
    }

    /// The value of `key` under one of the prefixes of its scope.
    pub(super) fn under<T>(&self, prefix: &str, key: ConfigKey<T>) -> T {
        let name = [prefix, key.name].concat();
        self.report.borrow_mut().evaluated.insert(name.clone());
        (key.parse)(self, &name)
    }

    /// Runs the parsers of the keys that have not been read, for their warnings. Keys under a prefix are left
    /// out, because they count only for a port that uses them.
    pub(crate) fn validate_unread(&self) {
        for row in super::rows().filter(|row| matches!(row.scope, [("", _)])) {
            if !self.report.borrow().evaluated.contains(row.name) {
                (row.validate)(self, row.name);
            }
        }
    }

    pub(crate) fn into_report(self) -> KeyReport {
        self.report.into_inner()
    }

    /// Records `value` as the effective value of `key`, and returns it.
    pub(super) fn record<T: Display>(&self, key: &str, value: T) -> T {
        self.report.borrow_mut().used.insert(key.to_owned(), value.to_string());
        value
    }

    /// Records a default that depends on other keys.
    pub(super) fn record_default(&self, key: &str, text: impl Display) {
        if self.text(key).is_none() {
            self.record(key, text);
        }
    }

    /// Adds a warning about `key`, or about no single key.
    pub(crate) fn warn<'k>(&self, key: impl Into<Option<&'k str>>, text: impl Into<String>) {
        self.add_warning(WarningKind::Value.about(key, text));
    }

    pub(crate) fn add_warning(&self, warning: ConfigWarning) {
        let warnings = &mut self.report.borrow_mut().warnings;
        // Some keys are read for several purposes.
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    /// The value, if it is valid. Otherwise warns of the error and its `consequence`.
    pub(super) fn or_warn<T>(&self, key: &str, read: Result<T, ConfigError>, consequence: &str) -> Option<T> {
        read.map_err(|error| self.warn(key, format!("{}; {consequence}. {}", error.what, error.fix))).ok()
    }

    /// The value, if it is valid. Otherwise the configuration is refused, once it has been read to its end.
    pub(super) fn or_refuse<T>(&self, read: Result<T, ConfigError>) -> Option<T> {
        read.map_err(|error| _ = self.report.borrow_mut().refusal.get_or_insert(error)).ok()
    }
}
