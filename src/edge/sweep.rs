//! What a client core does a few times a tick: it reports the sessions that it heard of, and closes the connections that are
//! idle for too long, or whose lease is over.

use super::{
    connection::{Connection, Phase},
    core::Core,
};
use crate::{config::limits, cores::lease::Lease};
use zkfast_mutation::Mutation;
use zkfast_wire::SessionId;

/// Why a client is disconnected when the lease is over.
pub(super) const NO_LEASE: &str = "the ensemble has not confirmed this server for half of the session's timeout, so the client must find another server";

/// Whether nobody else may expire a session with this timeout before its client has been disconnected.
pub(super) fn has_lease(lease: &Lease, now_ms: u64, timeout_ms: i32) -> bool {
    !lease.is_over(now_ms, timeout_ms) || Mutation::PulseUnheard.is_on() || Mutation::DiskAwaited.is_on()
}

impl Core {
    /// Notes that the session has been heard of (S5).
    pub(super) fn touch(&mut self, connection: &mut Connection) {
        let before_ms = std::mem::replace(&mut connection.last_packet_ms, self.now_ms());
        connection.last_io_ms = connection.last_packet_ms;
        if !connection.is_touched && connection.session != SessionId(0) {
            connection.is_touched = true;
            self.touched.push(connection.id);
            // Clients speak three times in a timeout. One that is later would trust its answer for longer than its session lasts, if
            // this core got no CPU before the next sweep.
            let silent_ms = connection.last_packet_ms.saturating_sub(before_ms);
            self.has_late_touch |= silent_ms > u64::from(connection.timeout_ms.unsigned_abs()) * 3 / 8;
        }
    }

    /// Milliseconds between two sweeps.
    pub fn sweep_interval_ms(&self) -> u64 {
        self.shared.pulse.sweep_interval_ms(self.options.tick_ms)
    }

    /// Whether much memory was freed since this was last asked.
    pub fn has_freed_much(&mut self) -> bool {
        std::mem::take(&mut self.freed_bytes) > limits::FREED_BYTES_KEPT
    }

    /// What happens a few times a tick: sessions are touched, and connections that are idle for too long are closed.
    pub fn sweep(&mut self) {
        self.look_at_clock();
        self.sweep_at_this_moment();
    }

    /// The same at the moment when the clock was last looked at.
    pub(super) fn sweep_at_this_moment(&mut self) {
        self.send_touches();
        self.close_idle();
        let now_ms = self.now_ms();
        if let Some(audit) = &mut self.audit {
            audit.sweep(now_ms);
        }
        self.uplink.pump();
    }

    /// Forgets who was heard of.
    pub(super) fn forget_touched(&mut self) {
        self.last_touches.clear();
        for id in std::mem::take(&mut self.touched) {
            if let Some(connection) = self.connections.get(id) {
                connection.is_touched = false;
            }
        }
    }

    pub(super) fn send_touches(&mut self) {
        while !self.touched.is_empty() && self.touches.room() > 0 {
            let rest = self.touched.len().saturating_sub(limits::TOUCHES_PER_SUBMISSION);
            // Their connections are still named in the list, so it is not empty while there are any.
            let mut touches = std::mem::take(&mut self.last_touches);
            for id in self.touched.drain(rest..) {
                let Some(connection) = self.connections.get(id) else { continue };
                connection.is_touched = false;
                // This lane may be quicker than the one with the request. If the session had moved to another server, the
                // pipeline would close this connection for speaking, and the end would never be answered.
                if !connection.outstanding.ends_session() {
                    touches.push(connection.touched());
                }
            }
            self.touches.push(touches).expect("there was room, and nobody else fills it");
        }
        // Nobody expires for what the lane did not take.
        self.has_late_touch = !self.touched.is_empty();
        if self.has_late_touch { self.touches.owe() } else { self.touches.pay() }
    }

    /// S13, S14, R9: closes the connections of which [`Connection::idle_until_ms`] says so, and those whose [`Lease`] is over.
    /// A sweep over all connections, a few times a tick: cheaper than a timer for each.
    fn close_idle(&mut self) {
        let now_ms = self.now_ms();
        // This process did not run for a while: what came meanwhile may not have been read yet.
        if now_ms.saturating_sub(self.swept_at_ms) > limits::SWEEP_LATE_MS {
            self.idle_from_ms = now_ms;
        }
        self.swept_at_ms = now_ms;
        let (sessionless_ms, lease) = (self.options.sessionless_timeout_ms, &self.shared.pulse);
        let mut idle = Vec::new();
        for connection in self.connections.iter() {
            connection.last_io_ms = connection.last_io_ms.max(self.idle_from_ms);
            let has_lease =
                connection.phase != Phase::Serving || has_lease(lease, now_ms, connection.timeout_ms);
            if now_ms >= connection.idle_until_ms(sessionless_ms) || !has_lease {
                idle.push((connection.id, connection.phase, has_lease, connection.name()));
                connection.kill();
            }
        }
        for (id, phase, has_lease, name) in idle {
            let why = match phase {
                _ if !has_lease => NO_LEASE,
                Phase::Finishing => "it does not take its last answers",
                Phase::Serving => "nothing came or went for longer than its session's timeout",
                _ => {
                    self.counters.sessionless_expired.increment();
                    "no session was asked for in time"
                }
            };
            self.counters.connections_dropped.increment();
            log::info!("Closing {name}: {why}.");
            self.mark_dirty(id);
        }
    }
}
