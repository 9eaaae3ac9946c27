//! The options with which every command reaches an ensemble: servers, TLS and credentials.
//!
//! The order of precedence is: an option, its variable, `--client-configuration`, and `CLIENT_JVMFLAGS`.

use clap::Args;
use rustls::ClientConfig;
use std::{
    env,
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};
use zkfast_client::{AddressPreference, Client, ClientOptions, ConnectString};
use zkfast_config::{
    Environment, JavaFlags, StartError,
    client::{self, ClientKeys},
};
use zkfast_host::{
    installation::scripts::{self, Installation, Script},
    launch::kerberos,
    text::absolute_word,
};
use zkfast_sasl::{Audience, Initiator};

const HEADING: &str = "Connection";

/// The names of the options. Each takes a value.
pub(crate) const NAMES: [&str; 6] =
    ["--server", "--admin-server", "--ca", "--cert", "--digest-file", "--client-configuration"];

/// The options as they were typed. The methods add the environment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct ConnectionOptions {
    /// Client addresses, separated by commas. [env: ZKFAST_SERVER] [default: this machine]
    #[arg(long, value_name = "HOST:PORT", help_heading = HEADING)]
    pub(crate) server: Vec<String>,
    /// AdminServers, if they cannot be found from --server. [env: ZKFAST_ADMIN_SERVER]
    #[arg(long, value_name = "URL", help_heading = HEADING, hide = true)]
    pub(crate) admin_server: Vec<String>,
    /// Use TLS, and trust the authorities in this PEM file. [env: ZKFAST_CA]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pub(crate) ca: Option<PathBuf>,
    /// Use TLS with the client certificate and key in this PEM file. [env: ZKFAST_CERT]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pub(crate) cert: Option<PathBuf>,
    /// Log in with the USER:PASSWORD in this file. [env: ZKFAST_DIGEST_FILE, or the text itself in ZKFAST_LOGIN; for backup, handover, members and sessions also in ZKFAST_DIGEST]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pub(crate) digest_file: Option<PathBuf>,
    /// Java client properties, for SASL and for key stores with passwords. [env: ZKFAST_CLIENT_CONFIGURATION]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pub(crate) client_configuration: Option<PathBuf>,
}

/// How a command connects to client ports.
pub(crate) struct ClientSettings {
    pub(crate) options: ClientOptions,
    addresses: AddressPreference,
}

impl ClientSettings {
    /// A client that has not connected yet.
    pub(crate) fn client(&self, servers: ConnectString) -> Client {
        let mut client = Client::new(servers, self.options.clone());
        client.set_address_preference(self.addresses);
        client
    }
}

/// Adds `--admin-server` to the help of a command that uses an AdminServer. The other commands ignore that
/// option.
pub(crate) fn offer_admin_server(option: clap::Arg) -> clap::Arg {
    if option.get_id() == "admin_server" { option.hide(false) } else { option }
}

/// The environment variable that stands for an option. It is ignored if the program was called by the name of
/// one of Apache's scripts, because those scripts ignore it.
pub(crate) fn option_variable(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !value.is_empty() && Script::of_process().is_none())
}

fn text_variable(name: &str) -> Option<String> {
    option_variable(name).map(|value| value.to_string_lossy().into_owned())
}

fn path_option(option: &Option<PathBuf>, name: &str) -> Option<PathBuf> {
    option.clone().or_else(|| option_variable(name).map(PathBuf::from))
}

fn joined(values: &[String]) -> Option<String> {
    (!values.is_empty()).then(|| values.join(","))
}

impl ConnectionOptions {
    /// The client addresses, if any were named.
    pub(crate) fn named_servers(&self) -> Option<String> {
        joined(&self.server).or_else(|| text_variable("ZKFAST_SERVER"))
    }

    pub(crate) fn server_text(&self) -> String {
        self.named_servers().unwrap_or_else(|| "localhost:2181".to_owned())
    }

    pub(crate) fn servers(&self) -> Result<ConnectString, StartError> {
        let text = self.server_text();
        if text.contains("://") {
            let fix =
                "Write client addresses as HOST:PORT. The URLs of AdminServers belong in --admin-server.";
            return Err(StartError::configuration("--server or ZKFAST_SERVER has a URL", fix));
        }
        text.parse().map_err(|error| StartError::configuration(format!("{error}").trim_end_matches('.'), ""))
    }

    /// The options that name files for TLS and logins, for a printed command. Each begins with a space.
    pub(crate) fn credential_options(&self) -> String {
        let files = [
            ("--ca", &self.ca),
            ("--cert", &self.cert),
            ("--digest-file", &self.digest_file),
            ("--client-configuration", &self.client_configuration),
        ];
        let option =
            |(name, file): (_, &Option<PathBuf>)| Some(format!(" {name} {}", absolute_word(file.as_ref()?)));
        files.into_iter().filter_map(option).collect()
    }

    /// The addresses of AdminServers, or of client ports that report their AdminServer. `--server` wins over
    /// both variables, which may name another ensemble.
    pub(crate) fn named_admin_servers(&self) -> Option<String> {
        let typed = joined(&self.admin_server).or_else(|| joined(&self.server));
        typed.or_else(|| text_variable("ZKFAST_ADMIN_SERVER")).or_else(|| self.named_servers())
    }

    /// As [`Self::named_admin_servers`], with this host's default client port as the default.
    pub(crate) fn admin_addresses(&self) -> String {
        self.named_admin_servers().unwrap_or_else(|| "127.0.0.1".to_owned())
    }

    /// Whether [`Self::admin_addresses`] comes from `--admin-server` or its variable.
    pub(crate) fn uses_admin_server_option(&self) -> bool {
        !self.admin_server.is_empty()
            || self.server.is_empty() && option_variable("ZKFAST_ADMIN_SERVER").is_some()
    }

    /// The USER:PASSWORD of a digest login. It is never on the command line, where other users would see it.
    pub(crate) fn digest(&self) -> Result<Option<String>, StartError> {
        self.digest_from(&["ZKFAST_LOGIN"])
    }

    /// The login of `backup`, `handover`, `members` and `sessions`. Only they read `ZKFAST_DIGEST`, because
    /// it often names the super user.
    pub(crate) fn admin_digest(&self) -> Result<Option<String>, StartError> {
        self.digest_from(&["ZKFAST_DIGEST", "ZKFAST_LOGIN"])
    }

    fn digest_from(&self, variables: &[&str]) -> Result<Option<String>, StartError> {
        let read = |file: PathBuf| match fs::read(&file) {
            Ok(bytes) => Ok(zkfast_text::encoding::text(&bytes).to_string()),
            Err(error) => {
                Err(StartError::configuration(format!("cannot use {}: {error}", file.display()), ""))
            }
        };
        let digest = path_option(&self.digest_file, "ZKFAST_DIGEST_FILE").map(read).transpose()?;
        let digest = digest.or_else(|| variables.iter().copied().find_map(text_variable));
        let Some(digest) = digest.as_deref().map(str::trim) else { return Ok(None) };
        if !digest.contains(':') || !digest.bytes().all(|byte| byte.is_ascii_graphic()) {
            let what = format!(
                "--digest-file or {} must hold USER:PASSWORD, in ASCII and without blanks",
                variables.join(" or ")
            );
            return Err(StartError::configuration(what, ""));
        }
        Ok(Some(digest.to_owned()))
    }

    /// Adds the options to `flags`, as properties of the Java client.
    pub(crate) fn extend_java_flags(&self, mut flags: JavaFlags) -> Result<JavaFlags, StartError> {
        if let Some(properties) = path_option(&self.client_configuration, "ZKFAST_CLIENT_CONFIGURATION") {
            client::add_properties(&mut flags, &properties)?;
        }
        for (option, store, location) in [
            ("--ca", "trustStore", path_option(&self.ca, "ZKFAST_CA")),
            ("--cert", "keyStore", path_option(&self.cert, "ZKFAST_CERT")),
        ] {
            let Some(location) = location else { continue };
            flags.define("zookeeper.client.secure", "true", option.as_ref());
            flags.define(
                &format!("zookeeper.ssl.{store}.location"),
                &location.to_string_lossy(),
                option.as_ref(),
            );
        }
        Ok(flags)
    }

    /// The TLS settings for AdminServers. They ignore `CLIENT_JVMFLAGS`, which may turn TLS on for the client
    /// port although the AdminServer uses plain HTTP.
    pub(crate) fn admin_tls(&self) -> Result<Option<Arc<ClientConfig>>, StartError> {
        tls(&ClientKeys::read(&self.extend_java_flags(JavaFlags::default())?)?)
    }

    /// TLS, SASL and the choice of addresses. The files in `config_dir` may set `CLIENT_JVMFLAGS`.
    pub(crate) fn client_settings(&self, config_dir: Option<&Path>) -> Result<ClientSettings, StartError> {
        let variable = env::var_os("ZOOCFGDIR").filter(|dir| !dir.is_empty()).map(PathBuf::from);
        let config_dir =
            config_dir.map(Path::to_owned).or(variable).or_else(|| Some(Installation::of_process()?.conf));
        let environment =
            config_dir.map_or_else(Environment::of_process, |dir| scripts::environment(&dir.join("zoo.cfg")));
        let keys = ClientKeys::read(&self.extend_java_flags(JavaFlags::of_client(&environment))?)?;
        let mut sasl = None;
        if let (Some((_, Err(_))), Err(error), Some(Script::Cli)) =
            (&keys.sasl.jaas, keys.section(), Script::of_process())
        {
            // As Apache's client does (`ClientCnxn`): java.env often names a file that only the server's user may read.
            eprintln!("zkfast: warning: continuing without SASL: {error}");
        } else if let Some(section) = keys.section()? {
            kerberos::prepare_client_environment(&keys.sasl)?;
            let unfit = |unfit: zkfast_sasl::UnfitSection| StartError::configuration(unfit.what, unfit.fix);
            sasl = Some(Initiator::new(section, Audience::CLIENTS).map_err(unfit)?);
        }
        let tls = tls(&keys)?;
        let is_kerberos = sasl.as_ref().is_some_and(Initiator::is_kerberos);
        let addresses = AddressPreference::of(keys.is_ipv4_only, keys.prefers_ipv6);
        let options = ClientOptions {
            tls,
            sasl,
            sasl_service: Some(keys.service_principal),
            sasl_host: (is_kerberos && keys.canonicalizes_host).then_some(canonical_name),
            ..ClientOptions::default()
        };
        Ok(ClientSettings { options, addresses })
    }
}

fn tls(keys: &ClientKeys) -> Result<Option<Arc<ClientConfig>>, StartError> {
    Ok(keys.tls.as_ref().map(|tls| zkfast_tls::client_config(tls, keys.verifies_host)).transpose()?)
}

/// The reverse DNS name of the host's address, or else `host` itself (`SaslServerPrincipal`).
fn canonical_name(host: &str) -> String {
    let address = AddressPreference::default().resolve(host, 0).ok().and_then(|all| all.first().copied());
    address.and_then(|address| dns_lookup::lookup_addr(&address.ip()).ok()).unwrap_or_else(|| host.to_owned())
}
