//! Replaces a preallocated log file that another program deleted before its rename to `log.<zxid>`.
//!
//! The helper thread detects the deletion when the rename fails. By then records are being written to the
//! deleted file, but none was reported durable, because reports wait for the rename. Linux cannot link a
//! deleted file again. So the log stops writing, the helper copies the file and renames the copy, and the log
//! continues in the copy.

/// The stages of replacing the segment in use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Replacement {
    Unneeded,
    /// The rename failed. Writes continue until one of them waits for the name, so that the helper's answer wakes the pipeline.
    Needed,
    /// The write in flight must end first.
    Draining,
    /// The helper copies the file.
    Copying,
}

impl Replacement {
    pub(super) const fn blocks_writes(self) -> bool {
        matches!(self, Self::Draining | Self::Copying)
    }

    /// Call while a completed write waits for the name of its file. Returns whether the helper must start the copy now.
    pub(super) fn advance(&mut self, is_drained: bool) -> bool {
        match self {
            Self::Unneeded | Self::Copying => false,
            Self::Needed | Self::Draining => {
                *self = if is_drained { Self::Copying } else { Self::Draining };
                is_drained
            }
        }
    }
}
