//! Reports session touches to the pipeline: which sessions have sent a packet since the last sweep (row S5).
//! A *sweep* is a core's periodic pass over its connections, several times per tick.

use crate::{
    clients::connection::{Connection, Connections},
    runtime::{lanes::LaneSender, reply_address::ConnectionId, submission::Touched},
};
use zkfast_config::limits;
use zkfast_wire::SessionId;

/// The session touches of one client core that are not sent yet.
#[derive(Debug)]
pub(crate) struct Liveness {
    lane: LaneSender<Vec<Touched>>,
    touched: Vec<ConnectionId>,
    /// The touches of those connections in `touched` that have closed since. `Submission::Gone` carries them too, but may wait in
    /// the other lane while sessions expire.
    touches_of_closed: Vec<Touched>,
    /// Whether a touch must be sent before the next sweep.
    has_late_touch: bool,
    last_sweep_ms: u64,
    /// No connection's idle time begins earlier than this.
    idle_from_ms: u64,
}

impl Liveness {
    pub(crate) fn new(lane: LaneSender<Vec<Touched>>) -> Self {
        Self {
            lane,
            touched: Vec::new(),
            touches_of_closed: Vec::new(),
            has_late_touch: false,
            last_sweep_ms: 0,
            idle_from_ms: 0,
        }
    }

    pub(crate) fn touch(&mut self, connection: &mut Connection, now_ms: u64) {
        let before_ms = std::mem::replace(&mut connection.activity.last_packet_ms, now_ms);
        if !connection.activity.has_unsent_touch && connection.session != SessionId(0) {
            connection.activity.has_unsent_touch = true;
            self.touched.push(connection.id);
            // Clients send three pings per timeout. A late one is reported at once: if this core stalled before the next
            // sweep, the session could expire while its client still trusts the reply.
            let silent_ms = now_ms.saturating_sub(before_ms);
            self.has_late_touch |= silent_ms > u64::from(connection.timeout_ms.unsigned_abs()) * 3 / 8;
        }
    }

    /// Keeps the unsent touch of a connection that has closed, and returns it.
    pub(crate) fn note_closed(&mut self, connection: &Connection) -> Option<Touched> {
        let touch = connection.activity.has_unsent_touch.then(|| connection.last_touch())?;
        if !connection.outstanding.ends_with_close_session() {
            self.touches_of_closed.push(Touched { is_copy: true, ..touch });
        }
        Some(touch)
    }

    pub(crate) fn forget_touch(&mut self, connection: &mut Connection) {
        connection.activity.has_unsent_touch = false;
        self.touched.retain(|id| *id != connection.id);
    }

    pub(crate) fn forget_all_touches(&mut self, connections: &mut Connections) {
        self.touches_of_closed.clear();
        for id in std::mem::take(&mut self.touched) {
            if let Some(connection) = connections.get(id) {
                connection.activity.has_unsent_touch = false;
            }
        }
    }

    /// At the end of a turn: sends the touches if one cannot wait. The last slot of the lane is left to the sweep.
    pub(crate) fn send_late_touches(&mut self, connections: &mut Connections) {
        if self.has_late_touch && self.lane.room() > 1 {
            self.send_touches(connections);
        }
    }

    /// Sends as many touches as the lane takes.
    pub(crate) fn send_touches(&mut self, connections: &mut Connections) {
        while !self.touched.is_empty() && self.lane.room() > 0 {
            let rest = self.touched.len().saturating_sub(limits::TOUCHES_PER_SUBMISSION);
            // The closed connections are still in `touched`, so this loop runs whenever they have touches.
            let mut touches = std::mem::take(&mut self.touches_of_closed);
            for id in self.touched.drain(rest..) {
                let Some(connection) = connections.get(id) else { continue };
                connection.activity.has_unsent_touch = false;
                // This lane may be quicker than the one with the request. If the session had moved to another server, the
                // pipeline would close this connection because of the touch, and closeSession would never be answered.
                if !connection.outstanding.ends_with_close_session() {
                    touches.push(connection.last_touch());
                }
            }
            self.lane.push(touches).expect("a slot was free, and the lane has one producer");
        }
        // While the lane is marked as incomplete, the pipeline expires no session.
        self.has_late_touch = !self.touched.is_empty();
        if self.has_late_touch { self.lane.mark_incomplete() } else { self.lane.mark_complete() }
    }

    /// Starts a sweep. Returns the time from which idleness counts. That restarts after a pause of this process, because
    /// input may be waiting unread.
    pub(crate) fn begin_sweep(&mut self, now_ms: u64) -> u64 {
        if now_ms.saturating_sub(self.last_sweep_ms) > limits::SWEEP_LATE_MS {
            self.idle_from_ms = now_ms;
        }
        self.last_sweep_ms = now_ms;
        self.idle_from_ms
    }
}
