//! Handles the replies of the generated load: records their latencies and failures, passes them to the
//! [`Witness`](crate::workload::verify::Witness) of `--verify`, and starts the next request.

use super::{LinkState, Traffic, WATCHED_FROM, issue::DELETES};
use crate::{
    connection::{
        engine::Loss,
        link::{InFlight, Link, Phase},
        reply::{RawReply, data_and_stat},
    },
    measure::clock::Nanos,
    workload::{operation::Operation, paths::put_sequence_path, stamp::Stamp, verify::Fate},
};
use zkfast_wire::{ErrorCode, Stat, jute::Decoder, multi::MultiResult};

/// The failure name for a successful reply whose body does not decode.
const MALFORMED: &str = "a reply does not decode";

impl Traffic {
    pub(super) fn handle_reply(
        &mut self,
        link: &mut Link,
        request: &InFlight,
        reply: &RawReply<'_>,
        now: Nanos,
    ) {
        let code = match request.operation {
            Operation::Multi => reply.multi_code().unwrap_or(ErrorCode::MARSHALLING_ERROR),
            _ => reply.code,
        };
        let is_well_formed = !code.is_ok() || self.is_well_formed(request, reply);
        let InFlight { intended, sent, .. } = *request;
        match request.operation {
            Operation::Check => return self.check_answered(link, request, reply),
            operation if !is_well_formed => {
                self.recorder.failure(operation, MALFORMED, intended, Some(sent), now)
            }
            operation if code.is_ok() => self.recorder.success(operation, intended, sent, now),
            operation => self.recorder.failure(operation, &code.to_string(), intended, Some(sent), now),
        }
        if !is_well_formed {
            self.mark_in_doubt(link.number, request);
            if let Some(witness) = &mut self.witness {
                witness.findings.add_violation(MALFORMED, || request.operation.name().to_owned());
            }
        } else if self.witness.is_some() {
            self.verify_reply(link, request, reply, code);
            if request.operation == Operation::Ephemeral && request.key != DELETES && code.is_ok() {
                self.check_ephemeral(link, request.detail, now);
            }
        }
        match request.operation {
            Operation::Watch => self.watch_answered(link, request.key, reply.data_mzxid(), now),
            Operation::Set if request.key >= WATCHED_FROM => {
                self.watched_set_answered(request.key, code.is_ok() && is_well_formed, now);
            }
            // The server closes the connection after this reply, and the link must not reconnect.
            Operation::Session => {
                link.phase = Phase::Idle;
                self.session_over(link.index);
            }
            _ => self.complete_operation(link, now),
        }
    }

    /// Whether the body of a successful reply has the format that its operation requires.
    fn is_well_formed(&self, request: &InFlight, reply: &RawReply<'_>) -> bool {
        let mut body = Decoder::new(reply.body);
        match request.operation {
            Operation::Set | Operation::Exists => Stat::decode(&mut body).is_ok(),
            Operation::Get | Operation::Watch => data_and_stat(reply.code, reply.body).is_some(),
            Operation::Ephemeral | Operation::Churn if request.key == DELETES => true,
            Operation::Create
            | Operation::CreateSequential
            | Operation::Sync
            | Operation::Ephemeral
            | Operation::Churn => body.text("a path").is_ok_and(|path| path.starts_with('/')),
            Operation::Multi => MultiResult::decode_list(&mut body)
                .is_ok_and(|results| results.len() == self.plan.multi_parts),
            Operation::Children => {
                let Ok(names) = body.i32("GetChildren2Response.children") else { return false };
                (0..names).all(|_| matches!(body.buffer("a name"), Ok(Some(_))))
                    && Stat::decode(&mut body).is_ok()
            }
            Operation::Delete
            | Operation::Ping
            | Operation::Session
            | Operation::Event
            | Operation::Check
            | Operation::Claim => true,
        }
    }

    /// Handles the reply to a read that `--verify` has added, of a watched or an ephemeral znode.
    fn check_answered(&mut self, link: &Link, request: &InFlight, reply: &RawReply<'_>) {
        if request.key >= WATCHED_FROM {
            if let Some(mzxid) = reply.data_mzxid() {
                self.watched_read(request.key, mzxid);
            }
            return;
        }
        let Some(witness) = &mut self.witness else { return };
        witness.check_zxid(link.number, link.session.last_zxid, reply.zxid);
        let stat = Stat::decode(&mut Decoder::new(reply.body)).ok().filter(|_| reply.code.is_ok());
        let (must_exist, owner) = (request.detail == 1, stat.map(|stat| stat.ephemeral_owner));
        witness.check_ephemeral(link.number, request.key, must_exist, link.session.id, owner);
    }

    /// Passes a reply to the witness. [`Self::is_well_formed`] has already checked that it decodes.
    fn verify_reply(&mut self, link: &mut Link, request: &InFlight, reply: &RawReply<'_>, code: ErrorCode) {
        let Some(witness) = &mut self.witness else { return };
        witness.check_zxid(link.number, link.session.last_zxid, reply.zxid);
        let (connection, key, stamp) = (link.number, request.key, Stamp(request.detail));
        if !code.is_ok() {
            return;
        }
        let mut body = Decoder::new(reply.body);
        match request.operation {
            Operation::Set
                if key < WATCHED_FROM
                    && let Ok(stat) = Stat::decode(&mut body) =>
            {
                witness.record_set(connection, key, stamp, &stat, reply.zxid, "set");
            }
            Operation::Get if let Some((data, stat)) = data_and_stat(code, reply.body) => {
                witness.check_stat(connection, key, &stat, request.operation.name());
                witness.check_value(connection, Some(key), data, &stat);
            }
            Operation::Watch if let Some((data, stat)) = data_and_stat(code, reply.body) => {
                witness.check_value(connection, None, data, &stat);
            }
            Operation::Children if self.plan.pace.has(Operation::Churn) => {
                witness.check_list_length(connection, reply.body);
            }
            Operation::Children => witness.check_unchanged_list(connection, reply.body),
            Operation::Exists if let Ok(stat) = Stat::decode(&mut body) => {
                witness.check_stat(connection, key, &stat, request.operation.name());
            }
            Operation::Multi => {
                let results = MultiResult::decode_list(&mut body).unwrap_or_default();
                let mut sets = 0;
                for (part, result) in results.iter().enumerate() {
                    if let MultiResult::DataSet(stat) = result {
                        let key = (key + part as u64) % self.plan.keys.count;
                        let stamp = Stamp(request.detail + part as u64);
                        witness.record_set(connection, key, stamp, stat, reply.zxid, "multi");
                        sets += 1;
                    }
                }
                witness.findings.check(sets == self.plan.multi_parts, "a multi has too few results", || {
                    format!("{sets} of {}", self.plan.multi_parts)
                });
            }
            Operation::Create => witness.set_fate(connection, key, Fate::Created(stamp, reply.zxid)),
            Operation::Delete => witness.set_fate(connection, key, Fate::Deleted),
            Operation::CreateSequential if let Ok(path) = body.text("CreateResponse.path") => {
                let mut prefix = Vec::new();
                put_sequence_path(&self.plan.root, &mut prefix);
                witness.record_sequential(&path, &prefix, stamp, reply.zxid);
            }
            _ => {}
        }
    }

    /// Records that a write without a usable reply may or may not have been applied.
    pub(super) fn mark_in_doubt(&mut self, link: u64, request: &InFlight) {
        let Some(witness) = &mut self.witness else { return };
        match request.operation {
            Operation::Set if request.key < WATCHED_FROM => witness.set_in_doubt(request.key),
            Operation::Multi => {
                for part in 0..self.plan.multi_parts as u64 {
                    witness.set_in_doubt((request.key + part) % self.plan.keys.count);
                }
            }
            Operation::Create | Operation::Delete => witness.set_fate(link, request.key, Fate::Unknown),
            Operation::CreateSequential => witness.sequence_in_doubt(Stamp(request.detail)),
            _ => {}
        }
    }

    /// Fails the `session` operation of this link if it is still in its handshake. After that, its
    /// closeSession is in flight, and fails like any other request.
    pub(super) fn fail_handshake(&mut self, link: &Link, name: &str, now: Nanos) {
        if link.in_flight.is_empty() {
            let LinkState { session_intended, session_began, .. } = self.link_states[link.index];
            self.recorder.failure(Operation::Session, name, session_intended, Some(session_began), now);
            self.in_flight -= 1;
        }
    }

    /// Handles a `session` operation whose connection has failed.
    pub(super) fn session_lost(&mut self, link: &mut Link, why: &Loss, now: Nanos) {
        self.fail_handshake(link, why.name(), now);
        link.phase = Phase::Idle;
        self.session_over(link.index);
    }
}
