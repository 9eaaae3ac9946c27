//! The servers of an ensemble in `zoo.cfg` (rows Q1-Q7): which lines belong together, and the settings of one
//! member. `zkfast_wire` parses the lines.

use std::collections::BTreeMap;
use std::fmt;

pub use zkfast_wire::ensemble::{Ensemble, HostPort, Member, PeerAddress, SecurePorts};

pub mod files;
pub(crate) mod lines;
pub mod reconfig;

pub use crate::keys::quorum_security::{QuorumSasl, QuorumTls, SaslStage};

use crate::{error::ConfigError, limits, sources::settings::Settings};
use zkfast_wire::ServerId;
use zkfast_zab::{Extensions, LEADER_TIMEOUT_MS_MIN, ObserverMasters, ProtocolKeys};

const LINE_FORMS: &str = "Write server.<id>=<host>:<quorum port>:<election port>[:participant|:observer]\
                          [;[<client host>:]<client port>[;[<TLS host>:]<TLS port>]] with IPv6 addresses in brackets, group.<id>=<id>:<id>..., \
                          or weight.<id>=<number>.";

/// Does this server vote (row Q4)?
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PeerType {
    /// Votes, acknowledges, can lead.
    #[default]
    Participant,
    /// Learns and serves only.
    Observer,
}

impl PeerType {
    /// From `participant` or `observer` in any case.
    pub fn parse(text: &str) -> Option<Self> {
        match text.trim().to_ascii_lowercase().as_str() {
            "participant" => Some(Self::Participant),
            "observer" => Some(Self::Observer),
            _ => None,
        }
    }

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

/// The settings of one ensemble member, with all defaults filled in. Made by
/// [`ZooCfg::ensemble_settings`](crate::ZooCfg::ensemble_settings).
#[derive(Clone, Debug, PartialEq)]
pub struct EnsembleSettings {
    /// `myid`: a key of `addresses`, and a member of `ensemble`.
    pub me: ServerId,
    /// All members and the quorum rules.
    pub ensemble: Ensemble,
    /// Where each server listens for its peers, `me` included; at least one address each.
    pub addresses: BTreeMap<ServerId, Vec<PeerAddress>>,
    /// The keys that only members need.
    pub keys: MemberKeys,
}

/// An ensemble member's settings other than the member lines. A standalone server parses them but does not use them.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberKeys {
    /// The settings for `zab`. Without initLimit and syncLimit these are 0, except on a member, which has defaults.
    pub protocol: ProtocolKeys,
    /// zkfast's extensions to Apache's protocol: `keepClientConnections`, `linearizableSync`, `leaderTimeout`, `keeperExtensions`.
    pub extensions: Extensions,
    /// `observerMasterPort`: followers serve observers there (Q77).
    pub observer_master_port: Option<u16>,
    /// How observers choose among them.
    pub observer_masters: ObserverMasters,
    /// `reconfigEnabled` (Q61).
    pub reconfig_enabled: bool,
    /// `multiAddress.enabled`: a server line may name several addresses; the election handshake is then Q11's V2.
    pub multi_address: bool,
    /// `quorumListenOnAllIPs`: bind the quorum and the election port on all addresses, not on those of the own line.
    pub listens_on_all: bool,
    /// `electionPortBindRetry`: binds of a port that is taken, a second apart, before giving up; 0 is for ever (Q17).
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
    /// `leaderServes`: does a leader take clients (Q79)? Off only if the value is `no`.
    pub leader_serves: bool,
    /// `snapshotSizeFactor`: a learner is sent log files up to this fraction of the snapshot; below 0 never (Q49).
    pub snapshot_size_factor: f64,
    /// TLS between servers.
    pub tls: QuorumTls,
    /// Logins between servers.
    pub sasl: QuorumSasl,
}

impl MemberKeys {
    pub(crate) fn read(set: &mut Settings, tick_ms: u32, is_distributed: bool) -> Result<Self, ConfigError> {
        let most = i64::from(i32::MAX);
        let protocol = protocol(set, tick_ms, is_distributed);
        let mut extensions = Extensions::ALL;
        extensions.keeps_connections = set.or_warn("keepClientConnections", true, Settings::switch);
        extensions.confirms_syncs = set.or_warn("linearizableSync", true, Settings::switch);
        extensions.leader_timeout_ms = leader_timeout_ms(set);
        extensions.keeper_writes = set.switch("keeperExtensions", true)?;
        let mut observer_masters = ObserverMasters::default();
        for (key, delay_ms) in [
            ("observer.reconnectDelayMs", &mut observer_masters.reconnect_delay_ms),
            ("observer.election.DelayMs", &mut observer_masters.election_delay_ms),
        ] {
            *delay_ms = set.property_number(key, delay_ms.cast_signed(), 0, most).cast_unsigned();
        }
        let local_sessions = set.or_warn("localSessionsEnabled", false, Settings::switch);
        let read_only_mode = set.property_switch("readonlymode.enabled", false);
        if read_only_mode && is_distributed && !local_sessions {
            set.warn(
                "readonlymode.enabled=true serves no new client without local sessions, because only a leader can create other \
                 sessions. Set localSessionsEnabled=true and localSessionsUpgradingEnabled=true on all members.",
            );
        }
        Ok(Self {
            extensions,
            observer_master_port: set.optional_port("observerMasterPort").filter(|port| *port != 0),
            observer_masters,
            reconfig_enabled: set.switch("reconfigEnabled", false)?,
            multi_address: set.or_warn("multiAddress.enabled", false, Settings::switch),
            listens_on_all: set.or_warn("quorumListenOnAllIPs", false, Settings::switch),
            bind_tries: set.property_u32("electionPortBindRetry", 3, 0),
            election_dial_timeout_ms: set.property_u32("cnxTimeout", 5000, 1),
            election_keep_alive: set.property_switch("tcpKeepAlive", true),
            election_handshake_timeout_ms: match set.property_number("quorumCnxnTimeoutMs", -1, -1, most) {
                -1 | 0 => tick_ms.saturating_mul(protocol.sync_limit_ticks as u32),
                set => set as u32,
            },
            local_sessions,
            upgrades_local_sessions: set.or_warn("localSessionsUpgradingEnabled", false, Settings::switch),
            read_only_mode,
            leader_serves: set.text("leaderServes") != Some("no"),
            snapshot_size_factor: snapshot_size_factor(set),
            tls: QuorumTls::read(set, is_distributed)?,
            sasl: QuorumSasl::read(set)?,
            protocol,
        })
    }
}

/// Reads the protocol settings, using the protocol's own defaults.
fn protocol(set: &mut Settings, tick_ms: u32, is_distributed: bool) -> ProtocolKeys {
    let most = i64::from(i32::MAX);
    let default = ProtocolKeys::default();
    let mut number = |key: &str, default: u64, least: i64| {
        set.property_number(key, i64::try_from(default).expect("a small number"), least, most) as u64
    };
    let notification_interval_ms_min =
        number("fastleader.minNotificationInterval", default.notification_interval_ms_min, 1);
    let notification_interval_ms_max =
        number("fastleader.maxNotificationInterval", default.notification_interval_ms_max, 1);
    let dial_retry_ms = number("leaderConnectDelayDuringRetryMs", default.dial_retry_ms, 0);
    let image_transfers_max = number("leader.maxConcurrentSnapSyncs", default.image_transfers_max as u64, 1);
    let history_transfers_max =
        number("leader.maxConcurrentDiffSyncs", default.history_transfers_max as u64, 1);
    let first_counter =
        set.property_number("testingonly.initialZxid", 0, 0, i64::from(u32::MAX) - 1) as u32 + 1;
    let logged = default.diff_records_max as i64;
    let diff_records_max =
        set.property_number("commitLogCount", logged, 0, limits::COMMIT_LOG_COUNT_MAX).max(logged);
    let init_limit_ticks = limit_ticks(set, "initLimit", is_distributed.then_some(10));
    ProtocolKeys {
        tick_ms: tick_ms.into(),
        init_limit_ticks,
        connect_limit_ticks: match limit_ticks(set, "connectToLearnerMasterLimit", None) {
            0 => init_limit_ticks,
            ticks => ticks,
        },
        sync_limit_ticks: limit_ticks(set, "syncLimit", is_distributed.then_some(5)),
        notification_interval_ms_min,
        notification_interval_ms_max: notification_interval_ms_max.max(notification_interval_ms_min),
        dial_retry_ms,
        force_snapshot: set.property_switch("forceSnapshotSync", default.force_snapshot),
        // The minimum is that of Apache's `ZKDatabase`.
        diff_records_max: diff_records_max as u64,
        image_transfers_max: image_transfers_max as usize,
        history_transfers_max: history_transfers_max as usize,
        first_counter,
    }
}

/// A timeout in ticks; 0 if it is unset. Where one is needed, `usual` replaces that: the value in Apache's sample file.
fn limit_ticks(set: &mut Settings, key: &str, usual: Option<i32>) -> u64 {
    let ticks = set.or_warn(key, usual.unwrap_or(0), |set, key, default| {
        let cure = format!("Write {key}={default}, or another number of ticks above 0.");
        if usual.is_some() && set.text(key).is_none() {
            return Err(set.missing(key, &cure));
        }
        match set.number(key, default)? {
            few @ ..=0 if usual.is_some() => Err(ConfigError::new(format!("{key}={few} is below 1"), cure)),
            ticks => Ok(ticks),
        }
    });
    u64::try_from(ticks).unwrap_or(0)
}

fn leader_timeout_ms(set: &mut Settings) -> u64 {
    let default_ms = Extensions::ALL.leader_timeout_ms.cast_signed();
    let timeout_ms = set.property_number("leaderTimeout", default_ms, 0, i32::MAX.into()).cast_unsigned();
    if !(1..LEADER_TIMEOUT_MS_MIN).contains(&timeout_ms) {
        return timeout_ms;
    }
    set.warn(format!(
        "leaderTimeout={timeout_ms} is too short; the minimum of {LEADER_TIMEOUT_MS_MIN} ms is used instead. The unit is milliseconds, and 0 turns it off."
    ));
    LEADER_TIMEOUT_MS_MIN
}

fn snapshot_size_factor(set: &mut Settings) -> f64 {
    const DEFAULT: f64 = 0.33;
    match set.text("snapshotSizeFactor").map(str::parse::<f64>) {
        None => DEFAULT,
        Some(Ok(factor)) if factor.is_finite() => factor,
        Some(_) => {
            set.warn(format!("snapshotSizeFactor is not a number; {DEFAULT} is used instead."));
            DEFAULT
        }
    }
}

/// Is `key` one of the keys that [`take`] reads?
pub(crate) fn is_member_key(key: &str) -> bool {
    key.starts_with("server.") || key.starts_with("group") || key.starts_with("weight")
}

/// Takes one member line; a server replaces an earlier one with its id. `key` must satisfy [`is_member_key`].
pub(crate) fn take(
    ensemble: &mut Ensemble,
    key: &str,
    value: &str,
    multi_address: bool,
) -> Result<(), ConfigError> {
    let id = key.strip_prefix("server.").and_then(|id| id.trim().parse().ok()).map(ServerId);
    ensemble.members.retain(|member| Some(member.id) != id);
    ensemble
        .take(key, value)
        .map_err(|reason| ConfigError::new(format!("{key}={value}: {reason}"), LINE_FORMS))?;
    let is_crowded = |member: &Member| Some(member.id) == id && member.addresses.len() > 1;
    if !multi_address && ensemble.members.iter().any(is_crowded) {
        return Err(ConfigError::new(
            format!("{key}={value}: several addresses, but multiAddress.enabled is not true"),
            "Set multiAddress.enabled=true on every server of the ensemble, or write one address.",
        ));
    }
    Ok(())
}

/// Checks the relations between lines, once all are read, and fills in the weights of voters in groups.
pub(crate) fn settle(ensemble: &mut Ensemble, standalone_enabled: bool) -> Result<(), ConfigError> {
    let voters: Vec<ServerId> = ensemble.voters().map(|member| member.id).collect();
    let observers = ensemble.members.len() - voters.len();
    if voters.is_empty() && !standalone_enabled {
        return Err(ConfigError::new(
            "standaloneEnabled=false, but no server line names a participant",
            "Add server.<id> lines, or remove standaloneEnabled=false.",
        ));
    }
    if observers > 0 && (voters.is_empty() || (voters.len() == 1 && standalone_enabled)) {
        return Err(ConfigError::new(
            format!("{observers} observer(s) but {} participant(s)", voters.len()),
            "Observers need an ensemble: add participants, or set standaloneEnabled=false for one participant.",
        ));
    }
    if ensemble.is_hierarchical() {
        if let Some(lost) = voters.iter().find(|id| !ensemble.groups.contains_key(id)) {
            return Err(ConfigError::new(
                format!("server.{lost} votes but is in no group"),
                "With group or weight lines, name every voter in exactly one group.<id> line.",
            ));
        }
        for id in &voters {
            ensemble.weights.entry(*id).or_insert(1);
        }
        // Apache adds weights as signed 64-bit numbers.
        if ensemble.weights.values().map(|weight| u128::from(*weight)).sum::<u128>() > i64::MAX as u128 {
            return Err(ConfigError::new(
                "the weights add up to more than a quorum can count",
                "Write small weights, such as 1 and 2.",
            ));
        }
        if voters.iter().all(|id| ensemble.weights.get(id) == Some(&0)) {
            return Err(ConfigError::new(
                "every voter weighs 0, so no leader could ever be elected",
                "Give at least one server a weight.<id> above 0.",
            ));
        }
    }
    Ok(())
}

/// The servers in a group of a [settled](settle) ensemble that neither vote nor have a weight. Apache's parser fails on them.
fn weightless_outsiders(ensemble: &Ensemble) -> Vec<ServerId> {
    ensemble.groups.keys().filter(|id| !ensemble.weights.contains_key(id)).copied().collect()
}

/// Describes two servers that name one host and port, which at most one of them can have.
fn shared_address(ensemble: &Ensemble) -> Option<String> {
    let mut owners = BTreeMap::new();
    for member in &ensemble.members {
        for address in &member.addresses {
            for port in [address.quorum_port, address.election_port] {
                let owner = *owners.entry((address.canonical_host(), port)).or_insert(member.id);
                if owner != member.id {
                    let shared = HostPort { host: address.host.clone(), port };
                    return Some(format!(
                        "server.{owner} and server.{} have the same address {shared}",
                        member.id
                    ));
                }
            }
        }
    }
    None
}

/// The startup notice, which Apache logs too, about an ensemble size with poor fault tolerance.
pub(crate) fn size_notice(ensemble: &Ensemble) -> Option<&'static str> {
    match ensemble.voters().count() {
        0 | 1 => None,
        2 => Some("No server failure will be tolerated. You need at least 3 servers."),
        count if count % 2 == 0 => Some("Non-optimal configuration, consider an odd number of servers."),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ensemble(lines: &[(&str, &str)]) -> Result<Ensemble, ConfigError> {
        let mut ensemble = Ensemble::default();
        for (key, value) in lines {
            take(&mut ensemble, key, value, false)?;
        }
        settle(&mut ensemble, true).map(|()| ensemble)
    }

    #[test]
    fn groups_and_weights_are_read_and_checked() {
        let lines = [
            ("server.1", "a:1:2"),
            ("server.2", "b:1:2"),
            ("server.3", "c:1:2:observer"),
            ("group.1", "1:2"),
            ("weight.2", "3"),
        ];
        let good = ensemble(&lines).expect("good");
        assert_eq!(
            good.to_string(),
            "server.1=a:1:2:participant\nserver.2=b:1:2:participant\nserver.3=c:1:2:observer\n\
             group.1=1:2\nweight.1=1\nweight.2=3\nversion=0"
        );
        assert!(ensemble(&lines[..4]).is_ok());
        assert!(ensemble(&[("server.1", "a:1:2"), ("server.2", "b:1:2"), ("group.1", "1")]).is_err());
        assert!(ensemble(&[("server.1", "a:1:2"), ("group.1", "1"), ("group.2", "1")]).is_err());
        assert!(ensemble(&[("server.1", "a:1:2"), ("server.2", "b:1:2:observer")]).is_err());
    }

    #[test]
    fn invalid_ensemble_is_rejected_with_a_reason() {
        let check = |lines: &[(&str, &str)], word: &str| {
            let error = ensemble(lines).expect_err(word).to_string();
            assert!(error.contains(word), "{error:?} without {word:?}");
        };
        check(&[("server.x", "a:1:2")], "number");
        check(&[("groups", "1")], "number");
        check(&[("server.1", "a:1:2|b:1:2")], "multiAddress.enabled");
        let weightless = [("server.1", "a:1:2"), ("group.1", "1"), ("weight.1", "0")];
        check(&weightless, "weighs 0");
    }

    #[test]
    fn unhelpful_ensemble_size_gets_a_notice() {
        let notice = |count: u16| {
            let mut ensemble = Ensemble::default();
            for id in 1..=count {
                take(&mut ensemble, &format!("server.{id}"), &format!("h{id}:1:2"), false).expect("a line");
            }
            size_notice(&ensemble)
        };
        assert!(notice(2).is_some_and(|text| text.contains("No server failure")));
        assert!(notice(4).is_some_and(|text| text.contains("odd number")));
        assert!(notice(1).is_none() && notice(3).is_none() && notice(5).is_none());
    }
}
