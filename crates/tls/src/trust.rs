//! The trust store, and the search for a chain from a certificate to it. `identity/pkix/` has the rules for
//! that chain.
//!
//! As in Java, a certificate that is itself in the store is accepted without any check, and a peer may send its other
//! certificates in any order. Signatures are verified from the trust anchor downwards, so no computation uses an untrusted key.

use crate::{
    algorithms::{self, Algorithm, GOOD_KEYS, PublicKey},
    identity::{
        names::{self, Canonical},
        pkix::{self, Defect, ParsedCertificate, Rejection, TlsRole},
        x509::Certificate,
    },
    revocations::Revocations,
};
use rustls::{DistinguishedName, pki_types::CertificateDer};
use std::collections::HashMap;
use time::OffsetDateTime;
use zkfast_config::tls::StoreKeys;

/// Certificates of a chain, without its anchor (Java's `jdk.tls.maxCertificateChainLength`).
const CHAIN_MAX: usize = 10;

/// Maximum issuer candidates in one search. Certificates with the same name would otherwise be tried in every order.
const STEPS_MAX: usize = 100;

/// The most signatures that one search verifies.
const SIGNATURES_MAX: usize = 32;

/// The limit on the CA names that are sent to a client, in bytes. Java refuses a handshake message above 32
/// KiB. Beyond the limit no names are sent, and a client then presents any certificate that it has.
pub(crate) const HINT_BYTES_MAX: usize = 30_000;

/// The trust settings that certificates are verified against.
#[derive(Debug)]
pub(crate) struct Trust {
    /// The configuration key that names the store.
    key: String,
    by_subject: HashMap<Canonical, Vec<CertificateDer<'static>>>,
    /// `None` where revocation is not checked.
    revocations: Option<Revocations>,
    /// The subjects, by which a client chooses its certificate.
    pub(crate) hints: Vec<DistinguishedName>,
}

impl Trust {
    /// Indexes the `trusted` certificates, and logs a warning for each unusable one.
    pub(crate) fn new(
        store: &StoreKeys,
        trusted: Vec<CertificateDer<'static>>,
        revocations: Option<Revocations>,
    ) -> Self {
        let (mut by_subject, mut hints) = (HashMap::<_, Vec<_>>::new(), Vec::new());
        for der in &trusted {
            let file = store.location.display();
            let Some(certificate) = Certificate::parse(der) else {
                log::warn!("{file}: a trusted certificate cannot be read and is left out. Import it again.");
                continue;
            };
            let usable = ParsedCertificate::of(&certificate).and_then(|parsed| {
                certificate.check_empty_names()?;
                key_of(&certificate)?;
                if parsed.is_authority() { parsed.check_anchor() } else { Ok(()) }
            });
            if let Err(refusal) = usable {
                log::warn!("{file}: peers that rely on one of its entries will be refused: {refusal}.");
            }
            let same_name = by_subject.entry(names::canonical(certificate.subject)).or_default();
            if !same_name.contains(der) {
                same_name.push(der.clone());
                hints.push(DistinguishedName::in_sequence(certificate.subject));
            }
        }
        if hints.iter().map(|name| name.as_ref().len() + 2).sum::<usize>() > HINT_BYTES_MAX {
            hints.clear();
        }
        Self { key: format!("{}.location", store.name), by_subject, revocations, hints }
    }

    fn with_subject(&self, subject: &Canonical) -> &[CertificateDer<'static>] {
        self.by_subject.get(subject).map_or(&[], Vec::as_slice)
    }

    /// The certificate of the store that has issued this one; of several, the one that expires last.
    pub(crate) fn issuer_of(&self, certificate: &Certificate<'_>) -> Option<Certificate<'_>> {
        let issuer_name = names::canonical(certificate.issuer);
        let candidates = self.with_subject(&issuer_name).iter().filter_map(|der| Certificate::parse(der));
        candidates
            .filter(|issuer| algorithms::has_issued(issuer, certificate))
            .max_by_key(|issuer| issuer.end)
    }

    /// Whether `leaf` is accepted in this role, with the `others` that came with it.
    pub(crate) fn verify(
        &self,
        leaf: &[u8],
        others: &[CertificateDer<'_>],
        role: TlsRole,
        now: OffsetDateTime,
    ) -> Result<(), Rejection> {
        let is_trusted = |der: &[u8], subject: &Canonical| {
            self.with_subject(subject).iter().any(|trusted| **trusted == *der)
        };
        let certificate = parse(leaf)?;
        key_of(&certificate)?;
        if is_trusted(leaf, &names::canonical(certificate.subject)) {
            return Ok(());
        }
        let mut presented = vec![ParsedCertificate::of(&certificate)?];
        for der in others {
            // An unparsable certificate may not be needed for the chain.
            let other = parse(der).and_then(|other| ParsedCertificate::of(&other));
            presented.extend(other.ok().filter(|other| !is_trusted(der, &other.subject)));
        }
        let mut search = Search { trust: self, role, now, steps: 0, signatures: 0, failure: None };
        if search.find_chain(&presented, &mut vec![0]) {
            return Ok(());
        }
        Err(search.failure.expect("every dead end is noted").1)
    }
}

/// Parses a certificate that a peer presents.
pub(crate) fn parse(der: &[u8]) -> Result<Certificate<'_>, Rejection> {
    let text = "its certificate cannot be read as X.509: reissue it";
    let certificate =
        Certificate::parse(der).ok_or_else(|| Rejection { defect: Defect::Other, text: text.to_owned() })?;
    certificate.check_empty_names()?;
    Ok(certificate)
}

/// The certificate's public key, if its type is supported.
pub(crate) fn key_of<'a>(certificate: &Certificate<'a>) -> Result<PublicKey<'a>, Rejection> {
    PublicKey::of(certificate).map_err(|kind| {
        let rest = format!("has {kind}, which is not accepted: use {GOOD_KEYS}");
        Rejection::of(certificate, Defect::Other, &rest)
    })
}

/// How far a chain came before it failed. The failure that came furthest is reported.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Names,
    Signatures,
    Rules,
}

/// A depth-first search for a chain, which follows the issuer names from the leaf to the trust store.
struct Search<'a> {
    trust: &'a Trust,
    role: TlsRole,
    now: OffsetDateTime,
    /// The issuer candidates tried, and the signatures verified, so far.
    steps: usize,
    signatures: usize,
    /// The failure of the chain that came furthest.
    failure: Option<(Stage, Rejection)>,
}

impl Search<'_> {
    /// Whether a good chain begins with `path`: indexes into `presented`, the leaf first.
    fn find_chain(&mut self, presented: &[ParsedCertificate<'_>], path: &mut Vec<usize>) -> bool {
        let top = &presented[*path.last().expect("the leaf at least")];
        let chain: Vec<_> = path.iter().rev().map(|index| &presented[*index]).collect();
        for anchor in self.trust.with_subject(&top.issuer) {
            match self.check(anchor, &chain, presented) {
                Ok(()) => return true,
                Err((stage, refusal)) => self.note_failure(stage, refusal),
            }
        }
        for (index, other) in presented.iter().enumerate() {
            if other.subject == top.issuer
                && !path.contains(&index)
                && path.len() < CHAIN_MAX
                && self.steps < STEPS_MAX
            {
                self.steps += 1;
                path.push(index);
                if self.find_chain(presented, path) {
                    return true;
                }
                path.pop();
            }
        }
        let rest = format!(
            "is signed by no authority of {}: its chain ends at {}. Trust that one, or have the peer show its intermediates too",
            self.trust.key,
            names::logged(top.fields.issuer)
        );
        self.note_failure(Stage::Names, presented[0].refusal(Defect::Issuer, &rest));
        false
    }

    fn note_failure(&mut self, stage: Stage, refusal: Rejection) {
        if self.failure.as_ref().is_none_or(|(furthest, _)| stage > *furthest) {
            self.failure = Some((stage, refusal));
        }
    }

    /// Verifies the signatures, rules and revocations of `chain`, which leads from below `anchor` to the
    /// leaf.
    fn check(
        &mut self,
        anchor: &[u8],
        chain: &[&ParsedCertificate<'_>],
        presented: &[ParsedCertificate<'_>],
    ) -> Result<(), (Stage, Rejection)> {
        let at_signatures = |refusal| (Stage::Signatures, refusal);
        let anchor =
            parse(anchor).and_then(|anchor| ParsedCertificate::of(&anchor)).map_err(at_signatures)?;
        let path = [&[&anchor], chain].concat();
        path.windows(2).try_for_each(|link| self.check_signature(link[0], link[1])).map_err(at_signatures)?;
        let checked = pkix::check_chain(&anchor, chain, self.role, self.now).and_then(|()| {
            (1..path.len())
                .try_for_each(|index| self.check_revocation(&path[..index], path[index], presented))
        });
        checked.map_err(|refusal| (Stage::Rules, refusal))
    }

    /// `above` is the validated chain from the anchor to the issuer of `parsed`. The issuer may sign its
    /// lists with another key, whose certificate is in that chain, in the trust store, or among the
    /// `presented` ones.
    fn check_revocation(
        &mut self,
        above: &[&ParsedCertificate<'_>],
        parsed: &ParsedCertificate<'_>,
        presented: &[ParsedCertificate<'_>],
    ) -> Result<(), Rejection> {
        let trust = self.trust;
        let Some(lists) = &trust.revocations else { return Ok(()) };
        let trusted: Vec<_> = trust
            .with_subject(&parsed.issuer)
            .iter()
            .filter_map(|der| ParsedCertificate::of(&parse(der).ok()?).ok())
            .collect();
        let in_chain = above.iter().copied().filter(|other| other.subject == parsed.issuer);
        let signers: Vec<_> = in_chain.chain(&trusted).collect();
        let Err(refusal) = lists.check(&signers, parsed, self.now) else { return Ok(()) };
        let is_covered = presented.iter().filter(|other| other.subject == parsed.issuer).any(|other| {
            self.is_valid_signer(above, other) && lists.check(&[other], parsed, self.now).is_ok()
        });
        if is_covered { Ok(()) } else { Err(refusal) }
    }

    /// Whether a certificate of the validated chain `above` has issued `signer`, and has not revoked it.
    fn is_valid_signer(&mut self, above: &[&ParsedCertificate<'_>], signer: &ParsedCertificate<'_>) -> bool {
        signer.check_dates(self.now).is_ok()
            && signer.check_critical().is_ok()
            && above.iter().enumerate().any(|(index, issuer)| {
                self.signatures < SIGNATURES_MAX
                    && issuer.subject == signer.issuer
                    && self.check_signature(issuer, signer).is_ok()
                    && self.check_revocation(&above[..=index], signer, &[]).is_ok()
            })
    }

    fn check_signature(
        &mut self,
        issuer: &ParsedCertificate<'_>,
        parsed: &ParsedCertificate<'_>,
    ) -> Result<(), Rejection> {
        let (key, certificate) = (key_of(&issuer.fields)?, &parsed.fields);
        let algorithm = Algorithm::parse(certificate.signature_algorithm).map_err(|name| {
            let rest = format!(
                "is signed with {name}, which is not accepted: have it signed with SHA-256 (openssl: -sha256)"
            );
            parsed.refusal(Defect::Other, &rest)
        })?;
        self.signatures += 1;
        if self.signatures <= SIGNATURES_MAX
            && key.has_signed(algorithm, certificate.signed, certificate.signature)
        {
            return Ok(());
        }
        let rest = format!(
            "is signed by no authority of {}: the one called {} has another key. If it was renewed, trust both the old and the new one",
            self.trust.key,
            names::logged(certificate.issuer)
        );
        Err(parsed.refusal(Defect::Issuer, &rest))
    }
}
