//! Events in, effects out: what the order is told, and one arm for each effect that it asks for. The texts of [`Effect`] are the
//! contract; what can be asserted of them is. A server alone is asked to append and to commit, and for nothing else.

use super::{
    LogDisk, Pipeline, Proposed,
    fatal::{end_process, or_end},
    roles::latency::SyncKind,
};
use crate::{lapse::Lapse, links::PeerLinks, storage::epochs};
use bytes::Bytes;
use zkfast_wire::{OpCode, Packet, Txn, TxnHeader, Zxid};
use zkfast_zab::{Effect, EpochFile, Event, LinkId, Trouble};

/// The type in the header of a transaction that changes the members.
const RECONFIG: [u8; 4] = OpCode::Reconfig.to_i32().to_be_bytes();

/// Packets of the broadcast that one look at the clock is good for.
const EVENTS_A_LOOK: u32 = 31;

impl<F: LogDisk> Pipeline<F> {
    /// Delivers an event, carries out what it led to, then delivers the events that this led to.
    pub(super) fn step(&mut self, event: Event) {
        self.step_of_many(event);
        self.apply_committed();
    }

    /// The same as one of many: what is committed may wait for [`apply_committed`](Self::apply_committed), so that it is
    /// applied together with what the next ones commit.
    pub(super) fn step_of_many(&mut self, event: Event) {
        self.step_once(event);
        self.follow_up();
    }

    pub(super) fn follow_up(&mut self) {
        while let Some(event) = self.follow_up.pop_front() {
            self.step_once(event);
        }
    }

    /// Applies what is committed and waits for it.
    pub(super) fn apply_committed(&mut self) {
        if let Some(through) = self.committed.take() {
            self.commit(through);
        }
    }

    fn step_once(&mut self, event: Event) {
        if let Event::Down { link } = event {
            self.link_is_gone(link);
        }
        let mut effects = std::mem::take(&mut self.effects);
        let now_ms = self.time_of(&event);
        self.node.step(now_ms, event, &mut effects);
        // Before the tree or the log may change.
        self.look_after_read_only();
        self.carry_out(&mut effects);
        self.effects = effects;
    }

    /// The server's clock in milliseconds. A look at it takes a fiftieth of what a set costs three servers, so the
    /// packets and requests of the broadcast that came together share one.
    fn time_of(&mut self, event: &Event) -> u64 {
        // Alone, time decides nothing.
        let Some(peers) = &mut self.peers else { return self.now_ms };
        let clock = self.clock;
        let (looked_ms, more) = &mut peers.looked_at_clock;
        let is_broadcast = matches!(
            event,
            Event::Packet {
                packet: Packet::Proposal { .. }
                    | Packet::Commit { .. }
                    | Packet::Inform { .. }
                    | Packet::Ack { .. }
                    | Packet::Request(_),
                ..
            } | Event::Submit { .. }
        );
        if is_broadcast && *more > 0 {
            *more -= 1;
        } else {
            *looked_ms = clock.now_ms();
            // Whatever else happens may take its time.
            *more = if is_broadcast { EVENTS_A_LOOK } else { 0 };
        }
        *looked_ms
    }

    /// Carries out effects in their order; `effects` is empty then.
    pub(super) fn carry_out(&mut self, effects: &mut Vec<Effect>) {
        for effect in effects.drain(..) {
            self.carry_out_one(effect);
        }
    }

    fn carry_out_one(&mut self, effect: Effect) {
        if !is_blind_to_the_tree(&effect) {
            self.apply_committed();
        }
        match effect {
            Effect::Append { zxid, record } => {
                if self.peers.is_some() {
                    self.keep_for_peers(zxid, &record);
                }
                self.append(zxid, record);
            }
            Effect::Commit { through } if !self.duty.has_role() => self.commit(through),
            Effect::Commit { through } => self.committed = Some(through),
            Effect::Replay { through } => self.replay(through),
            Effect::Truncate { zxid } => self.truncate(zxid),
            Effect::Install { link, zxid } => self.install(link, zxid),
            Effect::SaveEpoch { file, epoch } => {
                let stored = match file {
                    EpochFile::Accepted => epochs::EpochFile::Accepted,
                    EpochFile::Current => epochs::EpochFile::Current,
                };
                let saved = epochs::write(&self.options.dirs.snapshots, stored, epoch);
                or_end("an epoch cannot be stored", saved);
                self.follow_up.push_back(Event::EpochSaved { file, epoch });
            }
            Effect::Dial { leader } => self.links().dial(leader),
            Effect::Close { link, because } => {
                log::info!("closing {}: {because}", Named(link));
                self.link_is_gone(link);
                self.links().close(link);
            }
            Effect::Send { link, packet } => {
                if matches!(packet, Packet::Diff { .. } | Packet::Trunc { .. }) {
                    self.peers().figures.diffs_sent += 1;
                    self.peers().latency.begin_sync(link, SyncKind::Diff);
                }
                self.links().send(link, &packet);
            }
            Effect::SendAcks { link, first, last } => {
                assert!(last <= self.log.durable().max(self.node.committed()), "an ACK comes after the disk");
                self.links().send_acks(link, first, last);
            }
            Effect::SendCommits { link, first, last } => self.links().send_commits(link, first, last),
            Effect::SendInforms { link, first, last } => {
                let peers = self.peers.as_mut().expect("a member");
                for (zxid, record) in peers.history.window.range(Zxid(first.0 - 1), last) {
                    peers.links.send_inform(link, *zxid, record);
                }
            }
            Effect::SendHistory { link, after, through, committed } => {
                self.send_history(link, after, through, committed);
            }
            Effect::SendSnapshot { link, zxid } => {
                self.peers().figures.images_sent += 1;
                self.peers().latency.begin_sync(link, SyncKind::Image);
                self.send_snapshot(link, zxid);
            }
            Effect::Notify { to, notification } => self.notify(to, notification),
            Effect::Serve { service, epoch } => self.serve(service, epoch),
            Effect::StopServing if self.is_suspended() => {
                self.end_suspension("the last leader goes on in its epoch");
            }
            // They waited for too long, and were told so.
            Effect::StopServing if !self.duty.has_role() => {}
            Effect::StopServing => self.stop_serving(),
            Effect::Suspend => self.suspend(),
            Effect::Look { because } => {
                self.note_look(because);
            }
            Effect::Refused { leader, theirs, proven } => self.record_divergence(leader, theirs, proven),
            Effect::AnswerPing { link, zxid } => self.report_touches(link, zxid),
            Effect::Touched { link, data } => self.touch_forwarded(link, &data),
            Effect::Request { link, request } => self.take_request(link, request),
            Effect::RevalidateAsked { link, session, timeout_ms } => {
                self.peers().figures.revalidations += 1;
                self.answer_revalidation(link, session, timeout_ms);
            }
            Effect::Revalidated { session, valid } => self.revalidated(session, valid),
            Effect::SyncDone => self.synced(),
            Effect::ConfigSeen { text } => self.see_config(&text),
            Effect::Uncounted => self.tell_uncounted(),
            other => {
                end_process("the order asks for what this driver does not know", format_args!("{other:?}"))
            }
        }
    }

    /// Keeps a record at hand for others, and until it is applied.
    fn keep_for_peers(&mut self, zxid: Zxid, record: &Bytes) {
        self.note_gap_before(zxid);
        let time_ms = TxnHeader::time_of(record).unwrap_or_default();
        self.note_change_of_members(record);
        let peers = self.peers();
        peers.latency.append(zxid, time_ms);
        peers.history.append(zxid, record.clone());
        // A leader's own proposal waits already, with the one who asked.
        if self.pending.back().is_none_or(|last| last.zxid < zxid) {
            self.snapshots.count(record.len());
            self.counters.learner_proposals.increment();
            self.note_proposal(time_ms);
            self.counters.record_bytes.note(record.len() as u64);
            self.pending.push_back(Proposed { zxid, record: record.clone(), asker: None });
        }
    }

    /// Tells of zxids that the leader left out, as Apache's follower does; often, if there are many, but not each time.
    fn note_gap_before(&mut self, zxid: Zxid) {
        // Not of the log: records may wait for room in it.
        let Some(expected) = self.peers().history.window.gap_before(zxid) else {
            return;
        };
        let gaps = &mut self.peers().history.gaps;
        *gaps += 1;
        let gaps = *gaps;
        if gaps.is_power_of_two() {
            log::warn!(
                "got zxid {zxid}, expected {expected}: the leader used up what lies between without a proposal, as Apache's \
                 does for a multi that it cannot prepare ({gaps} times so far)"
            );
        }
    }

    fn link_is_gone(&mut self, link: LinkId) {
        if !Lapse::LostLearnerObeyed.is_on() {
            self.learners.forget(link);
        }
        let peers = self.peers();
        peers.latency.end_sync(link);
        if peers.installing.as_ref().is_some_and(|installing| installing.link == link) {
            // Whatever its thread has read is dropped (ZOOKEEPER-2872).
            peers.installing = None;
        }
    }

    fn see_config(&mut self, text: &Bytes) {
        let own = self.peers().options.config.ensemble.to_string();
        if **text != *own.as_bytes() {
            log::warn!(
                "the leader's configuration is not this server's own; every server of an ensemble should be started \
                 with the same server lines. The leader's:\n{}\nThis server's:\n{own}",
                String::from_utf8_lossy(text)
            );
        }
    }

    /// A leader of Apache's changes the members by a transaction. It counts from here on, committed or not: the new members may
    /// have it committed without this server.
    fn note_change_of_members(&mut self, record: &Bytes) {
        if record.get(TxnHeader::ENCODED_BYTES - 4..TxnHeader::ENCODED_BYTES) != Some(&RECONFIG) {
            return;
        }
        if let Ok((_, Txn::Reconfig(change), _)) = Txn::decode_record(record)
            && let Some(text) = change.data
        {
            let text = Bytes::copy_from_slice(text);
            self.follow_up.push_back(Event::Members { text });
        }
    }

    /// Tells why this server does not vote, and what is to be done.
    fn tell_uncounted(&self) {
        let own = &self.peers.as_ref().expect("a member").options.config.ensemble;
        log::error!(
            "the members of the ensemble are not those of this server's configuration, so it would count votes wrongly: it takes \
             no part in elections, and follows whom the others elect. Give it the server lines of the others (they are in \
             /zookeeper/config there) and start it again. This server knows of:\n{}\nIts own configuration has:\n{own}",
            String::from_utf8_lossy(&self.node.members_text())
        );
    }

    fn note_look(&mut self, because: Trouble) {
        log::info!("looking for a leader: {because}");
        self.peers().figures.begin_search();
        self.show_status();
    }
}

/// Whether it makes no difference to an effect if what was committed ahead of it is applied already: it fills the log or
/// a socket, or waits in a queue itself. A packet may leave before that is applied: what it brings about is heard behind it.
const fn is_blind_to_the_tree(effect: &Effect) -> bool {
    matches!(
        effect,
        Effect::Append { .. }
            | Effect::Commit { .. }
            | Effect::Send { .. }
            | Effect::SendAcks { .. }
            | Effect::SendCommits { .. }
            | Effect::SendInforms { .. }
            | Effect::Request { .. }
    )
}

/// A link in a log line.
struct Named(LinkId);

impl std::fmt::Display for Named {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "link {}", self.0.0)
    }
}

#[cfg(test)]
mod tests {
    use crate::pipeline::fixture::{Fixture, author, write_record, zxid};
    use bytes::Bytes;
    use zkfast_wire::{Epoch, OpCode, SessionId, Zxid, quorum::ForwardedRequest};
    use zkfast_zab::{Effect, Event, LinkId, Trouble};

    /// How a link ends: by itself, or because the order says so.
    fn end(fixture: &mut Fixture, link: LinkId, is_closed_here: bool) {
        if is_closed_here {
            fixture.pipeline.carry_out(&mut vec![Effect::Close { link, because: Trouble::Silent }]);
        } else {
            fixture.pipeline.step(Event::Down { link });
        }
    }

    /// ZOOKEEPER-2872. Danger: the image of a leader that is gone takes the place of the history that the next leader
    /// knows of.
    #[test]
    fn an_image_whose_link_is_gone_is_dropped() {
        for is_closed_here in [false, true] {
            let mut fixture = Fixture::new(10);
            let mut leader = author();
            write_record(&mut leader, Zxid::new(Epoch(2), 1), "theirs");
            let (link, _stream) = fixture.read_image(&mut leader);
            end(&mut fixture, link, is_closed_here);
            assert!(fixture.pipeline.take_image(), "its thread has read it to the end");
            assert_eq!(fixture.pipeline.tree.last_applied(), zxid(10));
            assert_eq!(fixture.snapshots(), [Zxid::ZERO]);
            let names = std::fs::read_dir(&fixture.dirs.snapshots).expect("a directory");
            let names: Vec<_> = names.map(|entry| entry.expect("a name").file_name()).collect();
            let left: Vec<_> =
                names.iter().filter(|name| name.to_string_lossy().contains("snapshot.")).collect();
            assert_eq!(left, ["snapshot.0"], "nothing of it is left lying");
        }
    }

    /// Danger: what the clients of a lost learner asked happens after they were told that their connections are lost,
    /// and maybe after they asked it again elsewhere.
    #[test]
    fn what_a_lost_learner_asked_is_forgotten() {
        for is_closed_here in [false, true] {
            let mut fixture = Fixture::new(1);
            let request = |cxid| {
                let (op, body) = (OpCode::Delete.to_i32(), Bytes::from_static(b"body"));
                Box::new(ForwardedRequest { session: SessionId(1), cxid, op, body, identities: Vec::new() })
            };
            let (lost, other) = (LinkId(1), LinkId(2));
            for (link, cxid) in [(lost, 1), (other, 2), (lost, 3)] {
                fixture.pipeline.take_request(link, request(cxid));
            }
            end(&mut fixture, lost, is_closed_here);
            let learners = &mut fixture.pipeline.learners;
            assert_eq!(
                learners.pop().map(|forwarded| (forwarded.link, forwarded.request.cxid)),
                Some((other, 2))
            );
            assert!(learners.pop().is_none());
            assert_eq!(learners.request_bytes, 0);
        }
    }
}
