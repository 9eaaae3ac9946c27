//! Measures the time during which a run had no connection to any server. Without that time, an outage would
//! be missing from the latencies of a closed loop, which sends nothing meanwhile.

use crate::measure::{clock::Nanos, record::Window};
use std::sync::{Mutex, MutexGuard};

/// Counts the established connections of all sending threads.
#[derive(Debug, Default)]
pub(crate) struct Presence(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    connections: usize,
    window: Option<Window>,
    /// When the last connection was lost, if none has come back since.
    outage_began: Option<Nanos>,
    /// The length of the finished outages within `window`.
    past_outages: Nanos,
}

impl State {
    fn time_in_window(&self, from: Nanos, until: Nanos) -> Nanos {
        self.window.map_or(0, |window| until.min(window.until).saturating_sub(from.max(window.from)))
    }
}

impl Presence {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("nobody panics with it")
    }

    /// Sets the measured part of the run.
    pub(crate) fn begin(&self, window: Window) {
        self.state().window = Some(window);
    }

    pub(crate) fn connected(&self, now: Nanos) {
        let mut state = self.state();
        state.connections += 1;
        if let Some(began) = state.outage_began.take() {
            state.past_outages += state.time_in_window(began, now);
        }
    }

    pub(crate) fn lost(&self, now: Nanos) {
        let mut state = self.state();
        state.connections -= 1;
        if state.connections == 0 {
            state.outage_began.get_or_insert(now);
        }
    }

    pub(crate) fn has_lost_all_connections(&self) -> bool {
        self.state().outage_began.is_some()
    }

    /// The time without any connection within `window`, which may have been cut short.
    pub(crate) fn outage_time(&self, window: Window) -> Nanos {
        let state = self.state();
        let current = state.outage_began.map_or(0, |began| state.time_in_window(began, window.until));
        (state.past_outages + current).min(window.until.saturating_sub(window.from))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An outage counts only within the window, and only while no connection is left.
    #[test]
    fn the_time_without_any_connection_is_that_of_the_window() {
        let (presence, window) = (Presence::default(), Window { from: 100, until: 200 });
        presence.connected(1);
        presence.connected(2);
        presence.begin(window);
        presence.lost(80);
        assert!(!presence.has_lost_all_connections() && presence.outage_time(window) == 0, "one is left");
        presence.lost(90);
        presence.connected(120);
        assert_eq!((presence.outage_time(window), presence.has_lost_all_connections()), (20, false));
        presence.lost(170);
        assert_eq!((presence.outage_time(window), presence.has_lost_all_connections()), (50, true));
        assert_eq!(presence.outage_time(Window { from: 100, until: 180 }), 30, "the run was ended early");
    }
}
