//! What the simulators share: a disk that loses power, the log on it, and random numbers.

pub mod batches;
pub mod disk;
pub mod log;
pub mod scratch;
pub mod split_mix;
