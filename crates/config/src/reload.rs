//! Finds what has changed in `zoo.cfg` and in the JAAS file since the running server read them, for `zkfast
//! reload`.

use crate::{
    Config, JavaFlags,
    ensemble::{SaslStage, is_member_key},
    error::{ConfigError, WarningKind},
    keys::{self, member, purging, row::KeyReader, sasl::SaslKeys, server},
    sources::secrets::{key_without_secret, without_secret},
};
use std::collections::BTreeSet;
use zkfast_sasl::{Acceptor, UserChange};

/// A key whose value differs from the running server's. Secrets are masked, and `None` is the default.
#[derive(Debug)]
pub struct SettingChange {
    pub key: String,
    pub old: Option<String>,
    pub new: Option<String>,
    pub needs_restart: bool,
}

impl Config {
    /// Compares this configuration with the `running` one, and makes it the base of the next comparison. Keeps only the warnings
    /// about changed keys.
    ///
    /// # Errors
    /// A changed key has a typo, or a value that would be replaced by a default; or history would be lost as a side effect.
    pub fn changes_from(&mut self, running: &Self) -> Result<Vec<SettingChange>, ConfigError> {
        let is_rewritten =
            running.member.reconfig_enabled && self.reading.values.contains_key(member::DYNAMIC_FILE.name);
        let (mut changes, mut warnings) = (Vec::new(), Vec::new());
        for key in self.reading.values.keys().chain(running.reading.values.keys()).collect::<BTreeSet<_>>() {
            let (old, new) = (running.reading.values.get(key), self.reading.values.get(key));
            // The server itself rewrites these keys after a reconfiguration.
            let is_membership = is_member_key(key)
                || [member::DYNAMIC_FILE.name, member::PEER_TYPE.name].contains(&key.as_str())
                || new.is_none()
                    && [server::CLIENT_PORT.name, server::CLIENT_HOST.name].contains(&key.as_str());
            if old == new || is_rewritten && is_membership {
                continue;
            }
            let needs_restart = !keys::reloads(key);
            for warning in
                self.reading.report.warnings.iter().filter(|warning| warning.key.as_ref() == Some(key))
            {
                // A typo fails the reload. So does a bad value of a key that would be applied now.
                if warning.typo().is_some() || !needs_restart && warning.kind != WarningKind::Repeat {
                    let what = "a start would warn about a changed line";
                    return Err(self.reading.settings.with_file(ConfigError::new(what, &warning.text)));
                }
                warnings.push(warning.text.clone());
            }
            let [old, new] = [old, new].map(|value| Some(without_secret(key, value?).to_owned()));
            changes.push(SettingChange {
                key: key_without_secret(key).into_owned(),
                old,
                new,
                needs_restart,
            });
        }
        let key = purging::HISTORY.name;
        if self.purging.history.is_zero()
            && !running.purging.history.is_zero()
            && !self.reading.values.contains_key(key)
        {
            let what = "with an autopurge key, the history for 'zkfast history' would be deleted";
            return Err(self.reading.settings.error(key, what, format!("Also set {key}, to 24h or to 0.")));
        }
        self.warnings = warnings;
        // The other keys keep their values from the start, so each reload reports them again.
        let at_start = running.reading.values.clone().into_iter().filter(|(key, _)| !keys::reloads(key));
        self.reading.values.retain(|key, _| keys::reloads(key));
        self.reading.values.extend(at_start);
        Ok(changes)
    }

    /// Reads the JAAS file of this configuration again, and gives its users to the `acceptor` of clients.
    /// Call it on the configuration of the start, because the keys that name the file and its sections need a
    /// restart.
    ///
    /// The logins between servers need a restart too, because established links would keep a removed login.
    ///
    /// # Errors
    /// A section that was usable at the start is broken or gone. The old users stay.
    pub fn reload_users(
        &self,
        flags: &JavaFlags,
        acceptor: Option<&Acceptor>,
    ) -> Result<Vec<SettingChange>, ConfigError> {
        let (old, new) = (&self.sasl, SaslKeys::read(&KeyReader::new(&self.reading.settings), flags));
        let change = |key, (old, new): (&str, &str), needs_restart| SettingChange {
            key,
            old: Some(old.to_owned()),
            new: Some(new.to_owned()),
            needs_restart,
        };
        let section_change = |name: &str| {
            let (old, new) = (old.section(name).ok(), new.section(name));
            let new = if old.is_some() { Some(new?) } else { new.ok() };
            let key = format!("JAAS section {name}");
            Ok::<_, ConfigError>((old != new).then(|| change(key, ("as at the start", "changed"), true)))
        };
        let (peers, mut changes) = (&self.member.sasl, Vec::new());
        for (name, stage) in
            [(&peers.server_section, SaslStage::Offered), (&peers.learner_section, SaslStage::Used)]
        {
            if self.is_distributed() && peers.stage >= stage {
                changes.extend(section_change(name)?);
            }
        }
        // Last, because nothing may fail after the users are replaced.
        let replaced = match acceptor {
            Some(acceptor) => {
                let section = new.section(&new.server_section)?;
                acceptor.replace_users(section).map_err(|unfit| new.section_error(unfit))?
            }
            None => None,
        };
        match replaced {
            Some(users) => changes.extend(users.into_iter().map(|(name, how)| {
                let values = match how {
                    UserChange::Added => ("absent", "added"),
                    UserChange::Removed => ("present", "removed"),
                    UserChange::Password => ("old password", "new password"),
                };
                change(format!("JAAS user {name}"), values, false)
            })),
            None => changes.extend(section_change(&new.server_section)?),
        }
        Ok(changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{JavaFlags, effective};
    use std::{fs, time::Duration};

    fn live(lines: &str) -> Config {
        Config::parse(None, format!("dataDir=/d\n{lines}").as_bytes(), &JavaFlags::default(), None)
            .expect(lines)
    }

    /// Danger: a reload replaces a mistyped limit by the default, or refuses a line that was appended to override another.
    #[test]
    fn reloadable_key_is_applied_unless_its_value_is_invalid() {
        for key in keys::all().map(|(key, ..)| key).filter(|key| keys::reloads(key)) {
            let reload = |lines: String| {
                let text = format!("dataDir=/d\nhistoryRetention=1\n{lines}");
                Config::parse(None, text.as_bytes(), &JavaFlags::default(), None)?
                    .changes_from(&live("historyRetention=1"))
            };
            assert!(reload(format!("{key}=x")).is_err(), "{key}");
            let changes = ["7", "0", "info", "ruok", "true"]
                .iter()
                .find_map(|good| reload(format!("{key}=x\n{key}={good}")).ok());
            assert!(
                matches!(changes.as_deref(), Some([one]) if one.key == key && !one.needs_restart),
                "{key}"
            );
        }
    }

    /// Danger: a typo is missed because its warning masks a part of the key.
    #[test]
    fn misspelt_password_key_is_refused() {
        assert!(live("ssl.keyStore.passwords=x").changes_from(&live("")).is_err());
    }

    /// Danger: the file is replaced during a start, and the default of 24 h deletes a month of history.
    #[test]
    fn configuration_outlives_its_file() {
        let (file, flags) = (tempfile::NamedTempFile::new().unwrap(), JavaFlags::default());
        fs::write(&file, "dataDir=/d\nhistoryRetention=30d").unwrap();
        let read = Config::read(file.path(), &flags, None).unwrap();
        drop(file);
        assert_eq!(read.purging.history, Duration::from_secs(30 * 86_400));
        assert!(effective::values(&read).iter().any(|shown| shown.value == "30d"));
    }
}
