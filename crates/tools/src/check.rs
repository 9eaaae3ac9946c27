//! `zkfast check`: prints a configuration's effective settings, and the findings about this host.

use crate::{
    arguments::CheckArguments,
    files::output::Printer,
    launch::daemon::Daemon,
    text::{json, table},
};
use serde::Serialize;
use std::{path::Path, process::ExitCode};
use zkfast_config::{Environment, effective::EffectiveValue};
use zkfast_host::{
    check::{self, Diagnosis, Severity},
    launch::arguments::Arguments,
    text::printable,
};

/// Prints the settings of `config` and the findings. Exit code 1 if there is an error.
pub(crate) fn run(arguments: &CheckArguments, config: &Path) -> ExitCode {
    let server = Arguments { config: Some(config.to_owned()), config_file: None, ..arguments.server.clone() };
    let find_server = |data_dir: &Path, environment: &Environment| {
        Daemon::new(config.to_owned(), server.options(), data_dir.to_owned(), None, environment).facts()
    };
    let mut printer = Printer::new(arguments.format);
    let on_stage = |name| printer.stage(name, None);
    let (mut values, findings) =
        check::examine(&server, config, arguments.production, &find_server, &on_stage);
    printer.end_bar();
    values.retain(|value| arguments.all || !value.is_minor);
    let render = if arguments.format.is_json() { as_json } else { as_text };
    table::print(&render(&values, &findings));
    let fails_at = if arguments.strict { Severity::Warning } else { Severity::Error };
    if findings.iter().any(|finding| finding.severity >= fails_at) {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}

fn as_text(values: &[EffectiveValue], findings: &[Diagnosis]) -> String {
    let setting =
        |value: &EffectiveValue| [&value.key, &value.value, &value.source].map(|cell| printable(cell));
    let settings: Vec<_> = values.iter().map(setting).collect();
    let mut text = if values.is_empty() {
        String::new()
    } else {
        format!("Settings\n{}\n", table::render("  ", &settings))
    };
    // Print warnings and errors last, so that they stay visible in the terminal.
    let mut findings: Vec<_> = findings.iter().collect();
    findings.sort_by_key(|finding| finding.severity);
    let mut rows = Vec::new();
    for (index, Diagnosis { severity, topic, what, fix }) in findings.iter().enumerate() {
        rows.push([severity.name().to_owned(), (*topic).to_owned(), printable(what)]);
        // Consecutive findings with the same fix print it once.
        let is_shared = findings.get(index + 1).is_some_and(|next| next.fix == *fix);
        if !fix.is_empty() && !is_shared {
            rows.push([String::new(), String::new(), format!("Fix: {}", printable(fix))]);
        }
    }
    let count =
        |severity: Severity| match findings.iter().filter(|finding| finding.severity == severity).count() {
            1 => format!("1 {}", severity.name()),
            count => format!("{count} {}s", severity.name()),
        };
    text += &format!("Checks\n{}\n", table::render("  ", &rows));
    text + &format!("{}, {}\n", count(Severity::Error), count(Severity::Warning))
}

#[derive(Serialize)]
struct CheckJson<'a> {
    settings: Vec<SettingJson<'a>>,
    findings: &'a [Diagnosis],
}

#[derive(Serialize)]
struct SettingJson<'a> {
    key: &'a str,
    value: &'a str,
    source: &'a str,
}

fn as_json(values: &[EffectiveValue], findings: &[Diagnosis]) -> String {
    let settings =
        values.iter().map(|EffectiveValue { key, value, source, .. }| SettingJson { key, value, source });
    json::indented(&CheckJson { settings: settings.collect(), findings })
}
