//! Builds the client cores and the pipeline, and the lanes between them. No thread starts here.

use super::{data::OpenedData, members};
use crate::{
    clients::{ClientCore, ClientInbox, CoreConfig, MovablePorts, SharedCoreState, core::CoreSetup},
    peers::{LinkOptions, Links, SystemNames},
    pipeline::{
        IntegrityOptions, MemberOptions, MemberSetup, Pipeline, PipelineLanes, PipelineOptions,
        PipelineSetup, ReapPolicy,
    },
    runtime::{
        handover::HandoverRequests,
        lanes::{BellEnd, Doorbell, doorbell, lane},
    },
    startup::{member, state_page::LaneLength},
};
use std::sync::Arc;
use zkfast_client::AddressPreference;
use zkfast_config::{StartError, ensemble::reconfig::ReconfigRules, limits};
use zkfast_host::launch::{directories::refused, options::ServeOptions};
use zkfast_storage::DataDirs;
use zkfast_tls::quorum::security::LinkSecurity;
use zkfast_tree::Tree;
use zkfast_wire::ServerId;

/// The state that a server's cores share.
pub(super) struct Wiring<'a> {
    pub(super) options: &'a ServeOptions,
    pub(super) dirs: &'a DataDirs,
    /// The settings of the client cores. The pipeline uses the same clock, audit log and stage times.
    pub(super) core_config: CoreConfig,
    pub(super) shared: Arc<SharedCoreState>,
    pub(super) handovers: Arc<HandoverRequests>,
    pub(super) ports: Arc<MovablePorts>,
    /// Wakes the pipeline.
    pub(super) bell: Doorbell,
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
    /// Builds the client cores. `bell_end` is the receiving end of the pipeline's eventfd, which a client
    /// core takes if it shares the pipeline's thread.
    pub(super) fn client_cores(
        &self,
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
            let (submit, submissions) = lane(self.core_config.submit_lane_slots(), self.bell.clone());
            let (deliver, deliveries) = lane(limits::COMMIT_LANE_SLOTS, core_bell);
            let (touched, touches) = lane(limits::TOUCH_LANE_SLOTS, self.bell.clone());
            built.lane_lengths.push([Box::new(submit.watch()), Box::new(deliver.watch())]);
            built.lanes.push(PipelineLanes { touches, submissions, deliveries: deliver });
            let core = u16::try_from(index).expect("at most 63 client cores");
            let setup = CoreSetup {
                index: core,
                config: self.core_config.clone(),
                shared: Arc::clone(&self.shared),
                reader: tree.reader_of(core),
                submissions: submit,
                touches: touched,
                deliveries,
            };
            built.cores.push(ClientCore::new(setup, inbox, core_end).map_err(StartError::descriptors)?);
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
        let OpenedData { tree, tree_config, log, snapshots, member, .. } = data;
        let member = if let (Some(options), Some(bell_end)) = (member, bell_end) {
            Some(self.member(options, security, bell_end, listening)?)
        } else {
            let _ = listening.send(());
            None
        };
        let cfg = &self.options.cfg;
        let options = PipelineOptions {
            server_id: cfg.server_id.unwrap_or(ServerId(1)),
            tick_ms: cfg.sessions.tick_ms,
            standalone_sync_limit_ticks: cfg.member.protocol.sync_limit_ticks,
            flush_warning_ms: cfg.storage.flush_warning_ms,
            flush_delay: cfg.storage.flush_delay,
            busy_polls: busy_polls(self.options),
            reaping: ReapPolicy {
                interval_ms: cfg.tree.container_check_interval_ms.into(),
                per_minute_max: cfg.tree.container_deletes_per_minute_max.into(),
                never_used_ms: cfg.tree.container_never_used_ms_max,
            },
            snapshots,
            dirs: self.dirs.clone(),
            lease: Arc::clone(&self.shared.lease),
            audit: self.core_config.reporting.audit.clone(),
            stage_times: self.core_config.reporting.stage_times.clone(),
        };
        Pipeline::new(PipelineSetup {
            options,
            budget: cfg.memory_limit.budget(),
            clock: self.core_config.clock,
            registry: Arc::clone(&self.shared.registry),
            tree,
            log,
            cores: lanes,
            reloads: self.shared.reloads.clone(),
            departures: Arc::clone(&self.shared.departures),
            handovers: Arc::clone(&self.handovers),
            integrity: Some(IntegrityOptions { auto_repair: cfg.storage.auto_repair, tree: tree_config }),
            member,
        })
        .map_err(refused)
    }

    fn member(
        &self,
        options: MemberOptions,
        security: Arc<LinkSecurity>,
        bell_end: &BellEnd,
        listening: std::sync::mpsc::Sender<()>,
    ) -> Result<MemberSetup<Links>, StartError> {
        let settings = self.options.ensemble.as_ref().expect("only a member has a member's data");
        let cfg = &self.options.cfg;
        let (budget, frame_bytes) = (cfg.memory_limit.budget(), cfg.limits.frame_bytes);
        let mut link_options =
            LinkOptions { security, ..LinkOptions::of(settings, frame_bytes) }.within(budget, frame_bytes);
        let preference = AddressPreference::of(cfg.listen.ipv4_only, cfg.listen.prefers_ipv6);
        link_options.names = Arc::new(SystemNames(preference));
        let mut links = Links::open(link_options, bell_end).map_err(|error| member::refused(&error))?;
        links.set_observer_port(settings.keys.observer_master_port, &options.config.ensemble.members);
        let tick = std::time::Duration::from_millis(settings.keys.protocol.tick_ms);
        links.enable_probes(tick, Arc::clone(&self.shared.registry));
        links.notify_when_listening(listening);
        Ok(MemberSetup {
            options,
            links,
            doorbell: self.bell.clone(),
            reconfig_rules: ReconfigRules {
                standalone_enabled: cfg.standalone_enabled,
                multi_address: settings.keys.multi_address,
            },
            members_listener: members::listener(cfg, settings.me, &self.ports, &self.shared.registry)
                .map_err(StartError::thread)?,
        })
    }
}
