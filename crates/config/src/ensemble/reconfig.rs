//! Validates a reconfig request and computes the new configuration (rows Q62, Q64; the case `reconfig` of
//! `PrepRequestProcessor`).
//!
//! Every member, Apache's too, must be able to read and use an accepted configuration. Two servers with the same address are
//! therefore rejected even where Apache does not check: on loopback, and in a full member list.

use super::{
    Ensemble, HostPort, Member, add_line, non_voters_in_groups, peer_ports, ports::repeated_port,
    shared_address, validate,
};
use crate::{
    sources::properties,
    zoo_cfg::{ip_literal, is_wildcard},
};
use std::collections::{BTreeMap, BTreeSet};
use zkfast_wire::{ErrorCode, ServerId, ensemble::secure_port, request::ReconfigRequest};
use zkfast_zab::Quorum;

/// Maximum bytes of the lists in a request, and of the resulting configuration text. Each vote carries two such texts and is
/// limited to 512 KiB.
const TEXT_BYTES_MAX: usize = 128 << 10;

/// The keys of `zoo.cfg` that decide which configurations are allowed.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReconfigRules {
    /// `standaloneEnabled`: a single voter would start as a standalone server.
    pub standalone_enabled: bool,
    pub multi_address: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReconfigRefusal {
    /// For the client.
    pub code: ErrorCode,
    /// For the log.
    pub reason: String,
}

fn bad_arguments(reason: impl Into<String>) -> ReconfigRefusal {
    ReconfigRefusal { code: ErrorCode::BAD_ARGUMENTS, reason: reason.into() }
}

/// Apache does not catch its parser's exceptions, so the error code is that of an undecodable request.
fn parser_failure(reason: String) -> ReconfigRefusal {
    ReconfigRefusal { code: ErrorCode::MARSHALLING_ERROR, reason }
}

fn server_id(text: &str) -> Result<ServerId, ReconfigRefusal> {
    text.parse().map(ServerId).map_err(|_| parser_failure(format!("'{text}' is not a server id")))
}

fn items(list: Option<&str>, separator: char) -> impl Iterator<Item = &str> {
    list.unwrap_or_default().split(separator).map(str::trim).filter(|item| !item.is_empty())
}

impl ReconfigRules {
    /// The configuration after applying `request` to `current`, without a version.
    pub fn apply(
        self,
        current: &Ensemble,
        request: &ReconfigRequest<'_>,
    ) -> Result<Ensemble, ReconfigRefusal> {
        let too_long = || bad_arguments(format!("a configuration has at most {TEXT_BYTES_MAX} bytes"));
        let lists = [&request.joining, &request.leaving, &request.members];
        if lists.into_iter().flatten().any(|list| list.len() > TEXT_BYTES_MAX) {
            return Err(too_long());
        }
        let mut next = match &request.members {
            Some(members) => self.replace(members)?,
            None => self.amend(current, request)?,
        };
        let (voters, voters_min) = (next.voters().count(), if self.standalone_enabled { 2 } else { 1 });
        if voters < voters_min {
            return Err(bad_arguments(format!(
                "it leaves {voters} voters; with standaloneEnabled={} the least is {voters_min}",
                self.standalone_enabled
            )));
        }
        let is_host = |host: &str| {
            !host.is_empty()
                && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:%".contains(&byte))
        };
        if let Some(bad) = next.members.iter().flat_map(addresses).find(|address| !is_host(&address.host)) {
            return Err(bad_arguments(format!("'{}' is no host name or address", bad.host)));
        }
        if let Some(id) = unreachable_member(&next) {
            return Err(bad_arguments(format!(
                "the host of server.{id} is a wildcard, at which other hosts cannot reach it"
            )));
        }
        validate(&mut next, self.standalone_enabled).map_err(|error| bad_arguments(error.what))?;
        if let Some(id) = non_voters_in_groups(&next).first() {
            return Err(parser_failure(format!(
                "server {id} is in a group but does not vote, which Apache's members cannot read"
            )));
        }
        if let Some((_, clash)) = shared_address(&next) {
            return Err(bad_arguments(clash));
        }
        if let Some(member) = next.members.iter().find(|member| repeats_an_address(member)) {
            return Err(bad_arguments(format!("server.{} names an address twice", member.id)));
        }
        if let Some(clash) = changed_line_with_repeated_port(current, &next) {
            return Err(bad_arguments(clash));
        }
        Quorum::new(&next).map_err(|error| bad_arguments(error.to_string()))?;
        if next.to_string().len() > TEXT_BYTES_MAX {
            return Err(too_long());
        }
        Ok(next)
    }

    fn add_line(self, next: &mut Ensemble, key: &str, value: &str) -> Result<(), ReconfigRefusal> {
        secure_port(value).map_err(bad_arguments)?;
        add_line(next, key, value, self.multi_address).map_err(|error| bad_arguments(error.what))
    }

    /// Parses a full list of members: the lines of a dynamic file, separated by commas or newlines.
    fn replace(self, members: &str) -> Result<Ensemble, ReconfigRefusal> {
        let lines = properties::parse(members.replace(',', "\n").as_bytes())
            .map_err(|_| bad_arguments("\\u without four digits"))?;
        // If a key is repeated, the last value wins.
        let lines: BTreeMap<_, _> = lines.into_iter().map(|line| (line.key, line.value)).collect();
        let mut next = Ensemble::default();
        for (key, value) in lines.iter().filter(|(key, _)| *key != "version") {
            if let Some(id) = key.strip_prefix("server.") {
                server_id(id)?;
            }
            self.add_line(&mut next, key, value)?;
        }
        Ok(next)
    }

    /// An incremental change: servers leave, then others join. A joining server replaces one with the same
    /// id.
    fn amend(self, current: &Ensemble, request: &ReconfigRequest<'_>) -> Result<Ensemble, ReconfigRefusal> {
        if current.is_hierarchical() {
            return Err(bad_arguments("an ensemble with groups can only be given a full list"));
        }
        let mut next = current.clone().with_version(0);
        for leaving in items(request.leaving.as_deref(), ',') {
            let id = server_id(leaving)?;
            next.retain(|other| other != id);
        }
        for joining in items(request.joining.as_deref(), ',') {
            let [key, value] = items(Some(joining), '=').collect::<Vec<_>>()[..] else {
                return Err(bad_arguments(format!(
                    "'{joining}' is not server.<id>=<host>:<port>:<port>;<client port>"
                )));
            };
            let id = server_id(key.rsplit('.').next().unwrap_or(key))?;
            self.add_line(&mut next, &format!("server.{id}"), value)?;
            let joined = next.member(id).expect("just taken");
            if !joined.has_client_port() {
                return Err(bad_arguments(format!("'{joining}' has no client port")));
            }
            if let Some(other) =
                next.members.iter().find(|other| other.id != id && share_an_address(joined, other))
            {
                return Err(bad_arguments(format!("server.{id} has an address of server.{}", other.id)));
            }
        }
        Ok(next)
    }
}

fn addresses(member: &Member) -> Vec<HostPort> {
    let ports = peer_ports(member).map(|(address, port)| HostPort { host: address.host.clone(), port });
    ports.chain(member.client.clone()).chain(member.secure.clone()).collect()
}

/// Apache keeps a server's quorum addresses and its election addresses in two sets, and fails if their sizes differ.
fn repeats_an_address(member: &Member) -> bool {
    let mut seen = BTreeSet::new();
    peer_ports(member).any(|(address, port)| !seen.insert((address.canonical_host(), port)))
}

/// Describes a new or changed line that repeats a port, so that its server could not start. Unchanged lines
/// are skipped, because they must not block other changes.
pub fn changed_line_with_repeated_port(current: &Ensemble, next: &Ensemble) -> Option<String> {
    let mut changed = next.members.iter().filter(|line| current.member(line.id) != Some(line));
    changed.find_map(|line| Some(format!("server {} {}", line.id, repeated_port(line)?)))
}

/// Whether the line has a wildcard for its host. In Docker each server's own line often has.
pub fn has_wildcard_host(member: &Member) -> bool {
    member.addresses.iter().any(|address| is_wildcard(&address.host))
}

/// A member with a wildcard host, in an ensemble on several hosts. A reconfig gives all servers the same
/// lines, so the others could not reach it.
pub fn unreachable_member(ensemble: &Ensemble) -> Option<ServerId> {
    let is_remote = |member: &Member| member.addresses.iter().any(|address| !is_local(&address.host));
    let found = ensemble.members.iter().find(|member| has_wildcard_host(member))?;
    ensemble.members.iter().any(is_remote).then_some(found.id)
}

/// A wildcard or loopback address refers to a different machine on each host.
fn is_local(host: &str) -> bool {
    is_wildcard(host) || host == "localhost" || ip_literal(host).is_some_and(|ip| ip.is_loopback())
}

fn share_an_address(one: &Member, other: &Member) -> bool {
    let theirs = addresses(other);
    addresses(one).iter().any(|own| !is_local(&own.host) && theirs.contains(own))
}

#[cfg(test)]
mod tests {
    use super::*;

    const THREE: &str = "server.1=a:1:2;3\nserver.2=b:1:2;b:3\nserver.3=c:1:2;3\nversion=5";

    /// The resulting servers, such as `1p2o` for participant 1 and observer 2, or else the error code.
    fn outcome(rules: ReconfigRules, current: &str, [joining, leaving, members]: [&str; 3]) -> String {
        let list = |text: &str| (!text.is_empty()).then(|| text.to_owned().into());
        let request = ReconfigRequest {
            joining: list(joining),
            leaving: list(leaving),
            members: list(members),
            config_id: -1,
        };
        match rules.apply(&Ensemble::parse(current).unwrap(), &request) {
            Ok(next) => {
                assert_eq!(Ensemble::parse(&next.to_string()).as_ref(), Ok(&next));
                next.members
                    .iter()
                    .map(|member| format!("{}{}", member.id, if member.observer { "o" } else { "p" }))
                    .collect()
            }
            Err(refusal) => refusal.code.0.to_string(),
        }
    }

    /// Danger: a server gets one port twice, and does not start again; or such a line blocks its own repair.
    #[test]
    fn a_changed_line_may_not_repeat_a_port() {
        let rules = ReconfigRules::default();
        let broken = THREE.replace("c:1:2;3", "c:1:2;2");
        for (current, request, expected) in [
            (THREE, ["4=d:1:2;1", "", ""], "-8"),
            (THREE, ["3=c:1:2;3;3", "", ""], "-8"),
            (THREE, ["", "", "server.1=a:1:2;3,server.2=b:1:2;b:2"], "-8"),
            (THREE, ["4=d:1:2;e:1", "", ""], "1p2p3p4p"),
            (broken.as_str(), ["4=d:1:2;3", "", ""], "1p2p3p4p"),
            (broken.as_str(), ["3=c:1:2;3", "", ""], "1p2p3p"),
        ] {
            assert_eq!(outcome(rules, current, request), expected, "{request:?}");
        }
    }

    /// Q62, Q64. Danger: a request that Apache accepts is refused, or an accepted request results in files
    /// with which no server can start.
    #[test]
    fn requests_have_apaches_outcomes() {
        let rules = ReconfigRules { standalone_enabled: true, multi_address: false };
        let crowd: String = (4..70).map(|id| format!("{id}=h{id}:1:2;3,")).collect();
        for (request, expected) in [
            (["server.4=d:1:2;3", "", ""], "1p2p3p4p"),
            ([" 4 = d:1:2:OBSERVER;3 ,,5=[::1]:1:2;3", "1, 9", ""], "2p3p4o5p"),
            (["server.3=c:7:8:observer;9", "", ""], "1p2p3o"),
            (["", "", ""], "1p2p3p"),
            (["", "x", ""], "-5"),
            (["server.x=d:1:2;3", "", ""], "-5"),
            (["server.4=d:1:2", "", ""], "-8"),
            (["server.4", "", ""], "-8"),
            (["server.4=0.0.0.0:1:2;3", "", ""], "-8"),
            (["", "", "server.1=0.0.0.0:1:2,server.2=localhost:3:4"], "1p2p"),
            (["server.4=a:2:9;3", "", ""], "-8"),
            (["server.4=b:3:9;4", "", ""], "-8"),
            (["server.4=d:1:2|e:1:2;3", "", ""], "-8"),
            (["server.4=d\nx:1:2;3", "", ""], "-8"),
            ([&crowd, "", ""], "-8"),
            (["", "2,3", ""], "-8"),
            (
                [
                    "4=d:1:2;3",
                    "1",
                    "server.1=x:1:2,server.7=y:1:2\nserver.7=z:1:2:observer,server.8=w:1:2,version=9",
                ],
                "1p7o8p",
            ),
            (["", "", "server.1=a:1:2,server.2=b:1:2,group.1=1:2"], "1p2p"),
            (["", "", "server.1=a:1:2,server.2=b:1:2,group.1=1"], "-8"),
            (["", "", "server.1=a:1:2,server.2=b:1:2,group.1=1:2:3"], "-5"),
            (["", "", "server.1=a:1:2,server.2=b:1:2,server.3=c:1:2:observer,group.1=1:2:3"], "-5"),
            (["", "", "server.1=a:1:2,server.2=b:1:2,group.1=1:2:3,weight.3=0"], "1p2p"),
            (["", "", "server.1=a:1:2,server.2=b:1:2,group.1=1:2,weight.1=9223372036854775807"], "-8"),
            (["server.4=d:1:2;3;4,server.5=e:1:2;;4", "", ""], "1p2p3p4p5p"),
            (["server.4=d:1:2;3;x", "", ""], "-8"),
            (["server.4=d:1:2;;b:3", "", ""], "-8"),
            (["server.4=d:1:2:;3;", "", ""], "1p2p3p4p"),
            (["", "", "server.1=a:1:2,server.2=a:1:2"], "-8"),
            (["", "", "server.1=a:1:2,server.2=b:1:2,tickTime=5"], "-8"),
            (["", "", "server.1=a:1:2"], "-8"),
            (["", "", &"#".repeat(TEXT_BYTES_MAX + 1)], "-8"),
        ] {
            assert_eq!(outcome(rules, THREE, request), expected, "{:.200}", request.join(" | "));
        }
        let alone = ReconfigRules { standalone_enabled: false, multi_address: true };
        assert_eq!(outcome(alone, THREE, ["1=a:1:2|z:1:2;3", "2,3", ""]), "1p");
        assert_eq!(outcome(alone, THREE, ["", "1,2,3", ""]), "-8");
        assert_eq!(outcome(rules, &format!("group.1=1:2:3\n{THREE}"), ["", "3", ""]), "-8");
    }
}
