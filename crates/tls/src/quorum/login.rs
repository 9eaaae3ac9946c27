//! Logins between servers by SASL (row A27; Apache's `SaslQuorumAuthServer` and `SaslQuorumAuthLearner`).

use super::exchange::Exchange;
use std::io::{self, ErrorKind};
use zkfast_config::{
    ConfigError,
    ensemble::{QuorumSasl, SaslStage},
    sasl::SaslKeys,
};
use zkfast_sasl::{Acceptor, Audience, Initiator, LoginStep, UnfitSection, canonical_host};
use zkfast_wire::login::{LoginPacket, LoginStatus};

/// The most tokens that a connecting server may send, as in Apache. Kerberos needs three.
const STEPS_MAX: usize = 6;

/// How this server checks logins, and logs in itself.
pub(crate) struct PeerLogins {
    /// The server side of SASL, which verifies the logins of incoming connections.
    acceptor: Acceptor,
    pub(crate) stage: SaslStage,
    /// The client side of SASL, for outgoing connections; `None` if this server does not log in.
    initiator: Option<Initiator>,
    /// `quorum.auth.kerberos.servicePrincipal`.
    service_principal: String,
    /// `kerberos.canonicalizeHostNames`.
    canonicalizes: bool,
}

impl PeerLogins {
    /// Loads the JAAS sections that `keys` name.
    pub(crate) fn load(keys: &QuorumSasl, files: &SaslKeys) -> Result<Self, ConfigError> {
        let path = files.jaas.as_ref().map(|(path, _)| path.as_path());
        let to_config_error = |unfit: UnfitSection| ConfigError::new(unfit.what, unfit.fix).at(path, None);
        let acceptor =
            Acceptor::new(files.section(&keys.server_section)?, Audience::QUORUM).map_err(to_config_error)?;
        let initiator = || {
            Initiator::new(files.section(&keys.learner_section)?, Audience::QUORUM).map_err(to_config_error)
        };
        let initiator = (keys.stage >= SaslStage::Used).then(initiator).transpose()?;
        let canonicalizes = files.canonicalizes_hosts && acceptor.is_kerberos();
        let service_principal = keys.service_principal.clone();
        Ok(Self { acceptor, stage: keys.stage, initiator, service_principal, canonicalizes })
    }

    /// The host of a `server` line as it appears in Kerberos principals. It is resolved each time, like its
    /// address.
    fn principal_host(&self, host: &str) -> String {
        self.canonicalizes.then(|| canonical_host(host)).flatten().unwrap_or_else(|| host.to_owned())
    }

    /// Authenticates an incoming connection if a login is required or attempted. A failed login is always rejected. Apache
    /// tolerates it if no login is required, but a connecting Apache server then disconnects anyway.
    /// Returns the name of the login, if there was one.
    pub(crate) fn admit(
        &self,
        exchange: &mut Exchange<'_>,
        members: &[String],
    ) -> io::Result<Option<String>> {
        let is_login =
            exchange.receive(|bytes| Ok(bytes.first_chunk().map(|first| (*first == LoginPacket::MAGIC, 0))));
        let is_login = match is_login {
            // The peer connected only to request a connection back, or has no vote to send.
            Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::TimedOut) => false,
            other => other?,
        };
        match (is_login, self.stage == SaslStage::Required) {
            (false, false) => Ok(None),
            (false, true) => {
                Err(io::Error::other("it does not log in, which quorum.auth.serverRequireSasl asks for"))
            }
            (true, _) => self.verify_login(exchange, members).map(Some).map_err(|error| {
                // If sending fails, the peer has already disconnected.
                let _ = send(exchange, LoginStatus::Failure, &[]);
                io::Error::other(format!("its login failed: {error}"))
            }),
        }
    }

    fn verify_login(&self, exchange: &mut Exchange<'_>, members: &[String]) -> io::Result<String> {
        let mut accepting = self.acceptor.begin();
        for _ in 0..STEPS_MAX {
            let (_, token) = receive(exchange)?;
            // With Kerberos, a valid login must also be that of a member's host, as written or as DNS names
            // it.
            match accepting.step(&token).map_err(io::Error::other)? {
                LoginStep::Challenge(token) => send(exchange, LoginStatus::InProgress, &token)?,
                LoginStep::Proven { name, .. }
                    if self.acceptor.is_kerberos()
                        && !is_of_member(&name, members)
                        && !members.iter().any(|host| is_of_member(&name, &[self.principal_host(host)])) =>
                {
                    return Err(io::Error::other(format!(
                        "{name} is not NAME/HOST@REALM with the host of a server line"
                    )));
                }
                LoginStep::Proven { token, name } => {
                    return send(exchange, LoginStatus::Success, &token.unwrap_or_default()).map(|()| name);
                }
            }
        }
        Err(io::Error::other("it takes too many steps"))
    }

    /// Logs in with the server on `host`, if this server is configured to log in.
    pub(crate) fn log_in(&self, exchange: &mut Exchange<'_>, host: &str) -> io::Result<()> {
        let Some(initiator) = &self.initiator else { return Ok(()) };
        authenticate(initiator, &principal_on(&self.principal_host(host), &self.service_principal), exchange)
            .map_err(|error| io::Error::other(format!("the login there failed: {error}")))
    }
}

fn authenticate(initiator: &Initiator, service: &str, exchange: &mut Exchange<'_>) -> io::Result<()> {
    let (mut initiating, mut token) = initiator.begin(service).map_err(io::Error::other)?;
    for _ in 0..STEPS_MAX {
        send(exchange, LoginStatus::InProgress, &token)?;
        let (status, answer) = receive(exchange)?;
        if status == LoginStatus::Failure {
            return Err(io::Error::other("it was refused; that server's log says why"));
        }
        if !initiating.is_complete() {
            token = initiating.step(&answer).map_err(io::Error::other)?.unwrap_or_default();
        }
        // Any peer can send a "success" status: only the mechanism establishes that the peer is authenticated.
        match (status, initiating.is_complete()) {
            (LoginStatus::Success, true) => return Ok(()),
            (LoginStatus::Success, false) => break,
            (LoginStatus::InProgress | LoginStatus::Failure, _) => {}
        }
    }
    Err(io::Error::other("that server did not authenticate"))
}

fn send(exchange: &Exchange<'_>, status: LoginStatus, token: &[u8]) -> io::Result<()> {
    let mut bytes = Vec::new();
    LoginPacket { status, token }.encode(&mut bytes);
    exchange.send(&bytes)
}

fn receive(exchange: &mut Exchange<'_>) -> io::Result<(LoginStatus, Vec<u8>)> {
    exchange.receive(|bytes| {
        Ok(LoginPacket::decode(bytes)?.map(|(packet, taken)| ((packet.status, packet.token.to_vec()), taken)))
    })
}

/// Whether the principal's host is one of `members`. Every principal in the realm can get a ticket for this
/// server, but only those of the ensemble's hosts may join.
fn is_of_member(principal: &str, members: &[String]) -> bool {
    let parts: Vec<&str> = principal.split(['/', '@']).collect();
    // A backslash means that a component contains an escaped separator.
    !principal.contains('\\')
        && matches!(parts[..], [_, host, _] if members.iter().any(|member| member == host))
}

fn principal_on(host: &str, pattern: &str) -> String {
    match pattern.split_once("/_HOST") {
        Some((name, realm)) if realm.is_empty() || realm.starts_with('@') => {
            format!("{name}/{}{realm}", host.to_lowercase())
        }
        _ => pattern.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A27. Danger: any user of the realm joins the ensemble.
    #[test]
    fn a_principal_must_be_on_a_host_of_the_ensemble() {
        let members = ["zoo1".to_owned(), "zoo2".to_owned()];
        assert!(is_of_member("zkquorum/zoo2@R", &members));
        for other in [
            "zoo1@R",
            "alice@zoo1",
            "zkquorum/zoo3@R",
            "a/zoo1/b@R",
            "zkquorum/zoo1.evil@R",
            "a\\/zoo1@R",
            "",
        ] {
            assert!(!is_of_member(other, &members), "{other}");
        }
    }

    #[test]
    fn target_host_is_substituted_into_the_principal() {
        for (pattern, expected) in [
            ("zk/_HOST", "zk/zoo1"),
            ("zk/_HOST@R", "zk/zoo1@R"),
            ("zk/_HOSTS", "zk/_HOSTS"),
            ("zk/all", "zk/all"),
        ] {
            assert_eq!(principal_on("Zoo1", pattern), expected);
        }
    }
}
