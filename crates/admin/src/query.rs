//! The arguments of a request over HTTP.

use zkfast_wire::Zxid;

/// The parsed query string.
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Reads what follows the `?` of a URL.
    pub fn parse(text: &str) -> Self {
        let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
        Self(pairs.map(|(name, value)| (decoded(name), decoded(value))).collect())
    }

    /// The first value of this name.
    pub fn get(&self, wanted: &str) -> Option<&str> {
        self.0.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str())
    }
}

/// Reads a zxid such as `0x1f`.
pub(crate) fn parse_zxid(text: &str) -> Option<Zxid> {
    i64::from_str_radix(text.strip_prefix("0x")?, 16).ok().filter(|zxid| *zxid >= 0).map(Zxid)
}

/// A part of a query as forms send it: `%2F` for a slash, `+` for a blank.
pub(crate) fn decoded(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, behind)) = rest.split_first() {
        let digit = |at: usize| char::from(*behind.get(at)?).to_digit(16);
        let (byte, digits) = match (*first, digit(0), digit(1)) {
            (b'%', Some(high), Some(low)) => ((high * 16 + low) as u8, 2),
            (b'+', ..) => (b' ', 0),
            (other, ..) => (other, 0),
        };
        bytes.push(byte);
        rest = &behind[digits..];
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_read_as_forms_send_them() {
        let query = Query::parse("path=%2Fa%2F%C3%A4+b&x=%zz%+5%&path=second&alone");
        assert_eq!(
            (query.get("path"), query.get("x"), query.get("alone")),
            (Some("/a/ä b"), Some("%zz% 5%"), None)
        );
    }
}
