//! Queries the state of every member of an ensemble, for `zkfast status --cluster` and the console.
//!
//! It sends `srvr`, the one four-letter command that a stock `zoo.cfg` allows, to each client port, so Apache's servers answer
//! too. [`targets_of`] finds the ports, [`survey_members`] queries them in parallel, and [`Cluster`] has the
//! replies and what follows from them. `survey_members` blocks for up to its timeout: never call it on a
//! core.

use std::{
    collections::BTreeMap,
    io,
    net::{Shutdown, TcpStream},
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

use rustls::{ClientConfig, ClientConnection, pki_types::ServerName};
use zkfast_client::four_letter_command_over;
use zkfast_wire::{
    Ensemble, ServerId,
    ensemble::{HostPort, Member},
};

use super::obstacles::Obstacle;
use crate::launch::address::{look_up, reachable};
use zkfast_config::{
    Config,
    zoo_cfg::{ip_literal, is_wildcard},
};

/// The longest reply that is read. One to `srvr` has about 300 bytes.
const REPLY_BYTES_MAX: usize = 4096;

/// The longest version or mode that is kept from a reply.
const TEXT_CHARS_MAX: usize = 100;

/// A member, and the address at which it is queried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub id: ServerId,
    /// The host of its `server` line.
    pub host: String,
    pub is_observer: bool,
    /// Its client port; `None` if the configuration does not name it.
    pub address: Option<HostPort>,
    /// Whether that port speaks TLS only.
    pub is_tls: bool,
}

/// What a serving member reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Serving {
    /// `leader`, `follower`, `observer`, `read-only` or `standalone`.
    pub mode: String,
    /// Without the build date: `3.9.5-zkfast-0.1.0-COMMIT`, or Apache's `3.8.0-COMMIT`.
    pub version: String,
    /// The last transaction that it has applied.
    pub zxid: u64,
    /// Open connections, without the probe's own.
    pub clients: u64,
    /// Requests that it has not answered yet.
    pub outstanding: u64,
    /// The size of its tree.
    pub znodes: u64,
}

/// The outcome of querying one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    Serving(Serving),
    /// It is the leader, but serves no clients because of `leaderServes=no`.
    SilentLeader,
    /// It runs, but is starting, catching up or without a quorum.
    NotServing,
    /// No connection, or no reply in time; with the reason.
    Down(String),
    /// It may be up, but its port is unknown, TLS failed, or the reply is not that of `srvr`; with the
    /// reason.
    Unknown(String),
}

impl State {
    /// Its report, if it serves clients.
    pub fn serving(&self) -> Option<&Serving> {
        if let Self::Serving(serving) = self { Some(serving) } else { None }
    }

    /// Its mode if it serves, else `not serving`, `down` or `unknown`.
    pub fn role(&self) -> &str {
        match self {
            Self::Serving(serving) => &serving.mode,
            Self::SilentLeader => "leader",
            Self::NotServing => "not serving",
            Self::Down(_) => "down",
            Self::Unknown(_) => "unknown",
        }
    }

    /// Why it is down or unknown.
    pub fn problem(&self) -> Option<&str> {
        match self {
            Self::Down(reason) | Self::Unknown(reason) => Some(reason),
            Self::Serving(_) | Self::SilentLeader | Self::NotServing => None,
        }
    }
}

/// One member and its reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub target: Target,
    pub state: State,
}

impl MemberStatus {
    pub fn serving(&self) -> Option<&Serving> {
        self.state.serving()
    }

    pub fn role(&self) -> &str {
        self.state.role()
    }

    pub fn problem(&self) -> Option<&str> {
        self.state.problem()
    }

    pub fn is_in_ensemble(&self) -> bool {
        ["leader", "follower", "observer"].contains(&self.role())
    }
}

/// All members at one moment, by rising id.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The membership that was probed.
    pub ensemble: Ensemble,
    pub members: Vec<MemberStatus>,
    /// Why members serve no clients, where they report that.
    pub reasons: BTreeMap<ServerId, String>,
}

impl Cluster {
    pub fn member(&self, id: ServerId) -> Option<&MemberStatus> {
        self.members.iter().find(|member| member.target.id == id)
    }

    /// Whether this server is a leader, a follower or an observer.
    pub fn serves(&self, id: ServerId) -> bool {
        self.member(id).is_some_and(MemberStatus::is_in_ensemble)
    }

    /// With `leaderServes=no`, the leader replies like a server without a quorum. If other members follow and
    /// exactly one voter replies that way, marks that voter as their leader.
    pub fn with_silent_leader(mut self) -> Self {
        let is_followed = self.leader().is_none() && self.members.iter().any(MemberStatus::is_in_ensemble);
        let is_silent =
            |member: &&mut MemberStatus| member.state == State::NotServing && !member.target.is_observer;
        let mut silent: Vec<_> = self.members.iter_mut().filter(is_silent).collect();
        if let ([only], true) = (&mut silent[..], is_followed) {
            only.state = State::SilentLeader;
        }
        self
    }

    /// Corrects the states for a caller whose own observer is serving, which proves that a quorum runs. If
    /// too many voters seem to be down for a quorum, their client ports must be firewalled or have other
    /// numbers. Their state then becomes unknown.
    pub fn with_proven_quorum(mut self) -> Self {
        let may_run = |id| self.member(id).is_none_or(|member| !matches!(member.state, State::Down(_)));
        if failure_tolerance(&self.ensemble, may_run).is_some() {
            return self;
        }
        for member in &mut self.members {
            if let State::Down(reason) = &member.state {
                member.state = State::Unknown(format!(
                    "{reason}, although this observer has a leader. Open its client port to this host, or add \
                     ;PORT to its server line here"
                ));
            }
        }
        self
    }

    /// The leader. Of two, the one with the newer epoch: the other has not yet noticed that it was replaced.
    pub fn leader(&self) -> Option<&MemberStatus> {
        let leaders = self.members.iter().filter(|member| member.role() == "leader");
        leaders.max_by_key(|member| member.serving().map(|serving| serving.zxid))
    }

    pub fn leaders(&self) -> Vec<ServerId> {
        let leaders = self.members.iter().filter(|member| member.role() == "leader");
        leaders.map(|member| member.target.id).collect()
    }

    /// By how many transactions `member` is behind the leader. Members are not asked at the same instant, so under load a
    /// healthy one shows a small number.
    pub fn lag(&self, member: &MemberStatus) -> Option<u64> {
        let leader = self.leader()?.serving()?.zxid;
        let own = member.serving().filter(|_| member.is_in_ensemble())?.zxid;
        Some(lag(leader, own))
    }

    /// How many more servers may fail, whichever they are, before the quorum is lost. `None` if the voters that are seen to lead
    /// or follow are no quorum. Members in [`State::Unknown`] count as down.
    pub fn failure_tolerance(&self) -> Option<usize> {
        self.failure_tolerance_without(None)
    }

    /// Like [`Self::failure_tolerance`], if the server `stopped` were down too.
    pub fn failure_tolerance_without(&self, stopped: Option<ServerId>) -> Option<usize> {
        failure_tolerance(&self.ensemble, |id| Some(id) != stopped && self.serves(id))
    }
}

/// The warning for an operator, if there is more than one leader.
pub fn split_brain(leaders: &[ServerId]) -> Option<String> {
    (leaders.len() > 1).then(|| {
        let ids: Vec<_> = leaders.iter().map(ToString::to_string).collect();
        format!(
            "More than one leader: servers {}. If this lasts longer than syncLimit, they accept different writes: compare their server \
             lines, and stop the side whose data you do not want.",
            ids.join(" and ")
        )
    })
}

/// By how many transactions a member that follows at zxid `own` is behind its leader.
pub fn lag(leader: u64, own: u64) -> u64 {
    // A follower has all earlier epochs, though it reports their last zxid until the first new transaction.
    let epoch_start = leader & !u64::from(u32::MAX);
    leader.saturating_sub(own.max(epoch_start))
}

/// How many more voters may fail, whichever they are, before the quorum is lost. `None` if the voters that
/// are up are no quorum. A quorum is more than half of the weight in more than half of the groups that have
/// any weight. Without `group` lines, all voters form one group and have the same weight.
pub fn failure_tolerance(ensemble: &Ensemble, is_up: impl Fn(ServerId) -> bool) -> Option<usize> {
    let mut groups = BTreeMap::<Option<i64>, (u128, Vec<u128>)>::new();
    for voter in ensemble.voters() {
        let group = ensemble.groups.get(&voter.id).copied();
        let weight = group.and(ensemble.weights.get(&voter.id)).map_or(1, |weight| u128::from(*weight));
        let (total, up) = groups.entry(group).or_default();
        *total += weight;
        up.extend(is_up(voter.id).then_some(weight));
    }
    groups.retain(|_, (total, _)| *total > 0);
    // A group is lost soonest when its heaviest servers fail.
    let failures_to_lose = |(total, up): &mut (u128, Vec<u128>)| {
        up.sort_unstable();
        let mut failures = 0;
        while up.iter().sum::<u128>() > *total / 2 {
            up.pop();
            failures += 1;
        }
        failures
    };
    let mut costs: Vec<usize> = groups.values_mut().map(failures_to_lose).collect();
    costs.sort_unstable();
    let groups_to_lose = costs.len() - costs.len() / 2;
    costs[..groups_to_lose].iter().sum::<usize>().checked_sub(1)
}

/// The client address of each member of `ensemble`: the port after the `;` of its line, else the same
/// `clientPort` or `secureClientPort` as in `cfg`. `ensemble` is that of `cfg`, or a newer one.
pub fn targets_of(cfg: &Config, ensemble: &Ensemble) -> Vec<Target> {
    let target = |member: &Member| {
        let (address, is_tls) = client_port(cfg, ensemble, member).unzip();
        let host = peer_host(member).to_owned();
        Target { id: member.id, host, is_observer: member.observer, address, is_tls: is_tls == Some(true) }
    };
    ensemble.members.iter().map(target).collect()
}

/// The address, and whether it speaks TLS only.
fn client_port(cfg: &Config, ensemble: &Ensemble, member: &Member) -> Option<(HostPort, bool)> {
    let is_own = cfg.server_id == Some(member.id);
    let peer = peer_host(member);
    let at = |host: &str, port: u16| {
        let host = if is_wildcard(host) { "localhost" } else { host };
        HostPort { host: host.to_owned(), port }
    };
    // Another host's loopback address would lead to the server on this host.
    let is_reachable = |bound: &str| is_own || !is_loopback(bound) || is_loopback(peer);
    let of_line = |line: Option<&HostPort>| {
        let HostPort { host, port } = line.filter(|line| is_reachable(&line.host))?;
        Some(at(if is_wildcard(host) { peer } else { host }, *port))
    };
    let from_own_config = |port: Option<u16>, bound: Option<&str>| {
        let port = port.filter(|port| *port != 0)?;
        let bound = bound.filter(|bound| !is_wildcard(bound));
        if is_own {
            return Some(at(bound.unwrap_or(peer), port));
        }
        // Servers on one host cannot have the same port, unless each binds an address of its own.
        let shares_host = ensemble.members.iter().filter(|other| other.id != member.id).any(|other| {
            peer_host(other) == peer || bound.is_none() && is_loopback(peer) && is_loopback(peer_host(other))
        });
        // An observer may serve only its own host. That does not show where the others listen.
        (!shares_host && (is_observer(cfg) || bound.is_none_or(is_reachable))).then(|| at(peer, port))
    };
    let plain =
        from_own_config(cfg.listen.port, cfg.listen.host.as_deref()).filter(|_| member.client.is_none());
    let by_preference = [
        (of_line(member.client.as_ref()), false),
        (of_line(member.secure.as_ref()), true),
        (plain, false),
        (from_own_config(cfg.tls.port, cfg.tls.host.as_deref()), true),
    ];
    by_preference.into_iter().find_map(|(address, is_tls)| Some((address?, is_tls)))
}

/// Whether the server of `cfg` is an observer by its own line.
pub(crate) fn is_observer(cfg: &Config) -> bool {
    cfg.server_id.and_then(|id| cfg.ensemble.member(id)).is_some_and(|own| own.observer)
}

fn peer_host(member: &Member) -> &str {
    member.addresses.first().map_or("", |address| &address.host)
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || ip_literal(host).is_some_and(|address| address.is_loopback())
}

/// A message from a probing thread.
enum Progress {
    /// The thread's socket, so that the caller can interrupt the wait.
    Connected(TcpStream),
    /// A member's reply to `srvr`.
    Reply(ServerId, String),
    Done(usize, State),
}

/// Queries all `targets` in parallel, and returns within `timeout` even if they or the resolver hang. Also
/// returns their reports of why a member could not lead. `tls` is for the ports that accept only TLS.
pub fn survey_members(
    ensemble: &Ensemble,
    targets: Vec<Target>,
    tls: Option<&Arc<ClientConfig>>,
    timeout: Duration,
) -> (Cluster, Vec<Obstacle>) {
    let deadline = Instant::now() + timeout;
    let (sender, receiver) = mpsc::channel();
    let no_reply = State::Down(format!("no reply within {} s", timeout.as_secs_f32()));
    let mut states = vec![no_reply; targets.len()];
    for (index, target) in targets.iter().enumerate() {
        let Some(address) = target.address.clone() else {
            let reason = "the configuration names no client port of it that can be reached from here";
            states[index] = State::Unknown(format!("{reason}; add ;PORT to its server line"));
            continue;
        };
        if target.is_tls && tls.is_none() {
            states[index] = State::Unknown("it speaks TLS only, and there is no trust store".to_owned());
            continue;
        }
        let (id, sender, tls) = (target.id, sender.clone(), tls.filter(|_| target.is_tls).cloned());
        let spawned = std::thread::Builder::new().name("probe".to_owned()).spawn(move || {
            // Sends fail only after the deadline, when nobody needs them.
            if let Some(state) = query((id, &address), tls, deadline, &sender) {
                let _ = sender.send(Progress::Done(index, state));
            }
        });
        if let Err(error) = spawned {
            states[index] = State::Unknown(format!("cannot spawn a thread: {error}"));
        }
    }
    drop(sender);
    let (mut sockets, mut reasons, mut obstacles) = (Vec::new(), BTreeMap::new(), Vec::new());
    while let Ok(progress) = receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
        match progress {
            Progress::Connected(socket) => sockets.push(socket),
            Progress::Reply(id, reply) => {
                let reason = reply.lines().find_map(|line| line.strip_prefix("Reason: "));
                reasons.extend(reason.map(|reason| (id, crate::text::printable(reason))));
                obstacles.extend(Obstacle::all_in(&reply, id));
            }
            Progress::Done(index, state) => states[index] = state,
        }
    }
    for socket in sockets {
        let _ = socket.shutdown(Shutdown::Both);
    }
    let members = targets.into_iter().zip(states).map(|(target, state)| MemberStatus { target, state });
    (Cluster { ensemble: ensemble.clone(), members: members.collect(), reasons }, obstacles)
}

/// Sends `srvr` to one member. `None` after a timeout.
fn query(
    (id, address): (ServerId, &HostPort),
    tls: Option<Arc<ClientConfig>>,
    deadline: Instant,
    progress: &mpsc::Sender<Progress>,
) -> Option<State> {
    let is_tls = tls.is_some();
    let socket = match connect(address, deadline) {
        Ok(socket) => socket,
        Err(error) if error.kind() == io::ErrorKind::TimedOut => return None,
        Err(error) => return Some(State::Down(reason(&error))),
    };
    let exchange = || {
        let _ = progress.send(Progress::Connected(socket.try_clone()?));
        let name = ServerName::try_from(address.host.clone()).unwrap_or(socket.peer_addr()?.ip().into());
        let tls =
            tls.map(|config| ClientConnection::new(config, name)).transpose().map_err(io::Error::other)?;
        let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        four_letter_command_over(socket, tls, "srvr", left, REPLY_BYTES_MAX)
    };
    match exchange() {
        Ok(reply) => {
            let state = parse(&reply);
            let _ = progress.send(Progress::Reply(id, reply));
            Some(state)
        }
        Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => None,
        Err(error) if is_tls => Some(State::Unknown(format!("TLS failed: {}", reason(&error)))),
        Err(error) => Some(State::Unknown(format!("it accepts connections, but: {}", reason(&error)))),
    }
}

/// Connects to the first address of the host that accepts. The time until `deadline` is divided among the
/// addresses. The DNS lookup may exceed `deadline`.
pub fn connect(address: &HostPort, deadline: Instant) -> io::Result<TcpStream> {
    let unresolved = || io::Error::new(io::ErrorKind::NotFound, "its name does not resolve");
    let resolved = look_up(&address.host, address.port).map_err(|_| unresolved())?;
    let mut failure = unresolved();
    for (tried, socket_address) in resolved.iter().enumerate() {
        let share = deadline.saturating_duration_since(Instant::now()) / (resolved.len() - tried) as u32;
        match TcpStream::connect_timeout(&reachable(*socket_address), share.max(Duration::from_millis(1))) {
            Ok(socket) => return Ok(socket),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// The text of an error without its errno, such as `connection refused`.
pub fn reason(error: &io::Error) -> String {
    let text = error.to_string();
    text.split_once(" (os error").map_or(text.clone(), |(words, _)| words.to_lowercase())
}

/// Reads a reply to `srvr`.
pub fn parse(reply: &str) -> State {
    if reply.contains("not currently serving requests") {
        return State::NotServing;
    }
    let field = |name: &str| reply.lines().find_map(|line| Some(line.strip_prefix(name)?.trim()));
    let number = |name: &str| field(name)?.parse::<u64>().ok();
    // The reply is untrusted input, and is printed to terminals.
    let printable =
        |text: &str| text.chars().filter(|char| !char.is_control()).take(TEXT_CHARS_MAX).collect();
    let serving = || {
        Some(Serving {
            mode: printable(field("Mode:")?),
            version: printable(field("Zookeeper version:")?.split(',').next()?),
            zxid: u64::from_str_radix(field("Zxid: 0x")?, 16).ok()?,
            clients: number("Connections:")?.saturating_sub(1),
            outstanding: number("Outstanding:").unwrap_or(0),
            znodes: number("Node count:")?,
        })
    };
    serving().map(State::Serving).unwrap_or_else(|| {
        State::Unknown(match reply.lines().next() {
            None => "it closed the connection without a reply: maxClientCnxns, or a port for TLS".to_owned(),
            Some(line) => format!("its reply is not that of srvr: {}", printable(line)),
        })
    })
}

#[cfg(test)]
mod tests;
