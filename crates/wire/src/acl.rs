//! Access control lists (rows J8, J9).

use crate::jute::{self, DecodeError, Decoder};
use bytes::BufMut;
use std::{borrow::Cow, net::IpAddr};

/// Permission bits of an ACL entry.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct Perms(pub i32);

impl Perms {
    /// getData, getChildren, exists.
    pub const READ: Self = Self(1);
    /// setData.
    pub const WRITE: Self = Self(2);
    /// create a child.
    pub const CREATE: Self = Self(4);
    /// delete a child.
    pub const DELETE: Self = Self(8);
    /// setACL.
    pub const ADMIN: Self = Self(16);
    /// All five.
    pub const ALL: Self = Self(31);
    /// The letter of each permission, in zkCli's order.
    pub const LETTERS: [(char, Self); 5] =
        [('c', Self::CREATE), ('d', Self::DELETE), ('r', Self::READ), ('w', Self::WRITE), ('a', Self::ADMIN)];

    /// The permissions as zkCli prints them, such as `cdrwa`.
    pub fn letters(self) -> String {
        Self::LETTERS.iter().filter(|(_, bit)| self.any(*bit)).map(|(letter, _)| letter).collect()
    }

    /// Whether any bit of `wanted` is granted (A14).
    pub const fn any(self, wanted: Self) -> bool {
        self.0 & wanted.0 != 0
    }

    /// The permissions of both sets.
    pub const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// An address as Java prints it. IPv6 has all eight groups (`0:0:0:0:0:0:0:1`), and an IPv4-mapped address is
/// printed as IPv4.
pub fn address_text(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|group| format!("{group:x}")).join(":"),
    }
}

/// An identity: a scheme such as `ip` or `digest` and a name within it.
///
/// Ordered so that lists of them can be compared and interned.
#[derive(Clone, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct Id<'a> {
    /// `world`, `ip`, `digest`, `auth`, `sasl`, `x509`, `super` ...
    pub scheme: Cow<'a, str>,
    /// The name within the scheme.
    pub id: Cow<'a, str>,
}

impl<'a> Id<'a> {
    /// Bytes of the smallest encoded `Id`: two empty strings.
    pub const ENCODED_BYTES_MIN: usize = 8;

    /// An id that borrows both parts.
    pub const fn new(scheme: &'a str, id: &'a str) -> Self {
        Self { scheme: Cow::Borrowed(scheme), id: Cow::Borrowed(id) }
    }

    /// The implicit identity of a connection from `address` (A8): scheme `ip`, and the address as Java writes
    /// it.
    pub fn of_address(address: IpAddr) -> Id<'static> {
        Id { scheme: Cow::Borrowed("ip"), id: Cow::Owned(address_text(address)) }
    }

    /// Reads {scheme, id}. A null part is read as empty, which no provider accepts (-114). A null id is an
    /// error for the schemes whose ids Java parses, because Java throws an exception there (-5).
    pub fn decode(decoder: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        let scheme = decoder.string("Id.scheme")?.unwrap_or_default();
        let id = match &*scheme {
            "world" | "digest" | "ip" => decoder.text("Id.id")?,
            _ => decoder.string("Id.id")?.unwrap_or_default(),
        };
        Ok(Self { scheme, id })
    }

    /// Writes {scheme, id}.
    pub fn encode(&self, out: &mut impl BufMut) {
        jute::put_text(out, &self.scheme);
        jute::put_text(out, &self.id);
    }

    /// Copies the strings that the id borrows.
    pub fn into_owned(self) -> Id<'static> {
        Id { scheme: Cow::Owned(self.scheme.into_owned()), id: Cow::Owned(self.id.into_owned()) }
    }
}

/// One entry of an access control list.
#[derive(Clone, PartialEq, Eq, Hash, Debug, PartialOrd, Ord)]
pub struct Acl<'a> {
    /// The permissions granted.
    pub perms: Perms,
    /// The identity that has them.
    pub id: Id<'a>,
}

impl<'a> Acl<'a> {
    /// Bytes of the smallest encoded entry.
    pub const ENCODED_BYTES_MIN: usize = 4 + Id::ENCODED_BYTES_MIN;

    /// `world:anyone` with every permission (`OPEN_ACL_UNSAFE`).
    pub const OPEN: Acl<'static> = Acl { perms: Perms::ALL, id: Id::new("world", "anyone") };
    /// A list of [`Acl::OPEN`] alone, encoded.
    pub const OPEN_LIST_BYTES: &'static [u8; 27] = b"\0\0\0\x01\0\0\0\x1f\0\0\0\x05world\0\0\0\x06anyone";
    /// `world:anyone` with READ (`READ_ACL_UNSAFE`).
    pub const READ_ONLY: Acl<'static> = Acl { perms: Perms::READ, id: Id::new("world", "anyone") };

    /// Reads {perms, id}.
    #[inline]
    pub fn decode(decoder: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        // Most creates have the open ACL. Comparing its bytes is faster than validating its two strings.
        if decoder.skip_if(b"\0\0\0\x1f\0\0\0\x05world\0\0\0\x06anyone") {
            return Ok(Acl::OPEN);
        }
        Ok(Self { perms: Perms(decoder.i32("ACL.perms")?), id: Id::decode(decoder)? })
    }

    /// Reads a vector of entries; null reads as `None`.
    pub fn decode_list(decoder: &mut Decoder<'a>) -> Result<Option<Vec<Self>>, DecodeError> {
        let Some(count) = decoder.count(Self::ENCODED_BYTES_MIN, "vector<ACL>")? else { return Ok(None) };
        // `count` was checked against the remaining input, so this allocation is bounded.
        let mut list = Vec::with_capacity(count);
        for _ in 0..count {
            list.push(Self::decode(decoder)?);
        }
        Ok(Some(list))
    }

    /// Writes {perms, id}.
    pub fn encode(&self, out: &mut impl BufMut) {
        out.put_i32(self.perms.0);
        self.id.encode(out);
    }

    /// Writes a vector of entries.
    pub fn encode_list(list: &[Self], out: &mut impl BufMut) {
        jute::put_count(out, list.len());
        for acl in list {
            acl.encode(out);
        }
    }

    /// Writes a vector of entries, or null.
    pub(crate) fn encode_nullable_list(list: Option<&[Self]>, out: &mut Vec<u8>) {
        match list {
            Some(list) => Self::encode_list(list, out),
            None => out.put_i32(-1),
        }
    }

    /// Copies the strings that the entry borrows.
    pub fn into_owned(self) -> Acl<'static> {
        Acl { perms: self.perms, id: self.id.into_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: the fast path mistakes a similar entry for the open one, and opens a node to everybody.
    #[test]
    fn only_the_open_entry_reads_as_open() {
        let mut list = Vec::new();
        Acl::encode_list(&[Acl::OPEN], &mut list);
        assert_eq!(list, Acl::OPEN_LIST_BYTES);
        let like = |perms, scheme, id| Acl { perms, id: Id::new(scheme, id) };
        let others = [like(Perms::ALL, "world", "anyone2"), like(Perms::ALL, "world", "anyonE")];
        for acl in
            [Acl::OPEN, Acl::READ_ONLY, like(Perms(0x11f), "world", "anyone")].into_iter().chain(others)
        {
            let mut bytes = Vec::new();
            acl.encode(&mut bytes);
            let mut decoder = Decoder::new(&bytes);
            assert_eq!((Acl::decode(&mut decoder), decoder.remaining()), (Ok(acl), 0));
            assert!(Acl::decode(&mut Decoder::new(&bytes[..bytes.len() - 1])).is_err());
        }
    }

    /// Danger: a client looks for its own address in an ACL or a whoAmI reply, and finds another spelling
    /// than Java's.
    #[test]
    fn addresses_are_written_as_java_does() {
        let check = |address: &str, expected: &str| {
            assert_eq!(Id::of_address(address.parse().unwrap()), Id::new("ip", expected));
        };
        check("::1", "0:0:0:0:0:0:0:1");
        check("2001:db8::a:0:ff", "2001:db8:0:0:0:a:0:ff");
        check("::ffff:10.0.0.1", "10.0.0.1");
        check("127.0.0.1", "127.0.0.1");
    }
}
