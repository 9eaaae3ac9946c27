//! The state that all sockets between servers share: the epoll instance, the settings, name lookups,
//! authentication and the pending events. It lives on the pipeline's thread.

use super::{
    authentication::PeerAuthenticator,
    names::Lookups,
    options::LinkOptions,
    poller::{Poller, Token, Waker},
    purpose::DialOwner,
};
use crate::runtime::placement::HelperCpus;
use rustix::event::epoll::EventFlags;
use std::{collections::BTreeMap, io, os::fd::AsFd, sync::Arc, time::Instant};
use zkfast_config::limits;
use zkfast_wire::ServerId;
use zkfast_zab::{Event, LinkId};

/// The part of the links that handles a descriptor when epoll reports it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SocketOwner {
    /// The eventfd by which other threads, such as client cores, wake the pipeline.
    Doorbell,
    /// The eventfd by which the links' own helper threads report a result.
    Waker,
    /// A listening socket, by its index in `Links::listeners`.
    Listener(usize),
    /// An incoming election connection that has not sent its server id yet.
    ElectionCaller,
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
    owners: BTreeMap<Token, SocketOwner>,
    pub(super) lookups: Lookups,
    pub(super) authenticator: PeerAuthenticator,
    /// The CPU affinity for helper threads. It is saved before the pipeline is pinned, so that they do not
    /// inherit its single CPU.
    pub(super) helper_cpus: HelperCpus,
    pub(super) waker: Waker,
    /// When this turn began.
    pub(super) now: Instant,
    /// Whether the other servers can reach this one. Until they can, it neither opens nor accepts connections: they might elect
    /// it and then wait for an unreachable leader.
    pub(super) is_reachable: bool,
    /// The events for the next `receive`, oldest first.
    pub(super) events: Vec<Event>,
    /// The read buffer that all sockets share.
    pub(super) scratch: Vec<u8>,
}

impl LinkContext {
    pub(super) fn new(options: LinkOptions) -> io::Result<Self> {
        let mut poller = Poller::new()?;
        let waker = Waker::new()?;
        let token = poller.add(&waker.event, EventFlags::IN)?;
        let helper_cpus = HelperCpus::like_this_thread();
        Ok(Self {
            authenticator: PeerAuthenticator::new(Arc::clone(&options.security), helper_cpus, waker.clone()),
            lookups: Lookups::new(options.names.clone(), helper_cpus, waker.clone()),
            options,
            poller,
            owners: BTreeMap::from([(token, SocketOwner::Waker)]),
            helper_cpus,
            waker,
            now: Instant::now(),
            is_reachable: false,
            events: Vec::new(),
            scratch: vec![0; limits::LINK_READ_BYTES],
        })
    }

    /// Registers a descriptor: a connection attempt until it is writable, any other for reading.
    pub(super) fn watch(&mut self, fd: impl AsFd, owner: SocketOwner) -> io::Result<Token> {
        let flags = match owner {
            SocketOwner::Dial(_) => EventFlags::OUT,
            // Edge-triggered: each write is reported once, so the eventfd need not be read.
            SocketOwner::Doorbell => EventFlags::IN | EventFlags::ET,
            _ => EventFlags::IN,
        };
        let token = self.poller.add(fd, flags)?;
        self.owners.insert(token, owner);
        Ok(token)
    }

    pub(super) fn unwatch(&mut self, fd: impl AsFd, token: Token) {
        self.poller.remove(fd);
        self.owners.remove(&token);
    }

    /// The token's owner; `None` if its descriptor was closed meanwhile.
    pub(super) fn owner_of(&self, token: Token) -> Option<SocketOwner> {
        self.owners.get(&token).copied()
    }
}
