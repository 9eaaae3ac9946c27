//! Compares the configuration of a running Apache with zkfast's, to find what a **switch** from Apache to
//! zkfast on the same data would change. zkfast's own parser reads both configurations. From Apache's, it
//! gets only the settings that Apache's version obeys.

use super::{
    ApacheVersion,
    apache_rules::{self, PeerCheck},
    flags,
};
use crate::container::access::{Concern, WHITELIST, concern};
use std::{io, path::Path};
use zkfast_config::{
    Config, ConfigError, JavaFlags, MemoryLimit, Whitelist,
    keys::{self, Treatment, Way, log_writes, member, sasl, server, storage},
    properties, read_small_file,
    secrets::without_secret,
    settings::{Setting, Settings},
};

/// The keys that decide on access or data, although [`concern`] counts them as tuning.
const AFFECTS_ACCESS_OR_DATA: &[&str] = &[
    WHITELIST,
    member::LISTENS_ON_ALL.name,
    member::MULTI_ADDRESS.name,
    sasl::FIPS_MODE.name,
    sasl::KERBEROS_FILE.name,
    server::ENFORCE_QUOTA.name,
    server::EXTENDED_TYPES.name,
    server::FRAME_BYTES.name,
    storage::CREATE_DATABASE.name,
    // Without digests, Apache 3.9 cannot load a snapshot that has one.
    storage::DIGEST.name,
    storage::TRUST_EMPTY.name,
];

/// The keys with which zkfast would accept writes that Apache cannot load, unless it has the same value.
const BLOCKS_ROLLBACK: [&str; 2] = [server::FRAME_BYTES.name, server::EXTENDED_TYPES.name];

/// The starts of the keys that change replies or sessions, apart from the limits on clients.
const CHANGES_ANSWERS: &[&str] = &[
    member::LEADER_SERVES.name,
    member::RECONFIG.name,
    server::CONNECTIONS_MAX.name,
    server::ENFORCE_QUOTA.name,
    server::HOST_CONNECTIONS_MAX.name,
    server::SESSION_MS_MAX.name,
    server::SESSION_MS_MIN.name,
    server::TICK_MS.name,
    "localSessions",
    "znode.container.",
];

/// The ends of the keys whose value is a path.
const PATH_KEYS: [&str; 6] =
    [".location", "Path", "Dir", member::DYNAMIC_FILE.name, sasl::JAAS_KEY, sasl::KERBEROS_FILE.name];

/// The end of a message about a change of access or data.
const ACCESS: &str = ", so a switch would change access or data";

/// How much a change matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwitchRisk {
    /// Every switch makes this change.
    Usual,
    Behaviour,
    AccessOrData,
}

/// How to avoid a change. No variant contains a secret.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SwitchFix {
    /// A line to append to `zoo.cfg`.
    ConfigLine(String),
    /// A line to append to `java.env`.
    EnvironmentLine(String),
    /// Whole sentences, or nothing.
    Advice(String),
}

/// One thing that a switch would change.
#[derive(Debug)]
pub(crate) struct SwitchChange {
    pub(crate) risk: SwitchRisk,
    pub(crate) what: String,
    pub(crate) fix: SwitchFix,
}

impl SwitchChange {
    pub(crate) fn advised(risk: SwitchRisk, what: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { risk, what: what.into(), fix: SwitchFix::Advice(advice.into()) }
    }
}

/// The configuration of one of the two servers. It can be compared even if a start would refuse it.
pub(crate) struct SwitchSide {
    flags: JavaFlags,
    settings: Settings,
    cfg: Result<Config, ConfigError>,
    /// Why zkfast would not start with this file and these flags. It is set only on Apache's side.
    refusal: Option<ConfigError>,
}

impl SwitchSide {
    /// As [`Config::read`], but fails only if the file cannot be read.
    pub(crate) fn read(file: &Path, flags: &JavaFlags, data_dir: Option<&Path>) -> io::Result<Self> {
        let bytes = read_small_file(file)?;
        let cfg = Config::parse(Some(file), &bytes, flags, data_dir);
        let settings = Settings::new(Some(file), &properties::parse(&bytes).unwrap_or_default(), flags);
        Ok(Self { flags: flags.clone(), settings, cfg, refusal: None })
    }

    /// Like [`Self::read`] for an Apache server, without the lines and flags that its `version` ignores.
    pub(crate) fn read_as_apache(file: &Path, flags: &JavaFlags, version: ApacheVersion) -> io::Result<Self> {
        let refusal = Self::read(file, flags, None)?.cfg.err();
        let (lines, flags) = apache_rules::obeyed(&read_small_file(file)?, flags, version);
        let settings = Settings::new(Some(file), &lines, &flags);
        let cfg = Config::from_settings(settings.clone(), &flags, None);
        Ok(Self { refusal: refusal.filter(|_| cfg.is_err()), flags, settings, cfg })
    }

    /// The value of `key` as it is written, if it is set.
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.settings.text(key)
    }

    /// Whether its whitelist has this four-letter command.
    pub(crate) fn allows_command(&self, command: &str) -> bool {
        Whitelist::parse(self.text(WHITELIST), false).allows(command)
    }

    /// The changes if this configuration replaces `apache`, which runs in `directory`. An unknown
    /// `version` counts as the newest.
    pub(crate) fn changes_from(
        &self,
        apache: &Self,
        directory: &Path,
        version: Option<&str>,
    ) -> Vec<SwitchChange> {
        let version = version.and_then(ApacheVersion::parse).unwrap_or_default();
        let defaults = apache.stricter_defaults(version);
        let mut changes = Vec::new();
        for setting in apache.compared() {
            let Setting { key, value, .. } = setting;
            if !self.agrees(key, value, apache.value(key), directory) {
                changes.push(self.lost_setting(key, value, &setting.to_string(), directory));
            }
        }
        for &(key, value) in &defaults {
            if !self.agrees(key, value, Some(value), directory) {
                let shown = format!("{key}={value} (its default)");
                changes.push(self.lost_setting(key, value, &shown, directory));
            }
        }
        let is_new = |setting: &&Setting| {
            let key = setting.key.as_str();
            apache.text(key).is_none()
                && defaults.iter().all(|(other, _)| *other != key)
                && apache.value(key).is_none_or(|value| !self.agrees(key, value, Some(value), directory))
        };
        changes
            .extend(self.compared().filter(is_new).filter_map(|setting| self.added_setting(setting, apache)));
        for (what, advice) in apache_rules::restart_failures(&apache.settings, version) {
            changes.push(SwitchChange::advised(SwitchRisk::AccessOrData, what, advice));
        }
        changes.extend(self.lost_jaas_properties(apache, directory));
        changes.extend(self.unsupported(apache, directory, version));
        changes
    }

    /// The further changes if the file of `apache` was edited after its start. A line that overrides a flag
    /// may be one of those edits, and then Apache still uses the flag.
    pub(crate) fn changes_from_overridden_flags(&self, apache: &Self, directory: &Path) -> Vec<SwitchChange> {
        let change = |flag: &Setting| {
            let line = apache.compared().find(|line| line.key == flag.key && line.origin != flag.origin)?;
            if self.agrees(&flag.key, &flag.value, None, directory) {
                return None;
            }
            let what = format!(
                "Apache has both {flag} and {line}, and its zoo.cfg has changed since its start, so it may \
                 still use the flag"
            );
            let advice = "If you have added the line for the switch, give it exactly the flag's value. \
                          Otherwise restart Apache, and check again.";
            Some(SwitchChange::advised(risk_of_losing(&flag.key, &flag.value), what, advice))
        };
        Settings::new(None, &[], &apache.flags).all().filter_map(change).collect()
    }

    /// The further changes that Apache's reply to `conf` reveals: values that its file no longer has.
    pub(crate) fn changes_from_reply(&self, apache: &Self, reply: &str) -> Vec<SwitchChange> {
        let lines = reply.lines().filter_map(|line| line.split_once('='));
        let is_stale = |(key, value): &(&str, &str)| {
            let differs = |side: &Self| side.value(key).is_some_and(|own| own != *value);
            apache_rules::REPORTED.contains(key) && differs(apache) && self.value(key) == apache.value(key)
        };
        let change = |(key, value): (&str, &str)| {
            self.lost_setting(key, value, &format!("{key}={value} (since its start)"), Path::new(""))
        };
        lines.filter(is_stale).map(change).collect()
    }

    /// The settings that zkfast obeys. The client port is compared as a socket, since an option can set it.
    fn compared(&self) -> impl Iterator<Item = &Setting> {
        self.settings.all().filter(|setting| {
            setting.treatment == Some(Treatment::Obeyed)
                && ![server::CLIENT_PORT.name, server::CLIENT_HOST.name].contains(&setting.key.as_str())
        })
    }

    /// The value in effect, as far as the key's parser records it.
    fn value(&self, key: &str) -> Option<&str> {
        match &self.cfg {
            Ok(cfg) if key == storage::DATA_DIR.name => cfg.data_dir.to_str(),
            Ok(cfg) => cfg.reading.used(key).or(self.text(key)),
            Err(_) => self.text(key),
        }
    }

    /// Whether zkfast has the same setting as an Apache that runs in `directory`. `text` is Apache's value of
    /// `key` as written, and `value` is its value in effect, if that is known.
    fn agrees(&self, key: &str, text: &str, value: Option<&str>, directory: &Path) -> bool {
        let (value, own) = (value.unwrap_or(text), self.value(key));
        if is_path(key) && !text.is_empty() {
            let apache_path = directory.join(sasl::jaas_path(value));
            return own.is_some_and(|own| is_same_file(&apache_path, &sasl::jaas_path(own)));
        }
        if self.text(key) == Some(text) {
            return true;
        }
        // These keys default to true, but only an explicit true makes the check strict.
        if key.starts_with("ssl.quorum.") && key.ends_with("Verification") && value == "true" {
            let is_strict = self.cfg.as_ref().is_ok_and(|cfg| cfg.member.tls.requires_host_checks);
            return is_strict && own == Some(value);
        }
        match own {
            Some(own @ ("true" | "false")) => own.eq_ignore_ascii_case(value),
            Some(own) => own == value,
            // Without a configuration, no default is known.
            None => text.is_empty() || self.cfg.is_ok() && concern(key, text) == Concern::Neutral,
        }
    }

    /// The change for a setting of Apache's that this server lacks, or has with another value.
    fn lost_setting(&self, key: &str, value: &str, shown: &str, directory: &Path) -> SwitchChange {
        let risk = risk_of_losing(key, value);
        let consequence = if risk == SwitchRisk::AccessOrData { ACCESS } else { "" };
        let value = match is_path(key) && !value.is_empty() {
            true => directory.join(sasl::jaas_path(value)).display().to_string(),
            false => value.to_owned(),
        };
        let what = match self.settings.all().find(|own| own.key == key) {
            Some(own) => format!("Apache has {shown}, but zkfast has {own}{consequence}"),
            None => format!("Apache has {shown}, but zkfast does not{consequence}"),
        };
        SwitchChange { risk, what, fix: self.fix_to_set(key, &value) }
    }

    /// The change for a setting that Apache lacks or ignores. The AdminServer is compared as a socket.
    fn added_setting(&self, setting: &Setting, apache: &Self) -> Option<SwitchChange> {
        let key = setting.key.as_str();
        let (risk, consequence) = match concern(key, &setting.value) {
            _ if BLOCKS_ROLLBACK.contains(&key) => (
                SwitchRisk::AccessOrData,
                ", so the two would accept different writes, and Apache may not start again on zkfast's data",
            ),
            _ if key == log_writes::COMPRESSION.name && setting.value.eq_ignore_ascii_case("snappy") => {
                (SwitchRisk::AccessOrData, ", so Apache may lack the library to load zkfast's snapshots")
            }
            Concern::Members | Concern::Data | Concern::Weakening => (SwitchRisk::AccessOrData, ACCESS),
            Concern::Tuning if key == WHITELIST => (SwitchRisk::AccessOrData, ACCESS),
            _ if key.starts_with("admin.") => return None,
            Concern::Restriction => (SwitchRisk::Behaviour, ACCESS),
            Concern::Neutral => return None,
            Concern::Tuning
                if keys::limits_clients(key)
                    || CHANGES_ANSWERS.iter().any(|start| key.starts_with(start)) =>
            {
                (SwitchRisk::Behaviour, ", so clients could get other answers")
            }
            // Other tuning is the operator's choice.
            Concern::Tuning => return None,
        };
        let what = format!("zkfast has {setting}, but Apache does not use that setting{consequence}");
        // For the other keys, an explicit value need not mean the same as none.
        let is_plain = concern(key, &setting.value) == Concern::Tuning;
        let fix = match apache.value(key).filter(|_| is_plain) {
            Some(value) => self.fix_to_set(key, value),
            None => SwitchFix::Advice("Remove the setting until after the switch.".to_owned()),
        };
        Some(SwitchChange { risk, what, fix })
    }

    /// The fix that gives `key` this value, whichever source sets it now. Apache would read it too.
    fn fix_to_set(&self, key: &str, value: &str) -> SwitchFix {
        let is_flag = key == keys::FRAME_LIMIT || matches!(keys::in_file(key), Some((_, Way::Flag)));
        let is_set = if is_flag { self.flags.get(key) } else { self.text(key) }.is_some();
        let line = match is_flag {
            _ if without_secret(key, value) != value => None,
            // No appended line overrides every one of Java's variables.
            true if is_set => None,
            true => environment_line(key, value).map(SwitchFix::EnvironmentLine),
            false => config_line(key, value).map(SwitchFix::ConfigLine),
        };
        line.unwrap_or_else(|| {
            SwitchFix::Advice(match (is_set, is_flag) {
                (true, _) if without_secret(key, value) == value => {
                    format!("Change zkfast's setting to {value}.")
                }
                (true, _) => "Change zkfast's setting to Apache's value.".to_owned(),
                (false, true) => flag_advice(key),
                (false, false) => format!("Add the line {key}=VALUE to zoo.cfg, with Apache's value."),
            })
        })
    }

    /// The defaults of Apache's `version` that admit less than zkfast's, as the keys that make zkfast do the
    /// same. docs/reference/differences.md lists them.
    fn stricter_defaults(&self, version: ApacheVersion) -> Vec<(&'static str, &'static str)> {
        let Ok(cfg) = &self.cfg else { return Vec::new() };
        let has_quorum_tls = cfg.is_distributed() && cfg.member.tls.is_on;
        let has_client_tls = cfg.tls.is_on();
        let peer_check = PeerCheck::of(&self.settings, version);
        let skips_lookup = peer_check == PeerCheck::ByJava || version.is_at_least("3.10.0");
        let checks_revocation =
            version.is_at_least("3.10.0") && self.settings.is_true("com.sun.net.ssl.checkRevocation");
        let has_only_tls_1_3 = version.is_at_least("3.9.2")
            && !version.is_at_least("3.9.6")
            && self.text("ssl.protocol").is_none();
        let has_two_trust_stores =
            cfg.admin.needs_certificate && self.text("ssl.trustStore.location").is_some();
        [
            ("ssl.quorum.hostnameVerification", "true", has_quorum_tls && peer_check != PeerCheck::Off),
            ("ssl.quorum.allowReverseDnsLookup", "false", has_quorum_tls && skips_lookup),
            ("ssl.quorum.crl", "true", has_quorum_tls && checks_revocation),
            ("ssl.crl", "true", has_client_tls && checks_revocation),
            ("ssl.enabledProtocols", "TLSv1.3", has_client_tls && has_only_tls_1_3),
            ("admin.acceptClientCertificates", "false", has_two_trust_stores),
        ]
        .into_iter()
        .filter(|(key, _, applies)| *applies && self.text(key).is_none())
        .map(|(key, value, _)| (key, value))
        .collect()
    }

    /// The changes for properties that Apache's JAAS file expands with `${name}`, often passwords, and that
    /// zkfast lacks.
    fn lost_jaas_properties(&self, apache: &Self, directory: &Path) -> Vec<SwitchChange> {
        let is_lost = |name: &&str| {
            let own = name.strip_prefix("zookeeper.").and_then(|key| self.text(key));
            own.or(self.flags.get(name)) != apache.flags.get(name)
        };
        let change = |name: &str| {
            let what = format!("Apache's JAAS file uses -D{name}, but zkfast does not have Apache's value");
            SwitchChange::advised(SwitchRisk::AccessOrData, what, flag_advice(name))
        };
        flags::used_by_jaas(&apache.flags, directory).into_iter().filter(is_lost).map(change).collect()
    }

    /// The changes that no setting avoids, unless this server's own warnings already have them.
    fn unsupported(&self, apache: &Self, directory: &Path, version: ApacheVersion) -> Vec<SwitchChange> {
        let (own_keys, own_flags) = (self.settings.ineffective(), flags::ignored(&self.flags, Path::new("")));
        let (mut keys, mut ignored) =
            (apache.settings.ineffective(), flags::ignored(&apache.flags, directory));
        keys.retain(|warning| own_keys.iter().all(|own| own.key != warning.key));
        // A key in a place from which Apache does not read it has no effect today either.
        keys.retain(|warning| warning.key.as_deref().is_some_and(|key| apache.text(key).is_some()));
        ignored.retain(|flag| own_flags.iter().all(|own| own.name != flag.name));
        let texts = keys.into_iter().map(|key| key.text).chain(ignored.into_iter().map(|flag| flag.message));
        let warning = |text: String| SwitchChange::advised(SwitchRisk::Behaviour, text, "");
        let mut changes: Vec<_> =
            texts.map(|text| warning(format!("after a switch, Apache's {text}"))).collect();
        let Ok(cfg) = &self.cfg else { return changes };
        if let Some(error) = &apache.refusal {
            let what = format!("zkfast would refuse Apache's settings: {}", error.what);
            changes.push(SwitchChange::advised(SwitchRisk::AccessOrData, what, error.fix.as_str()));
        }
        let is_in_fips_mode = apache_rules::is_in_fips_mode(&apache.settings, version);
        if cfg.sasl.has_passwords() && version.is_at_least("3.9.6") && is_in_fips_mode {
            changes.push(SwitchChange::advised(
                SwitchRisk::AccessOrData,
                "Apache's FIPS mode refuses the passwords in the JAAS file, but zkfast accepts them",
                "Remove those users from the JAAS file. To admit them, add fips-mode=false to Apache's zoo.cfg and to zkfast's.",
            ));
        }
        let heap = apache.flags.options().filter(|(word, _)| word.starts_with("-Xmx")).last();
        if let Some((heap, _)) = heap.filter(|_| !matches!(cfg.memory_limit, MemoryLimit::Configured(_))) {
            let what =
                format!("Apache has {heap}; zkfast may use {} unless you set memoryLimit", cfg.memory_limit);
            changes.push(SwitchChange::advised(SwitchRisk::Usual, what, ""));
        }
        changes
    }
}

pub(super) fn risk_of_losing(key: &str, value: &str) -> SwitchRisk {
    // Losing `forceSync=no` makes writes slower, but safer.
    let is_safer = key == storage::FORCE_SYNC.name && value == "no";
    let is_vital =
        !is_safer && (AFFECTS_ACCESS_OR_DATA.contains(&key) || concern(key, value) != Concern::Tuning);
    if is_vital { SwitchRisk::AccessOrData } else { SwitchRisk::Behaviour }
}

fn is_path(key: &str) -> bool {
    PATH_KEYS.iter().any(|end| key.ends_with(end))
}

/// Whether two paths name one file or directory, or two copies of a file.
fn is_same_file(one: &Path, other: &Path) -> bool {
    let resolved = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
    resolved(one) == resolved(other)
        || read_small_file(one).is_ok_and(|bytes| read_small_file(other).is_ok_and(|copy| copy == bytes))
}

fn config_line(key: &str, value: &str) -> Option<String> {
    let is_plain = key.chars().all(|char| char.is_ascii_alphanumeric() || "._-".contains(char));
    is_plain.then(|| format!("{key}={}", properties::escaped(value)))
}

/// An assignment that adds the flag, unless its value cannot be printed on one line.
fn environment_line(name: &str, value: &str) -> Option<String> {
    let flag = format!("-D{name}={value}");
    if flag.contains(|char: char| char.is_control() || char == '\'' || char.is_whitespace() && char != ' ') {
        return None;
    }
    let escaped =
        ['\\', '"', '$', '`'].iter().fold(flag, |text, char| text.replace(*char, &format!("\\{char}")));
    // Only Java's own variables have quotes.
    Some(match escaped.contains(' ') {
        true => format!("export JDK_JAVA_OPTIONS=\"$JDK_JAVA_OPTIONS '{escaped}'\""),
        false => format!("SERVER_JVMFLAGS=\"$SERVER_JVMFLAGS {escaped}\""),
    })
}

fn flag_advice(name: &str) -> String {
    format!("Add -D{name}=VALUE to SERVER_JVMFLAGS in java.env beside zoo.cfg, with Apache's value.")
}
