//! zkfast's configuration as plain values: `zoo.cfg`, Java-style `-D` flags, `myid`, JAAS and dynamic
//! configuration files, and the limits of the server and of its host. [`Config`] holds the values, in groups.
//! The crate also has the basics that the server and the tools both need: the version, dates, `StartError`.
// An internal crate: its items are documented where the name is not enough.
#![allow(missing_docs)]
#![forbid(unsafe_code)]

pub mod access;
pub mod admin_location;
pub mod calendar;
pub mod digest;
pub mod effective;
pub mod ensemble;
pub mod error;
pub mod file_system;
mod host;
pub mod keys;
pub mod limits;
mod memory;
pub mod reload;
mod sources;
pub mod start_error;
pub mod version;
pub mod zoo_cfg;

pub use admin::{AdminKeys, HttpAddress};
pub use ensemble::{Ensemble, EnsembleSettings, Member, MemberKeys, PeerAddress, PeerType};
pub use environment::Environment;
pub use error::ConfigError;
pub use host::{
    cgroup::{ContainerMemory, ContainerWatch, available_memory},
    cpus,
};
pub use java_flags::JavaFlags;
pub use keys::keeper::KeeperKeys;
pub use keys::whitelist::Whitelist;
pub use keys::{admin, client, log_writes, protection, reports::ReportKeys, sasl, tls};
pub use memory::{MemoryBudget, MemoryLimit};
pub use sources::{environment, java_flags, my_id, properties, secrets, settings};
pub use sources::{jvm_command::JvmCommand, jvm_process::JvmProcess};
pub use sources::{small_file::read_small_file, spaced_path};
pub use start_error::StartError;
pub use zoo_cfg::Config;
