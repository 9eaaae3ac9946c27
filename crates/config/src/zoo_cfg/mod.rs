//! `zoo.cfg`, read as Apache ZooKeeper 3.10 reads it (`QuorumPeerConfig`), as one [`Config`] of groups.
//!
//! A mistake stops the start only if a required key is missing, or if continuing could lose data, allow two
//! leaders or admit an unauthenticated party (rows O4, O5). The error names the file and the line. All other
//! mistakes are listed in [`Config::warnings`]. Host names are not resolved here.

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

pub use crate::keys::server::{ip_literal, is_wildcard};
pub use reading::ConfigReading;

/// The server ids that `extendedTypesEnabled` allows. Session ids begin with the id, and 255 marks TTL nodes.
pub const EXTENDED_TYPES_IDS: std::ops::RangeInclusive<i64> = 0..=254;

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
    pub standalone_enabled: bool,
    /// The keys that only a member of an ensemble needs.
    pub member: MemberKeys,
    /// The plain client port.
    pub listen: ListenKeys,
    pub sessions: SessionKeys,
    pub limits: LimitKeys,
    pub tree: TreeKeys,
    pub storage: StorageKeys,
    pub purging: PurgeKeys,
    pub whitelist: Whitelist,
    /// `memoryLimit`, or what the cgroup or the machine allows.
    pub memory_limit: MemoryLimit,
    pub access: AccessKeys,
    /// The authentication schemes and throttles applied to clients.
    pub protection: Protection,
    pub admin: AdminKeys,
    pub reports: ReportKeys,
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
        let properties = properties::parse_settings(file, bytes)?;
        let mut settings = Settings::new(file, &properties, flags);
        guard::correct_mistyped(&mut settings, flags)?;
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
        let reader = KeyReader::new(&settings);
        let cfg = Self::read_groups(&reader, flags, data_dir);
        if cfg.is_ok() {
            reader.validate_unread();
        }
        let report = reader.into_report();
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
        let reader = KeyReader::new(&reading.settings);
        match my_id::read(&self.data_dir) {
            Ok(id) => self.server_id = id,
            Err(error) if self.is_distributed() => return Err(error),
            Err(error) => reader.warn(None, format!("{error} A standalone server does not need the file.")),
        }
        if let Some(file) = &reader.file {
            ensemble::files::keep_removed_server(&mut self, &reader, file);
        }
        self.apply_own_line(&reader).map_err(|error| reader.with_file(error).with_typos(&self.typos))?;
        let warnings = reader.into_report().warnings;
        self.warnings.extend(warnings.iter().map(|warning| warning.text.clone()));
        reading.report.warnings.extend(warnings);
        Ok(Self { reading, ..self })
    }

    /// Derives the memory limit again, from the same settings and the container's present limit.
    pub fn follow_container(&mut self) {
        self.memory_limit = KeyReader::new(&self.reading.settings).get(server::MEMORY_LIMIT);
    }

    /// Whether this server is a member of an ensemble, and not standalone (row Q3).
    pub fn is_distributed(&self) -> bool {
        is_distributed(&self.ensemble, self.standalone_enabled)
    }

    /// This member's ensemble settings; `None` for a standalone server.
    ///
    /// # Panics
    /// If `myid` is missing or names no server line. [`Config::load`] refuses both.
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
    fn read_groups(
        reader: &KeyReader,
        flags: &JavaFlags,
        data_dir: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        reader.warnings.iter().for_each(|warning| reader.add_warning(warning.clone()));
        let (data_dir, data_log_dir) = storage::directories(reader, data_dir)?;
        reader.ineffective().into_iter().for_each(|warning| reader.add_warning(warning));
        protection::warn_of_unenforced_schemes(reader);
        let listen = ListenKeys::read(reader);
        let sessions = SessionKeys::read(reader)?;
        reader.get(member::ELECTION_ALGORITHM);
        let (peer_type, standalone_enabled) = (reader.get(member::PEER_TYPE), reader.get(member::STANDALONE));
        let lines = ensemble::lines::read(reader)?;
        let is_distributed = is_distributed(&lines, standalone_enabled);
        Ok(Self {
            file: reader.file.clone(),
            data_dir,
            data_log_dir,
            ensemble: lines.clone(),
            server_id: None,
            peer_type,
            standalone_enabled,
            purging: PurgeKeys::read(reader),
            member: MemberKeys::read(reader, sessions.tick_ms, is_distributed)?,
            listen,
            sessions,
            limits: LimitKeys::read(reader),
            whitelist: reader.get(server::WHITELIST),
            storage: StorageKeys::read(reader),
            memory_limit: reader.get(server::MEMORY_LIMIT),
            protection: Protection::read(reader, tls::has_x509(reader, &lines))?,
            admin: AdminKeys::read(reader),
            keeper: KeeperKeys::read(reader),
            reports: ReportKeys::read(reader),
            tls: ClientTls::read(reader, &lines)?,
            sasl: SaslKeys::read(reader, flags),
            tree: TreeKeys::read(reader),
            access: AccessKeys::read(reader),
            warnings: Vec::new(),
            typos: Vec::new(),
            reading: ConfigReading::default(),
        })
    }

    /// Takes the role and the client addresses from the server line that `myid` selects (rows Q2, Q3, Q4).
    fn apply_own_line(&mut self, reader: &KeyReader) -> Result<(), ConfigError> {
        let distributed = self.is_distributed();
        if let Some(notice) = ensemble::size_notice(&self.ensemble) {
            reader.warn(None, notice);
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
            return if distributed { Err(self.missing_line(id)) } else { Ok(()) };
        };
        if self.tree.extended_types && !EXTENDED_TYPES_IDS.contains(&id.0) {
            return Err(ConfigError::new(
                format!("myid {id} is above 254, and extendedTypesEnabled=true"),
                "Give this server an id from 0 to 254: session ids begin with it, and 255 marks nodes with a TTL.",
            ));
        }
        let role = PeerType::of(line);
        if reader.has(member::PEER_TYPE) && role != self.peer_type {
            let text = format!(
                "peerType says {}, but server.{id} says {role}; the server line counts.",
                self.peer_type
            );
            reader.warn(member::PEER_TYPE.name, text);
        }
        self.peer_type = role;
        if let Some(line) = &line.secure
            && let Err(fix) = apply_secure_port(&mut self.tls, line)
        {
            reader.warn(None, format!("the TLS port {line} in this server's line has no effect. {fix}"));
        }
        line.client.as_ref().map_or(Ok(()), |client| apply_client_port(&mut self.listen, id, client, reader))
    }

    /// The error for a `myid` that no server line has.
    fn missing_line(&self, id: ServerId) -> ConfigError {
        let ids = Vec::from_iter(self.ensemble.members.iter().map(|member| member.id.to_string())).join(", ");
        let mut fix = format!("Correct {} or add the line.", self.data_dir.join("myid").display());
        if self.ensemble.version != 0 {
            fix += " If a reconfig has removed this server and it is to come back, start it with the lines of \
                    the members and its own in zoo.cfg, then add it with 'zkfast members add'.";
        }
        ConfigError::new(format!("myid says {id}, but there is no server.{id} line (there are: {ids})"), fix)
    }
}

/// Applies the client address in the line of this server, `id`. It overrides `clientPort`.
fn apply_client_port(
    listen: &mut ListenKeys,
    id: ServerId,
    HostPort { host, port }: &HostPort,
    reader: &KeyReader,
) -> Result<(), ConfigError> {
    let key_host = listen.host.take().filter(|own| !is_wildcard(own) && own != host);
    let (key_ip, line_ip) = (key_host.as_deref().and_then(ip_literal), ip_literal(host));
    // The line's host may open the port to more callers than `clientPortAddress` does.
    if key_ip.is_some() && line_ip.is_some() && key_ip != line_ip {
        return Err(ConfigError::new(
            format!(
                "server.{id} says clients connect to {host}:{port}, clientPort and clientPortAddress differ"
            ),
            "Remove clientPort and clientPortAddress, or make them equal.",
        ));
    }
    if listen.port.is_some_and(|own| own != *port) {
        reader.warn(&*format!("server.{id}"), format!(
            "server.{id} says clients connect to port {port}, and clientPort differs; the server line counts. Remove clientPort."
        ));
    }
    listen.port = Some(*port);
    listen.host = Some(host.clone());
    // Host names and addresses that differ as text may still resolve to the same address.
    listen.alternate_host = key_host.filter(|_| key_ip.is_none() || key_ip != line_ip);
    // A line with only a port must not open the addresses that a name in `clientPortAddress` excludes.
    if is_wildcard(host) && listen.alternate_host.is_some() {
        listen.host = listen.alternate_host.take();
    }
    Ok(())
}

/// Applies the TLS port in this server's line. Returns the fix if that port is not opened.
fn apply_secure_port(tls: &mut ClientTls, line: &HostPort) -> Result<(), &'static str> {
    if tls.keys.key_store.is_none() {
        return Err("Set ssl.keyStore.location and ssl.trustStore.location.");
    }
    if *tls.port.get_or_insert(line.port) != line.port {
        return Err("secureClientPort overrides it. Remove one of them.");
    }
    tls.host = tls.host.take().filter(|host| !is_wildcard(host)).or(Some(line.host.clone()));
    Ok(())
}

fn is_distributed(ensemble: &Ensemble, standalone_enabled: bool) -> bool {
    let voters = ensemble.voters().count();
    voters > 1 || (voters > 0 && !standalone_enabled)
}

#[cfg(test)]
mod tests;
