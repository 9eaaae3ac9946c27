//! Between the cores: lanes, what travels on them, clocks, and where the cores are placed.

pub mod asker;
pub mod audit;
pub mod chore;
pub mod clock;
pub mod expectation;
pub mod gather;
pub mod inquiry;
pub mod lanes;
pub mod lease;
pub mod loan;
#[allow(unsafe_code)]
pub mod memory;
pub mod messages;
pub mod placement;
pub mod trail;

#[doc(hidden)]
pub use crate::deprecated::pulse;
