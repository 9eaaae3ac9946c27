//! The keys of an ensemble member. `row.rs` explains the syntax of `rows!`. The module `ensemble` reads the
//! `server`, `group` and `weight` lines.

use super::parse::{
    Checked, boolean, family, int, long, number, or_refuse, or_warn, port, real, switch, text, yes_or_no,
};
use super::quorum_security::{QuorumSasl, QuorumTls};
use super::row::{ConfigKey, EITHER, FILE, FLAG, KeyReader, rows};
use crate::{keys::keeper, limits};
use std::fmt;
use zkfast_wire::ensemble::Member;
use zkfast_zab::{Extensions, LEADER_TIMEOUT_MS_MIN, ObserverMasters, ProtocolKeys};

rows! {
    SERVERS: Vec<String> = FILE "server.*", family();
    GROUPS: Vec<String> = FILE "group*", family();
    WEIGHTS: Vec<String> = FILE "weight*", family();
    DYNAMIC_FILE: Option<String> = FILE "dynamicConfigFile", text();
    PEER_TYPE: PeerType = FILE "peerType", or_warn(peer_type, PeerType::Participant);
    STANDALONE: bool = FILE "standaloneEnabled", or_refuse(switch, true);
    RECONFIG: bool = FILE "reconfigEnabled", or_refuse(switch, false);
    MULTI_ADDRESS: bool = EITHER "multiAddress.enabled", or_warn(switch, false);
    LISTENS_ON_ALL: bool = FILE "quorumListenOnAllIPs", or_warn(switch, false);
    // The two defaults are the values in Apache's sample file.
    INIT_TICKS: u64 = FILE "initLimit", or_warn(ticks, 10);
    SYNC_TICKS: u64 = FILE "syncLimit", or_warn(ticks, 5);
    CONNECT_TICKS: u64 = FILE "connectToLearnerMasterLimit", optional_ticks();
    ELECTION_ALGORITHM: i32 = FILE "electionAlg", or_warn(election_algorithm, 3);
    NOTIFICATION_MS_MIN: u64 = EITHER "fastleader.minNotificationInterval", int(zab().notification_interval_ms_min, 1);
    NOTIFICATION_MS_MAX: u64 = EITHER "fastleader.maxNotificationInterval", int(zab().notification_interval_ms_max, 1);
    BIND_TRIES: u32 = EITHER "electionPortBindRetry", int(3, 0);
    DIAL_MS: u32 = EITHER "cnxTimeout", int(5000, 1);
    HANDSHAKE_MS: i32 = EITHER "quorumCnxnTimeoutMs", int(-1, -1);
    KEEP_ALIVE: bool = EITHER "tcpKeepAlive", boolean(true);
    DIAL_RETRY_MS: u64 = EITHER "leaderConnectDelayDuringRetryMs", int(zab().dial_retry_ms, 0);
    SNAP_SYNCS_MAX: usize = EITHER "leader.maxConcurrentSnapSyncs", int(zab().snapshot_transfers_max, 1);
    DIFF_SYNCS_MAX: usize = EITHER "leader.maxConcurrentDiffSyncs", int(zab().history_transfers_max, 1);
    DIFF_RECORDS_MAX: u64 = EITHER "commitLogCount", long(zab().diff_records_max, 0..=limits::COMMIT_LOG_COUNT_MAX);
    SNAPSHOT_SIZE_FACTOR: f64 = EITHER "snapshotSizeFactor", real(0.33, None);
    FORCE_SNAPSHOT: bool = EITHER "forceSnapshotSync", boolean(zab().force_snapshot);
    INITIAL_ZXID: u32 = EITHER "testingonly.initialZxid", long(0, 0..=(u32::MAX - 1).into());
    LEADER_SERVES: bool = EITHER "leaderServes", yes_or_no(true);
    LEADER_TIMEOUT_MS: u64 = EITHER "leaderTimeout", leader_timeout_ms(Extensions::ALL.leader_timeout_ms);
    KEEPS_CONNECTIONS: bool = EITHER "keepClientConnections", or_warn(switch, true);
    CONFIRMS_SYNCS: bool = EITHER "linearizableSync", or_warn(switch, true);
    OBSERVER_MASTER_PORT: Option<u16> = FILE "observerMasterPort", optional_port();
    OBSERVER_RECONNECT_MS: u64 = EITHER "observer.reconnectDelayMs", int(ObserverMasters::default().reconnect_delay_ms, 0);
    OBSERVER_ELECTION_MS: u64 = EITHER "observer.election.DelayMs", int(ObserverMasters::default().election_delay_ms, 0);
    LOCAL_SESSIONS: bool = FILE "localSessionsEnabled", or_warn(switch, false);
    UPGRADES_SESSIONS: bool = FILE "localSessionsUpgradingEnabled", or_warn(switch, false);
    READ_ONLY_MODE: bool = FLAG "readonlymode.enabled", boolean(false);
}

/// Whether this server votes (row Q4).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PeerType {
    Participant,
    Observer,
}

impl PeerType {
    /// The value given by the member's server line.
    pub fn of(member: &Member) -> Self {
        if member.observer { Self::Observer } else { Self::Participant }
    }
}

impl fmt::Display for PeerType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Participant => "participant",
            Self::Observer => "observer",
        })
    }
}

/// An ensemble member's settings other than the member lines. A standalone server parses them but does not use them.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberKeys {
    /// The settings for `zab`. On a standalone server, an unset `initLimit` or `syncLimit` is 0.
    pub protocol: ProtocolKeys,
    /// zkfast's extensions to Apache's protocol: `keepClientConnections`, `linearizableSync`, `leaderTimeout`, `keeperExtensions`.
    pub extensions: Extensions,
    /// `observerMasterPort`: followers serve observers there (Q77).
    pub observer_master_port: Option<u16>,
    /// How observers choose among those followers.
    pub observer_masters: ObserverMasters,
    /// `reconfigEnabled` (Q61).
    pub reconfig_enabled: bool,
    /// `multiAddress.enabled`: a server line may name several addresses. The election handshake then has
    /// version 2 (Q11).
    pub multi_address: bool,
    /// `quorumListenOnAllIPs`: bind the quorum and the election port on all addresses, not on those of the own line.
    pub listens_on_all: bool,
    /// `electionPortBindRetry`: attempts to bind a port that is in use, 1 s apart; 0 is unlimited (Q17).
    pub bind_tries: u32,
    /// `cnxTimeout`: milliseconds to open an election connection (Q17).
    pub election_dial_timeout_ms: u32,
    /// `tcpKeepAlive`: SO_KEEPALIVE on election connections (Q11).
    pub election_keep_alive: bool,
    /// `quorumCnxnTimeoutMs`, else `tickTime` x `syncLimit`: milliseconds that the handshake of an election connection
    /// may take (Q17).
    pub election_handshake_timeout_ms: u32,
    /// `localSessionsEnabled`: sessions that only this server knows (S15).
    pub local_sessions: bool,
    /// `localSessionsUpgradingEnabled`: a local session that makes an ephemeral becomes a global one.
    pub upgrades_local_sessions: bool,
    /// The Java property `readonlymode.enabled`: a member without a leader serves reads (S16).
    pub read_only_mode: bool,
    /// `leaderServes`: whether a leader accepts clients (Q79). Off only if the value is `no`.
    pub leader_serves: bool,
    /// `snapshotSizeFactor`: a learner is sent log files up to this fraction of the snapshot's size. With a
    /// negative value, it is never sent log files (Q49).
    pub snapshot_size_factor: f64,
    pub tls: QuorumTls,
    pub sasl: QuorumSasl,
}

impl MemberKeys {
    pub(crate) fn read(reader: &KeyReader, tick_ms: u32, is_distributed: bool) -> Checked<Self> {
        let protocol = protocol(reader, tick_ms, is_distributed);
        let extensions = Extensions {
            keeps_connections: reader.get(KEEPS_CONNECTIONS),
            confirms_syncs: reader.get(CONFIRMS_SYNCS),
            leader_timeout_ms: reader.get(LEADER_TIMEOUT_MS),
            keeper_writes: reader.get(keeper::ENABLED),
        };
        let observer_masters = ObserverMasters {
            reconnect_delay_ms: reader.get(OBSERVER_RECONNECT_MS),
            election_delay_ms: reader.get(OBSERVER_ELECTION_MS),
            ..ObserverMasters::default()
        };
        let (local_sessions, read_only_mode) = (reader.get(LOCAL_SESSIONS), reader.get(READ_ONLY_MODE));
        if read_only_mode && is_distributed && !local_sessions {
            reader.warn(
                READ_ONLY_MODE.name,
                "readonlymode.enabled=true serves no new client without local sessions, because only a leader can create other \
                 sessions. Set localSessionsEnabled=true and localSessionsUpgradingEnabled=true on all members.",
            );
        }
        Ok(Self {
            extensions,
            observer_master_port: reader.get(OBSERVER_MASTER_PORT),
            observer_masters,
            reconfig_enabled: reader.get(RECONFIG),
            multi_address: reader.get(MULTI_ADDRESS),
            listens_on_all: reader.get(LISTENS_ON_ALL),
            bind_tries: reader.get(BIND_TRIES),
            election_dial_timeout_ms: reader.get(DIAL_MS),
            election_keep_alive: reader.get(KEEP_ALIVE),
            election_handshake_timeout_ms: match reader.get(HANDSHAKE_MS) {
                -1 | 0 => tick_ms.saturating_mul(protocol.sync_limit_ticks as u32),
                timeout_ms => timeout_ms.unsigned_abs(),
            },
            local_sessions,
            upgrades_local_sessions: reader.get(UPGRADES_SESSIONS),
            read_only_mode,
            leader_serves: reader.get(LEADER_SERVES),
            snapshot_size_factor: reader.get(SNAPSHOT_SIZE_FACTOR),
            tls: QuorumTls::read(reader, is_distributed)?,
            sasl: QuorumSasl::read(reader)?,
            protocol,
        })
    }
}

/// The protocol's own defaults.
fn zab() -> ProtocolKeys {
    ProtocolKeys::default()
}

fn protocol(reader: &KeyReader, tick_ms: u32, is_distributed: bool) -> ProtocolKeys {
    // A standalone server needs neither limit.
    let limit = |key: ConfigKey<u64>| {
        if is_distributed { reader.get(key) } else { reader.get(ConfigKey { parse: optional_ticks, ..key }) }
    };
    ProtocolKeys {
        tick_ms: tick_ms.into(),
        notification_interval_ms_min: reader.get(NOTIFICATION_MS_MIN),
        notification_interval_ms_max: reader.get(NOTIFICATION_MS_MAX).max(reader.get(NOTIFICATION_MS_MIN)),
        dial_retry_ms: reader.get(DIAL_RETRY_MS),
        snapshot_transfers_max: reader.get(SNAP_SYNCS_MAX),
        history_transfers_max: reader.get(DIFF_SYNCS_MAX),
        first_counter: reader.get(INITIAL_ZXID) + 1,
        // The minimum is that of Apache's `ZKDatabase`.
        diff_records_max: reader.get(DIFF_RECORDS_MAX).max(zab().diff_records_max),
        init_limit_ticks: limit(INIT_TICKS),
        connect_limit_ticks: match reader.get(CONNECT_TICKS) {
            0 => limit(INIT_TICKS),
            ticks => ticks,
        },
        sync_limit_ticks: limit(SYNC_TICKS),
        force_snapshot: reader.get(FORCE_SNAPSHOT),
    }
}

/// A timeout in ticks; 0 if it is unset.
fn optional_ticks(reader: &KeyReader, key: &str) -> u64 {
    u64::try_from(or_warn(reader, key, number, 0)).unwrap_or(0)
}

/// A timeout in ticks that a member needs.
fn ticks(reader: &KeyReader, key: &str, default: u64) -> Checked<u64> {
    let fix = format!("Write {key}={default}, or another number of ticks above 0.");
    match number(reader, key, default as i32)? {
        _ if reader.text(key).is_none() => Err(reader.missing(key, &fix)),
        invalid @ ..=0 => Err(reader.error(key, format!("{key}={invalid} is below 1"), fix)),
        ticks => Ok(ticks.unsigned_abs().into()),
    }
}

fn leader_timeout_ms(reader: &KeyReader, key: &str, default_ms: u64) -> u64 {
    let timeout_ms = int(reader, key, default_ms, 0);
    if !(1..LEADER_TIMEOUT_MS_MIN).contains(&timeout_ms) {
        return timeout_ms;
    }
    reader.warn(key, format!(
        "{key}={timeout_ms} is too short; the minimum of {LEADER_TIMEOUT_MS_MIN} ms is used instead. The unit is milliseconds, and 0 turns it off."
    ));
    LEADER_TIMEOUT_MS_MIN
}

/// An optional port. An invalid value only causes a warning.
fn optional_port(reader: &KeyReader, key: &str) -> Option<u16> {
    reader.or_warn(key, port(reader, key, None), "the line has no effect")?.filter(|port| *port != 0)
}

fn peer_type(reader: &KeyReader, key: &str, default: PeerType) -> Checked<PeerType> {
    let Some(text) = reader.text(key) else { return Ok(default) };
    match text.trim().to_ascii_lowercase().as_str() {
        "participant" => Ok(PeerType::Participant),
        "observer" => Ok(PeerType::Observer),
        _ => Err(reader.error(key, format!("{key}={text} is unknown"), "Write participant or observer.")),
    }
}

fn election_algorithm(reader: &KeyReader, key: &str, default: i32) -> Checked<i32> {
    let fix = "Only 3, fast leader election, exists. Remove the line.";
    match number(reader, key, default)? {
        3 => Ok(3),
        other => Err(reader.error(key, format!("{key}={other} is not supported"), fix)),
    }
}
