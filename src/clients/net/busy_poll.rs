//! Decides whether a client core busy-polls before it sleeps.
//!
//! A core polls only while a single client keeps it busy and its recent waits were short ([`Expectation`]). With several
//! clients, polling would split their replies into more sends, which costs more than a sleep.

use crate::runtime::expectation::Expectation;

/// The recent waits of a client core.
#[derive(Debug, Default)]
pub(crate) struct BusyPoller {
    /// The history of the waits for the client (index 0) and for the pipeline (index 1). They are separate
    /// because a client may be fast while the disk is slow.
    expectations: [Expectation; 2],
    /// Whether epoll has reported the same single connection twice in a row. The wake-up for its reply keeps
    /// this set.
    pub(crate) has_single_client: bool,
    /// The epoll data of the connection that was last reported alone.
    last_alone: u64,
}

impl BusyPoller {
    /// Whether a core with this number of unanswered requests should poll.
    pub(crate) fn should_poll(&mut self, requests: usize) -> bool {
        self.has_single_client && self.expectation(requests).is_soon()
    }

    /// Records that epoll has reported only this connection. Returns whether it was the same one last time.
    /// At a moderate load, the requests of many clients also arrive one at a time, and polling between them
    /// would use the whole CPU.
    pub(crate) const fn is_alone_again(&mut self, connection: u64) -> bool {
        std::mem::replace(&mut self.last_alone, connection) == connection
    }

    /// The history of the waits with this number of unanswered requests.
    pub(crate) fn expectation(&mut self, requests: usize) -> &mut Expectation {
        &mut self.expectations[usize::from(requests > 0)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a core wastes its CPU on polls that gain nothing.
    #[test]
    fn core_polls_for_single_fast_client_but_not_for_slow_disk() {
        let mut poller = BusyPoller { has_single_client: true, ..BusyPoller::default() };
        for _ in 0..4 {
            poller.expectation(0).slept(30_000);
            poller.expectation(1).slept(5_000_000);
        }
        assert_eq!([0, 1, 2].map(|requests| poller.should_poll(requests)), [true, false, false]);
        poller.has_single_client = false;
        assert!(!poller.should_poll(0), "several clients are active");
    }
}
