//! Translates a container's variables and volumes into a configuration. [`translate`] runs the steps in
//! order, and the other files of this module implement them.

use super::{
    admin_server,
    assignments::{Assignment, Assignments},
    choice::ImageChoice,
    client_port,
    existing_file::ExistingFile,
    filesystem::ContainerFiles,
    images::{Meaning, Vendor},
    jaas_file::JaasFile,
    logins::ImageLogins,
    meanings, members, misspelt,
    remarks::Remarks,
    templates,
    translation::{ServerDirectories, Translation},
    variables::SetVariables,
    volumes::{self, DATA, LOGS, VolumeSearch},
};
use zkfast_config::Environment;
use zkfast_text::encoding;

pub(super) fn translate(environment: &Environment, files: &ContainerFiles) -> Translation {
    let mut remarks = Remarks::default();
    let variables = SetVariables::read(environment, files, &mut remarks);
    let choice = ImageChoice::make(environment, &variables, files, &mut remarks);
    let mut logins = ImageLogins::read(&variables, &mut remarks);
    let conf_dir = environment.get("ZOO_CONF_DIR").unwrap_or_default().display();
    let file = format!("{conf_dir}/zoo.cfg");
    let jaas_file = JaasFile::find(format!("{conf_dir}/zoo_jaas.conf"), files);
    let existing = files.read(&file).ok().map(|bytes| ExistingFile::new(&file, &bytes));
    // These remarks matter only if `zoo.cfg` comes from the variables.
    let mut line_remarks = Remarks::default();

    // Apply the rows of all images. A line overrides a flag.
    let mut all: Vec<_> = jaas_file.flag(&logins).into_iter().collect();
    all.extend(meanings::flags(environment, &variables));
    // An existing `zoo.cfg` replaces the lines, and then the flags that they overrode are needed again.
    let flags = Assignments::merge(&all, &choice, &mut Remarks::default());
    all.extend(templates::lines(&choice.candidates, files, &mut line_remarks));
    all.extend(members::lines(&variables, choice.vendor, &mut line_remarks));
    all.extend(meanings::lines(&variables, &mut remarks));
    let mut merged = Assignments::merge(&all, &choice, &mut remarks);

    // Decide what no variable has set.
    let search = VolumeSearch { environment, files, choice: &choice };
    search.set_directories(&mut merged, &mut line_remarks);
    let directories = directories(&search, &merged, existing.as_ref(), &mut remarks);
    add_default_server(&mut merged, &variables, choice.vendor);
    let server_count = existing.as_ref().map_or(merged.servers().count(), ExistingFile::server_count);
    let server_id =
        members::id(&variables, stored_id(files, &directories).as_deref(), server_count, &mut remarks);
    client_port::configure(&mut merged, &all, &variables, choice.vendor, &server_id, &mut line_remarks);
    add_feature_defaults(&mut merged, &variables);
    admin_server::configure(&mut merged, &choice, &mut line_remarks);
    add_defaults(&mut merged, choice.vendor);
    misspelt::check(&variables, &mut merged, &mut line_remarks);

    // A `zoo.cfg` that these variables have not produced takes precedence over them.
    let other_file = existing.as_ref().filter(|file| !file.was_generated_from(&merged));
    match other_file {
        Some(file) => file.replace_lines(&mut merged, &flags, choice.vendor, &mut remarks),
        None => remarks.append(line_remarks),
    }
    jaas_file.choose(&mut logins, &mut merged, &choice, other_file.is_some(), &mut remarks);
    let flag_variables = variables.with_meaning(Meaning::Flags).map(|variable| variable.name.clone());
    Translation {
        remarks,
        file: file.into(),
        directories,
        is_first_server: server_count < 2 || server_id == "1",
        server_id,
        log_level: variables.with_meaning(Meaning::LogLevel).next().map(|level| level.value.to_lowercase()),
        logins,
        is_jaas_file_mounted: jaas_file.is_from_user(),
        jaas_file: jaas_file.path.into(),
        merged,
        flag_variables: flag_variables.collect(),
    }
}

/// The directories that the entry point creates and chowns. A path from the user's own line of `zoo.cfg` may
/// be `/tmp`, so it counts only if it is in the volume of an image.
fn directories(
    search: &VolumeSearch,
    merged: &Assignments,
    existing: Option<&ExistingFile>,
    remarks: &mut Remarks,
) -> ServerDirectories {
    let [data, logs] = [DATA, LOGS].map(|key| merged.get(key).expect("the search sets both directories"));
    let used_data = existing.and_then(|file| file.get(DATA)).unwrap_or(&data.value);
    let used_logs = existing.map_or(&*logs.value, |file| file.get(LOGS).unwrap_or(used_data));
    search.check_persistence(used_data, used_logs, remarks);
    if used_data != data.value
        && let Some(old) = search.data_left_behind(used_data, used_logs)
    {
        remarks.warn(format!("zoo.cfg names the empty directory {used_data}, although {old} has data."));
    }
    let prepared = |used: &str, line: &Assignment, variable: &str| {
        let is_from_variable = used == line.value && !line.is_for_any_image && used.is_ascii();
        let named = search.environment.path(variable);
        match is_from_variable || volumes::image_owner(used).is_some() {
            true => used.into(),
            false => named.unwrap_or_else(|| volumes::default_dir(Vendor::Official, &line.key).into()),
        }
    };
    ServerDirectories {
        data: prepared(used_data, data, "ZOO_DATA_DIR"),
        logs: prepared(used_logs, logs, "ZOO_DATA_LOG_DIR"),
        image_owner: volumes::image_owner(used_data),
        is_empty: !search.files.has_data(used_data),
    }
}

fn stored_id(files: &ContainerFiles, directories: &ServerDirectories) -> Option<String> {
    let bytes = files.read(directories.data.join("myid").to_str()?).ok()?;
    Some(encoding::text(&bytes).lines().next()?.trim().to_owned())
}

/// Without a list of members, the official image writes a line for one server.
fn add_default_server(merged: &mut Assignments, variables: &SetVariables, chosen: Vendor) {
    let has_list =
        variables.has_official_server_list() || merged.servers().any(|line| !line.is_for_any_image);
    let needs_line =
        merged.get("standaloneEnabled").is_some_and(|line| line.value.eq_ignore_ascii_case("false"));
    if !has_list && (chosen == Vendor::Official || needs_line) {
        merged.put_if_unset(Assignment::from_table(Vendor::Official, "server.1"));
    }
}

/// The defaults of a feature apply whenever its variable is on.
fn add_feature_defaults(merged: &mut Assignments, variables: &SetVariables) {
    for row in Vendor::ALL.into_iter().flat_map(Vendor::rows) {
        let feature = row.feature.filter(|name| variables.is_on(name)).and_then(|name| variables.get(name));
        if let (Some(feature), Some((key, value))) = (feature, row.default_line()) {
            merged.put_if_unset(Assignment::line(feature, &format!("{key}={value}")));
        }
    }
}

fn add_defaults(merged: &mut Assignments, chosen: Vendor) {
    let number = |key| merged.get(key).and_then(|line| line.value.parse::<u32>().ok());
    let timeout_ms_min = number("minSessionTimeout").or(number("tickTime").map(|ms| ms.saturating_mul(2)));
    let rows = chosen.rows().iter().filter(|row| row.feature.is_none());
    for (key, value) in rows.filter_map(|row| row.default_line()) {
        let applies = match key {
            // An earlier step has decided whether these are set.
            "clientPort" | "server.1" => false,
            // A default must not make the user's own settings invalid.
            "maxSessionTimeout" => timeout_ms_min <= value.parse().ok(),
            _ => true,
        };
        if applies {
            merged.put_if_unset(Assignment::image_default(chosen, key, value));
        }
    }
}
