//! Renders the answers to four-letter commands, in Apache's words (rows O43, O72-O87).

use super::catalog::{self, decimal, fractional_ms, total_ms};
use crate::metrics::{
    environment,
    four_letter::Word,
    keeper::API_VERSION,
    readiness::NOT_SERVING,
    snapshot::{ConnectionStatus, Mode, StatusSnapshot},
    watch_list::{WatchListing, WatchRow, WatchRows, WatchSummary},
};
use std::fmt::{Display, Write};
use zkfast_config::{Whitelist, calendar::java_date, limits, version};
use zkfast_host::status::obstacles::Obstacle;
use zkfast_wire::{SessionId, acl::address_text, ensemble::HostPort, keeper::Features};

/// The reply to the command `word`, or its refusal. Only `wchs`, `wchc` and `wchp` use `watches`.
pub fn render(word: Word, status: &StatusSnapshot, watches: &WatchListing, whitelist: &Whitelist) -> String {
    if !whitelist.allows(word.text()) {
        return format!("{} is not executed because it is not in the whitelist.\n", word.text());
    }
    let mut out = match word {
        Word::Ruok => "imok".to_owned(),
        Word::Isro if !status.serving => "null".to_owned(),
        Word::Isro if status.mode == Mode::ReadOnly => "ro".to_owned(),
        Word::Isro => "rw".to_owned(),
        Word::Envi => envi(),
        Word::Gtmk | Word::Stmk => status.trace_mask.to_string(),
        // Apache ends the line for all words but this one (O86).
        Word::Hash if !status.serving => NOT_SERVING.to_owned(),
        _ if !status.serving => format!("{NOT_SERVING}\n"),
        Word::Srvr | Word::Stat => srvr(status, word == Word::Stat),
        Word::Conf => conf(status),
        Word::Mntr => mntr(status),
        Word::Dirs => {
            let (data, log) = status.directory_bytes;
            format!("datadir_size: {data}\nlogdir_size: {log}\n")
        }
        Word::Cons => cons(status),
        Word::Crst => "Connection stats reset.\n".to_owned(),
        Word::Srst => "Server stats reset.\n".to_owned(),
        Word::Wchs => wchs(watches.summary()),
        Word::Wchc => wchc(watches.rows()),
        Word::Wchp => wchp(watches.rows()),
        Word::Dump => dump(status),
        Word::Hash => hash(status),
        Word::Ftfl => ftfl(status),
        Word::Apiv => apiv(status),
        Word::Lgif => lgif(status),
    };
    if word == Word::Srvr {
        out.extend(status.obstacles().iter().map(Obstacle::line));
    }
    bounded(out)
}

/// Truncates the text at the response size limit and appends a notice.
fn bounded(mut text: String) -> String {
    if text.len() > limits::FOUR_LETTER_BYTES_MAX {
        text.truncate(text.floor_char_boundary(limits::FOUR_LETTER_BYTES_MAX));
        text.push_str("\n... cut here: the answer is too long\n");
    }
    text
}

// Writing to a String cannot fail; `let _ =` says so once per line below.

fn srvr(status: &StatusSnapshot, with_clients: bool) -> String {
    let mut out = format!("Zookeeper version: {}\n", version::full());
    if status.mode == Mode::ReadOnly {
        out.push_str("READ-ONLY mode; serving only read-only clients\n");
    }
    if with_clients {
        out.push_str("Clients:\n");
        for connection in &status.connections {
            connection_line(&mut out, connection, true);
        }
        out.push('\n');
    }
    let latency = status.totals.latency();
    let _ = write!(
        out,
        "Latency min/avg/max: {}/{}/{}\nReceived: {}\nSent: {}\nConnections: {}\nOutstanding: {}\nZxid: {}\n\
         Mode: {}\nNode count: {}\n",
        total_ms(latency.min()),
        decimal(fractional_ms(latency.mean())),
        total_ms(latency.max()),
        status.totals.received(),
        status.totals.sent(),
        status.connections_open,
        status.outstanding,
        status.last_zxid,
        status.mode.name(),
        status.znodes
    );
    if status.mode == Mode::Leader {
        let [last, min, max] = status.record_bytes;
        let _ = writeln!(out, "Proposal sizes last/min/max: {last}/{min}/{max}");
    }
    out
}

fn conf(status: &StatusSnapshot) -> String {
    let settings = &status.settings;
    let (data_bytes, log_bytes) = status.directory_bytes;
    let mut out = format!(
        "clientPort={}\nsecureClientPort={}\ndataDir={}\ndataDirSize={data_bytes}\ndataLogDir={}\n\
         dataLogSize={log_bytes}\ntickTime={}\nmaxClientCnxns={}\nminSessionTimeout={}\nmaxSessionTimeout={}\n\
         clientPortListenBacklog={}\nserverId={}\n",
        settings.client_port,
        settings.secure_port,
        settings.data_dir.display(),
        settings.data_log_dir.display(),
        settings.tick_ms,
        settings.connections_per_host_limit,
        settings.session_timeout_ms_min,
        settings.session_timeout_ms_max,
        settings.client_listen_backlog,
        settings.server_id
    );
    if let Some(quorum) = &status.quorum {
        let _ = write!(
            out,
            "initLimit={}\nsyncLimit={}\nelectionAlg=3\nelectionPort={}\nquorumPort={}\npeerType={}\n\
             membership: \n{}",
            quorum.init_limit_ticks,
            quorum.sync_limit_ticks,
            quorum.election_ports,
            quorum.quorum_ports,
            u8::from(quorum.observes),
            quorum.membership
        );
    }
    out
}

fn mntr(status: &StatusSnapshot) -> String {
    let mut out = String::with_capacity(8192);
    for (name, value) in catalog::lines(status) {
        let _ = writeln!(out, "zk_{name}\t{value}");
    }
    out
}

fn envi() -> String {
    let lines = environment::entries().into_iter().map(|(name, value)| format!("{name}={value}\n"));
    format!("Environment:\n{}", lines.collect::<String>())
}

fn hash(status: &StatusSnapshot) -> String {
    status.digests.iter().map(|(zxid, digest)| format!("{:x}: {digest}\n", zxid.0)).collect()
}

fn cons(status: &StatusSnapshot) -> String {
    let mut out = String::new();
    for connection in &status.connections {
        connection_line(&mut out, connection, false);
    }
    out.push('\n');
    out
}

/// One line of `stat` (brief) or `cons` (row O76).
fn connection_line(out: &mut String, connection: &ConnectionStatus, brief: bool) {
    let _ = write!(
        out,
        " /{}[{:x}](queued={},recved={},sent={}",
        java_address(connection.peer),
        connection.interest,
        connection.outstanding,
        connection.received,
        connection.sent
    );
    if let (false, Some(session)) = (brief, &connection.session) {
        let _ = write!(
            out,
            ",sid={},lop={},est={},to={}",
            session.id, session.last_operation, session.established_ms, session.timeout_ms
        );
        if session.last_xid >= 0 {
            let _ = write!(out, ",lcxid=0x{:x}", session.last_xid);
        }
        let [last, min, mean, max] = session.latency_ms;
        let _ = write!(
            out,
            ",lzxid={},lresp={},llat={last},minlat={min},avglat={mean},maxlat={max}",
            session.last_zxid, session.last_response_ms
        );
    }
    out.push_str(")\n");
}

/// Address and port as Java prints them: an IPv6 address stands in brackets.
fn java_address(peer: std::net::SocketAddr) -> String {
    HostPort { host: address_text(peer.ip()), port: peer.port() }.to_string()
}

fn wchs(WatchSummary { connections, paths, watches }: WatchSummary) -> String {
    format!("{connections} connections watching {paths} paths\nTotal watches:{watches}\n")
}

/// A client's text with its control characters escaped. A watch can be set on any text, not only on a valid path.
fn one_line(text: &str) -> impl Display {
    std::fmt::from_fn(move |f| {
        text.chars().try_for_each(|char| {
            match char.is_control() || ['\u{2028}', '\u{2029}'].contains(&char) {
                true => write!(f, "{}", char.escape_default()),
                false => f.write_char(char),
            }
        })
    })
}

fn wchc(mut rows: WatchRows<'_>) -> String {
    let bytes = rows.text_bytes("\t\n".len());
    watch_groups(rows.by_session(), bytes, |row| row.1, |row| one_line(row.0))
}

fn wchp(mut rows: WatchRows<'_>) -> String {
    let bytes = rows.text_bytes("\t0x0123456789abcdef\n\n".len());
    watch_groups(rows.by_path(), bytes, |row| one_line(row.0), |row| row.1)
}

/// A heading for each group, and a line for each of its rows. It stops where [`bounded`] cuts.
fn watch_groups<'r, 'a: 'r, H: Display, L: Display>(
    groups: impl Iterator<Item = &'r [WatchRow<'a>]>,
    expected_bytes: usize,
    heading: impl Fn(WatchRow<'a>) -> H,
    line: impl Fn(WatchRow<'a>) -> L,
) -> String {
    let mut out = String::with_capacity(expected_bytes.min(limits::FOUR_LETTER_BYTES_MAX) + 4096);
    for (index, row) in groups.flat_map(|rows| rows.iter().enumerate()) {
        if index == 0 {
            let _ = writeln!(out, "{}", heading(*row));
        }
        let _ = writeln!(out, "\t{}", line(*row));
        if out.len() > limits::FOUR_LETTER_BYTES_MAX {
            break;
        }
    }
    out.push('\n');
    out
}

fn dump(status: &StatusSnapshot) -> String {
    let dump = &status.sessions_dump;
    let mut out = "SessionTracker dump:\n".to_owned();
    match &dump.global {
        Some(global) => {
            let _ = writeln!(out, "Global Sessions({}):", global.len());
            for (session, timeout_ms) in global {
                let _ = writeln!(out, "{session}\t{timeout_ms}ms");
            }
        }
        None => {
            let sessions: usize = dump.expiring.iter().map(|(_, sessions)| sessions.len()).sum();
            let _ = writeln!(out, "Session Sets ({})/({sessions}):", dump.expiring.len());
            for (expires_ms, sessions) in &dump.expiring {
                let _ = writeln!(out, "{} expire at {}:", sessions.len(), java_date(*expires_ms));
                for session in sessions {
                    let _ = writeln!(out, "\t{session}");
                }
            }
        }
    }
    out.push_str("ephemeral nodes dump:\n");
    let _ = writeln!(out, "Sessions with Ephemerals ({}):", dump.ephemerals.len());
    for (session, paths) in &dump.ephemerals {
        let _ = writeln!(out, "{session}:");
        for path in paths {
            let _ = writeln!(out, "\t{}", one_line(path));
        }
    }
    // Apache groups its connections by the time at which it would close an idle one. zkfast closes a
    // connection when its session ends, so it reports 0 groups.
    out.push_str("Connections dump:\n");
    let _ = writeln!(out, "Connections Sets (0)/({}):", status.connections.len());
    for connection in &status.connections {
        let session = connection.session.as_ref().map_or(SessionId(0), |session| session.id);
        let _ = writeln!(out, "\tip: /{} sessionId: {session}", java_address(connection.peer));
    }
    out
}

/// ClickHouse Keeper's feature flags.
fn ftfl(status: &StatusSnapshot) -> String {
    let line = |(number, name)| {
        format!("{name}\t{}\n", u8::from(status.keeper_features.has(Features::of(&[number]))))
    };
    Features::NAMES.iter().enumerate().map(line).collect()
}

/// ClickHouse Keeper's API version.
fn apiv(status: &StatusSnapshot) -> String {
    if status.keeper_features == Features::NONE { "0" } else { API_VERSION }.to_owned()
}

/// ClickHouse Keeper's log information. A zxid stands for Raft's index, and its epoch for the term. Proposals
/// that are not yet applied are not shown.
fn lgif(status: &StatusSnapshot) -> String {
    let (index, term) = (status.last_zxid.0, status.last_zxid.epoch().0);
    format!("last_log_idx\t{index}\nlast_log_term\t{term}\nlast_committed_log_idx\t{index}\n")
}

#[cfg(test)]
mod tests;
