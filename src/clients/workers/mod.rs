//! The background work of a client core: Kerberos logins, and long output of four-letter commands.

pub(super) mod kerberos;
pub(super) mod listings;
pub(super) mod session_log;

use crate::runtime::{background::BackgroundTasks, lanes::Doorbell};
use kerberos::KerberosWorker;
use listings::Listings;
use std::io;

/// Without [`Workers::start`] there are no threads, and the core does everything itself.
#[derive(Default)]
pub(super) struct Workers {
    /// `None` unless clients log in with Kerberos.
    pub(super) kerberos: Option<KerberosWorker>,
    pub(super) listings: Listings,
}

impl Workers {
    /// For client core `index`, which `bell` wakes. Call it before the thread is pinned.
    pub(super) fn start(
        index: u16,
        has_kerberos: bool,
        tasks: BackgroundTasks,
        bell: Doorbell,
    ) -> io::Result<Self> {
        let kerberos = has_kerberos.then(|| KerberosWorker::start(index, bell.clone())).transpose()?;
        Ok(Self { kerberos, listings: Listings::with_threads(tasks, bell) })
    }
}
