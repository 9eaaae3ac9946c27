//! The keys of SASL for clients (rows A7, A10, A18, A20, A22, O61-O63), and the JAAS file, which also has the logins between
//! servers.
//!
//! An unreadable JAAS file is not an error yet: `status` and `stop` do not need it, and their user may lack read permission.

use super::parse::{boolean, exactly, family, non_empty, non_empty_or, text_or};
use super::row::{EITHER, FLAG, KeyReader, rows};
use crate::{ConfigError, JavaFlags};
use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};
use zkfast_sasl::{Jaas, Naming, Section};
use zkfast_text::encoding;

rows! {
    JAAS_FILE: Option<String> = FLAG "java.security.auth.login.config", non_empty();
    KERBEROS_FILE: Option<PathBuf> = FLAG "java.security.krb5.conf", non_empty();
    PROVIDERS: Vec<String> = EITHER "authProvider.*", family();
    SERVER_SECTION: String = EITHER "sasl.serverconfig", non_empty_or("Server");
    ALLOWS_FAILED: bool = EITHER "allowSaslFailedClients", boolean(false), protects_if false;
    SUPER_USER: Option<String> = EITHER "superUser", non_empty();
    SUPER_USERS: Vec<String> = EITHER "superUser.*", family();
    SUPER_PASSWORD: Option<String> = EITHER "SASLAuthenticationProvider.superPassword", non_empty();
    ANYBODY: Option<String> = EITHER "letAnySaslUserDoX", non_empty();
    REQUIRES_REALM: bool = EITHER "requireKerberosConfig", exactly("true");
    CANONICALIZES: bool = EITHER "kerberos.canonicalizeHostNames", boolean(false);
    NAMING_RULES: String = EITHER "security.auth_to_local", text_or("DEFAULT");
    // Apache compares the text, so TRUE removes nothing, and access lists have the long names.
    REMOVES_HOST: bool = EITHER "kerberos.removeHostFromPrincipal", exactly("true");
    REMOVES_REALM: bool = EITHER "kerberos.removeRealmFromPrincipal", exactly("true");
    FIPS_MODE: bool = EITHER "fips-mode", boolean(true);
}

/// Apache's class for the scheme `sasl`.
pub const SASL_PROVIDER: &str = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";

/// The Java property that names the JAAS file.
pub const JAAS_KEY: &str = JAAS_FILE.name;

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
    pub(crate) fn read(set: &KeyReader, flags: &JavaFlags) -> Self {
        let supers = set.get(SUPER_USER).into_iter().chain(set.get(SUPER_USERS));
        let mut keys = Self {
            jaas: set
                .get(JAAS_FILE)
                .as_deref()
                .map(jaas_path)
                .map(|path| (path.clone(), read_jaas(&path, set, flags))),
            server_section: set.get(SERVER_SECTION),
            kerberos_config: set.get(KERBEROS_FILE),
            requires_realm: set.get(REQUIRES_REALM),
            canonicalizes_hosts: set.get(CANONICALIZES),
            has_scheme: set.get(PROVIDERS).iter().any(|class| class == SASL_PROVIDER),
            allows_failed: set.get(ALLOWS_FAILED),
            super_users: supers.filter(|name| !name.is_empty()).collect(),
            anybody: set.get(ANYBODY),
            naming: naming(set),
        };
        if let Some(password) = &set.get(SUPER_PASSWORD) {
            let jaas = keys.jaas.as_mut().and_then(|(_, jaas)| jaas.as_mut().ok());
            if !jaas.is_some_and(|jaas| jaas.replace_password(&keys.server_section, "super", password)) {
                let (key, fault) = (SUPER_PASSWORD.name, "without user_super in the JAAS file");
                set.warn(key, format!("{key} has no effect, as with Apache, {fault}."));
            }
        }
        if set.is_true(FIPS_MODE.name) && matches!(&keys.jaas, Some((_, Ok(jaas))) if jaas.has_passwords()) {
            set.warn(
                FIPS_MODE.name,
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
            return Err(ConfigError::new(format!("no JAAS file with a section {name} is named"), jaas_fix()));
        };
        let jaas = jaas.as_ref().map_err(Clone::clone)?;
        if let Some(error) = jaas.unusable(name) {
            let fix = "Set it with -DNAME=VALUE in JVMFLAGS, or write its value.";
            return Err(ConfigError::new(format!("expected {}", error.expected), fix)
                .at(Some(path), Some(error.line)));
        }
        jaas.section(name).ok_or_else(|| {
            ConfigError::new(format!("there is no section {name}"), "Add it; capital letters count.")
                .at(Some(path), None)
        })
    }
}

/// The file that a value of [`JAAS_KEY`] names. Java takes a URL too, and a second `=` for "this file alone".
pub fn jaas_path(value: &str) -> PathBuf {
    PathBuf::from(value.trim_start_matches('=').trim_start_matches("file:"))
}

/// Refuses `key`, which asks for logins, if nobody could log in.
pub(crate) fn require_jaas(set: &KeyReader, key: &str) -> Result<(), ConfigError> {
    let what =
        format!("{key}={} asks for SASL, but no JAAS file is named", set.text(key).unwrap_or_default());
    set.text(JAAS_KEY).map(drop).ok_or_else(|| set.error(key, what, jaas_fix()))
}

fn jaas_fix() -> String {
    format!("Add -D{JAAS_KEY}=FILE to JVMFLAGS.")
}

/// Whether the file has no such section, not even an unusable one.
pub(crate) fn lacks_section(jaas: &Jaas, name: &str) -> bool {
    jaas.section(name).is_none() && jaas.unusable(name).is_none()
}

fn read_jaas(path: &Path, set: &KeyReader, flags: &JavaFlags) -> Result<Jaas, ConfigError> {
    let error = |what: String, fix, line| ConfigError::new(what, fix).at(Some(path), line);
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
        let fix = "A section reads: Server { CLASS required KEY=\"VALUE\" KEY=\"VALUE\"; };";
        error(format!("expected {}", cause.expected), fix, Some(cause.line))
    })
}

fn naming(set: &KeyReader) -> Result<Naming, ConfigError> {
    let mut naming =
        Naming::new(&set.get(NAMING_RULES)).map_err(|rest| {
            let fix = "Write DEFAULT, or rules such as RULE:[2:$1@$0](.*@EXAMPLE.ORG)s/@.*//. In zoo.cfg write each backslash twice.";
            ConfigError::new(format!("security.auth_to_local: '{rest}' is no rule"), fix)
        })?;
    naming.removes_host = set.get(REMOVES_HOST);
    naming.removes_realm = set.get(REMOVES_REALM);
    Ok(naming)
}
