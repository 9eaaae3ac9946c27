//! The syntax of a Java properties file, as `java.util.Properties.load(InputStream)` reads it (row O1).
//!
//! Comments start with `#` or `!`; the key ends at the first unescaped `=`, `:` or white space; a line that ends in an
//! odd number of backslashes continues on the next one, whose leading white space is dropped; `\t \n \r \f \uXXXX` are
//! escapes and any other escaped character stands for itself. Bytes are ISO 8859-1, not UTF-8.

use crate::{ConfigError, sources::spaced_path};
use std::path::Path;
use zkfast_text::encoding;

/// One `key=value` of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Property {
    /// The key, trimmed.
    pub key: String,
    /// The value, trimmed (ZooKeeper's `QuorumPeerConfig` trims what Java would keep at the end of a line).
    pub value: String,
    /// Line on which it starts, counted from 1.
    pub line: usize,
}

/// A `\u` that is not followed by four hexadecimal digits: the only thing that Java refuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedEscape {
    /// Line on which the property starts, counted from 1.
    pub line: usize,
}

/// Like [`parse`], for a `file` whose settings take effect.
pub(crate) fn parse_settings(file: Option<&Path>, bytes: &[u8]) -> Result<Vec<Property>, ConfigError> {
    let properties = parse(bytes).map_err(|malformed| {
        let fix = "Write \\uXXXX, or \\\\u for a backslash.";
        ConfigError::new("\\u without four hexadecimal digits", fix).at(file, Some(malformed.line))
    })?;
    // Every key of such a file would be unknown, also those that restrict access or turn TLS on.
    if let Some(line) = properties.iter().find(|line| line.key.trim_matches('\0').contains('\0')) {
        let what = "a key contains NUL bytes, as in UTF-16 without a byte-order mark";
        return Err(ConfigError::new(what, "Save the file as UTF-8.").at(file, Some(line.line)));
    }
    Ok(properties)
}

/// All properties of `bytes` in file order. A key may occur several times; the last one counts.
/// A file with a byte-order mark is converted first, by [`encoding::latin_1`].
pub fn parse(bytes: &[u8]) -> Result<Vec<Property>, MalformedEscape> {
    let bytes = &*encoding::latin_1(bytes);
    let mut properties = Vec::new();
    let mut lines = natural_lines(bytes).enumerate();
    while let Some((index, first)) = lines.next() {
        let first = skip_whitespace(first);
        if matches!(first.first(), None | Some(b'#' | b'!')) {
            continue;
        }
        let mut logical = first.to_vec();
        while ends_in_continuation(&logical) {
            logical.pop();
            match lines.next() {
                Some((_, next)) => logical.extend_from_slice(skip_whitespace(next)),
                None => break,
            }
        }
        let line = index + 1;
        let (key, value) = split(&logical);
        let key = unescape(key).ok_or(MalformedEscape { line })?;
        let value = unescape(value).ok_or(MalformedEscape { line })?;
        let key = trim(&key).trim();
        properties.push(Property { key: key.to_owned(), value: trim_value(key, &value).to_owned(), line });
    }
    Ok(properties)
}

/// Trims as Java's `String.trim` does. Rust's `trim` also removes U+00A0 and U+0085, which are the last bytes
/// of many UTF-8 characters.
fn trim(text: &str) -> &str {
    text.trim_matches(|char| char <= ' ')
}

/// Also trims no-break spaces around an ASCII value, such as a number, which Apache would refuse. Data
/// directories keep them, because Apache creates a directory with that exact name.
fn trim_value<'a>(key: &str, value: &'a str) -> &'a str {
    let value = trim(value);
    if value.trim().is_ascii() && !spaced_path::KEYS.contains(&key) { value.trim() } else { value }
}

/// The file without the properties whose keys are unwanted, in ISO 8859-1. It ends in a complete line.
pub(crate) fn without(bytes: &[u8], mut is_unwanted: impl FnMut(&str) -> bool) -> Vec<u8> {
    let bytes = &*encoding::latin_1(bytes);
    let mut kept = Vec::new();
    let mut lines = natural_lines(bytes).peekable();
    while let Some(mut line) = lines.next().filter(|line| !line.is_empty() || lines.peek().is_some()) {
        let mut whole = [line, b"\n"].concat();
        let is_comment = matches!(skip_whitespace(line).first(), Some(b'#' | b'!'));
        while !is_comment && ends_in_continuation(line) {
            line = lines.next().unwrap_or_default();
            whole.extend([line, b"\n"].concat());
        }
        // The blanks keep the start of a line from being taken for a byte-order mark.
        let property = parse(&[b"  ", &whole[..]].concat()).ok().and_then(|mut found| found.pop());
        if !property.is_some_and(|property| is_unwanted(&property.key)) {
            kept.extend(whole);
        }
    }
    kept
}

/// The value of `key`. If the key is repeated, its last line counts.
pub fn value_of<'a>(lines: &'a [Property], key: &str) -> Option<&'a str> {
    lines.iter().rfind(|line| line.key == key).map(|line| line.value.as_str())
}

/// Escapes a value for a properties file.
pub fn escaped(value: &str) -> String {
    let unit = |unit: u16| match u8::try_from(unit) {
        Ok(b'\\') => "\\\\".to_owned(),
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    value.encode_utf16().map(unit).collect()
}

/// The part of a value that was probably not intended: this format has no trailing comments and no quotes.
pub(crate) fn stray_text(value: &str) -> Option<&'static str> {
    let is_quoted = |quote: char| value.len() > 1 && value.starts_with(quote) && value.ends_with(quote);
    if value.contains(" #") || value.contains("\t#") {
        Some("the comment after it")
    } else if is_quoted('"') || is_quoted('\'') {
        Some("the pair of quotes")
    } else if value.ends_with(';') && !value.contains(':') {
        Some("the semicolon at its end")
    } else {
        None
    }
}

/// Lines ended by `\n`, `\r` or `\r\n`.
fn natural_lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(bytes);
    std::iter::from_fn(move || {
        let bytes = rest?;
        let Some(end) = bytes.iter().position(|byte| matches!(byte, b'\n' | b'\r')) else {
            return rest.take();
        };
        let skip = if bytes[end..].starts_with(b"\r\n") { 2 } else { 1 };
        rest = Some(&bytes[end + skip..]);
        Some(&bytes[..end])
    })
}

fn is_whitespace(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | 0x0c)
}

fn skip_whitespace(bytes: &[u8]) -> &[u8] {
    &bytes[bytes.iter().take_while(|byte| is_whitespace(**byte)).count()..]
}

fn ends_in_continuation(bytes: &[u8]) -> bool {
    bytes.iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1
}

/// Key and value of a logical line, both still escaped.
fn split(line: &[u8]) -> (&[u8], &[u8]) {
    let mut escaped = false;
    let end = line.iter().position(|byte| {
        let is_separator = !escaped && (is_whitespace(*byte) || matches!(byte, b'=' | b':'));
        escaped = *byte == b'\\' && !escaped;
        is_separator
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = skip_whitespace(rest);
    let value = match rest.first() {
        Some(b'=' | b':') => skip_whitespace(&rest[1..]),
        _ => rest,
    };
    (key, value)
}

fn unescape(bytes: &[u8]) -> Option<String> {
    let mut units: Vec<u16> = Vec::with_capacity(bytes.len());
    let mut bytes = bytes.iter().copied();
    while let Some(byte) = bytes.next() {
        if byte != b'\\' {
            units.push(u16::from(byte));
            continue;
        }
        units.push(match bytes.next() {
            None => break,
            Some(b't') => 0x09,
            Some(b'n') => 0x0a,
            Some(b'f') => 0x0c,
            Some(b'r') => 0x0d,
            Some(b'u') => {
                let mut unit = 0u16;
                for _ in 0..4 {
                    unit = unit << 4 | char::from(bytes.next()?).to_digit(16)? as u16;
                }
                unit
            }
            Some(other) => u16::from(other),
        });
    }
    Some(String::from_utf16_lossy(&units))
}

/// Whether a value was probably UTF-8 before it was read as ISO 8859-1, or has non-ASCII characters other
/// than letters and digits.
pub(crate) fn is_misread(value: &str) -> bool {
    let bytes: Result<Vec<u8>, _> = value.chars().map(u8::try_from).collect();
    !value.is_ascii() && bytes.is_ok_and(|bytes| str::from_utf8(&bytes).is_ok())
        || value.chars().any(|char| !char.is_ascii() && !char.is_alphanumeric())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Expected pairs were produced with OpenJDK 17's `Properties.load`, then trimmed.
    fn check(text: &str, expected: &[(&str, &str)]) {
        let found = parse(text.as_bytes()).expect("well-formed");
        let found: Vec<_> = found.iter().map(|p| (p.key.as_str(), p.value.as_str())).collect();
        assert_eq!(found, expected, "text: {text:?}");
    }

    /// O1.
    #[test]
    fn reads_what_java_reads() {
        check("", &[]);
        check("# a\n ! b\n\n   \t\n", &[]);
        check("a=1\nb:2\nc 3\n", &[("a", "1"), ("b", "2"), ("c", "3")]);
        check("a = 1 \r\nb : 2\rc\t\t3", &[("a", "1"), ("b", "2"), ("c", "3")]);
        check("a==1\nb=:2\nc : = 3", &[("a", "=1"), ("b", ":2"), ("c", "= 3")]);
        check("key\nkey2=", &[("key", ""), ("key2", "")]);
        check("a=one \\\n   two\\\n\tthree", &[("a", "one twothree")]);
        check("a=x\\\\\nb=2", &[("a", "x\\"), ("b", "2")]);
        check("a=x\\", &[("a", "x")]);
        check("a\\=b=c\\:d", &[("a=b", "c:d")]);
        check("a=\\u0041\\t\\q", &[("a", "A\tq")]);
        check("server.1=host:2888:3888;2181", &[("server.1", "host:2888:3888;2181")]);
        check("dataDir=C\\:\\\\data", &[("dataDir", "C:\\data")]);
        check("a=1\n# \\\nb=2", &[("a", "1"), ("b", "2")]);
    }

    /// Danger: the last byte of a path or a password is taken for white space.
    #[test]
    fn values_are_trimmed_as_by_java() {
        check("a=/加 \nb=x\u{1a}", &[("a", "/\u{e5}\u{8a}\u{a0}"), ("b", "x")]);
        check("a=Å", &[("a", "\u{c3}\u{85}")]);
        check("dataDir=/d\\u00a0\ntickTime\\u00a0=9\\u00a0", &[("dataDir", "/d\u{a0}"), ("tickTime", "9")]);
    }

    #[test]
    fn lines_are_counted_where_the_property_starts() {
        let found = parse(b"# c\n\na=1\\\n  2\nb=3\n").expect("well-formed");
        assert_eq!(found.iter().map(|p| p.line).collect::<Vec<_>>(), [3, 5]);
    }

    #[test]
    fn a_broken_unicode_escape_is_refused_and_bytes_are_latin_1() {
        assert_eq!(parse(b"a=1\nb=\\u12g4"), Err(MalformedEscape { line: 2 }));
        assert_eq!(parse(b"b=\\u12"), Err(MalformedEscape { line: 1 }));
        assert_eq!(parse(b"b=\xe9").expect("well-formed")[0].value, "\u{e9}");
    }
}
