//! The reasons why a member could not lead. They are shown to operators, and never influence an election.

/// A fault of this member's own disks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DiskFault {
    /// The disk of the transaction log has no space for writes.
    LogFull,
    /// A write to the transaction log has hung for `syncLimit`.
    LogHangs,
    /// A write to `dataDir` has hung for `syncLimit`.
    DataHangs,
}
