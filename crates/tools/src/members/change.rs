//! `zkfast members add`, `promote` and `remove`: probes the members, checks the change, sends the reconfig,
//! and waits until the servers have their new roles.

use super::{
    arguments::{ChangeOptions, server_line},
    plan::{self, MemberRequest},
    session::{EnsembleSession, POLL_INTERVAL},
};
use crate::{
    error::ToolError,
    files::output::Printer,
    spinner::spinner,
    status::cluster_status::indented_lines,
    text::{json::compact, table::print},
};
use serde::Serialize;
use std::{
    env,
    io::{self, Write},
    thread,
    time::{Duration, Instant},
};
use zkfast_config::version;
use zkfast_host::{
    installation::known_members::servers_of_mixed_lines,
    status::cluster::{Cluster, MemberStatus, State},
    text::{printable, shell_word},
};
use zkfast_wire::{Ensemble, ErrorCode, ServerId};

/// Why a reconfig has failed.
enum ChangeError {
    /// The leader has refused the reconfig.
    Refused(ErrorCode),
    /// The reconfig may or may not have been committed.
    Unknown(ToolError),
}

impl ChangeError {
    fn explain(self, after: &Ensemble) -> ToolError {
        match self {
            Self::Refused(code) => nothing_changed(&plan::explain(code, after)),
            Self::Unknown(error) => error,
        }
    }
}

fn nothing_changed(reason: &str) -> ToolError {
    ToolError::Failed(format!("{reason}. Nothing was changed"))
}

/// Refuses a change after which only some lines have a client port, unless that was so before.
fn check_client_ports(before: &Ensemble, after: &Ensemble) -> Result<(), ToolError> {
    if let Some(id) = plan::lacks_client_port(before, after) {
        return Err(nothing_changed(&format!(
            "the line of server {id} has no client port. Add ;PORT, and put the line in quotes, or the shell cuts it off \
             there. --force takes it as it is"
        )));
    }
    let (None, Some(servers)) = (servers_of_mixed_lines(before), servers_of_mixed_lines(after)) else {
        return Ok(());
    };
    let refusal = format!(
        "only some server lines would have a plain client port, so Curator clients would use only {servers}. \
         To change the ports of all lines, name all members in one command. --force accepts mixed lines, and \
         skips the other checks too"
    );
    if before.members.iter().any(|member| member.client.is_some()) {
        return Err(nothing_changed(&refusal));
    }
    let words = env::args_os().skip(1).map(|word| {
        let word = word.to_string_lossy();
        shell_word(&server_line(&word).map_or_else(|_| word.to_string(), |line| line.without_plain_port()))
    });
    Err(ToolError::Failed(format!(
        "{refusal}. To leave the port to clientPort in zoo.cfg, as the other servers do, run: zkfast {}\n\
         Nothing was changed",
        words.collect::<Vec<_>>().join(" ")
    )))
}

#[derive(Serialize)]
struct ChangeJson {
    outcome: &'static str,
    members: Vec<MemberJson>,
}

#[derive(Serialize)]
struct MemberJson {
    id: i64,
    voter: bool,
    line: String,
}

pub(super) fn run(request: MemberRequest<'_>, options: &ChangeOptions) -> Result<(), ToolError> {
    let (outcome, ensemble) = carry_out(request, options)?;
    if options.format.is_json() {
        let members = ensemble.members.iter().map(|member| MemberJson {
            id: member.id.0,
            voter: !member.observer,
            line: member.to_string(),
        });
        print(&(compact(&ChangeJson { outcome, members: members.collect() }) + "\n"));
    }
    Ok(())
}

/// Returns a word for the outcome, and the members after the change.
fn carry_out(
    request: MemberRequest<'_>,
    options: &ChangeOptions,
) -> Result<(&'static str, Ensemble), ToolError> {
    let progress = spinner("checking the members");
    let (session, before) =
        EnsembleSession::open(&options.access, options.access.connection.admin_digest()?)?;
    let wanted = request.applied_to(&before).map_err(|reason| nothing_changed(&reason))?;
    let mut change = MemberChange { before: session.probe(&before), session, options, progress };
    let after = change.decide(request, wanted)?;
    if plan::has_same_members(&before, &after.ensemble) {
        change.report(&format!("Nothing to change. The members are\n{}", indented_lines(&before)));
        return Ok(("unchanged", before));
    }
    change.report(&plan::describe(&change.before, &after));
    // The ensemble has a quorum now. If the probes cannot confirm that, leave the check to the leader.
    if !options.force && plan::may_have_quorum(&change.before) && !plan::may_have_quorum(&after) {
        return Err(nothing_changed(
            "the voters that are up would be no quorum. Start those that are down, or remove them first",
        ));
    }
    let own_version = version::full().split(',').next().unwrap_or_default();
    if let Some((id, version)) =
        plan::voter_of_other_build(&change.before, &after, own_version).filter(|_| !options.force)
    {
        return Err(nothing_changed(&format!(
            "server {id} runs another build of zkfast, {}. One without reconfig would stop voting. Finish the upgrade first, or add --force",
            printable(version)
        )));
    }
    if options.dry_run {
        change.report("Dry run: nothing was changed.\n");
        return Ok(("planned", after.ensemble));
    }
    change.progress.stage("changing the members", None);
    let deadline = change.deadline();
    let committed = change.commit(&after, deadline)?;
    change.report(&format!("Committed configuration {:x}.\n", committed.version));
    change.report(&change.next_steps(&after));
    change.await_roles(&after, deadline)?;
    change.report("Done.\n");
    Ok(("committed", committed))
}

struct MemberChange<'a> {
    session: EnsembleSession,
    options: &'a ChangeOptions,
    before: Cluster,
    progress: Printer,
}

impl MemberChange<'_> {
    /// Prints a step. With JSON, standard output has the result alone.
    fn report(&self, text: &str) {
        self.progress.bar.suspend(|| {
            if self.options.format.is_json() {
                let _ = io::stderr().write_all(text.as_bytes());
            } else {
                print(text);
            }
        });
    }

    fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_secs(self.options.timeout.into())
    }

    /// The current state of the members of `wanted`. A server whose ports will change is probed at its old ports.
    fn probe_wanted(&self, wanted: &Ensemble) -> Cluster {
        let mut probed = wanted.clone();
        for line in &mut probed.members {
            if let Some(old) = plan::old_line_on_same_host(&self.before.ensemble, line) {
                (line.client, line.secure) = (old.client.clone(), old.secure.clone());
            }
        }
        Cluster { ensemble: wanted.clone(), ..self.session.probe(&probed) }
    }

    /// Checks the change, makes new servers that are not running observers, and waits until new voters have
    /// caught up. Returns the new membership with the current state of each member.
    fn decide(&mut self, request: MemberRequest<'_>, mut wanted: Ensemble) -> Result<Cluster, ToolError> {
        let mut after = self.probe_wanted(&wanted);
        if self.options.force {
            return Ok(after);
        }
        let before = &self.before.ensemble;
        check_client_ports(before, &wanted)?;
        let moved = wanted.members.iter().filter(|new| plan::old_line_on_same_host(before, new).is_none());
        if let Some(id) = moved.map(|new| new.id).find(|id| self.before.serves(*id) && !after.serves(*id)) {
            return Err(nothing_changed(&format!(
                "server {id} still runs on its old host. Stop it first, or give the new server another id"
            )));
        }
        for new in
            after.members.iter().filter(|new| before.member(new.target.id).is_none() && new.is_in_ensemble())
        {
            if let Some(leader) = self.session.other_leader(&new.target, before) {
                return Err(nothing_changed(&format!(
                    "server {} belongs to a second ensemble, which server {leader} leads and which has other data. New servers form \
                     one if they start while the members are unreachable. Stop them all, move their version-2 directories aside, \
                     and start them again",
                    new.target.id
                )));
            }
        }
        let is_absent = |id: &ServerId| after.member(*id).is_none_or(|member| member.problem().is_some());
        let mut observers = plan::new_voters(before, &wanted);
        observers.retain(|id| request.leaves_role_open(*id) && is_absent(id));
        wanted.set_observers(&observers, true);
        for member in &mut after.members {
            member.target.is_observer |= observers.contains(&member.target.id);
        }
        let voters = plan::new_voters(before, &wanted);
        if voters.is_empty() {
            Ok(Cluster { ensemble: wanted, ..after })
        } else {
            self.await_catch_up(&wanted, &voters)
        }
    }

    /// Waits until each of `voters` has applied all that was committed just before its probe.
    fn await_catch_up(&mut self, wanted: &Ensemble, voters: &[ServerId]) -> Result<Cluster, ToolError> {
        let (deadline, mut has_reported) = (self.deadline(), false);
        loop {
            self.session.committed_config(deadline)?;
            let zxid = self.session.last_zxid();
            // Give the learners time to reach `zxid`. Under load they always lag a little.
            thread::sleep(POLL_INTERVAL);
            let after = self.probe_wanted(wanted);
            let mut new = after.members.iter().filter(|member| voters.contains(&member.target.id));
            let late =
                new.find_map(|member| Some((member, plan::not_caught_up(member, zxid.0.cast_unsigned())?)));
            let Some((member, reason)) = late else { return Ok(after) };
            let id = member.target.id;
            if member.problem().is_some() || self.options.dry_run || Instant::now() >= deadline {
                return Err(nothing_changed(&format!(
                    "server {id} has not caught up: {reason}. As a voter it would count as a failed one. Repeat the command when \
                     it serves, or add --force"
                )));
            }
            if !std::mem::replace(&mut has_reported, true) {
                self.report(&format!("Waiting for server {id}: {reason}.\n"));
            }
        }
    }

    /// Commits the reconfig. If the leader refuses it because the new quorum needs a promoted observer,
    /// promotes that in several steps.
    fn commit(&mut self, after: &Cluster, deadline: Instant) -> Result<Ensemble, ToolError> {
        let (before, wanted) = (self.before.ensemble.clone(), &after.ensemble);
        let mut promoted = plan::new_voters(&before, wanted);
        promoted.retain(|id| after.member(*id).is_some_and(|member| member.role() == "observer"));
        let is_member = |id: &ServerId| before.member(*id).is_some();
        match self.send(&before, wanted, deadline) {
            Err(ChangeError::Refused(ErrorCode::NEW_CONFIG_NO_QUORUM))
                if !promoted.is_empty() && plan::may_have_quorum(after) =>
            {
                // A server may observe without being a member. Add it as an observer first, because only a
                // member can be removed.
                let mut observing = before.clone();
                let non_members =
                    wanted.members.iter().filter(|new| promoted.contains(&new.id) && !is_member(&new.id));
                non_members.for_each(|line| observing.insert(line.clone()));
                observing.set_observers(&promoted, true);
                if !plan::has_same_members(&before, &observing) {
                    observing =
                        self.send(&before, &observing, deadline).map_err(|error| error.explain(wanted))?;
                }
                self.promote_by_removal(&observing, wanted, &promoted, deadline)
            }
            outcome => outcome.map_err(|error| error.explain(wanted)),
        }
    }

    /// Promotes observers by removing them, and then adding them as voters. The leader does not count an
    /// observer towards the new quorum, because it acknowledges nothing. A removed server continues as a
    /// non-voting follower, which does acknowledge.
    fn promote_by_removal(
        &mut self,
        before: &Ensemble,
        wanted: &Ensemble,
        promoted: &[ServerId],
        deadline: Instant,
    ) -> Result<Ensemble, ToolError> {
        self.report("The new quorum needs a server that only observes. It is removed, so that it follows, and then added as a voter.\n",
        );
        let mut without = before.clone();
        without.retain(|id| !promoted.contains(&id));
        let without = self.send(before, &without, deadline).map_err(|error| error.explain(wanted))?;
        let reason = loop {
            match self.send(&without, wanted, deadline) {
                Ok(committed) => return Ok(committed),
                Err(ChangeError::Refused(ErrorCode::NEW_CONFIG_NO_QUORUM)) if Instant::now() < deadline => {
                    thread::sleep(POLL_INTERVAL);
                }
                Err(ChangeError::Refused(code)) => break plan::explain(code, wanted),
                Err(ChangeError::Unknown(error)) => return Err(error),
            }
        };
        Err(ToolError::Failed(match self.send(&without, before, self.deadline()) {
            Ok(_) => format!("{reason}. The server is an observer again"),
            Err(_) => {
                format!("{reason}. The observer is still removed: add it again with zkfast members add")
            }
        }))
    }

    /// Sends the reconfig from `before` to `after`. The request names the version, so it can be repeated when
    /// its reply is lost.
    fn send(
        &mut self,
        before: &Ensemble,
        after: &Ensemble,
        deadline: Instant,
    ) -> Result<Ensemble, ChangeError> {
        loop {
            let code = match self.session.reconfig(plan::reconfig_request(before, after)) {
                Ok(Some(committed)) => return Ok(committed),
                Ok(None) => None,
                Err(error) => error.code(),
            };
            match code {
                None
                | Some(
                    ErrorCode::BAD_VERSION
                    | ErrorCode::RECONFIG_IN_PROGRESS
                    | ErrorCode::SESSION_EXPIRED
                    | ErrorCode::SESSION_MOVED,
                ) => {}
                Some(code) => return Err(ChangeError::Refused(code)),
            }
            self.session.add_servers(after);
            let now = self.session.committed_config(deadline).map_err(ChangeError::Unknown)?;
            // The reconfig was committed although its reply was lost.
            if plan::has_same_members(&now, after) && now.version != before.version {
                return Ok(now);
            }
            if now.version != before.version || code == Some(ErrorCode::BAD_VERSION) {
                return Err(ChangeError::Refused(ErrorCode::BAD_VERSION));
            }
            if Instant::now() >= deadline {
                return Err(ChangeError::Unknown(ToolError::Failed(format!(
                    "{}. This change may still be committed: look at zkfast members list",
                    code.map_or("the leader did not reply in time".to_owned(), |code| plan::explain(
                        code, after
                    ))
                ))));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until the servers that served before do so again, at their new ports and in their new roles.
    fn await_roles(&mut self, after: &Cluster, deadline: Instant) -> Result<(), ToolError> {
        // Servers that were down are not probed: each could cost a timeout.
        let mut awaited = after.ensemble.clone();
        awaited.retain(|id| after.serves(id));
        // Require a visible leader only if every member can be probed.
        let is_unknown = |member: &MemberStatus| matches!(member.state, State::Unknown(_));
        let sees_all = self.before.leader().is_some() && !after.members.iter().any(is_unknown);
        self.session.add_servers(&after.ensemble);
        loop {
            let now = self.session.probe(&awaited);
            let has_role = |member: &&MemberStatus| {
                member.is_in_ensemble() && (member.role() == "observer") == member.target.is_observer
            };
            // Waiting does not help with a port that this session cannot use.
            let (unreachable, others): (Vec<_>, Vec<_>) =
                now.members.iter().partition(|member| member.target.is_tls && !self.session.has_tls());
            let missing = match others.into_iter().find(|member| !has_role(member)) {
                Some(MemberStatus { target, state: State::Unknown(reason) }) => {
                    format!("server {} cannot be asked for its role: {reason}", target.id)
                }
                Some(late) => format!(
                    "server {} does not have its new role and ports yet: {}",
                    late.target.id,
                    late.problem().unwrap_or(late.role())
                ),
                None if let Some(member) = unreachable.first() => {
                    return Err(ToolError::Failed(format!(
                        "the change is committed, but server {} cannot be asked for its role, because it has only a TLS port. \
                         Check it with zkfast members list, using --ca and a TLS port in --server",
                        member.target.id
                    )));
                }
                None if sees_all && now.leader().is_none() => "no voter leads yet".to_owned(),
                None if self.session.committed_config(Instant::now()).is_err() => {
                    "no server accepts a session yet".to_owned()
                }
                None => return Ok(()),
            };
            if Instant::now() >= deadline {
                return Err(ToolError::Failed(format!(
                    "the change is committed, but {missing}. Look at the servers' logs, and at zkfast members list"
                )));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// The remaining manual steps for the operator.
    fn next_steps(&self, after: &Cluster) -> String {
        let (before, wanted) = (&self.before.ensemble, &after.ensemble);
        let mut text = String::new();
        for id in plan::removed(before, wanted).map(|old| old.id) {
            if self.before.member(id).is_some_and(|old| !matches!(old.state, State::Down(_))) {
                text += &format!(
                    "Server {id} serves its clients until you stop it. Take it out of their connect strings.\n"
                );
            }
        }
        let mut absent: Vec<_> =
            wanted.members.iter().filter(|new| plan::old_line_on_same_host(before, new).is_none()).collect();
        absent.retain(|new| !after.serves(new.id));
        if absent.is_empty() {
            return text;
        }
        let ids: Vec<_> = absent.iter().map(|new| new.id.to_string()).collect();
        text += &format!(
            "Start server {} with an empty data directory, its id in the file myid, and another member's zoo.cfg. In that copy, \
             replace the server, dynamicConfigFile and clientPort lines by\n  reconfigEnabled=true\n  standaloneEnabled=false\n",
            ids.join(" and server ")
        );
        if absent.iter().any(|new| !new.has_client_port()) {
            text += &format!("  {}\n", self.session.port_setting());
        }
        text += &indented_lines(wanted);
        let observers: Vec<_> =
            absent.iter().filter(|new| new.observer).map(|new| new.id.to_string()).collect();
        if !observers.is_empty() {
            text +=
                &format!("An observer gets its vote with: zkfast members promote {}\n", observers.join(" "));
        }
        text
    }
}
