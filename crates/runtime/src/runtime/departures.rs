//! Logs the client of each session that expires, and how its connection ended.
//!
//! Only the leader decides on an expiry, and only the server that had the connection knows the client. So
//! each server remembers the connections that ended without closing their sessions. When it applies an
//! expiry, it logs that connection, whether the leader is zkfast or Apache.
//!
//! A core takes the lock when such a connection ends, and the pipeline when a session ends. Requests never
//! do.

use super::reply_address::ConnectionId;
use crate::metrics::mutex::locked;
use hashbrown::HashMap;
use std::{mem, net::SocketAddr, sync::Mutex};
use zkfast_wire::SessionId;

/// The most entries in each of the two [`Generations`]. They fill a table of 8,192 slots, and both tables
/// take at most 4 MiB.
const GENERATION_ENTRIES: usize = 7168;

/// Clients choose their names, so longer ones are cut.
const USER_BYTES_MAX: usize = 160;

/// A connection that has ended while its session lived.
#[derive(Debug)]
pub struct EndedConnection {
    pub connection: ConnectionId,
    pub peer: SocketAddr,
    /// The client's name, without secrets, white space and control characters.
    pub user: String,
    pub timeout_ms: i32,
    /// Milliseconds of the server's clock.
    pub last_packet_ms: u64,
    pub ended_ms: u64,
    /// Why it ended: a label of the metric `client_disconnects`.
    pub reason: &'static str,
}

#[derive(Debug)]
enum Entry {
    Departed(EndedConnection),
    /// The session has expired while this connection was open. Its core is about to close it.
    Expired(ConnectionId),
}

/// The last connection of each session that has none now. If there are too many, the oldest are forgotten.
#[derive(Debug, Default)]
pub struct Departures(Mutex<Generations>);

/// A bounded map. When `young` is full, it replaces `old`, whose entries are dropped.
#[derive(Debug, Default)]
struct Generations {
    young: HashMap<SessionId, Entry>,
    old: HashMap<SessionId, Entry>,
}

impl Generations {
    fn remove(&mut self, session: SessionId) -> Option<Entry> {
        self.young.remove(&session).or_else(|| self.old.remove(&session))
    }

    fn insert(&mut self, session: SessionId, entry: Entry) {
        if self.young.len() == GENERATION_ENTRIES {
            self.old = mem::take(&mut self.young);
        }
        self.young.insert(session, entry);
    }
}

impl Departures {
    /// A core has closed a connection of `session`. `may_expire` is false if the session has ended or moved.
    pub fn connection_ended(&self, session: SessionId, departure: EndedConnection, may_expire: bool) {
        if let Some(departure) = self.record_end(session, departure, may_expire) {
            log_expiry(session, &departure, departure.ended_ms);
        }
    }

    /// The pipeline has applied the expiry of `session`. `connection` is its open connection to this server.
    pub fn session_expired(&self, session: SessionId, connection: Option<ConnectionId>, now_ms: u64) {
        if let Some(departure) = self.record_expiry(session, connection) {
            log_expiry(session, &departure, now_ms);
        }
    }

    /// The session's client, or an operator, has closed it.
    pub fn session_closed(&self, session: SessionId) {
        locked(&self.0).remove(session);
    }

    /// Records an ended connection. If its session has already expired, returns it for logging instead.
    fn record_end(
        &self,
        session: SessionId,
        mut departure: EndedConnection,
        may_expire: bool,
    ) -> Option<EndedConnection> {
        departure.user.truncate(departure.user.floor_char_boundary(USER_BYTES_MAX));
        departure.user.shrink_to_fit();
        let mut entries = locked(&self.0);
        match entries.remove(session) {
            Some(Entry::Expired(open)) if open == departure.connection => return Some(departure),
            // An earlier connection has ended. The expiry still waits for the end of the last one.
            Some(waiting @ Entry::Expired(_)) => entries.insert(session, waiting),
            _ if may_expire => entries.insert(session, Entry::Departed(departure)),
            _ => {}
        }
        None
    }

    /// Records an expiry. If the session's last connection has already ended, returns it for logging instead.
    fn record_expiry(&self, session: SessionId, connection: Option<ConnectionId>) -> Option<EndedConnection> {
        let mut entries = locked(&self.0);
        match entries.remove(session) {
            // The pipeline learns of a connection's end later than this table.
            Some(Entry::Departed(last)) if connection.is_none_or(|open| open == last.connection) => {
                Some(last)
            }
            _ => {
                entries.insert(session, Entry::Expired(connection?));
                None
            }
        }
    }
}

fn log_expiry(session: SessionId, departure: &EndedConnection, now_ms: u64) {
    let EndedConnection { peer, user, timeout_ms, last_packet_ms, ended_ms, reason, .. } = departure;
    let ago_ms = now_ms.saturating_sub(*ended_ms);
    let end = match *reason {
        "session_ended" | "local_session_expired" => "The connection was still open".to_owned(),
        "idle" => {
            format!("The connection stayed open and silent, until this server closed it {ago_ms} ms ago")
        }
        "client_closed" | "partial_frame" | "send_failed" => {
            format!("The client or the network ended the connection {ago_ms} ms ago")
        }
        _ => format!("This server closed the connection {ago_ms} ms ago"),
    };
    log::info!(
        "The client of the expired session {session} was {peer}, user {user}, timeout {timeout_ms} ms. Its last \
         packet to this server came {} ms ago. {end} ({reason}).",
        now_ms.saturating_sub(*last_packet_ms)
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId(1);

    fn connection(slot: u32) -> ConnectionId {
        ConnectionId { core: 0, slot, generation: 0 }
    }

    fn departure(slot: u32) -> EndedConnection {
        EndedConnection {
            connection: connection(slot),
            peer: SocketAddr::from(([127, 0, 0, 1], 1)),
            user: "ü".repeat(300),
            timeout_ms: 1,
            last_packet_ms: 0,
            ended_ms: 0,
            reason: "idle",
        }
    }

    /// Danger: an idle connection is closed just when its session expires, and is logged twice or not at all.
    #[test]
    fn last_connection_is_reported_once_in_any_order() {
        let departures = Departures::default();
        for known in [None, Some(connection(1))] {
            assert!(departures.record_end(SESSION, departure(1), true).is_none());
            assert!(
                departures.record_expiry(SESSION, known).is_some()
                    && departures.record_expiry(SESSION, None).is_none()
            );
        }
        // The client has reconnected.
        departures.record_end(SESSION, departure(1), true);
        assert!(departures.record_expiry(SESSION, Some(connection(2))).is_none());
        assert!(departures.record_end(SESSION, departure(3), true).is_none());
        assert!(departures.record_end(SESSION, departure(2), false).is_some());

        departures.record_end(SESSION, departure(1), true);
        departures.session_closed(SESSION);
        assert!(departures.record_expiry(SESSION, None).is_none());
    }

    /// Danger: sessions that continue on other servers, or long names, fill the memory.
    #[test]
    fn only_the_newest_departures_are_kept() {
        let departures = Departures::default();
        for session in 0..50_000 {
            departures.record_end(SessionId(session), departure(1), true);
        }
        let kept = Vec::from_iter(
            (0..50_000).rev().map_while(|session| departures.record_expiry(SessionId(session), None)),
        );
        assert!((GENERATION_ENTRIES..=2 * GENERATION_ENTRIES).contains(&kept.len()), "{}", kept.len());
        assert!(kept.iter().all(|one| one.user.capacity() <= USER_BYTES_MAX));
    }
}
