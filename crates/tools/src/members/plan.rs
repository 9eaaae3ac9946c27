//! Pure functions for `zkfast members`: they apply a request to a membership, check that the result is safe,
//! and describe the change.

use super::arguments::ServerLine;
use std::collections::BTreeSet;
use zkfast_config::{
    ensemble::reconfig::{changed_line_with_repeated_port, unreachable_member},
    zoo_cfg::ip_literal,
};
use zkfast_host::{
    installation::known_members::servers_of_mixed_lines,
    status::cluster::{self, Cluster, MemberStatus, State},
    text::printable,
};
use zkfast_wire::{Ensemble, ErrorCode, ServerId, ensemble::Member, request::ReconfigRequest};
use zkfast_zab::counts_alike;

#[derive(Clone, Copy, Debug)]
pub(super) enum MemberRequest<'a> {
    Add(&'a [ServerLine]),
    Promote(&'a [ServerId]),
    Remove(&'a [ServerId]),
}

impl MemberRequest<'_> {
    /// The requested configuration. A line without a role keeps that of its server; a new server votes.
    pub(super) fn applied_to(self, before: &Ensemble) -> Result<Ensemble, String> {
        if before.is_hierarchical() {
            return Err("this ensemble has groups or weights, which only a whole new configuration can change. Write all server, \
                        group and weight lines into a file, and run zkfast cli reconfig -file FILE"
                .to_owned());
        }
        let mut after = before.clone();
        match self {
            Self::Add(lines) => {
                let mut seen = BTreeSet::new();
                for ServerLine { member, value, names_role } in lines {
                    if !seen.insert(member.id) {
                        return Err(format!("server {} is named twice", member.id));
                    }
                    let was_observer = before.member(member.id).is_some_and(|old| old.observer);
                    let mut line = Member::parse(member.id, value)?;
                    line.observer = if *names_role { member.observer } else { was_observer };
                    after.insert(line);
                }
            }
            Self::Promote(ids) => {
                if let Some(id) = ids.iter().find(|id| before.member(**id).is_none()) {
                    return Err(format!("server {id} is not a member. Add it with zkfast members add"));
                }
                after.set_observers(ids, false);
            }
            Self::Remove(ids) => after.retain(|id| !ids.contains(&id)),
        }
        if after.voters().next().is_none() {
            return Err("no voter would be left".to_owned());
        }
        if let Some(id) = unreachable_member(&after) {
            return Err(format!(
                "the host of server {id} is a wildcard, and all servers would get that line. Give it its real address with zkfast \
                 members add; if it cannot bind that, it needs quorumListenOnAllIPs=true"
            ));
        }
        if let Some(clash) = changed_line_with_repeated_port(before, &after) {
            return Err(format!("{clash}. Give each of its ports a number of its own"));
        }
        match shared_port(before, &after) {
            Some(clash) => Err(format!("{clash}. Give each server a host or ports of its own")),
            None => Ok(after),
        }
    }

    /// Whether the command may choose the role of server `id`.
    pub(super) fn leaves_role_open(self, id: ServerId) -> bool {
        matches!(self, Self::Add(lines) if lines.iter().any(|line| line.member.id == id && !line.names_role))
    }
}

/// A port that a changed line shares with another line of the same host. The leader allows that for client
/// ports, as Apache's does, but only one of the two servers would start.
fn shared_port(before: &Ensemble, after: &Ensemble) -> Option<String> {
    let ports = |line: &Member| {
        let mut ports = Vec::new();
        for address in &line.addresses {
            let client_ports = line.client.iter().chain(&line.secure).map(|client| client.port);
            let all = [address.quorum_port, address.election_port].into_iter().chain(client_ports);
            ports.extend(all.map(|port| (canonical_host(&address.host), port)));
        }
        ports
    };
    let all: Vec<_> = after.members.iter().map(|line| (line.id, ports(line))).collect();
    for member in changed(before, after) {
        for port in ports(member) {
            let uses =
                |(id, ports): &&(ServerId, Vec<(String, u16)>)| *id != member.id && ports.contains(&port);
            if let Some((other, _)) = all.iter().find(uses) {
                return Some(format!(
                    "server {other} already uses port {} of {}",
                    port.1,
                    printable(&port.0)
                ));
            }
        }
    }
    None
}

/// A form in which hosts can be compared. Apache writes IPv6 addresses in full, and users abbreviate them.
fn canonical_host(host: &str) -> String {
    ip_literal(host).map_or_else(|| host.to_ascii_lowercase(), |address| address.to_string())
}

fn canonical_line(line: &Member) -> String {
    let mut line = line.clone();
    let clients = line.client.iter_mut().chain(&mut line.secure).map(|client| &mut client.host);
    for host in line.addresses.iter_mut().map(|address| &mut address.host).chain(clients) {
        *host = canonical_host(host);
    }
    line.to_string()
}

/// The lines of `after` that `before` lacks.
fn changed<'a>(before: &Ensemble, after: &'a Ensemble) -> impl Iterator<Item = &'a Member> {
    after.members.iter().filter(|new| before.member(new.id).map(canonical_line) != Some(canonical_line(new)))
}

/// The servers of `before` that `after` lacks.
pub(super) fn removed<'a>(before: &'a Ensemble, after: &Ensemble) -> impl Iterator<Item = &'a Member> {
    before.members.iter().filter(|old| after.member(old.id).is_none())
}

pub(super) fn has_same_members(one: &Ensemble, other: &Ensemble) -> bool {
    changed(one, other).chain(removed(one, other)).next().is_none()
}

/// The old line of server `new`, if it names the same host. Only then is it known to be the same process.
pub(super) fn old_line_on_same_host<'a>(before: &'a Ensemble, new: &Member) -> Option<&'a Member> {
    let hosts = |member: &Member| -> BTreeSet<_> {
        member.addresses.iter().map(|address| canonical_host(&address.host)).collect()
    };
    before.member(new.id).filter(|old| !hosts(old).is_disjoint(&hosts(new)))
}

/// The servers that get a vote.
pub(super) fn new_voters(before: &Ensemble, after: &Ensemble) -> Vec<ServerId> {
    let is_new = |new: &&Member| old_line_on_same_host(before, new).is_none_or(|old| old.observer);
    after.voters().filter(is_new).map(|member| member.id).collect()
}

/// The request that changes `before` into `after`, and fails if the configuration is no longer `before`.
pub(super) fn reconfig_request(before: &Ensemble, after: &Ensemble) -> ReconfigRequest<'static> {
    let list = |items: Vec<String>| (!items.is_empty()).then(|| items.join(",").into());
    let line = |line: &Member| format!("server.{}={line}", line.id);
    let needs_full_list = |new: &Member| {
        new.client.is_none()
            || new.secure.as_ref() != before.member(new.id).and_then(|old| old.secure.as_ref())
    };
    // An unversioned configuration may differ on the leader. Also, only a full member list may have lines without a client port.
    if before.version == 0 || changed(before, after).any(needs_full_list) {
        let members = list(after.members.iter().map(line).collect());
        return ReconfigRequest { joining: None, leaving: None, members, config_id: before.version };
    }
    ReconfigRequest {
        joining: list(changed(before, after).map(line).collect()),
        leaving: list(removed(before, after).map(|old| old.id.to_string()).collect()),
        members: None,
        config_id: before.version,
    }
}

/// Finds a line that the shell may have cut off at the `;`: it has no client port, although the other lines do.
pub(super) fn lacks_client_port(before: &Ensemble, after: &Ensemble) -> Option<ServerId> {
    let all_have = before.members.iter().all(|member| member.client.is_some());
    let had = |id| before.member(id).map_or(all_have, |old| old.client.is_some());
    changed(before, after).find(|new| !new.has_client_port() && had(new.id)).map(|new| new.id)
}

/// Why `member` should not vote yet; `None` if it follows or observes, and has applied `zxid`.
pub(super) fn not_caught_up(member: &MemberStatus, zxid: u64) -> Option<String> {
    match &member.state {
        State::Down(reason) => Some(format!("it is down: {reason}")),
        State::Unknown(reason) => Some(format!("it cannot be asked: {reason}")),
        State::NotServing | State::SilentLeader => {
            Some("it runs, but is still loading data or has not found the leader".to_owned())
        }
        State::Serving(serving) if !["follower", "observer"].contains(&serving.mode.as_str()) => {
            Some(format!("its mode is {}, so it does not follow this ensemble's leader", serving.mode))
        }
        State::Serving(serving) => match cluster::lag(zxid, serving.zxid) {
            0 => None,
            lag => Some(format!("it is {lag} transactions behind")),
        },
    }
}

/// A zkfast voter whose build is neither the leader's nor `own_version`, and its version. A build without
/// reconfig would stop voting after a change of the voters, and its leader cannot detect that.
pub(super) fn voter_of_other_build<'a>(
    before: &Cluster,
    after: &'a Cluster,
    own_version: &str,
) -> Option<(ServerId, &'a str)> {
    // The voters and their weights stay the same.
    if counts_alike(&before.ensemble, &after.ensemble) {
        return None;
    }
    let leader_version = before.leader().and_then(MemberStatus::serving).map(|serving| &*serving.version);
    let voters = after.members.iter().filter(|member| !member.target.is_observer);
    voters.filter_map(|member| Some((member.target.id, &*member.serving()?.version))).find(|(_, version)| {
        version.contains("-zkfast-") && *version != own_version && Some(*version) != leader_version
    })
}

/// Whether the voters of `after` could be a quorum, if all whose state is unknown are up.
pub(super) fn may_have_quorum(after: &Cluster) -> bool {
    let may_be_up =
        |member: &MemberStatus| member.is_in_ensemble() || matches!(member.state, State::Unknown(_));
    cluster::failure_tolerance(&after.ensemble, |id| after.member(id).is_some_and(may_be_up)).is_some()
}

/// Describes the changed lines and the remaining failure tolerance.
pub(super) fn describe(before: &Cluster, after: &Cluster) -> String {
    let (old, new) = (&before.ensemble, &after.ensemble);
    let line =
        |sign: char, line: &Member| format!("  {sign} server.{}={}\n", line.id, printable(&line.to_string()));
    let mut text = format!("Change to configuration {:x}\n", old.version);
    text.extend(removed(old, new).map(|member| line('-', member)));
    for member in changed(old, new) {
        let replaced = old.member(member.id);
        text.extend(replaced.map(|old| line('-', old)));
        text += &line('+', member);
        let gains_tls = |old: &Member| old.secure.is_none() && member.secure.is_some();
        let gains_plain =
            |old: &Member| old.client.is_none() && old.secure.is_some() && member.client.is_some();
        if replaced.is_some_and(|old| gains_tls(old) || gains_plain(old)) {
            text += &format!(
                "Restart server {} afterwards: zkfast opens a new kind of client port only at its start.\n",
                member.id
            );
        }
    }
    if let Some(servers) = servers_of_mixed_lines(new) {
        text += &format!("Not all lines have a client port, so Curator clients use only {servers}.\n");
    }
    if let Some(leader) = before.leader().map(|leader| leader.target.id)
        && new.voters().all(|voter| voter.id != leader)
    {
        text += &format!("Server {leader} leads now, and will hand over.\n");
    }
    for member in after.members.iter().filter(|member| !member.target.is_observer && !member.is_in_ensemble())
    {
        let reason = member.problem().unwrap_or(member.role());
        text += &format!("Server {} counts as down: {reason}\n", member.target.id);
    }
    let shown = |tolerance: Option<usize>, cluster: &Cluster| match tolerance {
        Some(count) => count.to_string(),
        None if may_have_quorum(cluster) => "unknown".to_owned(),
        None => "no quorum".to_owned(),
    };
    let (now, later) = (before.failure_tolerance(), after.failure_tolerance());
    let (voters, at_best) = (new.voters().count(), cluster::failure_tolerance(new, |_| true));
    text += &format!("Voters: {} now, {voters} afterwards.\n", old.voters().count());
    text += &format!("Failure tolerance: {} now, {} afterwards", shown(now, before), shown(later, after));
    if later != at_best {
        text += &format!(" ({} once all voters are up)", shown(at_best, after));
    }
    text += if later == Some(0) { ". One more failure can stop the ensemble.\n" } else { ".\n" };
    if voters % 2 == 0 && voters != old.voters().count() {
        text += &format!(
            "Prefer an odd number of voters: {voters} voters survive only as many failures as {}.\n",
            voters - 1
        );
    }
    text
}

/// Explains the error code of the reconfig to `after`, and the fix.
pub(super) fn explain(code: ErrorCode, after: &Ensemble) -> String {
    let text = match code {
        ErrorCode::RECONFIG_DISABLED => {
            "reconfiguration is off on some server. Upgrade all, put reconfigEnabled=true into zoo.cfg on each, and restart them one by one"
        }
        ErrorCode::NO_AUTH => {
            "this client may not write /zookeeper/config. Give every server a super user \
             (DigestAuthenticationProvider.superDigest=super:DIGEST in zoo.cfg), and put super:PASSWORD into $ZKFAST_DIGEST or \
             --digest-file. For a certificate or a SASL login use --client-configuration"
        }
        ErrorCode::BAD_VERSION => {
            "another client has changed the members meanwhile. Look at zkfast members list, and repeat the command if it still applies"
        }
        ErrorCode::RECONFIG_IN_PROGRESS => {
            "another change is not yet committed. Start the voters that are down, and repeat the command"
        }
        ErrorCode::NEW_CONFIG_NO_QUORUM => {
            "the new voters that follow the leader now, and whose disks work, would be no quorum. `zkfast status \
             --cluster` names the others. Start or repair those, or remove them first"
        }
        ErrorCode::BAD_ARGUMENTS if after.voters().count() < 2 => {
            "a single voter needs standaloneEnabled=false. Put that into zoo.cfg on every server, and restart them one by one"
        }
        ErrorCode::BAD_ARGUMENTS | ErrorCode::MARSHALLING_ERROR => {
            "the leader rejects the server lines, and its log says why. Look for an address that two servers share, and for \
             several addresses without multiAddress.enabled=true"
        }
        ErrorCode::UNIMPLEMENTED => {
            "the leader cannot change its members: it is standalone, or a zkfast without reconfiguration. Upgrade all servers first"
        }
        ErrorCode::AUTH_FAILED | ErrorCode::SESSION_CLOSED_REQUIRE_AUTH => {
            "the server accepts only clients that log in. See --client-configuration and --digest-file"
        }
        _ => "the leader has refused the change. Its log says why",
    };
    format!("{text} ({code})")
}

#[cfg(test)]
mod tests {
    use super::{super::arguments::server_line, *};
    use zkfast_host::status::cluster::{Serving, Target};

    const THREE: &str =
        "server.1=a:1:2;3\nserver.2=b:1:2;3\nserver.3=[0:0:0:0:0:0:0:1]:1:2:observer;3\nversion=1a";

    fn added(lines: &[&str]) -> Result<Ensemble, String> {
        let lines: Vec<_> = lines.iter().map(|line| server_line(line)).collect::<Result<_, _>>()?;
        MemberRequest::Add(&lines).applied_to(&Ensemble::parse(THREE).unwrap())
    }

    /// Danger: a change of ports gives an observer a vote, or a request overwrites a concurrent change.
    #[test]
    fn request_has_only_the_changed_lines_and_the_old_version() {
        let before = Ensemble::parse(THREE).unwrap();
        let check = |line: &str, joining: Option<&str>, voters: &[i64]| {
            let after = added(&[line]).unwrap();
            let request = reconfig_request(&before, &after);
            assert_eq!(
                (request.joining.as_deref(), request.leaving, request.config_id),
                (joining, None, 0x1a)
            );
            assert_eq!(new_voters(&before, &after).iter().map(|id| id.0).collect::<Vec<_>>(), voters);
        };
        check("3=[::1]:1:2;3", None, &[]);
        check("3=[::1]:1:2;4", Some("server.3=[::1]:1:2:observer;0.0.0.0:4"), &[]);
        check("server.3=[::1]:1:2:PARTICIPANT;3", Some("server.3=[::1]:1:2:participant;0.0.0.0:3"), &[3]);
        check("2=B:5:6;3", Some("server.2=B:5:6:participant;0.0.0.0:3"), &[]);
        check("2=c:1:2;3", Some("server.2=c:1:2:participant;0.0.0.0:3"), &[2]);
    }

    #[test]
    fn lines_that_cannot_work_are_refused() {
        let check = |lines: &[&str], words: &str| {
            let error = added(lines).expect_err(words);
            assert!(error.contains(words), "{error}");
        };
        check(&["d:1:2"], "write ID=");
        check(&["x=d:1:2"], "'x' is not the N");
        check(&["4=d:1:2,5=e:1:2"], "one argument for each");
        check(&["4=d:1:2\nversion:1:2"], "without blanks");
        check(&["4=d:1:2", "4=e:1:2"], "named twice");
        check(&["4=A:7:8;2"], "server 1 already uses port 2 of a");
        check(&["4=d:7:8;7"], "server 4 uses port 7 twice, as its quorum port and its client port");
        check(&["4=d:7:8;9;9"], "server 4 uses port 9 twice");
        check(&["4=d:7:8;;7"], "server 4 uses port 7 twice");
        assert!(added(&["4=d:7:8;e:7"]).is_ok(), "one number on two addresses");
        check(&["4=a:7:8;9;3"], "server 1 already uses port 3");
        check(&["1=a:1:2;3;4", "4=a:7:8;9;4"], "server 4 already uses port 4");
        check(&["1=a:1:2:observer", "2=b:1:2:observer"], "no voter");
        let before = Ensemble::parse(THREE).unwrap();
        assert_eq!(lacks_client_port(&before, &added(&["4=d:1:2"]).unwrap()), Some(ServerId(4)));
    }

    /// Danger: a server that lacks data, or belongs to no ensemble, gets a vote.
    #[test]
    fn only_a_learner_with_the_last_transaction_has_caught_up() {
        let check = |mode: &str, zxid: u64, expected: Option<&str>| {
            let (mode, version) = (mode.to_owned(), String::new());
            let state =
                State::Serving(Serving { mode, version, zxid, clients: 0, outstanding: 0, znodes: 0 });
            let target = Target {
                id: ServerId(4),
                host: String::new(),
                is_observer: true,
                address: None,
                is_tls: false,
            };
            let reason = not_caught_up(&MemberStatus { target, state }, 0x2_0000_0009);
            assert_eq!(reason.as_deref().map(|reason| reason.split(',').next().unwrap()), expected);
        };
        check("observer", 0x2_0000_0009, None);
        check("follower", 0x2_0000_000a, None);
        check("observer", 0x2_0000_0002, Some("it is 7 transactions behind"));
        check("standalone", 0x3_0000_0000, Some("its mode is standalone"));
        check("leader", 0x3_0000_0000, Some("its mode is leader"));
    }

    /// Danger: voters of a release without reconfig stop voting after the change, and the failure tolerance is less than it seems.
    #[test]
    fn a_voter_of_another_build_is_found() {
        let (apache, own, leader_version, old) =
            ("3.8.0-x", "3.9.5-zkfast-own", "3.9.5-zkfast-new", "3.9.5-zkfast-old");
        let cluster = |ensemble: Ensemble, versions: [&str; 3]| {
            let status = |(member, version): (&Member, &str)| {
                let mode = if member.id.0 == 1 { "leader" } else { "follower" }.to_owned();
                let serving = Serving {
                    mode,
                    version: version.to_owned(),
                    zxid: 0,
                    clients: 0,
                    outstanding: 0,
                    znodes: 0,
                };
                let target = Target {
                    id: member.id,
                    host: String::new(),
                    is_observer: member.observer,
                    address: None,
                    is_tls: false,
                };
                MemberStatus { target, state: State::Serving(serving) }
            };
            Cluster {
                members: ensemble.members.iter().zip(versions).map(status).collect(),
                ensemble,
                reasons: Default::default(),
            }
        };
        let (promoted, moved) = ("3=[::1]:1:2:participant;3", "2=b:5:6;3");
        for (line, versions, expected) in [
            (promoted, [leader_version, old, leader_version], Some(2)),
            (promoted, [apache, own, old], Some(3)),
            (promoted, [leader_version, apache, leader_version], None),
            (moved, [leader_version, old, old], None),
        ] {
            let (before, after) = (
                cluster(Ensemble::parse(THREE).unwrap(), versions),
                cluster(added(&[line]).unwrap(), versions),
            );
            assert_eq!(
                voter_of_other_build(&before, &after, own).map(|(id, _)| id.0),
                expected,
                "{versions:?}"
            );
        }
    }
}
