//! Rate-limits repeated log lines, and writes summaries of the omitted ones. It runs on the logger's thread,
//! and reads no clock.
//!
//! A line must fit into two budgets. The budget of its text is small, so a retrying client is summed up soon
//! and hides no other client. The budget of its log statement is large, so a burst of different lines is
//! complete, and a client that varies its lines is still limited.

use log::Level;
use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
    net::SocketAddr,
    time::{Duration, Instant},
};

const TEXT_BUDGET: Budget = Budget { lines: 50, refill: Duration::from_secs(60) };
/// Enough for 1,000 sessions that expire every hour.
const SITE_BUDGET: Budget = Budget { lines: 2000, refill: Duration::from_secs(3) };

/// A longer message is charged as several lines, and is cut to this length in a summary.
const LINE_BYTES: usize = 1024;
/// The most texts that have a budget at a time. Further texts are limited only by their statement's budget.
const TEXTS_MAX: usize = 4096;

/// The first summary comes soon, so that the reader knows that lines are missing.
const SUMMARY_DELAY: Duration = Duration::from_secs(1);
const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);

/// A token bucket. Its state is the time at which it is full again.
struct Budget {
    lines: u32,
    /// The time in which it regains one line.
    refill: Duration,
}

impl Budget {
    fn has_room(&self, full_at: Instant, now: Instant) -> bool {
        full_at.saturating_duration_since(now) <= self.refill * (self.lines - 1)
    }

    /// The state after `message` is written.
    fn charged(&self, full_at: Instant, message: &str, now: Instant) -> Instant {
        let lines = 1 + (message.len() / LINE_BYTES).min(self.lines as usize) as u32;
        full_at.max(now) + self.refill * lines
    }
}

/// A log statement in the source code.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Site {
    pub(super) file: &'static str,
    pub(super) line: u32,
    pub(super) level: Level,
}

struct SiteState {
    full_at: Instant,
    /// The earliest time for its next summary.
    summary_at: Instant,
}

/// The lines of one statement that were left out since its last summary.
struct Omitted {
    site: Site,
    count: u64,
    since: Instant,
    due: Instant,
    sample: String,
}

/// The budgets, and the pending summaries. The program's statements bound `sites` and `omitted`.
#[derive(Default)]
pub(super) struct Repeats {
    sites: HashMap<Site, SiteState>,
    /// When each [`fingerprint`] has its full budget again.
    texts: HashMap<u64, Instant>,
    omitted: Vec<Omitted>,
}

impl Repeats {
    /// Whether the line is to be written. If not, a summary will count it.
    pub(super) fn allows(&mut self, site: Site, message: &str, now: Instant) -> bool {
        let state = self.sites.entry(site).or_insert(SiteState { full_at: now, summary_at: now });
        let text = fingerprint(site, message);
        let text_full_at = self.texts.get(&text).copied().unwrap_or(now);
        if SITE_BUDGET.has_room(state.full_at, now) && TEXT_BUDGET.has_room(text_full_at, now) {
            state.full_at = SITE_BUDGET.charged(state.full_at, message, now);
            if self.texts.len() == TEXTS_MAX {
                self.texts.retain(|_, full_at| *full_at > now);
            }
            if self.texts.len() < TEXTS_MAX || self.texts.contains_key(&text) {
                self.texts.insert(text, TEXT_BUDGET.charged(text_full_at, message, now));
            }
            return true;
        }
        let sample = message[..message.floor_char_boundary(LINE_BYTES)].to_owned();
        if let Some(omitted) = self.omitted.iter_mut().find(|omitted| omitted.site == site) {
            omitted.count += 1;
            omitted.sample = sample;
        } else {
            let due = state.summary_at.max(now + SUMMARY_DELAY);
            self.omitted.push(Omitted { site, count: 1, since: now, due, sample });
        }
        false
    }

    /// When the next summary is due.
    pub(super) fn due(&self) -> Option<Instant> {
        self.omitted.iter().map(|omitted| omitted.due).min()
    }

    /// Takes the level and message of a summary that is due, or of any summary if `is_flushing`.
    pub(super) fn take_summary(&mut self, now: Instant, is_flushing: bool) -> Option<(Level, String)> {
        let index = self.omitted.iter().position(|omitted| is_flushing || omitted.due <= now)?;
        let Omitted { site, count, since, sample, .. } = self.omitted.remove(index);
        self.sites.entry(site).and_modify(|state| state.summary_at = now + SUMMARY_INTERVAL);
        let seconds = now.saturating_duration_since(since).as_secs().max(1);
        let lines = if count == 1 { "line" } else { "lines" };
        // Never ERROR: `zkfast start` shows the last error as the reason for a failed start.
        let level = if site.level == Level::Error { Level::Warn } else { site.level };
        Some((level, format!("Omitted {count} similar {lines} in {seconds} s. The last one: {sample}")))
    }
}

/// A hash of a message without the parts that change when a client retries: its port, and the numbers after
/// its address, such as counts and zxids. Session ids count.
fn fingerprint(site: Site, message: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    site.hash(&mut hasher);
    let (mut has_address, mut previous) = (false, "");
    for word in message.split(' ').map(|word| word.trim_matches(['(', ')', ',', '.', ':', ';'])) {
        let is_number = word.starts_with(|char: char| char.is_ascii_digit());
        if let Ok(address) = word.parse::<SocketAddr>() {
            address.ip().hash(&mut hasher);
            has_address = true;
        } else if !has_address || !is_number || previous == "session" {
            word.hash(&mut hasher);
        }
        previous = word;
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SITE: Site = Site { file: "a.rs", line: 1, level: Level::Info };

    /// How many of the messages are written.
    fn allowed(repeats: &mut Repeats, now: Instant, messages: impl Iterator<Item = String>) -> usize {
        messages.filter(|message| repeats.allows(SITE, message, now)).count()
    }

    fn retry(number: u32) -> String {
        format!("Closing 10.0.0.1:{}: this server has only seen {number:#x}.", 1024 + number % 60_000)
    }

    /// Danger: a retrying client fills the disk, hides other lines, or its last attempts are never counted.
    #[test]
    fn retries_are_summed_up_and_hide_nothing_else() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());
        assert_eq!(allowed(&mut repeats, now, (0..3000).map(retry)), 50);
        assert!(repeats.allows(SITE, &retry(0).replace("10.0.0.1", "10.0.0.2"), now));
        assert!(repeats.allows(Site { line: 2, ..SITE }, &retry(0), now));
        assert_eq!(repeats.take_summary(now, false), None);
        let due = repeats.due().expect("a summary");
        let summary = format!("Omitted 2950 similar lines in 1 s. The last one: {}", retry(2999));
        assert_eq!(repeats.take_summary(due, false), Some((Level::Info, summary)));
        assert_eq!(repeats.due(), None);
        assert_eq!(allowed(&mut repeats, now + Duration::from_secs(3600), (0..50).map(retry)), 50);
    }

    /// Danger: a client that retries slowly stays below every limit, or the counts are wrong.
    #[test]
    fn slow_retries_cost_two_lines_a_minute() {
        let (mut repeats, start) = (Repeats::default(), Instant::now());
        let (mut lines, mut counted) = (0, 0);
        for second in 0..3600_u32 {
            let now = start + Duration::from_secs(second.into());
            if repeats.allows(SITE, &retry(second), now) {
                (lines, counted) = (lines + 1, counted + 1);
            }
            if let Some((_, summary)) = repeats.take_summary(now, second == 3599) {
                lines += 1;
                counted += summary.split(' ').nth(1).expect("a count").parse::<u32>().expect("a number");
            }
        }
        assert_eq!(counted, 3600);
        assert!(lines < 55 + 2 * 60, "{lines}");
    }

    /// Danger: an operator cannot find out which sessions have expired, or which settings are wrong.
    #[test]
    fn ordinary_bursts_are_complete() {
        let bursts: [fn(u32) -> String; 4] = [
            |number| format!("session {number:#x} expired"),
            |number| format!("Closing 10.0.0.1:4000 (session {number:#x}): it was silent for 4000 ms."),
            |number| format!("Closing [2001:db8::{number}]:4000: it was silent."),
            |number| format!("java.env:{number}: only assignments are read"),
        ];
        for message in bursts {
            let (mut repeats, start) = (Repeats::default(), Instant::now());
            for hour in 0..4 {
                let now = start + Duration::from_secs(hour * 3600);
                assert_eq!(allowed(&mut repeats, now, (0..1000).map(message)), 1000, "{}", message(0));
            }
        }
    }

    /// Danger: a client that varies its lines, or makes them long, fills the disk or the memory.
    #[test]
    fn varied_and_long_lines_are_limited() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());
        for line in 0..3 {
            let site = Site { line, ..SITE };
            let written = (0..2500).filter(|number| repeats.allows(site, &format!("user {number}"), now));
            assert_eq!(written.count(), 2000);
        }
        assert_eq!((repeats.texts.len(), repeats.omitted.len()), (TEXTS_MAX, 3));

        let mut repeats = Repeats::default();
        let long = (0..20).map(|number| format!("{number} {}", "€".repeat(70_000)));
        assert_eq!(allowed(&mut repeats, now, long), 10);
        let (_, summary) = repeats.take_summary(now, true).expect("a summary");
        assert!(summary.len() < LINE_BYTES + 100, "{}", summary.len());
    }
}
