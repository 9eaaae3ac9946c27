//! Counts the sessions that open before a load begins, and decides when to stop waiting for the rest.

use crate::{
    connection::engine::Loss,
    measure::clock::{Nanos, SECOND},
};
use std::borrow::Cow;

/// How long all sessions together may take to come up.
const TIMEOUT: Nanos = 120 * SECOND;
/// The wait also ends if connections were refused, and no session has opened for this time.
const STANDSTILL: Nanos = 5 * SECOND;

#[derive(Debug, Default)]
pub(crate) struct Startup {
    open_sessions: usize,
    last_opened_at: Nanos,
    refused: u64,
    last_loss: Option<Loss>,
}

impl Startup {
    pub(crate) fn open_sessions(&self) -> usize {
        self.open_sessions
    }

    pub(crate) fn connected(&mut self, now: Nanos) {
        self.open_sessions += 1;
        self.last_opened_at = now;
    }

    /// Counts a connection that has ended. `was_ready` is set if it had a session.
    pub(crate) fn lost(&mut self, was_ready: bool, why: &Loss) {
        if was_ready {
            self.open_sessions -= 1;
        } else {
            self.refused += 1;
        }
        self.last_loss = Some(why.clone());
    }

    fn last_reason(&self) -> Cow<'static, str> {
        self.last_loss.as_ref().map_or("no answer".into(), Loss::description)
    }

    /// The remark for the report, if sessions have opened only at a further attempt.
    pub(crate) fn note(&self) -> Option<String> {
        (self.refused > 0).then(|| {
            format!(
                "{} attempts to connect failed before the run (the last one: {}). Their sessions used the next \
                 server, so check that every server in --hosts serves.",
                self.refused,
                self.last_reason()
            )
        })
    }

    /// The error message, if the run must stop waiting for `all` sessions.
    pub(crate) fn failure(&self, all: usize, now: Nanos) -> Option<String> {
        let stands_still = self.refused > 0 && now.saturating_sub(self.last_opened_at) > STANDSTILL;
        if self.open_sessions == all || !(stands_still || now > TIMEOUT) {
            return None;
        }
        let why = self.last_reason();
        Some(format!(
            "only {} of {all} connections came up, {} tries ended early (the last one: {why}). A server closes \
             connections beyond its maxClientCnxns, which is 60 for each client address unless zoo.cfg says otherwise: \
             raise it there (0 is unlimited) or use fewer connections (-c). Otherwise see whether it still serves.",
            self.open_sessions, self.refused
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server that is slow to accept is waited for, but not one that refuses the remaining connections.
    #[test]
    fn startup_wait_ends_when_remaining_connections_are_refused() {
        let mut startup = Startup::default();
        (0..60).for_each(|_| startup.connected(SECOND));
        assert_eq!(startup.failure(64, 30 * SECOND), None, "slow, but nobody was turned away");
        startup.lost(false, &Loss::Closed);
        assert_eq!(startup.failure(64, 2 * SECOND), None, "it may be busy for a moment");
        assert_eq!(startup.failure(60, 30 * SECOND), None, "all are there");
        let words = startup.failure(64, 7 * SECOND).expect("hopeless");
        assert!(
            words.contains("60 of 64") && words.contains("maxClientCnxns") && words.contains("-c"),
            "{words}"
        );
        assert!(Startup::default().failure(1, TIMEOUT + 1).is_some());
    }
}
