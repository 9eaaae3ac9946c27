//! Tests of who is closed when memory is short, and of who is not. The limit is 64 MiB.

use super::{
    budgets::{frame_of, writer_of},
    *,
};
use crate::{
    clients::{
        context::config::BufferLimits,
        flow::wait::Wait,
        memory::{
            account::MemoryAccount,
            ledger::{Holding, SocketMemory},
        },
    },
    memory::{
        facts::{Charge, SharedFacts},
        grant::grant,
    },
};
use zkfast_config::MemoryBudget;

const MIB: u64 = 1 << 20;
const PATH_BYTES: usize = 10_000;

/// The tree has its whole share, which leaves about 20 MiB for watches.
fn full_server() -> Story {
    let story = Story::with_lane(1024, |config| config.buffers.budget = MemoryBudget::of(64 * MIB));
    facts(&story).pipeline.tree.set(20 * MIB);
    story
}

fn facts(story: &Story) -> &SharedFacts {
    story.core.context.shared.registry.memory_facts()
}

fn paths(id: ConnectionId, mib: usize) -> impl Iterator<Item = String> {
    (0..(mib << 20) / PATH_BYTES).map(move |number| format!("/{}/{number:0PATH_BYTES$}", id.slot))
}

/// A new client with about `mib` MiB of watches.
fn watcher(story: &mut Story, mib: usize) -> ConnectionId {
    let id = story.client();
    for path in paths(id, mib) {
        story.ask(id, 1, &exists(&path, true));
        assert_eq!(story.got(id)[0].reply().1, ErrorCode::NO_NODE, "a watch never fails");
    }
    id
}

/// Danger: a small user of watches is closed for another's leak, or the leak is never closed.
#[test]
fn new_watch_that_does_not_fit_closes_the_largest_holder() {
    let mut story = full_server();
    let [largest, _] = [15, 3].map(|mib| watcher(&mut story, mib));
    assert_eq!(story.review_after(0), []);
    watcher(&mut story, 3);
    assert_eq!(story.review_after(0), [largest]);
    assert_eq!(story.review_after(500), []);
}

/// Danger: each victim's setWatches closes the next holder, without end. Or a client with one watch cannot
/// come back to a server whose memory others hold.
#[test]
fn restored_watches_that_do_not_fit_close_only_their_own_connection() {
    let mut story = full_server();
    let holder = watcher(&mut story, 18);
    assert_eq!(story.review_after(0), []);
    let [returning, modest] = [(); 2].map(|()| story.client());
    let restore = |story: &mut Story, id, path: &str| {
        let persistent = vec![path.into()];
        story.ask(
            id,
            1,
            &Request::SetWatches(SetWatchesRequest { persistent, ..SetWatchesRequest::default() }),
        );
        story.got(id)
    };
    paths(returning, 4).for_each(|path| _ = restore(&mut story, returning, &path));
    assert_eq!(restore(&mut story, modest, "/lock")[0].reply(), (1, ErrorCode::OK));
    assert_eq!(story.review_after(0), []);
    assert!(!story.core.context.memory.lacks_connection_room(), "watches keep no client from connecting");
    assert_eq!([holder, returning].map(|id| story.phase(id)), [Phase::Serving, Phase::Dead]);
}

/// Danger: a growing tree takes the memory of watches, and their holders are closed or a large read starves.
#[test]
fn watches_borrow_from_the_tree_and_are_not_closed_for_it_or_for_a_read() {
    let mut story = full_server();
    facts(&story).pipeline.tree.set(0);
    watcher(&mut story, 30);
    assert_eq!(story.review_after(0), []);
    let tree_limit = grant(&facts(&story).read(MemoryBudget::of(64 * MIB))).tree;
    assert!((7..12).contains(&(tree_limit / MIB)), "{tree_limit}");
    // An Apache leader lets the tree grow all the same.
    facts(&story).pipeline.tree.set(20 * MIB);
    assert_eq!(story.review_after(0), []);
    let reader = writer_of(&mut story, "/large", 900_000);
    assert_eq!(story.data(reader, "/large").len(), 900_000);
    assert_eq!(story.review_after(60_000), []);
}

/// Danger: fragmentation and leaked watches together get the process killed, while the estimates show free
/// memory. Or other programs' memory closes a client.
#[test]
fn watches_borrow_only_memory_that_the_process_really_has() {
    for (server_mib, outside_mib, is_closed) in [(20, 0, false), (20, 40, false), (40, 0, true)] {
        let mut story = full_server();
        facts(&story).pipeline.tree.set(0);
        facts(&story).pipeline.server.set(server_mib * MIB);
        facts(&story).container.files.set(outside_mib * MIB);
        let leaker = watcher(&mut story, 30);
        assert_eq!(story.review_after(0), Vec::from_iter(is_closed.then_some(leaker)));
    }
}

/// Danger: a core refuses a batch for lack of memory that another thread has already freed.
#[test]
fn batch_is_refused_only_while_it_does_not_fit() {
    let mut story = full_server();
    let reader = writer_of(&mut story, "/large", 1_000_000);
    let batch = Request::MultiRead(vec![get("/large", false); 30]);
    for (tree_mib, code) in [(20, ErrorCode::MARSHALLING_ERROR), (0, ErrorCode::OK)] {
        facts(&story).pipeline.tree.set(tree_mib * MIB);
        story.ask(reader, 3, &batch);
        assert_eq!(story.got(reader)[0].reply(), (3, code));
    }
}

/// Danger: the same for a client that restores its watches, which would lose its connection.
#[test]
fn long_set_watches_is_refused_only_while_it_does_not_fit() {
    let mut story = full_server();
    assert_eq!(story.review_after(0), []);
    let clients = [(); 2].map(|()| story.client());
    let persistent = Vec::from_iter(paths(clients[0], 30).map(Into::into));
    let frame = frame_of(&Request::SetWatches(SetWatchesRequest { persistent, ..Default::default() }));
    for (id, tree_mib, is_served) in [(clients[0], 20, false), (clients[1], 0, true)] {
        facts(&story).pipeline.tree.set(tree_mib * MIB);
        story.core.received(id, &frame[..100]);
        assert_eq!(story.phase(id) == Phase::Serving, is_served, "with a tree of {tree_mib} MiB");
    }
}

/// Clients that have each asked for a value of 1 MB of their own, and read nothing yet.
fn fetchers(story: &mut Story, count: usize) -> Vec<ConnectionId> {
    let fetch = |number| {
        let path = format!("/{number}");
        let id = writer_of(story, &path, 1_000_000);
        story.ask(id, 1, &get(&path, false));
        id
    };
    (0..count).map(fetch).collect()
}

/// Danger: a request that has waited long closes a client that reads its replies.
#[test]
fn overdue_read_waits_for_clients_that_keep_reading() {
    let mut story = Story::with_free_memory(2_500_000);
    let [first, second, waiting] = fetchers(&mut story, 3)[..] else { unreachable!() };
    for _ in 0..10 {
        assert_eq!((story.review_after(1000), story.unsent(waiting)), (vec![], 0));
        [first, second].iter().for_each(|id| _ = story.take_piece(*id, 1000, &mut Vec::new()));
    }
    story.take_bytes(first);
    story.core.end_turn();
    assert!(story.unsent(waiting) > 1_000_000);
}

/// Danger: replies wait for the requests in the kernel's buffers, which are read only after them.
#[test]
fn input_cannot_take_the_pool_from_replies() {
    let mut story = full_server();
    let reader = writer_of(&mut story, "/large", 900_000);
    let flooded = SocketMemory { input_bytes: 40 << 20, ..SocketMemory::default() };
    assert_eq!(story.core.review_memory(true, |_| flooded), []);
    assert!(story.core.context.memory.is_low());
    assert_eq!(story.data(reader, "/large").len(), 900_000);
}

/// Danger: a client that never reads keeps its memory until writes are refused. Or it is closed
/// for other programs' memory, while it still reads, or for a pause of a few seconds.
#[test]
fn borrowed_memory_is_taken_back_only_from_stalled_clients() {
    let mut story = full_server();
    let ids = fetchers(&mut story, 12);
    facts(&story).container.files.set(60 * MIB);
    assert_eq!(story.review_after(10_000), []);
    ids.iter().for_each(|id| _ = story.take_piece(*id, 1000, &mut Vec::new()));
    // The memory is 89 % full, so no write is refused yet.
    facts(&story).pipeline.server.set(45 * MIB + MIB / 2);
    assert_eq!(story.review_after(5000), []);
    ids[1..].iter().for_each(|id| _ = story.take_piece(*id, 1000, &mut Vec::new()));
    assert_eq!(story.review_after(5000), [ids[0]]);
}

/// Danger: a write waits for the slow uploads of other clients, and its session expires because its pings are
/// not read meanwhile.
#[test]
fn slow_uploads_delay_no_short_write_and_expire_no_session() {
    let mut story = Story::with_free_memory(1_500_000);
    let writer = writer_of(&mut story, "/a", 0);
    let [long, short] = [600_000, 100_000].map(|bytes| frame_of(&set("/a", &vec![7; bytes])));
    let uploaders @ [.., waiting] = [(); 3].map(|()| story.client());
    uploaders.iter().for_each(|id| story.core.received(*id, &long[..20_000]));
    let flooded = SocketMemory { input_bytes: 1 << 20, ..SocketMemory::default() };
    assert_eq!(story.core.review_memory(true, |_| flooded), []);

    story.core.received(writer, &short[..20_000]);
    assert_eq!([writer, waiting].map(|id| story.core.wants_input(id)), [true, false]);
    story.core.sweep();
    while story.touches.pop().is_some() {}
    story.core.end_turn();
    story.core.sweep();
    let touched = std::iter::from_fn(|| story.touches.pop()).flatten().map(|touch| touch.connection);
    assert_eq!(Vec::from_iter(touched), [waiting]);
}

/// Danger: the sockets of thousands of clients fill the pool, and a large server reads only two requests at a
/// time. Or a small server, or one with many cores, reads too many.
#[test]
fn requests_read_while_memory_is_low_follow_the_limit() {
    let request = frame_of(&set("/", &vec![7; 128 << 10]));
    for (limit_mib, cores, expected) in [(64, 1, 2), (1024, 1, 32), (1024, 4, 8), (1024, 64, 2)] {
        let limits = BufferLimits::new(MemoryBudget::of(limit_mib * MIB), cores);
        let mut story = Story::with_lane(1024, |config| config.buffers = limits);
        let uploaders = [(); 40].map(|()| story.client());
        let flooded = SocketMemory { input_bytes: limits.budget.pool_bytes(), ..SocketMemory::default() };
        assert_eq!(story.core.review_memory(false, |_| flooded), []);
        uploaders.iter().for_each(|id| story.core.received(*id, &request[..20_000]));
        let reading = uploaders.iter().filter(|id| story.core.wants_input(**id)).count();
        assert_eq!(reading, expected, "{limits:?}");
        uploaders[..expected].iter().for_each(|id| story.core.received(*id, &request[20_000..]));
        assert_eq!(std::iter::from_fn(|| story.submissions.pop()).count(), expected, "{limits:?}");
    }
}

/// A second core, which the test drives by hand.
fn other_core(story: &Story) -> MemoryAccount {
    let (ledger, config) = (Arc::clone(&story.core.context.shared.ledger), &story.core.context.config);
    MemoryAccount::new(ledger, 1, config.buffers.budget, config.clock, Arc::default())
}

/// Danger: a leak fills the memory, because the core that has the largest holder does not run.
#[test]
fn very_large_holder_does_not_wait_for_another_core() {
    let mut story = full_server();
    other_core(&story).set_largest_holder(Holding::Watches, usize::MAX);
    watcher(&mut story, 22);
    assert_eq!(story.review_after(0), []);
    let leaker = watcher(&mut story, 23);
    assert_eq!(story.review_after(0).first(), Some(&leaker));
}

/// Danger: events that nobody reads fill the memory until a client that still reads is closed too.
#[test]
fn overdraft_closes_stalled_clients_before_reading_ones() {
    let mut story = Story::with_free_memory(2_500_000);
    let [stalled, reading] = fetchers(&mut story, 2)[..] else { unreachable!() };
    let other = other_core(&story);
    other.set_charge(Charge { output: other.capacity_bytes() + (1 << 20), ..Charge::default() });
    assert_eq!(story.review_after(500), []);
    story.take_piece(reading, 1000, &mut Vec::new());
    assert_eq!(story.review_after(500), [stalled]);
}

/// Danger: an ordinary read waits for seconds behind the long replies of other clients.
#[test]
fn short_reply_overtakes_long_ones_that_wait() {
    let mut story = Story::with_free_memory(1_020_000);
    let reader = writer_of(&mut story, "/short", 50_000);
    let waiting = fetchers(&mut story, 2)[1];
    assert_eq!((story.data(reader, "/short").len(), story.unsent(waiting)), (50_000, 0));
}

/// Danger: a long reply waits for ever, because the clients of another core take each byte that is freed.
#[test]
fn reply_leaves_the_memory_that_another_core_awaits() {
    let mut story = Story::with_free_memory(1_500_000);
    let reader = writer_of(&mut story, "/large", 1_000_000);
    let (other, waiter) = (other_core(&story), story.client());
    other.set_charge(Charge { output: other.capacity_bytes() - 1_500_000, ..Charge::default() });
    other.note_waiting(story.core.connections.get(waiter).unwrap(), 2_000_000, Wait::ReplyMemory);
    other.end_retries();
    story.core.context.memory.report();
    story.ask(reader, 1, &get("/large", false));
    assert_eq!(story.unsent(reader), 0);
}

/// Danger: a batch that would fit by the estimate, but not beside the real process, is never answered.
#[test]
fn batch_that_waits_in_vain_fails_before_its_client_times_out() {
    let mut story = full_server();
    let reader = writer_of(&mut story, "/large", 1_000_000);
    facts(&story).pipeline.server.set(50 * MIB);
    story.ask(reader, 3, &Request::MultiRead(vec![get("/large", false); 10]));
    assert_eq!((story.review_after(1000), story.unsent(reader)), (vec![], 0));
    assert_eq!(story.review_after(20_000), []);
    assert_eq!(story.got(reader)[0].reply(), (3, ErrorCode::MARSHALLING_ERROR));
}
