//! The messages in flight. Each ordered pair of servers has one FIFO channel; a server's channel to itself is its disk.

use super::disk::Data;
use std::{
    collections::VecDeque,
    hash::{Hash, Hasher},
    mem::discriminant,
};
use zkfast_wire::{Packet, ServerId, Zxid};
use zkfast_zab::{Event, LinkId};

/// A server's `myid`.
pub type Id = usize;

pub const SERVERS: [Id; 3] = [1, 2, 3];

pub fn server_id(id: Id) -> ServerId {
    ServerId(id as i64)
}

pub fn others(id: Id) -> impl Iterator<Item = Id> {
    SERVERS.into_iter().filter(move |other| *other != id)
}

#[derive(Clone, Debug)]
pub struct Message {
    pub from: Id,
    pub to: Id,
    pub event: Event,
    /// With DIFF and SNAP: the leader's data.
    pub data: Option<Data>,
}

impl Message {
    /// Whether it is a periodic PING. Confirmations have a negative zxid, and repair messages the largest.
    pub fn is_heartbeat(&self) -> bool {
        matches!(self.event, Event::Packet { packet: Packet::Ping { zxid, .. }, .. } if (Zxid::ZERO..Zxid(i64::MAX)).contains(&zxid))
    }
}

/// A set of channels.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct Channels(u64);

impl Channels {
    pub fn has(self, from: Id, to: Id) -> bool {
        self.0 & 1 << (8 * from + to) != 0
    }

    pub fn add(&mut self, from: Id, to: Id) {
        self.0 |= 1 << (8 * from + to);
    }
}

/// An open end of a learner link.
#[derive(Clone, Copy, Debug)]
struct End {
    link: LinkId,
    owner: Id,
    peer: Id,
}

#[derive(Clone, Default, Debug)]
pub struct Network {
    ready: VecDeque<Message>,
    held: VecDeque<Message>,
    ends: Vec<End>,
    link_count: u64,
    /// The channels that have an election link.
    connected: Channels,
    /// No connection can be made.
    pub cut: Channels,
    /// Messages wait until the network heals.
    pub stalled: Channels,
    /// Messages wait until no others are left.
    delayed: Channels,
}

impl Network {
    pub fn is_healthy(&self) -> bool {
        (self.cut, self.stalled) == Default::default()
    }

    pub fn post(&mut self, from: Id, to: Id, event: Event) {
        if from == to || self.connected.has(from, to) {
            self.ready.push_back(Message { from, to, event, data: None });
        }
    }

    pub fn send(&mut self, from: Id, link: LinkId, packet: Packet, data: Option<Data>) {
        if let Some(to) = self.peer_at(from, link) {
            self.ready.push_back(Message { from, to, event: Event::Packet { link, packet }, data });
        }
    }

    fn peer_at(&self, owner: Id, link: LinkId) -> Option<Id> {
        self.ends.iter().find(|end| (end.owner, end.link) == (owner, link)).map(|end| end.peer)
    }

    pub fn dial(&mut self, from: Id, to: Id) {
        if !self.connected.has(from, to) {
            return self.post(from, from, Event::DialFailed { leader: server_id(to) });
        }
        self.link_count += 1;
        let link = LinkId(self.link_count);
        self.ends.extend([End { link, owner: from, peer: to }, End { link, owner: to, peer: from }]);
        self.post(from, to, Event::Up { link, dialled: None });
        self.post(to, from, Event::Up { link, dialled: Some(server_id(to)) });
    }

    pub fn close(&mut self, owner: Id, link: LinkId) {
        if let Some(peer) = self.peer_at(owner, link) {
            self.ends.retain(|end| (end.owner, end.link) != (owner, link));
            self.post(owner, peer, Event::Down { link });
        }
    }

    /// Opens the election link between two running servers, if that is possible.
    pub fn connect(&mut self, one: Id, other: Id) {
        for (from, to) in [(one, other), (other, one)] {
            if !self.connected.has(from, to) && !self.cut.has(from, to) {
                self.connected.add(from, to);
                self.post(from, to, Event::PeerUp { peer: server_id(from) });
            }
        }
    }

    /// Closes all connections between two servers, after the messages in flight.
    pub fn disconnect(&mut self, one: Id, other: Id) {
        for (from, to) in [(one, other), (other, one)] {
            for end in self.ends.clone().iter().filter(|end| (end.peer, end.owner) == (from, to)) {
                self.post(from, to, Event::Down { link: end.link });
            }
            self.post(from, to, Event::PeerDown { peer: server_id(from) });
            self.connected.0 &= !(1 << (8 * from + to));
        }
    }

    /// Messages that the server has sent still arrive.
    pub fn crash(&mut self, id: Id) {
        others(id).for_each(|other| self.disconnect(id, other));
        self.ends.retain(|end| end.owner != id);
        self.discard(|message| message.to == id);
    }

    pub fn discard(&mut self, is_lost: impl Fn(&Message) -> bool) {
        self.ready.retain(|message| !is_lost(message));
        self.held.retain(|message| !is_lost(message));
    }

    pub fn heal(&mut self) {
        (self.cut, self.stalled) = Default::default();
        self.release();
    }

    fn release(&mut self) {
        self.delayed = Channels::default();
        self.held.append(&mut self.ready);
        std::mem::swap(&mut self.held, &mut self.ready);
    }

    /// Whether a message of another channel could overtake the next one.
    pub fn can_delay(&self) -> bool {
        let channel = |message: &Message| (message.from, message.to);
        self.ready.iter().any(|message| channel(message) != channel(&self.ready[0]))
    }

    pub fn delay_next(&mut self) {
        self.delayed.add(self.ready[0].from, self.ready[0].to);
    }

    /// The oldest message that can be delivered.
    pub fn take(&mut self) -> Option<Message> {
        loop {
            if self.ready.is_empty() && self.delayed != Channels::default() {
                self.release();
            }
            let message = self.ready.pop_front()?;
            let Message { from, to, .. } = message;
            match message.event {
                Event::Packet { link, .. } | Event::Down { link } if self.peer_at(to, link).is_none() => {}
                _ if self.stalled.has(from, to) || self.delayed.has(from, to) => self.held.push_back(message),
                Event::Down { link } => {
                    self.ends.retain(|end| (end.owner, end.link) != (to, link));
                    return Some(message);
                }
                _ => return Some(message),
            }
        }
    }

    /// Hashes the faults, and the kinds of the packets that wait.
    pub fn fingerprint(&self, hasher: &mut impl Hasher) {
        (self.cut, self.stalled).hash(hasher);
        for message in self.held.iter().filter(|message| !message.is_heartbeat()) {
            if let Event::Packet { packet, .. } = &message.event {
                (message.from, message.to, discriminant(packet)).hash(hasher);
            }
        }
    }
}
