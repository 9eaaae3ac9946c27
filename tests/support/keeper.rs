//! ClickHouse Keeper's operations for the raw [`Client`], and a tour of the writes that any server with them must pass.

use crate::Client;
use zkfast_wire::{
    Acl, Decoder, ErrorCode, Reply, Request, Stat,
    keeper::{Extension, FEATURE_FLAGS_PATH, Features, KeeperOperation, KeeperReply, KeeperRequest},
    request::{PathVersion, SetDataRequest},
};

/// Reads the feature flags, as ClickHouse does first on each connection.
pub fn features(client: &mut Client) -> Features {
    let (data, _) = client.get(FEATURE_FLAGS_PATH, false).expect("the feature flags");
    Features::from_bytes(&data.expect("not null"))
}

/// Queues a request, and returns its xid.
pub fn submit(client: &mut Client, request: &KeeperRequest<'_>) -> i32 {
    let mut bytes = Vec::new();
    request.encode(&mut bytes);
    let (number, body) = bytes.split_first_chunk().expect("an operation number");
    client.submit_code(i32::from_be_bytes(*number), body)
}

/// Sends a request, and returns the body of its reply.
pub fn call(client: &mut Client, request: &KeeperRequest<'_>) -> Result<Vec<u8>, ErrorCode> {
    let xid = submit(client, request);
    client.flush().expect("the request is sent");
    client.reply(xid).map_err(ErrorCode)
}

/// Sends an operation alone, and returns the body of its reply.
pub fn alone(client: &mut Client, operation: KeeperOperation<'_>) -> Result<Vec<u8>, ErrorCode> {
    call(client, &KeeperRequest::Alone(operation))
}

/// The results in the body of a reply, which must have nothing else.
pub fn results<'b>(request: &KeeperRequest<'_>, body: &'b [u8]) -> Vec<Result<KeeperReply<'b>, ErrorCode>> {
    let mut decoder = Decoder::new(body);
    let results = request.decode_reply(&mut decoder).expect("a reply");
    assert_eq!((results.len(), decoder.remaining()), (request.operations().len(), 0), "{results:?}");
    results
}

/// CreateIfNotExists of an open, persistent node.
pub fn ensure<'a>(path: &'a str, data: &'a [u8]) -> KeeperOperation<'a> {
    KeeperOperation::create_if_not_exists(path, data, vec![Acl::OPEN])
}

/// TryRemove, CheckNotExists or CheckStat.
pub fn versioned(extension: Extension, path: &str, version: i32) -> KeeperOperation<'_> {
    let node = PathVersion { path: path.into(), version };
    let request =
        if extension == Extension::TryRemove { Request::Delete(node) } else { Request::Check(node) };
    KeeperOperation { request, extension }
}

/// Runs each write alone and in multis, with and without effect. Leaves `top` with the one child `kept`, whose data is `2`.
pub fn tour_writes(client: &mut Client, top: &str) {
    use Extension::{CheckNotExists, CheckStat, TryRemove};
    assert!(features(client).has(Features::WRITES));
    let [a, b, c, kept] = ["a", "a/b", "a/b/c", "kept"].map(|name| format!("{top}/{name}"));
    let done = || Ok(Vec::new());

    assert_eq!(alone(client, ensure(&a, b"")), Err(ErrorCode::NO_NODE));
    for data in [b"1", b"2"] {
        assert_eq!(alone(client, ensure(top, data)), Ok(crate::client::path_alone(top)));
    }
    let (data, stat) = client.get(top, false).expect("it was created");
    assert_eq!(data.as_deref(), Some(&b"1"[..]));
    assert_eq!(alone(client, versioned(CheckNotExists, &c, -1)), done());
    assert_eq!(alone(client, versioned(CheckNotExists, top, 0)), Err(ErrorCode::NODE_EXISTS));
    assert_eq!(alone(client, versioned(CheckStat(stat), top, 0)), done());
    let other = Stat { data_length: 2, ..stat };
    assert_eq!(alone(client, versioned(CheckStat(other), top, 0)), Err(ErrorCode::BAD_VERSION));

    let parts = [top, &a, &b, &c, &kept].map(|path| ensure(path, b""));
    let request = KeeperRequest::Multi(parts.to_vec());
    let body = call(client, &request).expect("a multi");
    let paths = [top, &a, &b, &c, &kept].map(|path| Ok(KeeperReply::Plain(Reply::Path(Some(path.into())))));
    assert_eq!(results(&request, &body), paths);
    for (path, version) in [(&a, -1), (&c, 7), (&format!("{c}/none"), -1)] {
        assert_eq!(alone(client, versioned(TryRemove, path, version)), done());
    }
    assert_eq!(alone(client, KeeperOperation::remove_recursive(&a, 2)), Err(ErrorCode::NOT_EMPTY));

    // The results after a recursive remove belong to their own parts, on failure and on success.
    let with_set = |version| {
        let set = Request::SetData(SetDataRequest { path: (&kept).into(), data: Some(b"2"), version });
        KeeperRequest::Multi(vec![
            KeeperOperation::remove_recursive(&a, 3),
            set.into(),
            versioned(CheckNotExists, &a, -1),
        ])
    };
    let body = call(client, &with_set(7)).expect("a multi");
    let codes = [ErrorCode::OK, ErrorCode::BAD_VERSION, ErrorCode::RUNTIME_INCONSISTENCY];
    assert_eq!(results(&with_set(7), &body), codes.map(Err));
    client.exists(&c, false).expect("nothing was removed so far");
    let body = call(client, &with_set(0)).expect("a multi");
    let stat = client.exists(&kept, false).expect("it is kept");
    let replies = [Reply::Empty, Reply::Stat(stat), Reply::Empty];
    assert_eq!(results(&with_set(0), &body), replies.map(|reply| Ok(KeeperReply::Plain(reply))));

    assert_eq!(alone(client, KeeperOperation::remove_recursive(&a, 0)), done());
    client.create(&a, b"", 1).expect("an ephemeral node");
    assert_eq!(alone(client, versioned(TryRemove, &a, 0)), done());
    assert_eq!(client.children(top, false).expect("a list").0, ["kept"]);
}
