//! Counts and describes the watch events that never arrived.

use crate::measure::clock::{Nanos, SECOND};
use zkfast_wire::SessionId;

/// An event counts as missing this long after the reply to its change. A lagging server may need seconds.
pub(crate) const EVENT_TIMEOUT: Nanos = 5 * SECOND;
const EXAMPLES_MAX: usize = 5;

#[derive(Clone, Debug, Default)]
pub struct MissingEvents {
    count: u64,
    examples: Vec<String>,
}

impl MissingEvents {
    /// Counts the missing event of the watch that `session` has set on `path`.
    pub fn add(&mut self, session: SessionId, path: &str) {
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(format!("session {session}, watch on {path}"));
        }
    }

    /// The failure message, if any event is missing.
    pub fn failure(&self) -> Option<String> {
        (self.count > 0).then(|| {
            let more = if self.count > self.examples.len() as u64 { "; ..." } else { "" };
            format!(
                "{} watch event(s) never came (the change was done, and the watch was left before it): {}{more}",
                self.count,
                self.examples.join("; ")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_are_named_and_all_are_counted() {
        let mut missing = MissingEvents::default();
        assert_eq!(missing.failure(), None);
        (0..7).for_each(|at| missing.add(SessionId(at + 16), "/n"));
        let words = missing.failure().unwrap();
        assert!(
            words.starts_with("7 watch event(s)") && words.contains("session 0x10, watch on /n"),
            "{words}"
        );
        assert!(words.ends_with("; ...") && !words.contains("0x16"), "{words}");
    }
}
