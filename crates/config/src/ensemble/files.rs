//! The files that a reconfig writes, under Apache's names and in its format (Q66).
//!
//! | Step | File that is written | State after a crash at this step |
//! |---|---|---|
//! | proposed | `zoo.cfg.dynamic.next`, with its version | The transaction log decides. |
//! | committed: 1 | `zoo.cfg.dynamic.<version>` | The new file is unused. |
//! | 2 | `zoo.cfg.bak`, a copy of `zoo.cfg` (first reconfig only) | The new files are unused. |
//! | 3 | `zoo.cfg`, without member lines, and ending in `dynamicConfigFile=` | The change is complete. |
//! | 4 | `.next` is removed | A leftover `.next` is not newer than the dynamic file, and is ignored. |
//!
//! Each file is written under a temporary name and renamed. If the files are older than the data at startup, the steps are
//! repeated. Unlike Apache's, the rewritten `zoo.cfg` keeps its comments, its order and its permissions.

use super::{Ensemble, HostPort, Member, is_member_key};
use crate::{Config, file_system, keys::row::KeyReader, sources::properties};
use std::{
    fs,
    io::{self, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, fchown},
    path::{Path, PathBuf},
};
use zkfast_wire::ServerId;

/// The configuration files of one server.
#[derive(Clone, Debug)]
pub struct MemberFiles {
    zoo_cfg: PathBuf,
    me: ServerId,
}

/// The lines of a dynamic file in Apache's order, without a newline at the end.
fn sorted_lines(ensemble: &Ensemble, has_version: bool) -> String {
    let text = ensemble.to_string();
    let mut lines: Vec<&str> =
        text.lines().filter(|line| has_version || !line.starts_with("version=")).collect();
    lines.sort_unstable();
    lines.join("\n")
}

impl MemberFiles {
    /// The files of the server `me`, which was started with `zoo_cfg`.
    pub fn new(zoo_cfg: &Path, me: ServerId) -> Self {
        let zoo_cfg = std::path::absolute(zoo_cfg).unwrap_or_else(|_| zoo_cfg.to_owned());
        Self { zoo_cfg, me }
    }

    /// The configuration in `.next`, if it is valid.
    pub fn read_next(&self) -> Option<Ensemble> {
        Ensemble::parse(&fs::read_to_string(self.zoo_cfg.with_added_extension("dynamic.next")).ok()?).ok()
    }

    /// This server's line in the newest file that has one: `.next`, an earlier dynamic file, or the first
    /// `zoo.cfg`.
    fn last_own_line(&self) -> Option<Member> {
        let prefix = format!("{}.dynamic.", self.zoo_cfg.file_name()?.to_str()?);
        let version =
            |path: &Path| u64::from_str_radix(path.file_name()?.to_str()?.strip_prefix(&prefix)?, 16).ok();
        let beside = fs::read_dir(self.zoo_cfg.parent()?).ok()?.flatten().map(|entry| entry.path());
        let mut dynamic: Vec<_> = beside.filter_map(|path| Some((version(&path)?, path))).collect();
        dynamic.sort_unstable();
        let newest_first = dynamic.into_iter().rev().map(|(_, path)| path);
        let files = [self.zoo_cfg.with_added_extension("dynamic.next")].into_iter().chain(newest_first);
        let oldest = [self.zoo_cfg.with_added_extension("dynamic"), self.zoo_cfg.with_added_extension("bak")];
        let key = format!("server.{}", self.me);
        files.chain(oldest).find_map(|path| {
            let lines = properties::parse(&fs::read(path).ok()?).ok()?;
            Member::parse(self.me, properties::value_of(&lines, &key)?).ok()
        })
    }

    /// Writes the `pending` configuration to `.next`, or removes that file.
    pub fn write_next(&self, pending: Option<&Ensemble>) -> io::Result<()> {
        let path = self.zoo_cfg.with_added_extension("dynamic.next");
        match pending {
            Some(pending) => self.replace(&path, sorted_lines(pending, true).as_bytes()),
            None if path.exists() => fs::remove_file(&path).map_err(error_at(&path)),
            None => Ok(()),
        }
    }

    /// Writes the dynamic file of this version, and makes `zoo.cfg` name it. `old_client` is the client
    /// address in this server's line before the change. If the new line has no client port, that address
    /// moves to `zoo.cfg`, so that the server can start again.
    ///
    /// # Errors
    /// The I/O error, with the file name. The files then still describe an older version.
    pub fn write_dynamic(&self, committed: &Ensemble, old_client: Option<&HostPort>) -> io::Result<()> {
        let original = fs::read(&self.zoo_cfg).map_err(error_at(&self.zoo_cfg))?;
        let dynamic = self.zoo_cfg.with_added_extension(format!("dynamic.{:x}", committed.version));
        self.replace(&dynamic, sorted_lines(committed, false).as_bytes())?;

        let own = committed.member(self.me);
        let has_client_port = own.is_some_and(|own| own.client.is_some());
        let moved = old_client.filter(|_| own.is_some_and(|own| !own.has_client_port()));
        let mut is_first_reconfig = true;
        let mut kept_lines = properties::without(&original, |key| {
            is_first_reconfig &= key != "dynamicConfigFile";
            is_member_key(key)
                || matches!(key, "dynamicConfigFile" | "peerType")
                || (has_client_port || moved.is_some()) && matches!(key, "clientPort" | "clientPortAddress")
        });
        if let Some(HostPort { host, port }) = moved {
            let host = properties::escaped(host);
            kept_lines.extend(format!("clientPort={port}\nclientPortAddress={host}\n").bytes());
        }
        if is_first_reconfig {
            let backup = self.zoo_cfg.with_added_extension("bak");
            // Apache overwrites this file, but operators give their own copies the same name.
            if backup.exists() && !fs::read(&backup).is_ok_and(|older| older == original) {
                let aside = backup.with_added_extension(format!("before-{:x}", committed.version));
                fs::rename(&backup, aside).map_err(error_at(&backup))?;
            }
            self.replace(&backup, &original)?;
        }
        let not_text = || error_at(&dynamic)(io::Error::other("its name is not UTF-8"));
        let pointer =
            format!("dynamicConfigFile={}\n", properties::escaped(dynamic.to_str().ok_or_else(not_text)?));
        self.write_zoo_cfg(&[&kept_lines, pointer.as_bytes()].concat())
    }

    /// Replaces `zoo.cfg`; durable on return.
    pub fn write_zoo_cfg(&self, content: &[u8]) -> io::Result<()> {
        // Preserve a symlink, such as one into /etc/alternatives.
        let target = fs::canonicalize(&self.zoo_cfg).map_err(error_at(&self.zoo_cfg))?;
        self.replace(&target, content)
    }

    /// Replaces the file at `path`, which is durable on return. It gets the owner and the permissions of
    /// `zoo.cfg`, because it may hold passwords.
    pub fn replace(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let temporary = path.with_added_extension("tmp");
        let write = || {
            let template = fs::metadata(&self.zoo_cfg)?;
            let _ = fs::remove_file(&temporary);
            let mut file = fs::File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
            // Only root may change a file's owner.
            let _ = fchown(&file, Some(template.uid()), Some(template.gid()))
                .or_else(|_| fchown(&file, None, Some(template.gid())));
            file_system::set_mode(&file, template.permissions())?;
            file.write_all(content)?;
            file.sync_all()?;
            fs::rename(&temporary, path)?;
            file_system::sync_names(&path.with_file_name(""))
        };
        write().inspect_err(|_: &io::Error| drop(fs::remove_file(&temporary))).map_err(error_at(path))
    }
}

/// Lets a server start although its dynamic file no longer lists it. A pending reconfig may add the server
/// again, and need its vote. The server starts like a joining one, as an observer in a configuration without
/// a version.
pub(crate) fn keep_removed_server(cfg: &mut Config, reader: &KeyReader, zoo_cfg: &Path) {
    let is_reconfigured = cfg.member.reconfig_enabled && cfg.is_distributed() && cfg.ensemble.version != 0;
    let removed = cfg.server_id.filter(|me| is_reconfigured && cfg.ensemble.member(*me).is_none());
    let Some(me) = removed else { return };
    let Some(own) = MemberFiles::new(zoo_cfg, me).last_own_line() else { return };
    reader.warn(None, format!(
        "a reconfig has removed this server, {me}. It starts with its last server line, and follows the leader without a vote. No \
         data is affected. Add it again with 'zkfast members add', or stop it."
    ));
    cfg.ensemble.version = 0;
    cfg.ensemble.insert(Member { observer: true, ..own });
}

fn error_at(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, JavaFlags};
    use std::os::unix::fs::PermissionsExt;

    const LINES: &str =
        "server.10=c:1:2:observer\nserver.1=a:1:2:participant;0.0.0.0:3\nserver.2=b:1:2:participant;;b:4";

    fn version(version: i64) -> Ensemble {
        Ensemble::parse(LINES).unwrap().with_version(version)
    }

    /// Q66. Danger: after the rewrite, a hand-edited zoo.cfg is invalid, lacks a key, or is world-readable.
    #[test]
    fn written_files_match_apache_and_can_be_loaded() {
        let text = "# mine\r\ndataDir=/d\r\nserver.1=a:1:\\\r\n  2\r\nserver.2 b:1:2\r\npeerType=participant\r\nclientPort=3\r\n\
                    clientPortListenBacklog=7\r\ninitLimit=1\r\nsyncLimit=2\\";
        let utf_16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for original in [text.as_bytes(), &utf_16] {
            let home = tempfile::Builder::new().prefix("ü ✓\\").tempdir().unwrap();
            let path = |suffix: &str| home.path().join(format!("zoo.cfg{suffix}"));
            fs::write(path(""), original).unwrap();
            fs::set_permissions(path(""), fs::Permissions::from_mode(0o640)).unwrap();
            let files = MemberFiles::new(&path(""), ServerId(1));
            files.write_next(Some(&version(0xa))).unwrap();
            assert_eq!(fs::read_to_string(path(".dynamic.next")).unwrap(), format!("{LINES}\nversion=a"));
            assert_eq!(files.read_next(), Some(version(0xa)));
            for number in [0xa, 0xb] {
                files.write_dynamic(&version(number), None).unwrap();
                files.write_next(None).unwrap();
                assert_eq!(fs::read_to_string(path(&format!(".dynamic.{number:x}"))).unwrap(), LINES);
                let cfg = Config::read(&path(""), &JavaFlags::default(), None).unwrap();
                assert_eq!((cfg.ensemble, cfg.listen.port, cfg.listen.backlog), (version(number), None, 7));
                assert_eq!(cfg.member.protocol.sync_limit_ticks, 2);
                assert_eq!(fs::read(path(".bak")).unwrap(), original);
            }
            let rewritten = fs::read_to_string(path("")).unwrap();
            assert!(rewritten.starts_with("# mine\n") && rewritten.ends_with(".dynamic.b\n"), "{rewritten}");
            assert_eq!(fs::read_dir(home.path()).unwrap().count(), 4);
            for suffix in ["", ".bak"] {
                assert_eq!(fs::metadata(path(suffix)).unwrap().mode() & 0o777, 0o640);
            }
        }
    }

    /// Danger: the first reconfig destroys the operator's own copy of an older zoo.cfg.
    #[test]
    fn existing_bak_file_is_kept() {
        let home = tempfile::tempdir().unwrap();
        let path = |suffix: &str| home.path().join(format!("zoo.cfg{suffix}"));
        fs::write(path(""), LINES).unwrap();
        fs::write(path(".bak"), "mine").unwrap();
        MemberFiles::new(&path(""), ServerId(1)).write_dynamic(&version(0xb), None).unwrap();
        assert_eq!(fs::read_to_string(path(".bak")).unwrap(), LINES);
        assert_eq!(fs::read_to_string(path(".bak.before-b")).unwrap(), "mine");
    }

    /// Danger: a step fails, or is the last before a crash, and zoo.cfg names a file that is not there.
    #[test]
    fn configuration_is_valid_after_each_step() {
        for blocked in [".dynamic.b", ".bak", ""] {
            let home = tempfile::tempdir().unwrap();
            let zoo_cfg = home.path().join("zoo.cfg");
            fs::write(&zoo_cfg, format!("dataDir=/d\ninitLimit=1\nsyncLimit=1\n{LINES}")).unwrap();
            let obstacle = home.path().join(format!("zoo.cfg{blocked}.tmp"));
            fs::create_dir(&obstacle).unwrap();
            let files = MemberFiles::new(&zoo_cfg, ServerId(1));
            let found = || Config::read(&zoo_cfg, &JavaFlags::default(), None).unwrap().ensemble;
            assert!(files.write_dynamic(&version(0xb), None).unwrap_err().to_string().contains("zoo.cfg"));
            assert_eq!(found(), version(0));
            fs::remove_dir(&obstacle).unwrap();
            fs::write(&obstacle, "half of it").unwrap();
            files.write_dynamic(&version(0xb), None).unwrap();
            assert_eq!(found(), version(0xb));
        }
    }
}
