//! A client that writes numbers to its own node and to a shared node, and checks every reply.

use super::{
    session::{Answer, Heard, Session},
    world::World,
};
use zkfast_wire::{
    Acl, ErrorCode, OpCode, Request,
    request::{CreateRequest, PathWatch, SetDataRequest, SetWatchesRequest},
};

const SHARED: &str = "/shared";

/// The lowest random draw that selects a sync and a read.
const SYNCED_READ: u64 = 30;

/// A request in flight, and the expectation for its reply.
#[derive(Debug)]
pub enum Asked {
    /// Creates a node, unless it exists.
    Create { is_shared: bool },
    /// A request whose reply only has to report success.
    Nothing,
    /// The own number is written.
    Write(u64),
    /// The own number is read.
    Read,
    /// The shared node is written: no version before this one.
    SetShared { least: i32 },
    /// It is read, and perhaps watched.
    GetShared { least: i32, watches: bool },
}

pub struct Writer {
    path: String,
    number: usize,
    pub session: Session<Asked>,
    /// Whether the own node is known to be there, and the shared one.
    is_made: [bool; 2],
    /// Own writes that were acknowledged.
    pub written: u64,
    /// Own numbers that were refused.
    pub refused: Vec<u64>,
    /// That of the own node, with the number that is `known`.
    version: i32,
    /// The last own number that was acknowledged, or read; and the last that was sent.
    known: u64,
    sent: u64,
    /// The own number as last seen over this connection. No other client writes it, and a session resumes
    /// only when its earlier requests have completed or been dropped. So the next reply must show the same
    /// number.
    seen: Option<u64>,
    /// The version of the shared node at which this session watches it.
    watched: Option<i32>,
    /// For so many more times it acts soon.
    eager: u64,
}

impl Writer {
    pub fn new(number: usize, timeout_ms: u64) -> Self {
        let (path, session) = (format!("/own{number}"), Session::new(timeout_ms));
        Self {
            path,
            number,
            session,
            is_made: [false; 2],
            written: 0,
            refused: Vec::new(),
            version: 0,
            known: 0,
            sent: 0,
            seen: None,
            watched: None,
            eager: 0,
        }
    }

    /// Whether it has just been connected.
    pub fn is_eager(&self) -> bool {
        self.eager > 0
    }

    pub fn act(&mut self, world: &mut World) {
        if !self.session.is_connected(world.now_ms) {
            return;
        }
        self.eager = self.eager.saturating_sub(1);
        if world.chance(world.plan.moves_one_in) {
            // With a write in flight.
            self.write(world);
            let heard = self.session.break_off(world);
            return heard.into_iter().for_each(|heard| self.take(world, heard));
        }
        // With many writes in flight, every read would wait for one.
        if self.session.outstanding() as u64 > world.random.pick(world.plan.outstanding_max) {
            return;
        }
        let only_reads = self.number < world.plan.readers && !world.recovers;
        match if only_reads { SYNCED_READ } else { world.random.below(40) } {
            0..12 => self.write(world),
            12..24 => self.read(world),
            24..30 => {
                // Values differ, so that the model can tell them apart.
                let first = world.now_ms as usize + self.number;
                let value: Vec<u8> =
                    (first..first + world.plan.value_bytes).map(|at| 1 + (at % 251) as u8).collect();
                let set = SetDataRequest { path: SHARED.into(), data: Some(&value), version: -1 };
                let asked = Asked::SetShared { least: world.told.by_anybody + 1 };
                self.session.ask(world, &Request::SetData(set), asked);
            }
            SYNCED_READ..33 => {
                // S23: whatever any client was shown, on any server.
                let asked = Asked::GetShared { least: world.told.by_anybody, watches: false };
                self.session.ask(world, &Request::Sync(Some("/".into())), Asked::Nothing);
                let get = PathWatch { path: SHARED.into(), watch: false };
                self.session.ask(world, &Request::GetData(get), asked);
            }
            _ => {
                let watches = world.chance(3);
                let server = self.session.server(world).expect("it is connected");
                let get = PathWatch { path: SHARED.into(), watch: watches };
                let asked = Asked::GetShared { least: world.told.by_server[server], watches };
                self.session.ask(world, &Request::GetData(get), asked);
            }
        }
    }

    fn write(&mut self, world: &mut World) {
        self.sent += 1;
        let (path, data) = (self.path.clone(), self.sent.to_be_bytes());
        let set = SetDataRequest { path: path.into(), data: Some(&data), version: -1 };
        self.session.ask(world, &Request::SetData(set), Asked::Write(self.sent));
    }

    fn read(&mut self, world: &mut World) {
        let get = PathWatch { path: self.path.clone().into(), watch: false };
        self.session.ask(world, &Request::GetData(get), Asked::Read);
    }

    fn create(&mut self, world: &mut World) {
        for (is_shared, path) in [(true, SHARED), (false, &self.path)] {
            if !self.is_made[usize::from(is_shared)] {
                let (acl, data) = (Some(vec![Acl::OPEN]), Some(&[0; 8][..]));
                let create = CreateRequest { path: path.into(), data, acl, flags: 0, ttl_ms: None };
                self.session.ask(
                    world,
                    &Request::Create(OpCode::Create, create),
                    Asked::Create { is_shared },
                );
            }
        }
    }

    /// Client libraries do the same after they have resumed a session.
    fn watch_again(&mut self, world: &mut World) {
        let watches = SetWatchesRequest {
            relative_zxid: self.session.last_zxid,
            data: vec![SHARED.into()],
            ..SetWatchesRequest::default()
        };
        self.session.ask(world, &Request::SetWatches(watches), Asked::Nothing);
    }

    pub fn hear(&mut self, world: &mut World) {
        for heard in self.session.hear(world) {
            self.take(world, heard);
        }
    }

    fn take(&mut self, world: &mut World, heard: Heard<Asked>) {
        match heard {
            Heard::Connected { is_new } => {
                self.eager = world.random.below(12);
                if is_new {
                    // Its server may be behind the one before.
                    self.session.ask(world, &Request::Sync(Some("/".into())), Asked::Nothing);
                }
                if self.watched.is_some() {
                    self.watch_again(world);
                }
                self.create(world);
                self.read(world);
            }
            Heard::Lost => self.seen = None,
            Heard::Ended => self.watched = None,
            Heard::Event => assert!(self.watched.take().is_some(), "nothing is watched"),
            Heard::Answer(asked, answer) => self.answered(world, &asked, &answer),
        }
    }

    /// Checks a read of the own node. Its version counts the writes that were applied: each at most once, and
    /// none without a reply while the connection is open.
    fn know(&mut self, number: u64, answer: &Answer) {
        let version = answer.stat.expect("a stat").version;
        let (landed, sent) = (version - self.version, (number - self.known) as i32);
        let most = if self.seen.is_some() { sent.min(1) } else { sent };
        assert!(
            (sent.min(1)..=most).contains(&landed),
            "{}: {landed} writes have landed, of {most}",
            self.path
        );
        (self.known, self.seen, self.version) = (number, Some(number), version);
    }

    fn answered(&mut self, world: &mut World, asked: &Asked, answer: &Answer) {
        if matches!(answer.code, ErrorCode::SESSION_EXPIRED | ErrorCode::SESSION_MOVED) {
            // Its connection will be closed.
            return;
        }
        let is_shared = !matches!(asked, Asked::Write(_) | Asked::Read);
        match (asked, answer.code) {
            (Asked::Write(number), ErrorCode::SYSTEM_ERROR) if world.was_full => {
                return self.refused.push(*number);
            }
            (Asked::Create { .. } | Asked::SetShared { .. }, ErrorCode::SYSTEM_ERROR) if world.was_full => {
                return;
            }
            (_, ErrorCode::NO_NODE) if world.was_full && !self.is_made[usize::from(is_shared)] => {
                return self.create(world);
            }
            (Asked::Create { .. }, ErrorCode::NODE_EXISTS) | (_, ErrorCode::OK) => {}
            (_, code) => panic!("{asked:?}: {code}"),
        }
        match *asked {
            Asked::Nothing => {}
            Asked::Create { is_shared } => self.is_made[usize::from(is_shared)] = true,
            Asked::Write(number) => {
                self.written += 1;
                self.know(number, answer);
            }
            Asked::Read => {
                let number = u64::from_be_bytes(answer.data[..].try_into().expect("8 bytes"));
                let (path, known, sent) = (&self.path, self.known, self.sent);
                assert!((known..=sent).contains(&number), "{path}: {number}, not {known} to {sent}");
                let seen = self.seen.unwrap_or(number);
                assert_eq!(number, seen, "{path}: an older write has landed, or a newer one has gone");
                assert!(!self.refused.contains(&number), "{path}: {number} was refused, and is there");
                self.know(number, answer);
            }
            Asked::SetShared { least } | Asked::GetShared { least, .. } => {
                let version = answer.stat.expect("a stat").version;
                assert!(version >= least, "version {version}, and {least} was told before");
                // W16.
                let watched = self.watched.unwrap_or(version);
                assert!(version <= watched, "version {version} before the event of {watched}");
                if let Asked::GetShared { watches: true, .. } = asked {
                    self.watched = Some(version);
                }
                let server = self.session.server(world);
                world.told.by_anybody = world.told.by_anybody.max(version);
                if let Some(server) = server {
                    let told = &mut world.told.by_server[server];
                    *told = version.max(*told);
                }
            }
        }
    }
}
