//! zkfast's container image replaces three others: the official ZooKeeper image, Bitnami's and Confluent's.
//! This file infers from a container's variables and volumes which of them the user ran before.
//!
//! That is the **chosen** image, and its defaults apply. Whichever image is chosen, the variables of all
//! three can restrict access, and `volumes.rs` finds existing data in the directories of all three.

use super::{
    filesystem::ContainerFiles,
    images::Vendor::{self, Bitnami, Confluent, Official},
    remarks::Remarks,
    variables::SetVariables,
};
use zkfast_config::Environment;

/// The variable that overrides the choice.
pub(super) const OVERRIDE: &str = "ZKFAST_IMAGE_DEFAULTS";

/// Evidence that the container was written for one image.
#[derive(Clone, Copy, PartialEq)]
enum Clue {
    /// These variables are set, and only this image reads the first one. For `ZOO_SERVERS`, which two images
    /// read, the syntax of the value decides.
    Set(&'static [&'static str]),
    /// This variable is `yes`.
    On(&'static str),
    /// A volume is mounted in this directory.
    Volume(&'static str),
    /// Any variable is set that only this image reads.
    AnyVariable,
}

const PORT_AND_KAFKA_OPTS: Clue = Clue::Set(&["ZOOKEEPER_CLIENT_PORT", "KAFKA_OPTS"]);

/// The first clue that is present decides. The later ones are weaker, because people often copy those
/// variables between the files for different images.
const CLUES: &[(Vendor, Clue)] = &[
    (Confluent, Clue::Set(&["ZOOKEEPER_SECURE_CLIENT_PORT"])),
    (Bitnami, Clue::On("ZOO_TLS_CLIENT_ENABLE")),
    (Bitnami, Clue::On("ZOO_TLS_QUORUM_ENABLE")),
    (Bitnami, Clue::Set(&["ZOO_SERVERS"])),
    (Confluent, Clue::Set(&["ZOOKEEPER_SERVERS", "ZOOKEEPER_CLIENT_PORT"])),
    (Confluent, PORT_AND_KAFKA_OPTS),
    (Official, Clue::Set(&["ZOO_SERVERS"])),
    (Bitnami, Clue::Volume("/bitnami")),
    (Bitnami, Clue::Set(&["ZOO_PORT_NUMBER", "ZOO_MY_ID"])),
    (Official, Clue::Set(&["ZOO_MY_ID"])),
    (Bitnami, Clue::Set(&["ZOO_SERVER_ID"])),
    (Bitnami, Clue::On("ZOO_ENABLE_AUTH")),
    (Confluent, Clue::Set(&["ZOOKEEPER_CLIENT_PORT"])),
    (Confluent, Clue::Set(&["ZOOKEEPER_SERVER_ID"])),
    (Bitnami, Clue::Set(&["ZOO_PORT_NUMBER"])),
    (Bitnami, Clue::Set(&["ALLOW_ANONYMOUS_LOGIN"])),
    (Bitnami, Clue::Set(&["ALLOW_EMPTY_PASSWORD"])),
    (Official, Clue::AnyVariable),
    (Bitnami, Clue::AnyVariable),
];

pub(super) struct ImageChoice {
    /// The chosen image.
    pub(super) vendor: Vendor,
    /// The image whose variables may turn a protection off. It is chosen like `vendor`, but without the clue
    /// [`PORT_AND_KAFKA_OPTS`]. Otherwise a stray `KAFKA_OPTS=-Dzookeeper.skipACL=yes` would make Confluent's
    /// image the trusted one, and for that reason be obeyed.
    pub(super) trusted: Vendor,
    /// The images for which the container may have been written, the chosen one first.
    pub(super) candidates: Vec<Vendor>,
}

impl ImageChoice {
    pub(super) fn make(
        environment: &Environment,
        variables: &SetVariables,
        files: &ContainerFiles,
        remarks: &mut Remarks,
    ) -> Self {
        if let Some(word) = environment.get(OVERRIDE) {
            let word = word.to_string_lossy().to_lowercase();
            let word = word.trim().trim_matches(['"', '\'']);
            if let Some(vendor) = Vendor::ALL.into_iter().find(|vendor| vendor.word() == word) {
                remarks.notices.push(format!("Using the defaults of {vendor}, because of {OVERRIDE}."));
                return Self { vendor, trusted: vendor, candidates: vec![vendor] };
            }
            remarks.ignore(OVERRIDE, "it must be official, bitnami or confluent");
        }
        let evidence = |vendor: Vendor, clue: Clue| match clue {
            Clue::Set(names) => {
                let is_own = variables.get(names[0]).is_some_and(|first| first.vendors == [vendor]);
                let are_set = names.iter().all(|name| variables.get(name).is_some());
                (is_own && are_set).then(|| names.join(" and "))
            }
            Clue::On(name) => variables.is_on(name).then(|| name.to_owned()),
            Clue::Volume(path) => files.has_volume(path).then(|| format!("the volume in {path}")),
            Clue::AnyVariable => variables.exclusive_to(vendor).map(|variable| variable.name.clone()),
        };
        let present: Vec<_> = CLUES
            .iter()
            .filter_map(|&(vendor, clue)| Some((vendor, clue, evidence(vendor, clue)?)))
            .collect();
        let (vendor, reason) = match present.first() {
            Some((vendor, _, evidence)) => (*vendor, format!("of {evidence}")),
            None => (Official, "nothing identifies another image".to_owned()),
        };
        remarks.notices.push(format!(
            "Using the defaults of {vendor}, because {reason}. To change that, set {OVERRIDE} to official, \
             bitnami or confluent."
        ));
        let is_candidate = |other: &Vendor| {
            variables.exclusive_to(*other).is_some() || present.iter().any(|(image, ..)| image == other)
        };
        let mut candidates = vec![vendor];
        candidates.extend(Vendor::ALL.into_iter().filter(|other| *other != vendor).filter(is_candidate));
        let trusted = present.iter().find(|(_, clue, _)| *clue != PORT_AND_KAFKA_OPTS);
        Self { vendor, trusted: trusted.map_or(vendor, |(image, ..)| *image), candidates }
    }
}

/// Advice for a setting that only the defaults of `vendor` would permit.
pub(super) fn advice(vendor: Vendor) -> String {
    format!("If this container was written for {vendor}, set {OVERRIDE}={}", vendor.word())
}
