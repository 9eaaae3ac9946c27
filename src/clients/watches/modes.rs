//! A set of watch modes.

use zkfast_wire::{EventKind, watch::WatcherKind};

/// The kinds of watch that a connection has on a path, one bit each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Modes(pub(super) u8);

impl Modes {
    /// One-shot, set by exists and getData.
    pub const DATA: Self = Self(1);
    /// One-shot, set by getChildren.
    pub(crate) const CHILD: Self = Self(2);
    /// addWatch mode 0: data and children of the path.
    pub(crate) const PERSISTENT: Self = Self(4);
    /// addWatch mode 1: data of the path and all its descendants.
    pub const RECURSIVE: Self = Self(8);
    /// The modes in Apache's table of data watches, which the `wch*` commands list: all but child watches
    /// (W25).
    pub(crate) const DATA_TABLE: Self = Self::DATA.or(Self::PERSISTENT).or(Self::RECURSIVE);
    /// The modes in Apache's table of child watches.
    const CHILD_TABLE: Self = Self::CHILD.or(Self::PERSISTENT);
    pub(in crate::clients) const ALL: Self = Self::DATA_TABLE.or(Self::CHILD);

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

    /// The number of Apache's two tables that would list a watch with these modes. A recursive watch is only
    /// in the table of data watches, as in Apache 3.9. In 3.8 it was in both.
    pub(super) const fn apache_tables(self) -> usize {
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
