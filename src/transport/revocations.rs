//! Lists of revoked certificates (CRLs; RFC 5280, 5), from a file that the operator keeps up to date.
//!
//! Apache has Java download them during a handshake, from where each certificate says. Here no handshake waits for a web server.
//! Delta lists, indirect lists and lists for some reasons only are refused when the file is read.

use super::{
    algorithms::{Algorithm, PublicKey, unsigned},
    stores::STORE_BYTES_MAX,
};
use crate::{
    config::ConfigError,
    identity::{
        der::{Elements, tag},
        names::{self, Canonical},
        pkix::{Defect, Profile, Rejection},
        x509::{Extension, bits, moment},
    },
};
use rustls::pki_types::{CertificateRevocationListDer, pem::PemObject};
use std::{collections::HashSet, fs::File, io::Read, path::Path, sync::OnceLock};
use time::OffsetDateTime;

/// The extension issuingDistributionPoint of a list, and cRLDistributionPoints of a certificate.
const ISSUING_POINT: &[u8] = &[0x55, 0x1d, 0x1c];
const DISTRIBUTION_POINTS: &[u8] = &[0x55, 0x1d, 0x1f];

/// The lists of one file.
#[derive(Debug)]
pub(super) struct Revocations {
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
    /// The key that was found to have signed it, so that a long list is hashed once.
    signer: OnceLock<Vec<u8>>,
}

/// Which certificates of its issuer a list covers.
#[derive(Debug, Default)]
struct Scope {
    /// The names of its distribution point, if it has one.
    points: Vec<Vec<u8>>,
    is_for_leaves: bool,
    is_for_authorities: bool,
}

impl Revocations {
    /// The lists in the file that `<prefix>crl.location` names: one at least.
    pub(super) fn read(path: &Path, prefix: &str) -> Result<Self, ConfigError> {
        let key = format!("{prefix}crl.location");
        let refused = |what: String, cure| {
            ConfigError::new(format!("the file of {key} {what}"), cure).at(Some(path), None)
        };
        let mut bytes = Vec::new();
        File::open(path).and_then(|file| file.take(STORE_BYTES_MAX + 1).read_to_end(&mut bytes)).map_err(
            |error| {
                refused(
                    format!("cannot be read: {error}"),
                    "Check the path, and that the user of the server may read it.",
                )
            },
        )?;
        let cure = "Put the newest full list of each authority into it, in PEM, or one list in DER.";
        Ok(Self { lists: parse(&bytes).map_err(|what| refused(what, cure))?, key })
    }

    /// A current list of `issuer` must cover the certificate, and none of its lists may revoke it.
    pub(super) fn check(
        &self,
        issuer: &Profile<'_>,
        profile: &Profile<'_>,
        now: OffsetDateTime,
    ) -> Result<(), Rejection> {
        let name = names::canonical(profile.fields.issuer);
        let lists = self
            .lists
            .iter()
            .filter(|list| list.issuer == name && list.scope.covers(profile) && list.is_signed_by(issuer));
        let lists: Vec<_> = lists.collect();
        let (key, issuer) = (&self.key, names::logged(profile.fields.issuer));
        if lists.iter().any(|list| list.serials.contains(unsigned(profile.fields.serial))) {
            return Err(profile.refusal(Defect::Revoked, &format!("is revoked, says {key}: issue a new one")));
        }
        let rest = match lists.iter().map(|list| list.next_update).max() {
            Some(end) if now <= end => return Ok(()),
            Some(end) => format!(
                "cannot be checked: the list of {issuer} in {key} is out of date since {}. Renew it",
                end.date()
            ),
            None => format!(
                "cannot be checked: no list of {key} that {issuer} has signed covers it. Add that authority's list"
            ),
        };
        Err(profile.refusal(Defect::Other, &rest))
    }
}

fn parse(bytes: &[u8]) -> Result<Vec<RevocationList>, String> {
    if bytes.len() as u64 > STORE_BYTES_MAX {
        return Err(format!("has more than {} MiB", STORE_BYTES_MAX >> 20));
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
        let issuer = names::canonical(fields.content(tag::SEQUENCE)?);
        let (_this_update, next_update) = (moment(&mut fields)?, moment(&mut fields)?);
        let none = Elements::new(&[]);
        let (mut entries, mut serials) = (fields.open(tag::SEQUENCE).unwrap_or(none), HashSet::new());
        while !entries.is_empty() {
            let mut entry = entries.open(tag::SEQUENCE)?;
            serials.insert(unsigned(entry.content(tag::INTEGER)?).to_vec());
            let _date = entry.next()?;
            if Extension::all(entry.open(tag::SEQUENCE).unwrap_or(none))?
                .iter()
                .any(|extension| extension.is_critical)
            {
                return None;
            }
        }
        let mut scope = Scope::default();
        for extension in Extension::all(
            fields.open(tag::CONTEXT_0).map_or(Some(none), |mut list| list.open(tag::SEQUENCE))?,
        )? {
            match extension.name {
                ISSUING_POINT => scope = Scope::parse(extension.value)?,
                _ if extension.is_critical => return None,
                _ => {}
            }
        }
        Some(match algorithm {
            Ok(algorithm) => {
                let (signed, signer) = (signed.whole.to_vec(), OnceLock::new());
                Ok(Self { issuer, next_update, serials, scope, algorithm, signed, signature, signer })
            }
            Err(name) => Err(format!("has a list that is signed with {name}, which is not accepted")),
        })
    }

    fn is_signed_by(&self, issuer: &Profile<'_>) -> bool {
        let has_signed = |key: PublicKey<'_>| key.has_signed(self.algorithm, &self.signed, &self.signature);
        if self.signer.get().is_none() && PublicKey::of(&issuer.fields).is_ok_and(has_signed) {
            self.signer.get_or_init(|| issuer.fields.key.to_vec());
        }
        issuer.may_sign_lists() && self.signer.get().is_some_and(|key| key == issuer.fields.key)
    }
}

/// The full names of the distribution point with which `fields` begin.
fn point_names<'a>(fields: &mut Elements<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let names = fields.open(tag::CONTEXT_0).and_then(|mut point| point.open(tag::CONTEXT_0));
    names.into_iter().flatten().map(|name| name.whole)
}

impl Scope {
    fn parse(mut value: Elements<'_>) -> Option<Self> {
        let mut fields = value.open(tag::SEQUENCE)?;
        let has_point = { fields }.open(tag::CONTEXT_0).is_some();
        let points: Vec<_> = point_names(&mut fields).map(<[u8]>::to_vec).collect();
        let (is_for_leaves, is_for_authorities) =
            (fields.flag(tag::IMPLICIT_0 + 1), fields.flag(tag::IMPLICIT_0 + 2));
        (fields.is_empty() && has_point != points.is_empty()).then_some(Self {
            points,
            is_for_leaves,
            is_for_authorities,
        })
    }

    fn covers(&self, profile: &Profile<'_>) -> bool {
        let is_left_out = if profile.is_authority() { self.is_for_leaves } else { self.is_for_authorities };
        let own = profile
            .extension(DISTRIBUTION_POINTS)
            .and_then(|mut extension| extension.value.open(tag::SEQUENCE));
        let is_named = own.filter(|_| !self.points.is_empty()).is_none_or(|own| {
            let mut names = own.flat_map(|point| point_names(&mut Elements::new(point.content)));
            names.any(|name| self.points.iter().any(|point| point == name))
        });
        is_named && !is_left_out
    }
}
