//! The rules for a chain of certificates (RFC 5280, 6.1), as Java's PKIX validator applies them for Apache's
//! server. Signatures and revocation are checked in `trust.rs`, which also finds the chain.
//!
//! For a trust anchor (a CA in the trust store), Java checks only that it is a CA, and ignores its dates, path length and
//! purposes. Three rules are stricter here, and docs/reference/differences.md lists them: a version 1 certificate is a CA only if it is
//! self-signed, an anchor's name constraints apply, and a name is excluded in every string type.

mod constraints;
mod policies;

use super::{
    der::{Elements, dotted, tag},
    names::{self, Canonical},
    x509::{ALTERNATIVE_NAME, Certificate, Uses, X509Extension, bits},
};
use time::OffsetDateTime;

const KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x0f];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];
const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x1e];
const POLICIES: &[u8] = &[0x55, 0x1d, 0x20];
const POLICY_MAPPINGS: &[u8] = &[0x55, 0x1d, 0x21];
const POLICY_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x24];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x25];
const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x36];
const NETSCAPE_TYPE: &[u8] = &[0x60, 0x86, 0x48, 0x01, 0x86, 0xf8, 0x42, 0x01, 0x01];

/// The extensions that may be critical.
const SUPPORTED_CRITICAL: [&[u8]; 9] = [
    KEY_USAGE,
    ALTERNATIVE_NAME,
    BASIC_CONSTRAINTS,
    NAME_CONSTRAINTS,
    POLICIES,
    POLICY_MAPPINGS,
    POLICY_CONSTRAINTS,
    EXTENDED_KEY_USAGE,
    INHIBIT_ANY_POLICY,
];

/// Bits of keyUsage.
const DIGITAL_SIGNATURE: u8 = 0x80;
const CERTIFICATE_SIGN: u8 = 0x04;
const CRL_SIGN: u8 = 0x02;

/// Purposes of extendedKeyUsage. Java takes Microsoft's and Netscape's Server Gated Crypto for serverAuth.
const ANY_PURPOSE: &[u8] = &[0x55, 0x1d, 0x25, 0x00];
const CLIENT_PURPOSES: &[&[u8]] = &[ANY_PURPOSE, &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x02]];
const SERVER_PURPOSES: &[&[u8]] = &[
    ANY_PURPOSE,
    &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x01],
    &[0x2b, 0x06, 0x01, 0x04, 0x01, 0x82, 0x37, 0x0a, 0x03, 0x03],
    &[0x60, 0x86, 0x48, 0x01, 0x86, 0xf8, 0x42, 0x04, 0x01],
];

/// The role in which a certificate is presented.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TlsRole {
    Client,
    Server,
}

/// The kind of a refusal, which decides the TLS alert.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Defect {
    Dates,
    Issuer,
    Purpose,
    Revoked,
    Host,
    Other,
}

/// Why a certificate is refused: which one, what is wrong with it, and the fix.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct Rejection {
    pub(crate) defect: Defect,
    pub(crate) text: String,
}

impl Rejection {
    /// `rest` continues a sentence that begins with the certificate.
    pub(crate) fn of(certificate: &Certificate<'_>, defect: Defect, rest: &str) -> Self {
        Self { defect, text: format!("the certificate {} {rest}", names::logged(certificate.subject)) }
    }
}

/// A certificate with its parsed extensions.
#[derive(Debug)]
pub(crate) struct ParsedCertificate<'a> {
    pub(crate) fields: Certificate<'a>,
    /// The subject and the issuer, in the form in which names are compared.
    pub(crate) subject: Canonical,
    pub(crate) issuer: Canonical,
    extensions: Vec<X509Extension<'a>>,
}

impl<'a> ParsedCertificate<'a> {
    pub(crate) fn of(certificate: &Certificate<'a>) -> Result<Self, Rejection> {
        let [subject, issuer] = [certificate.subject, certificate.issuer].map(names::canonical);
        let mut parsed = Self { fields: *certificate, subject, issuer, extensions: Vec::new() };
        parsed.extensions = certificate.extensions().ok_or_else(|| parsed.malformed("an extension"))?;
        parsed.extensions.sort_unstable_by_key(|extension| extension.name);
        if parsed.extensions.windows(2).any(|pair| pair[0].name == pair[1].name) {
            return Err(parsed.refusal(Defect::Other, "has one extension twice: reissue it"));
        }
        match certificate.subject_name() {
            Some(_) => Ok(parsed),
            None => Err(parsed.malformed("a subject")),
        }
    }

    pub(crate) fn extension(&self, name: &[u8]) -> Option<X509Extension<'a>> {
        self.extensions.iter().find(|extension| extension.name == name).copied()
    }

    pub(crate) fn refusal(&self, defect: Defect, rest: &str) -> Rejection {
        Rejection::of(&self.fields, defect, rest)
    }

    fn malformed(&self, part: &str) -> Rejection {
        self.refusal(Defect::Other, &format!("has {part} that cannot be read: reissue it"))
    }

    fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    /// Whether an extension that is a BIT STRING allows something. One that is absent allows all, a malformed one nothing.
    fn allows(&self, name: &[u8], bit: u8) -> bool {
        self.extension(name).is_none_or(|mut extension| {
            let flags = extension.value.content(tag::BIT_STRING).and_then(bits);
            flags.and_then(<[u8]>::first).is_some_and(|flags| flags & bit != 0)
        })
    }

    /// How many authorities may follow it in a chain; `None` if it is no authority.
    fn path_length(&self) -> Option<u32> {
        let mut constraints: Elements<'_> = self.extension(BASIC_CONSTRAINTS)?.value.open(tag::SEQUENCE)?;
        let is_authority = constraints.flag(tag::BOOLEAN) && self.fields.version >= 3;
        is_authority.then(|| constraints.number().unwrap_or(u32::MAX))
    }

    /// Whether its basicConstraints have `CA:true`.
    pub(crate) fn is_authority(&self) -> bool {
        self.path_length().is_some()
    }

    pub(crate) fn may_sign_crls(&self) -> bool {
        self.allows(KEY_USAGE, CRL_SIGN)
    }

    /// Checks that the certificate may issue others as an intermediate CA.
    fn check_issuer(&self) -> Result<(), Rejection> {
        let missing = if !self.is_authority() {
            "basicConstraints=CA:true"
        } else if !self.allows(KEY_USAGE, CERTIFICATE_SIGN) {
            "keyCertSign in its keyUsage"
        } else {
            return Ok(());
        };
        let rest =
            format!("may not issue others, for it lacks {missing}: add that, or use another authority");
        Err(self.refusal(Defect::Issuer, &rest))
    }

    /// Checks that a certificate in the trust store may issue certificates. Old roots have no extension for that, but a trusted
    /// version 1 client certificate must not be able to issue certificates for other identities.
    pub(crate) fn check_anchor(&self) -> Result<(), Rejection> {
        if self.fields.version < 3 && self.is_self_issued() { Ok(()) } else { self.check_issuer() }
    }

    pub(crate) fn check_dates(&self, now: OffsetDateTime) -> Result<(), Rejection> {
        let rest = if now > self.fields.end {
            format!("has expired, it was valid until {}: renew it", self.fields.end.date())
        } else if now < self.fields.begin {
            let (hour, minute, _) = self.fields.begin.to_hms();
            let date = self.fields.begin.date();
            format!(
                "is valid only from {date} {hour:02}:{minute:02} UTC on: check this machine's clock and its issuer's"
            )
        } else {
            return Ok(());
        };
        Err(self.refusal(Defect::Dates, &rest))
    }

    pub(crate) fn check_critical(&self) -> Result<(), Rejection> {
        let is_unknown = |extension: &&X509Extension<'_>| {
            extension.is_critical && !SUPPORTED_CRITICAL.contains(&extension.name)
        };
        let Some(extension) = self.extensions.iter().find(is_unknown) else { return Ok(()) };
        let name = names::quoted(&dotted(extension.name).unwrap_or_default());
        let rest =
            format!("has the critical extension {name}, which is not supported: issue it without `critical`");
        Err(self.refusal(Defect::Other, &rest))
    }

    /// Checks that the certificate may authenticate a client or a server, as `role` requires (`EndEntityChecker`).
    fn check_role(&self, role: TlsRole) -> Result<(), Rejection> {
        let (name, purposes, netscape_bit) = match role {
            TlsRole::Client => ("client", CLIENT_PURPOSES, 0x80),
            TlsRole::Server => ("server", SERVER_PURPOSES, 0x40),
        };
        let has_purpose = self.extension(EXTENDED_KEY_USAGE).is_none_or(|mut extension| {
            extension
                .value
                .open(tag::SEQUENCE)
                .into_iter()
                .flatten()
                .any(|purpose| purposes.contains(&purpose.content))
        });
        let missing = if !self.allows(KEY_USAGE, DIGITAL_SIGNATURE) {
            "digitalSignature in its keyUsage".to_owned()
        } else if !has_purpose {
            format!("{name}Auth in its extendedKeyUsage")
        } else if !self.allows(NETSCAPE_TYPE, netscape_bit) {
            format!("{name} in its nsCertType")
        } else {
            return Ok(());
        };
        Err(self.refusal(Defect::Purpose, &format!("is not for a TLS {name}: issue it with {missing}")))
    }
}

impl Certificate<'_> {
    /// Java does not parse a certificate that fails this check, even a trusted one (`X509CertInfo`; RFC 5280, 4.1.2.4 and 4.1.2.6).
    pub(crate) fn check_empty_names(&self) -> Result<(), Rejection> {
        let has_critical_names = || {
            let mut extensions = self.extensions().into_iter().flatten();
            extensions.any(|extension| extension.name == ALTERNATIVE_NAME && extension.is_critical)
                && self.alternative_names().is_some_and(|names| !names.is_empty())
        };
        let rest = if self.issuer.is_empty() {
            "has an empty issuer name: use an authority that has a subject"
        } else if self.subject.is_empty() && !has_critical_names() {
            "has an empty subject and no critical subjectAltName: issue it with a subject"
        } else {
            return Ok(());
        };
        Err(Rejection::of(self, Defect::Other, rest))
    }

    /// The permitted uses; `None` if an extension is malformed.
    pub fn uses(&self) -> Option<Uses> {
        let parsed = ParsedCertificate::of(self).ok()?;
        let identifies = |role| parsed.check_critical().is_ok() && parsed.check_role(role).is_ok();
        Some(Uses {
            issues: parsed.check_anchor().is_ok(),
            identifies_clients: identifies(TlsRole::Client),
            identifies_servers: identifies(TlsRole::Server),
        })
    }
}

/// Checks a chain whose signatures are good. `chain` begins with the certificate that `anchor` has issued and ends with the leaf.
pub(crate) fn check_chain(
    anchor: &ParsedCertificate<'_>,
    chain: &[&ParsedCertificate<'_>],
    role: TlsRole,
    now: OffsetDateTime,
) -> Result<(), Rejection> {
    let (leaf, intermediates) = chain.split_last().expect("a chain has a leaf");
    anchor.check_anchor()?;
    for parsed in chain {
        parsed.check_dates(now)?;
        parsed.check_critical()?;
    }
    for (index, issuer) in intermediates.iter().enumerate() {
        issuer.check_issuer()?;
        let below = intermediates[index + 1..].iter().filter(|parsed| !parsed.is_self_issued()).count();
        if let Some(limit) = issuer.path_length().filter(|limit| below > *limit as usize) {
            let rest = format!(
                "allows {limit} authorities below it (pathlen), and the chain has {below}: use a shorter chain"
            );
            return Err(issuer.refusal(Defect::Issuer, &rest));
        }
        constraints::check(issuer, &chain[index + 1..], true)?;
    }
    // A CN does not count as a host name here. That rule is Java's own, and Java does not apply it to anchors
    // either.
    constraints::check(anchor, chain, false)?;
    policies::check(chain)?;
    leaf.check_role(role)
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::{Engine, engine::general_purpose::STANDARD};

    /// A self-signed authority with every extension that is read here, which it satisfies itself.
    const EVERYTHING: &str = "\
    MIIByzCCAX2gAwIBAgIUbh4OF4gLh+xpG8JC5MjsJyU5GyEwBQYDK2VwMA4xDDAKBgNVBAMMA2EuYjAeFw0yNjEyMjYwODA0MjVa\
    Fw0yNzAxMjUwODA0MjVaMA4xDDAKBgNVBAMMA2EuYjAqMAUGAytlcAMhAIyGo5UGkyVCozcoktHAEm6zXOq6vfjJLzRUjcYDW+8Z\
    o4HsMIHpMA8GA1UdEwEB/wQFMAMBAf8wCwYDVR0PBAQDAgGGMBMGA1UdJQQMMAoGCCsGAQUFBwMCMBEGCWCGSAGG+EIBAQQEAwIH\
    gDAiBgNVHREEGzAZggNhLmKHBAoAAAGBA2FAYoYHczovL2IvYzAPBgNVHSAECDAGMAQGAioDMBMGA1UdIQQMMAowCAYCKgMGAioD\
    MAwGA1UdJAQFMAOAAQAwDQYDVR02AQH/BAMCAQAwOgYDVR0eBDMwMaAbMAOCAWIwCocICgAAAP8AAAAwA4EBYjADhgFioRIwEKQO\
    MAwxCjAIBgNVBAoMAXgwBQYDK2VwA0EAN5p9WA5YoPL6DKnRhXFrZWp2KwRGznHREdXqNV5R5EW6IjbeJIizZHaenwvT3jQxd7E1\
    eoSN2cqEw0pqRdRIBQ==";

    /// Danger: a malformed extension, which an intermediate authority may sign, ends the server.
    #[test]
    fn damaged_extensions_are_refused_without_a_panic() {
        let good = STANDARD.decode(EVERYTHING).expect("base64");
        let now = Certificate::parse(&good).expect("a certificate").begin;
        let is_accepted = |der: &[u8]| {
            let parsed =
                Certificate::parse(der).and_then(|certificate| ParsedCertificate::of(&certificate).ok());
            parsed
                .is_some_and(|parsed| check_chain(&parsed, &[&parsed, &parsed], TlsRole::Client, now).is_ok())
        };
        assert!(is_accepted(&good));
        let mut rng = fastrand::Rng::with_seed(7);
        let refused = (0..20_000).filter(|_| {
            let mut der = good.clone();
            (0..rng.usize(1..4)).for_each(|_| der[rng.usize(..good.len())] ^= 1 << rng.u8(..8));
            !is_accepted(&der)
        });
        assert!(refused.count() > 5_000);
    }
}
