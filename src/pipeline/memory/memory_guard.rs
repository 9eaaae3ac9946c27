//! Refuses writes that grow the tree when the tree is full.
//!
//! The decision depends on two things only: the tree's content, and the smallest memory limit among the voters. A follower must
//! apply whatever is committed, so it reports its limit in its PINGs, and the leader obeys the smallest. An observer's limit refuses
//! nothing: see `peers/capacity.rs`. As its last step, the [ladder](super::ladder) lowers this server's
//! limit.

use crate::metrics::PipelineCounters;
use bytes::BytesMut;
use std::{collections::BTreeMap, sync::Arc};
use zkfast_config::MemoryBudget;
use zkfast_tree::Tree;
use zkfast_wire::{
    ErrorCode, Request, ServerId, SessionId,
    quorum::{put_touch, touches},
};

/// The error code of a refused write.
pub(in crate::pipeline) const REFUSAL: ErrorCode = ErrorCode::QUOTA_EXCEEDED;

/// A follower's report is a touch of this session. No client has it, so Apache's leader ignores it.
const REPORT_SESSION: SessionId = SessionId(i64::MIN);

/// A report is the tree's limit in MiB, shifted by so many bits. Earlier releases put the size of their process there.
const REPORT_SHIFT: u32 = 2;

/// Owns the decision which writes are refused.
#[derive(Debug)]
pub(in crate::pipeline) struct MemoryGuard {
    budget: MemoryBudget,
    /// The size at which the tree is full because the process is, bytes.
    lowered_limit: Option<u64>,
    is_voter: bool,
    /// On a leader: the other voters' limits for the tree, bytes. A limit holds while its voter is down, because the tree must fit
    /// when it is back.
    reports: BTreeMap<ServerId, u64>,
    /// The smallest limit, and the voter that has it unless that is this server.
    limit: (u64, Option<ServerId>),
    is_full: bool,
    /// The state that the log and the metric show. It ends a 32nd below the limit, so that it does not flap.
    is_reported_full: bool,
    counters: Arc<PipelineCounters>,
}

impl MemoryGuard {
    pub(in crate::pipeline) fn new(budget: MemoryBudget, counters: Arc<PipelineCounters>) -> Self {
        let (reports, limit) = (BTreeMap::new(), (u64::MAX, None));
        let mut this = Self {
            budget,
            lowered_limit: None,
            is_voter: true,
            reports,
            limit,
            is_full: false,
            is_reported_full: false,
            counters,
        };
        this.set_budget(budget);
        this
    }

    pub(in crate::pipeline) fn set_budget(&mut self, budget: MemoryBudget) {
        self.budget = budget;
        self.counters.memory.limit_bytes.set(budget.limit_bytes().unwrap_or(0));
        self.find_limit();
    }

    /// Lowers this server's limit for the tree, or restores it.
    pub(in crate::pipeline) fn lower_limit(&mut self, tree_bytes: Option<u64>) {
        self.lowered_limit = tree_bytes;
        self.find_limit();
    }

    pub(in crate::pipeline) const fn is_limit_lowered(&self) -> bool {
        self.lowered_limit.is_some()
    }

    fn own_limit_bytes(&self) -> u64 {
        self.budget.tree_bytes().min(self.lowered_limit.unwrap_or(u64::MAX))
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
                 or that of the container)",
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
    pub(in crate::pipeline) fn note_voters(&mut self, is_voter: bool, is_obeyed: impl Fn(ServerId) -> bool) {
        self.is_voter = is_voter;
        self.reports.retain(|server, _| is_obeyed(*server));
        self.find_limit();
    }

    fn find_limit(&mut self) {
        let own = self.own_limit_bytes();
        // Reports are rounded down to MiB, so one that equals this server's own limit looks smaller.
        let smaller = self.reports.iter().filter(|(_, bytes)| **bytes >> 20 < own >> 20);
        let (bytes, voter) =
            smaller.map(|(voter, bytes)| (*bytes, Some(*voter))).min().unwrap_or((own, None));
        self.counters.memory.tree_limit_bytes.set(if bytes == u64::MAX { 0 } else { bytes });
        self.limit = (if self.is_voter { bytes } else { u64::MAX }, voter);
    }

    /// Begins the touches of a follower's PING with its report.
    pub(in crate::pipeline) fn put_report(&self, data: &mut BytesMut) {
        if self.is_voter && self.own_limit_bytes() < u64::MAX {
            let mib = (self.own_limit_bytes() >> 20).min(i32::MAX as u64 >> REPORT_SHIFT) as i32;
            put_touch(REPORT_SESSION, mib << REPORT_SHIFT, data);
        }
    }

    /// Takes the report from the touches of a voter's PING. A voter that sends none has no limit that is known.
    pub(in crate::pipeline) fn note_report(&mut self, voter: ServerId, data: &[u8]) {
        let first = touches(data).next().filter(|(session, _)| *session == REPORT_SESSION);
        match first.and_then(|(_, number)| u64::try_from(number >> REPORT_SHIFT).ok()) {
            Some(mib) => self.reports.insert(voter, mib << 20),
            None => self.reports.remove(&voter),
        };
        self.find_limit();
    }
}
