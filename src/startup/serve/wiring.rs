//! Builds the client cores and the pipeline, and the lanes between them. No thread starts here.

use super::{data::OpenedData, members};
use crate::{
    clients::{ClientCore, ClientCoreSetup, ClientInbox, EdgeConfig, EdgeShared, MovablePorts},
    metrics::MetricsRegistry,
    peers::{Ipv6First, LinkOptions, Links},
    pipeline::{MemberOptions, Pipeline, PipelineLanes, PipelineOptions, ReapPolicy, SnapshotPolicy},
    runtime::{
        audit::AuditSender,
        clock::Clock,
        lanes::{BellEnd, Doorbell, doorbell, lane},
        lease::Lease,
        stage_times::StageTimes,
    },
    startup::{member, state_page::LaneLength},
};
use std::sync::Arc;
use zkfast_config::{StartError, ensemble::reconfig::ReconfigRules, limits};
use zkfast_host::launch::{directories::refused, options::ServeOptions};
use zkfast_storage::{DataDirs, purge::PurgeMark};
use zkfast_tls::quorum::security::LinkSecurity;
use zkfast_tree::Tree;
use zkfast_wire::ServerId;

/// The state that a server's cores share.
pub(super) struct Wiring<'a> {
    pub(super) options: &'a ServeOptions,
    pub(super) dirs: &'a DataDirs,
    pub(super) registry: Arc<MetricsRegistry>,
    pub(super) ports: Arc<MovablePorts>,
    pub(super) clock: Clock,
    pub(super) lease: Arc<Lease>,
    pub(super) stage_times: Option<Arc<StageTimes>>,
    pub(super) audit: Option<AuditSender>,
    /// Wakes the pipeline.
    pub(super) bell: Doorbell,
    /// How far the log was purged.
    pub(super) purged: Arc<PurgeMark>,
}

/// The client cores, and the other ends of their lanes and inboxes.
#[derive(Default)]
pub(super) struct ClientCores {
    pub(super) cores: Vec<ClientCore>,
    pub(super) lanes: Vec<PipelineLanes>,
    pub(super) lane_lengths: Vec<[LaneLength; 2]>,
    /// For new connections and the AdminServer's requests.
    pub(super) inboxes: Vec<(ClientInbox, Doorbell)>,
}

/// With `--cores 1` the pipeline's thread is the client core too.
pub(super) fn client_core_count(options: &ServeOptions) -> usize {
    (options.cores - 1).max(1)
}

pub(super) fn busy_polls(options: &ServeOptions) -> bool {
    !options.overprovisioned && options.has_own_pipeline_thread()
}

impl Wiring<'_> {
    /// A client core that shares the pipeline's thread takes `bell_end`.
    pub(super) fn client_cores(
        &self,
        config: &EdgeConfig,
        shared: &Arc<EdgeShared>,
        tree: &mut Tree,
        bell_end: &mut Option<BellEnd>,
    ) -> Result<ClientCores, StartError> {
        let mut built = ClientCores::default();
        for index in 0..client_core_count(self.options) {
            let (core_bell, core_end) = if self.options.has_own_pipeline_thread() {
                doorbell().map_err(StartError::descriptors)?
            } else {
                (self.bell.clone(), bell_end.take().expect("there is one client core"))
            };
            let inbox = ClientInbox::default();
            built.inboxes.push((inbox.clone(), core_bell.clone()));
            let (submit, submissions) = lane(config.submit_lane_slots(), self.bell.clone());
            let (deliver, deliveries) = lane(limits::COMMIT_LANE_SLOTS, core_bell);
            let (touched, touches) = lane(limits::TOUCH_LANE_SLOTS, self.bell.clone());
            built.lane_lengths.push([Box::new(submit.watch()), Box::new(deliver.watch())]);
            built.lanes.push(PipelineLanes { touches, submissions, deliveries: deliver });
            let core = u16::try_from(index).expect("at most 63 client cores");
            let parts = ClientCoreSetup {
                index: core,
                config: config.clone(),
                inbox,
                reader: tree.reader_of(core),
                submissions: submit,
                touches: touched,
                deliveries,
                bell: core_end,
                counters: self.registry.core(index),
                shared: Arc::clone(shared),
            };
            built.cores.push(ClientCore::set_up(parts).map_err(StartError::descriptors)?);
        }
        Ok(built)
    }

    /// Builds the pipeline, and opens a member's quorum and election ports. `listening` receives a message when all ports are
    /// bound.
    pub(super) fn pipeline(
        &self,
        data: OpenedData,
        lanes: Vec<PipelineLanes>,
        security: Arc<LinkSecurity>,
        bell_end: Option<&BellEnd>,
        listening: std::sync::mpsc::Sender<()>,
    ) -> Result<Pipeline, StartError> {
        let OpenedData { tree, log, log_config, snapshots, member, .. } = data;
        let options = self.pipeline_options(snapshots);
        let counters = self.registry.pipeline();
        let (budget, frame_bytes) =
            (self.options.cfg.memory_limit.budget(), self.options.cfg.frame_bytes_limit);
        let (Some(settings), Some(data), Some(bell_end)) = (&self.options.ensemble, member, bell_end) else {
            let _ = listening.send(());
            return Ok(Pipeline::standalone(options, self.clock, tree, log, lanes, counters)
                .with_memory_budget(budget)
                .with_sync_limit(self.options.cfg.member.protocol.sync_limit_ticks));
        };
        let mut link_options =
            LinkOptions { security, ..LinkOptions::of(settings, frame_bytes) }.within(budget, frame_bytes);
        if self.options.cfg.prefers_ipv6 && !self.options.cfg.ipv4_only {
            link_options.names = Arc::new(Ipv6First);
        }
        let mut links = Links::open(link_options, bell_end).map_err(|error| member::refused(&error))?;
        links.set_observer_port(settings.keys.observer_master_port, &data.config.ensemble.members);
        let tick = std::time::Duration::from_millis(settings.keys.protocol.tick_ms);
        links.enable_probes(tick, Arc::clone(&self.registry));
        links.tell_when_listening(listening);
        let mut masters = settings.keys.observer_masters;
        masters.seed = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), settings.me);
        let member = MemberOptions {
            config: data.config,
            recovered: data.history,
            log: log_config,
            tree: data.tree,
            recovery: data.recovery,
            leader_serves: settings.keys.leader_serves,
            local_sessions: settings.keys.local_sessions.then_some(settings.keys.upgrades_local_sessions),
            read_only: settings.keys.read_only_mode,
            snapshot_size_factor: settings.keys.snapshot_size_factor,
            log_files: member::log_files(self.dirs).map_err(refused)?,
            purged: Arc::clone(&self.purged),
            board: Arc::clone(&self.registry),
        };
        let rules = ReconfigRules {
            standalone_enabled: self.options.cfg.standalone_enabled,
            multi_address: settings.keys.multi_address,
        };
        let listener = members::listener(&self.options.cfg, settings.me, &self.ports, &self.registry)
            .map_err(StartError::thread)?;
        let (clock, bell) = (self.clock, self.bell.clone());
        Ok(Pipeline::member_with_lines(options, member, links, clock, tree, log, lanes, bell, counters)
            .map_err(refused)?
            .with_memory_budget(budget)
            .with_health(data.health)
            .with_reconfig(rules, listener)
            .with_extensions(settings.keys.extensions)
            .with_observer_masters(settings.keys.observer_master_port.and(Some(masters))))
    }

    fn pipeline_options(&self, snapshots: SnapshotPolicy) -> PipelineOptions {
        let cfg = &self.options.cfg;
        PipelineOptions {
            server_id: cfg.server_id.unwrap_or(ServerId(1)),
            tick_ms: cfg.tick_ms,
            flush_warning_ms: cfg.flush_warning_ms,
            looks_out: busy_polls(self.options),
            reaping: ReapPolicy {
                interval_ms: cfg.container_check_interval_ms.into(),
                per_minute_max: cfg.container_deletes_per_minute_max.into(),
                never_used_ms: cfg.container_never_used_ms_max,
            },
            snapshots,
            dirs: self.dirs.clone(),
            pulse: Arc::clone(&self.lease),
            audit: self.audit.clone(),
            trail: self.stage_times.clone(),
        }
    }
}
