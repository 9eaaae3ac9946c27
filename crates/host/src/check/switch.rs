//! Finds the running Apache ZooKeeper, and reports what a **switch** would change. In a switch, the operator
//! stops Apache and starts zkfast on the same data.

use std::{
    io::ErrorKind,
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    apache_process::{ApacheProcess, listens_on, overlap},
    data,
    diagnosis::Diagnosis,
    switch_ports,
};
use crate::switch::{ApacheVersion, SwitchChange, SwitchFix, SwitchRisk, SwitchSide};
use crate::{
    launch::{address, arguments::Arguments, options::ServeOptions},
    status::cluster::{self, Serving},
    text::{absolute_word, shell_word},
};
use zkfast_config::{JavaFlags, JvmProcess, keys::admin};

pub(super) const TOPIC: &str = "switch";

const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The reply to `conf` has a line for each member.
const REPLY_BYTES_MAX: usize = 64 << 10;

/// The Apache server that zkfast would replace.
pub(super) struct RunningApache {
    /// Its process, or the reason why that cannot be read.
    process: Result<ApacheProcess, String>,
    /// Its client port without TLS.
    address: Option<SocketAddr>,
    version: Option<String>,
    /// Whether it listens where zkfast would accept clients.
    pub(super) holds_client_port: bool,
}

impl RunningApache {
    /// `options` are missing if a start would refuse `config`. `running` is the process that serves its data
    /// directory, if that is known.
    pub(super) fn find(config: &Path, options: Option<&ServeOptions>, running: Option<i32>) -> Option<Self> {
        if running.is_some_and(|pid| !JvmProcess::is_jvm(pid)) {
            return None;
        }
        let ports = options.iter().flat_map(|options| [options.client_address, options.secure_address]);
        let addresses = Vec::from_iter(ports.flatten());
        let process = ApacheProcess::find(config, &addresses, running);
        let address = options.and_then(|options| client_address(options, process.as_ref().ok()));
        let holds_client_port = address.is_some()
            || process.as_ref().is_ok_and(|process| listens_on(&process.listeners, &addresses));
        let mut this = Self { process, address, version: None, holds_client_port };
        // A member without a quorum does not report its version.
        this.version = this.served().map(|served| served.version).or_else(|| this.process()?.version.clone());
        (this.process.is_ok() || this.version.is_some() || running.is_some()).then_some(this)
    }

    pub(super) fn process(&self) -> Option<&ApacheProcess> {
        self.process.as_ref().ok()
    }

    pub(super) fn version(&self) -> Option<ApacheVersion> {
        ApacheVersion::parse(self.version.as_deref()?)
    }

    /// Its current reply to `srvr`, if it serves clients.
    pub(super) fn served(&self) -> Option<Serving> {
        let state = cluster::parse(&self.reply_to("srvr")?);
        state.serving().filter(|served| !served.version.contains("zkfast")).cloned()
    }

    fn reply_to(&self, command: &str) -> Option<String> {
        let socket = TcpStream::connect_timeout(&self.address?, REPLY_TIMEOUT).ok()?;
        zkfast_client::four_letter_command_over(socket, None, command, REPLY_TIMEOUT, REPLY_BYTES_MAX).ok()
    }

    /// A warning if zkfast would write its log to another directory than Apache. zkfast logs to the file
    /// `output`, or else to the journal.
    pub(super) fn changed_log_location(&self, config: &Path, output: Option<&PathBuf>) -> Option<Diagnosis> {
        let process = self.process()?;
        let old = process.directory.join(process.flags.get("zookeeper.log.dir")?).canonicalize().ok()?;
        let (new, fix) = match output {
            Some(file) if file.parent()?.canonicalize().is_ok_and(|dir| dir == old) => return None,
            Some(file) => (
                format!("zkfast start would log to {}", file.display()),
                SwitchFix::EnvironmentLine(format!("ZOO_LOG_DIR={}", absolute_word(&old))),
            ),
            None => (
                "zkfast.service logs to the journal".into(),
                SwitchFix::Advice("Read it with journalctl -u zkfast, and adapt your log collector.".into()),
            ),
        };
        let what = format!("Apache logs to {}, but {new}", old.display());
        Some(finding(SwitchChange { risk: SwitchRisk::Behaviour, what, fix }, config))
    }

    pub(super) fn name(&self) -> String {
        let number = self.version.as_ref().and_then(|version| version.split('-').next());
        let version = number.map(|number| format!(" {number}")).unwrap_or_default();
        format!("Apache ZooKeeper{version}")
    }

    /// Compares Apache with a zkfast that starts with `config`, `flags` and `arguments`. `options` result
    /// from those three.
    pub(super) fn compare(
        &self,
        config: &Path,
        flags: &JavaFlags,
        arguments: &Arguments,
        options: Option<&ServeOptions>,
    ) -> Vec<Diagnosis> {
        let not_checked = |reason: &str| {
            vec![Diagnosis::warning(
                TOPIC,
                format!("the flags, settings and ports of {} were not checked: {reason}", self.name()),
                "Remove that cause and check again, or compare the flags by hand. zkfast does not get the -D \
                 flags of Apache's command line, so authentication that they require would be off.",
            )]
        };
        let process = match &self.process {
            Ok(process) => process,
            Err(reason) => return not_checked(reason),
        };
        let (own, apache) = match (
            SwitchSide::read(config, flags, arguments.data_dir.as_deref()),
            SwitchSide::read_as_apache(&process.config, &process.flags, self.version().unwrap_or_default()),
        ) {
            (Ok(own), Ok(apache)) => (own, apache),
            (Err(error), _) => return not_checked(&format!("cannot read {}: {error}", config.display())),
            (_, Err(error)) => {
                return not_checked(&format!("cannot read {}: {error}", process.config.display()));
            }
        };
        let mut changes = own.changes_from(&apache, &process.directory, self.version.as_deref());
        let mut findings =
            vec![Diagnosis::ok(TOPIC, format!("compared with {}, process {}", self.name(), process.pid))];
        if process.has_newer_config() {
            changes.extend(own.changes_from_overridden_flags(&apache, &process.directory));
            // Apache logs a warning for a command that its whitelist lacks.
            let reply = apache.allows_command("conf").then(|| self.reply_to("conf")).flatten();
            changes.extend(own.changes_from_reply(&apache, &reply.unwrap_or_default()));
            changes.extend(missing_provider(process, &apache));
            let what =
                "Apache's zoo.cfg has changed since its start, so Apache may not use every line of it yet";
            let fix = "If the changes are more than this command's fixes, restart Apache and check again.";
            findings.push(Diagnosis::unknown(TOPIC, what, fix));
        }
        changes.extend(
            options.iter().flat_map(|options| switch_ports::changes(&process.listeners, options, &own)),
        );
        findings.extend(changes.into_iter().map(|change| finding(change, config)));
        findings
    }
}

/// The address at which Apache serves on zkfast's plain client port. Without its process, a port in use
/// counts only if the data directory has a snapshot.
fn client_address(options: &ServeOptions, process: Option<&ApacheProcess>) -> Option<SocketAddr> {
    let mut address = options.client_address?;
    match process {
        Some(process) => address = *process.listeners.iter().find(|held| overlap(**held, address))?,
        None => {
            data::dirs(&options.cfg).snapshots().ok()?.first()?;
            address::listen(address, 1).err().filter(|error| error.kind() == ErrorKind::AddrInUse)?;
        }
    }
    Some(address::reachable(address))
}

/// The error for a metrics provider that was added to Apache's file for zkfast's sake.
fn missing_provider(process: &ApacheProcess, apache: &SwitchSide) -> Option<SwitchChange> {
    let class = apache.text(admin::HAS_PROMETHEUS.name).filter(|class| class.contains("Prometheus"))?;
    let what =
        format!("Apache's zoo.cfg names {class}, which its class path lacks, so Apache cannot start again");
    let advice =
        "Add the provider's jars to Apache, or give zkfast a copy of zoo.cfg, and keep the line only there.";
    let port = apache.text(admin::METRICS_PORT.name).unwrap_or("7000");
    let has_provider =
        process.has_jar("prometheus") || process.listeners.iter().any(|held| held.port().to_string() == port);
    (!has_provider).then(|| SwitchChange::advised(SwitchRisk::AccessOrData, what, advice))
}

fn finding(SwitchChange { risk, what, fix }: SwitchChange, config: &Path) -> Diagnosis {
    // The file may lack its last newline.
    let append = |line: &str, file: &Path| {
        format!(
            "To keep Apache's behaviour, run: printf '\\n%s\\n' {} >> {}",
            shell_word(line),
            absolute_word(file)
        )
    };
    let fix = match fix {
        SwitchFix::ConfigLine(line) => append(&line, config),
        SwitchFix::EnvironmentLine(line) => append(&line, &config.with_file_name("java.env")),
        SwitchFix::Advice(advice) => advice,
    };
    match risk {
        SwitchRisk::Usual => Diagnosis::ok(TOPIC, what),
        SwitchRisk::Behaviour => Diagnosis::warning(TOPIC, what, fix),
        SwitchRisk::AccessOrData => Diagnosis::error(TOPIC, what, fix),
    }
}
