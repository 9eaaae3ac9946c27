//! Splits a line into words, and parses words into options and operands. The rules are those of zkCli and its
//! parser, Commons CLI's `DefaultParser`.

use super::{
    error::{CommandError, CommandResult},
    is_zk_cli,
};
use std::str::FromStr;

pub(super) const QUOTING_ADVICE: &str = "Put quotes around an argument that contains spaces.";

/// zkCli ignores a part of some inputs, and scripts for it rely on that. Under its own name, the shell
/// refuses them.
pub(super) fn refuse_unless_zk_cli(is_misread: bool, error: impl FnOnce() -> CommandError) -> CommandResult {
    if is_misread && !is_zk_cli() { Err(error()) } else { Ok(()) }
}

/// Only a whole line is a comment: after a command, `#` may be data.
pub(super) fn is_comment(line: &str) -> bool {
    line.trim_ascii_start().starts_with('#')
}

/// Splits at white space. Quotes of either kind count at the start of a word only, and nothing is escaped.
pub(super) fn words(line: &str) -> Vec<String> {
    split(line).0
}

/// Like [`words`], but refuses quotes that do not enclose a whole word.
pub(super) fn checked_words(line: &str) -> Result<Vec<String>, CommandError> {
    let (words, has_stray_quote) = split(line);
    refuse_unless_zk_cli(has_stray_quote, || {
        CommandError::invalid(
            "A quote is not closed at the end of its argument. Enclose the whole argument in the other kind of \
             quotes, or use -file. A backslash escapes nothing.",
        )
    })?;
    Ok(words)
}

/// The words, and whether a quote is left open or closed inside a word.
fn split(line: &str) -> (Vec<String>, bool) {
    let is_space = |char: char| char.is_ascii_whitespace();
    let (mut words, mut has_stray_quote) = (Vec::new(), false);
    let mut rest = line.trim_start_matches(is_space);
    while let Some(first) = rest.chars().next() {
        if matches!(first, '"' | '\'') {
            rest = &rest[1..];
            // A quote that is never closed is dropped.
            let closed = rest.split_once(first);
            has_stray_quote |= closed.is_none_or(|(_, after)| after.starts_with(|char| !is_space(char)));
            if let Some((word, after)) = closed {
                words.push(word.to_owned());
                rest = after;
            }
        } else {
            let (word, after) = rest.split_once(is_space).unwrap_or((rest, ""));
            words.push(word.to_owned());
            rest = after;
        }
        rest = rest.trim_start_matches(is_space);
    }
    (words, has_stray_quote)
}

/// The options and operands that a command was given.
#[derive(Debug, Default)]
pub(super) struct Invocation {
    options: Vec<(&'static str, Option<String>)>,
    pub(super) operands: Vec<String>,
    /// For each operand in front of `--`, the number of options that precede it.
    options_before: Vec<usize>,
}

/// An option with its value, or an operand.
pub(super) enum Argument<'a> {
    Option(&'static str, Option<&'a str>),
    Operand(&'a str),
}

impl Invocation {
    /// `known` lists the names of the options; a name ends in `:` if the option takes a value. `words` lacks the command's name.
    pub(super) fn parse(known: &[&'static str], words: &[String]) -> Result<Self, CommandError> {
        let find = |name: &str| {
            let option = known.iter().find(|option| option.trim_end_matches(':') == name)?;
            Some((option.trim_end_matches(':'), option.ends_with(':')))
        };
        let find_leading = |text: &str| find(text).or_else(|| find(text.get(..1)?));
        let is_value =
            |word: &&String| *word != "--" && word.strip_prefix('-').and_then(find_leading).is_none();
        let mut parsed = Self::default();
        let mut words = words.iter().peekable();
        while let Some(word) = words.next() {
            let Some(mut rest) = word.strip_prefix('-').filter(|rest| !rest.is_empty()) else {
                parsed.operands.push(word.clone());
                parsed.options_before.push(parsed.options.len());
                continue;
            };
            if rest == "-" {
                parsed.operands.extend(words.by_ref().cloned());
                break;
            }
            // A long name may have two hyphens, as in zkfast's other commands.
            let is_long = |name: &str| name.len() > 1 && find(name).is_some();
            rest = rest
                .strip_prefix('-')
                .filter(|long| long.split('=').next().is_some_and(is_long))
                .unwrap_or(rest);
            let unknown = || CommandError::invalid(format!("Unrecognized option: {word}"));
            if let Some((name, value)) = rest.split_once('=') {
                let (name, _) = find(name).filter(|(_, takes_value)| *takes_value).ok_or_else(unknown)?;
                parsed.options.push((name, Some(value.to_owned())));
                continue;
            }
            // `rest` is one option's name, or several one-letter options such as `-sw`. The last may have its
            // value attached.
            while !rest.is_empty() {
                let (name, takes_value) = find_leading(rest).ok_or_else(unknown)?;
                rest = &rest[name.len()..];
                let value = match takes_value {
                    false => None,
                    true if !rest.is_empty() => Some(std::mem::take(&mut rest).to_owned()),
                    true => {
                        let missing =
                            || CommandError::invalid(format!("Missing argument for option: {name}"));
                        Some(words.next_if(is_value).ok_or_else(missing)?.clone())
                    }
                };
                parsed.options.push((name, value));
            }
        }
        Ok(parsed)
    }

    /// The options and the operands in the order in which they were written.
    pub(super) fn arguments(&self) -> Vec<Argument<'_>> {
        let options = self.options.iter().map(|(name, value)| Argument::Option(name, value.as_deref()));
        let mut arguments = Vec::from_iter(options);
        for (index, operand) in self.operands.iter().enumerate() {
            let options_before = self.options_before.get(index).copied().unwrap_or(self.options.len());
            arguments.insert(options_before + index, Argument::Operand(operand));
        }
        arguments
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.options.iter().any(|(given, _)| *given == name)
    }

    /// All values of an option, in order.
    pub(super) fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        self.options.iter().filter(move |(given, _)| *given == name).filter_map(|(_, value)| value.as_deref())
    }

    /// The first value of an option.
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.values(name).next()
    }

    /// The value of an option as a number; `kind` is "an int" or the like, for the message.
    pub(super) fn number<N: FromStr>(&self, name: &str, kind: &str) -> Result<Option<N>, CommandError> {
        let wrong = |_| CommandError::invalid(format!("-{name} argument must be {kind} value"));
        self.value(name).map(|text| text.parse().map_err(wrong)).transpose()
    }

    /// `-v`, or -1 for any version.
    pub(super) fn version(&self) -> Result<i32, CommandError> {
        Ok(self.number("v", "an int")?.unwrap_or(-1))
    }

    /// The one option that was given, of a command that takes one at most.
    pub(super) fn only_option(&self) -> Result<Option<&'static str>, CommandError> {
        let Some((first, _)) = self.options.first() else { return Ok(None) };
        match self.options.iter().find(|(name, _)| name != first) {
            None => Ok(Some(first)),
            Some((second, _)) => Err(CommandError::invalid(format!(
                "The option '{second}' was specified but an option from this group has already been selected: '{first}'"
            ))),
        }
    }

    /// Refuses two different options of `names`, of which the command would obey only one.
    pub(super) fn refuse_two_of(&self, names: &[&str]) -> CommandResult {
        let given = Vec::from_iter(names.iter().copied().filter(|name| self.has(name)));
        refuse_unless_zk_cli(given.len() > 1, || {
            CommandError::invalid(format!("-{} cannot be combined.", given.join(" and -")))
        })
    }

    /// Refuses a second value of an option that is not `repeatable`. The command would use the first.
    pub(super) fn refuse_repeats(&self, repeatable: &[&str]) -> CommandResult {
        let mut single = self.options.iter().map(|(name, _)| name).filter(|name| !repeatable.contains(name));
        single.try_for_each(|name| {
            refuse_unless_zk_cli(self.values(name).nth(1).is_some(), || {
                CommandError::invalid(format!("-{name} is given more than once."))
            })
        })
    }

    /// The first operand; `/` for a command that was given none.
    pub(super) fn path(&self) -> &str {
        self.operand(0).unwrap_or("/")
    }

    pub(super) fn operand(&self, index: usize) -> Option<&str> {
        self.operands.get(index).map(String::as_str)
    }
}
