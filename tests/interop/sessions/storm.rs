//! Ten thousand sessions that run out at the same tick.

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    time::{Duration, Instant},
};
use support::{Kind, Server, Settings, naive_log};
use zkfast_storage::segment::{LOG_HEADER, RECORD_OVERHEAD_BYTES, put_record};
use zkfast_wire::{
    Acl, OpCode, SessionId, Txn, TxnHeader, Zxid,
    txn::{CreateTxn, CreateTxnMode},
};

const SESSIONS: i32 = 10_000;

/// Writes a log in which each session owns one ephemeral child of the root. A server that starts from it gives all of them the
/// same deadline.
fn write_sessions(directory: &Path) {
    let (mut log, mut zxid) = (LOG_HEADER.to_vec(), Zxid(0));
    for index in 1..=SESSIONS {
        let (path, mode) = (format!("/{index}").into(), CreateTxnMode::Create { ephemeral: true });
        let create = CreateTxn { path, data: None, acl: vec![Acl::OPEN], parent_cversion: index, mode };
        for (kind, txn) in [
            (OpCode::CreateSession, Txn::CreateSession { timeout_ms: 2000 }),
            (OpCode::Create, Txn::Create(create)),
        ] {
            zxid.0 += 1;
            let (mut transaction, offset) = (Vec::new(), log.len());
            txn.encode_record(
                &TxnHeader { session: SessionId(index.into()), cxid: 1, zxid, time_ms: 1, kind },
                &mut transaction,
            );
            log.resize(offset + transaction.len() + RECORD_OVERHEAD_BYTES, 0);
            put_record(&mut log[offset..], &transaction);
        }
    }
    fs::write(directory.join("log.1"), log).expect("a log");
}

/// Danger: thousands of expiries are one piece of work, and whoever else is connected waits until it is done, so long
/// perhaps that he expires too (S6, ZOOKEEPER-1669).
#[test]
fn ten_thousand_expiries_do_not_block_other_clients() {
    let home = support::directory();
    let (settings, directory) =
        (Settings { tick_ms: 1_000, ..Settings::default() }, home.path().join("data/version-2"));
    Server::start(Kind::Zkfast, home.path(), &settings).kill();
    write_sessions(&directory);
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let mut living = server.client(20_000);

    let deadline = Instant::now() + support::DEADLINE;
    let (mut slowest, mut seen) = (Duration::ZERO, BTreeSet::new());
    while !seen.contains(&0) {
        let begun = Instant::now();
        // The root's other child is /zookeeper.
        seen.insert(living.set("/", b"alive", -1).expect("a set").num_children - 1);
        slowest = slowest.max(begun.elapsed());
        assert!(Instant::now() < deadline, "{:?} ephemerals of dead sessions are left", seen.first());
    }
    server.stop();

    // The transactions of one turn have the same time, and clients are served between turns. In a transaction's header, the
    // time begins at byte 20 and the type at byte 28.
    let mut expiries = naive_log::read_all(&directory);
    expiries.retain(|record| record.transaction[28..32] == (-11_i32).to_be_bytes());
    assert_eq!(expiries.len(), SESSIONS as usize);
    let turns = expiries.chunk_by(|one, next| one.transaction[20..28] == next.transaction[20..28]);
    let largest = turns.map(<[_]>::len).max().expect("a turn");
    assert!(largest <= expiries.len() / 2, "{largest} sessions expired in one turn");
    if support::skip::measures("a client's latency during the expiries") {
        assert!(slowest < Duration::from_secs(2), "a set took {slowest:?} beside the expiries");
        assert!(seen.len() >= 6, "the others were let through at {seen:?} only");
    }
}
