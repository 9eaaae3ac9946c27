//! Decides which files `zkfast ensemble` writes on each host, or why it must not change that host. The input
//! is the result of `survey.rs`; this file accesses no host.

use zkfast_wire::Ensemble;

use super::{
    arguments::{Action, EnsembleArguments},
    program::{self, Program},
    servers::Server,
    survey::{Data, Installed},
    zoo_cfg,
};
use crate::installation::config_text::{self, ConfigText};
use zkfast_config::{Member, keys::guard::protecting_switches, zoo_cfg::is_wildcard};
use zkfast_host::{status::cluster::State, text::shell_word};

/// The files in `conf` that give a server its Java flags. These can require logins or TLS.
const FLAG_SCRIPTS: [&str; 2] = ["java.env", "zookeeper-env.sh"];

/// A server, and the results of the survey of its host.
#[derive(Clone, Debug)]
pub(super) struct Host {
    pub(super) server: Server,
    pub(super) installed: Installed,
    pub(super) data: Data,
    pub(super) state: State,
}

impl Host {
    /// Whether something listens on its client port.
    pub(super) fn is_running(&self) -> bool {
        !matches!(self.state, State::Down(_))
    }

    fn is_in_use(&self) -> bool {
        self.data.exists || self.is_running()
    }

    fn config_path(&self) -> String {
        format!("{}/conf/zoo.cfg", self.installed.dir)
    }

    /// Refuses a directory that seems to have been moved or copied.
    fn check_data_dir(&self) -> Result<(), String> {
        if self.data.has_unused_data_dir && self.installed.config.is_some() {
            return Err(format!(
                "{} has dataDir={}, but there is also {}/data. If this directory was moved or copied, \
                 correct dataDir. Otherwise move the unused directory away",
                self.config_path(),
                self.data.dir,
                self.installed.dir
            ));
        }
        Ok(())
    }
}

/// What a plan does with one file of a host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FileStep {
    Keep,
    Create,
    Replace,
}

/// The files that one host gets.
#[derive(Clone, Debug)]
pub(super) struct HostPlan<'a> {
    pub(super) host: &'a Host,
    pub(super) program: Option<&'a Program>,
    /// The zoo.cfg that the host will have.
    pub(super) config: ConfigText,
    pub(super) writes_config: bool,
    /// Whether only its owner may read a new zoo.cfg. That is so if it is so on any other host.
    pub(super) is_config_private: bool,
    pub(super) writes_id: bool,
}

impl HostPlan<'_> {
    /// The steps, as the printed plan names them.
    pub(super) fn steps(&self) -> Vec<&'static str> {
        let Host { installed, data, .. } = self.host;
        let steps = [
            (self.program.is_some(), installed.checksum.is_some(), "copy the program", "replace the program"),
            (self.writes_config, installed.config.is_some(), "write zoo.cfg", "change zoo.cfg"),
            (self.writes_id, data.my_id.is_some(), "write myid", "replace myid"),
        ];
        let needed = steps.into_iter().filter(|(is_needed, ..)| *is_needed);
        needed.map(|(_, exists, create, replace)| if exists { replace } else { create }).collect()
    }
}

/// The zoo.cfg of `server` after `--unset` and `--set`, before its member lines are updated. A host without a
/// zoo.cfg gets a copy from the installation `sibling`, so that a replaced host has the settings of the
/// others.
pub(super) fn base_config(
    arguments: &EnsembleArguments,
    server: &Server,
    installed: &Installed,
    sibling: Option<&Installed>,
) -> ConfigText {
    let own_data = format!("{}/data", installed.dir);
    let mut config = match (
        &installed.config,
        sibling.and_then(|sibling| Some((sibling.config.clone()?, &sibling.dir))),
    ) {
        (Some(own), _) => own.clone(),
        (None, Some((mut copy, its_dir))) => {
            if server.ssh.is_none() || copy.get("dataDir") == Some(format!("{its_dir}/data")) {
                copy.set("dataDir", &own_data);
            }
            if server.ssh.is_none() {
                copy.set("admin.serverPort", &zoo_cfg::ports_of(server, arguments.ports).admin.to_string());
            }
            copy
        }
        (None, None) => zoo_cfg::template(server, arguments.ports),
    };
    for key in &arguments.unset {
        config.unset(key);
    }
    for (key, value) in &arguments.set {
        config.set(key, value);
    }
    if config.get("dataDir").is_none() {
        config.set("dataDir", &own_data);
    }
    config
}

/// Plans each host's changes, with knowledge of all hosts.
pub(super) struct Planner<'a> {
    arguments: &'a EnsembleArguments,
    programs: &'a [Program],
    hosts: &'a [Host],
    /// The members according to the host list and `--ports`.
    listed: Ensemble,
}

impl<'a> Planner<'a> {
    pub(super) fn new(
        arguments: &'a EnsembleArguments,
        programs: &'a [Program],
        servers: &[Server],
        hosts: &'a [Host],
    ) -> Self {
        Self { arguments, programs, hosts, listed: zoo_cfg::new_members(servers, arguments.ports) }
    }

    /// The membership to use. An installed one wins if it has the servers of the host list, because it also
    /// has their ports, roles and weights.
    pub(super) fn members(&self) -> &Ensemble {
        let all = self.hosts.iter().map(|host| &host.data.members);
        config_text::newest(all.filter(|members| self.is_listed(members))).unwrap_or(&self.listed)
    }

    /// Whether `members` are exactly the servers of the host list.
    fn is_listed(&self, members: &Ensemble) -> bool {
        let is_same = |(line, listed): (&Member, &Member)| {
            let wanted = &listed.addresses[0];
            let has_address = line.addresses.iter().any(|address| {
                let has_ports = (address.quorum_port, address.election_port)
                    == (wanted.quorum_port, wanted.election_port);
                (address.host.eq_ignore_ascii_case(&wanted.host) || is_wildcard(&address.host))
                    && (has_ports || self.arguments.ports.is_none())
            });
            // A host without a role in the list keeps its installed role.
            line.id == listed.id && has_address && (line.observer || !listed.observer)
        };
        members.members.len() == self.listed.members.len()
            && members.members.iter().zip(&self.listed.members).all(is_same)
    }

    /// The changes for `host`. The error explains why the host must not be changed, and what to do.
    pub(super) fn plan_host(&self, host: &'a Host) -> Result<HostPlan<'a>, String> {
        host.check_data_dir()?;
        self.check_list_is_current(host)?;
        let config = self.wanted_config(host)?;
        let id_step = self.id_step(host)?;
        let config_step = self.config_step(host, &config)?;
        let program = self.program_to_copy(host)?;
        self.check_flag_files(host)?;
        self.check_protections(host, &config)?;
        let is_config_private = self.hosts.iter().any(|other| other.installed.is_config_private);

        let writes_id = id_step != FileStep::Keep;
        let writes_config = config_step != FileStep::Keep;
        if host.data.exists {
            assert_eq!(id_step, FileStep::Keep, "a server with data keeps its id");
        }
        if [id_step, config_step].contains(&FileStep::Replace) {
            assert!(self.arguments.overwrite, "only --overwrite replaces myid or zoo.cfg");
        }
        Ok(HostPlan { host, program, config, writes_config, is_config_private, writes_id })
    }

    /// Refuses to set up a server without the Java flags of the others. They are not copied unasked, because
    /// they may name keys and paths that belong to one host.
    fn check_flag_files(&self, host: &Host) -> Result<(), String> {
        if host.installed.config.is_some() && host.is_in_use() {
            return Ok(());
        }
        let is_missing = |name: &&String| {
            FLAG_SCRIPTS.contains(&name.as_str()) && !host.installed.flag_files.contains(name)
        };
        let donor = self
            .hosts
            .iter()
            .find_map(|other| Some((other, other.installed.flag_files.iter().find(is_missing)?)));
        let Some((other, name)) = donor else { return Ok(()) };
        let [source, target] = [other, host].map(|host| shell_word(&format!("{}/conf", host.installed.dir)));
        // One last line, because a login shell may print a greeting.
        let pack =
            format!("tar -C {source} -chf - -- {} | base64 -w 0", other.installed.flag_files.join(" "));
        let unpack =
            format!("mkdir -p {target} && tail -n 1 | base64 -d | tar -C {target} --skip-old-files -xpf -");
        Err(format!(
            "it has no conf/{name}, but {} has one. Without those flags it could admit clients that the others \
             refuse. Give it that file and the files that it names, and repeat this command. To copy them, \
             run: {} | {}",
            other.server,
            self.command_on(other, &pack),
            self.command_on(host, &unpack)
        ))
    }

    /// Refuses to start a server without a protection that another server has from its Java flags.
    fn check_protections(&self, host: &Host, config: &ConfigText) -> Result<(), String> {
        let has_flag = |host: &Host, key: &str| host.installed.enabled_flags.iter().any(|flag| flag == key);
        let has_line = |key| config.get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let missing = protecting_switches()
            .filter(|key| !host.is_running() && !has_flag(host, key) && !has_line(key))
            .find_map(|key| Some((key, self.hosts.iter().find(|other| has_flag(other, key))?)));
        missing.map_or(Ok(()), |(key, other)| {
            Err(format!(
                "it would start without -Dzookeeper.{key}=true, which protects {}. Add that server's flags to \
                 {}/conf/java.env, and repeat this command",
                other.server, host.installed.dir
            ))
        })
    }

    /// A command line for the operator's shell that runs `script` on `host`.
    fn command_on(&self, host: &Host, script: &str) -> String {
        let Some(destination) = &host.server.ssh else { return format!("({script})") };
        let file = self.arguments.ssh_config.as_ref();
        let option = file.map(|file| format!(" -F {}", shell_word(&file.to_string_lossy())));
        format!("ssh{} {destination} {}", option.unwrap_or_default(), shell_word(script))
    }

    /// Refuses a host list that a reconfiguration has outdated.
    fn check_list_is_current(&self, host: &Host) -> Result<(), String> {
        if let Some(newest) = config_text::newest(self.hosts.iter().map(|host| &host.data.members))
            && newest.version > self.members().version.max(host.data.members.version)
        {
            return Err(format!(
                "the members were changed (configuration {:x}), and are no longer those that were asked for. \
                 zkfast members list shows them",
                newest.version
            ));
        }
        Ok(())
    }

    /// The zoo.cfg that `host` should have. Refuses to change the members of a server in use.
    fn wanted_config(&self, host: &Host) -> Result<ConfigText, String> {
        let Host { server, installed, data, .. } = host;
        let sibling = self.hosts.iter().map(|host| &host.installed).find(|other| other.config.is_some());
        let mut config = base_config(self.arguments, server, installed, sibling);
        let current = &data.members;
        // A server that was down during a reconfiguration gets the new members from the others.
        let has_missed_change =
            data.exists && !current.members.is_empty() && current.version < self.members().version;
        if self.is_listed(current) || self.is_listed(&config.members()) || has_missed_change {
            return Ok(config);
        }
        if installed.config.is_some() && host.is_in_use() {
            let lines: Vec<_> =
                current.members.iter().map(|member| format!("server.{}={member}", member.id)).collect();
            return Err(format!(
                "{} has other members or ports than were asked for ({}), and the server is in use. List the \
                 hosts as they are there, or choose another --dir. This command does not change the members \
                 of an ensemble; zkfast members does",
                host.config_path(),
                if lines.is_empty() { "none".to_owned() } else { lines.join(", ") }
            ));
        }
        let (mut wanted, in_file) = (self.members().clone(), config.members());
        // A host list cannot name TLS ports, so servers keep those that the file gives them.
        for line in wanted.members.iter_mut().filter(|line| line.secure.is_none()) {
            line.secure = in_file.member(line.id).and_then(|line| line.secure.clone());
        }
        config.set_members(&wanted);
        Ok(config)
    }

    fn id_step(&self, host: &Host) -> Result<FileStep, String> {
        let Host { server, data, .. } = host;
        let dir = &data.dir;
        match &data.my_id {
            Some(id) if id.parse() == Ok(server.id.0) => Ok(FileStep::Keep),
            Some(id) if host.is_in_use() => Err(format!(
                "{dir}/myid says '{id}', and the server is in use. List the hosts in the order of their ids"
            )),
            Some(id) if !self.arguments.overwrite => Err(format!(
                "{dir}/myid says '{id}'. List the hosts in the order of their ids, or add --overwrite"
            )),
            Some(_) => Ok(FileStep::Replace),
            None if data.exists => Err(format!(
                "{dir} has data, but no myid. Move the data aside; or, if it is this server's, write {} into \
                 myid there",
                server.id
            )),
            None => Ok(FileStep::Create),
        }
    }

    fn config_step(&self, host: &Host, wanted: &ConfigText) -> Result<FileStep, String> {
        let Some(old) = &host.installed.config else { return Ok(FileStep::Create) };
        if old == wanted {
            return Ok(FileStep::Keep);
        }
        let file = host.config_path();
        let moves = |key: &&str| old.get(key) != wanted.get(key) && old.get("dataDir").is_some();
        if let Some(key) = ["dataDir", "dataLogDir"].into_iter().find(moves) {
            return Err(format!(
                "{file} has another {key}, and this command moves no data. Stop the server, move its files, \
                 and edit that line"
            ));
        }
        if host.is_running() && self.arguments.action == Action::Start {
            return Err(format!("it runs, and {file} would change. Use zkfast ensemble restart --overwrite"));
        }
        if !self.arguments.overwrite {
            return Err(format!(
                "{file} would change. Add --overwrite, with --dry-run to see the new one first"
            ));
        }
        Ok(FileStep::Replace)
    }

    /// Only a remote host gets a program, and only an upgrade replaces one.
    fn program_to_copy(&self, host: &Host) -> Result<Option<&'a Program>, String> {
        let checksum = host.installed.checksum.as_ref();
        let keeps_program = checksum.is_some() && self.arguments.action != Action::Upgrade;
        if host.server.ssh.is_none() || keeps_program {
            return Ok(None);
        }
        let program = program::choose(self.programs, &host.installed.system)?;
        Ok((checksum != Some(&program.checksum)).then_some(program))
    }
}
