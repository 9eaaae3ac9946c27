//! Lets an idle pipeline sleep longer, because a wake-up costs more than the turn that follows it.
//!
//! A member sleeps through the ticks of `zab` that would have no effect, and delivers them when it wakes. So
//! `zab` gets the same events with the same times, and detects a silent peer just as soon.

use super::{Pipeline, options::LogDisk};
use zkfast_wire::Zxid;

/// A pipeline is idle this long after its last transaction, milliseconds.
const IDLE_AFTER_MS: u64 = 1000;

/// The longest sleep when idle. The leader's heartbeats come sooner, so a follower wakes only for them.
const SLEEP_MS_MAX: u64 = 150;

/// Times are milliseconds of the server's clock.
#[derive(Default)]
pub(super) struct Idleness {
    /// The last transaction in the log, and when it was first seen there.
    appended: Zxid,
    appended_ms: u64,
    /// The end of the long sleep that follows the last turn.
    pub(super) wake_ms: Option<u64>,
}

impl<F: LogDisk> Pipeline<F> {
    /// Decides whether a long sleep follows. Call it after a turn that had no work.
    #[inline]
    pub(super) fn plan_sleep(&mut self, now_ms: u64) {
        let appended = self.owners.log.appended();
        if std::mem::replace(&mut self.idleness.appended, appended) != appended {
            self.idleness.appended_ms = now_ms;
        } else if now_ms >= self.idleness.appended_ms + IDLE_AFTER_MS {
            // Report the received bytes to `zab` now. After the sleep they would look like recent activity.
            if let Some(peers) = &mut self.peers {
                peers.queue_link_activity(&mut self.owners.store.replication);
                self.deliver_queued();
            }
            self.idleness.wake_ms = self.long_sleep_end_ms(now_ms);
        }
    }

    /// When a long sleep must end, or `None` if any work is in progress.
    fn long_sleep_end_ms(&self, now_ms: u64) -> Option<u64> {
        let is_idle = self.role.is_established()
            && self.role.in_flight_count(&self.owners.store) == 0
            && !self.role.has_waiting()
            && self.owners.log.is_all_durable()
            && !self.is_paused();
        let Some(peers) = &self.peers else { return is_idle.then_some(now_ms + SLEEP_MS_MAX) };
        let node = self.owners.store.replication.node();
        let (no_effect_until_ms, every_ms) = (node.quiet_until_ms(now_ms), node.tick_every_ms().max(1));
        let mut tick_ms = peers.next_tick_ms();
        while tick_ms < no_effect_until_ms && tick_ms + every_ms <= now_ms + SLEEP_MS_MAX {
            tick_ms += every_ms;
        }
        is_idle.then_some(tick_ms)
    }

    /// Call before a turn. Delivers the ticks that a long sleep has passed. Any delay beyond the planned end
    /// of that sleep is a stall of this server, and is left to the next tick.
    #[inline]
    pub(super) fn end_sleep(&mut self, now_ms: u64) {
        let Some(wake_ms) = self.idleness.wake_ms.take() else { return };
        let mut has_ticked = false;
        while let Some(peers) = &mut self.peers
            && let tick_ms = peers.next_tick_ms()
            && tick_ms < wake_ms
            && tick_ms <= now_ms
        {
            let replication = &mut self.owners.store.replication;
            peers.set_next_tick(tick_ms + replication.node().tick_every_ms().max(1));
            replication.tick_at(tick_ms);
            has_ticked = true;
            // An effect may cause events at the present time, which no older tick may follow.
            if replication.has_effects() {
                break;
            }
        }
        if has_ticked {
            self.owners.context.read_clocks();
            self.finish_effects();
            self.run_member_checks();
        }
    }
}
