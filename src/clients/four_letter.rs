//! Runs four-letter commands on the client port (rows C14, O43, O72-O84, O124). `metrics::four_letter` renders their output.

use super::{
    connection::{Connection, Connections, Phase},
    context::CoreContext,
    listings::{Collection, Listings},
    operator,
    reply_writer::ReplyWriter,
    uplink::Uplink,
    watch_registry::WatchRegistry,
};
use crate::{
    metrics::{
        four_letter::{self, Act, Needs, Word},
        snapshot::{ConnectionStatus, QuotaStatus, SessionStatus},
    },
    runtime::{
        gather::{Gather, Inquirer, Rows},
        messages::{ConnectionId, Submission},
    },
};
use std::sync::Arc;
use zkfast_tree::{Reader, quota::NamespaceQuota};
use zkfast_wire::{OpCode, SessionId};

/// Output with at least this many rows, about 1 ms of work, is rendered on a background thread.
const MANY_ROWS: usize = 2000;

/// Answers a four-letter command; `rest` is the input after it. A command that needs rows from all cores returns its collector
/// instead, for [`begin_gather`].
pub(super) fn answer_command(
    context: &CoreContext,
    reader: &Reader,
    replies: &mut ReplyWriter,
    connection: &mut Connection,
    word: [u8; 4],
    rest: &[u8],
) -> Option<Arc<Gather>> {
    context.counters.packets_received.increment();
    if Word::parse(&word).map(Word::act) == Some(Act::SetTraceMask) && allows(context, Word::Stmk) {
        // Apache checks once for the eight bytes of the mask (O87).
        let Some(mask) = rest.first_chunk() else {
            log::warn!("{} sent stmk without a mask of 8 bytes after it; closed.", connection.peer);
            connection.kill();
            return None;
        };
        context.registry().set_trace_mask(i64::from_be_bytes(*mask));
    }
    run_command(context, reader, replies, connection, word)
}

fn allows(context: &CoreContext, word: Word) -> bool {
    four_letter::refusal(word, &context.config.whitelist).is_none()
}

fn run_command(
    context: &CoreContext,
    reader: &Reader,
    replies: &mut ReplyWriter,
    connection: &mut Connection,
    word: [u8; 4],
) -> Option<Arc<Gather>> {
    let Some(word) = Word::parse(&word) else {
        log::warn!(
            "{} begins with {:?}, which is neither a ZooKeeper client nor a four-letter command; closed.",
            connection.peer,
            String::from_utf8_lossy(&word)
        );
        context.counters.unsuccessful_handshakes.increment();
        connection.kill();
        return None;
    };
    log::debug!("{} asks {}.", connection.peer, word.text());
    let is_allowed = allows(context, word);
    if is_allowed && needs_cores(word) && context.registry().is_serving() {
        let inquirer = Inquirer::Connection(connection.id);
        let gather = Gather::new(word, inquirer, context.config.client_cores);
        connection.phase = Phase::Collecting;
        return Some(Arc::new(gather));
    }
    let mut status = context.registry().status(word);
    if is_allowed && word == Word::Mntr && status.serving && reader.is_awake() {
        status.quotas = quotas(reader);
    }
    if is_allowed && word.act() == Act::ResetServer {
        context.registry().reset();
    }
    let text = four_letter::render(word, &status, &context.config.whitelist);
    put_text(context, replies, connection, text);
    None
}

fn quotas(reader: &Reader) -> Vec<QuotaStatus> {
    let quotas = reader.quotas().into_iter();
    quotas
        .map(|(namespace, NamespaceQuota { limit, usage })| QuotaStatus { namespace, limit, usage })
        .collect()
}

/// Handles a command from another thread, such as the AdminServer's.
pub(super) fn inquire(reader: &Reader, uplink: &mut Uplink, listings: &mut Listings, gather: Arc<Gather>) {
    if needs_cores(gather.word()) {
        return begin_gather(uplink, listings, gather);
    }
    if gather.word() == Word::Mntr && reader.is_awake() {
        gather.add_quotas(quotas(reader));
    }
    if let Inquirer::Thread(wake) = gather.inquirer() {
        wake();
    }
}

/// Sends a collector to all cores. Listings of watches or sessions are queued, because they may have millions of rows.
pub(super) fn begin_gather(uplink: &mut Uplink, listings: &mut Listings, gather: Arc<Gather>) {
    match gather.word().needs() {
        Needs::Watches | Needs::Sessions => listings.enqueue(gather),
        Needs::Numbers | Needs::Digests | Needs::Connections => uplink.send(Submission::Gather(gather)),
    }
}

/// Once a turn while there are listings: takes each stage one step further.
#[cold]
pub(super) fn continue_listings(
    context: &CoreContext,
    uplink: &mut Uplink,
    connections: &mut Connections,
    watches: &WatchRegistry,
    replies: &mut ReplyWriter,
    listings: &mut Listings,
) {
    while let Some(printed) = listings.take_printed() {
        finish_command(context, connections, replies, printed.connection, printed.text);
    }
    let memory = &context.memory;
    let may_begin = |gather: &Arc<Gather>| context.shared.begin_listing(gather, context.clock.now_ms());
    if let Some(gather) = listings.begin_next(may_begin) {
        memory.report();
        gather.set_bytes_max(memory.left_bytes().max(memory.margin_bytes() as isize / 2));
        uplink.send(Submission::Gather(gather));
    }
    let complete = listings.collect_piece(|collection| {
        let session = |slot| Some(connections.at(slot)?.session);
        if collection.gather.word() == Word::Wchs {
            let counts = collection.watches.counts(context.config.client_cores);
            watches.count_piece(&mut collection.left, counts, session);
        } else {
            let piece = watches.list_piece(&mut collection.left, session);
            if collection.gather.take_bytes(piece.bytes()) {
                collection.watches.push(piece);
            } else {
                collection.left = 0..0;
            }
        }
    });
    if let Some(Collection { gather, watches, .. }) = complete {
        gather.add_watches(watches);
        complete_rows(uplink, gather, Rows::default());
    }
}

/// Adds this core's rows to a collector that passes by.
pub(super) fn add_rows(
    uplink: &mut Uplink,
    connections: &mut Connections,
    watches: &WatchRegistry,
    replies: &mut ReplyWriter,
    listings: &mut Listings,
    gather: Arc<Gather>,
) {
    let mut rows = Rows::default();
    if let Some(task) = gather.task() {
        operator::run_task(connections, watches, replies, task);
        return complete_rows(uplink, gather, rows);
    }
    if gather.word().act() == Act::ResetConnections {
        connections.iter().for_each(|connection| connection.stats.reset());
    }
    match gather.word().needs() {
        Needs::Numbers | Needs::Digests => {}
        Needs::Connections | Needs::Sessions => {
            rows.connections = connections.iter().map(|connection| status(connection)).collect();
        }
        Needs::Watches => {
            return listings.collect(gather, watches.table().path_indices());
        }
    }
    complete_rows(uplink, gather, rows);
}

fn complete_rows(uplink: &mut Uplink, gather: Arc<Gather>, rows: Rows) {
    if gather.add(rows) {
        uplink.send(Submission::Gathered(gather));
    }
}

/// Answers a command whose collector has the rows of all cores.
pub(super) fn answer_gathered(
    context: &CoreContext,
    connections: &mut Connections,
    replies: &mut ReplyWriter,
    listings: &mut Listings,
    gather: Arc<Gather>,
) {
    let Inquirer::Connection(id) = *gather.inquirer() else { return };
    let (mut status, whitelist) =
        (context.registry().status(gather.word()), context.config.whitelist.clone());
    let mut print = move |gather: &Gather| {
        let watches = gather.take_watches();
        gather.fill(&mut status);
        let mut text = four_letter::render_with(gather.word(), &status, watches.rows(), &whitelist);
        text.extend(gather.truncation_notice().map(|notice| notice + "\n"));
        text
    };
    let text =
        if gather.row_count() < MANY_ROWS { Some(print(&gather)) } else { listings.print(id, gather, print) };
    if let Some(text) = text {
        finish_command(context, connections, replies, id, text);
    }
}

fn finish_command(
    context: &CoreContext,
    connections: &mut Connections,
    replies: &mut ReplyWriter,
    id: ConnectionId,
    text: String,
) {
    let Some(mut connection) = connections.borrow(id) else { return };
    if connection.phase == Phase::Collecting {
        put_text(context, replies, &mut connection, text);
    }
    replies.put_back(connections, connection);
}

/// Writes the text of a four-letter command and closes after it.
fn put_text(context: &CoreContext, replies: &mut ReplyWriter, connection: &mut Connection, text: String) {
    replies.write_text(&context.memory, connection, text);
    connection.finish(context.clock.now_ms());
}

/// Whether a command needs rows, or an action, of each core.
fn needs_cores(word: Word) -> bool {
    word.needs() != Needs::Numbers || word.act() == Act::ResetConnections
}

fn status(connection: &Connection) -> ConnectionStatus {
    let stats = &connection.stats;
    let ms = |ns: u64| ns / 1_000_000;
    ConnectionStatus {
        peer: connection.peer,
        interest: match (connection.phase, connection.output.is_empty()) {
            (Phase::Collecting | Phase::Finishing | Phase::Dead, _) => 0,
            (_, true) => 1,
            (_, false) => 5,
        },
        outstanding: connection.outstanding.len() as u64,
        received: stats.received,
        sent: stats.sent,
        is_secure: connection.is_secure,
        session: (connection.session != SessionId(0)).then(|| SessionStatus {
            id: connection.session,
            last_operation: OpCode::from_i32(stats.last_op).map_or("NA", four_letter::operation_name),
            established_ms: connection.activity.accepted_wall_ms(),
            timeout_ms: connection.timeout_ms.unsigned_abs(),
            last_xid: stats.last_cxid.into(),
            last_zxid: stats.last_zxid,
            last_response_ms: ms(stats.last_response_ns),
            latency_ms: [
                ms(stats.last_latency_ns),
                ms(stats.min_latency_ns),
                ms(stats.latency_sum_ns.checked_div(stats.answered).unwrap_or(0)),
                ms(stats.max_latency_ns),
            ],
        }),
    }
}
