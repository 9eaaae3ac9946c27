//! Text files as editors save them: with a byte-order mark, or in UTF-16 (`zoo.cfg`, `myid`, `java.env`).
//!
//! Apache supports neither: it reads the mark as part of the first word, and UTF-16 as garbage. Both are unambiguous, so zkfast
//! decodes them.

use std::borrow::Cow;

/// The text of a file in UTF-8 or UTF-16. What is neither becomes U+FFFD.
pub fn text(bytes: &[u8]) -> Cow<'_, str> {
    match utf_16(bytes) {
        Some(units) => String::from_utf16_lossy(&units).into(),
        None => String::from_utf8_lossy(without_mark(bytes)),
    }
}

/// The bytes of a properties file, which are ISO 8859-1: what that lacks is written as `\uXXXX`.
pub fn latin_1(bytes: &[u8]) -> Cow<'_, [u8]> {
    let Some(units) = utf_16(bytes) else { return without_mark(bytes).into() };
    let mut plain = Vec::with_capacity(units.len());
    for unit in units {
        match u8::try_from(unit) {
            Ok(byte) => plain.push(byte),
            Err(_) => plain.extend(format!("\\u{unit:04x}").bytes()),
        }
    }
    plain.into()
}

fn without_mark(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(bytes)
}

/// The UTF-16 code units. The byte order is detected from the byte-order mark, or from the zero byte of the first character.
fn utf_16(bytes: &[u8]) -> Option<Vec<u16>> {
    let (rest, is_little) = match bytes {
        [0xFF, 0xFE, rest @ ..] => (rest, true),
        [0xFE, 0xFF, rest @ ..] => (rest, false),
        [1..=u8::MAX, 0, ..] => (bytes, true),
        [0, 1..=u8::MAX, ..] => (bytes, false),
        _ => return None,
    };
    let read = if is_little { u16::from_le_bytes } else { u16::from_be_bytes };
    Some(rest.as_chunks().0.iter().copied().map(read).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_and_utf16_are_decoded() {
        let little = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
        let big = |text: &str| text.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<_>>();
        for bytes in [
            b"a=1\n".to_vec(),
            b"\xEF\xBB\xBFa=1\n".to_vec(),
            little("a=1\n"),
            big("a=1\n"),
            little("\u{feff}a=1\n"),
            big("\u{feff}a=1\n"),
        ] {
            assert_eq!((&*text(&bytes), &*latin_1(&bytes)), ("a=1\n", &b"a=1\n"[..]), "{bytes:?}");
        }
        assert_eq!(&*latin_1(&little("\u{e9}\u{4e2d}")), b"\xe9\\u4e2d");
        assert_eq!((&*text(b""), &*text(b"1")), ("", "1"));
    }
}
