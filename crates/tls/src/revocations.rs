//! Lists of revoked certificates (CRLs; RFC 5280, 5), from a file that the operator keeps up to date.
//!
//! In Apache, Java downloads CRLs during a handshake from each certificate's distribution point. Here no handshake waits for a
//! web server. Delta CRLs, indirect CRLs and CRLs limited to some reasons are rejected when the file is read.
//!
//! An authority is identified by its name and may have several keys. Every list with that name can revoke a certificate, whatever its
//! scope and signature: the peer could otherwise escape a list by not sending the certificate of the key that signed it. Only a list
//! with a verified signature and a matching scope proves that a certificate is not revoked.

use crate::{
    algorithms::{Algorithm, PublicKey, unsigned},
    identity::{
        der::{Elements, encode, tag},
        names::{self, Canonical},
        pkix::{Defect, ParsedCertificate, Rejection},
        x509::{X509Extension, bits, parse_time},
    },
    stores::{STORE_BYTES_MAX, StoreError},
};
use rustls::pki_types::{CertificateRevocationListDer, pem::PemObject};
use std::{collections::HashSet, fs::File, io::Read, path::Path, sync::OnceLock};
use time::OffsetDateTime;
use zkfast_config::ConfigError;

/// The extension issuingDistributionPoint of a list, and cRLDistributionPoints of a certificate.
const ISSUING_POINT: &[u8] = &[0x55, 0x1d, 0x1c];
const DISTRIBUTION_POINTS: &[u8] = &[0x55, 0x1d, 0x1f];
/// The extension deltaCRLIndicator.
const DELTA: &[u8] = &[0x55, 0x1d, 0x1b];

/// The lists of one file.
#[derive(Debug)]
pub(crate) struct Revocations {
    /// The configuration key that names it.
    key: String,
    lists: Vec<RevocationList>,
}

#[derive(Debug)]
struct RevocationList {
    issuer: Canonical,
    next_update: OffsetDateTime,
    serials: HashSet<Vec<u8>>,
    scope: Scope,
    algorithm: Algorithm,
    signed: Vec<u8>,
    signature: Vec<u8>,
    /// The public key that has verified the signature, cached so that a long list is hashed only once.
    signer: OnceLock<Vec<u8>>,
}

/// Which certificates of its issuer a list covers.
#[derive(Debug, Default)]
struct Scope {
    /// The names of its distribution point, if it has one.
    points: Vec<PointName>,
    has_only_leaves: bool,
    has_only_authorities: bool,
}

/// A name of a distribution point, in the form in which it is compared.
#[derive(Debug, PartialEq)]
enum PointName {
    Directory(Canonical),
    Other(Vec<u8>),
}

impl Revocations {
    /// Reads the lists in the file that `<prefix>crl.location` names. There must be at least one.
    pub(crate) fn read(path: &Path, prefix: &str) -> Result<Self, ConfigError> {
        let key = format!("{prefix}crl.location");
        let refused = |what: String, fix| {
            ConfigError::new(format!("the file of {key} {what}"), fix).at(Some(path), None)
        };
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(STORE_BYTES_MAX + 1).read_to_end(&mut bytes));
        read.map_err(StoreError::Unreadable).map_err(|error| refused(error.to_string(), error.fix()))?;
        let fix = "Put the newest full list of each authority into it, in PEM, or one list in DER.";
        Ok(Self { lists: parse(&bytes).map_err(|what| refused(what, fix))?, key })
    }

    /// A current list that one of `signers` has signed must cover the certificate, and no list of its issuer may revoke it.
    /// `signers` are validated certificates with the issuer's name.
    pub(crate) fn check(
        &self,
        signers: &[&ParsedCertificate<'_>],
        parsed: &ParsedCertificate<'_>,
        now: OffsetDateTime,
    ) -> Result<(), Rejection> {
        let lists = || self.lists.iter().filter(|list| list.issuer == parsed.issuer);
        let (key, issuer) = (&self.key, names::logged(parsed.fields.issuer));
        if lists().any(|list| list.serials.contains(unsigned(parsed.fields.serial))) {
            return Err(parsed.refusal(Defect::Revoked, &format!("is revoked, says {key}: issue a new one")));
        }
        let covering = lists().filter(|list| {
            list.scope.covers(parsed) && signers.iter().any(|signer| list.is_signed_by(signer))
        });
        let rest = match covering.map(|list| list.next_update).max() {
            Some(end) if now <= end => return Ok(()),
            Some(end) => format!(
                "cannot be checked: the list of {issuer} in {key} is out of date since {}. Renew it",
                end.date()
            ),
            None => format!(
                "cannot be checked: no list of {key} that {issuer} has signed covers it. Add that authority's list, \
                 either its full one or the one of the distribution point that the certificate names"
            ),
        };
        Err(parsed.refusal(Defect::Other, &rest))
    }
}

fn parse(bytes: &[u8]) -> Result<Vec<RevocationList>, String> {
    if bytes.len() as u64 > STORE_BYTES_MAX {
        return Err(StoreError::TooLarge.to_string());
    }
    let blocks: Result<Vec<_>, _> = match bytes {
        [0x30, ..] => Ok(vec![bytes.into()]),
        _ => CertificateRevocationListDer::pem_slice_iter(bytes).collect(),
    };
    let blocks = blocks.map_err(|_| "has a damaged block")?;
    if blocks.is_empty() {
        return Err("has no list of revoked certificates".to_owned());
    }
    let damaged = || {
        Err("has a list that is damaged, lacks a nextUpdate, or is a delta, indirect or partial one"
            .to_owned())
    };
    blocks.iter().map(|block| RevocationList::parse(block).unwrap_or_else(damaged)).collect()
}

impl RevocationList {
    /// `None` if it is malformed or of a kind that is not supported; an error for its signature algorithm.
    fn parse(der: &[u8]) -> Option<Result<Self, String>> {
        let mut outer = Elements::new(der).open(tag::SEQUENCE)?;
        let signed = outer.next()?;
        let algorithm = Algorithm::parse(outer.content(tag::SEQUENCE)?);
        let signature = bits(outer.content(tag::BIT_STRING)?)?.to_vec();
        let mut fields = Elements::new(signed.content);
        let (_version, _algorithm) = (fields.number(), fields.content(tag::SEQUENCE)?);
        let issuer = fields.content(tag::SEQUENCE)?;
        let (_this_update, next_update) = (parse_time(&mut fields)?, parse_time(&mut fields)?);
        let empty = Elements::new(&[]);
        let (mut entries, mut serials) = (fields.open(tag::SEQUENCE).unwrap_or(empty), HashSet::new());
        while !entries.is_empty() {
            let mut entry = entries.open(tag::SEQUENCE)?;
            serials.insert(unsigned(entry.content(tag::INTEGER)?).to_vec());
            let _date = entry.next()?;
            let extensions = X509Extension::all(entry.open(tag::SEQUENCE).unwrap_or(empty))?;
            if extensions.iter().any(|extension| extension.is_critical) {
                return None;
            }
        }
        let mut scope = Scope::default();
        for extension in X509Extension::all(
            fields.open(tag::CONTEXT_0).map_or(Some(empty), |mut list| list.open(tag::SEQUENCE))?,
        )? {
            match extension.name {
                ISSUING_POINT => scope = Scope::parse(extension.value, issuer)?,
                DELTA => return None,
                _ if extension.is_critical => return None,
                _ => {}
            }
        }
        Some(match algorithm {
            Ok(algorithm) => {
                let (issuer, signed, signer) =
                    (names::canonical(issuer), signed.whole.to_vec(), OnceLock::new());
                Ok(Self { issuer, next_update, serials, scope, algorithm, signed, signature, signer })
            }
            Err(name) => Err(format!("has a list that is signed with {name}, which is not accepted")),
        })
    }

    fn is_signed_by(&self, issuer: &ParsedCertificate<'_>) -> bool {
        let has_signed = |key: PublicKey<'_>| key.has_signed(self.algorithm, &self.signed, &self.signature);
        if self.signer.get().is_none() && PublicKey::of(&issuer.fields).is_ok_and(has_signed) {
            self.signer.get_or_init(|| issuer.fields.key.to_vec());
        }
        issuer.may_sign_crls() && self.signer.get().is_some_and(|key| key == issuer.fields.key)
    }
}

/// The names of the distribution point with which `fields` begin. A relative name continues the name of the `issuer`.
fn point_names(fields: &mut Elements<'_>, issuer: &[u8]) -> Vec<PointName> {
    let Some(mut point) = fields.open(tag::CONTEXT_0) else { return Vec::new() };
    if let Some(relative) = point.content(tag::CONTEXT_0 + 1) {
        return vec![PointName::Directory(names::canonical(&[issuer, &encode(tag::SET, relative)].concat()))];
    }
    let full = point.open(tag::CONTEXT_0).into_iter().flatten();
    full.map(|name| match (name.tag, Elements::new(name.content).content(tag::SEQUENCE)) {
        (names::DIRECTORY, Some(parts)) => PointName::Directory(names::canonical(parts)),
        _ => PointName::Other(name.whole.to_vec()),
    })
    .collect()
}

/// The distribution points whose list is sufficient for a certificate. Without the extension, the issuer's name is the only one
/// (RFC 5280, 6.3.3).
fn points_of(parsed: &ParsedCertificate<'_>) -> Vec<PointName> {
    let issuer = parsed.fields.issuer;
    let Some(mut extension) = parsed.extension(DISTRIBUTION_POINTS) else {
        return vec![PointName::Directory(parsed.issuer.clone())];
    };
    let points = extension.value.open(tag::SEQUENCE).into_iter().flatten();
    let sufficient = points.filter_map(|point| {
        let mut fields = Elements::new(point.content);
        let names = point_names(&mut fields, issuer);
        // Further fields limit the point to some reasons, or to the lists of another issuer.
        fields.is_empty().then_some(names)
    });
    sufficient.flatten().collect()
}

impl Scope {
    fn parse(mut value: Elements<'_>, issuer: &[u8]) -> Option<Self> {
        let mut fields = value.open(tag::SEQUENCE)?;
        // A distribution point without a readable name is malformed, and further fields are not supported.
        let has_point = { fields }.open(tag::CONTEXT_0).is_some();
        let points = point_names(&mut fields, issuer);
        let (has_only_leaves, has_only_authorities) =
            (fields.flag(tag::IMPLICIT_0 + 1), fields.flag(tag::IMPLICIT_0 + 2));
        (fields.is_empty() && has_point != points.is_empty()).then_some(Self {
            points,
            has_only_leaves,
            has_only_authorities,
        })
    }

    fn covers(&self, parsed: &ParsedCertificate<'_>) -> bool {
        let is_left_out =
            if parsed.is_authority() { self.has_only_leaves } else { self.has_only_authorities };
        let is_named =
            self.points.is_empty() || points_of(parsed).iter().any(|name| self.points.contains(name));
        is_named && !is_left_out
    }
}
