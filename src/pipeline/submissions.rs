//! From the lanes: what becomes of what the client cores send, by what this server does for their clients.

use super::{Duty, LogDisk, Pipeline, questions::LaterAnswer};
use crate::{
    config::limits,
    cores::{
        gather::{Gather, Inquirer, Rows},
        loan::{Eyes, EyesWanted, Loan},
        messages::{CloseReason, Delivery, Submission},
    },
    lapse::Lapse,
    status::four_letter::Needs,
};
use std::sync::Arc;
use zkfast_tree::session;
use zkfast_wire::{ErrorCode, Zxid, jute::leading_buffer};
use zkfast_zab::ROLLOVER_MARGIN;

/// The path with which the body of most requests begins: for prefetching, so anything may be in it.
fn path_of(submission: &Submission) -> Option<&[u8]> {
    match submission {
        Submission::Write(write) => leading_buffer(&write.body),
        _ => None,
    }
}

/// A group is submitted whole, so it must fit into what is left of the log's reserve: a half of its window, which is one request of
/// the default `jute.maxbuffer` behind short ones.
fn ends_group(submission: &Submission) -> bool {
    matches!(submission, Submission::Write(write) if write.body.len() > 4096)
}

impl<F: LogDisk> Pipeline<F> {
    /// Takes a bounded number of submissions from the lanes, from each core in turn; whether there were any.
    pub(super) fn drain_submissions(&mut self) -> bool {
        self.roll_over();
        let mut left = limits::SUBMITS_PER_TURN;
        let count = self.cores.len();
        let mut any = false;
        // What waited for the next epoch comes before what is in the lanes.
        while left > 0 && !self.is_backed_up() && self.submit_held() {
            any = true;
            left -= 1;
        }
        if !self.held.is_empty() {
            return any;
        }
        // A group is submitted whole: near the end of an epoch's counter there may be room for only one more.
        let counter = self.node.next_zxid().map_or(u32::MAX, Zxid::counter);
        let group_max = if counter > u32::MAX - ROLLOVER_MARGIN { 1 } else { limits::PREFETCHED };
        // A share for each core, so that a busy one cannot keep the others waiting.
        let share = left.div_ceil(count);
        for offset in 0..count {
            let index = (self.first_core + offset) % count;
            let mut own = share.min(left);
            while own > 0 && !self.is_backed_up() {
                let mut group = std::mem::take(&mut self.group);
                let submissions = &self.cores[index].lanes.submissions;
                while group.len() < own.min(group_max)
                    && !group.last().is_some_and(ends_group)
                    && let Some(submission) = submissions.pop()
                {
                    group.push(submission);
                }
                let count = group.len();
                self.tree.prefetch(group.iter().filter_map(path_of));
                for submission in group.drain(..) {
                    self.submit(index, submission);
                }
                self.group = group;
                if count == 0 {
                    break;
                }
                any = true;
                own -= count;
                left -= count;
            }
        }
        self.first_core = (self.first_core + 1) % count;
        any
    }

    /// What becomes of a submission:
    ///
    /// | | orders | forwards | reads alone | idle |
    /// |---|---|---|---|---|
    /// | a write | is ordered | goes to the leader | is refused (S16) | is dropped |
    /// | a new session | is ordered | goes to the leader | is refused | is dropped |
    /// | a client that is back | has its session, if that is alive | the leader is asked | is closed | is dropped |
    /// | `sync` | in its turn | the leader is asked | (its core refuses) | is dropped |
    /// | getEphemerals | in its turn | in its turn | now | is dropped |
    /// | who was heard of | lives longer | the leader is told | nobody expires | is dropped |
    /// | who is gone | the same; its connection is forgotten | the same | the same | is dropped |
    ///
    /// Dropped is what was asked in a role that has ended: its connection is closed. Words between the cores are the same in
    /// every duty. Sessions that this server alone knows go their own way (`submit_local`).
    pub(super) fn submit(&mut self, core: usize, submission: Submission) {
        if self.is_left_behind(&submission) {
            return;
        }
        if matches!(submission, Submission::Gone { .. }) {
            // What was heard of it earlier comes by another lane. Behind its last word that would set its deadline back.
            self.hear_touches();
        }
        let duty = if self.cores[core].awaits_quiet { Duty::Idle } else { self.duty };
        // S2: the session must be the client's own, whoever answers for it.
        if let Submission::ResumeSession { connection, session, password, .. } = &submission
            && duty != Duty::Idle
            && session::password(*session) != *password
        {
            let connection = *connection;
            return self.tell(connection, Delivery::Refused { connection });
        }
        let submission = if self.local.is_some() && duty != Duty::Idle {
            let Some(submission) = self.submit_local(submission) else { return };
            submission
        } else {
            submission
        };
        match (submission, duty) {
            (Submission::Write(write), Duty::Orders) => self.order_write(&write),
            (Submission::Write(write), Duty::Forwards) => self.forward_write(write),
            (Submission::Write(write), Duty::ReadsAlone) => {
                self.answer_now(LaterAnswer::Failed { asker: write.asker, code: ErrorCode::NOT_READ_ONLY });
            }

            (Submission::OpenSession { connection, timeout_ms }, Duty::Orders) => {
                self.open_session(connection, timeout_ms);
            }
            (Submission::OpenSession { connection, timeout_ms }, Duty::Forwards) => {
                self.forward_open(connection, timeout_ms);
            }
            (Submission::OpenSession { connection, .. }, Duty::ReadsAlone) => {
                self.tell(connection, Delivery::NotReadOnly { connection });
            }

            (Submission::ResumeSession { connection, session, timeout_ms, .. }, Duty::Orders) => {
                self.resume_session(connection, session, timeout_ms);
            }
            (Submission::ResumeSession { connection, session, timeout_ms, .. }, Duty::Forwards) => {
                self.forward_resume(connection, session, timeout_ms);
            }
            // Apache tells who names a session that it does not know that it has expired (`ReadOnlyZooKeeperServer`,
            // validateSession). But it may be one that the others made since this server lost them.
            (Submission::ResumeSession { connection, .. }, Duty::ReadsAlone) => {
                self.tell(connection, Delivery::Close { connection, reason: CloseReason::ReadOnly });
            }

            (Submission::Sync { asker, session }, Duty::Orders | Duty::Forwards) => {
                self.answer_in_turn(LaterAnswer::Synced { asker, session });
            }
            // The client cores refuse it.
            (Submission::Sync { .. }, Duty::ReadsAlone) => {}

            (
                Submission::GetEphemerals { asker, session, prefix },
                Duty::Orders | Duty::Forwards | Duty::ReadsAlone,
            ) => self.answer_in_turn(LaterAnswer::Ephemerals { asker, session, prefix }),

            (Submission::Touch(touched), Duty::Orders) => self.touch(&touched),
            (Submission::Touch(touched), Duty::Forwards) => self.touch_at_leader(&touched),
            // Sessions of the ensemble have no deadline here.
            (Submission::Touch(_), Duty::ReadsAlone) => {}

            (Submission::Gone { connection, session, heard }, Duty::Orders) => {
                self.touch(heard.as_slice());
                self.sessions.disconnect(session, connection);
            }
            (Submission::Gone { connection, session, heard }, Duty::Forwards) => {
                self.touch_at_leader(heard.as_slice());
                self.sessions.disconnect(session, connection);
            }
            (Submission::Gone { connection, session, .. }, Duty::ReadsAlone) => {
                self.sessions.disconnect(session, connection);
            }

            (Submission::Closed { connection }, _) => {
                // These come by another lane, and some may be older.
                self.hear_touches();
                self.sessions.note_closed(connection);
            }
            (Submission::Gather(gather), _) => self.pass_round(gather),
            (Submission::Gathered(gather), _) => self.pass_back(gather),
            (Submission::Lend(loan), _) => self.lend(&loan),
            // What a core said before it was given up is no answer to that.
            (Submission::Quiet, _) => self.cores[core].awaits_quiet = self.cores[core].is_given_up(),
            (Submission::StartedOver, _) => self.take_core_back(core),

            (
                Submission::Write(_)
                | Submission::OpenSession { .. }
                | Submission::ResumeSession { .. }
                | Submission::Sync { .. }
                | Submission::GetEphemerals { .. }
                | Submission::Touch(_)
                | Submission::Gone { .. },
                Duty::Idle,
            ) => {}
        }
    }

    /// Whether it came over a connection that its client has given up for another one: nobody waits for an answer, and
    /// what it asks for would land behind what was asked since.
    fn is_left_behind(&self, submission: &Submission) -> bool {
        match submission {
            _ if Lapse::LeftConnectionObeyed.is_on() => false,
            Submission::Write(write) => self.sessions.has_left(write.asker.connection),
            Submission::Sync { asker, .. } | Submission::GetEphemerals { asker, .. } => {
                self.sessions.has_left(asker.connection)
            }
            _ => false,
        }
    }

    fn pass_round(&mut self, gather: Arc<Gather>) {
        match gather.word().needs() {
            Needs::Sessions => {
                gather.add_sessions(self.sessions_dump(self.wall_ms - self.now_ms.cast_signed()));
            }
            Needs::Digests => {
                let digests = self.tree.digest_log().map(|logged| (logged.zxid, logged.digest));
                gather.add_digests(digests.collect());
            }
            Needs::Numbers | Needs::Connections | Needs::Watches => {}
        }
        for core in &mut self.cores {
            // One that does not run has nothing to add; and somebody adds the last rows.
            if !core.is_given_up() {
                core.push_and_kick(Delivery::Gather(gather.clone()));
            } else if gather.add(Rows::default()) {
                return self.pass_back(gather);
            }
        }
    }

    /// What a member without a role has may be taken back: that is shown to nobody.
    fn lend(&mut self, loan: &Loan) {
        let may_be_uncommitted = matches!(loan.wanted(), EyesWanted::Reader | EyesWanted::Image);
        let may_lend = self.duty.has_role() || may_be_uncommitted && self.duty != Duty::Idle;
        let eyes = may_lend.then(|| match loan.wanted() {
            EyesWanted::Reader => Eyes::Reader(self.tree.reader()),
            EyesWanted::Image | EyesWanted::CommittedImage => Eyes::Image(self.tree.image()),
            EyesWanted::CommittedLog => {
                let through = self.tree.last_applied().min(self.log.durable());
                Eyes::CommittedLog { floor: self.node.history_floor(), through }
            }
        });
        loan.lend(eyes);
    }

    pub(super) fn pass_back(&mut self, gather: Arc<Gather>) {
        match gather.inquirer() {
            Inquirer::Connection(connection) => {
                let core = usize::from(connection.core);
                self.cores[core].push_and_kick(Delivery::Gathered(gather));
            }
            Inquirer::Thread(wake) => wake(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cores::messages::{Touched, Write},
        pipeline::fixture::{Fixture, asker},
    };
    use zkfast_tree::session;
    use zkfast_wire::{OpCode, SessionId};
    use zkfast_zab::Node;

    const SESSION: SessionId = SessionId(5);
    const TIMEOUT_MS: i32 = 4000;

    /// What came of a submission: where it is now, what the core is told, and what is known of the session.
    fn outcome(duty: Duty, submission: Submission) -> String {
        let mut fixture = Fixture::new(1);
        fixture.make_session(SESSION, TIMEOUT_MS);
        let pipeline = &mut fixture.pipeline;
        pipeline.node = Node::alone(pipeline.tree.last_applied());
        pipeline.duty = duty;
        pipeline.sessions.connect_only(SESSION, asker(1).connection);
        pipeline.submit(0, submission);
        let mut seen = Vec::new();
        let mut see = |is_so: bool, what: &str| seen.extend(is_so.then(|| what.to_owned()));
        see(!pipeline.pending.is_empty(), "ordered");
        see(!pipeline.waiting.is_empty(), "in turn");
        see(!pipeline.forwarded.is_empty(), "to the leader");
        see(!pipeline.forwarded.awaited_revalidations().is_empty(), "the leader is asked");
        see(pipeline.forwarded.take_touched().count() > 0, "the leader is told");
        see(!pipeline.sessions_dump(0).expiring.is_empty(), "lives on");
        see(!pipeline.sessions.is_connected(SESSION), "forgotten");
        for delivery in fixture.take_deliveries() {
            let text = format!("{delivery:?}");
            seen.push(text.split([' ', '(']).next().unwrap_or_default().to_owned());
        }
        seen.join(", ")
    }

    /// Danger: a server does for its clients what another role would have to, or forgets one of them.
    #[test]
    fn each_submission_meets_each_duty() {
        let asker = asker(1);
        let (connection, session, timeout_ms) = (asker.connection, SESSION, TIMEOUT_MS);
        let touched = || Touched { connection, session, timeout_ms, at_ms: 1, is_copy: false };
        let write = || {
            let (op, body) = (OpCode::SetData, bytes::Bytes::new());
            Submission::Write(Write { asker, session, op, body, identities: [].into() })
        };
        let resume = || {
            let password = session::password(session);
            Submission::ResumeSession { connection, session, password, timeout_ms }
        };
        let ephemerals = || Submission::GetEphemerals { asker, session, prefix: Box::default() };
        let gone = || Submission::Gone { connection, session, heard: Some(touched()) };
        let rows: [(&dyn Fn() -> Submission, [&str; 4]); 7] = [
            // What a core sends, and what comes of it: orders, forwards, reads alone, idle.
            (&write, ["ordered", "to the leader", "Failed", ""]),
            (
                &|| Submission::OpenSession { connection, timeout_ms },
                ["ordered, lives on", "to the leader", "NotReadOnly", ""],
            ),
            (&resume, ["in turn, lives on", "the leader is asked", "Close", ""]),
            (&|| Submission::Sync { asker, session }, ["in turn", "to the leader", "", ""]),
            (&ephemerals, ["in turn", "Ephemerals", "Ephemerals", ""]),
            (&|| Submission::Touch(vec![touched()]), ["lives on", "the leader is told", "", ""]),
            (&gone, ["lives on, forgotten", "the leader is told, forgotten", "forgotten", ""]),
        ];
        for (submission, expected) in rows {
            let duties = [Duty::Orders, Duty::Forwards, Duty::ReadsAlone, Duty::Idle];
            for (duty, expected) in duties.into_iter().zip(expected) {
                assert_eq!(outcome(duty, submission()), expected, "{duty:?}: {:?}", submission());
            }
        }
    }
}
