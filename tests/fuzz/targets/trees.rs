//! A short history with every kind of write for the seeds, and the properties of a tree that input has built.

use bytes::{Bytes, BytesMut};
use zkfast_tree::{Tree, TreeConfig, WriteRequest, snapshot};
use zkfast_wire::{Acl, Decoder, Id, OpCode, Perms, Request, SessionId, Zxid, jute, request::MultiHeader};

pub fn config() -> TreeConfig {
    TreeConfig {
        extended_types: true,
        has_digests: true,
        enforces_quotas: true,
        record_bytes_max: 1 << 20,
        ..TreeConfig::default()
    }
}

fn text(text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    jute::put_text(&mut out, text);
    out
}

fn create(path: &str, data: &str, flags: i32) -> Vec<u8> {
    let mut body = [text(path), text(data)].concat();
    Acl::encode_list(&[Acl::OPEN], &mut body);
    body.extend(flags.to_be_bytes());
    body
}

/// The operations and bodies of one session's writes.
pub fn writes() -> Vec<(OpCode, Vec<u8>)> {
    let any_version = || vec![0xff; 4];
    let set = [text("/a"), text("new"), any_version()].concat();
    let delete = [text("/a/m"), any_version()].concat();
    let ids = [("auth", ""), ("ip", "10.0.0.0/8"), ("ip", "::1/64"), ("digest", "u:aGFzaA==")];
    let mut acl = Vec::new();
    Acl::encode_list(&ids.map(|(scheme, id)| Acl { perms: Perms::ALL, id: Id::new(scheme, id) }), &mut acl);
    let mut multi = Vec::new();
    for (op, body) in [
        (OpCode::Create, &create("/a/m", "", 0)),
        (OpCode::SetData, &set),
        (OpCode::Check, &delete),
        (OpCode::Delete, &delete),
    ] {
        MultiHeader { kind: op.to_i32(), done: false, err: -1 }.encode(&mut multi);
        multi.extend(body);
    }
    MultiHeader::END.encode(&mut multi);
    vec![
        (OpCode::Create, create("/a", "data", 0)),
        (OpCode::Create2, create("/a/e", "", 3)),
        (OpCode::CreateContainer, create("/c", "", 4)),
        (OpCode::CreateTtl, [create("/c/t", "", 5), 1_000_i64.to_be_bytes().to_vec()].concat()),
        (OpCode::SetAcl, [text("/c"), acl, any_version()].concat()),
        (OpCode::Create, create("/zookeeper/quota/a", "", 0)),
        (
            OpCode::Create,
            create("/zookeeper/quota/a/zookeeper_limits", "count=2,bytes=9=;countHardLimit=5", 0),
        ),
        (OpCode::Create, create("/zookeeper/quota/a/zookeeper_stats", "count=0,bytes=0", 0)),
        (OpCode::SetData, set),
        (OpCode::Multi, multi),
        (OpCode::Delete, [text("/c/t"), any_version()].concat()),
        (OpCode::Delete, delete),
        (OpCode::CloseSession, Vec::new()),
    ]
}

/// Prepares and applies a request as a leader does. Returns its transaction.
pub fn commit(tree: &mut Tree, op: OpCode, request: &Request<'_>) -> Bytes {
    let zxid = Zxid(tree.last_applied().0 + 1);
    let identities = &[Id::new("digest", "user:aGFzaA=="), Id::new("ip", "10.0.0.1")];
    let write = WriteRequest { session: SessionId(5), cxid: 1, zxid, time_ms: 7, op, request, identities };
    let mut record = BytesMut::new();
    tree.prepare(&write, &mut record);
    let record = Bytes::from(record);
    tree.apply(&record).expect("a leader can apply its own transaction");
    record
}

/// The tree and its transactions after a session has opened and sent `writes`.
pub fn history(writes: &[(OpCode, Vec<u8>)]) -> (Tree, Vec<Bytes>) {
    let mut tree = Tree::new(config());
    let open = Request::CreateSession(10_000);
    let mut records = vec![commit(&mut tree, OpCode::CreateSession, &open)];
    for (op, body) in writes {
        let request = Request::decode(*op, &mut Decoder::new(body)).expect("a valid request");
        records.push(commit(&mut tree, *op, &request));
    }
    (tree, records)
}

/// The body of the tree's snapshot.
pub fn snapshot_body(tree: &mut Tree) -> Vec<u8> {
    let mut writer = tree.snapshot();
    let mut body = Vec::new();
    while writer.next_chunk(&mut body) {}
    assert!(writer.digest_agrees(), "the server would report its memory as corrupt");
    assert_eq!(writer.node_count(), tree.node_count() - 1, "every znode is reachable from the root");
    body
}

/// A server that has accepted a tree must be able to restart from its own snapshot of it.
pub fn check_restart(tree: &mut Tree) {
    let body = snapshot_body(tree);
    let (restarted, consumed) = snapshot::load(config(), &body).expect("the server's own snapshot");
    assert_eq!(consumed, body.len());
    assert_eq!(restarted.digest(), tree.digest());
    assert_eq!(restarted.ephemerals_count(), tree.ephemerals_count());
}
