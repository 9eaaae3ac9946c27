//! `zoo.cfg`, read as Apache ZooKeeper 3.10 reads it (`QuorumPeerConfig`), as one plain value: a view of [`LiveConfig`].
//!
//! A mistake stops the start, with file and line, only if going on could lose data, allow two leaders or admit a stranger, or if
//! there is nothing to go on with (rows O4, O5). All others are listed in [`ZooCfg::warnings`]. Host names are not resolved here.

use std::path::{Path, PathBuf};

use zkfast_wire::ServerId;

use crate::{
    AdminKeys, JavaFlags, KeeperKeys, LiveConfig, MemoryLimit, ReportKeys, Whitelist,
    ensemble::{self, Ensemble, EnsembleSettings, HostPort, MemberKeys, PeerType},
    error::{ConfigError, Typo},
    keys::{keeper, member, purging, row::KeyReader, server, storage},
    log_writes::{self, LogWriteKeys, SnapshotMethod},
    protection::{self, Protection},
    sasl::SaslKeys,
    tls::{self, ClientTls},
};

pub(crate) mod live;

pub use crate::keys::server::{is_any, literal};

/// Everything that the configuration says, with the defaults of Apache ZooKeeper 3.9 filled in.
#[derive(Clone, Debug)]
pub struct ZooCfg {
    /// The file that was read, if any.
    pub file: Option<PathBuf>,
    /// `dataDir`: snapshots, `myid`, epoch files.
    pub data_dir: PathBuf,
    /// `dataLogDir`: transaction logs. The same as `data_dir` unless set.
    pub data_log_dir: PathBuf,
    /// `clientPort`; 0 lets the system choose one. `None` if neither the file nor this server's line names one.
    pub client_port: Option<u16>,
    /// `clientPortAddress`, or the client host of this server's line; `None` stands for all addresses.
    pub client_host: Option<String>,
    /// `clientPortAddress`, where this server's line names the host for clients as well and only a look-up of names can tell
    /// whether both are one address, as they must be.
    pub client_host_too: Option<String>,
    /// `-Djava.net.preferIPv4Stack`: no IPv6 for clients.
    pub ipv4_only: bool,
    /// `-Djava.net.preferIPv6Addresses`: a host name resolves to its first IPv6 address rather than its first IPv4 address.
    pub prefers_ipv6: bool,
    /// `clientPortListenBacklog`; -1 leaves it to the system.
    pub client_listen_backlog: i32,
    /// `tickTime` in milliseconds.
    pub tick_ms: u32,
    /// `minSessionTimeout` in milliseconds, 2 ticks unless set.
    pub session_timeout_ms_min: u32,
    /// `maxSessionTimeout` in milliseconds, 20 ticks unless set.
    pub session_timeout_ms_max: u32,
    /// `maxClientCnxns`: connections per client address; 0 is unlimited.
    pub connections_per_host_limit: u32,
    /// `maxCnxns`: connections in all; 0 is unlimited.
    pub connections_limit: u32,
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
    /// Which storage keys are set explicitly; zkfast chooses the other values automatically.
    pub is_set: FilesSet,
    /// `autopurge.snapRetainCount`, at least 3.
    pub purge_retain_count: u32,
    /// `autopurge.purgeInterval` in hours, rounded up; 0 is off.
    pub purge_interval_hours: u32,
    /// The same in milliseconds, if it is no whole number of hours.
    #[doc(hidden)]
    pub purge_interval_ms: Option<u64>,
    /// `snapCount`: transactions between two snapshots.
    pub snap_count: u32,
    /// `snapSizeLimitInKb`: KiB of log between two snapshots; 0 or less is off.
    pub snap_log_kib: i64,
    /// `preAllocSize`: KiB by which a log file is extended ahead of its end; 0 is off.
    pub prealloc_kib: u32,
    /// `txnLogSizeLimitInKb`: KiB after which a log file is rolled; -1 is off.
    pub log_file_kib_max: i64,
    /// `forceSync`: a transaction is on the disk before it is acknowledged. Off only if the value is `no`.
    pub force_sync: bool,
    /// The log's write method and write concurrency.
    pub log_writes: LogWriteKeys,
    /// `fsync.warningthresholdms`: a slower flush is logged and counted.
    pub flush_warning_ms: u32,
    /// `snapshot.trust.empty`: start without any snapshot beside existing logs.
    pub trust_empty_snapshot: bool,
    /// `snapshot.compression.method`.
    pub snapshot_method: SnapshotMethod,
    /// `digest.enabled`.
    pub digest_enabled: bool,
    /// `autoRepair`.
    #[doc(hidden)]
    pub auto_repair: bool,
    /// `datadir.autocreate`.
    pub create_data_dir: bool,
    /// `db.autocreate`: a member with an empty data directory starts a new database, even without a file `initialize`.
    pub create_database: bool,
    /// `globalOutstandingLimit`: unanswered requests of one client core, above which only connections that wait for nothing
    /// are read (O40).
    pub outstanding_limit: u32,
    /// `jute.maxbuffer`: bytes of the largest request packet.
    pub frame_bytes_limit: u32,
    /// `4lw.commands.whitelist`.
    pub whitelist: Whitelist,
    /// `extendedTypesEnabled`: TTL nodes.
    pub extended_types: bool,
    /// `memoryLimit`, or what the cgroup or the machine allows.
    pub memory_limit: MemoryLimit,
    /// The limits and checks applied to clients.
    pub protection: Protection,
    /// The settings of the HTTP endpoints.
    pub admin: AdminKeys,
    /// The settings for request reporting.
    pub reports: ReportKeys,
    /// ClickHouse Keeper's protocol extensions.
    #[doc(hidden)]
    pub keeper: KeeperKeys,
    /// Where clients speak TLS, and how.
    pub tls: ClientTls,
    /// SASL for clients, and the JAAS file.
    pub sasl: SaslKeys,
    /// `enforceQuota`: writes that exceed a hard quota are rejected.
    pub enforce_quota: bool,
    /// `skipACL`: only the value `yes` turns checks off.
    pub skip_acl: bool,
    /// `DigestAuthenticationProvider.superDigest`: `super:<base64 of sha1>`.
    pub super_digest: Option<String>,
    /// `nio.sessionlessCnxnTimeout`: a connection that asks for no session is closed after this long.
    pub sessionless_timeout_ms: u32,
    /// `-Dznode.container.checkIntervalMs`.
    pub container_check_interval_ms: u32,
    /// `-Dznode.container.maxPerMinute`.
    pub container_deletes_per_minute_max: u32,
    /// `-Dznode.container.maxNeverUsedIntervalMs`; 0 keeps containers that never had a child.
    pub container_never_used_ms_max: i64,
    /// Warnings for the operator: unknown keys, keys without effect, values replaced. One sentence or two each.
    pub warnings: Vec<String>,
    /// The warnings that point to a typing mistake.
    #[doc(hidden)]
    pub typos: Vec<Typo>,
}

/// Which of the storage keys whose default differs from Apache's are set explicitly.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FilesSet {
    /// Any of `autopurge.*`.
    pub purging: bool,
    /// `snapCount`.
    pub snap_count: bool,
    /// `snapSizeLimitInKb`.
    pub snap_log: bool,
    /// `preAllocSize`.
    pub prealloc: bool,
}

impl ZooCfg {
    /// Reads `path`, a dynamic file that it names, and `myid`. `data_dir` takes the place of `dataDir` (and of a
    /// `dataLogDir` that is not set).
    pub fn load(path: &Path, flags: &JavaFlags, data_dir: Option<&Path>) -> Result<Self, ConfigError> {
        Ok(LiveConfig::read(path, flags, data_dir)?.with_role()?.cfg)
    }

    /// Reads the file without `myid`, for callers that are not one of the configured servers.
    ///
    /// # Errors
    /// As [`Self::parse`], and if the file cannot be read.
    pub fn read(path: &Path, flags: &JavaFlags, data_dir: Option<&Path>) -> Result<Self, ConfigError> {
        Ok(LiveConfig::read(path, flags, data_dir)?.cfg)
    }

    /// A standalone server without a file. As with Apache's `<port> <datadir>` arguments, connections per client
    /// address are not limited then.
    pub fn standalone(data_dir: &Path, client_port: u16, flags: &JavaFlags) -> Result<Self, ConfigError> {
        Ok(LiveConfig::standalone(data_dir, client_port, flags)?.cfg)
    }

    /// The contents of a file, `myid` not yet looked at.
    pub fn parse(
        file: Option<&Path>,
        bytes: &[u8],
        flags: &JavaFlags,
        data_dir: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        Ok(LiveConfig::parse(file, bytes, flags, data_dir)?.cfg)
    }

    /// Is this one server of several? Else it runs alone (row Q3).
    pub fn is_distributed(&self) -> bool {
        is_distributed(&self.ensemble, self.standalone_enabled)
    }

    /// This member's ensemble settings; `None` for a standalone server.
    ///
    /// # Panics
    /// On a value that [`ZooCfg::load`] did not make: without `myid`, or with one that no line has.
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
    fn derive(set: &KeyReader, flags: &JavaFlags, data_dir: Option<&Path>) -> Result<Self, ConfigError> {
        set.warnings.iter().for_each(|warning| set.add_warning(warning.clone()));
        let (data_dir, data_log_dir) = storage::directories(set, data_dir)?;
        set.ineffective().into_iter().for_each(|warning| set.add_warning(warning));
        protection::warn_of_unenforced_schemes(set);
        let (client_port, client_host) = (set.get(server::CLIENT_PORT), set.get(server::CLIENT_HOST));
        let tick_ms = set.get(server::TICK_MS);
        let (session_timeout_ms_min, session_timeout_ms_max) = server::session_timeouts_ms(set)?;
        set.get(member::ELECTION_ALGORITHM);
        let (peer_type, standalone_enabled) = (set.get(member::PEER_TYPE), set.get(member::STANDALONE));
        let lines = ensemble::lines::read(set)?;
        let is_distributed = is_distributed(&lines, standalone_enabled);
        let (purge_retain_count, purge_ms) = purging::read(set);
        Ok(Self {
            file: set.file.clone(),
            data_dir,
            data_log_dir,
            client_port,
            client_host,
            client_host_too: None,
            tick_ms,
            session_timeout_ms_min,
            session_timeout_ms_max,
            ensemble: lines.clone(),
            server_id: None,
            peer_type,
            standalone_enabled,
            member: MemberKeys::read(set, tick_ms, is_distributed)?,
            frame_bytes_limit: set.get(server::FRAME_BYTES),
            whitelist: set.get(server::WHITELIST),
            ipv4_only: set.get(server::IPV4_ONLY),
            prefers_ipv6: set.get(server::PREFERS_IPV6),
            client_listen_backlog: set.get(server::LISTEN_BACKLOG),
            connections_per_host_limit: set.get(server::HOST_CONNECTIONS_MAX).max(0).unsigned_abs(),
            connections_limit: set.get(server::CONNECTIONS_MAX),
            is_set: FilesSet {
                purging: purging::is_set(set),
                snap_count: set.has(storage::SNAP_COUNT),
                snap_log: set.has(storage::SNAP_LOG_KIB),
                prealloc: set.has(storage::PREALLOC_KIB),
            },
            purge_retain_count,
            purge_interval_hours: u32::try_from(purge_ms.div_ceil(purging::HOUR_MS)).unwrap_or(u32::MAX),
            purge_interval_ms: Some(purge_ms).filter(|ms| !ms.is_multiple_of(purging::HOUR_MS)),
            snap_count: set.get(storage::SNAP_COUNT),
            snap_log_kib: set.get(storage::SNAP_LOG_KIB),
            prealloc_kib: set.get(storage::PREALLOC_KIB),
            log_file_kib_max: set.get(storage::LOG_FILE_KIB_MAX),
            log_writes: LogWriteKeys { way: set.get(log_writes::LOG_WRITER), in_flight: None },
            flush_warning_ms: set.get(storage::FLUSH_WARNING_MS),
            trust_empty_snapshot: set.get(storage::TRUST_EMPTY),
            snapshot_method: set.get(log_writes::COMPRESSION),
            digest_enabled: set.get(storage::DIGEST),
            auto_repair: set.get(storage::AUTO_REPAIR),
            create_data_dir: set.get(storage::CREATE_DATA_DIR),
            create_database: set.get(storage::CREATE_DATABASE),
            outstanding_limit: set.get(server::OUTSTANDING_MAX),
            memory_limit: set.get(server::MEMORY_LIMIT),
            protection: Protection::read(set, tls::has_x509(set, &lines))?,
            admin: AdminKeys::read(set),
            keeper: KeeperKeys {
                is_enabled: set.get(keeper::ENABLED),
                availability_zone: set.get(keeper::ZONE),
            },
            reports: ReportKeys::read(set),
            tls: ClientTls::read(set, &lines)?,
            sasl: SaslKeys::read(set, flags),
            enforce_quota: set.get(server::ENFORCE_QUOTA),
            extended_types: set.get(server::EXTENDED_TYPES),
            super_digest: set.get(protection::SUPER_DIGEST),
            sessionless_timeout_ms: set.get(server::SESSIONLESS_MS),
            container_check_interval_ms: set.get(server::CONTAINER_CHECK_MS),
            container_deletes_per_minute_max: set.get(server::CONTAINER_DELETES_MAX),
            container_never_used_ms_max: set.get(server::CONTAINER_UNUSED_MS),
            force_sync: set.get(storage::FORCE_SYNC),
            skip_acl: set.get(protection::SKIP_ACL),
            warnings: Vec::new(),
            typos: Vec::new(),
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
        if self.extended_types && !(0..=0xfe).contains(&id.0) {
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
            let other_port = self.client_port.is_some_and(|own| own != *port);
            let own_host = self.client_host.take().filter(|own| !is_any(own) && own != host);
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
            self.client_port = Some(*port);
            self.client_host = Some(host.clone());
            // Host names and addresses that differ as text may still resolve to the same address.
            self.client_host_too = own_host.filter(|_| own.is_none() || own != line);
            // A line with only a port must not open the addresses that a name in `clientPortAddress`
            // excludes.
            if is_any(host) && self.client_host_too.is_some() {
                self.client_host = self.client_host_too.take();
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
