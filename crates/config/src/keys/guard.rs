//! Handles mistyped security settings, so that a typo never leaves the server open.
//!
//! A **guarded key** is a key that restricts access. Its `Guard` (in `row.rs`) describes which values do
//! that. A setting is **mistyped** if its value is malformed, if its key is misspelt, or if it is in a source
//! from which Apache does not read it. `correct_mistyped` applies the first row that fits:
//!
//! | The mistyped setting | Result |
//! |---|---|
//! | clearly requests no protection, concerns an unused port, or its protection is on anyway | a warning |
//! | cannot lock out a client (`spares_clients`), and has one safe reading | it is obeyed, with a warning |
//! | any other | the configuration is refused |
//!
//! A guess that locks out clients would stop applications that run today, so the operator has to decide.

use super::{
    admin, member,
    parse::{suggested_boolean, without_comment},
    row::{Guard, KeyReader, KeyRow},
    server::is_wildcard,
    tls,
};
use crate::{
    ConfigError, JavaFlags,
    error::WarningKind,
    properties,
    sources::settings::{Origin, Setting, Settings},
};

#[derive(Clone, Copy)]
pub struct GuardedKey {
    /// The full name, including a prefix such as `ssl.quorum.`.
    pub name: &'static str,
    pub(crate) guard: Guard,
    row: &'static KeyRow,
}

/// The keys that protect, each under all of its prefixes.
pub(crate) fn guarded_keys() -> impl Iterator<Item = GuardedKey> {
    super::TABLE.iter().filter_map(|(name, .., row)| {
        let row = row.filter(|row| name.ends_with(row.guarded_ending))?;
        Some(GuardedKey { name, guard: row.guard?, row })
    })
}

/// The switches that protect if they are `true`.
pub fn protecting_switches() -> impl Iterator<Item = &'static str> {
    guarded_keys().filter(|key| key.guard == Guard::Switch(true)).map(|key| key.name)
}

/// Whether a word with this edit distance from `name` is probably a misspelling of it. Long names allow more
/// edits.
pub fn is_near(edits: usize, name: &str) -> bool {
    edits * 3 < name.len() && edits <= (name.len() / 6).max(2)
}

impl GuardedKey {
    pub fn named(name: &str) -> Option<Self> {
        guarded_keys().find(|key| key.name == name)
    }

    /// The guarded key that the unknown `name` was probably meant to be.
    pub fn resembling(name: &str) -> Option<Self> {
        if let Some((_, known)) = super::nearest(name).filter(|(edits, known)| is_near(*edits, known)) {
            return Self::named(known);
        }
        // If the `=` is mistyped, the value becomes a part of the key.
        name.strip_suffix("true").and_then(Self::with_letters_of).or_else(|| Self::with_words_of(name))
    }

    /// The guarded key that differs from `name` only in case and punctuation.
    fn with_letters_of(name: &str) -> Option<Self> {
        Self::named(super::nearest(name).filter(|(edits, _)| *edits == 0)?.1)
    }

    /// The switch or address key that has the words of `name` in any order. One word may be added or missing.
    fn with_words_of(name: &str) -> Option<Self> {
        let own = words(name.trim_start_matches("zookeeper."));
        let keys = guarded_keys().filter(|key| matches!(key.guard, Guard::Switch(_) | Guard::Address));
        let near = keys.filter(|key| {
            let known = words(key.name);
            let shared = known.iter().filter(|word| own.contains(word)).count();
            shared >= 2 && own.len() + known.len() <= 2 * shared + 1
        });
        near.min_by_key(|key| strsim::osa_distance(name, key.name))
    }

    /// Whether a mistyped setting with this `value` was meant to turn this protection on, and the protection
    /// is off.
    pub fn is_wanted_but_off(self, settings: &Settings, value: &str) -> bool {
        let is_wanted = match self.guard {
            // A setting with another kind of value is probably meant for another program.
            Guard::Switch(protecting) => suggested_boolean(value) == Some(protecting) || value.is_empty(),
            Guard::Address | Guard::Limit => {
                suggested_boolean(value).is_none()
                    && value.parse::<u16>().is_err()
                    && restricts(without_comment(value))
            }
            Guard::Permit => false,
        };
        is_wanted && self.is_in_use(settings) && !self.is_on(settings)
    }

    /// The value that turns the protection on, if that can lock out no client.
    pub fn safe_value(self) -> Option<bool> {
        match self.guard {
            Guard::Switch(protecting) => self.row.spares_clients.then_some(protecting),
            // A guessed address could be wider than the default.
            Guard::Address | Guard::Limit | Guard::Permit => None,
        }
    }

    fn is_on(self, settings: &Settings) -> bool {
        match self.guard {
            // Between servers, host names are verified strictly only if a key asks for it.
            Guard::Switch(true) if self.name.starts_with(tls::QUORUM_PREFIX) => settings.is_true(self.name),
            Guard::Switch(protecting) => self.parsed_switch(settings) == protecting,
            // Without this key, the AdminServer listens on loopback.
            Guard::Address if self.name == admin::HOST.name => settings.text(self.name).is_none_or(restricts),
            Guard::Address | Guard::Limit | Guard::Permit => settings.text(self.name).is_some_and(restricts),
        }
    }

    /// The value that the row's parser gives a switch.
    fn parsed_switch(self, settings: &Settings) -> bool {
        let reader = KeyReader::new(settings);
        (self.row.validate)(&reader, self.name);
        reader.into_report().used.get(self.name).map_or(settings.is_true(self.name), |used| used == "true")
    }

    /// Whether this server has the port that the key protects.
    pub(super) fn is_in_use(self, settings: &Settings) -> bool {
        if self.row.needs_peers {
            let is_line = |setting: &&Setting| matches!(setting.origin, Origin::Line(_));
            let lines = settings.matching(member::SERVERS.name).filter(is_line);
            return lines.count() > 1 || settings.text(member::DYNAMIC_FILE.name).is_some();
        }
        if let Some(key) = self.row.needed_key {
            return settings.non_empty(key).is_some();
        }
        match self.name.strip_suffix(self.row.guarded_ending) {
            None | Some("") => true,
            Some(prefix) => tls::has_key_store(settings, prefix),
        }
    }

    /// Checks the value of a setting whose key is spelt correctly.
    fn judge_value(self, settings: &Settings, text: &str) -> Verdict {
        let (spares_clients, bare) = (self.row.spares_clients, without_comment(text));
        match self.guard {
            Guard::Switch(_) if text.to_ascii_lowercase().parse::<bool>().is_ok() => Verdict::Keep,
            Guard::Switch(protecting) => {
                let parsed = self.parsed_switch(settings);
                if parsed == protecting
                    || suggested_boolean(text) == Some(parsed)
                    || !self.is_in_use(settings)
                {
                    Verdict::ReadAs(parsed.to_string())
                } else if spares_clients {
                    Verdict::ReadAs(protecting.to_string())
                } else {
                    Verdict::Refuse("is neither true nor false")
                }
            }
            // `* # comment` allows nothing, so it is not corrected to `*`, which allows everything.
            Guard::Permit if bare != text && !bare.ends_with('*') => Verdict::ReadAs(bare.to_owned()),
            Guard::Permit => Verdict::Keep,
            Guard::Address | Guard::Limit if !self.is_in_use(settings) => Verdict::Keep,
            Guard::Address if text.is_empty() && !spares_clients => Verdict::Refuse("names no address"),
            Guard::Address | Guard::Limit if properties::stray_text(text).is_none() => Verdict::Keep,
            Guard::Address | Guard::Limit if spares_clients => Verdict::ReadAs(unquoted(bare).to_owned()),
            Guard::Address | Guard::Limit => {
                Verdict::Refuse("has a comment, quotes or a semicolon in its value")
            }
        }
    }

    /// The advice for a refused setting.
    fn hint(self, value: &str) -> String {
        let (name, bare) = (self.name, unquoted(without_comment(value)));
        let value = match self.guard {
            Guard::Switch(protecting) => protecting.to_string(),
            Guard::Address if bare.is_empty() => "ADDRESS".to_owned(),
            Guard::Address | Guard::Limit | Guard::Permit => bare.to_owned(),
        };
        format!(
            "Write {name}={value} on a line of its own in zoo.cfg, or remove the setting to do without it."
        )
    }
}

enum Verdict {
    Keep,
    /// The key gets this corrected value.
    ReadAs(String),
    Refuse(&'static str),
}

/// Corrects the mistyped protections that can be obeyed, and fails for the first one that cannot.
pub(crate) fn correct_mistyped(settings: &mut Settings, flags: &JavaFlags) -> Result<(), ConfigError> {
    // Each setting with its guarded key, and with its fault unless key and source are correct.
    let mut found = Vec::new();
    for setting in settings.all() {
        found.extend(GuardedKey::named(&setting.key).map(|key| (key, setting.clone(), None)));
    }
    for setting in &settings.misplaced {
        let fault = Some("has no effect as a Java flag");
        found.extend(GuardedKey::named(&setting.key).map(|key| (key, setting.clone(), fault)));
    }
    let unknown = settings.all().filter(|setting| setting.treatment.is_none());
    let misspelt = unknown.filter_map(|one| Some((GuardedKey::resembling(&one.key)?, one.clone())));
    for (key, setting) in misspelt.chain(without_prefix(flags)) {
        found.push((key, setting, Some("has an unknown key")));
    }
    for (key, setting, fault) in found {
        let verdict = match fault {
            None => key.judge_value(settings, &setting.value),
            Some(_) if !key.is_wanted_but_off(settings, &setting.value) => Verdict::Keep,
            Some(_) if let Some(value) = key.safe_value() => Verdict::ReadAs(value.to_string()),
            Some(fault) => Verdict::Refuse(fault),
        };
        match verdict {
            Verdict::Keep => {}
            Verdict::ReadAs(value) => {
                let text =
                    format!("{setting} is read as {}={value}. Write that into zoo.cfg instead.", key.name);
                settings.correct(&setting, key.name, value, WarningKind::Value.about(key.name, text));
            }
            Verdict::Refuse(fault) => {
                let what = format!("{setting} {fault}, so its protection would be off");
                let error = ConfigError::new(what, key.hint(&setting.value));
                return Err(settings.at_origin(&setting.origin, error));
            }
        }
    }
    Ok(())
}

/// The flags for guarded keys whose prefix `zookeeper.` is missing or misspelt. Other flags belong to Java or
/// to other programs, so a flag without the prefix must have the exact letters of the key.
fn without_prefix(flags: &JavaFlags) -> impl Iterator<Item = (GuardedKey, Setting)> {
    flags.iter().filter(|(name, ..)| !name.starts_with("zookeeper.")).filter_map(|(name, value, source)| {
        let key = match name.split_once('.') {
            Some((prefix, rest)) if strsim::osa_distance(prefix, "zookeeper") <= 2 => {
                GuardedKey::resembling(rest)
            }
            _ => GuardedKey::with_letters_of(name),
        }?;
        let origin = Origin::Flag { name: name.to_owned(), place: source.to_owned() };
        Some((key, Setting { key: name.to_owned(), value: value.to_owned(), origin, treatment: None }))
    })
}

/// The words of a key, each cut to 4 letters, so that `addr` and `enabled` equal `address` and `enable`.
fn words(name: &str) -> Vec<String> {
    let stem = |word: &str| word.chars().take(4).collect();
    heck::AsSnakeCase(name).to_string().split('_').map(stem).collect()
}

fn unquoted(text: &str) -> &str {
    text.trim_matches(['"', '\'', ';'])
}

/// Whether an address or a list is neither empty nor the wildcard.
fn restricts(value: &str) -> bool {
    !unquoted(value).is_empty() && !is_wildcard(unquoted(value))
}
