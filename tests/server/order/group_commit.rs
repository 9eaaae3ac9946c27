//! Reads between the pipelined writes of a session do not keep those writes from sharing a flush of the log.

use crate::busy_machine::{LONG_SESSION_MS, long_sessions, metric};
use support::{Kind, Server, Settings, await_ok, client};
use zkfast_wire::{Acl, Decoder, OpCode};

/// A server whose flushes take at least 50 ms. On a fast disk, any server may flush each write before it has
/// the next one.
fn with_slow_disk() -> Server {
    // Apache may need seconds to receive 2,000 requests on a busy machine, and flushes all that time.
    let delay_ms = if Kind::under_test() == Kind::Apache { 300 } else { 50 };
    let strace = format!(
        "strace -D -f --seccomp-bpf -o /dev/null -e trace=pwrite64,fdatasync \
         -e inject=pwrite64,fdatasync:delay_enter={delay_ms}ms"
    );
    let launcher = strace.split(' ').map(String::from).collect();
    // strace cannot delay what goes through io_uring.
    let settings = Settings { launcher, ..Settings::with(&["txnLogWriter=threads"]) };
    Server::fresh(Kind::under_test(), &long_sessions(settings))
}

/// The number of flushes of the log during `load`.
fn count_flushes(server: &Server, load: impl FnOnce()) -> u64 {
    let count = || metric(server, "zk_cnt_fsynctime");
    let before = count();
    assert!(before > 0, "the server counts its flushes");
    load();
    count() - before
}

/// Repeats an attempt until it needs at most `limit` flushes. A busy machine can only raise the number, and a
/// server that flushes each write exceeds the limit in every attempt.
#[track_caller]
fn assert_flushes_at_most(limit: u64, mut attempt: impl FnMut() -> u64) {
    await_ok(&format!("the writes share at most {limit} flushes"), || {
        let flushes = attempt();
        println!("{flushes} flushes");
        if flushes <= limit { Ok(()) } else { Err(flushes) }
    });
}

/// Danger: each create waits for the list before it, so the contenders of a lock that share a session take a
/// flush each.
#[test]
#[ignore = "needs strace"]
fn creates_between_long_lists_share_flushes() {
    const WAITING: usize = 400;
    const EPHEMERAL_SEQUENTIAL: i32 = 3;
    let server = with_slow_disk();
    server.client(LONG_SESSION_MS).create("/lock", b"", 0).expect("a node");
    // Curator names its lock nodes like this.
    let name = "/lock/_c_01234567-89ab-cdef-0123-456789abcdef-lock-";
    let create = client::create(name, Some(b""), &[Acl::OPEN], EPHEMERAL_SEQUENTIAL);
    let list = client::path_watch("/lock", false);
    assert_flushes_at_most(40, || {
        let mut client = server.client(LONG_SESSION_MS);
        client.call_all([(OpCode::Create, &create); WAITING]);
        let pairs = [(); 200]
            .map(|()| (client.submit(OpCode::Create, &create), client.submit(OpCode::GetChildren, &list)));
        let flushes = count_flushes(&server, || {
            client.flush().expect("an open connection");
            for (children, (create, list)) in (WAITING + 1..).zip(pairs) {
                client.reply(create).expect("a create");
                let names = client.reply(list).expect("a list");
                assert_eq!(Decoder::new(&names).count(4, "names"), Ok(Some(children)));
            }
        });
        client.close();
        flushes
    });
}

/// Danger: the order is kept by making every write wait for the reads before it, which ends group commit.
#[test]
#[ignore = "needs strace"]
fn sets_between_small_gets_share_flushes() {
    let server = with_slow_disk();
    let mut client = server.client(LONG_SESSION_MS);
    client.create("/small", b"", 0).expect("a node");
    let (get, set) = (client::path_watch("/small", false), client::set("/small", Some(b"value"), -1));
    assert_flushes_at_most(20, || {
        let first = client.exists("/small", false).expect("a node").version;
        let pairs = [(); 1_000]
            .map(|()| (client.submit(OpCode::GetData, &get), client.submit(OpCode::SetData, &set)));
        count_flushes(&server, || {
            client.flush().expect("an open connection");
            for (version, (get, set)) in (first..).zip(pairs) {
                assert_eq!(client::data_and_stat(&client.reply(get).expect("a get")).1.version, version);
                client.reply(set).expect("a set");
            }
        })
    });
}

/// Danger: so few large multis of one connection are in flight that a bulk load waits for a flush after every
/// fourth. A flush takes at most 1.25 MiB, so these need 16.
#[test]
#[ignore = "needs strace"]
fn pipelined_large_multis_share_flushes() {
    let server = with_slow_disk();
    let mut client = server.client(LONG_SESSION_MS);
    client.create("/value", b"", 0).expect("a node");
    for (parts, value_bytes) in [(50, 1000), (400, 100)] {
        let set = (OpCode::SetData, client::set("/value", Some(&vec![7; value_bytes]), -1));
        let multi = client::multi(&vec![set; parts]);
        assert_flushes_at_most(30, || {
            count_flushes(&server, || client.call_all([(OpCode::Multi, &multi); 400]))
        });
    }
}
