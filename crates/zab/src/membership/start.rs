//! Chooses the configuration at startup when the configuration files, the stored membership and the log disagree.
//!
//! A reconfig on disk overrides older files. Otherwise a server whose ensemble grew from one to three, and
//! whose first zoo.cfg was restored, would lead alone beside the other two, as Apache's does. But the files
//! may be newer than their version suggests: a host may have moved, or the data may be a copy for another
//! ensemble. This server must then not contact the hosts named in the data.
//!
//! With `reconfigEnabled`, if the files' `server` lines are older than a reconfig on disk, the server uses:
//!
//! | if the files' lines | the voters of | the addresses of |
//! |---|---|---|
//! | were used at the last start, or have a version and share a server with the disk | the disk | the disk |
//! | have the same voters, or are new and share a server | the disk | the files |
//! | have other voters, and share no server | the server does not start | |
//!
//! Without `reconfigEnabled` the files override the stored membership. The exception: if that key was set at the last start, and
//! the files' voters differ from the last reconfig, an old file has been restored and the server refuses to start.

use super::{counts_alike, edits::needs_transition, is_change};
use crate::config::Config;
use zkfast_wire::{Ensemble, ensemble::Member};

/// The membership state found on disk at startup, apart from the configured `server` lines.
#[derive(Clone, Debug, Default)]
pub struct MembersOnDisk {
    /// The committed configuration of the last [`Effect::StoreMembers`](crate::Effect::StoreMembers).
    pub stored: Option<Ensemble>,
    /// The pending configuration that was stored with it, unless the log has it. During a rolling edit of the
    /// `server` lines: the new lines, with the same version.
    pub announced: Option<Ensemble>,
    /// The file `.dynamic.next`. It counts only if Apache's server wrote it.
    pub next_file: Option<Ensemble>,
    /// The newest configuration in the history.
    pub logged: Option<Ensemble>,
    /// Set if the last start had `reconfigEnabled`: the `server` lines of an earlier start. The latest lines
    /// without a version are preferred.
    pub start_lines: Option<Ensemble>,
}

/// The disk holds a reconfig to these members. The files list different voters, and it is unknown whether that is intended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConflictingMembers(pub Ensemble);

impl MembersOnDisk {
    /// The newest reconfig, if it is newer than `file`.
    fn change_after(&self, file: &Ensemble) -> Option<Ensemble> {
        let changes = self.logged.iter().chain(&self.stored).filter(|found| is_change(found));
        changes.max_by_key(|found| found.version).filter(|found| found.version > file.version).cloned()
    }
}

/// Ignores the versions and the TLS ports.
pub(super) fn are_same_lines(one: &Ensemble, other: &Ensemble) -> bool {
    let text = |ensemble: &Ensemble| ensemble.without_secure_ports().with_version(0).to_string();
    text(one) == text(other)
}

/// Whether both have some server at the same address.
pub fn share_a_server(one: &Ensemble, other: &Ensemble) -> bool {
    one.members.iter().any(|member| {
        other
            .member(member.id)
            .is_some_and(|same| same.addresses.iter().any(|address| member.addresses.contains(address)))
    })
}

/// The members and roles of `stored`, at the addresses that `file` gives them.
fn with_addresses_of(file: &Ensemble, mut stored: Ensemble) -> Ensemble {
    for member in &mut stored.members {
        if let Some(line) = file.member(member.id) {
            *member = Member { observer: member.observer, ..line.clone() };
        }
    }
    stored
}

impl Config {
    /// Decides the members to start with. `ensemble` must be the lines of the configuration files, and
    /// `is_reconfig_enabled` set. Returns the value for
    /// [`RecoveredHistory::members`](crate::RecoveredHistory::members). The data directory stores no TLS
    /// ports, so the caller must restore them in the chosen members.
    ///
    /// # Errors
    /// If the files and the disk have different voters and either choice could do harm. An operator must
    /// decide.
    pub fn settle_members(&mut self, disk: MembersOnDisk) -> Result<Option<Ensemble>, ConflictingMembers> {
        if self.is_reconfig_enabled {
            return self.settle_dynamic(disk);
        }
        let was_dynamic = disk.start_lines.is_some() && disk.stored.is_some();
        match disk.change_after(&self.ensemble) {
            Some(change) if was_dynamic && !counts_alike(&change, &self.ensemble) => {
                Err(ConflictingMembers(change))
            }
            _ => Ok(self.settle_fixed(disk)),
        }
    }

    /// Without `reconfigEnabled`.
    fn settle_fixed(&mut self, disk: MembersOnDisk) -> Option<Ensemble> {
        let MembersOnDisk { stored, announced, logged, .. } = disk;
        // If the last run ended during a transition, it counted by both lines.
        let edited =
            announced.filter(|lines| stored.as_ref().is_some_and(|old| old.version == lines.version));
        let (same, mut others): (Vec<_>, Vec<_>) =
            stored.into_iter().chain(edited).partition(|lines| counts_alike(lines, &self.ensemble));
        // Lines that an operator has edited supersede every configuration on this server's disk.
        self.replaced_members = same.first().or(logged.as_ref()).map_or(0, |lines| lines.version);
        if same.is_empty() || !others.is_empty() {
            others.sort_by_key(|lines| !needs_transition(lines, &self.ensemble));
            self.previous_members = Some(others.into_iter().next().unwrap_or_default());
        }
        logged.filter(|logged| logged.version > self.replaced_members)
    }

    /// With `reconfigEnabled`.
    fn settle_dynamic(&mut self, disk: MembersOnDisk) -> Result<Option<Ensemble>, ConflictingMembers> {
        let file = self.ensemble.clone();
        let change = disk.change_after(&file);
        let MembersOnDisk { stored, announced, next_file, logged, start_lines } = disk;
        let has_run_with_file = start_lines.is_some_and(|lines| are_same_lines(&lines, &file));
        let mut is_continued = false;
        match stored {
            Some(stored) if stored.version >= file.version && are_same_lines(&stored, &file) => {
                (self.ensemble, self.announced_members, is_continued) = (stored, announced, true);
            }
            Some(stored)
                if change.is_some()
                    && stored.version > file.version
                    && (has_run_with_file || share_a_server(&stored, &file)) =>
            {
                let is_new = file.version == 0 && !has_run_with_file;
                self.ensemble = if is_new { with_addresses_of(&file, stored) } else { stored };
                (self.announced_members, is_continued) = (announced, true);
            }
            Some(stored) if stored.version >= file.version => self.previous_members = Some(stored),
            // Apache's server ran here last.
            Some(_) | None => self.announced_members = next_file,
        }
        self.announced_members.take_if(|announced| announced.version <= self.ensemble.version);
        let is_ours = |logged: &Ensemble| {
            is_continued
                || share_a_server(logged, &self.ensemble)
                || self.announced_members.as_ref().is_some_and(|next| next.version == logged.version)
        };
        let logged = logged
            .filter(|logged| is_change(logged) && logged.version > self.ensemble.version && is_ours(logged));
        if let Some(change) = change.filter(|_| logged.is_none() && !is_continued) {
            if !counts_alike(&change, &file) {
                return Err(ConflictingMembers(change));
            }
            // The replaced configuration must not be adopted again, from this disk or from another server's.
            self.ensemble.version = change.version;
        }
        Ok(logged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::ServerId;

    const FIRST: i64 = 1 << 32;

    fn lines(host: &str, voters: usize, version: i64) -> Ensemble {
        let lines: String = (1..=voters).map(|id| format!("server.{id}={host}{id}:1:2\n")).collect();
        Ensemble::parse(&format!("{lines}version={version:x}")).unwrap()
    }

    fn settled(
        is_reconfig_enabled: bool,
        file: &Ensemble,
        disk: MembersOnDisk,
    ) -> (Config, Option<Ensemble>) {
        let mut config = Config { is_reconfig_enabled, ..Config::new(ServerId(1), file.clone()) };
        let logged = config.settle_members(disk).unwrap();
        (config, logged)
    }

    fn disk(stored: Option<&Ensemble>, logged: Option<&Ensemble>) -> MembersOnDisk {
        MembersOnDisk { stored: stored.cloned(), logged: logged.cloned(), ..MembersOnDisk::default() }
    }

    /// Danger: a server leads by files that are older than its log; or a test server with a copy of
    /// production's data joins production.
    #[test]
    fn a_reconfig_wins_over_older_files_of_the_same_ensemble() {
        let check = |file: &Ensemble, disk, committed: &Ensemble, pending: Option<&Ensemble>| {
            let (config, logged) = settled(true, file, disk);
            assert_eq!((&config.ensemble, logged.as_ref()), (committed, pending));
        };
        let (alone, grown) = (lines("h", 1, 0), lines("h", 3, FIRST + 5));
        check(&alone, disk(Some(&grown), Some(&grown)), &grown, None);
        check(&alone, disk(None, Some(&grown)), &alone, Some(&grown));
        let (first, moved) = (lines("h", 3, FIRST), lines("new", 3, FIRST + 9));
        check(&first, disk(Some(&first), Some(&moved)), &first, Some(&moved));
        let replaced = MembersOnDisk { start_lines: Some(alone.clone()), ..disk(Some(&moved), Some(&moved)) };
        check(&alone, replaced, &moved, None);
        // A host has moved: the voters stay.
        let readdressed =
            |lines: &Ensemble| Ensemble::parse(&lines.to_string().replace("h2", "new2")).unwrap();
        check(&readdressed(&lines("h", 2, 0)), disk(Some(&grown), Some(&grown)), &readdressed(&grown), None);
        check(&first, disk(Some(&readdressed(&grown)), None), &readdressed(&grown), None);

        let copy = lines("test", 3, 0);
        for stored in [None, Some(&grown)] {
            check(&copy, disk(stored, Some(&grown)), &lines("test", 3, grown.version), None);
        }
        // Edited by hand: the dynamic file, or any lines where there never was a reconfig.
        let edited = lines("h", 2, grown.version);
        check(&edited, disk(Some(&grown), Some(&grown)), &edited, None);
        check(&alone, disk(Some(&first), Some(&first)), &alone, None);
    }

    /// Danger: the first zoo.cfg is restored with other host names, or without `reconfigEnabled`, and its
    /// server leads alone.
    #[test]
    fn older_lines_with_other_voters_never_count() {
        let grown = lines("h", 5, FIRST + 5);
        for (voters, stored) in [(1, Some(&grown)), (3, Some(&grown)), (3, None)] {
            let file = lines("alias", voters, 0);
            let mut config = Config { is_reconfig_enabled: true, ..Config::new(ServerId(1), file) };
            assert_eq!(
                config.settle_members(disk(stored, Some(&grown))),
                Err(ConflictingMembers(grown.clone()))
            );
        }
        let without_key = |voters, stored| {
            let found =
                MembersOnDisk { start_lines: Some(lines("h", 3, FIRST)), ..disk(stored, Some(&grown)) };
            Config::new(ServerId(1), lines("h", voters, 0)).settle_members(found)
        };
        assert_eq!(without_key(3, Some(&grown)), Err(ConflictingMembers(grown.clone())));
        assert_eq!((without_key(5, Some(&grown)), without_key(3, None)), (Ok(None), Ok(None)));
    }

    /// Danger: the change that an Apache server had pending is forgotten; or one that never reached the log is taken up.
    #[test]
    fn only_apaches_next_file_counts() {
        let (file, next) = (lines("h", 3, FIRST), lines("h", 5, FIRST + 5));
        for (stored, counts) in [(None, true), (Some(lines("h", 3, 0)), true), (Some(file.clone()), false)] {
            let found = MembersOnDisk { stored, next_file: Some(next.clone()), ..MembersOnDisk::default() };
            assert_eq!(settled(true, &file, found).0.announced_members.is_some(), counts);
        }
    }

    /// Danger: an ensemble that an Apache leader once changed gets other lines while it is stopped, and nobody votes ever again. Or a
    /// server that was restarted after a later change votes by the old lines.
    #[test]
    fn without_reconfig_changed_lines_are_newer_than_the_disk() {
        let binds = |file: usize, stored: Ensemble, logged: i64| {
            settled(false, &lines("h", file, 0), disk(Some(&stored), Some(&lines("h", 5, logged))))
                .1
                .is_some()
        };
        assert!(binds(3, lines("h", 3, 0), 7), "changed since, and not by this server's file");
        assert!(!binds(4, lines("h", 3, 0), 7), "the file was changed after that");
        assert!(!binds(4, lines("h", 4, 7), 7), "the same at the next start");
        assert!(binds(4, lines("h", 4, 7), 9));
    }
}
