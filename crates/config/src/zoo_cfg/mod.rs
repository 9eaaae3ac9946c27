//! `zoo.cfg`, read as Apache ZooKeeper 3.10 reads it (`QuorumPeerConfig`), as one [`Config`] of groups.
//!
//! A mistake stops the start, with file and line, only if going on could lose data, allow two leaders or
//! admit a stranger, or if a required key is missing (rows O4, O5). All others are listed in
//! [`Config::warnings`]. Host names are not resolved here.

use std::fs;
use std::path::{Path, PathBuf};

use zkfast_wire::ServerId;

use crate::{
    AdminKeys, JavaFlags, KeeperKeys, MemoryLimit, ReportKeys, Whitelist,
    ensemble::{self, Ensemble, EnsembleSettings, HostPort, MemberKeys, PeerType},
    error::{ConfigError, ConfigWarning, Typo},
    keys::{
        guard, member,
        purging::PurgeKeys,
        row::KeyReader,
        server::{self, LimitKeys, ListenKeys, SessionKeys, TreeKeys},
        storage::{self, StorageKeys},
    },
    protection::{self, AccessKeys, Protection},
    sasl::SaslKeys,
    sources::{my_id, properties, settings::Settings},
    tls::{self, ClientTls},
};

mod reading;

pub use crate::keys::server::{is_any, literal};
pub use reading::ConfigReading;

/// A server's configuration, with the defaults of Apache ZooKeeper 3.9 filled in. Each group is defined in
/// the module of `keys` that has its rows.
#[derive(Clone, Debug)]
pub struct Config {
    /// The file that was read, if any.
    pub file: Option<PathBuf>,
    /// `dataDir`: snapshots, `myid`, epoch files.
    pub data_dir: PathBuf,
    /// `dataLogDir`: transaction logs. The same as `data_dir` unless set.
    pub data_log_dir: PathBuf,
    /// The `server.N`, `group.N` and `weight.N` lines. Empty without any.
    pub ensemble: Ensemble,
    /// `myid`, if the file exists in `data_dir`.
    pub server_id: Option<ServerId>,
    /// This server's role: from its line, else from `peerType` (row Q4).
    pub peer_type: PeerType,
    /// `standaloneEnabled`.
    pub standalone_enabled: bool,
    /// The keys that only a member of an ensemble needs.
    pub member: MemberKeys,
    /// The plain client port.
    pub listen: ListenKeys,
    /// The tick and the timeouts of sessions.
    pub sessions: SessionKeys,
    /// The limits on connections and requests.
    pub limits: LimitKeys,
    /// The optional features of znodes.
    pub tree: TreeKeys,
    /// The transaction log and snapshots.
    pub storage: StorageKeys,
    /// The deletion of old snapshots and logs.
    pub purging: PurgeKeys,
    /// `4lw.commands.whitelist`.
    pub whitelist: Whitelist,
    /// `memoryLimit`, or what the cgroup or the machine allows.
    pub memory_limit: MemoryLimit,
    /// The exemptions from ACL checks.
    pub access: AccessKeys,
    /// The authentication schemes and throttles applied to clients.
    pub protection: Protection,
    /// The HTTP endpoints.
    pub admin: AdminKeys,
    /// The server log and the audit log.
    pub reports: ReportKeys,
    /// ClickHouse Keeper's protocol extensions.
    pub keeper: KeeperKeys,
    /// TLS for clients.
    pub tls: ClientTls,
    /// SASL for clients, and the JAAS file.
    pub sasl: SaslKeys,
    /// Warnings for the operator: unknown keys, keys without effect, replaced values.
    pub warnings: Vec<String>,
    /// The warnings that point to a typing mistake.
    pub typos: Vec<Typo>,
    /// The texts from which the other fields were parsed.
    pub reading: ConfigReading,
}

impl Config {
    /// [`Self::read`], then [`Self::with_role`].
    pub fn load(path: &Path, flags: &JavaFlags, data_dir: Option<&Path>) -> Result<Self, ConfigError> {
        Self::read(path, flags, data_dir)?.with_role()
    }

    /// Reads `path` and a dynamic file that it names, but not `myid`. `data_dir` replaces `dataDir`, and a
    /// `dataLogDir` that is not set.
    pub fn read(path: &Path, flags: &JavaFlags, data_dir: Option<&Path>) -> Result<Self, ConfigError> {
        let bytes = fs::read(path).map_err(|error| {
            let what = format!("cannot read the configuration file {}: {error}", path.display());
            ConfigError::new(what, "Check the path and its permissions.")
        })?;
        Self::parse(Some(path), &bytes, flags, data_dir)
    }

    /// A standalone server without a file. As with Apache's `<port> <datadir>` arguments, connections per
    /// client address are not limited then.
    pub fn standalone(data_dir: &Path, client_port: u16, flags: &JavaFlags) -> Result<Self, ConfigError> {
        let mut cfg = Self::parse(None, &[], flags, Some(data_dir))?;
        cfg.listen.port = Some(client_port);
        cfg.limits.connections_per_host = 0;
        Ok(cfg)
    }

    /// As [`Self::read`], for a file with these `bytes`.
    pub fn parse(
        file: Option<&Path>,
        bytes: &[u8],
        flags: &JavaFlags,
        data_dir: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        let properties = properties::parse(bytes).map_err(|malformed| {
            let fix = "Write \\uXXXX, or \\\\u for a backslash.";
            ConfigError::new("\\u without four hexadecimal digits", fix).at(file, Some(malformed.line))
        })?;
        // Every key of such a file would be unknown, also those that restrict access.
        if let Some(line) = properties.iter().find(|line| line.key.trim_matches('\0').contains('\0')) {
            let what = "a key contains NUL bytes, as in UTF-16 without a byte-order mark";
            return Err(ConfigError::new(what, "Save the file as UTF-8.").at(file, Some(line.line)));
        }
        let mut settings = Settings::new(file, &properties, flags);
        guard::settle(&mut settings, flags)?;
        let mut cfg = Self::from_settings(settings, flags, data_dir)?;
        cfg.reading.bytes = bytes.to_vec();
        Ok(cfg)
    }

    /// Evaluates `settings` as they are: mistyped protections are not corrected.
    pub fn from_settings(
        settings: Settings,
        flags: &JavaFlags,
        data_dir: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        let set = KeyReader::new(&settings);
        let cfg = Self::read_groups(&set, flags, data_dir);
        if cfg.is_ok() {
            set.validate_rest();
        }
        let report = set.into_report();
        // A refused value may have caused the other error.
        let mut cfg = report.refusal.clone().map_or(cfg, Err)?;
        cfg.warnings = report.warnings.iter().map(|warning| warning.text.clone()).collect();
        cfg.typos = report.warnings.iter().filter_map(ConfigWarning::typo).collect();
        cfg.reading = ConfigReading::new(settings, report, cfg.memory_limit);
        Ok(cfg)
    }

    /// Reads `myid`, and applies this server's line.
    ///
    /// # Errors
    /// A member has no valid `myid`, or its line is missing or contradicts other keys.
    pub fn with_role(mut self) -> Result<Self, ConfigError> {
        let mut reading = std::mem::take(&mut self.reading);
        let set = KeyReader::new(&reading.settings);
        match my_id::read(&self.data_dir) {
            Ok(id) => self.server_id = id,
            Err(error) if self.is_distributed() => return Err(error),
            Err(error) => set.warn(None, format!("{error} A standalone server does not need the file.")),
        }
        if let Some(file) = &set.file {
            ensemble::files::keep_removed_server(&mut self, &set, file);
        }
        self.settle_role(&set).map_err(|error| set.place(error).with_causes(&self.typos))?;
        let warnings = set.into_report().warnings;
        self.warnings.extend(warnings.iter().map(|warning| warning.text.clone()));
        reading.report.warnings.extend(warnings);
        Ok(Self { reading, ..self })
    }

    /// Derives the memory limit again, from the same settings and the container's present limit.
    pub fn follow_container(&mut self) {
        self.memory_limit = KeyReader::new(&self.reading.settings).get(server::MEMORY_LIMIT);
    }

    /// Is this one server of several? Else it runs alone (row Q3).
    pub fn is_distributed(&self) -> bool {
        is_distributed(&self.ensemble, self.standalone_enabled)
    }

    /// This member's ensemble settings; `None` for a standalone server.
    ///
    /// # Panics
    /// On a value that [`Config::load`] did not make: without `myid`, or with one that no line has.
    pub fn ensemble_settings(&self) -> Option<EnsembleSettings> {
        if !self.is_distributed() {
            return None;
        }
        let me = self.server_id.expect("load refuses an ensemble without myid");
        assert!(self.ensemble.member(me).is_some(), "load refuses a myid that no line has");
        let addresses = self.ensemble.members.iter().map(|member| (member.id, member.addresses.clone()));
        Some(EnsembleSettings {
            me,
            ensemble: self.ensemble.clone(),
            addresses: addresses.collect(),
            keys: self.member.clone(),
        })
    }

    /// Keys are read in the order in which their mistakes are reported.
    fn read_groups(set: &KeyReader, flags: &JavaFlags, data_dir: Option<&Path>) -> Result<Self, ConfigError> {
        set.warnings.iter().for_each(|warning| set.add_warning(warning.clone()));
        let (data_dir, data_log_dir) = storage::directories(set, data_dir)?;
        set.ineffective().into_iter().for_each(|warning| set.add_warning(warning));
        protection::warn_of_unenforced_schemes(set);
        let listen = ListenKeys::read(set);
        let sessions = SessionKeys::read(set)?;
        set.get(member::ELECTION_ALGORITHM);
        let (peer_type, standalone_enabled) = (set.get(member::PEER_TYPE), set.get(member::STANDALONE));
        let lines = ensemble::lines::read(set)?;
        let is_distributed = is_distributed(&lines, standalone_enabled);
        Ok(Self {
            file: set.file.clone(),
            data_dir,
            data_log_dir,
            ensemble: lines.clone(),
            server_id: None,
            peer_type,
            standalone_enabled,
            purging: PurgeKeys::read(set),
            member: MemberKeys::read(set, sessions.tick_ms, is_distributed)?,
            listen,
            sessions,
            limits: LimitKeys::read(set),
            whitelist: set.get(server::WHITELIST),
            storage: StorageKeys::read(set),
            memory_limit: set.get(server::MEMORY_LIMIT),
            protection: Protection::read(set, tls::has_x509(set, &lines))?,
            admin: AdminKeys::read(set),
            keeper: KeeperKeys::read(set),
            reports: ReportKeys::read(set),
            tls: ClientTls::read(set, &lines)?,
            sasl: SaslKeys::read(set, flags),
            tree: TreeKeys::read(set),
            access: AccessKeys::read(set),
            warnings: Vec::new(),
            typos: Vec::new(),
            reading: ConfigReading::default(),
        })
    }

    /// Applies `myid`: this server's line gives client address and role (rows Q2, Q3, Q4).
    fn settle_role(&mut self, set: &KeyReader) -> Result<(), ConfigError> {
        let distributed = self.is_distributed();
        if let Some(notice) = ensemble::size_notice(&self.ensemble) {
            set.warn(None, notice);
        }
        let id = match self.server_id {
            Some(id) => id,
            None if distributed => {
                return Err(ConfigError::new(
                    format!("the file {} is missing", self.data_dir.join("myid").display()),
                    "Write this server's id into it: the N of its own server.N line.",
                ));
            }
            // Apache needs myid even here to find the port; with a single line there is nothing to choose.
            None => match self.ensemble.members.first() {
                Some(only) => only.id,
                None => return Ok(()),
            },
        };
        let Some(line) = self.ensemble.member(id) else {
            if distributed {
                let ids: Vec<String> =
                    self.ensemble.members.iter().map(|member| member.id.to_string()).collect();
                let removed = match self.ensemble.version {
                    0 => "",
                    _ => {
                        " If a reconfig has removed this server and it is to come back, start it with the lines of the members and its own in \
                          zoo.cfg, then add it with 'zkfast members add'."
                    }
                };
                return Err(ConfigError::new(
                    format!(
                        "myid says {id}, but there is no server.{id} line (there are: {})",
                        ids.join(", ")
                    ),
                    format!("Correct {} or add the line.{removed}", self.data_dir.join("myid").display()),
                ));
            }
            return Ok(());
        };
        if self.tree.extended_types && !(0..=0xfe).contains(&id.0) {
            return Err(ConfigError::new(
                format!("myid {id} is above 254, and extendedTypesEnabled=true"),
                "Give this server an id from 0 to 254: session ids begin with it, and 255 marks nodes with a TTL.",
            ));
        }
        let role = PeerType::of(line);
        if set.has(member::PEER_TYPE) && role != self.peer_type {
            let text = format!(
                "peerType says {}, but server.{id} says {role}; the server line counts.",
                self.peer_type
            );
            set.warn(member::PEER_TYPE.name, text);
        }
        self.peer_type = role;
        if let Some(line) = &line.secure
            && let Err(fix) = take_secure_port(&mut self.tls, line)
        {
            set.warn(None, format!("the TLS port {line} in this server's line has no effect. {fix}"));
        }
        if let Some(HostPort { host, port }) = &line.client {
            let other_port = self.listen.port.is_some_and(|own| own != *port);
            let own_host = self.listen.host.take().filter(|own| !is_any(own) && own != host);
            let (own, line) = (own_host.as_deref().and_then(literal), literal(host));
            let other_host = own.is_some() && line.is_some() && own != line;
            // The line's host may open the port to more callers than `clientPortAddress` does.
            if other_host {
                return Err(ConfigError::new(
                    format!(
                        "server.{id} says clients connect to {host}:{port}, clientPort and clientPortAddress differ"
                    ),
                    "Remove clientPort and clientPortAddress, or make them equal.",
                ));
            }
            if other_port {
                set.warn(&*format!("server.{id}"), format!(
                    "server.{id} says clients connect to port {port}, and clientPort differs; the server line counts. Remove clientPort."
                ));
            }
            self.listen.port = Some(*port);
            self.listen.host = Some(host.clone());
            // Host names and addresses that differ as text may still resolve to the same address.
            self.listen.host_too = own_host.filter(|_| own.is_none() || own != line);
            // A line with only a port must not open the addresses that a name in `clientPortAddress`
            // excludes.
            if is_any(host) && self.listen.host_too.is_some() {
                self.listen.host = self.listen.host_too.take();
            }
        }
        Ok(())
    }
}

/// Applies the TLS port in this server's line. Returns the fix if that port is not opened.
fn take_secure_port(tls: &mut ClientTls, line: &HostPort) -> Result<(), &'static str> {
    if tls.keys.key_store.is_none() {
        return Err("Set ssl.keyStore.location and ssl.trustStore.location.");
    }
    if *tls.port.get_or_insert(line.port) != line.port {
        return Err("secureClientPort overrides it. Remove one of them.");
    }
    tls.host = tls.host.take().filter(|host| !is_any(host)).or(Some(line.host.clone()));
    Ok(())
}

fn is_distributed(ensemble: &Ensemble, standalone_enabled: bool) -> bool {
    let voters = ensemble.voters().count();
    voters > 1 || (voters > 0 && !standalone_enabled)
}

#[cfg(test)]
mod tests;
