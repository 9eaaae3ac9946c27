//! Lets the server compact a tree during a replay, because replayed writes fragment its memory as live ones
//! do.

use std::sync::OnceLock;
use zkfast_tree::Tree;

/// Bytes of records between two calls of the hook.
const INTERVAL_BYTES: usize = 1 << 20;

/// The hook is global, like the allocator whose memory it compacts.
static HOOK: OnceLock<Hook> = OnceLock::new();

type Hook = Box<dyn Fn(&mut Tree) + Send + Sync>;

/// From now on `hook` is called at intervals during each replay. Only the first hook counts.
pub fn install(hook: impl Fn(&mut Tree) + Send + Sync + 'static) {
    HOOK.get_or_init(|| Box::new(hook));
}

/// Counts the bytes of one replay.
#[derive(Default)]
pub(crate) struct Upkeep(usize);

impl Upkeep {
    /// Called for each record, or batch of records.
    pub(crate) fn note(&mut self, tree: &mut Tree, record_bytes: usize) {
        self.0 += record_bytes;
        if self.0 >= INTERVAL_BYTES {
            self.0 = 0;
            HOOK.get().inspect(|hook| hook(tree));
        }
    }
}
