//! Sets up the SASL logins of clients from the configuration and the JAAS file.

use crate::{
    Config, ConfigError,
    keys::sasl::{JAAS_KEY, SASL_PROVIDER, SaslKeys, lacks_section},
};
use zkfast_sasl::{Acceptor, Audience, Naming};

/// How clients log in by SASL, and which identity they get.
#[derive(Clone, Debug)]
pub struct Logins {
    /// Verifies the clients' tokens.
    pub acceptor: Acceptor,
    /// Maps an authenticated name to an ACL identity.
    pub naming: Naming,
    /// Identities that may do everything (A7).
    pub super_users: Vec<String>,
    /// `allowSaslFailedClients` (A20).
    pub allows_failed: bool,
}

/// Sets up the logins. Returns `None` if clients cannot log in by SASL.
///
/// # Errors
/// Logins are required, and cannot be set up. If they are optional, an unusable JAAS file is only logged, and
/// no client can log in. That grants no access, and existing servers that do not use SASL run with such
/// flags.
pub fn logins(cfg: &Config) -> Result<Option<Logins>, ConfigError> {
    if cfg.protection.enforces("sasl") {
        return prepare(&cfg.sasl).map(Some);
    }
    let section = &cfg.sasl.server_section;
    Ok(match &cfg.sasl.jaas {
        None if cfg.sasl.has_scheme => {
            log::warn!(
                "No client can log in by SASL: authProvider names {SASL_PROVIDER}, but no JAAS file is named. Add -D{JAAS_KEY}=FILE \
                 to SERVER_JVMFLAGS, in the environment or in java.env beside zoo.cfg."
            );
            None
        }
        None => None,
        // The JAAS file may be meant only for the logins between servers.
        Some((_, Ok(jaas))) if lacks_section(jaas, section) && !cfg.sasl.has_scheme => None,
        Some(_) => {
            prepare(&cfg.sasl).inspect_err(|error| log::error!("No client can log in by SASL: {error}")).ok()
        }
    })
}

fn prepare(keys: &SaslKeys) -> Result<Logins, ConfigError> {
    let acceptor = Acceptor::new(keys.section(&keys.server_section)?, Audience::CLIENTS)
        .map_err(|unfit| keys.section_error(unfit))?;
    if !keys.has_scheme {
        log::warn!(
            "Access lists cannot name SASL users, as with Apache, without authProvider.sasl={SASL_PROVIDER}."
        );
    }
    let mut naming = keys.naming.clone()?;
    naming.default_realm = acceptor.is_kerberos().then(zkfast_sasl::default_realm).flatten();
    if acceptor.is_kerberos() && naming.default_realm.is_none() {
        let fix = "Set default_realm in krb5.conf, and name that file with -Djava.security.krb5.conf.";
        if keys.requires_realm {
            return Err(ConfigError::new(
                "requireKerberosConfig is true, and Kerberos has no default realm",
                fix,
            ));
        }
        log::warn!(
            "Kerberos has no default realm, so principals are not shortened by the rule DEFAULT and may match no ACL. {fix}"
        );
    }
    Ok(Logins { acceptor, naming, super_users: keys.super_users.clone(), allows_failed: keys.allows_failed })
}
