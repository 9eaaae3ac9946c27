//! Translates Java's regular expressions (`java.util.regex.Pattern`) for fancy-regex, which differs in some
//! syntax and meanings. The rules of `security.auth_to_local` contain such expressions.

use fancy_regex::{Captures, Regex};
use std::{fmt::Write, iter::Peekable, str::Chars};

/// `None` if the pattern is invalid or uses an unsupported feature.
pub(crate) fn compile(pattern: &str) -> Option<Regex> {
    Regex::new(&translate(pattern)?).ok()
}

/// Like [`compile`], but the pattern must cover the whole text, as for `Matcher.matches`.
pub(crate) fn compile_whole(pattern: &str) -> Option<Regex> {
    Regex::new(&format!("^(?:{})$", translate(pattern)?)).ok()
}

fn translate(pattern: &str) -> Option<String> {
    let (mut out, mut chars) = (String::new(), pattern.chars().peekable());
    while let Some(char) = chars.next() {
        match char {
            '\\' => translate_escape(&mut chars, &mut out)?,
            // `~~` is an operator in Rust's character classes.
            '~' => push_literal(char, &mut out),
            '(' if chars.next_if_eq(&'?').is_some() => {
                let flags: String =
                    std::iter::from_fn(|| chars.next_if(|flag| "idmsuxU-".contains(*flag))).collect();
                // The flag `U` enables Unicode classes in Java, but lazy matching in Rust.
                if flags.contains('U') {
                    return None;
                }
                // Rust lacks `d`, and needs no `u`. A group that had only those flags is dropped.
                let kept = flags.replace(['d', 'u'], "");
                if flags.is_empty() || !kept.is_empty() || chars.next_if_eq(&')').is_none() {
                    out += &format!("(?{kept}");
                }
            }
            _ => out.push(char),
        }
    }
    Some(out)
}

/// Parses the escape sequence after a backslash.
fn translate_escape(chars: &mut Peekable<Chars<'_>>, out: &mut String) -> Option<()> {
    let first = chars.next()?;
    let members = match first.to_ascii_lowercase() {
        _ if first == 'Q' => {
            while let Some(char) = chars.next() {
                if char == '\\' && chars.next_if_eq(&'E').is_some() {
                    break;
                }
                push_literal(char, out);
            }
            return Some(());
        }
        _ if first == 'R' => {
            out.push_str(r"(?:\r\n|[\n-\r\x85\x{2028}\x{2029}])");
            return Some(());
        }
        // Java's predefined classes match only ASCII.
        'd' => "0-9".to_owned(),
        'w' => "0-9A-Za-z_".to_owned(),
        's' => r"\t-\r\x20".to_owned(),
        'h' => r"\t\p{Zs}".to_owned(),
        'v' => r"\n-\r\x85\x{2028}\x{2029}".to_owned(),
        'p' => match chars.next()? {
            '{' => property(&chars.take_while(|char| *char != '}').collect::<String>()),
            letter => property(&letter.to_string()),
        },
        _ => {
            match first {
                '0' => push_literal(octal(chars.next()?, chars)?, out),
                'c' => push_literal(char::from_u32(u32::from(chars.next()?) ^ 64)?, out),
                _ if first.is_ascii_alphanumeric() => out.extend(['\\', first]),
                _ => push_literal(first, out),
            }
            return Some(());
        }
    };
    write!(out, "[{}{members}]", if first.is_ascii_uppercase() { "^" } else { "" }).ok()
}

/// An octal escape that begins with `first`: up to three digits, and at most 0o377.
pub(crate) fn octal(first: char, chars: &mut Peekable<Chars<'_>>) -> Option<char> {
    let mut value = first.to_digit(8)?;
    for _ in 0..if value < 4 { 2 } else { 1 } {
        let Some(digit) = chars.next_if(|digit| digit.is_digit(8)) else { break };
        value = value * 8 + digit.to_digit(8)?;
    }
    char::from_u32(value)
}

/// The members of `\p{name}`, for the inside of a class.
fn property(name: &str) -> String {
    const POSIX: [&str; 13] = [
        "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl",
        "XDigit", "Space",
    ];
    match name {
        _ if POSIX.contains(&name) => format!("[:{}:]", name.to_ascii_lowercase()),
        "javaLetterOrDigit" => r"\p{L}\p{Nd}".to_owned(),
        _ => format!(r"\p{{{}}}", name.trim_start_matches("java").trim_start_matches("Is")),
    }
}

fn push_literal(char: char, out: &mut String) {
    // Writing to a String cannot fail.
    let _ = write!(out, r"\x{{{:x}}}", u32::from(char));
}

/// Expands `$1` and `${name}` in `template`, as `Matcher.appendReplacement` does. The groups come from
/// `found`, and are empty without it. Returns `None` if the template names a group that `regex` lacks.
pub(crate) fn replacement(
    template: &str,
    regex: &Regex,
    found: Option<&Captures<'_, str>>,
) -> Option<String> {
    let (mut out, mut chars) = (String::new(), template.chars().peekable());
    while let Some(char) = chars.next() {
        let group = match char {
            '$' if chars.next_if_eq(&'{').is_some() => {
                let name: String = chars.by_ref().take_while(|char| *char != '}').collect();
                regex.capture_names().position(|own| own == Some(&name))?
            }
            '$' => {
                let mut group = chars.next()?.to_digit(10)? as usize;
                // Further digits count as long as there is such a group.
                while let Some(longer) =
                    chars.peek().and_then(|digit| Some(group * 10 + digit.to_digit(10)? as usize))
                    && longer < regex.captures_len()
                {
                    group = longer;
                    chars.next();
                }
                Some(group).filter(|group| *group < regex.captures_len())?
            }
            _ => {
                out.push(if char == '\\' { chars.next()? } else { char });
                continue;
            }
        };
        out += found.and_then(|found| found.get(group)).map_or("", |text| text.as_str());
    }
    Some(out)
}
