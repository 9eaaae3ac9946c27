//! The effective settings of a server and their sources, for `zkfast check`.

use crate::{
    Config,
    keys::{self, Treatment, member},
    sources::secrets::{key_without_secret, without_secret},
    sources::settings::{Origin, Setting},
};
use std::{collections::BTreeMap, path::Path};

/// One setting with the value that the server uses. Secrets are masked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveValue {
    pub key: String,
    pub value: String,
    /// Such as `line 4`, `-Dzookeeper.snapCount in java.env` or `default`, with any remark.
    pub source: String,
    /// The value is a default that `zkfast check` shows only with `--all`.
    pub is_minor: bool,
}

/// The settings of `cfg`, by key.
pub fn values(cfg: &Config) -> Vec<EffectiveValue> {
    let (settings, used) = (&cfg.reading.settings, &cfg.reading.report.used);
    // By key. A setting without effect has a suffix there, so that it does not replace the value in effect.
    let mut values = BTreeMap::new();
    let mut add = |name: String, key: &str, value: &str, source: String, is_minor: bool| {
        let (shown, value) = (key_without_secret(key).into_owned(), without_secret(key, value).to_owned());
        values.insert(name, EffectiveValue { key: shown, value, source, is_minor });
    };
    let described_defaults = keys::rows().filter_map(|row| Some((row.name, row.default_text?)));
    for (key, value) in used.iter().map(|(key, value)| (&**key, &**value)).chain(described_defaults) {
        let is_listed = keys::rows().any(|row| row.is_listed && row.name == key);
        add(key.to_owned(), key, value, "default".to_owned(), !is_listed);
    }
    let misplaced = settings.misplaced.iter().map(|setting| (setting, false));
    let all = settings.all().map(|setting| (setting, true)).chain(misplaced);
    for (Setting { key, value, origin, treatment }, is_read) in all {
        let location = match (origin, settings.file.as_deref().and_then(Path::file_name)) {
            (Origin::Line(line), Some(name)) => format!("{}:{line}", name.display()),
            _ => origin.to_string(),
        };
        let (name, shown, source) = match used.get(key) {
            _ if !is_read || *treatment != Some(Treatment::Obeyed) => {
                (format!("{key} (idle)"), value, format!("{location}; has no effect"))
            }
            Some(effective) if !effective.eq_ignore_ascii_case(value) => {
                (key.clone(), effective, format!("{location}, which says {}", without_secret(key, value)))
            }
            _ => (key.clone(), value, location),
        };
        add(name, key, shown, source, false);
    }
    if let Some(dynamic) = settings.text(member::DYNAMIC_FILE.name) {
        for member in &cfg.ensemble.members {
            let (key, value) = (format!("server.{}", member.id), member.to_string());
            let source = dynamic.to_owned();
            values.insert(key.clone(), EffectiveValue { key, value, source, is_minor: false });
        }
    }
    values.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::JavaFlags;
    use std::fs;

    /// Danger: `check` shows the file's value although the server uses another, or it shows a password.
    #[test]
    fn each_value_is_the_one_in_force_and_names_its_source() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("zoo.cfg");
        let lines = "dataDir=/d\ntickTime=100\nsnapCount=1\nticktime=5\nssl.keyStore.password=hunter2\nreadonlymode.enabled=true\n";
        fs::write(&file, lines).expect("zoo.cfg");
        let flags = JavaFlags::parse("-Dzookeeper.maxCnxns=7 -Dzookeeper.maxClientCnxns=8", "");
        let values = values(&Config::read(&file, &flags, None).expect("good"));
        let check = |key: &str, expected: &[&str]| {
            let found = values.iter().filter(|value| value.key == key);
            let found: Vec<_> = found.map(|value| format!("{} | {}", value.value, value.source)).collect();
            assert_eq!(found, expected, "{key}");
        };
        check("tickTime", &["100 | zoo.cfg:2"]);
        check("maxSessionTimeout", &["2000 | default"]);
        check("dataLogDir", &["/d | default"]);
        check("snapCount", &["2 | zoo.cfg:3, which says 1"]);
        check("ticktime", &["5 | zoo.cfg:4; has no effect"]);
        check("ssl.keyStore.password", &["*** | zoo.cfg:5"]);
        check("readonlymode.enabled", &["false | default", "true | zoo.cfg:6; has no effect"]);
        check("maxCnxns", &["7 | -Dzookeeper.maxCnxns in SERVER_JVMFLAGS"]);
        check(
            "maxClientCnxns",
            &["60 | default", "8 | -Dzookeeper.maxClientCnxns in SERVER_JVMFLAGS; has no effect"],
        );
    }
}
