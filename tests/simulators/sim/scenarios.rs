//! The data-loss bugs that others shipped, as worlds of whole servers: each story must end well, and must end badly
//! once the precaution that it is about is left out. `crates/zab/tests/scenarios.rs` tells the same of one server, packet
//! by packet.

use super::{
    checks::{Check, Violation},
    plan::{Plan, Sabotage},
    schedule,
    world::{What, World},
};
use zkfast_mutation::Mutation;
use zkfast_zab::{Node, Service};

/// More than any of these stories needs for one thing to come true.
const PATIENCE_US: u64 = 20_000_000;

pub struct Story {
    pub world: World,
}

impl Story {
    /// An ensemble of this plan that has settled and holds three transactions.
    pub fn start(plan: Plan) -> Result<Self, Violation> {
        let mut world = World::new(plan);
        world.faults_on = false;
        let mut story = Self { world };
        story.until("all servers", |world| (0..world.servers.len()).all(|server| world.is_up(server)))?;
        story.settle()?;
        story.write(3)?;
        Ok(story)
    }

    pub fn until(&mut self, what: &'static str, done: impl Fn(&World) -> bool) -> Check {
        if done(&self.world) {
            return Ok(());
        }
        let limit_us = self.world.now_us + PATIENCE_US;
        self.world.run(limit_us, &done)?;
        if done(&self.world) {
            return Ok(());
        }
        let servers = self.world.servers.iter();
        let roles: Vec<_> = servers.map(|server| server.node.as_ref().map(Node::role)).collect();
        self.world.violated("Liveness", format!("waited for: {what}: {roles:?}"))
    }

    /// Everybody that is up is one ensemble, which has committed all it has.
    fn settle(&mut self) -> Check {
        self.until("a settled ensemble", |world| {
            let up = || world.servers.iter().filter(|server| server.node.is_some());
            let last = world.checks.committed_last();
            let is_settled = up().all(|server| {
                let node = server.node.as_ref().expect("up");
                server.serving.is_some()
                    && (node.committed(), node.appended()) == (last, last)
                    && server.disk.synced() == server.disk.entries().len()
                    && server.applied == server.disk.entries().len()
            });
            is_settled && up().filter(|server| server.serving == Some(Service::Leading)).count() == 1
        })
    }

    pub fn leader(&self) -> usize {
        self.world.leader().expect("a settled ensemble has a leader")
    }

    fn others(&self) -> Vec<usize> {
        let leader = self.leader();
        (0..self.world.servers.len()).filter(|server| *server != leader).collect()
    }

    /// A client of this server asks for a write.
    pub fn ask(&mut self, server: usize) {
        let whom = self.world.whom(server);
        self.world.after(0, whom, What::Client);
    }

    /// Writes through the leader, each committed before the next.
    fn write(&mut self, count: usize) -> Check {
        for _ in 0..count {
            let (leader, before) = (self.leader(), self.world.checks.committed().len());
            self.ask(leader);
            self.until("a commit", |world| world.checks.committed().len() > before)?;
        }
        Ok(())
    }

    /// The leader takes so many writes that it can tell nobody of; its own disk has them.
    fn stray(&mut self, count: usize) -> Check {
        let leader = self.leader();
        self.world.block(|from, to| from == leader || to == leader);
        self.unacknowledged(leader, count)?;
        self.until("the leader's own disk", |world| {
            let disk = &world.servers[leader].disk;
            disk.synced() == disk.entries().len()
        })
    }

    fn unacknowledged(&mut self, leader: usize, count: usize) -> Check {
        let before = self.world.servers[leader].disk.entries().len();
        (0..count).for_each(|_| self.ask(leader));
        self.until("appended writes", |world| world.servers[leader].disk.entries().len() == before + count)
    }

    pub fn another_leads(&mut self, than: usize) -> Check {
        self.until("another leader", |world| {
            let leads = |server: usize| world.servers[server].serving == Some(Service::Leading);
            (0..world.servers.len()).any(|server| server != than && leads(server))
        })
    }

    /// Everybody is up and connected again, and has the same history, all that was ever committed.
    pub fn end(mut self) -> Check {
        self.world.heal();
        for server in 0..self.world.servers.len() {
            self.world.servers[server].slow_until_us = 0;
            self.unhang(server);
            self.world.start(server)?;
        }
        schedule::settle(&mut self.world)
    }

    /// No flush of this server's log ends until `unhang`.
    fn hang(&mut self, server: usize) {
        self.world.servers[server].flush_us = Some(u64::MAX);
    }

    fn unhang(&mut self, server: usize) {
        self.world.servers[server].flush_us = None;
        self.world.start_flush(server);
    }

    pub fn pass(&mut self, span_us: u64) -> Check {
        let until_us = self.world.now_us + span_us;
        self.world.run(until_us, |_| false)
    }

    fn link(&self, learner: usize, leader: usize) -> usize {
        let mut links = self.world.links.iter();
        links.rposition(|link| link.ends == [learner, leader] && link.open == [true; 2]).expect("it follows")
    }

    fn break_link(&mut self, learner: usize, leader: usize) {
        self.world.break_link(self.link(learner, leader));
    }

    fn slow(&mut self, server: usize) {
        self.world.servers[server].slow_until_us = u64::MAX;
    }
}

fn plan(seed: u64) -> Plan {
    Plan::quiet(seed, 3)
}

// The stories

/// A leader that was cut off comes back with a tail that nobody else has, while others went on in a new epoch.
fn a_stray_tail_is_cut(plan: Plan) -> Check {
    let mut story = Story::start(plan)?;
    let old = story.leader();
    story.stray(2)?;
    story.another_leads(old)?;
    let new = (0..3)
        .find(|server| *server != old && story.world.servers[*server].serving == Some(Service::Leading));
    story.ask(new.expect("it leads"));
    story.end()
}

/// The same, but the new leader wrote nothing: its history is shorter than that of the one that comes back.
fn a_stray_tail_is_cut_by_a_shorter_history(plan: Plan) -> Check {
    let mut story = Story::start(plan)?;
    let old = story.leader();
    story.stray(2)?;
    story.another_leads(old)?;
    story.end()
}

/// What strayed is in a snapshot alone, so that no log can be cut: an image takes its place.
fn a_stray_snapshot_is_replaced(plan: Plan) -> Check {
    let mut story = Story::start(plan)?;
    let old = story.leader();
    story.stray(2)?;
    let count = story.world.servers[old].disk.entries().len();
    story.world.servers[old].disk.snapshot(count, count);
    story.world.kill(old);
    story.another_leads(old)?;
    story.end()
}

/// A leader with writes that only it holds loses its quorum, and wins one of two back: what it holds is the history that
/// the new reign begins with.
fn a_longer_history_wins(story: &mut Story, hangs: impl Fn(&mut Story, usize, usize)) -> Check {
    let (old, others) = (story.leader(), story.others());
    // A disk may be slow for less than syncLimit, so safety must not depend on the report of a hang.
    story.world.plan.sabotage = Some(Sabotage::HangIsBorne);
    story.world.block(|from, to| from == old || to == old);
    hangs(story, old, others[1]);
    story.unacknowledged(old, 5)?;
    story.world.kill(others[0]);
    story.until("the leader to stop", |world| world.servers[old].serving.is_none())?;
    story.world.heal();
    story.pass(5_000_000)?;
    story.unhang(old);
    story.unhang(others[1]);
    let last = story.world.servers[old].disk.last();
    story.until("all of it to be committed", |world| world.checks.committed_last() >= last)
}

/// A history that one disk holds is committed by a follower's word for it: that word must come after its disk.
fn a_history_is_durable_before_it_is_vouched_for(plan: Plan) -> Check {
    let mut story = Story::start(plan)?;
    a_longer_history_wins(&mut story, |story, _, follower| story.hang(follower))?;
    story.end()
}

/// The same of the leader's own disk.
fn a_leader_is_durable_before_it_vouches(plan: Plan) -> Check {
    let mut story = Story::start(plan)?;
    a_longer_history_wins(&mut story, |story, leader, _| story.hang(leader))?;
    story.end()
}

/// An image that a leader sends at the beginning of its reign shows all that the reign begins with.
fn an_image_shows_the_whole_history(plan: Plan) -> Check {
    let mut story = Story::start(Plan { force_snapshot: true, ..plan })?;
    a_longer_history_wins(&mut story, |_, _, _| ())?;
    story.end()
}

/// A follower that catches up loses power as soon as it has the new currentEpoch; then it must win nothing by it.
fn an_epoch_is_stored_after_its_history(plan: Plan) -> Check {
    let mut story = Story::start(plan)?;
    let (old, others) = (story.leader(), story.others());
    let (late, other) = (others[0], others[1]);
    story.world.kill(late);
    story.write(5)?;
    let epoch = story.world.servers[old].disk.current_epoch;
    story.world.kill(other);
    story.until("the leader to stop", |world| world.servers[old].serving.is_none())?;
    story.world.plan.flush_us_max = 30_000;
    story.world.start(late)?;
    story.until("the new epoch on the late disk", |world| world.servers[late].disk.current_epoch > epoch)?;
    story.world.kill(late);
    story.world.kill(old);
    story.world.start(late)?;
    story.world.start(other)?;
    story.settle()?;
    story.end()
}

/// Writes go on while a follower is brought up; then it leads, and hands its history on to one that missed some of it.
fn a_follower_joins_under_load_and_hands_on(plan: Plan) -> Check {
    let mut story = Story::start(plan)?;
    let (old, late) = (story.leader(), story.others()[0]);
    story.world.kill(late);
    story.write(5)?;
    story.world.start(late)?;
    for gap_us in 0..150 {
        let whom = story.world.whom(old);
        story.world.after(gap_us * 200, whom, What::Client);
    }
    story.until("the late follower", |world| world.servers[late].serving.is_some())?;
    let third = story.others().into_iter().find(|server| *server != late).expect("three servers");
    story.world.kill(third);
    story.settle()?;
    story.write(2)?;
    story.world.kill(old);
    story.world.start(third)?;
    story.another_leads(old)?;
    story.settle()?;
    story.write(1)?;
    story.end()
}

/// A follower with a flush in flight is told to cut what that flush covers, and is sent it again.
fn a_flush_before_a_cut_vouches_for_nothing_after_it(plan: Plan) -> Check {
    let mut story = Story::start(Plan { voters: 5, ..plan })?;
    let (leader, others) = (story.leader(), story.others());
    let late = others[0];
    // Three of five would commit: the leader, the late one, and one more as soon as its disk goes on.
    others.iter().for_each(|server| story.hang(*server));
    story.unacknowledged(leader, 4)?;
    let last = story.world.servers[leader].disk.last();
    story.until("proposals at the late follower", |world| world.servers[late].disk.last() == last)?;
    story.world.servers[late].flush_us = Some(300_000);
    story.world.start_flush(late);
    story.world.servers[late].flush_us = Some(600_000);
    let link = (0..story.world.links.len()).rfind(|link| {
        story.world.links[*link].ends == [late, leader] && story.world.links[*link].open == [true; 2]
    });
    story.world.break_link(link.expect("it follows"));
    story.pass(301_000)?;
    story.unhang(others[1]);
    story.until("the writes to be committed", |world| world.checks.committed_last() >= last)?;
    story.end()
}

/// A follower that takes an image loses power at each step of it.
fn half_an_image_is_no_image(plan: Plan) -> Check {
    let mut story = Story::start(Plan { force_snapshot: true, ..plan })?;
    let late = story.others()[0];
    story.world.kill(late);
    story.write(6)?;
    for step in 0..4 {
        story.world.start(late)?;
        let is_there = move |world: &World| match step {
            0 => world.servers[late].installing.is_some(),
            1 | 2 => world.servers[late].busy,
            _ => world.servers[late].serving.is_some(),
        };
        story.until("the image", is_there)?;
        if step == 2 {
            story.pass(150)?;
        }
        story.world.kill(late);
    }
    story.world.start(late)?;
    story.settle()?;
    story.world.kill(story.leader());
    story.end()
}

/// A follower knows less than another: it must not be elected, whatever its id.
fn the_longer_history_leads(plan: Plan) -> Check {
    let mut story = Story::start(plan)?;
    // The last one has the largest id; it must be a follower now.
    if story.leader() == 2 {
        story.world.kill(2);
        story.another_leads(2)?;
        story.world.start(2)?;
        story.settle()?;
    }
    story.world.kill(2);
    story.write(4)?;
    let leader = story.leader();
    story.world.kill(leader);
    story.world.start(2)?;
    story.settle()?;
    story.end()
}

/// The counter of an epoch is used up under load.
fn the_counter_ends_and_an_epoch_begins(plan: Plan) -> Check {
    let mut story = Story::start(Plan { first_counter: u32::MAX - 10, ..plan })?;
    let epoch = story.world.checks.committed_last().epoch();
    for asked in 0..30 {
        for server in 0..3 {
            let whom = story.world.whom(server);
            story.world.after(asked * 50_000, whom, What::Client);
        }
    }
    story.until("a commit of the next epoch", |world| world.checks.committed_last().epoch() > epoch)?;
    story.end()
}

/// The same: nobody loses a connection for it, and what clients had under way is done once, in its order.
fn clients_wait_over_the_end_of_an_epoch(plan: Plan) -> Check {
    let mut story = Story::start(Plan { first_counter: u32::MAX - 20, latency_us_max: 5_000, ..plan })?;
    let epoch = story.world.checks.committed_last().epoch();
    let drops = |world: &World| world.servers.iter().map(|server| server.clients.drops).sum::<u32>();
    let before = drops(&story.world);
    for asked in 0..400 {
        for server in 0..3 {
            let whom = story.world.whom(server);
            story.world.after(asked * 2_000, whom, What::Client);
        }
    }
    story.until("four epochs", |world| world.checks.committed_last().epoch().0 > epoch.0 + 4)?;
    story.pass(800_000)?;
    if drops(&story.world) > before {
        return story.world.violated("KeptIsAnswered", "somebody lost a connection".to_owned());
    }
    story.end()
}

/// Leaders hand over and die while all servers' clients write. Only a dead server's clients lose their connections.
fn clients_wait_over_leader_changes(plan: Plan) -> Check {
    let mut story =
        Story::start(Plan { voters: 5, observers: 1, diff_records_max: 0, latency_us_max: 3_000, ..plan })?;
    let drops = |world: &World| world.servers.iter().map(|server| server.clients.drops).collect::<Vec<_>>();
    for round in 0..6 {
        story.settle()?;
        let (old, mut before) = (story.leader(), drops(&story.world));
        for asked in 0..40 * 6 {
            story.world.after(asked * 200, story.world.whom(asked as usize % 6), What::Client);
        }
        story.pass(10_000)?;
        if round % 2 == 0 {
            story.world.after(0, story.world.whom(old), What::HandOver);
        } else {
            story.world.kill(old);
            before[old] = 0;
        }
        story.another_leads(old)?;
        story
            .until("all answers", |world| world.servers.iter().all(|server| server.clients.are_content()))?;
        story.pass(100_000)?;
        if drops(&story.world) != before {
            return story.world.violated("KeptIsAnswered", format!("a connection is lost in round {round}"));
        }
        story.world.start(old)?;
    }
    story.end()
}

/// A follower's link breaks while its request waits for a commit, and the same leader goes on.
fn a_broken_link_repeats_no_request(plan: Plan) -> Check {
    let mut story = Story::start(plan)?;
    let (leader, others) = (story.leader(), story.others());
    story.hang(leader);
    story.hang(others[1]);
    (0..4).for_each(|_| story.ask(others[0]));
    story.pass(5_000)?;
    story.break_link(others[0], leader);
    story.pass(100_000)?;
    story.end()
}

/// The leader and one of four followers are cut off unawares, while the others elect a leader and write.
fn a_deposed_leader_answers_no_sync(plan: Plan) -> Check {
    let mut story = Story::start(Plan { voters: 5, ..plan })?;
    let (old, others) = (story.leader(), story.others());
    story.world.sync(others[0])?;
    story.pass(5_000)?;
    let is_inside = |server: usize| server == old || server == others[0];
    story.world.block(|from, to| is_inside(from) != is_inside(to));
    for outside in &others[1..] {
        let link = story.link(*outside, old);
        story.world.after(0, story.world.whom(*outside), What::LinkDown { link });
    }
    story.another_leads(old)?;
    let before = story.world.checks.committed().len();
    (0..8).for_each(|_| story.ask(others[1]));
    story.until("a commit", |world| world.checks.committed().len() > before)?;
    assert!(story.world.servers[others[0]].serving.is_some(), "it has not noticed yet");
    story.world.sync(others[0])?;
    story.pass(5_000)?;
    story.end()
}

/// An isolated leader serves no longer than syncLimit.
fn an_isolated_leader_stops(plan: Plan) -> Check {
    let mut story = Story::start(plan)?;
    let old = story.leader();
    story.world.block(|from, to| from == old || to == old);
    story.until("the isolated leader to stop", |world| world.servers[old].serving.is_none())?;
    story.end()
}

/// The leader's disk completes nothing any more: another one leads.
fn a_leader_whose_disk_hangs_hands_over(plan: Plan) -> Check {
    let mut story = Story::start(plan)?;
    let old = story.leader();
    story.hang(old);
    story.unacknowledged(old, 2)?;
    story.another_leads(old)?;
    story.unhang(old);
    story.end()
}

/// A follower's client syncs while a write is under way: it must see that write.
fn a_sync_waits_for_what_was_proposed_before(plan: Plan) -> Check {
    let mut story = Story::start(plan)?;
    let (leader, others) = (story.leader(), story.others());
    for round in 0..60 {
        story.ask(leader);
        let whom = story.world.whom(others[round % 2]);
        story.world.after(round as u64 % 7 * 40, whom, What::Client);
        story.pass(700)?;
    }
    story.end()
}

/// A link breaks while proposals are on it, the ends of sessions with their ephemerals among them: the follower gets all
/// (ZOOKEEPER-2355).
fn a_broken_link_costs_no_transaction(plan: Plan) -> Check {
    let mut story = Story::start(Plan { real: true, ..plan })?;
    let (leader, others) = (story.leader(), story.others());
    for round in 0..40 {
        story.ask(leader);
        story.pass(100)?;
        if round == 25 {
            story.break_link(others[0], leader);
        }
    }
    story.settle()?;
    story.write(2)?;
    story.end()
}

/// A proposal that only the leader holds is not committed, however often it is asked about.
fn a_commit_has_a_quorum(plan: Plan) -> Check {
    let mut story = Story::start(plan)?;
    story.stray(1)?;
    story.pass(200_000)?;
    story.end()
}

/// Followers acknowledge what their disks hold: all of them lose power at once.
fn acknowledged_writes_survive_a_loss_of_power(plan: Plan) -> Check {
    let mut story = Story::start(plan)?;
    story.others().into_iter().for_each(|server| story.slow(server));
    for _ in 0..3 {
        let leader = story.leader();
        story.unacknowledged(leader, 3)?;
        let last = story.world.servers[leader].disk.last();
        story.until("commits", |world| world.checks.committed_last() >= last)?;
        (0..3).for_each(|server| story.world.kill(server));
        (0..3).try_for_each(|server| story.world.start(server))?;
        story.settle()?;
    }
    story.end()
}

/// A learner joins an established leader that has proposals under way: what it is told as committed is committed.
fn a_learner_is_told_as_committed_what_is(plan: Plan) -> Check {
    let mut story = Story::start(plan)?;
    let (leader, others) = (story.leader(), story.others());
    story.world.kill(others[0]);
    story.slow(others[1]);
    story.slow(leader);
    story.unacknowledged(leader, 3)?;
    story.world.start(others[0])?;
    story.until("the learner", |world| world.servers[others[0]].serving.is_some())?;
    story.end()
}

/// A learner takes an image, goes on and snapshots; after a restart it must not tell what it had before the image as if
/// it led there. The real storage alone can get this wrong.
fn history_is_not_told_across_an_image(plan: Plan) -> Check {
    let mut story = Story::start(Plan { real: true, diff_records_max: 4, ..plan })?;
    let (first, taker) = (story.leader(), story.others()[0]);
    // It ends in an epoch; the others go on in a later one.
    story.world.kill(taker);
    story.write(1)?;
    story.world.kill(first);
    story.world.start(first)?;
    story.settle()?;
    story.write(12)?;
    story.world.start(taker)?;
    story.settle()?;
    story.write(2)?;
    let whom = story.world.whom(taker);
    story.world.after(0, whom, What::Snapshot);
    story.pass(1_000)?;
    story.write(1)?;
    // The model of the disk knows what is on it, and compares (`Disk::recovered_as`).
    story.world.kill(taker);
    story.end()
}

/// The ids, the story, and how to make it end badly.
struct Known {
    ids: &'static str,
    story: fn(Plan) -> Check,
    broken_by: Broken,
}

enum Broken {
    Zab(Mutation),
    Driver(Sabotage),
}

use Broken::{Driver, Zab};

const KNOWN: &[Known] = &[
    Known { ids: "2845 3701", story: a_stray_tail_is_cut, broken_by: Zab(Mutation::TruncSkipped) },
    Known {
        ids: "1154 1156",
        story: a_stray_tail_is_cut_by_a_shorter_history,
        broken_by: Zab(Mutation::DiffOverStrayTail),
    },
    Known { ids: "1549", story: a_stray_snapshot_is_replaced, broken_by: Zab(Mutation::CutBelowSnapshot) },
    Known {
        ids: "3911 4646 3023 4785 2678 G34",
        story: a_history_is_durable_before_it_is_vouched_for,
        broken_by: Zab(Mutation::NewLeaderAckBeforeFlush),
    },
    Known {
        ids: "1319 1367",
        story: a_leader_is_durable_before_it_vouches,
        broken_by: Zab(Mutation::LeaderVouchesEarly),
    },
    Known {
        ids: "4643 G33",
        story: an_epoch_is_stored_after_its_history,
        broken_by: Zab(Mutation::EpochBeforeHistory),
    },
    Known {
        ids: "4685 4394 4925 Q52",
        story: a_follower_joins_under_load_and_hands_on,
        broken_by: Zab(Mutation::OutstandingForgotten),
    },
    Known {
        ids: "4925",
        story: a_follower_joins_under_load_and_hands_on,
        broken_by: Zab(Mutation::DiffWithGap),
    },
    Known {
        ids: "4712 4541",
        story: a_flush_before_a_cut_vouches_for_nothing_after_it,
        broken_by: Driver(Sabotage::LateFlushCounts),
    },
    Known { ids: "2872 3642", story: half_an_image_is_no_image, broken_by: Driver(Sabotage::HalfImageTaken) },
    Known {
        ids: "3104 1319",
        story: an_image_shows_the_whole_history,
        broken_by: Zab(Mutation::HistoryNotReplayed),
    },
    Known { ids: "G33", story: the_longer_history_leads, broken_by: Zab(Mutation::ZxidNotCompared) },
    Known {
        ids: "1277 S25",
        story: the_counter_ends_and_an_epoch_begins,
        broken_by: Zab(Mutation::RolloverForgotten),
    },
    Known {
        ids: "S25",
        story: clients_wait_over_the_end_of_an_epoch,
        broken_by: Driver(Sabotage::ForgottenOverEpochs),
    },
    Known {
        ids: "S25",
        story: clients_wait_over_the_end_of_an_epoch,
        broken_by: Driver(Sabotage::ReplayedUnclaimed),
    },
    Known { ids: "Q59", story: clients_wait_over_leader_changes, broken_by: Zab(Mutation::HandoverToItself) },
    Known {
        ids: "Q59",
        story: a_broken_link_repeats_no_request,
        broken_by: Zab(Mutation::ResentInSameEpoch),
    },
    Known { ids: "S23", story: a_deposed_leader_answers_no_sync, broken_by: Zab(Mutation::SyncUnconfirmed) },
    Known {
        ids: "S23",
        story: a_deposed_leader_answers_no_sync,
        broken_by: Zab(Mutation::SyncConfirmedByOldPing),
    },
    Known { ids: "2247 Q58 Q59", story: an_isolated_leader_stops, broken_by: Zab(Mutation::NeverStepsDown) },
    Known {
        ids: "2247",
        story: a_leader_whose_disk_hangs_hands_over,
        broken_by: Driver(Sabotage::HangIsBorne),
    },
    Known { ids: "2355", story: a_broken_link_costs_no_transaction, broken_by: Zab(Mutation::DiffWithGap) },
    Known {
        ids: "G26 S23",
        story: a_sync_waits_for_what_was_proposed_before,
        broken_by: Zab(Mutation::SyncAnsweredEarly),
    },
    Known { ids: "Q49", story: a_commit_has_a_quorum, broken_by: Zab(Mutation::CommitWithoutQuorum) },
    Known {
        ids: "Q55",
        story: acknowledged_writes_survive_a_loss_of_power,
        broken_by: Zab(Mutation::AckBeforeFlush),
    },
    Known {
        ids: "1154",
        story: a_learner_is_told_as_committed_what_is,
        broken_by: Zab(Mutation::SyncWithUncommitted),
    },
];

/// Stories depend on chance in when things arrive: each is told with a few seeds.
const SEEDS: u64 = 12;

/// ZOOKEEPER-3642, 4925, 582. Two precautions hold this, each alone: snapshots that an image supersedes are removed, and a log
/// file that begins an epoch says what came before it (`a_lost_file_before_a_new_epoch_is_a_hole` in tests/server/storage). So the story
/// ends well without the first.
#[test]
fn history_across_a_snapshot_is_detected_twice() {
    for seed in 0..SEEDS {
        for sabotage in [None, Some(Sabotage::HistoryAcrossImages)] {
            let plan = Plan { sabotage, extensions: false, ..plan(seed) };
            if let Err(violation) = schedule::guarded(|| history_is_not_told_across_an_image(plan)) {
                panic!("seed {seed}, {sabotage:?}: {}: {}", violation.invariant, violation.story);
            }
        }
    }
}

/// Danger: a server that cannot cut off what strayed asks for an image and is no help to its leader until it has one; and the
/// leader needs its promise, for the third server is dead: nobody is served until that one is back.
#[test]
fn a_stray_snapshot_is_replaced_with_two_of_three() {
    let replaced = |plan: Plan| -> Check {
        let mut story = Story::start(plan)?;
        let (old, others) = (story.leader(), story.others());
        story.stray(2)?;
        let count = story.world.servers[old].disk.entries().len();
        story.world.servers[old].disk.snapshot(count, count);
        story.world.kill(old);
        story.another_leads(old)?;
        story.world.heal();
        story.settle()?;
        let new = story.leader();
        story.world.kill(others.into_iter().find(|other| *other != new).expect("three"));
        story.world.start(old)?;
        story.settle()?;
        story.end()
    };
    for seed in 0..SEEDS {
        if let Err(violation) =
            schedule::guarded(|| replaced(Plan { voters: 3, observers: 0, groups: false, ..plan(seed) }))
        {
            panic!("seed {seed}: {}: {}", violation.invariant, violation.story);
        }
    }
}

#[test]
fn every_known_scenario_passes() {
    for Known { ids, story, .. } in KNOWN {
        for seed in 0..SEEDS {
            let outcome = schedule::guarded(|| story(plan(seed)));
            if let Err(violation) = outcome {
                panic!("{ids}, seed {seed}: {}: {}", violation.invariant, violation.story);
            }
        }
    }
}

/// Danger: a story that cannot end badly tells nothing.
#[test]
fn every_known_scenario_fails_without_its_safeguard() {
    let mut unbroken = Vec::new();
    for Known { ids, story, broken_by } in KNOWN {
        let broken = (0..SEEDS).find_map(|seed| {
            let mut plan = plan(seed);
            match broken_by {
                Zab(mutation) => plan.mutation = Some(*mutation),
                Driver(sabotage) => plan.sabotage = Some(*sabotage),
            }
            schedule::guarded(|| story(plan)).err().map(|violation| (seed, violation))
        });
        match broken {
            Some((seed, violation)) => {
                println!("{ids}: seed {seed}: {}: {}", violation.invariant, violation.story)
            }
            None => unbroken.push(*ids),
        }
    }
    assert!(unbroken.is_empty(), "nothing was noticed in {unbroken:?}");
}
