//! Connects to secured servers: TLS with a client certificate, and a SASL login on each connection.

use crate::connection::transport::Transport;
use anyhow::{Context, bail, ensure};
use clap::Args;
use rustls::{
    ClientConfig, ClientConnection, InconsistentKeys, NamedGroup, RootCertStore,
    client::Resumption,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};
use std::{
    fs,
    net::TcpStream,
    path::{Path, PathBuf},
    sync::Arc,
};
use zkfast_client::{ClientOptions, ConnectionError, SaslLogin, SessionOptions};
use zkfast_sasl::{Audience, Initiator, Jaas};

/// The options for TLS and SASL. None takes a password, which would be visible in the process list.
#[derive(Clone, Debug, Default, Args)]
pub struct AccessArgs {
    /// Speak TLS; --hosts then names the secure ports
    #[arg(long, requires = "tls_ca", help_heading = "Security")]
    pub tls: bool,
    /// Certificates of the authorities that the servers' are checked against, in PEM
    #[arg(long, value_name = "FILE", requires = "tls", help_heading = "Security")]
    pub tls_ca: Option<PathBuf>,
    /// The certificate to show, in PEM
    #[arg(long, value_name = "FILE", requires = "tls", help_heading = "Security")]
    pub tls_cert: Option<PathBuf>,
    /// Its key, in PEM and not encrypted [default: in the file of --tls-cert]
    #[arg(long, value_name = "FILE", requires = "tls_cert", help_heading = "Security")]
    pub tls_key: Option<PathBuf>,
    /// The name that the servers' certificates must have [default: each host]
    #[arg(long, value_name = "NAME", requires = "tls", help_heading = "Security")]
    pub tls_name: Option<String>,
    /// Log in with SASL as this JAAS file says: DIGEST-MD5 or Kerberos
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub jaas: Option<PathBuf>,
    /// Its section [default: Client]
    #[arg(long, value_name = "NAME", requires = "jaas", help_heading = "Security")]
    pub jaas_section: Option<String>,
    /// The servers' Kerberos principal [default: zookeeper/HOST]
    #[arg(long, value_name = "PRINCIPAL", requires = "jaas", help_heading = "Security")]
    pub sasl_service: Option<String>,
}

/// The TLS and SASL settings for one server. By default both are off.
#[derive(Clone, Debug, Default)]
pub struct Access {
    tls: Option<TlsAccess>,
    /// The client's login, and the server's principal.
    sasl: Option<(Initiator, String)>,
}

#[derive(Clone, Debug)]
struct TlsAccess {
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    record_per_message: bool,
}

impl AccessArgs {
    /// Reads the files that the options name. `host` is a name or an address, without a port.
    pub(crate) fn access(&self, host: &str) -> anyhow::Result<Access> {
        let mut access = Access::default();
        if let Some(authorities) = &self.tls_ca {
            let name = self.tls_name.as_deref().unwrap_or(host);
            let name = ServerName::try_from(name.to_owned()).with_context(|| {
                format!("no certificate can be for `{name}`; give its host name with --tls-name")
            })?;
            let config = self.tls_config(authorities)?.into();
            access.tls = Some(TlsAccess { config, name, record_per_message: false });
        }
        if let Some(file) = &self.jaas {
            let initiator = self.initiator(file).with_context(|| format!("--jaas {}", file.display()))?;
            access.sasl =
                Some((initiator, self.sasl_service.clone().unwrap_or_else(|| format!("zookeeper/{host}"))));
        }
        Ok(access)
    }

    fn tls_config(&self, authorities: &Path) -> anyhow::Result<ClientConfig> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates("--tls-ca", authorities)? {
            roots.add(certificate).with_context(|| format!("--tls-ca {}", authorities.display()))?;
        }
        #[expect(deprecated, reason = "as in the server: ring needs only a C compiler to build")]
        let mut provider = rustls::crypto::ring::default_provider();
        // The handshake uses the first group. Java and OpenSSL offer X25519; P-384 would cost the server far
        // more.
        provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519);
        let builder = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        let mut config = match &self.tls_cert {
            None => builder.with_no_client_auth(),
            Some(file) => {
                let chain = certificates("--tls-cert", file)?;
                let key_file = self.tls_key.as_ref().unwrap_or(file);
                // The parser's error is dropped, because it quotes lines of the key file.
                let key = PrivateKeyDer::from_pem_file(key_file).ok();
                let key =
                    key.and_then(|key| builder.crypto_provider().key_provider.load_private_key(key).ok());
                let key = key.with_context(|| {
                    format!(
                        "no key can be read from {}; name one in PEM, not encrypted, with --tls-key",
                        key_file.display()
                    )
                })?;
                let own = CertifiedKey::new(chain, key);
                // Fail only on a proven mismatch. rustls cannot check an X.509 v1 certificate, and servers
                // accept those.
                if own.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
                    bail!(
                        "the key in {} is not that of --tls-cert; name its own with --tls-key",
                        key_file.display()
                    );
                }
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
            }
        };
        // Each connection simulates a separate client, so it needs a full handshake.
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    fn initiator(&self, file: &Path) -> anyhow::Result<Initiator> {
        let jaas = Jaas::parse_by_section(
            &zkfast_text::encoding::text(&fs::read(file)?),
            &zkfast_sasl::java_property,
        )?;
        let name = self.jaas_section.as_deref().unwrap_or("Client");
        if let Some(error) = jaas.unusable(name) {
            bail!("{error}");
        }
        let section = jaas
            .section(name)
            .with_context(|| format!("there is no section {name}; name another with --jaas-section"))?;
        Ok(Initiator::new(section, Audience::CLIENTS)?)
    }
}

fn certificates(option: &str, file: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let bytes = fs::read(file).with_context(|| format!("{option} {}", file.display()))?;
    let found: Vec<_> = CertificateDer::pem_slice_iter(&bytes).map_while(Result::ok).collect();
    ensure!(
        !found.is_empty(),
        "{option} {} has no certificate in PEM; keytool -exportcert -rfc writes one",
        file.display()
    );
    Ok(found)
}

impl Access {
    /// Makes a load start a TLS record for each request. By default, requests that are sent together share a record.
    pub fn use_record_per_message(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.record_per_message = true;
        }
    }

    pub(crate) fn transport(&self, socket: TcpStream) -> Result<Transport, rustls::Error> {
        Ok(Transport::new(socket, self.tls()?, self.tls.as_ref().is_some_and(|tls| tls.record_per_message)))
    }

    /// The TLS state for a new connection, if TLS is on.
    pub(crate) fn tls(&self) -> Result<Option<ClientConnection>, rustls::Error> {
        self.tls.clone().map(|tls| ClientConnection::new(tls.config, tls.name)).transpose()
    }

    /// The SASL state for a new connection and its first token, if SASL is on.
    pub(crate) fn login(&self) -> Result<Option<(SaslLogin, Vec<u8>)>, ConnectionError> {
        self.sasl.as_ref().map(|(initiator, service)| SaslLogin::begin(initiator, service)).transpose()
    }

    /// The same settings for a blocking client.
    pub(crate) fn client_options(&self, session: SessionOptions) -> ClientOptions {
        let (tls, tls_name) = self.tls.clone().map(|tls| (tls.config, tls.name)).unzip();
        let (sasl, sasl_service) = self.sasl.clone().unzip();
        ClientOptions { session, tls, tls_name, sasl, sasl_service, ..ClientOptions::default() }
    }

    /// The mechanisms in use, for the report: `TLS`, and `DIGEST-MD5` or `Kerberos`.
    pub fn names(&self) -> Vec<String> {
        let mechanism =
            |initiator: &Initiator| if initiator.is_kerberos() { "Kerberos" } else { "DIGEST-MD5" };
        let sasl = self.sasl.iter().map(|(initiator, _)| mechanism(initiator));
        self.tls.iter().map(|_| "TLS").chain(sasl).map(str::to_owned).collect()
    }
}
