//! Tests of the election, one notification at a time.

use super::*;
use zkfast_wire::Ensemble;

struct Fixture {
    config: Config,
    members: Membership,
    peers_up: BTreeSet<ServerId>,
    refused: RefusedLeaders,
    effects: Vec<Effect>,
}

impl Fixture {
    fn new(server: i64, voters: usize) -> Self {
        let lines: String = (1..=voters).map(|id| format!("server.{id}=h:1:2\n")).collect();
        Self {
            members: members(server, &lines),
            config: Config::new(ServerId(server), Ensemble::parse(&lines).unwrap()),
            peers_up: (1..=voters as i64).map(ServerId).filter(|id| id.0 != server).collect(),
            refused: RefusedLeaders::default(),
            effects: Vec::new(),
        }
    }

    fn with<R>(&mut self, act: impl FnOnce(&ElectionContext<'_>, &mut Vec<Effect>) -> R) -> R {
        let context = ElectionContext {
            config: &self.config,
            members: &self.members,
            peers_up: &self.peers_up,
            refused: &self.refused,
            deposed: None,
            health: None,
            floor: None,
            is_empty: false,
            rejoin_at_ms: 0,
            is_disk_hung: false,
            abstaining: &BTreeSet::new(),
        };
        act(&context, &mut self.effects)
    }

    fn start(&mut self, own: Vote) -> Election {
        self.with(|context, effects| {
            Election::start(0, own, Pauses::default(), context, &mut Step { now_ms: 0, effects })
        })
    }

    /// Recipient, vote and round of each notification since the effects were cleared.
    fn sent(&self) -> Vec<(i64, Vote, i64)> {
        let sent = self.effects.iter().map(|effect| match effect {
            Effect::Notify { to, notification } => {
                (to.0, ReceivedVote::of(notification).vote, notification.election_epoch)
            }
            other => panic!("{other:?} in an election"),
        });
        sent.collect()
    }

    fn receive(
        &mut self,
        election: &mut Election,
        from: i64,
        n: &Notification,
        now_ms: u64,
    ) -> Option<Elected> {
        self.with(|context, effects| {
            election.receive(ServerId(from), n, context, &mut Step { now_ms, effects })
        })
    }
}

fn members(server: i64, lines: &str) -> Membership {
    let config = Config::new(ServerId(server), Ensemble::parse(lines).unwrap());
    Membership::new(&config, None, Zxid::ZERO, &mut Vec::new()).unwrap()
}

fn vote(leader: i64, zxid: i64, epoch: i64) -> Vote {
    Vote { leader: ServerId(leader), zxid: Zxid(zxid), peer_epoch: Epoch(epoch) }
}

fn notification_of(vote: Vote, round: i64, state: ServerState) -> Notification {
    Notification {
        state,
        leader: vote.leader,
        zxid: vote.zxid,
        election_epoch: round,
        peer_epoch: vote.peer_epoch,
        version: 2,
        config: None,
    }
}

use ServerState::{Following, Leading, Looking};

/// Q20. Danger: a server with a shorter history leads and truncates the others' logs; or an ineligible server leads.
#[test]
fn epoch_counts_before_zxid_and_zxid_before_id() {
    let fixture = Fixture::new(1, 3);
    let order = [vote(3, 9, 1), vote(1, 2, 2), vote(2, 2, 2), vote(1, 3, 2)];
    for (low, one) in order.iter().enumerate() {
        for (high, other) in order.iter().enumerate() {
            assert_eq!(other.beats(one, &fixture.members), high > low);
        }
    }
    assert!(order[0].beats(&Vote::NONE, &fixture.members));
    assert!(!vote(9, 99, 99).beats(&order[0], &fixture.members), "not a member");
    let text = "server.1=h:1:2\nserver.2=h:1:2\nserver.3=h:1:2\ngroup.1=1:2:3\nweight.3=0";
    let weighed = members(1, text);
    assert!(!vote(3, 9, 9).beats(&order[0], &weighed), "of no weight");
    assert!(vote(2, 9, 9).beats(&order[0], &weighed));
}

/// Danger: the finalize wait of 200 ms is most of what a failover costs.
#[test]
fn a_round_ends_at_once_when_all_connected_voters_agree() {
    let mut fixture = Fixture::new(1, 3);
    let best = vote(3, 5, 1);
    let mut election = fixture.start(vote(1, 4, 1));
    // Server 2 is down; 1 and 3 agree.
    fixture.peers_up.remove(&ServerId(2));
    let elected = fixture.receive(&mut election, 3, &notification_of(best, 1, Looking), 10);
    assert_eq!(elected, Some(Elected { vote: best, election_epoch: 1 }));
}

/// Danger: the round takes 200 ms longer, because a voter's last LOOKING vote was lost and it now names the new epoch.
#[test]
fn a_voter_that_already_follows_the_candidate_is_not_waited_for() {
    for (followed, is_over) in [(3, true), (2, false)] {
        let mut fixture = Fixture::new(1, 3);
        let mut election = fixture.start(vote(1, 4, 1));
        fixture.receive(&mut election, 3, &notification_of(vote(3, 5, 1), 1, Looking), 1);
        fixture.receive(&mut election, 2, &notification_of(vote(followed, 5, 2), 1, Following), 2);
        assert_eq!(
            fixture.with(|g, effects| election.tick(g, &mut Step { now_ms: 10, effects })).is_some(),
            is_over
        );
    }
}

/// Danger: a server drops a better vote while it still follows the old leader, and gets it again only 200 ms
/// later. Or two servers that cannot agree reply to each other forever.
#[test]
fn a_voter_that_joins_a_round_late_is_notified_once() {
    let mut fixture = Fixture::new(2, 3);
    let own = vote(2, 4, 1);
    let mut election = fixture.start(own);
    fixture.effects.clear();
    fixture.receive(&mut election, 1, &notification_of(vote(3, 0, 1), 0, Following), 1);
    for now_ms in 2..5 {
        fixture.receive(&mut election, 1, &notification_of(vote(1, 4, 1), 1, Looking), now_ms);
        assert_eq!(fixture.sent(), [(1, own, 1)]);
    }
}

/// Q22. Danger: a round ends before the best vote is received, or never.
#[test]
fn a_round_waits_for_a_live_voter_that_has_not_voted() {
    let mut fixture = Fixture::new(1, 3);
    let best = vote(3, 5, 1);
    let mut election = fixture.start(vote(1, 4, 1));
    assert_eq!(fixture.receive(&mut election, 3, &notification_of(best, 1, Looking), 10), None);
    // A better vote restarts the wait, and is broadcast.
    let better = vote(2, 6, 1);
    fixture.effects.clear();
    assert_eq!(fixture.receive(&mut election, 2, &notification_of(better, 1, Looking), 100), None);
    assert_eq!(fixture.sent(), [(2, better, 1), (3, better, 1)]);
    assert_eq!(fixture.with(|g, effects| election.tick(g, &mut Step { now_ms: 299, effects })), None);
    let elected = fixture.with(|g, effects| election.tick(g, &mut Step { now_ms: 300, effects }));
    assert_eq!(elected.map(|elected| elected.vote), Some(better));
}

/// Q22. Danger: votes of two rounds are counted together, and two leaders are elected.
#[test]
fn an_older_round_is_answered_and_a_newer_one_adopted() {
    let mut fixture = Fixture::new(2, 5);
    let (own, better) = (vote(2, 4, 1), vote(3, 5, 1));
    let mut election = fixture.start(own);
    fixture.effects.clear();
    assert_eq!(fixture.receive(&mut election, 3, &notification_of(vote(3, 9, 9), 0, Looking), 10), None);
    assert_eq!(fixture.sent(), [(3, own, 1)]);
    assert_eq!(election.proposal, own);
    fixture.receive(&mut election, 4, &notification_of(better, 1, Looking), 10);
    assert_eq!(election.received.len(), 2);
    // The newer round begins with the own vote again, and forgets the votes of the older one.
    fixture.effects.clear();
    fixture.receive(&mut election, 1, &notification_of(vote(1, 1, 1), 7, Looking), 10);
    assert_eq!((election.clock, election.proposal), (7, own));
    assert_eq!(fixture.sent(), [1, 3, 4, 5].map(|voter| (voter, own, 7)));
    assert!(election.received.keys().eq(&[ServerId(1), ServerId(2)]));
    // A better vote that arrives with a newer round is adopted at once.
    fixture.receive(&mut election, 1, &notification_of(better, 8, Looking), 10);
    assert_eq!((election.clock, election.proposal), (8, better));
}

/// Q24. Danger: a late server joins a leader that has no followers, or never finds the real leader.
#[test]
fn late_server_joins_the_established_leader() {
    let mut fixture = Fixture::new(1, 3);
    let mut election = fixture.start(vote(1, 9, 1));
    let leader = vote(3, 5, 2);
    assert_eq!(fixture.receive(&mut election, 2, &notification_of(leader, 40, Following), 10), None);
    // The leader remembers another zxid of the same epoch (ZOOKEEPER-1805).
    let elected = fixture.receive(&mut election, 3, &notification_of(vote(3, 7, 2), 40, Leading), 10);
    assert_eq!(elected.map(|elected| elected.vote.leader), Some(ServerId(3)));
    assert_eq!(election.clock, 40);
}

/// Q24. Danger: a new server tries to follow a dead leader that the other servers still name.
#[test]
fn followers_alone_do_not_make_a_leader() {
    let mut fixture = Fixture::new(1, 5);
    let mut election = fixture.start(vote(1, 9, 1));
    let leader = vote(5, 5, 2);
    for from in [2, 3, 4] {
        assert_eq!(fixture.receive(&mut election, from, &notification_of(leader, 40, Following), 10), None);
    }
    assert!(fixture.receive(&mut election, 5, &notification_of(leader, 40, Leading), 10).is_some());
}

/// Q24. Votes for two epochs of the same leader are counted separately. The exception is a server older than
/// 3.4.6, which may still name the previous epoch (ZOOKEEPER-1732).
#[test]
fn a_leader_of_another_epoch_is_another_leader() {
    for (version, is_joined) in [(2, false), (1, false), (0, true)] {
        let mut fixture = Fixture::new(1, 3);
        let mut election = fixture.start(vote(1, 9, 1));
        let older = Notification { version, ..notification_of(vote(3, 5, 1), 40, Following) };
        assert_eq!(fixture.receive(&mut election, 2, &older, 10), None);
        let elected = fixture.receive(&mut election, 3, &notification_of(vote(3, 5, 2), 40, Leading), 10);
        assert_eq!(elected.is_some(), is_joined, "version {version}");
    }
    // In this server's own round, a quorum is enough if it includes the leader.
    let mut fixture = Fixture::new(1, 5);
    let mut election = fixture.start(vote(1, 4, 1));
    let leader = vote(5, 5, 2);
    assert_eq!(fixture.receive(&mut election, 5, &notification_of(leader, 1, Leading), 10), None);
    assert_eq!(fixture.receive(&mut election, 2, &notification_of(leader, 1, Following), 10), None);
    let elected = fixture.receive(&mut election, 3, &notification_of(leader, 1, Following), 10);
    assert_eq!(elected, Some(Elected { vote: leader, election_epoch: 1 }));
}

#[test]
fn observers_and_strangers_are_answered_and_do_not_count() {
    let mut fixture = Fixture::new(1, 3);
    let mut election = fixture.start(vote(1, 9, 1));
    fixture.effects.clear();
    assert_eq!(fixture.receive(&mut election, 9, &notification_of(vote(9, 99, 99), 99, Looking), 1), None);
    assert!(matches!(&fixture.effects[..], [Effect::Notify { to: ServerId(9), .. }]));
    assert_eq!((election.clock, election.proposal), (1, vote(1, 9, 1)));
}

/// Q26. Danger: votes are resent so rarely that servers find each other minutes after an outage, or so often
/// that they flood the network.
#[test]
fn unanswered_notifications_back_off() {
    let mut fixture = Fixture::new(1, 3);
    let mut election = fixture.start(vote(1, 9, 1));
    let mut sent_at = Vec::new();
    for now_ms in 0..230_000 {
        fixture.effects.clear();
        fixture.with(|g, effects| election.tick(g, &mut Step { now_ms, effects }));
        if !fixture.effects.is_empty() {
            sent_at.push(now_ms);
        }
    }
    assert_eq!(sent_at, [200, 600, 1400, 3000, 6200, 12600, 25400, 51000, 102200, 162200, 222200]);
}
