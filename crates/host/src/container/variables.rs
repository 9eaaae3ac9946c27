//! Finds the container variables that the user has set, and the row for each in the tables of `images`. With
//! `NAME_FILE`, the value of `NAME` is read from a file.

use super::{
    access,
    filesystem::ContainerFiles,
    images::{Meaning, VariableRow, Vendor},
    remarks::Remarks,
};
use zkfast_config::Environment;
use zkfast_text::encoding;

/// A variable that is set, and that at least one image knows.
#[derive(Clone)]
pub(super) struct SetVariable {
    /// As the user wrote it, which may include `_FILE`.
    pub(super) name: String,
    pub(super) value: String,
    pub(super) row: &'static VariableRow,
    /// The images that read it.
    pub(super) vendors: Vec<Vendor>,
}

impl SetVariable {
    /// The value as yes or no. In a Compose file's list form, quotes become a part of the value.
    pub(super) fn switch(&self) -> Option<bool> {
        match &*self.value.trim_matches(['"', '\'']).to_ascii_lowercase() {
            "yes" | "true" | "1" => Some(true),
            "no" | "false" | "0" => Some(false),
            _ => None,
        }
    }
}

pub(super) struct SetVariables {
    /// In the order in which they apply.
    known: Vec<SetVariable>,
    /// The names and values of the variables that begin with `ZOO_` or `ZOOKEEPER_`, and that no image reads.
    pub(super) unknown: Vec<(String, String)>,
}

impl SetVariables {
    pub(super) fn read(environment: &Environment, files: &ContainerFiles, remarks: &mut Remarks) -> Self {
        let (mut found, mut unknown) = (Vec::new(), Vec::new());
        for (name, value) in environment.texts() {
            // `JVMFLAGS` has a row only for `JVMFLAGS_FILE`. The server reads the variable itself.
            if value.is_empty() || name == "JVMFLAGS" || is_service_link(name, &value) {
                continue;
            }
            let base_name = name.strip_suffix("_FILE").filter(|plain| rows_of(plain).next().is_some());
            let rows: Vec<_> = rows_of(base_name.unwrap_or(name)).collect();
            let Some(&(position, vendor, row)) = rows.first() else {
                if name.starts_with("ZOO_") || name.starts_with("ZOOKEEPER_") {
                    warn_of_unknown(name, remarks);
                    unknown.push((name.to_owned(), value.trim_ascii().to_owned()));
                }
                continue;
            };
            let value = match base_name.map(|_| files.read(&value)) {
                None => value,
                Some(Ok(bytes)) => encoding::text(&bytes).to_string(),
                Some(Err(error)) => {
                    remarks.refuse(format!(
                        "cannot read the file in {name}: {error}. Check its mount and owner."
                    ));
                    continue;
                }
            };
            let value = value.trim_ascii().to_owned();
            // The Dockerfile has set these values, so they do not show what the user wants.
            let is_preset = vendor == Vendor::Official && row.default == Some(&value);
            // With a blank ZOO_SERVERS, the official image writes no server line.
            if is_preset || value.is_empty() && row.meaning != Meaning::Servers {
                continue;
            }
            let mut vendors: Vec<_> = rows.iter().map(|(_, vendor, _)| *vendor).collect();
            if row.name == Some("ZOO_SERVERS") {
                let has_lines = value.is_empty() || value.contains('=');
                vendors = vec![if has_lines { Vendor::Official } else { Vendor::Bitnami }];
            }
            // The variables apply in the order of the tables, and `ZOO_CFG_EXTRA` last.
            let order = (row.meaning == Meaning::Lines, position, base_name.is_some());
            found.push((order, SetVariable { name: name.to_owned(), value, row, vendors }));
        }
        found.sort_by_key(|(order, _)| *order);
        let mut variables: Vec<_> = found.into_iter().map(|(_, variable)| variable).collect();
        // `NAME_FILE` replaces `NAME`.
        variables.retain(|variable| environment.get(&format!("{}_FILE", variable.name)).is_none());
        Self { known: variables, unknown }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &SetVariable> {
        self.known.iter()
    }

    /// The variables whose rows have this meaning.
    pub(super) fn with_meaning(&self, meaning: Meaning) -> impl Iterator<Item = &SetVariable> {
        self.iter().filter(move |variable| variable.row.meaning == meaning)
    }

    /// The variable of the row with this name.
    pub(super) fn get(&self, name: &str) -> Option<&SetVariable> {
        self.iter().find(|variable| variable.row.name == Some(name))
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.get(name).and_then(SetVariable::switch) == Some(true)
    }

    /// Whether `ZOO_SERVERS` is set in the official image's syntax.
    pub(super) fn has_official_server_list(&self) -> bool {
        self.get("ZOO_SERVERS").is_some_and(|list| list.vendors == [Vendor::Official])
    }

    /// A variable that only this image reads.
    pub(super) fn exclusive_to(&self, vendor: Vendor) -> Option<&SetVariable> {
        let identifies_image = |variable: &&SetVariable| match variable.row.meaning {
            // People set these for any image.
            Meaning::LogLevel | Meaning::Ignored(_) | Meaning::Untranslated => false,
            // The entry point exports ZOO_DATA_DIR, and the server must make the same choice.
            _ => variable.name != "ZOO_DATA_DIR",
        };
        self.iter().filter(identifies_image).find(|variable| variable.vendors == [vendor])
    }
}

/// The rows for the variable `name`: the position of each among all rows, its image, and the row.
fn rows_of(name: &str) -> impl Iterator<Item = (usize, Vendor, &'static VariableRow)> {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|byte| *byte != b'_')
    }
    let rows = Vendor::ALL.into_iter().flat_map(|vendor| vendor.rows().iter().map(move |row| (vendor, row)));
    rows.enumerate().filter_map(move |(position, (vendor, row))| {
        let known = row.name?;
        let matches = match row.meaning {
            Meaning::KeyInName => name.starts_with(known) && name != "ZOO_CFG_EXTRA",
            // People split the words of Confluent's names in many ways.
            Meaning::Key(_) if name.starts_with("ZOOKEEPER_") => letters(name).eq(letters(known)),
            _ => name == known,
        };
        matches.then_some((position, vendor, row))
    })
}

/// Kubernetes and Docker's links set such variables for a service with a name such as `zookeeper`.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_url = value.starts_with("tcp://") || value.starts_with("udp://");
    let has_port_number =
        name.split("_PORT_").skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
    is_url || has_port_number || name.contains("_SERVICE_HOST") || name.contains("_SERVICE_PORT")
}

fn warn_of_unknown(name: &str, remarks: &mut Remarks) {
    let consequence = if access::suggests_access(name) { ", so it restricts no access" } else { "" };
    let reason = format!("no ZooKeeper image reads it{consequence}. Put lines of zoo.cfg into ZOO_CFG_EXTRA");
    remarks.ignore(name, reason);
}
