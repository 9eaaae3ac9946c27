//! PKCS12 stores (RFC 7292), as keytool, OpenSSL, NSS and BouncyCastle write them.
//!
//! A store consists of parts (ContentInfo), each plain or encrypted, and a MAC over all of them. A part holds
//! *bags* (SafeBag), each with one key or certificate.

use super::{
    ChainBudget, KeyEntry, Store, StoreError, ber,
    decipher::{self, Purpose, derive},
};
use crate::{
    algorithms::{self, HASHES},
    identity::{
        der::{Elements, dotted, tag},
        names,
        x509::Certificate,
    },
};
use hmac::{KeyInit, Mac, SimpleHmac};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use sha1::{Digest, Sha1, digest::block_api::BlockSizeUser};
use sha2::{Sha224, Sha256, Sha384, Sha512, Sha512_224, Sha512_256};
use std::num::NonZeroU32;

/// `1.2.840.113549.1.7`, the OID prefix of a kind of content.
const CONTENTS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x07];
/// `1.2.840.113549.1.12.10.1`, the OID prefix of a kind of bag.
const BAGS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x0c, 0x0a, 0x01];
/// `1.2.840.113549.1.9`, the OID prefix of an attribute.
const ATTRIBUTES: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x09];
/// `2.16.840.1.113894.746875.1.1`: the attribute with which Java marks a trusted certificate.
const TRUSTED: &[u8] = &[0x60, 0x86, 0x48, 0x01, 0x86, 0xf9, 0x66, 0xad, 0xca, 0x7b, 0x01, 0x01];

/// A bag's friendlyName, its localKeyId, which links a key to its certificate, and Java's trust attribute.
#[derive(Default)]
struct BagAttributes {
    alias: String,
    key_id: Option<Vec<u8>>,
    is_trusted: bool,
}

/// The contents of the bags, in order.
#[derive(Default)]
struct Bags {
    keys: Vec<(BagAttributes, Result<Vec<u8>, StoreError>)>,
    certificates: Vec<(BagAttributes, CertificateDer<'static>)>,
}

pub(super) fn parse(bytes: &[u8], password: &str) -> Result<Store, StoreError> {
    let malformed = || StoreError::Malformed("the frame of a PKCS12 store");
    let bytes = ber::to_der(bytes).ok_or_else(malformed)?;
    let mut frame = Elements::new(&bytes).open(tag::SEQUENCE).ok_or_else(malformed)?;
    let _version = frame.number().ok_or_else(malformed)?;
    let contents = data(frame.open(tag::SEQUENCE).ok_or_else(malformed)?).ok_or_else(malformed)?;
    let mut password = password;
    if let Some(mac_data) = frame.open(tag::SEQUENCE) {
        match verify_mac(mac_data, contents, password) {
            Err(StoreError::WrongPassword) if password.is_empty() => {
                password = decipher::NO_PASSWORD;
                verify_mac(mac_data, contents, password)?;
            }
            checked => checked?,
        }
    }
    let contents = ber::to_der(contents).ok_or_else(malformed)?;
    let mut bags = Bags::default();
    let mut parts = Elements::new(&contents).open(tag::SEQUENCE).ok_or_else(malformed)?;
    while !parts.is_empty() {
        let part = parts.open(tag::SEQUENCE).ok_or_else(malformed)?;
        match data(part) {
            Some(plain) => bags.take(plain, password)?,
            None => bags.take(&encrypted(part, password)?, password)?,
        }
    }
    bags.into_store()
}

/// The content of a part that is not encrypted.
fn data(mut part: Elements<'_>) -> Option<&[u8]> {
    part.content(tag::OID).filter(|kind| kind.strip_prefix(CONTENTS) == Some(&[1]))?;
    part.open(tag::CONTEXT_0)?.content(tag::OCTET_STRING)
}

/// The content of a part that is encrypted with the password.
fn encrypted(mut part: Elements<'_>, password: &str) -> Result<Vec<u8>, StoreError> {
    let malformed = || StoreError::Malformed("an encrypted part");
    let kind = part.content(tag::OID).ok_or_else(malformed)?;
    if kind.strip_prefix(CONTENTS) != Some(&[6]) {
        return Err(StoreError::UnknownCipher(dotted(kind).unwrap_or_default()));
    }
    let mut fields =
        part.open(tag::CONTEXT_0).and_then(|mut part| part.open(tag::SEQUENCE)).ok_or_else(malformed)?;
    let _version = fields.number().ok_or_else(malformed)?;
    let mut content = fields.open(tag::SEQUENCE).ok_or_else(malformed)?;
    let _kind = content.content(tag::OID).ok_or_else(malformed)?;
    let algorithm = content.open(tag::SEQUENCE).ok_or_else(malformed)?;
    let whole = content.content(tag::IMPLICIT_0).map(<[u8]>::to_vec);
    let data = whole.or_else(|| ber::joined(content.open(tag::CONTEXT_0)?));
    decipher::decrypt(algorithm, &data.ok_or_else(malformed)?, password)
}

/// Verifies the MAC over the whole store, which requires the correct password.
fn verify_mac(mut mac_data: Elements<'_>, contents: &[u8], password: &str) -> Result<(), StoreError> {
    let malformed = || StoreError::Malformed("the seal of a PKCS12 store");
    let mut digest = mac_data.open(tag::SEQUENCE).ok_or_else(malformed)?;
    let name =
        digest.open(tag::SEQUENCE).and_then(|mut name| name.content(tag::OID)).ok_or_else(malformed)?;
    let expected = digest.content(tag::OCTET_STRING).ok_or_else(malformed)?;
    let salt = mac_data.content(tag::OCTET_STRING).ok_or_else(malformed)?;
    let rounds = if mac_data.is_empty() { Some(NonZeroU32::MIN) } else { decipher::rounds(&mut mac_data) };
    let rounds = rounds.ok_or_else(malformed)?;
    let has_valid_mac = match (name.strip_prefix(HASHES), name) {
        (_, [0x2b, 0x0e, 0x03, 0x02, 0x1a]) => has_valid_mac::<Sha1>,
        (Some([1]), _) => has_valid_mac::<Sha256>,
        (Some([2]), _) => has_valid_mac::<Sha384>,
        (Some([3]), _) => has_valid_mac::<Sha512>,
        (Some([4]), _) => has_valid_mac::<Sha224>,
        (Some([5]), _) => has_valid_mac::<Sha512_224>,
        (Some([6]), _) => has_valid_mac::<Sha512_256>,
        _ => return Err(StoreError::UnknownCipher(dotted(name).unwrap_or_default())),
    };
    if has_valid_mac(contents, expected, password, salt, rounds) {
        Ok(())
    } else {
        Err(StoreError::WrongPassword)
    }
}

fn has_valid_mac<D: Digest + BlockSizeUser>(
    contents: &[u8],
    expected: &[u8],
    password: &str,
    salt: &[u8],
    rounds: NonZeroU32,
) -> bool {
    let key = derive::<D>(password, salt, rounds, Purpose::Mac, <D as Digest>::output_size());
    SimpleHmac::<D>::new_from_slice(&key)
        .is_ok_and(|mac| mac.chain_update(contents).verify_slice(expected).is_ok())
}

impl Bags {
    fn take(&mut self, contents: &[u8], password: &str) -> Result<(), StoreError> {
        let malformed = || StoreError::Malformed("the entries of a PKCS12 store");
        let contents = ber::to_der(contents).ok_or_else(malformed)?;
        let mut bags = Elements::new(&contents).open(tag::SEQUENCE).ok_or_else(malformed)?;
        while !bags.is_empty() {
            let mut bag = bags.open(tag::SEQUENCE).ok_or_else(malformed)?;
            let kind = bag.content(tag::OID).ok_or_else(malformed)?;
            let mut value = bag.open(tag::CONTEXT_0).ok_or_else(malformed)?;
            let attributes = bag.open(tag::SET).map_or_else(BagAttributes::default, parse_attributes);
            match kind.strip_prefix(BAGS) {
                // The kinds are keyBag (1), pkcs8ShroudedKeyBag (2) and certBag (3).
                Some([1]) => {
                    self.keys.push((attributes, Ok(value.next().ok_or_else(malformed)?.whole.to_vec())))
                }
                Some([2]) => {
                    let key = decipher::private_key(value.next().ok_or_else(malformed)?.whole, password);
                    let key = key.map_err(|error| match error {
                        StoreError::WrongPassword => StoreError::WrongKeyPassword(attributes.alias.clone()),
                        other => other,
                    });
                    self.keys.push((attributes, key));
                }
                Some([3]) => {
                    let mut certificate = value.open(tag::SEQUENCE).ok_or_else(malformed)?;
                    let format = certificate.content(tag::OID).ok_or_else(malformed)?;
                    // Skip a certificate in the SDSI format.
                    if format.strip_prefix(ATTRIBUTES) == Some(&[22, 2]) {
                        continue;
                    }
                    let der = certificate
                        .open(tag::CONTEXT_0)
                        .and_then(|mut value| value.content(tag::OCTET_STRING));
                    self.certificates.push((attributes, der.ok_or_else(malformed)?.to_vec().into()));
                }
                // Skip CRLs, secrets and nested bags.
                _ => {}
            }
        }
        Ok(())
    }

    fn into_store(self) -> Result<Store, StoreError> {
        let Self { keys: key_bags, certificates } = self;
        let (mut keys, mut budget) = (Vec::new(), ChainBudget::default());
        for (attributes, key) in key_bags {
            keys.push(KeyEntry {
                chain: budget.admit(chain(&attributes, &certificates))?,
                alias: attributes.alias,
                key: key.map(|key| PrivatePkcs8KeyDer::from(key).into()),
            });
        }
        let marked = certificates
            .iter()
            .filter(|(attributes, _)| attributes.is_trusted)
            .map(|(_, certificate)| certificate);
        let own = keys.iter().filter_map(|entry| entry.chain.first());
        let trusted: Vec<_> = marked.chain(own).cloned().collect();
        let is_unmarked =
            |(attributes, _): &&(BagAttributes, _)| !attributes.is_trusted && attributes.key_id.is_none();
        let unmarked = certificates.iter().filter(is_unmarked).count();
        Ok(Store { keys, trusted, unmarked })
    }
}

/// The certificate chain of a key, leaf first, as far as the store contains it.
fn chain(
    key: &BagAttributes,
    all: &[(BagAttributes, CertificateDer<'static>)],
) -> Vec<CertificateDer<'static>> {
    let is_own = |attributes: &BagAttributes| match &key.key_id {
        Some(id) => attributes.key_id.as_ref() == Some(id),
        None => attributes.alias == key.alias,
    };
    let mut chain: Vec<CertificateDer<'static>> = Vec::new();
    let mut next = all.iter().find(|(attributes, _)| is_own(attributes)).map(|(_, certificate)| certificate);
    while let Some(certificate) = next.filter(|next| !chain.contains(next)) {
        chain.push(certificate.clone());
        next = Certificate::parse(certificate).and_then(|fields| issuer_of(&fields, all));
    }
    chain
}

/// After a renewal, several certificates have the issuer's name. Among those whose key made the signature, picks the one that
/// expires last.
fn issuer_of<'a>(
    certificate: &Certificate<'_>,
    all: &'a [(BagAttributes, CertificateDer<'static>)],
) -> Option<&'a CertificateDer<'static>> {
    let name = names::canonical(certificate.issuer);
    if name == names::canonical(certificate.subject) && algorithms::has_issued(certificate, certificate) {
        return None;
    }
    let parsed = all.iter().filter_map(|(_, der)| Some((der, Certificate::parse(der)?)));
    let named = parsed.filter(|(_, other)| names::canonical(other.subject) == name);
    named.max_by_key(|(_, other)| (algorithms::has_issued(other, certificate), other.end)).map(|(der, _)| der)
}

fn parse_attributes(mut set: Elements<'_>) -> BagAttributes {
    let mut attributes = BagAttributes::default();
    while let Some(mut attribute) = set.open(tag::SEQUENCE) {
        let (Some(name), Some(mut values)) = (attribute.content(tag::OID), attribute.open(tag::SET)) else {
            continue;
        };
        let value = values.next().map_or(&[][..], |value| value.content);
        match name.strip_prefix(ATTRIBUTES) {
            Some([20]) => {
                let letters = value.as_chunks().0.iter().copied().map(u16::from_be_bytes);
                attributes.alias = String::from_utf16_lossy(&letters.collect::<Vec<_>>());
            }
            Some([21]) => attributes.key_id = Some(value.to_vec()),
            _ => attributes.is_trusted |= name == TRUSTED,
        }
    }
    attributes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a small file takes memory for its keys times the certificates that they share.
    #[test]
    fn pkcs12_chains_are_bounded() {
        let keys_of = |count: usize| {
            let keys = (0..count).map(|_| (BagAttributes::default(), Ok(Vec::new()))).collect();
            let certificates = vec![(BagAttributes::default(), CertificateDer::from(vec![0_u8; 1 << 20]))];
            Bags { keys, certificates }.into_store().map(|store| store.keys.len())
        };
        assert!(matches!(keys_of(15), Ok(15)));
        assert!(matches!(keys_of(17), Err(StoreError::ChainsTooLarge)));
    }
}
