//! Limits a frequent log message to one line per second.
//!
//! The logger itself already summarizes repeated lines. Use this only where formatting each line would slow
//! an overloaded server, or fill the logger's queue.

#[derive(Debug, Default)]
pub(crate) struct LogThrottle {
    /// When the last line was logged, or 0.
    last_ms: u64,
    suppressed: u64,
}

impl LogThrottle {
    /// `None` if the line is suppressed now, else the number of lines that were suppressed since the last one.
    pub(crate) fn allow(&mut self, now_ms: u64) -> Option<u64> {
        if self.last_ms != 0 && now_ms.saturating_sub(self.last_ms) < 1000 {
            self.suppressed += 1;
            return None;
        }
        self.last_ms = now_ms;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_message_is_logged_once_per_second() {
        let mut line = LogThrottle::default();
        assert_eq!(line.allow(5), Some(0));
        assert_eq!(line.allow(6), None);
        assert_eq!(line.allow(900), None);
        assert_eq!(line.allow(1005), Some(2));
        assert_eq!(line.allow(3000), Some(0));
    }
}
