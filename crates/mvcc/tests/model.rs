//! The store against a model that copies the whole tree for each view. `tests/run --unsafe` runs this under AddressSanitizer.
//!
//! `ZKFAST_MVCC_SEEDS` sets the number of seeds, and `ZKFAST_SEED` the first one.

use fastrand::Rng;
use std::{collections::BTreeMap, sync::Arc};
use zkfast_mvcc::{AclList, Bookmark, ChildCounters, NewNode, NodeRef, Owner, Release, ZnodeReader, Znodes};
use zkfast_wire::{Acl, SessionId, StatPersisted, Zxid};

#[derive(Clone, PartialEq, Debug)]
struct Node {
    data: Option<Vec<u8>>,
    acl: Option<i64>,
    stat: StatPersisted,
}

impl Node {
    fn of(node: NodeRef<'_>) -> Self {
        Self {
            data: node.data().map(Vec::from),
            acl: node.acl_list().map(|list| list.id),
            stat: node.persisted(),
        }
    }
}

type Model = BTreeMap<&'static str, Arc<Node>>;

/// Sorted, so parents come first. Few paths give each of them many incarnations.
const PATHS: [&str; 12] =
    ["/", "/a", "/a/a", "/a/a/a", "/a/a/a/a", "/a/a/b", "/a/b", "/a/c", "/b", "/b/a", "/b/a/a", "/c"];

fn parent(path: &str) -> Option<&str> {
    (path != "/").then(|| &path[..path.rfind('/').unwrap().max(1)])
}

fn children(model: &Model, path: &str) -> Vec<&'static str> {
    model.keys().copied().filter(|child| parent(child) == Some(path)).collect()
}

/// Compares each node with the model, and returns the sorted paths.
fn compared<'a>(nodes: impl Iterator<Item = NodeRef<'a>>, model: &Model) -> Vec<&'a str> {
    let nodes = nodes.inspect(|node| assert_eq!(Node::of(*node), *model[node.path()], "{}", node.path()));
    let mut paths: Vec<_> = nodes.map(|node| node.path()).collect();
    paths.sort_unstable();
    paths
}

fn compare<'a>(model: &Model, find: impl Fn(&str) -> Option<NodeRef<'a>>) {
    let nodes: Vec<_> = PATHS.into_iter().filter_map(find).collect();
    assert_eq!(compared(nodes.iter().copied(), model), Vec::from_iter(model.keys().copied()));
    assert_eq!(nodes[0].descendant_count() as usize, model.len() - 1);
    for node in nodes {
        let expected = children(model, node.path());
        assert_eq!(compared(node.child_nodes(), model), expected);
        assert!(node.child_nodes().is_sorted_by_key(|child| (child.persisted().czxid, child.path())));
        let below = |path: &&&str| path.strip_prefix(node.path()).is_some_and(|rest| !rest.is_empty());
        assert_eq!(node.descendants().count(), model.keys().filter(below).count());
        assert_eq!(node.num_children() as usize, expected.len());
        assert_eq!(node.parent().map(|parent| parent.path()), parent(node.path()));
    }
}

struct Writer {
    store: Znodes,
    random: Rng,
    /// The tree at each zxid.
    history: Vec<Model>,
    /// The zxids of the changes that were made after their `finish`.
    rewrites: Vec<Zxid>,
    /// Never invalidated here: the store must recognise stale ones.
    bookmarks: BTreeMap<&'static str, Bookmark>,
    moved_slots: usize,
}

impl Writer {
    fn new(seed: u64) -> Self {
        let root = Node { data: Some(Vec::new()), acl: None, stat: StatPersisted::default() };
        Self {
            store: Znodes::new(seed, None),
            random: Rng::with_seed(seed),
            history: vec![Model::from([("/", Arc::new(root))])],
            rewrites: Vec::new(),
            bookmarks: BTreeMap::new(),
            moved_slots: 0,
        }
    }

    fn newest(&self) -> Zxid {
        Zxid(self.history.len() as i64 - 1)
    }

    fn at(&self, view: Zxid) -> &Model {
        &self.history[view.0 as usize]
    }

    fn model_mut(&mut self, path: &str) -> &mut Node {
        Arc::make_mut(self.history.last_mut().unwrap().get_mut(path).unwrap())
    }

    fn change_parent(&mut self, path: &str) -> ChildCounters {
        let pzxid = self.newest();
        let stat = &mut self.model_mut(parent(path).unwrap()).stat;
        (stat.cversion, stat.pzxid) = (stat.cversion + 1, pzxid);
        ChildCounters { cversion: stat.cversion, pzxid }
    }

    /// Creates `path` with its ancestors, or changes it if it exists.
    fn put(&mut self, path: &'static str) {
        let (zxid, key, time_ms) = (self.newest(), self.store.key(path), self.random.i64(1..));
        let data = (self.random.u8(..8) > 0).then(|| vec![self.random.u8(1..); self.random.usize(..100)]);
        let id = self.random.bool().then_some(time_ms);
        let acl = id.map(|id| Arc::new(AclList::new(id, Arc::new([Acl::READ_ONLY]), true, 1)));
        if !self.at(zxid).contains_key(path) {
            let parent = parent(path).unwrap();
            if !self.at(zxid).contains_key(parent) {
                self.put(parent);
            }
            let owner =
                [Owner::Nobody, Owner::Container, Owner::Session(SessionId(7))][self.random.usize(..3)];
            let new = NewNode { czxid: zxid, ctime_ms: time_ms, owner, acl, data: data.as_deref() };
            let children = self.change_parent(path);
            self.store.node_mut(self.store.key(parent)).unwrap().create_child(key, new, children);
            let stat = StatPersisted {
                czxid: zxid,
                mzxid: zxid,
                pzxid: zxid,
                ctime_ms: time_ms,
                mtime_ms: time_ms,
                ephemeral_owner: owner.encode(),
                ..StatPersisted::default()
            };
            self.history.last_mut().unwrap().insert(path, Arc::new(Node { data, acl: id, stat }));
            return;
        }
        let (_, bookmark) = self.store.node_and_bookmark(key, self.bookmarks.get(path).copied()).unwrap();
        self.bookmarks.insert(path, bookmark);
        let (mut node, version) = (self.store.node_mut_at(key, Some(bookmark)).unwrap(), self.random.i32(..));
        if self.random.u8(..4) == 0 {
            node.set_acl(zxid, version, acl);
            let node = self.model_mut(path);
            (node.acl, node.stat.aversion) = (id, version);
        } else {
            node.set_data(zxid, time_ms, version, data.as_deref());
            let node = self.model_mut(path);
            (node.data, node.stat.mzxid, node.stat.mtime_ms, node.stat.version) =
                (data, zxid, time_ms, version);
        }
    }

    fn delete_subtree(&mut self, path: &str) {
        let zxid = self.newest();
        for child in children(self.at(zxid), path) {
            self.delete_subtree(child);
        }
        if path != "/" && self.history.last_mut().unwrap().remove(path).is_some() {
            let children = self.change_parent(path);
            self.store.node_mut(self.store.key(path)).unwrap().delete(zxid, children);
        }
    }

    fn transaction(&mut self, changes: impl FnOnce(&mut Self)) {
        self.history.push(self.at(self.newest()).clone());
        changes(self);
        self.store.finish(self.newest());
    }

    fn random_transaction(&mut self) {
        self.transaction(|writer| {
            for _ in 0..writer.random.usize(1..4) {
                let path = PATHS[writer.random.usize(..PATHS.len())];
                if writer.random.u8(..4) == 0 { writer.delete_subtree(path) } else { writer.put(path) }
            }
        });
        // Small limits interrupt the collection at every point.
        self.store.reclaim([0, 1, 3, 10, 1000][self.random.usize(..5)]);
        if self.random.u8(..8) == 0 {
            self.compact();
        }
        let with_acl = self.at(self.newest()).values().filter(|node| node.acl.is_some()).count();
        assert_eq!(self.store.acl_bytes(), with_acl as u64, "each znode has a list of its own");
    }

    /// Moves some or all records in a part of the store, or in all of it.
    fn compact(&mut self) {
        let (steps, percent) = ([300, 5000][self.random.usize(..2)], self.random.u8(30..150));
        self.store.compact(steps, |_| self.random.u8(..100) < percent, |_| self.moved_slots += 1);
    }

    /// Changes the root at the finished zxid, as the server changes `/zookeeper/config`.
    fn rewrite(&mut self) {
        self.rewrites.push(self.newest());
        self.put("/");
    }
}

struct Reader {
    handle: ZnodeReader,
    core: u16,
    is_pinned: bool,
    held: Option<Zxid>,
}

impl Reader {
    fn compare(&mut self, history: &[Model]) {
        assert!(self.handle.activate());
        compare(&history[self.handle.view().0 as usize], |path| self.handle.node_named(path.as_bytes()));
        let Some(model) = self.held.map(|view| &history[view.0 as usize]) else { return };
        for path in PATHS {
            let next = |after| self.handle.held_children(path, after).next();
            let pieces = std::iter::successors(next(None), |node| next(Some(node.path())));
            assert_eq!(compared(pieces, model), children(model, path));
        }
    }

    /// References and a walk in progress stay valid while the writer continues.
    fn read_during_writes(&self, writer: &mut Writer) {
        let (model, root) = (writer.at(self.handle.view()).clone(), self.handle.root());
        if writer.random.bool() {
            writer.rewrite();
        }
        let nodes: Vec<_> = root.descendants().inspect(|_| writer.random_transaction()).collect();
        assert_eq!(compared(nodes.into_iter().chain([root]), &model), Vec::from_iter(model.keys().copied()));
    }

    /// Reads each node once and passes it, as a snapshot does, while the writer continues.
    fn walk_once(mut self, writer: &mut Writer) {
        let (mut next, mut paths) = (Some("/".to_owned()), Vec::new());
        while let Some(path) = next {
            assert!(self.handle.activate());
            let node = self.handle.node_named(path.as_bytes()).unwrap();
            if !node.is_root() {
                self.handle.pass(node);
            }
            writer.random_transaction();
            assert_eq!(Node::of(node), *writer.at(self.handle.view())[&*path]);
            next = node.next_in_walk(self.handle.root()).map(|node| node.path().to_owned());
            node.prefetch_siblings();
            paths.push(path);
            self.handle.idle();
            writer.random_transaction();
        }
        paths.sort_unstable();
        assert!(paths.iter().eq(writer.at(self.handle.view()).keys()));
    }

    fn advance(&mut self, view: Zxid, held: Option<Zxid>) {
        self.held = held;
        self.handle.hold(held);
        if !self.is_pinned {
            self.handle.set_view(view);
        }
    }
}

/// Once the other readers have caught up, each pin retains at most the three records of each node that it sees.
fn check_garbage(writer: &mut Writer, readers: &mut [Reader]) {
    writer.transaction(|_| {});
    let mut bound = 0;
    for reader in readers {
        reader.compare(&writer.history);
        reader.advance(writer.newest(), None);
        reader.handle.idle();
        if reader.is_pinned {
            let view = reader.handle.view();
            bound += 3 * writer.at(view).len() + writer.rewrites.iter().filter(|zxid| **zxid == view).count();
        }
    }
    writer.store.settle();
    assert!(writer.store.waiting() <= bound, "{} records are retained, not {bound}", writer.store.waiting());
}

fn run(seed: u64) {
    let (mut writer, mut readers) = (Writer::new(seed), Vec::<Reader>::new());
    let mut random = writer.random.fork();
    let (readers_max, pinned_percent) = (random.usize(1..12), random.u8(30..130));
    for core in 0..300 {
        if readers.len() <= random.usize(..readers_max) {
            let is_pinned = random.u8(..100) < pinned_percent;
            readers.push(Reader {
                handle: writer.store.new_reader(is_pinned, Some(core)),
                core,
                is_pinned,
                held: None,
            });
        }
        // Prefers new readers, so that old ones outlast many others.
        let index = random.usize(..readers.len()).max(random.usize(..readers.len()));
        let reader = &mut readers[index];
        reader.compare(&writer.history);
        let view = reader.handle.view();
        match random.u8(..12) {
            0 => drop(readers.remove(index)),
            1 => {
                assert!(!writer.store.evict(reader.core));
                reader.handle.idle();
                assert!(writer.store.evict(reader.core));
                assert!(!readers.remove(index).handle.activate());
            }
            4 => readers.remove(random.usize(..=index)).walk_once(&mut writer),
            2 => reader.read_during_writes(&mut writer),
            3 if random.u8(..4) == 0 => check_garbage(&mut writer, &mut readers),
            _ => {
                let held = [None, None, reader.held, Some(view)][random.usize(..4)];
                reader.advance(view.max(Zxid(writer.newest().0 - random.i64(0..3))), held);
                if random.u8(..4) == 0 { reader.handle.publish() } else { reader.handle.idle() }
            }
        }
        (0..random.u8(..3)).for_each(|_| writer.random_transaction());
        compare(writer.at(writer.newest()), |path| writer.store.node(writer.store.key(path)));
    }
    if random.bool() {
        readers.clear();
        check_garbage(&mut writer, &mut readers);
    }
    assert!(writer.moved_slots > 0);
    drop(writer.store);
    readers.iter_mut().for_each(|reader| reader.compare(&writer.history));
}

#[test]
fn overlapping_readers_and_pins_match_the_model() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().expect(name));
    for seed in (number("ZKFAST_SEED", 0)..).take(number("ZKFAST_MVCC_SEEDS", 60) as usize) {
        println!("ZKFAST_SEED={seed}");
        run(seed);
    }
}

/// Only a concurrent reader can be in the middle of a chain when a record is unlinked from it.
#[test]
fn pins_on_other_threads_match_the_model() {
    let (mut writer, mut threads) = (Writer::new(1), Vec::<std::thread::JoinHandle<()>>::new());
    for _ in 0..60 {
        let (mut pin, model) = (writer.store.new_reader(true, None), writer.at(writer.newest()).clone());
        let rounds = writer.random.usize(..200);
        threads.push(std::thread::spawn(move || {
            for _ in 0..rounds {
                assert!(pin.activate());
                compare(&model, |path| pin.node(pin.key(path)));
                pin.idle();
            }
        }));
        (0..200).for_each(|_| writer.random_transaction());
    }
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    check_garbage(&mut writer, &mut []);
}

#[test]
fn long_pin_retains_nothing_for_pins_that_have_ended() {
    let mut writer = Writer::new(1);
    let mut long = writer.store.new_reader(true, None);
    long.idle();
    for _ in 0..20 {
        writer.transaction(|writer| ["/", "/a/a"].into_iter().for_each(|path| writer.put(path)));
        let short = writer.store.new_reader(true, None);
        writer.transaction(|writer| writer.delete_subtree("/a/a"));
        writer.store.settle();
        drop(short);
        writer.transaction(|writer| writer.delete_subtree("/a"));
        writer.store.settle();
    }
    assert_eq!(writer.store.waiting(), 1, "only the first version of the root");
}

#[test]
fn change_at_a_readers_view_keeps_its_references_valid() {
    for is_pinned in [false, true] {
        let mut writer = Writer::new(1);
        let reader = writer.store.new_reader(is_pinned, None);
        let (root, before) = (reader.root(), Node::of(reader.root()));
        writer.rewrite();
        writer.store.settle();
        assert_eq!(Node::of(root), before);
        assert_eq!(writer.store.waiting(), 1);
    }
}

/// Danger: a walk does not recognise its start after that has moved, or compaction skips records or copies without a bound.
#[test]
fn compaction_moves_every_record_under_a_pinned_reader() {
    let mut writer = Writer::new(1);
    writer.transaction(|writer| PATHS.into_iter().rev().for_each(|path| writer.put(path)));
    writer.store.settle();
    let mut pin = writer.store.new_reader(true, None);
    let top = pin.node(pin.key("/b")).unwrap();
    let mut pass = || writer.store.compact(usize::MAX, |_| true, |_| writer.moved_slots += 1);
    assert!(pass().is_pass_over);
    assert_eq!(Vec::from_iter(top.descendants().map(|node| node.path())), ["/b/a", "/b/a/a"]);
    assert_eq!(top.descendant_count(), 2);
    assert!((0..1000).any(|_| pass().steps == 0), "originals pile up for an active reader");
    assert!(writer.moved_slots > 100 * (PATHS.len() - 1));

    pin.idle();
    writer.store.settle();
    assert_eq!(writer.store.waiting(), 0, "an idle pin retains no original");
    assert!(writer.store.compact(usize::MAX, |_| true, |_| {}).is_pass_over);
    assert!(pin.activate());
    compare(writer.at(pin.view()), |path| pin.node(pin.key(path)));
}

#[test]
fn each_pin_is_charged_for_what_it_retains_and_can_be_cancelled() {
    let mut store = Znodes::new(1, None);
    let mut pins = Vec::new();
    for (zxid, kib) in (1..).map(Zxid).zip([10, 200, 30]) {
        store.root_mut().rewrite_data(zxid, &vec![7; kib << 10]);
        store.finish(zxid);
        pins.push(store.new_reader(true, None));
    }
    let retained_kib = |store: &mut Znodes| {
        store.settle();
        Vec::from_iter(store.pins().map(|pin| pin.retained_bytes() >> 10))
    };
    assert_eq!(retained_kib(&mut store), [10, 200, 0]);
    store.pins().next().unwrap().cancel();
    assert_eq!(retained_kib(&mut store), [200, 0]);
    assert!(pins[0].is_cancelled() && pins[0].root().data_bytes() == 10 << 10, "an active reader stays safe");
    pins[0].idle();
    assert_eq!((retained_kib(&mut store), store.waiting()), (vec![200, 0], 1));
    assert!(!pins[0].activate());
}

/// Danger: a snapshot retains what it has written already, or another pin loses a version that it needs.
#[test]
fn passed_version_is_kept_only_for_other_pins() {
    for (has_other_pin, is_passed, kept) in [(false, true, 0), (false, false, 1), (true, true, 1)] {
        let mut store = loaded(1, b"old");
        let key = store.key("/0");
        let ended = store.new_reader(true, None);
        ended.pass(ended.node(key).unwrap());
        drop(ended);
        let mut pins = vec![store.new_reader(true, None)];
        pins.extend(has_other_pin.then(|| store.new_reader(true, None)));
        if is_passed {
            pins[0].pass(pins[0].node(key).unwrap());
        }
        pins.iter_mut().for_each(ZnodeReader::idle);
        store.node_mut(key).unwrap().set_data(Zxid(1), 1, 1, None);
        store.finish(Zxid(1));
        store.settle();
        assert_eq!(store.waiting(), kept);
    }
}

/// Danger: a reader that breaks its promise follows the link to a version that was freed long ago.
#[test]
#[should_panic = "a visible node has a version"]
fn reading_a_passed_node_again_panics() {
    let mut writer = Writer::new(1);
    let change = |writer: &mut Writer| {
        writer.transaction(|writer| writer.put("/a"));
        writer.store.settle();
    };
    (0..2).for_each(|_| change(&mut writer));
    let pin = writer.store.new_reader(true, None);
    pin.pass(pin.node_named(b"/a").unwrap());
    change(&mut writer);
    pin.node_named(b"/a");
}

#[test]
fn bookmark_of_another_store_is_ignored() {
    let (mut first, second) = (Writer::new(1), Znodes::new(1, None));
    first.transaction(|writer| writer.put("/a"));
    let (_, bookmark) = first.store.node_and_bookmark(second.key("/a"), None).unwrap();
    assert!(second.node_at(second.key("/a"), Some(bookmark)).is_none());
}

#[test]
#[should_panic = "changes are made in zxid order"]
fn change_below_the_finished_zxid_panics() {
    let mut store = Znodes::new(1, None);
    store.finish(Zxid(2));
    store.root_mut().rewrite_data(Zxid(1), b"");
}

/// A store with `count` children of the root, as a snapshot describes them.
fn loaded(count: usize, data: &[u8]) -> Znodes {
    let mut store = Znodes::new(1, None);
    for path in (0..count).map(|number| format!("/{number}")) {
        let key = store.key(&path);
        store.root_mut().load_child(key, &StatPersisted::default(), Owner::Nobody, None, Some(data));
    }
    store
}

/// Danger: a long value is taken for a short one, and a client core reserves too little memory for its gets.
#[test]
fn bound_of_a_value_holds_however_the_value_was_stored() {
    let (long, stat) = (vec![7; 5000], StatPersisted::default());
    let mut store = loaded(1, b"short");
    let [short, set, created, from_snapshot] = ["/0", "/", "/created", "/loaded"].map(|path| store.key(path));
    store.root_mut().load_child(from_snapshot, &stat, Owner::Nobody, None, Some(&long));
    store.node_mut(set).unwrap().set_data(Zxid(1), 1, 1, Some(&long));
    let node = NewNode { czxid: Zxid(1), ctime_ms: 1, owner: Owner::Nobody, acl: None, data: Some(&long) };
    store.root_mut().create_child(created, node, ChildCounters { cversion: 1, pzxid: Zxid(1) });
    store.finish(Zxid(1));
    let reader = store.new_reader(true, None);
    assert!(reader.node(short).is_some());
    let bounds = ["/0", "/", "/created", "/loaded"].map(|path| reader.data_bytes_max(path.as_bytes()));
    assert_eq!(bounds, [1024, 5000, 5000, 5000]);
}

/// Danger: a fuzzy snapshot's znode, whose mzxid is ahead of the view, has no visible version.
#[test]
fn loaded_znode_keeps_its_stat_at_every_view() {
    for (aversion, data) in [(0, None), (0, Some(vec![1; 3])), (-1, None), (5, Some(vec![1; 200_000]))] {
        let stat = StatPersisted { mzxid: Zxid(9), mtime_ms: 8, version: 7, aversion, ..Default::default() };
        let mut store = Znodes::new(1, None);
        let key = store.key("/a");
        store.root_mut().load_child(key, &stat, Owner::Nobody, None, data.as_deref());
        assert!(store.compact(usize::MAX, |_| true, |_| {}).is_pass_over);
        let pin = store.new_reader(true, None);
        store.node_mut(key).unwrap().set_data(Zxid(1), 1, 1, None);
        store.finish(Zxid(1));
        store.settle();
        assert_eq!(Node::of(pin.node(key).unwrap()), Node { data, acl: None, stat });
    }
}

/// Danger: a set needs a larger block than it frees, or cannot use the memory that another thread allocated.
#[test]
fn overwriting_a_loaded_store_needs_no_more_memory() {
    const COUNT: usize = 30_000;
    let mut store = std::thread::spawn(|| loaded(COUNT, &[7; 400])).join().unwrap();
    let (before, mut random) = (store.heap_usage(), Rng::with_seed(1));
    for zxid in (1..).map(Zxid).take(2 * COUNT) {
        let path = format!("/{}", random.usize(..COUNT));
        store.node_mut(store.key(&path)).unwrap().set_data(zxid, 1, 1, Some(&[8; 400]));
        store.finish(zxid);
    }
    store.settle();
    assert_eq!(store.heap_usage().used_bytes, before.used_bytes);
    assert!(store.heap_usage().free_bytes <= before.free_bytes + (2 << 20));
}

/// Danger: the table leaves garbage in each size class that its shards grow through.
#[test]
fn growing_store_leaves_little_free_memory() {
    let usage = loaded(1_000_000, &[]).heap_usage();
    assert!(usage.free_bytes < 5 << 20, "{usage:?}");
}

/// Danger: a few survivors keep all memory, or a region is unmapped while a reader is on an original in it.
#[test]
fn defragmentation_returns_memory_once_readers_have_moved_on() {
    const COUNT: usize = 30_000;
    let mut store = loaded(COUNT, &[7; 400]);
    for path in (0..COUNT).filter(|number| number % 30 != 0).map(|number| format!("/{number}")) {
        store
            .node_mut(store.key(&path))
            .unwrap()
            .delete(Zxid(1), ChildCounters { cversion: 0, pzxid: Zxid(1) });
    }
    store.finish(Zxid(1));
    store.settle();
    let step = |store: &mut Znodes| {
        store.settle();
        let is_over = store.defragment(10_000, |_| {}).is_pass_over;
        store.release_memory(Release::Pages, usize::MAX);
        is_over
    };
    let mut reader = store.new_reader(false, None);
    let survivors = Vec::from_iter(reader.root().descendants());
    assert!(store.begin_defragment(10 << 20));
    assert!(!(0..100).any(|_| step(&mut store)));
    assert!(survivors.iter().all(|node| node.data() == Some(&[7; 400])));
    assert!(store.heap_usage().free_bytes > 10 << 20);

    reader.idle();
    assert!((0..100).any(|_| step(&mut store)));
    assert!(store.heap_usage().free_bytes < 1 << 20, "{:?}", store.heap_usage());
    assert!(!store.begin_defragment(1 << 20));
    assert!(reader.activate());
    assert_eq!(reader.root().descendants().filter(|node| node.data() == Some(&[7; 400])).count(), COUNT / 30);
}

/// Danger: the store's own heap hides errors from AddressSanitizer. A child process makes one.
#[test]
#[cfg(asan)]
#[allow(unsafe_code)]
fn sanitizer_reports_a_use_after_free() {
    if std::env::var_os("ZKFAST_USE_AFTER_FREE").is_some() {
        let mut store = loaded(1, &[7; 100]);
        let key = store.key("/0");
        let stale = store.node(key).unwrap().data().unwrap().as_ptr();
        // The second set would get the freed block, if there were no quarantine.
        for zxid in [1, 2].map(Zxid) {
            store.node_mut(key).unwrap().set_data(zxid, 1, 1, Some(&[8; 100]));
            store.finish(zxid);
            store.settle();
        }
        // SAFETY: none. The sanitizer ends the process before this read.
        return println!("{}", unsafe { stale.read_volatile() });
    }
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    let output = child.arg("sanitizer_reports").env("ZKFAST_USE_AFTER_FREE", "1").output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("AddressSanitizer: use-after-poison"));
}

/// Danger: a backup whose client stalls keeps a whole tree that the server has replaced.
#[test]
fn cancelled_reader_does_not_keep_a_dropped_store() {
    let (mut store, list) =
        (Znodes::new(1, None), Arc::new(AclList::new(1, Arc::new([Acl::READ_ONLY]), true, 1)));
    store.root_mut().set_acl(Zxid(1), 1, Some(Arc::clone(&list)));
    store.finish(Zxid(1));
    let (mut stalled, running) = (store.new_reader(true, None), store.new_reader(false, None));
    stalled.idle();
    store.pins().for_each(|pin| pin.cancel());
    drop(store);
    assert_eq!((running.root().acl(), Arc::strong_count(&list)), (&[Acl::READ_ONLY][..], 2));
    drop(running);
    assert_eq!(Arc::strong_count(&list), 1, "the records are freed");
    assert!(!stalled.activate());
}
