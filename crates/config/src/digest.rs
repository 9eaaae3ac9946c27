//! The identities of the scheme `digest`, for the server and for the tools.

use crate::keys::protection::DigestAlgorithm;
use base64::{Engine, engine::general_purpose::STANDARD};
use sha1::{Digest, Sha1};
use sha2::{Sha224, Sha256, Sha384, Sha512, Sha512_224, Sha512_256};
use sha3::{Sha3_224, Sha3_256, Sha3_384, Sha3_512};

/// The identity for the credentials `user:password`: the user name, and a digest of the credentials (A4).
///
/// Invalid UTF-8 is replaced, as by Java's `new String(bytes)`.
pub fn digest_identity(credentials: &[u8], algorithm: DigestAlgorithm) -> String {
    let text = String::from_utf8_lossy(credentials);
    let user = text.split(':').next().unwrap_or_default();
    let digest = match algorithm {
        DigestAlgorithm::Sha1 => STANDARD.encode(Sha1::digest(text.as_bytes())),
        DigestAlgorithm::Sha224 => STANDARD.encode(Sha224::digest(text.as_bytes())),
        DigestAlgorithm::Sha256 => STANDARD.encode(Sha256::digest(text.as_bytes())),
        DigestAlgorithm::Sha384 => STANDARD.encode(Sha384::digest(text.as_bytes())),
        DigestAlgorithm::Sha512 => STANDARD.encode(Sha512::digest(text.as_bytes())),
        DigestAlgorithm::Sha512To224 => STANDARD.encode(Sha512_224::digest(text.as_bytes())),
        DigestAlgorithm::Sha512To256 => STANDARD.encode(Sha512_256::digest(text.as_bytes())),
        DigestAlgorithm::Sha3To224 => STANDARD.encode(Sha3_224::digest(text.as_bytes())),
        DigestAlgorithm::Sha3To256 => STANDARD.encode(Sha3_256::digest(text.as_bytes())),
        DigestAlgorithm::Sha3To384 => STANDARD.encode(Sha3_384::digest(text.as_bytes())),
        DigestAlgorithm::Sha3To512 => STANDARD.encode(Sha3_512::digest(text.as_bytes())),
    };
    format!("{user}:{digest}")
}

/// The identity under each algorithm, because a server does not tell clients which one it uses.
pub fn possible_identities(credentials: &[u8]) -> [String; 11] {
    DigestAlgorithm::ALL.map(|(algorithm, _)| digest_identity(credentials, algorithm))
}
