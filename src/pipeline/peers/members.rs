//! Log messages for conflicts between the members' configurations.

use crate::pipeline::{options::MemberOptions, replication::reconfig::in_one_line};
use zkfast_wire::{Ensemble, ServerId};
use zkfast_zab::MembersNotice;

/// Warns if the leader's configuration `text` differs from this server's own.
pub(super) fn compare_config(options: &MemberOptions, text: &[u8]) {
    // A difference in the TLS ports alone gets no warning.
    let leader_lines = Ensemble::parse(&String::from_utf8_lossy(text)).ok();
    let own = options.config.ensemble.with_secure_ports_of(&leader_lines);
    if leader_lines.is_some_and(|lines| is_unlisted_observer(options.config.server, &own, &lines)) {
        log::info!("the leader's server lines do not list this observer, and otherwise equal its own");
    } else if text != own.to_string().as_bytes() {
        log::warn!(
            "the leader's configuration is not this server's own; every server of an ensemble should be started \
                 with the same server lines. The leader's:\n{}\nThis server's:\n{own}",
            String::from_utf8_lossy(text)
        );
    }
}

/// Whether `own` is the leader's configuration plus the observer `server`. Such a server counts votes as the
/// members do. The version is ignored, because lines that were copied into zoo.cfg have none.
fn is_unlisted_observer(server: ServerId, own: &Ensemble, leader_lines: &Ensemble) -> bool {
    let mut others = own.clone().with_version(leader_lines.version);
    others.retain(|id| id != server);
    own.member(server).is_some_and(|member| member.observer) && others.to_string() == leader_lines.to_string()
}

pub(super) fn explain_abstention(options: &MemberOptions, known: &[u8]) {
    log::error!(
        "the members of the ensemble are not those of this server's configuration, so it would count votes wrongly: it takes \
             no part in elections, and follows the leader that the others elect. Restart it with reconfigEnabled=true, or with the \
             server lines of the others (they are in /zookeeper/config there). This server knows of:\n{}\nIts own configuration has:\n{}",
        String::from_utf8_lossy(known),
        options.config.ensemble.without_secure_ports()
    );
}

pub(super) fn log_notice(options: &MemberOptions, notice: MembersNotice) {
    const REMEDY: &str = "stop the new servers, move their version-2 directories aside, and start them while the old members are reachable";
    let show = |lines: Ensemble| in_one_line(&lines.without_secure_ports());
    match notice {
        MembersNotice::Conflict { server, lines } => log::error!(
            "server {server} has other server lines, by which a second leader could be elected, so this server does not help to \
             elect it. No data is affected. Restart all servers with the same lines. A rolling change must keep a majority of the old \
             voters, and the leader must stay a voter. Its lines: {}",
            show(lines)
        ),
        MembersNotice::Foreign { server, lines } => log::error!(
            "server {server} was recovered or restored as an ensemble without this server, so this server ignores its votes and \
                 its configuration. If both sides have a leader, their data differ. Stop the side whose data you do not want, and move \
                 its version-2 directories aside. The lines of server {server}: {}",
            show(lines)
        ),
        MembersNotice::TransitionBegan { former } => log::warn!(
            "this server's server lines differ from the ensemble's earlier ones so much that each could elect a leader. To keep the \
             data safe, this server leads only with a majority of both, until all remaining old voters run with the new lines. {}. If \
             most old voters are lost for good, list only the servers that are left. The earlier lines: {}",
            if options.config.is_reconfig_enabled {
                "With reconfigEnabled=true it returns to the earlier lines if another member still has them: use 'zkfast members'"
            } else {
                "Stop the servers that were removed, then restart the others one at a time with the new lines"
            },
            show(former)
        ),
        MembersNotice::TransitionEnded => {
            log::info!("the change of the server lines is complete: only the new lines count from now on");
        }
        MembersNotice::SilentVoter { server, limit_ms } => log::warn!(
            "server {server} accepts connections but sends no vote. It may be paused and hold the ensemble's data, so this empty \
             server does not form a new ensemble for up to {} s after its start. Resume server {server}, or stop it if it has no data",
            limit_ms / 1000
        ),
        MembersNotice::FormedWithout { server } => log::warn!(
            "this server leads a new, empty ensemble that has had no contact with server {server}. If that server is new too, start \
             it. If it belongs to an existing ensemble, there are now two with different data: {REMEDY}"
        ),
        MembersNotice::OtherLeader { server, lines } => log::error!(
            "there are two leaders: server {server} leads another ensemble, with other server lines and different data. If new \
             servers have formed one of the two, {REMEDY}. The lines of server {server}: {}",
            show(lines)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: the trial of docs/migration.md logs a needless warning, or lines that really differ log none.
    #[test]
    fn only_an_observers_own_line_may_be_missing_at_the_leader() {
        let parse = |text: &str| Ensemble::parse(&text.replace(' ', "\n")).expect(text);
        let check = |own: &str, leader_lines: &str, expected: bool| {
            let found = is_unlisted_observer(ServerId(9), &parse(own), &parse(leader_lines));
            assert_eq!(found, expected, "{own} against {leader_lines}");
        };
        let voters = "server.1=a:1:2 server.2=b:1:2";
        let trial = format!("{voters} server.9=z:1:2:observer");
        check(&trial, voters, true);
        check(&trial, &format!("{voters} version=100000000"), true);
        check(&format!("{voters} server.9=z:1:2"), voters, false);
        check(&trial, &format!("{voters} server.3=c:1:2"), false);
        check(&trial, &format!("{voters} server.9=y:1:2:observer"), false);
        check(&trial, "server.1=a:1:2 server.2=c:1:2", false);
    }
}
