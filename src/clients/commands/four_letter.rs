//! Runs four-letter commands on the client port (rows C14, O43, O72-O84, O124). `output::four_letter` renders
//! their output.
//!
//! A command that needs data from all cores uses a *collector* ([`Gather`]). The pipeline sends it to every
//! core, each core adds its rows, and the last one sends it back to the core that answers.

use super::{
    listings::{Collection, Listings},
    operator,
};
use crate::{
    clients::{
        connection::{Connection, Connections, Phase, close::Disconnect},
        context::CoreContext,
        lanes::uplink::Uplink,
        replies::ReplyWriter,
        watches::registry::WatchRegistry,
    },
    metrics::{
        four_letter::{Needs, Word},
        watch_list::WatchListing,
    },
    output::four_letter,
    runtime::{
        gather::{Gather, Inquirer, Rows},
        reply_address::ConnectionId,
        session_scan::OperatorTask,
        submission::Submission,
    },
};
use std::sync::{Arc, atomic::Ordering::Relaxed};
use zkfast_tree::Reader;

/// Output with at least this many rows, about 1 ms of work, is rendered on a background thread.
const MANY_ROWS: usize = 2000;

/// The parts of a client core that run four-letter commands.
pub(crate) struct CommandRunner<'a> {
    pub(crate) context: &'a CoreContext,
    pub(crate) reader: &'a Reader,
    pub(crate) uplink: &'a mut Uplink,
    pub(crate) connections: &'a mut Connections,
    pub(crate) watches: &'a WatchRegistry,
    pub(crate) replies: &'a mut ReplyWriter,
    pub(crate) listings: &'a mut Listings,
}

impl CommandRunner<'_> {
    /// Answers a four-letter command; `rest` is the input after it. A command that needs rows from all cores is answered later.
    pub(crate) fn answer_command(&mut self, connection: &mut Connection, word: [u8; 4], rest: &[u8]) {
        self.context.counters.packets_received.increment();
        let Some(word) = Word::parse(&word) else {
            let word = String::from_utf8_lossy(&word);
            let problem = &format_args!(
                "begins with {word:?}, which is neither a ZooKeeper client nor a four-letter command"
            );
            return self.context.close(connection, Disconnect::UnknownProtocol { problem });
        };
        let is_allowed = self.context.config.whitelist.allows(word.text());
        if is_allowed && word == Word::Stmk {
            // Like Apache, this does not wait for the 8 bytes of the mask if they have not arrived (O87).
            let Some(mask) = rest.first_chunk() else {
                let problem = &"it sent stmk without a mask of 8 bytes after it";
                return self.context.close(connection, Disconnect::Malformed { problem });
            };
            self.context.registry().set_trace_mask(i64::from_be_bytes(*mask));
        }
        log::debug!("{} asks {}.", connection.peer, word.text());
        if is_allowed && word.needs_cores() && self.context.registry().is_serving() {
            let inquirer = Inquirer::Connection(connection.id);
            let gather = Gather::new(word, inquirer, self.context.config.client_cores);
            connection.enter(Phase::Collecting);
            return self.begin_gather(Arc::new(gather));
        }
        let mut status = self.context.registry().status(word);
        if is_allowed && word == Word::Mntr && status.serving && self.reader.is_active() {
            status.quotas = self.reader.quotas();
        }
        if is_allowed && word == Word::Srst {
            self.context.registry().reset();
        }
        let mut text =
            four_letter::render(word, &status, &WatchListing::default(), &self.context.config.whitelist);
        if is_allowed && word == Word::Srvr && !status.serving {
            text.extend(self.context.registry().notice().map(|notice| format!("Reason: {notice}\n")));
        }
        self.answer_and_close(connection, text);
    }

    /// Handles a command from another thread, such as the AdminServer's.
    pub(crate) fn answer_inquiry(&mut self, gather: Arc<Gather>) {
        if gather.word().needs_cores() {
            return self.begin_gather(gather);
        }
        if gather.word() == Word::Mntr && self.reader.is_active() {
            gather.add_quotas(self.reader.quotas());
        }
        if let Inquirer::Thread(wake) = gather.inquirer() {
            wake();
        }
    }

    /// Sends a collector to all cores. Listings of watches or sessions are queued, because they may have millions of rows.
    fn begin_gather(&mut self, gather: Arc<Gather>) {
        match gather.word().needs() {
            Needs::Watches | Needs::Sessions => self.listings.enqueue(gather),
            Needs::Numbers | Needs::Digests | Needs::Connections => {
                self.uplink.send(Submission::Gather(gather))
            }
        }
    }

    /// Advances each of the three stages in `listings.rs` by one step. Called once a turn while there are
    /// listings.
    #[cold]
    pub(crate) fn continue_listings(&mut self) {
        while let Some(rendered) = self.listings.take_rendered() {
            self.finish_command(rendered.connection, rendered.text);
        }
        let memory = &self.context.memory;
        let may_begin =
            |gather: &Arc<Gather>| self.context.shared.begin_listing(gather, self.context.clock.now_ms());
        if let Some(gather) = self.listings.begin_next(may_begin) {
            memory.report();
            gather.set_bytes_max(memory.listing_bytes_max());
            self.uplink.send(Submission::Gather(gather));
        }
        let complete = self.listings.collect_piece(|collection| {
            let session = |slot| Some(self.connections.at(slot)?.session);
            if collection.gather.word() == Word::Wchs {
                let counts = collection.watches.counts(self.context.config.client_cores);
                self.watches.count_piece(&mut collection.uncopied_paths, counts, session);
            } else {
                let piece = self.watches.list_piece(&mut collection.uncopied_paths, session);
                if collection.gather.take_bytes(piece.bytes()) {
                    collection.watches.push(piece);
                } else {
                    collection.uncopied_paths = 0..0;
                }
            }
        });
        if let Some(Collection { gather, watches: listed, .. }) = complete {
            gather.add_watches(listed);
            self.complete_rows(gather, Rows::default());
        }
    }

    /// Adds this core's rows to a collector, or does this core's part of its operator task.
    pub(crate) fn add_rows(&mut self, gather: Arc<Gather>) {
        let mut rows = Rows::default();
        if let Some(task) = gather.task() {
            match task {
                OperatorTask::Scan(piece) => operator::scan(self.connections, self.watches, piece),
                OperatorTask::ReportEnds(ended) => self.listings.ended_connections = ended.clone(),
                OperatorTask::Shed { percentage, count } => {
                    count.fetch_add(operator::shed(self.connections, self.replies, *percentage), Relaxed);
                }
                OperatorTask::Reserve(_) => {}
            }
            return self.complete_rows(gather, rows);
        }
        if gather.word() == Word::Crst {
            self.connections.iter().for_each(|connection| connection.stats.reset());
        }
        match gather.word().needs() {
            Needs::Numbers | Needs::Digests => {}
            Needs::Connections | Needs::Sessions => {
                rows.connections =
                    self.connections.iter().map(|connection| operator::status(connection)).collect();
            }
            Needs::Watches => {
                return self.listings.begin_collecting(gather, self.watches.table().path_indices());
            }
        }
        self.complete_rows(gather, rows);
    }

    /// Adds the rows. If they were the last ones missing, returns the collector through the pipeline.
    fn complete_rows(&mut self, gather: Arc<Gather>, rows: Rows) {
        if gather.add(rows) {
            self.uplink.send(Submission::Gathered(gather));
        }
    }

    /// Answers a command whose collector has the rows of all cores.
    pub(crate) fn answer_gathered(&mut self, gather: Arc<Gather>) {
        let Inquirer::Connection(id) = *gather.inquirer() else { return };
        let (mut status, whitelist) =
            (self.context.registry().status(gather.word()), self.context.config.whitelist.clone());
        let mut render = move |gather: &Gather| {
            let listed = gather.take_watches();
            gather.fill(&mut status);
            let mut text = four_letter::render(gather.word(), &status, &listed, &whitelist);
            text.extend(gather.truncation_notice().map(|notice| notice + "\n"));
            text
        };
        let text = if gather.row_count() < MANY_ROWS {
            Some(render(&gather))
        } else {
            self.listings.render(id, gather, render)
        };
        if let Some(text) = text {
            self.finish_command(id, text);
        }
    }

    fn finish_command(&mut self, id: ConnectionId, text: String) {
        let Some(mut connection) = self.connections.borrow(id) else { return };
        if connection.phase() == Phase::Collecting {
            self.answer_and_close(&mut connection, text);
        }
        self.replies.put_back(self.connections, connection);
    }

    fn answer_and_close(&mut self, connection: &mut Connection, text: String) {
        self.replies.write_text(&self.context.memory, connection, text);
        self.context.finish(connection, Disconnect::CommandAnswered);
    }
}
