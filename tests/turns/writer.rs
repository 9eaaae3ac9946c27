//! A client that writes numbers to a node of its own and to one that all share, and believes what it is told.

use super::{
    session::{Answer, Heard, Session},
    world::World,
};
use zkfast_wire::{
    Acl, ErrorCode, OpCode, Request,
    request::{CreateRequest, PathWatch, SetDataRequest},
};

const SHARED: &str = "/shared";

/// What was asked, and what the answer must say.
#[derive(Debug)]
pub enum Asked {
    /// A node is made, unless it is there.
    Create,
    Sync,
    /// The own number is written.
    Write(u64),
    /// The own number is read.
    Read,
    /// The shared node is written: no version before this one.
    SetShared {
        least: i32,
    },
    /// It is read, and perhaps watched.
    GetShared {
        least: i32,
        watches: bool,
    },
}

pub struct Writer {
    path: String,
    pub session: Session<Asked>,
    /// Both nodes are there.
    is_made: bool,
    /// The last own number that was acknowledged, or read; and the last that was sent.
    known: u64,
    sent: u64,
    /// The own number as it was last told over this connection. Nobody else writes it, and whoever comes back is told when all that
    /// it asked before is done or never will be: so the next answer shows the same.
    seen: Option<u64>,
    /// The version of the shared node at which this connection watches it.
    watched: Option<i32>,
}

impl Writer {
    pub fn new(number: usize, timeout_ms: u64) -> Self {
        let (path, session) = (format!("/own{number}"), Session::new(timeout_ms));
        Self { path, session, is_made: false, known: 0, sent: 0, seen: None, watched: None }
    }

    pub fn act(&mut self, world: &mut World) {
        if !self.session.is_connected(world.now_ms) {
            return;
        }
        if world.chance(world.plan.moves_one_in) {
            // With a write on its way.
            self.write(world);
            let heard = self.session.break_off(world);
            return heard.into_iter().for_each(|heard| self.take(world, heard));
        }
        // With much under way every read would wait for a write.
        if self.session.outstanding() as u64 > world.random.below(5) {
            return;
        }
        match world.random.below(40) {
            0..12 => self.write(world),
            12..24 => self.read(world),
            24..30 => {
                let value = vec![b'x'; world.plan.value_bytes];
                let set = SetDataRequest { path: SHARED.into(), data: Some(&value), version: -1 };
                let asked = Asked::SetShared { least: world.told.by_anybody + 1 };
                self.session.ask(world, &Request::SetData(set), asked);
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

    pub fn hear(&mut self, world: &mut World) {
        for heard in self.session.hear(world) {
            self.take(world, heard);
        }
    }

    fn take(&mut self, world: &mut World, heard: Heard<Asked>) {
        match heard {
            Heard::Connected { is_new } => {
                if is_new {
                    // Its server may be behind the one before.
                    self.session.ask(world, &Request::Sync(Some("/".into())), Asked::Sync);
                }
                if !self.is_made {
                    for path in [SHARED.to_owned(), self.path.clone()] {
                        let (acl, data) = (Some(vec![Acl::OPEN]), Some(&[0; 8][..]));
                        let create = CreateRequest { path: path.into(), data, acl, flags: 0, ttl_ms: None };
                        self.session.ask(world, &Request::Create(OpCode::Create, create), Asked::Create);
                    }
                }
                self.read(world);
            }
            Heard::Lost => (self.seen, self.watched) = (None, None),
            Heard::Ended => {}
            Heard::Event => assert!(self.watched.take().is_some(), "nothing is watched"),
            Heard::Answer(asked, answer) => self.answered(world, &asked, &answer),
        }
    }

    fn answered(&mut self, world: &mut World, asked: &Asked, answer: &Answer) {
        if let Asked::Create = asked {
            return assert!(matches!(answer.code, ErrorCode::OK | ErrorCode::NODE_EXISTS));
        }
        if matches!(answer.code, ErrorCode::SESSION_EXPIRED | ErrorCode::SESSION_MOVED) {
            // Its connection will be closed.
            return;
        }
        assert_eq!(answer.code, ErrorCode::OK, "{asked:?}");
        match *asked {
            Asked::Create | Asked::Sync => {}
            Asked::Write(number) => (self.known, self.seen) = (number, Some(number)),
            Asked::Read => {
                let number = u64::from_be_bytes(answer.data[..].try_into().expect("8 bytes"));
                let (path, known, sent) = (&self.path, self.known, self.sent);
                assert!((known..=sent).contains(&number), "{path}: {number}, not {known} to {sent}");
                let seen = self.seen.replace(number).unwrap_or(number);
                assert_eq!(number, seen, "{path}: an older write has landed, or a newer one has gone");
                (self.known, self.is_made) = (number, true);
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
