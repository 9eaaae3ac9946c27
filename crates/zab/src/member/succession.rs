//! A leader change without an election: a reconfig names the next leader (Q68).

use crate::effect::{Effect, EndReason, LinkId, Step};
use zkfast_wire::ServerId;

#[derive(Clone, Debug, Default)]
pub(crate) struct Succession {
    /// The leader of the next role, if it is known without an election.
    successor: Option<ServerId>,
    /// A deposed leader's links. They stay open until the learners have read the packet that names the successor.
    lingering: Vec<LinkId>,
    linger_until_ms: u64,
}

impl Succession {
    pub(crate) const fn successor(&self) -> Option<ServerId> {
        self.successor
    }

    /// Names the leader of the next role. Returns the reason with which the current role must end.
    pub(crate) const fn pass_to(&mut self, successor: ServerId) -> EndReason {
        self.successor = Some(successor);
        EndReason::Reconfigured
    }

    pub(crate) const fn take_successor(&mut self) -> Option<ServerId> {
        self.successor.take()
    }

    /// Keeps `links` open until their learners close them, or at most until `until_ms`.
    pub(crate) fn linger(&mut self, links: Vec<LinkId>, until_ms: u64) {
        self.lingering.extend(links);
        self.linger_until_ms = until_ms;
    }

    pub(crate) fn link_down(&mut self, link: LinkId) {
        self.lingering.retain(|lingering| *lingering != link);
    }

    pub(crate) fn close_overdue(&mut self, step: &mut Step) {
        if step.now_ms >= self.linger_until_ms {
            step.effects.extend(
                self.lingering.drain(..).map(|link| Effect::Close { link, because: EndReason::NotLeading }),
            );
        }
    }
}
