//! `addWatch`, `removewatches`, and `watch`, which follows a subtree.

use super::{
    error::{AtPath, CommandError, CommandResult},
    output::event_name,
    state::Shell,
    syntax::Invocation,
};
use std::time::Duration;
use zkfast_client::{ClientError, ClientEvent, ClientState, path};
use zkfast_wire::{
    ErrorCode, EventKind,
    watch::{AddWatchMode, WatcherKind},
};

/// How often `watch` looks for Ctrl-C.
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn add(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let mode = match invocation.value("m").map(str::to_uppercase).as_deref() {
        _ if invocation.operands.len() > 1 => return Err(CommandError::Usage),
        None | Some("PERSISTENT_RECURSIVE") => AddWatchMode::PersistentRecursive,
        Some("PERSISTENT") => AddWatchMode::Persistent,
        Some(_) => return Err(CommandError::Usage),
    };
    shell.client().add_watch(invocation.path(), mode).at(invocation.path())
}

pub(super) fn remove(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let kinds = [
        ("c", WatcherKind::Children),
        ("d", WatcherKind::Data),
        ("p", WatcherKind::Persistent),
        ("r", WatcherKind::PersistentRecursive),
    ];
    invocation.refuse_two_of(&["c", "d", "p", "r", "a"])?;
    let kind =
        kinds.iter().find(|(name, _)| invocation.has(name)).map_or(WatcherKind::Any, |(_, kind)| *kind);
    let path = invocation.path();
    // Without a connection the server has no watches, so it is enough to remove the client's record of them.
    if invocation.has("l") && !shell.client().state().is_connected() {
        let had_any = shell.client().forget_watches(path, kind);
        return if had_any { Ok(()) } else { Err(CommandError::refused(ErrorCode::NO_WATCHER, path)) };
    }
    shell.connect(path)?;
    shell.client().remove_watches(path, kind).at(path)
}

pub(super) fn follow(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let (root, count) = (invocation.path(), invocation.number("n", "an unsigned")?.unwrap_or(u64::MAX));
    shell.client().add_watch(root, AddWatchMode::PersistentRecursive).at(root)?;
    shell.output.note(&format!("Watching {root} and all below it."));
    let outcome = print_changes(shell, root, count);

    let mut client = shell.client();
    if client.state().is_connected() {
        // Servers before 3.9 can only remove all kinds at once.
        let removed = client.remove_watches(root, WatcherKind::PersistentRecursive);
        let _ = removed.or_else(|_| client.remove_watches(root, WatcherKind::Any));
    }
    client.forget_watches(root, WatcherKind::PersistentRecursive);
    let late: Vec<_> = std::iter::from_fn(|| client.take_event()).collect();
    drop(client);
    for event in late {
        match &event {
            // These belong to the watch that has just ended.
            ClientEvent::Node { path, .. } | ClientEvent::WatchRemoved(_, path)
                if path::relative(root, path).is_some() => {}
            other => shell.print_event(other)?,
        }
    }
    match outcome {
        Err(CommandError::Interrupted) => Ok(()),
        other => other,
    }
}

fn print_changes(shell: &mut Shell, root: &str, mut count: u64) -> CommandResult {
    while count > 0 {
        shell.check_interrupt()?;
        let mut event = shell.client().take_event();
        if event.is_none() {
            shell.output.flush()?;
            event = shell.client().next_event(INTERRUPT_INTERVAL);
        }
        let Some(event) = event else { continue };
        match &event {
            ClientEvent::Node { kind, path, zxid }
                if path::relative(root, path).is_some() && *kind != EventKind::NodeChildrenChanged =>
            {
                let zxid = if zxid.0 < 0 { "-".to_owned() } else { zxid.to_string() };
                let line = match shell.output.is_json {
                    true => shell.output.event(&event),
                    false => format!("{zxid} {} {path}", event_name(*kind)),
                };
                shell.output.line(&line)?;
                count -= 1;
            }
            ClientEvent::State(ClientState::Disconnected) => {
                shell.output.note("Disconnected. Changes are missed until the shell has reconnected.");
            }
            ClientEvent::State(state) if state.is_connected() => shell.output.note("Reconnected."),
            ClientEvent::State(ClientState::Expired) => {
                return Err(CommandError::refused(ErrorCode::SESSION_EXPIRED, root));
            }
            ClientEvent::State(_) => return Err(ClientError::NotConnected).at(root),
            other => shell.print_event(other)?,
        }
    }
    Ok(())
}
