//! Seeded mixes of well-behaved clients beside a growing tree, in a memory cgroup, alone and with offenders.
//!
//! `ZKFAST_SEED` selects the mix. With `ZKFAST_SCENES=full`, each test plays five seeds with each number of cores.

use super::{
    MIB, SHORTAGE, assert_nobody_was_hurt, create_many, create_when_there_is_room, pipeline,
    replies::{self, Read},
    tunnel::Tunnel,
};
use crate::busy_machine::{LONG_SESSION_MS, anonymous_peak_kib, long_sessions, metric};
use std::{
    io::Write,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::Duration,
};
use support::{
    Client, Container, Dice, Kind, Server, Settings,
    authority::{self, Authority},
    await_that, client,
};
use zkfast_wire::{ErrorCode, OpCode};

const CORES: [u32; 3] = [2, 8, 16];
const LIMIT_MIB: u64 = 256;
const VALUES: usize = 60;
const VALUE_BYTES: usize = 400_000;

/// A request waits for memory for about 1/3 of this.
const TIMEOUT_MS: i32 = 30_000;

#[derive(Clone, Copy, Debug)]
enum Habit {
    Idle,
    Slow,
    Pausing,
    Watching,
    Batches,
    Writing,
    /// Pipelines every kind and size of read.
    Browsing,
    /// Leaves a burst of watch events unread for a while.
    Notified,
}

const HABITS: [Habit; 8] = [
    Habit::Idle,
    Habit::Slow,
    Habit::Pausing,
    Habit::Watching,
    Habit::Batches,
    Habit::Writing,
    Habit::Browsing,
    Habit::Notified,
];

fn get(dice: &mut Dice) -> Vec<u8> {
    client::path_watch(&format!("/n{}", dice.below(VALUES)), false)
}

fn batch(dice: &mut Dice, values: usize) -> Vec<u8> {
    client::multi(&Vec::from_iter((0..values).map(|_| (OpCode::GetData, get(dice)))))
}

/// Creates a znode with a long path and a persistent watch. Returns a multi that causes `events` events of about 1 kB.
fn burst(client: &mut Client, events: usize) -> Vec<u8> {
    let path = create_when_there_is_room(client, &format!("/{:01000}", 0), b"");
    client.call(OpCode::AddWatch, &client::path_version(&path, 0)).expect("a watch");
    client::multi(&vec![(OpCode::SetData, client::set(&path, None, -1)); events])
}

/// Runs until `is_over`. Panics if a request fails or the connection is closed.
fn behave(mut client: Client, habit: Habit, reads: &[Read], mut dice: Dice, is_over: &AtomicBool) {
    // Sleeps because being slow is the behaviour under test.
    let pause = |ms: usize| thread::sleep(Duration::from_millis(ms as u64));
    let session = client.session;
    if let Habit::Watching = habit {
        let watch = |number| client::path_watch(&format!("/{session}-{number}"), true);
        pipeline(&mut client, (OpCode::Exists, ErrorCode::NO_NODE), 10_000 + dice.below(20_000), watch);
    }
    let ephemerals = matches!(habit, Habit::Browsing).then(|| replies::of_ephemerals(&mut client, &mut dice));
    loop {
        match habit {
            Habit::Notified => {
                let events = 1 << dice.below(10);
                let body = burst(&mut client, events);
                let xid = client.submit(OpCode::Multi, &body);
                client.flush().expect("an open connection");
                pause(1000 + dice.below(1000));
                (0..events).for_each(|_| _ = client.event());
                client.reply(xid).expect("a multi");
            }
            Habit::Idle | Habit::Watching => {}
            Habit::Slow | Habit::Pausing => {
                let xids = [(); 6].map(|()| client.submit(OpCode::GetData, &get(&mut dice)));
                client.flush().expect("an open connection");
                pause(if let Habit::Pausing = habit { 3000 + dice.below(1000) } else { 0 });
                for xid in xids {
                    assert!(client.reply(xid).expect("a value").len() > VALUE_BYTES);
                    pause(dice.below(400));
                }
            }
            Habit::Browsing => {
                let mut reads = Vec::from_iter(reads.iter().chain(&ephemerals));
                reads.sort_by_cached_key(|_| dice.next());
                let xids = Vec::from_iter(reads.iter().map(|read| read.submit(&mut client)));
                client.flush().expect("an open connection");
                pause(1000 + dice.below(1000));
                reads.iter().zip(xids).for_each(|(read, xid)| read.check(&mut client, xid));
            }
            Habit::Batches => {
                let values = 1 + dice.below(8);
                assert!(
                    client.call(OpCode::MultiRead, &batch(&mut dice, values)).expect("a batch").len()
                        > values * VALUE_BYTES
                );
            }
            Habit::Writing => {
                _ = client
                    .set(&format!("/n{}", dice.below(VALUES)), &vec![8; VALUE_BYTES], -1)
                    .expect("a set")
            }
        }
        let is_last = is_over.load(Relaxed);
        client.ping();
        if is_last {
            return;
        }
        pause(dice.below(500));
    }
}

/// The seeds and numbers of cores to play. A short run has one seed, and only the numbers in `short`.
fn rounds(short: &[u32]) -> impl Iterator<Item = (u64, u32)> {
    let (seeds, cores) = if support::is_full_size() { (5, &CORES[..]) } else { (1, short) };
    (0..seeds)
        .flat_map(move |round| cores.iter().map(move |cores| (Dice::seed().wrapping_add(round), *cores)))
}

/// Runs `meanwhile` and grows the tree beside 18 well-behaved clients. `check` gets the peak memory in percent of the limit.
fn play(
    (seed, cores): (u64, u32),
    meanwhile: impl FnOnce(&Server, &mut Dice, &[Read]) + Send,
    check: impl FnOnce(&Server, u64),
) {
    println!("seed {seed}, {cores} cores");
    let (mut dice, container) = (Dice::new(seed ^ u64::from(cores) << 32), Container::new(LIMIT_MIB));
    let (home, port) = (support::directory(), support::server::free_port());
    let authority = Authority::new(home.path());
    authority.issue("server", "/CN=localhost", authority::SERVER);
    let lines = vec![
        format!("secureClientPort={port}\nsecureClientPortAddress=127.0.0.1\nssl.clientAuth=none"),
        format!("ssl.keyStore.location={}", authority.path("server.pem").display()),
    ];
    let launcher = container.launcher();
    let settings = Settings { cores, lines, launcher, has_default_files: true, ..Settings::default() };
    let server = Server::start(Kind::Zkfast, home.path(), &long_sessions(settings));
    let tunnel = Tunnel::open(([127, 0, 0, 1], port).into(), &authority, None);
    let mut writer = server.client(TIMEOUT_MS);
    create_many(&mut writer, VALUES, VALUE_BYTES);
    let reads = &replies::of_every_kind_and_size(&mut writer, &mut dice);
    let (is_over, mut socket_bytes) = (&AtomicBool::new(false), 0);
    thread::scope(|scope| {
        for number in 0..18 {
            let habit = HABITS[if number < 2 * HABITS.len() { number / 2 } else { dice.below(HABITS.len()) }];
            let client = Client::connect([server.address, tunnel.address][number % 2], TIMEOUT_MS);
            println!("session {}: {habit:?}", client.session);
            let dice = Dice::new(dice.next());
            scope.spawn(move || behave(client, habit, reads, dice, is_over));
        }
        let growth = scope.spawn(|| {
            // Each core takes 2.5 MiB.
            for _ in 0..45 - cores * 5 / 2 {
                create_when_there_is_room(&mut writer, "/filler-", &vec![7; 1_000_000]);
                socket_bytes = socket_bytes.max(metric(&server, "zk_memory_socket_bytes"));
            }
        });
        let outcomes = [scope.spawn(|| meanwhile(&server, &mut dice, reads)).join(), growth.join()];
        is_over.store(true, Relaxed);
        assert!(outcomes.iter().all(Result::is_ok), "seed {seed}, {cores} cores");
    });
    let percent = (anonymous_peak_kib(&server) * 1024 + socket_bytes) * 100 / (LIMIT_MIB * MIB);
    println!("the peak was {percent} % of the limit");
    check(&server, percent);
}

#[test]
#[ignore = "needs openssl, root"]
fn well_behaved_clients_are_not_hurt_below_70_percent() {
    for round in rounds(&[2, 16]) {
        play(
            round,
            |_, _, _| {},
            |server, percent| {
                assert!(percent > 30, "the load is too small: {percent} %");
                assert_nobody_was_hurt(server);
            },
        );
    }
}

/// Together the offenders ask for several times the limit.
fn offend(server: &Server, dice: &mut Dice, reads: &[Read]) {
    let mut offenders: Vec<Client> = (0..60).map(|_| server.client(LONG_SESSION_MS)).collect();
    let mut leakers = offenders.split_off(58);
    for (number, offender) in offenders.iter_mut().enumerate() {
        let mut unsent = 0;
        if number < 12 || dice.one_in(4) {
            let values = 30 + dice.below(30);
            offender.submit(OpCode::MultiRead, &batch(dice, values));
        } else if dice.one_in(8) {
            let read = replies::of_ephemerals(offender, dice);
            (0..100).for_each(|_| _ = read.submit(offender));
        } else if dice.one_in(2) {
            let read = &reads[dice.below(reads.len())];
            (0..100).for_each(|_| _ = read.submit(offender));
        } else if dice.one_in(2) {
            (0..100).for_each(|_| _ = offender.submit(OpCode::GetData, &get(dice)));
        } else {
            offender.submit(OpCode::SetData, &client::set("/", Some(&vec![7; 1_000_000]), -1));
            unsent = 950_000;
        }
        let bytes = offender.take_submitted();
        offender.stream().write_all(&bytes[..bytes.len() - unsent]).expect("the sockets take this much");
    }
    server.await_log(&[SHORTAGE]);
    for leaker in &mut leakers {
        let watches = crate::bad_input::leak(leaker, 100_000, 8000);
        assert!(watches < 30_000, "{watches} watches");
        server.await_log(&["Closing", &leaker.session.to_string(), SHORTAGE]);
    }
    drop(offenders);
    await_that("the leaked watches are gone", || metric(server, "zk_memory_watch_bytes") < 30 * MIB);
}

#[test]
#[ignore = "needs openssl, root"]
fn offenders_pay_and_the_others_keep_their_connections() {
    for round in rounds(&[8]) {
        play(round, offend, |server, _| {
            assert!(anonymous_peak_kib(server) < LIMIT_MIB << 10, "{} KiB", anonymous_peak_kib(server));
            server.client(TIMEOUT_MS).get("/n0", false).expect("the server has survived");
        });
    }
}
