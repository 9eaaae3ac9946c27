//! The command lines of `backup` and `restore`.

use crate::{
    connection::ConnectionOptions,
    files::point::{self, HistoryPoint},
    text::format::FormatOption,
};
use clap::{ArgGroup, Args};
use std::path::PathBuf;
use zkfast_wire::{Epoch, Zxid};

#[derive(Clone, Debug, Args)]
#[command(mut_args = crate::connection::offer_admin_server)]
pub(crate) struct BackupArguments {
    /// The file to write, or - for standard output.
    pub(crate) backup: PathBuf,
    #[command(flatten)]
    pub(crate) connection: ConnectionOptions,
    /// Keep appending committed transactions until SIGTERM or SIGINT. An existing backup is continued.
    #[arg(long)]
    pub(crate) follow: bool,
    /// Read from a data directory instead of a running server. Pass the directory or its zoo.cfg.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["server", "follow", "admin_server", "digest_file", "ca", "cert"])]
    pub(crate) from: Option<PathBuf>,
    /// With --from: dataLogDir, if the logs are not in the data directory.
    #[arg(long, value_name = "DIR", requires = "from")]
    pub(crate) data_log_dir: Option<PathBuf>,
    /// With --from: start at the oldest snapshot from which the logs are complete, so that earlier states can be restored.
    #[arg(long, requires = "from")]
    pub(crate) history: bool,
    /// With --from: no effect. The backup always has the whole log.
    #[arg(long, requires = "from")]
    whole_log: bool,
    /// With --from: if acknowledged writes are damaged or missing, back up the rest and exit with 3.
    #[arg(long, requires = "from")]
    pub(crate) salvage: bool,
    /// Replace the file if it exists, once the new backup is complete. A backup with newer or unrelated data
    /// is kept.
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) format: FormatOption,
}

#[derive(Clone, Debug, Args)]
#[command(group = ArgGroup::new("target").required(true).args(["config", "data_dir", "out"]))]
pub(crate) struct RestoreArguments {
    /// A backup, or a snapshot such as the AdminServer's command `snapshot` sends; - for standard input.
    pub(crate) backup: PathBuf,
    /// Restore into the dataDir and dataLogDir of this configuration. May be repeated.
    #[arg(long, value_name = "ZOO_CFG")]
    pub(crate) config: Vec<PathBuf>,
    /// Restore into this data directory. May be repeated.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Vec<PathBuf>,
    /// Create DIR/ID, a data directory with its myid, for each of --servers.
    #[arg(long, value_name = "DIR", requires = "servers")]
    pub(crate) out: Option<PathBuf>,
    /// The ids of the servers for --out, such as 1,2,3.
    #[arg(long, value_name = "IDS", value_delimiter = ',', requires = "out", conflicts_with_all = ["config", "data_dir"])]
    pub(crate) servers: Vec<u32>,
    /// Stop after this zxid (0x100000007) or time (2026-03-01T14:05:00Z). [default: the end of the backup]
    #[arg(long, value_name = "POINT", value_parser = point::parse)]
    pub(crate) until: Option<HistoryPoint>,
    /// Stop just before this transaction.
    #[arg(long, value_name = "ZXID", value_parser = point::zxid, conflicts_with = "until")]
    pub(crate) before: Option<Zxid>,
    /// The epoch of the restored state, the same on all servers. [default: more than 1000 above the backup's]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(1..Epoch::LAST.0))]
    pub(crate) epoch: Option<i64>,
    /// Use the part of a backup that lies before its damage, or a tree that does not match its digests, and
    /// exit with 3.
    #[arg(long)]
    pub(crate) salvage: bool,
    /// Discard the membership that reconfigurations have set, so that only zoo.cfg applies. Use it on all servers or none.
    #[arg(long)]
    pub(crate) new_members: bool,
    /// Move existing data to version-2/before-restore-N.
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) format: FormatOption,
}
