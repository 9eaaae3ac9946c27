//! Infrastructure shared by the cores: lanes, their messages, clocks and CPU placement.

pub mod audit;
pub mod background;
pub mod clock;
pub mod delivery;
pub mod departures;
pub mod expectation;
pub mod gather;
pub mod handover;
pub mod inquiry;
pub mod lanes;
pub mod lease;
#[allow(unsafe_code)]
pub mod memory;
pub mod placement;
pub mod read_handle;
pub mod reloads;
pub mod reply_address;
pub mod session_scan;
pub mod stage_times;
pub mod submission;
pub mod worker;
