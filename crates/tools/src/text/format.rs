//! The choice between text and JSON, which is the same for every command.

use crate::connection::option_variable;
use clap::{Args, ValueEnum};
use std::{io::Write, sync::LazyLock};

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum ReportFormat {
    Text,
    Json,
}

#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct FormatOption {
    /// How results are printed. [env: ZKFAST_OUTPUT] [default: text]
    #[arg(long, value_name = "FORMAT")]
    output: Option<ReportFormat>,
    /// The same as --output json.
    #[arg(long, overrides_with = "output")]
    json: bool,
}

static IS_JSON_BY_DEFAULT: LazyLock<bool> = LazyLock::new(|| {
    let Some(value) = option_variable("ZKFAST_OUTPUT") else { return false };
    if value != "json" && value != "text" {
        let _ = writeln!(
            std::io::stderr(),
            "zkfast: warning: ZKFAST_OUTPUT is ignored: it is neither text nor json"
        );
    }
    value == "json"
});

impl FormatOption {
    /// Whether the command line itself selects JSON.
    pub(crate) fn names_json(self) -> bool {
        self.json || self.output == Some(ReportFormat::Json)
    }

    pub(crate) fn is_json(self) -> bool {
        self.names_json() || self.output.is_none() && *IS_JSON_BY_DEFAULT
    }
}
