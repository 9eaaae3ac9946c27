//! Sends a four-letter command to a TLS-only server, for a tool that has that server's configuration.

use crate::{credentials::own_keys, provider::provider, reasons::io_reason, verifier::ExpectedServer};
use rustls::{ClientConfig, ClientConnection, Stream, pki_types::ServerName};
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
/// If `keys` have no key store: a configuration with TLS has one.
pub fn four_letter_command(
    stream: &mut TcpStream,
    keys: &TlsKeys,
    word: &str,
    bytes_max: u64,
) -> io::Result<String> {
    let provider = Arc::new(provider());
    let store = keys.key_store.as_ref().expect("the configuration is checked: TLS has a key store");
    let own = Arc::new(own_keys(store).map_err(io::Error::other)?);
    let verifier = Arc::new(ExpectedServer::WithKeys(Arc::clone(&own)));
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
