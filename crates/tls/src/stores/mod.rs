//! Key stores and trust stores as operators have them: PEM, PKCS12 and JKS. Files are read here, and nothing is written.
//!
//! The file type is detected from the first bytes: since Java 9 keytool writes PKCS12 whatever the file is
//! called.

mod ber;
mod decipher;
mod jks;
mod pem;
mod pkcs12;

use crate::identity::x509::Certificate;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::{fs, io, path::Path};
use zkfast_config::{ConfigError, tls::StoreKeys};

/// The largest store that is read. Java's own list of authorities has about 200,000 bytes.
pub(crate) const STORE_BYTES_MAX: u64 = 64 << 20;

/// Bytes that the chains of all keys may have together: 4,000 keys with a chain of 4 KiB each. In PEM and
/// PKCS12, keys share certificates and each gets a copy, so the size of the file is no bound.
const CHAINS_BYTES_MAX: usize = 16 << 20;

/// The memory of the chains that one store has so far.
#[derive(Default)]
struct ChainBudget {
    bytes: usize,
}

impl ChainBudget {
    /// Counts `chain` and returns it, unless it exceeds the budget.
    fn admit(
        &mut self,
        chain: Vec<CertificateDer<'static>>,
    ) -> Result<Vec<CertificateDer<'static>>, StoreError> {
        self.bytes += size_of_val(chain.as_slice()) + chain.iter().map(|der| der.len()).sum::<usize>();
        if self.bytes > CHAINS_BYTES_MAX { Err(StoreError::ChainsTooLarge) } else { Ok(chain) }
    }
}

/// A private key with its certificate chain, leaf first.
#[derive(Debug)]
pub(crate) struct KeyEntry {
    /// The entry's name in the store. In a PEM file, it is the label of the key's block.
    pub(crate) alias: String,
    /// A key that cannot be decrypted leaves the rest of its store usable: a trust store needs no keys.
    pub(crate) key: Result<PrivateKeyDer<'static>, StoreError>,
    pub(crate) chain: Vec<CertificateDer<'static>>,
}

/// The contents of a store.
#[derive(Debug, Default)]
pub(crate) struct Store {
    pub(crate) keys: Vec<KeyEntry>,
    /// The trusted certificates, as in Apache: the entries without a key, and the leaf certificate of each key entry.
    pub(crate) trusted: Vec<CertificateDer<'static>>,
    /// The number of certificates without the trust attribute that Java's tools set. Java trusts none of them.
    pub(crate) unmarked: usize,
}

/// Why a store cannot be used. Displayed without the name of its file, and never with a password.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("cannot be read: {0}")]
    Unreadable(io::Error),
    #[error("has more than {} MiB", STORE_BYTES_MAX >> 20)]
    TooLarge,
    #[error("has keys whose certificate chains add up to more than {} MiB", CHAINS_BYTES_MAX >> 20)]
    ChainsTooLarge,
    #[error("is no PEM, PKCS12 or JKS store")]
    UnknownKind,
    #[error("is a JCEKS store")]
    Jceks,
    /// The store is corrupt in the named part.
    #[error("is damaged: {0} cannot be read")]
    Malformed(&'static str),
    #[error("does not open with its password")]
    WrongPassword,
    /// The key of this alias has another password than its store.
    #[error("opens, but not the key '{0}' in it: that has another password")]
    WrongKeyPassword(String),
    /// An unsupported cipher, by name or OID.
    #[error("is protected in a way that is unknown here: {0}")]
    UnknownCipher(String),
    /// A key in a PEM file is encrypted in this way.
    #[error("is protected in a way that is unknown here: {0}")]
    UnknownPemCipher(String),
    /// One certificate in DER, as `keytool -exportcert` writes it.
    #[error("is a single certificate in DER, not a store")]
    BareCertificate,
}

impl StoreError {
    /// Converts to a configuration error with the store's file, its configuration key and the fix.
    pub(crate) fn of(&self, store: &StoreKeys) -> ConfigError {
        unusable(store, &self.to_string(), self.fix())
    }

    /// A suggested fix for the operator.
    pub(crate) fn fix(&self) -> &'static str {
        match self {
            Self::Unreadable(_) => "Check the path, and that the user of the server may read it.",
            Self::TooLarge | Self::UnknownKind | Self::Malformed(_) => {
                "Name a store made by keytool, or a PEM file: certificates, and a key in PKCS8."
            }
            Self::ChainsTooLarge => "Remove the keys and certificates that this server does not use.",
            Self::Jceks | Self::UnknownCipher(_) => {
                "Make a PKCS12 store of it: keytool -importkeystore -srckeystore OLD -destkeystore NEW.p12 -deststoretype PKCS12"
            }
            Self::UnknownPemCipher(_) => {
                "Encrypt the key again, and put it in the old one's place: openssl pkcs8 -topk8 -v2 aes-256-cbc -in OLD -out NEW"
            }
            Self::BareCertificate => "Make a PEM file of it: openssl x509 -inform DER -in OLD -out NEW.pem",
            Self::WrongPassword => "Check its password, or the file that passwordPath names.",
            Self::WrongKeyPassword(_) => {
                "Give both the same one, as Apache's server asks too: keytool -keypasswd -alias ALIAS -keystore FILE"
            }
        }
    }
}

/// An error with the store's file. `rest` continues a sentence that begins with the store.
pub(crate) fn unusable(store: &StoreKeys, rest: &str, fix: &'static str) -> ConfigError {
    let what = format!("the store of {}.location {rest}", store.name);
    ConfigError::new(what, fix).at(Some(&store.location), None)
}

/// Reads the store at `path`.
pub(crate) fn read(path: &Path, password: &str) -> Result<Store, StoreError> {
    let metadata = fs::metadata(path).map_err(StoreError::Unreadable)?;
    if metadata.len() > STORE_BYTES_MAX {
        return Err(StoreError::TooLarge);
    }
    parse(&fs::read(path).map_err(StoreError::Unreadable)?, password)
}

pub(crate) fn parse(bytes: &[u8], password: &str) -> Result<Store, StoreError> {
    match bytes {
        [0xfe, 0xed, 0xfe, 0xed, ..] => jks::parse(bytes, password),
        [0xce, 0xce, 0xce, 0xce, ..] => Err(StoreError::Jceks),
        _ if Certificate::parse(bytes).is_some() => Err(StoreError::BareCertificate),
        // A sequence with a long or an indefinite length. Text may begin with its tag too, which is the digit 0.
        [0x30, 0x80..=0x84, ..] => pkcs12::parse(bytes, password),
        _ if pem::is_pem(bytes) => pem::parse(bytes, password),
        [0x30, ..] => pkcs12::parse(bytes, password),
        _ => Err(StoreError::UnknownKind),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::hosts;
    use base64::{Engine, engine::general_purpose::STANDARD};
    use fastrand::Rng;
    use sha1::{Digest, Sha1};

    /// `openssl pkcs12 -export -keypbe NONE -certpbe NONE -nomac`: without encryption or a MAC, corruption reaches the parser.
    const PKCS12: &str = "\
    MIIDAgIBAzCCAvsGCSqGSIb3DQEHAaCCAuwEggLoMIIC5DCCAfIGCSqGSIb3DQEHAaCCAeMEggHfMIIB2zCCAdcGCyqGSIb3DQEM\
    CgEDoIIBjDCCAYgGCiqGSIb3DQEJFgGgggF4BIIBdDCCAXAwggEVoAMCAQICFHIUhvTYGcQzcr+PLHiGucSQlxUFMAoGCCqGSM49\
    BAMCMAwxCjAIBgNVBAMMAWEwIBcNMjYxMjIzMjEyMTUwWhgPMjEyNjExMjkyMTIxNTBaMAwxCjAIBgNVBAMMAWEwWTATBgcqhkjO\
    PQIBBggqhkjOPQMBBwNCAAQqwrz9L+H4QtVfg9Qs4+MwGvpG1T2NH+wbRzLwMZP1+pix2sc61poYQOw33Vrz2FCCCo37GOCSPGXP\
    WnyNJzgbo1MwUTAdBgNVHQ4EFgQU1xsUSIkbVEoSs1+SWu2w77rsJf4wHwYDVR0jBBgwFoAU1xsUSIkbVEoSs1+SWu2w77rsJf4w\
    DwYDVR0TAQH/BAUwAwEB/zAKBggqhkjOPQQDAgNJADBGAiEAnrv7FD5jfiJ58tqdcJe8tAhllLjBcX05TuTekrQlejkCIQC94tcf\
    L+gamXMcmgFo8Ukw+OFbR+9yEmAShzvqUvJyGjE4MBEGCSqGSIb3DQEJFDEEHgIAYTAjBgkqhkiG9w0BCRUxFgQUTyfD6pFgOXzV\
    7zRt5nTkRsBUC24wgesGCSqGSIb3DQEHAaCB3QSB2jCB1zCB1AYLKoZIhvcNAQwKAQGggYowgYcCAQAwEwYHKoZIzj0CAQYIKoZI\
    zj0DAQcEbTBrAgEBBCBUrcAZXKhhZHalqKegWOQxOLX3sUopx87leVGdbZ7l4KFEA0IABCrCvP0v4fhC1V+D1Czj4zAa+kbVPY0f\
    7BtHMvAxk/X6mLHaxzrWmhhA7DfdWvPYUIIKjfsY4JI8Zc9afI0nOBsxODARBgkqhkiG9w0BCRQxBB4CAGEwIwYJKoZIhvcNAQkV\
    MRYEFE8nw+qRYDl81e80beZ05EbAVAtu";

    /// `openssl pkcs8 -topk8 -iter 1` of a key that is good for nothing else, with the password `a`: PBES2, and PBE-SHA1-3DES.
    const ENCRYPTED: [&str; 2] = [
        "\
    MIGaMFYGCSqGSIb3DQEFDTBJMCgGCSqGSIb3DQEFDDAbBAhucEm3zncWjwIBATAMBggqhkiG9w0CCQUAMB0GCWCGSAFlAwQBKgQQ\
    GYD5y2kcJgcQPdIPs9Q2WgRAtq3c8R1+4TXN9YR9NEbad+FQjrVAcyFZ4VDwUbMLSsQeH0kaS6gIHQcU9rImCozvf25wtJcqze/c\
    RnHorKqxEQ==",
        "\
    MFcwGwYKKoZIhvcNAQwBAzANBAg9CdinYKwZFgIBAQQ4mofueHFgdaZnhFhQHEFfYbkBCagEfJD5Jd07RNbZH1jWHFYpKLIESwBY\
    CYjqqwUI8pIQMY1a0+o=",
    ];

    /// A certificate with every extension that is read here, for `*.a` and 127.0.0.1.
    const EXTENDED: &str = "\
    MIIBZzCCARmgAwIBAgIUPDxCOHICuCnGmVqXvlX836bk7cwwBQYDK2VwMAwxCjAIBgNVBAMMAWEwHhcNMjYxMjI1MDAxODE1WhcN\
    MjcwMTI0MDAxODE1WjAMMQowCAYDVQQDDAFhMCowBQYDK2VwAyEAxjBQ+QhKD/gQwH6/g3kn+xrFaFPC9+tUTEib0GG6fQ2jgYww\
    gYkwHQYDVR0OBBYEFD7o6Q95LWav20tUemJgH69nTHkPMB8GA1UdIwQYMBaAFD7o6Q95LWav20tUemJgH69nTHkPMA8GA1UdEwEB\
    /wQFMAMBAf8wFAYDVR0RBA0wC4IDKi5hhwR/AAABMBMGA1UdJQQMMAoGCCsGAQUFBwMBMAsGA1UdDwQEAwIHgDAFBgMrZXADQQCS\
    PlpdYlzCqncB76Sih2pwgPh1IgPsb1RmiLMZkTH0l1+WXmK82XATNd55j+t5LGkcvkQio63cnHrPdUwso8ME";

    /// Entries of a JKS store as Java writes them: a key whose password is not that of the store, and a certificate.
    fn jks_entries(certificate: &[u8]) -> Vec<u8> {
        let with_length = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes()[..], bytes].concat();
        let named = |kind: u32| [&kind.to_be_bytes()[..], &[0, 1, b'a'], &[0; 8]].concat();
        let shown = [&[0, 5][..], b"X.509", &with_length(certificate)].concat();
        let hidden = [&[0x30, 46, 0x30, 0, 0x04, 42][..], &[7; 42]].concat();
        let head = [0xfeed_feed_u32, 2, 2].map(u32::to_be_bytes).concat();
        [head, named(2), shown.clone(), named(1), with_length(&hidden), vec![0, 0, 0, 1], shown].concat()
    }

    /// The store with the integrity digest that Java appends to its entries.
    fn with_digest(entries: &[u8]) -> Vec<u8> {
        let digest = Sha1::new().chain_update("Mighty Aphrodite").chain_update(entries).finalize();
        [entries, &digest].concat()
    }

    /// Danger: a small file takes memory for its keys times its certificates, even for empty ones.
    #[test]
    fn pem_chains_are_bounded() {
        let block =
            |label: &str, text: &str| format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n");
        let keys_of = |keys: usize, certificates: usize, text: &str| {
            let pem =
                block("PRIVATE KEY", "AAAA").repeat(keys) + &block("CERTIFICATE", text).repeat(certificates);
            parse(pem.as_bytes(), "").map(|store| store.keys.len())
        };
        assert!(matches!(keys_of(1_000, 5, EXTENDED), Ok(1_000)));
        assert!(matches!(keys_of(300, 300, EXTENDED), Err(StoreError::ChainsTooLarge)));
        assert!(matches!(keys_of(1_000, 1_000, ""), Err(StoreError::ChainsTooLarge)));
    }

    /// Danger: a damaged file, or a client's certificate, ends the server.
    #[test]
    fn damage_is_refused_without_a_panic() {
        let pkcs12 = STANDARD.decode(PKCS12).expect("base64");
        let store = parse(&pkcs12, "").expect("a good store");
        let entry = &store.keys[0];
        assert_eq!((entry.alias.as_str(), entry.chain.len(), store.unmarked), ("a", 1, 0));
        let certificate = entry.chain[0].to_vec();
        let jks = jks_entries(&certificate);
        let closed = parse(&with_digest(&jks), "").expect("a good store").keys.remove(0).key;
        assert!(matches!(closed, Err(StoreError::WrongKeyPassword(alias)) if alias == "a"));
        assert!(matches!(parse(&with_digest(&jks), "x"), Err(StoreError::WrongPassword)));
        let text = STANDARD.encode(&certificate);
        let pem = format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n").into_bytes();
        assert_eq!(parse(&pem, "").expect("a good store").trusted, [entry.chain[0].clone()]);
        let mut rng = Rng::with_seed(7);
        let mut changed = |bytes: &[u8]| {
            let mut bytes = bytes.to_vec();
            for _ in 0..rng.usize(1..4) {
                let at = rng.usize(..bytes.len().max(1));
                if bytes.len() < 2 {
                    break;
                }
                match rng.u8(..4) {
                    0 => bytes[at] = rng.u8(..),
                    1 => bytes[at] ^= 1 << rng.u8(..8),
                    2 => drop(bytes.remove(at)),
                    _ => bytes.truncate(at.max(1)),
                }
            }
            bytes
        };
        for key in ENCRYPTED.map(|key| STANDARD.decode(key).expect("base64")) {
            assert!(decipher::private_key(&key, "a").is_ok());
            let refused = (0..5_000).filter(|_| decipher::private_key(&changed(&key), "a").is_err());
            assert!(refused.count() > 2_500);
        }
        let extended = STANDARD.decode(EXTENDED).expect("base64");
        assert!(hosts::is_named(&Certificate::parse(&extended).expect("a certificate"), "b.a"));
        for _ in 0..50_000 {
            if let Some(fields) = Certificate::parse(&changed(&extended)) {
                let _ = (fields.subject_name(), fields.uses(), hosts::is_named(&fields, "b.a"));
            }
            let _ = parse(&changed(&pkcs12), "");
            let _ = parse(&with_digest(&changed(&jks)), "");
            let _ = parse(&changed(&pem), "");
        }
    }
}
