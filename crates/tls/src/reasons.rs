//! Why TLS failed, in words for the log. rustls' own messages name its Rust types.

use rustls::{AlertDescription, CertificateError, Error, PeerIncompatible};
use std::{fmt::Debug, io};

/// Describes a TLS error for the log. In the messages, "it" is the peer.
pub(crate) fn reason(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::Other(refusal)) => refusal.0.to_string(),
        Error::InvalidCertificate(CertificateError::BadSignature) => {
            "its handshake is not signed with the key of its certificate: check that both belong together".to_owned()
        }
        Error::NoCertificatesPresented => "it shows no certificate, and clientAuth needs one. Java withholds one whose authority is \
                                           not in this server's trust store, or that is signed with SHA-1 or SHA-224"
            .to_owned(),
        Error::AlertReceived(alert) => describe_alert(*alert),
        Error::PeerIncompatible(
            PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            | PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig,
        ) => "it speaks no version of TLS that is enabled here: compare protocol and enabledProtocols at both ends".to_owned(),
        Error::PeerIncompatible(PeerIncompatible::NoCipherSuitesInCommon) => {
            "it offers no cipher suite that is enabled here and fits this server's key: compare ciphersuites at both ends".to_owned()
        }
        // The first error that rustls finds in a hello of TLS 1.1 or older.
        Error::PeerIncompatible(PeerIncompatible::SignatureAlgorithmsExtensionRequired) => {
            "it names no signature algorithms, as with TLS 1.1 and older: have it speak TLS 1.2 or 1.3".to_owned()
        }
        Error::PeerIncompatible(PeerIncompatible::NoKxGroupsInCommon) => {
            let names = Vec::from_iter(crate::provider::groups().iter().filter_map(|group| group.name().as_str()));
            format!("it offers no key exchange that is supported here: enable {} there", names.join(" or "))
        }
        Error::PeerIncompatible(PeerIncompatible::NoSignatureSchemesInCommon) => {
            "it accepts no signature that this server's key can make: add a key of another type to the key store".to_owned()
        }
        Error::PeerIncompatible(lack) => format!("its TLS settings do not fit this server's ({})", words(lack)),
        Error::PeerMisbehaved(fault) => format!("it broke the rules of TLS ({})", words(fault)),
        Error::InvalidMessage(fault) => format!("it sent a malformed TLS message ({})", words(fault)),
        Error::InappropriateMessage { .. } | Error::InappropriateHandshakeMessage { .. } => {
            "it sent a TLS message out of order".to_owned()
        }
        Error::DecryptError => "it sent a record that cannot be decrypted".to_owned(),
        Error::General(text) if text == "incompatible signing key" => {
            "it speaks TLS 1.2, in which this server's key cannot sign for it: use TLS 1.3, or a usual RSA key in place of one of the \
             type RSASSA-PSS"
                .to_owned()
        }
        Error::General(text) => text.clone(),
        other => format!("TLS failed ({})", words(other)),
    }
}

/// Describes an I/O error for the log, including a TLS error that `rustls::Stream` has wrapped in it.
pub fn io_reason(error: &io::Error) -> String {
    error.get_ref().and_then(|inner| inner.downcast_ref()).map_or_else(|| error.to_string(), reason)
}

fn describe_alert(alert: AlertDescription) -> String {
    let meaning = match alert {
        AlertDescription::BadCertificate => {
            "the certificate shown to it names neither this host's address nor its reverse DNS name, or none was shown"
        }
        AlertDescription::UnknownCA => "its trust store has no authority for the certificate shown to it",
        AlertDescription::CertificateExpired => {
            "by its clock a certificate shown to it has expired or is not valid yet"
        }
        AlertDescription::CertificateRevoked => "a certificate shown to it is revoked",
        AlertDescription::UnsupportedCertificate => {
            "the certificate shown to it is for another purpose (extendedKeyUsage)"
        }
        AlertDescription::CertificateUnknown => "it does not accept the certificate shown to it",
        AlertDescription::CertificateRequired => "it needs a certificate, and none that it accepts was shown",
        AlertDescription::ProtocolVersion => "it speaks no version of TLS that is enabled here",
        AlertDescription::HandshakeFailure => {
            "there is no cipher suite, key type or certificate that both ends accept"
        }
        _ => "it ended the connection",
    };
    format!(
        "it sent the TLS alert {}: {meaning}. Its own log has the reason",
        words(&alert).replace(' ', "_")
    )
}

/// The name of a variant as words: `UnknownCA` is "unknown ca".
fn words(variant: &impl Debug) -> String {
    let (mut text, mut is_in_word) = (String::new(), false);
    for char in format!("{variant:?}").chars().take_while(char::is_ascii_alphanumeric) {
        if char.is_ascii_uppercase() && is_in_word {
            text.push(' ');
        }
        is_in_word = !char.is_ascii_uppercase();
        text.push(char.to_ascii_lowercase());
    }
    text
}
