//! The arguments of a request over HTTP.

use hyper::StatusCode;
use zkfast_wire::Zxid;

/// The parsed query string.
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    /// Reads what follows the `?` of a URL.
    pub(crate) fn parse(text: &str) -> Self {
        // A name without `=` counts as absent, not as empty.
        let pairs = text.split('&').filter(|pair| pair.contains('='));
        Self(pairs.flat_map(|pair| form_urlencoded::parse(pair.as_bytes()).into_owned()).collect())
    }

    /// The first value of this name.
    pub(crate) fn get(&self, wanted: &str) -> Option<&str> {
        self.0.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str())
    }

    /// The parameters `path` and `through`. The latter is a zxid, and is required unless it has a `default`.
    pub(crate) fn path_and_through(&self, default: Option<Zxid>) -> Result<(&str, Zxid), (StatusCode, &str)> {
        let path = self.get("path").filter(|path| path.starts_with('/'));
        let message = "path must begin with /, and through must be a zxid such as 0x1f.";
        path.zip(self.get("through").map_or(default, parse_zxid)).ok_or((StatusCode::BAD_REQUEST, message))
    }
}

/// Reads a zxid such as `0x1f`.
pub(crate) fn parse_zxid(text: &str) -> Option<Zxid> {
    i64::from_str_radix(text.strip_prefix("0x")?, 16).ok().filter(|zxid| *zxid >= 0).map(Zxid)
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
