//! What the operator asked for, as plain values: `zoo.cfg`, Java-style `-D` flags, and the bounds of the server.
//!
//! Read once at start, on the main thread, then shared read-only. This room opens the configuration file, the files of
//! flags beside it, `myid`, a JAAS file, a dynamic configuration file and the limits of its cgroup, and nothing else; it knows no socket, no clock and no other room above `wire`.

pub mod admin;
mod cgroup;
pub(crate) mod client;
pub(crate) mod effective;
pub mod encoding;
pub mod ensemble;
pub mod environment;
pub mod error;
pub mod java_flags;
pub mod keys;
pub mod limits;
pub mod log_writes;
mod memory;
pub mod my_id;
pub mod properties;
pub mod protection;
mod reports;
pub mod sasl;
mod secrets;
mod settings;
mod shell;
pub mod tls;
pub mod whitelist;
pub mod zoo_cfg;

pub use admin::{AdminKeys, HttpAddress};
pub use ensemble::{Ensemble, EnsembleSettings, Member, MemberKeys, PeerAddress, PeerType};
pub use environment::Environment;
pub use error::ConfigError;
pub use java_flags::JavaFlags;
pub use memory::{MemoryBudget, MemoryLimit};
pub use reports::ReportKeys;
pub use whitelist::Whitelist;
pub use zoo_cfg::ZooCfg;
