//! Reports the memory that a growing store will use next, so that it can be faulted in early.

use std::{fmt, sync::Arc};

/// Called with each *stretch*, 2 MiB of addresses, that the store has mapped before it needs them. It runs on
/// the writer's thread, so it must be quick.
#[derive(Clone)]
pub struct GrowthListener(Arc<dyn Fn(usize) + Send + Sync>);

impl GrowthListener {
    /// The size and alignment of a stretch. It is one huge page if base pages have 4 KiB.
    pub const STRETCH_BYTES: usize = 2 << 20;

    /// Calls `listen` with the number of the stretch: its address divided by its length.
    pub fn new(listen: impl Fn(usize) + Send + Sync + 'static) -> Self {
        Self(Arc::new(listen))
    }

    pub(crate) fn notify(&self, stretch: usize) {
        (self.0)(stretch);
    }
}

impl fmt::Debug for GrowthListener {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("GrowthListener")
    }
}
