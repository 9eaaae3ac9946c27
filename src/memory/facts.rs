//! The numbers from which the [grant](super::grant) follows, and the place where threads publish them.
//!
//! Each number has one writer. Metrics may show a fact, but no decision reads a metric. All sizes are bytes.

use std::sync::atomic::{
    AtomicBool, AtomicU64,
    Ordering::{Relaxed, SeqCst},
};
use zkfast_config::MemoryBudget;

/// The memory of some connections.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Charge {
    /// Requests, also in the kernel's buffers. The server frees them by handling them.
    pub(crate) input: usize,
    /// Replies and events. Only their clients free them, by reading.
    pub(crate) output: usize,
    /// Watches, and the fixed cost of connections.
    pub(crate) watches: usize,
}

impl Charge {
    #[inline]
    pub(crate) const fn total(self) -> usize {
        self.input + self.output + self.watches
    }

    pub(crate) const fn plus(self, other: Self) -> Self {
        Self {
            input: self.input + other.input,
            output: self.output + other.output,
            watches: self.watches + other.watches,
        }
    }

    pub(crate) const fn minus(self, other: Self) -> Self {
        Self {
            input: self.input - other.input,
            output: self.output - other.output,
            watches: self.watches - other.watches,
        }
    }
}

/// The state of the memory at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryFacts {
    /// The limit, the tree's share and the pool.
    pub(crate) budget: MemoryBudget,
    pub(crate) client_cores: usize,
    /// The estimate of the tree, which is equal on all members.
    pub(crate) tree: u64,
    /// The process without the clients' memory at the last measurement, plus a reserve for copies of writes.
    pub(crate) server: u64,
    /// The server's files on a tmpfs. If the container is larger than the limit, only the excess counts.
    pub(crate) files: u64,
    /// The charge of all client cores.
    pub(crate) clients: Charge,
    /// `clients.watches`, without the cores that are still freeing a closed connection's watches.
    pub(crate) lasting_watches: u64,
    /// [`Grant::output`](super::grant::Grant::output) of the last grant.
    pub(crate) granted_output: u64,
    /// Whether the [gauge](super::gauge) has found the sum at the marks `Full` and `Last`.
    pub(crate) is_full: bool,
    pub(crate) is_used_up: bool,
}

/// A size or a time that one thread writes.
#[derive(Debug, Default)]
pub(crate) struct Fact(AtomicU64);

impl Fact {
    #[inline]
    pub(crate) fn get(&self) -> u64 {
        self.0.load(SeqCst)
    }

    #[inline]
    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }
}

/// Written by the pipeline. Most fields are those of [`MemoryFacts`].
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct PipelineFacts {
    /// 0 if there is none.
    pub(crate) limit: Fact,
    pub(crate) tree: Fact,
    /// The whole process, plus a reserve for ending all sessions. 0 without a limit.
    pub(crate) process: Fact,
    pub(crate) server: Fact,
    pub(crate) is_full: AtomicBool,
    pub(crate) is_used_up: AtomicBool,
    /// Whether writes may soon be slowed for a snapshot.
    pub(crate) is_braking: AtomicBool,
    /// While watches must make room for a tree that the leader lets grow: the time of the last measurement,
    /// in milliseconds of the server's clock. Otherwise 0.
    pub(crate) sheds_watches_ms: Fact,
}

/// Written by the thread that follows the container.
#[derive(Debug, Default)]
pub(crate) struct ContainerFacts {
    /// 0 if there is none.
    pub(crate) limit: Fact,
    pub(crate) files: Fact,
}

/// Written by one client core.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct CoreFacts {
    input: Fact,
    output: Fact,
    watches: Fact,
    /// The part of the charge that is outside the process.
    pub(crate) sockets: Fact,
    pub(crate) connections: Fact,
    /// Whether the core is freeing the watches of a closed connection.
    pub(crate) is_freeing: AtomicBool,
}

impl CoreFacts {
    /// The stores precede the core's next reading, so that two cores cannot both take the last free memory.
    pub(crate) fn set_charge(&self, charge: Charge) {
        self.input.0.store(charge.input as u64, SeqCst);
        self.output.0.store(charge.output as u64, SeqCst);
        self.watches.0.store(charge.watches as u64, SeqCst);
    }

    fn charge(&self) -> Charge {
        let [input, output, watches] =
            [&self.input, &self.output, &self.watches].map(|fact| fact.get() as usize);
        Charge { input, output, watches }
    }
}

/// The facts of one server, which all its threads share.
#[derive(Debug, Default)]
pub(crate) struct SharedFacts {
    pub(crate) pipeline: PipelineFacts,
    pub(crate) container: ContainerFacts,
    /// The client cores, and one unused entry for the accept thread.
    pub(crate) cores: Box<[CoreFacts]>,
    /// The exception to the rule of one writer: each core stores the result of its grant.
    pub(crate) granted_output: Fact,
}

impl SharedFacts {
    pub(crate) fn new(client_cores: usize) -> Self {
        Self { cores: (0..=client_cores).map(|_| CoreFacts::default()).collect(), ..Self::default() }
    }

    /// Each thread has its own copy of the `budget`, which it replaces at a reload.
    pub(crate) fn read(&self, budget: MemoryBudget) -> MemoryFacts {
        let (mut clients, mut lasting_watches) = (Charge::default(), 0);
        for core in &self.cores {
            let charge = core.charge();
            clients = clients.plus(charge);
            lasting_watches += if core.is_freeing.load(SeqCst) { 0 } else { charge.watches as u64 };
        }
        MemoryFacts {
            budget,
            client_cores: self.cores.len().saturating_sub(1),
            tree: self.pipeline.tree.get(),
            server: self.pipeline.server.get(),
            files: self.container.files.get(),
            clients,
            lasting_watches,
            granted_output: self.granted_output.get(),
            is_full: self.pipeline.is_full.load(Relaxed),
            is_used_up: self.pipeline.is_used_up.load(Relaxed),
        }
    }

    pub(crate) fn socket_bytes(&self) -> u64 {
        self.cores.iter().map(|core| core.sockets.get()).sum()
    }

    /// The server's sockets, and its files on a tmpfs.
    pub(crate) fn outside_bytes(&self) -> u64 {
        self.socket_bytes() + self.container.files.get()
    }

    /// The memory that is in use, without any reserve for buffers.
    pub(crate) fn taken_bytes(&self) -> u64 {
        self.pipeline.process.get() + self.outside_bytes()
    }
}
