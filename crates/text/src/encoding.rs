//! Decodes text files as editors save them, such as `zoo.cfg`, `myid` and `java.env`.
//!
//! Only a byte-order mark selects UTF-16; the content is never used to guess an encoding. Apache supports no
//! mark: it reads one as a part of the first word.

use std::borrow::Cow;

/// The text of a file in UTF-8, or in UTF-16 with a mark. Invalid bytes become U+FFFD.
pub fn text(bytes: &[u8]) -> Cow<'_, str> {
    match utf_16(bytes) {
        Some(units) => String::from_utf16_lossy(&units).into(),
        None => String::from_utf8_lossy(without_mark(bytes)),
    }
}

/// The bytes of a Java properties file in ISO 8859-1. In a UTF-16 file, other characters become `\uXXXX`.
///
/// The bytes after a UTF-8 mark stay as they are, so a `dataDir` names the same directory as for Apache.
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

/// `bytes` without the UTF-8 byte-order mark at their start, if there is one.
pub fn without_mark(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(bytes)
}

/// The code units of a file that begins with a UTF-16 byte-order mark.
fn utf_16(bytes: &[u8]) -> Option<Vec<u16>> {
    let (mark, rest) = bytes.split_first_chunk()?;
    let read = match mark {
        [0xFF, 0xFE] => u16::from_le_bytes,
        [0xFE, 0xFF] => u16::from_be_bytes,
        _ => return None,
    };
    Some(rest.as_chunks().0.iter().copied().map(read).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_and_utf16_are_decoded() {
        let little = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
        let big = |text: &str| text.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<_>>();
        for bytes in
            [b"a=1\n".to_vec(), b"\xEF\xBB\xBFa=1\n".to_vec(), little("\u{feff}a=1\n"), big("\u{feff}a=1\n")]
        {
            assert_eq!((&*text(&bytes), &*latin_1(&bytes)), ("a=1\n", &b"a=1\n"[..]), "{bytes:?}");
        }
        assert_eq!(&*latin_1(&little("\u{feff}\u{e9}\u{4e2d}")), b"\xe9\\u4e2d");
        assert_eq!(&*latin_1("\u{feff}\u{e9}".as_bytes()), b"\xc3\xa9");
        assert_eq!(text(&little("a")), "a\0");
        assert_eq!((&*text(b""), &*text(b"1")), ("", "1"));
    }
}
