//! The ensemble as its operator sees it: a client for single requests, and the checks of its availability.

use super::promises::{self, Promises, history};
use crate::turns::{operator, plan::Plan, server::Server, store, world::World};
use zkfast_storage::{diverged, epochs::EpochFile, member_state};
use zkfast_wire::{
    ConnectRequest, Ensemble, ErrorCode, ReplyHeader, Request, SessionId, Xid, Zxid, frame,
    request::SetDataRequest,
};
use zkfast_zab::{Health, RECOVERY_EPOCH_GAP};

/// An intact, connected quorum serves within this time, which is shorter than syncLimit.
pub const SERVICE_MS: u64 = 7000;

/// The client's timeout for a reply.
const REPLY_MS: u64 = 1500;

/// Long enough for every server to store its verdict, and to report a wait.
pub const SETTLE_MS: u64 = 2500;

pub fn lines(voters: usize) -> Ensemble {
    let lines: String = (0..voters).map(|host| operator::line(host, 2888, "participant") + "\n").collect();
    Ensemble::parse(&lines).expect("good lines")
}

pub struct Site {
    pub world: World,
    pub promises: Promises,
    /// The first so many hosts are the ensemble.
    pub voters: usize,
    /// The files of the first state with a write.
    pub backup: tempfile::TempDir,
    /// The plan's faults strike.
    pub has_faults: bool,
    /// The run goes on although the guarantees about data are void.
    pub must_serve_anyway: bool,
    writes: u8,
}

impl Site {
    pub fn new(plan: Plan, voters: usize) -> Self {
        let mut world = World::new(plan);
        world.hosts.iter_mut().for_each(|host| host.lines = Some(lines(voters)));
        (voters..world.hosts.len()).for_each(|host| world.halt(host));
        let backup = tempfile::tempdir_in(world.dirs(0).snapshots.with_file_name("")).expect("room");
        let mut site = Self {
            world,
            promises: Promises::default(),
            voters,
            backup,
            has_faults: false,
            must_serve_anyway: false,
            writes: 0,
        };
        site.require_all();
        site.world.terminate(0);
        store::copy_files(&site.world.dirs(0).snapshots, site.backup.path());
        site.world.resume(0, false);
        site.require_all();
        site
    }

    pub const fn is_over(&self) -> bool {
        self.promises.are_void() && !self.must_serve_anyway || self.promises.has_wrong_leader
    }

    /// Runs until `result` has one, or `limit_ms` have passed.
    pub fn await_some<T>(
        &mut self,
        limit_ms: u64,
        mut result: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<T> {
        let deadline_ms = self.world.now_ms + limit_ms;
        while self.world.now_ms < deadline_ms && !self.is_over() {
            if self.has_faults {
                self.world.disturb();
            }
            self.world.go_on();
            self.promises.watch(&self.world, self.voters);
            if let Some(found) = result(self) {
                return Some(found);
            }
        }
        None
    }

    pub fn wait(&mut self, ms: u64) {
        self.await_some(ms, |_| None::<()>);
        for host in 0..self.voters {
            let (dirs, highest) = (self.world.dirs(host), &mut self.promises.highest_epoch);
            *highest = promises::epoch(dirs, EpochFile::Accepted).max(*highest);
            let serves = self.world.running(host).is_some_and(Server::is_serving);
            assert!(
                !serves || !store::is_recovering(dirs),
                "a recovering member serves: server {}",
                host + 1
            );
        }
    }

    /// Ends the faults. Stopped servers stay stopped.
    pub fn heal(&mut self) {
        let halted: Vec<_> = (0..self.world.hosts.len()).filter(|host| self.world.is_halted(*host)).collect();
        let plan = self.world.plan.clone();
        self.world.heal();
        (self.world.plan, self.has_faults) = (plan, false);
        halted.into_iter().for_each(|host| self.world.halt(host));
    }

    pub fn serving(&self) -> Vec<usize> {
        (0..self.voters).filter(|host| self.world.running(*host).is_some_and(Server::takes_writes)).collect()
    }

    /// Whether this running server has writes of another history than the server with the highest zxid.
    pub fn holds_other_data(&self, host: usize) -> bool {
        let newest = (0..self.voters)
            .filter_map(|host| self.world.running(host))
            .map(Server::tree)
            .max_by_key(|tree| tree.last_applied());
        let Some((own, newest)) = self.world.running(host).map(Server::tree).zip(newest) else {
            return false;
        };
        let has_missed_consent =
            own.last_applied().epoch().0 + RECOVERY_EPOCH_GAP / 2 < self.promises.highest_epoch;
        own.holds_data() && (has_missed_consent || !history(newest).starts_with(&history(own)))
    }

    fn exchange(&mut self, wire: usize, bytes: &[u8]) -> Option<Vec<u8>> {
        self.world.send(wire, bytes);
        self.await_some(REPLY_MS, |site| match site.world.receive(wire) {
            (reply, is_closed) if reply.is_empty() => is_closed.then_some(None),
            (reply, _) => Some(Some(reply)),
        })?
    }

    /// Sends one request in a new session. Returns its zxid if it succeeds.
    pub fn call(&mut self, host: usize, request: &Request<'_>) -> Option<Zxid> {
        let wire = self.world.connect(host)?;
        let connect = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: 4000,
            session: SessionId(0),
            password: &[0; 16],
            read_only: None,
        };
        let (mut first, mut second) = (Vec::new(), Vec::new());
        frame::write(&mut first, |out| connect.encode(out));
        request.write(Xid(1), &mut second);
        let reply = self.exchange(wire, &first).and_then(|_| self.exchange(wire, &second));
        self.world.leave(wire);
        let header = ReplyHeader::decode(&mut frame::decoders(&reply?, usize::MAX).next()?.ok()?).ok()?;
        (header.err == ErrorCode::OK).then_some(header.zxid)
    }

    /// Tries one write on any server that serves.
    pub fn write(&mut self) -> Option<()> {
        let serving = self.serving();
        let host = *serving.get(self.world.random.below(serving.len().max(1) as u64) as usize)?;
        let mut value = history(self.world.running(host)?.tree());
        let version = value.len() as i32;
        self.writes = self.writes.wrapping_add(1);
        value.push(self.writes);
        let zxid = self.call(
            host,
            &Request::SetData(SetDataRequest { path: "/".into(), data: Some(&value), version }),
        )?;
        log::info!("acknowledged: {value:?} at {zxid}");
        self.promises.acknowledge(value, zxid);
        self.promises.copies.clear();
        self.wait(200);
        for host in self.serving() {
            let server = self.world.server(host);
            if self.promises.is_current(server.tree()) && server.durable() >= zxid {
                self.promises.intact.insert(host);
                self.promises.copies.insert(host);
                self.promises.former_members.insert(host);
            }
        }
        Some(())
    }

    /// Fails with this message unless a write is soon acknowledged.
    pub fn require_service(&mut self, message: &str) {
        self.heal();
        let is_served = self.await_some(SERVICE_MS, Self::write).is_some();
        assert!(is_served || self.is_over(), "{message}: {:?}", self.advice());
    }

    /// Every server that has all voters in its lines returns to service. As with Apache, any other may not know the leader.
    pub fn require_all(&mut self) {
        self.heal();
        let is_dynamic = self.world.plan.shape.first_members.is_some();
        let knows_all = |host: &usize| {
            is_dynamic || self.world.hosts[*host].lines.iter().any(|lines| lines.members.len() >= self.voters)
        };
        let expected: Vec<_> = (0..self.voters).filter(knows_all).collect();
        let have_returned = self.await_some(SERVICE_MS, |site| {
            expected.iter().all(|host| site.serving().contains(host)).then(|| site.write())?
        });
        assert!(have_returned.is_some() || self.is_over(), "a server stays out: {:?}", self.advice());
    }

    /// The servers that wait, with their messages.
    pub fn advice(&self) -> Vec<(usize, String)> {
        (0..self.voters).filter_map(|host| Some((host, self.world.running(host)?.notice()?))).collect()
    }

    pub fn replace_disk(&mut self, host: usize) {
        store::replace_disk(&self.world.open_files(host));
        self.promises.former_members.remove(&host);
        self.promises.note_damage(&self.world, host);
    }

    /// Deletes `version-2`.
    pub fn wipe(&mut self, host: usize) {
        store::wipe(&self.world.open_files(host));
        self.promises.note_damage(&self.world, host);
    }

    /// `zkfast members accept-loss`. Returns whether it succeeds.
    pub fn accept_loss(&mut self, host: usize) -> bool {
        let directory = &self.world.dirs(host).snapshots;
        if diverged::exists(directory) {
            return false;
        }
        if self.world.running(host).is_none() && member_state::read(directory).is_none() {
            member_state::write(directory, Some(&Health::INTACT.to_string())).expect("room");
        }
        if member_state::accept_loss(directory).is_err() {
            return false;
        }
        store::stamp(&directory.join(member_state::NAME), self.world.now_ms + 1);
        self.promises.consent();
        self.promises.check_second_consent(&self.world, self.voters);
        true
    }
}
