//! Tests of watch events: their recipients, and their order relative to replies.

use super::*;

/// W18 (ClickHouse 28197): the reply that registers a watch stands before its event, and a watch that a queued read
/// leaves between two transactions of one batch fires for the second.
#[test]
fn watch_set_between_two_transactions_fires_for_second() {
    let mut story = Story::new();
    let id = story.client();
    story.ask(id, 1, &create("/a"));
    story.ask(id, 2, &get("/a", true));
    story.ask(id, 3, &set("/a", b"new"));
    story.commit();
    let got = story.got(id);
    assert_eq!(got.len(), 4, "{got:?}");
    assert_eq!(got[1].reply(), (2, ErrorCode::OK));
    assert_eq!(got[2], Got::Event(EventKind::NodeDataChanged, "/a".into(), Zxid(3)));
    // W17: the own write's event precedes its reply.
    assert_eq!(got[3].reply(), (3, ErrorCode::OK));
}

/// W16: another client's change is notified before any reply shows it.
#[test]
fn an_event_precedes_the_data_of_its_change() {
    let mut story = Story::new();
    let (watcher, writer) = (story.client(), story.client());
    story.ask(writer, 1, &create("/a"));
    story.commit();
    story.ask(watcher, 1, &get("/a", true));
    story.got(watcher);
    story.ask(writer, 2, &set("/a", b"new"));
    story.commit();
    story.ask(watcher, 2, &get("/a", false));
    let got = story.got(watcher);
    assert!(matches!(got[0], Got::Event(EventKind::NodeDataChanged, ..)), "{got:?}");
    assert!(matches!(got[1].body(OpCode::GetData), Reply::Data(Some(b"new"), _)));
    // One-shot: the second change sends no event.
    story.ask(writer, 3, &set("/a", b"newer"));
    story.commit();
    assert!(story.got(watcher).is_empty());
}

/// W5, W6, W12, W15: absent nodes are watched by exists alone; a deletion reaches data and child watches of one
/// connection once, and the parent's watchers afterwards.
#[test]
fn creations_and_deletions_reach_their_watchers() {
    let mut story = Story::new();
    let (watcher, writer) = (story.client(), story.client());
    story.ask(watcher, 1, &exists("/a", true));
    story.ask(watcher, 2, &get("/b", true));
    story.ask(watcher, 3, &children("/", true));
    let got = story.got(watcher);
    assert_eq!(got[0].reply(), (1, ErrorCode::NO_NODE));
    assert_eq!(got[1].reply(), (2, ErrorCode::NO_NODE));
    story.ask(writer, 1, &create("/a"));
    story.ask(writer, 2, &create("/b"));
    story.commit();
    assert_eq!(
        story.got(watcher),
        [
            Got::Event(EventKind::NodeCreated, "/a".into(), Zxid(3)),
            Got::Event(EventKind::NodeChildrenChanged, "/".into(), Zxid(3)),
        ]
    );
    story.ask(watcher, 4, &get("/a", true));
    story.ask(watcher, 5, &children("/a", true));
    story.ask(watcher, 6, &children("/", true));
    story.got(watcher);
    story.ask(writer, 3, &delete("/a"));
    story.commit();
    assert_eq!(
        story.got(watcher),
        [
            Got::Event(EventKind::NodeDeleted, "/a".into(), Zxid(5)),
            Got::Event(EventKind::NodeChildrenChanged, "/".into(), Zxid(5)),
        ]
    );
}

/// W20: what was missed is notified before the reply, with zxid -1; the rest is watched.
#[test]
fn set_watches_sends_missed_events() {
    use EventKind::{NodeChildrenChanged, NodeCreated, NodeDataChanged, NodeDeleted};
    let mut story = Story::new();
    let (id, writer) = (story.client(), story.client());
    for (xid, path) in ["/old", "/changed", "/parent", "/there"].into_iter().enumerate() {
        story.ask(writer, xid as i32, &create(path));
    }
    story.commit();
    let since = story.last;
    story.ask(writer, 5, &set("/changed", b"1"));
    story.ask(writer, 6, &create("/parent/child"));
    story.commit();
    story.ask(
        id,
        -8,
        &Request::SetWatches(SetWatchesRequest {
            relative_zxid: since,
            data: vec!["/old".into(), "/changed".into(), "/gone".into()],
            exist: vec!["/there".into(), "/later".into()],
            child: vec!["/parent".into(), "/old".into(), "/gone".into()],
            persistent: vec!["/p".into()],
            persistent_recursive: vec!["/r".into()],
            is_cut: false,
        }),
    );
    let event = |kind, path: &str, zxid| Got::Event(kind, path.into(), zxid);
    let got = story.got(id);
    assert_eq!(
        got[..5],
        [
            event(NodeDataChanged, "/changed", Zxid(-1)),
            event(NodeDeleted, "/gone", Zxid(-1)),
            event(NodeCreated, "/there", Zxid(-1)),
            event(NodeChildrenChanged, "/parent", Zxid(-1)),
            event(NodeDeleted, "/gone", Zxid(-1)),
        ]
    );
    assert_eq!(got[5].reply(), (-8, ErrorCode::OK));
    story.got(writer);
    for (xid, path) in ["/later", "/old/child", "/p", "/r", "/r/deep"].into_iter().enumerate() {
        story.ask(writer, 10 + xid as i32, &create(path));
    }
    story.ask(writer, 20, &set("/old", b"1"));
    story.commit();
    let submitted: Vec<_> = story
        .got(id)
        .into_iter()
        .map(|one| match one {
            Got::Event(kind, path, _) => (kind, path),
            Got::Reply(..) => panic!("{one:?}"),
        })
        .collect();
    let expected = [
        (NodeCreated, "/later"),
        (NodeChildrenChanged, "/old"),
        (NodeCreated, "/p"),
        (NodeCreated, "/r"),
        (NodeCreated, "/r/deep"),
        (NodeDataChanged, "/old"),
    ];
    assert_eq!(submitted, expected.map(|(kind, path)| (kind, path.to_owned())));
}

/// W25: `watch_count` of mntr follows the table, whatever changes it, and counts as Apache 3.9's two tables do.
#[test]
fn the_count_of_watches_follows_the_table() {
    let mut story = Story::new();
    let registry = story.core.context.counters.clone();
    let count = || registry.watches.get();
    let (id, writer) = (story.client(), story.client());
    story.ask(writer, 1, &create("/a"));
    story.commit();
    let watch = |path: &'static str| PathWatch { path: path.into(), watch: true };
    let mut xid = 0;
    for (request, expected) in [
        (Request::GetData(watch("/a")), 1),
        (Request::GetChildren(watch("/a")), 2),
        (Request::AddWatch("/b".into(), 0), 4),
        (Request::AddWatch("/b".into(), 1), 4),
        (Request::RemoveWatches("/b".into(), 4), 3),
        (Request::AddWatch("/c".into(), 1), 4),
        (Request::RemoveWatches("/a".into(), 2), 3),
    ] {
        xid += 1;
        story.ask(id, xid, &request);
        story.commit();
        assert_eq!(count(), expected, "{request:?}");
    }
    story.ask(writer, 2, &create("/a/child"));
    story.commit();
    assert_eq!(count(), 2, "the child watch is used up");
    story.ask(id, 20, &Request::CloseSession);
    story.commit();
    assert_eq!(count(), 0);
}

/// Danger: a client hangs up in the moment in which this member finds another leader, and the server ends, for the tree that begins
/// finds watches of the one before.
#[test]
fn stop_serving_removes_watches_of_closing_connections() {
    let mut story = Story::new();
    let (leaving, closing, staying) = (story.client(), story.client(), story.client());
    for id in [leaving, closing, staying] {
        story.ask(id, 1, &exists("/a", true));
    }
    story.core.hung_up(leaving);
    story.ask(closing, 2, &Request::CloseSession);
    let reader = Box::new(story.tree.reader_of(0));
    story.deliver(Delivery::StopServing);
    story.deliver(Delivery::Serve(reader));
    story.core.drain();
    assert_eq!(story.core.context.counters.watches.get(), 0);
    assert_eq!([leaving, closing, staying].map(|id| story.phase(id)), [Phase::Dead; 3]);
}

/// W7, W10, W15. Danger: the events of one transaction are delivered in runs, and one goes to the watchers of its neighbour.
#[test]
fn each_event_of_a_transaction_has_its_own_watchers() {
    let mut story = Story::new();
    let [writer, below_a, on_one, on_parent] = [(); 4].map(|()| story.client());
    story.ask(writer, 1, &Request::Multi(vec![create("/a"), create("/b")]));
    story.commit();
    story.ask(below_a, 1, &Request::AddWatch("/a".into(), 1));
    story.ask(on_one, 1, &exists("/a/4", true));
    story.ask(on_parent, 1, &children("/b", true));
    let mut parts =
        ["/a/1", "/a/2", "/a/3", "/a/4", "/a/5", "/a/6", "/b/1", "/b/2", "/a/7", "/a/8"].map(create).to_vec();
    parts.push(create_with("/a/secret", vec![Acl { perms: Perms::WRITE, ..Acl::OPEN }]));
    parts.push(create("/a/9"));
    story.ask(writer, 2, &Request::Multi(parts));
    story.commit();
    let paths = [below_a, on_one, on_parent].map(|id| {
        let path = |got| if let Got::Event(_, path, _) = got { Some(path) } else { None };
        story.got(id).into_iter().filter_map(path).collect::<Vec<_>>().join(" ")
    });
    assert_eq!(paths, ["/a/1 /a/2 /a/3 /a/4 /a/5 /a/6 /a/7 /a/8 /a/9", "/a/4", "/b"]);
}
