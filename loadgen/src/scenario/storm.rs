//! The storm scenarios: all sessions lose their connections at once. They then reconnect together, or expire
//! together.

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
    workload::operation::{Mode, Operation, literal, put_create},
};
use hdrhistogram::Histogram;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use zkfast_wire::{OpCode, SessionId};

/// How long connecting or coming back may take.
const TIMEOUT: Nanos = 120 * SECOND;

/// The behaviour of the sessions after their connections are cut.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Aftermath {
    /// Every session comes back on a new connection.
    Reconnect,
    /// No session reconnects. Each leaves an ephemeral znode below `parent`.
    Abandon { parent: String },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Connecting,
    CreatingEphemerals,
    Reconnecting { cut_at: Nanos },
    ClosingSessions { until: Nanos },
}

#[derive(Debug)]
pub(crate) struct Storm {
    aftermath: Aftermath,
    stage: Stage,
    ids_before_cut: Vec<SessionId>,
    startup: Startup,
    ephemerals: usize,
    stop: Arc<AtomicBool>,
    /// From the cut to each session's return, or to the timeout.
    pub(crate) reconnect_times: Histogram<u64>,
    /// The links that got a new session when they reconnected.
    pub(crate) expired: u64,
    /// The reason why the storm ended early.
    pub(crate) failure: Option<String>,
}

impl Storm {
    /// The sessions end in an orderly way if `stop` is set.
    pub(crate) fn new(aftermath: Aftermath, stop: Arc<AtomicBool>) -> Self {
        Self {
            aftermath,
            stage: Stage::Connecting,
            ids_before_cut: Vec::new(),
            startup: Startup::default(),
            ephemerals: 0,
            stop,
            reconnect_times: histogram(),
            expired: 0,
            failure: None,
        }
    }

    fn cut(&mut self, links: &mut Links, now: Nanos) {
        self.startup = Startup::default();
        self.stage = Stage::Reconnecting { cut_at: now };
        self.ids_before_cut = links.all.iter().map(|link| link.session.id).collect();
        links.cut_all();
        links.connect_idle(links.all.len());
    }
}

impl Load for Storm {
    fn turn(&mut self, links: &mut Links, now: Nanos) -> Turn {
        let all = links.all.len();
        if self.stop.load(Ordering::Relaxed) && !matches!(self.stage, Stage::ClosingSessions { .. }) {
            links.close_all(now);
            self.stage = Stage::ClosingSessions { until: now + 10 * SECOND };
        }
        match self.stage {
            Stage::Connecting => {
                links.connect_idle(all);
                if let Some(why) = self.startup.failure(all, now) {
                    self.failure.get_or_insert(why);
                } else if self.startup.open_sessions() == all {
                    match self.aftermath.clone() {
                        Aftermath::Reconnect => self.cut(links, now),
                        Aftermath::Abandon { parent } => {
                            for index in 0..all {
                                let path = format!("{parent}/e{index:06}");
                                let spec = RequestSpec::new(OpCode::Create, Operation::Ephemeral, now);
                                let body =
                                    |out: &mut _| put_create(out, literal(&path), b"", Mode::Ephemeral);
                                links.for_writing(index).request(now, spec, body);
                            }
                            self.stage = Stage::CreatingEphemerals;
                        }
                    }
                }
            }
            Stage::CreatingEphemerals if self.ephemerals == all => {
                // Drop the sockets without closeSession, as when a client's machine dies.
                links.cut_all();
                return Turn::Done;
            }
            Stage::Reconnecting { .. } if self.startup.open_sessions() == all => {
                links.close_all(now);
                self.stage = Stage::ClosingSessions { until: now + 10 * SECOND };
            }
            Stage::CreatingEphemerals | Stage::Reconnecting { .. } => {}
            Stage::ClosingSessions { until } => {
                if now > until || links.has_no_session() {
                    return Turn::Done;
                }
            }
        }
        if now > TIMEOUT {
            if let Stage::Reconnecting { cut_at } = self.stage {
                let absent = all - self.startup.open_sessions();
                self.reconnect_times.saturating_record_n(elapsed(cut_at, now), absent as u64);
            }
            self.failure.get_or_insert_with(|| {
                format!("timed out: {} of {all} sessions are up", self.startup.open_sessions())
            });
        }
        match self.failure {
            Some(_) => Turn::Done,
            None => Turn::Until(now + 5 * MILLISECOND),
        }
    }

    fn ready(&mut self, link: &mut Link, now: Nanos) {
        self.startup.connected(now);
        if let Stage::Reconnecting { cut_at } = self.stage {
            self.reconnect_times.saturating_record((now - cut_at).max(1));
            self.expired += u64::from(link.session.id != self.ids_before_cut[link.index]);
        }
    }

    fn reply(&mut self, link: &mut Link, request: InFlight, reply: &RawReply<'_>, _now: Nanos) {
        match request.operation {
            Operation::Session => link.phase = Phase::Idle,
            Operation::Ephemeral if reply.code.is_ok() => self.ephemerals += 1,
            _ if matches!(self.stage, Stage::ClosingSessions { .. }) => {}
            operation => {
                self.failure.get_or_insert(format!("{} was refused: {}", operation.name(), reply.code));
            }
        }
    }

    fn lost(&mut self, link: &mut Link, was_ready: bool, why: &Loss, _now: Nanos) {
        if matches!(self.stage, Stage::ClosingSessions { .. }) {
            link.phase = Phase::Idle;
        } else {
            self.startup.lost(was_ready, why);
        }
    }
}
