//! The settings that `zkfast reload` changes in a running server, and the comparison of two versions of `zoo.cfg`.

use crate::{
    ConfigError, JavaFlags, ZooCfg,
    error::Typo,
    keys::protection::MultiReadLimits,
    keys::purging,
    keys::reports,
    sources::properties,
    sources::secrets::{key_without_secret, without_secret},
    sources::settings::Settings,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::Duration,
};

/// The keys that take effect without a restart.
const LIVE_KEYS: [&str; 14] = [
    "4lw.commands.whitelist",
    "autopurge.purgeInterval",
    "autopurge.snapRetainCount",
    "globalOutstandingLimit",
    "historyRetention",
    "logLevel",
    "maxClientCnxns",
    "maxClientRequestsPerSecond",
    "maxCnxns",
    "maxSessionEphemerals",
    "maxSessionWatches",
    "memoryLimit",
    "request.warningthresholdms",
    "request_throttle_max_requests",
];

/// The prefixes of the keys that the server itself rewrites after a reconfiguration.
const MEMBERSHIP_KEYS: [&str; 5] = ["server.", "group", "weight", "dynamicConfigFile", "peerType"];

/// A configuration with the text of its settings, and with the keys for which the released `ZooCfg` has no field.
#[derive(Clone, Debug)]
pub struct LiveConfig {
    pub cfg: ZooCfg,
    /// `logLevel`.
    pub log_level: Option<&'static str>,
    /// `historyRetention`.
    pub history: Duration,
    pub multi_read: MultiReadLimits,
    values: BTreeMap<String, String>,
    /// The warnings about keys that are set twice.
    repeats: Vec<String>,
}

/// A key whose value differs from the running server's. Secrets are masked, and `None` is the default.
#[derive(Debug)]
#[non_exhaustive]
pub struct SettingChange {
    pub key: String,
    pub old: Option<String>,
    pub new: Option<String>,
    pub needs_restart: bool,
}

impl LiveConfig {
    /// `flags` are those that `cfg` was read with.
    pub fn of(cfg: ZooCfg, flags: &JavaFlags) -> Self {
        let bytes = cfg.file.as_ref().and_then(|file| fs::read(file).ok()).unwrap_or_default();
        let mut set = Settings::new(None, &properties::parse(&bytes).unwrap_or_default(), flags);
        let mut values: BTreeMap<_, _> = set.all().map(|one| (one.key.clone(), one.value.clone())).collect();
        // A container's limit can change while the server runs.
        values.entry("memoryLimit".to_owned()).or_insert_with(|| cfg.memory_limit.to_string());
        let repeats = set.warnings.clone();
        Self {
            log_level: reports::log_level(&mut set),
            history: purging::history(&mut set, cfg.is_set.purging),
            multi_read: MultiReadLimits::read(&mut set),
            cfg,
            values,
            repeats,
        }
    }

    /// Compares this configuration with the `running` one, and makes it the base of the next comparison. Keeps only the warnings
    /// about changed keys.
    ///
    /// # Errors
    /// A changed key has a typo, or a value that would be replaced by a default; or history would be lost as a side effect.
    pub fn changes_from(&mut self, running: &Self) -> Result<Vec<SettingChange>, ConfigError> {
        let is_rewritten =
            running.cfg.member.reconfig_enabled && self.values.contains_key("dynamicConfigFile");
        let (mut changes, mut warnings) = (Vec::new(), Vec::new());
        for key in self.values.keys().chain(running.values.keys()).collect::<BTreeSet<_>>() {
            let (old, new) = (running.values.get(key), self.values.get(key));
            let is_membership = MEMBERSHIP_KEYS.iter().any(|prefix| key.starts_with(prefix))
                || new.is_none() && ["clientPort", "clientPortAddress"].contains(&key.as_str());
            if old == new || is_rewritten && is_membership {
                continue;
            }
            let needs_restart = !LIVE_KEYS.contains(&key.as_str());
            for warning in
                self.cfg.warnings.iter().filter(|text| text.split(['=', ' ', ':']).next() == Some(key))
            {
                let is_typo =
                    self.cfg.typos.iter().any(|(Typo::Key(text) | Typo::Value(text))| text == warning);
                if is_typo || !needs_restart && !self.repeats.contains(warning) {
                    let what = "a start would warn about a changed line";
                    return Err(ConfigError::new(what, warning.as_str()).at(self.cfg.file.as_deref(), None));
                }
                warnings.push(warning.clone());
            }
            let [old, new] = [old, new].map(|value| Some(without_secret(key, value?).to_owned()));
            changes.push(SettingChange {
                key: key_without_secret(key).into_owned(),
                old,
                new,
                needs_restart,
            });
        }
        if self.history < running.history
            && !self.values.contains_key("historyRetention")
            && self.history.is_zero()
        {
            let what = "with an autopurge key, the history for 'zkfast history' would be deleted";
            return Err(ConfigError::new(what, "Also set historyRetention, to 24h or to 0.")
                .at(self.cfg.file.as_deref(), None));
        }
        self.cfg.warnings = warnings;
        // The other keys keep their values from the start, so each reload reports them again.
        self.values.retain(|key, _| LIVE_KEYS.contains(&key.as_str()));
        self.values
            .extend(running.values.clone().into_iter().filter(|(key, _)| !LIVE_KEYS.contains(&key.as_str())));
        Ok(changes)
    }
}
