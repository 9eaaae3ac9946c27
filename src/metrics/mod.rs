//! Server metrics, and their output in the formats that ZooKeeper's tools expect.
//!
//! [`counters`] are written by the core that owns them and read by any; [`snapshot`] is a plain value put together from
//! them when somebody asks; [`four_letter`] turns a status snapshot into text.

pub mod activity;
mod atomics;
pub mod catalog;
pub mod counters;
mod counts;
pub mod environment;
pub(crate) mod events;
pub mod four_letter;
pub mod histogram;
pub(crate) mod keeper;
pub(crate) mod limited;
pub mod links;
mod memory;
pub(crate) mod mutex;
pub(crate) mod namespaces;
pub(crate) mod obstacles;
pub mod operations;
pub mod prometheus;
pub(crate) mod readiness;
pub mod registry;
pub mod sampling;
pub mod snapshot;
pub(crate) mod watch_list;

pub use activity::Doing;
pub use counters::{CoreCounters, PipelineCounters};
pub use histogram::{Histogram, Reading};
pub use links::{LinkMetrics, LinksMetrics};
pub use memory::MemoryStatus;
pub(crate) use obstacles::{DiskFault, MemoryShortage};
pub use registry::MetricsRegistry;
pub use snapshot::StatusSnapshot;
