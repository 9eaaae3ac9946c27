//! Decides whether a member stands for election, by the result of its last attempt, its disks and its memory.
//!
//! 1. Server 3 has the longest log or the highest id, and its firewall rejects connections to its quorum port.
//! 2. It wins, no follower reaches it, and it wins again, although 1 and 2 are a healthy quorum.
//!
//! The election's own links cannot show that fault. So a member is *unfit* after its leadership or candidacy
//! has ended, and while its log disk is full or it is short of memory. An unfit member lets the others stand,
//! and stands again if they reach no result. Safety depends on none of this: discovery counts only followers
//! that are not ahead.

use crate::effect::EndReason;
use zkfast_wire::extension::DiskState;

/// How long in total an unfit member waits while the voters are looking and agree on no candidate.
const STALLED_MS_MAX: u64 = 2000;

/// The same if their reports show that only an unfit member can win. It is not 0, so that the member which
/// failed last is the last to stand again: the others have used up some of their time.
const DEADLOCKED_MS_MAX: u64 = 200;

/// A leader that can commit nothing loses its role within two syncLimits.
const PROBATION_SYNC_LIMITS: u64 = 3;

/// An election's chance of a result without this member as a candidate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outlook {
    /// A quorum agrees, or too few voters are looking, or one of them has a leader.
    Open,
    /// A quorum is looking, and agrees on no candidate.
    Stalled,
    /// Moreover, no candidate has the history that a quorum demands.
    Deadlocked,
    /// Moreover, no other voter is unfit. So only this member can lead.
    Indispensable,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Fitness {
    /// Why its last leadership or candidacy ended, until it has served under another leader.
    ended_by: Option<EndReason>,
    /// If it serves under another leader until then, its failure is forgotten.
    fit_at_ms: Option<u64>,
    disk: DiskState,
    /// Its last leader had a quorum with more memory than it has.
    pub(crate) is_short_of_memory: bool,
    /// The time for which elections have stalled since then.
    stalled_ms: u64,
    /// The time for which it has been unfit in the present election.
    looking_ms: u64,
    stands_again: bool,
    /// It has failed at least twice in a row, so it always waits for [`STALLED_MS_MAX`].
    has_failed_again: bool,
    /// In this shortage of disk space, the member has already handed over to voters that report nothing.
    has_assumed_space: bool,
}

impl Fitness {
    pub(crate) fn is_unfit(&self) -> bool {
        (self.ended_by.is_some() || self.disk == DiskState::Full || self.is_short_of_memory)
            && !self.stands_again
    }

    /// Whether it is unfit because of a planned handover.
    pub(crate) fn has_handed_over(&self) -> bool {
        self.ended_by == Some(EndReason::HandedOver) && !self.stands_again
    }

    /// This member's leadership or candidacy has ended.
    pub(crate) fn note_end(&mut self, because: EndReason) {
        // These only call for a new epoch, or for another configuration.
        let is_routine = matches!(
            because,
            EndReason::Rollover | EndReason::OldEpoch | EndReason::Reconfigured | EndReason::OtherMembers
        );
        let has_failed_before = self.ended_by.is_some();
        self.restart((!is_routine).then_some(because));
        self.has_failed_again = has_failed_before && !is_routine;
    }

    /// This member begins to serve under another leader. After a failure it must do so for [`PROBATION_SYNC_LIMITS`].
    /// Otherwise two sick members would take turns, and each would be fit after the other's short epoch.
    pub(crate) fn note_following(&mut self, now_ms: u64, sync_ms: u64) {
        self.restart(self.ended_by.filter(|because| *because != EndReason::HandedOver));
        self.fit_at_ms = Some(now_ms + PROBATION_SYNC_LIMITS * sync_ms);
        if self.disk == DiskState::Working && self.ended_by.is_some() {
            // It stands again before the member that fails next.
            self.stalled_ms = DEADLOCKED_MS_MAX;
        }
    }

    const fn restart(&mut self, ended_by: Option<EndReason>) {
        (self.ended_by, self.fit_at_ms, self.stands_again) = (ended_by, None, false);
        (self.stalled_ms, self.looking_ms, self.has_failed_again) = (0, 0, false);
    }

    pub(crate) fn begin_election(&mut self, now_ms: u64) {
        if self.fit_at_ms.take().is_some_and(|at_ms| now_ms >= at_ms) {
            self.restart(None);
        }
        self.looking_ms = 0;
    }

    /// Counts `elapsed_ms` of an election. `init_ms` is initLimit, the longest time for which a voter stays with a
    /// failed candidate.
    pub(crate) fn wait(&mut self, outlook: Outlook, elapsed_ms: u64, init_ms: u64) {
        self.looking_ms += elapsed_ms;
        if outlook != Outlook::Open {
            self.stalled_ms += elapsed_ms;
        }
        let has_waited = match outlook {
            Outlook::Open => false,
            Outlook::Indispensable => true,
            Outlook::Deadlocked if !self.has_failed_again => self.stalled_ms >= DEADLOCKED_MS_MAX,
            Outlook::Deadlocked | Outlook::Stalled => self.stalled_ms >= STALLED_MS_MAX,
        };
        self.stands_again |= has_waited || self.looking_ms >= init_ms + STALLED_MS_MAX;
    }

    // Disks

    pub(crate) const fn disk(&self) -> DiskState {
        self.disk
    }

    pub(crate) fn set_disk(&mut self, disk: DiskState) {
        self.disk = disk;
        self.has_assumed_space &= disk != DiskState::Working;
    }

    /// Whether voters that report nothing count as having space: once in each shortage. If they always did,
    /// the leadership could go round for as long as all disks are full.
    pub(crate) const fn assume_space(&mut self) -> bool {
        !std::mem::replace(&mut self.has_assumed_space, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INIT_MS: u64 = 20_000;

    /// The time after which a member stands again, in an election with a constant outlook.
    fn waits_ms(fitness: &mut Fitness, outlook: Outlook) -> u64 {
        let mut looking_ms = 0;
        while fitness.is_unfit() {
            looking_ms += 10;
            fitness.wait(outlook, 10, INIT_MS);
        }
        looking_ms
    }

    /// Danger: the rule prevents an election that needs this member as its leader.
    #[test]
    fn unfit_member_stands_again_with_any_outlook() {
        for (outlook, expected_ms) in [
            (Outlook::Indispensable, 10),
            (Outlook::Deadlocked, 200),
            (Outlook::Stalled, 2000),
            (Outlook::Open, 22_000),
        ] {
            let (mut failed, mut full) = (Fitness::default(), Fitness::default());
            failed.note_end(EndReason::NoQuorum);
            full.set_disk(DiskState::Full);
            assert_eq!([&mut failed, &mut full].map(|it| waits_ms(it, outlook)), [expected_ms; 2]);
        }
    }

    /// Danger: a sick member has more reports than a healthy one, and always stands again before it.
    #[test]
    fn repeated_failure_waits_for_the_full_time() {
        let mut fitness = Fitness::default();
        for expected_ms in [200, 2000, 2000] {
            fitness.note_end(EndReason::NoQuorum);
            assert_eq!(waits_ms(&mut fitness, Outlook::Deadlocked), expected_ms);
        }
    }

    /// Danger: two unfit members stand again at the same moment, and the sick one wins each time.
    #[test]
    fn member_that_failed_earlier_stands_again_first() {
        let (mut healthy, mut sick) = (Fitness::default(), Fitness::default());
        healthy.note_end(EndReason::HandedOver);
        healthy.wait(Outlook::Stalled, 1990, INIT_MS);
        sick.note_end(EndReason::Outvoted);
        assert_eq!([&mut healthy, &mut sick].map(|it| waits_ms(it, Outlook::Stalled)), [10, 2000]);
    }
}
