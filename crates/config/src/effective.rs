//! The effective settings of a server and their sources, for `zkfast check`.

use std::{collections::BTreeMap, fs, path::Path, rc::Rc};

use crate::{
    JavaFlags, ZooCfg,
    keys::{self, Treatment},
    memory::MemoryLimit,
    sources::properties,
    sources::secrets::{key_without_secret, without_secret},
    sources::settings::{Origin, Setting, Settings},
};

/// One setting as the server takes it. Secrets are masked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveValue {
    pub key: String,
    pub value: String,
    /// `line 4`, `-Dzookeeper.snapCount in java.env`, `default`, and what else is to be said of it.
    pub source: String,
    /// Nobody set it, and few operators need to know it.
    pub is_minor: bool,
}

/// Defaults that are shown without being asked for, beside those of [`derived`].
const MAIN_KEYS: [&str; 5] =
    ["tickTime", "maxClientCnxns", "maxCnxns", keys::FRAME_LIMIT, "admin.serverPort"];

/// The settings of `cfg`, by key. `flags` and `data_dir` are those that it was read with.
pub fn of(cfg: &ZooCfg, flags: &JavaFlags, data_dir: Option<&Path>) -> Vec<EffectiveValue> {
    let file = cfg.file.as_deref();
    let bytes = file.and_then(|file| fs::read(file).ok()).unwrap_or_default();
    let set = Settings::new(file, &properties::parse(&bytes).unwrap_or_default(), flags);
    let written: Vec<(Setting, bool)> = set.all().map(|setting| (setting.clone(), true)).collect();
    let idle: Vec<(Setting, bool)> = set.idle.iter().map(|(setting, _)| (setting.clone(), false)).collect();
    // Reading it again shows what each look-up yields, defaults and corrections included.
    let used = Rc::clone(&set.used);
    let _ = ZooCfg::from_settings(file, set, flags, data_dir);
    let mut used = used.take();

    let mut values = BTreeMap::new();
    let mut add = |name: String, key: &str, value: &str, source: String, is_minor: bool| {
        let (shown, value) = (key_without_secret(key).into_owned(), without_secret(key, value).to_owned());
        values.insert(name, EffectiveValue { key: shown, value, source, is_minor });
    };
    for (key, value) in &used {
        add(key.clone(), key, value, "default".to_owned(), !MAIN_KEYS.contains(&key.as_str()));
    }
    for (key, value) in derived(cfg) {
        add(key.to_owned(), key, &value, "default".to_owned(), false);
    }
    // Their look-ups yield -1 for "unset", or a value that is replaced afterwards.
    used.extend([
        ("minSessionTimeout".to_owned(), cfg.session_timeout_ms_min.to_string()),
        ("maxSessionTimeout".to_owned(), cfg.session_timeout_ms_max.to_string()),
        ("globalOutstandingLimit".to_owned(), cfg.outstanding_limit.to_string()),
        ("autopurge.snapRetainCount".to_owned(), cfg.purge_retain_count.to_string()),
    ]);
    if !matches!(cfg.memory_limit, MemoryLimit::Configured(_)) {
        used.insert("memoryLimit".to_owned(), cfg.memory_limit.to_string());
    }
    for (Setting { key, value, origin, treatment }, is_read) in written.into_iter().chain(idle) {
        let place = match (&origin, file.and_then(Path::file_name)) {
            (Origin::Line(line), Some(name)) => format!("{}:{line}", name.display()),
            _ => origin.to_string(),
        };
        let (name, shown, source) = match used.get(&key) {
            _ if !is_read || treatment != Some(Treatment::Obeyed) => {
                (format!("{key} (idle)"), &value, format!("{place}; has no effect"))
            }
            Some(taken) if !taken.eq_ignore_ascii_case(&value) => {
                (key.clone(), taken, format!("{place}, which says {}", without_secret(&key, &value)))
            }
            _ => (key.clone(), &value, place),
        };
        add(name, &key, shown, source, false);
    }
    if let Some(dynamic) = values.get("dynamicConfigFile").map(|file| file.value.clone()) {
        for member in &cfg.ensemble.members {
            let (key, value) = (format!("server.{}", member.id), member.to_string());
            values
                .insert(key.clone(), EffectiveValue { key, value, source: dynamic.clone(), is_minor: false });
        }
    }
    values.into_values().collect()
}

/// Defaults that are computed, rather than passed to a lookup as a constant.
fn derived(cfg: &ZooCfg) -> Vec<(&'static str, String)> {
    let automatic = || "automatic".to_owned();
    let admin_host = cfg.admin.server.as_ref().map(|_| ("admin.serverAddress", "127.0.0.1".to_owned()));
    let mut values = vec![
        ("dataLogDir", cfg.data_log_dir.display().to_string()),
        ("minSessionTimeout", cfg.session_timeout_ms_min.to_string()),
        ("maxSessionTimeout", cfg.session_timeout_ms_max.to_string()),
        ("memoryLimit", cfg.memory_limit.to_string()),
        ("forceSync", "yes".to_owned()),
        ("4lw.commands.whitelist", "srvr".to_owned()),
        ("snapCount", automatic()),
        ("snapSizeLimitInKb", automatic()),
        ("preAllocSize", automatic()),
        ("historyRetention", if cfg.is_set.purging { "0" } else { "24h" }.to_owned()),
        ("autopurge.purgeInterval", if cfg.is_set.purging { "0".to_owned() } else { automatic() }),
    ];
    values.extend(admin_host);
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: `check` shows what the file says where the server goes by something else; or it shows a password.
    #[test]
    fn each_value_is_the_one_in_force_and_names_its_source() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("zoo.cfg");
        let lines = "dataDir=/d\ntickTime=100\nsnapCount=1\nticktime=5\nssl.keyStore.password=hunter2\nreadonlymode.enabled=true\n";
        fs::write(&file, lines).expect("zoo.cfg");
        let flags = JavaFlags::parse("-Dzookeeper.maxCnxns=7 -Dzookeeper.maxClientCnxns=8", "");
        let values = of(&ZooCfg::read(&file, &flags, None).expect("good"), &flags, None);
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
