//! Four-letter commands on the client port (rows C14, O43, O72-O84, O124): read here, rendered by `status`.

use super::{
    connection::{Connection, Phase},
    core::Core,
};
use crate::{
    cores::{
        gather::{Gather, Inquirer, Rows},
        messages::Submission,
    },
    status::{
        four_letter::{self, Act, Needs, Word},
        snapshot::{ConnectionStatus, QuotaStatus, SessionStatus},
    },
};
use std::sync::Arc;
use zkfast_tree::quota::NamespaceQuota;
use zkfast_wire::{OpCode, SessionId};

impl Core {
    /// Answers a four-letter command, or finds that it is none. `rest` is what came with it. Returns how many bytes of all were
    /// taken.
    pub(super) fn answer_command(
        &mut self,
        connection: &mut Connection,
        word: [u8; 4],
        rest: &[u8],
    ) -> usize {
        let all = word.len() + rest.len();
        self.counters.packets_received.increment();
        if Word::parse(&word).map(Word::act) == Some(Act::SetTraceMask) && self.allows(Word::Stmk) {
            // Apache checks once for the eight bytes of the mask (O87).
            let Some(mask) = rest.first_chunk() else {
                log::warn!("{} sent stmk without a mask of 8 bytes after it; closed.", connection.peer);
                connection.kill();
                return all;
            };
            self.shared.board.set_trace_mask(i64::from_be_bytes(*mask));
        }
        self.run_command(connection, word);
        all
    }

    fn allows(&self, word: Word) -> bool {
        four_letter::refusal(word, &self.config.whitelist).is_none()
    }

    fn run_command(&mut self, connection: &mut Connection, word: [u8; 4]) {
        let Some(word) = Word::parse(&word) else {
            log::warn!(
                "{} begins with {:?}, which is neither a ZooKeeper client nor a four-letter command; closed.",
                connection.peer,
                String::from_utf8_lossy(&word)
            );
            self.counters.unsuccessful_handshakes.increment();
            return connection.kill();
        };
        log::debug!("{} asks {}.", connection.peer, word.text());
        let is_allowed = self.allows(word);
        if is_allowed && needs_cores(word) && self.shared.board.is_serving() {
            let inquirer = Inquirer::Connection(connection.id);
            let gather = Gather::new(word, inquirer, self.config.client_cores);
            connection.phase = Phase::Collecting;
            return self.uplink.send(Submission::Gather(Arc::new(gather)));
        }
        let mut status = self.shared.board.status(word);
        if is_allowed && word == Word::Mntr && status.serving && self.reader.is_awake() {
            status.quotas = self.quotas();
        }
        if is_allowed && word.act() == Act::ResetServer {
            self.shared.board.reset();
        }
        let text = four_letter::render(word, &status, &self.config.whitelist);
        self.put_text(connection, &text);
    }

    fn quotas(&self) -> Vec<QuotaStatus> {
        let quotas = self.reader.quotas().into_iter();
        quotas
            .map(|(namespace, NamespaceQuota { limit, usage })| QuotaStatus { namespace, limit, usage })
            .collect()
    }

    /// Answers a thread that serves no clients, or passes on what it asks of all cores.
    pub(super) fn inquire(&mut self, gather: Arc<Gather>) {
        if needs_cores(gather.word()) {
            return self.uplink.send(Submission::Gather(gather));
        }
        if gather.word() == Word::Mntr && self.reader.is_awake() {
            gather.add_quotas(self.quotas());
        }
        if let Inquirer::Thread(wake) = gather.inquirer() {
            wake();
        }
    }

    /// Adds this core's rows to a collector that passes by.
    pub(super) fn add_rows(&mut self, gather: Arc<Gather>) {
        let mut rows = Rows::default();
        if gather.word().act() == Act::ResetConnections {
            self.connections.iter().for_each(|connection| connection.stats.reset());
        }
        match gather.word().needs() {
            Needs::Numbers | Needs::Digests => {}
            Needs::Connections | Needs::Sessions => {
                rows.connections = self.connections.iter().map(|connection| status(connection)).collect();
            }
            Needs::Watches => {
                for connection in self.connections.iter() {
                    let paths: Vec<String> =
                        self.watches.data_paths(connection.id).map(str::to_owned).collect();
                    if !paths.is_empty() {
                        rows.watches.push((connection.session, paths));
                    }
                }
            }
        }
        if gather.add(rows) {
            self.uplink.send(Submission::Gathered(gather));
        }
    }

    /// A collector has come back: its command can be answered.
    pub(super) fn gathered(&mut self, gather: &Gather) {
        let Inquirer::Connection(origin) = gather.inquirer() else { return };
        let Some(mut connection) = self.connections.borrow(*origin) else { return };
        if connection.phase == Phase::Collecting {
            let mut status = self.shared.board.status(gather.word());
            gather.fill(&mut status);
            let text = four_letter::render(gather.word(), &status, &self.config.whitelist);
            self.put_text(&mut connection, &text);
        }
        self.put_back(connection);
    }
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
        interest: match (connection.phase, connection.output.unsent().is_empty()) {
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
