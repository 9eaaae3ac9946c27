//! The settings, metrics and current time, which every part of the pipeline may read.

use super::options::{MemberOptions, PipelineOptions};
use crate::{
    memory::facts::SharedFacts,
    metrics::{MetricsRegistry, PipelineCounters, histogram::Histogram},
    runtime::{clock::Clock, departures::Departures, stage_times::Milestone},
};
use std::sync::Arc;
use zkfast_config::MemoryBudget;
use zkfast_wire::Zxid;

/// The `syncLimit` of a standalone server that sets none.
const STANDALONE_SYNC_LIMIT_TICKS: u64 = 5;

/// The context of the current turn. Only the main loop changes it.
pub(super) struct TurnContext {
    pub(super) options: PipelineOptions,
    pub(super) budget: MemoryBudget,
    /// For how long writes wait for a snapshot that makes no progress, milliseconds.
    pub(super) sync_limit_ms: u64,
    pub(super) clock: Clock,
    pub(super) counters: Arc<PipelineCounters>,
    /// The memory measurements that all threads share.
    pub(super) memory: Arc<SharedFacts>,
    /// The record of closed connections and ended sessions.
    pub(super) departures: Arc<Departures>,
    /// The server's clock at the start of this turn.
    pub(super) now_ms: u64,
    pub(super) now_ns: u64,
    /// The wall clock at the start of this turn, milliseconds since 1970.
    pub(super) wall_ms: i64,
    pub(super) registry: Arc<MetricsRegistry>,
    pub(super) is_member: bool,
    pub(super) leader_serves: bool,
}

impl TurnContext {
    /// Creates the context of a standalone server.
    pub(super) fn new(
        options: PipelineOptions,
        budget: MemoryBudget,
        clock: Clock,
        registry: Arc<MetricsRegistry>,
        departures: Arc<Departures>,
    ) -> Self {
        let sync_limit_ticks = match options.standalone_sync_limit_ticks {
            0 => STANDALONE_SYNC_LIMIT_TICKS,
            ticks => ticks,
        };
        Self {
            sync_limit_ms: sync_limit_ticks * u64::from(options.tick_ms),
            options,
            budget,
            clock,
            counters: registry.pipeline(),
            memory: Arc::clone(registry.memory_facts()),
            departures,
            now_ms: clock.now_ms(),
            now_ns: clock.now_ns(),
            wall_ms: clock.wall_ms(),
            registry,
            is_member: false,
            leader_serves: true,
        }
    }

    pub(super) fn set_member(&mut self, member: &MemberOptions) {
        self.is_member = true;
        self.leader_serves = member.leader_serves;
        self.sync_limit_ms = member.config.keys.tick_ms * member.config.keys.sync_limit_ticks;
        // If no flush ends for syncLimit, the disk counts as hung. The other half is left for the flush.
        let delay_ms = &mut self.options.flush_delay.delay_ms;
        *delay_ms = (*delay_ms).min(self.sync_limit_ms / 2);
        // A thread that busy-polls its lanes does not read the links.
        self.options.busy_polls = false;
    }

    pub(super) fn read_clocks(&mut self) {
        self.wall_ms = self.clock.wall_ms();
        self.now_ns = self.clock.now_ns();
        self.now_ms = Clock::ms_of(self.now_ns);
    }

    /// The memory that the writes missed by a paused server may use beyond their fixed limit: half of the
    /// free memory. It shrinks as the process grows, so those writes cannot take the process to its limit.
    pub(super) fn spare_bytes(&self) -> usize {
        let limit_bytes = self.budget.limit_bytes().unwrap_or(0);
        (limit_bytes.saturating_sub(self.memory.taken_bytes()) / 2) as usize
    }

    pub(super) fn set_serving(&self, is_serving: bool) {
        if self.is_member {
            self.registry.set_serving(is_serving);
        }
    }

    /// Publishes whether the leader of the new role accepts ClickHouse Keeper's writes.
    pub(super) fn offer_keeper_writes(&self, has_writes: bool) {
        if self.is_member {
            self.registry.keeper().set_writes(has_writes);
        }
    }

    /// Records for the slow request log that all transactions up to `through` have reached the milestone.
    pub(super) fn note_milestone(&self, milestone: Milestone, through: Zxid) {
        if let Some(stage_times) = &self.options.stage_times {
            stage_times.note(milestone, through, self.clock.now_ms());
        }
    }
}

/// Records the age of `count` transactions that were ordered at `time_ms`. A negative age is not counted: the
/// clocks of two machines may disagree.
pub(super) fn note_since(histogram: &Histogram, time_ms: i64, now_ms: i64, count: u64) {
    if let Ok(latency_ms) = u64::try_from(now_ms - time_ms) {
        histogram.record_many(latency_ms, count);
    }
}
