//! Certificates: the fields that are needed here, and a subject as an identity of the scheme `x509` (A9).
//!
//! The subject is printed as Java's `X500Principal.getName()` prints it, letter for letter, because ACLs
//! compare text.

use super::{
    der::{Elements, tag},
    names,
};
use time::{Date, Month, OffsetDateTime, PrimitiveDateTime, Time};

/// A certificate's fields, which borrow from its DER encoding.
#[derive(Clone, Copy, Debug)]
pub struct Certificate<'a> {
    /// The X.509 version, 1 to 3.
    pub version: u32,
    /// The bytes that the issuer signed.
    pub signed: &'a [u8],
    /// The signature algorithm: the content of an AlgorithmIdentifier.
    pub(crate) signature_algorithm: &'a [u8],
    /// The signature.
    pub(crate) signature: &'a [u8],
    /// The issuer's name, as a sequence of parts.
    pub issuer: &'a [u8],
    /// The start of the validity period.
    pub begin: OffsetDateTime,
    /// The end of the validity period.
    pub end: OffsetDateTime,
    /// The subject's name, as a sequence of parts.
    pub subject: &'a [u8],
    /// The content of the key's AlgorithmIdentifier.
    pub(crate) key_algorithm: &'a [u8],
    /// The public key.
    pub key: &'a [u8],
    /// The content of its serial number.
    pub(crate) serial: &'a [u8],
    extensions: Elements<'a>,
}

/// One extension of a certificate or a CRL.
#[derive(Clone, Copy, Debug)]
pub(crate) struct X509Extension<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) is_critical: bool,
    pub(crate) value: Elements<'a>,
}

impl<'a> X509Extension<'a> {
    /// Parses a list of extensions; `None` if one is malformed.
    pub(crate) fn all(mut list: Elements<'a>) -> Option<Vec<Self>> {
        let mut all = Vec::new();
        while !list.is_empty() {
            let mut fields = list.open(tag::SEQUENCE)?;
            let (name, is_critical) = (fields.content(tag::OID)?, fields.flag(tag::BOOLEAN));
            all.push(Self { name, is_critical, value: fields.open(tag::OCTET_STRING)? });
        }
        Some(all)
    }
}

/// The uses that a certificate's extensions permit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Uses {
    /// The certificate may issue others (basicConstraints and keyUsage). Versions 1 and 2 lack these extensions, and may issue if
    /// self-signed.
    pub issues: bool,
    /// The certificate may authenticate a client (keyUsage and extendedKeyUsage), and has no unknown critical extension.
    pub identifies_clients: bool,
    /// The same for authenticating a server.
    pub identifies_servers: bool,
}

/// The extension subjectAltName.
pub(super) const ALTERNATIVE_NAME: &[u8] = &[0x55, 0x1d, 0x11];

impl<'a> Certificate<'a> {
    /// Parses a certificate in DER; `None` if it is malformed.
    pub fn parse(der: &'a [u8]) -> Option<Self> {
        let mut outer = Elements::new(der).open(tag::SEQUENCE)?;
        let signed = outer.next().filter(|element| element.tag == tag::SEQUENCE)?;
        let signature_algorithm = outer.content(tag::SEQUENCE)?;
        let signature = bits(outer.content(tag::BIT_STRING)?)?;
        let mut fields = Elements::new(signed.content);
        let version = match fields.open(tag::CONTEXT_0) {
            Some(mut version) => version.number()?.checked_add(1)?,
            None => 1,
        };
        let serial = fields.content(tag::INTEGER)?;
        let _algorithm_again = fields.content(tag::SEQUENCE)?;
        let issuer = fields.content(tag::SEQUENCE)?;
        let mut validity = fields.open(tag::SEQUENCE)?;
        let (begin, end) = (parse_time(&mut validity)?, parse_time(&mut validity)?);
        let subject = fields.content(tag::SEQUENCE)?;
        let key_info = fields.next().filter(|element| element.tag == tag::SEQUENCE)?;
        let mut key = Elements::new(key_info.content);
        let key_algorithm = key.content(tag::SEQUENCE)?;
        let key = bits(key.content(tag::BIT_STRING)?)?;
        let mut extensions = Elements::new(&[]);
        for field in fields {
            if field.tag == tag::CONTEXT_3 {
                extensions = Elements::new(field.content).open(tag::SEQUENCE)?;
            }
        }
        let signed = signed.whole;
        Some(Self {
            version,
            signed,
            signature_algorithm,
            signature,
            issuer,
            begin,
            end,
            subject,
            key_algorithm,
            key,
            serial,
            extensions,
        })
    }

    /// Its extensions; `None` if one is malformed.
    pub(crate) fn extensions(&self) -> Option<Vec<X509Extension<'a>>> {
        X509Extension::all(self.extensions)
    }

    /// The entries of its subjectAltName, of which there may be none; `None` if an extension is malformed.
    pub(super) fn alternative_names(&self) -> Option<Elements<'a>> {
        match self.extensions()?.into_iter().find(|extension| extension.name == ALTERNATIVE_NAME) {
            Some(mut extension) => extension.value.open(tag::SEQUENCE),
            None => Some(Elements::new(&[])),
        }
    }

    /// The subject as Java prints it; `None` if it is malformed.
    pub fn subject_name(&self) -> Option<String> {
        names::printed(self.subject)
    }
}

/// The bytes of a BIT STRING, whose first byte says how many bits of the last one do not count.
pub(crate) fn bits(content: &[u8]) -> Option<&[u8]> {
    content.split_first().map(|(_, bytes)| bytes)
}

/// Parses the next element as a time. Two-digit years mean 1950 to 2049 (RFC 5280, 4.1.2.5).
pub(crate) fn parse_time(elements: &mut Elements<'_>) -> Option<OffsetDateTime> {
    let element = elements.next()?;
    let text = std::str::from_utf8(element.content).ok()?.strip_suffix('Z')?;
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let (year, rest) = match element.tag {
        tag::UTC_TIME => {
            let year: i32 = text.get(..2)?.parse().ok()?;
            (if year < 50 { 2000 + year } else { 1900 + year }, text.get(2..)?)
        }
        tag::GENERALIZED_TIME => (text.get(..4)?.parse().ok()?, text.get(4..)?),
        _ => return None,
    };
    let two_digits = |at: usize| rest.get(at..at + 2)?.parse::<u8>().ok();
    let date = Date::from_calendar_date(year, Month::try_from(two_digits(0)?).ok()?, two_digits(2)?).ok()?;
    let time = Time::from_hms(two_digits(4)?, two_digits(6)?, two_digits(8)?).ok()?;
    Some(PrimitiveDateTime::new(date, time).assume_utc())
}
