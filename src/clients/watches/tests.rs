//! Tests the watch table against the trigger rules and against a naive implementation.

use super::*;
use std::collections::{BTreeMap, BTreeSet};
use zkfast_wire::watch::WatcherKind;

/// The interests registered with the tree.
#[derive(Default)]
struct RecordedInterests(BTreeSet<(String, bool)>);

impl Interests for RecordedInterests {
    fn watch(&mut self, path: &str, recursive: bool) {
        assert!(self.0.insert((path.into(), recursive)), "{path} was noted twice");
    }
    fn unwatch(&mut self, path: &str, recursive: bool) {
        assert!(self.0.remove(&(path.into(), recursive)), "{path} was never noted");
    }
}

fn fired(table: &mut WatchTable, noted: &mut RecordedInterests, path: &str, kind: EventKind) -> Vec<u32> {
    let mut notified = Vec::new();
    table.fire(path, kind, noted, &mut notified);
    notified.sort_unstable();
    notified
}

/// The trigger table W11-W13, one row a line; W2, W4, W7, W8: which watches fire once and which always.
#[test]
fn event_fires_matching_modes_only() {
    use EventKind::{NodeChildrenChanged, NodeCreated, NodeDataChanged, NodeDeleted};
    for (kind, data, child, persistent, recursive) in [
        (NodeCreated, true, false, true, true),
        (NodeDeleted, true, true, true, true),
        (NodeDataChanged, true, false, true, true),
        (NodeChildrenChanged, false, true, true, false),
    ] {
        let (mut table, mut noted) = (WatchTable::default(), RecordedInterests::default());
        table.add(1, "/a", Modes::DATA, &mut noted);
        table.add(2, "/a", Modes::CHILD, &mut noted);
        table.add(3, "/a", Modes::PERSISTENT, &mut noted);
        table.add(4, "/a", Modes::RECURSIVE, &mut noted);
        let expected: Vec<u32> = [(1, data), (2, child), (3, persistent), (4, recursive)]
            .iter()
            .filter_map(|(slot, reached)| reached.then_some(*slot))
            .collect();
        assert_eq!(fired(&mut table, &mut noted, "/a", kind), expected, "{kind:?}");
        // One-shot watches are used up, the others stay.
        let still: Vec<u32> = expected.into_iter().filter(|slot| *slot >= 3).collect();
        assert_eq!(fired(&mut table, &mut noted, "/a", kind), still, "{kind:?} again");
    }
}

/// G10, W3: a connection that watches a path in several ways gets one event.
#[test]
fn a_connection_gets_an_event_once() {
    let (mut table, mut noted) = (WatchTable::default(), RecordedInterests::default());
    for (path, modes) in [
        ("/a/b", Modes::DATA),
        ("/a/b", Modes::CHILD),
        ("/a/b", Modes::PERSISTENT),
        ("/a", Modes::RECURSIVE),
        ("/", Modes::RECURSIVE),
    ] {
        table.add(7, path, modes, &mut noted);
    }
    assert_eq!(fired(&mut table, &mut noted, "/a/b", EventKind::NodeDeleted), [7]);
    assert!(!table.contains(7, "/a/b", Modes::DATA.or(Modes::CHILD)));
    assert!(table.contains(7, "/a/b", Modes::PERSISTENT));
    assert_eq!(fired(&mut table, &mut noted, "/a/x/y", EventKind::NodeCreated), [7]);
    assert_eq!(fired(&mut table, &mut noted, "/elsewhere", EventKind::NodeCreated), [7]);
    assert_eq!(fired(&mut table, &mut noted, "/a", EventKind::NodeChildrenChanged), [0; 0]);
    table.remove_some(7, usize::MAX, &mut noted);
    assert!(table.is_empty());
    assert!(noted.0.is_empty());
    assert_eq!(fired(&mut table, &mut noted, "/a/b", EventKind::NodeDeleted), [0; 0]);
}

/// Danger: a table that was large and is empty again has lost its watchers, or keeps the memory.
#[test]
fn emptied_large_table_frees_memory() {
    let (mut table, mut noted) = (WatchTable::default(), RecordedInterests::default());
    for round in 0..3 {
        for number in 0..6_000_u32 {
            table.add(number % 7, &format!("/{number}"), Modes::DATA, &mut noted);
        }
        table.add(3, "/", Modes::RECURSIVE, &mut noted);
        assert_eq!(table.len(), 6_001);
        for number in 0..6_000_u32 {
            let expected = if number % 7 == 3 { vec![3] } else { [3, number % 7].into_iter().collect() };
            let mut found = fired(&mut table, &mut noted, &format!("/{number}"), EventKind::NodeDataChanged);
            found.sort_by_key(|slot| u32::from(*slot != 3));
            assert_eq!(found, expected, "round {round}");
        }
        while table.shrink(|_, _| {}) > 0 {}
        assert_eq!((table.len(), table.watches.len(), table.paths.len()), (1, 1, 1));
        table.remove_some(3, usize::MAX, &mut noted);
        assert!(table.is_empty() && noted.0.is_empty());
        assert_eq!((0..7).map(|slot| table.count_of(slot)).sum::<usize>(), 0);
    }
}

#[test]
fn remove_watches_takes_the_modes_of_its_kind() {
    let (mut table, mut noted) = (WatchTable::default(), RecordedInterests::default());
    let all = Modes::ALL;
    for (kind, left) in [
        (WatcherKind::Children, all.without(Modes::CHILD)),
        (WatcherKind::Data, all.without(Modes::DATA)),
        (WatcherKind::Persistent, all.without(Modes::PERSISTENT)),
        (WatcherKind::PersistentRecursive, all.without(Modes::RECURSIVE)),
        (WatcherKind::Any, Modes(0)),
    ] {
        table.add(1, "/a", all, &mut noted);
        assert!(table.remove(1, "/a", Modes::of_kind(kind), &mut noted));
        assert!(!table.remove(1, "/a", Modes::of_kind(kind), &mut noted), "{kind:?} twice");
        assert_eq!(table.of_connection(1).next().map_or(Modes(0), |(_, modes)| modes), left, "{kind:?}");
    }
    assert!(noted.0.is_empty());
}

/// Danger: an index or a chain goes wrong after many additions and removals. The naive table beside it is a map of
/// (path, connection) to modes.
#[test]
fn table_matches_naive_model() {
    let (mut table, mut noted) = (WatchTable::default(), RecordedInterests::default());
    let mut naive = BTreeMap::<(String, u32), u8>::new();
    let mut random = fastrand::Rng::with_seed(1);
    let mut draw = |below: u64| random.u64(..below);
    let paths = ["/", "/a", "/a/b", "/a/b/c", "/b", "/b/c"];
    for _ in 0..50_000 {
        let slot = draw(5) as u32;
        let path = paths[draw(paths.len() as u64) as usize];
        let modes = Modes(1 << draw(4));
        match draw(8) {
            0..3 => {
                table.add(slot, path, modes, &mut noted);
                *naive.entry((path.into(), slot)).or_default() |= modes.0;
            }
            3 => {
                let had = table.remove(slot, path, modes, &mut noted);
                let entry = naive.get_mut(&(path.to_owned(), slot));
                assert_eq!(had, entry.as_ref().is_some_and(|bits| **bits & modes.0 != 0));
                if let Some(bits) = entry {
                    *bits &= !modes.0;
                }
            }
            4 if draw(10) == 0 => {
                table.remove_some(slot, usize::MAX, &mut noted);
                naive.retain(|(_, watcher), _| *watcher != slot);
            }
            _ => {
                let kind = EventKind::from_i32(draw(4) as i32 + 1).unwrap();
                let (concerned, consumed) = match kind {
                    EventKind::NodeCreated | EventKind::NodeDataChanged => (1 | 4 | 8, 1),
                    EventKind::NodeDeleted => (15, 3),
                    EventKind::NodeChildrenChanged => (2 | 4, 2),
                };
                let mut expected = BTreeSet::new();
                for ((watched, watcher), bits) in &mut naive {
                    let below = path.starts_with(&format!("{}/", watched.trim_end_matches('/')));
                    let recursive = below && *bits & 8 != 0 && kind != EventKind::NodeChildrenChanged;
                    if watched == path && *bits & concerned != 0 || recursive {
                        expected.insert(*watcher);
                    }
                    if watched == path {
                        *bits &= !consumed;
                    }
                }
                let found = fired(&mut table, &mut noted, path, kind);
                assert_eq!(found, expected.into_iter().collect::<Vec<_>>(), "{path} {kind:?}");
            }
        }
        (0..draw(3)).for_each(|_| _ = table.shrink(|_, _| {}));
        naive.retain(|_, bits| *bits != 0);
        assert_eq!(table.len(), naive.len());
        let tables = |bits: &u8| usize::from(bits & 13 != 0) + usize::from(bits & 6 != 0);
        assert_eq!(table.apache_count(), naive.values().map(tables).sum::<usize>());
    }
    let watched: BTreeSet<_> = naive.keys().map(|(path, _)| (path.clone(), false)).collect();
    let recursive =
        naive.iter().filter(|(_, bits)| **bits & 8 != 0).map(|((path, _), _)| (path.clone(), true));
    assert_eq!(noted.0, watched.into_iter().chain(recursive).collect());
    // Nothing is left of recursive_counts that broke up.
    (0..5).for_each(|slot| _ = table.remove_some(slot, usize::MAX, &mut noted));
    assert!(noted.0.is_empty() && table.recursive_counts.is_empty() && table.recursive_path_count == 0);
}
