//! Probes the other members for the console: frequently while a console is open, otherwise occasionally for the event list.
//!
//! A round probes each other member once. One round runs at a time, on a blocking thread, however many
//! browsers are open.

use crate::Service;
use crate::metrics::{MetricsRegistry, four_letter::Word};
use rustls::{ClientConfig, ClientConnection};
use serde::Serialize;
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};
use zkfast_client::four_letter_command_over;
use zkfast_config::Config;
use zkfast_host::status::{
    cluster::{self, MemberStatus, State, Target},
    obstacles::Obstacle,
};
use zkfast_wire::{Ensemble, ServerId, Zxid};

/// How long a member may take to reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The least time between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// The time between two rounds while no console is open. Apache's servers log a line for each probe.
const IDLE_PAUSE: Duration = Duration::from_secs(30);
/// If the last round is younger than `RECENT`, a request waits only `SHORT_WAIT` for the next round.
const RECENT: Duration = Duration::from_secs(5);
const SHORT_WAIT: Duration = Duration::from_millis(300);
/// The longest reply to `mntr` that is read.
const MNTR_BYTES_MAX: usize = 256 << 10;

/// The machine resources from a member's `mntr`.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Resources {
    pub(super) resident_bytes: Option<u64>,
    pub(super) disk_free_bytes: Option<u64>,
}

/// The replies of the other members.
#[derive(Debug, Default)]
pub(super) struct ProbeRound {
    ended: Option<Instant>,
    /// This server's last transaction when the others were asked.
    pub(super) own_zxid: Zxid,
    /// This server's leader at that time.
    pub(super) led_by: Option<ServerId>,
    pub(super) others: Vec<MemberStatus>,
    /// Why members could not lead, as the others report it.
    pub(super) obstacles: Vec<Obstacle>,
    pub(super) resources: BTreeMap<ServerId, Resources>,
}

/// The last round, and the signal that requests another.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    last: watch::Sender<Arc<ProbeRound>>,
    wanted: Notify,
}

impl Probes {
    /// Asks for a round, and does not wait for it.
    pub(crate) fn request(&self) {
        self.wanted.notify_one();
    }

    /// Returns the last round. If that is older than [`PAUSE`], it first waits a limited time for a new one.
    pub(super) async fn recent(&self) -> Arc<ProbeRound> {
        let mut rounds = self.last.subscribe();
        let age = rounds.borrow().ended.map_or(Duration::MAX, |ended| ended.elapsed());
        if age > PAUSE {
            self.request();
            let _ =
                timeout(if age < RECENT { SHORT_WAIT } else { 2 * REPLY_TIMEOUT }, rounds.changed()).await;
        }
        Arc::clone(&rounds.borrow())
    }

    /// Runs the rounds until the admin thread stops.
    pub(crate) async fn run(service: Arc<Service>) {
        let Service { probes, cfg, setup, .. } = &*service;
        let mut prober = Prober { cfg: cfg.clone(), registry: Arc::clone(&setup.registry), tls: None };
        loop {
            let is_wanted = timeout(IDLE_PAUSE, probes.wanted.notified()).await.is_ok();
            // A member that rejects probes logs a warning for each, so idle rounds skip it.
            let last = Arc::clone(&probes.last.borrow());
            let unknown =
                last.others.iter().filter(|other| !is_wanted && matches!(other.state, State::Unknown(_)));
            let skipped = unknown.cloned().collect();
            let round = tokio::task::spawn_blocking(move || (prober.round(skipped, is_wanted), prober));
            let Ok((round, returned_prober)) = round.await else { return };
            prober = returned_prober;
            probes.last.send_replace(Arc::new(round));
            tokio::time::sleep(PAUSE).await;
        }
    }
}

struct Prober {
    cfg: Config,
    registry: Arc<MetricsRegistry>,
    /// This server's own certificate, for members whose client port speaks TLS only.
    tls: Option<Arc<ClientConfig>>,
}

impl Prober {
    /// Probes all other members except `skipped`, which keep their last state.
    fn round(&mut self, mut skipped: Vec<MemberStatus>, wants_resources: bool) -> ProbeRound {
        let cfg = &self.cfg;
        let status = self.registry.status(Word::Ruok);
        let led_by = status.quorum.as_ref().and_then(|quorum| quorum.led_by);
        let committed = status.quorum.and_then(|quorum| Ensemble::parse(&quorum.membership).ok());
        let ensemble =
            committed.filter(|found| !found.members.is_empty()).unwrap_or_else(|| cfg.ensemble.clone());
        let mut targets = cluster::targets_of(cfg, &ensemble);
        // Drop a skipped member that was removed, and probe one whose address has changed.
        skipped.retain(|other| targets.contains(&other.target));
        targets.retain(|target| {
            Some(target.id) != cfg.server_id && skipped.iter().all(|other| other.target.id != target.id)
        });
        if self.tls.is_none() && targets.iter().any(|target| target.is_tls) {
            self.tls = zkfast_tls::client_config(&cfg.member.tls.as_client, false).ok();
        }
        let own_zxid = status.last_zxid;
        let (found, obstacles) =
            cluster::survey_members(&ensemble, targets, self.tls.as_ref(), REPLY_TIMEOUT);
        let observes = self.registry.server_state() == "observer";
        let mut others = if observes { found.with_proven_quorum() } else { found }.members;
        if others.iter().any(|other| matches!(other.state, State::Unknown(_))) {
            // The certificate may have been renewed.
            self.tls = None;
        }
        self.note_events(&others);
        // Assume that the others have this server's `4lw.commands.whitelist`.
        let asks_mntr = wants_resources && cfg.whitelist.allows("mntr");
        let deadline = Instant::now() + REPLY_TIMEOUT;
        let serving = others.iter().filter(|other| asks_mntr && other.serving().is_some());
        let resources = serving
            .filter_map(|other| Some((other.target.id, self.resources(&other.target, deadline)?)))
            .collect();
        others.extend(skipped);
        ProbeRound { ended: Some(Instant::now()), own_zxid, led_by, others, obstacles, resources }
    }

    /// Adds the members that went down or came back to the event list. A member with a quorum link to this
    /// server is left out, because the link is more reliable than a probe.
    fn note_events(&self, others: &[MemberStatus]) {
        let (now, mut events) = (Instant::now(), self.registry.events());
        let leader = events.leader();
        if leader.is_some() && leader == self.cfg.server_id {
            return;
        }
        for other in others.iter().filter(|other| Some(other.target.id) != leader) {
            match &other.state {
                State::Down(reason) => {
                    events.note_absent(now, other.target.id, &format!("is down: {reason}"))
                }
                _ if other.is_in_ensemble() => events.note_present(now, other.target.id),
                _ => {}
            }
        }
    }

    fn resources(&self, target: &Target, deadline: Instant) -> Option<Resources> {
        let left = deadline.checked_duration_since(Instant::now())?;
        let socket = cluster::connect(target.address.as_ref()?, deadline).ok()?;
        let tls = match target.is_tls {
            true => {
                Some(ClientConnection::new(self.tls.clone()?, socket.peer_addr().ok()?.ip().into()).ok()?)
            }
            false => None,
        };
        let reply = four_letter_command_over(socket, tls, "mntr", left, MNTR_BYTES_MAX).ok()?;
        let number = |name: &str| {
            reply.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('\t')?.parse().ok())
        };
        let disks = ["zk_data_disk_free_bytes", "zk_log_disk_free_bytes"].into_iter().filter_map(number);
        Some(Resources { resident_bytes: number("zk_resident_bytes"), disk_free_bytes: disks.min() })
    }
}
