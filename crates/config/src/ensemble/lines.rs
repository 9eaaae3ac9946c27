//! Reads the member lines at a start: from `zoo.cfg`, or from the dynamic file that it names (row Q67).

use super::{add_line, is_member_key, non_voters_in_groups, shared_address, validate};
use crate::{
    error::ConfigError,
    keys::{member, row::KeyReader},
    sources::properties::{self, Property, is_misread},
    sources::settings::{Origin, Setting},
};
use std::{collections::BTreeMap, fs, path::Path};
use zkfast_wire::{Ensemble, ensemble::secure_port};

/// The members that this server starts with. Harmless mistakes become warnings.
pub(crate) fn read(reader: &KeyReader) -> Result<Ensemble, ConfigError> {
    let (standalone_enabled, multi_address) =
        (reader.get(member::STANDALONE), reader.is_true(member::MULTI_ADDRESS.name));
    let as_line = |setting: &Setting| match setting.origin {
        Origin::Line(line) if is_member_key(&setting.key) => {
            Some(Property { key: setting.key.clone(), value: setting.value.clone(), line })
        }
        Origin::Line(_) | Origin::Flag { .. } => None,
    };
    let mut lines: Vec<Property> = reader.all().filter_map(as_line).collect();
    lines.sort_by_key(|property| property.line);
    let dynamic = reader.get(member::DYNAMIC_FILE);
    let mut members = Ensemble::default();
    if let Some(dynamic) = &dynamic {
        let suffix = dynamic.rsplit_once('.').map_or("", |(_, suffix)| suffix);
        members.version = i64::from_str_radix(suffix, 16).unwrap_or(0);
        if let Some(Property { key, .. }) = lines.first() {
            let fix = "Remove the server, group and weight lines from zoo.cfg.";
            // The ensemble has agreed on the members in a file with a version. Without a version, either of
            // the two lists may be the wrong one.
            if members.version == 0 {
                return Err(reader.error(
                    key,
                    format!("{key} is set together with dynamicConfigFile"),
                    "Move the server, group and weight lines into the dynamic file.",
                ));
            }
            reader.warn(&**key, format!("{key} has no effect: the members are those of {dynamic}. {fix}"));
        }
        lines = dynamic_lines(reader, dynamic)?;
    }
    for Property { key, value, line } in &lines {
        add_line(&mut members, key, value, multi_address).map_err(|error| match &dynamic {
            Some(dynamic) => error.at(Some(Path::new(dynamic)), Some(*line)),
            None => reader.at_key(key, error),
        })?;
        if let Err(reason) = secure_port(value) {
            reader.warn(
                &**key,
                format!("{key} opens no TLS port: {reason}. Correct the part after its second ';'."),
            );
        }
    }
    validate(&mut members, standalone_enabled).map_err(|error| reader.with_file(error))?;
    if let Some((first, clash)) = shared_address(&members) {
        let fix = "Give each server a host or a port of its own.";
        reader.warn(&*format!("server.{first}"), format!("{clash}, so one of them cannot be reached. {fix}"));
    }
    // Such servers have no effect here, but Apache's members could not parse this server's votes with them.
    for id in non_voters_in_groups(&members) {
        members.groups.remove(&id);
        reader.warn(
            None,
            format!(
                "server {id} is in a group but does not vote; it is left out. Remove it from the group line."
            ),
        );
    }
    Ok(members)
}

/// The member lines of a dynamic file. If a key is repeated, its last line counts, as in Apache, because
/// container scripts append lines.
fn dynamic_lines(reader: &KeyReader, dynamic: &str) -> Result<Vec<Property>, ConfigError> {
    let path = Path::new(dynamic);
    let bytes = fs::read(path).map_err(|error| {
        reader.error(
            member::DYNAMIC_FILE.name,
            format!("cannot read the dynamic configuration file {dynamic}: {error}"),
            if is_misread(dynamic) {
                "zoo.cfg is ISO 8859-1, not UTF-8: write the letters outside ASCII in this path as \\uXXXX."
            } else {
                "Check the path and its permissions."
            },
        )
    })?;
    let properties = properties::parse_settings(Some(path), &bytes)?;
    let mut by_key = BTreeMap::new();
    for property in properties {
        let Property { key, value, line } = property.clone();
        if key == "version" {
            reader.warn(None, format!(
                "{dynamic}:{line}: version has no effect: the version is the end of the file's name. Remove the line."
            ));
        } else if !is_member_key(&key) {
            // The key may be a misspelt server line, or may be meant to protect this server.
            let what = format!("{key} does not belong into a dynamic file");
            let fix = "Only server, group and weight lines do. Move other keys to zoo.cfg.";
            return Err(ConfigError::new(what, fix).at(Some(path), Some(line)));
        } else if let Some(old) = by_key.insert(key.clone(), property).filter(|old| old.value != value) {
            reader.warn(None, format!(
                "{dynamic}: {key} is set on line {} to '{}' and on line {line} to '{value}'; the last one counts.",
                old.line, old.value
            ));
        }
    }
    let mut lines: Vec<Property> = by_key.into_values().collect();
    lines.sort_by_key(|property| property.line);
    Ok(lines)
}
