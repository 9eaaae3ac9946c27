//! Restricts the ACL of the root znode to `ZOO_SERVER_USERS`, as Bitnami's image does. In a new ensemble, the
//! entry point of server 1 starts a background process, which sets the ACL as soon as there is a quorum.

use std::{
    error::Error,
    fs,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};
use zkfast_client::{Client, ClientOptions};
use zkfast_config::Config;
use zkfast_host::{container::Translation, installation::scripts, launch::address};
use zkfast_sasl::{Audience, Initiator, Jaas, Section};
use zkfast_wire::{Acl, ErrorCode, Id, Perms};

/// The first argument of that background process.
pub(super) const ARGUMENT: &str = "--restrict-root";

const PATHS: [&str; 3] = ["/", "/zookeeper", "/zookeeper/quota"];
/// Short, because the znodes are open to all clients until an attempt succeeds.
const RETRY_DELAY: Duration = Duration::from_millis(50);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The path of a file that exists until the ACL is set, so that an interrupted first start is completed by
/// the next one. `None` if this server sets no ACL.
pub(super) fn marker(translation: &Translation) -> Option<PathBuf> {
    let is_responsible = translation.is_first_server && !translation.logins.users.is_empty();
    is_responsible.then(|| translation.directories.data.join("restrict-root"))
}

/// Tries until the ACL is set, or the server has ended.
pub(super) fn restrict(translation: &Translation, warn: fn(&str)) -> Result<(), String> {
    let Some(marker) = marker(translation) else { return Ok(()) };
    let server = rustix::process::getppid();
    let mut warned_at = Instant::now();
    // Try with the first user's login, and then without one. The login may fail, because the server may use a
    // mounted JAAS file with other passwords. The znodes are still open, so no login is needed unless the
    // server requires one of all clients.
    let attempt = || -> Result<(), Box<dyn Error>> {
        let cfg = Config::load(&translation.file, &scripts::server_flags(&translation.file), None)?;
        let owners = owners(&cfg, &translation.logins.users);
        let set = |login| set_acls(connect(&cfg, login)?, &owners);
        set(Some(first_login(translation)?)).or_else(|error| set(None).map_err(|_| error))?;
        if owners != translation.logins.users {
            warn("/ is restricted to the users of the JAAS file, because it has none of ZOO_SERVER_USERS.");
        }
        Ok(())
    };
    while let Err(error) = attempt() {
        // The server is this process's parent.
        if rustix::process::getppid() != server {
            return Ok(());
        }
        if warned_at.elapsed() > WARNING_INTERVAL {
            warn(&format!("/ is still open to all clients; retrying: {error}"));
            warned_at = Instant::now();
        }
        thread::sleep(RETRY_DELAY);
    }
    fs::remove_file(&marker).map_err(|error| format!("cannot remove {}: {error}", marker.display()))
}

/// The users in the ACL: the `named` ones, unless none of them can log in.
fn owners(cfg: &Config, named: &[String]) -> Vec<String> {
    let known = cfg.sasl.section(&cfg.sasl.server_section).map(Section::user_names).unwrap_or_default();
    let locks_all_out = !known.is_empty() && !named.iter().any(|user| known.contains(user));
    if locks_all_out { known } else { named.to_vec() }
}

fn set_acls(mut client: Client, owners: &[String]) -> Result<(), Box<dyn Error>> {
    let entry =
        |user: &String| Acl { perms: Perms::ALL, id: Id { scheme: "sasl".into(), id: user.clone().into() } };
    let acl: Vec<_> = owners.iter().map(entry).collect();
    // Version 0: a server that has lost its volume must not overwrite an ACL that was set later.
    let outcome = PATHS.into_iter().try_for_each(|path| match client.set_acl(path, &acl, 0) {
        Err(error) if !matches!(error.code(), Some(ErrorCode::BAD_VERSION | ErrorCode::NO_AUTH)) => {
            Err(error)
        }
        _ => Ok(()),
    });
    client.close();
    Ok(outcome?)
}

fn first_login(translation: &Translation) -> Result<Initiator, Box<dyn Error>> {
    let jaas = Jaas::parse(&translation.logins.first_user, &zkfast_sasl::java_property)?;
    let section = jaas.section("Client").ok_or("there is no user")?;
    Ok(Initiator::new(section, Audience::CLIENTS).map_err(|unfit| unfit.what)?)
}

fn connect(cfg: &Config, login: Option<Initiator>) -> Result<Client, Box<dyn Error>> {
    let port = cfg.listen.port.ok_or("the server has only a TLS port")?;
    let server = address::reachable(address::of(&cfg.listen, port)?);
    // Fail fast while the port is closed: the client would pause for up to 1 s after a refused connection.
    std::net::TcpStream::connect(server)?;
    Ok(Client::connect(
        server.to_string().parse()?,
        ClientOptions { sasl: login, ..ClientOptions::default() },
    )?)
}
