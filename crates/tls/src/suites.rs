//! Cipher suites by the names that Java has for them.

use rustls::{
    SupportedCipherSuite, Tls12CipherSuite,
    crypto::{CipherSuiteCommon, ring::ALL_CIPHER_SUITES},
};
use std::sync::LazyLock;

/// Records that one TLS 1.2 key may encrypt between servers. That version cannot update keys, and rustls closes an AES-GCM
/// connection after 2^24 records, assuming 16 KiB each: a busy leader would lose its followers every half hour. Java has no
/// limit. With full records this limit is 2^44 blocks, and the bound on distinguishing them from random data (blocks^2 / 2^128)
/// is 2^-40.
const LINK_RECORDS_MAX: u64 = 1 << 34;

/// Returns `suite` with its record limit raised to [`LINK_RECORDS_MAX`], for a connection that carries small
/// records for weeks.
pub(crate) fn long_lived(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    static LONG_LIVED: LazyLock<Vec<Tls12CipherSuite>> = LazyLock::new(|| {
        let long_lived = |suite: &SupportedCipherSuite| {
            let SupportedCipherSuite::Tls12(suite) = *suite else { return None };
            let confidentiality_limit = suite.common.confidentiality_limit.max(LINK_RECORDS_MAX);
            Some(Tls12CipherSuite {
                common: CipherSuiteCommon { confidentiality_limit, ..suite.common },
                ..*suite
            })
        };
        ALL_CIPHER_SUITES.iter().filter_map(long_lived).collect()
    });
    LONG_LIVED
        .iter()
        .find(|long_lived| long_lived.common.suite == suite.suite())
        .map_or(suite, SupportedCipherSuite::Tls12)
}

/// The suite's standard name, which Java uses. TLS 1.3 suite names contain no version.
pub(crate) fn name(suite: SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replacen("TLS13_", "TLS_", 1)
}

/// The named suites in order, and the unsupported names (mainly CBC suites).
pub(crate) fn named(names: &[String]) -> (Vec<SupportedCipherSuite>, Vec<&str>) {
    let find = |wanted: &str| ALL_CIPHER_SUITES.iter().find(|suite| name(**suite) == wanted);
    let known = names.iter().filter_map(|name| find(name).copied()).collect();
    (known, names.iter().map(String::as_str).filter(|name| find(name).is_none()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: an operator's list leaves nothing, or another suite than the one that it names.
    #[test]
    fn suites_have_the_names_of_java() {
        let names = [
            "TLS_AES_256_GCM_SHA384",
            "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
            "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
            "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
        ]
        .map(str::to_owned);
        let (known, unknown) = named(&names);
        assert_eq!(
            known.iter().map(|suite| name(*suite)).collect::<Vec<_>>(),
            [&*names[0], &*names[2], &*names[3]]
        );
        assert_eq!(unknown, [&*names[1]]);
        assert!(ALL_CIPHER_SUITES.iter().all(|suite| name(*suite).starts_with("TLS_")));
    }
}
