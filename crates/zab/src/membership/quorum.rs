//! Quorum rules: a majority of voters (Q6, `QuorumMaj`), or a weighted majority in a majority of groups (Q7,
//! `QuorumHierarchical`). Any two quorums share a voter; the protocol's safety depends on that.

use zkfast_wire::{Ensemble, ServerId};

/// The limit on voters. Ensembles usually have 3 to 9, because each write waits for a majority of their
/// disks.
const VOTERS_MAX: usize = 64;

/// The voters of an ensemble and the rule by which they decide.
#[derive(Clone, Debug)]
pub struct Quorum {
    voters: Vec<ServerId>,
    rule: Rule,
}

#[derive(Clone, Debug)]
enum Rule {
    Majority,
    Groups {
        /// Group of each voter, as an index into `group_weights`.
        groups: Vec<usize>,
        weights: Vec<u64>,
        group_weights: Vec<u64>,
    },
}

/// Why a configuration has no valid quorum.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum QuorumError {
    /// Every server is an observer.
    #[error("the ensemble has no voter")]
    NoVoter,
    /// More than 64 voters.
    #[error("{0} voters; at most {VOTERS_MAX} are supported")]
    TooManyVoters(usize),
    /// `group.` lines leave a voter out.
    #[error("server {0} votes but is in no group")]
    NotInGroup(ServerId),
    /// All weights are zero.
    #[error("no group has a weight above zero")]
    NoWeight,
}

impl Quorum {
    /// The voters of `ensemble` and its rule.
    ///
    /// # Errors
    /// If no set of servers could be a quorum, or there are too many voters.
    pub fn new(ensemble: &Ensemble) -> Result<Self, QuorumError> {
        let mut voters: Vec<_> = ensemble.voters().map(|member| member.id).collect();
        voters.sort_unstable();
        if voters.is_empty() {
            return Err(QuorumError::NoVoter);
        }
        if voters.len() > VOTERS_MAX {
            return Err(QuorumError::TooManyVoters(voters.len()));
        }
        let rule = if ensemble.groups.is_empty() { Rule::Majority } else { Self::groups(ensemble, &voters)? };
        Ok(Self { voters, rule })
    }

    fn groups(ensemble: &Ensemble, voters: &[ServerId]) -> Result<Rule, QuorumError> {
        let mut names = Vec::new();
        let mut groups = Vec::with_capacity(voters.len());
        let mut weights = Vec::with_capacity(voters.len());
        for voter in voters {
            let name = *ensemble.groups.get(voter).ok_or(QuorumError::NotInGroup(*voter))?;
            let group = names.iter().position(|known| *known == name).unwrap_or_else(|| {
                names.push(name);
                names.len() - 1
            });
            groups.push(group);
            weights.push(ensemble.weights.get(voter).copied().unwrap_or(1));
        }
        let mut group_weights = vec![0u64; names.len()];
        for (group, weight) in groups.iter().zip(&weights) {
            group_weights[*group] = group_weights[*group].saturating_add(*weight);
        }
        if group_weights.iter().all(|weight| *weight == 0) {
            return Err(QuorumError::NoWeight);
        }
        Ok(Rule::Groups { groups, weights, group_weights })
    }

    /// The voters, by rising id.
    pub fn voters(&self) -> &[ServerId] {
        &self.voters
    }

    /// Whether `server` is a voter.
    pub fn has(&self, server: ServerId) -> bool {
        self.voters.contains(&server)
    }

    /// Whether a server may be elected: a voter whose weight is not zero.
    pub(crate) fn electable(&self, server: ServerId) -> bool {
        self.voters.binary_search(&server).is_ok_and(|index| match &self.rule {
            Rule::Majority => true,
            Rule::Groups { weights, .. } => weights[index] > 0,
        })
    }

    /// The highest value that a quorum has reached.
    #[inline]
    pub(crate) fn reached<T: Copy + Ord>(&self, value_of: impl Fn(ServerId) -> Option<T>) -> Option<T> {
        // Only some voter's value can be the answer. With n voters this takes n * n comparisons, n being 3 to 9.
        let mut best = None;
        for candidate in self.voters.iter().map(|voter| value_of(*voter)) {
            if candidate > best && self.is_met_by(|voter| value_of(voter) >= candidate) {
                best = candidate;
            }
        }
        best
    }

    /// Whether the voters for which `has` holds are a quorum.
    #[inline]
    pub fn is_met_by(&self, has: impl Fn(ServerId) -> bool) -> bool {
        match &self.rule {
            Rule::Majority => self.voters.iter().filter(|voter| has(**voter)).count() > self.voters.len() / 2,
            Rule::Groups { groups, weights, group_weights } => {
                let mut weighted_groups = 0;
                let mut groups_won = 0;
                for (group, total) in group_weights.iter().enumerate().filter(|(_, total)| **total > 0) {
                    weighted_groups += 1;
                    let weight: u64 = (0..self.voters.len())
                        .filter(|index| groups[*index] == group && has(self.voters[*index]))
                        .map(|index| weights[index])
                        .fold(0, u64::saturating_add);
                    groups_won += usize::from(weight > total / 2);
                }
                groups_won > weighted_groups / 2
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn ensemble(lines: &str) -> Ensemble {
        Ensemble::parse(lines).unwrap()
    }

    fn servers(count: usize) -> String {
        (1..=count).map(|id| format!("server.{id}=h{id}:1:2\n")).collect()
    }

    /// Whether the set with a bit for each id, from 1 on, is a quorum.
    fn decides(quorum: &Quorum, bits: u64) -> bool {
        quorum.is_met_by(|voter| bits >> (voter.0 - 1) & 1 == 1)
    }

    /// Danger: two halves of a partition both decide.
    #[test]
    fn any_two_quorums_share_a_voter() {
        let shapes = [
            servers(1),
            servers(2),
            servers(3),
            servers(4),
            servers(5),
            servers(6) + "group.1=1:2:3\ngroup.2=4:5:6",
            servers(9) + "group.1=1:2:3\ngroup.2=4:5:6\ngroup.3=7:8:9",
            servers(5) + "group.1=1:2:3:4:5\nweight.1=3\nweight.2=0",
            servers(7) + "group.1=1:2:3\ngroup.2=4:5\ngroup.3=6:7\nweight.6=0\nweight.7=0",
        ];
        for shape in shapes {
            let quorum = Quorum::new(&ensemble(&shape)).unwrap();
            let sets: Vec<_> =
                (0..1u64 << quorum.voters().len()).filter(|set| decides(&quorum, *set)).collect();
            assert!(!sets.is_empty(), "{shape}");
            for one in &sets {
                for other in &sets {
                    assert_ne!(one & other, 0, "{shape}: {one:?} and {other:?}");
                }
            }
        }
    }

    /// A second implementation, from the text of row Q7 alone.
    fn naive(ensemble: &Ensemble, set: &[ServerId]) -> bool {
        let mut groups = BTreeMap::<i64, (u64, u64)>::new();
        for member in ensemble.members.iter().filter(|member| !member.observer) {
            let weight = ensemble.weights.get(&member.id).copied().unwrap_or(1);
            let group = groups.entry(ensemble.groups[&member.id]).or_default();
            group.1 += weight;
            if set.contains(&member.id) {
                group.0 += weight;
            }
        }
        groups.retain(|_, (_, total)| *total > 0);
        groups.values().filter(|(have, total)| have * 2 > *total).count() * 2 > groups.len()
    }

    #[test]
    fn groups_decide_as_specified() {
        let text = servers(7) + "group.1=1:2:3\ngroup.2=4:5\ngroup.3=6:7\nweight.1=5\nweight.7=0\nweight.4=3";
        let ensemble = ensemble(&text);
        let quorum = Quorum::new(&ensemble).unwrap();
        for bits in 0..1u64 << 7 {
            let set: Vec<_> = quorum
                .voters()
                .iter()
                .copied()
                .enumerate()
                .filter(|(i, _)| bits & 1 << i != 0)
                .map(|(_, id)| id)
                .collect();
            assert_eq!(decides(&quorum, bits), naive(&ensemble, &set), "{set:?}");
        }
        assert!(!quorum.electable(ServerId(7)) && quorum.electable(ServerId(6)));
        assert!(!quorum.electable(ServerId(8)));
    }

    #[test]
    fn ensemble_without_a_valid_quorum_is_refused() {
        let check = |text: String, expected| {
            assert_eq!(Quorum::new(&ensemble(&text)).unwrap_err(), expected);
        };
        check("server.1=a:1:2:observer".into(), QuorumError::NoVoter);
        check(servers(65), QuorumError::TooManyVoters(65));
        check(servers(3) + "group.1=1:2", QuorumError::NotInGroup(ServerId(3)));
        check(servers(2) + "group.1=1:2\nweight.1=0\nweight.2=0", QuorumError::NoWeight);
    }

    #[test]
    fn observers_do_not_count() {
        let quorum = Quorum::new(&ensemble(&(servers(3) + "server.4=a:1:2:observer"))).unwrap();
        assert!(!quorum.has(ServerId(4)));
        assert!(decides(&quorum, 0b0101) && !decides(&quorum, 0b1010));
    }
}
