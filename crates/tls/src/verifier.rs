//! The certificate verifier that rustls calls during a handshake: the chain (`trust`), the host (`hosts`), and that the peer has the
//! certificate's key. A peer that fails any of them is sent an alert.
//!
//! rustls derives the alert from an error that cannot carry a message. So each connection has its own verifier, which keeps the message.

use crate::{
    hosts::{HostCheck, not_named},
    identity::{
        hosts::is_named,
        pkix::{Defect, Rejection, TlsRole},
    },
    own_keys::OwnKeys,
    trust::{self, Trust},
};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use std::sync::{Arc, OnceLock};
use time::OffsetDateTime;

#[derive(Debug)]
pub(crate) struct Verifier {
    pub(crate) trust: Arc<Trust>,
    /// A client without a certificate is refused.
    pub(crate) needs_certificate: bool,
    /// `None` where the peer's address is not checked.
    pub(crate) host: Option<HostCheck>,
    /// A server's certificate must have the name that rustls was given for the connection.
    pub(crate) checks_name: bool,
    /// Why the peer was rejected. `None` in a verifier that connections share: its errors carry the message, and its alert is
    /// always certificate_unknown, as in Java.
    pub(crate) refusal: Option<OnceLock<Rejection>>,
}

/// An error that carries the rejection message.
fn error_with_message(refusal: Rejection) -> Error {
    CertificateError::Other(OtherError(Arc::new(refusal))).into()
}

impl Verifier {
    /// Replaces a handshake's error by this verifier's message, if this verifier has rejected the peer.
    pub(crate) fn explain(&self, error: Error) -> Error {
        self.refusal.as_ref().and_then(OnceLock::get).cloned().map_or(error, error_with_message)
    }

    fn verify(
        &self,
        leaf: &[u8],
        others: &[CertificateDer<'_>],
        role: TlsRole,
        now: UnixTime,
    ) -> Result<(), Error> {
        let now =
            i64::try_from(now.as_secs()).ok().and_then(|now| OffsetDateTime::from_unix_timestamp(now).ok());
        let verified = self.trust.verify(leaf, others, role, now.ok_or(Error::FailedToGetCurrentTime)?);
        let verified =
            verified.and_then(|()| self.host.as_ref().map_or(Ok(()), |host| host.check(leaf, role)));
        let Err(refusal) = verified else { return Ok(()) };
        let Some(kept) = &self.refusal else { return Err(error_with_message(refusal)) };
        Err(match kept.get_or_init(|| refusal.clone()).defect {
            Defect::Dates => CertificateError::Expired.into(),
            Defect::Issuer => CertificateError::UnknownIssuer.into(),
            Defect::Purpose => CertificateError::InvalidPurpose.into(),
            Defect::Revoked => CertificateError::Revoked.into(),
            Defect::Host => CertificateError::NotValidForName.into(),
            Defect::Other => error_with_message(refusal),
        })
    }
}

/// Whether the peer has the key of its certificate.
pub(crate) fn verify_handshake(
    message: &[u8],
    certificate: &[u8],
    signed: &DigitallySignedStruct,
    is_tls13: bool,
) -> Result<HandshakeSignatureValid, Error> {
    let key = trust::parse(certificate)
        .and_then(|certificate| trust::key_of(&certificate))
        .map_err(error_with_message)?;
    match key.has_signed_handshake(signed.scheme, is_tls13, message, signed.signature()) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

/// The three methods that rustls' traits for both ends have in common.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, Error> {
            $crate::verifier::verify_handshake(message, certificate, signed, false)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, Error> {
            $crate::verifier::verify_handshake(message, certificate, signed, true)
        }

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            $crate::algorithms::SCHEMES.map(|(scheme, _)| scheme).to_vec()
        }
    };
}
pub(crate) use handshake_signatures;

/// Verifies a server for a local tool, without a trust store and regardless of host name and issuer.
#[derive(Debug)]
pub(crate) enum ExpectedServer {
    /// Every certificate is accepted. The caller must identify the server in another way.
    Any,
    /// The server must present the certificate of one of these keys.
    WithKeys(Arc<OwnKeys>),
}

impl ServerCertVerifier for ExpectedServer {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _others: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self {
            Self::WithKeys(keys) if !keys.has(certificate) => {
                Err(Error::General("it has another certificate than its configuration".to_owned()))
            }
            Self::WithKeys(_) | Self::Any => Ok(ServerCertVerified::assertion()),
        }
    }

    handshake_signatures!();
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.needs_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.hints
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(certificate, others, TlsRole::Client, now).map(|()| ClientCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(certificate, others, TlsRole::Server, now)?;
        let host = name.to_str().into_owned();
        if !self.checks_name || trust::parse(certificate).is_ok_and(|fields| is_named(&fields, &host)) {
            return Ok(ServerCertVerified::assertion());
        }
        let reason = std::io::Error::other(format!("the server's certificate {}", not_named(&[host])));
        Err(CertificateError::Other(OtherError(Arc::new(reason))).into())
    }

    handshake_signatures!();
}
