//! The console: a page for people, what it shows of the server every two seconds, and in words what is wrong.
//!
//! The page has nothing from outside and runs no script but its own.

mod history;
mod verdict;

use super::{
    Service,
    commands::{Fields, success},
    content::{Answer, json, text},
};
use crate::status::{
    four_letter::Word,
    snapshot::{Mode, QuorumStatus, StatusSnapshot, server_state},
    version,
};
pub use history::{Recording, SAMPLE_EVERY};
use hyper::{
    StatusCode,
    header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS},
};
use serde_json::{Value, json as value};
use zkfast_wire::Ensemble;

const PAGE: &str = include_str!("page.html");
const SCRIPT: &str = include_str!("script.js");
const STYLE: &str = include_str!("style.css");

/// Nothing runs or loads but what this server sends as a file of its own, and nobody frames it.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// A file of the page by its path; `commands` is where the commands are.
pub fn file(path: &str, commands: &str) -> Option<Answer> {
    let escaped = || commands.replace('&', "&amp;").replace('"', "&quot;").replace('<', "&lt;");
    let (kind, body) = match path {
        "/" | "/console" => ("text/html;charset=utf-8", PAGE.replace("{{commands}}", &escaped())),
        "/console/script.js" => ("text/javascript;charset=utf-8", SCRIPT.to_owned()),
        "/console/style.css" => ("text/css;charset=utf-8", STYLE.to_owned()),
        _ => return None,
    };
    let mut answer = text(StatusCode::OK, kind, body);
    let headers: [(HeaderName, &'static str); 3] =
        [(CONTENT_SECURITY_POLICY, POLICY), (X_CONTENT_TYPE_OPTIONS, "nosniff"), (CACHE_CONTROL, "no-cache")];
    answer.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    Some(answer)
}

impl Service {
    /// `/console/busiest`. Not among the metrics: each new path would be a series for Prometheus to keep.
    pub(super) fn busiest(&self) -> Answer {
        let busiest = self.sources.board.busiest();
        let rates = |mut row: Value, [reads, writes]: [f64; 2]| {
            row["reads_per_second"] = (reads.round() as u64).into();
            row["writes_per_second"] = (writes.round() as u64).into();
            row
        };
        let paths = busiest.paths.into_iter().map(|(path, counted)| rates(value!({ "path": path }), counted));
        let sessions = busiest.sessions.into_iter().map(|((session, peer), counted)| {
            rates(value!({ "session": session.to_string(), "address": peer.to_string() }), counted)
        });
        let mut fields = success("busiest");
        fields.extend([("paths".to_owned(), paths.collect()), ("sessions".to_owned(), sessions.collect())]);
        json(StatusCode::OK, &fields)
    }

    /// `/console/status`.
    pub(super) async fn console_status(&self) -> Answer {
        // It needs nothing of the cores: it is shown when they hang, too.
        let status = self.sources.board.status(Word::Mntr);
        let (samples, recent) = self.history.read();
        let mut fields = Fields::new();
        let mut put = |name: &str, value: Value| drop(fields.insert(name.to_owned(), value));
        put("version", version::FULL.as_str().into());
        put("mode", server_state(status.mode, status.quorum.as_ref()).into());
        put("server_id", status.settings.server_id.0.into());
        put("uptime_ms", status.uptime_ms.into());
        put("last_zxid", status.last_zxid.to_string().into());
        put("problems", verdict::problems(&status, recent).into());
        put("servers", status.quorum.as_ref().map(|quorum| servers(&status, quorum)).into());
        put(
            "now",
            value!({
                "connections": status.connections_open,
                "sessions": status.sessions,
                "watches": status.watches_set,
                "znodes": status.znodes,
                "ephemerals": status.ephemerals,
                "data_bytes": status.data_bytes,
                "outstanding": status.outstanding,
            }),
        );
        put("samples", samples);
        fields.extend(success("status"));
        json(StatusCode::OK, &fields)
    }
}

/// Each member, as this server sees it.
fn servers(status: &StatusSnapshot, quorum: &QuorumStatus) -> Vec<Value> {
    let members = Ensemble::parse(&quorum.membership).unwrap_or_default();
    let leads = status.mode == Mode::Leader;
    let told = members.members.iter().map(|member| {
        let is_self = member.id == status.settings.server_id;
        let link = quorum.links.iter().find(|link| link.server == Some(member.id));
        let behind = quorum.learners.iter().find(|learner| learner.server == member.id);
        let role = if quorum.led_by == Some(member.id) {
            "leader"
        } else if member.observer {
            "observer"
        } else {
            "follower"
        };
        value!({
            "id": member.id.0,
            "host": member.addresses.first().map(|address| address.host.as_str()),
            "role": role,
            "is_self": is_self,
            // Followers see their leader alone.
            "is_linked": if is_self { Some(true) } else if leads || link.is_some() { Some(link.is_some()) } else { None },
            "behind": behind.filter(|_| leads && link.is_some()).and_then(|learner| learner.behind),
            "queued_packets": link.filter(|_| leads).map(|link| link.queued_packets),
        })
    });
    told.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_nothing_from_outside() {
        for text in [PAGE, SCRIPT, STYLE] {
            assert!(!text.contains("://") && !text.contains("innerHTML"), "{text}");
        }
        assert!(file("/", "/a\"><b").is_some() && file("/other", "").is_none());
    }
}
