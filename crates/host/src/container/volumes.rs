//! Chooses a container's data and log directories. zkfast's image replaces the official one, Bitnami's and
//! Confluent's, so the data may be where any of them keeps it. Existing files decide, so no variable makes a
//! server start empty beside its data. The chosen image (see `choice.rs`) matters only for a new server.

use super::{
    assignments::{Assignment, Assignments},
    choice::ImageChoice,
    filesystem::ContainerFiles,
    images::Vendor::{self, Bitnami, Confluent, Official},
    remarks::Remarks,
};
use std::path::Path;
use zkfast_config::Environment;

pub(super) const DATA: &str = "dataDir";
pub(super) const LOGS: &str = "dataLogDir";

/// The directories, empty in our image, in which users of the other images mount their volumes.
const BITNAMI_ROOT: &str = "/bitnami";
const CONFLUENT_ROOT: &str = "/var/lib/zookeeper";

/// The user and group of the other image whose volume contains `dir`.
pub(super) fn image_owner(dir: &str) -> Option<(u32, u32)> {
    let owners = [(BITNAMI_ROOT, (1001, 0)), (CONFLUENT_ROOT, (1000, 1000))];
    owners.into_iter().find(|(root, _)| Path::new(dir).starts_with(root)).map(|(_, owner)| owner)
}

/// The image's default for `dataDir` or `dataLogDir`.
pub(super) fn default_dir(vendor: Vendor, key: &str) -> &'static str {
    vendor.default_for(key).expect("each table has both directories")
}

fn is_same(one: &str, other: &str) -> bool {
    Path::new(one) == Path::new(other)
}

/// Whether no variable has set this directory.
const fn is_default(dir: &Assignment) -> bool {
    dir.vendors.is_empty()
}

pub(super) struct VolumeSearch<'a> {
    pub(super) environment: &'a Environment,
    pub(super) files: &'a ContainerFiles,
    pub(super) choice: &'a ImageChoice,
}

impl VolumeSearch<'_> {
    pub(super) fn set_directories(&self, merged: &mut Assignments, remarks: &mut Remarks) {
        let default = || Assignment::from_table(self.data_vendor(remarks), DATA);
        let data = merged.get(DATA).cloned().unwrap_or_else(default);
        let logs = self.logs(&data, merged.get(LOGS), remarks);
        if let Some(old) = self.data_left_behind(&data.value, &logs.value) {
            let Assignment { value, source, .. } = &data;
            let fix = if is_default(&data) {
                "Set ZOO_DATA_DIR and ZOO_DATA_LOG_DIR to the directories with the data".to_owned()
            } else {
                format!("Remove the setting from {source}")
            };
            remarks.refuse(format!(
                "the server would start empty in {value}, although {old} has data. {fix}, or unmount {old}."
            ));
        }
        if image_owner(&data.value).is_some() {
            self.check_log(&data.value, &logs.value, remarks);
        }
        merged.put(data);
        merged.put(logs);
    }

    /// The image whose data directory is used if no variable names one.
    fn data_vendor(&self, remarks: &mut Remarks) -> Vendor {
        let has_data = |vendor: &Vendor| self.files.has_data(default_dir(*vendor, DATA));
        let used: Vec<_> = Vendor::ALL.into_iter().filter(has_data).collect();
        match used[..] {
            [] => {
                // Apache 3.4 has no snapshot until its first log is long.
                let with_logs =
                    Vendor::ALL.into_iter().find(|vendor| self.files.has_logs(default_dir(*vendor, LOGS)));
                let mut preferred = self.choice.candidates.iter().copied().chain(Vendor::ALL);
                return with_logs
                    .or_else(|| preferred.find(|vendor| self.has_usable_volume(*vendor)))
                    .unwrap_or(Official);
            }
            [_] => {}
            // Version 0.2.0 used /data whatever else was mounted, so that directory has the newest data.
            [Official, other, ..] => {
                let other = default_dir(other, DATA);
                remarks.warn(format!("using the data in /data. To use {other}, set ZOO_DATA_DIR={other}."));
            }
            [one, other, ..] => {
                let (one, other) = (default_dir(one, DATA), default_dir(other, DATA));
                remarks.refuse(format!("both {one} and {other} have data. Set ZOO_DATA_DIR to one of them."));
            }
        }
        used[0]
    }

    /// Whether a new server can keep its data on a volume in this image's data directory.
    fn has_usable_volume(&self, vendor: Vendor) -> bool {
        let (files, dir) = (self.files, default_dir(vendor, DATA));
        let is_candidate = self.choice.candidates.contains(&vendor);
        let has_volume = match vendor {
            Official => files.is_persistent(dir),
            Bitnami => files.has_volume(BITNAMI_ROOT),
            Confluent => files.is_dir(dir) || is_candidate && files.has_volume(CONFLUENT_ROOT),
        };
        has_volume && (vendor == self.choice.vendor || files.is_writable(dir))
    }

    /// The first of the possible log directories that has logs, or else the first.
    fn logs(&self, data: &Assignment, named: Option<&Assignment>, remarks: &mut Remarks) -> Assignment {
        let mut possible = self.possible_logs(data, named);
        // If a variable names an empty data directory, logs elsewhere belong to other data.
        let may_have_logs = self.files.has_data(&data.value) || is_default(data);
        let used = possible.iter().position(|logs| may_have_logs && self.files.has_logs(&logs.value));
        let logs = possible.swap_remove(used.unwrap_or(0));
        if let Some(named) = named.filter(|named| !is_same(&named.value, &logs.value)) {
            named.ignore(&format!("the transaction log is in {}", logs.value), remarks);
        }
        logs
    }

    /// The directories that may have the log for `data`, the most likely first:
    /// 1. `named`, an explicit `dataLogDir`, or else /datalog if ZOO_DATA_LOG_DIR seems meant for this data;
    /// 2. with Confluent's data directory, its log directories. A mounted one precedes 1, unless a variable of
    ///    the chosen image has set `named`;
    /// 3. the data directory itself;
    /// 4. /datalog, unless its log belongs to other data.
    fn possible_logs(&self, data: &Assignment, named: Option<&Assignment>) -> Vec<Assignment> {
        let files = self.files;
        // The image whose default data directory is in use.
        let data_image =
            Vendor::ALL.into_iter().find(|vendor| is_same(default_dir(*vendor, DATA), &data.value));
        // `with_value` rewrites the line of zoo.cfg for the new key.
        let in_data = Assignment { key: LOGS.to_owned(), ..data.clone() }.with_value(data.value.clone());
        let official = Assignment::from_table(Official, LOGS);
        let mut possible: Vec<_> = named.into_iter().cloned().collect();
        // Our Dockerfile sets ZOO_DATA_LOG_DIR=/datalog, but the user may have set the same value on purpose.
        // An empty value, which Bitnami's Helm chart sets, counts as that one.
        let is_preset = named.is_none() && self.environment.get("ZOO_DATA_LOG_DIR").is_some();
        // If /data is not used but has data, the log in /datalog belongs to that data.
        let datalog_is_taken = data_image != Some(Official) && files.has_data(default_dir(Official, DATA));
        // With another image's data directory, /datalog counts only if it is mounted, or a variable of the
        // chosen image names the data directory.
        let is_set_for_chosen_image = data.vendors == [self.choice.vendor];
        let is_meant = match data_image {
            None | Some(Official) => true,
            Some(_) if datalog_is_taken => false,
            Some(_) => files.is_persistent(&official.value) || is_set_for_chosen_image,
        };
        if is_preset && is_meant {
            possible.push(official.clone());
        }
        if data_image == Some(Confluent) {
            let own = Assignment::from_table(Confluent, LOGS);
            // If only the data directory is mounted, a new log goes there, so that it outlives the container.
            possible.push(own.clone().with_value(format!("{}/log", default_dir(Confluent, DATA))));
            if files.is_dir(&own.value) || files.is_mount_point(CONFLUENT_ROOT) {
                let is_named = named.is_some_and(|named| named.applies_in(self.choice.vendor));
                possible.insert(usize::from(is_named), own);
            }
        }
        possible.push(in_data);
        if !datalog_is_taken {
            possible.push(official);
        }
        possible
    }

    /// Another directory that has data, if the server would start empty in `data` and `logs`.
    pub(super) fn data_left_behind(&self, data: &str, logs: &str) -> Option<String> {
        if self.files.has_snapshots(data) {
            return None;
        }
        // A user of only the official image who sets other directories does that on purpose.
        let is_official_alone = self.choice.candidates == [Official] && image_owner(data).is_none();
        let counts = |vendor: &Vendor| *vendor != Official || !is_official_alone;
        let known = Vendor::ALL
            .into_iter()
            .filter(counts)
            .flat_map(|vendor| [DATA, LOGS].map(|key| default_dir(vendor, key)));
        // No image reads this variable, but start scripts of other charts do.
        let named = self.environment.get("ZOOKEEPER_DATA_DIR").and_then(|dir| dir.to_str());
        let is_used = |dir: &str| is_same(dir, data) || is_same(dir, logs);
        // A directory in use may have logs, but snapshots there would be ignored.
        let is_left = |dir: &&str| self.files.has_snapshots(dir) || !is_used(dir) && self.files.has_data(dir);
        // A volume may be mounted one level too high.
        known.chain(["/bitnami/zookeeper", CONFLUENT_ROOT]).chain(named).find(is_left).map(str::to_owned)
    }

    /// Reports snapshots without a log. Bitnami's and Confluent's images keep their log in an anonymous
    /// volume, unless the user mounts one.
    fn check_log(&self, data: &str, logs: &str, remarks: &mut Remarks) {
        if !self.files.has_snapshots(data) || self.files.has_logs(logs) {
            return;
        }
        if self.files.is_dir(&format!("{logs}/version-2")) {
            remarks.warn(format!(
                "{logs} has no transaction log. If the old server had a separate log volume, stop this one \
                 and mount it."
            ));
        } else {
            let usual =
                if is_same(data, default_dir(Confluent, DATA)) { default_dir(Confluent, LOGS) } else { logs };
            remarks.refuse(format!(
                "{data} has snapshots, but no transaction log was found. All writes since the last snapshot \
                 would be lost, which may be all data. Mount the old log volume at {usual}. To accept the \
                 loss, create the directory {logs}/version-2."
            ));
        }
    }

    /// Warns if files would end with the container although the user expects otherwise.
    pub(super) fn check_persistence(&self, data: &str, logs: &str, remarks: &mut Remarks) {
        if self.files.is_persistent(data) && !self.files.is_persistent(logs) {
            remarks.warn(format!(
                "{data} is on a mounted volume, but the transaction log in {logs} is not. If this container \
                 is killed and replaced, writes are lost. Mount a volume at {logs} too."
            ));
        }
    }
}
