//! The measurements from which the [grant](super::grant) is computed, and the atomics in which threads
//! publish them.
//!
//! Each number has one writer. Metrics may show a fact, but no decision reads a metric. All sizes are bytes.

use std::sync::atomic::{
    AtomicBool, AtomicU64,
    Ordering::{Relaxed, SeqCst},
};
use zkfast_config::MemoryBudget;

/// The memory of some connections.
#[derive(Clone, Copy, Debug, Default)]
pub struct Charge {
    /// Requests, also in the kernel's buffers. The server frees them by handling them.
    pub input: usize,
    /// Replies and events. Only their clients free them, by reading.
    pub output: usize,
    /// Watches, and the fixed cost of connections.
    pub watches: usize,
}

impl Charge {
    #[inline]
    pub const fn total(self) -> usize {
        self.input + self.output + self.watches
    }

    #[inline]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            input: self.input + other.input,
            output: self.output + other.output,
            watches: self.watches + other.watches,
        }
    }

    #[inline]
    pub const fn minus(self, other: Self) -> Self {
        Self {
            input: self.input - other.input,
            output: self.output - other.output,
            watches: self.watches - other.watches,
        }
    }
}

/// The state of the memory at one moment.
#[derive(Clone, Copy, Debug)]
pub struct MemoryFacts {
    /// The limit, the tree's share and the pool.
    pub budget: MemoryBudget,
    pub client_cores: usize,
    /// The estimate of the tree, which is equal on all members.
    pub tree: u64,
    /// The process without the clients' memory at the last measurement, plus a reserve for copies of writes.
    pub server: u64,
    /// The server's files on a tmpfs. If the container is larger than the limit, only the excess counts.
    pub files: u64,
    /// The charge of all client cores.
    pub clients: Charge,
    /// `clients.watches`, without the cores that are still freeing a closed connection's watches.
    pub lasting_watches: u64,
    /// [`Grant::output`](super::grant::Grant::output) of the last grant.
    pub granted_output: u64,
    /// Whether the [gauge](super::gauge) has found the sum at the marks `Full` and `Last`.
    pub is_full: bool,
    pub is_used_up: bool,
}

/// A size or a time that one thread writes.
#[derive(Debug, Default)]
pub struct Fact(AtomicU64);

impl Fact {
    #[inline]
    pub fn get(&self) -> u64 {
        self.0.load(SeqCst)
    }

    #[inline]
    pub fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }
}

/// Written by the pipeline. [`MemoryFacts`] describes the fields of the same names.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct PipelineFacts {
    /// The memory limit of the process, or 0 if there is none.
    pub limit: Fact,
    pub tree: Fact,
    /// The whole process, plus a reserve for ending all sessions. 0 without a limit.
    pub process: Fact,
    pub server: Fact,
    pub is_full: AtomicBool,
    pub(crate) is_used_up: AtomicBool,
    /// Whether writes may soon be slowed for a snapshot.
    pub is_braking: AtomicBool,
    /// Not 0 while watches must be dropped for a tree that the leader lets grow. The value is the time of the
    /// last measurement, in milliseconds of the server's clock.
    pub sheds_watches_ms: Fact,
}

/// Written by the thread that monitors the container's memory.
#[derive(Debug, Default)]
pub struct ContainerFacts {
    /// The container's memory limit, or 0 if there is none.
    pub limit: Fact,
    pub files: Fact,
}

/// Written by one client core.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct CoreFacts {
    input: Fact,
    output: Fact,
    watches: Fact,
    /// The part of the charge that is outside the process.
    pub sockets: Fact,
    pub connections: Fact,
    /// Whether the core is freeing the watches of a closed connection.
    pub is_freeing: AtomicBool,
}

impl CoreFacts {
    /// SeqCst orders the stores before the core's next loads, so two cores cannot both take the last free
    /// memory.
    #[inline]
    pub fn set_charge(&self, charge: Charge) {
        self.input.0.store(charge.input as u64, SeqCst);
        self.output.0.store(charge.output as u64, SeqCst);
        self.watches.0.store(charge.watches as u64, SeqCst);
    }

    #[inline]
    fn charge(&self) -> Charge {
        let [input, output, watches] =
            [&self.input, &self.output, &self.watches].map(|fact| fact.get() as usize);
        Charge { input, output, watches }
    }
}

/// The facts of one server, which all its threads share.
#[derive(Debug, Default)]
pub struct SharedFacts {
    pub pipeline: PipelineFacts,
    pub container: ContainerFacts,
    /// The client cores, and one unused entry for the accept thread.
    pub cores: Box<[CoreFacts]>,
    /// The exception to the rule of one writer: each core stores the result of its grant.
    pub granted_output: Fact,
}

impl SharedFacts {
    pub fn new(client_cores: usize) -> Self {
        Self { cores: (0..=client_cores).map(|_| CoreFacts::default()).collect(), ..Self::default() }
    }

    /// Collects the current facts. Each thread has its own copy of the `budget`, which it replaces at a
    /// reload.
    pub fn read(&self, budget: MemoryBudget) -> MemoryFacts {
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
    pub fn outside_bytes(&self) -> u64 {
        self.socket_bytes() + self.container.files.get()
    }

    /// The memory that is in use, without any reserve for buffers.
    pub fn taken_bytes(&self) -> u64 {
        self.pipeline.process.get() + self.outside_bytes()
    }
}
