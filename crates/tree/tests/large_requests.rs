//! One request of up to a megabyte must not hold the pipeline for seconds: its cost grows with its size, not with the square.
//!
//! Each scene runs at two sizes. The CPU time of the larger is compared with that of the smaller, so a slow machine changes nothing.

use bytes::BytesMut;
use std::time::Duration;
use zkfast_tree::{Answer, Changes, MultiAnswer, Tree, TreeConfig, WriteRequest};
use zkfast_wire::{
    Acl, ErrorCode, Id, OpCode, Perms, Request, SessionId, Zxid,
    request::{CreateRequest, PathVersion, SetDataRequest},
};

/// How many times larger the second size is. Linear work grows as much, quadratic work a hundredfold.
const FACTOR: u32 = 10;
/// Growth beyond this is not linear.
const GROWTH_MAX: u32 = 3 * FACTOR;

struct Server {
    tree: Tree,
    identities: Vec<Id<'static>>,
}

impl Server {
    fn new() -> Self {
        let config = TreeConfig {
            has_digests: true,
            local_sessions: true,
            enforces_quotas: true,
            record_bytes_max: 4 << 20,
            ..TreeConfig::default()
        };
        Self { tree: Tree::new(config), identities: vec![Id::new("ip", "10.0.0.1")] }
    }

    fn write(&mut self, request: &Request<'_>) -> Answer {
        let zxid = Zxid(self.tree.last_applied().0 + 1);
        let (session, identities) = (SessionId(1), &self.identities[..]);
        let write_request =
            WriteRequest { session, cxid: 0, zxid, time_ms: 0, op: request.op(), request, identities };
        let mut record = BytesMut::new();
        self.tree.prepare(&write_request, &mut record);
        if !self.tree.has_plan(zxid) {
            return self.tree.apply(&record.into()).unwrap().answer;
        }
        let mut answer = Answer::Empty;
        self.tree.apply_plan(&record, Some(&mut answer), &mut Changes::new());
        answer
    }

    fn succeed(&mut self, request: &Request<'_>) {
        match self.write(request) {
            Answer::Error(code) => panic!("{code}"),
            Answer::Multi(parts) => assert!(!parts.iter().any(|part| matches!(part, MultiAnswer::Error(_)))),
            _ => {}
        }
    }

    /// The least CPU time of three tries.
    fn cost(&mut self, act: impl Fn(&mut Self)) -> Duration {
        let once = |_| {
            let began = thread_time();
            act(self);
            let cost = thread_time() - began;
            self.tree.settle();
            cost
        };
        (0..3).map(once).min().unwrap()
    }
}

fn thread_time() -> Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime).try_into().unwrap()
}

#[track_caller]
fn assert_linear(size: u32, scene: impl Fn(u32) -> Duration) {
    let (small, large) = (scene(size / FACTOR), scene(size));
    // The constant covers cache misses on a busy machine.
    assert!(
        large < small * GROWTH_MAX + Duration::from_millis(20),
        "{small:?} at a tenth of the size, {large:?} at {size}"
    );
}

fn create<'a>(path: &'a str, data: &'a [u8], acl: Vec<Acl<'a>>) -> Request<'a> {
    let create =
        CreateRequest { path: path.into(), data: Some(data), acl: Some(acl), flags: 0, ttl_ms: None };
    Request::Create(OpCode::Create, create)
}

fn create_open(path: &str) -> Request<'_> {
    create(path, b"", vec![Acl::OPEN])
}

fn set(path: &str) -> Request<'_> {
    Request::SetData(SetDataRequest { path: path.into(), data: None, version: -1 })
}

fn user(number: u32) -> Id<'static> {
    Id::new("digest", &format!("u:{number:06}")).into_owned()
}

fn users(count: u32) -> Vec<Acl<'static>> {
    (0..count).map(|number| Acl { perms: Perms::ALL, id: user(number) }).collect()
}

#[test]
fn a_long_acl_from_a_client_without_rights() {
    assert_linear(40_000, |entries| {
        let mut server = Server::new();
        server.succeed(&create("/closed", b"", users(1)));
        let request = create("/closed/a", b"", users(entries));
        server.cost(|server| assert_eq!(server.write(&request), Answer::Error(ErrorCode::NO_AUTH)))
    });
}

/// A13: the long way must drop the same duplicates as the short one, and keep the order.
#[test]
fn a_long_acl_loses_its_duplicates() {
    let mut server = Server::new();
    let expected: Vec<_> = users(100).into_iter().rev().collect();
    server.succeed(&create("/a", b"", [expected.clone(), users(100)].concat()));
    assert_eq!(server.tree.node("/a").unwrap().acl(), expected);
}

/// Each `auth` becomes an entry for each identity. The list is refused when it is too long, not after all of it is built.
#[test]
fn many_auth_entries_from_a_client_with_many_identities() {
    assert_linear(40_000, |entries| {
        let mut server = Server::new();
        let long = |number| Id::new("digest", &format!("{number:0250}:h")).into_owned();
        server.identities = (0..entries / 160).map(long).collect();
        let auth = |perms: u32| Acl { perms: Perms(perms.cast_signed()), id: Id::new("auth", "") };
        let request = create("/a", b"", (0..entries).map(auth).collect());
        server.cost(|server| assert_eq!(server.write(&request), Answer::Error(ErrorCode::INVALID_ACL)))
    });
}

#[test]
fn a_long_acl_and_a_client_with_many_identities() {
    assert_linear(20_000, |entries| {
        let mut server = Server::new();
        server.succeed(&create("/a", b"", users(entries)));
        server.identities = (entries..entries + entries / 80).map(user).collect();
        assert_eq!(server.write(&set("/a")), Answer::Error(ErrorCode::NO_AUTH));
        server.identities.push(user(entries - 1));
        server.cost(|server| server.succeed(&set("/a")))
    });
}

/// A8: an address matches a range, also among many identities.
#[test]
fn a_range_of_addresses_in_a_long_acl() {
    let mut server = Server::new();
    server.identities.extend((100..120).map(user));
    for (path, range, is_allowed) in [("/in", "10.0.0.0/8", true), ("/out", "11.0.0.0/8", false)] {
        let range = Acl { perms: Perms::WRITE, id: Id::new("ip", range) };
        server.succeed(&create(path, b"", [users(20), vec![range]].concat()));
        assert_eq!(server.write(&set(path)) != Answer::Error(ErrorCode::NO_AUTH), is_allowed);
    }
}

#[test]
fn a_long_multi_under_a_long_acl() {
    assert_linear(10_000, |count| {
        let mut server = Server::new();
        server.succeed(&create("/a", b"", users(count)));
        server.identities.push(user(count - 1));
        let multi = Request::Multi(vec![set("/a"); count as usize]);
        server.cost(|server| server.succeed(&multi))
    });
}

/// Danger: what a long list permits to one part is taken to permit something else, or to hold for the next client.
#[test]
fn a_permission_is_remembered_for_one_list_and_one_request() {
    let mut server = Server::new();
    let writer = Acl { perms: Perms::WRITE, id: user(100) };
    server.succeed(&create("/a", b"", [users(20), vec![writer]].concat()));
    server.succeed(&create("/b", b"", users(21)));
    server.identities.push(user(100));
    let refused = Answer::Multi([ErrorCode::OK, ErrorCode::NO_AUTH].map(MultiAnswer::Error).to_vec());
    assert_eq!(server.write(&Request::Multi(vec![set("/a"), create_open("/a/child")])), refused);
    assert_eq!(server.write(&Request::Multi(vec![set("/a"), set("/b")])), refused);
    server.identities.pop();
    assert_eq!(server.write(&set("/a")), Answer::Error(ErrorCode::NO_AUTH));
}

#[test]
fn a_multi_that_creates_and_deletes_one_path_again_and_again() {
    assert_linear(15_000, |rounds| {
        let mut server = Server::new();
        let round = [create_open("/a"), Request::Delete(PathVersion { path: "/a".into(), version: -1 })];
        let multi = Request::Multi((0..rounds).flat_map(|_| round.clone()).collect());
        let cost = server.cost(|server| server.succeed(&multi));
        assert_eq!((server.tree.node_count(), server.tree.waiting_count()), (5, 0));
        cost
    });
}

#[test]
fn a_deep_path_on_a_server_with_quotas() {
    assert_linear(3_000, |depth| {
        let mut server = Server::new();
        server.succeed(&create_open("/zookeeper/quota/other"));
        server.succeed(&create_open("/zookeeper/quota/other/zookeeper_limits"));
        let mut path = String::new();
        for _ in 0..depth {
            path.push_str("/a");
            server.succeed(&create_open(&path));
        }
        server.cost(|server| (0..10).for_each(|_| server.succeed(&set(&path))))
    });
}

#[test]
fn a_quota_with_a_long_text() {
    assert_linear(50_000, |names| {
        let mut server = Server::new();
        let text: String = (0..names).map(|name| format!("n{name}=1,")).collect();
        server.succeed(&create_open("/a"));
        server.succeed(&create_open("/zookeeper/quota/a"));
        server.succeed(&create("/zookeeper/quota/a/zookeeper_limits", text.as_bytes(), vec![Acl::OPEN]));
        server.cost(|server| server.succeed(&set("/a")))
    });
}
