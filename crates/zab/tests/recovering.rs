//! Stories of members whose data is incomplete or wrong, and of their peers.

use crate::story::*;
use zkfast_wire::{Ensemble, Epoch, Packet, ServerId, Zxid, vote::ServerState};
use zkfast_zab::{
    Condition, Config, Effect, EpochFile, Event, Health, IntegrityEvent, LinkId, Node, RecoveredHistory,
    Role, Tail,
};

/// Server `id` of `count`, with so many transactions of epoch 1.
fn start(id: i64, count: i64, records: u32, condition: Condition) -> Story {
    let lines: String = (1..=count).map(|id| format!("server.{id}=host{id}:1:2\n")).collect();
    let last = if records == 0 { Zxid::ZERO } else { z(1, records) };
    start_with(id, &lines, records, Health::new(condition, last))
}

fn start_with(id: i64, lines: &str, records: u32, health: Health) -> Story {
    let mut config = Config::new(ServerId(id), Ensemble::parse(lines).unwrap());
    (config.is_repair_enabled, config.health.health) = (true, health);
    let recovered = RecoveredHistory {
        tail: Tail::with_records(Zxid::ZERO, (1..=records).map(|counter| z(1, counter))),
        accepted_epoch: Some(Epoch(1)),
        current_epoch: Some(Epoch(1)),
        committed: Zxid::ZERO,
        members: None,
    };
    let mut effects = Vec::new();
    let node = Node::member(config, recovered, 0, &mut effects).unwrap();
    Story { node, effects, now_ms: 0 }
}

fn exchange_votes(servers: &mut [Story; 3]) {
    for from in (0..3).cycle().take(30) {
        for effect in std::mem::take(&mut servers[from].effects) {
            let Effect::Notify { to, notification } = effect else { continue };
            let Story { node, effects, .. } = &mut servers[to.0 as usize - 1];
            node.step(0, Event::Notification { from: ServerId(from as i64 + 1), notification }, effects);
        }
    }
}

/// Danger: the operator happens to begin with the shorter log, and loses more writes than necessary.
#[test]
fn accepted_loss_elects_the_longest_remaining_log() {
    let lines = "server.1=host1:1:2\nserver.2=host2:1:2\nserver.3=host3:1:2\n";
    let short = Health::new(Condition::Incomplete, z(1, 9));
    let mut servers =
        [start(1, 3, 1, Condition::Intact), start_with(2, lines, 5, short), start_with(3, lines, 3, short)];
    exchange_votes(&mut servers);
    let Story { node, effects, .. } = &mut servers[2];
    node.step(0, Event::LossAccepted { consent_ms: 0 }, effects);
    assert_eq!(node.data().health().consent_ms, Some(0));
    let is_for_shorter = |effect: &Effect| matches!(effect, Effect::Notify { notification, .. } if notification.zxid == z(1, 3));
    assert!(!effects.iter().any(is_for_shorter), "{effects:?}");
    exchange_votes(&mut servers);
    assert_eq!(servers[1].node.role(), Role::Leading { established: false, synced_followers: 0 });
}

/// Danger: an observer that only its own file lists takes the skipped epochs for another ensemble, and stays out.
#[test]
fn unlisted_observer_follows_its_voters_after_an_accepted_loss() {
    let voters = "server.1=host1:1:2\nserver.2=host2:1:2\nserver.3=host3:1:2\n";
    for (theirs, follows) in [(voters, true), ("server.1=host1:1:2\nserver.2=host2:1:2\n", false)] {
        let mut story = start_with(4, &format!("{voters}server.4=host4:1:2:observer"), 1, Health::INTACT);
        let mut votes = story.effects.iter().filter_map(|effect| match effect {
            Effect::Notify { notification, .. } => Some(notification.clone()),
            _ => None,
        });
        let mut vote = votes.next().expect("it asks the voters");
        (vote.leader, vote.zxid, vote.peer_epoch) = (ServerId(2), z(1, 1), Epoch(1002));
        vote.config = Some(theirs.into());
        for (from, state) in [(1, ServerState::Following), (2, ServerState::Leading)] {
            vote.state = state;
            story.on(Event::Notification { from: ServerId(from), notification: vote.clone() });
        }
        assert_eq!(story.node.role() != Role::Looking, follows, "{theirs}");
    }
}

/// Danger: the candidate takes its own vote, repeated by server 1, for server 1's history, and withdraws in every round.
#[test]
fn incomplete_member_with_the_longest_log_is_elected() {
    let mut servers = [
        start(1, 3, 1, Condition::Intact),
        start(2, 3, 0, Condition::Lost),
        start(3, 3, 2, Condition::Incomplete),
    ];
    exchange_votes(&mut servers);
    assert_eq!(servers[2].node.role(), Role::Leading { established: false, synced_followers: 0 });
}

/// Server 2 of `count` at the end of discovery, with these followers. Each link has its server's number.
fn discovered(count: i64, condition: Condition, followers: &[i64]) -> Story {
    let mut story = start(ME.0, count, 1, condition);
    for id in followers {
        story.receives(ServerId(*id), ME, z(1, 1), ServerState::Looking);
        greet(&mut story, LinkId(*id as u64), *id, 1);
    }
    story.on(Event::EpochSaved { file: EpochFile::Accepted, epoch: Epoch(2) });
    for id in followers {
        promise(&mut story, LinkId(*id as u64), z(1, 1), 1);
    }
    story.saved(2);
    story
}

/// Danger: a wrong tree and its copy outvote the last sound tree as soon as that one leads.
#[test]
fn dissenting_leader_keeps_its_data() {
    for (delta, condition) in [(7_i64, Condition::Dissenting), (0, Condition::Intact)] {
        let mut story = discovered(3, Condition::Dissenting, &[1, 3]);
        let send = |story: &mut Story, packet: Packet| {
            for link in [LinkId(1), LinkId(3)] {
                story.on(Event::Packet { link, packet: packet.clone() });
            }
        };
        send(&mut story, Packet::Ack { zxid: z(2, 0) });
        story.on(Event::Submit { zxid: z(2, 1), record: record() });
        story.durable(z(2, 1));
        send(&mut story, Packet::Ack { zxid: z(2, 1) });
        let report = [&delta.to_be_bytes()[..], &2_i32.to_be_bytes()].concat();
        send(&mut story, Packet::Ping { zxid: Zxid(i64::MAX), touched: Some(report.into()) });
        for _ in 0..2 {
            let compared = IntegrityEvent::Compared { zxid: z(2, 1), difference: None };
            story.node.step(story.now_ms, Event::Integrity(compared), &mut story.effects);
        }
        assert_eq!(story.node.data().health().condition, condition);
        assert_eq!(story.node.data().pending_repair(), None);
        assert_eq!(story.looks(), delta != 0, "it hands over to a majority that differs");
    }
}

/// Danger: server 1 promises, loses its disk, is refilled by the old leader and acknowledges a write. Then it returns, is
/// truncated, and establishes the new epoch without that write.
#[test]
fn log_that_grew_after_its_promise_is_not_truncated() {
    for (last, is_synchronised) in [(z(1, 1), true), (z(1, 2), false)] {
        let mut story = discovered(5, Condition::Intact, &[1, 3]);
        greet(&mut story, LINK, 1, 1);
        promise(&mut story, LINK, last, 1);
        let is_plan = |effect: &Effect| {
            matches!(effect, Effect::Send { packet: Packet::Diff { .. } | Packet::Trunc { .. }, .. })
        };
        assert_eq!(story.effects.iter().any(is_plan), is_synchronised, "{:?}", story.effects);
    }
}

/// Danger: the others lose their disks, find no sign of this snapshot, and replace it with an empty one.
#[test]
fn interrupted_refill_reports_its_snapshot() {
    let mut story = start(ME.0, 3, 0, Condition::Lost).follow(2);
    story.packet(Packet::Snap { zxid: z(1, 9) });
    story.on(Event::Installed { zxid: z(1, 9) });
    let Some(Effect::Notify { notification, .. }) = story.on(Event::Down { link: LINK }).last() else {
        panic!("it votes");
    };
    assert!(notification.config.as_ref().unwrap().ends_with(b"#health 2 lost 1 100000009 0 0"));
}

/// Danger: a leader that was replaced refills a member that has forgotten its promise to the successor.
#[test]
fn refill_waits_until_a_quorum_confirms_the_leader() {
    let (mut story, wiped) = (established(), LinkId(3));
    let snapshot = Effect::SendSnapshot { link: wiped, zxid: z(1, 1) };
    greet(&mut story, wiped, 3, 0);
    story.on(Event::Packet { link: wiped, packet: Packet::AckEpoch { last: Zxid(-2), current_epoch: None } });
    let [Effect::Send { link: LINK, packet: ping @ Packet::Ping { .. } }] = &story.effects[..] else {
        panic!("expected only a PING to the follower: {:?}", story.effects);
    };
    assert!(story.packet(ping.clone()).contains(&snapshot));
}
