//! `zkfast history`: who changed a subtree, when and from where, and the command that undoes each delete.

use super::{
    arguments::HistoryArguments,
    changes::{ChangeList, DELETE, GroupedChange},
    log::{self, LogSpan},
    output::{Printer, escaped},
    place::{self, ToolInput},
    point::time_text,
};
use crate::{error::ToolError, installation::scripts, secure::shell_word};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    process::ExitCode,
};
use zkfast_config::{ZooCfg, ensemble::HostPort, zoo_cfg::is_any};
use zkfast_storage::{
    misnamed::FileKind,
    proven,
    session_log::{self, SessionClient},
};
use zkfast_wire::{SessionId, Zxid};

pub(crate) fn run(arguments: &HistoryArguments, source: &Path) -> Result<ExitCode, ToolError> {
    let mut printer = Printer::new(arguments.format);
    let mut clients = Vec::new();
    for file in &arguments.sessions {
        clients.extend(session_log::read(file).map_err(ToolError::at(file))?);
    }
    let mut undo = Undo {
        source: source.to_owned(),
        log_dir: arguments.data_log_dir.clone(),
        server: arguments.server.clone(),
        committed: proven::ALL,
        states: Vec::new(),
    };
    // Each input comes with the zxid of its oldest snapshot.
    let mut inputs = Vec::new();
    match ToolInput::of(source, arguments.data_log_dir.as_deref())? {
        ToolInput::Directories(dirs) => {
            clients.extend(
                session_log::read(&dirs.snapshots.join("..").join(session_log::NAME)).unwrap_or_default(),
            );
            // A relative path in zoo.cfg would tie the command to this working directory.
            if source.is_file() && (dirs.snapshots.is_relative() || dirs.logs.is_relative()) {
                undo.source = dirs.snapshots.with_file_name("");
                undo.log_dir = (dirs.logs != dirs.snapshots).then(|| dirs.logs.with_file_name(""));
            }
            undo.committed = proven::read(&dirs.snapshots);
            undo.server = undo.server.or_else(|| client_address(source));
            for part in dirs.superseded().into_iter().map(|(_, folders)| folders).chain([dirs]) {
                if !part.logs.exists() || place::files(&part).is_ok_and(|(_, logs)| logs.is_empty()) {
                    continue;
                }
                inputs.push((
                    place::files(&part)?.0.first().map(|oldest| oldest.zxid),
                    ToolInput::Directories(part),
                ));
            }
        }
        file @ ToolInput::File(kind) => {
            inputs.push((matches!(kind, FileKind::Backup).then_some(Zxid::ZERO), file))
        }
    }
    let (mut changes, mut spans) = (ChangeList::new(&arguments.path, arguments.limit), Vec::new());
    for (oldest, input) in inputs {
        let span = log::read(&input, source, &arguments.range, &mut printer, |_, (header, txn, _)| {
            changes.add(&header, &txn);
            Ok(())
        })?;
        changes.end_runs(i64::MAX);
        undo.states.extend(oldest.zip(span).map(|(oldest, span)| oldest..span.last.0));
        spans.extend(span);
    }
    let (lines, dropped) = changes.finish();

    let clients: BTreeMap<_, _> =
        clients.iter().map(|client| ((client.session, client.zxid), client)).collect();
    let (mut text, mut rows, mut servers) = (Vec::new(), Vec::new(), BTreeSet::new());
    for line in &lines {
        let known = clients.range((line.session, Zxid(i64::MIN))..(line.session, line.first.0));
        let (client, command) = (known.map(|(_, client)| *client).next_back(), undo.command(line));
        servers.extend((client.is_none() && line.session != SessionId(0)).then_some(server_of(line.session)));
        text.push(as_text(line, client));
        text.extend(command.iter().map(|command| format!("  undo: {command}")));
        rows.push(json!({
            "time": time_text(line.first.1), "zxid": line.first.0.to_string(), "lastZxid": line.last.0.to_string(),
            "action": action(line), "path": line.path, "children": line.is_children, "count": line.count,
            "session": line.session.to_string(), "server": server_of(line.session), "address": client.map(|client| &client.address),
            "user": client.map(|client| &client.user), "undo": command,
        }));
    }
    text.extend(lines.is_empty().then(|| format!("No change to {} was found.", escaped(&arguments.path))));
    text.extend(
        (dropped > 0)
            .then(|| format!("{dropped} older lines are left out. Use --limit, --since or --until.")),
    );
    text.extend(servers.iter().map(|server| {
        format!("For the clients of server {server}, run this there, or name a copy of its dataDir/{} with --sessions. Apache writes no such file; search its audit log.", session_log::NAME)
    }));
    text.extend(spans.iter().map(|span| format!("Searched {span}.")));
    text.extend(spans.is_empty().then(|| {
        "There are no transactions here. If the server has a dataLogDir, name its zoo.cfg. A backup needs --follow or --history.".to_owned()
    }));
    let searched = |LogSpan { first, last }: &LogSpan| json!({ "firstZxid": first.0.to_string(), "firstTime": time_text(first.1), "lastZxid": last.0.to_string(), "lastTime": time_text(last.1) });
    let fields = json!({ "changes": rows, "leftOut": dropped, "searched": spans.iter().map(searched).collect::<Value>() });
    printer.result(&text.join("\n"), &fields)?;
    printer.finish()
}

/// The id of the server that created the session (row S1).
fn server_of(session: SessionId) -> u8 {
    session.0.to_be_bytes()[0]
}

fn action(line: &GroupedChange) -> &'static str {
    if line.is_recursive_delete() { "deleteall" } else { line.action }
}

fn as_text(line: &GroupedChange, client: Option<&SessionClient>) -> String {
    let (session, path) = (line.session, escaped(&line.path));
    let path = if line.is_children { format!("{}/*", path.trim_end_matches('/')).into() } else { path };
    let count = match line.count {
        1 => String::new(),
        count if line.action == DELETE => format!(" ({count} znodes)"),
        count => format!(" ({count} times until {})", time_text(line.last.1)),
    };
    let who = match client {
        Some(client) => {
            format!("{} from {}, session {session}", escaped(&client.user), escaped(&client.address))
        }
        None if session == SessionId(0) => "the leader".to_owned(),
        None => format!("session {session} of server {}", server_of(session)),
    };
    format!("{} {} {} {path}{count} by {who}", time_text(line.first.1), line.first.0, action(line))
}

/// The client address in a `zoo.cfg`.
fn client_address(config: &Path) -> Option<String> {
    let cfg = ZooCfg::load(config, &scripts::server_flags(config), None).ok()?;
    let (host, port) = cfg
        .client_port
        .map(|port| (cfg.client_host, port))
        .or(cfg.tls.port.map(|port| (cfg.tls.host, port)))?;
    Some(
        HostPort { host: host.filter(|host| !is_any(host)).unwrap_or("localhost".to_owned()), port }
            .to_string(),
    )
}

/// Writes the commands that restore deleted znodes.
struct Undo {
    source: PathBuf,
    log_dir: Option<PathBuf>,
    server: Option<String>,
    /// The source marks the transactions through this one as committed.
    committed: Zxid,
    /// The states that the source can restore.
    states: Vec<std::ops::Range<Zxid>>,
}

impl Undo {
    fn command(&self, line: &GroupedChange) -> Option<String> {
        let zxid = line.first.0;
        if line.action != DELETE
            || line.is_ephemeral
            || !self.states.iter().any(|states| states.contains(&Zxid(zxid.0 - 1)))
        {
            return None;
        }
        let file =
            |path: &Path| shell_word(&std::path::absolute(path).unwrap_or(path.to_owned()).to_string_lossy());
        let mut words = vec!["zkfast cli".to_owned()];
        words.extend(self.server.iter().map(|server| format!("-server {}", shell_word(server))));
        let last = if line.last.0 > zxid { format!("..{}", line.last.0) } else { String::new() };
        words.push(format!(
            "restore --missing {} {} --undo {zxid}{last}",
            shell_word(&line.path),
            file(&self.source)
        ));
        words.extend(self.log_dir.iter().map(|dir| format!("--data-log-dir {}", file(dir))));
        words.extend((zxid > self.committed).then(|| "--whole-log".to_owned()));
        Some(words.join(" "))
    }
}
