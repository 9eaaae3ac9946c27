//! The unparsed texts of a [`Config`](super::Config), for messages and for comparisons with another
//! configuration.

use crate::{
    MemoryLimit,
    error::WarningKind,
    keys::{admin, row::KeyReport, server},
    sources::settings::Settings,
};
use std::{collections::BTreeMap, fmt};

/// The settings as the operator wrote them, and what their parsers reported.
#[derive(Clone, Default)]
pub struct ConfigReading {
    pub settings: Settings,
    pub(crate) report: KeyReport,
    /// The texts that the next reload is compared with.
    pub(crate) values: BTreeMap<String, String>,
    /// The content of the file.
    pub(super) bytes: Vec<u8>,
}

/// Omits the texts, which may be passwords.
impl fmt::Debug for ConfigReading {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfigReading").finish_non_exhaustive()
    }
}

impl ConfigReading {
    pub(super) fn new(settings: Settings, report: KeyReport, memory_limit: MemoryLimit) -> Self {
        let mut values: BTreeMap<_, _> =
            settings.all().map(|one| (one.key.clone(), one.value.clone())).collect();
        // A container's limit can change while the server runs.
        values.entry(server::MEMORY_LIMIT.name.to_owned()).or_insert_with(|| memory_limit.to_string());
        Self { settings, report, values, bytes: Vec::new() }
    }

    /// The value in effect, with defaults and corrections, if the parser of `key` records it.
    pub fn used(&self, key: &str) -> Option<&str> {
        self.report.used.get(key).map(String::as_str)
    }

    /// The warning about an unknown key that was probably meant to be `key`.
    pub fn misspelling_of(&self, key: &'static str) -> Option<&str> {
        let found = self.report.warnings.iter().find(|one| one.kind == WarningKind::Misspelt(key));
        found.map(|warning| warning.text.as_str())
    }

    /// The file's lines, without comments and secrets.
    pub fn shown(&self) -> String {
        admin::shown(&self.bytes)
    }
}
