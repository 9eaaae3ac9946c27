//! A client that takes a lock as kazoo's `Lock` does, and holds it for a while. It considers itself the
//! holder for as long as it is connected.

use super::{
    session::{Answer, Heard, Session},
    world::World,
};
use zkfast_wire::{
    Acl, ErrorCode, OpCode, Request,
    request::{CreateRequest, PathVersion, PathWatch},
};

const LOCK: &str = "/lock";
const EPHEMERAL_SEQUENTIAL: i32 = 3;

#[derive(Debug)]
pub enum Asked {
    /// The node of the lock.
    Lock,
    /// This client's node among the contenders.
    Create,
    /// The list of contenders.
    List,
    /// Whether the preceding contender still exists.
    Before,
    Release,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Stage {
    /// No request is in flight.
    Idle,
    /// It waits for an answer or an event.
    Waits,
    Holds {
        until_ms: u64,
    },
}

pub struct Locker {
    number: usize,
    pub session: Session<Asked>,
    stage: Stage,
    /// The own node, as far as it is known.
    own: Option<String>,
    /// How often it had the lock.
    pub holds: u64,
}

/// The distance between the numbers of a client and of its replacement.
const LIVES: usize = 16;

impl Locker {
    pub fn new(number: usize, timeout_ms: u64) -> Self {
        Self { number, session: Session::new(timeout_ms), stage: Stage::Idle, own: None, holds: 0 }
    }

    /// The client crashes without closing its session, and a new client replaces it.
    pub fn die(&mut self) {
        self.number += LIVES;
        self.session.die();
        (self.stage, self.own) = (Stage::Idle, None);
    }

    /// Whether this client considers itself the holder of the lock.
    pub fn believes(&self, now_ms: u64) -> bool {
        matches!(self.stage, Stage::Holds { .. }) && self.session.is_connected(now_ms)
    }

    pub fn act(&mut self, world: &mut World) {
        if !self.session.is_connected(world.now_ms) {
            return;
        }
        if !world.recovers && world.chance(8 * world.plan.moves_one_in) {
            return self.die();
        }
        if world.chance(world.plan.moves_one_in) {
            let heard = self.session.break_off(world);
            return heard.into_iter().for_each(|heard| self.take(world, heard));
        }
        match self.stage {
            Stage::Idle if self.session.outstanding() == 0 => self.list(world),
            Stage::Holds { until_ms } if world.now_ms >= until_ms => self.release(world),
            // After the faults have ended, each client must get the lock once.
            Stage::Holds { .. } if world.recovers && world.chance(20) => self.release(world),
            _ => {}
        }
    }

    fn release(&mut self, world: &mut World) {
        self.stage = Stage::Waits;
        if let Some(own) = self.own.clone() {
            let delete = PathVersion { path: format!("{LOCK}/{own}").into(), version: -1 };
            self.session.ask(world, &Request::Delete(delete), Asked::Release);
        }
    }

    fn list(&mut self, world: &mut World) {
        self.stage = Stage::Waits;
        let get = PathWatch { path: LOCK.into(), watch: false };
        self.session.ask(world, &Request::GetChildren(get), Asked::List);
    }

    fn create(&mut self, world: &mut World, path: String, flags: i32, asked: Asked) {
        self.stage = Stage::Waits;
        let acl = Some(vec![Acl::OPEN]);
        let create = CreateRequest { path: path.into(), data: None, acl, flags, ttl_ms: None };
        self.session.ask(world, &Request::Create(OpCode::Create, create), asked);
    }

    pub fn hear(&mut self, world: &mut World) {
        for heard in self.session.hear(world) {
            self.take(world, heard);
        }
    }

    fn take(&mut self, world: &mut World, heard: Heard<Asked>) {
        match heard {
            Heard::Connected { is_new: true } => {
                (self.stage, self.own) = (Stage::Idle, None);
                self.create(world, LOCK.to_owned(), 0, Asked::Lock);
            }
            // A holder keeps its lock. The outcome of an unanswered request has to be looked up.
            Heard::Connected { is_new: false } if matches!(self.stage, Stage::Holds { .. }) => {}
            Heard::Connected { is_new: false } => self.list(world),
            Heard::Lost => {}
            Heard::Ended => (self.stage, self.own) = (Stage::Idle, None),
            Heard::Event if self.stage == Stage::Waits => self.list(world),
            Heard::Event => {}
            Heard::Answer(asked, answer) => self.answered(world, &asked, answer),
        }
    }

    fn answered(&mut self, world: &mut World, asked: &Asked, answer: Answer) {
        if matches!(answer.code, ErrorCode::SESSION_EXPIRED | ErrorCode::SESSION_MOVED) {
            // Its connection will be closed.
            return;
        }
        match (asked, answer.code) {
            (Asked::Lock, ErrorCode::OK | ErrorCode::NODE_EXISTS)
            | (Asked::Release, ErrorCode::OK | ErrorCode::NO_NODE) => self.stage = Stage::Idle,
            (Asked::Create, ErrorCode::OK) => self.list(world),
            (Asked::List, ErrorCode::OK) => self.look(world, answer.names),
            (Asked::Before, ErrorCode::OK) => {}
            (Asked::Before, ErrorCode::NO_NODE) => self.list(world),
            // The server lags behind the one that created the lock's node.
            (Asked::List, ErrorCode::NO_NODE) => self.create(world, LOCK.to_owned(), 0, Asked::Lock),
            (Asked::Lock | Asked::Create | Asked::Release, ErrorCode::SYSTEM_ERROR) if world.was_full => {
                self.stage = Stage::Idle;
            }
            (_, code) => panic!("{asked:?}: {code}"),
        }
    }

    /// The first contender holds the lock. Every other contender waits for its predecessor.
    fn look(&mut self, world: &mut World, mut names: Vec<String>) {
        let prefix = format!("c{}-", self.number);
        names.sort_by_key(|name| name.rsplit('-').next().map(str::to_owned));
        let own = names.iter().position(|name| name.starts_with(&prefix));
        self.own = own.map(|place| names[place].clone());
        match own {
            None => self.create(world, format!("{LOCK}/{prefix}"), EPHEMERAL_SEQUENTIAL, Asked::Create),
            Some(0) => {
                let until_ms = world.now_ms + world.random.below(world.plan.holds_ms_max);
                self.stage = Stage::Holds { until_ms };
                self.holds += 1;
            }
            Some(place) => {
                let path = format!("{LOCK}/{}", names[place - 1]);
                let exists = PathWatch { path: path.into(), watch: true };
                self.session.ask(world, &Request::Exists(exists), Asked::Before);
            }
        }
    }
}
