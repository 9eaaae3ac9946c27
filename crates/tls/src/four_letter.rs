//! Sends a four-letter command to a TLS-only server, for a tool that has that server's configuration.

use crate::{
    credentials::own_keys, own_keys::OwnKeys, provider::provider, reasons::io_reason,
    verifier::handshake_signatures,
};
use rustls::{
    ClientConfig, ClientConnection, Error, Stream,
    client::danger::{ServerCertVerified, ServerCertVerifier},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use std::{
    io::{self, Read, Write},
    net::TcpStream,
    sync::Arc,
};
use zkfast_config::tls::TlsKeys;

/// Sends `word` over `stream` and returns at most `bytes_max` bytes of the reply. Presents the certificate of the server that
/// `keys` describe.
///
/// # Errors
/// The key store cannot be used, the server refuses that certificate, or the connection breaks.
///
/// # Panics
/// If `keys` have no key store: a configuration that speaks TLS has one.
pub fn four_letter_command(
    stream: &mut TcpStream,
    keys: &TlsKeys,
    word: &str,
    bytes_max: u64,
) -> io::Result<String> {
    let provider = Arc::new(provider());
    let store = keys.key_store.as_ref().expect("the configuration is checked: TLS has a key store");
    let own = Arc::new(own_keys(store).map_err(io::Error::other)?);
    let verifier = Arc::new(Itself(Arc::clone(&own)));
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.map_err(io::Error::other)?.dangerous().with_custom_certificate_verifier(verifier);
    let config = config.with_client_cert_resolver(own);
    let name = ServerName::try_from("localhost").expect("a name");
    let mut connection = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
    let mut stream = Stream::new(&mut connection, stream);
    let mut text = String::new();
    let outcome =
        stream.write_all(word.as_bytes()).and_then(|()| stream.take(bytes_max).read_to_string(&mut text));
    outcome.map_err(|error| io::Error::new(error.kind(), io_reason(&error)))?;
    Ok(text)
}

/// Accepts a server that presents one of these certificates, regardless of host name and issuer.
#[derive(Debug)]
struct Itself(Arc<OwnKeys>);

impl ServerCertVerifier for Itself {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _others: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.0.has(certificate) {
            true => Ok(ServerCertVerified::assertion()),
            false => Err(Error::General("it has another certificate than its configuration".to_owned())),
        }
    }

    handshake_signatures!();
}
