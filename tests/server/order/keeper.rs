//! ClickHouse Keeper's reads keep their place between the writes of their session, also when their replies
//! are large.
//!
//! Apache has none of these operations, so the server is always zkfast.

use std::{
    io::{Read, Write},
    thread,
};
use support::{
    Handshake, Kind, Server, Settings, client,
    keeper::{ensure, results},
    keeper_framing::{BLOCK_BYTES, Options, Packet},
};
use zkfast_wire::{
    Reply, Request,
    keeper::{Extension, FEATURE_FLAGS_PATH, Filter, KeeperOperation, KeeperReply, KeeperRequest},
    request::PathWatch,
};

const PLAIN: Options = Options { long_xids: false, compression: false, tracing: false };
const TABLE: &str = "/table";

/// One state of the children of [`TABLE`]. No two states share a name or a value.
struct Rows {
    /// In sorted order.
    paths: Vec<String>,
    value: Vec<u8>,
}

fn unwatched(path: &str) -> PathWatch<'_> {
    PathWatch { path: path.into(), watch: false }
}

impl Rows {
    /// A list of these rows takes 20 kB, or 270 kB with their data.
    fn new(version: u8) -> Self {
        let paths = (0..50).map(|row| format!("{TABLE}/{version}-{row:0400}")).collect();
        Self { paths, value: vec![version; 5_000] }
    }

    /// Creates the table with these rows.
    fn write(&self) -> KeeperRequest<'_> {
        let rows = self.paths.iter().map(|path| ensure(path, &self.value));
        KeeperRequest::Multi([ensure(TABLE, b"")].into_iter().chain(rows).collect())
    }

    /// Operations 500, 506 and 507, and a multiRead of all three and a getData.
    fn reads(&self) -> Vec<KeeperRequest<'_>> {
        let list =
            |extension| KeeperOperation { request: Request::GetChildren2(unwatched(TABLE)), extension };
        let lists = [
            list(Extension::FilteredList(Filter::Persistent)),
            list(Extension::ListWithData { filter: Filter::All, stats: true, data: true }),
            KeeperOperation::list_recursive(TABLE, u32::MAX),
        ];
        let parts = [&lists[..], &[Request::GetData(unwatched(&self.paths[0])).into()]].concat();
        lists.into_iter().map(KeeperRequest::Alone).chain([KeeperRequest::MultiRead(parts)]).collect()
    }

    /// Whether the result of a read shows exactly these rows.
    fn are_in(&self, result: &KeeperReply<'_>) -> bool {
        let is_value = |data: &Option<&[u8]>| *data == Some(&self.value);
        let (names, prefix_bytes) = match result {
            KeeperReply::Plain(Reply::Data(data, _)) => return is_value(data),
            KeeperReply::Plain(Reply::Names(paths)) => (paths, 0),
            KeeperReply::Plain(Reply::NamesStat(names, _)) => (names, TABLE.len() + 1),
            KeeperReply::Listing { names, data, .. }
                if data.len() == names.len() && data.iter().all(is_value) =>
            {
                (names, TABLE.len() + 1)
            }
            _ => return false,
        };
        let mut names = Vec::from_iter(names.iter().map(|name| &**name));
        names.sort_unstable();
        names.into_iter().eq(self.paths.iter().map(|path| &path[prefix_bytes..]))
    }
}

/// Sends all requests at once on a new session, and returns what the server sends until it closes the
/// connection.
fn exchange<'a>(options: Options, requests: impl Iterator<Item = &'a KeeperRequest<'a>>) -> Vec<Packet> {
    let server = Server::fresh(Kind::Zkfast, &Settings::default());
    let mut stream = &client::dial(server.address);
    let handshake = if options == PLAIN { Handshake::new(10_000).frame() } else { options.handshake() };
    stream.write_all(&handshake).expect("an open connection");
    stream.read_exact(&mut [0; 4 + 37]).expect("a session");
    let mut sent = Vec::new();
    for (xid, request) in (1..).zip(requests) {
        let mut bytes = Vec::new();
        request.encode(&mut bytes);
        let (op, body) = bytes.split_first_chunk().expect("an operation number");
        sent.extend(options.pack(&options.request(xid, i32::from_be_bytes(*op), body), BLOCK_BYTES));
    }
    let mut received = Vec::new();
    thread::scope(|scope| {
        scope.spawn(move || stream.write_all(&sent).expect("an open connection"));
        stream.read_to_end(&mut received).expect("replies, and the end of the connection");
    });
    options.packets(&received)
}

/// Creates the table, reads it and removes it, 3 times. A server that receives the reads before it has
/// created the table cannot know the size of their replies.
fn check_reads_between_writes(options: Options) {
    let states = [1, 2, 3].map(Rows::new);
    let mut requests =
        vec![(KeeperRequest::Alone(Request::GetData(unwatched(FEATURE_FLAGS_PATH)).into()), None)];
    // Each repeat adds 630 kB of replies.
    for (rows, repeats) in states.iter().zip([40, 40, 1]) {
        requests.push((rows.write(), None));
        requests.extend((0..repeats).flat_map(|_| rows.reads()).map(|read| (read, Some(rows))));
        requests.push((KeeperRequest::Alone(KeeperOperation::remove_recursive(TABLE, u32::MAX)), None));
    }
    requests.push((KeeperRequest::Alone(Request::CloseSession.into()), None));

    let replies = exchange(options, requests.iter().map(|(request, _)| request));
    for ((xid, (request, rows)), reply) in (1..).zip(&requests).zip(&replies) {
        assert_eq!((reply.xid, reply.err), (xid, 0), "the xid and the error code");
        let Some(rows) = rows else { continue };
        for (operation, result) in request.operations().iter().zip(results(request, &reply.body)) {
            let is_right = result.is_ok_and(|result| rows.are_in(&result));
            assert!(is_right, "operation {} of request {xid} shows other rows", operation.number());
        }
    }
    assert_eq!(replies.len(), requests.len(), "every request is answered");
}

/// Danger: a large read is postponed, and then shows the write that ClickHouse sent after it (S18).
#[test]
fn large_keeper_reads_see_exactly_the_writes_before_them() {
    check_reads_between_writes(PLAIN);
}

/// Danger: the same with `use_compression`, whose input and output take another way through the server.
#[test]
fn compressed_keeper_reads_see_exactly_the_writes_before_them() {
    check_reads_between_writes(Options::COMPRESSED);
}
