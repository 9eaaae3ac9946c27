//! `zkfast status --cluster`: every member's role, version, zxid, lag and clients, and how many more may fail.

use serde::Serialize;
use std::{path::Path, process::ExitCode, sync::Arc, time::Duration};

use rustls::ClientConfig;
use serde_json::Value;
use zkfast_wire::{Ensemble, ServerId};

use crate::{
    connection::ConnectionOptions,
    spinner::with_spinner,
    text::{json, table},
};
use zkfast_config::{Config, JavaFlags, Member, PeerAddress, StartError, tls::TlsKeys};
use zkfast_host::{
    installation::{known_members, scripts},
    launch::arguments::Arguments,
    status::{
        cluster::{self, Cluster, MemberStatus, Serving, State},
        obstacles::{Obstacle, sentences},
    },
    text::printable,
};

/// How long the members have to reply.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// Queries the members that `config` names, and prints the result. This host need not be one of them.
pub(crate) fn run(
    config: &Path,
    arguments: &Arguments,
    connection: &ConnectionOptions,
    json: bool,
) -> Result<ExitCode, StartError> {
    let (found, obstacles) = with_spinner("querying the servers", || survey(config, arguments, connection))?;
    Ok(print(&found, json, &obstacles))
}

/// Queries the members of the newest membership that `config` leads to.
fn survey(
    config: &Path,
    arguments: &Arguments,
    connection: &ConnectionOptions,
) -> Result<(Cluster, Vec<Obstacle>), StartError> {
    let flags = scripts::server_flags(config);
    let data_dir = arguments.data_dir.as_deref();
    let mut cfg =
        Config::load(config, &flags, data_dir).or_else(|_| Config::read(config, &flags, data_dir))?;
    cfg.listen.port = arguments.client_port.or(cfg.listen.port);
    cfg.listen.host = arguments.client_address.map(|address| address.to_string()).or(cfg.listen.host);
    if cfg.ensemble.members.is_empty() {
        cfg.ensemble = standalone(*cfg.server_id.get_or_insert(ServerId(1)));
    }
    let client =
        connection.extend_java_flags(JavaFlags::of_client_variable(&scripts::environment(config)))?;
    let known = known_members::at_start(&cfg, None);
    let Probed { cluster: mut found, mut obstacles, tls } = probe(&cfg, &known, &client)?;
    // Look for a newer membership, unless two leaders were found: that membership could hide one of them.
    if cfg.member.reconfig_enabled && found.leaders().len() < 2 {
        let serving = found.members.iter().filter(|member| member.is_in_ensemble());
        // This stops at the first failure, which may take seconds. So the leader comes first.
        let serving = found.leader().into_iter().chain(serving.filter(|member| member.role() != "leader"));
        let committed: Vec<_> =
            serving.map_while(|member| known_members::committed_at(&member.target, tls.as_ref())).collect();
        // This host's files may be older than the last reconfiguration.
        if let Some(newer) = committed.first().filter(|first| first.version > known.version) {
            Probed { cluster: found, obstacles, .. } = probe(&cfg, newer, &client)?;
        }
        // A member with another configuration may follow a second leader.
        for other in &committed {
            if other.voters().any(|voter| found.member(voter.id).is_none()) {
                let mut leaders = probe(&cfg, other, &client)?.cluster.members;
                leaders
                    .retain(|member| member.role() == "leader" && found.member(member.target.id).is_none());
                found.members.extend(leaders);
            }
        }
        found.members.sort_by_key(|member| member.target.id);
    }
    Ok((found, obstacles))
}

pub(crate) struct Probed {
    pub(crate) cluster: Cluster,
    obstacles: Vec<Obstacle>,
    /// The TLS configuration, if one was needed.
    tls: Option<Arc<ClientConfig>>,
}

/// Queries the members of `ensemble`. The key stores in `client` override the server's own.
pub(crate) fn probe(cfg: &Config, ensemble: &Ensemble, client: &JavaFlags) -> Result<Probed, StartError> {
    let targets = cluster::targets_of(cfg, ensemble);
    let mut tls = None;
    if targets.iter().any(|target| target.is_tls) {
        let client = Config::standalone(Path::new("/"), 0, client)?.member.tls.as_client;
        let keys = TlsKeys {
            key_store: client.key_store.or(cfg.member.tls.as_client.key_store.clone()),
            trust_store: client.trust_store.or(cfg.member.tls.as_client.trust_store.clone()),
            speaks_1_2: true,
            ..client
        };
        let complain = |error: &_| {
            eprintln!(
                "zkfast: cannot ask over TLS: {error} CLIENT_JVMFLAGS names other stores than the server's: \
                 -Dzookeeper.ssl.keyStore.location=FILE -Dzookeeper.ssl.trustStore.location=FILE."
            );
        };
        tls = zkfast_tls::client_config(&keys, false).inspect_err(complain).ok();
    }
    let (found, obstacles) = cluster::survey_members(ensemble, targets, tls.as_ref(), TIMEOUT);
    // An observer serves only while its leader has a quorum, even if this host cannot reach the voters.
    let observes = cfg.server_id.and_then(|id| found.member(id)).is_some_and(|own| own.role() == "observer");
    let found = if observes { found.with_proven_quorum() } else { found };
    // With leaderServes=no, the leader replies like a server without a quorum.
    let cluster = if cfg.member.leader_serves { found } else { found.with_silent_leader() };
    Ok(Probed { cluster, obstacles, tls })
}

/// A server on this host as an ensemble of one.
fn standalone(id: ServerId) -> Ensemble {
    let addresses = vec![PeerAddress { host: "localhost".to_owned(), quorum_port: 0, election_port: 0 }];
    Ensemble::from_iter([Member { id, addresses, observer: false, client: None, secure: None }])
}

/// Prints the table or JSON. Exit code 0 if every member serves and only one leads, else 1.
pub(crate) fn print(cluster: &Cluster, json: bool, obstacles: &[Obstacle]) -> ExitCode {
    table::print(&if json { as_json(cluster, obstacles) } else { as_text(cluster, obstacles) });
    if is_healthy(cluster) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The version of `ensemble`, and its `server` lines.
pub(crate) fn configuration_text(ensemble: &Ensemble) -> String {
    format!("Configuration {:x}\n{}", ensemble.version, indented_lines(ensemble))
}

pub(crate) fn indented_lines(ensemble: &Ensemble) -> String {
    let text = ensemble.to_string();
    let lines = text.lines().filter(|line| !line.starts_with("version="));
    lines.map(|line| format!("  {}\n", printable(line))).collect()
}

pub(super) fn is_standalone(cluster: &Cluster) -> bool {
    matches!(&cluster.members[..], [only] if only.role() == "standalone")
}

fn is_healthy(cluster: &Cluster) -> bool {
    is_standalone(cluster)
        || cluster.leaders().len() == 1 && cluster.members.iter().all(MemberStatus::is_in_ensemble)
}

pub(crate) fn address(member: &MemberStatus) -> String {
    member.target.address.as_ref().map_or_else(|| member.target.host.clone(), ToString::to_string)
}

fn as_text(cluster: &Cluster, obstacles: &[Obstacle]) -> String {
    let row = |member: &MemberStatus| {
        let cell = |text: fn(&Serving) -> String| member.serving().map_or("-".to_owned(), text);
        [
            member.target.id.to_string(),
            address(member),
            member.role().to_owned(),
            cell(|serving| serving.version.clone()),
            cell(|serving| format!("{:#x}", serving.zxid)),
            cluster.lag(member).map_or("-".to_owned(), |lag| lag.to_string()),
            cell(|serving| serving.clients.to_string()),
            cell(|serving| serving.znodes.to_string()),
        ]
    };
    let head = ["ID", "ADDRESS", "ROLE", "VERSION", "ZXID", "LAG", "CLIENTS", "ZNODES"].map(str::to_owned);
    let rows: Vec<_> = [head].into_iter().chain(cluster.members.iter().map(row)).collect();
    let mut text = table::render("", &rows) + "\n";
    for member in &cluster.members {
        let is_explained = obstacles.iter().any(|obstacle| obstacle.explains_absence_of(member.target.id));
        let not_serving = (member.state == State::NotServing && !is_explained)
            .then_some("it runs, but has no quorum or is still starting");
        let is_wrongly_standalone = member.role() == "standalone" && !is_standalone(cluster);
        let standalone = is_wrongly_standalone.then_some("it runs standalone, and takes writes that the others never see. Stop it, and restore its server lines");
        let reason = cluster.reasons.get(&member.target.id).map(String::as_str);
        if let Some(problem) = standalone.or(member.problem()).or(reason).or(not_serving) {
            text += &format!("Server {}: {problem}\n", member.target.id);
        }
    }
    for member in cluster.ensemble.members.iter().filter(|member| cluster.member(member.id).is_none()) {
        text += &format!("Server {}: it was not asked, and does not count below\n", member.id);
    }
    text.extend(sentences(obstacles).into_iter().map(|(_, sentence)| sentence + "\n"));
    text + &summary(cluster) + "\n"
}

fn summary(cluster: &Cluster) -> String {
    if is_standalone(cluster) {
        return "Failure tolerance: 0. The server is standalone.".to_owned();
    }
    if let Some(warning) = cluster::split_brain(&cluster.leaders()) {
        return warning;
    }
    let up = cluster.members.iter().filter(|member| member.is_in_ensemble() && !member.target.is_observer);
    let voters = format!("{} of {} voters", up.count(), cluster.ensemble.voters().count());
    let has_unknown = cluster.members.iter().any(|member| matches!(member.state, State::Unknown(_)));
    match (cluster.failure_tolerance(), has_unknown) {
        (Some(0), false) => {
            format!("Failure tolerance: 0. {voters} serve; one more failure can stop the ensemble.")
        }
        (Some(count), false) => format!("Failure tolerance: {count}. {voters} serve."),
        (Some(count), true) => format!("Failure tolerance: at least {count}. {voters} are known to serve."),
        (None, true) => format!("Failure tolerance: unknown. {voters} are known to serve."),
        (None, false) => format!("No quorum: {voters} serve."),
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ClusterJson<'a> {
    configuration_version: String,
    healthy: bool,
    quorum: bool,
    failure_tolerance: Option<usize>,
    leader: Option<i64>,
    members: Vec<MemberJson<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MemberJson<'a> {
    id: i64,
    address: String,
    voter: bool,
    #[serde(flatten)]
    state: StateJson<'a>,
    line: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    cannot_lead: Vec<&'a str>,
    lag: Option<u64>,
}

fn as_json(cluster: &Cluster, obstacles: &[Obstacle]) -> String {
    let sentences = sentences(obstacles);
    let members = cluster.members.iter().map(|member| {
        let (id, mut state) = (member.target.id, state_json(&member.state));
        if let Some(reason) = cluster.reasons.get(&id) {
            state.error = Some(reason);
        }
        let own = sentences.iter().filter(|(server, _)| *server == id);
        MemberJson {
            id: id.0,
            address: address(member),
            voter: !member.target.is_observer,
            state,
            line: cluster.ensemble.member(id).map(|line| line.to_string()),
            cannot_lead: own.map(|(_, sentence)| sentence.as_str()).collect(),
            lag: cluster.lag(member),
        }
    });
    let tolerance = if is_standalone(cluster) { Some(0) } else { cluster.failure_tolerance() };
    json::indented(&ClusterJson {
        configuration_version: format!("{:x}", cluster.ensemble.version),
        healthy: is_healthy(cluster),
        quorum: tolerance.is_some(),
        failure_tolerance: tolerance.filter(|_| cluster.leaders().len() < 2),
        leader: cluster.leader().map(|leader| leader.target.id.0),
        members: members.collect(),
    })
}

/// The state that one server reports.
#[derive(Serialize)]
pub(super) struct StateJson<'a> {
    role: &'a str,
    version: Option<&'a str>,
    zxid: Option<String>,
    clients: Option<u64>,
    outstanding: Option<u64>,
    znodes: Option<u64>,
    error: Option<&'a str>,
}

pub(super) fn state_json(state: &State) -> StateJson<'_> {
    let serving = state.serving();
    StateJson {
        role: state.role(),
        version: serving.map(|serving| &*serving.version),
        zxid: serving.map(|serving| format!("{:#x}", serving.zxid)),
        clients: serving.map(|serving| serving.clients),
        outstanding: serving.map(|serving| serving.outstanding),
        znodes: serving.map(|serving| serving.znodes),
        error: state.problem(),
    }
}

/// Reads what [`state_json`] wrote.
pub(crate) fn state_from_json(fields: &Value) -> Option<State> {
    let text = |name: &str| fields[name].as_str().map(printable);
    Some(match &*text("role")? {
        "not serving" => State::NotServing,
        "down" => State::Down(text("error")?),
        "unknown" => State::Unknown(text("error")?),
        mode => State::Serving(Serving {
            mode: mode.to_owned(),
            version: text("version")?,
            zxid: u64::from_str_radix(text("zxid")?.strip_prefix("0x")?, 16).ok()?,
            clients: fields["clients"].as_u64()?,
            outstanding: fields["outstanding"].as_u64()?,
            znodes: fields["znodes"].as_u64()?,
        }),
    })
}
