//! Reads big-endian numbers and length-prefixed bytes, as a ClientHello and a JKS store have them.

/// The bytes that are still to be read. Each method returns `None` if they are too few.
#[derive(Clone, Copy)]
pub(crate) struct FieldReader<'a>(pub(crate) &'a [u8]);

impl<'a> FieldReader<'a> {
    pub(crate) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    /// An unsigned number of up to 4 `bytes`.
    pub(crate) fn number(&mut self, bytes: usize) -> Option<u32> {
        Some(self.take(bytes)?.iter().fold(0, |high, low| high << 8 | u32::from(*low)))
    }

    /// The bytes after a length field of `length_bytes`. An incomplete vector is not consumed.
    pub(crate) fn vector(&mut self, length_bytes: usize) -> Option<Self> {
        let mut rest = *self;
        let length = rest.number(length_bytes)?;
        let content = rest.take(length as usize)?;
        *self = rest;
        Some(Self(content))
    }
}
