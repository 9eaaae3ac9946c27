//! Refuses writes that grow the tree when the tree is full.
//!
//! The decision depends on the tree's content, and on the smallest limit for the tree among the voters. A
//! follower must apply whatever is committed, so it [reports](super::report) its limit, and the leader obeys
//! the smallest. An observer's limit refuses nothing: see `peers/capacity.rs`.
//!
//! A server's limit is the tree's share. It is lower while watches use a part of that share, and while the
//! [gauge](super::gauge) shows a full memory.

use super::{brake::TRICKLE_RATE, report::MemoryReport};
use crate::metrics::PipelineCounters;
use std::{collections::BTreeMap, sync::Arc};
use zkfast_config::MemoryBudget;
use zkfast_tree::Tree;
use zkfast_wire::{ErrorCode, Request, ServerId};

/// The error code of a refused write.
pub(in crate::pipeline) const REFUSAL: ErrorCode = ErrorCode::QUOTA_EXCEEDED;

/// A smaller tree is not the cause of a full memory, so it may still grow.
const LOWERED_BYTES_MIN: u64 = 4 << 20;

/// The least time between two warnings of a voter's slow snapshot, milliseconds.
const WARNING_MS: u64 = 60_000;

/// Owns the decision which writes are refused.
#[derive(Debug)]
pub(in crate::pipeline) struct MemoryGuard {
    budget: MemoryBudget,
    own: MemoryReport,
    /// Whether the tree is full only because of this server's watches and connections.
    are_watches_cause: bool,
    is_voter: bool,
    /// On a leader: the other voters' reports, and when their lowered limits end. A share holds while its
    /// voter is down, because the tree must fit when it is back.
    reports: BTreeMap<ServerId, (MemoryReport, u64)>,
    /// The smallest limit, and the voter that has it unless that is this server.
    limit: (u64, Option<ServerId>),
    is_full: bool,
    /// The state that the log and the metric show. It ends a 32nd below the limit, so that it does not flap.
    is_reported_full: bool,
    next_warning_ms: u64,
    counters: Arc<PipelineCounters>,
}

impl MemoryGuard {
    pub(in crate::pipeline) fn new(budget: MemoryBudget, counters: Arc<PipelineCounters>) -> Self {
        let (reports, limit) = (BTreeMap::new(), (u64::MAX, None));
        let mut this = Self {
            budget,
            own: MemoryReport::default(),
            are_watches_cause: false,
            is_voter: true,
            reports,
            limit,
            is_full: false,
            is_reported_full: false,
            next_warning_ms: 0,
            counters,
        };
        this.set_budget(budget);
        this
    }

    pub(in crate::pipeline) fn set_budget(&mut self, budget: MemoryBudget) {
        self.budget = budget;
        self.own = MemoryReport {
            share: budget.limit_bytes().map(|_| budget.tree_bytes()),
            ..MemoryReport::default()
        };
        self.counters.memory.limit_bytes.set(budget.limit_bytes().unwrap_or(0));
        self.find_limit();
    }

    /// Takes the results of this server's measurement: the gauge's limit for the tree, and the brake's
    /// credit.
    pub(in crate::pipeline) fn note_own(&mut self, by_gauge: Option<u64>, credit: Option<u64>) {
        let lent = self.counters.memory.lent_bytes.get();
        let by_watches = self.budget.tree_bytes().saturating_sub(lent);
        let lowered = by_watches.min(by_gauge.unwrap_or(u64::MAX)).max(LOWERED_BYTES_MIN);
        self.own.lowered = (lent > 0 || by_gauge.is_some()).then_some(lowered);
        let is_cause = by_gauge.is_none()
            && lent > 0
            && self.is_voter
            && self.counters.memory.tree_bytes.get() >= lowered;
        if is_cause && !self.are_watches_cause {
            log::warn!(
                "the watches and connections of this server take {} MiB of the tree's share, so writes that add data are \
                 refused. No data is lost. Close the session with the most watches, or raise the memory limit",
                lent >> 20
            );
        }
        self.are_watches_cause = is_cause;
        self.own.credit = credit;
        self.find_limit();
    }

    /// The report for this server's leader.
    pub(in crate::pipeline) fn report(&self) -> MemoryReport {
        if self.is_voter { self.own } else { MemoryReport::default() }
    }

    /// Whether any write may be refused now.
    pub(in crate::pipeline) const fn is_refusing(&self) -> bool {
        self.is_full
    }

    /// Whether a write is refused if it is valid.
    #[inline]
    pub(in crate::pipeline) fn lacks_room_for(&self, tree: &Tree, request: &Request<'_>) -> bool {
        self.is_full && (tree.grows_on_success(request) || self.cannot_allocate(tree, request))
    }

    /// A tree is far above its limit when a process is nearly out of memory. What a write frees outside the
    /// heap may then be unusable, so it does not pay for what the write allocates there.
    fn cannot_allocate(&self, tree: &Tree, request: &Request<'_>) -> bool {
        tree.memory_bytes() / 32 * 31 > self.limit.0 && tree.allocates_outside_heap(request)
    }

    /// Whether a learner, which cannot validate a write, answers it with [`REFUSAL`]; if so, it is counted.
    #[inline]
    pub(in crate::pipeline) fn refuses(&self, tree: &Tree, request: &Request<'_>) -> bool {
        let is_refused = self.is_full && tree.would_grow(request);
        self.count_refusal(is_refused);
        is_refused
    }

    pub(in crate::pipeline) fn count_refusal(&self, is_refused: bool) {
        self.counters.memory.refusals.add(is_refused.into());
    }

    /// Compares the tree's size with the limit. Called once a turn, before requests are taken.
    pub(in crate::pipeline) fn watch_tree(&mut self, tree_bytes: u64) {
        let (limit_bytes, voter) = self.limit;
        self.counters.memory.tree_bytes.set(tree_bytes);
        self.is_full = tree_bytes >= limit_bytes;
        if self.is_full && !self.is_reported_full {
            log::warn!(
                "the tree takes {} MiB, all that the memory limit of {} leaves for it: writes that grow the tree are refused with \
                 QUOTAEXCEEDED. No data is lost; reads, deletes and sessions go on. Delete znodes, or raise the limit (memoryLimit, \
                 or that of the container). If the tree is small, that server's log names another cause",
                tree_bytes >> 20,
                voter.map_or("this server".to_owned(), |id| format!("server {id}"))
            );
        } else if self.is_reported_full && tree_bytes < limit_bytes - limit_bytes / 32 {
            log::info!("memory is available again: all writes are accepted");
        } else {
            return;
        }
        self.is_reported_full = self.is_full;
        self.counters.memory.low.set(self.is_full.into());
    }

    /// Brings the voters up to date: whether this server is one, and the others whose limits it obeys.
    pub(in crate::pipeline) fn note_voters(
        &mut self,
        is_voter: bool,
        is_obeyed: impl Fn(ServerId) -> bool,
        now_ms: u64,
    ) {
        self.is_voter = is_voter;
        self.reports.retain(|server, _| is_obeyed(*server));
        for (report, until_ms) in self.reports.values_mut() {
            report.lowered.take_if(|_| now_ms >= *until_ms);
        }
        self.find_limit();
    }

    fn find_limit(&mut self) {
        let own = limit_of(self.own);
        // Reports are rounded down to MiB, so one that equals this server's own limit looks smaller.
        let others = self.reports.iter().map(|(voter, (report, _))| (limit_of(*report), Some(*voter)));
        let (bytes, voter) = others.filter(|(bytes, _)| bytes >> 20 < own >> 20).min().unwrap_or((own, None));
        self.counters.memory.tree_limit_bytes.set(if bytes == u64::MAX { 0 } else { bytes });
        self.limit = (if self.is_voter { bytes } else { u64::MAX }, voter);
    }

    /// Takes a voter's report, whose lowered limit holds until `until_ms`.
    pub(in crate::pipeline) fn note_report(&mut self, voter: ServerId, report: MemoryReport, until_ms: u64) {
        if report.credit.is_some_and(|bytes| bytes <= TRICKLE_RATE) && until_ms >= self.next_warning_ms {
            self.next_warning_ms = until_ms + WARNING_MS;
            log::warn!(
                "writes are slowed until server {voter} has written its snapshot. No data is lost. If this repeats, \
                 check that server's disk, or raise its memory limit"
            );
        }
        self.reports.insert(voter, (report, until_ms));
        self.find_limit();
    }
}

fn limit_of(report: MemoryReport) -> u64 {
    report.lowered.or(report.share).unwrap_or(u64::MAX)
}
