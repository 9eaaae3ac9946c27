//! The console's view of the ensemble: this server's own state, combined with the probes of the other
//! members.
//!
//! A quorum link is better evidence than a probe of a client port, which may be closed to other members.

use super::probes::{ProbeRound, Resources};
use crate::metrics::snapshot::{Mode, QuorumStatus, StatusSnapshot, server_state};
use serde::{Serialize, Serializer};
use std::collections::BTreeSet;
use zkfast_config::version;
use zkfast_host::status::{
    cluster::{self, MemberStatus, State},
    obstacles::Obstacle,
};
use zkfast_wire::{Ensemble, ServerId, ensemble::Member};

/// A `Member` of `replies.d.ts`.
#[derive(Debug, Default, Serialize)]
pub(super) struct MemberView {
    pub(super) id: i64,
    host: String,
    /// The role by the configuration, whether the member runs or not.
    role: &'static str,
    /// The current role, or `looking`, `syncing`, `not connected`, `down` or `unknown`.
    pub(super) state: String,
    /// The reason why the member did not reply to the probe.
    pub(super) problem: Option<String>,
    pub(super) is_self: bool,
    /// Whether this server has a link to the member. `None` if unknown: a learner has one only to its leader.
    is_linked: Option<bool>,
    /// The number of transactions that the member lacks.
    pub(super) behind: Option<u64>,
    queued_packets: Option<u64>,
    version: Option<String>,
    #[serde(serialize_with = "hexadecimal")]
    zxid: Option<u64>,
    clients: Option<u64>,
    #[serde(flatten)]
    resources: Resources,
}

impl MemberView {
    pub(super) fn is_in_ensemble(&self) -> bool {
        ["leader", "follower", "observer"].contains(&self.state.as_str())
    }
}

fn hexadecimal<S: Serializer>(zxid: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    zxid.map(|zxid| format!("{zxid:#x}")).serialize(serializer)
}

/// All members, and the health of the ensemble.
#[derive(Debug)]
pub(super) struct EnsembleView {
    pub(super) members: Vec<MemberView>,
    /// The members that lead or run standalone, by rising id.
    pub(super) leaders: Vec<ServerId>,
    /// Whether any member is seen to lead or to follow.
    pub(super) has_quorum: bool,
    /// How many more voters may fail. `None` without a quorum, or if it depends on members that cannot be
    /// probed.
    pub(super) failure_tolerance: Option<usize>,
    /// Why members could not lead, as this server and the others report it.
    pub(super) obstacles: Vec<Obstacle>,
}

impl EnsembleView {
    pub(super) fn of(status: &StatusSnapshot, quorum: &QuorumStatus, round: &ProbeRound) -> Self {
        let ensemble = Ensemble::parse(&quorum.membership).unwrap_or_default();
        let leads = status.mode == Mode::Leader;
        let view = |member: &Member| {
            let is_self = member.id == status.settings.server_id;
            let link = quorum.links.iter().find(|link| link.server == Some(member.id));
            let is_linked = is_self || link.is_some();
            MemberView {
                id: member.id.0,
                host: member.addresses.first().map(|address| address.host.clone()).unwrap_or_default(),
                role: if quorum.led_by == Some(member.id) { "leader" } else { learner_role(member.observer) },
                is_self,
                is_linked: (is_linked || leads).then_some(is_linked),
                queued_packets: link.filter(|_| leads).map(|link| link.queued_packets),
                ..if is_self { own_view(status) } else { probed_view(status, quorum, member, round) }
            }
        };
        let mut members: Vec<MemberView> = ensemble.members.iter().map(view).collect();
        let leader_zxid =
            members.iter().filter(|member| member.state == "leader").filter_map(|member| member.zxid).max();
        for member in members.iter_mut().filter(|member| member.is_in_ensemble() && member.state != "leader")
        {
            let zxid = if member.is_self { round.own_zxid.0 as u64 } else { member.zxid.unwrap_or_default() };
            member.behind = if leads {
                let learner = quorum.learners.iter().find(|learner| learner.server.0 == member.id);
                learner.and_then(|learner| learner.behind)
            } else {
                member.zxid.and(leader_zxid).map(|leader| cluster::lag(leader, zxid))
            };
        }
        let tolerance = |counts_unknown: bool| {
            let is_up =
                |member: &MemberView| member.is_in_ensemble() || counts_unknown && member.state == "unknown";
            cluster::failure_tolerance(&ensemble, |id| {
                members.iter().any(|member| member.id == id.0 && is_up(member))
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

fn own_view(status: &StatusSnapshot) -> MemberView {
    MemberView {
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

fn probed_view(
    status: &StatusSnapshot,
    quorum: &QuorumStatus,
    member: &Member,
    round: &ProbeRound,
) -> MemberView {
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
