//! Prepares and checks the environment of the MIT Kerberos library, which needs a `krb5.conf` and a writable
//! directory for its replay cache. The library does not report that either is missing: a login just fails, or
//! a name is mapped wrongly.

use super::program::this_program;
use rustix::fs::{Access, access};
use std::{
    env, fs,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
};
use zkfast_config::{Config, StartError, sasl::SaslKeys};

const CONFIG: &str = "KRB5_CONFIG";
const CACHE_DIRECTORY: &str = "KRB5RCACHEDIR";

fn is_used(keys: &SaslKeys) -> bool {
    matches!(&keys.jaas, Some((_, Ok(jaas))) if jaas.has_kerberos())
}

/// Sets the variables that configure the library. A running program cannot safely change its environment, so
/// it re-executes itself with the new one, keeping the PID.
///
/// Java keeps its replay cache in memory, so Apache runs where `/var/tmp` is read-only. On such a host,
/// zkfast puts the cache into the data directory.
pub fn prepare_environment(cfg: &Config) -> Result<(), StartError> {
    if !is_used(&cfg.sasl) {
        return Ok(());
    }
    let needs_cache = env::var_os(CACHE_DIRECTORY).is_none()
        && access(default_cache_directory(), Access::WRITE_OK).is_err();
    reexec_with(&cfg.sasl, needs_cache.then_some(&cfg.data_dir))
}

/// Like [`prepare_environment`], for a client, which needs no replay cache.
pub fn prepare_client_environment(keys: &SaslKeys) -> Result<(), StartError> {
    reexec_with(keys, None)
}

fn reexec_with(keys: &SaslKeys, cache: Option<&PathBuf>) -> Result<(), StartError> {
    let config = keys.kerberos_config.as_ref();
    let config = config.filter(|file| env::var_os(CONFIG).is_none_or(|set| set != file.as_os_str()));
    let variables = [config.map(|file| (CONFIG, file)), cache.map(|directory| (CACHE_DIRECTORY, directory))];
    let Some((name, value)) = variables.iter().flatten().next() else { return Ok(()) };
    let error = this_program().args(env::args_os().skip(1)).envs(variables.iter().flatten().copied()).exec();
    Err(StartError::new(
        format!("cannot start again for Kerberos: {error}"),
        format!("Set {name}={} yourself.", value.display()),
    ))
}

/// Logs an error if `krb5.conf` is unreadable, or if the replay cache cannot be written.
pub fn check(cfg: &Config) {
    if !is_used(&cfg.sasl) {
        return;
    }
    if let Some(file) = &cfg.sasl.kerberos_config
        && let Err(error) = fs::read(file)
    {
        log::error!(
            "Cannot read {}, which java.security.krb5.conf names: {error}. Kerberos knows no realm and no KDC without it. Correct \
             the path or its permissions, then restart.",
            file.display()
        );
    }
    // The data directory may not exist yet, and has its own check.
    if let Some(directory) = cache_directory().filter(|directory| *directory != cfg.data_dir)
        && let Err(error) = access(&directory, Access::WRITE_OK)
    {
        log::error!(
            "Cannot write Kerberos' replay cache in {}: {error}. Every Kerberos login fails until this server may write there, or \
             KRB5RCACHENAME=file2:FILE names another place.",
            directory.display()
        );
    }
}

fn default_cache_directory() -> PathBuf {
    env::var_os(CACHE_DIRECTORY).or_else(|| env::var_os("TMPDIR")).map_or("/var/tmp".into(), PathBuf::from)
}

/// Where the library keeps its replay cache, by the order of `kerberos(7)`; `None` if it keeps none.
fn cache_directory() -> Option<PathBuf> {
    let of_config = || {
        let files = env::var(CONFIG).unwrap_or("/etc/krb5.conf".to_owned());
        let text: String =
            files.split(':').filter_map(|file| Some(fs::read_to_string(file).ok()? + "\n")).collect();
        let mut pairs = text.lines().filter_map(|line| line.split_once('='));
        pairs.find(|(key, _)| key.trim() == "default_rcache_name").map(|(_, name)| name.trim().to_owned())
    };
    let name = env::var("KRB5RCACHENAME").or_else(|_| env::var("KRB5RCACHETYPE")).ok().or_else(of_config);
    let name = name.unwrap_or("dfl".to_owned());
    match name.split_once(':').unwrap_or((&name, "")) {
        ("dfl", _) => Some(default_cache_directory()),
        // The library alone knows what `%{...}` stands for.
        ("file2", file) if file.starts_with('/') && !file.contains('%') => {
            Path::new(file).parent().map(Path::to_owned)
        }
        _ => None,
    }
}
