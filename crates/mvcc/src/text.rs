//! Shares a decoded path with the buffer that holds it. A second UTF-8 check would cost 5 % of a multi's instructions.

use bytes::Bytes;
use bytestring::ByteString;

/// `text` as a slice of `bytes` if it lies in them, and otherwise as a copy.
#[inline(always)]
pub fn share_text(bytes: &Bytes, text: &str) -> ByteString {
    let start = text.as_ptr().addr().wrapping_sub(bytes.as_ptr().addr());
    if start >= bytes.len() || text.len() > bytes.len() - start {
        return text.into();
    }
    // SAFETY: the slice has the address and the length of `text`, which is UTF-8, and a `Bytes` never changes.
    unsafe { ByteString::from_bytes_unchecked(bytes.slice(start..start + text.len())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_shared_only_if_it_lies_wholly_in_the_buffer() {
        const TEXT: &str = "/a/ü/b";
        let text = std::hint::black_box(TEXT);
        let bytes = Bytes::from_static(&text.as_bytes()[2..6]);
        for (range, is_shared) in [(2..6, true), (3..5, true), (0..3, false), (5..7, false), (6..7, false)] {
            let (part, shared) = (&text[range.clone()], share_text(&bytes, &text[range]));
            assert_eq!((&*shared, shared.as_ptr() == part.as_ptr()), (part, is_shared));
        }
    }
}
