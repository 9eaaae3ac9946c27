//! JKS, Java's own kind of store (`sun.security.provider.JavaKeyStore` and `KeyProtector`), which keytool of Java 8 writes by
//! default.

use super::{KeyEntry, Store, StoreError};
use crate::identity::der::{Elements, tag};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use sha1::{Digest, Sha1};

/// Bytes of a SHA-1.
const DIGEST: usize = 20;

/// The unread bytes of a store, big-endian.
struct Rest<'a>(&'a [u8]);

impl<'a> Rest<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    fn number(&mut self) -> Option<u32> {
        self.take(4).map(|bytes| u32::from_be_bytes(bytes.try_into().expect("four bytes")))
    }

    fn text(&mut self) -> Option<String> {
        let length = self.take(2)?;
        let text = self.take(usize::from(u16::from_be_bytes([length[0], length[1]])))?;
        Some(String::from_utf8_lossy(text).into_owned())
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.number()?;
        self.take(length as usize)
    }

    /// JKS version 1 has no certificate type field: all certificates are X.509.
    fn certificate(&mut self, version: u32) -> Option<CertificateDer<'static>> {
        if version > 1 {
            self.text()?;
        }
        self.bytes().map(|der| der.to_vec().into())
    }
}

pub(super) fn parse(bytes: &[u8], password: &str) -> Result<Store, StoreError> {
    let malformed = || StoreError::Malformed("the entries of a JKS store");
    let password: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let (entries, seal) = bytes.split_last_chunk::<DIGEST>().ok_or_else(malformed)?;
    let expected =
        Sha1::new().chain_update(&password).chain_update("Mighty Aphrodite").chain_update(entries).finalize();
    if *expected != *seal {
        return Err(StoreError::WrongPassword);
    }
    parse_entries(Rest(entries), &password).ok_or_else(malformed)
}

fn parse_entries(mut rest: Rest<'_>, password: &[u8]) -> Option<Store> {
    let (_magic, version, count) = (rest.number()?, rest.number()?, rest.number()?);
    let mut store = Store::default();
    for _ in 0..count {
        let (kind, alias, _date) = (rest.number()?, rest.text()?, rest.take(8)?);
        match kind {
            1 => {
                let key = private_key(rest.bytes()?, password)
                    .map(|key| PrivatePkcs8KeyDer::from(key).into())
                    .ok_or_else(|| StoreError::WrongKeyPassword(alias.clone()));
                let length = rest.number()?;
                let chain = (0..length).map(|_| rest.certificate(version)).collect::<Option<Vec<_>>>()?;
                store.trusted.extend(chain.first().cloned());
                store.keys.push(KeyEntry { alias, key, chain });
            }
            2 => store.trusted.push(rest.certificate(version)?),
            _ => return None,
        }
    }
    Some(store)
}

/// A key, XORed with a chain of digests that begins with password and salt. `None` if the password is not that of the key.
fn private_key(der: &[u8], password: &[u8]) -> Option<Vec<u8>> {
    let mut fields = Elements::new(der).open(tag::SEQUENCE)?;
    let _algorithm = fields.content(tag::SEQUENCE)?;
    let (salt, rest) = fields.content(tag::OCTET_STRING)?.split_first_chunk::<DIGEST>()?;
    let (hidden, check) = rest.split_last_chunk::<DIGEST>()?;
    let mut link = *salt;
    let mut key = Vec::with_capacity(hidden.len());
    for block in hidden.chunks(DIGEST) {
        link = Sha1::new().chain_update(password).chain_update(link).finalize().into();
        key.extend(block.iter().zip(link).map(|(hidden, mask)| hidden ^ mask));
    }
    let expected = Sha1::new().chain_update(password).chain_update(&key).finalize();
    (*expected == *check).then_some(key)
}
