//! The parsers of values that several keys share. Each takes the reader and the key's full name, and then the
//! arguments that the key's row names (see `row.rs`).
//!
//! An invalid value stops the start only where a guess could do harm (rows O4, O5): see [`or_refuse`]. Otherwise the default is
//! used, with a warning.

use super::row::KeyReader;
use crate::error::ConfigError;
use std::{fmt::Display, ops::RangeInclusive};

/// A value whose error the reader of the key has to handle.
pub(super) type Checked<T> = Result<T, ConfigError>;

/// The text, even if it is empty.
pub(super) fn text(reader: &KeyReader, key: &str) -> Option<String> {
    reader.text(key).map(str::to_owned)
}

/// Reads a host. An IPv6 address loses its brackets, as it does in a `server` line.
pub(super) fn bare_host(reader: &KeyReader, key: &str) -> Option<String> {
    reader.non_empty(key).map(|host| without_brackets(host).to_owned())
}

pub(super) fn without_brackets(host: &str) -> &str {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

pub(super) fn text_or(reader: &KeyReader, key: &str, default: &str) -> String {
    reader.text(key).unwrap_or(default).to_owned()
}

pub(super) fn non_empty<T: From<String>>(reader: &KeyReader, key: &str) -> Option<T> {
    reader.non_empty(key).map(|text| text.to_owned().into())
}

pub(super) fn non_empty_or<T: From<String>>(reader: &KeyReader, key: &str, default: &str) -> T {
    reader.non_empty(key).unwrap_or(default).to_owned().into()
}

/// The values of the keys that match a name with `*`.
pub(super) fn family(reader: &KeyReader, key: &str) -> Vec<String> {
    reader.matching(key).map(|setting| setting.value.clone()).collect()
}

pub(super) fn exactly(reader: &KeyReader, key: &str, word: &str) -> bool {
    reader.text(key) == Some(word)
}

/// A switch that only the exact word `yes` or `no` changes from its default, as in Apache.
pub(super) fn yes_or_no(reader: &KeyReader, key: &str, default: bool) -> bool {
    let word = if default { "no" } else { "yes" };
    if let Some(text) = reader.text(key).filter(|text| !["yes", "no"].contains(text)) {
        reader.warn(key, format!("{key}={text} has no effect: only {key}={word} changes anything."));
    }
    default != exactly(reader, key, word)
}

/// The value for one of the `words`, in any case. The first is the default. `complaint` continues the warning "KEY=VALUE is".
pub(super) fn one_of<T: Copy>(reader: &KeyReader, key: &str, words: &[(&str, T)], complaint: &str) -> T {
    let text = reader.text(key).unwrap_or(words[0].0).to_ascii_lowercase();
    let found = words.iter().find(|(word, _)| *word == text);
    if found.is_none() {
        reader.warn(key, format!("{key}={text} is {complaint}"));
    }
    found.unwrap_or(&words[0]).1
}

/// `Boolean.getBoolean`: anything but `true` is false (row O4).
pub(super) fn boolean(reader: &KeyReader, key: &str, default: bool) -> bool {
    reader.record(key, reader.text(key).map_or(default, |text| text.eq_ignore_ascii_case("true")))
}

/// The boolean that the first word of `text` suggests, such as `on` or `disabled`.
pub fn suggested_boolean(text: &str) -> Option<bool> {
    let word =
        without_comment(text).split(|char: char| !char.is_ascii_alphanumeric()).find(|word| !word.is_empty());
    match &*word?.to_ascii_lowercase() {
        "true" | "yes" | "y" | "on" | "1" | "enable" | "enabled" => Some(true),
        "false" | "no" | "n" | "off" | "0" | "disable" | "disabled" => Some(false),
        _ => None,
    }
}

pub(super) fn without_comment(text: &str) -> &str {
    text.split('#').next().unwrap_or_default().trim_end()
}

/// A number as `Long.getLong` reads it, kept within `range`.
pub(super) fn long<T: TryFrom<i64> + Display>(
    reader: &KeyReader,
    key: &str,
    default: T,
    range: RangeInclusive<i64>,
) -> T {
    let Some(text) = reader.text(key) else { return reader.record(key, default) };
    let Some(number) = java_long(text) else {
        reader.warn(key, format!("{key}={text} is not a whole number; {default} is used instead."));
        return reader.record(key, default);
    };
    let (min, max) = range.into_inner();
    let clamped = number.clamp(min, max);
    if clamped != number {
        reader.warn(key, format!("{key}={number} is outside {min} to {max}; {clamped} is used instead."));
    }
    reader.record(key, T::try_from(clamped).unwrap_or(default))
}

/// Like [`long`], from `min` to the largest value of a Java `int`.
pub(super) fn int<T: TryFrom<i64> + Display>(reader: &KeyReader, key: &str, default: T, min: i64) -> T {
    long(reader, key, default, min..=i32::MAX.into())
}

/// A finite number, within `range` if there is one.
pub(super) fn real(reader: &KeyReader, key: &str, default: f64, range: Option<RangeInclusive<f64>>) -> f64 {
    let fits = |number: &f64| number.is_finite() && range.as_ref().is_none_or(|range| range.contains(number));
    reader.text(key).map_or(Some(default), |text| text.parse().ok().filter(fits)).unwrap_or_else(|| {
        let range = range.map(|range| format!(" from {} to {}", range.start(), range.end()));
        let range = range.unwrap_or_default();
        reader.warn(key, format!("{key} is not a number{range}; {default} is used instead."));
        default
    })
}

/// A parser that takes the default and may fail.
type Strict<T> = fn(&KeyReader, &str, T) -> Checked<T>;

/// The value that `read` finds. If it is invalid: `default`, and a warning.
pub(super) fn or_warn<T: Display + Copy>(reader: &KeyReader, key: &str, read: Strict<T>, default: T) -> T {
    let value = reader.or_warn(key, read(reader, key, default), &format!("{default} is used instead"));
    value.unwrap_or_else(|| reader.record(key, default))
}

/// The value that `read` finds. An invalid one stops the start.
pub(super) fn or_refuse<T: Copy>(reader: &KeyReader, key: &str, read: Strict<T>, default: T) -> T {
    reader.or_refuse(read(reader, key, default)).unwrap_or(default)
}

/// A whole number that must be well-formed.
pub(super) fn number(reader: &KeyReader, key: &str, default: i32) -> Checked<i32> {
    let Some(text) = reader.text(key) else { return Ok(reader.record(key, default)) };
    text.parse().map_err(|_| {
        let fix = match example(key, text, default) {
            _ if !text.is_ascii() => {
                "It has a character that is not ASCII, maybe copied from a page: retype the line.".to_owned()
            }
            Some(example) => format!("Write a whole number and nothing else, such as {key}={example}."),
            None => "Write a whole number and nothing else.".to_owned(),
        };
        reader.error(key, format!("{key}={text}: not a whole number"), fix)
    })
}

/// As [`number`], and at least zero.
pub(super) fn count(reader: &KeyReader, key: &str, default: u32) -> Checked<u32> {
    let number = number(reader, key, default.cast_signed())?;
    u32::try_from(number).map_err(|_| {
        reader.error(key, format!("{key}={number} is negative"), format!("Write {key}={default} or more."))
    })
}

/// A port that must be well-formed.
pub(super) fn port(reader: &KeyReader, key: &str, default: Option<u16>) -> Checked<Option<u16>> {
    let Some(text) = reader.text(key) else { return Ok(default) };
    text.parse().map(Some).map_err(|_| {
        reader.error(key, format!("{key}={text}: not a port number"), "Write a number from 1 to 65535.")
    })
}

/// A switch that must be `true` or `false`, in any case (row O4).
pub(super) fn switch(reader: &KeyReader, key: &str, default: bool) -> Checked<bool> {
    let Some(text) = reader.text(key) else { return Ok(reader.record(key, default)) };
    text.to_ascii_lowercase().parse().map_err(|_| {
        let fix = format!("Write {key}=true or {key}=false.");
        reader.error(key, format!("{key}={text}: neither true nor false"), fix)
    })
}

/// A value to suggest in place of the invalid `text`: the number in it, or a typical value. A number with a unit is not reused:
/// `2s` is not 2 milliseconds.
fn example(key: &str, text: &str, default: i32) -> Option<i32> {
    let typical = match key {
        "initLimit" => Some(10),
        "syncLimit" => Some(5),
        _ => Some(default).filter(|default| *default > 0),
    };
    let bare = text.trim_start_matches(['"', '\'', ' ', '=']);
    let rest = bare.trim_start_matches(|char: char| char.is_ascii_digit());
    let is_thousands = |group: &[u8]| match group {
        [separator, digits @ ..] if digits.len() == 3 => {
            b",._' ".contains(separator) && digits.iter().all(u8::is_ascii_digit)
        }
        _ => false,
    };
    let continues_number = |char: char| char.is_alphanumeric() || ",._".contains(char);
    let digits = if !rest.is_empty() && rest.as_bytes().chunks(4).all(is_thousands) {
        bare.replace(|char: char| !char.is_ascii_digit(), "")
    } else if rest.trim_start().trim_start_matches("ms").starts_with(continues_number) {
        return typical;
    } else {
        bare[..bare.len() - rest.len()].to_owned()
    };
    digits.parse().ok().filter(|number| *number > 0).or(typical)
}

/// `Long.decode`: decimal, or hexadecimal after `0x`, `0X` or `#`, or octal after `0`.
pub fn java_long(text: &str) -> Option<i64> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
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
    Some(if text.starts_with('-') { -number } else { number })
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
