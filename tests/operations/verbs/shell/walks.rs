//! The client's walk and deletion of a subtree, on random trees and with little memory.

use super::round_trips::bench_with_extensions;
use std::collections::BTreeMap;
use support::{Dice, client};
use zkfast_client::{Client, ClientOptions, SubtreeDeletion, Walk, WalkOptions, path};
use zkfast_wire::{Acl, OpCode};

/// The data of each znode, by the names of its path. That is the order of the visits.
type Tree = BTreeMap<Vec<String>, Vec<u8>>;

fn path_of(names: &[String]) -> String {
    format!("/{}", names.join("/"))
}

/// Has wide parents, deep branches and some large values.
fn random_tree(dice: &mut Dice) -> Tree {
    let mut nodes = vec![vec!["t".to_owned()]];
    for number in 0..1500 {
        let parent = match dice.below(3) {
            0 => dice.below(nodes.len().min(4)),
            1 => nodes.len() - 1,
            _ => dice.below(nodes.len()),
        };
        nodes.push([&nodes[parent][..], &[format!("{}-{number}", dice.below(100))]].concat());
    }
    nodes.into_iter().map(|names| (names, vec![7; if dice.one_in(100) { 60_000 } else { 3 }])).collect()
}

fn check_walk(client: &mut Client, tree: &Tree, dice: &mut Dice, context: &str) {
    let depth_max = dice.one_in(3).then(|| dice.below(6));
    let options = WalkOptions { data: !dice.one_in(3), acl: dice.one_in(2), depth_max, watch: false };
    let mut walk = Walk::without_names("/t", options.clone());
    let mut skipped: Option<&[String]> = None;
    for (names, data) in tree {
        let depth = names.len() - 1;
        if depth_max.is_some_and(|max| depth > max) || skipped.is_some_and(|top| names.starts_with(top)) {
            continue;
        }
        let visit = walk.next(client).expect(context);
        let later = tree.range(names.clone()..).find(|(other, _)| !other.starts_with(names));
        let is_last = later.is_none_or(|(other, _)| other.len() < names.len());
        assert_eq!((&visit.path, visit.depth, visit.is_last), (&path_of(names), depth, is_last), "{context}");
        let node = visit.node.as_ref().expect(context);
        assert_eq!(node.stat.data_length as usize, data.len(), "{context}");
        assert!(node.data.as_ref() == options.data.then_some(data), "{context}");
        assert_eq!(node.acl.len(), usize::from(options.acl), "{context}");
        if let Some(name) = walk.child_name(&visit, 0) {
            let first = tree.range(names.clone()..).nth(1).map(|(child, _)| path_of(child));
            assert_eq!(Some(path::child(&visit.path, &name)), first, "{context}");
        }
        if depth > 1 && dice.one_in(30) {
            walk.skip_children(&visit);
            skipped = Some(names);
        }
    }
    assert_eq!(walk.next(client), None, "{context}");
}

/// Danger: reading ahead loses, repeats or reorders znodes when replies are dropped, lists come in pages, or
/// the caller skips a subtree.
#[test]
fn walk_visits_a_random_tree_in_order_with_any_memory() {
    let seed = Dice::seed();
    let dice = &mut Dice::new(seed);
    for has_extensions in [true, false] {
        let (bench, tree) = (bench_with_extensions(has_extensions), random_tree(dice));
        let creates =
            tree.iter().map(|(names, data)| client::create(&path_of(names), Some(data), &[Acl::OPEN], 0));
        bench.server.client(600_000).call_all(creates.map(|body| (OpCode::Create, body)));
        let servers = bench.server.address.to_string().parse().expect("an address");
        let mut client = Client::connect(servers, ClientOptions::default()).expect("a session");
        client.enable_keeper_operations();
        for page_bytes in [usize::MAX, 1 << 20, 500] {
            client.set_page_bytes(page_bytes);
            let context = format!("seed {seed}, pages of {page_bytes} bytes");
            (0..4).for_each(|_| check_walk(&mut client, &tree, dice, &context));
        }
        let (mut deletion, mut deleted) = (SubtreeDeletion::of_root("/t", 7, 400), 0);
        while let Some(step) = deletion.step(&mut client) {
            assert_eq!(step.failure, None, "seed {seed}");
            deleted += step.deleted;
        }
        assert_eq!(deleted, tree.len(), "seed {seed}");
    }
}

/// Danger: `setAcl -R` lists a znode before its new ACL allows that, or stops at a refused change.
#[test]
fn recursive_acl_is_set_before_each_list_and_below_a_refusal() {
    let bench = bench_with_extensions(true);
    let tree = "create -p /t/hidden/a/b\ncreate -p /t/fixed/c\nsetAcl /t/hidden/a world:anyone:a\n\
                setAcl /t/hidden world:anyone:a\nsetAcl /t/fixed world:anyone:r";
    bench.script(tree).ok();
    bench.run("setAcl -R /t world:anyone:ra").fails(1, "/t/fixed");
    let acls = bench.script("getAcl /t/hidden/a/b\ngetAcl /t/fixed/c\ngetAcl /t/fixed").ok();
    assert_eq!(Vec::from_iter(acls.lines().skip(1).step_by(2)), [": ra", ": ra", ": r"]);
}
