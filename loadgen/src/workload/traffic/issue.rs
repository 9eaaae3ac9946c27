//! Sends the operations of the generated load, and keeps the connections of a closed loop full.

use super::{Deferred, Stage, Traffic};
use crate::{
    connection::{
        engine::Links,
        link::{Link, Phase, RequestSpec, Session},
    },
    measure::clock::Nanos,
    workload::{
        mix::Pace,
        operation::{
            Mode, Operation, literal, put_create, put_delete, put_multi_part, put_path, put_read, put_set,
        },
        paths::{put_churned_path, put_created_path, put_ephemeral_path, put_list_path, put_sequence_path},
        stamp::Stamp,
    },
};
use zkfast_wire::{OpCode, multi};

/// The `key` of an `ephemeral` or `churn` request that deletes its znode. One that creates it has 0.
pub(super) const DELETES: u64 = 1;

impl Traffic {
    /// Chooses the size of the next value, writes a unique stamp into `self.value`, and returns the stamp.
    fn next_stamp(&mut self) -> Stamp {
        let bytes = self.plan.values.choose(&mut self.random);
        self.stamp_of(bytes)
    }

    /// Like [`Self::next_stamp`], for the set of a watch cycle.
    pub(super) fn next_stamp_of_cycle(&mut self) -> Stamp {
        let bytes = self.plan.values.choose(&mut self.random_of_cycles);
        self.stamp_of(bytes)
    }

    fn stamp_of(&mut self, bytes: usize) -> Stamp {
        self.values_written += 1;
        let stamp = Stamp::new(self.core, self.values_written, bytes);
        stamp.write(&mut self.value);
        stamp
    }

    /// Writes one operation that needs nothing but this link.
    pub(super) fn issue(&mut self, link: &mut Link, operation: Operation, intended: Nanos, now: Nanos) {
        self.in_flight += 1;
        let spec = |op, key, detail| RequestSpec { op, operation, key, detail, intended };
        match operation {
            Operation::Set => {
                let key = self.chooser.next(&mut self.random);
                let stamp = self.next_stamp();
                let keys = &self.plan.keys;
                link.request(now, spec(OpCode::SetData, key, stamp.0), |out| {
                    put_set(out, |out| keys.put(key, out), &self.value[..stamp.value_bytes()]);
                });
            }
            Operation::Get | Operation::Exists => {
                let key = self.chooser.next(&mut self.random);
                let keys = &self.plan.keys;
                let op = if operation == Operation::Get { OpCode::GetData } else { OpCode::Exists };
                link.request(now, spec(op, key, 0), |out| put_read(out, |out| keys.put(key, out), false));
            }
            Operation::Create => self.create(link, intended, now),
            Operation::Delete => {
                let state = &mut self.link_states[link.index];
                if state.deleted == state.created {
                    // There is nothing to delete, so create a znode for the next delete.
                    return self.create(link, intended, now);
                }
                let number = state.deleted;
                state.deleted += 1;
                let (root, connection) = (&self.plan.root, link.number);
                link.request(now, spec(OpCode::Delete, number, 0), |out| {
                    put_delete(out, |out| put_created_path(root, connection, number, out));
                });
            }
            Operation::CreateSequential => {
                let stamp = self.next_stamp();
                let root = &self.plan.root;
                link.request(now, spec(OpCode::Create, 0, stamp.0), |out| {
                    let value = &self.value[..stamp.value_bytes()];
                    put_create(out, |out| put_sequence_path(root, out), value, Mode::Sequential);
                });
            }
            Operation::Children => {
                let root = &self.plan.root;
                link.request(now, spec(OpCode::GetChildren2, 0, 0), |out| {
                    put_read(out, |out| put_list_path(root, out), false);
                });
            }
            Operation::Multi => self.multi(link, intended, now),
            Operation::Ephemeral => {
                let state = &mut self.link_states[link.index];
                let exists = state.has_ephemeral;
                state.has_ephemeral = !exists;
                // Use a new name each time, because after a lost connection the old znode may still exist.
                state.ephemerals += u64::from(!exists);
                let (root, connection, number) = (&self.plan.root, link.number, state.ephemerals);
                let path = |out: &mut Vec<u8>| put_ephemeral_path(root, connection, number, out);
                toggle_ephemeral(link, spec(OpCode::Create, 0, number), exists, path, now);
            }
            Operation::Churn => {
                let churned = &mut self.link_states[link.index].churned;
                let (root, connection, number, exists) =
                    (&self.plan.root, link.number, *churned / 2, *churned % 2 == 1);
                *churned += 1;
                let path = |out: &mut Vec<u8>| put_churned_path(root, connection, number, out);
                toggle_ephemeral(link, spec(OpCode::Create, 0, number), exists, path, now);
            }
            Operation::Sync => {
                link.request(now, spec(OpCode::Sync, 0, 0), |out| put_path(out, literal(&self.plan.root)))
            }
            Operation::Ping => link.request(now, spec(OpCode::Ping, 0, 0), |_| {}),
            Operation::Session
            | Operation::Watch
            | Operation::Event
            | Operation::Check
            | Operation::Claim => {
                unreachable!("{} is begun elsewhere", operation.name())
            }
        }
    }

    fn create(&mut self, link: &mut Link, intended: Nanos, now: Nanos) {
        let state = &mut self.link_states[link.index];
        let number = state.created;
        state.created += 1;
        let stamp = self.next_stamp();
        let (root, connection) = (&self.plan.root, link.number);
        let spec = RequestSpec::new(OpCode::Create, Operation::Create, intended);
        link.request(now, RequestSpec { key: number, detail: stamp.0, ..spec }, |out| {
            let path = |out: &mut Vec<u8>| put_created_path(root, connection, number, out);
            put_create(out, path, &self.value[..stamp.value_bytes()], Mode::Persistent);
        });
    }

    fn multi(&mut self, link: &mut Link, intended: Nanos, now: Nanos) {
        let first = self.chooser.next(&mut self.random);
        let first_stamp = self.next_stamp();
        let parts = self.plan.multi_parts as u64;
        self.values_written += parts;
        let keys = &self.plan.keys;
        let value = &mut self.value;
        let spec = RequestSpec::new(OpCode::Multi, Operation::Multi, intended);
        link.request(now, RequestSpec { key: first, detail: first_stamp.0, ..spec }, |out| {
            for part in 0..parts {
                // The parts get consecutive stamps, because the low bits of a stamp are the write's number.
                Stamp(first_stamp.0 + part).write(value);
                let value = &value[..first_stamp.value_bytes()];
                put_multi_part(out, OpCode::SetData, |out| {
                    put_set(out, |out| keys.put((first + part) % keys.count, out), value);
                });
            }
            multi::put_end(out);
        });
    }

    /// For `--verify`, reads the ephemeral znode that this connection has just created. The request's `detail`
    /// is 1 if the znode must still exist, because its delete was not sent yet.
    pub(super) fn check_ephemeral(&mut self, link: &mut Link, number: u64, now: Nanos) {
        let state = self.link_states[link.index];
        let must_exist = u64::from(state.has_ephemeral && state.ephemerals == number);
        self.in_flight += 1;
        let (root, connection) = (&self.plan.root, link.number);
        let operation = Operation::Check;
        let spec =
            RequestSpec { op: OpCode::Exists, operation, key: number, detail: must_exist, intended: now };
        link.request(now, spec, |out| {
            put_read(out, |out| put_ephemeral_path(root, connection, number, out), false);
        });
    }

    /// Begins a `session` operation on an idle link, or returns `false` if there is none. In a closed loop,
    /// `owner` is the regular link whose mix has chosen the operation.
    pub(super) fn begin_session(
        &mut self,
        links: &mut Links,
        owner: usize,
        intended: Nanos,
        now: Nanos,
    ) -> bool {
        let session_links = links.all.len() - self.regular;
        for _ in 0..session_links {
            let index = self.regular + self.next_session_link;
            self.next_session_link = (self.next_session_link + 1) % session_links;
            if links.all[index].phase == Phase::Idle {
                let state = &mut self.link_states[index];
                (state.session_intended, state.session_began, state.session_owner) = (intended, now, owner);
                self.in_flight += 1;
                links.all[index].session = Session::default();
                links.connect(index);
                return true;
            }
        }
        false
    }

    /// Begins the sessions that wait, as far as there are connections for them.
    pub(super) fn begin_waiting_sessions(&mut self, links: &mut Links, now: Nanos) {
        while self.may_begin(now)
            && let Some((owner, since)) = self.waiting_sessions.front().copied()
            && self.begin_session(links, owner, since, now)
        {
            self.waiting_sessions.pop_front();
        }
    }

    /// Ends a `session` operation. In a closed loop, its owner may then begin another operation.
    pub(super) fn session_over(&mut self, link: usize) {
        let owner = self.link_states[link].session_owner;
        if owner < self.regular {
            let sessions = &mut self.link_states[owner].sessions;
            *sessions = sessions.saturating_sub(1);
            self.deferred.push(Deferred::Refill(owner));
            self.deferred.push(Deferred::BeginSessions);
        }
    }

    fn may_begin(&self, now: Nanos) -> bool {
        self.stage == Stage::Running && now < self.until()
    }

    /// In a closed loop: an operation of this link is complete, and another takes its place.
    pub(super) fn complete_operation(&mut self, link: &mut Link, now: Nanos) {
        if !matches!(self.plan.pace, Pace::Closed { .. }) || link.index >= self.regular {
            return;
        }
        let state = &mut self.link_states[link.index];
        state.operations = state.operations.saturating_sub(1);
        self.fill(link, now);
    }

    /// Begins operations on a link of a closed loop until `in_flight` are in progress. A watch cycle counts
    /// as one operation from its read to its event, and a session from its choice to its close. That keeps
    /// the mix's weights.
    pub(super) fn fill(&mut self, link: &mut Link, now: Nanos) {
        let plan = self.plan.clone();
        let Pace::Closed { mix, in_flight } = &plan.pace else { return };
        let index = link.index;
        if !self.may_begin(now) || !link.is_ready() {
            return;
        }
        while self.link_states[index].waiting_watches > 0
            && let Some(slot) = self.watches.free_slot(index)
        {
            self.link_states[index].waiting_watches -= 1;
            self.begin_watch(link, slot, now, now);
        }
        // A link with unsent bytes has requests in flight, and their replies call this function again.
        while self.link_states[index].operations + self.link_states[index].sessions < *in_flight
            && link.unsent() < self.unsent_limit
        {
            match mix.next(&mut self.random) {
                Operation::Session => {
                    self.link_states[index].sessions += 1;
                    self.waiting_sessions.push_back((index, now));
                    self.deferred.push(Deferred::BeginSessions);
                }
                Operation::Watch => {
                    self.link_states[index].operations += 1;
                    match self.watches.free_slot(index) {
                        Some(slot) => self.begin_watch(link, slot, now, now),
                        None => self.link_states[index].waiting_watches += 1,
                    }
                }
                operation => {
                    self.link_states[index].operations += 1;
                    self.issue(link, operation, now, now);
                }
            }
        }
    }
}

/// Sends `create` for the ephemeral znode at `path`, or a delete instead if the znode `exists`.
fn toggle_ephemeral(
    link: &mut Link,
    create: RequestSpec,
    exists: bool,
    path: impl FnOnce(&mut Vec<u8>),
    now: Nanos,
) {
    if exists {
        link.request(now, RequestSpec { op: OpCode::Delete, key: DELETES, ..create }, |out| {
            put_delete(out, path)
        });
    } else {
        link.request(now, create, |out| put_create(out, path, b"", Mode::Ephemeral));
    }
}
