//! The shell at a terminal: line editing, history across runs, completion, and Ctrl-C.

use super::{
    commands::{self, COMMANDS},
    signals,
    state::SharedShell,
    syntax,
};
use rustyline::{
    CompletionType, Config, Context, Editor, ExternalPrinter, Helper,
    completion::{Completer, Pair},
    error::ReadlineError,
    highlight::Highlighter,
    hint::Hinter,
    history::FileHistory,
    validate::Validator,
};
use signal_hook::{consts::SIGINT, flag};
use std::{
    env,
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
};
use zkfast_client::{ChildNames, path};
use zkfast_config::StartError;

const HISTORY_LINES_MAX: usize = 1000;

/// `ZKFAST_HISTORY`, or `~/.zkfast_history`; none if the variable is empty.
fn history_file() -> Option<PathBuf> {
    match env::var_os("ZKFAST_HISTORY") {
        Some(file) => (!file.is_empty()).then(|| file.into()),
        None => Some(env::home_dir()?.join(".zkfast_history")),
    }
}

pub(super) fn run(shared: &SharedShell) -> Result<(), StartError> {
    let failed = |error: ReadlineError| {
        StartError::new(
            format!("cannot use the terminal: {error}"),
            "Give the commands as arguments or through a pipe.",
        )
    };
    let config = Config::builder().max_history_size(HISTORY_LINES_MAX).map_err(failed)?;
    let config = config.completion_type(CompletionType::List).build();
    let mut editor: Editor<Completion, FileHistory> = Editor::with_config(config).map_err(failed)?;
    editor.set_helper(Some(Completion(shared.clone())));
    // The shell works without the file, as in a container whose home is read-only.
    let history_file = history_file();
    if let Some(file) = &history_file {
        let _ = editor.load_history(file);
    }
    match editor.create_external_printer() {
        Ok(mut printer) => shared.keep_alive(move |text| drop(printer.print(text))),
        Err(_) => shared.keep_alive(|text| print!("{text}")),
    }
    let interrupt = Arc::clone(&shared.lock().interrupt);
    flag::register(SIGINT, Arc::clone(&interrupt)).map_err(StartError::signals)?;

    loop {
        // Tab completion can block on a server, so a second Ctrl-C must end the shell here too.
        signals::exit_at_second_interrupt(true).map_err(StartError::signals)?;
        let prompt = shared.lock().prompt();
        let text = match editor.readline(&prompt) {
            Ok(text) => text,
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => return Ok(()),
            Err(error) => return Err(failed(error)),
        };
        // A paste may hold several lines.
        for line in text.split(['\n', '\r']) {
            if !interrupt.load(Ordering::Relaxed)
                && syntax::words(line).first().is_some_and(|name| name != "addauth")
            {
                let _ = editor.add_history_entry(line);
                let _ = history_file.as_ref().map(|file| editor.append_history(file));
            }
            let mut shell = shared.lock();
            if shell.check_interrupt().is_ok() {
                // The first Ctrl-C stops a running command. If that does not help, the second ends the shell.
                signals::exit_at_second_interrupt(true).map_err(StartError::signals)?;
                commands::execute_line(&mut shell, line);
            }
            if shell.has_quit {
                return Ok(());
            }
        }
        if interrupt.swap(false, Ordering::Relaxed) {
            println!();
        }
    }
}

/// The most names that Tab offers. A parent may have more children than fit into memory.
const COMPLETIONS_MAX: usize = 1000;

struct Completion(SharedShell);

impl Completion {
    /// The paths that begin with `typed`. A complete name that has children is continued with a slash.
    fn paths(&self, typed: &str, open_quote: Option<char>) -> Vec<Pair> {
        let (parent, prefix) = path::split(typed).unwrap_or(("/", ""));
        let mut client = self.0.client();
        if !client.state().is_connected() {
            return Vec::new();
        }
        let (mut children, _) = ChildNames::read(&mut client, parent, false).unwrap_or_default();
        let mut names = Vec::new();
        while let Ok(Some(name)) = children.next(&mut client) {
            if name.starts_with(prefix) {
                // Keep the last of the sorted matches, so that the list has the common prefix of all.
                names.truncate(COMPLETIONS_MAX - 1);
                names.push(name);
            } else if name.as_str() > prefix {
                break;
            }
        }
        let is_unique = names.len() == 1;
        let candidate = |name: String| {
            let path = path::child(parent, &name);
            let has_children = is_unique
                && client.exists(&path, false).ok().flatten().is_some_and(|stat| stat.num_children > 0);
            let needed_quote = path.contains(' ').then_some(if path.contains('"') { '\'' } else { '"' });
            let quote = open_quote.or(needed_quote).map(String::from).unwrap_or_default();
            let replacement = match (has_children, path == typed) {
                (true, true) => format!("{quote}{path}/"),
                (false, _) if is_unique => format!("{quote}{path}{quote} "),
                _ => format!("{quote}{path}"),
            };
            Pair { display: name, replacement }
        };
        names.into_iter().map(candidate).collect()
    }
}

/// Where the word that ends `line` starts, and its quote if that is still open.
fn last_word(line: &str) -> (usize, Option<char>) {
    let (mut start, mut quote) = (0, None);
    for (at, char) in line.char_indices() {
        match quote {
            None if at == start && matches!(char, '"' | '\'') => quote = Some(char),
            None if char.is_ascii_whitespace() => start = at + 1,
            Some(open) if char == open => (start, quote) = (at + 1, None),
            _ => {}
        }
    }
    (start, quote)
}

impl Completer for Completion {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let (start, quote) = last_word(&line[..position]);
        let typed = &line[start + usize::from(quote.is_some())..position];
        let matching = |words: Vec<String>| {
            let words = words.into_iter().filter(|word| word.starts_with(typed));
            words.map(|word| Pair { replacement: format!("{word} "), display: word }).collect()
        };
        let candidates = match syntax::words(&line[..start]).first().map(String::as_str) {
            None | Some("help") => matching(COMMANDS.iter().map(|command| command.name.to_owned()).collect()),
            Some(name) if typed.starts_with('-') => {
                let options = commands::find(name).map_or(&[][..], |command| command.options);
                matching(options.iter().map(|option| format!("-{}", option.trim_end_matches(':'))).collect())
            }
            Some(_) if typed.is_empty() => {
                vec![Pair { display: "/".to_owned(), replacement: format!("{}/", &line[start..position]) }]
            }
            Some(_) if typed.starts_with('/') => self.paths(typed, quote),
            Some(_) => Vec::new(),
        };
        Ok((start, candidates))
    }
}

impl Hinter for Completion {
    type Hint = String;
}

impl Highlighter for Completion {}

impl Validator for Completion {}

impl Helper for Completion {}
