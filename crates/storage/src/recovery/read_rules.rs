//! The conditions under which a recovery reads the files: as a start, or as a tool beside a server.

use zkfast_tree::Tree;

/// Whether the reader has exclusive access to the files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileAccess {
    /// A process that has locked the directories.
    Locked,
    /// A tool, beside which a server may be writing. The history ends where that server is appending.
    Shared {
        /// A larger tree is not built. Checksums and the sequence of the logs are still verified.
        tree_bytes_max: u64,
    },
}

/// The conditions under which the files are read.
#[derive(Clone, Copy, Debug)]
pub struct ReadRules {
    /// `forceSync`. Without it, the last log ends at the first sector that a power cut has left unwritten.
    pub is_durable: bool,
    /// Whether a server may be writing meanwhile.
    pub access: FileAccess,
}

impl ReadRules {
    /// For the start of a server with the default settings.
    pub const START: Self = Self { is_durable: true, access: FileAccess::Locked };

    pub(super) fn is_shared(self) -> bool {
        self.access != FileAccess::Locked
    }

    /// Whether the reader may keep `tree` in memory.
    pub fn has_room_for(self, tree: &Tree) -> bool {
        let FileAccess::Shared { tree_bytes_max } = self.access else { return true };
        // Only a server compacts its heap during a replay.
        let heap = tree.heap_usage();
        tree.memory_bytes().max(heap.used_bytes + heap.free_bytes) <= tree_bytes_max
    }
}
