//! Migrations, upgrades and recoveries while nobody writes. The clients only hold a lock and a watch.

use crate::{LONG_SESSION_MS, SHORT_SESSION, SHORT_SESSION_MS};
use std::{fs, time::Instant};
use support::{
    Client, Handshake, Kind, Refusal, Server, await_ok, client,
    cluster::{Cluster, Shape},
    script,
};
use zkfast_wire::{OpCode, Xid, Zxid};

const EPHEMERAL: i32 = 1;
const DATA_CHANGED: i32 = 3;

/// A client whose session has the ephemeral `/lock`, and a watch on `/config`.
pub struct IdleHolder(Client);

impl IdleHolder {
    pub fn new(cluster: &Cluster) -> Self {
        let mut client = cluster.server(cluster.leader()).client(LONG_SESSION_MS);
        client.create("/config", b"", 0).expect("a znode");
        client.create("/lock", b"", EPHEMERAL).expect("the lock");
        client.get("/config", true).expect("a watch");
        Self(client)
    }

    /// Resumes the session on this server, and restores its watch.
    fn move_to(&mut self, cluster: &Cluster, index: usize) {
        let ticket = self.0.ticket();
        self.0 = cluster.resume(index, &ticket).expect("the session is alive");
        if ticket.last_zxid.counter() == 0 {
            // The start of an epoch names the same state as the last transaction before it.
            self.0.last_zxid = Zxid::ZERO;
        }
        let watches = client::set_watches(ticket.last_zxid, [&["/config".to_owned()], &[], &[]]);
        self.0.submit_as(Xid::SET_WATCHES, OpCode::SetWatches.to_i32(), &watches);
        self.0.flush().expect("an open connection");
        self.0.reply(Xid::SET_WATCHES.0).expect("the watch");
    }

    /// Reconnects to the leader if the connection is closed, and checks the lock.
    pub fn check(&mut self, cluster: &Cluster) {
        cluster.await_all();
        self.0.submit_as(Xid::PING, OpCode::Ping.to_i32(), &[]);
        if self.0.flush().is_err() || self.0.next().is_none() {
            self.move_to(cluster, cluster.leader());
        }
        assert_eq!(self.0.exists("/lock", false).map(|stat| stat.ephemeral_owner), Ok(self.0.session));
        assert_eq!(self.0.events, []);
    }

    /// The first write since the start fires the watch.
    pub fn finish(mut self, cluster: &Cluster) {
        self.check(cluster);
        cluster.server(cluster.leader()).client(LONG_SESSION_MS).set("/config", b"new", -1).expect("a write");
        assert_eq!(self.0.event(), (DATA_CHANGED, "/config".to_owned()));
    }
}

fn restart_as(cluster: &mut Cluster, index: usize, kind: Kind) {
    cluster.stop(index);
    cluster.leader();
    cluster.become_kind(index, kind);
    cluster.join(index);
}

/// C6. Danger: an Apache leader replies with the start of its epoch, and no zkfast server accepts that zxid.
#[test]
#[ignore = "needs java"]
fn idle_lock_survives_a_migration_and_a_rollback() {
    let mut cluster = Cluster::start(&[Kind::Apache; 3], Shape::default());
    let mut holder = IdleHolder::new(&cluster);
    let first = cluster.leader();
    restart_as(&mut cluster, first, Kind::Apache);
    holder.check(&cluster);
    assert_eq!(holder.0.last_zxid.counter(), 0, "the client has seen the start of an epoch");
    for kind in [Kind::under_test(), Kind::Apache] {
        let leader = cluster.leader();
        for index in [leader + 1, leader + 2, leader].map(|index| index % 3) {
            restart_as(&mut cluster, index, kind);
            holder.check(&cluster);
        }
    }
    holder.finish(&cluster);
}

/// Danger: only a leader counts its epoch, or a server accepts a client from an epoch that it has not joined.
#[test]
fn follower_accepts_the_start_of_its_epoch_and_nothing_later() {
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::default());
    let mut holder = IdleHolder::new(&cluster);
    let first = cluster.leader();
    restart_as(&mut cluster, first, Kind::Zkfast);
    let epoch = fs::read_to_string(cluster.data_dir(first).join("version-2/currentEpoch")).expect("a file");
    let start = epoch.trim().parse::<i64>().expect("an epoch") << 32;
    for later in [start + 1, start + (1 << 32)] {
        let ahead = Handshake { last_zxid: Zxid(later), ..holder.0.ticket() };
        assert_eq!(Client::handshake(cluster.address(first), &ahead).err(), Some(Refusal::Closed));
    }
    holder.0.last_zxid = Zxid(start);
    holder.move_to(&cluster, first);
    holder.finish(&cluster);
}

fn wipe(cluster: &Cluster, index: usize) {
    fs::remove_dir_all(cluster.data_dir(index).join("version-2")).expect("a directory");
}

#[test]
fn idle_lock_survives_a_power_failure_a_new_disk_and_an_accepted_loss() {
    let mut cluster = Cluster::start(&[Kind::Zkfast; 3], Shape::default());
    let mut holder = IdleHolder::new(&cluster);
    (0..3).for_each(|index| cluster.kill(index));
    cluster.join_all(0..3);
    holder.check(&cluster);

    let leader = cluster.leader();
    cluster.kill(leader);
    wipe(&cluster, leader);
    cluster.join(leader);
    holder.check(&cluster);

    (0..3).for_each(|index| cluster.kill(index));
    wipe(&cluster, 1);
    (0..2).for_each(|index| cluster.launch(index));
    cluster.server(1).await_log(&["accept-loss` on server 2"]);
    script::run(support::zkfast(&["members", "accept-loss"]).arg(cluster.zoo_cfg(1))).ok();
    holder.finish(&cluster);
}

/// Danger: a client of a rebuilt ensemble is refused for ever; or a session that is alive is ended or moved
/// by a server that lags, or that has lost its data and its server lines.
#[test]
fn client_that_is_ahead_expires_only_if_its_session_is_gone() {
    const EXPIRES: &str = "expireClientsAhead=true";
    let cluster = Cluster::start_led_by_last(&[Kind::Zkfast; 3], Shape::with(&[EXPIRES]));
    let stray = Server::under_test(&[EXPIRES]);
    let sole_voter = Cluster::start(&[Kind::Zkfast], Shape::with(&["standaloneEnabled=false", EXPIRES]));
    let by_default = Server::under_test(&[]);
    let mut holder = IdleHolder::new(&cluster);
    let ahead = |client: &Client| Handshake {
        last_zxid: Zxid(client.last_zxid.0 + 1_000_000),
        timeout_ms: SHORT_SESSION_MS,
        ..client.ticket()
    };
    let alive = ahead(&holder.0);
    // No member has ever had this session.
    let gone = Handshake { last_zxid: alive.last_zxid, ..ahead(&stray.client(LONG_SESSION_MS)) };
    let members = [cluster.leader(), cluster.follower()].map(|index| cluster.address(index));
    let check_refusals = || {
        let of_standalone = Handshake { last_zxid: Zxid(9), password: gone.password.clone(), ..gone };
        assert_eq!(Client::handshake(by_default.address, &of_standalone).err(), Some(Refusal::Closed));
        for address in [members[0], members[1], stray.address, sole_voter.address(0)] {
            assert_eq!(Client::handshake(address, &alive).err(), Some(Refusal::Closed));
        }
    };
    let begun = Instant::now();
    await_ok("the client is sent 'expired'", || {
        check_refusals();
        let replies = members.map(|address| Client::handshake(address, &gone).err());
        let expired = replies.iter().filter(|reply| **reply == Some(Refusal::Expired)).count();
        assert!(expired == 0 || begun.elapsed() > SHORT_SESSION * 9 / 10, "before its timeout");
        if expired == members.len() { Ok(()) } else { Err(replies) }
    });
    check_refusals();
    by_default.await_log(&["it has seen zxid 0x9", EXPIRES]);
    holder.0.set("/lock", b"", -1).expect("the session has not moved");
}
