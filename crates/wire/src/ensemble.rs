//! An ensemble's configuration as text (rows Q1, Q7, Q60; ZooKeeper's `QuorumServer`, `QuorumMaj`,
//! `QuorumHierarchical`): the member lines of `zoo.cfg`, the text sent in notifications and NEWLEADER, and the data of
//! `/zookeeper/config`.
//!
//! ```text
//! server.1=10.0.0.1:2888:3888:participant;0.0.0.0:2181
//! server.2=[fe80::1]:2888:3888:observer;0.0.0.0:2181;0.0.0.0:2281
//! version=100000000
//! ```
//! Host names stay as written, and are resolved at each dial (Q18). So a name that does not resolve yet is no
//! error here.

use crate::ids::ServerId;
use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, Ipv4Addr},
};

/// The prefix of each line of a pending configuration that is embedded as a comment.
const PENDING_PREFIX: &str = "#next ";

/// Where one server listens for its peers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PeerAddress {
    /// Name or address, without brackets.
    pub host: String,
    /// Port on which, as leader, it accepts learners.
    pub quorum_port: u16,
    /// Port of the election connections.
    pub election_port: u16,
}

impl PeerAddress {
    /// The host in one spelling, so that hosts can be compared without a lookup: lower case, an IP address in its shortest form,
    /// and `localhost` as 127.0.0.1, to which Java resolves it.
    pub fn canonical_host(&self) -> String {
        match self.host.parse::<IpAddr>() {
            Ok(address) => address.to_canonical().to_string(),
            Err(_) if self.host.eq_ignore_ascii_case("localhost") => Ipv4Addr::LOCALHOST.to_string(),
            Err(_) => self.host.to_ascii_lowercase(),
        }
    }
}

/// A host as written, and a port.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HostPort {
    /// Name or address, without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

/// One `server.N` line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// The N of `server.N`.
    pub id: ServerId,
    /// `host:quorumPort:electionPort`, at least one; several are joined with `|` in the text.
    pub addresses: Vec<PeerAddress>,
    /// Whether the server is an observer, which never votes (Q4).
    pub observer: bool,
    /// `clientHost:clientPort`, where the line has it. A client host that is not written is 0.0.0.0.
    pub client: Option<HostPort>,
    /// Where it accepts TLS clients: the part after the second `;`, which Apache has since 3.10.
    pub secure: Option<HostPort>,
}

/// An ensemble's members and its quorum rule.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Ensemble {
    /// Members, by rising id.
    pub members: Vec<Member>,
    /// `group.G` lines: the group of each server in one. Empty: a majority decides (Q6, Q7).
    pub groups: BTreeMap<ServerId, i64>,
    /// `weight.N` lines. A voter without one weighs 1.
    pub weights: BTreeMap<ServerId, u64>,
    /// The `version` line: the zxid of the reconfig that created this configuration, or 0 for one from
    /// zoo.cfg.
    pub version: i64,
}

/// A line of a configuration text that cannot be read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("configuration line '{line}': {reason}")]
pub struct EnsembleError {
    /// The line.
    pub line: String,
    /// The reason why it is invalid.
    pub reason: String,
}

impl Ensemble {
    /// Reads a configuration text. Unknown keys are ignored, as by Java's parser.
    ///
    /// # Errors
    /// A line without `=`, an invalid number or address, or a server that is listed twice.
    pub fn parse(text: &str) -> Result<Self, EnsembleError> {
        let mut ensemble = Self::default();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let invalid = |reason: String| EnsembleError { line: line.to_owned(), reason };
            let (key, value) =
                line.split_once('=').ok_or_else(|| invalid("key=value is missing its =".to_owned()))?;
            let (key, value) = (key.trim(), value.trim());
            if key == "version" {
                ensemble.version = i64::from_str_radix(value, 16)
                    .map_err(|_| invalid("a version is hexadecimal".to_owned()))?;
            } else if key.starts_with("server.") || key.starts_with("group.") || key.starts_with("weight.") {
                ensemble.take(key, value).map_err(invalid)?;
            }
        }
        Ok(ensemble)
    }

    /// Takes one `server.N`, `group.G` or `weight.N` line. An invalid TLS port is ignored here, and
    /// [`secure_port`] reports it.
    ///
    /// # Errors
    /// A description of the mistake: an unknown key, an invalid number or address, or a repeated server.
    pub fn take(&mut self, key: &str, value: &str) -> Result<(), String> {
        let (kind, number) = key.split_once('.').unwrap_or((key, ""));
        let id = || parse_id(number);
        match kind {
            "server" => {
                let member = Member::parse(id()?, split_secure_port(value).0)?;
                if self.member(member.id).is_some() {
                    return Err("this server is listed twice".to_owned());
                }
                self.insert(Member { secure: secure_port(value).unwrap_or(None), ..member });
            }
            // Apache looks only at the start of these keys, so `groups.1` counts too.
            _ if kind.starts_with("group") => {
                let group = id()?.0;
                for text in java_split(value, ':') {
                    if self.groups.insert(parse_id(text)?, group).is_some() {
                        return Err(format!("server {text} is in several groups"));
                    }
                }
            }
            _ if kind.starts_with("weight") => {
                let weight = value
                    .trim()
                    .parse()
                    .map_err(|_| format!("'{value}' is not a weight, a number from 0 up"))?;
                self.weights.insert(id()?, weight);
            }
            _ => return Err(format!("unknown key {key}")),
        }
        Ok(())
    }

    /// Its text as comment lines, without the TLS ports. All servers ignore comments, so one text can carry
    /// a second configuration.
    pub fn to_comment(&self) -> String {
        let text = self.without_secure_ports().to_string();
        text.lines().map(|line| format!("{PENDING_PREFIX}{line}")).collect::<Vec<_>>().join("\n")
    }

    /// The configuration that [`to_comment`](Self::to_comment) has put into `text`, if it is valid.
    pub fn from_comment(text: &str) -> Option<Self> {
        let lines: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix(PENDING_PREFIX)).collect();
        Self::parse(&lines.join("\n")).ok().filter(|ensemble| !ensemble.members.is_empty())
    }

    /// The member with this id.
    pub fn member(&self, id: ServerId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The servers that vote, by rising id.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.observer)
    }

    /// Whether quorums are counted by groups (Q7).
    pub fn is_hierarchical(&self) -> bool {
        !self.groups.is_empty() || !self.weights.is_empty()
    }

    /// Adds a member, or replaces the one with the same id.
    pub fn insert(&mut self, member: Member) {
        match self.members.binary_search_by_key(&member.id, |other| other.id) {
            Ok(index) => self.members[index] = member,
            Err(index) => self.members.insert(index, member),
        }
    }

    /// Removes the members for which `keeps` is false. Their groups and weights stay.
    pub fn retain(&mut self, keeps: impl Fn(ServerId) -> bool) {
        self.members.retain(|member| keeps(member.id));
    }

    /// Makes these servers observers, or voters.
    pub fn set_observers(&mut self, ids: &[ServerId], observer: bool) {
        for member in self.members.iter_mut().filter(|member| ids.contains(&member.id)) {
            member.observer = observer;
        }
    }

    /// The same lines with another version.
    #[must_use]
    pub const fn with_version(mut self, version: i64) -> Self {
        self.version = version;
        self
    }

    /// Whether any line names a TLS port.
    pub fn has_secure_ports(&self) -> bool {
        self.members.iter().any(|member| member.secure.is_some())
    }

    /// A copy without the TLS ports, for the files in the data directory and for comparisons that ignore
    /// them.
    #[must_use]
    pub fn without_secure_ports(&self) -> Self {
        let mut copy = self.clone();
        copy.members.iter_mut().for_each(|member| member.secure = None);
        copy
    }

    /// A copy in which each member has the TLS port of the nearest `known` configuration that lists it: one
    /// of the same version, else the next newer one, else the next older one. Among equals the first counts.
    #[must_use]
    pub fn with_secure_ports_of<'a>(&self, known: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut known: Vec<&Self> = known.into_iter().collect();
        known.sort_by_key(|other| (other.version < self.version, other.version.abs_diff(self.version)));
        let mut copy = self.clone();
        for member in &mut copy.members {
            let nearest = known.iter().find_map(|other| other.member(member.id));
            member.secure = nearest.and_then(|line| line.secure.clone());
        }
        copy
    }
}

impl FromIterator<Member> for Ensemble {
    /// A configuration without groups, weights and version.
    fn from_iter<I: IntoIterator<Item = Member>>(members: I) -> Self {
        let mut ensemble = Self::default();
        members.into_iter().for_each(|member| ensemble.insert(member));
        ensemble
    }
}

impl Member {
    /// Reads the value of a `server.N` line:
    /// `host:quorum:election[:participant|:observer][;[host:]clientPort[;[host:]secureClientPort]]`. IPv6
    /// hosts are in brackets, and several addresses are joined with `|`.
    ///
    /// # Errors
    /// A description of the invalid part.
    pub fn parse(id: ServerId, value: &str) -> Result<Self, String> {
        let plain = split_secure_port(value).0;
        let (servers, client) = plain.split_once(';').unwrap_or((plain, ""));
        let client = Some(client.trim()).filter(|text| !text.is_empty()).map(client_address).transpose()?;
        let mut addresses = Vec::new();
        let mut observer = None;
        for server in java_split(servers, '|') {
            let parts = colon_parts(server.trim())?;
            let (host, quorum, election) = match parts.as_slice() {
                [host, quorum, election] | [host, quorum, election, _] => (*host, *quorum, *election),
                _ => return Err("host, quorum port and election port are needed".to_owned()),
            };
            let address = PeerAddress {
                host: host_or_loopback(host),
                quorum_port: parse_port(quorum)?,
                election_port: parse_port(election)?,
            };
            if address.quorum_port == address.election_port {
                return Err("quorum port and election port must be different".to_owned());
            }
            addresses.push(address);
            if let Some(text) = parts.get(3) {
                let is_observer = match text.trim().to_ascii_lowercase().as_str() {
                    "participant" => false,
                    "observer" => true,
                    _ => return Err(format!("'{text}' is not participant or observer")),
                };
                if *observer.get_or_insert(is_observer) != is_observer {
                    return Err("its addresses have different roles".to_owned());
                }
            }
        }
        if addresses.is_empty() {
            return Err("host, quorum port and election port are needed".to_owned());
        }
        Ok(Self { id, addresses, observer: observer.unwrap_or(false), client, secure: secure_port(value)? })
    }

    /// Whether the line names a plain or a TLS port for clients.
    pub const fn has_client_port(&self) -> bool {
        self.client.is_some() || self.secure.is_some()
    }
}

/// Splits the value of a server line before its third part, `;[host:]secureClientPort`.
pub fn split_secure_port(value: &str) -> (&str, Option<&str>) {
    let Some((at, _)) = value.match_indices(';').nth(1) else { return (value, None) };
    (&value[..at], Some(value[at..].trim_matches(';')).filter(|rest| !rest.is_empty()))
}

/// The TLS port in the value of a server line. Fails if that part of the line is invalid.
pub fn secure_port(value: &str) -> Result<Option<HostPort>, String> {
    split_secure_port(value.trim()).1.map(|part| client_address(part.trim())).transpose()
}

fn client_address(text: &str) -> Result<HostPort, String> {
    match colon_parts(text)?.as_slice() {
        [port] => Ok(HostPort { host: "0.0.0.0".to_owned(), port: parse_port(port)? }),
        [host, port] => Ok(HostPort { host: host_or_loopback(host), port: parse_port(port)? }),
        _ => Err(format!("the client part '{text}' is not <port> or <host>:<port>")),
    }
}

/// Splits as Java's `String.split` does: separators at the end are dropped.
fn java_split(text: &str, separator: char) -> Vec<&str> {
    match text.trim_end_matches(separator) {
        "" if !text.is_empty() => Vec::new(),
        rest => rest.split(separator).collect(),
    }
}

/// Java takes an empty host for the loopback address.
fn host_or_loopback(host: &str) -> String {
    if host.is_empty() { "localhost" } else { host }.to_owned()
}

fn parse_id(text: &str) -> Result<ServerId, String> {
    text.trim().parse().map(ServerId).map_err(|_| format!("'{text}' is not the number of a server or group"))
}

fn parse_port(text: &str) -> Result<u16, String> {
    text.trim().parse().map_err(|_| format!("'{text}' is not a port number"))
}

/// Splits at colons, a leading `[...]` being one part (`ConfigUtils.getHostAndPort`).
fn colon_parts(text: &str) -> Result<Vec<&str>, String> {
    let Some(inner) = text.strip_prefix('[') else {
        return Ok(java_split(text, ':'));
    };
    let (host, rest) = inner.split_once(']').ok_or_else(|| format!("'{text}' has '[' without ']'"))?;
    let rest = rest.strip_prefix(':').ok_or_else(|| format!("'{text}' has no port after ']'"))?;
    Ok(std::iter::once(host).chain(java_split(rest, ':')).collect())
}

/// A host, in brackets if it would be misread without them, as an IPv6 address would.
struct Bracketed<'a>(&'a str);

impl fmt::Display for Bracketed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let starts_oddly = self.0.starts_with(|first: char| first == '[' || first.is_whitespace());
        if starts_oddly || self.0.contains(':') { write!(f, "[{}]", self.0) } else { f.write_str(self.0) }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", Bracketed(&self.host), self.port)
    }
}

impl fmt::Display for Member {
    /// The value of its line as Apache writes it: addresses sorted by host, the role always.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut sorted: Vec<&PeerAddress> = self.addresses.iter().collect();
        sorted.sort_by(|left, right| left.host.cmp(&right.host));
        for (index, address) in sorted.into_iter().enumerate() {
            let bar = if index == 0 { "" } else { "|" };
            let (quorum, election) = (address.quorum_port, address.election_port);
            write!(f, "{bar}{}:{quorum}:{election}", Bracketed(&address.host))?;
        }
        f.write_str(if self.observer { ":observer" } else { ":participant" })?;
        match (&self.client, &self.secure) {
            (None, None) => Ok(()),
            (Some(client), None) => write!(f, ";{client}"),
            (None, Some(secure)) => write!(f, ";;{secure}"),
            (Some(client), Some(secure)) => write!(f, ";{client};{secure}"),
        }
    }
}

impl fmt::Display for Ensemble {
    /// The text of row Q60: no newline at its end.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for member in &self.members {
            writeln!(f, "server.{}={member}", member.id)?;
        }
        let mut groups = BTreeMap::<i64, Vec<String>>::new();
        for (id, group) in &self.groups {
            groups.entry(*group).or_default().push(id.to_string());
        }
        for (group, ids) in groups {
            writeln!(f, "group.{group}={}", ids.join(":"))?;
        }
        for (id, weight) in &self.weights {
            writeln!(f, "weight.{id}={weight}")?;
        }
        // Neither zkfast nor Apache can read a negative version in two's complement.
        let sign = if self.version < 0 { "-" } else { "" };
        write!(f, "version={sign}{:x}", self.version.unsigned_abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str) -> Result<Member, String> {
        Member::parse(ServerId(1), text)
    }

    #[test]
    fn every_form_of_a_server_line_is_read_and_written_as_apache_writes_it() {
        let check = |text: &str, expected: &str| {
            assert_eq!(line(text).expect(text).to_string(), expected, "{text}");
        };
        check("zoo1:2888:3888", "zoo1:2888:3888:participant");
        check("zoo1:2888:3888:observer", "zoo1:2888:3888:observer");
        check("zoo1:2888:3888:PARTICIPANT;2181", "zoo1:2888:3888:participant;0.0.0.0:2181");
        check("10.0.0.1:2888:3888;10.0.0.2:2181", "10.0.0.1:2888:3888:participant;10.0.0.2:2181");
        check("[::1]:2888:3888;[fe80::1]:2181", "[::1]:2888:3888:participant;[fe80::1]:2181");
        check("zoo1:2888:3888;2181;", "zoo1:2888:3888:participant;0.0.0.0:2181");
        check("zoo1:2888:3888:;2181", "zoo1:2888:3888:participant;0.0.0.0:2181");
        check(":2888:3888|;:2181:", "localhost:2888:3888:participant;localhost:2181");
        check("b:1:2|a:3:4:observer", "a:3:4|b:1:2:observer");
    }

    #[test]
    fn a_bad_server_line_says_what_is_wrong() {
        let check = |text: &str, word: &str| {
            let error = line(text).expect_err(text);
            assert!(error.contains(word), "{text}: {error}");
        };
        check("zoo1:2888", "needed");
        check("|;2181", "needed");
        check("zoo1:2888:x", "'x' is not a port");
        check("zoo1:2888:70000", "'70000' is not a port");
        check("zoo1:2888:2888", "must be different");
        check("zoo1:2888:3888:boss", "'boss'");
        check("zoo1:2888:3888;a:b:1", "client part");
        check("zoo1:2888:3888;2181;2182;2183", "'2182;2183' is not a port");
        check("zoo1:2888:3888;2181;tls", "'tls' is not a port");
        check("[::1:2888:3888", "without ']'");
        check("a:1:2:observer|b:1:2:participant", "different roles");
    }

    /// Q60.
    #[test]
    fn configuration_text_round_trips() {
        for text in [
            "server.1=a:2888:3888:participant;0.0.0.0:2181\nserver.2=b:2888:3888:observer\nversion=100000000",
            "server.1=10.0.0.1:1:2|[::1]:1:2:participant\nversion=0",
            "server.1=a:1:2:participant\nserver.2=b:1:2:participant\ngroup.1=1:2\nweight.1=1\nweight.2=0\nversion=0",
            "server.1=a:1:2:participant\nversion=-a",
            "server.1=[[a]:1:2:participant;[ b]:3\nversion=0",
        ] {
            let ensemble = Ensemble::parse(text).unwrap();
            assert_eq!(ensemble.to_string(), text);
            let both = format!("version=7\n{}", ensemble.to_comment());
            assert_eq!(Ensemble::parse(&both).unwrap(), Ensemble { version: 7, ..Ensemble::default() });
            assert_eq!((Ensemble::from_comment(&both), Ensemble::from_comment(text)), (Some(ensemble), None));
        }
    }

    fn lines(text: &str) -> Ensemble {
        Ensemble::parse(&text.replace(' ', "\n")).unwrap()
    }

    #[test]
    fn secure_ports_round_trip() {
        let text = "server.1=a:1:2:participant;0.0.0.0:3;[::1]:4\nserver.2=b:1:2:observer;;0.0.0.0:4\n\
                    server.3=c:1:2:participant;0.0.0.0:3\ngroup.1=1:3\nweight.1=2\nversion=7";
        let parsed = Ensemble::parse(&format!("{text}\n#next server.3=c:1:2;3;4")).unwrap();
        assert_eq!(parsed.to_string(), text);
        let plain = text.replace(";[::1]:4", "").replace(";;0.0.0.0:4", "");
        assert_eq!(parsed.without_secure_ports().to_string(), plain);
        assert_eq!(parsed.to_comment().replace(PENDING_PREFIX, ""), plain);
        assert_eq!(lines("server.1=a:1:2;3;tls"), lines("server.1=a:1:2;3"));
    }

    /// Danger: a server inherits the TLS port of an earlier line with its id.
    #[test]
    fn a_port_is_replaced_and_removed_with_its_line() {
        let mut changed = lines("server.1=a:1:2;;4 server.2=b:1:2;;5 server.3=c:1:2;;6");
        changed.insert(line("d:1:2;3").unwrap());
        changed.retain(|id| id != ServerId(2));
        changed.take("server.2", "e:1:2;3").unwrap();
        changed.set_observers(&[ServerId(3)], true);
        assert_eq!(changed, lines("server.1=d:1:2;3 server.2=e:1:2;3 server.3=c:1:2:observer;;6"));
    }

    #[test]
    fn secure_ports_come_from_the_nearest_version() {
        let known = [
            lines("server.1=a:1:2;;10 server.2=b:1:2;;20 server.3=c:1:2;;30 version=2"),
            lines("server.1=a:1:2;;11 server.2=b:1:2 version=6"),
        ];
        let ports = |version| {
            let members = known[0].clone().with_version(version).with_secure_ports_of(&known).members;
            members.into_iter().map(|member| member.secure.map(|secure| secure.port)).collect::<Vec<_>>()
        };
        assert_eq!(ports(2), [Some(10), Some(20), Some(30)]);
        for version in [3, 6, 7] {
            assert_eq!(ports(version), [Some(11), None, Some(30)], "version {version}");
        }
    }

    #[test]
    fn roles_and_defaults() {
        let ensemble =
            Ensemble::parse("server.2=b:1:2\nserver.1=a:1:2:observer\nother=1\nversion=a\n").unwrap();
        assert_eq!(ensemble.version, 10);
        assert_eq!(ensemble.members[0].id, ServerId(1));
        assert!(ensemble.members[0].observer && !ensemble.members[1].observer);
        assert_eq!(ensemble.voters().map(|member| member.id).collect::<Vec<_>>(), [ServerId(2)]);
        assert_eq!(ensemble.member(ServerId(2)).map(|member| member.addresses.len()), Some(1));
        assert_eq!(ensemble.member(ServerId(3)), None);
    }

    #[test]
    fn parse_error_names_the_invalid_input() {
        for (text, reason) in [
            ("server.1=a:1:2\nserver.1=b:1:2", "twice"),
            ("server.x=a:1:2", "number"),
            ("server.1=a", "needed"),
            ("group.1=1\ngroup.2=1", "several"),
            ("weight.1=-2", "weight"),
            ("version=xyz", "hexadecimal"),
            ("nonsense", "="),
        ] {
            let error = Ensemble::parse(text).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
