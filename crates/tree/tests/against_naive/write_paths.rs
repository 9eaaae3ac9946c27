//! The two write paths give the same record, reply, events, tree and digest. The fast path is `prepare_draft`
//! and `apply_plan`; the general path is `prepare` and `apply`. Each write is also checked to take the fast
//! path exactly when it can.

use super::*;
use std::num::NonZeroU32;
use zkfast_wire::restoring::{ZnodeIncarnation, counter_entry};

/// A request with its session, and the number of its [`identities`].
type Write<'a> = (i64, usize, Request<'a>);

/// Longer than a body whose paths a draft shares.
static LARGE: [u8; 20_000] = [7; 20_000];

/// Two trees that receive the same writes.
struct BothPaths {
    fast: Tree,
    general: Tree,
    /// Of `fast`.
    drafter: Reader,
    /// A leader computes no answer for a write that a learner has forwarded.
    wants_answers: bool,
}

impl BothPaths {
    /// With the sessions 1 and 2.
    fn new(config: TreeConfig, wants_answers: bool) -> Self {
        let mut fast = Tree::new(config.clone());
        let mut both = Self { drafter: fast.reader(), fast, general: Tree::new(config), wants_answers };
        both.run(&[(1, 0, Request::CreateSession(10)), (2, 0, Request::CreateSession(10))]);
        both
    }

    /// Prepares all writes, then applies all. Returns the code of each.
    fn run(&mut self, writes: &[Write<'_>]) -> Vec<ErrorCode> {
        let first = self.general.last_applied().0 + 1;
        let prepared: Vec<_> =
            writes.iter().zip(first..).map(|(write, zxid)| self.prepare(write, Zxid(zxid))).collect();
        let codes: Vec<_> =
            prepared.iter().map(|(record, is_drafted)| self.apply(record, *is_drafted)).collect();
        assert_eq!(describe(&self.fast, "/"), describe(&self.general, "/"));
        assert_eq!(self.fast.approximate_data_size(), self.general.approximate_data_size());
        for session in (1..4).map(SessionId) {
            assert!(self.fast.ephemerals_of(session).eq(self.general.ephemerals_of(session)));
        }
        assert_eq!(self.fast.digest(), self.fast.recounted_digest());
        assert_eq!([self.fast.digest_mismatches(), self.general.digest_mismatches()], [(0, None); 2]);
        codes
    }

    /// Returns the record, and whether the write had a draft.
    fn prepare(&mut self, (session, who, request): &Write<'_>, zxid: Zxid) -> (Bytes, bool) {
        let (session, kind, identities) = (SessionId(*session), request.op(), identities(*who));
        let (cxid, time_ms) = (7, 1_000 + zxid.0);
        let write_request =
            WriteRequest { session, cxid, zxid, time_ms, op: kind, request, identities: &identities };
        let mut record = BytesMut::new();
        let expected = self.general.prepare(&write_request, &mut record);

        let mut body = Vec::new();
        request.encode(&mut body);
        let body = Bytes::from(body);
        let draft = self.drafter.draft(kind, &body, &identities);
        let is_drafted = draft.is_some();
        let has_fast_path = matches!(
            request,
            Request::Create(..) | Request::Delete(_) | Request::SetData(_) | Request::Multi(_)
        );
        assert_eq!(
            is_drafted,
            has_fast_path && expected.error != ErrorCode::MARSHALLING_ERROR,
            "{request:?}"
        );

        // In a batch, a record begins in the middle of its buffer.
        let (header, mut out) = (TxnHeader { session, cxid, zxid, time_ms, kind }, BytesMut::from("before"));
        let prepared = match draft {
            Some(draft) => self.fast.prepare_draft(&header, draft, &body, &identities, &mut out),
            None => self.fast.prepare(&write_request, &mut out),
        };
        assert_eq!(prepared, expected, "{request:?}");
        assert_eq!(out["before".len()..], record[..], "{request:?}");
        (record.into(), is_drafted)
    }

    fn apply(&mut self, record: &Bytes, is_drafted: bool) -> ErrorCode {
        let expected = self.general.apply(record).unwrap();
        let code = code_of(&expected.answer);
        // A refusal and an empty multi touch no znode, so they have no plan.
        let is_planned = is_drafted && code == ErrorCode::OK && expected.answer != Answer::Multi(Vec::new());
        assert_eq!(self.fast.has_plan(expected.header.zxid), is_planned, "{expected:?}");
        let applied = if is_planned && !self.wants_answers {
            let mut changes = Changes::new();
            let header = self.fast.apply_plan(record, None, &mut changes);
            Applied { header, answer: expected.answer.clone(), changes }
        } else {
            apply_as_a_leader(&mut self.fast, record)
        };
        assert_eq!(format!("{applied:?}"), format!("{expected:?}"));
        assert_eq!(self.fast.digest(), self.general.digest(), "{expected:?}");
        code
    }
}

/// The code of a refusal, or of the part that failed a multi.
fn code_of(answer: &Answer) -> ErrorCode {
    let failure = |part: &MultiAnswer| match part {
        MultiAnswer::Error(code) if *code != ErrorCode::OK => Some(*code),
        _ => None,
    };
    match answer {
        Answer::Error(code) => *code,
        Answer::Multi(parts) => parts.iter().find_map(failure).unwrap_or(ErrorCode::OK),
        _ => ErrorCode::OK,
    }
}

/// One line for each znode from `path` down. The digest omits ACLs and the order of children.
fn describe(tree: &Tree, path: &str) -> Vec<String> {
    let node = tree.node(path).unwrap();
    let owner = node.persisted().ephemeral_owner;
    let mut lines = vec![format!("{path} {:?} {:?} {:?} {owner}", node.data(), node.acl(), node.stat())];
    for name in node.children() {
        lines.extend(describe(tree, &format!("{}/{name}", path.trim_end_matches('/'))));
    }
    lines
}

/// A persistent znode with the open ACL.
fn znode(path: &'static str) -> CreateRequest<'static> {
    let (data, acl) = (Some("data".as_bytes()), Some(vec![Acl::OPEN]));
    CreateRequest { path: path.into(), data, acl, flags: 0, ttl_ms: None }
}

fn set(path: &'static str, data: Option<&'static [u8]>, version: i32) -> Request<'static> {
    Request::SetData(SetDataRequest { path: path.into(), data, version })
}

/// The znodes that the [`cases`] need. `/open` is created by transaction 3, and session 2 has all the
/// ephemerals that it may have.
fn populated(wants_answers: bool) -> BothPaths {
    let limited =
        TreeConfig { enforces_quotas: true, session_ephemerals_max: NonZeroU32::new(1), ..config() };
    let private = |path| CreateRequest { acl: Some(vec![digest(31, "ann:h")]), ..znode(path) };
    let text = |path, text: &'static str| CreateRequest { data: Some(text.as_bytes()), ..znode(path) };
    let mut both = BothPaths::new(limited, wants_answers);
    let writes = [
        znode("/open"),
        znode("/open/child"),
        private("/ann"),
        private("/ann/child"),
        CreateRequest { flags: 1, ..znode("/ephemeral") },
        znode("/full"),
        znode("/full/child"),
        znode("/zookeeper/quota/full"),
        text(
            "/zookeeper/quota/full/zookeeper_limits",
            "count=-1,bytes=-1=;byteHardLimit=100;countHardLimit=2",
        ),
        text("/zookeeper/quota/full/zookeeper_stats", ""),
    ];
    for create in writes {
        assert_eq!(both.run(&[(2, 1, Request::Create(OpCode::Create, create))]), [ErrorCode::OK]);
    }
    both
}

/// Each kind of request that has a fast path, with each of its outcomes. Session 9 does not exist, and
/// identity 1 is `ann`.
fn cases() -> Vec<(Write<'static>, ErrorCode)> {
    const OK: ErrorCode = ErrorCode::OK;
    let mut cases = Vec::new();
    for (op, flags, ttl_ms) in [
        (OpCode::Create, 0, None),
        (OpCode::Create2, 0, None),
        (OpCode::CreateContainer, 4, None),
        (OpCode::CreateTtl, 5, Some(50)),
    ] {
        let with_acl = |acl| CreateRequest { acl: Some(acl), ..znode("/new") };
        let auth = Acl { perms: Perms(31), id: Id::new("auth", "") };
        for (session, who, create, code) in [
            (1, 0, znode("/new"), OK),
            (1, 0, CreateRequest { data: None, ..znode("/new") }, OK),
            (1, 0, CreateRequest { data: Some(&LARGE[..]), ..znode("/new") }, OK),
            (1, 1, with_acl(vec![auth]), OK),
            (1, 0, with_acl(vec![Acl::OPEN, counter_entry(100)]), OK),
            (1, 0, with_acl(Vec::new()), ErrorCode::INVALID_ACL),
            (1, 0, znode("/open/child"), ErrorCode::NODE_EXISTS),
            (1, 0, znode("/absent/new"), ErrorCode::NO_NODE),
            (1, 0, znode("/ann/new"), ErrorCode::NO_AUTH),
            (1, 0, znode("/ephemeral/new"), ErrorCode::NO_CHILDREN_FOR_EPHEMERALS),
            (1, 0, znode("/full/new"), ErrorCode::QUOTA_EXCEEDED),
            (1, 0, znode("/open/"), ErrorCode::BAD_ARGUMENTS),
            (1, 0, znode("relative"), ErrorCode::BAD_ARGUMENTS),
            (9, 0, znode("/new"), ErrorCode::SESSION_EXPIRED),
        ] {
            cases
                .push(((session, who, Request::Create(op, CreateRequest { flags, ttl_ms, ..create })), code));
        }
    }
    let create =
        |op, flags, ttl_ms| Request::Create(op, CreateRequest { flags, ttl_ms, ..znode("/open/new") });
    let delete = |path: &'static str, version| Request::Delete(PathVersion { path: path.into(), version });
    let check = |path: &str, version| Request::Check(PathVersion { path: path.to_owned().into(), version });
    let incarnation = |czxid| ZnodeIncarnation { path: "/open", czxid: Zxid(czxid), aversion: 0 }.encode();
    let others = [
        (1, create(OpCode::Create, 1, None), OK),
        (1, create(OpCode::Create, 2, None), OK),
        (1, create(OpCode::Create2, 3, None), OK),
        (1, create(OpCode::CreateTtl, 6, Some(50)), OK),
        (1, create(OpCode::CreateTtl, 5, Some(0)), ErrorCode::BAD_ARGUMENTS),
        (2, create(OpCode::Create, 1, None), ErrorCode::QUOTA_EXCEEDED),
        (1, delete("/open/child", 0), OK),
        (1, delete("/ephemeral", -1), OK),
        (1, delete("/full/child", -1), OK),
        (1, delete("/open/child", 7), ErrorCode::BAD_VERSION),
        (1, delete("/open", -1), ErrorCode::NOT_EMPTY),
        (1, delete("/absent", -1), ErrorCode::NO_NODE),
        (1, delete("/ann/child", -1), ErrorCode::NO_AUTH),
        (1, delete("/zookeeper", -1), ErrorCode::BAD_ARGUMENTS),
        (9, delete("/open/child", -1), ErrorCode::SESSION_EXPIRED),
        (1, set("/open/child", None, 0), OK),
        (1, set("/open/child", Some(&LARGE[..]), -1), OK),
        (1, set("/full/child", Some(&LARGE[..10]), -1), OK),
        (1, set("/full/child", Some(&LARGE[..]), -1), ErrorCode::QUOTA_EXCEEDED),
        (1, set("/open/child", None, 7), ErrorCode::BAD_VERSION),
        (1, set("/absent", None, -1), ErrorCode::NO_NODE),
        (1, set("/ann", None, -1), ErrorCode::NO_AUTH),
        (1, set("/open/", None, -1), ErrorCode::BAD_ARGUMENTS),
        (9, set("/open/child", None, -1), ErrorCode::SESSION_EXPIRED),
        (1, check("/open/child", 0), OK),
        (1, check(&incarnation(3), -1), OK),
        (1, check(&incarnation(4), -1), ErrorCode::BAD_VERSION),
        (1, check("/open/child", 7), ErrorCode::BAD_VERSION),
        (1, check("/absent", -1), ErrorCode::NO_NODE),
        (1, check("/ann", -1), ErrorCode::NO_AUTH),
    ];
    cases.extend(others.map(|(session, request, code)| ((session, 0, request), code)));
    cases
}

/// Danger: the paths differ in a rare outcome, so that a leader's tree differs from its followers' or from
/// its own log.
#[test]
fn both_paths_agree_on_each_request_and_refusal() {
    for ((session, who, request), expected) in cases() {
        let touch = || set("/open", None, -1);
        let multi = Request::Multi(vec![touch(), request.clone(), touch()]);
        // A check is valid only in a multi.
        let alone = (request.op() != OpCode::Check).then_some(request);
        for request in alone.into_iter().chain([multi]) {
            for wants_answers in [true, false] {
                // The second write is validated against the pending first one.
                let write = (session, who, request.clone());
                let codes = populated(wants_answers).run(&[write.clone(), write]);
                assert_eq!(codes[0], expected, "{request:?}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 200,
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    /// Danger: the paths differ only under some setting, or on top of pending transactions of the general
    /// path.
    #[test]
    fn both_paths_agree_on_random_writes(
        switches in any::<[bool; 6]>(),
        batches in prop::collection::vec(batch(), 1..15),
    ) {
        let [has_digests, extended_types, skip_acl, local_sessions, limits_ephemerals, wants_answers] = switches;
        let session_ephemerals_max = NonZeroU32::new(limits_ephemerals.into());
        let settings =
            TreeConfig { has_digests, extended_types, skip_acl, local_sessions, session_ephemerals_max, ..config() };
        let mut both = BothPaths::new(settings, wants_answers);
        for ops in &batches {
            let writes: Vec<_> = ops.iter().map(|(session, who, op)| (*session, *who, op.request())).collect();
            both.run(&writes);
        }
    }
}
