//! The round trips of the commands on subtrees, counted by a proxy.

use super::Bench;
use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    thread,
    time::Duration,
};
use support::{Kind, Ran, Settings, client};
use zkfast_wire::{Acl, OpCode};

/// A client that has sent nothing for this long is waiting. A longer stall can only raise the count.
const QUIET: Duration = Duration::from_millis(10);

fn read_frame(stream: &mut TcpStream, frames: &mut Vec<u8>) -> io::Result<()> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    frames.extend(length);
    stream.take(u32::from_be_bytes(length).into()).read_to_end(frames).map(drop)
}

/// Holds the requests of one connection until the client waits, and then passes them and their replies.
/// Returns how often it did so. `before_round` gets the requests first.
fn relay(
    listener: &TcpListener,
    server: SocketAddr,
    mut before_round: impl FnMut(&[u8]),
) -> io::Result<usize> {
    let (mut near, mut far, mut rounds) = (listener.accept()?.0, TcpStream::connect(server)?, 0);
    [&near, &far].into_iter().try_for_each(|stream| stream.set_nodelay(true))?;
    while near.peek(&mut [0]).is_ok_and(|count| count > 0) {
        let (mut requests, mut replies, mut count) = (Vec::new(), Vec::new(), 0);
        loop {
            read_frame(&mut near, &mut requests)?;
            count += 1;
            near.set_read_timeout(Some(QUIET))?;
            let has_more = near.peek(&mut [0]).is_ok_and(|count| count > 0);
            near.set_read_timeout(None)?;
            if !has_more {
                break;
            }
        }
        before_round(&requests);
        let mut sender = far.try_clone()?;
        thread::scope(|scope| {
            scope.spawn(move || sender.write_all(&requests));
            (0..count).try_for_each(|_| read_frame(&mut far, &mut replies))
        })?;
        near.write_all(&replies)?;
        rounds += 1;
    }
    Ok(rounds)
}

/// Runs one command through [`relay`]. Returns its round trips, with those of the session's start and end.
fn run_relayed(bench: &Bench, words: &str, before_round: impl FnMut(&[u8]) + Send) -> (Ran, usize) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let (address, server) = (listener.local_addr().expect("an address"), bench.server.address);
    thread::scope(|scope| {
        let rounds = scope.spawn(|| relay(&listener, server, before_round));
        let ran = bench.run(&format!("-server {address} {words}"));
        // Ends the relay if the command has not connected.
        drop(TcpStream::connect(address));
        (ran, rounds.join().expect("the relay").expect("its connections"))
    })
}

pub(super) fn bench_with_extensions(is_on: bool) -> Bench {
    let lines = format!("forceSync=no\nmaxSessionTimeout=600000\nkeeperExtensions={is_on}");
    Bench::of(Kind::Zkfast, &Settings::with(&[&lines]))
}

fn create_all(bench: &Bench, paths: &[String]) {
    let create = |path: &String| (OpCode::Create, client::create(path, Some(b"value"), &[Acl::OPEN], 0));
    let mut app = bench.server.client(600_000);
    app.call_all(paths.iter().map(create));
    app.close();
}

/// Runs each command on the tree of `paths`, with and without Keeper's operations.
fn check(paths: &[String], round_trips_max: usize) {
    let mut counts = Vec::new();
    for has_extensions in [true, false] {
        let bench = bench_with_extensions(has_extensions);
        create_all(&bench, paths);
        // Some commands need two passes, or two requests in turn for each level.
        for (words, lines, passes) in [
            ("export /t", paths.len() + 2, 1),
            ("ls -R /t", paths.len(), 1),
            ("ls -R -w /t", paths.len(), 1),
            ("tree /t", paths.len(), 1),
            ("du -d 0 /t", 1, 1),
            ("find /t -data value", paths.len(), 1),
            ("setAcl -R /t world:anyone:cdrwa", 0, 2),
            ("deleteall /t -b 100", 0, 1),
        ] {
            let (ran, count) = run_relayed(&bench, words, |_| {});
            assert_eq!(ran.ok().lines().count(), lines, "{words}");
            counts.push((words, count, passes * round_trips_max));
        }
        assert_eq!(bench.run("ls /").ok(), "[zookeeper]\n");
    }
    println!("{counts:?}");
    assert!(counts.iter().all(|(_, count, count_max)| count <= count_max), "{counts:?}");
}

/// 3,001 znodes, shaped like `/brokers/topics/T/partitions/N/state`.
fn topics() -> Vec<String> {
    let mut paths = vec!["/t".to_owned()];
    for topic in 0..375 {
        paths.extend([format!("/t/{topic}"), format!("/t/{topic}/partitions")]);
        for partition in (0..3).map(|number| format!("/t/{topic}/partitions/{number}")) {
            paths.extend([partition.clone(), partition + "/state"]);
        }
    }
    paths
}

/// Danger: a command waits for a round trip at each parent.
#[test]
fn tree_like_kafkas_needs_few_round_trips() {
    check(&topics(), 40);
}

/// Danger: the window stays small among siblings.
#[test]
fn flat_tree_needs_few_round_trips() {
    let children = (0..3000).map(|number| format!("/t/{number}"));
    check(&Vec::from_iter(["/t".to_owned()].into_iter().chain(children)), 40);
}

/// Danger: deep branches are read one after another.
#[test]
fn deep_tree_needs_one_round_trip_for_each_level() {
    const LEVELS: usize = 50;
    let chain = |number| (0..LEVELS).map(move |level| format!("/t/{number}{}", "/x".repeat(level)));
    check(&Vec::from_iter(["/t".to_owned()].into_iter().chain((0..20).flat_map(chain))), LEVELS + 30);
}

/// Danger: the walk's memory holds only a few of the branches, and each few take a round trip for each level.
#[test]
fn large_deep_tree_is_read_with_its_branches_side_by_side() {
    const LEVELS: usize = 40;
    let chain = |number| (0..LEVELS).map(move |level| format!("/t/{number:03000}{}", "/x".repeat(level)));
    let paths = Vec::from_iter(["/t".to_owned()].into_iter().chain((0..150).flat_map(chain)));
    let bench = bench_with_extensions(false);
    create_all(&bench, &paths);
    let (ran, count) = run_relayed(&bench, "du -d 0 /t", |_| {});
    assert_eq!(ran.ok(), format!("{}\t{}\t/t\n", 5 * paths.len(), paths.len()));
    println!("{count}");
    assert!(count <= LEVELS + 25, "{count}");
}

/// Danger: `find -delete` waits for each small batch.
#[test]
fn find_deletes_with_several_batches_in_flight() {
    let bench = bench_with_extensions(true);
    create_all(&bench, &topics());
    let (ran, count) = run_relayed(&bench, "find /t -type persistent -delete", |_| {});
    assert_eq!(ran.ok().lines().count(), topics().len());
    println!("{count}");
    assert!(count <= 60, "{count}");
}

/// Danger: a znode that is already gone fails its batch, and so the later batches with its ancestors.
#[test]
fn deleteall_survives_a_znode_that_disappears_before_its_batch() {
    let bench = bench_with_extensions(false);
    bench.script("create -p /t/a/b/c/1\ncreate /t/a/b/c/2\ncreate /t/a/b/c/3").ok();
    let mut app = bench.server.client(600_000);
    let (ran, _) = run_relayed(&bench, "deleteall /t -b 2", |requests| {
        if requests[8..12] == (OpCode::Multi as i32).to_be_bytes() {
            let _ = app.delete("/t/a/b/c/3", -1);
        }
    });
    assert_eq!((ran.ok(), bench.run("ls /").ok()), (String::new(), "[zookeeper]\n".to_owned()));
}
