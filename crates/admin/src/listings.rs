//! The commands whose answers list connections, sessions or watches. They may be tens of megabytes long, so a thread of their own
//! sorts and prints them, and probes are answered meanwhile.

use super::{
    Service,
    commands::{Command, Facts},
    content::{Answer, body_holding, json_bytes, json_content},
};
use crate::{
    metrics::{
        StatusSnapshot,
        four_letter::Word,
        watch_list::{WatchRow, WatchRows},
    },
    reply::success,
    runtime::{gather::Gather, memory},
};
use serde::Serialize;
use std::io::Write;
use tokio::sync::oneshot;
use zkfast_config::limits;

/// The most JSON text that a watch adds to its path, for sizing the buffer.
const ROW_OVERHEAD_BYTES: usize = 48;

#[derive(Serialize)]
struct WatchTotals {
    num_connections: usize,
    num_paths: usize,
    num_total_watches: usize,
}

/// The answer to a command for which [`Command::is_listing`] holds.
pub(crate) async fn answer(service: &Service, command: &'static Command) -> Result<Answer, String> {
    let gather = service.gather(command.word).await?.ok_or(super::commands::NOT_SERVING)?;
    let mut status = service.setup.registry.status(command.word);
    if command.reads_disk {
        service.read_disk(&mut status).await?;
    }
    let (sender, printed) = oneshot::channel();
    let work = move || {
        let json = print(command, &gather, status);
        memory::give_back();
        // The body keeps its listing alive until it is sent: the server's next listing waits for that.
        let answer = json.map(|json| json_content(body_holding(json, gather)));
        // The caller may have gone.
        let _ = sender.send(answer);
    };
    let thread = std::thread::Builder::new().name("listing".to_owned()).spawn(work);
    thread.map_err(|error| format!("cannot spawn a thread for this answer: {error}"))?;
    printed.await.map_err(|_| "the answer could not be printed".to_owned())?
}

fn print(command: &Command, gather: &Gather, mut status: StatusSnapshot) -> Result<Vec<u8>, String> {
    let (name, watches) = (command.names[0], gather.take_watches());
    match command.word {
        Word::Wchp | Word::Wchc if let Some(notice) = gather.truncation_notice() => Err(notice),
        Word::Wchp | Word::Wchc => print_watches(name, watches.rows(), command.word == Word::Wchp),
        Word::Wchs => {
            let summary = watches.summary();
            Ok(json_bytes(&success(name).prepend(WatchTotals {
                num_connections: summary.connections,
                num_paths: summary.paths,
                num_total_watches: summary.watches,
            })))
        }
        _ => {
            gather.fill(&mut status);
            let mut reply =
                command.answer(&Facts { status: &status, configuration: "", last_snapshot: None });
            reply.error = gather.truncation_notice().or(reply.error);
            Ok(json_bytes(&reply))
        }
    }
}

/// Prints the same text as `json_bytes`, without a tree of values, which takes ten times the memory of the
/// text.
fn print_watches(name: &str, mut rows: WatchRows<'_>, is_by_path: bool) -> Result<Vec<u8>, String> {
    let mut out = Vec::with_capacity(rows.text_bytes(ROW_OVERHEAD_BYTES).min(limits::JSON_LISTING_BYTES_MAX));
    let path = |out: &mut Vec<u8>, row: &WatchRow<'_>| serde_json::to_writer(out, row.0).map_err(Into::into);
    let printed = if is_by_path {
        print_groups(&mut out, "path_to_session_ids", rows.by_path(), path, |out, row| {
            write!(out, "{}", row.1.0)
        })
    } else {
        let session = |out: &mut Vec<u8>, row: &WatchRow<'_>| write!(out, "\"{}\"", row.1.0);
        print_groups(&mut out, "session_id_to_watched_paths", rows.by_session(), session, path)
    };
    printed
        .and_then(|()| write!(out, ",\n  \"command\": \"{name}\",\n  \"error\": null\n}}\n"))
        .map_err(|error| error.to_string())?;
    Ok(out)
}

/// Prints the start of the reply, and the object `field`, which maps each group's `key` to a list of its
/// items.
fn print_groups<'r, 'a: 'r>(
    out: &mut Vec<u8>,
    field: &str,
    groups: impl Iterator<Item = &'r [WatchRow<'a>]>,
    key: impl Fn(&mut Vec<u8>, &WatchRow<'_>) -> std::io::Result<()>,
    item: impl Fn(&mut Vec<u8>, &WatchRow<'_>) -> std::io::Result<()>,
) -> std::io::Result<()> {
    write!(out, "{{\n  \"{field}\": {{")?;
    let mut is_empty = true;
    for rows in groups {
        out.extend_from_slice(if std::mem::take(&mut is_empty) { b"\n    " } else { b",\n    " });
        key(out, &rows[0])?;
        for (index, row) in rows.iter().enumerate() {
            out.extend_from_slice(if index == 0 { b": [\n      " } else { b",\n      " });
            item(out, row)?;
            if out.len() > limits::JSON_LISTING_BYTES_MAX {
                let mib = limits::JSON_LISTING_BYTES_MAX >> 20;
                return Err(std::io::Error::other(format!(
                    "the list is longer than {mib} MiB; use watch_summary"
                )));
            }
        }
        out.extend_from_slice(b"\n    ]");
    }
    out.write_all(if is_empty { b"}" } else { b"\n  }" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::watch_list::{WatchListing, WatchPiece};
    use serde_json::json;
    use zkfast_wire::SessionId;

    /// Danger: JSON that is printed by hand is not what the library would print, or a client's text breaks out of its string.
    #[test]
    fn watches_are_printed_as_other_answers_are() {
        let watches = [
            (SessionId(-7), vec!["/b\"\n".to_owned(), "/a".to_owned()]),
            (SessionId(8), vec!["/a".to_owned()]),
        ];
        for (watches, is_by_path, field, lists) in [
            (&watches[..], true, "path_to_session_ids", json!({ "/a": [-7, 8], "/b\"\n": [-7] })),
            (
                &watches[..],
                false,
                "session_id_to_watched_paths",
                json!({ "-7": ["/a", "/b\"\n"], "8": ["/a"] }),
            ),
            (&[], true, "path_to_session_ids", json!({})),
        ] {
            let (mut listing, mut piece) = (WatchListing::default(), WatchPiece::default());
            for (session, paths) in watches {
                paths.iter().for_each(|path| piece.push(path, [*session].into_iter()));
            }
            listing.push(piece);
            let printed = print_watches("name", listing.rows(), is_by_path).unwrap();
            let expected = json!({ field: lists, "command": "name", "error": null });
            assert_eq!(
                String::from_utf8(printed).unwrap(),
                serde_json::to_string_pretty(&expected).unwrap() + "\n"
            );
        }
    }
}
