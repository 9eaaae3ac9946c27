//! Jute, ZooKeeper's serialisation (rows J1-J6): big-endian numbers, length-prefixed buffers, strings and vectors,
//! -1 for null, no tags and no padding.
//!
//! Decoding is a cursor over borrowed bytes. A length is compared with the remaining input before any
//! allocation, so a claimed count of two billion costs nothing.

use ascii::AsciiStr;
use bytes::BufMut;
use std::borrow::Cow;

/// The field, offset and reason of a failure to decode.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected {expected} at byte {offset}: {reason}")]
pub struct DecodeError {
    /// The field that was being read, such as `CreateRequest.path`.
    pub expected: &'static str,
    /// Offset in bytes from the start of the decoded slice.
    pub offset: usize,
    /// The reason why decoding failed.
    pub reason: Reason,
}

/// The reason why a field could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Reason {
    /// The bytes end inside the field.
    #[error("{have} bytes left where {need} are needed")]
    Truncated { need: usize, have: usize },
    /// A length or count that is negative (other than the -1 of null) or beyond the bytes that follow.
    #[error("length {0} is impossible here")]
    Length(i32),
    /// Null where the protocol has none.
    #[error("null is not allowed here")]
    Null,
    /// A number outside the set that the field may hold.
    #[error("value {0} is not known")]
    Value(i64),
}

/// A cursor over jute bytes.
#[derive(Clone, Debug)]
pub struct Decoder<'a> {
    rest: &'a [u8],
    total_bytes: usize,
}

impl<'a> Decoder<'a> {
    /// Starts at the first byte of `bytes`.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, total_bytes: bytes.len() }
    }

    /// Bytes consumed so far.
    pub const fn offset(&self) -> usize {
        self.total_bytes - self.rest.len()
    }

    /// Bytes not yet consumed.
    pub const fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// The bytes not yet consumed.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// An error at the current offset.
    pub const fn error(&self, expected: &'static str, reason: Reason) -> DecodeError {
        DecodeError { expected, offset: self.offset(), reason }
    }

    #[inline]
    fn array<const N: usize>(&mut self, expected: &'static str) -> Result<[u8; N], DecodeError> {
        let rest = self.rest();
        let Some(array) = rest.first_chunk::<N>() else {
            return Err(self.error(expected, Reason::Truncated { need: N, have: rest.len() }));
        };
        self.rest = &self.rest[N..];
        Ok(*array)
    }

    /// Consumes `bytes` if they come next. Returns whether they did.
    #[inline]
    pub(crate) fn skip_if<const N: usize>(&mut self, bytes: &[u8; N]) -> bool {
        let is_next = self.rest().first_chunk() == Some(bytes);
        if is_next {
            self.rest = &self.rest[N..];
        }
        is_next
    }

    /// One byte.
    pub fn u8(&mut self, expected: &'static str) -> Result<u8, DecodeError> {
        Ok(self.array::<1>(expected)?[0])
    }

    /// One byte; any non-zero value is true, as Java's `DataInput` reads it.
    #[inline]
    pub fn bool(&mut self, expected: &'static str) -> Result<bool, DecodeError> {
        Ok(self.u8(expected)? != 0)
    }

    /// Four bytes.
    #[inline]
    pub fn i32(&mut self, expected: &'static str) -> Result<i32, DecodeError> {
        Ok(i32::from_be_bytes(self.array(expected)?))
    }

    /// Eight bytes.
    #[inline]
    pub fn i64(&mut self, expected: &'static str) -> Result<i64, DecodeError> {
        Ok(i64::from_be_bytes(self.array(expected)?))
    }

    /// A length-prefixed buffer; `None` is null, which differs from empty.
    #[inline(always)]
    pub fn buffer(&mut self, expected: &'static str) -> Result<Option<&'a [u8]>, DecodeError> {
        let start = self.rest;
        let length = self.i32(expected)?;
        match usize::try_from(length).ok().and_then(|length| self.rest.split_at_checked(length)) {
            Some((bytes, rest)) => {
                self.rest = rest;
                Ok(Some(bytes))
            }
            None if length == -1 => Ok(None),
            None => {
                self.rest = start;
                Err(self.error(expected, Reason::Length(length)))
            }
        }
    }

    /// A length-prefixed UTF-8 string; `None` is null. Invalid sequences become U+FFFD, as in Java's reader (J3).
    #[inline(always)]
    pub fn string(&mut self, expected: &'static str) -> Result<Option<Cow<'a, str>>, DecodeError> {
        let Some(bytes) = self.buffer(expected)? else { return Ok(None) };
        Ok(Some(match AsciiStr::from_ascii(bytes) {
            Ok(text) => Cow::Borrowed(text.as_str()),
            Err(_) => str::from_utf8(bytes).map_or_else(|_| java_text(bytes).into(), Cow::Borrowed),
        }))
    }

    /// A string that must not be null.
    #[inline(always)]
    pub fn text(&mut self, expected: &'static str) -> Result<Cow<'a, str>, DecodeError> {
        let start = self.offset();
        self.string(expected)?.ok_or(DecodeError { expected, offset: start, reason: Reason::Null })
    }

    /// The count of a vector whose elements take at least `element_bytes_min` bytes each; `None` is null.
    ///
    /// A count that the remaining bytes cannot hold is refused before anything is reserved. Counts below -1 are those
    /// of an empty vector, as in Java.
    pub fn count(
        &mut self,
        element_bytes_min: usize,
        expected: &'static str,
    ) -> Result<Option<usize>, DecodeError> {
        let start = self.rest;
        let count = self.i32(expected)?;
        if count == -1 {
            return Ok(None);
        }
        match usize::try_from(count.max(0)) {
            Ok(n) if n.saturating_mul(element_bytes_min.max(1)) <= self.remaining() => Ok(Some(n)),
            _ => {
                self.rest = start;
                Err(self.error(expected, Reason::Length(count)))
            }
        }
    }

    /// A vector of strings; null reads as empty.
    pub fn texts(&mut self, expected: &'static str) -> Result<Vec<Cow<'a, str>>, DecodeError> {
        let count = self.count(4, expected)?.unwrap_or(0);
        (0..count).map(|_| self.text(expected)).collect()
    }
}

/// Writes a buffer with its length; `None` as -1.
///
/// # Panics
/// If the buffer is 2 GiB or longer; every caller's input was bounded by `jute.maxbuffer` long before.
#[inline]
pub fn put_buffer(out: &mut impl BufMut, bytes: Option<&[u8]>) {
    match bytes {
        None => out.put_i32(-1),
        Some(bytes) => {
            out.put_i32(i32::try_from(bytes.len()).expect("a jute buffer is shorter than 2 GiB"));
            out.put_slice(bytes);
        }
    }
}

/// Writes a string with its length in bytes.
#[inline]
pub fn put_text(out: &mut impl BufMut, text: &str) {
    put_buffer(out, Some(text.as_bytes()));
}

/// Writes a string that may be null.
pub(crate) fn put_string(out: &mut Vec<u8>, text: Option<&str>) {
    put_buffer(out, text.map(str::as_bytes));
}

/// Writes a vector of strings.
pub(crate) fn put_texts(out: &mut Vec<u8>, texts: &[Cow<'_, str>]) {
    put_count(out, texts.len());
    for text in texts {
        put_text(out, text);
    }
}

/// Writes a boolean as one byte.
pub fn put_bool(out: &mut impl BufMut, value: bool) {
    out.put_u8(u8::from(value));
}

/// Writes the count of a vector.
///
/// # Panics
/// If there are 2^31 elements or more.
pub fn put_count(out: &mut impl BufMut, count: usize) {
    out.put_i32(i32::try_from(count).expect("a jute vector has fewer than 2^31 elements"));
}

/// Writes a vector of names whose count is not known in advance.
pub fn put_names<'n>(out: &mut Vec<u8>, names: impl Iterator<Item = &'n str>) {
    /// The vector grows by so many bytes at once, as far as it has capacity.
    const STEP_BYTES: usize = 512;
    let count_at = out.len();
    out.put_i32(0);
    let (mut count, mut end) = (0usize, out.len());
    for name in names {
        let start = end;
        end += 4 + name.len();
        if end > out.len() {
            out.resize((end + STEP_BYTES).min(out.capacity()).max(end), 0);
        }
        let (length, bytes) = out[start..end].split_at_mut(4);
        length.copy_from_slice(
            &i32::try_from(name.len()).expect("a jute buffer is shorter than 2 GiB").to_be_bytes(),
        );
        copy_name(name.as_bytes(), bytes);
        count += 1;
    }
    out.truncate(end);
    let count = i32::try_from(count).expect("a jute vector has fewer than 2^31 elements");
    out[count_at..count_at + 4].copy_from_slice(&count.to_be_bytes());
}

/// Copies a short name as two pieces that overlap. A call of `memcpy` for each name took 33 % of the time to
/// encode a long list.
#[inline(always)]
fn copy_name(name: &[u8], to: &mut [u8]) {
    #[inline(always)]
    fn copy_ends<const N: usize>(name: &[u8], to: &mut [u8]) {
        let last = name.len() - N;
        to[..N].copy_from_slice(&name[..N]);
        to[last..last + N].copy_from_slice(&name[last..]);
    }
    match name.len() {
        4..8 => copy_ends::<4>(name, to),
        8..16 => copy_ends::<8>(name, to),
        16..=32 => copy_ends::<16>(name, to),
        _ => to.copy_from_slice(name),
    }
}

/// Decodes invalid UTF-8 as Java does: each invalid sequence becomes U+FFFD. An encoded surrogate
/// (0xED, a byte from 0xA0 to 0xBF, and one more) becomes a single U+FFFD, even if it is cut off.
#[cold]
fn java_text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    let mut surrogate_bytes_seen = 0;
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        if !chunk.valid().is_empty() {
            surrogate_bytes_seen = 0;
        }
        surrogate_bytes_seen = match (surrogate_bytes_seen, chunk.invalid()) {
            (_, []) => 0,
            (1, [0xa0..=0xbf]) => 2,
            (2, [0x80..=0xbf]) => 0,
            (_, [first, ..]) => {
                text.push(char::REPLACEMENT_CHARACTER);
                u8::from(*first == 0xed)
            }
        };
    }
    text
}

/// The length-prefixed buffer at the start of `bytes`; `None` if it is null or incomplete.
#[inline]
pub fn leading_buffer(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.get(..usize::try_from(i32::from_be_bytes(*length)).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// J2: clients distinguish null from empty.
    #[test]
    fn null_and_empty_buffers_differ() {
        let mut out = Vec::new();
        put_buffer(&mut out, None);
        put_buffer(&mut out, Some(b""));
        let mut decoder = Decoder::new(&out);
        assert_eq!(decoder.buffer("a"), Ok(None));
        assert_eq!(decoder.buffer("b"), Ok(Some(&b""[..])));
        assert_eq!(decoder.remaining(), 0);
    }

    /// Danger: `copy_name` loses a byte at some length, or `put_names` leaves padding after the list.
    #[test]
    fn names_of_every_length_are_written_as_texts() {
        let letters: String = ('a'..='z').cycle().take(700).collect();
        let names = || (0..70).chain([700, 3]).map(|length| &letters[..length]);
        let mut expected = b"before".to_vec();
        put_count(&mut expected, names().count());
        names().for_each(|name| put_text(&mut expected, name));
        for capacity in [0, 100, expected.len(), 10_000] {
            let mut out = Vec::with_capacity(capacity);
            out.extend_from_slice(b"before");
            put_names(&mut out, names());
            assert_eq!(out, expected);
            assert!(capacity < expected.len() || out.capacity() == capacity, "what was reserved is enough");
        }
    }

    /// J1: a byte other than 0 and 1, which no client of ours would send, means true to Java.
    #[test]
    fn any_byte_but_zero_is_true() {
        let read = |byte| Decoder::new(&[byte]).bool("flag");
        assert_eq!([0, 1, 2, 0x80, 0xff].map(read), [Ok(false), Ok(true), Ok(true), Ok(true), Ok(true)]);
    }

    /// J4, J6: a length of two billion reserves nothing.
    #[test]
    fn a_claimed_length_is_never_trusted() {
        for claimed in [5, i32::MAX, -2, i32::MIN] {
            let mut out = Vec::new();
            out.put_i32(claimed);
            out.put_slice(b"four");
            let error = Decoder::new(&out).buffer("field").unwrap_err();
            assert_eq!(error, DecodeError { expected: "field", offset: 0, reason: Reason::Length(claimed) });
            match claimed {
                0.. => assert!(Decoder::new(&out).count(1, "vector").is_err()),
                _ => {
                    assert_eq!(Decoder::new(&out).count(1, "vector"), Ok(Some(0)), "as Java reads {claimed}")
                }
            }
        }
    }

    /// J3. The expectations are those of `new String(bytes, UTF_8)` of Java 17.
    #[test]
    fn invalid_utf8_reads_as_java_reads_it() {
        for (bytes, expected) in [
            (&b"/a\xff"[..], "/a\u{fffd}"),
            (b"/\xed\xa0\x80", "/\u{fffd}"),
            (b"/\xed\xbf\xbfb", "/\u{fffd}b"),
            (b"\xed\xa0\x80\xed\xb0\x80", "\u{fffd}\u{fffd}"),
            (b"\xed\xa0b", "\u{fffd}b"),
            (b"\xed\xa0", "\u{fffd}"),
            (b"\xed", "\u{fffd}"),
            (b"\xedb\xa0", "\u{fffd}b\u{fffd}"),
            (b"\xed\xa0\x80\x80", "\u{fffd}\u{fffd}"),
            (b"\xe0\x80\x80", "\u{fffd}\u{fffd}\u{fffd}"),
            (b"\xc0\x80", "\u{fffd}\u{fffd}"),
            (b"\xe2\x82", "\u{fffd}"),
            (b"\xf4\x90\x80\x80", "\u{fffd}\u{fffd}\u{fffd}\u{fffd}"),
        ] {
            let mut out = Vec::new();
            put_buffer(&mut out, Some(bytes));
            assert_eq!(Decoder::new(&out).text("path").unwrap(), expected, "{bytes:x?}");
        }
    }
}
