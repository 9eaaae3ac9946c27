//! Tests of the gate for writes, and of input that arrives while a connection waits, at the shipped limits.

use super::{
    budgets::{frame_of, small_core, writer_of},
    *,
};
use crate::clients::flow::{bounds, wait::Wait};
use std::time::Duration;

fn send_all(story: &mut Story, id: ConnectionId, requests: &[Request<'_>]) {
    story.core.received(id, &requests.iter().flat_map(frame_of).collect::<Vec<_>>());
}

/// A write, `count` times `read`, and `last`.
fn between_writes<'a>(
    first: Request<'a>,
    (read, count): (Request<'a>, usize),
    last: Request<'a>,
) -> Vec<Request<'a>> {
    [vec![first], vec![read; count], vec![last]].concat()
}

fn reason(story: &mut Story, id: ConnectionId) -> Option<Wait> {
    story.core.connections.get(id).unwrap().hold.reason()
}

fn pass(story: &mut Story, ms: u64) {
    story.core.context.config.clock.manual_time().unwrap().pass(Duration::from_millis(ms));
}

fn value_of(got: &Got) -> &[u8] {
    let Reply::Data(Some(data), _) = got.body(OpCode::GetData) else { panic!("{got:?}") };
    data
}

/// S18, R9. Danger: the reads between two writes fill the memory, or their clients are disconnected although
/// they read.
#[test]
fn reads_between_writes_are_all_answered_in_bounded_memory() {
    let mut story = small_core();
    writer_of(&mut story, "/a", 10_000);
    let ids = [(); 20].map(|()| story.client());
    for id in ids {
        send_all(&mut story, id, &between_writes(set("/", b""), (get("/a", false), 100), set("/", b"")));
    }
    let mut replies = [0; 20];
    for _ in 0..200 {
        story.commit();
        story.core.check();
        assert!(story.core.replies.blocks().used_bytes() < 2 << 20);
        replies.iter_mut().zip(ids).for_each(|(count, id)| *count += story.got(id).len());
    }
    assert_eq!(replies, [102; 20]);
    assert_eq!(story.core.load.input_bytes() + story.core.load.reserved_bytes(), 0);
}

/// Danger: a value is empty when the gets are estimated, and each of them then takes a copy of what was
/// written to it.
#[test]
fn gets_share_a_value_that_has_grown_since_their_estimate() {
    for bytes in [2000, 10_000, 100_000] {
        let mut story = Story::new();
        let (id, value) = (writer_of(&mut story, "/a", 0), vec![7; bytes]);
        send_all(
            &mut story,
            id,
            &between_writes(set("/a", &value), (get("/a", false), 3000), set("/a", b"")),
        );
        story.commit();
        assert!(story.core.replies.blocks().used_bytes() < 3 << 20, "{bytes}");
        let got = story.got(id);
        assert_eq!(got.len(), 3002, "one commit has answered all");
        assert!(got[1..=3000].iter().all(|reply| value_of(reply) == value));
    }
}

/// Danger: a parent is empty when its lists are estimated, and the session's own creates make each list
/// longer.
#[test]
fn estimate_of_a_list_includes_the_writes_before_it() {
    let mut story = Story::with_lane(8192, |_| {});
    let id = writer_of(&mut story, "/p", 0);
    let paths = Vec::from_iter((0..900).map(|number| format!("/p/{number:0200}")));
    let pairs = paths.iter().flat_map(|path| [create(path), children("/p", false)]);
    send_all(&mut story, id, &Vec::from_iter(pairs));
    story.commit();
    assert!((100_000..bounds::reserved_bytes()).contains(&story.unsent(id)), "{}", story.unsent(id));
}

/// R9. Danger: replies that cannot wait get the server killed, or one of them shows a later write.
#[test]
fn connection_is_closed_if_its_passed_reads_outgrow_the_memory() {
    let mut story = small_core();
    let paths = Vec::from_iter((0..40).map(|number| format!("/{number}")));
    let (writer, id) = (story.client(), story.client());
    let value = vec![7; 500_000];
    story.ask(writer, 1, &Request::Multi(paths.iter().map(|path| create(path)).collect()));
    story.commit();
    story.ask(id, 1, &set("/", b""));
    paths.iter().for_each(|path| story.ask(id, 2, &get(path, false)));
    story.ask(id, 3, &set(&paths[39], b"later"));
    // Another server's client enlarges all values, and is ordered first.
    let elsewhere = ReplyAddress { connection: ConnectionId { core: 1, ..writer }, xid: Xid(1) };
    let grow =
        |path: &String| story.step(elsewhere, SessionId(0x101), OpCode::SetData, &set(path, &value), &[]);
    let steps = paths.iter().map(grow).collect();
    story.deliver(Delivery::Batch(Arc::new(CommitBatch { steps })));
    story.commit();
    let got = story.got(id);
    assert!((2..30).contains(&got.len()) && got[1..].iter().all(|reply| value_of(reply) == value));
    assert_eq!(story.phase(id), Phase::Finishing);
    story.core.check();
}

/// S18. Danger: the connection begins to wait between the receive and the decoding, and its write overtakes
/// the reads.
#[test]
fn input_of_a_waiting_connection_stays_undecoded() {
    let mut story = Story::new();
    let id = writer_of(&mut story, "/a", 600_000);
    send_all(&mut story, id, &between_writes(set("/", b""), (get("/a", false), 9), Request::Ping));
    story.commit();
    assert_eq!(reason(&mut story, id), Some(Wait::UnreadReplies));
    story.ask(id, 2, &set("/a", b"later"));
    assert!(story.submissions.is_empty());
    let mut got = Vec::new();
    for _ in 0..10 {
        got.extend(story.got(id));
        story.commit();
    }
    assert_eq!(got.len(), 12);
    assert!(got[1..10].iter().all(|reply| value_of(reply).len() == 600_000));
}

/// OP25, S23. Danger: the pipeline answers a getEphemerals before the sync that precedes it, or after the
/// write that follows.
#[test]
fn get_ephemerals_is_submitted_from_the_head_and_holds_later_writes_back() {
    let mut story = Story::new();
    let id = story.client();
    send_all(&mut story, id, &[Request::Sync(None), Request::GetEphemerals(None), create("/a")]);
    assert_eq!(reason(&mut story, id), Some(Wait::EarlierRead));
    for _ in 0..3 {
        assert!(!story.submissions.is_empty());
        story.commit();
        assert_eq!(story.got(id).len(), 1);
    }
}

/// R9. Danger: a client that sends without reading takes the memory of all others, or of the next such
/// client.
#[test]
fn early_input_leaves_memory_for_other_clients() {
    let mut story = Story::with_free_memory(30 << 20);
    let (id, other) = (writer_of(&mut story, "/a", 600_000), story.client());
    send_all(&mut story, id, &vec![get("/a", false); 9]);
    let pieces = (0..1000).take_while(|_| {
        story.core.received(id, &[0; limits::READ_CHUNK_BYTES]);
        story.core.takes_early_input(id)
    });
    let bytes = pieces.count() * limits::READ_CHUNK_BYTES;
    assert!((8 << 20..12 << 20).contains(&bytes), "{bytes}");
    assert_eq!(story.data(other, "/a").len(), 600_000);
    story.core.closed(id);
    assert_eq!(story.core.load.input_bytes() + story.core.load.reserved_bytes(), 0);
}

/// S5, R9. Danger: unread events stop a client's requests; or a client that pings and never reads keeps
/// needed memory.
#[test]
fn client_that_pings_without_reading_is_closed_only_if_memory_is_needed() {
    let mut story = Story::with_free_memory(2 << 20);
    let name = format!("/{}", "n".repeat(100_000));
    let (writer, watcher) = (writer_of(&mut story, &name, 0), story.client());
    story.ask(watcher, 1, &Request::AddWatch(name.as_str().into(), 0));
    let change = |story: &mut Story, count| {
        for _ in 0..count {
            story.ask(writer, 1, &set(&name, b""));
            story.commit();
            story.got(writer);
        }
    };
    change(&mut story, 15);
    // The session timeout is 10 s.
    for _ in 0..50 {
        assert!(story.core.wants_input(watcher));
        story.ask(watcher, -2, &Request::Ping);
        story.ask(writer, -2, &Request::Ping);
        pass(&mut story, 500);
        story.core.sweep();
    }
    assert_eq!((story.review_after(0), story.phase(watcher)), (vec![], Phase::Serving));
    change(&mut story, 50);
    assert_eq!(story.review_after(0), [watcher]);
}
