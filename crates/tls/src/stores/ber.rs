//! Converts the BER of PKCS12 stores from NSS and BouncyCastle to DER: lengths become definite, and constructed strings are
//! joined.

use crate::identity::der::{Elements, encode, tag};

/// The tag bit that marks an element as containing other elements.
const CONSTRUCTED: u8 = 0x20;

const INDEFINITE_LENGTH: u8 = 0x80;
const END_OF_CONTENTS: [u8; 2] = [0, 0];

/// Maximum nesting depth; a store has about 12 levels.
const DEPTH_MAX: usize = 32;

/// Converts the first element of `bytes` to DER; `None` if it is malformed.
pub(super) fn to_der(mut bytes: &[u8]) -> Option<Vec<u8>> {
    convert_next(&mut bytes, 0)
}

/// Concatenates the OCTET STRINGs in `pieces`; `None` if there is another element.
pub(super) fn joined(mut pieces: Elements<'_>) -> Option<Vec<u8>> {
    let mut whole = Vec::new();
    while !pieces.is_empty() {
        whole.extend(pieces.content(tag::OCTET_STRING)?);
    }
    Some(whole)
}

fn convert_next(bytes: &mut &[u8], depth: usize) -> Option<Vec<u8>> {
    if depth > DEPTH_MAX {
        return None;
    }
    let (kind, mut content) = (*bytes.first()?, Vec::new());
    if let [_, INDEFINITE_LENGTH, rest @ ..] = *bytes {
        // Only a constructed element may have it.
        *bytes = (kind & CONSTRUCTED != 0).then_some(rest)?;
        while !bytes.starts_with(&END_OF_CONTENTS) {
            content.extend(convert_next(bytes, depth + 1)?);
        }
        *bytes = &bytes[END_OF_CONTENTS.len()..];
    } else {
        let mut element = Elements::new(bytes).next()?;
        *bytes = &bytes[element.whole.len()..];
        if kind & CONSTRUCTED == 0 {
            return Some(element.whole.to_vec());
        }
        while !element.content.is_empty() {
            content.extend(convert_next(&mut element.content, depth + 1)?);
        }
    }
    Some(match kind == tag::OCTET_STRING | CONSTRUCTED {
        true => encode(tag::OCTET_STRING, &joined(Elements::new(&content))?),
        false => encode(kind, &content),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a valid store is reported as corrupt, or a corrupt one overflows the stack.
    #[test]
    fn ber_is_converted_to_der() {
        let ber = [0x30, 0x80, 0x24, 0x80, 4, 1, 7, 0x24, 3, 4, 1, 8, 0, 0, 2, 1, 5, 0, 0];
        assert_eq!(to_der(&ber), Some(vec![0x30, 7, 4, 2, 7, 8, 2, 1, 5]));
        assert!((0..ber.len()).all(|cut| to_der(&ber[..cut]).is_none()));
        assert_eq!(to_der(&[0x30, 0x80].repeat(1_000_000)), None);
    }
}
