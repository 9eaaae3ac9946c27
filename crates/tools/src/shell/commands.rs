//! The table of the shell's commands, their dispatch, and the commands that control the shell itself.

use super::{
    acl,
    error::{CommandError, CommandResult},
    export, find, import,
    json::JsonLine,
    members, nodes, quota, restore,
    state::Shell,
    subtree,
    syntax::{self, Invocation, QUOTING_ADVICE, refuse_unless_zk_cli},
    transaction, watches,
};
use crate::text::spelling::closest;
use zkfast_client::ConnectString;
use zkfast_config::version;

/// The number of commands that `history` prints, as in zkCli.
const HISTORY_LINES: usize = 11;

type Action = fn(&mut Shell, &Invocation) -> CommandResult;

pub(super) struct ShellCommand {
    pub(super) name: &'static str,
    /// The arguments, as a usage message shows them. For zkCli's commands this is zkCli's text.
    synopsis: &'static str,
    summary: &'static str,
    /// The names of the options. A name ends in `:` if the option takes a value.
    pub(super) options: &'static [&'static str],
    /// Lines on the options, which follow the synopsis in a usage message.
    details: &'static str,
    /// Lines that only `help` prints, so that the usage message stays zkCli's.
    more_help: &'static str,
    /// The options of which the command uses all values.
    repeatable: &'static [&'static str],
    operands_min: usize,
    operands_max: usize,
    needs_server: bool,
    action: Action,
}

const fn command(
    name: &'static str,
    synopsis: &'static str,
    summary: &'static str,
    action: Action,
) -> ShellCommand {
    ShellCommand {
        name,
        synopsis,
        summary,
        options: &[],
        details: "",
        more_help: "",
        repeatable: &[],
        operands_min: 0,
        operands_max: 0,
        needs_server: true,
        action,
    }
}

impl ShellCommand {
    const fn takes(self, options: &'static [&'static str], operands_min: usize) -> Self {
        Self { options, operands_min, operands_max: operands_min, ..self }
    }

    const fn repeats(self, repeatable: &'static [&'static str]) -> Self {
        Self { repeatable, ..self }
    }

    const fn details(self, details: &'static str) -> Self {
        Self { details, ..self }
    }

    const fn more_help(self, more_help: &'static str) -> Self {
        Self { more_help, ..self }
    }

    /// Allows optional operands.
    const fn at_most(self, operands_max: usize) -> Self {
        Self { operands_max, ..self }
    }

    /// The command's action refuses the operands that it does not support.
    const fn checks_operands(self) -> Self {
        self.at_most(usize::MAX)
    }

    /// The command runs without a connection.
    const fn local(self) -> Self {
        Self { needs_server: false, ..self }
    }

    fn usage(&self) -> String {
        format!("{} {}{}", self.name, self.synopsis, self.details)
    }
}

/// In the order of zkCli's usage message, which sorts by bytes.
#[rustfmt::skip]
pub(super) const COMMANDS: &[ShellCommand] = &[
    command("abort", "", "Discard the open transaction", transaction::abort).local(),
    command("addWatch", "[-m mode] path # optional mode is one of [PERSISTENT, PERSISTENT_RECURSIVE] - default is PERSISTENT_RECURSIVE",
        "Set a watch that stays after it has fired", watches::add).takes(&["m:"], 1).checks_operands(),
    command("addauth", "scheme auth", "Add an identity, such as: digest user:password", acl::add_auth).takes(&[], 1).at_most(2),
    command("check", "[-v version] path", "In a transaction, require that a node exists, or has a version", transaction::check)
        .takes(&["v:"], 1).local(),
    command("close", "", "End the session", close).local(),
    command("commit", "", "Apply all commands since multi, or none", transaction::commit).local(),
    command("config", "[-c] [-w] [-s]", "Print the members of the ensemble; with -c, their client addresses", members::config)
        .takes(&["c", "w", "s"], 0),
    command("connect", "host:port", "End the session and start a new one", connect).at_most(1).local(),
    command("create", "[-s] [-e] [-c] [-t ttl] path [data] [acl]", "Create a node: sequential, ephemeral, a container, or with a TTL",
        nodes::create).takes(&["s", "e", "c", "t:", "p", "file:"], 1).at_most(3)
        .more_help("\n -p           Create missing parents\n -file <arg>  Read the data from a file, or - for standard input"),
    command("delete", "[-v version] path", "Delete a node that has no children", nodes::delete).takes(&["v:"], 1).at_most(2),
    command("deleteall", "path [-b batch size]", "Delete a node and all below it", subtree::delete_all).takes(&["b:"], 1),
    command("delquota", "[-n|-b|-N|-B] path", "Remove one limit of a quota, or the whole quota", quota::delete)
        .takes(&["n", "b", "N", "B"], 1),
    command("du", "[-d depth] [path]", "Print bytes of data and numbers of nodes, by subtree", subtree::du).takes(&["d:"], 0)
        .checks_operands(),
    command("exit", "[code]", "The same as quit, with an optional exit code", exit).checks_operands().local(),
    command("export", "[-f] path [file]", "Write a subtree with its data and ACLs; -f replaces the file", export::run)
        .takes(&["f", "snapshot"], 1).at_most(2)
        .more_help("\n -snapshot   Write all of / with versions and sequence counters, for 'zkfast restore'"),
    command("find", "[path] [-name pattern] [-data text] [-type ephemeral|persistent] [-maxdepth depth] [test]... [-delete]",
        "Print or delete matching nodes", find::run).more_help(find::OPTIONS_HELP)
        .takes(&["name:", "path:", "data:", "type:", "size:", "maxdepth:", "mindepth:", "ctime:", "cmin:",
            "mtime:", "mmin:", "leaf", "empty", "delete"], 0).checks_operands()
        .repeats(&["name", "path", "data", "type", "size", "ctime", "cmin", "mtime", "mmin"]),
    command("get", "[-s] [-w] [-b] [-x] path", "Print a node's data", nodes::get).takes(&["s", "w", "b", "x", "raw"], 1).at_most(2)
        .more_help("\n -raw Output exactly the data's bytes, without a line break")
        .details("\n -b   Output data in base64 format\n -s   Print znode stats additionally\n -w   Watch for changes on the znode\n -x   Output data in hexdump format\n"),
    command("getAcl", "[-s] path", "Print a node's ACL", acl::get).takes(&["s"], 1),
    command("getAllChildrenNumber", "path", "Count the nodes below a node", nodes::count).takes(&[], 1),
    command("getEphemerals", "path", "List this session's ephemeral nodes", nodes::ephemerals).at_most(1),
    command("help", "[command]", "List the commands, or explain one", help).at_most(1).local(),
    command("history", "", "List the last commands", history).local(),
    command("import", "[-f] path file", "Create a subtree from an export; -f overwrites existing nodes", import::run)
        .takes(&["f", "counter-max:"], 2).more_help("\n -counter-max n   Raise sequence counters up to this value; 0 discards the saved ones"),
    command("listquota", "path", "Print a quota and what is used of it", quota::list).takes(&[], 1),
    command("ls", "[-s] [-w] [-R] path", "List a node's children; with -R, all below it", nodes::ls).takes(&["s", "w", "R"], 1).at_most(2),
    command("multi", "", "Begin a transaction of create, set, delete and check commands", transaction::begin)
        .checks_operands().local(),
    command("printwatches", "on|off", "Show or hide watch events", print_watches).at_most(1).local(),
    command("quit", "", "End the session and the shell", quit).checks_operands().local(),
    command("reconfig", "[-s] [-v version] [[-file path] | [-members serverID=host:port1:port2;port3[,...]*]] | \
        [-add serverId=host:port1:port2;port3[,...]]* [-remove serverId[,...]*]", "Change the members of the ensemble",
        members::reconfig).takes(&["s", "v:", "file:", "members:", "add:", "remove:"], 0)
        .repeats(&["members", "add", "remove"]),
    command("redo", "cmdno", "Run a command from the history again", redo).at_most(1).local(),
    command("removewatches", "path [-c|-d|-a] [-l]", "Remove watches: child, data, -p persistent, -r recursive, or any",
        watches::remove).takes(&["c", "d", "p", "r", "a", "l"], 1).local(),
    command("restore", "[-n] [-until point | -before zxid] [-missing | -delete] path source",
        "Bring a subtree back from a backup or a data directory; -n previews", restore::run)
        .takes(&["n", "until:", "before:", "undo:", "only:", "by:", "overwrite:", "force", "missing",
            "delete", "from:", "counter-max:", "data-log-dir:", "salvage", "whole-log"], 2).repeats(&["by", "overwrite"])
        .details(restore::OPTIONS_HELP).local(),
    command("set", "path data [-s] [-v version] [-b]", "Replace a node's data", nodes::set).takes(&["s", "v:", "b", "file:"], 2)
        .more_help("\n -file <arg> Read the data from a file, or - for standard input")
        .details("\n -b         Supply data in base64 format\n -s         Print znode stats additionally\n -v <arg>   Set with an expected version\n"),
    command("setAcl", "[-s] [-v version] [-R] path acl", "Replace an ACL by scheme:id:cdrwa[,...]; with -R, all below too",
        acl::set).takes(&["s", "v:", "R"], 2),
    command("setquota", "-n|-b|-N|-B val path", "Limit nodes or bytes of a subtree; capitals set hard limits", quota::set)
        .takes(&["n:", "b:", "N:", "B:"], 1),
    command("stat", "[-w] path", "Print a node's metadata", nodes::stat).takes(&["w"], 1).at_most(2),
    command("sync", "path", "Wait until the server has caught up with the leader", nodes::sync).takes(&[], 1),
    command("tree", "[-d depth] [path]", "Draw a subtree", subtree::tree).takes(&["d:"], 0).checks_operands(),
    command("version", "", "Print the shell's version", print_version).checks_operands().local(),
    command("watch", "[-n count] [path]", "Print changes in a subtree as they happen, until Ctrl-C", watches::follow)
        .takes(&["n:"], 0).at_most(1),
    command("whoami", "", "Print the identities of this connection", acl::who_am_i),
];

pub(super) fn find(name: &str) -> Option<&'static ShellCommand> {
    COMMANDS.iter().find(|command| command.name == name)
}

/// Runs one line of input, which lacks its line break, and reports its outcome.
pub(super) fn execute_line(shell: &mut Shell, line: &str) {
    if line.trim_ascii().is_empty() || syntax::is_comment(line) {
        return;
    }
    shell.history.push(line);
    let outcome = syntax::checked_words(line).and_then(|words| execute(shell, &words));
    shell.end_command(outcome);
}

/// Runs the command that the first of `words` names.
pub(super) fn execute(shell: &mut Shell, words: &[String]) -> CommandResult {
    let Some((name, arguments)) = words.split_first() else { return Ok(()) };
    let Some(command) = find(name) else {
        let lines: String =
            COMMANDS.iter().map(|command| format!("\n\t{} {}", command.name, command.synopsis)).collect();
        shell.output.text_note(&format!(
            "ZooKeeper -server host:port -client-configuration properties-file cmd args{lines}"
        ));
        return Err(unknown(shell, name));
    };
    if shell.transaction.is_some() && !transaction::ALLOWED.contains(&command.name) {
        return Err(CommandError::invalid(format!(
            "'{name}' cannot be part of a transaction, which takes create, set, delete and check. 'abort' ends it."
        )));
    }
    if command.needs_server && shell.client().state().has_ended() && !shell.output.is_json {
        shell.output.text("Not connected")?;
        return Err(CommandError::Reported);
    }
    // This comes before the options are parsed, because those of `zkfast history` are unknown here.
    if name == "history" && arguments.iter().any(|word| word.starts_with('/')) {
        let hint = outside_hint(name);
        shell
            .output
            .note(&format!("Here, 'history' lists your commands, not the changes to a znode. {hint}"));
    }
    let invocation = Invocation::parse(command.options, arguments)?;
    run(shell, command, &invocation).map_err(|error| match error {
        CommandError::Usage => CommandError::Invalid(command.usage()),
        CommandError::TooManyOperands => {
            let hint = if command.options.contains(&"v:") { " To require a version, use -v." } else { "" };
            CommandError::Invalid(format!("{error}{hint} {QUOTING_ADVICE}\n{name} {}", command.synopsis))
        }
        CommandError::UnexpectedWord(_) => CommandError::Invalid(format!("{error}\n{}", command.usage())),
        other => other,
    })
}

fn run(shell: &mut Shell, command: &ShellCommand, invocation: &Invocation) -> CommandResult {
    // A file takes the place of the data.
    let has_file = invocation.has("file") && command.operands_max > 0;
    let operands = invocation.operands.len() + usize::from(has_file);
    refuse_unless_zk_cli(operands > command.operands_max, || CommandError::TooManyOperands)?;
    if operands < command.operands_min {
        return Err(CommandError::Usage);
    }
    invocation.refuse_repeats(command.repeatable)?;
    if command.needs_server {
        shell.connect(invocation.operand(0).filter(|path| path.starts_with('/')).unwrap_or_default())?;
    }
    (command.action)(shell, invocation)
}

/// Points to a command of `zkfast` itself. It omits the typed arguments, because without this shell's options
/// they might reach another server.
fn outside_hint(verb: &str) -> String {
    format!("Use 'zkfast {verb}' outside this shell. For its options, run: zkfast help {verb}")
}

fn unknown(shell: &Shell, name: &str) -> CommandError {
    let hint = if name == "zkfast" {
        Some("Run this command outside this shell, which 'quit' ends.".to_owned())
    } else if (shell.is_verb)(name) {
        Some(outside_hint(name))
    } else {
        let guess = closest(name, COMMANDS.iter().map(|command| command.name));
        guess.map(|name| format!("Did you mean '{name}'?"))
    };
    let hint = hint.map(|hint| format!("\n{hint}")).unwrap_or_default();
    CommandError::Unknown(format!("Command not found: Command not found {name}{hint}"))
}

/// One line for each command.
pub(crate) fn overview() -> String {
    let lines: Vec<_> =
        COMMANDS.iter().map(|command| format!("  {:22}{}", command.name, command.summary)).collect();
    lines.join("\n") + "\n\n'help COMMAND' shows its arguments."
}

fn help(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let text = match invocation.operand(0) {
        None => overview(),
        Some(name) => {
            let command = find(name).ok_or_else(|| unknown(shell, name))?;
            format!("{}.\n{}{}", command.summary, command.usage().trim_end(), command.more_help)
        }
    };
    shell.output.result(&text, &JsonLine::Help { help: &text })
}

fn close(shell: &mut Shell, _: &Invocation) -> CommandResult {
    shell.client().close();
    Ok(())
}

fn quit(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    end_shell(shell, invocation, 0)
}

/// Ends the shell even if it has more than `operands_max` operands: the rest of a script must not run.
fn end_shell(shell: &mut Shell, invocation: &Invocation, operands_max: usize) -> CommandResult {
    shell.client().close();
    shell.print_events()?;
    shell.output.flush()?;
    shell.has_quit = true;
    refuse_unless_zk_cli(invocation.operands.len() > operands_max, || CommandError::TooManyOperands)
}

fn exit(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    end_shell(shell, invocation, 1)?;
    if let Some(code) = invocation.operand(0) {
        shell.exit_code = code.parse().map_err(|_| CommandError::invalid("An exit code is 0 to 255."))?;
    }
    Ok(())
}

fn connect(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let text = invocation.operand(0).unwrap_or(&shell.server_text).to_owned();
    let servers = text.parse::<ConnectString>().map_err(|error| CommandError::invalid(error.to_string()))?;
    shell.replace_session(&text, servers)?;
    shell.is_server_typed |= invocation.operand(0).is_some();
    shell.connect("")
}

fn history(shell: &mut Shell, _: &Invocation) -> CommandResult {
    let count = shell.history.count;
    for number in count.saturating_sub(HISTORY_LINES)..count {
        if let Some(line) = shell.history.get(number) {
            shell
                .output
                .result(&format!("{number} - {line}"), &JsonLine::History { number, command: line })?;
        }
    }
    Ok(())
}

fn redo(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let Some(number) = invocation.operand(0) else {
        return refuse_unless_zk_cli(true, || CommandError::Usage);
    };
    // The last line of the history is this command.
    let number =
        number.parse::<usize>().ok().filter(|number| *number < shell.history.count.saturating_sub(1));
    let line = number.and_then(|number| shell.history.get(number));
    let line = line.ok_or_else(|| CommandError::invalid("Command index out of range"))?.to_owned();
    let words = syntax::checked_words(&line)?;
    if words.first().is_some_and(|name| name == "redo") {
        return Err(CommandError::invalid("No redoing redos"));
    }
    shell.history.replace_last(&line);
    execute(shell, &words)
}

fn print_watches(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    if let Some(setting) = invocation.operand(0) {
        refuse_unless_zk_cli(!matches!(setting, "on" | "off"), || CommandError::Usage)?;
        shell.prints_watches = setting == "on";
        return Ok(());
    }
    let is_on = shell.prints_watches;
    let text = format!("printwatches is {}", if is_on { "on" } else { "off" });
    shell.output.result(&text, &JsonLine::PrintWatches { printwatches: is_on })
}

fn print_version(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    if !invocation.operands.is_empty() {
        return Err(CommandError::Usage);
    }
    let version = version::full();
    shell.output.result(&format!("ZooKeeper CLI version: {version}"), &JsonLine::Version { version })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: `help` offers an option that the command refuses.
    #[test]
    fn each_option_in_a_help_text_is_accepted() {
        for command in COMMANDS {
            let help = format!("{} {}{}", command.summary, command.usage(), command.more_help);
            let words = help.split([' ', '[', ']', '|', '\n', ',', ';', '.', ':']);
            for option in words.filter_map(|word| word.strip_prefix('-')).filter(|name| !name.is_empty()) {
                let is_accepted = command.options.iter().any(|name| name.trim_end_matches(':') == option);
                assert!(is_accepted, "{} -{option}", command.name);
            }
        }
    }
}
