//! Certificates: the fields that are needed here, and a subject as an identity of the scheme `x509` (A9).
//!
//! The subject is printed as Java's `X500Principal.getName()` prints it, letter for letter, for access lists compare text.

use super::der::{Elements, dotted, tag};
use time::{Date, Month, OffsetDateTime, PrimitiveDateTime, Time};

/// A certificate's fields, in its own bytes.
#[derive(Clone, Copy, Debug)]
pub struct Certificate<'a> {
    /// 1 to 3.
    pub version: u32,
    /// What its issuer has signed.
    pub signed: &'a [u8],
    /// How: the content of an AlgorithmIdentifier.
    pub signature_algorithm: &'a [u8],
    /// The signature.
    pub signature: &'a [u8],
    /// The issuer's name, as a sequence of parts.
    pub issuer: &'a [u8],
    /// From when on it is valid.
    pub begin: OffsetDateTime,
    /// Until when.
    pub end: OffsetDateTime,
    /// The name of whom it is about, as a sequence of parts.
    pub subject: &'a [u8],
    /// The public key with its algorithm: a whole SubjectPublicKeyInfo.
    pub key_info: &'a [u8],
    /// The content of the key's AlgorithmIdentifier.
    pub key_algorithm: &'a [u8],
    /// The public key.
    pub key: &'a [u8],
    extensions: Elements<'a>,
}

/// What a certificate may be used for, by its extensions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Uses {
    /// It may issue others (basicConstraints and keyUsage). Those of version 1 and 2 do not say, and may.
    pub issues: bool,
    /// It says `CA:true`.
    pub is_authority: bool,
    /// It may prove who a client is (keyUsage and extendedKeyUsage), and has no critical extension that is unknown here.
    pub identifies_clients: bool,
    /// The same of a server.
    pub identifies_servers: bool,
}

/// The extension subjectAltName.
const ALTERNATIVE_NAME: &[u8] = &[0x55, 0x1d, 0x11];

impl<'a> Certificate<'a> {
    /// Reads one; `None` if it is malformed.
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
        let _serial_number = fields.content(tag::INTEGER)?;
        let _algorithm_again = fields.content(tag::SEQUENCE)?;
        let issuer = fields.content(tag::SEQUENCE)?;
        let mut validity = fields.open(tag::SEQUENCE)?;
        let (begin, end) = (moment(&mut validity)?, moment(&mut validity)?);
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
        let key_info = key_info.whole;
        Some(Self {
            version,
            signed,
            signature_algorithm,
            signature,
            issuer,
            begin,
            end,
            subject,
            key_info,
            key_algorithm,
            key,
            extensions,
        })
    }

    /// What it may be used for; `None` if an extension is malformed.
    pub fn uses(&self) -> Option<Uses> {
        const KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x0f];
        const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];
        const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x25];
        const ANY_PURPOSE: &[u8] = &[0x55, 0x1d, 0x25, 0x00];
        const SERVER: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x01];
        const CLIENT: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x02];
        const DIGITAL_SIGNATURE: u8 = 0x80;
        const CERTIFICATE_SIGN: u8 = 0x04;
        let (mut is_authority, mut may_sign_others, mut identifies) = (false, true, true);
        let (mut is_for_clients, mut is_for_servers) = (true, true);
        let mut extensions = self.extensions;
        while !extensions.is_empty() {
            let mut extension = extensions.open(tag::SEQUENCE)?;
            let name = extension.content(tag::OID)?;
            let is_critical = extension.content(tag::BOOLEAN).is_some_and(|value| value != [0]);
            let mut value = Elements::new(extension.content(tag::OCTET_STRING)?);
            match name {
                BASIC_CONSTRAINTS => {
                    let mut constraints = value.open(tag::SEQUENCE)?;
                    is_authority = constraints.content(tag::BOOLEAN).is_some_and(|value| value != [0]);
                }
                KEY_USAGE => {
                    let uses = bits(value.content(tag::BIT_STRING)?)?.first().copied().unwrap_or(0);
                    may_sign_others = uses & CERTIFICATE_SIGN != 0;
                    identifies &= uses & DIGITAL_SIGNATURE != 0;
                }
                EXTENDED_KEY_USAGE => {
                    let purposes = value.open(tag::SEQUENCE)?;
                    let has =
                        |wanted| { purposes }.any(|purpose| [wanted, ANY_PURPOSE].contains(&purpose.content));
                    is_for_clients &= has(CLIENT);
                    is_for_servers &= has(SERVER);
                }
                ALTERNATIVE_NAME => {}
                _ => identifies &= !is_critical,
            }
        }
        // Old roots cannot say what they are for. What another one has signed is no root.
        let issues = (self.version < 3 && self.subject == self.issuer) || (is_authority && may_sign_others);
        Some(Uses {
            issues,
            is_authority,
            identifies_clients: identifies && is_for_clients,
            identifies_servers: identifies && is_for_servers,
        })
    }

    /// The entries of its subjectAltName, of which there may be none; `None` if an extension is malformed.
    pub(super) fn alternative_names(&self) -> Option<Elements<'a>> {
        let mut extensions = self.extensions;
        while !extensions.is_empty() {
            let mut extension = extensions.open(tag::SEQUENCE)?;
            if extension.content(tag::OID)? == ALTERNATIVE_NAME {
                let _is_critical = extension.content(tag::BOOLEAN);
                return extension.open(tag::OCTET_STRING)?.open(tag::SEQUENCE);
            }
        }
        Some(extensions)
    }

    /// The subject as Java prints it; `None` if it is malformed.
    pub fn subject_name(&self) -> Option<String> {
        name(self.subject)
    }
}

/// The bytes of a BIT STRING, whose first byte says how many bits of the last one do not count.
fn bits(content: &[u8]) -> Option<&[u8]> {
    content.split_first().map(|(_, bytes)| bytes)
}

/// The next element, as a moment: two digits of a year are those of 1950 to 2049 (RFC 5280, 4.1.2.5).
fn moment(elements: &mut Elements<'_>) -> Option<OffsetDateTime> {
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
    let two = |at: usize| rest.get(at..at + 2)?.parse::<u8>().ok();
    let date = Date::from_calendar_date(year, Month::try_from(two(0)?).ok()?, two(2)?).ok()?;
    let time = Time::from_hms(two(4)?, two(6)?, two(8)?).ok()?;
    Some(PrimitiveDateTime::new(date, time).assume_utc())
}

/// A name in the form of RFC 2253 as Java writes it: the last part first, few types by name, the others by number with their
/// value in hexadecimal.
fn name(sequence: &[u8]) -> Option<String> {
    let mut parts = Vec::new();
    let mut sets = Elements::new(sequence);
    while !sets.is_empty() {
        let mut set = sets.open(tag::SET)?;
        let mut values = Vec::new();
        while !set.is_empty() {
            let mut pair = set.open(tag::SEQUENCE)?;
            values.push(value(pair.content(tag::OID)?, pair)?);
        }
        parts.push(values.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

/// `CN=...`: `AVA.toRFC2253String` of Java 17.
fn value(kind: &[u8], mut pair: Elements<'_>) -> Option<String> {
    /// UTF8String, PrintableString, T61String, IA5String, GeneralString, UniversalString, BMPString.
    const TEXTS: [u8; 7] = [0x0c, 0x13, 0x14, 0x16, 0x1b, 0x1c, 0x1e];
    let element = pair.next()?;
    let keyword = match kind {
        [0x55, 0x04, 0x03] => Some("CN"),
        [0x55, 0x04, 0x06] => Some("C"),
        [0x55, 0x04, 0x07] => Some("L"),
        [0x55, 0x04, 0x08] => Some("ST"),
        [0x55, 0x04, 0x09] => Some("STREET"),
        [0x55, 0x04, 0x0a] => Some("O"),
        [0x55, 0x04, 0x0b] => Some("OU"),
        [0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 0x01, 0x19] => Some("DC"),
        [0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 0x01, 0x01] => Some("UID"),
        _ => None,
    };
    let Some(keyword) = keyword.filter(|_| TEXTS.contains(&element.tag)) else {
        let kind = keyword.map_or_else(|| dotted(kind), |keyword| Some(keyword.to_owned()))?;
        let hex: String = element.whole.iter().map(|byte| format!("{byte:02x}")).collect();
        return Some(format!("{kind}=#{hex}"));
    };
    // Java takes the bytes for UTF-8 whatever the tag says.
    let text = String::from_utf8_lossy(element.content);
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => escaped.extend(['\\', char]),
            '\0' => escaped.push_str("\\00"),
            _ => escaped.push(char),
        }
    }
    let is_blank = |char: char| char == ' ' || char == '\r';
    let inner = escaped.trim_matches(is_blank);
    let lead = escaped.len() - escaped.trim_start_matches(is_blank).len();
    let mut shown = format!("{keyword}=");
    for (at, char) in escaped.char_indices() {
        if at < lead || at >= lead + inner.len() {
            shown.push('\\');
        }
        shown.push(char);
    }
    Some(shown)
}
