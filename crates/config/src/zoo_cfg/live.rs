//! One reading of the configuration: its settings, and everything that is derived from them.

use super::ZooCfg;
use crate::{
    JavaFlags, admin, ensemble,
    error::{ConfigError, ConfigWarning, WarningKind},
    keys::row::{ConfigKey, KeyReader, KeyReport},
    keys::{client_limits, guard, purging, reports, server},
    protection::MultiReadLimits,
    sources::{my_id, properties, settings::Settings},
};
use std::{collections::BTreeMap, fs, path::Path, time::Duration};

/// A configuration, read once. The public fields are released views; a new key needs only [`LiveConfig::get`].
#[derive(Clone, Debug)]
pub struct LiveConfig {
    pub cfg: ZooCfg,
    pub log_level: Option<&'static str>,
    pub history: Duration,
    pub multi_read: MultiReadLimits,
    pub(crate) settings: Settings,
    pub(crate) report: KeyReport,
    /// The texts that the next reload is compared with.
    pub(crate) values: BTreeMap<String, String>,
    /// The file as it was read.
    bytes: Vec<u8>,
}

impl LiveConfig {
    /// As [`ZooCfg::read`].
    pub fn read(path: &Path, flags: &JavaFlags, data_dir: Option<&Path>) -> Result<Self, ConfigError> {
        let bytes = fs::read(path).map_err(|error| {
            let what = format!("cannot read the configuration file {}: {error}", path.display());
            ConfigError::new(what, "Check the path and its permissions.")
        })?;
        Self::parse(Some(path), &bytes, flags, data_dir)
    }

    /// As [`ZooCfg::standalone`].
    pub fn standalone(data_dir: &Path, client_port: u16, flags: &JavaFlags) -> Result<Self, ConfigError> {
        let mut live = Self::parse(None, &[], flags, Some(data_dir))?;
        live.cfg.client_port = Some(client_port);
        live.cfg.connections_per_host_limit = 0;
        Ok(live)
    }

    pub(crate) fn parse(
        file: Option<&Path>,
        bytes: &[u8],
        flags: &JavaFlags,
        data_dir: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        let properties = properties::parse(bytes).map_err(|malformed| {
            let cure = "Write \\uXXXX, or \\\\u for a backslash.";
            ConfigError::new("\\u without four hexadecimal digits", cure).at(file, Some(malformed.line))
        })?;
        let mut settings = Settings::new(file, &properties, flags);
        guard::settle(&mut settings, flags)?;
        let live = Self::derive(settings, flags, data_dir)?;
        Ok(Self { bytes: bytes.to_vec(), ..live })
    }

    pub(crate) fn derive(
        settings: Settings,
        flags: &JavaFlags,
        data_dir: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        let set = KeyReader::new(&settings);
        let cfg = ZooCfg::derive(&set, flags, data_dir);
        if cfg.is_ok() {
            set.validate_rest();
        }
        let report = set.into_report();
        // A refused value may have caused the other error.
        let mut cfg = report.refusal.clone().map_or(cfg, Err)?;
        cfg.warnings = report.warnings.iter().map(|warning| warning.text.clone()).collect();
        cfg.typos = report.warnings.iter().filter_map(ConfigWarning::typo).collect();
        Ok(Self::new(cfg, settings, report))
    }

    pub(crate) fn new(cfg: ZooCfg, settings: Settings, report: KeyReport) -> Self {
        let set = KeyReader::new(&settings);
        let mut values: BTreeMap<_, _> = set.all().map(|one| (one.key.clone(), one.value.clone())).collect();
        // A container's limit can change while the server runs.
        values.entry(server::MEMORY_LIMIT.name.to_owned()).or_insert_with(|| cfg.memory_limit.to_string());
        let (log_level, history) = (set.get(reports::LOG_LEVEL), set.get(purging::HISTORY));
        let multi_read = MultiReadLimits {
            operations: set.get(client_limits::MULTI_READ_OPS),
            bytes: set.get(client_limits::MULTI_READ_BYTES),
        };
        Self { cfg, log_level, history, multi_read, settings, report, values, bytes: Vec::new() }
    }

    /// Reads `myid`, and applies this server's line.
    ///
    /// # Errors
    /// A member has no valid `myid`, or its line is missing or contradicts other keys.
    pub fn with_role(mut self) -> Result<Self, ConfigError> {
        let (cfg, set) = (&mut self.cfg, KeyReader::new(&self.settings));
        match my_id::read(&cfg.data_dir) {
            Ok(id) => cfg.server_id = id,
            Err(error) if cfg.is_distributed() => return Err(error),
            Err(error) => set.warn(None, format!("{error} A standalone server does not need the file.")),
        }
        if let Some(file) = &set.file {
            ensemble::files::keep_removed_server(cfg, &set, file);
        }
        cfg.settle_role(&set).map_err(|error| set.place(error).with_causes(&cfg.typos))?;
        let warnings = set.into_report().warnings;
        cfg.warnings.extend(warnings.iter().map(|warning| warning.text.clone()));
        self.report.warnings.extend(warnings);
        Ok(self)
    }

    /// The value of a key without a prefix. Each call parses the text, so do not call it for each request.
    pub fn get<T>(&self, key: ConfigKey<T>) -> T {
        KeyReader::new(&self.settings).get(key)
    }

    /// Derives the memory limit again, from the same settings and the container's present limit.
    pub fn follow_container(&mut self) {
        self.cfg.memory_limit = self.get(server::MEMORY_LIMIT);
    }

    /// The warning about an unknown key that was probably meant to be `key`.
    pub fn misspelling_of<T>(&self, key: ConfigKey<T>) -> Option<&str> {
        let found = self.report.warnings.iter().find(|one| one.kind == WarningKind::Misspelt(key.name));
        found.map(|warning| warning.text.as_str())
    }

    /// The file's lines, without comments and secrets.
    pub fn shown(&self) -> String {
        admin::shown(&self.bytes)
    }
}
