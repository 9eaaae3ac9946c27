//! The measurements of a run: time, latencies, and the resource use of the server and the generator.

pub mod clock;
pub mod facts;
pub mod process;
pub mod record;
pub mod timeline;
