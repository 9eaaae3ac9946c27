//! X.500 distinguished names: how they are printed and compared. The printed form is a client's identity in
//! ACLs.

use super::der::{Element, Elements, dotted, encode, tag};

/// The attribute CN.
pub(super) const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];

/// The tag of a GeneralName that is a distinguished name.
pub(crate) const DIRECTORY: u8 = 0xa4;

const UTF8_STRING: u8 = 0x0c;
const NUMERIC_STRING: u8 = 0x12;
const PRINTABLE_STRING: u8 = 0x13;
const T61_STRING: u8 = 0x14;
const IA5_STRING: u8 = 0x16;
const VISIBLE_STRING: u8 = 0x1a;
const GENERAL_STRING: u8 = 0x1b;
const UNIVERSAL_STRING: u8 = 0x1c;
const BMP_STRING: u8 = 0x1e;

/// A name in the form in which it is compared, with one entry for each RDN (relative distinguished name).
pub(crate) type Canonical = Vec<Vec<u8>>;

/// A string, decoded by its tag. `None` for other types, and for bytes that the type does not allow: with replacement characters
/// two subjects would be one identity.
fn text(element: Element<'_>) -> Option<String> {
    match element.tag {
        UTF8_STRING => String::from_utf8(element.content.to_vec()).ok(),
        PRINTABLE_STRING | T61_STRING | IA5_STRING | GENERAL_STRING => {
            Some(element.content.iter().copied().map(char::from).collect())
        }
        BMP_STRING => {
            let (units, []) = element.content.as_chunks() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).collect::<Result<_, _>>().ok()
        }
        _ => None,
    }
}

/// Like [`text`], but also for the string types that Java prints in hexadecimal.
fn any_text(element: Element<'_>) -> Option<String> {
    match element.tag {
        NUMERIC_STRING | VISIBLE_STRING => text(Element { tag: IA5_STRING, ..element }),
        UNIVERSAL_STRING => {
            let (units, []) = element.content.as_chunks() else { return None };
            units.iter().map(|unit| char::from_u32(u32::from_be_bytes(*unit))).collect()
        }
        _ => text(element),
    }
}

/// The texts of the attributes of one kind, in the order of the certificate: the most specific one is the last.
pub(super) fn attributes(name: &[u8], kind: &[u8]) -> impl Iterator<Item = String> {
    Elements::new(name).flat_map(|set| Elements::new(set.content)).filter_map(move |pair| {
        let mut pair = Elements::new(pair.content);
        pair.content(tag::OID).filter(|found| *found == kind)?;
        any_text(pair.next()?)
    })
}

/// As `X500Principal.equals` compares: in PrintableString and UTF8String, case and runs of spaces do not count.
pub(crate) fn canonical(name: &[u8]) -> Canonical {
    fold(name, |value| {
        let is_folded = [UTF8_STRING, PRINTABLE_STRING].contains(&value.tag);
        text(value).filter(|_| is_folded).map(|text| text.to_lowercase())
    })
}

/// A form for excluded names: the string type does not count either. Upper case comes first, as in Java, so that `ß` equals `ss`.
pub(super) fn by_text(name: &[u8]) -> Canonical {
    fold(name, |value| Some(any_text(value)?.trim_matches(|char| char <= ' ').to_uppercase().to_lowercase()))
}

/// Replaces each value by its `comparable` text, if it has one.
fn fold(name: &[u8], comparable: impl Fn(Element<'_>) -> Option<String>) -> Canonical {
    let folded = |pair: Element<'_>| {
        let mut fields = Elements::new(pair.content);
        // Compare the printed form: a padded encoding of the OID gives the same identity.
        let kind = encode(UTF8_STRING, dotted(fields.content(tag::OID)?)?.as_bytes());
        let text = comparable(fields.next()?)?;
        let words: Vec<&str> = text.split(' ').filter(|word| !word.is_empty()).collect();
        Some(encode(tag::SEQUENCE, &[kind, encode(UTF8_STRING, words.join(" ").as_bytes())].concat()))
    };
    let part = |set: Element<'_>| {
        let pairs =
            Elements::new(set.content).map(|pair| folded(pair).unwrap_or_else(|| pair.whole.to_vec()));
        let mut pairs: Vec<_> = pairs.collect();
        pairs.sort_unstable();
        pairs.concat()
    };
    Elements::new(name).map(part).collect()
}

/// A name for a log line.
pub(crate) fn logged(name: &[u8]) -> String {
    quoted(&printed(name).unwrap_or_default())
}

/// Quotes untrusted text for a log line: shortened, and without control characters.
pub(super) fn quoted(text: &str) -> String {
    let shown: String =
        text.chars().take(150).map(|char| if char.is_control() { '?' } else { char }).collect();
    format!("'{shown}'")
}

/// Prints a name in the form of RFC 2253, as Java does: the last RDN comes first. A few attribute types have
/// keywords. The others are printed as an OID with a hexadecimal value.
pub(crate) fn printed(sequence: &[u8]) -> Option<String> {
    let mut parts = Vec::new();
    let mut sets = Elements::new(sequence);
    while !sets.is_empty() {
        let mut set = sets.open(tag::SET)?;
        let mut values = Vec::new();
        while !set.is_empty() {
            let mut pair = set.open(tag::SEQUENCE)?;
            values.push(printed_attribute(pair.content(tag::OID)?, pair)?);
        }
        parts.push(values.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

/// Prints one attribute, such as `CN=...`, as `AVA.toRFC2253String` of Java 25 does.
fn printed_attribute(kind: &[u8], mut pair: Elements<'_>) -> Option<String> {
    let element = pair.next()?;
    let keyword = match kind {
        [0x55, 0x04, 0x03] => Some("CN"),
        [0x55, 0x04, 0x06] => Some("C"),
        [0x55, 0x04, 0x07] => Some("L"),
        [0x55, 0x04, 0x08] => Some("ST"),
        [0x55, 0x04, 0x09] => Some("STREET"),
        [0x55, 0x04, 0x0a] => Some("O"),
        [0x55, 0x04, 0x0b] => Some("OU"),
        [0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 0x01, 0x19] => Some("DC"),
        [0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 0x01, 0x01] => Some("UID"),
        _ => None,
    };
    let Some((keyword, text)) = keyword.zip(text(element)) else {
        let kind = keyword.map_or_else(|| dotted(kind), |keyword| Some(keyword.to_owned()))?;
        let hex: String = element.whole.iter().map(|byte| format!("{byte:02x}")).collect();
        return Some(format!("{kind}=#{hex}"));
    };
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => escaped.extend(['\\', char]),
            '\0' => escaped.push_str("\\00"),
            _ => escaped.push(char),
        }
    }
    let is_blank = |char: char| char == ' ' || char == '\r';
    let inner = escaped.trim_matches(is_blank);
    let lead = escaped.len() - escaped.trim_start_matches(is_blank).len();
    let mut shown = format!("{keyword}=");
    for (at, char) in escaped.char_indices() {
        if at < lead || at >= lead + inner.len() {
            shown.push('\\');
        }
        shown.push(char);
    }
    Some(shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn common_name(kind: u8, value: &[u8]) -> Vec<u8> {
        let pair = [encode(tag::OID, COMMON_NAME), encode(kind, value)].concat();
        encode(tag::SET, &encode(tag::SEQUENCE, &pair))
    }

    /// A9. Danger: two subjects become one identity, even that of the super user.
    #[test]
    fn strings_are_decoded_by_their_tag() {
        for (kind, value, expected) in [
            (UTF8_STRING, "müller".as_bytes(), "CN=müller"),
            (T61_STRING, b"m\xfcller", "CN=müller"),
            (T61_STRING, b"m\xf6ller", "CN=möller"),
            (BMP_STRING, b"\0a\0\xfc", "CN=aü"),
            (BMP_STRING, b"root", "CN=\u{726f}\u{6f74}"),
            (BMP_STRING, b"\0a\0", "CN=#1e03006100"),
            (BMP_STRING, b"\xd8\0", "CN=#1e02d800"),
            (UTF8_STRING, b"\xfc", "CN=#0c01fc"),
            (UTF8_STRING, b"#0c01fc", "CN=\\#0c01fc"),
            (0x1c, b"root", "CN=#1c04726f6f74"),
        ] {
            assert_eq!(printed(&common_name(kind, value)).as_deref(), Some(expected));
        }
    }

    /// Danger: an authority escapes its name constraints with an unusual encoding.
    #[test]
    fn excluded_names_match_in_every_encoding() {
        let expected = by_text(&common_name(UTF8_STRING, b"ss"));
        for name in [
            common_name(IA5_STRING, b"SS"),
            common_name(GENERAL_STRING, b" ss\t"),
            common_name(VISIBLE_STRING, b"ss"),
            common_name(T61_STRING, b"\xdf"),
            common_name(UNIVERSAL_STRING, b"\0\0\0s\0\0\0s"),
            encode(tag::SET, &encode(tag::SEQUENCE, b"\x06\x81\x03\x55\x04\x03\x0c\x02ss")),
        ] {
            assert_eq!(by_text(&name), expected, "{name:x?}");
            assert_eq!(attributes(&name, COMMON_NAME).count(), 1, "{name:x?}");
        }
        assert_ne!(by_text(&common_name(BMP_STRING, b"ss")), expected);
    }

    /// Danger: a peer injects lines into the log.
    #[test]
    fn a_logged_name_is_one_short_line() {
        assert_eq!(logged(&common_name(UTF8_STRING, b"a\nWARN")), "'CN=a?WARN'");
        assert_eq!(logged(&common_name(UTF8_STRING, &[b'a'; 60_000])).len(), 152);
    }
}
