//! The command line of `zkfast ensemble`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use crate::text::format::FormatOption;

/// What to do with all servers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
pub(super) enum Action {
    /// Install missing files, start the stopped servers, and wait until all serve.
    #[default]
    Start,
    /// Stop all servers. Their data stays.
    Stop,
    /// Show the state of each server.
    Status,
    /// Restart one server after the other, the leader last, and wait for each.
    Restart,
    /// Restart the servers one at a time, and replace the binary on each host.
    Upgrade,
}

/// The ports of a new ensemble.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Ports {
    pub(super) client: u16,
    pub(super) quorum: u16,
    pub(super) election: u16,
    pub(super) admin: u16,
}

#[derive(Clone, Debug, Args)]
#[command(mut_args = with_status_only)]
pub(crate) struct EnsembleArguments {
    /// What to do.
    #[arg(value_enum, default_value_t)]
    pub(super) action: Action,

    /// Hosts to reach over ssh: a file with one [USER@]HOST a line, or names with commas between them. The first is server 1;
    /// 4=HOST gives a host another id, and the next one counts on from there. End a line with 'observer' for a server without a vote.
    /// [default: all servers on this machine]
    #[arg(long, value_name = "FILE")]
    pub(super) hosts: Option<PathBuf>,

    /// How many servers a new ensemble on this machine has. [default: 3]
    #[arg(long, value_name = "N", conflicts_with = "hosts", value_parser = clap::value_parser!(u8).range(2..=9))]
    pub(super) servers: Option<u8>,

    /// Where program, configuration and data are kept; on other hosts relative to the user's home.
    #[arg(long, value_name = "DIR", default_value = "zkfast-ensemble", value_parser = directory)]
    pub(super) dir: String,

    /// With start, restart and upgrade: a line for every zoo.cfg. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    pub(super) set: Vec<(String, String)>,

    /// With start, restart and upgrade: a key to remove from every zoo.cfg. May be repeated.
    #[arg(long, value_name = "KEY", value_parser = key)]
    pub(super) unset: Vec<String>,

    /// Ports of a new ensemble. On this machine they count up from server to server.
    /// [default: 2181,2888,3888,8080; on this machine 2191,2881,3881,8081]
    #[arg(long, value_name = "CLIENT,QUORUM,ELECTION,ADMIN", value_parser = ports)]
    pub(super) ports: Option<Ports>,

    /// With start and upgrade: the program to copy; repeat it for hosts of several architectures.
    /// [default: this one]
    #[arg(long, value_name = "FILE", requires = "hosts")]
    pub(super) program: Vec<PathBuf>,

    /// With start, restart and upgrade: allow an existing zoo.cfg or myid to be changed.
    /// The old file is kept with .previous after its name.
    #[arg(long)]
    pub(super) overwrite: bool,

    /// With start and stop: skip unreachable hosts.
    #[arg(long, requires = "hosts")]
    pub(super) skip_unreachable: bool,

    /// Look at the hosts and show the plan, but change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,

    #[command(flatten)]
    pub(super) format: FormatOption,

    /// A configuration file for ssh, for ports, keys and jump hosts (ssh -F).
    #[arg(long, value_name = "FILE", requires = "hosts")]
    pub(super) ssh_config: Option<PathBuf>,

    /// Seconds that a host may take to reply, and a server to join the others.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) timeout: u32,

    /// With restart and upgrade: seconds to wait after each server's restart, so that its clients can
    /// reconnect.
    #[arg(long, value_name = "SECONDS", default_value_t = 2)]
    pub(super) pause: u32,
}

/// Only `ensemble status` has a JSON form.
fn with_status_only(option: clap::Arg) -> clap::Arg {
    match option.get_id().as_str() {
        "output" => option.help("With status: how results are printed. [env: ZKFAST_OUTPUT] [default: text]"),
        "json" => option.help("With status: the same as --output json"),
        _ => option,
    }
}

fn directory(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.contains(char::is_control) {
        return Err("write a path without control characters");
    }
    Ok(text.to_owned())
}

fn key(text: &str) -> Result<String, &'static str> {
    let key = text.trim();
    if key.is_empty() || !key.chars().all(|char| char.is_ascii_alphanumeric() || "._-".contains(char)) {
        return Err("a key has letters, digits, '.', '_' and '-'");
    }
    if key.starts_with("server.") || key == "dynamicConfigFile" {
        return Err("the members come from --hosts or --servers");
    }
    Ok(key.to_owned())
}

fn setting(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write KEY=VALUE, such as tickTime=1000")?;
    if value.contains(char::is_control) {
        return Err("write the value without control characters");
    }
    Ok((key(name)?, value.trim().to_owned()))
}

fn ports(text: &str) -> Result<Ports, &'static str> {
    // Server N on this machine adds N - 1 to each port, and N is at most 9.
    let port = |word: &str| word.trim().parse().ok().filter(|port| (1..=u16::MAX - 8).contains(port));
    match text.split(',').map(port).collect::<Vec<_>>()[..] {
        [Some(client), Some(quorum), Some(election), Some(admin)] => {
            Ok(Ports { client, quorum, election, admin })
        }
        _ => Err("write four ports up to 65527, such as 2181,2888,3888,8080"),
    }
}
