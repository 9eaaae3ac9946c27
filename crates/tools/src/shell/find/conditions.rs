//! The tests of `find`: how they are written, and which nodes pass them.

use super::pattern::Pattern;
use crate::shell::{
    error::CommandError,
    subtree::name_of,
    syntax::{Argument, Invocation},
};
use memchr::memmem::Finder;
use std::ops::Range;
use zkfast_client::{Visit, WalkedNode};
use zkfast_wire::{SessionId, Stat};

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;

enum Test<'a> {
    Name(Pattern),
    Path(Pattern),
    Data(Box<Finder<'a>>),
    Type { is_ephemeral: bool },
    Leaf { is_named_empty: bool },
    Size { unit_bytes: i64, units: Range<i64> },
    Age { time_ms: fn(&Stat) -> i64, ages_ms: Range<i64> },
}

struct Condition<'a> {
    test: Test<'a>,
    is_negated: bool,
    /// For messages, such as `! -name 'x'`.
    text: String,
}

/// The conditions of one command, all of which must hold.
pub(super) struct FindConditions<'a> {
    /// The path to search, if one was named.
    pub(super) root: Option<&'a str>,
    all: Vec<Condition<'a>>,
    depth_min: usize,
    /// The start of the command, by this host's clock.
    now_ms: i64,
}

impl<'a> Test<'a> {
    /// `None` for an option that is no test.
    fn parse(name: &str, value: &'a str) -> Result<Option<Self>, CommandError> {
        let wrong =
            |expected: &str| CommandError::invalid(format!("-{name} takes {expected}, not '{value}'."));
        let refused = |cause: &str| CommandError::invalid(format!("-{name} '{value}' is refused. {cause}"));
        Ok(Some(match name {
            "name" => Self::Name(Pattern::of_name(value).map_err(refused)?),
            "path" => Self::Path(Pattern::of_path(value).map_err(refused)?),
            "data" if value.is_empty() => {
                return Err(refused("All data contains the empty text. Use -size 0 for nodes without data."));
            }
            "data" => Self::Data(Box::new(Finder::new(value))),
            "type" => match value {
                "e" | "ephemeral" => Self::Type { is_ephemeral: true },
                "p" | "persistent" => Self::Type { is_ephemeral: false },
                _ => return Err(wrong("ephemeral or persistent")),
            },
            "leaf" | "empty" => Self::Leaf { is_named_empty: name == "empty" },
            "size" => size_test(value).ok_or_else(|| wrong("a size such as 0, +100c or -4k"))?,
            "ctime" | "cmin" | "mtime" | "mmin" => Self::Age {
                time_ms: if name.starts_with('c') { |stat| stat.ctime_ms } else { |stat| stat.mtime_ms },
                ages_ms: ages_ms(value, name.ends_with("min"))
                    .ok_or_else(|| wrong("a whole number, such as +7 or -7"))?,
            },
            _ => return Ok(None),
        }))
    }

    /// `None` if the test needs a node that is unreadable.
    fn passes(&self, path: &str, node: Option<&WalkedNode>, now_ms: i64) -> Option<bool> {
        Some(match self {
            Self::Name(pattern) => pattern.matches(name_of(path)),
            Self::Path(pattern) => pattern.matches(path),
            Self::Data(text) => node?.data.as_ref().is_some_and(|data| text.find(data).is_some()),
            Self::Type { is_ephemeral } => (node?.stat.ephemeral_owner != SessionId(0)) == *is_ephemeral,
            Self::Leaf { .. } => node?.stat.num_children == 0,
            Self::Size { unit_bytes, units } => {
                units.contains(&((i64::from(node?.stat.data_length) + unit_bytes - 1) / unit_bytes))
            }
            Self::Age { time_ms, ages_ms } => ages_ms.contains(&now_ms.saturating_sub(time_ms(&node?.stat))),
        })
    }
}

impl Condition<'_> {
    /// Why a deletion below `root` must not rely on this condition, and what to write instead.
    fn danger(&self, root: &str) -> Option<String> {
        match &self.test {
            Test::Leaf { is_named_empty: true } => Some(
                "-empty is refused with -delete, because it also selects nodes that hold data. Use -leaf for \
                 nodes without children, or -leaf -size 0 for nodes without children and data."
                    .to_owned(),
            ),
            Test::Path(pattern) if self.is_negated && !pattern.may_match_within(root) => Some(format!(
                "{} is refused with -delete, because it excludes no node in {root}. It is compared with the \
                 whole path. Begin it with {root} or with */.",
                self.text
            )),
            _ => None,
        }
    }

    /// Whether the condition is a pattern of only `*`, which every node matches.
    fn passes_all(&self) -> bool {
        let (Test::Name(pattern) | Test::Path(pattern)) = &self.test else { return false };
        !self.is_negated && pattern.matches_all()
    }

    /// The age that every passing node has at least, if this is a test of age.
    fn age_min_ms(&self) -> Option<i64> {
        let Test::Age { ages_ms, .. } = &self.test else { return None };
        match self.is_negated {
            false => Some(ages_ms.start),
            true => (ages_ms.start <= 0 && ages_ms.end < i64::MAX).then_some(ages_ms.end),
        }
    }
}

impl<'a> FindConditions<'a> {
    pub(super) fn parse(invocation: &'a Invocation) -> Result<Self, CommandError> {
        // Only the first value counts, so a deletion would take more than the user has asked for.
        let repeated = ["mindepth", "maxdepth"]
            .into_iter()
            .find(|name| invocation.has("delete") && invocation.values(name).count() > 1);
        if let Some(name) = repeated {
            return Err(CommandError::invalid(format!("With -delete, give -{name} only once.")));
        }
        let stray_negation = || CommandError::invalid("'!' must be followed by a test, such as -name.");
        let (mut root, mut all, mut negations) = (None, Vec::new(), 0);
        for argument in invocation.arguments() {
            match argument {
                // Scripts for find(1) escape it, and the shell's own input keeps the backslash.
                Argument::Operand("!" | "\\!") => negations += 1,
                Argument::Operand(word) if root.is_some() || ["(", ")", ","].contains(&word) => {
                    return Err(CommandError::UnexpectedWord(word.to_owned()));
                }
                Argument::Operand(_) if negations > 0 => return Err(stray_negation()),
                Argument::Operand(word) => root = Some(word),
                Argument::Option(name, value) => match Test::parse(name, value.unwrap_or_default())? {
                    Some(test) => {
                        let is_negated = std::mem::take(&mut negations) % 2 == 1;
                        let sign = if is_negated { "! " } else { "" };
                        let text = format!("{sign}-{name} '{}'", value.unwrap_or_default());
                        all.push(Condition { test, is_negated, text });
                    }
                    None if negations > 0 => return Err(stray_negation()),
                    None => {}
                },
            }
        }
        if negations > 0 {
            return Err(stray_negation());
        }
        if invocation.has("delete")
            && let Some(danger) = all.iter().find_map(|condition| condition.danger(root.unwrap_or("/")))
        {
            return Err(CommandError::invalid(danger));
        }
        let depth_min = invocation.number("mindepth", "an unsigned")?.unwrap_or(0);
        Ok(Self { root, all, depth_min, now_ms: zkfast_config::calendar::wall_ms() })
    }

    pub(super) fn need_data(&self) -> bool {
        self.all.iter().any(|condition| matches!(condition.test, Test::Data(_)))
    }

    /// Whether a node matches. An unreadable one can only match by its path and its depth.
    pub(super) fn pass(&self, visit: &Visit, node: Option<&WalkedNode>) -> bool {
        let holds = |condition: &Condition<'_>| {
            condition.test.passes(&visit.path, node, self.now_ms) == Some(!condition.is_negated)
        };
        visit.depth >= self.depth_min && self.all.iter().all(holds)
    }

    /// Whether no test excludes a node.
    pub(super) fn pass_all(&self) -> bool {
        self.all.iter().all(Condition::passes_all)
    }

    /// The latest time that counts as old, if the conditions ask for old nodes.
    pub(super) fn old_until_ms(&self) -> Option<i64> {
        let age_ms = self.all.iter().filter_map(Condition::age_min_ms).max()?;
        (age_ms > 0).then(|| self.now_ms - age_ms)
    }
}

/// The sign, if there is one, and the number of `+n`, `-n` or `n`.
fn signed_count(text: &str) -> Option<(Option<char>, i64)> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    let count = digits.parse::<u32>().ok().filter(|_| !digits.starts_with('+'))?;
    Some((text.chars().next().filter(|first| !first.is_ascii_digit()), count.into()))
}

/// As in GNU find, a size is rounded up to its unit, which is 512 bytes by default.
fn size_test(text: &str) -> Option<Test<'static>> {
    let units = [('c', 1), ('b', 512), ('k', 1 << 10), ('M', 1 << 20), ('G', 1 << 30)];
    let with_unit = units.into_iter().find_map(|(unit, bytes)| Some((text.strip_suffix(unit)?, bytes)));
    let (number, unit_bytes) = with_unit.unwrap_or((text, 512));
    let units = match signed_count(number)? {
        (Some('+'), count) => count + 1..i64::MAX,
        (Some(_), count) => 0..count,
        (None, count) => count..count + 1,
    };
    Some(Test::Size { unit_bytes, units })
}

/// The ages that `+n`, `-n` or `n` stands for. As in GNU find, days are rounded down, and minutes up.
fn ages_ms(text: &str, is_minutes: bool) -> Option<Range<i64>> {
    let (sign, count) = signed_count(text)?;
    let (limit, exactly) = match is_minutes {
        true => (count * MINUTE_MS, (count - 1) * MINUTE_MS..count * MINUTE_MS),
        false => (count * DAY_MS, count * DAY_MS..(count + 1) * DAY_MS),
    };
    Some(match sign {
        Some('+') => exactly.end..i64::MAX,
        Some(_) => i64::MIN..limit,
        None => exactly,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::{commands, syntax};

    fn with_conditions<T>(line: &str, read: impl FnOnce(&FindConditions<'_>) -> T) -> T {
        let options = commands::find("find").expect("the command").options;
        let invocation = Invocation::parse(options, &syntax::words(line)).expect(line);
        read(&FindConditions::parse(&invocation).expect(line))
    }

    /// Danger: an unset variable widens a deletion without a warning, or an ordinary command prompts.
    #[test]
    fn conditions_that_exclude_nothing_are_flagged() {
        let is_flagged = |line: &str| with_conditions(line, |conditions| conditions.pass_all());
        let ineffective = "/a|/a -mindepth 1|/a -name *|/a -path /*";
        ineffective.split('|').for_each(|line| assert!(is_flagged(line), "{line}"));
        let sound =
            r"/a -leaf|/a -name * -mtime +1|/a -name \*|/a ! -path */locks/*|/a ! -path /a|/a -data x";
        sound.split('|').for_each(|line| assert!(!is_flagged(line), "{line}"));
    }

    /// Danger: with some spelling of an age, `-delete` does not spare the recently used parents of locks.
    #[test]
    fn each_way_to_ask_for_old_nodes_gives_an_age() {
        for (line, expected) in [
            ("-mtime +6", Some(7 * DAY_MS)),
            ("-ctime 7", Some(7 * DAY_MS)),
            ("! -mtime -7", Some(7 * DAY_MS)),
            ("! -mtime 0", Some(DAY_MS)),
            ("-cmin +5 -mmin +9 -mtime -1", Some(9 * MINUTE_MS)),
            ("-mtime -7", None),
            ("! -mtime +7", None),
            ("! -mmin +0", None),
        ] {
            let age_ms = with_conditions(line, |all| Some(all.now_ms - all.old_until_ms()?));
            assert_eq!(age_ms, expected, "{line}");
        }
    }

    /// Danger: `-mtime +7` deletes a day earlier than an operator who knows find(1) expects.
    #[test]
    fn ages_are_rounded_as_in_gnu_find() {
        let passing = |is_minutes: bool, age_ms: i64| {
            let passes = |text: &&str| ages_ms(text, is_minutes).expect(text).contains(&age_ms);
            Vec::from_iter(["-1", "-2", "0", "1", "2", "+0", "+1", "+2"].into_iter().filter(passes))
        };
        assert_eq!(passing(false, DAY_MS / 2), ["-1", "-2", "0"]);
        assert_eq!(passing(false, DAY_MS * 3 / 2), ["-2", "1", "+0"]);
        assert_eq!(passing(true, MINUTE_MS / 2), ["-1", "-2", "1", "+0"]);
        assert_eq!(passing(true, MINUTE_MS * 3 / 2), ["-2", "2", "+0", "+1"]);
        assert_eq!(
            ["", "+", "++1", "7d", "1.5", "--1"].map(|text| ages_ms(text, false)),
            [const { None }; 6]
        );
    }
}
