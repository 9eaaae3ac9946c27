//! The links of a leader's learners, or of an observer master's observers.

use crate::{
    effect::{Effect, EndReason, LinkId, Step},
    membership::Membership,
    sync::progress::{Progress, Stage},
};
use std::{
    collections::BTreeMap,
    ops::{Index, IndexMut},
};
use zkfast_wire::{Packet, ServerId};

/// The most links at once: two for each voter (one closing, one new) and hundreds of observers.
pub(crate) const LINKS_MAX: usize = 1024;

/// Counts of the learners of a leader or an observer master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Learners {
    /// Links of learners, in whatever stage.
    pub connected: usize,
    /// Followers that are up to date and do not vote in the current configuration.
    pub synced_non_voting_followers: usize,
    /// Observers that are up to date.
    pub synced_observers: usize,
    /// Syncs that wait for a commit, or for a quorum's confirmation.
    pub pending_syncs: usize,
}

/// The [`Progress`] of each open link. Indexing with a closed link panics.
#[derive(Clone, Debug, Default)]
pub(crate) struct LearnerLinks {
    links: BTreeMap<LinkId, Progress>,
}

impl LearnerLinks {
    /// The link of a server that has connected as a follower.
    pub(crate) fn follower(&self, server: ServerId) -> Option<&Progress> {
        self.values().find(|progress| progress.follower() == Some(server))
    }

    pub(crate) fn counts(&self, members: &Membership) -> Learners {
        let synced = || self.links.values().filter(|progress| progress.stage == Stage::Active);
        Learners {
            connected: self.links.len(),
            synced_non_voting_followers: synced()
                .filter(|progress| {
                    progress.is_follower() && !progress.server.is_some_and(|id| members.votes(id))
                })
                .count(),
            synced_observers: synced().filter(|progress| !progress.is_follower()).count(),
            pending_syncs: 0,
        }
    }

    pub(crate) fn get(&self, link: LinkId) -> Option<&Progress> {
        self.links.get(&link)
    }

    pub(crate) fn get_mut(&mut self, link: LinkId) -> Option<&mut Progress> {
        self.links.get_mut(&link)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&LinkId, &Progress)> {
        self.links.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&LinkId, &mut Progress)> {
        self.links.iter_mut()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Progress> {
        self.links.values()
    }

    /// The links that receive the broadcast.
    pub(crate) fn live(&self) -> impl Iterator<Item = (&LinkId, &Progress)> {
        self.iter().filter(|(_, progress)| progress.is_live())
    }

    /// The links in this stage.
    pub(crate) fn at(&self, stage: Stage) -> Vec<LinkId> {
        self.iter().filter(|(_, progress)| progress.stage == stage).map(|(link, _)| *link).collect()
    }

    /// The link of `server`. A server that connects again has lost that link, even if it still looks open here.
    pub(crate) fn link_of(&self, server: ServerId) -> Option<LinkId> {
        self.iter().find(|(_, progress)| progress.server == Some(server)).map(|(link, _)| *link)
    }

    pub(crate) fn accept(&mut self, link: LinkId, step: &mut Step) {
        if self.links.len() >= LINKS_MAX {
            return step.effects.push(Effect::Close { link, because: EndReason::TooMany });
        }
        self.links.insert(link, Progress::new(step.now_ms));
    }

    pub(crate) fn remove(&mut self, link: LinkId) -> Option<Progress> {
        self.links.remove(&link)
    }

    /// Removes the links that receive the broadcast, and leaves them open.
    pub(crate) fn take_live(&mut self) -> Vec<LinkId> {
        self.links.extract_if(.., |_, progress| progress.is_live()).map(|(link, _)| link).collect()
    }

    pub(crate) fn close(&mut self, link: LinkId, because: EndReason, effects: &mut Vec<Effect>) {
        if self.remove(link).is_some() {
            effects.push(Effect::Close { link, because });
        }
    }

    pub(crate) fn close_all(&mut self, because: EndReason, effects: &mut Vec<Effect>) {
        effects
            .extend(std::mem::take(&mut self.links).into_keys().map(|link| Effect::Close { link, because }));
    }

    /// Queues a packet, unless the link has closed.
    pub(crate) fn send(&self, link: LinkId, packet: Packet, effects: &mut Vec<Effect>) {
        if self.links.contains_key(&link) {
            effects.push(Effect::Send { link, packet });
        }
    }

    /// Lets a synchronised learner serve clients.
    pub(crate) fn up_to_date(&mut self, link: LinkId, effects: &mut Vec<Effect>) {
        self[link].stage = Stage::Active;
        effects.push(Effect::Send { link, packet: Packet::UpToDate });
    }
}

impl Index<LinkId> for LearnerLinks {
    type Output = Progress;

    fn index(&self, link: LinkId) -> &Progress {
        self.get(link).expect("an open link")
    }
}

impl IndexMut<LinkId> for LearnerLinks {
    fn index_mut(&mut self, link: LinkId) -> &mut Progress {
        self.get_mut(link).expect("an open link")
    }
}
