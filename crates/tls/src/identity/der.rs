//! A reader for the subset of DER (ITU-T X.690) that certificates and key stores need. It copies no bytes.
//!
//! Lengths are definite and below 4 GiB, tags are one byte. Nothing panics on bytes,
//! and no length is trusted.

/// Tags of the elements that are read here.
#[expect(missing_docs, reason = "the names are those of ASN.1")]
pub mod tag {
    pub(crate) const BOOLEAN: u8 = 0x01;
    pub(crate) const INTEGER: u8 = 0x02;
    pub const BIT_STRING: u8 = 0x03;
    pub const OCTET_STRING: u8 = 0x04;
    pub(crate) const OID: u8 = 0x06;
    pub(crate) const UTC_TIME: u8 = 0x17;
    pub(crate) const GENERALIZED_TIME: u8 = 0x18;
    pub const SEQUENCE: u8 = 0x30;
    pub(crate) const SET: u8 = 0x31;
    /// `[0]` with an element in it.
    pub const CONTEXT_0: u8 = 0xa0;
    /// `[3]` with an element in it.
    pub(crate) const CONTEXT_3: u8 = 0xa3;
    /// `[0]` in the place of an OCTET STRING's own tag.
    pub(crate) const IMPLICIT_0: u8 = 0x80;
}

/// One element.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Element<'a> {
    /// Its tag.
    pub tag: u8,
    /// The content bytes.
    pub content: &'a [u8],
    /// The whole encoding: tag, length and content.
    pub whole: &'a [u8],
}

/// A cursor over consecutive elements. Each read method returns `None` and consumes nothing if the expected element is not next.
#[derive(Clone, Copy, Debug)]
pub struct Elements<'a>(&'a [u8]);

impl<'a> Elements<'a> {
    /// A cursor over the elements in `bytes`.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Whether none is left.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The content of the next element, if it has this tag.
    pub fn content(&mut self, tag: u8) -> Option<&'a [u8]> {
        let mut ahead = *self;
        let element = ahead.next().filter(|element| element.tag == tag)?;
        *self = ahead;
        Some(element.content)
    }

    /// A cursor over the children of the next element, if it has this tag.
    pub fn open(&mut self, tag: u8) -> Option<Self> {
        self.content(tag).map(Self)
    }

    /// Reads an optional BOOLEAN with this tag. An absent one is false.
    pub(crate) fn flag(&mut self, tag: u8) -> bool {
        self.content(tag).is_some_and(|value| value != [0])
    }

    /// The next element, if it is an INTEGER from 0 to 2^32 - 1.
    pub fn number(&mut self) -> Option<u32> {
        self.tagged_number(tag::INTEGER)
    }

    /// Like `number`, for an implicitly tagged INTEGER.
    pub(crate) fn tagged_number(&mut self, tag: u8) -> Option<u32> {
        let digits = self.content(tag)?;
        let digits = digits.strip_prefix(&[0]).unwrap_or(digits);
        (digits.len() <= 4).then(|| digits.iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte)))
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Element<'a>;

    fn next(&mut self) -> Option<Element<'a>> {
        let (&tag, rest) = self.0.split_first()?;
        let (&first, rest) = rest.split_first()?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x84 => {
                let (length, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                (length.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        let whole = &self.0[..self.0.len() - rest.len()];
        self.0 = rest;
        Some(Element { tag, content, whole })
    }
}

/// Encodes an element with this tag and content.
pub(crate) fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let digits = &length[content.len().leading_zeros() as usize / 8..];
    match content.len() {
        short @ ..0x80 => [&[tag, short as u8], content].concat(),
        _ => [&[tag, 0x80 | digits.len() as u8], digits, content].concat(),
    }
}

/// An object identifier in dotted form, such as `2.5.4.3`; `None` if it is malformed.
pub(crate) fn dotted(oid: &[u8]) -> Option<String> {
    let mut arcs = Vec::new();
    let mut arc: u64 = 0;
    for byte in oid {
        arc = arc.checked_mul(128)? | u64::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            if arcs.is_empty() {
                let first = (arc / 40).min(2);
                arcs.push(first.to_string());
                arc -= first * 40;
            }
            arcs.push(arc.to_string());
            arc = 0;
        }
    }
    (oid.last()? & 0x80 == 0).then(|| arcs.join("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a forged length causes an out-of-bounds read or a panic.
    #[test]
    fn element_lengths_are_bounds_checked() {
        let long = [&[0x04, 0x81, 0x80][..], &[7; 128], &[0x02, 0x01, 0x05]].concat();
        let mut elements = Elements::new(&long);
        assert_eq!(elements.number(), None, "it is none, and stays");
        assert_eq!(elements.content(tag::OCTET_STRING), Some(&[7; 128][..]));
        assert_eq!((elements.number(), elements.is_empty()), (Some(5), true));
        for cut in 0..long.len() - 3 {
            assert_eq!(Elements::new(&long[..cut]).next(), None, "{cut} bytes");
        }
        for wrong in
            [&[0x04, 0x80, 0, 0][..], &[0x04, 0x84, 0xff, 0xff, 0xff, 0xff, 1], &[0x04, 0x85, 0, 0, 0, 0, 0]]
        {
            assert_eq!(Elements::new(wrong).next(), None, "{wrong:?}");
        }
        assert_eq!(Elements::new(&[2, 5, 0, 0xff, 0xff, 0xff, 0xff]).number(), Some(u32::MAX));
        assert_eq!(Elements::new(&[2, 5, 1, 0, 0, 0, 0]).number(), None);
    }

    #[test]
    fn identifiers_are_written_with_dots() {
        let check =
            |oid: &[u8], expected: Option<&str>| assert_eq!(dotted(oid).as_deref(), expected, "{oid:?}");
        check(&[0x55, 0x04, 0x03], Some("2.5.4.3"));
        check(&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x09, 0x01], Some("1.2.840.113549.1.9.1"));
        check(&[0x88, 0x37, 0x03], Some("2.999.3"));
        check(&[0x55, 0x84], None);
        check(&[], None);
        check(&[0xff; 20], None);
    }
}
