//! Tests that a large transaction delays only the connections that it concerns, and that all order holds.

use super::*;
use crate::clients::watches::Modes;
use EventKind::{NodeChildrenChanged, NodeCreated, NodeDataChanged, NodeDeleted};

const WATCHERS: usize = 128;

/// With so many znodes, the events take the budgets of 6 turns.
const ZNODES: usize = 6 * limits::WATCHES_PER_TURN / WATCHERS;

/// A core with the znodes `/a`, `/b`, `/own` and `/shared`, and a crowd of watchers.
struct Scene {
    story: Story,
    crowd: [ConnectionId; WATCHERS],
    bystander: ConnectionId,
}

fn paths(parent: &str) -> Vec<String> {
    (0..ZNODES).map(|number| format!("{parent}/{number}")).collect()
}

fn last_path(parent: &str) -> String {
    format!("{parent}/{}", ZNODES - 1)
}

fn event(kind: EventKind, path: &str, zxid: Zxid) -> Got {
    Got::Event(kind, path.into(), zxid)
}

fn zxid_of(packet: &Got) -> Zxid {
    let (Got::Event(_, _, zxid) | Got::Reply(_, _, zxid, _)) = packet;
    *zxid
}

impl Scene {
    fn new() -> Self {
        let mut story = Story::new();
        let crowd = std::array::from_fn(|_| story.client());
        let bystander = story.client();
        story.ask(bystander, 1, &Request::Multi(["/a", "/b", "/own", "/shared"].map(create).to_vec()));
        story.commit();
        story.got(bystander);
        Self { story, crowd, bystander }
    }

    fn watch(&mut self, id: ConnectionId, path: &str, modes: Modes) {
        self.story.core.watches.add(&self.story.core.reader, id, path, modes);
    }

    /// Has the crowd watch the children of `parent`. Returns a new client to change them.
    fn watch_all(&mut self, parent: &str) -> ConnectionId {
        for path in paths(parent) {
            self.crowd.into_iter().for_each(|id| self.watch(id, &path, Modes::DATA));
        }
        self.story.client()
    }

    /// Submits a multi that creates the children of `parent`. Returns its zxid, if no write precedes it.
    fn submit_large(&mut self, writer: ConnectionId, parent: &str) -> Zxid {
        let paths = paths(parent);
        self.story.ask(writer, 1, &Request::Multi(paths.iter().map(|path| create(path)).collect()));
        self.story.last.next().unwrap()
    }

    /// Runs the two turns in which a transaction is set aside.
    fn set_aside(&mut self) {
        self.story.commit();
        self.story.commit();
        assert!(self.story.core.has_deliveries());
    }

    fn finish(&mut self) {
        for _ in 0..200 {
            self.story.commit();
        }
        assert!(!self.story.core.has_deliveries());
    }

    /// Asserts that a watcher's packets begin with the events of [`Self::submit_large`]. Returns the rest.
    fn after_events(&mut self, id: ConnectionId, zxid: Zxid) -> Vec<Got> {
        let mut packets = self.story.got(id);
        for (path, packet) in paths("/a").iter().zip(packets.drain(..ZNODES)) {
            assert_eq!(packet, event(NodeCreated, path, zxid));
        }
        packets
    }
}

/// Danger: all clients of a core wait for the events of one session's ephemerals.
#[test]
fn bystander_is_served_while_a_session_with_many_watched_ephemerals_ends() {
    let mut scene = Scene::new();
    let (owner, bystander) = (scene.story.client(), scene.bystander);
    let ephemeral = |path: String| {
        let acl = Some(vec![Acl::OPEN]);
        Request::Create(
            OpCode::Create,
            CreateRequest { path: path.into(), data: None, acl, flags: 1, ttl_ms: None },
        )
    };
    scene.story.ask(owner, 1, &Request::Multi(paths("/a").into_iter().map(ephemeral).collect()));
    scene.story.commit();
    scene.story.got(owner);
    scene.watch_all("/a");
    scene.watch(bystander, "/own", Modes::RECURSIVE);
    scene.watch(bystander, "/a", Modes::DATA);
    scene.story.ask(owner, 2, &Request::CloseSession);
    scene.set_aside();

    let story = &mut scene.story;
    story.ask(bystander, 1, &exists(&last_path("/a"), true));
    story.ask(bystander, -2, &Request::Ping);
    let replies = Vec::from_iter(story.got(bystander).iter().map(Got::reply));
    assert_eq!(replies, [(1, ErrorCode::NO_NODE), (-2, ErrorCode::OK)]);
    story.ask(bystander, 2, &set("/own", b"new"));
    story.ask(bystander, 3, &Request::Sync(Some("/".into())));
    story.commit();
    let packets = story.got(bystander);
    assert_eq!((packets.len(), &packets[0]), (3, &event(NodeDataChanged, "/own", story.last)));
    let newcomer = story.client();
    assert_eq!(story.data(newcomer, "/own"), b"new");
    assert_eq!(story.got(owner), [], "the writer waits for its events");

    scene.finish();
    assert_eq!(scene.story.got(bystander), [], "a watch does not fire for an earlier change");
    assert_eq!(scene.story.got(owner)[0].reply(), (2, ErrorCode::OK));
    assert_eq!(scene.story.phase(owner), Phase::Finishing);
    assert!(scene.crowd.iter().all(|id| scene.story.got(*id).len() == ZNODES));
}

/// W16. Danger: a watcher is taken for a bystander, and the zxid of a reply hides its event from setWatches.
#[test]
fn each_kind_of_watcher_gets_its_event_before_a_reply() {
    let mut scene = Scene::new();
    let mut watchers = Vec::new();
    for unrelated in [0, 2 * ZNODES] {
        for (path, modes, kind, changed) in [
            ("/b/x", Modes::DATA, NodeCreated, "/b/x"),
            ("/b", Modes::CHILD, NodeChildrenChanged, "/b"),
            ("/b", Modes::PERSISTENT, NodeChildrenChanged, "/b"),
            ("/b", Modes::RECURSIVE, NodeCreated, "/b/x"),
            ("/own", Modes::CHILD, NodeDeleted, "/own"),
            ("/shared", Modes::RECURSIVE, NodeDataChanged, "/shared"),
        ] {
            let id = scene.story.client();
            scene.watch(id, path, modes);
            (0..unrelated).for_each(|number| scene.watch(id, &format!("/{number}"), Modes::DATA));
            watchers.push((id, kind, changed));
        }
    }
    let (writer, paths) = (scene.watch_all("/a"), paths("/a"));
    let mut parts = Vec::from_iter(paths.iter().map(|path| create(path)));
    parts.extend([create("/b/x"), delete("/own"), set("/shared", b"1")]);
    scene.story.ask(writer, 1, &Request::Multi(parts));
    scene.set_aside();
    watchers.iter().for_each(|(id, ..)| scene.story.ask(*id, -2, &Request::Ping));
    scene.story.core.take_dirty(&mut Vec::new());
    while !scene.story.core.downlink.backlog.is_empty() {
        scene.story.commit();
    }
    let mut dirty = Vec::new();
    scene.story.core.take_dirty(&mut dirty);
    assert!(scene.crowd.iter().all(|id| dirty.contains(id)), "the last events are flushed");
    for (id, kind, changed) in watchers {
        let packets = scene.story.got(id);
        assert_eq!((packets.len(), &packets[0]), (2, &event(kind, changed, scene.story.last)));
    }
}

/// Danger: a later event or answer overtakes the backlog, uses up a watch, or makes the bystanders wait.
#[test]
fn later_writes_reach_a_watcher_in_order_and_a_bystander_at_once() {
    let mut scene = Scene::new();
    let (writer, watcher, bystander) = (scene.watch_all("/a"), scene.crowd[0], scene.bystander);
    scene.watch(watcher, "/shared", Modes::PERSISTENT);
    scene.watch(bystander, "/shared", Modes::PERSISTENT);
    let large = scene.submit_large(writer, "/a");
    let [first, second, third] = [1, 2, 3].map(|offset| Zxid(large.0 + offset));
    scene.story.ask(watcher, 1, &set("/shared", b"1"));
    scene.story.ask(watcher, 2, &Request::Sync(Some("/".into())));
    scene.story.ask(watcher, 3, &get("/shared", false));
    scene.set_aside();
    assert_eq!(scene.story.got(bystander), [event(NodeDataChanged, "/shared", first)]);
    scene.story.ask(bystander, 1, &set("/shared", b"2"));
    scene.story.ask(bystander, 2, &delete(&last_path("/a")));
    scene.story.commit();
    assert_eq!(scene.story.got(bystander).len(), 3);
    scene.finish();
    assert_eq!(scene.story.got(bystander), []);
    let packets = scene.after_events(watcher, large);
    assert_eq!(Vec::from_iter(packets.iter().map(zxid_of)), [first, first, first, second, third]);
    assert_eq!([1, 2, 4].map(|index| packets[index].reply().0), [1, 2, 3]);
}

/// S18. Danger: the view passes a watcher's second write while the read before it waits for the backlog.
#[test]
fn read_between_two_writes_of_a_watcher_sees_the_first() {
    let mut scene = Scene::new();
    let (writer, watcher) = (scene.watch_all("/a"), scene.crowd[0]);
    let large = scene.submit_large(writer, "/a");
    scene.story.ask(watcher, 1, &set("/shared", b"1"));
    scene.story.ask(watcher, 2, &get("/shared", false));
    scene.story.ask(watcher, 3, &set("/shared", b"2"));
    scene.set_aside();
    scene.story.ask(scene.bystander, 1, &get("/shared", false));
    scene.finish();
    let packets = scene.after_events(watcher, large);
    assert!(matches!(packets[1].body(OpCode::GetData), Reply::Data(Some(b"1"), _)));
    // A client of another core may have seen the second write.
    let packets = scene.story.got(scene.bystander);
    assert!(matches!(packets[0].body(OpCode::GetData), Reply::Data(Some(b"2"), _)));
}

/// W18. Danger: a bystander of one large transaction falls behind at the next, and gets events of both.
#[test]
fn watch_set_between_two_large_transactions_fires_only_for_the_second() {
    let mut scene = Scene::new();
    let (writers, late) = (["/a", "/b"].map(|parent| scene.watch_all(parent)), scene.story.client());
    let first = scene.submit_large(writers[0], "/a");
    scene.set_aside();
    scene.story.ask(late, 1, &exists(&last_path("/a"), true));
    scene.story.ask(late, 2, &exists(&last_path("/b"), true));
    assert_eq!(scene.story.got(late).len(), 2);
    let second = scene.submit_large(writers[1], "/b");
    scene.set_aside();
    assert_eq!(scene.story.data(scene.bystander, &last_path("/b")), b"0");
    scene.story.ask(late, -2, &Request::Ping);
    assert_eq!(scene.story.got(late), []);
    scene.finish();
    let packets = scene.story.got(late);
    assert_eq!((packets.len(), &packets[0]), (2, &event(NodeCreated, &last_path("/b"), second)));
    let expected = Vec::from_iter(paths("/b").iter().map(|path| event(NodeCreated, path, second)));
    assert_eq!(scene.after_events(scene.crowd[0], first), expected);
}

/// Danger: a path gets another index while the table shrinks, and its watcher is taken for a bystander.
#[test]
fn watcher_stays_behind_when_the_table_shrinks() {
    let mut scene = Scene::new();
    let (writer, watcher) = (scene.watch_all("/a"), scene.story.client());
    let paths = paths("/a");
    scene.watch(watcher, "/b/x", Modes::DATA);
    let parts = paths.iter().map(|path| create(path)).chain([create("/b/x")]);
    scene.story.ask(writer, 1, &Request::Multi(parts.collect()));
    scene.set_aside();
    let before = scene.story.core.watches.table().find_path("/b/x");
    scene.story.core.watches.compact(0);
    scene.story.commit();
    assert_ne!(scene.story.core.watches.table().find_path("/b/x"), before);
    scene.story.ask(watcher, -2, &Request::Ping);
    scene.finish();
    assert_eq!(scene.story.got(watcher)[0], event(NodeCreated, "/b/x", scene.story.last));
}

/// Danger: writes that concern a waiting watcher make the backlog grow without bound.
#[test]
fn full_backlog_stops_the_lane() {
    let mut scene = Scene::new();
    let (writer, watcher) = (scene.watch_all("/a"), scene.crowd[0]);
    let others = [(); 24].map(|()| scene.story.client());
    scene.watch(watcher, "/b", Modes::RECURSIVE);
    let large = scene.submit_large(writer, "/a");
    scene.set_aside();
    for id in others {
        scene.story.ask(id, 1, &create(&format!("/b/{}{}", id.slot, "x".repeat(500_000))));
    }
    scene.story.commit();
    assert!(scene.story.core.downlink.is_interrupted());
    assert_eq!(scene.story.core.downlink.backlog.copied_bytes >> 20, 8);
    scene.finish();
    assert_eq!(scene.after_events(watcher, large).len(), others.len());
}

/// Danger: a new connection inherits the wait of its slot, or the backlog outlives the server's role.
#[test]
fn backlog_does_not_outlive_its_connections() {
    let mut scene = Scene::new();
    let writer = scene.watch_all("/a");
    scene.submit_large(writer, "/a");
    scene.set_aside();
    scene.story.core.closed(writer);
    let newcomer = scene.story.client();
    assert_eq!(newcomer.slot, writer.slot);
    assert_eq!(scene.story.data(newcomer, "/own"), b"0");
    let reader = Box::new(scene.story.tree.reader_of(0));
    scene.story.deliver(Delivery::StopServing);
    scene.story.deliver(Delivery::Serve(reader));
    scene.story.commit();
    scene.story.ask(newcomer, -2, &Request::Ping);
    assert_eq!(scene.story.got(newcomer), []);
    scene.finish();
    assert_eq!(scene.story.phase(newcomer), Phase::Dead);
    let next = scene.story.client();
    assert_eq!(scene.story.data(next, "/own"), b"0");
}

/// Danger: some mix of watches, pipelined requests and large transactions loses, adds or reorders an event.
/// Each client has a persistent watch at times, and its replies show which transactions that watch covers.
#[test]
fn random_clients_get_exactly_their_events_in_order() {
    for seed in 0..6 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut scene = Scene::new();
        let writers = ["/a", "/b"].map(|parent| scene.watch_all(parent));
        let targets = [last_path("/a"), last_path("/b"), "/own".into(), "/shared".into()];
        let clients = [(); 24].map(|()| scene.story.client());
        // The xid of a write is the index of its target.
        let (add_xid, remove_xid) = (10, 11);
        for turn in 0..40 {
            match turn {
                5 => _ = scene.submit_large(writers[0], "/a"),
                10 => _ = scene.submit_large(writers[1], "/b"),
                _ => {}
            }
            for _ in 0..10 {
                let index = random.usize(..clients.len());
                let watched = targets[index % targets.len()].as_str();
                let (xid, request) = match random.usize(..8) {
                    target @ 0..4 => (target as i32, set(&targets[target], b"1")),
                    4 | 5 => (add_xid, Request::AddWatch(watched.into(), 0)),
                    6 => (remove_xid, Request::RemoveWatches(watched.into(), 3)),
                    _ => (-2, Request::Ping),
                };
                scene.story.ask(clients[index], xid, &request);
            }
            scene.story.commit();
        }
        scene.finish();
        let received = clients.map(|id| scene.story.got(id));
        let mut writes = Vec::from_iter((0..).zip(writers.map(|id| zxid_of(&scene.story.got(id)[0]))));
        let replies = received.iter().flatten().filter(|packet| matches!(packet, Got::Reply(..)));
        assert_eq!(replies.count(), 400, "seed {seed}");
        for packet in received.iter().flatten() {
            if let Got::Reply(target @ 0..4, ErrorCode::OK, zxid, _) = packet {
                writes.push((*target as usize, *zxid));
            }
        }
        writes.sort();
        for (index, packets) in received.into_iter().enumerate() {
            let (mut is_watching, mut seen, mut events) = (false, Zxid::ZERO, Vec::new());
            let end = Got::Reply(-2, ErrorCode::OK, scene.story.last, Bytes::new());
            for packet in packets.into_iter().chain([end]) {
                let Got::Reply(xid, _, view, _) = packet else {
                    events.push(zxid_of(&packet));
                    continue;
                };
                let watched = writes.iter().filter(|write| is_watching && write.0 == index % targets.len());
                let due = watched.map(|write| write.1).filter(|zxid| seen < *zxid && *zxid <= view);
                assert_eq!(std::mem::take(&mut events), Vec::from_iter(due), "seed {seed}, client {index}");
                assert!(seen <= view, "seed {seed}, client {index}");
                seen = view;
                is_watching = xid == add_xid || is_watching && xid != remove_xid;
            }
        }
    }
}
