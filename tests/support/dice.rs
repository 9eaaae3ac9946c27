//! Numbers that look random and come from a seed, so that a failure can be played again.

/// What tests throw.
#[derive(Clone, Debug)]
pub struct Dice(fastrand::Rng);

impl Dice {
    /// The sequence of `seed`.
    pub fn new(seed: u64) -> Self {
        Self(fastrand::Rng::with_seed(seed))
    }

    /// The seed of this run: `ZKFAST_SEED` if set, else a new one; print it in the failure message.
    pub fn seed() -> u64 {
        match std::env::var("ZKFAST_SEED") {
            Ok(text) => text.parse().expect("ZKFAST_SEED is a number"),
            Err(_) => {
                let now = std::time::UNIX_EPOCH.elapsed().expect("a clock after 1970");
                now.as_secs() * 1_000 + u64::from(now.subsec_millis()) + u64::from(std::process::id())
            }
        }
    }

    /// 64 bits.
    pub fn next(&mut self) -> u64 {
        self.0.u64(..)
    }

    /// A number below `limit`, which is not 0.
    pub fn below(&mut self, limit: usize) -> usize {
        self.0.usize(..limit)
    }

    /// True once in `count` times.
    pub fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    /// Fills `bytes`.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }
}
