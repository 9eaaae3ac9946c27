//! Tests of lists of children that do not fit into the pool.

use super::*;
use crate::metrics::{four_letter::Word, limited::Limited};
use zkfast_config::MemoryBudget;

const MIB: usize = 1 << 20;
const NAME_BYTES: usize = 10_000;

/// A server of 64 MiB whose pool holds 4 MiB, with a list of 5 MB, and a client.
fn with_long_list() -> (Story, ConnectionId, Vec<String>) {
    let mut story = Story::with(|config| config.buffers.budget = MemoryBudget::of(64 << 20));
    let writer = story.client();
    let names = Vec::from_iter((0..500).map(|number| format!("{number:0NAME_BYTES$}")));
    for path in ["/q".to_owned()].into_iter().chain(names.iter().map(|name| format!("/q/{name}"))) {
        story.ask(writer, 1, &create(&path));
        story.commit();
        story.got(writer);
    }
    set_used_mib(&story, 58);
    (story, writer, names)
}

fn set_used_mib(story: &Story, mib: u64) {
    let memory = &story.core.context.shared.registry.memory_facts().pipeline;
    memory.server.set(mib << 20);
    memory.process.set(mib << 20);
    story.core.context.memory.report();
}

/// Takes turns while the client reads `bytes_per_turn`, until its output ends.
fn read_all(story: &mut Story, id: ConnectionId, bytes_per_turn: usize) -> Vec<Got> {
    let mut bytes = Vec::new();
    for _ in 0..10_000 {
        story.core.end_turn();
        story.take_piece(id, bytes_per_turn, &mut bytes);
        assert!(story.core.replies.blocks().used_bytes() < MIB, "only pieces of the lists are in memory");
        if story.unsent(id) == 0 {
            break;
        }
    }
    Got::decode_all(&bytes)
}

fn sorted_names(got: &Got) -> Vec<String> {
    let Reply::Names(names) = got.body(OpCode::GetChildren) else { panic!("a list was expected") };
    let mut names = Vec::from_iter(names.iter().map(ToString::to_string));
    names.sort();
    names
}

/// Danger: a list that is sent in pieces shows writes that followed its request, or their event overtakes it.
/// Or a client that does not read delays the lists of the others.
#[test]
fn each_streamed_list_shows_the_tree_of_its_request() {
    let (mut story, writer, names) = with_long_list();
    let [early, late] = [(); 2].map(|()| story.client());
    story.ask(early, 1, &children("/q", true));
    story.ask(writer, 2, &delete(&format!("/q/{}", names[0])));
    story.commit();
    story.ask(late, 1, &children("/q", false));
    story.ask(writer, 3, &delete(&format!("/q/{}", names[499])));
    story.commit();
    story.got(writer);

    assert!(sorted_names(&read_all(&mut story, late, usize::MAX)[0]) == names[1..]);
    let got = read_all(&mut story, early, 50_000);
    assert!(sorted_names(&got[0]) == names);
    assert!(matches!(got[1..], [Got::Event(EventKind::NodeChildrenChanged, ..)]));
    assert_eq!((story.core.replies.list_view(), story.core.replies.blocks().used_bytes()), (None, 0));
    assert!(!story.core.replies.has_list_work(), "the core may sleep");
}

/// Danger: a client that stops in the middle of a list keeps old versions until the kernel kills the server.
/// Or it is closed although it costs nothing, or the core spins while it waits.
#[test]
fn unread_list_is_cancelled_only_if_its_old_versions_do_not_fit() {
    let (mut story, writer, _) = with_long_list();
    let [early, late] = [(); 2].map(|()| story.client());
    story.ask(early, 1, &children("/q", false));
    story.ask(writer, 2, &set("/q", b"new"));
    story.commit();
    story.ask(late, 1, &children("/q", false));
    (0..3).for_each(|_| story.core.end_turn());
    assert!(!story.core.replies.has_list_work());
    assert_eq!([early, late].map(|id| story.phase(id)), [Phase::Serving; 2]);
    set_used_mib(&story, 62);
    story.core.end_turn();
    assert_eq!([early, late].map(|id| story.phase(id)), [Phase::Dead, Phase::Serving]);
    assert_eq!(story.core.replies.list_view(), Some(story.last));
    assert_eq!(story.disconnects(), [("list_memory", 1)]);
    let limited = story.core.context.registry().status(Word::Mntr).totals.limited;
    assert_eq!(limited.get(&(Limited::Disconnected, "ip:127.0.0.1".to_owned())), Some(&1));
}

/// Danger: a client loses its last replies without a trace, or its connection is counted twice.
#[test]
fn closing_connection_that_loses_its_list_counts_as_dropped() {
    let (mut story, _, _) = with_long_list();
    let leaving = story.client();
    story.ask(leaving, 1, &children("/q", false));
    story.ask(leaving, 2, &Request::CloseSession);
    story.commit();
    assert_eq!(story.disconnects(), [("close_session", 1)]);
    story.deliver(Delivery::StopServing);
    story.core.drain();
    assert_eq!(story.phase(leaving), Phase::Dead);
    story.core.closed(leaving);
    assert_eq!(story.disconnects(), [("close_session", 1), ("role_lost", 1)]);
    assert_eq!(story.core.context.counters.connections_dropped.get(), 2);
}
