//! The other servers of the ensemble: what a member has that a server alone lacks, and how it hears them.
//!
//! Their words become events, delivered one after the other; each event's effects are carried out before the next event
//! (`effects`). With the end of the process where going on could acknowledge what is not there.

use super::{
    Duty, LogDisk, Pipeline, SLEEP_MAX, StopFlag,
    fatal::or_end,
    history::{
        History,
        divergence::Divergence,
        images::{Image, Installing},
        proof::Proof,
    },
    roles::{
        candidacy::Withheld, disk::DiskWatch, gathering::Gathering, latency::Latency, status::RoleFigures,
    },
};
use crate::{
    config::limits,
    cores::{
        chore::Chores,
        clock::Clock,
        lanes::{BellEnd, Doorbell},
    },
    links::{LinkError, PeerLinks},
    status::Board,
    storage::{LogConfig, purge::PurgeMark, recovery::RecoveryOptions},
};
use std::{
    sync::{
        Arc,
        mpsc::{Receiver, Sender, channel},
    },
    time::Duration,
};
use zkfast_tree::TreeConfig;
use zkfast_wire::{Packet, Txn, Zxid};
use zkfast_zab::{Config, Effect, Event, RecoveredHistory};

/// How long a member that hears nobody waits before it looks again.
const DEAF_PAUSE: Duration = Duration::from_millis(5);

/// What a member needs beyond a standalone server's pipeline.
#[derive(Debug)]
pub struct MemberOptions {
    /// The protocol's settings.
    pub config: Config,
    /// What recovery found.
    pub recovered: RecoveredHistory,
    /// As the log was opened: it is opened again after a cut.
    pub log: LogConfig,
    /// For trees that take the place of the first one.
    pub tree: TreeConfig,
    /// For a tree that is rebuilt from the disk.
    pub recovery: RecoveryOptions,
    /// `leaderServes` (Q79).
    pub leader_serves: bool,
    /// `localSessionsEnabled`, and whether they may become global: `localSessionsUpgradingEnabled` (S15).
    pub local_sessions: Option<bool>,
    /// `readonlymode.enabled` (S16).
    pub read_only: bool,
    /// `snapshotSizeFactor` (Q49).
    pub snapshot_size_factor: f64,
    /// The log files at the start, oldest first: the zxid before the first record of each, and its bytes.
    pub log_files: Vec<(Zxid, u64)>,
    /// How far the log was purged.
    pub purged: Arc<PurgeMark>,
    /// Where the role is shown.
    pub board: Arc<Board>,
}

/// The links with the other servers, and what is kept for them.
pub(super) struct Peers<L> {
    pub(super) options: MemberOptions,
    pub(super) links: L,
    pub(super) doorbell: Doorbell,
    pub(super) chores: Chores,
    /// What the order asked for when it was made; carried out when the thread runs.
    pub(super) first_effects: Vec<Effect>,
    received: Vec<Event>,
    /// When the clock was last looked at for an event, milliseconds of the server's clock, and for how many it may stand yet.
    pub(super) looked_at_clock: (u64, u32),
    /// The links have just been waited for: there is no need to look at them again.
    has_looked: bool,
    /// Nobody read the links in this turn: to wait for them would end at once.
    is_deaf: bool,
    pub(super) history: History,
    /// Without a leader since then, milliseconds of the server's clock.
    pub(super) looking_since_ms: Option<u64>,
    pub(super) installing: Option<Installing>,
    pub(super) images: (Sender<Image>, Receiver<Image>),
    /// The last state that the client cores were told of while nobody was served.
    pub(super) viewed: Zxid,
    pub(super) purged: Zxid,
    node_tick_ms: u64,
    /// When the next heartbeat is due, milliseconds of the server's clock.
    pub(super) heartbeat_ms: u64,
    pub(super) divergence: Divergence,
    pub(super) gathering: Gathering,
    pub(super) withheld: Withheld,
    pub(super) figures: RoleFigures,
    pub(super) latency: Latency,
    pub(super) disk: DiskWatch,
    pub(super) proof: Proof,
}

impl<L> Peers<L> {
    /// Of a member whose log ends where `options` say.
    pub(super) fn new(
        options: MemberOptions,
        links: L,
        doorbell: Doorbell,
        first_effects: Vec<Effect>,
        clock: Clock,
    ) -> Self {
        let now_ms = clock.now_ms();
        let appended = options.recovered.tail.appended();
        Self {
            links,
            doorbell,
            chores: Chores::new(clock),
            first_effects,
            received: Vec::new(),
            looked_at_clock: (now_ms, 0),
            has_looked: false,
            is_deaf: false,
            history: History::new(&options.log_files, appended),
            looking_since_ms: None,
            installing: None,
            images: channel(),
            viewed: appended,
            purged: Zxid(i64::MIN),
            node_tick_ms: 0,
            heartbeat_ms: 0,
            divergence: Divergence::default(),
            gathering: Gathering::new(),
            withheld: Withheld::new(),
            figures: RoleFigures::new(now_ms),
            latency: Latency::default(),
            disk: DiskWatch::default(),
            proof: Proof::default(),
            options,
        }
    }
}

/// Ends the process, which cannot have a port of its ensemble: nothing is wrong with its history.
fn end_without_links(error: &LinkError) -> ! {
    log::error!("{error}. {}", error.cure());
    log::logger().flush();
    std::process::exit(error.exit_code().into());
}

/// Whether the next event says what this one says and more: an acknowledgement covers all before it, and Apache's
/// protocol has one for each transaction. (That of NEWLEADER, which has counter 0, is one of its own.)
fn is_said_again(event: &Event, next: &Event) -> bool {
    match (event, next) {
        (
            Event::Packet { link, packet: Packet::Ack { zxid } },
            Event::Packet { link: next_link, packet: Packet::Ack { zxid: next } },
        ) => link == next_link && zxid.counter() != 0 && zxid.next() == Some(*next),
        _ => false,
    }
}

impl<F: LogDisk> Pipeline<F> {
    /// The other servers, for what only a member is asked to do.
    pub(super) fn peers(&mut self) -> &mut Peers<F::Links> {
        self.peers.as_mut().expect("called for members alone")
    }

    pub(super) fn links(&mut self) -> &mut F::Links {
        &mut self.peers().links
    }

    /// What the other servers say, and the passing of time among them; whether there was anything.
    pub(super) fn hear_peers(&mut self) -> bool {
        if self.peers.is_none() {
            return false;
        }
        self.tick_node();
        self.send_heartbeat();
        let has_heard = self.hear_links();
        self.release_votes();
        self.take_image() || has_heard
    }

    /// Tells the order that time has passed, as often as it asks for.
    fn tick_node(&mut self) {
        let now_ms = self.clock.now_ms();
        if now_ms >= self.peers().node_tick_ms {
            self.tell_cheap_from();
            self.step(Event::Tick);
            self.look_after_suspension();
            self.look_after_disk();
            self.keep_proof();
            self.look_for_read_only();
            let next_ms = now_ms + self.node.tick_every_ms();
            self.peers().node_tick_ms = next_ms;
        }
    }

    /// Tells the order which records are cheaper to send than an image is.
    fn tell_cheap_from(&mut self) {
        let image_bytes = self.snapshots.last_bytes();
        let peers = self.peers();
        let factor = peers.options.snapshot_size_factor;
        if let Some(floor) = peers.history.new_cheap_from(image_bytes, factor) {
            self.step(Event::Cheaper { floor });
        }
    }

    /// Tells the order how far the log was purged, once a tick.
    pub(super) fn note_purged(&mut self) {
        let Some(peers) = &mut self.peers else { return };
        let floor = peers.options.purged.floor();
        if floor > peers.purged {
            peers.purged = floor;
            self.step(Event::Purged { floor });
        }
    }

    /// Delivers what the other servers said, one event after the other.
    fn hear_links(&mut self) -> bool {
        if self.duty == Duty::Forwards && self.unappended_bytes > limits::UNWRITTEN_BYTES {
            // The leader is told nothing either, and gives this server up; or its silence ends the role here.
            self.turn_deaf();
            return false;
        }
        let mut received = std::mem::take(&mut self.peers().received);
        // Looks without waiting: after a busy turn nobody has slept.
        if !std::mem::take(&mut self.peers().has_looked) {
            or_end("the links cannot be waited for", self.links().sleep(Duration::ZERO));
        }
        self.links().receive(&mut received).unwrap_or_else(|error| end_without_links(&error));
        let any = !received.is_empty();
        self.peers().looked_at_clock.1 = 0;
        let mut events = received.drain(..).peekable();
        while let Some(event) = events.next() {
            self.note_heard(&event);
            let event = self.without_garbage(event);
            let is_heartbeat = matches!(&event, Event::Packet { packet, .. } if packet.is_heartbeat());
            if !events.peek().is_some_and(|next| is_said_again(&event, next)) {
                self.step_of_many(event);
            }
            if is_heartbeat {
                self.publish_lease();
            }
        }
        drop(events);
        self.apply_committed();
        if !self.follow_up.is_empty() {
            // What was applied led to a question for the leader.
            self.follow_up();
            self.apply_committed();
        }
        self.peers().received = received;
        any
    }

    /// The event; or, if it brings as a transaction what is none, the end of its link: nothing of that may come into the
    /// log, from which this server could not start again. Apache's learners find it out before they log it, too.
    fn without_garbage(&mut self, event: Event) -> Event {
        let (link, zxid, record) = match &event {
            Event::Packet {
                link,
                packet:
                    Packet::Proposal { zxid, record }
                    | Packet::Inform { zxid, record }
                    | Packet::InformAndActivate { zxid, record, .. },
            } => (*link, *zxid, record),
            _ => return event,
        };
        let trouble = match Txn::decode_record(record) {
            Ok((header, ..)) if header.zxid == zxid => return event,
            Ok((header, ..)) => format!("is transaction {}", header.zxid),
            Err(error) => format!("cannot be decoded: {error}"),
        };
        log::error!("closing the link to the leader: what it sent as transaction {zxid} {trouble}");
        self.links().close(link);
        Event::Down { link }
    }

    /// Hands the packets of this turn to the sockets.
    pub(super) fn flush_links(&mut self) {
        if let Some(peers) = &mut self.peers {
            peers.links.flush();
        }
    }

    /// Nobody reads the links in this turn.
    pub(super) fn turn_deaf(&mut self) {
        if let Some(peers) = &mut self.peers {
            peers.is_deaf = true;
        }
    }

    /// Whether this turn must be followed by a pause: see [`turn_deaf`](Self::turn_deaf).
    pub(super) fn is_deaf(&self) -> bool {
        self.peers.as_ref().is_some_and(|peers| peers.is_deaf)
    }

    /// For how long the pipeline sleeps if nothing wakes it.
    pub fn sleep_limit(&self) -> Duration {
        let Some(peers) = &self.peers else { return SLEEP_MAX };
        let next_ms = self
            .next_tick_ms
            .min(peers.node_tick_ms)
            .min(peers.heartbeat_ms)
            .min(peers.gathering.flush_at_ms);
        Duration::from_millis(next_ms.saturating_sub(self.clock.now_ms())).min(SLEEP_MAX)
    }

    /// Sleeps until a link, a client core or the disk has something to say, or it is time for something.
    pub(super) fn sleep_on_links(&mut self, bell: &BellEnd, stop: &StopFlag) {
        if std::mem::take(&mut self.peers().is_deaf) {
            // The links, which nobody reads, would wake this thread all the time.
            return std::thread::sleep(DEAF_PAUSE);
        }
        let limit = self.sleep_limit();
        let asleep = bell.fall_asleep(|| self.may_sleep(stop));
        if asleep.is_some() {
            or_end("the links cannot be waited for", self.links().sleep(limit));
            self.peers().has_looked = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        pipeline::fixture::{Fixture, zxid},
        storage::{purge, snapshot},
    };
    use zkfast_wire::Zxid;

    /// Danger: a leader promises a learner history whose files were purged.
    #[test]
    fn the_order_hears_of_a_purge() {
        let mut fixture = Fixture::new(2);
        for _ in 0..4 {
            fixture.append(1);
            let record = fixture.pipeline.pending.pop_front().expect("the record").record;
            fixture.pipeline.tree.apply(&record).expect("a good record");
            let image = fixture.pipeline.tree.image();
            snapshot::write(image, &fixture.dirs, snapshot::SnapshotOptions::default()).expect("a disk");
        }
        fixture.pipeline.tick();
        assert_eq!(fixture.pipeline.peers().purged, Zxid(i64::MIN), "nothing was purged");
        let mark = fixture.pipeline.peers().options.purged.clone();
        purge::purge(&fixture.dirs, 3, &mark).expect("a disk");
        assert_eq!(fixture.snapshots(), [zxid(4), zxid(5), zxid(6)]);
        fixture.pipeline.tick();
        assert_eq!(fixture.pipeline.peers().purged, zxid(4));
    }
}
