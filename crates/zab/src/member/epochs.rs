//! A member's acceptedEpoch and currentEpoch. Neither ever decreases.

use crate::effect::{Effect, EpochFile};
use zkfast_mutation::Mutation;
use zkfast_wire::Epoch;

/// The values last handed to the disk. A role awaits `Event::EpochSaved` before it sends a packet that depends on one.
#[derive(Clone, Debug)]
pub(crate) struct Epochs {
    accepted: Epoch,
    current: Epoch,
    /// The acceptedEpoch of a voter that could not follow this server, which therefore stepped down. This
    /// server's next epoch as a leader must be higher.
    pub(crate) promised_by_others: Epoch,
}

impl Epochs {
    pub(super) const fn new((accepted, current): (Epoch, Epoch)) -> Self {
        Self { accepted, current, promised_by_others: Epoch(0) }
    }

    /// The latest epoch promised to a leader.
    pub(crate) const fn accepted(&self) -> Epoch {
        self.accepted
    }

    /// The latest epoch whose initial history this server holds.
    pub(crate) const fn current(&self) -> Epoch {
        self.current
    }

    pub(crate) fn save_accepted(&mut self, epoch: Epoch, effects: &mut Vec<Effect>) {
        assert!(epoch >= self.accepted, "a promise is never taken back");
        self.accepted = epoch;
        effects.push(Effect::SaveEpoch { file: EpochFile::Accepted, epoch });
    }

    /// The injected fault [`Mutation::AcceptedEpochNotSaved`].
    pub(crate) fn accept_unsaved(&mut self, epoch: Epoch) {
        assert!(Mutation::AcceptedEpochNotSaved.is_on());
        self.accepted = epoch;
    }

    pub(super) fn save_current(&mut self, epoch: Epoch, effects: &mut Vec<Effect>) {
        assert!(epoch >= self.current);
        assert!(epoch <= self.accepted, "a history is accepted before it is held (ZOOKEEPER-1653)");
        self.current = epoch;
        effects.push(Effect::SaveEpoch { file: EpochFile::Current, epoch });
    }

    pub(super) fn check(&self) {
        assert!(self.current <= self.accepted);
    }
}
