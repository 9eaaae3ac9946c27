//! Chooses the observer master that an observer dials next (Q77). A *master* is a follower that serves
//! observers. The observer tries all masters in a random order, which is one *round*, and after several
//! rounds dials the leader.

use crate::config::{Config, ObserverMasters};
use std::collections::BTreeSet;
use zkfast_wire::{Epoch, ServerId};

/// How long an observer waits in the first round for a master that has not replied in the election, milliseconds. Each round doubles it.
/// Several such masters must fit into [`SUSPENSION_MS_MAX`](crate::SUSPENSION_MS_MAX).
const SILENT_MASTER_MS: u64 = 200;

/// An observer's position in the rotation of masters. It outlives roles, so that each failure leads to the next master.
#[derive(Clone, Debug)]
pub(crate) struct MasterChoice {
    settings: ObserverMasters,
    /// The master that was tried last.
    last: Option<ServerId>,
    /// Masters that were tried since this server last served, or last tried its leader.
    tries: usize,
    /// The voters that are known to run since this server's last role ended.
    alive: BTreeSet<ServerId>,
    /// The timeout of the current attempt if its master is not in `alive`, milliseconds.
    silent_timeout_ms: u64,
    /// The epoch in which this server last left the leader to try the masters again. Reset when it serves.
    returned_in: Option<Epoch>,
}

impl MasterChoice {
    pub(crate) const fn new(settings: ObserverMasters) -> Self {
        Self {
            settings,
            last: None,
            tries: 0,
            alive: BTreeSet::new(),
            silent_timeout_ms: SILENT_MASTER_MS,
            returned_in: None,
        }
    }

    /// A voter has sent a notification.
    pub(crate) fn note_alive(&mut self, voter: ServerId) {
        self.alive.insert(voter);
    }

    /// Called when a role ends. If no election follows, no notifications will arrive. The last master then
    /// counts as alive, because it has just named the next leader.
    pub(crate) fn forget_alive(&mut self, has_election: bool) {
        self.alive = self.last.filter(|_| !has_election).into_iter().collect();
    }

    /// How long to wait for this master's LEADERINFO, in milliseconds, if the master may be frozen or cut off.
    pub(crate) fn timeout_if_silent(&self, master: ServerId) -> Option<u64> {
        (!self.alive.contains(&master)).then_some(self.silent_timeout_ms)
    }

    pub(crate) const fn note_served(&mut self) {
        (self.tries, self.returned_in) = (0, None);
    }

    /// Starts the rounds again, unless they have already failed while `epoch` was established. Returns whether it did.
    pub(crate) fn restart(&mut self, epoch: Epoch) -> bool {
        self.tries = 0;
        // Any master may be behind a firewall, so each gets the short timeout.
        self.alive.clear();
        self.returned_in.replace(epoch) != Some(epoch)
    }

    /// The next attempt goes to the leader.
    pub(crate) const fn fall_back_to_leader(&mut self) {
        self.tries = usize::MAX;
    }

    /// The next of the `followers`, and the milliseconds to wait before it is dialled. `None` if the leader is next, because each
    /// has failed `dial_tries_max` times (deviation: Apache's observer stays outside). `may_wait`: this server has lost a master, and no
    /// client waits for the next.
    pub(crate) fn next(
        &mut self,
        config: &Config,
        followers: &[ServerId],
        may_wait: bool,
        now_ms: u64,
    ) -> Option<(ServerId, u64)> {
        if self.tries >= followers.len() * config.dial_tries_max as usize {
            self.tries = 0;
            return None;
        }
        let ObserverMasters { reconnect_delay_ms, election_delay_ms, seed } = self.settings;
        let random = |number: u64| mix(mix(seed ^ config.server.0.cast_unsigned()) ^ number);
        let rank = |server: ServerId| random(server.0.cast_unsigned());
        let last = self.last.map(rank);
        let master = *followers.iter().min_by_key(|server| (Some(rank(**server)) <= last, rank(**server)))?;
        let up_to = |limit_ms: u64| random(now_ms).checked_rem(limit_ms).unwrap_or(0);
        let delay_ms = match self.tries {
            0 if may_wait => up_to(election_delay_ms),
            0 => 0,
            tries if tries % followers.len() == 0 => config.keys.dial_retry_ms + up_to(reconnect_delay_ms),
            _ => 0,
        };
        self.silent_timeout_ms = SILENT_MASTER_MS << (self.tries / followers.len()).min(8);
        (self.last, self.tries) = (Some(master), self.tries + 1);
        Some((master, delay_ms))
    }
}

/// The finaliser of SplitMix64: a permutation of the numbers that looks random.
const fn mix(mut number: u64) -> u64 {
    number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}
