//! The properties of Apache's Java client that configure its connection to a server (`ZKClientConfig`), for
//! `zkfast cli`.

use super::parse::boolean;
use super::row::KeyReader;
use super::sasl::{SaslKeys, lacks_section};
use super::server::{IPV4_ONLY, PREFERS_IPV6};
use super::tls::{Password, StoreKeys, TlsKeys, VERIFIES_SERVERS};
use crate::{ConfigError, JavaFlags, properties, sources::settings::Settings};
use std::{fs, path::Path};
use zkfast_sasl::Section;

/// Where distributions keep the authorities that the system trusts, which stand in for Java's `cacerts`.
const SYSTEM_AUTHORITIES: [&str; 2] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

/// How a client connects.
pub struct ClientKeys {
    /// `zookeeper.ssl.*`, if `zookeeper.client.secure` is true. These keys always have a trust store.
    pub tls: Option<TlsKeys>,
    pub verifies_host: bool,
    /// The JAAS file and `krb5.conf`.
    pub sasl: SaslKeys,
    /// `zookeeper.sasl.client`: whether the client logs in by SASL.
    logs_in: bool,
    /// `zookeeper.sasl.clientconfig`: the name of its JAAS section.
    section: Option<String>,
    /// The servers' Kerberos principal; `_HOST` stands for each server's host.
    pub service_principal: String,
    pub canonicalizes_host: bool,
    pub is_ipv4_only: bool,
    pub prefers_ipv6: bool,
}

/// Adds the lines of a properties file to `flags`, in place of flags of the same name.
pub fn add_properties(flags: &mut JavaFlags, file: &Path) -> Result<(), ConfigError> {
    let bytes = fs::read(file).map_err(|error| {
        let what = format!("cannot read the file: {error}");
        ConfigError::new(what, "Check the path and its permissions.").at(Some(file), None)
    })?;
    for line in properties::parse_settings(Some(file), &bytes)? {
        flags.define(&line.key, &line.value, file);
    }
    Ok(())
}

impl ClientKeys {
    pub fn read(flags: &JavaFlags) -> Result<Self, ConfigError> {
        let settings = Settings::new(None, &[], flags);
        let reader = &KeyReader::new(&settings);
        let user = reader.non_empty("sasl.client.username").unwrap_or("zookeeper").to_owned();
        let realm = reader.non_empty("server.realm").map(|realm| format!("@{realm}")).unwrap_or_default();
        let principal = flags.get("zookeeper.server.principal").map(|principal| principal.trim().to_owned());
        Ok(Self {
            tls: boolean(reader, "client.secure", false).then(|| tls(reader)).transpose()?,
            verifies_host: reader.under("ssl.", VERIFIES_SERVERS),
            sasl: SaslKeys::read(reader, flags),
            logs_in: boolean(reader, "sasl.client", true),
            section: reader.non_empty("sasl.clientconfig").map(str::to_owned),
            service_principal: principal.unwrap_or_else(|| format!("{user}/_HOST{realm}")),
            canonicalizes_host: boolean(reader, "sasl.client.canonicalize.hostname", true),
            is_ipv4_only: reader.get(IPV4_ONLY),
            prefers_ipv6: reader.get(PREFERS_IPV6),
        })
    }

    /// The JAAS section to log in with, if any. The default section `Client` may be missing, because
    /// `JVMFLAGS` may name the server's JAAS file for clients too.
    pub fn section(&self) -> Result<Option<&Section>, ConfigError> {
        match (&self.section, &self.sasl.jaas) {
            _ if !self.logs_in => Ok(None),
            (Some(name), _) => self.sasl.section(name).map(Some),
            (None, None) => Ok(None),
            (None, Some((_, Ok(jaas)))) if lacks_section(jaas, "Client") => Ok(None),
            (None, Some(_)) => self.sasl.section("Client").map(Some),
        }
    }
}

fn tls(reader: &KeyReader) -> Result<TlsKeys, ConfigError> {
    let mut keys = TlsKeys::read(reader, "ssl.").outgoing(reader);
    keys.check_revocation(reader)?;
    // Servers before 3.9 speak TLS 1.2 alone by default.
    keys.speaks_1_2 |= reader.text("ssl.enabledProtocols").is_none();
    if keys.trust_store.is_none() {
        let location =
            SYSTEM_AUTHORITIES.iter().map(Path::new).find(|file| file.exists()).ok_or_else(|| {
                let what = "no authority is trusted to sign the server's certificate";
                reader.error("client.secure", what, "Set zookeeper.ssl.trustStore.location.")
            })?;
        let (name, location) = ("ssl.trustStore".to_owned(), location.to_owned());
        keys.trust_store =
            Some(StoreKeys { name, location, password: Password::default(), password_path: None });
    }
    Ok(keys)
}
