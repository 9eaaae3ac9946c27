//! Out of the order into the tree: the only place where a transaction is applied.

use super::{Duty, LogDisk, Pipeline, fatal::end_process, ports::kept_bytes, roles::latency::note_since};
use crate::{
    config::limits,
    cores::{
        audit::{AuditEvent, AuditResult, Audited},
        messages::{Asker, Step},
        trail::Milestone,
    },
};
use zkfast_tree::{Answer, Applied, Changes};
use zkfast_wire::{OpCode, SessionId, TxnHeader, Zxid, jute::leading_buffer};

impl<F: LogDisk> Pipeline<F> {
    /// Applies everything proposed through `through`, oldest first, and adds a step for each to the batch.
    ///
    /// # Panics
    /// If what is committed is not what was proposed, or cannot be applied: the state would be wrong from here on.
    pub(super) fn commit(&mut self, through: Zxid) {
        if !self.duty.has_role() {
            return self.replay(through);
        }
        let before = self.pending.len();
        self.note_milestone(Milestone::Committed, through);
        let heard_ms = self.clock.wall_ms();
        let mut fetched = 0;
        while let Some(oldest) = self.pending.front()
            && oldest.zxid <= through
        {
            // A `sync` between two writes of one session: the reads behind it must see the first and not the second.
            // So what was applied so far leaves as a batch of its own, then the answer, then the rest.
            let zxid = oldest.zxid;
            if self.waiting.front().is_some_and(|waiting| waiting.behind < zxid) {
                self.push_batch();
                self.answer_waiting();
            }
            if fetched == 0 {
                fetched = limits::PREFETCHED;
                let bodies = self.pending.iter().take(fetched).map(|pending| &pending.record[..]);
                self.tree.prefetch(
                    bodies.filter_map(|record| leading_buffer(record.get(TxnHeader::ENCODED_BYTES..)?)),
                );
            }
            fetched -= 1;
            let pending = self.pending.pop_front().expect("looked at above");
            let applied = match self.tree.apply(&pending.record) {
                Ok(applied) => applied,
                Err(error) => panic!("transaction {} cannot be applied: {error}", pending.zxid),
            };
            assert_eq!(applied.header.zxid, pending.zxid, "applied out of order");
            self.applied_bytes += kept_bytes(pending.record.len());
            match self.applied_times.last_mut() {
                Some((time_ms, count)) if *time_ms == applied.header.time_ms => *count += 1,
                _ => self.applied_times.push((applied.header.time_ms, 1)),
            }
            let asker = match self.duty {
                Duty::Forwards => self.claim(&applied),
                Duty::Orders | Duty::ReadsAlone | Duty::Idle => pending.asker,
            };
            self.add_step(asker, applied);
            if self.duty == Duty::Forwards && self.forwarded.has_ready() {
                self.answer_ready();
            }
            if self.steps.len() >= limits::STEPS_PER_BATCH {
                self.note_milestone(Milestone::Applied, self.tree.last_applied());
                self.send_batch();
            }
        }
        assert!(self.tree.last_applied() <= self.node.committed(), "applied what is not committed");
        let committed = match self.duty {
            Duty::Forwards => &self.counters.learner_commits,
            Duty::Orders | Duty::ReadsAlone | Duty::Idle => &self.counters.committed,
        };
        committed.add((before - self.pending.len()) as u64);
        self.note_milestone(Milestone::Applied, through);
        self.note_applied(heard_ms);
        self.publish();
        if self.snapshots.is_due() {
            self.log.roll();
            self.snapshots.take(&mut self.tree);
        }
    }

    /// Applies through `through` with nobody to tell: history that this server shares with its leader, or begins to
    /// lead with.
    pub(super) fn replay(&mut self, through: Zxid) {
        assert!(!self.duty.has_role(), "what clients see is committed first");
        while let Some(oldest) = self.pending.pop_front_if(|oldest| oldest.zxid <= through) {
            match self.tree.apply(&oldest.record) {
                Ok(applied) if self.is_suspended() => self.note_replayed(applied),
                Ok(_) => {}
                Err(error) => {
                    end_process("a transaction cannot be applied", format_args!("{}: {error}", oldest.zxid));
                }
            }
        }
        assert!(self.tree.last_applied() <= self.node.appended(), "applied what is not in the log");
    }

    /// O105: how long what was applied just now has been on its way. `heard_ms`: when it was known to be committed.
    fn note_applied(&mut self, heard_ms: i64) {
        let applied_ms = self.clock.wall_ms();
        let heard = match self.duty {
            Duty::Orders if self.peers.is_some() => Some(&self.counters.quorum_ack_latency),
            Duty::Forwards => Some(&self.counters.commit_propagation_latency),
            Duty::Orders | Duty::ReadsAlone | Duty::Idle => None,
        };
        for (time_ms, count) in self.applied_times.drain(..) {
            if let Some(heard) = heard {
                note_since(heard, time_ms, heard_ms, count);
            }
            note_since(&self.counters.propagation_latency, time_ms, applied_ms, count);
        }
    }

    pub(super) fn add_step(&mut self, asker: Option<Asker>, applied: Applied) {
        let Applied { header, answer, changes } = applied;
        let (opened_session, closed_session) = self.session_change(header.kind, header.session, &answer);
        if let Some(asker) = asker {
            self.cores[usize::from(asker.connection.core)].kick = true;
        }
        if closed_session.is_some() {
            self.audit_gone(header.session, &changes);
            // Whichever core holds its connection must close it now.
            for core in &mut self.cores {
                core.kick = true;
            }
        }
        self.steps.push(Step {
            zxid: header.zxid,
            changes,
            answer: asker.map(|asker| (asker, answer)),
            opened_session,
            closed_session,
        });
    }

    /// O107: each server tells which ephemeral nodes went with a session.
    fn audit_gone(&self, session: SessionId, changes: &Changes) {
        let Some(audit) = &self.options.audit else { return };
        for change in changes.iter() {
            let znode = Some(change.path.to_string());
            let gone = AuditEvent::of_server(Audited::EphemeralGone, AuditResult::Success);
            audit.tell(AuditEvent { session: Some(session), znode, ..gone });
        }
    }

    fn session_change(
        &mut self,
        kind: OpCode,
        session: SessionId,
        answer: &Answer,
    ) -> (Option<SessionId>, Option<SessionId>) {
        match (kind, answer) {
            (OpCode::CreateSession, Answer::SessionCreated { .. }) => (Some(session), None),
            (OpCode::CloseSession, _) => {
                self.sessions.closed(session);
                self.learners.closed(session);
                (None, Some(session))
            }
            _ => (None, None),
        }
    }
}
