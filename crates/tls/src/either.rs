//! A client verifier for one connection that accepts a certificate trusted by either of two trust stores, and records which
//! store it was.

use crate::{
    trust::HINT_BYTES_MAX,
    verifier::{Verifier, handshake_signatures},
};
use rustls::{
    CertificateError, DistinguishedName, Error,
    pki_types::{CertificateDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug)]
pub struct EitherStore {
    first: Verifier,
    second: Verifier,
    hints: Vec<DistinguishedName>,
    first_has_accepted: AtomicBool,
}

impl EitherStore {
    pub(crate) fn new(first: Verifier, second: Verifier) -> Self {
        let (one, other) = (&first.trust.hints, &second.trust.hints);
        let mut hints = [one.as_slice(), other].concat();
        let bytes: usize = hints.iter().map(|name| name.as_ref().len() + 2).sum();
        // With an incomplete list of CA names, a client might withhold a valid certificate. With no list, it sends any
        // certificate it has.
        if one.is_empty() || other.is_empty() || bytes > HINT_BYTES_MAX {
            hints.clear();
        }
        Self { first, second, hints, first_has_accepted: AtomicBool::new(false) }
    }

    /// Whether the first store trusts the peer, once the handshake is complete.
    pub fn first_has_accepted(&self) -> bool {
        self.first_has_accepted.load(Ordering::Relaxed)
    }
}

impl ClientCertVerifier for EitherStore {
    fn client_auth_mandatory(&self) -> bool {
        self.first.needs_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let first = self.first.verify_client_cert(certificate, others, now);
        self.first_has_accepted.store(first.is_ok(), Ordering::Relaxed);
        let second = || self.second.verify_client_cert(certificate, others, now);
        match first {
            Ok(verified) => Ok(verified),
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
                second().map_err(|error| self.second.explain(error))
            }
            // A CA may be in both stores while its CRL is configured only for the first.
            Err(error @ Error::InvalidCertificate(CertificateError::Revoked)) => {
                Err(self.first.explain(error))
            }
            Err(error) => second().map_err(|_| self.first.explain(error)),
        }
    }

    handshake_signatures!();
}
