//! PEM files: certificates and a key in text, in any order, with any other text between them (`PemReader`).

use super::{ChainBudget, KeyEntry, Store, StoreError, decipher};
use crate::identity::der::Elements;
use base64::{Engine, engine::general_purpose::STANDARD};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";

/// Whether `bytes` contain a PEM block.
pub(super) fn is_pem(bytes: &[u8]) -> bool {
    bytes.windows(BEGIN.len()).any(|window| window == BEGIN.as_bytes())
}

/// The password decrypts an encrypted key; an unencrypted key is accepted with or without a password.
pub(super) fn parse(bytes: &[u8], password: &str) -> Result<Store, StoreError> {
    let text = String::from_utf8_lossy(bytes);
    let mut certificates = Vec::new();
    let mut keys = Vec::new();
    for block in text.split(BEGIN).skip(1) {
        let (label, rest) = block.split_once("-----").ok_or(StoreError::Malformed("the head of a block"))?;
        let (body, _) = rest.split_once(END).ok_or(StoreError::Malformed("a block without an end"))?;
        if body.contains("Proc-Type: 4,ENCRYPTED") {
            keys.push((label, Err(StoreError::UnknownPemCipher(format!("{label} in OpenSSL's old form")))));
            continue;
        }
        let der = || {
            let digits: String = body.split_whitespace().collect();
            STANDARD.decode(digits).map_err(|_| StoreError::Malformed("the base64 of a block"))
        };
        match label {
            "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE" => {
                let mut der = der()?;
                // OpenSSL puts its trust settings after the certificate. Java ignores them too.
                der.truncate(Elements::new(&der).next().map_or(der.len(), |element| element.whole.len()));
                certificates.push(CertificateDer::from(der));
            }
            "PRIVATE KEY" => keys.push((label, der().map(|der| PrivateKeyDer::Pkcs8(der.into())))),
            "RSA PRIVATE KEY" => keys.push((label, der().map(|der| PrivateKeyDer::Pkcs1(der.into())))),
            "EC PRIVATE KEY" => keys.push((label, der().map(|der| PrivateKeyDer::Sec1(der.into())))),
            "ENCRYPTED PRIVATE KEY" => {
                let key = match der().and_then(|der| decipher::private_key(&der, password)) {
                    Err(StoreError::UnknownCipher(name)) => Err(StoreError::UnknownPemCipher(name)),
                    other => other,
                };
                keys.push((label, key.map(|key| PrivateKeyDer::Pkcs8(key.into()))));
            }
            // Skip EC parameters, certificate requests and CRLs.
            _ => {}
        }
    }
    let (mut entries, mut budget) = (Vec::new(), ChainBudget::default());
    for (label, key) in keys {
        entries.push(KeyEntry { alias: label.to_owned(), key, chain: budget.admit(certificates.clone())? });
    }
    Ok(Store { keys: entries, trusted: certificates, unmarked: 0 })
}
