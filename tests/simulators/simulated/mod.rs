//! What the simulators share: a disk that loses power, the log on it, and random numbers.

pub mod batches;
pub mod disk;
pub mod log;
pub mod scratch;
pub mod split_mix;

/// `count` seeds from `usual`. `ZKFAST_SEED` moves them, and makes them 4 times as many.
#[cfg(test)]
pub fn seeds_from(usual: u64, count: u64) -> std::ops::Range<u64> {
    let Ok(text) = std::env::var("ZKFAST_SEED") else { return usual..usual + count };
    let offset: u64 = text.parse().expect("ZKFAST_SEED is a number");
    // The remainder keeps the range from overflowing.
    let first = usual + offset % (1 << 48);
    first..first + 4 * count
}
