//! The keys of SASL for clients (rows A7, A10, A18, A20, A22, O61-O63), and the JAAS file, which also has the
//! logins between servers. `row.rs` explains the syntax of `rows!`.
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
use zkfast_sasl::{Jaas, Naming, Section, UnfitSection};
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
    // Apache compares the value with "true" exactly. With TRUE it removes nothing, so existing ACLs have the
    // long names.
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
    /// The path in `-Djava.security.auth.login.config`, and the parsed file or its error.
    pub jaas: Option<(PathBuf, Result<Jaas, ConfigError>)>,
    /// `sasl.serverconfig`: the section for clients.
    pub server_section: String,
    pub kerberos_config: Option<PathBuf>,
    /// `requireKerberosConfig`: nobody logs in by Kerberos without a default realm.
    pub(crate) requires_realm: bool,
    /// `kerberos.canonicalizeHostNames`: a member's principal has the reverse DNS name of its address, and
    /// not the host of its server line.
    pub canonicalizes_hosts: bool,
    /// Whether `authProvider.*` lets access lists name the scheme `sasl`.
    pub has_scheme: bool,
    /// `allowSaslFailedClients`: a client whose login fails stays connected, as if it had not tried to log in.
    pub allows_failed: bool,
    /// `superUser` and `superUser.*`: the users who bypass all ACLs.
    pub super_users: Vec<String>,
    /// `letAnySaslUserDoX`: the name in access lists that means everybody who has logged in.
    pub anybody: Option<String>,
    /// `security.auth_to_local` and `kerberos.remove*`; the default realm is not known here.
    pub naming: Result<Naming, ConfigError>,
}

impl SaslKeys {
    pub(crate) fn read(reader: &KeyReader, flags: &JavaFlags) -> Self {
        let supers = reader.get(SUPER_USER).into_iter().chain(reader.get(SUPER_USERS));
        let jaas_file = reader.get(JAAS_FILE).as_deref().map(jaas_path);
        let mut keys = Self {
            jaas: jaas_file.map(|path| (path.clone(), read_jaas(&path, reader, flags))),
            server_section: reader.get(SERVER_SECTION),
            kerberos_config: reader.get(KERBEROS_FILE),
            requires_realm: reader.get(REQUIRES_REALM),
            canonicalizes_hosts: reader.get(CANONICALIZES),
            has_scheme: reader.get(PROVIDERS).iter().any(|class| class == SASL_PROVIDER),
            allows_failed: reader.get(ALLOWS_FAILED),
            super_users: supers.filter(|name| !name.is_empty()).collect(),
            anybody: reader.get(ANYBODY),
            naming: naming(reader),
        };
        if let Some(password) = &reader.get(SUPER_PASSWORD) {
            let jaas = keys.jaas.as_mut().and_then(|(_, jaas)| jaas.as_mut().ok());
            if !jaas.is_some_and(|jaas| jaas.replace_password(&keys.server_section, "super", password)) {
                let (key, fault) = (SUPER_PASSWORD.name, "without user_super in the JAAS file");
                reader.warn(key, format!("{key} has no effect, as with Apache, {fault}."));
            }
        }
        if reader.is_true(FIPS_MODE.name) && keys.has_passwords() {
            reader.warn(
                FIPS_MODE.name,
                "fips-mode=true does not disable DIGEST-MD5 here, as it does in Apache: the users in the JAAS file can log in with \
                 their passwords. Remove those users, or remove fips-mode.",
            );
        }
        keys
    }

    /// Whether the JAAS file has users who log in with a password.
    pub fn has_passwords(&self) -> bool {
        matches!(&self.jaas, Some((_, Ok(jaas))) if jaas.has_passwords())
    }

    /// The error for a section that cannot be used for logins, with the name of the JAAS file.
    pub(crate) fn section_error(&self, unfit: UnfitSection) -> ConfigError {
        ConfigError::new(unfit.what, unfit.fix).at(self.jaas.as_ref().map(|(path, _)| &**path), None)
    }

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

/// Fails if no JAAS file is named. `key` is the setting that requires SASL.
pub(crate) fn require_jaas(reader: &KeyReader, key: &str) -> Result<(), ConfigError> {
    let what =
        format!("{key}={} asks for SASL, but no JAAS file is named", reader.text(key).unwrap_or_default());
    reader.text(JAAS_KEY).map(drop).ok_or_else(|| reader.error(key, what, jaas_fix()))
}

fn jaas_fix() -> String {
    format!("Add -D{JAAS_KEY}=FILE to JVMFLAGS.")
}

/// Whether the file has no such section, not even an unusable one.
pub(crate) fn lacks_section(jaas: &Jaas, name: &str) -> bool {
    jaas.section(name).is_none() && jaas.unusable(name).is_none()
}

fn read_jaas(path: &Path, reader: &KeyReader, flags: &JavaFlags) -> Result<Jaas, ConfigError> {
    let error = |what: String, fix, line| ConfigError::new(what, fix).at(Some(path), line);
    let (mut bytes, fix) = (Vec::new(), "Check the path and its permissions.");
    File::open(path)
        .and_then(|file| file.take(JAAS_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|cause| error(format!("cannot read the JAAS file: {cause}"), fix, None))?;
    if bytes.len() as u64 > JAAS_BYTES_MAX {
        let what = format!("a JAAS file has at most {JAAS_BYTES_MAX} bytes");
        return Err(error(what, "Check the path.", None));
    }
    let property = |name: &str| {
        let explicit = name.strip_prefix("zookeeper.").and_then(|key| reader.text(key)).or(flags.get(name));
        explicit.map(str::to_owned).or_else(|| zkfast_sasl::java_property(name))
    };
    Jaas::parse_by_section(&encoding::text(&bytes), &property).map_err(|cause| {
        let fix = "A section reads: Server { CLASS required KEY=\"VALUE\" KEY=\"VALUE\"; };";
        error(format!("expected {}", cause.expected), fix, Some(cause.line))
    })
}

fn naming(reader: &KeyReader) -> Result<Naming, ConfigError> {
    let mut naming =
        Naming::new(&reader.get(NAMING_RULES)).map_err(|rest| {
            let fix = "Write DEFAULT, or rules such as RULE:[2:$1@$0](.*@EXAMPLE.ORG)s/@.*//. In zoo.cfg write each backslash twice.";
            ConfigError::new(format!("security.auth_to_local: '{rest}' is no rule"), fix)
        })?;
    naming.removes_host = reader.get(REMOVES_HOST);
    naming.removes_realm = reader.get(REMOVES_REALM);
    Ok(naming)
}
