//! Turns container variables into Java flags and lines of `zoo.cfg`. Each variable has a [`Meaning`] in the
//! table of the image that reads it: the official ZooKeeper image, Bitnami's or Confluent's.

use super::{
    access::{self, Concern},
    assignments::{Assignment, SettingForm},
    images::{Meaning, Vendor},
    remarks::Remarks,
    variables::{SetVariable, SetVariables},
};
use zkfast_config::{Config, Environment, JavaFlags, keys::guard::GuardedKey};

/// The Java flags, from the lowest priority to the highest.
pub(super) fn flags(environment: &Environment, variables: &SetVariables) -> Vec<Assignment> {
    let mut flags = Vec::new();
    // First the images' variables, such as `KAFKA_OPTS`, and then Java's own, such as `JVMFLAGS`.
    for variable in variables.with_meaning(Meaning::Flags) {
        for (name, value, _) in JavaFlags::parse(&variable.value, "").iter() {
            flags.push(Assignment::flag(&variable.name, &variable.vendors, name, value));
        }
    }
    let environment = environment.without_image_flags();
    for (name, value, source) in JavaFlags::of(&environment).iter() {
        // Confluent's image starts Java without zkServer.sh.
        let vendors = [Vendor::Official, Vendor::Bitnami];
        let flag = Assignment::flag(&source.to_string_lossy(), &vendors, name, value);
        flags.push(Assignment { form: SettingForm::JavaVariable, is_for_any_image: true, ..flag });
    }
    flags
}

/// The lines of `zoo.cfg`, apart from the list of members.
pub(super) fn lines(variables: &SetVariables, remarks: &mut Remarks) -> Vec<Assignment> {
    let mut lines = Vec::new();
    for variable in variables.iter() {
        if let Some(feature) = variable.row.feature.filter(|feature| !variables.is_on(feature)) {
            if variables.get(feature).is_none() {
                remarks.ignore(&variable.name, format!("it needs {feature}=yes"));
            }
            continue;
        }
        for text in texts_of(variable, remarks).iter().flat_map(|text| text.lines()) {
            let line = Assignment::line(variable, text);
            // Users copy variables between files for different images. If the current official image does not
            // read a variable, its value may have been invalid for years without harm. Such a value does not
            // stop the start, unless it concerns members, data or access.
            let may_have_been_unread = !line.applies_in(Vendor::Official) || line.is_from_zoo_port();
            let is_tuning = line.concern() == Concern::Tuning && GuardedKey::resembling(&line.key).is_none();
            if may_have_been_unread && is_tuning && is_invalid_line(text) {
                remarks.ignore(&variable.name, format!("it is no valid value of {}", line.key));
            } else {
                lines.push(line);
            }
        }
    }
    lines
}

/// The `key=value` texts that one variable stands for.
fn texts_of(variable: &SetVariable, remarks: &mut Remarks) -> Vec<String> {
    let SetVariable { name, value, row, .. } = variable;
    match row.meaning {
        Meaning::Key(key) => vec![format!("{key}={value}")],
        Meaning::Switch(key) => {
            checked_switch(variable, remarks).iter().map(|on| format!("{key}={on}")).collect()
        }
        Meaning::Feature(lines) => match checked_switch(variable, remarks) {
            Some(true) => lines.iter().map(|line| (*line).to_owned()).collect(),
            Some(false) | None => Vec::new(),
        },
        Meaning::Numbered(prefix) => {
            let entries = value.split([';', ' ']).filter(|entry| !entry.is_empty());
            entries.zip(1..).map(|(entry, number)| format!("{prefix}.{number}={entry}")).collect()
        }
        Meaning::KeyInName => {
            let key = name.trim_start_matches(row.name.unwrap_or_default()).trim_end_matches("_FILE");
            vec![format!("{}={value}", key.replace('_', "."))]
        }
        Meaning::Lines => value.split_ascii_whitespace().map(str::to_owned).collect(),
        Meaning::Ignored(reason) => {
            remarks.ignore(name, reason);
            Vec::new()
        }
        Meaning::Flags
        | Meaning::Servers
        | Meaning::ServerId
        | Meaning::LogLevel
        | Meaning::Login
        | Meaning::Untranslated => Vec::new(),
    }
}

/// The value of a variable that must be `yes` or `no`. Reports any other value.
fn checked_switch(variable: &SetVariable, remarks: &mut Remarks) -> Option<bool> {
    let name = &variable.name;
    match variable.switch() {
        None if access::suggests_access(name) => remarks.refuse(format!("{name} must be yes or no.")),
        None => remarks.ignore(name, "it must be yes or no"),
        Some(_) => {}
    }
    variable.switch()
}

/// Whether the server refuses this line, whatever the other lines are.
fn is_invalid_line(line: &str) -> bool {
    // The widest session timeouts keep a valid `tickTime` or timeout from conflicting with a default.
    let file = format!("dataDir=/\nminSessionTimeout=1\nmaxSessionTimeout={}\n{line}", i32::MAX);
    Config::parse(None, file.as_bytes(), &JavaFlags::default(), None).is_err()
}
