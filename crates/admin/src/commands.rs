//! The commands of the AdminServer (rows O89 to O101): a status snapshot of the server in, Apache's fields out. Pure.

pub(crate) use crate::metrics::readiness::NOT_SERVING;
use crate::metrics::{
    environment,
    four_letter::{Act, Needs, Word},
    snapshot::{ConnectionStatus, Mode, QuorumStatus, StatusSnapshot},
};
use crate::output::catalog::{self, Value as Number, decimal, fractional_ms, whole_ms};
use serde_json::{Map, Value, json};
use zkfast_config::version;
use zkfast_wire::{
    Ensemble, SessionId, Zxid,
    acl::address_text,
    ensemble::{HostPort, Member, PeerAddress},
};

/// Fields by their names, in the order in which they are told.
pub type Fields = Map<String, Value>;

/// The server state available to a command.
pub struct Facts<'a> {
    /// The server as [`Command::word`] needs it.
    pub picture: &'a StatusSnapshot,
    /// `zoo.cfg`, without secrets; empty without one.
    pub configuration: &'a str,
    /// The files in the directories, if [`Command::reads_disk`].
    pub files: Files,
    /// Milliseconds since 1970.
    pub now_ms: i64,
}

/// The files in the server's directories.
#[derive(Clone, Copy, Default)]
pub struct Files {
    /// Bytes below dataDir.
    pub data_bytes: u64,
    /// Bytes below dataLogDir.
    pub log_bytes: u64,
    /// The newest snapshot: its zxid, and when it was written, in seconds since 1970.
    pub snapshot: Option<(Zxid, u64)>,
}

/// One command.
pub struct Command {
    /// Its name first, then those that mean the same.
    pub names: &'static [&'static str],
    /// The equivalent four-letter command, with the same server state and side effect.
    pub word: Word,
    /// Whether it is answered while the server has no role.
    answers_always: bool,
    /// Whether the response includes information about files.
    pub reads_disk: bool,
    /// Returns the fields of the answer as an object; a failure has only the field `error`.
    tell: fn(&Facts<'_>) -> Value,
}

macro_rules! commands {
    ($($names:expr, $word:ident, $always:literal, $disk:literal, $tell:expr;)*) => {
        &[$(Command { names: &$names, word: Word::$word, answers_always: $always, reads_disk: $disk, tell: $tell }),*]
    };
}

/// Every command: its names, its word, whether a server without a role answers it, whether it reads the disk, and how it is told.
pub const COMMANDS: &[Command] = commands! {
    ["configuration", "conf", "config"], Ruok, false, false, configuration;
    ["connection_stat_reset", "crst"], Crst, false, false, nothing;
    ["connections", "cons"], Cons, false, false, |facts| connections(facts, false);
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
    ["observer_connection_stat_reset", "orst"], Ruok, false, false, nothing;
    ["observers", "obsr"], Ruok, false, false, observers;
    ["ruok"], Ruok, false, false, nothing;
    ["server_stats", "srvr"], Srvr, false, true, server_stats;
    ["set_trace_mask", "stmk"], Stmk, true, false, trace_mask;
    ["stat_reset", "srst"], Srst, false, false, nothing;
    ["stats", "stat"], Stat, false, true, stats;
    ["system_properties", "sysp"], Ruok, true, false, system_properties;
    ["voting_view"], Ruok, false, false, voting_view;
    ["watch_summary", "wchs"], Wchs, false, false, nothing;
    ["watches", "wchc"], Wchc, false, false, nothing;
    ["watches_by_path", "wchp"], Wchp, false, false, nothing;
    ["zabstate"], Ruok, false, false, zab_state;
};

/// Commands that are more than a status snapshot of the server (`backup`).
pub const BACKUPS: [&str; 2] = ["restore", "snapshot"];

impl Command {
    /// The command that one of its names stands for.
    pub fn find(name: &str) -> Option<&'static Self> {
        COMMANDS.iter().find(|command| command.names.contains(&name))
    }

    /// The command's side effect.
    pub fn act(&self) -> Act {
        self.word.act()
    }

    /// Whether its answer has a row for each connection, session or watch. `listings` prints those; watches are printed only there.
    pub fn is_listing(&self) -> bool {
        matches!(self.word.needs(), Needs::Connections | Needs::Sessions | Needs::Watches)
    }

    /// Whether it names znodes or sessions, or changes the server. It is then no more public than its word.
    pub fn is_guarded(&self) -> bool {
        matches!(self.word, Word::Cons | Word::Dump | Word::Wchc | Word::Wchp) || self.act() != Act::Tell
    }

    /// Whether a server without a role can answer it.
    pub fn answers(&self, status: &StatusSnapshot) -> bool {
        self.answers_always || status.serving
    }

    /// The whole answer.
    pub fn answer(&self, facts: &Facts<'_>) -> Fields {
        let told =
            if self.answers(facts.picture) { (self.tell)(facts) } else { json!({ "error": NOT_SERVING }) };
        match told["error"].as_str() {
            Some(error) => refusal(self.names[0], error.to_owned()),
            None => success_with(self.names[0], told),
        }
    }
}

/// An answer that has nothing but an error.
pub fn refusal(name: &str, error: String) -> Fields {
    fields_of(json!({ "command": name, "error": error }))
}

/// The answer of a command that has no more to tell.
pub fn success(name: &str) -> Fields {
    fields_of(json!({ "command": name, "error": null }))
}

/// The answer of a command that succeeded, after the fields of `object`.
pub fn success_with(name: &str, object: Value) -> Fields {
    fields_of(object).into_iter().chain(success(name)).collect()
}

/// The fields of a JSON object.
pub fn fields_of(object: Value) -> Fields {
    if let Value::Object(fields) = object { fields } else { Fields::new() }
}

fn joined(first: Value, second: Value) -> Value {
    fields_of(first).into_iter().chain(fields_of(second)).collect()
}

fn nothing(_: &Facts<'_>) -> Value {
    json!({})
}

fn configuration(facts: &Facts<'_>) -> Value {
    let settings = &facts.picture.settings;
    json!({
        "client_port": settings.client_port,
        "data_dir": settings.data_dir.to_string_lossy(),
        "data_log_dir": settings.data_log_dir.to_string_lossy(),
        "tick_time": settings.tick_ms,
        "max_client_cnxns": settings.connections_per_host_limit,
        "min_session_timeout": settings.session_timeout_ms_min,
        "max_session_timeout": settings.session_timeout_ms_max,
        "server_id": settings.server_id.0,
        "client_port_listen_backlog": settings.client_listen_backlog,
    })
}

fn connections(facts: &Facts<'_>, is_brief: bool) -> Value {
    let list = |is_secure: bool| -> Value {
        let all = facts.picture.connections.iter().filter(|connection| connection.is_secure == is_secure);
        all.map(|connection| connection_fields(connection, is_brief)).collect()
    };
    // Not `json!`, which would copy the lists.
    Value::from_iter([("connections", list(false)), ("secure_connections", list(true))])
}

fn connection_fields(connection: &ConnectionStatus, is_brief: bool) -> Value {
    let brief = json!({
        "remote_socket_address": format!("{}:{}", address_text(connection.peer.ip()), connection.peer.port()),
        "interest_ops": connection.interest,
        "outstanding_requests": connection.outstanding,
        "packets_received": connection.received,
        "packets_sent": connection.sent,
    });
    if is_brief {
        return brief;
    }
    let session = connection.session.as_ref();
    let [last, min, mean, max] = session.map_or([0; 4], |session| session.latency_ms);
    let more = json!({
        "session_id": session.map_or(0, |session| session.id.0),
        "last_operation": session.map_or("NA", |session| session.last_operation),
        "established": session.map_or(0, |session| session.established_ms),
        "session_timeout": session.map_or(0, |session| session.timeout_ms),
        "last_cxid": session.map_or(-1, |session| session.last_xid),
        "last_zxid": session.map_or(-1, |session| session.last_zxid.0),
        "last_response_time": session.map_or(0, |session| session.last_response_ms),
        "last_latency": last,
        "min_latency": min,
        "avg_latency": mean,
        "max_latency": max,
    });
    joined(brief, more)
}

fn dirs(facts: &Facts<'_>) -> Value {
    json!({ "datadir_size": facts.files.data_bytes, "logdir_size": facts.files.log_bytes })
}

fn dump(facts: &Facts<'_>) -> Value {
    let dump = &facts.picture.sessions_dump;
    let ids = |sessions: &[SessionId]| sessions.iter().map(|session| session.0).collect::<Vec<_>>();
    let expiring: Fields =
        dump.expiring.iter().map(|(at_ms, sessions)| (at_ms.to_string(), ids(sessions).into())).collect();
    Value::from_iter([
        ("expiry_time_to_session_ids", expiring.into()),
        ("session_id_to_ephemeral_paths", by_session(&dump.ephemerals)),
    ])
}

/// Paths by session, as JSON has it: keys are text.
fn by_session(paths: &[(SessionId, Vec<String>)]) -> Value {
    let told = paths.iter().filter(|(_, paths)| !paths.is_empty());
    told.map(|(session, paths)| (session.0.to_string(), json!(paths))).collect::<Fields>().into()
}

fn environment(_: &Facts<'_>) -> Value {
    environment::entries().into_iter().collect()
}

fn trace_mask(facts: &Facts<'_>) -> Value {
    json!({ "tracemask": facts.picture.trace_mask })
}

fn hash(facts: &Facts<'_>) -> Value {
    /// Of the digests that Apache 3.9 makes.
    const VERSION: u32 = 2;
    let digest =
        |(zxid, digest): &(Zxid, i64)| json!({ "zxid": zxid.0, "digest_version": VERSION, "digest": digest });
    json!({ "digests": facts.picture.digests.iter().map(digest).collect::<Value>() })
}

fn initial_configuration(facts: &Facts<'_>) -> Value {
    let text = (!facts.configuration.is_empty()).then_some(facts.configuration);
    json!({ "initial_configuration": text })
}

fn is_read_only(facts: &Facts<'_>) -> Value {
    json!({ "read_only": facts.picture.mode == Mode::ReadOnly })
}

fn last_snapshot(facts: &Facts<'_>) -> Value {
    let (zxid, seconds) = facts.files.snapshot.unwrap_or((Zxid::ZERO, 0));
    json!({ "zxid": format!("{:x}", zxid.0), "timestamp": seconds })
}

fn leader(facts: &Facts<'_>) -> Value {
    let Some(quorum) = &facts.picture.quorum else { return json!({ "error": "server is not initialized" }) };
    let Some(leader) = quorum.led_by else { return json!({ "error": "there is no leader" }) };
    let members = members(quorum);
    let host =
        members.member(leader).and_then(|member| member.addresses.first()).map(|address| &address.host);
    json!({ "is_leader": facts.picture.mode == Mode::Leader, "leader_id": leader.0, "leader_ip": host })
}

fn monitor(facts: &Facts<'_>) -> Value {
    let number = |value: Number| match value {
        Number::Text(text) => text.into(),
        Number::Integer(number) => number.into(),
        Number::Double(number) => rounded(number),
    };
    catalog::lines(facts.picture).into_iter().map(|(name, value)| (name, number(value))).collect()
}

/// With four decimals at most, as `mntr` has it.
fn rounded(number: f64) -> Value {
    decimal(number).parse::<f64>().unwrap_or_default().into()
}

fn observers(facts: &Facts<'_>) -> Value {
    let quorum = facts.picture.quorum.as_ref();
    let members = quorum.map(members).unwrap_or_default();
    let votes = |id| members.member(id).is_some_and(|member| !member.observer);
    let links = quorum.iter().flat_map(|quorum| &quorum.links).filter(|link| !link.is_leader);
    let told = links.filter_map(|link| {
        let id = link.server.filter(|id| !votes(*id))?;
        Some(json!({
            "remote_socket_address": format!("/{}:{}", address_text(link.address.ip()), link.address.port()),
            "sid": id.0,
            "established": facts.now_ms - link.up_ms.cast_signed(),
            "queued_packets": link.queued_packets,
            "queued_packets_size": link.queued_bytes,
            "packets_received": link.traffic.packets_received,
            "packets_sent": link.traffic.packets_sent,
            // Of these Apache counts what the learner asks for; here they are among the packets.
            "requests": 0,
            "last_zxid": -1,
        }))
    });
    let told: Vec<Value> = told.collect();
    json!({ "synced_observers": quorum.map_or(0, |quorum| quorum.synced_observers), "observers": told })
}

fn sizes([last, min, max]: [i64; 3]) -> Value {
    json!({ "last_buffer_size": last, "min_buffer_size": min, "max_buffer_size": max })
}

fn server_stats(facts: &Facts<'_>) -> Value {
    let status = facts.picture;
    let latency = status.totals.latency();
    let mut fields = json!({
        "version": *version::FULL,
        "read_only": status.mode == Mode::ReadOnly,
        "server_stats": {
            "packets_sent": status.totals.sent(),
            "packets_received": status.totals.received(),
            "fsync_threshold_exceed_count": status.totals.count("fsync_threshold_exceed_count"),
            "client_response_stats": sizes(status.response_bytes),
            "provider_null": false,
            "server_state": crate::metrics::snapshot::server_state(status.mode, status.quorum.as_ref()),
            "outstanding_requests": status.outstanding,
            "min_latency": whole_ms(latency.min()),
            "avg_latency": rounded(fractional_ms(latency.mean())),
            "max_latency": whole_ms(latency.max()),
            "data_dir_size": facts.files.data_bytes,
            "log_dir_size": facts.files.log_bytes,
            "last_processed_zxid": status.last_zxid.0,
            "num_alive_client_connections": status.connections_open,
            "uptime": status.uptime_ms,
            "auth_failed_count": status.totals.count("auth_failed_count"),
            "non_mtlsremote_conn_count": 0,
            "non_mtlslocal_conn_count": 0,
        },
        "client_response": sizes(status.response_bytes),
    });
    if status.mode == Mode::Leader {
        fields["proposal_stats"] = sizes(status.record_bytes);
    }
    fields["node_count"] = status.znodes.into();
    fields
}

fn stats(facts: &Facts<'_>) -> Value {
    joined(server_stats(facts), connections(facts, true))
}

/// The equivalent of Java's system properties: the facts of the machine, and the lines of `zoo.cfg` that Apache's parser
/// makes such properties.
fn system_properties(facts: &Facts<'_>) -> Value {
    let is_java_s = |name: &str| ["java.", "os.", "user."].iter().any(|family| name.starts_with(family));
    let own = environment::entries().into_iter().filter(|(name, _)| is_java_s(name));
    let own = own.map(|(name, value)| (name.to_owned(), value));
    let lines = facts.configuration.lines().filter_map(|line| line.split_once('='));
    let properties =
        lines.filter(|(key, _)| !key.starts_with('#') && zkfast_config::keys::is_property(key.trim()));
    own.chain(properties.map(|(key, value)| (format!("zookeeper.{}", key.trim()), value.trim().into())))
        .collect()
}

/// The members as the ensemble's configuration has them.
fn members(quorum: &QuorumStatus) -> Ensemble {
    Ensemble::parse(&quorum.membership).unwrap_or_default()
}

fn host_port(host: &str, port: u16) -> String {
    HostPort { host: host.to_owned(), port }.to_string()
}

/// Where a member's clients connect: its line says it, or this server's own port.
fn client_address(member: &Member, status: &StatusSnapshot) -> String {
    match &member.client {
        Some(client) => client.to_string(),
        None if member.id == status.settings.server_id => {
            format!("0.0.0.0:{}", status.settings.client_port)
        }
        None => String::new(),
    }
}

fn voting_view(facts: &Facts<'_>) -> Value {
    let members = facts.picture.quorum.as_ref().map(members).unwrap_or_default();
    let view = members.voters().map(|member| {
        let addresses = |port: fn(&PeerAddress) -> u16| {
            member.addresses.iter().map(|address| host_port(&address.host, port(address))).collect::<Vec<_>>()
        };
        let told = json!({
            "server_addresses": addresses(|address| address.quorum_port),
            "election_addresses": addresses(|address| address.election_port),
            "client_address": client_address(member, facts.picture),
            "learner_type": "participant",
        });
        (member.id.to_string(), told)
    });
    json!({ "current_config": view.collect::<Fields>() })
}

fn zab_state(facts: &Facts<'_>) -> Value {
    let status = facts.picture;
    let members = status.quorum.as_ref().map(members).unwrap_or_default();
    let (Some(quorum), Some(member)) = (&status.quorum, members.member(status.settings.server_id)) else {
        return json!({ "voting": false, "zabstate": "" });
    };
    let address = |port: fn(&PeerAddress) -> u16| {
        let ports: Vec<u16> = member.addresses.iter().map(port).collect();
        let hosts: Vec<&str> = member.addresses.iter().map(|address| address.host.as_str()).collect();
        let all: Vec<String> = hosts.iter().zip(&ports).map(|(host, port)| host_port(host, *port)).collect();
        json!({
            "empty": all.is_empty(),
            "all_addresses": all,
            "wildcard_addresses": ports.iter().map(|port| host_port("0.0.0.0", *port)).collect::<Vec<_>>(),
            "all_ports": ports,
            "all_host_strings": hosts,
            "reachable_address": all.first(),
            "all_reachable_addresses": all,
            "all_reachable_addresses_or_all": all,
            "reachable_or_one": all.first(),
            "one": all.first(),
        })
    };
    json!({
        "myid": member.id.0,
        "is_leader": status.mode == Mode::Leader,
        "quorum_address": address(|address| address.quorum_port),
        "election_address": address(|address| address.election_port),
        "client_address": client_address(member, status),
        "voting": !member.observer,
        "last_zxid": status.last_zxid.to_string(),
        "zab_epoch": status.last_zxid.epoch().0,
        "zab_counter": status.last_zxid.counter(),
        "zabstate": quorum.peer_state.split(" - ").nth(1).unwrap_or("election"),
    })
}
