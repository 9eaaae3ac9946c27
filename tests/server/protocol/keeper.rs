//! ClickHouse Keeper's extensions on a standalone server. The rules of the writes are tested against the model in `zkfast-tree`.

use support::{
    Client, Kind, Server, Settings, client,
    keeper::{alone, call, ensure, features, results, submit, tour_writes, versioned},
};
use zkfast_wire::{
    Acl, ErrorCode, EventKind, Id, OpCode, Perms, Reply, Request,
    keeper::{Extension, Filter, KeeperOperation, KeeperReply, KeeperRequest, READ_PARTS_MAX},
    request::PathWatch,
};

const NO_NODE: i32 = ErrorCode::NO_NODE.0;

/// Keeper's code, which its clients get in place of QuotaExceeded.
const OUT_OF_MEMORY: ErrorCode = ErrorCode(-10);

fn start(lines: &[&str]) -> (Server, Client) {
    let server = Server::fresh(Kind::Zkfast, &Settings::with(lines));
    let client = server.client(20_000);
    (server, client)
}

fn text(client: &mut Client, path: &str) -> Result<String, i32> {
    client.get(path, false).map(|(data, _)| String::from_utf8(data.expect("not null")).expect("text"))
}

fn watched(path: &str) -> PathWatch<'_> {
    PathWatch { path: path.into(), watch: true }
}

fn list(path: &str, extension: Extension) -> KeeperOperation<'_> {
    KeeperOperation { request: Request::GetChildren2(watched(path)), extension }
}

/// The names or paths that a list returns, in its order.
fn names(client: &mut Client, operation: KeeperOperation<'_>) -> Result<Vec<String>, ErrorCode> {
    let request = KeeperRequest::Alone(operation);
    let body = call(client, &request)?;
    match results(&request, &body).remove(0)? {
        KeeperReply::Plain(Reply::Names(names) | Reply::NamesStat(names, _))
        | KeeperReply::Listing { names, .. } => Ok(names.into_iter().map(Into::into).collect()),
        other => panic!("{other:?}"),
    }
}

/// Danger: an application that has its own /keeper loses access to it, or a tool copies the virtual nodes.
#[test]
fn virtual_nodes_yield_to_real_ones() {
    let (server, mut client) = start(&["keeperAvailabilityZone=eu-1a", "memoryLimit=0"]);
    assert_eq!(features(&mut client).to_bytes(), [0xff, 0xf6]);
    for (name, data) in
        [("api_version", "2"), ("max_request_size", "16777216"), ("availability_zone", "eu-1a")]
    {
        assert_eq!(text(&mut client, &format!("/keeper/{name}")).as_deref(), Ok(data));
    }
    assert_eq!(client.exists("/keeper/api_version", false).map(|stat| stat.data_length), Ok(1));
    assert_eq!(client.exists("/keeper", false), Err(NO_NODE));
    assert_eq!(client.children("/", false).expect("a list").0, ["zookeeper"]);
    for path in ["/keeper", "/keeper/api_version"] {
        client.create(path, b"mine", 0).expect("a real node");
        assert_eq!(text(&mut client, path).as_deref(), Ok("mine"));
    }
    assert_eq!(text(&mut client, "/keeper/other"), Err(NO_NODE));
    client.create("/keeper/feature_flags", b"mine", 0).expect("a real node");
    assert_eq!(text(&mut client, "/keeper/feature_flags").as_deref(), Ok("mine"));
    client.set("/keeper/feature_flags", b"\xff\x70", -1).expect("a copy of Keeper's flags");
    assert_eq!(features(&mut client).to_bytes(), [0xff, 0xf6]);

    let word = |word| server.four_letter(word).expect("an answer");
    assert!(
        word("ftfl").starts_with("filtered_list\t1\n") && word("ftfl").ends_with("\nlist_with_options\t0\n")
    );
    assert_eq!(word("apiv"), "2");
    assert!(word("lgif").contains(&format!("last_committed_log_idx\t{}\n", client.last_zxid.0)));
}

#[test]
fn key_turns_the_extensions_off() {
    let (server, mut client) = start(&["keeperExtensions=false"]);
    assert_eq!(text(&mut client, "/keeper/feature_flags"), Err(NO_NODE));
    assert_eq!(alone(&mut client, ensure("/a", b"")), Err(ErrorCode::UNIMPLEMENTED));
    assert!(!server.four_letter("ftfl").expect("an answer").contains("\t1"));
}

/// Danger: Apache's clients get Keeper's form of a failed part, or ClickHouse gets Apache's. Either fails to read it.
#[test]
fn multi_read_has_the_form_of_its_connection() {
    let (server, mut keeper) = start(&[]);
    let mut apache = server.client(20_000);
    features(&mut keeper);
    let missing = KeeperRequest::MultiRead(vec![Request::GetData(watched("/none")).into()]);
    let part = |kind: i32| [&kind.to_be_bytes()[..], &[0], &NO_NODE.to_be_bytes()].concat();
    let end = [255, 255, 255, 255, 1, 255, 255, 255, 255];
    assert_eq!(call(&mut keeper, &missing), Ok([&part(4)[..], &end].concat()));
    assert_eq!(call(&mut apache, &missing), Ok([&part(-1)[..], &NO_NODE.to_be_bytes(), &end].concat()));
    let writes = KeeperRequest::Multi(vec![ensure("/a", b""), ensure("/a/b", b"")]);
    assert_eq!(call(&mut apache, &writes), Err(ErrorCode::MARSHALLING_ERROR));
    call(&mut keeper, &writes).expect("two nodes");

    let reads =
        [Request::Exists(watched("/new")), Request::GetData(watched("/a/b"))].map(KeeperOperation::from);
    let reads =
        KeeperRequest::MultiRead([&reads[..], &[list("/a", Extension::FilteredList(Filter::All))]].concat());
    assert_eq!(call(&mut apache, &reads), Err(ErrorCode::MARSHALLING_ERROR));
    let body = call(&mut keeper, &reads).expect("a multiRead");
    assert_eq!(Vec::from_iter(results(&reads, &body).iter().map(Result::is_ok)), [false, true, true]);
    // The failed getData has left no watch.
    for path in ["/none", "/new"] {
        apache.create(path, b"", 0).expect("a node");
    }
    alone(&mut apache, KeeperOperation::remove_recursive("/a", 2)).expect("it works without the flags");
    use EventKind::{NodeChildrenChanged, NodeCreated, NodeDeleted};
    for (kind, path) in [(NodeCreated, "/new"), (NodeDeleted, "/a/b"), (NodeChildrenChanged, "/a")] {
        assert_eq!(keeper.event(), (kind as i32, path.to_owned()));
    }
}

/// Danger: a list reveals a node that its client may not read.
#[test]
fn lists_filter_limit_and_obey_acls() {
    let (_server, mut client) = start(&[]);
    for (path, flags) in [("/a", 0), ("/a/p", 0), ("/a/e", 1), ("/a/p/q", 0), ("/a/p/q/r", 0)] {
        client.create(path, path.as_bytes(), flags).expect("a node");
    }
    let filtered = |filter| list("/a", Extension::FilteredList(filter));
    assert_eq!(names(&mut client, filtered(Filter::Persistent)).expect("a list"), ["p"]);
    assert_eq!(names(&mut client, filtered(Filter::Ephemeral)).expect("a list"), ["e"]);
    let with_data =
        |stats, data| list("/a", Extension::ListWithData { filter: Filter::Ephemeral, stats, data });
    let [parent, child] = ["/a", "/a/e"].map(|path| client.exists(path, false).expect("a stat"));
    for (has_stats, has_data) in [(true, false), (false, true), (true, true)] {
        let request = KeeperRequest::Alone(with_data(has_stats, has_data));
        let body = call(&mut client, &request).expect("a list");
        let (stats, data) = (vec![child; has_stats.into()], vec![Some(&b"/a/e"[..]); has_data.into()]);
        let listing = KeeperReply::Listing { names: vec!["e".into()], stat: parent, stats, data };
        assert_eq!(results(&request, &body), [Ok(listing)]);
    }
    let below = |client: &mut Client, limit| {
        names(client, KeeperOperation::list_recursive("/a", limit)).expect("a list")
    };
    assert_eq!(below(&mut client, 9)[2..], ["/a/p/q", "/a/p/q/r"]);
    assert_eq!(below(&mut client, 3)[2..], ["/a/p/q"]);

    let hidden = [Acl { perms: Perms::ALL, id: Id::new("ip", "10.0.0.1") }];
    client.call(OpCode::SetAcl, &client::set_acl("/a/p", &hidden, -1)).expect("another ACL");
    assert_eq!(below(&mut client, 9), ["/a/e"]);
    assert_eq!(names(&mut client, filtered(Filter::All)).expect("a list").len(), 2);
    for refused in
        [filtered(Filter::Ephemeral), with_data(false, true), KeeperOperation::list_recursive("/a/p", 9)]
    {
        assert_eq!(names(&mut client, refused), Err(ErrorCode::NO_AUTH));
    }
    assert_eq!(alone(&mut client, KeeperOperation::remove_recursive("/a", 9)), Err(ErrorCode::NO_AUTH));
    for number in 500..=507 {
        let xid = client.submit_code(number, &client::path_alone("/a"));
        client.flush().expect("sent");
        assert_eq!(client.reply(xid), Err(ErrorCode::MARSHALLING_ERROR.0), "{number} is truncated");
    }
}

/// Danger: a short request makes a core build a reply of any size, or hold it up for long.
#[test]
fn oversized_reads_fail_whole() {
    let (server, mut client) = start(&["memoryLimit=64M"]);
    features(&mut client);
    let paths: Vec<String> =
        ["/a".to_owned()].into_iter().chain((0..1_000).map(|child| format!("/a/{child}"))).collect();
    call(&mut client, &KeeperRequest::Multi(paths.iter().map(|path| ensure(path, &[0; 500])).collect()))
        .expect("nodes");
    let with_data = list("/a", Extension::ListWithData { filter: Filter::All, stats: false, data: true });
    for (operation, too_many) in [(with_data, 100), (KeeperOperation::list_recursive("/a", u32::MAX), 140)] {
        let mut repeat =
            |count| call(&mut client, &KeeperRequest::MultiRead(vec![operation.clone(); count])).err();
        assert_eq!((repeat(too_many), repeat(2)), (Some(ErrorCode::MARSHALLING_ERROR), None));
    }
    server.await_log(&["Refusing a Keeper read of", "127.0.0.1", "max_block_size"]);
}

/// Danger: ClickHouse cannot scan a table, because it reads a whole block of rows in one request. Or a write of that size reaches
/// the log.
#[test]
fn only_multi_read_may_exceed_maxbuffer() {
    let (_server, mut client) = start(&["memoryLimit=0"]);
    features(&mut client);
    let path = format!("/{}", "k".repeat(40));
    client.create(&path, &[7; 600], 0).expect("a node");
    let read = Request::GetData(PathWatch { path: path.as_str().into(), watch: false });
    // A request of 1.8 MB, and a reply of 22 MB.
    let request = KeeperRequest::MultiRead(vec![KeeperOperation::from(read); 32_000]);
    let body = call(&mut client, &request).expect("all rows");
    assert!(results(&request, &body).iter().all(Result::is_ok));
    let exists = KeeperOperation::from(Request::Exists(watched("/")));
    let too_many = KeeperRequest::MultiRead(vec![exists; READ_PARTS_MAX + 1]);
    assert_eq!(call(&mut client, &too_many).err(), Some(ErrorCode::MARSHALLING_ERROR));

    let data = vec![7; 1 << 20];
    assert_eq!(client.create("/big", &data, 0).err(), Some(ErrorCode::BAD_ARGUMENTS.0));
    assert_eq!(
        call(&mut client, &KeeperRequest::Multi(vec![ensure("/big", &data)])),
        Err(ErrorCode::BAD_ARGUMENTS)
    );
    assert_eq!(client.exists("/big", false), Err(NO_NODE));
}

/// S18. Danger: replies that are built from requests get out of step with them.
#[test]
fn pipelined_requests_keep_their_order() {
    let (_server, mut client) = start(&[]);
    tour_writes(&mut client, "/tour");
    let paths: Vec<String> = (0..50).map(|number| format!("/tour/kept/{number}")).collect();
    let mut expected = Vec::new();
    for path in &paths {
        let mut send = |operation| submit(&mut client, &KeeperRequest::Alone(operation));
        let list = KeeperOperation::list_recursive("/tour/kept", 9);
        expected.push((send(ensure(path, b"")), client::path_alone(path)));
        expected.push((send(list), [&[0, 0, 0, 1], &client::path_alone(path)[..]].concat()));
        expected.push((send(versioned(Extension::TryRemove, path, -1)), Vec::new()));
        expected.push((client.submit(OpCode::Sync, &client::path_alone("/")), client::path_alone("/")));
    }
    client.flush().expect("sent");
    for (xid, body) in expected {
        assert_eq!(client.reply(xid), Ok(body));
    }
}

/// Danger: the new writes are a way around the audit log or a quota.
#[test]
fn writes_are_audited_and_obey_quotas() {
    let logs = support::directory();
    let audit = logs.path().join("audit.log");
    let (server, mut client) =
        start(&["audit.enable=true", &format!("auditlog.file={}", audit.display()), "enforceQuota=true"]);
    client.create("/q", b"", 0).expect("a node");
    for (name, data) in
        [("", ""), ("/zookeeper_limits", "countHardLimit=2"), ("/zookeeper_stats", "count=0,bytes=0")]
    {
        client.create(&format!("/zookeeper/quota/q{name}"), data.as_bytes(), 0).expect("a quota");
    }
    features(&mut client);
    for _ in 0..2 {
        alone(&mut client, ensure("/q/a", b"")).expect("within the quota");
    }
    assert_eq!(alone(&mut client, ensure("/q/b", b"")), Err(OUT_OF_MEMORY));
    let parts = vec![KeeperOperation::remove_recursive("/q/a", 9), ensure("/q", b""), ensure("/q/b", b"")];
    call(&mut client, &KeeperRequest::Multi(parts)).expect("a multi");
    server.stop();
    let text = std::fs::read_to_string(audit).expect("an audit log");
    let lines = text.lines().filter(|line| line.contains("znode=/q")).map(|line| {
        let value = |key| line.split('\t').find_map(|field| field.strip_prefix(key)).expect("a field");
        ["operation=", "znode=", "result="].map(value).join(" ")
    });
    assert_eq!(
        Vec::from_iter(lines),
        [
            "create /q success",
            "create /q/a success",
            "create /q/b failure",
            "delete /q/a success",
            "create /q/b success"
        ]
    );
}

/// Danger: a znode disappears without a line in the audit log, or gets two.
#[test]
fn recursive_remove_audits_each_znode() {
    let logs = support::directory();
    let audit = logs.path().join("audit.log");
    let (server, mut client) = start(&["audit.enable=true", &format!("auditlog.file={}", audit.display())]);
    features(&mut client);
    let paths = ["/a/b/c", "/a/b", "/a", "/d", "/e/f", "/e", "/g/h", "/g"];
    for path in paths.iter().rev() {
        client.create(path, b"", 0).expect("a node");
    }
    let remove = |path| KeeperOperation::remove_recursive(path, 9);
    alone(&mut client, remove("/a")).expect("a subtree");
    let parts = vec![
        versioned(Extension::TryRemove, "/d", -1),
        remove("/none"),
        remove("/e"),
        ensure("/new", b""),
        remove("/g"),
    ];
    call(&mut client, &KeeperRequest::Multi(parts)).expect("a multi");
    server.stop();
    let text = std::fs::read_to_string(audit).expect("an audit log");
    let deleted = text
        .lines()
        .filter(|line| line.contains("operation=delete") && line.contains("result=success"))
        .filter_map(|line| line.split('\t').find_map(|field| field.strip_prefix("znode=")));
    assert_eq!(Vec::from_iter(deleted), paths);
}

/// Danger: the memory limit is bypassed, or ClickHouse cannot even confirm its parent nodes and delete data at the limit.
#[test]
fn memory_limit_refuses_only_growth() {
    let (_server, mut client) = start(&["memoryLimit=128M"]);
    features(&mut client);
    let data = vec![7; 1_000_000];
    client.create("/a", b"", 0).expect("a node");
    let refusal =
        (0..200).find_map(|number| alone(&mut client, ensure(&format!("/a/{number}"), &data)).err());
    assert_eq!(refusal, Some(OUT_OF_MEMORY));
    let no_credit = vec![versioned(Extension::TryRemove, "/a/0", 7), ensure("/b", &data[..1_000])];
    assert_eq!(call(&mut client, &KeeperRequest::Multi(no_credit)), Err(OUT_OF_MEMORY));
    alone(&mut client, ensure("/a", b"")).expect("it exists");
    alone(&mut client, KeeperOperation::remove_recursive("/a", 200)).expect("deletes are never refused");
}
