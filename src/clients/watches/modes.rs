//! A set of watch modes.

use zkfast_wire::{EventKind, watch::WatcherKind};

/// In which ways a connection watches a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Modes(pub(super) u8);

impl Modes {
    /// One-shot, left by exists and getData.
    pub const DATA: Self = Self(1);
    /// One-shot, left by getChildren.
    pub(crate) const CHILD: Self = Self(2);
    /// addWatch mode 0: data and children of the path.
    pub(crate) const PERSISTENT: Self = Self(4);
    /// addWatch mode 1: data of the path and all its descendants.
    pub const RECURSIVE: Self = Self(8);
    /// The modes that the `wch*` commands list: all but child watches (W25).
    pub(crate) const DATA_TABLE: Self = Self(1 | 4 | 8);
    const CHILD_TABLE: Self = Self(2 | 4);
    pub(in crate::clients) const ALL: Self = Self(15);

    pub(super) const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(super) const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Whether the two have a mode in common.
    pub const fn any(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// In how many of Apache's two tables, that of data and that of children, a pair with these modes stands. A recursive
    /// watch is among the data watches alone, as with 3.9; with 3.8 it was in both.
    pub(super) const fn tables(self) -> usize {
        self.any(Self::DATA_TABLE) as usize + self.any(Self::CHILD_TABLE) as usize
    }

    /// The modes that an event on the watched path triggers.
    pub(super) const fn triggered_by(kind: EventKind) -> Self {
        match kind {
            EventKind::NodeCreated | EventKind::NodeDataChanged => Self::DATA_TABLE,
            EventKind::NodeDeleted => Self::ALL,
            EventKind::NodeChildrenChanged => Self::CHILD_TABLE,
        }
    }

    /// The modes that removeWatches and checkWatches mean by `kind` (W24).
    pub(crate) const fn of_kind(kind: WatcherKind) -> Self {
        match kind {
            WatcherKind::Children => Self::CHILD,
            WatcherKind::Data => Self::DATA,
            WatcherKind::Any => Self::ALL,
            WatcherKind::Persistent => Self::PERSISTENT,
            WatcherKind::PersistentRecursive => Self::RECURSIVE,
        }
    }
}
