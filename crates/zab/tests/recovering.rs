//! Stories of members whose data is incomplete or wrong, and of their peers.

use crate::story::*;
use zkfast_wire::{Ensemble, Epoch, ServerId, Zxid};
use zkfast_zab::{Condition, Config, Effect, Event, Health, Node, RecoveredHistory, Role, Tail};

/// Server `id` of `count`, with so many transactions of epoch 1.
fn start(id: i64, count: i64, records: u32, condition: Condition) -> Story {
    let lines: String = (1..=count).map(|id| format!("server.{id}=host{id}:1:2\n")).collect();
    let config = Config::new(ServerId(id), Ensemble::parse(&lines).unwrap());
    let recovered = RecoveredHistory {
        tail: Tail::with_records(Zxid::ZERO, (1..=records).map(|counter| z(1, counter))),
        accepted_epoch: Some(Epoch(1)),
        current_epoch: Some(Epoch(1)),
        committed: Zxid::ZERO,
        members: None,
    };
    let mut effects = Vec::new();
    let mut node = Node::member(config, recovered, 0, &mut effects).unwrap();
    node.enable_repairs();
    node.set_health(Health::new(condition, node.appended()), None, 0, &mut effects);
    Story { node, effects, now_ms: 0 }
}

/// Danger: the candidate takes its own vote, repeated by server 1, for server 1's history, and withdraws in every round.
#[test]
fn incomplete_member_with_the_longest_log_is_elected() {
    let mut servers = [
        start(1, 3, 1, Condition::Intact),
        start(2, 3, 0, Condition::Lost),
        start(3, 3, 2, Condition::Incomplete),
    ];
    for from in (0..3).cycle().take(30) {
        for effect in std::mem::take(&mut servers[from].effects) {
            let Effect::Notify { to, notification } = effect else { continue };
            let Story { node, effects, .. } = &mut servers[to.0 as usize - 1];
            node.step(0, Event::Notification { from: ServerId(from as i64 + 1), notification }, effects);
        }
    }
    assert_eq!(servers[2].node.role(), Role::Leading { established: false, synced_followers: 0 });
}
