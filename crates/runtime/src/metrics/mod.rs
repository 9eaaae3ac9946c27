//! The server's metrics. `zkfast-admin` renders them.
//!
//! The [`counters`] are written by the core that owns them, and read by any thread. A status [`snapshot`] is
//! a plain value that is assembled from them for each request.

pub mod activity;
mod atomics;
pub mod counters;
pub mod counts;
pub mod environment;
pub mod events;
pub mod four_letter;
pub mod histogram;
pub mod keeper;
pub mod limited;
pub mod links;
mod memory;
pub mod mutex;
pub(crate) mod namespaces;
pub mod obstacles;
pub mod operations;
pub mod readiness;
pub mod registry;
pub mod sampling;
pub mod snapshot;
pub mod watch_list;

pub use activity::Doing;
pub use counters::{CoreCounters, PipelineCounters};
pub use histogram::{Histogram, Reading};
pub use links::LinkMetrics;
pub use memory::MemoryStatus;
pub use obstacles::{DiskFault, MemoryShortage};
pub use registry::MetricsRegistry;
pub use snapshot::StatusSnapshot;
