//! The keys of SASL for clients (rows A7, A10, A18, A20, A22, O61-O63), and the JAAS file, which also has the logins between
//! servers.
//!
//! An unreadable JAAS file is not an error yet: `status` and `stop` do not need it, and their user may lack read permission.

use crate::{ConfigError, sources::encoding, sources::java_flags::JavaFlags, sources::settings::Settings};
use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};
use zkfast_sasl::{Jaas, Naming, Section};

/// Apache's class for the scheme `sasl`.
pub const SASL_PROVIDER: &str = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";

/// The Java property that names the JAAS file.
pub const JAAS_KEY: &str = "java.security.auth.login.config";
const SUPER_PASSWORD: &str = "SASLAuthenticationProvider.superPassword";

/// Enough for about 50,000 users. A larger file is assumed not to be a JAAS file.
const JAAS_BYTES_MAX: u64 = 4 << 20;

/// How clients log in, and which identities they get.
#[derive(Clone, Debug)]
pub struct SaslKeys {
    /// `-Djava.security.auth.login.config`, and what came of reading it.
    pub jaas: Option<(PathBuf, Result<Jaas, ConfigError>)>,
    /// `sasl.serverconfig`: the section for clients.
    pub server_section: String,
    /// `-Djava.security.krb5.conf`.
    pub kerberos_config: Option<PathBuf>,
    /// `requireKerberosConfig`: nobody logs in by Kerberos without a default realm.
    pub(crate) requires_realm: bool,
    /// `kerberos.canonicalizeHostNames`: a member's principal has the name of its address, not the host of its server line.
    pub canonicalizes_hosts: bool,
    /// Whether `authProvider.*` lets access lists name the scheme `sasl`.
    pub has_scheme: bool,
    /// `allowSaslFailedClients`: a client whose login fails stays connected, as if it had not tried to log in.
    pub allows_failed: bool,
    /// `superUser` and `superUser.*`: who may do everything.
    pub super_users: Vec<String>,
    /// `letAnySaslUserDoX`: the name in access lists that means everybody who has logged in.
    pub anybody: Option<String>,
    /// `security.auth_to_local` and `kerberos.remove*`; the default realm is not known here.
    pub naming: Result<Naming, ConfigError>,
}

impl SaslKeys {
    pub(crate) fn read(set: &mut Settings, flags: &JavaFlags) -> Self {
        let text = |key: &str| set.non_empty(key);
        // Java takes a URL too, and a second `=` for "this file alone".
        let jaas =
            text(JAAS_KEY).map(|name| Path::new(name.trim_start_matches('=').trim_start_matches("file:")));
        let supers = set.all().filter(|one| one.key == "superUser" || one.key.starts_with("superUser."));
        let mut keys = Self {
            jaas: jaas.map(|path| (path.to_owned(), read_jaas(path, set, flags))),
            server_section: text("sasl.serverconfig").unwrap_or("Server").to_owned(),
            kerberos_config: text("java.security.krb5.conf").map(PathBuf::from),
            requires_realm: text("requireKerberosConfig") == Some("true"),
            canonicalizes_hosts: set.property_switch("kerberos.canonicalizeHostNames", false),
            has_scheme: set
                .all()
                .any(|one| one.key.starts_with("authProvider.") && one.value == SASL_PROVIDER),
            allows_failed: set.property_switch("allowSaslFailedClients", false),
            super_users: supers.map(|one| one.value.clone()).filter(|name| !name.is_empty()).collect(),
            anybody: text("letAnySaslUserDoX").map(str::to_owned),
            naming: naming(set),
        };
        if let Some(password) = text(SUPER_PASSWORD) {
            let jaas = keys.jaas.as_mut().and_then(|(_, jaas)| jaas.as_mut().ok());
            if !jaas.is_some_and(|jaas| jaas.replace_password(&keys.server_section, "super", password)) {
                set.warn(format!(
                    "{SUPER_PASSWORD} has no effect, as with Apache, without user_super in the JAAS file."
                ));
            }
        }
        if set.is_true("fips-mode") && matches!(&keys.jaas, Some((_, Ok(jaas))) if jaas.has_passwords()) {
            set.warn(
                "fips-mode=true does not disable DIGEST-MD5 here, as it does in Apache: the users in the JAAS file can log in with \
                 their passwords. Remove those users, or remove fips-mode.",
            );
        }
        keys
    }

    /// A section of the JAAS file.
    ///
    /// # Errors
    /// If no file is named, it cannot be read, or it has no such section.
    pub fn section(&self, name: &str) -> Result<&Section, ConfigError> {
        let Some((path, jaas)) = &self.jaas else {
            return Err(ConfigError::new(
                format!("no JAAS file with a section {name} is named"),
                jaas_cure(),
            ));
        };
        let jaas = jaas.as_ref().map_err(Clone::clone)?;
        if let Some(error) = jaas.unusable(name) {
            let cure = "Set it with -DNAME=VALUE in JVMFLAGS, or write its value.";
            return Err(ConfigError::new(format!("expected {}", error.expected), cure)
                .at(Some(path), Some(error.line)));
        }
        jaas.section(name).ok_or_else(|| {
            ConfigError::new(format!("there is no section {name}"), "Add it; capital letters count.")
                .at(Some(path), None)
        })
    }
}

/// Refuses `key`, which asks for logins, if nobody could log in.
pub(crate) fn require_jaas(set: &Settings, key: &str) -> Result<(), ConfigError> {
    let what =
        format!("{key}={} asks for SASL, but no JAAS file is named", set.text(key).unwrap_or_default());
    set.text(JAAS_KEY).map(drop).ok_or_else(|| set.error(key, what, jaas_cure()))
}

fn jaas_cure() -> String {
    format!("Add -D{JAAS_KEY}=FILE to JVMFLAGS.")
}

/// Whether the file has no such section, not even an unusable one.
pub(crate) fn lacks_section(jaas: &Jaas, name: &str) -> bool {
    jaas.section(name).is_none() && jaas.unusable(name).is_none()
}

fn read_jaas(path: &Path, set: &Settings, flags: &JavaFlags) -> Result<Jaas, ConfigError> {
    let error = |what: String, cure, line| ConfigError::new(what, cure).at(Some(path), line);
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(JAAS_BYTES_MAX + 1).read_to_end(&mut bytes)).map_err(
        |cause| {
            error(format!("cannot read the JAAS file: {cause}"), "Check the path and its permissions.", None)
        },
    )?;
    if bytes.len() as u64 > JAAS_BYTES_MAX {
        return Err(error(
            format!("a JAAS file has at most {JAAS_BYTES_MAX} bytes"),
            "Check the path.",
            None,
        ));
    }
    let property = |name: &str| {
        let set = name.strip_prefix("zookeeper.").and_then(|key| set.text(key)).or(flags.get(name));
        set.map(str::to_owned).or_else(|| zkfast_sasl::java_property(name))
    };
    Jaas::parse_by_section(&encoding::text(&bytes), &property).map_err(|cause| {
        let cure = "A section reads: Server { CLASS required KEY=\"VALUE\" KEY=\"VALUE\"; };";
        error(format!("expected {}", cause.expected), cure, Some(cause.line))
    })
}

fn naming(set: &Settings) -> Result<Naming, ConfigError> {
    let mut naming =
        Naming::new(set.text("security.auth_to_local").unwrap_or("DEFAULT")).map_err(|rest| {
            let cure = "Write DEFAULT, or rules such as RULE:[2:$1@$0](.*@EXAMPLE.ORG)s/@.*//. In zoo.cfg write each backslash twice.";
            ConfigError::new(format!("security.auth_to_local: '{rest}' is no rule"), cure)
        })?;
    // Apache compares the text, so TRUE removes nothing, and access lists have the long names.
    naming.removes_host = set.text("kerberos.removeHostFromPrincipal") == Some("true");
    naming.removes_realm = set.text("kerberos.removeRealmFromPrincipal") == Some("true");
    Ok(naming)
}
