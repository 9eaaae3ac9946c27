//! Tests that one client's load, leak or long read does not harm the others.

use super::*;
use crate::clients::flow::fairness::{CONTENDED_NS, OWN_REQUESTS, SHARED_NS, WINDOW_MAX, WINDOW_MIN};
use std::num::NonZeroU32;

const REFUSED: ErrorCode = ErrorCode::QUOTA_EXCEEDED;

fn send_many(story: &mut Story, id: ConnectionId, request: &Request<'_>, count: usize) {
    let mut bytes = Vec::new();
    request.write(Xid(1), &mut bytes);
    story.core.received(id, &bytes.repeat(count));
    // A loaded machine may end the connection's time slice.
    (0..10).for_each(|_| story.core.end_turn());
}

fn in_flight(story: &mut Story, id: ConnectionId) -> usize {
    story.core.connections.get(id).unwrap().outstanding.len()
}

fn code_of(story: &mut Story, id: ConnectionId, request: &Request<'_>) -> ErrorCode {
    story.ask(id, 1, request);
    story.commit();
    story.got(id).last().unwrap().reply().1
}

/// Danger: a client's write waits for thousands of another's; or a client that writes alone, or the usual load, is slowed.
#[test]
fn window_of_writes_applies_while_several_clients_write() {
    let mut story = Story::with_lane(8192, |_| {});
    let [bulk, second, bystander] = [(); 3].map(|()| story.client());
    let usual = [(); 64].map(|()| story.client());
    let write = set("/", b"x");
    send_many(&mut story, bulk, &write, 2000);
    assert_eq!(in_flight(&mut story, bulk), 2000);
    story.ask(bystander, 1, &write);
    story.commit();
    for (pause_ns, latency_ms, window) in
        [(0, 0, WINDOW_MIN), (0, 2, WINDOW_MIN + 128), (CONTENDED_NS, 0, WINDOW_MAX), (0, 500, WINDOW_MAX)]
    {
        story
            .core
            .context
            .config
            .clock
            .manual_time()
            .unwrap()
            .pass(std::time::Duration::from_nanos(pause_ns));
        story.core.context.clock.refresh();
        story.core.connections.get(bulk).unwrap().stats.last_latency_ns = latency_ms * 1_000_000;
        send_many(&mut story, bulk, &write, 2000);
        assert_eq!(in_flight(&mut story, bulk), window);
    }
    send_many(&mut story, second, &write, 2000);
    usual.iter().for_each(|id| send_many(&mut story, *id, &write, 16));
    story.ask(bystander, 2, &write);
    assert_eq!([second, usual[63], bystander].map(|id| in_flight(&mut story, id)), [OWN_REQUESTS, 16, 1]);
    let later_ns = story.core.context.clock.now_ns() + SHARED_NS;
    let requests = in_flight(&mut story, bulk);
    assert!(story.core.load.fairness.allows(requests, 0, later_ns, 1), "the window ends");
    while story.core.load.requests() > 0 || story.core.has_retries_due() {
        story.commit();
    }
    assert_eq!([bulk, second].map(|id| story.got(id).len()), [10_000, 2000]);
}

/// Danger: a limit on watches fails reads that set none, or loses the watches that a client has.
#[test]
fn session_limit_refuses_only_new_watches() {
    let mut story = Story::with(|config| config.protection.client_limits.watches = NonZeroU32::new(2));
    let [id, other] = [(); 2].map(|()| story.client());
    for (request, expected) in [
        (exists("/a", true), ErrorCode::NO_NODE),
        (get("/", true), ErrorCode::OK),
        (children("/", true), ErrorCode::OK),
        (exists("/b", true), REFUSED),
        (get("/zookeeper", true), REFUSED),
        (children("/zookeeper", true), REFUSED),
        (Request::AddWatch("/b".into(), 1), REFUSED),
        (get("/b", true), ErrorCode::NO_NODE),
        (get("/zookeeper", false), ErrorCode::OK),
    ] {
        assert_eq!(code_of(&mut story, id, &request), expected, "{request:?}");
    }
    assert_eq!(code_of(&mut story, other, &get("/zookeeper", true)), ErrorCode::OK);
    assert_eq!(code_of(&mut story, other, &create("/a")), ErrorCode::OK);
    assert!(matches!(story.got(id)[0], Got::Event(EventKind::NodeCreated, ..)));
    assert_eq!(code_of(&mut story, id, &get("/zookeeper", true)), ErrorCode::OK);
}

/// T25, S18. Danger: a count of many nodes stops the core, or is wrong because the tree changes between its pieces.
#[test]
fn large_subtree_is_counted_in_pieces_at_the_view_of_its_request() {
    let mut story = Story::with_lane(8192, |_| {});
    let [first, second, writer] = [(); 3].map(|()| story.client());
    let change = |story: &mut Story, paths: &[String], request: fn(&str) -> Request<'_>| {
        for some in paths.chunks(5000) {
            let multi = Request::Multi(some.iter().map(|path| request(path)).collect());
            assert_eq!(code_of(story, writer, &multi), ErrorCode::OK);
        }
    };
    // Pieces end at inner nodes, at leaves and at last children.
    let family = |number| ["", "/a", "/a/b", "/a/c", "/d"].map(|below| format!("/p/{number}{below}"));
    let mut paths: Vec<String> = (0..limits::LIST_PIECE_CHILDREN + 1).flat_map(family).collect();
    change(&mut story, &["/p".to_owned(), "/q".to_owned()], create);
    change(&mut story, &paths, create);
    let total = paths.len() as i32;
    story.ask(first, 1, &Request::GetAllChildrenNumber("/p".into()));
    story.ask(first, 2, &Request::Ping);
    story.ask(second, 1, &Request::GetAllChildrenNumber("/p".into()));
    assert!(story.got(first).is_empty() && story.unsent(second) == 0, "one count at a time");
    paths.reverse();
    change(&mut story, &paths[..5000], delete);
    change(&mut story, &paths[paths.len() - 5000..], delete);
    story.tree.settle();
    assert!(story.got(first).is_empty(), "the writer was served between two pieces");
    (0..30).for_each(|_| story.core.end_turn());
    let number = |got: &Got| match got {
        Got::Reply(1, ErrorCode::OK, _, body) => i32::from_be_bytes(body[..].try_into().unwrap()),
        other => panic!("{other:?}"),
    };
    let got = story.got(first);
    assert_eq!((number(&got[0]), got[1].reply().0), (total, Xid::PING.0));
    assert_eq!(number(&story.got(second)[0]), total - 10_000);
    assert_eq!((story.core.replies.list_view(), story.core.replies.blocks().used_bytes()), (None, 0));
}

/// T25. Danger: the count of all nodes walks the tree; or it is wrong if the tree is far ahead of the core.
#[test]
fn root_is_counted_at_once_unless_the_tree_is_far_ahead() {
    let mut story = Story::with_lane(8192, |_| {});
    let [counter, writer] = [(); 2].map(|()| story.client());
    let paths = Vec::from_iter((0..3 * limits::LIST_PIECE_CHILDREN).map(|number| format!("/{number}")));
    for some in paths.chunks(5000) {
        let multi = Request::Multi(some.iter().map(|path| create(path)).collect());
        assert_eq!(code_of(&mut story, writer, &multi), ErrorCode::OK);
    }
    let numbers = |story: &mut Story| {
        Vec::from_iter(story.got(counter).iter().map(|got| match got {
            Got::Reply(_, ErrorCode::OK, _, body) => {
                u32::from_be_bytes(body[..].try_into().unwrap()) as usize
            }
            other => panic!("{other:?}"),
        }))
    };
    story.ask(counter, 1, &Request::GetAllChildrenNumber("/".into()));
    story.ask(counter, 2, &Request::GetAllChildrenNumber("".into()));
    assert_eq!(numbers(&mut story), [paths.len() + 3, paths.len() + 4]);

    assert_eq!(code_of(&mut story, writer, &create("/last")), ErrorCode::OK);
    story.tree.set_last_applied(Zxid(story.tree.last_applied().0 + 1024));
    story.ask(counter, 3, &Request::GetAllChildrenNumber("".into()));
    assert!(numbers(&mut story).is_empty(), "it walks");
    (0..30).for_each(|_| story.core.end_turn());
    assert_eq!(numbers(&mut story), [paths.len() + 5]);
}

/// Danger: one address takes all the connections that there is memory for.
#[test]
fn last_connections_are_kept_for_other_addresses() {
    let story = Story::with(|config| config.connection_limits.per_host = 0);
    let (shared, limits) = (&story.core.context.shared, story.core.context.config.connection_limits);
    let connect = |(last, is_low): (u8, bool)| {
        let host = [127, 0, 0, last].into();
        (0..100)
            .take_while(|_| {
                shared.has_memory_for(host, is_low) && shared.add_connection(host, limits).is_ok()
            })
            .count()
    };
    assert_eq!([(1, false), (1, true), (2, true), (2, false)].map(connect), [100, 63, 4, 100]);
}
