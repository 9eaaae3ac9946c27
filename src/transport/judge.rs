//! Whether the other side's certificate is taken, as Java's PKIX validator decides, which Apache's server asks.
//!
//! webpki judges chains. It refuses some certificates that Java takes and operators have, and trusts some that Java does not:
//!
//! | certificate | webpki | here and in Java |
//! |---|---|---|
//! | stands in the trust store itself | must still have an issuer there | taken |
//! | version 1, as `openssl x509 -req` makes them, or `CA:true`, as `openssl req -x509` does | refused | taken, if an authority of the store has signed it |
//! | issued by one of the store that is no authority | taken | refused: one client could make certificates for all others |
//!
//! With lists of revoked certificates, a chain is taken only if a current list speaks of each link. webpki reads them, so those of the
//! second row are refused then.

use super::signatures;
use crate::identity::x509::Certificate;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use webpki::{CertRevocationList, EndEntityCert, ExpirationPolicy, KeyUsage, RevocationOptionsBuilder};

/// As what a certificate is shown.
#[derive(Clone, Copy, Debug)]
enum Purpose {
    Client,
    Server,
}

/// Judges the certificates that others show. Which host they name is asked after the handshake, for that may take a lookup.
#[derive(Debug)]
pub(super) struct Judge {
    trusted: Vec<CertificateDer<'static>>,
    /// Those of them that may issue certificates.
    authorities: RootCertStore,
    /// Empty where revocation is not checked.
    revocations: Vec<CertRevocationList<'static>>,
    names: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    is_needed: bool,
}

impl Judge {
    /// `is_needed` says that a client without a certificate is refused.
    pub(super) fn new(
        trusted: Vec<CertificateDer<'static>>,
        revocations: Vec<CertRevocationList<'static>>,
        provider: &CryptoProvider,
        is_needed: bool,
    ) -> Self {
        let mut authorities = RootCertStore::empty();
        for certificate in trusted.iter().filter(|certificate| may_issue(certificate)) {
            if let Err(error) = authorities.add(certificate.clone()) {
                let subject = Certificate::parse(certificate).and_then(|fields| fields.subject_name());
                log::warn!("The authority {} cannot be used: {error}.", subject.unwrap_or_default());
            }
        }
        let names = trusted.iter().filter_map(|certificate| {
            // As an element of its own: tag, length, parts.
            let subject = Certificate::parse(certificate)?.subject;
            Some(DistinguishedName::in_sequence(subject))
        });
        let names = names.collect();
        let algorithms = provider.signature_verification_algorithms;
        Self { trusted, authorities, revocations, names, algorithms, is_needed }
    }

    fn judge(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        if self.trusted.contains(certificate) {
            return Ok(());
        }
        let fields = Certificate::parse(certificate).ok_or(CertificateError::BadEncoding)?;
        if fields.version < 3 || fields.uses().is_some_and(|uses| uses.is_authority) {
            self.judge_issued(&fields, purpose, now)?;
            return match self.revocations.is_empty() {
                true => Ok(()),
                false => Err(CertificateError::UnknownRevocationStatus.into()),
            };
        }
        let usage = match purpose {
            Purpose::Client => KeyUsage::client_auth(),
            Purpose::Server => KeyUsage::server_auth(),
        };
        let lists: Vec<_> = self.revocations.iter().collect();
        // By default the whole chain is checked, and a certificate of which no list speaks is refused.
        let revocation = RevocationOptionsBuilder::new(&lists)
            .ok()
            .map(|options| options.with_expiration_policy(ExpirationPolicy::Enforce).build());
        let certificate = EndEntityCert::try_from(certificate).map_err(refusal)?;
        let roots = &self.authorities.roots;
        certificate
            .verify_for_usage(self.algorithms.all, roots, others, now, usage, revocation, None)
            .map_err(refusal)?;
        Ok(())
    }

    /// The certificate of version 1 or with `CA:true`, signed by an authority of the store.
    fn judge_issued(
        &self,
        certificate: &Certificate<'_>,
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now < certificate.begin.unix_timestamp() {
            return Err(CertificateError::NotValidYet.into());
        }
        if now > certificate.end.unix_timestamp() {
            return Err(CertificateError::Expired.into());
        }
        let uses = certificate.uses().ok_or(CertificateError::BadEncoding)?;
        let identifies = match purpose {
            Purpose::Client => uses.identifies_clients,
            Purpose::Server => uses.identifies_servers,
        };
        if !identifies {
            return Err(CertificateError::InvalidPurpose.into());
        }
        let issuers = self.trusted.iter().filter(|issuer| may_issue(issuer));
        let mut issuers = issuers.filter_map(|issuer| Certificate::parse(issuer));
        let is_signed = issuers.any(|issuer| {
            let is_current = (issuer.begin.unix_timestamp()..=issuer.end.unix_timestamp()).contains(&now);
            let algorithm = self.algorithms.all.iter().find(|algorithm| {
                *algorithm.signature_alg_id() == *certificate.signature_algorithm
                    && *algorithm.public_key_alg_id() == *issuer.key_algorithm
            });
            let is_good = |algorithm: &&dyn rustls::pki_types::SignatureVerificationAlgorithm| {
                algorithm.verify_signature(issuer.key, certificate.signed, certificate.signature).is_ok()
            };
            is_current && issuer.subject == certificate.issuer && algorithm.is_some_and(is_good)
        });
        if is_signed { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) }
    }
}

/// In the words of rustls, which chooses the alert by them.
fn refusal(error: webpki::Error) -> CertificateError {
    use webpki::Error as Found;
    match error {
        Found::BadDer | Found::BadDerTime => CertificateError::BadEncoding,
        Found::CertNotValidYet { .. } => CertificateError::NotValidYet,
        Found::CertExpired { .. } | Found::InvalidCertValidity => CertificateError::Expired,
        Found::UnknownIssuer => CertificateError::UnknownIssuer,
        Found::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        Found::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        Found::CertRevoked => CertificateError::Revoked,
        Found::UnknownRevocationStatus => CertificateError::UnknownRevocationStatus,
        Found::CrlExpired { .. } => CertificateError::ExpiredRevocationList,
        other => CertificateError::Other(rustls::OtherError(std::sync::Arc::new(other))),
    }
}

/// Whether a certificate of the store may have issued others.
fn may_issue(certificate: &CertificateDer<'_>) -> bool {
    let uses = Certificate::parse(certificate).and_then(|fields| fields.uses());
    uses.is_some_and(|uses| uses.issues)
}

impl ClientCertVerifier for Judge {
    fn client_auth_mandatory(&self) -> bool {
        self.is_needed
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.names
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.judge(certificate, others, Purpose::Client, now).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signatures::verify_tls12(&self.algorithms, message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signatures::verify_tls13(&self.algorithms, message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for Judge {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.judge(certificate, others, Purpose::Server, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signatures::verify_tls12(&self.algorithms, message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signatures::verify_tls13(&self.algorithms, message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
