//! Updates the gauges `disk_free_bytes` and `disk_total_bytes`. It uses a dedicated thread, because `statvfs` can block
//! indefinitely.

use crate::metrics::{MetricsRegistry, snapshot::DiskSpace};
use std::{path::Path, sync::Arc};
use zkfast_storage::{DataDirs, Space};

/// Reports the space of both directories until the registry is dropped.
pub(super) fn report(registry: &Arc<MetricsRegistry>, dirs: &DataDirs) {
    let dirs = [("data", dirs.snapshots.clone()), ("log", dirs.logs.clone())];
    let update = move |registry: &MetricsRegistry| {
        registry.set_disks(dirs.iter().filter_map(|(key, dir)| space(key, dir)).collect());
    };
    if let Err(error) = super::keep_updating("disk-space", registry, update) {
        log::warn!(
            "Cannot spawn a thread ({error}): disk_free_bytes keeps its first value. Restart the server to update it."
        );
    }
}

/// `None` if the file system reports no size.
fn space(directory: &'static str, path: &Path) -> Option<DiskSpace> {
    let disk = Space::of(path).ok().filter(|disk| disk.total_bytes > 0)?;
    let [free_bytes, total_bytes] =
        [disk.free_bytes, disk.total_bytes].map(|bytes| bytes.min(i64::MAX as u64));
    Some(DiskSpace { directory, free_bytes, total_bytes })
}
