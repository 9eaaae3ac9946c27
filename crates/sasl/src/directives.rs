//! The tokens of DIGEST-MD5: `name=value,name="value"` (RFC 2831, 7.1 and 7.2).

use crate::terms::Refusal;

/// The longest token (RFC 2831, 2.1.2).
const BYTES_MAX: usize = 4096;

/// The directives of one token, without their quotes.
pub(crate) struct Directives<'a>(Vec<(&'a [u8], Vec<u8>)>);

impl<'a> Directives<'a> {
    pub(crate) fn parse(token: &'a [u8]) -> Result<Self, Refusal> {
        let broken = || Refusal::new("the token is not one of DIGEST-MD5");
        if token.len() > BYTES_MAX {
            return Err(broken());
        }
        let (mut all, mut rest) = (Vec::new(), token);
        loop {
            rest = match rest.trim_ascii_start() {
                [] => return Ok(Self(all)),
                [b',', rest @ ..] => rest,
                rest => {
                    let (name, rest) = split_before(rest, b'=');
                    let (value, rest) = rest.get(1..).and_then(parse_value).ok_or_else(broken)?;
                    all.push((name.trim_ascii(), value));
                    rest
                }
            };
        }
    }

    /// The value of a directive that may occur at most once.
    pub(crate) fn optional(&self, name: &str) -> Result<Option<&[u8]>, Refusal> {
        let mut found = self.0.iter().filter(|(key, _)| key.eq_ignore_ascii_case(name.as_bytes()));
        match (found.next(), found.next()) {
            (first, None) => Ok(first.map(|(_, value)| &value[..])),
            (_, Some(_)) => Err(Refusal::new(format!("the token of DIGEST-MD5 has {name} twice"))),
        }
    }

    /// The value of a directive that must occur exactly once.
    pub(crate) fn required(&self, name: &str) -> Result<&[u8], Refusal> {
        self.optional(name)?.ok_or_else(|| Refusal::new(format!("the token of DIGEST-MD5 has no {name}")))
    }
}

fn split_before(bytes: &[u8], end: u8) -> (&[u8], &[u8]) {
    bytes.split_at(bytes.iter().position(|byte| *byte == end).unwrap_or(bytes.len()))
}

/// Parses a quoted or bare value. Returns it, and the bytes after it.
fn parse_value(bytes: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let Some(inside) = bytes.trim_ascii_start().strip_prefix(b"\"") else {
        let (value, rest) = split_before(bytes, b',');
        return Some((value.trim_ascii().to_vec(), rest));
    };
    let (mut value, mut bytes) = (Vec::new(), inside.iter());
    loop {
        match bytes.next()? {
            b'"' => break,
            b'\\' => value.push(*bytes.next()?),
            byte => value.push(*byte),
        }
    }
    let rest = bytes.as_slice().trim_ascii_start();
    matches!(rest, [] | [b',', ..]).then_some((value, rest))
}

/// Appends `,name="value"`.
pub(crate) fn put_quoted(out: &mut Vec<u8>, name: &str, value: &[u8]) {
    out.extend(format!(",{name}=\"").bytes());
    for byte in value {
        if b"\"\\".contains(byte) {
            out.push(b'\\');
        }
        out.push(*byte);
    }
    out.push(b'"');
}
