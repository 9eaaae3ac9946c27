//! The order of one session's requests on a follower, which answers reads itself and sends writes to the
//! leader.

use std::time::Duration;
use support::{
    Client, Kind, client,
    cluster::{Cluster, LONG_SESSION_MS, Shape},
    proxy::Way,
    server,
};
use zkfast_wire::{Acl, Decoder, OpCode};

/// Danger: getEphemerals overtakes the sync before it, and shows a znode that another client has already
/// deleted.
#[test]
fn get_ephemerals_after_sync_omits_a_deleted_znode() {
    const EPHEMERAL: i32 = 1;
    let cluster = Cluster::start(&[Kind::under_test(); 3], Shape { proxied: true, ..Shape::default() });
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut owner = cluster.server(follower).client(LONG_SESSION_MS);
    let mut other = cluster.server(leader).client(LONG_SESSION_MS);
    for path in ["/deleted", "/kept"] {
        owner.create(path, b"", EPHEMERAL).expect("a node");
    }
    cluster.set_way(leader, follower, Way::Hold);
    other.delete("/deleted", -1).expect("the two other servers are a quorum");
    let sync = owner.submit(OpCode::Sync, &client::path_alone("/"));
    let list = owner.submit(OpCode::GetEphemerals, &client::path_alone("/"));
    owner.flush().expect("an open connection");
    // Meanwhile the follower receives both requests, and still has the znode.
    assert!(owner.is_silent_for(Duration::from_millis(300)), "a sync waits for the leader");
    cluster.heal();
    owner.reply(sync).expect("a sync");
    let paths = owner.reply(list).expect("a list");
    assert_eq!(Decoder::new(&paths).texts("paths").expect("a list"), ["/kept"]);
}

/// Danger: a follower closes a local session by itself, and drops the requests that still wait for the
/// leader.
#[test]
fn close_of_a_local_session_is_answered_after_an_earlier_sync() {
    let shape = Shape { proxied: true, ..Shape::with(&["localSessionsEnabled=true"]) };
    let cluster = Cluster::start(&[Kind::under_test(); 3], shape);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut client = cluster.server(follower).client(LONG_SESSION_MS);
    cluster.set_way(leader, follower, Way::Hold);
    let xids = [
        client.submit(OpCode::Sync, &client::path_alone("/")),
        client.submit(OpCode::Exists, &client::path_watch("/", false)),
        client.submit(OpCode::CloseSession, &[]),
    ];
    client.flush().expect("an open connection");
    assert!(client.is_silent_for(Duration::from_millis(300)), "a sync waits for the leader");
    cluster.heal();
    for xid in xids {
        client.reply(xid).expect("a reply");
    }
    assert_eq!(client.next(), None, "the connection ends after the last reply");
}

/// Danger: a busy follower interrupts a session's short reads to serve other clients, and meanwhile submits
/// the session's next write. The remaining reads then show that write (S18).
///
/// The fault needs the first write to commit while the follower is about to receive the second. Each round
/// holds back the commits of many sessions, and releases them while the follower receives their second writes
/// between other clients' reads.
#[test]
fn short_reads_on_a_busy_follower_do_not_see_a_later_write() {
    const SESSIONS: usize = 20;
    const ROUNDS: usize = 3;
    // A pipeline and one client core, which all sessions share. The second write commits sooner without a
    // flush.
    server::ask_for_cores(2);
    let shape = Shape { proxied: true, ..Shape::with(&["forceSync=no"]) };
    let cluster = Cluster::start(&[Kind::under_test(); 3], shape);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let connect = || cluster.server(follower).client(LONG_SESSION_MS);
    let own = |session: usize| format!("/own-{session}");
    let children = (0..900).map(|child| format!("/list/{child}"));
    let paths = ["/list".to_owned()].into_iter().chain(children).chain((0..SESSIONS).map(own));
    connect().call_all(paths.map(|path| (OpCode::Create, client::create(&path, None, &[Acl::OPEN], 0))));
    let [mut writers, mut readers] = [(); 2].map(|()| [(); SESSIONS].map(|()| connect()));
    let set = |client: &mut Client, session: usize, value: &[u8]| {
        client.submit(OpCode::SetData, &client::set(&own(session), Some(value), -1))
    };
    let lists = |client: &mut Client| {
        [(); 60].map(|()| client.submit(OpCode::GetChildren, &client::path_watch("/list", false)))
    };
    for round in 0..ROUNDS {
        cluster.set_way(leader, follower, Way::Hold);
        let mut first_xids = [0; SESSIONS];
        // In reverse, so that the sessions whose second write comes first wait longest for their reads.
        for (session, writer) in writers.iter_mut().enumerate().rev() {
            first_xids[session] = set(writer, session, b"a");
            lists(writer);
            writer.submit(OpCode::GetData, &client::path_watch(&own(session), false));
            writer.flush().expect("an open connection");
        }
        assert!(writers[0].is_silent_for(Duration::from_millis(50)), "a write waits for the leader");
        let mut reads = Vec::new();
        for (session, (writer, reader)) in writers.iter_mut().zip(&mut readers).enumerate() {
            reads.push(lists(reader));
            reader.flush().expect("an open connection");
            set(writer, session, b"b");
            writer.flush().expect("an open connection");
        }
        cluster.heal();
        for (writer, first) in writers.iter_mut().zip(first_xids) {
            let replies = Vec::from_iter((first..first + 63).map(|xid| writer.reply(xid).expect("a reply")));
            let value = client::data_and_stat(&replies[61]).0.expect("a value");
            assert_eq!(String::from_utf8_lossy(&value), "a", "the get between the sets, in round {round}");
        }
        for (reader, xids) in readers.iter_mut().zip(reads) {
            xids.into_iter().for_each(|xid| drop(reader.reply(xid).expect("a list")));
        }
    }
}
