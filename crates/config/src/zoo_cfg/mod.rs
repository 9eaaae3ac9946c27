//! `zoo.cfg`, read as Apache ZooKeeper 3.10 reads it (`QuorumPeerConfig`), as one plain value.
//!
//! A mistake stops the start, with file and line, only if going on could lose data, allow two leaders or admit a stranger, or if
//! there is nothing to go on with (rows O4, O5). All others are listed in [`ZooCfg::warnings`]. Host names are not resolved here.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use zkfast_wire::ServerId;

use crate::{
    ensemble::{self, Ensemble, EnsembleSettings, HostPort, MemberKeys, PeerType},
    error::{ConfigError, Typo},
    keys::admin::AdminKeys,
    keys::keeper::KeeperKeys,
    keys::log_writes::{LogWriteKeys, SnapshotMethod},
    keys::protection::Protection,
    keys::purging::{self, HOUR_MS},
    keys::reports::ReportKeys,
    keys::sasl::SaslKeys,
    keys::tls::ClientTls,
    keys::whitelist::Whitelist,
    keys::{self, Treatment, Way},
    limits,
    memory::MemoryLimit,
    sources::java_flags::JavaFlags,
    sources::my_id,
    sources::properties,
    sources::settings::{Setting, Settings},
};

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
        let mut cfg = Self::read(path, flags, data_dir)?;
        match my_id::read(&cfg.data_dir) {
            Ok(id) => cfg.server_id = id,
            Err(error) if cfg.is_distributed() => return Err(error),
            Err(error) => cfg.warnings.push(format!("{error} A standalone server does not need the file.")),
        }
        ensemble::files::keep_removed_server(&mut cfg, path);
        cfg.settle_role().map_err(|error| error.at(Some(path), None).with_causes(&cfg.typos))?;
        Ok(cfg)
    }

    /// Reads the file without `myid`, for callers that are not one of the configured servers.
    ///
    /// # Errors
    /// As [`Self::parse`], and if the file cannot be read.
    pub fn read(path: &Path, flags: &JavaFlags, data_dir: Option<&Path>) -> Result<Self, ConfigError> {
        let bytes = fs::read(path).map_err(|error| {
            ConfigError::new(
                format!("cannot read the configuration file {}: {error}", path.display()),
                "Check the path and its permissions.",
            )
        })?;
        Self::parse(Some(path), &bytes, flags, data_dir)
    }

    /// A standalone server without a file. As with Apache's `<port> <datadir>` arguments, connections per client
    /// address are not limited then.
    pub fn standalone(data_dir: &Path, client_port: u16, flags: &JavaFlags) -> Result<Self, ConfigError> {
        let mut cfg = Self::from_settings(None, Settings::new(None, &[], flags), flags, Some(data_dir))?;
        cfg.client_port = Some(client_port);
        cfg.connections_per_host_limit = 0;
        Ok(cfg)
    }

    /// The contents of a file, `myid` not yet looked at.
    pub fn parse(
        file: Option<&Path>,
        bytes: &[u8],
        flags: &JavaFlags,
        data_dir: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        let properties = properties::parse(bytes).map_err(|malformed| {
            ConfigError::new(
                "\\u without four hexadecimal digits",
                "Write \\uXXXX, or \\\\u for a backslash.",
            )
            .at(file, Some(malformed.line))
        })?;
        Self::from_settings(file, Settings::new(file, &properties, flags), flags, data_dir)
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

    pub(crate) fn from_settings(
        file: Option<&Path>,
        mut set: Settings,
        flags: &JavaFlags,
        data_dir: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        let (data_dir, data_log_dir) = directories(&mut set, data_dir)?;
        let typos = check_treatments(&mut set);

        let (client_port, client_host) = client_address(&mut set)?;
        let tick_ms = tick_ms(&set)?;
        let (session_timeout_ms_min, session_timeout_ms_max) = session_timeouts_ms(&set, tick_ms)?;
        check_election_algorithm(&mut set);
        let peer_type = set.or_warn("peerType", PeerType::Participant, |set, key, default| {
            let Some(text) = set.text(key) else { return Ok(default) };
            let unknown =
                || ConfigError::new(format!("{key}={text} is unknown"), "Write participant or observer.");
            PeerType::parse(text).ok_or_else(unknown)
        });
        let standalone_enabled = set.switch("standaloneEnabled", true)?;
        let ensemble = ensemble::lines::read(&mut set, standalone_enabled)?;
        let (purge_retain_count, purge_interval_ms) = purging::read(&mut set);
        let member = MemberKeys::read(&mut set, tick_ms, is_distributed(&ensemble, standalone_enabled))?;
        let frame_bytes_limit = frame_bytes_limit(&mut set);
        let whitelist = whitelist(&mut set, &member);
        let container = |set: &mut Settings, name: &str, default: i64, least: i64| {
            set.property_number(name, default, least, i64::from(u32::MAX))
        };
        let mut cfg = Self {
            file: file.map(Path::to_path_buf),
            data_dir,
            data_log_dir,
            client_port,
            client_host,
            client_host_too: None,
            ipv4_only: set.property_switch("java.net.preferIPv4Stack", false),
            prefers_ipv6: set.property_switch("java.net.preferIPv6Addresses", false),
            client_listen_backlog: set.or_warn("clientPortListenBacklog", -1, Settings::number),
            tick_ms,
            session_timeout_ms_min,
            session_timeout_ms_max,
            connections_per_host_limit: set
                .or_warn("maxClientCnxns", 60, Settings::number)
                .max(0)
                .unsigned_abs(),
            connections_limit: set.property_u32("maxCnxns", 0, 0),
            ensemble,
            server_id: None,
            peer_type,
            standalone_enabled,
            member,
            is_set: FilesSet {
                purging: ["autopurge.purgeInterval", "autopurge.snapRetainCount"]
                    .iter()
                    .any(|key| set.text(key).is_some()),
                snap_count: set.text("snapCount").is_some(),
                snap_log: set.text("snapSizeLimitInKb").is_some(),
                prealloc: set.text("preAllocSize").is_some(),
            },
            purge_retain_count,
            purge_interval_hours: u32::try_from(purge_interval_ms.div_ceil(HOUR_MS)).unwrap_or(u32::MAX),
            purge_interval_ms: Some(purge_interval_ms).filter(|ms| !ms.is_multiple_of(HOUR_MS)),
            snap_count: set.property_u32("snapCount", 100_000, 2),
            snap_log_kib: set.property_number("snapSizeLimitInKb", 4_194_304, i64::MIN, i64::MAX / 1024),
            prealloc_kib: set.property_number("preAllocSize", 65_536, 0, limits::PREALLOC_KIB_MAX) as u32,
            log_file_kib_max: set.property_number("txnLogSizeLimitInKb", -1, -1, i64::MAX / 1024),
            force_sync: set.text("forceSync") != Some("no"),
            log_writes: LogWriteKeys::read(&mut set),
            flush_warning_ms: set.property_u32("fsync.warningthresholdms", 1000, 0),
            trust_empty_snapshot: set.property_switch("snapshot.trust.empty", false),
            snapshot_method: SnapshotMethod::read(&mut set),
            digest_enabled: set.property_switch("digest.enabled", true),
            auto_repair: set.or_warn("autoRepair", true, Settings::switch),
            create_data_dir: set.property_switch("datadir.autocreate", true),
            create_database: set.property_switch("db.autocreate", true),
            outstanding_limit: outstanding_limit(&mut set),
            frame_bytes_limit,
            whitelist,
            memory_limit: MemoryLimit::read(&mut set)?,
            protection: Protection::read(&mut set)?,
            admin: AdminKeys::read(&mut set),
            keeper: KeeperKeys::read(&set)?,
            reports: ReportKeys::read(&mut set),
            tls: ClientTls::read(&mut set)?,
            sasl: SaslKeys::read(&mut set, flags),
            enforce_quota: set.property_switch("enforceQuota", false),
            extended_types: set.property_switch("extendedTypesEnabled", false),
            skip_acl: set.text("skipACL") == Some("yes"),
            super_digest: set.text("DigestAuthenticationProvider.superDigest").map(str::to_owned),
            sessionless_timeout_ms: set.property_u32("nio.sessionlessCnxnTimeout", 10_000, 1),
            container_check_interval_ms: container(&mut set, "znode.container.checkIntervalMs", 60_000, 1)
                as u32,
            container_deletes_per_minute_max: container(&mut set, "znode.container.maxPerMinute", 10_000, 1)
                as u32,
            container_never_used_ms_max: container(&mut set, "znode.container.maxNeverUsedIntervalMs", 0, 0),
            warnings: Vec::new(),
            typos,
        };
        warn_of_ignored_values(&mut set);
        // For their warnings. `LiveConfig` has the values.
        let _ = (crate::keys::reports::log_level(&mut set), purging::history(&mut set, cfg.is_set.purging));
        cfg.warnings = set.warnings;
        Ok(cfg)
    }

    /// Applies `myid`: this server's line gives client address and role (rows Q2, Q3, Q4).
    fn settle_role(&mut self) -> Result<(), ConfigError> {
        let distributed = self.is_distributed();
        if let Some(notice) = ensemble::size_notice(&self.ensemble) {
            self.warnings.push(notice.to_owned());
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
        // A reconfig changes the line, and removes `peerType` from the file.
        let is_by_reconfig = self.member.reconfig_enabled && self.peer_type == PeerType::Participant;
        if role != self.peer_type && !is_by_reconfig {
            self.warnings.push(format!(
                "peerType says {}, but server.{id} says {role}; the server line counts.",
                self.peer_type
            ));
        }
        self.peer_type = role;
        self.warnings.extend(
            self.member.tls.secure_ports.get(id).and_then(|line| take_secure_port(&mut self.tls, line)),
        );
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
                self.warnings.push(format!(
                    "server.{id} says clients connect to port {port}, and clientPort differs; the server line counts. Remove clientPort."
                ));
            }
            self.client_port = Some(*port);
            self.client_host = Some(host.clone());
            // Host names and addresses that differ as text may still resolve to the same address.
            self.client_host_too = own_host.filter(|_| own.is_none() || own != line);
        }
        Ok(())
    }
}

/// Applies the TLS port in this server's line. Returns a warning if that port is not opened.
fn take_secure_port(tls: &mut ClientTls, line: &HostPort) -> Option<String> {
    let ignored = |fix| Some(format!("the TLS port {line} in this server's line has no effect. {fix}"));
    if tls.keys.key_store.is_none() {
        return ignored("Set ssl.keyStore.location and ssl.trustStore.location.");
    }
    if *tls.port.get_or_insert(line.port) != line.port {
        return ignored("secureClientPort overrides it. Remove one of them.");
    }
    tls.host = tls.host.take().filter(|host| !is_any(host)).or(Some(line.host.clone()));
    None
}

fn is_distributed(ensemble: &Ensemble, standalone_enabled: bool) -> bool {
    let voters = ensemble.voters().count();
    voters > 1 || (voters > 0 && !standalone_enabled)
}

/// `dataDir`, unless `data_dir` replaces it, and `dataLogDir`.
fn directories(set: &mut Settings, data_dir: Option<&Path>) -> Result<(PathBuf, PathBuf), ConfigError> {
    let data_dir = data_dir.or(set.non_empty("dataDir").map(Path::new)).map(Path::to_path_buf);
    let data_dir =
        data_dir.ok_or_else(|| set.missing("dataDir", "Add a line such as dataDir=/var/lib/zookeeper."))?;
    let data_log_dir = set.non_empty("dataLogDir").map_or(data_dir.clone(), PathBuf::from);
    for (key, dir) in [("dataDir", &data_dir), ("dataLogDir", &data_log_dir)] {
        if dir.is_relative() && set.text(key).is_some() {
            set.warn(format!("{key}={} is relative to the working directory.", dir.display()));
        }
    }
    Ok((data_dir, data_log_dir))
}

/// `clientPort` and `clientPortAddress`.
fn client_address(set: &mut Settings) -> Result<(Option<u16>, Option<String>), ConfigError> {
    let client_port = set.port("clientPort")?;
    let client_host = set.non_empty("clientPortAddress").map(str::to_owned);
    if client_host.is_some() && client_port.is_none() {
        set.warn("clientPortAddress is set but clientPort is not. Add clientPort=2181, or remove the line.");
    }
    Ok((client_port, client_host))
}

/// Leases rest on the session timeouts, which follow from the tick, so none of the three is guessed.
fn tick_ms(set: &Settings) -> Result<u32, ConfigError> {
    let tick_ms = set.count("tickTime", 3000)?;
    if tick_ms == 0 || tick_ms > limits::TICK_MS_MAX {
        return Err(set.error(
            "tickTime",
            format!("tickTime={tick_ms} is not from 1 to {} ms", limits::TICK_MS_MAX),
            "Write the length of a tick in milliseconds, such as tickTime=2000.",
        ));
    }
    Ok(tick_ms)
}

/// The minimum and maximum session timeouts.
fn session_timeouts_ms(set: &Settings, tick_ms: u32) -> Result<(u32, u32), ConfigError> {
    let timeout = |key: &str, ticks: u32| -> Result<u32, ConfigError> {
        match set.number(key, -1)? {
            ..0 => Ok(tick_ms * ticks),
            timeout_ms => Ok(timeout_ms.unsigned_abs()),
        }
    };
    let session_timeout_ms_min = timeout("minSessionTimeout", 2)?;
    let session_timeout_ms_max = timeout("maxSessionTimeout", 20)?;
    if session_timeout_ms_min > session_timeout_ms_max {
        let key =
            if set.text("minSessionTimeout").is_some() { "minSessionTimeout" } else { "maxSessionTimeout" };
        return Err(set.error(
            key,
            format!(
                "minSessionTimeout is {session_timeout_ms_min} ms, more than maxSessionTimeout, which is \
                     {session_timeout_ms_max} ms"
            ),
            format!("Unset, they are 2 and 20 times tickTime={tick_ms}. Set both so that min <= max."),
        ));
    }
    Ok((session_timeout_ms_min, session_timeout_ms_max))
}

fn check_election_algorithm(set: &mut Settings) {
    set.or_warn("electionAlg", 3, |set, key, default| match set.number(key, default)? {
        3 => Ok(3),
        other => Err(ConfigError::new(
            format!("{key}={other} is not supported"),
            "Only 3, fast leader election, exists. Remove the line.",
        )),
    });
}

fn frame_bytes_limit(set: &mut Settings) -> u32 {
    let frame_bytes_limit = set.property_number(
        keys::FRAME_LIMIT,
        limits::FRAME_BYTES_DEFAULT.into(),
        limits::FRAME_BYTES_MIN.into(),
        limits::FRAME_BYTES_MAX.into(),
    ) as u32;
    if set.origin(keys::FRAME_LIMIT).is_some_and(|origin| !origin.is_flag(keys::FRAME_LIMIT)) {
        set.warn(
            "jute.maxbuffer: obeyed here, but Apache ignores it in zoo.cfg and takes it only as \
                 -Djute.maxbuffer in JVMFLAGS; clients have a limit of their own.",
        );
    }
    frame_bytes_limit
}

fn whitelist(set: &mut Settings, member: &MemberKeys) -> Whitelist {
    let whitelist = Whitelist::parse(set.text("4lw.commands.whitelist"), member.read_only_mode);
    let unknown: Vec<String> = whitelist.unknown().map(|word| format!("'{word}'")).collect();
    if !unknown.is_empty() {
        set.warn(format!(
                "4lw.commands.whitelist allows {}, which is not a four-letter command. Write the commands with commas between them and \
                 nothing around them, such as srvr,ruok,mntr.",
                unknown.join(" and ")
            ));
    }
    whitelist
}

/// Apache compares these keys with one exact word.
fn warn_of_ignored_values(set: &mut Settings) {
    for (key, word) in [("forceSync", "no"), ("leaderServes", "no"), ("skipACL", "yes")] {
        if let Some(text) = set.text(key).filter(|text| !["yes", "no"].contains(text)) {
            let notice = format!("{key}={text} has no effect: only {key}={word} changes anything.");
            set.warn(notice);
        }
    }
}

/// Apache's default, which many files spell out, is treated as unset: it is meant for a whole server that processes each
/// connection's requests one at a time.
fn outstanding_limit(set: &mut Settings) -> u32 {
    const APACHE_DEFAULT: u32 = 1000;
    let default = limits::OUTSTANDING_PER_CORE;
    match set.property_u32("globalOutstandingLimit", default.into(), 1) {
        APACHE_DEFAULT => default,
        chosen => chosen,
    }
}

/// Parses `host` as an IP address, with or without brackets; `None` for a host name or an address with a zone.
pub fn literal(host: &str) -> Option<IpAddr> {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    bare.parse().ok().map(|address: IpAddr| address.to_canonical())
}

/// Does `host` stand for all addresses of the machine?
pub fn is_any(host: &str) -> bool {
    literal(host).is_some_and(|address| address.is_unspecified())
}

/// Whether a value was UTF-8 before it was read as ISO 8859-1, or has signs outside ASCII that are no letters.
pub(crate) fn is_misread(value: &str) -> bool {
    let bytes: Result<Vec<u8>, _> = value.chars().map(u8::try_from).collect();
    !value.is_ascii() && bytes.is_ok_and(|bytes| str::from_utf8(&bytes).is_ok())
        || value.chars().any(|char| !char.is_ascii() && !char.is_alphanumeric())
}

/// Names in a warning every setting that will not do what it says.
fn check_treatments(set: &mut Settings) -> Vec<Typo> {
    let (mut warnings, mut typos) = (Vec::new(), Vec::new());
    let idle = set.idle.iter().map(|(setting, way)| (setting, Some(*way)));
    for (setting, idle) in set.all().map(|setting| (setting, None)).chain(idle) {
        let Setting { key, value, treatment, .. } = setting;
        if is_misread(value) || !key.is_ascii() {
            warnings.push(format!(
                "{setting} has letters outside ASCII. Java reads this file as ISO 8859-1; write them as \\uXXXX."
            ));
        }
        if let Some(piece) = properties::not_a_value(value).filter(|_| idle.is_none()) {
            warnings.push(format!("{setting}: {piece} {}.", properties::NOT_MEANT));
            typos.extend(warnings.last().cloned().map(Typo::Value));
        }
        match (treatment, idle) {
            (Some(Treatment::Absent { harmless, .. }), _) if value.eq_ignore_ascii_case(harmless) => {}
            (Some(Treatment::Absent { feature, .. }), _) => {
                warnings.push(format!("{setting} has no effect: zkfast has no {feature}."));
            }
            (Some(Treatment::Moot), _) => {}
            (Some(Treatment::Obeyed), None) if keys::PROTECTING.contains(&key.as_str()) => {
                if value.to_ascii_lowercase().parse::<bool>().is_err() {
                    warnings.push(format!("{setting} means false, as with Apache; write {key}=true."));
                }
            }
            (Some(Treatment::Obeyed), None | Some(Way::Either)) => {}
            (Some(Treatment::Obeyed), Some(Way::Flag)) => warnings.push(format!(
                "{setting} has no effect in a file, as with Apache; put -D{key}={value} into JVMFLAGS."
            )),
            (Some(Treatment::Obeyed), Some(Way::File)) => warnings.push(format!(
                "{setting} has no effect as a flag, as with Apache; write {key}={value} into zoo.cfg."
            )),
            (None, _) => {
                let meant = keys::likely_meant(key);
                let hint = meant.map_or(String::new(), |meant| format!(" Did you mean {meant}?"));
                warnings.push(format!("{setting}: unknown key, it has no effect.{hint}"));
                typos.extend(meant.and(warnings.last().cloned()).map(Typo::Key));
            }
        }
    }
    if set.text("enforce.auth.schemes").is_some() && set.text("enforce.auth.enabled").is_none() {
        warnings.push("enforce.auth.schemes has no effect without enforce.auth.enabled=true.".to_owned());
    }
    set.warnings.extend(warnings);
    typos
}

#[cfg(test)]
mod tests;
