//! Which four-letter commands may run: `4lw.commands.whitelist` (row O43, `FourLetterCommands.isEnabled`).

use std::collections::BTreeSet;

/// Every four-letter command of Apache, and three of ClickHouse Keeper. Listing an unknown word is allowed and has no effect.
const KNOWN: &[&str] = &[
    "conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "isro", "mntr", "ruok", "srst", "srvr",
    "stat", "stmk", "wchc", "wchp", "wchs", "apiv", "ftfl", "lgif",
];

/// The four-letter commands that the server answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Whitelist {
    every_word: bool,
    words: BTreeSet<String>,
}

impl Whitelist {
    /// Parses the key's value. `srvr` is always allowed, because `zkServer.sh status` needs it. `isro` is
    /// always allowed in read-only mode.
    pub fn parse(value: Option<&str>, read_only_mode: bool) -> Self {
        let listed = || value.unwrap_or_default().split(',').map(str::trim).filter(|word| !word.is_empty());
        // As in Apache, the words after a `*` are ignored.
        let words =
            listed().take_while(|word| *word != "*").chain(["srvr"]).chain(read_only_mode.then_some("isro"));
        Self { every_word: listed().any(|word| word == "*"), words: words.map(str::to_owned).collect() }
    }

    /// Listed words that are not commands, as written: brackets, quotes and inner spaces count as part of a word.
    pub fn unknown(&self) -> impl Iterator<Item = &str> {
        self.words.iter().map(String::as_str).filter(|word| !KNOWN.contains(word))
    }

    pub fn allows(&self, word: &str) -> bool {
        self.every_word || self.words.contains(word)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_lists_stars_and_the_default() {
        let check = |value: Option<&str>, read_only, yes: &[&str], no: &[&str]| {
            let whitelist = Whitelist::parse(value, read_only);
            assert!(yes.iter().all(|word| whitelist.allows(word)), "{value:?}");
            assert!(!no.iter().any(|word| whitelist.allows(word)), "{value:?}");
        };
        check(None, false, &["srvr"], &["ruok", "isro", "mntr", ""]);
        check(None, true, &["srvr", "isro"], &["ruok"]);
        check(Some(" ruok , mntr,,"), false, &["srvr", "ruok", "mntr"], &["isro", "ruo"]);
        check(Some("stat,*"), false, &["stat", "wchp", "ruok"], &[]);
        check(Some(""), false, &["srvr"], &["ruok"]);
        let unknown = |value: &str| {
            let whitelist = Whitelist::parse(Some(value), false);
            whitelist.unknown().map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(unknown("[srvr, ruok]"), ["[srvr", "ruok]"]);
        assert_eq!(unknown("srvr ruok"), ["srvr ruok"]);
        assert!(unknown("ruok, stat,*").is_empty());
    }
}
