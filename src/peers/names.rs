//! Looks up host names, again for each dial (row Q18), on threads of their own: a resolver may hang for half a minute.
//!
//! One lookup per name runs at a time; other dials wait for the same result. A name that does not resolve is
//! an ordinary failure of a dial: it is common while a cluster starts. While the resolver fails or hangs,
//! dials use the last addresses that it returned.

use super::poller::Waker;
use crate::{metrics::mutex::locked, runtime::placement::HelperCpus};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    sync::{Arc, Mutex, mpsc},
    time::Duration,
};
use zkfast_client::AddressPreference;
use zkfast_config::{ensemble::HostPort, limits, zoo_cfg::ip_literal};

/// A host name resolver.
pub trait Names: Send + Sync {
    /// The addresses of `host`, best first. May block.
    ///
    /// # Errors
    /// If the name has no address, or the resolver is unavailable.
    fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>>;
}

/// The system's resolver (`getaddrinfo`), with Java's order: an Apache peer uses only the first address.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SystemNames(pub AddressPreference);

impl Names for SystemNames {
    fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        let mut addresses: Vec<IpAddr> =
            (host, 0).to_socket_addrs()?.map(|address| address.ip().to_canonical()).collect();
        addresses.sort_by_key(|address| self.0.rank(*address));
        addresses.dedup();
        Ok(addresses)
    }
}

pub(super) type LookupResult = Result<Vec<IpAddr>, String>;

/// The lookups in progress, and the last good addresses of each member.
pub(super) struct Lookups {
    names: Arc<dyn Names>,
    helper_cpus: HelperCpus,
    waker: Waker,
    running: BTreeSet<String>,
    last_good: BTreeMap<String, Vec<IpAddr>>,
    finished: Arc<Mutex<Vec<(String, LookupResult)>>>,
}

impl Lookups {
    pub(super) fn new(names: Arc<dyn Names>, helper_cpus: HelperCpus, waker: Waker) -> Self {
        let (running, last_good, finished) = Default::default();
        Self { names, helper_cpus, waker, running, last_good, finished }
    }

    /// Starts a lookup. Returns `Some` if the result is immediate: the host is an IP address, or the lookup cannot be started.
    pub(super) fn resolve(&mut self, host: &str) -> Option<LookupResult> {
        if let Some(address) = ip_literal(host) {
            return Some(Ok(vec![address]));
        }
        if self.running.contains(host) {
            return None;
        }
        if self.running.len() >= limits::LOOKUPS_MAX {
            return Some(Err("too many lookups hang".to_owned()));
        }
        let (finished, waker) = (Arc::clone(&self.finished), self.waker.clone());
        let started = self.start(host, move |name, found| {
            locked(&finished).push((name, found));
            waker.wake();
        });
        if let Err(reason) = started {
            return Some(Err(reason));
        }
        self.running.insert(host.to_owned());
        None
    }

    /// A blocking lookup, for server startup.
    pub(super) fn resolve_and_wait(&self, host: &str, limit: Duration) -> LookupResult {
        if let Some(address) = ip_literal(host) {
            return Ok(vec![address]);
        }
        let (sender, receiver) = mpsc::channel();
        self.start(host, move |_, found| _ = sender.send(found))?;
        receiver.recv_timeout(limit).unwrap_or_else(|_| Err(format!("'{host}' is still being looked up")))
    }

    /// Starts a thread that resolves `host` and calls `report` with the result.
    fn start(
        &self,
        host: &str,
        report: impl FnOnce(String, LookupResult) + Send + 'static,
    ) -> Result<(), String> {
        let (names, host) = (Arc::clone(&self.names), host.to_owned());
        let work = move || {
            let found = match names.addresses(&host) {
                Ok(addresses) if addresses.is_empty() => Err(format!("'{host}' has no address")),
                found => found.map_err(|error| format!("'{host}' does not resolve: {error}")),
            };
            report(host, found);
        };
        self.helper_cpus
            .spawn("lookup", work)
            .map(drop)
            .map_err(|error| format!("no thread for the lookup: {error}"))
    }

    pub(super) fn last_good(&self, host: &str) -> Option<Vec<IpAddr>> {
        self.last_good.get(host).cloned()
    }

    /// The lookups that have ended since the last call.
    pub(super) fn take_finished(&mut self, is_member: impl Fn(&str) -> bool) -> Vec<(String, LookupResult)> {
        if self.running.is_empty() {
            return Vec::new();
        }
        let finished = std::mem::take(&mut *locked(&self.finished));
        for (host, found) in &finished {
            self.running.remove(host);
            self.last_good.extend(found.iter().map(|addresses| (host.clone(), addresses.clone())));
            self.last_good.retain(|host, _| is_member(host));
        }
        finished
    }
}

/// The socket address for `host`, which resolved to `address`, including the zone of a link-local address such as `fe80::2%eth0`.
pub(super) fn in_zone(host: &HostPort, address: IpAddr) -> SocketAddr {
    let has_zone = host.host.split_once('%').is_some_and(|(bare, _)| bare.parse() == Ok(address));
    // An IP literal needs no resolver, only the interface index from the kernel.
    let zoned = has_zone.then(|| (host.host.as_str(), host.port).to_socket_addrs().ok()?.next());
    zoned.flatten().unwrap_or(SocketAddr::new(address, host.port))
}
