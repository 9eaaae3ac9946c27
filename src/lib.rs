//! A ZooKeeper server to embed in a Rust program or in its tests. It is the same server as the `zkfast` command, and needs Linux.
//!
//! The crates are not in a registry. Depend on your clone of zkfast:
//!
//! ```toml
//! [dev-dependencies]
//! zkfast = { path = "../zkfast" }
//! zkfast-client = { path = "../zkfast/crates/client" }
//! ```
//!
//! ```
//! use zkfast_client::{Acl, Client, ClientOptions, CreateMode};
//!
//! let server = zkfast::EmbeddedServer::temporary()?;
//! let mut client = Client::connect(server.address().to_string().parse()?, ClientOptions::default())?;
//! client.create("/greeting", Some(b"hello"), &[Acl::OPEN], CreateMode::Persistent)?;
//! assert!(client.exists("/greeting", false)?.is_some());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! [`EmbeddedServer::temporary_with`] takes `zoo.cfg` keys. [`EmbeddedServer::from_file`] takes a whole file, also that of an ensemble member.
//! [`EmbeddedServer::stop`] and [`EmbeddedServer::restart`] let a test interrupt the service. Any ZooKeeper client can connect.
//!
//! The supported API is this page, [`zkfast_client`] and [`zkfast_wire`]. The other crates are internal.
//!
//! # Sharing the process
//!
//! - Several servers can run in one process, with any global allocator.
//! - A server installs no signal handler, panic hook or logger; it logs through the `log` crate. It never re-executes the program,
//!   pins no thread to a CPU, and raises no resource limit. Only `txnLogWriter=mmap` adds a handler, for
//!   SIGBUS.
//! - `JVMFLAGS` and `java.env` are ignored. For Kerberos, set `KRB5_CONFIG` before the program starts.
//! - There is no memory limit unless `memoryLimit` is set. That limit is compared with the memory of the whole process.
//! - A stop releases the listeners and the locks before it returns. Helper threads end within 2 s, unless they are still busy with
//!   a disk or a name lookup.
//!
//! # What can still end the process
//!
//! - **Exit code 1**, after a log line: the transaction log fails for another reason than a full disk, a committed transaction cannot
//!   be applied, or a member cannot store its epoch, repair its history or poll its sockets. Continuing could lose acknowledged writes.
//! - **Abort**: the pipeline or a client core panics, which is a bug, or memory runs out.
//! - **Signals**: SIGXFSZ if a file exceeds `ulimit -f`, SIGBUS if a mapped data file is truncated or unreadable, and SIGPIPE if the
//!   program has stopped ignoring it.
// The map of the code is `ARCHITECTURE.md`. Ids in comments, such as (C18), are the rows of `tests/project/rows/rows.txt`.
#![deny(unsafe_code)]
#![warn(unreachable_pub)]

mod clients;
mod peers;
mod pipeline;
mod startup;

#[doc(inline)]
pub use startup::embedded::{EmbeddedServer, Error};
use {
    zkfast_admin::{self as admin, output},
    zkfast_runtime::{memory, metrics, runtime},
};

/// The internals that the binary, the tests and the benchmarks use. Any release may change them.
#[doc(hidden)]
pub mod internals {
    pub use crate::{
        clients::{
            ClientCore, ClientInbox, CoreConfig, FramingError, KeeperHandshake, Phase, SharedCoreState,
            Translator,
            core::{Core, CoreSetup},
            watches::{Interests, Modes, WatchTable},
        },
        peers::{
            FailedSnapshots, LinkError, LinkOptions, LinkQueue, Links, Names, PeerAddresses, PeerLinks,
            SnapshotEnd, SnapshotReader, Source, Waker,
        },
        pipeline::{
            Backlog, IntegrityOptions, LogDisk, MemberOptions, MemberSetup, MembersListener, Pipeline,
            PipelineLanes, PipelineOptions, PipelineSetup, ReapPolicy, SnapshotPolicy, StopFlag, Work,
        },
        startup::{
            health::{HealthRules, examine, or_empty},
            run, set_version,
        },
    };
}
