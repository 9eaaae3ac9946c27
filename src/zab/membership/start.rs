//! With which members a server starts, where its files, what it stored last, and its log disagree.
//!
//! With `reconfigEnabled` a reconfig on the disk wins over older files. Otherwise a server that began alone, grew to three, and got
//! its first zoo.cfg back would lead alone beside the other two, as Apache's does. The exception is data that was copied from
//! another ensemble: it never ran with these files, shares no server with them, and must not lead this server to those hosts.
//!
//! Without that key the file always wins, and replaces what the disk held when the file was changed.

use super::{counts_alike, is_change};
use crate::config::Config;
use zkfast_wire::Ensemble;

/// What a server finds of the membership at its start, beside the lines of its configuration.
#[derive(Clone, Debug, Default)]
pub struct MembersOnDisk {
    /// The committed configuration of the last [`Effect::StoreMembers`](crate::Effect::StoreMembers).
    pub stored: Option<Ensemble>,
    /// Its pending one, unless that was logged.
    pub announced: Option<Ensemble>,
    /// The file `.dynamic.next`. It counts only if Apache's server wrote it.
    pub next_file: Option<Ensemble>,
    /// The newest configuration in the history.
    pub logged: Option<Ensemble>,
    /// The server has run on this disk with the lines that its files have now.
    pub has_run_with_file: bool,
}

pub(super) fn are_same_lines(one: &Ensemble, other: &Ensemble) -> bool {
    Ensemble { version: other.version, ..one.clone() }.to_string() == other.to_string()
}

/// Whether both have some server at the same address.
fn share_a_server(one: &Ensemble, other: &Ensemble) -> bool {
    one.members.iter().any(|member| {
        other
            .member(member.id)
            .is_some_and(|same| same.addresses.iter().any(|address| member.addresses.contains(address)))
    })
}

impl Config {
    /// Decides the members to start with. `ensemble` must be the lines of the configuration files, and `is_reconfig_enabled` set.
    /// Returns what belongs into [`RecoveredHistory::members`](crate::RecoveredHistory::members).
    pub fn settle_members(&mut self, disk: MembersOnDisk) -> Option<Ensemble> {
        if self.is_reconfig_enabled { self.settle_dynamic(disk) } else { self.settle_fixed(disk) }
    }

    fn settle_fixed(&mut self, MembersOnDisk { stored, logged, .. }: MembersOnDisk) -> Option<Ensemble> {
        match stored {
            Some(stored) if counts_alike(&stored, &self.ensemble) => self.replaced_members = stored.version,
            // An operator who gives a server other lines knows of all that its disk holds.
            previous => {
                self.replaced_members = logged.as_ref().map_or(0, |logged| logged.version);
                self.previous_members = Some(previous.unwrap_or_default());
            }
        }
        logged.filter(|logged| logged.version > self.replaced_members)
    }

    fn settle_dynamic(&mut self, disk: MembersOnDisk) -> Option<Ensemble> {
        let MembersOnDisk { stored, announced, next_file, logged, has_run_with_file } = disk;
        let logged = logged.filter(is_change);
        let file = self.ensemble.clone();
        let newest_change =
            stored.iter().chain(&logged).filter(|found| is_change(found)).map(|found| found.version).max();
        let mut is_continued = false;
        match stored {
            Some(stored)
                if stored.version >= file.version
                    && (are_same_lines(&stored, &file)
                        || newest_change > Some(file.version)
                            && stored.version > file.version
                            && (has_run_with_file || share_a_server(&stored, &file))) =>
            {
                (self.ensemble, self.announced_members, is_continued) = (stored, announced, true);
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
        let logged = logged.filter(|logged| logged.version > self.ensemble.version && is_ours(logged));
        if logged.is_none() {
            // What the lines replace must not come back, from this disk or from another server's.
            self.ensemble.version = self.ensemble.version.max(newest_change.unwrap_or(0));
        }
        logged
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
        let logged = config.settle_members(disk);
        (config, logged)
    }

    fn disk(stored: Option<&Ensemble>, logged: Option<&Ensemble>) -> MembersOnDisk {
        MembersOnDisk { stored: stored.cloned(), logged: logged.cloned(), ..MembersOnDisk::default() }
    }

    /// Danger: a server leads by files that are older than its log; or a copy of production's data joins production.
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
        let replaced = MembersOnDisk { has_run_with_file: true, ..disk(Some(&moved), Some(&moved)) };
        check(&alone, replaced, &moved, None);
        let copy = lines("test", 3, 0);
        for stored in [None, Some(&grown)] {
            check(&copy, disk(stored, Some(&grown)), &lines("test", 3, grown.version), None);
        }
        // Edited by hand: the dynamic file, or any lines where there never was a reconfig.
        let edited = lines("h", 2, grown.version);
        check(&edited, disk(Some(&grown), Some(&grown)), &edited, None);
        check(&alone, disk(Some(&first), Some(&first)), &alone, None);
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
