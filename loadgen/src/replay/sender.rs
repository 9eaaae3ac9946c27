//! The load of a replay. It sends the script's requests (its *cues*), each when it is due and the writes that
//! it depends on are answered.
//!
//! A cue is *admitted* when it is due, and then waits in its link's queue. That wait counts as response time.
//! While the queues are full, no cue is admitted, and the cues that become due count that wait too.

use super::{
    order::{WriteId, WriteOrder},
    outline::{Edit, Effect},
    script::{Action, Cue},
};
use crate::{
    connection::{
        client::REQUEST_BYTES_USUAL,
        engine::{Links, Load, Loss, Turn},
        link::{InFlight, Link, Phase, RequestSpec, Session},
        reply::RawReply,
    },
    measure::{
        clock::{MILLISECOND, Nanos, SECOND},
        record::{Measured, Recorder, Window},
    },
    workload::{
        layout::FILLER_BYTE,
        operation::{Mode, Operation, put_create, put_delete, put_multi_part, put_path, put_set},
        traffic::{NOT_ANSWERED, SharedByCores},
    },
};
use bytes::BufMut;
use std::{
    collections::VecDeque,
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::{Receiver, TryRecvError},
    },
};
use zkfast_wire::{Acl, ErrorCode, OpCode, multi};

/// Memory of the admitted cues: about 10,000 with short paths.
const QUEUED_BYTES_LIMIT: usize = 3 << 19;
/// Requests in flight on one link, as in an open loop.
pub(super) const IN_FLIGHT_LIMIT: usize = 1000;
/// A link gets no more requests while this many bytes wait for space in its socket.
const UNSENT_BYTES_LIMIT: usize = 64 << 10;
const CLOSE_TIMEOUT: Nanos = 5 * SECOND;
/// How often Ctrl-C and the end of a second are checked.
const CHECK_EVERY: Nanos = 50 * MILLISECOND;

/// What the sender and the main thread share, besides [`SharedByCores`].
#[derive(Default)]
pub(super) struct Signals {
    /// The progress, as of the last admitted cue.
    pub(super) percent: AtomicU64,
    /// Every cue is answered.
    pub(super) is_complete: AtomicBool,
    /// The sessions may be closed. Until then their ephemerals can be read back.
    pub(super) may_close_sessions: AtomicBool,
}

enum Stage {
    LayingOut(Recorder),
    Playing(Recorder),
    /// The sessions stay open, so that their ephemerals can be read back.
    Holding,
    ClosingSessions {
        until: Nanos,
    },
}

struct Queued {
    cue: Cue,
    number: u64,
    /// The writes that it still waits for.
    earlier: Vec<WriteId>,
    intended: Nanos,
    sent: Nanos,
}

/// The admitted cues of one link.
#[derive(Default)]
struct Backlog {
    queue: VecDeque<Queued>,
    /// The number of cues at the front of `queue` that were sent.
    sent: usize,
    /// The number of the last answered cue.
    answered: u64,
    /// The links whose next cue waits for one of this link.
    waiters: Vec<usize>,
    is_waiting: bool,
}

pub(super) struct CueSender {
    shared: Arc<SharedByCores>,
    signals: Arc<Signals>,
    /// The znode that takes the place of the source's root.
    replay_root: String,
    /// A multiple of the recorded pace; `None` admits every cue at once.
    speed: Option<f64>,
    /// The replay ends if cues wait for so long without any answer.
    stall_timeout: Nanos,
    stage: Stage,
    batches: Receiver<Vec<Cue>>,
    batch: VecDeque<Cue>,
    backlogs: Vec<Backlog>,
    /// The links that may be able to send.
    runnable: Vec<usize>,
    order: WriteOrder,
    admitted: u64,
    queued_bytes: usize,
    in_flight: u64,
    progress_at: Nanos,
    /// A due cue found the queues full, so lateness is not the generator's.
    was_full: bool,
    filler: Vec<u8>,
    pub(super) measured: Measured,
}

impl CueSender {
    pub(super) fn new(
        (shared, signals): (Arc<SharedByCores>, Arc<Signals>),
        replay_root: String,
        speed: Option<f64>,
        stall_timeout: Nanos,
        links: usize,
        batches: Receiver<Vec<Cue>>,
        recorder: Recorder,
    ) -> Self {
        Self {
            shared,
            signals,
            replay_root,
            speed,
            stall_timeout,
            stage: Stage::LayingOut(recorder),
            batches,
            batch: VecDeque::new(),
            backlogs: (0..links).map(|_| Backlog::default()).collect(),
            runnable: Vec::new(),
            order: WriteOrder::default(),
            admitted: 0,
            queued_bytes: 0,
            in_flight: 0,
            progress_at: 0,
            was_full: false,
            filler: Vec::new(),
            measured: Measured::default(),
        }
    }

    /// Admits the cues that are due. Returns the time for the next call, or `None` after the last cue.
    fn admit(&mut self, now: Nanos) -> Option<Nanos> {
        loop {
            let Some(cue) = self.batch.front() else {
                match self.batches.try_recv() {
                    Ok(batch) => self.batch = batch.into(),
                    Err(TryRecvError::Empty) => return Some(now + MILLISECOND),
                    Err(TryRecvError::Disconnected) => return None,
                }
                continue;
            };
            let intended = match (&self.stage, self.speed) {
                (Stage::Playing(recorder), Some(speed)) => {
                    let offset = cue.offset_ms as f64 * MILLISECOND as f64 / speed;
                    recorder.window().from.saturating_add(offset as Nanos)
                }
                _ => now,
            };
            if intended > now {
                self.was_full = false;
                return Some(intended);
            }
            let is_begin = matches!(cue.action, Action::Begin);
            // The measurement begins only when the whole layout is answered.
            if (is_begin && self.queued_bytes > 0) || self.queued_bytes >= QUEUED_BYTES_LIMIT {
                self.was_full = !is_begin;
                return Some(Nanos::MAX);
            }
            let cue = self.batch.pop_front().expect("it was the front");
            self.signals.percent.store(cue.percent, Ordering::Relaxed);
            if is_begin {
                self.begin(now);
                continue;
            }
            if let (Stage::Playing(recorder), Some(_), false) = (&mut self.stage, self.speed, self.was_full) {
                recorder.record_lag(now - intended);
            }
            if self.queued_bytes == 0 {
                self.progress_at = now;
            }
            self.admitted += 1;
            self.queued_bytes += cue.memory_bytes();
            let (link, number) = (cue.link, self.admitted);
            let mut earlier = self.order.enter((link, number), cue.edits());
            cue.owners.iter().for_each(|owner| self.order.note_deleter((link, number), *owner));
            if matches!(cue.action, Action::Close(_)) {
                earlier.extend(self.order.take_deleters(link));
            }
            self.backlogs[link].queue.push_back(Queued { cue, number, earlier, intended, sent: now });
            self.runnable.push(link);
        }
    }

    fn begin(&mut self, now: Nanos) {
        let Stage::LayingOut(mut recorder) = mem::replace(&mut self.stage, Stage::Holding) else {
            unreachable!("a script has one layout")
        };
        let window = Window { from: now, until: Nanos::MAX };
        recorder.start(now, window);
        self.shared.presence.begin(window);
        self.shared.begin.store(now, Ordering::Release);
        self.stage = Stage::Playing(recorder);
    }

    /// Sends the cues of one link, up to the first that must wait.
    fn send(&mut self, links: &mut Links, index: usize, now: Nanos) {
        while !self.backlogs[index].is_waiting {
            let at = self.backlogs[index].sent;
            let Some(next) = self.backlogs[index].queue.get(at) else { return };
            if let Some(&(other, number)) = next.earlier.last() {
                if self.backlogs[other].answered >= number {
                    self.backlogs[index].queue[at].earlier.pop();
                } else {
                    self.backlogs[other].waiters.push(index);
                    self.backlogs[index].is_waiting = true;
                }
                continue;
            }
            let link = &links.all[index];
            let has_room = link.is_ready() && at < IN_FLIGHT_LIMIT && link.unsent() < UNSENT_BYTES_LIMIT;
            let spec = |op| RequestSpec::new(op, measured_operation(&next.cue), next.intended);
            let (replay_root, filler) = (&self.replay_root, &mut self.filler);
            match &next.cue.action {
                Action::Open if at == 0 => {
                    links.all[index].session = Session::default();
                    links.connect(index);
                }
                Action::Close(_) if has_room => {
                    links.for_writing(index).close_session(next.intended, now, now)
                }
                Action::Single(edit) if has_room => {
                    links
                        .for_writing(index)
                        .request(now, spec(op_code(edit)), |out| put_edit(out, replay_root, edit, filler));
                }
                Action::Multi(edits) if has_room => {
                    links.for_writing(index).request(now, spec(OpCode::Multi), |out| {
                        for edit in edits {
                            put_multi_part(out, op_code(edit), |out| {
                                put_edit(out, replay_root, edit, filler)
                            });
                        }
                        multi::put_end(out);
                    })
                }
                // The link's next answer, or its connection, makes it runnable again.
                _ => return,
            }
            self.backlogs[index].queue[at].sent = now;
            self.backlogs[index].sent += 1;
            self.in_flight += 1;
        }
    }

    /// Records the outcome of the oldest cue that `link` has sent.
    fn complete(&mut self, link: &mut Link, failure: Option<&str>, now: Nanos) {
        let backlog = &mut self.backlogs[link.index];
        let Queued { cue, number, intended, sent, .. } = backlog.queue.pop_front().expect("it was sent");
        backlog.sent -= 1;
        backlog.answered = number;
        self.runnable.push(link.index);
        for waiter in mem::take(&mut backlog.waiters) {
            self.backlogs[waiter].is_waiting = false;
            self.runnable.push(waiter);
        }
        self.order.leave((link.index, number), cue.edits());
        self.queued_bytes -= cue.memory_bytes();
        self.in_flight -= 1;
        self.progress_at = now;
        if matches!(cue.action, Action::Close(_)) {
            link.phase = Phase::Idle;
        }
        let intended = if self.speed.is_some() { intended } else { sent };
        match (&mut self.stage, failure) {
            (Stage::Playing(recorder), None) => {
                recorder.success(measured_operation(&cue), intended, sent, now)
            }
            (Stage::Playing(recorder), Some(name)) => {
                recorder.failure(measured_operation(&cue), name, intended, Some(sent), now);
                recorder
                    .add_note(format!("Cannot write {}.", describe_failure(&cue, &self.replay_root, name)));
            }
            (_, Some(name)) => self
                .shared
                .fail(format!("cannot lay out {}", describe_failure(&cue, &self.replay_root, name))),
            (_, None) => {}
        }
    }

    fn play(&mut self, links: &mut Links, now: Nanos) -> Turn {
        let is_stopped = self.shared.stop.load(Ordering::Relaxed);
        let next = if is_stopped { None } else { self.admit(now) };
        while let Some(index) = self.runnable.pop().filter(|_| !is_stopped) {
            self.send(links, index, now);
        }
        if let Stage::Playing(recorder) = &mut self.stage {
            recorder.tick(now, self.in_flight);
        }
        let is_complete = next.is_none() && self.queued_bytes == 0 && !is_stopped;
        let is_stalled = self.queued_bytes > 0 && now.saturating_sub(self.progress_at) > self.stall_timeout;
        if is_stalled {
            self.report_stall();
        }
        if is_stalled || is_stopped {
            self.record_unanswered(is_stalled, now);
        }
        if is_complete || is_stalled || is_stopped {
            self.signals.is_complete.store(is_complete, Ordering::Release);
            if let Stage::LayingOut(mut recorder) | Stage::Playing(mut recorder) =
                mem::replace(&mut self.stage, Stage::Holding)
            {
                recorder.end_now(now + 1);
                self.measured = recorder.finish();
            }
        }
        Turn::Until(next.unwrap_or(Nanos::MAX).min(now + CHECK_EVERY))
    }

    fn report_stall(&mut self) {
        let why = format!(
            "no server has answered for {} s. Check that the servers run, and that their maxClientCnxns is above \
             --connections",
            self.stall_timeout / SECOND
        );
        let Stage::Playing(recorder) = &mut self.stage else { return self.shared.fail(why) };
        recorder.add_note(format!("The replay was ended: {why}."));
    }

    /// Records how long the admitted cues have waited when the replay ends early. They fail only in a stall,
    /// because an interrupted replay does not wait for its last replies.
    fn record_unanswered(&mut self, is_stalled: bool, now: Nanos) {
        let Stage::Playing(recorder) = &mut self.stage else { return };
        for backlog in &self.backlogs {
            for (at, queued) in backlog.queue.iter().enumerate() {
                let (operation, sent) =
                    (measured_operation(&queued.cue), (at < backlog.sent).then_some(queued.sent));
                if is_stalled {
                    recorder.failure(operation, NOT_ANSWERED, queued.intended, sent, now);
                } else {
                    recorder.record_wait(operation, queued.intended, sent, now);
                }
            }
        }
    }

    fn is_sending(&self) -> bool {
        matches!(self.stage, Stage::LayingOut(_) | Stage::Playing(_))
    }
}

impl Load for CueSender {
    fn turn(&mut self, links: &mut Links, now: Nanos) -> Turn {
        match self.stage {
            Stage::LayingOut(_) | Stage::Playing(_) => return self.play(links, now),
            Stage::Holding if self.signals.may_close_sessions.load(Ordering::Acquire) => {
                links.close_all(now);
                self.stage = Stage::ClosingSessions { until: now + CLOSE_TIMEOUT };
            }
            Stage::ClosingSessions { until } if links.has_no_session() || now >= until => return Turn::Done,
            Stage::Holding | Stage::ClosingSessions { .. } => {}
        }
        Turn::Until(now + 5 * MILLISECOND)
    }

    fn ready(&mut self, link: &mut Link, now: Nanos) {
        self.shared.presence.connected(now);
        if matches!(self.stage, Stage::ClosingSessions { .. }) {
            link.close_session(now, now, now);
        } else if self.is_sending() && self.backlogs[link.index].sent > 0 {
            // A link without a connection can only have sent the cue that opens its session.
            self.complete(link, None, now);
        } else {
            self.runnable.push(link.index);
        }
    }

    fn reply(&mut self, link: &mut Link, request: InFlight, reply: &RawReply<'_>, now: Nanos) {
        if request.operation == Operation::Session {
            self.shared.presence.lost(now);
            link.phase = Phase::Idle;
        }
        if self.is_sending() {
            let code = match request.operation {
                Operation::Multi => reply.multi_code().unwrap_or(ErrorCode::MARSHALLING_ERROR),
                _ => reply.code,
            };
            self.complete(link, (!code.is_ok()).then(|| code.to_string()).as_deref(), now);
        }
    }

    fn lost(&mut self, link: &mut Link, was_ready: bool, why: &Loss, now: Nanos) {
        if was_ready {
            self.shared.presence.lost(now);
        }
        if let (Stage::Playing(recorder), true) = (&mut self.stage, was_ready) {
            recorder.lost(why.name(), now);
        }
        if self.is_sending() {
            (0..link.in_flight.len()).for_each(|_| self.complete(link, Some(why.name()), now));
        } else {
            link.phase = Phase::Idle;
        }
    }
}

/// The path of a cue that has failed with `name`, and the likely cause if that is its size.
fn describe_failure(cue: &Cue, replay_root: &str, name: &str) -> String {
    let path = format!("{replay_root}{}", cue.edits().first().map_or("", |edit| &edit.path));
    let mut body = Vec::new();
    for edit in cue.edits() {
        put_multi_part(&mut body, op_code(edit), |out| put_edit(out, replay_root, edit, &mut Vec::new()));
    }
    if body.len() <= REQUEST_BYTES_USUAL || matches!(cue.action, Action::Close(_)) {
        return format!("{path:?}: {name}");
    }
    format!(
        "{path:?}: {name}. With {replay_root} before each path, the request has about {} bytes. Raise the server's \
         jute.maxbuffer above that",
        body.len()
    )
}

fn measured_operation(cue: &Cue) -> Operation {
    match &cue.action {
        Action::Begin | Action::Open | Action::Close(_) => Operation::Session,
        Action::Multi(_) => Operation::Multi,
        Action::Single(edit) => match edit.effect {
            Effect::Create { is_ephemeral: false, .. } => Operation::Create,
            Effect::Create { is_ephemeral: true, .. } => Operation::Ephemeral,
            Effect::Set { .. } | Effect::SetAcl | Effect::Check => Operation::Set,
            Effect::Delete { .. } => Operation::Delete,
        },
    }
}

fn op_code(edit: &Edit) -> OpCode {
    match edit.effect {
        Effect::Create { .. } => OpCode::Create,
        Effect::Set { .. } => OpCode::SetData,
        Effect::SetAcl => OpCode::SetAcl,
        Effect::Delete { .. } => OpCode::Delete,
        Effect::Check => OpCode::Check,
    }
}

/// The body of a request: with filler for the value, the open ACL, and any version.
fn put_edit(out: &mut Vec<u8>, replay_root: &str, edit: &Edit, filler: &mut Vec<u8>) {
    let path = |out: &mut Vec<u8>| {
        out.extend_from_slice(replay_root.as_bytes());
        out.extend_from_slice(edit.path.as_bytes());
    };
    if let Effect::Create { bytes, .. } | Effect::Set { bytes } = edit.effect {
        filler.resize(filler.len().max(bytes), FILLER_BYTE);
    }
    match edit.effect {
        Effect::Create { bytes, is_ephemeral } => {
            let mode = if is_ephemeral { Mode::Ephemeral } else { Mode::Persistent };
            put_create(out, path, &filler[..bytes], mode);
        }
        Effect::Set { bytes } => put_set(out, path, &filler[..bytes]),
        Effect::SetAcl => {
            put_path(out, path);
            Acl::encode_list(&[Acl::OPEN], out);
            out.put_i32(-1);
        }
        // Both are a path and a version.
        Effect::Delete { .. } | Effect::Check => put_delete(out, path),
    }
}

#[cfg(test)]
mod tests;
