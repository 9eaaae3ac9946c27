//! Parses the options of `zkfast cli`, which precede its command. zkCli's options have one hyphen, and are
//! accepted with two as well.

use crate::{
    connection::{self, ConnectionOptions},
    text::{format::FormatOption, spelling::closest},
};
use std::{ffi::OsString, path::PathBuf};
use zkfast_config::StartError;

/// What `zkfast help cli` prints.
pub(crate) const HELP: &str = "\
A shell for any ZooKeeper server, with the commands of zkCli.sh.

Usage: zkfast cli [OPTIONS] [COMMAND [ARGUMENTS]]

Without a command it reads commands from standard input. 'zkfast cli help' lists them.
The variables ZKFAST_SERVER, ZKFAST_CA and others stand for options: 'zkfast help status' lists them.

Options:
  -server HOST:PORT[,...][/CHROOT]  The servers [default: localhost:2181]
  -timeout MS                       The session timeout [default: 30000]
  -waitforconnection                Keep trying to connect until that timeout is over
  --keep-going                      Run the rest of a script after a command has failed
  -e, --stop-on-error               End a script at that command: the default, except as zkCli.sh
  -r                                Accept a read-only server
  --ca FILE                         Use TLS, and trust the authorities in this PEM file
  --cert FILE                       Use TLS with the client certificate and key in this PEM file
  --digest-file FILE                Log in with the USER:PASSWORD in this file
  -client-configuration FILE        Java client properties, for TLS and SASL
  --config DIR                      Where zookeeper-env.sh and java.env are, which may set CLIENT_JVMFLAGS
  --output text|json, --json        With json, each result is one line of JSON [default: text]";

pub(super) const NOT_UTF8: &str =
    "A command must be UTF-8; write other bytes with 'set -file', or in base64 with 'set -b'.";

/// The names from which a mistyped option gets its suggestion.
const NAMES: [&str; 8] = [
    "--keep-going",
    "-server",
    "-timeout",
    "-waitforconnection",
    "-r",
    "-client-configuration",
    "--config",
    "--output",
];

/// What a script does after a command has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnError {
    Stop,
    /// Runs the other commands, and still fails at the end.
    KeepGoing,
}

#[derive(Default)]
pub(super) struct ShellOptions {
    pub(super) connection: ConnectionOptions,
    pub(super) session_timeout_ms: Option<i32>,
    pub(super) accepts_read_only: bool,
    pub(super) waits_for_connection: bool,
    pub(super) ignores_chroot: bool,
    pub(super) on_error: Option<OnError>,
    pub(super) config_dir: Option<PathBuf>,
    pub(super) is_json: bool,
    /// The one command to run, with its arguments; empty if there is none.
    pub(super) command: Vec<String>,
}

fn misuse(message: impl Into<String>) -> StartError {
    StartError::configuration(message, "'zkfast help cli' lists the options.")
}

impl ShellOptions {
    /// `None` if the words ask for help.
    pub(super) fn parse(words: &[OsString]) -> Result<Option<Self>, StartError> {
        let words: Option<Vec<&str>> = words.iter().map(|word| word.to_str()).collect();
        let words = words.ok_or_else(|| StartError::configuration("an argument is not text", NOT_UTF8))?;
        let mut words = words.into_iter();
        let mut timeout = None;
        let mut format = if FormatOption::default().is_json() { "json" } else { "text" };
        let mut options = Self::default();
        let (connection, command) = (&mut options.connection, &mut options.command);
        while let Some(word) = words.next() {
            let (name, attached) =
                word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
            // No command has options of these names, so they may also follow the command.
            let is_shared = (["--output", "--json"].contains(&name) || connection::NAMES.contains(&name))
                && !command.iter().any(|word| word == "--");
            if !is_shared && (!command.is_empty() || !word.starts_with('-')) {
                command.push(word.to_owned());
                continue;
            }
            let mut value =
                || attached.or_else(|| words.next()).ok_or_else(|| misuse(format!("{name} needs a value")));
            match name.trim_start_matches('-') {
                "server" => connection.server = vec![value()?.into()],
                "admin-server" => connection.admin_server = vec![value()?.into()],
                "ca" => connection.ca = Some(value()?.into()),
                "cert" => connection.cert = Some(value()?.into()),
                "digest-file" => connection.digest_file = Some(value()?.into()),
                "json" if attached.is_none() => format = "json",
                "timeout" => timeout = Some(value()?),
                "r" => options.accepts_read_only = true,
                "waitforconnection" => options.waits_for_connection = true,
                "client-configuration" => connection.client_configuration = Some(value()?.into()),
                "config" => options.config_dir = Some(value()?.into()),
                "output" => format = value()?,
                "e" | "stop-on-error" => options.on_error = Some(OnError::Stop),
                "keep-going" => options.on_error = Some(OnError::KeepGoing),
                // zkCli skips `--` in front of the command.
                "" if word == "--" => {}
                "h" | "help" => return Ok(None),
                _ => {
                    let guess = closest(name, NAMES.into_iter().chain(connection::NAMES))
                        .map(|name| format!(" (did you mean {name}?)"));
                    return Err(misuse(format!("there is no option {name}{}", guess.unwrap_or_default())));
                }
            }
        }
        let milliseconds = |text: &str| {
            let number = text.parse::<i32>().ok().filter(|ms| *ms > 0);
            number.ok_or_else(|| misuse(format!("-timeout {text} is not a number of milliseconds")))
        };
        let session_timeout_ms = timeout.map(milliseconds).transpose()?;
        if !["text", "json"].contains(&format) {
            return Err(misuse(format!("--output {format} is neither text nor json")));
        }
        Ok(Some(Self { session_timeout_ms, is_json: format == "json", ..options }))
    }
}
