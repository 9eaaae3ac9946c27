//! Chooses the image whose defaults apply. No restriction and no existing data depends on this choice.

use super::{
    filesystem::ContainerFiles,
    images::Vendor::{self, Bitnami, Confluent, Official},
    remarks::Remarks,
    variables::SetVariables,
};
use zkfast_config::Environment;

/// The variable that overrides the choice.
pub(super) const OVERRIDE: &str = "ZKFAST_IMAGE_DEFAULTS";

#[derive(Clone, Copy, PartialEq)]
enum Sign {
    /// These variables are set, the first one in the image's own syntax.
    Set(&'static [&'static str]),
    On(&'static str),
    Volume(&'static str),
    /// Any variable that only this image reads.
    Other,
}

const WITH_FLAGS: Sign = Sign::Set(&["ZOOKEEPER_CLIENT_PORT", "KAFKA_OPTS"]);

/// The first sign that is present decides. People often copy the later ones between files for different
/// images.
const SIGNS: &[(Vendor, Sign)] = &[
    (Confluent, Sign::Set(&["ZOOKEEPER_SECURE_CLIENT_PORT"])),
    (Bitnami, Sign::On("ZOO_TLS_CLIENT_ENABLE")),
    (Bitnami, Sign::On("ZOO_TLS_QUORUM_ENABLE")),
    (Bitnami, Sign::Set(&["ZOO_SERVERS"])),
    (Confluent, Sign::Set(&["ZOOKEEPER_SERVERS", "ZOOKEEPER_CLIENT_PORT"])),
    (Confluent, WITH_FLAGS),
    (Official, Sign::Set(&["ZOO_SERVERS"])),
    (Bitnami, Sign::Volume("/bitnami")),
    (Bitnami, Sign::Set(&["ZOO_PORT_NUMBER", "ZOO_MY_ID"])),
    (Official, Sign::Set(&["ZOO_MY_ID"])),
    (Bitnami, Sign::Set(&["ZOO_SERVER_ID"])),
    (Bitnami, Sign::On("ZOO_ENABLE_AUTH")),
    (Confluent, Sign::Set(&["ZOOKEEPER_CLIENT_PORT"])),
    (Confluent, Sign::Set(&["ZOOKEEPER_SERVER_ID"])),
    (Bitnami, Sign::Set(&["ZOO_PORT_NUMBER"])),
    (Bitnami, Sign::Set(&["ALLOW_ANONYMOUS_LOGIN"])),
    (Bitnami, Sign::Set(&["ALLOW_EMPTY_PASSWORD"])),
    (Official, Sign::Other),
    (Bitnami, Sign::Other),
];

pub(super) struct ImageChoice {
    pub(super) vendor: Vendor,
    /// The image whose variables may lift a protection. `KAFKA_OPTS` can do that, so it is no sign here.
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
        let evidence = |vendor: Vendor, sign: Sign| match sign {
            Sign::Set(names) => {
                let is_own = variables.get(names[0]).is_some_and(|first| first.vendors == [vendor]);
                let are_set = names.iter().all(|name| variables.get(name).is_some());
                (is_own && are_set).then(|| names.join(" and "))
            }
            Sign::On(name) => variables.is_on(name).then(|| name.to_owned()),
            Sign::Volume(path) => files.has_volume(path).then(|| format!("the volume in {path}")),
            Sign::Other => variables.only_of(vendor).map(|variable| variable.name.clone()),
        };
        let present: Vec<_> = SIGNS
            .iter()
            .filter_map(|&(vendor, sign)| Some((vendor, sign, evidence(vendor, sign)?)))
            .collect();
        let (vendor, reason) = match present.first() {
            Some((vendor, _, evidence)) => (*vendor, format!("of {evidence}")),
            None => (Official, "nothing identifies another image".to_owned()),
        };
        remarks.notices.push(format!(
            "Using the defaults of {vendor}, because {reason}. To change that, set {OVERRIDE} to official, \
             bitnami or confluent."
        ));
        let is_possible = |other: &Vendor| {
            variables.only_of(*other).is_some() || present.iter().any(|sign| sign.0 == *other)
        };
        let mut candidates = vec![vendor];
        candidates.extend(Vendor::ALL.into_iter().filter(|other| *other != vendor).filter(is_possible));
        let trusted = present.iter().find(|sign| sign.1 != WITH_FLAGS).map_or(vendor, |sign| sign.0);
        Self { vendor, trusted, candidates }
    }
}

/// Advice for a setting that only the defaults of `vendor` would permit.
pub(super) fn advice(vendor: Vendor) -> String {
    format!("If this container was written for {vendor}, set {OVERRIDE}={}", vendor.word())
}
