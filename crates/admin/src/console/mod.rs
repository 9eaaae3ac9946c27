//! The web console: its page, the server status that it shows every 2 s, and descriptions of problems.
//!
//! The page loads no external resources: its scripts and the chart library uPlot are compiled into the
//! server. `jsconfig.json` configures the type check of the scripts.

mod connections;
mod ensemble;
mod history;
pub(crate) mod logins;
mod probes;
mod verdict;

use super::{
    Service,
    content::{Answer, json, text},
    guard::HttpCall,
    page::escape_attribute,
    reply::success,
    tree::visitor,
};
use crate::metrics::{four_letter::Word, snapshot::server_state};
use connections::BusiestConnections;
use ensemble::{EnsembleView, MemberView};
use history::SampleColumns;
pub(crate) use history::{Recording, SAMPLE_EVERY};
use hyper::{
    StatusCode,
    header::{CONTENT_SECURITY_POLICY, HeaderValue, X_CONTENT_TYPE_OPTIONS},
};
pub(crate) use probes::Probes;
use serde::Serialize;
use std::sync::Arc;
use zkfast_config::version;

const PAGE: &str = include_str!("page.html");

const JAVASCRIPT: &str = "text/javascript;charset=utf-8";
const CSS: &str = "text/css;charset=utf-8";

/// The files that the page loads from `/console/`: name, type and text.
const FILES: &[(&str, &str, &str)] = &[
    ("charts.js", JAVASCRIPT, include_str!("charts.js")),
    ("clients.js", JAVASCRIPT, include_str!("clients.js")),
    ("dom.js", JAVASCRIPT, include_str!("dom.js")),
    ("login.js", JAVASCRIPT, include_str!("login.js")),
    ("overview.js", JAVASCRIPT, include_str!("overview.js")),
    ("requests.js", JAVASCRIPT, include_str!("requests.js")),
    ("script.js", JAVASCRIPT, include_str!("script.js")),
    ("sessions.js", JAVASCRIPT, include_str!("sessions.js")),
    ("znodes/acl.js", JAVASCRIPT, include_str!("znodes/acl.js")),
    ("znodes/children.js", JAVASCRIPT, include_str!("znodes/children.js")),
    ("znodes/data.js", JAVASCRIPT, include_str!("znodes/data.js")),
    ("znodes/diff.js", JAVASCRIPT, include_str!("znodes/diff.js")),
    ("znodes/editor.js", JAVASCRIPT, include_str!("znodes/editor.js")),
    ("znodes/history.js", JAVASCRIPT, include_str!("znodes/history.js")),
    ("znodes/subtree.js", JAVASCRIPT, include_str!("znodes/subtree.js")),
    ("znodes/tree.js", JAVASCRIPT, include_str!("znodes/tree.js")),
    ("znodes/value.js", JAVASCRIPT, include_str!("znodes/value.js")),
    ("style.css", CSS, include_str!("style.css")),
    // The chart library, unchanged from its npm package.
    ("uplot.js", JAVASCRIPT, include_str!("uplot/uPlot.iife.min.js")),
    ("uplot.css", CSS, include_str!("uplot/uPlot.min.css")),
    ("uplot.txt", "text/plain;charset=utf-8", include_str!("uplot/LICENSE")),
];

/// The page may run and load only this server's own files, and no other page may frame it.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The console's file at `path`. `commands` is `admin.commandURL`.
pub fn file(path: &str, commands: &str) -> Option<Answer> {
    let (kind, body) = match path {
        "/" | "/console" => {
            ("text/html;charset=utf-8", PAGE.replace("{{commands}}", &escape_attribute(commands)))
        }
        _ => {
            let (_, kind, text) =
                FILES.iter().find(|(name, ..)| path.strip_prefix("/console/") == Some(name))?;
            (*kind, (*text).to_owned())
        }
    };
    let mut answer = text(StatusCode::OK, kind, body);
    let headers = [(CONTENT_SECURITY_POLICY, POLICY), (X_CONTENT_TYPE_OPTIONS, "nosniff")];
    answer.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    Some(answer)
}

/// The `Busiest` of `replies.d.ts`.
#[derive(Serialize)]
struct BusiestReply {
    #[serde(flatten)]
    connections: Option<BusiestConnections>,
    paths: Vec<BusyRow>,
    sessions: Vec<BusyRow>,
    subtrees: Vec<BusyRow>,
}

#[derive(Serialize)]
struct BusyRow {
    #[serde(flatten)]
    subject: BusySubject,
    reads_per_second: u64,
    writes_per_second: u64,
}

#[derive(Serialize)]
#[serde(untagged)]
enum BusySubject {
    Path { path: String, is_below: bool },
    Session { session: String, address: String },
}

impl BusyRow {
    fn new(subject: BusySubject, rates: [f64; 2]) -> Self {
        let [reads_per_second, writes_per_second] = rates.map(|rate| rate.round() as u64);
        Self { subject, reads_per_second, writes_per_second }
    }
}

/// `/console/busiest?connections=FILTER`. These rates are not metrics, because Prometheus would store a
/// series for each new path.
pub(crate) async fn busiest(call: HttpCall<'_>) -> Answer {
    let may_see_sessions = call.may_run(Word::Cons).await.is_ok();
    let connections = match call.query.get("connections").filter(|_| may_see_sessions) {
        // A server without a role has no connections, and `/console/status` reports cores that hang.
        Some(filter) => {
            connections::list(call.service, filter, call.administrator().await.is_ok()).await.ok()
        }
        None => None,
    };
    // The rates are shown also to a caller who may not see the tree, and while the tree cannot be read.
    let visitor = visitor(call).await.ok();
    let sampled = call.service.setup.registry.sampled();
    let (subtrees, busiest) = (sampled.subtrees(), sampled.first_ten());
    let visitor = visitor.and_then(|mut visitor| visitor.keep_reader_active().is_ok().then_some(visitor));
    let path_row = |(path, rates): (String, _)| {
        let listed = visitor.as_ref().map_or("/", |visitor| visitor.listed_part(&path));
        BusyRow::new(BusySubject::Path { path: listed.to_owned(), is_below: listed != path }, rates)
    };
    let [paths, subtrees] = [busiest.paths, subtrees].map(|rows| rows.into_iter().map(path_row).collect());
    let sessions =
        busiest.sessions.into_iter().filter(|_| may_see_sessions).map(|((session, mut peer), rates)| {
            peer.set_ip(peer.ip().to_canonical());
            let subject = BusySubject::Session { session: session.to_string(), address: peer.to_string() };
            BusyRow::new(subject, rates)
        });
    let fields = BusiestReply { connections, paths, sessions: sessions.collect(), subtrees };
    json(StatusCode::OK, &success("busiest").append(fields))
}

/// The `Status` of `replies.d.ts`.
#[derive(Serialize)]
struct StatusReply<'a> {
    version: &'static str,
    mode: &'static str,
    server_id: i64,
    uptime_ms: u64,
    last_zxid: String,
    problems: Vec<String>,
    severity: &'static str,
    servers: Option<&'a [MemberView]>,
    has_quorum: bool,
    failure_tolerance: Option<usize>,
    events: Vec<EventRow>,
    now: CurrentLoad,
    samples: SampleColumns,
}

#[derive(Serialize)]
struct EventRow {
    age_ms: u64,
    text: String,
    is_bad: bool,
}

#[derive(Serialize)]
struct CurrentLoad {
    connections: u64,
    sessions: u64,
    watches: u64,
    znodes: u64,
    ephemerals: u64,
    data_bytes: u64,
    outstanding: u64,
    resident_bytes: u64,
    memory_limit_bytes: Option<u64>,
    disk_free_bytes: Option<u64>,
    disk_total_bytes: Option<u64>,
}

/// `/console/status`.
pub(crate) async fn status(service: &Service) -> Answer {
    let round = if service.cfg.is_distributed() { service.probes.recent().await } else { Arc::default() };
    // This status needs no reply from the client cores, so the console shows it even when they hang.
    let status = service.setup.registry.status(Word::Mntr);
    let ensemble = status.quorum.as_ref().map(|quorum| EnsembleView::of(&status, quorum, &round));
    let (samples, recent) = service.samples.lock().await.read();
    let (problems, severity) = verdict::assess(&status, recent, ensemble.as_ref());
    let events = service.setup.registry.events().recent().into_iter().map(|event| EventRow {
        age_ms: event.at.elapsed().as_millis() as u64,
        text: event.text,
        is_bad: event.is_bad,
    });
    let disk = status.disks.iter().min_by_key(|disk| disk.free_bytes);
    let fields = StatusReply {
        version: version::full(),
        mode: server_state(status.mode, status.quorum.as_ref()),
        server_id: status.settings.server_id.0,
        uptime_ms: status.uptime_ms,
        last_zxid: status.last_zxid.to_string(),
        problems,
        severity,
        servers: ensemble.as_ref().map(|view| &view.members[..]),
        has_quorum: ensemble.as_ref().is_none_or(|view| view.has_quorum),
        failure_tolerance: ensemble.as_ref().and_then(|view| view.failure_tolerance),
        events: events.collect(),
        now: CurrentLoad {
            connections: status.connections_open,
            sessions: status.sessions,
            watches: status.watches_set,
            znodes: status.znodes,
            ephemerals: status.ephemerals,
            data_bytes: status.data_bytes,
            outstanding: status.outstanding,
            resident_bytes: status.resident_bytes,
            memory_limit_bytes: Some(status.memory.limit_bytes).filter(|bytes| *bytes > 0),
            disk_free_bytes: disk.map(|disk| disk.free_bytes),
            disk_total_bytes: disk.map(|disk| disk.total_bytes),
        },
        samples,
    };
    json(StatusCode::OK, &success("status").prepend(fields))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn console_loads_no_external_resources() {
        for (name, _, text) in [("page", "", PAGE)].iter().chain(FILES) {
            // The library's first line names its home.
            let text = text.replace("/*! https://", "");
            assert!(!text.contains("://") && !text.contains("innerHTML"), "{name}");
        }
        assert!(file("/", "/a\"><b").is_some() && file("/other", "").is_none());
    }
}
