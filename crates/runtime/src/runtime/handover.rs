//! Carries an operator's request for a leader handover from the AdminServer to the pipeline, and the result
//! back.

use crate::metrics::mutex::locked;
use std::sync::Mutex;
use zkfast_wire::ServerId;

/// Why no other server has taken over.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HandoverError {
    #[error("this server does not lead: server {0} does")]
    NotLeader(ServerId),
    #[error("this server has no leader")]
    NoLeader,
    #[error(
        "the followers that are up to date are no quorum without this server, so it goes on leading. Start the missing \
         servers, or wait until they have caught up. Servers whose disks hang, or that have left for lack of memory, do \
         not count; see `zkfast status --cluster`"
    )]
    NoSuccessor,
    #[error("this server stepped down, but no other one took over at once. Its log has the reason")]
    Failed,
}

/// Called with the new leader, or with the reason why there is none.
pub type HandoverReply = Box<dyn FnOnce(Result<ServerId, HandoverError>) + Send>;

/// The most requests that can wait. The pipeline takes them every 50 ms.
const REQUESTS_MAX: usize = 64;

/// The requests that the pipeline has not taken yet.
#[derive(Default)]
pub struct HandoverRequests(Mutex<Vec<HandoverReply>>);

impl HandoverRequests {
    /// Queues a request. If `REQUESTS_MAX` are waiting, `reply` is dropped without being called.
    pub fn push(&self, reply: HandoverReply) {
        let mut requests = locked(&self.0);
        if requests.len() < REQUESTS_MAX {
            requests.push(reply);
        }
    }

    #[inline]
    pub fn take(&self) -> Vec<HandoverReply> {
        std::mem::take(&mut locked(&self.0))
    }
}
