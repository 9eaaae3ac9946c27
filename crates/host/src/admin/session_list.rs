//! Filters, sorts and limits the listings of sessions and of client addresses. The AdminServer ranks its own
//! rows, and `zkfast sessions list` merges those of all members. This file does no I/O.

use clap::ValueEnum;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use std::{
    cmp::{Ordering, Reverse},
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    str::FromStr,
};
use zkfast_wire::SessionId;

/// The rows of a listing that names no limit.
pub const LIMIT_DEFAULT: usize = 100;
/// The most rows of a listing: about 2 MB of JSON.
pub const LIMIT_MAX: usize = 10_000;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedSession {
    #[serde(rename = "session", serialize_with = "write_session", deserialize_with = "read_session")]
    pub id: SessionId,
    /// `None` if the session is connected to none of the servers that were asked.
    #[serde(flatten, serialize_with = "write_connection")]
    pub connection: Option<ListedConnection>,
    pub ephemerals: u64,
    pub timeout_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedConnection {
    /// The id of the server.
    pub server: i64,
    /// The client's address.
    pub address: SocketAddr,
    /// Each as `scheme:name`.
    pub identities: Vec<String>,
    /// Pings count as requests.
    pub requests_per_second: u64,
    /// Received and sent. A member of 0.7.0 does not send it.
    #[serde(default)]
    pub bytes_per_second: u64,
    pub watches: u64,
}

fn write_session<S: Serializer>(id: &SessionId, out: S) -> Result<S::Ok, S::Error> {
    out.collect_str(id)
}

fn read_session<'de, D: Deserializer<'de>>(input: D) -> Result<SessionId, D::Error> {
    parse_session(&String::deserialize(input)?).map_err(D::Error::custom)
}

/// The fields of the connection are null if there is none.
fn write_connection<S: Serializer>(connection: &Option<ListedConnection>, out: S) -> Result<S::Ok, S::Error> {
    let names = ["server", "address", "identities", "requests_per_second", "bytes_per_second", "watches"];
    match connection {
        Some(connection) => connection.serialize(out),
        None => out.collect_map(names.map(|name| (name, ()))),
    }
}

/// Reads a session id: hexadecimal as in logs and `cons`, or decimal as in the AdminServer's `connections`.
pub fn parse_session(text: &str) -> Result<SessionId, &'static str> {
    let id = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok().map(u64::cast_signed),
        None => text.parse().ok(),
    };
    id.filter(|id| *id != 0).map(SessionId).ok_or("write a session id such as 0x100007b3c2a0001")
}

/// Selects clients by a session id, an address or a user. The empty filter selects all.
#[derive(Clone, Debug, Default)]
pub struct ClientFilter {
    /// In lower case.
    text: String,
    session: Option<SessionId>,
    /// A whole address is compared exactly, so that 10.0.0.1 does not select 10.0.0.12.
    host_and_port: Option<(IpAddr, Option<u16>)>,
}

impl ClientFilter {
    pub fn new(text: &str) -> Self {
        // `cons` and Apache's logs write a slash before an address.
        let text = text.trim().trim_start_matches('/').to_lowercase();
        let with_port = text.parse::<SocketAddr>().map(|address| (address.ip(), Some(address.port())));
        let host_and_port = with_port.or_else(|_| text.parse().map(|host| (host, None))).ok();
        Self { session: parse_session(&text).ok(), host_and_port, text }
    }

    /// Whether the filter selects this client. `identities` must be masked as in a listing, so that nobody
    /// can search the hashes of passwords.
    pub fn selects(&self, session: SessionId, address: Option<SocketAddr>, identities: &[String]) -> bool {
        let has_text = |text: &String| text.to_lowercase().contains(&self.text);
        match self.host_and_port {
            Some((host, port)) => address.is_some_and(|address| {
                address.ip() == host.to_canonical() && port.is_none_or(|port| port == address.port())
            }),
            None => {
                self.text.is_empty()
                    || self.session == Some(session)
                    || has_text(&session.to_string())
                    || address.is_some_and(|address| has_text(&address.to_string()))
                    || identities.iter().any(has_text)
            }
        }
    }

    pub fn selects_row(&self, row: &ListedSession) -> bool {
        let connection = row.connection.as_ref();
        let identities = connection.map_or(&[][..], |found| &found.identities);
        self.selects(row.id, connection.map(|found| found.address), identities)
    }
}

/// The column by which sessions or addresses are sorted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
pub enum SessionOrder {
    /// The most requests a second first.
    #[default]
    Rate,
    /// The most bytes a second first, received and sent.
    Bytes,
    /// The most new sessions a second first. Only for addresses.
    Opened,
    /// The most watches first.
    Watches,
    /// The most ephemerals first.
    Ephemerals,
    /// By the client's address.
    Address,
    /// By identities, those without any last. Only for sessions.
    Identities,
    /// By session id. Only for sessions.
    Session,
}

impl FromStr for SessionOrder {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        ValueEnum::from_str(text, false).map_err(|_| {
            let names: Vec<String> = Self::value_variants().iter().map(|order| order.name()).collect();
            format!("sort must be one of {}", names.join(", "))
        })
    }
}

impl SessionOrder {
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Fails with the possible columns if the listing, of addresses or else of sessions, lacks this column.
    pub fn check(self, is_by_address: bool) -> Result<Self, &'static str> {
        match (self, is_by_address) {
            (Self::Opened, false) => Err("only addresses can be sorted by opened"),
            (Self::Identities | Self::Session, true) => {
                Err("addresses can be sorted by opened, bytes, rate, watches, ephemerals or address")
            }
            _ => Ok(self),
        }
    }

    /// A total order in which an unknown value comes last. A row that is among the ensemble's first is
    /// therefore among the first of the member that has its connection.
    fn compare(self, one: &ListedSession, other: &ListedSession) -> Ordering {
        let by_column = match (self, &one.connection, &other.connection) {
            (Self::Session | Self::Opened, ..) => Ordering::Equal,
            (Self::Ephemerals, ..) => other.ephemerals.cmp(&one.ephemerals),
            (_, None, _) | (_, _, None) => one.connection.is_none().cmp(&other.connection.is_none()),
            (Self::Rate, Some(one), Some(other)) => other.requests_per_second.cmp(&one.requests_per_second),
            (Self::Bytes, Some(one), Some(other)) => other.bytes_per_second.cmp(&one.bytes_per_second),
            (Self::Watches, Some(one), Some(other)) => other.watches.cmp(&one.watches),
            (Self::Address, Some(one), Some(other)) => one.address.cmp(&other.address),
            (Self::Identities, Some(one), Some(other)) => (one.identities.is_empty(), &one.identities)
                .cmp(&(other.identities.is_empty(), &other.identities)),
        };
        by_column.then(one.id.0.cast_unsigned().cmp(&other.id.0.cast_unsigned()))
    }
}

/// Keeps the first `limit` of any number of rows. It holds at most twice as many in memory.
pub struct SessionRanking {
    order: SessionOrder,
    limit: usize,
    rows: Vec<ListedSession>,
    is_truncated: bool,
}

impl SessionRanking {
    pub fn new(order: SessionOrder, limit: usize) -> Self {
        Self { order, limit, rows: Vec::new(), is_truncated: false }
    }

    /// A session may be added more than once. Its row with a connection is kept.
    pub fn add(&mut self, row: ListedSession) {
        self.rows.push(row);
        if self.rows.len() >= 2 * self.limit {
            self.trim();
        }
    }

    /// The rows in order, and whether further rows were left out.
    pub fn finish(mut self) -> (Vec<ListedSession>, bool) {
        self.trim();
        (self.rows, self.is_truncated)
    }

    fn trim(&mut self) {
        self.rows.sort_unstable_by_key(|row| (row.id, row.connection.is_none()));
        self.rows.dedup_by_key(|row| row.id);
        self.rows.sort_unstable_by(|one, other| self.order.compare(one, other));
        self.is_truncated |= self.rows.len() > self.limit;
        self.rows.truncate(self.limit);
    }
}

/// The sums over the connections of one address. The rates include connections that have ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AddressLoad {
    pub connections: u64,
    /// New sessions.
    pub opened_per_second: u64,
    pub requests_per_second: u64,
    pub bytes_per_second: u64,
    pub watches: u64,
    pub ephemerals: u64,
}

#[derive(Serialize, Deserialize)]
pub struct ListedAddress {
    pub address: IpAddr,
    #[serde(flatten)]
    pub load: AddressLoad,
}

/// Sums the load of each address, over connections or over members.
#[derive(Default)]
pub struct AddressRanking(HashMap<IpAddr, AddressLoad>);

impl AddressRanking {
    pub fn add(&mut self, address: IpAddr, load: AddressLoad) {
        let sum = self.0.entry(address).or_default();
        sum.connections = sum.connections.saturating_add(load.connections);
        sum.opened_per_second = sum.opened_per_second.saturating_add(load.opened_per_second);
        sum.requests_per_second = sum.requests_per_second.saturating_add(load.requests_per_second);
        sum.bytes_per_second = sum.bytes_per_second.saturating_add(load.bytes_per_second);
        sum.watches = sum.watches.saturating_add(load.watches);
        sum.ephemerals = sum.ephemerals.saturating_add(load.ephemerals);
    }

    /// Turns the counts of so many `seconds` into rates.
    pub fn divide_rates(&mut self, seconds: f64) {
        for AddressLoad { opened_per_second, requests_per_second, bytes_per_second, .. } in
            self.0.values_mut()
        {
            for count in [opened_per_second, requests_per_second, bytes_per_second] {
                *count = per_second(*count, seconds);
            }
        }
    }

    /// The first `limit` rows, and whether further rows were left out. Bytes decide a tie.
    pub fn finish(self, order: SessionOrder, limit: usize) -> (Vec<ListedAddress>, bool) {
        let mut rows =
            Vec::from_iter(self.0.into_iter().map(|(address, load)| ListedAddress { address, load }));
        rows.sort_unstable_by_key(|ListedAddress { address, load }| {
            let column = match order {
                SessionOrder::Rate => Some(load.requests_per_second),
                SessionOrder::Bytes => Some(load.bytes_per_second),
                SessionOrder::Opened => Some(load.opened_per_second),
                SessionOrder::Watches => Some(load.watches),
                SessionOrder::Ephemerals => Some(load.ephemerals),
                SessionOrder::Address | SessionOrder::Identities | SessionOrder::Session => None,
            };
            (Reverse(column.map(|value| (value, load.bytes_per_second))), *address)
        });
        let is_truncated = rows.len() > limit;
        rows.truncate(limit);
        (rows, is_truncated)
    }
}

pub fn per_second(count: u64, seconds: f64) -> u64 {
    (count as f64 / seconds).round() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn through_json<T: Serialize + serde::de::DeserializeOwned>(row: T) -> T {
        serde_json::from_str(&serde_json::to_string(&row).expect("JSON")).expect("a row")
    }

    /// Danger: the console and scripts miss the fields of a session that is connected to another server.
    #[test]
    fn session_without_a_connection_has_null_fields() {
        let row = ListedSession { id: SessionId(31), connection: None, ephemerals: 2, timeout_ms: 4000 };
        let expected = concat!(
            r#"{"session":"0x1f","server":null,"address":null,"identities":null,"requests_per_second":null,"#,
            r#""bytes_per_second":null,"watches":null,"ephemerals":2,"timeout_ms":4000}"#
        );
        assert_eq!(serde_json::to_string(&row).expect("JSON"), expected);
    }

    fn rank(
        order: SessionOrder,
        limit: usize,
        rows: impl Iterator<Item = ListedSession>,
    ) -> Vec<ListedSession> {
        let mut ranking = SessionRanking::new(order, limit);
        rows.for_each(|row| ranking.add(row));
        assert!(ranking.rows.len() < 2 * limit);
        ranking.finish().0
    }

    /// Danger: a session is shown twice, or as disconnected, or the busiest is missing, because each member sends only its first rows.
    #[test]
    fn merged_rankings_of_members_equal_the_ranking_of_the_ensemble() {
        let mut random = fastrand::Rng::with_seed(7);
        let mut row = |id: i64| ListedSession {
            id: SessionId(id << 56 | 1),
            timeout_ms: 4000,
            ephemerals: random.u64(..5),
            connection: (random.u8(..4) > 0).then(|| ListedConnection {
                // Server 3 has few connections.
                server: random.i64(0..21) / 10 + 1,
                address: ([10, 0, 0, random.u8(..20)], 1).into(),
                identities: (0..random.u8(..3)).map(|_| format!("sasl:{}", random.u8(..9))).collect(),
                requests_per_second: random.u64(..5),
                bytes_per_second: random.u64(..5),
                watches: random.u64(..5),
            }),
        };
        let all: Vec<ListedSession> = (0..200).map(&mut row).collect();
        for (order, limit) in
            SessionOrder::value_variants().iter().flat_map(|order| [1, 20, 170].map(|n| (*order, n)))
        {
            let of_member = |server| {
                let seen = |row: &ListedSession| ListedSession {
                    connection: row.connection.clone().filter(|found| found.server == server),
                    ..row.clone()
                };
                rank(order, limit, all.iter().map(seen))
            };
            let sent = (1..=3).flat_map(of_member).map(through_json);
            let mut expected = all.clone();
            expected.sort_by(|one, other| order.compare(one, other));
            assert_eq!(rank(order, limit, sent), expected[..limit], "{order:?} {limit}");
        }
    }

    /// Danger: an address that spreads its load over the members ranks below one that loads a single member.
    #[test]
    fn loads_of_an_address_are_summed_over_members() {
        let mut ranking = AddressRanking::default();
        for (host, opened_per_second, bytes_per_second) in
            [(1, 3, 1), (2, 2, 1), (2, 2, 1), (3, 0, 1), (4, 0, 9)]
        {
            let load = AddressLoad { opened_per_second, bytes_per_second, ..AddressLoad::default() };
            let row = through_json(ListedAddress { address: [10, 0, 0, host].into(), load });
            ranking.add(row.address, row.load);
        }
        let (rows, is_truncated) = ranking.finish(SessionOrder::Opened, 3);
        let rows =
            Vec::from_iter(rows.iter().map(|row| format!("{} {}", row.address, row.load.opened_per_second)));
        assert_eq!((rows.join(", ").as_str(), is_truncated), ("10.0.0.2 4, 10.0.0.1 3, 10.0.0.4 0", true));
    }

    #[test]
    fn filter_takes_a_session_an_address_or_a_user() {
        let (address, users) = ("10.0.0.12:400".parse().ok(), ["x509:CN=Ann".to_owned()]);
        let selects = |text: &str| ClientFilter::new(text).selects(SessionId(0x1ab), address, &users);
        for text in
            ["", " 0x1AB ", "427", "1ab", "10.0.0.12", "/10.0.0.12:400", "::ffff:10.0.0.12", "10.0.", "ann"]
        {
            assert!(selects(text), "{text}");
        }
        for text in ["0x1ac", "10.0.0.1", "10.0.0.12:40", "bob"] {
            assert!(!selects(text), "{text}");
        }
    }

    #[test]
    fn session_ids_are_hexadecimal_or_decimal() {
        let ids = ["0x1f", "31", "0xffffffffffffffff", "-1"].map(|text| parse_session(text).map(|id| id.0));
        assert_eq!(ids, [Ok(31), Ok(31), Ok(-1), Ok(-1)]);
        assert!(
            ["", "0", "0x0", "0x", "1f", "0x10000000000000000"]
                .iter()
                .all(|text| parse_session(text).is_err())
        );
    }
}
