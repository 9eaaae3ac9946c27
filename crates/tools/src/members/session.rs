//! The connection of `zkfast members` to the ensemble. It reconnects if its server is lost, and probes
//! members.

use super::arguments::ClientAccess;
use crate::connection::ClientSettings;
use crate::error::ToolError;
use std::{
    path::Path,
    thread,
    time::{Duration, Instant},
};
use zkfast_client::{Client, ClientError, ConnectString, ServerAddress};
use zkfast_config::{Config, JavaFlags, ensemble::reconfig::has_wildcard_host};
use zkfast_host::{
    installation::known_members,
    status::{
        cluster::{self, Cluster, Target},
        obstacles::Obstacle,
    },
    text::printable,
};
use zkfast_wire::{Ensemble, ServerId, Zxid, request::ReconfigRequest};

/// How long a server has to reply to a probe, and to accept a connection.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct EnsembleSession {
    /// The addresses of `--server`, then those of the members that were seen since.
    servers: Vec<ServerAddress>,
    settings: ClientSettings,
    digest: Option<String>,
    client: Option<Client>,
    /// Has the port of `--server` as its client port. A member whose line has none is probed there.
    defaults: Config,
}

impl EnsembleSession {
    /// Connects, and reads the committed configuration.
    pub(super) fn open(access: &ClientAccess, digest: Option<String>) -> Result<(Self, Ensemble), ToolError> {
        let mut settings = access.connection.client_settings(access.config.as_deref())?;
        settings.options.session.connect_timeout = REPLY_TIMEOUT;
        let servers = access.connection.servers()?.servers;
        let port = servers[0].port;
        let mut defaults = Config::standalone(Path::new("/"), port, &JavaFlags::default())
            .map_err(|error| ToolError::Usage(error.to_string()))?;
        if settings.options.tls.is_some() {
            (defaults.listen.port, defaults.tls.port) = (None, Some(port));
        }
        let mut session = Self { servers, settings, digest, client: None, defaults };
        let text = session.read_config().map_err(|error| {
            ToolError::Failed(format!(
                "{}. --server must name the client port of a server that has a quorum; zkfast status --cluster shows which do. \
                 For TLS and logins see --ca, --cert, --client-configuration and --digest-file",
                printable(&error.to_string())
            ))
        })?;
        let ensemble = session.with_real_hosts(parse(&text)?);
        session.add_servers(&ensemble);
        Ok((session, ensemble))
    }

    /// Before the first reconfig each server reports its own file, in which its own line may have a wildcard
    /// host. Replaces that host with the one in another member's file.
    fn with_real_hosts(&self, mut ensemble: Ensemble) -> Ensemble {
        let own = ensemble.members.iter().position(has_wildcard_host).filter(|_| ensemble.version == 0);
        let Some(own) = own else { return ensemble };
        let (id, targets) = (ensemble.members[own].id, cluster::targets_of(&self.defaults, &ensemble));
        let real = targets.iter().filter(|target| target.id != id).find_map(|target| {
            let theirs = known_members::committed_at(target, self.settings.options.tls.as_ref())?;
            theirs.member(id).filter(|line| !has_wildcard_host(line)).cloned()
        });
        if let Some(real) = real {
            ensemble.members[own].addresses = real.addresses;
        }
        ensemble
    }

    /// Adds the members of `ensemble` to the addresses that a reconnect tries.
    pub(super) fn add_servers(&mut self, ensemble: &Ensemble) {
        let targets = cluster::targets_of(&self.defaults, ensemble).into_iter();
        let usable = targets.filter(|target| target.is_tls == self.settings.options.tls.is_some());
        for address in usable.filter_map(|target| target.address) {
            let server = ServerAddress { host: address.host, port: address.port };
            if !self.servers.contains(&server) {
                self.servers.push(server);
            }
        }
    }

    /// Runs `call`, in a new session if the last one has lost its connection.
    fn with_client<T>(
        &mut self,
        call: impl FnOnce(&mut Client) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => {
                let servers = ConnectString { servers: self.servers.clone(), chroot: "/".to_owned() };
                let mut client = self.settings.client(servers);
                client.wait_connected(Duration::ZERO)?;
                if let Some(digest) = &self.digest {
                    client.add_auth("digest", Some(digest.as_bytes()))?;
                }
                client
            }
        };
        let outcome = call(&mut client);
        self.client = client.state().is_connected().then_some(client);
        outcome
    }

    fn read_config(&mut self) -> Result<Vec<u8>, ClientError> {
        self.with_client(|client| {
            client.sync("/")?;
            Ok(client.config(false)?.0.unwrap_or_default())
        })
    }

    /// The committed configuration. Tries until `deadline`, because a change may be followed by an election.
    pub(super) fn committed_config(&mut self, deadline: Instant) -> Result<Ensemble, ToolError> {
        loop {
            match self.read_config() {
                Ok(text) => return parse(&text),
                Err(error) if Instant::now() >= deadline => {
                    return Err(ToolError::Failed(format!(
                        "cannot read the configuration: {}. zkfast members list shows whether the change was made",
                        printable(&error.to_string())
                    )));
                }
                Err(_) => thread::sleep(POLL_INTERVAL),
            }
        }
    }

    /// The last transaction that was committed at the last call of [`Self::committed_config`].
    pub(super) fn last_zxid(&self) -> Zxid {
        self.client.as_ref().map_or(Zxid::ZERO, Client::last_zxid)
    }

    /// Sends one reconfig, without a retry. Returns the new configuration, or `None` if it cannot be parsed.
    pub(super) fn reconfig(&mut self, request: ReconfigRequest<'_>) -> Result<Option<Ensemble>, ClientError> {
        let (text, _) = self.with_client(|client| client.reconfig(request))?;
        Ok(parse(&text.unwrap_or_default()).ok())
    }

    /// Queries the state of the members of `ensemble`.
    pub(super) fn probe(&self, ensemble: &Ensemble) -> Cluster {
        self.survey(ensemble).0
    }

    /// As [`Self::probe`], with the reasons why members could not lead.
    pub(super) fn survey(&self, ensemble: &Ensemble) -> (Cluster, Vec<Obstacle>) {
        let targets = cluster::targets_of(&self.defaults, ensemble);
        let (cluster, obstacles) =
            cluster::survey_members(ensemble, targets, self.settings.options.tls.as_ref(), REPLY_TIMEOUT);
        (cluster.with_silent_leader(), obstacles)
    }

    /// Whether the operator has given a trust store, without which no TLS port can be probed.
    pub(super) fn has_tls(&self) -> bool {
        self.settings.options.tls.is_some()
    }

    /// The leader of the configuration that `member` reports, if that leader is not a voter of `ours`.
    pub(super) fn other_leader(&self, member: &Target, ours: &Ensemble) -> Option<ServerId> {
        let theirs = known_members::committed_at(member, self.settings.options.tls.as_ref())?;
        let is_ours = |id: &ServerId| ours.voters().any(|voter| voter.id == *id);
        if theirs.voters().all(|voter| is_ours(&voter.id)) {
            return None;
        }
        self.probe(&theirs).leaders().into_iter().find(|leader| !is_ours(leader))
    }

    /// The line of `zoo.cfg` that opens the port at which a member without a client port in its line is
    /// probed.
    pub(super) fn port_setting(&self) -> String {
        let key = if self.has_tls() { "secureClientPort" } else { "clientPort" };
        format!("{key}={}", self.servers[0].port)
    }
}

impl Drop for EnsembleSession {
    fn drop(&mut self) {
        self.client.iter_mut().for_each(Client::close);
    }
}

fn parse(text: &[u8]) -> Result<Ensemble, ToolError> {
    match Ensemble::parse(&String::from_utf8_lossy(text)) {
        Ok(ensemble) if !ensemble.members.is_empty() => Ok(ensemble),
        _ if text.is_empty() => Err(ToolError::Failed(
            "the server has no members. It is standalone. To grow from one server, restart it with its own \
             server line, a myid, standaloneEnabled=false and reconfigEnabled=true"
                .to_owned(),
        )),
        _ => Err(ToolError::Failed(
            "/zookeeper/config names no servers: a client has overwritten it. The four-letter command conf shows the members, \
             and the next zkfast cli reconfig repairs the znode"
                .to_owned(),
        )),
    }
}
