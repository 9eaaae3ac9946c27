//! The server in numbers, and those numbers in the words that ZooKeeper's tools know.
//!
//! [`counters`] are written by the core that owns them and read by any; [`picture`] is a plain value put together from
//! them when somebody asks; [`four_letter`] turns a picture into text. Nothing here knows a socket.

pub mod activity;
pub mod board;
pub mod calendar;
pub mod counters;
mod counts;
pub mod environment;
pub mod four_letter;
pub mod histogram;
pub mod links;
mod meanings;
pub mod metrics;
pub mod operations;
pub mod picture;
pub mod prometheus;
pub mod sampling;
pub mod version;

#[doc(hidden)]
pub use crate::deprecated::gather;
pub use activity::Doing;
pub use board::Board;
pub use counters::{CoreCounters, PipelineCounters};
pub use histogram::{Histogram, Reading};
pub use links::{LinkFigures, LinksFigures};
pub use picture::Picture;
