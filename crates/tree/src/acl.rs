//! Access control (rows A3-A5, A8, A13, A14): the permission check, and the *fix-up* that validates and
//! normalizes an ACL which a client has sent. The configured schemes are passed in as [`AclRules`].

use crate::x500;
use std::{
    borrow::Cow,
    collections::BTreeSet,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    net::IpAddr,
};
use subtle::ConstantTimeEq;
pub(crate) use zkfast_mvcc::{AclList, NodeAcl, OPEN_LIST};
use zkfast_wire::{Acl, ErrorCode, Id, Perms};

/// The id of [`OPEN_LIST`] in snapshots (`OPEN_UNSAFE_ACL_ID`). It never appears in their ACL map (P21).
pub(crate) const OPEN_ID: i64 = -1;

/// Up to this many entries or identities are compared one by one, without hashing.
pub(crate) const UNHASHED_MAX: usize = 8;

pub(crate) fn encoded_bytes(entry: &Acl<'_>) -> usize {
    Acl::ENCODED_BYTES_MIN + entry.id.scheme.len() + entry.id.id.len()
}

/// Which schemes this server accepts in ACLs, beyond `world`, `auth`, `digest` and `ip`.
#[derive(Clone, Debug, Default)]
pub struct AclRules {
    /// `DigestAuthenticationProvider.enabled=false`: there is no scheme `digest` (A2).
    pub without_digest: bool,
    /// Schemes of further providers (A2): `sasl`, `x509`.
    pub extra_schemes: Vec<String>,
    /// `letAnySaslUserDoX`: the SASL name that grants access to every client with a SASL login.
    pub sasl_anybody: Option<String>,
}

impl AclRules {
    /// Whether an id is allowed in an ACL (the provider's `isValid`).
    fn is_valid(&self, id: &Id<'_>) -> bool {
        match &*id.scheme {
            "digest" => !self.without_digest && digest_id_is_valid(&id.id),
            "ip" => IpRange::parse(&id.id).is_some(),
            "x509" if !x500::is_name(&id.id) => false,
            "sasl" if !sasl_id_is_valid(&id.id) => false,
            // This refuses the scheme `super`, which exists only as an identity (A6).
            scheme => self.extra_schemes.iter().any(|extra| extra == scheme),
        }
    }

    /// Whether an identity is authenticated (the provider's `isAuthenticated`): all except `ip` (A13).
    fn is_authenticated(&self, id: &Id<'_>) -> bool {
        &*id.scheme == "digest" || self.extra_schemes.iter().any(|extra| *extra == id.scheme)
    }
}

/// A5: exactly two parts, counted as Java's `String.split` counts them: empty parts at the end do not count.
fn digest_id_is_valid(id: &str) -> bool {
    id.trim_end_matches(':').split(':').count() == 2
}

/// A10: an id without `@` is valid. Any other must have the form `primary[/instance]@REALM`.
fn sasl_id_is_valid(id: &str) -> bool {
    id.split_once('@').is_none_or(|(own, realm)| own.matches('/').count() <= 1 && !realm.contains(['/', '@']))
}

/// Validates an ACL that a client sent (A13). Removes duplicates, and replaces `auth` by one entry for each
/// authenticated identity of the connection. Keeps the order.
///
/// Fails with [`ErrorCode::INVALID_ACL`] for a null or empty list, an unknown scheme, an invalid id, `world`
/// with an id other than `anyone`, `auth` without an authenticated identity, or entries that take more than
/// `bytes_max` in a record.
pub(crate) fn fix_up<'a>(
    rules: &AclRules,
    wanted: Option<&[Acl<'a>]>,
    identities: &[Id<'a>],
    bytes_max: usize,
) -> Result<Vec<Acl<'a>>, ErrorCode> {
    let wanted = wanted.unwrap_or_default();
    let mut fixed = Vec::with_capacity(wanted.len());
    let (mut seen, mut bytes) = (BTreeSet::new(), 0);
    for (position, entry) in wanted.iter().enumerate() {
        let is_duplicate = if wanted.len() <= UNHASHED_MAX {
            wanted[..position].contains(entry)
        } else {
            !seen.insert(entry)
        };
        if is_duplicate {
            continue;
        }
        let before = fixed.len();
        match (&*entry.id.scheme, &*entry.id.id) {
            ("world", "anyone") => fixed.push(entry.clone()),
            ("auth", _) => {
                fixed.extend(
                    identities
                        .iter()
                        .filter(|identity| rules.is_authenticated(identity))
                        .map(|identity| Acl { perms: entry.perms, id: identity.clone() }),
                );
                if fixed.len() == before {
                    return Err(ErrorCode::INVALID_ACL);
                }
            }
            _ if rules.is_valid(&entry.id) => fixed.push(entry.clone()),
            _ => return Err(ErrorCode::INVALID_ACL),
        }
        bytes += fixed[before..].iter().map(encoded_bytes).sum::<usize>();
        if bytes > bytes_max {
            return Err(ErrorCode::INVALID_ACL);
        }
    }
    if fixed.is_empty() { Err(ErrorCode::INVALID_ACL) } else { Ok(fixed) }
}

/// Whether one of `identities` has one of the permissions `wanted` (A14). The caller handles `skipACL`.
#[inline]
pub fn allowed(acl: &[Acl<'_>], wanted: Perms, identities: &[Id<'_>]) -> bool {
    // Almost every node has the open ACL, which its address identifies without comparing text.
    let is_open = std::ptr::eq(acl.as_ptr().cast::<u8>(), OPEN_LIST.as_ptr().cast::<u8>());
    is_open && wanted.any(Perms::ALL) || allowed_by_entries(acl, wanted, identities)
}

fn allowed_by_entries(acl: &[Acl<'_>], wanted: Perms, identities: &[Id<'_>]) -> bool {
    if acl.is_empty() || identities.iter().any(|identity| identity.scheme == "super") {
        return true;
    }
    let mut granted = acl.iter().filter(|entry| entry.perms.any(wanted)).map(|entry| &entry.id);
    let is_anyone = |id: &Id<'_>| id.scheme == "world" && id.id == "anyone";
    let is_held = |id: &Id<'_>| identities.iter().any(|identity| matches(identity, id));
    if acl.len() <= UNHASHED_MAX || identities.len() <= UNHASHED_MAX {
        return granted.any(|id| is_anyone(id) || is_held(id));
    }
    // Comparing each of 40,000 entries with each of 256 identities would take 1 s. Most identities match only
    // an equal id, so those are compared by hash.
    let hash = |id: &Id<'_>| BuildHasherDefault::<DefaultHasher>::new().hash_one(id);
    let hashes: Vec<u64> = identities.iter().map(hash).collect();
    let wildcard_identities: Vec<_> =
        identities.iter().filter(|id| id.scheme == "ip" || **id == Id::new("sasl", "super")).collect();
    granted.any(|id| {
        is_anyone(id)
            || wildcard_identities.iter().any(|identity| matches(identity, id))
            || hashes.contains(&hash(id)) && is_held(id)
    })
}

/// Call this if [`allowed`] refuses: an entry `sasl:<anybody>` matches every client with a SASL login (A10).
pub fn allowed_any_sasl(
    anybody: Option<&str>,
    acl: &[Acl<'_>],
    wanted: Perms,
    identities: &[Id<'_>],
) -> bool {
    anybody.is_some_and(|name| {
        identities.iter().any(|identity| identity.scheme == "sasl")
            && acl.iter().any(|entry| entry.perms.any(wanted) && entry.id == Id::new("sasl", name))
    })
}

/// Whether a client's identity matches the id of an ACL entry.
fn matches(identity: &Id<'_>, expected: &Id<'_>) -> bool {
    identity.scheme == expected.scheme
        && match &*expected.scheme {
            "ip" => ip_matches(&identity.id, &expected.id),
            "digest" => identity.id.as_bytes().ct_eq(expected.id.as_bytes()).into(),
            // A10: the SASL user `super` matches every SASL id.
            "sasl" if identity.id == "super" => true,
            _ => identity.id == expected.id,
        }
}

/// A8: whether `address` lies in `range`, which is `address` or `address/bits`.
fn ip_matches(address: &str, range: &str) -> bool {
    address.parse().is_ok_and(|address| IpRange::parse(range).is_some_and(|range| range.contains(address)))
}

struct IpRange {
    base: IpAddr,
    prefix_bits: u32,
}

impl IpRange {
    fn parse(text: &str) -> Option<Self> {
        let (address, bits) =
            text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
        let base = ip_address(address)?;
        let bits_max = if base.is_ipv4() { 32 } else { 128 };
        let bits = bits.map_or(Some(bits_max), |bits| u32::try_from(bits.parse::<i32>().ok()?).ok())?;
        (bits <= bits_max).then_some(Self { base, prefix_bits: bits })
    }

    fn contains(&self, address: IpAddr) -> bool {
        let common_bits = match (self.base, address) {
            (IpAddr::V4(base), IpAddr::V4(address)) => (base.to_bits() ^ address.to_bits()).leading_zeros(),
            (IpAddr::V6(base), IpAddr::V6(address)) => (base.to_bits() ^ address.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_bits >= self.prefix_bits
    }
}

/// Parses an address as Apache 3.9.5 does in an ACL (A8). Each part may have a sign and leading zeros, so
/// `127.000.0.01` and `+1::` are valid. An IPv4 address inside an IPv6 address is invalid. Unlike Java, this
/// refuses the digits of other scripts.
fn ip_address(text: &str) -> Option<IpAddr> {
    if !text.contains(':') {
        let mut octets = [0; 4];
        let mut parts = text.split('.');
        for octet in &mut octets {
            *octet = u8::try_from(parts.next()?.parse::<i32>().ok()?).ok()?;
        }
        return parts.next().is_none().then(|| octets.into());
    }
    let mut segments = [0; 8];
    match text.split_once("::") {
        None => (parse_segments(&mut segments, text)? == 8).then_some(())?,
        Some((head, tail)) => {
            let head = if head.is_empty() { 0 } else { parse_segments(&mut segments, head)? };
            let mut tail_segments = [0; 8];
            let tail = if tail.is_empty() { 0 } else { parse_segments(&mut tail_segments, tail)? };
            (head + tail < 8).then_some(())?;
            segments[8 - tail..].copy_from_slice(&tail_segments[..tail]);
        }
    }
    Some(segments.into())
}

/// Parses colon-separated hexadecimal numbers of up to 4 characters into `segments`. Returns their count.
fn parse_segments(segments: &mut [u16; 8], text: &str) -> Option<usize> {
    let mut count = 0;
    for part in text.split(':') {
        let number = (part.len() <= 4).then(|| i32::from_str_radix(part, 16).ok())??;
        // A negative number counts with its last 16 bits, as in Java.
        *segments.get_mut(count)? = number as u16;
        count += 1;
    }
    Some(count)
}

/// A copy of the entry in which a digest id has its secret masked: `user:x` (OP10).
pub fn masked(entry: &Acl<'_>) -> Acl<'static> {
    let mut entry = entry.clone().into_owned();
    if entry.id.scheme == "digest"
        && let Some((user, _)) = entry.id.id.split_once(':')
    {
        entry.id.id = Cow::Owned(format!("{user}:x"));
    }
    entry
}

/// The estimated memory of an ACL in the tree's table: 96 bytes for the list, and 16 of overhead per entry.
pub(crate) fn acl_bytes(list: &[Acl<'_>]) -> u64 {
    let entries =
        list.iter().map(|entry| size_of::<Acl<'_>>() + 16 + entry.id.scheme.len() + entry.id.id.len());
    96 + entries.sum::<usize>() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(perms: i32, scheme: &'static str, id: &'static str) -> Acl<'static> {
        Acl { perms: Perms(perms), id: Id::new(scheme, id) }
    }

    /// A13. Danger: accepting an ACL that Java refuses creates a tree that Apache could not have.
    #[test]
    fn fix_up_follows_a13() {
        let rules = AclRules { extra_schemes: vec!["sasl".into()], ..AclRules::default() };
        let me = [Id::new("ip", "10.0.0.1"), Id::new("digest", "u:h"), Id::new("sasl", "bob")];
        let check = |wanted: &[Acl<'static>], expected: Result<Vec<Acl<'static>>, ErrorCode>| {
            assert_eq!(fix_up(&rules, Some(wanted), &me, usize::MAX), expected, "{wanted:?}");
        };
        let refused = Err(ErrorCode::INVALID_ACL);
        assert_eq!(fix_up(&rules, None, &me, usize::MAX), refused);
        check(&[], refused.clone());
        check(&[Acl::OPEN, Acl::OPEN], Ok(vec![Acl::OPEN]));
        check(&[acl(1, "world", "somebody")], refused.clone());
        check(&[acl(3, "auth", "ignored")], Ok(vec![acl(3, "digest", "u:h"), acl(3, "sasl", "bob")]));
        assert_eq!(fix_up(&rules, Some(&[acl(3, "auth", "")]), &me[..1], usize::MAX), refused);
        check(&[acl(1, "digest", "u:h:more")], refused.clone());
        check(&[acl(1, "digest", "u")], refused.clone());
        check(&[acl(1, "digest", "u:")], refused.clone());
        check(&[acl(1, "digest", "u:h")], Ok(vec![acl(1, "digest", "u:h")]));
        check(&[acl(1, "ip", "10.0.0.0/8"), Acl::OPEN], Ok(vec![acl(1, "ip", "10.0.0.0/8"), Acl::OPEN]));
        for wrong in ["10.0.0", "10.0.0.0/33", "10.0.0.0/x", "localhost", "::1/129", ""] {
            check(&[acl(1, "ip", wrong)], refused.clone());
        }
        check(&[acl(1, "super", "")], refused.clone());
        check(&[acl(1, "x509", "CN=a")], refused.clone());
        // A9: with the scheme `x509`, an id must be a valid distinguished name.
        let rules = AclRules { extra_schemes: vec!["x509".into()], ..AclRules::default() };
        let me = [Id::new("ip", "10.0.0.1"), Id::new("x509", "CN=me,C=DE")];
        let fixed = |entry: Acl<'static>| fix_up(&rules, Some(&[entry]), &me, usize::MAX);
        assert_eq!(fixed(acl(1, "x509", "CN=a")), Ok(vec![acl(1, "x509", "CN=a")]));
        assert_eq!(fixed(acl(1, "x509", "somebody")), refused);
        assert_eq!(fixed(acl(3, "auth", "")), Ok(vec![acl(3, "x509", "CN=me,C=DE")]));
    }

    /// A14, A8.
    #[test]
    fn permissions_are_granted_by_any_matching_entry() {
        let me = [Id::new("ip", "10.1.2.3"), Id::new("digest", "u:h")];
        for (list, wanted, expected) in [
            (vec![], Perms::ADMIN, true),
            (vec![Acl::OPEN], Perms::ADMIN, true),
            (vec![Acl::READ_ONLY], Perms::READ, true),
            (vec![Acl::READ_ONLY], Perms::WRITE, false),
            (vec![Acl::READ_ONLY], Perms::READ.or(Perms::ADMIN), true),
            (vec![acl(2, "digest", "u:h")], Perms::WRITE, true),
            (vec![acl(2, "digest", "u:other")], Perms::WRITE, false),
            (vec![acl(2, "ip", "10.1.2.3")], Perms::WRITE, true),
            (vec![acl(2, "ip", "10.1.0.0/16")], Perms::WRITE, true),
            (vec![acl(2, "ip", "10.2.0.0/16")], Perms::WRITE, false),
            (vec![acl(2, "ip", "0.0.0.0/0")], Perms::WRITE, true),
            (vec![acl(2, "ip", "::/0")], Perms::WRITE, false),
        ] {
            assert_eq!(allowed(&list, wanted, &me), expected, "{list:?} {wanted:?}");
        }
        assert!(allowed(&OPEN_LIST, Perms::ADMIN, &[]));
        assert!(allowed(&[acl(0, "digest", "x:y")], Perms::ADMIN, &[Id::new("super", "")]));
        assert!(ip_matches("2001:db8::1", "2001:db8::/32"));
        assert!(!ip_matches("2001:db9::1", "2001:db8::/32"));
    }

    /// A8: addresses are parsed as in Apache 3.9.5, also in an ACL that this server has not validated.
    #[test]
    fn addresses_are_read_as_apache_reads_them() {
        for (text, expected) in [
            ("127.0.0.01", "127.0.0.1"),
            ("127.000.000.001", "127.0.0.1"),
            ("0000127.0.0.1", "127.0.0.1"),
            ("+127.0.0.1", "127.0.0.1"),
            ("-0.0.0.1", "0.0.0.1"),
            ("+1::", "1::"),
            ("-1::", "ffff::"),
            ("-ff::2", "ff01::2"),
            ("::", "::"),
            ("2001:DB8::1", "2001:db8::1"),
            ("1:2:3:4:5:6:7::", "1:2:3:4:5:6:7:0"),
            ("::2:3:4:5:6:7:8", "0:2:3:4:5:6:7:8"),
            ("1:2:3:4:5:6:7:8", "1:2:3:4:5:6:7:8"),
        ] {
            assert_eq!(ip_address(text), Some(expected.parse().unwrap()), "{text}");
        }
        for wrong in [
            "",
            "1",
            "1.2.3",
            "1.2.3.",
            "1.2.3.4.5",
            "256.0.0.1",
            "-1.0.0.1",
            "1.2.3.+",
            "127.0.0.1%lo",
            " 1.2.3.4",
            "::1.2.3.4",
            "::ffff:1.2.3.4",
            "1:2:3:4:5:6:1.2.3.4",
            "00001::",
            "12345::",
            "::g",
            "::1%lo",
            "[::1]",
            "1:2:3:4:5:6:7:8:9",
            "1:2:3:4:5:6:7",
            "1::2::3",
            ":::",
            ":1::",
            "1:",
            ":",
            "1:2:3:4::5:6:7:8",
            "\u{661}::",
        ] {
            assert_eq!(ip_address(wrong), None, "{wrong}");
        }
        assert!(ip_matches("127.0.0.1", "127.0.0.01"));
        assert!(ip_matches("127.0.0.1", "126.00.0.0/+07"));
        assert!(ip_matches("127.0.0.1", "1.2.3.4/-0"));
        assert!(!ip_matches("127.0.0.1", "127.0.0.1/-1"));
    }
}
