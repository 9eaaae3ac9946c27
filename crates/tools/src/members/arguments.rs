//! The arguments of `zkfast members`.

use crate::{connection::ConnectionOptions, text::format::FormatOption};
use clap::{Args, Subcommand};
use std::path::PathBuf;
use zkfast_wire::{
    ServerId,
    ensemble::{Member, split_secure_port},
};

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum MembersCommand {
    /// Print the committed configuration, and each member's state. Exit code 1 unless all serve.
    List {
        #[command(flatten)]
        access: ClientAccess,
        #[command(flatten)]
        format: FormatOption,
    },
    /// Add servers, or change their ports or roles. A new server that does not run yet becomes an observer.
    Add {
        /// A server line, such as 4=zoo4:2888:3888. It may name a role: :observer or :participant.
        /// If the other lines end with a client port, add ;PORT and quote the line.
        #[arg(value_name = "LINE", required = true, value_parser = server_line)]
        lines: Vec<ServerLine>,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Promote observers that have caught up to voters.
    Promote {
        /// The N of a server.N line.
        #[arg(value_name = "ID", required = true, value_delimiter = ',', value_parser = server_id)]
        ids: Vec<ServerId>,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Remove servers, whether they are running or not.
    Remove {
        /// The N of a server.N line.
        #[arg(value_name = "ID", required = true, value_delimiter = ',', value_parser = server_id)]
        ids: Vec<ServerId>,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Make this stopped server the only voter, after a permanent loss of quorum. Acknowledged writes may be lost.
    Recover(RecoverArguments),
    /// Let a waiting ensemble elect a leader, or a standalone server start without its lost log. Acknowledged
    /// writes may be lost.
    AcceptLoss(LocalMember),
}

/// Where the ensemble is, and how to prove an identity to it.
#[derive(Clone, Debug, Args)]
pub(crate) struct ClientAccess {
    #[command(flatten)]
    pub(super) connection: ConnectionOptions,
    /// Where zookeeper-env.sh and java.env are, which may set CLIENT_JVMFLAGS.
    #[arg(long, value_name = "DIR")]
    pub(super) config: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ChangeOptions {
    #[command(flatten)]
    pub(super) access: ClientAccess,
    #[command(flatten)]
    pub(super) format: FormatOption,
    /// Print what would change, and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Skip this command's own checks, such as that a new voter has caught up. The leader's checks remain.
    #[arg(long)]
    pub(super) force: bool,
    /// How long to wait for a new voter to catch up, and again for the change to be done.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) timeout: u32,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct LocalMember {
    /// The configuration of this server.
    #[arg(value_name = "ZOO_CFG")]
    pub(super) config_file: Option<PathBuf>,
    /// The configuration file, or the directory that contains zoo.cfg.
    #[arg(long, value_name = "ZOO_CFG")]
    pub(super) config: Option<PathBuf>,
    /// Overrides dataDir, as for the server.
    #[arg(long, value_name = "DIR")]
    pub(super) data_dir: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct RecoverArguments {
    #[command(flatten)]
    pub(super) member: LocalMember,
    /// Print this server's last zxid and what would be lost, and stop there.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(super) yes: bool,
    /// Proceed even if another member is running or unreachable, or if this member has diverged.
    #[arg(long)]
    pub(super) force: bool,
}

/// A `server` line as the operator wrote it.
#[derive(Clone, Debug)]
pub(crate) struct ServerLine {
    pub(super) member: Member,
    /// The text after the `=`, which may name a TLS port.
    pub(super) value: String,
    /// Without a role, the command chooses one.
    pub(super) names_role: bool,
}

impl ServerLine {
    /// The argument for the same server, without its plain client port.
    pub(super) fn without_plain_port(&self) -> String {
        let peers = self.value.split(';').next().unwrap_or_default();
        let secure = split_secure_port(&self.value).1.map(|port| format!(";;{port}"));
        format!("{}={peers}{}", self.member.id, secure.unwrap_or_default())
    }
}

pub(super) fn server_line(text: &str) -> Result<ServerLine, String> {
    let form =
        "write ID=HOST:QUORUM_PORT:ELECTION_PORT[:ROLE][;[HOST:]CLIENT_PORT[;[HOST:]TLS_PORT]], in quotes";
    let (id, value) = text.trim().split_once('=').ok_or(form)?;
    // The request separates lines by commas, and the servers store them as Java properties.
    if value.chars().any(|char| !char.is_ascii_graphic() || ",=\\".contains(char)) {
        return Err(format!("{form}, one argument for each server and without blanks"));
    }
    let member = Member::parse(server_id(id)?, split_secure_port(value).0)
        .map_err(|reason| format!("{reason}; {form}"))?;
    let peers = value.split(';').next().unwrap_or_default().to_ascii_lowercase();
    let names_role = member.observer || peers.split('|').any(|address| address.ends_with(":participant"));
    Ok(ServerLine { member, value: value.to_owned(), names_role })
}

fn server_id(text: &str) -> Result<ServerId, String> {
    let number = text.strip_prefix("server.").unwrap_or(text).parse().ok().filter(|id| *id >= 0);
    number.map(ServerId).ok_or_else(|| format!("'{text}' is not the N of a server.N line"))
}
