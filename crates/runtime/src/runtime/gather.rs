//! A collector that travels round all client cores for the four-letter commands that need lists from each of them
//! ([`Needs`](crate::metrics::four_letter::Needs)), and for `crst`, which each of them must act on.
//!
//! The thread that receives the command creates the collector. That is a client core, or the AdminServer,
//! which passes it to a client core. The pipeline adds its own data and sends the collector to every core.
//! Each core adds its *rows*, the entries of the list, and the last core sends the collector back. So no core
//! reads another core's tables.

use super::{reply_address::ConnectionId, session_scan::OperatorTask};
use crate::metrics::{
    four_letter::Word,
    mutex::locked,
    snapshot::{ConnectionStatus, SessionsDump, StatusSnapshot},
    watch_list::WatchListing,
};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicIsize, AtomicUsize, Ordering},
};
use zkfast_tree::quota::NamespaceQuota;
use zkfast_wire::Zxid;

/// The collected lists, except the watches. A client core fills only `connections`.
#[derive(Clone, Debug, Default)]
pub struct Rows {
    pub connections: Vec<ConnectionStatus>,
    pub sessions_dump: SessionsDump,
    pub digests: Vec<(Zxid, i64)>,
    /// Quotas by the first component of their paths.
    pub quotas: BTreeMap<String, NamespaceQuota>,
}

/// The recipient of the rows.
pub enum Inquirer {
    /// A client, over a connection of a client core.
    Connection(ConnectionId),
    /// Another thread, which also holds the collector. The function wakes it.
    Thread(Box<dyn Fn() + Send + Sync>),
}

impl fmt::Debug for Inquirer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connection(connection) => connection.fmt(f),
            Self::Thread(_) => f.write_str("Thread"),
        }
    }
}

#[derive(Debug)]
pub struct Gather {
    word: Word,
    inquirer: Inquirer,
    task: Option<OperatorTask>,
    /// The number of cores that have not added their rows yet.
    cores_left: AtomicUsize,
    omitted_ephemerals: AtomicUsize,
    /// The memory that the listing may still take. Negative once it is truncated.
    left_bytes: AtomicIsize,
    rows: Mutex<Rows>,
    watches: Mutex<WatchListing>,
}

impl Gather {
    /// An empty collector for `cores` client cores. Panics if there are none, since it would never return.
    pub fn new(word: Word, inquirer: Inquirer, cores: usize) -> Self {
        assert!(cores > 0, "somebody must add the last rows");
        Self {
            word,
            inquirer,
            task: None,
            cores_left: AtomicUsize::new(cores),
            omitted_ephemerals: AtomicUsize::new(0),
            left_bytes: AtomicIsize::new(isize::MAX),
            rows: Mutex::default(),
            watches: Mutex::default(),
        }
    }

    /// Makes the cores carry out `task` instead of the word.
    pub fn with_task(self, task: Option<OperatorTask>) -> Self {
        Self { task, ..self }
    }

    pub fn task(&self) -> Option<&OperatorTask> {
        self.task.as_ref()
    }

    pub fn word(&self) -> Word {
        self.word
    }

    pub fn inquirer(&self) -> &Inquirer {
        &self.inquirer
    }

    /// Adds the pipeline's session data for `dump`, before the collector goes to the cores.
    pub fn add_sessions(&self, dump: SessionsDump) {
        locked(&self.rows).sessions_dump = dump;
    }

    /// Limits the memory of a listing.
    pub fn set_bytes_max(&self, bytes: isize) {
        self.left_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Reserves memory for rows of `bytes`, and returns whether they fit. They count 4 times: here, sorted or
    /// as JSON, and in a text buffer that grows by doubling.
    pub fn take_bytes(&self, bytes: usize) -> bool {
        let bytes = 4 * bytes as isize;
        self.left_bytes.fetch_sub(bytes, Ordering::Relaxed) >= bytes
    }

    /// Records how many ephemerals did not fit into the memory for `dump`.
    pub fn set_omitted_ephemerals(&self, count: usize) {
        self.omitted_ephemerals.store(count, Ordering::Relaxed);
    }

    /// The notice for an incomplete listing.
    pub fn truncation_notice(&self) -> Option<String> {
        let count = self.omitted_ephemerals.load(Ordering::Relaxed);
        (self.left_bytes.load(Ordering::Relaxed) < 0).then(|| {
            if count == 0 {
                return "Truncated: the list of watches does not fit within memoryLimit.".to_owned();
            }
            format!(
                "Truncated: {count} ephemeral znodes are omitted to stay within memoryLimit. Run `zkfast sessions list` for \
                 the number in each session."
            )
        })
    }

    /// Adds quota limits and usage for `mntr`, as seen by the core that received the command.
    pub fn add_quotas(&self, quotas: BTreeMap<String, NamespaceQuota>) {
        locked(&self.rows).quotas = quotas;
    }

    /// Adds the pipeline's digests for `hash`, before the collector goes to the cores.
    pub fn add_digests(&self, digests: Vec<(Zxid, i64)>) {
        locked(&self.rows).digests = digests;
    }

    /// Adds a core's watches, before that core calls [`Self::add`].
    pub fn add_watches(&self, watches: WatchListing) {
        locked(&self.watches).append(watches);
    }

    /// Takes the watches, which [`Self::fill`] leaves out.
    pub fn take_watches(&self) -> WatchListing {
        std::mem::take(&mut locked(&self.watches))
    }

    /// The approximate number of lines in the answer.
    pub fn row_count(&self) -> usize {
        let rows = locked(&self.rows);
        let dump = &rows.sessions_dump;
        let sessions =
            dump.expiring.iter().map(|(_, sessions)| sessions.len()).chain(dump.global.iter().map(Vec::len));
        let ephemerals = dump.ephemerals.iter().map(|(_, paths)| paths.len());
        let watches = locked(&self.watches).sort_count();
        rows.connections.len() + sessions.chain(ephemerals).sum::<usize>() + watches
    }

    /// Whether the requesting thread has stopped waiting, and `this` is the last reference.
    pub fn is_abandoned(this: &Arc<Self>) -> bool {
        matches!(this.inquirer, Inquirer::Thread(_)) && Arc::strong_count(this) == 1
    }

    /// Adds a core's rows. Each core calls this exactly once. Returns true to the last core, which then sends
    /// the collector back.
    pub fn add(&self, mut rows: Rows) -> bool {
        locked(&self.rows).connections.append(&mut rows.connections);
        self.cores_left.fetch_sub(1, Ordering::AcqRel) == 1
    }

    /// Moves the rows into a status snapshot. Called once, when the collector has come back.
    pub fn fill(&self, status: &mut StatusSnapshot) {
        let rows = std::mem::take(&mut *locked(&self.rows));
        status.connections = rows.connections;
        status.sessions_dump = rows.sessions_dump;
        status.digests = rows.digests;
        status.quotas = rows.quotas;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl ConnectionStatus {
        /// A connection from this port, without traffic or a session.
        pub(crate) fn unused(port: u16) -> Self {
            Self {
                peer: ([127, 0, 0, 1], port).into(),
                interest: 0,
                outstanding: 0,
                received: 0,
                sent: 0,
                is_secure: false,
                session: None,
            }
        }
    }

    #[test]
    fn the_last_core_sends_back_the_rows_of_all() {
        let origin = ConnectionId { core: 1, slot: 2, generation: 3 };
        let gather = Gather::new(Word::Cons, Inquirer::Connection(origin), 3);
        for core in 1..=3 {
            let connection = ConnectionStatus::unused(core);
            assert_eq!(gather.add(Rows { connections: vec![connection], ..Rows::default() }), core == 3);
        }
        let mut status = StatusSnapshot::default();
        gather.fill(&mut status);
        assert_eq!(status.connections.len(), 3);
        assert!(matches!(gather.inquirer(), Inquirer::Connection(connection) if *connection == origin));
    }
}
