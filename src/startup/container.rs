//! Tracks the container's memory limit, which can change at run time, and the server's files on a tmpfs,
//! which count against it. Memory that other programs use in the container causes only a warning.
//!
//! A thread of its own reads the cgroup's files, because that takes milliseconds on a large host.

use super::reload::SharedReloader;
use crate::{memory::Mark, metrics::mutex::locked, runtime::memory};
use std::{io, sync::Arc, thread, time::Duration};
use zkfast_config::{ContainerMemory, ContainerWatch, MemoryBudget};
use zkfast_storage::Space;

const INTERVAL: Duration = Duration::from_secs(1);

/// The state at the last reading.
#[derive(Default)]
struct Container {
    /// The container's limit, or its absence, from which the server's limit was last derived.
    limit_bytes: Option<Option<u64>>,
    /// Whether the warning about other programs is logged.
    is_crowded: bool,
}

/// Starts the thread, which runs until the process ends.
pub(super) fn follow(reloader: &SharedReloader) -> io::Result<()> {
    let reloader = Arc::clone(reloader);
    let follow = move || {
        memory::stay_small();
        let mut container = Container::default();
        let mut watch = ContainerWatch::default();
        loop {
            // Without a free descriptor, the container would seem to have no limit.
            if let Ok(memory) = watch.read() {
                container.update(memory, &reloader);
            }
            thread::sleep(INTERVAL);
        }
    };
    thread::Builder::new().name("container".to_owned()).spawn(follow).map(drop)
}

impl Container {
    fn update(&mut self, container: Option<ContainerMemory>, reloader: &SharedReloader) {
        let file_bytes = container.map_or(0, Space::own_tmpfs_bytes);
        container.inspect(|container| self.warn_of_neighbours(*container, file_bytes));

        let mut reloader = locked(reloader);
        let Some(reloader) = reloader.as_mut() else { return };
        let limit_bytes = container.map(|container| container.limit_bytes);
        if self.limit_bytes.replace(limit_bytes) != Some(limit_bytes) {
            reloader.follow_container();
        }
        let budget = reloader.current.memory_limit.budget();
        let counted = limit_bytes.map_or(0, |bytes| counted_bytes(file_bytes, bytes, budget));
        let facts = &reloader.clients.registry.memory_facts().container;
        facts.limit.set(limit_bytes.unwrap_or(0));
        facts.files.set(counted);
    }

    /// Warns once when the container is nearly full, and other programs hold more than 10 % of it.
    fn warn_of_neighbours(&mut self, container: ContainerMemory, file_bytes: u64) {
        self.is_crowded &= container.used_bytes >= Mark::Return.of(container.limit_bytes);
        if self.is_crowded || container.used_bytes < container.limit_bytes / 5 * 4 {
            return;
        }
        let other_bytes = container.used_bytes.saturating_sub(ContainerMemory::process_bytes() + file_bytes);
        self.is_crowded = other_bytes > container.limit_bytes / 10;
        if self.is_crowded {
            log::warn!(
                "other programs, files and sockets take {} MiB of this server's container, and {} of its {} MiB are free. \
                 The server goes on, but the kernel kills a process when the container is full. Enlarge the container, or \
                 set memoryLimit to the memory that the other programs leave",
                other_bytes >> 20,
                container.limit_bytes.saturating_sub(container.used_bytes) >> 20,
                container.limit_bytes >> 20
            );
        }
    }
}

/// The bytes of the server's tmpfs files (`used`) that count against its `own` limit. The others fit into the
/// container's memory beyond that limit.
fn counted_bytes(used: u64, container_bytes: u64, own: MemoryBudget) -> u64 {
    own.limit_bytes().map_or(0, |own| used.saturating_sub(Mark::Full.of(container_bytes.saturating_sub(own))))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a server with a lower `memoryLimit` refuses writes for its files although the container has
    /// room, or fills the container with them.
    #[test]
    fn files_count_only_beyond_the_room_that_the_limit_leaves_them() {
        let counted = |used, own| counted_bytes(used, 1000, own);
        assert_eq!([400, 600].map(|used| counted(used, MemoryBudget::of(1000))), [400, 600]);
        assert_eq!([400, 600].map(|used| counted(used, MemoryBudget::of(500))), [0, 150]);
        assert_eq!(counted(900, MemoryBudget::UNLIMITED), 0);
    }
}
