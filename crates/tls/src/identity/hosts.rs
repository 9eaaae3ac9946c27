//! Which hosts a certificate names, as Apache's `ZKHostnameVerifier` decides (A28).

use super::{
    der::{Element, Elements},
    names::{self, COMMON_NAME},
    x509::Certificate,
};
use std::net::IpAddr;

/// Tags of a subjectAltName's entries (RFC 5280, 4.2.1.6).
pub(super) const NAME: u8 = 0x82;
pub(super) const ADDRESS: u8 = 0x87;

/// Whether the certificate names `host`, which is a name or an address. Its CN counts only where its
/// subjectAltName has neither names nor addresses.
pub fn is_named(certificate: &Certificate<'_>, host: &str) -> bool {
    let common_name = names::attributes(certificate.subject, COMMON_NAME).last();
    certificate
        .alternative_names()
        .is_some_and(|entries| is_among(entries, common_name.as_deref().map(str::as_bytes), host))
}

/// The host names and addresses in the subjectAltName of a certificate in DER; `None` if it is malformed.
pub fn alternative_hosts(der: &[u8]) -> Option<Vec<String>> {
    let text = |entry: Element<'_>| match entry.tag {
        NAME => String::from_utf8(entry.content.to_vec()).ok(),
        ADDRESS => Some(parse_address(entry.content)?.to_string()),
        _ => None,
    };
    Some(Certificate::parse(der)?.alternative_names()?.filter_map(text).collect())
}

/// The IPv4 or IPv6 address in an entry with the tag [`ADDRESS`].
pub(super) fn parse_address(bytes: &[u8]) -> Option<IpAddr> {
    bytes.as_array::<4>().map(|v4| IpAddr::from(*v4)).or_else(|| Some(IpAddr::from(*bytes.as_array::<16>()?)))
}

fn is_among(entries: Elements<'_>, common_name: Option<&[u8]>, host: &str) -> bool {
    let mut entries = entries.filter(|entry| [NAME, ADDRESS].contains(&entry.tag)).peekable();
    // A final dot only turns off the resolver's search list. Certificates rarely have it (RFC 6066, 3).
    let is_host = |pattern| {
        matches_pattern(pattern, host)
            || host.strip_suffix('.').is_some_and(|name| matches_pattern(pattern, name))
    };
    if entries.peek().is_none() {
        return common_name.is_some_and(is_host);
    }
    entries.any(|entry| match host.parse() {
        Ok(address) => entry.tag == ADDRESS && parse_address(entry.content) == Some(address),
        Err(_) => entry.tag == NAME && is_host(entry.content),
    })
}

/// Whether `host` matches `pattern`, in which one `*` stands for any text without a dot.
pub(super) fn matches_pattern(pattern: &[u8], host: &str) -> bool {
    let (pattern, host) = (String::from_utf8_lossy(pattern).to_ascii_lowercase(), host.to_ascii_lowercase());
    let Some((begin, end)) = pattern.split_once('*') else { return pattern == host };
    host.strip_prefix(begin)
        .and_then(|rest| rest.strip_suffix(end))
        .is_some_and(|middle| !middle.contains('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A28. Danger: the certificate of one host serves for another.
    #[test]
    fn hostname_matching_follows_apache() {
        const MAIL: u8 = 0x81;
        for (tag, content, host, expected) in [
            (NAME, &b"Zoo1.example"[..], "zoo1.EXAMPLE", true),
            (NAME, b"zoo1.example", "zoo1.example.org", false),
            (NAME, b"*.example", "zoo1.example", true),
            (NAME, b"*.example", "a.zoo1.example", false),
            (NAME, b"zoo1.example", "zoo1.example.", true),
            (NAME, b"zoo1.example.", "zoo1.example.", true),
            (NAME, b"zoo1.example", "zoo1.example..", false),
            (NAME, b"*.example", "zoo1.example.", true),
            (MAIL, b"zoo1", "common.", true),
            (NAME, b"*.example", "example", false),
            (NAME, b"zoo*.example", "zoo2.example", true),
            (NAME, b"ab*ba", "aba", false),
            (NAME, b"10.0.0.1", "10.0.0.1", false),
            (NAME, b"zoo1", "common", false),
            (ADDRESS, &[10, 0, 0, 1], "10.0.0.1", true),
            (ADDRESS, &[10, 0, 0, 1], "10.0.0.2", false),
            (ADDRESS, &[10, 0, 0, 1], "common", false),
            (ADDRESS, b"zoo1", "zoo1", false),
            (ADDRESS, &1_u128.to_be_bytes(), "::1", true),
            (MAIL, b"zoo1", "zoo1", false),
            (MAIL, b"zoo1", "common", true),
        ] {
            let entry = [&[tag, content.len() as u8], content].concat();
            assert_eq!(
                is_among(Elements::new(&entry), Some(b"common"), host),
                expected,
                "{entry:?} for {host}"
            );
        }
    }
}
