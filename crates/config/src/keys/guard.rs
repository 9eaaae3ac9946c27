//! A mistyped protection never leaves the server open.
//!
//! A row's `Guard` says how its key protects. A setting is mistyped if its value is malformed, if its key
//! is misspelt, or if it stands where Apache does not read it. `settle` decides by the first row that fits:
//!
//! | The mistyped setting | Result |
//! |---|---|
//! | clearly asks for no protection, concerns an unused port, or its protection is on anyway | a warning |
//! | cannot lock out a client, and has one safe reading | it is obeyed, with a warning |
//! | any other | the configuration is refused |
//!
//! A guess that locks out clients would stop applications that run today, so the operator has to decide.

use super::{
    admin, member,
    parse::{meaning, without_comment},
    row::{Guard, KeyReader, KeyRow},
    server::is_any,
    tls,
};
use crate::{
    ConfigError, JavaFlags,
    error::WarningKind,
    properties,
    sources::settings::{Origin, Setting, Settings},
};

/// A key that has a [`Guard`].
#[derive(Clone, Copy)]
pub struct GuardedKey {
    /// With its prefix.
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

/// Whether two names that are so many edits apart are probably the same. Long names get more edits.
pub fn is_near(edits: usize, name: &str) -> bool {
    edits * 3 < name.len() && edits <= (name.len() / 6).max(2)
}

impl GuardedKey {
    pub fn named(name: &str) -> Option<Self> {
        guarded_keys().find(|key| key.name == name)
    }

    /// The guarded key that the unknown `name` was probably meant to be.
    pub fn resembling(name: &str) -> Option<Self> {
        let nearest = super::nearest(name).filter(|(edits, known)| is_near(*edits, known));
        // A wrong sign for `=` makes the value a part of the key.
        let joined = || Self::named(super::nearest(name.strip_suffix("true")?).filter(|it| it.0 == 0)?.1);
        nearest
            .map_or_else(|| joined().or_else(|| Self::with_words_of(name)), |(_, known)| Self::named(known))
    }

    /// The switch or address whose words `name` has, in any order, with one more or one less at most.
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

    /// Whether a setting of `value` under another name, or in the wrong place, leaves this protection off.
    pub fn is_missed(self, settings: &Settings, value: &str) -> bool {
        let is_wanted = match self.guard {
            // With a value of another kind, it is the key of another program.
            Guard::Switch(closed) => meaning(value) == Some(closed) || value.is_empty(),
            Guard::Address | Guard::Limit => {
                meaning(value).is_none() && value.parse::<u16>().is_err() && narrows(without_comment(value))
            }
            Guard::Permit => false,
        };
        is_wanted && self.is_in_use(settings) && !self.is_on(settings)
    }

    /// The value to use for a missed setting, if no client can be locked out by it.
    pub fn safe_value(self) -> Option<bool> {
        match self.guard {
            Guard::Switch(closed) => self.row.spares_clients.then_some(closed),
            // A guessed address could be wider than the default.
            Guard::Address | Guard::Limit | Guard::Permit => None,
        }
    }

    fn is_on(self, settings: &Settings) -> bool {
        match self.guard {
            // Between servers, host names are verified strictly only if a key asks for it.
            Guard::Switch(true) if self.name.starts_with(tls::QUORUM_PREFIX) => settings.is_true(self.name),
            Guard::Switch(closed) => self.switch(settings) == closed,
            // Without this key, the AdminServer listens on loopback.
            Guard::Address if self.name == admin::HOST.name => settings.text(self.name).is_none_or(narrows),
            Guard::Address | Guard::Limit | Guard::Permit => settings.text(self.name).is_some_and(narrows),
        }
    }

    /// The value that the row's parser gives a switch.
    fn switch(self, settings: &Settings) -> bool {
        let set = KeyReader::new(settings);
        (self.row.validate)(&set, self.name);
        set.into_report().used.get(self.name).map_or(settings.is_true(self.name), |used| used == "true")
    }

    /// Whether this server has the port that the key protects.
    pub(super) fn is_in_use(self, settings: &Settings) -> bool {
        if self.row.needs_peers {
            let lines =
                settings.matching(member::SERVERS.name).filter(|it| matches!(it.origin, Origin::Line(_)));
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

    /// Decides on a setting of this very key.
    fn judge_value(self, settings: &Settings, text: &str) -> Verdict {
        let (is_obeyed, bare) = (self.row.spares_clients, without_comment(text));
        match self.guard {
            Guard::Switch(_) if text.to_ascii_lowercase().parse::<bool>().is_ok() => Verdict::Keep,
            Guard::Switch(closed) => {
                let read = self.switch(settings);
                if read == closed || meaning(text) == Some(read) || !self.is_in_use(settings) {
                    Verdict::ReadAs(read.to_string())
                } else if is_obeyed {
                    Verdict::ReadAs(closed.to_string())
                } else {
                    Verdict::Refuse("is neither true nor false")
                }
            }
            // With its comment, a star allows nothing. A correction must not allow everything.
            Guard::Permit if bare != text && !bare.ends_with('*') => Verdict::ReadAs(bare.to_owned()),
            Guard::Permit => Verdict::Keep,
            Guard::Address | Guard::Limit if !self.is_in_use(settings) => Verdict::Keep,
            Guard::Address if text.is_empty() && !is_obeyed => Verdict::Refuse("names no address"),
            Guard::Address | Guard::Limit if properties::not_a_value(text).is_none() => Verdict::Keep,
            Guard::Address | Guard::Limit if is_obeyed => Verdict::ReadAs(unquoted(bare).to_owned()),
            Guard::Address | Guard::Limit => {
                Verdict::Refuse("has a comment, quotes or a semicolon in its value")
            }
        }
    }

    /// The advice for a refused setting.
    fn hint(self, value: &str) -> String {
        let (name, bare) = (self.name, unquoted(without_comment(value)));
        let value = match self.guard {
            Guard::Switch(closed) => closed.to_string(),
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
    /// The key gets this value.
    ReadAs(String),
    Refuse(&'static str),
}

/// Corrects the mistyped protections that can be obeyed.
///
/// # Errors
/// For the first one that cannot, with its line or variable.
pub(crate) fn settle(settings: &mut Settings, flags: &JavaFlags) -> Result<(), ConfigError> {
    let own = settings.all().filter_map(|it| Some((GuardedKey::named(&it.key)?, it.clone(), None)));
    let misplaced = settings.idle.iter().filter_map(|it| {
        Some((GuardedKey::named(&it.key)?, it.clone(), Some("has no effect as a Java flag")))
    });
    let unknown = settings.all().filter(|it| it.treatment.is_none());
    let misspelt = unknown.filter_map(|it| Some((GuardedKey::resembling(&it.key)?, it.clone())));
    let misspelt =
        misspelt.chain(without_prefix(flags)).map(|(key, it)| (key, it, Some("has an unknown key")));
    for (key, setting, fault) in Vec::from_iter(own.chain(misplaced).chain(misspelt)) {
        let verdict = match fault {
            None => key.judge_value(settings, &setting.value),
            Some(_) if !key.is_missed(settings, &setting.value) => Verdict::Keep,
            Some(fault) => {
                key.safe_value().map_or(Verdict::Refuse(fault), |it| Verdict::ReadAs(it.to_string()))
            }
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
                return Err(
                    settings.locate(&setting.origin, ConfigError::new(what, key.hint(&setting.value)))
                );
            }
        }
    }
    Ok(())
}

/// The flags for guarded keys whose prefix `zookeeper.` is missing or misspelt. Other flags belong to Java or
/// to other programs, so a flag without the prefix must have the exact letters of the key.
fn without_prefix(flags: &JavaFlags) -> impl Iterator<Item = (GuardedKey, Setting)> {
    flags.iter().filter(|(name, ..)| !name.starts_with("zookeeper.")).filter_map(|(name, value, place)| {
        let key = match name.split_once('.') {
            Some((prefix, rest)) if strsim::osa_distance(prefix, "zookeeper") <= 2 => {
                GuardedKey::resembling(rest)
            }
            _ => GuardedKey::named(super::nearest(name).filter(|(edits, _)| *edits == 0)?.1),
        }?;
        let origin = Origin::Flag { name: name.to_owned(), place: place.to_owned() };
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

fn narrows(value: &str) -> bool {
    !unquoted(value).is_empty() && !is_any(unquoted(value))
}
