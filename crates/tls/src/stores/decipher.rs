//! Decrypts password-protected data in a store: the ciphers of PKCS5 (RFC 8018) and PKCS12 (RFC 7292) that keytool and OpenSSL
//! use, including legacy ones.

use super::StoreError;
use crate::identity::der::{Elements, dotted, tag};
use cbc::{
    Decryptor,
    cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit, block_padding::Pkcs7},
};
use md5::Md5;
use rc4::{Rc4, StreamCipher};
use ring::pbkdf2;
use sha1::{
    Digest, Sha1,
    digest::{Output, block_api::BlockSizeUser},
};
use std::num::NonZeroU32;

/// The highest iteration count that a file may require, which takes a few seconds. keytool uses 10,000 to
/// 100,000.
const ROUNDS_MAX: u32 = 10_000_000;

/// Represents a password encoded as no bytes, whereas the empty password is encoded as two zero bytes. Tools write either form;
/// Java tries both, with the same placeholder.
pub(super) const NO_PASSWORD: &str = "\0";

/// The purpose of a derived PKCS12 key (RFC 7292, B.3).
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    Cipher = 1,
    Iv = 2,
    Mac = 3,
}

/// Decrypts an EncryptedPrivateKeyInfo to a PKCS8 key.
pub(super) fn private_key(der: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let malformed = || StoreError::Malformed("an encrypted key");
    let mut fields = Elements::new(der).open(tag::SEQUENCE).ok_or_else(malformed)?;
    let algorithm = fields.open(tag::SEQUENCE).ok_or_else(malformed)?;
    let data = fields.content(tag::OCTET_STRING).ok_or_else(malformed)?;
    let key = decrypt(algorithm, data, password)?;
    // One wrong password in 256 leaves a padding that looks right.
    let is_key = Elements::new(&key).open(tag::SEQUENCE).is_some_and(|mut fields| fields.number().is_some());
    if is_key { Ok(key) } else { Err(StoreError::WrongPassword) }
}

/// Decrypts `data` with `algorithm` (the fields of an AlgorithmIdentifier).
pub(super) fn decrypt(
    mut algorithm: Elements<'_>,
    data: &[u8],
    password: &str,
) -> Result<Vec<u8>, StoreError> {
    /// `1.2.840.113549.1.5`, the OID prefix of the scheme.
    const PKCS5: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x05];
    /// `1.2.840.113549.1.12.1`, the OID prefix of the cipher.
    const PKCS12: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x0c, 0x01];
    let malformed = || StoreError::Malformed("the parameters of a cipher");
    let name = algorithm.content(tag::OID).ok_or_else(malformed)?;
    let mut parameters = algorithm.open(tag::SEQUENCE).ok_or_else(malformed)?;
    let bytes = if password == NO_PASSWORD { &[] } else { password.as_bytes() };
    if name.strip_prefix(PKCS5) == Some(&[13]) {
        return decrypt_pbes2(parameters, data, bytes);
    }
    let unknown = || StoreError::UnknownCipher(dotted(name).unwrap_or_default());
    // The numbers are the last arcs of the OIDs (RFC 8018, A.3; RFC 7292, appendix C).
    let pbes1 = match name.strip_prefix(PKCS5) {
        Some([3]) => Some(decrypt_pbes1::<Md5, des::Des> as fn(_, _, _, _) -> Option<Vec<u8>>),
        Some([6]) => Some(decrypt_pbes1::<Md5, rc2::Rc2> as _),
        Some([10]) => Some(decrypt_pbes1::<Sha1, des::Des> as _),
        Some([11]) => Some(decrypt_pbes1::<Sha1, rc2::Rc2> as _),
        _ if name.starts_with(PKCS12) => None,
        _ => return Err(unknown()),
    };
    let salt = parameters.content(tag::OCTET_STRING).ok_or_else(malformed)?;
    let rounds = rounds(&mut parameters).ok_or_else(malformed)?;
    if let Some(decrypt) = pbes1 {
        return decrypt(bytes, salt, rounds, data).ok_or(StoreError::WrongPassword);
    }
    let key = |bytes| derive::<Sha1>(password, salt, rounds, Purpose::Cipher, bytes);
    let iv = derive::<Sha1>(password, salt, rounds, Purpose::Iv, 8);
    let decrypted = match &name[PKCS12.len()..] {
        [1] => decrypt_rc4(&key(16), data),
        [2] => decrypt_rc4(&key(5), data),
        [3] => decrypt_cbc::<des::TdesEde3>(&key(24), &iv, data),
        [4] => decrypt_cbc::<des::TdesEde2>(&key(16), &iv, data),
        [5] => decrypt_cbc::<rc2::Rc2>(&key(16), &iv, data),
        [6] => decrypt_cbc::<rc2::Rc2>(&key(5), &iv, data),
        _ => return Err(unknown()),
    };
    decrypted.ok_or(StoreError::WrongPassword)
}

/// RFC 8018, 6.1: what `openssl pkcs8 -topk8` wrote until version 1.1.
fn decrypt_pbes1<D: Digest, C: BlockCipherDecrypt + KeyInit>(
    password: &[u8],
    salt: &[u8],
    rounds: NonZeroU32,
    data: &[u8],
) -> Option<Vec<u8>> {
    let first = D::new().chain_update(password).chain_update(salt).finalize();
    let derived = (1..rounds.get()).fold(first, |digest, _| D::digest(digest));
    decrypt_cbc::<C>(&derived[..8], &derived[8..16], data)
}

fn decrypt_rc4(key: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let mut data = data.to_vec();
    Rc4::new_from_slice(key).ok()?.apply_keystream(&mut data);
    Some(data)
}

fn decrypt_pbes2(mut parameters: Elements<'_>, data: &[u8], password: &[u8]) -> Result<Vec<u8>, StoreError> {
    /// `1.2.840.113549.1.5.12`.
    const PBKDF2: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x05, 0x0c];
    /// `1.2.840.113549.2`, the OID prefix of the digest.
    const DIGESTS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x02];
    /// `2.16.840.1.101.3.4.1`, the OID prefix of AES with its key length and mode.
    const AES: &[u8] = &[0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x01];
    /// `1.2.840.113549.3.7`.
    const TRIPLE_DES: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x03, 0x07];
    let malformed = || StoreError::Malformed("the parameters of PBES2");
    let unknown = |name| StoreError::UnknownCipher(dotted(name).unwrap_or_default());
    let mut function = parameters.open(tag::SEQUENCE).ok_or_else(malformed)?;
    let name = function.content(tag::OID).ok_or_else(malformed)?;
    if name != PBKDF2 {
        return Err(unknown(name));
    }
    let mut function = function.open(tag::SEQUENCE).ok_or_else(malformed)?;
    let salt = function.content(tag::OCTET_STRING).ok_or_else(malformed)?;
    let rounds = rounds(&mut function).ok_or_else(malformed)?;
    // The cipher already determines the key length.
    let _key_bytes = function.number();
    let digest = match function.open(tag::SEQUENCE) {
        None => pbkdf2::PBKDF2_HMAC_SHA1,
        Some(mut digest) => {
            let name = digest.content(tag::OID).ok_or_else(malformed)?;
            match name.strip_prefix(DIGESTS) {
                Some([7]) => pbkdf2::PBKDF2_HMAC_SHA1,
                Some([9]) => pbkdf2::PBKDF2_HMAC_SHA256,
                Some([10]) => pbkdf2::PBKDF2_HMAC_SHA384,
                Some([11]) => pbkdf2::PBKDF2_HMAC_SHA512,
                _ => return Err(unknown(name)),
            }
        }
    };
    let key = |bytes| {
        let mut key = vec![0; bytes];
        pbkdf2::derive(digest, rounds, salt, password, &mut key);
        key
    };
    let mut cipher = parameters.open(tag::SEQUENCE).ok_or_else(malformed)?;
    let name = cipher.content(tag::OID).ok_or_else(malformed)?;
    let iv = cipher.content(tag::OCTET_STRING).ok_or_else(malformed)?;
    let decrypted = match (name.strip_prefix(AES), name) {
        (Some([2]), _) => decrypt_cbc::<aes::Aes128>(&key(16), iv, data),
        (Some([22]), _) => decrypt_cbc::<aes::Aes192>(&key(24), iv, data),
        (Some([42]), _) => decrypt_cbc::<aes::Aes256>(&key(32), iv, data),
        (_, TRIPLE_DES) => decrypt_cbc::<des::TdesEde3>(&key(24), iv, data),
        _ => return Err(unknown(name)),
    };
    decrypted.ok_or(StoreError::WrongPassword)
}

/// Reads an iteration count, rejecting zero and excessive values.
pub(super) fn rounds(elements: &mut Elements<'_>) -> Option<NonZeroU32> {
    elements.number().filter(|rounds| *rounds <= ROUNDS_MAX).and_then(NonZeroU32::new)
}

fn decrypt_cbc<C: BlockCipherDecrypt + KeyInit>(key: &[u8], iv: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    Decryptor::<C>::new_from_slices(key, iv).ok()?.decrypt_padded_vec::<Pkcs7>(data).ok()
}

/// Derives a key of `bytes` bytes as in RFC 7292, appendix B.2, using its variable names.
pub(super) fn derive<D: Digest + BlockSizeUser>(
    password: &str,
    salt: &[u8],
    rounds: NonZeroU32,
    purpose: Purpose,
    bytes: usize,
) -> Vec<u8> {
    let v = D::block_size();
    let filled = |text: &[u8]| -> Vec<u8> {
        text.iter().copied().cycle().take(text.len().next_multiple_of(v)).collect()
    };
    let password: Vec<u8> = match password {
        NO_PASSWORD => Vec::new(),
        _ => password.encode_utf16().chain([0]).flat_map(u16::to_be_bytes).collect(),
    };
    let mut i = [filled(salt), filled(&password)].concat();
    let mut key = Vec::with_capacity(bytes);
    loop {
        let mut a: Output<D> = D::new().chain_update(vec![purpose as u8; v]).chain_update(&i).finalize();
        for _ in 1..rounds.get() {
            a = D::digest(&a);
        }
        key.extend(a.iter().take(bytes - key.len()));
        if key.len() == bytes {
            return key;
        }
        // Each block of I becomes I + B + 1; the final carry is discarded.
        let b: Vec<u8> = a.iter().copied().cycle().take(v).collect();
        for block in i.chunks_mut(v) {
            let mut carry = 1;
            for (digit, add) in block.iter_mut().zip(&b).rev() {
                carry += u16::from(*digit) + u16::from(*add);
                *digit = carry as u8;
                carry >>= 8;
            }
        }
    }
}
