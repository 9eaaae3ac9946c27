//! The state shared by all parts of the links: the epoll instance with the owner of each token, the time of this
//! turn, settings, name lookups and authentication.

use super::{
    authentication::PeerAuthenticator,
    names::Lookups,
    options::LinkOptions,
    poller::{Poller, Token, Waker},
    purpose::DialOwner,
};
use crate::runtime::placement::Everywhere;
use rustix::event::epoll::EventFlags;
use std::{collections::BTreeMap, io, os::fd::AsFd, sync::Arc, time::Instant};
use zkfast_config::limits;
use zkfast_wire::ServerId;
use zkfast_zab::{Event, LinkId};

/// The owner of a ready descriptor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SocketOwner {
    /// The bell of the pipeline.
    Bell,
    /// A thread has something for the links.
    Waker,
    /// A listening socket, by its place in the list.
    Listener(usize),
    /// An incoming election connection that has not sent its server id yet.
    Caller,
    /// An incoming connection to the quorum port that has not sent anything yet.
    QuorumCaller,
    /// An election connection.
    Peer(ServerId),
    /// An outgoing connection attempt.
    Dial(DialOwner),
    /// A learner connection.
    Link(LinkId),
}

pub(super) struct LinkContext {
    pub(super) options: LinkOptions,
    pub(super) poller: Poller,
    places: BTreeMap<Token, SocketOwner>,
    pub(super) lookups: Lookups,
    pub(super) authenticator: PeerAuthenticator,
    pub(super) threads: Everywhere,
    pub(super) waker: Waker,
    /// When this turn began.
    pub(super) now: Instant,
    /// Whether the other servers can reach this one. Until they can, it neither opens nor accepts connections: they might elect
    /// it and then wait for an unreachable leader.
    pub(super) is_reachable: bool,
    /// The events for the next `receive`, oldest first.
    pub(super) events: Vec<Event>,
    /// Where sockets are read into.
    pub(super) scratch: Vec<u8>,
}

impl LinkContext {
    pub(super) fn new(options: LinkOptions) -> io::Result<Self> {
        let mut poller = Poller::new()?;
        let waker = Waker::new()?;
        let token = poller.add(waker.event(), EventFlags::IN)?;
        let threads = Everywhere::like_this_thread();
        Ok(Self {
            authenticator: PeerAuthenticator::new(Arc::clone(&options.security), threads, waker.clone()),
            lookups: Lookups::new(options.names.clone(), threads, waker.clone()),
            options,
            poller,
            places: BTreeMap::from([(token, SocketOwner::Waker)]),
            threads,
            waker,
            now: Instant::now(),
            is_reachable: false,
            events: Vec::new(),
            scratch: vec![0; limits::LINK_READ_BYTES],
        })
    }

    /// Registers a descriptor: a connection attempt until it is writable, any other for reading.
    pub(super) fn watch(&mut self, fd: impl AsFd, place: SocketOwner) -> io::Result<Token> {
        let flags = match place {
            SocketOwner::Dial(_) => EventFlags::OUT,
            // Each write is reported once, so that nobody has to read it.
            SocketOwner::Bell => EventFlags::IN | EventFlags::ET,
            _ => EventFlags::IN,
        };
        let token = self.poller.add(fd, flags)?;
        self.places.insert(token, place);
        Ok(token)
    }

    pub(super) fn unwatch(&mut self, fd: impl AsFd, token: Token) {
        self.poller.remove(fd);
        self.places.remove(&token);
    }

    /// The token's owner; `None` if its descriptor was closed meanwhile.
    pub(super) fn place(&self, token: Token) -> Option<SocketOwner> {
        self.places.get(&token).copied()
    }
}
