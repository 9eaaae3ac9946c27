//! Public keys and signatures, of certificates and of handshakes.
//!
//! ring handles the common algorithms, because it is the fastest. RustCrypto handles those that ring lacks and Java has: P-521,
//! ECDSA with SHA-512, and RSA-PSS with a salt of any length.

use crate::identity::{
    der::{Elements, dotted, tag},
    x509::Certificate,
};
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use ring::{digest, signature};
use rsa::{
    BoxedUint, Pss,
    sha2::{Sha256, Sha384, Sha512},
};
use rustls::SignatureScheme;

/// `1.2.840.113549.1.1`, the OID prefix of the RSA algorithms.
const PKCS1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01];
/// `1.2.840.10045`, the OID prefix of elliptic curves and their algorithms.
const X962: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d];
/// `1.2.840.10040`, the OID prefix of DSA.
const X957: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x38];
/// `2.16.840.1.101.3.4.2`, the OID prefix of a hash.
pub(crate) const HASHES: &[u8] = &[0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x02];
const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
const ED448: &[u8] = &[0x2b, 0x65, 0x71];

/// The supported keys, for messages.
pub(crate) const GOOD_KEYS: &str = "RSA of 2048, 3072 or 4096 bits, EC on P-256, P-384 or P-521, or Ed25519";

/// The signature schemes for PSS-only keys (RFC 8446, 4.2.3), each paired with the scheme for an ordinary RSA key. rustls has no
/// names for them.
pub(crate) const PSS_SCHEMES: [(SignatureScheme, SignatureScheme); 3] = [
    (SignatureScheme::Unknown(0x0809), SignatureScheme::RSA_PSS_SHA256),
    (SignatureScheme::Unknown(0x080a), SignatureScheme::RSA_PSS_SHA384),
    (SignatureScheme::Unknown(0x080b), SignatureScheme::RSA_PSS_SHA512),
];

/// The signature schemes that a peer may use in a handshake, best first.
pub(crate) const SCHEMES: [(SignatureScheme, Algorithm); 13] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, Algorithm::Ecdsa(Hash::Sha256)),
    (SignatureScheme::ECDSA_NISTP384_SHA384, Algorithm::Ecdsa(Hash::Sha384)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, Algorithm::Ecdsa(Hash::Sha512)),
    (SignatureScheme::ED25519, Algorithm::Ed25519),
    (SignatureScheme::RSA_PSS_SHA256, Algorithm::Pss(Hash::Sha256, 32)),
    (SignatureScheme::RSA_PSS_SHA384, Algorithm::Pss(Hash::Sha384, 48)),
    (SignatureScheme::RSA_PSS_SHA512, Algorithm::Pss(Hash::Sha512, 64)),
    (PSS_SCHEMES[0].0, Algorithm::Pss(Hash::Sha256, 32)),
    (PSS_SCHEMES[1].0, Algorithm::Pss(Hash::Sha384, 48)),
    (PSS_SCHEMES[2].0, Algorithm::Pss(Hash::Sha512, 64)),
    (SignatureScheme::RSA_PKCS1_SHA256, Algorithm::Pkcs1(Hash::Sha256)),
    (SignatureScheme::RSA_PKCS1_SHA384, Algorithm::Pkcs1(Hash::Sha384)),
    (SignatureScheme::RSA_PKCS1_SHA512, Algorithm::Pkcs1(Hash::Sha512)),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

impl Hash {
    fn digest(self, message: &[u8]) -> digest::Digest {
        let algorithm = match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha384 => &digest::SHA384,
            Self::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, message)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Curve {
    P256,
    P384,
    P521,
}

/// A signature algorithm.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Algorithm {
    Pkcs1(Hash),
    /// RSA-PSS, with the salt length in bytes.
    Pss(Hash, u16),
    Ecdsa(Hash),
    Ed25519,
}

impl Algorithm {
    /// Parses the content of an AlgorithmIdentifier. The error is the name of the unsupported algorithm.
    pub(crate) fn parse(identifier: &[u8]) -> Result<Self, String> {
        let mut fields = Elements::new(identifier);
        let name = fields.content(tag::OID).unwrap_or_default();
        let unsupported = match (name.strip_prefix(PKCS1), name.strip_prefix(X962), name) {
            (Some([11]), ..) => return Ok(Self::Pkcs1(Hash::Sha256)),
            (Some([12]), ..) => return Ok(Self::Pkcs1(Hash::Sha384)),
            (Some([13]), ..) => return Ok(Self::Pkcs1(Hash::Sha512)),
            (_, Some([4, 3, 2]), _) => return Ok(Self::Ecdsa(Hash::Sha256)),
            (_, Some([4, 3, 3]), _) => return Ok(Self::Ecdsa(Hash::Sha384)),
            (_, Some([4, 3, 4]), _) => return Ok(Self::Ecdsa(Hash::Sha512)),
            (.., ED25519) => return Ok(Self::Ed25519),
            (Some([10]), ..) => match Self::parse_pss(fields) {
                Some(algorithm) => return Ok(algorithm),
                None => "RSA-PSS with SHA-1, SHA-224 or two different hashes",
            },
            (Some([2 | 4]), ..) => "MD2 or MD5",
            (Some([5]), ..) | (_, Some([4, 1]), _) | (.., [0x2b, 0x0e, 0x03, 0x02, 0x1d]) => "SHA-1",
            (Some([14]), ..) | (_, Some([4, 3, 1]), _) => "SHA-224",
            (.., ED448) => "Ed448",
            _ => return Err(format!("the algorithm {}", oid_text(name))),
        };
        Err(unsupported.to_owned())
    }

    /// RSASSA-PSS-params (RFC 4055, 3.1).
    fn parse_pss(mut fields: Elements<'_>) -> Option<Self> {
        let hash = |mut identifier: Elements<'_>| {
            let oid = identifier.open(tag::SEQUENCE)?.content(tag::OID)?;
            match oid.strip_prefix(HASHES)? {
                [1] => Some(Hash::Sha256),
                [2] => Some(Hash::Sha384),
                [3] => Some(Hash::Sha512),
                _ => None,
            }
        };
        let mut parameters = fields.open(tag::SEQUENCE)?;
        let message_hash = hash(parameters.open(tag::CONTEXT_0)?)?;
        let mut mask = parameters.open(tag::CONTEXT_0 + 1)?.open(tag::SEQUENCE)?;
        let is_mgf1 = mask.content(tag::OID)?.strip_prefix(PKCS1) == Some(&[8]);
        let salt = parameters.open(tag::CONTEXT_0 + 2).map_or(Some(20), |mut salt| salt.number())?;
        (is_mgf1 && hash(mask)? == message_hash).then_some(Self::Pss(message_hash, salt.try_into().ok()?))
    }
}

/// Formats an OID for a message; an untrusted peer may have made it very long.
fn oid_text(name: &[u8]) -> String {
    dotted(&name[..name.len().min(32)]).unwrap_or_default()
}

/// The key of a certificate.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PublicKey<'a> {
    Rsa { modulus: &'a [u8], exponent: &'a [u8], is_for_pss: bool },
    Ec(Curve, &'a [u8]),
    Ed25519(&'a [u8]),
}

impl<'a> PublicKey<'a> {
    /// Parses a certificate's key. The error describes an unsupported key, such as "an RSA key of 1024 bits".
    pub(crate) fn of(certificate: &Certificate<'a>) -> Result<Self, String> {
        let mut fields = Elements::new(certificate.key_algorithm);
        let (name, key) = (fields.content(tag::OID).unwrap_or_default(), certificate.key);
        match (name.strip_prefix(PKCS1), name.strip_prefix(X962), name) {
            (Some([kind @ (1 | 10)]), ..) => {
                let mut integers = Elements::new(key).open(tag::SEQUENCE).unwrap_or(Elements::new(&[]));
                let [modulus, exponent] =
                    [(); 2].map(|()| unsigned(integers.content(tag::INTEGER).unwrap_or_default()));
                match modulus.len() * 8 {
                    2048..=8192 => Ok(Self::Rsa { modulus, exponent, is_for_pss: *kind == 10 }),
                    bits => Err(format!("an RSA key of {bits} bits")),
                }
            }
            (_, Some([2, 1]), _) => match fields.content(tag::OID) {
                Some([0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07]) => Ok(Self::Ec(Curve::P256, key)),
                Some([0x2b, 0x81, 0x04, 0x00, 0x22]) => Ok(Self::Ec(Curve::P384, key)),
                Some([0x2b, 0x81, 0x04, 0x00, 0x23]) => Ok(Self::Ec(Curve::P521, key)),
                Some([0x2b, 0x81, 0x04, 0x00, 0x0a]) => Err("a key on the curve secp256k1".to_owned()),
                Some([0x2b, 0x24, 3, 3, 2, 8, 1, 1, _]) => Err("a key on a Brainpool curve".to_owned()),
                Some(other) => Err(format!("a key on the curve {}", oid_text(other))),
                None => Err("a key on a curve without a name".to_owned()),
            },
            (.., ED25519) => Ok(Self::Ed25519(key)),
            (.., ED448) => Err("an Ed448 key".to_owned()),
            _ if name.starts_with(X957) => Err("a DSA key".to_owned()),
            _ => Err(format!("a key of the type {}", oid_text(name))),
        }
    }

    /// Whether `signed` is a valid signature of `message` by this key.
    pub(crate) fn has_signed(self, algorithm: Algorithm, message: &[u8], signed: &[u8]) -> bool {
        let by_ring = |algorithm, key| {
            signature::UnparsedPublicKey::new(algorithm, key).verify(message, signed).is_ok()
        };
        macro_rules! by_rust_crypto {
            ($curve:ident, $key:expr, $hash:expr) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes($key)
                    .and_then(|key| {
                        key.verify_prehash(
                            $hash.digest(message).as_ref(),
                            &$curve::ecdsa::Signature::from_der(signed)?,
                        )
                    })
                    .is_ok()
            };
        }
        match (self, algorithm) {
            (Self::Rsa { is_for_pss: true, .. }, Algorithm::Pkcs1(_)) => false,
            (Self::Rsa { modulus, exponent, .. }, _) => {
                let parameters = match algorithm {
                    Algorithm::Pkcs1(Hash::Sha256) => &signature::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::Pkcs1(Hash::Sha384) => &signature::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::Pkcs1(Hash::Sha512) => &signature::RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::Pss(Hash::Sha256, 32) => &signature::RSA_PSS_2048_8192_SHA256,
                    Algorithm::Pss(Hash::Sha384, 48) => &signature::RSA_PSS_2048_8192_SHA384,
                    Algorithm::Pss(Hash::Sha512, 64) => &signature::RSA_PSS_2048_8192_SHA512,
                    Algorithm::Pss(hash, salt) => {
                        return verify_pss(modulus, exponent, hash, salt.into(), message, signed);
                    }
                    Algorithm::Ecdsa(_) | Algorithm::Ed25519 => return false,
                };
                signature::RsaPublicKeyComponents { n: modulus, e: exponent }
                    .verify(parameters, message, signed)
                    .is_ok()
            }
            (Self::Ec(curve, key), Algorithm::Ecdsa(hash)) => match (curve, hash) {
                (Curve::P256, Hash::Sha256) => by_ring(&signature::ECDSA_P256_SHA256_ASN1, key),
                (Curve::P256, Hash::Sha384) => by_ring(&signature::ECDSA_P256_SHA384_ASN1, key),
                (Curve::P384, Hash::Sha256) => by_ring(&signature::ECDSA_P384_SHA256_ASN1, key),
                (Curve::P384, Hash::Sha384) => by_ring(&signature::ECDSA_P384_SHA384_ASN1, key),
                (Curve::P256, Hash::Sha512) => by_rust_crypto!(p256, key, hash),
                (Curve::P384, Hash::Sha512) => by_rust_crypto!(p384, key, hash),
                (Curve::P521, _) => by_rust_crypto!(p521, key, hash),
            },
            (Self::Ed25519(key), Algorithm::Ed25519) => by_ring(&signature::ED25519, key),
            (Self::Ec(..) | Self::Ed25519(_), _) => false,
        }
    }

    /// Whether `signed` is a valid handshake signature by this key. TLS 1.3 ties each scheme to a curve, and
    /// has no PKCS1 (RFC 8446, 4.2.3).
    pub(crate) fn has_signed_handshake(
        self,
        scheme: SignatureScheme,
        is_tls13: bool,
        message: &[u8],
        signed: &[u8],
    ) -> bool {
        let Some((_, algorithm)) = SCHEMES.into_iter().find(|(known, _)| *known == scheme) else {
            return false;
        };
        let is_allowed = match (self, algorithm) {
            (Self::Rsa { is_for_pss, .. }, Algorithm::Pss(..)) => {
                is_for_pss == PSS_SCHEMES.iter().any(|(pss, _)| *pss == scheme)
            }
            (Self::Ec(curve, _), Algorithm::Ecdsa(hash)) if is_tls13 => {
                matches!(
                    (curve, hash),
                    (Curve::P256, Hash::Sha256) | (Curve::P384, Hash::Sha384) | (Curve::P521, Hash::Sha512)
                )
            }
            (_, Algorithm::Pkcs1(_)) => !is_tls13,
            _ => true,
        };
        is_allowed && self.has_signed(algorithm, message, signed)
    }
}

/// A big-endian number without leading zeros.
pub(crate) fn unsigned(digits: &[u8]) -> &[u8] {
    &digits[digits.iter().take_while(|digit| **digit == 0).count()..]
}

/// Whether `issuer` has signed `certificate`, in a way that is supported.
pub(crate) fn has_issued(issuer: &Certificate<'_>, certificate: &Certificate<'_>) -> bool {
    match (PublicKey::of(issuer), Algorithm::parse(certificate.signature_algorithm)) {
        (Ok(key), Ok(algorithm)) => key.has_signed(algorithm, certificate.signed, certificate.signature),
        _ => false,
    }
}

fn verify_pss(
    modulus: &[u8],
    exponent: &[u8],
    hash: Hash,
    salt: usize,
    message: &[u8],
    signed: &[u8],
) -> bool {
    if !(1..=5).contains(&exponent.len()) {
        return false;
    }
    let [modulus, exponent] = [modulus, exponent].map(BoxedUint::from_be_slice_vartime);
    let digest = hash.digest(message);
    let verified = rsa::PublicKey::new(modulus, exponent).and_then(|key| match hash {
        Hash::Sha256 => key.verify(Pss::<Sha256>::new_with_salt(salt), digest.as_ref(), signed),
        Hash::Sha384 => key.verify(Pss::<Sha384>::new_with_salt(salt), digest.as_ref(), signed),
        Hash::Sha512 => key.verify(Pss::<Sha512>::new_with_salt(salt), digest.as_ref(), signed),
    });
    verified.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: an untrusted peer chooses salt, signature and key, and one of them makes a library panic.
    #[test]
    fn invalid_signature_parameters_are_rejected() {
        let numbers: [&[u8]; 7] = [&[], &[0], &[3], &[1, 0, 1], &[1; 256], &[0xfe; 256], &[0xff; 257]];
        for (signed, other) in numbers.iter().flat_map(|signed| numbers.map(|other| (signed, other))) {
            for (modulus, salt) in
                numbers[4..].iter().flat_map(|modulus| [0, 222, 223, u16::MAX].map(|salt| (modulus, salt)))
            {
                let key = PublicKey::Rsa { modulus, exponent: other, is_for_pss: false };
                assert!(!key.has_signed(Algorithm::Pss(Hash::Sha256, salt), b"", signed));
            }
            for curve in [Curve::P256, Curve::P384, Curve::P521] {
                assert!(!PublicKey::Ec(curve, other).has_signed(Algorithm::Ecdsa(Hash::Sha512), b"", signed));
            }
        }
    }
}
