//! Limits the rate of session handshakes (row R7, Apache's `BlueThrottle`). After a network failure 10,000 clients may
//! reconnect at once, and each new session is a transaction.
//!
//! The client cores share one token bucket. Only handshakes take its lock, and only if the throttle is enabled.

use crate::metrics::mutex::locked;
use fastrand::Rng;
use std::sync::Mutex;
use zkfast_config::protection::ConnectionThrottle;

/// The throttle: a token bucket with the rules of the `connection_throttle_*` keys.
#[derive(Debug)]
pub(crate) struct Admission {
    rules: ConnectionThrottle,
    bucket: Mutex<Bucket>,
}

#[derive(Debug)]
struct Bucket {
    tokens: i64,
    filled_at_ms: u64,
    /// The probability that a handshake is refused although there are tokens.
    drop_probability: f64,
    adjusted_at_ms: u64,
    random: Rng,
}

impl Admission {
    /// A full bucket.
    pub(crate) fn new(rules: ConnectionThrottle, seed: u64) -> Self {
        let random = Rng::with_seed(seed);
        let bucket = Bucket {
            tokens: rules.tokens,
            filled_at_ms: 0,
            drop_probability: 0.0,
            adjusted_at_ms: 0,
            random,
        };
        Self { rules, bucket: Mutex::new(bucket) }
    }

    /// Whether a handshake may proceed. `is_new` is false if it resumes a session. A refused client is closed
    /// without a reply, and retries here or on another server.
    pub(crate) fn admits(&self, is_new: bool, now_ms: u64) -> bool {
        let rules = &self.rules;
        if rules.tokens == 0 {
            return true;
        }
        let mut bucket = locked(&self.bucket);
        let elapsed_ms = i64::try_from(now_ms.saturating_sub(bucket.filled_at_ms)).unwrap_or(i64::MAX);
        if elapsed_ms > rules.fill_time_ms {
            let refill = elapsed_ms.saturating_mul(rules.fill_count) / rules.fill_time_ms;
            bucket.tokens = bucket.tokens.saturating_add(refill).min(rules.tokens);
            bucket.filled_at_ms = now_ms;
        }
        // A freeze time of -1 disables the random refusals.
        if rules.freeze_time_ms != -1 && bucket.drops_at_random(rules, now_ms) {
            return false;
        }
        let cost = if is_new { rules.new_session_tokens } else { rules.renewed_session_tokens };
        if bucket.tokens < cost {
            return false;
        }
        bucket.tokens -= cost;
        true
    }
}

impl Bucket {
    /// Once per `connection_throttle_freeze_time`, the probability rises if the bucket is empty, and falls if
    /// it is within `connection_throttle_decrease_ratio` of full.
    fn drops_at_random(&mut self, rules: &ConnectionThrottle, now_ms: u64) -> bool {
        let missing = rules.tokens - self.tokens;
        if now_ms.saturating_sub(self.adjusted_at_ms) > rules.freeze_time_ms.unsigned_abs() {
            if missing == rules.tokens {
                self.drop_probability = (self.drop_probability + rules.drop_increase).min(1.0);
            } else if missing as f64 <= (rules.tokens as f64 * rules.decrease_ratio).round() {
                self.drop_probability = (self.drop_probability - rules.drop_decrease).max(0.0);
            }
            self.adjusted_at_ms = now_ms;
        }
        self.random.f64() < self.drop_probability
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(tokens: i64) -> ConnectionThrottle {
        ConnectionThrottle {
            tokens,
            fill_time_ms: 10,
            fill_count: 1,
            freeze_time_ms: -1,
            drop_increase: 0.5,
            drop_decrease: 0.25,
            decrease_ratio: 0.0,
            new_session_tokens: 3,
            renewed_session_tokens: 2,
        }
    }

    /// R7: a burst uses up the bucket's tokens. After that, handshakes pass at the refill rate.
    #[test]
    fn bucket_admits_burst_then_refill_rate() {
        let admission = Admission::new(rules(9), 1);
        let passed = |from_ms: u64, to_ms: u64, is_new: bool| {
            (from_ms..to_ms).filter(|now_ms| admission.admits(is_new, *now_ms)).count()
        };
        assert_eq!(passed(0, 1, true) + (0..10).filter(|_| admission.admits(true, 0)).count(), 3);
        let in_a_second = passed(1, 1001, true);
        assert!((28..=33).contains(&in_a_second), "100 tokens, 3 each: {in_a_second}");
        let renewed = passed(1001, 2001, false);
        assert!((44..=50).contains(&renewed), "100 tokens, 2 each: {renewed}");
        assert!(Admission::new(rules(0), 1).admits(true, 0), "0 turns nobody away");
    }

    /// R7: the probability of a refusal rises while the bucket is empty, and falls when it is full again.
    #[test]
    fn empty_bucket_raises_drop_probability() {
        let admission = Admission::new(
            ConnectionThrottle { freeze_time_ms: 0, fill_count: 0, new_session_tokens: 1, ..rules(2) },
            7,
        );
        assert!(admission.admits(true, 0) && admission.admits(true, 0));
        for now_ms in 1..4 {
            assert!(!admission.admits(true, now_ms), "empty");
        }
        let mut bucket = admission.bucket.lock().unwrap();
        assert_eq!(bucket.drop_probability, 1.0);
        bucket.tokens = 2;
        drop(bucket);
        let refused = (4..8).filter(|now_ms| !admission.admits(true, *now_ms)).count();
        assert!(refused >= 1, "the chance shrinks step by step");
    }
}
