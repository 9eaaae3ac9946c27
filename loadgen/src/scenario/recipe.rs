//! The lock and election recipes, as in Curator and kazoo. Each contender creates an ephemeral sequential
//! znode, and watches its predecessor. When that is deleted, the contender lists the children again. The
//! winner releases the lock at once, and queues again.

use crate::{
    connection::{
        engine::{Links, Load, Loss, Turn},
        link::{InFlight, Link, Phase, RequestSpec},
        reply::RawReply,
        startup::Startup,
    },
    measure::{
        clock::{MILLISECOND, Nanos, SECOND},
        record::{elapsed, histogram},
    },
    workload::{
        missing::{EVENT_TIMEOUT, MissingEvents},
        operation::{Mode, Operation, literal, put_create, put_delete, put_read},
        traffic::NOT_ANSWERED,
    },
};
use hdrhistogram::Histogram;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use zkfast_wire::{ErrorCode, OpCode, Zxid, jute::Decoder, watch::WatcherEvent};

const OVERDUE_CHECK_INTERVAL: Nanos = 200 * MILLISECOND;

#[derive(Clone, Debug, Default)]
struct Contender {
    /// Name of its node, without the parent; empty while it has none.
    node: String,
    /// Since when it waits for the lock, or for the reply to its release.
    queued_at: Nanos,
    /// Its watch on the predecessor, until the event arrives.
    watch: Option<PredecessorWatch>,
    /// Whether its getChildren is in flight.
    is_listing: bool,
}

#[derive(Clone, Debug)]
struct PredecessorWatch {
    /// Name of the node, without the parent.
    node: String,
    /// When the watch was set, or the predecessor was last seen to exist.
    since: Nanos,
    /// Whether the server has confirmed the watch.
    is_set: bool,
}

/// One lock, or one election.
#[derive(Clone, Debug, Default)]
struct Group {
    /// When its last holder sent the release; 0 if nobody has yet.
    released_at: Nanos,
    last_holder_node: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Connecting,
    Running {
        until: Nanos,
    },
    /// Each waiting contender checks once more whether it has missed an event, and the last replies arrive.
    Settling {
        until: Nanos,
    },
    ClosingSessions {
        until: Nanos,
    },
}

/// Contenders for locks; link i contends in group i modulo the number of groups.
#[derive(Debug)]
pub struct Recipe {
    root: String,
    duration: Nanos,
    stage: Stage,
    startup: Startup,
    contenders: Vec<Contender>,
    groups: Vec<Group>,
    links_to_queue: Vec<usize>,
    stop: Arc<AtomicBool>,
    /// The time for which the contenders ran.
    pub run_time: Nanos,
    /// The times from the create of a znode to the acquisition of the lock, or to a failure.
    pub waits: Histogram<u64>,
    /// The acquisitions.
    pub(crate) holds: u64,
    /// The times from a release to the next acquisition.
    pub(crate) hand_overs: Histogram<u64>,
    /// How often two contenders held one lock at the same time.
    pub(crate) overlaps: u64,
    /// The events that never arrived. Their contenders have continued without them.
    pub missing: MissingEvents,
    next_check: Nanos,
    /// Connections lost and requests refused.
    pub failures: Vec<String>,
}

impl Recipe {
    /// Contenders in `groups` groups beneath `root`, for `duration` or until `stop` is set.
    pub fn new(root: String, links: usize, groups: usize, duration: Nanos, stop: Arc<AtomicBool>) -> Self {
        Self {
            root,
            duration,
            stage: Stage::Connecting,
            startup: Startup::default(),
            contenders: vec![Contender::default(); links],
            groups: vec![Group::default(); groups.max(1)],
            links_to_queue: Vec::new(),
            stop,
            run_time: 0,
            waits: histogram(),
            holds: 0,
            hand_overs: histogram(),
            overlaps: 0,
            missing: MissingEvents::default(),
            next_check: 0,
            failures: Vec::new(),
        }
    }

    pub(crate) fn group_path(root: &str, group: usize) -> String {
        format!("{root}/g{group:05}")
    }

    fn group_of(&self, link: usize) -> usize {
        link % self.groups.len()
    }

    fn queue(&mut self, link: &mut Link, now: Nanos) {
        self.contenders[link.index] = Contender { queued_at: now, ..Contender::default() };
        let path = format!("{}/n-", Self::group_path(&self.root, self.group_of(link.index)));
        let spec = RequestSpec::new(OpCode::Create, Operation::Create, now);
        link.request(now, spec, |out| {
            put_create(out, literal(&path), b"", Mode::EphemeralSequential);
        });
    }

    fn list_children(&mut self, link: &mut Link, now: Nanos) {
        self.contenders[link.index].is_listing = true;
        let path = Self::group_path(&self.root, self.group_of(link.index));
        let spec = RequestSpec::new(OpCode::GetChildren, Operation::Children, now);
        link.request(now, spec, |out| put_read(out, literal(&path), false));
    }

    /// Handles a list of the children. If it lacks the watched predecessor, the event is missing: ZooKeeper
    /// sends an event before any reply that shows its change.
    fn children_listed(&mut self, link: &mut Link, names: &[impl AsRef<str>], now: Nanos) {
        let contender = &mut self.contenders[link.index];
        contender.is_listing = false;
        if let Some(watch) = &mut contender.watch {
            if names.iter().any(|name| name.as_ref() == watch.node) {
                watch.since = now;
                return;
            }
            let node = std::mem::take(&mut watch.node);
            contender.watch = None;
            let parent = Self::group_path(&self.root, self.group_of(link.index));
            self.missing.add(link.session.id, &format!("{parent}/{node}"));
        }
        if matches!(self.stage, Stage::Running { .. }) {
            self.decide(link, names, now);
        }
    }

    /// Lists the children again for each contender that has waited for its event for `timeout`.
    fn recheck_waiters(&mut self, links: &mut Links, timeout: Nanos, now: Nanos) {
        for index in 0..self.contenders.len() {
            let Contender { watch: Some(watch), is_listing: false, .. } = &self.contenders[index] else {
                continue;
            };
            if watch.is_set && now.saturating_sub(watch.since) >= timeout && links.all[index].is_ready() {
                self.list_children(links.for_writing(index), now);
            }
        }
    }

    fn end_wait(&mut self, index: usize, now: Nanos) {
        let since = std::mem::replace(&mut self.contenders[index].queued_at, now);
        self.waits.saturating_record(elapsed(since, now));
    }

    /// Ends the scenario. After a failure the locks may be stuck, so the unfinished waits count too.
    fn leave(&mut self, links: &mut Links, now: Nanos) {
        let unanswered: usize = links.all.iter().map(|link| link.in_flight.len()).sum();
        if unanswered > 0 {
            self.failures.push(format!("{unanswered} request(s) were {NOT_ANSWERED}"));
        }
        if !self.failures.is_empty() || self.missing.failure().is_some() {
            (0..self.contenders.len()).for_each(|index| self.end_wait(index, now));
        }
        links.close_all(now);
        self.stage = Stage::ClosingSessions { until: now + 10 * SECOND };
    }

    /// The contender with the lowest number holds the lock. Any other watches its predecessor.
    fn decide(&mut self, link: &mut Link, names: &[impl AsRef<str>], now: Nanos) {
        let own = self.contenders[link.index].node.clone();
        let predecessor = names.iter().map(AsRef::as_ref).filter(|name| *name < own.as_str()).max();
        let group = self.group_of(link.index);
        let parent = Self::group_path(&self.root, group);
        if let Some(predecessor) = predecessor {
            self.contenders[link.index].watch =
                Some(PredecessorWatch { node: predecessor.to_owned(), since: now, is_set: false });
            let path = format!("{parent}/{predecessor}");
            let spec = RequestSpec::new(OpCode::Exists, Operation::Watch, now);
            link.request(now, spec, |out| put_read(out, literal(&path), true));
            return;
        }
        let state = &mut self.groups[group];
        // Holders must follow in the order of their numbers. Otherwise two have held the lock together.
        self.overlaps += u64::from(own <= state.last_holder_node);
        if state.released_at > 0 {
            self.hand_overs.saturating_record(now.saturating_sub(state.released_at).max(1));
        }
        state.released_at = now;
        state.last_holder_node.clone_from(&own);
        self.holds += 1;
        self.end_wait(link.index, now);
        let path = format!("{parent}/{own}");
        let spec = RequestSpec::new(OpCode::Delete, Operation::Delete, now);
        link.request(now, spec, |out| put_delete(out, literal(&path)));
    }
}

impl Load for Recipe {
    fn turn(&mut self, links: &mut Links, now: Nanos) -> Turn {
        let stopped = self.stop.load(Ordering::Relaxed);
        match self.stage {
            Stage::Connecting if stopped => {
                links.close_all(now);
                self.stage = Stage::ClosingSessions { until: now + 10 * SECOND };
            }
            Stage::Connecting => {
                links.connect_idle(links.all.len());
                if self.startup.open_sessions() == links.all.len() {
                    self.stage = Stage::Running { until: now + self.duration };
                    self.contenders.iter_mut().for_each(|contender| contender.queued_at = now);
                    self.links_to_queue = (0..links.all.len()).collect();
                } else if let Some(why) = self.startup.failure(links.all.len(), now) {
                    self.failures.push(why);
                    return Turn::Done;
                }
            }
            Stage::Running { until } => {
                while let Some(index) = self.links_to_queue.pop() {
                    if links.all[index].is_ready() {
                        self.queue(links.for_writing(index), now);
                    }
                }
                if now >= self.next_check {
                    self.next_check = now + OVERDUE_CHECK_INTERVAL;
                    self.recheck_waiters(links, EVENT_TIMEOUT, now);
                }
                if now >= until || stopped {
                    let began = until - self.duration;
                    self.run_time = now - began;
                    self.stage = Stage::Settling { until: now + EVENT_TIMEOUT };
                    self.recheck_waiters(links, 0, now);
                }
            }
            Stage::Settling { until } => {
                if now >= until || links.all.iter().all(|link| link.in_flight.is_empty()) {
                    self.leave(links, now);
                }
            }
            Stage::ClosingSessions { until } => {
                if now >= until || links.has_no_session() {
                    return Turn::Done;
                }
            }
        }
        Turn::Until(now + 5 * MILLISECOND)
    }

    fn ready(&mut self, link: &mut Link, now: Nanos) {
        self.startup.connected(now);
        if matches!(self.stage, Stage::Running { .. }) {
            self.end_wait(link.index, now);
            self.links_to_queue.push(link.index);
        }
    }

    fn reply(&mut self, link: &mut Link, request: InFlight, reply: &RawReply<'_>, now: Nanos) {
        if request.operation == Operation::Session {
            link.phase = Phase::Idle;
            return;
        }
        if matches!(self.stage, Stage::ClosingSessions { .. }) {
            return;
        }
        let is_running = matches!(self.stage, Stage::Running { .. });
        let mut decoder = Decoder::new(reply.body);
        match request.operation {
            Operation::Create if reply.code.is_ok() => {
                let path = decoder.text("CreateResponse.path").unwrap_or_default();
                path.rsplit('/').next().unwrap_or_default().clone_into(&mut self.contenders[link.index].node);
                if is_running {
                    self.list_children(link, now);
                }
            }
            Operation::Children if reply.code.is_ok() => {
                let names = decoder.texts("GetChildrenResponse.children").unwrap_or_default();
                self.children_listed(link, &names, now);
            }
            // The predecessor exists, so wait for the event.
            Operation::Watch if reply.code.is_ok() => {
                if let Some(watch) = &mut self.contenders[link.index].watch {
                    (watch.since, watch.is_set) = (now, true);
                }
            }
            // The predecessor is already gone.
            Operation::Watch if reply.code == ErrorCode::NO_NODE => {
                self.contenders[link.index].watch = None;
                if is_running {
                    self.list_children(link, now);
                }
            }
            Operation::Delete if reply.code.is_ok() => {
                if is_running {
                    self.queue(link, now);
                }
            }
            operation => self.failures.push(format!("{} was refused: {}", operation.name(), reply.code)),
        }
    }

    fn event(&mut self, link: &mut Link, _zxid: Zxid, event: &WatcherEvent<'_>, now: Nanos) {
        let contender = &mut self.contenders[link.index];
        let node = event.path.rsplit('/').next().unwrap_or_default();
        if contender.watch.as_ref().is_none_or(|watch| watch.node != node) {
            // The event belongs to a watch that has timed out, and the contender has already continued.
            return;
        }
        contender.watch = None;
        if matches!(self.stage, Stage::Running { .. }) && !contender.is_listing {
            self.list_children(link, now);
        }
    }

    fn lost(&mut self, link: &mut Link, was_ready: bool, why: &Loss, _now: Nanos) {
        self.startup.lost(was_ready, why);
        if matches!(self.stage, Stage::ClosingSessions { .. }) {
            link.phase = Phase::Idle;
        } else if was_ready {
            self.failures.push(why.description().into_owned());
        }
    }
}
