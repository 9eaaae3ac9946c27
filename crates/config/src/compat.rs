//! Public names of earlier releases that have moved or were renamed. Nothing in the project uses them.

use crate::{Environment, JavaFlags, MemoryBudget};

#[doc(hidden)]
impl JavaFlags {
    #[deprecated = "use `JavaFlags::of(&Environment::of_process())`"]
    pub fn from_environment() -> Self {
        Self::of(&Environment::of_process())
    }
}

#[doc(hidden)]
#[allow(deprecated)]
impl MemoryBudget {
    #[deprecated = "clients share all free memory"]
    pub const fn watch_bytes(self) -> usize {
        self.client_bytes_beside(u64::MAX)
    }

    #[deprecated = "clients share all free memory"]
    pub const fn socket_bytes(self) -> usize {
        self.client_bytes_beside(u64::MAX)
    }

    #[deprecated = "clients share all free memory"]
    pub const fn client_bytes_beside(self, tree_bytes: u64) -> usize {
        let Some(limit) = self.limit_bytes() else { return usize::MAX };
        (limit / 20 + self.tree_bytes().saturating_sub(tree_bytes)) as usize
    }
}
