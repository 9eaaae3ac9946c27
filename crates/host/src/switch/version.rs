//! The version of an Apache server, and its comparison with the releases that made a change.

/// Such as 3.9.3. The default counts as newer than every release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ApacheVersion([u32; 3]);

impl Default for ApacheVersion {
    fn default() -> Self {
        Self([u32::MAX; 3])
    }
}

impl ApacheVersion {
    /// Reads the first three numbers of a text such as `3.9.3-c26634f`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(['.', '-']).map(|part| part.parse::<u32>().ok());
        Some(Self([parts.next()??, parts.next()??, parts.next()??]))
    }

    /// `first` lists the first release with a change on each branch, oldest first, such as `3.8.4 3.9.2`.
    /// Compares with the release of this version's branch, or else with the last one.
    pub(crate) fn is_at_least(self, first: &str) -> bool {
        let releases: Vec<Self> = first.split(' ').filter_map(Self::parse).collect();
        let own_branch = releases.iter().find(|release| release.0[..2] == self.0[..2]);
        own_branch.or(releases.last()).is_some_and(|release| *release <= self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: 3.9.0 counts as fixed, because it is higher than the backport in 3.8.4.
    #[test]
    fn change_is_judged_by_the_branch_of_the_version() {
        let has = |version| ApacheVersion::parse(version).expect(version).is_at_least("3.8.4 3.9.2");
        assert_eq!(["3.7.9", "3.8.3", "3.9.0", "3.9.1-abc"].map(has), [false; 4]);
        assert_eq!(["3.8.4", "3.8.10", "3.9.2", "3.10.0", "4.0.0"].map(has), [true; 5]);
    }
}
