//! Every setting, whichever way it came: the lines of one configuration file and the Java flags beside it, as one table,
//! with typed look-ups and errors that name the place.
//!
//! An invalid value stops the start only where a guess could do harm (rows O4, O5). Otherwise the default is used, with a warning:
//! see [`Settings::or_warn`] and the `property_` lookups.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use zkfast_wire::ensemble::SecurePorts;

use crate::{
    error::ConfigError,
    keys::{self, Treatment, Way},
    sources::java_flags::JavaFlags,
    sources::properties::Property,
    sources::secrets::{key_without_secret, without_secret},
};

/// Where a value was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A line of the configuration file, counted from 1.
    Line(usize),
    /// `-D<name>` in a variable of the environment, or in the file that set it.
    Flag { name: String, place: PathBuf },
}

impl Origin {
    /// Is it the flag `-D<name>`?
    pub(crate) fn is_flag(&self, name: &str) -> bool {
        matches!(self, Self::Flag { name: own, .. } if own == name)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(line) => write!(f, "line {line}"),
            Self::Flag { name, place } => write!(f, "-D{} in {}", key_without_secret(name), place.display()),
        }
    }
}

/// A key and what it is set to.
#[derive(Clone, Debug)]
pub(crate) struct Setting {
    pub(crate) key: String,
    pub(crate) value: String,
    pub(crate) origin: Origin,
    /// `None` if nobody knows the key.
    pub(crate) treatment: Option<Treatment>,
}

impl fmt::Display for Setting {
    /// `key=value (place)`, without secrets: it goes into the log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        write!(f, "{}={} ({})", key_without_secret(key), without_secret(key, &self.value), self.origin)
    }
}

/// The configured values, and the warnings found so far.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    file: Option<PathBuf>,
    by_key: BTreeMap<String, Setting>,
    /// Settings without effect: they are set only in a source from which Apache does not read them.
    pub(crate) idle: Vec<(Setting, Way)>,
    pub(crate) warnings: Vec<String>,
    /// The TLS ports in the server lines, once those are read. They may come from a dynamic file.
    pub(crate) secure_ports: SecurePorts,
    /// The result of the first lookup of each number and switch, defaults included: `effective` shows it.
    pub(crate) used: Rc<RefCell<BTreeMap<String, String>>>,
}

impl Settings {
    /// Merges the file and the flags. A line overrides a flag, except for `-Djute.maxbuffer`, the only form of that key that
    /// Apache reads.
    pub(crate) fn new(file: Option<&Path>, properties: &[Property], flags: &JavaFlags) -> Self {
        let mut set = Self { file: file.map(Path::to_path_buf), ..Self::default() };
        let flag = |key: &str, name: &str, value: &str, place: &Path, treatment| Setting {
            key: key.to_owned(),
            value: value.trim().to_owned(),
            origin: Origin::Flag { name: name.to_owned(), place: place.to_owned() },
            treatment,
        };
        let known = |key: &str| keys::in_flag(key).map(|(treatment, _)| treatment);
        for (name, value, place) in flags.iter().filter(|(name, ..)| keys::WITHOUT_PREFIX_TOO.contains(name))
        {
            set.take(flag(name, name, value, place, known(name)));
        }
        for (name, value, place) in flags.iter() {
            if let Some(key) = name.strip_prefix("zookeeper.") {
                let setting = flag(key, name, value, place, known(key));
                match keys::in_flag(key) {
                    Some((_, Way::File)) => set.idle.push((setting, Way::File)),
                    _ => set.take(setting),
                }
            } else if let Some(treatment) = keys::in_java(name) {
                set.take(flag(name, name, value, place, Some(treatment)));
            }
        }
        for Property { key, value, line } in properties {
            let known = keys::in_file(key);
            let treatment = known.map(|(treatment, _)| treatment);
            let (key, value, origin) = (key.clone(), value.clone(), Origin::Line(*line));
            let setting = Setting { key, value, origin, treatment };
            match known {
                Some((_, Way::Flag)) => set.idle.push((setting, Way::Flag)),
                _ => set.take(setting),
            }
        }
        for (name, value, place) in flags.iter().filter(|(name, ..)| *name == keys::FRAME_LIMIT) {
            set.take(flag(name, name, value, place, known(name)));
        }
        set.idle.retain(|(setting, _)| !set.by_key.contains_key(&setting.key));
        set
    }

    /// Adds a setting. The later value wins, and conflicting values are reported.
    fn take(&mut self, setting: Setting) {
        let key = setting.key.clone();
        let Some(old) = self.by_key.insert(key.clone(), setting) else { return };
        let new = &self.by_key[&key];
        if old.value == new.value {
            return;
        }
        let place = |origin: &Origin| match origin {
            Origin::Line(line) => format!("on line {line}"),
            Origin::Flag { .. } => format!("by {origin}"),
        };
        self.warn(format!(
            "{key} is set {} to '{}' and {} to '{}'; the last one counts.",
            place(&old.origin),
            without_secret(&key, &old.value),
            place(&new.origin),
            without_secret(&key, &new.value)
        ));
    }

    /// Records `value` as the effective value.
    fn using<T: fmt::Display>(&self, key: &str, value: T) -> T {
        self.used.borrow_mut().entry(key.to_owned()).or_insert_with(|| value.to_string());
        value
    }

    /// All effective settings, ordered by key.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Setting> {
        self.by_key.values()
    }

    /// The value of a key, whichever way it is set.
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        self.by_key.get(key).map(|setting| setting.value.as_str())
    }

    /// The value of a key, unless it is empty.
    pub(crate) fn non_empty(&self, key: &str) -> Option<&str> {
        self.text(key).filter(|text| !text.is_empty())
    }

    pub(crate) fn warn(&mut self, warning: impl Into<String>) {
        // Some keys are read for several purposes.
        let warning = warning.into();
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    /// Where a key is set.
    pub(crate) fn origin(&self, key: &str) -> Option<&Origin> {
        self.by_key.get(key).map(|setting| &setting.origin)
    }

    /// An unknown key that was probably meant to be `key`, with its place.
    pub(crate) fn misspelt(&self, key: &str) -> Option<&Setting> {
        let mut unknown = self.by_key.values().filter(|setting| setting.treatment.is_none());
        unknown.find(|setting| keys::likely_meant(&setting.key) == Some(key))
    }

    /// Attaches the location where `key` is set to `error`.
    pub(crate) fn blame(&self, key: &str, error: ConfigError) -> ConfigError {
        let idle =
            || self.idle.iter().find(|(setting, _)| setting.key == key).map(|(setting, _)| &setting.origin);
        match self.origin(key).or_else(idle) {
            Some(Origin::Flag { place, .. }) => error.at(Some(place), None),
            Some(Origin::Line(line)) => error.at(self.file.as_deref(), Some(*line)),
            None => error.at(self.file.as_deref(), None),
        }
    }

    /// Attaches the file name to `error`, unless it already has a location.
    pub(crate) fn place(&self, error: ConfigError) -> ConfigError {
        error.at(self.file.as_deref(), None)
    }

    /// A new error about `key`.
    pub(crate) fn error(&self, key: &str, what: impl Into<String>, cure: impl Into<String>) -> ConfigError {
        self.blame(key, ConfigError::new(what, cure))
    }

    /// `key` is needed and not there. An unknown key that was probably meant to be it is named.
    pub(crate) fn missing(&self, key: &str, cure: &str) -> ConfigError {
        self.place(match self.misspelt(key) {
            Some(setting) => ConfigError::new(
                format!("{key} is not set, but there is {setting}"),
                format!("Write it as {key}: capital letters count."),
            ),
            None => ConfigError::new(format!("{key} is not set"), cure),
        })
    }

    /// A whole number that must be well-formed.
    pub(crate) fn number(&self, key: &str, default: i32) -> Result<i32, ConfigError> {
        match self.text(key) {
            None => Ok(self.using(key, default)),
            Some(text) => text.parse().map_err(|_| {
                let cure = match example(key, text, default) {
                    _ if !text.is_ascii() => {
                        "It has a character that is not ASCII, maybe copied from a page: retype the line."
                            .to_owned()
                    }
                    Some(example) => {
                        format!("Write a whole number and nothing else, such as {key}={example}.")
                    }
                    None => "Write a whole number and nothing else.".to_owned(),
                };
                self.error(key, format!("{key}={text}: not a whole number"), cure)
            }),
        }
    }

    /// As [`Settings::number`], and at least zero.
    pub(crate) fn count(&self, key: &str, default: i32) -> Result<u32, ConfigError> {
        let number = self.number(key, default)?;
        u32::try_from(number).map_err(|_| {
            self.error(key, format!("{key}={number} is negative"), format!("Write {key}={default} or more."))
        })
    }

    /// A port that must be well-formed, `None` if the key is absent.
    pub(crate) fn port(&self, key: &str) -> Result<Option<u16>, ConfigError> {
        let Some(text) = self.text(key) else { return Ok(None) };
        text.parse().map(Some).map_err(|_| {
            self.error(key, format!("{key}={text}: not a port number"), "Write a number from 1 to 65535.")
        })
    }

    /// A switch that must be `true` or `false`, in any case (row O4).
    pub(crate) fn switch(&self, key: &str, default: bool) -> Result<bool, ConfigError> {
        match self.text(key) {
            None => Ok(self.using(key, default)),
            Some(text) if text.eq_ignore_ascii_case("true") => Ok(true),
            Some(text) if text.eq_ignore_ascii_case("false") => Ok(false),
            Some(text) => Err(self.error(
                key,
                format!("{key}={text}: neither true nor false"),
                format!("Write {key}=true or {key}=false."),
            )),
        }
    }

    /// The value that `read` finds for `key`. If it is invalid: `default`, and a warning.
    pub(crate) fn or_warn<T: fmt::Display + Copy>(
        &mut self,
        key: &str,
        default: T,
        read: impl FnOnce(&Self, &str, T) -> Result<T, ConfigError>,
    ) -> T {
        read(self, key, default).unwrap_or_else(|ConfigError { what, cure, .. }| {
            self.warn(format!("{what}; {default} is used instead. {cure}"));
            self.using(key, default)
        })
    }

    /// A port that the server can do without. If it is invalid: `None`, and a warning.
    pub(crate) fn optional_port(&mut self, key: &str) -> Option<u16> {
        self.port(key).unwrap_or_else(|ConfigError { what, cure, .. }| {
            self.warn(format!("{what}; the line has no effect. {cure}"));
            None
        })
    }

    /// A number from a property, as `Long.getLong` reads it, kept within `least..=most`.
    pub(crate) fn property_number(&mut self, key: &str, default: i64, least: i64, most: i64) -> i64 {
        let Some(text) = self.text(key) else { return self.using(key, default) };
        let Some(number) = java_long(text) else {
            self.warn(format!("{key}={text} is not a whole number; {default} is used instead."));
            return self.using(key, default);
        };
        let kept = number.clamp(least, most);
        if kept != number {
            self.warn(format!("{key}={number} is outside {least} to {most}; {kept} is used instead."));
        }
        self.using(key, kept)
    }

    /// `property_number`, up to the largest value of a Java `int`.
    pub(crate) fn property_u32(&mut self, key: &str, default: i64, least: u32) -> u32 {
        self.property_number(key, default, least.into(), i32::MAX.into()) as u32
    }

    /// Whether a switch is explicitly `true`, whatever its default.
    pub(crate) fn is_true(&self, key: &str) -> bool {
        self.text(key).is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    /// `Boolean.getBoolean`: anything but `true` is false (row O4).
    pub(crate) fn property_switch(&self, key: &str, default: bool) -> bool {
        self.using(key, self.text(key).map_or(default, |text| text.eq_ignore_ascii_case("true")))
    }
}

/// A value to suggest in place of the invalid `text`: the number in it, or a typical value. A number with a unit is not reused:
/// `2s` is not 2 milliseconds.
fn example(key: &str, text: &str, default: i32) -> Option<i32> {
    let bare = text.trim_start_matches(['"', '\'', ' ', '=']);
    let digits = bare.len() - bare.trim_start_matches(|char: char| char.is_ascii_digit()).len();
    let usual = match key {
        "initLimit" => Some(10),
        "syncLimit" => Some(5),
        _ => Some(default).filter(|default| *default > 0),
    };
    let (number, rest) = bare.split_at(digits);
    let is_grouped = rest.len() >= 4 && rest.as_bytes().chunks(4).all(|group| {
        matches!(group, [b',' | b'.' | b'_' | b'\'' | b' ', digits @ ..] if digits.len() == 3 && digits.iter().all(u8::is_ascii_digit))
    });
    let whole: String = match is_grouped {
        true => bare.chars().filter(char::is_ascii_digit).collect(),
        false
            if rest
                .trim_start()
                .trim_start_matches("ms")
                .starts_with(|char: char| char.is_alphanumeric() || ",._".contains(char)) =>
        {
            String::new()
        }
        false => number.to_owned(),
    };
    whole.parse().ok().filter(|number| *number > 0).or(usual)
}

/// `Long.decode`: decimal, or hexadecimal after `0x`, `0X` or `#`, or octal after `0`.
fn java_long(text: &str) -> Option<i64> {
    let (negative, digits) = match text.as_bytes().first()? {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, text),
    };
    let hex = digits.strip_prefix("0x").or(digits.strip_prefix("0X")).or(digits.strip_prefix('#'));
    let (radix, digits) = match hex {
        Some(hex) => (16, hex),
        None if digits.len() > 1 && digits.starts_with('0') => (8, &digits[1..]),
        None => (10, digits),
    };
    if !digits.bytes().next()?.is_ascii_alphanumeric() {
        return None; // a second sign
    }
    let number = i64::from_str_radix(digits, radix).ok()?;
    Some(if negative { -number } else { number })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: an operator who follows the hint gets a tick of 2 ms.
    #[test]
    fn hint_suggests_the_intended_number() {
        for (text, expected) in [
            ("5)", Some(5)),
            ("\"5\"", Some(5)),
            ("2000 ms", Some(2000)),
            ("2s", Some(3000)),
            ("2,000", Some(2000)),
            ("1.000.000", Some(1_000_000)),
            ("2.5", Some(3000)),
            ("", Some(3000)),
        ] {
            assert_eq!(example("tickTime", text, 3000), expected, "{text}");
        }
    }

    /// O4.
    #[test]
    fn numbers_are_read_as_java_reads_properties() {
        let check = |text: &str, expected: Option<i64>| assert_eq!(java_long(text), expected, "{text}");
        check("10", Some(10));
        check("-10", Some(-10));
        check("+7", Some(7));
        check("0x400000", Some(0x40_0000));
        check("#ff", Some(255));
        check("010", Some(8));
        check("0", Some(0));
        check("", None);
        check("-", None);
        check("--1", None);
        check("ten", None);
        check("99999999999999999999", None);
    }
}
