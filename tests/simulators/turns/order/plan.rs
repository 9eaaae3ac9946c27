//! What a seed decides before a run: the servers, their limits, and the habits of the clients.

use super::script::Pattern;
use crate::{simulated::disk::Random, turns::server::Shape};
use std::{num::NonZeroU32, ops::Range};
use zkfast::internals::CoreConfig;
use zkfast_mutation::client_core::Limit;

/// The tiny values of each limit. The clients' values have up to 6 kB, and a reading of the clock takes 100
/// ns.
const TINY: [(Limit, Range<u64>); 21] = [
    (Limit::LargeMessageBytes, 64..2000),
    (Limit::GatherBytes, 64..4000),
    (Limit::SendBytes, 4000..8000),
    (Limit::ReadBytes, 64..4000),
    (Limit::UnreadReplyBytes, 1..8000),
    (Limit::ReservedBytes, 1..16_000),
    (Limit::CoreReservedBytes, 1..16_000),
    (Limit::ConnectionRequests, 1..40),
    (Limit::ConnectionRequestBytes, 1..16_000),
    (Limit::CoreWriteBytesMin, 1..4000),
    (Limit::OwnRequests, 1..4),
    (Limit::WindowWrites, 1..8),
    (Limit::ConnectionNs, 0..500),
    (Limit::LongReadsNs, 0..500),
    (Limit::StageNs, 0..1000),
    (Limit::LongListChildren, 1..8),
    (Limit::ListPieceChildren, 1..8),
    (Limit::ListPieceBytes, 8..200),
    (Limit::ShortCountNodes, 1..12),
    (Limit::WatchesPerTurn, 4..24),
    (Limit::EarlyInputBytes, 4096..64_000),
];

/// Makes a plan about something that most plans seldom reach.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Focus {
    None,
    /// Only the time slices are short, and the requests trickle in.
    Preemption,
    /// Large gets are followed by large sets, from clients that block in `send`.
    BlockingSends,
    /// A slow client gets the events of the others.
    SlowWatcher,
    /// Sessions on different members delete each other's ephemerals.
    Ephemerals,
    /// Large messages wait for memory. The run is too short for the server to close a connection because of
    /// that.
    LowMemory,
}

/// When a client reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reading {
    /// All that has arrived.
    Prompt,
    /// At most so many bytes in a round.
    Slow(usize),
    /// One packet for each request that it sends, and nothing while a send blocks. That is what kazoo does.
    BetweenSends,
    /// Nothing until it has sent all that it has queued.
    AfterSending,
}

#[derive(Clone, Debug)]
pub struct ClientPlan {
    pub server: usize,
    pub core: usize,
    pub reading: Reading,
    /// The size of both buffers of its socket.
    pub socket_bytes: usize,
    /// It reads Keeper's feature flags, and uses its operations.
    pub is_keeper: bool,
    pub is_compressed: bool,
    /// `None` for a random pattern in each burst.
    pub pattern: Option<Pattern>,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub shape: Shape,
    /// The limits that are shrunk.
    pub limits: Vec<(Limit, usize)>,
    pub core_requests: Option<usize>,
    pub core_write_bytes: Option<usize>,
    pub requests_per_second: Option<NonZeroU32>,
    pub timeout_ms: i32,
    pub value_bytes_max: u64,
    /// The most simulated time between two rounds.
    pub round_ms_max: u64,
    /// A disk completes its write in one of so many turns.
    pub disk_turns: u64,
    pub clients: Vec<ClientPlan>,
}

fn within(random: &mut Random, range: Range<u64>) -> usize {
    (range.start + random.pick(range.end - range.start)) as usize
}

impl Plan {
    pub fn new(seed: u64, focus: Focus) -> Self {
        let random = &mut Random::new(seed);
        let focus = match focus {
            Focus::None => match random.pick(12) {
                0 => Focus::Preemption,
                1 => Focus::BlockingSends,
                2 => Focus::SlowWatcher,
                3 => Focus::Ephemerals,
                4 | 5 => Focus::LowMemory,
                _ => Focus::None,
            },
            focus => focus,
        };
        let (servers, observers) = match random.pick(4) {
            _ if focus == Focus::Ephemerals => (3, 0),
            0 => (3, 0),
            1 => (3, 1),
            _ => (1, 0),
        };
        let shape = Shape {
            flush_delay: zkfast_config::keys::storage::FlushDelay::OFF,
            servers,
            tick_ms: 1000,
            cores: within(random, 1..3),
            lane_slots: [4, 16, 1024][within(random, 0..3)],
            snapshot_every: u64::MAX / 2,
            log_buffer_kib: 64,
            sends_snapshots: false,
            first_members: None,
            observers,
        };
        // A limit that always acts first would hide the others, so most seeds shrink only some.
        let tiny_in_four = 1 + random.pick(4);
        let mut tiny = |range| (random.pick(4) < tiny_in_four).then(|| within(random, range));
        let limits = TINY.iter().filter_map(|(limit, range)| Some((*limit, tiny(range.clone())?))).collect();
        let (core_requests, core_write_bytes) = (tiny(1..40), tiny(1..16_000));
        let mut plan = Self {
            seed,
            shape,
            limits,
            core_requests,
            core_write_bytes,
            requests_per_second: NonZeroU32::new(within(random, 20..200) as u32)
                .filter(|_| random.pick(8) == 0),
            timeout_ms: 4000,
            value_bytes_max: [40, 1000, 6000][within(random, 0..3)],
            round_ms_max: [0, 3, 20][within(random, 0..3)],
            disk_turns: [1, 2, 8][within(random, 0..3)],
            clients: (0..within(random, 2..5)).map(|_| ClientPlan::new(random, shape)).collect(),
        };
        plan.focus_on(focus, random);
        plan
    }

    fn focus_on(&mut self, focus: Focus, random: &mut Random) {
        let is_time = |limit| matches!(limit, Limit::ConnectionNs | Limit::StageNs);
        let mut set_clients = |reading, pattern| {
            for client in &mut self.clients {
                (client.reading, client.pattern, client.socket_bytes) = (reading, Some(pattern), 1);
            }
        };
        match focus {
            Focus::LowMemory => {
                // Keeper's lists could exceed all of this memory.
                for client in &mut self.clients {
                    (client.is_keeper, client.is_compressed) = (false, false);
                    (client.server, client.core, client.socket_bytes) = (0, 0, 1);
                }
                self.clients[0].pattern = Some(Pattern::GetsThenSets);
                self.limits.retain(|_| random.pick(4) == 0);
                (self.core_requests, self.core_write_bytes) = (None, None);
                let sizes = [Limit::LargeMessageBytes, Limit::GatherBytes, Limit::CoreWriteBytesMin];
                self.limits.extend(sizes.map(|limit| (limit, within(random, 64..1000))));
                self.limits.push((Limit::ClientMemoryBytes, within(random, 32_000..48_000)));
                (self.timeout_ms, self.round_ms_max, self.requests_per_second) = (40_000, 0, None);
                self.value_bytes_max = 6000;
            }
            Focus::None => {}
            Focus::Preemption => {
                set_clients(Reading::Prompt, Pattern::ReadsBetweenWrites);
                self.limits.retain(|(limit, _)| !is_time(*limit) && random.pick(4) == 0);
                self.limits.extend([(Limit::ConnectionNs, 0), (Limit::StageNs, 0)]);
            }
            Focus::BlockingSends => {
                set_clients(Reading::BetweenSends, Pattern::GetsThenSets);
                self.limits.retain(|(limit, _)| *limit != Limit::EarlyInputBytes);
                self.limits.push((Limit::UnreadReplyBytes, within(random, 1..8000)));
                self.value_bytes_max = 6000;
            }
            Focus::SlowWatcher => {
                set_clients(Reading::Prompt, Pattern::LongPaths);
                (self.clients[0].reading, self.clients[0].pattern) =
                    (Reading::Slow(60), Some(Pattern::WatchAll));
                self.limits.push((Limit::UnreadReplyBytes, within(random, 1..2000)));
                // The server then sees the client's progress only in steps of more than a session timeout.
                (self.clients[0].socket_bytes, self.round_ms_max) = (16_000, 80);
            }
            Focus::Ephemerals => set_clients(Reading::Prompt, Pattern::Ephemerals),
        }
    }

    /// The early input that a connection may have in any case.
    pub fn early_bytes(&self) -> usize {
        let shrunk = |wanted| self.limits.iter().find(|(limit, _)| *limit == wanted).map(|(_, bytes)| *bytes);
        match shrunk(Limit::ClientMemoryBytes) {
            Some(_) => 4096,
            None => shrunk(Limit::EarlyInputBytes).unwrap_or(usize::MAX),
        }
    }

    /// Gives the client cores of this thread the plan's limits.
    pub fn apply(&self) {
        TINY.iter().for_each(|(limit, _)| limit.shrink(usize::MAX));
        Limit::ClientMemoryBytes.shrink(usize::MAX);
        self.limits.iter().for_each(|(limit, value)| limit.shrink(*value));
    }

    /// Sets the limits that an operator can configure.
    pub fn configure(&self, config: &mut CoreConfig) {
        config.outstanding_limit = self.core_requests.unwrap_or(config.outstanding_limit);
        config.buffers.request_bytes = self.core_write_bytes.unwrap_or(config.buffers.request_bytes);
        config.protection.client_limits.requests_per_second = self.requests_per_second;
        config.timeouts.session_ms_max = self.timeout_ms;
    }
}

impl ClientPlan {
    fn new(random: &mut Random, shape: Shape) -> Self {
        let is_keeper = random.pick(3) == 0;
        Self {
            server: within(random, 0..shape.servers as u64),
            core: within(random, 0..shape.cores as u64),
            reading: match random.pick(6) {
                0 | 1 => Reading::Prompt,
                2 | 3 => Reading::Slow(within(random, 300..3000)),
                4 => Reading::BetweenSends,
                _ => Reading::AfterSending,
            },
            // The kernel raises a size of 1 to about 4 kB.
            socket_bytes: [1, 1, 16_000][within(random, 0..3)],
            is_keeper,
            is_compressed: is_keeper && random.pick(2) == 0,
            pattern: None,
        }
    }
}
