//! The four-letter commands: their names, the data that they need, and their side effects (rows O43, O72-O87).
//!
//! A *word* is the name of such a command. The connection that reads it calls [`Word::parse`], checks the
//! whitelist, fetches the data given by [`Word::needs`], performs any side effect, writes the text that
//! `zkfast-admin` renders, and closes. It must also answer a client that has already closed its sending side
//! (`nc`, row O124).

use zkfast_wire::OpCode;

macro_rules! words {
    ($($(#[$doc:meta])* $word:ident = $text:literal, $needs:ident;)*) => {
        /// A four-letter command that this server answers.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Word {
            $($(#[$doc])* $word,)*
        }

        impl Word {
            pub const ALL: &'static [Self] = &[$(Self::$word,)*];

            /// The word as sent.
            pub const fn text(self) -> &'static str {
                match self {
                    $(Self::$word => $text,)*
                }
            }

            /// The data that must be in the status snapshot beside the numbers.
            pub const fn needs(self) -> Needs {
                match self {
                    $(Self::$word => Needs::$needs,)*
                }
            }
        }
    };
}

/// Lists that the status snapshot must hold for a word.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Needs {
    /// Only the counters, and no list.
    Numbers,
    /// `connections` of every core.
    Connections,
    /// `watches` of every core.
    Watches,
    /// `connections` of every core, `sessions_dump` of the pipeline.
    Sessions,
    /// `digests` of the pipeline.
    Digests,
}

words! {
    /// Is the process alive?
    Ruok = "ruok", Numbers;
    /// Role, counts and latencies.
    Srvr = "srvr", Numbers;
    /// As `srvr`, with a line for each connection.
    Stat = "stat", Connections;
    /// The configuration in use.
    Conf = "conf", Numbers;
    /// Every metric.
    Mntr = "mntr", Numbers;
    /// Whether the server is read-only.
    Isro = "isro", Numbers;
    /// Version and machine.
    Envi = "envi", Numbers;
    /// Sizes of the data directories.
    Dirs = "dirs", Numbers;
    /// Every connection in full.
    Cons = "cons", Connections;
    /// Resets the statistics of all connections.
    Crst = "crst", Numbers;
    /// Resets the statistics of the server.
    Srst = "srst", Numbers;
    /// Watches, counted.
    Wchs = "wchs", Watches;
    /// Watches by session.
    Wchc = "wchc", Watches;
    /// Watches by path.
    Wchp = "wchp", Watches;
    /// Sessions and ephemerals.
    Dump = "dump", Sessions;
    /// Digests of the tree after some of the last transactions.
    Hash = "hash", Digests;
    /// Returns the trace mask. In Apache it selects what is traced; here it is only stored and reported.
    Gtmk = "gtmk", Numbers;
    /// Sets the trace mask.
    Stmk = "stmk", Numbers;
    /// ClickHouse Keeper's feature flags.
    Ftfl = "ftfl", Numbers;
    /// ClickHouse Keeper's API version.
    Apiv = "apiv", Numbers;
    /// The position in the log, in ClickHouse Keeper's terms.
    Lgif = "lgif", Numbers;
}

impl Word {
    /// The word in the first four bytes of a connection.
    #[inline]
    pub fn parse(bytes: &[u8; 4]) -> Option<Self> {
        Self::ALL.iter().copied().find(|word| word.text().as_bytes() == bytes)
    }

    /// Whether the command resets statistics or sets the trace mask.
    pub const fn has_side_effect(self) -> bool {
        matches!(self, Self::Srst | Self::Crst | Self::Stmk)
    }

    /// Whether the word needs rows, or an action, of each core.
    pub fn needs_cores(self) -> bool {
        self.needs() != Needs::Numbers || self == Self::Crst
    }
}

/// The abbreviation of an operation in the field `lop` of `cons` (`FinalRequestProcessor`).
pub const fn operation_name(op: OpCode) -> &'static str {
    match op {
        OpCode::Ping => "PING",
        OpCode::CreateSession => "SESS",
        OpCode::Multi => "MULT",
        OpCode::MultiRead => "MLTR",
        OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => "CREA",
        OpCode::Delete | OpCode::DeleteContainer => "DELE",
        OpCode::SetData => "SETD",
        OpCode::Reconfig => "RECO",
        OpCode::SetAcl => "SETA",
        OpCode::CloseSession => "CLOS",
        OpCode::Sync => "SYNC",
        OpCode::Check => "CHEC",
        OpCode::Exists => "EXIS",
        OpCode::GetData => "GETD",
        OpCode::SetWatches => "SETW",
        OpCode::SetWatches2 => "STW2",
        OpCode::AddWatch => "ADDW",
        OpCode::GetAcl => "GETA",
        OpCode::GetChildren | OpCode::GetChildren2 => "GETC",
        OpCode::GetAllChildrenNumber => "GETACN",
        OpCode::CheckWatches => "CHKW",
        OpCode::RemoveWatches => "REMW",
        OpCode::WhoAmI => "HOMI",
        OpCode::GetEphemerals => "GETE",
        OpCode::Auth | OpCode::Sasl | OpCode::Error => "NA",
    }
}
