//! Sessions that are not heard of any more: whoever orders writes ends them.

use super::{Duty, LogDisk, Pipeline, SLEEP_MAX};
use crate::{
    config::limits,
    cores::messages::{Submission, Touched},
    lapse::Lapse,
    status::picture::SessionsDump,
};

/// A tick that is no later than this says nothing: twice the longest sleep.
const LATE_MS: u64 = 2 * SLEEP_MAX.as_millis() as u64;

impl<F: LogDisk> Pipeline<F> {
    /// Moves the deadlines of sessions that were heard of. One that is closing is not revived.
    pub(super) fn touch(&mut self, touched: &[Touched]) {
        for touch in touched {
            if !self.sessions.is_alive(touch.session, &self.tree) {
                // If its client ends it, that is to be answered.
                continue;
            }
            if self.sessions.is_left(touch) {
                self.close_moved(touch.connection);
            } else if self.sessions.is_current(touch) && !self.is_elsewhere(touch.session) {
                self.sessions.track(touch.session, touch.timeout_ms, touch.at_ms);
            }
        }
    }

    /// Hears which sessions the client cores have heard of, whatever else waits.
    pub(super) fn hear_touches(&mut self) {
        (0..self.cores.len()).for_each(|index| self.hear_touches_of(index));
    }

    fn hear_touches_of(&mut self, index: usize) {
        while let Some(mut touched) = self.cores[index].lanes.touches.pop() {
            touched.retain(|touch| {
                !touch.is_copy || self.sessions.connection(touch.session) == Some(touch.connection)
            });
            self.cores[index].touched_ms = self.clock.now_ms();
            self.submit(index, Submission::Touch(touched));
        }
    }

    /// Hears the touches; whether those were all. While the pipeline stands still a lane fills with old ones, and its core keeps the
    /// newest. It has a tick to tell them.
    pub(super) fn hear_all_touches(&mut self) -> bool {
        let mut is_all = true;
        for index in 0..self.cores.len() {
            let is_whole = self.cores[index].lanes.touches.is_whole();
            self.hear_touches_of(index);
            let core = &mut self.cores[index];
            if !is_whole && self.now_ms < core.touched_ms + u64::from(self.options.tick_ms) {
                (core.kick, is_all) = (true, false);
            }
        }
        is_all || Lapse::TouchesUnawaited.is_on()
    }

    /// Hears the touches that wait in the lanes before anybody is declared dead: after a pause of the whole process
    /// the sessions that did speak must not expire for want of our listening.
    pub(super) fn drain_touches(&mut self) {
        // Bounded: the lanes hold a bounded number, and what is drained leads to work that backs up.
        while !self.is_backed_up() && self.drain_submissions() {}
        self.hear_touches();
    }

    /// Looks at the clock, once a tick: whether sessions should be closed in the following turns.
    pub(super) fn look_for_expired(&mut self) {
        let now_ms = self.clock.now_ms();
        let since_ms = now_ms - self.sessions.expired_at_ms;
        self.sessions.expired_at_ms = now_ms;
        // What the cores have heard they report a few times a tick, and may not have since then.
        let tick_ms = u64::from(self.options.tick_ms);
        let is_late = since_ms > tick_ms + (tick_ms / 4).max(LATE_MS);
        let was_put_off = std::mem::replace(&mut self.sessions.was_put_off, is_late);
        if is_late && (!was_put_off || Lapse::ExpiryPutOff.is_on()) {
            // The whole process stood still (SIGSTOP, a suspended machine). The pings of the meantime lie unread in
            // the sockets: hear them first, decide at the next tick. But once only: a server that stands still again and
            // again would keep the locks of the dead for ever.
            log::warn!("the server stood still for {since_ms} ms: no session expires in this tick");
            return;
        }
        self.sessions.was_put_off = false;
        self.sessions.expire_until_ms = Some(now_ms);
    }

    /// Closes what ran out, a bounded number a turn, so that a storm of expiries does not stall the others; whether
    /// there was anything.
    pub(super) fn expire_sessions(&mut self) -> bool {
        let Some(until_ms) = self.sessions.expire_until_ms else { return false };
        if self.duty != Duty::Orders || self.is_backed_up() || !self.hear_all_touches() {
            return false;
        }
        self.roll_over();
        // What a session leaves behind is deleted with it, and takes its time too.
        let mut deaths = 0;
        while deaths < limits::EXPIRIES_PER_TURN && !self.is_backed_up() && self.node.next_zxid().is_some() {
            let Some(&session) = self.sessions.expiry.pop_expired(until_ms.cast_signed(), 1).first() else {
                self.sessions.expire_until_ms = None;
                break;
            };
            let timeout_ms = self.tree.sessions().timeout_ms(session);
            let now_ms = self.clock.now_ms();
            if let Some(timeout_ms) = timeout_ms
                && let Some(rest_ms) = self.may_be_told_for_ms(session, timeout_ms, now_ms)
            {
                self.sessions.spare(session, rest_ms, now_ms);
                deaths += 1;
                continue;
            }
            if self.lacks_reserve(0) && !self.has_room_for_end(session) {
                // It gets another timeout: until then there may be room.
                if let Some(timeout_ms) = timeout_ms {
                    self.sessions.track(session, timeout_ms, now_ms);
                }
                deaths += 1;
                continue;
            }
            log::info!("session {session} expired");
            self.counters.sessions_expired.increment();
            deaths += 1 + self.tree.ephemerals_of(session).count();
            self.close_session(session);
        }
        deaths > 0
    }

    /// Sessions by the time at which they run out, and their ephemerals: for the word `dump` (row O83). Copies names
    /// only; a hundred thousand sessions hold the pipeline up for some milliseconds. `begin_ms` is where the server's clock
    /// begins, in milliseconds since 1970.
    pub(super) fn sessions_dump(&self, begin_ms: i64) -> SessionsDump {
        let paths = |session| self.tree.ephemerals_of(session).map(str::to_owned).collect();
        let global = (self.duty == Duty::Forwards).then(|| {
            let mut sessions: Vec<_> = self.tree.sessions().iter().collect();
            sessions.sort_unstable();
            sessions
        });
        SessionsDump {
            global,
            expiring: self
                .sessions
                .expiry
                .buckets()
                .map(|(deadline_ms, sessions)| (deadline_ms + begin_ms, sessions))
                .collect(),
            ephemerals: self
                .tree
                .ephemeral_owners()
                .into_iter()
                .map(|session| (session, paths(session)))
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        cores::{
            clock::{Clock, ManualTime},
            messages::Touched,
        },
        pipeline::{
            StopFlag,
            fixture::{Fixture, asker},
            roles::learners::Owner,
            sessions::SessionTable,
        },
    };
    use bytes::Bytes;
    use std::time::Duration;
    use zkfast_wire::{SessionId, Zxid};
    use zkfast_zab::LinkId;

    /// R16. Danger: somebody corrects the machine's clock, and all sessions expire at once, or none any more. Transactions do
    /// have the new time (T15), which shows that the clock leapt.
    #[test]
    fn a_leap_of_the_wall_clock_expires_nobody_early_or_late() {
        const TICK_MS: u32 = 100;
        const TIMEOUT_MS: u32 = 300;
        const YEAR_MS: i64 = 365 * 24 * 3600 * 1000;
        let (session, stop) = (SessionId(5), StopFlag::default());
        for leap_ms in [YEAR_MS, -YEAR_MS] {
            let mut fixture = Fixture::new(0);
            fixture.make_session(session, TIMEOUT_MS as i32);
            let time = ManualTime::begin();
            let pipeline = fixture.alone();
            pipeline.clock = Clock::manual(time);
            pipeline.options.tick_ms = TICK_MS;
            pipeline.next_tick_ms = 0;
            pipeline.sessions = SessionTable::new(&pipeline.options, 1);
            pipeline.sessions.track_all(&pipeline.tree, pipeline.clock.now_ms());
            pipeline.work(&stop).expect("a disk");
            time.leap(leap_ms);
            let mut lived_ms = 0;
            // Until its end is ordered: to write it takes real time.
            while pipeline.pending.is_empty() {
                assert!(lived_ms <= TIMEOUT_MS + 2 * TICK_MS, "{leap_ms} ms: it never expires");
                time.pass(Duration::from_millis(10));
                lived_ms += 10;
                pipeline.work(&stop).expect("a disk");
            }
            assert!(lived_ms >= TIMEOUT_MS, "{leap_ms} ms: gone after {lived_ms}");
            assert_eq!(pipeline.wall_ms, leap_ms + i64::from(lived_ms), "transactions have the new time");
        }
    }

    /// S5, S11. Danger: a leader that gets little CPU finds its learners silent whenever it looks, for it has asked none of them, and
    /// the dead keep their locks.
    #[test]
    fn a_session_is_spared_until_its_learner_answers_without_it() {
        const TIMEOUT_MS: u64 = 4000;
        const PAUSE_MS: u64 = 1900;
        let (session, link) = (SessionId(5), LinkId(1));
        let mut fixture = Fixture::new(0);
        fixture.make_session(session, TIMEOUT_MS as i32);
        let time = ManualTime::begin();
        let pipeline = fixture.alone();
        pipeline.clock = Clock::manual(time);
        pipeline.options.tick_ms = 400;
        let begun_ms = pipeline.clock.now_ms();
        pipeline.sessions.track(session, TIMEOUT_MS as i32, begun_ms);
        pipeline.learners.own(session, Owner::Learner(link));
        let mut spared = 0;
        while pipeline.pending.is_empty() {
            time.pass(Duration::from_millis(1));
            pipeline.learners.heard(link, pipeline.clock.now_ms());
            time.pass(Duration::from_millis(PAUSE_MS));
            let now_ms = pipeline.clock.now_ms();
            assert!(now_ms - begun_ms < TIMEOUT_MS + 3 * PAUSE_MS, "it never expires");
            pipeline.sessions.expire_until_ms = Some(now_ms);
            pipeline.expire_sessions();
            spared += u32::from(pipeline.sessions.spared_ms(session).is_some());
        }
        assert_eq!(spared, 1, "its client may have been told that all is well");
    }

    /// Danger: a learner answers a ping that is late, and loses power. Its client trusts that for two thirds of its timeout.
    #[test]
    fn a_session_outlives_the_trust_in_a_silent_learner() {
        let (session, link) = (SessionId(5), LinkId(1));
        let mut fixture = Fixture::new(0);
        let pipeline = fixture.alone();
        pipeline.options.tick_ms = 2000;
        pipeline.learners.own(session, Owner::Learner(link));
        pipeline.learners.heard(link, 25_000);
        assert!(pipeline.may_be_told_for_ms(session, 40_000, 52_600).is_some());
        assert_eq!(pipeline.may_be_told_for_ms(session, 40_000, 54_000), None);
    }

    /// S3. Danger: the last word of a connection is heard twice, and between the two its session got another timeout.
    #[test]
    fn the_copy_of_a_last_word_counts_only_ahead_of_it() {
        for (is_ahead, expected_ms) in [(true, 5000..20_000), (false, 40_000..60_000)] {
            let (session, connection) = (SessionId(5), asker(1).connection);
            let mut fixture = Fixture::new(0);
            fixture.make_session(session, 4000);
            let copy = Touched { connection, session, timeout_ms: 4000, at_ms: 1000, is_copy: true };
            fixture.touches.push(vec![copy]).expect("room");
            let pipeline = fixture.alone();
            match is_ahead {
                true => pipeline.sessions.connect_only(session, connection),
                false => pipeline.sessions.track(session, 40_000, 1100),
            }
            pipeline.hear_touches();
            let (deadline_ms, _) = pipeline.sessions.expiry.buckets().next().expect("a deadline");
            assert!(expected_ms.contains(&deadline_ms), "{deadline_ms}");
        }
    }

    /// Danger: the disk hangs, the log takes no more, and sessions expire whose clients speak all the time, for that is told behind
    /// their writes.
    #[test]
    fn the_living_are_heard_while_the_disk_takes_nothing() {
        let session = SessionId(5);
        let mut fixture = Fixture::new(0);
        fixture.make_session(session, 4000);
        let connection = asker(1).connection;
        let touch = |at_ms| vec![Touched { connection, session, timeout_ms: 4000, at_ms, is_copy: false }];
        fixture.touches.push(touch(5000)).expect("room");
        let pipeline = fixture.alone();
        pipeline.unappended.push_back((Zxid(9), Bytes::from_static(b"no room")));
        pipeline.sessions.track(session, 4000, 1);
        pipeline.tick();
        assert!(pipeline.is_backed_up());
        let deadlines: Vec<i64> = pipeline.sessions.expiry.buckets().map(|(at_ms, _)| at_ms).collect();
        assert!(deadlines.iter().all(|at_ms| *at_ms >= 9000), "{deadlines:?}");
    }

    /// Danger: after a pause of the whole process (SIGSTOP, a suspended machine) sessions expire whose clients have spoken
    /// all the time: what they said lies unread in the sockets.
    #[test]
    fn after_a_pause_of_the_process_nobody_expires_in_the_first_tick() {
        let mut pipeline = Fixture::new(0).pipeline;
        let time = ManualTime::begin();
        pipeline.clock = Clock::manual(time);
        pipeline.options.tick_ms = 1000;
        let mut looks_after = |ms| {
            time.pass(Duration::from_millis(ms));
            pipeline.look_for_expired();
            pipeline.sessions.expire_until_ms.take()
        };
        assert_eq!(looks_after(1000), Some(1001));
        assert_eq!(looks_after(5000), None);
        assert_eq!(
            looks_after(5000),
            Some(11_001),
            "it is put off once, though the server stands still again"
        );
        assert_eq!(looks_after(1000), Some(12_001));
        assert_eq!(looks_after(5000), None, "a new pause");
    }
}
