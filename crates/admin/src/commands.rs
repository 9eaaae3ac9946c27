//! The commands of the AdminServer (rows O89 to O101). Each turns a status snapshot into Apache's JSON
//! fields.

pub(crate) use crate::metrics::readiness::NOT_SERVING;
use crate::metrics::{
    environment,
    four_letter::{Needs, Word},
    snapshot::{ConnectionStatus, Mode, QuorumStatus, StatusSnapshot, server_state},
};
use crate::output::catalog::{self, Value as Number, decimal, fractional_ms, total_ms};
use crate::reply::{JsonReply, refusal, success};
use serde::Serialize;
use serde_json::Value;
use std::borrow::Cow;
use zkfast_config::{calendar, version};
use zkfast_host::admin::routes::GUARDED_WORDS;
use zkfast_wire::{
    Ensemble, SessionId, Zxid,
    acl::address_text,
    ensemble::{HostPort, Member, PeerAddress},
};

/// The fields of a reply as an object, or its error.
type CommandFields = Result<Value, &'static str>;

/// The server state available to a command.
pub struct Facts<'a> {
    /// The status snapshot, with the parts that [`Command::word`] needs.
    pub status: &'a StatusSnapshot,
    /// `zoo.cfg`, without secrets; empty without one.
    pub configuration: &'a str,
    /// The newest snapshot, if [`Command::reads_disk`]: its zxid, and its time in seconds since 1970.
    pub last_snapshot: Option<(Zxid, u64)>,
}

/// One command.
pub struct Command {
    /// The command's name, then its aliases.
    pub names: &'static [&'static str],
    /// The equivalent four-letter command, with the same server state and side effect.
    pub word: Word,
    /// Whether the command works while the server is not serving.
    answers_always: bool,
    /// Whether the response shows the sizes of the directories, or the newest snapshot.
    pub(crate) reads_disk: bool,
    fields: fn(&Facts<'_>) -> CommandFields,
}

macro_rules! commands {
    ($($names:expr, $word:ident, $always:literal, $disk:literal, $fields:expr;)*) => {
        &[$(Command { names: &$names, word: Word::$word, answers_always: $always, reads_disk: $disk, fields: $fields }),*]
    };
}

/// The columns are the fields of [`Command`]: `names`, `word`, `answers_always`, `reads_disk` and `fields`.
pub(crate) const COMMANDS: &[Command] = commands! {
    ["configuration", "conf", "config"], Ruok, false, false, configuration;
    ["connection_stat_reset", "crst"], Crst, false, false, no_fields;
    ["connections", "cons"], Cons, false, false, |facts| object(connections(facts.status, false));
    ["dirs"], Ruok, false, true, dirs;
    ["dump"], Dump, false, false, dump;
    ["environment", "env", "envi"], Envi, true, false, environment;
    ["get_trace_mask", "gtmk"], Gtmk, true, false, trace_mask;
    ["hash"], Hash, false, false, hash;
    ["initial_configuration", "icfg"], Ruok, false, false, initial_configuration;
    ["is_read_only", "isro"], Isro, false, false, is_read_only;
    ["last_snapshot", "lsnp"], Ruok, false, true, last_snapshot;
    ["leader", "lead"], Ruok, false, false, leader;
    ["monitor", "mntr"], Mntr, false, false, monitor;
    ["observer_connection_stat_reset", "orst"], Ruok, false, false, no_fields;
    ["observers", "obsr"], Ruok, false, false, observers;
    ["ruok"], Ruok, false, false, no_fields;
    ["server_stats", "srvr"], Srvr, false, true, |facts| object(server_stats(facts));
    ["set_trace_mask", "stmk"], Stmk, true, false, trace_mask;
    ["stat_reset", "srst"], Srst, false, false, no_fields;
    ["stats", "stat"], Stat, false, true, stats;
    ["system_properties", "sysp"], Ruok, true, false, system_properties;
    ["voting_view"], Ruok, false, false, voting_view;
    ["watch_summary", "wchs"], Wchs, false, false, no_fields;
    ["watches", "wchc"], Wchc, false, false, no_fields;
    ["watches_by_path", "wchp"], Wchp, false, false, no_fields;
    ["zabstate"], Ruok, false, false, zab_state;
};

impl Command {
    /// Finds a command by its name or an alias.
    pub fn find(name: &str) -> Option<&'static Self> {
        COMMANDS.iter().find(|command| command.names.contains(&name))
    }

    /// Whether the reply has a row for each connection, session or watch. `listings.rs` prints such replies.
    /// It also builds the fields of the three watch commands.
    pub(crate) fn is_listing(&self) -> bool {
        matches!(self.word.needs(), Needs::Connections | Needs::Sessions | Needs::Watches)
    }

    /// Whether the command shows znodes or sessions, or changes the server. A caller may then run it only if
    /// it may run the equivalent four-letter command.
    pub(crate) fn is_guarded(&self) -> bool {
        GUARDED_WORDS.contains(&self.word.text())
    }

    /// The whole reply.
    pub fn answer(&self, facts: &Facts<'_>) -> JsonReply<Value> {
        let may_answer = self.answers_always || facts.status.serving;
        match if may_answer { (self.fields)(facts) } else { Err(NOT_SERVING) } {
            Ok(fields) => success(self.names[0]).prepend(fields),
            Err(error) => refusal(self.names[0], error.to_owned()).prepend(Value::Null),
        }
    }
}

fn object(fields: impl Serialize) -> CommandFields {
    Ok(serde_json::to_value(fields).expect("all keys are strings"))
}

fn one_field(name: &str, value: impl Into<Value>) -> CommandFields {
    Ok(Value::from_iter([(name, value)]))
}

fn no_fields(_: &Facts<'_>) -> CommandFields {
    Ok(Value::Null)
}

fn configuration(facts: &Facts<'_>) -> CommandFields {
    #[derive(Serialize)]
    struct Configuration<'a> {
        client_port: i32,
        data_dir: Cow<'a, str>,
        data_log_dir: Cow<'a, str>,
        tick_time: u32,
        max_client_cnxns: u32,
        min_session_timeout: u32,
        max_session_timeout: u32,
        server_id: i64,
        client_port_listen_backlog: i32,
    }
    let settings = &facts.status.settings;
    object(Configuration {
        client_port: settings.client_port,
        data_dir: settings.data_dir.to_string_lossy(),
        data_log_dir: settings.data_log_dir.to_string_lossy(),
        tick_time: settings.tick_ms,
        max_client_cnxns: settings.connections_per_host_limit,
        min_session_timeout: settings.session_timeout_ms_min,
        max_session_timeout: settings.session_timeout_ms_max,
        server_id: settings.server_id.0,
        client_port_listen_backlog: settings.client_listen_backlog,
    })
}

#[derive(Serialize)]
struct ConnectionLists {
    connections: Vec<ConnectionRow>,
    secure_connections: Vec<ConnectionRow>,
}

#[derive(Serialize)]
struct ConnectionRow {
    remote_socket_address: String,
    interest_ops: u32,
    outstanding_requests: u64,
    packets_received: u64,
    packets_sent: u64,
    /// `stats` leaves these fields out.
    #[serde(flatten)]
    session: Option<SessionFields>,
}

#[derive(Serialize)]
struct SessionFields {
    session_id: i64,
    last_operation: &'static str,
    established: i64,
    session_timeout: u32,
    last_cxid: i64,
    last_zxid: i64,
    last_response_time: u64,
    last_latency: u64,
    min_latency: u64,
    avg_latency: u64,
    max_latency: u64,
}

fn connections(status: &StatusSnapshot, is_brief: bool) -> ConnectionLists {
    let row = |connection: &ConnectionStatus| ConnectionRow {
        remote_socket_address: format!("{}:{}", address_text(connection.peer.ip()), connection.peer.port()),
        interest_ops: connection.interest,
        outstanding_requests: connection.outstanding,
        packets_received: connection.received,
        packets_sent: connection.sent,
        session: (!is_brief).then(|| session_fields(connection)),
    };
    let list = |is_secure: bool| {
        status.connections.iter().filter(|connection| connection.is_secure == is_secure).map(row).collect()
    };
    ConnectionLists { connections: list(false), secure_connections: list(true) }
}

fn session_fields(connection: &ConnectionStatus) -> SessionFields {
    let session = connection.session.as_ref();
    let [last_latency, min_latency, avg_latency, max_latency] =
        session.map_or([0; 4], |session| session.latency_ms);
    SessionFields {
        session_id: session.map_or(0, |session| session.id.0),
        last_operation: session.map_or("NA", |session| session.last_operation),
        established: session.map_or(0, |session| session.established_ms),
        session_timeout: session.map_or(0, |session| session.timeout_ms),
        last_cxid: session.map_or(-1, |session| session.last_xid),
        last_zxid: session.map_or(-1, |session| session.last_zxid.0),
        last_response_time: session.map_or(0, |session| session.last_response_ms),
        last_latency,
        min_latency,
        avg_latency,
        max_latency,
    }
}

fn dirs(facts: &Facts<'_>) -> CommandFields {
    #[derive(Serialize)]
    struct Dirs {
        datadir_size: u64,
        logdir_size: u64,
    }
    let (datadir_size, logdir_size) = facts.status.directory_bytes;
    object(Dirs { datadir_size, logdir_size })
}

fn dump(facts: &Facts<'_>) -> CommandFields {
    let dump = &facts.status.sessions_dump;
    let ids = |sessions: &[SessionId]| Value::from_iter(sessions.iter().map(|session| session.0));
    let expiring = dump.expiring.iter().map(|(at_ms, sessions)| (at_ms.to_string(), ids(sessions)));
    let owners = dump.ephemerals.iter().filter(|(_, paths)| !paths.is_empty());
    let paths = owners.map(|(session, paths)| (session.0.to_string(), &paths[..]));
    // Not a struct: `object` would copy both maps, which may be large.
    Ok(Value::from_iter([
        ("expiry_time_to_session_ids", Value::from_iter(expiring)),
        ("session_id_to_ephemeral_paths", Value::from_iter(paths)),
    ]))
}

fn environment(_: &Facts<'_>) -> CommandFields {
    Ok(environment::entries().into_iter().collect())
}

fn trace_mask(facts: &Facts<'_>) -> CommandFields {
    one_field("tracemask", facts.status.trace_mask)
}

fn hash(facts: &Facts<'_>) -> CommandFields {
    /// The digest version of Apache 3.9.
    const DIGEST_VERSION: u32 = 2;
    #[derive(Serialize)]
    struct Digest {
        zxid: i64,
        digest_version: u32,
        digest: i64,
    }
    let row = |&(zxid, digest): &(Zxid, i64)| Digest { zxid: zxid.0, digest_version: DIGEST_VERSION, digest };
    one_field("digests", object(Vec::from_iter(facts.status.digests.iter().map(row)))?)
}

fn initial_configuration(facts: &Facts<'_>) -> CommandFields {
    one_field("initial_configuration", (!facts.configuration.is_empty()).then_some(facts.configuration))
}

fn is_read_only(facts: &Facts<'_>) -> CommandFields {
    one_field("read_only", facts.status.mode == Mode::ReadOnly)
}

fn last_snapshot(facts: &Facts<'_>) -> CommandFields {
    #[derive(Serialize)]
    struct LastSnapshot {
        zxid: String,
        timestamp: u64,
    }
    let (zxid, timestamp) = facts.last_snapshot.unwrap_or((Zxid::ZERO, 0));
    object(LastSnapshot { zxid: format!("{:x}", zxid.0), timestamp })
}

fn leader(facts: &Facts<'_>) -> CommandFields {
    #[derive(Serialize)]
    struct Leader<'a> {
        is_leader: bool,
        leader_id: i64,
        leader_ip: Option<&'a str>,
    }
    let quorum = facts.status.quorum.as_ref().ok_or("server is not initialized")?;
    let (leader, members) = (quorum.led_by.ok_or("there is no leader")?, members(quorum));
    let address = members.member(leader).and_then(|member| member.addresses.first());
    object(Leader {
        is_leader: facts.status.mode == Mode::Leader,
        leader_id: leader.0,
        leader_ip: address.map(|address| address.host.as_str()),
    })
}

fn monitor(facts: &Facts<'_>) -> CommandFields {
    let json = |value: Number| match value {
        Number::Text(text) => Value::from(text),
        Number::Integer(number) => number.into(),
        Number::Double(number) => rounded(number).into(),
    };
    Ok(catalog::lines(facts.status).into_iter().map(|(name, value)| (name, json(value))).collect())
}

/// Rounds to four decimals, as `mntr` does.
fn rounded(number: f64) -> f64 {
    decimal(number).parse().unwrap_or_default()
}

fn observers(facts: &Facts<'_>) -> CommandFields {
    #[derive(Serialize)]
    struct Observers {
        synced_observers: u64,
        observers: Vec<Observer>,
    }
    #[derive(Serialize)]
    struct Observer {
        remote_socket_address: String,
        sid: i64,
        established: i64,
        queued_packets: u64,
        queued_packets_size: u64,
        packets_received: u64,
        packets_sent: u64,
        requests: u64,
        last_zxid: i64,
    }
    let quorum = facts.status.quorum.as_ref();
    let members = quorum.map(members).unwrap_or_default();
    let votes = |id| members.member(id).is_some_and(|member| !member.observer);
    let now_ms = calendar::wall_ms();
    let links = quorum.iter().flat_map(|quorum| &quorum.links).filter(|link| !link.is_leader);
    let observers = links.filter_map(|link| {
        Some(Observer {
            remote_socket_address: format!("/{}:{}", address_text(link.address.ip()), link.address.port()),
            sid: link.server.filter(|id| !votes(*id))?.0,
            established: now_ms - link.up_ms.cast_signed(),
            queued_packets: link.queued_packets,
            queued_packets_size: link.queued_bytes,
            packets_received: link.traffic.packets_received,
            packets_sent: link.traffic.packets_sent,
            // Apache counts a learner's requests separately. Here they count as packets.
            requests: 0,
            last_zxid: -1,
        })
    });
    let synced_observers = quorum.map_or(0, |quorum| quorum.synced_observers);
    object(Observers { synced_observers, observers: observers.collect() })
}

#[derive(Serialize)]
struct BufferSizes {
    last_buffer_size: i64,
    min_buffer_size: i64,
    max_buffer_size: i64,
}

fn buffer_sizes([last_buffer_size, min_buffer_size, max_buffer_size]: [i64; 3]) -> BufferSizes {
    BufferSizes { last_buffer_size, min_buffer_size, max_buffer_size }
}

#[derive(Serialize)]
struct ServerFields {
    version: &'static str,
    read_only: bool,
    server_stats: ServerStats,
    client_response: BufferSizes,
    #[serde(skip_serializing_if = "Option::is_none")]
    proposal_stats: Option<BufferSizes>,
    node_count: u64,
    /// Only `stats` has these fields.
    #[serde(flatten)]
    connections: Option<ConnectionLists>,
}

#[derive(Serialize)]
struct ServerStats {
    packets_sent: u64,
    packets_received: u64,
    fsync_threshold_exceed_count: u64,
    client_response_stats: BufferSizes,
    provider_null: bool,
    server_state: &'static str,
    outstanding_requests: u64,
    min_latency: u64,
    avg_latency: f64,
    max_latency: u64,
    data_dir_size: u64,
    log_dir_size: u64,
    last_processed_zxid: i64,
    num_alive_client_connections: u64,
    uptime: u64,
    auth_failed_count: u64,
    non_mtlsremote_conn_count: u64,
    non_mtlslocal_conn_count: u64,
}

fn server_stats(facts: &Facts<'_>) -> ServerFields {
    let status = facts.status;
    let (latency, (data_dir_size, log_dir_size)) = (status.totals.latency(), status.directory_bytes);
    ServerFields {
        version: version::full(),
        read_only: status.mode == Mode::ReadOnly,
        server_stats: ServerStats {
            packets_sent: status.totals.sent(),
            packets_received: status.totals.received(),
            fsync_threshold_exceed_count: status.totals.count("fsync_threshold_exceed_count"),
            client_response_stats: buffer_sizes(status.response_bytes),
            provider_null: false,
            server_state: server_state(status.mode, status.quorum.as_ref()),
            outstanding_requests: status.outstanding,
            min_latency: total_ms(latency.min()),
            avg_latency: rounded(fractional_ms(latency.mean())),
            max_latency: total_ms(latency.max()),
            data_dir_size,
            log_dir_size,
            last_processed_zxid: status.last_zxid.0,
            num_alive_client_connections: status.connections_open,
            uptime: status.uptime_ms,
            auth_failed_count: status.totals.count("auth_failed_count"),
            non_mtlsremote_conn_count: 0,
            non_mtlslocal_conn_count: 0,
        },
        client_response: buffer_sizes(status.response_bytes),
        proposal_stats: (status.mode == Mode::Leader).then(|| buffer_sizes(status.record_bytes)),
        node_count: status.znodes,
        connections: None,
    }
}

fn stats(facts: &Facts<'_>) -> CommandFields {
    object(ServerFields { connections: Some(connections(facts.status, true)), ..server_stats(facts) })
}

/// The equivalent of Java's system properties: the JVM's standard properties, and the lines of `zoo.cfg` that
/// Apache turns into system properties.
fn system_properties(facts: &Facts<'_>) -> CommandFields {
    let is_standard = |name: &str| ["java.", "os.", "user."].iter().any(|family| name.starts_with(family));
    let own = environment::entries().into_iter().filter(|(name, _)| is_standard(name));
    let own = own.map(|(name, value)| (name.to_owned(), value));
    let lines = facts.configuration.lines().filter_map(|line| line.split_once('='));
    let properties =
        lines.filter(|(key, _)| !key.starts_with('#') && zkfast_config::keys::is_property(key.trim()));
    Ok(own
        .chain(properties.map(|(key, value)| (format!("zookeeper.{}", key.trim()), value.trim().into())))
        .collect())
}

/// The members in the ensemble's current configuration.
fn members(quorum: &QuorumStatus) -> Ensemble {
    Ensemble::parse(&quorum.membership).unwrap_or_default()
}

fn host_port(host: &str, port: u16) -> String {
    HostPort { host: host.to_owned(), port }.to_string()
}

/// The client address in a member's `server.N` line. Without one, only this server's own port is known.
fn client_address(member: &Member, status: &StatusSnapshot) -> String {
    match &member.client {
        Some(client) => client.to_string(),
        None if member.id == status.settings.server_id => {
            format!("0.0.0.0:{}", status.settings.client_port)
        }
        None => String::new(),
    }
}

fn voting_view(facts: &Facts<'_>) -> CommandFields {
    #[derive(Serialize)]
    struct Voter {
        server_addresses: Vec<String>,
        election_addresses: Vec<String>,
        client_address: String,
        learner_type: &'static str,
    }
    let members = facts.status.quorum.as_ref().map(members).unwrap_or_default();
    let view = members.voters().map(|member| {
        let voter = Voter {
            server_addresses: addresses(member, |address| address.quorum_port),
            election_addresses: addresses(member, |address| address.election_port),
            client_address: client_address(member, facts.status),
            learner_type: "participant",
        };
        Ok((member.id.to_string(), object(voter)?))
    });
    one_field("current_config", view.collect::<CommandFields>()?)
}

/// All addresses of one of a member's ports.
fn addresses(member: &Member, port: fn(&PeerAddress) -> u16) -> Vec<String> {
    member.addresses.iter().map(|address| host_port(&address.host, port(address))).collect()
}

/// Apache's class of this name, as Jackson prints it.
#[derive(Serialize)]
struct MultipleAddresses<'a> {
    empty: bool,
    all_addresses: Vec<String>,
    wildcard_addresses: Vec<String>,
    all_ports: Vec<u16>,
    all_host_strings: Vec<&'a str>,
    reachable_address: Option<String>,
    all_reachable_addresses: Vec<String>,
    all_reachable_addresses_or_all: Vec<String>,
    reachable_or_one: Option<String>,
    one: Option<String>,
}

fn multiple_addresses(member: &Member, port: fn(&PeerAddress) -> u16) -> MultipleAddresses<'_> {
    let all = addresses(member, port);
    let first = all.first().cloned();
    MultipleAddresses {
        empty: all.is_empty(),
        all_addresses: all.clone(),
        wildcard_addresses: member
            .addresses
            .iter()
            .map(|address| host_port("0.0.0.0", port(address)))
            .collect(),
        all_ports: member.addresses.iter().map(port).collect(),
        all_host_strings: member.addresses.iter().map(|address| address.host.as_str()).collect(),
        reachable_address: first.clone(),
        all_reachable_addresses: all.clone(),
        all_reachable_addresses_or_all: all,
        reachable_or_one: first.clone(),
        one: first,
    }
}

fn zab_state(facts: &Facts<'_>) -> CommandFields {
    #[derive(Serialize)]
    struct NoMember {
        voting: bool,
        zabstate: &'static str,
    }
    #[derive(Serialize)]
    struct ZabState<'a> {
        myid: i64,
        is_leader: bool,
        quorum_address: MultipleAddresses<'a>,
        election_address: MultipleAddresses<'a>,
        client_address: String,
        voting: bool,
        last_zxid: String,
        zab_epoch: i64,
        zab_counter: u32,
        zabstate: &'a str,
    }
    let status = facts.status;
    let members = status.quorum.as_ref().map(members).unwrap_or_default();
    let (Some(quorum), Some(member)) = (&status.quorum, members.member(status.settings.server_id)) else {
        return object(NoMember { voting: false, zabstate: "" });
    };
    object(ZabState {
        myid: member.id.0,
        is_leader: status.mode == Mode::Leader,
        quorum_address: multiple_addresses(member, |address| address.quorum_port),
        election_address: multiple_addresses(member, |address| address.election_port),
        client_address: client_address(member, status),
        voting: !member.observer,
        last_zxid: status.last_zxid.to_string(),
        zab_epoch: status.last_zxid.epoch().0,
        zab_counter: status.last_zxid.counter(),
        zabstate: quorum.peer_state.split(" - ").nth(1).unwrap_or("election"),
    })
}
