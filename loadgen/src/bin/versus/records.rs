//! The files that a comparison writes besides its tables: the servers' logs, and the measurements as JSON.
//!
//! The logs are outside the data directories, which are deleted before the outcome of a row is known.

use crate::{metered::CostSummary, table::Sample};
use anyhow::Context;
use serde::Serialize;
use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
    sync::Mutex,
};

struct RunRecords {
    logs: PathBuf,
    keeps_logs: bool,
    json: Option<File>,
    row: String,
}

static RECORDS: Mutex<Option<RunRecords>> = Mutex::new(None);

fn with_records<T>(act: impl FnOnce(&mut RunRecords) -> T) -> Option<T> {
    RECORDS.lock().expect("not poisoned").as_mut().map(act)
}

/// Starts the records. Without `logs`, the logs go to a new directory in `parent`.
pub fn open(parent: &Path, logs: Option<&Path>, json: Option<&Path>) -> anyhow::Result<()> {
    let (json, keeps_logs) = (json.map(append_to).transpose()?, logs.is_some());
    let logs = match logs {
        Some(logs) => logs.to_owned(),
        None => tempfile::Builder::new().prefix("versus-logs-").tempdir_in(parent)?.keep(),
    };
    fs::create_dir_all(&logs).with_context(|| format!("cannot create {}", logs.display()))?;
    *RECORDS.lock().expect("not poisoned") = Some(RunRecords { logs, keeps_logs, json, row: String::new() });
    Ok(())
}

pub fn append_to(path: &Path) -> anyhow::Result<File> {
    let file = File::options().create(true).append(true).open(path);
    file.with_context(|| format!("cannot write {}", path.display()))
}

/// Names the row to which the following servers, measurements and errors belong.
pub fn begin(row: &str) {
    with_records(|records| row.clone_into(&mut records.row));
}

/// The log of a server that the current row starts.
pub fn log_of(server: &str, port: u16) -> PathBuf {
    with_records(|records| records.logs.join(format!("{}.{server}.{port}.log", records.row)))
        .expect("the records are open")
}

/// A line in the file of `--json`. `benches/results` reads them.
#[derive(Serialize)]
#[serde(untagged)]
pub enum Record<'a> {
    /// The measurements of a load on both sides.
    Samples { names: [&'a str; 2], samples: &'a [Vec<Sample>; 2], warmups: [String; 2] },
    /// The sum of all measurements of a long row.
    Overall { overall: [CostSummary; 2] },
    /// A line of a row about size.
    Medians {
        #[serde(rename = "what")]
        label: &'a str,
        medians: [f64; 2],
        unit: &'a str,
    },
    /// The start of a latency curve.
    Warmups { warmups: [String; 2] },
    /// A step of a latency curve.
    Step { offered: u64, cells: &'a [String] },
    /// An error after which the run continued.
    Error { error: String },
}

/// Appends a record to the file of `--json`, with the row's id. Its keys are sorted.
pub fn write(record: &Record<'_>) {
    let mut object = serde_json::to_value(record).expect("all keys are strings");
    with_records(|records| {
        object["row"] = records.row.as_str().into();
        object.sort_all_objects();
        if let Some(Err(error)) =
            records.json.as_mut().map(|file| file.write_all(format!("{object}\n").as_bytes()))
        {
            eprintln!("versus: cannot write the file of --json: {error}");
        }
    });
}

/// Prints an error after which the run continues, and keeps the logs.
pub fn report(error: &anyhow::Error) {
    write(&Record::Error { error: format!("{error:#}") });
    with_records(|records| {
        eprintln!("versus: {}: {error:#}", records.row);
        records.keeps_logs = true;
    });
}

/// Deletes the logs of a run without any failure, or else prints where they are.
pub fn close(has_passed: bool) {
    with_records(|records| {
        if has_passed && !records.keeps_logs {
            // Leftover logs do not change the result.
            let _ = fs::remove_dir_all(&records.logs);
        } else {
            eprintln!("The servers' logs are in {}", records.logs.display());
        }
    });
}
