//! Queries the state of every member of an ensemble, for `zkfast status --cluster` and the console.
//!
//! It sends `srvr`, the one four-letter command that a stock `zoo.cfg` allows, to each client port, so Apache's servers answer
//! too. [`targets_of`] finds the ports, [`survey_members`] queries them in parallel, and [`Cluster`] has the
//! replies and what follows from them. `survey_members` blocks for up to its timeout: never call it on a
//! core.

use std::{
    collections::BTreeMap,
    io,
    net::{Shutdown, TcpStream, ToSocketAddrs},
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
use zkfast_config::{
    Config,
    zoo_cfg::{is_any, literal},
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
    /// It serves clients.
    Serving(Serving),
    /// It leads, and serves no clients: see `Cluster::with_silent_leader`.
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
    /// See [`State::serving`].
    pub fn serving(&self) -> Option<&Serving> {
        self.state.serving()
    }

    /// See [`State::role`].
    pub fn role(&self) -> &str {
        self.state.role()
    }

    /// See [`State::problem`].
    pub fn problem(&self) -> Option<&str> {
        self.state.problem()
    }

    /// Whether it leads, follows or observes.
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
    /// The member with this id, if it was queried.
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

    /// For a caller whose own observer serves, which proves that a quorum runs. If too many voters seem to be
    /// down for that, their client ports are closed to this host or have other numbers, so their state is
    /// unknown.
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

    /// The members that report that they lead.
    pub fn leaders(&self) -> Vec<ServerId> {
        self.members
            .iter()
            .filter(|member| member.role() == "leader")
            .map(|member| member.target.id)
            .collect()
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

    /// The same if the server `stopped` were down, too.
    pub fn failure_tolerance_without(&self, stopped: Option<ServerId>) -> Option<usize> {
        let is_up = |id: ServerId| {
            Some(id) != stopped
                && self.members.iter().any(|member| member.target.id == id && member.is_in_ensemble())
        };
        failure_tolerance(&self.ensemble, is_up)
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

/// How many of the voters that are up may fail at worst. A quorum is more than half of the weight in more than half of the groups
/// that have any weight; without `group` lines all voters are one group and weigh the same.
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
        let host = if is_any(host) { "localhost" } else { host };
        HostPort { host: host.to_owned(), port }
    };
    // A loopback address of another host would lead to the server on this one.
    let is_reachable = |bound: &str| is_own || !is_loopback(bound) || is_loopback(peer);
    let of_line = |line: Option<&HostPort>| {
        let HostPort { host, port } = line.filter(|line| is_reachable(&line.host))?;
        Some(at(if is_any(host) { peer } else { host }, *port))
    };
    let same_as_here = |port: Option<u16>, bound: Option<&str>| {
        let port = port.filter(|port| *port != 0)?;
        let bound = bound.filter(|bound| !is_any(bound));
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
    let plain = same_as_here(cfg.listen.port, cfg.listen.host.as_deref()).filter(|_| member.client.is_none());
    let by_preference = [
        (of_line(member.client.as_ref()), false),
        (of_line(member.secure.as_ref()), true),
        (plain, false),
        (same_as_here(cfg.tls.port, cfg.tls.host.as_deref()), true),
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
    host.eq_ignore_ascii_case("localhost") || literal(host).is_some_and(|address| address.is_loopback())
}

/// A message from a probing thread.
enum Progress {
    /// The thread's socket, so that the caller can interrupt the wait.
    Connected(TcpStream),
    Reason(ServerId, String),
    Obstacles(Vec<Obstacle>),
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
    let silent = State::Down(format!("no reply within {} s", timeout.as_secs_f32()));
    let mut states = vec![silent; targets.len()];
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
            Progress::Reason(id, reason) => reasons.extend([(id, reason)]),
            Progress::Obstacles(reported) => obstacles.extend(reported),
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
            let _ = stated_reason(&reply).map(|reason| progress.send(Progress::Reason(id, reason)));
            let _ = progress.send(Progress::Obstacles(Obstacle::all_in(&reply, id)));
            Some(parse(&reply))
        }
        Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => None,
        Err(error) if is_tls => Some(State::Unknown(format!("TLS failed: {}", reason(&error)))),
        Err(error) => Some(State::Unknown(format!("it accepts connections, but: {}", reason(&error)))),
    }
}

/// Connects to the first address of the host that accepts. Each gets its share of the time.
///
/// # Errors
/// The name does not resolve, or the error of the last address. The resolver may take longer than `deadline`.
pub fn connect(address: &HostPort, deadline: Instant) -> io::Result<TcpStream> {
    let unresolved = || io::Error::new(io::ErrorKind::NotFound, "its name does not resolve");
    let resolved: Vec<_> =
        (address.host.as_str(), address.port).to_socket_addrs().map_err(|_| unresolved())?.collect();
    let mut failure = unresolved();
    for (tried, socket_address) in resolved.iter().enumerate() {
        let share = deadline.saturating_duration_since(Instant::now()) / (resolved.len() - tried) as u32;
        match TcpStream::connect_timeout(socket_address, share.max(Duration::from_millis(1))) {
            Ok(socket) => return Ok(socket),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// An error without its number: `connection refused`.
pub fn reason(error: &io::Error) -> String {
    let text = error.to_string();
    text.split_once(" (os error").map_or(text.clone(), |(words, _)| words.to_lowercase())
}

/// Why a server serves no clients, if its reply to `srvr` states that.
pub(crate) fn stated_reason(reply: &str) -> Option<String> {
    reply.lines().find_map(|line| line.strip_prefix("Reason: ")).map(crate::text::printable)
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
