//! Validates the member lines of `zoo.cfg`, which are the keys `server.N`, `group.N` and `weight.N` (rows
//! Q1-Q7). `zkfast_wire` parses a single line, and this module checks that the lines fit together.

use std::collections::BTreeMap;

pub use zkfast_wire::ensemble::{Ensemble, HostPort, Member, PeerAddress};

pub mod files;
pub(crate) mod lines;
pub mod ports;
pub mod reconfig;

pub use crate::keys::member::{MemberKeys, PeerType};
pub use crate::keys::quorum_security::{QuorumSasl, QuorumTls, SaslStage};

use crate::{error::ConfigError, keys::member};
use zkfast_wire::ServerId;

const LINE_FORMS: &str = "Write server.<id>=<host>:<quorum port>:<election port>[:participant|:observer]\
                          [;[<client host>:]<client port>[;[<TLS host>:]<TLS port>]] with IPv6 addresses in brackets, group.<id>=<id>:<id>..., \
                          or weight.<id>=<number>.";

/// The settings of one ensemble member, with all defaults filled in. Made by
/// [`Config::ensemble_settings`](crate::Config::ensemble_settings).
#[derive(Clone, Debug, PartialEq)]
pub struct EnsembleSettings {
    /// `myid`: a key of `addresses`, and a member of `ensemble`.
    pub me: ServerId,
    pub ensemble: Ensemble,
    /// Where each server listens for its peers, `me` included; at least one address each.
    pub addresses: BTreeMap<ServerId, Vec<PeerAddress>>,
    pub keys: MemberKeys,
}

pub fn is_member_key(key: &str) -> bool {
    [member::SERVERS, member::GROUPS, member::WEIGHTS]
        .iter()
        .any(|row| key.starts_with(row.name.trim_end_matches('*')))
}

/// Adds one member line. A server replaces an earlier one with its id. `key` must satisfy [`is_member_key`].
pub(crate) fn add_line(
    ensemble: &mut Ensemble,
    key: &str,
    value: &str,
    multi_address: bool,
) -> Result<(), ConfigError> {
    let id = key.strip_prefix("server.").and_then(|id| id.trim().parse().ok()).map(ServerId);
    ensemble.retain(|other| Some(other) != id);
    ensemble
        .take(key, value)
        .map_err(|reason| ConfigError::new(format!("{key}={value}: {reason}"), LINE_FORMS))?;
    let has_several_addresses = |member: &Member| Some(member.id) == id && member.addresses.len() > 1;
    if !multi_address && ensemble.members.iter().any(has_several_addresses) {
        return Err(ConfigError::new(
            format!("{key}={value}: several addresses, but multiAddress.enabled is not true"),
            "Set multiAddress.enabled=true on every server of the ensemble, or write one address.",
        ));
    }
    Ok(())
}

/// Checks the relations between lines, once all are read, and fills in the weights of voters in groups.
pub(crate) fn validate(ensemble: &mut Ensemble, standalone_enabled: bool) -> Result<(), ConfigError> {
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
        if let Some(ungrouped) = voters.iter().find(|id| !ensemble.groups.contains_key(id)) {
            return Err(ConfigError::new(
                format!("server.{ungrouped} votes but is in no group"),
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

/// The servers that are in a group, but neither vote nor have a weight. Apache's parser fails on them. Call
/// it after [`validate`].
fn non_voters_in_groups(ensemble: &Ensemble) -> Vec<ServerId> {
    ensemble.groups.keys().filter(|id| !ensemble.weights.contains_key(id)).copied().collect()
}

/// The quorum port and the election port of each of a member's addresses.
fn peer_ports(member: &Member) -> impl Iterator<Item = (&PeerAddress, u16)> {
    member.addresses.iter().flat_map(|peer| [(peer, peer.quorum_port), (peer, peer.election_port)])
}

/// Finds two servers with the same host and port. Returns the id of the first, and a message.
fn shared_address(ensemble: &Ensemble) -> Option<(ServerId, String)> {
    let mut owners = BTreeMap::new();
    for member in &ensemble.members {
        for (address, port) in peer_ports(member) {
            let owner = *owners.entry((address.canonical_host(), port)).or_insert(member.id);
            if owner != member.id {
                let shared = HostPort { host: address.host.clone(), port };
                let text = format!("server.{owner} and server.{} have the same address {shared}", member.id);
                return Some((owner, text));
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
            add_line(&mut ensemble, key, value, false)?;
        }
        validate(&mut ensemble, true).map(|()| ensemble)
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
                add_line(&mut ensemble, &format!("server.{id}"), &format!("h{id}:1:2"), false)
                    .expect("a line");
            }
            size_notice(&ensemble)
        };
        assert!(notice(2).is_some_and(|text| text.contains("No server failure")));
        assert!(notice(4).is_some_and(|text| text.contains("odd number")));
        assert!(notice(1).is_none() && notice(3).is_none() && notice(5).is_none());
    }
}
