//! The crypto provider for rustls: ring, plus P-521 and RSASSA-PSS keys, which Java supports and ring does not.

use crate::{
    algorithms::{Curve, PSS_SCHEMES, PublicKey, SCHEMES, unsigned},
    identity::der::{Elements, encode, tag},
};
use p521::ecdsa::signature::Signer as _;
use ring::rand::{SecureRandom, SystemRandom};
use rustls::{
    Error, NamedGroup, PeerMisbehaved, SignatureAlgorithm, SignatureScheme, SupportedProtocolVersion,
    crypto::{
        ActiveKeyExchange, CryptoProvider, SharedSecret, SupportedKxGroup,
        ring::{
            kx_group::{SECP256R1, SECP384R1, X25519},
            sign::any_supported_type,
        },
    },
    pki_types::PrivateKeyDer,
    sign::{Signer, SigningKey},
    version::{TLS12, TLS13},
};
use std::sync::{Arc, OnceLock};
use zkfast_config::tls::TlsKeys;

/// Bytes of a secret on P-521.
const P521_BYTES: usize = 66;

/// The groups for the key exchange, fastest first: P-384 takes as long as the rest of a handshake. With
/// TLS 1.2, Java presents a P-521 certificate only to a peer that offers that group.
static GROUPS: [&dyn SupportedKxGroup; 4] = [X25519, SECP256R1, SECP384R1, &P521Group];

/// The groups that the operator allows. As in Java, the setting applies to the whole process.
static ALLOWED_GROUPS: OnceLock<Vec<&dyn SupportedKxGroup>> = OnceLock::new();

/// Allows only the groups with these Java names. Call it before any credentials are loaded.
pub fn allow_groups(names: &[String]) {
    let is_named = |group: &&dyn SupportedKxGroup| {
        names.iter().any(|name| name.eq_ignore_ascii_case(group.name().as_str().unwrap_or_default()))
    };
    ALLOWED_GROUPS.get_or_init(|| GROUPS.into_iter().filter(is_named).collect());
}

/// The allowed groups, fastest first.
pub(crate) fn groups() -> &'static [&'static dyn SupportedKxGroup] {
    ALLOWED_GROUPS.get().map_or(&GROUPS, Vec::as_slice)
}

pub(crate) fn provider() -> CryptoProvider {
    #[expect(
        deprecated,
        reason = "it compiles fastest, and no client of ZooKeeper needs a post-quantum key exchange"
    )]
    let provider = rustls::crypto::ring::default_provider();
    CryptoProvider { kx_groups: groups().to_vec(), ..provider }
}

/// The enabled versions of TLS.
pub(crate) fn versions(keys: &TlsKeys) -> Vec<&'static SupportedProtocolVersion> {
    [keys.speaks_1_3.then_some(&TLS13), keys.speaks_1_2.then_some(&TLS12)].into_iter().flatten().collect()
}

/// A signer for `key`; `None` unless that is the private half of `public`.
pub(crate) fn signing_key(key: &PrivateKeyDer<'_>, public: PublicKey<'_>) -> Option<Arc<dyn SigningKey>> {
    let inner_key = match key {
        PrivateKeyDer::Pkcs8(_) => {
            let mut fields = Elements::new(key.secret_der()).open(tag::SEQUENCE)?;
            let (_version, _algorithm) = (fields.next(), fields.next());
            fields.content(tag::OCTET_STRING)?
        }
        _ => key.secret_der(),
    };
    let key = match public {
        PublicKey::Rsa { is_for_pss, .. } => {
            let key = any_supported_type(&PrivateKeyDer::Pkcs1(inner_key.into())).ok()?;
            if is_for_pss { Arc::new(PssKey(key)) } else { key }
        }
        PublicKey::Ec(curve, point) => ec_key(inner_key, curve, point)?,
        PublicKey::Ed25519(_) => any_supported_type(key).ok()?,
    };
    let signer = key.choose_scheme(&SCHEMES.map(|(scheme, _)| scheme))?;
    public.has_signed_handshake(signer.scheme(), true, b"", &signer.sign(b"").ok()?).then_some(key)
}

/// A signer for an ECPrivateKey (RFC 5915). Java omits the public key, which ring needs, so the certificate's `point` is used.
fn ec_key(der: &[u8], curve: Curve, point: &[u8]) -> Option<Arc<dyn SigningKey>> {
    let mut fields = Elements::new(der).open(tag::SEQUENCE)?;
    let (_version, digits) = (fields.number()?, unsigned(fields.content(tag::OCTET_STRING)?));
    let length: usize = match curve {
        Curve::P256 => 32,
        Curve::P384 => 48,
        Curve::P521 => P521_BYTES,
    };
    let secret = [&vec![0; length.checked_sub(digits.len())?], digits].concat();
    if curve == Curve::P521 {
        return Some(Arc::new(P521Key(p521::ecdsa::SigningKey::from_slice(&secret).ok()?)));
    }
    let public = encode(tag::CONTEXT_0 + 1, &encode(tag::BIT_STRING, &[&[0], point].concat()));
    let sec1 = [encode(tag::INTEGER, &[1]), encode(tag::OCTET_STRING, &secret), public].concat();
    any_supported_type(&PrivateKeyDer::Sec1(encode(tag::SEQUENCE, &sec1).into())).ok()
}

#[derive(Clone, Debug)]
struct P521Key(p521::ecdsa::SigningKey);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as _)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: p521::ecdsa::Signature = self.0.try_sign(message).map_err(|_| Error::EncryptError)?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}

/// A PSS-only RSA key. It signs like any RSA key, but uses different signature scheme ids.
#[derive(Debug)]
struct PssKey(Arc<dyn SigningKey>);

#[derive(Debug)]
struct PssSigner(SignatureScheme, Box<dyn Signer>);

impl SigningKey for PssKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let (scheme, usual) = PSS_SCHEMES.into_iter().find(|(scheme, _)| offered.contains(scheme))?;
        Some(Box::new(PssSigner(scheme, self.0.choose_scheme(&[usual])?)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::RSA
    }
}

impl Signer for PssSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.1.sign(message)
    }

    fn scheme(&self) -> SignatureScheme {
        self.0
    }
}

#[derive(Debug)]
struct P521Group;

struct P521Exchange {
    secret: p521::SecretKey,
    public: Box<[u8]>,
}

impl SupportedKxGroup for P521Group {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let mut bytes = [0; P521_BYTES];
        SystemRandom::new().fill(&mut bytes).map_err(|_| Error::FailedToGetRandomBytes)?;
        // Keep 521 bits. The result is an invalid scalar with a probability of 1 in 2^262.
        bytes[0] &= 1;
        let secret = p521::SecretKey::from_slice(&bytes).map_err(|_| Error::FailedToGetRandomBytes)?;
        let public =
            p521::ecdsa::VerifyingKey::from(secret.public_key()).to_sec1_point(false).as_bytes().into();
        Ok(Box::new(P521Exchange { secret, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

impl ActiveKeyExchange for P521Exchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        // TLS has uncompressed points only.
        let peer = p521::PublicKey::from_sec1_bytes(peer).ok().filter(|_| peer.first() == Some(&4));
        let shared = self.secret.diffie_hellman(&peer.ok_or(PeerMisbehaved::InvalidKeyShare)?);
        Ok(shared.raw_secret_bytes()[..].into())
    }

    fn pub_key(&self) -> &[u8] {
        &self.public
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}
