//! The ensemble as this member sees it: its own state and the other members' replies. Pure.
//!
//! A link between two servers outweighs a probe of a client port, which may be closed to other members.

use super::probes::{ProbeRound, Resources};
use crate::metrics::snapshot::{Mode, QuorumStatus, StatusSnapshot, server_state};
use serde::Serialize;
use std::collections::BTreeSet;
use zkfast_config::version;
use zkfast_host::status::{
    cluster::{self, MemberStatus, State},
    obstacles::Obstacle,
};
use zkfast_wire::{Ensemble, ServerId, ensemble::Member};

/// One member.
#[derive(Debug, Default)]
pub(super) struct MemberView {
    pub(super) id: ServerId,
    pub(super) is_self: bool,
    /// Its role, or `looking`, `syncing`, `not connected`, `down` or `unknown`.
    pub(super) state: String,
    /// Why it did not reply.
    pub(super) problem: Option<String>,
    /// Transactions that it lacks.
    pub(super) behind: Option<u64>,
    host: String,
    is_observer: bool,
    version: Option<String>,
    zxid: Option<u64>,
    clients: Option<u64>,
    resources: Resources,
}

impl MemberView {
    pub(super) fn is_in_ensemble(&self) -> bool {
        ["leader", "follower", "observer"].contains(&self.state.as_str())
    }
}

/// A `Member` of `replies.d.ts`.
#[derive(Serialize)]
pub(super) struct MemberRow<'a> {
    id: i64,
    host: &'a str,
    /// By the configuration, whether the member runs or not.
    role: &'static str,
    state: &'a str,
    problem: Option<&'a str>,
    is_self: bool,
    /// `None` if unknown: a learner has a link only to its leader.
    is_linked: Option<bool>,
    behind: Option<u64>,
    queued_packets: Option<u64>,
    version: Option<&'a str>,
    zxid: Option<String>,
    clients: Option<u64>,
    resident_bytes: Option<u64>,
    disk_free_bytes: Option<u64>,
}

/// All members.
#[derive(Debug)]
pub(super) struct EnsembleView {
    pub(super) members: Vec<MemberView>,
    /// The members that lead or run standalone, by rising id.
    pub(super) leaders: Vec<ServerId>,
    /// Whether any member is seen to lead or to follow.
    pub(super) has_quorum: bool,
    /// How many more may fail. `None` without a quorum, or if it depends on members that cannot be asked.
    pub(super) failure_tolerance: Option<usize>,
    /// Why members could not lead, as this server and the others report it.
    pub(super) obstacles: Vec<Obstacle>,
}

impl EnsembleView {
    pub(super) fn of(status: &StatusSnapshot, quorum: &QuorumStatus, round: &ProbeRound) -> Self {
        let ensemble = Ensemble::parse(&quorum.membership).unwrap_or_default();
        let view = |member: &Member| MemberView {
            id: member.id,
            host: member.addresses.first().map(|address| address.host.clone()).unwrap_or_default(),
            is_observer: member.observer,
            ..match member.id == status.settings.server_id {
                true => own(status),
                false => other(status, quorum, member, round),
            }
        };
        let mut members: Vec<MemberView> = ensemble.members.iter().map(view).collect();
        let leader_zxid =
            members.iter().filter(|member| member.state == "leader").filter_map(|member| member.zxid).max();
        for member in members.iter_mut().filter(|member| member.is_in_ensemble() && member.state != "leader")
        {
            let zxid = if member.is_self { round.own_zxid.0 as u64 } else { member.zxid.unwrap_or_default() };
            member.behind = match status.mode {
                Mode::Leader => quorum
                    .learners
                    .iter()
                    .find(|learner| learner.server == member.id)
                    .and_then(|learner| learner.behind),
                _ => member.zxid.and(leader_zxid).map(|leader| cluster::lag(leader, zxid)),
            };
        }
        let tolerance = |counts_unknown: bool| {
            let is_up =
                |member: &MemberView| member.is_in_ensemble() || counts_unknown && member.state == "unknown";
            cluster::failure_tolerance(&ensemble, |id| {
                members.iter().any(|member| member.id == id && is_up(member))
            })
        };
        let leaders = leaders(quorum, round);
        Self {
            has_quorum: members.iter().any(MemberView::is_in_ensemble),
            failure_tolerance: tolerance(false)
                .filter(|least| Some(*least) == tolerance(true) && leaders.len() < 2),
            obstacles: [status.obstacles(), round.obstacles.clone()].concat(),
            leaders,
            members,
        }
    }

    /// The field `servers` of `/console/status`.
    pub(super) fn servers(&self, status: &StatusSnapshot, quorum: &QuorumStatus) -> Vec<MemberRow<'_>> {
        let leads = status.mode == Mode::Leader;
        let rows = self.members.iter().map(|member| {
            let link = quorum.links.iter().find(|link| link.server == Some(member.id));
            let is_linked = member.is_self || link.is_some();
            MemberRow {
                id: member.id.0,
                host: &member.host,
                role: if quorum.led_by == Some(member.id) {
                    "leader"
                } else {
                    learner_role(member.is_observer)
                },
                state: &member.state,
                problem: member.problem.as_deref(),
                is_self: member.is_self,
                is_linked: (is_linked || leads).then_some(is_linked),
                behind: member.behind,
                queued_packets: link.filter(|_| leads).map(|link| link.queued_packets),
                version: member.version.as_deref(),
                zxid: member.zxid.map(|zxid| format!("{zxid:#x}")),
                clients: member.clients,
                resident_bytes: member.resources.resident_bytes,
                disk_free_bytes: member.resources.disk_free_bytes,
            }
        });
        rows.collect()
    }
}

fn leaders(quorum: &QuorumStatus, round: &ProbeRound) -> Vec<ServerId> {
    let probed = round.others.iter().filter(|other| ["leader", "standalone"].contains(&other.role()));
    // A round from before a leader change still shows the old leader.
    let own = quorum.led_by.filter(|_| round.led_by == quorum.led_by);
    let all: BTreeSet<_> = probed.map(|other| other.target.id).chain(own).collect();
    all.into_iter().collect()
}

fn learner_role(is_observer: bool) -> &'static str {
    if is_observer { "observer" } else { "follower" }
}

fn own(status: &StatusSnapshot) -> MemberView {
    MemberView {
        is_self: true,
        state: server_state(status.mode, status.quorum.as_ref()).to_owned(),
        version: version::full().split(',').next().map(str::to_owned),
        zxid: Some(status.last_zxid.0 as u64),
        clients: Some(status.connections_open),
        resources: Resources {
            resident_bytes: Some(status.resident_bytes),
            disk_free_bytes: status.disks.iter().map(|disk| disk.free_bytes).min(),
        },
        ..MemberView::default()
    }
}

fn other(status: &StatusSnapshot, quorum: &QuorumStatus, member: &Member, round: &ProbeRound) -> MemberView {
    let probed = round.others.iter().find(|other| other.target.id == member.id);
    let own_state = server_state(status.mode, Some(quorum));
    let is_linked = quorum.links.iter().any(|link| link.server == Some(member.id));
    let state = match (own_state, probed.map(|probed| &probed.state)) {
        ("leader", Some(State::NotServing)) if is_linked => "syncing",
        ("leader", _) if is_linked => learner_role(member.observer),
        ("follower" | "observer", _) if quorum.led_by == Some(member.id) => "leader",
        (_, Some(State::Down(_))) => "down",
        (_, Some(State::NotServing)) => "looking",
        ("leader", _) if !(member.observer && quorum.has_observer_masters) => "not connected",
        _ => probed.map_or("unknown", MemberStatus::role),
    };
    let problem = |probed: &MemberStatus| match (&probed.target.address, probed.problem()?) {
        (Some(address), reason) => Some(format!("port {}: {reason}", address.port)),
        (None, reason) => Some(reason.to_owned()),
    };
    let serving = probed.and_then(MemberStatus::serving);
    MemberView {
        state: state.to_owned(),
        problem: probed.and_then(problem),
        version: serving.map(|serving| serving.version.clone()),
        zxid: serving.map(|serving| serving.zxid),
        clients: serving.map(|serving| serving.clients),
        resources: round.resources.get(&member.id).copied().unwrap_or_default(),
        ..MemberView::default()
    }
}
