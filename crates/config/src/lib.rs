//! zkfast's configuration as plain values: `zoo.cfg`, Java-style `-D` flags, `myid`, JAAS and dynamic configuration
//! files, and the limits of the server and of its host. It is read once at the start and then shared read-only. The
//! crate also has the basics that the server and the tools both need: the version, dates, and `StartError`.
#![doc(hidden)]
#![forbid(unsafe_code)]

pub mod access;
pub mod admin;
#[doc(hidden)]
pub mod admin_location;
pub mod calendar;
mod cgroup;
pub mod client;
mod client_limits;
mod compat;
pub mod cpus;
#[doc(hidden)]
pub mod digest;
pub mod effective;
pub mod encoding;
pub mod ensemble;
pub mod environment;
pub mod error;
pub mod java_flags;
mod keeper;
pub mod keys;
pub mod limits;
pub mod log_writes;
mod memory;
pub mod my_id;
pub mod properties;
pub mod protection;
mod purging;
pub mod reload;
mod reports;
pub mod sasl;
mod secrets;
mod settings;
mod shell;
pub mod start_error;
pub mod tls;
pub mod version;
pub mod whitelist;
pub mod zoo_cfg;

pub use admin::{AdminKeys, HttpAddress};
pub use ensemble::{Ensemble, EnsembleSettings, Member, MemberKeys, PeerAddress, PeerType};
pub use environment::Environment;
pub use error::ConfigError;
pub use java_flags::JavaFlags;
#[doc(hidden)]
pub use keeper::KeeperKeys;
pub use memory::{MemoryBudget, MemoryLimit};
pub use reports::ReportKeys;
pub use start_error::StartError;
pub use whitelist::Whitelist;
pub use zoo_cfg::ZooCfg;
