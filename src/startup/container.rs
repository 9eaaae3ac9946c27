//! Follows the container's memory: its limit, which can change in place, and its use outside this process.
//!
//! A thread of its own reads the cgroup's files, because that takes milliseconds on a large host.

use super::reload::SharedReloader;
use crate::{
    metrics::mutex::locked,
    runtime::memory::{self, ProcessSize},
};
use std::{fs::File, io, sync::Arc, thread, time::Duration};
use zkfast_config::{ContainerMemory, MemoryBudget};

const INTERVAL: Duration = Duration::from_secs(1);

/// Starts the thread, which runs until the process ends.
pub(super) fn follow(reloader: &SharedReloader) -> io::Result<()> {
    let (reloader, process) = (Arc::clone(reloader), ProcessSize::open());
    let follow = move || {
        memory::stay_small();
        let mut limit_bytes = None;
        loop {
            // Without a free descriptor, the container would seem to have no limit.
            if File::open("/proc/self/cgroup").is_ok() {
                update(&reloader, process.as_ref(), &mut limit_bytes);
            }
            thread::sleep(INTERVAL);
        }
    };
    thread::Builder::new().name("container".to_owned()).spawn(follow).map(drop)
}

/// `applied` is the container's limit, or its absence, from which the server's limit was last derived.
fn update(reloader: &SharedReloader, process: Option<&ProcessSize>, applied: &mut Option<Option<u64>>) {
    let own_bytes = || process.map_or(u64::MAX, ProcessSize::resident_bytes);
    // The process may grow or shrink while the files are read.
    let before = own_bytes();
    let container = ContainerMemory::read();
    let own = before.max(own_bytes());

    let mut reloader = locked(reloader);
    let Some(reloader) = reloader.as_mut() else { return };
    let limit_bytes = container.map(|container| container.limit_bytes);
    if applied.replace(limit_bytes) != Some(limit_bytes) {
        reloader.follow_container();
    }
    let outside = container.map_or(0, |container| {
        let (used, budget) =
            (container.used_bytes.saturating_sub(own), reloader.current.cfg.memory_limit.budget());
        outside_bytes(used, MemoryBudget::of(container.limit_bytes), budget)
    });
    reloader.clients.board.pipeline().memory.outside_bytes.set(outside);
}

/// The part of the `used` bytes outside the process that counts towards the server's own limit. With it, that
/// limit is full at the latest when the container is.
fn outside_bytes(used: u64, container: MemoryBudget, own: MemoryBudget) -> u64 {
    let beside = container.resident_critical_bytes().saturating_sub(own.resident_critical_bytes());
    own.limit_bytes().map_or(0, |_| used.saturating_sub(beside))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a server with a lower `memoryLimit` refuses writes for its neighbours' memory although the
    /// container has room, or ignores a container that is full.
    #[test]
    fn neighbours_count_only_beyond_the_room_that_the_limit_leaves_them() {
        let outside = |used, own| outside_bytes(used, MemoryBudget::of(1000), own);
        assert_eq!([400, 600].map(|used| outside(used, MemoryBudget::of(1000))), [400, 600]);
        assert_eq!([400, 600].map(|used| outside(used, MemoryBudget::of(500))), [0, 150]);
        assert_eq!(outside(900, MemoryBudget::UNLIMITED), 0);
    }
}
