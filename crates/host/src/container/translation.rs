//! The result of a translation: the files that the entry point writes, and the flags that the server gets.

use super::{
    assignments::{Assignment, Assignments, Carrier},
    images::{VariableRow, Vendor},
    logins::ImageLogins,
    remarks::Remarks,
};
use std::{fs::File, path::PathBuf};
use zkfast_config::{Environment, effective::EffectiveValue, sasl::JAAS_KEY};

/// The directories that the entry point prepares for the server.
#[derive(Debug)]
pub struct ServerDirectories {
    /// The directory of the snapshots and of `myid`.
    pub data: PathBuf,
    /// The directory of the transaction log.
    pub logs: PathBuf,
    /// The user and group of Bitnami's or Confluent's image, if the data is in that image's directory.
    pub image_owner: Option<(u32, u32)>,
    /// Whether the server starts without data.
    pub is_empty: bool,
}

/// The configuration that a container's variables and volumes describe.
pub struct Translation {
    /// The entry point must stop if there is a refusal.
    pub remarks: Remarks,
    /// Where `zoo.cfg` is, or will be.
    pub file: PathBuf,
    /// Where the data is, or will be.
    pub directories: ServerDirectories,
    /// The content of `myid`.
    pub server_id: String,
    /// Whether this is the only server, or server 1 of an ensemble.
    pub is_first_server: bool,
    /// The default of `ZKFAST_LOG`.
    pub log_level: Option<String>,
    /// Bitnami's SASL users.
    pub logins: ImageLogins,
    /// Where the JAAS file belongs.
    pub jaas_file: PathBuf,
    /// Whether the user has supplied or edited a file there. The entry point must not change it.
    pub is_jaas_file_mounted: bool,
    pub(super) set: Assignments,
    /// The variables whose flags the server reads only in the image.
    pub(super) flag_variables: Vec<String>,
}

impl Translation {
    /// The content of a new `zoo.cfg`, with the lines in the order of the official image.
    pub fn zoo_cfg(&self) -> String {
        let official = || Vendor::Official.rows().iter().filter_map(VariableRow::default_line);
        let mut lines: Vec<_> = self.set.iter().collect();
        lines.sort_by_key(|line| official().take_while(|(key, _)| *key != line.key).count());
        let text = |line: &Assignment| match &line.carrier {
            Carrier::Line(text) => Some(format!("{text}\n")),
            _ => None,
        };
        lines.into_iter().filter_map(text).collect()
    }

    /// The value of `ZKFAST_DEFAULT_FLAGS`, which the entry point passes to the server.
    pub fn default_flags(&self) -> String {
        let flag = |one: &Assignment| match &one.carrier {
            Carrier::DefaultFlag(name) => Some(format!("-D{name}={} ", one.value)),
            _ => None,
        };
        self.set.iter().filter_map(flag).collect()
    }

    pub(super) fn add_flags(&self, environment: &mut Environment) {
        if self.set.get(JAAS_KEY).is_some_and(|flag| matches!(flag.carrier, Carrier::DefaultFlag(_))) {
            environment.override_flag(JAAS_KEY);
            // A health check does not pass through the entry point.
            if environment.get("ZKFAST_DEFAULT_FLAGS").is_none() && File::open(&self.jaas_file).is_ok() {
                let flag = format!("-D{JAAS_KEY}={}", self.jaas_file.display());
                environment.set("ZKFAST_DEFAULT_FLAGS", flag.into());
            }
        }
        for variable in &self.flag_variables {
            let flag = |one: &Assignment| match &one.carrier {
                Carrier::Flag(name) if one.source == *variable => Some(format!("-D{name}={} ", one.value)),
                _ => None,
            };
            let flags: String = self.set.iter().filter_map(flag).collect();
            // The server warns of other words that may hide flags, such as `@file`.
            let text = environment.get(variable).unwrap_or_default().to_string_lossy();
            let others: Vec<_> = text.split_whitespace().filter(|word| !word.starts_with("-D")).collect();
            let words = flags + &others.join(" ");
            environment.add_image_flags(variable, words);
        }
    }

    /// Adds the variable or the default behind each setting to its source.
    pub(crate) fn name_origins(&self, values: &mut [EffectiveValue]) {
        for value in values {
            let Some(Assignment { carrier, source, .. }) = self.set.get(&value.key) else { continue };
            let (place, rest) =
                value.source.split_at(value.source.find([',', ';']).unwrap_or(value.source.len()));
            value.source = match carrier {
                Carrier::Line(_) if place.starts_with("zoo.cfg:") => format!("{place}, from {source}{rest}"),
                Carrier::DefaultFlag(_) if place.ends_with("ZKFAST_DEFAULT_FLAGS") => {
                    format!("from {source}{rest}")
                }
                _ => continue,
            };
        }
    }
}
