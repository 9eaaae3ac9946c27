//! The summary of the server's state that SIGQUIT logs.
//!
//! Operators request it when the server hangs, so it reads only published counters and waits for no core.

use std::{fmt::Write as _, fs, sync::Arc};

use crate::{
    metrics::{Doing, MetricsRegistry, activity::Activity},
    runtime::clock::Clock,
};
use zkfast_procfs::ProcessStat;
use zkfast_storage::LogGauges;
use zkfast_wire::Zxid;

/// An idle core takes a turn at least every 1.5 s. After this time without a turn it is reported as stalled.
const STALL_MS: u64 = 2000;

/// Returns the number of messages in a lane.
pub(crate) type LaneLength = Box<dyn Fn() -> usize + Send + Sync>;

/// The sources of the page.
pub(crate) struct StatePage {
    pub(crate) registry: Arc<MetricsRegistry>,
    /// The clock of the cores' activity timestamps.
    pub(crate) clock: Clock,
    pub(crate) log: Arc<LogGauges>,
    /// The lengths of each client core's lanes: to the pipeline, and from it.
    pub(crate) lanes: Vec<[LaneLength; 2]>,
    /// False if the pipeline shares the thread of the only client core.
    pub(crate) has_own_pipeline_thread: bool,
}

impl StatePage {
    /// The page while the server still recovers its data.
    pub(crate) fn of_start() -> String {
        format!("SIGQUIT: this server still loads its data\n{}", threads())
    }

    pub(crate) fn render(&self) -> String {
        let (pipeline, cores) = (self.registry.pipeline(), self.registry.cores());
        let now_ms = self.clock.now_ms();
        let last = Zxid(pipeline.last_applied.get().cast_signed());
        let role = self.registry.role_now();
        let sum = |number: fn(&crate::metrics::CoreCounters) -> u64| -> u64 {
            cores.iter().map(|core| number(core)).sum()
        };
        let mut page = format!("SIGQUIT: what this server does, {} s after its start\n", now_ms / 1000);
        let mut line = |text: String| page += &format!("  {text}\n");
        line(format!(
            "role      {role}{}, epoch {}, last zxid {last}",
            if self.registry.is_serving() { "" } else { ", not serving clients" },
            last.epoch().0
        ));
        line(format!(
            "clients   {} connections, {} sessions, {} requests not answered",
            sum(|core| core.connections.get()),
            pipeline.sessions.get() + pipeline.local_sessions.get(),
            sum(|core| core.outstanding.get())
        ));
        let is_full =
            if pipeline.log_space_low.get() == 0 { "" } else { "; the disk is full, or files are lost" };
        line(format!("log       {}{is_full}", self.log.describe()));
        if self.has_own_pipeline_thread {
            line(format!("pipeline  {}", activity(&pipeline.activity, now_ms)));
        }
        for (index, (core, [submissions, deliveries])) in cores.iter().zip(&self.lanes).enumerate() {
            line(format!(
                "client-{index}  {}; {} connections, {} requests not answered; waiting in its lanes: {} for the pipeline, \
                 {} from it",
                activity(&core.activity, now_ms),
                core.connections.get(),
                core.outstanding.get(),
                submissions(),
                deliveries()
            ));
        }
        page + &threads()
    }
}

/// Describes a core's activity, or for how long it has stalled.
fn activity(activity: &Activity, now_ms: u64) -> String {
    let (doing, seen_ms) = activity.read();
    let ago_ms = now_ms.saturating_sub(seen_ms);
    let word = match doing {
        Doing::Nothing => return "has not begun".to_owned(),
        Doing::Turning => "turning",
        Doing::Asleep => "asleep",
        Doing::Writing => "writing to the log",
    };
    if ago_ms < STALL_MS { word.to_owned() } else { format!("NOT SEEN for {ago_ms} ms, was {word}") }
}

/// Lists the threads with their name, state, wait channel in the kernel, and CPU time.
fn threads() -> String {
    let mut page = String::from("  threads (name, state, place in the kernel, CPU time):\n");
    for thread in ProcessStat::of_threads("/proc/self") {
        let wchan = fs::read_to_string(format!("/proc/self/task/{}/wchan", thread.id)).unwrap_or_default();
        let wchan = Some(wchan.trim()).filter(|name| !name.is_empty() && *name != "0").unwrap_or("-");
        let seconds = thread.cpu_time().as_secs_f64();
        let _ = writeln!(page, "    {:<16} {} {wchan} {seconds:.2} s", thread.name, state(thread.state));
    }
    page
}

/// The kernel's letter for a thread's state, in a word.
fn state(letter: char) -> String {
    match letter {
        'R' => "runs".into(),
        'S' => "sleeps".into(),
        'D' => "blocked".into(),
        'T' | 't' => "stopped".into(),
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a stalled core is shown as if it were still working.
    #[test]
    fn stalled_core_is_reported() {
        let core = Activity::default();
        assert_eq!(activity(&core, 7000), "has not begun");
        core.turn(5000);
        assert_eq!(activity(&core, 5001), "turning");
        core.switch_to(Doing::Asleep);
        assert_eq!(activity(&core, 5000 + STALL_MS - 1), "asleep");
        assert_eq!(activity(&core, 8000), "NOT SEEN for 3000 ms, was asleep");
        core.switch_to(Doing::Writing);
        assert_eq!(activity(&core, 8000), "NOT SEEN for 3000 ms, was writing to the log");
    }

    #[test]
    fn threads_are_listed_by_name() {
        let named =
            std::thread::Builder::new().name("odd) name".to_owned()).spawn(threads).expect("a thread");
        let text = named.join().expect("a page");
        let line = text.lines().find(|line| line.contains("odd) name")).expect("its own line");
        assert!(line.contains("runs") && line.ends_with(" s"), "{line}");
    }
}
