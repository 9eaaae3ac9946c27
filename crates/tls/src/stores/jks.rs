//! Reads JKS, Java's own store format (`sun.security.provider.JavaKeyStore` and `KeyProtector`), which
//! keytool of Java 8 writes by default.

use super::{KeyEntry, Store, StoreError};
use crate::{
    fields::FieldReader,
    identity::der::{Elements, tag},
};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use sha1::{Digest, Sha1};

const SHA1_BYTES: usize = 20;

/// The tags of the two kinds of entries.
const PRIVATE_KEY: u32 = 1;
const TRUSTED_CERTIFICATE: u32 = 2;

fn next_certificate(reader: &mut FieldReader<'_>, version: u32) -> Option<CertificateDer<'static>> {
    // Version 1 has no field for the type: all its certificates are X.509.
    if version > 1 {
        let _type = reader.vector(2)?;
    }
    Some(reader.vector(4)?.0.to_vec().into())
}

pub(super) fn parse(bytes: &[u8], password: &str) -> Result<Store, StoreError> {
    let malformed = || StoreError::Malformed("the entries of a JKS store");
    let password: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let (entries, digest) = bytes.split_last_chunk::<SHA1_BYTES>().ok_or_else(malformed)?;
    // The integrity digest covers the password, a fixed phrase of Java's, and the entries.
    let expected =
        Sha1::new().chain_update(&password).chain_update("Mighty Aphrodite").chain_update(entries).finalize();
    if *expected != *digest {
        return Err(StoreError::WrongPassword);
    }
    parse_entries(FieldReader(entries), &password).ok_or_else(malformed)
}

fn parse_entries(mut reader: FieldReader<'_>, password: &[u8]) -> Option<Store> {
    let (_magic, version, count) = (reader.number(4)?, reader.number(4)?, reader.number(4)?);
    let mut store = Store::default();
    for _ in 0..count {
        let (kind, alias, _date) = (reader.number(4)?, reader.vector(2)?, reader.take(8)?);
        let alias = String::from_utf8_lossy(alias.0).into_owned();
        match kind {
            PRIVATE_KEY => {
                let key = private_key(reader.vector(4)?.0, password)
                    .map(|key| PrivatePkcs8KeyDer::from(key).into())
                    .ok_or_else(|| StoreError::WrongKeyPassword(alias.clone()));
                let length = reader.number(4)?;
                let chain = (0..length)
                    .map(|_| next_certificate(&mut reader, version))
                    .collect::<Option<Vec<_>>>()?;
                store.trusted.extend(chain.first().cloned());
                store.keys.push(KeyEntry { alias, key, chain });
            }
            TRUSTED_CERTIFICATE => store.trusted.push(next_certificate(&mut reader, version)?),
            _ => return None,
        }
    }
    Some(store)
}

/// Decrypts a key. It is XORed with a chain of SHA-1 digests that begins with the password and the salt.
/// `None` if the key has another password.
fn private_key(der: &[u8], password: &[u8]) -> Option<Vec<u8>> {
    let mut fields = Elements::new(der).open(tag::SEQUENCE)?;
    let _algorithm = fields.content(tag::SEQUENCE)?;
    let (salt, rest) = fields.content(tag::OCTET_STRING)?.split_first_chunk::<SHA1_BYTES>()?;
    let (encrypted, check) = rest.split_last_chunk::<SHA1_BYTES>()?;
    let mut keystream = *salt;
    let mut key = Vec::with_capacity(encrypted.len());
    for block in encrypted.chunks(SHA1_BYTES) {
        keystream = Sha1::new().chain_update(password).chain_update(keystream).finalize().into();
        key.extend(block.iter().zip(keystream).map(|(encrypted, mask)| encrypted ^ mask));
    }
    let expected = Sha1::new().chain_update(password).chain_update(&key).finalize();
    (*expected == *check).then_some(key)
}
