//! Requests above `jute.maxbuffer` that do not close their connection (R1).

use crate::busy_machine::{LONG_SESSION_MS, anonymous_peak_kib, long_sessions, metric};
use support::{Kind, Server, Settings, client};
use zkfast_wire::{ErrorCode, OpCode, Xid, Zxid};

const CREATED: i32 = 1;
const DELETED: i32 = 2;

fn start(lines: &[&str]) -> Server {
    Server::fresh(Kind::Zkfast, &long_sessions(Settings::with(lines)))
}

/// Danger: a client with many watches can never reconnect (ZOOKEEPER-706). Or it and the server wait for each
/// other, because it reads its missed events only after it has sent the whole request.
#[test]
fn large_set_watches_restores_every_watch() {
    let server = start(&[]);
    let mut watcher = server.client(LONG_SESSION_MS);
    let paths = |kind| Vec::from_iter((0..60_000).map(|number| format!("/{kind}{number:0200}")));
    let (gone, awaited) = (paths("gone"), paths("awaited"));
    let before = watcher.submit(OpCode::SetData, &client::set("/", None, -1));
    let request = client::set_watches(Zxid(1), [&gone, &awaited, &[]]);
    watcher.submit_as(Xid::SET_WATCHES, OpCode::SetWatches.to_i32(), &request);
    let after = watcher.submit(OpCode::Exists, &client::path_watch("/", false));
    watcher.flush().expect("an open connection");
    for xid in [before, Xid::SET_WATCHES.0, after] {
        watcher.reply(xid).expect("a reply in its turn");
    }
    assert_eq!(watcher.events.len(), gone.len());
    gone.into_iter().for_each(|path| assert_eq!(watcher.event(), (DELETED, path)));
    for path in awaited.into_iter().rev().step_by(999) {
        watcher.create(&path, b"", 0).expect("a znode");
        assert_eq!(watcher.event(), (CREATED, path));
    }
}

/// Danger: a refused request is buffered, or answered out of turn.
#[test]
fn request_above_the_memory_limit_is_answered_in_its_turn() {
    let server = start(&["answerOversizedRequests=true", "memoryLimit=64m"]);
    let mut writer = server.client(LONG_SESSION_MS);
    let xids = [1, 80 << 20, 1 << 20, 1]
        .map(|bytes| writer.submit(OpCode::SetData, &client::set("/", Some(&vec![7; bytes]), -1)));
    writer.flush().expect("an open connection");
    let refused = Some(ErrorCode::BAD_ARGUMENTS.0);
    assert_eq!(xids.map(|xid| writer.reply(xid).err()), [None, refused, refused, None]);
    assert_eq!(writer.exists("/", false).expect("the root").version, 2);
    assert_eq!(metric(&server, "zk_large_requests_rejected"), 2);
    assert!(anonymous_peak_kib(&server) < 32 << 10);

    // An error code would leave this client without watches, and unaware of it.
    writer.submit_raw(
        &[80 << 20, Xid::SET_WATCHES.0, OpCode::SetWatches.to_i32()].map(i32::to_be_bytes).concat(),
    );
    writer.flush().expect("an open connection");
    assert_eq!(writer.next(), None);
}

#[test]
fn large_set_watches_needs_the_required_authentication() {
    let server = start(&["enforce.auth.enabled=true", "enforce.auth.schemes=digest", "jute.maxbuffer=2000"]);
    let mut stranger = server.client(LONG_SESSION_MS);
    stranger
        .submit(OpCode::SetWatches, &client::set_watches(Zxid(1), [&vec!["/gone".into(); 500], &[], &[]]));
    stranger.flush().expect("an open connection");
    assert_eq!(stranger.next(), None);
}
