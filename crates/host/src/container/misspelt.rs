//! Finds container variables that no image reads, but that resemble one that restricts access. They follow
//! the rule for mistyped keys in [`guard`]: the protection is turned on if that can lock out no client, and
//! otherwise the start is refused.

use super::{
    access,
    assignments::{Assignment, Assignments},
    images::{Meaning, Vendor},
    remarks::Remarks,
    variables::SetVariables,
};
use zkfast_config::{
    JavaFlags,
    keys::{
        self,
        guard::{self, GuardedKey},
    },
    properties::Property,
    settings::Settings,
};

pub(super) fn check(variables: &SetVariables, merged: &mut Assignments, remarks: &mut Remarks) {
    let line = |one: &Assignment| Property { key: one.key.clone(), value: one.value.clone(), line: 0 };
    let settings = Settings::new(None, &Vec::from_iter(merged.iter().map(line)), &JavaFlags::default());
    for (name, value) in &variables.unknown {
        let (key, hint) = match nearest_variable(name) {
            Some((known, Meaning::Key(key) | Meaning::Switch(key))) => {
                (GuardedKey::named(key), format!("Write {known}"))
            }
            Some((known, Meaning::Feature(_))) => {
                if access::suggests_access(known)
                    && keys::suggested_boolean(value) == Some(true)
                    && !variables.is_on(known)
                {
                    refuse(name, &format!("Write {known}"), remarks);
                }
                continue;
            }
            Some(_) => continue,
            None => {
                let key = GuardedKey::resembling(without_prefix(name));
                (key, format!("Set {} in ZOO_CFG_EXTRA", key.map_or("", |key| key.name)))
            }
        };
        let Some(key) = key.filter(|key| key.is_wanted_but_off(&settings, value)) else { continue };
        match key.safe_value() {
            Some(value) => {
                let line = format!("{}={value}", key.name);
                remarks.warn(format!("{line} is set, because {name} resembles its variable or key. {hint}."));
                merged.put(Assignment::line_from(name, &[], &line));
            }
            None => refuse(name, &hint, remarks),
        }
    }
}

fn refuse(name: &str, hint: &str, remarks: &mut Remarks) {
    remarks.refuse(format!(
        "no ZooKeeper image reads {name}, so its protection would be off. {hint}, or remove the variable."
    ));
}

/// People mix up the prefixes `ZOO_` and `ZOOKEEPER_`, so names are compared without them.
fn without_prefix(name: &str) -> &str {
    name.split_once('_').map_or(name, |(_, rest)| rest)
}

/// The variable of an image that `name` was probably meant to be.
fn nearest_variable(name: &str) -> Option<(&'static str, Meaning)> {
    let letters = |name: &str| keys::letters(without_prefix(name));
    let (own, rows) = (letters(name), Vendor::ALL.into_iter().flat_map(Vendor::rows));
    let near = rows.filter_map(|row| {
        let known = letters(row.name?);
        let edits = strsim::osa_distance(&own, &known);
        guard::is_near(edits, &known).then_some((edits, row.name?, row.meaning))
    });
    near.min_by_key(|(edits, ..)| *edits).map(|(_, name, meaning)| (name, meaning))
}
