//! The keys of TLS and SASL between servers (rows A27, A28, O28, O34, O65). The files that they name are not
//! read here. `row.rs` explains the syntax of `rows!`.

use super::parse::{Checked, boolean, text_or};
use super::row::{ConfigKey, FILE, KeyReader, rows};
use super::sasl::FIPS_MODE;
use super::tls::{self, ClientAuth, QUORUM_PREFIX, TlsKeys};
use crate::ConfigError;

rows! {
    TLS: bool = FILE "sslQuorum", boolean(false), protects_if true, needs_peers;
    UNIFIED: bool = FILE "portUnification", boolean(false), protects_if false, needs_peers;
    OFFERED: bool = FILE "quorum.auth.enableSasl", boolean(false), protects_if true, needs_peers;
    REQUIRED: bool = FILE "quorum.auth.serverRequireSasl", boolean(false), protects_if true, needs_peers;
    USED: bool = FILE "quorum.auth.learnerRequireSasl", boolean(false), protects_if true, needs_peers;
    PRINCIPAL: String = FILE "quorum.auth.kerberos.servicePrincipal", text_or("zkquorum/localhost");
    LEARNER_SECTION: String = FILE "quorum.auth.learner.saslLoginContext", text_or("QuorumLearner");
    SERVER_SECTION: String = FILE "quorum.auth.server.saslLoginContext", text_or("QuorumServer");
}

/// The TLS settings between servers. The AdminServer uses the same keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuorumTls {
    /// `sslQuorum`: outgoing connections use TLS, and incoming ones must too unless `is_unified`.
    pub is_on: bool,
    /// `portUnification`: both TLS and plain connections are accepted.
    pub is_unified: bool,
    /// `ssl.quorum.*`, or their error. The error stops only a server that needs these keys.
    keys: Result<TlsKeys, ConfigError>,
    /// Whether `ssl.quorum.enabledProtocols` is set.
    lists_versions: bool,
    /// `keys`, with the stores for connections from other servers.
    incoming: TlsKeys,
    /// `keys`, with the stores for connections to other servers.
    pub outgoing: TlsKeys,
    /// `ssl.*`, with the stores for connections to the members' client ports.
    pub as_client: TlsKeys,
    /// Whether `secureClientPort` overrides the TLS port in this server's line.
    pub has_secure_port_key: bool,
    /// Whether a key requires hostname verification. Otherwise the server's own certificate decides.
    pub requires_host_checks: bool,
}

impl QuorumTls {
    /// Invalid keys are an error only for a member with `sslQuorum`. A standalone server has no quorum port.
    pub(crate) fn read(reader: &KeyReader, is_distributed: bool) -> Checked<Self> {
        let (is_on, is_unified) = (reader.get(TLS), reader.get(UNIFIED));
        let keys = TlsKeys::read(reader, QUORUM_PREFIX);
        let (incoming, outgoing) = (keys.clone().incoming(reader), keys.clone().outgoing(reader));
        let as_client = TlsKeys::read(reader, "ssl.").outgoing(reader);
        // Up to Apache 3.9.5 and zkfast 0.2, `fips-mode=false` was the way to turn hostname verification on.
        let is_asked = |key: ConfigKey<bool>| reader.is_true(&[QUORUM_PREFIX, key.name].concat());
        let requires_host_checks =
            !reader.get(FIPS_MODE) || is_asked(tls::VERIFIES_SERVERS) || is_asked(tls::VERIFIES_CLIENTS);
        let keys = match keys.check_revocation(reader).map(|()| keys) {
            Err(error) if is_on && is_distributed => return Err(error),
            keys => keys.map_err(|error| ConfigError::new(error.what, error.fix)),
        };
        let tls = Self {
            is_on,
            is_unified,
            keys,
            lists_versions: reader.under(QUORUM_PREFIX, tls::VERSIONS).is_some(),
            incoming,
            outgoing,
            as_client,
            has_secure_port_key: tls::has_secure_port_key(reader),
            requires_host_checks,
        };
        if is_on && is_distributed {
            tls.keys_between_servers().map_err(|error| reader.at_key(TLS.name, error))?;
        }
        Ok(tls)
    }

    /// The `ssl.quorum.*` settings for a port. `enabled_by` is the key that enables TLS on it, and `client_auth` is its policy for
    /// client certificates.
    pub(crate) fn keys_for(&self, enabled_by: &str, client_auth: ClientAuth) -> Result<TlsKeys, ConfigError> {
        let keys = TlsKeys { client_auth, ..self.keys.clone()? };
        keys.check_key_store(enabled_by)?;
        if client_auth != ClientAuth::None && keys.trust_store.is_none() {
            return Err(ConfigError::new(
                format!(
                    "{enabled_by} needs ssl.quorum.trustStore.location, which says whose certificates are trusted"
                ),
                "Name the file with the certificate of their authority.",
            ));
        }
        Ok(keys)
    }

    /// The `ssl.quorum.*` settings for the AdminServer. `JettyAdminServer` obeys `enabledProtocols` and
    /// `ciphersuites`, but neither `protocol` nor `server.trustStore`.
    pub fn keys_for_admin(&self, enabled_by: &str, client_auth: ClientAuth) -> Result<TlsKeys, ConfigError> {
        let keys = self.keys_for(enabled_by, client_auth)?;
        Ok(if self.lists_versions { keys } else { TlsKeys { speaks_1_2: true, speaks_1_3: true, ..keys } })
    }

    /// The `ssl.quorum.*` settings for incoming connections on the election port and the quorum port. A trust
    /// store is always required, because outgoing connections verify the peer's certificate.
    pub fn keys_between_servers(&self) -> Result<TlsKeys, ConfigError> {
        self.keys_for(if self.is_on { TLS.name } else { UNIFIED.name }, ClientAuth::Need)?;
        Ok(self.incoming.clone())
    }
}

/// The rollout stage of SASL between servers. Each stage includes the earlier ones and interoperates with the adjacent stages.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SaslStage {
    Off,
    /// `quorum.auth.enableSasl`: callers may log in.
    Offered,
    /// `quorum.auth.learnerRequireSasl`: this server logs in on outgoing connections.
    Used,
    /// `quorum.auth.serverRequireSasl`: callers must log in.
    Required,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuorumSasl {
    pub stage: SaslStage,
    /// `quorum.auth.kerberos.servicePrincipal`: the expected principal of the remote server; `_HOST` is replaced by its host.
    pub service_principal: String,
    /// `quorum.auth.learner.saslLoginContext`: the section of the JAAS file with which this server logs in.
    pub learner_section: String,
    /// `quorum.auth.server.saslLoginContext`: the section by which it checks callers.
    pub server_section: String,
}

impl QuorumSasl {
    pub(crate) fn read(reader: &KeyReader) -> Result<Self, ConfigError> {
        let (mut stage, mut skipped) = (SaslStage::Off, None);
        for (row, next) in
            [(OFFERED, SaslStage::Offered), (USED, SaslStage::Used), (REQUIRED, SaslStage::Required)]
        {
            let key = row.name;
            match (reader.get(row), skipped) {
                (false, _) => skipped = skipped.or(Some(key)),
                (true, None) => stage = next,
                (true, Some(skipped)) => {
                    let fix = format!("Set {skipped}=true, on every server, first.");
                    return Err(reader.error(key, format!("{key}=true, but {skipped} is not"), fix));
                }
            }
        }
        Ok(Self {
            stage,
            service_principal: reader.get(PRINCIPAL),
            learner_section: reader.get(LEARNER_SECTION),
            server_section: reader.get(SERVER_SECTION),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, JavaFlags, MemberKeys};

    const STORES: &str = "ssl.quorum.keyStore.location=/k\nssl.quorum.trustStore.location=/t\n";

    fn read(lines: &str) -> Result<MemberKeys, String> {
        let text = format!("dataDir=/d\n{lines}");
        let cfg = Config::parse(None, text.as_bytes(), &JavaFlags::default(), None);
        cfg.map(|cfg| cfg.member).map_err(|error| error.to_string())
    }

    /// O65, O66. Danger: zkfast rejects a peer that Apache accepts, or the reverse.
    #[test]
    fn defaults_are_those_of_apache() {
        let keys =
            |lines: &str| read(&format!("{STORES}{lines}")).unwrap().tls.keys_between_servers().unwrap();
        for (lines, expected) in [
            ("", (true, true)),
            ("fips-mode=false", (true, true)),
            ("fips-mode=false\nssl.quorum.clientHostnameVerification=false", (true, false)),
            ("fips-mode=false\nssl.quorum.hostnameVerification=false", (false, false)),
        ] {
            let hosts = keys(lines).hosts;
            assert_eq!((hosts.of_called, hosts.of_callers), expected, "{lines}");
        }
        for (lines, expected) in [
            ("", (true, true)),
            ("ssl.quorum.protocol=TLSv1.3", (true, true)),
            ("ssl.quorum.protocol=TLSv1.2", (true, false)),
            ("ssl.quorum.enabledProtocols=TLSv1.3", (false, true)),
        ] {
            assert_eq!((keys(lines).speaks_1_2, keys(lines).speaks_1_3), expected, "{lines}");
        }
    }

    /// O28. Danger: unused keys fail startup; or a server starts without the protection that they configure.
    #[test]
    fn invalid_keys_are_fatal_only_when_used() {
        for mistake in ["ocsp=true", "crl=true", "trustStore.location="] {
            let lines = format!("{STORES}ssl.quorum.{mistake}\n");
            assert!(read(&lines).expect(mistake).tls.keys_between_servers().is_err(), "{mistake}");
            read(&format!("{lines}sslQuorum=true")).expect("a standalone server");
            let members = "initLimit=5\nsyncLimit=2\nserver.1=a:1:2\nserver.2=b:1:2";
            let error = read(&format!("{lines}sslQuorum=true\n{members}")).expect_err(mistake);
            assert!(error.contains(mistake.trim_end_matches('=')), "{error}");
        }
    }

    /// O34. Danger: a server requires its peers to log in but does not log in itself.
    #[test]
    fn each_sasl_stage_requires_the_earlier_stages() {
        let stage = |keys: &[&str]| {
            let lines: String = keys.iter().map(|key| format!("quorum.auth.{key}Sasl=true\n")).collect();
            read(&lines).map(|keys| keys.sasl.stage)
        };
        assert_eq!(stage(&[]), Ok(SaslStage::Off));
        assert_eq!(stage(&["enable"]), Ok(SaslStage::Offered));
        assert_eq!(stage(&["enable", "learnerRequire"]), Ok(SaslStage::Used));
        assert_eq!(stage(&["enable", "learnerRequire", "serverRequire"]), Ok(SaslStage::Required));
        assert!(stage(&["learnerRequire"]).unwrap_err().contains("enableSasl=true"));
        assert!(stage(&["enable", "serverRequire"]).unwrap_err().contains("learnerRequireSasl=true"));
    }
}
