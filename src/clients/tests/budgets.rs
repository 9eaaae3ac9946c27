//! Tests of the limits on the memory and time that one client may use.

use super::*;

pub(super) fn small_core() -> Story {
    Story::with_free_memory(1 << 20)
}

/// A client that has made `path` with so many bytes.
pub(super) fn writer_of(story: &mut Story, path: &str, bytes: usize) -> ConnectionId {
    let id = story.client();
    story.ask(id, 1, &create(path));
    story.ask(id, 2, &set(path, &vec![7; bytes]));
    story.commit();
    story.got(id);
    id
}

pub(super) fn frame_of(request: &Request<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    request.write(Xid(1), &mut bytes);
    bytes
}

/// R9. Danger: events take memory for each watcher, a watcher is closed though it reads, or stalled ones keep memory that is needed.
#[test]
fn watchers_share_their_events_and_only_stalled_ones_are_closed() {
    let mut story = Story::with_free_memory(20 << 20);
    let name = format!("/{}", "n".repeat(100_000));
    let writer = writer_of(&mut story, &name, 0);
    let watchers @ [stalled, trickling, steady] = [(); 3].map(|()| story.client());
    for id in watchers {
        story.ask(id, 1, &Request::AddWatch(name.as_str().into(), 0));
        story.got(id);
    }
    let change = |story: &mut Story, count| {
        for xid in 0..count {
            story.ask(writer, xid, &set(&name, b"x"));
            story.commit();
            story.got(writer);
        }
    };
    change(&mut story, 200);
    let unsent = story.unsent(steady);
    assert!(unsent > 16 << 20 && story.core.replies.blocks().used_bytes() < unsent * 11 / 10);
    assert_eq!(story.review_after(5000), [], "memory is free");
    assert_eq!(story.got(steady).len(), 200);
    change(&mut story, 50);
    story.take_piece(trickling, 1000, &mut Vec::new());
    assert_eq!(story.review_after(0), [stalled, trickling]);
    assert_eq!(story.got(steady).len(), 50);
    assert_eq!(story.core.replies.blocks().used_bytes(), 0, "memory goes back when it is sent");
}

/// R9. Danger: many clients with one large reply each fill the memory, a short read waits with them, or more are closed than it takes.
#[test]
fn empty_pool_defers_large_reads_and_then_closes_the_largest_stalled_client() {
    let mut story = small_core();
    let probe = writer_of(&mut story, "/later", 400_000);
    let values = [("/a", 200_000), ("/b", 450_000), ("/c", 200_000), ("/d", 300_000)];
    let ids @ [_, largest, second, waiting] = values.map(|(path, bytes)| writer_of(&mut story, path, bytes));
    for (id, (path, _)) in ids.into_iter().zip(values) {
        story.ask(id, 1, &get(path, false));
    }
    story.core.end_turn();
    assert!(story.unsent(second) > 0 && story.unsent(waiting) == 0);
    story.ask(probe, 3, &get("/", false));
    assert_eq!(story.got(probe)[0].reply(), (3, ErrorCode::OK));
    assert_eq!(story.review_after(3300), [], "the session timeout is 10 s");
    assert_eq!(story.review_after(100), [largest]);
    story.ask(probe, 4, &get("/later", false));
    assert_eq!(story.unsent(probe), 0, "it does not overtake the read that waits");
    story.core.end_turn();
    assert_eq!(story.got(waiting)[0].reply(), (1, ErrorCode::OK));
}

/// S18. Danger: a read that waits for memory shows a write that its session sent after it.
#[test]
fn a_read_that_waits_for_memory_does_not_show_a_later_write() {
    let mut story = small_core();
    let id = writer_of(&mut story, "/a", 600_000);
    let stalled = writer_of(&mut story, "/other", 1_000_000);
    story.ask(stalled, 1, &get("/other", false));
    story.ask(id, 1, &exists(&"/w".repeat(100_000), true));
    story.got(id);
    let requests = [create("/b"), get("/a", false), set("/a", b"later")];
    story.core.received(id, &requests.iter().flat_map(frame_of).collect::<Vec<_>>());
    (0..3).for_each(|_| story.commit());
    assert_eq!(story.got(id).len(), 1);
    story.take_bytes(stalled);
    story.commit();
    assert!(story.unsent(id) > 600_000);
    story.take_bytes(id);
    (0..2).for_each(|_| story.commit());
    assert_eq!(story.got(id).len(), 1, "the write follows");
}

/// S5. Danger: a session expires while its client reads a long reply, because its pings are not read meanwhile.
#[test]
fn reading_a_long_reply_keeps_the_session() {
    let mut story = Story::new();
    let id = writer_of(&mut story, "/a", 1_000_000);
    let requests = [get("/a", false), get("/a", false), Request::Ping];
    story.core.received(id, &requests.iter().flat_map(frame_of).collect::<Vec<_>>());
    for (most, expected) in [(0, 1), (0, 0), (usize::MAX, 1)] {
        story.take_piece(id, most, &mut Vec::new());
        story.core.sweep();
        assert_eq!(std::iter::from_fn(|| story.touches.pop()).flatten().count(), expected);
    }
}

/// R5. Danger: requests that many connections have sent in part fill the memory, or keep it from clients that send theirs.
#[test]
fn partly_read_requests_are_bounded_together() {
    let mut story = Story::with_free_memory(1_500_000);
    let probe = writer_of(&mut story, "/a", 0);
    let request = frame_of(&set("/a", &vec![7; 600_000]));
    let (beginning, rest) = request.split_at(limits::READ_CHUNK_BYTES);
    let ids @ [first, second, waiting] = [(); 3].map(|()| story.client());
    ids.iter().for_each(|id| story.core.received(*id, beginning));
    assert_eq!(ids.map(|id| story.core.wants_input(id)), [true, true, false]);
    story.ask(probe, 3, &set("/a", b"small"));
    story.commit();
    assert_eq!(story.got(probe)[0].reply(), (3, ErrorCode::OK));
    let mut pieces = rest.chunks(20_000);
    assert_eq!(story.review_after(3000), []);
    story.core.received(first, pieces.next().unwrap());
    assert_eq!(story.review_after(400), [second]);
    story.core.end_turn();
    assert!(story.core.wants_input(waiting));
    pieces.for_each(|piece| story.core.received(first, piece));
    story.core.received(waiting, rest);
    (0..2).for_each(|_| story.commit());
    assert_eq!([first, waiting].map(|id| story.got(id)[0].reply()), [(1, ErrorCode::OK); 2]);
}

/// R9. Danger: short requests for long lists of ephemerals, which the client does not read, fill the memory.
#[test]
fn get_ephemerals_requests_run_one_at_a_time() {
    let mut story = Story::new();
    let id = story.client();
    story.core.received(id, &frame_of(&Request::GetEphemerals(None)).repeat(3));
    let paths: Arc<[Box<str>]> = vec![Box::from("/n".repeat(500)); 20_000].into();
    for _ in 0..3 {
        assert_eq!(std::iter::from_fn(|| story.submissions.pop()).count(), 1);
        let reply_to = ReplyAddress { connection: id, xid: Xid(1) };
        story.deliver(Delivery::Ephemerals { reply_to, paths: Arc::clone(&paths) });
        story.core.drain();
        story.core.end_turn();
        assert!(story.submissions.is_empty(), "the last list is not read yet");
        assert_eq!(story.got(id)[0].reply(), (1, ErrorCode::OK));
        story.core.end_turn();
    }
}

/// Danger: the long reads of many connections run in one turn, and short requests wait for all of them.
#[test]
fn long_reads_yield_to_short_requests() {
    let mut story = Story::new();
    let ids @ [first, second] = [(); 2].map(|()| story.client());
    story.core.scheduler.add_read_time(limits::LONG_READS_NS_PER_TURN + 1);
    ids.iter().for_each(|id| story.ask(*id, 1, &Request::GetAllChildrenNumber("/zookeeper".into())));
    for _ in 0..2 {
        story.core.end_turn();
        assert!(story.unsent(first) + story.unsent(second) == 0 && story.core.scheduler.awaits_turn());
    }
    story.core.end_turn();
    assert_eq!(story.got(first).len(), 1);
}

/// W1. Danger: the watches of a closed connection, which go in pieces, fire for the next user of its slot.
#[test]
fn slot_is_reused_after_its_watches_are_removed() {
    let mut story = Story::new();
    let gone = story.client();
    for number in 0..=2 * limits::WATCHES_PER_TURN {
        story.core.watches.add(
            &story.core.reader,
            gone,
            &format!("/{number}"),
            crate::clients::watches::Modes::DATA,
        );
    }
    story.core.closed(gone);
    let next = story.client();
    assert!(next.slot != gone.slot && story.core.has_work_left());
    (0..2).for_each(|_| story.core.end_turn());
    assert_eq!((story.core.context.counters.watches.get(), story.client().slot), (0, gone.slot));
}

/// W18, S18. Danger: a list that is made in pieces shows changes that came meanwhile, or their events overtake it.
#[test]
fn incremental_list_shows_view_of_its_request() {
    let mut story = Story::with_lane(1024, |_| {});
    let [writer, first, second, gone] = [(); 4].map(|()| story.client());
    let paths: Vec<String> = (0..600).map(|number| format!("/p/{number:010000}")).collect();
    for path in ["/p"].into_iter().chain(paths.iter().map(String::as_str)) {
        story.ask(writer, 1, &create(path));
        story.commit();
        story.got(writer);
    }
    [first, second, gone].iter().for_each(|id| story.ask(*id, 1, &children("/p", true)));
    assert!(story.core.replies.blocks().used_bytes() < 7_000_000, "they share it");
    story.core.closed(gone);
    // Each commit ends a turn, which makes one piece. The children go faster than they are listed.
    for some in paths.rchunks(200) {
        assert!(story.got(first).is_empty());
        some.iter().for_each(|path| story.ask(writer, 2, &delete(path)));
        story.ask(writer, 3, &create("/p/new"));
        story.commit();
        story.tree.settle();
    }
    while story.core.replies.list_view().is_some() {
        story.core.end_turn();
    }
    for id in [first, second] {
        let got = story.got(id);
        let Reply::Names(mut names) = got[0].body(OpCode::GetChildren) else { panic!("no list") };
        names.sort();
        assert!(names.iter().eq(paths.iter().map(|path| &path[3..])));
        assert!(matches!(got[1..], [Got::Event(EventKind::NodeChildrenChanged, ..)]));
    }
    story.got(writer);
    assert_eq!(story.core.replies.blocks().used_bytes(), 0);
}

/// Danger: a core goes on with a list though its reader may not read any more.
#[test]
fn incremental_list_is_cancelled_when_serving_stops() {
    let mut story = Story::new();
    let id = writer_of(&mut story, "/p", 0);
    for number in 0..5 {
        writer_of(&mut story, &format!("/p/{number}{}", "n".repeat(limits::LIST_PIECE_BYTES / 2)), 0);
    }
    story.ask(id, 1, &children("/p", false));
    assert!(story.core.replies.list_view().is_some());
    story.deliver(Delivery::StopServing);
    story.core.drain();
    story.core.end_turn();
    assert_eq!((story.phase(id), story.core.replies.list_view()), (Phase::Dead, None));
    story.core.closed(id);
    assert_eq!(story.core.replies.blocks().used_bytes(), 0);
}

/// Danger: a shared value is sent after its znode has changed, or changes while it is sent.
#[test]
fn shared_value_is_never_stale() {
    let mut story = Story::new();
    let (id, slow) = (writer_of(&mut story, "/a", 200_000), story.client());
    story.ask(slow, 1, &get("/a", false));
    for (byte, recreates) in [(1, false), (2, true)] {
        if recreates {
            story.ask(id, 1, &Request::Multi(vec![delete("/a"), create("/a")]));
        }
        story.ask(id, 2, &set("/a", &vec![byte; 200_000]));
        story.commit();
        story.got(id);
        assert!(story.data(id, "/a") == vec![byte; 200_000]);
    }
    assert!(matches!(story.got(slow)[0].body(OpCode::GetData), Reply::Data(Some([7, .., 7]), _)));
}
