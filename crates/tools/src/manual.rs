//! Generates the help, the manual pages and the shell completions from the clap definition.

use crate::shell;
use clap::Command;
use clap_complete::Shell;
use clap_mangen::Man;
use std::{
    fs,
    io::{self, Write},
    path::Path,
    process::ExitCode,
};
use zkfast_config::StartError;

/// The headings of `--help`, and their commands. All others come last.
const TASKS: [(&str, &[&str]); 5] = [
    ("Set up", &["ensemble", "check", "secure"]),
    (
        "Run the server on this machine",
        &["start", "start-foreground", "stop", "restart", "reload", "print-cmd"],
    ),
    ("Work with running servers", &["cli", "status", "members", "sessions", "handover", "lock"]),
    ("Back up and restore", &["backup", "restore", "history", "undo", "verify"]),
    ("Inspect and maintain files", &["log", "snapshot", "cleanup"]),
];

/// Makes `--help` list the commands by task, each with the first sentence of its description.
pub(crate) fn with_grouped_help(program: Command) -> Command {
    let line = |command: &Command| {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        format!("  {:18}{}\n", command.get_name(), about.split(". ").next().unwrap_or_default())
    };
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (task, names) in TASKS {
        text += &format!("\n{task}:\n");
        text.extend(names.iter().filter_map(|name| program.find_subcommand(name)).map(line));
    }
    let has_task = |command: &Command| TASKS.iter().any(|(_, names)| names.contains(&command.get_name()));
    text += "\nOther:\n";
    text.extend(
        program.get_subcommands().filter(|command| !command.is_hide_set() && !has_task(command)).map(line),
    );
    text += &line(&Command::new("help").about("Print the options of a command"));
    program.help_template(text + "\nArguments:\n{positionals}\n\nOptions:\n{options}")
}

/// Prints the script with which `shell` completes `program`.
pub(crate) fn completions(mut program: Command, shell: Shell) -> Result<ExitCode, StartError> {
    // The generator panics if it cannot write.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program, "zkfast", &mut script);
    match io::stdout().write_all(&script) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(StartError::new(
            format!("cannot print the completions: {error}"),
            "Check where the output goes.",
        )),
        _ => Ok(ExitCode::SUCCESS),
    }
}

/// Writes `zkfast.1`, and a page for each verb, into `directory`.
pub(crate) fn pages(program: Command, directory: &Path) -> Result<ExitCode, StartError> {
    let mut program = program.disable_help_subcommand(true);
    program.build();
    fs::create_dir_all(directory).and_then(|()| write_pages(&program, directory)).map_err(|error| {
        StartError::new(
            format!("cannot write the manual pages to {}: {error}", directory.display()),
            "Name a directory that you may write.",
        )
    })?;
    Ok(ExitCode::SUCCESS)
}

fn write_pages(command: &Command, directory: &Path) -> io::Result<()> {
    let man = Man::new(command.clone()).source(concat!("zkfast ", env!("CARGO_PKG_VERSION")));
    let mut page = Vec::new();
    man.render(&mut page)?;
    // The shell reads its own options, and has a help text of its own.
    if command.get_name() == "cli" {
        page.extend(b".SH USAGE\n.nf\n");
        for line in format!("{}\n\nCommands:\n{}", shell::HELP, shell::overview()).lines() {
            writeln!(page, "\\&{}", line.replace('\\', "\\e").replace('-', "\\-"))?;
        }
        page.extend(b".fi\n");
    }
    fs::write(directory.join(man.get_filename()), page)?;
    command
        .get_subcommands()
        .filter(|verb| !verb.is_hide_set())
        .try_for_each(|verb| write_pages(verb, directory))
}
