//! Tests that mass events take several turns, by counting the work of each.

use super::*;
use crate::clients::watches::Modes;

const BUDGET: usize = limits::WATCHES_PER_TURN;

fn watch(story: &mut Story, id: ConnectionId, prefix: &str, count: usize) {
    for number in 0..count {
        story.core.watches.add(&story.core.reader, id, &format!("/{prefix}{number}"), Modes::DATA);
    }
}

/// W16. Danger: one transaction's events take one long turn, or a reply shows the transaction before its last event.
#[test]
fn events_of_a_large_transaction_take_several_turns_and_precede_replies() {
    let mut story = Story::new();
    let [writer, watcher] = [(); 2].map(|()| story.client());
    let paths = Vec::from_iter((0..BUDGET).map(|number| format!("/{number}")));
    watch(&mut story, watcher, "", BUDGET);
    story.ask(writer, 1, &Request::Multi(paths.iter().map(|path| create(path)).collect()));
    story.ask(writer, 2, &set(&paths[0], b"later"));
    story.commit();
    story.ask(watcher, 1, &exists(&paths[BUDGET - 1], false));
    assert_eq!(story.got(writer), []);
    let mut received = Vec::new();
    for _ in 0..10 {
        let packets = story.got(watcher);
        assert!(packets.len() <= BUDGET / 2, "{} events in one turn", packets.len());
        received.extend(packets);
        story.commit();
    }
    assert_eq!(received.pop().unwrap().reply(), (1, ErrorCode::OK));
    assert!(received.into_iter().eq(paths.into_iter().map(|path| Got::Event(
        EventKind::NodeCreated,
        path,
        Zxid(3)
    ))));
    assert_eq!(story.got(writer).len(), 2);
}

/// Danger: each closed connection has a budget of its own, or its memory stays charged because other watches remain.
#[test]
fn clients_that_leave_together_share_a_budget_and_free_all_their_memory() {
    let mut story = Story::new();
    let (stays, leaving) = (story.client(), [(); 40].map(|()| story.client()));
    leaving.iter().for_each(|id| watch(&mut story, *id, &format!("{}-", id.slot), BUDGET / 10));
    let before = story.core.watches.bytes();
    watch(&mut story, stays, "stays-", 20 * BUDGET);
    let needed = story.core.watches.bytes() - before;
    leaving.iter().for_each(|id| story.core.closed(*id));
    assert!(story.core.watches.table().len() > 22 * BUDGET);
    let turns = (1..1000).find(|_| {
        assert_eq!(story.review_after(1), []);
        !story.core.has_work_left()
    });
    assert!(turns > Some(10), "{turns:?}");
    assert_eq!((story.core.watches.bytes(), story.core.watches.table().len()), (needed, 20 * BUDGET));
    assert!((0..20 * BUDGET).all(|number| story.core.watches.table().contains(
        stays.slot,
        &format!("/stays-{number}"),
        Modes::DATA
    )));
}

/// Danger: another core builds a large reply in memory that this core has not yet returned to the kernel.
#[test]
fn freed_watches_stay_charged_until_the_next_review() {
    let mut story = Story::new();
    let leaving = story.client();
    watch(&mut story, leaving, "", 20 * BUDGET);
    story.core.closed(leaving);
    let charged_bytes = |story: &Story| {
        story.core.update_charge(0);
        story.core.context.memory.report();
        story.core.context.counters.charged_bytes.get()
    };
    let before = story.core.watches.bytes() as u64;
    (0..1000).for_each(|_| story.core.end_turn());
    assert!(!story.core.watches.is_freeing());
    assert!(charged_bytes(&story) >= before, "{} of {before} bytes", charged_bytes(&story));
    assert_eq!(story.review_after(1), []);
    assert!(charged_bytes(&story) < before / 10, "{} of {before} bytes", charged_bytes(&story));
}

/// Danger: thousands of clients restore a few hundred watches each, all in one turn.
#[test]
fn restored_watches_wait_once_long_reads_have_had_their_time() {
    let mut story = Story::new();
    let [returning, bystander] = [(); 2].map(|()| story.client());
    let exist = (0..250).map(|number| format!("/{number}").into()).collect();
    story.core.scheduler.add_read_time(limits::LONG_READS_NS_PER_TURN + 1);
    story.ask(returning, 1, &Request::SetWatches(SetWatchesRequest { exist, ..Default::default() }));
    story.ask(bystander, 1, &exists("/", false));
    assert_eq!((story.core.watches.table().len(), story.got(bystander).len()), (0, 1));
    (0..3).for_each(|_| story.core.end_turn());
    assert_eq!((story.core.watches.table().len(), story.got(returning).len()), (250, 1));
}
