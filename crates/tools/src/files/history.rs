//! `zkfast history`: lists who changed a subtree, when and from where, and how to undo each change.
//!
//! `zkfast_host::history` merges related changes into *lines*, and lines into *groups* that one undo command
//! reverses. At a terminal, a routine group that a later one repeats is *folded*: it is only counted.

use super::{
    arguments::HistoryArguments,
    coverage::LogQuery,
    diff::{self, FieldDiff},
    log,
    output::Printer,
    place::ToolInput,
    replay::{self, FollowedNodes, HistoryPart, PastState},
    source_config::{SourceConfig, other_server_of},
};
use crate::{error::ToolError, text::json::AsText};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, IsTerminal},
    path::Path,
    process::ExitCode,
};
use zkfast_history::{
    changes::{ChangeList, DELETE, HistoryLine, SAMPLES_MAX},
    clients::{KnownClients, server_of},
    missing::MissingPeriod,
    routine,
    selection::Accident,
    span::{LogSpan, time_text},
    undo_command::Undo,
};
use zkfast_host::text::escaped;
use zkfast_storage::session_log::{self, SessionClient};
use zkfast_wire::{SessionId, Zxid};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct HistoryJson<'a> {
    changes: Vec<ChangeJson<'a>>,
    left_out: usize,
    searched: Vec<SpanJson>,
    missing: Vec<MissingJson>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MissingJson {
    after_zxid: Option<AsText<Zxid>>,
    after_time: Option<String>,
    through_zxid: Option<AsText<Zxid>>,
    through_time: Option<String>,
}

impl MissingJson {
    fn of(&MissingPeriod { after, through }: &MissingPeriod) -> Self {
        let [(after_zxid, after_time), (through_zxid, through_time)] =
            [after, through].map(|end| end.map(|(zxid, ms)| (AsText(zxid), time_text(ms))).unzip());
        Self { after_zxid, after_time, through_zxid, through_time }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ChangeJson<'a> {
    time: String,
    zxid: AsText<Zxid>,
    last_zxid: AsText<Zxid>,
    action: &'static str,
    path: &'a str,
    children: bool,
    count: u64,
    session: AsText<SessionId>,
    server: u8,
    address: Option<&'a str>,
    user: Option<&'a str>,
    undo: Option<String>,
    undo_group: Option<String>,
    diff: Option<Vec<FieldDiff>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SpanJson {
    first_zxid: AsText<Zxid>,
    first_time: String,
    last_zxid: AsText<Zxid>,
    last_time: String,
}

pub(crate) fn run(arguments: &HistoryArguments, source: &Path) -> Result<ExitCode, ToolError> {
    let mut printer = Printer::new(arguments.format);
    let mut undo = Undo {
        source: source.to_owned(),
        log_dir: arguments.source.data_log_dir.clone(),
        server: arguments.server.clone(),
        session_logs: arguments.source.sessions.clone(),
        states: Vec::new(),
    };
    let input = ToolInput::of(source, arguments.source.data_log_dir.as_deref())?;
    if let ToolInput::Directories(dirs) = &input {
        // A relative path in zoo.cfg would tie the command to this working directory.
        if source.is_file() && (dirs.snapshots.is_relative() || dirs.logs.is_relative()) {
            undo.source = dirs.snapshots.with_file_name("");
            undo.log_dir = (dirs.logs != dirs.snapshots).then(|| dirs.logs.with_file_name(""));
        }
        undo.server = undo.server.or_else(|| client_address(source));
        if undo.server.is_none()
            && let Some(advice) = other_server_of(source, dirs)
        {
            printer.note(format_args!("The undo commands need a server: {advice}"));
        }
    }
    let clients = input.clients(&arguments.source.sessions)?;
    // --diff folds nothing, because repeated changes differ in their values.
    let may_fold = io::stdout().is_terminal() && !arguments.diff;
    let list = |limit| {
        ChangeList::new(&arguments.path, limit, clients.authors())
            .selecting(arguments.selection.by.clone(), arguments.selection.only.clone())
    };
    let mut changes = list(arguments.limit);
    let mut extended = may_fold.then(|| list(arguments.limit.saturating_mul(FOLDED_FACTOR)));
    let parts = HistoryPart::all(source, &input)?;
    let (range, mut current_part) = (&arguments.range, 0);
    range.require_order()?;
    let mut query = LogQuery::new(range, &arguments.selection.by);
    let (whole, each) =
        replay::read_parts(&input, &parts, range.since, &mut printer, |part, (header, txn, _)| {
            query.add(&header, &txn);
            let begins_part = std::mem::replace(&mut current_part, part) != part;
            for list in extended.iter_mut().chain([&mut changes]) {
                if begins_part {
                    list.end_runs(i64::MAX);
                }
                list.add(&header, &txn, range.includes(&header));
            }
        })?;
    extended.iter_mut().chain([&mut changes]).for_each(|list| list.end_runs(i64::MAX));
    undo.states.extend(parts.iter().zip(&each).map(|(part, extent)| {
        part.oldest.zip(extent.span).map(|(oldest, span)| oldest..span.last.0).unwrap_or_default()
    }));
    let spans = Vec::from_iter(each.iter().filter_map(|extent| extent.span));
    let mut groups = changes.finish();
    // Folded lines must not count against --limit. So use the extended list if its other lines fit.
    if let Some(mut extended) = extended {
        let all = extended.finish();
        let shown = all.iter().zip(routine::foldable(&all)).filter(|(_, is_foldable)| !is_foldable);
        if shown.map(|(group, _)| group.lines.len()).sum::<usize>() <= arguments.limit {
            (changes, groups) = (extended, all);
        }
    }
    let dropped = changes.dropped;
    let lines = Vec::from_iter(groups.iter().flat_map(|group| &group.lines));
    let mut diffs = vec![LineDiff::new(); lines.len()];
    for (index, part) in parts.iter().enumerate().filter(|_| arguments.diff) {
        let in_part = lines.iter().zip(&mut diffs).filter(|(line, _)| undo.part_of(line) == Some(index));
        fill_diffs(
            part,
            in_part.map(|(line, diff)| (*line, changes.accident(line), diff)).collect(),
            &mut printer,
        )?;
    }

    let (mut text, mut rows, mut servers) = (Vec::new(), Vec::new(), BTreeSet::new());
    let (mut diffs, command) = (diffs.iter(), |line| undo.command(line, &changes.accident(line)));
    let mut folded = FoldedLines::new();
    for (group, is_foldable) in groups.iter().zip(routine::foldable(&groups)) {
        let (group_command, count, start) = (command(&group.sum), group.lines.len(), text.len());
        for (line, diff) in group.lines.iter().zip(&mut diffs) {
            let client = clients.during(line.session, LogSpan { first: line.first, last: line.last });
            servers.extend(
                (client.is_none() && line.session != SessionId(0)).then_some(server_of(line.session)),
            );
            text.push(as_text(line, client));
            let diff = arguments.diff.then(|| describe_diff(diff, &mut text));
            rows.push(ChangeJson {
                time: time_text(line.first.1),
                zxid: AsText(line.first.0),
                last_zxid: AsText(line.last.0),
                action: action(line),
                path: &line.path,
                children: line.is_children,
                count: line.count,
                session: AsText(line.session),
                server: server_of(line.session),
                address: client.map(|client| &*client.address),
                user: client.map(|client| &*client.user),
                undo: command(line),
                undo_group: group_command.clone(),
                diff,
            });
        }
        text.extend(
            (group_command.is_some() && count > 1).then(|| {
                format!("  One command reverses these {count} lines ({} changes).", group.sum.count)
            }),
        );
        text.extend((group_command.is_some() && changes.may_mix_users(&group.sum)).then(|| {
            "  Warning: these sessions may belong to different users. Check the command with -n first."
                .to_owned()
        }));
        text.extend(group_command.map(|command| format!("  undo: {command}")));
        if may_fold && is_foldable {
            text.truncate(start);
            let sum = &group.sum;
            let span = LogSpan { first: sum.first, last: sum.last };
            let (line_count, all) = folded.entry(sum.session).or_insert((0, span));
            *line_count += count;
            all.last = all.last.max(span.last);
        }
    }
    text.extend(describe_folded(&folded, &clients));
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
    let searched = spans.iter().map(|LogSpan { first, last }| SpanJson {
        first_zxid: AsText(first.0),
        first_time: time_text(first.1),
        last_zxid: AsText(last.0),
        last_time: time_text(last.1),
    });
    let periods = query.missing_from_listing(&whole, input.is_directories());
    let missing = periods.iter().map(MissingJson::of).collect();
    let json = HistoryJson { changes: rows, left_out: dropped, searched: searched.collect(), missing };
    printer.result(&text.join("\n"), &json)?;
    log::report_missing(source, &periods, &mut printer)?;
    printer.finish()
}

/// If lines may be folded, the extended list holds this multiple of `--limit`.
const FOLDED_FACTOR: usize = 250;

/// For each session, the number of its folded lines and their range.
type FoldedLines = BTreeMap<SessionId, (usize, LogSpan)>;

fn describe_folded(folded: &FoldedLines, clients: &KnownClients) -> Vec<String> {
    let mut text = Vec::new();
    for (&session, &(count, span)) in folded {
        let who = KnownClients::describe(clients.during(session, span), session, 0);
        text.push(format!("Folded {count} routine lines by {who}: {span}."));
    }
    if !folded.is_empty() {
        text.push(
            "A later line repeats each folded one. To see them all, add '--diff' or '| cat'.".to_owned(),
        );
    }
    text
}

/// The states of a line's znodes before and after it.
type LineDiff = BTreeMap<String, [PastState; 2]>;

/// Replays `part`, and stores in each line's diff the states before its first change and after its last.
fn fill_diffs(
    part: &HistoryPart<'_>,
    mut lines: Vec<(&HistoryLine, Accident<'_>, &mut LineDiff)>,
    printer: &mut Printer,
) -> Result<(), ToolError> {
    let Some(first) = lines.iter().map(|(line, ..)| line.first.0).min() else { return Ok(()) };
    let mut nodes = FollowedNodes::<Vec<usize>>::new();
    for (index, (line, ..)) in lines.iter().enumerate() {
        line.samples.iter().for_each(|path| nodes.entry(path.clone()).or_default().1.push(index));
    }
    let base = part.load(&mut nodes, first, printer)?;
    part.follow(&mut nodes, base, printer, |change, [old, new], indexes| {
        for index in indexes {
            let (_, accident, diff) = &mut lines[*index];
            if accident.includes(change) {
                diff.entry(change.path.to_owned()).or_insert([old.clone(), None])[1].clone_from(new);
            }
        }
    })?;
    Ok(())
}

/// Adds the lines of `diff` to `text`, and returns it as JSON.
fn describe_diff(diff: &LineDiff, text: &mut Vec<String>) -> Vec<FieldDiff> {
    let mut rows = Vec::new();
    for (path, states) in diff {
        rows.extend(diff::describe(path, states.each_ref(), text));
    }
    text.extend(
        (diff.len() == SAMPLES_MAX).then(|| format!("    A line shows at most {SAMPLES_MAX} znodes.")),
    );
    rows
}

fn action(line: &HistoryLine) -> &'static str {
    if line.is_recursive_delete() { "deleteall" } else { line.action }
}

fn as_text(line: &HistoryLine, client: Option<&SessionClient>) -> String {
    let path = escaped(&line.path);
    let path = if line.is_children { format!("{}/*", path.trim_end_matches('/')).into() } else { path };
    let count = match line.count {
        1 => String::new(),
        count if line.action == DELETE => format!(" ({count} znodes)"),
        count if line.has_descendants => {
            format!(" and below ({count} times until {})", time_text(line.last.1))
        }
        count => format!(" ({count} times until {})", time_text(line.last.1)),
    };
    let who = KnownClients::describe(client, line.session, line.sessions.len() - 1);
    format!("{} {} {} {path}{count} by {who}", time_text(line.first.1), line.first.0, action(line))
}

/// The client address in a `zoo.cfg`.
pub(crate) fn client_address(config: &Path) -> Option<String> {
    SourceConfig::read(config)?.client_address()
}
