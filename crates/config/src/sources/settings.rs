//! Merges the lines of one configuration file and the Java flags into one table of texts. The parsers in
//! [`keys`] turn those texts into values.

use super::{
    java_flags::JavaFlags,
    properties::{self, Property},
    secrets::{key_without_secret, without_secret},
};
use crate::{
    error::{ConfigError, ConfigWarning, WarningKind},
    keys::{self, Treatment, Way},
};
use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
};

/// Where a value was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A line of the configuration file, counted from 1.
    Line(usize),
    /// The flag `-D<name>`. `place` is the variable that has it, or the file that set the variable.
    Flag { name: String, place: PathBuf },
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(line) => write!(f, "line {line}"),
            Self::Flag { name, place } => {
                write!(f, "-D{} in {}", key_without_secret(name), place.display())
            }
        }
    }
}

#[derive(Clone, Debug)]
pub struct Setting {
    pub key: String,
    pub value: String,
    pub origin: Origin,
    /// `None` if neither ZooKeeper nor zkfast knows the key.
    pub treatment: Option<Treatment>,
}

impl fmt::Display for Setting {
    /// `key=value (place)`, without secrets: it goes into the log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        write!(f, "{}={} ({})", key_without_secret(key), without_secret(key, &self.value), self.origin)
    }
}

/// The configured values as text. They do not change after they are read.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub(crate) file: Option<PathBuf>,
    by_key: BTreeMap<String, Setting>,
    /// Settings without effect: they are set only in a source from which Apache does not read them.
    pub(crate) misplaced: Vec<Setting>,
    /// The warnings about keys that are set twice, or that were corrected.
    pub(crate) warnings: Vec<ConfigWarning>,
}

impl Settings {
    /// Merges the file and the flags. A line overrides a flag, except for `-Djute.maxbuffer`, the only form of that key that
    /// Apache reads.
    pub fn new(file: Option<&Path>, properties: &[Property], flags: &JavaFlags) -> Self {
        let mut settings = Self { file: file.map(Path::to_path_buf), ..Self::default() };
        let known = |key: &str| keys::in_flag(key).map(|(treatment, _)| treatment);
        let flag = |key: &str, (name, value, source): (&str, &str, &Path), treatment| Setting {
            key: key.to_owned(),
            value: value.trim().to_owned(),
            origin: Origin::Flag { name: name.to_owned(), place: source.to_owned() },
            treatment,
        };
        for entry @ (name, ..) in flags.iter().filter(|(name, ..)| keys::WITHOUT_PREFIX_TOO.contains(name)) {
            settings.add(flag(name, entry, known(name)));
        }
        for entry @ (name, ..) in flags.iter() {
            if let Some(key) = name.strip_prefix("zookeeper.") {
                // Apache ignores one of Java's properties if it has the prefix, so the plain flag wins.
                let of_java = keys::in_java(key);
                let setting = flag(key, entry, known(key).or(of_java));
                match keys::in_flag(key) {
                    None if of_java.is_some() && flags.get(key).is_some() => {}
                    Some((_, Way::File)) => settings.misplaced.push(setting),
                    _ => settings.add(setting),
                }
            } else if let Some(treatment) = keys::in_java(name) {
                settings.add(flag(name, entry, Some(treatment)));
            }
        }
        for Property { key, value, line } in properties {
            let known = keys::in_file(key);
            let treatment = known.map(|(treatment, _)| treatment);
            let (key, value, origin) = (key.clone(), value.clone(), Origin::Line(*line));
            let setting = Setting { key, value, origin, treatment };
            match known {
                Some((_, Way::Flag)) => settings.misplaced.push(setting),
                _ => settings.add(setting),
            }
        }
        for entry @ (name, ..) in flags.iter().filter(|(name, ..)| *name == keys::FRAME_LIMIT) {
            settings.add(flag(name, entry, known(name)));
        }
        settings.misplaced.retain(|setting| !settings.by_key.contains_key(&setting.key));
        settings
    }

    /// Adds a setting. The later value wins, and conflicting values are reported.
    fn add(&mut self, setting: Setting) {
        let key = setting.key.clone();
        let Some(old) = self.by_key.insert(key.clone(), setting) else { return };
        let new = &self.by_key[&key];
        if old.value == new.value {
            return;
        }
        let describe = |origin: &Origin| match origin {
            Origin::Line(line) => format!("on line {line}"),
            Origin::Flag { .. } => format!("by {origin}"),
        };
        let text = format!(
            "{key} is set {} to '{}' and {} to '{}'; the last one counts.",
            describe(&old.origin),
            without_secret(&key, &old.value),
            describe(&new.origin),
            without_secret(&key, &new.value)
        );
        self.warnings.push(WarningKind::Repeat.about(&*key, text));
    }

    /// Replaces a `mistyped` setting by `key=value`.
    pub(crate) fn correct(&mut self, mistyped: &Setting, key: &str, value: String, warning: ConfigWarning) {
        self.misplaced.retain(|other| other.origin != mistyped.origin);
        self.by_key.retain(|_, other| other.origin != mistyped.origin);
        let (origin, treatment) = (mistyped.origin.clone(), Some(Treatment::Obeyed));
        self.by_key.insert(key.to_owned(), Setting { key: key.to_owned(), value, origin, treatment });
        self.warnings.push(warning);
    }

    /// All effective settings, ordered by key.
    pub fn all(&self) -> impl Iterator<Item = &Setting> {
        self.by_key.values()
    }

    /// The value of a key, whichever way it is set.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.by_key.get(key).map(|setting| setting.value.as_str())
    }

    pub(crate) fn non_empty(&self, key: &str) -> Option<&str> {
        self.text(key).filter(|text| !text.is_empty())
    }

    /// Whether a switch is explicitly `true`, whatever its default.
    pub fn is_true(&self, key: &str) -> bool {
        self.text(key).is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    /// The settings whose keys match a name that ends in `*`.
    pub(crate) fn matching(&self, name: &str) -> impl Iterator<Item = &Setting> {
        self.all().filter(move |setting| setting.key.starts_with(name.trim_end_matches('*')))
    }

    pub(crate) fn origin(&self, key: &str) -> Option<&Origin> {
        self.by_key.get(key).map(|setting| &setting.origin)
    }

    /// Attaches the location where `key` is set to `error`.
    pub(crate) fn at_key(&self, key: &str, error: ConfigError) -> ConfigError {
        let misplaced = self.misplaced.iter().find(|setting| setting.key == key);
        match self.by_key.get(key).or(misplaced) {
            Some(setting) => self.at_origin(&setting.origin, error),
            None => self.with_file(error),
        }
    }

    pub(crate) fn at_origin(&self, origin: &Origin, error: ConfigError) -> ConfigError {
        match origin {
            Origin::Flag { place, .. } => error.at(Some(place), None),
            Origin::Line(line) => error.at(self.file.as_deref(), Some(*line)),
        }
    }

    /// Attaches the file name to `error`, unless it already has a location.
    pub(crate) fn with_file(&self, error: ConfigError) -> ConfigError {
        error.at(self.file.as_deref(), None)
    }

    pub(crate) fn error(&self, key: &str, what: impl Into<String>, fix: impl Into<String>) -> ConfigError {
        self.at_key(key, ConfigError::new(what, fix))
    }

    /// The error for a required `key` that is not set. It names an unknown key that was probably meant to be
    /// `key`.
    pub(crate) fn missing(&self, key: &str, fix: &str) -> ConfigError {
        let mut unknown = self.all().filter(|setting| setting.treatment.is_none());
        self.with_file(match unknown.find(|setting| keys::likely_meant(&setting.key) == Some(key)) {
            Some(setting) => ConfigError::new(
                format!("{key} is not set, but there is {setting}"),
                format!("Write it as {key}: capital letters count."),
            ),
            None => ConfigError::new(format!("{key} is not set"), fix),
        })
    }

    /// A warning for every setting that will not have its intended effect.
    pub fn ineffective(&self) -> Vec<ConfigWarning> {
        let mut warnings = Vec::new();
        let misplaced = self.misplaced.iter().map(|setting| (setting, Some(&setting.origin)));
        for (setting, misplaced) in self.all().map(|setting| (setting, None)).chain(misplaced) {
            let Setting { key, value, treatment, .. } = setting;
            let mut warn =
                |kind: WarningKind, text: &str| warnings.push(kind.about(&**key, format!("{setting}{text}")));
            if properties::is_misread(value) || !key.is_ascii() {
                let text =
                    " has letters outside ASCII. Java reads this file as ISO 8859-1; write them as \\uXXXX.";
                warn(WarningKind::Value, text);
            }
            if let Some(piece) = properties::stray_text(value).filter(|_| misplaced.is_none()) {
                let text = format!(": {piece} is taken for a part of the value, as with Apache.");
                warn(WarningKind::StrayText, &text);
            }
            let text = match (treatment, misplaced) {
                (Some(Treatment::Absent { harmless, .. }), _) if value.eq_ignore_ascii_case(harmless) => {
                    continue;
                }
                (Some(Treatment::Absent { feature, .. }), _) => {
                    format!(" has no effect: zkfast has no {feature}.")
                }
                (Some(Treatment::Moot), _) | (Some(Treatment::Obeyed), None) => continue,
                (Some(Treatment::Obeyed), Some(Origin::Line(_))) => {
                    format!(" has no effect in a file, as with Apache; put -D{key}={value} into JVMFLAGS.")
                }
                (Some(Treatment::Obeyed), Some(Origin::Flag { .. })) => {
                    format!(" has no effect as a flag, as with Apache; write {key}={value} into zoo.cfg.")
                }
                (None, _) => ": unknown key, it has no effect.".to_owned(),
            };
            match treatment.is_none().then(|| keys::likely_meant(key)).flatten() {
                Some(meant) => warn(WarningKind::Misspelt(meant), &format!("{text} Did you mean {meant}?")),
                None => warn(WarningKind::Value, &text),
            }
        }
        warnings
    }
}
