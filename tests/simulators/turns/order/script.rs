//! The requests of one client: bursts of operations on a few znodes that all clients share.

use super::plan::ClientPlan;
use crate::simulated::disk::Random;
use std::borrow::Cow;
use zkfast_wire::{
    Acl, Id, OpCode, Request, Stat, Zxid,
    keeper::{Extension, FEATURE_FLAGS_PATH, Filter, KeeperOperation, KeeperRequest},
    request::{
        AuthRequest, CreateRequest, PathVersion, PathWatch, SetAclRequest, SetDataRequest, SetWatchesRequest,
    },
};

/// The shape of a burst.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pattern {
    /// Any operations.
    Mix,
    /// A read of a znode, and then a write to it, as when a queue is drained.
    Pairs,
    /// A write, many reads, and a write.
    ReadsBetweenWrites,
    /// A write, gets of a large value, and large sets.
    GetsThenSets,
    /// Ephemerals are created, deleted, and listed after a sync.
    Ephemerals,
    /// Writes whose events are long.
    LongPaths,
    /// A recursive watch on the root, and nothing else.
    WatchAll,
}

const RANDOM_PATTERNS: [Pattern; 7] = {
    use Pattern::*;
    [Mix, Mix, Mix, Pairs, ReadsBetweenWrites, GetsThenSets, Ephemerals]
};

const EPHEMERAL: i32 = 1;

/// One request.
#[derive(Clone, Debug)]
pub struct Step {
    /// Its frame after the xid.
    pub bytes: Vec<u8>,
    pub pause: Pause,
}

/// What a client waits for before it queues a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pause {
    None,
    Rounds(u64),
    AllReplies,
    /// The ends of all other clients.
    OtherClients,
}

struct Author<'a> {
    random: &'a mut Random,
    is_keeper: bool,
    value_bytes_max: u64,
    steps: Vec<Step>,
    pause: Pause,
}

/// All requests of a client. The last one is closeSession.
pub fn script(client: &ClientPlan, value_bytes_max: u64, random: &mut Random) -> Vec<Step> {
    let mut author = Author {
        random,
        is_keeper: client.is_keeper,
        value_bytes_max,
        steps: Vec::new(),
        pause: Pause::None,
    };
    if client.is_keeper {
        // As ClickHouse does, it waits for the flags.
        author.push(&Request::GetData(PathWatch { path: FEATURE_FLAGS_PATH.into(), watch: false }));
        author.pause = Pause::AllReplies;
    }
    for path in ["/a", "/b", "/a/0", "/b/0"] {
        author.push(&create(OpCode::Create, path.into(), &[], 0));
    }
    for _ in 0..2 + author.random.pick(4) {
        let pattern = client.pattern.unwrap_or_else(|| author.one_of(&RANDOM_PATTERNS));
        author.add_burst(pattern);
        let rounds = Pause::Rounds(author.random.pick(10));
        author.pause = author.one_of(&[Pause::None, rounds, Pause::AllReplies]);
    }
    if client.pattern == Some(Pattern::WatchAll) {
        // No ping follows closeSession, so this client catches up first.
        author.pause = Pause::OtherClients;
        author.push(&Request::Sync(Some("/".into())));
        author.pause = Pause::AllReplies;
    }
    author.push(&Request::CloseSession);
    author.steps
}

fn create<'a>(op: OpCode, path: Cow<'a, str>, data: &'a [u8], flags: i32) -> Request<'a> {
    Request::Create(
        op,
        CreateRequest { path, data: Some(data), acl: Some(vec![Acl::OPEN]), flags, ttl_ms: None },
    )
}

fn set<'a>(path: Cow<'a, str>, data: &'a [u8]) -> Request<'a> {
    Request::SetData(SetDataRequest { path, data: Some(data), version: -1 })
}

fn any_version(path: Cow<'_, str>) -> PathVersion<'_> {
    PathVersion { path, version: -1 }
}

impl Author<'_> {
    fn one_of<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.random.pick(items.len() as u64) as usize].clone()
    }

    fn push_bytes(&mut self, bytes: Vec<u8>) {
        self.steps.push(Step { bytes, pause: std::mem::replace(&mut self.pause, Pause::None) });
    }

    fn push(&mut self, request: &Request<'_>) {
        let mut bytes = request.op().to_i32().to_be_bytes().to_vec();
        request.encode(&mut bytes);
        self.push_bytes(bytes);
    }

    fn push_keeper(&mut self, request: &KeeperRequest<'_>) {
        let mut bytes = Vec::new();
        request.encode(&mut bytes);
        self.push_bytes(bytes);
    }

    fn path(&mut self) -> Cow<'static, str> {
        let parent = self.one_of(&["/a", "/a", "/b", "/a/0"]);
        match self.random.pick(8) {
            0..3 => parent.into(),
            _ => format!("{parent}/{}", self.random.pick(6)).into(),
        }
    }

    fn path_watch(&mut self, path: Cow<'static, str>) -> PathWatch<'static> {
        PathWatch { path, watch: self.random.pick(3) == 0 }
    }

    fn value(&mut self) -> Vec<u8> {
        let bytes = self.random.pick(self.value_bytes_max) >> self.one_of(&[0, 0, 5]);
        self.value_of(bytes)
    }

    /// Random bytes, so that compression does not shrink them.
    fn value_of(&mut self, bytes: u64) -> Vec<u8> {
        (0..bytes.div_ceil(8)).flat_map(|_| self.random.next().to_le_bytes()).collect()
    }

    fn add_burst(&mut self, pattern: Pattern) {
        let (count, path) = (1 + self.random.pick(24), self.path());
        match pattern {
            Pattern::Mix => (0..count).for_each(|_| self.add_any()),
            Pattern::Pairs => {
                for _ in 0..count {
                    let path = self.path();
                    self.add_read(path.clone());
                    self.add_write(path);
                }
            }
            Pattern::ReadsBetweenWrites => {
                self.add_write(path.clone());
                (0..count).for_each(|_| self.add_read(path.clone()));
                self.pause = Pause::Rounds(self.random.pick(4));
                self.add_write(path);
            }
            Pattern::GetsThenSets => {
                let value = self.value_of(self.value_bytes_max);
                self.push(&set("/a".into(), &value));
                let get = Request::GetData(PathWatch { path: "/a".into(), watch: false });
                (0..count / 2).for_each(|_| self.push(&get));
                (0..count / 2).for_each(|_| self.push(&set(path.clone(), &value)));
            }
            Pattern::Ephemerals => (0..count.div_ceil(3)).for_each(|_| self.add_ephemeral_requests()),
            Pattern::LongPaths => {
                let path = format!("/b/{}", "n".repeat(600));
                self.push(&create(OpCode::Create, (&path).into(), &[], 0));
                (0..count).for_each(|_| self.push(&set((&path).into(), &[])));
            }
            Pattern::WatchAll => self.push(&Request::AddWatch("/".into(), 1)),
        }
    }

    fn add_ephemeral_requests(&mut self) {
        let [own, other] = [(); 2].map(|()| format!("/b/{}", 1 + self.random.pick(2)));
        self.push(&Request::Delete(any_version(other.into())));
        self.push(&create(OpCode::Create, own.into(), &[], EPHEMERAL));
        self.pause = self.one_of(&[Pause::None, Pause::AllReplies]);
        self.push(&Request::Sync(Some("/".into())));
        self.push(&Request::GetEphemerals(Some("/".into())));
    }

    fn add_any(&mut self) {
        let path = self.path();
        match self.random.pick(20) {
            0..7 => self.add_write(path),
            7..16 => self.add_read(path),
            16 => self.push(&Request::Sync(Some(path))),
            _ => self.add_session_request(path),
        }
    }

    fn add_write(&mut self, path: Cow<'static, str>) {
        let value = self.value();
        match self.random.pick(if self.is_keeper { 12 } else { 9 }) {
            0..3 => self.push(&set(path, &value)),
            3..6 => {
                let (op, flags) =
                    (self.one_of(&[OpCode::Create, OpCode::Create2]), self.one_of(&[0, 0, 1, 2, 3]));
                self.push(&create(op, path, &value, flags));
            }
            6 => self.push(&Request::Delete(any_version(path))),
            7 => {
                let user = format!("{}:x", "u".repeat(1 + value.len() / 4));
                let acl = vec![Acl::OPEN, Acl { id: Id::new("digest", &user), ..Acl::OPEN }];
                self.push(&Request::SetAcl(SetAclRequest { path, acl: Some(acl), version: -1 }));
            }
            8 => {
                // Its events can take several turns.
                let creates =
                    (0..self.random.pick(12)).map(|_| create(OpCode::Create, "/a/m".into(), &[], 3));
                let parts = [Request::Check(any_version("/a".into())), set(path, &value)];
                self.push(&Request::Multi(parts.into_iter().chain(creates).collect()));
            }
            _ => self.add_keeper_write(&path, &value),
        }
    }

    fn add_keeper_write(&mut self, path: &str, value: &[u8]) {
        let with = |request, extension| KeeperOperation { request, extension };
        let operation = self.one_of(&[
            KeeperOperation::create_if_not_exists(path, value, vec![Acl::OPEN]),
            KeeperOperation::remove_recursive(path, 4),
            with(Request::Delete(any_version(path.into())), Extension::TryRemove),
            with(Request::Check(any_version(path.into())), Extension::CheckNotExists),
            with(Request::Check(any_version(path.into())), Extension::CheckStat(Stat::default())),
        ]);
        match self.random.pick(2) {
            0 => self.push_keeper(&KeeperRequest::Alone(operation)),
            _ => self.push_keeper(&KeeperRequest::Multi(vec![operation, set("/b".into(), &[]).into()])),
        }
    }

    fn add_read(&mut self, path: Cow<'static, str>) {
        let read = self.path_watch(path.clone());
        match self.random.pick(if self.is_keeper { 16 } else { 12 }) {
            0..4 => self.push(&Request::GetData(read)),
            4 => self.push(&Request::Exists(read)),
            5 => self.push(&Request::GetChildren(read)),
            6 | 7 => self.push(&Request::GetChildren2(read)),
            8 => self.push(&Request::GetAcl(path)),
            9 => self.push(&Request::GetAllChildrenNumber(path)),
            10 if self.random.pick(3) == 0 => self.push(&Request::GetEphemerals(Some(path))),
            10 => self.push(&Request::GetData(read)),
            11 if !self.is_keeper => {
                let (own, other) =
                    (PathWatch { path, watch: false }, PathWatch { path: self.path(), watch: false });
                self.push(&Request::MultiRead(vec![Request::GetData(own), Request::GetChildren(other)]));
            }
            11 | 12 => {
                let other = self.path();
                let exists = Request::Exists(self.path_watch(other));
                let parts = vec![Request::GetData(read).into(), exists.into(), self.keeper_list(path)];
                self.push_keeper(&KeeperRequest::MultiRead(parts));
            }
            _ => {
                let list = self.keeper_list(path);
                self.push_keeper(&KeeperRequest::Alone(list));
            }
        }
    }

    fn keeper_list(&mut self, path: Cow<'static, str>) -> KeeperOperation<'static> {
        let filter = self.one_of(&[Filter::All, Filter::Persistent, Filter::Ephemeral]);
        // The values of all children could exceed the memory of the whole server.
        let data = self.value_bytes_max < 100;
        let extension = match self.random.pick(3) {
            0 => return KeeperOperation::list_recursive(path, 100),
            1 => Extension::FilteredList(filter),
            _ => Extension::ListWithData { filter, stats: true, data },
        };
        KeeperOperation { request: Request::GetChildren2(self.path_watch(path)), extension }
    }

    fn add_session_request(&mut self, path: Cow<'static, str>) {
        let (kind, user) = (1 + self.random.pick(5) as i32, format!("user{}:secret", self.random.pick(3)));
        let request = match self.random.pick(8) {
            0..3 => Request::AddWatch(path, self.one_of(&[0, 1])),
            3 => Request::RemoveWatches(path, kind),
            4 => Request::CheckWatches(path, kind),
            5 => Request::SetWatches(SetWatchesRequest {
                relative_zxid: self.one_of(&[Zxid::ZERO, Zxid(i64::MAX)]),
                data: vec![path],
                exist: vec![self.path()],
                child: vec![self.path()],
                ..SetWatchesRequest::default()
            }),
            6 => Request::Auth(AuthRequest { scheme: "digest".into(), auth: Some(user.as_bytes()) }),
            _ => Request::WhoAmI,
        };
        self.push(&request);
    }
}
