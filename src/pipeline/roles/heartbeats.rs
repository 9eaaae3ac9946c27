//! Heartbeats between members, and the [`Lease`](crate::cores::lease::Lease) that their answers renew.

use crate::{
    lapse::Lapse,
    links::PeerLinks,
    pipeline::{Duty, LogDisk, Pipeline},
};
use bytes::BytesMut;
use zkfast_wire::{Packet, Zxid, quorum::put_touch};
use zkfast_zab::{Event, LinkId};

/// Sessions in one PING: 12 bytes each, and Apache's leader takes packets of less than 1 MiB.
const TOUCHES_PER_PING: usize = 65_536;

/// How long a heartbeat is put off while a client core has touches that did not fit into its lane, milliseconds.
const RETRY_MS: u64 = 5;

impl<F: LogDisk> Pipeline<F> {
    /// Once a turn: sends a heartbeat if one is due.
    pub(in crate::pipeline) fn send_heartbeat(&mut self) {
        let (at_ms, tick_ms) = (self.now_ms, self.options.tick_ms);
        if self.duty == Duty::Orders && Lapse::LeaseWithoutQuorum.is_on() {
            self.options.pulse.renew(Some(at_ms));
        }
        if at_ms < self.peers().heartbeat_ms {
            return;
        }
        if self.duty == Duty::Forwards && !self.hear_all_touches() {
            self.peers().heartbeat_ms = at_ms + RETRY_MS;
            return;
        }
        let interval_ms = match Lapse::HeartbeatsByTick.is_on() {
            false => self.options.pulse.heartbeat_interval_ms(tick_ms),
            true => u64::from(tick_ms / 2),
        };
        self.peers().heartbeat_ms = at_ms + interval_ms;
        self.step(Event::Heartbeat { at_ms });
        // A single voter is its own quorum.
        self.publish_lease();
    }

    /// Shows the client cores the lease, while a role stands.
    pub(in crate::pipeline) fn publish_lease(&mut self) {
        let is_assumed = match self.duty {
            Duty::Orders => Lapse::LeaseWithoutQuorum.is_on(),
            Duty::Forwards => Lapse::LeaseWithoutReceipt.is_on(),
            Duty::ReadsAlone | Duty::Idle => return,
        };
        if !is_assumed {
            self.options.pulse.renew(self.node.lease_ms());
        }
    }

    /// Reports all sessions that were touched since the last report to the leader.
    pub(in crate::pipeline) fn report_touches(&mut self, link: LinkId, zxid: Zxid) {
        if Lapse::LeaseWithoutReceipt.is_on() {
            self.options.pulse.renew(Some(self.clock.now_ms()));
        }
        let mut touched = self.forwarded.take_touched().peekable();
        loop {
            let mut data = BytesMut::new();
            for (session, timeout_ms) in touched.by_ref().take(TOUCHES_PER_PING) {
                put_touch(session, timeout_ms, &mut data);
            }
            self.links().send(link, &Packet::Ping { zxid, touched: Some(data.freeze()) });
            if touched.peek().is_none() {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::fixture::Fixture;
    use bytes::Bytes;
    use std::io::Read;
    use zkfast_wire::{
        SessionId,
        quorum::{Direction, touches},
    };

    /// S11. Danger: a lease is renewed for sessions that did not fit into one PING, or the PING is too long for Apache's leader.
    #[test]
    fn a_report_has_all_touched_sessions() {
        let count = 2 * TOUCHES_PER_PING + 1;
        let mut fixture = Fixture::new(1);
        let (link, mut leader) = fixture.dial();
        (1..=count as i64).for_each(|session| fixture.pipeline.forwarded.touch(SessionId(session), 4000));
        fixture.pipeline.report_touches(link, Zxid::ZERO);
        let reader = std::thread::spawn(move || {
            let mut bytes = Vec::new();
            leader.read_to_end(&mut bytes).expect("all that was sent");
            Bytes::from(bytes)
        });
        fixture.pipeline.links().mark_transferred(link, Zxid::ZERO);
        fixture.await_event("the end", |event| matches!(event, Event::Transferred { .. }).then_some(()));
        fixture.pipeline.links().close(link);
        let (mut bytes, mut reported) = (reader.join().expect("no panic"), 0);
        while let Some((packet, taken)) =
            Packet::decode(&bytes, Direction::ToLeader, 0xf_ffff).expect("short packets")
        {
            let Packet::Ping { touched: Some(data), .. } = packet else { panic!("{packet:?}") };
            reported += touches(&data).count();
            bytes = bytes.slice(taken..);
        }
        assert_eq!(reported, count);
    }
}
