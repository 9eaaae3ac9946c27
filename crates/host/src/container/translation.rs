//! The result of translating a container's variables: the files that the entry point writes, and the flags
//! that the server gets.

use super::{
    assignments::{Assignment, Assignments, SettingForm},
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
    /// The final value of each key.
    pub(super) merged: Assignments,
    /// The variables whose flags the server reads only in the image.
    pub(super) flag_variables: Vec<String>,
}

impl Translation {
    /// The content of a new `zoo.cfg`, with the lines in the order of the official image.
    pub fn zoo_cfg(&self) -> String {
        let official = || Vendor::Official.rows().iter().filter_map(VariableRow::default_line);
        let mut lines: Vec<_> = self.merged.iter().collect();
        lines.sort_by_key(|line| official().take_while(|(key, _)| *key != line.key).count());
        let text = |line: &Assignment| match &line.form {
            SettingForm::Line(text) => Some(format!("{text}\n")),
            _ => None,
        };
        lines.into_iter().filter_map(text).collect()
    }

    /// The value of `ZKFAST_DEFAULT_FLAGS`, which the entry point passes to the server.
    pub fn default_flags(&self) -> String {
        let flag = |one: &Assignment| match &one.form {
            SettingForm::DefaultFlag(name) => Some(format!("-D{name}={} ", one.value)),
            _ => None,
        };
        self.merged.iter().filter_map(flag).collect()
    }

    /// Adds the translated Java flags to `environment`, from which the server reads its flags.
    pub(super) fn add_flags(&self, environment: &mut Environment) {
        // The JAAS file from Bitnami's variables wins over one that a Java flag names.
        if self.merged.get(JAAS_KEY).is_some_and(|flag| matches!(flag.form, SettingForm::DefaultFlag(_))) {
            environment.overridden_flag = Some(JAAS_KEY);
            // A health check does not pass through the entry point.
            if environment.get("ZKFAST_DEFAULT_FLAGS").is_none() && File::open(&self.jaas_file).is_ok() {
                let flag = format!("-D{JAAS_KEY}={}", self.jaas_file.display());
                environment.set("ZKFAST_DEFAULT_FLAGS", flag.into());
            }
        }
        for variable in &self.flag_variables {
            let flag = |one: &Assignment| match &one.form {
                SettingForm::Flag(name) if one.source == *variable => {
                    Some(format!("-D{name}={} ", one.value))
                }
                _ => None,
            };
            let flags: String = self.merged.iter().filter_map(flag).collect();
            // The server warns of other words that may hide flags, such as `@file`.
            let text = environment.get(variable).unwrap_or_default().to_string_lossy();
            let others: Vec<_> = text.split_whitespace().filter(|word| !word.starts_with("-D")).collect();
            let words = flags + &others.join(" ");
            environment.image_flags.push((variable.clone(), words));
        }
    }

    /// Adds the variable or the default behind each setting to its source.
    pub(crate) fn name_origins(&self, values: &mut [EffectiveValue]) {
        for value in values {
            let Some(Assignment { form, source, .. }) = self.merged.get(&value.key) else { continue };
            let (location, rest) =
                value.source.split_at(value.source.find([',', ';']).unwrap_or(value.source.len()));
            value.source = match form {
                SettingForm::Line(_) if location.starts_with("zoo.cfg:") => {
                    format!("{location}, from {source}{rest}")
                }
                SettingForm::DefaultFlag(_) if location.ends_with("ZKFAST_DEFAULT_FLAGS") => {
                    format!("from {source}{rest}")
                }
                _ => continue,
            };
        }
    }
}
